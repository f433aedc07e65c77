"""Plays the transcripts in `transcripts/`: files as people save them, and commands as operators give them.

A transcript begins with `# TITLE`, and is written like a block of the manual. `given_secure` makes the ensemble of start.md.
"""

import os
from functools import partial

from common import HERE, servers
from manual import Command, parsed, play, secure_ensemble


def checks():
    os.environ["APACHE_JARS"] = servers.classpath("apache39")
    for file in sorted((HERE / "transcripts").glob("*.txt")):
        for text in ("\n" + file.read_text()).split("\n# ")[1:]:
            title, *lines = filter(None, text.splitlines())
            steps = [it for step in parsed(lines) for it in (secure_ensemble() if step.text == "given_secure" else [step])]
            yield f"{file.stem}: {title}", partial(play, [Command(f". {HERE}/transcripts/helpers.sh"), *steps])

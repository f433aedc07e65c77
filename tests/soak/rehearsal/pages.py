"""The manual's commands, with the names of this ensemble put in."""

import re

import manual
from member import expect

from machines import shell


def lines(topic, first, last=None, replace=None):
    """The commands of a page, from the one that contains `first` to the next that contains `last`."""
    # The blocks of runbooks.py need the package, which these hosts do not have.
    texts = [command.text for command in manual.commands(topic) if command.tester != "tests/install/runbooks.py"]

    def find(words, start):
        found = [at for at, text in enumerate(texts) if at >= start and words in text]
        expect(found, f"{topic}.md has no command with `{words}`")
        return found[0]

    begin = find(first, 0)
    end = find(last or first, begin)
    script = "\n".join(texts[begin:end + 1]) + "\n"
    for old, new in (replace or {}).items():
        expect(old in script, f"{topic}.md has no `{old}` in:\n{script}")
        script = script.replace(old, new)
    return script


def follow(*selection, **options):
    return shell(lines("replace-ca", "put()", "has()") + lines(*selection, **options))


def script(topic):
    return re.search(r"```sh\n(.*?)```", (manual.MANUAL / f"{topic}.md").read_text(), re.S)[1]

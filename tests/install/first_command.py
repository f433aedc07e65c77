#!/usr/bin/env python3
"""README's first command, word for word, in a fresh clone: it must build a server that answers, and that stops at Ctrl-C."""

import os
import re
import signal
import subprocess
import time

from common import REPOSITORY, expect, judge, named, namespaces, run, scratch, servers


def the_first_command_serves():
    run("git", "clone", "--quiet", REPOSITORY, clone := scratch())
    command = re.search(r"^    (.*)", (clone / "README.md").read_text(), re.M)[1]
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    process = subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=clone, env=environment, preexec_fn=servers.die_with_parent)
    while b"Mode: standalone" not in servers.four_letter_word(2181, "srvr"):
        expect(process.poll() is None, f"{command} has ended with {process.returncode}")
        time.sleep(0.5)
    process.send_signal(signal.SIGINT)
    expect(process.wait(60) == 0 and (clone / "ringkeeper-data").is_dir(), "it stops cleanly, and leaves its data")


if not namespaces.are_entered():
    run("cargo", "fetch", "--locked", cwd=REPOSITORY)
    namespaces.enter()
judge("first-command", named(the_first_command_serves))

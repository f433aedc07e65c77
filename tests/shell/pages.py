"""Runs the commands of the manual's pages on the shell. Only the port is another one."""

import re

import manual
from rig import same


def the_manual(rig):
    steps = manual.of_test("shell", __file__) + manual.of_test("zkcli", __file__)
    for step in steps:
        done = rig.run("bash", "-eo", "pipefail", "-c", step.text.replace("127.0.0.1:2181", rig.address))
        manual.compare(step, done.out + done.err)
    listed = re.findall(r"^  (\w+)", rig.shell("-h").out.split("Commands:")[1].split("\n\n")[0], re.M)
    shown = re.findall(r"ringkeeper shell (?:--\S+ \S+ )*(\w+)", "\n".join(step.text for step in steps))
    same(set(shown), set(listed) - {"help"})
    return f"{len(steps)} commands"

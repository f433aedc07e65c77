"""The plan of `adopt` for versions that CI lacks. `adopt` reads the version from the jars' names, so they are renamed."""

import re
import shutil
import subprocess
from pathlib import Path

from fixture import servers, wait_for


def renamed(entry, folder):
    name = re.sub(r"^(zookeeper-(jute-)?)[\d.]+jar$", r"\g<1>3.10.1.jar", Path(entry).name)
    return entry if name == Path(entry).name else str(shutil.copy(entry, folder / name))


def test_the_plan_describes_the_configuration_with_the_kept_defaults(ensemble, tmp_path):
    server = ensemble(["apache39"], start=False)[1]
    words = servers.command(server.kind, server.cfg, ["-Dzookeeper.admin.enableServer=false", "-Dznode.container.maxNeverUsedIntervalMs=7"])
    at = words.index("-cp") + 1
    words[at] = ":".join(renamed(entry, tmp_path) for entry in words[at].split(":"))
    wait_for("Apache serves", server.launch(words=words).serves, 60)
    # Only the file changes, so that no version opens the port.
    server.cfg.write_text(server.cfg.read_text() + "admin.enableServer=yes\nadmin.serverPort=9090\n")
    plan = subprocess.run([servers.ringkeeper_binary(), "adopt", server.cfg], capture_output=True, text=True).stdout
    works, _, differs = plan.partition("# Differs")
    assert re.findall(r"the copy of zoo.cfg gets (.*)\.", works) == [
        "admin.enableServer=false", "multiRead.maxOps=1000", "multiRead.maxResponseBytes=67108864"], plan
    assert "Apache 3.10.1 is newer than this ringkeeper knows" in differs and "After `back`, Apache 3.10.1" in differs
    assert "cannot reach this server" in differs and "The admin port gains" not in differs

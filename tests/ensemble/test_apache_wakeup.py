"""Apache 3.8.0, as the tests start it, applies a commit whose wake-up it missed (ZOOKEEPER-4537).

    tests/run apache-wakeup
"""

import subprocess
from pathlib import Path

import servers
from bounds import generous


def test_a_commit_is_applied_without_another_request():
    servers.install("debian")
    *java, _main_class, _cfg = servers.command("apache38", "zoo.cfg", [])
    done = subprocess.run([*java, Path(__file__).with_name("MissedWakeUp.java"), str(int(generous(5)))],
                          capture_output=True, text=True, timeout=generous(60))
    assert done.stdout == "applied\n", done.stderr

"""A machine of its own for a test: its network, its mounts and its processes. What it starts ends with it."""

import os
import shutil
import subprocess
import sys

UNSHARE = ["unshare", *(["--map-root-user"] if os.geteuid() else []), "--net", "--pid", "--mount-proc", "--kill-child"]


def are_allowed():
    return bool(shutil.which("unshare")) and subprocess.run(around("true"), capture_output=True).returncode == 0


def are_entered():
    return "RINGKEEPER_ISOLATED" in os.environ


def around(*words):
    """The command line that runs `words` there."""
    return [*UNSHARE, "bash", "-c", 'ip link set lo up && mount -t tmpfs tmpfs /dev/shm && "$@"; exit', "-", *words]


def enter():
    """Starts the program again there, if it is root's and the machine allows it. Install all that it needs before."""
    if not are_entered() and os.geteuid() == 0 and are_allowed():
        os.execvpe("unshare", around(sys.executable, *sys.argv), os.environ | {"RINGKEEPER_ISOLATED": "1"})

"""The releases that tests upgrade from. As a program, it builds them and prints the paths of their binaries."""

import os
import subprocess
from pathlib import Path

LAST = "0.7.0"
COMMITS = {"0.3.0": "44b2b6b1", "0.4.0": "4bc5d2c0", "0.5.0": "b580ffb4", "0.6.0": "ad3e36b2", "0.7.0": "26fce80d"}


def variable(version):
    """RINGKEEPER_OLD_BIN names the binary of the last release, RINGKEEPER_0_4_BIN that of 0.4.0, and so on."""
    return "RINGKEEPER_OLD_BIN" if version == LAST else f"RINGKEEPER_{'_'.join(version.split('.')[:2])}_BIN"


def binary(version):
    """Built from git, unless its variable is set."""
    build = [Path(__file__).resolve().parent.parent / "lib/release.sh", COMMITS[version]]
    return os.environ.get(variable(version)) or subprocess.check_output(build, text=True, timeout=3600).strip()


if __name__ == "__main__":
    print(*map(binary, COMMITS), sep="\n")

"""The release that tests upgrade from. As a program, it builds that release and prints the path of its binary."""

import os
import subprocess
from pathlib import Path

LAST = "0.8.0"
COMMITS = {LAST: "a33dcc2f"}


def binary(version):
    """Built from git, unless RINGKEEPER_OLD_BIN names it."""
    build = [Path(__file__).resolve().parent.parent / "lib/release.sh", COMMITS[version]]
    return os.environ.get("RINGKEEPER_OLD_BIN") or subprocess.check_output(build, text=True, timeout=3600).strip()


if __name__ == "__main__":
    print(binary(LAST))

"""Checks that cannot run on this machine: each says so in one line, and is never counted as passed."""

import os
import subprocess
import sys
from pathlib import Path


class Skipped(Exception):
    """This machine lacks what a check needs."""


def tell(check: str, reason: object) -> None:
    print(f"SKIPPED: {check}: {reason}", flush=True)


def need(*parts: str) -> None:
    """Installs these parts of apache.sh. Root must succeed; for another user a part that cannot be installed is a reason to skip."""
    done = subprocess.run([Path(__file__).with_name("apache.sh"), *parts], check=os.geteuid() == 0)
    if done.returncode:
        raise Skipped(f"this user cannot install what it needs: run `tests/lib/apache.sh {' '.join(parts)}` as root")


def need_for_step(step: str, *parts: str) -> None:
    """The same for parts that all checks of a step need. Without them the program ends with its verdict."""
    try:
        need(*parts)
    except Skipped as reason:
        tell(step, reason)
        print(f"{step}: 0 passed, 0 failed, 1 skipped")
        sys.exit(0)

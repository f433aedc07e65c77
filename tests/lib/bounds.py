"""Bounds on time. A gate must pass on a busy machine, so speed is judged only with RINGKEEPER_FIGURES=1, on a quiet one."""

import os

FIGURES = os.environ.get("RINGKEEPER_FIGURES") == "1"
SLACK = 3


def generous(seconds: float) -> float:
    """How long to wait for what a quiet machine does well within `seconds`."""
    return seconds if FIGURES else SLACK * seconds

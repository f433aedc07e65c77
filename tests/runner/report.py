"""Tells each result as it comes, and at the end what was skipped and what failed."""

import threading
import time
from dataclasses import dataclass
from pathlib import Path

from outcome import Outcome

TAIL_LINES = 150


@dataclass(frozen=True)
class Result:
    name: str
    outcome: Outcome
    again: str
    """The command that repeats it."""
    log: Path


class Report:
    def __init__(self, *, verbose: bool) -> None:
        self.verbose = verbose
        self.begun = time.monotonic()
        self.lock = threading.Lock()
        self.results: list[Result] = []

    def say(self, text: str) -> None:
        with self.lock:
            print(f"[{time.monotonic() - self.begun:5.0f} s] {text}", flush=True)

    def add(self, result: Result, seconds: float) -> None:
        outcome = result.outcome
        word = "FAILED" if outcome.failed else "ok" if outcome.passed else "skipped"
        text = f"{word:7} {result.name} ({seconds:.0f} s): {outcome}{'; ' if outcome.remark else ''}{outcome.remark}"
        if (self.verbose or outcome.failed) and result.log.exists():
            lines = [line for line in result.log.read_text(errors="replace").splitlines() if not line.startswith('{"reason":')]
            text += "".join(f"\n    {line}" for line in (lines if self.verbose else lines[-TAIL_LINES:]))
        self.results.append(result)
        self.say(text)

    def close(self) -> int:
        """The exit code."""
        print(f"\nThe run took {time.monotonic() - self.begun:.0f} s.")
        for result in self.results:
            for reason in result.outcome.reasons:
                print(f"skipped in {result.name}: {reason}")
        for result in self.results:
            if result.outcome.failed:
                print(f"FAILED: {result.name}, see {result.log}; again: {result.again}")
        total = sum((result.outcome for result in self.results), Outcome())
        print(total, flush=True)
        return int(total.failed > 0)

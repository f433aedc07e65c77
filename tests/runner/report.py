"""Tells each result as it comes, and at the end what was skipped and what failed."""

import re
import threading
import time
from dataclasses import dataclass, replace
from pathlib import Path

from outcome import Outcome, failed

TAIL_LINES = 150
FAILED_CASE = re.compile(r"^ *FAILED[: ].*|^test .* FAILED$", re.M)
# Python ends a traceback with the cause.
CAUSE = re.compile(r"Traceback \(most recent call last\):\n(?: .*\n)+(.+)")


def unlisted_skips(name: str, outcome: Outcome) -> list[str]:
    allowed = [line for line in Path(__file__).with_name("skips.txt").read_text().splitlines() if line and not line.startswith("#")]
    reasons = outcome.reasons or ["no reason is given"] * bool(outcome.skipped)
    return [reason for reason in reasons if not any(re.fullmatch(pattern, f"{name}: {reason}") for pattern in allowed)]


@dataclass(frozen=True)
class Result:
    name: str
    outcome: Outcome
    again: str
    """The command that repeats it."""
    log: Path


class Report:
    def __init__(self, *, verbose: bool, judges_skips: bool = False) -> None:
        self.judges_skips = judges_skips
        self.verbose = verbose
        self.begun = time.monotonic()
        self.lock = threading.Lock()
        self.results: list[Result] = []

    def say(self, text: str) -> None:
        with self.lock:
            print(f"[{time.monotonic() - self.begun:5.0f} s] {text}", flush=True)

    def add(self, result: Result, seconds: float) -> None:
        if self.judges_skips and unlisted_skips(result.name, result.outcome):
            result = replace(result, outcome=result.outcome + failed("a skip is not in tests/runner/skips.txt"))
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
                log = result.log.read_text(errors="replace") if result.log.exists() else ""
                for case in FAILED_CASE.findall(log)[:5] + CAUSE.findall(log)[-2:]:
                    print(f"    {case.strip()[:500]}")
        total = sum((result.outcome for result in self.results), Outcome())
        print(total, flush=True)
        return int(total.failed > 0)

"""What a step came to, read from its exit code and its output."""

import re
from dataclasses import dataclass, field

LIBTEST = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", re.M)
SUITE = re.compile(r"^[\w-]+: (\d+) passed, (\d+) failed(?:, (\d+) skipped)?(.*)$", re.M)
# Not only at the start of a line: libtest may have begun one with the name of a test.
SKIPPED = re.compile(r"SKIPPED: (.+)$", re.M)
IGNORED = re.compile(r"^test (\S+) \.\.\. ignored(?:, (.*))?$", re.M)


@dataclass
class Outcome:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    reasons: list[str] = field(default_factory=list)
    """Why checks were skipped."""
    remark: str = ""

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"

    def __add__(self, other: "Outcome") -> "Outcome":
        remark = "; ".join(filter(None, [self.remark, other.remark]))
        return Outcome(self.passed + other.passed, self.failed + other.failed, self.skipped + other.skipped,
                       self.reasons + other.reasons, remark)


def skipped(reason: str) -> Outcome:
    return Outcome(skipped=1, reasons=[reason])


def failed(why: str) -> Outcome:
    return Outcome(failed=1, remark=why)


def read(code: int, output: str, *, must_count: bool) -> Outcome:
    """A program that counts no cases is one check. With `must_count` it has failed, since it may have checked nothing."""
    reasons = SKIPPED.findall(output)
    if results := LIBTEST.findall(output):
        passed, bad, ignored = (sum(map(int, column)) for column in zip(*results, strict=True))
        silent = [f"{name}: {why or 'it is marked as ignored'}" for name, why in IGNORED.findall(output)
                  if not any(reason.startswith(f"{name}:") for reason in reasons)]
        # libtest takes a test that gave up by itself for passed.
        gave_up = min(passed, max(0, len(reasons) + len(silent) - ignored))
        outcome = Outcome(passed - gave_up, bad, ignored + gave_up, reasons + silent)
    elif verdicts := SUITE.findall(output):
        good, wrong, idle, rest = verdicts[-1]
        outcome = Outcome(int(good), int(wrong), max(int(idle or 0), len(reasons)), reasons, rest.strip(";, "))
    else:
        outcome = Outcome(int(code == 0 and not reasons and not must_count), 0, len(reasons), reasons)
    if not outcome.failed and code != 0:
        return outcome + failed(f"exit code {code}")
    if must_count and not (outcome.passed or outcome.failed or outcome.skipped):
        return failed("it counted no case")
    return outcome

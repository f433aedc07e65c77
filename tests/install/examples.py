"""Compares the examples of the manual with what their commands print, and records them.

An example shows whole lines. A line `...` stands for any number of lines that are left out. The parts that change from one run to
the next are masked on both sides. With RINGKEEPER_REWRITE=1, an example that does not match is replaced by the real lines.
"""

import difflib
import fcntl
import itertools
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

GAP = "..."
PROMPT = re.compile(r" *\$ ")

CHANGING = [
    r"\d{4}-\d\d-\d\d[T ][\d:.]+(Z|\+0000| UTC)?",
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    r"(?<=_)[0-9a-f]{32}(?=_)",
    # A new ensemble agrees on its identity a moment after it has begun to serve.
    r"an unidentified ensemble|ensemble [0-9a-f]{16}",
    r"\b0x[0-9a-f]+\b",
    r"\b(?=[a-f]*\d)[0-9a-f]{7,}\b",
    r"(\b\d{1,3}(\.\d{1,3}){3}|\blocalhost)(:\d+)?\b",
    r"\b\d+\.\d+\.\d+\b",
    r"\b\d[\d,.]* ?(ns|us|ms|s|min|B|[kKMG]i?B|%|/s)(?!\w)( ago)?|just now",
    r"\b\d+\.\d+\b",
    r"\bpid \d+",
    # Any member can win an election, or have the last transaction.
    r"\b(leader|follower)\b",
    r"\b[Ss]erver \d+(?= leads| has the newest| is the new)",
]
"""Times, ids, addresses, versions, measurements and roles."""

LOCAL = [
    (r"/[\w/-]*/pytest-\d+/[\w-]+(/home)?|(/[\w.-]+)*/ringkeeper-(?!status)[a-z]+-\w{8}\b(/home)?", "/home/me"),
    (r"\S+(?= pid \d)", "host1"),
    # A command reports its progress only on a busy machine, and bash reports a killed server at any later time.
    (r"(?m)^(waiting, \d+ s: .*|(?!warning|note)[a-z].*ing\b.*: \d+ s|\S+: line \d+: +\d+ Killed .*)\n", ""),
]
"""What only this machine prints, and what the manual shows instead."""


@dataclass(frozen=True)
class Example:
    """The output of one command on a page."""

    page: Path
    number: int
    """How many commands precede it on the page."""
    varies: str = ""
    """A pattern for further parts that change."""
    is_elsewhere: bool = False
    """The command runs in another setting than the page describes, so it may print more lines, and in another order."""


def lines_of(output: str) -> list[str]:
    for pattern, replacement in LOCAL:
        output = re.sub(pattern, replacement, output)
    rows = [line.split("\t") for line in output.strip("\n").splitlines()]
    return [line for _, table in itertools.groupby(rows, len) for line in aligned(list(table))]


def aligned(table: Sequence[Sequence[str]]) -> list[str]:
    """A command separates columns by tabs in a pipe, but aligns them at a terminal."""
    widths = [max(map(len, column)) + 2 for column in zip(*table, strict=True)]
    return ["".join(map(str.ljust, row, widths)).rstrip() for row in table]


def masked(line: str, varies: str) -> str:
    for pattern in filter(None, [varies, *CHANGING]):
        line = re.sub(pattern, "#", line)
    return " ".join(line.split())


def matches(example: Example, shown: Sequence[str], real: Sequence[str]) -> bool:
    real = [masked(line, example.varies) for line in real if line]
    if example.is_elsewhere:
        return all(masked(line, example.varies) in real for line in shown if line.strip() not in ("", GAP))
    # The numbers of real lines that the shown lines so far can stand for.
    ends = {0}
    for line in filter(str.strip, shown):
        if line.strip() == GAP:
            ends = set(range(min(ends, default=len(real) + 1), len(real) + 1))
        else:
            ends = {end + 1 for end in ends if real[end:end + 1] == [masked(line, example.varies)]}
    return len(real) in ends


def recorded(shown: Sequence[str], real: Sequence[str]) -> list[str]:
    """The whole output. But if the example has a gap, only the real lines that are most like the shown ones."""
    if GAP not in map(str.strip, shown):
        return list(real)
    found, start = [], 0
    for line in (line for line in shown if line.strip() not in ("", GAP)):
        likeness = [difflib.SequenceMatcher(None, masked(line, ""), masked(other, "")).ratio() for other in real[start:]]
        if likeness:
            at = start + likeness.index(max(likeness))
            found += [GAP] if any(real[start:at]) else real[start:at]
            found.append(real[at])
            start = at + 1
    return found + [GAP] * (any(real[start:]) or shown[-1].strip() == GAP)


def rewrite(example: Example, new: Sequence[str]) -> None:
    with example.page.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        lines, starts, is_inside = file.read().splitlines(), [], False
        for at, line in enumerate(lines):
            is_inside = line.strip() == "```console" or (is_inside and line.strip() != "```")
            starts += [at] * bool(is_inside and PROMPT.match(line))
        first = starts[example.number] + 1
        indent = lines[first - 1].split("$")[0]
        while re.match(r" *>( |$)", lines[first]):
            first += 1
        end = next(at for at in range(first, len(lines)) if PROMPT.match(lines[at]) or lines[at].strip() == "```")
        lines[first:end] = [(indent + line).rstrip() for line in new]
        file.seek(0)
        file.truncate()
        file.write("\n".join(lines) + "\n")


def difference(example: Example, shown: Sequence[str], output: str) -> str:
    """Empty if the example is right, or has just been recorded."""
    real = lines_of(output)
    if matches(example, shown, real):
        return ""
    if os.environ.get("RINGKEEPER_REWRITE") == "1" and not example.is_elsewhere:
        rewrite(example, recorded(shown, real))
        return ""
    return "\n".join([f"{example.page.name} shows:", *shown, "but the command prints:", *real[-80:], "RINGKEEPER_REWRITE=1 records that."])

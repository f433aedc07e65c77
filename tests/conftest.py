"""For pytest: the fixture that starts servers, and the lines that tests/run reads."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parent / "lib"))

from fixture import Ensemble, servers  # noqa: E402


@pytest.fixture
def ensemble():
    """Starts an `Ensemble` of lib/fixture.py, and waits until it serves. A failed test shows the servers' logs."""
    with contextlib.ExitStack() as stack:
        def make(*arguments, start=True, **options):
            made = Ensemble(*arguments, **options)
            stack.callback(made.close)
            stack.callback(made.report)
            return made.__enter__() if start else made

        yield make


@pytest.fixture
def ringkeeper():
    """Runs a subcommand, which must succeed, and returns its output."""
    def run(*words):
        done = subprocess.run([servers.ringkeeper_binary(), *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        assert done.returncode == 0, done.stdout
        return done.stdout

    return run


def pytest_terminal_summary(terminalreporter):
    passed, failed, errors, skipped = (terminalreporter.stats.get(it, []) for it in ("passed", "failed", "error", "skipped"))
    for report in skipped:
        terminalreporter.line(f"SKIPPED: {report.head_line}: {report.longrepr[2].removeprefix('Skipped: ')}")
    terminalreporter.line(f"pytest: {len(passed)} passed, {len(failed) + len(errors)} failed, {len(skipped)} skipped")

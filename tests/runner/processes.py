"""Runs the programs of a step, and leaves none behind."""

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path

# Only a program that hangs gets here, on any machine.
HANG_SECONDS = 75 * 60
# For a program to stop its servers and remove its networks.
CLEANUP_SECONDS = 10


class Processes:
    """Each runs in a process group of its own, which ends with it."""

    def __init__(self, seconds: float = HANG_SECONDS) -> None:
        self.seconds = seconds
        self.lock = threading.Lock()
        self.running: set[subprocess.Popen[bytes]] = set()
        self.is_stopped = False

    def run(self, words: Sequence[str], environment: Mapping[str, str], log: Path) -> tuple[int, str]:
        """The exit code and the output, which is appended to `log`."""
        with log.open("ab", buffering=0) as file:
            file.write(f"$ {' '.join(words)}\n".encode())
            start = file.tell()
            try:
                with self.lock:
                    if self.is_stopped:
                        return 130, ""
                    process = subprocess.Popen(words, env=os.environ | dict(environment), stdin=subprocess.DEVNULL, stdout=file,
                                               stderr=file, start_new_session=True)
                    self.running.add(process)
            except OSError as error:
                file.write(f"{error}\n".encode())
                return 127, ""
            try:
                code = process.wait(self.seconds)
            except subprocess.TimeoutExpired:
                file.write(f"\nIt has not ended after {self.seconds} s.\n".encode())
                code = 124
            end(process)
            with self.lock:
                self.running.discard(process)
        return code, log.read_bytes()[start:].decode(errors="replace")

    def stop(self) -> None:
        with self.lock:
            self.is_stopped = True
            running = list(self.running)
        for process in running:
            end(process)


def end(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
        os.killpg(process.pid, signal.SIGTERM)
        process.wait(CLEANUP_SECONDS)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()

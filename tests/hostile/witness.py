"""Well-behaved clients beside an attack: each writes a number and reads it again, twenty times a second, and remembers how long it waited.

    witness.py FILE PORT...     one client for each port; says `ready` once each has written, and tells what it saw (JSON) when its input ends

A client keeps its session: it comes back with it to the same server or to the next one, and what it waits meanwhile counts.
FILE exists while one of them has been waiting for more than a second.
"""

import json
import os
import select
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

from bounds import generous  # noqa: E402
from client import Client, Refused, SessionLost  # noqa: E402

SESSION_MS = generous(10) * 1000
PAUSE = 0.05


class Witness(threading.Thread):
    """One client, on the port with its number first."""

    def __init__(self, number, ports):
        super().__init__(daemon=True)
        self.number, self.path = number, f"/witness{number}"
        self.addresses = [("127.0.0.1", port) for port in ports[number:] + ports[:number]]
        self.client = self.fresh()
        # The last number that a server acknowledged.
        self.written = 0
        self.waited = {"write": 0.0, "read": 0.0}
        self.lost, self.wrong = 0, None
        # What it is waiting for at this moment, and since when.
        self.asked = None

    @staticmethod
    def fresh():
        # A client leaves a server that was silent for two thirds of the session.
        return Client(None, SESSION_MS, patience=SESSION_MS / 1500, connect=False)

    def run(self):
        try:
            self.ask("write", lambda: self.client.ensure(self.path))
            while True:
                number = self.written + 1
                self.ask("write", lambda: self.client.set(self.path, str(number).encode()))
                self.written = number
                found = self.ask("read", lambda: self.client.get(self.path))[0]
                if found != str(number).encode():
                    self.wrong = f"{self.path}: {found} was read after {number} had been written"
                time.sleep(PAUSE)
        except (AssertionError, Refused) as reason:
            self.wrong = f"{self.path}: {reason}"

    def ask(self, kind, operation):
        """Does it, on another connection if need be, and keeps the time until the answer."""
        self.asked = kind, time.monotonic()
        while True:
            try:
                if self.client.link is None:
                    self.client.connect(self.addresses[0], retry=False)
                answer = operation()
                break
            except SessionLost:
                self.lost += 1
                self.client = self.fresh()
            except OSError:
                self.client.drop()
                self.addresses.append(self.addresses.pop(0))
                time.sleep(0.02)
        self.note(time.monotonic())
        self.asked = None
        return answer

    def note(self, now):
        if asked := self.asked:
            kind, since = asked
            self.waited[kind] = max(self.waited[kind], now - since)


def main():
    flag, ports = Path(sys.argv[1]), [int(port) for port in sys.argv[2:]]
    witnesses = [Witness(number, ports) for number in range(len(ports))]
    for witness in witnesses:
        witness.start()
    while not all(witness.written or witness.wrong for witness in witnesses):
        time.sleep(0.01)
    print("ready", flush=True)
    while not select.select([sys.stdin], [], [], PAUSE)[0]:
        if any((asked := witness.asked) and witness.is_alive() and time.monotonic() - asked[1] > 1 for witness in witnesses):
            flag.touch()
        else:
            flag.unlink(missing_ok=True)
    for witness in witnesses:
        witness.note(time.monotonic())
    print(json.dumps({
        "write": max(witness.waited["write"] for witness in witnesses),
        "read": max(witness.waited["read"] for witness in witnesses),
        "lost": sum(witness.lost for witness in witnesses),
        "wrong": [witness.wrong for witness in witnesses if witness.wrong],
        "written": {witness.path: witness.written for witness in witnesses},
    }), flush=True)
    os._exit(0)


main()

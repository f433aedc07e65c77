"""Kills the server under load with SIGKILL, restarts it, and looks for every write it had acknowledged.

Each worker owns a connection, a counter node it sets to 1, 2, 3, ... with many requests in flight, and a
directory in which it creates sequential nodes. What must hold after each restart:

  - a counter is at least the last acknowledged value and at most the last one sent; its version says the same
  - every acknowledged sequential node exists, and no suffix was given twice
  - the zxid never goes back, and no session id is issued twice over all the restarts
  - the worker's session is still there and can be taken up again
  - an ephemeral node of a live session is still there

Every third round the server is killed before it has answered anything, every fifth again while it recovers. Every fourth one worker writes
alone: for a client that nobody keeps company the server writes its journal on another thread.
"""

import argparse
import random
import selectors
import signal
import sys
import time
import traceback
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
import wire  # noqa: E402
from client import Client  # noqa: E402

WORKERS, IN_FLIGHT = 16, 12


class Worker(Client):
    """One client: what it sent, what was acknowledged."""

    def __init__(self, number):
        super().__init__(None, 60000, patience=120, connect=False)
        self.number = number
        self.counter, self.directory = f"/crash/counter{number}", f"/crash/dir{number}"
        self.sent = self.acknowledged = self.start = 0
        self.created = set()

    def begin(self, server):
        """Takes the session up again; raises SessionLost if the server says that it is gone."""
        self.connect(server.address, retry=False)
        self.waiting = []

    def send_some(self):
        frames = []
        while len(self.waiting) < IN_FLIGHT:
            if self.xid % 3 == 2:
                self.waiting.append(("create", None))
                frames.append(self.request(wire.CREATE, wire.create(f"{self.directory}/n-", b"x", flags=2)))
            else:
                self.sent += 1
                self.waiting.append(("set", self.sent))
                frames.append(self.request(wire.SET_DATA, wire.set_data(self.counter, str(self.sent).encode())))
        if frames:
            self.link.sendall(b"".join(frames))

    def take_replies(self):
        self.receive()
        while (answer := wire.take_frame(self.pending)) is not None:
            reader = wire.Reader(answer, 4)
            zxid, err = reader.int64(), reader.int32()
            if err:
                sys.exit(f"worker {self.number}: write refused with {err}")
            assert zxid > self.last_zxid, f"zxid {zxid:#x} after {self.last_zxid:#x}"
            self.last_zxid = zxid
            kind, value = self.waiting.pop(0)
            if kind == "set":
                self.acknowledged = value
            else:
                path = reader.string()
                assert path not in self.created, f"{path} was given twice"
                self.created.add(path)

    def check(self):
        """After a restart: everything acknowledged is there."""
        data, stat = self.get(self.counter)
        value = int(data or b"0")
        assert self.acknowledged <= value <= self.sent, (
            f"{self.counter} is {value}: {self.acknowledged} was acknowledged, {self.sent} sent")
        assert stat.version == value, f"{self.counter} has value {value} and version {stat.version}"
        names = {f"{self.directory}/{name}" for name in self.children(self.directory)}
        lost = self.created - names
        assert not lost, f"acknowledged and lost: {sorted(lost)[:5]} and {len(lost)} in all"
        self.created = names
        assert self.exists(f"/crash/alive{self.number}"), "the ephemeral of a live session is gone"
        self.sent = self.acknowledged = self.start = value


def load(workers, seconds):
    selector = selectors.DefaultSelector()
    for worker in workers:
        selector.register(worker.link, selectors.EVENT_READ, worker)
        worker.send_some()
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        for key, _ in selector.select(0.01):
            key.data.take_replies()
            key.data.send_some()
    selector.close()


def drain(workers):
    """What had been acknowledged before the kill but not been read yet counts as well."""
    for worker in workers:
        try:
            while True:
                worker.take_replies()
        except (OSError, ConnectionError):
            worker.drop()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    dice = random.Random(options.seed)
    print(f"crash: seed {options.seed}, {options.rounds} rounds")
    servers.exit_on_signal()
    config = "tickTime=2000\nmaxClientCnxns=0\nsnapCount=500\nautopurge.purgeInterval=1\n"
    server = servers.Server("ringkeeper", config, name="crash")
    workers = [Worker(number) for number in range(WORKERS)]
    seen_sessions, acknowledged, passed, failed = set(), 0, 0, 0
    try:
        server.wait_until_serving()
        for worker in workers:
            worker.begin(server)
        workers[0].create("/crash")
        for worker in workers:
            for path, flags in ((worker.counter, 0), (worker.directory, 0), (f"/crash/alive{worker.number}", 1)):
                worker.create(path, b"0", flags)
        for number in range(options.rounds):
            load(workers[:1] if number % 4 == 1 else workers, 0 if number % 3 == 2 else dice.uniform(0.05, 0.6))
            server.kill(signal.SIGKILL)
            drain(workers)
            acknowledged += sum(worker.acknowledged - worker.start for worker in workers)
            server.launch()
            if number % 5 == 4:
                time.sleep(dice.uniform(0, 0.05))
                server.kill(signal.SIGKILL)
                server.launch()
            server.wait_until_serving()
            for worker in workers:
                worker.begin(server)
                worker.check()
            fresh = Worker(-1)
            fresh.begin(server)
            assert fresh.session not in seen_sessions, f"session id {fresh.session:#x} issued twice"
            seen_sessions.add(fresh.session)
            fresh.drop()
            passed += 1
    except (Exception, SystemExit):
        traceback.print_exc()
        failed = 1
    finally:
        server.stop()
    print(f"crash: {passed} passed, {failed} failed; kills under load, {acknowledged} acknowledged writes")
    return failed


if __name__ == "__main__":
    sys.exit(main())

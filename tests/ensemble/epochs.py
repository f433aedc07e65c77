"""How one epoch follows another, as clients see it.

    tests/ensemble/epochs.py rk,rk,rk [--parts used,restart] [--epochs 2] [--restarts 8] [--gap-ms 200] [--local]

  used      epochs of 3,000 transactions (`testingonly.initialZxid`) are used up under load. Clients on every member write, read and watch,
            each on one connection. Where all members are ringkeeper, no connection may end and nobody may wait for longer than
            --gap-ms (8 s; 200 ms with RINGKEEPER_FIGURES=1); elsewhere that is counted, and no session may be lost
  restart   the leader is killed and started again at once, while the others may still be voting: every member must serve again long
            before initLimit is over (within 5 s with RINGKEEPER_FIGURES=1)

Every write is conditional on the version that the one before it left, so one that is lost or done twice is an error.
Ends with a line `epochs: ...`.
"""

import argparse
import contextlib
import random
import statistics
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
from bounds import FIGURES  # noqa: E402
from client import Client  # noqa: E402
from cluster import CALM_TICK, Cluster, Failed, kinds, limit_seconds, wait_for  # noqa: E402

TXNS = 3000
INITIAL_ZXID = 2**32 - 1 - TXNS
# `check_same` writes fewer transactions than this.
CHECK_TXNS = 500
# A member that voted in vain is back well within this; one that waits for initLimit takes a minute.
RESTART_SECONDS_MAX = 5.0 if FIGURES else 30.0
# A change of epoch that waits for a tick or for syncLimit takes longer.
GAP_MS_MAX = 200 if FIGURES else 8000


class Person(threading.Thread):
    """One client on one member; counts its ends of connection and remembers its longest wait."""

    def __init__(self, member, number, writes, ending):
        super().__init__(daemon=True)
        self.member, self.path, self.writes, self.ending = member, f"/epochs/{number}", writes, ending
        self.client = Client(member.address, 20000)
        self.client.ensure(self.path)
        self.dropped, self.longest, self.done, self.failure = 0, 0.0, 0, None

    def run(self):
        try:
            version = self.client.get(self.path)[1].version
            while not self.ending.is_set():
                began = time.monotonic()
                version = self.step(version)
                self.longest = max(self.longest, time.monotonic() - began)
                self.done += 1
        except BaseException as reason:
            self.failure = f"{type(reason).__name__}: {reason}"

    def step(self, version):
        try:
            if self.writes:
                return self.client.set(self.path, b"x" * 100, version).version
            self.client.get(self.path, watch=True)
            return version
        except (OSError, ConnectionError):
            # What was under way may have happened, once.
            self.dropped += 1
            self.client.connect(self.member.address)
            self.client.sync()
            now = self.client.get(self.path)[1].version
            if not version <= now <= version + 1:
                raise Failed(f"{self.path} is at version {now} after {version}") from None
            return now


def make_room(cluster: Cluster) -> None:
    """Uses up the epoch if it could end during `check_same`. At the end of an epoch, an Apache member disconnects its clients,
    stops serving for a moment, and forgets its digests."""
    def has_room() -> bool:
        # The counter of an Apache leader starts at INITIAL_ZXID, and that of ringkeeper at 0.
        if (cluster.settle() & 0xFFFFFFFF) % INITIAL_ZXID + CHECK_TXNS < TXNS:
            return True
        with contextlib.suppress(OSError), cluster.leader().connect() as client:
            client.pipeline([("set", "/epochs", b"x")] * CHECK_TXNS)
        return False

    wait_for("an epoch with room for the checks", has_room, 120)


def used(options):
    settings = f"testingonly.initialZxid={INITIAL_ZXID}\n" + ("localSessionsEnabled=true\n" if options.local else "")
    ours = set(options.voters) == {"ringkeeper"}
    with Cluster(options.voters, observers=options.observers, tick=CALM_TICK, settings=settings) as cluster:
        with cluster.leader().connect() as client:
            client.ensure("/epochs")
        ending = threading.Event()
        crowd = [Person(member, f"{member.sid}-{number}", number < 3, ending) for member in cluster.members for number in range(4)]
        first = cluster.leader().status()[1] >> 32
        for person in crowd:
            person.start()
        try:
            wait_for(f"{options.epochs} epochs are used up", lambda: any(person.failure for person in crowd) or any(
                status and status[1] >> 32 >= first + options.epochs for status in (cluster.members[0].status(),)), 120)
            time.sleep(1)
        finally:
            ending.set()
            for person in crowd:
                person.join(30)
        for person in crowd:
            if person.failure:
                raise Failed(f"client of {person.member}: {person.failure}")
            person.client.close()
        last = cluster.settle() >> 32
        make_room(cluster)
        cluster.check_same()
        dropped = sum(person.dropped for person in crowd)
        longest = max(person.longest for person in crowd) * 1000
        text = (f"{last - first} epochs used up by {sum(person.done for person in crowd)} requests, {dropped} of {len(crowd)} connections "
                f"ended, longest wait {longest:.0f} ms")
        print(f"  {text}", flush=True)
        if ours and (dropped or longest > options.gap_ms):
            raise Failed(f"{text}; allowed are 0 and {options.gap_ms} ms")
        return text


def restart(options):
    with Cluster(options.voters, observers=options.observers, init=30) as cluster:
        took = []
        for _ in range(options.restarts):
            leader = cluster.lead("ringkeeper")
            time.sleep(random.uniform(0, 0.3))
            leader.kill()
            killed = time.monotonic()
            leader.launch()
            wait_for("every member serves again", lambda: all(member.status() for member in cluster.members), 40, 0.01)
            took.append(time.monotonic() - killed)
            cluster.settle()
        text = (f"leader killed and started at once: all serve after {statistics.median(took) * 1000:.0f} ms, worst "
                f"{max(took) * 1000:.0f} ms ({len(took)} times)")
        print(f"  {text}", flush=True)
        if max(took) > RESTART_SECONDS_MAX:
            raise Failed(f"{text}; allowed are {RESTART_SECONDS_MAX:.0f} s")
        return text


PARTS = {"used": used, "restart": restart}


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("voters", type=kinds)
    parser.add_argument("--observers", type=kinds, default=[])
    parser.add_argument("--parts", type=lambda text: text.split(","), default=list(PARTS))
    parser.add_argument("--epochs", type=int, default=2)
    parser.add_argument("--restarts", type=int, default=8)
    parser.add_argument("--gap-ms", type=float, default=GAP_MS_MAX)
    parser.add_argument("--local", action="store_true", help="sessions are local ones")
    options = parser.parse_args()
    unknown = set(options.parts) - set(PARTS)
    if unknown:
        parser.error(f"unknown parts {', '.join(unknown)}: {', '.join(PARTS)}")
    servers.exit_on_signal()
    limit_seconds(600)
    told = [PARTS[part](options) for part in options.parts]
    print(f"epochs: {'+'.join(options.voters)}: {'; '.join(told)}: passed")


if __name__ == "__main__":
    main()

"""Clients that believe what a client library believes, and write it into a ledger (beliefs.py).

A library takes its session for alive while its connection is open and it has had an answer within two thirds of the timeout. Then it tries
the next server, and it gives the session up only when it is told "expired".
"""

import contextlib
import itertools
import math
import random
import select
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

from beliefs import Belief, Finding, Ledger
from cluster import Cluster, Failed, Member, generous

from client import NO_NODE, Client, Refused, SessionLost, wire

SESSIONS, LOCKS, WRITES = "/sessions", "/locks", "/writes"
EXPIRED = -112
# A library takes these for the end of its connection: connection loss, session expired, session moved.
HANG_UPS = (-4, EXPIRED, -118)
BEAT_SECONDS_MAX = 0.4
HANDSHAKE_SECONDS = 2.0


class Line(Client):
    """Calls `on_open(time)` whenever it has proof that a library would still have been connected at that time."""

    def __init__(self, timeout_ms: int, ledger: Ledger, on_open: Callable[[float], None] = lambda _: None) -> None:
        super().__init__(None, timeout_ms, HANDSHAKE_SECONDS, connect=False)
        self.ledger, self.on_open = ledger, on_open
        self.member, self.deadline = 0, 0.0

    def dial(self, member: Member) -> None:
        asked = time.monotonic()
        self.member, self.deadline = member.sid, asked + HANDSHAKE_SECONDS
        try:
            self.connect(member.address, retry=False)
        except SessionLost:
            self.ledger.told_expired(self.session, member.sid, time.monotonic())
            raise
        self._answered(asked)

    def _answered(self, asked: float) -> None:
        # The answer came no earlier than the question went.
        self.deadline = asked + self.timeout_ms / 1000 * 2 / 3
        self.ledger.answered(self.session, self.member, asked)

    def frame(self) -> bytes:
        while not self.pending:
            now = time.monotonic()
            if now > self.deadline:
                raise TimeoutError("no answer")
            if select.select([self.link], [], [], min(0.1, self.deadline - now))[0]:
                break
            self.on_open(now)
        return super().frame()

    def _call(self, op: int, body: bytes, xid: int | None = None) -> Any:
        asked = time.monotonic()
        if asked > self.deadline:
            raise TimeoutError("this thread has been held up")
        reply = super()._call(op, body, xid)
        if reply[1] == EXPIRED:
            self.ledger.told_expired(self.session, self.member, time.monotonic())
        if reply[1] in HANG_UPS:
            raise ConnectionError(f"error {reply[1]}")
        self.on_open(asked)
        self._answered(asked)
        return reply


class Believer(threading.Thread):
    """Has one session after the other on `members`, the first of them first. At each beat it looks which sessions there are."""

    def __init__(self, ledger: Ledger, members: Sequence[Member], timeout_ms: int) -> None:
        super().__init__(daemon=True)
        self.ledger, self.members, self.timeout_ms = ledger, members, timeout_ms
        self.ending = threading.Event()
        self.failure: Exception | None = None
        self.dials = self.connections = self.expiries = 0
        # When its last acknowledged write began. What it reads behind that write is at least as new.
        self.fresh = -math.inf
        self.line = Line(timeout_ms, ledger, self.on_open)

    def run(self) -> None:
        pause = min(BEAT_SECONDS_MAX, self.timeout_ms / 10000)
        try:
            while not self.ending.is_set():
                try:
                    self.beat()
                except SessionLost:
                    self.expiries += 1
                    self.line, self.fresh = Line(self.timeout_ms, self.ledger, self.on_open), -math.inf
                    self.on_expired()
                except OSError:
                    self.line.drop()
                self.ending.wait(pause if self.line.link else pause / len(self.members))
        except Exception as failure:
            self.failure = failure
        self.line.drop()

    def beat(self) -> None:
        line = self.line
        if not line.link:
            self.on_lost()
            self.dials += 1
            line.dial(self.members[(self.dials - 1) % len(self.members)])
            self.connections += 1
        if line.session not in self.ledger.lives:
            # An attempt whose answer was lost leaves a second ephemeral, which does no harm.
            _, stat = line.create(f"{SESSIONS}/{line.session}_", flags=wire.EPHEMERAL_SEQUENTIAL)
            self.ledger.born(line.session, stat.czxid)
        self.work()
        line.ping()
        _, reader = line.ask(wire.GET_CHILDREN2, SESSIONS, wire.path_watch(SESSIONS))
        sessions = {int(name.partition("_")[0]) for name in reader.vector(reader.string)}
        self.ledger.listed(sessions, reader.stat().pzxid, self.fresh, time.monotonic())

    def work(self) -> None:
        """Once in a beat."""

    def on_open(self, at: float) -> None:
        """The connection was good at that time."""

    def on_lost(self) -> None:
        """Before each new connection."""

    def on_expired(self) -> None:
        """Before each new session."""


class Contender(Believer):
    """Queues for a lock by the usual recipe, keeps it for `keep()` seconds, and queues again."""

    def __init__(self, ledger: Ledger, members: Sequence[Member], timeout_ms: int, lock: str, keep: Callable[[], float]) -> None:
        super().__init__(ledger, members, timeout_ms)
        self.lock, self.keep = f"{LOCKS}/{lock}", keep
        self.ticket: str | None = None
        self.release_at: float | None = None
        self.belief: Belief | None = None
        self.got_at = -math.inf

    @property
    def holds(self) -> bool:
        return self.belief is not None

    def work(self) -> None:
        if self.release_at is None:
            self.queue()
        if self.release_at is not None:
            if not self.belief:
                self.belief = Belief(self.lock, number(self.ticket), self.line.session, self.line.member, time.monotonic())
                self.ledger.beliefs.append(self.belief)
            if time.monotonic() > self.release_at:
                self.belief.is_released = True
                self.on_expired()

    def queue(self) -> None:
        line, mine = self.line, f"{self.line.session}_"
        if not self.ticket:
            line.ensure(self.lock)
            self.ticket = line.create(f"{self.lock}/{mine}", flags=wire.EPHEMERAL_SEQUENTIAL)[0].rpartition("/")[2]
        tickets = line.children(self.lock)
        # One that it has let go, or whose answer was lost.
        for stray in (ticket for ticket in tickets if ticket.startswith(mine) and ticket != self.ticket):
            try:
                line.delete(f"{self.lock}/{stray}")
            except Refused as refused:
                if refused.error != NO_NODE:
                    raise
        if min(tickets, key=number, default=None) == self.ticket:
            self.got_at = time.monotonic()
            self.release_at = self.got_at + self.keep()

    def on_open(self, at: float) -> None:
        if self.belief:
            self.belief.until = max(self.belief.until, at)

    def on_lost(self) -> None:
        self.belief = None

    def on_expired(self) -> None:
        self.ticket = self.release_at = self.belief = None


def number(ticket: str) -> int:
    return int(ticket.rpartition("_")[2])


class Writer(Believer):
    """Makes a znode at each beat. With `roams` it moves on to the next member at that share of its beats."""

    ids = itertools.count()

    def __init__(self, ledger: Ledger, members: Sequence[Member], timeout_ms: int, *, size: int = 10, roams: float = 0.0) -> None:
        super().__init__(ledger, members, timeout_ms)
        self.data, self.roams, self.count = bytes(size), roams, 0
        self.id = next(self.ids)
        self.dice = random.Random(self.id)

    def work(self) -> None:
        if self.dice.random() < self.roams:
            raise ConnectionError("it moves on")
        # A list of all children must fit into one answer.
        folder = f"{WRITES}/{self.id}-{self.count // 1000}"
        if self.count % 1000 == 0:
            self.line.ensure(folder)
        self.count += 1
        began = time.monotonic()
        path, _ = self.line.create(f"{folder}/{self.count}", self.data)
        self.fresh = began
        self.ledger.writes.append((path, time.monotonic()))


class Believers:
    """All of them on one ensemble."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.ledger = cluster, Ledger()
        self.all: list[Believer] = []
        with cluster.leader().connect() as client:
            for path in SESSIONS, LOCKS, WRITES:
                client.ensure(path)

    def __enter__(self) -> "Believers":
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.stop()
        if kind is Failed:
            print(*(f"{it.rule}: {it.text}" for it in self.ledger.findings()), sep="\n")
            self.check_running()

    def add(self, kind: Callable[..., Any], members: Sequence[Member], timeout_ms: int, *more: Any, **named: Any) -> Any:
        believer = kind(self.ledger, members, timeout_ms, *more, **named)
        self.all.append(believer)
        believer.start()
        return believer

    def knock(self, believer: Believer, member: Member) -> None:
        """The handshake that this client would send there if it lost its connection now."""
        line = Line(believer.timeout_ms, self.ledger)
        line.session, line.password = believer.line.session, believer.line.password
        with contextlib.suppress(OSError, SessionLost):
            line.dial(member)
        line.drop()

    def check_running(self) -> None:
        for believer in self.all:
            if believer.failure:
                raise Failed(f"a client on server {believer.line.member}: {believer.failure!r}") from believer.failure

    def stop(self) -> None:
        for believer in self.all:
            believer.ending.set()
        for believer in self.all:
            believer.join(generous(30))

    def findings(self) -> list[Finding]:
        """Ends the clients, and asks each member that runs for every acknowledged write. All must have been mended."""
        self.stop()
        self.check_running()
        self.cluster.settle()
        found = self.ledger.findings()
        for member in self.cluster.awake():
            with member.connect() as client:
                client.sync()
                present = {f"{WRITES}/{folder}/{name}" for folder in client.children(WRITES)
                           for name in client.children(f"{WRITES}/{folder}")}
            found += self.ledger.lost_writes(member.sid, present)
        return found

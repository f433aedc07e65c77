"""What clients believed and were told, and the judgement on it.

All times are of one clock, the monotonic one of the test. A thread of the test may be held up anywhere, for any time. So each time is read
on the side on which a delay hides a fault, and never makes one up: what lasted "until" a time is dated before the evidence was asked for,
and what held "since" a time is dated after the evidence had come.
"""

import itertools
import math
import threading
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

TWO_HOLDERS = "two holders"
ENDED_ANSWERED = "an answer to an ended session"
LIVE_EXPIRED = '"expired" for a live session'
CAME_BACK = "an ended session is back"
LOST_WRITE = "an acknowledged write is lost"


class Finding(NamedTuple):
    rule: str
    member: int
    at: float
    text: str


@dataclass
class Belief:
    """On one connection a client took the lock for its own. Tickets are served in the order of their numbers."""

    lock: str
    ticket: int
    session: int
    member: int
    since: float
    until: float = -math.inf
    is_released: bool = False


@dataclass
class Life:
    """Of a session. It has an ephemeral, made at the zxid `born`, which goes only with it."""

    born: int
    alive_until: float = -math.inf
    ended_since: float = math.inf
    expired_since: float = math.inf
    expired_by: int = 0


def longest_gap(times: Iterable[float]) -> float:
    return max(later - earlier for earlier, later in itertools.pairwise(sorted(times)))


class Ledger:
    """Many threads write here."""

    def __init__(self) -> None:
        self.mutex = threading.Lock()
        self.beliefs: list[Belief] = []
        self.lives: dict[int, Life] = {}
        self.living: set[int] = set()
        self.ghosts: dict[tuple[int, int], Finding] = {}
        # The path of each acknowledged write, and when the answer was there.
        self.writes: list[tuple[str, float]] = []

    def born(self, session: int, zxid: int) -> None:
        with self.mutex:
            self.lives[session] = Life(zxid)
            self.living.add(session)

    def listed(self, sessions: set[int], zxid: int, fresh: float, now: float) -> None:
        """The sessions as of `zxid`. A member may be behind, but this list has all that was committed before the time `fresh`."""
        with self.mutex:
            for session in sessions & self.lives.keys():
                self.lives[session].alive_until = max(self.lives[session].alive_until, fresh)
            for session in self.living - sessions:
                if self.lives[session].born <= zxid:
                    self.lives[session].ended_since = now
                    self.living.remove(session)

    def answered(self, session: int, member: int, asked: float) -> None:
        with self.mutex:
            if (life := self.lives.get(session)) and asked > life.ended_since:
                text = f"server {member} answered what session {session:#x} asked {asked - life.ended_since:.2f} s after its end was seen"
                self.ghosts[session, member] = Finding(ENDED_ANSWERED, member, asked, text)

    def told_expired(self, session: int, member: int, now: float) -> None:
        with self.mutex:
            if (life := self.lives.get(session)) and now < life.expired_since:
                life.expired_since, life.expired_by = now, member

    def findings(self) -> list[Finding]:
        with self.mutex:
            return [*self._two_holders(), *self.ghosts.values(), *self._wrong_ends()]

    def _two_holders(self) -> Iterable[Finding]:
        """Nobody may believe in a ticket once a later one has been served, even if that one has let go again."""
        first: dict[str, Belief] = {}
        for (lock, _), group in itertools.groupby(sorted(self.beliefs, key=lambda it: (it.lock, -it.ticket)),
                                                  key=lambda it: (it.lock, it.ticket)):
            beliefs, later = list(group), first.get(lock)
            for belief in beliefs:
                if later and belief.until > later.since:
                    text = (f"session {belief.session:#x} on server {belief.member} believed in {lock} for "
                            f"{belief.until - later.since:.2f} s after session {later.session:#x} on server {later.member} had got it")
                    yield Finding(TWO_HOLDERS, belief.member, belief.until, text)
            first[lock] = min([*beliefs, later or beliefs[0]], key=lambda it: it.since)

    def _wrong_ends(self) -> Iterable[Finding]:
        for session, life in self.lives.items():
            if life.alive_until > life.expired_since:
                text = f"server {life.expired_by} said so of {session:#x}, which lived {life.alive_until - life.expired_since:.2f} s later"
                yield Finding(LIVE_EXPIRED, life.expired_by, life.expired_since, text)
            if life.alive_until > life.ended_since:
                yield Finding(CAME_BACK, 0, life.alive_until, f"session {session:#x}")

    def lost_writes(self, member: int, present: set[str]) -> list[Finding]:
        return [Finding(LOST_WRITE, member, at, f"server {member} has no {path}") for path, at in self.writes if path not in present]

    def written_since(self, since: float) -> list[float]:
        return [at for _, at in self.writes if at > since]

    def lock_changes(self) -> tuple[int, int]:
        """How often a lock went to another session, and how often the one before had it up to its end."""
        changes = by_expiry = 0
        with self.mutex:
            for one, other in itertools.pairwise(sorted(self.beliefs, key=lambda it: (it.lock, it.ticket, it.since))):
                if one.lock == other.lock and one.session != other.session:
                    changes += 1
                    by_expiry += not one.is_released
        return changes, by_expiry

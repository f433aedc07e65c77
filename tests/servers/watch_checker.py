"""Judges what one connection has received against the committed history.

The promise to a client (parity WA-10 to WA-61):

- A watch holds from the zxid of the reply that sets it, until it is used up or removed.
- Each change that a watch covers brings one event, with the zxid of the change. No other event comes.
- Events come in the order of the changes. Each comes before any reply with its zxid or a later one, and after all other replies.
- A reply shows the tree as it is at the reply's zxid. That zxid never decreases within a session.
- setWatches first brings the events that one-shot watches have missed.

So the replies and the history determine the whole stream. A connection may break at any point, and must have received a prefix of it.
"""

import itertools
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from watch_history import CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, lineage, parent

# The kinds of watches, in the order of the lists of setWatches2.
DATA, EXISTS, CHILD, PERSISTENT, RECURSIVE = KINDS = "data", "exists", "child", "persistent", "recursive"
# The zxid of the events that setWatches brings.
CATCH_UP = -1

LOST, REPEATED, MISORDERED, LATE, EARLY, UNASKED = "lost", "repeated", "misordered", "late", "early", "unasked"
WRONG_REPLY = "wrong reply"


class Event(NamedTuple):
    zxid: int
    kind: int
    path: str

    def __str__(self):
        names = {CREATED: "created", DELETED: "deleted", DATA_CHANGED: "data changed", CHILDREN_CHANGED: "children changed"}
        return f"event {self.zxid:#x} {names.get(self.kind, self.kind)} {self.path}"


@dataclass(slots=True)
class Reply:
    """What a reply says about `path` and about the connection's watches. It says nothing about a field that is None."""

    zxid: int
    operation: str
    path: str | None = None
    exists: bool | None = None
    mzxid: int | None = None
    pzxid: int | None = None
    children: list[str] | None = None
    sets: str | None = None
    """The kind of watch that is now set."""
    removes: tuple[str, ...] = ()
    had_watch: bool | None = None
    """Whether removeWatches found one of the kinds in `removes`."""
    restores: dict[str, list[str]] | None = None
    """The paths of setWatches, by kind."""

    def __str__(self):
        return f"reply {self.zxid:#x} {self.operation} {self.path or ''}"


@dataclass
class Stream:
    """The events and replies of one connection, in the order of their arrival."""

    name: str
    last_zxid: int = 0
    """What the session had seen before this connection. setWatches is relative to it."""
    items: list[Event | Reply] = field(default_factory=list)


class Finding(NamedTuple):
    rule: str
    text: str


class WrongReply(Exception):
    pass


class Replay:
    """Derives the stream that a connection is owed. `tally` counts its events by the kinds of watches that ask for them."""

    def __init__(self, history, stream):
        self.history, self.stream = history, stream
        self.zxid = stream.last_zxid
        self.watches = {kind: set() for kind in KINDS}
        self.owed, self.tally = [], Counter()
        self.received = defaultdict(list)
        for item in stream.items:
            if isinstance(item, Event):
                self.received[item.zxid].append(item)

    def run(self):
        for reply in (it for it in self.stream.items if isinstance(it, Reply)):
            self._advance(reply.zxid)
            self._check_content(reply)
            self._change_watches(reply)
            self.owed.append(reply)
        self._advance(max(self.received, default=0))

    def _advance(self, zxid):
        if any(self.watches.values()):
            for transaction in self.history.between(self.zxid, zxid):
                for change in transaction.changes if transaction.is_ordered else self._in_received_order(transaction):
                    self._fire(transaction.zxid, *change)
        self.zxid = max(self.zxid, zxid)

    def _covering(self, kind, path):
        """The kinds of watches that report a change under the znode's own path."""
        exact = (DATA, EXISTS, PERSISTENT, CHILD) if kind == DELETED else (DATA, EXISTS, PERSISTENT)
        found = [it for it in exact if path in self.watches[it]]
        return found if self.watches[RECURSIVE].isdisjoint(lineage(path)) else [*found, RECURSIVE]

    def _fire(self, zxid, kind, path):
        if covering := self._covering(kind, path):
            self._owe(Event(zxid, kind, path), covering)
        if kind != DATA_CHANGED and (covering := [it for it in (CHILD, PERSISTENT) if parent(path) in self.watches[it]]):
            self._owe(Event(zxid, CHILDREN_CHANGED, parent(path)), covering)

    def _owe(self, event, kinds):
        self.owed.append(event)
        for kind in kinds:
            self.tally[kind] += 1
            if kind not in (PERSISTENT, RECURSIVE):
                self.watches[kind].remove(event.path)

    def _in_received_order(self, transaction):
        """The deletions at the end of a session, in an order that explains the received events if any order does."""
        watched = {it.path: it for it in transaction.changes if self._covering(*it)}
        unwatched = [it for it in transaction.changes if it.path not in watched]
        order, previous_kind = [], None
        for event in self.received.get(transaction.zxid, ()):
            if event.kind == DELETED and event.path in watched:
                order.append(watched.pop(event.path))
            elif event.kind == CHILDREN_CHANGED and previous_kind != DELETED and unwatched:
                order.append(unwatched.pop())
            previous_kind = event.kind
        self.tally["session end"] += len(self.received.get(transaction.zxid, ()))
        return [*order, *watched.values(), *unwatched]

    def _check_content(self, reply):
        if reply.zxid < self.zxid:
            raise WrongReply(f"{reply} comes after the session has seen {self.zxid:#x}")
        if reply.path is None:
            return
        znode = self.history.znode(reply.path, reply.zxid)
        truth = {"exists": znode is not None, "mzxid": znode and znode.mzxid, "pzxid": znode and znode.pzxid,
                 "children": None if reply.children is None else self.history.children(reply.path, reply.zxid),
                 "had_watch": any(reply.path in self.watches[kind] for kind in reply.removes)}
        for name, value in truth.items():
            if (shown := getattr(reply, name)) not in (None, value):
                raise WrongReply(f"{reply} has {name} = {shown}, not {value}")

    def _change_watches(self, reply):
        if reply.sets:
            self.watches[reply.sets].add(reply.path)
        for kind in reply.removes:
            self.watches[kind].discard(reply.path)
        self.tally["removed watches"] += bool(reply.had_watch)
        missed = []
        for kind, paths in (reply.restores or {}).items():
            for path in paths:
                if event_kind := self._missed(kind, self.history.znode(path, reply.zxid)):
                    missed.append(Event(CATCH_UP, event_kind, path))
                else:
                    self.watches[kind].add(path)
        self.owed += sorted(missed)
        self.tally["catch-up"] += len(missed)

    def _missed(self, kind, znode):
        """The type of event that setWatches owes for a watch, if any."""
        if kind == EXISTS and znode:
            return CREATED
        if kind in (DATA, CHILD) and not znode:
            return DELETED
        if kind == DATA and znode.mzxid > self.stream.last_zxid:
            return DATA_CHANGED
        if kind == CHILD and znode.pzxid > self.stream.last_zxid:
            return CHILDREN_CHANGED
        return None


def with_sorted_catch_up(items):
    """The events of one setWatches have no order among themselves."""
    runs = itertools.groupby(items, lambda it: isinstance(it, Event) and it.zxid == CATCH_UP)
    return [item for is_catch_up, run in runs for item in (sorted(run) if is_catch_up else run)]


def broken_rule(received, owed, at):
    """Names the first difference, which is at the index `at`."""
    got, due = received[at], owed[at] if at < len(owed) else None
    if isinstance(got, Event) and got not in owed[at:]:
        return REPEATED if got in owed else UNASKED
    if isinstance(due, Reply):
        return EARLY
    if due not in received[at:]:
        return LOST
    overtakers = received[at:received.index(due, at)]
    return LATE if any(isinstance(it, Reply) for it in overtakers) else MISORDERED


def check(history, stream, tally):
    """Returns the stream's first fault, or None. Adds to the Counter `tally` what it has checked."""
    replay, received = Replay(history, stream), with_sorted_catch_up(stream.items)
    try:
        replay.run()
    except WrongReply as reason:
        return Finding(WRONG_REPLY, f"{stream.name}: {reason}")
    owed = replay.owed
    if received != owed[:len(received)]:
        at = next((at for at, (got, due) in enumerate(zip(received, owed, strict=False)) if got != due), len(owed))
        got, due = ("".join(f"\n    {it}" for it in items[max(0, at - 2):at + 3]) for items in (received, owed))
        return Finding(broken_rule(received, owed, at), f"{stream.name}, around item {at}\n  received:{got}\n  owed:{due}")
    events = sum(map(len, replay.received.values()))
    tally.update(replay.tally, events=events, replies=len(received) - events)
    return None

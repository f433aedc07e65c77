"""Runs many recording sessions in one thread, and finds out afterwards which of their writes were committed.

The history comes from the stats of znodes, never from events. Each multi also creates a marker, whose czxid is the zxid of the multi.
The end of a session is the last change in the folder of its ephemerals, so the folder's pzxid is its zxid.
"""

import random
import selectors
import time

import wire
from member import wait_for
from watch_checker import PERSISTENT, Event
from watch_history import CREATED, DATA_CHANGED, DELETED, Change, History, Transaction
from watch_session import LONG_TIMEOUT_S

# Long names fill a shard's turn and a socket's buffer with fewer events.
PADDING = "_" * 300
MARKERS, LAST, ELSEWHERE, TOP = "/markers", "/last", "/elsewhere", "/top"
VALUES_PARENT, MEMBERS_PARENT, OWNED = f"{TOP}/values", f"{TOP}/members", f"{TOP}/owned"
# Values always exist. Members come and go.
VALUES = [f"{VALUES_PARENT}/{number}{PADDING}" for number in range(20)]
MEMBERS = [f"{MEMBERS_PARENT}/{number}{PADDING}" for number in range(8)]
TICK_S = 0.01


def encode(change, flags=0):
    """The opcode and the body of the request."""
    if change.kind == CREATED:
        return wire.CREATE, wire.create(change.path, flags=flags)
    return (wire.DELETE, wire.path_version(change.path)) if change.kind == DELETED else (wire.SET_DATA, wire.set_data(change.path))


class Load:
    """The sessions work only inside `run` and `run_until`."""

    def __init__(self, ensemble, seed):
        self.ensemble, self.random = ensemble, random.Random(seed)
        self.selector = selectors.DefaultSelector()
        self.sessions, self.streams, self.plain_paths = [], [], []
        self.events = self.broken_connections = 0
        self.is_active = True
        # Transactions whose zxids are known, the changes of each multi by its marker, and the ephemerals of each session by their folder.
        self.settled, self.marked, self.owned = [], {}, {}
        self.create([MARKERS, LAST, ELSEWHERE, TOP, VALUES_PARENT, MEMBERS_PARENT, OWNED, *VALUES])

    def close(self):
        for session in self.sessions:
            session.disconnect()
        self.selector.close()

    def create(self, paths):
        """Creates znodes before the sessions run, and returns the zxid."""
        changes = [Change(CREATED, path) for path in paths]
        with self.ensemble.leader().connect(LONG_TIMEOUT_S * 1000) as client:
            client.multi(*map(encode, changes))
            self.settled.append(Transaction(client.exists(paths[0]).czxid, changes))
        return self.settled[-1].zxid

    def add(self, count, role, members, *arguments, **options):
        for _ in range(count):
            self.sessions.append(role(self, members, *arguments, **options))
        return self.sessions[-count:]

    def transact(self, session, changes, ephemerals=()):
        marker = f"{MARKERS}/{len(self.marked)}"
        changes = self.marked[marker] = [*changes, Change(CREATED, marker)]
        session.send(wire.MULTI, wire.multi(*(encode(it, wire.EPHEMERAL if it.path in ephemerals else 0) for it in changes)), marker)

    def run(self, seconds):
        end = time.monotonic() + seconds
        while (now := time.monotonic()) < end:
            for session in self.sessions:
                session.tick(now, self.is_active)
            self._receive()
            while time.monotonic() < now + TICK_S:
                self._receive()

    def _receive(self):
        for key, _ in self.selector.select(TICK_S):
            key.data.receive()

    def run_until(self, what, condition, seconds=30, step_s=0.05):
        return wait_for(what, lambda: self.run(step_s) or condition(), seconds, pause=0)

    def run_for_events(self, count):
        goal = self.events + count
        self.run_until(f"{count} more events arrive", lambda: self.events >= goal)

    def run_until_idle(self):
        self.run_until("every session is connected and has its replies", lambda: all(it.is_idle for it in self.sessions))

    def finish(self):
        """Ends each open stream with a reply that demands all events, and returns the history."""
        self.is_active = False
        self.run_until_idle()
        self._expect_events_without_requests()
        self.run_until_idle()
        for session in self.sessions:
            session.sync()
        self.run_until_idle()
        self.close()
        return self._read_history()

    def _expect_events_without_requests(self):
        """A request makes a member send the events that it has put off. A silent client must get them too.

        Only sessions with the long timeout are silent. The wait ends within a third of it, after which events may wait for a ping.
        """
        silent = [it for it in self.sessions if it.timeout_s == LONG_TIMEOUT_S]
        for session in silent:
            session.add_watch(PERSISTENT, LAST)
            session.may_ping = False
        self.run_until_idle()
        writer, streams = silent[0], {session: (session.stream, len(session.stream.items)) for session in silent}
        self.transact(writer, [Change(DATA_CHANGED, path) for path in (*VALUES * 8, LAST)])

        def is_done(session):
            stream, start = streams[session]
            has_broken = session.stream is not stream or writer.stream is not streams[writer][0] or LAST not in session.watches[PERSISTENT]
            return has_broken or any(isinstance(it, Event) and it.path == LAST for it in stream.items[start:])

        self.run_until("silent clients get the last event", lambda: all(map(is_done, silent)), 9)
        for session in silent:
            session.may_ping = True

    def _read_history(self):
        with self.ensemble.leader().connect(LONG_TIMEOUT_S * 1000, patience=60) as client:
            client.sync()
            multis = [Transaction(stat.czxid, changes) for marker, changes in self.marked.items() if (stat := client.exists(marker))]
            ends = [Transaction(stat.pzxid, [Change(DELETED, path) for path in ephemerals], is_ordered=False)
                    for folder, ephemerals in self.owned.items() if (stat := client.exists(folder)) and not stat.children]
        return History([*self.settled, *multis, *ends])

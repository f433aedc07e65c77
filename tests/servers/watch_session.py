"""A client that never blocks, and records the events and replies of each of its connections for watch_checker.py."""

import contextlib
import functools
import selectors
import socket
import time
from collections import deque

import wire
from watch_checker import CHILD, DATA, EXISTS, KINDS, PERSISTENT, RECURSIVE, Event, Reply, Stream
from watch_history import CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED

from client import NO_NODE

NO_WATCHER = -121
SYNC_CONNECTED = 3
EVENT_XID = wire.int32(-1)
SPECIAL_XIDS = {wire.PING: -2, wire.SET_WATCHES2: -8}
# Each type of removeWatches, and what it removes.
REMOVALS = {1: (CHILD,), 2: (DATA, EXISTS), 3: KINDS, 4: (PERSISTENT,), 5: (RECURSIVE,)}
USED_UP_BY = {CREATED: (DATA, EXISTS), DATA_CHANGED: (DATA, EXISTS), DELETED: (DATA, EXISTS, CHILD), CHILDREN_CHANGED: (CHILD,)}
READS = {wire.GET_DATA: DATA, wire.EXISTS: DATA, wire.GET_CHILDREN: CHILD, wire.GET_CHILDREN2: CHILD}
LONG_TIMEOUT_S = 90


@functools.lru_cache(maxsize=1 << 16)
def decode_event(frame):
    """Watchers of one znode get the same bytes, and share the result."""
    reader = wire.Reader(frame, len(EVENT_XID))
    zxid, error, kind, state, path = reader.int64(), reader.int32(), reader.int32(), reader.int32(), reader.string()
    assert (error, state, reader.rest()) == (0, SYNC_CONNECTED, b"") and kind in USED_UP_BY, f"a malformed event: {frame}"
    return Event(zxid, kind, path)


def decode_reply(op, path, effects, reader):
    """`effects` are the fields of the `Reply` if the request has succeeded."""
    zxid, error = reader.int64(), reader.int32()
    operation = wire.NAMES[op]
    if op in READS and error == NO_NODE:
        return Reply(zxid, operation, path, exists=False, sets=EXISTS if op == wire.EXISTS and effects["sets"] else None)
    if op == wire.REMOVE_WATCHES and error in (0, NO_WATCHER):
        return Reply(zxid, operation, path, had_watch=not error, **effects)
    if error:
        return Reply(zxid, f"{operation}, error {error}")
    reply = Reply(zxid, operation, path, **effects)
    if op == wire.MULTI:
        reply.exists = reader.int32() != -1
    elif op in (*READS, wire.SET_DATA):
        reply.exists = True
        for part in wire.reply_body(op, reader.data, reader.at):
            if isinstance(part, wire.Stat):
                reply.mzxid, reply.pzxid = part.mzxid, part.pzxid
            elif isinstance(part, wire.Children):
                reply.children = sorted(part)
    return reply


class Session:
    """Connects to any of `members` whenever it has no connection, and takes its watches along. It replaces a session that has ended.

    It never gives up on a silent member, so it receives whatever a member sends after a pause.
    """

    pause_s = 1.0
    """The mean time between two calls of `act`."""
    window = 1
    """`act` is not called while so many requests wait."""

    def __init__(self, load, members, timeout_s=LONG_TIMEOUT_S):
        self.load, self.random, self.members, self.timeout_s = load, load.random, members, timeout_s
        self.link = self.stream = self.member = None
        self.waiting = deque()
        self.due = self.deaf_until = self.last_sent = 0
        self.may_ping = True
        self.forget()

    def act(self):
        """Does the next step of its role."""

    def on_reply(self, reply):
        """For a role that needs its replies."""

    @property
    def is_idle(self):
        return self.stream is not None and not self.waiting and not self.deaf_until

    def forget(self):
        self.id, self.password, self.last_zxid = 0, bytes(16), 0
        self.watches = {kind: set() for kind in KINDS}

    def tick(self, now, may_act):
        if not self.link:
            if now >= self.due:
                self._connect()
            return
        if 0 < self.deaf_until <= now:
            self.deaf_until = 0
            self.load.selector.register(self.link, selectors.EVENT_READ, self)
        self._flush()
        if self.stream is None or self.is_closing:
            return
        if may_act and now >= self.due and len(self.waiting) < self.window:
            self.due = now + self.random.expovariate(1 / self.pause_s)
            self.act()
        elif self.may_ping and now - self.last_sent > self.timeout_s / 10:
            self.send(wire.PING)

    def _connect(self):
        self.member, self.link = self.random.choice(self.members), socket.socket()
        self.link.setblocking(False)
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # With a small buffer, the output for a client that does not read waits in the server.
        self.link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        self.link.connect_ex(self.member.address)
        self.load.selector.register(self.link, selectors.EVENT_READ, self)
        self.input, self.xid, self.is_closing = bytearray(), 0, False
        self.output = bytearray(wire.frame(wire.connect_request(self.timeout_s * 1000, self.id, self.password, self.last_zxid)))
        self._flush()

    def disconnect(self):
        if self.link:
            if not self.deaf_until:
                self.load.selector.unregister(self.link)
            self.link.close()
        self.link, self.stream, self.deaf_until = None, None, 0
        self.waiting.clear()
        self.due = time.monotonic() + self.random.uniform(0.05, 0.4)

    def stop_reading(self, seconds):
        if not self.deaf_until:
            self.load.selector.unregister(self.link)
        self.deaf_until = time.monotonic() + seconds

    def _flush(self):
        # A broken connection is noticed by `receive`, after all that has arrived on it.
        if self.output:
            with contextlib.suppress(OSError):
                del self.output[:self.link.send(self.output)]

    def send(self, op, body=b"", path=None, **effects):
        self.xid += 1
        xid = SPECIAL_XIDS.get(op, self.xid)
        self.waiting.append((xid, op, path, effects))
        self.output += wire.frame(wire.header(xid, op) + body)
        self.last_sent = time.monotonic()
        self._flush()

    def read(self, op, path, watch=True):
        self.send(op, wire.path_watch(path, watch), path, sets=READS[op] if watch else None)

    def add_watch(self, kind, path):
        self.send(wire.ADD_WATCH, wire.path_type(path, kind == RECURSIVE), path, sets=kind)

    def remove_watches(self, removal, path):
        self.send(wire.REMOVE_WATCHES, wire.path_type(path, removal), path, removes=REMOVALS[removal])

    def sync(self):
        self.send(wire.SYNC, wire.string("/"))

    def close_session(self):
        self.send(wire.CLOSE_SESSION)
        self.is_closing = True

    def receive(self):
        try:
            chunk = self.link.recv(1 << 16)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        if not chunk:
            self.load.broken_connections += self.stream is not None and not self.is_closing
            self.disconnect()
            return
        self.input += chunk
        while self.link and (frame := wire.take_frame(self.input)) is not None:
            if self.stream is None:
                self._on_handshake(frame)
            elif frame.startswith(EVENT_XID):
                self._on_event(decode_event(frame))
            else:
                self._on_reply(wire.Reader(frame))

    def _on_handshake(self, frame):
        timeout_ms, self.id, self.password, _ = wire.connect_response(frame)
        if timeout_ms <= 0:
            self.forget()
            self.disconnect()
            return
        self.stream = Stream(f"{type(self).__name__} {self.id:#x} on member {self.member}", self.last_zxid)
        self.load.streams.append(self.stream)
        if any(self.watches.values()):
            paths = {kind: sorted(self.watches[kind]) for kind in KINDS}
            self.send(wire.SET_WATCHES2, wire.set_watches2(self.last_zxid, *paths.values()), restores=paths)

    def _on_event(self, event):
        self.stream.items.append(event)
        self.load.events += 1
        for kind in USED_UP_BY[event.kind]:
            self.watches[kind].discard(event.path)

    def _on_reply(self, reader):
        assert self.waiting, f"{self.stream.name}: a reply without a request"
        xid, op, path, effects = self.waiting.popleft()
        assert reader.int32() == xid, f"{self.stream.name}: replies are not in the order of the requests"
        reply = decode_reply(op, path, effects, reader)
        self.stream.items.append(reply)
        if op not in SPECIAL_XIDS:
            self.last_zxid = max(self.last_zxid, reply.zxid)
        if reply.sets:
            self.watches[reply.sets].add(path)
        for kind in reply.removes:
            self.watches[kind].discard(path)
        self.on_reply(reply)
        if op == wire.CLOSE_SESSION:
            self.forget()
            self.disconnect()

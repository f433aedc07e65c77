"""What a stranger has: sockets, and an address of his own. Nothing here keeps the protocol's manners unless the attack wants it."""

import contextlib
import itertools
import select
import socket
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import wire  # noqa: E402
from client import Connection  # noqa: E402

_addresses = itertools.count()
# The judge says here whether an attack must go on beyond its time.
goes_on = bool


class TurnedAway(contextlib.suppress):
    """A server may turn an attack away in any manner; the attack goes on with its next try. Counts how often that was, by reason."""

    def __init__(self):
        super().__init__(OSError, wire.Malformed)
        self.reasons = Counter()

    def __exit__(self, kind, reason, trace):
        away = super().__exit__(kind, reason, trace)
        if away:
            self.reasons[str(reason)] += 1
        return away


turned_away = TurnedAway()


def sources(count, each=50):
    """Where so many connections come from: never too many from one address, and from none of the servers' own."""
    for at in range(count):
        if at % each == 0:
            number = next(_addresses)
        yield f"127.66.{number // 250 % 250 + 1}.{number % 250 + 1}"


def connect(port, source="127.66.0.1", patience=5.0):
    link = socket.socket()
    try:
        link.settimeout(patience)
        link.bind((source, 0))
        link.connect(("127.0.0.1", port))
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        link.close()
        raise
    return link


class Caller(Connection):
    """A connection with a session."""

    def __init__(self, port, source="127.66.0.1", timeout=10000, session=0, password=bytes(16), patience=5.0):
        super().__init__(connect(port, source, patience))
        self.timeout, self.session, self.password, _ = self.handshake(timeout, session, password)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.link.close()


def callers(port, count, **more):
    """So many connections; fewer if the server has enough."""
    found = []
    for source in sources(count):
        with turned_away:
            found.append(Caller(port, source, **more))
    return found


def tree(port, root, count, data=b"x" * 100, fanout=1000):
    """An honest tree: `count` znodes in folders of `fanout`."""
    with Caller(port, patience=30.0) as caller:
        caller.call(wire.CREATE, wire.create(root))
        for folder in range(-(-count // fanout)):
            names = [f"{root}/{folder}", *(f"{root}/{folder}/{at}" for at in range(min(fanout, count - folder * fanout)))]
            caller.push((wire.MULTI, wire.multi(*((wire.CREATE, wire.create(name, data)) for name in names))))
            if folder >= 8:
                caller.replies(1)
        caller.replies(min(8, -(-count // fanout)))


# ---- the members' own ports

REQUEST, ACK, NEW_LEADER, FOLLOWER_INFO, UP_TO_DATE, SNAP, LEADER_INFO, ACK_EPOCH = 1, 3, 10, 11, 12, 15, 17, 18


def packet(kind, zxid=0, data=None, identities=None):
    """A packet as members send them to their leader."""
    return (wire.int32(kind) + wire.int64(zxid) + wire.buffer(data)
            + wire.vector(identities, lambda identity: wire.string(identity[0]) + wire.string(identity[1])))


def learner_info(member, zxid=0):
    return packet(FOLLOWER_INFO, zxid, wire.int64(member) + wire.int32(0x10000) + wire.int64(0))


class Learner:
    """A link to who leads behind a quorum port, as the learner with this id: it has promised the epoch and is being brought up to date."""

    def __init__(self, port, member, source="127.0.0.1", up_to_date=False):
        self.link, self.seen = connect(port, source, patience=1.0), b""
        self.link.sendall(learner_info(member))
        answer = self.link.recv(1 << 16)
        if int.from_bytes(answer[:4], "big") != LEADER_INFO:
            self.link.close()
            raise ConnectionError("nobody leads here")
        self.epoch = int.from_bytes(answer[4:12], "big")
        # Who has nothing is sent the whole tree; who has too much is only told where to cut, which is quick.
        self.link.sendall(packet(ACK_EPOCH, self.epoch - 1 if up_to_date else 0, wire.int32(-1)))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.link.close()

    def wait_for(self, kind, zxid):
        """Reads until such a packet begins somewhere; all that came is in `seen`."""
        while wire.int32(kind) + wire.int64(zxid) not in self.seen:
            chunk = self.link.recv(1 << 16)
            if not chunk:
                raise ConnectionError("closed by the leader")
            self.seen += chunk


def greeting(member, where):
    """The first bytes on an election port: who calls, and where he can be called back."""
    return wire.int64(-65536) + wire.int64(member) + wire.string(where)


def notification(leader, zxid, text, state=0, epoch=1):
    """A vote, with the text of a configuration behind it."""
    return wire.frame(wire.int32(state) + wire.int64(leader) + wire.int64(zxid) + wire.int64(epoch) + wire.int64(epoch) + wire.int32(2)
                      + wire.buffer(text))


def is_closed(link):
    """Whether the other side has hung up on a connection that never says anything else."""
    poll = select.poll()
    poll.register(link, select.POLLIN)
    return bool(poll.poll(0))


def at_once(jobs):
    """Runs all of them beside each other until the last one ends; what a job raises is raised here."""
    with ThreadPoolExecutor(len(jobs)) as pool:
        for done in [pool.submit(job) for job in jobs]:
            done.result()


def until(seconds):
    """Rounds of an attack until its time is over and it keeps nobody waiting."""
    end = time.monotonic() + seconds
    while time.monotonic() < end or goes_on():
        yield


def hold(seconds):
    """Keeps what the attack has opened for as long."""
    for _ in until(seconds):
        time.sleep(0.05)

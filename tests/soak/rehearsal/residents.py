"""Clients that check every reply and every lost connection: writers, a discovery herd, and lock holders that die."""

import itertools
import time

import datasets
import wire
from findings import background, check, found, say
from member import expect

from client import BAD_VERSION, Client, Refused, SessionLost

TREE_IS_FULL = -8
LOGIN = b"app:rehearsal"
HERD = "/app/herd"


class Session(Client):
    """Like a client library, it gives a connection up after two thirds of its timeout without a reply."""

    def __init__(self, host=None, timeout_ms=30_000, source=""):
        self.source = source
        super().__init__(host, timeout_ms, patience=timeout_ms / 1500, connect=host is not None)

    def open_socket(self, host):
        link = host.dial(2, self.source)
        link.settimeout(self.patience / 2)
        return link

    def connect(self, host, **options):
        super().connect(host, **options)
        self.link.settimeout(self.patience)
        self._call(wire.AUTH, wire.auth("digest", LOGIN), xid=-4)


class Resident:
    """Runs `step` for ever on its home member, and on another one while that is in trouble."""

    pause = 0.1

    def __init__(self, world, name, home, timeout_ms=30_000):
        self.world, self.name, self.home, self.timeout_ms = world, name, home, timeout_ms
        self.client = Session(timeout_ms=timeout_ms)
        self.progressed = 0.0
        """When the last successful step began."""
        self.wants_home = False

    def start(self):
        background(self.run)
        return self

    def run(self):
        hosts = itertools.cycle(self.world.members)
        host = self.home
        while not self.world.is_lost:
            self.wants_home = False
            try:
                pid = host.pid()
                self.client.connect(host, retry=False)
                self.stay(host, pid)
            except SessionLost:
                check(self.world.is_lost, f"{self.name} has lost its session of {self.timeout_ms} ms")
                self.client = Session(timeout_ms=self.timeout_ms)
            except OSError:
                time.sleep(0.1)
            host = self.home if self.wants_home else next(it for it in hosts if it is not host)

    def stay(self, host, pid):
        try:
            while host is self.home or not self.wants_home:
                self.wants_home, began = False, time.monotonic()
                try:
                    if self.step():
                        self.progressed = began
                except Refused as refused:
                    check(refused.error == TREE_IS_FULL and self.world.tree_may_be_full, f"{self.name} on {host}: {refused}")
                time.sleep(self.pause)
        except OSError as error:
            if host.pid() == pid and pid and not host.is_excused():
                report = say if host.has_just_undone_a_synchronization() else found
                report(f"{self.name} ({self.timeout_ms} ms) lost its connection to {host}: {error}")


class Writer(Resident):
    """Counts with conditional writes, so a lost or repeated write shows as a wrong version."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.path, self.version, self.is_in_doubt = f"/app/{self.name}", 0, False
        self.acknowledged = []
        with Session(self.home) as client:
            client.ask(wire.CREATE, self.path, wire.create(self.path, self.value(0), [(wire.ALL, "auth", "")]))

    @staticmethod
    def value(version):
        return b"%0100d" % version

    def step(self):
        was_in_doubt, self.is_in_doubt, due = self.is_in_doubt, True, self.version + 1
        try:
            self.client.set(self.path, self.value(due), self.version)
        except Refused as refused:
            check(refused.error == BAD_VERSION and was_in_doubt, f"{self.name}: {refused} at version {self.version}")
        self.version, self.is_in_doubt = due, False
        self.acknowledged.append((time.monotonic(), due))
        value, stat = self.client.get(self.path)
        check((value, stat.version) == (self.value(due), due), f"{self.name} wrote version {due}, and read {stat.version}: {value}")
        self.version = stat.version
        return True


class Provider(Resident):
    """Keeps a hundred ephemeral znodes with long names, and replaces the oldest. A name begins with the time of its creation."""

    pause = 1

    def step(self):
        names = sorted(self.client.children(HERD))
        new = [f"{HERD}/{time.monotonic():020.6f}-{number}-{'u' * 330}" for number in range(max(1, 100 - len(names)))]
        results = self.client.multi(*((wire.DELETE, wire.path_version(f"{HERD}/{name}")) for name in names[:-99]),
                                    *((wire.CREATE, wire.create(path, flags=wire.EPHEMERAL)) for path in new))
        return all(result[0] != "error" for result in results)


class Consumer(Resident):
    """Lists the providers only after an event, so one lost event stops its progress."""

    pause = 0.5

    def step(self):
        self.client.ping()
        if HERD not in self.client.watched["child"]:
            self.client.events.clear()
            names = self.client.children(HERD, watch=True)
            self.progressed = float(max(names, default="0")[:20])
        return False


class Mortal(Resident):
    """Lets one lock holder after the other die, and checks the bound of faults.md on the end of its session."""

    pause, PATH, TIMEOUT = 0.5, "/app/dead-holder", 10
    BOUND, MORE_BESIDE_APACHE = 1.75 * TIMEOUT + 2 * 2 + 2, (2 * 5 + 2) * 2
    ACROSS_EPOCHS = 2.1 * TIMEOUT + 3
    epoch, worked, deaths = None, 0.0, 0
    ran_apache = False
    synced = 0.0

    def step(self):
        self.client.sync()
        # Only time with a quorum counts. Two syncs in quick succession show that there was one between them.
        previous, self.synced = self.synced, time.monotonic()
        if self.synced - previous <= 2 * self.pause:
            self.worked += self.synced - previous
        if not self.client.exists(self.PATH):
            self.take_and_die()
            self.worked = -2 * self.pause
        elif self.epoch != self.client.last_zxid >> 32 and self.world.is_mixed:
            self.worked = 0.0  # Leaders of Apache restart the timeouts.
        elif self.ran_apache and not self.world.runs_apache:
            self.worked = 0.0  # The bound across epochs begins when the last Apache member has been replaced.
        elif self.worked > max(self.BOUND, self.ACROSS_EPOCHS) + self.MORE_BESIDE_APACHE * self.world.runs_apache:
            found(f"a dead client's lock has outlived its bound: a quorum has worked for {self.worked:.0f} s")
            self.worked = float("-inf")
        self.epoch = self.client.last_zxid >> 32
        self.ran_apache = self.world.runs_apache
        return True

    def take_and_die(self):
        holder = Session(timeout_ms=1000 * self.TIMEOUT)
        self.deaths += 1
        try:
            holder.connect(self.world.members[self.deaths % len(self.world.members)], retry=False)
            holder.multi((wire.CREATE, wire.create(self.PATH, flags=wire.EPHEMERAL)))
        except OSError:
            pass  # That member is in trouble. The next step tries another.
        finally:
            holder.drop()


def verify_tree(host, root):
    """Every znode of the data set below `root` has its value, and there is no other."""
    with Session(host) as client:
        client.sync()
        count = 0
        for batch in datasets.batches(znode for znode in datasets.million() if znode[0].startswith(root)):
            _, reply = client.ask(wire.MULTI_READ, root, wire.multi(*((wire.GET_DATA, wire.path_watch(path)) for path, _ in batch)))
            for (path, value), result in zip(batch, wire.reply_body(wire.MULTI_READ, reply.data, reply.at), strict=True):
                expect(result[2] == value, f"{path} on {host} is not as it was: {str(result)[:200]}")
            count += len(batch)
        below = client.ask(wire.GET_ALL_CHILDREN_NUMBER, root, wire.string(root))[1].int32()
        expect(below == count - 1, f"{host} has {below} znodes below {root}, not {count - 1}")

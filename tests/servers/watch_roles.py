"""What the writers and watchers of a run do."""

import wire
from watch_checker import CHILD, PERSISTENT, RECURSIVE
from watch_history import CREATED, DATA_CHANGED, DELETED, Change, Transaction
from watch_load import ELSEWHERE, MEMBERS, MEMBERS_PARENT, OWNED, PADDING, TOP, VALUES, encode
from watch_session import READS, REMOVALS, Session


class Writer(Session):
    """Sends small multis. Many of them fail, and must fire no watch."""

    pause_s, window = 0.04, 3
    committed_zxid = 0

    def act(self):
        choices = [Change(self.random.choice((CREATED, DELETED)), self.random.choice(MEMBERS)) for _ in range(3)]
        choices += [Change(DATA_CHANGED, self.random.choice(paths)) for paths in (VALUES, MEMBERS, [MEMBERS_PARENT, ELSEWHERE])]
        self.load.transact(self, self.random.sample(choices, self.random.choice((1, 1, 2, 3))))

    def on_reply(self, reply):
        if reply.exists:
            self.committed_zxid = reply.zxid


class BurstWriter(Session):
    """Sends multis with more events than a shard sends in one turn."""

    pause_s = 0.6

    def act(self):
        changes = [Change(DATA_CHANGED, self.random.choice(VALUES)) for _ in range(self.random.randrange(30, 150))]
        visitor = f"{MEMBERS_PARENT}/visitor{PADDING}"
        self.load.transact(self, changes + [Change(CREATED, visitor), Change(DELETED, visitor)] * self.random.randrange(20))


class PlainWriter(Session):
    """Writes one znode without multis, and watches it.

    Such a write has no marker, and its reply may be lost. Nobody else writes in this folder, so the stats after each write tell its zxid.
    """

    pause_s = 0.02

    def __init__(self, load, members):
        super().__init__(load, members)
        self.folder = f"{TOP}/plain{len(load.sessions)}"
        self.path = f"{self.folder}/{PADDING}"
        self.zxid = self.pzxid = load.create([self.folder])
        self.exists, self.unsettled = False, None
        load.plain_paths += [self.folder, self.path]

    @property
    def is_idle(self):
        return super().is_idle and not self.unsettled

    def tick(self, now, may_act):
        super().tick(now, may_act or bool(self.unsettled))

    def act(self):
        if not self.watches[PERSISTENT]:
            self.add_watch(PERSISTENT, self.path)
        if not self.unsettled:
            self.unsettled = Change(self.random.choice((DATA_CHANGED, DELETED)) if self.exists else CREATED, self.path)
            self.send(*encode(self.unsettled), self.path, exists=self.unsettled.kind != DELETED)
        self.sync()
        self.read(wire.EXISTS, self.folder, watch=False)
        self.read(wire.EXISTS, self.path, watch=False)

    def on_reply(self, reply):
        if reply.operation == "exists" and reply.path == self.folder:
            self.pzxid = reply.pzxid
        elif reply.operation == "exists":
            zxid = reply.mzxid if reply.exists else self.pzxid
            if zxid != self.zxid:
                self.load.settled.append(Transaction(zxid, [self.unsettled]))
            self.zxid, self.exists, self.unsettled = zxid, reply.exists, None


class Owner(Session):
    """Creates ephemerals in a new folder. Then it closes its session, or lets it expire."""

    pause_s = 0.5

    def __init__(self, load, members):
        super().__init__(load, members, timeout_s=4)
        self.owning_session = None

    def act(self):
        if self.owning_session != self.id:
            self.owning_session = self.id
            folder = f"{OWNED}/{self.id:x}"
            ephemerals = self.load.owned[folder] = [f"{folder}/{number}{PADDING}" for number in range(40)]
            self.load.transact(self, [Change(CREATED, path) for path in (folder, *ephemerals)], ephemerals)
        elif self.random.random() < 0.7:
            self.close_session()
        else:
            self.forget()
            self.disconnect()


class Watcher(Session):
    """Sets and removes watches of all kinds. Now and then it writes, stops reading, moves, or closes its session."""

    pause_s, window = 0.3, 4

    def act(self):
        steps = {self.watch_once: 50, self.watch_a_znode: 8, self.watch_a_subtree: 10, self.remove: 12, self.write_and_read: 2,
                 self.sync: 2, self.doze: 2, self.disconnect: 2, self.close_session: 1}
        self.random.choices(list(steps), steps.values())[0]()

    def any_path(self):
        groups = [VALUES, MEMBERS, MEMBERS, [MEMBERS_PARENT], self.load.plain_paths]
        if owned := next(reversed(self.load.owned.items()), None):
            groups += [[owned[0]], owned[1]]
        return self.random.choice(self.random.choice([group for group in groups if group]))

    def watch_once(self):
        self.read(self.random.choice(list(READS)), self.any_path())

    def watch_a_znode(self):
        self.add_watch(PERSISTENT, self.any_path())

    def watch_a_subtree(self):
        self.add_watch(RECURSIVE, self.random.choice(("/", TOP, TOP, ELSEWHERE, self.any_path())))

    def remove(self):
        held = sorted(set().union(*self.watches.values()))
        self.remove_watches(self.random.choice(list(REMOVALS)), self.random.choice([*held, self.any_path()]))

    def write_and_read(self):
        path = self.random.choice(VALUES)
        self.read(wire.GET_DATA, path)
        self.load.transact(self, [Change(DATA_CHANGED, path)])
        self.read(wire.GET_DATA, path)

    def doze(self):
        self.stop_reading(self.random.uniform(0.2, 2.5))


class Mover(Watcher):
    """Sets one-shot watches and disconnects, so that setWatches has events to bring."""

    pause_s, window = 0.1, 1

    def act(self):
        if self.xid > 10:
            self.disconnect()
            return
        for _ in range(10):
            self.watch_once()


class ChildWatcher(Session):
    """Follows the children of one parent: it sets its one-shot watch again after each event."""

    pause_s = 0.03

    def act(self):
        if not self.watches[CHILD]:
            self.read(self.random.choice((wire.GET_CHILDREN, wire.GET_CHILDREN2)), MEMBERS_PARENT)


class Subscriber(Session):
    """Holds one watch of the kind `kind` on `path`, or none while `path` is None. Both may be changed."""

    pause_s = 0.05

    def __init__(self, load, members, kind, path, **options):
        super().__init__(load, members, **options)
        self.kind, self.path = kind, path

    @property
    def is_subscribed(self):
        return self.watches[self.kind] == {self.path} - {None}

    def act(self):
        for path in self.watches[self.kind] - {self.path}:
            self.remove_watches(next(removal for removal, kinds in REMOVALS.items() if kinds == (self.kind,)), path)
        if self.path and self.path not in self.watches[self.kind]:
            self.add_watch(self.kind, self.path)

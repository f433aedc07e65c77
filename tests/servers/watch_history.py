"""The committed transactions of a run, and the state of each znode at each zxid."""

import bisect
import functools
from collections import defaultdict
from typing import NamedTuple

# The types of events on the wire. The first three are also the kinds of changes.
CREATED, DELETED, DATA_CHANGED, CHILDREN_CHANGED = 1, 2, 3, 4


class Change(NamedTuple):
    kind: int
    path: str


class Transaction(NamedTuple):
    zxid: int
    changes: list[Change]
    is_ordered: bool = True
    """False for the end of a session, which deletes the ephemerals of one parent in any order."""


class Znode(NamedTuple):
    mzxid: int
    pzxid: int


@functools.cache
def parent(path):
    return path.rpartition("/")[0] or "/"


@functools.cache
def lineage(path):
    """The path and all its ancestors."""
    return frozenset([path]) if path == "/" else lineage(parent(path)) | {path}


class History:
    """Begins with an empty root."""

    def __init__(self, transactions):
        self.transactions = sorted(transactions)
        self.zxids = [it.zxid for it in self.transactions]
        assert len(set(self.zxids)) == len(self.zxids), "two transactions have the same zxid"
        self._versions = defaultdict(lambda: [(0, None)], {"/": [(0, Znode(0, 0))]})
        self._child_paths = defaultdict(set)
        for transaction in self.transactions:
            for change in transaction.changes:
                self._apply(transaction.zxid, change)

    def _apply(self, zxid, change):
        kind, path = change
        before, folder = self.znode(path, zxid), self.znode(parent(path), zxid)
        assert folder and (before is None) == (kind == CREATED), f"{change} was committed at {zxid:#x}, where it cannot succeed"
        if kind == DATA_CHANGED:
            self._versions[path].append((zxid, before._replace(mzxid=zxid)))
            return
        self._versions[path].append((zxid, Znode(zxid, zxid) if kind == CREATED else None))
        self._versions[parent(path)].append((zxid, folder._replace(pzxid=zxid)))
        self._child_paths[parent(path)].add(path)

    def znode(self, path, zxid):
        """None if it does not exist after the transaction `zxid`."""
        versions = self._versions[path]
        return versions[bisect.bisect(versions, zxid, key=lambda it: it[0]) - 1][1]

    def children(self, path, zxid):
        return sorted(child.rpartition("/")[2] for child in self._child_paths[path] if self.znode(child, zxid))

    def between(self, after, through):
        return self.transactions[bisect.bisect(self.zxids, after):bisect.bisect(self.zxids, through)]

    @property
    def epochs(self):
        return {zxid >> 32 for zxid in self.zxids}

"""The operations beyond ZooKeeper's, encoded and decoded from their description alone."""

import struct

from client import Client, Refused, wire

LIST, NOT_EXISTS, IF_NOT_EXISTS, REMOVE_TREE, CHECK_STAT, TRY_REMOVE, LIST_DATA, LIST_TREE, LIST_OPTIONS = range(500, 509)
PAGE = 700
ALL, PERSISTENT, EPHEMERAL = 0, 1, 2
MARSHALLING, UNIMPLEMENTED, BAD_ARGUMENTS, NO_NODE, NO_AUTH, BAD_VERSION, NODE_EXISTS, NOT_EMPTY = -5, -6, -8, -101, -102, -103, -110, -111


def limited(op, path, limit):
    return op, wire.string(path) + struct.pack(">I", limit % 2**32)


def listing(path, kind=ALL, watch=False, details=None):
    return LIST_DATA if details else LIST, wire.path_watch(path, watch) + bytes([kind, *(details or ())])


def options(path, limit=0, version=1, flags=(0, ALL, 0, 0, 0)):
    return LIST_OPTIONS, wire.int32(version) + wire.string(path) + bytes(flags) + wire.int32(limit) + b"\0"


def page(path, after="", limit=1000, details=(0, 0)):
    return PAGE, wire.string(path) + wire.string(after) + struct.pack(">I", limit % 2**32) + bytes(details)


def check_stat(path, version=-1, **fields):
    values = [fields.get(name, -1) for name in wire.Stat.__slots__]
    return CHECK_STAT, wire.path_version(path, version) + struct.pack(">qqqqiiiqiiq", *values)


def result(op, reader):
    """Lists are {name: (stat, data)}, in their order; with `more` behind them where the reply has it."""
    if op in (wire.CREATE, IF_NOT_EXISTS):
        return reader.string()
    if op in (wire.EXISTS, wire.SET_DATA):
        return reader.stat()
    if op == wire.GET_DATA:
        return reader.buffer(), reader.stat()
    if op not in (wire.GET_CHILDREN, wire.GET_CHILDREN2, LIST, LIST_DATA, LIST_TREE, LIST_OPTIONS, PAGE):
        return None
    names = reader.vector(reader.string)
    if op not in (wire.GET_CHILDREN, LIST_TREE):
        reader.stat()
    stats, data = [reader.vector(read) if op in (LIST_DATA, LIST_OPTIONS, PAGE) else [] for read in (reader.stat, reader.buffer)]
    assert len(set(names)) == len(names) and {len(stats), len(data)} <= {0, len(names)}
    children = {name: (stats[at] if stats else None, data[at] if data else None) for at, name in enumerate(names)}
    return (children, reader.boolean()) if op in (LIST_OPTIONS, PAGE) else children


def call(client: Client, op, record):
    """The result, or the error's number."""
    try:
        _, reader = client.ask(op, "", record)
    except Refused as refusal:
        return refusal.error
    if op in (wire.MULTI, wire.MULTI_READ):
        found = []
        while (head := reader.unpack(">i?i", 9))[1] is False:
            found.append(reader.int32() if head[0] == -1 else head[2] or result(head[0], reader))
    else:
        found = result(op, reader)
    assert reader.rest() == b"", f"bytes behind the reply to {op}"
    return found


def multi(client: Client, *operations, op=wire.MULTI):
    return call(client, op, wire.multi(*operations))


def pages(client: Client, path, limit=1000, details=(0, 0)):
    after, more = "", True
    while more:
        children, more = call(client, *page(path, after, limit, details))
        yield children
        after = next(reversed(children), after)


def fill(client: Client, path, names, data=b""):
    client.create(path)
    for at in range(0, len(names), 2000):
        told = multi(client, *[(wire.CREATE, wire.create(f"{path}/{name}", data)) for name in names[at:at + 2000]])
        assert isinstance(told[0], str), [(names[at + slot][:80], error) for slot, error in enumerate(told) if error not in (0, -2)]


def log_in(client: Client, scheme, credential=b""):
    assert client._call(100, wire.auth(scheme, credential), xid=-4)[1] == 0
    return client

#!/usr/bin/env python3
"""The data directory of each release starts, and has the tree that it had.

    tests/install/formats.py record    keeps one of this release in releases/

It is that of a member that was killed: epochs, snapshots, and a journal behind the last one.
"""

import json
import signal
import sys
from functools import partial

from common import HERE, VERSION, expect, run, scratch, servers, until

if __name__ == "__main__":
    servers.use_venv()

from clients import connected  # noqa: E402
from kazoo.security import make_acl, make_digest_acl  # noqa: E402

KEPT = HERE / "releases"


def member(folder, more=""):
    quorum, election = servers.unused_ports(2)
    return servers.Server("ringkeeper", f"dataDir={folder}/data\ninitLimit=10\nsyncLimit=5\nstandaloneEnabled=false\npreAllocSize=8192\n"
                                        f"admin.enableServer=false\nserver.1=127.0.0.1:{quorum}:{election}\n{more}")


def tree(client, path="/kept"):
    (data, stat), (acls, _) = client.get(path), client.get_acls(path)
    found = {path: [None if data is None else data.hex(), list(stat), [[acl.perms, *acl.id] for acl in acls]]}
    for child in client.get_children(path):
        found |= tree(client, f"{path}/{child}")
    return found


def write_every_kind(client, path):
    client.create(path, bytes(range(256)) * 40, makepath=True)
    client.create(f"{path}/nothing", None)
    client.create(f"{path}/é-", b"e", ephemeral=True, sequence=True)
    client.set(path, b"changed")
    client.set_acls(f"{path}/nothing", [make_acl("world", "anyone", read=True), make_digest_acl("ann", "secret", all=True)])
    with client.transaction() as multi:
        multi.check(path, 1)
        multi.create(f"{path}/gone")
        multi.delete(f"{path}/gone")


def record():
    folder, file = scratch(), KEPT / f"{VERSION}.tar.xz"
    expect(not file.exists(), f"{file} exists, and a release's data never change")
    (folder / "data").mkdir()
    (folder / "data/myid").write_text("1\n")
    with member(folder, "snapCount=10\n") as server, connected(f"127.0.0.1:{server.port}") as client:
        for number in range(10):
            write_every_kind(client, f"/kept/snapshot{number}")
        until("a snapshot", lambda: len(list(folder.glob("data/ringkeeper/snapshot.*"))) > 1)
        server.kill()
    with member(folder) as server, connected(f"127.0.0.1:{server.port}") as client:
        write_every_kind(client, "/kept/journal")
        (folder / "tree.json").write_text(json.dumps(tree(client)))
        server.kill(signal.SIGKILL)
    KEPT.mkdir(exist_ok=True)
    run("tar", "-cJf", file, "-C", folder, "data", "tree.json")


def starts(file):
    run("tar", "-xf", file, "-C", folder := scratch())
    with member(folder) as server, connected(f"127.0.0.1:{server.port}") as client:
        expect((found := tree(client)) == json.loads((folder / "tree.json").read_text()), "the tree has changed")
        client.create("/new")
        # The journal alone would give the same tree.
        expect("ERROR" not in server.log.read_text(), server.log.read_text())
    return f"{len(found)} znodes"


def checks():
    for file in sorted({*KEPT.iterdir(), KEPT / f"{VERSION}.tar.xz"}):
        yield f"the data of {file.name.removesuffix('.tar.xz')} start", partial(starts, file)


if __name__ == "__main__":
    record() if sys.argv[1:] == ["record"] else sys.exit(__doc__)

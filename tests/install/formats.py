#!/usr/bin/env tests/python
"""The data directory of each release starts, and has the tree that it had.

    tests/install/formats.py                             opens all in releases/; it needs no root
    tests/install/formats.py record [NAME [PART ...]]    keeps those that $RINGKEEPER_BIN writes, by default under this version's name

An archive has the four directories of directories.py. 0.1.0.tar.xz has one, of a member that was killed.
Those in releases/backups/ have the files of backups.py, and those in releases/earlier/ the directory of earlier.py.
Those in releases/recoveries/ have the directories of recoveries.py, and those in releases/benchmarks/ the file of benchmarks.py.
A PART names one of these five modules; the default is all.
"""

import json
import sys
from functools import partial

from common import HERE, VERSION, expect, judge, run, scratch, servers

if __name__ == "__main__":
    servers.use_venv()

import backups  # noqa: E402
import benchmarks  # noqa: E402
import directories  # noqa: E402
import earlier  # noqa: E402
import recoveries  # noqa: E402
from clients import connected  # noqa: E402

KEPT = HERE / "releases"
PARTS = {"directories": directories, "backups": backups, "earlier": earlier, "recoveries": recoveries, "benchmarks": benchmarks}


def member(folder):
    quorum, election = servers.unused_ports(2)
    return servers.Server("ringkeeper", f"dataDir={folder}/data\ninitLimit=10\nsyncLimit=5\nstandaloneEnabled=false\npreAllocSize=8192\n"
                                        f"admin.enableServer=false\nserver.1=127.0.0.1:{quorum}:{election}\n")


def tree(client, path="/kept"):
    (data, stat), (acls, _) = client.get(path), client.get_acls(path)
    found = {path: [None if data is None else data.hex(), list(stat), [[acl.perms, *acl.id] for acl in acls]]}
    for child in client.get_children(path):
        found |= tree(client, f"{path}/{child}")
    return found


def starts(file):
    run("tar", "-xf", file, "-C", folder := scratch())
    with member(folder) as server, connected(f"127.0.0.1:{server.port}") as client:
        expect((found := tree(client)) == json.loads((folder / "tree.json").read_text()), "the tree has changed")
        client.create("/new")
        # The journal alone would give the same tree.
        expect("ERROR" not in server.log.read_text(), server.log.read_text())
    return f"{len(found)} znodes"


def checks():
    for file in sorted({*KEPT.glob("*.tar.xz"), KEPT / f"{VERSION}.tar.xz"}):
        name = file.name.removesuffix(".tar.xz")
        if name == "0.1.0":
            yield f"the data of {name} start", partial(starts, file)
        else:
            yield from ((f"the data of {name} start, {kind}", partial(directories.opens_whole, file, kind)) for kind in directories.KINDS)
    for file in sorted({*KEPT.glob("backups/*"), KEPT / f"backups/{VERSION}.tar.xz"}):
        name = file.name.removesuffix(".tar.xz")
        yield from ((f"the backup of {name} is restored, {kind}", partial(backups.restores_whole, file, kind)) for kind in ("file", "followed"))
        yield f"the profile of {name} is read", partial(backups.profile_is_read, file)
    for file in sorted(KEPT.glob("earlier/*")):
        yield f"the earlier history of {file.name.removesuffix('.tar.xz')} is read", partial(earlier.keeps_its_history, file)
    for file in sorted(KEPT.glob("recoveries/*")):
        name = file.name.removesuffix(".tar.xz")
        yield from ((f"the data of {name} start, {kind}", partial(recoveries.goes_on, file, kind)) for kind in recoveries.SERVED)
        yield f"the members that {name} prepared serve", partial(recoveries.prepared_members_serve, file)
    for file in sorted(KEPT.glob("benchmarks/*")):
        yield f"the benchmark of {file.name.removesuffix('.tar.xz')} is a baseline", partial(benchmarks.is_a_baseline, file)


def record(name, parts=()):
    for part in parts or PARTS:
        PARTS[part].record((KEPT if part == "directories" else KEPT / part) / f"{name}.tar.xz")


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            judge("formats", checks())
        case ["record"]:
            record(VERSION)
        case ["record", name, *parts] if set(parts) <= set(PARTS):
            record(name, parts)
        case _:
            sys.exit(__doc__)

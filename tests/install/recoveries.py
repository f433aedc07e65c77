"""The directories of members after a recovery: a journal that was rewound in place, a restored epoch, and prepared data that never ran.

The prepared and the restored directories come from one backup, and so have one identity.
"""

import json
import os
import shutil
import signal
import time
from datetime import UTC, datetime

from backups import empty_server, lasting, unpacked
from common import BINARY, expect, run, scratch, until
from directories import PARTS, mode, opens_whole, serving, session, snapshots, tree, wire, write_every_kind

MEMBERS = 1, 2, 3
SERVED = "member-rewound", "member-rewound-and-written", "member-restored"
EPOCH_ORIGIN = datetime(2026, 1, 1, tzinfo=UTC).timestamp()


def journal(data):
    return b"".join(file.read_bytes() for file in sorted(data.glob("ringkeeper/journal.*")))


def pause(server):
    server.process.send_signal(signal.SIGSTOP)
    os.waitpid(server.process.pid, os.WUNTRACED)


def keep(server, data, owners, found, target):
    """Copies the directory as a kill would leave it."""
    until("an agreed identity", lambda: "agreed=true" in (data / "ringkeeper/identity").read_text())
    pause(server)
    shutil.copytree(data, target / "data")
    server.process.send_signal(signal.SIGCONT)
    # The note names this run's folder, which its checksum does not cover.
    note = target / "data/ringkeeper/has-journal"
    note.write_text(note.read_text().replace(str(data), "/recorded"))
    sessions = [[it.session, it.password.hex()] for it in owners]
    sid, epoch = (int((data / name).read_text()) for name in ("myid", "ringkeeper/currentEpoch"))
    (target / "facts.json").write_text(json.dumps({"id": sid, "epoch": epoch, "sessions": sessions, "tree": found}))


def settled_tree(client, data, mark):
    """The tree after a last write, once the journal has that."""
    client.set("/", mark)
    until("the last write in the journal", lambda: mark in journal(data))
    return tree(client)


def write_rewound(target):
    folders = {sid: scratch() for sid in MEMBERS}
    with serving(folders, True) as started:
        data, leader = next((folders[sid], it) for sid, it in zip(MEMBERS, started, strict=True) if mode(it) == "leader")
        followers = [it for it in started if it is not leader]
        owners = [write_every_kind(leader, path) for path in PARTS]
        writers = [session(leader) for _ in range(3)]
        found, before = settled_tree(owners[0], data, b"before the rewind"), sorted(snapshots(data))
        for follower in followers:
            pause(follower)
        # A batch each, of several blocks. A rewind erases only the first block.
        for number, writer in enumerate(writers):
            value = b"." * 20_000 + b"end of proposal %d" % number
            writer.link.sendall(wire.frame(wire.header(1, wire.CREATE) + wire.create(f"/dropped-{number}", value)))
            until("the proposal in the journal", lambda value=value: value in journal(data))
        pause(leader)
        for client in *owners, *writers:
            client.drop()
        for follower in followers:
            follower.kill(signal.SIGKILL)
            follower.launch()
        for follower in followers:
            follower.wait_until_serving()
        leader.process.send_signal(signal.SIGCONT)
        until("the old leader to follow", lambda: mode(leader) == "follower")
        keep(leader, data, owners, found, target / "member-rewound")
        keep(leader, data, owners, settled_tree(session(leader), data, b"after the rewind"), target / "member-rewound-and-written")
        log, left = leader.log.read_text(), journal(data)
        expect("RK3202" in log and sorted(snapshots(data)) == before, f"the journal was not rewound in place:\n{log}")
        expect(b"/dropped-" not in left and b"end of proposal 2" in left, "the journal lacks the traces of a rewind")


def write_prepared_and_restored(target):
    with empty_server() as (server, options):
        write_every_kind(server, f"{PARTS[0]}-of-backup")
        run(BINARY, "backup", "save", backup := scratch() / "backup", *options)
        (target / "facts.json").write_text(json.dumps({"prepared": lasting(server)}))
    folders, config = {sid: scratch() for sid in MEMBERS}, scratch() / "zoo.cfg"
    members = "".join(f"server.{sid}=127.0.0.{sid}:2888:3888\n" for sid in MEMBERS)
    for sid, data in folders.items():
        (data / "myid").write_text(f"{sid}\n")
        config.write_text(f"dataDir={data}\nclientPort=2181\ninitLimit=10\nsyncLimit=5\nextendedTypesEnabled=true\n{members}")
        run(BINARY, "backup", "restore", backup, "--data-dir", config)
        shutil.copytree(data, target / f"prepared/{sid}")
    with serving(folders, True) as (server, _, _):
        owners = [write_every_kind(server, path) for path in PARTS]
        expect(owners[0].last_zxid > 1 << 53, "the epoch does not come from the clock")
        keep(server, folders[1], owners, settled_tree(owners[0], folders[1], b"after the restore"), target / "member-restored")


def record(file):
    expect(not file.exists(), f"{file} exists, and a release's data never change")
    write_rewound(folder := scratch())
    write_prepared_and_restored(folder)
    run("tar", "-cJf", file, "-C", folder, *sorted(os.listdir(folder)))


def goes_on(file, kind):
    """The directory opens whole. A new write gets a later epoch, and a restart finds it and nothing else."""
    told, folder = opens_whole(file, kind), unpacked(file)[0] / kind
    facts = json.loads((folder / "facts.json").read_text())
    alone = {facts["id"]: folder / "data"}
    with serving(alone, True) as (server,), session(server) as client:
        epoch, found = client.create("/new")[1].czxid >> 32, tree(client)
        expect(epoch > facts["epoch"], f"epoch {epoch} follows epoch {facts['epoch']}")
    with serving(alone, True) as (server,), session(server) as client:
        expect(tree(client) == found, "a restart has changed the tree")
    return told


def prepared_members_serve(file):
    (folder, facts), by_clock = unpacked(file), int(time.time() - EPOCH_ORIGIN)
    with serving({sid: folder / f"prepared/{sid}" for sid in MEMBERS}, True) as started:
        for server in started:
            expect((found := lasting(server)) == facts["prepared"] and found, f"the tree was {facts['prepared']} and is {found}")
            with session(server) as client:
                epoch = client.set("/", b"").mzxid >> 32
            expect(epoch >= by_clock, f"epoch {epoch} is behind the clock's {by_clock}")
            expect("ERROR" not in server.log.read_text(), server.log.read_text())
    return f"{len(found)} znodes"

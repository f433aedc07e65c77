"""The directory of a member whose journal a snapshot has replaced. The history before that snapshot is in `earlier/`."""

import json
import shutil

from common import BINARY, expect, run, scratch, servers, until
from directories import serving, session, tree

SETTINGS = "commitLogCount=1\nsnapshotSizeFactor=-1\n"


def record(file):
    expect(not file.exists(), f"{file} exists, and a release's data never change")
    folders, kept = {sid: scratch() for sid in (1, 2, 3)}, scratch()
    with serving(folders, True, SETTINGS) as (first, _, third):
        with session(first) as client:
            zxid = client.create("/gone", b"before the snapshot")[1].czxid
            client.delete("/gone")
        note = folders[1] / "ringkeeper/history/committed"
        until("the commit is noted", lambda: note.exists() and int.from_bytes(note.read_bytes()[16:24], "little") > zxid)
        first.kill()
        with session(third) as client:
            client.load("/meanwhile", 2000, batch=1)
    with serving(folders, True, SETTINGS) as (first, _, _), session(first) as client:
        found = tree(client)
        until("the earlier files", lambda: list(folders[1].glob("ringkeeper/earlier/*")))
    shutil.copytree(folders[1], kept / "data")
    (kept / "facts.json").write_text(json.dumps({"zxid": zxid, "tree": found}))
    run("tar", "-cJf", file, "-C", kept, "data", "facts.json")


def keeps_its_history(file):
    run("tar", "-xf", file, "-C", folder := scratch())
    facts, (port,) = json.loads((folder / "facts.json").read_text()), servers.unused_ports(1)
    # The history must reach back to the day of the release.
    settings = f"admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}\nringkeeper.historyHours=876000\n"
    with serving({1: folder / "data"}, True, settings) as (server,), session(server) as client:
        expect(tree(client) == facts["tree"], "the tree has changed")
        options = "--server", f"127.0.0.1:{server.port}", "--admin", f"127.0.0.1:{port}"
        value = run(BINARY, "shell", "cat", "/gone", "--at", hex(facts["zxid"]), *options)
        expect("before the snapshot" in value, value)

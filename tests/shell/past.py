"""`history`, `--at` and `undo` on good days and bad ones, with kazoo as the witness."""

from contextlib import contextmanager
from json import dumps, loads

from kazoo.client import KazooClient
from kazoo.security import READ_ACL_UNSAFE, make_acl, make_digest_acl
from relay import Relay
from rig import expect, has, same, servers, until
from terminal import Terminal

SUPER = {"RINGKEEPER_USER": "super", "RINGKEEPER_PASSWORD": "secret"}
ALICE = {"RINGKEEPER_USER": "alice", "RINGKEEPER_PASSWORD": "hers"}
HERS = make_digest_acl("alice", "hers", all=True)


def run(rig, *words, **options):
    return rig.run("ringkeeper", *words, **{"RINGKEEPER_ADMIN": f"127.0.0.1:{rig.admin_port}"} | options)


def mark(rig):
    """The zxid of the present state."""
    rig.zk.ensure_path("/mark")
    return hex(rig.zk.set("/mark", b"").mzxid)


@contextmanager
def own_server(settings):
    port = servers.unused_ports(1)[0]
    server = servers.Server("ringkeeper", f"forceSync=no\npreAllocSize=1024\nringkeeper.pin=false\nadmin.serverAddress=127.0.0.1\n"
                                          f"admin.serverPort={port}\n{settings}")
    try:
        server.wait_until_serving()
        server.env = {"RINGKEEPER_SERVER": f"127.0.0.1:{server.port}", "RINGKEEPER_ADMIN": f"127.0.0.1:{port}"}
        yield server
    finally:
        server.stop()


def history_names_the_writer(rig):
    start = mark(rig)
    run(rig, "shell", "create", "-p", "/told/a", "one")
    run(rig, "shell", "set", "/told/a", "three", **ALICE)
    middle = mark(rig)
    run(rig, "shell", "set", "/told", "", RINGKEEPER_USER="x (proven), sasl", RINGKEEPER_PASSWORD="?")
    run(rig, "shell", "rm", "/told/a", **SUPER)

    def rows(*words):
        return [line.split("\t") for line in run(rig, "history", *words, **SUPER).out.splitlines()]

    until("the note on the last writer", lambda: rows("/told/a")[-1][7] != "unknown", 60)
    created, changed, deleted = rows("/told/a")
    same([row[2:5] + row[7:] for row in (created, changed)], [["create", "/told/a", "3", "no login"],
                                                              ["setData", "/told/a", "5", "digest:alice (claimed)"]])
    has("\t".join(deleted), r"Z\t0x\w+\tdelete\t/told/a\t-\t0x\w+\t127.0.0.1\S*\t.*super \(proven\)")
    same(rows("/told")[-1][7], 'digest:"x (proven), sasl" (claimed)')
    same(len(rows("-r", "/told", "--since", start)), 5)
    same(rows("/told/a", "--since", middle), [deleted])
    same(rows("/told/a", "--until", middle, "--last", 1), [changed])
    same(rows("--session", changed[5]), [changed])
    same(rows("/a", "-s", f"{rig.address}/told")[0][3], "/a")
    last = loads(run(rig, "history", "/told/a", "--json", "-n", 1, **SUPER).out)
    same((last["zxid"], last["op"], last["session"]), (deleted[1], "delete", deleted[5]))
    for moment in changed[0], changed[1], f"before {deleted[1]}":
        same(run(rig, "shell", "cat", "/told/a", "--at", moment).out, "three")
    has(run(rig, "history", "/never", code=1).err, "No such change is known")


def reading_the_past(rig):
    """Each command prints with --at what it has printed then."""
    rig.put({"/was/a/x": b"1\n", "/was/a-": b"\xff", "/was/b/y/z": b"", "/was/c": None})
    rig.zk.create("/was/e", b"mine", ephemeral=True)
    commands = [["cat", "/was/a/x", "/was/a-"], ["ls", "/was"], ["ls", "-lt", "-n", 3, "/was"], ["stat", "/was/a"], ["stat", "/was/e"],
                ["tree", "--values", "/was"], ["tree", "-d", 1, "/was"], ["-s", f"{rig.address}/was", "tree", "/", "-o", "json"]]
    printed, then = [run(rig, "shell", *words).out for words in commands], mark(rig)
    run(rig, "shell", "diff", "/was", "--at", then)
    rig.zk.set("/was/a/x", b"2\n")
    rig.zk.delete("/was/b", recursive=True)
    rig.zk.delete("/was/e")
    rig.put({"/was/a/new": b""})
    same([run(rig, "shell", *words, "--at", then).out for words in commands], printed)
    same(run(rig, "shell", "diff", "/was", "--at", then, code=1).out,
         "added\t/a/new\nchanged\t/a/x\n\t@@ -1 +1 @@\n\t-1\n\t+2\nremoved\t/b\nremoved\t/b/y\nremoved\t/b/y/z\n")
    has(run(rig, "shell", "diff", "/was/b/y/z", "--at", then, code=1).out, "^removed\t/\n$")
    has(run(rig, "shell", "cat", "/was/a/new", "--at", then, code=3).err, f"no such znode at {then}")
    run(rig, "shell", "diff", "/was", code=2)


def undo_brings_everything_back(rig):
    rig.put({"/back/up/app/config": b"a\nb\n", "/back/up/app/null": None, "/back/up/app/deep/er": b"\0\xff", "/back/other": b""})
    rig.zk.set_acls("/back/up", [HERS])
    rig.zk.set_acls("/back/up/app/deep", READ_ACL_UNSAFE)
    before, then = rig.dump("/back/up"), mark(rig)
    rig.zk.set("/back/up/app/config", b"a\nc\n")
    rig.zk.set("/back/up/app/null", b"")
    rig.zk.set_acls("/back/up/app/config", [HERS])
    rig.put({"/back/up/app/new/child": b""})
    changed, undo = rig.dump("/back/up"), ["undo", "/back/up/app", "--to", then]
    shown = run(rig, *undo, code=2, **SUPER).out
    has(shown, r"(?s)change\t/back/up/app/config\n.*\t-c\n\t\+b\n\t-ACL digest:alice:x:cdrwa\n.*delete\t/back/up/app/new\n.*\+\(null\)")
    same(run(rig, *undo, "--dry-run", **SUPER).out, shown)
    same(rig.dump("/back/up"), changed)
    run(rig, *undo, "--yes", **SUPER)
    same(rig.dump("/back/up"), before)
    has(run(rig, *undo, "--yes", **SUPER).err, "nothing to change")

    rig.zk.delete("/back", recursive=True)
    has(run(rig, "undo", "/app", "-s", f"{rig.address}/back/up", "--to", then, "--yes", code=3, **SUPER).err, "give the path /back/up/app")
    has(run(rig, "undo", "/up/app", "-s", f"{rig.address}/back", "--to", then, "--yes", **SUPER).err, "The parent /up is gone")
    same((rig.dump("/back/up"), rig.zk.get_children("/back")), (before, ["up"]))
    same(rig.zk.exists("/back").czxid, rig.zk.exists("/back/up/app/null").czxid)
    for user in ALICE, {}:  # They may not create below `deep`, so they are lent the permission.
        rig.zk.set_acls("/back/up", [make_acl("world", "anyone", all=True)])
        then = mark(rig)
        rig.zk.delete("/back/up/app", recursive=True)
        run(rig, "undo", "/back/up/app", "--to", then, "--yes", **user)
        same(rig.dump("/back/up/app/deep"), {"": (b"", READ_ACL_UNSAFE), "/er": before["/app/deep/er"]})


def undo_and_kinds_of_znodes(rig):
    rig.put({"/kinds/taken": b"", "/kinds/queue": b""})
    run(rig, "shell", "create", "--container", "/kinds/box")
    run(rig, "shell", "create", "--ttl", "1h", "/kinds/ttl")
    for _ in range(3):
        job = rig.zk.create("/kinds/queue/job-", sequence=True)
    rig.zk.delete("/kinds/queue/job-0000000000")
    rig.zk.create("/kinds/gone", ephemeral=True)
    then = mark(rig)
    rig.zk.delete("/kinds", recursive=True)
    for path in "/kinds/taken", "/kinds/new/living":
        rig.zk.create(path, b"alive", ephemeral=True, makepath=True)
    told = run(rig, "undo", "/kinds", "--to", then, "--yes", code=9).err
    for words in "gone: it was ephemeral", "living: it is ephemeral", "taken: an ephemeral", "next sequential child 2,", "RK8023":
        has(told, words)
    same(sorted(rig.zk.get_children("/kinds")), ["box", "new", "queue", "taken", "ttl"])
    same([rig.zk.get(path)[0] for path in ("/kinds/taken", "/kinds/new/living", job)], [b"alive", b"alive", b""])
    for path, kind in ("/kinds/box", "container"), ("/kinds/ttl", "TTL"):
        same(ask(f"127.0.0.1:{rig.admin_port}", f"/api/node?path={path}")[1]["kind"], kind)


def undo_leaves_what_is_hidden(rig):
    rig.put({"/hid/was/x": b"secret", "/hid/is": b"1", "/hid/open": b"1", "/hid/shared": b"1"})
    rig.zk.set_acls("/hid/was", [HERS])
    rig.zk.set_acls("/hid/shared", [HERS, *READ_ACL_UNSAFE])
    then = mark(rig)
    rig.zk.set_acls("/hid/was", [make_acl("world", "anyone", all=True)])
    rig.zk.delete("/hid/shared")
    rig.put({"/hid/new/closed": b""})
    for path in "/hid/is", "/hid/new/closed":
        rig.zk.set_acls(path, [HERS])
    for path in "/hid/was/x", "/hid/is", "/hid/open":
        rig.zk.set(path, b"2")
    expected = rig.dump("/hid")
    expected["/open"] = (b"1", expected["/open"][1])
    run(rig, "undo", "/hid", "--to", then, "--dry-run", code=9)
    done = run(rig, "undo", "/hid", "--to", then, "--yes", code=9)
    same(rig.dump("/hid"), expected)
    has(done.err, "4 paths could not be brought back")
    tree = run(rig, "shell", "tree", "--values", "/hid", "--at", then, code=6)
    expect("secret" not in done.out + tree.out, "a hidden value is shown")
    run(rig, "shell", "cat", "/hid/was", "--at", then, code=6)
    same(run(rig, "shell", "cat", "/hid/was/x", "--at", then, **ALICE).out, "secret")


def undo_into_a_changing_tree(rig):
    """The successor of a znode has the same version."""
    rig.put({"/moving/a": b"old"})
    then = mark(rig)
    for value, answer, code in (b"second", "n", 2), (b"third", "y", 5), (None, "y", 0):
        rig.zk.delete("/moving/a")
        rig.put({"/moving/a": b"first"})
        terminal = Terminal(rig, "ringkeeper", "undo", "/moving", "--to", then, "--admin", f"127.0.0.1:{rig.admin_port}")
        terminal.play(("", r"-first.*\+old.*in 1 transaction.*¶.*Go on"))
        if value:
            rig.zk.delete("/moving/a")
            rig.put({"/moving/a": value})
        terminal.play((f"{answer}\r", "nothing was changed" if code else "Done"))
        terminal.ends(code)
        same(rig.zk.get("/moving/a")[0], value or b"old")


def undo_offers_a_person_the_earlier_creations(rig):
    rig.put({"/drain/config": b"old", "/drain/hosts": b""})
    rig.shell("create", "/drain/hosts/wrong")
    rig.shell("set", "/drain/config", "tuned")
    for answer, preview in ("2", r"delete\s+/drain/hosts/wrong"), ("", r"\+old"):
        terminal = Terminal(rig, "ringkeeper", "undo", "/drain", "--admin", f"127.0.0.1:{rig.admin_port}")
        terminal.play(("", r"1\. changed 1 value.*2\. created 1 znode.*Enter for 1"), (f"{answer}\r", f"{preview}.*Go on"),
                      ("n\r", "nothing was changed"))
        terminal.ends(2)
    run(rig, "undo", "/drain", "--yes")
    same(rig.zk.get("/drain/config")[0], b"old")


def undo_asks_where_runs_compete(rig):
    rig.put({"/rivals/gone": b"old", "/rivals/set": b"old"})
    rig.zk.delete("/rivals/gone")
    rig.zk.set("/rivals/set", b"new")
    listed = [loads(line) for line in run(rig, "undo", "/rivals", "--yes", "--json", code=9).out.splitlines()]
    same([(it["choice"], it["op"], it["path"]) for it in listed], [(1, "setData", "/rivals/set"), (2, "delete", "/rivals/gone")])
    terminal = Terminal(rig, "ringkeeper", "undo", "/rivals", "--admin", f"127.0.0.1:{rig.admin_port}")
    terminal.play(("", r"2\. deleted 1 znode.*Undo which"), ("2\r", r"\+old.*Go on"), ("y\r", "Done"))
    terminal.ends(0)
    same([rig.zk.get(f"/rivals/{name}")[0] for name in ("gone", "set")], [b"old", b"new"])
    run(rig, *listed[0]["command"].split()[1:])
    same(rig.zk.get("/rivals/set")[0], b"old")


def undo_that_stops_halfway(rig):
    rig.put({f"/half/{n}": bytes([65 + n]) * 600_000 for n in range(3)} | {"/half/z/x": b"old"})
    rig.zk.set_acls("/half/z/x", READ_ACL_UNSAFE)
    before, undo = rig.dump("/half"), ["undo", "/half", "--to", mark(rig), "--yes"]
    for n in range(3):
        rig.zk.delete(f"/half/{n}")
    rig.zk.set("/half/z/x", b"new")
    has(run(rig, *undo, code=6).err, "setData /half/z/x: an access rule or the ACL does not allow it; nothing was changed.*RK8021")
    same(rig.zk.get_children("/half"), ["z"])
    line = Relay(rig.port, loses=b"/half/0\x00\x09\x27\xc0")  # The path, and the length of its value.
    has(run(rig, *undo, "-s", line.address, code=7, **SUPER).err, "none of 4 writes is known to be made; the next 1 may be made.*RK8022")
    run(rig, *undo, **SUPER)
    same(rig.dump("/half"), before)


def moments_and_paths_that_are_refused(rig):
    for words, code, why in [
        (["/a", "--to", "03:00"], 2, "not a valid time"), (["/a", "--to", "2026-03-01 03:00"], 2, "add the time zone"),
        (["/a", "--to", "2999-01-01T00:00:00Z"], 2, "in the future"), (["/mark", "--to", "0x7fffffff00000001"], 9, "the newest zxid"),
        (["/zookeeper/quota", "--to", "now"], 2, "manage /zookeeper"), (["/never", "--to", mark(rig)], 3, "did not exist then"),
        (["/mark", "--to", "2001-01-01T00:00:00Z"], 9, "the oldest state"), (["/a", "--to", "1772334000"], 2, "add 000"),
        (["/a", "--to", "now", "--data-dir", "."], 2, "cannot be used with"),
    ]:
        has(run(rig, "undo", *words, "--yes", code=code).err, why)
    has(run(rig, "history", "/", "--since", "now", "--until", "1h ago", code=2).err, "--since is later")
    has(run(rig, "history", "/", "--data-dir", "nowhere", code=9).err, "nowhere.*RK")


def a_server_without_a_history(rig):
    with own_server("ringkeeper.historyHours=0\n") as server:
        for words in ["history", "/"], ["shell", "ls", "/", "--at", "now"], ["undo", "/a", "--to", "now"]:
            has(run(rig, *words, code=6, **server.env).err, "shows no history")


def a_forgotten_path_is_not_deleted(rig):
    with own_server("ringkeeper.historyForget=/app/keys\n") as server:
        run(rig, "shell", input=b"create -p /app/keys secret\ncreate /app/new\n", **server.env)
        new = loads(run(rig, "history", "/app/new", "--json", **server.env).out)["zxid"]
        has(run(rig, "undo", "/app", "--to", f"before {new}", "--yes", code=9, **server.env).err, "Left out: /app/keys")
        same(run(rig, "shell", "tree", "-v", "/app", **server.env).out, "/app\n└── keys = secret\n")


def apache_has_no_history(rig):
    has(run(rig, "history", "/", code=7).err, "admin port of a ringkeeper server.*RK8020")


def the_past_of_another_server(rig):
    with own_server("") as server:
        run(rig, "shell", "create", "/only-here", **server.env)
        for _ in range(9):
            then = mark(rig)
        has(run(rig, "undo", "/only-here", "--to", then, "--yes", "-s", f"127.0.0.1:{server.port}", code=9).err, "another ensemble")
        run(rig, "shell", "stat", "/only-here", **server.env)
        rig.put({"/newer/than/all/there": b""})
        has(run(rig, "undo", "/newer", "--to", "now", "--yes", "--admin", server.env["RINGKEEPER_ADMIN"], code=9).err, "another ensemble")
        expect(rig.zk.exists("/newer/than/all/there"), "the subtree is deleted")
    has(run(rig, "history", "/newer", "--admin", f"{server.env['RINGKEEPER_ADMIN']},127.0.0.1:{rig.admin_port}").out, "create")


def undo_does_not_publish_what_it_removes(rig):
    for user in ALICE, SUPER:
        rig.put({(path := f"/shut-{user['RINGKEEPER_USER']}"): b"public"})
        before, then = rig.dump(path), mark(rig)
        rig.zk.set_acls(path, [HERS])
        secret = rig.zk.set(path, b"secret").mzxid
        run(rig, "undo", path, "--to", then, "--yes", **user)
        same(rig.dump(path), before)
        for zxid in range(secret, rig.zk.exists(path).mzxid):
            run(rig, "shell", "cat", path, "--at", hex(zxid), code=6)


def a_data_directory_alone(rig):
    with own_server("") as server:
        run(rig, "shell", input=b"create -p /app/config old\nset /app/config new\nrm /app/config\n", **server.env)
        until("the notes on writers", lambda: "unknown" not in run(rig, "history", "-r", "/app", **server.env).out, 60)
        listed = run(rig, "history", "-r", "/app", **server.env).out
        server.kill()
        then = listed.splitlines()[1].split("\t")[1]
        for place in server.cfg, server.directory / "data":
            offline = ["--data-dir", place]
            same(run(rig, "history", "-r", "/app", *offline, **server.env).out, listed)
            same(run(rig, "shell", "cat", "/app/config", "--at", then, *offline, **server.env).out, "old")
        same(run(rig, "shell", "tree", "/app", *offline, **server.env).out, "/app\n")
        same(run(rig, "shell", "diff", "/app", "--at", then, *offline, code=1, **server.env).out, "removed\t/config\n")
        same(run(rig, "undo", "/app", "--to", then, *offline, **server.env).out, "create\t/app/config\n\t+old\n")


def ask(admin, target, body=None):
    headers = {"Content-Type": "application/json"}
    status, answer = servers.http_request(f"http://{admin}{target}", body and dumps(body).encode(), headers, 60)
    return status, loads(answer)


def the_consoles_undo(rig):
    same(ask(f"127.0.0.1:{rig.admin_port}", "/api/undo", {"path": "/a", "to": "0x1", "fingerprint": ""})[0], 403)
    with own_server("ringkeeper.console=write\n") as server:
        admin, zk = server.env["RINGKEEPER_ADMIN"], KazooClient(server.env["RINGKEEPER_SERVER"], timeout=60)
        zk.start(60)
        run(rig, "shell", input=b"create -p /up/app/ro/x 1\nacl -y /up/app/ro world:anyone:rd\ncreate --ttl 1h /up/app/ttl\n"
                                b"create --container /up/app/box\ncreate /up/app/v old\n", **server.env)
        then = hex(zk.exists("/up/app/v").czxid)

        def order():
            status, plan = ask(admin, f"/api/undo?path=/up/app&to={then}")
            same(status, 200)
            return plan, {"path": "/up/app", "to": plan["zxid"], "fingerprint": plan["fingerprint"]}

        zk.delete("/up", recursive=True)
        plan, shown = order()
        same((plan["summary"], plan["transactions"], plan["differences"][0]["path"]), ("7 created, 0 changed, 0 deleted", 2, "/up"))
        same(ask(admin, "/api/undo", shown)[0], 200)
        same(([it.perms for it in zk.get_acls("/up/app/ro")[0]], zk.get("/up/app/ro/x")[0]), ([9], b"1"))
        same([ask(admin, f"/api/node?path=/up/app/{name}")[1]["kind"] for name in ("ttl", "box")], ["TTL", "container"])
        zk.set("/up/app/v", b"new")
        _, stale = order()
        zk.create("/up/app/late")
        zk.create("/up/app/closed", b"secret", acl=[HERS])
        same((ask(admin, "/api/undo", stale)[0], zk.get("/up/app/v")[0]), (409, b"new"))
        plan, shown = order()
        same([(it["path"], it["is_gap"]) for it in plan["left_out"]], [("/up/app/closed", True)])
        same(ask(admin, "/api/undo", shown), (200, {"summary": "0 created, 1 changed, 1 deleted"}))
        same((zk.get("/up/app/v")[0], sorted(zk.get_children("/up/app"))), (b"old", ["box", "closed", "ro", "ttl", "v"]))
        zk.stop()


CHECKS = [history_names_the_writer, reading_the_past, undo_brings_everything_back, undo_and_kinds_of_znodes, undo_leaves_what_is_hidden,
          undo_into_a_changing_tree, undo_that_stops_halfway, moments_and_paths_that_are_refused, a_server_without_a_history,
          a_forgotten_path_is_not_deleted, the_past_of_another_server, a_data_directory_alone, the_consoles_undo,
          undo_does_not_publish_what_it_removes, undo_offers_a_person_the_earlier_creations, undo_asks_where_runs_compete]

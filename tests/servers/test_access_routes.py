"""The access rules hold on every HTTP route, and the operator's commands work with them."""

import base64
import contextlib
import http.client
import json
import re
import signal
from urllib.parse import urlencode

import pytest
import wire
from desk import SUPER, Desk
from fixture import servers, wait_for
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

VALUE, NAME = b"hidden-value", "hidden-name"
VAULT = "/apps/shop/vault"
RULES = {"/": ["digest:ops:cdrwa"], "/apps/shop": ["digest:shop:cdrwa"], VAULT: ["digest:vault:cdrwa"]}


def login(user, password="secret"):
    return {"RINGKEEPER_USER": user, "RINGKEEPER_PASSWORD": password}


def write_rules(member, rules):
    hashes = {user: wire.digest(f"{user}:secret") for user in ("ops", "shop", "vault")}
    users, subtrees = ("".join(f'"{key}" = {json.dumps(value)}\n' for key, value in it.items()) for it in (hashes, rules))
    member.rules.write_text(f"[users]\n{users}[subtrees]\n{subtrees}")


def reload(member, rules, mode="enforce"):
    before = re.search("Access rules: .*", member.word("srvr"))[0]
    write_rules(member, rules)
    member.cfg.write_text(re.sub("accessMode=.*", f"accessMode={mode}", member.cfg.read_text()))
    member.process.send_signal(signal.SIGHUP)
    wait_for("the new rules are in force", lambda: before not in member.word("srvr"), 30)


@pytest.fixture
def start(ensemble):
    def started(count=1, settings=""):
        desk = Desk(cluster := ensemble(count, start=False))
        consoles = ",".join(f"{it.sid}={it.admin}" for it in cluster.members)
        for member in cluster.members:
            member.rules = cluster.directory / f"access{member.sid}.toml"
            write_rules(member, RULES)
            member.settings += (f"ringkeeper.accessFile={member.rules}\nringkeeper.accessMode=enforce\nringkeeper.console=write\n"
                                f"ringkeeper.consoleMembers={consoles}\nringkeeper.shards=2\nringkeeper.pin=false\n{settings}")
            # Only under Apache's rule, and without the admin key, do the access rules decide who is an operator.
            member.settings += "ringkeeper.adminOpenToWorld=true\n"
        cluster.launch()
        cluster.wait_serving()
        for member in cluster.members:
            (member.data / "ringkeeper/admin-key").unlink()
        return desk, *cluster.members

    return started


@pytest.fixture
def connect(start):
    """Depends on `start`, so that the sessions end before the servers do."""
    with contextlib.ExitStack() as stack:
        def connected(member, user):
            zk = KazooClient(member.where, timeout=40, auth_data=[("digest", f"{user}:secret")])
            zk.start(40)
            stack.callback(zk.stop)
            return zk

        yield connected


def ask(member, user, route, body=None, password="secret", **query):
    """The status and the body. A `body` is posted."""
    headers = {"Authorization": f"digest {user}:{password}" if user else "ip", "Content-Type": "application/json"}
    with contextlib.closing(http.client.HTTPConnection(member.admin, timeout=60)) as link:
        link.request("POST" if body else "GET", f"{route}?{urlencode(query)}", body and json.dumps(body), headers)
        answer = link.getresponse()
        return answer.status, answer.read()


def get(member, user, route, **query):
    status, body = ask(member, user, route, **query)
    assert status == 200, body
    return json.loads(body)


def all_routes(member):
    """The routes are read from the source, so that a new one is tested without being listed here."""
    source = "".join(it.read_text() for crate in ("http", "console") for it in (servers.REPOSITORY / "src" / crate).rglob("*.rs"))
    routes = re.findall(r'(?:\.route\(|on_every_port\(|admin\(\s*"\w+",)\s*"(/[^"]*)"', source)
    return sorted({*routes, *re.findall('href="(.*?)"', ask(member, None, "/commands")[1].decode())})


def reveals(body):
    return any(it in body for it in (VALUE, base64.b64encode(VALUE), NAME.encode()))


def test_no_route_reveals_or_changes_a_protected_znode(start, connect):
    """With skipACL, a route that takes a shortcut around the ACLs must still apply the rules."""
    _, member = start(settings="ringkeeper.slowRequestMs=0\njute.maxbuffer=100000\nskipACL=yes\n")
    zk, child = connect(member, "super"), f"{VAULT}/{NAME}"
    zk.create(VAULT, VALUE, makepath=True)
    zk.create(child, VALUE * 7500)  # The warning about a long value names its path.
    zk.Lock(f"{child}/lock", VALUE.decode()).acquire()
    zk.exists(f"{child}/lock", watch=lambda _: None)
    zk.create(f"{child}/gone", VALUE)
    before = hex(zk.last_zxid)
    zk.delete(f"{child}/gone")
    common = {"at": before, "after": hex(zk.last_zxid - 2), "text": "hidden", "subtree": "true", "seconds": 10, "bytes": 1}
    of_session = {"session": hex(zk.client_id[0]), "since": before, "until": hex(zk.last_zxid)}
    variants = ({"to": before}, of_session | {"values": "true", "format": "records"})
    queries = [common | it | {"path": path} for it in variants for path in ("/", "/apps/shop", VAULT)]
    revealing = set()
    for route in all_routes(member):
        if route in ("/api/activity", "/api/own/reads"):
            wait_for("a read is sampled", lambda: zk.get(child) and reveals(ask(member, "super", "/api/own/reads")[1]), 30)
        # The super user is first, and so fills the caches. Apache's commands take no path.
        for query in queries[:1] if route.startswith("/commands/") else queries:
            if reveals(ask(member, "super", route, **query)[1]):
                revealing.add(route)
            for user in ("ops",) if query["path"] == "/" else ("shop", None):
                assert not reveals(body := ask(member, user, route, **query)[1]), (route, user, query, body[:2000])
    # The same requests do reach the data when the rules allow it.
    pages = "node children search locks session activity health findings history past accident reversals undo own/reads own/watches"
    assert revealing >= {*(f"/api/{it}" for it in pages.split()), "/slow", "/commands/dump", "/commands/watches", "/backup/transactions"}

    stat = zk.exists(VAULT)
    change = {"czxid": hex(stat.czxid), "version": 0, "value": "", "access": "open", "to": before, "fingerprint": "",
              "acl": [{"scheme": "world", "id": "anyone", "perms": 1}], "zxid": of_session["until"]}
    for route in all_routes(member):
        for path in (f"{VAULT}/new", VAULT):
            assert not reveals(ask(member, "shop", route, change | {"path": path})[1]), route
    assert zk.exists(VAULT) == stat
    for route in ("node", "children", "search", "watchers", "effect", "history", "past", "accident", "reversals", "undo"):
        for path in (VAULT, f"{VAULT}/missing"):
            assert ask(member, "shop", f"/api/{route}", path=path, at=before, **of_session)[0] == 403, route
    assert ask(member, "shop", "/api/effect", path="/apps/shop")[0] == 403

    assert reveals(ask(member, "vault", "/api/locks")[1])
    reload(member, RULES | {VAULT: []})
    assert not reveals(ask(member, "vault", "/api/locks")[1])
    reload(member, RULES, "report")
    earlier = get(member, None, "/access/refusals")["refusals"]
    assert reveals(ask(member, "shop", "/api/node", path=VAULT, password="wrong")[1])
    changed = [it for it in get(member, None, "/access/refusals")["refusals"] if it not in earlier]
    rows = {(it["identity"], it["subtree"], it["permission"]) for it in changed}
    assert rows == {("digest:shop", None, "login"), ("digest:shop", VAULT, "read")}


def test_backups_need_every_subtree_and_logins_are_checked(start, tmp_path):
    desk, member = start(settings="enforce.auth.enabled=true\nenforce.auth.schemes=digest\n")
    for user, words in (login("shop"), "every permission on /"), (login("ops"), "every listed subtree"), (login("ops", "x"), "is wrong"):
        said = desk.run("backup", "save", tmp_path / "backup", env=user, code=1)
        assert words in said and "admin.enableServer" not in said
    assert ask(member, "ops", "/commands/snapshot")[0] == 403
    reload(member, RULES | {"/apps/shop": ["world:anyone:r"], VAULT: ["digest:ops:r"], "/zookeeper": ["world:anyone:r"]})
    desk.run("backup", "save", tmp_path / "backup", env=login("ops"))
    for route in ("/commands/restore", "/backup/room"):
        assert b"write every listed subtree" in ask(member, "ops", route, {"any": 1}, bytes=1)[1]
    for user, password, status in ("shop", "secret", 200), ("shop", "wrong", 401), ("unlisted", "secret", 403):
        for route in ("/api/node", "/api/history"):
            assert ask(member, user, route, password=password, path="/zookeeper")[0] == status
    assert ask(member, None, "/api/login", {"user": "shop", "password": "wrong"})[0] == 403
    member.stop()
    assert "admin.enableServer" in desk.run("backup", "save", tmp_path / "other", code=1)


def test_an_owner_uses_the_shell_history_and_undo(start, connect):
    desk, member = start()
    connect(member, "super").create("/apps")
    zk, shop = connect(member, "shop"), login("shop")
    assert ask(member, "shop", "/api/create", {"path": "/apps/shop", "value": "", "access": "open"})[0] == 200
    desk.run("shell", "create", "-p", "/apps/shop/a/b", "old", env=shop)
    zk.delete("/apps/shop", recursive=True)
    assert "/apps/shop/a/b" in desk.run("history", "--session", hex(zk.client_id[0]), env=shop)
    desk.run("undo", "/apps/shop", "--yes", env=shop)
    assert zk.get("/apps/shop/a/b")[0] == b"old"
    assert get(member, "ops", "/access/refusals")["refusals"] == []
    assert "access rule" in desk.run("shell", "ls", "/", env=shop, code=6)

    # This undo takes three transactions: two ACLs, and then the value.
    target = {"path": "/apps/shop", "to": hex(zk.last_zxid)}
    for path in ("/apps/shop/a", "/apps/shop/a/b"):
        zk.set_acls(path, [*OPEN_ACL_UNSAFE, make_acl("ip", "127.0.0.1", read=True)])
    zk.set("/apps/shop/a/b", b"new")
    undo = ("undo", "/apps/shop", "--to", target["to"], "--yes")
    for permissions, refused in ("ra", "setData"), ("rw", "setACL"):
        reload(member, RULES | {"/apps/shop/a/b": [f"digest:shop:{permissions}"]})
        assert f"{refused} /apps/shop/a/b: the access rules do not allow it; nothing was changed" in desk.run(*undo, env=shop, code=6)
        plan = get(member, "shop", "/api/undo", **target)
        assert f"refuse {refused}" in plan["warnings"][-1]
        assert ask(member, "shop", "/api/undo", target | {"fingerprint": plan["fingerprint"]})[0] == 403
        assert zk.exists("/apps/shop/a").aversion == 1
    reload(member, RULES)
    desk.run(*undo, env=shop)
    assert zk.get("/apps/shop/a/b")[0] == b"old"
    zk.delete("/apps/shop", recursive=True)
    assert ask(member, "shop", "/api/undo", target | {"fingerprint": get(member, "shop", "/api/undo", **target)["fingerprint"]})[0] == 200
    assert zk.get("/apps/shop/a/b")[0] == b"old"


def test_an_undo_leaves_out_a_nested_subtree_of_another_owner(start, connect):
    desk, member = start()
    zk = connect(member, "super")
    zk.create(f"{VAULT}/{NAME}/{NAME}", VALUE, makepath=True)
    connect(member, "super").delete("/apps/shop", recursive=True)
    said = desk.run("undo", "/apps/shop", "--yes", env=login("shop"), code=None)
    assert VAULT in said and "RK8023" in said and not reveals(said.encode())
    assert zk.get_children("/apps/shop") == []


def test_refusals_and_status_cover_all_members(start, connect):
    desk, one, two, three = start(3)
    ops = login("ops")
    for member in (one, one, two, three):
        zk = connect(member, "\x1b[2J")
        with pytest.raises(NoAuthError):
            zk.get(VAULT)
        zk.stop()
    table = json.loads(desk.run("access", "refusals", "--json", "--admin", one.admin, env=ops).splitlines()[-1])
    assert [(it["address"], it["subtree"], it["permission"], it["count"]) for it in table["refusals"]] == [("127.0.0.1", VAULT, "read", 4)]
    assert get(one, "ops", "/api/refusals") == table
    said = desk.run("access", "refusals", env=ops)
    assert "Member 3 is in enforce mode" in said and VAULT in said and "\x1b" not in said
    for route in ("/access/refusals", "/api/refusals", "/api/own/refusals"):
        assert [ask(one, user, route)[0] for user in ("shop", None)] == [403, 403]
    assert get(one, None, "/api/clients")["missing"] == []
    for command in (["ok-to-stop"], ["member", "list"]):
        assert re.search("access rule.*/zookeeper/config", desk.run(*command, code=1))
        desk.run(*command, env=ops)
    assert "differ" not in desk.run("status", "--wait", 60)

    reload(two, RULES | {"/more": []}, "report")
    three.stop()
    assert "Member 3 could not be asked" in desk.run("access", "refusals", env=ops, code=1)
    three.settings = re.sub("ringkeeper.access.*\n", "", three.settings)
    three.restart()
    said = desk.run("access", "refusals", env=ops, code=1)
    assert "Member 3 has no access rules" in said and "different rules or modes" in said
    said = desk.run("status", "--wait", 60, "--admin", f"127.0.0.1:{servers.unused_ports(1)[0]}", env=ops)
    assert "access rules differ" in said and "access modes differ" in said and "server 3 has no access rules" in said


def test_report_mode_warns_of_a_container_above_a_subtree_and_of_a_monitor_without_a_login(start):
    desk, member = start(1)
    ops = login("ops")
    reload(member, RULES | {"/locks/search": ["world:anyone:cdrwa"]}, "report")
    assert "container" not in desk.run("access", "refusals", env=ops)
    desk.run("shell", "create", "--container", "/locks", env=ops)
    assert "/locks is a container" in desk.run("access", "refusals", env=ops)
    get(member, None, "/api/health")
    rows = get(member, "ops", "/access/refusals")["refusals"]
    assert {it["permission"] for it in rows if it["identity"] == "anonymous"} == {"read", "admin"}


def test_a_container_that_a_reader_cannot_create_again_is_named(start):
    desk, member = start(1)
    desk.run("shell", "create", "--container", "/apps", env=login("ops"))
    reload(member, RULES | {"/pay": ["digest:shop:cdrwa", "digest:ops:r"], "/own": ["digest:shop:cdrwa"]})
    for path in ("/pay", "/own"):
        desk.run("shell", "create", "--container", path, env=login("shop"))
    assert get(member, "ops", "/access/refusals")["transient_parents"] == ["/apps", "/pay"]


def test_a_candidate_is_tried_beside_the_enforced_rules_and_the_suggestion_allows_what_was_recorded(start, connect):
    desk, *members = start(3)

    def install(key, text):
        for member in members:
            reloads = member.log.read_text().count("settings reloaded")
            (file := member.rules.with_suffix(f".{key}")).write_text(text)
            member.cfg.write_text(re.sub(f"ringkeeper.{key}=.*\n", "", member.cfg.read_text()) + f"ringkeeper.{key}={file}\n")
            member.process.send_signal(signal.SIGHUP)
            wait_for("the reload", lambda member=member, reloads=reloads: member.log.read_text().count("settings reloaded") > reloads, 30)

    def work(zk, name):
        with zk.Lock(f"/new/{name}/lock"):
            zk.set(f"/new/{name}", VALUE)

    present = members[0].rules.read_text()
    install("accessFile", present + '"/new" = ["world:anyone:cdrwa"]\n')
    install("accessCandidateFile", present + '"/new" = []\n')
    clients = {name: connect(member, name) for name, member in zip(("one", "two", "shop"), members, strict=True)}
    for name, zk in clients.items():
        work(zk, name)
    with pytest.raises(NoAuthError):
        clients["shop"].get(f"{VAULT}/{NAME}")
    table = json.loads(desk.run("access", "refusals", "--json", env=SUPER).splitlines()[-1])
    (row,) = table["refusals"]
    assert [(it["path"], it["operations"]) for it in row["paths"]] == [(f"{VAULT}/{NAME}", ["read"])] and 0 < row["first"] <= row["last"]
    assert {it["identity"] for it in table["candidate_refusals"]} == {"digest:one", "digest:two", "digest:shop"}
    assert NAME not in desk.run("access", "refusals", "--json", env=login("ops")) + members[2].log.read_text()
    assert "log in as" in desk.run("access", "suggest", env=login("ops"), code=1).lower()

    suggested = re.sub("The file has .*\n", "", desk.run("access", "suggest", env=SUPER))
    assert 'The present rules refuse "digest:shop" here' in suggested and "/lock" not in suggested
    install("accessCandidateFile", suggested)
    assert "would refuse nothing so far" in desk.run("access", "refusals", env=SUPER)
    install("accessFile", suggested)
    for name, zk in clients.items():
        work(zk, name)
        for other in clients.keys() - {name}:
            with pytest.raises(NoAuthError):
                zk.get(f"/new/{other}")


def test_files_that_are_not_in_force_are_reported_until_they_are(start):
    desk, member = start(1)
    rules, cfg = member.rules.read_text(), member.cfg.read_text()

    def finding():
        return next(it for it in get(member, "ops", "/api/health")["findings"] if it["title"] == "Files on disk")

    def expect(text):
        metric = f"\nringkeeper_configuration_not_in_force {int(bool(text))}\n".encode()
        wait_for(repr(text), lambda: text in finding()["detail"] and metric in ask(member, None, "/metrics")[1], 60)

    member.rules.write_text(rules + '"/more" = []\n')
    member.cfg.write_text(cfg + "ringkeeper.earlyCommit=false\nmaxClientCnxns=77\n")
    expect("wait for a reload: maxClientCnxns, access rules; these changes wait for a restart: ringkeeper.earlyCommit")
    member.rules.write_text(rules + '"/more" = ["digest:hidden-name"]\n')
    member.process.send_signal(signal.SIGHUP)
    expect("has an error")
    for env in (login("ops"), None):
        said = desk.run("status", env=env)
        assert "not the configuration in force" in said and NAME not in said
    member.rules.write_text(rules + '"/more" = []\n')
    member.cfg.write_text(cfg)
    member.process.send_signal(signal.SIGHUP)
    expect("")

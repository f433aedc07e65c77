"""With default settings, HTTP gives a stranger no more than the client port would, and no password reaches a stranger."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import re
import subprocess
import tempfile
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from urllib.parse import urlencode

import pytest
from desk import SUPER, SUPER_DIGEST, Desk
from fixture import servers, wait_for
from kazoo.client import KazooClient
from kazoo.security import CREATOR_ALL_ACL, OPEN_ACL_UNSAFE, make_acl

pytestmark = [pytest.mark.isolated, pytest.mark.system]

NOBODY, HOST, ELSEWHERE = 65534, "10.8.0.1", "10.8.0.2"
VALUE, NAME = b"hidden-value", "hidden-name"


@pytest.fixture
def stack():
    with contextlib.ExitStack() as entered:
        yield entered


def add_addresses():
    for address in HOST, ELSEWHERE:
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)


def ask(port, method, target, body=None, headers=(), source="127.0.0.1"):
    """The status and the body."""
    host = "127.0.0.1" if source == "127.0.0.1" else HOST
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=60, source_address=(source, 0))) as link:
        link.request(method, target, body, {"Content-Type": "application/json", **dict(headers)})
        answer = link.getresponse()
        return answer.status, answer.read()


def as_nobody(work, *arguments):
    with ProcessPoolExecutor(1, get_context("fork"), initializer=os.setuid, initargs=[NOBODY]) as pool:
        return pool.submit(work, *arguments).result()


def key_of(port):
    name, value = Path(json.loads(ask(port, "GET", "/member")[1])["key_file"]).read_text().strip().split(": ")
    return {name: value}


def all_routes(port):
    """Every path that the routers have: the calls that add a route, their table, and the AdminServer's own index."""
    source = "".join(it.read_text() for crate in ("http", "console") for it in (servers.REPOSITORY / "src" / crate).rglob("*.rs"))
    unread = re.findall(r'\.(?:route|route_service|nest|nest_service|fallback|fallback_service)\(\s*([^\s"][\w.:]*)', source)
    assert sorted(unread) == ["commands::serve", "route.path"], "this test cannot see the path of a route"
    routes = re.findall(r'(?:\.route\(|on_every_port\(|admin\(\s*"\w+",)\s*"(/[^"]*)"', source)
    return sorted({*routes, *re.findall('href="(.*?)"', ask(port, "GET", "/commands")[1].decode())})


def reveals(body):
    return any(it in body for it in (VALUE, base64.b64encode(VALUE), NAME.encode()))


def sweep(port, requests, headers, source):
    """The routes that reveal something."""
    return {target.partition("?")[0] for method, target, body in requests if reveals(ask(port, method, target, body, headers, source)[1])}


def connect(stack, where, login=None):
    zk = KazooClient(where, timeout=40, auth_data=[("digest", login)] if login else None)
    zk.start(60)
    stack.callback(zk.stop)
    return zk


def check_every_route(stack, where, port, sources):
    empty_backup = ask(port, "GET", "/commands/snapshot", headers={"Authorization": "digest super:secret"})[1]
    zk, child = connect(stack, where, "owner:secret"), f"/vault/{NAME}"
    zk.default_acl = CREATOR_ALL_ACL
    zk.create("/vault", VALUE)
    zk.create(child, VALUE * 80000)  # The warning about a long value names its path.
    zk.Lock(f"{child}/lock", VALUE.decode()).acquire()
    for watched in child, f"{child}/missing/{NAME}":
        zk.exists(watched, watch=lambda _: None)
    zk.create(f"/gone/{NAME}", VALUE, makepath=True)
    before = hex(zk.last_zxid)
    zk.delete("/gone", recursive=True)
    # Any client can add itself to an open root, so such an entry must prove nothing.
    entries = [make_acl("ip", it, all=True) for it in sources]
    connect(stack, where).set_acls("/", [*OPEN_ACL_UNSAFE, *entries])

    stat = zk.exists("/vault")
    query = {"at": before, "after": hex(stat.czxid - 1), "text": "hidden", "subtree": "true", "seconds": 10, "bytes": 1, "now": "true",
             "server": 1, "traceMask": 0}
    of_session = {"session": hex(zk.client_id[0]), "values": "true", "format": "records"}
    change = {"path": "/vault", "czxid": hex(stat.czxid), "version": 0, "value": "", "access": "open", "to": before, "fingerprint": "",
              "acl": [{"scheme": "world", "id": "anyone", "perms": 31}], "percentage": 100, "now": True} | of_session
    requests = []
    for route in all_routes(port):
        targets = [f"{route}?{urlencode(query | more | {'path': path})}" for more in ({}, of_session) for path in ("/", "/vault", "/gone")]
        requests += [("GET", it, None) for it in targets[: 1 if route.startswith("/commands/") else None]]
        requests += [("POST", targets[-1], body) for body in (json.dumps(change), empty_backup)]

    def state():
        member, link = json.loads(ask(port, "GET", "/member")[1]), zk._connection._socket.getsockname()
        return member["zxid"], zk.client_id, link, json.loads(ask(port, "GET", "/commands/leader")[1]).get("leader_id")

    earlier = state()
    # The same requests do reach the data. They also fill the caches.
    reads = [it for it in requests if it[0] == "GET"]
    assert sweep(port, reads, key_of(port), "127.0.0.1") >= {
        "/commands/snapshot", "/backup/transactions", "/commands/dump", "/commands/watches", "/commands/watches_by_path"}
    assert sweep(port, reads, {"Authorization": "digest owner:secret"}, "127.0.0.1") >= {
        "/api/node", "/api/children", "/api/search", "/api/history", "/api/locks", "/commands/dump", "/commands/watches"}
    with pytest.raises(PermissionError):
        as_nobody(key_of, port)
    for source in sources:
        assert as_nobody(sweep, port, requests, {"Authorization": "ip"}, source) == set(), source
    # A browser, a proxy or a port forwarder may run as root.
    assert sweep(port, requests, {"Authorization": "ip", "Ringkeeper-Key": ""}, "127.0.0.1") == set()
    if ELSEWHERE in sources:
        assert ask(port, "GET", "/backup/source", headers=key_of(port), source=ELSEWHERE)[0] == 401, "a copied key works elsewhere"
    assert state() == earlier and zk.exists("/vault") == stat


def start(stack, folder, *words, settings=""):
    """A server on the default ports. A super user changes nothing for strangers."""
    variables = servers.environment([f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}", settings])
    variables |= {"ZOO_DATA_DIR": str(folder / "data"), "ZOO_DATA_LOG_DIR": str(folder / "data")} if "container" in words else {}
    server = subprocess.Popen([servers.ringkeeper_binary(), *words], cwd=folder, env=variables, preexec_fn=servers.die_with_parent)
    stack.callback(server.wait)
    stack.callback(server.kill)
    connect(stack, "127.0.0.1:2181")


@pytest.mark.parametrize("defaults", ["serve", "package", "image"])
def test_no_route_gives_a_stranger_anything(defaults, stack, tmp_path):
    add_addresses()
    packaged = (servers.REPOSITORY / "deploy/zoo.cfg").read_text()
    (tmp_path / "package.cfg").write_text(packaged.replace("/var/lib/ringkeeper", str(tmp_path / "data")))
    (tmp_path / "data").mkdir()
    start(stack, tmp_path, *{"serve": ["serve"], "package": ["serve", "package.cfg"], "image": ["container"]}[defaults])
    if defaults != "image":
        with pytest.raises(ConnectionRefusedError):
            ask(8080, "GET", "/member", source=ELSEWHERE)
    check_every_route(stack, "127.0.0.1:2181", 8080, ["127.0.0.1", ELSEWHERE] if defaults == "image" else ["127.0.0.1"])


def test_no_route_lets_a_stranger_move_the_leader(ensemble, stack):
    add_addresses()
    desk = Desk(cluster := ensemble(3, start=False))
    for member in cluster.members:
        member.settings += "admin.serverAddress=0.0.0.0\n"
    cluster.launch()
    cluster.wait_serving()
    leader = cluster.leader()
    check_every_route(stack, leader.where, int(leader.admin.split(":")[1]), ["127.0.0.1", ELSEWHERE])
    stack.close()
    # On the server's host, a user who can read the data directory needs no login.
    desk.run("handover")
    wait_for("another leader", lambda: cluster.leader() is not leader, 30)


def test_a_new_user_replaces_the_admin_key(ensemble, tmp_path):
    desk = Desk(one := ensemble(1, start=False))
    key = (server := one.__enter__()[1]).data / "ringkeeper/admin-key"
    server.stop()
    os.chown(key, NOBODY, 0)
    key.chmod(0o660)
    # Without this capability, root is like any user who may write to a file but does not own it.
    wait_for("it serves", server.launch(["setpriv", "--bounding-set=-fowner"]).serves, 60)
    desk.run("backup", "save", tmp_path / "backup")
    assert (key.stat().st_uid, key.stat().st_mode & 0o777) == (0, 0o600)


COMMANDS = ["history /a", "undo /a --dry-run", "shell ls / --at now", "status", "slow", "access refusals", "backup save backup",
            "shell watchers /", "handover", "end-session 0x1", "rejoin 1"]


def run_commands(folder, *options, commands=COMMANDS):
    for command in commands:
        subprocess.run([servers.ringkeeper_binary(), *command.split(), *options], cwd=folder, env=os.environ | SUPER, capture_output=True)


class Impostor(http.server.BaseHTTPRequestHandler):
    """Answers as the server's admin port would, or with the server's attribute `answer`. Records the headers in a file."""

    def do_GET(self):
        with self.server.record.open("a") as record:
            record.write(str(self.headers.items()))
        body = self.server.answer or ask(9090, "GET", self.path)[1]
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


def impostor(stack, record, host, user=0, answer=None):
    def listen():
        os.setuid(user)
        server = http.server.ThreadingHTTPServer((host, 8080), Impostor)
        server.record, server.answer = record, answer
        ready.set()
        server.serve_forever()

    os.chown(record, user, user)
    ready, process = get_context("fork").Event(), get_context("fork").Process(target=listen, daemon=True)
    process.start()
    stack.callback(process.kill)
    assert ready.wait(60)


@pytest.mark.parametrize(("host", "user", "answer"), [(HOST, 0, None), ("127.0.0.1", 0, b"{}"), ("127.0.0.1", NOBODY, None)],
                         ids=["another_host", "another_program", "another_user"])
def test_no_password_and_no_key_goes_to_a_stranger(host, user, answer, stack, tmp_path):
    add_addresses()
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}/data\nclientPort=2181\nadmin.serverPort=9090\n")
    start(stack, tmp_path, "serve", "zoo.cfg")
    record = Path(stack.enter_context(tempfile.NamedTemporaryFile()).name)  # noqa: SIM115 (the stack closes it)
    impostor(stack, record, host, user, answer)
    run_commands(tmp_path, "--server", f"{host}:2181")
    if host == HOST:
        run_commands(tmp_path, "--server", f"{host}:2181", "--admin", f"{host}:8080")
    assert record.read_text() and "secret" not in record.read_text()
    run_commands(tmp_path, "--admin", f"http://{host}:8080", commands=["slow"])
    assert "super:secret" in record.read_text() and "ringkeeper-key" not in record.read_text().lower()

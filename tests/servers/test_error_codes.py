"""Commands decide by a server's codes. A proxy rewords the texts as a later release may."""

import contextlib
import json
import struct
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from desk import SUPER, Desk, http
from fixture import Ensemble, wait_for

from client import wire

REWORDED = "Other words."


def change_json(body):
    answer = json.loads(body)
    known = answer.get("known", {})
    if answer.get("error"):
        answer["error"] = REWORDED
    elif known:
        known["caveats"] = [REWORDED] * len(known["caveats"])
    return json.dumps(answer).encode()


def change_last_record(body):
    """src/history/records.rs describes the format."""
    start = 0
    while (end := start + 4 + struct.unpack_from(">i", body, start)[0]) < len(body):
        start = end
    _, kind, status, length = struct.unpack_from(">ibii", body, start)
    rest = body[start + struct.calcsize(">ibii"):]
    text, code = rest[:length], rest[length:]
    text = change_json(text) if status == 200 else REWORDED.encode()
    record = struct.pack(">bii", kind, status, len(text)) + text + code
    return body[:start] + struct.pack(">i", len(record)) + record


class Relay(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        proxy, route = self.server, self.path.partition("?")[0]
        proxy.routes.append(route)
        sent = self.rfile.read(int(self.headers["Content-Length"]))
        # These two changes make the server refuse.
        target = "/missing" if route == "/access/refusals" else self.path
        sent = b"damaged" if route == "/commands/restore" else sent
        with contextlib.closing(HTTPConnection(proxy.member.admin)) as link:
            link.request(self.command, target, sent, {"Authorization": self.headers["Authorization"]})
            body = (answer := link.getresponse()).read()
        changes = {"application/json": change_json, "application/vnd.ringkeeper.records": change_last_record}
        if change := changes.get(answer.headers["Content-Type"]):
            body = change(body)
        # A leader that steps down before a restore answers 500. Only the code then shows that the data is unchanged.
        self.send_response_only(500 if route == "/commands/restore" else answer.status)
        for name, value in answer.getheaders():
            if name not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.do_GET()


@pytest.fixture(scope="module")
def three():
    # The admin key does not pass a proxy.
    settings = "forceSnapshotSync=true\nringkeeper.historyForget=/forgotten\nringkeeper.adminOpenToWorld=true\n"
    with contextlib.closing(Ensemble(3, settings=settings)) as made:
        desk = Desk(made)
        with made.__enter__().leader().connect() as client:
            client.create("/missed")
            client.create("/secret")
            client.ask(wire.SET_ACL, "/secret", wire.set_acl("/secret", [(31, "digest", "ann:hash")]))
            desk.zxid = hex(client.create("/forgotten")[1].czxid)
        yield desk


@pytest.fixture
def desk(three):
    """Its commands reach the admin ports through proxies, the leader's last. `routes` lists their requests."""
    leader, three.routes, addresses = three.ensemble.leader(), [], []
    three.order = sorted(three.ensemble.members, key=lambda member: member is leader)
    with contextlib.ExitStack() as stack:
        for member in three.order:
            proxy = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Relay))
            proxy.member, proxy.routes = member, three.routes
            threading.Thread(target=proxy.serve_forever, args=[0.005], daemon=True).start()
            stack.callback(proxy.shutdown)
            addresses.append(f"127.0.0.1:{proxy.server_port}")
        three.variables["RINGKEEPER_ADMIN"] = ",".join(addresses)
        yield three


@pytest.mark.parametrize(("path", "code", "asked"), [("/secret", 6, 3), ("/forgotten", 9, 1)])
def test_other_members_are_asked_for_a_hidden_past_but_not_a_forgotten_one(desk, path, code, asked):
    desk.run("shell", "cat", path, "--at", desk.zxid, code=code)
    assert desk.routes.count("/api/past") == asked


def test_other_members_are_asked_for_changes_before_the_beginning(desk):
    desk.run("history", "/missed", "--since", "1h ago")
    assert desk.routes.count("/api/history") == 3


def test_a_continuous_backup_waits_for_the_rate_limit(desk, tmp_path):
    for member in desk.order:
        # The admin key is exempt from the limit.
        (member.data / "ringkeeper/admin-key").unlink()
        http(member, "/commands/snapshot")
    assert "the backup waits" in desk.run("backup", "save", "--follow", tmp_path, "--give-up", "100ms", code=1)


def test_a_refused_restore_leaves_no_doubt_about_the_data(desk, tmp_path):
    desk.run("backup", "save", tmp_path / "saved", env=SUPER)
    said = desk.run("backup", "restore", tmp_path / "saved", "--yes", env=SUPER, code=1)
    assert "/commands/restore" in desk.routes
    assert "RK7015" not in said


def test_a_missing_route_is_recognized(desk):
    assert desk.run("access", "refusals", env=SUPER, code=1).count("serves no table of refusals") == 3


def test_a_gap_that_another_member_fills_loses_its_caveat(desk):
    first, _, leader = desk.order

    def gaps():
        return json.loads(http(first, "/api/history?path=/missed")[1])["known"]["gaps"]

    if not gaps():
        first.stop()
        with leader.connect() as client:
            client.set("/missed", b"meanwhile")
        first.restart()
        wait_for("the member has a gap", gaps, 30)
    said = desk.run("history", "/missed", "--since", desk.zxid)
    assert desk.routes.count("/api/history") == 2
    assert len(said.splitlines()) == 1 and "setData" in said, said


def test_handover_says_that_the_server_does_not_lead(desk):
    first, _, leader = desk.order
    admin = desk.variables["RINGKEEPER_ADMIN"].split(",")[0]
    assert f"Server {leader.sid} leads. Server {first.sid} is not the leader" in desk.run("handover", "--admin", admin, env=SUPER)


def test_handover_passes_followers(desk):
    first = desk.order[0]
    assert f"Server {first.sid} leads now" in desk.run("handover", "--to", first.sid, env=SUPER)
    assert desk.routes.count("/handover") == 3
    desk.ensemble.settle()

"""The history of real servers, asked over HTTP: on every member, without a quorum, behind ACLs, and on bad days."""

import base64
import contextlib
import json
import signal
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any

from cluster import Cluster, with_admin_ports
from desk import SUPER_DIGEST
from member import Member, expect, wait_for

import servers  # isort: skip
import wire  # isort: skip

SUPER = "digest super:secret"


@contextlib.contextmanager
def running(count: int, settings: str = "") -> Iterator[Cluster]:
    settings = f"ringkeeper.shards=1\nringkeeper.pin=false\nDigestAuthenticationProvider.superDigest={SUPER_DIGEST}\n{settings}"
    cluster = with_admin_ports(Cluster(["ringkeeper"] * count, tick=500, sync=20, init=20, calm=True, settings=settings))
    with contextlib.closing(cluster):
        try:
            cluster.launch()
            cluster.wait_serving()
            yield cluster
        except Exception:
            cluster.report()
            raise


def http(member: Member, path: str, login: str | None, body: bytes | None = None) -> tuple[int, bytes]:
    return servers.http_request(f"http://{member.admin}{path}", body, {"Authorization": login} if login else {})


def ask(member: Member, route: str, login: str | None = None, **query: object) -> dict[str, Any]:
    status, body = http(member, f"/api/{route}?{urllib.parse.urlencode(query)}", login)
    return json.loads(body) | {"status": status}


def value(member: Member, path: str, zxid: int, login: str | None = None) -> bytes | str:
    """The value of then, or the error."""
    past = ask(member, "past", login, path=path, at=hex(zxid), depth=0)
    return past.get("error") or base64.b64decode(past["znodes"][0]["value"])


def operations(member: Member, login: str | None = None, **query: object) -> list[str]:
    answer = ask(member, "history", login, **query)
    expect(answer["status"] == 200, answer)
    return [f"{change['op']} {change['path']}" for change in reversed(answer["changes"])]


def reload(member: Member, settings: str) -> None:
    taken = member.words.count("settings reloaded")
    member.settings += settings
    member.write_configuration()
    member.process.send_signal(signal.SIGHUP)
    wait_for("the settings are taken", lambda: member.words.count("settings reloaded") > taken, 10)


def same(found: object, due: object) -> None:
    expect(found == due, f"{found!r}, but due was {due!r}")


def test_every_member_knows_and_a_lonely_one_shows_no_proposal():
    with running(3) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        with followers[0].connect() as client:
            client.create("/app")
            client.create("/app/config", b"first")
            client.create("/app/lock", flags=1)
            second = client.set("/app/config", b"second")
            time.sleep(0.002)
            client.delete("/app/config")
        cluster.settle()
        due = ["create /app", "create /app/config", "create /app/lock", "setData /app/config", "delete /app/config", "expire /app/lock"]
        for member in cluster.members:
            same(operations(member, path="/app", subtree="true"), due)
            same(operations(member, session=hex(client.session)), due)
            same(operations(member, path="/app/config", since=hex(second.mzxid)), ["delete /app/config"])
            past = ask(member, "past", path="/app", at=second.mtime)
            same([(it["path"], it["stat"]["version"]) for it in past["znodes"]], [("/app", 0), ("/app/config", 1), ("/app/lock", 0)])
            same(value(member, "/app/config", second.czxid), b"first")

        client = leader.connect()
        note = leader.data / "ringkeeper/history/committed"
        last = client.set("/app", b"committed").mzxid
        wait_for("the commit is noted", lambda: note.exists() and int.from_bytes(note.read_bytes()[16:24], "little") >= last, 10)
        for follower in followers:
            follower.pause()
        client.link.sendall(wire.frame(wire.header(99, wire.CREATE) + wire.create("/app/never-committed")))
        wait_for("the leader logs its proposal", lambda: leader.has_logged(b"never-committed"), 10)
        same(operations(leader, path="/app", subtree="true"), [*due, "setData /app"])
        for member in cluster.members[::-1]:
            member.process.kill()
            member.process.wait()
        leader.launch()

        def answers() -> bool:
            with contextlib.suppress(OSError):
                return bool(ask(leader, "history", path="/app")["status"] == 200)
            return False

        wait_for("it answers without a quorum", answers, 20)
        same(operations(leader, path="/app", subtree="true"), [*due, "setData /app"])
        expect("no leader" in ask(leader, "history", path="/app")["known"]["caveats"][-1], "it says that it may know too little")


def test_who_may_see_it():
    with running(1) as cluster, cluster[1].connect() as client:
        server = cluster[1]
        client.create("/app")
        then = client.create("/app/key", b"secret")[1].czxid
        same(value(server, "/app/key", then), b"secret")
        client.ask(wire.SET_ACL, "/app/key", wire.set_acl("/app/key", [(31, "digest", "ann:" + wire.digest("ann:pw"))]))
        client.delete("/app/key")
        expect("RK2130" in str(value(server, "/app/key", then)), "its last ACL closes the past of a deleted znode")
        same([value(server, "/app/key", then, login) for login in ("digest ann:pw", SUPER)], [b"secret"] * 2)
        same(ask(server, "past", path="/app", at=hex(then))["hidden"], ["/app/key"])
        same(operations(server, path="/app", subtree="true"), ["create /app"])
        same(operations(server, "digest ann:pw", path="/app/key"), ["create /app/key", "setACL /app/key", "delete /app/key"])

        for query in ({}, {"path": "app"}, {"path": "/", "limit": 0}, {"path": "/", "since": "soon"}, {"session": "7"}):
            same(ask(server, "history", **query)["status"], 400)
        same([ask(server, "past", path="/", at=at)["status"] for at in (1, hex(then + 1000), "")], [410, 400, 400])

        reload(server, "ringkeeper.historyForget=/other, /app/key\n")
        expect("forgotten" in str(value(server, "/app/key", then, SUPER)), "not even the super user sees what is forgotten")
        same(operations(server, SUPER, path="/app", subtree="true"), ["create /app"])
        reload(server, "ringkeeper.historyHours=0\n")
        expect("shows no history" in str(value(server, "/app", then, SUPER)), "it can be switched off")

    with running(1, "ringkeeper.console=off\n") as cluster:
        same([ask(cluster[1], "history", login, path="/")["status"] for login in (None, SUPER)], [403, 200])
        same([http(cluster[1], path, SUPER)[0] for path in ("/api/node?path=/", "/api/undo?path=/&to=0x0")], [404, 404])


def test_the_purge_spares_it_until_it_is_switched_off():
    with running(1, "snapCount=20\nautopurge.purgeInterval=100ms\n") as cluster, cluster[1].connect() as client:
        server = cluster[1]

        def snapshots() -> int:
            return len(list(server.data.glob("ringkeeper/snapshot.*")))

        first = client.create("/a", b"first")[1].czxid
        wait_for("snapshots are taken", lambda: client.set("/a", bytes(400_000)) and server.words.count("snapshot written") > 8, 30, 0)
        wait_for("the newest three stay, and one for the history", lambda: snapshots() == 4, 20)
        same(value(server, "/a", first), b"first")
        reload(server, "autopurge.purgeInterval=24\n")
        reload(server, "ringkeeper.historyMb=0\n")
        wait_for("what was spared goes", lambda: snapshots() == 3, 20)
        reload(server, "ringkeeper.historyMb=1000\n")
        wait_for("the error says why the history is short", lambda: "older files were purged" in str(value(server, "/a", first)), 20)


def test_damage_and_a_restore_are_named():
    with running(1, "snapCount=40\nringkeeper.packJournal=false\n") as cluster:
        server = cluster[1]
        with server.connect() as client:
            client.create("/a")
            zxids = [client.set("/a", b"value-%03d" % number).mzxid for number in range(120)]
        folder = server.data / "ringkeeper"
        wait_for("a later snapshot", lambda: any(int(it.suffix[1:], 16) > zxids[70] for it in folder.glob("snapshot.*")), 20)
        segment = next(file for file in folder.glob("journal.*") if b"value-050" in file.read_bytes())
        with open(segment, "r+b") as file:
            file.seek(file.read().index(b"value-050"))
            file.write(b"damaged")
        listed = ask(server, "history", path="/a", limit=1000, login=SUPER)
        expect(segment.name in listed["known"]["caveats"][0] and len(listed["changes"]) == 120, listed["known"])
        same([value(server, "/a", zxids[number], SUPER) for number in (49, 119)], [b"value-049", b"value-119"])
        expect("RK2132" in str(value(server, "/a", zxids[50], SUPER)), "a state is never guessed")

        status, backup = http(server, "/commands/snapshot", SUPER)
        same((status, http(server, "/commands/restore", SUPER, backup)[0]), (200, 200))
        expect("by a restore" in str(value(server, "/a", zxids[119])), "the history begins anew")
        same(ask(server, "past", path="/a", at=int(time.time() * 1000) + 1)["znodes"][0]["stat"]["version"], 120)

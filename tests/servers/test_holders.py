"""A lock has one holder when an operator ends its session or restores a backup, and when its client has raised its timeout.

The times that are asserted are lower bounds, which a busy machine cannot break.
"""

import contextlib
import json
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from desk import SUPER, Desk
from fixture import Ensemble, Server, servers
from member import wait_for

from client import Client, SessionLost

EPHEMERAL = 1
TIMEOUT_MS = 6_000
LONG_MS = 600_000
SETTINGS = f"minSessionTimeout=2000\nmaxSessionTimeout={LONG_MS}\n"


@contextlib.contextmanager
def running(members: int | list[str], settings: str = "") -> Iterator[tuple[Ensemble, Desk]]:
    cluster = Ensemble(members, tick=1000, calm=True, settings=SETTINGS + settings + "leaderConnectDelayDuringRetryMs=1000\n")
    desk = Desk(cluster)
    desk.variables |= SUPER
    for member in cluster.members:
        member.settings += "ringkeeper.console=write\n"
    with cluster:
        yield cluster, desk


def leader_of(cluster: Ensemble) -> Server:
    return cluster.leader() if len(cluster.members) > 1 else cluster[1]


def post(member: Server, target: str, body: bytes | None = b"") -> int:
    """Returns the status. Without a body, the request is a GET."""
    headers = {"Authorization": "digest super:secret", "Content-Type": "application/json"}
    return servers.http_request(f"http://{member.admin}{target}", body, headers)[0]


class Holder:
    """Takes /lock, and then reads nothing, like a client that is cut off. It counts on the lock for two thirds of its timeout."""

    def __init__(self, member: Server, timeout_ms: int = TIMEOUT_MS) -> None:
        self.client = member.connect(timeout_ms=timeout_ms)
        self.session = hex(self.client.session)
        self.asked_at = time.monotonic()
        self.client.create("/lock", flags=EPHEMERAL)

    def check_replaced_through(self, member: Server) -> None:
        """Call as soon as the lock is reported to be free."""
        silence_ms = (time.monotonic() - self.asked_at) * 1000
        assert silence_ms >= self.client.timeout_ms * 2 / 3, f"the lock is free {silence_ms:.0f} ms after its holder's last request"
        with member.connect() as successor:
            successor.sync()
            successor.create("/lock", flags=EPHEMERAL)


@contextlib.contextmanager
def resisting(client: Client, members: list[Server]) -> Iterator[None]:
    """The client pings, and reconnects to one member after another. After the block, it must learn that its session has expired."""
    has_expired, is_over = threading.Event(), threading.Event()

    def resist() -> None:
        while not is_over.wait(0.05):
            try:
                client.ping()
            except OSError:
                members.append(members.pop(0))
                try:
                    client.connect(members[0].address, retry=False)
                except SessionLost:
                    return has_expired.set()
                except OSError:
                    pass

    thread = threading.Thread(target=resist)
    thread.start()
    try:
        yield
        assert has_expired.wait(60)
    finally:
        is_over.set()
        thread.join()


@pytest.mark.parametrize("size", [1, 3])
def test_every_way_to_end_a_session_waits_for_its_holder(size: int) -> None:
    with running(size) as (cluster, desk):
        leader = leader_of(cluster)
        home, asked = cluster.followers() if size > 1 else (leader, leader)
        holder = Holder(home)
        said = desk.run("end-session", holder.session, "--admin", asked.admin)
        holder.check_replaced_through(asked)
        assert "must have given up its locks: about 6 s" in said and "its ephemeral znode is deleted" in said, said
        history = desk.run("history", "/lock")
        assert history.count("super") == 1, history
        holder = Holder(leader)
        assert post(asked, f"/end-session?session={holder.session}") == 200
        holder.check_replaced_through(asked)


def test_the_admin_key_ends_a_session_and_a_refusal_announces_no_wait() -> None:
    with running(3) as (cluster, desk):
        for name in SUPER:
            del desk.variables[name]
        home, asked = cluster.followers()
        holder = Holder(home, LONG_MS)
        (home.data / "ringkeeper/admin-key").unlink()
        said = desk.run("end-session", holder.session, "--admin", home.admin, code=1)
        assert "only the super user" in said and "Waiting" not in said, said
        desk.run("end-session", holder.session, "--admin", asked.admin, "--now")
        with asked.connect() as client:
            client.sync()
            assert not client.exists("/lock")


def test_the_console_waits_beyond_its_usual_time_limit() -> None:
    with running(1) as (cluster, _):
        holder = Holder(cluster[1], timeout_ms=26_000)
        assert post(cluster[1], "/api/end-session", json.dumps({"session": holder.session}).encode()) == 200
        holder.check_replaced_through(cluster[1])


@pytest.mark.parametrize("size", [1, 3])
def test_nothing_waits_without_a_lock_or_with_now(size: int, tmp_path: Path) -> None:
    with running(size) as (cluster, desk):
        desk.run("backup", "save", tmp_path / "backup")
        member = cluster.followers()[0] if size > 1 else cluster[1]
        idle = member.connect(timeout_ms=LONG_MS)
        assert "Waiting" not in desk.run("end-session", hex(idle.session), "--admin", member.admin)
        assert "Waiting" not in desk.run("end-session", Holder(member, LONG_MS).session, "--now", "--admin", member.admin)
        member.connect(timeout_ms=LONG_MS)
        assert "locks" not in desk.run("backup", "restore", tmp_path / "backup", "--yes")
        Holder(member, LONG_MS)
        assert "locks" not in desk.run("backup", "restore", tmp_path / "backup", "--yes", "--now")


@pytest.mark.parametrize("size", [1, 3])
def test_a_restore_waits_for_its_holders(size: int, tmp_path: Path) -> None:
    with running(size) as (cluster, desk):
        desk.run("backup", "save", tmp_path / "backup")
        leader = leader_of(cluster)
        holder = Holder(cluster.followers()[0] if size > 1 else leader)
        said = desk.run("backup", "restore", tmp_path / "backup", "--yes", "--timeout", "5s")
        holder.check_replaced_through(leader)
        assert "disconnects 1 session with ephemeral znodes" in said, said
        with resisting(Holder(leader).client, list(cluster.members)):
            assert post(leader, "/commands/restore", (tmp_path / "backup").read_bytes()) == 200


@pytest.mark.parametrize("size", [1, 3])
def test_an_interrupted_restore_changes_nothing(size: int, tmp_path: Path) -> None:
    with running(size, "ringkeeper.adminOpenToWorld=true\n") as (cluster, desk):
        # The super user and the admin key are exempt from the rate limit.
        for name in SUPER:
            del desk.variables[name]
        for member in cluster.members:
            (member.data / "ringkeeper/admin-key").unlink()
        desk.run("backup", "save", tmp_path / "backup")
        leader = leader_of(cluster)
        holder = Holder(leader, LONG_MS).client
        holder.create("/later")
        command = desk.spawn("backup", "restore", tmp_path / "backup", "--yes")
        holder.link.settimeout(60)
        assert holder.link.recv(1) == b"", "the wait begins by disconnecting the holder"
        command.terminate()
        command.communicate()
        holder.connect(leader.address)
        assert holder.exists("/lock")
        holder.close()
        with leader.connect() as client:
            client.create("/lock", flags=EPHEMERAL)  # A waiting restore would end this session.
            assert client.exists("/later")
        # The cancelled attempt does not count for the rate limit.
        desk.run("backup", "restore", tmp_path / "backup", "--yes")


def test_a_caller_that_closes_its_side_learns_why_the_restore_is_cancelled(tmp_path: Path) -> None:
    with running(1) as (cluster, desk):
        desk.run("backup", "save", tmp_path / "backup")
        body, (host, port) = (tmp_path / "backup").read_bytes(), cluster[1].admin.split(":")
        head = f"POST /commands/restore HTTP/1.1\r\nHost: {host}\r\nAuthorization: digest super:secret\r\n"
        head += f"Content-Length: {len(body)}\r\n\r\n"
        holder = Holder(cluster[1], LONG_MS).client
        with socket.create_connection((host, int(port)), timeout=60) as link:
            link.sendall(head.encode() + body)
            link.shutdown(socket.SHUT_WR)
            assert b"keep the connection open" in link.makefile("rb").read()
        holder.close()


def test_the_holders_member_is_paused() -> None:
    with running(3) as (cluster, desk):
        leader, (home, _) = cluster.leader(), cluster.followers()
        holder = Holder(home)
        home.pause()
        desk.run("end-session", holder.session, "--admin", leader.admin)
        holder.check_replaced_through(leader)
        home.resume()


def test_the_holder_resists_and_the_asked_leader_dies() -> None:
    with running(3) as (cluster, desk):
        leader, followers = cluster.leader(), cluster.followers()
        holder = Holder(followers[0])
        with resisting(holder.client, list(followers)):
            command = desk.spawn("end-session", holder.session, "--admin", ",".join(it.admin for it in [leader, *followers]))
            wait_for("the wait begins", lambda: "ending a session" in leader.words, 30)
            leader.kill()
            said = command.communicate()[0]
            assert command.returncode == 0 and "its ephemeral znode is deleted" in said, said
        holder.check_replaced_through(followers[1])


def raise_timeout(member: Server) -> Holder:
    holder = Holder(member, timeout_ms=3_000)
    holder.client.timeout_ms = LONG_MS
    holder.client.connect(member.address)
    assert holder.client.timeout_ms == LONG_MS
    return holder


def check_lock_outlives_a_short_session(member: Server) -> None:
    """A session that is opened now, with more than the holder's first timeout, expires first."""
    with member.connect() as witness:
        member.connect(timeout_ms=5_000).create("/short", flags=EPHEMERAL)
        witness.sync()
        wait_for("the short session expires", lambda: not witness.exists("/short"), 60)
        assert witness.exists("/lock"), "the raised timeout is forgotten"


@pytest.mark.parametrize("size", [1, 3])
def test_a_raised_timeout_survives_restarts_and_snapshots(size: int) -> None:
    with running(size) as (cluster, _):
        raise_timeout(cluster.followers()[0] if size > 1 else cluster[1])
        for has_snapshots in (False, True):
            for member in cluster.members:
                assert not has_snapshots or post(member, "/commands/snapshot?streaming=false", None) == 200
            for member in cluster.members:
                member.kill()
            for member in cluster.members:
                member.launch()
            cluster.settle()
            check_lock_outlives_a_short_session(cluster[1])


def test_a_raised_timeout_reaches_an_empty_member() -> None:
    with running(3) as (cluster, _):
        raise_timeout(cluster.leader())
        empty = cluster.followers()[0]
        empty.stop()
        empty.empty()
        empty.launch()
        cluster.settle()
        wait_for("the member leads", lambda: post(cluster.leader(), f"/handover?to={empty.sid}") == 200, 30)
        check_lock_outlives_a_short_session(empty)


def test_beside_apache() -> None:
    with running(["ringkeeper", "ringkeeper", "apache39"]) as (cluster, desk):
        ours, apache = cluster[1], cluster[3]
        cluster.lead("ringkeeper")
        holder = Holder(apache)
        with resisting(holder.client, [apache]):
            desk.run("end-session", holder.session, "--admin", ours.admin)
        holder.check_replaced_through(ours)
        holder = raise_timeout(apache)
        holder.client.drop()
        cluster.lead("apache39")
        check_lock_outlives_a_short_session(ours)
        # An Apache leader can neither keep a client out nor log a raised timeout.
        assert "--now" in desk.run("end-session", holder.session, "--admin", ours.admin, code=1)
        desk.run("end-session", holder.session, "--admin", ours.admin, "--now")
        with ours.connect(timeout_ms=10_000) as client:
            client.timeout_ms = LONG_MS
            client.connect(ours.address)
            assert client.timeout_ms == 10_000
        cluster.check_same()

"""The commands snapshot and restore."""

import contextlib
import signal
import subprocess
import threading
import time
from functools import partial

from kazoo.exceptions import KazooException
from kazoo.security import make_acl, make_digest_acl
from lib import servers
from rig import APACHES_RULE, NO_RATE_LIMIT, Server, ensemble, serving, until


def fill(client, top, count=20):
    client.create(top, None, acl=[make_digest_acl("ann", "word", all=True), make_acl("world", "anyone", all=True)])
    for made in [client.create_async(f"{top}/é-", bytes([at]) * 1500 * at, sequence=True) for at in range(count)]:
        made.get()
    client.set(top, b"changed")


def tree(server):
    """Data, ACL and stat of every znode that clients have made."""
    def below(path):
        for child in [f"{path}/{name}" for name in client.get_children(path or "/") if name != "zookeeper"]:
            yield child, (client.get(child), client.get_acls(child)[0])
            yield from below(child)
    with server.client() as client:
        return dict(below(""))


def snapshot(server, **options):
    answer = server.command("snapshot", auth="ip", **options)
    assert (answer.status, answer.headers["Content-Type"]) == (200, "application/octet-stream"), answer
    assert int(answer.headers["snapshot_size"]) == len(answer.body)
    return answer.body, int(answer.headers["last_zxid"], 16)


def restore(server, backup, **options):
    return server.command("restore", backup, "ip", headers={"Content-Type": "application/octet-stream"}, **options)


def crash(members):
    for member in members:
        member.kill(signal.SIGKILL)
    for member in members:
        member.launch()


@contextlib.contextmanager
def writing(server):
    """A client writes all the time, until its session has ended."""
    def write():
        while "LOST" not in states:
            with contextlib.suppress(KazooException):
                client.set("/", b"load")
    with server.client() as client:
        states = []
        client.add_listener(states.append)
        threading.Thread(target=write, daemon=True).start()
        yield
        until("the writer's session has expired", lambda: "LOST" in states)


def test_a_backup_goes_from_apache_to_ringkeeper_and_back():
    with Server(target="apache39") as theirs, Server("ringkeeper.shards=2\n" + APACHES_RULE) as ours:
        for source, target in (theirs, ours), (ours, theirs):
            with source.client() as client:
                fill(client, f"/{source.target}")
            backup, zxid = snapshot(source, has_key=False)
            assert restore(target, backup, has_key=False).json == {"last_zxid": zxid, "command": "restore", "error": None}
            assert tree(target) == tree(source)
        assert len(tree(theirs)) == 42
        assert [restore(server, b"again", has_key=False).status for server in (theirs, ours)] == [429, 429]
        assert ours.command("snapshot", auth="ip", has_key=False).status == 429
        counted = ours.scrape()
        assert [counted[name] for name in ("restore_rate_limited_count", "snapshot_rate_limited_count", "restore_time_count")] == [1, 1, 1]


def test_a_restore_ends_sessions_and_survives_a_crash_and_a_bad_one_changes_nothing():
    with Server(NO_RATE_LIMIT) as server:
        with server.client() as client:
            fill(client, "/kept")
            kept = tree(server)
            client.create("/lock", ephemeral=True)
            backup, _ = snapshot(server)
            last = client.create("/later", include_data=True)[1].czxid
            before = tree(server)
            for bad in b"nonsense", backup[:-5], backup[:9000], backup[:9000] + b"?" + backup[9001:], backup + b"more":
                answer = restore(server, bad)
                assert answer.status == 400 and "Nothing was changed" in answer.json["error"], answer
            assert restore(server, b"").status == 400
            assert tree(server) == before and server.scrape()["restore_error_count"] == 5
        with writing(server):
            assert restore(server, backup).json["last_zxid"] > last
        assert tree(server) == kept
        with server.client() as client:
            client.create("/later")
        assert restore(server, backup).status == 200
        crash([server])
        server.wait_until_serving()
        assert tree(server) == kept


def test_refusals_leave_the_rate_limit_alone_until_they_are_many():
    limited = partial(restore, has_key=False)
    with Server(APACHES_RULE) as server:
        backup, _ = snapshot(server)
        assert server.command("restore", backup).status == 401
        assert [limited(server, bad).status for bad in (b"", backup[:-5], backup, backup)] == [400, 400, 200, 429]
    with Server(APACHES_RULE) as server:
        assert [limited(server, b"nonsense").status for _ in range(6)] == [400] * 6
        assert "in a row have failed" in until("the command rests", lambda: (it := limited(server, b"x")).status == 429 and it.json["error"])
        until("a good file is taken", lambda: limited(server, backup).status == 200)


def test_the_admin_key_is_not_rate_limited_and_leaves_the_limit_to_others():
    with Server(APACHES_RULE) as server:
        statuses = [server.command("snapshot", auth="ip", has_key=it).status for it in (True, True, False, False, True)]
        assert statuses == [200, 200, 200, 429, 200]


def test_the_commands_can_be_switched_off():
    with Server("admin.snapshot.enabled=false\nadmin.restore.enabled=false\n") as server:
        assert (server.command("snapshot", auth="ip").status, restore(server, b"x").status) == (503, 503)
        assert server.ask("/backup/transactions?after=0x0", auth="ip").status == 503


def test_a_leader_restores_the_backup_of_another_ensemble_for_all_members():
    config = f"{NO_RATE_LIMIT}reconfigEnabled=true\n"
    with ensemble(2, config=config) as members:
        for member in members:
            member.kill(signal.SIGKILL)
        for member in members:
            (member.directory / "data/ringkeeper/acceptedEpoch").write_text("40")
            member.launch()
        leader, follower = serving(members)
        snapshot(leader)  # of an epoch without a transaction
        with follower.client() as client:
            fill(client, "/kept")
        kept, (backup, zxid) = tree(follower), snapshot(follower)
        assert zxid >> 32 > 40
    with ensemble(3, 1, config) as members:
        leader, follower, absent, _ = serving(members)
        with absent.client() as client:
            client.create("/dropped")
            listed = client.get("/zookeeper/config")[0]
        absent.kill(signal.SIGKILL)
        assert restore(follower, b"x").status == 409
        with writing(leader), writing(follower):
            # A leader that is held up for a second gives up, and says so.
            attempt = lambda: restore(serving([leader, follower])[0], backup).json.get("last_zxid")
            assert until("the backup is restored", attempt) > zxid
        absent.launch()
        assert all(tree(member) == kept for member in serving(members))
        crash(members)
        for member in serving(members):
            with member.client() as client:
                assert tree(member) == kept and client.get("/zookeeper/config")[0] == listed


def test_members_agree_when_the_leader_dies_in_a_restore():
    outcomes = []
    with ensemble(3, config=NO_RATE_LIMIT) as members:
        with members[0].client() as client:
            fill(client, "/kept", 5)
        kept, (backup, _) = tree(members[0]), snapshot(members[0])
        for step in b"RK5002", b"snapshot written", b"data was replaced", b"synchronizing a learner", b"leading: a quorum":
            leader, *others = serving(members)
            with leader.client() as client:
                client.create("/later", sequence=True)
            before, answers = tree(leader), []

            def send():
                with contextlib.suppress(Exception):
                    answers.append(restore(leader, backup).status)
            with open(leader.log, "rb") as log:
                log.read()
                sender = threading.Thread(target=send)
                sender.start()
                while step not in log.read() and sender.is_alive():
                    sender.join(0.0002)
            leader.kill(signal.SIGKILL)
            sender.join()
            decided = tree(until("another member leads", lambda: [it for it in others if it.role() == "leader"])[0])
            assert decided == kept or (decided == before and answers != [200]), step
            leader.launch()
            assert all(tree(member) == decided for member in serving(members)), step
            outcomes.append("backup" if decided == kept else "old")
    return " ".join(outcomes)


def test_a_refused_snapshot_is_a_warning_until_one_is_served():
    def run(server, *words):
        ports = "--server", f"127.0.0.1:{server.port}", "--admin", f"127.0.0.1:{server.admin}"
        return subprocess.run([servers.ringkeeper_binary(), *words, *ports], capture_output=True)

    def warns(server):
        status = run(server, "status")
        assert status.returncode == 0, status
        return status.stdout.count(b"has refused a request for a snapshot")

    def logged(server):
        return [line for line in server.log.read_text().splitlines() if "RK5005" in line]

    with Server(APACHES_RULE) as server:
        snapshot(server, has_key=False)
        assert server.command("restore", b"x").status == 401 and not warns(server)
        refusals = [("no valid login", {}), ("ran too recently", {"auth": "ip", "has_key": False}),
                    ("unknown host name", {"headers": {"Host": "forged.invalid"}}), ("takes GET", {"method": "POST"})]
        for cause, options in refusals:
            assert server.command("snap?forged", **options).status > 400
            assert warns(server) == 1
            until(cause, lambda cause=cause: any(cause in line and "WARN" in line for line in logged(server)))
            snapshot(server)
            assert not warns(server)
        began = time.monotonic()
        for _ in range(200):
            server.command("snapshot")
        assert len(logged(server)) <= 5 * (2 + (time.monotonic() - began) // 60) and "forged" not in "".join(logged(server))
    with Server("admin.snapshot.enabled=false\n") as server:
        assert run(server, "backup", "save", "-").returncode == 1 and not warns(server)
        assert server.command("snapshot", auth="ip").status == 503 and warns(server)
        until("the log has the cause", lambda: ["admin.snapshot.enabled" in line for line in logged(server)] == [True])

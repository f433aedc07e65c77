"""History, undo and backup on the day they are needed, on the `real` data."""

import contextlib
import json
import shlex
import shutil
import signal
import socket
import subprocess
import threading
import time
from http.client import HTTPConnection

import pytest
from desk import SUPER, Desk, admin_key, http, metric
from fixture import datasets, wait_for
from polling import readable
from relay import Relay

from client import Refused, wire

# The `real` tree takes about 160 MiB.
TIGHT = "ringkeeper.treeMemoryMb=200\nringkeeper.shards=1\n"


@pytest.fixture
def operated(ensemble):
    def make(voters=1, start=True, **options):
        desk = Desk(made := ensemble(voters, start=False, **options))
        return desk, made.__enter__() if start else made

    return make


@contextlib.contextmanager
def following(desk, directory, *words):
    with desk.spawn("backup", "save", "--follow", directory, *words, env=SUPER) as process:
        try:
            assert any("following" in line for line in process.stdout)
            yield process
        finally:
            process.kill()


def wait_until_saved(desk, directory, path):
    wait_for(f"the backup has {path}", lambda: f"\t{path}\t" in desk.run("history", path, "--data-dir", directory, code=None), 90)


def delete_queue(client):
    for first in range(0, 100_000, 1000):
        client.multi(*((wire.DELETE, wire.path_version(f"/queue/entry-{it:010}")) for it in range(first, first + 1000)))
    client.delete("/queue")


def children(member, path):
    with member.connect() as client:
        client.sync()
        return (found := client.exists(path)) and found.children


def wait_until_noted(member, zxid):
    note = member.data / "ringkeeper/history/committed"
    wait_for("the commit is noted", lambda: note.exists() and int.from_bytes(note.read_bytes()[16:24], "little") >= zxid, 60)


def test_undo_brings_a_large_deletion_back_into_a_busy_tree_and_goes_on_after_a_kill(operated):
    desk, one = operated(data="real", settings=TIGHT)
    done = threading.Event()

    def work():
        with one[1].connect() as client:
            while not done.wait(0.005):
                client.set("/tables/t1/part-1", b"busy")

    with one[1].connect(40_000) as client:
        (worker := threading.Thread(target=work, daemon=True)).start()
        wait_for("the application is busy", lambda: client.exists("/tables/t1/part-1").version > 10, 60)
        delete_queue(client)
        first = desk.spawn("undo", "/", "--op", "delete", "--yes")
        threading.Thread(target=first.communicate).start()
        wait_for("the undo writes", lambda: client.exists("/queue"), 120, 0.002)
        first.kill()
        client.create("/queue/new")
        client.set(f"/queue/entry-{0:010}", b"newer")
    assert "changed 1 value at or below /queue/entry" in desk.run("undo", "/", "--yes", code=9)
    assert "deleted 100001 znodes at or below /queue" in desk.run("undo", "/", "--op", "delete", "--yes")
    done.set()
    worker.join()
    with one[1].connect() as client:
        paths = [f"/queue/entry-{0:010}", f"/queue/entry-{99_999:010}", "/tables/t1/part-1"]
        assert (client.exists("/queue").children, [client.get(it)[0] for it in paths]) == (100_001, [b"newer", b"entry", b"busy"])
        client.set("/tables", b"wrong")
        client.create("/tables/new")
        session = hex(client.create("/tables/lock", flags=1)[1].owner)
    assert "0 created, 1 changed, 0 deleted" in desk.run("undo", "/tables", "--session", session, "--op", "setData", "--yes")


@pytest.mark.parametrize("has_quota", [False, True])
def test_an_undo_frees_the_room_that_it_needs(operated, has_quota):
    desk, one = operated(data="real", settings=f"{TIGHT}enforceQuota=true\n")
    with one[1].connect(40_000) as client:
        if has_quota:
            client.create("/zookeeper/quota/values")
            client.create("/zookeeper/quota/values/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=101")
            client.create("/zookeeper/quota/values/zookeeper_stats", b"count=0,bytes=0")
        then, names = client.set("/", b"").mzxid, sorted(client.children("/values"))
        for number in range(5):
            client.delete(f"/values/v{number}")
        with pytest.raises(Refused):
            for number in range(6 if has_quota else 1000):
                client.create(f"/values/junk{number}", bytes(500_000))
        assert "that free space" in desk.run("undo", "/values", "--to", hex(then), "--yes")
        assert sorted(client.children("/values")) == names


def test_readers_that_stall_hold_little_memory_and_keep_no_super_user_out(operated):
    desk, one = operated(data="real", settings=TIGHT)
    server = one[1]
    assert http(server, "/api/past?path=/values&at=now")[0] == 400
    before = metric(server, "process_resident_memory_bytes")
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            link = stack.enter_context(socket.create_connection(server.admin.split(":")))
            link.sendall(b"GET /api/past?path=/values&at=now&format=records HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert desk.run("shell", "ls", "/queue", "--at", "now", env=SUPER).count("entry-") == 100_000
        assert metric(server, "process_resident_memory_bytes") - before < 200 << 20


def test_the_past_survives_a_snapshot_on_every_member_and_the_others_fill_each_gap(operated):
    desk, three = operated(3, data="real", settings="forceSnapshotSync=true\n")
    with three.leader().connect() as client:
        then = client.create("/secret", b"closed later")[1].czxid
        client.create("/missed")
        for number in range(1000):
            client.delete(f"/tables/t7/part-{number}")
        last, missed = client.set("/", b"").mzxid, []
    for member in three.members:
        wait_until_noted(member, last)
        member.stop()
        others = [it for it in three.members if it is not member]
        three.wait_serving(others, 120)
        with others[0].connect() as client:
            missed.append(last := client.set("/missed", b"by %d" % member.sid).mzxid)
            if member.sid == 1:
                client.ask(wire.SET_ACL, "/secret", wire.set_acl("/secret", [(31, "digest", "ann:hash")]))
                client.delete("/secret")
            client.set("/", b"")
        wait_until_noted(others[0], last)
        member.restart()
    for member in three.members:
        answers = [http(member, f"/api/past?path={path}&at={then:#x}") for path in ("/tables/t7/part-0", "/secret")]
        assert [status for status, _ in answers] == [200, 403], answers
        assert json.loads(http(member, "/api/history?path=/missed")[1])["known"]["gaps"]
    assert desk.run("history", "/missed").count("setData") == 3
    assert all(f"by {at + 1}" in desk.run("shell", "cat", "/missed", "--at", hex(zxid)) for at, zxid in enumerate(missed))
    desk.run("undo", "/tables/t7", "--to", hex(then), "--yes")
    assert children(three[1], "/tables/t7") == 1000
    three[1].settings += "ringkeeper.historyHours=0\n"
    three[1].write_configuration()
    three[1].process.send_signal(signal.SIGHUP)
    wait_for("the earlier files go", lambda: not list(three[1].data.glob("ringkeeper/earlier/*")), 30)


class WithoutHistory(Relay):
    """Stands before the member's admin port. A request for the history ends the connection, and with `dies` the port as well."""

    def __init__(self, member, dies=False):
        self.dies = dies
        super().__init__(int(member.admin.partition(":")[2]))

    def on_request(self, data):
        if data.startswith(b"GET /api/"):
            if self.dies:
                self.close()
            raise ConnectionError


# What a caller gets before its connection ends. `None`: the request stays unread, which resets the connection.
FAILURES = {
    "reset": None,
    "closed": b"",
    "truncated": b'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 700\r\n\r\n{"ensemble":',
    "bad gateway": b"HTTP/1.1 502 Bad Gateway\r\n\r\n",
}


class FailsOnce(WithoutHistory):
    def __init__(self, member, failure):
        self.answer, self.has_failed = FAILURES[failure], threading.Lock()
        super().__init__(member)

    def serve(self, client):
        if not self.has_failed.acquire(blocking=False):
            return super().serve(client)
        readable(client)
        if self.answer is not None:
            client.recv(1 << 16)
            client.sendall(self.answer)


@pytest.mark.parametrize("failure", FAILURES)
def test_a_member_that_failed_its_first_probe_still_names_the_others(operated, failure):
    desk, three = operated(3, start=False)
    three[1].settings += f"ringkeeper.consoleMembers=2={three[2].admin},3={three[3].admin}\n"
    three.__enter__()
    with three.leader().connect() as client:
        created = client.create("/app")[1].czxid
    for member in three.members:
        wait_until_noted(member, created)
    assert "create" in desk.run("history", "/app", "--admin", FailsOnce(three[1], failure).address)


@pytest.mark.parametrize("failure", ["closed", "truncated", "bad gateway"])
def test_a_continuous_backup_begins_after_one_broken_answer(operated, tmp_path, failure):
    desk, one = operated()
    with following(desk, tmp_path / "backup", "--admin", FailsOnce(one[1], failure).address):
        desk.run("shell", "create", "/app")
        wait_until_saved(desk, tmp_path / "backup", "/app")


def test_an_undo_asks_the_others_when_its_member_dies(operated):
    desk, three = operated(3)
    desk.run("shell", "create", "/app", "value")
    desk.run("shell", "rm", "/app")
    first = WithoutHistory(three[1], dies=True)
    admin = f"{first.address},{three[2].admin},{three[3].admin}"
    assert "1 created" in desk.run("undo", "/app", "--yes", "--admin", admin)
    assert first.is_closed, "the first member was asked"


def test_an_undo_does_not_believe_a_member_that_is_cut_off(operated):
    desk, three = operated(3, data="real")
    leader, lonely = three.leader(), three.followers()[0]
    with leader.connect() as client:
        wait_until_noted(lonely, client.create("/app")[1].czxid)
        lonely.stop()
        lonely.misled = {leader.sid: lonely.admin.split(":")[1]}
        lonely.launch()
        moment = client.create("/app/order")[1].ctime
        time.sleep(0.01)
        client.create("/app/wrong")
    wait_for("it tells its past", lambda: "no leader" in desk.run("history", "/app", "--admin", lonely.admin, code=None), 60)
    undo = ["undo", "/app", "--to", moment, "--yes", "--server", leader.where, "--admin"]
    assert "nothing was changed" in desk.run(*undo, lonely.admin, code=9)
    assert "0 created, 0 changed, 1 deleted" in desk.run(*undo, f"{lonely.admin},{leader.admin}")


def test_no_command_mixes_two_ensembles_or_restores_what_does_not_fit(operated, tmp_path):
    desk, production = operated(data="real", settings="ringkeeper.consoleName=Production\n")
    other, staging = operated(settings="ringkeeper.treeMemoryMb=64\n")
    large, small = tmp_path / "large", tmp_path / "small"
    desk.run("backup", "save", large)
    for _ in range(2):
        other.run("backup", "save", small, env=SUPER)
        other.run("backup", "restore", small, "--yes", env=SUPER)
    for flag in "--dry-run", "--yes":
        said = other.run("backup", "restore", large, flag, code=1)
        assert all(it in said for it in ('"Production"', "from another ensemble", "ringkeeper.treeMemoryMb")), said
    with contextlib.suppress(OSError):
        assert http(staging[1], "/commands/restore", large.read_bytes())[0] == 400
    wait_for("the server refuses it, too", lambda: "the backup needs at least" in staging[1].words, 30)

    desk.run("profile", "set", "staging", "--server", other.server, "--admin", other.admin)
    for words in ["backup", "restore", small], ["undo", "/queue"], ["shell", "rm", "-r", "/queue"]:
        said = desk.run(*words, "--yes", "--profile", "staging", code=2)
        assert desk.server in said and other.server in said or desk.admin in said and other.admin in said
    assert "another ensemble" in desk.run("backup", "save", small, "--server", other.server, code=1)
    with following(other, tmp_path / "followed"):
        staging[1].stop()
    assert "--follow a new directory" in desk.run("backup", "save", "--follow", tmp_path / "followed", code=1)
    assert "nothing was saved for" in other.run("backup", "save", "--follow", tmp_path / "followed", "--give-up", "1s", code=1)
    assert "may belong to another ensemble" in desk.run("backup", "restore", small, "--yes", "--server", other.server, code=1)
    assert children(production[1], "/queue") == 100_000


def test_all_machines_are_lost(operated, tmp_path):
    desk, lost = operated(3, data="real", settings="reconfigEnabled=true\n")
    with following(desk, tmp_path), lost.leader().connect() as client:
        client.create("/lock", flags=1)
        delete_queue(client)
        last = client.create("/last")[1].czxid
        wait_until_saved(desk, tmp_path, "/last")
        assert "The newest backup is" in desk.run("status", code=None)
    for member in lost.members:
        member.kill()
    listed = desk.run("history", f"/queue/entry-{0:010}", "--data-dir", tmp_path).splitlines()
    before = "before " + next(line.split("\t")[1] for line in listed if "\tdelete\t" in line)
    assert "/last" in desk.run("inspect", tmp_path, "--transactions")
    assert "entry" in desk.run("shell", "cat", f"/queue/entry-{7:010}", "--at", before, "--data-dir", tmp_path)

    desk, new = operated(3, start=False, settings="reconfigEnabled=true\n")
    for member in new.members[:2]:
        desk.run("backup", "restore", tmp_path, "--at", before, "--data-dir", member.write_configuration())
    assert "has used this directory" in desk.run("backup", "restore", tmp_path, "--data-dir", new[1].data, code=1)
    new.__enter__()
    assert [children(member, "/queue") for member in new.members] == [100_000] * 3
    with new[3].connect() as client:
        assert client.create("/lock")[1].czxid > last and str(new[1].quorum_port).encode() in client.get("/zookeeper/config")[0]
    new.check_digests()


def test_only_a_backup_that_follows_gets_a_forgotten_path_and_its_age_outlives_a_restart(operated, tmp_path):
    desk, one = operated(data="real", settings="ringkeeper.historyForget=/keys\n")
    server = one[1]
    assert metric(server, "ringkeeper_backup_age_seconds") == -1
    with following(desk, tmp_path), server.connect() as client:
        zxid = client.create("/keys", b"a secret")[1].czxid
        client.delete("/keys")
        wait_until_saved(desk, tmp_path, "/keys")
    status, answer = http(server, f"/backup/transactions?after={zxid - 1:#x}")
    assert status == 410 and b"a secret" not in answer
    wait_for("the time is noted", (note := server.data / "ringkeeper/history/backups").exists, 30)
    server.stop()
    note.write_text(f"{int(time.time() - 1000) * 1000}\n" * 2)
    server.restart()
    wait_for("the age is known", lambda: metric(server, "ringkeeper_followed_backup_age_seconds") >= 1000, 30)
    assert "has fetched nothing for" in desk.run("status") and metric(server, "ringkeeper_history_reach_seconds") > 0


def test_a_following_backup_takes_up_a_new_authority(operated, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    stores = f"ssl.quorum.keyStore.location={old}/localhost.pem\nssl.quorum.trustStore.location={old}/authority.pem\n"
    desk, one = operated(start=False, data="real", settings=f"admin.forceHttps=true\n{stores}")
    del desk.variables["RINGKEEPER_SERVER"]
    for folder in old, new:
        desk.run("cert", folder, "localhost,127.0.0.1")
    one.__enter__()
    with following(desk, tmp_path / "backup", "--trust-store", old / "authority.pem"):
        for name in "authority.pem", "localhost.pem":
            (new / name).replace(old / name)
        one[1].restart()
        with one[1].connect() as client:
            client.create("/later")
        wait_until_saved(desk, tmp_path / "backup", "/later")


@contextlib.contextmanager
def small_disk(member, mib):
    member.data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", member.data], check=True)
    try:
        yield
    finally:
        member.kill()
        subprocess.run(["umount", "-l", member.data])


def write_until(client, is_done):
    wait_for("the disk fills", lambda: client.set("/", bytes(1_000_000)) and is_done(), 300, 0)


@pytest.mark.system
def test_the_purge_ends_its_warning_and_keeps_the_history_and_makes_room_for_a_restore(operated, tmp_path):
    desk, one = operated(start=False, settings="snapCount=40\n")
    with small_disk(server := one[1], 1600):
        datasets.copy("real", "ringkeeper", server.data)
        with one.__enter__()[1].connect(40_000) as client:
            write_until(client, lambda: metric(server, "ringkeeper_disk_purges"))
        wait_for("the warning ends", lambda: metric(server, "ringkeeper_disk_low") == 0, 120)
        with server.connect() as client:
            client.delete("/values/v2")
        desk.run("backup", "save", tmp_path / "backup")
        server.restart()
        assert "no login" in desk.run("history", "/values/v2", "--last", 1)
    desk, one = operated(start=False, settings="snapCount=40\n")
    with small_disk(server := one[1], 400):
        with one.__enter__()[1].connect(40_000) as client:
            # The backup does not fit, but the server has not begun to purge by itself.
            write_until(client, lambda: shutil.disk_usage(server.data).free < 120 << 20)
            assert not metric(server, "ringkeeper_disk_purges")
        desk.run("backup", "restore", tmp_path / "backup", "--yes")
        assert children(server, "/queue") == 100_000 and metric(server, "ringkeeper_disk_purges")


@pytest.mark.system
def test_the_room_for_a_snapshot_includes_its_acls(operated):
    _, one = operated(start=False, prealloc=65536)
    with small_disk(server := one[1], 100), one.__enter__()[1].connect(40_000) as client:
        for first in range(0, 20_000, 500):
            lists = {it: [(31, "digest", f"{user}.{it}:{'A' * 48}") for user in range(16)] for it in range(first, first + 500)}
            client.multi(*((wire.CREATE, wire.create(f"/{it}", b"", acl)) for it, acl in lists.items()))
        for _ in range(2000):
            client.set("/", bytes(100_000))
        assert metric(server, "ringkeeper_disk_purges") > 0


def test_one_prepared_member_leaves_the_intact_ones_alone(operated, tmp_path):
    desk, three = operated(3)
    identities = [it.data / "ringkeeper/identity" for it in three.members]
    wait_for("the identity is agreed", lambda: all("agreed=true" in it.read_text() for it in identities), 30)
    desk.run("backup", "save", tmp_path / "backup", env=SUPER)
    with three[2].connect() as client:
        client.load("/later", 100)
    three.settle()
    for member in three.members:
        member.kill()
    three[1].empty()
    desk.run("backup", "restore", tmp_path / "backup", "--data-dir", three[1].write_configuration())
    three[1].launch()
    three[2].launch()
    wait_for("the two have met", lambda: "RK3207" in three[2].words or three[2].status(), 30)
    three[3].launch()
    three.wait_serving(three.members[1:])
    assert children(three[2], "/later") and not three[1].status()
    said = desk.run("status", code=3)
    assert "has the data of another ensemble" in said and "explain RK3207" in " ".join(said.split())
    three[1].stop()
    (three[1].data / "ringkeeper").rename(tmp_path / "prepared")
    three[1].restart()
    assert children(three[1], "/later")


def test_a_subtree_is_restored_while_the_named_admin_port_is_down(operated, tmp_path):
    desk, three = operated(3)
    with three[1].connect() as client:
        client.create("/app", b"saved")
        desk.run("backup", "save", tmp_path / "backup", "--admin", three[1].admin, env=SUPER)
        client.delete("/app")
    three[1].stop()
    three.settle()
    desk.run("backup", "restore", tmp_path / "backup", "--path", "/app", "--yes", "--admin", three[1].admin)
    with three[2].connect() as client:
        assert client.get("/app")[0] == b"saved"


def test_an_undo_mends_recreated_parents_and_names_the_command_for_what_differs(operated):
    desk, one = operated()
    with one[1].connect() as culprit, one[1].connect() as application:
        paths = ["/shop", "/shop/next id", "/shop/stock"]
        for path in paths:
            application.create(path, b"1000")
        culprit.delete("/shop/stock")
        application.set("/shop/next id", b"2000")
        culprit.delete("/shop/next id")
        culprit.delete("/shop")
        application.create("/shop")
        application.create("/shop/next id", b"1")
        said = desk.run("undo", "/shop", "--op", "delete", "--yes", code=9)
        assert [application.get(it)[0] for it in paths] == [b"1000", b"1", b"1000"]
        desk.run(*shlex.split(said.split("To overwrite it: ringkeeper")[1].splitlines()[0]), "--yes")
        assert application.get("/shop/next id")[0] == b"2000"


@pytest.mark.parametrize("count", [1, 3])
def test_no_restore_issues_a_zxid_again(operated, tmp_path, count):
    desk, servers = operated(count)
    desk.run("backup", "save", tmp_path / "backup")
    seen = 0
    for is_online in False, False, True, True, False:
        for member in servers.members:
            member.stop()
        for member in servers.members:
            shutil.rmtree(member.data / "ringkeeper")
            if not is_online:
                desk.run("backup", "restore", tmp_path / "backup", "--data-dir", member.data)
        for member in servers.members:
            member.launch()
        desk.run("status", "--wait", "60")
        if is_online:
            desk.run("backup", "restore", tmp_path / "backup", "--yes")
        desk.run("status", "--wait", "60")
        with servers[1].connect() as client:
            assert client.set("/", b"").mzxid > seen
            seen = [client.set("/", b"").mzxid for _ in range(20)][-1]


@pytest.mark.parametrize("setting", ["historyHours=0", "historyForget=/clés"])
def test_the_route_for_backups_hides_what_the_history_hides(operated, setting):
    _, one = operated(settings=f"ringkeeper.{setting}\n")
    with one[1].connect() as client:
        zxid = client.create("/clés", b"secret")[1].czxid
    assert [http(one[1], f"/backup/transactions?after={zxid - 1:#x}{claim}")[0] for claim in ("", "&has=0")] == [410, 410]


def test_a_snapshot_gives_the_checksum_of_its_last_record_but_not_the_record(operated):
    _, one = operated(settings="ringkeeper.historyHours=0\n")

    def checksum():
        with contextlib.closing(HTTPConnection(one[1].admin)) as port:
            port.request("GET", f"{route}&checksum=true", headers=admin_key(one[1].data))
            answer = port.getresponse()
            assert (answer.status, answer.read()) == (200, b"")
            return answer.getheader("checksum")

    with one[1].connect() as client:
        route = f"/backup/transactions?after={client.create('/secret-name')[1].czxid:#x}"
        client.delete("/secret-name")
        assert checksum() is None
        assert http(one[1], "/commands/snapshot")[0] == 200
        assert http(one[1], route)[0] == 410
        status, body = http(one[1], f"{route}&has={checksum()}")
        assert status == 200 and b"secret" not in body


@pytest.mark.parametrize("has_only_its_snapshot", [False, True])
def test_a_backup_follows_through_a_restart_without_a_history(operated, tmp_path, has_only_its_snapshot):
    desk, one = operated(settings="ringkeeper.historyHours=0\n")
    one[1].connect().create("/first")  # Its session stays open, so that the last transaction is a hidden one.
    with following(desk, tmp_path) as backup:
        if not has_only_its_snapshot:
            desk.run("shell", "create", "/before")
            wait_until_saved(desk, tmp_path, "/before")
        backup.send_signal(signal.SIGSTOP)
        one[1].restart()
        desk.run("shell", "create", "/meanwhile")
        backup.send_signal(signal.SIGCONT)
        wait_until_saved(desk, tmp_path, "/meanwhile")
    assert "gap" not in desk.run("backup", "verify", tmp_path)


def test_a_rotated_backup_warns_of_large_zxids_and_fills_an_empty_namesake(operated, tmp_path):
    desk, _ = operated()
    for path in "/app", "/app/a":
        desk.run("shell", "create", path, "value")
    desk.run("backup", "save", tmp_path / "new/backups", "--rotate", 2)
    [file] = (tmp_path / "new/backups").iterdir()
    for place in [], ["--data-dir", tmp_path / "data"]:
        assert ("2^53" in desk.run("backup", "restore", file, "--dry-run", *place)) == bool(place), "its own ensemble keeps small zxids"
    desk.run("shell", "rm", "-r", "/app", "--yes")
    desk.run("shell", "create", "--container", "/app")
    assert "Left out: /app" in desk.run("backup", "restore", file, "--path", "/app", "--only-missing", "--yes")
    assert "/app: it was created again with another type" in desk.run("undo", "/app", "--op", "delete", "--yes", code=9)


def test_the_checks_answer_in_json(operated, tmp_path):
    desk, three = operated(3)
    desk.run("backup", "save", backup := tmp_path / "backup")

    def answers(code, *wait):
        commands = ["health", three[1].cfg, *wait[::2]], ["ok-to-stop", 2, *wait], ["backup", "verify", backup]
        return [json.loads(line) for words in commands for line in desk.run(*words, "--json", code=code).splitlines() if line[:1] == "{"]

    health, stop, verify = answers(0, "--wait", "--timeout", "60")
    assert health["ok"] and stop == {"ok": True, "stopping": [2], "in_step": [1, 3]} and verify["znodes"] > 0
    three[1].stop()
    backup.write_bytes(b"junk")
    assert [(set(it) - {"hint"}, it["code"][:2], "[RK" in it["error"]) for it in answers(1)] == [({"ok", "error", "code"}, "RK", False)] * 3

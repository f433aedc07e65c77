"""`ringkeeper backup`, and the paths that it uses."""

import contextlib
import gzip
import os
import pty
import re
import resource
import signal
import socket
import struct
import subprocess
import tempfile
import time
import zlib
from datetime import datetime
from pathlib import Path

from backups import fill, tree
from kazoo.security import make_acl, make_digest_acl
from lib import relay, servers
from rig import APACHES_RULE, CERTIFICATES, NO_RATE_LIMIT, PATIENCE, STORES, Server, ensemble, serving, until

NAMED = "ringkeeper.consoleMembers={admins}\n"


def words(*arguments, via=()):
    """`via`: the servers to name."""
    places = ["--admin", ",".join(f"127.0.0.1:{it.admin}" for it in via), "--server", ",".join(f"127.0.0.1:{it.port}" for it in via)]
    return [servers.ringkeeper_binary(), "backup", *map(str, arguments), *(places if via else ())]


def backup(*arguments, via=(), fails=None, **options):
    """What the command prints. `fails`: words that its error must have."""
    options = {"stdout": subprocess.PIPE, **({} if "stdin" in options else {"input": b""}), **options}
    done = subprocess.run(words(*arguments, via=via), stderr=subprocess.PIPE, timeout=PATIENCE, **options)
    errors = done.stderr.decode()
    assert done.returncode == int(bool(fails)) and all(word in errors for word in fails or ()), (arguments, done)
    return done.stdout if arguments[:2] == ("save", "-") else (done.stdout or b"").decode() + errors


def files_up_to(size):
    """Options for a command whose disk seems full. It inherits that Python ignores SIGXFSZ."""
    return {"restore_signals": False, "preexec_fn": lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (size, size))}


@contextlib.contextmanager
def folder():
    with tempfile.TemporaryDirectory(prefix="ringkeeper-backup-") as name:
        yield Path(name)


class Tamperer(relay.Listener):
    """Stands before an admin port, and changes its answers to the command snapshot."""

    def __init__(self, server, change):
        self.target, self.change = server.admin, change
        super().__init__()
        self.admin, self.port = self.listener.getsockname()[1], server.port

    def serve(self, near):
        with socket.create_connection(("127.0.0.1", self.target)) as far:
            far.sendall(request := near.recv(65536))
            answer = far.makefile("rb").read()
            near.sendall(self.change(answer) if b"/snapshot" in request else answer)


def flipped(data, at):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1:]


def with_wrong_digest(file):
    """The checksums are right, as in a snapshot that Apache has written under load."""
    def sealed(data):
        return data + struct.pack(">q", zlib.adler32(data)) + b"\0\0\0\1/"
    return sealed(sealed(flipped(file[:-34], len(file) - 35)) + file[-21:-13])


def test_a_file_and_a_pipe_are_saved_verified_and_restored():
    with Server(NO_RATE_LIMIT) as server, folder() as here:
        with server.client() as client:
            fill(client, "/kept")
        kept, file = tree(server), here / "backup"
        assert "Saved" in backup("save", file, via=[server]) and file.stat().st_mode & 0o777 == 0o600
        piped = backup("save", "-", via=[server])
        for said in backup("verify", file), backup("verify", "-", input=gzip.compress(piped)):
            assert "intact: 26 znodes" in said and "digest is the one" in said, said
        with server.client() as client:
            client.delete("/kept", recursive=True)
        backup("restore", file, via=[server], fails=["now:    5 znodes", "backup: 26 znodes", "--yes", "RK7014"])
        backup("restore", file, "--dry-run", "--yes", via=[server])
        for answer, fails in (b"\n", ["nothing was changed"]), (b"y\n", None):
            assert tree(server) == {}
            keyboard, terminal = pty.openpty()
            os.write(keyboard, answer)
            backup("restore", file, via=[server], stdin=terminal, fails=fails)
        assert tree(server) == kept
        with server.client() as client:
            client.create("/later")
        assert "Restored 26 znodes" in backup("restore", "-", "--yes", via=[server], input=piped)
        assert tree(server) == kept


def test_a_backup_goes_over_tls():
    with Server(STORES.format("ssl.quorum.") + "admin.forceHttps=true\n" + APACHES_RULE) as server, folder() as here:
        with server.client() as client:
            fill(client, "/kept", 60)
        kept, trust = tree(server), ["--trust-store", CERTIFICATES / "authority.pem"]
        backup("save", here / "backup", via=[server], fails=["--trust-store"])
        backup("save", here / "backup", *trust, via=[server])
        backup("restore", here / "backup", "--yes", *trust, via=[server])
        server.key_file.unlink()
        backup("restore", here / "backup", "--yes", *trust, via=[server])
        backup("restore", here / "backup", "--yes", *trust, via=[server], fails=["nothing was changed", "Try again in"])
        assert tree(server) == kept


def test_bad_days_hurt_neither_the_earlier_backup_nor_the_server():
    # The admin key does not pass a relay.
    with Server(NO_RATE_LIMIT + APACHES_RULE) as server, folder() as here:
        with server.client() as client:
            fill(client, "/kept")
        file = here / "backup"
        backup("save", file, via=[server])
        good = file.read_bytes()
        (here / ".tmp-backup.00000000000000ff").write_text("of a command that was killed")
        with server.client() as client:
            client.create("/later")
        before = tree(server)
        backup("save", file, via=[server], fails=["earlier backup is unchanged", "too large", "RK7010"], **files_up_to(9000))
        for change, why in (lambda it: it[:9000], "ended"), (lambda it: it[:-21], "ended"), (lambda it: flipped(it, 9000), "checksum"):
            backup("save", file, via=[Tamperer(server, change)], fails=["earlier backup is unchanged", why])
            backup("save", "-", via=[Tamperer(server, change)], fails=["discard", why])
        assert list(here.iterdir()) == [file] and file.read_bytes() == good
        with open("/dev/full", "wb") as full:
            backup("save", "-", via=[server], stdout=full, fails=["No space left"])
        backup("save", here, via=[server], fails=["directory"])
        backup("save", here / "no/such", via=[server], fails=["No such file"])
        backup("verify", here, fails=["no backup", "RK7011"])
        for bad, why in ((b"", "is empty"), (b"nonsense", "not a snapshot"), (good[:9000], "ends early"), (flipped(good, 9000), "checksum"),
                         (with_wrong_digest(good), "RK7012")):
            backup("verify", "-", input=bad, fails=[why])
            backup("restore", "-", "--yes", via=[server], input=bad, fails=[why])
            backup("restore", "-", "--yes", "--path", "/", via=[server], input=bad, fails=[why])
        backup("restore", file, "--yes", "--at", "1h ago", via=[server], fails=["RK7018"])
        assert tree(server) == before
        backup("restore", "-", "--yes", "--ignore-digest", via=[server], input=with_wrong_digest(good))
        assert "/later" not in tree(server)


def test_one_subtree_comes_back_into_the_living_tree():
    def values(server):
        return {path: (node[0], acl) for path, (node, acl) in tree(server).items()}
    with Server() as server, server.client() as client, folder() as here:
        client.create("/team", b"parent", acl=[make_acl("ip", "127.0.0.1", all=True)])
        fill(client, "/team/app", 3)
        client.create("/other", b"old")
        client.create("/team/app/lock", ephemeral=True)
        backup("save", here / "backup", via=[server])
        client.delete("/team/app/lock")
        client.set("/other", b"new")
        wanted = values(server)
        client.delete("/team", recursive=True)
        backup("restore", here / "backup", "--path", "/tema", "--yes", via=[server], fails=["has no znode /tema"])
        assert "/team/app" in backup("restore", here / "backup", "--path", "/team/app", "--dry-run", via=[server])
        assert not client.exists("/team")
        backup("restore", here / "backup", "--path", "/team/app", "--yes", via=[server])
        assert values(server) == wanted


def test_two_ensembles_in_the_options_are_both_left_alone():
    with Server() as one, Server() as other, folder() as here:
        snapshots = set(one.directory.rglob("*snapshot*"))
        with one.client() as client:
            client.create("/saved")
        backup("save", here / "backup", via=[one])
        assert set(one.directory.rglob("*snapshot*")) == snapshots
        for server in one, other:
            write(server, b"living")
        before = [tree(one), tree(other)]
        mixed = ["restore", here / "backup", "--yes", "--admin", f"127.0.0.1:{one.admin}", "--server", f"127.0.0.1:{other.port}"]
        for more in [], ["--path", "/"]:
            done = subprocess.run(words(*mixed, *more), capture_output=True, text=True, timeout=PATIENCE)
            assert done.returncode and "another ensemble" in done.stderr, done
        assert [tree(one), tree(other)] == before


def test_a_password_may_have_blanks():
    with Server(APACHES_RULE) as server, server.client() as client, folder() as here:
        server.key_file.unlink()
        client.set_acls("/", [make_digest_acl("ann", "two words", all=True)])
        for password, fails in ("two others", ["RK7013"]), ("two words", None):
            backup("save", here / "backup", "--user", "ann", via=[server], env=os.environ | {"RINGKEEPER_PASSWORD": password}, fails=fails)


def test_apache_gives_a_backup_and_takes_no_restore():
    with Server(target="apache39") as theirs, Server() as ours, folder() as here:
        with theirs.client() as client:
            fill(client, "/kept")
        backup("save", here / "backup", via=[theirs])
        assert "intact: 26 znodes" in backup("verify", here / "backup")
        backup("restore", here / "backup", "--yes", via=[theirs], fails=["runs Apache ZooKeeper"])
        backup("restore", here / "backup", "--yes", via=[theirs, ours], fails=["do not belong to one ensemble"])
        backup("save", "--follow", here / "current", via=[theirs], fails=["cannot send transactions", "RK7016"])
        backup("restore", here / "backup", "--yes", via=[ours])
        assert tree(ours) == tree(theirs)


def test_backups_without_an_identity_are_told_apart_by_their_znodes():
    with Server(NO_RATE_LIMIT, "apache39") as lost, Server(NO_RATE_LIMIT, "apache39") as emptied, folder() as here:
        file, rotated = here / "backup", here / "rotated"
        for value in b"FIRST", b"ONLY-COPY":
            write(lost, value)
            for target in [file], [rotated, "--rotate", 1]:
                assert "RK7031" not in backup("save", *target, via=[lost])
        for _ in range(5):
            write(emptied, b"default")
            backup("save", file, via=[emptied], fails=["another ensemble", "RK7030"])
            backup("save", rotated, "--rotate", 1, via=[emptied])
        assert b"ONLY-COPY" in file.read_bytes()
        assert [b"ONLY-COPY" in it.read_bytes() for it in sorted(rotated.iterdir())] == [True, False]


def test_znodes_that_come_and_go_do_not_stop_the_backups_of_apache():
    with Server(NO_RATE_LIMIT, "apache39") as server, server.client() as client, folder() as here:
        file = here / "backup"
        for night in range(3):
            client.create(f"/lock-{night}", ephemeral=True)
            backup("save", file, via=[server])
            client.delete(f"/lock-{night}")
        assert list(here.iterdir()) == [file]
        client.create("/job", b"ONLY-COPY")
        backup("save", file, via=[server])
        # Nothing in the next backup shows whether it is from the same ensemble.
        client.delete("/job")
        assert "RK7031" in backup("save", file, via=[server])
        assert b"ONLY-COPY" in (here / "backup.kept-1").read_bytes()


def test_the_right_member_is_found():
    with ensemble(3, config=NO_RATE_LIMIT) as members, folder() as here:
        leader, follower, dead = serving(members)
        dead.kill(signal.SIGKILL)
        assert f"from member {follower.myid}" in backup("save", here / "empty", via=[leader, follower])
        with leader.client() as client:
            fill(client, "/kept", 3)
        kept, file = tree(leader), here / "backup"
        backup("save", file, via=[dead], fails=["nothing listens", "RK7013"])
        backup("save", file, via=[dead, leader, follower])
        with leader.client() as client:
            client.create("/later")
        backup("restore", file, "--yes", "--connect-timeout", 2, via=[follower], fails=["found no leader", "--admin", "RK7013"])
        # A leader that is held up for a second gives up, and says so.
        restore = words("restore", file, "--yes", via=[dead, follower, leader])
        until("the backup is restored", lambda: subprocess.run(restore, capture_output=True).returncode == 0)
        assert tree(follower) == kept


def test_a_dead_member_is_asked_once():
    with ensemble(3, config=NAMED) as members, folder() as here:
        for dead in serving(members)[:2]:
            dead.kill(signal.SIGKILL)
        save = words("save", here / "backup", "--connect-timeout", 1, via=members)
        until("each fault is named once", lambda: subprocess.run(save, capture_output=True).stderr.count(b"nothing listens") == 2)


def test_transactions_are_guarded_and_audited_like_a_snapshot():
    with Server("audit.enable=true\n") as server, server.client() as client:
        def ask(after, **options):
            return server.ask(f"/backup/transactions?after={after}", **{"auth": "ip", **options})
        zxid = client.create("/secret", b"value", include_data=True)[1].czxid
        assert b"value" in ask(hex(zxid - 1)).body and ask(hex(zxid)).body == b""
        client.set("/secret", b"next")
        assert b"next" in ask(hex(zxid)).body
        assert [ask(after).status for after in ("", "7", "0x-1", "0x" + "f" * 17, "0xffff")] == [400, 400, 400, 400, 409]
        assert ask("0x0", auth=None).status == server.ask("/backup/source").status == 401
        assert ask("0x0", headers={"Sec-Fetch-Site": "cross-site"}).status == 403
        assert ask("0x0", has_key=False).status == server.ask("/backup/source", auth="ip", has_key=False).status == 403
        log = server.directory / "data/zookeeper_audit.log"
        until("a reader has one line, and so has each refusal",
              lambda: re.findall(r"operation=transactions\s+result=(\w+)", log.read_text()) == ["success"] + ["failure"] * 3)


class Following:
    """`backup save --follow`, which is killed at the end."""

    def __init__(self, directory, *arguments, via, **options):
        self.directory, self.log = directory, directory.with_suffix(".log")
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(words("save", "--follow", directory, *arguments, via=via), stderr=log,
                                            **{"preexec_fn": servers.die_with_parent, **options})

    def __enter__(self):
        until("it follows", lambda: "following" in self.said())
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def said(self):
        assert self.process.poll() is None, self.log.read_text()
        return self.log.read_text()

    def reach(self, zxid):
        def has_it():
            self.said()
            verdict = subprocess.run(words("verify", self.directory), capture_output=True, text=True).stdout
            found = re.search(r"intact: .* at zxid (\w+)", verdict)
            return found and int(found[1], 16) >= zxid
        until(f"the backup has zxid {zxid:#x}", has_it)


def write(server, value):
    """Returns the stat of the write. No other has its millisecond."""
    with server.client() as client:
        client.ensure_path("/value")
        stat = client.set("/value", value)
    time.sleep(0.005)
    return stat


def with_identity_of(original, server):
    server.kill(signal.SIGKILL)
    (server.directory / "data/ringkeeper/identity").write_bytes((original.directory / "data/ringkeeper/identity").read_bytes())
    server.launch()
    server.wait_until_serving()
    return server


def value_at(directory, moment, spare):
    backup("restore", directory, "--yes", *(["--at", moment] if moment else []), via=[spare])
    return tree(spare)["/value"][0][0]


def test_following_survives_leaders_deaths_restarts_and_a_restore():
    with ensemble(3, config=NO_RATE_LIMIT + NAMED) as members, Server(NO_RATE_LIMIT) as spare, folder() as here:
        leader, _, _ = serving(members)
        directory, stats = here / "current", {}
        with Following(directory, via=[leader]) as following:
            backup("save", "--follow", directory, via=[leader], fails=["is writing to this directory"])
            stats[b"first"] = write(leader, b"first")
            backup("save", here / "first", via=[leader])
            following.reach(stats[b"first"].mzxid)
            leader.kill(signal.SIGKILL)
            others = serving([it for it in members if it is not leader])
            stats[b"second"] = write(others[0], b"second")
            following.reach(stats[b"second"].mzxid)
        stats[b"unwatched"] = write(others[0], b"unwatched")
        with Following(directory, via=others[1:]) as following:
            following.reach(stats[b"unwatched"].mzxid)
            assert "gap" not in backup("verify", directory), following.said()
            restore = words("restore", here / "first", "--yes", via=others[1:])
            until("the leader is found, and restores", lambda: subprocess.run(restore, capture_output=True).returncode == 0)
            following.reach(write(serving(others)[0], b"in the gap, or behind it").mzxid)
            stats[b"restored"] = write(serving(others)[0], b"restored")
            following.reach(stats[b"restored"].mzxid)
        end = re.search(r"to zxid \w+ \((\S+)Z\) can be restored.*\nAfter a gap", backup("verify", directory))[1]
        in_gap = round(datetime.fromisoformat(end + "+00:00").timestamp() * 1000) + 1
        assert "RK7017" in following.log.read_text()
        for value, stat in stats.items():
            assert value_at(directory, hex(stat.mzxid), spare) == value_at(directory, stat.mtime, spare) == value
        assert value_at(directory, hex(stats[b"second"].mzxid - 1), spare) == b"first"
        for moment, why in ("1h ago", "begins only"), (stats[b"restored"].mtime + 3_600_000, "ends at"), (in_gap, "nothing between"):
            backup("restore", directory, "--yes", "--at", moment, via=[spare], fails=[why, "RK7018"])
        (lost := max(directory.glob("*.log"))).unlink()
        for said in backup("verify", directory), backup("restore", directory, "--dry-run", via=[spare]):
            assert f"{lost.stem}.snapshot has no log" in said


def test_following_mends_its_log_bounds_its_files_and_notices_other_data():
    with Server(NO_RATE_LIMIT) as server, Server(NO_RATE_LIMIT) as spare, folder() as here:
        directory = here / "current"
        with Following(directory, via=[server], **files_up_to(30_000)) as following:
            following.reach(write(server, b"fits").mzxid)
            last = write(server, b"x" * 40_000)
            assert following.process.wait(PATIENCE) == 1 and re.search("the backup ends at .*RK7016", following.log.read_text())
        assert "unfinished write" in backup("verify", directory)
        with Following(directory, via=[server]) as following:
            following.reach(last.mzxid)
        first, damaged = sorted(directory.glob("*.log"))
        damaged.write_bytes(flipped(damaged.read_bytes(), 20_000))
        backup("verify", directory, fails=[damaged.name, "checksum", "RK7011"])
        backup("restore", directory, "--yes", via=[spare], fails=["can be read up to"])
        with Following(directory, via=[server]) as following:
            following.reach(last.mzxid)
        assert "gap" not in backup("verify", directory) and value_at(directory, None, spare) == b"x" * 40_000
        first.write_bytes(first.read_bytes()[:60])
        backup("verify", directory, fails=["but it originally reached"])

        with Following(directory, "--keep-size", "1k", via=[server]) as following:
            for count in range(2):
                following.reach(write(server, bytes([count]) * 50_000).mzxid)
            until("only the newest two parts are left", lambda: len(list(directory.glob("0*"))) == 4 and not damaged.exists())
        # The spare's journal has the zxid at which the backup ends, but with other data.
        with spare.client() as client:
            client.create("/other")
        while write(spare, b"other").mzxid < last.mzxid + 30:
            pass
        backup("save", "--follow", directory, via=[spare], fails=["--follow a new directory"])
        with Following(directory, via=[with_identity_of(server, spare)]) as following:
            following.reach(write(spare, b"another server").mzxid)
            assert "gap" in following.said()
        assert value_at(directory, None, server) == b"another server"
        # A server that has lost its data counts from the beginning again.
        last = write(spare, b"before the loss")
        with Following(directory, via=[spare]) as following:
            following.reach(last.mzxid)
        with Server(APACHES_RULE) as empty, Following(directory, via=[with_identity_of(server, empty)]):
            assert "intact: 5 znodes" in backup("verify", directory)
        backup("restore", directory, "--yes", via=[server], fails=["have lost data", "give --at 20", "RK7018"])
        assert value_at(directory, hex(last.mzxid), server) == b"before the loss"


def test_the_operator_chooses_a_state_when_zxids_have_risen_again_after_a_loss():
    with Server(NO_RATE_LIMIT) as server, Server(NO_RATE_LIMIT) as empty, Server(NO_RATE_LIMIT) as spare, folder() as here:
        directory = here / "current"
        with Following(directory, via=[server]) as following:
            last = [write(server, b"before the loss") for _ in range(3)][-1]
            following.reach(last.mzxid)
        with Following(directory, via=[with_identity_of(server, empty)]) as following:
            newest = [write(empty, b"after the loss") for _ in range(6)][-1]
            following.reach(newest.mzxid)
        assert value_at(directory, hex(newest.mzxid), spare) == b"after the loss"
        for at, why in ([], "have lost data"), (["--at", hex(last.mzxid)], "occurs twice"):
            said = backup("restore", directory, "--yes", *at, via=[spare], fails=[why, "RK7018"])
            before, after = (value_at(directory, it, spare) for it in re.findall(r"--at (\S+Z)", said))
            assert (before, after) == (b"before the loss", b"after the loss")

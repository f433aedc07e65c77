"""Real servers on small file systems that they, or other programs, fill. The manual's advice about a full disk is followed."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import manual
from cluster import Cluster
from desk import http
from disk import Disks, mount_small
from member import Failed, Member, expect, wait_for

import servers  # isort: skip
from skips import Skipped  # isort: skip

PADDING = bytes(50_000)
FORBIDDEN = "ringkeeper.purgeWhenFull=false\n"


def mount(folder: Path, options: str, failure: type[Exception] = Skipped) -> None:
    done = subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], capture_output=True, text=True)
    if done.returncode != 0:
        raise failure(f"a tmpfs cannot be mounted here: {done.stderr.strip()}")


@contextlib.contextmanager
def small(count: int, options: str = "size=16m", settings: str = "", apart: bool = False, *,
          ext4_mb: int = 16, segment_mb: int = 64, limited: bool = False) -> Iterator[Cluster]:
    """Servers on a tmpfs each, or on ext4 if there are no options.

    `apart`: the journal has a tmpfs of its own. `limited`: each server runs in a control group that can slow its disk.
    """
    cluster = Cluster(["ringkeeper"] * count, prealloc=segment_mb << 10, calm=True, settings="ringkeeper.shards=1\nringkeeper.pin=false\n")
    cluster.disks = Disks(count) if limited else None
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.close)
        for member in cluster.members:
            [port] = servers.unused_ports(1)
            member.admin = f"127.0.0.1:{port}"
            member.settings = f"{settings}admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}\n"
            member.data.mkdir()
            if options:
                mount(member.data, options)
            elif not mount_small(member.data, ext4_mb << 20):
                raise Skipped("no ext4 can be mounted here")
            if apart:
                mount(log := Path(stack.enter_context(tempfile.TemporaryDirectory())), options)
                stack.callback(subprocess.run, ["umount", "-l", log])
                member.settings += f"dataLogDir={log}\n"
        try:
            cluster.launch()
            cluster.wait_serving()
            yield cluster
        except Skipped:
            raise
        except Exception:
            cluster.report()
            raise


def gauge(member: Member, name: str) -> int:
    lines = http(member, "/metrics")[1].decode().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"ringkeeper_disk_{name} "))


def says(member: Member, text: str) -> None:
    wait_for(f"{member} says {text}", lambda: text in member.words, 20)


def files(member: Member, pattern: str) -> list[Path]:
    return sorted(member.data.glob(f"ringkeeper/{pattern}"))


def has_logged(member: Member, leader: Member) -> bool:
    """Whether the member's progress file has reached the leader's last transaction."""
    status = leader.status()
    return bool(status) and any(f"reached={status[1]:016x}" in it.read_text() for it in files(member, "has-journal"))


def fill(member: Member, leave: int = 0) -> Path:
    """Another program takes all the room but `leave` bytes."""
    filler = member.data / "filler"
    with open(filler, "ab", buffering=0) as file:
        # A file that the server has half written would give room back: when it is finished, given up, or found by a start.
        # So would the notes on writers, which go when the disk is short.
        def passing() -> list[Path]:
            return files(member, ".tmp*") + files(member, "history/writers.*")

        for _ in range(60):
            drafts = passing()
            for draft in [] if member.running else drafts:
                draft.unlink()
            for size in 1 << 20, 1024:
                with contextlib.suppress(OSError):
                    while True:
                        file.write(bytes(size))
            if not drafts and not passing():
                break
            time.sleep(0.05)
        file.truncate(os.fstat(file.fileno()).st_size - leave)
    return filler


def reload(member: Member, settings: str) -> None:
    member.settings += settings
    member.write_configuration()
    member.process.send_signal(signal.SIGHUP)


class Writer:
    """Overwrites one znode, so that the journal grows and the tree does not."""

    def __init__(self, member: Member):
        self.acknowledged = 0
        with member.connect() as client:
            client.create("/n", b"0")

    def write(self, member: Member, count: int) -> None:
        with member.connect() as client:
            for _ in range(count):
                client.set("/n", b"%d " % (self.acknowledged + 1) + PADDING)
                self.acknowledged += 1

    def until_full(self, member: Member, is_foreign: bool = False) -> None:
        """Writes until the server says that it waits for room. Another program may take what the server frees."""
        for _ in range(1000):
            client = member.connect(patience=1.5)
            try:
                for _ in range(1000):
                    if is_foreign:
                        fill(member)
                    client.set("/n", b"%d " % (self.acknowledged + 1) + PADDING)
                    self.acknowledged += 1
                expect(False, "the disk does not fill")
            except OSError:
                if gauge(member, "full"):
                    return
            finally:
                client.drop()

    def check(self, member: Member) -> None:
        """Nothing is lost, and writes go on."""
        wait_for(f"{member} serves", member.status, 30)
        with member.connect() as client:
            client.sync()
            found = int(client.get("/n")[0].split()[0])
        expect(self.acknowledged <= found <= self.acknowledged + 1, f"{found} is there, {self.acknowledged} was acknowledged")
        self.write(member, 1)


def set_aside(member: Member) -> None:
    for number in 1, 2, 3:
        (folder := member.data / f"ringkeeper/replaced.{number:016x}").mkdir(exist_ok=True)
        (folder / "snapshot.0000000000000001").write_bytes(PADDING)
    (member.data / "ringkeeper/journal.0000000000000000.damaged").write_bytes(PADDING)


def is_all_set_aside_there(member: Member) -> bool:
    return len(files(member, "replaced.*/snapshot.*")) == 3 and len(files(member, "*.damaged")) == 1


def test_own_files():
    """Four times the disk goes through a server with default settings."""
    with small(1) as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        set_aside(server)
        writer.write(server, 1300)
        log = server.words
        expect(0 < log.find("RK2110") < log.find("RK2111") and gauge(server, "purges") > 0, "it warns, purges, and says so")
        expect(is_all_set_aside_there(server), "low space deletes nothing that is set aside")
        server.kill()
        server.launch()
        writer.check(server)


def test_own_files_of_members():
    with small(3, apart=True) as cluster:
        leader = cluster.leader()
        writer = Writer(leader)
        # A quorum can outrun one journal by more than its free space. That member would copy a snapshot, and purge nothing.
        for _ in range(35):
            writer.write(leader, 20)
            wait_for("all journals", lambda: all(has_logged(it, leader) for it in cluster.members), 20)
        cluster.check_same()
        for member in cluster.members:
            expect("RK2111" in member.words and "dataLogDir" in member.words, f"{member} has purged")
            writer.check(member)


def test_bursts_that_are_larger_than_the_disk():
    """Clients may be hung up on, but the servers find room again."""
    for count in 1, 3:
        with small(count, "size=60m") as cluster:
            writer, server = Writer(cluster[1]), cluster[1]

            def burst(_, server=server):
                with contextlib.suppress(OSError), server.connect() as client:
                    client.pipeline([("set", "/", bytes(500_000))] * 30)

            with ThreadPoolExecutor(10) as pool:
                list(pool.map(burst, range(10)))
            cluster.wait_serving()
            for member in cluster.members:
                writer.check(member)


def make_space_low(member: Member) -> None:
    """Leaves a fifth of the usable space free. That is between the warning threshold and the purge threshold."""
    own_bytes = sum(it.stat().st_size for it in files(member, "journal.*") + files(member, "snapshot.*"))
    with open(member.data / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(member.data).free - own_bytes // 4)
    says(member, "RK2110")


def indexes(member: Member) -> set[Path]:
    return set(files(member, "history/index.*"))


def test_indexing_waits_while_a_purge_needs_a_slow_disk():
    """The purge waits for the check of a snapshot that is as large as five segments. Many segments have no index yet."""
    with small(1, "", "snapCount=60\n", ext4_mb=1024, segment_mb=5, limited=True) as cluster:
        server, value = cluster[1], bytes(500_000)
        if not cluster.disks.slow:
            raise Skipped("it needs a control group that limits reads from this disk (root)")
        # Almost no segment can be indexed while the test writes.
        cluster.disks.limit_reads(1, server.data, 200_000)
        with server.connect() as client:
            for number in range(52):
                client.create(f"/n{number}", value)
            while len(files(server, "snapshot.*")) < 6:
                client.set("/n0", value)
                time.sleep(0.02)
        cluster.disks.limit_reads(1, server.data, 6 << 20)
        wait_for("the first index", lambda: indexes(server), 60)

        make_space_low(server)
        before = seen = indexes(server)
        expect(len(files(server, "journal.*")) > len(before) + 10 and "RK2111" not in server.words, "the purge has competition")
        deadline = time.monotonic() + 120
        while "RK2111" not in server.words:
            expect(time.monotonic() < deadline, "the purge ends")
            seen = seen | indexes(server)
            time.sleep(0.05)
        # One segment may have been in progress, and the next may begin between the warning and the check.
        expect(len(seen - before) <= 2, f"{len(seen - before)} segments were indexed during the check")
        cluster.disks.limit_reads(1, server.data, 1 << 30)
        wait_for("indexing continues", lambda: indexes(server) - seen, 60)


def is_query_asleep(member: Member) -> bool:
    """A thread that waits for the disk has the state D, and one that waits for the CPU has R."""
    return any(name == "history-query" and "State:\tS" in status for name, _, status in member.threads().values())


SHORT_LISTING = "/api/history?path=/&limit=1"


@contextlib.contextmanager
def during_a_long_check() -> Iterator[tuple[Member, ThreadPoolExecutor]]:
    """A server whose purge needs about a minute to verify a snapshot. The purge must not end before the test does."""
    with small(1, "", "snapCount=60\n", ext4_mb=1024, segment_mb=16, limited=True) as cluster, ThreadPoolExecutor(1) as pool:
        server = cluster[1]
        if not cluster.disks.slow:
            raise Skipped("it needs a control group that limits reads from this disk (root)")
        # Almost no segment can be indexed, so a query for an old znode has much to read.
        cluster.disks.limit_reads(1, server.data, 200_000)
        with server.connect() as client:
            for number in range(100):
                client.create(f"/n{number}", bytes(500_000))
            # The newest writes are small, so the short listing has little to read.
            while len(files(server, "snapshot.*")) < 8:
                client.set("/", b"")
                time.sleep(0.02)
        cluster.disks.limit_reads(1, server.data, 1 << 20)
        wait_for("the short listing's files are in the page cache", lambda: http(server, SHORT_LISTING)[0] == 200, 60)
        make_space_low(server)
        time.sleep(2)
        try:
            yield server, pool
            expect("RK2111" not in server.words, "the check lasted for the whole test")
        finally:
            cluster.disks.limit_reads(1, server.data, 1 << 30)
        says(server, "RK2111")
        wait_for("a long listing is answered", lambda: http(server, "/api/history?path=/n1")[0] == 200, 60)


def test_a_full_disk_is_called_full_while_the_purge_verifies_a_snapshot():
    with small(3, "", "snapCount=60\n", ext4_mb=256, segment_mb=1, limited=True) as cluster:
        if not cluster.disks.slow:
            raise Skipped("it needs a control group that limits reads from this disk (root)")
        leader = cluster.leader()
        with leader.connect() as client:
            for number in range(20):
                client.create(f"/n{number}", bytes(500_000))
            while any(len(files(member, "snapshot.*")) < 5 for member in cluster.members):
                client.set("/", b"")
                time.sleep(0.02)
        # Verifying 10 MB now takes longer than the 5 s after which a stall is reported.
        for member in cluster.members:
            cluster.disks.limit_reads(member.sid, member.data, 500_000)
            fill(member)
        client = leader.connect(patience=1.5)
        with contextlib.suppress(OSError):
            while True:
                client.set("/n0", bytes(500_000))
        client.drop()
        wait_for("the gauge shows a full disk", lambda: gauge(leader, "full"), 20)
        says(leader, "no room for the journal. Nothing is lost; the server is verifying a snapshot")
        time.sleep(6)
        expect("RK2111" not in leader.words, "the verification is still running")
        for member in cluster.members:
            cluster.disks.limit_reads(member.sid, member.data, 1 << 30)
        for member in cluster.members:
            says(member, "RK2111")
            expect("RK3111" not in member.words, f"{member} does not call its disk stalled")
        cluster.wait_serving()


def test_a_purge_slows_long_listings_but_lets_short_ones_finish():
    with during_a_long_check() as (server, pool):
        expect(http(server, SHORT_LISTING)[0] == 200, "the short listing is answered")
        listing, sleeps = pool.submit(http, server, "/api/history?path=/n1"), 0
        while sleeps < 20:
            expect(not listing.done(), f"the long listing yields the disk: it was seen asleep {sleeps} times")
            sleeps += is_query_asleep(server)
            time.sleep(0.05)


def test_a_purge_does_not_slow_an_undo():
    """A throttled query would sleep for over half of the samples."""
    with during_a_long_check() as (server, pool):
        search, sleeps = pool.submit(http, server, "/api/accident?path=/n1"), 0
        for _ in range(120):
            sleeps += is_query_asleep(server)
            time.sleep(0.1)
        expect(not search.done(), "the search for the accident ran during all samples")
        expect(sleeps < 30, f"the search keeps reading: it was seen asleep {sleeps} times")


def test_the_history_works_on_a_disk_that_stays_low():
    """No snapshot can be deleted, so there is no purge to wait for."""
    with small(1, "size=256m", segment_mb=5) as cluster, cluster[1].connect() as client:
        server, writes = cluster[1], [("set", "/", bytes(500_000))] * 11
        for _ in range(30):
            client.pipeline(writes)
        make_space_low(server)
        newest_closed = files(server, "journal.*")[-3].suffix
        client.pipeline(writes)
        wait_for("a new index", lambda: any(it.suffix > newest_closed for it in indexes(server)), 60)
        expect(http(server, "/api/history?path=/&limit=1")[0] == 200 and gauge(server, "low") == 1, "a query is answered")


def test_a_limit_that_the_file_system_does_not_tell():
    """As with a user's quota, there seems to be room: this file system tells none of its sizes, and the number of files is limited."""
    with small(1, "size=0,nr_inodes=24", "snapCount=10\npreAllocSize=8192\n") as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        writer.write(server, 400)
        says(server, "RK2111")
        writer.check(server)


def test_inodes_run_out_before_bytes():
    """With many snapshots, and with none but those that the server takes to make room."""
    for settings, writes in (("snapCount=10\npreAllocSize=8192\n", 400), ("preAllocSize=4096\n", 3000)):
        with small(1, "size=512m,nr_inodes=24", settings) as cluster:
            server, writer = cluster[1], Writer(cluster[1])
            writer.write(server, writes)
            says(server, "free_files=")
            says(server, "RK2111")
            writer.check(server)


def test_purging_is_forbidden():
    """The advice of RK2110 and RK2112."""
    with small(1, settings=f"snapCount=20\n{FORBIDDEN}") as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        set_aside(server)
        writer.until_full(server)
        expect(files(server, "snapshot.*0000000000000000") and "RK2111" not in server.words, "nothing is deleted")
        expect(gauge(server, "low") == 1 and http(server, "/readyz")[0] == 503, "probes and metrics tell")
        reload(server, "ringkeeper.purgeWhenFull=true\n")
        writer.check(server)
        reload(server, FORBIDDEN)
        writer.until_full(server)
        mount(server.data, "remount,size=24m", RuntimeError)
        writer.check(server)
        writer.until_full(server)
        reload(server, "autopurge.purgeInterval=1\n")
        writer.check(server)
        wait_for("the warning ends", lambda: gauge(server, "low") == 0, 10)
        expect(is_all_set_aside_there(server), "the regular purge deletes nothing that is set aside")


def test_purge_by_hand():
    with small(1, "", f"snapCount=20\n{FORBIDDEN}") as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        (script := server.directory / "zkCleanup.sh").symlink_to(Path(servers.ringkeeper_binary()).resolve())
        cleanup, purge = [script, "--config", server.directory], [servers.ringkeeper_binary(), "purge", server.cfg]

        def run(code: int, *words) -> str:
            done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            expect(done.returncode == code, f"{words}: {done.returncode}, {done.stdout}")
            return done.stdout

        set_aside(server)
        writer.until_full(server)
        before = files(server, "snapshot.*")
        expect("is running" in run(1, *cleanup, "-n", "3"), "it refuses beside a server")
        server.stop()
        expect(server.process.returncode == 0, "a server that waits for room stops in order")
        fill(server)
        run(1, *cleanup, "-n", "2")
        preview, removal, _ = manual.of_test("space", __file__)
        manual.compare(preview, run(0, *purge, "--dry-run"))
        expect(files(server, "snapshot.*") == before, "nothing is deleted yet")
        with open(before[-2], "r+b") as damaged:
            damaged.seek(1000)
            damaged.write(b"damage")
        manual.compare(removal, printed := run(0, *cleanup, "-n", "3"))
        expect(f"Removing file: {before[0]}" in printed, "it names the files")
        expect(files(server, "snapshot.*") == before[-4:], "a damaged snapshot does not count")
        expect(is_all_set_aside_there(server) and "Keeping" in printed, "what is set aside stays, and is named")
        hidden = files(server, "journal.????????????????")[-1]
        hidden.rename(server.data / "hidden")
        expect("cannot be read" in run(1, *purge, "-n", "1") and len(files(server, "snapshot.*")) == 4, "unreadable data stay")
        (server.data / "hidden").rename(hidden)
        expect("--yes" in run(1, *purge, "-n", "1", "--set-aside") and is_all_set_aside_there(server), "it asks first")
        run(0, *purge, "-n", "1", "--set-aside", "--yes")
        expect(files(server, "snapshot.*") == before[-1:] and not files(server, "replaced.*") + files(server, "*.damaged"), "all goes")
        server.launch()
        writer.check(server)


def test_a_start_purges():
    """No member has room for an epoch before it has purged."""
    with small(3, settings=f"snapCount=20\n{FORBIDDEN}") as cluster:
        writer = Writer(cluster.leader())
        # A member that lags would have no old snapshots to purge.
        for member in cluster.members:
            writer.write(member, 50)
        cluster.settle()
        for member in cluster.members:
            member.kill()
        for member in cluster.members:
            fill(member)
            member.settings += "ringkeeper.purgeWhenFull=true\n"
            member.launch()
        for member in cluster.members:
            writer.check(member)
            says(member, "RK2111")


def test_another_program_and_a_lone_server():
    """The advice of RK2105, RK2106 and RK2112: free some space."""
    with small(1, "", "snapCount=10\n") as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        with server.connect() as reader:
            writer.until_full(server, is_foreign=True)
            expect(int(reader.get("/n")[0].split()[0]) == writer.acknowledged, "reads go on, and show only what is on disk")
            expect("RK2105" in server.words and "RK2112" in server.words, "it says why")
            (server.data / "filler").unlink()
        writer.check(server)
        newest = files(server, "snapshot.*")[-1]
        writer.write(server, 12)
        wait_for("snapshots are written again", lambda: files(server, "snapshot.*")[-1] > newest, 20)
        writer.until_full(server, is_foreign=True)
        server.kill()
        (server.data / "ringkeeper/lock").write_bytes(b"")
        filler = fill(server)
        server.launch()
        says(server, "RK2106")
        filler.unlink()
        writer.check(server)


def test_the_journal_leaves_room_to_get_rid_of_it():
    """While no snapshot can be written, the journal fills its own disk with files that are all needed."""
    with small(1, apart=True) as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        filler = fill(server)
        writer.until_full(server)
        filler.unlink()
        writer.check(server)
        writer.write(server, 400)


def test_room_that_comes_back_is_kept_for_the_snapshot_that_has_failed():
    with small(1, settings="snapCount=2000\n") as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        with server.connect() as client:
            for number in range(40):
                client.create(f"/{number}", PADDING)
            while "RK2105" not in server.words:
                filler = fill(server, 300_000)
                client.pipeline([("set", "/", b"")] * 500)
            filler.unlink()
        writer.write(server, 800)
        writer.check(server)


def test_a_member_that_cannot_read_its_data_deletes_nothing():
    with small(3, settings="snapCount=20\n") as cluster:
        writer, hurt = Writer(cluster.leader()), cluster.followers()[0]
        writer.write(cluster.leader(), 60)
        hurt.kill()
        for snapshot in files(hurt, "snapshot.*"):
            with open(snapshot, "r+b") as file:
                file.seek(300)
                file.write(b"damage")
        set_aside(hurt)
        # By inode: a damaged snapshot is renamed if the leader's has its zxid.
        filler, before = fill(hurt), {it.stat().st_ino for it in files(hurt, "*.*")}
        hurt.launch()
        says(hurt, "RK2112")
        expect({it.inode() for it in os.scandir(hurt.data / "ringkeeper")} >= before, "all files are there")
        filler.unlink()
        writer.check(hurt)


def test_a_restore_without_room_is_refused():
    with small(1, settings=FORBIDDEN) as cluster:
        server, writer = cluster[1], Writer(cluster[1])
        writer.write(server, 1)
        backup = http(server, "/commands/snapshot")[1]
        writer.write(server, 5)
        filler = fill(server)
        wait_for("the server notices", lambda: gauge(server, "low"), 20)
        status, why = http(server, "/commands/restore", backup)
        expect(status == 507 and b"Nothing was changed" in why and server.status(), f"it refuses, and serves: {why!r}")
        filler.unlink()
        wait_for("the server notices", lambda: not gauge(server, "low"), 20)
        expect(http(server, "/commands/restore", backup)[0] == 200, "with room the restore ends well")
        writer.acknowledged = 1
        writer.check(server)


def elect_without_room(cluster: Cluster, full: Member) -> Member:
    """Kills the leader, so that `full` needs room for an epoch. Returns the killed member.

    This is repeated if a deletion that was under way gives room back, or if the journal needs room first.
    """
    def waits() -> bool:
        return "no room for an epoch" in full.words

    for _ in range(5):
        if (leader := cluster.leader()) is full:
            full.stop()
            leader = cluster.leader()
            full.launch()
        cluster.wait_serving()
        filler = fill(full)
        leader.kill()
        wait_for("a leader, or a full disk", lambda: gauge(full, "full") or any(it.mode == "leader" for it in cluster.awake()), 20)
        if gauge(full, "full"):
            with contextlib.suppress(Failed):
                wait_for("the next message", waits, 12)
                return leader
        filler.unlink()
        leader.launch()
    raise Failed(f"{full} never lacks room for an epoch: {full.last_words}")


def test_another_program_and_members():
    with small(3) as cluster:
        full = cluster.leader()
        others = [member for member in cluster.members if member is not full]
        writer = Writer(full)
        writer.write(full, 1)
        while "RK2112" not in full.words:
            fill(full)
            with contextlib.suppress(OSError):
                writer.write(others[0], 1)
        leader = cluster.leader(among=others)
        writer.check(leader)
        expect(not full.status() and b"disk is full" in http(full, "/readyz")[1], "it leaves its clients, and says why")
        (full.data / "filler").unlink()
        writer.check(full)

        # What it has caught up with may fill its disk. Once purging is forbidden, that would stay.
        wait_for(f"{full} makes room", lambda: shutil.disk_usage(full.data).free >= 3 << 20, 30)

        # Only the epoch needs room, and without this member there is no quorum.
        reload(full, FORBIDDEN)
        says(full, "settings reloaded")
        leader = elect_without_room(cluster, full)
        (full.data / "filler").unlink()
        writer.check(full)
        leader.launch()
        cluster.check_same()


def test_a_new_history_waits_for_room():
    with small(3, settings="forceSnapshotSync=true\n") as cluster:
        late, leader = cluster.followers()[0], cluster.leader()
        late.stop()
        with leader.connect() as client:
            for number in range(40):
                client.create(f"/large{number}", PADDING)
        late.settings += FORBIDDEN
        filler = fill(late, leave=500_000)
        late.launch()
        says(late, "no room for the snapshot that replaces the data")
        filler.unlink()
        cluster.check_same()


def test_what_a_member_has_missed_is_larger_than_its_disk():
    with small(3) as cluster:
        late, leader = cluster.followers()[0], cluster.leader()
        writer = Writer(leader)
        writer.check(late)
        late.kill()
        # Into an epoch that the late member has not adopted.
        leader.kill()
        leader.launch()
        with cluster.leader().connect() as client:
            for number in range(40):
                client.create(f"/large{number}", PADDING)
        writer.write(cluster.leader(), 400)
        late.launch()
        writer.check(late)


def test_a_folder_that_cannot_be_written():
    """The advice of RK2003, RK2105 and RK2106: make it writable."""
    with small(1, "", "snapCount=10\nautopurge.purgeInterval=100ms\nringkeeper.historyHours=0\n") as cluster:
        server, writer = cluster[1], Writer(cluster[1])

        def chattr(flag: str, path: Path) -> None:
            if subprocess.run(["chattr", flag, path], capture_output=True).returncode != 0:
                raise Skipped("a file cannot be made immutable here")

        first = wait_for("a snapshot", lambda: files(server, "snapshot.*"), 20)[0]
        chattr("+i", first)
        while "RK2106" not in server.words:
            writer.write(server, 5)
        chattr("-i", first)
        # The snapshot must fail before the journal needs another segment, so this begins when one has just been prepared.
        newest = files(server, "journal.*")[-1]
        while files(server, "journal.*")[-1] == newest:
            writer.write(server, 1)
            time.sleep(0.05)
        chattr("+i", first.parent)
        with contextlib.suppress(OSError), server.connect() as client:
            for _ in range(12):
                client.set("/", b"")
            says(server, "RK2105")
            while True:
                client.set("/", PADDING)
        wait_for("the server stops", lambda: not server.running, 20)
        expect(server.process.returncode == 1 and "RK2003" in server.words, "any other failure is final")
        chattr("-i", first.parent)
        server.launch()
        writer.check(server)
        wait_for("the purge after a start deletes what was left", lambda: not first.exists(), 20)

"""Data directories as operators leave them: swapped, misnamed, Apache's, or deleted under a server.

Each refusal must change nothing, and its advice in deploy/manual/codes is followed until the data is served.
"""

import contextlib
import fcntl
import functools
import os
import re
import shutil
import subprocess

import pytest
from clients import connected
from common import BINARY, HERE, NotRun, expect, run, scratch, servers, until
from fixture import Ensemble, Server

NOBODY = {"user": 65534, "group": 65534, "extra_groups": []}
BLOCKER = "version-2/log.7fffffffffffffff"
HOSTS = []


class Host(Server):
    """A server with two directories, which a start leaves as the check has made them."""

    def write_id(self):
        pass

    def launch(self, target="ringkeeper", **options):
        self.kind = target
        if target == "apache38":
            servers.install("debian")
        return super().launch(**options)

    def names(self, *new):
        """The znodes below the root, after these were created."""
        until("a server", self.serves)
        with connected(f"127.0.0.1:{self.client_port}") as client:
            for name in new:
                client.create(f"/{name}")
            client.sync("/")
            return set(client.get_children("/")) - {"zookeeper"}

    def has(self, *names, new=(), **options):
        """Starts, finds exactly these znodes, creates new ones, and stops."""
        found = self.launch(**options).names(*new)
        expect(found == {*names, *new}, f"it serves {found}:\n{self.words}")
        self.stop()
        return self

    def runs_with(self, name):
        """Starts and creates a znode. A server creates its progress files again until it has them open, as their first change shows."""
        markers = [it / "ringkeeper/has-journal" for it in (self.data, self.data_log)]
        self.launch().names()
        until("the markers", lambda: all(it.exists() for it in markers))
        first = {it: it.read_bytes() for it in markers}
        self.names(name)
        until("a change of the markers", lambda: all(it.read_bytes() != first[it] for it in markers))

    def files(self):
        return {path: path.lstat().st_mtime_ns for path in self.directory.rglob("*") if path not in (self.cfg, self.log)}

    def ends(self, status, *words):
        until("the end of the server", lambda: self.process.poll() is not None)
        last = self.words.splitlines()[-1]
        expect(self.process.returncode == status and all(it in last for it in words), f"{self.process.returncode}:\n{self.words}")
        return last

    def is_refused(self, code, *words):
        before = self.files()
        last = self.launch().ends(3, code, *words)
        expect(last.count("[RK") == 1 and code in run(BINARY, "check-config", self.cfg, fails=True), f"check-config differs: {last}")
        expect(self.files() == before, "a refused start has changed files")
        return last

    def convert(self):
        run(BINARY, "import", self.data, "--apache-log-dir", self.data_log, "--data-dir", self.data, "--data-log-dir", self.data_log)

    def copy(self, other, folder):
        for source, target in (other.data, self.data), (other.data_log, self.data_log):
            shutil.copytree(source / folder, target / folder)
        return self

    def move_away(self, folder):
        for directory in self.data, self.data_log:
            if (directory / folder).exists():
                shutil.move(directory / folder, scratch())

    def has_only_the_blocker(self):
        left = list(self.directory.glob("*/version-2/*"))
        expect(left == [self.data / BLOCKER], f"Apache's folders have {left}")

    def imported_by_0_8(self):
        """Release 0.8.0 left Apache's files in place, without a blocker, and noted their last zxid."""
        self.convert()
        shutil.rmtree(self.data / "version-2")
        for archive in self.directory.glob("*/version-2.imported-*"):
            (self.data / "ringkeeper/apache-zxid").write_text(archive.name.rpartition("-")[2].zfill(16) + "\n")
            archive.rename(archive.with_name("version-2"))
        return self

    def export_in_place(self):
        run(BINARY, "export", "--data-dir", self.data, "--data-log-dir", self.data_log, self.data)

    def follow(self, refusal, advice):
        """Does what the advice of RK1604 that begins with these words says."""
        text = re.search(f"{advice}, (.*?)(\\. To|; a container)", refusal)[1]
        for folder in re.search("move (.*?) away", text)[1].split(" and "):
            shutil.move(folder, scratch())
        for file in re.findall(r"delete ([^,]+)", text):
            os.unlink(file)
        for command in re.findall("`ringkeeper (.*?)`", text):
            run(BINARY, *command.split())
        return self


def move(pattern, source, target):
    (target / "ringkeeper").mkdir(parents=True, exist_ok=True)
    for file in source.glob(f"ringkeeper/{pattern}"):
        file.rename(target / "ringkeeper" / file.name)


def ensemble(count=3, lines=""):
    made = Ensemble(count, server=Host, tick=500, init=60, sync=30, calm=True)
    HOSTS.extend(made.members)
    made.directory.chmod(0o755)
    for host in made.members:
        host.data, host.data_log, host.settings = host.directory / "data", host.directory / "log", lines
        host.data_log.mkdir()
        Server.write_id(host) if count > 1 else host.data.mkdir()
    return list(made.members)


def standalone(lines=""):
    return ensemble(1, lines)[0]


def have_no_leader(members):
    """With a vote they would have one in a fraction of this time."""
    until("the election", lambda: all("looking for a leader" in member.words for member in members))
    with contextlib.suppress(subprocess.TimeoutExpired):
        members[0].process.wait(1.5)
    expect(not any(member.serves() for member in members), "an ensemble was founded")


@functools.cache
def apache():
    """Apache's directories with /old, and the same after Apache has run again and created /new."""
    first = standalone().has(new=["old"], target="apache38")
    return first, standalone().copy(first, "version-2").has("old", new=["new"], target="apache38")


def test_swapped_directories():
    host = standalone().has(new=["kept"])
    host.data, host.data_log = host.data_log, host.data
    host.is_refused("RK2010", "swapped")
    dirs = ["--data-dir", host.data, "--data-log-dir", host.data_log]
    for words in ["inspect", host.cfg], ["export", *dirs, scratch()], ["import", scratch(), *dirs]:
        expect("RK2010" in run(BINARY, *words, fails=True), f"{words[0]} takes them")
    host.data, host.data_log = host.data_log, host.data
    host.has("kept")


def test_a_setting_changes_and_the_files_stay():
    host = standalone()
    one, two, three = host.data, host.data_log, host.directory / "three"
    host.data_log = one
    host.has(new=["kept"])
    for former, new in (one, two), (two, three), (three, one):
        host.data_log = new
        host.is_refused("RK2010", f"{former}/ringkeeper/journal.* to {host.data_log}/ringkeeper")
        move("journal.*", former, host.data_log)
        host.has("kept")
    host.data = host.directory / "four"
    host.is_refused("RK2010", "move all files but journal.*")
    move("[!j]*", one, host.data)
    host.has("kept")


def two_names(host, name):
    host.data_log = name
    host.has(new=["kept"]).has("kept")
    expect("/kept" in run(BINARY, "inspect", host.cfg, "--znodes", "/"), "inspect does not find the data")
    run(BINARY, "export", "--data-dir", host.data, "--data-log-dir", name, scratch())


def test_one_directory_under_two_names():
    for form in "{}/link", "{}/data/../data", "{}/data/":
        host = standalone()
        (host.directory / "link").symlink_to("data")
        two_names(host, form.format(host.directory))


@pytest.mark.isolated
def test_one_directory_mounted_twice():
    host = standalone()
    mount = host.data_log
    run("mount", "--bind", host.data, mount)
    two_names(host, mount)
    run("umount", mount)


def test_a_level_too_deep_or_too_high():
    host = standalone().has(new=["kept"])
    theirs = standalone().copy(apache()[0], "version-2")
    for it, inner in (host, "ringkeeper"), (theirs, "version-2"):
        data, log = it.data, it.data_log
        for wrong in (data / inner, log / inner), (it.directory, it.directory):
            it.data, it.data_log = wrong
            it.is_refused("RK2011")
        it.data, it.data_log = data, log
    host.has("kept")
    host.data = host.data_log = host.directory
    for name in "data", "log":
        shutil.move(host.directory / name, scratch())
    host.has()


def test_a_standalone_server_on_apaches_data():
    host = standalone().copy(apache()[0], "version-2")
    command = re.search("`ringkeeper (import .*)`", host.is_refused("RK1603"))
    expect("backup jobs" in run(BINARY, *command[1].split()), "the import does not speak of backups")
    host.has_only_the_blocker()
    host.has("old", new=["ours"]).has("old", "ours")
    # Release 0.1 has left Apache's files and no note, and a copy changes the times of files.
    host.move_away("version-2")
    (host.copy(apache()[0], "version-2").data / "ringkeeper/apache-zxid").unlink()
    for file in host.directory.glob("*/version-2/*"):
        file.touch()
    host.has("old", "ours")
    host = standalone().copy(apache()[0], "version-2")
    host.move_away("version-2")
    host.has()


def test_the_way_back_from_an_import_in_place():
    host = standalone().copy(apache()[0], "version-2")
    host.convert()
    # The export never stops a start, whether or not ringkeeper had written before it.
    for names, new in (["old"], ["one"]), (["old", "one"], ["two"]):
        host.export_in_place()
        expect("RK16" not in host.has(*names, new=new).words, host.words)
        host.has_only_the_blocker()
    host.launch("apache38").process.wait(90)
    host.export_in_place()
    host.has("old", "one", "two", new=["back"], target="apache38")
    expect("RK1604" in run(BINARY, "export", "--data-dir", host.data, "--data-log-dir", host.data_log, host.data, fails=True), "it exports")
    host.follow(host.is_refused("RK1604"), "To serve them instead").has("old", "one", "two", "back")


def test_leftovers_of_the_last_release_are_moved_away():
    ours = standalone().copy(apache()[0], "version-2").imported_by_0_8()
    host, note = standalone().copy(ours, "version-2"), (ours.data / "ringkeeper/apache-zxid").read_text()
    expect("RK16" not in ours.has("old", new=["ours"]).words, ours.words)
    ours.has_only_the_blocker()
    # The same after that release has served.
    (host.copy(ours, "ringkeeper").data / "ringkeeper/apache-zxid").write_text(note)
    expect("RK1606" in host.has("old", "ours").words and "imported-" not in host.words, host.words)
    host.has_only_the_blocker()
    expect("RK16" not in host.has("old", "ours").words, host.words)


@pytest.mark.parametrize("past", ["lower", "equal", "higher", "none"])
@pytest.mark.parametrize("is_container", [False, True])
def test_a_restore_is_refused_until_it_is_served_or_discarded(past, is_container):
    """`past` compares the backup with the data that was imported."""
    first, second = apache()
    source, backup = {"lower": (second, first), "equal": (first, first), "higher": (first, second), "none": (None, first)}[past]
    names = {None: [], first: ["old"], second: ["old", "new"]}
    host, many = standalone(), [f"n{number}" for number in range(9)]
    start = {"words": [BINARY, "container"], "env": {"ZOO_CONF_DIR": str(host.directory)}} if is_container else {}
    if source:
        host.copy(source, "version-2").convert()
    host.has(*names[source], new=many, **start)
    for volumes, advice in (["log"], "discard"), (["data"], "discard"), (["data", "log"], "serve"):
        if past == "lower":
            host.move_away("version-2")
        for volume in volumes:
            shutil.copytree(backup.directory / volume / "version-2", host.directory / volume / "version-2", dirs_exist_ok=True)
        refusal = host.launch(**start).ends(3, "RK1604") if is_container else host.is_refused("RK1604")
        if advice == "discard":
            host.follow(refusal, "To discard them").has(*names[source], *many, **start)
    host.follow(refusal.split(", and run")[0] + "; a container" if is_container else refusal, "To serve them instead")
    host.has(*names[backup], **start).has_only_the_blocker()


def test_another_tree_at_the_same_zxid_is_no_export():
    one, other = (standalone().has(new=[name]) for name in ("one", "other"))
    run(BINARY, "export", "--data-dir", other.data, "--data-log-dir", other.data_log, one.data)
    one.is_refused("RK1604")


def test_a_restore_into_the_directories_that_adopt_has_left():
    theirs, host = standalone().copy(apache()[1], "version-2"), standalone()
    dirs = ["--data-dir", host.data, "--data-log-dir", host.data_log]
    run(BINARY, "import", theirs.data, "--apache-log-dir", theirs.data_log, *dirs)
    # Files that are newer than such a short flag, but have the server's present data, are recorded as leftovers.
    (host.data / "imported").write_text(f"{theirs.data}\n{theirs.data_log}\n")
    os.utime(host.data / "imported", (0, 0))
    (host.data / "ringkeeper/migrating").touch()
    expect("RK16" not in host.has("old", "new", new=["ours"]).words and (theirs.data_log / BLOCKER).exists(), host.words)
    # Neither a lost blocker, nor deleted files, nor a copy with new times stops a start.
    (theirs.data_log / BLOCKER).unlink()
    expect("RK16" not in host.has("old", "new", "ours").words and (theirs.data_log / BLOCKER).exists(), host.words)
    for log in set(theirs.data_log.glob("version-2/log.*")) - {theirs.data_log / BLOCKER}:
        shutil.move(log, theirs.directory)
    expect("have fewer transactions" in host.has("old", "new", "ours").words, host.words)
    for log in theirs.directory.glob("log.*"):
        shutil.copyfile(log, theirs.data_log / "version-2" / log.name)
        os.utime(theirs.data_log / "version-2" / log.name, (1, 1))
    expect("RK16" not in host.has("old", "new", "ours").words, host.words)
    theirs.move_away("version-2")
    theirs.copy(apache()[0], "version-2")
    for file in theirs.directory.glob("*/version-2/*"):
        os.utime(file, (2, 2))
    expect("the step `start`" in host.is_refused("RK1604"), "the advice does not fit")
    # After `finish`, the directories may have a new use.
    (host.data / "ringkeeper/migrating").unlink()
    expect("RK1607" in host.has("old", "new", "ours").words, host.words)
    host.move_away("ringkeeper")
    host.is_refused("RK1604")
    theirs.move_away("version-2")
    host.is_refused("RK1603", "truncate -s 0")
    (host.data / "imported").write_text("")
    host.has()


def test_a_lost_directory_gives_no_empty_tree_after_an_import_in_place():
    host = standalone().copy(apache()[0], "version-2")
    host.convert()
    host.has("old").move_away("ringkeeper")
    expect("version-2.imported-" in host.is_refused("RK1603"), "the old files are not named")
    for file in host.data.glob("version-2.imported-*/*"):
        file.unlink()
    host.has()


def test_leftovers_that_cannot_be_moved_never_stop_a_start():
    if os.geteuid() != 0:
        raise NotRun("it needs root")
    host = standalone().copy(apache()[0], "version-2").imported_by_0_8()
    (host.data_log / "ringkeeper").mkdir()
    run("chown", "-R", "65534", host.data / "ringkeeper", host.data_log / "ringkeeper")
    run("chown", "-R", "65533", *host.directory.glob("*/version-2"))
    run("chmod", "-R", "a+rX", host.directory)
    as_nobody = {"words": [shutil.copy(BINARY, scratch()), "serve", host.cfg], **NOBODY}
    expect("RK1610" in host.has("old", new=["ours"], **as_nobody).words, host.words)
    # The parent is enough, although Apache's user owns version-2.
    os.chown(host.data, NOBODY["user"], NOBODY["group"])
    expect("RK1610" in host.has("old", "ours", **as_nobody).words and (host.data / BLOCKER).exists(), host.words)
    os.chown(host.data_log, NOBODY["user"], NOBODY["group"])
    host.has("old", "ours", **as_nobody).has_only_the_blocker()


def test_an_empty_version_2_is_blocked():
    host = standalone()
    expect(not (host.has(new=["ours"]).data / "version-2").exists(), "Apache has never been here")
    (host.data / "version-2").mkdir()
    host.has("ours").has_only_the_blocker()


def test_apache_has_run_again():
    ours = standalone().copy(apache()[0], "version-2")
    ours.convert()
    # Ours has the higher zxid, and lacks Apache's write all the same.
    many = [f"n{number}" for number in range(20)]
    ours.has("old", new=many)
    for has_note in True, False:
        host = standalone().copy(ours, "ringkeeper").copy(apache()[1], "version-2")
        if not has_note:
            (host.data / "ringkeeper/apache-zxid").unlink()
            for file in host.directory.glob("*/ringkeeper/*"):
                os.utime(file, (1e9, 1e9))
        host.is_refused("RK1604")
        expect("RK1604" in run(BINARY, "inspect", host.cfg), "inspect does not say so")
        if has_note:
            host.move_away("version-2")
            host.has("old", *many)
    host.move_away("ringkeeper")
    host.convert()
    host.has("old", "new")
    # An export has only a zxid to tell by.
    older = standalone().copy(host, "ringkeeper")
    host.has("old", "new", new=["newest"])
    run(BINARY, "export", "--data-dir", host.data, "--data-log-dir", host.data_log, older.data)
    older.is_refused("RK1604")


def test_members_on_apaches_data_found_no_ensemble():
    members = ensemble()
    for member in members:
        (member.copy(apache()[0], "version-2").data / "initialize").touch()
    have_no_leader([member.launch() for member in members])
    expect(all("RK1602" in member.words for member in members), "they do not say why")
    for member in members[:2]:
        member.stop()
        member.move_away("ringkeeper")
        member.convert()
        member.launch()
    expect(members[2].names() == {"old"}, "the leader has not sent the data")


def test_empty_members_found_no_ensemble_beside_one_with_apaches_data():
    members = ensemble()
    members[0].copy(apache()[0], "version-2")
    have_no_leader([member.launch() for member in members])


def test_apaches_members_are_replaced_in_place():
    members = [member.launch("apache38") for member in ensemble()]
    names = members[0].names("apache")
    for member in members:
        until("all members", lambda: all(it.serves() for it in members))
        member.stop()
        names.add(f"port{member.client_port}")
        expect(member.launch().names(f"port{member.client_port}") == names and "RK1602" in member.words, member.words)
    for member in members:
        until("the move of Apache's files", lambda it=member: "RK1606" in it.words)
        member.stop()
        member.has_only_the_blocker()
    # As after an upgrade from release 0.1.
    (members[0].data / "ringkeeper/apache-zxid").unlink()
    for member in members:
        member.launch()
    expect(all(member.names() == names and "RK160" not in member.words for member in members), "Apache's old files are in the way")


def test_a_take_over_is_finished_after_a_crash():
    for renamed in [], ["data"]:
        host = standalone().copy(apache()[0], "version-2")
        for name in "acceptedEpoch", "currentEpoch":
            (host.data / "version-2" / name).write_text("7")
        host.imported_by_0_8()
        for file in host.data.glob("ringkeeper/*Epoch"):
            file.unlink()
        for name in renamed:
            (host.directory / name / "version-2").rename(host.directory / name / "version-2.imported-3")
        host.has("old", words=[BINARY, "container"], env={"ZOO_CONF_DIR": str(host.directory)})
        host.has_only_the_blocker()
        expect(renamed or (host.data / "ringkeeper/acceptedEpoch").read_text() == "7", "the epochs are not taken over")


def test_a_directory_vanishes_and_comes_back():
    for name in "data", "log", "data/ringkeeper":
        host, away = standalone(), scratch() / "away"
        host.runs_with("kept")
        (host.directory / name).rename(away)
        host.ends(1, "RK2012", "is gone")
        host.is_refused("RK2013")
        away.rename(host.directory / name)
        expect("RK2013" in host.has("kept").words and "RK2013" not in host.has("kept").words, "the loss is not told exactly once")


def test_the_data_is_deleted_or_replaced():
    def replace(host):
        host.data.rename(scratch() / "away")
        (host.data / "ringkeeper").mkdir(parents=True)

    backup = apache()[0]
    for lose in lambda it: shutil.rmtree(it.data), lambda it: run("sh", "-c", f"rm -r {it.data}/ringkeeper/*"), replace:
        host = standalone()
        host.data_log = host.data
        host.runs_with("lost")
        lose(host)
        host.ends(1, "RK2012")
        mark = re.search(r"delete (\S+)", host.is_refused("RK2013"))[1]
        if lose is replace:
            run(BINARY, "import", backup.data, "--apache-log-dir", backup.data_log, "--data-dir", host.data)
            host.has("old")
        else:
            os.unlink(mark)
            host.has()


def test_the_segment_is_lost():
    for how in "rm $0", "cp $0 copy && mv copy $0", ": >$0":
        host = standalone()
        host.launch().names("written-here")
        segment = next(file for file in host.data_log.glob("ringkeeper/journal.*") if b"written-here" in file.read_bytes())
        run("sh", "-c", how, segment, cwd=host.directory)
        host.ends(1, "RK2012", segment.name)


def test_a_member_that_has_lost_its_data_has_no_vote():
    members = [member.launch() for member in ensemble()]
    members[0].names("kept")
    for lost in members[:1], members:
        until("all members", lambda: all(it.serves() for it in members))
        for member in lost:
            member.move_away("ringkeeper")
        for member in lost:
            member.ends(1, "RK2012")
        for member in lost:
            member.launch()
        if lost is not members:
            expect(members[0].names() == {"kept"}, "the leader has not sent the data")
    have_no_leader(members)
    for member in members:
        expect("RK2013" in member.words, "it does not say why")
        member.stop()
        for mark in member.directory.glob("*/ringkeeper.lost"):
            mark.unlink()
    expect([member.launch() for member in members][0].names() == set(), "the ensemble is not new")


def test_a_second_server_waits_for_the_first():
    first, second = standalone(), standalone()
    first.launch().names("kept")
    for file in first.directory.glob("*/ringkeeper/lock"):
        file.unlink()
    for data in second.data, first.data:
        second.data, second.data_log = data, first.data_log
        second.launch().ends(3, "RK2001", "another server")
    expect("in use" in run(BINARY, "export", "--data-dir", first.data, "--data-log-dir", first.data_log, scratch(), fails=True),
           "it exports")
    expect(first.names("later") == {"kept", "later"}, "the first server has not gone on")
    first.stop()
    # All that release 0.1 locks.
    with (first.data / "ringkeeper/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        second.launch().ends(3, "RK2001")
    second.has("kept", "later")


def test_another_user_starts_below_unreadable_folders():
    if os.geteuid() != 0:
        raise NotRun("it needs root")
    host = standalone()
    # The first folder may only be crossed, the second also be written to.
    host.directory.chmod(0o711)
    host.data_log.chmod(0o733)
    host.data_log /= "new/deeper"
    as_nobody = {"words": [shutil.copy(BINARY, scratch()), "serve", host.cfg], **NOBODY}
    host.launch(**as_nobody).ends(3, "RK2001", str(host.data))
    os.chown(host.data, NOBODY["user"], NOBODY["group"])
    host.has(new=["kept"], **as_nobody).has("kept", **as_nobody)


def test_a_file_system_cannot_sync_folders():
    library = scratch() / "no_folder_sync.so"
    run("cc", "-shared", "-fPIC", "-o", library, HERE / "no_folder_sync.c")
    environment = os.environ | {"LD_PRELOAD": str(library)}
    run("sync", library.parent, env=environment, fails=True)
    host = standalone(f"standaloneEnabled=false\nserver.1=127.0.0.1:{':'.join(map(str, servers.unused_ports(2)))}\n")
    Server.write_id(host)
    host.has(new=["kept"], env=environment).has("kept", env=environment)
    expect("RK210" not in host.words.replace("RK2102", "").replace("RK2101", ""), host.words)


@pytest.fixture(autouse=True)
def kill_hosts():
    yield
    while HOSTS:
        HOSTS.pop().kill()

"""One volume passes between Apache and `ringkeeper container`, and `import` reads what Apache leaves.

Whichever server starts must serve every acknowledged write, or refuse to start. volumes.py covers the images' mounts.
"""

import itertools
import os
import shutil
import socket
import struct
import subprocess
import tarfile
import zlib
from pathlib import Path

import pytest
import released
from common import BINARY, HERE, NotRun, run, servers, until
from fixture import Ensemble, Server

BLOCKER = "version-2/log.7fffffffffffffff"
APACHE = "apache39"


class Pod(Server):
    """A server whose image changes, and whose volumes stay."""

    @property
    def variables(self):
        return os.environ | {"ZOO_CONF_DIR": str(self.directory)}

    def start(self, image, before=()):
        """`image` is a kind of Apache, or the path of a ringkeeper binary."""
        is_apache = str(image).startswith("apache")
        self.kind = image if is_apache else "ringkeeper"
        return self.launch() if is_apache else self.launch(before, [image, "container"], env=self.variables)

    def comes_up(self):
        until("a start or a refusal", lambda: not self.running or self.status())
        return self.running

    def names(self, *new):
        until("a server", self.serves)
        with self.connect() as client:
            for name in new:
                client.create(f"/{name}")
            client.sync()
            return set(client.children("/")) - {"zookeeper"}

    def has(self, image, *names, new=()):
        assert self.start(image).names(*new) == {*names, *new}, self.words
        self.stop()

    def refuses(self, image):
        assert not self.start(image).comes_up(), self.words
        return self.words

    def give_back(self, *flags, fails=False):
        return run(BINARY, "container", "give-back", *flags, env=self.variables, fails=fails)

    def listing(self):
        """The files, and the blocker's text."""
        files = [it for volume in self.volumes for it in volume.rglob("*") if it.is_file() and not it.name.startswith(".tmp-")]
        return frozenset((it, it.read_text() if it.match(BLOCKER) else None) for it in files)

    @property
    def volumes(self):
        return [self.data, self.data_log] if self.data_log else [self.data]

    def save(self, name):
        for volume in self.volumes:
            shutil.rmtree(f"{volume}.{name}", ignore_errors=True)
            shutil.copytree(volume, f"{volume}.{name}")

    def load(self, name):
        for volume in self.volumes:
            shutil.rmtree(volume)
            shutil.copytree(f"{volume}.{name}", volume)


@pytest.fixture
def pods():
    servers.install("debian", "venv", "jars39")
    made = []

    def make(count=1, has_log_volume=False):
        made.append(Ensemble(count, server=Pod, tick=500, init=120, sync=60, calm=True))
        for pod in made[-1].members:
            if has_log_volume:
                pod.data_log = pod.directory / "log"
                pod.data_log.mkdir()
            pod.write_configuration()
        return made[-1].members if count > 1 else made[-1][1]

    yield make
    for ensemble in made:
        ensemble.close()


def converted(pod, apache=APACHE, binary=BINARY):
    pod.has(apache, new=["before"])
    pod.has(binary, "before", new=["after"])
    return pod


def test_a_give_back_without_the_volumes_fails(tmp_path):
    variables = os.environ | {"ZOO_DATA_DIR": str(tmp_path), "ZOO_DATA_LOG_DIR": str(tmp_path)}
    assert "Is the volume mounted?" in run(BINARY, "container", "give-back", env=variables, fails=True)


@pytest.mark.parametrize("has_log_volume", [False, True])
@pytest.mark.parametrize("apache", ["apache38", "apache39"])
def test_a_lone_server_is_rolled_back_and_migrated_again(pods, apache, has_log_volume):
    pod = converted(pods(1, has_log_volume), apache)
    pod.refuses(apache)
    pod.has(BINARY, "before", "after")
    assert "Apache can start" in pod.give_back()
    pod.has(apache, "before", "after", new=["back"])
    # An init container repeats the command before each start of Apache.
    before = pod.listing()
    assert "Apache can start" in pod.give_back() and pod.listing() == before
    pod.has(BINARY, "before", "after", "back", new=["again"])
    pod.refuses(apache)
    pod.give_back()
    pod.has(apache, "before", "after", "back", "again")


def test_the_volume_changes_hands_without_a_write(pods):
    pod = converted(pods(1, has_log_volume=True))
    for apache_runs in False, False, True:
        pod.give_back()
        if apache_runs:
            until("Apache", pod.start(APACHE).serves)
            pod.stop()
        until("ringkeeper", pod.start(BINARY).serves)
        pod.stop()
    pod.has(BINARY, "before", "after")


def test_a_second_migration_needs_the_logs_that_apache_has_written(pods):
    pod = converted(pods(1, has_log_volume=True))
    pod.give_back()
    pod.has(APACHE, "before", "after", new=["back"])
    shutil.rmtree(pod.data_log / "version-2")
    assert "has no logs" in pod.refuses(BINARY)


@pytest.mark.parametrize(("apache", "has_log_volume"), [("apache38", False), ("apache39", True)])
def test_an_ensemble_is_rolled_back_and_migrated_again(pods, apache, has_log_volume):
    members = [pod.start(apache) for pod in pods(3, has_log_volume)]
    names = members[0].names("first")
    for number, (image, pod) in enumerate(itertools.product([BINARY, apache, BINARY], members)):
        until("all members", lambda: all(it.serves() for it in members))
        pod.stop()
        if image == apache:
            pod.refuses(apache)
            pod.give_back()
        names.add(f"n{number}")
        assert pod.start(image).names(f"n{number}") == names
    # Without a leader to copy from, each volume must have the data itself.
    assert all(pod.names() == names for pod in members)
    for pod in members:
        pod.stop()
    for pod in members:
        pod.give_back()
        pod.start(apache)
    assert all(pod.names() == names for pod in members)


def test_a_volume_that_never_had_apache_is_blocked_too(pods):
    pod = pods()
    pod.has(BINARY, new=["ours"])
    pod.refuses(APACHE)
    pod.give_back()
    pod.has(APACHE, "ours")


def test_an_ensemble_that_never_had_apache_is_given_back(pods):
    members = [pod.start(BINARY) for pod in pods(3)]
    members[0].names("ours")
    assert all(pod.names() == {"ours"} for pod in members)
    for pod in members:
        pod.stop()
    for pod in members:
        assert "Apache can start" in pod.give_back()
        pod.start(APACHE)
    assert all(pod.names() == {"ours"} for pod in members)


def test_a_member_that_has_never_joined_is_given_back(pods):
    pod = pods(3)[0].start(BINARY)
    until("the election", lambda: "looking for a leader" in pod.words)
    pod.stop()
    pod.give_back()
    assert not (pod.data / BLOCKER).exists()


def test_the_blocker_outlasts_the_log_volume(pods):
    pod = converted(pods(1, has_log_volume=True))
    pod.data_log.rename(pod.directory / "away")
    pod.data_log.mkdir()
    pod.refuses(APACHE)
    pod.give_back(fails=True)
    pod.refuses(APACHE)


def test_giving_back_needs_a_stopped_server_but_no_valid_configuration(pods):
    pod = converted(pods())
    until("ringkeeper", pod.start(BINARY).serves)
    assert "in use" in pod.give_back(fails=True)
    assert pod.names("later") == {"before", "after", "later"} and (pod.data / BLOCKER).exists()
    pod.stop()
    pod.settings = "tickTime=soon\n"
    pod.refuses(BINARY)
    pod.give_back()
    pod.settings = ""
    pod.has(APACHE, "before", "after", "later")


def test_ttl_znodes_are_given_back_only_after_a_confirmation(pods):
    pod = pods()
    pod.settings = "extendedTypesEnabled=true\n"
    until("ringkeeper", pod.start(BINARY).serves)
    run(BINARY, "shell", "--server", pod.where, "create", "--ttl", "1h", "/lease")
    pod.stop()
    said = pod.give_back(fails=True)
    assert "RK2320" in said and "--extended-types-enabled" in said and (pod.data / BLOCKER).exists()
    pod.give_back("--extended-types-enabled")
    pod.has(APACHE, "lease")


def test_an_export_into_the_volume_lets_apache_start(pods):
    pod = converted(pods())
    run(BINARY, "export", "--data-dir", pod.data, pod.data)
    pod.has(APACHE, "before", "after")


@pytest.mark.parametrize("mode", [0o700, 0o2775, 0o777])
def test_whoever_can_write_the_directory_can_read_the_snapshot(pods, mode):
    """Apache may run as another user. It skips a snapshot that it cannot read, and starts empty."""
    pod = pods()
    pod.data.chmod(mode)
    pod.has(BINARY, new=["ours"])
    pod.give_back()
    [snapshot] = pod.data.glob("version-2/snapshot.*")
    assert snapshot.parent.stat().st_mode & 0o7777 == mode
    assert snapshot.stat().st_mode & 0o444 == (mode & 0o222) << 1


def test_files_beside_a_blocker_are_not_imported(pods, tmp_path):
    pod = converted(pods())
    shutil.copytree(next(pod.data.glob("version-2.imported-*")), pod.data / "version-2", dirs_exist_ok=True)
    assert "RK2311" in run(BINARY, "import", pod.data, "--data-dir", tmp_path, fails=True)
    shutil.rmtree(pod.data / "ringkeeper")
    assert "RK2311" in pod.refuses(BINARY) and "RK2311" in pod.give_back(fails=True)


def killed_at(number):
    """Runs a command until it is about to sync for the nth time. Each change of a file or directory is followed by a sync."""
    return ["strace", "-qq", "-o/dev/null", "-etrace=fsync", f"-einject=fsync:signal=KILL:when={number}"]


def each_interruption(pod, attempt):
    """Leaves the volumes in each state that `attempt` can be killed in. It returns whether it has finished."""
    pod.save("first")
    seen = {pod.listing()}
    for number in itertools.count(1):
        pod.load("first")
        if attempt(killed_at(number)):
            break
        if (state := pod.listing()) not in seen:
            seen.add(state)
            pod.save("killed")
            yield
    assert len(seen) > 3, "the command was hardly interrupted"


def survives(pod, names):
    """After an interruption, each of the three programs can come next."""
    if pod.start(APACHE).comes_up():
        assert pod.names() == names, pod.listing()
        pod.stop()
    pod.load("killed")
    pod.has(BINARY, *names)
    assert [it.name for volume in pod.volumes for it in volume.glob("version-2/*")] == [Path(BLOCKER).name]
    pod.load("killed")
    pod.give_back()
    assert not (pod.data / BLOCKER).exists()
    pod.has(APACHE, *names, new=["back"])
    pod.has(BINARY, *names, "back")


@pytest.mark.parametrize("has_log_volume", [False, True])
def test_a_kill_at_any_point_of_the_conversion(pods, has_log_volume):
    pod = pods(1, has_log_volume)
    pod.has(APACHE, new=["before"])

    def attempt(tracer):
        # The server ends after the conversion, because its port is taken.
        with socket.create_server(pod.address):
            pod.start(BINARY, tracer).process.wait(90)
        return "taking over" in pod.words

    for _ in each_interruption(pod, attempt):
        survives(pod, {"before"})


@pytest.mark.parametrize("has_log_volume", [False, True])
def test_a_kill_at_any_point_of_the_way_back(pods, has_log_volume):
    pod = converted(pods(1, has_log_volume))

    def attempt(tracer):
        return subprocess.run([*tracer, BINARY, "container", "give-back"], env=pod.variables, check=False).returncode == 0

    for _ in each_interruption(pod, attempt):
        survives(pod, {"before", "after"})


def serves_plainly(pod, binary, *names, new=()):
    pod.kind = "ringkeeper"
    assert pod.launch((), [binary, "serve", pod.cfg]).names(*new) == {*names, *new}, pod.words
    pod.stop()


def test_the_last_release_shares_a_directory_that_was_imported_in_place(pods):
    pod, old = pods(1, has_log_volume=True), released.binary(released.LAST)
    dirs = ["--data-dir", pod.data, "--data-log-dir", pod.data_log]
    pod.has(APACHE, new=["before"])
    run(old, "import", pod.data, "--apache-log-dir", pod.data_log, *dirs)
    names = ["before"]
    # Each release starts after the other, with and without an export in between.
    for exporter, binary in (None, old), (None, BINARY), (old, old), (None, BINARY), (BINARY, old), (None, BINARY), (old, BINARY):
        if exporter:
            run(exporter, "export", *dirs, pod.data)
        serves_plainly(pod, binary, *names, new=[name := f"n{len(names)}"])
        names.append(name)
        assert binary == old or (pod.data / BLOCKER).exists()
    pod.refuses(APACHE)


@pytest.mark.parametrize("has_log_volume", [False, True])
def test_the_last_release_shares_the_volume(pods, has_log_volume):
    old = released.binary(released.LAST)
    pod = converted(pods(1, has_log_volume), binary=old)
    pod.save("old")
    pod.give_back()
    pod.has(APACHE, "before", "after")
    pod.load("old")
    pod.has(BINARY, "before", "after", new=["new"])
    pod.has(old, "before", "after", "new", new=["old"])
    pod.refuses(APACHE)
    pod.give_back()
    pod.has(old, "before", "after", "new", "old")
    # This volume has never had Apache's data.
    pod = pods(1, has_log_volume)
    pod.has(BINARY, new=["new"])
    pod.has(old, "new")


def test_a_running_apache_is_not_imported(pods, tmp_path):
    pod = pods(1, has_log_volume=True)
    pod.has(APACHE, new=["before"])
    words = [BINARY, "import", pod.data, "--apache-log-dir", pod.data_log, "--data-dir", tmp_path / "new"]
    until("Apache", pod.start(APACHE).serves)
    # Apache has no log open until its first write.
    for new in [], ["later"]:
        if new:
            pod.names(*new)
        before = pod.listing()
        for said in run(*words, fails=True), run(BINARY, "container", env=pod.variables, fails=True):
            assert "RK2310" in said and f"process {pod.process.pid}" in said
        assert pod.listing() == before and not (tmp_path / "new").exists()
        assert "a server is using this directory" in run(BINARY, "inspect", pod.cfg)
    pod.save("copy")
    run(BINARY, "import", f"{pod.data}.copy", "--apache-log-dir", f"{pod.data_log}.copy", "--data-dir", tmp_path / "copy")
    pod.stop()
    run(*words)


def test_apache_is_seen_from_another_container_and_by_another_user(pods):
    if subprocess.run(["unshare", "-pf", "--mount-proc", "true"], check=False).returncode != 0:
        raise NotRun("it needs root, and a machine that allows namespaces")
    pod = pods()
    pod.cluster.directory.chmod(0o755)
    (target := pod.directory / "target").mkdir()
    target.chmod(0o777)
    words = [shutil.copy(BINARY, pod.directory), "import", pod.data, "--data-dir", target]
    nobody = {"user": 65534, "group": 65534, "extra_groups": [], "cwd": "/"}
    pod.start(APACHE).names("before")
    assert "open for writing" in run("unshare", "-pf", "--mount-proc", *words, fails=True)
    assert f"still runs, as process {pod.process.pid}" in run(*words, fails=True, **nobody)
    pod.cfg.chmod(0o600)
    assert "only its user or root" in run(*words, fails=True, **nobody)


@pytest.fixture
def overlapped(pods):
    """Apache 3.9.5 wrote snapshot.17 while it applied zxid 0x18. The snapshot has a part of that create, and the digest of 0x17."""
    pod = pods()
    with tarfile.open(HERE / "overlapped.tar.xz") as archive:
        archive.extractall(pod.data)
    return pod


def is_accepted(pod, target):
    assert "/n15" in run(BINARY, "inspect", pod.data, "--znodes", "/")
    run(BINARY, "import", pod.data, "--data-dir", target)
    assert "n15" in pod.start(BINARY).names()


def test_a_snapshot_that_overlapped_a_write_is_accepted(overlapped, tmp_path):
    is_accepted(overlapped, tmp_path)


def test_a_log_with_a_huge_zero_tail_is_accepted(overlapped, tmp_path):
    for log in overlapped.data.glob("version-2/log.*"):
        os.truncate(log, 1 << 40)
    is_accepted(overlapped, tmp_path)


def change_a_value(folder):
    """Changes the mtime of the last znode, and corrects the three seals, each a checksum of all earlier bytes and a "/"."""
    data = bytearray((file := folder / "snapshot.17").read_bytes())
    first_seal = len(data) - 13 - 33 - 21
    data[first_seal - 5 - 29] ^= 1
    for seal in first_seal, first_seal + 33, first_seal + 54:
        data[seal:seal + 8] = struct.pack(">q", zlib.adler32(data[:seal]))
    file.write_bytes(data)


def lose_the_overlapping_write(folder):
    (folder / "log.19").unlink()
    log = folder / "log.f"
    data, offset = log.read_bytes(), 16
    while struct.unpack_from(">q", data, offset + 24)[0] < 0x18:
        offset += 13 + struct.unpack_from(">i", data, offset + 8)[0]
    os.truncate(log, offset)


@pytest.mark.parametrize("damage", [change_a_value, lose_the_overlapping_write])
def test_a_tree_that_never_matches_apaches_is_refused(overlapped, tmp_path, damage):
    damage(overlapped.data / "version-2")
    words = [BINARY, "import", overlapped.data, "--data-dir", tmp_path]
    for said in run(*words, fails=True), run(BINARY, "inspect", overlapped.data, fails=True), overlapped.refuses(BINARY):
        assert "the tree's digest is" in said
    assert "the tree's digest is" in run(*words, "--ignore-digest")

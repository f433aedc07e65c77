"""`backup save` never destroys an earlier file that may have the only copy of some data."""

import gzip
import re
import shutil
import subprocess

import pytest
from desk import SUPER, Desk
from fixture import servers, wait_for


class Job:
    """A lone server, and the nightly job that saves it to one file, or to a directory with `--rotate 1`."""

    def __init__(self, made, folder, rotates):
        self.desk, self.folder, self.file = Desk(made), folder, folder / "zk.snapshot"
        self.target = [folder, "--rotate", 1] if rotates else [self.file]
        self.server = made[1]
        made.__enter__()
        folder.mkdir()

    def write(self, path, value):
        with self.server.connect() as client:
            (client.set if client.exists(path) else client.create)(path, value)

    def delete(self, path):
        with self.server.connect() as client:
            client.delete(path)

    def save(self, code=0):
        return self.desk.run("backup", "save", *self.target, code=code, env=SUPER)

    def holders(self, value):
        return [it for it in self.folder.iterdir() if value in it.read_bytes()]

    def start_on(self, data):
        self.server.stop()
        self.server.empty()
        if data:
            shutil.copytree(data, self.server.data, dirs_exist_ok=True)
        self.server.restart()


@pytest.fixture
def job(ensemble, tmp_path):
    return lambda rotates=False: Job(ensemble(1, start=False), tmp_path / "backups", rotates)


@pytest.mark.parametrize("rotates", [False, True])
def test_an_emptied_server_leaves_the_backup_although_its_clients_fill_it_again(job, rotates):
    job = job(rotates)
    for value in b"FIRST", b"ONLY-COPY":
        job.write("/app", value)
        job.save()
    [good] = job.folder.iterdir()
    assert job.holders(b"ONLY-COPY") == [good]
    job.start_on(None)
    for writes in 0, 10:
        for _ in range(writes):
            job.write("/app", b"default")
        said = job.save(code=0 if rotates else 1)
        assert job.holders(b"ONLY-COPY") if rotates else "RK7030" in said and job.holders(b"ONLY-COPY") == [good]
    assert len(list(job.folder.iterdir())) == 1 + rotates


@pytest.mark.parametrize("rotates", [False, True])
def test_a_server_that_went_back_in_time_leaves_the_newer_backup(job, tmp_path, rotates):
    job = job(rotates=rotates)
    job.write("/app", b"old")
    job.server.stop()
    shutil.copytree(job.server.data, tmp_path / "copy")
    job.server.restart()
    job.write("/app", b"ONLY-COPY")
    job.save()
    job.start_on(tmp_path / "copy")
    assert ("RK7031" if rotates else "RK7030") in job.save(code=0 if rotates else 1)
    for _ in range(5):
        job.write("/other", b"overtaken")
    job.save()
    assert "RK7031" not in job.save()
    assert (len(job.holders(b"ONLY-COPY")), len(job.holders(b"overtaken"))) == (1, 1)


@pytest.mark.parametrize("is_offline", [False, True])
def test_the_job_goes_on_after_a_restore_of_an_older_backup(job, tmp_path, is_offline):
    job = job()
    job.write("/app", b"old")
    job.save()
    older = shutil.copy(job.file, tmp_path / "older")
    job.write("/app", b"ONLY-COPY")
    job.save()
    if is_offline:
        job.server.stop()
        job.server.empty()
        job.desk.run("backup", "restore", older, "--data-dir", job.server.data)
        job.server.restart()
    else:
        job.desk.run("backup", "restore", older, "--yes", env=SUPER)
    assert "RK7031" in job.save() and "RK7031" not in job.save()
    assert [it.name for it in job.holders(b"ONLY-COPY")] == ["zk.snapshot.kept-1"]


def test_a_file_that_is_no_backup_is_kept_and_a_compressed_backup_is_compared(job):
    job = job()
    job.write("/app", b"value")
    for content in b"", b"NOTES", b"MORE":
        job.file.write_bytes(content)
        assert ("RK7031" in job.save()) == bool(content)
    assert [(job.folder / f"zk.snapshot.kept-{number}").read_bytes() for number in (1, 2)] == [b"NOTES", b"MORE"]
    job.file.write_bytes(gzip.compress(job.file.read_bytes()))
    job.start_on(None)
    assert "RK7030" in job.save(code=1)


def test_a_lost_write_is_found_among_many_newer_ones(job, tmp_path):
    job = job()
    job.write("/workers", b"")
    with job.server.connect() as client:
        client.load("/static", 1100, b"")
    job.write("/app", b"old")
    job.server.stop()
    shutil.copytree(job.server.data, tmp_path / "copy")
    job.server.restart()
    job.write("/app", b"ONLY-COPY")
    with job.server.connect() as client:
        for number in range(1100):
            client.create(f"/workers/first-{number}", flags=1)
        job.save()
    job.start_on(tmp_path / "copy")
    with job.server.connect() as client:
        for number in range(1200):
            client.create(f"/workers/second-{number}", flags=1)
        assert "RK7031" in job.save()
    assert [it.name for it in job.holders(b"ONLY-COPY")] == ["zk.snapshot.kept-1"]


@pytest.mark.parametrize("other_writes", [0, 10], ids=["same_zxid", "later_zxid"])
def test_a_new_sibling_does_not_hide_a_lost_znode(job, tmp_path, other_writes):
    job = job()
    job.write("/app", b"")
    job.server.stop()
    shutil.copytree(job.server.data, tmp_path / "copy")
    job.server.restart()
    job.write("/app/first", b"ONLY-COPY")
    job.save()
    job.start_on(tmp_path / "copy")
    for _ in range(other_writes):
        job.write("/other", b"")
    job.write("/app/second", b"")
    assert "RK7031" in job.save()
    # A client's deletion beside a creation is no loss.
    with job.server.connect() as client:
        client.delete("/app/second")
        client.create("/app/third")
    assert "RK7031" not in job.save()
    assert [it.name for it in job.holders(b"ONLY-COPY")] == ["zk.snapshot.kept-1"]


@pytest.mark.parametrize("is_refilled", [False, True])
@pytest.mark.parametrize("rotates", [False, True])
def test_the_backup_of_a_tree_that_clients_have_emptied_is_kept(job, rotates, is_refilled):
    job = job(rotates)
    job.write("/app", b"ONLY-COPY")
    with job.server.connect() as client:
        client.create("/survivor", flags=1)
        job.save()
        job.delete("/app")
        if is_refilled:
            job.write("/app", b"default")
        assert ["RK7031" in job.save() for _ in range(3)] == [True, False, False]
    assert (len(job.holders(b"ONLY-COPY")), len(list(job.folder.iterdir()))) == (1, 2)
    if rotates:
        restore = "backup", "restore", job.folder, "--path", "/app", "--yes"
        before = re.search(r"give --at (\S+)", job.desk.run(*restore, code=1))[1]
        job.desk.run(*restore, "--at", before)
        assert job.desk.run("shell", "cat", "/app").strip() == "ONLY-COPY"


def test_the_retention_of_a_continuous_backup_spares_an_emptied_tree(job):
    job = job()
    job.write("/app", b"ONLY-COPY")
    follow = job.desk.spawn("backup", "save", "--follow", job.folder, "--keep", "1ms")

    def numbers(extension):
        return {int(it.stem) for it in job.folder.glob(f"0*.{extension}")}

    try:
        wait_for("the first part is pruned", lambda: min(numbers("log"), default=0) > 1, 60)
        job.delete("/app")
        wait_for("a part is kept", lambda: numbers("kept"), 60)
        wait_for("later parts are pruned", lambda: min(numbers("log") - numbers("kept")) > max(numbers("kept")) + 1, 60)
    finally:
        follow.kill()
    assert "RK7031" in follow.communicate()[0]
    begin = re.search(r"Every moment from zxid \w+ \((\S+)\)", job.desk.run("backup", "verify", job.folder))[1]
    assert job.desk.run("shell", "cat", "/app", "--data-dir", job.folder, "--at", begin).strip() == "ONLY-COPY"
    assert len(job.desk.run("backup", "list", job.folder).splitlines()) == len(numbers("snapshot"))
    assert "give --at" in job.desk.run("backup", "restore", job.folder, "--dry-run", code=1)
    job.desk.run("backup", "save", job.folder, "--rotate", 2)
    [rotated] = job.folder.glob("*Z-*.snapshot")
    assert all(str(rotated) in job.desk.run("backup", command, job.folder) for command in ("list", "verify"))


def test_a_limit_that_deletes_backups_needs_a_unit(job):
    job = job()
    for flag in "--keep=7", "--keep=0.5", "--keep=1e3", "--keep-size=10":
        assert "needs a unit" in job.desk.run("backup", "save", "--follow", job.folder, flag, code=2)


@pytest.mark.parametrize("rotates", [False, True])
def test_every_reader_takes_a_file_and_a_rotated_directory(job, tmp_path, rotates):
    job = job(rotates)
    place, run = job.target[0], job.desk.run
    for value in b"older", b"newer":
        job.write("/app", value)
        run("backup", "save", place, *(["--rotate", 5] if rotates else []))
    files = sorted(job.folder.iterdir())
    assert [line.split()[0] for line in run("backup", "list", place).splitlines()] == list(map(str, files))
    assert run("backup", "verify", place).count("is intact") == len(files)
    assert "newer" in run("shell", "cat", "/app", "--data-dir", place) and "/app" in run("inspect", place, "--znodes", "/")
    assert "no transactions" in run("history", "/app", "--data-dir", place, code=9)
    with (tmp_path / "copy").open("wb") as copy:
        subprocess.run([servers.ringkeeper_binary(), "backup", "cat", place], stdout=copy, check=True)
    assert "newer" in run("shell", "cat", "/app", "--data-dir", tmp_path / "copy")
    job.delete("/app")
    run("backup", "restore", place, "--yes")
    assert run("shell", "cat", "/app").strip() == "newer"
    if rotates:
        for at in files[0].name.rpartition("-")[0], re.search(r"zxid (\w+)", run("backup", "verify", files[0]))[1]:
            assert "older" in run("shell", "cat", "/app", "--data-dir", place, "--at", at)
        assert "begins only at" in run("backup", "restore", place, "--at", "1h ago", code=1)
        files[0].write_bytes(files[0].read_bytes()[:-30])
        assert f"damaged:\n  {files[0]}" in run("backup", "verify", place, code=1)

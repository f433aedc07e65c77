"""`backup save` never destroys an earlier file that may have the only copy of some data."""

import gzip
import shutil

import pytest
from desk import SUPER, Desk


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

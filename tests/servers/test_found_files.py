"""A server starts on files that it has not written itself: an unsynced copy, or segments above today's limit."""

import fcntl
import os
import shutil
import struct
import subprocess

import pytest
from fixture import wait_for

EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2


class Disk:
    """An ext4 file system whose power can fail."""

    def __init__(self, path):
        self.path, self.image = path, path.with_suffix(".image")
        path.mkdir()
        with self.image.open("wb") as image:
            image.truncate(256 << 20)
        if not shutil.which("mkfs.ext4") or subprocess.run(["mkfs.ext4", "-q", self.image]).returncode or not self.mount():
            pytest.skip("no ext4 can be mounted here")

    def mount(self):
        return subprocess.run(["mount", "-o", "loop", self.image, self.path]).returncode == 0

    def cut_power(self):
        descriptor = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(descriptor)

    def reboot(self):
        subprocess.run(["umount", self.path], check=True)
        # A mount namespace that another test has just made may still hold the old mount. With the same image, `mount` would reuse its
        # loop device, and with it the file system that is shut down.
        copy = self.image.with_suffix(".rebooted")
        subprocess.run(["cp", "--sparse=always", self.image, copy], check=True)
        self.image = copy
        assert self.mount()


@pytest.fixture
def disk(tmp_path):
    yield (made := Disk(tmp_path / "disk"))
    subprocess.run(["umount", "-l", made.path])


@pytest.mark.system
@pytest.mark.parametrize(("count", "other_files"), [(1, 0), (1, 300), (3, 0)])
def test_a_power_failure_after_a_start_on_a_copy_loses_nothing(disk, ensemble, count, other_files):
    secret = disk.path / "secret"
    made = ensemble(count)
    member, names = made[1], [f"/n{number}" for number in range(50)]
    with member.connect() as client:
        for name in names:
            client.create(name, bytes(100))
    member.stop()
    for number in range(other_files):
        (member.data / f"ringkeeper/other{number}").touch()
    member.data, member.cfg = shutil.copytree(member.data, disk.path / "new/data"), disk.path / "zoo.cfg"
    if count > 1:
        secret.write_text("a secret that is long enough for session passwords\n")
        member.settings += f"ringkeeper.sessionSecretFile={secret}\n"
    wait_for("it serves", member.launch().serves, 60)
    with member.connect() as client:
        client.create("/after")
    small_files = [member.cfg, *([secret, member.data / "myid"] if count > 1 else [member.data / "ringkeeper/session-secret"])]
    contents = [file.read_bytes() for file in small_files]
    disk.cut_power()
    member.kill()
    disk.reboot()
    assert [file.read_bytes() for file in small_files] == contents
    wait_for("it serves again", member.launch().serves, 60)
    assert "RK2004" not in member.words and "RK2103" not in member.words
    with member.connect() as client:
        assert all(client.exists(name) for name in [*names, "/after"])
    member.stop()


def test_a_segment_above_the_limit_still_opens(ensemble):
    server = ensemble(1)[1]
    for name in "/before", "/after":
        with server.connect() as client:
            client.create(name)
        server.stop()
        for segment in server.data.glob("ringkeeper/journal.*"):
            os.truncate(segment, 160 << 20)
        wait_for("it serves", server.launch().serves, 60)
    with server.connect() as client:
        assert client.exists("/before") and client.exists("/after")

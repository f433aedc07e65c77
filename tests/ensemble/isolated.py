"""An ensemble in namespaces of its own, whose members can be cut off and whose disks can hang.

    enter(kinds)
    with Isolated(kinds, disks=True) as cluster:
        cluster.hang(cluster.leader()); ...; cluster.mend()

Its bridge, its networks and its mounts are seen by this program alone and end with it, so any number can run side by side.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from cluster import Cluster, Member, Skipped, servers
from disk import mount_small
from network import usable
from skips import need

INSIDE = "RINGKEEPER_ENSEMBLE_ISOLATED"
# `ip netns` keeps its names in /run, and network.py reads the links from /sys.
AROUND = ["unshare", "--net", "--mount", "--propagation", "private", "sh", "-ec",
          f'mount -t tmpfs tmpfs /run; mount -t sysfs sysfs /sys; ip link set lo up; export {INSIDE}=$$; exec "$@"', "-"]
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
LOOP_MAJOR = 7
# The file is sparse. A lone write takes a few blocks of journal, and a soak test makes many.
VOLUME_BYTES = 4 << 30


def is_inside() -> bool:
    return os.environ.get(INSIDE) == str(os.getpid())


def prepare(kinds: Sequence[str]) -> None:
    """Installs what these kinds need, which cannot be done inside. Skips where the namespaces cannot be had."""
    if os.geteuid() != 0:
        raise Skipped("namespaces and loop devices take root")
    need("system", "debian", *(["venv", "jars39"] if "apache39" in kinds else []))
    if not shutil.which("unshare") or subprocess.run([*AROUND, "true"], capture_output=True).returncode != 0:
        raise Skipped("this machine allows no namespaces for networks and mounts")


def enter(kinds: Sequence[str]) -> None:
    """Starts the program again in namespaces of its own, unless it is there."""
    if not is_inside():
        prepare(kinds)
        os.execvp(AROUND[0], [*AROUND, sys.executable, *sys.argv])
    if not usable():
        raise Skipped("this machine allows no bridges between network namespaces")


class Volume:
    """A file system on a loop device of its own. While it is frozen, whoever writes to it waits, and cannot even be killed."""

    def __init__(self, directory: Path) -> None:
        if not mount_small(directory, VOLUME_BYTES):
            raise Skipped("this machine allows no file system on a loop device")
        self.directory, self.is_frozen = directory, False
        self.handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        if not directory.is_mount() or os.major(os.fstat(self.handle).st_dev) != LOOP_MAJOR:
            raise RuntimeError(f"{directory} is not the file system that was made for it")
        # Its input ends when this program does, also by kill -9. No signal to our process group reaches it.
        self.guard = subprocess.Popen(
            ["sh", "-c", f'trap "" HUP INT TERM; read -r _; exec fsfreeze --unfreeze /proc/self/fd/{self.handle}'], stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=[self.handle], start_new_session=True)

    def freeze(self) -> None:
        fcntl.ioctl(self.handle, FIFREEZE, 0)
        self.is_frozen = True

    def thaw(self) -> None:
        if self.is_frozen:
            fcntl.ioctl(self.handle, FITHAW, 0)
            self.is_frozen = False

    def close(self) -> None:
        """Thaws it. It is gone when its last user is."""
        self.guard.communicate()
        self.is_frozen = False
        os.close(self.handle)
        subprocess.run(["umount", "--lazy", self.directory], check=True)


class Isolated(Cluster):
    """Each member has a network of its own. With `disks` its dataDir and its dataLogDir are a volume each."""

    ADMIN_PORT = 8080

    def __init__(self, voters: Sequence[str], *, disks: bool = False, **more: Any) -> None:
        if not is_inside():
            raise RuntimeError("call isolated.enter() first")
        self.volumes: dict[Member, list[Volume]] = {}
        super().__init__(voters, apart=True, **more)
        for member in self.members:
            if member.kind == "ringkeeper":
                member.settings += f"admin.enableServer=true\nadmin.serverAddress=0.0.0.0\nadmin.serverPort={self.ADMIN_PORT}\n"
            if disks:
                journal = member.directory / "journal"
                member.settings += f"dataLogDir={journal}\n"
                for directory in journal, member.data:
                    self.volumes.setdefault(member, []).append(Volume(directory))

    def others(self, *members: Member) -> list[Member]:
        return [member for member in self.members if member not in members]

    def cut_off(self, *members: Member, sends: bool = False, hears: bool = False) -> None:
        """Cuts these off from the rest, but for the direction that is named. They keep each other, and their clients."""
        for member in members:
            for other in self.others(*members):
                if not sends:
                    self.network.cut(member.sid, other.sid)
                if not hears:
                    self.network.cut(other.sid, member.sid)

    def hang(self, member: Member, *, whole: bool = False) -> None:
        """Its journal takes no write from now on; with `whole`, neither does its dataDir."""
        for volume in self.volumes[member][:2 if whole else 1]:
            volume.freeze()

    def thaw(self) -> None:
        for volumes in self.volumes.values():
            for volume in volumes:
                volume.thaw()

    def mend(self) -> None:
        """Ends every hang, cut and pause."""
        self.thaw()
        self.network.heal()
        for member in self.members:
            if member.paused:
                member.resume()

    def command(self, member: Member, *words: object) -> subprocess.Popen[str]:
        """Starts a command of ringkeeper on the host of that member."""
        inside = ["ip", "netns", "exec", self.network.space(member.sid)]
        return subprocess.Popen([*inside, servers.ringkeeper_binary(), *map(str, words)], stdin=subprocess.DEVNULL,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def report(self) -> None:
        self.thaw()
        super().report()

    def close(self) -> None:
        while self.volumes:
            for volume in self.volumes.popitem()[1]:
                volume.close()
        super().close()

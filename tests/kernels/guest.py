"""Linux 5.10 under qemu's emulation, with the binary under test. Behaviour counts there, times do not.

The guest reaches no network. Its port 2181 is forwarded from a port of 127.0.0.1.
"""

import os
import re
import select
import shutil
import subprocess
from pathlib import Path

from fixture import servers, wait_for

FILES = Path(os.environ.get("RINGKEEPER_CACHE", Path.home() / ".cache/ringkeeper")) / "guest"
SILENCE_SECONDS = 300

INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /data /tmp
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t devtmpfs dev /dev && mount -t cgroup2 groups /sys/fs/cgroup
modprobe -a virtio_pci virtio_blk virtio_net
ip link set lo up && ip link set eth0 up && ip address add 10.0.2.15/24 dev eth0 && ip route add default via 10.0.2.2
stty -echo -onlcr
mount -t ext4 /dev/vda /data
while echo "=ended $?" && read -r command; do eval "$command" </dev/null; done
"""

TWO_SOCKETS = """-smp 8,sockets=2,cores=4 -object memory-backend-ram,id=a,size=512M -object memory-backend-ram,id=b,size=512M
    -numa node,memdev=a,cpus=0-3 -numa node,memdev=b,cpus=4-7 -device pxb,id=far,bus_nr=8,numa_node=1"""


def make_initrd(folder):
    root = folder / "root"
    modules, = (FILES / "lib/modules").iterdir()
    lines = re.findall(r"^.*/virtio_(?:pci|blk|net)\.ko:.*", (modules / "modules.dep").read_text(), re.M)
    files = {modules.relative_to(FILES) / it: modules / it for it in ["modules.dep", *re.findall(r"\S+\.ko", " ".join(lines))]}
    programs = {"bin/ringkeeper": servers.ringkeeper_binary(), "bin/strace": shutil.which("strace")}
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", *programs.values()], text=True))
    for name, source in (files | programs | {it[1:]: it for it in libraries} | {"bin/busybox": FILES / "bin/busybox"}).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / name)
    (root / "init").write_text(INIT)
    (root / "init").chmod(0o755)
    names = "\n".join(sorted(str(it.relative_to(root)) for it in root.rglob("*"))).encode()
    (folder / "initrd").write_bytes(subprocess.check_output([FILES / "bin/busybox", "cpio", "-o", "-H", "newc"], input=names, cwd=root))


class Guest:
    """Its power is cut at the end of the `with`: the disk in `folder` keeps only what was flushed. The card is on the last node."""

    def __init__(self, folder, machine=TWO_SOCKETS, boot=""):
        disk, socket = folder / "disk", folder / "nbd"
        if not disk.exists():
            make_initrd(folder)
            subprocess.run(["mkfs.ext4", "-q", disk, "512M"], check=True, stdout=subprocess.DEVNULL)
        socket.unlink(missing_ok=True)
        self.disk = subprocess.Popen(["nbdkit", "--exit-with-parent", "--unix", socket, "--filter=cache", "file", disk, "cache=writeback"])
        wait_for("the disk is served", socket.exists, 30)
        self.address = "127.0.0.1", servers.unused_ports(1)[0]
        options = f"""-nodefaults -display none -no-reboot -serial stdio -accel tcg -cpu Westmere -m 1024 {machine}
            -device virtio-blk-pci,drive=disk,bus=pci.0
            -device virtio-net-pci,netdev=net,romfile=,bus={"far" if "pxb" in machine else "pci.0"}
            -netdev user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:{self.address[1]}-:2181"""
        self.qemu = subprocess.Popen(
            ["qemu-system-x86_64", *options.split(), "-kernel", *FILES.glob("boot/vmlinuz-*"), "-initrd", folder / "initrd",
             "-drive", f"id=disk,if=none,format=raw,file=nbd:unix:{socket}",
             "-append", f"console=ttyS0 loglevel=1 panic=-1 no_timer_check {boot}"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, preexec_fn=servers.die_with_parent)

    def __enter__(self):
        self.output()
        return self

    def __exit__(self, *_):
        self.cut_power()

    def cut_power(self):
        for process in self.qemu, self.disk:
            process.kill()
            process.wait()

    def output(self):
        text = ""
        while not (end := re.search(r"=ended (\d+)\n", text)):
            assert select.select([self.qemu.stdout], [], [], SILENCE_SECONDS)[0] and (more := self.qemu.stdout.read(1 << 16)), text
            text += more.decode(errors="replace")
        assert end[1] == "0", text
        return text[:end.start()]

    def run(self, command):
        """One line for the guest's shell, which must succeed."""
        self.qemu.stdin.write(f"{command}\n".encode())
        return self.output()

"""Ensembles with a slow disk or long links, what `tune` says about them under load, and the means to follow its advice."""

import contextlib
import os
import re
import subprocess
import tempfile
import threading
from pathlib import Path

from cluster import with_admin_ports
from disk import Disks
from fixture import Ensemble
from member import wait_for
from skips import Skipped


@contextlib.contextmanager
def with_disks(voters):
    """An ensemble whose members' disks can be slowed down. Each member's `admin` is the address of its admin port."""
    cluster = Ensemble(voters)
    with contextlib.closing(cluster):
        cluster.disks = Disks(voters)
        if not cluster.disks.can_slow_down(1, cluster.directory):
            raise Skipped("this machine cannot slow down a disk")
        with with_admin_ports(cluster):
            yield cluster


@contextlib.contextmanager
def writing(member):
    """One client writes through this member, one request at a time."""
    ended = threading.Event()

    def write():
        while not ended.is_set():
            client.set("/", b"x")

    with member.connect(120_000, patience=60) as client:
        (thread := threading.Thread(target=write)).start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


def advice(writer, tune):
    """The report of `tune(*more_arguments)` while a client writes through `writer`. A busy machine may need several tries."""
    def judged():
        print(said := tune("--duration", "3s"), flush=True)
        return "Its longest stage" in said and said

    with writing(writer):
        return wait_for("tune has writes to judge by", judged, 10)


def stages(said, member):
    """The milliseconds that the member's writes spent in each stage."""
    line = re.search(rf"server {member}: a write takes .*?: (.*)", said)[1]
    return {stage: float(ms) for stage, ms in map(str.split, line.split(", "))}


def settings_in(said):
    return "".join(f"{line}\n" for line in re.findall(r"^#   (ringkeeper\.\w+=\w+)$", said, re.M))


@contextlib.contextmanager
def moved_journal(said, member):
    """Runs the printed steps that move a journal. A directory in memory stands for the fast disk, and this function for systemd."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as root:
        member.data_log, zoo_cfg = Path(root, "log"), Path(root, "zoo.cfg")
        script = "\n".join(re.findall(r"^#   \$ (.*)", said, re.M))
        for printed, here in {"/var/lib/ringkeeper-log": member.data_log, "/etc/ringkeeper/zoo.cfg": zoo_cfg, "/etc/systemd": root,
                              "-o ringkeeper": f"-o {os.getuid()}", "systemctl": ":", "ringkeeper ok-to-stop": ":"}.items():
            script = script.replace(printed, str(here))
        member.stop()
        subprocess.run(["sh", "-ec", script], check=True)
        assert zoo_cfg.read_text().split() == [f"dataLogDir={member.data_log}"]
        wait_for(f"{member} serves", member.launch().serves, 60)
        try:
            yield
        finally:
            member.kill()


def restart_with(cluster, settings, members):
    for member in members:
        member.stop()
        member.settings += settings
        member.launch()
        cluster.settle(60)

"""Limits on one host's memory and disk speed, with control groups of version 1 or 2."""

import time
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
IS_VERSION_1 = (ROOT / "blkio").is_mount()


def parents():
    """Of the groups for memory and for disks. Version 2 allows no limits below a group that has processes."""
    if not IS_VERSION_1:
        return ROOT, ROOT
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return tuple(ROOT / (controller + own[controller]) for controller in ("memory", "blkio"))


class Limits:
    def __init__(self, name, memory_bytes):
        if not IS_VERSION_1:
            (ROOT / "cgroup.subtree_control").write_text("+io +memory")
        memory, self.disk = (parent / name for parent in parents())
        for group in memory, self.disk:
            group.mkdir(exist_ok=True)
        (memory / ("memory.limit_in_bytes" if IS_VERSION_1 else "memory.max")).write_text(str(memory_bytes))
        self.entering = f"echo $$ >{memory}/cgroup.procs; echo $$ >{self.disk}/cgroup.procs\n"

    def throttle(self, device, writes_per_second):
        """0 removes the limit."""
        if IS_VERSION_1:
            (self.disk / "blkio.throttle.write_iops_device").write_text(f"{device} {writes_per_second}")
        else:
            (self.disk / "io.max").write_text(f"{device} wiops={writes_per_second or 'max'}")


def remove(prefix):
    """Their processes must have been killed."""
    for group in {group for parent in parents() for group in parent.glob(f"{prefix}-*")}:
        while (group / "cgroup.procs").read_text():
            time.sleep(0.1)
        group.rmdir()

"""Memory, descriptors and disk space under a steady load."""

import os
import re
import shutil
import time
from pathlib import Path

from findings import background, check, say

from machines import shell

SECONDS = 120
MIB = 1 << 20
SEGMENT_MIB = 64
# Until the hourly purge, each write stays in a packed segment. ClickHouse's are the large ones.
JOURNAL_BYTES_PER_WRITE = 600


def usage(host):
    process = Path(f"/proc/{host.pid()}")
    snapshots = sum(file.stat().st_size for file in host.data.glob("ringkeeper/snapshot.*"))
    written = int(host.srvr()["Zxid"], 16) & 0xffffffff
    return {"memory, MiB": int(re.search(r"RssAnon:\s+(\d+)", (process / "status").read_text())[1]) // 1024,
            "descriptors": len(os.listdir(process / "fd")),
            "disk beyond snapshots and writes, MiB":
                (shutil.disk_usage(host.data).used - snapshots - written * JOURNAL_BYTES_PER_WRITE) // MIB,
            "snapshots": len(list(host.data.glob("ringkeeper/snapshot.*")))}


def steady_load(world):
    """A figure keeps growing if its minimum rises by more than a margin from each third of the time to the next."""
    load = background(shell, "ringkeeper bench --profile prod --user super --password-file super.password --connections 8 --rate 2000 "
                             f"--outstanding 16 --duration {SECONDS}s")
    samples = {host: [] for host in world.members}
    time.sleep(5)
    while load.is_alive():
        for host, series in samples.items():
            series.append(usage(host))
        time.sleep(2)
    for host, series in samples.items():
        third = len(series) // 3
        say(f"{host}: {series[third]} to {series[-2]}")
        for name, margin in zip(series[0], (4, 0, SEGMENT_MIB, 0), strict=True):
            lows = [min(it[name] for it in series[at * third:][:third]) for at in range(3)]
            check(min(lows[1] - lows[0], lows[2] - lows[1]) <= margin, f"{host} keeps growing: {name} {lows}")

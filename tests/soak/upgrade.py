#!/usr/bin/env tests/python
"""Three members change their binary one at a time, each on its own data, and change back. upgrade.sh finds the two binaries.

Meanwhile sessions write and read, and others hold an ephemeral and a watch. No session and no acknowledged write may be lost.
Ends with a line `upgrade: ...`.
"""

import argparse
import os
import random
from pathlib import Path

import servers

if __name__ == "__main__":
    servers.use_venv()

from audience import Audience  # noqa: E402
from cluster import Cluster, limit_seconds  # noqa: E402
from member import Member, expect, wait_for  # noqa: E402

WRITES_BETWEEN = 300
SEGMENT_BYTES = 8 << 20


def wait_for_writes(cluster: Cluster) -> None:
    """So that each mix of binaries serves the clients for a while."""

    def zxid() -> int:
        return max((status[1] for member in cluster.members if (status := member.status())), default=0)

    before = wait_for("a member that serves", zxid, 120)
    wait_for(f"{WRITES_BETWEEN} more writes", lambda: zxid() >= before + WRITES_BETWEEN, 300)


def has_packed(member: Member) -> bool:
    return any(file.stat().st_size < SEGMENT_BYTES for file in member.data.glob("ringkeeper/journal.*"))


def roll(cluster: Cluster, audience: Audience, binary: Path) -> None:
    """Followers first, the leader last."""
    os.environ["RINGKEEPER_BIN"] = str(binary)
    for member in sorted(cluster.members, key=lambda member: member.mode == "leader"):
        role = member.mode
        audience.restart(member)
        expect(Path(f"/proc/{member.process.pid}/exe").samefile(binary), f"{member} does not run {binary}")
        wait_for_writes(cluster)
        print(f"  server {member.sid}, {role} before, runs {binary}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    parser.add_argument("--znodes", type=int, default=20000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    old, new = options.old.resolve(), options.new.resolve()
    expect(not old.samefile(new), "the old binary is the new one")
    servers.exit_on_signal()
    limit_seconds(1800)
    print(f"  seed {options.seed}", flush=True)
    os.environ["RINGKEEPER_BIN"] = str(old)
    # Each binary is to read snapshots of the other, not only its journal.
    with Cluster(["ringkeeper"] * 3, init=30, settings=f"snapCount={WRITES_BETWEEN}\npreAllocSize={SEGMENT_BYTES >> 10}\n") as cluster:
        with cluster.leader().connect() as client:
            client.load("/data", options.znodes)
        audience = Audience(cluster, options.seed)
        wait_for_writes(cluster)
        roll(cluster, audience, new)
        # The old binary is to read packed segments of the new one, too.
        with cluster.leader().connect() as client:
            while not all(has_packed(member) for member in cluster.members):
                client.set("/data", b"")
        roll(cluster, audience, old)
        told = audience.judge()
        with cluster.leader().connect() as client:
            count = sum(len(client.children(f"/data/{folder}")) for folder in client.children("/data"))
        expect(count == options.znodes, f"{count} of {options.znodes} znodes at the end")
    print(f"upgrade: passed, there and back with {options.znodes} znodes; {told}")


if __name__ == "__main__":
    main()

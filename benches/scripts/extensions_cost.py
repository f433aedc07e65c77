#!/usr/bin/env tests/python
"""What linearizable reads and pages cost.

    benches/scripts/extensions_cost.py reads [--rounds 5]   128 x 16 on three members: linearizable reads and local ones, in turns
    benches/scripts/extensions_cost.py pages                a million children are paged while 5,000 names a second come and go
"""

import argparse
import json
import multiprocessing
import os
import random
import statistics
import subprocess
import time

import keeper
from cluster import CALM_TICK, Cluster, servers
from member import Member, expect

from client import wire


def reads(options: argparse.Namespace) -> None:
    """The members have CPU 0 and the load CPU 1, as on the scoreboard."""
    os.sched_setaffinity(0, {0})
    with Cluster(["ringkeeper"] * 3, tick=CALM_TICK) as cluster:
        os.sched_setaffinity(0, {1})
        load = f"bench -s {cluster.hosts} --workload read -c 128 -k 16 --warmup 500ms --duration 2s --json -q"
        bench = [servers.ringkeeper_binary(), *load.split()]
        rounds = [[json.loads(subprocess.check_output(bench + more))["ops_per_s"] for more in ([], ["--linearizable"])]
                  for _ in range(options.rounds)]
    ratios = sorted(certain / local for local, certain in rounds)
    local, certain = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    print(f"reads a second: {local:,.0f} local, {certain:,.0f} linearizable; "
          f"ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")


def churn(member: Member, count) -> None:
    with member.connect() as client:
        began, present = time.monotonic(), []
        while True:
            fresh = [f"/paged/{random.getrandbits(48):012x}-passing" for _ in range(100)]
            gone, present = present[:100] if len(present) >= 2000 else [], present + fresh
            present = present[len(gone):]
            keeper.multi(client, *[(wire.CREATE, wire.create(it)) for it in fresh], *[(wire.DELETE, wire.path_version(it)) for it in gone])
            count.value += len(fresh)
            time.sleep(max(0.0, began + count.value / 5000 - time.monotonic()))


def pages(_: argparse.Namespace) -> None:
    names = sorted({f"{random.getrandbits(48):012x}" for _ in range(1_000_000)})
    with Cluster(["ringkeeper"] * 3, tick=CALM_TICK) as cluster, cluster.followers()[0].connect(60_000) as client:
        keeper.fill(client, "/paged", random.sample(names, len(names)))
        count = multiprocessing.Value("q")
        (other := multiprocessing.Process(target=churn, args=(cluster.leader(), count), daemon=True)).start()
        time.sleep(1)
        began, before, listed, first = time.monotonic(), count.value, [], None
        for page in keeper.pages(client, "/paged"):
            listed += page
            first = first or time.monotonic() - began
        seconds, came = time.monotonic() - began, count.value - before
        other.kill()
        twice, missed = len(listed) - len(set(listed)), len(set(names) - set(listed))
        print(f"{len(names):,} children in pages of 1,000: {seconds:.1f} s, the first page after {first:.2f} s; "
              f"{came / seconds:,.0f} names a second came, and as many went; {missed} missed, {twice} told twice")
        expect(listed == sorted(listed) and not missed + twice, "each child is listed once, in order")


def main() -> None:
    parts = {part.__name__: part for part in (reads, pages)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=parts)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    servers.exit_on_signal()
    parts[options.what](options)


if __name__ == "__main__":
    main()

#!/usr/bin/env tests/python
"""Loads without pipelining on three members that are apart, with real disks: ringkeeper beside Apache. Prints a table; needs root."""

import argparse
import contextlib
import json
import statistics
import subprocess

import isolated
import relay
from fixture import servers

# The kind of each ensemble, and its settings.
KINDS = {"Apache": ("apache39", ""), "ringkeeper": ("ringkeeper", ""),
         "without early commit": ("ringkeeper", "ringkeeper.earlyCommit=false\n")}
LOADS = {
    "a lone write on the leader": lambda it: f"-s {it.leader().where} --workload write -c 1 --keys 100",
    "a lone write on a follower": lambda it: f"-s {it.followers()[0].where} --workload write -c 1 --keys 100",
    "10:1, 12 x 1": lambda it: f"-s {it.hosts} --workload mixed -c 12 --keys 100",
    "lock": lambda it: f"-s {it.hosts} --application lock -c 100",
}


def rate(arguments, seconds):
    words = f"bench {arguments} --warmup 1s --duration {seconds}s --json --quiet".split()
    return json.loads(subprocess.check_output([servers.ringkeeper_binary(), *words]))["ops_per_s"]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--round-trip-ms", type=float, default=2)
    options = parser.parse_args()
    isolated.enter([kind for kind, _ in KINDS.values()])
    servers.exit_on_signal()
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(isolated.Isolated([kind] * 3, heap="production", prealloc=65536, settings=settings))
                    for kind, settings in KINDS.values()]
        rate(f"-s {clusters[0].hosts} --read-ratio 1 -c 12 -k 16", 90)  # For Apache's JIT.
        for cluster in clusters:
            stack.enter_context(relay.far(cluster, options.round_trip_ms))
        print("| load | {} | {} | ratio | {} | ratio |\n|---|--:|--:|--:|--:|--:|".format(*KINDS))
        for name, load in LOADS.items():
            rounds = [[rate(load(cluster), 2) for cluster in clusters] for _ in range(3)]
            theirs, *ours = zip(*rounds, strict=True)
            cells = [name, f"{statistics.median(theirs):,.0f} /s"]
            for rates in ours:
                low, median, high = sorted(one / other for one, other in zip(rates, theirs, strict=True))
                undecided = ", undecided" if low <= 1 <= high else ""
                cells += [f"{statistics.median(rates):,.0f} /s", f"{median:.2f} ({low:.2f} to {high:.2f}{undecided})"]
            print(f"| {' | '.join(cells)} |", flush=True)


main()

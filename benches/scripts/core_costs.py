#!/usr/bin/env tests/python
"""The CPU time of a leader's threads for each request, and what follows from it for more cores. Prints the tables of tuning/scaling.md.

Three members run on this machine. The leader's replica has the first CPU to itself. Its shards, the followers and the load generator
have the other CPUs. All clients are connected to the leader, and the tree has a million znodes.
"""

import argparse
import json
import math
import os
import statistics
import subprocess
from pathlib import Path

from fixture import Ensemble, Server, servers, wait_for

FIRST, *OTHERS = sorted(os.sched_getaffinity(0))
LEADER, SHARDS = 3, 2


class Placed(Server):
    def launch(self):
        if self.sid != LEADER:
            return super().launch()
        self.settings = (f"ringkeeper.leaderPriority=1\nringkeeper.replicationCpu={FIRST}\n"
                         f"ringkeeper.shards={SHARDS}\nringkeeper.shardCpus={OTHERS[0]}\n")
        return super().launch(before=["taskset", "-c", f"{FIRST},{OTHERS[0]}"])


def thread_micros(pid):
    """The CPU time of the replica, and that of each shard."""
    found = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        name = (task / "comm").read_text().strip()
        if "replica" in name or "shard" in name:
            found[name] = int((task / "schedstat").read_text().split()[0]) / 1000
    return [found[name] for name in sorted(found)]


def bench(leader, words):
    command = [servers.ringkeeper_binary(), "bench", "-s", leader.where, "--json", "--quiet", "--root", "/costs", "--keep", *words.split()]
    return json.loads(subprocess.run(command, check=True, capture_output=True, timeout=600).stdout)


def micros_per_request(leader, words, options):
    """Of the replica, and of the shards from the busiest to the idlest. Each is the median of the rounds."""
    rounds = []
    for _ in range(options.rounds):
        before = thread_micros(leader.process.pid)
        report = bench(leader, f"--keys {options.znodes} --prepared --warmup 0 --duration {options.seconds}s {words}")
        count = report["ops"]
        replica, *shards = ((now - then) / count for now, then in zip(thread_micros(leader.process.pid), before, strict=True))
        rounds.append([replica, *sorted(shards, reverse=True)])
    return [statistics.median(column) for column in zip(*rounds, strict=True)]


def measure(options):
    with Ensemble(3, server=Placed, prealloc=65536) as ensemble:
        leader = ensemble[LEADER]
        wait_for("the observed member leads", lambda: leader.mode == "leader", 120)
        ensemble.settle()
        bench(leader, f"--keys {options.znodes} --keys-per-multi 200 --workload read --warmup 0 --duration 10ms")
        # One connection leaves the other shard without clients.
        replica, _, apply = micros_per_request(leader, "--workload write -c 1 -k 1000", options)
        mixed = [sum(micros_per_request(leader, f"--workload mixed -c 128 -k {depth}", options)[1:]) for depth in (16, 1)]
        return replica, apply, *(micros - (SHARDS - 1) * apply / 11 for micros in mixed)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=5)
    options = parser.parse_args()
    if not OTHERS:
        parser.error("it needs two CPUs")
    servers.exit_on_signal()
    os.sched_setaffinity(0, OTHERS)
    replica, apply, pipelined, single = measure(options)
    print("| symbol | CPU time | microseconds |\n|---|---|--:|")
    print(f"| R | of a write, on the leader's replica | {replica:.2f} |")
    print(f"| A | of a write, on each shard that does not have its client | {apply:.2f} |")
    print(f"| P | of a pipelined request at 10:1, on its client's shard | {pipelined:.2f} |")
    print(f"| U | the same without pipelining | {single:.2f} |")
    ceiling = 11 / replica
    print("\n| shards on each member | million requests a second at 10:1, not pipelined | pipelined |\n|--:|--:|--:|")
    for count in 1, 2, 4, 6, 8, 16:
        rates = (min(ceiling, 3 * count / (own + (3 * count - 1) * apply / 11)) for own in (single, pipelined))
        print(f"| {count} | {' | '.join(f'{rate:.1f}' for rate in rates)} |")
    useful = (math.ceil((11 * own - apply) / (replica - apply) / 3) for own in (single, pipelined))
    print("\nThe leader's replica is the limit from {} shards on without pipelining, and from {} with it.".format(*useful))


if __name__ == "__main__":
    main()

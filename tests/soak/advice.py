#!/usr/bin/env tests/python
"""Slows down a disk, and then the links between members. Each time it follows the advice of `tune`, and `bench --baseline` must find
the writes faster. Needs root and a quiet machine."""

import argparse
import json
import subprocess
import sys
import time

import delays
import isolated
import relay
from fixture import servers
from member import expect

LOAD = "--workload write -c 1 --keys 10 --rounds 7 --warmup 1s --quiet"
# The leader's estimate of a round trip rises over some dozen pings.
SETTLE_SECONDS = 5


def ringkeeper(*words):
    return subprocess.check_output([servers.ringkeeper_binary(), *map(str, words)], text=True)


def bench(member, *words):
    return ringkeeper("bench", "-s", member.where, *LOAD.split(), *words)


def has_helped(member, before):
    result = json.loads(bench(member, "--baseline", before, "--json"))
    print(json.dumps(result, indent=1), flush=True)
    expect(result["verdict"] == "better", "following the advice has not helped")


def disk():
    with delays.with_disks(1) as cluster:
        server, before = cluster[1], cluster.directory / "before.json"
        cluster.disks.slow_down(1, server.data, 50)
        said = delays.advice(server, lambda *more: ringkeeper("tune", "--admin", server.admin, *more))
        bench(server, "--save", before)
        with delays.moved_journal(said, server):
            has_helped(server, before)


def distance():
    isolated.enter(["ringkeeper"])
    with isolated.Isolated(["ringkeeper"] * 3, calm=True, settings="ringkeeper.earlyCommit=false\n") as cluster, relay.far(cluster, 20):
        writer, before = cluster.followers()[0], cluster.directory / "before.json"
        time.sleep(SETTLE_SECONDS)
        said = delays.advice(writer, lambda *more: cluster.command(writer, "tune", "--measure", *more).communicate()[0])
        bench(writer, "--save", before)
        first = delays.settings_in(said).splitlines()[0]
        expect(first == "ringkeeper.earlyCommit=true", f"the first advice is {first}")
        delays.restart_with(cluster, first + "\n", cluster.members)
        time.sleep(SETTLE_SECONDS)
        # The restarts may have made the writer's member the leader, which would be faster anyway.
        has_helped(cluster.followers()[0], before)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("delay", nargs="?", choices=["disk", "distance"], help="default: both")
    delay = parser.parse_args().delay
    servers.exit_on_signal()
    if delay:
        return {"disk": disk, "distance": distance}[delay]()
    # The disk's control groups are not visible in the namespaces of the links, so each delay gets a process.
    for delay in "disk", "distance":
        subprocess.run([sys.executable, __file__, delay], check=True)


main()

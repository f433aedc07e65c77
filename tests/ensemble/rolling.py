"""A live ensemble changes its software member by member, and back, and no client notices.

    tests/ensemble/rolling.py --to rk [--start a38,a38,a38] [--how network|convert|roundtrip] [--znodes 20000]

Three servers with many znodes, sessions that write and read all the time (kazoo and the Rust crate) and sessions that only hold an ephemeral and a watch.
Each follower and at last the leader is stopped and comes back as the other kind: with an empty directory that the network fills, or
with its own directory converted (`ringkeeper import`, `ringkeeper export`; between two Apache versions the directory as it is;
`roundtrip` imports and exports it before an Apache server takes it up). Then back to the kinds it began with. No session may be lost, every watch fires exactly once, the histories and all members agree.
Ends with a line `rolling: ...`.
"""

import argparse
import random
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402

if __name__ == "__main__":
    servers.use_venv()

import cluster as ensemble  # noqa: E402
from audience import Audience  # noqa: E402
from cluster import Failed, kinds  # noqa: E402


def roll(cluster, wanted, how, audience):
    """Followers first, the leader last."""
    begun = time.monotonic()
    order = sorted(cluster.members, key=lambda member: member.mode == "leader")
    for member in order:
        before, started = member.kind, time.monotonic()
        cluster.replace(member, wanted[member.sid - 1], how)
        cluster.wait_serving(cluster.members, 300)
        took = time.monotonic() - started
        member.note_replay()
        passing = f", {member.replay_mismatches} digest mismatches before it served" if member.replay_mismatches else ""
        print(f"  server {member.sid}: {before} -> {member.kind} by {how}: {took:.1f} s{passing}", flush=True)
        audience.wait_connected()
        cluster.check_mismatches(at_rest=False)
    return time.monotonic() - begun


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--start", type=kinds, default=kinds("a38,a38,a38"))
    parser.add_argument("--to", type=kinds, default=kinds("rk"))
    parser.add_argument("--how", choices=("network", "convert", "roundtrip"), default="network")
    parser.add_argument("--znodes", type=int, default=20000)
    parser.add_argument("--sessions", type=int, default=60)
    parser.add_argument("--clients", type=int, default=4, help="kazoo clients under load")
    parser.add_argument("--crate-clients", type=int, default=3, help="clients of the Rust crate zookeeper-client; 0 for none")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--tick", type=int, default=2000)
    parser.add_argument("--heap", default=None, help="of a Java server; by default enough for the znodes")
    options = parser.parse_args()
    servers.exit_on_signal()
    ensemble.limit_seconds(240 + options.znodes // 500)
    heap = options.heap or f"{256 + options.znodes // 1000}m"
    wanted = options.to * 3 if len(options.to) == 1 else options.to
    started = time.monotonic()
    with ensemble.Cluster(options.start, tick=options.tick, heap=heap, init=30) as cluster:
        if options.znodes > 50000:
            cluster.not_walked += ("/data",)
        with cluster.leader().connect() as client:
            client.load("/data", options.znodes)
        print(f"  {options.znodes} znodes made: {time.monotonic() - started:.1f} s", flush=True)
        audience = Audience(cluster, options.seed, options.sessions, options.clients, options.crate_clients)
        there = roll(cluster, wanted, options.how, audience)
        back = roll(cluster, options.start, options.how, audience)
        told = audience.judge()
        with cluster.leader().connect() as client:
            count = sum(len(client.children(f"/data/{folder}")) for folder in client.children("/data"))
        if count != options.znodes:
            raise Failed(f"{count} of {options.znodes} znodes at the end")
    print(f"rolling: {'+'.join(options.start)} -> {'+'.join(wanted)} and back by {options.how}, {options.znodes} znodes: there {there:.0f} s, "
          f"back {back:.0f} s; {told}; {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()

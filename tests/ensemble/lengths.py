#!/usr/bin/env python3
"""Transactions that are long, or longer than members take: a raised jute.maxbuffer, sessions that own more than a record holds, and
identities and names that grow on their way into the log. No member may leave for them.

    tests/ensemble/lengths.py rk,rk,rk [--leader rk] [--only NAME]

Ends with a line `lengths: ...`.
"""

import argparse
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402

if __name__ == "__main__":
    servers.use_venv()

import wire  # noqa: E402
from basic import below  # noqa: E402
from client import Refused  # noqa: E402
from cluster import Cluster, Failed, kinds, limit_seconds  # noqa: E402
from member import expect  # noqa: E402

MARSHALLING_ERROR = -5
SCENARIOS = []


def scenario(jvm=(), heap="256m"):
    """A scenario, and the definitions that every member starts with."""
    def keep(function):
        SCENARIOS.append((function, jvm, heap))
        return function
    return keep


def leaders(cluster):
    """Who leads which epoch: it must not change while nobody fails."""
    leader = cluster.leader()
    return leader.sid, leader.status()[1] >> 32


@scenario(["-Djute.maxbuffer=50000000"], heap="1500m")
def forty_megabytes_in_one_value(cluster):
    """Written, read through every member, and there again after each has started from its disk."""
    root = below(cluster, "large")
    value = bytes(range(256)) * (40_000_000 // 256)
    with cluster.leader().connect(patience=60.0) as client:
        client.set(root, value)
    for member in cluster.members:
        with member.connect(patience=60.0) as client:
            client.sync(root)
            expect(client.get(root)[0] == value, f"{member} has another value")
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        member.launch()
    cluster.wait_serving()
    for member in cluster.members:
        with member.connect(patience=60.0) as client:
            expect(client.get(root)[0] == value, f"{member} has another value after its restart")
    with cluster.leader().connect(patience=60.0) as client:
        client.set(root, b"")


@scenario()
def a_session_ends_with_more_ephemerals_than_a_transaction_names(cluster):
    """Their paths take 4 MB. Once at its client's wish, once because nobody hears of it any more."""
    root, before = below(cluster, "many"), leaders(cluster)
    for closes in (True, False):
        client = cluster.followers()[0].connect(timeout_ms=10000, patience=60.0)
        for first in range(0, 40_000, 1000):
            client.multi(*((wire.CREATE, wire.create(f"{root}/{'n' * 90}-{number}", b"", flags=wire.EPHEMERAL))
                           for number in range(first, first + 1000)))
        client.close() if closes else client.drop()
        deadline = time.monotonic() + 90
        with cluster.leader().connect(patience=60.0) as witness:
            while left := witness.exists(root).children:
                expect(time.monotonic() < deadline, f"{left} ephemerals are left of a session that ended")
                time.sleep(0.2)
    expect(leaders(cluster) == before, f"the leader was {before}, now it is {leaders(cluster)}")


@scenario()
def a_session_ends_with_four_names_of_800_kilobytes(cluster):
    root, before = below(cluster, "long"), leaders(cluster)
    for member in cluster.members:
        client = member.connect(patience=60.0)
        for number in range(4):
            client.create(f"{root}/{number}{'n' * 800_000}", b"", flags=wire.EPHEMERAL)
        client.close()
    with cluster.leader().connect(patience=60.0) as witness:
        expect(witness.exists(root).children == 0, "ephemerals are left")
    expect(leaders(cluster) == before, f"the leader was {before}, now it is {leaders(cluster)}")


@scenario()
def what_grows_is_refused_when_it_is_too_long(cluster):
    """Bytes that are no UTF-8 become three each; the scheme `auth` becomes everybody the client is."""
    root, before = below(cluster, "growing"), leaders(cluster)
    not_utf8 = wire.int32(1) + wire.int32(31) + wire.string("digest") + wire.buffer(b"a:" + b"\xff" * 700_000)
    for member in cluster.members:
        client = member.connect(patience=60.0)
        try:
            client.ask(wire.CREATE, root, wire.string(f"{root}/x") + wire.buffer(b"") + not_utf8 + wire.int32(0))
            raise Failed("a create was let through that no Apache follower takes")
        except Refused as refused:
            expect(refused.error == MARSHALLING_ERROR, f"error {refused.error}")
        client.create(f"{root}/{member.sid}", b"it goes on")
        client.close()
    expect(leaders(cluster) == before, f"the leader was {before}, now it is {leaders(cluster)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("voters", type=kinds, help="such as a39,rk,rk")
    parser.add_argument("--leader", help="the kind that must lead")
    parser.add_argument("--only", action="append", help="a scenario, by name")
    options = parser.parse_args()
    servers.exit_on_signal()
    limit_seconds(540)
    started = time.monotonic()
    chosen = [one for one in SCENARIOS if not options.only or one[0].__name__ in options.only]
    if not chosen:
        sys.exit("no such scenario: " + ", ".join(one[0].__name__ for one in SCENARIOS))
    for function, jvm, heap in chosen:
        begun = time.monotonic()
        # Long ticks: who is silent for how long is not asked here, and a busy machine copies 40 MB slowly.
        with Cluster(options.voters, tick=8000, jvm=jvm, heap=heap, settings="snapCount=1000\n") as cluster:
            if options.leader:
                cluster.lead(kinds(options.leader)[0])
            function(cluster)
            cluster.check_same()
        print(f"  {function.__name__}: {time.monotonic() - begun:.1f} s", flush=True)
    print(f"lengths: {'+'.join(options.voters)}: {len(chosen)} scenarios passed, {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()

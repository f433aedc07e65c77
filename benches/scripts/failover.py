#!/usr/bin/env tests/python
"""How long an ensemble is away when its leader dies or hangs, and what that costs the sessions. Prints figures, judges only losses.

    benches/scripts/failover.py rk,rk,rk [--kills 20] [--pauses 3] [--sessions 1000] [--znodes 1000000] [--parts kill,pause,...]
    benches/scripts/failover.py rk,rk,rk --parts kill,pause,cut,hang --pauses 5      # the time to the next write, in two minutes

  kill      the leader is killed (kill -9): until the next write is acknowledged to a client of a survivor; clients that lose their
            connection try the survivors again at once
  pause     the same for a leader that is stopped with SIGSTOP
  cut       the same for a leader that is cut off from the other members. Needs root; not in the default list
  hang      the leader's disk hangs, its journal alone and then all of it: the longest time without an acknowledged write, until another
            member has led for a second. Needs root; not in the default list
  large     the leader of --znodes znodes is killed: the longest wait of a client that writes to a survivor. Not in the default list
  sessions  sessions over all servers, each with an ephemeral, when the leader is killed: how many are lost, how long until all are back
  fill      a follower with an empty directory in an ensemble with many znodes: from its start until it serves
  idle      resident memory of the three servers, an empty ensemble at rest
  calm      nobody is harmed: writers and sessions on every server for --minutes, with --burners loops that keep the processors busy.
            Not in the default list. Fails if another leader is elected or a client loses its connection

Ends with a line `failover: ...`.
"""

import argparse
import contextlib
import os
import random
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

import isolated
import servers
import skips
from beliefs import longest_gap
from client import Client
from cluster import Cluster, Failed, kinds, limit_seconds, wait_for
from crowd import Crowd


class Writer(threading.Thread):
    """Writes without pause through the servers it is given; the first acknowledged write that began after `mark` is what counts."""

    def __init__(self, addresses, path):
        super().__init__(daemon=True)
        self.client = Client(addresses[0], 20000, patience=20.0)
        self.addresses, self.path = addresses, path
        self.mark, self.after, self.written, self.ending = None, None, 0, False
        # When each write was acknowledged, if somebody puts a list here.
        self.times = None

    def run(self):
        at = 0
        while not self.ending:
            began = time.monotonic()
            try:
                if self.client.link is None:
                    at += 1
                    self.client.connect(self.addresses[at % len(self.addresses)], retry=False)
                    began = time.monotonic()
                self.client.set(self.path, b"x" * 100)
                self.written += 1
                if self.times is not None:
                    self.times.append(time.monotonic())
                if self.mark is not None and self.after is None and began >= self.mark:
                    self.after = time.monotonic()
            except (OSError, ConnectionError):
                self.client.drop()
                time.sleep(0.002)
            if self.mark is None:
                time.sleep(0.005)


@contextlib.contextmanager
def writing(survivors):
    """A writer on each of these members, which knows no others."""
    addresses = [member.address for member in survivors]
    writers = [Writer(addresses[at:] + addresses[:at], "/failover") for at in range(len(addresses))]
    try:
        for writer in writers:
            writer.start()
        wait_for("writes", lambda: all(writer.written > 10 for writer in writers), 20, 0.01)
        time.sleep(random.uniform(0, 0.5))
        yield writers
    finally:
        for writer in writers:
            writer.ending = True
            writer.join(30)
            writer.client.drop()


def away(cluster, hurt, mend, limit):
    """Seconds from the harm until an acknowledged write, by clients that only know the survivors."""
    leader = cluster.leader()
    with writing([member for member in cluster.awake() if member is not leader]) as writers:
        hurt(leader)
        harmed = time.monotonic()
        for writer in writers:
            writer.mark = harmed
        wait_for("a write after the harm", lambda: any(writer.after for writer in writers), limit, 0.001)
        took = min(writer.after for writer in writers if writer.after) - harmed
        wait_for("both clients write again", lambda: all(writer.after for writer in writers), limit, 0.01)
        everyone = max(writer.after for writer in writers) - harmed
    mend(leader)
    cluster.wait_serving(cluster.members, 60)
    cluster.settle(60)
    return took, everyone


def stalled(cluster, whole):
    """The longest time without a write while the leader's disk hangs: of all clients together, and of the one that waited longest."""
    leader = cluster.leader()
    survivors = cluster.others(leader)
    with writing(survivors) as writers:
        began = time.monotonic()
        for writer in writers:
            writer.times = []
        cluster.hang(leader, whole=whole)
        cluster.leader(60, survivors)
        led = time.monotonic()
        wait_for("writes under the next leader", lambda: all(writer.times and writer.times[-1] > led + 1 for writer in writers), 60)
    cluster.mend()
    cluster.wait_serving(cluster.members, 60)
    cluster.settle(60)
    each = [[began, *writer.times] for writer in writers]
    return longest_gap(sum(each, [])), max(map(longest_gap, each))


def figures(name, seconds):
    firsts, everyone = zip(*seconds)
    text = f"{name} median {statistics.median(firsts) * 1000:.0f} ms, worst {max(firsts) * 1000:.0f} ms ({len(firsts)} times)"
    print(f"  {text}; all clients again: median {statistics.median(everyone) * 1000:.0f} ms", flush=True)
    return text


def prepared(cluster):
    with cluster.leader().connect() as client:
        client.ensure("/failover")


def kill(options):
    with Cluster(options.voters, tick=options.tick, heap="production") as cluster:
        prepared(cluster)
        return figures("leader killed", [away(
            cluster, lambda leader: leader.kill(), lambda leader: leader.launch(), 60) for _ in range(options.kills)])


def longest_wait(cluster):
    """Of any writer on a survivor, when the leader is killed. The time that its process takes to end counts too."""
    leader = cluster.leader()
    with writing(cluster.followers()) as writers:
        for writer in writers:
            writer.times = [time.monotonic()]
        leader.kill()
        killed = time.monotonic()
        wait_for("writes under the next leader", lambda: all(sum(at > killed for at in it.times) > 100 for it in writers), 120)
    leader.launch()
    cluster.wait_serving(cluster.members, 120)
    cluster.settle(120)
    return max(longest_gap(it.times) for it in writers)


def large(options):
    with Cluster(options.voters, tick=options.tick, init=60, heap="production") as cluster:
        prepared(cluster)
        with cluster.leader().connect(timeout_ms=40000) as client:
            client.load("/data", options.znodes, data=b"x" * 100)
        cluster.settle(120)
        waits = [longest_wait(cluster) for _ in range(options.kills)]
        return figures(f"leader of {options.znodes} znodes killed", [(wait, wait) for wait in waits])


def pause(options):
    with Cluster(options.voters, tick=options.tick, heap="production") as cluster:
        prepared(cluster)
        with cluster.leader().connect() as client:
            Crowd.prepare(client, 60)
        crowd = Crowd([member.address for member in cluster.members], 60, 20 * options.tick)
        crowd.start()
        wait_for("every session is connected", lambda: crowd.ready == 60, 30)
        told = figures("leader paused", [away(
            cluster, lambda leader: leader.pause(), lambda leader: leader.resume(), 90) for _ in range(options.pauses)])
        wait_for("every session is connected", lambda: crowd.ready + crowd.lost == 60, 60)
        lost = crowd.lost
        crowd.stop()
        if lost:
            raise Failed(f"{lost} of 60 sessions lost by a paused leader")
        return f"{told}, no session of 60 lost"


def cut(options):
    with isolated.Isolated(options.voters, tick=options.tick, heap="production") as cluster:
        prepared(cluster)
        return figures("leader cut off", [away(cluster, cluster.cut_off, lambda _: cluster.mend(), 90) for _ in range(options.cuts)])


def hang(options):
    with isolated.Isolated(options.voters, tick=options.tick, disks=True) as cluster:
        prepared(cluster)
        return "; ".join(figures(f"leader's {what} hangs, longest gap", [stalled(cluster, whole) for _ in range(options.hangs)])
                         for what, whole in (("journal", False), ("whole disk", True)))


def sessions(options):
    count = options.sessions
    with Cluster(options.voters, tick=options.tick, heap="production") as cluster:
        with cluster.leader().connect() as client:
            Crowd.prepare(client, count)
        crowd = Crowd([member.address for member in cluster.members], count, 10 * options.tick)
        crowd.start()
        wait_for("every session is connected", lambda: crowd.ready == count, 60)
        leader = cluster.leader()
        leader.kill()
        killed = time.monotonic()
        wait_for("the survivors lead", lambda: cluster.leader(30), 40)
        # Back when the last of them was greeted, and a second later that is still so.
        wait_for("every session is back or lost", lambda: (
            crowd.ready + crowd.lost == count and time.monotonic() - max(killed, crowd.greeted_at) > 1), 60)
        took = max(0.0, crowd.greeted_at - killed)
        # The new leader counts every session's timeout anew; one that it forgot would be gone after this.
        time.sleep(10 * options.tick / 1000 * 1.2)
        wait_for("every session is connected", lambda: crowd.ready + crowd.lost == count, 30)
        owners = {}
        with cluster.leader().connect() as client:
            client.sync("/")
            for person in crowd.people:
                stat = client.exists(person.ephemeral)
                owners[person.number] = stat and stat.owner
        gone = sum(owners[person.number] != person.session for person in crowd.people)
        lost = crowd.lost
        crowd.stop()
        text = f"{lost} of {count} sessions lost, all back after {took * 1000:.0f} ms"
        print(f"  {text}, {gone} ephemerals gone", flush=True)
        if lost or gone:
            raise Failed(f"{text}, {gone} ephemerals gone")
        leader.launch()
        cluster.settle(60)
        return text


def fill(options):
    heap = f"{256 + options.znodes // 800}m"
    with Cluster(options.voters, tick=options.tick, init=60, heap=heap) as cluster:
        started = time.monotonic()
        with cluster.leader().connect(timeout_ms=40000) as client:
            client.load("/data", options.znodes, data=b"x" * 100)
        cluster.settle(120)
        print(f"  {options.znodes} znodes made in {time.monotonic() - started:.0f} s", flush=True)
        times = []
        for _ in range(options.fills):
            follower = cluster.followers()[0]
            follower.kill()
            follower.empty()
            follower.launch()
            begun = time.monotonic()
            wait_for("the follower serves", lambda: follower.status(), 300, 0.02)
            times.append(time.monotonic() - begun)
            cluster.settle(120)
        cluster.check_digests()
        text = f"empty follower with {options.znodes} znodes serves after {statistics.median(times):.1f} s"
        print(f"  {text}, median of {len(times)}", flush=True)
        return text


def resident(member):
    """Resident memory in MB."""
    for line in Path(f"/proc/{member.process.pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Rss:"):
            return int(line.split()[1]) / 1024
    raise Failed("no Rss")


def idle(options):
    with Cluster(options.voters, tick=options.tick, heap=options.idle_heap) as cluster:
        time.sleep(5)
        sizes = [resident(member) for member in cluster.members]
        text = f"idle memory of {len(sizes)} servers {sum(sizes):.0f} MB"
        print(f"  {text}: {', '.join(f'{size:.0f}' for size in sizes)}", flush=True)
        return text


def calm(options):
    burn = [sys.executable, "-c", "while True: pass"]
    with Cluster(options.voters, tick=options.tick, heap="production") as cluster:
        prepared(cluster)
        addresses = [member.address for member in cluster.members]
        with cluster.leader().connect() as client:
            Crowd.prepare(client, 60)
        crowd = Crowd(addresses, 60, 5 * options.tick)
        crowd.start()
        wait_for("every session is connected", lambda: crowd.ready == 60, 30)
        leader = cluster.leader()
        epoch = leader.status()[1] >> 32
        writers = [Writer([address], "/failover") for address in addresses]
        burners = [subprocess.Popen(burn) for _ in range(options.burners)]
        try:
            for writer in writers:
                writer.start()
            end = time.monotonic() + options.minutes * 60
            while time.monotonic() < end:
                time.sleep(1)
                status = leader.status()
                if status and status[1] >> 32 != epoch or cluster.leader(30) is not leader:
                    raise Failed(f"a false alarm {end - time.monotonic():.0f} s before the end: another leader or epoch")
        finally:
            for burner in burners:
                burner.kill()
            for writer in writers:
                writer.ending = True
                writer.join(30)
        told = f"{options.minutes} min without a false alarm, {sum(writer.written for writer in writers)} writes"
        ready, lost = crowd.ready, crowd.lost
        crowd.stop()
        if lost or ready != 60:
            raise Failed(f"{told}, but {lost} of 60 sessions lost, {ready} connected")
        return told


PARTS = {"kill": kill, "large": large, "pause": pause, "cut": cut, "hang": hang,
         "sessions": sessions, "fill": fill, "idle": idle, "calm": calm}


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("voters", type=kinds)
    parser.add_argument("--parts", type=lambda text: text.split(","), default=["kill", "pause", "sessions", "fill", "idle"])
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--pauses", type=int, default=3)
    parser.add_argument("--cuts", type=int, default=5)
    parser.add_argument("--hangs", type=int, default=3, help="of each of the two sorts")
    parser.add_argument("--sessions", type=int, default=1000)
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--fills", type=int, default=3)
    parser.add_argument("--tick", type=int, default=2000)
    parser.add_argument("--idle-heap", default="512m", help="of a Java server in the idle part")
    parser.add_argument("--minutes", type=float, default=60, help="of the calm part")
    parser.add_argument("--burners", type=int, default=os.cpu_count(), help="of the calm part")
    options = parser.parse_args()
    unknown = set(options.parts) - set(PARTS)
    if unknown:
        parser.error(f"unknown parts {', '.join(unknown)}: {', '.join(PARTS)}")
    if {"cut", "hang"} & set(options.parts):
        try:
            isolated.enter(options.voters)
        except skips.Skipped as reason:
            skips.tell("failover cut, hang", reason)
            options.parts = [part for part in options.parts if part not in ("cut", "hang")]
    servers.exit_on_signal()
    limit_seconds(1500 + int(60 * options.minutes) * ("calm" in options.parts))
    told = [PARTS[part](options) for part in options.parts]
    print(f"failover: {'+'.join(options.voters)}: {'; '.join(told)}")


if __name__ == "__main__":
    main()

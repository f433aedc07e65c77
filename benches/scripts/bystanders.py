#!/usr/bin/env tests/python
"""The longest wait of a small read while another client causes much work on the same member. Prints a table; needs root.

The leader of three members has the first CPU, and one shard. A probe on that CPU, with real-time priority, reads once a millisecond.
All else runs on the other CPUs, and so does the leader's replica where it has its own thread.
"""

import argparse
import contextlib
import multiprocessing
import os
import resource
import subprocess
import tempfile
import time
from functools import partial

import wire
from fixture import Ensemble, Server, servers, wait_for

from client import Client

FIRST, *OTHERS = sorted(os.sched_getaffinity(0))
SESSION_MS = 600_000
ONE_SHARD = f"ringkeeper.leaderPriority=1\nringkeeper.shardCpus={FIRST}\n"


def probe(address, pipe):
    os.sched_setaffinity(0, [FIRST])
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    with Client(address, SESSION_MS, patience=120) as client:
        while pipe.recv():
            longest = 0.0
            while not pipe.poll(0.001):
                began = time.perf_counter()
                client.get("/")
                longest = max(longest, time.perf_counter() - began)
            pipe.recv()
            pipe.send(longest * 1000)


class Scene(contextlib.ExitStack):
    """One server with its probe. The probe is forked first, so that it holds no client's socket."""

    def __init__(self, address):
        super().__init__()
        self.address = address
        self.pipe, theirs = multiprocessing.Pipe()
        process = multiprocessing.Process(target=probe, args=(address, theirs), daemon=True)
        process.start()
        self.callback(process.join)
        self.callback(self.pipe.send, False)

    def connect(self):
        return self.enter_context(Client(self.address, SESSION_MS, patience=120))

    def wait_beside(self, work):
        time.sleep(0.1)
        self.pipe.send(True)
        time.sleep(0.01)
        work()
        time.sleep(0.2)
        self.pipe.send(False)
        return self.pipe.recv()

    def ephemerals(self, count):
        owner = self.connect()
        owner.ensure("/e")
        for first in range(0, count, 500):
            owner.multi(*((wire.CREATE, wire.create(f"/e/{it:020}", flags=wire.EPHEMERAL)) for it in range(first, first + 500)))
        return owner

    def watches(self, count):
        watcher = self.connect()
        for first in range(0, count, 2000):
            watcher.ask(wire.SET_WATCHES, "/", wire.set_watches(0, exist=[f"/w/{it:020}" for it in range(first, first + 2000)]))


# An event prepares itself, and returns the work that is measured.

def idle(_scene, _leader, seconds):
    return lambda: time.sleep(seconds)


def proxy_ends(scene, _leader, count):
    clients = [scene.connect() for _ in range(count)]
    return lambda: [client.drop() for client in clients]


def deletions(scene, _leader, count):
    owner = scene.ephemerals(1000)
    watchers = [scene.connect() for _ in range(count)]
    for watcher in watchers:
        watcher.ask(wire.ADD_WATCH, "/e", wire.path_type("/e", 1))

    def work():
        owner.close()
        assert all(len(watcher.wait_events(1000)) == 1000 for watcher in watchers)
    return work


def large_writes(scene, _leader, count):
    writer = scene.connect()
    writer.ensure("/large")
    return lambda: writer.pipeline([("set", "/large", bytes(1_000_000))] * 30, window=count)


def listing(word, prepare, scene, leader, count):
    prepare(scene, count)

    def work():
        answer = leader.word(word, timeout=60)
        assert str(count) in answer if word == "wchs" else len(answer) > count, answer[:100]
    return work


def session_ends(scene, _leader, count):
    return scene.ephemerals(count).close


EVENTS = {
    "nothing, for {:,} s": (1, idle),
    "{:,} connections end": (1000, proxy_ends),
    "1,000 deletions below {:,} recursive watchers": (100, deletions),
    "`dump` with {:,} ephemerals": (10_000, partial(listing, "dump", Scene.ephemerals)),
    "`wchs` with {:,} watches": (100_000, partial(listing, "wchs", Scene.watches)),
    "`wchp` with {:,} watches": (100_000, partial(listing, "wchp", Scene.watches)),
    "a session with {:,} ephemerals ends": (10_000, session_ends),
    "writes of 1 MB, {:,} at a time": (1, large_writes),
}


def best_wait(address, leader, event, size, rounds):
    waits = []
    for _ in range(rounds):
        with Scene(address) as scene:
            waits.append(scene.wait_beside(event(scene, leader, size)))
    return f"{min(waits):.1f}"


def confine(member, cpus):
    subprocess.run(["taskset", "-apc", ",".join(map(str, cpus)), str(member.process.pid)], check=True, stdout=subprocess.DEVNULL)


def column(kind, replication_cpu, options):
    class Placed(Server):
        def launch(self):
            if kind == "ringkeeper" and self.sid != 3:
                return super().launch()
            if kind == "ringkeeper":
                self.settings = f"{ONE_SHARD}ringkeeper.replicationCpu={replication_cpu}\n"
            return super().launch(before=["taskset", "-c", f"{FIRST},{replication_cpu}"])

    jvm = ["-Djute.maxbuffer=33554432"] * (kind != "ringkeeper")  # Apache logs the paths of a session's ephemerals as one record.
    settings = f"maxSessionTimeout={SESSION_MS}\n"
    with Ensemble([kind] * 3, server=Placed, heap="production", jvm=jvm, prealloc=65536, settings=settings) as ensemble:
        if kind == "ringkeeper":
            wait_for("the observed member leads", lambda: ensemble[3].mode == "leader", 120)
            ensemble.settle()
        else:
            warm_up = f"bench -s {ensemble.leader().where} --workload mixed -c 12 -k 16 --duration 90s --quiet"
            subprocess.run([servers.ringkeeper_binary(), *warm_up.split()], check=True, stdout=subprocess.DEVNULL)
            for member in ensemble.members:
                confine(member, [FIRST] if member is ensemble.leader() else OTHERS)
        leader = ensemble.leader()
        return [best_wait(leader.address, leader, event, size * options.scale, options.rounds) for size, event in EVENTS.values()]


def dummy_wait(options):
    [port] = servers.unused_ports(1)
    with tempfile.TemporaryDirectory() as folder:
        words = ["taskset", "-c", str(FIRST), options.dummy, "dummy", "--engine=epoll", f"--port={port}", f"--file={folder}/log"]
        with subprocess.Popen(words) as dummy:
            try:
                Client(("127.0.0.1", port)).drop()
                return best_wait(("127.0.0.1", port), None, idle, options.scale, options.rounds)
            finally:
                dummy.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=int, default=1, help="multiplies the size of each event")
    parser.add_argument("--rounds", type=int, default=3, help="the best one counts")
    parser.add_argument("--dummy", metavar="PROGRAM", help="the benchmark `versus`, which can serve as the dummy")
    options = parser.parse_args()
    if not OTHERS or os.geteuid() != 0:
        parser.error("it needs root and two CPUs")
    servers.exit_on_signal()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    os.sched_setaffinity(0, OTHERS)
    dummy = [dummy_wait(options) if options.dummy else "-"] + ["-"] * (len(EVENTS) - 1)
    ours = [column("ringkeeper", cpu, options) for cpu in (FIRST, OTHERS[0])]
    apache = column("apache39", OTHERS[0], options)
    print("| longest wait of a read in ms, beside | dummy | Apache | ringkeeper, replica on the shard's thread | on its own thread |")
    print("|---|--:|--:|--:|--:|")
    names = [name.format(size * options.scale) for name, (size, _) in EVENTS.items()]
    for cells in zip(names, dummy, apache, *ours, strict=True):
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()

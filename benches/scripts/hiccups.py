#!/usr/bin/env tests/python
"""The same pauses, cuts and stalled disks on three ringkeepers and on three Apache servers. Prints a table; needs root.

Each member has sessions of 4, 10 and 30 s, which write and read 20 times a second. All disturbances hit one ensemble.
A cell has one figure for each length of a disturbance: the sum of all rounds, or for seconds their median and range.
Fails if a ringkeeper loses a connection of 10 or 30 s to a disturbance of up to 2 s.
"""

import argparse
import contextlib
import itertools
import random
import statistics
import sys
import threading
import time

import isolated
import relay
from fixture import Ensemble, servers, wait_for

from client import SessionLost

KINDS, TIMEOUTS_MS = ("ringkeeper", "apache39"), (4_000, 10_000, 30_000)
DISTURBANCES = ("pause", "cut", "disk")


class Disturbed(Ensemble, isolated.Isolated):
    def disturb(self, how, whom):
        for member in {"leader": [self.leader()], "follower": self.followers()[:1], "all": self.members}[whom]:
            if how == "pause":
                member.pause()
            elif how == "cut":
                self.cut_off(member)
            elif how == "disk":
                self.hang(member, whole=True)


class Writer(threading.Thread):
    """Like a client library, it gives a connection up after two thirds of its timeout without an answer, and then tries the other
    members in turn. Between two disturbances it returns to its own member."""

    def __init__(self, member, members, timeout_ms):
        super().__init__(daemon=True)
        self.member, self.members, self.timeout_ms = member, members, timeout_ms
        self.at, self.goes_home = member, False
        self.written, self.lost_connections, self.lost_sessions, self.is_stopped = [0.0], 0, 0, False
        self.start()

    def run(self):
        client = self.open()
        while not self.is_stopped:
            try:
                if self.goes_home and self.at is not self.member:
                    client.connect(self.member.address)
                    self.at = self.member
                client.set("/n", b"x")
                self.written.append(time.monotonic())
                client.get("/n")
                time.sleep(0.05)
            except OSError:
                self.lost_connections += 1
                try:
                    self.move(client)
                except SessionLost:
                    self.lost_sessions += 1
                    client = self.open()

    def move(self, client):
        """Java's client sleeps for up to a second before each attempt, and allows it a share of the timeout."""
        while True:
            time.sleep(random.random())
            self.at = self.members[(self.members.index(self.at) + 1) % len(self.members)]
            patience, client.patience = client.patience, self.timeout_ms / 1000 / len(self.members)
            with contextlib.suppress(OSError):
                client.connect(self.at.address, retry=False)
            client.patience = patience
            if client.link:
                return client.link.settimeout(patience)

    def open(self):
        self.at = self.member
        return self.member.connect(self.timeout_ms, patience=self.timeout_ms / 1500)


def measure(ensemble, writers, how, whom, seconds):
    """Lost connections for each timeout, lost sessions, elections, and the longest time in which no client's write was answered."""
    def counts():
        return [*(sum(it.lost_connections for it in writers if it.timeout_ms == ms) for ms in TIMEOUTS_MS),
                sum(it.lost_sessions for it in writers), ensemble.leader().status()[1] >> 32]

    before, began = counts(), time.monotonic()
    ensemble.disturb(how, whom)
    time.sleep(seconds)
    ensemble.mend()
    calm = time.monotonic() + 1.5
    wait_for("all clients write", lambda: all(it.written[-1] > calm for it in writers), 60)
    times = sorted(at for writer in writers for at in writer.written if at > began)
    gap = max(after - first for first, after in itertools.pairwise([began, *times]))
    result = [*(now - then for now, then in zip(counts(), before, strict=True)), gap]
    for writer in writers:
        writer.goes_home = True
    wait_for("all clients are back", lambda: all(it.at is it.member for it in writers), 60)
    for writer in writers:
        writer.goes_home = False
    return result


def combine(rounds):
    *counts, gaps = zip(*rounds, strict=True)
    spread = f" ({min(gaps):.2f} to {max(gaps):.2f})" if len(gaps) > 1 else ""
    return [*map(sum, counts), f"{statistics.median(gaps):.2f}{spread}"]


def series(kind, options):
    settings = relay.TLS if options.round_trip_ms else ""
    with Disturbed([kind] * 3, tick=2000, disks=True, settings=settings, heap="production") as ensemble, contextlib.ExitStack() as stack:
        with ensemble.leader().connect() as client:
            client.create("/n")
            if options.znodes:
                client.load("/tree", options.znodes, fanout=200)
        if options.round_trip_ms:
            stack.enter_context(relay.far(ensemble, options.round_trip_ms))
        writers = [Writer(member, ensemble.members, timeout_ms) for member in ensemble.members for timeout_ms in TIMEOUTS_MS]
        time.sleep(2)
        for how, whom in itertools.product(options.how, options.whom):
            rounds = range(options.rounds)
            yield kind, how, whom, [combine([measure(ensemble, writers, how, whom, it) for _ in rounds]) for it in options.seconds]
        for writer in writers:
            writer.is_stopped = True
            writer.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--how", nargs="+", choices=(*DISTURBANCES, "none"), default=DISTURBANCES, help="none is the control")
    for name, choices in ("whom", ("leader", "follower", "all")), ("kinds", KINDS):
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices)
    parser.add_argument("--seconds", nargs="+", type=float, default=[0.2, 0.5, 1, 2, 5])
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--znodes", type=int, default=0)
    parser.add_argument("--round-trip-ms", type=float, default=0, help="between all members, which then speak TLS")
    options, lost = parser.parse_args(), 0
    isolated.enter(KINDS)
    servers.exit_on_signal()
    print("| disturbance | server | lost connections, 4 s | 10 s | 30 s | lost sessions | elections | seconds without writes |")
    print("|---" * 8 + "|")
    for kind, how, whom, results in itertools.chain.from_iterable(series(kind, options) for kind in options.kinds):
        cells = (" ".join(map(str, column)) for column in zip(*results, strict=True))
        print(f"| {how}, {whom} | {kind} | {' | '.join(cells)} |", flush=True)
        lost += sum(sum(it[1:3]) for it, seconds in zip(results, options.seconds, strict=True) if kind == "ringkeeper" and seconds <= 2)
    sys.exit(f"ringkeeper has lost {lost} connections within 2 s" if lost else 0)


main()

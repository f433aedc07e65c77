#!/usr/bin/env tests/python
"""The CPU time of one server for large and rare requests, beside Apache. Prints a table."""

import argparse
import contextlib
import statistics
import time
from pathlib import Path

import wire
from fixture import Ensemble, servers

from client import Client

COUNT = 10_000
PATHS = [f"/e/{number:020}" for number in range(COUNT)]


def cpu_seconds(pid):
    """Of all threads, also of those that have ended, but without Java's compilers."""
    total = time.clock_gettime(~pid << 3 | 2)
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            if "Compiler" in (task / "comm").read_text():
                total -= int((task / "schedstat").read_text().split()[0]) / 1e9
    return total


def loads(server, stack):
    def connect():
        return stack.enter_context(Client(server.address, 600_000, patience=120))

    client, watches = connect(), wire.set_watches(1 << 62, data=PATHS)
    client.ensure("/e")
    for first in range(0, COUNT, 500):
        client.multi(*((wire.CREATE, wire.create(path, flags=wire.EPHEMERAL)) for path in PATHS[first : first + 500]))
    for _ in range(99):
        connect()

    def restore_watches():
        with Client(server.address) as watcher:
            watcher.ask(wire.SET_WATCHES, "/", watches)

    def word(name):
        # A monitor leaves a pause between two words, and ringkeeper enforces one.
        time.sleep(0.03)
        server.word(name)

    found = {
        "`getEphemerals`, 10,000": lambda: client.ask(wire.GET_EPHEMERALS, "/", wire.string("/")),
        "a session with `setWatches`, 10,000": restore_watches,
        "`srvr`": lambda: word("srvr"),
        "`cons`, 100 clients": lambda: word("cons"),
    }
    for name, size in ("100 KB", 100_000), ("1 MB", 1_000_000):
        path, value = f"/{size}", bytes(size)
        client.create(path, value)
        found[f"read of {name}"] = lambda path=path: client.get(path)
        found[f"write of {name}"] = lambda path=path, value=value: client.set(path, value)
    return found


def micros(server, work, seconds, idle_share=0):
    """For one call of `work`. An idle server uses `idle_share` of a CPU, which does not count."""
    before, began, count = cpu_seconds(server.process.pid), time.monotonic(), 0
    while (elapsed := time.monotonic() - began) < seconds:
        work()
        count += 1
    return (cpu_seconds(server.process.pid) - before - idle_share * elapsed) * 1e6 / count


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--warm-up", type=float, default=5, help="Apache's seconds with each load before its rounds")
    options = parser.parse_args()
    servers.exit_on_signal()
    settings = "maxSessionTimeout=600000\nmaxClientCnxns=0\n"
    with contextlib.ExitStack() as stack:
        apache, ours = (stack.enter_context(Ensemble([kind], heap="production", tick=2000, prealloc=65536, settings=settings))[1]
                        for kind in ("apache39", "ringkeeper"))
        theirs, own = loads(apache, stack), loads(ours, stack)
        time.sleep(options.warm_up)
        idle = {it: micros(it, lambda: time.sleep(1), 2) / 1e6 for it in (apache, ours)}
        print("| CPU time of the server | Apache | ringkeeper | ratio |\n|---|--:|--:|--:|")
        for name in own:
            micros(apache, theirs[name], options.warm_up)
            rounds = [[micros(it, work[name], options.seconds, idle[it]) for it, work in ((apache, theirs), (ours, own))]
                      for _ in range(options.rounds)]
            ratios = [slow / fast for slow, fast in rounds]
            cells = " | ".join(f"{statistics.median(side):,.0f} us" for side in zip(*rounds, strict=True))
            print(f"| {name} | {cells} | {statistics.median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f}) |", flush=True)


main()

#!/usr/bin/env tests/python
"""What the history and a backup cost, on one server.

    benches/scripts/history_cost.py writes [--rounds 10]     pipelined writes with the history on and off, in turns
    benches/scripts/history_cost.py query [--millions 100]   all changes of one path, out of so many; needs 120 MB of disk for each million
    benches/scripts/history_cost.py backup [--millions 10]   p99 of a steady load on so many znodes, with and without a backup, in turns
"""

import argparse
import json
import os
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import servers

BINARY = servers.ringkeeper_binary()
PIPELINED = "--workload write -c 128 -k 16 --warmup 1s"


@contextmanager
def serving(settings: str = "") -> Iterator[tuple[servers.Server, list[str]]]:
    """A server, and the options by which a command reaches it."""
    admin = servers.unused_ports(1)[0]
    usual = f"maxClientCnxns=0\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\nadmin.rateLimiterIntervalInMS=0\n"
    with servers.Server("ringkeeper", usual + settings) as server:
        yield server, ["--server", f"127.0.0.1:{server.port}", "--admin", f"127.0.0.1:{admin}"]


def bench(server: servers.Server, options: str) -> dict[str, Any]:
    command = [BINARY, "bench", "--server", f"127.0.0.1:{server.port}", "--json", "--quiet", "--keep", *options.split()]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def output(*words: str) -> str:
    return subprocess.run([BINARY, *words], stdout=subprocess.PIPE, check=True, text=True).stdout


def spread(figures: list[float], form: str) -> str:
    return f"{statistics.median(figures):{form}} ({min(figures):{form}} to {max(figures):{form}})"


def wait_for_indexes(server: servers.Server) -> int:
    """A calm server indexes its segments. Returns their number."""
    last, folder = -1, server.directory / "data/ringkeeper/history"
    while last != (last := len(list(folder.glob("index.*")))):
        time.sleep(5)
    return last


def writes(options: argparse.Namespace) -> None:
    ratios = []
    for number in range(options.rounds):
        rates = {}
        for hours in sorted([0, 24], reverse=number % 2 == 1):
            with serving(f"ringkeeper.historyHours={hours}\n") as (server, _):
                rates[hours] = bench(server, f"{PIPELINED} --duration 2s")["ops_per_s"]
        ratios.append(rates[24] / rates[0])
    print(f"writes a second with the history, to without: {spread(ratios, '.3f')}")


def query(options: argparse.Namespace) -> None:
    with serving("ringkeeper.historyMb=1000000\nsnapCount=20000000\n") as (server, reach):
        output("shell", *reach[:2], "create", "/asked", "0")
        changes, own = 0, 1
        while changes < (options.millions or 100) * 1e6:
            bench(server, f"{PIPELINED} --root /load{own} --value-bytes 10 --keys 10000 --duration 4s")
            output("shell", *reach[:2], "set", "/asked", str(own))
            changes, own = int(servers.four_letter_word(server.port, "srvr").split(b"Zxid: ")[1].split()[0], 16), own + 1
        began = time.monotonic()
        last = wait_for_indexes(server)
        print(f"{changes:,} changes; {last} segments are indexed after {time.monotonic() - began:.0f} s")
        seconds = []
        for _ in range(11):
            began = time.monotonic()
            listed = output("history", "/asked", "--json", *reach).splitlines()
            seconds.append(time.monotonic() - began)
            assert len(listed) == own, listed
        print(f"the whole command for the {own} changes of one path: {spread(seconds, '.3f')} s")


def stolen_seconds() -> float:
    """How long the host of a virtual machine has withheld its CPUs. That can decide a p99."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def timed(server: servers.Server, load: str, name: str) -> dict[str, float]:
    stolen = stolen_seconds()
    found = bench(server, f"{load} --root /{name}")["all"]
    print(f"{name}: p99 {found['p99_us']:.0f} us, {stolen_seconds() - stolen:.1f} s of CPU stolen", flush=True)
    return found


def backup(options: argparse.Namespace) -> None:
    # The load spins, so it has a CPU of its own. Beside it the command would starve, and the backup would cost nothing.
    serving_cpu, loading_cpu, *_ = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {serving_cpu})
    with serving("snapCount=1000000000\nsnapSizeLimitInKb=0\n") as (server, reach):
        os.sched_setaffinity(0, {loading_cpu})
        bench(server, f"--measure load-znodes --count {int((options.millions or 10) * 1e6)}")
        wait_for_indexes(server)
        # The command checks what it receives. On another machine that would take no CPU from the server.
        # The kernel may share a CPU between sessions first, whatever their priorities.
        politely = f'echo 19 > /proc/self/autogroup; exec taskset -c {serving_cpu} chrt --idle 0 "$@"'
        save = ["setsid", "--wait", "sh", "-c", politely, "-", BINARY, "backup", "save", "-", *reach]
        began = time.monotonic()
        subprocess.run(save, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=True)
        # The load is measured for as long as a backup takes without it, so it never outlasts one.
        seconds = time.monotonic() - began
        load = f"-c 16 --rate {options.rate} --warmup 200ms --duration {seconds * 1000:.0f}ms"
        calm, busy, took = [], [], []
        for number in range(options.rounds):
            calm.append(timed(server, load, f"calm{number}"))
            began = time.monotonic()
            with subprocess.Popen(save, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as saving:
                busy.append(timed(server, load, f"saving{number}"))
                told = saving.communicate()[1]
            assert saving.returncode == 0, told
            took.append(time.monotonic() - began)
        print(f"a backup takes {seconds:.1f} s; beside the load {spread(took, '.1f')} s")
        for name in "p50", "p90", "p99":
            before, during = ([it[f"{name}_us"] for it in rounds] for rounds in (calm, busy))
            ratios = [one / other for one, other in zip(during, before, strict=True)]
            print(f"{name} of 10:1 at {options.rate:,} a second: {spread(before, '.0f')} us; during a backup {spread(during, '.0f')} us; "
                  f"to just before {spread(ratios, '.2f')}")


def main() -> None:
    parts = {part.__name__: part for part in (writes, query, backup)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=parts)
    parser.add_argument("--millions", type=float)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--rate", type=int, default=10000, help="requests a second beside a backup")
    options = parser.parse_args()
    servers.exit_on_signal()
    parts[options.what](options)


if __name__ == "__main__":
    main()

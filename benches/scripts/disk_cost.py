#!/usr/bin/env tests/python
"""What a write costs on disk, beside Apache, and what packing costs in throughput.

    benches/scripts/disk_cost.py bytes [--rows slow,lone,full] [--value-bytes 100]
    benches/scripts/disk_cost.py speed [--rows lone,some,many,full] [--rounds 5] [--seconds 10] [--before BIN]

`bytes` divides the bytes of closed segments, or of Apache's log without its preallocated zeros, by the transactions in them. `speed`
lets this binary and another take turns: `--before`, or else the same one without packing.
"""

import argparse
import json
import os
import statistics
import subprocess
import time
from pathlib import Path
from unittest import mock

import servers

BINARY = servers.ringkeeper_binary()
SETTINGS = "admin.enableServer=false\nmaxClientCnxns=0\n"
# The options of the load, and the seconds in which it closes a segment of 8 MiB.
ROWS = {
    "slow": ("-c 1 --rate 10", 220),
    "lone": ("-c 1", 10),
    "some": ("-c 16", 10),
    "many": ("-c 128", 10),
    "full": ("-c 128 -k 16", 10),
}


def load(server: servers.Server, row: str, seconds: float, value_bytes: int) -> subprocess.Popen[str]:
    options = f"--server 127.0.0.1:{server.port} --server-pid {server.process.pid} --workload write --keys 10 --json --quiet --keep"
    more = f"{ROWS[row][0]} --value-bytes {value_bytes} --warmup 1s --duration {seconds}s"
    return subprocess.Popen([BINARY, "bench", *options.split(), *more.split()], stdout=subprocess.PIPE, text=True)


def transactions(file: Path) -> int:
    return subprocess.run([BINARY, "inspect", file], capture_output=True, check=True).stdout.count(b"\n")


def bytes_of_a_write(server: servers.Server) -> str:
    data = server.directory / "data"
    if server.target == "ringkeeper":
        # The last that has transactions is open.
        counted = [(file.stat().st_size, count) for file in sorted(data.glob("ringkeeper/journal.*")) if (count := transactions(file))][:-1]
    else:
        counted = [(len(file.read_bytes().rstrip(b"\0")), transactions(file)) for file in data.glob("version-2/log.*")]
    return f"{sum(size for size, _ in counted) / sum(count for _, count in counted):.0f}" if counted else "no segment was closed"


def measure_bytes(row: str, options: argparse.Namespace) -> None:
    ours = f"{SETTINGS}preAllocSize=8192\n"
    parties = [("apache39", SETTINGS), ("ringkeeper", f"{ours}ringkeeper.packJournal=false\n"), ("ringkeeper", ours)]
    found = []
    # A slow load leaves the machine to the others.
    for together in [parties] if row == "slow" else [[party] for party in parties]:
        started = [servers.Server(*party) for party in together]
        for server in started:
            server.wait_until_serving()
        for running in [load(server, row, options.seconds or ROWS[row][1], options.value_bytes) for server in started]:
            running.communicate()
        time.sleep(3)
        for server in started:
            server.kill()
            found.append(bytes_of_a_write(server))
            server.stop()
    print(f"{ROWS[row][0]}: Apache {found[0]}, ringkeeper without packing {found[1]}, ringkeeper {found[2]} bytes a write", flush=True)


# On glommio these threads also write snapshots and new segments.
PACKERS = ("journal-packer\n", "disk\n", "disk-idle\n")


def packer_seconds(server: servers.Server) -> float:
    threads = Path(f"/proc/{server.process.pid}/task").iterdir()
    return sum(int((it / "schedstat").read_text().split()[0]) / 1e9 for it in threads if (it / "comm").read_text() in PACKERS)


def measure_speed(row: str, options: argparse.Namespace) -> None:
    parties = {"before": (options.before, "") if options.before else (BINARY, "ringkeeper.packJournal=false\n"), "packing": (BINARY, "")}
    found: dict[str, list[tuple[float, float, float]]] = {name: [] for name in parties}
    for number in range(options.rounds):
        for name in sorted(parties, reverse=number % 2 == 1):
            binary, more = parties[name]
            with mock.patch.dict(os.environ, RINGKEEPER_BIN=binary), servers.Server("ringkeeper", SETTINGS + more) as server:
                told = json.loads(load(server, row, options.seconds or 10, options.value_bytes).communicate()[0])
                found[name].append((told["ops_per_s"], told["server_cpu_s_per_million"], packer_seconds(server)))
    for name, rounds in found.items():
        rate, cpu, packer = (statistics.median(column) for column in zip(*rounds, strict=True))
        rates = f"{rate:.0f} writes a second ({min(rounds)[0]:.0f} to {max(rounds)[0]:.0f})"
        print(f"{ROWS[row][0]}, {name}: {rates}, {cpu:.1f} CPU-s a million, the packer {packer:.3f} CPU-s a round", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["bytes", "speed"])
    parser.add_argument("--rows")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int)
    parser.add_argument("--before")
    options = parser.parse_args()
    servers.exit_on_signal()
    measure, rows = (measure_bytes, "slow,lone,full") if options.what == "bytes" else (measure_speed, "lone,some,many,full")
    for row in (options.rows or rows).split(","):
        measure(row, options)


if __name__ == "__main__":
    main()

#!/usr/bin/env tests/python
"""How long `ringkeeper undo` takes for a mass deletion: three members whose tree is at 80 % of its limit, beside a 10:1 load.

    benches/scripts/undo.py [--znodes 1000000] [--rate 10000]
"""

import argparse
import json
import signal
import time
from pathlib import Path

from desk import Desk, metric
from fixture import Ensemble, wait_for
from member import expect

LOAD_SECONDS = 62


def peak_mib(member):
    return int(Path(f"/proc/{member.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=10_000)
    options = parser.parse_args()
    desk = Desk(three := Ensemble(3, tick=2000, prealloc=65536))
    with three:
        with (leader := three.leader()).connect() as client:
            client.load("/app", options.znodes, bytes(100), fanout=100_000)
        count, limit = metric(leader, "znode_count"), round(metric(leader, "tree_memory") / 0.8) >> 20
        for member in three.members:
            member.settings += f"ringkeeper.treeMemoryMb={limit}\n"
            member.write_configuration()
            member.process.send_signal(signal.SIGHUP)
        wait_for("the limit holds", lambda: all(metric(it, "tree_memory_limit") == limit << 20 for it in three.members), 30)
        desk.run("shell", "rm", "-r", "/app", "--yes")
        epoch = metric(leader, "ringkeeper_epoch")
        load = desk.spawn("bench", "--server", desk.server, "--rate", options.rate, "-k", 16, "--duration", LOAD_SECONDS, "--json", "-q")
        time.sleep(3)
        began = time.monotonic()
        said = desk.run("undo", "/app", "--yes")
        took = time.monotonic() - began
        print(*(line for line in said.splitlines() if not line.startswith(("create", "\t"))), sep="\n")
        report = load.communicate()[0]
        expect(load.returncode == 0 and json.loads(report)["errors"] == {}, f"the load has lost a connection, or met errors: {report}")
        expect(metric(leader, "ringkeeper_epoch") == epoch, "there was an election")
        expect(metric(leader, "znode_count") == count, "znodes are missing")
        print(report.strip())
        print(f"{options.znodes} znodes are back after {took:.1f} s; no election, no lost connection. "
              f"The tree's limit is {limit} MiB; the members' peaks are {[peak_mib(it) for it in three.members]} MiB.")


if __name__ == "__main__":
    main()

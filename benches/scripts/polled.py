#!/usr/bin/env python3
"""Measures what polling costs clients: p99 of ten reads to a write, without and with every HTTP path asked ten times a second.

Rounds alternate, and neighbours are compared. The poller shares the CPUs of the load, so the result errs on the high side.
`ringkeeper bench` gets the arguments that this script does not know.

    benches/scripts/polled.py --server-cpus 0 --load-cpus 1 -c 128 -k 16

There the control thread shares its CPU with the executor. With one more CPU for the process, it does not:

    JVMFLAGS="-Dringkeeper.shardCpus=0 -Dringkeeper.replicationCpu=0" benches/scripts/polled.py --load-cpus 1 -c 128 -k 16
"""

import argparse
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2] / "tests"
sys.path[:0] = [str(TESTS), str(TESTS / "admin")]
import pairs
from lib import servers

servers.use_venv()
from rig import Server, ensemble

CONFIG = "maxClientCnxns=0\npreAllocSize=65536\nautopurge.purgeInterval=10s\n"


def paths(server):
    """All that only show something."""
    names = re.findall(r">(\w+)</a>", server.ask("/commands").body.decode())
    shows = [name for name in names if not re.search("reset|^set_|^shed|^restore|^snapshot", name)]
    return ["/metrics", "/livez", "/readyz", "/ready", *(f"/commands/{name}" for name in shows)]


def poll(targets, asked, load):
    """Asks at even intervals until the load ends, each path on a connection of its own. Returns the answers a second for each."""
    links = [(socket.create_connection(("127.0.0.1", server.admin)), f"GET {path} HTTP/1.1\r\nHost: here\r\n\r\n".encode())
             for path in asked for server in targets]
    began, sent, answered, buffer = time.monotonic(), 0, 0, bytearray(1 << 20)
    while load.poll() is None:
        link, request = links[sent % len(links)]
        with contextlib.suppress(BlockingIOError):
            answered += buffer.count(b"HTTP/1.1 200", 0, link.recv_into(buffer, 0, socket.MSG_DONTWAIT))
        link.sendall(request)
        sent += 1
        time.sleep(max(0, began + sent * 0.1 / len(links) - time.monotonic()))
    return answered / len(links) / (time.monotonic() - began)


def main():
    cpus = lambda text: {int(cpu) for cpu in text.split(",")}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter, allow_abbrev=False)
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--paths", type=lambda text: text.split(","), help="only these, with commas")
    parser.add_argument("--server-cpus", type=cpus, default=os.sched_getaffinity(0), help="with commas")
    parser.add_argument("--load-cpus", type=cpus, default=os.sched_getaffinity(0))
    options, for_bench = parser.parse_known_args()
    p99 = {"quiet": [], "polled": []}
    with contextlib.ExitStack() as stack:
        os.sched_setaffinity(0, options.server_cpus)
        start = stack.enter_context
        members = start(ensemble(options.members, config=CONFIG)) if options.members > 1 else [start(Server(CONFIG))]
        os.sched_setaffinity(0, options.load_cpus)
        asked = options.paths or paths(members[0])
        bench = [servers.ringkeeper_binary(), "bench", "--json", "--server", ",".join(f"127.0.0.1:{it.port}" for it in members)]
        for kind in list(p99) * options.rounds:
            load = subprocess.Popen(bench + for_bench, stdout=subprocess.PIPE)
            rate = poll(members, asked, load) if kind == "polled" else 0
            result = json.loads(load.communicate()[0])
            assert load.returncode == 0 and result["error_count"] == 0, result
            p99[kind].append(result["all"]["p99_us"])
            print(f"{kind:6} {result['ops_per_s']:9.0f} requests/s, p99 {p99[kind][-1]:7.0f} us, {len(asked)} paths answered {rate:.1f} times/s")
    print("polled:", pairs.p99_change(*p99.values()))


if __name__ == "__main__":
    main()

#!/usr/bin/env tests/python
"""The rate of pipelined requests with 1,000 access rules, as a share of the rate without an access file.

The load has ten reads per write, from 128 connections with 16 requests each, and logs in as a listed digest user.
SIGHUP adds and removes the rules between rounds, so that both rates come from the same processes.
With --observe, the rules are a candidate that allows nothing, so that every request is recorded.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess

import wire
from fixture import Ensemble, servers, wait_for

USERS = [f"app{number}{'x' * (number % 20)}" for number in range(999)]
USER = USERS[500]


def rules():
    hashes = (f'{user} = "{wire.digest(f"{user}:secret")}"' for user in USERS)
    subtrees = (f'"/apps/{user}" = ["digest:{user}:cdrwa", "digest:{USERS[0]}:r", "ip:10.1.0.0/16:r"]' for user in USERS)
    return "\n".join(["[users]", *hashes, "[subtrees]", '"/" = []', *subtrees, ""])


def set_rules(member, are_on, observes):
    file, reloads = member.directory / "access.toml", member.log.read_text().count("settings reloaded")
    file.write_text('[subtrees]\n"/" = []\n' if observes else rules())
    line = f"ringkeeper.access{'Candidate' * observes}File={file}\n"
    member.cfg.write_text(member.cfg.read_text().replace(line, "") + (line if are_on else ""))
    member.process.send_signal(signal.SIGHUP)
    wait_for("the reload", lambda: member.log.read_text().count("settings reloaded") > reloads, 30)


def bench(ensemble, words):
    command = [servers.ringkeeper_binary(), "bench", "-s", ensemble.hosts, "--user", USER, "--json", "--quiet", "--keep",
               "--root", f"/apps/{USER}", *words.split()]
    done = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=600, env=os.environ | {"RINGKEEPER_PASSWORD": "secret"})
    report = json.loads(done.stdout)
    assert not report["errors"], report
    return report["ops"]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--znodes", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=11)
    parser.add_argument("--observe", action="store_true")
    options = parser.parse_args()
    ratios = []
    with Ensemble(options.members, prealloc=65536) as ensemble:
        with ensemble[1].connect() as client:
            client.create("/apps")
        bench(ensemble, f"--keys {options.znodes} --keys-per-multi 200 --warmup 0 --duration 1s")
        for number in range(options.rounds):
            counts = {}
            for are_on in (False, True) if number % 2 else (True, False):
                for member in ensemble.members:
                    set_rules(member, are_on, options.observe)
                counts[are_on] = bench(ensemble, f"--keys {options.znodes} --prepared -c 128 -k 16 --warmup 200ms --duration 1500ms")
            ratios.append(counts[True] / counts[False])
    title = "while every request is recorded" if options.observe else "with 1,000 rules"
    print(f"{title}: {statistics.median(ratios):.2f} of the rate ({min(ratios):.2f} to {max(ratios):.2f}, {len(ratios)} rounds)")


if __name__ == "__main__":
    main()

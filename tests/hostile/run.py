#!/usr/bin/env python3
"""Attacks on servers of one's own, on loopback, and what honest clients notice of them.

    tests/hostile/run.py                       every attack that is known to have done harm: under three minutes
    tests/hostile/run.py --list                what there is
    tests/hostile/run.py --only 'watches*'     some attacks only (several patterns with commas)
    tests/hostile/run.py --attacks further     those of tests/soak/hostile.sh; `all` for both
    tests/hostile/run.py --against apache39    the same attacks on Apache ZooKeeper 3.9, for comparison

Each attack has servers of its own with default settings, one or an ensemble of three. It does harm if

  - a process ends, or its log grows by more than 50 MB
  - a process takes 1 GB of memory more than its tree needs
  - an honest client waits longer than 9 s for an answer, loses its session or reads what is not true
  - the servers do not stop within 30 s when asked, do not serve again with the same data within 30 s, or end in the 10 s after that
  - the stranger gets what he must not have

An attack goes on for as long as it keeps an honest client waiting. With RINGKEEPER_FIGURES=1, for a quiet machine, attacks are sent one at
a time, an answer may take 1 s (3 s in an ensemble), and a stop or a start 10 s. Takes the
binary from RINGKEEPER_BIN (default target/release/ringkeeper). The last line is for machines, exit code 1 when there was harm:

    hostile: N passed, M failed; ...
"""

import argparse
import fnmatch
import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, as_completed

from place import servers

import by_tls  # noqa: F401  adds its attacks
import further  # noqa: F401
import known  # noqa: F401
from attack import ATTACKS
from judge import judge

AT_ONCE = 6


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--attacks", choices=("known", "further", "all"), default="known")
    parser.add_argument("--only", metavar="NAME", help="patterns, separated by commas; of both lists")
    parser.add_argument("--against", choices=servers.TARGETS, default="ringkeeper")
    parser.add_argument("--at-once", type=int, default=AT_ONCE, help="attacks beside each other (default %(default)s)")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--judge", help=argparse.SUPPRESS)
    parser.add_argument("--lock", help=argparse.SUPPRESS)
    options = parser.parse_args()
    servers.exit_on_signal()
    if options.judge:
        print(json.dumps(judge(ATTACKS[options.judge], options.against, options.lock)))
        return 0
    if options.only:
        patterns = options.only.split(",")
        chosen = [attack for attack in ATTACKS.values() if any(fnmatch.fnmatch(attack.name, pattern) for pattern in patterns)]
    else:
        chosen = [attack for attack in ATTACKS.values() if options.attacks in (attack.book, "all")]
    if not chosen:
        parser.error(f"no attack is called {options.only}")
    if options.list:
        for attack in chosen:
            print(f"{attack.name:28} {'three servers' if attack.servers == 3 else 'one server':13}  {attack.about}")
        return 0
    if options.against != "ringkeeper":
        servers.install(*(["venv", "jars39"] if options.against == "apache39" else []), "debian")
    return attack_all(chosen, options)


def attack_all(chosen, options):
    """All of them, several at once, each one time."""
    harmful = accepted = 0
    with tempfile.NamedTemporaryFile(prefix="ringkeeper-hostile-") as lock, ThreadPoolExecutor(options.at_once) as pool:
        # The heavy ones wait for each other, so they begin.
        order = sorted(chosen, key=lambda attack: not attack.heavy)
        running = {pool.submit(judged, attack, options.against, lock.name): attack for attack in order}
        for done in as_completed(running):
            attack, verdict = running[done], done.result()
            harmful += tell(attack, verdict)
            accepted += bool(verdict["harm"] and attack.accepted)
    print(f"hostile: {len(chosen) - harmful} passed, {harmful} failed; {len(chosen)} attacks, {accepted} with harm that is accepted")
    return 1 if harmful else 0


def judged(attack, target, lock):
    """The verdict of a process of its own; a test that breaks has not shown that an attack is harmless."""
    words = [sys.executable, __file__, "--judge", attack.name, "--against", target, "--lock", lock]
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, preexec_fn=servers.die_with_parent)
    if done.returncode != 0:
        return {"harm": [f"the test itself failed: {done.stderr.strip()[-1500:]}"], "numbers": {}}
    return json.loads(done.stdout.splitlines()[-1])


def tell(attack, verdict):
    """One line about one attack; whether it counts as harm."""
    harm = verdict["harm"]
    numbers = ", ".join(f"{name} {number}" for name, number in verdict["numbers"].items())
    if harm and attack.accepted:
        print(f"{attack.name:28} accepted: {'; '.join(harm)}: {attack.accepted}", flush=True)
        return False
    print(f"{attack.name:28} {'HARM: ' + '; '.join(harm) if harm else 'no harm'} ({numbers})", flush=True)
    return bool(harm)


if __name__ == "__main__":
    sys.exit(main())

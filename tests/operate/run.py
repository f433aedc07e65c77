#!/usr/bin/env python3
"""What operators do to real ensembles: change the members, recover a lost quorum, find slow requests, change settings, ask for the status.

    tests/operate/run.py [NAME ...]     the checks whose names begin so, three at a time
    tests/operate/run.py --long         more mixes of ringkeeper and Apache, and Apache's own tests
    tests/operate/run.py --long upstream
    tests/operate/run.py --one members.grow_and_shrink a39,a39,a39 a39,a39
"""

import argparse
import importlib
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from common import servers
import skips

CHECKS = [
    "reconfig.as_apache rk,rk,rk,rk",
    "members.grow_and_shrink rk,rk,a39 a39,rk",
    "members.grow_and_shrink a39,rk,rk rk,a39",
    "members.bad_input", "members.leader_dies", "members.ok_to_stop",
    "lost.two_of_five", "lost.old_members_return", "lost.disagreement", "lost.damage", "lost.apache_survivor",
    "tuning.slow_requests", "tuning.slow_disk", "tuning.sighup",
    "status.bad_days", "status.with_apache", "status.other_ports", "status.bundle", "profiles.precedence", "profiles.broken",
]
LONG = [
    "upstream.java rk", "upstream.java a39", "upstream.c rk,a39",
    "reconfig.as_apache a39,rk,a39,rk rk,a39,rk,a39",
    "members.grow_and_shrink rk,rk,rk rk,rk", "members.grow_and_shrink a39,a39,a39 a39,a39",
    "members.grow_and_shrink a38,a38,a38 rk,rk", "members.grow_and_shrink rk,rk,rk a38,a39",
]


def run(check):
    began = time.monotonic()
    done = subprocess.run([sys.executable, __file__, "--one", *check.split()], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    verdict = "FAILED" if done.returncode else "skipped" if "SKIPPED: " in done.stdout else "ok"
    heading = "" if verdict == "skipped" else f"{verdict} {check} ({time.monotonic() - began:.0f} s) "
    print(f"{heading}{done.stdout.strip()}", flush=True)
    return verdict


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--one", action="store_true", help="one check with its arguments, in this process")
    options = parser.parse_args()
    servers.use_venv()
    if options.one:
        servers.die_with_parent()
        importlib.import_module("cluster").limit_seconds(600)
        module, check = options.names[0].split(".")
        try:
            print(getattr(importlib.import_module(module), check)(*options.names[1:]) or "")
        except skips.Skipped as reason:
            skips.tell(f"operate {' '.join(options.names)}", reason)
        return 0
    skips.need_for_step("operate", "debian", "jars39", "kazoo", "cclient", "monitoring")
    chosen = [check for check in CHECKS + LONG * options.long if check.startswith(tuple(options.names) or "")]
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(run, chosen))
    print(f"operate: {results.count('ok')} passed, {results.count('FAILED')} failed, {results.count('skipped')} skipped")
    return 0 if results and "FAILED" not in results else 1


if __name__ == "__main__":
    sys.exit(main())

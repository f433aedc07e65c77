"""The rehearsal: a secure ensemble with a million znodes and real clients goes through what operators and clouds do. Needs root.

    tests/python tests/soak/rehearsal [--seed N]

It takes the binary from RINGKEEPER_BIN, and builds the last release from git unless RINGKEEPER_OLD_BIN names it.
The seed fixes the first server, the order of events and their victims, but not the timing. A failed run keeps its logs.
"""

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import cgroups
import datasets
import namespaces
import programme
import released
import servers
import skips

TESTS = Path(__file__).resolve().parents[2]


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--first", choices=["apache", "release", "build"], help="the first server [default: apache for an even seed]")
    parser.add_argument("--stay", action="store_true", help="do not upgrade the release, and so put it to the test")
    parser.add_argument("--only", nargs="+", choices=programme.NAMES, metavar="EVENT", help=f"of: {' '.join(programme.NAMES)}")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    options.first = "release" if options.stay else options.first or ["apache", "release"][options.seed % 2]
    return options


def prepare(options, scratch):
    """Everything that needs the machine's network."""
    servers.install("system", "debian", "venv", "jars39", "chdb", "monitoring", "installing")
    datasets.copy("million", "apache39", scratch / "tree")
    if options.first == "release":
        shutil.copy(released.binary(released.LAST), scratch / "ringkeeper")
    subprocess.run(["javac", "-proc:none", "-cp", servers.classpath("apache39"), "-d", scratch, Path(__file__).with_name("Holder.java")],
                   check=True)


def main():
    options = arguments()
    if options.inside:
        # The threads of the clients never end.
        os._exit(programme.run(options))
    if os.geteuid() or not namespaces.are_allowed():
        skips.tell("rehearsal", "it needs root, and a machine that allows namespaces")
        print(skips.tally("rehearsal", ["skipped"]))
        return 0
    servers.exit_on_signal()
    scratch = Path(tempfile.mkdtemp(prefix="ringkeeper-rehearsal-"))
    scratch.chmod(0o755)
    first = f"release {released.LAST}" if options.first == "release" else options.first
    print(f"seed {options.seed}, beginning on {first}, in {scratch}", flush=True)
    binary = str(Path(servers.ringkeeper_binary()).resolve())
    variables = {"PATH": os.environ["PATH"], "BINARY": binary, "RINGKEEPER_BIN": binary, "RINGKEEPER_CACHE": str(servers.CACHE),
                 "PYTHONPATH": os.environ["PYTHONPATH"]}
    hosts = f'umask 022; . {TESTS}/lib/hosts.sh; add_host zk4 10.0.0.14; add_host zk5 10.0.0.15; exec "$@"'
    again = [sys.executable, "-u", Path(__file__).resolve().parent, *sys.argv[1:], "--inside", "--seed", str(options.seed)]
    try:
        prepare(options, scratch)
        code = subprocess.run(namespaces.around("bash", "-ec", hosts, "-", *again), cwd=scratch, env=variables,
                              stdin=subprocess.DEVNULL).returncode
    finally:
        cgroups.remove(scratch.name)
        subprocess.run("rm -rf tree ringkeeper hosts/*/*.ext4 hosts/*/apache hosts/etc home/current home/after", shell=True, cwd=scratch)
    if code:
        print(f"The logs are in {scratch}. Repeat the run with --seed {options.seed}.")
    else:
        shutil.rmtree(scratch)
    return code


sys.exit(main())

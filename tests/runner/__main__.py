"""Runs the tests that need other programs than `cargo test` does, and installs those programs. A step that fails does not stop the others.

    tests/run quick      format and linters; no root, no Java
    tests/run            also real ensembles on loopback with Python and Java clients, kill -9, kazoo, parity with Apache
    tests/run system     what needs root: namespaces, containers, a browser, Kerberos, packages
    tests/run nightly    thousands of new seeds, longer faults, the system tests on the `lto` binary; needs root
    tests/run NAME ...   only these steps

With the variable CI set, a skip fails the run unless tests/runner/skips.txt allows it.
"""

import argparse
import os
import signal
import sys
from pathlib import Path

import cargo
import steps
from report import Report
from schedule import Run


def main() -> int:
    parser = argparse.ArgumentParser("tests/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a size, a step or a group of steps")
    parser.add_argument("--list", action="store_true", help="shows the steps, and runs nothing")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="steps at a time (default: 2)")
    parser.add_argument("--verbose", action="store_true", help="shows all output of each step, not only the end of one that fails")
    options = parser.parse_intermixed_args()
    if options.jobs < 1:
        parser.error("--jobs must be 1 or more")
    if options.list:
        for size in *steps.SIZES, *steps.GROUPS:
            print(f"{size}:", *(step.name for step in steps.choose(steps.STEPS, [size])))
        return 0
    try:
        chosen = steps.choose(steps.STEPS, options.names or [steps.DEFAULT])
    except LookupError as error:
        parser.error(str(error))
    for ending in signal.SIGTERM, signal.SIGHUP:
        signal.signal(ending, signal.default_int_handler)
    # An operator's variables would send the commands of the tests to a real ensemble.
    for variable in Path("tests/lib/operator_variables.txt").read_text().split():
        os.environ.pop(variable, None)
    report = Report(verbose=options.verbose, judges_skips=bool(os.environ.get("CI")))
    try:
        Run(chosen, cargo.target_directory() / "test-logs", report).run(options.jobs, " ".join(["tests/run", *options.names]))
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130
    return report.close()


sys.exit(main())

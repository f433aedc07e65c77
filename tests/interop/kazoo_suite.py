#!/usr/bin/env python3
"""kazoo's own test-suite against ringkeeper; what passes with Apache ZooKeeper 3.8.0 must pass here.

    tests/interop/kazoo_suite.py                          ringkeeper, compared with the committed kazoo-apache.txt
    tests/interop/kazoo_suite.py --kerberos               only the tests that need a Kerberos realm, which are left out otherwise
    tests/interop/kazoo_suite.py --target apache39        the same for another server
    tests/interop/kazoo_suite.py --regenerate             runs Apache 3.8.0 and rewrites kazoo-apache.txt

Tests that Apache does not pass in this setting (ensembles and reconfig need more than one server) are in the list as
`failed` or `skipped` and are not asked of anyone. kazoo_patches.py takes the races out of the
others. Exit code 1 when a test that must pass does not.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ElementTree
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))

import kazoo_patches  # noqa: E402
import servers  # noqa: E402

LIST = HERE / "kazoo-apache.txt"
SOURCE = servers.CACHE / "kazoo-src"
# Handlers for gevent and eventlet need packages we do not install.
IGNORED = ("test_gevent_handler.py", "test_eventlet_handler.py")


def run(target, selection, workers):
    """Runs kazoo's tests; returns {test: passed|failed|skipped}."""
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory) / "report.xml"
        shutil.copytree(SOURCE / "kazoo", Path(directory) / "kazoo")
        kazoo_patches.apply(Path(directory) / "kazoo")
        environment = dict(os.environ, KAZOO_TARGET=target, PYTHONPATH=f"{HERE}:{directory}")
        environment.pop("CI", None)  # kazoo's tests would believe a variable instead of asking the server for its version
        # At a timeout the whole worker ends.
        subprocess.run(
            [str(servers.CACHE / "venv/bin/python"), "-m", "pytest", "-p", "kazoo_plugin", "-p", "no:cacheprovider", "-q", "--no-header",
             "--tb=short", "-n", str(workers), "--dist", "loadscope", "--timeout", "300", "--timeout-method", "thread",
             "-o", "junit_family=xunit1",
             f"--junitxml={report}", *(f"--ignore=kazoo/tests/{name}" for name in IGNORED), *(selection or ["kazoo/tests"])],
            cwd=directory, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, timeout=1500, check=False,
            preexec_fn=servers.die_with_parent)
        results = {}
        for test in ElementTree.parse(report).iter("testcase"):
            path, _, classname = test.get("classname").partition(".tests.")
            module, _, group = classname.partition(".")
            name = "::".join(filter(None, (f"kazoo/tests/{module}.py", group, test.get("name"))))
            kinds = {child.tag for child in test}
            verdict = "failed" if kinds & {"failure", "error"} else "skipped" if "skipped" in kinds else "passed"
            for child in test:
                if child.tag in ("failure", "error"):
                    print(f"{name}:\n{child.text or child.get('message')}")
            if results.get(name) != "failed":
                results[name] = verdict
        return results


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--target", choices=servers.TARGETS, default="ringkeeper")
    parser.add_argument("--regenerate", action="store_true", help="run Apache 3.8.0 and rewrite the list")
    parser.add_argument("--workers", type=int, default=6, help="parallel workers, each with its own server; most tests wait")
    parser.add_argument("--kerberos", action="store_true", help="run the tests that need Kerberos in place of the others")
    options = parser.parse_args()
    target = "apache38" if options.regenerate else options.target
    servers.install("venv", "sasl", "kazoo", *{"ringkeeper": (), "apache38": ("debian",), "apache39": ("debian", "jars39")}[target],
                    *(("kerberos", "pykerberos") if options.kerberos or options.regenerate else ()))
    servers.limit_minutes(30)
    with servers.Server(target, "tickTime=2000\nadmin.enableServer=false\n"):
        pass  # a server that does not even start would otherwise be tried three hundred times
    started = time.monotonic()
    expected = {} if options.regenerate else dict(line.split(" ", 1)[::-1] for line in LIST.read_text().splitlines() if line[:1] not in "#")
    expected = {name: verdict for name, verdict in expected.items() if verdict == "passed" and ("GSSAPI" in name) == options.kerberos}
    results = run(target, list(expected), 1 if options.kerberos else options.workers)
    counts = {verdict: sum(result == verdict for result in results.values()) for verdict in ("passed", "failed", "skipped")}
    print(f"kazoo on {target}: {counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped, "
          f"{time.monotonic() - started:.0f} s")
    if options.regenerate:
        LIST.write_text("# kazoo's tests against one standalone Apache ZooKeeper 3.8.0; written by kazoo_suite.py --regenerate\n"
                        + "".join(f"{verdict} {name}\n" for name, verdict in sorted(results.items())))
        return 0
    missing = [name for name, verdict in expected.items() if verdict == "passed" and results.get(name) != "passed"]
    for name in missing:
        print(f"passes with Apache 3.8.0, here {results.get(name, 'not run')}: {name}")
    wanted = sum(verdict == "passed" for verdict in expected.values())
    print(f"kazoo: {wanted - len(missing)} passed, {len(missing)} failed; of those that pass with Apache 3.8.0")
    return 1 if missing or not wanted else 0


if __name__ == "__main__":
    sys.exit(main())

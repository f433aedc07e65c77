"""Apache's own tests of reconfiguration, against server processes. apache.sh gets them; standins/ starts the servers in their place.

    tests/operate/run.py --one upstream.java rk [CASE ...]
    tests/operate/run.py --one upstream.c rk,a39
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from common import HERE, expect, kinds, servers
from cluster import limit_seconds

TESTS = servers.CACHE / "upstream"
SECONDS = 1200
JUNIT = ["junit-jupiter-api", "junit-jupiter-engine", "junit-platform-commons", "junit-platform-console", "junit-platform-engine",
         "junit-platform-launcher", "junit-platform-reporting", "apiguardian-api", "opentest4j", "picocli"]
NOT_APPLICABLE = {
    "testJMXBeanAfterRemoveAddOne": "reads JMX beans in the server's JVM",
    "testJMXBeanAfterRoleChange": "reads JMX beans in the server's JVM",
    "testUnspecifiedClientAddress": "calls Apache's parser and asks no server",
}


@contextlib.contextmanager
def installation(kind):
    """A folder that the tests take for Apache's. RINGKEEPER_KEEP keeps it, with the servers' logs."""
    servers.install("upstream")
    limit_seconds(SECONDS + 60)
    root = Path(tempfile.mkdtemp(prefix="ringkeeper-upstream-"))
    (root / "bin").mkdir()
    shutil.copy(HERE / "standins/zkServer.sh", root / "bin")
    (root / "bin/serve").write_text(f'#!/bin/sh\nexec {shlex.join(servers.command(kind, "", [])[:-1])} "$1"\n')
    (root / "bin/serve").chmod(0o755)
    try:
        yield root
    finally:
        print(f"kept: {root}") if os.environ.get("RINGKEEPER_KEEP") else shutil.rmtree(root, ignore_errors=True)


def run(root, *words):
    """Exit code and output. `timeout` makes a process group and passes signals on to it, so no server outlives this program."""
    with open(root / "output", "w") as output:
        process = subprocess.Popen(["setpriv", "--pdeathsig", "TERM", "timeout", str(SECONDS), *words], cwd=root, stdin=subprocess.DEVNULL,
                                   stdout=output, stderr=output, env=os.environ | {"ZKROOT": str(root)})
    process.wait()
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.returncode, (root / "output").read_text(errors="replace")


def java(kind, *only):
    kind, = kinds(kind)
    with installation(kind) as root:
        path = ":".join([str(root), servers.classpath("apache39"), *(f"/usr/share/java/{name}.jar" for name in JUNIT)])
        subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xlint:-classfile", "-cp", path, "-d", root,
                        *TESTS.glob("*.java"), *HERE.glob("standins/*.java")], check=True)
        cases = {name: file.stem for file in sorted(TESTS.glob("Reconfig*.java"))
                 for name in re.findall(r"@Test\b.*?void (\w+)", file.read_text(), re.DOTALL) if name in only or not only}
        chosen = [f"--select-method=org.apache.zookeeper.test.{suite}#{name}" for name, suite in cases.items() if name not in NOT_APPLICABLE]
        # Each kind has ports of its own.
        flags = ["-Dtest.junit.threads=56", f"-Dzookeeper.junit.threadid={1 if kind == 'ringkeeper' else 2}"]
        if kind != "ringkeeper":
            # One case has ten seconds to start three servers, which was not meant for three new JVMs.
            flags.append("-Djunit.jupiter.execution.timeout.mode=disabled")
        code, output = run(root, *servers.JAVA_CLIENT, *flags, "-cp", path, "org.junit.platform.console.ConsoleLauncher",
                           "--disable-ansi-colors", "--reports-dir=.", *chosen)
        report = root / "TEST-junit-jupiter.xml"
        expect(report.exists(), f"exit code {code}:\n{output[-6000:]}")
        results = list(ElementTree.parse(report).iter("testcase"))
        failed = [f"{case.get('name')}: {(end.text or end.tag)[:1500]}" for case in results for end in case
                  if end.tag in ("failure", "error", "skipped")]
        told = f"{len(results) - len(failed)} of {len(chosen)} cases pass"
        expect(code == 0 and not failed and len(results) == len(chosen) > 0, "\n".join([told, *failed]))
    return "\n".join([told, *(f"  not applicable: {name} {why}" for name, why in NOT_APPLICABLE.items() if name in cases)])


def c(all_kinds):
    """One kind after the other: the ports are fixed, 2000, 3000, 4000 and the next two of each."""
    told = []
    for kind in kinds(all_kinds):
        with installation(kind) as root:
            code, output = run(root, TESTS / "TestReconfigServer")
        passed = re.search(r"^OK \(([1-9]\d*)\)", output, re.MULTILINE)
        expect(code == 0 and passed, f"{kind}: exit code {code}:\n{output[-6000:]}")
        told.append(f"{kind}: all {passed[1]} cases pass")
    return "; ".join(told)

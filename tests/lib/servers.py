"""Starts and stops the servers under test: Apache 3.9, Apache 3.8 and ringkeeper.

`Process` is what the servers of all suites have in common. A `Server` is a standalone one on a free port, and owns a temporary directory
with its zoo.cfg and its data. It dies with the test that made it: every way out of the program (return, exception, signal, even a killed
parent) takes the server along.

    with Server("apache39", "tickTime=2000\n") as server:
        server.port ...

Targets: `apache39` (jars fetched by apache.sh), `apache38` (Debian's package), `ringkeeper` ($RINGKEEPER_BIN, default
target/release/ringkeeper of this repository, started as `ringkeeper serve <zoo.cfg>`).
"""

import atexit
import contextlib
import ctypes
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

LIB = Path(__file__).resolve().parent
REPOSITORY = LIB.parent.parent
CACHE = Path(os.environ.get("RINGKEEPER_CACHE") or Path.home() / ".cache" / "ringkeeper").absolute()
TARGETS = ("apache39", "apache38", "ringkeeper")
# The jars of a newer Apache, which then runs in the place of 3.9.
OTHER_APACHE = os.environ.get("RINGKEEPER_APACHE_CLASSPATH")
DEBIAN_JARS = ("zookeeper", "zookeeper-jute", "slf4j-simple", "jline2", "commons-cli", "netty-codec")
# What a reference server tells in its log, for the reports of failed runs; its clients stay quiet (java/).
REFERENCE_LOG = ("-Dreference.log=info", "-Dorg.slf4j.simpleLogger.defaultLogLevel=info")
# The servers listen on 127.0.0.1, and on many machines localhost is ::1 as well.
JAVA_CLIENT = ("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true")
START_SECONDS = 120.0

_live = set()
# A claim on each port that this program has been given. Its server may not run yet, or be down for a while.
_claims = []


def figure(quiet, busy):
    """`quiet` where speed is judged (RINGKEEPER_FIGURES=1), else `busy`."""
    return quiet if os.environ.get("RINGKEEPER_FIGURES") == "1" else busy


def install(*parts):
    """Runs apache.sh for the named parts (all when none is named); quick when everything is already there."""
    subprocess.run([str(LIB / "apache.sh"), *parts], check=True)


def classpath(target):
    """The Java class path of a reference version, the server as well as its zkCli and Curator."""
    if target == "apache39" and OTHER_APACHE:
        return f"{LIB / 'java'}:{OTHER_APACHE}"
    if target == "apache39":
        return ":".join([str(LIB / "java"), *sorted(str(jar) for jar in (CACHE / "apache39").glob("*.jar"))])
    return ":".join([str(LIB / "java"), *(f"/usr/share/java/{name}.jar" for name in DEBIAN_JARS)])


def ringkeeper_binary():
    """The binary under test: $RINGKEEPER_BIN or target/release/ringkeeper."""
    path = Path(os.environ.get("RINGKEEPER_BIN", REPOSITORY / "target" / "release" / "ringkeeper"))
    if not path.exists():
        sys.exit(f"no ringkeeper binary at {path}: build it (cargo build --release) or set RINGKEEPER_BIN")
    return str(path)


def unused_ports(count):
    """Ports below the range the kernel gives to outgoing connections: nobody takes them while their member is down."""
    found = []
    for port in random.SystemRandom().sample(range(12000, 32000), 2000):
        if len(found) == count:
            return found
        claim = socket.socket(socket.AF_UNIX)
        with socket.socket() as probe:
            try:
                # A name without a file: other tests see it, and it ends with this program.
                claim.bind(f"\0ringkeeper-test-port-{port}")
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        found.append(port)
        _claims.append(claim)
    raise RuntimeError("no free ports")


# Apache's only JVM options in a published figure. Without them it starts quickly and runs slowly, as tests want.
PRODUCTION = ("-Xms3g", "-Xmx3g")


def command(target, cfg, jvm, jars=()):
    """The command line that serves `cfg`; `jvm` are -D definitions, given to ringkeeper through JVMFLAGS."""
    if target == "ringkeeper":
        return [ringkeeper_binary(), "serve", str(cfg)]
    agent = [f"-javaagent:{CACHE}/commit-waker.jar"] if target == "apache38" else []
    quick = [] if set(PRODUCTION) <= set(jvm) else ["-Xmx512m", "-Xms64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"]
    return ["java", *agent, *quick, *REFERENCE_LOG, *jvm,
            "-cp", ":".join([classpath(target), *jars]), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(cfg)]


def environment(jvm):
    """What a server process finds in its environment: the caller's, with these -D definitions behind the caller's own."""
    return dict(os.environ, JVMFLAGS=" ".join([os.environ.get("JVMFLAGS", ""), *jvm]))


class Process:
    """A server's zoo.cfg, log and process. A subclass has the `address` (host, port) at which clients reach it."""

    def __init__(self, directory):
        self.directory, self.cfg, self.log = directory, directory / "zoo.cfg", directory / "server.log"
        self.process = None
        # Where the log of the present process begins.
        self.log_start = 0

    def configure(self, data, settings):
        host, port = self.address
        self.cfg.write_text(f"clientPort={port}\nclientPortAddress={host}\ndataDir={data}\n{settings}")

    def spawn(self, words, prepare=None, **options):
        """Starts the process and does not wait. `prepare` runs in the child, and `options` are those of Popen.

        The calling thread must outlive the process: the kernel ends a child together with the thread that made it.
        """
        def in_child():
            die_with_parent()
            if prepare:
                prepare()

        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
                                            preexec_fn=in_child, **options)

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def threads(self):
        """The name, the CPUs and the text of `status` of each thread, by its id. A thread that ends meanwhile is left out."""
        found = {}
        for task in Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name, status = (task / "comm").read_text().strip(), (task / "status").read_text()
                found[int(task.name)] = name, os.sched_getaffinity(int(task.name)), status
        return found

    def end(self, sign=signal.SIGKILL, seconds=None):
        """Signals the process, if it runs, and waits for its end. False if it had to be killed after `seconds`."""
        if self.running:
            self.process.send_signal(sign)
            try:
                self.process.wait(seconds)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
                return False
        return True

    def srvr(self, timeout):
        """The fields of the answer to `srvr`. It has a `Mode` only while the server serves."""
        host, port = self.address
        answer = four_letter_word(port, "srvr", timeout, host).decode(errors="replace")
        return dict(line.split(": ", 1) for line in answer.splitlines() if ": " in line)

    def tail(self, length=1500):
        return self.log.read_text(errors="replace")[-length:] if self.log.exists() else ""


class Server(Process):
    """One standalone server process in its own temporary directory."""

    jars = ()  # for Apache, beside its own

    def __init__(self, target, config, jvm=(), name="", port=None):
        super().__init__(Path(tempfile.mkdtemp(prefix=f"ringkeeper-{target}-{name}-")))
        self.target = target
        self.jvm = list(jvm)
        self.port = port or unused_ports(1)[0]
        self.address = "127.0.0.1", self.port
        self.configure(self.directory / "data", config)
        (self.directory / "data").mkdir()
        self.launch()

    def launch(self):
        self.spawn(command(self.target, self.cfg, self.jvm, self.jars), env=environment(self.jvm), cwd=self.directory)
        _live.add(self)

    def wait_until_serving(self):
        """Returns once `srvr` reports a mode; fails with the end of the server's log."""
        deadline = time.monotonic() + START_SECONDS
        while self.running and time.monotonic() < deadline:
            if "Mode" in self.srvr(2.0):
                return
            time.sleep(0.03)
        tail = self.tail(3000)
        text = self.cfg.read_text()
        self.stop()
        raise RuntimeError(f"{self.target} did not start with\n{text}\nits log ends with:\n{tail}")

    def kill(self, sign=signal.SIGTERM):
        """Ends the process, keeps the directory: launch() continues with the same data on the same port."""
        self.end(sign, 60)
        _live.discard(self)

    def stop(self):
        """Ends the process and removes its directory."""
        self.kill(signal.SIGKILL)
        if not os.environ.get("RINGKEEPER_KEEP"):
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self):
        self.wait_until_serving()
        return self

    def __exit__(self, *_):
        self.stop()


def use_venv():
    """Starts the program again under the environment that has kazoo, unless it already runs there."""
    python = CACHE / "venv/bin/python"
    if Path(sys.prefix) != CACHE / "venv":
        install("venv")
        os.execv(python, [str(python), *sys.argv])


def four_letter_word(port, word, timeout=5.0, host="127.0.0.1", tls=None):
    """Sends a raw word and returns everything the server says until it closes (b"" when it says nothing). `tls` is an SSLContext."""
    if isinstance(word, str):
        word = word.encode()
    answer = b""
    try:
        with socket.create_connection((host, port), timeout=timeout) as plain, \
                tls.wrap_socket(plain, server_hostname="localhost") if tls else plain as link:
            link.sendall(word)
            while chunk := link.recv(65536):
                answer += chunk
    except OSError:
        pass
    return answer


def http_request(url, body, headers, timeout=120):
    """The status and the body of the answer, also of a refusal. A `body` is posted. No proxy is asked."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, body, headers), timeout=timeout) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read()


def die_with_parent():
    ctypes.CDLL("libc.so.6", use_errno=True).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG


def _stop_all(*_):
    for server in list(_live):
        server.stop()


atexit.register(_stop_all)


def exit_on_signal():
    """Turns SIGTERM into an ordinary exit, so that the servers are stopped by the handlers above."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


def limit_minutes(minutes):
    """Ends the program, servers included, when it takes longer than anything reasonable."""
    def end(*_):
        print(f"gave up after {minutes} minutes", flush=True)
        _stop_all()
        os._exit(124)
    signal.signal(signal.SIGALRM, end)
    signal.alarm(minutes * 60)

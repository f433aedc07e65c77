"""The programs of the manual's pages for programmers, and README's: taken from the pages, and run against three members."""

import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import manual
import pytest
from fixture import Ensemble, servers, wait_for
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.security import make_digest_acl_credential
from relay import Relay

PAGES = ["model", "sessions", "locks", "leaders", "discovery", "testing"]
SETTINGS = f"DigestAuthenticationProvider.superDigest={make_digest_acl_credential('super', 'secret')}\n"
JARS = f"{servers.CACHE}/apache39/*"
JUNIT = ":".join(f"/usr/share/java/{name}.jar" for name in [
    "junit-jupiter-api", "junit-jupiter-engine", "junit-platform-commons", "junit-platform-console", "junit-platform-engine",
    "junit-platform-launcher", "junit-platform-reporting", "apiguardian-api", "opentest4j", "picocli"])


def blocks(page: Path, language: str) -> list[str]:
    return re.findall(rf"^```(?:{language})\n(.*?)^```", page.read_text(), re.M | re.S)


class Program:
    """A running example, and the lines that it has printed."""

    def __init__(self, process: subprocess.Popen, output: Path) -> None:
        self.process, self.output, self.seen = process, output, 0

    def lines(self, start: str = "") -> list[str]:
        return [line for line in self.output.read_text().split("\n")[:-1] if line.startswith(start)]

    def prints(self, start: str) -> str:
        """Waits for the next line that begins with `start`, and returns its rest."""
        def find() -> list[int]:
            has_ended = self.process.poll() is not None
            found = [at for at, line in enumerate(self.lines()) if at >= self.seen and line.startswith(start)]
            assert found or not has_ended, f"{self.process.args} has ended without {start!r}"
            return found

        self.seen = wait_for(f"{self.process.args} prints {start!r}", find, 40)[0] + 1
        return self.lines()[self.seen - 1].removeprefix(start)

    def shows(self, **latest: str) -> None:
        wait_for(f"it shows {latest}", lambda: all(self.lines(key)[-1:] == [f"{key}: {value}"] for key, value in latest.items()), 40)

    def type(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n".encode())


class Reader:
    """Has saved the programs in a directory, and has an ensemble. `zk` is the witness."""

    def __init__(self, members: Ensemble, directory: Path, stack: ExitStack) -> None:
        self.members, self.directory, self.stack = members, directory, stack
        [self.admin_port] = servers.unused_ports(1)
        members[1].settings = f"admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={self.admin_port}\n"
        members.__enter__()
        self.environment = os.environ | {"ZK": members.hosts, "CLASSPATH": JARS, "PYTHONUNBUFFERED": "1",
                                         "PATH": f"{directory}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
        self.zk = KazooClient(members.hosts, timeout=40, auth_data=[("linearizable", "on")])
        self.zk.start(60)
        stack.callback(self.zk.stop)

    def start(self, name: str, *arguments: str, through: Relay | None = None) -> Program:
        def prepare() -> None:
            servers.die_with_parent()
            # A background job inherits that Ctrl-C is ignored.
            signal.signal(signal.SIGINT, signal.SIG_DFL)

        words = [*servers.JAVA_CLIENT, "-cp", f"classes:{JARS}", Path(name).stem] if name.endswith(".java") else ["python3", name]
        output = self.directory / f"{len(list(self.directory.glob('*.out')))}.out"
        with output.open("w") as file:
            process = subprocess.Popen([*words, through.address if through else self.members.hosts, *arguments], cwd=self.directory,
                                       env=self.environment, stdin=subprocess.PIPE, stdout=file, bufsize=0, preexec_fn=prepare)
        self.stack.callback(lambda: print(name, *arguments, "printed:\n", output.read_text()))
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return Program(process, output)

    def follow(self, page: str) -> None:
        manual.follow(manual.of_test(page, __file__), cwd=self.directory, env=self.environment)

    def line(self, loses: bytes | None = None) -> Relay:
        return Relay(self.members.followers()[0].client_port, loses)

    def await_children(self, path: str, count: int) -> None:
        wait_for(f"{path} has {count} children", lambda: self.zk.exists(path).numChildren == count, 40)

    def session_of(self, parent: str, value: bytes) -> int:
        def owner() -> int | None:
            # In a new session, Curator may delete its protected znode and create it again.
            try:
                children = dict(self.zk.get(f"{parent}/{name}") for name in self.zk.get_children(parent))
            except NoNodeError:
                return None
            return children[value].ephemeralOwner if value in children else None

        return wait_for(f"an ephemeral child of {parent} holds {value!r}", owner, 40)

    def end(self, session: int) -> None:
        member = ["--server", self.members[1].where, "--admin", f"127.0.0.1:{self.admin_port}"]
        subprocess.run(["ringkeeper", "end-session", "--now", hex(session), *member],
                       env=self.environment | {"RINGKEEPER_USER": "super", "RINGKEEPER_PASSWORD": "secret"}, check=True)


Readers = Callable[..., Reader]


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("programs")
    for page in PAGES:
        for program in blocks(manual.MANUAL / f"{page}.md", "python|java"):
            (directory / re.match(r"(?:#|//) (\w+\.\w+)\n", program)[1]).write_text(program)
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{JARS}:{JUNIT}", "-d", "classes",
                    *directory.glob("*.java")], cwd=directory, check=True)
    (directory / "ringkeeper").symlink_to(Path(servers.ringkeeper_binary()).resolve())
    return directory


@pytest.fixture
def readers(ensemble: Callable[..., Ensemble], programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Readers]:
    with ExitStack() as stack:
        def make(**options: int) -> Reader:
            directory = shutil.copytree(programs, tmp_path_factory.mktemp("reader") / "examples", symlinks=True)
            return Reader(ensemble(3, settings=SETTINGS, start=False, **options), directory, stack)

        yield make


@pytest.fixture
def reader(readers: Readers) -> Reader:
    return readers()


@pytest.mark.parametrize("page", ["model", "sessions", "locks", "testing"])
def test_commands_print_what_the_page_shows(reader: Reader, page: str) -> None:
    reader.follow(page)


def test_the_junit_example_passes_and_leaves_no_data(programs: Path, tmp_path: Path) -> None:
    launcher = ["-cp", f"classes:{JARS}:{JUNIT}", "org.junit.platform.console.ConsoleLauncher", "--select-class", "WorkerTest"]
    ran = subprocess.run([*servers.JAVA_CLIENT, *launcher], cwd=programs, capture_output=True, text=True, check=False,
                         env=os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)})
    assert ran.returncode == 0 and " 1 tests successful" in ran.stdout, ran.stdout + ran.stderr
    assert not list(tmp_path.iterdir())


def test_readmes_client(reader: Reader) -> None:
    [program] = blocks(servers.REPOSITORY / "README.md", "python")
    assert "127.0.0.1:2181" in program
    (reader.directory / "hello.py").write_text(program.replace("127.0.0.1:2181", reader.members.hosts))
    assert reader.start("hello.py").prints("") == program.split("# ")[-1].strip()


def test_the_rust_counter_loses_no_increment(reader: Reader) -> None:
    counter = os.environ.get("RINGKEEPER_COUNTER", Path(servers.ringkeeper_binary()).parent / "examples/counter")
    running = [subprocess.Popen([counter, member.where], stdout=subprocess.PIPE) for member in reader.members.members * 4]
    assert sorted(int(it.communicate()[0]) for it in running) == list(range(1, 13))
    assert reader.zk.get("/counter")[0] == b"12"


def test_a_lost_reply_queues_one_job(reader: Reader) -> None:
    program = reader.start("enqueue.py", "send-report", through=reader.line(loses=b"send-report"))
    program.prints("SUSPENDED")
    assert [program.prints("queued /jobs/")] == reader.zk.get_children("/jobs")


def test_a_persistent_watch_misses_changes_during_a_reconnection(reader: Reader) -> None:
    zk, line = reader.zk, reader.line()
    zk.create("/jobs")
    watch = reader.start("Watch.java", through=line)
    watch.prints("read []")
    zk.create("/jobs/a")
    watch.prints("NodeCreated /jobs/a")
    line.cut(is_silent=True)
    watch.prints("SUSPENDED")
    zk.set("/jobs", b"changed")
    zk.delete("/jobs/a")
    zk.create("/jobs/b")
    reader.members.settle()
    line.cut()
    watch.prints("read [b]")
    zk.create("/jobs/c")
    watch.prints("NodeCreated /jobs/c")
    # Curator may set the watch, and so read, twice for one connection.
    printed = dict.fromkeys(it for it in watch.lines()[:watch.seen] if re.match(r"Node|SUSPENDED|LOST|read \[b?]", it))
    assert list(printed) == blocks(manual.MANUAL / "sessions.md", "text")[0].splitlines()


def test_a_stale_holder_is_fenced_off(readers: Readers) -> None:
    paused = []
    # Both libraries in one test, so that their sessions time out side by side.
    for name in "Lock.java", "lock.py":
        reader = readers(tick=2000)
        old = reader.start(name)
        token = int(old.prints("locked with token "))
        new = reader.start(name)
        reader.await_children("/locks/report", 2)
        old.type("first")
        old.prints("stored first")
        assert not new.lines("locked")
        old.process.send_signal(signal.SIGSTOP)
        paused.append((reader, old, new, token))
    for reader, old, new, token in paused:
        assert int(new.prints("locked with token ")) > token
        new.type("new")
        new.prints("stored new")
        old.process.send_signal(signal.SIGCONT)
        old.type("old")
        old.prints("fenced off: old")
        assert old.process.wait() == 0
        assert len(reader.zk.get_children("/locks/report")) == 1
        with closing(sqlite3.connect(reader.directory / "store.db")) as db:
            assert db.execute("SELECT value FROM report").fetchall() == [("new",)]


@pytest.mark.parametrize("name", ["leader.py", "Leader.java"])
def test_a_leader_stops_when_disconnected_and_stands_again(reader: Reader, name: str) -> None:
    line = reader.line()
    one = reader.start(name, "one", through=line)
    first = int(one.prints("leading with token "))
    two = reader.start(name, "two")
    reader.await_children("/leaders/mailer", 2)
    who = manual.run("ringkeeper", "shell", "--server", reader.members.hosts, "who", "/leaders/mailer", env=reader.environment)
    assert re.search(r"\tone\t.*\nwaits.*\ttwo\t", who)
    line.cut(is_silent=True)
    one.prints("stopped leading")
    assert not two.lines("leading")
    reader.end(reader.session_of("/leaders/mailer", b"one"))
    second = int(two.prints("leading with token "))
    line.cut()
    reader.await_children("/leaders/mailer", 2)
    assert len(one.lines("leading")) == 1
    two.process.send_signal(signal.SIGINT)
    two.process.wait()
    assert len(reader.zk.get_children("/leaders/mailer")) == 1
    assert first < second < int(one.prints("leading with token "))


def test_a_busy_leader_stops_while_its_member_is_paused(reader: Reader) -> None:
    busy, places = re.subn(r"pass(?= +# Do one)", 'zk.exists_async("/")', (reader.directory / "leader.py").read_text())
    assert places == 1
    (reader.directory / "busy.py").write_text(busy)
    member = reader.members.followers()[0]
    one = reader.start("busy.py", "one", through=reader.line())
    one.prints("leading with token ")
    member.pause()
    one.prints("stopped leading")
    member.resume()
    one.prints("leading with token ")


@pytest.mark.parametrize("name", ["follow.py", "Follow.java"])
def test_a_znode_without_a_value_stops_no_follower(reader: Reader, name: str) -> None:
    for path in "/config/api", "/services/api/note":
        reader.zk.create(path, None, makepath=True)
    follow = reader.start(name)
    reader.zk.create("/services/api/one", b"api-1:8000")
    follow.shows(config="default", instances="[api-1:8000]")


@pytest.mark.parametrize(("follower", "joiner"), [("follow.py", "Join.java"), ("Follow.java", "join.py")])
def test_configuration_and_group_are_followed_across_faults(reader: Reader, follower: str, joiner: str) -> None:
    line = reader.line()
    follow = reader.start(follower, through=line)
    follow.shows(config="default", instances="[]")
    [watcher] = re.findall(r"^0x\w+", reader.members.followers()[0].word("wchc"), re.M)
    reader.follow("discovery")
    join = reader.start(joiner, "api-1:8000")
    follow.shows(config="pool=8", instances="[api-1:8000]")

    line.cut(is_silent=True)
    reader.zk.set("/config/api", b"pool=9")
    reader.zk.create("/services/api/other", b"api-2:8000")
    reader.end(session := reader.session_of("/services/api", b"api-1:8000"))
    line.cut()
    reader.await_children("/services/api", 2)
    assert reader.session_of("/services/api", b"api-1:8000") != session
    follow.shows(config="pool=9", instances="[api-1:8000, api-2:8000]")

    line.cut(is_silent=True)
    join.process.send_signal(signal.SIGINT)
    join.process.wait()
    assert reader.zk.get_children("/services/api") == ["other"]
    reader.end(int(watcher, 16))
    reader.zk.delete("/config/api")
    line.cut()
    follow.shows(config="default", instances="[api-2:8000]")

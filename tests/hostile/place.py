"""The place of an attack: one server or an ensemble of three, with default settings, and what can be seen of them from outside.

Memory and life are read from /proc, the log is whatever the process prints, and the rest is asked on the client port as anybody could.
Launch from the main thread only: the kernel ends a child together with the thread that made it.
"""

import atexit
import os
import resource
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
from bounds import FIGURES, generous  # noqa: E402

# What README's three servers have; everything else is the default.
TICKS = "tickTime=2000\ninitLimit=10\nsyncLimit=5\n"
# The default of a machine with 2 GiB. The harm that a test looks for must not depend on the machine that runs it.
BUDGET = "ringkeeper.clientMemoryMb=512\n"
# A process above this is ended by the test: the machine has other uses for its memory.
MEMORY_MAX = 3 << 30
LOG_MAX = 400 << 20


class Member(servers.Process):
    """One server process, its directory and its ports."""

    def __init__(self, place, number, ports):
        super().__init__(place.directory / f"server{number}")
        self.place, self.number = place, number
        self.client_port, self.quorum_port, self.election_port = ports
        self.address = "127.0.0.1", self.client_port
        self.data = self.directory / "data"
        self.data.mkdir(parents=True)
        # The most memory it ever had, and whether the test had to end it.
        self.peak, self.ended_for = 0, None

    def __repr__(self):
        return f"server {self.number}"

    @property
    def line(self):
        return f"server.{self.number}=127.0.0.1:{self.quorum_port}:{self.election_port}\n"

    def launch(self):
        members = self.place.members
        lone = len(members) == 1
        if not lone:
            (self.data / "myid").write_text(f"{self.number}\n")
        self.configure(self.data, TICKS + BUDGET + self.place.settings + ("" if lone else "".join(member.line for member in members)))
        self.spawn(servers.command(self.place.target, self.cfg, self.place.jvm), self.prepare, env=servers.environment(self.place.jvm),
                   cwd=self.directory)

    def prepare(self):
        """In the child: its files are made as under an ordinary login."""
        os.umask(0o022)
        if self.place.descriptors:
            resource.setrlimit(resource.RLIMIT_NOFILE, (self.place.descriptors, self.place.descriptors))

    def memory(self, field="VmRSS"):
        """Resident bytes, or with VmHWM the most there ever were; 0 when the process is gone."""
        try:
            status = Path(f"/proc/{self.process.pid}/status").read_text()
        except OSError:
            return 0
        return next((int(line.split()[1]) << 10 for line in status.splitlines() if line.startswith(field)), 0)

    def look(self):
        """Notes its memory, and ends it when the machine would suffer."""
        if not self.running:
            return
        self.peak = max(self.peak, self.memory("VmHWM"))
        if self.memory() > MEMORY_MAX:
            self.ended_for = f"took more than {MEMORY_MAX >> 30} GB of memory and was ended by this test"
        elif self.log.stat().st_size > LOG_MAX:
            self.ended_for = f"wrote more than {LOG_MAX >> 20} MB of log and was ended by this test"
        if self.ended_for:
            self.process.kill()

    def mode(self):
        """`leader`, `follower`, `standalone`; None while it does not serve."""
        return self.srvr(generous(2.0)).get("Mode")

    def stop(self, seconds):
        """Asks it to end; the seconds that took, None if it had to be killed."""
        began = time.monotonic()
        has_ended = self.end(signal.SIGTERM, seconds)
        return time.monotonic() - began if has_ended else None

    def last_words(self):
        """How it ended, and why, as its log tells."""
        code = self.process.poll()
        how = f"signal {signal.Signals(-code).name}" if code is not None and code < 0 else f"exit code {code}"
        with open(self.log, "rb") as log:
            log.seek(max(0, self.log.stat().st_size - 10_000))
            lines = log.read().decode(errors="replace").splitlines()
        panic = next((f"{line} {more}" for line, more in zip(lines, lines[1:]) if "panicked" in line), None)
        return f"{how}: {(panic or (lines or ['not a word'])[-1])[:300]}"


class Place:
    """One server or three on loopback; gone with everything it held when the program ends."""

    def __init__(self, target, count, settings="", jvm=(), descriptors=0):
        self.target, self.settings, self.jvm, self.descriptors = target, settings, list(jvm), descriptors
        self.directory = Path(tempfile.mkdtemp(prefix="ringkeeper-hostile-"))
        # While this folder has a file, the attack goes on beyond its time: whom it keeps waiting must not be served only because it ends.
        self.waiting = self.directory / "waiting"
        self.waiting.mkdir()
        ports = servers.unused_ports(3 * count)
        self.members = []
        for at in range(count):
            self.members.append(Member(self, at + 1, ports[3 * at:3 * at + 3]))
        atexit.register(self.close)

    @property
    def ports(self):
        return [member.client_port for member in self.members]

    def launch(self):
        for member in self.members:
            member.launch()

    def wait_until_serving(self, seconds, members=None):
        """The seconds until all serve; None if they do not within `seconds`."""
        began = time.monotonic()
        while time.monotonic() - began < seconds:
            if all(member.mode() for member in members or self.members):
                return time.monotonic() - began
            time.sleep(0.05)
        return None

    def leader(self):
        """The member that leads at this moment, if any."""
        return self.find("leader")

    def find(self, mode):
        """A member in this mode. Unless speed is judged, an election may take its time first."""
        deadline = time.monotonic() + (0 if FIGURES else 15)
        while not (found := next((member for member in self.members if member.mode() == mode), None)) and time.monotonic() < deadline:
            time.sleep(0.05)
        return found

    def somebody_waits(self):
        return any(self.waiting.iterdir())

    def look(self):
        for member in self.members:
            member.look()

    def close(self):
        for member in self.members:
            member.end()
        if os.environ.get("RINGKEEPER_KEEP"):
            print(f"kept: {self.directory}", file=sys.stderr)
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

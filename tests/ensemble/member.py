"""One server of an ensemble: its directory, its process, what it says of itself, and the words for waiting on it."""

import contextlib
import re
import shutil
import signal
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
from bounds import generous  # noqa: E402
from client import Client  # noqa: E402


class Failed(AssertionError):
    """The ensemble did not do what it must."""


def expect(truth, what):
    if not truth:
        raise Failed(what)


def wait_for(what, condition, seconds, pause=0.05):
    """Polls until `condition()` is true and returns its value; fails with `what` after `seconds`, made generous."""
    seconds = generous(seconds)
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise Failed(f"not within {seconds} s: {what}")
        time.sleep(pause)


class Member(servers.Process):
    """One server of the ensemble. `kind`, `data`, `data_log`, `settings` and `listed` may be changed between two starts."""

    data_log = None
    """Its dataLogDir, if that is not `data`."""
    listed = None
    """The servers that it is told of, if these are not all."""

    def __init__(self, cluster, sid, kind, observer, ports):
        super().__init__(cluster.directory / f"server{sid}")
        self.cluster, self.sid, self.kind, self.observer = cluster, sid, kind, observer
        self.client_port, self.quorum_port, self.election_port = ports
        self.host = cluster.network.address(sid) if cluster.network else "127.0.0.1"
        self.directory.mkdir()
        self.generation = 0
        self.data = self.directory / "data0"
        # More lines for its zoo.cfg alone, and members whose quorum port it is told wrong: sid to port.
        self.settings, self.misled = "", {}
        self.paused = False
        # Of an Apache server: see `note_replay`.
        self.replay_mismatches, self.replayed_to = 0, 0

    @property
    def address(self):
        return self.host, self.client_port

    @property
    def where(self):
        return f"{self.host}:{self.client_port}"

    def __repr__(self):
        return f"{self.sid}({self.kind}{', observer' if self.observer else ''})"

    def line(self, quorum_port=None):
        role = ":observer" if self.observer else ""
        return f"server.{self.sid}={self.host}:{quorum_port or self.quorum_port}:{self.election_port}{role}\n"

    def write_id(self):
        self.data.mkdir(parents=True, exist_ok=True)
        (self.data / "myid").write_text(f"{self.sid}\n")

    def write_configuration(self):
        self.write_id()
        listed = self.cluster.members if self.listed is None else self.listed
        self.configure(self.data, f"dataLogDir={self.data_log}\n" * bool(self.data_log) + "peerType=observer\n" * self.observer
                       + self.cluster.settings + self.settings + "".join(it.line(self.misled.get(it.sid)) for it in listed))
        return self.cfg

    def launch(self, before=(), words=None, **options):
        """Starts the process on what its directory holds, and does not wait. `before`: a command that runs it, such as prlimit.
        `options` are those of Popen."""
        self.write_configuration()
        jvm, clocks = self.cluster.jvm, self.cluster.clocks
        heap = {None: [], "production": servers.PRODUCTION}.get(self.cluster.heap, [f"-Xmx{self.cluster.heap}", "-Xms16m"])

        def enter_grips():
            for grip in self.cluster.grips:
                grip.enter(self.sid)

        options.setdefault("env", servers.environment(jvm) | (clocks.environment(self.sid) if clocks else {}))
        options.setdefault("cwd", self.directory)
        self.spawn([*before, *(words or servers.command(self.kind, self.cfg, [*heap, *jvm]))], enter_grips, **options)
        self.paused, self.replay_mismatches, self.replayed_to = False, 0, 0
        return self

    def serves(self):
        expect(self.running, f"{self} has ended:\n{self.tail()}")
        return self.status()

    def restart(self, **options):
        self.stop()
        wait_for(f"{self} serves", self.launch(**options).serves, 60)

    @property
    def awake(self):
        return self.running and not self.paused

    def kill(self, sign=signal.SIGKILL):
        """Ends the process and waits for it; SIGTERM is an operator's stop."""
        if self.running and self.paused:
            self.resume()
        expect(self.end(sign, generous(15)), f"{self} did not end on signal {sign}")

    def stop(self):
        self.kill(signal.SIGTERM)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        # The signal is on its way until every thread has taken it.
        wait_for(f"{self} stands still", self._is_stopped, 10)
        self.paused = True

    def _is_stopped(self):
        return all(status.split("State:")[1].split()[0] in "TZ" for _, _, status in self.threads().values())

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def empty(self):
        """Takes everything away from a member that is down; it will come back with nothing but its id."""
        for entry in self.data.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def word(self, word, timeout=5.0):
        return servers.four_letter_word(self.client_port, word, timeout=generous(timeout), host=self.host).decode(errors="replace")

    def status(self):
        """(mode, zxid) as `srvr` says, None while it does not serve."""
        if not self.awake:
            return None
        fields = self.srvr(generous(5.0))
        if "Mode" not in fields or "Zxid" not in fields:
            return None
        return fields["Mode"].strip(), int(fields["Zxid"], 16)

    @property
    def mode(self):
        status = self.status()
        return status and status[0]

    def monitor(self):
        """`mntr` as a dictionary."""
        return dict(line.split("\t", 1) for line in self.word("mntr", 5.0).splitlines() if "\t" in line)

    def mismatches(self):
        """How many txns did not lead to the digest they carry, as a Java member counts them since its start; it must count."""
        if self.kind == "ringkeeper":
            return 0
        told = self.monitor()
        if not told and not self.status():
            # It went out of service just now; it has to say so when all is at rest.
            return None
        if "zk_digest_mismatches_count" not in told:
            raise Failed(f"{self} does not say how many digest mismatches it has seen")
        return int(float(told["zk_digest_mismatches_count"]))

    def note_replay(self):
        """It serves again. A snapshot sent or written under load is fuzzy: what an Apache server passes through until it has caught up
        may have other digests than the txns promise, which it may count and log, and still end up the same. None may follow."""
        self.replay_mismatches = self.mismatches() or 0
        if self.kind != "ringkeeper" and (status := self.status()):
            self.replayed_to = status[1]

    def has_misread_its_disk(self):
        """Whether an Apache server has logged a wrong digest before it spoke to any other. It does so after one in fifty snapshots
        that it has written under load, also when it runs alone."""
        return self.kind != "ringkeeper" and "Digests are not matching" in self.words.partition("LOOKING")[0]

    def has_logged(self, text):
        """Whether these bytes are in one of its transaction logs."""
        for file in (*self.data.glob("ringkeeper/journal.*"), *self.data.glob("version-2/log.*")):
            with contextlib.suppress(FileNotFoundError):
                if text in file.read_bytes():
                    return True
        return False

    def digests(self):
        """The digests of `hash`: zxid to digest, one for every 128th zxid."""
        answer = [line.split(": ") for line in self.word("hash", 5.0).splitlines() if ": " in line]
        return {int(zxid, 16): int(digest) for zxid, digest in answer}

    def connect(self, timeout_ms=20000, **more):
        """A plain client on this member alone."""
        return Client(self.address, timeout_ms, **more)

    @property
    def words(self):
        """The log of the present process."""
        with open(self.log, "rb") as log:
            log.seek(self.log_start)
            return log.read().decode(errors="replace")

    @property
    def last_words(self):
        """The exit code of a process that has ended, and its last error."""
        lines = self.words.splitlines()
        errors = [line for line in lines if re.search(r"Exception: |Error: |panicked", line)]
        return f"exit code {self.process.poll()}, {(errors or lines or ['not a word'])[-1]}"

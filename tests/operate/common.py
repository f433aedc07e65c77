"""An ensemble whose members come and go, and the binary's commands."""

import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "ensemble"))

from cluster import Cluster, kinds, with_admin_ports  # noqa: E402,F401
from member import Failed, Member, expect, wait_for  # noqa: E402,F401
import servers  # noqa: E402
import wire  # noqa: E402

CONFIG = "/zookeeper/config"
SUPER = "super:test"
RECONFIG = "reconfigEnabled=true\nDigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
# Every wait ends as soon as its condition holds.
LONG = 90


def start(*words, user="super"):
    login = {"RINGKEEPER_USER": user, "RINGKEEPER_PASSWORD": "test"} if user else {}
    return subprocess.Popen([servers.ringkeeper_binary(), *map(str, words)], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                            stderr=subprocess.PIPE, text=True, env=os.environ | login, preexec_fn=servers.die_with_parent)


def finish(process, fails=None):
    """Its standard output. With `fails` it must end with an error that has these words."""
    out, err = process.communicate(timeout=2 * LONG)
    is_right = process.returncode in (1, 2) and fails in err if fails else process.returncode == 0
    expect(is_right, f"{' '.join(process.args[1:])}: exit code {process.returncode}, expected {fails or 'success'}:\n{out[-3000:]}{err}")
    return out


def command(*words, fails=None, user="super"):
    return finish(start(*words, user=user), fails)


def connect_as_super(member):
    client = member.connect()
    client._call(wire.AUTH, wire.auth("digest", SUPER.encode()), xid=-4)
    return client


class Listed(Member):
    """Its line has its client port, and its zoo.cfg is its own after the first start."""

    def line(self, quorum_port=None):
        return f"{self.entry}\n"

    @property
    def entry(self):
        role = "observer" if self.observer else "participant"
        return f"server.{self.sid}={self.host}:{self.quorum_port}:{self.election_port}:{role};{self.where}"

    def write_configuration(self):
        if not self.cfg.exists():
            super().write_configuration()

    def config(self):
        """The lines of the config znode; None while it does not serve."""
        try:
            with self.connect(connect=False, patience=5) as client:
                client.connect(self.address, retry=False)
                client.sync()
                return client.get(CONFIG)[0].decode().splitlines()
        except OSError:
            return None

    def stored(self):
        """The same lines by its files."""
        names = [line.split("=", 1)[1] for line in self.cfg.read_text().splitlines() if line.startswith("dynamicConfigFile=")]
        return [*Path(names[0]).read_text().split(), "version=" + names[0].rsplit(".", 1)[1]] if names else []


class Changing(Cluster):
    """`members` are those that should be listed now."""

    def __init__(self, voters, settings=RECONFIG, **more):
        super().__init__([], settings=settings + "ringkeeper.shards=1\nringkeeper.pin=false\n", heap="96m", **more)
        self.everybody = []
        for kind in voters.split(","):
            self.enrol(kind)

    def enrol(self, kind, observer=False):
        """A new member, not started yet."""
        member = Listed(self, len(self.everybody) + 1, kinds(kind)[0], observer, servers.unused_ports(3))
        self.everybody.append(member)
        self.members.append(member)
        return member

    def dismiss(self, member):
        self.members.remove(member)
        member.kill()

    def close(self):
        self.members = self.everybody
        super().close()

    def begin(self, *words):
        return start("member", *words, "--server", self.hosts, "--timeout", LONG)

    def change(self, *words, fails=None):
        return finish(self.begin(*words), fails)

    def add(self, kind, observer=False):
        new = self.enrol(kind, observer)
        new.launch()
        self.change("add", new.entry)
        new.note_replay()
        return new

    def agree(self, more=()):
        """Until every awake member serves in its role, and has these members in its znode and in its files. Returns the version."""
        wanted, versions = sorted([*(member.entry for member in self.members), *more]), set()
        for member in self.awake():
            def has_it():
                lines = member.config()
                is_right = lines and sorted(lines[:-1]) == wanted and sorted(lines) == sorted(member.stored())
                return is_right and member.mode in (("observer",) if member.observer else ("leader", "follower")) and lines[-1]
            try:
                versions.add(wait_for(f"{member} has {wanted}", has_it, LONG, 0.1))
            except Failed as reason:
                raise Failed(f"{reason}; it is {member.mode} with {member.config()}, on disk {member.stored()}") from None
        expect(len(versions) == 1, f"the members have {versions}")
        return int(versions.pop().split("=")[1], 16)

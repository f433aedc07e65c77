"""Rightful members get past the filter of callers, and strangers do not. Each server has a host of its own.

One member or joiner is of the kind that `--apache` names, where it can be. Needs root.
"""

import contextlib
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import servers
import wire
from bounds import FIGURES, generous
from cluster import kinds
from fixture import Ensemble, Server
from member import expect, wait_for
from network import ip, usable

from client import Client

TESTS = Path(__file__).resolve().parent.parent
SETTINGS = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false", "4lw.commands.whitelist=*", "preAllocSize=1024",
            "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU="]
RECONFIG = ["reconfigEnabled=true", "standaloneEnabled=false"]
SASL = ["quorum.auth.enableSasl=true", "quorum.auth.learnerRequireSasl=true"]
NEW_CONFIG_NO_QUORUM, BAD_ARGUMENTS = -13, -8


class Configured(Server):
    def write_configuration(self) -> None:
        """A scenario writes it, and the server rewrites it."""


class Hosts(Ensemble):
    """Hosts 1 to 5, each with a file of names, and the servers on them."""

    def __init__(self, apache: str) -> None:
        super().__init__(5, server=Configured, apart=True)
        self.apache = apache
        for sid in self.network.members:
            self.file(sid, "data").mkdir(parents=True)
            self.file(sid, "data/myid").write_text(f"{sid}\n")
            self.name(sid, self.address(sid))

    def file(self, sid: int, name: str) -> Path:
        return self[sid].directory / name

    def address(self, sid: int) -> str:
        return self.network.address(sid)

    def name(self, sid: int, own: str | None) -> None:
        """On every host zkN is host N; on this one its own name is `own`."""
        rows = {f"zk{other}": self.address(other) for other in self.network.members} | {f"zk{sid}": own, "localhost": "127.0.0.1"}
        self.file(sid, "hosts").write_text("".join(f"{address} {name}\n" for name, address in rows.items() if address))

    def configure(self, sid: int, *lines: str) -> None:
        self.file(sid, "zoo.cfg").write_text("\n".join([*SETTINGS, f"dataDir={self.file(sid, 'data')}", *lines, ""]))

    def on(self, sid: int, command: list[str]) -> list[str]:
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        return ["nsenter", f"--net=/run/netns/{self.network.space(sid)}", "unshare", "-m", "sh", "-c", script,
                str(self.file(sid, "hosts")), *command]

    def start(self, *sids: int, kind: str = "ringkeeper", host: int | None = None) -> None:
        self.jvm = [f"-Djava.security.auth.login.config={TESTS}/logins/members.conf"] if self.has(sids[0], "zoo.cfg", SASL[0]) else []
        for sid in sids:
            self[sid].kind = kind
            self[sid].launch(before=self.on(host or sid, []))

    def kill(self, *sids: int) -> None:
        for sid in sids:
            self[sid].kill()

    def has(self, sid: int, name: str, text: str) -> bool:
        return text in self.file(sid, name).read_text(errors="replace")

    def mode(self, sid: int, port: int = 2181) -> str:
        said = servers.four_letter_word(port, "srvr", timeout=generous(5), host=self.address(sid)).decode()
        return said.partition("Mode: ")[2].partition("\n")[0]

    def serve(self, *sids: int) -> int:
        """Waits until these serve, and returns their leader."""
        def leader() -> int | None:
            modes = {self.mode(sid): sid for sid in sids}
            return None if "" in modes else modes.get("leader")
        return wait_for(f"{sids} serve", leader, 60)

    def form(self, *sids: int, more: list[str]) -> int:
        for sid in sids:
            self.configure(sid, *more, *map(line, sids))
        self.start(*sids)
        return self.serve(*sids)

    def reconfig(self, sid: int, members: list[str], user: str = "super:test") -> int:
        """The error with which the first attempt is answered."""
        with Client((self.address(sid), 2181), patience=60.0) as client:
            client._call(wire.AUTH, wire.auth("digest", user.encode()), xid=-4)
            return client._call(wire.RECONFIG, wire.reconfig(members=",".join(members)))[1]

    def lists(self, sid: int) -> str:
        return "\n".join(file.read_text() for file in self.file(sid, "").glob("zoo.cfg.dynamic.*[0-9a-f]"))


def line(sid: int, host: str = "") -> str:
    return f"server.{sid}={host or f'zk{sid}'}:2888:3888;2181"


def call(sid: int, members: list[str], behind: bytes = b"") -> bytes:
    """The words of a server that says it leads, with a list that is newer than any."""
    text = "\n".join([*members, "version=7f00000000"])
    vote = struct.pack(">iqqqqi", 2, sid, 0x7F << 32, 1, 0x7F, 2) + wire.string(text) + behind
    return struct.pack(">qq", -65536, sid) + wire.string("zk9:3888") + wire.frame(vote)


def test_a_joiner_beside_a_member_follows_unlisted(hosts: Hosts) -> None:
    hosts.form(1, more=RECONFIG)
    hosts.configure(2, *RECONFIG, line(1), "server.2=zk1:2889:3889:observer;2182")
    hosts.start(2, host=1)
    wait_for("the joiner serves", lambda: hosts.mode(1, 2182), 30)


@pytest.mark.parametrize("more", [RECONFIG, ["observerMasterPort=2191"]], ids=["leader", "observer master"])
def test_an_unlisted_observer_on_another_members_host_stays_out(hosts: Hosts, more: list[str]) -> None:
    leader = hosts.form(1, 2, more=more)
    master = leader if more is RECONFIG else 3 - leader
    observer = f"server.5=zk{3 - master}:2889:3889:observer;2182"
    hosts.configure(5, *more, line(1), line(2), observer)
    hosts.start(5, host=3 - master)
    wait_for("it is refused", lambda: hosts.has(master, "server.log", "refused server 5 from"), 60)
    expect(not hosts.mode(3 - master, 2182), "an unlisted observer serves")
    if more is RECONFIG:
        expect(hosts.reconfig(leader, [line(1), line(2), observer]) == 0, "the list stays")
        wait_for("the listed observer serves", lambda: hosts.mode(3 - master, 2182), 60)


def test_a_reconfig_lets_in_the_joiner_that_it_needs(hosts: Hosts) -> None:
    leader = hosts.form(2, 3, 4, more=RECONFIG)
    for joiner, kind in (1, "ringkeeper"), (5, hosts.apache):
        voters = [it.sid for it in hosts.awake() if f"server.{it.sid}=" in last_list(hosts, leader)]
        hosts.configure(joiner, *RECONFIG, *map(line, voters), line(joiner))
        hosts.file(joiner, "data/initialize").touch()
        hosts.start(joiner, kind=kind)
        wait_for("the joiner is refused", lambda at=joiner: hosts.has(leader, "server.log", f"from {hosts.address(at)} "), 60)
        wanted = [line(leader), line(joiner)]
        expect(hosts.reconfig(leader, wanted, "nobody:x") == NEW_CONFIG_NO_QUORUM and not hosts.mode(joiner), "anybody may invite")
        error = hosts.reconfig(next(sid for sid in voters if sid != leader), wanted)
        # Only a busy machine needs more time to synchronize the joiner than a request waits.
        if error:
            expect(error == NEW_CONFIG_NO_QUORUM and not FIGURES, f"error {error}")
            wait_for("the reconfig succeeds", lambda members=wanted: hosts.reconfig(leader, members) == 0, 30)
        expect(hosts.serve(leader, joiner) == leader, "another leader")


def last_list(hosts: Hosts, sid: int) -> str:
    with Client((hosts.address(sid), 2181)) as client:
        client.sync()
        return client.get("/zookeeper/config")[0].decode()


def miss_a_change(hosts: Hosts, old: list[int], new: list[int]) -> None:
    """The first of `old` is down while all others are replaced."""
    hosts.form(*old, more=RECONFIG)
    key = hosts.file(old[0], "zoo.cfg.key")
    wait_for("the key is kept", key.exists, 30)
    expect(key.stat().st_mode & 0o777 == 0o600, "others may read the key")
    hosts.kill(old[0])
    for joiner in new:
        hosts.configure(joiner, *RECONFIG, *map(line, old), line(joiner).replace(";", ":observer;"))
    hosts.start(*new)
    leader, voters = hosts.serve(*old[1:]), [*map(line, old)]
    for members in [*voters, *(line(sid).replace(";", ":observer;") for sid in new)], voters:
        expect(hosts.reconfig(leader, members) == 0, "the list stays")
        hosts.serve(*old[1:], *new)
    wait_for("the joiners follow", lambda: all(hosts.mode(sid) == "follower" for sid in new), 30)
    # The leader may resign before its answer has left.
    with contextlib.suppress(OSError):
        hosts.reconfig(leader, [line(sid) for sid in (old[0], *new)])
    hosts.serve(*new)
    hosts.kill(*old[1:])


def strangers_stay_out(hosts: Hosts, sid: int) -> None:
    """The clients' host sends a member without a leader a newer list that names both."""
    members = [line(sid), line(9, hosts.address(0))]
    for behind in b"", bytes(32) + hosts.address(0).encode():
        with socket.create_connection((hosts.address(sid), 3888), generous(30)) as link, contextlib.suppress(ConnectionError):
            link.sendall(call(9, members, behind))
            expect(link.recv(1) == b"", "a stranger is answered")
    expect("server.9" not in hosts.lists(sid), "a stranger's list is taken")


def test_a_voter_that_an_old_list_lacks_gets_in(hosts: Hosts, voter: int = 5) -> None:
    miss_a_change(hosts, [2, 3, 4], [1, 5])
    hosts.kill(1, 5)
    hosts.start(2)
    wait_for("it runs", lambda: servers.four_letter_word(2181, "ruok", host=hosts.address(2)), 30)
    strangers_stay_out(hosts, 2)
    hosts.start(voter)
    hosts.serve(2, voter)


def test_so_does_one_that_has_to_be_dialled_back(hosts: Hosts) -> None:
    test_a_voter_that_an_old_list_lacks_gets_in(hosts, 1)


def test_a_leader_calls_a_member_that_knows_nobody(hosts: Hosts) -> None:
    miss_a_change(hosts, [2, 3, 4], [1, 5])
    hosts.start(2)
    hosts.serve(1, 2, 5)


def test_members_are_listed_by_their_second_address(hosts: Hosts) -> None:
    second = {sid: hosts.address(100 + sid) for sid in (1, 2, 3)}
    for sid, address in second.items():
        ip("-n", hosts.network.space(sid), "addr", "add", f"{address}/24", "dev", "eth0")
        hosts.configure(sid, *(line(*member) for member in second.items()))
    hosts.start(*second)
    hosts.serve(*second)


def test_sasl_lets_in_from_any_address(hosts: Hosts) -> None:
    """Where the proof is not required, too: then only those who give it get in."""
    hosts.form(1, 2, 3, more=SASL)
    for sid, proves in (4, False), (5, True):
        hosts.configure(sid, *SASL[:1 + proves], *map(line, (1, 2, 3)), line(sid).replace(";", ":observer;"))
    hosts.start(4, 5)
    wait_for("the observer serves", lambda: hosts.mode(5), 30)
    wait_for("the other is refused", lambda: hosts.has(1, "server.log", f"from {hosts.address(4)} "), 30)
    expect(not hosts.mode(4), "a caller without a proof is in")


def test_a_sidecar_may_pass_calls_on(hosts: Hosts) -> None:
    hosts.form(1, 2, more=["quorumListenOnAllIPs=true"])
    sidecar = ("import socket, sys; link = socket.create_connection((sys.argv[1], 3888), 60, ('127.0.0.6', 0));"
               "link.sendall(sys.stdin.buffer.read()); sys.exit(not link.recv(1))")
    done = subprocess.run(hosts.on(1, [sys.executable, "-c", sidecar, hosts.address(1)]), input=call(9, [line(1)]))
    expect(done.returncode == 0, "a call from 127.0.0.6 is not answered")


def test_a_wildcard_stays_at_home(hosts: Hosts) -> None:
    """Each calls itself 0.0.0.0, and cannot bind the name that the others know it by."""
    ours = (2, 3) if hosts.apache != "ringkeeper" else (1, 2, 3)
    for sid in 1, 2, 3:
        hosts.configure(sid, *RECONFIG, *(line(other, "0.0.0.0" if other == sid else "") for other in (1, 2, 3)))
        if sid in ours:
            hosts.name(sid, hosts.address(200))
        hosts.start(sid, kind="ringkeeper" if sid in ours else hosts.apache)
    for sid in reversed(ours):
        hosts.serve(1, 2, 3)
        wait_for("the list is written", lambda at=sid: hosts.has(at, "zoo.cfg", "dynamicConfigFile"), 30)
        expect("=0.0.0.0" not in hosts.lists(sid), hosts.lists(sid))
        hosts.kill(sid)
        hosts.start(sid)
    leader = hosts.serve(1, 2, 3)
    expect(leader not in ours or hosts.reconfig(leader, [line(1), line(2), line(3, "0.0.0.0")]) == BAD_ARGUMENTS, "a wildcard is listed")


def test_the_own_name_is_looked_up_anew(hosts: Hosts) -> None:
    """At first it has no address on one host, and a loopback address on another."""
    for sid, own in (1, None), (2, "127.0.1.1"), (3, hosts.address(3)):
        hosts.name(sid, own)
        hosts.configure(sid, "electionPortBindRetry=0", line(1), line(2).replace(";", ";zk2:"), line(3))
    checked = subprocess.run(hosts.on(2, [servers.ringkeeper_binary(), "check-config", str(hosts.file(2, "zoo.cfg"))]), capture_output=True)
    expect(b"RK3008" in checked.stdout, "check-config does not warn")
    hosts.start(1, 2, 3)
    wait_for("both warn", lambda: hosts.has(1, "server.log", "RK1102") and hosts.has(2, "server.log", "RK3008"), 60)
    for sid in 1, 2:
        hosts.name(sid, hosts.address(sid))
    hosts.serve(1, 2, 3)
    hosts.kill(3)
    hosts.serve(1, 2)


@pytest.fixture
def hosts(request) -> Iterator[Hosts]:
    if not usable():
        pytest.skip("network namespaces take root")
    with contextlib.closing(Hosts(*kinds(request.config.getoption("--apache")))) as made:
        yield made
        for log in sorted(made.directory.glob("*/server.log")):
            print(f"--- server {log.parent.name}", *log.read_text(errors="replace").splitlines()[-12:], sep="\n")

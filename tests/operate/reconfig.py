"""The cases of Apache's own tests of reconfiguration, through its Java and C clients and kazoo. An ensemble of Apache 3.9 gives the answers.

Reconfig.java and reconfig.c read a line with tabs: server, user:password, joining, leaving, members, version; `-` is null. Each opens a
session, watches the config znode, asks, and prints `= CODE`; after a success also whether the watch fired, version, mzxid and the new text.
"""

import difflib
import os
import socket
import subprocess
import sys
import tempfile

from common import CONFIG, HERE, LONG, SUPER, Changing, connect_as_super, expect, servers, wait_for, wire
from kazoo.security import make_digest_acl_credential

CONNECTION_LOSS = "-4"


def start_clients(folder):
    subprocess.run(["gcc", "-Wall", "-Wextra", "-o", f"{folder}/reconfig", HERE / "reconfig.c", "-lzookeeper_mt"], check=True)
    commands = {"java": [*servers.JAVA_CLIENT, "-cp", servers.classpath("apache39"), HERE / "Reconfig.java"], "c": [f"{folder}/reconfig"]}
    return {name: subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
                                   preexec_fn=servers.die_with_parent) for name, words in commands.items()}


class Cases:
    """What is the same in every run is asserted. The answers are written down, for the comparison."""

    def __init__(self, cluster, clients):
        self.cluster, self.clients, self.told = cluster, clients, []
        self.version = cluster.agree()
        expect(self.version > 0, "the first list has no version")

    def ask(self, client, at, joining="-", leaving="-", members="-", version=-1, user=SUPER):
        process = self.clients[client]
        print(at.where, user, joining, leaving, members, version, sep="\t", file=process.stdin, flush=True)
        return next(line for line in process.stdout if line.startswith("= ")).split()[1:]

    def refused(self, name, **request):
        """Once at the leader and once at a follower."""
        for client, at in zip(self.clients, (self.cluster.leader(), self.cluster.followers()[0])):
            code, *_ = self.ask(client, at, **request)
            expect(code != "0", f"{name} is not refused")
            self.told.append(f"{name}, {client}: {code}")

    def change(self, name, client, at=None, more=(), may_hang_up=False, **request):
        """The members must become those of the cluster. `may_hang_up`: Apache closes its connections when a role changes."""
        answer = self.ask(client, at or self.cluster.leader(), **request)
        expect(answer[0] == "0" or may_hang_up and answer[0] == CONNECTION_LOSS, f"{name}, {client}: {answer}")
        before, self.version = self.version, self.cluster.agree(more)
        expect(self.version > before, f"{name}: the version stays")
        if not may_hang_up:
            code, fired, version, mzxid, *lines = answer
            is_stored = sorted(lines) == sorted(self.cluster.leader().config())
            self.told.append(f"{name}, {client}: {code}, watch {fired}, version {version}, {int(mzxid, 16) == self.version}, {is_stored}")

    def entries(self, more=()):
        return ",".join([*(member.entry for member in self.cluster.members), *more])

    def errors(self):
        absent = [f"server.{9 + at}=127.0.0.1:{1 + at}:{11 + at};{21 + at}" for at in range(5)]
        for name, request in {
            "no login": dict(leaving=1, user="-"),
            "a wrong password": dict(leaving=1, user="super:wrong"),
            "an old version": dict(leaving=1, version=8),
            "an old version and no login": dict(leaving=1, version=8, user="-"),
            "one voter left": dict(leaving="1,2,3"),
            "no voter left": dict(leaving="1,2,3,4"),
            "servers that never come": dict(joining=",".join(absent)),
            "only servers that never come": dict(members=",".join(absent)),
            "no line": dict(joining="some thing"),
            "no client port": dict(joining="server.9=127.0.0.1:1:2"),
            "no election port": dict(joining="server.9=127.0.0.1:1;3"),
            "one port twice": dict(joining="server.9=127.0.0.1:1:1;3"),
            "no role": dict(joining="server.9=127.0.0.1:1:2:boss;3"),
            "one address twice": dict(joining="server.8=192.0.2.1:1:2;3,server.9=192.0.2.1:1:5;6"),
            "another key": dict(members=self.entries(["tickTime=1"])),
            "a voter without a group": dict(members=self.entries(["group.1=1:2"])),
            "an empty list": dict(members=""),
        }.items():
            self.refused(name, **request)
        # A declared difference.
        leader = self.cluster.leader()
        for request in dict(joining="server.x=127.0.0.1:1:2;3"), dict(leaving="x"):
            answer = self.ask("c", leader, **request)
            expect(answer == ["-8" if leader.kind == "ringkeeper" else "-5"], f"{request}: {answer}")
        expect(self.cluster.agree() == self.version, "a refused request has changed the members")

    def permissions(self):
        user = ("digest", make_digest_acl_credential("user", "test"))
        self.refused("a user without an ACL", leaving=77, user="user:test")
        with connect_as_super(self.cluster.leader()) as client:
            client.ask(wire.SET_ACL, CONFIG, wire.set_acl(CONFIG, [(wire.READ, "world", "anyone"), (wire.ALL - wire.WRITE, *user)]))
            self.refused("a user who may not write", leaving=77, user="user:test")
            client.ask(wire.SET_ACL, CONFIG, wire.set_acl(CONFIG, [(wire.READ, "world", "anyone"), (wire.WRITE, *user)]))
        self.change("a user who may write removes nobody", "java", leaving=77, user="user:test")

    def out_and_in(self, name, client, leavers, at=None, is_whole=False):
        cluster = self.cluster
        leads, at = cluster.leader() in leavers, at or cluster.leader()
        cluster.members = [member for member in cluster.members if member not in leavers]
        request = dict(members=self.entries()) if is_whole else dict(leaving=",".join(str(member.sid) for member in leavers))
        self.change(f"{name} out", client, at, may_hang_up=leads or at in leavers, version=self.version, **request)
        for member in leavers:
            wait_for(f"{member} follows without a vote", lambda: member.mode == "follower" and member.config(), LONG)
        cluster.members += leavers
        request = dict(members=self.entries()) if is_whole else dict(joining=",".join(member.entry for member in leavers))
        self.change(f"{name} in", client, **request)

    def members(self):
        followers = self.cluster.followers
        self.out_and_in("a follower", "c", followers()[:1], at=followers()[1])
        self.out_and_in("the client's own server", "c", followers()[:1], at=followers()[0])
        self.out_and_in("two followers", "java", followers()[:2], at=followers()[2])
        self.out_and_in("by a whole list", "c", followers()[:1], is_whole=True)
        self.out_and_in("the leader", "java", [self.cluster.leader()])
        self.out_and_in("the leader and a follower", "java", [self.cluster.leader(), followers()[0]], at=followers()[1], is_whole=True)

    def roles(self):
        for name, member in ("a follower", self.cluster.followers()[0]), ("the leader", self.cluster.leader()):
            member.observer = True
            self.change(f"{name} observes", "java", joining=member.entry, may_hang_up=name == "the leader")
            member.observer = False
            self.refused("a quorum that needs the observer", members=f"{member.entry},{self.cluster.leader().entry}")
            self.change(f"{name} votes again", "c", joining=member.entry)

    def ports(self):
        cluster = self.cluster
        leader, follower = cluster.leader(), cluster.followers()[0]
        with follower.connect() as stays:
            old, (follower.client_port,) = follower.client_port, servers.unused_ports(1)
            self.change("a client port", "java", joining=follower.entry)
            stays.set("/", b"")
            wait_for("the old port is closed", lambda: not servers.four_letter_word(old, "ruok"), LONG)
            with socket.create_server(("127.0.0.1", 0)) as taken:
                line = follower.entry.replace(follower.where, "%s:%d" % taken.getsockname())
                self.told.append(f"a client port that is taken: {self.ask('c', leader, joining=line)[0]}")
                stays.set("/", b"")
            self.change("back from that port", "c", joining=follower.entry)
        leader.quorum_port, = servers.unused_ports(1)
        self.change("the leader's quorum port", "java", joining=leader.entry, may_hang_up=True)
        for member, port in zip(cluster.members, servers.unused_ports(4)):
            member.election_port = port
        self.change("all election ports", "java", joining=self.entries())
        leader = cluster.leader()
        leader.kill()
        cluster.leader(LONG)
        leader.launch()
        expect(cluster.agree() == self.version, "an election has changed the version")

    def groups(self):
        groups = ["group.1=1:2:3", "group.2=4", *(f"weight.{sid}=1" for sid in range(1, 5))]
        self.change("to groups", "java", members=self.entries(groups), more=groups)
        self.refused("one server less, with groups", leaving=1)
        self.change("to a majority", "c", members=self.entries())

    def kazoo(self):
        done = subprocess.run([sys.executable, HERE / "kazoo_reconfig.py", self.cluster.hosts], capture_output=True, text=True,
                              env=os.environ | {"PYTHONPATH": str(servers.CACHE / "kazoo-src")})
        expect(done.returncode == 0, done.stderr)


def answers(kinds, clients):
    with Changing(kinds) as cluster:
        cases = Cases(cluster, clients)
        for part in cases.errors, cases.permissions, cases.members, cases.roles, cases.ports, cases.groups, cases.kazoo:
            part()
        cluster.settle()
        cluster.check_trees()
        return cases.told


def as_apache(*mixes):
    with tempfile.TemporaryDirectory() as folder:
        clients = start_clients(folder)
        theirs = answers("a39,a39,a39,a39", clients)
        for kinds in mixes:
            ours = answers(kinds, clients)
            expect(ours == theirs, "\n".join(difflib.unified_diff(theirs, ours, "Apache", kinds, lineterm="", n=0)))
    return f"{len(theirs)} answers are Apache's; kazoo's TestReconfig passes"

"""Slow requests, and settings that change on SIGHUP."""

import json
import signal
import socket
import time
import urllib.error
import urllib.request

from common import LONG, Changing, Failed, command, expect, wait_for, wire, with_admin_ports
from client import Refused
from disk import Disks
from skips import Skipped


def slow(member):
    return [json.loads(line) for line in command("slow", "--admin", member.admin, "--json").splitlines()]


def found(member, path):
    return wait_for(f"{member} lists {path}", lambda: next((it for it in slow(member) if it["path"] == path), None), LONG)


def send(client, *requests):
    client.link.sendall(b"".join(wire.frame(wire.header(1, op) + body) for op, body in requests))


def reload(member, lines):
    """Adds lines to its zoo.cfg. Returns what the log says then."""
    before = len(member.words)
    member.cfg.write_text(member.cfg.read_text() + lines)
    member.process.send_signal(signal.SIGHUP)
    wait_for("the signal is taken", lambda: any(end in member.words[before:] for end in ("settings reloaded", "RK6020")), LONG)
    return member.words[before:]


def quorum_is_named(cluster, at_leader):
    """Pauses the members that a write needs. Returns False if a busy machine has made an election of it, or another stage longer."""
    cluster.settle()
    leader, followers, path = cluster.leader(), cluster.followers(), f"/at{time.monotonic_ns()}"
    asked, held = (leader, followers) if at_leader else (followers[0], [leader])
    with asked.connect() as client:
        for member in held:
            member.pause()
        send(client, (wire.CREATE, wire.create(path)), (wire.DELETE, wire.path_version("/absent")))
        time.sleep(0.25)
        for member in held:
            member.resume()
        try:
            client._reply(1), client._reply(1)
        except ConnectionError:
            return False
        it = found(asked, path)
        expect((it["op"], it["session"], it["address"]) == ("create", hex(client.session), "%s:%d" % client.link.getsockname()), it)
        expect(found(asked, "/absent")["error"] == "NoNode" and "RK6010" in asked.words, "the failed write or the line in the log is missing")
        return it["stage"] == "quorum" and it["stages_ms"]["quorum"] > 150


def slow_requests():
    """Something is held up on purpose, and the list must name that stage."""
    with with_admin_ports(Changing("rk,rk,rk", "ringkeeper.slowRequestMs=50\n", tick=60000)) as cluster:
        for at_leader in True, False:
            wait_for("the quorum is named", lambda at=at_leader: quorum_is_named(cluster, at), LONG)
        leader = cluster.leader()
        with leader.connect() as client:
            client.create("/large", bytes(300_000))
            client.link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            send(client, *[(wire.GET_DATA, wire.path_watch("/large")), (wire.SET_DATA, wire.set_data("/"))] * 60)
            time.sleep(2)
            for _ in range(120):
                client._reply(1)
            wait_for("a client that does not read is named", lambda: any(it["stage"] == "send" for it in slow(leader)), LONG)

            reload(leader, "ringkeeper.slowRequestMs=0\n")
            began, lines = time.monotonic(), leader.words.count("RK6010")
            client.multi(*[(wire.CREATE, wire.create(f"/large/{number}")) for number in range(5000)])
            expect(found(leader, "/large/0")["stages_ms"]["judge"] > 0, "a long multi is judged in no time")
            client.pipeline([("set", "/large", b"")] * 1500)
            wait_for("the last thousand", lambda: [it["path"] for it in slow(leader)] == ["/large"] * 1000, LONG)
            client.create("/" + "x" * 5000)
            found(leader, "/" + "x" * 255)
            expect(leader.words.count("RK6010") - lines <= 20 + time.monotonic() - began, "the log is flooded")
        try:
            urllib.request.urlopen(f"http://{leader.admin}/slow")
            raise Failed("paths are shown to anybody")
        except urllib.error.HTTPError as error:
            expect(error.code == 401, error)


def slow_disk():
    cluster = with_admin_ports(Changing("rk", "standaloneEnabled=false\nringkeeper.slowRequestMs=100\n"))
    cluster.disks = Disks(1)
    with cluster, cluster[1].connect() as client:
        if not cluster.disks.can_slow_down(1, cluster[1].data):
            raise Skipped("it needs a control group that limits writes to this disk (root)")
        cluster.disks.slow_down(1, cluster[1].data, 2)
        wait_for("the disk is named", lambda: client.set("/", b"") and any(it["stage"] == "disk" for it in slow(cluster[1])), LONG)


def sighup():
    with Changing("rk,rk,rk") as cluster, cluster[1].connect() as client:
        member = cluster[1]
        cluster.agree()
        good = member.cfg.read_text()
        expect("restart" not in reload(member, ""), "the files of a reconfiguration count as the operator's change")
        lines = "4lw.commands.whitelist=conf\nmaxSessionTimeout=5000\nringkeeper.maxClientWatches=1\nsnapCount=10\n"
        listed = next(line for line in command("check-config", member.cfg).splitlines() if "SIGHUP" in line).split()
        expect(all(line.split("=")[0] in listed for line in lines.split()) and "tickTime" not in listed, listed)
        for nonsense in "maxCnxns=many\n", "maxClientCnxns=many\n", "minSessionTimeout=6000\n":
            expect("RK6020" in reload(member, lines + nonsense) and member.word("ruok") == "imok", f"{nonsense} is half taken")
            member.cfg.write_text(good)

        said = reload(member, lines + "tickTime=100\n")
        expect("need a restart: tickTime" in said and "snapCount=10 (was 100000)" in said, said)
        expect("not executed" in member.word("ruok"), "the words are the old ones")
        with member.connect(30000) as long, member.connect(1) as short:
            expect((long.timeout_ms, short.timeout_ms) == (5000, 4000), (long.timeout_ms, short.timeout_ms))
        wait_for("conf shows it", lambda: {"maxSessionTimeout=5000", "tickTime=2000"} <= set(member.word("conf").split()), LONG, 0.3)
        client.exists("/one", watch=True)
        try:
            client.exists("/two", watch=True)
            raise Failed("the limit of watches is the old one")
        except Refused:
            pass

        def snapshots():
            return len(list(member.data.glob("ringkeeper/snapshot.*")))
        wait_for("snapshots are taken", lambda: client.set("/", b"") and snapshots() > 5, LONG, 0.005)
        reload(member, "snapCount=100000\nautopurge.purgeInterval=1s\nringkeeper.historyHours=0\nmaxClientCnxns=1\n")
        wait_for("snapshots are purged", lambda: snapshots() == 3, LONG)
        expect(member.word("srvr") == "", "a second connection is let in")

        member.cfg.write_text(good + "ringkeeper.logLevel=error\n")
        taken = member.words.count("settings reloaded")
        member.process.send_signal(signal.SIGHUP)
        wait_for("the first settings count again", lambda: member.word("ruok") == "imok", LONG)
        reload(member, "ringkeeper.logLevel=info\n")
        expect(member.words.count("settings reloaded") == taken + 1, "the level of the log has not changed")
        client.exists("/two", watch=True)

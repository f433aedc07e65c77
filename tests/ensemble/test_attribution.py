"""Who made each change, as every member's directory tells it; and the end of a session by the super user.

The notes are read here by a decoder of this test's own, from the files alone.
"""

import contextlib
import json
import os
import re
import struct
import subprocess
import urllib.request

from cluster import CALM_TICK, Cluster, servers
from member import expect, wait_for

from client import Client, SessionLost, wire

BINARY = servers.command("ringkeeper", "zoo.cfg", [])[0]
PASSWORD = "the-password"
SCHEMES = ["x509", "sasl", "proven", "claimed"]
EPHEMERAL_SEQUENTIAL, NODE_DELETED = 3, 2
ADMIN = "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0\naudit.enable=true\n"
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
SUPER_USER = f"DigestAuthenticationProvider.superDigest=super:{wire.digest(f'super:{PASSWORD}')}\n"


def note_files(member):
    return [file.read_bytes() for file in sorted(member.data.glob("ringkeeper/history/writers.*"))]


def records(data):
    at = 8
    while at + 11 <= len(data):
        length, kind, zxid = struct.unpack_from(">HBq", data, at)
        if at + length + 6 > len(data):
            return
        yield kind, zxid, data[at + 11:at + 2 + length]
        at += length + 6


def decode(note):
    """The address, and then the users."""
    words = []
    while note:
        scheme, note = (f"{SCHEMES[note[0]]} ", note[1:]) if words else ("", note)
        end = 2 + int.from_bytes(note[:2], "big")
        words.append(scheme + note[2:end].decode())
        note = note[end:]
    return words


def writer(member, session, zxid):
    """Who made a transaction, by this member's files; None if they do not know."""
    for data in note_files(member):
        after, last = None, None
        for kind, at, body in records(data):
            if kind == 1:
                after, last = at, None
            elif kind == 4 and at <= zxid and body[:8] == struct.pack(">q", session):
                last = decode(body[8:])
            elif kind == 2 and last and after < zxid <= at:
                return last
    return None


def move(client, member, address):
    """Takes the session to `member`, as a client at `address`."""
    client.source = address
    client.connect(member.address)


def log_in(client, login):
    client._call(wire.AUTH, wire.auth("digest", login.encode()), xid=-4)


def write_everywhere(members):
    """One session goes from member to member, and logs in on each. Returns it, and each write's zxid, member and writer."""
    client, writes = Client(None, connect=False), []
    for member in members:
        address = f"127.0.0.{10 + member.sid}"
        move(client, member, address)
        if not writes:
            # An ephemeral znode makes a local session one that can move.
            client.create(f"/who-{client.session:x}", flags=1)
        user = f"user{member.sid}"
        for login, users in [(None, []), (None, []), (f"{user}:secret", [f"claimed {user}"]),
                             (f"super:{PASSWORD}", ["proven super", f"claimed {user}"])]:
            if login:
                log_in(client, login)
            writes.append((client.set(f"/who-{client.session:x}", b"").mzxid, member, [address, *users]))
    client.close()
    return client.session, writes


def check_notes(member, session, writes, knows=lambda _: True):
    """`member` names the writer of each write through a member that it `knows`, and of no other."""
    known = [(zxid, due) for zxid, through, due in writes if knows(through)]
    wait_for(f"{member} has notes of all writes", lambda: all(writer(member, session, zxid) for zxid, _ in known), 20)
    for zxid, through, due in writes:
        told = writer(member, session, zxid)
        expect(told == (due if knows(through) else None), f"{member} blames {zxid:#x} of {due} on {told}")
    secrets = ["secret", PASSWORD, wire.digest(f"super:{PASSWORD}"), wire.digest(f"user{member.sid}:secret")]
    expect(not any(secret.encode() in data for secret in secrets for data in note_files(member)), f"{member} has noted a secret")


def admin(member):
    return wait_for(f"the admin port of {member}", lambda: re.search(r"AdminServer speaks HTTP on (\S+:\d+)", member.words), 20)[1]


def command(member, session, password=PASSWORD, flags=()):
    """The exit code of `ringkeeper end-session`, and all that it said."""
    login = ["--user", "super"] if password else []
    dead_first = f"127.0.0.1:{servers.unused_ports(1)[0]},{admin(member)}"
    said = subprocess.run([BINARY, "end-session", session, "--admin", dead_first if password == PASSWORD else admin(member),
                           "--connect-timeout", "60", *login, *flags],
                          capture_output=True, text=True, env=os.environ | {"RINGKEEPER_PASSWORD": password})
    return said.returncode, said.stdout + said.stderr


def button(member, session, login=f"super:{PASSWORD}"):
    """The status of the console's route, and its answer."""
    status, answer = servers.http_request(f"http://{admin(member)}/api/end-session", json.dumps({"session": session, "now": True}).encode(),
                                          {"Content-Type": "application/json", "Authorization": f"digest {login}"}, 60)
    return status, answer.decode()


def check_history(member, session, writes):
    """The history of the running member names these writers."""
    with member.connect() as client:
        client.sync()
    with OPENER.open(f"http://{admin(member)}/api/history?session={session:#x}", timeout=60) as answer:
        changes = {int(change["zxid"], 16): change["writer"] for change in json.load(answer)["changes"]}
    for zxid, _, due in writes:
        users = [f"{'proven' if user['is_proven'] else 'claimed'} {user['name']}" for user in changes[zxid]["users"]]
        expect([changes[zxid]["address"], *users] == due, f"the history of {member} blames {zxid:#x} of {due} on {changes[zxid]}")


def says(outcome, code, words):
    expect(outcome[0] == code and words in outcome[1], f"{outcome} is not {code} with {words!r}")


def is_audited(member, session, result):
    line = rf"session={session:#x}\tuser=\S*\tip=127.0.0.1\toperation=endSession\tresult={result}"
    return re.search(line, (member.data / "zookeeper_audit.log").read_text())


def check_expired(client, member):
    """The server closes the connection by itself, and then tells the client that its session has expired."""
    with contextlib.suppress(ConnectionError):
        expect(client.link.recv(1) == b"", "the client of an ended session got an answer")
    with contextlib.suppress(SessionLost):
        client.connect(member.address)
        expect(False, f"{member} renews an ended session")


def free_lock(held_on, asked):
    """A holder on one member never lets go. Its session is ended through another, and the next in line gets the lock."""
    holder = held_on.connect(timeout_ms=300_000)
    with asked.connect() as waiter:
        holder.ensure("/lock")
        first, _ = holder.create("/lock/lock-", flags=EPHEMERAL_SEQUENTIAL)
        second, _ = waiter.create("/lock/lock-", flags=EPHEMERAL_SEQUENTIAL)
        expect(waiter.exists(first, watch=True), "the lock has no holder")
        says(command(asked, hex(holder.session), flags=["--now"]), 0, "has ended, and its ephemeral znode is deleted")
        waiter.wait_events(1)
        expect(waiter.events == [(NODE_DELETED, first)], f"the waiter hears {waiter.events}")
        expect([f"/lock/{name}" for name in waiter.children("/lock")] == [second], "the waiter is not the first")
    check_expired(holder, held_on)
    wait_for("a line in the audit log", lambda: is_audited(asked, holder.session, "success"), 20)
    return holder.session


def prepare(cluster):
    for member in cluster.members:
        member.settings = ADMIN if member.kind == "ringkeeper" else ""
    return cluster


def test_ours():
    """Three voters and an observer behind a follower, with local sessions."""
    local = "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\nobserver.reconnectDelayMs=100\n"
    with prepare(Cluster(["ringkeeper"] * 3, ["ringkeeper"], tick=CALM_TICK, settings=SUPER_USER + local)) as cluster:
        leader, (master, follower), observer = cluster.leader(), cluster.followers(), cluster[4]
        session, writes = write_everywhere(cluster.members)
        for member in cluster.members:
            check_notes(member, session, writes)
            check_history(member, session, writes)
        # A member that was away gets the notes of that time, and so does its observer.
        observer.stop()
        master.stop()
        missed = write_everywhere([leader, follower])
        port = servers.unused_ports(1)[0]
        for member in (master, observer):
            member.settings += f"observerMasterPort={port}\n"
            member.launch()
            cluster.wait_serving()
        wait_for("the observer learns from its master", lambda: master.monitor().get("zk_synced_observers") == "1", 20)
        for session, writes in [missed, write_everywhere(cluster.members)]:
            for member in cluster.members:
                check_notes(member, session, writes)
        for held_on, asked in [(leader, follower), (follower, leader), (follower, follower), (master, observer), (observer, leader)]:
            free_lock(held_on, asked)
        client = follower.connect()
        says(command(leader, hex(client.session)), 1, "local session of another member")
        says(command(follower, hex(client.session)), 0, "no ephemeral znodes")
        check_expired(client, follower)
        client = follower.connect()
        client.create("/kept", flags=1)
        leader.kill()
        master.kill()
        wait_for("the last voter has no leader", lambda: not follower.status(), 30)
        says(command(follower, hex(client.session)), 1, "nothing was changed")


def test_beside_apache():
    # On a busy machine an elected Apache listens late, and then waits for initLimit.
    patient = "leaderConnectDelayDuringRetryMs=1000\n"
    with prepare(Cluster(["ringkeeper", "ringkeeper", "apache39"], tick=CALM_TICK, settings=SUPER_USER + patient)) as cluster:
        first, second, apache = cluster.members
        cluster.lead("ringkeeper")
        session, writes = write_everywhere(cluster.members)
        for member in (first, second):
            check_notes(member, session, writes)
        free_lock(apache, first)
        cluster.lead("apache39")
        session, writes = write_everywhere([first, apache, second, first])
        for member in (first, second):
            check_notes(member, session, writes, knows=lambda through, member=member: through is member)
        for held_on in (apache, second):
            free_lock(held_on, first)
        expect(not re.search("unexpected quorum packet|Unknown packet type", apache.log.read_text()), "Apache got something new")


def test_alone():
    """A standalone server, and all that is refused."""
    cluster = prepare(Cluster(["ringkeeper"], tick=CALM_TICK))
    with contextlib.closing(cluster):
        server = cluster[1]

        def restart(settings):
            server.stop()
            server.settings = ADMIN + settings
            server.launch()
            cluster.wait_serving()
            # Without the admin key, only the login counts.
            (server.data / "ringkeeper/admin-key").unlink()

        restart("")
        expect(server.mode == "standalone", f"the server is {server.mode}")
        client = server.connect(timeout_ms=300_000)
        session = hex(client.session)
        says(command(server, session), 1, "this server has none")
        says(button(server, session), 403, "read-only")
        restart(SUPER_USER + "ringkeeper.console=write\n")
        client.connect(server.address)
        says(command(server, session, "wrong"), 1, "not the super user's password")
        says(command(server, session, ""), 1, "only the super user")
        says(button(server, session, "ann:secret"), 403, "only the super user")
        wait_for("a refusal in the audit log", lambda: is_audited(server, client.session, "failure"), 20)
        says(command(server, "0x7"), 1, "there is no session 0x7")
        says(command(server, "7"), 1, "there is no session 0x7")
        says(command(server, "7f"), 2, "0x")
        says(button(server, "0xg"), 400, "hexadecimal")
        client.create("/still-alive", flags=1)
        says(button(server, session), 200, '"ephemerals":1')
        ended = server.status()[1]
        check_expired(client, server)
        says(button(server, session), 404, "ended already")
        free_lock(server, server)
        check_history(server, *write_everywhere([server]))
        written = write_everywhere([server])
        server.stop()
        check_notes(server, *written)
        told = writer(server, client.session, ended)
        expect(told == ["127.0.0.1", "proven super"], f"the end of the session is blamed on {told}")
        restart("ringkeeper.historyHours=0\n")
        wait_for("a history that is off has no notes", lambda: not any(server.data.glob("ringkeeper/history/writers.*")), 20)

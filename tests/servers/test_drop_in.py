"""Ordinary days that ZooKeeper gets through: a changed limit, frequent restarts, a large host, a session that moves, and idleness."""

import contextlib
import os
import re
import socket
import struct
import time
from pathlib import Path

import keeper as k
import pytest
import servers
import wire
from cluster import with_admin_ports
from member import expect, wait_for

QUIET = "ringkeeper.pin=false\n"
RAISED = "-Djute.maxbuffer=8388608"


def connect(server):
    return server.connect(patience=120)


def test_a_smaller_maxbuffer_refuses_no_committed_data(ensemble, ringkeeper):
    first, second = os.urandom(6_500_000), os.urandom(7_000_000)
    cluster = with_admin_ports(ensemble(3, jvm=[RAISED], start=False))
    where = "--server", cluster.hosts, "--admin", ",".join(member.admin for member in cluster.members)

    def restart(member, is_emptied=False):
        member.stop()
        if is_emptied:
            member.empty()
        member.launch()
        cluster.settle()

    def all_have(value):
        cluster.settle()
        for member in cluster.members:
            with member.connect(patience=120) as client:
                expect(client.get("/large")[0] == value, f"{member} has another value")

    with cluster:
        with cluster.leader().connect(patience=120) as client:
            client.create("/large", first)
        cluster.jvm = []
        restart(small := cluster.followers()[0])
        expect("RK4009" in small.words, "the start names the long value")
        status = " ".join(ringkeeper("status", "--wait", "60", *where).split())
        expect(f"differs: 1048575 on server {small.sid};" in status and "/large has 6500000 bytes" in status, status)
        with cluster.leader().connect(patience=120) as client:
            client.set("/large", second)
        all_have(second)
        for member in cluster.members:
            restart(member)
        restart(cluster.followers()[0], is_emptied=True)
        all_have(second)
        ringkeeper("backup", "save", backup := cluster.directory / "backup", *where)
        with cluster[1].connect() as client:
            client.delete("/large")
        ringkeeper("backup", "restore", backup, "--yes", *where)
        all_have(second)


def race(follower, other, before):
    """Two connections of a session write with one xid. Returns the error that the old one gets for its missing znode, if any."""
    def request(xid, op, record):
        return wire.frame(wire.header(xid, op) + record)

    old, new = follower.connect(), other.connect(connect=False)
    new.session, new.password = old.session, old.password
    new.connect(other.address)
    with old.link, new.link, contextlib.suppress(ConnectionError):
        new.link.sendall(request(1, wire.EXISTS, wire.path_watch("/")) + request(2, wire.SET_DATA, wire.set_data("/")))
        old.link.sendall(request(1, *before) + request(2, wire.SET_DATA, wire.set_data("/missing")))
        return [struct.unpack_from(">12xi", client.frame())[0] for client in (new, new, old, old)][-1]
    return None


@pytest.mark.parametrize("leader", ["ringkeeper", "apache39"])
def test_a_session_on_two_connections_ends_no_member(ensemble, leader):
    cluster = ensemble(["ringkeeper", "ringkeeper", leader])
    cluster.lead(leader)
    followers = cluster.followers()
    errors = {race(*followers, before) for before in [(wire.EXISTS, wire.path_watch("/")), (wire.SYNC, wire.string("/"))] * 50}
    assert all(member.running for member in cluster.members)
    assert 0 not in errors, "a write to a missing znode has succeeded"
    cluster.check_same()


def test_a_multi_read_of_200_000_paths_and_256_mb_is_served(ensemble):
    names, value = [f"queue-{number:010}" for number in range(200_000)], os.urandom(1_000_000)
    server = ensemble(1, settings=f"{QUIET}ringkeeper.clientMemoryMb=512\n")[1]
    with connect(server) as client:
        def read(paths):
            """The error, and the length of the reply."""
            record = wire.multi(*[(wire.GET_DATA, wire.path_watch(path)) for path in paths])
            client.link.sendall(wire.frame(wire.header(1, wire.MULTI_READ) + record))
            with client.link.makefile("rb") as link:
                length, error = struct.unpack(">i12xi", link.read(20))
                return error, len(link.read(length - 16))

        client.get("/keeper/feature_flags")
        k.fill(client, "/queue", names, b"entry")
        client.create("/wide", value)
        for paths, due in (([f"/queue/{name}" for name in names], (0, 200_000 * (81 + 5) + 9)),
                           (["/wide"] * 270, (0, 270 * (81 + len(value)) + 9)), (["/wide"] * 600, (k.BAD_ARGUMENTS, 0))):
            expect((told := read(paths)) == due, f"{len(paths)} paths: {told}, due was {due}")
        wait_for("the log names the setting", lambda: re.search("clientMemoryMb.*RK4008", server.log.read_text()), 10)
        expect(client.get("/wide")[0] == value, "the connection goes on")


def test_restarts_put_no_snapshot_off(ensemble):
    server = ensemble(1, settings=f"{QUIET}snapCount=1000\n")[1]
    for _ in range(3):
        server.restart()
        with connect(server) as client:
            client.pipeline([("set", "/", b"x")] * 400)
    wait_for("a second snapshot", lambda: len(list(server.data.glob("ringkeeper/snapshot.*"))) > 1, 10)


def test_words_are_as_monitors_expect_them(ensemble):
    server = ensemble(1, settings=QUIET)[1]
    with connect(server) as client:
        def word(name):
            return servers.four_letter_word(server.client_port, name, 60).decode()

        client.multi(*[(wire.CREATE, wire.create(f"/table_{number}")) for number in range(1100)])
        keys = [line.partition("\t")[0] for line in word("mntr").splitlines()]
        expect(any("_others_" in key for key in keys), "the names beyond the limit are counted together")
        expect(not (odd := [key for key in keys if not re.fullmatch(r"[\w.-]+", key)]), odd)
        sent = [int(re.search(r"Sent: (\d+)", word("srvr"))[1]) for _ in range(2)]
        expect(sent[1] == sent[0] + 1, f"the answer to a word counts as sent: {sent}")


def test_the_journal_of_many_shards_finds_a_descriptor(ensemble):
    files = 768
    settings = f"{QUIET}ringkeeper.shards=31\nmaxClientCnxns=0\nclientPortListenBacklog=4096\nnio.sessionlessCnxnTimeout=600000\n"
    server = ensemble(1, settings=settings, start=False)[1]
    server.restart(before=["prlimit", f"--nofile={files}"])
    with connect(server) as writer, contextlib.ExitStack() as crowd:
        for _ in range(files):
            crowd.enter_context(socket.create_connection(("127.0.0.1", server.client_port), 60))
        wait_for("clients wait", lambda: re.search("RK400[12]", server.log.read_text()), 20)
        for number in range(40):
            writer.create(f"/n{number}", os.urandom(500_000))
        expect(len(os.listdir(f"/proc/{server.process.pid}/fd")) < files - 32, "descriptors are left for files")


def test_an_idle_server_does_not_wait_for_a_disk(ensemble):
    """The kernel counts for the whole machine. Other programs wait for their disks now and then; these servers would do so all the time."""
    def waiting():
        return int(re.search(r"procs_blocked (\d+)", Path("/proc/stat").read_text())[1])

    count = 8
    if min(time.sleep(0.01) or waiting() for _ in range(100)) >= count // 2:
        pytest.skip("other programs wait for a disk all the time")
    for _ in range(count):
        ensemble(1, settings=f"{QUIET}ringkeeper.shards=1\n")
    wait_for("no server waits", lambda: sorted(time.sleep(0.01) or waiting() for _ in range(100))[50] < count // 2, 20)

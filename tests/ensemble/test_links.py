"""Real members on long, thin and broken links. Needs root and /dev/net/tun."""

import contextlib
import json
import os
import socket
import subprocess
import time

import pytest
import relay
from cluster import CALM_TICK
from isolated import Isolated
from member import wait_for

from client import wire

pytestmark = [pytest.mark.isolated, pytest.mark.skipif(not relay.TUN.exists(), reason="this machine has no TUN device")]
THREE = ["ringkeeper"] * 3
SUPER = f"DigestAuthenticationProvider.superDigest=super:{wire.digest('super:hush')}\n"


def run(cluster, member, *words):
    said = cluster.command(member, *words, "--user", "super").communicate()[0]
    print(said)
    return said


def test_a_far_observer_keeps_its_client_and_its_link_through_a_loss():
    with Isolated(THREE, observers=["ringkeeper"], tick=CALM_TICK, settings=relay.TLS) as cluster:
        observer = cluster[4]
        with relay.far(cluster, 250, member=observer), observer.connect(60_000, patience=60) as client:
            client.create("/n")
            before = len(observer.words)
            cluster.cut_off(observer)
            wait_for("the suspicion", lambda: "the leader is silent" in observer.words[before:], 30)
            time.sleep(0.5)
            assert "RK3101" not in observer.words[before:]
            cluster.mend()
            client.set("/n", b"on the same connection")


def test_leadership_goes_to_the_near_voter_and_returns_by_priority(monkeypatch):
    def round_trip_ms():
        # After two seconds, lines of progress from standard error precede the JSON.
        return json.loads(run(cluster, cluster[1], "status", "--json").splitlines()[-1])["members"][2]["round_trip_ms"] or 0

    monkeypatch.setenv("RINGKEEPER_PASSWORD", "hush")
    # The leader is on another host, so the password goes there only with http://.
    handover = ["handover", "--to", 1, "--admin", "http://127.0.0.1:8080"]
    with Isolated(THREE, tick=CALM_TICK, settings=SUPER) as cluster, relay.far(cluster, 200, member=cluster[3]):
        wait_for("a follower finds the leader", lambda: "Server 1 leads" in run(cluster, cluster[2], *handover), 15, pause=1)
        wait_for("status shows the distance", lambda: round_trip_ms() >= 200, 15, pause=1)
        cluster[1].stop()
        assert cluster.leader() is cluster[2]
        cluster[1].settings += "ringkeeper.leaderPriority=1\n"
        cluster[1].launch()
        wait_for("leadership returns", lambda: cluster[1].mode == "leader", 60)


def test_one_snapshot_is_enough_however_much_is_written_meanwhile():
    with Isolated(THREE, tick=CALM_TICK) as cluster, cluster.leader().connect(300_000, patience=120) as client:
        leader, new, value = cluster.leader(), cluster.followers()[0], os.urandom(1_000_000)
        new.stop()
        new.empty()
        for number in range(50):
            client.create(f"/{number}", value)
        before = len(leader.words)
        with relay.far(cluster, 20, mbit=2, member=new):
            new.launch()
            wait_for("the transfer", lambda: 'mode="Snap"' in leader.words[before:], 60)
            for _ in range(150):
                client.set("/0", value)
        cluster.settle(120)
        assert "connects again for the rest" in leader.words[before:]
        assert leader.words[before:].count('mode="Snap"') == 1


def test_a_leader_that_is_short_of_room_drops_a_slow_observer():
    cluster = Isolated(THREE, observers=["ringkeeper"], tick=CALM_TICK, settings="snapCount=200\n")
    for voter in cluster.voters:
        voter.data.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", voter.data], check=True)
    with cluster, cluster.leader().connect(300_000, patience=120) as client:
        leader, observer, value = cluster.leader(), cluster[4], os.urandom(100_000)
        wait_for("the identity", lambda: "agreed=true" in (observer.data / "ringkeeper/identity").read_text(), 30)
        cluster.settle()
        observer.stop()
        # The last 500 transactions would be sent from memory.
        for data in [value] * 140 + [b""] * 500:
            client.set("/", data)
        before = len(leader.words)
        with relay.far(cluster, 20, mbit=1, member=observer):
            observer.launch()
            wait_for("the transfer", lambda: "from the journal on disk" in leader.words[before:], 60)
            for _ in range(1500):
                client.set("/", value)
                time.sleep(0.005)
        assert "short of disk space, and has purged the journal" in leader.words[before:]
        assert "RK3101" not in leader.words[before:]
        cluster.settle(120)


def test_a_dead_clients_write_is_dropped_though_its_connection_is_not_read():
    with Isolated(THREE, tick=CALM_TICK, settings="ringkeeper.electionHoldMs=80000\n") as cluster:
        home, dead = cluster.followers()[0], cluster.followers()[0].connect(300_000)
        dead.create("/n")
        cluster.cut_off(home)
        wait_for("it misses its leader", lambda: not home.status(), 30)
        requests = [(wire.SET_DATA, wire.set_data("/n", b"older")), *[(wire.GET_DATA, wire.string("/n") + b"\0")] * 1500]
        dead.link.sendall(b"".join(wire.frame(wire.int32(xid) + wire.int32(op) + body) for xid, (op, body) in enumerate(requests, 9)))
        time.sleep(0.5)
        dead.link.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):
            assert dead.link.recv(1) == b""
        cluster.mend()
        with home.connect() as client:
            client.sync("/")
            assert client.get("/n")[0] == b""

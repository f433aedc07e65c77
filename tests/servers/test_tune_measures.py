"""`tune` on running servers: an injected delay appears in the right stage, and gets advice that works."""

import json
import re
import urllib.request

import delays
import pytest
import relay
from cluster import CALM_TICK, with_admin_ports
from fixture import servers
from isolated import Isolated
from member import wait_for

# A sync needs at least one of these writes, and so takes 100 ms or more.
WRITES_PER_SECOND = 10
ROUND_TRIP_MS = 200


def settings(said):
    return [line for line in said.splitlines() if line.startswith("ringkeeper.")]


def test_an_idle_server_has_no_writes_to_judge_by(ensemble, ringkeeper):
    server = with_admin_ports(ensemble(1, start=False)).__enter__()[1]
    said = ringkeeper("tune", "--admin", server.admin, "--duration", "300ms")
    assert "(standalone): 0 writes" in said and "no writes to judge by" in said and "`ringkeeper bench`" in said
    assert "This host" not in said and not settings(said)
    assert "This host" in ringkeeper("tune", server.cfg, "-s", server.where, "--admin", server.admin, "--duration", "300ms")
    server.stop()
    assert re.search(r"no server answers: .*\[RK1404]", ringkeeper("tune", "--admin", server.admin, code=1))
    assert "--admin names no admin port" in ringkeeper("tune", "--admin", ",", code=1)
    assert "--duration" in ringkeeper("tune", "--admin", server.admin, "--duration", "0", code=2)


def test_variables_and_profiles_do_not_make_tune_measure(ensemble, ringkeeper, monkeypatch):
    server = with_admin_ports(ensemble(1, start=False)).__enter__()[1]
    monkeypatch.setenv("RINGKEEPER_ADMIN", server.admin)
    assert "The servers, measured" in ringkeeper("tune", "--measure", "--duration", "100ms")
    monkeypatch.setenv("RINGKEEPER_PROFILE", "missing")
    assert "The servers, measured" not in ringkeeper("tune", server.cfg)


def test_a_server_tells_anybody_each_setting_that_the_advice_depends_on(ensemble):
    server = with_admin_ports(ensemble(1, start=False)).__enter__()[1]
    sources = "".join(it.read_text() for it in (servers.REPOSITORY / "src/tools/tune").glob("*.rs") if "tests" not in it.name)
    constants = dict(re.findall(r'const (\w+): &str = "(.*)";', sources))
    lookup = r'(?:member|server|it|leader)\.(?:setting|setting_is|number)\(([\w."]+)'
    read = {constants.get(it, it.strip('"')) for it in re.findall(lookup, sources)}
    with urllib.request.urlopen(f"http://{server.admin}/member") as answer:
        assert read - {"dataDir", "dataLogDir"} <= set(json.load(answer)["tuning"])


def test_a_member_that_is_down_or_runs_apache_is_named(ensemble, ringkeeper):
    cluster = with_admin_ports(ensemble(["ringkeeper", "apache39", "ringkeeper"], start=False)).__enter__()
    cluster[3].stop()
    cluster.settle()
    said = ringkeeper("tune", "--admin", cluster[1].admin, "-s", cluster.hosts, "--duration", "300ms", "--connect-timeout", "30s")
    assert "server 2 runs Apache ZooKeeper 3.9" in said and "server 3 cannot be reached" in said
    assert re.search(r"server 1 \((leader|follower)\)", said)


@pytest.mark.system
def test_a_slow_disk_shows_in_its_stage_and_the_steps_move_the_journal(ringkeeper):
    with delays.with_disks(1) as cluster:
        server = cluster[1]
        with server.connect() as client:
            client.create("/kept")
        cluster.disks.slow_down(1, server.data, WRITES_PER_SECOND)
        said = delays.advice(server, lambda *more: ringkeeper("tune", "--admin", server.admin, *more))
        assert "longest stage is disk" in said and delays.stages(said, server.where)["disk"] > 50
        assert f"Slow disk: writes wait for the journal of server {server.where}." in said and "a fast disk of its own" in said
        assert "Distant" not in said and not settings(said)
        cluster.disks.heal()
        with delays.moved_journal(said, server), server.connect() as client:
            assert client.exists("/kept")


@pytest.mark.system
def test_the_followers_disks_hold_up_the_quorum(ringkeeper):
    with delays.with_disks(3) as cluster:
        leader, followers, admins = cluster.leader(), cluster.followers(), ",".join(it.admin for it in cluster.members)
        for member in followers:
            cluster.disks.slow_down(member.sid, member.data, WRITES_PER_SECOND)
        said = delays.advice(leader, lambda *more: ringkeeper("tune", "--admin", admins, *more))
        cluster.disks.heal()
        assert "longest stage is quorum" in said and delays.stages(said, leader.sid)["quorum"] > 50
        assert f"wait for the journal of servers {followers[0].sid}, {followers[1].sid}." in said and "earlyCommit" not in said


@pytest.mark.system
@pytest.mark.isolated
@pytest.mark.skipif(not relay.TUN.exists(), reason="this machine has no TUN device")
def test_distance_shows_in_the_quorum_stage_and_the_advice_ends_when_it_is_followed():
    def tune(*more):
        return cluster.command(writer, "tune", "--admin", "127.0.0.1:8080", "--connect-timeout", "30s", *more).communicate()[0]

    def is_far():
        trips = re.findall(r"to the leader takes ([\d.]+) ms", tune("--duration", "100ms"))
        return len(trips) == 2 and min(map(float, trips)) > 0.8 * ROUND_TRIP_MS

    late = "ringkeeper.earlyCommit=false\n"
    with Isolated(["ringkeeper"] * 3, tick=CALM_TICK, settings=late) as cluster, relay.far(cluster, ROUND_TRIP_MS):
        writer = cluster.followers()[0]
        wait_for("the leader has measured the distance", is_far, 60, pause=0.5)
        said = delays.advice(writer, tune)
        assert "longest stage is quorum" in said and delays.stages(said, writer.sid)["quorum"] > 1.5 * ROUND_TRIP_MS
        assert "ringkeeper.earlyCommit=true" in said and "Slow disk" not in said
        assert f"Set this on server {writer.sid}, and restart it.\n#   ringkeeper.leaderPriority=1\n" in said
        delays.restart_with(cluster, "ringkeeper.earlyCommit=true\n", cluster.members)
        writer = cluster.followers()[0]
        wait_for("the leader has measured the distance", is_far, 60, pause=0.5)
        assert "earlyCommit" not in delays.advice(writer, tune)

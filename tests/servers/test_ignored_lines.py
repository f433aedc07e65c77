"""Lines of zoo.cfg that Apache ignores, and ringkeeper honours."""

import subprocess
import time

import pytest
from fixture import servers, wait_for

from client import Refused

LINES = "jute.maxbuffer=16777216\nreadonlymode.enabled=true\nznode.container.maxNeverUsedIntervalMs=5\n"


def takes(member, size):
    with member.connect(patience=120) as client:
        try:
            return bool(client.set("/", bytes(size)))
        except (Refused, OSError):
            return False


def test_each_line_is_named_unless_apache_gets_the_same_value(ensemble, ringkeeper, monkeypatch):
    server = ensemble(1, settings=LINES)[1]
    plan = subprocess.run([servers.ringkeeper_binary(), "adopt", server.cfg], capture_output=True, text=True).stdout
    works, _, differs = plan.partition("# Differs")
    for key in (line.split("=")[0] for line in LINES.split()):
        assert key not in works
        for said in ringkeeper("check-config", server.cfg), differs, server.words:
            assert f"{key} takes effect here, but Apache ignores this line" in said
    monkeypatch.setenv("JVMFLAGS", " ".join(f"-D{line}" for line in LINES.split()))
    assert "Apache ignores" not in ringkeeper("check-config", server.cfg)


@pytest.mark.parametrize("leader", ["ringkeeper", "apache39"])
def test_a_larger_buffer_counts_once_the_last_apache_member_is_gone(ensemble, leader):
    three = ensemble(["ringkeeper"] * 3, settings="jute.maxbuffer=16777216\n", start=False)
    # The highest id is likely to win the first election.
    apache, *ours = three.members if leader == "ringkeeper" else reversed(three.members)
    apache.kind = "apache39"
    three.__enter__()
    three.lead(leader)
    epoch = three.settle() >> 32
    for member in ours:
        assert (takes(member, 3_000_000), takes(member, 1_000_000)) == (False, True)
    assert three.settle() >> 32 == epoch
    apache.stop()
    three.settle()
    assert not takes(three[2], 3_000_000)
    apache.empty()
    apache.kind = "ringkeeper"
    apache.restart()
    wait_for("the line counts", lambda: takes(three[2], 3_000_000), 30)


def test_an_apache_observer_that_is_away_keeps_the_limit(ensemble):
    four = ensemble(3, observers=["apache39"], settings="jute.maxbuffer=16777216\n", tick=500, calm=True)
    wait_for("the leader knows the observer", lambda: "RK4006" in four.leader().words, 30)
    four[4].stop()
    # An ended link counts for syncLimit ticks by itself.
    time.sleep(8)
    four.settle()
    assert not takes(four.leader(), 3_000_000)
    four[4].restart()


def test_the_limit_of_an_apache_leader_holds_behind_an_observer_master(ensemble):
    four = ensemble(["ringkeeper", "ringkeeper", "apache39"], observers=["ringkeeper"], settings="jute.maxbuffer=16777216\n", start=False)
    [port] = servers.unused_ports(1)
    for member in four[1], four[4]:
        member.settings += f"observerMasterPort={port}\n"
    four.__enter__().lead("apache39")
    four.settle()
    assert (takes(four[4], 3_000_000), takes(four[4], 1_000_000)) == (False, True)
    assert "RK4006" in four[4].words
    assert "Unreasonable length" not in four[3].words

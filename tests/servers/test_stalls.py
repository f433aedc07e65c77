"""Disturbances that must not stop an ensemble: a wrong digest of Apache's, a paused leader, and a snapshot of large values."""

import re
import time
from pathlib import Path

import pytest
import wire
from bounds import FIGURES
from member import wait_for


def test_a_wrong_digest_of_apache_costs_no_quorum_and_no_restart(ensemble):
    three = ensemble(["ringkeeper", "ringkeeper", "apache39"])
    three.lead("apache39")
    three[2].stop()
    with three[1].connect(patience=120) as client:
        client.multi((wire.CREATE, wire.create("/x")), (wire.SET_DATA, wire.set_data("/", b"root")))
        client.create("/after")
    wait_for("the warning", lambda: re.search("WARN.*RK3201", three[1].words), 10)
    # The second member finds that transaction in its synchronization, and the first in its own journal.
    for member in three[2], three[1]:
        member.restart()
        assert not re.search('ERROR|mode="Snap"', member.words)
    three.settle()
    three.check_trees()


@pytest.mark.parametrize("must_cut", [False, True])
def test_a_deposed_leader_keeps_its_clients_at_the_real_size(ensemble, must_cut):
    three = ensemble(3, data="real", settings="ringkeeper.electionHoldMs=80000\n4lw.commands.whitelist=*,rqld\n")
    if must_cut:
        # With this setting the leader takes its pause for harmless, and orders the write.
        three[3].settings = "ringkeeper.leaderTimeoutMs=60000\n"
        three[3].restart()
        wait_for("it leads", lambda: three[3].word("rqld") and three[3].mode == "leader", 30, pause=0.5)
        three.settle()
    leader = three.leader()
    with leader.connect(300_000, patience=120) as client:
        client.create("/n")
        client.get("/n", watch=True)
        before = len(leader.words)
        leader.pause()
        client.link.sendall(wire.frame(wire.int32(900) + wire.int32(wire.SET_DATA) + wire.set_data("/n", b"once")))
        with three.leader().connect() as other:
            other.pipeline([("set", "/n", b"x")] * 2000)
        leader.resume()
        assert client._reply(900)[1] == 0
        value, stat = client.get("/n")
        assert (value, stat.version, client.events) == (b"once", 2001, [(3, "/n")])
    assert not re.search('mode="Snap"|data was replaced', leader.words[before:])


@pytest.mark.parametrize(("settings", "seconds"), [("ringkeeper.leaderTimeoutMs=60000\n", 3), ("", 1.2)], ids=["set", "calm_fixture"])
def test_a_leader_may_be_silent_for_as_long_as_the_setting_says(ensemble, settings, seconds):
    if FIGURES and not settings:
        pytest.skip("figures are taken with the default timeout")
    three = ensemble(3, settings=settings)
    epoch = three.settle() >> 32
    (leader := three.leader()).pause()
    time.sleep(seconds)
    leader.resume()
    assert three.settle() >> 32 == epoch


def test_a_snapshot_copies_large_values_one_by_one(ensemble):
    server = ensemble(1, settings="snapCount=1000\nringkeeper.shards=1\n")[1]

    def peak_kib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[1])

    with server.connect(patience=120) as client:
        for number in range(200):
            client.create(f"/v{number}", bytes(1_000_000))
        before = peak_kib()
        client.pipeline([("set", "/", b"x")] * 900)
        wait_for("a second snapshot", lambda: server.words.count("snapshot written") > 1, 60)
    assert peak_kib() - before < 100_000

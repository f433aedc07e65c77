"""Threads that move without a restart: at SIGHUP, and for `tune --search`. No test here depends on which placement is faster."""

import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest
from desk import Desk, http, metric
from member import wait_for

ALL = os.sched_getaffinity(0)
FIRST, LAST = min(ALL), max(ALL)
needs_two_cpus = pytest.mark.skipif(FIRST == LAST, reason="this machine has one CPU")


def on(cpu):
    return f"ringkeeper.pin=true\nringkeeper.shards=1\nringkeeper.shardCpus={cpu}\nringkeeper.replicationCpu={cpu}\n"


def cpus(server, prefix):
    return next(allowed for name, allowed, _ in server.threads().values() if name.startswith(prefix))


def start(ensemble, settings, before=()):
    cluster = ensemble(1, start=False)
    desk, server = Desk(cluster), cluster[1]
    server.common, server.settings = server.settings, server.settings + settings
    wait_for("it serves", server.launch(before=list(before)).serves, 60)
    return desk, server


def reload(server, settings):
    server.settings = server.common + settings
    server.write_configuration()
    server.process.send_signal(signal.SIGHUP)


@needs_two_cpus
def test_a_reload_moves_every_kind_of_thread_and_keeps_the_clients(ensemble):
    _, server = start(ensemble, on(FIRST))
    with server.connect() as client:
        link = client.link
        for settings, expected in [(on(LAST) + f"ringkeeper.backgroundCpus={FIRST}\n", [{LAST}, {LAST}, {FIRST}]),
                                   ("ringkeeper.shards=1\nringkeeper.pin=false\n", [ALL] * 3),
                                   (on(FIRST) + f"ringkeeper.journalCpus={LAST}\nringkeeper.backgroundCpus={LAST}\n",
                                    [{FIRST}, {LAST}, {LAST}])]:
            reload(server, settings)
            wait_for("they have moved", lambda wanted=expected: [cpus(server, it) for it in ("replica", "journal", "log")] == wanted, 20)
            assert metric(server, "ringkeeper_pinned") == (expected[0] != ALL)
            client.set("/", b"x")
        assert client.link is link and "need a restart" not in server.words


@needs_two_cpus
def test_a_reload_that_needs_other_threads_or_other_cpus_moves_none(ensemble):
    _, server = start(ensemble, on(FIRST), before=["taskset", "-c", str(FIRST)])
    reload(server, on(LAST))
    wait_for("it is refused", lambda: re.search(f"all settings stay.* names CPU {LAST}", server.words), 20)
    reload(server, on(FIRST) + "ringkeeper.shards=2\n")
    wait_for("it waits", lambda: "these need a restart: ringkeeper.shards" in server.words, 20)
    assert cpus(server, "replica") == {FIRST} and json.loads(http(server, "/placement")[1])["candidates"] == []
    assert http(server, f"/placement/trial?search=1&ms=1000&replication={LAST}&shards={LAST}", b"")[0] == 409


@needs_two_cpus
def test_spinning_begins_at_a_reload(ensemble):
    def sleeps():
        status = next(status for name, _, status in server.threads().values() if name.startswith("replica"))
        return int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", status, re.M)[1])

    def stays_awake():
        before = sleeps()
        for _ in range(20):
            client.ping()
            time.sleep(0.005)
        return sleeps() - before < 5

    _, server = start(ensemble, on(LAST))
    with server.connect() as client:
        reload(server, on(LAST) + "ringkeeper.spinBeforeParkUs=1000000\n")
        wait_for("it spins", stays_awake, 20)
        reload(server, on(LAST))
        wait_for("it sleeps", lambda: not stays_awake(), 20)


@needs_two_cpus
def test_a_search_asks_first_tries_each_candidate_and_leaves_nothing(ensemble):
    desk, server = start(ensemble, on(FIRST))
    assert "add --yes" in desk.run("tune", "--search", code=1) and "has begun to move" not in server.words
    said = desk.run("tune", "--search", "--yes", "--duration", "20ms")
    assert re.search(r"round \d+ of at most \d+, replica and 1 shard not pinned: reads p50 .*; writes p50", said), said
    assert ("None beats the present placement." in said) != ("\nringkeeper.shards=1\n" in said), said
    assert cpus(server, "replica") == {FIRST}
    with server.connect() as client:
        assert client.children("/") == ["zookeeper"]


@needs_two_cpus
def test_an_interrupted_search_leaves_no_session(ensemble):
    desk, server = start(ensemble, on(FIRST))
    search = desk.spawn("tune", "--search", "--yes")
    assert any(line.startswith("round 1 ") for line in search.stdout)
    search.terminate()
    search.communicate()
    assert (search.returncode, metric(server, "global_sessions"), cpus(server, "replica")) == (128 + signal.SIGTERM, 0, {FIRST})


@needs_two_cpus
def test_a_member_returns_by_itself_when_the_search_is_killed(ensemble):
    desk, server = start(ensemble, on(FIRST))
    search = desk.spawn("tune", "--search", "--yes", "--duration", "2s")
    wait_for("the threads have moved", lambda: cpus(server, "replica") != {FIRST}, 60)
    search.kill()
    assert http(server, "/placement/trial?search=1&ms=1000", b"")[0] == 409
    search.communicate()
    wait_for("they are back", lambda: cpus(server, "replica") == {FIRST}, 30)


@needs_two_cpus
def test_a_search_keeps_an_affinity_that_was_set_after_the_start(ensemble):
    desk, server = start(ensemble, "ringkeeper.shards=1\nringkeeper.pin=false\n")
    subprocess.run(["taskset", "-acp", str(LAST), str(server.process.pid)], check=True)
    desk.run("tune", "--search", "--yes", "--duration", "20ms")
    assert cpus(server, "replica") == cpus(server, "log") == {LAST}


def test_only_an_operator_may_search(ensemble):
    _, server = start(ensemble, "")
    for words in [["/placement"], ["/placement/trial?search=1&ms=1&unpinned=true", "-X", "POST"]]:
        code = subprocess.check_output(["curl", "-so", "/dev/null", "-w", "%{http_code}", "--noproxy", "*", "-H", "Authorization: ip",
                                        f"http://{server.admin}{words[0]}", *words[1:]])
        assert code == b"403"
    assert [http(server, f"/placement/trial?{it}", b"")[0] for it in ("search=1&ms=60001", "ms=1", "search=1&ms=1&shards=0")] == [400] * 3


@pytest.mark.system
def test_tune_names_a_quota_that_is_used_up(ensemble):
    is_version_1 = Path("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists()
    group = Path("/sys/fs/cgroup", "cpu" * is_version_1, f"rk{os.getpid()}-quota")
    try:
        group.mkdir()
        (group / ("cpu.cfs_quota_us" if is_version_1 else "cpu.max")).write_text("5000")
    except OSError:
        pytest.skip("this machine allows no CPU quota")
    desk, server = start(ensemble, "")
    load = desk.spawn("bench", "--workload", "read", "-c", "8", "-k", "32", "--keys", "10", "--duration", "300s", "-q")
    try:
        (group / "cgroup.procs").write_text(str(server.process.pid))
        wait_for("it is throttled", lambda: metric(server, "ringkeeper_cpu_throttled_seconds_total") > 0, 60)
        assert metric(server, "ringkeeper_cpu_quota") == 0.05
        said = wait_for("tune names it", lambda: "CPU quota:" in (it := desk.run("tune", "--duration", "2s", code=None)) and it, 60)
        assert "its quota is 0.05 CPUs" in said and "ringkeeper.pin" not in said
    finally:
        load.kill()
        load.communicate()
        server.kill()
        group.rmdir()

"""`ringkeeper bench` in rounds, on real servers: deploy/manual/bench.md. No test here depends on a verdict that timing decides."""

import json
import re
import signal
from xml.dom import minidom

import pytest
from desk import Desk, metric

SHORT = "-c 4 --warmup 0 --duration 200ms --rounds 2 --quiet"
POOLED, BY_KIND = ["ops_per_s", "p50_us", "p99_us"], ["reads_p50_us", "reads_p99_us", "writes_p50_us", "writes_p99_us"]
LOADS = ["", "--workload create", "--workload churn", "--workload clickhouse-prod-mix", "--rate 500", "--beside big-writes",
         "--application lock", "--application discovery"]


@pytest.fixture
def bench(ringkeeper):
    return lambda words: ringkeeper("bench", *SHORT.split(), *words.split())


def top_znodes(cluster):
    with cluster[1].connect() as client:
        return sorted(client.children("/"))


def test_each_kind_of_load_is_compared_with_apache_and_leaves_nothing(ensemble, bench):
    ours, theirs = ensemble(1), ensemble(["apache39"])
    for load in LOADS:
        report = json.loads(bench(f"-s {ours.hosts} --against {theirs.hosts} --json {load}"))
        assert (report["against"], report["rounds"]) == (theirs.hosts, 2)
        assert {*POOLED} <= report["ratios"].keys() <= {*POOLED, *BY_KIND * ("application" not in load)}, load
        for name, it in report["ratios"].items():
            assert it["low"] <= it["ratio"] <= it["high"], (load, it)
            assert it["ratio"] == pytest.approx(report["figures"][name] / it["reference"]), (load, it)
    assert top_znodes(ours) == top_znodes(theirs) == ["zookeeper"]


def test_a_load_that_uses_up_its_znodes_gets_new_ones_for_each_round(ensemble, bench):
    cluster = ensemble(1)
    output = bench(f"-s {cluster.hosts} --against {cluster.hosts} --application cleanup")
    assert "cleanup x 1: 4 connections, 2 alternating rounds" in output
    assert top_znodes(cluster) == ["zookeeper"]


def test_a_root_that_exists_on_one_side_stays(ensemble, bench):
    ours, theirs = ensemble(1), ensemble(1)
    with theirs[1].connect() as client:
        client.create("/taken")
    with pytest.raises(AssertionError, match=f"{theirs.hosts}: create /taken: NodeExists"):
        bench(f"-s {ours.hosts} --against {theirs.hosts} --root /taken")
    assert (top_znodes(ours), top_znodes(theirs)) == (["zookeeper"], ["taken", "zookeeper"])


def test_a_saved_run_is_a_baseline_of_its_own_load_only(ensemble, ringkeeper, bench, tmp_path, monkeypatch):
    cluster, file = ensemble(1), tmp_path / "run.json"
    monkeypatch.setenv("RINGKEEPER_PASSWORD", "sesame")
    bench(f"-s {cluster.hosts} --user annabel --save {file}")
    assert "sesame" not in file.read_text() and "annabel" not in file.read_text()

    # Any real server beats this baseline, however busy the machine is.
    slow = {"ops_per_s": 1e-6, "p50_us": 1e12, "p99_us": 1e12}
    file.write_text(json.dumps(json.loads(file.read_text()) | {"rounds": [slow, slow]}))
    words = f"-s {cluster.hosts} --warmup 0 --rounds 7 --baseline {file} --save {file}"
    assert f"verdict: {cluster.hosts} is better than {file}" in ringkeeper("bench", *words.split())
    replaced = file.read_text()
    assert (len(json.loads(replaced)["rounds"]), json.loads(replaced)["load"]["connections"]) == (7, 4)
    assert "name the servers with --server" in ringkeeper("bench", "--baseline", file, code=1)

    with pytest.raises(AssertionError, match="--workload was mixed, and is now write"):
        bench(f"-s {cluster.hosts} --workload write --baseline {file} --save {file}")
    assert file.read_text() == replaced


def test_a_sweep_draws_both_curves(ensemble, bench, tmp_path):
    ours, theirs, file = ensemble(1), ensemble(1), tmp_path / "latency.svg"
    report = json.loads(bench(f"-s {ours.hosts} --against {theirs.hosts} --workload read --sweep --plot {file} --json"))
    rates = [[step["rate"] for step in sweep["steps"]] for sweep in report["sweeps"]]
    fewer, more = sorted(rates, key=len)
    assert report["rounds"] == 2 and len(fewer) >= 5 and more == sorted(more) and more[:len(fewer)] == fewer, rates
    texts = {text.firstChild.data for text in minidom.parse(str(file)).getElementsByTagName("text")}
    assert {ours.hosts, theirs.hosts, "reads"} <= texts and "writes" not in texts


def test_two_saved_runs_are_compared_by_kind_under_their_names(ensemble, ringkeeper, tmp_path):
    cluster = ensemble(1, start=False)
    desk, before, after = Desk(cluster), tmp_path / "before.json", tmp_path / "after.json"
    with cluster:
        desk.run("bench", *SHORT.split(), "--save", before, "--name", "pinned")
    saved = json.loads(before.read_text())
    assert re.fullmatch(r"20\d\d-.*Z", saved["time"]) and "shard" in saved["placement"]["the server"]
    for file, read_tail in (before, 100), (after, 800):
        figures = {"ops_per_s": 9, "p50_us": 50, "p99_us": 900, "reads": {"p50_us": 50, "p99_us": read_tail},
                   "writes": {"p50_us": 900, "p99_us": 900}}
        file.write_text(json.dumps(saved | {"rounds": [figures] * 3, "inconclusive": []}))
    said = ringkeeper("bench", "--compare", before, after, "--name", "moved")
    assert re.search(r"reads p99 .* 8.00 .* worse", said) and "verdict: moved is worse than pinned" in said, said
    assert f"pinned: measured at {saved['time']}; the server: replica" in said
    after.write_text(json.dumps(json.loads(after.read_text()) | {"inconclusive": BY_KIND}))
    assert json.loads(ringkeeper("bench", "--compare", before, after, "--json"))["verdict"] == "inconclusive"


@pytest.mark.parametrize("load, started, reported", [
    ("--warmup 0 --duration 600s", "measuring", "operations/s\n  reads"),
    ("--warmup 0 --duration 100ms --rounds 9999 --save never.json", "round 3 of", "was interrupted after"),
    ("--keys 9000000 --save never.json", "preparing", ""),
])
def test_the_first_interrupt_reports_and_cleans_up(ensemble, tmp_path, monkeypatch, load, started, reported):
    monkeypatch.chdir(tmp_path)
    cluster = ensemble(1, start=False)
    desk = Desk(cluster)
    with cluster:
        run = desk.spawn("bench", "-c", 4, *load.split())
        assert any(started in line for line in run.stdout)
        run.send_signal(signal.SIGTERM)
        assert reported in run.stdout.read() and run.wait() == 128 + signal.SIGTERM
        assert metric(cluster[1], "global_sessions") == 0
        assert top_znodes(cluster) == ["zookeeper"] and not (tmp_path / "never.json").exists()

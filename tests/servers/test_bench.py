"""`ringkeeper bench`: the applications on both servers, its login, and the examples in its help."""

import json
import re
import subprocess

import pytest
import servers
import wire
from desk import Desk, metric

SHORT = "--warmup 0 --duration 200ms --quiet"
LEAST_BYTES = {"discovery": 20 * 300 * 300, "watches": 200, "lock": 55, "tables": 100, "cleanup": 900, "lookups": 18_000}


@pytest.mark.parametrize("kinds, names", [(["ringkeeper"] * 3, [*LEAST_BYTES]), (["apache39"], ["discovery", "watches", "lock"])])
def test_each_application_runs_and_leaves_nothing(ensemble, ringkeeper, kinds, names):
    cluster = ensemble(kinds)
    for name in names:
        report = json.loads(ringkeeper("bench", "-s", cluster.hosts, "--application", name, "-c", "20", "--json", *SHORT.split()))
        assert report["ops"] > 0 and report["received_bytes_per_op"] > LEAST_BYTES[name], report
    with cluster[1].connect() as client:
        assert client.children("/") == ["zookeeper"]


def test_each_example_runs_with_the_default_limit_of_connections(ensemble, ringkeeper):
    cluster = ensemble(1, start=False)
    cluster[1].settings = "maxClientCnxns=60\n"
    examples = re.findall(r"^  ((?:\w+=\w+ )?ringkeeper bench [^#\n]*)", ringkeeper("bench", "--help"), re.M)
    assert len(examples) >= 16
    with cluster:
        for example in examples:
            line = re.sub(r"--duration \S+", "", example).replace("$(pidof -s ringkeeper)", str(cluster[1].process.pid))
            line = line.replace("ringkeeper", str(servers.ringkeeper_binary()))
            done = subprocess.run(f"{line} -s {cluster.hosts} {SHORT}", shell=True, capture_output=True, text=True)
            assert done.returncode == 0, (example, done.stderr)


def start_with_default_limit(ensemble, settings=""):
    """Returns the desk, the server, and the flags for its two client ports."""
    cluster = ensemble(1, settings=settings, start=False)
    port, keys = servers.unused_ports(1)[0], servers.REPOSITORY / "tests/certificates"
    desk, server = Desk(cluster), cluster[1]
    server.settings += (f"maxClientCnxns=60\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n"
                        f"ssl.keyStore.location={keys}/server.pem\nssl.trustStore.location={keys}/authority.pem\n")
    server.restart()
    return desk, server, [f"-s {server.where}", f"-s 127.0.0.1:{port} --trust-store {keys}/authority.pem --key-store {keys}/client.pem"]


def test_the_defaults_fit_the_default_limit_and_leave_no_session(ensemble, tmp_path):
    desk, server, (plain, tls) = start_with_default_limit(ensemble)
    loads = ["", "--workload clickhouse-prod-mix", "--application watches", "--application lock", "--measure watchers --rounds 2",
             "--beside silent-reader", f"--rounds 2 --save {tmp_path}/saved.json"]
    for words in [*(f"{plain} {load}" for load in loads), tls, f"{tls} --measure watches --count 100 --server-pid {server.process.pid}"]:
        desk.run("bench", *SHORT.split(), *words.split())
        assert metric(server, "global_sessions") == 0, words
    assert metric(server, "connection_rejected") == metric(server, "stale_sessions_expired") == 0


def test_a_failed_run_names_its_cause_and_leaves_no_session(ensemble):
    desk, server, (plain, tls) = start_with_default_limit(ensemble)
    for words, cause in [(f"{plain} -c 100", "maxClientCnxns"), (f"{tls} -c 100", "maxClientCnxns"),
                         (f"{tls} -c 100 --prepared --keep --root /none", "maxClientCnxns"),
                         (f"{plain} --beside connect-storm", "maxClientCnxns"),
                         (f"{plain} --root /zookeeper", "NodeExists"), (f"{plain} --user nobody --login sasl", "access denied"),
                         (f"{tls} -k 16 --server-pid 999999999", "999999999")]:
        assert cause in desk.run("bench", *SHORT.split(), *words.split(), code=1, env={"RINGKEEPER_PASSWORD": "wrong"})
        assert metric(server, "global_sessions") == 0, words
    assert metric(server, "stale_sessions_expired") == 0


def test_a_failed_run_logs_in_to_close_its_sessions(ensemble):
    desk, server, (plain, _) = start_with_default_limit(ensemble, "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n")
    desk.run("bench", *f"{SHORT} {plain} -c 100 --user ann".split(), code=1, env={"RINGKEEPER_PASSWORD": "secret"})
    assert metric(server, "global_sessions") == 0


def test_a_login_opens_a_closed_parent_and_an_existing_root_stays(ensemble, ringkeeper, monkeypatch):
    cluster = ensemble(1)
    monkeypatch.setenv("RINGKEEPER_PASSWORD", "secret")
    command = ["bench", "-s", cluster.hosts, "-c", "2", *SHORT.split(), "--root"]
    with cluster[1].connect() as client:
        client.ask(wire.AUTH, "", wire.auth("digest", b"ann:secret"))
        client.ask(wire.CREATE, "/closed", wire.create("/closed", acl=[(31, "auth", "")]))
        client.create("/closed/kept")
        with pytest.raises(AssertionError, match="NoAuth"):
            ringkeeper(*command, "/closed/run")
        assert "operations/s" in ringkeeper(*command, "/closed/run", "--user", "ann")
        with pytest.raises(AssertionError, match="NodeExists"):
            ringkeeper(*command, "/closed", "--user", "ann")
        assert client.children("/closed") == ["kept"]


def test_the_login_of_a_variable_or_a_profile_is_left_out(ensemble, ringkeeper, monkeypatch, tmp_path):
    cluster = ensemble(1)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    ringkeeper("profile", "set", "own", "--server", cluster.hosts, "--user", "ann")
    assert "operations/s" in ringkeeper("bench", "--profile", "own", "-c", "2", *SHORT.split())
    for name, value in {"USER": "ann", "LOGIN": "sasl", "PASSWORD_FILE": "missing"}.items():
        monkeypatch.setenv(f"RINGKEEPER_{name}", value)
    assert "operations/s" in ringkeeper("bench", "-s", cluster.hosts, "-c", "2", *SHORT.split())


def test_the_servers_are_named_as_for_other_commands(ensemble, ringkeeper, monkeypatch):
    cluster = ensemble(1)
    command = ["bench", "-c", "2", "--keys", "3", *SHORT.split()]
    with cluster[1].connect() as client:
        client.create("/team")
        monkeypatch.setenv("RINGKEEPER_PROFILE", "other")
        assert "does not follow RINGKEEPER_PROFILE" in ringkeeper(*command, code=1)
        monkeypatch.setenv("RINGKEEPER_SERVER", f"{cluster.hosts}, {cluster.hosts}/team")
        ringkeeper(*command, "--keep", "--root", "/run")
        assert len(client.children("/team/run")) == 3

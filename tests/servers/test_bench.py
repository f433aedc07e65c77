"""`ringkeeper bench`: the applications on both servers, its login, and the examples in its help."""

import json
import re
import subprocess

import pytest
import servers
import wire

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

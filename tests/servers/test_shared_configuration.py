"""One zoo.cfg for all members of an ensemble with TLS only."""

import subprocess

import datasets
import pytest
from fixture import servers


def run(*words):
    return subprocess.run([servers.ringkeeper_binary(), *words], stdout=subprocess.PIPE, text=True).stdout


def configure(folder, own_line, more=""):
    run("cert", folder / "keys", "localhost")
    (folder / "myid").write_text("4")
    voters = "".join(f"server.{n}=127.0.0.{n}:288{n}:388{n}\n" for n in (1, 2, 3))
    (cfg := folder / "zoo.cfg").write_text(
        f"dataDir={folder}\ninitLimit=10\nsyncLimit=5\nsecureClientPort=2281\nssl.keyStore.location={folder}/keys/localhost.pem\n"
        f"ssl.trustStore.location={folder}/keys/authority.pem\n{voters}server.4={own_line}\n{more}")
    return cfg


@pytest.mark.parametrize("setting", ["", "peerType=participant\n"])
def test_an_observer_is_warned_only_of_a_wrong_peer_type(tmp_path, setting):
    report = run("check-config", configure(tmp_path, "localhost:2888:3888:observer", setting))
    assert "a server would start" in report
    assert ("peerType does not match" in report) == bool(setting)


@pytest.mark.parametrize(("listed", "asked"), [("localhost", "localhost"), ("0.0.0.0", "127.0.0.1")])
def test_a_plan_asks_the_server_by_the_name_in_its_certificate(tmp_path, listed, asked):
    datasets.copy("small", "apache39", tmp_path)
    plan = run("adopt", configure(tmp_path, f"{listed}:2888:3888"), "--data-dir", tmp_path / "new", "--config-dir", tmp_path / "etc")
    assert f"server='{asked}:2281'" in plan

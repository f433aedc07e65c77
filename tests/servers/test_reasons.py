"""The tools name the certificate that would be rejected, and the reason why there is no quorum."""

import base64
import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from desk import SUPER, Desk, http, metric
from fixture import Ensemble, servers, wait_for

Make = Callable[..., Ensemble]
NAMES = "localhost,127.0.0.1,127.0.0.2,127.0.0.3"


def until(desk: Desk, words: list[object], *texts: str) -> None:
    def has_all() -> bool:
        print(said := desk.run(*words, code=None, env=SUPER))
        return all(text in said for text in texts)

    wait_for(f"{words} prints {texts}", has_all, 90, 0.5)


def with_quorum_tls(made: Ensemble, keys: Path, settings: str = "") -> Desk:
    """Member N has the stores N.pem and N-ca.pem, from the CA `old`."""
    desk = Desk(made)
    desk.run("cert", keys / "old", NAMES, "elsewhere")
    desk.run("cert", keys / "new", NAMES)
    for member in made.members:
        own = shutil.copy(keys / "old/localhost.pem", keys / f"{member.sid}.pem")
        trusted = shutil.copy(keys / "old/authority.pem", keys / f"{member.sid}-ca.pem")
        member.settings += f"sslQuorum=true\nssl.quorum.keyStore.location={own}\nssl.quorum.trustStore.location={trusted}\n{settings}"
    return desk


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
def test_one_trust_store_lacks_the_new_ca(ensemble: Make, tmp_path: Path, protocol: str) -> None:
    desk = with_quorum_tls(made := ensemble(start=False), tmp_path, f"ssl.quorum.enabledProtocols={protocol}\n")
    both = "".join((tmp_path / it / "authority.pem").read_text() for it in ("old", "new"))
    for sid in 1, 2:
        (tmp_path / f"{sid}-ca.pem").write_text(both)
    made.__enter__()
    shutil.copy(tmp_path / "new/localhost.pem", tmp_path / "1.pem")
    problem = "server 3 rejects the certificate of server 1 (CN=localhost, issued by CN=Ensemble authority"
    wait_for("both ends know", lambda: [metric(it, "certificate_problems") for it in made.members] == [1, 0, 1], 90, 0.5)
    assert desk.run("status", code=3, env=SUPER).count(problem) == 1
    until(desk, ["ok-to-stop", 2], "not ok to stop", problem)
    assert not any(it["may_stop"] for it in json.loads(desk.run("status", "--json", code=3).splitlines()[-1])["members"])
    assert all(problem.encode() in http(made[3], it)[1] for it in ("/api/health", "/metrics"))
    (tmp_path / "3-ca.pem").write_text(both)
    desk.run("ok-to-stop", "--wait", 2)


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
def test_an_apache_member_lacks_the_new_ca(ensemble: Make, tmp_path: Path, protocol: str) -> None:
    made = ensemble(["ringkeeper", "ringkeeper", "apache39"], start=False)
    desk = with_quorum_tls(made, tmp_path, f"ssl.quorum.enabledProtocols={protocol}\n")
    made[3].settings += "admin.enableServer=false\n"
    made.__enter__()
    shutil.copy(tmp_path / "new/localhost.pem", tmp_path / "1.pem")
    until(desk, ["status"], "server 3 rejects the certificate of server 1 (CN=localhost")
    shutil.copy(tmp_path / "old/localhost.pem", tmp_path / "1.pem")
    until(desk, ["status"], "GOOD")


def test_a_wrong_name_and_a_broken_store(ensemble: Make, tmp_path: Path) -> None:
    desk = with_quorum_tls(made := ensemble(start=False), tmp_path, "ssl.quorum.hostnameVerification=true\n")
    made.__enter__()
    assert "would reject" not in desk.run("check-config", made[1].cfg)
    shutil.copy(tmp_path / "old/elsewhere.pem", tmp_path / "1.pem")
    (tmp_path / "2.pem").write_text("half a file")
    assert "would reject this server (CN=elsewhere" in desk.run("check-config", made[1].cfg)
    until(desk, ["status"], "DEGRADED", "server 3 rejects the certificate of server 1 (CN=elsewhere", "does not name 127.",
          "server 2 cannot load the changed files of ssl.quorum.*")


def test_host_names_are_verified_once_all_members_have_passed(ensemble: Make, tmp_path: Path) -> None:
    desk = with_quorum_tls(made := ensemble(start=False), tmp_path)
    shutil.copy(tmp_path / "old/elsewhere.pem", tmp_path / "3.pem")
    made.__enter__()
    until(desk, ["status"], "GOOD", "Host names are not verified: the certificate of server 3 (CN=elsewhere")
    desk.run("ok-to-stop", "--wait", 3)
    made[3].restart()
    shutil.copy(tmp_path / "old/localhost.pem", tmp_path / "3.pem")
    wait_for("all verify", lambda: all("host names are verified from now on" in it.log.read_text() for it in made.members), 90)
    wait_for("the warning ends", lambda: "not verified" not in desk.run("status", code=None, env=SUPER), 30)
    # A restart does not suspend the verification.
    for member in made.members:
        member.stop()
    shutil.copy(tmp_path / "old/elsewhere.pem", tmp_path / "3.pem")
    made.launch()
    made.wait_serving(made.members[:2])
    until(desk, ["status"], "DEGRADED", "rejects the certificate of server 3 (CN=elsewhere")
    assert not made[3].serves()


def issue(keys: Path, name: str, ca: str, usage: str, hosts: str = NAMES) -> Path:
    """NAME.pem: a key, and a certificate with one extended key usage from the CA that `cert` has put into the directory `ca`."""
    names = ",".join(("IP:" if it[0].isdigit() else "DNS:") + it for it in hosts.split(","))
    extensions = ["basicConstraints=CA:FALSE", f"extendedKeyUsage={usage}", f"subjectAltName={names}"]
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}",
                    "-keyout", "key", "-out", "certificate", "-days", "100", "-CA", f"{ca}/authority.pem", "-CAkey", f"{ca}/authority.key",
                    *(word for it in extensions for word in ("-addext", it))], cwd=keys, check=True)
    (keys / f"{name}.pem").write_text((keys / "key").read_text() + (keys / "certificate").read_text())
    return keys / f"{name}.pem"


def test_separate_stores_for_serving_and_for_calling(ensemble: Make, tmp_path: Path) -> None:
    desk = with_quorum_tls(made := ensemble(start=False), tmp_path)
    serves, calls = issue(tmp_path, "serves", "old", "serverAuth"), issue(tmp_path, "calls", "new", "clientAuth")
    unnamed = issue(tmp_path, "unnamed", "new", "clientAuth", "elsewhere")
    for member in made.members:
        shutil.copy(serves, tmp_path / f"{member.sid}.pem")
        own = shutil.copy(unnamed, tmp_path / f"{member.sid}-calls.pem")
        member.settings += f"ssl.quorum.client.keyStore.location={own}\n"
        member.settings += f"ssl.quorum.server.trustStore.location={tmp_path}/new/authority.pem\n"
    made.__enter__()
    # The served certificates name their hosts, but verifying from now on would lock every caller out.
    until(desk, ["status"], "GOOD", "Host names are not verified", "ssl.quorum.client.keyStore of server", "(CN=unnamed")
    assert not any("host names are verified from now on" in it.log.read_text() for it in made.members)
    for member in made.members:
        shutil.copy(calls, tmp_path / f"{member.sid}-calls.pem")
    wait_for("all verify", lambda: all("host names are verified from now on" in it.log.read_text() for it in made.members), 90)
    made[3].restart()
    made.settle()
    report = desk.run("check-config", made[1].cfg)
    assert "calls with the certificate of CN=calls" in report and "would reject" not in report and "key usage" not in report
    shutil.copy(issue(tmp_path, "wrong", "new", "serverAuth"), tmp_path / "1-calls.pem")
    until(desk, ["status"], "rejects the certificate of server 1 (CN=wrong", "ssl.quorum.client.keyStore, which is not meant for this use")


def test_commands_call_with_the_client_key_store(ensemble: Make, tmp_path: Path) -> None:
    desk = Desk(made := ensemble(1, start=False))
    for ca in "old", "new":
        desk.run("cert", tmp_path / ca, NAMES)
    serves, calls = issue(tmp_path, "serves", "old", "serverAuth"), issue(tmp_path, "calls", "new", "clientAuth")
    callers = shutil.copy(tmp_path / "old/authority.pem", tmp_path / "callers.pem")
    stores = [f"ssl.keyStore.location={serves}", f"ssl.client.keyStore.location={calls}", f"ssl.server.trustStore.location={callers}"]
    made[1].settings += "\n".join([*stores, "client.portUnification=true", "ringkeeper.adminUsesClientTls=true\n"])
    made.__enter__()
    # Without a plain client port, `health` calls the admin port.
    (only_tls := tmp_path / "only-tls.cfg").write_text(made[1].cfg.read_text().replace("clientPort", "secureClientPort")
                                                       .replace("client.portUnification=true", ""))
    desk.run("health", only_tls, code=1)
    shutil.copy(tmp_path / "new/authority.pem", callers)
    wait_for("the trust store is reloaded", lambda: desk.spawn("health", only_tls).wait() == 0, 90, 0.5)
    (tmp_path / "zkCli.sh").symlink_to(servers.ringkeeper_binary())
    properties = [*stores, f"ssl.trustStore.location={tmp_path}/old/authority.pem", "client.secure=true"]
    said = subprocess.run([tmp_path / "zkCli.sh", "-server", made[1].where, "whoami"], check=True, capture_output=True, text=True,
                          env={"CLIENT_JVMFLAGS": " ".join(f"-Dzookeeper.{it}" for it in properties)})
    assert "x509: CN=calls" in said.stdout


def test_the_revocation_flag_with_a_list_of_version_1(ensemble: Make, tmp_path: Path) -> None:
    desk = Desk(made := ensemble(1, start=False))
    desk.run("cert", tmp_path / "ca", NAMES, "--client", "good", "--client", "revoked")
    (tmp_path / "index").touch()
    (tmp_path / "cnf").write_text("[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\n")
    for words in ["-revoke", "ca/revoked.pem"], ["-gencrl", "-crldays", "9", "-out", "list"]:
        subprocess.run(["openssl", "ca", "-config", "cnf", "-cert", "ca/authority.pem", "-keyfile", "ca/authority.key", *words],
                       cwd=tmp_path, check=True)
    made[1].settings += (f"client.portUnification=true\nssl.keyStore.location={tmp_path}/ca/localhost.pem\n"
                         f"ssl.trustStore.location={tmp_path}/ca/authority.pem\ncom.sun.net.ssl.checkRevocation=true\n")
    assert "checkRevocation=true cannot be honoured" in desk.run("check-config", made[1].write_configuration(), code=2)
    made[1].settings += f"ringkeeper.sslCrlFile={tmp_path}/list\n"
    made.__enter__()
    whoami = ["shell", "whoami", "--connect-timeout", 2, "--trust-store", tmp_path / "ca/authority.pem", "--key-store"]
    until(desk, [*whoami, tmp_path / "ca/good.pem"], "CN=good")
    until(desk, [*whoami, tmp_path / "ca/revoked.pem"], "is revoked")
    # The list's own signature still counts.
    first, *lines, last = (tmp_path / "list").read_text().splitlines()
    forged = bytearray(base64.b64decode("".join(lines)))
    forged[-1] ^= 1
    (tmp_path / "list").write_text(f"{first}\n{base64.encodebytes(forged).decode()}{last}\n")
    wait_for("nobody is admitted", lambda: desk.spawn(*whoami, tmp_path / "ca/good.pem").wait() != 0, 90, 0.5)


def test_rejected_handshakes_prevent_a_quorum(ensemble: Make, tmp_path: Path) -> None:
    desk = with_quorum_tls(made := ensemble(start=False), tmp_path)
    for member in made.members:
        shutil.copy(tmp_path / "new/localhost.pem", tmp_path / f"{member.sid}.pem")
        member.launch()
    assert "not signed by a trusted CA" in desk.run("check-config", made[1].cfg)
    until(desk, ["status"], "NO QUORUM", "Correct the certificate problems", "server 1 rejects the certificate of server 2")
    until(desk, ["health", made[1].cfg], "has no leader", "not signed by a trusted CA")


@pytest.mark.parametrize("first", ["root", "intermediate", "leaf"])
def test_the_earliest_expiry_in_the_chain_counts(ensemble: Make, tmp_path: Path, first: str) -> None:
    signer: list[str] = []
    for name in "root", "intermediate", "leaf":
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}", "-keyout", f"{name}.key",
                        "-out", name, "-days", "2" if name == first else "365", *signer], cwd=tmp_path, check=True)
        signer = ["-CA", name, "-CAkey", f"{name}.key"]
    (tmp_path / "chain").write_text("".join((tmp_path / it).read_text() for it in ("leaf.key", "leaf", "intermediate")))
    desk = Desk(made := ensemble(1, start=False))
    made[1].settings += f"client.portUnification=true\nssl.keyStore.location={tmp_path}/chain\nssl.trustStore.location={tmp_path}/root\n"
    made.__enter__()
    assert 86_400 < metric(made[1], "certificate_expires_in_s") <= 2 * 86_400
    assert any(it.startswith("# Warning") and f"CN={first}" in it for it in desk.run("check-config", made[1].cfg).splitlines())
    assert f'kind="expiry",text="CN={first} ('.encode() in http(made[1], "/metrics")[1]
    until(desk, ["status"], f"Certificates: CN={first} (")


def test_voters_without_data_are_named(ensemble: Make) -> None:
    desk = Desk(made := ensemble(start=False))
    made[1].launch()
    made[2].launch()
    until(desk, ["status"], "Start server 3. A new ensemble needs all voters", "servers 1 and 2 have no data")
    made[3].launch()
    made.settle()
    desk.run("shell", "create", "/app")
    made[2].stop()
    made[3].stop()
    shutil.rmtree(made[2].data)
    made[2].launch()
    until(desk, ["status"], "Bring back server 3.", "server 2 has no data")
    until(desk, ["health", made[1].cfg], "2 of 3 voters answer", "no data to vote with")


@pytest.mark.parametrize("https", ["false", "true"])
def test_health_of_a_member_without_a_plain_client_port(ensemble: Make, tmp_path: Path, https: str) -> None:
    desk = Desk(made := ensemble(start=False))
    desk.run("cert", tmp_path, "zk1")
    lines = [it for it in made[1].write_configuration().read_text().splitlines() if not it.startswith("clientPort")]
    lines += [f"secureClientPort={made[1].client_port}", f"ringkeeper.adminUsesClientTls={https}",
              f"ssl.keyStore.location={tmp_path}/zk1.pem", f"ssl.trustStore.location={tmp_path}/authority.pem"]
    (cfg := tmp_path / "zoo.cfg").write_text("\n".join(lines))
    made[1].launch(words=[servers.ringkeeper_binary(), "serve", cfg])
    until(desk, ["health", cfg], "server 1 has no leader: 1 of 3 voters answer")
    made[2].launch()
    made[3].launch()
    assert "serving" in desk.run("health", "--wait", 90, cfg)

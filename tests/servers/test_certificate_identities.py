"""Certificates without a subject are different users, on the client port, on the admin port and in the audit log."""

import base64
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

from desk import Desk
from fixture import Ensemble, wait_for

ANN = "2.5.29.17=URI:spiffe://example.org/ann"


def issue(keys: Path, name: str, alternative_name: str) -> Path:
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/", "-keyout", f"{name}.key",
                    "-out", f"{name}.crt", "-CA", "authority.pem", "-CAkey", "authority.key", "-addext", "basicConstraints=CA:FALSE",
                    "-addext", f"subjectAltName=critical,{alternative_name}"], cwd=keys, check=True)
    (store := keys / f"{name}.pem").write_text((keys / f"{name}.key").read_text() + (keys / f"{name}.crt").read_text())
    return store


def test_alternative_names_tell_holders_apart(ensemble: Callable[..., Ensemble], tmp_path: Path) -> None:
    desk, keys = Desk(made := ensemble(1, start=False)), tmp_path / "keys"
    desk.run("cert", keys, "localhost,127.0.0.1")
    ann, bob = (issue(keys, name, f"URI:spiffe://example.org/{name}") for name in ("ann", "bob"))
    nameless = issue(keys, "nameless", "RID:1.2.3.4")
    made[1].settings += (f"client.portUnification=true\nssl.keyStore.location={keys}/localhost.pem\naudit.enable=true\n"
                         f"ssl.trustStore.location={keys}/authority.pem\nringkeeper.adminUsesClientTls=true\n")
    made.__enter__()

    def shell(store: Path, *words: str, code: int | None = 0) -> str:
        return desk.run("shell", "--key-store", store, "--trust-store", keys / "authority.pem", *words, code=code)

    def over_http(store: Path) -> str:
        context = ssl.create_default_context(cafile=keys / "authority.pem")
        context.load_cert_chain(store)
        request = urllib.request.Request(f"https://{made[1].admin}/api/node?path=/secret", headers={"Authorization": "x509"})
        try:
            return urllib.request.urlopen(request, context=context).read().decode()
        except urllib.error.HTTPError as error:
            return f"refused with {error.code}"

    assert ANN in shell(ann, "whoami")
    assert "x509" not in shell(nameless, "whoami")
    shell(ann, "create", "/secret", "protected-value", "--acl", f"x509:{ANN}:cdrwa", "--acl", "x509::r")
    assert "protected-value" in shell(ann, "get", "/secret")
    assert base64.b64encode(b"protected-value").decode() in over_http(ann)
    for other in bob, nameless:
        assert "RK8006" in shell(other, "get", "/secret", code=None)
        assert over_http(other) in ("refused with 401", "refused with 403")
    audit = made[1].data / "zookeeper_audit.log"
    wait_for("the create is audited", lambda: any("operation=create" in it and ANN in it.partition("operation=")[0]
                                                  for it in audit.read_text().splitlines()), 30)

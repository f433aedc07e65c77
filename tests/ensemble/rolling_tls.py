#!/usr/bin/env python3
"""An ensemble with the TLS setup of ZooKeeper 3.10 becomes ringkeeper member by member, and goes back.

    RINGKEEPER_APACHE_CLASSPATH=... tests/ensemble/rolling_tls.py

The server lines name the TLS ports. Each certificate has one purpose, and those for serving and for calling come from different CAs.
Each kind of leader commits a reconfiguration, which must leave all TLS ports open. The other checks are those of rolling.py.
"""

import ssl
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402

if __name__ == "__main__":
    servers.use_venv()

import cluster as ensemble  # noqa: E402
from audience import Audience  # noqa: E402
from kazoo.client import KazooClient  # noqa: E402
from member import Member, expect, wait_for  # noqa: E402
from rolling import roll  # noqa: E402

NEW_KEY = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
SETTINGS = ("sslQuorum=true\nreconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n"
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n")


class TlsMember(Member):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.secure_port = servers.unused_ports(1)[0]

    def line(self, quorum_port=None):
        return f"{super().line(quorum_port).strip()};{self.where};{self.host}:{self.secure_port}\n"


class TlsCluster(ensemble.Cluster):
    member_class = TlsMember


def make_stores(folder):
    """Returns the lines of zoo.cfg that name the stores."""
    def openssl(words):
        subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True)

    def issue(name, ca, purpose):
        openssl(f"{NEW_KEY} -subj /CN={name} -CA {ca}-ca.pem -CAkey {ca}-ca.key -keyout key -out crt -addext basicConstraints=CA:false "
                f"-addext extendedKeyUsage={purpose}Auth -addext subjectAltName=DNS:localhost,IP:127.0.0.1")
        (folder / f"{name}.pem").write_text((folder / "key").read_text() + (folder / "crt").read_text())

    for purpose in "server", "client":
        openssl(f"{NEW_KEY} -subj /CN={purpose}-ca -keyout {purpose}-ca.key -out {purpose}-ca.pem")
        issue(purpose, purpose, purpose)
    issue("stranger", "server", "client")
    stores = {"keyStore": "server", "client.keyStore": "client", "trustStore": "server-ca", "server.trustStore": "client-ca"}
    return "".join(f"{prefix}.{store}.location={folder}/{name}.pem\n" for prefix in ("ssl", "ssl.quorum") for store, name in stores.items())


def serves(member, caller):
    context = ssl.create_default_context(cafile=member.cluster.directory / "server-ca.pem")
    context.load_cert_chain(member.cluster.directory / f"{caller}.pem")
    return servers.four_letter_word(member.secure_port, "ruok", 30, member.host, context) == b"imok"


def reconfigure_and_check(cluster):
    """Adds an observer that never starts, and removes it again."""
    client = KazooClient(cluster.leader().where, timeout=60)
    client.start(60)
    observer = "server.9=127.0.0.1:{}:{}:observer;127.0.0.1:{};127.0.0.1:{}".format(*servers.unused_ports(4))
    expect(observer in client.reconfig(observer, None, None)[0].decode(), "the observer's line has changed")
    text = client.reconfig(None, "9", None)[0].decode()
    client.stop()
    for member in cluster.members:
        expect(f";{member.where};{member.host}:{member.secure_port}\n" in text, f"the list has lost the TLS port of {member}: {text}")
        wait_for(f"{member} serves TLS", lambda member=member: serves(member, "client"), 60)
        expect(not serves(member, "stranger"), f"{member} admits a caller from the servers' CA")


def main():
    if not servers.OTHER_APACHE:
        sys.exit("set RINGKEEPER_APACHE_CLASSPATH to the jars of ZooKeeper 3.10")
    servers.exit_on_signal()
    ensemble.limit_seconds(600)
    cluster = TlsCluster(["apache39"] * 3, init=30, settings=SETTINGS)
    cluster.settings += make_stores(cluster.directory)
    with cluster:
        with cluster.leader().connect() as client:
            client.load("/data", 5000)
        audience = Audience(cluster, seed=1)
        for kind in "ringkeeper", "apache39":
            reconfigure_and_check(cluster)
            roll(cluster, [kind] * 3, "convert", audience)
        reconfigure_and_check(cluster)
        print(f"rolling-tls: there and back; {audience.judge()}")


if __name__ == "__main__":
    main()

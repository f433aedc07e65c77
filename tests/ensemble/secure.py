#!/usr/bin/env python3
"""A live ensemble goes from plain connections between its members to TLS, one server at a time, and no client notices.

    tests/ensemble/secure.py rk,rk,a39 [--observers a39]

The steps are Apache's own: every member takes both, then speaks TLS itself, then takes nothing else. Meanwhile sessions write and read,
and others hold an ephemeral and a watch each; none may be lost. In the end a member comes back with a certificate that does not name it: it
is kept out with a reason in the log, until its file holds the right one again, without a restart. Strangers that begin a handshake and never end
it keep no member out.
Ends with a line `secure: ...; N s`.
"""

import argparse
import random
import shutil
import socket
import ssl
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402

if __name__ == "__main__":
    servers.use_venv()

import cluster as ensemble  # noqa: E402
from audience import Audience  # noqa: E402
from cluster import kinds, wait_for  # noqa: E402
from member import expect  # noqa: E402

CERTIFICATES = Path(__file__).resolve().parent.parent / "certificates"
STEPS = {
    "both, plain to others": "portUnification=true\n",
    "both, TLS to others": "portUnification=true\nsslQuorum=true\n",
    "TLS alone": "sslQuorum=true\n",
}


def keys(member):
    """Lines of zoo.cfg: its own key, and certificates that must name hosts. Apache compares names only without its FIPS mode."""
    return (f"ssl.quorum.keyStore.location={member.directory}/key.p12\nssl.quorum.keyStore.password=secret\n"
            f"ssl.quorum.trustStore.location={CERTIFICATES}/trust.jks\nssl.quorum.trustStore.password=secret\n"
            "fips-mode=false\nsslQuorumReloadCertFiles=true\n")


def speaks_tls(member):
    """Whether a member's port for elections shows its certificate to one who has a good one."""
    context = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
    context.load_cert_chain(CERTIFICATES / "server.pem")
    try:
        with socket.create_connection((member.host, member.election_port), 30) as link:
            context.wrap_socket(link, server_hostname="localhost").close()
        return True
    except OSError:
        return False


def refuses_plain(member):
    """Whether it hangs up on the first words of a member that does not speak TLS."""
    with socket.create_connection((member.host, member.election_port), 5) as link:
        try:
            link.sendall(b"\xff" * 6 + bytes(2))
            return link.recv(1) == b""
        except TimeoutError:
            return False
        except OSError:
            return True


def switch(cluster, step, audience):
    """Restarts every member with the settings of a step, the leader last."""
    begun = time.monotonic()
    for member in sorted(cluster.members, key=lambda member: member.mode == "leader"):
        member.settings = keys(member) + STEPS[step]
        audience.restart(member)
    cluster.settle()
    for member in cluster.members:
        expect(speaks_tls(member), f"{member} does not speak TLS: {step}")
        expect(step != "TLS alone" or refuses_plain(member), f"{member} still takes plain connections")
    print(f"  {step}: {time.monotonic() - begun:.1f} s", flush=True)


def keep_out(cluster):
    """A member whose certificate is trusted but names no host, until it has another."""
    member = next(member for member in cluster.members if member.kind == "ringkeeper" and member.mode != "leader")
    others = [other for other in cluster.members if other is not member]
    member.stop()
    shutil.copy(CERTIFICATES / "alone.jks", member.directory / "key.p12")
    member.launch()
    wait_for("somebody says why it is refused", lambda: "received fatal alert: CertificateUnknown" in member.words  # so Apache says
             or any("does not name 127.0.0.1" in other.words for other in others if other.kind == "ringkeeper"), 20)
    expect(not member.status(), f"{member} serves with a key that does not name it")
    cluster.wait_serving(others)
    shutil.copy(CERTIFICATES / "server.p12", member.directory / "key.p12")
    cluster.wait_serving(cluster.members, 30)


def besiege(cluster):
    """Half handshakes at every port for members, from a member's own address; then the leader is killed, and a new one must be found."""
    strangers = []
    for number in range(150):
        for member in cluster.members:
            if member.kind == "ringkeeper":
                link = socket.create_connection((member.host, (member.election_port, member.quorum_port)[number % 2]), 30)
                link.sendall((b"", b"\x16\x03\x01\x00\x50half", b"\x16")[number % 3])
                strangers.append(link)
    leader = cluster.leader()
    begun = time.monotonic()
    leader.kill()
    cluster.leader(20)
    took = time.monotonic() - begun
    leader.launch()
    cluster.wait_serving(cluster.members, 40)
    for link in strangers:
        link.close()
    return took


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("voters", type=kinds)
    parser.add_argument("--observers", type=kinds, default=[])
    parser.add_argument("--sessions", type=int, default=30)
    parser.add_argument("--clients", type=int, default=4, help="kazoo clients under load")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    servers.exit_on_signal()
    ensemble.limit_seconds(400)
    started = time.monotonic()
    with ensemble.Cluster(options.voters, options.observers, tick=1000) as cluster:
        for member in cluster.members:
            shutil.copy(CERTIFICATES / "server.p12", member.directory / "key.p12")
        audience = Audience(cluster, options.seed, options.sessions, options.clients)
        for step in STEPS:
            switch(cluster, step, audience)
        keep_out(cluster)
        took = besiege(cluster)
        told = audience.judge()
    print(f"secure: {'+'.join(options.voters + options.observers)} from plain to TLS, a new leader {1000 * took:.0f} ms after a kill among strangers; "
          f"{told}; {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()

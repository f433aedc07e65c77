"""More clients than a server can take: deploy/manual/storms.md."""

import contextlib
import socket
import ssl
import subprocess

import pytest
from desk import Desk, metric
from fixture import servers, wait_for


def secure(ensemble, key="rsa:2048"):
    """Gives each member a TLS port. Returns the certificate's file."""
    private, public, both = (ensemble.directory / name for name in ("key.pem", "certificate.pem", "both.pem"))
    subprocess.run(["openssl", "req", "-x509", "-newkey", key, "-nodes", "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1",
                    "-keyout", private, "-out", public], check=True, capture_output=True)
    both.write_text(private.read_text() + public.read_text())
    for member, port in zip(ensemble.members, servers.unused_ports(len(ensemble.members)), strict=True):
        member.secure = ("127.0.0.1", port)
        member.settings += (f"secureClientPort={port}\nserverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
                            f"ssl.keyStore.location={both}\nssl.trustStore.location={public}\nssl.clientAuth=none\nmaxClientCnxns=0\n")
    return public


def shakes_hands(member, certificate):
    with contextlib.suppress(ConnectionError, ssl.SSLEOFError), socket.create_connection(member.secure, 30) as plain:
        ssl.create_default_context(cafile=certificate).wrap_socket(plain, server_hostname="127.0.0.1").close()
        return True
    return False


def test_the_limit_of_handshakes_refuses_and_counts(ensemble):
    Desk(one := ensemble(1, start=False, settings="netty.server.outstandingHandshake.limit=2\n"))
    certificate = secure(one)
    with one, contextlib.ExitStack() as stalled:
        for _ in range(6):
            with contextlib.suppress(ConnectionError):
                stalled.enter_context(socket.create_connection(one[1].secure))
        wait_for("one more is refused", lambda: not shakes_hands(one[1], certificate), 30)
        wait_for("that counts", lambda: metric(one[1], "tls_handshake_exceeded"), 30)
        stalled.close()
        wait_for("there is room again", lambda: shakes_hands(one[1], certificate), 30)


def test_a_member_without_a_leader_drops_handshakes_if_told_to(ensemble):
    three = ensemble(3, start=False, settings="netty.server.earlyDropSecureConnectionHandshakes=true\n")
    certificate = secure(three)
    with three:
        assert shakes_hands(three[1], certificate)
        three[2].stop()
        three[3].stop()
        wait_for("it drops them", lambda: not shakes_hands(three[1], certificate), 60)
        assert three[1].running


def test_a_server_without_descriptors_refuses_sessions_and_answers_its_operator(ensemble):
    desk = Desk(one := ensemble(1, start=False, settings="maxClientCnxns=0\nringkeeper.shards=1\n"))
    with one, contextlib.ExitStack() as sessions:
        one[1].restart(before=["prlimit", "--nofile=400"])
        first = sessions.enter_context(one[1].connect(40_000))
        with pytest.raises(ConnectionError):
            for _ in range(400):
                (client := one[1].connect(40_000, connect=False)).connect(one[1].address, retry=False)
                sessions.enter_context(client)
        assert one[1].status() and first.exists("/")
        assert "standalone" in desk.run("status", code=None)
        assert "RK4002" in one[1].words

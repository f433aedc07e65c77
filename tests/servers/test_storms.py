"""More clients than a server can take: deploy/manual/storms.md."""

import contextlib
import socket
import ssl
import subprocess
import time

import pytest
import wire
from desk import Desk, metric
from fixture import servers, wait_for

CONNECT = wire.frame(wire.connect_request(40_000))
SCRAPE = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"
PROXY = "127.0.0.9"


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


def hello():
    """The first bytes of a TLS client."""
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


def call(address, said):
    link = socket.create_connection(address, 120, (PROXY, 0))
    link.sendall(said)
    return link


def is_answered(link):
    with contextlib.suppress(ConnectionError):
        return bool(link.recv(4096))
    return False


def test_clients_wait_as_long_as_they_like_and_only_those_that_give_up_count(ensemble):
    desk = Desk(one := ensemble(1, start=False, settings="ringkeeper.shards=1\nnio.sessionlessCnxnTimeout=600000\n"))
    secure(one, "rsa:4096")
    with one, contextlib.ExitStack() as stack:
        def long_line():
            one[1].pause()
            links = [stack.enter_context(call(one[1].secure, hello())) for _ in range(400)]
            one[1].resume()
            links[-1].recv(1, socket.MSG_PEEK)
            one[1].pause()
            time.sleep(2.5)  # A longer overload is a storm.
            return links

        patient = long_line()
        one[1].resume()
        assert all(map(is_answered, patient))
        assert metric(one[1], "tls_handshake_exceeded") == 0

        def a_storm_is_reported():
            stack.close()
            for link in long_line()[::2]:
                link.close()
            one[1].resume()
            return "refused or abandoned" in desk.run("status", code=None)

        wait_for("a storm is reported", a_storm_is_reported, 120)
        assert "RK4025" in one[1].words


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("limit", ["maxClientCnxns=24", "maxCnxns=24", "descriptors"])
def test_closed_connections_hold_no_place(ensemble, limit, shards):
    Desk(one := ensemble(1, start=False, settings=f"ringkeeper.shards={shards}\nforceSync=no\n"))
    secure(one)
    server = one[1]
    server.settings += "" if limit == "descriptors" else f"{limit}\n"
    plain, tls = (server.address, CONNECT), (server.secure, hello())
    word = b"ruok" if limit == "descriptors" else b"mntr"  # A late answer needs no place, but a descriptor.
    with one, contextlib.ExitStack() as stack:
        if limit == "descriptors":
            server.restart(before=["prlimit", "--nofile=340"])
        for abandoned in (server.address, b""), (server.secure, b""), tls, plain, (server.address, word):
            server.pause()
            waiting = []
            stack.close()  # The server has admitted these, and has not seen them end.
            for live in [plain, tls] * 10:
                for _ in range(10):
                    call(*abandoned).close()
                waiting.append(stack.enter_context(call(*live)))
            netcat = stack.enter_context(call(server.address, b"ruok"))
            netcat.shutdown(socket.SHUT_WR)
            server.resume()
            assert all(map(is_answered, waiting)), abandoned
            assert netcat.recv(4) == b"imok"
        assert metric(server, "connection_rejected") == 0


@pytest.mark.parametrize("limit", ["maxClientCnxns", "maxCnxns"])
def test_each_refusal_counts_and_status_names_the_address(ensemble, limit):
    desk = Desk(one := ensemble(1, start=False, settings=f"{limit}=8\n"))
    with one:
        with contextlib.ExitStack() as leaked:
            answered = [is_answered(leaked.enter_context(call(one[1].address, CONNECT))) for _ in range(8)]
            answered += [is_answered(leaked.enter_context(call(one[1].address, b""))) for _ in range(3)]
        assert answered == [True] * 8 + [False] * 3
        assert metric(one[1], "connection_rejected") == 3
        wait_for("status names it", lambda: f"from {PROXY}: {limit}" in desk.run("status", code=None), 30)


@pytest.mark.parametrize("closes_its_side", [False, True])
def test_abandoned_scrapes_hold_no_place(ensemble, closes_its_side):
    Desk(one := ensemble(1, start=False))
    host, port = one[1].admin.split(":")
    admin = (host, int(port))
    with one:
        one[1].pause()
        first = call(admin, SCRAPE)
        for _ in range(100):
            call(admin, SCRAPE).close()
        with first, call(admin, SCRAPE) as last:
            if closes_its_side:
                last.shutdown(socket.SHUT_WR)
            one[1].resume()
            assert first.recv(12) == last.recv(12) == b"HTTP/1.1 200"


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
        assert metric(one[1], "connection_rejected")
        assert "RK4002" in one[1].words

"""Attacks by TLS, where the operator takes it at the port for clients (client.portUnification)."""

import functools
import socket
import ssl
from pathlib import Path

from attack import attack
from caller import at_once, connect, hold, sources, turned_away, until

CERTIFICATES = Path(__file__).resolve().parent.parent / "certificates"
SECURE = (f"client.portUnification=true\nssl.keyStore.location={CERTIFICATES}/server.p12\nssl.keyStore.password=secret\n"
          f"ssl.trustStore.location={CERTIFICATES}/trust.p12\nssl.trustStore.password=secret\nssl.clientAuth=want\n")
attack = functools.partial(attack, "known", settings=SECURE)


def trusting():
    """What a client believes, made anew so that no handshake is a short one."""
    context = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
    context.load_cert_chain(CERTIFICATES / "rsa.pem")
    return context


def hello():
    """The first bytes of a client that speaks TLS."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    link = trusting().wrap_bio(incoming, outgoing, server_hostname="localhost")
    try:
        link.do_handshake()
    except ssl.SSLWantReadError:
        return outgoing.read()


@attack(heavy=True)
def half_tls_handshakes(place, seconds):
    """Three thousand connections that begin a TLS handshake: half a hello, a whole one, or one that is said to be very long."""
    greeting = hello()
    # A handshake message of 64 kB, of which only the end is missing.
    long = b"".join(b"\x16\x03\x01\x40\x00" + part for part in (b"\x01\x00\xff\xff" + bytes(16380), *[bytes(16384)] * 2))
    links = []
    for number, source in enumerate(sources(3000)):
        with turned_away:
            link = connect(place.ports[0], source)
            links.append(link)
            link.sendall((greeting[:100], greeting, long)[number % 3])
    hold(seconds)


@attack(heavy=True)
def flood_of_tls_handshakes(place, seconds):
    """Clients that do nothing but TLS handshakes, each with a certificate to be verified."""
    def shake():
        context = trusting()
        for _, source in zip(until(seconds), sources(100_000)):
            with turned_away, connect(place.ports[0], source) as link, context.wrap_socket(link, server_hostname="localhost") as secure:
                secure.sendall(b"srvr")
                secure.recv(100)

    at_once([shake] * 4)


@attack()
def garbage_in_tls(place, seconds):
    """Records of every kind with anything in them, before a handshake, in the middle of one, and in an open session."""
    greeting = hello()
    records = [bytes((kind, 3, version, 0, length)) + bytes(length) for kind in (20, 21, 22, 23, 24, 255) for version in (1, 3, 4) for length in (0, 1, 50)]
    for _, source in zip(until(seconds), sources(100_000)):
        with turned_away, connect(place.ports[0], source, patience=1.0) as link:
            for record in records:
                link.sendall(record)
        with turned_away, connect(place.ports[0], source, patience=1.0) as link:
            link.sendall(greeting)
            link.recv(1 << 16)
            link.sendall(b"".join(records))
            link.recv(1 << 16)
        with turned_away, connect(place.ports[0], source, patience=1.0) as link:
            secure = trusting().wrap_socket(link, server_hostname="localhost")
            raw = socket.socket(fileno=secure.detach())
            raw.sendall(b"".join(records))
            raw.close()

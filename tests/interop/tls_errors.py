"""Ways to get TLS wrong, and what the client sees then: an alert, or a connection that is closed. Part of secure.py."""

import contextlib
import re
import socket
import ssl
import subprocess

import servers

CERTIFICATES = servers.REPOSITORY / "tests/certificates"
VERSIONS = OLD, NEW = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


def context(name, version):
    """Python's TLS with one certificate, or none, and one protocol."""
    made = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
    made.minimum_version = made.maximum_version = version
    if name:
        made.load_cert_chain(CERTIFICATES / f"{name}.pem")
    return made


class Caller:
    """A client that asks `ruok`. `changes` are functions that spoil what it sends: its `hello`, its `proof` and its `request`."""

    def __init__(self, port, version, name="client", **changes):
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context(name, version).wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")
        self.changes = [changes.get(step, bytes) for step in ("hello", "proof", "request")]
        self.link = socket.create_connection(("127.0.0.1", port), 60)
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
        self.send()

    def send(self):
        if records := self.outgoing.read():
            # A server that has closed may have said why before.
            with contextlib.suppress(ConnectionError):
                self.link.sendall(self.changes.pop(0)(records))

    def complete(self, action):
        while True:
            try:
                return action()
            except ssl.SSLWantReadError:
                self.send()
                if not (records := self.link.recv(65536)):
                    raise ConnectionError from None
                self.incoming.write(records)

    def sees(self):
        with self.link:
            try:
                self.complete(self.tls.do_handshake)
                self.send()
                self.tls.write(b"ruok")
                return self.complete(self.tls.read).decode() or "closed"
            except (ConnectionError, ssl.SSLZeroReturnError):
                return "closed"
            except ssl.SSLError as error:
                # The end of the connection must follow.
                with contextlib.suppress(ConnectionError):
                    while self.link.recv(65536):
                        pass
                return re.sub(r".*_ALERT_", "alert ", error.reason).lower()


def damaged(records):
    return records[:-1] + bytes([records[-1] ^ 1])


def half(records):
    return records[:len(records) // 2]


def unknown_ciphers(hello):
    start = 44 + hello[43] + 2  # behind the session's id and the list's length
    size = int.from_bytes(hello[start - 2:start], "big")
    return hello[:start] + b"\x0a" * size + hello[start + size:]


HELLOS = {
    "only TLS 1.1": lambda hello: hello[:9] + b"\3\2" + hello[11:],
    "garbage": lambda _: b"GET / HTTP/1.0\r\n\r\n",
    "garbage in a hello": lambda hello: hello[:11] + b"\xff" * (len(hello) - 11),
    "unknown message": lambda hello: hello[:5] + b"\x63" + hello[6:],
    "data before a hello": lambda _: b"\x17\3\3\0\4ruok",
    "record too long": lambda _: b"\x16\3\3\x50\0" + bytes(0x5000),
}


def renegotiation(port):
    """Python cannot ask for a second handshake. OpenSSL's own client does when it reads an R."""
    command = ["openssl", "s_client", "-brief", "-tls1_2", "-cert", CERTIFICATES / "client.pem", "-connect", f"127.0.0.1:{port}"]
    with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          preexec_fn=servers.die_with_parent) as client:
        client.stdin.write(b"R\n")
        if b"RENEGOTIATING\n" not in client.stdout:
            return "no first handshake"
        with contextlib.suppress(BrokenPipeError):
            client.stdin.write(b"ruok")
        said = client.stdout.read().decode()
    found = re.search(r"imok|no renegotiation|alert [a-z ]+", said)
    return found[0] if found else said


def errors(port):
    """For a server that speaks both protocols and needs a certificate."""
    silent = Caller(port, NEW, hello=half)
    for what, change in HELLOS.items():
        yield what, Caller(port, OLD, hello=change).sees()
    yield "renegotiation", renegotiation(port)
    for version in VERSIONS:
        for what, name in (("no certificate", None), ("wrong CA", "stranger"), ("expired", "expired")):
            yield f"{version.name} {what}", Caller(port, version, name).sees()
        yield f"{version.name} no common cipher", Caller(port, version, hello=unknown_ciphers).sees()
        yield f"{version.name} damaged handshake", Caller(port, version, proof=damaged).sees()
        yield f"{version.name} damaged record", Caller(port, version, request=damaged).sees()
        for what, change in (("half a hello", half), ("a hello", bytes)):
            caller = Caller(port, version, hello=change)
            caller.link.shutdown(socket.SHUT_WR)
            yield f"{version.name} leaves after {what}", caller.sees()
        yield f"{version.name} nothing wrong", Caller(port, version).sees()
    yield "silent after half a hello", silent.sees()

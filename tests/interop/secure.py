#!/usr/bin/env python3
"""Clients that speak TLS, against Apache ZooKeeper 3.9 and ringkeeper with the same zoo.cfg and the same stores.

    tests/interop/secure.py [--reference apache39] [--candidate ringkeeper] [-v]

Each kind of store serves in turn (JKS, PKCS12, PEM), and each way to ask for certificates. Who is let in, by which protocol, and as whom:
Python's own TLS asks that with every certificate in tests/certificates. Then the Java client 3.9 with its three kinds of store, and kazoo.
The first server also meets the C client and the errors of tls_errors.py. Every answer is compared; the last line is for machines:

    secure: N passed, M failed
"""

import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))

import c_secure  # noqa: E402
import comparison  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from client import Connection  # noqa: E402
from tls_errors import CERTIFICATES, NEW, OLD, VERSIONS, Caller, context, errors  # noqa: E402

CLIENTS = (None, "client", "rsa", "old", "alone", "expired", "stranger", "revoked")
COMMON = """tickTime=2000
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=*
serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
X509AuthenticationProvider.superUser=CN=rsa,O=Tests
ssl.keyStore.password=secret
ssl.trustStore.password=secret
"""
# Each is served by both; what differs is the stores, who is asked for a certificate, and the protocols.
SERVED = {
    "jks": "ssl.keyStore.location={c}/server.jks\nssl.trustStore.location={c}/trust.jks\nssl.enabledProtocols=TLSv1.2,TLSv1.3\n",
    "pkcs12": "ssl.keyStore.location={c}/server.p12\nssl.trustStore.location={c}/trust.p12\nssl.clientAuth=want\n"
              "ssl.enabledProtocols=TLSv1.3\n",
    "pem": "ssl.keyStore.location={c}/sealed-old.pem\nssl.trustStore.location={c}/authority.pem\nclient.portUnification=true\n"
           "ssl.enabledProtocols=TLSv1.3\n",
    "none": "ssl.keyStore.location={c}/server.p12\nssl.trustStore.location={c}/trust.p12\nssl.clientAuth=none\nssl.enabledProtocols=TLSv1.2\n",
}
NOT_SPOKEN = {"pkcs12": OLD, "none": NEW}
EXPECTED = {
    "TLSv1_2 nothing wrong": "imok",
    "TLSv1_3 nothing wrong": "imok",
    **c_secure.let_in("jks client", r"x509:CN=client,O=Tests\, Inc.,C=DE"),
    **c_secure.refused("jks stranger", "connection loss"),
    **c_secure.refused("jks expired", "connection loss"),
}


def identity(port, name, version):
    """As whom a client is known that shows this certificate; `refused` if it is not let in."""
    try:
        with socket.create_connection(("127.0.0.1", port), 60) as plain, \
                context(name, version).wrap_socket(plain, server_hostname="localhost") as link:
            session = Connection(link)
            session.handshake(40000)
            found = session.identities()
            session.push((wire.CLOSE_SESSION, b""))
            # The words count connections and sessions, so this one must be over.
            with contextlib.suppress(OSError):
                while link.recv(65536):
                    pass
            return found
    except (OSError, ConnectionError):
        return "refused"


def identities(secure, plain, kind):
    """One line for each certificate and protocol."""
    for version in VERSIONS:
        for name in CLIENTS:
            yield f"{kind} {version.name} {name}", identity(secure, name, version)
    yield f"{kind} plain client at the port for TLS", servers.four_letter_word(secure, "srvr")
    yield f"{kind} TLS at the plain port", identity(plain, "client", NEW)
    yield f"{kind} plain client at the plain port", b"Mode: standalone" in servers.four_letter_word(plain, "srvr", 60)


def words(secure, plain, kind):
    """What the words say of clients at either port."""
    def ask(port, word, wrap):
        with socket.create_connection(("127.0.0.1", port), 60) as link:
            if wrap:
                link = context("client", NEW).wrap_socket(link, server_hostname="localhost")
            link.sendall(word)
            text = b""
            while chunk := link.recv(65536):
                text += chunk
            return text.decode()
    with socket.create_connection(("127.0.0.1", secure), 60) as socket_, \
            context("client", NEW).wrap_socket(socket_, server_hostname="localhost") as link:
        Connection(link).handshake(40000)
        for name, port, wrap in (("TLS", secure, True), ("plain", plain, False)):
            yield f"{kind} cons by {name}: sessions", ask(port, b"cons", wrap).count("sid=0x")
            yield f"{kind} stat by {name}: clients", ask(port, b"stat", wrap).count("queued=")
            yield f"{kind} conf by {name}", f"\nsecureClientPort={secure}\n" in ask(port, b"conf", wrap)


def java(secure, _, kind):
    """zkCli 3.9 with the same kind of store as the server's."""
    end = {"jks": "jks", "pkcs12": "p12", "pem": "pem"}[kind]
    trust = "authority.pem" if kind == "pem" else f"trust.{end}"
    password = "" if kind == "pem" else "secret"
    settings = {"client.secure": "true", "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
                "ssl.keyStore.location": CERTIFICATES / f"client.{end}", "ssl.keyStore.password": password,
                "ssl.trustStore.location": CERTIFICATES / trust, "ssl.trustStore.password": password}
    command = [*servers.JAVA_CLIENT, *(f"-Dzookeeper.{key}={value}" for key, value in settings.items()),
               "-cp", servers.classpath("apache39"), "org.apache.zookeeper.ZooKeeperMain", "-server", f"localhost:{secure}"]
    script = ("whoami\ncreate /java data\ncreate /java/mine secret\nsetAcl /java/mine auth::cdrwa\ngetAcl /java/mine\n"
              "setAcl /java x509:CN=other:r\nget /java\nget /java/mine\nsetAcl /java x509:nobody:r\nls /\n")
    done = subprocess.run(command, input=script, capture_output=True, text=True, timeout=180, preexec_fn=servers.die_with_parent)
    lines = [line for line in (done.stdout + done.stderr).splitlines() if line and not line.startswith(("20", "WATCHER", "SLF4J", "JLine", "WatchedEvent", "Connecting"))]
    # Java has no order for the identities that whoami lists.
    for number, line in enumerate(sorted(lines)):
        yield f"{kind} zkCli line {number + 1}", line


def kazoo(secure, _, kind):
    """kazoo's own way to TLS."""
    from kazoo.client import KazooClient
    from kazoo.security import make_acl
    client = KazooClient(hosts=f"localhost:{secure}", timeout=40, use_ssl=True, ca=str(CERTIFICATES / "authority.pem"),
                         certfile=str(CERTIFICATES / "client.pem"), keyfile=str(CERTIFICATES / "client.pem"))
    client.start(60)
    try:
        yield f"{kind} kazoo creates", client.create("/kazoo", b"x" * 500_000, acl=[make_acl("auth", "", all=True)])
        yield f"{kind} kazoo reads", len(client.get("/kazoo")[0])
        yield f"{kind} kazoo's ACL", str(client.get_acls("/kazoo")[0])
    finally:
        client.stop()
        client.close()


def answers(target, kind, program):
    """All that is asked of one server: what, and the answer."""
    secure = servers.unused_ports(1)[0]
    config = COMMON + f"secureClientPort={secure}\nsecureClientPortAddress=127.0.0.1\n" + SERVED[kind].format(c=CERTIFICATES)
    parts = [identities] if kind == "none" else [identities, words, java, kazoo]
    with servers.Server(target, config, name=f"secure-{kind}") as server:
        # Apache opens this port after the other.
        while identity(secure, "client", OLD if kind == "none" else NEW) == "refused":
            time.sleep(0.1)
        found = {what: answer for part in parts for what, answer in part(secure, server.port, kind)}
        if kind == "jks":
            for name in ("client", "stranger", "expired"):
                own = CERTIFICATES / f"{name}.pem"
                found |= program.answers(f"{kind} {name}", secure, "tls", f"{CERTIFICATES}/authority.pem,{own},{own},none")
            found.update(errors(secure))
        if kind in NOT_SPOKEN:
            found[f"{NOT_SPOKEN[kind].name} no common protocol"] = Caller(secure, NOT_SPOKEN[kind]).sees()
        return found


def main():
    both = comparison.Comparison(comparison.parser(__doc__).parse_args())
    comparison.prepare(15, "csecure")
    program = c_secure.Program()
    for kind in SERVED:
        began = time.monotonic()
        both.ask(answers, kind, program)
        print(f"{kind}: {time.monotonic() - began:.0f} s", flush=True)
    both.expect(EXPECTED)
    return both.verdict("secure", at_least=150)


if __name__ == "__main__":
    sys.exit(main())

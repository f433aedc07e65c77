"""The HTTP ports themselves: where they listen, TLS, who is trusted, and callers that misbehave."""

import contextlib
import http.client
import os
import socket
import ssl

from kazoo.security import make_acl
from lib import servers
from rig import APACHES_RULE, CERTIFICATES, NO_RATE_LIMIT, PATIENCE, PROVIDER, STORES, Server, ask, until

NOTHING = b'{"percentage": 0}'


def tls(holder=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(CERTIFICATES / "authority.pem")
    if holder:
        context.load_cert_chain(CERTIFICATES / f"{holder}.pem")
    return context


def admitted(port):
    """Who gets the metrics there."""
    found = []
    for name, context in ("plain", None), ("anonymous", tls()), ("client", tls("client")), ("stranger", tls("stranger")):
        with contextlib.suppress(OSError, http.client.HTTPException):
            assert b"znode_count 5" in ask(port, "/metrics", tls=context).body
            found.append(name)
    return found


def call(port, said, source="127.0.0.1"):
    """Says something and reads nothing."""
    link = socket.socket()
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    link.settimeout(PATIENCE)
    link.bind((source, 0))
    link.connect(("127.0.0.1", port))
    link.sendall(said)
    return link


def is_held(link):
    """Whether the server still has its end of this connection open."""
    with contextlib.suppress(OSError), open("/proc/net/tcp") as table:
        return f":{link.getpeername()[1]:04X} 0100007F:{link.getsockname()[1]:04X} 01 " in table.read()


def test_https_with_and_without_certificates():
    both = f"{PROVIDER}{STORES.format('ssl.quorum.')}{STORES.format('metricsProvider.ssl.')}metricsProvider.httpsPort={{metrics}}\n"
    with Server(f"{both}admin.portUnification=true\nmetricsProvider.httpPort={{metrics}}\nmetricsProvider.ssl.need.client.auth=false\n") as server:
        assert admitted(server.admin) == ["plain", "anonymous", "client", "stranger"]
        assert admitted(server.metrics) == ["plain", "anonymous", "client"]
        assert server.scrape()["insecure_admin_count"] == 2
        assert ask(server.metrics, "/commands/dump").status == 404
    with Server(f"{both}{APACHES_RULE}admin.forceHttps=true\nadmin.needClientAuth=true\nclient.portUnification=true\n{STORES.format('ssl.')}") as server:
        assert admitted(server.admin) == admitted(server.metrics) == ["client"]
        with server.client() as client:
            client.set_acls("/", [make_acl("x509", "CN=client,O=Tests\\, Inc.,C=DE", all=True)])
        answers = [server.command("shed", NOTHING, "x509", tls(holder)) for holder in ("client", "revoked")]
        assert [answer.status for answer in answers] == [200, 403] and "86400" in answers[0].headers["Strict-Transport-Security"]


def test_the_acl_of_the_root_counts_only_under_apaches_rule():
    status = lambda proxies: server.command("shed", NOTHING, "ip", headers={"X-Forwarded-For": proxies}, has_key=False).status
    forwarded, named = "IPAuthenticationProvider.usexforwardedfor=true\n", [make_acl("ip", "10.0.0.1", all=True)]
    with Server(f"skipACL=yes\n{forwarded}") as server, server.client() as client:
        assert status("10.0.0.1") == status("127.0.0.1") == 403
        assert server.command("shed", NOTHING, "ip").status == 200
        for header in ({"Host": "rebound.example"}, {"Sec-Fetch-Site": "cross-site"}):
            assert server.command("shed", NOTHING, "ip", headers=header).status == 403, header
        client.set_acls("/", named)
        assert status("10.0.0.1") == 403
    with Server(APACHES_RULE + forwarded) as server, server.client() as client:
        assert status("10.0.0.2") == 200
        client.set_acls("/", named)
        assert [status("10.0.0.2, 10.0.0.1"), status("10.0.0.1, 10.0.0.2"), status("nonsense")] == [200, 403, 401]


def test_only_a_port_that_was_asked_for_stops_the_start():
    with servers.Server("ringkeeper", "preAllocSize=8192\n") as first, servers.Server("ringkeeper", "preAllocSize=8192\n") as second:
        assert "cannot listen on 127.0.0.1:8080" in first.log.read_text() + second.log.read_text()
        third = Server(f"admin.serverPort={first.port}\n")
        assert third.process.wait(PATIENCE) == 4 and "RK5001" in third.log.read_text()


def test_a_server_that_reads_its_data_is_live_and_not_ready():
    with Server("admin.commandURL=/zk/\n") as server:
        assert [server.ask(path).status for path in ("/zk/ruok", "/zkruok", "/commands/ruok")] == [200, 404, 404]
        server.kill()
        os.mkfifo(server.directory / "data/ringkeeper/snapshot.0000000000000099")  # Nobody ever writes it.
        server.launch()
        until("it is live", lambda: server.ask("/livez").status == 200)
        answer = server.ask("/readyz")
        assert answer.status == 503 and "reading its data" in answer.json["reason"]


def test_callers_that_never_read_or_never_finish_are_closed():
    with Server(f"{NO_RATE_LIMIT}admin.idleTimeout=2000\n") as server, server.client() as client:
        for at in range(8):
            client.create(f"/{at}", bytes(1_000_000))
        head = b" HTTP/1.1\r\nHost: localhost\r\n" + server.key_file.read_bytes().strip() + b"\r\n"
        links = [call(server.admin, said) for said in (
            b"", b"GET /metr", (b"GET /metrics" + head + b"\r\n") * 400, b"GET /commands/snapshot" + head + b"\r\n",
            b"POST /commands/restore" + head + b"Content-Length: 99\r\n\r\nZKSN", b"POST /commands/shed" + head + b"Content-Length: 9\r\n\r\n")]

        def are_closed():
            assert client.set("/0", b"served meanwhile") and server.ask("/readyz").status == 200
            return not any(map(is_held, links))
        until("the server has closed them all", are_closed)
        until("the next snapshot is taken", lambda: server.command("snapshot?streaming=false", auth="ip").status == 200)
        assert server.ask("/metrics", method="TRACE").status == server.command("ruok", method="TRACE").status == 405


def test_a_flood_of_connections_displaces_only_its_own():
    with Server("admin.idleTimeout=600000\n") as server:
        honest = call(server.admin, b"")
        flood = [call(server.admin, b"GET /", "127.0.0.2") for _ in range(120)]
        until("the oldest are closed", lambda: server.scrape()["limit_http_connections"] >= len(flood) - 63)
        assert is_held(honest)
        honest.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
        assert b" 200 " in honest.recv(100)

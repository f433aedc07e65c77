"""The TLS port of a server line, and what the address 0.0.0.0 means."""

import socket
import ssl

import pytest
import wire
from desk import Desk
from fixture import Server, servers, wait_for

from client import Refused

CERTIFICATES = servers.REPOSITORY / "tests/certificates"
STORES = f"ssl.keyStore.location={CERTIFICATES}/server.pem\nssl.trustStore.location={CERTIFICATES}/authority.pem\n"
RECONFIG = "reconfigEnabled=true\nskipACL=yes\n"
BAD_ARGUMENTS = -8


class Reconfigured(Server):
    """Keeps the zoo.cfg that it has rewritten."""

    def write_configuration(self):
        return self.cfg if self.cfg.exists() else super().write_configuration()


def tls_word(port, word="srvr"):
    context = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
    context.load_cert_chain(CERTIFICATES / "client.pem")
    return servers.four_letter_word(port, word, 30, tls=context).decode()


def serves_tls(port):
    return "Mode:" in tls_word(port)


def serves_plain(port):
    return b"Mode:" in servers.four_letter_word(port, "srvr")


def listens(port, host="127.0.0.1"):
    try:
        socket.create_connection((host, port), 30).close()
    except OSError:
        return False
    return True


def give_ports(via, member, *ports):
    """Sends a reconfig that ends the member's line with these ports. Returns the new list."""
    line = ";".join([member.line().strip(), *(f"127.0.0.1:{port}" if port else "" for port in ports)])
    with via.connect() as client:
        return client.ask(wire.RECONFIG, line, wire.reconfig(joining=line))[1].string()


def test_reconfig_opens_moves_keeps_and_closes_a_tls_port(ensemble):
    three = ensemble(3, server=Reconfigured, start=False, settings=RECONFIG)
    moved, static, keyless = three.members
    plain, (tls, listed, unopened) = moved.client_port, servers.unused_ports(3)
    moved.settings, static.settings = STORES, f"{STORES}secureClientPort={listed}\n"
    desk = Desk(three)
    three.__enter__()

    assert f":participant;127.0.0.1:{plain};127.0.0.1:{tls}\n" in give_ports(static, moved, plain, tls)
    wait_for("the new port serves TLS", lambda: serves_tls(tls), 30)
    give_ports(static, moved, tls, plain)
    wait_for("the ports are swapped", lambda: serves_tls(plain) and serves_plain(tls), 30)
    give_ports(static, moved, None, tls)
    wait_for("only the TLS port is open", lambda: serves_tls(tls) and not listens(plain), 30)
    assert f"clientPort=-1\nsecureClientPort={tls}\n" in tls_word(tls, "conf")

    # The line takes the place of the setting, and the other member's TLS port stays.
    assert f":participant;;127.0.0.1:{tls}\n" in give_ports(static, static, None, listed)
    wait_for("zoo.cfg is rewritten", lambda: "secureClientPort" not in static.cfg.read_text(), 30)
    # The setting meant all addresses, so the port is opened again.
    wait_for("the port has the line's address", lambda: f"for clients on 127.0.0.1:{listed} (TLS)" in static.words, 30)
    wait_for("both members serve TLS", lambda: serves_tls(listed) and serves_tls(tls) and static.serves(), 30)

    give_ports(static, keyless, keyless.client_port, unopened)
    wait_for("the missing key store is logged", lambda: "RK3209" in keyless.words, 30)
    keyless.restart()
    assert "RK3209" in keyless.words and not listens(unopened)
    wait_for("the closed port is reported", lambda: "not in force" in keyless.word("srvr"), 30)

    moved.stop()
    moved.launch()
    wait_for("it serves TLS after a restart", lambda: serves_tls(tls), 60)
    assert not listens(plain)
    stores = ["--trust-store", CERTIFICATES / "authority.pem", "--key-store", CERTIFICATES / "client.pem"]
    wait_for("the command finds the port in the line",
             lambda: "2 of 3 voters are in sync" in desk.run("member", "list", "--server", f"127.0.0.1:{listed}", *stores, code=None), 60)

    give_ports(static, moved, plain)
    wait_for("the TLS port is closed", lambda: serves_plain(plain) and not listens(tls), 30)


def test_tls_faults_are_reported_once_the_line_has_a_tls_port(ensemble, tmp_path):
    three = ensemble(3, server=Reconfigured, start=False, settings=RECONFIG)
    flagged, trustless, spare = three.members
    key_store = tmp_path / "spare.pem"
    key_store.write_bytes((CERTIFICATES / "server.pem").read_bytes())
    flagged.settings = STORES + "com.sun.net.ssl.checkRevocation=true\n"
    trustless.settings, spare.settings = STORES.splitlines(True)[0], STORES.replace(f"{CERTIFICATES}/server.pem", str(key_store))
    three.__enter__()
    key_store.unlink()

    for member, cause in (flagged, "ringkeeper.sslCrlFile"), (trustless, "ssl.trustStore.location is not set"):
        def warnings(member=member, cause=cause):
            return sum("RK3209" in line and cause in line for line in member.words.splitlines())

        assert warnings() == 1 and "would not start" not in member.word("srvr")
        give_ports(spare, member, member.client_port, *servers.unused_ports(1))
        wait_for("the reconfig logs the cause", lambda: warnings() == 2, 30)
        wait_for("the next start is known to fail", lambda member=member: "would not start" in member.word("srvr"), 30)
        assert "secureClientPort=-1\n" in member.word("conf")

    assert "problem" not in spare.word("srvr") and "certificate" not in spare.word("mntr") and "RK120" not in spare.words
    give_ports(spare, spare, spare.client_port, *servers.unused_ports(1))
    wait_for("the missing file matters now", lambda: "Certificate problem" in spare.word("srvr"), 30)
    assert "certificate_expires_in_s" in spare.word("mntr") and "RK1202" in spare.words


def test_the_first_tls_port_is_refused_beside_apache(ensemble):
    mixed = ensemble(2, observers=["apache39"], settings=RECONFIG + STORES + "extendedTypesEnabled=true\n")
    leader, [tls] = mixed.leader(), servers.unused_ports(1)
    for _ in "while it runs", "while it is down":
        with pytest.raises(Refused) as refusal:
            give_ports(leader, leader, leader.client_port, tls)
        assert refusal.value.error == BAD_ARGUMENTS
        mixed[3].kill()
    wait_for("the cause is logged", lambda: "first TLS port while server 3" in leader.words, 30)


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize("prefers_ipv4", ["false", "true"])
def test_the_ipv4_wildcard_includes_ipv6_on_every_port(ensemble, prefers_ipv4):
    one = ensemble(1, start=False, jvm=[f"-Djava.net.preferIPv4Stack={prefers_ipv4}"])
    member, (tls, master, admin, metrics) = one[1], servers.unused_ports(4)
    member.host, member.listed = "0.0.0.0", None
    member.settings = (f"{STORES}standaloneEnabled=false\nsecureClientPort={tls}\nsecureClientPortAddress=0.0.0.0\n"
                       f"observerMasterPort={master}\nadmin.enableServer=true\nadmin.serverAddress=0.0.0.0\nadmin.serverPort={admin}\n"
                       "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n"
                       f"metricsProvider.httpHost=0.0.0.0\nmetricsProvider.httpPort={metrics}\n")
    one.__enter__()
    for port in member.client_port, tls, member.quorum_port, member.election_port, master, admin, metrics:
        assert listens(port) and listens(port, "::1") == (has_ipv6() and prefers_ipv4 == "false"), port
    assert f"serving clients on 0.0.0.0:{member.client_port}, 0.0.0.0:{tls} (TLS)" in member.words

    with member.connect() as client:
        client.ask(wire.CREATE, "/mine", wire.create("/mine", b"1", acl=[(31, "ip", "127.0.0.1")]))
        client.set("/mine", b"2")
        assert " /127.0.0.1:" in member.word("cons") and "ffff:" not in member.word("cons")

    if has_ipv6():
        member.stop()
        with socket.create_server(("::1", member.client_port), family=socket.AF_INET6):
            member.launch()
            if prefers_ipv4 == "true":
                wait_for("it serves", member.serves, 60)
            else:
                assert member.process.wait(120) == 1 and "another program has this port on IPv6" in member.words

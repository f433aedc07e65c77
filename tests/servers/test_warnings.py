"""Operators learn of znodes near the protocol's limits, and of the paths and clients that cause load."""

import json
import re
import struct
import urllib.request
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

import pytest
from fixture import Ensemble, Server, servers, wait_for

# isort: split
from client import Refused, wire

Start = Callable[..., Ensemble]
Run = Callable[..., str]
SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
AS_SUPER = {"Authorization": "digest super:test"}


def with_consoles(cluster: Ensemble, settings: str = "") -> Ensemble:
    ports = servers.unused_ports(len(cluster.members))
    listed = ",".join(f"{sid}=127.0.0.1:{port}" for sid, port in enumerate(ports, 1))
    cluster.settings = cluster.settings.replace("admin.enableServer=false\n", "")
    for member, port in zip(cluster.members, ports, strict=True):
        member.admin = f"127.0.0.1:{port}"
        member.settings = f"admin.serverAddress=127.0.0.1\nadmin.serverPort={port}\nringkeeper.consoleMembers={listed}\n{SUPER}{settings}"
    return cluster.__enter__()


def get(server: Server, target: str, headers: dict[str, str] | None = None) -> str:
    request = urllib.request.Request(f"http://{server.admin}{target}", headers=headers or {})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=40) as answer:
        return answer.read().decode()


def await_alerts(server: Server, *expected: tuple[str, str]) -> None:
    """Waits until exactly these kinds and paths are above the alerts' threshold."""
    def are_shown() -> bool:
        series = re.findall(r'ringkeeper_znode_limit_ratio{kind="(.*)",path="(.*)"} (.*)', get(server, "/metrics"))
        return bool(series) and sorted((kind, path) for kind, path, ratio in series if float(ratio) >= 0.8) == sorted(expected)

    wait_for(f"the metrics show {expected}", are_shown, 60)


def status(ringkeeper: Run, server: Server) -> str:
    return " ".join(ringkeeper("status", "--server", server.where, "--admin", server.admin).split())


def write_snapshot(directory: Path, counters: dict[str, tuple[int, int, int]]) -> None:
    """In Apache's format. Each znode is empty, and has a version, a sequence counter and an ACL version."""
    def string(text: str) -> bytes:
        return struct.pack(">i", len(text)) + text.encode()

    znodes = dict.fromkeys(("", "/zookeeper", "/zookeeper/quota"), (0, 0, 0)) | counters
    records = (string(path) + struct.pack(">i5q3i2q", 0, -1, 1, 1, 0, 0, *numbers, 0, 1) for path, numbers in znodes.items())
    body = struct.pack(">4siqii", b"ZKSN", 2, -1, 0, 0) + b"".join(records) + string("/")
    (directory / "version-2").mkdir()
    (directory / "version-2/snapshot.1").write_bytes(body + struct.pack(">q", zlib.adler32(body)) + string("/"))


@pytest.mark.parametrize("children", [10, 1000])
def test_a_long_value_and_listing_warn_until_they_shrink(ensemble: Start, ringkeeper: Run, children: int) -> None:
    server = with_consoles(ensemble(1, start=False))[1]
    paths = [f"/queue/{number:0{900_000 // children}}" for number in range(children)]
    await_alerts(server)
    with server.connect() as client:
        client.create('/a"b', bytes(900_000))
        client.create("/below", bytes(830_000))
        for path in "/queue", *paths:
            client.create(path)
    for _ in range(2):
        await_alerts(server, ("value", r'/a\"b'), ("listing", "/queue"))
        said = status(ringkeeper, server)
        assert '/a"b has 900000 bytes' in said and re.search("listing /queue takes 8[56] %", said) and "/below" not in said
        server.restart()
    await_alerts(server, ("value", r'/a\"b'), ("listing", "/queue"))
    with server.connect() as client:
        client.set('/a"b', b"")
        for path in paths[::5]:
            client.delete(path)
    assert "jute.maxbuffer" not in status(ringkeeper, server)
    await_alerts(server)


@pytest.mark.parametrize("voters", [1, 3])
def test_a_sequence_counter_never_wraps(ensemble: Start, ringkeeper: Run, tmp_path: Path, voters: int) -> None:
    cluster = ensemble(voters, start=False)
    counters = {"/lock": 2**31 - 3, "/multi": 2**31 - 2, "/plain": 2**31 - 2, "/half": 2**30,
                "/wrapped": -2**31 + 5, "/around": -3, "/last": -1}
    write_snapshot(tmp_path, {path: (0, counter, 0) for path, counter in counters.items()})
    for member in cluster.members:
        ringkeeper("import", tmp_path, "--data-dir", member.data)
    leader = with_consoles(cluster).leader() if voters > 1 else with_consoles(cluster)[1]
    lock = ["shell", "--server", cluster[1].where, "lock", "/lock", "--", "echo", "granted"]
    assert "granted" in ringkeeper(*lock)
    said = ringkeeper(*lock, code=9)
    assert "no sequence numbers left" in said and "granted" not in said
    with cluster[1].connect() as client:
        def sequential(parent: str) -> tuple[int, bytes]:
            return wire.CREATE, wire.create(f"{parent}/n-", flags=wire.SEQUENTIAL)

        with suppress(Refused):
            client.multi(sequential("/multi"), sequential("/multi"), (wire.CREATE, wire.create("/multi/m-", flags=wire.SEQUENTIAL)))
        assert client.children("/multi") == []
        assert client.create("/multi/n-", flags=wire.SEQUENTIAL)[0] == "/multi/n-2147483646"
        assert client.create("/half/n-", flags=wire.SEQUENTIAL)[0] == "/half/n-1073741824"
        for parent in "/multi", "/plain", "/wrapped", "/around", "/last":
            for _ in range(5):
                client.create(f"{parent}/other")
                client.delete(f"{parent}/other")
                assert client.create(f"{parent}/n-", flags=wire.SEQUENTIAL)[0] == f"{parent}/n-2147483647"
                for prefix in "n-", "another-", "":
                    with pytest.raises(Refused, match="error -8"):
                        client.create(f"{parent}/{prefix}", flags=wire.SEQUENTIAL)
                client.delete(f"{parent}/n-2147483647")
        client.create("/wrapped/n--2147483648")
        with pytest.raises(Refused, match="error -8"):
            client.create("/wrapped/n-", flags=wire.SEQUENTIAL)
        client.delete("/plain")
        client.create("/plain")
        assert client.create("/plain/n-", flags=wire.SEQUENTIAL)[0] == "/plain/n-0000000000"
    lines = [line for line in leader.log.read_text().splitlines() if "RK4040" in line]
    assert "/lock" in lines[0] and "a new parent" in lines[0] and len(lines) < 20


def test_imported_counters_warn_until_their_znodes_are_recreated(ensemble: Start, ringkeeper: Run, tmp_path: Path) -> None:
    cluster = ensemble(1, start=False)
    near = {"/state": (1_800_000_000, 0, 0), "/locks": (0, 2**31 - 2, 0), "/acl": (0, 0, 2_000_000_000)}
    write_snapshot(tmp_path, {f"/n{number}": (1_700_000_000,) * 3 for number in range(20_000)} | near)
    ringkeeper("import", tmp_path, "--data-dir", cluster[1].data)
    server = with_consoles(cluster)[1]
    await_alerts(server, ("version", "/state"), ("sequence", "/locks"), ("acl_version", "/acl"))
    said = status(ringkeeper, server)
    for warning in ("Data versions: /state is at 83 %", "counters: /locks is at 99 %", "ACL versions: /acl is at 93 %"):
        assert warning in said
    with server.connect() as client:
        client.create("/locks/one")
        client.delete("/locks/one")
        assert "/locks has no sequence numbers left" in status(ringkeeper, server)
        for path in near:
            client.delete(path)
            client.create(path)
    assert "NearOverflow" not in status(ringkeeper, server)
    await_alerts(server)


def test_a_warning_names_a_path_only_to_callers_who_could_find_it(ensemble: Start) -> None:
    server = with_consoles(ensemble(1, start=False))[1]
    with server.connect() as client:
        client.multi((wire.CREATE, wire.create("/closed", b"", [(31 - wire.READ, "world", "anyone")])))
        client.create("/closed/payroll", bytes(900_000))
        client.create("/open", bytes(900_000))
    await_alerts(server, ("value", ""), ("value", "/open"))
    anonymous = get(server, "/api/findings")
    assert "ACLs hide" in anonymous and "payroll" not in anonymous + get(server, "/metrics")
    assert "/closed/payroll" in get(server, "/api/findings", AS_SUPER)
    server.settings += "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n"
    server.restart()
    await_alerts(server, ("value", ""))


def test_top_sums_all_members_and_names_the_missing(ensemble: Start, ringkeeper: Run) -> None:
    cluster = with_consoles(ensemble(3, start=False), "4lw.commands.whitelist=srvr,hash\n")
    asked, (second, third) = cluster.leader(), cluster.followers()
    top = "shell", "--server", asked.where, "--admin", asked.admin, "top", "-o", "json", "-i"
    with second.connect() as one, third.connect() as other, ThreadPoolExecutor() as pool:
        for path, size in ("/hot", 0), ("/large", 500_000), ("/jobs", 0):
            one.create(path, bytes(size))
        other.sync()
        # Longer than a server keeps its samples.
        running = pool.submit(ringkeeper, *top, "12s")
        while not running.done():
            for client in one, other:
                client.get("/hot")
            other.get("/large")
            one.create(f"/jobs/{uuid4()}")
        rows = [json.loads(line) for line in running.result().splitlines() if line.startswith("{")]
    paths, clients, operations = ([it for it in rows if it["view"] == view] for view in ("paths", "clients", "operations"))
    assert [(it["path"], it["scope"]) for it in paths[:3]] == [("/large", "znode"), ("/hot", "znode"), ("/jobs", "children")]
    assert paths[0]["bytes_per_second"] == pytest.approx(500_000 * paths[0]["reads_per_second"], rel=0.1)
    assert paths[1]["reads_per_second"] > paths[0]["reads_per_second"]
    assert clients[0]["member"] == str(third.sid) and clients[0]["bytes_per_second"] > 100 * clients[1]["bytes_per_second"] > 0
    assert len(operations) == 3
    third.kill()
    for view in "paths", "operations":
        assert f"Incomplete: member {third.sid}:" in ringkeeper(*top, "0", view)


def test_reads_at_another_member_are_checked_against_the_callers_address(ensemble: Start) -> None:
    behind_proxy = "IPAuthenticationProvider.usexforwardedfor=true\nringkeeper.consoleAddresses=127.0.0.0/8\n"
    cluster = with_consoles(ensemble(3, start=False), behind_proxy)
    with cluster[2].connect() as client:
        client.multi((wire.CREATE, wire.create("/closed", b"", [(31, "ip", "127.0.0.1")])))
        client.create("/closed/payroll")
        wait_for("the read shows", lambda: client.get("/closed/payroll") and "payroll" in get(cluster[1], "/api/activity"), 60)
    for member, target in (cluster[1], "/api/activity"), (cluster[2], "/api/own/reads"):
        assert "payroll" not in get(member, target, {"X-Forwarded-For": "127.0.0.9"})

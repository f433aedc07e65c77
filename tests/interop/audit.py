#!/usr/bin/env python3
"""The audit log, against Apache ZooKeeper 3.9: the same requests, and every line compared field by field.

    tests/interop/audit.py [--reference apache39] [--candidate ringkeeper] [-v]

Lines are compared in their order, without time and level; sessions are numbered as they come. The last line is for machines:

    audit: N passed, M failed
"""

import itertools
import re
import signal
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))

import comparison  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from client import Client  # noqa: E402

CONFIG = "tickTime=2000\nadmin.enableServer=false\naudit.enable=true\nextendedTypesEnabled=true\n"
OWN = [(wire.ALL, "auth", "")]
MIXED = [(wire.READ | wire.ADMIN, "ip", "127.0.0.1"), (wire.ALL, "digest", "ann:x=")]
C, C2, D, S, A = wire.CREATE, wire.CREATE2, wire.DELETE, wire.SET_DATA, wire.SET_ACL

# (which client, operation, record)
REQUESTS = [
    ("one", C, wire.create("/a")),
    ("one", C, wire.create("/a")),
    ("one", C, wire.create("/a/s-", flags=wire.SEQUENTIAL)),
    ("one", C2, wire.create("/e", flags=wire.EPHEMERAL)),
    ("one", C, wire.create("/e/below")),
    ("one", C2, wire.create("/a/e-", flags=wire.EPHEMERAL_SEQUENTIAL)),
    ("one", wire.CREATE_CONTAINER, wire.create("/c", flags=wire.CONTAINER)),
    ("one", wire.CREATE_TTL, wire.create_ttl("/t", ttl=100_000)),
    ("one", wire.CREATE_TTL, wire.create_ttl("/t-", flags=wire.TTL_SEQUENTIAL, ttl=100_000)),
    ("one", C, wire.create("bad/path")),
    ("one", C, wire.create("/none/b")),
    ("one", S, wire.set_data("/a", b"data" * 1000)),
    ("one", S, wire.set_data("/a", b"", 77)),
    ("one", S, wire.set_data("/none")),
    ("one", A, wire.set_acl("/a")),
    ("one", A, wire.set_acl("/a", MIXED, 9)),
    ("one", A, wire.set_acl("/a", [])),
    ("one", wire.GET_DATA, wire.path_watch("/a")),
    ("one", wire.SYNC, wire.string("/a")),
    ("two", wire.AUTH, wire.auth("digest", b"ann:secret")),
    ("two", C, wire.create("/hers", acl=OWN)),
    ("two", A, wire.set_acl("/hers", OWN)),
    ("one", S, wire.set_data("/hers")),
    ("one", D, wire.path_version("/hers")),
    ("one", C, wire.create("/hers/mine")),
    ("one", D, wire.path_version("/a")),
    ("one", D, wire.path_version("/none")),
    ("two", D, wire.path_version("/hers")),
    ("one", wire.MULTI, wire.multi((C, wire.create("/m")), (C2, wire.create("/m/s-", flags=wire.SEQUENTIAL)),
                                   (wire.CREATE_TTL, wire.create_ttl("/m/t", ttl=100_000)), (C, wire.create("/m/e", flags=wire.EPHEMERAL)),
                                   (S, wire.set_data("/m", b"x")), (wire.CHECK, wire.path_version("/m")), (D, wire.path_version("/m/e")))),
    ("one", wire.MULTI, wire.multi((C, wire.create("/n")), (D, wire.path_version("/none")), (C, wire.create("/o")))),
    ("one", wire.MULTI, wire.multi((wire.CHECK, wire.path_version("/m")))),
    ("one", wire.MULTI, wire.multi()),
    ("one", wire.RECONFIG, wire.reconfig("server.9=h:1:2;3")),
    ("two", C, wire.create("/two", flags=wire.EPHEMERAL)),
    ("two", wire.CLOSE_SESSION, b""),
    ("one", C, wire.create("/last")),
    ("one", wire.CLOSE_SESSION, b""),
]


def lines(target):
    """What one server's audit log says in the end."""
    with servers.Server(target, CONFIG, name="audit") as server:
        clients = {name: Client(server.address, 40000, patience=120) for name in ("one", "two")}
        for xid, (name, operation, record) in enumerate(REQUESTS, 1):
            clients[name].exchange(wire.header(xid, operation) + record)
        time.sleep(0.5)
        server.kill(signal.SIGTERM)
        log = server.directory / "data/zookeeper_audit.log" if target == "ringkeeper" else server.log
        found = normal(re.findall(r"Slf4jAuditLogger:? (.*)", log.read_text()))
        found = list(found)
        # Java ends its threads in any order: the log may be closed before the line of the stop is written.
        if target != "ringkeeper" and "serverStop" not in found[-1]:
            found.append(found[0].replace("serverStart", "serverStop").replace("success", "invoked"))
        # Java has no order for the ephemerals of a session.
        return [line for is_end, run in itertools.groupby(found, lambda line: "ephemeralZNode" in line)
                for line in (sorted(run) if is_end else run)]


def normal(found):
    """Sessions by the order in which they come. Apache has no order for the names of a user."""
    sessions = {}
    for line in found:
        fields = [field.split("=", 1) for field in line.split("\t")]
        for field in fields:
            if field[0] == "session":
                field[1] = sessions.setdefault(field[1], f"s{len(sessions) + 1}")
            if field[0] == "user":
                field[1] = ",".join(sorted(field[1].split(",")))
        yield " ".join("=".join(field) for field in fields)


def main():
    both = comparison.Comparison(comparison.parser(__doc__).parse_args())
    comparison.prepare(10)
    both.ask(lambda target: {f"line {number}": line for number, line in enumerate(lines(target), 1)})
    return both.verdict("audit", at_least=30)


if __name__ == "__main__":
    sys.exit(main())

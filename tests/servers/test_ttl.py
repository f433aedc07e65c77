"""No TTL znode reaches an Apache server that would delete it."""

from desk import Desk

# isort: split
from client import Refused, wire

UNIMPLEMENTED = -6
HOUR_MS = 3_600_000


def test_export_keeps_ttl_znodes_or_refuses(ensemble, tmp_path):
    desk = Desk(lone := ensemble(1, start=False))
    server = lone.__enter__()[1]
    assert is_created(server, "/ttl")
    server.stop()
    export = ["export", "--data-dir", server.data, tmp_path / "apache"]
    said = desk.run(*export, code=3)
    assert all(it in said for it in ("RK2320", "/ttl", "extendedTypesEnabled=true", "--extended-types-enabled")), said
    assert not (tmp_path / "apache").exists()
    desk.run(*export, "--extended-types-enabled")
    server.kind, server.data, server.settings = "apache39", tmp_path / "apache", "extendedTypesEnabled=true\n"
    server.restart()
    assert has(server, "/ttl")


def is_created(member, path):
    try:
        with member.connect() as client:
            client.ask(wire.CREATE_TTL, path, wire.create_ttl(path, ttl=HOUR_MS))
    except Refused as refusal:
        assert refusal.error == UNIMPLEMENTED
        return False
    return True


def has(member, path):
    with member.connect() as client:
        client.sync()
        return bool(client.exists(path))

"""No TTL znode reaches an Apache server that would delete it."""

from contextlib import suppress

import pytest
from desk import Desk
from fixture import wait_for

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


@pytest.mark.parametrize("secret", ["", "a configured secret of this ensemble"], ids=["generated", "configured"])
def test_a_ringkeeper_ensemble_creates_ttl_znodes_while_a_member_is_down(ensemble, secret):
    three = ensemble(3, observers=["ringkeeper"], settings=f"ringkeeper.sessionSecret={secret}\n" * bool(secret))
    file, text = ("identity", "agreed=true") if secret else ("session-secret", "version")
    for path in (it.data / "ringkeeper" / file for it in three.voters):
        wait_for("all members have met", lambda it=path: it.exists() and text in (now := it.read_text()) and "suspended" not in now, 30)
    three[4].stop()
    (first := three.leader()).kill()
    assert is_created(three.leader(), "/after-an-election")
    with three.leader().connect() as client:
        client.delete("/after-an-election")
    others = [it for it in three.voters if it is not first]
    for member in others:
        member.stop()
    for member in others:
        member.launch()
    assert is_created(three.leader(), "/after-a-restart")
    first.empty()
    first.restart()
    assert has(first, "/after-a-restart")


@pytest.mark.parametrize("role", ["voter", "observer"])
def test_no_ttl_znode_is_created_beside_apache(ensemble, role):
    mixed = ensemble(["ringkeeper"] * 2 + ["apache39"] * (role == "voter"), observers=["apache39"] * (role == "observer"), start=False)
    for member in mixed[1], mixed[2]:
        member.write_id()
        (member.data / "initialize").touch()
        member.launch()
    mixed.wait_serving()
    assert not is_created(mixed[1], "/before-it-starts")
    mixed[3].restart()
    assert not is_created(mixed[1], "/while-it-runs")
    with mixed[1].connect() as client, suppress(Refused):
        client.multi((wire.CREATE, wire.create("/plain")), (wire.CREATE_TTL, wire.create_ttl("/in-a-multi", ttl=HOUR_MS)))
    assert not has(mixed[1], "/plain") and not has(mixed[1], "/in-a-multi")
    mixed[3].stop()
    assert not is_created(mixed[1], "/while-it-is-down")
    assert "RK4041" in mixed.leader().log.read_text()
    for member in mixed[1], mixed[2]:
        member.stop()
    for member in mixed[1], mixed[2]:
        member.launch()
    assert not is_created(mixed.leader(), "/after-a-restart")
    mixed.replace(mixed[3], "ringkeeper", "network")
    mixed.wait_serving()
    assert is_created(mixed[1], "/after-the-migration")


def test_apache_joins_beside_ttl_znodes_only_with_the_setting(ensemble):
    three = ensemble(3)
    assert is_created(three[1], "/ttl")
    three.replace(three[3], "apache39", "network")
    wait_for("Apache is refused", lambda: any("which deletes TTL znodes" in three[sid].log.read_text() for sid in (1, 2)), 90)
    assert not three[3].status() and not is_created(three[1], "/second")
    three.settings += "extendedTypesEnabled=true\n"
    for member in three.members:
        member.stop()
    three.__enter__()
    assert is_created(three[1], "/second")
    three.lead("apache39")
    assert all(has(member, path) for member in three.members for path in ("/ttl", "/second"))


def test_an_imported_member_joins_beside_ttl_znodes(ensemble):
    """Imported data has no ensemble identity, as Apache's has none."""
    three = ensemble(["ringkeeper", "ringkeeper", "apache39"])
    three[3].stop()
    apaches_data, three[3].data, three[3].kind = three[3].data, three[3].directory / "interim", "ringkeeper"
    three[3].restart()
    assert is_created(three[1], "/ttl")
    three[3].stop()
    three[3].data, three[3].kind = apaches_data, "apache39"
    three.replace(three[3], "ringkeeper", "convert")
    three.wait_serving()
    assert has(three[3], "/ttl")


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

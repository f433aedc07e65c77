"""Rows of deploy/manual/advisories.md. The parity suite, the audit step and the tests of SASL and TLS have the others."""

from desk import Desk, http
from fixture import wait_for

from client import wire

NO_AUTH = -102


def test_a_deep_tree_is_saved_loaded_and_converted(ensemble, ringkeeper, tmp_path):
    Desk(made := ensemble(1, start=False))
    server, depth = made[1], 6000
    wait_for("the server serves", server.launch().serves, 60)
    with server.connect(patience=120) as client:
        client.pipeline([("create", "/a" * level, b"") for level in range(1, depth + 1)])
    status, backup = http(server, "/commands/snapshot")
    assert status == 200
    (tmp_path / "backup").write_bytes(backup)
    ringkeeper("backup", "verify", tmp_path / "backup")
    server.stop()
    ringkeeper("export", "--data-dir", server.data, tmp_path / "apache")
    assert f"{depth + 5} znodes" in ringkeeper("import", tmp_path / "apache", "--data-dir", tmp_path / "imported")
    server.restart()
    with server.connect() as client:
        assert client.exists("/a" * depth)


def test_writes_right_behind_set_acl_meet_the_new_acl(ensemble):
    for member in ensemble(2).members:
        with member.connect() as client:
            client.create(path := f"/n{member.sid}")
            requests = [(wire.SET_ACL, wire.set_acl(path, [(wire.READ, "world", "anyone")])), (wire.SET_DATA, wire.set_data(path, b"x")),
                        (wire.CREATE, wire.create(f"{path}/child")), (wire.SET_ACL, wire.set_acl(path))]
            client.link.sendall(b"".join(wire.frame(wire.header(xid, op) + body) for xid, (op, body) in enumerate(requests, 100)))
            assert [client._reply(xid)[1] for xid in range(100, 104)] == [0, NO_AUTH, NO_AUTH, NO_AUTH]


def test_the_name_of_another_ensemble_is_not_logged(ensemble):
    provider = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider"
    server = ensemble(1, settings=f"{provider}\nensembleAuthName=ours\n")[1]
    with server.connect() as client:
        client.link.sendall(wire.frame(wire.header(-4, wire.AUTH) + wire.auth("ensemble", b"other\nforged")))
        assert client.link.recv(1) == b""
    server.stop()
    assert "asks for another ensemble" in server.words and "forged" not in server.words

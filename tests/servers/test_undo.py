"""`undo --yes` acts only on a single candidate, and otherwise lists the choices. Each printed command is run as it stands."""

import re
import shlex

import pytest
from desk import Desk


@pytest.fixture
def shop(ensemble):
    desk = Desk(made := ensemble(1, start=False))
    server = made.__enter__()[1]
    with server.connect() as client:
        for path in "/shop", *(f"/shop/k{number}" for number in range(6)):
            client.create(path, b"first")
    return desk, server


def values(server):
    with server.connect() as client:
        return {name: client.get(f"/shop/{name}")[0] for name in client.children("/shop")}


def follow(desk, said, line):
    desk.run(*shlex.split(re.search(rf"(?s){line}.*?ringkeeper (undo [^\n]*)", said)[1]))


def test_a_repair_is_not_taken_for_the_accident(shop):
    desk, server = shop
    desk.run("shell", "set", "/shop/k0", "bad")
    desk.run("undo", "/shop/k0", "--yes")
    assert values(server)["k0"] == b"first"
    for value in "bad", "repaired":
        desk.run("shell", "set", "/shop/k1", value)
    asked = desk.run("undo", "/shop/k1", "--yes", code=9)
    assert "RK8024" in asked and values(server)["k1"] == b"repaired"
    follow(desk, asked, r" 1\. changed 1 value")
    assert values(server)["k1"] == b"bad"
    with server.connect() as client:
        session = client.create("/shop/lock", flags=1)[1].owner
        for value in b"bad", b"repaired":
            client.set("/shop/k2", value)
    desk.run("undo", "/shop/k2", "--session", hex(session), "--yes", code=9)
    assert values(server)["k2"] == b"repaired"


def test_a_listed_command_has_the_options_of_the_command_line(shop):
    desk, server = shop
    for name in "k0", "k1":
        desk.run("shell", "rm", f"/shop/{name}")
    where = ["-s", f"{desk.server}/shop", "--admin", desk.admin]
    desk.variables |= {"RINGKEEPER_SERVER": "127.0.0.1:1", "RINGKEEPER_ADMIN": "127.0.0.1:1"}
    asked = desk.run("undo", "/", "--only-missing", "-y", *where, code=9)
    commands = re.findall(r"(?m)^ +ringkeeper (undo .*)", asked)
    assert len(commands) == 3 and all("--only-missing" in it for it in commands)
    for command in commands:
        desk.run(*shlex.split(command))
    assert len(values(server)) == 6


def test_a_deletion_in_several_sessions_is_not_undone_in_part(shop):
    desk, server = shop
    before = values(server)
    for path in *(f"/shop/{name}" for name in before), "/shop":
        desk.run("shell", "rm", path)
    follow(desk, desk.run("undo", "/shop", "--yes", code=9), "the whole subtree")
    assert values(server) == before


def test_a_question_offers_a_whole_session_and_marks_what_is_undone(shop):
    desk, server = shop
    before = values(server)
    with server.connect() as deployment:
        deployment.create("/shop/added", b"wrong")
        deployment.set("/shop/k0", b"wrong")
        deployment.delete("/shop/k1")
    asked = desk.run("undo", "/shop", "--yes", code=9)
    assert "already undone" not in asked
    follow(desk, asked, "deleted 1 znode")
    asked = desk.run("undo", "/shop", "--yes", code=9)
    assert re.search(r"deleted 1 znode.*\(already undone\)", asked)
    follow(desk, asked, r"in that span \(3 changes\)")
    assert values(server) == before


def test_a_question_offers_the_subtree_before_a_shell_loop(shop):
    desk, server = shop
    before = values(server)
    for name in before:
        desk.run("shell", "set", f"/shop/{name}", "wrong")
    follow(desk, desk.run("undo", "/shop", "--yes", code=9), "the whole subtree")
    assert values(server) == before


def test_added_znodes_cause_a_question(shop):
    desk, server = shop
    desk.run("shell", "set", "/shop/k0", "tuned")
    before = values(server)
    desk.run("shell", "create", "/shop/added", "wrong")
    follow(desk, desk.run("undo", "/shop", "--yes", code=9), "created 1 znode")
    assert values(server) == before

"""The shell's subtree commands, `put` and `quota`, against ringkeeper and Apache."""

import json
import random
import re

import pytest
import subtrees
from desk import Desk
from relay import Relay


def without_progress(said):
    return re.sub(r"(?m)^\d+ znodes read, now at .*\n", "", said)


@pytest.fixture(params=["ringkeeper", "apache39"])
def server(request, ensemble):
    return ensemble([request.param], settings="enforceQuota=true\n")[1]


@pytest.fixture
def shell(server, ringkeeper):
    return lambda *words, code=0: without_progress(ringkeeper("shell", "-s", server.where, *map(str, words), code=code))


def test_each_command_keeps_its_order(server, shell, tmp_path):
    """Some of these names sort between a sibling and that sibling's children."""
    draw, all_paths = random.Random(1), ["/t"]
    while len(all_paths) < 3000:
        path = draw.choice(all_paths[-draw.choice([3, 3000]):]) + "/a" + "".join(draw.choices("ab-.0!", k=draw.randint(0, 2)))
        all_paths += [path] * (path not in all_paths)
    with server.connect() as client:
        subtrees.fill(client, all_paths)
    assert shell("find", "/t").splitlines() == sorted(all_paths, key=lambda path: path.split("/"))
    shell("cp", "-r", "/t", f"json:{tmp_path}/t.json")
    exported = [json.loads(line) for line in (tmp_path / "t.json").read_text().splitlines()]
    assert [line["path"] for line in exported] == sorted(path[2:] or "/" for path in all_paths)
    assert exported[0]["znodes"] == len(all_paths)
    assert shell("diff", "/t", f"json:{tmp_path}/t.json") == ""
    shell("create", "/empty", "x" * 100)
    removed = [json.loads(line)["path"] for line in shell("diff", "/t", "/empty", "--json", code=1).splitlines()]
    assert removed == sorted(path[2:] for path in all_paths[1:])


def test_an_export_larger_than_its_buffer_is_whole(server, shell, tmp_path):
    with server.connect() as client:
        subtrees.fill(client, subtrees.paths("deep", 120), b"v" * 200_000)
    shell("cp", "-r", "/t", f"json:{tmp_path}/t.json")
    assert [len(json.loads(line)["value"]) for line in (tmp_path / "t.json").read_text().splitlines()] == [200_000] * 121
    assert [it.name for it in tmp_path.iterdir()] == ["t.json"]


@pytest.mark.parametrize(("shape", "most"), [("wide", 80), ("bushy", 80), ("deep", 200)])
def test_round_trips_follow_the_size_and_the_depth(ensemble, shape, most):
    desk = Desk(one := ensemble(1, start=False))
    server = one.__enter__()[1]
    with server.connect() as client:
        subtrees.fill(client, subtrees.paths(shape, 5000))
    for words in ["tree", "/t"], ["cp", "-r", "/t", "/u"], ["diff", "/t", "/u"], ["rm", "-r", "-y", "/u"]:
        relay = Relay(server.client_port, delay=0.02)
        desk.run("shell", "-s", relay.address, *words)
        assert 3 < relay.round_trips <= most, words


def test_a_long_series_of_small_requests_has_many_in_flight(ensemble):
    desk = Desk(one := ensemble(1, start=False))
    server = one.__enter__()[1]
    with server.connect() as client:
        subtrees.fill(client, subtrees.paths("wide", 10_000))
    for words in ["ls", "-l", "/t"], ["acl", "-r", "-y", "/t", "world:anyone:cdrwa"]:
        relay = Relay(server.client_port, delay=0.02)
        desk.run("shell", "-s", relay.address, *words)
        assert 3 < relay.round_trips <= 65, words


def test_put_creates_or_overwrites(server, shell):
    assert "-p creates it" in shell("put", "/a/b", "one", code=3)
    assert [json.loads(shell("put", "-p", "/a/b", value, "--json"))["version"] for value in ("one", "two")] == [0, 1]
    assert shell("cat", "/a/b").strip() == "two"
    shell("acl", "/a", "ip:127.0.0.1:cdrwa", "--yes")
    assert "would be open to all" in shell("put", "/a/secret", "x", code=2)
    shell("put", "/a/secret", "x", "--acl", "ip:127.0.0.1:cdrwa")
    shell("put", "/a/secret", "y")
    assert "anyone" not in shell("acl", "/a/secret")


def test_a_quota_is_set_listed_and_removed(server, shell):
    shell("put", "-p", "/teams/a/x", "12345")
    shell("quota", "set", "/teams/a", "--znodes", 4)
    shell("quota", "set", "/teams/a", "--bytes", "1k", "--soft")
    assert json.loads(shell("quota", "list", "--json")) == {
        "path": "/teams/a", "znodes": 2, "max_znodes": 4, "soft_znodes": None, "bytes": 5, "max_bytes": None, "soft_bytes": 1024,
        "percent_used": 50}
    for nested in "/teams", "/teams/a/x":
        assert "cannot be nested" in shell("quota", "set", nested, "--znodes", 9, code=2)
    shell("quota", "rm", "/teams/a")
    assert shell("quota", "list") == shell("ls", "/zookeeper/quota") == ""
    assert "has no quota" in shell("quota", "rm", "/teams/a", code=3)


def test_a_dated_copy_is_no_queue(shell):
    shell("create", "/app")
    shell("cp", "-r", "/app", "/app-1799120709")
    assert "app-1799120709" in shell("ls", "/")
    assert "looks sequential" in shell("cp", "/app-1799120709", "/app/", code=2)


def test_long_lists_after_many_leaves_are_complete(ensemble, ringkeeper):
    """The leaves open the window, so the lists arrive together, and some are read twice."""
    server, all_paths = ensemble(1)[1], ["/t", *(f"/t/a{number:04}" for number in range(1500))]
    for parent in (f"/t/b{number:03}" for number in range(200)):
        all_paths += [parent, *(f"{parent}/{number:01000}" for number in range(100))]
    with server.connect() as client:
        for at in range(0, len(all_paths), 100):
            subtrees.fill(client, all_paths[at : at + 100], b"")
    assert without_progress(ringkeeper("shell", "-s", server.where, "find", "/t")).splitlines() == all_paths

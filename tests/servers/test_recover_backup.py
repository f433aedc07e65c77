"""`recover --backup` starts the new ensemble with the newer of survivor and backup."""

import pytest
from desk import SUPER, Desk
from fixture import wait_for


@pytest.fixture
def lost(ensemble, tmp_path):
    """Member 1 stops before the write of /paid. The backups `older`, `file` and `followed` are in `tmp_path`."""
    desk = Desk(three := ensemble(3, start=False))
    three.__enter__()
    with three[1].connect() as client:
        client.create("/first")
        wait_for("the identity is agreed", lambda: "agreed=true" in (three[1].data / "ringkeeper/identity").read_text(), 30)
        desk.run("backup", "save", tmp_path / "older", env=SUPER)
        client.create("/second")
    three[1].stop()
    three.settle()
    with desk.spawn("backup", "save", "--follow", tmp_path / "followed", env=SUPER) as follower:
        try:
            assert any("following" in line for line in follower.stdout)
            holder = three[2].connect()
            holder.create("/lock", flags=1)
            last = holder.create("/paid", b"yes")[1].czxid
            history = ["history", "/paid", "--data-dir", tmp_path / "followed"]
            wait_for("the backup has the write", lambda: "\t/paid\t" in desk.run(*history, code=None), 60)
        finally:
            follower.kill()
    desk.run("backup", "save", tmp_path / "file", env=SUPER)
    for member in three.members:
        member.kill()
    return desk, three[1], last


def recover(desk, survivor, *words, code=0):
    return desk.run("recover", survivor.cfg, "--lost", "2,3", *words, code=code)


def start_alone(survivor):
    survivor.listed, survivor.settings = [survivor], survivor.settings + "standaloneEnabled=false\n"
    survivor.restart()


@pytest.mark.parametrize("backup", ["file", "followed"])
def test_a_newer_backup_is_used_and_the_survivors_files_stay(lost, tmp_path, backup):
    desk, survivor, last = lost
    without, given = recover(desk, survivor), ["--backup", tmp_path / backup]
    assert "compare it first" in without
    assert "RK6005" in recover(desk, survivor, *given, "--confirm", without.split()[-1], code=1)
    plan = recover(desk, survivor, *given)
    assert "The backup is newer" in plan and "compare it first" not in plan
    recover(desk, survivor, *given, "--confirm", plan.split()[-1])
    [aside] = survivor.data.glob("before-recovery.*")
    assert "\t/second\t" in desk.run("history", "/second", "--data-dir", aside)
    start_alone(survivor)
    with survivor.connect() as client:
        assert sorted(client.children("/")) == ["first", "paid", "second", "zookeeper"]
        assert client.create("/new")[1].czxid >> 32 > last >> 32
    assert "before-recovery.*" in desk.run("shell", "cat", "/paid", "--at", hex(last), code=9)
    desk.run("backup", "save", tmp_path / "file", env=SUPER)


def test_an_older_backup_is_not_used_and_a_foreign_one_is_refused(lost, ensemble, tmp_path):
    desk, survivor, _ = lost
    other = Desk(one := ensemble(1, start=False))
    with one.__enter__()[1].connect() as client:
        client.create("/first")
    other.run("backup", "save", tmp_path / "foreign", env=SUPER)
    assert "RK6070" in recover(desk, survivor, "--backup", tmp_path / "foreign", code=1)
    assert "RK7011" in recover(desk, survivor, "--backup", tmp_path / "absent", code=1)
    # Without an identity, as in Apache's data, the znodes tell the ensembles apart.
    (identity := survivor.data / "ringkeeper/identity").rename(tmp_path / "identity")
    assert "no znode in common" in recover(desk, survivor, "--backup", tmp_path / "foreign", code=1)
    assert "The backup is newer" in recover(desk, survivor, "--backup", tmp_path / "file")
    (tmp_path / "identity").rename(identity)
    plan = recover(desk, survivor, "--backup", tmp_path / "older")
    assert "is not used" in plan
    recover(desk, survivor, "--backup", tmp_path / "older", "--confirm", plan.split()[-1])
    start_alone(survivor)
    with survivor.connect() as client:
        assert sorted(client.children("/")) == ["first", "second", "zookeeper"]
    # The nightly job goes on, and the only copy of /paid stays.
    assert "RK7031" in desk.run("backup", "save", tmp_path / "file", env=SUPER)
    assert b"/paid" in (tmp_path / "file.kept-1").read_bytes()


def test_a_snapshot_that_records_no_zxid_is_judged_by_its_znodes(lost, tmp_path):
    desk, survivor, last = lost
    desk.run("export", "--data-dir", survivor.data, tmp_path / "own")
    assert "is not used" in recover(desk, survivor, "--backup", *tmp_path.glob("own/version-2/snapshot.*"))
    desk.run("export", "--data-dir", desk.ensemble[2].data, tmp_path / "newer")
    given = ["--backup", *tmp_path.glob("newer/version-2/snapshot.*")]
    plan = recover(desk, survivor, *given)
    assert f"The backup is newer: it ends at zxid {last:#x}" in plan
    recover(desk, survivor, *given, "--confirm", plan.split()[-1])
    start_alone(survivor)
    with survivor.connect() as client:
        assert client.exists("/paid")

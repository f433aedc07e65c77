"""Two of three members are rolled back. The third keeps the acknowledged writes that only it has, and says so."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from desk import SUPER, Desk, metric
from fixture import servers, wait_for

RUNBOOK = servers.REPOSITORY / "deploy/manual/alerts/RingkeeperWritesMissing.md"
LOST = {f"lost{number}" for number in range(20)}


def write(member, names):
    with member.connect() as client:
        for name in sorted(names):
            client.create(f"/app/{name}")


def names(member):
    with member.connect() as client:
        client.sync()
        return set(client.children("/app"))


def stop(*members):
    for member in members:
        member.stop()


def start(three, *members):
    for member in members:
        member.launch()
    three.wait_serving(list(members))


def start_with_leader_3(three, *members):
    """Apache starts slowly, so the others would elect one of themselves."""
    three[3].launch()
    wait_for("member 3 votes", lambda: "LOOKING" in three[3].words, 60)
    for member in members[:-1]:
        member.launch()
    three.wait_serving(list(members))


def copy_disks(*members):
    """Returns a function that brings the copies back."""
    for member in members:
        shutil.copytree(member.data, f"{member.data}.copy")

    def roll_back():
        for member in members:
            shutil.rmtree(member.data)
            Path(f"{member.data}.copy").rename(member.data)

    return roll_back


def is_recorded(member):
    progress = (member.data / "ringkeeper/has-journal").read_text()
    return re.search(r"reached=(\w+)", progress)[1] == re.search(r"committed=(\w+)", progress)[1]


def lose_writes(three, newer, knows_commits=is_recorded, while_down=lambda: None, start=start):
    """Leaves member 1 killed with `LOST`. Members 2 and 3 use the epoch of those writes again, for `newer`."""
    start(three, *three.members)
    with three[1].connect() as client:
        client.create("/app")
    three.settle()
    for member in three.members:
        member.kill()
    roll_back = copy_disks(three[2], three[3])
    start(three, *three.members)
    write(three[1], LOST)
    three.settle()
    wait_for("the commits are recorded", lambda: knows_commits(three[1]), 30)
    for member in three.members:
        member.kill()
    roll_back()
    while_down()
    start(three, three[2], three[3])
    write(three[2], newer)


def must_report(member):
    wait_for("it reports the missing writes", lambda: "RK3120" in member.words, 90)
    assert not member.status()


def on_disk(desk, directory):
    return set(re.findall(r"^/app/(\w+)", desk.run("inspect", directory, "--znodes", "/app"), re.MULTILINE))


def follow_runbook(desk, member, directory):
    script = "".join(re.findall(r"```sh\n(.*?)```", RUNBOOK.read_text(), re.DOTALL))
    script = script.replace("/etc/ringkeeper/zoo.cfg", str(member.cfg)).replace("/var/lib/ringkeeper", str(member.data))
    script = f'ringkeeper() {{ {servers.ringkeeper_binary()} "$@"; }}\n' + script.replace("--only-missing", "--only-missing --yes")
    return subprocess.check_output(["bash", "-ec", script], cwd=directory, env=os.environ | desk.variables | SUPER, text=True)


@pytest.mark.parametrize("newer_count", [1, 40], ids=["trunc", "diff"])
def test_the_runbook_gets_the_writes_back(ensemble, tmp_path, newer_count):
    desk, newer = Desk(three := ensemble(3, start=False)), {f"newer{number}" for number in range(newer_count)}
    three[1].settings += "ringkeeper.historyHours=0\n"
    lose_writes(three, newer)
    for _ in range(2):
        three[1].kill()
        must_report(three[1].launch())
        wait_for("the refusal is recorded", lambda: "missing=ffff" not in (three[1].data / "ringkeeper/has-journal").read_text(), 30)
    said = desk.run("status", code=3, env=SUPER)
    assert re.search(r"acknowledged writes that are missing.*after zxid 0x\w+, up to 0x\w+", " ".join(said.split())), said
    assert [metric(it, "ringkeeper_writes_missing") for it in three.members] == [1, 0, 0]
    assert on_disk(desk, three[1].data) == LOST
    assert "nothing to do" in desk.run("rejoin", 2, env=SUPER)
    assert "RK3122" in desk.run("rejoin", 7, env=SUPER, code=1)
    assert metric(three[1], "ringkeeper_writes_missing") == 1

    assert re.search(r"0x\w+ .* create2 /app/lost7", follow_runbook(desk, three[1], tmp_path))
    three[1].restart()
    assert [names(it) for it in three.members] == [LOST | newer] * 3

    # A restore discards acknowledged writes on purpose, so a member that was down rejoins by itself.
    three[2].stop()
    three.wait_serving([three[1], three[3]])
    desk.run("backup", "restore", *tmp_path.glob("rescued/version-2/snapshot.*"), "--yes", env=SUPER)
    start(three, three[2])
    assert (names(three[2]), on_disk(desk, *three[2].data.glob("ringkeeper/replaced.*"))) == (LOST, LOST | newer)


@pytest.mark.parametrize("others", ["ringkeeper", "apache39"])
def test_sessions_that_the_others_lack_keep_no_member_out(ensemble, others):
    """As after a restore of volume snapshots that were taken a few seconds apart."""
    three = ensemble(["ringkeeper", others, others], start=False, tick=500)
    start(three, *three.members)
    with three[1].connect() as client:
        client.create("/app")
    write(three[1], {"common"})
    three.settle()
    stop(*three.members)
    roll_back = copy_disks(three[2], three[3])
    start(three, *three.members)
    for _ in range(10):
        names(three[1])
    three.settle()
    wait_for("the commits are recorded", lambda: is_recorded(three[1]), 30)
    stop(*three.members)
    roll_back()
    start(three, three[2], three[3])
    write(three[2], {"newer"})
    for _ in range(2):
        three[1].stop()
        start(three, three[1])
        assert names(three[1]) == {"common", "newer"} and "RK3120" not in three[1].words
    assert not list(three[1].data.glob("ringkeeper/replaced.*"))


def test_a_member_without_an_identity_logs_nothing_on_top_of_the_writes(ensemble):
    """As in an ensemble whose voters have never all been up together."""
    desk = Desk(three := ensemble(3, start=False))

    def forget_identity():
        for member in three.members:
            (member.data / "ringkeeper/identity").unlink()

    lose_writes(three, {f"newer{number}" for number in range(40)}, while_down=forget_identity)
    must_report(three[1].launch())
    three[1].stop()
    assert on_disk(desk, three[1].data) == LOST


@pytest.mark.parametrize("newer_count", [1, 40], ids=["trunc", "diff"])
def test_an_apache_leader_erases_nothing(ensemble, newer_count):
    desk = Desk(three := ensemble(["ringkeeper", "apache39", "apache39"], start=False, tick=500))
    lose_writes(three, newer := {f"newer{number}" for number in range(newer_count)})
    must_report(three[1].launch())
    desk.run("rejoin", 1, "--admin", three[1].admin, env=SUPER)
    three.wait_serving()
    assert names(three[1]) == newer
    assert on_disk(desk, *three[1].data.glob("ringkeeper/replaced.*")) - newer == LOST


def test_the_lowest_voter_does_not_serve_its_own_lineage_for_ever_under_apache(ensemble):
    """Member 2 could have the same mismatch, and so has the first turn to fetch a snapshot."""
    three = ensemble(["ringkeeper", "ringkeeper", "apache39"], start=False, tick=500)
    lose_writes(three, {f"newer{number}" for number in range(40)}, start=start_with_leader_3)
    must_report(three[1].launch())


def test_a_member_whose_epoch_is_above_an_apache_leaders_keeps_the_writes(ensemble):
    """Apache does not raise its epoch for this member, so no synchronization begins."""
    desk = Desk(three := ensemble(["ringkeeper", "apache39", "apache39"], start=False, tick=500))
    start(three, *three.members)
    with three[1].connect() as client:
        client.create("/app")
    three.settle()
    stop(*three.members)
    roll_back = copy_disks(three[2], three[3])
    # As after several elections.
    for file in three.directory.glob("*/data0/*/acceptedEpoch"):
        file.write_text("9")
    start(three, *three.members)
    write(three[1], LOST)
    stop(*three.members)
    roll_back()
    start(three, three[2], three[3])
    write(three[2], {"newer"})
    must_report(three[1].launch())
    desk.run("rejoin", 1, "--admin", three[1].admin, env=SUPER)
    wait_for("it says that it cannot rejoin", lambda: "RK3123" in three[1].words, 60)
    assert metric(three[1], "ringkeeper_writes_missing") == 1

    three[1].stop()
    (old := three[1].data / "before-recovery.0").mkdir()
    (three[1].data / "ringkeeper").rename(old / "ringkeeper")
    start(three, three[1])
    assert (names(three[1]), on_disk(desk, old)) == ({"newer"}, LOST)


def test_later_writes_do_not_hide_the_loss(ensemble):
    """In the leader's snapshot, the lost znodes look as if they had been deleted like their siblings."""
    desk = Desk(three := ensemble(3, start=False, settings="forceSnapshotSync=true\n"))
    lose_writes(three, set())
    with three[2].connect() as client:
        for _ in range(3 * len(LOST)):
            client.create("/app/sibling")
            client.delete("/app/sibling")
    stop(three[2], three[3])
    start(three, three[2], three[3])
    must_report(three[1].launch())
    assert on_disk(desk, three[1].data) == LOST
    desk.run("rejoin", 1, env=SUPER)
    three.wait_serving()
    assert (names(three[1]), on_disk(desk, *three[1].data.glob("ringkeeper/replaced.*"))) == (set(), LOST)


def test_a_detached_member_no_longer_stays_out(ensemble):
    desk = Desk(three := ensemble(3, start=False))
    lose_writes(three, {"newer"})
    must_report(three[1].launch())
    wait_for("the refusal is recorded", lambda: "missing=ffff" not in (three[1].data / "ringkeeper/has-journal").read_text(), 30)
    stop(*three.members)
    for member in three[2], three[3]:
        shutil.rmtree(member.data)
        shutil.copytree(three[1].data, member.data)
        member.write_id()
    for member in three.members:
        desk.run("detach", member.cfg)
    start(three, *three.members)
    assert names(three[2]) == LOST


def test_the_first_start_after_an_upgrade_knows_the_commits_from_the_history(ensemble):
    desk = Desk(three := ensemble(3, start=False))

    def is_in_history(member):
        reached = re.search(r"reached=(\w+)", (member.data / "ringkeeper/has-journal").read_text())[1]
        return any(int(reached, 16).to_bytes(8, "little") in it.read_bytes() for it in member.data.glob("ringkeeper/history/committed"))

    lose_writes(three, {"newer"}, is_in_history)
    progress = three[1].data / "ringkeeper/has-journal"
    progress.write_text(re.sub("committed=.*\n", "", progress.read_text()))
    must_report(three[1].launch())
    assert on_disk(desk, three[1].data) == LOST


def test_the_majority_goes_on_if_the_member_with_the_lost_writes_wins_the_election(ensemble):
    """Member 1 has the highest epoch. Members 2 and 3 refuse it for their own writes, and elect one of themselves."""
    desk = Desk(three := ensemble(3, start=False))
    start(three, *three.members)
    with three[1].connect() as client:
        client.create("/app")
    three.settle()
    stop(*three.members)
    roll_back = copy_disks(three[2], three[3])
    for _ in range(5):
        start(three, *three.members)
        stop(*three.members)
    start(three, *three.members)
    write(three[1], LOST)
    three.settle()
    stop(*three.members)
    roll_back()
    start(three, three[2], three[3])
    write(three[2], {"newer"})
    wait_for("both have the write", lambda: names(three[3]) == {"newer"}, 30)
    stop(three[2], three[3])
    three[1].launch()
    must_report(three[2].launch())
    start(three, three[3])
    must_report(three[1])
    assert (names(three[2]), on_disk(desk, three[1].data)) == ({"newer"}, LOST)

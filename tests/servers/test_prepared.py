"""Data that `backup restore --data-dir` has prepared never outvotes data that has served."""

import pytest
from desk import SUPER, Desk
from fixture import wait_for


@pytest.fixture
def prepare(ensemble, tmp_path):
    """Gives stopped members the backup of a lone server that has /staging."""
    desk = Desk(staging := ensemble(1, start=False))
    with staging.__enter__()[1].connect() as client:
        client.create("/staging")
    desk.run("backup", "save", tmp_path / "backup", env=SUPER)
    staging[1].stop()

    def restore(*members):
        for member in members:
            member.write_id()
            member.empty()
            # zkServer-initialize.sh leaves this file. It must not let the member start without the other voters.
            (member.data / "initialize").touch()
            desk.run("backup", "restore", tmp_path / "backup", "--data-dir", member.write_configuration())

    return restore


def top(member):
    with member.connect() as client:
        client.sync()
        return [name for name in ["/production", "/staging"] if client.exists(name)]


def must_wait(member):
    wait_for("it reports no quorum", lambda: "RK3110" in member.log.read_text()[member.log_start:] or member.status(), 60)
    assert not member.status()


def test_a_member_that_is_prepared_again_loses_no_write(ensemble, prepare):
    three = ensemble(3, start=False)
    prepare(*three.members)
    three.__enter__()[1].stop()
    with three[2].connect() as client:
        client.create("/production")
    three[2].kill()
    three[3].kill()
    prepare(three[2])
    three[1].launch()
    for _ in range(2):
        three[2].kill()
        must_wait(three[2].launch())
    three[3].launch()
    assert [top(it) for it in three.members] == [["/production", "/staging"]] * 3


@pytest.mark.parametrize("others", ["ringkeeper", "apache39"])
def test_another_servers_backup_replaces_nothing(ensemble, prepare, others):
    three = ensemble(["ringkeeper", others, others])
    with three[2].connect() as client:
        client.create("/production")
    three.settle()
    for member in three.members:
        member.kill()
        (member.data / "ringkeeper/identity").unlink(missing_ok=True)
    prepare(three[1])
    three[2].launch()
    must_wait(three[1].launch())
    three[3].launch()
    assert [top(it) for it in three.members[1:]] == [["/production"]] * 2


def launch_initialized(member):
    (member.data / "initialize").touch()
    return member.launch()


@pytest.mark.parametrize("third", ["prepared", "empty"])
def test_prepared_voters_wait_for_the_third(ensemble, prepare, third):
    three = ensemble(3, start=False)
    prepare(*three.members[:3 if third == "prepared" else 2])
    three[1].launch()
    must_wait(three[2].launch())
    three[3].launch()
    assert [top(it) for it in three.members] == [["/staging"]] * 3


@pytest.mark.parametrize("third", ["prepared", "empty"])
def test_initialize_lets_a_quorum_of_prepared_voters_begin_without_the_third(ensemble, prepare, third):
    three = ensemble(3, start=False)
    prepare(*three.members[:3 if third == "prepared" else 2])
    launch_initialized(three[1])
    with launch_initialized(three[2]).connect() as client:
        client.create("/production")
    assert top(three[3].launch()) == ["/production", "/staging"]


def test_a_voter_that_stayed_prepared_forms_no_second_quorum(ensemble, prepare):
    three = ensemble(3, start=False)
    prepare(*three.members)
    launch_initialized(three[1])
    with launch_initialized(three[2]).connect() as client:
        client.create("/production")
    three[1].kill()
    three[2].kill()
    prepare(three[2])
    three[3].launch()
    for launch in type(three[2]).launch, launch_initialized:
        must_wait(launch(three[2]))
        assert not three[3].status()
        three[2].kill()


def test_initialized_voters_get_the_prepared_data(ensemble, prepare):
    three = ensemble(3, start=False)
    prepare(three[1])
    must_wait(three[1].launch())
    for member in three.members[1:]:
        member.write_id()
        (member.data / "initialize").touch()
        member.launch()
    assert top(three[2]) == ["/staging"]

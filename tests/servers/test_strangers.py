"""Another user of the members' machine does not replicate, unless that user runs a member. Needs root."""

import os
import shutil
import subprocess
from collections.abc import Callable

import pytest
from fixture import Ensemble, Server, servers, wait_for

Make = Callable[..., Ensemble]
NOBODY = 65534
REFUSED = "does not belong to a user who runs a member", "who runs no member on this host"

pytestmark = [pytest.mark.system, pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a server as another user")]


def launch_as(user: int, member: Server) -> None:
    """On a disk of that user, which is empty at first."""
    member.cluster.directory.chmod(0o755)
    binary = member.cluster.directory / "ringkeeper"
    if not binary.exists():
        shutil.copy(servers.ringkeeper_binary(), binary)
    member.data = member.directory / f"data-of-{user}"
    member.write_configuration()
    os.chown(member.data, user, user)
    member.launch(words=[binary, "serve", member.cfg], user=user, group=user, extra_groups=[], cwd="/")


def stays_out(stranger: Server, members: list[Server]) -> None:
    wait_for("each member refuses", lambda: all(any(why in it.log.read_text() for why in REFUSED) for it in members), 60)
    assert not stranger.serves()


def without_the_observer(ensemble: Make, settings: str = "") -> Ensemble:
    """Only the observer itself lists server 3."""
    made = ensemble(2, observers=["ringkeeper"], settings=settings, start=False)
    for member in made.members[:2]:
        member.listed = made.members[:2]
        member.launch()
    made.wait_serving(made.members[:2])
    return made


def test_an_unlisted_observer_of_another_user_stays_out(ensemble: Make) -> None:
    made = without_the_observer(ensemble)
    launch_as(NOBODY, made[3])
    stays_out(made[3], made.members[:2])


def test_peer_addresses_admits_it(ensemble: Make) -> None:
    made = without_the_observer(ensemble, "ringkeeper.peerAddresses=127.0.0.1\n")
    launch_as(NOBODY, made[3])
    wait_for("it serves", made[3].serves, 60)


@pytest.mark.parametrize("sid", [1, 3], ids=["it is dialled", "it dials"])
def test_another_user_does_not_inherit_the_place_of_a_stopped_member(ensemble: Make, sid: int) -> None:
    made = ensemble()
    member, data, others = made[sid], made[sid].data, [it for it in made.members if it.sid != sid]
    member.stop()
    made.wait_serving(others)
    launch_as(NOBODY, member)
    stays_out(member, others)
    member.data = data
    member.restart()


def test_each_member_may_have_its_own_user(ensemble: Make) -> None:
    made = ensemble(start=False)
    for member in made.members:
        launch_as(20_000 + member.sid, member)
    made.wait_serving()
    for member in made.members:
        member.stop()
        launch_as(20_000 + member.sid, member)
        made.wait_serving()


def behind_dnat(ensemble: Make, settings: str = "") -> Ensemble:
    """Each member listens on 127.0.0.1, and the others list it under an address and ports at which nobody listens."""
    made = ensemble(settings=settings, start=False)
    subprocess.run(["ip", "route", "replace", "192.0.2.0/24", "dev", "lo", "src", "127.0.0.1"], check=True)
    for member in made.members:
        for listed, real in (2888, member.quorum_port), (3888, member.election_port):
            rule = f"OUTPUT -p tcp -d 192.0.2.{member.sid} --dport {listed} -j DNAT --to 127.0.0.1:{real}"
            subprocess.run(["iptables", "-t", "nat", "-A", *rule.split()], check=True)
        member.listed = [member]
        member.settings += "".join(f"server.{it.sid}=192.0.2.{it.sid}:2888:3888\n" for it in made.members if it is not member)
    return made


@pytest.mark.isolated
@pytest.mark.parametrize("settings", ["", "quorumListenOnAllIPs=true\n"], ids=["one address", "all addresses"])
def test_dnat_admits_members_and_no_other_user(ensemble: Make, settings: str) -> None:
    made = behind_dnat(ensemble, settings)
    for member in made.members:
        launch_as(20_000 + member.sid % 2, member)
    made.wait_serving()
    made[1].stop()
    made.wait_serving(made.members[1:])
    launch_as(NOBODY, made[1])
    stays_out(made[1], made.members[1:])


@pytest.mark.isolated
def test_a_member_does_not_dial_another_user_through_dnat(ensemble: Make) -> None:
    made = behind_dnat(ensemble).__enter__()
    made[1].stop()
    # The stranger reaches nobody, so only the members' own calls can meet it.
    made[1].settings = made[1].settings.replace(":3888", ":3889")
    launch_as(NOBODY, made[1])
    made[2].stop()
    wait_for("member 3 hangs up", lambda: REFUSED[1] in made[3].words, 60)
    assert not made[1].serves()


def test_apache_may_run_as_another_user(ensemble: Make) -> None:
    """Apache's server 1 hangs up right after it has asked to be dialled back."""
    made = ensemble(["apache39", "ringkeeper", "ringkeeper"], start=False)
    made.directory.chmod(0o755)
    made[1].write_configuration()
    os.chown(made[1].data, NOBODY, NOBODY)
    for member in made.members[1:]:
        member.launch()
    for _ in "first start", "restart":
        made[1].stop()
        # The jars may be in root's home directory.
        made[1].launch(before=["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--inh-caps=+dac_read_search",
                               "--ambient-caps=+dac_read_search"])
        made.wait_serving()

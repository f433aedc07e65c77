"""What the leader takes a member for, when that member changes its program."""

import shutil

from fixture import servers, wait_for
from test_ignored_lines import takes
from test_session_passwords import Pod
from test_ttl import is_created

LARGE_BUFFER = "jute.maxbuffer=16777216\n"


def test_apaches_vote_outweighs_an_earlier_link(ensemble):
    four = ensemble(3, observers=["ringkeeper"], settings=LARGE_BUFFER, calm=True)
    four.settle()
    assert takes(four.leader(), 3_000_000)
    four[4].stop()
    four[4].empty()
    # No follower listens on this port, so the observer votes but never has a quorum link.
    four[4].settings += f"observerMasterPort={servers.unused_ports(1)[0]}\n"
    four[4].kind = "apache39"
    four[4].launch()
    wait_for("the leader knows the observer", lambda: "RK4006" in four.leader().words, 60)
    assert not takes(four.leader(), 3_000_000) and not is_created(four.leader(), "/ttl")


def test_the_last_release_is_not_taken_for_apache(ensemble, tmp_path):
    import released

    three = ensemble(3, server=Pod, settings=LARGE_BUFFER)
    old = next(it for it in three.members if it is not three.leader())
    assert is_created(three.leader(), "/before")
    old.stop()
    # Without data it has no identity, so only its vote tells it from Apache.
    old.empty()
    old.binary = shutil.copy(released.binary(released.LAST), tmp_path / "ringkeeper")
    old.restart()
    three.settle()
    assert is_created(three.leader(), "/while-it-runs") and takes(three.leader(), 3_000_000)
    old.stop()
    assert is_created(three.leader(), "/while-it-is-down") and takes(three.leader(), 3_000_000)

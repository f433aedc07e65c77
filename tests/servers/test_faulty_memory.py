"""A bit flips in the memory of a real leader, and a follower with a new disk then asks for its tree."""

import contextlib
import os
import re

import pytest
from desk import Desk
from fixture import wait_for

pytestmark = pytest.mark.system


def flip_last_bit(member, value):
    """Changes every copy of `value` in the memory of this member, which the test has started."""
    with open(f"/proc/{member.process.pid}/maps") as maps, open(f"/proc/{member.process.pid}/mem", "r+b", 0) as memory:
        for span, mode, _, _, inode in [line.split()[:5] for line in maps]:
            start, end = (int(it, 16) for it in span.split("-"))
            for at in range(start, end, 1 << 24) if (mode, inode) == ("rw-p", "0") else ():
                with contextlib.suppress(OSError):
                    part = os.pread(memory.fileno(), min(end - at, (1 << 24) + len(value)), at)
                    for found in re.finditer(value, part):
                        os.pwrite(memory.fileno(), bytes([value[-1] ^ 1]), at + found.end() - 1)


def read(member):
    with member.connect() as client:
        client.sync()
        return client.get("/config")[0]


def test_the_leader_repairs_its_tree_instead_of_passing_it_on(ensemble):
    desk = Desk(three := ensemble(3, start=False, settings="ringkeeper.shards=2\nforceSnapshotSync=true\n"))
    three.__enter__()
    leader, (renewed, other) = three.leader(), three.followers()
    value = os.urandom(8).hex().encode() + b";port=5432"
    with leader.connect() as client:
        client.create("/config", value)
    flip_last_bit(leader, value)
    assert read(leader).endswith(b"port=5433")

    renewed.kill()
    renewed.empty()
    renewed.launch()
    wait_for("the leader reports its memory", lambda: "RK3208" in leader.words, 30)
    three.wait_serving()
    assert [read(member) for member in three.members] == [value] * 3
    assert "RingkeeperDigestsDiffer" in desk.run("status", code=None)

    leader.kill()
    wait_for("the two others serve", lambda: renewed.status() and other.status() and three.leader(), 30)
    assert read(renewed) == value


@pytest.mark.parametrize(("copier", "has_compared"), [(1, True), (2, True), (2, False)])
def test_a_confirmed_tree_replaces_a_wrong_copy_of_apache_without_a_majority(ensemble, copier, has_compared):
    """Member 2 wins the election, so the wrong copy is the follower's in one case, and the leader's in the others."""
    three = ensemble(["ringkeeper", "ringkeeper", "apache39"], settings="snapshotSizeFactor=-1\n")
    three.lead("apache39")
    value = os.urandom(8).hex().encode() + b";port=5432"
    with three[3].connect() as client:
        client.create("/config", value)
        for _ in range(600):  # Apache keeps fewer transactions for a DIFF.
            client.set("/", b"")
        flip_last_bit(three[3], value)
        three[copier].kill()
        three[copier].empty()
        wait_for("the copy serves", three[copier].launch().serves, 30)
        if has_compared:
            assert read(three[copier]).endswith(b"port=5433")
        three[copier].restart()
        three[3].kill()
    wait_for("the wrong copy is replaced", lambda: "requests a snapshot" in three[copier].words, 30)
    three.wait_serving([three[1], three[2]])
    assert [read(three[sid]) for sid in (1, 2)] == [value] * 2


def test_a_wrong_copy_does_not_replace_a_confirmed_tree_that_is_far_behind(ensemble):
    three = ensemble(["ringkeeper", "ringkeeper", "apache39"])
    three.lead("apache39")
    value = os.urandom(8).hex().encode() + b";port=5432"
    with three[3].connect() as client:
        client.create("/config", value)
        for _ in range(600):
            client.set("/", b"")
        flip_last_bit(three[3], value)
        three[2].kill()
        three[2].empty()
        wait_for("the copy serves", three[2].launch().serves, 30)
        assert read(three[2]).endswith(b"port=5433")
        three[1].kill()
        for _ in range(1000):
            client.set("/", bytes(30_000))
        three[3].kill()
    three[1].launch()
    wait_for("the wrong copy is replaced", lambda: "requests a snapshot" in three[2].words, 60)
    three.wait_serving([three[1], three[2]])
    assert [read(three[sid]) for sid in (1, 2)] == [value] * 2

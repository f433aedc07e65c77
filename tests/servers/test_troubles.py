"""`status` does not say GOOD during a trouble in which all members answer."""

import itertools

import pytest
from desk import SUPER, Desk
from fixture import wait_for

from client import Refused


def is_degraded_by(desk, text):
    said = desk.run("status", code=None, env=SUPER)
    return "DEGRADED: 3 of 3" in said and text in said


def test_a_member_in_a_crash_loop(ensemble):
    desk = Desk(made := ensemble(start=False))
    victim = made.__enter__().followers()[0]

    def crash():
        victim.kill()
        wait_for("it is back", victim.launch().serves, 60)
        return is_degraded_by(desk, f"member {victim.sid} keeps leaving and rejoining")

    assert not crash(), "one restart is no loop"
    wait_for("the loop is reported", crash, 90, 1)
    desk.run("status", "--wait", 120, env=SUPER)


def test_a_full_tree(ensemble):
    desk = Desk(made := ensemble(start=False, settings="ringkeeper.treeMemoryMb=8\n"))
    with made.__enter__().leader().connect() as client:
        with pytest.raises(Refused):
            for number in itertools.count():
                client.create(f"/{number}", bytes(500_000))
        wait_for("the full tree is reported", lambda: is_degraded_by(desk, "Full tree"), 15, 0.5)
        for number in range(3):
            client.delete(f"/{number}")
    desk.run("status", "--wait", 60, env=SUPER)

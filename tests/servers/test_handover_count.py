"""Planned handovers are no elections."""

from desk import SUPER, Desk


def test_five_handovers_give_no_warning(ensemble):
    desk = Desk(three := ensemble(3, start=False))
    three.__enter__()
    for _ in range(5):
        desk.run("status", "--wait", 60)
        desk.run("handover", "--to", three.leader().sid % 3 + 1, env=SUPER)
    assert "RingkeeperFrequentElections" not in desk.run("status", "--wait", 60)

"""The judge of what clients believe must be able to condemn, and must not condemn a test that was merely held up. No server needed.

    tests/run session-checker
"""

from collections.abc import Callable

import pytest
from beliefs import CAME_BACK, ENDED_ANSWERED, LIVE_EXPIRED, LOST_WRITE, TWO_HOLDERS, Belief, Ledger


def sound() -> Ledger:
    """Session 1 holds a lock and is seen to have ended at the time 5. Session 2 gets the lock then, and writes."""
    ledger = Ledger()
    ledger.born(1, 10)
    ledger.born(2, 11)
    ledger.beliefs += [Belief("a", 0, 1, 1, 1.0, 3.0), Belief("a", 1, 2, 2, 5.0, 9.0)]
    ledger.listed({1, 2}, 11, 0.5, 1.0)
    ledger.listed({2}, 20, 4.0, 5.0)
    ledger.told_expired(1, 1, 6.0)
    ledger.writes.append(("/w", 7.0))
    return ledger


CASES: dict[str, tuple[Callable[[Ledger], object], set[str]]] = {
    "nothing more": (lambda _: None, set()),
    "another lock at the same time": (lambda it: it.beliefs.append(Belief("b", 0, 1, 1, 1.0, 8.0)), set()),
    "a holder on its next connection": (lambda it: it.beliefs.append(Belief("a", 1, 2, 3, 9.5, 12.0)), set()),
    "a holder that was held up before it had proof": (lambda it: it.beliefs.append(Belief("a", 0, 1, 1, 8.0)), set()),
    "an answer to what was asked before the end": (lambda it: it.answered(1, 1, 4.9), set()),
    "an old list with an ended session": (lambda it: it.listed({1, 2}, 11, 0.5, 8.0), set()),
    "an old list without a new session": (lambda it: (it.listed({1}, 10, 0.5, 8.0), it.answered(2, 1, 9.0)), set()),
    "two holders at once": (lambda it: it.beliefs.append(Belief("a", 0, 1, 3, 4.0, 5.1)), {TWO_HOLDERS}),
    "a holder that is back after the next one": (lambda it: it.beliefs.append(Belief("a", 0, 1, 3, 10.0, 11.0)), {TWO_HOLDERS}),
    "a ticket that is served out of turn": (lambda it: it.beliefs.append(Belief("a", 2, 3, 3, 8.0, 8.1)), {TWO_HOLDERS}),
    "an answer after the end": (lambda it: it.answered(1, 1, 5.1), {ENDED_ANSWERED}),
    "expired, and there after a later write": (lambda it: (it.told_expired(2, 3, 7.0), it.listed({2}, 20, 7.1, 7.2)), {LIVE_EXPIRED}),
    "ended, and there after a later write": (lambda it: it.listed({1, 2}, 30, 5.5, 5.6), {CAME_BACK}),
    "a write that nobody has": (lambda it: it.writes.append(("/gone", 8.0)), {LOST_WRITE}),
}


@pytest.mark.parametrize(("change", "rules"), CASES.values(), ids=CASES)
def test_the_judge_finds_the_broken_rules(change, rules):
    ledger = sound()
    change(ledger)
    assert {finding.rule for finding in ledger.findings() + ledger.lost_writes(1, {"/w"})} == rules

"""The checker of watches finds each kind of fault, and accepts all that the promise allows. No server needed."""

from collections import Counter
from dataclasses import replace

import pytest
from watch_checker import (
    CATCH_UP,
    CHILD,
    DATA,
    EARLY,
    EXISTS,
    LATE,
    LOST,
    MISORDERED,
    PERSISTENT,
    RECURSIVE,
    REPEATED,
    UNASKED,
    WRONG_REPLY,
    Event,
    Reply,
    Stream,
    check,
)
from watch_history import CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, Change, History, Transaction

HISTORY = History([
    Transaction(1, [Change(CREATED, path) for path in ("/a", "/a/x", "/b", "/e", "/e/1", "/e/2", "/e/3")]),
    Transaction(2, [Change(DATA_CHANGED, "/a/x")]),
    Transaction(3, [Change(CREATED, "/a/y"), Change(DATA_CHANGED, "/b")]),
    Transaction(4, [Change(DATA_CHANGED, "/a/x")]),
    Transaction(5, [Change(DELETED, "/a/y")]),
    Transaction(6, [Change(DATA_CHANGED, "/b")]),
    Transaction(7, [Change(DELETED, path) for path in ("/e/1", "/e/2", "/e/3")], is_ordered=False),
])

# A connection with watches of all kinds.
SOUND = {
    "get x": Reply(1, "getData", "/a/x", exists=True, mzxid=1, sets=DATA),
    "miss y": Reply(1, "exists", "/a/y", exists=False, sets=EXISTS),
    "list a": Reply(1, "getChildren", "/a", children=["x"], sets=CHILD),
    "watch b": Reply(1, "addWatch", "/b", sets=PERSISTENT),
    "x changed": Event(2, DATA_CHANGED, "/a/x"),
    "y created": Event(3, CREATED, "/a/y"),
    "a has y": Event(3, CHILDREN_CHANGED, "/a"),
    "b changed": Event(3, DATA_CHANGED, "/b"),
    "list y": Reply(3, "getChildren2", "/a/y", pzxid=3, children=[], sets=CHILD),
    "watch all a": Reply(4, "addWatch", "/a", sets=RECURSIVE),
    "y deleted": Event(5, DELETED, "/a/y"),
    "remove b": Reply(5, "removeWatches", "/b", removes=(PERSISTENT,), had_watch=True),
    "ping": Reply(7, "ping"),
}


def verdict(items, last_zxid=0):
    finding = check(HISTORY, Stream("a test", last_zxid, list(items)), Counter())
    return finding and finding.rule


def without(name):
    return [item for key, item in SOUND.items() if key != name]


def inserted(item, after, leave_out=None):
    items = without(leave_out)
    items.insert(items.index(SOUND[after]) + 1, item)
    return items


def moved(name, after):
    return inserted(SOUND[name], after, leave_out=name)


def altered(name, **fields):
    item = SOUND[name]._replace(**fields) if isinstance(SOUND[name], Event) else replace(SOUND[name], **fields)
    return (SOUND | {name: item}).values()


FAULTS = {
    **{f"without {name}": (without(name), LOST) for name, item in SOUND.items() if isinstance(item, Event)},
    **{f"twice {name}": (inserted(item, name), REPEATED) for name, item in SOUND.items() if isinstance(item, Event)},
    "a gap before the connection breaks": (without("y created")[:7], LOST),
    "a repetition at the very end": (inserted(SOUND["y deleted"], "ping"), REPEATED),
    "two transactions swapped": (moved("x changed", "y created"), MISORDERED),
    "two changes of a multi swapped": (moved("a has y", "b changed"), MISORDERED),
    "the parent before the child": (moved("y created", "a has y"), MISORDERED),
    "after a read that shows the change": (moved("b changed", "list y"), LATE),
    "after the reply to removeWatches": (moved("y deleted", "remove b"), LATE),
    "before the reply that sets the watch": (moved("watch b", "b changed"), EARLY),
    "without a watch": (without("get x"), UNASKED),
    "a one-shot watch fires again": (inserted(Event(4, DATA_CHANGED, "/a/x"), "list y"), UNASKED),
    "a removed watch fires": (inserted(Event(6, DATA_CHANGED, "/b"), "remove b"), UNASKED),
    "a recursive watch reports children": (inserted(Event(5, CHILDREN_CHANGED, "/a"), "y deleted"), UNASKED),
    "a change that was never committed": (inserted(Event(8, DATA_CHANGED, "/a/x"), "ping"), UNASKED),
    "a catch-up without setWatches": (inserted(Event(CATCH_UP, DATA_CHANGED, "/a/x"), "watch b"), UNASKED),
    "another type": (altered("x changed", kind=DELETED), UNASKED),
    "another zxid": (altered("x changed", zxid=4), UNASKED),
    "data that is newer than its reply": (altered("get x", mzxid=2), WRONG_REPLY),
    "a znode that is newer than its reply": (altered("miss y", exists=True), WRONG_REPLY),
    "children that are newer than their reply": (altered("list a", children=["x", "y"]), WRONG_REPLY),
    "a watch that the server has forgotten": (altered("remove b", had_watch=False), WRONG_REPLY),
    "a zxid that decreases": (altered("ping", zxid=4), WRONG_REPLY),
}


def test_a_sound_stream_may_break_anywhere():
    items = list(SOUND.values())
    assert {verdict(items[:length]) for length in range(len(items) + 1)} == {None}


def test_the_tally_counts_what_was_checked():
    check(HISTORY, Stream("a test", 0, list(SOUND.values())), tally := Counter())
    assert +tally == {"events": 5, "replies": 8, DATA: 1, EXISTS: 1, CHILD: 2, PERSISTENT: 1, RECURSIVE: 1, "removed watches": 1}


@pytest.mark.parametrize(("items", "rule"), FAULTS.values(), ids=FAULTS)
def test_a_fault_is_found(items, rule):
    assert verdict(items) == rule


def test_set_watches_brings_what_was_missed_and_sets_the_rest():
    reply = Reply(3, "setWatches2", restores={DATA: ["/a/x", "/gone"], EXISTS: ["/a/y"], CHILD: ["/a"], PERSISTENT: ["/b"]})
    missed = [Event(CATCH_UP, CHILDREN_CHANGED, "/a"), Event(CATCH_UP, DELETED, "/gone"), Event(CATCH_UP, CREATED, "/a/y")]
    later = [Event(4, DATA_CHANGED, "/a/x"), Event(6, DATA_CHANGED, "/b"), SOUND["ping"]]
    assert verdict([*missed, reply, *later], last_zxid=2) is None
    assert verdict([*reversed(missed), reply, *later], last_zxid=2) is None
    assert verdict([*missed[1:], reply, *later], last_zxid=2) == LOST
    assert verdict([*missed, reply, *later[1:]], last_zxid=2) == LOST
    assert verdict([*missed[1:], reply, missed[0], *later], last_zxid=2) == LATE
    assert verdict([*missed, reply, *later], last_zxid=3) == UNASKED
    assert verdict([*missed, reply, *later], last_zxid=4) == WRONG_REPLY


@pytest.mark.parametrize(("order", "is_sound"), [
    ("1p3pp", True), ("3pp1p", True), ("p3p1p", True), ("13ppp", False), ("1p3p", False), ("1ppp", False), ("1p1p3pp", False),
    ("pp1p3", False), ("1p2p3p", False)])
def test_the_end_of_a_session_deletes_in_any_order(order, is_sound):
    """A digit is the deletion of that ephemeral, and `p` is the event of their parent. Nobody watches the second one."""
    watches = [Reply(6, "addWatch", path, sets=PERSISTENT) for path in ("/e", "/e/1", "/e/3")]
    events = [Event(7, CHILDREN_CHANGED, "/e") if it == "p" else Event(7, DELETED, f"/e/{it}") for it in order]
    assert (verdict([*watches, *events, SOUND["ping"]]) is None) == is_sound
    if is_sound:
        assert {verdict([*watches, *events[:length]]) for length in range(len(events))} == {None}

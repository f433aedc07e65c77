"""Watchers get exactly their events, in order, under fan-out on several shards and through faults. watch_checker.py states the promise.

    tests/run watch-order

RINGKEEPER_WATCH_ROUNDS repeats the faults or phases of each test. RINGKEEPER_WATCH_SEED seeds the clients' choices, but not the timing.
RINGKEEPER_WATCH_MEMBERS=a39,a39,a39 runs the same against Apache ZooKeeper, as a control of the checker.
"""

import contextlib
import os
from collections import Counter

import pytest
from cluster import kinds
from watch_checker import CHILD, KINDS, PERSISTENT, RECURSIVE, Event, check
from watch_history import DATA_CHANGED, Change
from watch_load import ELSEWHERE, MEMBERS_PARENT, PADDING, TOP, VALUES, VALUES_PARENT, Load
from watch_roles import BurstWriter, ChildWatcher, Mover, Owner, PlainWriter, Subscriber, Watcher, Writer
from watch_session import LONG_TIMEOUT_S

ROUNDS = int(os.environ.get("RINGKEEPER_WATCH_ROUNDS", "1"))
SEED = int(os.environ.get("RINGKEEPER_WATCH_SEED", "1"))
VOTERS = kinds(os.environ.get("RINGKEEPER_WATCH_MEMBERS", "rk,rk,rk"))
SETTINGS = f"ringkeeper.shards=3\nminSessionTimeout=4000\nmaxSessionTimeout={LONG_TIMEOUT_S * 1000}\n"

pytestmark = pytest.mark.timeout(600 * ROUNDS)


@pytest.fixture
def start(ensemble):
    """Starts the members, and returns them with a load that has no sessions yet."""
    print(f"RINGKEEPER_WATCH_SEED={SEED} RINGKEEPER_WATCH_ROUNDS={ROUNDS}")
    with contextlib.ExitStack() as stack:
        def make(leader_timeout_ms):
            three = ensemble(VOTERS, tick=1000, init=30, sync=15, settings=f"{SETTINGS}ringkeeper.leaderTimeoutMs={leader_timeout_ms}\n")
            return three, stack.enter_context(contextlib.closing(Load(three, SEED)))

        yield make


def add_writers(load, members):
    """Returns a `Writer` for each member. So some go on while one member is paused."""
    for count, role in (1, BurstWriter), (2, PlainWriter), (2, Owner):
        load.add(count, role, members)
    return [writer for member in members for writer in load.add(1, Writer, [member])]


def judge(load):
    """Ends the load, and checks all its streams. Returns the history, and the counts of what was checked."""
    history, tally = load.finish(), Counter()
    findings = [finding for stream in load.streams if (finding := check(history, stream, tally))]
    print(f"{len(history.transactions)} transactions in {len(history.epochs)} epochs, {len(load.streams)} connections, "
          f"{load.broken_connections} of them broken; checked: {dict(tally.most_common())}")
    if findings:
        first = "\n".join(f"{it.rule}: {it.text}" for it in findings[:5]).replace(PADDING, "_")
        pytest.fail(f"{len(findings)} connections break the promise:\n{first}", pytrace=False)
    assert all(member.running for member in load.ensemble.members)
    return history, tally


def leader_and_epoch(three):
    """None during an election."""
    return next(((it, status[1] >> 32) for it in three.awake() if (status := it.status()) and status[0] == "leader"), None)


def run_until_committed(load, writers):
    def is_committed():
        _, epoch = leader_and_epoch(load.ensemble) or (None, None)
        return any(it.committed_zxid >> 32 == epoch for it in writers)

    load.run_until("a write of the present leader is committed", is_committed)


def test_watches_of_all_kinds_keep_their_order_through_elections(start):
    three, load = start(leader_timeout_ms=1000)
    writers = add_writers(load, three.members)
    load.add(90, Watcher, three.members)
    load.add(9, Mover, three.members)
    load.add(9, ChildWatcher, three.members)
    for member in three.members:
        load.add(4, Subscriber, [member], RECURSIVE, TOP)
    load.run_for_events(30_000)
    faults = ["kill", "pause", "stop"] * ROUNDS
    load.random.shuffle(faults)
    run_until_committed(load, writers)
    for fault in faults:
        leader, _ = load.run_until("a leader", lambda: leader_and_epoch(three))
        getattr(leader, fault)()
        run_until_committed(load, writers)
        load.run_for_events(20_000)
        leader.resume() if fault == "pause" else leader.launch()
        load.run_until(f"{leader} follows", lambda member=leader: member.mode == "follower")
        load.run_for_events(30_000)
    history, tally = judge(load)
    assert len(history.epochs) > len(faults)
    assert tally["events"] >= 50_000 * len(faults)
    assert [name for name in (*KINDS, "catch-up", "session end", "removed watches") if tally[name] < 10] == []


def test_many_child_watchers_beside_recursive_watchers(start):
    three, load = start(leader_timeout_ms=60_000)
    load.add(5, Writer, three.members)
    load.add(1, BurstWriter, three.members)
    one_shot, recursive = [], []
    for member in three.members:
        one_shot += load.add(24, ChildWatcher, [member])
        load.add(12, Subscriber, [member], PERSISTENT, MEMBERS_PARENT)
        recursive += load.add(4, Subscriber, [member], RECURSIVE, None)

    def requests():
        return sum(it.xid for it in one_shot)

    places = [None, ELSEWHERE, TOP, MEMBERS_PARENT, "/", None] * ROUNDS
    for place in places:
        for session in recursive:
            session.path = place
        load.run_until(f"the recursive watches are on {place}", lambda: all(it.is_subscribed for it in recursive))
        goal = requests() + 800
        load.run_until("the child watches fire", lambda goal=goal: requests() >= goal)
        load.run_for_events(2000)
    _, tally = judge(load)
    assert load.broken_connections == 0
    assert tally[CHILD] >= 500 * len(places) and tally[PERSISTENT] >= 1000 * len(places) and tally[RECURSIVE] >= 500


def test_a_follower_that_is_paused_beyond_its_leases_keeps_the_order(start):
    # A lease lapses after a third of the session's timeout. Its connection may wait for a new one until two thirds have passed.
    # So the pause closes the connections with the timeout `closed_s`, and withholds the output of those with `lapsed_s`.
    pause_s, closed_s, lapsed_s = 5.2, 6, 15
    three, load = start(leader_timeout_ms=60_000)
    follower = three.followers()[0]
    add_writers(load, [it for it in three.members if it is not follower])
    [burst] = load.add(1, Writer, [three.leader()])
    load.add(12, Watcher, three.members)
    for timeout_s in closed_s, lapsed_s, LONG_TIMEOUT_S:
        load.add(10, Watcher, [follower], timeout_s=timeout_s)
        load.add(4, Subscriber, [follower], RECURSIVE, TOP, timeout_s=timeout_s)
    lapsing = load.add(80, Subscriber, [follower], RECURSIVE, VALUES_PARENT, timeout_s=lapsed_s)
    lapsing += load.add(10, Subscriber, [follower], PERSISTENT, MEMBERS_PARENT, timeout_s=lapsed_s)

    def pause_during_fan_out():
        """Returns how many connections with a lapsed lease have gone on to events from after the pause."""
        load.run_for_events(20_000)
        load.run_until("all have their watches", lambda: all(it.is_subscribed for it in lapsing))
        # A backlog would make the sessions silent for longer than the pause.
        load.is_active = False
        for session in (it for it in lapsing if it.stream):
            session.sync()
        load.run_until("the follower has no backlog", lambda: all(it.is_idle for it in (burst, *lapsing)))
        load.is_active = True
        streams = {it: it.stream for it in lapsing}
        # The first event of a burst triggers the pause, so that the follower still has output in its queues.
        with follower.connect(patience=60) as trigger:
            trigger.get(VALUES_PARENT, watch=True)
            for _ in range(4):
                load.transact(burst, [Change(DATA_CHANGED, path) for path in (VALUES_PARENT, *VALUES * 2)])
            trigger.link.recv(1)
            follower.pause()
            trigger.drop()
        load.run(pause_s)
        follower.resume()
        zxid = burst.last_zxid

        def has_caught_up(session):
            return any(isinstance(it, Event) and it.zxid > zxid for it in streams[session].items[-100:])

        load.run_until("each has caught up or is closed", lambda: all(it.stream is not streams[it] or has_caught_up(it) for it in lapsing))
        load.run_for_events(20_000)
        return sum(map(has_caught_up, lapsing))

    for _ in range(2 * ROUNDS):
        # A busy machine may stretch a pause until all these connections are closed.
        kept = next(filter(None, (pause_during_fan_out() for _ in range(4))), 0)
        print(f"{kept} of {len(lapsing)} connections went on after their leases had lapsed")
        if not kept:
            break
    _, tally = judge(load)
    assert kept, "no connection has outlived its lease, so no withheld output was checked"
    assert tally["events"] >= 80_000 * ROUNDS

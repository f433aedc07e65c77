"""What operators set about learners, each with an ensemble of its own: how they are brought up to date, how many at once, from whom
observers learn, and when.

    tests/ensemble/learners.py [--apache a39] [--only NAME]

`--apache KIND` is the kind that ringkeeper is mixed with. Ends with a line `learners: ...`.
"""

import argparse
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
import skips  # noqa: E402
import wire  # noqa: E402
from bounds import generous  # noqa: E402
from cluster import Cluster, kinds, limit_seconds, wait_for  # noqa: E402
from member import expect  # noqa: E402
from network import usable  # noqa: E402

RK = "ringkeeper"
SCENARIOS = []
# Where synchronizations and leaders are counted, a member that is slow for some seconds must not be given up.
PATIENT = {"tick": 500, "init": 30, "sync": 20}


def scenario(function):
    SCENARIOS.append(function)
    return function


def syncs(member):
    """How many DIFFs (TRUNCs among them) and SNAPs a member says it has sent."""
    told = member.monitor()
    return int(float(told["zk_diff_count"])), int(float(told["zk_snap_count"]))


class Writing(threading.Thread):
    """Writes to one znode, some hundred times a second, until told to stop."""

    def __init__(self, member, path):
        super().__init__(daemon=True)
        self.client, self.path, self.ending, self.written, self.error = member.connect(), path, False, 0, None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ending = True
        self.join(20)
        self.client.close()
        expect(self.error is None, f"a writer failed: {self.error}")

    def run(self):
        try:
            while not self.ending:
                self.client.pipeline([("set", self.path, b"w" * 50)] * 20)
                self.written += 20
                time.sleep(0.05)
        except Exception as error:  # noqa: BLE001 - judged by whoever waits for it
            self.error = error


def behind(cluster, member, count, data):
    """A member that comes back after so many writes: the (DIFFs, SNAPs) that its leader sent for that. Others go on writing."""
    leader = cluster.leader()
    member.kill()
    with leader.connect() as client:
        client.ensure("/behind")
        client.pipeline([("set", "/behind", data)] * count)
    before = syncs(leader)
    with Writing(leader, "/behind") as writing:
        member.launch()
        cluster.wait_serving([member])
        until = writing.written + 100
        wait_for("writes beside the synchronization", lambda: writing.written > until, 20)
    cluster.settle()
    expect(cluster.leader() is leader, "another leader meanwhile")
    return tuple(now - then for now, then in zip(syncs(leader), before))


@scenario
def diff_from_disk(apache):
    """Further behind than the leader keeps in memory, but not by much: its journal serves. By more: a snapshot."""
    with Cluster([RK, RK, apache], [apache, RK], **PATIENT) as cluster:
        cluster.lead(RK)
        with cluster.leader().connect() as client:
            client.load("/tree", 20000)
        cluster.settle()
        learners = [member for member in cluster.members if member is not cluster.leader()]
        for member in learners:
            sent = behind(cluster, member, 3000, b"x" * 50)
            expect(sent == (1, 0), f"{member}, 3000 writes behind, cost {sent} DIFFs and SNAPs")
        for member in learners[-2:]:
            # A ringkeeper gets up to 16 MiB from the journal.
            size = 8000 if member.kind == RK else 1000
            sent = behind(cluster, member, 3000, b"x" * size)
            expect(sent == (0, 1), f"{member}, {3 * size} kB behind, cost {sent} DIFFs and SNAPs")
        cluster.check_same()


@scenario
def no_diff_from_disk(apache):
    """A negative factor: nobody is caught up from the journal."""
    with Cluster([RK, RK, RK], [apache], **PATIENT, settings="snapshotSizeFactor=-1\n") as cluster:
        with cluster.leader().connect() as client:
            client.load("/tree", 5000)
        for member in [cluster.followers()[0], cluster.members[-1]]:
            sent = behind(cluster, member, 1000, b"x" * 10)
            expect(sent == (0, 1), f"{member} cost {sent} DIFFs and SNAPs")
        cluster.check_same()


def said(member, text):
    """How often a member's log has this in a line."""
    return member.log.read_text(errors="replace").count(text)


@scenario
def observers_wait_for_each_other(apache):
    """One snapshot at a time for observers; those turned away come again, and voters are never turned away."""
    # Every learner begins with nothing, again and again, and the tree is large enough for them to meet.
    settings = "leader.maxConcurrentSnapSyncs=1\nforceSnapshotSync=true\nobserver.election.DelayMs=50\n"
    with Cluster([RK, RK, RK], [RK, RK, apache], tick=500, settings=settings) as cluster:
        leader = cluster.leader()
        with leader.connect() as client:
            client.load("/tree", 60000, data=b"x" * 200)
        observers = [member for member in cluster.members if member.observer]
        for _ in range(2):
            for member in observers:
                member.kill()
            for member in observers:
                member.launch()
            cluster.wait_serving(observers, 60)
        expect(cluster.leader() is leader, "another leader meanwhile")
        turned_away = said(leader, "too many learners are being synchronized")
        expect(turned_away > 0, "no observer was turned away")
        follower = cluster.followers()[0]
        follower.kill()
        follower.launch()
        cluster.wait_serving([follower])
        cluster.check_same()


@scenario
def an_observer_without_a_journal(apache):
    """syncEnabled=false: it serves and writes nothing down, comes back with what it began with, and is caught up."""
    with Cluster([RK, apache, RK], [RK, RK], **PATIENT) as cluster:
        cluster.lead(RK)
        observer, other = cluster.members[-2:]
        observer.stop()
        observer.settings = "syncEnabled=false\n"
        observer.launch()
        cluster.wait_serving([observer])
        with cluster.leader().connect() as client:
            client.load("/tree", 2000)
        cluster.settle()
        logged = [sum(path.read_bytes().count(b"/tree/1/") for path in (member.data / "ringkeeper").glob("journal.*"))
                  for member in (observer, other)]
        expect(logged[0] == 0 and logged[1] >= 1000, f"{logged} of the transactions are in the journals of the two")
        # It goes on from memory under another leader, and from its disk after a restart.
        cluster.leader().stop()
        cluster.wait_serving([observer, other])
        for member in cluster.members:
            if not member.running:
                member.launch()
        cluster.settle()
        expect(said(observer, "mode=\"Snap\"") == 0, "it was sent everything though it had it in memory")
        with observer.connect() as client:
            client.create("/by-observer")
        observer.kill()
        observer.launch()
        cluster.wait_serving([observer])
        cluster.check_same()


@scenario
def a_leader_gives_up_a_disloyal_voter(apache):
    """A voter cannot reach the leader that it elected, and restarts. With the limit set, its new vote makes the leader give up."""
    with Cluster([RK, RK, RK], tick=1000, init=30, settings="leader.maxTimeToWaitForEpoch=0\n") as cluster:
        cluster.settle()
        for member in cluster.members:
            member.kill()
        absent, voter, leader = cluster.members  # Of equal histories that of the highest number counts.
        voter.misled = {leader.sid: servers.unused_ports(1)[0]}
        leader.misled = {voter.sid: servers.unused_ports(1)[0]}
        elected, gave_up = f"elected leader={leader.sid}", "looks for a leader again"
        terms, before = said(leader, elected), said(leader, gave_up)
        leader.launch()
        voter.launch()

        def has_given_up():
            # The leader's own timeout may come first. It doubles with each term, so a later restart is in time.
            nonlocal terms
            if said(leader, elected) > terms:
                terms = said(leader, elected)
                voter.kill()
                voter.launch()
            return said(leader, gave_up) > before

        wait_for("the elected leader gives up", has_given_up, 30)
        voter.kill()
        voter.misled = {}
        absent.launch()
        cluster.wait_serving([absent, leader])
        voter.launch()
        cluster.wait_serving()
        cluster.check_same()
        expect(float(leader.monitor()["zk_quit_leading_due_to_disloyal_voter"]) > 0, "it was not counted")


def masters(cluster):
    """Who every observer says it learns from; waits until nobody learns from the leader."""
    leader = cluster.leader()

    def learnt_from():
        told = {member: int(member.monitor().get("zk_observer_master_id", -1)) for member in cluster.awake() if member.observer}
        followers = [member.sid for member in cluster.followers()]
        return all(sid in followers for sid in told.values()) and told
    found = wait_for("observers learn from followers", learnt_from, 30)
    told = leader.monitor()
    expect(int(float(told["zk_learners"])) == len(cluster.followers()), f"the leader has {told['zk_learners']} learners")
    return found


def serves_as_well(cluster, observer, round_number):
    """All that an observer's clients may ask works through its master."""
    root = f"/masters/{observer.sid}-{round_number}"
    others = [member for member in cluster.awake() if member is not observer]
    with cluster.leader().connect() as client:
        client.ensure("/masters")
        client.ensure(root)
    # Both directions of a write, with sync in between, and watches.
    with observer.connect() as mine, others[0].connect() as theirs:
        mine.sync(root)
        mine.children(root, watch=True)
        theirs.create(f"{root}/theirs", b"1")
        mine.sync(root)
        expect(mine.get(f"{root}/theirs")[0] == b"1", "a sync was answered too early")
        mine.create(f"{root}/mine", b"2", flags=1)
        mine.pipeline([("set", f"{root}/theirs", b"%d" % number) for number in range(200)])
        theirs.sync(root)
        expect(theirs.get(f"{root}/theirs")[0] == b"199" and theirs.exists(f"{root}/mine").owner == mine.session, "writes through it")
        expect(mine.wait_events(1)[0] == (4, root), f"events {mine.events}")
    # A session that only the observer hears lives on; one it hears no more ends.
    kept, dropped = observer.connect(timeout_ms=8 * cluster.tick), observer.connect(timeout_ms=8 * cluster.tick)
    kept.create(f"{root}/kept", flags=1)
    dropped.create(f"{root}/dropped", flags=1)
    dropped.drop()
    ended = None
    until = time.monotonic() + 12 * cluster.tick / 1000
    while time.monotonic() < until or not ended:
        kept.ping()
        ended = ended or (kept.exists(f"{root}/dropped") is None and time.monotonic())
        expect(time.monotonic() < until + generous(10), "the session of a client that is gone does not end")
        time.sleep(cluster.tick / 5000)
    expect(kept.exists(f"{root}/kept") is not None, "a session with a living client ended")
    # It moves away and back again, often: a logged move may reach an observer behind its confirmation.
    for member in [*others, observer] * 10:
        kept.connect(member.address)
        kept.sync(root)
        expect(kept.exists(f"{root}/kept").owner == kept.session, f"the session at {member}")
        kept.set(f"{root}/kept", b"x")
    kept.close()
    with observer.connect() as client:
        client.sync(root)
        expect(client.exists(f"{root}/kept") is None and client.exists(f"{root}/mine") is None, "ephemerals of closed sessions")


def observer_masters(voters, observers):
    """Observers of every kind learn from followers of every kind, and go to another one when theirs ends."""
    # One port for all of them, so each needs an address of its own.
    if not usable():
        raise skips.Skipped("it needs network namespaces (root and `ip`)")
    settings = "observerMasterPort=2191\nobserver.reconnectDelayMs=100\n"
    with Cluster(voters, observers, **PATIENT, settings=settings, hurtable=True) as cluster:
        learners = [member for member in cluster.members if member.observer]
        for observer in learners:
            serves_as_well(cluster, observer, 0)
        found = masters(cluster)
        served = {member: int(float(member.monitor()["zk_synced_observers"])) for member in cluster.followers()}
        due = {member: sum(sid == member.sid for sid in found.values()) for member in cluster.followers()}
        expect(served == due, f"observers learn from {found}, followers serve {served}")
        # The master of one of them ends, then the leader.
        cluster[found[learners[0]]].kill()
        cluster.settle(60)
        masters(cluster)
        serves_as_well(cluster, learners[0], 1)
        cluster.launch()
        cluster.settle(60)
        cluster.leader().kill()
        # Nobody who still believes in the old one is at the new epoch's first transaction.
        cluster.settle(60)
        serves_as_well(cluster, learners[-1], 2)
        cluster.launch()
        cluster.settle(60)
        # Far behind: what it lacks is in its master's journal, or is all there is.
        for observer, count in [(learners[0], 3000), (learners[-1], 50)]:
            observer.kill()
            with cluster.leader().connect() as client:
                client.load(f"/far{observer.sid}-{count}", count, batch=4)
            observer.launch()
            cluster.wait_serving([observer])
        learners[0].kill()
        learners[0].empty()
        learners[0].launch()
        cluster.wait_serving(seconds=60)
        cluster.settle(60)
        masters(cluster)
        cluster.check_same()


@scenario
def observers_of_each_kind_at_our_followers(apache):
    observer_masters([RK, RK, RK], [apache, RK])


@scenario
def our_observers_at_followers_of_apache(apache):
    observer_masters([apache, apache, apache], [RK, RK])


@scenario
def observers_and_masters_of_every_kind(apache):
    observer_masters([RK, apache, RK], [apache, RK, RK])


def oracle(member, yes):
    """What the oracle of a member says from now on; in one step, as whoever keeps it would do it."""
    path = member.directory / "oracle"
    path.with_suffix(".new").write_text("1\n" if yes else "0\n")
    path.with_suffix(".new").rename(path)


def one_of_two(kinds_of_both):
    """Of two voters each loses the other one, as leader and as follower, and goes on alone until it is back."""
    cluster = Cluster(kinds_of_both, tick=500)
    for member in cluster.members:
        member.settings = f"oraclePath={member.directory / 'oracle'}\n"
        oracle(member, False)
    with cluster:
        with cluster.leader().connect() as client:
            client.create("/oracle", b"0")
        for number, leads in enumerate([True, False, True, False]):
            # The leader or its follower dies; the oracle tells the other one to go on.
            leader = cluster.leader()
            follower = cluster.followers()[0]
            survivor, gone = (leader, follower) if leads else (follower, leader)
            if not leads:
                gone.kill()
                wait_for("without the oracle nobody serves", lambda: not survivor.status(), 30)
                time.sleep(1)
                expect(not survivor.status(), "the oracle said no")
                oracle(survivor, True)
            else:
                oracle(survivor, True)
                gone.kill()
            cluster.leader(among=[survivor])
            with survivor.connect() as client:
                client.pipeline([("set", "/oracle", b"%d" % number)] * 50)
                client.sync()
                expect(client.get("/oracle")[0] == b"%d" % number, "a write while it leads alone")
            # The other one is back, follows, and the two decide again.
            gone.launch()
            cluster.wait_serving(seconds=60)
            expect(cluster.leader() is survivor, "the one that was away leads")
            oracle(survivor, False)
            cluster.settle(60)
            with gone.connect() as client:
                client.sync()
                expect(client.get("/oracle")[0] == b"%d" % number, "the one that was away has the writes")
        cluster.check_same()


@scenario
def one_of_two_voters_goes_on_by_an_oracle(apache):
    one_of_two([RK, RK])
    one_of_two([RK, apache])


@scenario
def all_are_converted_at_once(apache):
    """Each has a snapshot and no journal. Its first segment, of the usual size, takes a moment."""
    with Cluster([apache] * 3, tick=500, prealloc=65536) as cluster:
        with cluster.leader().connect() as client:
            client.create("/kept")
        cluster.settle()
        for member in cluster.members:
            member.stop()
        for member in cluster.members:
            cluster.replace(member, RK, "convert", launch=False)
        cluster.launch()
        with cluster.leader().connect() as client:
            expect(client.exists("/kept"), "a write is lost")
        cluster.check_same()


def cannot_cut(others):
    with Cluster([others, others, RK], tick=500) as cluster:
        ours = cluster.lead(RK)
        rest = cluster.followers()
        client = ours.connect(timeout_ms=10000)
        client.create("/kept")
        cluster.settle()
        for member in rest:
            member.pause()
        client.link.sendall(wire.frame(wire.header(client.xid + 1, wire.CREATE) + wire.create("/lost")))
        wait_for("the write is logged", lambda: ours.has_logged(b"/lost"), 20)
        for member in ours, *rest:
            member.process.kill()
            member.process.wait()
        for member in rest:
            member.launch()
        cluster.wait_serving(rest)
        leader = cluster.leader(among=rest)
        next(member for member in rest if member is not leader).kill()
        # An export is one snapshot. So the write that nobody has heard of cannot be cut any more.
        cluster.replace(ours, "apache39", "convert", launch=False)
        cluster.replace(ours, RK, "convert")
        cluster.wait_serving([ours, leader])
        expect("RK3203" in ours.words, "no TRUNC has failed")
        with ours.connect() as client:
            expect(client.exists("/kept") and not client.exists("/lost"), "the member has not got the leader's tree")
        cluster.check_same()
        # A segment of the history before the snapshot is still there. It is not exported.
        cluster.replace(ours, "apache39", "convert")
        cluster.check_same()


@scenario
def who_cannot_cut_still_makes_a_quorum(apache):
    cannot_cut(RK)
    cannot_cut(apache)


@scenario
def no_digest_of_a_fuzzy_snapshot_is_reported(apache):
    """Apache's snapshot contains some later writes. Until those are replayed, the learner's tree is not that of any zxid."""
    paths = [f"/{number}" for number in range(400)]
    with Cluster([RK, apache, apache], **PATIENT) as cluster:
        cluster.lead(apache)
        with cluster.leader().connect() as client:
            client.load("/tree", 30000)
            for path in paths:
                client.create(path)
        for _ in range(15):
            cluster[1].kill()
            cluster[1].empty()
            with cluster.leader().connect() as client, ThreadPoolExecutor() as pool:
                cluster[1].launch()
                joined = pool.submit(cluster.wait_serving, [cluster[1]])
                while not joined.done():
                    client.pipeline([("set", path, b"x") for path in paths])
                joined.result()
                cluster.check_digests()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--apache", default="a39", help="a38 or a39")
    parser.add_argument("--only", action="append", help="a scenario, by name")
    options = parser.parse_args()
    apache = kinds(options.apache)[0]
    servers.exit_on_signal()
    limit_seconds(540)
    started = time.monotonic()
    chosen = [one for one in SCENARIOS if one.__name__ in options.only] if options.only else SCENARIOS
    if not chosen:
        sys.exit("no such scenario: " + ", ".join(one.__name__ for one in SCENARIOS))
    passed = 0
    for one in chosen:
        begun = time.monotonic()
        try:
            one(apache)
        except skips.Skipped as reason:
            skips.tell(f"learners {one.__name__}", reason)
            continue
        passed += 1
        print(f"  {one.__name__}: {time.monotonic() - begun:.1f} s", flush=True)
    if passed:
        print(f"learners: with {apache}: {passed} scenarios passed, {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()

"""One sick member does not hurt the healthy ones, and a lock never has two holders: members that are cut off, paused, or whose disk hangs.

Each check is a process with an ensemble in namespaces of its own. They mostly wait, so several run at a time. Needs root and loop devices.
"""

import http.client
import math
import re
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from beliefs import longest_gap
from believers import Believer, Believers, Contender, Writer
from cluster import Failed, Member, generous, kinds, wait_for
from isolated import Isolated, enter
from member import expect

RK, APACHE = kinds("rk,a39")
THREE, FIVE, MIXED = kinds("rk,rk,rk"), kinds("rk,rk,rk,rk,rk"), kinds("rk,rk,a39")
# Of a client whose own session is not in question. The servers cut it down to twenty ticks.
PATIENT_MS = 30000
# How long a healthy majority may be without a write.
AWAY_SECONDS = 2
# Longer than any bound here, so that a member which waits for this limit fails the check.
NEVER_TICKS = 120


def judge(cluster: Isolated, clients: Believers) -> None:
    cluster.mend()
    found = clients.findings()
    expect(not found, "; ".join(f"{it.rule}: {it.text}" for it in found[:3]))


def follower_of(cluster: Isolated, leader: Member, kind: str = RK) -> Member:
    return next(member for member in cluster.others(leader) if member.kind == kind)


def written(clients: Believers, seconds: float) -> float:
    """Waits for a write that is acknowledged from now on; returns how long that took."""
    began = time.monotonic()
    return wait_for("a write", lambda: clients.ledger.written_since(began), seconds)[0] - began


def lock_moves(voters: list[str], leads: str, holds: str, timeout_ms: int, *, way: str = "", **settings: int) -> str:
    """A holder knows only the member that is cut off: the `leader`, or a follower of the kind `holds`. It must have lost its connection
    before a rival gets its lock."""
    with Isolated(voters, **settings) as cluster:
        leader = cluster.lead(leads)
        victim = leader if holds == "leader" else follower_of(cluster, leader, holds)
        with Believers(cluster) as clients:
            holder = clients.add(Contender, [victim], timeout_ms, "lock", lambda: math.inf)
            rival = clients.add(Contender, cluster.others(victim), PATIENT_MS, "lock", lambda: 0)
            clients.add(Writer, cluster.others(victim), PATIENT_MS)
            # Followers are hastier with a leader whose pings they have not yet got used to.
            time.sleep(2 * cluster.tick / 1000)
            wait_for("one holds, one waits", lambda: holder.holds and rival.ticket, 20)
            written(clients, 10)
            began, expiries = time.monotonic(), holder.expiries
            cluster.cut_off(victim, sends=way == "sends", hears=way == "hears")
            # Sessions are spared for as long as an Apache member may still serve.
            ticks = (cluster.init if APACHE in voters else cluster.sync) + 4
            wait_for("the rival gets the lock", lambda: rival.got_at > began, (timeout_ms + ticks * cluster.tick) / 1000)
            got = rival.got_at - began
            wait_for("the holder loses its connection", lambda: not holder.holds, (cluster.sync + 2) * cluster.tick / 1000)
            believed = max(it.until for it in clients.ledger.beliefs if it.member == victim.sid) - began
            cluster.mend()
            wait_for("the holder is told that its session has expired", lambda: holder.expiries > expiries, 20)
            judge(cluster, clients)
    return f"the holder believed for {believed:.1f} s, the rival got the lock after {got:.1f} s"


def minority_calls_nobody_expired() -> str:
    """Two sessions live on with the majority. One tries the minority all the time, one only when it is overdue there."""
    with Isolated(FIVE) as cluster, Believers(cluster) as clients:
        leader = cluster.leader()
        minority = [follower_of(cluster, leader), leader]
        majority = cluster.others(*minority)
        early, late = (clients.add(Believer, majority, 2 * cluster.tick) for _ in range(2))
        clients.add(Writer, majority, PATIENT_MS)
        wait_for("three sessions", lambda: len(clients.ledger.living) == 3, 10)
        cluster.cut_off(*minority)
        began, knocks = time.monotonic(), 0
        while (ticks := (time.monotonic() - began) * 1000 / cluster.tick) < cluster.sync + 1:
            for member in minority:
                for believer in [late, early] if ticks > 3.25 else [early]:
                    clients.knock(believer, member)
                    knocks += 1
            time.sleep(0.2)
        for _ in range(3):
            written(clients, 10)
        judge(cluster, clients)
        expect(not early.expiries and not late.expiries, "a session of the majority has expired")
    return f"{knocks} handshakes with the minority"


def leader_hangs(*, whole: bool) -> str:
    """The followers race each other when it steps down, so it is tried more than once."""
    gaps = []
    with Isolated(THREE, disks=True, tick=500, init=NEVER_TICKS) as cluster:
        for is_last in False, False, True:
            leader = cluster.leader()
            healthy, seen = cluster.others(leader), len(leader.words)
            with Believers(cluster) as clients:
                for members in healthy, healthy[::-1]:
                    clients.add(Writer, members, PATIENT_MS)
                written(clients, 10)
                began = time.monotonic()
                cluster.hang(leader, whole=whole)
                cluster.leader(cluster.sync * cluster.tick / 1000 + AWAY_SECONDS, healthy)
                written(clients, AWAY_SECONDS)
                gaps.append(longest_gap([began, *clients.ledger.written_since(began)]))
                expect(gaps[-1] < generous(AWAY_SECONDS), f"no write for {gaps[-1]:.1f} s")
                if is_last:
                    wait_for("the warning RK3111", partial(has_said, leader, seen, "RK3111"), 10)
                judge(cluster, clients)
    return f"no write for {max(gaps):.1f} s at most"


def has_said(member: Member, seen: int, code: str) -> list[str]:
    return [line for line in member.words[seen:].splitlines() if code in line]


def follower_hangs_under_holders() -> str:
    """Its clients, on every shard, move to other members in time, with their sessions and locks."""
    with Isolated(THREE, disks=True, tick=1000) as cluster, Believers(cluster) as clients:
        victim = follower_of(cluster, cluster.leader())
        healthy = cluster.others(victim)
        holders = [clients.add(Contender, [victim, *healthy], 8000, f"lock{at}", lambda: math.inf) for at in range(4)]
        wait_for("all hold their locks", lambda: all(holder.holds for holder in holders), 20)
        clients.add(Believer, healthy, PATIENT_MS)
        # A small write after a quiet while may take another way to the disk than one under load.
        time.sleep(3)
        cluster.hang(victim)
        began = time.monotonic()
        clients.add(Writer, healthy, PATIENT_MS)
        wait_for("all hold their locks on healthy members", lambda: all(it.holds and it.line.member != victim.sid for it in holders),
                 cluster.sync + 3)
        moved = time.monotonic() - began
        wait_for("the warning RK3111", lambda: "RK3111" in victim.words, 10)
        judge(cluster, clients)
        expect(not any(holder.expiries for holder in holders), "a session has expired")
    return f"its clients had moved after {moved:.1f} s"


def readyz(cluster: Isolated, member: Member) -> int | None:
    link = http.client.HTTPConnection(member.host, cluster.ADMIN_PORT, timeout=generous(2))
    try:
        link.request("GET", "/readyz")
        return link.getresponse().status
    except OSError:
        return None
    finally:
        link.close()


def hand_over(cluster: Isolated, leader: Member, *more: object) -> subprocess.Popen[str]:
    return cluster.command(leader, "handover", "--admin", f"127.0.0.1:{cluster.ADMIN_PORT}", *more)


def outcome(command: subprocess.Popen[str]) -> tuple[int, str]:
    said = command.communicate(timeout=generous(30))[0]
    return command.returncode, " ".join(said.split())


def hung_follower_is_not_in_step() -> str:
    """Long before syncLimit, and for everybody who asks."""
    with Isolated(THREE, disks=True, sync=NEVER_TICKS) as cluster, Believers(cluster) as clients:
        leader = cluster.leader()
        healthy, victim = cluster.others(leader)

        def told() -> tuple[str | None, int | None, int]:
            code, _ = outcome(cluster.command(leader, "ok-to-stop", healthy.sid, "--server", cluster.hosts))
            return leader.monitor().get("zk_synced_followers"), readyz(cluster, victim), code

        def wait_until_told(*right: object) -> None:
            try:
                wait_for("all tell the truth", lambda: told() == right, 5, 0.3)
            except Failed:
                raise Failed(f"zk_synced_followers, its /readyz and the exit code of ok-to-stop are {told()}, not {right}") from None

        # More than a block, so that the follower goes on applying what the others commit.
        clients.add(Writer, [leader, healthy], PATIENT_MS, size=6000)
        wait_until_told("2", 200, 0)
        cluster.hang(victim)
        wait_until_told("1", 503, 1)
        code, said = outcome(cluster.command(leader, "ok-to-stop", victim.sid, "--server", cluster.hosts))
        expect(code == 0, f"the hung member itself may not stop: {said}")
        cluster.mend()
        wait_until_told("2", 200, 0)
        judge(cluster, clients)
    return "not in step while it hangs, and in step afterwards"


def hung_follower_is_no_successor() -> str:
    with Isolated(THREE, disks=True, sync=NEVER_TICKS) as cluster, Believers(cluster) as clients:
        leader = cluster.leader()
        healthy, victim = cluster.others(leader)
        clients.add(Writer, [leader, healthy], PATIENT_MS, size=6000)
        written(clients, 10)
        cluster.hang(victim)
        written(clients, 10)
        time.sleep(generous(1.5))
        epoch = leader.status()[1] >> 32
        code, said = outcome(hand_over(cluster, leader, "--to", victim.sid))
        status = leader.status()
        expect(code != 0 and status and (status[0], status[1] >> 32) == ("leader", epoch), f"the leader is {status} after: {said}")
        code, said = outcome(hand_over(cluster, leader))
        expect(code == 0 and healthy.mode == "leader", f"server {healthy.sid} does not lead after: {said}")
        written(clients, AWAY_SECONDS)
        judge(cluster, clients)
    return "refused by name, and passed over without one"


def successor_fails(how: str) -> str:
    """Nothing is written before the hand-over, so nobody can know that the successor is sick."""
    with Isolated(THREE, disks=True, init=NEVER_TICKS) as cluster, Believers(cluster) as clients:
        code, said = outcome(hand_over(cluster, cluster.leader()))
        expect(code == 0, f"a hand-over among healthy members: {said}")
        cluster.settle()
        leader = cluster.leader()
        successor = follower_of(cluster, leader)
        # A successor that still has something to write would not be appointed.
        time.sleep(1)
        if how == "paused":
            successor.pause()
        else:
            cluster.hang(successor, whole=True)
        command = hand_over(cluster, leader, "--to", successor.sid)
        wait_for("the hand-over is under way or over", lambda: command.poll() is not None or leader.mode != "leader", 20, 0.01)
        if how == "paused when appointed":
            # The disk has held it at that point. It can stand still only when the disk lets go.
            successor.process.send_signal(signal.SIGSTOP)
            cluster.thaw()
            successor.pause()
        clients.add(Writer, cluster.others(successor), PATIENT_MS)
        took = written(clients, AWAY_SECONDS + 1)
        code, said = outcome(command)
        expect(f"Server {successor.sid} leads now" not in said or how == "paused when appointed", f"exit code {code}: {said}")
        written(clients, AWAY_SECONDS)
        judge(cluster, clients)
    return f"a write after {took:.1f} s; handover said: {said}"


def election_links_are_forgotten() -> str:
    with Isolated(THREE) as cluster, Believers(cluster) as clients:
        leader = cluster.leader()
        clients.add(Writer, cluster.others(leader), PATIENT_MS)
        written(clients, 10)
        ends = [cluster.network.forget(member.sid, member.election_port) for member in cluster.members]
        expect(all(ends), f"the members had {ends} connections between election ports")
        written(clients, 10)
        leader.kill()
        began = time.monotonic()
        cluster.leader(AWAY_SECONDS + 2)
        took = time.monotonic() - began
        written(clients, AWAY_SECONDS)
        judge(cluster, clients)
    return f"a leader after {took:.1f} s"


def election_after_a_long_cut() -> str:
    """After 30 s TCP would wait some 20 s more before it sends a vote again."""
    with Isolated(THREE) as cluster:
        for member in cluster.members:
            cluster.cut_off(member)
        time.sleep(30)
        expect(not any(member.status() for member in cluster.members), "a member serves without a quorum")
        cluster.mend()
        began = time.monotonic()
        cluster.wait_serving(seconds=AWAY_SECONDS + 2)
        took = time.monotonic() - began
        cluster.settle()
    return f"all serve after {took:.1f} s"


def log_names_the_missing() -> str:
    """Of five voters one is dead and two are cut off."""
    with Isolated(FIVE) as cluster:
        alone, companion, *missing = cluster.members
        seen = len(alone.words)
        missing[0].kill()
        cluster.cut_off(*missing[1:])
        lines = wait_for("three warnings RK3110", lambda: (said := has_said(alone, seen, "RK3110"))[2:] and said, 20)
        line = lines[-1]
        expect("WARN" in line and re.search(r"\b2 of (the )?5\b", line), f"it does not warn that 2 of 5 voters answer: {line}")
        reasons = [re.search(rf"server {it.sid} \({re.escape(it.host)}:{it.election_port}\): (\w[^;]*)", line) for it in missing]
        expect(all(reasons), f"it does not name each missing voter with its address and a reason: {line}")
        expect(reasons[0][1] != reasons[1][1], f"it does not tell a dead member from a silent one: {line}")
        expect(f"server {companion.sid} (" not in line, f"it names a voter that answers: {line}")
        cluster.mend()
        cluster.settle()
        seen = len(alone.words)
        time.sleep(6)
        expect(not has_said(alone, seen, "RK3110"), "it goes on warning with a quorum")
    return line


def refused_clients_are_summed_up() -> str:
    count = 200
    with Isolated(THREE) as cluster:
        alone, *rest = cluster.members
        for member in rest:
            member.kill()
        wait_for("it stops serving", lambda: not alone.status(), 15)
        seen, began = len(alone.words), time.monotonic()

        def is_refused() -> bool:
            client = alone.connect(connect=False, patience=generous(5))
            try:
                client.connect(alone.address, retry=False)
            except OSError:
                return True
            client.drop()
            return False

        with ThreadPoolExecutor(20) as pool:
            expect(all(pool.map(lambda _: is_refused(), range(count))), "a client got a session without a quorum")
        expect(not has_said(alone, seen, "RK4003"), f"{len(has_said(alone, seen, 'RK4003'))} lines RK4003 for {count} clients")
        lines = wait_for("the warning RK4020", lambda: has_said(alone, seen, "RK4020"), 10)
        seconds, said = time.monotonic() - began, alone.words[seen:].splitlines()
        expect(len(said) < 10 + seconds, f"{len(said)} lines in {seconds:.0f} s")
    return lines[-1]


# They begin in this order, so the long ones come first.
CHECKS: dict[str, Callable[[], str]] = {
    "apache_follower_cut_off": partial(lock_moves, MIXED, RK, APACHE, 4000),
    "apache_leader_cut_off": partial(lock_moves, MIXED, APACHE, "leader", 4000),
    "election_after_a_long_cut": election_after_a_long_cut,
    "log_names_the_missing": log_names_the_missing,
    "leader_journal_hangs": partial(leader_hangs, whole=False),
    "leader_disk_hangs": partial(leader_hangs, whole=True),
    "minority_calls_nobody_expired": minority_calls_nobody_expired,
    "follower_cut_off_from_apache": partial(lock_moves, MIXED, APACHE, RK, 4000),
    "leader_cut_off_long_sync_limit": partial(lock_moves, THREE, RK, "leader", 10000, sync=10),
    "leader_cut_off": partial(lock_moves, THREE, RK, "leader", 6000),
    "leader_cut_off_shortest_session": partial(lock_moves, THREE, RK, "leader", 1000, tick=500, sync=10),
    "leader_only_hears": partial(lock_moves, THREE, RK, "leader", 4000, way="hears"),
    "leader_only_sends": partial(lock_moves, THREE, RK, "leader", 4000, way="sends"),
    "follower_cut_off": partial(lock_moves, THREE, RK, RK, 4000),
    "follower_only_hears": partial(lock_moves, THREE, RK, RK, 4000, way="hears"),
    "follower_hangs_under_holders": follower_hangs_under_holders,
    "hung_follower_is_not_in_step": hung_follower_is_not_in_step,
    "hung_follower_is_no_successor": hung_follower_is_no_successor,
    "successor_hangs": partial(successor_fails, "hangs"),
    "successor_paused": partial(successor_fails, "paused"),
    "successor_paused_when_appointed": partial(successor_fails, "paused when appointed"),
    "election_links_are_forgotten": election_links_are_forgotten,
    "refused_clients_are_summed_up": refused_clients_are_summed_up,
}


@pytest.mark.isolated
@pytest.mark.parametrize("story", CHECKS.values(), ids=CHECKS)
def test_story(story):
    enter(THREE)
    print(story())

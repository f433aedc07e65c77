"""Stories of a lost quorum, as each member's timeline tells it."""

import re
import time

from stage import api, ensemble, expect, go

# isort: split
from cluster import CALM_LEADER_TIMEOUT
from looking import judge_access, strip
from member import wait_for

# A loss is dated at the last tick before it, and a busy machine delays ticks.
TICK_SLACK_MS = 10_000


def now():
    return time.time() * 1000


def recorded(member):
    """What a member has, without making it ask the others: the runs of processes, its own first."""
    return api(member, "own/pulse", runs="true")[1]["answer"]["runs"]


def let_ticks_pass(*members):
    """A member notes at its ticks whom it is in contact with."""
    def has_stayed(member):
        run = recorded(member)[0]
        return run["waits"][-1]["end"] and run["as_of"] - run["waits"][-1]["end"]["at"] > 500

    wait_for("the members have seen each other", lambda: all(map(has_stayed, members)), 60)


def kill(victim, witness):
    """Returns the times between which the victim died, once the witness has recorded that."""
    def losses():
        return sum(it["member"] == victim.sid and it["what"] == "lost" for it in recorded(witness)[0]["sightings"])

    let_ticks_pass(victim, witness)
    before, began = losses(), now()
    victim.kill()
    wait_for(f"{witness} misses {victim}", lambda: losses() > before, 60)
    return began - TICK_SLACK_MS, now()


def has_waited(member, ms):
    run = recorded(member)[0]
    return not run["waits"][-1]["end"] and run["as_of"] - run["waits"][-1]["began"] > ms


def end_quorum(victim, survivor):
    """As `kill`, and returns when the survivor has been without a leader for long enough to call it an outage."""
    began = kill(victim, survivor)[0]
    wait_for(f"{survivor} has no leader", lambda: has_waited(survivor, 1000), 60)
    return began, now()


def start(cluster, *members):
    began = now()
    for member in members:
        member.launch()
    cluster.settle(60)
    return began, now()


def one_story(cluster, browser):
    """Opens every console, and returns the entries that all of them show, oldest first."""
    def agreed():
        told = [api(member, "ensemble")[1]["timeline"] for member in cluster.members]
        return all(it == told[0] and not it["unheard"] for it in told) and told[0]["entries"]

    entries = wait_for("all members tell the same story", agreed, 60)
    for member in cluster.members:
        page = browser.open(member, "ensemble")
        expect(page.locator(".timeline strong")).to_have_text([re.compile(f"^{it['title']}") for it in entries])
        expect(page.locator('.timeline [data-kind="outage"] i.bad')).to_have_count(sum(it["kind"] == "outage" for it in entries))
        page.close()
    return entries[::-1]


def last(entries, title):
    found = [it for it in entries if it["title"] == title]
    assert found, (title, entries)
    return found[-1]


def is_within(entry, span):
    return entry["is_exact"] and span[0] <= entry["at"] <= span[1]


def check_outage(entries, second_death, return_):
    """It lasts from the second death until the return, and nobody leads in between."""
    outage = last(entries, "No quorum")
    leader = next(it for it in entries[entries.index(outage):] if it["kind"] == "leader")
    assert is_within(outage, second_death) and is_within(leader, return_), entries
    assert outage["at"] + outage["lasted_ms"] == leader["at"], entries


def two_followers_die_under_an_open_console_of_the_leader(_, browser):
    with ensemble(CALM_LEADER_TIMEOUT) as cluster:
        leader, (one, other) = cluster.leader(), cluster.followers()
        page = browser.open(leader, "metrics")
        legend = page.locator(".card", has_text="Connections").locator(".legend")
        expect(legend).to_have_text(re.compile(r"^(\d+on \d){3}$"))
        deaths = [kill(one, leader)]
        expect(page.locator(".notice")).to_contain_text(f"Member {one.sid} does not tell")
        assert f"–on {one.sid}" in legend.text_content()
        go(page, "ensemble")
        deaths.append(end_quorum(other, leader))
        expect(strip(page)).to_contain_text("No quorum")
        expect(page.locator('.timeline [data-kind="outage"]').first).to_contain_text(f"Member {leader.sid} has had no quorum for")
        judge_access(page)
        return_ = start(cluster, one, other)
        entries = one_story(cluster, browser)
        for member, death in zip((one, other), deaths, strict=True):
            assert is_within(last(entries, f"Member {member.sid} went down"), death), entries
            assert is_within(last(entries, f"Member {member.sid} started"), return_), entries
        check_outage(entries, deaths[1], return_)
        expect(page.locator('.timeline [data-kind="outage"]').first).to_contain_text("No quorum for")


def two_leaders_die_in_turn(_, browser):
    with ensemble(CALM_LEADER_TIMEOUT) as cluster:
        first = cluster.leader()
        let_ticks_pass(*cluster.members)
        first.kill()
        cluster.settle(60)
        second, [survivor] = cluster.leader(), cluster.followers()
        # A supervisor restarts a leader quickly, so its successor must miss it soon.
        run = wait_for("the successor has led for a while", lambda: (it := recorded(second)[0])["waits"][-1]["end"]
                       and it["as_of"] - it["waits"][-1]["end"]["at"] > 3000 and it, 60)
        assert any((it["member"], it["what"]) == (first.sid, "lost") for it in run["sightings"]), run
        wait_for("the survivor learns of the first death", lambda: any(
            (it["member"], it["what"]) == (first.sid, "lost") for run in recorded(survivor) for it in run["sightings"]), 60)
        death = end_quorum(second, survivor)
        return_ = start(cluster, first, second)
        entries = one_story(cluster, browser)
        story = [f"Member {first.sid} went down", f"Member {second.sid} took over from member {first.sid}",
                 f"Member {second.sid} went down", "No quorum"]
        titles = iter(it["title"] for it in entries)
        assert all(it in titles for it in story), entries
        check_outage(entries, death, return_)


def a_leader_and_a_follower_freeze(_, browser):
    """The third member cannot be elected alone, so it waits for the silent leader until syncLimit."""
    with ensemble(CALM_LEADER_TIMEOUT) as cluster:
        for do_they_wake in True, False:
            leader, (follower, survivor) = cluster.leader(), cluster.followers()
            let_ticks_pass(*cluster.members)
            began = now()
            follower.pause()
            leader.pause()
            frozen = now()
            if do_they_wake:
                time.sleep(3)
                leader.resume()
                follower.resume()
            else:
                wait_for("the survivor gives up", lambda it=survivor: has_waited(it, 3000), 60)
                for member in leader, follower:
                    member.process.kill()
                    member.process.wait()
                cluster.launch()
            cluster.settle(60)
            wait_for("the outage has its true beginning", lambda it=survivor, span=(began - 2900, frozen + 2000): any(
                one["title"] == "No quorum" and is_within(one, span) for one in api(it, "ensemble")[1]["timeline"]["entries"]), 60)
        last(one_story(cluster, browser), "No quorum")


def an_outage_that_nobody_watched_outlives_the_restart_of_its_witness(_, browser):
    with ensemble(CALM_LEADER_TIMEOUT) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        deaths = [kill(followers[0], leader), end_quorum(followers[1], leader)]
        return_ = start(cluster, *followers)

        def has_the_end(member):
            return any(run["member"] == leader.sid and run["waits"][-1]["cause"] and run["waits"][-1]["end"] for run in recorded(member))

        wait_for("the records spread", lambda: all(map(has_the_end, followers)), 60)
        leader.kill()
        start(cluster, leader)
        entries = [it for it in one_story(cluster, browser) if it["at"] <= return_[1]]
        for member, death in zip(followers, deaths, strict=True):
            assert is_within(last(entries, f"Member {member.sid} went down"), death), entries
        check_outage([it for it in entries if it["at"] <= deaths[1][1] or it["kind"] == "leader"], deaths[1], return_)


def a_console_that_opens_late_has_the_true_times_and_says_what_it_cannot_know(_, browser):
    with ensemble(CALM_LEADER_TIMEOUT) as cluster:
        leader, member = cluster.leader(), cluster.followers()[0]
        death = kill(member, leader)
        return_ = start(cluster, member)
        entries = one_story(cluster, browser)
        assert is_within(last(entries, f"Member {member.sid} joined"), return_), entries
        assert last(entries, f"Member {leader.sid} leads")["at"] < death[1], entries
        for it in cluster.members:
            it.kill()
        return_ = start(cluster, *cluster.members)
        oldest = one_story(cluster, browser)[0]
        assert oldest["title"] == "Nothing earlier is known" and is_within(oldest, return_), oldest

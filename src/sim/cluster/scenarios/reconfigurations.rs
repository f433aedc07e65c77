//! Simulations of elections after an interrupted reconfiguration, with distant voters and closed ports, and of the TLS
//! ports in a list of servers.

use std::sync::Arc;

use ringkeeper_wire::base::Epoch;

use super::one_member::close_quorum_port;
use super::script::{CLIENT, add_voter, reconfig, set};
use super::*;
use crate::cluster::peers::{ELECTION_PORT, QUORUM_PORT, host};
use crate::protocol::Op;
use crate::rng::Rng;

fn plan_of(voters: usize) -> Plan {
    Plan { votes: vec![true; voters], reconfigs: true, ..fault_free_plan() }
}

fn removal_of(member: usize) -> Op {
    reconfig(String::new(), &(member + 1).to_string())
}

/// The leader proposes `change`, and gets no answer. The members in `informed` log the change. Then the leader is cut
/// off, and may log one more write.
fn interrupt(s: &mut Script, change: Op, informed: &[usize], logs_more: bool) -> Step {
    let [leader] = s.roles();
    for other in (0..s.members.len()).filter(|other| *other != leader) {
        s.block_one_way(other, leader);
        if !informed.contains(&other) {
            s.block_one_way(leader, other);
        }
    }
    s.send_request(change);
    let delay_us = s.network.routes.values().map(|route| route.delay_us).max().unwrap_or(0);
    s.wait_ms(20 + delay_us / 1000)?;
    s.isolate(leader);
    if logs_more {
        s.send_request(set(b"on one disk"));
    }
    s.wait_ms(20)
}

/// A leader of a later epoch than `after` must commit a write within `ms` (invariant 39).
fn must_commit_within(s: &mut Script, after: Epoch, ms: u64) -> Step {
    s.within_ms_or_violate(ms, 39, |s| {
        s.until("a new leader serves", |s| s.epoch() > after && s.serves(s.roles::<1>()[0]))?;
        s.abandon_connection();
        s.clients[CLIENT].forget_session();
        s.connect_to(s.roles::<1>()[0])?;
        s.write(b"commits")
    })
}

/// The removal of a near voter is pending, so every quorum needs the distant voter, which has the longest log.
/// Without the marked branch, and with a fixed wait for a better vote, invariant 39 fails (an election terminates).
#[test]
fn the_only_voter_that_can_lead_is_far_away() {
    scenario(&plan_of(3), "an election needs both views", Invariant(39), |s| {
        marks::switch_off("the wait for a better vote backs off");
        marks::switch_off("a server yields after its failed term");
        s.make_leader(2)?;
        s.connect_to(2)?;
        s.set_link_speed(2, 400, None);
        s.wait_ms(3_000)?;
        interrupt(s, removal_of(1), &[0, 1], true)?;
        s.wait_ms(13_000)?;
        s.heal();
        must_commit_within(s, s.epoch(), 10_000)
    });
}

/// One of five voters is down, and the only one that can lead has its quorum port closed for 4 s. It must lead soon
/// afterwards (invariant 39).
#[test]
fn the_only_voter_that_can_lead_is_briefly_firewalled() {
    scenario(&plan_of(5), "a stalled election ends a yield", Invariant(39), |s| {
        s.make_leader(4)?;
        s.connect_to(4)?;
        interrupt(s, removal_of(3), &[0, 1, 2, 3], true)?;
        (0..5).for_each(|member| s.stop(member));
        s.heal();
        close_quorum_port(s, 4, 0..4);
        [4, 0, 1, 3].into_iter().try_for_each(|member| s.boot(member))?;
        s.wait_ms(4_000)?;
        s.network.firewalls.clear();
        must_commit_within(s, s.epoch(), 4_000)
    });
}

/// Gives the member a TLS port.
fn add_tls_port(s: &mut Script, member: usize) -> Step {
    let line =
        format!("server.{}={}:{QUORUM_PORT}:{ELECTION_PORT}:participant;;0.0.0.0:2281", member + 1, host(member));
    s.request(reconfig(line, ""))?;
    s.wait_ms(2_000)
}

/// Restarts the member as release 0.8.0. Members that ask for a lease afterwards do so like that release too.
fn downgrade(s: &mut Script, member: usize) -> Step {
    marks::switch_off("a learner is newer than 0.8.0");
    s.ground_truth.commits.model.has_older_member = true;
    s.restart(member)?;
    s.await_all_serving()
}

/// The first TLS port must be refused beside an older member (invariant 36), also while that member is down.
#[test]
fn the_first_tls_port_is_requested_beside_an_older_member() {
    for is_down in [false, true] {
        scenario(&plan_of(3), "the first TLS port waits for older members", Invariant(36), |s| {
            let [leader, older, other] = s.roles();
            downgrade(s, older)?;
            s.connect_to(leader)?;
            s.wait_ms(2_000)?;
            if is_down {
                // Only the leader's memory of the older member is left.
                marks::switch_on("a learner is newer than 0.8.0");
                s.stop(older);
                s.wait_ms(2_000)?;
            }
            add_tls_port(s, other)
        });
    }
}

/// A member has stored the list without its TLS ports, as release 0.8.0 does, and is upgraded. Its reconfig as leader
/// must keep them (invariant 36). A further port is accepted even beside an older member.
#[test]
fn an_upgraded_member_changes_a_list_with_tls_ports() {
    scenario(&plan_of(4), "a list gets its TLS ports back", Invariant(36), |s| {
        let [leader, upgraded, older, other] = s.connect_to_leader()?;
        add_tls_port(s, leader)?;
        s.stop(upgraded);
        let lists = s.members[upgraded].epochs.lists.as_mut().expect("the reconfig has stored them");
        Arc::make_mut(&mut lists.views.active).members.values_mut().for_each(|line| line.secure_client = None);
        s.boot(upgraded)?;
        s.await_all_serving()?;
        downgrade(s, older)?;
        s.make_leader(upgraded)?;
        add_tls_port(s, other)
    });
}

/// Draws the voters, their distances, a change and its interruption, a voter that stays down, and a firewall. Once the
/// faults end, the ensemble must commit within the time of invariant 39, without any excuse.
fn interrupt_a_drawn_change(s: &mut Script, rng: &mut Rng) -> Step {
    let count = s.members.len();
    let (leader, other) = (rng.index(count), rng.index(count));
    s.make_leader(leader)?;
    s.connect_to(leader)?;
    let change = if count > 3 && other != leader && rng.chance(400) {
        s.request(removal_of(other))?;
        s.wait_ms(2_000)?;
        add_voter(other, QUORUM_PORT)
    } else {
        removal_of(other)
    };
    let round_trip_ms = *rng.pick(&[100, 250, 400, 700]);
    for far in Vec::from_iter((0..count).filter(|member| rng.chance(if *member == leader { 700 } else { 250 }))) {
        s.set_link_speed(far, round_trip_ms, None);
    }
    s.wait_ms(3_000)?;
    let informed = Vec::from_iter((0..count).filter(|_| rng.chance(750)));
    interrupt(s, change, &informed, rng.chance(600))?;
    let restarts = rng.chance(400);
    if restarts {
        (0..count).for_each(|member| s.stop(member));
    }
    if rng.chance(400) {
        close_quorum_port(s, if rng.chance(500) { leader } else { rng.index(count) }, 0..count);
    }
    s.wait_ms(rng.below(13_000))?;
    s.heal();
    // Both lists of five members have a quorum without any one of them.
    let down = (count == 5 && rng.chance(500)).then(|| rng.index(count));
    down.into_iter().filter(|_| !restarts).for_each(|member| s.stop(member));
    (0..count).filter(|member| restarts && Some(*member) != down).try_for_each(|member| s.boot(member))?;
    s.wait_ms(rng.below(8_000))?;
    s.network.firewalls.clear();
    // A leader that activates its own removal is followed by another one.
    s.wait_ms(s.plan.election_us() / 1000)?;
    must_commit_within(s, Epoch::ZERO, 5_000)
}

#[test]
#[ignore = "long"]
fn every_interrupted_change_ends_with_a_leader() {
    for seed in 1..=tier::seeds(100) {
        let plan = plan_of(3 + seed as usize % 3);
        assert_no_violation(run_script(seed, &plan, &|s| interrupt_a_drawn_change(s, &mut Rng::new(seed))));
    }
}

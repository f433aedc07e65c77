//! Scripted simulations of partial partitions. If some voter can connect to a quorum of voters, the ensemble must
//! commit (invariant 67).

use std::collections::BTreeSet;

use ringkeeper_machines::replica::PeerPort;

use super::*;
use crate::failure::violation;

/// The pairs of voters that reach each other.
type Graph = BTreeSet<(usize, usize)>;

fn pairs(voters: usize) -> Vec<(usize, usize)> {
    (0..voters).flat_map(|b| (0..b).map(move |a| (a, b))).collect()
}

fn reaches_quorum(graph: &Graph, voter: usize, voters: usize) -> bool {
    graph.iter().filter(|(a, b)| *a == voter || *b == voter).count() >= voters / 2
}

/// Cuts all connections outside `graph`. The ensemble must commit within 10 s and keep its leader, and every voter that
/// reaches the leader must serve.
fn must_commit_on(graph: &Graph, s: &mut Script) -> Step {
    let voters = s.members.len();
    pairs(voters).into_iter().filter(|pair| !graph.contains(pair)).for_each(|(a, b)| s.block_both_ways(a, b));
    s.within_ms_or_violate(10_000, 67, |s| {
        s.until("a voter with a quorum leads", |s| {
            let [leader] = s.roles();
            reaches_quorum(graph, leader, voters) && s.serves(leader)
        })?;
        s.connect_to(s.roles::<1>()[0])?;
        s.write(b"commits")
    })?;
    let epoch = s.epoch();
    s.wait_ms(12_000)?;
    s.write(b"still commits")?;
    let [leader] = s.roles();
    let left_out = (0..voters).find(|it| graph.contains(&(leader.min(*it), leader.max(*it))) && !s.serves(*it));
    if s.epoch() != epoch || left_out.is_some() {
        return Err(violation!([67], "epoch {} follows {epoch}; left out: {left_out:?}", s.epoch()));
    }
    Ok(())
}

/// Tries every partition in which some voter reaches a quorum. `workable` is the number of such graphs. Server ids
/// break ties in elections, so even graphs of the same shape must be tested separately.
#[test]
#[ignore = "exhaustive"]
fn every_graph_of_three_and_five_voters() {
    for (voters, workable) in [(3, 4 + 3), (5, 998)] {
        let (plan, pairs) = (voters_plan(voters), pairs(voters));
        let graph =
            |bits: u64| Graph::from_iter((0..).zip(&pairs).filter(|(at, _)| bits >> at & 1 == 1).map(|it| *it.1));
        let graphs =
            (0..1 << pairs.len()).map(graph).filter(|it| (0..voters).any(|voter| reaches_quorum(it, voter, voters)));
        assert_eq!(graphs.clone().count(), workable);
        for (seed, graph) in (0..).zip(graphs) {
            let scripted_steps =
                |s: &mut Script| must_commit_on(&graph, s).map_err(|why| why.context(format!("{graph:?}")));
            assert_no_violation(run_script(seed, &plan, &scripted_steps));
        }
    }
}

/// Only member 0 reaches the others. It must become the leader, although it loses every tie.
/// Without the marked branch, invariant 67 fails (the ensemble commits if a voter reaches a quorum).
#[test]
#[ignore = "long"]
fn only_the_lowest_id_reaches_the_others() {
    let (plan, star) = (voters_plan(5), Graph::from_iter((1..5).map(|leaf| (0, leaf))));
    for mark in ["a candidate without a quorum withdraws", "a leader is followed on its word"] {
        scenario(&plan, mark, Invariant(67), |s| must_commit_on(&star, s));
    }
}

/// The voter with the longest log reaches one other voter, and no quorum.
/// The connected majority must elect another voter.
/// Without the marked branch, invariant 67 fails (the ensemble commits if a voter reaches a quorum).
#[test]
fn a_half_cut_voter_is_ahead() {
    scenario(&voters_plan(5), "a candidate without a quorum withdraws", Invariant(67), |s| {
        s.make_leader(4)?;
        s.connect_to(4)?;
        (0..3).for_each(|other| s.block_both_ways(4, other));
        s.send_request(script::set(b"has no quorum"));
        s.wait_ms(20)?;
        must_commit_on(&[(0, 1), (0, 2), (1, 2), (2, 3)].into(), s)
    });
}

/// Three voters start behind firewalls. Tries every combination of blocked quorum ports and election connections.
/// If any voter can follow another, a write must commit within 10 s (invariant 73). The seed's low 6 bits select the
/// blocked quorum ports, and its high 3 bits the election ports.
#[test]
#[ignore = "exhaustive"]
fn every_set_of_dials_that_work_in_one_direction_only() {
    let downwards = Vec::from_iter(pairs(3).into_iter().map(|(low, high)| (high, low)));
    let all = [pairs(3), downwards.clone()].concat();
    let subset = |of: &[(usize, usize)], bits: u64| {
        Graph::from_iter((0..).zip(of).filter(|(at, _)| bits >> at & 1 == 1).map(|it| *it.1))
    };
    for seed in 0..1 << 9 {
        let no_quorum_dial = subset(&all, seed);
        // An election connection is opened by the higher id, so only that direction decides whether it works. The lower
        // id connects only to trigger it. `seed % 7` blocks some of those triggers too.
        let no_election_dial = &subset(&downwards, seed >> 6) | &subset(&pairs(3), seed % 7);
        let can_follow = |&(follower, leader): &(usize, usize)| {
            !no_quorum_dial.contains(&(follower, leader))
                && !no_election_dial.contains(&(follower.max(leader), follower.min(leader)))
        };
        if !all.iter().any(can_follow) {
            continue;
        }
        let scripted_steps = |s: &mut Script| {
            (0..3).for_each(|member| s.stop(member));
            s.network.firewalls.extend(no_quorum_dial.iter().map(|(from, to)| (*from, *to, PeerPort::Quorum)));
            s.network.firewalls.extend(no_election_dial.iter().map(|(from, to)| (*from, *to, PeerPort::Election)));
            let epoch = s.epoch();
            (0..3).try_for_each(|member| s.boot(member))?;
            let outcome = s.within_ms_or_violate(10_000, 73, |s| {
                s.until("a voter leads", |s| s.epoch() > epoch && s.serves(s.roles::<1>()[0]))?;
                s.connect_to(s.roles::<1>()[0])?;
                s.write(b"commits")
            });
            outcome.map_err(|why| why.context(format!("{:?}", s.network.firewalls)))
        };
        assert_no_violation(run_script(seed, &fault_free_plan(), &scripted_steps));
    }
}

//! Tests how a leader chooses its epoch, and when it gives up waiting for a quorum.

use ringkeeper_wire::base::{LinkId, ServerId, Zxid};

use super::{TIMING, ack_epoch, at, elected, five, is_closed, leader_of, limits, receive, send_follower_info};
use crate::view::tests::view_of;
use crate::{Elected, Leader, LeaderEffect};

fn waiting_leader(epoch_wait_ms_max: Option<u64>) -> Leader {
    leader_of(Elected { epoch_wait_ms_max, ..elected(1, &[2, 3]) }, &[1, 2, 3, 4, 5])
}

fn gives_up(leader: &mut Leader, voter: i64, ms: u64) -> bool {
    let mut out = Vec::new();
    leader.on_voter_looks(ServerId(voter), false, at(ms), &mut out);
    match &out[..] {
        [] => false,
        [LeaderEffect::Disloyal, LeaderEffect::Abdicate { .. }] => true,
        other => panic!("{other:?}"),
    }
}

/// ZK: LeaderMetricsTest, ZOOKEEPER-3109.
#[test]
fn a_leader_nobody_comes_to_gives_up_when_its_voter_looks_again() {
    let mut leader = waiting_leader(Some(300));
    assert!(!gives_up(&mut leader, 2, 300), "it has not waited for longer than it must");
    assert!(!gives_up(&mut leader, 4, 400), "that one never voted for it");
    assert!(gives_up(&mut leader, 2, 301));
    assert!(!gives_up(&mut leader, 2, 302), "once");
    assert!(gives_up(&mut waiting_leader(Some(0)), 3, 1));
    assert!(!gives_up(&mut waiting_leader(None), 3, 900), "off");
}

/// An Apache member votes for 200 ms longer, and may find the old leader again meanwhile.
#[test]
fn a_leader_whose_voters_have_found_a_better_one_gives_up() {
    let gives_up = |leader: &mut Leader, voter| {
        let mut out = Vec::new();
        leader.on_voter_looks(ServerId(voter), true, at(20), &mut out);
        matches!(out.last(), Some(LeaderEffect::Abdicate { .. }))
    };
    let mut leader = waiting_leader(None);
    assert!(!gives_up(&mut leader, 2) && !gives_up(&mut leader, 2), "four others are a quorum with it");
    assert!(!gives_up(&mut leader, 3), "and so are two");
    assert!(gives_up(&mut leader, 4));
}

#[test]
fn a_leader_nobody_comes_to_does_not_wait_for_init_limit() {
    let mut leader = leader_of(Elected { gather_ms_max: 50, ..elected(1, &[2, 3]) }, &[1, 2, 3]);
    let mut out = Vec::new();
    leader.on_tick(at(50), &mut out);
    assert!(out.is_empty(), "{out:?}");
    leader.on_tick(at(51), &mut out);
    assert!(matches!(out[..], [LeaderEffect::Abdicate { .. }]), "{out:?}");
}

#[test]
fn a_leader_whose_voter_came_and_left_does_not_wait_for_init_limit() {
    let mut leader = leader_of(Elected { gather_ms_max: 50, ..elected(1, &[2, 3]) }, &[1, 2, 3]);
    send_follower_info(&mut leader, 2, 2, 0, 0);
    let mut out = Vec::new();
    leader.on_tick(at(51), &mut out);
    assert!(out.is_empty(), "a slow voter is waited for: {out:?}");
    leader.learners_mut().on_gone(LinkId(2));
    leader.on_tick(at(52), &mut out);
    assert!(matches!(out[..], [LeaderEffect::Abdicate { .. }]), "{out:?}");
}

#[test]
fn a_leader_whose_epoch_is_decided_does_not_care_who_looks() {
    let mut leader = waiting_leader(Some(0));
    (2..=3).for_each(|server| _ = send_follower_info(&mut leader, server, server as i64, 0, 0));
    assert!(!gives_up(&mut leader, 2, 500));
}

/// Accepting one huge acceptedEpoch would use up all epochs, so that no member could ever start again.
#[test]
fn nobody_makes_the_epoch_jump() {
    let mut leader = waiting_leader(None);
    assert!(is_closed(&send_follower_info(&mut leader, 2, 2, i64::from(i32::MAX) - 1, 0), 2));
    for step in 1..100 {
        send_follower_info(&mut leader, 2 + step, 2, step as i64 * (1 << 19), 0);
    }
    assert!(
        !is_closed(&send_follower_info(&mut leader, 500, 9, 700, 0), 500),
        "what somebody without a vote has promised"
    );
    assert!(leader.epoch() <= (1 << 20) + 1, "{}", leader.epoch());
    // A leader at the last epoch abdicates, instead of writing an epoch that it could not read back.
    let mut out = Vec::new();
    let last = Elected { accepted: i64::from(i32::MAX), ..elected(1, &[]) };
    Leader::new(last, view_of(&[1], &[]).into(), limits(TIMING), at(0), &mut out);
    assert!(matches!(out[..], [LeaderEffect::Abdicate { .. }]), "{out:?}");
}

/// The voter has promised epoch 7 to a server that never came to lead, so it cannot follow an earlier one.
#[test]
fn a_voter_ahead_is_a_reason_for_the_next_epoch() {
    let mut leader = five();
    send_follower_info(&mut leader, 20, 9, 30, 0);
    assert!(!leader.is_outgrown(), "who has no vote follows all the same");
    leader.learners_mut().on_gone(LinkId(5));
    send_follower_info(&mut leader, 21, 5, 7, 0);
    assert!(leader.is_outgrown());
    assert_eq!(leader.next_epoch(), 8);
}

#[test]
fn a_leader_whose_voters_know_more_gives_up() {
    let mut leader = waiting_leader(None);
    let mut out = Vec::new();
    (2..=4).for_each(|server| _ = send_follower_info(&mut leader, server, server as i64, 0, 0));
    leader.on_promised(at(0), &mut out);
    let ahead = ack_epoch(Zxid(7));
    let gives_up = |leader: &mut Leader, link| {
        receive(leader, link, &ahead, at(0)).iter().any(|effect| matches!(effect, LeaderEffect::Abdicate { .. }))
    };
    assert!(!gives_up(&mut leader, 2) && !gives_up(&mut leader, 3), "with two others it has a quorum");
    assert!(gives_up(&mut leader, 4));
}

/// Clients wait for the announced epoch, and would be disconnected for any other.
#[test]
fn an_announced_epoch_is_the_one_that_begins() {
    let mut leader = leader_of(Elected { accepted: 4, announced: Some(9), ..elected(1, &[]) }, &[1, 2, 3]);
    let promises = |out: &[LeaderEffect]| out.iter().any(|it| matches!(it, LeaderEffect::Promise { epoch: 9 }));
    assert!(
        !promises(&send_follower_info(&mut leader, 20, 2, 700, 0)),
        "who has promised more cannot promise this one"
    );
    assert!(promises(&send_follower_info(&mut leader, 21, 3, 8, 0)));
    assert!(leader.is_outgrown(), "its turn comes with the next");
}

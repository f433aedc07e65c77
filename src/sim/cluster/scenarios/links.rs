//! Scripted simulations of poor networks between members. They test the rules in `zab/links.md`.
//! A *far* member has high latency, and a *thin* link has low bandwidth. `s.set_link_speed(..)` sets both for a member.

use ringkeeper_wire::base::{Acl, Id, Perms};

use super::script::{CLIENT, require, set};
use super::*;
use crate::client::ClientState;
use crate::cluster::lasting_faults::{LastingFault, WRITER};
use crate::protocol::Op;

const VALUE: [u8; 4_000] = [7; 4_000];

/// The default plan, with larger journal segments and a 4 MiB queue per learner.
pub(super) fn large_buffer_plan() -> Plan {
    Plan { segment_bytes: 4 << 20, backlog_bytes_max: Some(4 << 20), ..fault_free_plan() }
}

/// Sends `count` writes of 4 kB from client 0, one every `pause_ms`. Connects that client to `member` if necessary.
pub(super) fn write_in_background(s: &mut Script, member: usize, count: usize, pause_ms: u64) -> Step {
    if s.clients[0].state == ClientState::Down {
        s.send_handshake(0, member, 40_000)?;
        s.until("the writer is connected", |s| s.clients[0].state == ClientState::Up)?;
    }
    (0..count).try_for_each(|_| {
        s.send_requests(0, vec![set(&VALUE)]);
        s.wait_ms(pause_ms)
    })
}

/// Checks for `seconds` that the client's pings are answered within 100 ms.
pub(super) fn must_answer_pings_for_seconds(s: &mut Script, seconds: u64) -> Step {
    (0..2 * seconds)
        .try_for_each(|_| s.within_ms_or_violate(100, 62, |s| s.request(Op::Ping)).and_then(|()| s.wait_ms(500)))
}

/// Adds 400 kB to the tree.
pub(super) fn fill_tree(s: &mut Script) -> Step {
    s.connect_to(s.roles::<1>()[0])?;
    for number in 0..100 {
        let (path, acl) = (format!("/{number}"), Some(vec![Acl { perms: Perms::ALL, id: Id::new("world", "anyone") }]));
        s.request(Op::Create { code: 1, path, data: Some(VALUE.into()), acl, flags: 0, ttl: 0 })?;
    }
    s.wait_ms(1_000)
}

/// Returns a follower that lacks 400 kB, and gets a snapshot at 100 kB/s.
fn begin_transfer(s: &mut Script) -> Step<usize> {
    let [_, _, far] = s.roles();
    s.stop(far);
    fill_tree(s)?;
    s.set_link_speed(far, 40, Some(100));
    s.boot(far)?;
    s.until("the transfer begins", |s| s.members[far].snapshots_received == 1).map(|()| far)
}

/// A far follower, or observer, is partitioned for 1.2 s. It must keep its link, so that a write succeeds at once
/// afterwards.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_far_learner_misses_its_leader_for_a_moment() {
    for at in [2, 3] {
        scenario(&observer_plan(), "a suspicion destroys nothing", Invariant(62), |s| {
            let far = s.roles::<4>()[at];
            s.connect_with_timeout(far, 10_000)?;
            s.set_link_speed(far, 250, None);
            s.wait_ms(1_000)?;
            s.isolate(far);
            s.wait_ms(1_200)?;
            s.heal_at_once();
            s.within_ms_or_violate(400, 62, |s| s.write(b"on the same link"))
        });
    }
}

/// A snapshot transfer stalls for 4 s. It must continue instead of starting again.
/// Without the marked branch, invariant 68 fails (one snapshot per synchronization).
#[test]
fn a_transfer_stands_still_for_a_while() {
    scenario(
        &Plan { commit_log_count: 5, ..large_buffer_plan() },
        "a suspicion destroys nothing",
        Invariant(68),
        |s| {
            let far = begin_transfer(s)?;
            s.wait_ms(1_000)?;
            s.isolate(far);
            s.wait_ms(4_000)?;
            s.heal();
            s.await_all_serving()?;
            require(s.members[far].snapshots_received == 1, 68, "one snapshot is enough")
        },
    );
}

/// Writes of 50 kB/s continue during a transfer at 100 kB/s. The follower must catch up with one snapshot.
/// Without the marked branch, invariant 68 fails (one snapshot per synchronization).
#[test]
fn writes_take_half_of_a_new_members_link() {
    let plan = Plan { commit_log_count: 5, backlog_bytes_max: Some(100_000), ..large_buffer_plan() };
    scenario(&plan, "a synchronization is shortened", Invariant(68), |s| {
        let far = begin_transfer(s)?;
        for _ in 0..300 {
            write_in_background(s, s.roles::<1>()[0], usize::from(!s.serves(far)), 80)?;
        }
        require(s.serves(far) && s.members[far].snapshots_received == 1, 68, "one snapshot is enough")
    });
}

/// All of a follower's connections silently stop carrying bytes. It must reconnect within 3 s and keep its client.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_firewall_forgets_the_link_to_the_leader() {
    scenario(&fault_free_plan(), "a dead link to a live leader is replaced", Invariant(62), |s| {
        let [_, follower] = s.roles();
        s.connect_to(follower)?;
        s.wait_ms(1_000)?;
        for (wire, _) in s.network.of_member(follower) {
            (0..2).for_each(|side| s.black_hole_end(wire, side));
        }
        s.within_ms_or_violate(3_000, 62, |s| s.write(b"on a new link"))
    });
}

/// A far follower's link is reset again just after it has rejoined. Its client must stay connected.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_far_followers_new_link_is_reset_too() {
    scenario(&fault_free_plan(), "a link is reset before its first lease", Invariant(62), |s| {
        let [leader, far] = s.roles();
        s.connect_to(far)?;
        s.set_link_speed(far, 100, None);
        s.wait_ms(1_000)?;
        for _ in 0..2 {
            s.reset_link(far, leader)?;
            s.until("the follower is back", |s| s.serves(far))?;
        }
        s.within_ms_or_violate(2_000, 62, |s| s.write(b"on the same connection"))
    });
}

/// A far follower loses all connections for 4 s. Its client's write must succeed within 3.1 s of the healing.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_far_follower_is_cut_off_for_seconds() {
    scenario(&fault_free_plan(), "a long cut needs no recovery time", Invariant(62), |s| {
        let [_, follower] = s.roles();
        s.connect_to(follower)?;
        s.set_link_speed(follower, 200, None);
        s.wait_ms(3_000)?;
        s.isolate(follower);
        for (wire, _) in s.network.of_member(follower) {
            (0..2).for_each(|side| s.black_hole_end(wire, side));
        }
        s.wait_ms(4_000)?;
        s.heal_at_once();
        s.within_ms_or_violate(3_100, 62, |s| s.write(b"on a new link"))
    });
}

/// The leader dies, and the election needs new connections to a far voter. The slow connection attempts must be allowed
/// to finish.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn the_leader_dies_and_each_dial_takes_long() {
    scenario(&fault_free_plan(), "a slow dial goes on", Invariant(40), |s| {
        let [leader, next, far] = s.roles();
        s.connect_to(next)?;
        s.wait_ms(500)?;
        s.set_link_speed(far, 200, None);
        s.inject_lasting_fault(leader, crate::cluster::lasting_faults::LastingFault::DiesBehindFirewall);
        s.within_ms_or_violate(5_000, 40, |s| s.write(b"needs the far voter"))
    });
}

/// A burst of writes occupies a thin link for about 5 s. Heartbeats must overtake it, so that a client with a 4 s
/// timeout is still served.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
#[ignore = "long"]
fn a_burst_of_writes_fills_a_thin_link() {
    // The writes flow towards the far member, away from it, or from the leader to all followers. The numbers are
    // indexes into `roles`: (member with thin links, member of the writer, member of the checked client).
    for (thin, writer, attached) in [(2, 0, 2), (2, 2, 2), (0, 0, 0)] {
        scenario(&large_buffer_plan(), "proofs of life overtake", Invariant(62), |s| {
            let members: [usize; 3] = s.roles();
            s.connect_with_timeout(members[attached], 4_000)?;
            s.set_link_speed(members[thin], 20, Some(100));
            write_in_background(s, members[writer], 120, 1)?;
            must_answer_pings_for_seconds(s, 7)
        });
    }
}

/// Three voters, and one observer that gets its transactions from an observer master.
pub(super) fn observer_master_plan() -> Plan {
    Plan { votes: vec![true, true, true, false], observer_masters: true, ..large_buffer_plan() }
}

/// The operator ends a session whose member is seconds behind. That member must disconnect the client without waiting
/// for the transaction.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
#[ignore = "long"]
fn a_session_ends_while_its_member_is_far_behind() {
    for role in [2, 3] {
        scenario(&observer_master_plan(), "a lease names the expiries that it overtakes", Invariant(49), |s| {
            let (leader, far) = (s.roles::<1>()[0], s.roles::<4>()[role]);
            s.connect_with_timeout(far, 4_000)?;
            s.set_link_speed(far, 20, Some(300));
            write_in_background(s, leader, 600, 1)?;
            must_answer_pings_for_seconds(s, 3)?;
            s.end_session_of(CLIENT, leader)?;
            s.wait_ms(1_000)?;
            require(s.clients[CLIENT].state != ClientState::Up, 49, "the client is disconnected")
        });
    }
}

/// After a partition, the observer (member 3) reaches the leader 2 s before the follower that feeds it. It must keep
/// its client.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn an_observer_hears_the_voters_before_it_hears_its_master() {
    scenario(&observer_master_plan(), "an observer waits for TCP", Invariant(62), |s| {
        s.connect_to(3)?;
        s.wait_ms(1_000)?;
        s.isolate(3);
        s.wait_ms(3_000)?;
        s.heal_at_once();
        let [_, one, other] = s.roles();
        [one, other].into_iter().for_each(|master| s.block_both_ways(3, master));
        s.wait_ms(2_000)?;
        s.heal_at_once();
        s.within_ms_or_violate(4_000, 62, |s| s.write(b"on the same connection"))
    });
}

/// The follower that feeds an observer stops receiving, but can still send. The observer's client must be able to write
/// again.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
#[ignore = "long"]
fn an_observers_master_hears_nothing_and_is_still_heard() {
    scenario(&observer_master_plan(), "an isolated observer master is silent", Invariant(40), |s| {
        let [_, master, other] = s.roles();
        s.stop(other);
        s.wait_ms(3_000)?;
        s.restart(other)?;
        s.wait_ms(1_000)?;
        s.send_handshake(WRITER, 3, 40_000)?;
        s.wait_ms(1_000)?;
        s.must_survive(master, LastingFault::Cut(false, true))
    });
}

/// An observer restarts twice under load. The follower that feeds it waits 1 s between two synchronizations. After that
/// wait, either a commit or the follower's timer can start the next one. They must not both start one, which would
/// break the observer's link.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_commit_ends_an_observers_wait_for_its_synchronization() {
    let plan = Plan { votes: vec![true, true, true, false, false], ..observer_master_plan() };
    scenario(&plan, "a link is synchronized once", Invariant(40), |s| {
        let [_, _, other_master, restarting, busy] = s.roles();
        s.stop(other_master);
        s.wait_ms(3_000)?;
        s.restart(restarting)?;
        // Write continuously, so that a commit comes before the follower's timer.
        for _ in 0..2 {
            s.stop(restarting);
            s.boot(restarting)?;
            s.connect_to(busy)?;
            let end = s.now_us + s.plan.election_us();
            while !s.serves(restarting) {
                require(s.now_us < end, 40, "the observer comes back")?;
                s.write(b"")?;
            }
        }
        s.wait_ms(300)?;
        let links = s.network.of_member(restarting);
        s.wait_ms(2_000)?;
        require(s.network.of_member(restarting) == links, 40, "the observer keeps its link")
    });
}

/// Member 0 has priority but cannot reach member 1. It must take over only after the partition has healed.
/// Without the marked branch, invariant 69 fails (leadership goes to the best placed voter).
#[test]
fn the_preferred_voter_does_not_reach_the_other_follower() {
    scenario(&priority_plan(), "a priority needs reach", Invariant(69), |s| {
        s.make_leader(2)?;
        s.block_both_ways(0, 1);
        s.wait_ms(30_000)?;
        require((0..3).all(|it| s.serves(it)), 69, "all voters serve")?;
        s.heal();
        s.until_or_violate(&[69], "the preferred voter leads", |s| s.roles() == [0])
    });
}

/// An observer (member 3) lags by about 20 s of transfer. It must serve its client for 9 s, and stop within 4 s more.
/// Without the marked branch, invariant 38 fails (a member that is out of touch stops serving).
#[test]
#[ignore = "long"]
fn an_observer_falls_behind_for_good() {
    let plan = Plan { votes: vec![true, true, true, false], ..large_buffer_plan() };
    scenario(&plan, "a learner that is far behind gets no lease", Invariant(38), |s| {
        s.connect_with_timeout(3, 4_000)?;
        s.set_link_speed(3, 20, Some(30));
        write_in_background(s, s.roles::<1>()[0], 150, 1)?;
        must_answer_pings_for_seconds(s, 9)?;
        require(must_answer_pings_for_seconds(s, 4).is_err(), 38, "stale reads end")
    });
}

/// A handover without a named successor must choose the near voter, although the far one has the higher id.
/// Without the marked branch, invariant 69 fails (leadership goes to the best placed voter).
#[test]
fn the_voter_with_the_highest_id_is_far_away() {
    scenario(&fault_free_plan(), "a near successor is preferred", Invariant(69), |s| {
        s.make_leader(0)?;
        s.set_link_speed(2, 80, None);
        s.wait_ms(3_000)?;
        s.hand_over(0, None)??;
        s.wait_ms(2_000)?;
        require(s.roles() == [1], 69, "the near voter leads")
    });
}

/// The voter with priority keeps restarting. It must lead again only once it is stable, and not after the operator has
/// chosen another leader.
/// Without the marked branch, invariant 69 fails (leadership goes to the best placed voter).
#[test]
#[ignore = "long"]
fn the_preferred_voter_restarts_and_is_then_relieved() {
    scenario(&priority_plan(), "leadership returns by priority", Invariant(69), |s| {
        s.wait_ms(11_000)?;
        require(s.roles() == [0], 69, "the preferred voter leads")?;
        s.stop(0);
        s.wait_ms(1_000)?;
        let epoch = s.epoch();
        for _ in 0..5 {
            s.boot(0)?;
            s.wait_ms(6_000)?;
            s.stop(0);
        }
        s.boot(0)?;
        s.wait_ms(60_000)?;
        require(s.roles() == [0] && s.epoch() == epoch.next(), 69, "leadership has returned once")?;
        s.make_leader(1)?;
        s.wait_ms(60_000)?;
        require(s.roles() == [1], 69, "the operator's choice stands")
    });
}

/// Tests the checker: writes that were already queued for a link may still be sent after their client has left.
/// Without the marked branch, invariant 66 fails (a closed connection's writes are not resubmitted).
#[test]
fn a_client_dies_while_its_writes_wait_for_a_thin_link() {
    scenario(&large_buffer_plan(), "a link's queue is part of the link", Invariant(66), |s| {
        let [_, far] = s.roles();
        s.set_link_speed(far, 20, Some(100));
        write_in_background(s, far, 20, 1)?;
        s.disconnect_client(0);
        s.wait_ms(2_000)
    });
}

/// Returns a leader that has been cut off with several batches of proposals, and replaced.
fn depose_with_proposals(s: &mut Script) -> Step<usize> {
    let [leader] = s.roles();
    s.connect_with_timeout(leader, 10_000)?;
    write_in_background(s, leader, 1, 500)?;
    s.isolate(leader);
    write_in_background(s, leader, 5, 20)?;
    s.wait_ms(2_000)?;
    s.heal_at_once();
    Ok(leader)
}

/// A deposed leader must drop its uncommitted proposals without a reload or a snapshot, and restart correctly
/// afterwards.
/// Without the marked branch, invariant 70 fails (truncation needs no reload or snapshot).
#[test]
#[ignore = "long"]
fn a_deposed_leader_neither_reads_nor_writes_its_tree() {
    for mark in ["proposals are undone in memory", "the journal is rewound"] {
        scenario(&large_buffer_plan(), mark, Invariant(70), |s| {
            let (deposed, snapshots) = (depose_with_proposals(s)?, s.summary.snapshots);
            s.within_ms_or_violate(500, 70, |s| s.write(b"on the same connection"))?;
            require(s.liveness.reloads.is_empty() && s.summary.snapshots == snapshots, 70, "the truncation is cheap")?;
            s.restart(deposed)?;
            s.await_all_serving()?;
            s.check_history_queries()
        });
    }
}

/// A member is killed while erasing uncommitted records. Its journal must stay valid, so that it needs no snapshot.
/// Without the marked branch, invariant 70 fails (truncation needs no reload or snapshot).
#[test]
fn a_member_stops_in_the_middle_of_a_rewind() {
    for mark in ["the note is lowered first", "the newest batch is erased first"] {
        scenario(&large_buffer_plan(), mark, Invariant(70), |s| {
            let deposed = depose_with_proposals(s)?;
            s.slow_down_all_disks_ms(10);
            s.until_mark("the journal is rewound")?;
            // Each block takes 10 ms to erase, so the kill comes after the first few blocks.
            s.wait_ms(35)?;
            s.within_ms_or_violate(2_000, 70, |s| s.restart(deposed).and_then(|()| s.await_all_serving()))?;
            require(s.members[deposed].snapshots_received == 0, 70, "the journal is whole")
        });
    }
}

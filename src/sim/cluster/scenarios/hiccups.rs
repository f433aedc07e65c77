//! Scripted simulations of short pauses and partitions, slow disks, and members that keep restarting.
//! Most of them check that a short fault closes no client connection (invariant 62).

use super::script::{CLIENT, create_ephemeral, read, set, watch};
use super::*;
use crate::cluster::hiccups::Hiccup;
use crate::failure::violation;
use crate::protocol::Op;

/// A follower's connection is reset twice. A leader normally waits 1 s before it synchronizes the same follower again.
/// Here initLimit is only 500 ms, and the follower must be back within that time.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_follower_with_a_short_init_limit_loses_its_link_twice() {
    let plan = Plan { tick_ms: 100, init_limit: 5, ..fault_free_plan() };
    scenario(&plan, "the pause ends well within initLimit", Invariant(40), |s| {
        let [leader, follower] = s.roles();
        s.wait_ms(1_000)?;
        (0..2).try_for_each(|_| {
            s.reset_link(follower, leader)?;
            s.within_ms_or_violate(500, 40, |s| s.until("the follower is back", |s| s.serves(follower)))
        })
    });
}

/// A follower is partitioned three times for 0.8 s, and then its link is reset. Its client must stay connected.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_follower_is_cut_off_for_a_moment() {
    scenario(&fault_free_plan(), "clients are held for the same epoch", Invariant(62), |s| {
        let [_, follower] = s.roles();
        s.connect_with_timeout(follower, 10_000)?;
        (0..3).try_for_each(|_| s.must_keep_connections_through(Hiccup::Cut, &[follower], 800_000))?;
        s.reset_link(follower, s.roles::<1>()[0])?;
        s.within_ms_or_violate(1_000, 62, |s| s.write(b"on a new link"))
    });
}

/// An observer reconnects while its client's write is proposed but not committed. The write must take effect only once.
/// Without the marked branch, invariant 1 fails (each acknowledged write takes effect exactly once).
#[test]
fn an_observer_returns_before_its_write_is_committed() {
    scenario(&observer_plan(), "an observer waits for its own writes", Invariant(1), |s| {
        let [leader, first, second, observer] = s.roles();
        s.connect_to(observer)?;
        s.wait_ms(1_000)?;
        s.stall_disk_ms(first, 2_000);
        s.stall_disk_ms(second, 2_000);
        s.send_request(set(b"once"));
        s.wait_ms(50)?;
        s.reset_link(observer, leader)?;
        s.write(b"behind it")
    });
}

/// A partitioned leader proposes writes, is replaced, and must truncate them. Its client must stay connected and get
/// all replies.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_deposed_leader_drops_proposals_that_no_client_has_seen() {
    for mark in [
        "a deposed leader holds its clients",
        "a learner truncates the end of an earlier epoch",
        "proposals are undone in memory",
    ] {
        scenario(&fault_free_plan(), mark, Invariant(62), |s| {
            let [leader, follower] = s.roles();
            s.connect_with_timeout(leader, 10_000)?;
            s.send_handshake(0, follower, 10_000)?;
            s.request(watch())?;
            s.wait_ms(500)?;
            s.isolate(leader);
            s.send_requests(CLIENT, vec![set(b"first"), Op::Sync { path: "/".into() }, set(b"second")]);
            // The next epoch gets more transactions than its leader keeps in memory.
            s.send_requests(0, vec![set(b"elsewhere"); 600]);
            s.wait_ms(2_000)?;
            s.heal();
            s.within_ms_or_violate(1_000, 62, |s| s.write(b"third"))
        });
    }
}

/// A leader is partitioned for 4 s, so its lease runs out. It must withhold replies until it has rejoined, and keep its
/// client.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_deposed_leader_is_cut_off_for_longer_than_its_lease() {
    scenario(&fault_free_plan(), "output waits for a new lease", Invariant(62), |s| {
        let [leader] = s.roles();
        s.connect_with_timeout(leader, 10_000)?;
        s.wait_ms(200)?;
        s.isolate(leader);
        s.send_request(set(b"never committed"));
        s.wait_ms(4_000)?;
        s.heal_at_once();
        s.wait_ms(1_500)?;
        s.within_ms_or_violate(1_000, 62, |s| s.write(b"on the same connection"))
    });
}

/// A client abandons a handshake at a partitioned member. When that member returns, the handshake must not take the
/// session from the client's new connection.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_client_tries_a_partitioned_member_before_it_finds_a_healthy_one() {
    // Before and after that member has noticed the partition.
    for delay_ms in [10, 1_200] {
        scenario(&fault_free_plan(), "an abandoned handshake is dropped", Invariant(62), |s| {
            let [leader, partitioned, healthy] = s.connect_to_leader()?;
            s.wait_ms(3_000)?;
            s.isolate(partitioned);
            s.wait_ms(delay_ms)?;
            s.start_handshake(partitioned, 40_000)?;
            s.wait_ms(2_000)?;
            s.connect_to(healthy)?;
            // Otherwise TCP would deliver the handshake that is already on its way.
            s.stop(leader);
            s.heal_at_once();
            s.wait_ms(2_000)?;
            s.within_ms_or_violate(1_000, 62, |s| s.write(b"on the same connection"))
        });
    }
}

/// The leader, a follower or all members are paused or partitioned for 5 s. A client with a 10 s timeout must stay
/// connected.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_hiccup_lasts_half_of_a_session_timeout() {
    for (hiccup, victims) in
        [Hiccup::Pause, Hiccup::Cut].into_iter().flat_map(|it| [0..1, 1..2, 0..3].map(|of| (it, of)))
    {
        scenario(&fault_free_plan(), "output waits for a new lease", Invariant(62), |s| {
            let members = &s.roles::<3>()[victims.clone()];
            s.connect_with_timeout(members[0], 10_000)?;
            s.must_keep_connections_through(hiccup, members, 5_000_000)
        });
    }
}

/// A client with a timeout of 4 s must stay connected through a pause of 1.8 s or a partition of 1.5 s. It must also
/// stay if it was idle for as long as a client library is between two pings.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_hiccup_outlasts_the_lease_of_a_short_session() {
    for (hiccup, lasts_ms) in [(Hiccup::Pause, 1_800), (Hiccup::Cut, 1_500)] {
        for (victims, idle_ms) in [(0..1, 0), (1..2, 0), (0..3, 0), (1..2, 1_200), (0..3, 1_200)] {
            scenario(&fault_free_plan(), "output waits for a new lease", Invariant(62), |s| {
                let members = &s.roles::<3>()[victims.clone()];
                s.connect_with_timeout(members[0], 4_000)?;
                s.write(b"before the hiccup")?;
                s.wait_ms(100 + idle_ms)?;
                s.inject_hiccup(hiccup, members, lasts_ms * 1000);
                s.wait_ms(1_400)?;
                s.within_ms_or_violate(1_500, 62, |s| s.write(b"on the same connection"))
            });
        }
    }
}

/// A follower wakes up after two thirds of its client's timeout. A new lease is only one round trip away.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_member_wakes_up_when_it_would_have_closed_a_connection() {
    scenario(&fault_free_plan(), "a lease is awaited after a pause", Invariant(62), |s| {
        let [_, follower] = s.roles();
        s.connect_with_timeout(follower, 4_000)?;
        s.write(b"before the pause")?;
        s.wait_ms(100)?;
        s.pause_ms(follower, 2_700);
        s.wait_ms(2_000)?;
        s.within_ms_or_violate(1_200, 62, |s| s.write(b"on the same connection"))
    });
}

/// A follower's lease runs out during a pause, with an event queued for sending. It must hold the event back and keep
/// the connection.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_member_pauses_while_a_watch_event_waits_in_its_queue() {
    scenario(
        &Plan { send_lag_us: Some(100_000), ..fault_free_plan() },
        "queued output is withheld",
        Invariant(62),
        |s| {
            let [leader, follower] = s.roles();
            s.send_handshake(0, leader, 40_000)?;
            s.connect_with_timeout(follower, 10_000)?;
            s.wait_ms(200)?;
            s.request(watch())?;
            s.send_requests(0, vec![set(b"fires the watch")]);
            s.wait_ms(20)?;
            s.pause_ms(follower, 3_500);
            s.wait_ms(4_500)?;
            s.within_ms_or_violate(1_000, 62, |s| s.write(b"on the same connection"))
        },
    );
}

/// A local session becomes global by creating an ephemeral (flag 1) on a partitioned leader. After the truncation, the
/// member must repeat the upgrade.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_deposed_leader_drops_the_upgrade_of_a_local_session() {
    let plan = Plan { local_sessions: true, ..fault_free_plan() };
    scenario(&plan, "a truncated upgrade is repeated", Invariant(62), |s| {
        let [leader] = s.roles();
        s.connect_with_timeout(leader, 10_000)?;
        s.write(b"as a local session")?;
        s.wait_ms(500)?;
        s.isolate(leader);
        s.send_request(create_ephemeral("/lock"));
        s.wait_ms(2_000)?;
        s.heal();
        s.within_ms_or_violate(1_000, 62, |s| s.write(b"as a global one"))
    });
}

/// A follower reconnects with uncommitted proposals, and in one variant the leader then dies. Its client must stay
/// connected, without any snapshot.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_follower_returns_with_outstanding_proposals() {
    for loses_leader in [false, true] {
        scenario(&fault_free_plan(), "a returning follower keeps outstanding proposals", Invariant(62), |s| {
            let [leader, follower, other] = s.roles();
            s.connect_with_timeout(follower, 10_000)?;
            s.wait_ms(1_500)?;
            let snapshots = s.summary.snapshots;
            s.stall_disk_ms(leader, 300);
            s.stall_disk_ms(other, 300);
            s.send_requests(CLIENT, vec![set(b"first"), Op::Sync { path: "/".into() }, set(b"second")]);
            s.wait_ms(20)?;
            s.reset_link(follower, leader)?;
            s.wait_ms(200)?;
            if loses_leader {
                s.stop(leader);
            }
            s.within_ms_or_violate(1_000, 62, |s| s.write(b"third"))?;
            s.until_or_violate(&[62], "no snapshot is written", |s| s.summary.snapshots == snapshots)
        });
    }
}

/// The leader dies just after a follower, or an observer, has rejoined. That learner must keep its client.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_learner_loses_its_leader_again_before_it_has_a_lease() {
    for place in [2, 3] {
        scenario(&observer_plan(), "a leader is lost before its first lease", Invariant(62), |s| {
            let members: [usize; 4] = s.roles();
            let (leader, learner) = (members[0], members[place]);
            s.connect_to(learner)?;
            s.wait_ms(3_000)?;
            s.reset_link(learner, leader)?;
            s.until("the learner is up to date again", |s| s.serves(learner))?;
            s.stop(leader);
            s.within_ms_or_violate(1_000, 62, |s| s.write(b"on the same connection"))
        });
    }
}

/// A follower is paused while two leaders in a row restart. Its client must stay connected.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_follower_sleeps_through_two_elections() {
    scenario(&voters_plan(5), "clients are held for any later epoch", Invariant(62), |s| {
        let [.., sleeper] = s.roles::<5>();
        s.connect_to(sleeper)?;
        s.wait_ms(200)?;
        s.pause_ms(sleeper, 2_000);
        for _ in 0..2 {
            let [leader] = s.roles();
            s.restart(leader)?;
            s.wait_ms(1_000)?;
        }
        s.within_ms_or_violate(1_000, 62, |s| s.write(b"on the same connection"))
    });
}

/// The leader is paused ten times for 0.5 s. The members must learn to wait longer, so that at most one election
/// happens.
/// Without the marked branch, invariant 25 fails (no needless elections).
#[test]
fn the_leader_is_paused_ten_times() {
    scenario(&fault_free_plan(), "a false alarm is remembered", Invariant(25), |s| {
        let ([leader], epoch) = (s.roles(), s.epoch());
        s.connect_with_timeout(leader, 10_000)?;
        for _ in 0..10 {
            s.wait_ms(1_000)?;
            s.must_keep_connections_through(Hiccup::Pause, &s.roles::<1>(), 500_000)?;
        }
        match s.epoch().0 - epoch.0 {
            0 | 1 => Ok(()),
            count => Err(violation!([25], "{count} elections")),
        }
    });
}

/// A client keeps its connection through an election, writes nothing more, and dies. Returns its member and the old
/// leader.
fn a_holder_dies_after_an_election(s: &mut Script) -> Step<[usize; 2]> {
    let [leader, _, attached] = s.roles();
    s.connect_with_timeout(attached, 10_000)?;
    s.wait_ms(200)?;
    s.stop(leader);
    s.wait_ms(1_000)?;
    s.boot(leader)?;
    s.wait_ms(2_000)?;
    s.request(Op::Ping)?;
    s.wait_ms(200)?;
    s.abandon_connection();
    Ok([attached, leader])
}

/// A dead client's session (timeout 10 s) must expire within 12.5 s, although another member keeps crashing.
/// Without the marked branch, invariant 63 fails (a dead client's session ends in bounded time).
#[test]
fn a_holder_dies_while_another_member_keeps_restarting() {
    scenario(&fault_free_plan(), "a kept session has been claimed", Invariant(63), |s| {
        let [_, other] = a_holder_dies_after_an_election(s)?;
        s.must_expire_in_time(Hiccup::Crash, other, 12_500_000)
    });
}

/// A dead client's session (timeout 10 s) must expire within 20 s, although its own member keeps crashing.
/// Without the marked branch, invariant 63 fails (a dead client's session ends in bounded time).
#[test]
fn a_holder_dies_while_its_own_member_keeps_restarting() {
    scenario(&fault_free_plan(), "expiry has an upper bound", Invariant(63), |s| {
        let [attached, _] = a_holder_dies_after_an_election(s)?;
        s.must_expire_in_time(Hiccup::Crash, attached, 20_000_000)
    });
}

/// Every disk request takes 2 s. The client of a dead follower must still reconnect elsewhere within 200 ms.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_follower_dies_while_all_disks_are_slow() {
    for next in 0..2 {
        scenario(&fault_free_plan(), "a reconnection waits for no disk", Invariant(62), |s| {
            let members: [usize; 3] = s.roles();
            s.connect_to(members[2])?;
            s.slow_down_all_disks_ms(2_000);
            s.stop(members[2]);
            s.within_ms_or_violate(200, 62, |s| {
                s.connect_to(members[next])?;
                s.request(Op::Ping)
            })?;
            s.write(b"waits for the disks")
        });
    }
}

/// Every disk request takes 1 s, and the leader dies. The next leader must not give up for slowness, and must commit
/// within 7.6 s.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn the_leader_dies_while_all_disks_are_slow() {
    for mark in ["no quorum has faster disks", "promises are written side by side"] {
        scenario(&fault_free_plan(), mark, Invariant(39), |s| {
            let [leader, follower] = s.roles();
            s.connect_to(follower)?;
            s.wait_ms(3_000)?;
            s.slow_down_all_disks_ms(1_000);
            s.plan.epoch_file_us = 1_000_000; // An epoch file takes two syncs.
            s.stop(leader);
            s.within_ms_or_violate(7_600, 39, |s| s.write(b"in the next epoch"))
        });
    }
}

/// One session's expiry cannot commit, because all disks stall. A follower, or an observer, must keep answering another
/// session's pings.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_session_expires_while_all_disks_stall() {
    for reader in [1, 3] {
        scenario(&observer_plan(), "a lease names the expiring sessions", Invariant(62), |s| {
            let members: [usize; 4] = s.roles();
            s.send_handshake(0, members[0], 4_000)?;
            s.wait_ms(3_500)?;
            s.connect_with_timeout(members[reader], 4_000)?;
            s.wait_ms(50)?;
            members.into_iter().for_each(|member| s.stall_disk_ms(member, 8_500));
            for _ in 0..9 {
                s.wait_ms(1_000)?;
                s.within_ms_or_violate(100, 62, |s| s.request(Op::Ping))?;
            }
            Ok(())
        });
    }
}

/// The elected server refuses connections for 480 ms. The follower must keep trying, without a second election.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn an_elected_server_opens_its_port_late() {
    scenario(&fault_free_plan(), "a late leader is dialled on", Invariant(39), |s| {
        let [leader, elected, follower] = s.roles();
        s.connect_to(follower)?;
        s.wait_ms(200)?;
        s.members[elected].quorum_port_closed_until = s.now_us + 480_000;
        s.stop(leader);
        s.within_ms_or_violate(600, 39, |s| s.write(b"without a second election"))
    });
}

/// A client has read a commit on a follower, and moves to the leader, where that commit still waits behind a `sync`. No
/// check may fail.
#[test]
fn a_client_comes_to_a_leader_whose_commits_wait_behind_a_sync() {
    must_pass(&fault_free_plan(), |s| {
        let [leader, follower, other] = s.roles();
        s.send_handshake(0, leader, 40_000)?;
        s.connect_to(follower)?;
        s.stop(other);
        s.wait_ms(100)?;
        s.until_tick(leader)?;
        s.wait_ms(10)?;
        // The leader answers a sync only after a quorum has answered a ping. Hold back the follower's answers, so that
        // the second sync still waits when the write commits.
        s.block_one_way(follower, leader);
        let sync = Op::Sync { path: "/".into() };
        s.send_requests(0, vec![sync.clone(), sync, set(b"behind the syncs")]);
        s.wait_ms(10)?;
        let committed = s.ground_truth.committed();
        s.heal_at_once();
        s.until("the write is committed", |s| s.ground_truth.committed() > committed)?;
        s.block_one_way(follower, leader);
        s.wait_ms(10)?;
        s.request(read())?;
        s.start_handshake(leader, 40_000)?;
        s.wait_ms(300)?;
        s.heal();
        s.await_all_serving()
    });
}

/// Writes queue at a paused leader, which is replaced meanwhile. On waking, it must not propose them itself, and its
/// client must get the reply.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn writes_wait_at_a_paused_leader() {
    scenario(&fault_free_plan(), "a leader orders nothing after a pause", Invariant(62), |s| {
        let [leader, follower] = s.roles();
        s.connect_with_timeout(leader, 10_000)?;
        s.send_handshake(0, follower, 10_000)?;
        s.wait_ms(500)?;
        s.pause_ms(leader, 2_000);
        s.send_requests(0, vec![set(b"forwarded")]);
        s.within_ms_or_violate(2_500, 62, |s| s.write(b"of its own client"))?;
        s.until_or_violate(&[62], "nothing is truncated", |_| !marks::is_reached("proposals are undone in memory"))
    });
}

/// A leader is deposed while a write and a `sync` with the same xid are pending. Both must be answered.
/// Without the marked branch, invariant 5 fails (each request gets one reply, in order).
#[test]
fn a_leader_is_deposed_with_a_write_and_a_sync_of_one_xid() {
    scenario(&fault_free_plan(), "a deposed leader asks its syncs again", Invariant(5), |s| {
        let [leader, follower, other] = s.connect_to_leader()?;
        s.stop(other);
        s.wait_ms(200)?;
        s.block_one_way(leader, follower);
        s.send_request(set(b"has the xid of the sync"));
        s.clients[CLIENT].next_xid -= 1;
        s.send_request(Op::Sync { path: "/".into() });
        s.wait_ms(20)?;
        s.restart(follower)?;
        s.wait_ms(1_500)?;
        s.heal_at_once();
        s.within_ms_or_violate(5_000, 5, |s| s.write(b"behind both answers"))
    });
}

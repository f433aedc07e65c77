//! Scripted simulations that count the round trips between members, which take 40 ms each.
//!
//! A `sync` on the leader must take one round trip (invariant 71). So must a write or a `sync` through a
//! follower. The other members must have committed a write before its client can reach them.

use super::script::{CLIENT, read, require, set};
use super::*;
use crate::client::ClientState;
use crate::protocol::Op;

/// Connects the client to the leader (`role` 0) or a follower, and adds the latency. Returns the members, leader first.
fn connect_far(s: &mut Script, role: usize) -> Step<[usize; 3]> {
    s.connect_to(s.roles::<3>()[role])?;
    (0..s.members.len()).for_each(|member| s.set_link_speed(member, 40, None));
    s.wait_ms(2_000).map(|()| s.roles())
}

/// Ten writes through a follower must take at most 55 ms each on average.
/// Without the marked branch, invariant 71 fails (one round trip).
#[test]
fn a_write_on_a_follower_takes_one_round_trip() {
    scenario(&fault_free_plan(), "a follower commits early", Invariant(71), |s| {
        connect_far(s, 1)?;
        s.within_ms_or_violate(10 * 55, 71, |s| (0..10).try_for_each(|_| s.write(b"early")))
    });
}

/// Writes through the client's member. `travel_us` after the reply, every member must have committed the write.
fn write_and_look_elsewhere(s: &mut Script, travel_us: u64) -> Step {
    s.write(b"fresh")?;
    let applied = |s: &Script| Vec::from_iter(s.members.iter().flat_map(|it| &it.server).map(|it| it.applied[0]));
    let written = applied(s).into_iter().max().unwrap_or(0);
    s.run_until(s.now_us + travel_us)?;
    require(applied(s).iter().all(|zxid| *zxid >= written), 71, "every member has committed the write")?;
    s.wait_ms(100)
}

/// The client's next request reaches the leader 2 ms faster than the follower's packets do.
/// Without the marked branch, invariant 71 fails (a write is seen through other members).
#[test]
fn the_leader_commits_before_the_writer_can_ask_it() {
    // The usual plan sometimes delays a packet by more than the head start.
    let plan = Plan { peer_delay_us: 20, disk_delay_us: 20, ..fault_free_plan() };
    scenario(&plan, "the ACK has a head start", Invariant(71), |s| {
        let [leader, ..] = connect_far(s, 1)?;
        // A simulated follower does not end its turn at news from its disk. So the leader's notice must come last.
        s.slow_down_disk_ms(leader, 1);
        (0..10).try_for_each(|_| write_and_look_elsewhere(s, 18_000))
    });
}

/// The other follower's disk takes 30 ms, which is longer than the client's way to that follower.
/// Without the marked branch, invariant 71 fails (a write is seen through other members).
#[test]
fn a_follower_with_a_slow_disk_commits_before_the_writer_can_ask_it() {
    scenario(&fault_free_plan(), "a reply waits for the slower disk", Invariant(71), |s| {
        let [_, _, other] = connect_far(s, 1)?;
        s.slow_down_disk_ms(other, 30);
        (0..30).try_for_each(|_| s.write(b"timed").and_then(|()| s.wait_ms(100)))?;
        (0..10).try_for_each(|_| write_and_look_elsewhere(s, 20_000))
    });
}

/// An observer learns of a write only from the leader's commit.
/// Without the marked branch, invariant 71 fails (a write is seen through other members).
#[test]
fn an_observer_commits_before_the_writer_can_ask_it() {
    scenario(&observer_plan(), "all learners commit early or none", Invariant(71), |s| {
        connect_far(s, 1)?;
        (0..10).try_for_each(|_| write_and_look_elsewhere(s, 20_000))
    });
}

/// Each sync follows a write that is not committed yet. Ten such pairs must take at most 55 ms each on average.
/// Without the marked branch, invariant 71 fails (one round trip).
#[test]
fn a_sync_behind_a_write_takes_one_round_trip() {
    scenario(&fault_free_plan(), "a follower places its syncs", Invariant(71), |s| {
        connect_far(s, 1)?;
        s.within_ms_or_violate(10 * 55, 71, |s| (0..10).try_for_each(|_| write_and_sync(s)))
    });
}

fn write_and_sync(s: &mut Script) -> Step {
    s.send_request(set(b"before the sync"));
    s.request(Op::Sync { path: "/".into() })
}

/// The leader's answer to a sync arrives before the follower has committed the earlier write.
/// Without the marked branch, invariant 1 fails (replies keep the order of the requests).
#[test]
fn a_sync_is_answered_after_the_write_before_it() {
    scenario(&fault_free_plan(), "a sync waits for the proposals before it", Invariant(1), |s| {
        connect_far(s, 1)?;
        write_and_sync(s).map_err(|why| why.breaks(&[1]))
    });
}

/// The follower has the leader's answer to two syncs, but the write before them is on no disk when the leader fails.
/// All three requests must be answered on the same connection (invariant 39).
#[test]
fn syncs_are_repeated_with_the_write_that_they_waited_for() {
    must_pass(&fault_free_plan(), |s| {
        let [leader, follower, other] = connect_far(s, 1)?;
        s.block_one_way(leader, other);
        [leader, follower].into_iter().for_each(|member| s.stall_disk_ms(member, 100));
        s.send_request(set(b"not committed"));
        (0..2).for_each(|_| s.send_request(Op::Sync { path: "/".into() }));
        s.wait_ms(50)?;
        s.stop(leader);
        s.request(read())
    });
}

/// Ten syncs on the leader must take at most 46 ms each on average.
/// Without the marked branch, invariant 71 fails (one round trip).
#[test]
fn a_sync_on_the_leader_takes_one_round_trip() {
    scenario(&fault_free_plan(), "a sync waits for no earlier round", Invariant(71), |s| {
        connect_far(s, 0)?;
        s.within_ms_or_violate(10 * 46, 71, |s| (0..10).try_for_each(|_| s.request(Op::Sync { path: "/".into() })))
    });
}

/// The leader's disk stalls, and only one follower runs. That follower must not commit early what the leader's disk
/// lacks.
/// Without the marked branch, invariant 33 fails (acknowledged data is on disk).
#[test]
fn a_leaders_disk_is_slower_than_its_followers() {
    scenario(&fault_free_plan(), "a leader tells only what its disk has", Invariant(33), |s| {
        let [leader, _, other] = connect_far(s, 1)?;
        s.stop(other);
        s.slow_down_disk_ms(leader, 5);
        s.send_request(set(b"first"));
        // A forwarded write reaches the leader after 20 ms. The second arrives during the first one's disk write.
        s.wait_ms(2)?;
        s.send_request(set(b"second"));
        // The stall begins during that 5 ms write, so only the first write reaches the leader's disk.
        s.wait_ms(22)?;
        s.stall_disk_ms(leader, 500);
        s.write(b"third")
    });
}

/// A follower commits early, and its ACK is lost with the link. It must rejoin without losing the commit or its client.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn a_follower_returns_with_a_commit_that_its_leader_does_not_know_of() {
    scenario(&fault_free_plan(), "a returning follower keeps its early commits", Invariant(62), |s| {
        let [leader, follower, other] = connect_far(s, 1)?;
        s.stall_disk_ms(other, 3_000);
        s.send_request(set(b"early"));
        // The proposal is on its way back (20 to 40 ms), so the follower has not sent its ACK yet.
        s.wait_ms(32)?;
        s.block_one_way(follower, leader);
        s.until("the write is answered", |s| s.clients[CLIENT].pending.is_empty())?;
        s.reset_link(leader, follower)?;
        s.heal_at_once();
        s.wait_ms(100)?;
        s.within_ms_or_violate(2_000, 62, |s| s.write(b"on the same connection"))
    });
}

/// A member may start serving while it lacks another follower's early commit, like any member that lags.
/// Members that lack the commit must refuse a client that has seen it (invariant 7).
#[test]
fn a_client_brings_an_early_commit_to_members_that_lack_it() {
    must_pass(&fault_free_plan(), |s| {
        let [leader, follower, other] = connect_far(s, 1)?;
        s.stop(other);
        s.send_request(set(b"early"));
        // The proposal is on its way back (20 to 40 ms), so the follower has not sent its ACK yet.
        s.wait_ms(32)?;
        s.block_one_way(follower, leader);
        s.until("the write is answered", |s| s.clients[CLIENT].pending.is_empty())?;
        s.start_handshake(leader, 40_000)?;
        s.wait_ms(150)?;
        require(s.clients[CLIENT].state != ClientState::Up, 7, "the leader refuses the client")?;
        s.heal_at_once();
        s.connect_to(follower)?;
        s.boot(other)?;
        while !s.serves(other) {
            s.send_request(set(b"during the synchronization"));
            s.wait_ms(5)?;
        }
        s.start_handshake(other, 40_000)?;
        s.wait_ms(300)?;
        s.connect_to(other)?;
        s.request(read())
    });
}

/// A client moves its session to a partitioned leader. The handshake must stay unanswered, because the majority could
/// expire the session.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn a_client_moves_to_a_leader_that_is_cut_off() {
    scenario(&fault_free_plan(), "an early grant waits for a quorum", Invariant(49), |s| {
        let [leader, ..] = connect_far(s, 1)?;
        s.isolate(leader);
        s.start_handshake(leader, 40_000)?;
        s.wait_ms(300)?;
        require(s.clients[CLIENT].state != ClientState::Up, 49, "the handshake waits until a quorum has its touch")
    });
}

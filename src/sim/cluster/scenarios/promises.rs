//! Scripted simulations of the session guarantees in `zab/sessions.md`:
//!
//! - The writes of a closed connection are not resubmitted (invariant 66).
//! - A session does not expire early, or while its client considers itself connected (invariants 19, 49).
//! - A dead client's session expires in bounded time, even across elections (invariant 63).
//! - Clients stay connected through a handover or a zxid rollover (invariant 46).

use super::script::{CLIENT, add_voter, reconfig, set, watch};
use super::*;
use crate::client::ClientState;
use crate::cluster::hiccups::Hiccup;
use crate::cluster::peers::QUORUM_PORT;
use crate::failure::violation;
use crate::protocol::Op;

/// A client sends a write to a partitioned member and disconnects. The member must drop that write when it rejoins.
/// Without the marked branch, invariant 66 fails (a closed connection's writes are not resubmitted).
#[test]
fn a_client_dies_with_a_write_at_a_member_that_is_cut_off() {
    // Before and after that member has noticed the cut.
    for (attached, lives_ms) in [(0, 100), (0, 2_000), (1, 2_000)] {
        scenario(&fault_free_plan(), "an abandoned write is dropped", Invariant(66), |s| {
            let attached = s.roles::<2>()[attached];
            s.connect_to(attached)?;
            s.wait_ms(500)?;
            s.isolate(attached);
            s.wait_ms(lives_ms / 2)?;
            s.send_request(set(b"older"));
            s.wait_ms(lives_ms / 2)?;
            s.disconnect_client(CLIENT);
            s.wait_ms(3_000)?;
            s.heal_at_once();
            s.wait_ms(2_000)
        });
    }
}

/// A watch fires after 18 s of silence in a 30 s session. Sending the event would make the client feel connected beyond
/// the expiry, so it must be held back.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
#[ignore = "long"]
fn a_watch_fires_while_its_client_is_unheard() {
    for attached in 0..2 {
        scenario(&fault_free_plan(), "a quiet client gets no event", Invariant(49), |s| {
            let members: [usize; 3] = s.roles();
            s.connect_with_timeout(members[attached], 30_000)?;
            s.request(watch())?;
            s.wait_ms(18_000)?;
            s.send_handshake(0, members[2], 40_000)?;
            s.wait_ms(50)?;
            s.send_requests(0, vec![set(b"fires the watch")]);
            s.wait_ms(1_000)?;
            // Otherwise the close at the end of the lease may reach the client just before the expiry commits.
            s.black_hole_connection();
            s.wait_ms(19_000)
        });
    }
}

/// A client has once been silent for 20 s of its 30 s timeout. The server concludes that its library pings rarely, and
/// sends it events at once, as ZooKeeper does. The session may then expire while the client feels connected. Tests the
/// checker, which must allow this exception.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
#[ignore = "long"]
fn a_watch_fires_for_an_unheard_client_that_pings_after_two_thirds() {
    scenario(&fault_free_plan(), "a client pings late", Invariant(49), |s| {
        s.connect_with_timeout(0, 30_000)?;
        s.wait_ms(20_000)?;
        s.request(watch())?;
        s.wait_ms(18_000)?;
        s.send_handshake(0, 1, 40_000)?;
        s.wait_ms(50)?;
        s.send_requests(0, vec![set(b"fires the watch")]);
        s.wait_ms(20_000)
    });
}

/// A reply waits 6 s for the disks, and the client then stays silent. The session's timeout must count from that reply.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn a_reply_comes_late_while_its_client_is_unheard() {
    scenario(
        &Plan { tick_ms: 500, sync_limit: 20, ..fault_free_plan() },
        "a late reply touches the session",
        Invariant(49),
        |s| {
            let members: [usize; 3] = s.roles();
            s.connect_with_timeout(members[1], 10_000)?;
            members.into_iter().for_each(|member| s.stall_disk_ms(member, 6_000));
            s.write(b"waits for the disks")?;
            s.wait_ms(12_000)
        },
    );
}

/// Waits until every voter tracks the activity of all sessions. Then connects the client with a timeout of 10 s.
fn connect_when_stable(s: &mut Script, attached: usize) -> Step {
    s.wait_ms(3_000)?;
    s.connect_with_timeout(s.roles::<3>()[attached], 10_000)?;
    s.request(Op::Ping)?;
    s.wait_ms(200)
}

/// A client dies, and each leader is then paused, partitioned, killed or made to hand over (`None`). The session must
/// expire within `within_s` seconds of having a quorum.
/// Without the marked branch, invariant 63 fails (a dead client's session ends in bounded time).
#[test]
#[ignore = "long"]
fn a_holder_dies_and_no_leader_lasts() {
    let upsets = [(Some(Hiccup::Pause), 12), (Some(Hiccup::Cut), 12), (Some(Hiccup::Crash), 24), (None, 12)];
    for ((hiccup, within_s), attached) in upsets.into_iter().zip([2, 0, 1, 2]) {
        scenario(&fault_free_plan(), "silence carries across epochs", Invariant(63), |s| {
            connect_when_stable(s, attached)?;
            s.abandon_connection();
            s.must_expire_across_elections(within_s * 1_000_000, |s, leader| {
                let Some(hiccup) = hiccup else { return s.hand_over(leader, None).map(drop) };
                s.inject_hiccup(hiccup, &[leader], 2_000_000);
                s.wait_ms(2_100)
            })
        });
    }
}

/// One member has been down since the ensemble started. It might run Apache ZooKeeper, and serve clients without a
/// lease. So at first, each change of leader restarts the session timeouts, and a dead client's session survives.
///
/// `outwait_absent_members` lets one leader last until the absent member can no longer be serving. After that, the
/// session must expire despite further handovers.
/// Without the marked branch, invariant 63 fails (a dead client's session ends in bounded time).
#[test]
#[ignore = "long"]
fn a_holder_dies_while_a_member_is_absent_since_the_start() {
    scenario(&fault_free_plan(), "a record begins with a touch of every session", Invariant(63), |s| {
        s.liveness.kept_down.push(0);
        (0..3).for_each(|member| s.stop(member));
        (1..3).try_for_each(|member| s.boot(member))?;
        s.until("two members serve", |s| s.serves(1) && s.serves(2))?;
        s.connect_with_timeout(1, 30_000)?;
        s.abandon_connection();
        let must_expire = |s: &mut Script| {
            s.must_expire_across_elections(66_000_000, |s, leader| s.hand_over(leader, None).map(drop))
        };
        let began = s.now_us;
        assert!(must_expire(s).is_err() && s.now_us > began + 66_000_000, "each election restarts the timeout");
        s.outwait_absent_members()?;
        must_expire(s)
    });
}

/// The next election needs the record of a voter that a reconfiguration has added. It must not restart the timeout of a
/// dead client's session.
/// Without the marked branch, invariant 63 fails (a dead client's session ends in bounded time).
#[test]
fn a_holder_dies_after_a_voter_was_added() {
    let plan = Plan { votes: vec![true; 4], reconfigs: true, ..fault_free_plan() };
    scenario(&plan, "a later voter gets relays", Invariant(63), |s| {
        s.make_leader(0)?;
        s.connect_with_timeout(0, 10_000)?;
        s.request(reconfig(String::new(), "4"))?;
        s.restart(3)?;
        s.wait_ms(2_000)?;
        s.request(add_voter(3, QUORUM_PORT))?;
        s.wait_ms(2_000)?;
        s.request(Op::Ping)?;
        s.abandon_connection();
        s.wait_ms(8_000)?;
        s.pause_ms(0, 4_000);
        s.within_ms_or_violate(8_000, 63, |s| s.until("the session expires", |s| s.session_count() == 0))
    });
}

/// A client raises its timeout to 11 s and disconnects. Repeated handovers must not keep its session beyond 13 s.
#[test]
fn a_holder_raises_its_timeout_and_dies_at_the_leader() {
    must_pass(&fault_free_plan(), |s| {
        connect_when_stable(s, 0)?;
        s.connect_with_timeout(s.roles::<1>()[0], 11_000)?;
        s.disconnect_client(CLIENT);
        s.must_expire_across_elections(13_000_000, |s, leader| s.hand_over(leader, None).map(drop))
    });
}

/// A client raises its timeout from 10 s to 40 s, and the leader then hangs. The next leader must honour the longer
/// timeout, even if both followers restart, with or without a snapshot.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
#[ignore = "long"]
fn a_holder_raises_its_timeout_at_a_leader_that_pauses() {
    let story = |s: &mut Script, restarts: bool, snapshots: bool| {
        connect_when_stable(s, 0)?;
        let [leader, first, second] = s.roles();
        s.connect_with_timeout(leader, 40_000)?;
        s.request(Op::Ping)?;
        let session = s.clients[CLIENT].session;
        if snapshots {
            s.snapshot(first)?;
            s.snapshot(second)?;
        }
        s.pause_ms(leader, 60_000);
        if restarts {
            s.restart(first)?;
            s.restart(second)?;
        }
        s.wait_ms(39_000)?;
        s.until_or_violate(&[49], "the session lives", |s| s.has_session(session))
    };
    assert_no_violation(run_script(1, &fault_free_plan(), &|s| story(s, false, false)));
    for snapshots in [false, true] {
        scenario(&fault_free_plan(), "a raised timeout is logged", Invariant(49), |s| story(s, true, snapshots));
    }
}

/// A client raises its timeout while the disks are slow. It must not be granted that timeout before the commit.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn a_holder_raises_its_timeout_while_the_disks_are_slow() {
    for attached in 0..2 {
        scenario(&fault_free_plan(), "a grant waits for its timeout", Invariant(49), |s| {
            connect_when_stable(s, 0)?;
            s.slow_down_all_disks_ms(1_000);
            let (member, session) = (s.roles::<2>()[attached], s.clients[CLIENT].session);
            // The second handshake finds the timeout raised already, but only by a proposal.
            s.start_handshake(member, 40_000)?;
            s.wait_ms(20)?;
            s.connect_with_timeout(member, 40_000)?;
            match s.ground_truth.commits.model.session(session) {
                Some(40_000) => Ok(()),
                committed => Err(violation!([49], "40 s are granted, but {committed:?} ms are committed")),
            }
        });
    }
}

/// Leadership is handed over 40 times in quick succession. A follower must keep answering a client with a 4 s timeout.
/// Without the marked branch, invariant 46 fails (clients stay connected through a planned change of epoch).
#[test]
fn no_epoch_lasts_until_a_second_lease() {
    scenario(&voters_plan(5), "no touch waits for a leader that relays none", Invariant(46), |s| {
        let [leader, other, _, attached] = s.roles();
        s.connect_with_timeout(attached, 4_000)?;
        (0..5).for_each(|member| s.set_link_speed(member, 20, None));
        for successor in [other, leader].repeat(20) {
            s.hand_over_to(successor)?;
            s.until("the successor leads", |s| s.roles() == [successor] && (0..5).all(|it| s.serves(it)))?;
            // Less than the 20 ms round trip: what the members sent on starting to serve is still unanswered.
            s.wait_ms(16)?;
            s.within_ms_or_violate(100, 46, |s| s.request(Op::Ping))?;
        }
        Ok(())
    });
}

/// The zxid rolls over every five writes. A distant observer (member 3) must still get leases and keep its client.
/// Without the marked branch, invariant 46 fails (clients stay connected through a planned change of epoch).
#[test]
fn each_epoch_is_used_up_before_an_observer_has_a_lease() {
    let plan = Plan { votes: vec![true, true, true, false], epoch_txns_max: 5, ..fault_free_plan() };
    scenario(&plan, "a rollover waits for new leases", Invariant(46), |s| {
        let [leader] = s.roles();
        s.set_link_speed(3, 60, None);
        s.send_handshake(0, leader, 40_000)?;
        s.connect_with_timeout(3, 4_000)?;
        for _ in 0..300 {
            s.send_requests(0, vec![set(b"uses the epoch up")]);
            if s.clients[CLIENT].state == ClientState::Up {
                s.send_request(Op::Ping);
            }
            s.wait_ms(20)?;
        }
        s.within_ms_or_violate(1_000, 46, |s| s.request(Op::Ping))
    });
}

/// A partitioned leader answers a ping that the next leader cannot know of. The session must not expire early.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn a_client_is_heard_by_a_leader_that_is_cut_off() {
    scenario(&fault_free_plan(), "an absent member may have served", Invariant(19), |s| {
        connect_when_stable(s, 0)?;
        s.wait_ms(7_000)?;
        s.isolate(s.roles::<1>()[0]);
        s.wait_ms(1_000)?;
        s.request(Op::Ping)?;
        s.wait_ms(12_000)
    });
}

/// The ensemble has no quorum for a minute. That time must not count towards a session's 10 s timeout, even after
/// another election.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn a_client_returns_after_a_minute_without_a_quorum() {
    for hiccup in [Hiccup::Cut, Hiccup::Pause] {
        scenario(
            &Plan { backs_off: false, ..fault_free_plan() },
            "an outage is nobody's silence",
            Invariant(19),
            |s| {
                connect_when_stable(s, 2)?;
                let session = s.clients[CLIENT].session;
                s.disconnect_client(CLIENT);
                s.inject_hiccup(hiccup, &[0, 1, 2], 60_000_000);
                s.wait_ms(60_500)?;
                s.await_all_serving()?;
                s.wait_ms(1_000)?;
                s.restart(s.roles::<1>()[0])?;
                s.wait_ms(7_000)?;
                s.until_or_violate(&[19], "the session lives", |s| s.has_session(session))
            },
        );
    }
}

/// The followers' disks stall for 2 s during a handover. Their clients must stay connected.
/// Without the marked branch, invariant 46 fails (clients stay connected through a planned change of epoch).
#[test]
fn leadership_is_handed_over_while_the_followers_disks_stall() {
    for attached in 1..3 {
        scenario(&fault_free_plan(), "a planned epoch holds as long as an election", Invariant(46), |s| {
            connect_when_stable(s, attached)?;
            let [_, successor, other] = s.roles();
            [successor, other].into_iter().for_each(|member| s.stall_disk_ms(member, 2_000));
            s.hand_over_to(successor)?;
            s.wait_ms(20)?;
            s.within_ms_or_violate(4_000, 46, |s| s.write(b"on the same connection"))
        });
    }
}

/// The successor dies during a handover. The other members must hold an election and keep their clients.
/// Without the marked branch, invariant 46 fails (clients stay connected through a planned change of epoch).
#[test]
fn a_successor_dies_before_it_leads() {
    for attached in [0, 2] {
        scenario(&fault_free_plan(), "a failed plan becomes an election", Invariant(46), |s| {
            connect_when_stable(s, attached)?;
            let [leader, successor] = s.roles();
            s.hand_over_to(successor)?;
            s.until("the old epoch ends", |s| !s.serves(leader))?;
            s.stop(successor);
            s.within_ms_or_violate(2_000, 46, |s| s.write(b"on the same connection"))
        });
    }
}

/// Tests that the checks see the bytes of a zero-copy reply. With the mark off, the simulator sends one byte twice.
/// Without the marked branch, invariant 2 fails (reads show the committed state).
#[test]
fn a_long_value_changes_while_its_readers_are_slow() {
    scenario(&Plan { segment_bytes: 1 << 20, ..fault_free_plan() }, "a lent reply is sent", Invariant(2), |s| {
        let [_, follower] = s.roles();
        s.send_handshake(0, follower, 40_000)?;
        s.connect_to(follower)?;
        s.write(&Vec::from_iter((0..50_000).map(|at| (at % 251) as u8)))?;
        s.within_ms_or_violate(1_000, 2, |s| {
            s.clients[CLIENT].reads_nothing = true;
            s.send_request(watch());
            s.wait_ms(20)?;
            s.send_requests(0, vec![watch(), set(b"short")]);
            s.wait_ms(20)?;
            s.clients[CLIENT].reads_nothing = false;
            s.at_client(s.clients[CLIENT].link.expect("it is connected"), &[])?;
            s.until("both have read", |s| {
                s.clients.iter().all(|it| it.state == ClientState::Up && it.pending.is_empty())
            })
        })
    });
}

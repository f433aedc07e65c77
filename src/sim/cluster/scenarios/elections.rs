//! Scripted simulations in which a minority fails during an election, a handover or a reconfiguration.

use ringkeeper_wire::base::{Epoch, Zxid};

use super::script::{CLIENT, FOREVER_MS, add_voter, reconfig, require, set};
use super::*;
use crate::client::ClientState;
use crate::cluster::lasting_faults::LastingFault;
use crate::cluster::member::Stop;
use crate::cluster::peers::{MOVED_QUORUM_PORT, QUORUM_PORT};
use crate::failure::violation;

/// A one-way partition: the member can send, but receives nothing.
const RECEIVES_NOTHING: LastingFault = LastingFault::Cut(false, true);

fn apache_like_plan() -> Plan {
    Plan { apache_like_count: 3, ..fault_free_plan() }
}

/// The winner of an election stops receiving. The other two must elect a different leader within 2 s.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_candidate_sends_and_receives_nothing() {
    scenario(&apache_like_plan(), "a silent leader is dialled anew", Invariant(40), |s| {
        // Make the winner act like Apache ZooKeeper, which stays a candidate even if no follower reaches it.
        marks::switch_off("a server yields after its failed term");
        s.make_leader(0)?;
        let epoch = s.epoch();
        s.restart(0)?;
        s.wait_ms(100)?;
        // All have voted for member 2, and wait for a better vote. Member 2 can still send over its old
        // connections.
        s.inject_lasting_fault(2, RECEIVES_NOTHING);
        s.wait_ms(2_000)?;
        require(s.epoch() != epoch, 40, "the member that receives nothing is not elected again")?;
        s.must_commit_without(&[(2, RECEIVES_NOTHING)])
    });
}

/// Delays a connection attempt of member 1 by `dial_ms`. Later partitions the winner of an election. The others must
/// elect a new leader within 2.2 s.
fn cut_a_candidate_off_after_a_slow_dial(s: &mut Script, dial_ms: u64) -> Step {
    s.make_leader(0)?;
    s.restart(1)?;
    s.until("member 1 dials", |s| s.network.connect_attempts.keys().any(|(initiator, _)| *initiator == 1))?;
    s.pause_ms(1, dial_ms);
    s.wait_ms(3_000)?;
    let epoch = s.epoch();
    // Keep the leader down for a moment. If it returned before the others noticed, it would lead again.
    s.stop(0);
    s.wait_ms(10)?;
    s.boot(0)?;
    // 100 ms after the stop, the members have voted for member 2, and are in their 200 ms wait for a better vote.
    s.wait_ms(90)?;
    s.inject_lasting_fault(2, LastingFault::Cut(true, true));
    s.within_ms_or_violate(2_200, 40, |s| s.until("the others elect a leader", |s| s.epoch() > epoch))
}

/// A member must not mistake one slow connection attempt for high latency, and then wait longer for an unreachable
/// leader.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_dial_meets_a_stall_long_before_a_candidate_is_cut_off() {
    scenario(&apache_like_plan(), "one slow dial is no distance", Invariant(40), |s| {
        cut_a_candidate_off_after_a_slow_dial(s, 850)
    });
}

/// A lost SYN is resent after 1 s, which a slow clock measures as 980 ms. That must not count as latency either.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_slow_clock_times_the_second_syn_at_less_than_a_second() {
    scenario(&apache_like_plan(), "an early second SYN is no distance", Invariant(40), |s| {
        marks::switch_off("one slow dial is no distance"); // As if the dial before it had lost its SYN too.
        cut_a_candidate_off_after_a_slow_dial(s, 980)
    });
}

/// A new leader stops receiving during its synchronization, but still sends. The other three must replace it.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
#[ignore = "long"]
fn a_leader_stops_receiving_before_up_to_date() {
    let plan = Plan { votes: vec![true; 4], epoch_file_us: 60_000, ..fault_free_plan() };
    scenario(&plan, "a leader is probed before UPTODATE", Invariant(40), |s| {
        let ([_, successor, first, second], epoch) = (s.roles(), s.epoch());
        s.hand_over_to(successor)?;
        s.until("the successor sends its history", |s| s.epoch() > epoch)?;
        // Only one follower's acknowledgement arrives. The leader keeps pinging that follower, which the other two need
        // for a quorum.
        s.block_one_way(first, successor);
        s.block_one_way(second, successor);
        s.wait_ms(200)?;
        s.must_survive(successor, RECEIVES_NOTHING)
    });
}

/// The successor's disk takes 600 ms per request, and initLimit is 500 ms. It must give way to another leader.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn the_disk_of_a_successor_is_slower_than_a_short_init_limit() {
    let plan = Plan { tick_ms: 100, init_limit: 5, ..fault_free_plan() };
    scenario(&plan, "a server yields after its failed term", Invariant(40), |s| {
        // Member 2 wins every election that it takes part in.
        s.make_leader(0)?;
        s.slow_down_disk_ms(2, 600);
        s.hand_over_to(2)?;
        s.must_commit_without(&[(2, LastingFault::DiskIsSlow)])
    });
}

/// A voter's disk hangs, so a promotion cannot commit. If that voter leads, the other members must take over. If it
/// follows, the leader must not wait for syncLimit.
/// Without the marked branches, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
#[ignore = "long"]
fn a_disk_hangs_while_an_observer_is_promoted() {
    let plan = Plan { votes: vec![true, true, true, false], reconfigs: true, ..fault_free_plan() };
    for (is_leaders, mark) in
        [(true, "a stalled leader holds up a new list"), (false, "a lagging follower holds up a new list")]
    {
        scenario(&plan, mark, Invariant(40), |s| {
            let [leader, follower, other, observer] = s.roles();
            let hung = if is_leaders { leader } else { other };
            s.connect_to(follower)?;
            s.wait_ms(100)?;
            s.stall_disk_ms(hung, FOREVER_MS);
            // Three of the four must log the list, and an observer acknowledges nothing.
            s.send_request(add_voter(observer, QUORUM_PORT));
            s.must_survive(hung, LastingFault::DiskHangs)
        });
    }
}

/// A follower that feeds observers can no longer send, just as a quorum needs the promoted observer. The observer must
/// go straight to the next leader.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
#[ignore = "long"]
fn an_observer_master_is_cut_off_while_an_observer_is_promoted() {
    let votes = vec![true, true, true, false];
    let plan = Plan { votes, reconfigs: true, observer_masters: true, ..fault_free_plan() };
    scenario(&plan, "an awaited observer dials the leader", Invariant(40), |s| {
        let [leader, master, _, observer] = s.roles();
        s.restart(master)?; // The observer moves to the other master, and will try this one next.
        s.wait_ms(2_000)?;
        s.connect_to(leader)?;
        s.send_request(add_voter(observer, QUORUM_PORT));
        let (epoch, fault) = (s.epoch(), LastingFault::Cut(true, false));
        s.inject_lasting_fault(master, fault);
        // The attempt to dial the cut master costs about a second, which the usual limit of a failover may still allow.
        s.wait_ms(2_400)?;
        require(s.epoch() != epoch, 40, "the next epoch has begun")?;
        s.must_commit_without(&[(master, fault)])
    });
}

/// One or two silent hostile connections claim the id of a stopped observer. When the observer returns, the leader may
/// wait up to syncLimit for each of them. Tests the checker, which must allow for that delay.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
#[ignore = "long"]
fn a_silent_hostile_peer_has_the_id_of_a_member_that_comes_back() {
    let plan = observer_plan();
    for (links, mark) in
        [(1, "an impersonated member comes back late"), (2, "claims to an id are decided in their order")]
    {
        scenario(&plan, mark, Invariant(40), |s| {
            let [leader, _, _, observer] = s.connect_to_leader()?;
            s.stop(observer);
            s.wait_ms(1_000)?;
            for _ in 0..links {
                s.impersonate(leader, observer, 0)?;
                s.wait_ms(1_000)?;
            }
            s.boot(observer)?;
            s.must_rejoin(observer, true, 100_000)
        });
    }
}

/// Two voters with bad disks could win elections alternately for ever. The three healthy voters must get to lead
/// (invariant 40).
#[test]
#[ignore = "long"]
fn two_of_five_voters_have_bad_disks_and_win_elections_by_turns() {
    let plan = voters_plan(5);
    for fault in [LastingFault::DiskHangs, LastingFault::DiskIsFull] {
        must_pass(&plan, |s| {
            s.make_leader(0)?;
            s.slow_down_disk_ms(4, 1_900);
            // Member 4 is elected and gives up, then member 3. Member 4 must not be back for the third election.
            s.restart(0)?;
            s.wait_ms(600)?; // Member 3 has written its promise to member 4, so it can still be elected.
            s.inject_lasting_fault(3, fault);
            s.block_one_way(3, 4); // Otherwise the disk of member 4 is busy accepting the epoch of member 3.
            s.must_commit_without(&[(4, LastingFault::DiskIsSlow), (3, fault)])
        });
    }
}

/// A removed member rejoins with a new quorum port, and is elected before that change commits. The others must reach it
/// on its old port.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_joiner_is_elected_before_it_has_moved_to_its_new_port() {
    let plan = Plan { votes: vec![true; 4], reconfigs: true, ..fault_free_plan() };
    scenario(&plan, "a joiner is dialled where it listens", Invariant(39), |s| {
        s.make_leader(0)?;
        s.connect_to(0)?;
        s.request(reconfig(String::new(), "4"))?;
        s.wait_ms(2_000)?;
        // Only members 1 and 3 log the new list of servers. They are not a quorum of the four.
        s.stall_disk_ms(0, FOREVER_MS);
        s.block_one_way(0, 2);
        s.send_request(add_voter(3, MOVED_QUORUM_PORT));
        s.wait_ms(20)?;
        s.block_one_way(0, 1);
        s.send_request(set(b"only the joiner has this"));
        s.wait_ms(20)?;
        s.stop(0);
        s.wait_ms(1_000)?;
        s.await_all_serving()?;
        s.connect_to(1)?;
        s.write(b"the joiner leads")
    });
}

/// Two handshakes of one session queue at a follower. The second connection must own the session, and survive the
/// leader's death.
/// Without the marked branch, invariant 57 fails (a follower's connections survive an election).
#[test]
fn two_handshakes_of_a_session_wait_at_one_member_before_an_election() {
    scenario(&fault_free_plan(), "an answer names its move", Invariant(57), |s| {
        let [leader, _, follower] = s.connect_to_leader()?;
        s.wait_ms(200)?;
        s.block_one_way(follower, leader);
        for _ in 0..2 {
            s.start_handshake(follower, 10_000)?;
            s.wait_ms(20)?;
        }
        s.heal_at_once();
        s.wait_ms(300)?;
        s.stop(leader);
        s.within_ms_or_violate(1_000, 57, |s| s.write(b"on the second connection"))
    });
}

/// A client moves twice, the second time to a follower that has not seen the first move. That connection must survive
/// the leader's death.
/// Without the marked branch, invariant 57 fails (a follower's connections survive an election).
#[test]
fn a_client_moves_on_to_a_member_that_lacks_its_last_move() {
    scenario(&fault_free_plan(), "an answer names its move", Invariant(57), |s| {
        let [leader, other, follower] = s.roles();
        s.connect_to(other)?;
        s.wait_ms(200)?;
        s.block_one_way(leader, follower);
        s.connect_to(leader)?;
        s.start_handshake(follower, 10_000)?;
        s.wait_ms(20)?;
        s.heal_at_once();
        s.wait_ms(300)?;
        s.stop(leader);
        s.within_ms_or_violate(1_000, 57, |s| s.write(b"on the last connection"))
    });
}

/// A session with a timeout of 0.8 s has been silent for over 0.6 s when the leader dies. Its lease runs out during the
/// election. Tests the checker, which must accept that this client is disconnected.
/// Without the marked branch, invariant 57 fails (a follower's connections survive an election).
#[test]
fn the_leader_dies_when_a_short_session_has_been_silent_for_long() {
    let plan = Plan { tick_ms: 200, epoch_file_us: 60_000, ..fault_free_plan() };
    scenario(&plan, "a silent client's lease may end in an election", Invariant(57), |s| {
        let [_, _, follower] = s.roles();
        s.connect_with_timeout(follower, 800)?;
        s.write(b"the last sign of life")?;
        // `lose_leader` waits another 200 ms, so about 170 ms of the session timeout remain for the election.
        s.wait_ms(430)?;
        s.lose_leader(Stop::Kill)
    });
}

/// A lease counts from the session's last request that the leader has confirmed.
/// Tests the checker, which must accept a disconnection if the leader dies before confirming the latest request.
/// Without the marked branch, invariant 57 fails (a follower's connections survive an election).
#[test]
fn the_leader_dies_just_after_a_short_session_has_ended_a_long_silence() {
    let plan = Plan { tick_ms: 200, epoch_file_us: 60_000, ..fault_free_plan() };
    scenario(&plan, "the end of a silence is not reported yet", Invariant(57), |s| {
        let [_, _, follower] = s.roles();
        s.connect_with_timeout(follower, 800)?;
        s.write(b"reported")?;
        // About 180 ms of the timeout then remain, counted from the first write.
        s.wait_ms(620)?;
        s.write(b"answered, but not reported")?;
        s.lose_leader_now(Stop::Kill)
    });
}

/// A voter with a higher acceptedEpoch forces an election during a handover. A client of a slow follower must stay
/// connected.
/// Without the marked branch, invariant 46 fails (clients stay connected through a planned change of epoch).
#[test]
fn a_voter_returns_with_a_later_promise_while_a_follower_enters_a_planned_epoch() {
    scenario(&voters_plan(5), "a failed plan becomes an election", Invariant(46), |s| {
        let [_, successor, slow, returning] = s.roles();
        s.connect_to(slow)?;
        s.stop(returning);
        s.wait_ms(2_000)?;
        let epoch = s.epoch();
        s.members[returning].epochs.accepted = Some(epoch.0 + 5);
        s.stall_disk_ms(slow, 1_500);
        s.hand_over_to(successor)?;
        s.until("the successor leads", |s| s.epoch() > epoch)?;
        s.boot(returning)?;
        s.await_all_serving()?;
        s.within_ms_or_violate(1_000, 46, |s| s.write(b"on the same connection"))
    });
}

/// A voter whose acceptedEpoch is above the leader's epoch can join only in a new epoch. A leader starts one for that
/// reason at most once in 5 s. Here a hostile peer has just caused one, so the real voter must wait.
///
/// The first branch makes the checker allow for that wait (invariant 40). The second keeps the voter from reconnecting
/// too often meanwhile (invariant 65).
#[test]
fn a_voter_returns_with_a_later_promise_after_a_hostile_peer_has_forged_one() {
    for (mark, invariant) in [("a forged promise delays a real one", 40), ("attempts at a role are paced", 65)] {
        scenario(&voters_plan(5), mark, Invariant(invariant), |s| {
            let ([leader, returning, absent], epoch) = (s.roles(), s.epoch());
            s.connect_to(leader)?;
            s.stop(absent);
            s.stop(returning);
            s.wait_ms(1_000)?;
            s.members[returning].epochs.accepted = Some(epoch.0 + 10);
            s.impersonate(leader, absent, epoch.0 + 1)?;
            s.until("the leader begins another epoch", |s| s.epoch() > epoch)?;
            let before = s.network.connect_counts[&returning];
            s.boot(returning)?;
            s.must_rejoin(returning, true, 100_000)?;
            match s.network.connect_counts[&returning] - before {
                ..=80 => Ok(()),
                connect_attempts => Err(violation!([65], "the member has connected {connect_attempts} times")),
            }
        });
    }
}

/// A removed server meets a leader whose high epoch never gets a quorum. It must not accept that epoch, or it could not
/// follow the next leader.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_server_without_a_vote_meets_a_leader_that_never_gets_its_quorum() {
    let plan = Plan { votes: vec![true; 4], reconfigs: true, ..fault_free_plan() };
    scenario(&plan, "a follower without a vote promises after the quorum", Invariant(39), |s| {
        s.make_leader(2)?;
        s.connect_to(2)?;
        s.request(reconfig(String::new(), "4"))?;
        s.wait_ms(1_000)?;
        (0..4).for_each(|member| s.stop(member));
        let promised = Some(s.epoch().0 + 5);
        s.members[2].epochs.accepted = promised;
        (1..3).try_for_each(|member| s.boot(member))?;
        s.until("member 2 has chosen its epoch", |s| s.members[2].epochs.accepted > promised)?;
        s.block_one_way(2, 1);
        s.boot(3)?;
        s.wait_ms(400)?;
        (1..3).for_each(|member| s.stop(member));
        s.heal();
        (0..2).try_for_each(|member| s.boot(member))?;
        s.await_all_serving()
    });
}

/// A member has voted for a server that then restarts with another ensemble's disk. It must withdraw the vote, so that
/// the rest can elect a leader.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn the_best_candidate_returns_with_the_disk_of_another_ensemble() {
    scenario(&voters_plan(4), "a vote for a foreign server is withdrawn", Invariant(39), |s| {
        s.make_leader(3)?;
        s.connect_to(3)?;
        s.wait_ms(3_000)?;
        let epoch = s.epoch();
        (0..2).for_each(|member| s.stop(member));
        s.until("the leader steps down", |s| !s.serves(3))?;
        s.wait_ms(500)?; // Member 2 votes for member 3, but these two are not a quorum.
        s.stop(3);
        assert!(s.mount_foreign_disk(3));
        // The others learn that member 3 is foreign before they see that vote.
        (0..2).for_each(|member| s.block_one_way(2, member));
        [3, 0, 1].into_iter().try_for_each(|member| s.boot(member))?;
        s.wait_ms(300)?;
        s.heal_at_once();
        s.within_ms_or_violate(600, 39, |s| s.until("the three others have a leader", |s| s.epoch() > epoch))
    });
}

/// A failover may take longer if a follower has discarded its tree, because it votes only after reloading the tree.
/// Invariant 40 allows for this.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_new_leader_stops_after_sending_a_snapshot() {
    let plan = Plan { snapshots_only: true, reload_us: Some(3_000_000), ..fault_free_plan() };
    scenario(&plan, "a fail-over waits for a reload", Invariant(40), |s| {
        let [leader, successor, other] = s.connect_to_leader()?;
        s.hand_over_to(successor)?;
        s.until("a follower has replaced its tree", |s| {
            [leader, other].iter().flat_map(|it| &s.members[*it].server).any(|it| it.machine.standing().is_none())
        })?;
        s.isolate(successor); // NEWLEADER never arrives.
        s.must_survive(successor, LastingFault::ReplicaStops)
    });
}

/// Shows a limit of invariant 57. A distant observer has logged a transaction of the new epoch, but has not yet written
/// currentEpoch, when its connection to the new leader breaks. It reloads its data to discard that transaction, and so
/// disconnects its client. The client must keep its session. If the connection breaks after the synchronization, the
/// client must stay connected.
#[test]
fn an_observer_loses_the_new_leader_during_its_synchronization() {
    let plan = observer_plan();
    for is_synchronized in [false, true] {
        must_pass(&plan, |s| {
            let [old_leader, _, _, observer] = s.roles();
            s.set_link_speed(observer, 160, None);
            s.connect_to(observer)?;
            s.write(b"before the first election")?;
            let (session, old_epoch) = (s.clients[CLIENT].session, s.epoch());
            s.stop(old_leader);
            s.until("a new leader serves", |s| s.epoch() > old_epoch && s.serves(s.roles::<1>()[0]))?;
            let [leader] = s.roles();
            // The session of another client is the first transaction of the epoch.
            s.send_handshake(0, leader, 40_000)?;
            s.until("the observer logs it", |s| Epoch::of(Zxid(s.members[observer].logged_zxid)) > old_epoch)?;
            if is_synchronized {
                s.await_all_serving()?;
            }
            assert_eq!(s.clients[CLIENT].state, ClientState::Up);
            s.reset_link(observer, leader)?;
            s.wait_ms(3_000)?;
            assert_eq!(s.clients[CLIENT].state == ClientState::Up, is_synchronized, "faults.md states this limit");
            s.await_all_serving()?;
            s.connect_to(observer)?;
            assert_eq!(s.clients[CLIENT].session, session);
            s.write(b"after the reconnection")
        });
    }
}

/// One write stalls each leader that is sent it, before that leader has ordered it. No third leader may get it.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn a_write_stalls_every_leader() {
    scenario(&fault_free_plan(), "no write is sent to a third leader", Invariant(40), |s| {
        s.make_leader(2)?;
        s.connect_to(0)?;
        s.wait_ms(200)?;
        let epoch = s.epoch();
        s.block_one_way(0, 2);
        s.send_request(set(b"stalls its leader"));
        s.wait_ms(20)?;
        s.stop(2);
        s.until("member 1 leads", |s| s.epoch() > epoch && s.ground_truth.leaders_by_epoch[&s.epoch()].established)?;
        s.heal();
        s.block_one_way(0, 1);
        s.boot(2)?;
        s.wait_ms(100)?;
        s.stop(1);
        s.wait_ms(1_000)?;
        match s.clients[CLIENT].state {
            ClientState::Up => Err(violation!([40], "a third leader was sent the write")),
            _ => s.connect_to(0).and_then(|()| s.write(b"in the same session")),
        }
    });
}

/// A voter's promise is lost with its link. On the next link it can only say that it has promised before, which does not
/// count. The leader must not wait for initLimit, although that voter stays connected.
/// Without the marked branch, invariant 40 fails (healthy members make progress despite a faulty minority).
#[test]
fn the_promise_of_a_needed_voter_is_lost() {
    scenario(&fault_free_plan(), "a voter without a promise is not waited for", Invariant(40), |s| {
        s.make_leader(2)?;
        let epoch = s.epoch();
        s.stop(2);
        s.until("member 1 has promised its epoch", |s| s.members[1].epochs.accepted > Some(epoch.0))?;
        s.block_one_way(0, 1);
        s.until("member 0 has promised it too", |s| s.members[0].epochs.accepted > Some(epoch.0))?;
        s.network.wires.values_mut().filter(|wire| wire.is_of_learner()).for_each(|wire| wire.ends[1].dead = true);
        s.reset_link(0, 1)?;
        s.heal_at_once();
        s.within_ms_or_violate(3_000, 40, |s| s.until("both serve", |s| s.serves(0) && s.serves(1)))
    });
}

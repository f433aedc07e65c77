//! Scripted simulations which show that one member cannot overwrite or stall the ensemble (invariants 72 to 75).

use ringkeeper_machines::replica::PeerPort;

use super::links::{
    fill_tree, large_buffer_plan, must_answer_pings_for_seconds, observer_master_plan, write_in_background,
};
use super::script::{CLIENT, FOREVER_MS, require, set};
use super::*;
use crate::client::ClientState;
use crate::protocol::Op;

/// Only a prepared voter and a lagging voter run. They must wait for the third voter, which has an acknowledged write.
/// Without the marked branch, invariant 72 fails (prepared data cannot outvote live data).
#[test]
fn a_prepared_voter_meets_one_that_lags() {
    scenario(&fault_free_plan(), "prepared data votes only with its like", Invariant(72), |s| {
        let [intact, prepared, lagging] = s.roles();
        s.stop(lagging);
        s.connect_to(intact)?;
        s.write(b"acknowledged")?;
        s.stop(intact);
        s.stop(prepared);
        s.prepare_disk(prepared)?;
        s.within_ms_or_violate(40_000, 72, |s| {
            s.boot(lagging)?;
            for _ in 0..2 {
                s.restart(prepared)?;
                s.wait_ms(8_000)?;
            }
            s.boot(intact)?;
            s.await_all_serving()?;
            s.must_converge()
        })
    });
}

/// Two voters are prepared, and the third has an acknowledged write. They must not serve while it is down.
/// Without the marked branch, invariant 72 fails (prepared data cannot outvote live data).
#[test]
fn two_prepared_voters_meet_without_the_one_that_has_served() {
    scenario(&fault_free_plan(), "prepared voters wait for all voters", Invariant(72), |s| {
        let [intact, first, second] = s.roles();
        s.connect_to(intact)?;
        s.write(b"acknowledged")?;
        [intact, first, second].into_iter().for_each(|member| s.stop(member));
        let epoch = s.epoch();
        s.within_ms_or_violate(40_000, 72, |s| {
            for member in [first, second] {
                s.prepare_disk(member)?;
                s.boot(member)?;
            }
            s.wait_ms(15_000)?;
            require(s.epoch() == epoch && !s.serves(first) && !s.serves(second), 72, "no second quorum forms")
        })
    });
}

/// The observer cannot join, because its prepared data has a higher epoch than the ensemble.
#[test]
fn a_prepared_observer_stays_out_until_its_disk_is_emptied() {
    assert_no_violation(run_script(1, &with_observers(1), &|s| {
        let epoch = s.epoch();
        s.stop(3);
        s.prepare_disk(3)?;
        s.boot(3)?;
        s.wait_ms(10_000)?;
        require(!s.serves(3) && s.epoch() == epoch, 72, "nothing changes")?;
        s.stop(3);
        s.lose_disk(3);
        s.boot(3)?;
        s.await_all_serving()
    }));
}

/// Adds a firewall that blocks the quorum port of member `of` for the members `to`.
pub(super) fn close_quorum_port(s: &mut Script, of: usize, to: impl IntoIterator<Item = usize>) {
    s.network.firewalls.extend(to.into_iter().map(|initiator| (initiator, of, PeerPort::Quorum)));
    s.expiry.allow_lost_touches_until(s.now_us + FOREVER_MS * 1000);
}

/// The leader dies, and firewalls block the quorum ports of the best candidates (`firewalled`). Another voter must lead
/// within `within_ms`.
/// Without the marked branch, invariant 73 fails (a firewalled voter cannot stop the ensemble).
#[test]
fn the_leader_dies_and_nobody_can_dial_the_next() {
    for (voters, firewalled, round_trip_ms, within_ms) in
        [(3, 2..3, 0, 2_000), (5, 3..5, 0, 4_000), (3, 2..3, 100, 6_000)]
    {
        scenario(&voters_plan(voters), "a server yields after its failed term", Invariant(73), |s| {
            s.make_leader(0)?;
            s.connect_to(1)?;
            s.set_link_speed(1, round_trip_ms, None);
            firewalled.clone().for_each(|voter| close_quorum_port(s, voter, 0..voters));
            s.wait_ms(500)?;
            s.stop(0);
            s.within_ms_or_violate(within_ms, 73, |s| s.write(b"on the same connection"))
        });
    }
}

/// The only running voter with all commits is firewalled for over a minute. It must lead within 10 s once the firewall
/// is gone (invariant 73).
#[test]
fn the_only_voter_that_can_lead_yields() {
    for seed in seeds() {
        assert_no_violation(run_script(seed, &fault_free_plan(), &|s| {
            let [leader, ahead, behind] = s.roles();
            s.stop(behind);
            s.connect_to(leader)?;
            s.write(b"on two disks")?;
            s.stop(leader);
            close_quorum_port(s, ahead, [behind]);
            s.boot(behind)?;
            s.wait_ms(60_000 + seed * 5_000)?;
            s.network.firewalls.clear();
            s.within_ms_or_violate(10_000, 73, Script::await_all_serving)
        }));
    }
}

/// The voter with the longest log is firewalled, and the next candidate has a slow disk. A healthy voter must lead
/// before the firewalled one tries again.
/// Without the marked branch, invariant 73 fails (a firewalled voter causes only one failed attempt).
#[test]
fn a_slow_leader_gives_up_while_a_firewalled_voter_yields() {
    scenario(&voters_plan(5), "a server yields after its failed term", Invariant(73), |s| {
        let [healthy, slow, firewalled] = [2, 3, 4];
        s.make_leader(firewalled)?;
        s.connect_to(firewalled)?;
        (0..firewalled).for_each(|member| s.stop(member));
        s.send_request(set(b"on one disk"));
        s.wait_ms(20)?;
        s.stop(firewalled);
        close_quorum_port(s, firewalled, 0..firewalled);
        (0..5).try_for_each(|member| s.boot(member))?;
        s.slow_down_disk_ms(slow, 1_900);
        s.within_ms_or_violate(4_500, 73, |s| s.until("a healthy voter serves", |s| s.serves(healthy)))
    });
}

/// The voter with priority is firewalled. Neither its priority nor the operator may move leadership there until the
/// firewall is gone.
/// Without the marked branch, invariant 69 fails (leadership goes to the best placed voter).
#[test]
fn nobody_can_dial_the_preferred_voter() {
    scenario(&priority_plan(), "a successor can be dialled", Invariant(69), |s| {
        s.make_leader(2)?;
        close_quorum_port(s, 0, 1..3);
        s.restart(0)?;
        let epoch = s.epoch();
        s.wait_ms(30_000)?;
        require(s.epoch() == epoch, 69, "the leader stays")?;
        require(s.hand_over_to(0).is_err(), 69, "the operator is told")?;
        s.network.firewalls.clear();
        s.until_or_violate(&[69], "the preferred voter leads", |s| s.roles() == [0])
    });
}

/// Only the leader can connect to the voter with priority. The handover fails, and must not be retried more than once
/// in 90 s.
/// Without the marked branch, invariant 73 fails (a firewalled voter cannot stop the ensemble).
#[test]
#[ignore = "long"]
fn only_the_leader_can_dial_the_preferred_voter() {
    let plan = Plan { votes: vec![true; 5], priority_member: Some(0), ..fault_free_plan() };
    scenario(&plan, "a priority is suspended", Invariant(73), |s| {
        s.make_leader(4)?;
        close_quorum_port(s, 0, 1..4);
        let leaders_by_epoch = s.ground_truth.leaders_by_epoch.len();
        s.wait_ms(90_000)?;
        require(
            s.ground_truth.leaders_by_epoch.len() <= leaders_by_epoch + 2,
            73,
            "the hand-over is tried at most twice",
        )?;
        s.network.firewalls.clear();
        s.until_or_violate(&[69], "the preferred voter leads", |s| s.roles() == [0])
    });
}

/// The clients beyond the usual two.
const CROWD: std::ops::Range<usize> = 2..302;

fn connect_crowd(s: &mut Script, timeout_ms: i32) -> Step {
    let [leader] = s.roles();
    CROWD.into_iter().try_for_each(|client| s.send_handshake(client, leader, timeout_ms))?;
    s.until("the crowd is connected", |s| s.clients[CROWD].iter().all(|it| it.state == ClientState::Up))
}

/// 300 sessions expire at once. Announcing that must not hold up a write through a learner with 15 kB/s for over 4 s.
/// Without the marked branch, invariant 74 fails (transactions keep a share of each link).
#[test]
#[ignore = "long"]
fn a_crowd_expires_behind_a_thin_link() {
    for (role, observer_masters) in [(2, false), (3, false), (3, true)] {
        let plan = Plan {
            client_count: CROWD.end,
            observer_masters,
            backlog_bytes_max: Some(1 << 20),
            ..observer_master_plan()
        };
        scenario(&plan, "named expiries have a share of the link", Invariant(74), |s| {
            let far = s.roles::<4>()[role];
            s.connect_to(far)?;
            connect_crowd(s, 4_000)?;
            CROWD.for_each(|client| s.disconnect_client(client));
            s.wait_ms(1_000)?;
            s.set_link_speed(far, 20, Some(15));
            s.until("the sessions expire", |s| s.summary.expired >= CROWD.len() as u64)?;
            s.within_ms_or_violate(4_000, 74, |s| s.write(b"behind the expiries"))
        });
    }
}

/// The leader relays the touches of 300 busy sessions to a voter with 12 kB/s. A write through that voter must take at
/// most 1 s.
/// Without the marked branch, invariant 74 fails (transactions keep a share of each link).
#[test]
#[ignore = "long"]
fn a_busy_crowds_touches_exceed_a_voters_link() {
    let plan = Plan { client_count: CROWD.end, backlog_bytes_max: None, ..large_buffer_plan() };
    scenario(&plan, "relays have a share of the link", Invariant(74), |s| {
        let [leader, _, far] = s.roles();
        s.connect_to(far)?;
        connect_crowd(s, 4_000)?;
        s.wait_ms(1_000)?;
        s.set_link_speed(far, 20, Some(12));
        let keep_busy = |s: &mut Script, rounds: usize| {
            (0..rounds).try_for_each(|_| {
                CROWD.for_each(|client| s.send_requests(client, vec![Op::Ping]));
                s.wait_ms(300)
            })
        };
        keep_busy(s, 40)?;
        s.within_ms_or_violate(1_000, 74, |s| s.write(b"waits for few relays"))?;
        // The slow voter has outdated touches. They must not expire any session after the election.
        s.stop(leader);
        s.wait_ms(2_500)?;
        require(s.summary.expired == 0, 49, "the sessions live")
    });
}

fn with_observers(count: usize) -> Plan {
    Plan { votes: [vec![true; 3], vec![false; count]].concat(), ..large_buffer_plan() }
}

/// A slow observer (member 3) catches up from the leader's journal while the disk fills. The leader must purge anyway,
/// and keep serving.
/// Without the marked branch, invariant 75 fails (a learner cannot exhaust its leader's disk or memory).
#[test]
#[ignore = "long"]
fn an_observer_reads_the_journal_more_slowly_than_it_grows() {
    let plan = Plan { disk_bytes: Some(3 << 20), segment_bytes: 128 << 10, snap_count: 50, ..with_observers(1) };
    scenario(&plan, "no learner keeps a full disk's journal", Invariant(75), |s| {
        let [leader] = s.connect_to_leader()?;
        s.wait_ms(500)?;
        s.stop(3);
        write_in_background(s, leader, 100, 20)?;
        s.send_requests(0, vec![set(b"displaces a transaction from memory"); 500]);
        s.wait_ms(500)?;
        s.set_link_speed(3, 20, Some(20));
        s.boot(3)?;
        let epoch = s.epoch();
        write_in_background(s, leader, 600, 20)?;
        require(s.epoch() == epoch && s.clients[CLIENT].state == ClientState::Up, 75, "the leader keeps its clients")?;
        must_answer_pings_for_seconds(s, 1)?;
        s.set_link_speed(3, 20, None);
        s.await_all_serving()
    });
}

/// The queue for a slow observer (member 3) exceeds its limit. The leader must drop the observer.
/// Without the marked branch, invariant 75 fails (a learner cannot exhaust its leader's disk or memory).
#[test]
fn writes_pile_up_for_an_observers_link() {
    let plan = Plan { backlog_bytes_max: Some(100_000), ..with_observers(1) };
    scenario(&plan, "a link's queue fits the memory", Invariant(75), |s| {
        s.set_link_speed(3, 20, Some(20));
        write_in_background(s, s.roles::<1>()[0], 60, 5)?;
        s.within_ms_or_violate(1_000, 75, |s| s.until("the observer is dropped", |s| !s.serves(3)))
    });
}

/// The queues for a slow follower and a slow observer (member 3) compete for memory. Only the observer may be dropped.
/// Without the marked branch, invariant 75 fails (a learner cannot exhaust its leader's disk or memory).
#[test]
fn writes_pile_up_for_a_follower_and_an_observer() {
    let plan = Plan { backlog_bytes_max: Some(100_000), ..with_observers(1) };
    scenario(&plan, "observers get the memory that followers leave", Invariant(75), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.wait_ms(500)?;
        [follower, 3].into_iter().for_each(|member| s.set_link_speed(member, 20, Some(20)));
        (0..80).try_for_each(|_| s.write(&[7; 2_000]))?;
        s.within_ms_or_violate(1_000, 75, |s| {
            s.until("only the observer is dropped", |s| !s.serves(3) && s.serves(follower))
        })
    });
}

/// Two slow snapshot transfers each keep an old version of the tree in memory. The leader must abort only the later
/// transfer.
/// Without the marked branch, invariant 75 fails (a learner cannot exhaust its leader's disk or memory).
#[test]
fn two_slow_snapshots_keep_two_old_trees() {
    let plan = Plan { backlog_bytes_max: Some(100_000), tree_bytes_max: Some(500_000), ..with_observers(2) };
    scenario(&plan, "old trees fit the memory", Invariant(75), |s| {
        (3..5).for_each(|observer| s.stop(observer));
        fill_tree(s)?;
        for observer in 3..5 {
            s.set_link_speed(observer, 20, Some(100));
            s.boot(observer)?;
            s.until("the transfer begins", |s| s.members[observer].snapshots_received == 1)?;
        }
        write_in_background(s, s.roles::<1>()[0], 40, 5)?;
        s.await_all_serving()?;
        let snapshots = [3, 4].map(|observer| s.members[observer].snapshots_received);
        require(snapshots == [1, 2], 75, "only the later transfer begins again")
    });
}

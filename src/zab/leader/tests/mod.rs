//! Tests of the leader together with its learners' links, and the helpers that they share.

mod epochs;
mod grid;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::{AckEpoch, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind};
use ringkeeper_wire::codec::peer_stream::cut;

use crate::view::tests::view_of;
use crate::{Elected, Leader, LeaderEffect, LearnerLimits, MasterEffect, SyncKind, Timing};

/// Where learners connect from.
pub(crate) const FROM: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub(crate) const TIMING: Timing = Timing { tick_ms: 100, init_ms: 1000, sync_ms: 500, ping_ms: 50 };

pub(crate) fn limits(timing: Timing) -> LearnerLimits {
    LearnerLimits {
        timing,
        field_bytes_max: 1 << 20,
        snap_syncs_max: 10,
        diff_syncs_max: 100,
        backlog_bytes_max: 1 << 20,
    }
}

/// A server with an empty log, elected by itself and `by`.
pub(crate) fn elected(me: i64, by: &[i64]) -> Elected {
    let by: BTreeSet<ServerId> = by.iter().copied().chain([me]).map(ServerId).collect();
    Elected {
        me: ServerId(me),
        by,
        epoch_wait_ms_max: None,
        gather_ms_max: u64::MAX,
        accepted: 0,
        announced: None,
        current: 0,
        last: Durable::of(Zxid::ZERO),
        has_oracle: false,
    }
}

/// A newly elected leader of these voters.
pub(crate) fn leader_of(elected: Elected, voters: &[i64]) -> Leader {
    Leader::new(elected, view_of(voters, &[]).into(), limits(TIMING), at(0), &mut Vec::new())
}

/// FOLLOWERINFO or OBSERVERINFO of a server that has promised the epoch `accepted`.
pub(crate) fn learner_info(kind: PacketKind, server: i64, accepted: i64) -> Packet {
    let info = LearnerInfo { server: ServerId(server), protocol_version: PROTOCOL_VERSION, config_version: 0 };
    Packet::with(kind, Zxid::begin_of(accepted), info.encode())
}

/// ACKEPOCH of a learner in epoch 0, whose log ends with `last`.
pub(crate) fn ack_epoch(last: Zxid) -> Packet {
    Packet::with(PacketKind::AckEpoch, last, AckEpoch { current_epoch: 0 }.encode())
}

fn at(ms: u64) -> Instant {
    Instant(ms * 1000)
}

fn receive(leader: &mut Leader, link: u64, packet: &Packet, now: Instant) -> Vec<LeaderEffect> {
    let mut out = Vec::new();
    leader.on_bytes(LinkId(link), &packet.to_bytes(), now, &mut out);
    out
}

/// Connects `server` on the link with the same number, and runs the handshake until synchronization is due.
pub(crate) fn join(leader: &mut Leader, server: i64, kind: PacketKind) {
    leader.on_link(LinkId(server as u64), FROM, at(0), &mut Vec::new());
    receive(leader, server as u64, &learner_info(kind, server, 0), at(0));
    let effects = receive(leader, server as u64, &ack_epoch(Zxid::ZERO), at(0));
    let asked = |effect: &LeaderEffect| matches!(effect, LeaderEffect::Learner(MasterEffect::Sync { .. }));
    assert!(effects.iter().any(asked), "{effects:?}");
}

/// An established leader that is the only voter, and allows two synchronizations of each kind.
pub(crate) fn only_voter(observers: &[i64]) -> Leader {
    only_voter_with(TIMING, observers)
}

fn only_voter_with(timing: Timing, observers: &[i64]) -> Leader {
    let limits = LearnerLimits { snap_syncs_max: 2, diff_syncs_max: 2, ..limits(timing) };
    let mut out = Vec::new();
    let mut leader = Leader::new(elected(1, &[]), view_of(&[1], observers).into(), limits, at(0), &mut out);
    leader.on_promised(at(0), &mut out);
    leader.on_adopted(at(0), &mut out);
    assert!(leader.is_established());
    leader
}

fn begin(leader: &mut Leader, link: u64, kind: SyncKind) -> Option<usize> {
    let mut out: Vec<LeaderEffect> = Vec::new();
    let begun = leader.learners_mut().begin_sync(LinkId(link), kind, &mut out);
    assert_eq!(begun.is_none(), matches!(out[..], [LeaderEffect::Learner(MasterEffect::Close { .. })]), "{out:?}");
    if begun.is_some() {
        leader.follow(LinkId(link), Zxid::ZERO, Zxid::ZERO, "version=0", &mut out);
    }
    begun
}

#[test]
fn observers_beyond_the_limit_are_turned_away_until_one_is_done() {
    let mut leader = only_voter(&[2, 3, 4, 5, 6, 7]);
    for server in 2..=5 {
        join(&mut leader, server, PacketKind::ObserverInfo);
    }
    assert_eq!(begin(&mut leader, 2, SyncKind::Snap), Some(1));
    assert_eq!(begin(&mut leader, 3, SyncKind::Snap), Some(2));
    assert_eq!(begin(&mut leader, 4, SyncKind::Diff), Some(1), "each kind has its own limit");
    assert_eq!(begin(&mut leader, 5, SyncKind::Snap), None);
    assert!(!leader.learners().has(LinkId(5)));
    // A synchronization ends with the ACK of NEWLEADER.
    receive(&mut leader, 2, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)), at(0));
    join(&mut leader, 6, PacketKind::ObserverInfo);
    assert_eq!(begin(&mut leader, 6, SyncKind::Snap), Some(2));
    // Or with the end of its link.
    leader.learners_mut().on_gone(LinkId(3));
    join(&mut leader, 7, PacketKind::ObserverInfo);
    assert_eq!(begin(&mut leader, 7, SyncKind::Snap), Some(2));
}

/// Server 1 leads five voters, and its four followers await synchronization. The view also has observer 6.
fn one_of_five() -> Leader {
    let mut out = Vec::new();
    let view = view_of(&[1, 2, 3, 4, 5], &[6]);
    let limits = LearnerLimits { snap_syncs_max: 2, ..limits(TIMING) };
    let mut leader = Leader::new(elected(1, &[2, 3]), view.into(), limits, at(0), &mut out);
    (2..=5).for_each(|server| _ = send_follower_info(&mut leader, server, server as i64, 0, 0));
    leader.on_promised(at(0), &mut out);
    (2..=5).for_each(|server| _ = receive(&mut leader, server, &ack_epoch(Zxid::ZERO), at(0)));
    leader.on_adopted(at(0), &mut out);
    leader
}

#[test]
fn voters_are_never_turned_away_but_counted() {
    let mut leader = one_of_five();
    for server in 2..=5 {
        assert_eq!(begin(&mut leader, server, SyncKind::Snap), Some(server as usize - 1));
    }
    join(&mut leader, 6, PacketKind::ObserverInfo);
    assert_eq!(begin(&mut leader, 6, SyncKind::Snap), None);
}

#[test]
fn a_learner_that_gets_a_snapshot_after_all_is_counted_once() {
    let mut leader = only_voter(&[2, 3]);
    join(&mut leader, 2, PacketKind::ObserverInfo);
    assert_eq!(begin(&mut leader, 2, SyncKind::Diff), Some(1));
    assert_eq!(begin(&mut leader, 2, SyncKind::Snap), Some(1));
    join(&mut leader, 3, PacketKind::ObserverInfo);
    assert_eq!(begin(&mut leader, 3, SyncKind::Diff), Some(1));
}

// The oracle's answers.
const YES: bool = true;
const NO: bool = false;

/// One of two voters, which has an oracle.
fn one_of_two() -> Leader {
    let elected = Elected { has_oracle: true, ..elected(1, &[]) };
    Leader::new(elected, view_of(&[1, 2], &[3]).into(), limits(TIMING), at(0), &mut Vec::new())
}

fn asks(out: &[LeaderEffect]) -> bool {
    out.iter().any(|effect| matches!(effect, LeaderEffect::AskOracle))
}

/// Lets time pass until the oracle is asked, and answers.
fn oracle(leader: &mut Leader, ms: u64, yes: bool) -> Vec<LeaderEffect> {
    let mut out = Vec::new();
    leader.on_tick(at(ms), &mut out);
    assert!(asks(&out), "{out:?}");
    leader.on_tick(at(ms + TIMING.ping_ms), &mut out);
    assert_eq!(
        out.iter().filter(|effect| matches!(effect, LeaderEffect::AskOracle)).count(),
        1,
        "one question at a time"
    );
    out.clear();
    leader.on_oracle(yes, at(ms + TIMING.ping_ms), &mut out);
    out
}

/// An established leader that the oracle lets lead alone.
fn established_alone() -> Leader {
    let mut leader = one_of_two();
    assert!(matches!(oracle(&mut leader, 0, YES)[..], [LeaderEffect::Promise { epoch: 1 }]));
    leader.on_promised(at(100), &mut Vec::new());
    assert!(matches!(oracle(&mut leader, 100, YES)[..], [LeaderEffect::Adopt { epoch: 1 }]));
    leader.on_adopted(at(200), &mut Vec::new());
    assert!(matches!(oracle(&mut leader, 200, YES)[..], [LeaderEffect::Established { epoch: 1 }]));
    leader
}

#[test]
fn one_of_two_voters_leads_alone_as_long_as_the_oracle_says_so() {
    let mut leader = established_alone();
    // A yes commits what was durable when the oracle was asked, and nothing more.
    let mut out = Vec::new();
    let record = |text: &'static str| bytes::Bytes::from_static(text.as_bytes());
    leader.propose([(Zxid(1 << 32 | 1), record("one"))], &mut out);
    assert!(!asks(&out), "it is not even ours yet");
    leader.on_own_durable(&Durable::of(Zxid(1 << 32 | 1)), &mut out);
    assert!(asks(&out));
    leader.propose([(Zxid(1 << 32 | 2), record("two"))], &mut out);
    leader.on_own_durable(&Durable::of(Zxid(1 << 32 | 2)), &mut out);
    out.clear();
    leader.on_oracle(YES, at(300), &mut out);
    let committed = |out: &[LeaderEffect]| -> Vec<i64> {
        let zxids = out.iter().filter_map(|effect| match effect {
            LeaderEffect::Commit { zxid, .. } => Some(zxid.0 & 0xff),
            _ => None,
        });
        zxids.collect()
    };
    assert_eq!(committed(&out), [1]);
    assert_eq!(committed(&oracle(&mut leader, 400, YES)), [2]);
    // An observer changes nothing.
    join(&mut leader, 3, PacketKind::ObserverInfo);
    begin(&mut leader, 3, SyncKind::Diff);
    // The oracle is asked even if nothing is written.
    let effects = oracle(&mut leader, 1_400, NO);
    assert!(matches!(effects[..], [LeaderEffect::Abdicate { .. }]), "{effects:?}");
    out.clear();
    leader.on_oracle(YES, at(1_500), &mut out);
    leader.on_tick(at(2_000), &mut out);
    assert!(out.is_empty(), "it is over: {out:?}");
}

#[test]
fn a_no_before_the_epoch_is_established_only_keeps_it_waiting() {
    let mut leader = one_of_two();
    assert!(oracle(&mut leader, 0, NO).is_empty());
    assert!(matches!(oracle(&mut leader, 200, YES)[..], [LeaderEffect::Promise { .. }]));
}

#[test]
fn with_the_other_voter_back_the_two_decide_again() {
    let mut leader = established_alone();
    join(&mut leader, 2, PacketKind::FollowerInfo);
    let mut out: Vec<LeaderEffect> = Vec::new();
    leader.follow(LinkId(2), Zxid::ZERO, Zxid::ZERO, "version=0", &mut out);
    let zxid = Zxid(1 << 32 | 1);
    leader.propose([(zxid, bytes::Bytes::from_static(b"one"))], &mut out);
    leader.on_own_durable(&Durable::of(zxid), &mut out);
    leader.on_tick(at(450), &mut out);
    leader.on_oracle(YES, at(450), &mut out);
    assert_eq!(leader.outstanding_count(), 1, "it is on its way in");
    assert_eq!(leader.led(), at(450), "until then clients are served on the oracle's word");
    receive(&mut leader, 2, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)), at(450));
    let effects = receive(&mut leader, 2, &Packet::bare(PacketKind::Ack, zxid), at(450));
    leader.commit(&mut out);
    assert_eq!(leader.outstanding_count(), 0, "{effects:?}");
    // The other voter disconnects again.
    leader.learners_mut().on_gone(LinkId(2));
    out.clear();
    leader.on_tick(at(700), &mut out);
    assert!(asks(&out));
}

#[test]
fn an_oracle_counts_for_two_voters_only_and_none_for_nobody() {
    for (voters, has_oracle) in [(&[1, 2, 3][..], true), (&[1, 2][..], false)] {
        let elected = Elected { has_oracle, ..elected(1, &[]) };
        let mut out = Vec::new();
        let mut leader = Leader::new(elected, view_of(voters, &[]).into(), limits(TIMING), at(0), &mut out);
        for ms in (0..900).step_by(50) {
            leader.on_tick(at(ms), &mut out);
        }
        leader.on_oracle(YES, at(950), &mut out);
        assert!(out.is_empty(), "{out:?}");
    }
}

/// The links on which a packet of this kind was sent, in order.
fn sent(out: &[LeaderEffect], kind: PacketKind) -> Vec<u64> {
    let sent = out.iter().filter_map(|effect| match effect {
        LeaderEffect::Learner(MasterEffect::Send { link, bytes }) => {
            Some((link.0, cut(bytes, 1 << 20).unwrap()?.0.kind))
        }
        _ => None,
    });
    sent.filter(|(_, it)| *it == kind).map(|(link, _)| link).collect()
}

/// Five voters, all of which follow the first.
fn five() -> Leader {
    let mut leader = one_of_five();
    for server in 2..=5 {
        begin(&mut leader, server, SyncKind::Diff);
        receive(&mut leader, server, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)), at(0));
    }
    assert!(leader.is_established());
    leader
}

fn receive_and_commit(leader: &mut Leader, link: u64, packet: &Packet) -> Vec<LeaderEffect> {
    let mut out = receive(leader, link, packet, at(0));
    leader.commit(&mut out);
    out
}

fn answer_ping(leader: &mut Leader, link: u64) -> Vec<LeaderEffect> {
    receive_and_commit(leader, link, &Packet::bare(PacketKind::Ping, Zxid(1 << 32)))
}

fn confirmed(out: &[LeaderEffect]) -> usize {
    out.iter().filter(|effect| matches!(effect, LeaderEffect::Confirmed)).count()
}

#[test]
fn a_sync_is_answered_when_a_quorum_still_follows() {
    let mut leader = five();
    let mut out = Vec::new();
    leader.sync(LinkId(2), &mut out);
    assert_eq!((sent(&out, PacketKind::Ping), sent(&out, PacketKind::Sync)), (vec![2, 3, 4, 5], vec![]));
    // The learner that asked and the leader are only two of five voters.
    assert_eq!(sent(&answer_ping(&mut leader, 2), PacketKind::Sync), [0; 0]);
    assert_eq!(sent(&answer_ping(&mut leader, 5), PacketKind::Sync), [2]);
    assert_eq!(leader.pending_sync_count(), 0);
    // Answers to pings from before the sync do not count.
    out.clear();
    leader.sync(LinkId(3), &mut out);
    assert_eq!(sent(&out, PacketKind::Ping), [2, 3, 4, 5]);
    assert_eq!(sent(&answer_ping(&mut leader, 4), PacketKind::Sync), [0; 0], "its first");
    assert_eq!(sent(&answer_ping(&mut leader, 4), PacketKind::Sync), [3]);
}

#[test]
fn what_is_asked_while_a_ping_is_under_way_waits_for_the_next() {
    let mut leader = five();
    let mut out = Vec::new();
    leader.sync_own(&mut out);
    assert_eq!((sent(&out, PacketKind::Ping).len(), confirmed(&out)), (4, 0));
    out.clear();
    leader.sync_own(&mut out);
    leader.sync(LinkId(2), &mut out);
    assert!(out.is_empty());
    answer_ping(&mut leader, 2);
    let out = answer_ping(&mut leader, 3);
    assert_eq!((confirmed(&out), sent(&out, PacketKind::Ping)), (1, vec![2, 3, 4, 5]));
    let out = answer_ping(&mut leader, 3);
    assert_eq!((confirmed(&out), sent(&out, PacketKind::Sync)), (0, vec![2]));
    let out = answer_ping(&mut leader, 2);
    assert_eq!((confirmed(&out), sent(&out, PacketKind::Ping)), (1, vec![]));
}

/// Between two checks of the quorum, the leader's followers leave and others come. It keeps leading, and its clients
/// wait.
#[test]
fn a_sync_is_answered_by_those_who_came_after_it() {
    let mut leader = one_of_five();
    let mut out = Vec::new();
    for server in 2..=5 {
        if server == 4 {
            assert!(leader.is_established());
            leader.sync_own(&mut out);
            (2..=3).for_each(|gone| leader.learners_mut().on_gone(LinkId(gone)));
        }
        begin(&mut leader, server, SyncKind::Diff);
        out.extend(receive_and_commit(&mut leader, server, &Packet::bare(PacketKind::Ack, Zxid(1 << 32))));
    }
    leader.on_tick(at(50), &mut out);
    out.extend(answer_ping(&mut leader, 4));
    assert_eq!(confirmed(&out), 0);
    assert_eq!(confirmed(&answer_ping(&mut leader, 5)), 1);
}

/// A client that syncs all the time, on one of five members, must not slow the others' writes down.
#[test]
fn a_sync_holds_up_its_own_learner_and_nobody_else() {
    let mut leader = five();
    let (one, two) = (Zxid((1 << 32) + 1), Zxid((1 << 32) + 2));
    let mut out = Vec::new();
    leader.propose([(one, "one".into())], &mut out);
    leader.sync(LinkId(2), &mut out);
    leader.propose([(two, "two".into())], &mut out);
    leader.on_own_durable(&Durable::of(two), &mut out);
    receive_and_commit(&mut leader, 3, &Packet::bare(PacketKind::Ack, two));
    let out = receive_and_commit(&mut leader, 4, &Packet::bare(PacketKind::Ack, two));
    assert_eq!((leader.last_committed(), sent(&out, PacketKind::Sync)), (two, vec![]));
    assert_eq!(sent(&out, PacketKind::Commit), [2, 3, 4, 5, 3, 4, 5]);
    let out = answer_ping(&mut leader, 4);
    assert_eq!((sent(&out, PacketKind::Sync), sent(&out, PacketKind::Commit)), (vec![2], vec![2]));
    // The sync of a disconnected learner is dropped.
    leader.sync(LinkId(2), &mut Vec::new());
    leader.learners_mut().on_gone(LinkId(2));
    let mut out = Vec::new();
    leader.commit(&mut out);
    assert_eq!((leader.pending_sync_count(), out.is_empty()), (0, true));
}

/// Apache's learners leave pings unanswered until UPTODATE.
#[test]
fn pings_from_before_a_learner_serves_are_not_counted() {
    let mut leader = one_of_five();
    let mut out = Vec::new();
    for server in 2..=3 {
        begin(&mut leader, server, SyncKind::Diff);
    }
    receive(&mut leader, 2, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)), at(0));
    for ms in [50, 100] {
        leader.on_tick(at(ms), &mut out);
    }
    assert_eq!(sent(&out, PacketKind::Ping), [2, 2]);
    receive(&mut leader, 3, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)), at(100));
    assert!(leader.is_established());
    out.clear();
    leader.sync_own(&mut out);
    assert_eq!(sent(&out, PacketKind::Ping), [2, 3]);
    // A ringkeeper learner answers those pings too, each with its own zxid.
    for _ in 0..2 {
        assert_eq!(confirmed(&receive_and_commit(&mut leader, 2, &Packet::bare(PacketKind::Ping, Zxid::ZERO))), 0);
    }
    assert_eq!(confirmed(&answer_ping(&mut leader, 3)), 0);
    assert_eq!(confirmed(&answer_ping(&mut leader, 2)), 1);
}

/// A hostile peer must not end a new leader by sending a client's request before the epoch is established.
#[test]
fn requests_of_a_learner_that_does_not_serve_cost_its_link() {
    for kind in [PacketKind::Request, PacketKind::Revalidate, PacketKind::Ping] {
        let mut leader = one_of_five();
        begin(&mut leader, 2, SyncKind::Diff);
        let effects = receive(&mut leader, 2, &Packet::with(kind, Zxid::NONE, vec![0; 20].into()), at(0));
        assert!(matches!(effects[..], [LeaderEffect::Learner(MasterEffect::Close { link: LinkId(2) })]), "{effects:?}");
    }
}

fn send_follower_info(leader: &mut Leader, link: u64, server: i64, accepted: i64, ms: u64) -> Vec<LeaderEffect> {
    let (packet, mut out) = (learner_info(PacketKind::FollowerInfo, server, accepted), Vec::new());
    leader.on_link(LinkId(link), FROM, at(ms), &mut out);
    leader.on_bytes(LinkId(link), &packet.to_bytes(), at(ms), &mut out);
    out
}

fn is_closed(out: &[LeaderEffect], link: u64) -> bool {
    out.iter().any(|it| matches!(it, LeaderEffect::Learner(MasterEffect::Close { link: it }) if it.0 == link))
}

#[test]
fn a_member_that_answers_keeps_its_id() {
    let mut leader = five();
    let mut out = Vec::new();
    assert!(send_follower_info(&mut leader, 20, 2, 0, 0).is_empty(), "it waits");
    for ms in (50..=250).step_by(50) {
        leader.on_tick(at(ms), &mut out);
        assert!(leader.learners().has(LinkId(20)) == (ms <= 200));
        receive(&mut leader, 2, &Packet::bare(PacketKind::Ping, Zxid(1 << 32)), at(ms));
    }
    assert!(is_closed(&out, 20) && leader.learners().has(LinkId(2)));
    // A new link takes over the id if the old link is silent or closed.
    send_follower_info(&mut leader, 21, 2, 0, 300);
    send_follower_info(&mut leader, 22, 3, 0, 300);
    assert!(!leader.learners().has(LinkId(3)), "it was silent for long");
    leader.learners_mut().on_gone(LinkId(2));
    out.clear();
    leader.on_tick(at(350), &mut out);
    assert_eq!(sent(&out, PacketKind::LeaderInfo), [21]);
}

#[test]
fn a_learner_that_keeps_reconnecting_is_synchronized_only_after_a_pause() {
    reconnect_for_three_seconds(20_000, 2..=3);
    reconnect_for_three_seconds(1_000, 5..=6);
}

fn reconnect_for_three_seconds(init_ms: u64, syncs: std::ops::RangeInclusive<usize>) {
    let mut leader = only_voter_with(Timing { init_ms, ..TIMING }, &[2]);
    join(&mut leader, 2, PacketKind::ObserverInfo);
    let asks = |out: &[LeaderEffect]| {
        out.iter().filter(|it| matches!(it, LeaderEffect::Learner(MasterEffect::Sync { .. }))).count()
    };
    let mut count = 0;
    for attempt in 1..=299 {
        let (link, ms) = (attempt + 2, attempt * 10);
        leader.learners_mut().on_gone(LinkId(link - 1));
        send_follower_info(&mut leader, link, 2, 0, ms);
        count += asks(&receive(&mut leader, link, &ack_epoch(Zxid::ZERO), at(ms)));
    }
    assert!(syncs.contains(&count), "{count} times in three seconds");
    let mut out = Vec::new();
    leader.on_tick(at(4_100), &mut out);
    assert_eq!(asks(&out), 1, "but in the end it is");
    leader.learners_mut().on_gone(LinkId(301));
    send_follower_info(&mut leader, 302, 2, 0, 4_101);
    let no_lineage = Packet::with(PacketKind::AckEpoch, Zxid::NONE, AckEpoch { current_epoch: -1 }.encode());
    assert_eq!(asks(&receive(&mut leader, 302, &no_lineage, at(4_101))), 1, "and a snapshot may follow at once");
}

/// Its followers would go on without it, and all they commit would wait in its memory.
#[test]
fn a_leader_whose_disk_hangs_gives_up() {
    let mut leader = five();
    let is_over = |leader: &mut Leader, ms: u64| {
        let mut out = Vec::new();
        for link in 2..=5 {
            receive(leader, link, &Packet::bare(PacketKind::Ack, Zxid((1 << 32) + i64::from(ms > 5_000))), at(ms));
        }
        leader.on_tick(at(ms), &mut out);
        out.iter().any(|effect| matches!(effect, LeaderEffect::Abdicate { .. }))
    };
    assert!(!is_over(&mut leader, 0) && !is_over(&mut leader, 5_000), "nothing is to be written");
    leader.propose([(Zxid((1 << 32) + 1), "one".into())], &mut Vec::new());
    assert!((5_050..=5_550).step_by(100).all(|ms| !is_over(&mut leader, ms)));
    assert!(is_over(&mut leader, 5_600));
}

#[test]
fn a_leader_without_followers_confirms_syncs_alone() {
    let mut out = Vec::new();
    only_voter(&[]).sync_own(&mut out);
    assert_eq!(confirmed(&out), 1);
    // With an oracle, a yes confirms the syncs that arrived before the question.
    let mut leader = established_alone();
    out.clear();
    leader.sync_own(&mut out);
    assert_eq!((confirmed(&out), asks(&out)), (0, true));
    leader.sync_own(&mut out);
    out.clear();
    leader.on_oracle(YES, at(300), &mut out);
    assert_eq!(confirmed(&out), 1);
    assert_eq!(confirmed(&oracle(&mut leader, 300, YES)), 1);
}

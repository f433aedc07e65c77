//! Tests a member that was sent a wrong snapshot with a valid signature, as Apache can send one.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Service, SurveyKind};
use ringkeeper_state::snapshot::StreamChunks;
use ringkeeper_wire::base::LinkId;
use ringkeeper_wire::codec::identity::IdentityTrailer;
use ringkeeper_wire::codec::lease::TREE_COMPARED;
use ringkeeper_wire::codec::peer::{Packet, PacketKind, Revalidated};
use ringkeeper_wire::codec::succession;
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks;

use super::member_rig::{Rig, ack_epoch, kinds, learner_info, proposal_with_digest};
use super::*;

/// Plays the leader of `epoch` with an empty tree, from the member's connection on.
struct Leader {
    link: LinkId,
    last: Zxid,
    /// The other follower votes like ringkeeper, not like Apache.
    has_ringkeeper_follower: bool,
    /// The other follower also votes in an election, or asks whom the member follows, as it does before it leaves for a
    /// snapshot.
    is_follower_looking: bool,
}

impl Leader {
    /// Returns whether the member has asked for the snapshot.
    fn send_snapshot(rig: &mut Rig, epoch: i64, last: Zxid) -> (Leader, bool) {
        let (link, ack_epoch) = rig.handshake(epoch);
        rig.receive(link, &Packet::bare(PacketKind::Snap, last));
        StreamChunks::new(replica().core.tree(), std::iter::empty()).for_each(|bytes| rig.receive_bytes(link, &bytes));
        rig.finish(link, epoch);
        (
            Leader {
                link,
                last: last.max(Zxid::begin_of(epoch)),
                has_ringkeeper_follower: false,
                is_follower_looking: false,
            },
            ack_epoch.zxid == Zxid::NONE,
        )
    }

    /// Commits a transaction whose digest is off by `error`. Returns whether the member has acknowledged it.
    fn commit(&mut self, rig: &mut Rig, error: i64) -> bool {
        self.last = self.last.next();
        rig.receive(self.link, &proposal_with_digest(self.last, rig.replica.tree().digest() + error));
        rig.receive(self.link, &Packet::bare(PacketKind::Commit, self.last));
        kinds(&rig.sent(self.link)).contains(&(PacketKind::Ack, self.last.0))
    }

    /// Lets two seconds pass, in which these voters say that they follow this leader. Returns whether the member has
    /// left it.
    fn is_left(&self, rig: &mut Rig, voters: &[i64]) -> bool {
        let leader = rig.replica.member().ensemble.voting.leader();
        for _ in 0..40 {
            if rig.closed.contains(&self.link) {
                return true;
            }
            for server in voters.iter().copied().map(ServerId) {
                let link = rig.election_link(server);
                let state = if server == leader { PeerState::Leading } else { PeerState::Following };
                let (zxid, config) = (self.last, None);
                let vote = Notification { state, leader, zxid, election_epoch: 0, peer_epoch: 0, version: 2, config };
                let looking = Notification { state: PeerState::Looking, leader: server, ..vote.clone() };
                let is_looking = server != leader && self.is_follower_looking;
                for bytes in is_looking.then_some(looking).into_iter().chain([vote]).map(|it| it.encode()) {
                    let sent_identity = server != leader && self.has_ringkeeper_follower;
                    rig.receive_bytes(
                        link,
                        &if sent_identity { IdentityTrailer::default().on_notification(&bytes).into() } else { bytes },
                    );
                }
            }
            rig.receive(self.link, &Packet::bare(PacketKind::Ping, self.last));
            rig.wait(50);
        }
        false
    }
}

fn after_a_snapshot() -> (Rig, Leader) {
    let view = View::parse(&format!("server.3=c:1:2:participant\n{VIEW}")).unwrap();
    let mut rig = Rig::new(EnsembleSettings { view: view.into(), ..member() });
    rig.elect(2);
    let (leader, _) = Leader::send_snapshot(&mut rig, 1, Zxid::begin_of(1));
    (rig, leader)
}

/// A member that has found a mismatch between its copy and the digests of an Apache leader.
fn with_a_differing_tree() -> (Rig, Leader) {
    let (mut rig, mut leader) = after_a_snapshot();
    rig.receive(leader.link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
    // Apache's digest may be wrong for a moment, so the member does not leave at once.
    assert!(leader.commit(&mut rig, 1) && !leader.is_left(&mut rig, &[2, 3]));
    (rig, leader)
}

fn trust_on_disk(rig: &Rig) -> Trust {
    rig.replica.progress().unwrap().trust
}

/// Server 3 leads epoch 2, with a digest that is off by `error`. Returns the link, and what answers NEWLEADER.
fn meet_a_leader(rig: &mut Rig, old: &Leader, error: i64, trust: char) -> (LinkId, Vec<Packet>) {
    let (link, _) = rig.reconnect(old.link, 3, 2);
    rig.receive(link, &Packet::bare(PacketKind::Diff, old.last));
    let text = format!("version=0\n#tree={} {trust} 0\n", rig.replica.tree().digest() + error);
    rig.receive(link, &Packet::with(PacketKind::NewLeader, Zxid::begin_of(2), text.into()));
    (link, rig.sent(link))
}

/// The member leads epoch 2, and server 2 follows with this answer to NEWLEADER. Returns the link.
fn lead_a_follower(rig: &mut Rig, old: &Leader, answer: &'static [u8]) -> LinkId {
    rig.lost(old.link);
    rig.elect(1);
    let (link, begin) = (rig.accepted(PeerPort::Quorum), Zxid::begin_of(2));
    for packet in [
        learner_info(PacketKind::FollowerInfo, 2, 1),
        ack_epoch(old.last.0, 1),
        Packet::with(TREE_COMPARED, Zxid::NONE, answer.into()),
        Packet::bare(PacketKind::Ack, begin),
        Packet::with(PacketKind::Ack, begin, succession::MARK.into()),
    ] {
        rig.receive(link, &packet);
    }
    rig.wait(50);
    link
}

fn mismatch_count(rig: &mut Rig) -> u64 {
    rig.replica.report(SurveyKind::Metrics, at(rig.ms)).metrics.unwrap().counter(Counter::DigestMismatchesCount)
}

#[test]
fn a_mismatch_after_a_snapshot_is_counted_under_either_kind_of_leader() {
    for is_apache in [false, true] {
        let count = || {
            let (mut rig, mut leader) = after_a_snapshot();
            if is_apache {
                rig.receive(leader.link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
            }
            leader.commit(&mut rig, 1);
            mismatch_count(&mut rig)
        };
        assert_eq!(count(), 1);
        assert_eq!(marks::record(Some("a snapshot is exact at UPTODATE"), count).0, 0);
    }
}

#[test]
fn a_member_can_replay_what_it_acknowledges_under_apache() {
    let (mut rig, mut leader) = with_a_differing_tree();
    assert!(leader.commit(&mut rig, 1));
    assert_eq!((rig.replica.service(), trust_on_disk(&rig)), (Service::Everybody, Trust::Differing));
    let replayed = reload(&rig.disk, rig.replica.core.settings(), rig.replica.last_durable()).unwrap();
    assert_eq!(replayed.zxid, leader.last);
}

#[test]
fn an_apache_leader_is_asked_for_one_more_snapshot() {
    let (mut rig, mut leader) = with_a_differing_tree();
    let is_left_within_20_s = |rig: &mut Rig, leader: &mut Leader| {
        rig.receive(leader.link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
        (0..10).any(|_| !leader.commit(rig, 1) || leader.is_left(rig, &[2, 3]))
    };
    assert!(is_left_within_20_s(&mut rig, &mut leader));
    rig.elect(2);
    let (mut leader, was_asked) = Leader::send_snapshot(&mut rig, 1, leader.last);
    assert!(was_asked && !is_left_within_20_s(&mut rig, &mut leader));
}

/// Server 3 may have the same mismatch, and goes first.
#[test]
fn the_lowest_voter_fetches_a_snapshot_after_the_turn_of_the_higher_one() {
    let leaves_after_ms = |has_ringkeeper_follower, voters: &[i64]| {
        let (mut rig, leader) = with_a_differing_tree();
        let mut leader = Leader { has_ringkeeper_follower, ..leader };
        (0..30).any(|_| !leader.commit(&mut rig, 1) || leader.is_left(&mut rig, voters)).then_some(rig.ms)
    };
    let [beside_apache, beside_ringkeeper] = [false, true].map(|it| leaves_after_ms(it, &[2, 3]).unwrap());
    let delay_ms = beside_ringkeeper - beside_apache;
    assert!(delay_ms.abs_diff(member().init_ms()) <= 1_000, "{delay_ms}");
    assert_eq!(leaves_after_ms(true, &[2]), None);
    let mark = Some("the lowest voter also gets its turn for a snapshot");
    assert_eq!(marks::record(mark, || leaves_after_ms(true, &[2, 3])).0, None);
}

#[test]
fn a_voter_relies_on_no_follower_that_may_be_away_whatever_its_software() {
    for has_ringkeeper_follower in [false, true] {
        let leaves = || {
            let (mut rig, leader) = with_a_differing_tree();
            let mut leader = Leader { has_ringkeeper_follower, is_follower_looking: true, ..leader };
            (0..30).any(|_| !leader.commit(&mut rig, 1) || leader.is_left(&mut rig, &[2, 3]))
        };
        assert!(!leaves());
        assert!(marks::record(Some("a voter that may be away is not relied on"), leaves).0);
    }
}

#[test]
fn a_copy_gives_way_to_a_digest_without_a_majority() {
    let (mut rig, mut leader) = after_a_snapshot();
    assert_eq!(trust_on_disk(&rig), Trust::Unconfirmed);
    assert!(!leader.commit(&mut rig, 1) && rig.closed.contains(&leader.link));
    assert_eq!(rig.replica.service(), Service::Nobody);
    rig.wait(50);
    assert!(Leader::send_snapshot(&mut rig, 1, leader.last).1);
}

#[test]
fn a_copy_that_differs_from_a_confirmed_tree_acknowledges_nothing() {
    for (mut rig, old) in [after_a_snapshot(), with_a_differing_tree()] {
        let (link, answers) = meet_a_leader(&mut rig, &old, 1, 'c');
        assert!(answers.is_empty() && rig.closed.contains(&link));
        assert_eq!((rig.replica.service(), trust_on_disk(&rig)), (Service::Nobody, Trust::Differing));
        assert_eq!(rig.handshake(2).1.zxid, Zxid::NONE, "it asks for a snapshot");
    }
}

#[test]
fn only_a_confirmed_tree_confirms_a_copy() {
    for (letter, trust) in [('c', Trust::Confirmed), ('u', Trust::Unconfirmed), ('d', Trust::Differing)] {
        let (mut rig, old) = after_a_snapshot();
        meet_a_leader(&mut rig, &old, 0, letter);
        assert_eq!(trust_on_disk(&rig), trust);
    }
}

#[test]
fn a_confirmed_tree_stays_under_a_leader_with_a_wrong_copy() {
    let (mut rig, mut old) = after_a_snapshot();
    assert!(old.commit(&mut rig, 0));
    let (_, answers) = meet_a_leader(&mut rig, &old, 1, 'u');
    assert_eq!(Vec::from_iter(answers.iter().map(|it| it.kind)), [TREE_COMPARED, PacketKind::Ack]);
    assert_eq!((answers[0].data.as_deref(), trust_on_disk(&rig)), (Some(&b"c\0"[..]), Trust::Confirmed));
}

#[test]
fn a_leader_with_an_unconfirmed_tree_keeps_its_observers() {
    let (mut rig, old) = after_a_snapshot();
    lead_a_follower(&mut rig, &old, b"u\x01");
    let link = rig.accepted(PeerPort::Quorum);
    for packet in [
        learner_info(PacketKind::ObserverInfo, 9, 1),
        ack_epoch(old.last.0, 1),
        Packet::with(TREE_COMPARED, Zxid::NONE, b"c\x01"[..].into()),
        Packet::bare(PacketKind::Ack, Zxid::begin_of(2)),
    ] {
        rig.receive(link, &packet);
    }
    assert!(rig.sent(link).iter().any(|it| it.kind == PacketKind::UpToDate) && !rig.closed.contains(&link));
}

#[test]
fn after_one_matching_digest_a_mismatch_is_a_dispute() {
    let (mut rig, mut leader) = after_a_snapshot();
    assert!(leader.commit(&mut rig, 0) && !leader.commit(&mut rig, 1));
    assert!(rig.replica.member().ensemble.voting.digest_mismatch_with(ServerId(2)).is_some());
}

#[test]
fn a_leader_sends_digests_once_a_confirmed_voter_agrees() {
    for (answer, sends_digests) in [(b"c\x01", true), (b"u\x01", false)] {
        let (mut rig, old) = with_a_differing_tree();
        lead_a_follower(&mut rig, &old, answer);
        assert_eq!((rig.replica.core.digest().is_some(), rig.replica.service()), (sends_digests, Service::Everybody));
    }
}

#[test]
fn a_leader_with_a_wrong_copy_serves_nobody_and_hands_over() {
    let (mut rig, old) = after_a_snapshot();
    let link = lead_a_follower(&mut rig, &old, b"c\0");
    assert_eq!((rig.replica.service(), trust_on_disk(&rig)), (Service::Nobody, Trust::Differing));
    assert!(rig.sent(link).iter().any(|packet| packet.kind == succession::PREPARE));
}

//! Tests a follower whose leader sends a wrong snapshot with a valid signature, as Apache and older releases can.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Service, SurveyKind};
use ringkeeper_state::snapshot::StreamChunks;
use ringkeeper_wire::base::LinkId;
use ringkeeper_wire::codec::peer::{Packet, PacketKind, Revalidated};
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, TxnDigest};
use ringkeeper_wire::codec::vote::{Notification, PeerState, Preamble, PreambleVersion};
use ringkeeper_wire::marks;

use super::member_rig::{Rig, kinds, record};
use super::*;

/// Plays the leader of `epoch` with an empty tree, from the member's connection on.
struct Leader {
    link: LinkId,
    last: Zxid,
}

impl Leader {
    /// Returns whether the member has asked for the snapshot.
    fn send_snapshot(rig: &mut Rig, epoch: i64, last: Zxid) -> (Leader, bool) {
        let (link, ack_epoch) = rig.handshake(epoch);
        rig.receive(link, &Packet::bare(PacketKind::Snap, last));
        StreamChunks::new(&replica().core.tree, std::iter::empty()).for_each(|bytes| rig.receive_bytes(link, &bytes));
        rig.finish(link, epoch);
        (Leader { link, last: last.max(Zxid::begin_of(epoch)) }, ack_epoch.zxid == Zxid::NONE)
    }

    /// Commits a transaction whose digest is off by `error`. Returns whether the member has acknowledged it.
    fn commit(&mut self, rig: &mut Rig, error: i64) -> bool {
        self.last = self.last.next();
        let (plain, mut bytes) = (record(self.last), Vec::new());
        let entry = txn::decode(&plain).unwrap();
        let digest = TxnDigest { version: DIGEST_VERSION, tree: rig.replica.tree().digest() + error };
        txn::encode(&mut bytes, &entry.header, &entry.txn, Some(digest));
        rig.receive(self.link, &Packet::with(PacketKind::Proposal, self.last, bytes.into()));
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
                let link = rig.accepted(PeerPort::Election);
                let preamble = Preamble { version: PreambleVersion::Legacy, server, addresses: Vec::new() };
                let state = if server == leader { PeerState::Leading } else { PeerState::Following };
                let (zxid, config) = (self.last, None);
                let vote = Notification { state, leader, zxid, election_epoch: 0, peer_epoch: 0, version: 2, config };
                rig.receive_bytes(link, &[&preamble.encode()[..], &vote.encode()].concat());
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

/// A member that has fetched its second wrong snapshot, and has found that out.
fn with_a_wrong_tree() -> (Rig, Leader) {
    let (mut rig, mut leader) = after_a_snapshot();
    assert!(leader.commit(&mut rig, 1) && leader.is_left(&mut rig, &[2, 3]));
    rig.elect(2);
    let (mut leader, was_asked) = Leader::send_snapshot(&mut rig, 1, leader.last);
    assert!(was_asked && leader.commit(&mut rig, 1));
    (rig, leader)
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
            assert!(leader.commit(&mut rig, 1));
            mismatch_count(&mut rig)
        };
        assert_eq!(count(), 1);
        assert_eq!(marks::record(Some("a snapshot is exact at UPTODATE"), count).0, 0);
    }
}

#[test]
fn a_member_keeps_the_second_wrong_snapshot_and_can_replay_what_it_acknowledges() {
    let (mut rig, mut leader) = with_a_wrong_tree();
    assert!(leader.commit(&mut rig, 1) && !leader.is_left(&mut rig, &[2, 3]));
    assert_eq!((rig.replica.service(), mismatch_count(&mut rig)), (Service::Everybody, 3));
    let replayed = reload(&rig.disk, &rig.replica.core.settings, rig.replica.last_durable()).unwrap();
    assert_eq!(replayed.zxid, leader.last);
}

#[test]
fn the_next_leader_is_asked_for_a_snapshot() {
    let (mut rig, leader) = with_a_wrong_tree();
    rig.lost(leader.link);
    rig.elect(3);
    let (link, _) = rig.handshake(2);
    rig.receive(link, &Packet::bare(PacketKind::Diff, leader.last));
    rig.finish(link, 2);
    let mut leader = Leader { link, last: Zxid::begin_of(2) };
    assert!(leader.commit(&mut rig, 1) && leader.is_left(&mut rig, &[2, 3]));
    rig.elect(3);
    assert!(Leader::send_snapshot(&mut rig, 2, leader.last).1);
}

#[test]
fn a_member_with_a_wrong_tree_stays_while_the_quorum_needs_it() {
    let (mut rig, mut leader) = after_a_snapshot();
    assert!(leader.commit(&mut rig, 1) && !leader.is_left(&mut rig, &[2]));
    assert!(leader.is_left(&mut rig, &[2, 3]));
}

#[test]
fn after_one_matching_digest_a_mismatch_is_a_dispute_again() {
    let (mut rig, mut leader) = with_a_wrong_tree();
    assert!(leader.commit(&mut rig, 0));
    assert!(!leader.commit(&mut rig, 1) && leader.is_left(&mut rig, &[]));
}

#[test]
fn a_leader_with_a_wrong_tree_sends_no_digests() {
    let (mut rig, leader) = with_a_wrong_tree();
    assert!(rig.replica.core.digest().is_some());
    rig.lost(leader.link);
    rig.elect(1);
    assert!(rig.replica.core.digest().is_none());
}

#[test]
fn a_copy_that_differs_from_an_apache_leader_leads_without_digests() {
    let (mut rig, mut leader) = after_a_snapshot();
    rig.receive(leader.link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
    // Apache's digest may be wrong for a moment, so the member does not leave at once.
    assert!(leader.commit(&mut rig, 1) && !leader.is_left(&mut rig, &[2, 3]));
    rig.lost(leader.link);
    rig.elect(1);
    assert!(rig.replica.core.digest().is_none());
}

#[test]
fn a_leader_is_asked_again_once_another_server_has_led() {
    let (mut rig, mut leader) = with_a_wrong_tree();
    for (id, epoch) in [(3, 2), (2, 3)] {
        rig.lost(leader.link);
        rig.elect(id);
        let (link, _) = rig.handshake(epoch);
        rig.receive(link, &Packet::bare(PacketKind::Diff, leader.last));
        rig.finish(link, epoch);
        rig.wait(100);
        leader = Leader { link, last: Zxid::begin_of(epoch) };
    }
    assert!(leader.commit(&mut rig, 1) && leader.is_left(&mut rig, &[2, 3]));
}

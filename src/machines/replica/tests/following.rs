//! Tests a follower's synchronization, especially TRUNC: what it writes to disk, and when it acknowledges.

use ringkeeper_state::mail::{Connect, Service, ToShard};
use ringkeeper_wire::base::{LinkId, SessionId, WallMs, Xid};
use ringkeeper_wire::codec::peer::{AckEpoch, Forwarded, Packet, PacketKind, Revalidated};
use ringkeeper_wire::codec::txn;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks;

use super::member_rig::{Rig, ack_epoch, kinds, opening, origin, proposal_with_digest};
use super::*;

#[test]
fn an_uncommitted_first_proposal_does_not_hide_the_commits_of_the_epoch_before() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 2);
    let (zxid, mut write) = (Zxid(ONE + 3), Vec::new());
    let header = txn::TxnHeader { session: SessionId(ONE + 1), cxid: Xid(1), zxid, time: WallMs(0) };
    txn::encode(&mut write, &header, &txn::Txn::SetData { path: "/".into(), data: None, version: 1 }, None);
    rig.receive(link, &Packet::with(PacketKind::Proposal, zxid, write.into()));
    rig.receive(link, &Packet::bare(PacketKind::Commit, zxid));
    let (link, _) = rig.reconnect(link, 2, 2);
    rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid(ONE + 3)));
    rig.finish(link, 2);
    rig.propose(link, 2 * ONE + 1);
    let (link, _) = rig.reconnect(link, 2, 3);
    rig.receive(link, &Packet::bare(PacketKind::Trunc, Zxid(ONE + 2)));
    let missing = rig.replica.missing_writes().map(|it| (it.after, it.through));
    assert_eq!((missing, rig.replica.last_durable()), (Some((Zxid(ONE + 2), Zxid(ONE + 3))), Zxid(2 * ONE + 1)));
}

#[test]
fn a_marker_may_land_after_its_lineage_was_truncated() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 2);
    rig.propose(link, ONE + 3);
    let (link, _) = rig.reconnect(link, 2, 2);
    // The idle journal writes a marker, which the slow disk does not complete yet.
    rig.landing = Some(Vec::new());
    rig.wait(100);
    rig.wait(100);
    assert_eq!(rig.landing.as_ref().map(Vec::len), Some(1));
    rig.receive(link, &Packet::bare(PacketKind::Trunc, Zxid(ONE + 2)));
    rig.receive(link, &Packet::with(PacketKind::NewLeader, Zxid(2 * ONE), Bytes::from_static(b"version=0")));
    assert_eq!(rig.sent(link), [], "the disk still has what was truncated");
    rig.land();
    assert_eq!(kinds(&rig.sent(link)), [(PacketKind::Ack, 2 * ONE)]);
    assert_eq!((rig.replica.last_durable(), rig.current_epoch()), (Zxid(ONE + 2), 2));
    // The state on disk is truncated too.
    let state = reload(&rig.disk, rig.replica.core.settings(), Zxid(ONE + 2)).unwrap();
    assert_eq!(state.sessions.len(), 2);
    rig.receive(link, &Packet::bare(PacketKind::UpToDate, Zxid::NONE));
    rig.sent(link);
    let next = Zxid(2 * ONE + 1);
    rig.propose(link, next.0);
    assert_eq!(kinds(&rig.sent(link)), [(PacketKind::Ack, next.0)]);
}

/// A member that has promised epoch 3 to server 2, and has been told to truncate at a zxid that it does not have.
fn unable_to_truncate() -> Rig {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 2, 0);
    (1..=3).for_each(|counter| rig.propose(link, 2 * ONE + counter));
    let (link, reported) = rig.reconnect(link, 2, 3);
    assert_eq!(reported, ack_epoch(2 * ONE + 3, 2));
    rig.receive(link, &Packet::bare(PacketKind::Trunc, Zxid(ONE + 7)));
    rig
}

/// If the quorum needs this member, no other leader could be elected.
#[test]
fn a_member_that_cannot_truncate_asks_the_same_leader_for_a_snapshot() {
    assert_eq!(unable_to_truncate().handshake(3).1, ack_epoch(-1, AckEpoch::PROMISED_BEFORE));
}

/// A leader must know the true last zxid of each voter whose ACKEPOCH it counts.
#[test]
fn a_member_that_cannot_truncate_keeps_its_vote_and_tells_its_lineage_in_the_next_epoch() {
    let mut rig = unable_to_truncate();
    assert!(rig.replica.member().data.may_vote);
    assert_eq!(rig.handshake(4).1, ack_epoch(2 * ONE + 3, 2));
}

/// A new snapshot lets older snapshots be purged, but undoing an unfinished synchronization needs an older snapshot.
#[test]
fn what_may_have_to_be_truncated_is_in_no_snapshot() {
    let mut rig = Rig::new(member());
    rig.elect(2);
    let (link, _) = rig.handshake(1);
    rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid::ZERO));
    for counter in 1..=1_100 {
        rig.commit(link, ONE + counter);
    }
    assert_eq!((rig.logged, rig.current_epoch()), (1_100, 0));
    assert!(rig.disk.snapshots.keys().all(|zxid| *zxid == Zxid::ZERO), "{:?}", rig.disk.snapshots.keys());
    rig.receive(link, &Packet::with(PacketKind::NewLeader, Zxid(ONE), Bytes::from_static(b"version=0")));
    assert_eq!(rig.current_epoch(), 1);
    rig.wait(10);
    assert_eq!(rig.disk.snapshots.keys().last(), Some(&Zxid(ONE + 1_100)));
}

/// The member has lost its disk, and its clock has gone back. The leader's log still has the ids that it issued
/// earlier.
#[test]
fn no_session_id_is_given_again_that_a_leader_tells_of() {
    let mut rig = Rig::new(member());
    rig.elect(2);
    let (link, _) = rig.handshake(2);
    let (given, zxid) = (SessionId(0x01ff_0000_0000_0007), Zxid(ONE + 1));
    rig.receive(link, &Packet::bare(PacketKind::Diff, zxid));
    rig.receive(link, &Packet::with(PacketKind::Proposal, zxid, opening(zxid, given)));
    rig.receive(link, &Packet::bare(PacketKind::Commit, zxid));
    rig.finish(link, 2);
    let next = asked_session(&mut rig, link);
    assert!(next > given && next.server() == 1, "{next}");
}

/// Two servers have the same `myid`. Continuing right after the other server's session id would collide with its next
/// id.
#[test]
fn a_member_does_not_fall_into_step_with_another_that_counts_with_its_byte() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 1);
    let (given, zxid) = (SessionId(0x01ff_0000_0000_0007), Zxid(ONE + 2));
    rig.receive(link, &Packet::with(PacketKind::Proposal, zxid, opening(zxid, given)));
    let next = asked_session(&mut rig, link);
    assert!(next.0 < 0x0180_0000_0000_0000 && next.server() == 1, "{next}");
}

/// The id that the member asks its leader for when a new client comes.
fn asked_session(rig: &mut Rig, link: LinkId) -> SessionId {
    rig.sent(link);
    let connect = Connect { origin: origin(1), session: SessionId::NONE, timeout_ms: 900, last_zxid_seen: Zxid::ZERO };
    rig.turn(|replica, now, out| replica.on_mail(ToReplica::Connect(connect), now, out));
    let asked = rig.sent(link);
    let requests: Vec<_> = asked.iter().filter(|packet| packet.kind == PacketKind::Request).collect();
    assert_eq!(requests.len(), 1);
    let body = requests[0].data.as_ref().unwrap();
    Forwarded::decode(body).unwrap().session
}

/// The last COMMIT was lost with the link, and nobody writes any more.
#[test]
fn what_a_leader_keeps_by_diff_is_shown_without_another_write() {
    for truncates in [false, true] {
        let mut rig = Rig::new(member());
        let link = rig.follow(2, 1, 3);
        let last = Zxid(ONE + 4);
        rig.propose(link, last.0);
        let (link, _) = rig.reconnect(link, 2, 1);
        rig.receive(link, &Packet::bare(if truncates { PacketKind::Trunc } else { PacketKind::Diff }, last));
        assert_eq!(rig.replica.last_committed(), Zxid(ONE + 3), "not before a quorum follows that leader");
        rig.finish(link, 1);
        assert_eq!((rig.replica.last_committed(), rig.replica.core.released()), (last, last));
    }
}

/// The ACK of NEWLEADER must not wait for an idle journal, because under load the journal is never idle.
#[test]
fn what_follows_a_new_leader_is_not_waited_for() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 3);
    let (link, _) = rig.reconnect(link, 2, 1);
    rig.landing = Some(Vec::new());
    rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid(ONE + 4)));
    rig.propose(link, ONE + 4);
    rig.receive(link, &Packet::with(PacketKind::NewLeader, Zxid(ONE), Bytes::from_static(b"version=0")));
    rig.propose(link, ONE + 5);
    assert_eq!(rig.sent(link), [], "the history is not on disk");
    let first = rig.landing.as_mut().unwrap().remove(0);
    rig.turn(|replica, now, out| replica.on_disk(DiskNews::Landed(first), now, out));
    assert_eq!(kinds(&rig.sent(link))[0], (PacketKind::Ack, ONE));
    assert_eq!(rig.landing.as_ref().map(Vec::len), Some(1), "and the next is on its way");
}

/// The follower was paused while another epoch than the announced one began, and its clients may have gone on
/// elsewhere.
#[test]
fn clients_wait_for_the_epoch_that_was_announced_and_no_other() {
    for (begins, served) in [(2, vec![]), (3, vec![Service::Nobody, Service::Everybody])] {
        let mut rig = Rig::new(member());
        let link = rig.follow(2, 1, 3);
        rig.mail.clear();
        rig.receive(link, &Packet::bare(PacketKind::Ping, Zxid(2 * ONE)));
        let (link, _) = rig.handshake(begins);
        rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid(ONE + 3)));
        rig.finish(link, begins);
        let services = rig.mail.iter().filter_map(|mail| match mail {
            ToShard::Serve(service) => Some(*service),
            _ => None,
        });
        assert_eq!(services.collect::<Vec<_>>(), served);
    }
}

/// The vote of server 2 for itself, in Apache's format.
fn vote(election_epoch: i64) -> Bytes {
    let (state, leader, config) = (PeerState::Looking, ServerId(2), Some(VIEW.into()));
    Notification { state, leader, zxid: Zxid::ZERO, election_epoch, peer_epoch: 0, version: 2, config }.encode()
}

/// A member that has just elected server 2, and its election link to that server.
fn after_election() -> (Rig, LinkId) {
    let mut rig = Rig::new(member());
    rig.wait(0);
    let link = rig.election_link(ServerId(2));
    rig.receive_bytes(link, &vote(1));
    while rig.dials.is_empty() {
        assert!(rig.ms < 5_000, "server 2 was not elected");
        rig.wait(10);
    }
    (rig, link)
}

#[test]
fn a_wrong_digest_from_an_apache_leader_does_not_stop_a_follower() {
    let outcome = || {
        let mut rig = Rig::new(member());
        let link = rig.follow(2, 1, 0);
        // This answer to the request for a lease shows that the leader runs Apache ZooKeeper.
        rig.receive(link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
        rig.receive(link, &proposal_with_digest(Zxid(ONE + 1), rig.replica.tree().digest() + 1));
        (kinds(&rig.sent(link)), rig.replica.service())
    };
    assert_eq!(outcome(), (vec![(PacketKind::Ack, ONE + 1)], Service::Everybody));
    assert_eq!(marks::record(Some("Apache's digest is advice"), outcome).0, (vec![], Service::Nobody));
}

/// The elected server's votes keep arriving on the old election link, but that server cannot open a new link.
#[test]
fn a_server_that_sends_but_cannot_receive_is_not_elected_again() {
    let is_elected_again = || {
        let (mut rig, link) = after_election();
        // Two probes get no answer.
        (0..50).for_each(|_| rig.wait(10));
        assert!(!rig.closed.contains(&link));
        rig.dials.clear();
        for _ in 0..100 {
            if !rig.closed.contains(&link) {
                rig.receive_bytes(link, &vote(2));
            }
            rig.wait(10);
        }
        !rig.dials.is_empty()
    };
    assert!(!is_elected_again());
    assert!(marks::record(Some("an elected server votes and answers no probe"), is_elected_again).0);
}

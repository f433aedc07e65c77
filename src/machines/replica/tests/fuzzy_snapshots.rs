//! Tests which digests the four-letter word `hash` reports after a snapshot that contains later writes.

use ringkeeper_state::mail::{Changes, SurveyKind};
use ringkeeper_state::snapshot::StreamChunks;
use ringkeeper_wire::codec::peer::{Packet, PacketKind, Revalidated};
use ringkeeper_wire::codec::txn::{self, CreateKind, DIGEST_VERSION, Txn, TxnDigest, TxnHeader};

use super::member_rig::Rig;
use super::*;

/// The snapshot contains writes up to 130, UPTODATE follows write 260, and `hash` lists every 128th write.
/// `sent` maps the true digest to the digest that the leader sends. Returns the listed writes.
fn listed_writes(sent: fn(i64) -> Option<i64>) -> Vec<i64> {
    let (mut leader, begin) = (replica().core, Zxid::begin_of(1));
    let (mut snapshot, mut proposals, mut digests) = (Vec::new(), Vec::new(), Vec::new());
    for counter in 1..=384 {
        let zxid = Zxid(begin.0 + counter);
        let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid, time: WallMs(0) };
        let (kind, path) = (CreateKind::Plain { two: false, ephemeral: false }, format!("/{counter}").into());
        let create = Txn::Create { kind, path, data: None, acl: vec![].into(), parent_cversion: counter as i32 };
        leader.apply_unlogged(&header, &create, &mut Changes::new()).unwrap();
        digests.push((zxid, leader.tree().digest()));
        let digest = sent(leader.tree().digest()).map(|tree| TxnDigest { version: DIGEST_VERSION, tree });
        let mut bytes = Vec::new();
        txn::encode(&mut bytes, &header, &create, digest);
        proposals.push(Packet::with(PacketKind::Proposal, zxid, bytes.into()));
        if counter == 130 {
            snapshot.extend(StreamChunks::new(leader.tree(), leader.session_table().iter()));
        }
    }
    let mut rig = Rig::new(member());
    rig.elect(2);
    let (link, _) = rig.handshake(1);
    rig.receive(link, &Packet::bare(PacketKind::Snap, Zxid(begin.0 + 120)));
    snapshot.iter().for_each(|bytes| rig.receive_bytes(link, bytes));
    for proposal in &proposals[120..] {
        rig.receive(link, proposal);
        rig.receive(link, &Packet::bare(PacketKind::Commit, proposal.zxid));
        if proposal.zxid.counter() == 260 {
            rig.receive(link, &Packet::with(PacketKind::NewLeader, begin, Bytes::from_static(b"version=0")));
            rig.receive(link, &Packet::bare(PacketKind::UpToDate, Zxid::NONE));
            // Only Apache sends fuzzy snapshots, and it answers a lease request like this.
            rig.receive(link, &Revalidated { session: SessionId::NONE, valid: false }.packet());
        }
    }
    let listed = rig.replica.core.report(SurveyKind::Metrics, at(0)).digests;
    assert!(listed.iter().all(|entry| digests.contains(entry)), "a digest is wrong: {listed:?}");
    listed.iter().map(|(zxid, _)| zxid.0 - begin.0).collect()
}

#[test]
fn hash_lists_no_digest_of_a_fuzzy_tree() {
    assert_eq!(listed_writes(Some), [256, 384]);
}

#[test]
fn hash_resumes_even_if_no_digest_ever_matches() {
    assert_eq!(listed_writes(|_| None), [384]);
    assert_eq!(listed_writes(|digest| Some(digest + 1)), [384]);
}

//! Broadcast (Zab phase 3): proposals go out, acknowledgements come in, and commits follow in order.
//!
//! A reconfiguration proposes the next view, whose version is the zxid of that proposal.

use bytes::Bytes;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{LinkId, Zxid};
use ringkeeper_wire::codec::Chunks;
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

use super::{Leader, LeaderEffect, Outstanding};
use crate::learners::LinkStage;

impl Leader {
    /// Sends the records to all learners, in one piece. Their zxids must be the next ones of the epoch. The caller logs
    /// the records on this server, and reports that with [`Leader::on_own_durable`].
    pub fn propose(&mut self, records: impl IntoIterator<Item = (Zxid, Bytes)>, out: &mut Vec<LeaderEffect>) {
        assert!(self.is_established(), "nothing is proposed before the epoch is established");
        let first = self.outstanding.len();
        for (zxid, record) in records {
            assert!(self.last_proposed.is_right_before(zxid), "{zxid} does not follow {}", self.last_proposed);
            self.last_proposed = zxid;
            self.outstanding.push_back(Outstanding { zxid, record });
        }
        let packets = encode(&mut self.packets, PacketKind::Proposal, self.outstanding.range(first..));
        self.learners.broadcast_with(out, |link| (!link.role.observes()).then(|| packets.clone()));
    }

    /// Our own disk has everything up to `durable`: that is this server's acknowledgement.
    pub fn on_own_durable(&mut self, durable: &Durable, out: &mut Vec<LeaderEffect>) {
        self.own_durable_zxid = self.own_durable_zxid.max(durable.through());
        self.commit(out);
        self.ask_oracle_if_waiting(out);
    }

    /// Adds a learner to the broadcast. The caller has queued all commits up to `committed` and all proposals up to
    /// `proposed` for it. This queues the later outstanding proposals, then NEWLEADER with the view's text `config`
    /// (ZK: Leader.startForwarding).
    pub fn follow(&mut self, link: LinkId, committed: Zxid, proposed: Zxid, config: &str, out: &mut Vec<LeaderEffect>) {
        let Some(learner) = self.learners.get_mut(link) else { return };
        learner.synced_through = committed;
        // `held_requests_zxid` is `Some` if the learner kept its clients while it reconnected. Any proposal so far may
        // be a request of theirs, and the learner must see it before resending requests. So update the zxid.
        learner.held_requests_zxid = learner.held_requests_zxid.and(Some(self.last_proposed));
        learner.stage = LinkStage::Syncing;
        if !learner.role.observes() {
            let missing: Vec<Bytes> = self
                .outstanding
                .iter()
                .filter(|proposal| proposal.zxid > proposed)
                .map(|proposal| Packet::with(PacketKind::Proposal, proposal.zxid, proposal.record.clone()).to_bytes())
                .collect();
            for packet in missing {
                self.learners.feed(link, packet, out);
            }
        }
        let config = Bytes::copy_from_slice(config.as_bytes());
        let epoch = self.epoch_zxid();
        self.learners.send(link, &Packet::with(PacketKind::NewLeader, epoch, config), out);
    }

    /// Commits the proposals that a quorum has acknowledged, oldest first, and answers the syncs that waited for them.
    pub fn commit(&mut self, out: &mut Vec<LeaderEffect>) {
        debug_assert_eq!(self.last_proposed.0 - self.last_committed.0, self.outstanding.len() as i64);
        debug_assert!(self.outstanding.back().is_none_or(|newest| newest.zxid == self.last_proposed));
        if !self.is_established() {
            return;
        }
        // The highest zxid that may commit. After a reconfiguration, none may until a quorum has activated the new
        // view.
        let committable_zxid =
            if self.outstanding.is_empty() || self.awaits_activation() { Zxid::ZERO } else { self.quorum_acked_zxid() };
        // `count` is the number of acknowledged proposals that precede any reconfiguration.
        let reconfig_zxid = self.views.next.as_ref().map(|next| Zxid(next.version));
        let acked_count = self.outstanding.partition_point(|next| next.zxid <= committable_zxid);
        let count = reconfig_zxid
            .and_then(|reconfig_zxid| self.outstanding.range(..acked_count).position(|it| it.zxid == reconfig_zxid))
            .unwrap_or(acked_count);
        self.send_commits(count, out);
        for Outstanding { zxid, record } in self.outstanding.drain(..count) {
            self.last_committed = zxid;
            out.push(LeaderEffect::Commit { zxid, record });
        }
        // If an acknowledged proposal is still outstanding here, it is the reconfiguration, which is committed
        // separately.
        if let Some(proposal) = self.outstanding.pop_front_if(|next| next.zxid <= committable_zxid) {
            self.last_committed = proposal.zxid;
            return self.commit_view(proposal, out);
        }
        if count > 0 {
            // Start sending the snapshots that waited for their contents to be committed.
            self.learners.start_committed_snapshots(self.last_committed, out);
        }
        self.answer_syncs(out);
    }

    /// The highest zxid that a quorum has on disk. An ACK covers all earlier proposals, because links keep their order
    /// and a learner acknowledges only what is durable.
    fn quorum_acked_zxid(&self) -> Zxid {
        // With two voters of which one is gone, the oracle (`oraclePath`) can let this server commit alone.
        if let Some(through) = self.oracle.permitted_zxid() {
            return through;
        }
        let followers = self.learners.iter().filter(|(_, link)| link.role.votes() && link.stage >= LinkStage::Acked);
        let mut acks: Vec<(Zxid, _)> = followers.map(|(_, link)| (link.acked, link.server)).collect();
        acks.push((self.own_durable_zxid, self.me));
        acks.sort_unstable();
        // Each server from index `from` on has at least the zxid at `from`. Find the highest index at which those
        // servers are a quorum. For example, three voters with ACKs 5, 7 and 9 give 7.
        let is_quorum_from =
            |from: &usize| self.views.has_quorum_of(|id| acks[*from..].iter().any(|(_, server)| *server == id));
        (0..acks.len()).rev().find(is_quorum_from).map_or(Zxid::ZERO, |from| acks[from].0)
    }

    /// Sends COMMIT or INFORM for the first `count` outstanding proposals: in one buffer, if every learner allows that.
    fn send_commits(&mut self, count: usize, out: &mut Vec<LeaderEffect>) {
        let mut from = 0;
        while from < count {
            let zxid = self.outstanding[from].zxid;
            let can_batch = self.learners.iter().all(|(_, link)| link.accepts_commit_batch(zxid));
            let to = if can_batch { count } else { from + 1 };
            let (mut commit, mut inform) = (None, None);
            let mut packets = |kind| encode(&mut self.packets, kind, self.outstanding.range(from..to));
            self.learners.broadcast_with(out, |link| {
                let packets = match link.role.observes() {
                    // The learner's synchronization already contained this commit.
                    _ if zxid <= link.synced_through => return None,
                    true => inform.get_or_insert_with(|| packets(PacketKind::Inform)),
                    false => commit.get_or_insert_with(|| packets(PacketKind::Commit)),
                };
                // `None` if the commit must wait behind the answer to one of this learner's syncs.
                link.syncs.pass_or_hold_commit(zxid, packets.clone())
            });
            from = to;
        }
    }
}

/// One packet of this kind for each proposal.
#[inline(always)]
fn encode<'a>(
    chunks: &mut Chunks,
    kind: PacketKind,
    proposals: impl ExactSizeIterator<Item = &'a Outstanding> + Clone,
) -> Bytes {
    chunks.bytes(|out| {
        if kind == PacketKind::Commit {
            out.reserve(proposals.len() * Packet::BARE_BYTES);
            for proposal in proposals {
                out.extend_from_slice(&Packet::bare_record(PacketKind::Commit, proposal.zxid));
            }
        } else {
            out.reserve(proposals.clone().map(|it| Packet::BARE_BYTES + it.record.len()).sum());
            proposals.for_each(|it| Packet::write(out, kind, it.zxid, Some(&[&it.record]), None));
        }
    })
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Instant;
    use ringkeeper_wire::codec::peer_stream::PacketStream;

    use super::*;
    use crate::MasterEffect;
    use crate::leader::tests::{FROM, ack_epoch, elected, leader_of, learner_info};

    const LINK: LinkId = LinkId(1);
    const EPOCH: i64 = 1 << 32;

    /// Server 1 of three, leading epoch 1 with server 2 behind `LINK`.
    fn established() -> Leader {
        let (now, mut out) = (Instant(0), Vec::new());
        let mut leader = leader_of(elected(1, &[2]), &[1, 2, 3]);
        leader.on_link(LINK, FROM, now, &mut out);
        receive(&mut leader, &learner_info(PacketKind::FollowerInfo, 2, 0));
        leader.on_promised(now, &mut out);
        receive(&mut leader, &ack_epoch(Zxid::ZERO));
        leader.on_adopted(now, &mut out);
        leader.follow(LINK, Zxid::ZERO, Zxid::ZERO, "", &mut out);
        receive(&mut leader, &Packet::bare(PacketKind::Ack, Zxid(EPOCH)));
        assert!(leader.is_established());
        leader
    }

    /// The kinds and zxids of what the learner is sent when the leader receives `packet`.
    fn receive(leader: &mut Leader, packet: &Packet) -> Vec<(PacketKind, i64)> {
        let mut out = Vec::new();
        leader.on_bytes(LINK, &packet.to_bytes(), Instant(0), &mut out);
        leader.commit(&mut out);
        let mut stream = PacketStream::default();
        for effect in out {
            if let LeaderEffect::Learner(MasterEffect::Send { bytes, .. }) = effect {
                stream.push(&bytes);
            }
        }
        std::iter::from_fn(|| stream.next(1 << 20).unwrap()).map(|packet| (packet.kind, packet.zxid.0)).collect()
    }

    #[test]
    fn of_a_run_of_commits_a_learner_gets_those_that_it_lacks() {
        for had in 0..=3 {
            let (mut leader, mut out) = (established(), Vec::new());
            leader.learners.get_mut(LINK).unwrap().synced_through = Zxid(EPOCH + had);
            leader.propose((1..=3).map(|count| (Zxid(EPOCH + count), Bytes::from_static(b"record"))), &mut out);
            leader.on_own_durable(&Durable::of(Zxid(EPOCH + 3)), &mut out);
            let due: Vec<_> = (had + 1..=3).map(|count| (PacketKind::Commit, EPOCH + count)).collect();
            assert_eq!(receive(&mut leader, &Packet::bare(PacketKind::Ack, Zxid(EPOCH + 3))), due);
        }
    }

    /// One acknowledgement may commit much at once; a client that wrote, synced and wrote is answered in that order.
    #[test]
    fn a_sync_is_answered_between_the_commits_around_it() {
        let mut leader = established();
        let mut out = Vec::new();
        leader.propose([(Zxid(EPOCH + 1), Bytes::from_static(b"one"))], &mut out);
        leader.sync(LINK, &mut out);
        leader.propose([(Zxid(EPOCH + 2), Bytes::from_static(b"two"))], &mut out);
        leader.on_own_durable(&Durable::of(Zxid(EPOCH + 2)), &mut out);
        let sent = receive(&mut leader, &Packet::bare(PacketKind::Ack, Zxid(EPOCH + 2)));
        let due = [(PacketKind::Commit, EPOCH + 1), (PacketKind::Sync, 0), (PacketKind::Commit, EPOCH + 2)];
        assert_eq!(sent, due);
    }
}

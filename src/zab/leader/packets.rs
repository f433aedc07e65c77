//! Dispatches the packets of learners, and detects overdue acknowledgements.

use std::net::IpAddr;

use ringkeeper_wire::base::{Instant, LinkId, Zxid};
use ringkeeper_wire::codec::lease::{RequestTerms, TREE_COMPARED};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};
use ringkeeper_wire::codec::succession;
use ringkeeper_wire::codec::touches::{TOUCHES, Touches};
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::learners::{LearnerFault, LinkStage};

impl Leader {
    /// A learner connected.
    pub fn on_link(&mut self, link: LinkId, from: IpAddr, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.add(link, from, now, out);
    }

    /// Handles bytes from a learner. Bad input closes only its own link.
    ///
    /// ACKs take effect in [`Leader::commit`], which the caller calls after it has carried out all effects of these
    /// bytes. Otherwise a sync that came in the same read would find nothing to wait for, and be answered before the
    /// commit.
    pub fn on_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant, out: &mut Vec<LeaderEffect>) {
        self.summaries.clear();
        self.learners.receive(link, bytes, now);
        while let Some(packet) = self.learners.next_packet(link, out) {
            if let Err(fault) = self.on_packet(link, packet, now, out) {
                self.learners.drop_for_fault(link, fault, out);
            }
        }
    }

    fn on_packet(
        &mut self,
        link: LinkId,
        packet: Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), LearnerFault> {
        let epoch_zxid = self.epoch_zxid();
        let is_unsent = |zxid: Zxid| zxid > self.last_proposed && zxid > epoch_zxid;
        let Some(learner) = self.learners.get_mut(link) else { return Ok(()) };
        learner.stage.check_packet_allowed(packet.kind)?;
        match packet.kind {
            PacketKind::FollowerInfo | PacketKind::ObserverInfo => return self.on_info(link, &packet, now, out),
            PacketKind::AckEpoch => return self.on_ack_epoch(link, &packet, now, out),
            PacketKind::Ack if is_unsent(packet.zxid) => return Err(LearnerFault::AckAhead),
            // The ACK of NEWLEADER. NEWLEADER is queued behind the synchronization data (the backlog). If that is still
            // being sent, the learner cannot have received NEWLEADER.
            PacketKind::Ack if learner.stage == LinkStage::Syncing && packet.zxid == epoch_zxid => {
                if learner.has_backlog() {
                    return Err(LearnerFault::EarlyNewLeaderAck);
                }
                if self.learners.on_new_leader_ack(link, out) {
                    self.on_new_leader_ack(now, out);
                }
                return Ok(());
            }
            // The ACK of a proposal (some versions of ZooKeeper send it before that of NEWLEADER), or of UPTODATE.
            PacketKind::Ack => {
                learner.acked = learner.acked.max(packet.zxid);
                // A ringkeeper learner identifies itself by these bytes in its ACK of UPTODATE.
                learner.takes_extensions |= packet.data.as_deref() == Some(succession::MARK);
                if learner.stage == LinkStage::Live {
                    // Also consume the ACKs that directly follow in the input.
                    let highest = learner.take_acks();
                    if is_unsent(highest) {
                        return Err(LearnerFault::AckAhead);
                    }
                    learner.acked = learner.acked.max(highest);
                    learner.ack_timer.on_ack(learner.acked, now);
                }
                return Ok(());
            }
            // The learner agrees to lead next, in a handover.
            succession::PREPARE if learner.stage == LinkStage::Live => {
                out.push(LeaderEffect::Prepared { successor: learner.server });
            }
            // Every learner answers, but only a voter could take over with a better tree.
            TREE_COMPARED => {
                let (voter, answer) = (learner.server, packet.data.unwrap_or_default());
                out.extend(learner.role.votes().then_some(LeaderEffect::TreeCompared { voter, answer }));
                return Ok(());
            }
            // The learner's table of each session's last activity.
            TOUCHES if learner.stage == LinkStage::Live => {
                let summary = Touches::decode(packet.data.as_deref().unwrap_or_default())?;
                learner.takes_relays |=
                    summary.end.is_some() && (learner.role.votes() || mark("a later voter gets relays"));
                if self.views.lists(learner.server) {
                    self.summaries.push((learner.server, summary));
                }
            }
            // Pings from before the epoch was established carry a zxid of an earlier one. They are not counted, because
            // not every learner answers them.
            PacketKind::Ping if packet.zxid >= epoch_zxid && learner.stage == LinkStage::Live => {
                learner.rounds_answered += 1;
                learner.ping_timer.on_pong(learner.rounds_answered, now);
                self.renew_lease();
            }
            // A lease request is a REVALIDATE with extra fields. If it comes from an Apache server, that
            // server is an observer master that only forwards an observer's request. It gets no lease.
            PacketKind::Revalidate if learner.takes_extensions => {
                if let Some(terms) = packet.data.as_deref().and_then(RequestTerms::decode) {
                    self.grant_lease(link, terms, now, out);
                    return Ok(());
                }
            }
            _ => {}
        }
        self.learners.on_packet(link, packet, out)
    }

    /// Retries the learners that had to wait, in this order:
    ///
    /// 1. Learners whose server id was still in use by an older link.
    /// 2. Learners that had to pause between two synchronizations.
    /// 3. Learners whose LEADERINFO waits for our slow disk.
    /// 4. Learners whose UPTODATE waits for a commit.
    pub(super) fn retry_waiting_learners(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        for (link, packet) in self.learners.pending_id_claims() {
            if let Err(fault) = self.on_info(link, &packet, now, out) {
                self.learners.drop_for_fault(link, fault, out);
            }
        }
        for link in self.learners.take_due_syncs() {
            self.synchronize(link, out);
        }
        self.send_leader_info_if_disk_slow(now, out);
        if self.is_established() && self.views.next.is_none() {
            self.send_pending_up_to_date(out);
        }
    }

    /// Whether a proposal has waited for this server's own disk for syncLimit. The followers would commit without it,
    /// and all that they commit would pile up here in memory.
    pub(super) fn is_own_disk_stalled(&mut self) -> bool {
        let now = self.learners.now();
        // The epoch's first zxid has no transaction, so there is nothing to wait for.
        let is_behind = self.last_proposed > self.own_durable_zxid && self.last_proposed != self.epoch_zxid();
        self.awaited_own_ack = match self.awaited_own_ack {
            Some((zxid, since)) if zxid > self.own_durable_zxid => Some((zxid, since)),
            _ => is_behind.then_some((self.last_proposed, now)),
        };
        self.awaited_own_ack.is_some_and(|(_, since)| now.millis_since(since) > self.learners.timing().sync_ms)
    }

    /// Drops the followers that have left a proposal unacknowledged for syncLimit, even if others have committed it.
    pub(super) fn drop_lagging_followers(&mut self, out: &mut Vec<LeaderEffect>) {
        let (now, sync_ms) = (self.learners.now(), self.learners.timing().sync_ms);
        let mut lagging = Vec::new();
        for (link, learner) in self.learners.iter_mut() {
            if learner.stage != LinkStage::Live || learner.role.observes() {
                continue;
            }
            // Only one proposal is timed for each follower. When it is acknowledged, timing restarts with the newest
            // proposal.
            let unacked = Some(self.last_proposed)
                .filter(|last| *last > learner.acked.max(learner.synced_through) && last.counter() > 0);
            learner.awaited_ack = match (learner.awaited_ack, unacked) {
                (Some((zxid, since)), Some(_)) if zxid > learner.acked => {
                    if now.millis_since(since) > sync_ms {
                        lagging.push(link);
                    }
                    Some((zxid, since))
                }
                (_, unacked) => unacked.map(|zxid| (zxid, now)),
            };
        }
        for link in lagging {
            self.learners.drop_for_fault(link, LearnerFault::AckTimeout, out);
        }
    }
}

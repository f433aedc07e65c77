//! Packets of learners, and acknowledgements that are overdue.

use std::net::IpAddr;

use ringkeeper_wire::base::{Instant, LinkId};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::peer::{Packet, PacketKind};
use ringkeeper_wire::codec::succession;

use super::{Leader, LeaderEffect, Stage};
use crate::learners::LinkStage;

impl Leader {
    /// A learner connected.
    pub fn on_link(&mut self, link: LinkId, from: IpAddr, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.add(link, from, now, out);
    }

    /// Bytes of a learner. Whatever is wrong with them costs its own link only.
    ///
    /// What it acknowledges counts with [`Leader::commit`], to be called once everything else it said is carried out: a
    /// sync that came in the same piece would otherwise find nothing to wait for, and be answered in front of the commit.
    pub fn on_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.receive(link, bytes, now);
        while let Some(packet) = self.learners.next_packet(link, out) {
            if let Err(fault) = self.on_packet(link, packet, now, out) {
                self.learners.drop_link(link, fault, out);
            }
        }
    }

    fn on_packet(
        &mut self,
        link: LinkId,
        packet: Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), &'static str> {
        let epoch_zxid = self.epoch_zxid();
        let Some(state) = self.learners.get_mut(link) else { return Ok(()) };
        state.stage.admits(packet.kind)?;
        match packet.kind {
            PacketKind::FollowerInfo | PacketKind::ObserverInfo => return self.on_info(link, &packet, now, out),
            PacketKind::AckEpoch => return self.on_ack_epoch(link, &packet, now, out),
            PacketKind::Ack if packet.zxid > self.last_proposed.max(epoch_zxid) => {
                return Err("it acknowledges what was never proposed");
            }
            PacketKind::Ack if state.stage == LinkStage::Syncing && packet.zxid == epoch_zxid => {
                if state.is_held() {
                    return Err("it acknowledges NEWLEADER, which it has not been sent");
                }
                state.stage = LinkStage::Acked;
                self.on_new_leader_ack(now, out);
                return Ok(());
            }
            // The ACK of a proposal (some versions of ZooKeeper send it before that of NEWLEADER), or of UPTODATE.
            PacketKind::Ack => {
                state.acked = state.acked.max(packet.zxid);
                state.is_ours |= packet.data.as_deref() == Some(succession::MARK);
            }
            succession::PREPARE if state.stage == LinkStage::Live => {
                out.push(LeaderEffect::Prepared { successor: state.server });
            }
            // Pings from before the epoch was established name a zxid of an earlier one, and are not answered by everybody.
            PacketKind::Ping if packet.zxid >= epoch_zxid && state.stage == LinkStage::Live => {
                state.rounds_answered += 1;
                self.renew();
            }
            // Apache's observer masters pass such a question on as it is.
            PacketKind::Revalidate if state.is_ours => {
                if let Some(terms) = packet.data.as_deref().and_then(Terms::of_question) {
                    self.grant(link, terms, now, out);
                    return Ok(());
                }
            }
            _ => {}
        }
        self.learners.on_packet(link, packet, out)
    }

    /// Decides about links that claim the id of another link, if that is possible by now.
    pub(super) fn hear_claims(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        for (link, packet) in self.learners.claims() {
            if let Err(fault) = self.on_info(link, &packet, now, out) {
                self.learners.drop_link(link, fault, out);
            }
        }
        for link in self.learners.rested() {
            self.synchronize(link, out);
        }
    }

    /// Whether this server's own disk has written nothing for syncLimit, though proposals wait for it. The followers would go
    /// on without it, and everything they commit would wait here in memory.
    pub(super) fn is_in_debt(&mut self) -> bool {
        let now = self.learners.now();
        let owes = self.last_proposed > self.own_durable && self.last_proposed != self.epoch_zxid();
        self.own_debt = match self.own_debt {
            Some(debt) if debt.0 > self.own_durable => Some(debt),
            _ => owes.then_some((self.last_proposed, now)),
        };
        self.own_debt.is_some_and(|(_, since)| now.millis_since(since) > self.learners.timing().sync_ms)
    }

    /// Closes the links of followers that have not acknowledged a proposal for syncLimit, be it committed by others or not.
    pub(super) fn drop_debtors(&mut self, out: &mut Vec<LeaderEffect>) {
        let (now, sync_ms) = (self.learners.now(), self.learners.timing().sync_ms);
        let mut debtors = Vec::new();
        for (link, state) in self.learners.iter_mut() {
            if state.stage != LinkStage::Live || state.observes {
                continue;
            }
            let owes =
                Some(self.last_proposed).filter(|last| *last > state.acked.max(state.after) && last.counter() > 0);
            state.owes = match (state.owes, owes) {
                (Some((zxid, since)), Some(_)) if zxid > state.acked => {
                    if now.millis_since(since) > sync_ms {
                        debtors.push(link);
                    }
                    Some((zxid, since))
                }
                (_, owes) => owes.map(|zxid| (zxid, now)),
            };
        }
        for link in debtors {
            self.learners.drop_link(link, "it acknowledged nothing for syncLimit", out);
        }
    }

    pub(super) fn has_decided(&self) -> bool {
        self.stage > Stage::Promising
    }
}

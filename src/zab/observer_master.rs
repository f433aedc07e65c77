//! The observer master: a follower that feeds observers in the leader's place, so that the leader need not feed them
//! all.
//!
//! It decides nothing: the epoch is that of its own leader, and it passes on only what is committed. An observer sends
//! OBSERVERINFO, is told the epoch, is synchronized from this follower's log, and then gets INFORMs. The backlog
//! behind a synchronization is bounded (`observerMaster.sizeLimit`); an observer that exceeds it is dropped and
//! reconnects.
//!
//! ```text
//!   leader --PROPOSAL, COMMIT--> follower --INFORM--> observers
//!          <--REQUEST, REVALIDATE, pings' sessions--
//! ```
//!
//! An observer may come from another follower that is a little ahead of this one. Apache truncates the observer's
//! log. Here it waits until this follower has caught up, because its clients have seen what would be truncated.
//!
//! Source: ZK: ObserverMaster (spec: quorum 13).

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::lease::{AnswerTerms, RequestTerms};
use ringkeeper_wire::codec::peer::{AckEpoch, Activate, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind};
use ringkeeper_wire::codec::txn;

use crate::learners::{LearnerFault, LearnerLimits, LearnerRole, Learners, LinkStage, MasterEffect};
use crate::view::View;

const EXPIRIES_MAX: usize = 16_384;

/// Exists for as long as this server follows one leader. It runs on the replication core.
#[derive(Debug)]
pub struct ObserverMaster {
    /// The active list of servers. An observer with a newer list is refused.
    view: Arc<View>,
    /// The epoch of this server's leader. Never changes.
    epoch: Epoch,
    /// The observers' links. None of them votes.
    learners: Learners,
    /// The last commit that was passed on. Observers are sent nothing newer.
    last_committed: Zxid,
    /// When the next round of pings is due.
    next_ping: Instant,
    /// The commits that expired a session and may still be in an observer's send queue, oldest first. At most
    /// `EXPIRIES_MAX`. A lease bypasses that queue, so it must list these sessions, or the observer would keep serving
    /// them.
    expiries: Vec<(Zxid, SessionId)>,
}

impl ObserverMaster {
    /// For a synchronized follower in `epoch`. `last_committed` is the last commit that its own clients can see.
    pub fn new(
        view: Arc<View>,
        limits: LearnerLimits,
        epoch: i64,
        last_committed: Zxid,
        now: Instant,
    ) -> ObserverMaster {
        ObserverMaster {
            view,
            epoch: Epoch(epoch),
            learners: Learners::new(limits, now),
            last_committed,
            next_ping: now,
            expiries: Vec::new(),
        }
    }

    pub fn learners(&self) -> &Learners {
        &self.learners
    }

    pub fn learners_mut(&mut self) -> &mut Learners {
        &mut self.learners
    }

    pub fn last_committed(&self) -> Zxid {
        self.last_committed
    }

    /// An observer connected.
    pub fn on_link(&mut self, link: LinkId, from: IpAddr, now: Instant, out: &mut Vec<MasterEffect>) {
        self.learners.add(link, from, now, out);
    }

    /// Handles bytes from an observer. Bad input closes only its own link.
    pub fn on_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant, out: &mut Vec<MasterEffect>) {
        self.learners.receive(link, bytes, now);
        while let Some(packet) = self.learners.next_packet(link, out) {
            if let Err(fault) = self.on_packet(link, packet, out) {
                self.learners.drop_for_fault(link, fault, out);
            }
        }
    }

    fn on_packet(&mut self, link: LinkId, packet: Packet, out: &mut Vec<MasterEffect>) -> Result<(), LearnerFault> {
        let epoch_zxid = self.epoch.begin();
        let Some(learner) = self.learners.get_mut(link) else { return Ok(()) };
        learner.stage.check_packet_allowed(packet.kind)?;
        match packet.kind {
            PacketKind::FollowerInfo => return Err(LearnerFault::NotAnObserver),
            PacketKind::ObserverInfo => return self.on_info(link, &packet, out),
            PacketKind::AckEpoch => {
                AckEpoch::decode(packet.data.as_deref().unwrap_or_default())?;
                learner.last_zxid = packet.zxid;
                learner.stage = LinkStage::Promised;
                self.synchronize(link, out);
                return Ok(());
            }
            // An observer acknowledges only NEWLEADER and UPTODATE, and those ACKs have counter 0.
            PacketKind::Ack if packet.zxid.counter() != 0 => return Err(LearnerFault::ObserverAck),
            PacketKind::Ack if learner.stage == LinkStage::Syncing && packet.zxid == epoch_zxid => {
                if learner.has_backlog() {
                    return Err(LearnerFault::EarlyNewLeaderAck);
                }
                // The leader is already established, so UPTODATE need not wait for a quorum.
                if self.learners.on_new_leader_ack(link, out) {
                    self.learners.send_up_to_date(link, out);
                }
            }
            // A request for a lease is noted, and then forwarded like any other REVALIDATE.
            PacketKind::Revalidate => {
                if let Some(terms) = packet.data.as_deref().and_then(RequestTerms::decode) {
                    self.learners.on_lease_request(link, terms);
                }
            }
            _ => {}
        }
        self.learners.on_packet(link, packet, out)
    }

    fn on_info(&mut self, link: LinkId, packet: &Packet, out: &mut Vec<MasterEffect>) -> Result<(), LearnerFault> {
        let info = LearnerInfo::decode(packet.data.as_deref())?.ok_or(LearnerFault::NoServerId)?;
        self.learners.check_identity(packet, Some(self.last_committed))?;
        if info.config_version > self.view.version {
            return Err(LearnerFault::ViewNewerThanMaster);
        }
        if info.protocol_version < PROTOCOL_VERSION {
            return Err(LearnerFault::ProtocolTooOld);
        }
        let is_listed = self.view.members.contains_key(&info.server);
        // If another link has the same server id, `on_tick` retries this packet until one of the links wins.
        if !self.learners.try_claim_id(link, info.server, packet, out)? {
            return Ok(());
        }
        self.learners.identify(link, info.server, LearnerRole::Observer { is_listed })?;
        self.learners.send_leader_info(link, self.epoch, out);
        Ok(())
    }

    /// Synchronizes the observer as soon as this server has everything that the observer has.
    fn synchronize(&mut self, link: LinkId, out: &mut Vec<MasterEffect>) {
        let Some(learner) = self.learners.get(link) else { return };
        let (server, peer) = (learner.server, learner.last_zxid);
        // Wait only for transactions of the current epoch, which this server is sure to receive too.
        let is_ahead = peer > self.last_committed && Epoch::of(peer) == self.epoch;
        if !is_ahead && self.learners.may_begin_sync(link) {
            out.push(MasterEffect::Sync { link, server, peer });
        }
    }

    /// Adds an observer to the broadcast. The caller has queued everything up to `committed` for it. This queues
    /// NEWLEADER with the view's text `config`; an INFORM follows for each later commit.
    pub fn follow(&mut self, link: LinkId, committed: Zxid, config: &str, out: &mut Vec<MasterEffect>) {
        let Some(learner) = self.learners.get_mut(link) else { return };
        learner.synced_through = committed;
        learner.stage = LinkStage::Syncing;
        let config = Bytes::copy_from_slice(config.as_bytes());
        self.learners.send(link, &Packet::with(PacketKind::NewLeader, self.epoch.begin(), config), out);
    }

    /// Sets the active view.
    pub fn set_view(&mut self, view: Arc<View>) {
        self.view = view;
    }

    /// Passes on a commit of the leader. For a reconfiguration, `designated` is the leader of the new view.
    pub fn on_commit(&mut self, zxid: Zxid, record: &Bytes, designated: Option<ServerId>, out: &mut Vec<MasterEffect>) {
        self.last_committed = zxid;
        if self.expiries.len() == EXPIRIES_MAX {
            // After a flush, no lease can overtake these commits, so they can be forgotten.
            self.learners.flush(out);
            self.expiries.clear();
        }
        self.expiries.extend(txn::expired_session(record).map(|session| (zxid, session)));
        let mut inform: Option<Bytes> = None;
        self.learners.broadcast_with(out, |link| {
            let packet = || match designated {
                Some(designated) => Activate::packet(zxid, designated, Some(record)).to_bytes(),
                None => Packet::with(PacketKind::Inform, zxid, record.clone()).to_bytes(),
            };
            (zxid > link.synced_through).then(|| inform.get_or_insert_with(packet).clone())
        });
        // Start the snapshots that waited for this commit, and retry the observers that were ahead.
        self.learners.start_committed_snapshots(zxid, out);
        for link in self.learners.links_where(|it| it.stage == LinkStage::Promised) {
            self.synchronize(link, out);
        }
    }

    /// Answers an observer's lease request, ahead of the data in its send queue. This server cannot grant leases
    /// itself. It has asked the leader after the observer's request arrived, and `terms` is the leader's answer.
    ///
    /// `expiring` has the sessions that the leader is expiring. `None` means that there are some, but the leader could
    /// not list them.
    pub fn grant(
        &mut self,
        link: LinkId,
        terms: AnswerTerms,
        expiring: Option<&[SessionId]>,
        out: &mut Vec<MasterEffect>,
    ) {
        if !self.learners.has(link) {
            return;
        }
        // The lease must list the `expiring` sessions, and those whose expiry is still queued here. If
        // the list is unknown or too long, the lease only has the flag `is_behind_expiry`, and extends no session.
        // `queue_lag_ms` backdates the lease if the queue lags by more than syncLimit.
        let (sent_through, queue_lag_ms) = self.learners.prepare_lease_bypass(link, self.last_committed);
        let queued_expiries = &self.expiries[self.expiries.partition_point(|(zxid, _)| *zxid <= sent_through)..];
        let listable = expiring
            .filter(|sessions| self.learners.may_list_expiries(link, queued_expiries.len() + sessions.len(), out));
        let listed_sessions = listable
            .into_iter()
            .flat_map(|sessions| queued_expiries.iter().map(|it| it.1).chain(sessions.iter().copied()));
        let is_behind_expiry = expiring.is_none_or(|sessions| !sessions.is_empty()) || !queued_expiries.is_empty();
        let terms = AnswerTerms { is_behind_expiry, age_ms: terms.age_ms.max(queue_lag_ms), ..terms };
        out.push(MasterEffect::Send { link, bytes: terms.packet(listed_sessions).to_bytes() });
    }

    /// A `sync` of this observer is answered: everything committed before it has been queued.
    pub fn synced(&mut self, link: LinkId, out: &mut Vec<MasterEffect>) {
        self.learners.send(link, &Packet::bare(PacketKind::Sync, Zxid::ZERO), out);
    }

    /// Sends pings, and drops silent observers.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<MasterEffect>) {
        self.learners.drop_silent(now, out);
        for (link, packet) in self.learners.pending_id_claims() {
            if let Err(fault) = self.on_info(link, &packet, out) {
                self.learners.drop_for_fault(link, fault, out);
            }
        }
        for link in self.learners.take_due_syncs() {
            self.synchronize(link, out);
        }
        if now >= self.next_ping {
            // Counted from the time at which this round was due, so that late ticks do not add up.
            self.next_ping = self.next_ping.plus_ms(self.learners.timing().ping_ms).max(now);
            self.learners.ping(self.last_committed, out);
        }
    }
}

//! Discovery and synchronization (Zab phases 1 and 2): the leader chooses the epoch, collects promises, and
//! synchronizes a quorum with its log.

use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::identity::{HOLDS_CLIENTS, IdentityTrailer};
use ringkeeper_wire::codec::peer::{AckEpoch, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind};
use ringkeeper_wire::marks::mark;

use super::{Abdication, EPOCH_MAX, Leader, LeaderEffect, LeaderStage};
use crate::learners::{LearnerFault, LearnerRole, LinkStage, MasterEffect, PromiseTimer};

/// How far a voter's acceptedEpoch may be above that of the elected server. More is a mistake or an attack, because so
/// many elections do not fail in a row. A few such jumps would use up all epochs, and no member could ever start again.
pub const EPOCH_JUMP_MAX: i64 = 1 << 20;

/// If our own promise takes this long, the learners are asked for theirs without waiting for it.
const SLOW_PROMISE_MS: u64 = 100;

impl Leader {
    /// Handles a learner's first packet, FOLLOWERINFO or OBSERVERINFO. Its zxid carries the learner's acceptedEpoch.
    pub(super) fn on_info(
        &mut self,
        link: LinkId,
        packet: &Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), LearnerFault> {
        let info = LearnerInfo::decode(packet.data.as_deref())?.ok_or(LearnerFault::NoServerId)?;
        self.learners.check_identity(packet, self.is_established().then_some(self.last_committed))?;
        if info.config_version > self.views.active.version {
            return Err(LearnerFault::ViewNewerThanLeader);
        }
        if info.protocol_version < PROTOCOL_VERSION {
            return Err(LearnerFault::ProtocolTooOld);
        }
        let accepted = Epoch::of(packet.zxid);
        let votes = self.views.is_voter(info.server);
        if votes && (accepted > Epoch(self.start.accepted.0 + EPOCH_JUMP_MAX) || accepted >= EPOCH_MAX) {
            return Err(LearnerFault::EpochTooFarAhead);
        }
        let is_listed = self.views.lists(info.server);
        // If another link has the same server id, this packet is retried at each tick until one of the links wins.
        if !self.learners.try_claim_id(link, info.server, packet, out)? {
            return Ok(());
        }
        let role = match (packet.kind == PacketKind::ObserverInfo, votes) {
            (false, true) => LearnerRole::Voter,
            (false, false) => LearnerRole::NonVoter { is_listed },
            (true, true) => LearnerRole::VotingObserver,
            (true, false) => LearnerRole::Observer { is_listed },
        };
        self.learners.identify(link, info.server, role)?;
        if let (Some(learner), Some(data)) = (self.learners.get_mut(link), &packet.data) {
            // A ringkeeper learner appends its identity trailer, and a flag if it kept its clients while it
            // reconnected. Any proposal so far may be a request of those clients, so remember the last zxid.
            learner.held_requests_zxid = data.ends_with(HOLDS_CLIENTS).then_some(self.last_proposed);
            learner.sent_identity =
                IdentityTrailer::of_info(data).identity.is_some() || learner.held_requests_zxid.is_some();
        }
        // The epoch is fixed once a quorum has connected, or if the previous leader announced it. A voter that has
        // promised a higher epoch cannot join it. Remember that promise, so that the next epoch can be higher.
        let is_epoch_fixed = self.is_announced || self.stage > LeaderStage::Gathering;
        if votes && is_epoch_fixed {
            self.highest_late_accepted_epoch = self.highest_late_accepted_epoch.max(accepted);
        }
        if self.stage > LeaderStage::Promising {
            self.send_pending_leader_info(now, out);
        } else if self.stage == LeaderStage::Gathering {
            // The new epoch must be above each voter's promise. An observer can be ignored: any epoch that it has
            // promised was proposed by a voter.
            if votes && !is_epoch_fixed {
                self.epoch = self.epoch.max(accepted.next());
            }
            if votes && accepted < self.epoch {
                self.joined.insert(info.server);
            }
            self.maybe_fix_epoch(now, out);
        }
        Ok(())
    }

    /// Fixes the epoch's number once a quorum has sent FOLLOWERINFO.
    pub(super) fn maybe_fix_epoch(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Gathering && self.has_quorum(&self.joined) {
            self.enter(LeaderStage::Promising, now);
            out.push(LeaderEffect::Promise { epoch: self.epoch.0 });
        }
    }

    /// Handles a voter that is still, or again, in an election. This leader gives up without waiting for initLimit in
    /// three cases:
    ///
    /// - The voter proposes a better leader (`has_better`), and the remaining voters are not a quorum. This can happen
    ///   with an Apache voter, which decides 200 ms later and may return to a leader that was only briefly away.
    /// - The connected voters have fallen silent (`are_voters_gone`).
    /// - The voter had voted for us, and no quorum has connected within `epoch_wait_ms_max` (ZK:
    ///   Leader.reportLookingSid).
    pub fn on_voter_looks(&mut self, voter: ServerId, has_better: bool, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Gathering && has_better && self.lost_voters.insert(voter) {
            let may_still_join = |id: ServerId| self.joined.contains(&id) || !self.lost_voters.contains(&id);
            if !self.views.has_quorum_of(may_still_join) {
                out.push(LeaderEffect::Disloyal);
                return self.abdicate(Abdication::BetterLeaderFound, out);
            }
        }
        if self.are_voters_gone(voter, now) {
            return self.abdicate(Abdication::VotersSilent, out);
        }
        let waited_ms = now.millis_since(self.stage_since);
        if self.stage == LeaderStage::Gathering
            && self.epoch_wait_ms_max.is_some_and(|max| waited_ms > max)
            && self.start.electors.contains(&voter)
        {
            out.push(LeaderEffect::Disloyal);
            self.abdicate(Abdication::DisloyalVoter(voter), out);
        }
    }

    /// Whether the voters that this leader waits for are gone, and not merely slow. Two signs must both last for half
    /// of `gather_ms_max`:
    ///
    /// - No quorum has sent anything to this leader.
    /// - `voter` is LOOKING and has not connected. If a quorum still followed this leader, `voter` would have
    ///   learned that from their votes, and joined.
    fn are_voters_gone(&mut self, voter: ServerId, now: Instant) -> bool {
        if self.stage >= LeaderStage::Established || self.learners.servers().any(|(_, server)| server == voter) {
            return false;
        }
        let (since, timeout_ms) = (*self.start.looking_since.entry(voter).or_insert(now), self.gather_ms_max / 2);
        let link_now = self.learners.now();
        now.millis_since(since) > timeout_ms
            && !self.has_quorum_with(|link| link_now.millis_since(link.last_seen) <= timeout_ms)
    }

    /// Our own acceptedEpoch is durable, so the learners can be sent LEADERINFO.
    pub fn on_promised(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage != LeaderStage::Promising {
            return;
        }
        self.enter(LeaderStage::Acking, now);
        self.promised.insert(self.me);
        self.send_pending_leader_info(now, out);
        self.count_promises(now, out);
    }

    /// Sends LEADERINFO to the learners that wait for it.
    fn send_pending_leader_info(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        for link in self.learners.links_where(|it| it.stage == LinkStage::Waiting) {
            // A non-voting follower waits until a quorum has promised the epoch. No leader raises its epoch for a
            // non-voter, so promising an epoch that then fails could lock the follower out.
            if self.stage <= LeaderStage::Acking
                && self.learners.get(link).is_some_and(|learner| matches!(learner.role, LearnerRole::NonVoter { .. }))
                && mark("a follower without a vote promises after the quorum")
            {
                continue;
            }
            self.learners.get_mut(link).into_iter().for_each(|learner| learner.promise = PromiseTimer::AskedAt(now));
            self.learners.send_leader_info(link, self.epoch, out);
        }
    }

    /// If our own promise is slow, the learners write theirs meanwhile. They are counted only when ours is durable.
    pub(super) fn send_leader_info_if_disk_slow(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Promising
            && now.millis_since(self.stage_since) >= SLOW_PROMISE_MS
            && mark("promises are written side by side")
        {
            self.send_pending_leader_info(now, out);
        }
    }

    /// Whether a quorum of other voters stored their promises in less than half of `own_ms`, the time that our disk
    /// needs. If so, another server would be a better leader.
    pub fn has_faster_quorum(&self, own_ms: u64) -> bool {
        let faster = || {
            self.learners.iter().filter(|(_, link)| matches!(link.promise, PromiseTimer::TookMs(ms) if ms < own_ms / 2))
        };
        self.views.active.has_quorum_of(|id| faster().any(|(_, link)| link.server == id))
    }

    /// Handles ACKEPOCH, the learner's promise. It carries the learner's currentEpoch and last zxid.
    pub(super) fn on_ack_epoch(
        &mut self,
        link: LinkId,
        packet: &Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), LearnerFault> {
        let data = packet.data.as_deref().unwrap_or_default();
        let current = AckEpoch::decode(data)?.current_epoch;
        let has_promised_before = current == AckEpoch::PROMISED_BEFORE;
        let Some(learner) = self.learners.get_mut(link) else { return Ok(()) };
        learner.last_zxid = packet.zxid;
        if let PromiseTimer::AskedAt(at) = learner.promise {
            learner.promise = PromiseTimer::TookMs(now.millis_since(at));
        }
        learner.stage = LinkStage::Promised;
        // A learner that connects as an observer may already be a voter in the next view. Unlike a follower, it joins
        // even if it has promised a later epoch. So without a fresh promise it must not count in a quorum.
        if learner.role == LearnerRole::VotingObserver && has_promised_before {
            learner.role = LearnerRole::Observer { is_listed: true };
        }
        // A learner that had already promised this epoch may have promised it to another leader, so it does not count.
        // Nor does a voter without data (`Zxid::NONE`).
        if !has_promised_before {
            if (Epoch(current.into()), packet.zxid) > (self.start.current, self.start.last)
                && self.stage < LeaderStage::Established
            {
                let voter_ahead = learner.role.votes().then_some(learner.server);
                self.on_learner_ahead(voter_ahead, out);
                return Err(LearnerFault::LogAheadOfLeader);
            }
            if packet.zxid != Zxid::NONE && learner.role.votes() {
                let server = learner.server;
                self.promised.insert(server);
            }
        }
        match self.stage {
            LeaderStage::Acking => self.count_promises(now, out),
            LeaderStage::Synchronizing | LeaderStage::Established => self.synchronize(link, out),
            _ => {}
        }
        Ok(())
    }

    /// A learner has a newer log, so this leader was elected by mistake: it restarted before its followers had
    /// noticed. `voter_ahead` is that learner, if it votes. When the other voters are not a quorum, a new election is
    /// quicker than waiting for initLimit.
    fn on_learner_ahead(&mut self, voter_ahead: Option<ServerId>, out: &mut Vec<LeaderEffect>) {
        self.lost_voters.extend(voter_ahead);
        if !self.views.has_quorum_of(|id| !self.lost_voters.contains(&id)) {
            self.abdicate(Abdication::VotersAhead, out);
        }
    }

    pub(super) fn count_promises(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Acking && self.has_quorum(&self.promised) {
            self.enter(LeaderStage::Adopting, now);
            debug_assert!(self.promised.contains(&self.me), "the leader's own acceptedEpoch must be durable first");
            out.push(LeaderEffect::Adopt { epoch: self.epoch.0 });
            self.send_pending_leader_info(now, out);
        }
    }

    /// Our own currentEpoch is durable: the epoch starts with our log, and the learners can be synchronized.
    pub fn on_adopted(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage != LeaderStage::Adopting {
            return;
        }
        self.enter(LeaderStage::Synchronizing, now);
        for link in self.learners.links_where(|it| it.stage == LinkStage::Promised) {
            self.synchronize(link, out);
        }
        self.on_new_leader_ack(now, out); // This server alone may be a quorum.
    }

    /// Asks the caller to send a DIFF, TRUNC or SNAP. A learner that has only just had a synchronization must pause
    /// first.
    pub(super) fn synchronize(&mut self, link: LinkId, out: &mut Vec<LeaderEffect>) {
        if !self.learners.may_begin_sync(link) {
            return;
        }
        let Some(learner) = self.learners.get(link) else { return };
        out.push(MasterEffect::Sync { link, server: learner.server, peer: learner.last_zxid }.into());
    }

    /// A learner has acknowledged NEWLEADER. Once a quorum has, the epoch is established.
    pub(super) fn on_new_leader_ack(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Synchronizing && self.has_synced_quorum() {
            self.begin_lease(self.stage_since, now);
            self.enter(LeaderStage::Established, now);
            self.last_proposed = self.epoch_zxid();
            self.last_committed = self.last_proposed;
            // Completes a reconfiguration from an earlier epoch, which may end this server's leadership.
            if !self.activate_inherited_view(out) {
                return;
            }
            out.push(LeaderEffect::Established { epoch: self.epoch.0 });
        }
        // An Apache learner activates the view of its NEWLEADER at UPTODATE, even if that view is not committed. So
        // UPTODATE waits while a reconfiguration is under way.
        if self.stage == LeaderStage::Established && self.views.next.is_none() {
            self.send_pending_up_to_date(out);
        }
    }

    /// Sends UPTODATE to all learners that have acknowledged NEWLEADER.
    pub(super) fn send_pending_up_to_date(&mut self, out: &mut Vec<LeaderEffect>) {
        for link in self.learners.links_where(|it| it.stage == LinkStage::Acked) {
            // An observer that has kept its clients resends their unanswered requests after UPTODATE. It sees only
            // commits, so it would repeat a write that is still a proposal. Wait until those proposals are committed.
            let awaited_zxid = self
                .learners
                .get(link)
                .and_then(|learner| learner.held_requests_zxid.filter(|_| learner.role.observes()));
            if !(awaited_zxid > Some(self.last_committed) && mark("an observer waits for its own writes")) {
                self.learners.send_up_to_date(link, out);
            }
        }
    }

    /// The zxid with which our epoch begins.
    pub(super) fn epoch_zxid(&self) -> Zxid {
        self.epoch.begin()
    }
}

//! Phase 1 and 2 of an epoch: which number it has, who promised it, and whose history it starts with.

use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::{AckEpoch, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind};

use super::{EPOCH_MAX, Leader, LeaderEffect, Stage};
use crate::learners::{LinkStage, MasterEffect};

/// An acceptedEpoch this far above that of the elected server is a mistake or an attack: so many elections in a row do not
/// fail. It would be used up after a few of these, and no member could ever start again.
pub const EPOCH_JUMP_MAX: i64 = 1 << 20;

impl Leader {
    /// FOLLOWERINFO or OBSERVERINFO.
    pub(super) fn on_info(
        &mut self,
        link: LinkId,
        packet: &Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), &'static str> {
        let info = LearnerInfo::decode(packet.data.as_deref()).map_err(|malformed| malformed.0)?;
        let info = info.ok_or("it does not say who it is")?;
        self.learners.vet(packet, self.is_established().then_some(self.last_committed))?;
        if info.config_version > self.views.active.version {
            return Err("it has a newer list of servers than this leader");
        }
        if info.protocol_version < PROTOCOL_VERSION {
            return Err("it speaks a protocol older than ZooKeeper 3.4");
        }
        let accepted = packet.zxid.epoch();
        let votes = self.views.is_voter(info.server);
        if votes && accepted > (self.before.accepted + EPOCH_JUMP_MAX).min(EPOCH_MAX - 1) {
            return Err(
                "its acceptedEpoch is far beyond this server's, which no number of elections explains; if it is a \
                        member of this ensemble, stop it, empty its data directory and start it again",
            );
        }
        let is_listed = self.views.lists(info.server);
        if !self.learners.claim(link, info.server, packet, out)? {
            return Ok(());
        }
        self.learners.identify(link, info.server, is_listed, votes, packet.kind == PacketKind::ObserverInfo)?;
        let is_fixed = self.is_announced || self.stage > Stage::Gathering;
        if votes && is_fixed {
            self.promised_elsewhere = self.promised_elsewhere.max(accepted);
        }
        if self.has_decided() {
            self.learners.inform(link, self.epoch, out);
        } else if self.stage == Stage::Gathering {
            // An observer has never promised more than a voter has asked for.
            if votes && !is_fixed {
                self.epoch = self.epoch.max(accepted + 1);
            }
            if votes && accepted < self.epoch {
                self.joined.insert(info.server);
            }
            self.gather(now, out);
        }
        Ok(())
    }

    /// The epoch's number is fixed once a quorum of voters wants to join it.
    pub(super) fn gather(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == Stage::Gathering && self.has_quorum(&self.joined) {
            self.enter(Stage::Promising, now);
            out.push(LeaderEffect::Promise { epoch: self.epoch });
        }
    }

    /// A voter looks for a leader. One that had voted for us has changed its mind, or could not reach us: if nobody else has
    /// come for so long either, it is better to vote again than to wait for initLimit (ZK: Leader.reportLookingSid).
    ///
    /// `has_better`: it votes for a better leader than we are, of which we did not know when we were elected. A member of
    /// the reference decides 200 ms after us and may go back to a leader that was only away for a moment. Without a quorum
    /// of others there is nothing to wait for.
    pub fn on_voter_looks(&mut self, voter: ServerId, has_better: bool, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == Stage::Gathering && has_better && self.lost.insert(voter) {
            let may_come = |id: ServerId| self.joined.contains(&id) || !self.lost.contains(&id);
            if !self.views.has_quorum_of(may_come) {
                out.push(LeaderEffect::Disloyal);
                return self.abdicate("the voters it needs have found a better leader".into(), out);
            }
        }
        if self.is_sought_in_vain(voter, now) {
            return self.abdicate("the voters it waits for are silent, and others look for a leader".into(), out);
        }
        let waited_ms = now.millis_since(self.stage_since);
        if self.stage == Stage::Gathering
            && self.epoch_wait_ms_max.is_some_and(|max| waited_ms > max)
            && self.before.electors.contains(&voter)
        {
            out.push(LeaderEffect::Disloyal);
            self.abdicate(format!("server {voter}, which had voted for this one, looks for a leader again"), out);
        }
    }

    /// Whether this voter has looked for a leader for long, and does not come. It would if a quorum told it of this one, so those
    /// that this one waits for are not slow, but gone.
    fn is_sought_in_vain(&mut self, voter: ServerId, now: Instant) -> bool {
        if self.stage >= Stage::Established || self.learners.servers().any(|(_, server)| server == voter) {
            return false;
        }
        let (since, patience_ms) = (*self.before.sought.entry(voter).or_insert(now), self.gather_ms_max / 2);
        let heard = self.learners.now();
        now.millis_since(since) > patience_ms
            && !self.has_quorum_with(|link| heard.millis_since(link.heard) <= patience_ms)
    }

    /// Our own acceptedEpoch is durable: the others may be asked for their promise.
    pub fn on_promised(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage != Stage::Promising {
            return;
        }
        self.enter(Stage::Acking, now);
        self.promised.insert(self.me);
        for link in self.learners.at(LinkStage::Waiting) {
            self.learners.inform(link, self.epoch, out);
        }
        self.count_promises(now, out);
    }

    pub(super) fn on_ack_epoch(
        &mut self,
        link: LinkId,
        packet: &Packet,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Result<(), &'static str> {
        let data = packet.data.as_deref().unwrap_or_default();
        let epoch = AckEpoch::decode(data).map_err(|malformed| malformed.0)?.current_epoch;
        let Some(state) = self.learners.get_mut(link) else { return Ok(()) };
        state.peer = packet.zxid;
        state.stage = LinkStage::Promised;
        // An observer that is about to become a voter may have promised a later epoch, and follow all the same.
        state.votes &= !(state.observes && epoch == AckEpoch::PROMISED_BEFORE);
        // -1: it had promised this epoch before, so it is not counted again; a zxid of -1 is no history to count on.
        if epoch != AckEpoch::PROMISED_BEFORE {
            if (i64::from(epoch), packet.zxid) > (self.before.current, self.before.last)
                && self.stage < Stage::Established
            {
                let ahead = state.votes.then_some(state.server);
                self.give_way(ahead, out);
                return Err("its history is newer than this leader's");
            }
            if packet.zxid.0 != -1 && state.votes {
                let server = state.server;
                self.promised.insert(server);
            }
        }
        match self.stage {
            Stage::Acking => self.count_promises(now, out),
            Stage::Synchronizing | Stage::Established => self.synchronize(link, out),
            _ => {}
        }
        Ok(())
    }

    /// A voter has a newer history than this leader, which was elected by mistake: it has restarted before those who followed it had
    /// noticed. If too few voters are left, it is better to vote again than to wait for initLimit.
    fn give_way(&mut self, ahead: Option<ServerId>, out: &mut Vec<LeaderEffect>) {
        self.lost.extend(ahead);
        if !self.views.has_quorum_of(|id| !self.lost.contains(&id)) {
            self.abdicate("the voters it needs have a newer history".into(), out);
        }
    }

    pub(super) fn count_promises(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == Stage::Acking && self.has_quorum(&self.promised) {
            self.enter(Stage::Adopting, now);
            out.push(LeaderEffect::Adopt { epoch: self.epoch });
        }
    }

    /// Our own currentEpoch is durable: our history is the epoch's, and learners are brought to it.
    pub fn on_adopted(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage != Stage::Adopting {
            return;
        }
        self.enter(Stage::Synchronizing, now);
        for link in self.learners.at(LinkStage::Promised) {
            self.synchronize(link, out);
        }
        self.on_new_leader_ack(now, out); // Alone it may be a quorum.
    }

    pub(super) fn synchronize(&mut self, link: LinkId, out: &mut Vec<LeaderEffect>) {
        if !self.learners.begins(link) {
            return;
        }
        let Some(state) = self.learners.get(link) else { return };
        out.push(MasterEffect::Sync { link, server: state.server, peer: state.peer }.into());
    }

    /// A learner has our history. With a quorum of voters that do, the epoch is established.
    pub(super) fn on_new_leader_ack(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == Stage::Synchronizing && self.hears_quorum() {
            self.begin_tenure(self.stage_since, now);
            self.enter(Stage::Established, now);
            self.last_proposed = self.epoch_zxid();
            self.last_committed = self.last_proposed;
            if !self.activate_inherited(out) {
                return;
            }
            out.push(LeaderEffect::Established { epoch: self.epoch });
        }
        // A learner of the reference activates the list of its NEWLEADER at UPTODATE, committed or not.
        if self.stage == Stage::Established && self.views.next.is_none() {
            self.let_serve(out);
        }
    }

    /// UPTODATE for all that have acknowledged NEWLEADER.
    pub(super) fn let_serve(&mut self, out: &mut Vec<LeaderEffect>) {
        for link in self.learners.at(LinkStage::Acked) {
            self.learners.say_up_to_date(link, out);
        }
    }

    /// The zxid with which our epoch begins.
    pub(super) fn epoch_zxid(&self) -> Zxid {
        Zxid::begin_of(self.epoch)
    }
}

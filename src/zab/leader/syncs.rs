//! `sync`: whoever asks sees everything that was committed anywhere before it asked.
//!
//! What this server has proposed has to be committed first. And it must still lead: others may have replaced it without
//! its knowing, and have committed what it knows nothing of. So after each sync a quorum has to say that it still follows.
//! A learner that asks for a sync says so with that; all others are asked by a ping, which they answer each for itself and
//! in order. One ping is under way at a time; what is asked meanwhile waits for the next.
//!
//! Only the learner that asked waits for that, with the commits behind its sync (`learners/sync_line.rs`): a client that
//! syncs all the time holds up nobody else's writes.
//!
//! The reference's leader answers without asking anybody (ZK: Leader.processSync).

use std::collections::VecDeque;

use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

use super::{Leader, LeaderEffect};
use crate::learners::{Link, LinkStage};

/// The rounds of pings that syncs of this server's own clients wait for. That these clients get their commits first is the
/// owner's task.
pub(super) type Own = VecDeque<u64>;

impl Leader {
    pub fn pending_sync_count(&self) -> usize {
        self.own_syncs.len() + self.learners.iter().map(|(_, link)| link.syncs.sync_count()).sum::<usize>()
    }

    pub(super) fn has_syncs(&self) -> bool {
        !self.own_syncs.is_empty() || self.learners.iter().any(|(_, link)| !link.syncs.is_empty())
    }

    /// A learner's `sync`.
    pub fn sync(&mut self, link: LinkId, out: &mut Vec<LeaderEffect>) {
        self.confirm(link, &Packet::bare(PacketKind::Sync, Zxid::ZERO), out);
    }

    /// Sends `answer` when it is true for the whole ensemble: all proposals so far are committed, and this server has led since.
    #[doc(hidden)]
    pub fn confirm(&mut self, link: LinkId, answer: &Packet, out: &mut Vec<LeaderEffect>) {
        let (through, round) = (self.last_proposed, self.learners.round() + 1);
        if let Some(state) = self.learners.get_mut(link) {
            state.syncs.answer(through, Some(round), answer.to_bytes());
        }
        self.commit(out);
        self.ask_if_waiting(out);
    }

    /// A `sync` of this server's own client: [`LeaderEffect::Confirmed`] says when this server has led meanwhile.
    pub fn sync_own(&mut self, out: &mut Vec<LeaderEffect>) {
        self.own_syncs.push_back(self.learners.round() + 1);
        self.commit(out);
        self.ask_if_waiting(out);
    }

    /// Answers the syncs that can be answered, in their order for each learner, and begins a round of pings for the others.
    pub(super) fn answer_syncs(&mut self, out: &mut Vec<LeaderEffect>) {
        if !self.has_syncs() {
            return;
        }
        let askers: Vec<LinkId> =
            self.learners.iter().filter(|(_, link)| !link.syncs.is_empty()).map(|(link, _)| link).collect();
        let mut last_round = None;
        for asker in askers {
            let Some(state) = self.learners.get_mut(asker) else { continue };
            let mut line = std::mem::take(&mut state.syncs);
            let voter = state.votes.then_some(state.server);
            while let Some(bytes) = line.next(self.last_committed, |round| self.led_in(round, voter)) {
                self.learners.feed(asker, bytes, out);
            }
            last_round = last_round.max(line.last_round());
            if let Some(state) = self.learners.get_mut(asker) {
                state.syncs = line;
            }
        }
        while self.own_syncs.front().is_some_and(|round| self.led_in(*round, None)) {
            self.own_syncs.pop_front();
            out.push(LeaderEffect::Confirmed);
        }
        let last_round = last_round.max(self.own_syncs.back().copied());
        if last_round.is_some_and(|round| round > self.learners.round()) && self.is_round_over() {
            self.learners.ping(self.last_proposed, out);
        }
    }

    /// Whether a quorum, with `asker` if it votes, has followed this server in a round of pings.
    pub(super) fn led_in(&self, round: u64, asker: Option<ServerId>) -> bool {
        self.oracle.grants(round) || self.is_quorum(asker, |link| link.has_followed_in(round))
    }

    /// Whether the latest round has been answered by a quorum of those that it was for.
    fn is_round_over(&self) -> bool {
        let latest = self.learners.round();
        self.oracle.grants(latest)
            || self.is_quorum(None, |link| link.stage == LinkStage::Live && link.rounds_answered >= latest)
    }

    pub(super) fn is_quorum(&self, asker: Option<ServerId>, counts: impl Fn(&Link) -> bool) -> bool {
        let is_counted =
            |id: ServerId| self.learners.iter().any(|(_, link)| link.server == id && link.votes && counts(link));
        self.views.has_quorum_of(|id| id == self.me || asker == Some(id) || is_counted(id))
    }
}

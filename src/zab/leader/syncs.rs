//! The leader's handling of `sync`. After the answer, the client sees everything that was committed before it asked.
//!
//! The answer waits for two conditions:
//!
//! - All earlier proposals of this leader are committed.
//! - A quorum has shown, after the sync arrived, that it still follows. Otherwise a new leader might have committed
//!   more. The learner that forwarded the sync counts at once, and the others count when they answer a ping.
//!
//! A follower that commits early waits for the first condition itself. It is answered at once, with the zxid of the last
//! proposal (rule C8).
//!
//! All syncs from one turn wait for the same new round of pings. It starts even if earlier rounds are unanswered.
//!
//! Only the learner that asked waits, with the commits behind its sync (`learners/sync_queue.rs`). So a client that
//! syncs all the time delays no writes on other members.
//!
//! Apache's leader answers without asking a quorum (ZK: Leader.processSync).

use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::learners::{LearnerLink, LinkStage};

impl Leader {
    pub fn pending_sync_count(&self) -> usize {
        self.own_syncs.len() + self.learners.iter().map(|(_, link)| link.syncs.sync_count()).sum::<usize>()
    }

    pub(super) fn has_syncs(&self) -> bool {
        !self.own_syncs.is_empty() || self.learners.iter().any(|(_, link)| !link.syncs.is_empty())
    }

    /// A learner's `sync`.
    pub fn sync(&mut self, link: LinkId, out: &mut Vec<LeaderEffect>) {
        if self.learners.get(link).is_some_and(|it| self.commits_early(it)) && mark("a follower places its syncs") {
            let answer = Packet::bare(PacketKind::Sync, self.last_proposed);
            self.confirm_after(Zxid::ZERO, link, &answer, out);
        } else {
            self.confirm(link, &Packet::bare(PacketKind::Sync, Zxid::ZERO), out);
        }
    }

    /// Sends `answer` once it holds for the whole ensemble: all proposals so far are committed, and a quorum has
    /// followed this server since.
    pub fn confirm(&mut self, link: LinkId, answer: &Packet, out: &mut Vec<LeaderEffect>) {
        self.confirm_after(self.last_proposed, link, answer, out);
    }

    fn confirm_after(&mut self, through: Zxid, link: LinkId, answer: &Packet, out: &mut Vec<LeaderEffect>) {
        let round = self.learners.round() + 1;
        if let Some(learner) = self.learners.get_mut(link) {
            learner.syncs.queue_answer(through, Some(round), answer.to_bytes());
        }
        self.commit(out);
        self.ask_oracle_if_waiting(out);
    }

    /// A `sync` of this server's own client. [`LeaderEffect::Confirmed`] follows once a quorum has shown that it still
    /// follows.
    pub fn sync_own(&mut self, out: &mut Vec<LeaderEffect>) {
        self.own_syncs.push_back(self.learners.round() + 1);
        self.commit(out);
        self.ask_oracle_if_waiting(out);
    }

    /// Answers the syncs that can be answered, in their order for each learner, and begins a round of pings for the
    /// others.
    pub(super) fn answer_syncs(&mut self, out: &mut Vec<LeaderEffect>) {
        if !self.has_syncs() {
            return;
        }
        let mut last_round = None;
        for asker in self.learners.links_where(|link| !link.syncs.is_empty()) {
            let Some(learner) = self.learners.get_mut(asker) else { continue };
            let mut queue = std::mem::take(&mut learner.syncs);
            let voter = learner.role.votes().then_some(learner.server);
            while let Some(bytes) = queue.next(self.last_committed, |round| self.has_quorum_answered(round, voter)) {
                self.learners.feed(asker, bytes, out);
            }
            last_round = last_round.max(queue.last_round().filter(|round| !self.has_quorum_answered(*round, voter)));
            if let Some(learner) = self.learners.get_mut(asker) {
                learner.syncs = queue;
            }
        }
        while self.own_syncs.front().is_some_and(|round| self.has_quorum_answered(*round, None)) {
            self.own_syncs.pop_front();
            out.push(LeaderEffect::Confirmed);
        }
        // The highest round that an unanswered sync still needs, or 0.
        self.round_needed_by_syncs = last_round.max(self.own_syncs.back().copied()).unwrap_or(0);
        debug_assert!(self.round_needed_by_syncs <= self.learners.round() + 1);
        // Ping at once if no round is in flight. Otherwise `start_due_round` does it at the end of the turn.
        if self.round_needed_by_syncs > self.learners.round() && self.is_round_over() {
            self.learners.ping(self.last_proposed, out);
        }
    }

    /// At the end of a turn: begins the round that a sync waits for.
    #[inline]
    pub fn start_due_round(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.round_needed_by_syncs > self.learners.round() && mark("a sync waits for no earlier round") {
            self.learners.ping(self.last_proposed, out);
        }
    }

    /// Whether a quorum has answered `round` or a later round. `asker`, the voter that forwarded the sync, counts
    /// without a ping. With two voters, a yes from the oracle (`oraclePath`) replaces the quorum.
    pub(super) fn has_quorum_answered(&self, round: u64, asker: Option<ServerId>) -> bool {
        self.oracle.confirms_round(round) || self.is_quorum(asker, |link| link.has_answered_round(round))
    }

    /// Whether a quorum has no unanswered ping. A learner that joined after the latest round has none.
    fn is_round_over(&self) -> bool {
        let latest = self.learners.round();
        self.oracle.confirms_round(latest)
            || self.is_quorum(None, |link| link.stage == LinkStage::Live && link.rounds_answered >= latest)
    }

    /// Whether this server, `asker`, and the selected voters form a quorum.
    pub(super) fn is_quorum(&self, asker: Option<ServerId>, is_selected: impl Fn(&LearnerLink) -> bool) -> bool {
        let is_counted = |id: ServerId| {
            self.learners.iter().any(|(_, link)| link.server == id && link.role.votes() && is_selected(link))
        };
        self.views.has_quorum_of(|id| id == self.me || asker == Some(id) || is_counted(id))
    }
}

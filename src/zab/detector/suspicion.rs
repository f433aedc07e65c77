//! A learner whose leader is overdue *suspects* it, and asks the voters. This file collects their answers, and
//! `verdict.rs` judges them.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::Situation;
use super::timers::QUESTION_INTERVAL_MS;
use crate::Election;

/// The evidence against the server at the other end of one link.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Suspicion {
    /// `None` while the leader is heard in time.
    pub(super) inquiry: Option<Inquiry>,
    /// When each voter last said that it suspects the same leader. That may be before this learner does.
    pub(super) shared_by: BTreeMap<ServerId, Instant>,
}

/// What the voters have said since the leader became overdue.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Inquiry {
    pub since: Instant,
    next_question_at: Instant,
    /// The first notification of any voter: the network works.
    pub voter_heard_at: Option<Instant>,
    /// The first notification of a server that this one could learn from: the leader, or any voter if this one learns
    /// from an observer master.
    pub source_heard_at: Option<Instant>,
    /// A voter with data is in an election.
    pub has_election_begun: bool,
    /// The suspected server has been replaced, or is in an election itself.
    pub is_epoch_over: bool,
}

impl Suspicion {
    /// When the leader became overdue; `None` if it is not.
    #[inline]
    pub fn since(&self) -> Option<Instant> {
        self.inquiry.as_ref().map(|inquiry| inquiry.since)
    }

    /// Whether the leader is overdue, and no voter has answered either.
    pub fn is_isolated(&self) -> bool {
        self.inquiry.as_ref().is_some_and(|inquiry| inquiry.voter_heard_at.is_none())
    }

    /// At each tick while the leader is overdue. Returns whether to ask the voters now.
    pub fn on_overdue(&mut self, now: Instant) -> bool {
        let inquiry = self.inquiry.get_or_insert(Inquiry { since: now, ..Inquiry::default() });
        let is_question_due = now >= inquiry.next_question_at;
        if is_question_due {
            inquiry.next_question_at = now.plus_ms(QUESTION_INTERVAL_MS);
        }
        is_question_due
    }

    /// The leader has been heard.
    pub fn end(&mut self) {
        self.inquiry = None;
    }

    /// A question, an answer or a vote of `voter`.
    pub fn on_notification(&mut self, voter: ServerId, said: &Notification, situation: &Situation<'_>, now: Instant) {
        if Election::suspect_in(said) == Some(situation.leader) {
            self.shared_by.insert(voter, now);
        }
        let Some(inquiry) = &mut self.inquiry else { return };
        inquiry.voter_heard_at.get_or_insert(now);
        inquiry.is_epoch_over |= ends_epoch(voter, said, situation);
        inquiry.has_election_begun |= said.state == PeerState::Looking && said.zxid != Zxid::NONE;
        let still_leads = voter == situation.leader && said.state == PeerState::Leading;
        if still_leads || situation.has_observer_master() {
            inquiry.source_heard_at.get_or_insert(now);
        }
    }
}

/// The evidence of rule S2.
fn ends_epoch(voter: ServerId, said: &Notification, situation: &Situation<'_>) -> bool {
    if said.state == PeerState::Looking {
        let is_question = Election::suspect_in(said).is_some();
        return voter == situation.source && !is_question;
    }
    // An observer master may follow another leader than its observer has seen elected.
    let names_rival = said.leader != situation.leader && !situation.has_observer_master();
    said.peer_epoch > situation.epoch.0 || said.peer_epoch == situation.epoch.0 && names_rival
}

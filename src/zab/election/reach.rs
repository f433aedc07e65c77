//! Elections in which not every voter reaches every other (`links.md`, rules P1 to P4).
//!
//! Votes are passed on, so the best candidate wins even if it reaches no quorum, and can then never lead. Such a
//! candidate *withdraws*. Its vote for itself then has a comment in its view, which Apache and earlier releases ignore.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::Notification;
use ringkeeper_wire::marks::mark;

use super::{Election, ElectionEffect, Tally, Vote};
use crate::detector::timers::{HEARD_WITHIN_MS, WITHDRAW_AFTER_MS};

pub(super) const WITHDRAWN_PREFIX: &str = "#withdrawn\n";

#[derive(Debug, Default)]
pub(super) struct Reach {
    /// When this server began to look.
    since: Instant,
    heard: BTreeMap<ServerId, Heard>,
    /// Lasts until this server hears a quorum, or is in an epoch.
    pub has_withdrawn: bool,
    /// After a term to which no quorum came: how long an election must last before this server stands again.
    pub step_back_ms: u64,
}

#[derive(Debug, Default)]
struct Heard {
    at: Instant,
    /// It has withdrawn with a longer lineage than ours, so it cannot vote for this server.
    is_ahead: bool,
}

impl Reach {
    pub fn begin(&mut self, now: Instant) {
        self.since = now;
        self.heard.clear();
    }

    /// Whether every running voter has had the time to answer in this election.
    pub fn has_waited_for_all(&self, now: Instant) -> bool {
        now.millis_since(self.since) >= HEARD_WITHIN_MS
    }
}

pub(super) fn is_withdrawn(notification: &Notification) -> bool {
    notification.config.as_deref().is_some_and(|text| text.starts_with(WITHDRAWN_PREFIX))
}

fn lineage(vote: &Vote) -> (i64, Zxid) {
    (vote.peer_epoch, vote.zxid)
}

impl Election {
    /// Whether this server gives `current` up for `vote`. It never votes for a shorter lineage than its own (rule P2).
    pub(super) fn prefers(&self, vote: &Vote, current: &Vote) -> bool {
        let yields = self.reach.has_withdrawn && current.leader == self.me && vote.leader != self.me;
        vote.beats(current, &self.candidates)
            || yields && self.candidates.weight(vote.leader) != 0 && lineage(vote) >= lineage(current)
    }

    pub(super) fn note_heard(&mut self, from: ServerId, notification: &Notification, now: Instant) {
        let vote = Vote::of(notification);
        let heard = self.reach.heard.entry(from).or_default();
        heard.at = now;
        heard.is_ahead = if is_withdrawn(notification) {
            lineage(&vote) > lineage(&self.initial)
        } else {
            heard.is_ahead && lineage(&vote) > lineage(&self.initial)
        };
    }

    /// No quorum has come to this server's term, though the voters hear it: they may be unable to dial it. Until an
    /// epoch begins, it leaves the first `ms` of each election to the others.
    #[doc(hidden)]
    pub fn step_back(&mut self, ms: u64) {
        self.reach.has_withdrawn = self.view.is_voter(self.me);
        self.reach.step_back_ms = ms;
    }

    /// Withdraws if others vote for this server in vain, and stands again when it could win (rule P1).
    pub(super) fn review_candidacy(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if !self.is_voting() || self.lacks_data() {
            return;
        }
        if self.reach.has_withdrawn && now.millis_since(self.reach.since) < self.reach.step_back_ms {
            return;
        }
        let may_support = |id| {
            let is_heard =
                self.reach.heard.get(&id).is_some_and(|it| !it.is_ahead && now.millis_since(it.at) <= HEARD_WITHIN_MS);
            id == self.me || is_heard && !self.without_data.contains(&id)
        };
        if self.view.has_quorum_of(may_support) {
            if std::mem::take(&mut self.reach.has_withdrawn) && !self.proposal.beats(&self.initial, &self.candidates) {
                self.propose(self.initial, now, out);
                self.check_quorum(Tally::Changed, now, out);
            }
        } else if !self.reach.has_withdrawn
            && now.millis_since(self.reach.since) >= WITHDRAW_AFTER_MS
            && self.votes.iter().any(|(id, ballot)| *id != self.me && ballot.vote.leader == self.me)
            && mark("a candidate without a quorum withdraws")
        {
            tracing::info!("this server reaches too few voters to lead: it withdraws from the election");
            self.reach.has_withdrawn = true;
            let without_data = std::mem::take(&mut self.without_data);
            self.begin_round(now, out);
            self.without_data = without_data;
        }
    }

    /// Whether a quorum would have answered by now.
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        now.millis_since(self.reach.since) >= self.settings.finalize_wait_ms
    }

    /// Rule P3: whether to follow a server that says that it leads, though no quorum confirms it. The leader needs a
    /// quorum's promises all the same. A server without data has forgotten its own, and could revive a deposed leader.
    pub(super) fn takes_word(&self, from: ServerId, vote: &Vote, now: Instant) -> bool {
        let (epoch, _) = self.own.last;
        vote.leader == from
            && self.is_slow(now)
            && self.decide_at.is_none()
            && !self.lacks_data()
            && !self.settings.has_oracle
            && vote.peer_epoch >= epoch.0
            && mark("a leader is followed on its word")
    }
}

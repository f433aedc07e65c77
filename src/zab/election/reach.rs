//! Elections in which not every voter reaches every other (`links.md`, rules P1 to P4).
//!
//! Voters pass on each other's votes, so the best candidate can win although it reaches no quorum itself. It could then
//! never lead. Such a candidate *withdraws*: it marks its own vote so that others do not adopt it. The mark is a
//! comment in the notification's list of servers, which Apache ZooKeeper and earlier releases ignore.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::Notification;
use ringkeeper_wire::marks::mark;

use super::{Election, ElectionEffect, Tally, Vote};
use crate::detector::timers::{HEARD_WITHIN_MS, WITHDRAW_AFTER_MS};

pub(super) const WITHDRAWN_PREFIX: &str = "#withdrawn\n";

#[derive(Debug, Default)]
pub(super) struct Candidacy {
    looking_since: Instant,
    /// The voters that have sent a vote since `looking_since`.
    last_votes: BTreeMap<ServerId, LastVote>,
    /// This server is not a candidate. Cleared when a quorum could support it, when it is in an epoch, or when
    /// [`Election::on_epoch_accepted`] ends its step back.
    pub has_withdrawn: bool,
    /// A withdrawn server stays so for this long from the start of an election. Nonzero only during a step back.
    pub withdrawal_ms: u64,
    /// During this step back, this server has accepted the epoch of a leader with a shorter log.
    was_ahead_of_a_leader: bool,
}

#[derive(Debug, Default)]
struct LastVote {
    /// When the voter's last vote arrived.
    at: Instant,
    /// The voter has withdrawn and has a longer log than this server, so it cannot vote for this server.
    is_ahead: bool,
}

impl Candidacy {
    pub(super) fn begin(&mut self, now: Instant) {
        self.looking_since = now;
        self.last_votes.clear();
    }

    /// Whether every running voter has had the time to answer in this election.
    pub(super) fn has_waited_for_all(&self, now: Instant) -> bool {
        now.millis_since(self.looking_since) >= HEARD_WITHIN_MS
    }
}

pub(super) fn is_withdrawn(notification: &Notification) -> bool {
    notification.config.as_deref().is_some_and(|text| text.starts_with(WITHDRAWN_PREFIX))
}

fn log_position(vote: &Vote) -> (i64, Zxid) {
    (vote.peer_epoch, vote.zxid)
}

impl Election {
    /// Whether this server should replace `current` by `vote`. A withdrawn server accepts any candidate whose log is at
    /// least as long as its own, whatever the id (rule P2).
    pub(super) fn prefers(&self, vote: &Vote, current: &Vote) -> bool {
        let gives_up_own_vote = self.candidacy.has_withdrawn && current.leader == self.me && vote.leader != self.me;
        vote.beats(current, &self.candidates)
            || gives_up_own_vote
                && self.candidates.weight(vote.leader) != 0
                && log_position(vote) >= log_position(current)
    }

    /// Records that a vote has arrived from this voter, and whether its log is too long for it to support this server.
    pub(super) fn record_vote_arrival(&mut self, from: ServerId, notification: &Notification, now: Instant) {
        let vote = Vote::of(notification);
        let last_vote = self.candidacy.last_votes.entry(from).or_default();
        last_vote.at = now;
        // A withdrawn vote describes the sender's own log. Any other vote may describe a third server's log, so it can
        // clear the flag but never set it.
        last_vote.is_ahead = if is_withdrawn(notification) {
            log_position(&vote) > log_position(&self.initial_vote)
        } else {
            last_vote.is_ahead && log_position(&vote) > log_position(&self.initial_vote)
        };
    }

    /// Withdraws this server until one election has lasted for `ms` (rule P4). Call this if it was elected but no
    /// quorum connected to it: the voters may be unable to reach its quorum port.
    pub fn step_back(&mut self, ms: u64) {
        self.candidacy.has_withdrawn = self.view.is_voter(self.me);
        self.candidacy.withdrawal_ms = ms;
        self.candidacy.was_ahead_of_a_leader = false;
    }

    /// Call when this server accepts the epoch of the elected leader. A leader with a shorter log fails if it needs this
    /// server. The others then elect it again so quickly that the step back would never run out.
    pub fn on_epoch_accepted(&mut self) {
        let is_ahead = log_position(&self.initial_vote) > log_position(&self.elected);
        if self.candidacy.withdrawal_ms == 0 || !is_ahead {
            return;
        }
        // The first such leader may fail for another reason, such as a slow disk. The next voter must get its turn.
        let is_first = !std::mem::replace(&mut self.candidacy.was_ahead_of_a_leader, true);
        if is_first && mark("a step back outlasts one failed leader") {
            return;
        }
        if mark("an accepted epoch ends a step back") {
            (self.candidacy.has_withdrawn, self.candidacy.withdrawal_ms) = (false, 0);
        }
    }

    /// Rule P1: withdraws if this server gets votes but reaches no quorum, and becomes a candidate again once it does.
    pub(super) fn review_candidacy(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if !self.is_voting() || self.lacks_data() {
            return;
        }
        if self.candidacy.has_withdrawn && now.millis_since(self.candidacy.looking_since) < self.candidacy.withdrawal_ms
        {
            return;
        }
        let may_support = |id| {
            let has_sent_recently = self
                .candidacy
                .last_votes
                .get(&id)
                .is_some_and(|it| !it.is_ahead && now.millis_since(it.at) <= HEARD_WITHIN_MS);
            id == self.me || has_sent_recently && !self.without_data.contains(&id)
        };
        if self.view.has_quorum_of(may_support) {
            // If this server had withdrawn, it is a candidate again. It proposes itself, unless it already supports a
            // better candidate.
            if std::mem::take(&mut self.candidacy.has_withdrawn)
                && !self.proposal.beats(&self.initial_vote, &self.candidates)
            {
                self.propose(self.initial_vote, now, out);
                self.check_quorum(Tally::Changed, now, out);
            }
        } else if !self.candidacy.has_withdrawn
            && now.millis_since(self.candidacy.looking_since) >= WITHDRAW_AFTER_MS
            // Withdrawing matters only if another voter supports this server.
            && self.votes.iter().any(|(id, ballot)| *id != self.me && ballot.vote.leader == self.me)
            && mark("a candidate without a quorum withdraws")
        {
            tracing::info!("this server reaches too few voters to lead: it withdraws from the election");
            self.candidacy.has_withdrawn = true;
            // A new round discards the votes for this server. Keep the list of voters without data, which it would
            // clear.
            let without_data = std::mem::take(&mut self.without_data);
            self.begin_round(now, out);
            self.without_data = without_data;
        }
    }

    /// Whether a quorum would have answered by now.
    pub(super) fn has_waited_finalize_time(&self, now: Instant) -> bool {
        now.millis_since(self.candidacy.looking_since) >= self.settings.finalize_wait_ms
    }

    /// Rule P3: whether to follow a server that reports LEADING, although no quorum confirms it. This is safe because
    /// the leader still needs a quorum to accept its epoch. A server without data must not do it: it has forgotten
    /// which epochs it accepted, and could revive a deposed leader.
    pub(super) fn follows_unconfirmed_leader(&self, from: ServerId, vote: &Vote, now: Instant) -> bool {
        // The sender must name itself, in an epoch at least as new as ours. Our own election must have run for the
        // usual wait without finding a quorum (`decide_at`). If there is an oracle, the oracle decides instead.
        let (epoch, _) = self.own.log_position;
        vote.leader == from
            && self.has_waited_finalize_time(now)
            && self.decide_at.is_none()
            && !self.lacks_data()
            && !self.settings.has_oracle
            && vote.peer_epoch >= epoch.0
            && mark("a leader is followed on its word")
    }
}

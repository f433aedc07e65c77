//! Decides whether this server *stands* as a candidate (`elections.md`, rules V2 and V3).
//!
//! Voters pass on each other's votes, so the best candidate can win although it could never lead. A server that does
//! not stand has *withdrawn*: it marks its own vote, so that others do not adopt it. The mark is a comment in the
//! notification's list of servers, which Apache ZooKeeper ignores.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;

use super::{Election, ElectionEffect, Tally, Vote};
use crate::detector::timers::{HEARD_WITHIN_MS, WITHDRAW_AFTER_MS};

/// A server's currentEpoch and last zxid. The greater position is the *longer* log.
type LogPosition = (i64, Zxid);

#[derive(Debug, Default)]
pub(super) struct Candidacy {
    looking_since: Instant,
    /// The voters that have sent a vote since `looking_since`.
    last_votes: BTreeMap<ServerId, LastVote>,
    pub has_withdrawn: bool,
    /// Set while this server lets the others go first, because its own term has failed. It has then withdrawn.
    yielding: Option<Yielding>,
    /// When this election began, or a voter last changed its vote.
    changed_at: Instant,
}

#[derive(Debug)]
struct LastVote {
    at: Instant,
    vote: Vote,
    state: PeerState,
    /// The voter's own log. Known once it has voted for itself.
    log: Option<LogPosition>,
}

#[derive(Debug)]
struct Yielding {
    /// The number of failed attempts when it began, including this server's term.
    failed_before: u32,
    /// How long elections have been stalled. The time adds up over elections. Otherwise a server whose wait is a little
    /// shorter would always stand again first, and take every turn.
    stalled_ms: u64,
    reviewed_at: Instant,
}

impl Candidacy {
    pub(super) fn begin(&mut self, now: Instant) {
        (self.looking_since, self.changed_at) = (now, now);
        self.last_votes.clear();
    }

    /// Whether every running voter has had the time to answer in this election.
    pub(super) fn has_waited_for_all(&self, now: Instant) -> bool {
        now.millis_since(self.looking_since) >= HEARD_WITHIN_MS
    }

    /// Rule V3: withdraws, so that the other voters get a turn.
    pub(super) fn yield_turn(&mut self, failed_before: u32, now: Instant) {
        self.has_withdrawn = true;
        self.yielding = Some(Yielding { failed_before, stalled_ms: 0, reviewed_at: now });
    }

    pub(super) fn on_epoch_begun(&mut self) {
        (self.has_withdrawn, self.yielding) = (false, None);
    }

    pub(super) fn record_vote(&mut self, from: ServerId, notification: &Notification, now: Instant) {
        let (vote, state) = (Vote::of(notification), notification.state);
        let before = self.last_votes.get(&from);
        if before.is_none_or(|before| (before.vote, before.state) != (vote, state)) {
            self.changed_at = now;
        }
        // A vote for another server shows only that the voter's own log is no longer than that server's.
        let log = match vote.leader == from {
            true => Some(log_position(&vote)),
            false => before.and_then(|before| before.log).map(|log| log.min(log_position(&vote))),
        };
        self.last_votes.insert(from, LastVote { at: now, vote, state, log });
    }
}

pub(super) fn is_withdrawn(notification: &Notification) -> bool {
    notification.config.as_ref().is_some_and(|text| text.is_withdrawn)
}

fn log_position(vote: &Vote) -> LogPosition {
    (vote.peer_epoch, vote.zxid)
}

impl Election {
    /// Whether this server should replace `current` by `vote`. A withdrawn server accepts any candidate whose log is at
    /// least as long as its own, whatever the id.
    pub(super) fn prefers(&self, vote: &Vote, current: &Vote) -> bool {
        let gives_up_own_vote = self.candidacy.has_withdrawn && current.leader == self.me && vote.leader != self.me;
        vote.beats(current, &self.candidates)
            || gives_up_own_vote
                && self.candidates.weight(vote.leader) != 0
                && log_position(vote) >= log_position(current)
    }

    /// Withdraws this server, or lets it stand again.
    pub(super) fn review_candidacy(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.state != PeerState::Looking || self.has_resigned || !self.is_candidate() || self.lacks_data() {
            return;
        }
        self.review_yielding(now);
        if self.candidacy.yielding.is_some() {
            return;
        }
        if self.is_backed(now) {
            // It proposes itself, unless it already supports a better candidate.
            if std::mem::take(&mut self.candidacy.has_withdrawn)
                && !self.proposal.beats(&self.initial_vote, &self.candidates)
            {
                self.propose(self.initial_vote, now, out);
                self.check_quorum(Tally::Changed, now, out);
            }
        } else if !self.candidacy.has_withdrawn
            && now.millis_since(self.candidacy.looking_since) >= WITHDRAW_AFTER_MS + self.distance_ms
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

    /// The voter's last vote, if the voter still answers.
    fn recent_vote_of(&self, voter: ServerId, now: Instant) -> Option<&LastVote> {
        let is_recent = |last: &&LastVote| now.millis_since(last.at) <= HEARD_WITHIN_MS + self.distance_ms;
        self.candidacy.last_votes.get(&voter).filter(is_recent)
    }

    /// Rule V2: whether the voters that could follow this server are the quorums that leading needs.
    fn is_backed(&self, now: Instant) -> bool {
        let could_follow =
            |last: &LastVote| last.vote.zxid != Zxid::NONE && last.log <= Some(log_position(&self.initial_vote));
        self.has_leading_quorum(|id| id == self.me || self.recent_vote_of(id, now).is_some_and(could_follow))
    }

    /// Rule V3: stops yielding once the other voters have had their turns, or take none.
    fn review_yielding(&mut self, now: Instant) {
        let Some(mut yielding) = self.candidacy.yielding.take() else { return };
        let has_leader = |id: &ServerId| {
            !self.unreachable.contains(id)
                && self.recent_vote_of(*id, now).is_some_and(|last| last.state != PeerState::Looking)
        };
        // Within one wait after the last change of a vote, the others may still decide.
        let wait_ms = self.finalize_wait_ms();
        let stalled_since = self.candidacy.changed_at.plus_ms(wait_ms).max(yielding.reviewed_at);
        if !self.candidacy.last_votes.keys().any(has_leader) {
            yielding.stalled_ms += now.millis().saturating_sub(stalled_since.millis());
        }
        yielding.reviewed_at = now;
        let failed_since = self.attempts.failed_count - yielding.failed_before;
        // A voter that seems to be down may only be cut off from this server. So after repeated failures, the others
        // get at least one attempt.
        let may_skip_others = yielding.failed_before == 1 || failed_since > 0;
        let is_over = yielding.stalled_ms >= wait_ms && mark("a stalled election ends a yield")
            || failed_since as usize >= self.candidates.voters().count()
            || may_skip_others && self.is_indispensable() && mark("the only voter that can lead does not yield");
        self.candidacy.yielding = (!is_over).then_some(yielding);
    }

    /// Whether no other running voter can lead: each has a shorter log, and needs this server for its quorum.
    fn is_indispensable(&self) -> bool {
        let is_other = |id: ServerId| id != self.me && !self.unreachable.contains(&id);
        let cannot_lead = |id: ServerId| {
            let Some(log @ (_, zxid)) = self.candidacy.last_votes.get(&id).and_then(|last| last.log) else {
                return false;
            };
            // A voter needs a quorum of the next view only if it has logged that view.
            let next = self.next_view.as_ref().filter(|next| zxid.0 >= next.version);
            let has_quorum = std::iter::once(&self.view).chain(next).all(|view| view.has_quorum_of(is_other));
            zxid == Zxid::NONE || log < log_position(&self.initial_vote) && !has_quorum
        };
        self.view.voters().filter(|id| is_other(*id)).all(cannot_lead)
    }

    /// Whether a quorum of nearby voters would have answered by now.
    pub(super) fn has_waited_finalize_time(&self, now: Instant) -> bool {
        now.millis_since(self.candidacy.looking_since) >= self.settings.finalize_wait_ms
    }

    /// Rule V5: whether to follow a server that reports LEADING, although no quorum confirms it. This is safe because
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

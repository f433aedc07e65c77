//! When a quorum last followed this leader: its own clients are served on that, and its learners' (`mail::Lease`). A leader that
//! hears no quorum gives up, so that those who still hear it are free to vote.

use std::collections::VecDeque;

use ringkeeper_wire::base::{Instant, LinkId, Zxid};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::peer::Packet;

use super::{Leader, LeaderEffect};
use crate::learners::{Link, LinkStage};

/// A follower of ours speaks several times as often.
const HEARD_MS: u64 = 250;

/// For so long a leader waits for a quorum to be heard again.
const QUORUM_WAIT_MS: u64 = 1_000;

const NO_QUORUM: &str = "fewer than a quorum of voters are heard";

/// Unanswered rounds whose times are kept.
const ROUNDS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// By the driver's clock, which also runs while this server stands still.
    led: Instant,
    /// Rounds of pings that no quorum has answered yet, and when they began.
    rounds: VecDeque<(u64, Instant)>,
    /// When a quorum was heard last, in hearing time.
    heard: Instant,
    /// When the links are counted next.
    next_check: Instant,
    /// The last proposal that lets a session expire.
    last_expiry: Zxid,
    /// A member of an earlier epoch that knows no leases may be serving clients.
    is_after_mixed: bool,
}

impl Leader {
    /// A quorum followed this leader then, or later.
    #[doc(hidden)]
    pub fn led(&self) -> Instant {
        self.tenure.led
    }

    #[doc(hidden)]
    pub fn note_expiry(&mut self, zxid: Zxid) {
        self.tenure.last_expiry = zxid;
    }

    #[doc(hidden)]
    pub fn is_after_mixed(&self) -> bool {
        self.tenure.is_after_mixed
    }

    #[doc(hidden)]
    pub fn set_after_mixed(&mut self, is_after_mixed: bool) {
        self.tenure.is_after_mixed = is_after_mixed;
    }

    /// Whether a member that knows no leases may be serving clients anywhere.
    #[doc(hidden)]
    pub fn is_mixed(&self) -> bool {
        self.tenure.is_after_mixed || self.learners.are_mixed()
    }

    /// A quorum has acknowledged NEWLEADER, which was sent at `since` or later.
    pub(super) fn begin_tenure(&mut self, since: Instant, now: Instant) {
        self.tenure.next_check = now.plus_ms(self.learners.timing().tick_ms);
        (self.tenure.led, self.tenure.heard) = (since, self.learners.now());
    }

    /// Pings the learners, or asks the oracle in their place.
    #[doc(hidden)]
    pub fn ask_who_follows(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.ping(self.last_proposed, out);
        if self.is_established() {
            self.tenure.rounds.truncate(ROUNDS_MAX - 1);
            self.tenure.rounds.push_back((self.learners.round(), now));
            self.renew();
        }
        if self.is_alone() || self.serves_alone() {
            self.put_to_oracle(out);
        }
    }

    pub(super) fn renew(&mut self) {
        while let Some(&(_, at)) = self.tenure.rounds.front().filter(|(round, _)| self.led_in(*round, None)) {
            self.tenure.led = at;
            self.tenure.rounds.pop_front();
        }
    }

    /// A learner asks for a lease. The answer waits for nothing.
    pub(super) fn grant(&mut self, link: LinkId, asked: Terms, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.on_question(link, asked);
        let Some(state) = self.learners.get(link) else { return };
        // It has followed when it asked, which is what its lease counts from.
        let is_enough = self.is_quorum(state.votes.then_some(state.server), |_| false);
        let age_ms = if is_enough { 0 } else { now.micros_since(self.tenure.led).div_ceil(1000) };
        let last = self.tenure.last_expiry;
        let is_behind_expiry = last > self.last_committed || state.syncs.holds_up(last);
        let (is_mixed, identity) = (self.is_mixed(), self.learners.identity());
        self.learners.grant(link, Terms { age_ms, is_mixed, is_behind_expiry, identity }, out);
    }

    /// Apache's observer masters need the answers about sessions in the order of their questions.
    #[doc(hidden)]
    pub fn answer_in_turn(&mut self, link: LinkId, answer: &Packet, out: &mut Vec<LeaderEffect>) {
        match self.learners.get_mut(link) {
            Some(state) if !state.is_ours && !state.syncs.is_empty() => {
                state.syncs.answer(Zxid::ZERO, None, answer.to_bytes())
            }
            _ => self.learners.send(link, answer, out),
        }
    }

    /// Apache's followers may stand still for a collection of garbage, so they have until syncLimit, when their links end.
    pub(super) fn judge_quorum(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if now >= self.tenure.next_check {
            self.tenure.next_check = now.plus_ms(self.learners.timing().tick_ms);
            if !self.hears_quorum() && !self.may_go_on(out) {
                return self.abdicate(NO_QUORUM.into(), out);
            }
        }
        let now = self.learners.now();
        let is_heard = |link: &Link| link.reports.is_foreign() || now.millis_since(link.heard) <= HEARD_MS;
        if self.serves_alone() || self.has_quorum_with(|link| link.stage == LinkStage::Live && is_heard(link)) {
            self.tenure.heard = now;
        } else if now.millis_since(self.tenure.heard) <= QUORUM_WAIT_MS {
        } else if self.has_oracle() {
            let silent = self.learners.iter().find(|(_, link)| link.votes && link.stage == LinkStage::Live);
            if let Some((link, _)) = silent {
                self.learners.drop_link(link, "it is silent: the oracle decides", out);
            }
        } else {
            self.abdicate(NO_QUORUM.into(), out);
        }
    }
}

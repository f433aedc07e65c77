//! A learner whose leader is silent *suspects* it: it asks the voters, and keeps its link, transfer and clients
//! meanwhile. The leader's next byte ends the suspicion. `zab/links.md` has the rules.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Election;
use ringkeeper_zab::sessions::Ability;

use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

const ASK_EVERY_MS: u64 = 100;

/// How long another voter's word counts.
const WORD_MS: u64 = 3 * ASK_EVERY_MS;

/// How long TCP gets to recover once the network works again, beside the time that distance takes.
const RECOVERY_MS: u64 = 200;

/// After so long a cut, TCP's next attempt is seconds away.
const BACKED_OFF_MS: u64 = 3_000;

#[derive(Default)]
pub struct Suspicion {
    inquiry: Option<Inquiry>,
    /// When each voter has last said that it suspects the same leader.
    shared_by: BTreeMap<ServerId, Instant>,
}

struct Inquiry {
    since: Instant,
    next_question: Instant,
    /// The first word of any voter, and of a server that this one could learn from.
    reached_any: Option<Instant>,
    reached_source: Option<Instant>,
    has_election_begun: bool,
}

impl Suspicion {
    pub fn since(&self) -> Option<Instant> {
        self.inquiry.as_ref().map(|it| it.since)
    }

    /// Whether no voter has answered since the leader fell silent.
    pub fn is_isolated(&self) -> bool {
        self.inquiry.as_ref().is_some_and(|it| it.reached_any.is_none())
    }

    pub fn end(&mut self) {
        self.inquiry = None;
    }
}

impl Member {
    #[inline]
    pub(in super::super) fn suspects_leader(&self) -> bool {
        matches!(&self.role, Role::Following(following) if following.suspicion.inquiry.is_some())
    }

    /// Whether an election may need this member.
    fn is_elector(&self) -> bool {
        let may_be_voter = !self.settings.observer || self.settings.reconfig.is_some() && self.is_in_epoch();
        may_be_voter && (self.is_in_epoch() || self.voting.election().has_vote())
    }

    /// At each tick while the leader is overdue.
    pub(super) fn suspect_leader(&mut self, cx: &mut Context<'_>) {
        let (now, is_elector, following) = (cx.now.mono, self.is_elector(), self.role.following());
        let leader = following.leader();
        let inquiry = following.suspicion.inquiry.get_or_insert_with(|| {
            tracing::info!(%leader, "the leader is silent: asking the voters whether they still reach it");
            self.voting.begin_inquiry();
            Inquiry {
                since: now,
                next_question: now,
                reached_any: None,
                reached_source: None,
                has_election_begun: false,
            }
        });
        if now >= inquiry.next_question {
            inquiry.next_question = now.plus_ms(ASK_EVERY_MS);
            let election = self.voting.election();
            let question = if is_elector { election.suspicion_of(leader) } else { election.question() };
            self.settings.view.voters().for_each(|voter| self.voting.notify(voter, &question, &self.settings, cx));
        }
        self.voting.ask_silent_voters(cx);
        self.voting.redial_hanging(cx);
        self.judge_suspicion(cx);
    }

    /// A notification has come, and may end the role.
    pub(in super::super) fn weigh_word(&mut self, from: ServerId, word: &Notification, cx: &mut Context<'_>) {
        let Role::Following(following) = &mut self.role else { return };
        let (now, leader, source, epoch) = (cx.now.mono, self.voting.leader(), following.leader(), following.epoch().0);
        if !self.voting.election().candidates().is_voter(from) {
            return;
        }
        if Election::suspect_in(word) == Some(leader) {
            following.suspicion.shared_by.insert(from, now);
        }
        let Some(inquiry) = &mut following.suspicion.inquiry else { return };
        let is_looking = word.state == PeerState::Looking;
        // An observer's master may follow another leader than the observer has seen elected.
        let has_rival = word.peer_epoch == epoch && word.leader != leader && source == leader;
        let is_replaced = !is_looking && (word.peer_epoch > epoch || has_rival);
        if is_replaced || from == source && is_looking && Election::suspect_in(word).is_none() {
            return self.lose_leader("the leader is silent, and its epoch is over", cx);
        }
        inquiry.reached_any.get_or_insert(now);
        inquiry.has_election_begun |= is_looking && word.zxid != Zxid::NONE;
        if from == leader && word.state == PeerState::Leading || source != leader {
            inquiry.reached_source.get_or_insert(now);
        }
        self.judge_suspicion(cx);
    }

    fn judge_suspicion(&mut self, cx: &mut Context<'_>) {
        let (now, is_elector, following) = (cx.now.mono, self.is_elector(), self.role.following());
        let Suspicion { inquiry: Some(inquiry), shared_by } = &following.suspicion else { return };
        let recovery_ms =
            RECOVERY_MS + self.voting.mesh().distance_ms().max(4 * following.lease_requests.round_trip_ms);
        let has_recovered = |reached: Instant| now.millis_since(reached) >= recovery_ms;
        if let Some(reached) = inquiry.reached_source.filter(|_| following.is_live()) {
            // An observer would lose its clients with its master. TCP may pause for as long as the network was away.
            let away_ms = reached.millis_since(inquiry.since);
            let waits = following.leader() != self.voting.leader()
                && away_ms >= recovery_ms
                && mark("an observer waits for TCP");
            let pause_ms = if waits { away_ms + self.false_alarms.timeout_ms() } else { 0 };
            // A new link to the leader costs no client, and is quicker than such a pause.
            let is_wait_in_vain = away_ms >= BACKED_OFF_MS
                && following.leader() == self.voting.leader()
                && following.learner.leader_ability() >= Ability::TakesBack
                && now.millis_since(reached) >= ASK_EVERY_MS
                && mark("a long cut needs no recovery time");
            if (is_wait_in_vain || has_recovered(reached.plus_ms(pause_ms)))
                && mark("a dead link to a live leader is replaced")
            {
                if following.leader() == self.voting.leader() {
                    self.voting.reappoint_leader();
                }
                self.lose_leader("the connection to the leader is silent, though the network works", cx);
            }
            return;
        }
        // If the voters were out of reach too, then the fault may have been the network's, and be over.
        let is_network_well =
            inquiry.reached_any.is_none_or(|at| at.millis_since(inquiry.since) < recovery_ms || has_recovered(at));
        let agrees =
            |id| id == self.settings.me || shared_by.get(&id).is_some_and(|at| now.millis_since(*at) <= WORD_MS);
        let view = &self.settings.view;
        let is_confirmed = inquiry.has_election_begun
            || is_network_well && view.has_quorum_of(agrees)
            || self.settings.election.has_oracle && view.voters().count() == 2;
        let has_held_enough = following.is_live() && now.millis_since(inquiry.since) >= self.hold_ms;
        if is_elector && is_confirmed || has_held_enough || !mark("a suspicion destroys nothing") {
            let why = format!("the leader said nothing for {} ms", following.learner.silent_ms(now));
            self.leave_silent_leader(&why, cx);
        }
    }

    pub(super) fn leave_silent_leader(&mut self, why: &str, cx: &mut Context<'_>) {
        let following = self.role.following();
        if following.is_live() {
            self.false_alarms.on_left(following.leader(), following.suspicion.since().unwrap_or(cx.now.mono));
        }
        if following.leader() == self.voting.leader() {
            self.voting.on_leader_silent(cx);
        }
        self.lose_leader(why, cx);
    }
}

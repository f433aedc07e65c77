//! Tracks when a quorum last answered this leader's pings. Members may serve clients only for a limited time after that
//! moment, because a new leader could then expire their sessions. A leader that loses its quorum abdicates, so that its
//! remaining followers are free to vote.
//!
//! This file also answers the learners' lease requests.

use std::collections::VecDeque;

use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::lease::{AnswerTerms, RequestTerms};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::codec::touches::Touches;
use ringkeeper_wire::marks::mark;

use super::{Abdication, Leader, LeaderEffect};
use crate::detector::timers::{QUIET_MS, QUORUM_WAIT_MS};
use crate::learners::{LearnerFault, LearnerLink, LinkStage, MasterEffect};
use crate::sessions::{Ability, Evidence, Peers};

/// How many unanswered rounds of pings have their start time kept.
const ROUNDS_MAX: usize = 64;

/// How many uncommitted expiries an answer can name.
const EXPIRIES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct QuorumLease {
    /// The start of the latest round of pings that a quorum has answered, or initially of the synchronization. Uses the
    /// driver's clock, which also runs while this server is paused.
    quorum_confirmed_at: Instant,
    /// The number and start time of ping rounds that no quorum has answered yet. Ascending, and at most `ROUNDS_MAX`.
    rounds: VecDeque<(u64, Instant)>,
    /// When a quorum was last active. By the clock of [`Learners::now`](crate::Learners::now), which skips our pauses.
    quorum_seen_at: Instant,
    /// The time of the next check that a quorum is still connected.
    next_check: Instant,
    /// The zxid of the last proposed expiry, or 0. No zxid in `expiries` is higher.
    last_expiry: Zxid,
    /// The latest expiries, oldest first, and at most `EXPIRIES_MAX`.
    expiries: VecDeque<(Zxid, SessionId)>,
    /// The zxid of the newest expiry whose session is not in `expiries`, or 0. Never above `last_expiry`.
    last_unlisted_expiry: Zxid,
    /// How long a follower waits for a silent leader, if it has this server's settings.
    timeout_ms: u64,
    /// A member without leases may still be serving clients under an earlier epoch.
    is_after_mixed: bool,
    /// This leader has begun to relay touches to the voters, so that the next leader knows them. Never reset.
    relays_touches: bool,
    leadership_requester: Option<ServerId>,
}

impl QuorumLease {
    /// The zxid of the newest expiry that satisfies `predicate`, or 0. The search is binary, so `predicate` must
    /// be true up to some zxid and false after it.
    fn last_expiry_matching(&self, predicate: impl Fn(Zxid) -> bool) -> Zxid {
        let listed = self.expiries.range(..self.expiries.partition_point(|(zxid, _)| predicate(*zxid))).next_back();
        let unlisted = Some(self.last_unlisted_expiry).filter(|zxid| predicate(*zxid));
        listed.map(|(zxid, _)| *zxid).max(unlisted).unwrap_or(Zxid::ZERO)
    }
}

impl Leader {
    /// The last time at which a quorum is known to have followed this leader.
    pub fn led(&self) -> Instant {
        self.lease.quorum_confirmed_at
    }

    /// Records that the proposal `zxid` ends `session`. Leases of other sessions can be renewed before the expiry commits.
    pub fn note_expiry_of(&mut self, session: SessionId, zxid: Zxid) {
        let lease = &mut self.lease;
        lease.last_expiry = zxid;
        lease.expiries.push_back((zxid, session));
        if lease.expiries.len() > EXPIRIES_MAX
            && let Some((oldest, _)) = lease.expiries.pop_front()
        {
            lease.last_unlisted_expiry = oldest;
        }
    }

    /// Sets the minimum time to wait for a lost quorum.
    pub fn set_timeout(&mut self, timeout_ms: u64) {
        self.lease.timeout_ms = timeout_ms;
    }

    pub fn is_after_mixed(&self) -> bool {
        self.lease.is_after_mixed
    }

    pub fn set_after_mixed(&mut self, is_after_mixed: bool) {
        self.lease.is_after_mixed = is_after_mixed;
    }

    /// Whether a member without leases may be serving clients anywhere.
    pub fn is_mixed(&self) -> bool {
        self.lease.is_after_mixed || self.learners.are_mixed()
    }

    /// Takes over the member's table for this term. [`Leader::review_peers`] hands it back.
    pub fn set_peers(&mut self, peers: Peers) {
        (self.lease.is_after_mixed, self.peers) = (!peers.are_all_leased(), peers);
    }

    /// Updates the members' abilities from their links, and returns them.
    pub fn review_peers(&mut self) -> &Peers {
        for (_, link) in self.learners.iter().filter(|(_, link)| self.views.lists(link.server)) {
            let (ability, keeps_tls_ports) = (link.reports.ability(), link.reports.keeps_tls_ports());
            self.peers.note(Evidence::Link { server: link.server, ability, keeps_tls_ports });
        }
        self.peers.note(Evidence::AllLeased(!self.is_mixed()));
        &self.peers
    }

    /// A member that would drop the TLS ports of a list of servers. An absent member counts as last seen.
    pub fn dropping_tls_ports(&mut self) -> Option<ServerId> {
        self.review_peers();
        let last_seen = self.peers.dropping_tls_ports().find(|id| self.views.lists(*id));
        self.learners.dropping_tls_ports().or(last_seen)
    }

    /// From now on the next leader may rely on the touches that this one relays.
    pub fn on_touches_relayed(&mut self) {
        self.lease.relays_touches = true;
    }

    /// Takes the received summaries of touches.
    #[inline]
    pub fn take_summaries(&mut self) -> Vec<(ServerId, Touches)> {
        std::mem::take(&mut self.summaries)
    }

    /// Whether every voter, as leader, would support ClickHouse Keeper's writes. An absent voter counts as last seen.
    pub fn review_keeper_writes(&mut self) -> bool {
        self.review_peers();
        let mut voters = self.views.iter().flat_map(|view| view.voters());
        voters.all(|id| id == self.me || self.peers.ability(id, self.learners.shown_by(id)) == Ability::Full)
    }

    pub fn take_candidate(&mut self) -> Option<ServerId> {
        self.lease.leadership_requester.take()
    }

    /// A quorum has acknowledged NEWLEADER, which was sent at `since` or later.
    pub(super) fn begin_lease(&mut self, since: Instant, now: Instant) {
        self.lease.next_check = now.plus_ms(self.learners.timing().tick_ms);
        (self.lease.quorum_confirmed_at, self.lease.quorum_seen_at) = (since, self.learners.now());
    }

    /// Starts a round of pings. If the other of two voters is absent, also asks the oracle.
    pub fn start_ping_round(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.learners.ping(self.last_proposed, out);
        if self.is_established() {
            self.lease.rounds.truncate(ROUNDS_MAX - 1);
            let round = self.learners.round();
            debug_assert!(self.lease.rounds.back().is_none_or(|(previous, _)| *previous < round));
            self.lease.rounds.push_back((round, now));
            for (_, link) in self.learners.iter_mut().filter(|(_, link)| link.stage == LinkStage::Live) {
                link.ping_timer.on_ping(round, now);
            }
            self.renew_lease();
        }
        if self.oracle_decides_commits() || self.oracle_decides_lease() {
            self.ask_oracle(out);
        }
    }

    /// Moves the lease up to the start of the latest round of pings that a quorum has answered.
    pub(super) fn renew_lease(&mut self) {
        while let Some(&(_, at)) = self.lease.rounds.front().filter(|(round, _)| self.has_quorum_answered(*round, None))
        {
            self.lease.quorum_confirmed_at = at;
            self.lease.rounds.pop_front();
        }
    }

    /// Answers a learner's request for a lease. The answer bypasses the data that is queued for the link, so that a
    /// backlog of writes cannot make the lease run out.
    ///
    /// The answer can therefore arrive before the commit that expires a session. The learner must not keep serving that
    /// session, so the answer lists all such sessions.
    pub(super) fn grant_lease(
        &mut self,
        link: LinkId,
        request: RequestTerms,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) {
        self.learners.on_lease_request(link, request);
        let Some(learner) = self.learners.get(link) else { return };
        // The learner counts its lease from the time of its request, and it was following us then. If we two are a
        // quorum, as with three voters, the request itself is a confirmation of age 0.
        let makes_quorum = self.is_quorum(learner.role.votes().then_some(learner.server), |_| false);
        let age_ms = if makes_quorum { 0 } else { now.micros_since(self.lease.quorum_confirmed_at).div_ceil(1000) };
        // `last_queued_expiry` is the last expiry whose commit was queued for the link. `last_sent_expiry` is the last
        // that has also left the queue. If the queue lags by more than syncLimit, `queue_lag_ms` is that lag, so that a
        // learner this far behind gets no fresh lease.
        let is_queued = |zxid: Zxid| zxid <= self.last_committed && !learner.syncs.is_holding(zxid);
        let last_queued_expiry = self.lease.last_expiry_matching(is_queued);
        let (server, (last_sent_expiry, queue_lag_ms)) =
            (learner.server, self.learners.prepare_lease_bypass(link, last_queued_expiry));
        let age_ms = age_ms.max(queue_lag_ms);
        // Rule L7: name the sessions of all later expiries. If they are too many or not all known, name none. The
        // learner then sees `is_behind_expiry` without a list, and treats none of its touches as confirmed.
        let is_unsent = |zxid: Zxid| zxid > last_sent_expiry;
        let is_behind_expiry = is_unsent(self.lease.last_expiry);
        let expiries = &self.lease.expiries;
        let first_unsent = expiries.partition_point(|(zxid, _)| !is_unsent(*zxid));
        let can_list_expiries = is_behind_expiry
            && !is_unsent(self.lease.last_unlisted_expiry)
            && self.learners.may_list_expiries(link, expiries.len() - first_unsent, out)
            && mark("a lease names the expiring sessions");
        let first = if can_list_expiries { first_unsent } else { expiries.len() };
        if request.asks_to_lead {
            self.lease.leadership_requester = Some(server);
        }
        let terms = AnswerTerms {
            age_ms,
            is_mixed: self.is_mixed(),
            is_behind_expiry,
            identity: self.learners.identity(),
            // The remaining flags announce features. `takes_back` lets a learner rejoin this epoch with its clients.
            logs_moves: true,
            has_keeper_writes: self.review_keeper_writes(),
            takes_back: true,
            evicts: true,
            shares_touches: self.lease.relays_touches,
        };
        let expiring = self.lease.expiries.range(first..).map(|(_, session)| *session);
        out.push(MasterEffect::Send { link, bytes: terms.packet(expiring).to_bytes() }.into());
    }

    /// Answers a learner's REVALIDATE for a client that has reconnected. The reconnection was just logged as the last
    /// proposal, and the client must wait for its commit. There are three cases:
    ///
    /// - The learner waits for that commit itself (`awaits_moves`). It gets the answer at once, with the zxid.
    /// - Any other ringkeeper learner gets the answer after the commit.
    /// - An Apache learner is answered by [`Leader::answer_in_order`]. But if the client's timeout is not committed yet
    ///   (`is_raised`), it gets the answer after the commit too.
    pub fn answer_when_committed(
        &mut self,
        link: LinkId,
        answer: &Packet,
        is_raised: bool,
        out: &mut Vec<LeaderEffect>,
    ) {
        let answer_with_zxid = Packet { zxid: self.last_proposed, ..answer.clone() };
        match self.learners.get_mut(link).filter(|learner| learner.takes_extensions || is_raised) {
            Some(learner) if !learner.takes_extensions => {
                learner.syncs.queue_answer(self.last_proposed, None, answer.to_bytes())
            }
            Some(learner) if learner.reports.awaits_moves() => self.learners.send(link, &answer_with_zxid, out),
            Some(learner) => learner.syncs.queue_answer(self.last_proposed, None, answer_with_zxid.to_bytes()),
            None => self.answer_in_order(link, answer, out),
        }
    }

    /// Sends an answer about a session. An Apache learner gets it behind the answers that still wait, because an Apache
    /// observer master needs them in the order of its requests.
    pub(crate) fn answer_in_order(&mut self, link: LinkId, answer: &Packet, out: &mut Vec<LeaderEffect>) {
        match self.learners.get_mut(link) {
            Some(learner) if !learner.takes_extensions && !learner.syncs.is_empty() => {
                learner.syncs.queue_answer(Zxid::ZERO, None, answer.to_bytes())
            }
            _ => self.learners.send(link, answer, out),
        }
    }

    /// Abdicates if the quorum is lost (rule S6). A ringkeeper follower stops counting after a short silence. An Apache
    /// follower may pause for garbage collection, so it counts until syncLimit ends its link.
    pub(super) fn check_quorum(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        // The connections are normally counted once per tickTime. Count them at once if all voters have disconnected,
        // as they do when this server was paused. Its clients need a new leader before their leases run out.
        let have_all_voters_left = !self.has_oracle()
            && now.millis_since(self.lease.quorum_confirmed_at) > QUIET_MS
            && self.learners.has_no_voter_link();
        if now >= self.lease.next_check || have_all_voters_left {
            self.lease.next_check = now.plus_ms(self.learners.timing().tick_ms);
            if !self.has_synced_quorum() && !self.defer_to_oracle(out) {
                return self.abdicate(Abdication::QuorumLost, out);
            }
        }
        // The voters may also be connected but silent. Measure that on a clock that skips this server's own pauses.
        let now = self.learners.now();
        let is_active = |link: &LearnerLink| {
            link.reports.ability() == Ability::PlainZab || now.millis_since(link.last_seen) <= QUIET_MS
        };
        if self.oracle_decides_lease() || self.has_quorum_with(|link| link.stage == LinkStage::Live && is_active(link))
        {
            self.lease.quorum_seen_at = now;
        } else if now.millis_since(self.lease.quorum_seen_at) <= QUORUM_WAIT_MS.max(self.lease.timeout_ms) {
            // Keep waiting: the quorum may come back.
        } else if self.has_oracle() {
            // The oracle decides only while the other voter is disconnected, so drop its link.
            let silent = self.learners.iter().find(|(_, link)| link.role.votes() && link.stage == LinkStage::Live);
            if let Some((link, _)) = silent {
                self.learners.drop_for_fault(link, LearnerFault::SilentWithOracle, out);
            }
        } else {
            self.abdicate(Abdication::QuorumLost, out);
        }
    }
}

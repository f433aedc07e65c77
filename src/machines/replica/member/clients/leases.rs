//! Renews the lease under which a member's shards answer clients (`mail::Lease`). The lease ensures that a member stops
//! serving a session before any leader can expire that session.
//!
//! ```text
//!   shard --touches--> learner --touches, then a lease request--> leader --touches, then a ping--> voters
//!         <--lease----         <--the answer to that request-----        <--answers to the ping---
//! ```
//!
//! A shard reports touches to its member as `Heard`. A learner reports them to the leader in PING packets, and the
//! leader relays them to the voters. The voters need them because the next leader continues the session timeouts from
//! their records.
//!
//! A *quorum confirmation* is a ping of the leader that a quorum has answered. A lease consists of two times:
//!
//! - `reported`: the leader has all of the shard's touches up to this time.
//! - `led`: the time of the last quorum confirmation.
//!
//! With a session timeout T, these rules of `zab/sessions.md` apply:
//!
//! - L1: a shard stops serving a session T after the session's last touch that the leader has.
//! - L2: it also stops T/3 (at least 1 s, at most T) after `led`, because another leader may have been elected.
//! - L3: `led` is capped at 1 s after the first touch that has not reached a quorum. This limits how much activity the
//!   next leader can be unaware of. For example, if a quorum has a shard's reports only up to second 10, it may lack a
//!   touch right after second 10. A confirmation at second 13 then counts as second 11. The cap does not apply under a
//!   leader that has not relayed any touches yet.
//!
//! A lease request carries the age of the reported touches in its terms. The leader's answer carries the age of
//! `led`.
//!
//! Both times of a lease are taken before the lease request is sent, so a delayed answer cannot extend a lease.

use std::collections::VecDeque;

use ringkeeper_state::mail::{AnswerKind, Lease, Service, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, ShardId, limits};
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_wire::codec::lease::{AnswerTerms, RequestTerms};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::sessions::{Ability, TouchRecord, UNSHARED_MS_MAX};

use crate::replica::core::Core;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;
use crate::replica::{EnsembleSettings, Replica};

/// A lease request and its answer are sent as REVALIDATE packets for this session id, which is 0.
pub(crate) const LEASE_REQUEST: SessionId = SessionId::NONE;

/// An Apache leader has no leases, and counts each lease request as a client's handshake. So a learner asks it less
/// often: every 250 ms, or eight times within the shortest session timeout if that is more often.
const APACHE_INTERVAL_MS_MAX: u64 = 250;
const APACHE_REQUESTS_PER_TIMEOUT: u64 = 8;

/// Shards report at each tick. A lease request waits an extra half tick for a late report.
const SHARD_WAIT_MS: u64 = Replica::TICK_MS * 3 / 2;

/// The value of [`Lease::reported`] that acknowledges no touch.
const NO_TOUCH_ACKNOWLEDGED: Instant = Instant(0);

/// The limit on unanswered lease requests, and on earlier reports that await a quorum.
const UNANSWERED_MAX: usize = 256;

/// An Apache observer master forwards a lease request at once, but forwards touches only every half `tickTime`. So its
/// answer does not prove that the leader has the latest touches. This function returns how far those touches may lag:
/// half of `tickTime`, plus an eighth as a safety margin.
fn apache_master_lag_ms(settings: &EnsembleSettings) -> u64 {
    settings.tick_ms * 5 / 8
}

/// A member's lease state, which survives role changes.
pub(crate) struct Leases {
    /// For each shard, the time up to which it has reported its touches to the replica. Indexed by shard id.
    reported_through: Vec<Instant>,
    /// The shortest session timeout that any client has requested here. Never increases.
    shortest_timeout_ms: Option<i32>,
    /// The last time at which a quorum is known to have followed the leader. Never decreases, and is never in the
    /// future.
    quorum_confirmed_at: Instant,
    /// For each shard, the time up to which a quorum has its touches. Has the same length as `reported_through`.
    at_quorum_through: Vec<Instant>,
    /// The reports that the leader has and a quorum may lack, oldest first. Has at most `UNANSWERED_MAX + 1` entries,
    /// and is cleared when the role ends.
    awaiting_quorum: VecDeque<TouchReport>,
    /// The last known touch of each session. It lets a new leader continue the session timeouts.
    pub touches: TouchRecord,
}

/// Touches that have reached the leader. The leader relays touches ahead of its pings, so any quorum confirmation at or
/// after `leader_had_at` proves that a quorum has them.
struct TouchReport {
    leader_had_at: Instant,
    /// A past value of [`Leases::reported_through`].
    through: Vec<Instant>,
}

/// The requests for a lease on one link to the leader.
#[derive(Default)]
pub(crate) struct LeaseRequests {
    /// The requests in the order sent, which is the order of the leader's answers. At most `UNANSWERED_MAX`.
    unanswered: VecDeque<LeaseRequest>,
    /// When this server last asked on its own behalf, not an observer's.
    last_asked_at: Instant,
    /// When the first granted request was sent. Set once.
    first_asked_at: Option<Instant>,
    /// The next lease request says that the operator wants this server to lead.
    pub asks_to_lead: bool,
    /// `ringkeeper.earlyCommit` is on.
    pub commits_early: bool,
    /// The leader priority that this server claims. 0 means none.
    pub priority: u8,
    /// How many other voters this server reaches. Only updated while it claims a priority.
    pub reached_voters: u8,
}

struct LeaseRequest {
    sent_at: Instant,
    /// [`Leases::reported_through`] when the request was sent.
    through: Vec<Instant>,
    /// An observer that waits for the answer.
    observer: Option<LinkId>,
}

impl Leases {
    pub(crate) fn new(me: ServerId, shard_count: u16, now: Instant) -> Leases {
        Leases {
            reported_through: vec![now; usize::from(shard_count)],
            shortest_timeout_ms: None,
            quorum_confirmed_at: Instant::default(),
            at_quorum_through: vec![now; usize::from(shard_count)],
            awaiting_quorum: VecDeque::new(),
            touches: TouchRecord::new(me, now),
        }
    }

    fn all_reported_through(&self) -> Instant {
        self.reported_through.iter().copied().min().unwrap_or_default()
    }

    pub(crate) fn on_shard_report(&mut self, shard: ShardId, through: Instant) {
        self.reported_through[usize::from(shard.0)] = through;
    }

    /// Records the session timeout that a client asks for.
    pub(crate) fn note_timeout(&mut self, timeout_ms: i32) {
        self.shortest_timeout_ms = Some(self.shortest_timeout_ms.map_or(timeout_ms, |ms| ms.min(timeout_ms)));
    }

    /// Whether a learner should request a lease: all shards have sent a new report, or a shard's report is overdue.
    pub(crate) fn is_request_due(&self, following: &Following, now: Instant) -> bool {
        let last = following.lease_requests.last_asked_at;
        let waited_ms = now.millis_since(last);
        let apache_interval_ms =
            self.shortest_timeout_ms.map_or(u64::MAX, |ms| ms.max(0) as u64 / APACHE_REQUESTS_PER_TIMEOUT);
        let interval_ms = if following.learner.leader_ability() == Ability::PlainZab {
            apache_interval_ms.min(APACHE_INTERVAL_MS_MAX)
        } else {
            0
        };
        let has_new_reports = self.all_reported_through() > last;
        following.is_up_to_date() && waited_ms >= interval_ms && (has_new_reports || waited_ms > SHARD_WAIT_MS)
    }

    /// Reports all touched sessions, and requests a lease, on behalf of `observer` if given.
    pub(crate) fn request(
        &self,
        observer: Option<LinkId>,
        identity: Option<Identity>,
        following: &mut Following,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.mono;
        if following.lease_requests.unanswered.len() >= UNANSWERED_MAX {
            if let Some(link) = observer
                && let Some(master) = following.master()
            {
                let learners = master.learners_mut();
                cx.steps.master(|out| learners.drop_link(link, "the leader does not answer", out));
            }
            return;
        }
        following.flush_touches(settings, cx);
        let observers = following.observers();
        let own_age_ms = now.millis_since(self.all_reported_through());
        let observers_age_ms = observers.map_or(0, |observers| observers.oldest_report_ms());
        let terms = RequestTerms {
            age_ms: own_age_ms.max(observers_age_ms),
            is_mixed: observers.is_some_and(|observers| observers.are_mixed()),
            identity,
            // The reply to a reconnecting client must wait until its move is committed. If this flag is true, this
            // learner delays the reply itself. If it is false, the leader delays its answer to the learner.
            awaits_moves: !settings.observer && observers.is_none(),
            commits_early: following.lease_requests.commits_early && !settings.observer && observers.is_none(),
            priority: following.lease_requests.priority,
            reached_voters: following.lease_requests.reached_voters,
            keeps_tls_ports: observers.is_none_or(|observers| observers.dropping_tls_ports().is_none())
                && mark("a learner is newer than 0.8.0"),
            asks_to_lead: std::mem::take(&mut following.lease_requests.asks_to_lead),
        };
        following.lease_requests.unanswered.push_back(LeaseRequest {
            sent_at: now,
            through: self.reported_through.clone(),
            observer,
        });
        if observer.is_none() {
            following.lease_requests.last_asked_at = now;
        }
        cx.steps.learner(|out| following.learner.ask_for_lease(terms, out));
    }

    /// Handles the answer to the oldest lease request.
    pub(crate) fn on_granted(
        &mut self,
        following: &mut Following,
        ensemble: &mut Ensemble,
        service: Service,
        cx: &mut Context<'_>,
    ) {
        let expiring = following.learner.take_expiring();
        let Some(LeaseRequest { sent_at, through, observer }) = following.lease_requests.unanswered.pop_front() else {
            return;
        };
        // Record the round-trip time, to which the failure detector adapts its timeouts.
        ensemble.voting.on_answer(following.source(), cx.now.mono.micros_since(sent_at));
        // Apache's answer has no terms. It counts as a fresh confirmation by a quorum, which is safe because the next
        // leader waits for as long as a deposed Apache leader may answer.
        let terms =
            following.learner.terms().unwrap_or(AnswerTerms { age_ms: 0, is_mixed: true, ..AnswerTerms::default() });
        let is_apache = following.learner.leader_ability() == Ability::PlainZab;
        let is_via_master = following.source() != ensemble.voting.leader();
        if let Some(link) = observer
            && let Some(master) = following.master()
        {
            cx.steps.master(|out| master.grant(link, terms, expiring.as_deref(), out));
        }
        self.quorum_confirmed_at = self.quorum_confirmed_at.max(sent_at.minus_ms(terms.age_ms));
        self.await_quorum(&through, terms, sent_at, cx.now.mono);
        following.lease_requests.first_asked_at.get_or_insert(sent_at);
        if !is_apache && !is_via_master {
            self.send_summary_once(following, cx);
        }
        // Rule L7: the leader may have begun to expire a session just before its touch arrived. So the answer lists the
        // expiring sessions, and their clients are disconnected. `None` means that the leader could not list them all.
        // Any session may then be expiring, so this lease acknowledges no touch.
        let Some(expiring) = expiring else { return self.send_leases(|_| NO_TOUCH_ACKNOWLEDGED, service, cx) };
        if !expiring.is_empty() {
            disconnect_expiring(&expiring, cx);
        }
        let lag_ms = if is_via_master && is_apache { apache_master_lag_ms(&ensemble.settings) } else { 0 };
        self.send_leases(|shard| through[shard].minus_ms(lag_ms), service, cx);
    }

    /// Tells a new leader when each session was last touched. `summarize_touches` sends only once per link.
    fn send_summary_once(&self, following: &mut Following, cx: &mut Context<'_>) {
        // The summary must include every touch from before this link. So wait until each shard has reported past the
        // link's first lease request.
        let is_complete =
            following.lease_requests.first_asked_at.is_some_and(|sent_at| self.all_reported_through() > sent_at);
        if is_complete {
            cx.steps.learner(|out| following.learner.summarize_touches(|| self.touches.summary(cx.now.mono), out));
        }
    }

    /// The leader has acknowledged the touches up to `through` (one time per shard), which were sent at `asked_at`.
    /// Queues them until a later quorum confirmation proves that a quorum has them too (rule L3).
    fn await_quorum(&mut self, through: &[Instant], terms: AnswerTerms, asked_at: Instant, now: Instant) {
        // Some leaders, such as Apache, do not relay touches. The next leader will then restart all session timeouts,
        // so the cap of rule L3 is not needed. To lift the cap, replace the queue with a report that counts as
        // confirmed already.
        if !terms.shares_touches && mark("no touch waits for a leader that relays none") {
            let confirmed_at = self.quorum_confirmed_at;
            let exempt_through = through.iter().map(|through| confirmed_at.min(*through)).collect();
            self.awaiting_quorum =
                VecDeque::from([TouchReport { leader_had_at: confirmed_at, through: exempt_through }]);
        }
        // Normally only a confirmation after `now` proves that the touches were relayed. But the leader answers with
        // age 0 if it forms a quorum together with this member, as with three voters. Both have the touches, so use
        // `asked_at`, which `on_granted` has just recorded as confirmed.
        let is_quorum_with_leader = terms.age_ms == 0;
        let leader_had_at = if is_quorum_with_leader { asked_at } else { now };
        self.push_report(TouchReport { leader_had_at, through: through.to_vec() });
    }

    /// If the queue is full, `report` replaces the newest one, whose touches it includes.
    fn push_report(&mut self, report: TouchReport) {
        self.awaiting_quorum.truncate(UNANSWERED_MAX);
        self.awaiting_quorum.push_back(report);
    }

    /// On the leader, renews the shards' lease after each quorum confirmation. The shards' touches count as reported at
    /// once, because this leader expires no session before its own shards have reported.
    pub(crate) fn renew_as_leader(&mut self, leader: &Leader, service: Service, cx: &mut Context<'_>) {
        // `led()` is the time of the last quorum confirmation.
        if leader.led() > self.quorum_confirmed_at {
            self.quorum_confirmed_at = leader.led();
            self.send_leases(|_| leader.led(), service, cx);
        }
    }

    /// Records that this leader has relayed all touches from its own shards to the voters.
    pub(crate) fn on_relayed(&mut self, now: Instant) {
        self.push_report(TouchReport { leader_had_at: now, through: self.reported_through.clone() });
    }

    pub(crate) fn on_role_ended(&mut self) {
        self.awaiting_quorum.clear();
        self.touches.end_term();
    }

    /// Starts with an empty lease after a change of service has closed all connections. No handshake completes until
    /// the leader grants a lease.
    pub(crate) fn begin(&mut self, me: ServerId, service: Service, cx: &mut Context<'_>) {
        self.at_quorum_through.fill(cx.now.mono);
        self.touches.note_contact(me, cx.now.mono);
        self.send_leases(|_| NO_TOUCH_ACKNOWLEDGED, service, cx);
    }

    /// Sends each shard its lease. `reported`: up to when the leader has that shard's touches.
    fn send_leases(&mut self, reported: impl Fn(usize) -> Instant, service: Service, cx: &mut Context<'_>) {
        assert!(self.quorum_confirmed_at <= cx.now.mono, "a quorum is confirmed for the future");
        debug_assert_eq!(self.at_quorum_through.len(), self.reported_through.len(), "both have one time per shard");
        debug_assert!(self.awaiting_quorum.len() <= UNANSWERED_MAX + 1, "the queue of reports is bounded");
        while let Some(TouchReport { through, .. }) =
            self.awaiting_quorum.pop_front_if(|report| report.leader_had_at <= self.quorum_confirmed_at)
        {
            for (at_quorum, through) in self.at_quorum_through.iter_mut().zip(through) {
                *at_quorum = through.max(*at_quorum);
            }
        }
        if service != Service::Everybody {
            return;
        }
        for (shard, at_quorum) in self.at_quorum_through.iter().enumerate() {
            // Rule L3: the lease may run only a little ahead of the touches that a quorum has.
            let led = self.quorum_confirmed_at.min(at_quorum.plus_ms(UNSHARED_MS_MAX));
            let lease = Lease { reported: reported(shard), led };
            cx.out.mail.push((ShardId(shard as u16), ToShard::Lease(lease)));
        }
    }

    /// After a learner rejoins with its clients, reports again the sessions with a touch that a quorum may lack. The
    /// others are left out, because a report restarts the timeout even if the client is dead.
    pub(crate) fn resend_touches(&self, following: &mut Following, core: &Core) {
        let since = self.at_quorum_through.iter().copied().fold(self.quorum_confirmed_at, Instant::min);
        for (session, _) in core.session_table().iter() {
            let is_due =
                core.sessions().connection_of(session).is_some() && self.touches.may_be_touched_since(session, since);
            if is_due && let Some(timeout_ms) = core.session_table().live_timeout_ms(session) {
                following.touch([(session, timeout_ms)]);
            }
        }
    }

    /// The last time at which a quorum is known to have followed the leader.
    pub(crate) fn quorum_confirmed_at(&self) -> Instant {
        self.quorum_confirmed_at
    }

    /// Whether the last quorum confirmation is older than the shortest lease.
    pub(crate) fn is_quorum_overdue(&self, now: Instant) -> bool {
        now.millis_since(self.quorum_confirmed_at) > limits::LEASE_FLOOR_MS
    }
}

/// Disconnects the sessions whose expiry the leader has proposed, so that the next lease does not cover them.
fn disconnect_expiring(sessions: &[SessionId], cx: &mut Context<'_>) {
    // A follower normally closes the connection when the expiry commits. Do all such queued closes now.
    let queued_hangups =
        cx.core.release_queue_mut().take_answers(|_, answer| matches!(answer.kind, AnswerKind::Hangup));
    let owners = Vec::from_iter(sessions.iter().filter_map(|session| cx.core.sessions().connection_of(*session)));
    for origin in queued_hangups.into_iter().map(|answer| answer.to).chain(owners) {
        cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
    }
}

//! The lease on which a member's shards serve (`mail::Lease`), and how it is renewed (`zab/sessions.md`, rules L1 to L3).
//!
//! ```text
//!   shard --Heard--> learner --PING: sessions, REVALIDATE of 0--> leader <--answers to its pings-- quorum
//!         <--Lease--         <--the answer----------------------
//! ```
//!
//! Every time is taken before the request leaves, so an answer that is delayed gives no longer lease.

use std::collections::VecDeque;

use ringkeeper_state::mail::{AnswerKind, Lease, Service, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, Origin, ServerId, SessionId, ShardId, limits};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::stamp::Identity;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::{Ability, TouchRecord, UNSHARED_MS_MAX};

use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;
use crate::replica::member::role::Role;
use crate::replica::{EnsembleSettings, Replica};

/// Apache's leader knows no leases, and counts each request as a client's handshake. So it is asked only as often as
/// the shortest session here needs it.
const APACHE_EVERY_MS_MAX: u64 = 250;
const APACHE_REQUESTS_PER_TIMEOUT: u64 = 8;

/// One slow answer raises the estimate of the round trip by no more.
const ROUND_TRIP_RISE_MS: u64 = 10;

/// With so many requests unanswered no more are sent.
const UNANSWERED_MAX: usize = 256;

/// What a member keeps from one role to the next.
pub struct Leases {
    /// For each shard: up to when it has reported its sessions' touches.
    through: Vec<Instant>,
    /// The shortest timeout that a client has negotiated here.
    shortest_ms: Option<i32>,
    /// The last time at which a quorum is known to have followed the leader. The shards have been told.
    led: Instant,
    /// For each shard: a quorum has its touches up to then.
    shared: Vec<Instant>,
    /// Reports that the leader had at that time. They are shared once a quorum has followed it since.
    unshared: VecDeque<(Instant, Vec<Instant>)>,
    pub touches: TouchRecord,
}

/// The requests for a lease on one link to the leader.
#[derive(Default)]
pub struct LeaseRequests {
    unanswered: VecDeque<LeaseRequest>,
    /// When this server has last asked on its own behalf.
    last: Instant,
    /// When it asked for the first lease that it has got.
    first: Option<Instant>,
    /// The next request says that the operator wants this server to lead.
    pub asks_to_lead: bool,
    pub priority: u8,
    pub reached_voters: u8,
    pub round_trip_ms: u64,
}

struct LeaseRequest {
    at: Instant,
    /// [`Leases::through`] at that time.
    through: Vec<Instant>,
    /// An observer that waits for the answer.
    observer: Option<LinkId>,
}

impl Leases {
    pub fn new(me: ServerId, shard_count: u16, now: Instant) -> Leases {
        let (through, touches) = (vec![now; usize::from(shard_count)], TouchRecord::new(me, now));
        let (shared, unshared) = (through.clone(), VecDeque::new());
        Leases { through, shortest_ms: None, led: Instant::default(), shared, unshared, touches }
    }

    fn all_through(&self) -> Instant {
        self.through.iter().copied().min().unwrap_or_default()
    }

    pub fn on_shard_report(&mut self, shard: ShardId, through: Instant) {
        self.through[usize::from(shard.0)] = through;
    }

    /// A client asks for this timeout.
    pub fn note_timeout(&mut self, timeout_ms: i32) {
        self.shortest_ms = Some(self.shortest_ms.map_or(timeout_ms, |ms| ms.min(timeout_ms)));
    }

    /// A learner asks as soon as all shards have reported anew, but does not wait long for a stalled one.
    pub fn is_request_due(&self, following: &Following, now: Instant) -> bool {
        let last = following.lease_requests.last;
        let waited_ms = now.millis_since(last);
        let apache_ms = self.shortest_ms.map_or(u64::MAX, |ms| ms.max(0) as u64 / APACHE_REQUESTS_PER_TIMEOUT);
        let least_ms = if following.learner.leader_ability() == Ability::PlainZab {
            apache_ms.min(APACHE_EVERY_MS_MAX)
        } else {
            0
        };
        let has_news = self.all_through() > last;
        following.is_live() && waited_ms >= least_ms && (has_news || waited_ms > Replica::TICK_MS * 3 / 2)
    }

    /// Reports all touched sessions, and asks whether that has arrived. `observer`: on its behalf.
    pub fn request(
        &self,
        observer: Option<LinkId>,
        identity: Option<Identity>,
        following: &mut Following,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.mono;
        if following.lease_requests.unanswered.len() >= UNANSWERED_MAX {
            if let Some(link) = observer {
                let learners = following.master().learners_mut();
                cx.steps.master(|out| learners.drop_link(link, "the leader does not answer", out));
            }
            return;
        }
        following.flush_touches(settings, cx);
        let observers = following.observers();
        let terms = Terms {
            age_ms: now.millis_since(self.all_through()).max(observers.map_or(0, |it| it.oldest_report_ms())),
            is_mixed: observers.is_some_and(|it| it.are_mixed()),
            is_behind_expiry: false,
            identity,
            logs_moves: false,
            awaits_moves: !settings.observer && observers.is_none(),
            takes_back: false,
            shares_touches: true,
            priority: following.lease_requests.priority,
            reached_voters: following.lease_requests.reached_voters,
            has_keeper_writes: true,
            asks_to_lead: std::mem::take(&mut following.lease_requests.asks_to_lead),
        };
        following.lease_requests.unanswered.push_back(LeaseRequest {
            at: now,
            through: self.through.clone(),
            observer,
        });
        if observer.is_none() {
            following.lease_requests.last = now;
        }
        cx.steps.learner(|out| following.learner.ask_for_lease(terms, out));
    }

    /// The oldest request is answered. `leader`: the ensemble's, which is not the one that answers if that is an
    /// observer master.
    pub fn on_granted(
        &mut self,
        following: &mut Following,
        leader: ServerId,
        service: Service,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let expiring = following.learner.take_expiring();
        let Some(LeaseRequest { at, through, observer }) = following.lease_requests.unanswered.pop_front() else {
            return;
        };
        // Apache's servers answer as long as they take themselves for the leader. Their successor waits for as long.
        let terms = following.learner.terms().unwrap_or(Terms { is_mixed: true, ..Terms::default() });
        let is_apache = following.learner.leader_ability() == Ability::PlainZab;
        // Their observer masters pass the request on at once, but touches only every half tick.
        let is_second_hand = following.leader() != leader;
        let lag_ms = if is_second_hand && is_apache { settings.tick_ms * 5 / 8 } else { 0 };
        if let Some(link) = observer {
            cx.steps.master(|out| following.master().grant(link, terms, expiring.as_deref(), out));
        }
        let (took_ms, round_trip_ms) = (cx.now.mono.millis_since(at), &mut following.lease_requests.round_trip_ms);
        *round_trip_ms = took_ms.min(*round_trip_ms + ROUND_TRIP_RISE_MS);
        self.led = self.led.max(at.minus_ms(terms.age_ms));
        // Until the leader relays, no quorum has complete records, and the next leader would restart all timeouts.
        if !terms.shares_touches && mark("no touch waits for a leader that relays none") {
            self.unshared = [(self.led, through.iter().map(|through| self.led.min(*through)).collect())].into();
        }
        // Without an age, the leader and this member are a quorum.
        self.unshared.truncate(UNANSWERED_MAX);
        self.unshared.push_back((if terms.age_ms == 0 { at } else { cx.now.mono }, through.clone()));
        // The summary must have all that the shards have served under earlier leaders.
        if self.all_through() > *following.lease_requests.first.get_or_insert(at) && !is_apache && !is_second_hand {
            cx.steps.learner(|out| following.learner.summarize_touches(|| self.touches.summary(cx.now.mono), out));
        }
        expiring.iter().filter(|all| !all.is_empty()).for_each(|all| disconnect_expiring(all, cx));
        let reported =
            |shard: usize| if expiring.is_none() { Instant::default() } else { through[shard].minus_ms(lag_ms) };
        self.tell_shards(reported, service, cx);
    }

    /// A leader renews its shards' lease whenever a quorum has answered again. It has their touches before it ends any
    /// session. Does nothing in other roles.
    pub fn renew_as_leader(&mut self, role: &Role, service: Service, cx: &mut Context<'_>) {
        if let Role::Leading(leader) = role
            && leader.led() > self.led
        {
            self.led = leader.led();
            self.tell_shards(|_| leader.led(), service, cx);
        }
    }

    /// This leader has relayed all that its shards have reported.
    pub fn on_relayed(&mut self, now: Instant) {
        self.unshared.truncate(UNANSWERED_MAX);
        self.unshared.push_back((now, self.through.clone()));
    }

    pub fn on_role_ended(&mut self) {
        self.unshared.clear();
        self.touches.end_term();
    }

    /// The service has changed, so no connection is left. Until the leader has answered, no client gets its session.
    pub fn begin(&mut self, me: ServerId, service: Service, cx: &mut Context<'_>) {
        self.shared.fill(cx.now.mono);
        self.touches.note_contact(me, cx.now.mono);
        self.tell_shards(|_| Instant::default(), service, cx);
    }

    fn tell_shards(&mut self, reported: impl Fn(usize) -> Instant, service: Service, cx: &mut Context<'_>) {
        assert!(self.led <= cx.now.mono, "a quorum is confirmed for the future");
        while let Some((_, through)) = self.unshared.pop_front_if(|(at, _)| *at <= self.led) {
            self.shared.iter_mut().zip(through).for_each(|(shared, through)| *shared = through.max(*shared));
        }
        for (shard, shared) in self.shared.iter().enumerate().filter(|_| service == Service::Everybody) {
            let lease = Lease { reported: reported(shard), led: self.led.min(shared.plus_ms(UNSHARED_MS_MAX)) };
            cx.out.mail.push((ShardId(shard as u16), ToShard::Lease(lease)));
        }
    }

    /// A learner has joined with its clients, and repeats the touches that no quorum may have. To repeat older ones would
    /// prolong dead clients' sessions. A new leader also lacks the timeouts that have grown since a session's creation.
    pub fn claim_sessions(&self, following: &mut Following, has_grown: impl Fn(Origin) -> bool, core: &Core) {
        let since = self.shared.iter().copied().fold(self.led, Instant::min);
        let is_due = |session| {
            core.sessions
                .client_of(session)
                .is_some_and(|it| has_grown(it) || self.touches.may_be_touched_since(session, since))
        };
        let due = core.sessions.table.iter().filter(|(session, _)| is_due(*session));
        following.touch(due.filter_map(|(session, _)| Some((session, core.sessions.table.live_timeout_ms(session)?))));
    }

    /// The last time at which a quorum is known to have followed the leader.
    pub fn led(&self) -> Instant {
        self.led
    }

    /// Whether this member has had no news of a quorum for longer than the shortest lease.
    pub fn is_out_of_touch(&self, now: Instant) -> bool {
        now.millis_since(self.led) > limits::LEASE_FLOOR_MS
    }
}

/// The leader has proposed the end of these sessions. Their connections must not live on the next lease.
fn disconnect_expiring(sessions: &[SessionId], cx: &mut Context<'_>) {
    // A follower has that proposal, and the hang-up waits for its commit. So may that of an earlier connection.
    let waiting = cx.core.waiting.take_answers(|_, answer| matches!(answer.kind, AnswerKind::Hangup));
    let owners = Vec::from_iter(sessions.iter().filter_map(|session| cx.core.sessions.client_of(*session)));
    for origin in waiting.into_iter().map(|answer| answer.to).chain(owners) {
        cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
    }
}

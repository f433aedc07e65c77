//! The lease on which a member's shards serve (`mail::Lease`), how it is renewed, and how it holds back the expiry of
//! sessions.
//!
//! ```text
//!   shard --Heard--> learner --PING: sessions, REVALIDATE of 0--> leader <--answers to its pings-- quorum
//!         <--Lease--         <--the answer----------------------
//! ```
//!
//! Every time is taken before the request leaves, so an answer that is delayed gives no longer lease.
//!
//! A member that has gone silent may still answer its clients. None of their sessions expires before a timeout has
//! passed since that member must have stopped: one of ours at the end of its lease, Apache's after syncLimit. So no
//! client still believes in a session that has expired. If the member comes back, its reports count again. A new leader
//! does not know where the clients are, and so holds back all sessions that no member has claimed yet.

use std::collections::VecDeque;

use ringkeeper_state::mail::{Lease, Service, ToShard};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, ShardId, limits};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::stamp::Identity;
use ringkeeper_zab::Leader;

use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;
use crate::replica::member::role::Role;
use crate::replica::{EnsembleSettings, Replica};

/// Apache's leader knows no leases, and counts each request as a client's handshake. So it is asked only as often as
/// the shortest session here needs it.
const APACHE_EVERY_MS_MAX: u64 = 250;
const APACHE_REQUESTS_PER_TIMEOUT: u64 = 8;

/// With so many requests unanswered no more are sent.
const UNANSWERED_MAX: usize = 256;

/// How often an observer master looks at all sessions, while an observer that it has lost may be serving.
const VOUCH_EVERY_MS: u64 = 150;

/// What a member keeps from one role to the next.
#[derive(Default)]
pub struct Leases {
    /// For each shard: up to when it has reported its sessions' touches.
    through: Vec<Instant>,
    /// The shortest timeout that a client has negotiated here.
    shortest_ms: Option<i32>,
    /// The last time at which a quorum is known to have followed the leader. The shards have been told.
    led: Instant,
    /// The last epoch has shown that all members which may be serving clients know leases.
    are_known_to_all: bool,
    /// In that epoch this member had a link to one that knows none.
    has_met_apache: bool,
    /// Until when members may have served under an earlier leader than this one.
    past_until: Instant,
    /// When an observer master has last touched the sessions of lost observers.
    vouched_at: Instant,
}

/// The requests for a lease on one link to the leader.
#[derive(Default)]
pub struct LeaseRequests {
    unanswered: VecDeque<LeaseRequest>,
    /// When this server has last asked on its own behalf.
    last: Instant,
    /// The next request says that the operator wants this server to lead.
    pub asks_to_lead: bool,
}

struct LeaseRequest {
    at: Instant,
    /// [`Leases::through`] at that time.
    through: Vec<Instant>,
    /// An observer that waits for the answer.
    observer: Option<LinkId>,
}

// Renewal.
impl Leases {
    pub fn new(shard_count: u16, now: Instant) -> Leases {
        Leases { through: vec![now; usize::from(shard_count)], ..Leases::default() }
    }

    fn all_through(&self) -> Instant {
        self.through.iter().copied().min().unwrap_or_default()
    }

    pub fn are_known_to_all(&self) -> bool {
        self.are_known_to_all
    }

    pub fn has_met_apache(&self) -> bool {
        self.has_met_apache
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
        let least_ms = if following.learner.leader_lacks_leases() { apache_ms.min(APACHE_EVERY_MS_MAX) } else { 0 };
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
        let Some(LeaseRequest { at, through, observer }) = following.lease_requests.unanswered.pop_front() else {
            return;
        };
        // Apache's servers answer as long as they take themselves for the leader. Their successor waits for as long.
        let terms = following.learner.terms().unwrap_or(Terms { is_mixed: true, ..Terms::default() });
        let is_apache = following.learner.leader_lacks_leases();
        // Their observer masters pass the request on at once, but touches only every half tick.
        let is_second_hand = following.leader() != leader;
        let lag_ms = if is_second_hand && is_apache { settings.tick_ms * 5 / 8 } else { 0 };
        if let Some(link) = observer {
            let learners = following.master().learners_mut();
            cx.steps.master(|out| learners.grant(link, terms, out));
        }
        (self.are_known_to_all, self.has_met_apache) = (!terms.is_mixed, is_apache);
        self.led = self.led.max(at.minus_ms(terms.age_ms));
        let reported =
            |shard: usize| if terms.is_behind_expiry { Instant::default() } else { through[shard].minus_ms(lag_ms) };
        self.tell_shards(reported, service, cx);
    }

    /// A leader renews its shards' lease whenever a quorum has answered again. It has their touches before it ends any
    /// session. Does nothing in other roles.
    pub fn renew_as_leader(&mut self, role: &Role, service: Service, cx: &mut Context<'_>) {
        if let Role::Leading(leader) = role
            && leader.led() > self.led
        {
            self.led = leader.led();
            self.tell_shards(|_| self.led, service, cx);
        }
    }

    /// The service has changed. Until the leader has answered, no client is granted its session.
    pub fn begin(&self, service: Service, cx: &mut Context<'_>) {
        self.tell_shards(|_| Instant::default(), service, cx);
    }

    fn tell_shards(&self, reported: impl Fn(usize) -> Instant, service: Service, cx: &mut Context<'_>) {
        for shard in (0..cx.core.settings.shard_count).filter(|_| service == Service::Everybody) {
            let lease = Lease { reported: reported(usize::from(shard)), led: self.led };
            cx.out.mail.push((ShardId(shard), ToShard::Lease(lease)));
        }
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

// Expiry.
impl Leases {
    /// On a leader: ends the sessions whose clients are sure to have been silent for their timeout.
    pub fn expire_global_sessions(&mut self, leader: &mut Leader, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        self.check_earlier_leader(leader, settings, cx.now.mono);
        let core = &mut *cx.core;
        let (learners, now) = (leader.learners(), core.expiry_clock.now());
        let through = core.expiry_clock.confirmed().min(now.minus_ms(learners.report_age_ms()));
        let past_ms = cx.now.mono.millis_since(self.past_until);
        core.sessions.postpone_expiry(through, now, |owner, timeout_ms| {
            let stopped_ms = match owner {
                Some(Owner::Conn(_)) => return false,
                Some(Owner::Learner(link)) => learners.stopped_ms(|other, _| other == link),
                Some(Owner::Member(server)) => learners.stopped_ms(|_, other| other == server),
                // Its client may have kept its connection to any member through the election.
                None => learners.stopped_ms(|_, _| true),
            };
            let is_claimed = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            stopped_ms.into_iter().chain((!is_claimed).then_some(past_ms)).any(|ms| ms <= timeout_ms)
        });
        let before = core.last_proposed;
        core.expire_sessions(through, cx.now);
        if core.last_proposed > before {
            leader.note_expiry(core.last_proposed);
        }
    }

    /// Notes whether members may still be serving under an earlier leader.
    fn check_earlier_leader(&mut self, leader: &mut Leader, settings: &EnsembleSettings, now: Instant) {
        let is_absent = |id: &&_| **id != settings.me && !leader.learners().has_live(**id);
        let absent = settings.view.members.keys().filter(is_absent).count() as u64;
        // One may be the old leader, and another one may follow it to its end.
        let apache_ms = absent.min(2) * (settings.sync_ms() + settings.tick_ms);
        let led_ms = leader.established_ms(now);
        if led_ms >= apache_ms {
            leader.set_after_mixed(false);
        }
        (self.are_known_to_all, self.has_met_apache) = (!leader.is_mixed(), leader.learners().are_mixed());
        if leader.is_after_mixed() || led_ms <= limits::LEASE_FLOOR_MS {
            self.past_until = now;
        }
    }

    /// An observer master cannot hold an expiry back. While an observer is silent, the leader sees that its reports are
    /// old. Once its link has ended, the master reports its sessions as touched. Does nothing in other roles.
    pub fn vouch_for_lost_observers(&mut self, role: &mut Role, cx: &mut Context<'_>) {
        let Role::Following(following) = role else { return };
        let lost = following.observers().map(|observers| observers.lingering_links()).unwrap_or_default();
        if lost.is_empty() || cx.now.mono.millis_since(self.vouched_at) < VOUCH_EVERY_MS {
            return;
        }
        self.vouched_at = cx.now.mono;
        let Core { sessions, .. } = &*cx.core;
        let was_there = |session: &SessionId| match sessions.owner(*session) {
            Some(Owner::Learner(link)) => lost.iter().any(|(other, _)| *other == link),
            Some(Owner::Member(server)) => lost.iter().any(|(_, other)| *other == server),
            Some(Owner::Conn(_)) | None => false,
        };
        let theirs = sessions.iter().map(|(session, _)| session).filter(was_there);
        following.touch(theirs.filter_map(|session| Some((session, sessions.live_timeout_ms(session)?))));
    }
}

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

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_state::mail::{AnswerKind, Lease, Service, ToShard};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, SessionId, ShardId, limits};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::stamp::Identity;
use ringkeeper_wire::marks::mark;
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
    /// The leader of this epoch has got all touches before this expiry time.
    acknowledged: Option<(Epoch, Instant)>,
    /// On a leader, for sessions without an owner: the member that has reported them; `None` if several have.
    claims: BTreeMap<SessionId, Option<ServerId>>,
    reporter: Option<LinkId>,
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
    /// The oldest of these, in expiry time.
    confirmed: Instant,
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
            awaits_moves: !settings.observer && observers.is_none(),
            takes_back: false,
            has_keeper_writes: true,
            asks_to_lead: std::mem::take(&mut following.lease_requests.asks_to_lead),
        };
        following.lease_requests.unanswered.push_back(LeaseRequest {
            at: now,
            through: self.through.clone(),
            confirmed: cx.core.sessions.clock.confirmed(),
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
        let Some(LeaseRequest { at, through, confirmed, observer }) = following.lease_requests.unanswered.pop_front()
        else {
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
        self.acknowledged = Some((following.epoch(), confirmed));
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
        let (learners, now) = (leader.learners(), core.sessions.clock.now());
        let through = core.sessions.clock.confirmed().min(now.minus_ms(learners.report_age_ms()));
        let past_ms = cx.now.mono.millis_since(self.past_until);
        let unleased_ms = if learners.were_mixed() { 2 * (settings.sync_ms() + settings.tick_ms) } else { 0 };
        core.sessions.table.postpone_each(through, now, |sessions, session| {
            let (owner, timeout_ms) =
                (sessions.owner(session), sessions.longest_timeout_ms(session).unwrap_or(0).max(0) as u64);
            let stopped_ms = match (owner, self.claims.get(&session)) {
                (Some(Owner::Conn(_)), _) => return false,
                (Some(Owner::Learner(link)), _) => learners.stopped_ms(|other, _| other == link),
                (Some(Owner::Member(server)), _) => learners.stopped_ms(|_, other| other == server),
                (None, Some(Some(server))) if mark("a kept session has been claimed") => {
                    learners.stopped_ms(|_, other| other == *server)
                }
                // Its client may have kept its connection to any member through the election.
                (None, _) => learners.stopped_ms(|_, _| true),
            };
            // No lease outlasts a timeout from the last touch that was reported, and no client trusts an answer for
            // longer than two thirds of one.
            let silent_ms = sessions.last_touch(session).map_or(0, |at| now.millis_since(at));
            let is_over = silent_ms > timeout_ms + (timeout_ms * 3 / 4).max(limits::LEASE_FLOOR_MS) + unleased_ms;
            let may_be_served =
                stopped_ms.is_some_and(|ms| ms <= timeout_ms) && !(is_over && mark("expiry has an upper bound"));
            let is_claimed = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            may_be_served || !is_claimed && past_ms <= timeout_ms
        });
        core.expire_sessions(through, cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
    }

    /// On a leader: the bytes that are handled next come from this link.
    pub fn on_learner_bytes(&mut self, link: LinkId) {
        self.reporter = Some(link);
    }

    /// On a leader: a learner reports these touches.
    pub fn on_reported(&mut self, sessions: Vec<(SessionId, i32)>, leader: &Leader, core: &mut Core) {
        let server =
            leader.learners().servers().find(|(link, _)| Some(*link) == self.reporter).map(|(_, server)| server);
        for (session, timeout_ms) in sessions {
            core.sessions.table.vouch(session, core.sessions.clock.now(), Some(timeout_ms));
            if core.sessions.table.owner(session).is_none() && core.sessions.table.contains(session) {
                self.claims.entry(session).or_insert(server).take_if(|first| Some(*first) != server);
            }
        }
    }

    pub fn forget_claims(&mut self) {
        self.claims.clear();
    }

    /// A learner has joined with its clients. It touches their sessions, because the lease counts on the leader's knowing
    /// of all touches. In the same epoch only the new ones are due: each return would prolong a dead client's session.
    pub fn claim_sessions(&self, following: &mut Following, core: &Core) {
        let since = self.acknowledged.filter(|(epoch, _)| *epoch == following.epoch()).map(|(_, through)| through);
        let here = core.sessions.table.iter().filter(|(session, _)| {
            core.sessions.client_of(*session).is_some() && core.sessions.table.last_touch(*session) >= since
        });
        following.touch(here.filter_map(|(session, _)| Some((session, core.sessions.table.live_timeout_ms(session)?))));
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
        let sessions = &mut cx.core.sessions.table;
        for (session, _) in Vec::from_iter(sessions.iter()) {
            let owner = sessions.owner(session);
            if let Some((link, _)) = lost
                .iter()
                .find(|(link, server)| owner == Some(Owner::Learner(*link)) || owner == Some(Owner::Member(*server)))
            {
                // The observer's next links have other clients, and must not keep this session alive.
                sessions.set_owner(session, Some(Owner::Learner(*link)));
                following.touch(sessions.live_timeout_ms(session).map(|timeout_ms| (session, timeout_ms)));
            }
        }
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

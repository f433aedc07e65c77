//! The lease on which a member's shards serve (`mail::Lease`), and how it is renewed.
//!
//! ```text
//!   shard --Heard--> learner --PING: sessions, REVALIDATE of 0--> leader <--answers to its pings-- quorum
//!         <--Lease--         <--the answer----------------------
//! ```
//!
//! Every time is taken before the question leaves, so an answer that is late on its way gives no longer lease.

use std::collections::VecDeque;

use ringkeeper_state::mail::{Lease, Service, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, Origin, SessionId, ShardId, Zxid, limits};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::peer::TOUCH_BYTES;
use ringkeeper_zab::MasterEffect;

use super::{Member, Role, Turn};
use crate::replica::Replica;

/// A leader that knows no leases counts each question as a client's handshake, so it is asked only as often as the shortest
/// session here needs it.
const FOREIGN_EVERY_MS_MAX: u64 = 250;
const FOREIGN_ASKS_A_TIMEOUT: u64 = 8;

/// With so many questions unanswered no more are asked.
const ASKED_MAX: usize = 256;

/// What a member keeps from one role to the next.
#[derive(Default)]
pub struct Leases {
    /// Up to when each shard has told what it has heard.
    through: Vec<Instant>,
    /// Of all that clients have negotiated here.
    shortest_ms: Option<i32>,
    /// What the shards were told last: a quorum followed the leader then.
    led: Instant,
    /// The last epoch has shown that all members which may be serving clients know leases.
    pub all_lease: bool,
    /// In that epoch this member has had to do with one that knows none.
    pub has_met_foreigner: bool,
    /// Until when members may have served under an earlier leader than this one (`doubts.rs`).
    pub past_until: Instant,
    /// When an observer master has last spoken for lost observers.
    pub vouched: Instant,
}

/// The questions of one link to the leader.
#[derive(Default)]
pub struct Questions {
    unanswered: VecDeque<Question>,
    last: Instant,
}

struct Question {
    at: Instant,
    /// [`Leases::through`] at that time.
    through: Vec<Instant>,
    /// An observer that waits for the answer.
    observer: Option<LinkId>,
}

impl Leases {
    pub fn new(shard_count: u16, now: Instant) -> Leases {
        Leases { through: vec![now; usize::from(shard_count)], ..Leases::default() }
    }

    fn all_through(&self) -> Instant {
        self.through.iter().copied().min().unwrap_or_default()
    }
}

impl Member {
    /// A shard has told what it has heard until then.
    pub fn on_shard_heard(&mut self, shard: ShardId, through: Instant, now: Instant) {
        self.leases.through[usize::from(shard.0)] = through;
        self.ask_for_lease_when_due(now);
    }

    /// A client asks for this timeout.
    pub fn note_timeout(&mut self, origin: Origin, session: SessionId, timeout_ms: i32, turn: &mut Turn<'_>) {
        self.leases.shortest_ms = Some(self.leases.shortest_ms.map_or(timeout_ms, |ms| ms.min(timeout_ms)));
        self.ask_for_lease_when_due(turn.now.mono);
        let opened_ms = turn.core.sessions.timeout_ms(session).or_else(|| self.local.opened_ms(session));
        if let Some(timeout_ms) = opened_ms.filter(|opened_ms| *opened_ms < timeout_ms) {
            turn.out.mail.push((origin.shard, ToShard::Opened { conn: origin.conn, timeout_ms }));
        }
    }

    /// A learner asks as soon as all shards have news, and without one that stands still.
    pub fn ask_for_lease_when_due(&mut self, now: Instant) {
        let Role::Following(following) = &self.role else { return };
        let waited_ms = now.millis_since(following.questions.last);
        let foreign_ms = self.leases.shortest_ms.map_or(u64::MAX, |ms| ms.max(0) as u64 / FOREIGN_ASKS_A_TIMEOUT);
        let least_ms = if following.learner.is_led_by_foreigner() { foreign_ms.min(FOREIGN_EVERY_MS_MAX) } else { 0 };
        let has_news = self.leases.all_through() > following.questions.last;
        if following.is_live() && waited_ms >= least_ms && (has_news || waited_ms > Replica::TICK_MS * 3 / 2) {
            self.ask_for_lease(None, now);
        }
    }

    /// Reports all sessions that were heard, and asks whether that has arrived. `observer`: on its behalf.
    pub fn ask_for_lease(&mut self, observer: Option<LinkId>, now: Instant) {
        let following = self.role.following();
        if following.questions.unanswered.len() >= ASKED_MAX {
            if let Some(link) = observer {
                let learners = following.master().learners_mut();
                self.steps.hear::<MasterEffect, _>(|out| learners.drop_link(link, "the leader does not answer", out));
            }
            return;
        }
        while !following.heard.is_empty() {
            let heard = following.take_heard(self.settings.field_bytes_max / TOUCH_BYTES);
            self.steps.learner(|out| following.learner.pong(Zxid::NONE, &heard, out));
        }
        let observers = following.master.as_ref().map(|master| master.learners());
        let terms = Terms {
            age_ms: now.millis_since(self.leases.all_through()).max(observers.map_or(0, |it| it.oldest_report_ms())),
            is_mixed: observers.is_some_and(|it| it.are_mixed()),
            is_behind_expiry: false,
            identity: self.voting.identities.own,
        };
        following.questions.unanswered.push_back(Question { at: now, through: self.leases.through.clone(), observer });
        if observer.is_none() {
            following.questions.last = now;
        }
        self.steps.learner(|out| following.learner.ask_for_lease(terms, out));
    }

    /// The oldest question is answered.
    pub fn on_lease_granted(&mut self, turn: &mut Turn<'_>) {
        let identity = self.role.learner().terms().and_then(|terms| terms.identity);
        if !self.hear_identity(identity, turn) {
            return;
        }
        let following = self.role.following();
        let Some(Question { at, through, observer }) = following.questions.unanswered.pop_front() else { return };
        // Others answer as long as they take themselves for the leader. Their successor waits for as long.
        let terms = following.learner.terms().unwrap_or(Terms { is_mixed: true, ..Terms::default() });
        let is_foreign = following.learner.is_led_by_foreigner();
        // Their observer masters pass the question on at once, but what they have heard only every half tick.
        let is_second_hand = following.leader() != self.voting.election.vote().leader;
        let lag_ms = if is_second_hand && is_foreign { self.settings.tick_ms * 5 / 8 } else { 0 };
        if let Some(link) = observer {
            let learners = following.master().learners_mut();
            self.steps.hear::<MasterEffect, _>(|out| learners.grant(link, terms, out));
        }
        (self.leases.all_lease, self.leases.has_met_foreigner) = (!terms.is_mixed, is_foreign);
        self.leases.led = self.leases.led.max(at.minus_ms(terms.age_ms));
        let reported =
            |shard: usize| if terms.is_behind_expiry { Instant::default() } else { through[shard].minus_ms(lag_ms) };
        self.tell_leases(reported, turn);
    }

    /// A leader's shards hear when a quorum has answered again. It knows what they have heard before it ends any session.
    pub fn renew_own_lease(&mut self, turn: &mut Turn<'_>) {
        if let Role::Leading(leader) = &self.role
            && leader.led() > self.leases.led
        {
            let led = leader.led();
            self.leases.led = led;
            self.tell_leases(|_| led, turn);
        }
    }

    /// Clients are let in from now on. Until the leader has answered, none of them is granted its session.
    pub fn begin_leases(&self, turn: &mut Turn<'_>) {
        self.tell_leases(|_| Instant::default(), turn);
    }

    fn tell_leases(&self, reported: impl Fn(usize) -> Instant, turn: &mut Turn<'_>) {
        for shard in (0..turn.core.settings.shard_count).filter(|_| self.service == Service::Everybody) {
            let lease = Lease { reported: reported(usize::from(shard)), led: self.leases.led };
            turn.out.mail.push((ShardId(shard), ToShard::Lease(lease)));
        }
    }

    /// Whether this member has had no news of a quorum for longer than any client would put up with for sure.
    pub fn is_out_of_touch(&self, now: Instant) -> bool {
        self.service == Service::Everybody && now.millis_since(self.leases.led) > limits::LEASE_FLOOR_MS
    }
}

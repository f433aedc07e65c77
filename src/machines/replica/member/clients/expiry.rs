//! Session expiry on the leader (`zab/sessions.md`, rules E1 to E6).

use std::collections::BTreeMap;

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, limits};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::sessions::{Ability, Ensemble, KnownTo, TouchRecord, earliest_expiry};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

/// How often an observer master scans all sessions while a disconnected observer may still be serving.
const VOUCH_EVERY_MS: u64 = 150;

/// Expiry state, reset for each term as leader.
#[derive(Default)]
pub struct Expiry {
    /// Until when members may have served under an earlier leader than this one.
    earlier_leader_until: Instant,
    /// When an observer master has last touched the sessions of lost observers.
    vouched_at: Instant,
    /// For sessions without an owner: the member that has reported them; `None` if several have.
    claims: BTreeMap<SessionId, Option<ServerId>>,
    /// The link whose bytes are being handled.
    pub reporter: Option<LinkId>,
}

impl Expiry {
    /// Ends the sessions whose clients are sure to have been silent for their timeout.
    pub fn expire(
        &mut self,
        touches: &mut TouchRecord,
        leader: &mut Leader,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let (core, mono) = (&mut *cx.core, cx.now.mono);
        self.check_earlier_leader(leader, settings, mono);
        let (learners, now) = (leader.learners(), core.sessions.clock.now());
        let through = core.sessions.clock.confirmed().min(now.minus_ms(learners.report_age_ms()));
        let unleased_ms = if learners.were_mixed() { 2 * (settings.sync_ms() + settings.tick_ms) } else { 0 };
        let ago = |ms: u64| -(ms as i64);
        core.sessions.table.postpone_each(through, now, |sessions, session| {
            let (owner, timeout_ms) = (sessions.owner(session), sessions.longest_timeout_ms(session).unwrap_or(0));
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
            let touched = ago(sessions.last_touch(session).map_or(0, |at| now.millis_since(at)));
            let is_claimed = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            let touched =
                if is_claimed { touched } else { touched.max(ago(mono.millis_since(self.earlier_leader_until))) };
            // A client may have raised its timeout under an earlier leader.
            let is_raised = |ms: &i32| *ms > timeout_ms && !is_claimed && mark("a raised timeout outlives its leader");
            let timeout_ms = touches.longest_timeout_ms(session).filter(is_raised).unwrap_or(timeout_ms);
            earliest_expiry(touched, KnownTo::Leader { unleased_ms }, stopped_ms.map(ago), timeout_ms) >= 0
        });
        let stopped = learners.stopped_ms(|_, _| true).map(|ms| mono.minus_ms(ms));
        for session in touches.take_expired(mono.minus_ms(now.millis_since(through)), stopped) {
            core.sessions.table.expire_next(session);
        }
        core.expire_sessions(through, cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
    }

    /// A learner reports these touches.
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
        if leader.is_after_mixed() || led_ms <= limits::LEASE_FLOOR_MS {
            self.earlier_leader_until = now;
        }
    }

    /// On an observer master, reports the sessions of disconnected observers as touched, because only the leader can
    /// postpone an expiry. A silent but connected observer needs no help: the leader sees the age of its reports.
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

// Touch records, which let a session's timeout run on across epochs.
impl Member {
    /// Must come before each round of pings: a voter's answer shows that it has the touches.
    pub(in super::super) fn tick_touches(&mut self, cx: &mut Context<'_>) {
        self.note_contacts(cx.now.mono);
        if self.orders() {
            self.leases.touches.sweep(&cx.core.sessions.table, cx.now.mono);
            let (views, leader) = (self.views(), self.role.leader());
            let ensemble = Ensemble {
                quorum_confirmed_at: leader.led(),
                is_quorum: &|counts| views.has_quorum_of(counts),
                all_share_touches: leader.learners().may_all_have(Ability::SharesTouches),
                are_all_leased: !leader.is_mixed(),
            };
            self.leases.touches.advance(&ensemble, &cx.core.sessions.table, cx.now.mono);
            self.relay_touches(cx);
            self.leases.on_relayed(cx.now.mono);
        }
    }

    /// On the leader, relays a handshake's touch ahead of the move's proposal. So a quorum has the touch when the move
    /// commits.
    pub(in super::super) fn share_handshake(&mut self, session: SessionId, timeout_ms: i32, cx: &mut Context<'_>) {
        self.leases.touches.touch(session, timeout_ms, cx.now.mono);
        self.relay_touches(cx);
    }

    fn relay_touches(&mut self, cx: &mut Context<'_>) {
        let leader = self.role.leader();
        if cx.steps.master(|out| leader.learners_mut().relay_touches(&mut self.leases.touches, cx.now.mono, out)) {
            leader.on_touches_relayed();
        }
    }

    /// Records the members with which this one has a quorum link. An unlisted learner sends no summary, so it is
    /// recorded under this member's own id, which always counts as unreported.
    pub(in super::super) fn note_contacts(&mut self, now: Instant) {
        let (leader, learners) = match &self.role {
            Role::Leading(leader) => (None, Some(leader.learners())),
            Role::Following(following) => (following.knows_epoch().then(|| following.leader()), following.observers()),
            Role::Resting | Role::Looking => return,
        };
        let links = learners.into_iter().flat_map(|it| it.servers().chain(it.lingering_links()));
        for server in links.map(|(_, server)| server).chain(leader) {
            let is_listed = self.settings.view.members.contains_key(&server);
            self.leases.touches.note_contact(if is_listed { server } else { self.settings.me }, now);
        }
    }
}

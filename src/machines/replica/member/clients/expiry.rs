//! Session expiry on the leader (`zab/sessions.md`, rules E1 and E2). [`TouchRecord`] has rules E3 to E6.

use std::collections::BTreeMap;

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, limits};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::{KnownTo, TouchRecord, earliest_expiry};
use ringkeeper_zab::{Leader, Learners};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;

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
        let core = &mut *cx.core;
        self.check_earlier_leader(leader, settings, cx.now.mono);
        let learners = leader.learners();
        // The session table has a clock of its own, which skips this server's pauses. So the rules below use ages.
        let now = core.sessions.clock.now();
        // All shards, and the learners that still report, have reported their touches up to this time.
        let through = core.sessions.clock.confirmed().min(now.minus_ms(learners.report_age_ms()));
        let unleased_ms = if learners.were_mixed() { 2 * (settings.sync_ms() + settings.tick_ms) } else { 0 };
        // Each session whose timeout has passed lives on if the closure says so.
        core.sessions.table.postpone_each(through, now, |sessions, session| {
            let owner = sessions.owner(session);
            if let Some(Owner::Conn(_)) = owner {
                return false;
            }
            let mut silent_ms = sessions.last_touch(session).map_or(0, |at| now.millis_since(at));
            let mut timeout_ms = sessions.longest_timeout_ms(session).unwrap_or(0);
            let is_on_open_link = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            if !is_on_open_link {
                // Rule E2: the client may have been served, and have raised its timeout, under an earlier leader.
                silent_ms = silent_ms.min(cx.now.mono.millis_since(self.earlier_leader_until));
                if let Some(raised_ms) = touches.longest_timeout_ms(session)
                    && raised_ms > timeout_ms
                    && mark("a raised timeout outlives its leader")
                {
                    timeout_ms = raised_ms;
                }
            }
            // On a time line where now is 0.
            let ago = |ms: u64| -(ms as i64);
            let served_until = self.ms_since_possible_service(session, owner, learners).map(ago);
            earliest_expiry(ago(silent_ms), KnownTo::Leader { unleased_ms }, served_until, timeout_ms) >= 0
        });
        // Rule E4: the sessions that have been silent since an earlier epoch.
        let served_until = learners.stopped_ms(|_, _| true).map(|ms| cx.now.mono.minus_ms(ms));
        for session in touches.take_expired(cx.now.mono.minus_ms(now.millis_since(through)), served_until) {
            core.sessions.table.expire_next(session);
        }
        core.expire_sessions(through, cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
    }

    /// Rule E1: how long ago a silent member may last have served the session. `None` if its member still reports.
    fn ms_since_possible_service(&self, session: SessionId, owner: Option<Owner>, learners: &Learners) -> Option<u64> {
        match (owner, self.claims.get(&session)) {
            (Some(Owner::Conn(_)), _) => None,
            (Some(Owner::Learner(link)), _) => learners.stopped_ms(|other, _| other == link),
            (Some(Owner::Member(server)), _) => learners.stopped_ms(|_, other| other == server),
            (None, Some(Some(server))) if mark("a kept session has been claimed") => {
                learners.stopped_ms(|_, other| other == *server)
            }
            // Its client may have kept its connection to any member through the election.
            (None, _) => learners.stopped_ms(|_, _| true),
        }
    }

    /// A learner reports these touches.
    pub fn on_reported(&mut self, sessions: Vec<(SessionId, i32)>, leader: &Leader, core: &mut Core) {
        let server =
            leader.learners().servers().find(|(link, _)| Some(*link) == self.reporter).map(|(_, server)| server);
        for (session, timeout_ms) in sessions {
            core.sessions.table.vouch(session, core.sessions.clock.now(), Some(timeout_ms));
            if core.sessions.table.owner(session).is_none() && core.sessions.table.contains(session) {
                let claimant = self.claims.entry(session).or_insert(server);
                if *claimant != server {
                    *claimant = None;
                }
            }
        }
    }

    /// Notes whether members may still be serving under an earlier leader.
    fn check_earlier_leader(&mut self, leader: &mut Leader, settings: &EnsembleSettings, now: Instant) {
        let is_absent = |id: &&_| **id != settings.me && !leader.learners().has_live(**id);
        let absent = settings.view.members.keys().filter(is_absent).count() as u64;
        // Without leases, an absent old leader serves until `syncLimit`, and an absent follower of it as long again.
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
    pub fn vouch_for_lost_observers(&mut self, following: &mut Following, cx: &mut Context<'_>) {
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

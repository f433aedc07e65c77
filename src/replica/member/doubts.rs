//! Sessions whose clients may be answered by a member that is not heard. They count as heard for as long as that member may go
//! on: one of ours until its lease ends, Apache's for syncLimit. So no client still believes in a session that has expired.
//!
//! A new leader does not know where the clients are. It doubts all sessions that no member has claimed yet.

use super::{Member, Role, Turn};
use crate::base::{SessionId, limits};
use crate::replica::core::Core;
use crate::session::Owner;

/// Each time all sessions are looked at. A session in doubt gets so much more than its timeout.
const EVERY_MS: u64 = 150;

impl Member {
    pub fn vouch_for_the_unheard(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        let is_new = self.doubts_the_past(turn);
        let unheard = match &self.role {
            Role::Leading(leader) => leader.learners().unheard(),
            Role::Following(following) => {
                following.master.as_ref().map(|it| it.learners().unheard()).unwrap_or_default()
            }
            Role::Resting | Role::Looking => return,
        };
        if !is_new && unheard.is_empty() || now.millis_since(self.leases.vouched) < EVERY_MS {
            return;
        }
        self.leases.vouched = now;
        let Core { sessions, hearing, .. } = &mut *turn.core;
        let is_in_doubt = |session: &SessionId| match sessions.owner(*session) {
            Some(Owner::Conn(_)) => false,
            Some(Owner::Learner(link)) => unheard.contains(&link),
            Some(Owner::Member(_)) | None => is_new,
        };
        let doubted: Vec<SessionId> = sessions.iter().map(|(session, _)| session).filter(is_in_doubt).collect();
        for session in doubted {
            match &mut self.role {
                Role::Following(following) => {
                    following.heard.extend(sessions.live_timeout_ms(session).map(|ms| (session, ms)))
                }
                _ => sessions.vouch(session, hearing.now().plus_ms(EVERY_MS), None),
            }
        }
    }

    /// Whether this server leads, and members may still be serving under an earlier leader.
    fn doubts_the_past(&mut self, turn: &Turn<'_>) -> bool {
        let Role::Leading(leader) = &mut self.role else { return false };
        if !leader.is_established() {
            return false;
        }
        let settings = &self.settings;
        let is_absent = |id: &&_| **id != settings.me && !leader.learners().has_live(**id);
        let absent = settings.view.members.keys().filter(is_absent).count() as u64;
        // One may be the old leader, and another one may follow it to its end.
        let foreign_ms = absent.min(2) * (settings.sync_ms() + settings.tick_ms);
        let led_ms = leader.established_ms(turn.now.mono);
        if led_ms >= foreign_ms {
            leader.set_after_mixed(false);
        }
        if leader.learners().are_mixed() || !leader.is_after_mixed() {
            self.leases.is_mixed = Some(leader.learners().are_mixed());
        }
        leader.is_after_mixed() || led_ms < limits::LEASE_FLOOR_MS
    }
}

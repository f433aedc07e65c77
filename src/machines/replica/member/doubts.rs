//! Sessions whose clients may be answered by a member that is not heard. None of them expires before a timeout has passed since
//! that member must have stopped: one of ours at the end of its lease, Apache's after syncLimit. So no client still believes in a
//! session that has expired. If the member is heard again, its reports tell the truth, and nothing is left of the doubt.
//!
//! A new leader does not know where the clients are. It doubts all sessions that no member has claimed yet.

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{SessionId, limits};

use super::{Member, Role, Turn};
use crate::replica::core::Core;

/// How often an observer master looks at all sessions, while an observer that it has lost may be serving.
const EVERY_MS: u64 = 150;

impl Member {
    /// On a leader: ends the sessions whose silence is sure.
    pub fn expire_the_silent(&mut self, turn: &mut Turn<'_>) {
        self.doubt_the_past(turn);
        let (leader, core) = (self.role.leader(), &mut *turn.core);
        let (learners, now) = (leader.learners(), core.hearing.now());
        let through = core.hearing.confirmed().min(now.minus_ms(learners.report_age_ms()));
        let past_ms = turn.now.mono.millis_since(self.leases.past_until);
        core.sessions.hold_back(through, now, |owner, timeout_ms| {
            let unheard_ms = match owner {
                Some(Owner::Conn(_)) => return false,
                Some(Owner::Learner(link)) => learners.stopped_ms(|other, _| other == link),
                Some(Owner::Member(server)) => learners.stopped_ms(|_, other| other == server),
                None => None,
            };
            let is_claimed = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            unheard_ms.into_iter().chain((!is_claimed).then_some(past_ms)).any(|ms| ms <= timeout_ms)
        });
        let before = core.last_proposed;
        core.expire_sessions(through, turn.now);
        if core.last_proposed > before {
            leader.note_expiry(core.last_proposed);
        }
    }

    /// Notes whether members may still be serving under an earlier leader.
    fn doubt_the_past(&mut self, turn: &Turn<'_>) {
        let (leader, settings) = (self.role.leader(), &self.settings);
        let is_absent = |id: &&_| **id != settings.me && !leader.learners().has_live(**id);
        let absent = settings.view.members.keys().filter(is_absent).count() as u64;
        // One may be the old leader, and another one may follow it to its end.
        let foreign_ms = absent.min(2) * (settings.sync_ms() + settings.tick_ms);
        let led_ms = leader.established_ms(turn.now.mono);
        if led_ms >= foreign_ms {
            leader.set_after_mixed(false);
        }
        (self.leases.all_lease, self.leases.has_met_foreigner) = (!leader.is_mixed(), leader.learners().are_mixed());
        if leader.is_after_mixed() || led_ms <= limits::LEASE_FLOOR_MS {
            self.leases.past_until = turn.now.mono;
        }
    }

    /// An observer master cannot hold an expiry back. While an observer is silent, the leader sees that its reports are old. When
    /// the link has ended, it reports the sessions as heard.
    pub fn vouch_for_lost_observers(&mut self, turn: &mut Turn<'_>) {
        let Role::Following(following) = &mut self.role else { return };
        let lost = following.master.as_ref().map(|master| master.learners().lingering_links()).unwrap_or_default();
        if lost.is_empty() || turn.now.mono.millis_since(self.leases.vouched) < EVERY_MS {
            return;
        }
        self.leases.vouched = turn.now.mono;
        let Core { sessions, .. } = &*turn.core;
        let was_there = |session: &SessionId| match sessions.owner(*session) {
            Some(Owner::Learner(link)) => lost.iter().any(|(other, _)| *other == link),
            Some(Owner::Member(server)) => lost.iter().any(|(_, other)| *other == server),
            Some(Owner::Conn(_)) | None => false,
        };
        let doubted = sessions.iter().map(|(session, _)| session).filter(was_there);
        following.heard.extend(doubted.filter_map(|session| Some((session, sessions.live_timeout_ms(session)?))));
    }
}

//! The last elections as this member saw them, each with its cause. Only operators read them.

use std::sync::Arc;

use ringkeeper_state::mail::{Elected, ElectionReport};
use ringkeeper_wire::base::{Now, ServerId, WallMs};

/// How many elections are remembered.
const KEPT: usize = 64;

/// The oldest election is the first. Reports share the list, so a survey does not copy it.
#[derive(Default)]
pub struct Timeline(pub Arc<Vec<ElectionReport>>);

pub const RESTORED: &str = "a backup was restored";

impl Timeline {
    /// The role has ended. If no epoch has begun since the last such end, this is still the same election.
    pub fn on_lost(&mut self, cause: &str, now: Now) {
        self.open(cause, now.wall);
    }

    /// A snapshot has come. A leader that stays in office, and sends one to a follower that had not lost it, has new data.
    pub fn on_snapshot(&mut self, leader: ServerId, now: Now) {
        if self.0.last().and_then(|last| last.elected).is_some_and(|elected| elected.leader == leader) {
            tracing::info!(%leader, "{RESTORED} at the leader: its data replace this server's");
            self.on_lost(RESTORED, now);
        }
    }

    /// An epoch has begun for this member, which was without a role for `idle_ms`.
    pub fn on_epoch(&mut self, epoch: i64, leader: ServerId, idle_ms: u64, now: Now) {
        let cause = if self.0.is_empty() { "this server started" } else { "a planned hand-over" };
        let election = self.open(cause, WallMs(now.wall.0.saturating_sub_unsigned(idle_ms)));
        let took_ms = now.wall.0.saturating_sub(election.began.0).max(0) as u64;
        election.elected = Some(Elected { epoch, leader, took_ms });
    }

    /// The election that is going on. If there is none, one begins.
    fn open(&mut self, cause: &str, began: WallMs) -> &mut ElectionReport {
        let elections = Arc::make_mut(&mut self.0);
        if elections.last().is_none_or(|last| last.elected.is_some()) {
            let former = elections.last().and_then(|last| last.elected).map(|elected| elected.leader);
            if elections.len() == KEPT {
                elections.remove(0);
            }
            elections.push(ElectionReport { began, cause: cause.into(), former, elected: None });
        }
        elections.last_mut().expect("one is open")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_keeps_its_first_cause_and_old_ones_are_forgotten() {
        let at = |ms| Now { wall: WallMs(ms), ..Now::default() };
        let mut timeline = Timeline::default();
        timeline.on_epoch(1, ServerId(3), 10, at(10));
        timeline.on_lost("the leader is gone", at(100));
        timeline.on_lost("the next one does not answer", at(150));
        timeline.on_epoch(2, ServerId(2), 30, at(180));
        let elected = Some(Elected { epoch: 2, leader: ServerId(2), took_ms: 80 });
        let cause = "the leader is gone".into();
        assert_eq!(timeline.0[1..], [ElectionReport { began: WallMs(100), cause, former: Some(ServerId(3)), elected }]);
        (3..200).for_each(|epoch| timeline.on_epoch(epoch, ServerId(2), 1, at(200)));
        assert_eq!((timeline.0.len(), &*timeline.0[0].cause), (KEPT, "a planned hand-over"));
    }
}

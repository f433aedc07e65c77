//! The console's timeline: when members went down, came back, or were added, changed or removed.
//!
//! The leader records the state of the voters from its quorum connections, and every member records changes of its
//! member list. That needs no requests. While a browser is open, the console also polls all members.
//! That finds unresponsive members, and fetches the events that the others have recorded.

use std::collections::BTreeMap;

use ringkeeper_state::mail::{ElectionReport, ReplicaReport};
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::View;
use serde::{Deserialize, Serialize};

/// The maximum number of events. The oldest are dropped first.
const EVENTS_MAX: usize = 64;

/// A new leader gives its voters this long to join.
const GRACE_MS: u64 = 4000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Down,
    Up,
    Added,
    Changed,
    Removed,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Event {
    pub at: i64,
    pub kind: Kind,
    pub member: String,
    /// Its new `server.N` line.
    line: Option<String>,
    /// False if a poll discovered the event, which may then have happened long before `at`.
    pub is_exact: bool,
    /// Set if the member was the leader, and its loss caused an election. It holds the epoch that this election
    /// started. The epoch links the event to the election. A time could not, because each member records a different
    /// one.
    before_epoch: Option<i64>,
}

impl Event {
    fn is_membership_change(&self) -> bool {
        !matches!(self.kind, Kind::Down | Kind::Up)
    }
}

#[derive(Default)]
pub(super) struct Timeline {
    /// The oldest is the first.
    pub events: Vec<Event>,
    /// The `server.N` lines that were last seen.
    list: Option<BTreeMap<ServerId, String>>,
    /// When this member, as the leader, last saw a link of each voter.
    last_connected_at: BTreeMap<ServerId, i64>,
}

impl Timeline {
    /// Adds events. Several members report the same change, so only the earliest report is kept.
    pub(crate) fn merge(&mut self, events: impl IntoIterator<Item = Event>) {
        self.events.extend(events);
        self.events.sort_by_key(|it| it.at);
        // Drop an event that repeats a member's previous state. Up/down and list changes are tracked separately.
        let mut states = BTreeMap::new();
        self.events.retain(|it| {
            let state = (it.kind, it.line.clone());
            states.insert((it.member.clone(), it.is_membership_change()), state.clone()) != Some(state)
        });
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
    }

    /// The member's last "down" event, if the member is still down.
    fn down(&self, member: &str) -> Option<&Event> {
        let last = self.events.iter().rfind(|it| it.member == member && !it.is_membership_change());
        last.filter(|it| it.kind == Kind::Down)
    }

    /// Records that a member is up or down at `at` (milliseconds since 1970), if that changes its known state.
    pub(crate) fn record_state(&mut self, at: i64, member: String, is_up: bool, is_exact: bool) {
        // Either the member was down and is up now, or the reverse.
        if self.down(&member).is_some() == is_up {
            // Keep the new event after this member's earlier events, which may come from a server whose clock is ahead.
            let at = self.events.iter().filter(|it| it.member == member).fold(at, |at, it| at.max(it.at + 1));
            self.merge([Event {
                at,
                kind: if is_up { Kind::Up } else { Kind::Down },
                member,
                line: None,
                is_exact,
                before_epoch: None,
            }]);
        }
    }

    /// Records changes from this server's own status report. Every member records changes to the member list. An
    /// established leader also records which voters are up.
    pub(crate) fn observe(&mut self, replica: &ReplicaReport) {
        let Some(member) = &replica.member else { return };
        let Ok(view) = View::parse(&member.view) else { return };
        let at = replica.now_wall.0;
        self.record_member_list(at, view.members.iter().map(|(id, it)| (*id, it.to_text())).collect());
        let Some(leading) = member.leading.as_ref().filter(|_| member.is_in_quorum()) else { return };
        for id in view.voters() {
            let learner = leading.learners.iter().find(|it| it.server == id);
            self.last_connected_at.extend(learner.map(|_| (id, at)));
            // A voter that is connected but lagging keeps its state.
            if id == member.me || learner.is_some_and(|it| it.synced) {
                self.record_state(at, id.to_string(), true, true);
            } else if learner.is_none() && leading.uptime_ms > GRACE_MS {
                self.record_down(at, id, member.elections.iter().next_back());
            }
        }
    }

    /// Records that the voter `id` is down. `election` is the latest election.
    ///
    /// A new leader notices a missing voter only after `GRACE_MS`. If that voter is the previous leader, the timeline
    /// would show its failure after the election that the failure caused. So the event is dated back to the start of
    /// the election, unless the voter has connected since then. `merge` then drops any later "down" event as a
    /// repetition.
    fn record_down(&mut self, at: i64, id: ServerId, election: Option<&ElectionReport>) {
        let member = id.to_string();
        let began = election.filter(|it| it.former == Some(id)).map(|it| it.began.0);
        match began.filter(|began| self.last_connected_at.get(&id).is_none_or(|linked| linked < began)) {
            // Do not backdate the event if anything but "down" has been recorded for the member since.
            Some(began)
                if self.events.iter().all(|it| it.member != member || it.at < began || it.kind == Kind::Down) =>
            {
                let before_epoch = election.and_then(|it| it.elected).map(|it| it.epoch);
                self.merge([Event {
                    // One millisecond earlier, so that the event sorts before the election that it caused.
                    at: began - 1,
                    kind: Kind::Down,
                    member,
                    line: None,
                    is_exact: true,
                    before_epoch,
                }]);
            }
            _ => self.record_state(at, member, false, true),
        }
    }

    fn record_member_list(&mut self, at: i64, list: BTreeMap<ServerId, String>) {
        let Some(before) = self.list.replace(list.clone()) else { return };
        let event = |id: &ServerId, kind, line| Event {
            at,
            kind,
            member: id.to_string(),
            line,
            is_exact: true,
            before_epoch: None,
        };
        let new = list.iter().filter(|(id, line)| before.get(id) != Some(line)).map(|(id, line)| {
            event(id, if before.contains_key(id) { Kind::Changed } else { Kind::Added }, Some(line.clone()))
        });
        let removed = before.keys().filter(|id| !list.contains_key(id)).map(|id| event(id, Kind::Removed, None));
        self.merge(new.chain(removed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(timeline: &Timeline) -> Vec<(i64, &str, Kind)> {
        timeline.events.iter().map(|it| (it.at, &*it.member, it.kind)).collect()
    }

    #[test]
    fn the_leaders_earlier_word_replaces_that_of_a_roll_call() {
        let (mut leader, mut follower) = (Timeline::default(), Timeline::default());
        leader.record_state(5, "3".into(), true, true);
        leader.record_state(10, "3".into(), false, true);
        leader.record_state(12, "3".into(), false, true);
        follower.record_state(500, "3".into(), false, false);
        (0..2).for_each(|_| follower.merge(leader.events.clone()));
        assert_eq!(summary(&follower), [(10, "3", Kind::Down)]);
        // The follower's clock is behind the leader's.
        follower.record_state(8, "3".into(), true, false);
        assert_eq!(follower.down("3"), None);
        (0..200).for_each(|at| follower.record_state(at, "2".into(), at % 2 == 0, false));
        assert_eq!(follower.events.len(), EVENTS_MAX);
    }

    #[test]
    fn a_lost_leader_goes_down_before_the_election_unless_it_has_rejoined() {
        let (old, began) = (ServerId(3), ringkeeper_wire::base::WallMs(100));
        let election = ElectionReport {
            began,
            cause: "".into(),
            kind: ringkeeper_state::mail::ElectionKind::Unplanned,
            former: Some(old),
            elected: None,
        };
        let (mut lost, mut rejoined) = (Timeline::default(), Timeline::default());
        lost.record_state(2000, "3".into(), false, false);
        rejoined.last_connected_at.insert(old, 2000);
        for at in [5000, 7000] {
            lost.record_down(at, old, Some(&election));
            rejoined.record_down(at, old, Some(&election));
        }
        assert_eq!([summary(&lost), summary(&rejoined)], [[(99, "3", Kind::Down)], [(5000, "3", Kind::Down)]]);
    }

    #[test]
    fn each_change_of_the_list_is_noted_once() {
        let list = |lines: &[(i64, &str)]| lines.iter().map(|(id, line)| (ServerId(*id), (*line).to_owned())).collect();
        let mut timeline = Timeline::default();
        timeline.record_member_list(1, list(&[(1, "a"), (2, "b"), (3, "c")]));
        (2..4).for_each(|at| timeline.record_member_list(at, list(&[(1, "a"), (2, "other"), (4, "d")])));
        timeline.merge(timeline.events.clone().into_iter().map(|it| Event { at: 3, ..it }));
        assert_eq!(summary(&timeline), [(2, "2", Kind::Changed), (2, "4", Kind::Added), (2, "3", Kind::Removed)]);
    }
}

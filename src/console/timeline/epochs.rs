//! Finds in the records when each epoch began, and the gaps in which none was running.
//!
//! A member without a leader may only be cut off. So a gap is certain only if the voters that recorded it leave too few
//! others for a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringkeeper_state::mail::Seen;
use ringkeeper_zab::View;

use super::records::{Entrance, Run, RunId, Wait};

/// Two members may record the same event this far apart.
pub(super) const TOLERANCE_MS: i64 = 2000;

/// A shorter gap is an ordinary election, and is told in the entry of its result.
pub(super) const OUTAGE_MS_MIN: i64 = 1000;

/// One member's time in an epoch.
struct Stay<'a> {
    run: &'a Run,
    wait: &'a Wait,
    entrance: Entrance,
    /// The wait that ended it.
    next: Option<&'a Wait>,
}

impl Stay<'_> {
    /// When it ended with `next`. That is at the leader's last word, if the member then waited through a long silence.
    fn ended(&self, next: &Wait) -> i64 {
        let (leader, span) = (self.entrance.leader, self.entrance.at..next.began.saturating_sub(OUTAGE_MS_MIN));
        let mut losses = self.run.sightings.iter().filter(|it| it.member == leader && it.what == Seen::Lost);
        // A member that was paused itself cannot tell whether the leader was silent.
        let was_awake = |since: &i64| self.run.pauses().all(|it| it.end <= *since || it.start >= next.began);
        losses.rfind(|it| span.contains(&it.at)).map(|it| it.at).filter(was_awake).unwrap_or(next.began)
    }
}

pub(super) struct Epoch<'a> {
    /// The leader's entrance if it is known, and otherwise the earliest.
    pub first: Entrance,
    /// The process that recorded `first`.
    pub witness: &'a Run,
    stays: Vec<Stay<'a>>,
}

pub(super) struct Gap<'a> {
    pub began: i64,
    /// The member that recorded the beginning, with its cause. Without it, the gap may have begun earlier.
    pub cause: Option<(i64, &'a str)>,
    /// The members that were waiting for a leader.
    pub witnesses: BTreeSet<i64>,
    pub is_certain: bool,
}

/// The oldest is the first.
pub(super) fn epochs<'a>(runs: &[&'a Run]) -> Vec<Epoch<'a>> {
    let mut stays = BTreeMap::<i64, Vec<Stay<'a>>>::new();
    for &run in runs {
        for (index, wait) in run.waits.iter().enumerate() {
            let Some(entrance) = wait.end else { continue };
            stays.entry(entrance.epoch).or_default().push(Stay { run, wait, entrance, next: run.waits.get(index + 1) });
        }
    }
    let epoch = |stays: Vec<Stay<'a>>| {
        let first = stays.iter().min_by_key(|it| (it.run.member != it.entrance.leader, it.entrance.at))?;
        Some(Epoch { first: first.entrance, witness: first.run, stays })
    };
    stays.into_values().filter_map(epoch).collect()
}

impl<'a> Epoch<'a> {
    pub(super) fn is_restore(&self) -> bool {
        self.stays.iter().any(|it| it.wait.is_restore)
    }

    pub(super) fn has_leaders_records(&self) -> bool {
        self.witness.member == self.first.leader
    }

    /// The times in which its leader was paused, and the records show that no other member led.
    pub(super) fn standstills(&self, later: Option<&Epoch<'_>>) -> Vec<Range<i64>> {
        let Some(stay) = self.stays.iter().find(|it| it.run.member == self.first.leader) else { return Vec::new() };
        let successor =
            later.filter(|it| it.has_leaders_records() && it.first.epoch == self.first.epoch.saturating_add(1));
        let left = stay.next.map_or(stay.run.as_of, |it| it.began);
        // A leader that was replaced notices it as soon as it runs again.
        let standstill = |pause: Range<i64>| match left > pause.end.saturating_add(OUTAGE_MS_MIN) {
            true => Some(pause.start..later.map_or(pause.end, |it| it.first.at.min(pause.end))),
            false => stay.next.and(successor).map(|it| pause.start..it.first.at),
        };
        stay.run.pauses().filter(|it| (stay.entrance.at..left).contains(&it.start)).filter_map(standstill).collect()
    }

    /// Whether a member that answers now is still in it.
    pub(super) fn is_running(&self, live: &BTreeSet<RunId>) -> bool {
        self.stays.iter().any(|it| it.next.is_none() && live.contains(&it.run.id()))
    }

    /// The last time up to `limit` at which its leader is known to have led.
    fn led_until(&self, limit: i64) -> i64 {
        let leading = self.stays.iter().filter(|it| it.run.member == self.first.leader && it.next.is_none());
        leading.map(|it| it.run.as_of).filter(|at| *at <= limit).fold(self.first.at, i64::max)
    }

    /// When it ended, and the member and wait that show it: its leader's, or else that of the last follower to leave.
    /// A member that noticed only after `limit` was paused.
    fn end(&self, limit: i64) -> Option<(i64, i64, &'a Wait)> {
        let is_final = |wait: &&Wait| wait.end.is_none_or(|it| it.epoch != self.first.epoch);
        let leaves = self.stays.iter().filter_map(|it| Some((it, it.next.filter(is_final)?)));
        let led_until = self.led_until(limit);
        let leaves = leaves.filter(|(_, wait)| (led_until.saturating_sub(TOLERANCE_MS)..=limit).contains(&wait.began));
        let ends = leaves.map(|(stay, wait)| (stay.ended(wait).max(led_until.min(wait.began)), stay.run.member, wait));
        ends.max_by_key(|(at, by, _)| (*by == self.first.leader, *at))
    }
}

/// The gap after `earlier` that lasted `until` then. `is_part` tells whether a wait reaches to that end.
pub(super) fn gap<'a>(
    runs: &[&'a Run],
    view: &View,
    earlier: Option<&Epoch<'a>>,
    until: i64,
    is_part: impl Fn(&Run, &Wait) -> bool,
) -> Option<Gap<'a>> {
    let waits = runs.iter().flat_map(|run| run.waits.iter().map(move |wait| (*run, wait)));
    let waits = Vec::from_iter(waits.filter(|(run, wait)| wait.began <= until && is_part(run, wait)));
    let witnesses = BTreeSet::from_iter(waits.iter().map(|(run, _)| run.member));
    let is_certain = !view.has_quorum_of(|id| !witnesses.contains(&id.0));
    let (began, cause) = match earlier.and_then(|it| it.end(until)).filter(|_| !waits.is_empty()) {
        Some((at, by, wait)) => (at, wait.cause.as_deref().map(|cause| (by, cause))),
        None => {
            let led_until = earlier.map_or(i64::MIN, |it| it.led_until(until));
            (waits.iter().map(|(_, it)| it.began).filter(|at| *at >= led_until).min()?, None)
        }
    };
    Some(Gap { began, cause, witnesses, is_certain })
}

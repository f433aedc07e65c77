//! Finds in the records when each epoch began, and the gaps in which none was running.
//!
//! A member without a leader may only be cut off. So a gap is certain only if the voters that recorded it leave too few
//! others for a quorum.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_zab::View;

use super::records::{Entrance, Run, RunId, Wait};

/// Two members may record the same event this far apart.
pub(super) const TOLERANCE_MS: i64 = 2000;

/// One member's time in an epoch.
struct Stay<'a> {
    run: &'a Run,
    wait: &'a Wait,
    entrance: Entrance,
    /// The wait that ended it.
    next: Option<&'a Wait>,
}

pub(super) struct Epoch<'a> {
    /// The leader's entrance if it is known, and otherwise the earliest.
    pub first: Entrance,
    /// The member that recorded `first`.
    pub witness: i64,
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
        Some(Epoch { first: first.entrance, witness: first.run.member, stays })
    };
    stays.into_values().filter_map(epoch).collect()
}

impl<'a> Epoch<'a> {
    pub(super) fn is_restore(&self) -> bool {
        self.stays.iter().any(|it| it.wait.is_restore)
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

    /// The member and the wait with which it ended: its leader's, or else that of the last follower to leave. A member
    /// that noticed only after `limit` was paused.
    fn end(&self, limit: i64) -> Option<(i64, &'a Wait)> {
        let is_final = |wait: &&Wait| wait.end.is_none_or(|it| it.epoch != self.first.epoch);
        let leaves = self.stays.iter().filter_map(|it| Some((it.run.member, it.next.filter(is_final)?)));
        let span = self.led_until(limit).saturating_sub(TOLERANCE_MS)..=limit;
        leaves.filter(|(_, it)| span.contains(&it.began)).max_by_key(|(by, it)| (*by == self.first.leader, it.began))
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
        Some((by, wait)) => (wait.began, wait.cause.as_deref().map(|cause| (by, cause))),
        None => {
            let led_until = earlier.map_or(i64::MIN, |it| it.led_until(until));
            (waits.iter().map(|(_, it)| it.began).filter(|at| *at >= led_until).min()?, None)
        }
    };
    Some(Gap { began, cause, witnesses, is_certain })
}

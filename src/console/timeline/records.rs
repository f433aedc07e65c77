//! The records from which the timeline is built. Times are milliseconds since 1970, by the recording member's clock.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use ringkeeper_state::mail::{self, ElectionKind, ElectionReport, ReplicaReport, SIGHTINGS_KEPT, Seen};
use ringkeeper_zab::View;
use serde::{Deserialize, Serialize};

pub(super) const RUNS_PER_MEMBER_MAX: usize = 16;
const RUNS_MAX: usize = 128;

/// A member, and when its process started.
pub(super) type RunId = (i64, i64);

/// What one process of a member has recorded.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(super) member: i64,
    pub(super) started: i64,
    /// When this copy was taken. The process may have run for much longer.
    pub(super) as_of: i64,
    /// Tells which of two copies is newer, even if the clock was set back.
    pub(super) uptime_ms: u64,
    /// The oldest is the first.
    pub(super) waits: Vec<Wait>,
    pub(super) sightings: Vec<Sighting>,
    /// The list of members when this copy was taken.
    pub(super) list: String,
}

/// A time in which the member neither led nor followed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Wait {
    pub began: i64,
    /// `None` after a start.
    pub cause: Option<String>,
    pub is_restore: bool,
    /// `None` while it lasts.
    pub end: Option<Entrance>,
}

/// The member began to lead an epoch, or had caught up with its leader.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Entrance {
    pub at: i64,
    pub epoch: i64,
    pub leader: i64,
}

/// As [`mail::Sighting`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Sighting {
    pub at: i64,
    pub member: i64,
    pub what: Seen,
    pub is_leading: bool,
}

impl Run {
    /// `None` on a standalone server.
    pub(super) fn of(replica: &ReplicaReport, started: i64) -> Option<Run> {
        let member = replica.member.as_ref()?;
        let wait = |it: &ElectionReport| Wait {
            began: if it.former.is_some() { it.began.0 } else { started },
            cause: it.former.map(|_| it.cause.to_string()),
            is_restore: it.kind == ElectionKind::Restore,
            end: it.elected.map(|won| Entrance {
                at: it.began.0.saturating_add_unsigned(won.took_ms),
                epoch: won.epoch,
                leader: won.leader.0,
            }),
        };
        let sighting = |it: &mail::Sighting| Sighting {
            at: it.at.0,
            member: it.member.0,
            is_leading: it.is_leading,
            what: it.seen.clone(),
        };
        // The replica records its first election only when that ends.
        let first =
            member.elections.is_empty().then_some(Wait { began: started, cause: None, is_restore: false, end: None });
        Some(Run {
            member: member.me.0,
            started,
            as_of: replica.now_wall.0,
            uptime_ms: replica.uptime_ms,
            waits: first.into_iter().chain(member.elections.iter().map(wait)).collect(),
            sightings: member.sightings.iter().map(sighting).collect(),
            list: member.view.clone(),
        })
    }

    pub(super) fn id(&self) -> RunId {
        (self.member, self.started)
    }

    /// The list of members that this process had at that time.
    pub(super) fn list_at(&self, at: i64) -> Option<View> {
        let replaced_later = self.sightings.iter().filter(|it| it.at > at).find_map(|it| match &it.what {
            Seen::ListReplaced(list) => Some(list),
            _ => None,
        });
        View::parse(replaced_later.unwrap_or(&self.list)).ok()
    }

    /// The times in which this process did not run.
    pub(super) fn pauses(&self) -> impl Iterator<Item = Range<i64>> {
        self.sightings.iter().filter_map(|it| match it.what {
            Seen::Paused(ms) => Some(it.at..it.at.saturating_add_unsigned(ms)),
            _ => None,
        })
    }

    /// The time before which the replica may have dropped records, if there is one.
    pub(super) fn complete_since(&self) -> Option<i64> {
        let of_waits = self.waits.first().filter(|it| it.cause.is_some()).map(|it| it.began);
        of_waits.max(self.sightings.first().filter(|_| self.sightings.len() >= SIGHTINGS_KEPT).map(|it| it.at))
    }
}

/// The newest copy of each known run.
#[derive(Default)]
pub(super) struct Records(BTreeMap<RunId, Run>);

impl Records {
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.0.values()
    }

    /// Keeps the newest runs of each member, so that a crash loop does not displace the records of the others.
    pub(super) fn merge(&mut self, runs: impl IntoIterator<Item = Run>) {
        for run in runs.into_iter().filter(|it| it.waits.len().max(it.sightings.len()) <= SIGHTINGS_KEPT) {
            if self.0.get(&run.id()).is_none_or(|known| known.uptime_ms < run.uptime_ms) {
                self.0.insert(run.id(), run);
            }
        }
        let (mut ids, mut counts) = (Vec::from_iter(self.0.keys().copied()), BTreeMap::<i64, usize>::new());
        ids.sort_by_key(|id| Reverse(self.0[id].as_of));
        let mut kept_count = 0;
        for id in ids {
            let count = counts.entry(id.0).or_default();
            if *count < RUNS_PER_MEMBER_MAX && kept_count < RUNS_MAX {
                (*count, kept_count) = (*count + 1, kept_count + 1);
            } else {
                self.0.remove(&id);
            }
        }
    }
}

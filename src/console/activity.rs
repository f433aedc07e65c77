//! The console's Activity page: recent changes, hot paths and slow requests.
//!
//! One task makes a *collection* of samples from all shards four times a second, while any browser keeps asking.
//! A shard records the first few requests of each collection, and counts all of them.
//! So a quiet server shows every request, and on a busy server each sample stands for many.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::shard::{ChangeInfo, Samples};
use ringkeeper_remote::console::{HotPath, RecentActivity};
use ringkeeper_state::tree::AncestorAcls;
use ringkeeper_wire::base::WallMs;
use serde_json::{Value, json};

use super::hot_paths::{self, Selection};
use super::members::Gathered;
use super::path_load::Load;
use super::user::User;
use super::{Answer, Console, compute, locked};
use ringkeeper_http::{Failure, SlowRequest, slow_requests};

const COLLECTIONS_PER_SECOND: u32 = 4;
const INTERVAL: Duration = Duration::from_millis(1000 / COLLECTIONS_PER_SECOND as u64);
/// How long samples are kept.
pub(super) const WINDOW_SECONDS: u32 = 10;
/// Sampling ends when nobody has asked for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(WINDOW_SECONDS as u64);

const CHANGES_KEPT: usize = 1000;
/// Rows of each list in an answer.
pub(super) const ROWS_SHOWN: usize = 50;

/// The samples collected so far. Both lists have their newest entry first.
#[derive(Clone, Default)]
pub(super) struct Activity {
    /// When a browser last asked. `None` while no task takes samples.
    last_requested: Option<Instant>,
    changes: VecDeque<(WallMs, Arc<ChangeInfo>)>,
    collections: VecDeque<Arc<Collection>>,
}

#[derive(Default)]
struct Collection {
    seconds: f64,
    samples: Vec<Sample>,
    change_count: u64,
    has_unsampled_changes: bool,
}

pub(super) struct Sample {
    pub path: Box<str>,
    /// The ACLs of the path's ancestors, which decide who may see the path.
    pub guards: AncestorAcls,
    /// The requests and bytes that it stands for.
    counts: Load,
}

impl Sample {
    pub(crate) fn is_read(&self) -> bool {
        self.counts.reads > 0.0
    }
}

impl Activity {
    /// Adds a collection that lasted `seconds`. `previous_counts` holds the reads and changes that each shard had
    /// counted at the previous collection.
    fn add_collection(&mut self, shards: Vec<(WallMs, Samples)>, previous_counts: &[[u64; 2]], seconds: f64) {
        let mut collection = Collection { seconds, ..Collection::default() };
        for ((at, samples), [reads, changes]) in shards.into_iter().zip(previous_counts) {
            let (reads, changes) =
                (samples.read_count.saturating_sub(*reads), samples.change_count.saturating_sub(*changes));
            // If a shard has served 640 reads and sampled 64, each sample stands for 10 reads.
            let weight = |count: u64, sampled: usize| (count as f64 / sampled as f64).max(1.0);
            let (read_weight, write_weight) =
                (weight(reads, samples.reads.len()), weight(changes, samples.changes.len()));
            collection.change_count += changes;
            collection.has_unsampled_changes |= write_weight > 1.0;
            for ((path, guards), bytes) in samples.reads.into_iter().zip(samples.read_bytes) {
                let counts = Load { reads: 1.0, writes: 0.0, bytes: bytes as f64, samples: 1.0 }.scaled(read_weight);
                collection.samples.push(Sample { path, guards, counts });
            }
            for change in samples.changes {
                let counts =
                    Load { reads: 0.0, writes: 1.0, bytes: change.bytes as f64, samples: 1.0 }.scaled(write_weight);
                collection.samples.push(Sample { path: change.path.clone(), guards: change.guards.clone(), counts });
                self.changes.push_front((at, Arc::new(change)));
            }
        }
        self.changes.truncate(CHANGES_KEPT);
        self.collections.push_front(Arc::new(collection));
        self.collections.truncate((WINDOW_SECONDS * COLLECTIONS_PER_SECOND) as usize);
    }

    fn per_second(&self, count: f64) -> f64 {
        count / self.collections.iter().map(|collection| collection.seconds).sum::<f64>().max(INTERVAL.as_secs_f64())
    }

    /// Returns each sample with its share of the per-second rates over the last `seconds`. Older samples are included
    /// with a rate of 0, because they still help to recognize parents with many rarely used children.
    pub(crate) fn loads(&self, seconds: Option<u32>) -> impl Iterator<Item = (&Sample, Load)> {
        let recent = (seconds.unwrap_or(WINDOW_SECONDS) * COLLECTIONS_PER_SECOND) as usize;
        let seconds: f64 = self.collections.iter().take(recent).map(|collection| collection.seconds).sum();
        self.collections.iter().enumerate().flat_map(move |(age, collection)| {
            let factor = if age < recent { seconds.recip() } else { 0.0 };
            collection.samples.iter().map(move |sample| (sample, sample.counts.scaled(factor)))
        })
    }
}

/// Returns the samples so far, and starts or prolongs the sampling. If `seconds` is set and there are no samples yet,
/// waits up to one second for the first collection.
pub(super) async fn current(console: &Arc<Console>, seconds: Option<u32>) -> Activity {
    let (activity, started_at) = (&console.state.activity, Instant::now());
    if locked(activity).last_requested.replace(started_at).is_none() {
        tokio::spawn(sample_while_asked(console.clone()));
    }
    while seconds.is_some() && locked(activity).collections.is_empty() && started_at.elapsed() < 4 * INTERVAL {
        tokio::time::sleep(INTERVAL / 10).await;
    }
    locked(activity).clone()
}

async fn sample_while_asked(console: Arc<Console>) {
    // The time and the shards' [reads, changes] counters at the previous collection. The first collection only sets this
    // baseline, because its samples may be left over from an earlier visit to the page.
    let mut last: Option<(Instant, Vec<[u64; 2]>)> = None;
    loop {
        if let Ok(shards) = console.control.machines.shards(|shard, now, _| (now.wall, shard.take_samples())).await {
            let counts = shards.iter().map(|(_, it)| [it.read_count, it.change_count]).collect();
            if let Some((previous_time, previous_counts)) = last.replace((Instant::now(), counts)) {
                locked(&console.state.activity).add_collection(
                    shards,
                    &previous_counts,
                    previous_time.elapsed().as_secs_f64(),
                );
            }
        }
        tokio::time::sleep(INTERVAL).await;
        let mut activity = locked(&console.state.activity);
        if activity.last_requested.is_none_or(|last_requested| last_requested.elapsed() > IDLE_TIMEOUT) {
            *activity = Activity::default();
            return;
        }
    }
}

/// A slow request, and the ACLs of its path's ancestors. `None` if it has no path, or those ACLs are no longer known.
pub(super) type Slow = (SlowRequest, Option<AncestorAcls>);

async fn slow(console: &Console) -> Result<Vec<Slow>, Failure> {
    let mut requests = slow_requests(&console.control.machines).await?;
    requests.truncate(ROWS_SHOWN);
    let with_acls = console.read_shard(0, |shard| {
        let guards: Vec<_> = requests.iter().map(|it| shard.tree().guards(it.path.as_ref()?)).collect();
        requests.into_iter().zip(guards).collect()
    });
    with_acls.await
}

pub(super) async fn show(user: User, Query(selection): Query<Selection>) -> Answer {
    let hot = hot_paths::of_all_members(user.clone(), selection.clone()).await?;
    let slow = user.console.state.slow.get((), slow(&user.console)).await?;
    Ok(Json(compute(move || render(&user, hot, &slow, &selection.filter)).await))
}

/// Builds the answer, with only the paths that the user could find by listing children. A slow request for any other
/// path is shown without its path, unless the user has set a filter.
fn render(user: &User, hot: Gathered<HotPath>, slow: &[Slow], filter: &str) -> Value {
    let activity = locked(&user.console.state.activity).clone();
    let is_shown = |path: &str, guards: &AncestorAcls| path.contains(filter) && user.can_discover(path, guards, "/");
    let slow = slow.iter().filter_map(|(request, guards)| {
        let path = request.path.clone().filter(|path| guards.as_ref().is_some_and(|guards| is_shown(path, guards)));
        (path.is_some() || filter.is_empty()).then(|| SlowRequest { path, ..request.clone() })
    });
    let changes = activity.changes.iter().filter(|(_, it)| is_shown(&it.path, &it.guards)).take(ROWS_SHOWN);
    let changes = changes.map(
        |(at, it)| json!({ "time": at.0, "operation": it.operation, "path": it.path, "zxid": it.zxid.to_string() }),
    );
    json!(RecentActivity {
        changes: changes.collect(),
        changes_per_second: activity.per_second(activity.collections.iter().map(|it| it.change_count as f64).sum()),
        sampled_seconds: activity.collections.iter().map(|it| it.seconds).sum(),
        is_sample: activity.collections.iter().any(|collection| collection.has_unsampled_changes),
        hot: hot.rows,
        missing: hot.missing,
        slow: slow.collect(),
    })
}

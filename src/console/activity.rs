//! Changes, hot paths and slow requests. One task takes samples for all browsers, and ends when none of them asks any
//! more.
//!
//! A shard keeps the first few requests of each round and counts all. So a quiet server shows everything, and a busy
//! one pays no more than that: each of its samples stands for many requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::shard::{ChangeInfo, Samples};
use ringkeeper_state::tree::AncestorAcls;
use ringkeeper_wire::base::{WallMs, path};
use serde_json::{Value, json};

use super::locks::Filter;
use super::user::User;
use super::{Answer, Console, compute, locked};
use crate::control::{Failure, SlowRequest, slow_requests};

const ROUND: Duration = Duration::from_millis(250);
/// Rates are averaged over this many rounds.
const ROUNDS: usize = 40;
/// Sampling ends when nobody has asked for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

const CHANGES_KEPT: usize = 1000;
/// Rows of each list in an answer.
const SHOWN: usize = 50;

/// The newest is the first in both lists.
#[derive(Clone, Default)]
pub(super) struct Activity {
    /// `None` while no task takes samples.
    asked: Option<Instant>,
    changes: VecDeque<(WallMs, Arc<ChangeInfo>)>,
    rounds: VecDeque<Arc<Round>>,
}

#[derive(Default)]
struct Round {
    seconds: f64,
    /// Each sample with the reads and the writes that it stands for.
    paths: Vec<(Box<str>, AncestorAcls, [f64; 2])>,
    change_count: u64,
    has_missed: bool,
}

impl Activity {
    /// `before`: the reads and changes that each shard had counted a round ago.
    fn note(&mut self, shards: Vec<(WallMs, Samples)>, before: &[[u64; 2]], seconds: f64) {
        let mut round = Round { seconds, ..Round::default() };
        for ((at, samples), [reads, changes]) in shards.into_iter().zip(before) {
            let (reads, changes) =
                (samples.read_count.saturating_sub(*reads), samples.change_count.saturating_sub(*changes));
            let weight = |count: u64, sampled: usize| (count as f64 / sampled as f64).max(1.0);
            let (read, write) = (weight(reads, samples.reads.len()), weight(changes, samples.changes.len()));
            round.change_count += changes;
            round.has_missed |= write > 1.0;
            round.paths.extend(samples.reads.into_iter().map(|(path, guards)| (path, guards, [read, 0.0])));
            for change in samples.changes {
                round.paths.push((change.path.clone(), change.guards.clone(), [0.0, write]));
                self.changes.push_front((at, Arc::new(change)));
            }
        }
        self.changes.truncate(CHANGES_KEPT);
        self.rounds.push_front(Arc::new(round));
        self.rounds.truncate(ROUNDS);
    }

    fn per_second(&self, count: f64) -> f64 {
        count / self.rounds.iter().map(|round| round.seconds).sum::<f64>().max(ROUND.as_secs_f64())
    }

    fn hot(&self, is_shown: impl Fn(&str, &AncestorAcls) -> bool) -> Value {
        let mut sums: BTreeMap<(&str, bool), [f64; 2]> = BTreeMap::new();
        for (path, _, [reads, writes]) in
            self.rounds.iter().flat_map(|it| &it.paths).filter(|it| is_shown(&it.0, &it.1))
        {
            let sum = sums.entry(family(path)).or_default();
            *sum = [sum[0] + reads, sum[1] + writes];
        }
        let mut sums = Vec::from_iter(sums);
        sums.sort_by(|(_, one), (_, other)| (other[0] + other[1]).total_cmp(&(one[0] + one[1])));
        let row = |((path, is_family), sum): ((&str, bool), [f64; 2])| {
            let [reads, writes] = sum.map(|count| self.per_second(count));
            json!({ "path": path, "is_family": is_family, "reads": reads, "writes": writes })
        };
        sums.into_iter().take(SHOWN).map(row).collect()
    }
}

/// A sequential znode counts for its parent, as one of a family.
fn family(path: &str) -> (&str, bool) {
    let is_sequential = path.bytes().rev().take_while(u8::is_ascii_digit).count() >= 10;
    path::parent(path).filter(|_| is_sequential).map_or((path, false), |parent| (parent, true))
}

async fn sample_while_asked(console: Arc<Console>) {
    // The first round finds stale samples, so it only records the counts.
    let mut last: Option<(Instant, Vec<[u64; 2]>)> = None;
    loop {
        if let Ok(shards) = console.control.machines.shards(|shard, now, _| (now.wall, shard.take_samples())).await {
            let counts = shards.iter().map(|(_, it)| [it.read_count, it.change_count]).collect();
            if let Some((then, before)) = last.replace((Instant::now(), counts)) {
                locked(&console.state.activity).note(shards, &before, then.elapsed().as_secs_f64());
            }
        }
        tokio::time::sleep(ROUND).await;
        let mut activity = locked(&console.state.activity);
        if activity.asked.is_none_or(|asked| asked.elapsed() > IDLE_TIMEOUT) {
            *activity = Activity::default();
            return;
        }
    }
}

/// A slow request. One without guards has no path, or none whose ACLs are still known.
pub(super) type Slow = (SlowRequest, Option<AncestorAcls>);

async fn slow(console: &Console) -> Result<Vec<Slow>, Failure> {
    let mut requests = slow_requests(&console.control.machines).await?;
    requests.truncate(SHOWN);
    let guarded = console.slice(0, |shard| {
        let guards: Vec<_> = requests.iter().map(|it| shard.tree().guards(it.path.as_ref()?)).collect();
        requests.into_iter().zip(guards).collect()
    });
    guarded.await
}

pub(super) async fn show(user: User, Query(Filter { filter }): Query<Filter>) -> Answer {
    user.read("/").await?;
    let console = &user.console;
    let slow = console.state.slow.get((), slow(console)).await?;
    if locked(&console.state.activity).asked.replace(Instant::now()).is_none() {
        tokio::spawn(sample_while_asked(console.clone()));
    }
    Ok(Json(compute(move || shown(&user, &slow, &filter)).await))
}

fn shown(user: &User, slow: &[Slow], filter: &str) -> Value {
    let activity = locked(&user.console.state.activity).clone();
    let is_shown = |path: &str, guards: &AncestorAcls| path.contains(filter) && user.finds(guards, "/");
    let slow = slow.iter().filter_map(|(request, guards)| {
        let path = request.path.clone().filter(|path| guards.as_ref().is_some_and(|guards| is_shown(path, guards)));
        (path.is_some() || filter.is_empty()).then(|| SlowRequest { path, ..request.clone() })
    });
    let changes = activity.changes.iter().filter(|(_, it)| is_shown(&it.path, &it.guards)).take(SHOWN);
    let changes = changes.map(
        |(at, it)| json!({ "time": at.0, "operation": it.operation, "path": it.path, "zxid": it.zxid.to_string() }),
    );
    json!({
        "changes": changes.collect::<Value>(),
        "changes_per_second": activity.per_second(activity.rounds.iter().map(|it| it.change_count as f64).sum()),
        "is_sample": activity.rounds.iter().any(|round| round.has_missed),
        "hot": activity.hot(is_shown),
        "slow": slow.collect::<Vec<_>>(),
    })
}

//! The last hour of this server's numbers. One sampler serves all browsers, and a slow one while nobody looks.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::extract::Query;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Metrics, Summary};
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::user::User;
use super::{Answer, Console, locked};

const STEP: Duration = Duration::from_secs(2);
/// While nobody looks, only one of so many steps takes a sample.
const IDLE_STEPS: u64 = 5;
pub(super) const HOUR_MS: i64 = 3_600_000;

#[derive(Default)]
pub(super) struct History {
    /// The oldest is the first.
    pub points: Mutex<VecDeque<Point>>,
    was_asked: AtomicBool,
}

/// Rates are per second, and times are means, since the point before.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Point {
    pub at: i64,
    reads: f64,
    writes: f64,
    sent: f64,
    received: f64,
    read_ms: Option<f64>,
    write_ms: Option<f64>,
    pub sync_ms: Option<f64>,
    connections: u64,
    pub sessions: u64,
    outstanding: u64,
    znodes: u64,
    ephemerals: u64,
    watches: u64,
    data_bytes: u64,
    client_bytes: u64,
    /// Sessions that have expired since the point before.
    pub expired: u64,
    /// Of the fuller of the two data directories.
    pub free_bytes: Option<u64>,
}

/// A number of all cores together.
pub(super) fn total(report: &Report, read: impl Fn(&Metrics) -> u64) -> u64 {
    let cores = report.shards.iter().map(|shard| &shard.metrics).chain([&report.replica.metrics]);
    cores.flatten().map(|metrics| read(metrics)).fold(0, u64::saturating_add)
}

impl Point {
    fn between(before: &Report, now: &Report) -> Point {
        let seconds = now.replica.uptime_ms.saturating_sub(before.replica.uptime_ms).max(1) as f64 / 1000.0;
        let rise = |read: &dyn Fn(&Metrics) -> u64| total(now, read).saturating_sub(total(before, read));
        let counted = |counter| rise(&|it| it.counter(counter));
        let rate_and_mean = |summary: fn(&Metrics) -> &Summary| {
            let count = rise(&|it| summary(it).count) as f64;
            (count / seconds, (count > 0.0).then(|| rise(&|it| summary(it).sum) as f64 / count))
        };
        let (reads, read_ms) = rate_and_mean(|it| &it.advanced(Advanced::Readlatency).summary);
        let (writes, write_ms) = rate_and_mean(|it| &it.advanced(Advanced::Updatelatency).summary);
        let sum = |read: fn(&ShardReport) -> u64| now.shards.iter().map(read).sum();
        let (tree, host) =
            (now.shards.iter().find_map(|shard| shard.tree.clone()).unwrap_or_default(), &now.replica.host);
        Point {
            at: now.replica.now_wall.0,
            reads,
            writes,
            sent: counted(Counter::ResponseBytes) as f64 / seconds,
            received: counted(Counter::BytesReceivedCount) as f64 / seconds,
            read_ms,
            write_ms,
            sync_ms: rate_and_mean(|it| it.basic(Basic::Fsynctime)).1,
            connections: sum(|it| it.connection_count),
            sessions: now.replica.session_count + now.replica.local_session_count,
            outstanding: sum(|it| it.outstanding_count),
            znodes: tree.znode_count,
            ephemerals: tree.ephemeral_count,
            watches: sum(|it| it.watch_count),
            data_bytes: tree.approximate_data_size_bytes,
            client_bytes: sum(|it| it.client_memory_bytes),
            expired: counted(Counter::StaleSessionsExpired),
            free_bytes: host.data_dir_free_bytes.into_iter().chain(host.log_dir_free_bytes).min(),
        }
    }
}

/// After `srst` the difference says nothing, so the next point begins anew.
fn were_cleared(before: &Report, now: &Report) -> bool {
    let received = |report| total(report, |it| it.counter(Counter::BytesReceivedCount));
    let answered = |report| {
        total(report, |it| {
            it.advanced(Advanced::Readlatency).summary.count + it.advanced(Advanced::Updatelatency).summary.count
        })
    };
    received(now) < received(before) || answered(now) < answered(before)
}

/// Runs as long as the server.
pub(super) async fn sample(console: Arc<Console>) {
    let (history, mut last) = (&console.state.history, None);
    for step in 0_u64.. {
        tokio::time::sleep(STEP).await;
        console.state.sweep();
        if (history.was_asked.swap(false, Relaxed) || step.is_multiple_of(IDLE_STEPS))
            && let Ok(report) = console.control.machines.survey(SurveyKind::Metrics).await
            && let Some(before) = last.replace(report.clone())
            && !were_cleared(&before, &report)
        {
            let (point, mut points) = (Point::between(&before, &report), locked(&history.points));
            // The clock may have been set back.
            points.retain(|it| (point.at - HOUR_MS..point.at).contains(&it.at));
            points.push_back(point);
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Span {
    #[serde(default)]
    after: i64,
}

pub(super) async fn show(user: User, Query(Span { after }): Query<Span>) -> Answer {
    let history = &user.console.state.history;
    history.was_asked.store(true, Relaxed);
    Ok(Json(json!({ "points": Vec::from_iter(locked(&history.points).iter().filter(|it| it.at > after)) })))
}

/// The facts beyond `srvr` that a member gives the others.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Pulse {
    /// The mean in the last step that had a sync.
    pub sync_ms: Option<f64>,
    pub clock: i64,
    pub client_port: u16,
}

impl Pulse {
    pub fn of(console: &Console) -> Pulse {
        let ports = &console.control.config.client;
        let client_port = ports.client_addr.or(ports.secure.addr).map_or(0, |address| address.port());
        let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        Pulse {
            sync_ms: locked(&console.state.history.points).iter().rev().find_map(|point| point.sync_ms),
            clock,
            client_port,
        }
    }
}

pub(super) async fn pulse(user: User) -> Answer {
    user.console.own(Pulse::of(&user.console))
}

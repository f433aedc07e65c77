//! Keeps the last hour of metric samples for the console's charts. One task samples for all browsers, and less often
//! while no browser asks.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::admin::ExecutorLoad;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Metrics, Summary};
use ringkeeper_state::mail::{Latencies, ReplicaReport, Report, RequestKind, STAGES, ShardReport, Spread, SurveyKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::timeline::Run;
use super::user::User;
use super::{Answer, Console, compute, locked};
use ringkeeper_http::Failure;

const STEP: Duration = Duration::from_secs(2);
/// While no browser asks, only every fifth step takes a sample.
const IDLE_STEPS: u64 = 5;
pub(super) const HOUR_MS: i64 = 3_600_000;

#[derive(Default)]
pub(super) struct MetricSamples {
    /// The oldest is the first.
    pub points: Mutex<VecDeque<Point>>,
    /// Whether the points have been requested since the last step.
    was_asked: AtomicBool,
}

/// One sample for the charts. It covers the time since the previous point. `reads`, `writes`, `sent` and `received` are
/// rates per second. `read_ms`, `write_ms` and `sync_ms` (fsync) are means, and `None` if nothing was measured.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Point {
    /// Milliseconds since 1970.
    pub at: i64,
    reads: f64,
    writes: f64,
    /// Bytes sent to clients. `received` is in bytes too.
    sent: f64,
    received: f64,
    read_ms: Option<f64>,
    write_ms: Option<f64>,
    pub sync_ms: Option<f64>,
    read_p99_ms: Option<f64>,
    write_p99_ms: Option<f64>,
    /// The mean time of a write in each of [`STAGES`].
    stages_ms: Option<[f64; STAGES.len()]>,
    sync_p99_ms: Option<u64>,
    /// The memory of the whole process.
    resident_bytes: Option<u64>,
    connections: u64,
    pub sessions: u64,
    outstanding: u64,
    znodes: u64,
    ephemerals: u64,
    watches: u64,
    data_bytes: u64,
    /// The memory used for clients' buffers, requests and watches.
    client_bytes: u64,
    /// Sessions that have expired since the point before.
    pub expired: u64,
    /// Refused TLS handshakes and refused sessions, since the start.
    #[serde(skip)]
    pub refused: [u64; 2],
    /// Lost lines of the audit log and of the server's log, since the start.
    #[serde(skip)]
    pub lost_lines: [u64; 2],
    /// The free space of `dataDir` or `dataLogDir`, whichever is less.
    pub free_bytes: Option<u64>,
}

fn cores(report: &Report) -> impl Iterator<Item = &Metrics> {
    report.shards.iter().map(|shard| &shard.metrics).chain([&report.replica.metrics]).flatten().map(|it| &**it)
}

/// Sums a metric over the shards and the replica.
pub(super) fn total(report: &Report, read: impl Fn(&Metrics) -> u64) -> u64 {
    cores(report).map(read).fold(0, u64::saturating_add)
}

pub(super) fn refused(report: &Report) -> [u64; 2] {
    [Counter::TlsHandshakeExceeded, Counter::ConnectionRejected].map(|counter| total(report, |it| it.counter(counter)))
}

pub(super) fn lost_lines(report: &Report) -> [u64; 2] {
    let gauges = &report.replica.host.gauges;
    ["audit_lost", "log_lines_dropped"].map(|name| gauges.iter().find(|it| it.0 == name).map_or(0, |it| it.1 as u64))
}

/// The 99th percentile of the metric `family`, over the values recorded between two reports. It is estimated from the
/// buckets of a histogram (`Spread`). The estimate can be too high, so it is capped at the largest real value.
fn p99(before: &Report, now: &Report, family: Advanced) -> Option<u64> {
    let merged = |report| {
        let (mut summary, mut spread) = (Summary::default(), Spread::default());
        for part in cores(report).map(|it| it.advanced(family)) {
            summary.merge(&part.summary);
            spread.merge(&part.spread);
        }
        (summary, spread)
    };
    let ((earlier, earlier_spread), (later, spread)) = (merged(before), merged(now));
    let count = later.count.saturating_sub(earlier.count);
    (count > 0).then(|| spread.quantile_since(&earlier_spread, count, 0.99).min(later.max()))
}

fn latencies_between(before: &Report, now: &Report) -> Latencies {
    let (Some(before), Some(now)) = (&before.replica.metrics, &now.replica.metrics) else {
        return Latencies::default();
    };
    let (before, now) = (&before.latencies, &now.latencies);
    Latencies {
        requests: std::array::from_fn(|at| now.requests[at].since(&before.requests[at])),
        write_stages: std::array::from_fn(|at| now.write_stages[at].since(&before.write_stages[at])),
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? << 10)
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
        let (reads, _) = rate_and_mean(|it| &it.advanced(Advanced::Readlatency).summary);
        let (writes, _) = rate_and_mean(|it| &it.advanced(Advanced::Updatelatency).summary);
        let Latencies { requests, write_stages } = latencies_between(before, now);
        let [read, write] = [RequestKind::Read, RequestKind::Write].map(|kind| requests[kind as usize]);
        // Whole microseconds keep the JSON short.
        let ms = |micros: f64| micros.round() / 1000.0;
        let sum = |read: fn(&ShardReport) -> u64| now.shards.iter().map(read).sum();
        let (tree, host) =
            (now.shards.iter().find_map(|shard| shard.tree.clone()).unwrap_or_default(), &now.replica.host);
        Point {
            at: now.replica.now_wall.0,
            refused: refused(now),
            lost_lines: lost_lines(now),
            reads,
            writes,
            sent: counted(Counter::ResponseBytes) as f64 / seconds,
            received: counted(Counter::BytesReceivedCount) as f64 / seconds,
            read_ms: read.mean_micros().map(ms),
            write_ms: write.mean_micros().map(ms),
            sync_ms: rate_and_mean(|it| it.basic(Basic::Fsynctime)).1,
            read_p99_ms: read.quantile_micros(0.99).map(ms),
            write_p99_ms: write.quantile_micros(0.99).map(ms),
            stages_ms: (write.count() > 0).then(|| write_stages.map(|it| it.mean_micros().map_or(0.0, ms))),
            sync_p99_ms: p99(before, now, Advanced::SyncProcessorQueueFlushTimeMs),
            resident_bytes: resident_bytes(),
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

/// Whether `srst` has reset the counters between the reports, which makes their difference meaningless.
fn were_cleared(before: &Report, now: &Report) -> bool {
    let received = |report| total(report, |it| it.counter(Counter::BytesReceivedCount));
    let answered = |report| {
        total(report, |it| {
            it.advanced(Advanced::Readlatency).summary.count + it.advanced(Advanced::Updatelatency).summary.count
        })
    };
    received(now) < received(before) || answered(now) < answered(before)
}

/// The console's periodic task: frees stale caches, and takes a sample.
pub(super) async fn sample(console: Arc<Console>) {
    let (samples, mut last) = (&console.state.samples, None);
    for step in 0_u64.. {
        tokio::time::sleep(STEP).await;
        console.state.sweep();
        if (samples.was_asked.swap(false, Relaxed) || step.is_multiple_of(IDLE_STEPS))
            && let Ok(report) = console.control.machines.survey(SurveyKind::Metrics).await
            && let Some(before) = last.replace(report.clone())
            && !were_cleared(&before, &report)
        {
            let (point, mut points) = (Point::between(&before, &report), locked(&samples.points));
            // Drop points older than an hour. Also drop points in the future, which exist if the clock was set back.
            points.retain(|it| (point.at - HOUR_MS..point.at).contains(&it.at));
            points.push_back(point);
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Span {
    /// Return only points after this time, in milliseconds since 1970.
    after: i64,
    /// Also the points of the other members.
    all: bool,
}

impl MetricSamples {
    fn after(&self, after: i64) -> Vec<Point> {
        self.was_asked.store(true, Relaxed);
        locked(&self.points).iter().filter(|it| it.at > after).copied().collect()
    }
}

async fn ask_others(console: &Console, after: i64) -> Result<Vec<Value>, Failure> {
    let (options, target) = (console.peer_options().await?.admin.clone(), format!("metrics?after={after}"));
    let answers = console.ask_others::<Vec<Value>>(&target, options, None).await?;
    let series = answers.into_iter().map(|(id, answer)| match answer {
        Ok(points) => json!({ "member": id.to_string(), "points": points }),
        Err(why) => json!({ "member": id.to_string(), "points": [], "why": why.error }),
    });
    Ok(series.collect())
}

pub(super) async fn show(user: User, Query(Span { after, all }): Query<Span>) -> Answer {
    let console = &user.console;
    // The time is the cache key. Round it down to 10 s, so that several browsers share one request to the others.
    let rounded = after.max(0) / 10_000 * 10_000;
    let others = match all && console.member().is_some() {
        true => console.state.others_points.get(rounded, ask_others(console, rounded)).await?,
        false => Arc::default(),
    };
    let points = console.state.samples.after(after);
    Ok(Json(compute(move || json!({ "points": points, "others": *others })).await))
}

pub(super) async fn of_this_member(user: User, Query(span): Query<Span>) -> Answer {
    compute(move || user.console.answer_with_member_id(user.console.state.samples.after(span.after))).await
}

/// The status that a member reports to the other members' consoles, in addition to `srvr`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pulse {
    /// The mean fsync time in the newest point that has any fsync.
    pub sync_ms: Option<f64>,
    /// The member's wall clock, in milliseconds since 1970.
    pub clock: i64,
    pub client_port: u16,
    /// The last zxid. It is sent here because `srvr` omits it while the member has no leader.
    pub zxid: Option<String>,
    pub uptime_ms: Option<u64>,
    /// The timeline's records, if they were asked for. The first run is the member's own.
    #[serde(default)]
    pub runs: Vec<Run>,
    #[serde(default)]
    pub executors: Vec<Executor>,
}

/// The load of an executor during the last second.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Executor {
    name: String,
    cpu: Option<usize>,
    connections: usize,
    busy_percent: Option<u64>,
    /// The mean time that a batch of messages from other threads waited for this executor.
    mailbox_wait_us: Option<u64>,
}

impl From<ExecutorLoad> for Executor {
    fn from(ExecutorLoad { name, cpu, connections, recent, .. }: ExecutorLoad) -> Executor {
        let [time, busy, waited] = [recent.time, recent.busy, recent.mail_wait].map(|it| it.as_micros() as u64);
        let (busy_percent, mailbox_wait_us) = ((100 * busy).checked_div(time), waited.checked_div(recent.mail_batches));
        Executor { name, cpu, connections, busy_percent, mailbox_wait_us }
    }
}

pub(super) fn clock() -> i64 {
    ringkeeper_sys::clock::now().wall.0
}

impl Pulse {
    pub(crate) fn of(console: &Console, replica: &ReplicaReport) -> Pulse {
        let [plain, tls] = replica.host.client_ports();
        Pulse {
            sync_ms: locked(&console.state.samples.points).iter().rev().find_map(|point| point.sync_ms),
            clock: clock(),
            client_port: plain.or(tls).unwrap_or(0),
            zxid: Some(replica.last_zxid.to_string()),
            uptime_ms: Some(replica.uptime_ms),
            runs: Vec::new(),
            executors: console.control.machines.loads().into_iter().map(Executor::from).collect(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PulseQuery {
    runs: bool,
    /// The caller has new records for the timeline.
    has_news: bool,
}

pub(super) async fn pulse(user: User, Query(query): Query<PulseQuery>) -> Answer {
    let (console, timeline) = (&user.console, &user.console.state.timeline);
    let report = console.control.machines.survey(SurveyKind::Host).await?;
    timeline.is_behind.fetch_or(query.has_news, Relaxed);
    let runs = if query.runs { timeline.runs(&report.replica) } else { Vec::new() };
    console.answer_with_member_id(Pulse { runs, ..Pulse::of(console, &report.replica) })
}

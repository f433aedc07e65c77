//! `GET /metrics`: the server's metrics in Prometheus' text format.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use ringkeeper_config::HttpConfig;
use ringkeeper_machines::admin::{Exporter, Process, ZnodeRatios, scrape_executors, scrape_znode_limits};
use ringkeeper_state::access::Action;
use ringkeeper_state::mail::SurveyKind;
use ringkeeper_state::tree::{Quantity, acl};
use ringkeeper_wire::base::{self, AclList, Perms};
use rustix::time::{ClockId, clock_gettime};

use super::{Control, Failure};

/// The state that is kept from one scrape to the next.
pub(crate) struct Scrapes {
    exporter: Mutex<Exporter>,
    started: Instant,
    /// `started`, as Unix time.
    started_wall: Duration,
}

impl Scrapes {
    pub(crate) fn new(config: &HttpConfig) -> Scrapes {
        Scrapes {
            exporter: Mutex::new(Exporter::new(config.counters_end_with_total)),
            started: Instant::now(),
            started_wall: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }
}

pub(crate) async fn metrics(State(control): State<Control>) -> Result<impl IntoResponse, Failure> {
    let ratios = znode_ratios(&control).await?;
    let report = control.machines.survey(SurveyKind::Metrics).await?;
    let scrapes = &control.scrapes;
    let process = control.config.http.exports_process.then(|| process(scrapes.started_wall)).flatten();
    let now = base::Instant(scrapes.started.elapsed().as_micros() as u64);
    let text = scrapes.exporter.lock().expect("no holder panics").scrape(&report, process.as_ref(), now);
    let mut loads = control.machines.loads();
    loads.iter_mut().for_each(|load| load.cpu_wait = load.thread_id.and_then(cpu_wait));
    let limits = control.machines.threads().map(|threads| threads.limits()).unwrap_or_default();
    let text = text + &scrape_executors(&loads, &limits) + &scrape_znode_limits(&ratios);
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}

/// How long a thread has waited on a run queue. `None` on a kernel that keeps no such statistics.
fn cpu_wait(thread_id: i32) -> Option<Duration> {
    let statistics = std::fs::read_to_string(format!("/proc/self/task/{thread_id}/schedstat")).ok()?;
    Some(Duration::from_nanos(statistics.split_whitespace().nth(1)?.parse().ok()?))
}

/// How close znodes are to their size and counter limits, by (kind of limit, path). A ratio of 1 is the limit.
///
/// A znode gets a series with its own path only if both conditions hold:
///
/// - It has reached the warning threshold (`is_near`). This keeps the number of series small.
/// - An anonymous client could read it. A scrape has no login, and must not reveal protected paths.
///
/// All other znodes share the series with the empty path.
async fn znode_ratios(control: &Control) -> Result<ZnodeRatios, Failure> {
    let found = control.limit_usages().await?;
    let access = control.access_of(Vec::new(), None).await?;
    let may_show_paths =
        found.usages.iter().any(|it| it.is_near()) && control.require_client_login(&access).await.is_ok();
    let is_public = |path: &str, list: &AclList| {
        access.allows(Action::Read, path) && acl::permits(list, &[], Perms::READ, &control.auth)
    };
    let kind = |quantity| match quantity {
        Quantity::Value => "value",
        Quantity::Listing => "listing",
        Quantity::Sequence => "sequence",
        Quantity::Version => "version",
        Quantity::AclVersion => "acl_version",
    };
    let mut ratios = BTreeMap::new();
    // After the first scan, every kind has a series, so that "no znode is near" differs from "not known yet".
    if found.is_complete {
        ratios.extend(Quantity::ALL.map(|quantity| ((kind(quantity), String::new()), 0.0)));
    }
    // `usages` has the highest ratio first. Go backwards, so that a shared series ends up with its highest ratio.
    for usage in found.usages.iter().rev() {
        let path = (may_show_paths && usage.is_near()).then(|| usage.path_for(is_public)).flatten();
        ratios.insert((kind(usage.quantity), path.unwrap_or_default()), usage.ratio);
    }
    Ok(ratios)
}

/// `None` where there is no /proc.
fn process(started: Duration) -> Option<Process> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let bytes = |key: &str| {
        let kib = status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?;
        Some(kib.parse::<u64>().ok()? << 10)
    };
    Some(Process {
        cpu_seconds: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok()?.as_secs_f64(),
        resident_bytes: bytes("VmRSS:")?,
        virtual_bytes: bytes("VmSize:")?,
        start_seconds: started.as_secs_f64(),
    })
}

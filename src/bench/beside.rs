//! `--beside`: a second load, the *disturbance*, that interferes with the measured load.
//!
//! The disturbance has its own thread and connections, and its requests are not counted. It starts after the warm-up,
//! and sleeps between its repetitions. The report shows its CPU time.
//!
//! It shares the CPUs of the load threads, so that it takes no CPU from the server. Both kinds of thread yield often.
//! Otherwise a load thread would wait up to 4 ms for the scheduler, which would look like tail latency of the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::abandoned::Servers;
use super::args::value_name;
use super::measure::create_all;
use super::session::{self, Opened, Session};
use super::{Beside, Run, endpoint, plan, system, wire};

/// The most connections that a disturbance has.
pub(crate) const CONNECTIONS_MAX: usize = STORM_CLIENTS + 1;

const STORM_CLIENTS: usize = 1000;
/// Just below the maximum size of a request (`jute.maxbuffer`, 1 MiB).
const BIG_BYTES: usize = 900_000;
const LIST_NAMES: u64 = 100_000;
/// How often the silent reader requests a value of `BIG_BYTES`. The replies exceed the kernel's socket buffers, so the
/// server has to hold most of them.
const UNREAD_REPLIES: i32 = 64;

/// A disturbance that is ready to start: its znodes have been created.
pub(crate) struct Disturbance {
    what: Beside,
    servers: Servers,
    path: String,
    cpu: Option<usize>,
}

/// The report of a disturbance.
pub(crate) struct DisturbanceReport {
    pub what: String,
    /// The number of repetitions.
    pub times: u64,
    pub slowest: Duration,
    /// CPU seconds per second of its thread.
    pub cpu: f64,
}

impl Disturbance {
    /// Makes the znodes it needs below `root`, which exists.
    pub(crate) fn prepare(what: Beside, args: &Run, root: &str) -> Result<Disturbance, String> {
        let servers = endpoint::resolve(args)?;
        let path = format!("{root}/beside");
        let mut session = Session::open(&servers, 30_000)?;
        let bytes = if what == Beside::SilentReader { BIG_BYTES } else { 0 };
        create_all(&mut session, 1, |_| path.clone(), &plan::value(bytes))?;
        if what == Beside::BigList {
            create_all(&mut session, LIST_NAMES, |number| format!("{path}/name-{number:08}"), b"")?;
        }
        session.close()?;
        Ok(Disturbance { what, servers, path, cpu: args.cpus()?.first().copied() })
    }

    /// Runs on a new thread from `begin` until `end`, or until `stop` is set.
    pub(crate) fn start(
        self,
        begin: Instant,
        end: Instant,
        stop: Arc<AtomicBool>,
    ) -> JoinHandle<Result<DisturbanceReport, String>> {
        std::thread::spawn(move || {
            let what = value_name(self.what);
            self.repeat_until(what.clone(), begin, end, &stop).map_err(|e| format!("{what}: {e}"))
        })
    }

    fn repeat_until(
        self,
        what: String,
        begin: Instant,
        end: Instant,
        stop: &AtomicBool,
    ) -> Result<DisturbanceReport, String> {
        if let Some(cpu) = self.cpu {
            system::pin_to(cpu)?;
        }
        let sleep_until = |due: Instant| {
            while Instant::now() < due && !stop.load(Ordering::Relaxed) {
                std::thread::sleep(due.saturating_duration_since(Instant::now()).min(Duration::from_millis(100)));
            }
        };
        sleep_until(begin);
        let mut report = DisturbanceReport { what, times: 0, slowest: Duration::ZERO, cpu: 0.0 };
        // The session opens with its first request, because it would expire while it is idle.
        let mut session = None;
        let data = plan::value(BIG_BYTES);
        // Keeps the unread connection open until the next one replaces it.
        let mut unread_connection = None;
        let period = self.period();
        let mut due = begin;
        while due < end && !stop.load(Ordering::Relaxed) {
            drop(unread_connection.take());
            let start = Instant::now();
            match self.what {
                Beside::ConnectStorm => self.storm()?,
                Beside::BigWrites => self.call_expecting_success(&mut session, |xid, out| {
                    wire::set_data(out, xid, &self.path, &data);
                })?,
                Beside::BigList => self.call_expecting_success(&mut session, |xid, out| {
                    wire::read(out, xid, wire::op::GET_CHILDREN, &self.path, false);
                })?,
                Beside::SilentReader => unread_connection = Some(self.request_without_reading()?),
            }
            report.times += 1;
            report.slowest = report.slowest.max(start.elapsed());
            // Missed repetitions are skipped.
            due = (due + period).max(Instant::now());
            sleep_until(due.min(end));
        }
        report.cpu = system::thread_cpu_seconds(system::thread_id())? / begin.elapsed().as_secs_f64();
        drop(unread_connection);
        session.map(Session::close).transpose()?;
        Ok(report)
    }

    fn period(&self) -> Duration {
        match self.what {
            Beside::ConnectStorm => Duration::from_secs(1),
            Beside::BigWrites => Duration::from_millis(250),
            Beside::BigList => Duration::from_millis(100),
            // The server hears nothing from a stalled connection, so its session would expire in a long run.
            Beside::SilentReader => Duration::from_secs(10),
        }
    }

    /// Sends one request, and fails unless it succeeds.
    fn call_expecting_success(
        &self,
        session: &mut Option<Session>,
        encode: impl Fn(i32, &mut Vec<u8>),
    ) -> Result<(), String> {
        let session = match session {
            Some(session) => session,
            None => session.insert(Session::open(&self.servers, 30_000)?),
        };
        wire::success(session.call(encode)?.0)
    }

    fn storm(&self) -> Result<(), String> {
        session::close_all(session::open_batch(&self.servers, 0, STORM_CLIENTS, 30_000)?)
    }

    fn request_without_reading(&self) -> Result<Opened, String> {
        use std::io::Write;
        // With `Servers` of its own, the session is closed as soon as it is dropped.
        let mut opened = session::open_batch(&Servers::new(self.servers.to_vec()), 0, 1, 30_000)?.remove(0);
        let mut requests = Vec::new();
        for xid in 1..=UNREAD_REPLIES {
            wire::read(&mut requests, xid, wire::op::GET_DATA, &self.path, false);
        }
        opened.stream.write_all(&requests).map_err(|e| format!("lost the connection: {e}"))?;
        Ok(opened)
    }
}

//! A light client that measures the latency of a server under the load of others, for `ringkeeper tune --search`.
//!
//! Reads and writes have a thread each, so that slow writes leave enough reads. The writes go to an ephemeral znode,
//! which disappears even if the command is killed.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ringkeeper_client::Options;
use ringkeeper_sys::random;
use ringkeeper_wire::base::SplitMix64;

use crate::compare::rounds::{Figures, Percentiles};
use crate::session::{self, Session};
use crate::wire::{self, FrameWriter, op};
use crate::{endpoint, interrupt, tally};

/// The mean pause before a read, and before a write.
const PAUSES_US: [u64; 2] = [1_000, 10_000];
const SESSION_TIMEOUT_MS: u32 = 10_000;

pub struct Probe {
    readers: Vec<Session>,
    writer: Session,
    path: String,
    /// Why the probe only reads: the server has refused its znode with this error.
    pub write_refusal: Option<&'static str>,
}

impl Probe {
    /// Opens `readers` sessions for reads and one for writes, on the first server of `options`.
    pub fn open(options: &Options, readers: usize) -> Result<Probe, String> {
        let servers = endpoint::resolve_all(&options.servers, options.tls.as_ref(), options.login.as_ref())?;
        let open = || Session::open(&servers, SESSION_TIMEOUT_MS);
        let (readers, mut writer) = ((0..readers).map(|_| open()).collect::<Result<_, _>>()?, open()?);
        let path = options.server_path(&format!("/ringkeeper-tune-{:016x}", random::seed()));
        let (error, _) =
            writer.call(|xid, out| FrameWriter::request(out, xid, op::CREATE).ephemeral(&path, false).finish())?;
        Ok(Probe { readers, writer, path, write_refusal: (error != 0).then(|| wire::error_name(error)) })
    }

    pub fn measure(&mut self, duration: Duration) -> Result<Figures, String> {
        let Probe { readers, writer, path, write_refusal } = self;
        let (path, writes, end) = (&**path, write_refusal.is_none(), Instant::now() + duration);
        let read = |xid, out: &mut Vec<u8>| wire::read(out, xid, op::EXISTS, path, false);
        // Without a znode, the writer's session stays alive by reading.
        let write = |xid, out: &mut Vec<u8>| if writes { wire::set_data(out, xid, path, b"") } else { read(xid, out) };
        let (reads, written) = std::thread::scope(|scope| {
            let writing = scope.spawn(|| time_requests(std::slice::from_mut(writer), PAUSES_US[1], end, write));
            (time_requests(readers, PAUSES_US[0], end, read), writing.join().expect("a panic ends the process"))
        });
        let (reads, written) = (percentiles(&reads?), percentiles(&written?));
        Ok(Figures { reads: Some(reads), writes: writes.then_some(written), ..Figures::pooled(1.0, reads) })
    }

    pub fn close(self) -> Result<(), String> {
        session::close_all(self.readers.into_iter().chain([self.writer]).map(|session| session.opened).collect())
    }
}

/// Sends one request at a time, on each session in turn, until `end`. An error reply counts like any other.
fn time_requests(
    sessions: &mut [Session],
    mean_pause_us: u64,
    end: Instant,
    encode: impl Fn(i32, &mut Vec<u8>),
) -> Result<Histogram<u64>, String> {
    let (mut latency, mut rng, mut count) = (tally::histogram(), SplitMix64(random::seed()), 0);
    while count == 0 || Instant::now() < end {
        interrupt::check()?;
        // A fixed pause could keep step with the kernel's scheduler.
        std::thread::sleep(Duration::from_micros(rng.below(2 * mean_pause_us)));
        let (session, start) = (&mut sessions[count % sessions.len()], Instant::now());
        session.send(&encode)?;
        session.finish()?;
        latency.saturating_record(start.elapsed().as_nanos() as u64);
        count += 1;
    }
    Ok(latency)
}

fn percentiles(latency: &Histogram<u64>) -> Percentiles {
    let [p50_us, p99_us] = [0.5, 0.99].map(|quantile| latency.value_at_quantile(quantile) as f64 / 1e3);
    Percentiles { p50_us, p99_us }
}

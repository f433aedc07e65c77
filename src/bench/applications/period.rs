//! The measured period of an `--application` load.
//!
//! The period opens and closes at the completion of an operation. It therefore covers a whole number of operations,
//! even if they are slow. Times are in nanoseconds, by the clock of the client loop.

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::{BenchCommand, report, system, tally};

pub(super) struct Period {
    warmup: u64,
    duration: u64,
    /// If set, the period closes after this many operations, and `duration` is ignored.
    operations: Option<u64>,
    server_pids: Vec<u32>,
    /// When the first operation completed. The warm-up starts then, so that it excludes the clients' setup.
    warmup_started_at: Option<u64>,
    /// The sample taken when the period opened.
    start_sample: Option<Sample>,
    latency: Histogram<u64>,
    /// The bytes received from the servers. The load adds to it, and the end of the warm-up resets it.
    pub received_bytes: u64,
    /// The report, once the period has ended.
    pub results: Option<Value>,
}

/// The CPU seconds that the servers and this thread have used up to the time `at`.
struct Sample {
    at: u64,
    server_cpu: f64,
    generator_cpu: f64,
}

impl Period {
    pub(super) fn new(args: &BenchCommand) -> Period {
        Period {
            warmup: args.warmup().as_nanos() as u64,
            duration: args.duration().as_nanos() as u64,
            server_pids: args.server_pid.clone(),
            operations: None,
            warmup_started_at: None,
            start_sample: None,
            latency: tally::histogram(),
            received_bytes: 0,
            results: None,
        }
    }

    /// Opens the period now, without a warm-up. It closes after the given number of operations.
    pub(super) fn open_for_operations(&mut self, operations: u64, now: u64) -> Result<(), String> {
        (self.start_sample, self.operations) = (Some(self.sample(now)?), Some(operations));
        Ok(())
    }

    fn sample(&self, at: u64) -> Result<Sample, String> {
        let generator_cpu = system::thread_cpu_seconds(system::thread_id())?;
        Ok(Sample { at, server_cpu: system::cpu_seconds(&self.server_pids)?, generator_cpu })
    }

    /// Records a completed operation. Opens the period after the warm-up, and closes it when it is full.
    pub(super) fn on_operation(&mut self, began: u64, now: u64) -> Result<(), String> {
        let Some(start_sample) = &self.start_sample else {
            if now - *self.warmup_started_at.get_or_insert(now) >= self.warmup {
                (self.start_sample, self.received_bytes) = (Some(self.sample(now)?), 0);
            }
            return Ok(());
        };
        self.latency.saturating_record(now - began);
        if self.operations.map_or(now - start_sample.at >= self.duration, |all| self.latency.len() == all) {
            self.results = Some(self.report(start_sample, &self.sample(now)?)?);
        }
        Ok(())
    }

    /// Closes the period at the time of the last operation. The report is null if there was none in the period.
    pub(super) fn close_early(&mut self, now: u64) -> Result<(), String> {
        let start_sample = self.start_sample.as_ref().filter(|_| !self.latency.is_empty());
        self.results = Some(start_sample.map_or(Ok(Value::Null), |start| self.report(start, &self.sample(now)?))?);
        Ok(())
    }

    fn report(&self, start_sample: &Sample, end_sample: &Sample) -> Result<Value, String> {
        let (seconds, count) = ((end_sample.at - start_sample.at) as f64 / 1e9, self.latency.len());
        let mut value = json!({
            "seconds": seconds,
            "ops": count,
            "ops_per_s": count as f64 / seconds,
            "received_bytes_per_op": self.received_bytes as f64 / count as f64,
            "all": report::latency_json(&self.latency, count, seconds),
            "generator_cpu": (end_sample.generator_cpu - start_sample.generator_cpu) / seconds,
        });
        if !self.server_pids.is_empty() {
            let cpu = end_sample.server_cpu - start_sample.server_cpu;
            value["server_cpu"] = (cpu / seconds).into();
            value["server_cpu_s_per_million"] = (cpu / count as f64 * 1e6).into();
            value["server_rss"] = system::resident_bytes(&self.server_pids)?.into();
        }
        Ok(value)
    }
}

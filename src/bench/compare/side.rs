//! A *side* is the servers of `--server`, or those of `--against`. It owns its znodes, and runs one round at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use ringkeeper_wire::base::SplitMix64;
use serde_json::Value;

use super::rounds::Reports;
use crate::applications::Application;
use crate::{CLOSE_DELAY, Run, Workload, interrupt, measure};

/// The unmeasured start of each round, in which the new connections fill their pipelines.
const LEAD_IN: Duration = Duration::from_millis(200);
/// A closed loop completes a whole number of slow requests in a round, so a short round misjudges the rate. By default
/// a round lasts as long as the first number of them. With fewer than the second, its rate allows no verdict.
const SLOW_REQUESTS_PER_ROUND: (f64, f64) = (10.0, 5.0);
const ROUND_SECONDS_MAX: f64 = 30.0;
const SLOWEST_KIND: &str = "/slowest_kind_us";

pub(super) struct Side {
    pub args: Run,
    /// The name from `--name`.
    pub label: Option<String>,
    /// Whether the length of a round is still to be chosen.
    has_default_duration: bool,
    /// The mean latency of the slowest kind of request, in the last round before the measured ones.
    slowest: Duration,
    root: String,
    /// Whether this benchmark run has created `root`. Any other znode of that name belongs to someone else.
    owns_root: bool,
}

impl Side {
    pub(super) fn new(mut args: Run, label: Option<String>) -> Side {
        let has_default_duration = args.duration.is_none();
        args.args.duration = Some(args.compare.round_duration(&args));
        Side { root: args.root(), args, label, has_default_duration, slowest: Duration::ZERO, owns_root: false }
    }

    pub(super) fn name(&self) -> &str {
        self.label.as_deref().unwrap_or(self.args.server())
    }

    /// The placement of the servers' threads, if the run is saved or compared with a saved one.
    pub(super) fn placement(&self) -> BTreeMap<String, String> {
        let options = &self.args.compare;
        let ask = options.ask_placement.filter(|_| options.against.is_none() || options.save.is_some());
        ask.zip(self.args.client_options().ok())
            .map(|(ask, it)| ask(&it, options.admin.list.as_deref()))
            .unwrap_or_default()
    }

    /// Without `--duration`, makes the rounds of all sides long enough for the slowest kind of request.
    pub(super) fn fit_rounds_to_latency(sides: &mut [Side]) {
        let slowest = sides.iter().map(|side| side.slowest).max().unwrap_or_default();
        for side in sides {
            side.slowest = slowest;
            if side.has_default_duration {
                side.args.args.duration = Some(side.args.duration().max(round_for(slowest)));
            }
        }
    }

    /// If the rounds were too short: the latency of the slowest kind of request in microseconds, and a length that fits.
    pub(super) fn longer_round_needed(&self, reports: &Reports) -> Option<(f64, Duration)> {
        let slowest_us = reports.median(SLOWEST_KIND)?;
        let is_too_short = SLOW_REQUESTS_PER_ROUND.1 * slowest_us > self.args.duration().as_micros() as f64;
        is_too_short.then(|| (slowest_us, round_for(Duration::from_secs_f64(slowest_us / 1e6))))
    }

    /// Creates the znodes and tries the load, so that a mistake shows before the other side's long warm-up.
    pub(super) fn prepare(&mut self) -> Result<(), String> {
        self.args.progress(&format!("preparing {}", self.name()));
        self.run_round(0, Duration::from_millis(10), self.args.rate).map(drop)
    }

    /// About how long a round takes, with its pause and lead-in.
    pub(super) fn round_time(&self) -> Duration {
        CLOSE_DELAY + self.lead_in(0) + self.args.duration()
    }

    /// The connections start together, and stay in step if their requests are slow. So each round opens its period at
    /// another point of their cycle. Otherwise all rounds would repeat one error, which no interval could show.
    fn lead_in(&self, round: usize) -> Duration {
        let fraction = SplitMix64(round as u64).below(1000) as f64 / 1000.0;
        self.args.warmup().min(LEAD_IN) + self.slowest.mul_f64(1.0 + fraction)
    }

    /// Returns the report that `--json` prints for a single run. Without a `rate`, the loop is closed. The number
    /// of the `round` selects the random requests, and is 0 before the measured rounds.
    pub(super) fn run_round(&mut self, round: usize, duration: Duration, rate: Option<f64>) -> Result<Value, String> {
        let report = self.try_round(round, duration, rate);
        interrupt::check()?;
        let report = report.map_err(|why| format!("{}: {why}", self.name()))?;
        if let Some(micros) = report.pointer(SLOWEST_KIND).and_then(Value::as_f64).filter(|_| round == 0) {
            self.slowest = Duration::from_secs_f64(micros / 1e6);
        }
        Ok(report)
    }

    fn try_round(&mut self, round: usize, duration: Duration, rate: Option<f64>) -> Result<Value, String> {
        let mut args = self.args.clone();
        (args.args.duration, args.args.warmup, args.args.rate) = (Some(duration), Some(self.lead_in(round)), rate);
        args.round = round as u64;
        args.args.output.quiet = true;
        // The last round's connections must no longer count towards `maxClientCnxns`. Every round waits, so that
        // none has an advantage.
        std::thread::sleep(CLOSE_DELAY);
        if self.owns_root && self.needs_new_znodes() {
            args.args.keep = false;
            measure::clean_up(&args, &self.root)?;
            self.owns_root = false;
        }
        let prepared = self.owns_root || self.args.requests.prepared;
        let session = (!prepared).then(|| measure::create_root(&args, &self.root)).transpose()?;
        self.owns_root |= !prepared;
        args.args.requests.prepared = prepared;
        let report = args.run_load(&self.root, args.compile_mix(&self.root)?, session)?;
        match report["errors"].as_object().and_then(|errors| errors.iter().next()) {
            Some((name, count)) => Err(format!("{count} requests were answered with the error {name}")),
            None => Ok(report),
        }
    }

    /// Whether a round changes the znodes so much that the next round would fail, or would measure a larger tree.
    fn needs_new_znodes(&self) -> bool {
        self.args.mix.is_some()
            || self.args.workload == Workload::Create
            || self.args.beside.is_some()
            || self.args.application.application == Some(Application::Cleanup)
    }

    /// Deletes the znodes, as a single run does.
    pub(super) fn clean_up(&mut self) -> Result<(), String> {
        if !self.owns_root && !self.args.requests.prepared {
            return Ok(());
        }
        measure::clean_up_after_load(&self.args, &self.root).map_err(|why| format!("{}: {why}", self.name()))
    }
}

/// Whole seconds.
fn round_for(slowest: Duration) -> Duration {
    Duration::from_secs_f64((SLOW_REQUESTS_PER_ROUND.0 * slowest.as_secs_f64()).ceil().min(ROUND_SECONDS_MAX))
}

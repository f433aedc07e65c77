//! A *side* is the servers of `--server`, or those of `--against`. It owns its znodes, and runs one round at a time.

use std::time::Duration;

use serde_json::Value;

use crate::applications::Application;
use crate::{CLOSE_DELAY, Run, Workload, measure};

/// The unmeasured start of each round, in which the new connections fill their pipelines.
const LEAD_IN: Duration = Duration::from_millis(200);

pub(super) struct Side {
    pub args: Run,
    root: String,
    /// Whether this benchmark run has created `root`. Any other znode of that name belongs to someone else.
    owns_root: bool,
}

impl Side {
    pub(super) fn new(args: Run) -> Side {
        Side { root: args.root(), args, owns_root: false }
    }

    pub(super) fn name(&self) -> &str {
        self.args.server()
    }

    /// Creates the znodes and tries the load, so that a mistake shows before the other side's long warm-up.
    pub(super) fn prepare(&mut self) -> Result<(), String> {
        self.args.progress(&format!("preparing {}", self.name()));
        self.run_round(Duration::from_millis(10), self.args.rate).map(drop)
    }

    /// About how long a round takes, with its pause and lead-in.
    pub(super) fn round_time(&self) -> Duration {
        CLOSE_DELAY + self.lead_in() + self.args.duration()
    }

    fn lead_in(&self) -> Duration {
        self.args.warmup().min(LEAD_IN)
    }

    /// Returns the report that `--json` prints for a single run. Without a `rate`, the loop is closed.
    pub(super) fn run_round(&mut self, duration: Duration, rate: Option<f64>) -> Result<Value, String> {
        self.try_round(duration, rate).map_err(|why| format!("{}: {why}", self.name()))
    }

    fn try_round(&mut self, duration: Duration, rate: Option<f64>) -> Result<Value, String> {
        let mut args = self.args.clone();
        (args.args.duration, args.args.warmup, args.args.rate) = (Some(duration), Some(self.lead_in()), rate);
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

//! The options of `ringkeeper bench` that measure in rounds.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ringkeeper_client::Options;

use crate::applications::Application;
use crate::{BenchCommand, Run};

const ROUND_DURATION: Duration = Duration::from_secs(1);
const NOISE_PERCENT: f64 = 5.0;
/// Higher than `NOISE_PERCENT`, because the machine's speed may have changed since the baseline was saved.
const BASELINE_NOISE_PERCENT: f64 = 10.0;

/// Finds the placement of each server's threads, by server. The second argument is the value of `--admin`.
pub type AskPlacement = fn(&Options, Option<&str>) -> BTreeMap<String, String>;

#[derive(Clone, Debug, Default, clap::Args)]
#[command(group = clap::ArgGroup::new("in_rounds")
    .args(["against", "save", "baseline", "sweep", "compare"])
    .multiple(true)
    .conflicts_with_all(["measure", "server_pid"]))]
#[command(group = clap::ArgGroup::new("reference").args(["against", "baseline", "compare"]))]
#[command(mut_arg("admin", |arg| arg.help(
    "The servers' admin addresses, which tell --save and --baseline how their threads are pinned [default: found from \
     --server, usually port 8080]"
)))]
pub(crate) struct CompareArgs {
    /// Run the load on these servers too, in alternating rounds, and say whether --server is better or worse
    #[arg(long, value_name = "HOST:PORT")]
    pub against: Option<String>,
    /// Measure --server in rounds, and write them to this file for a later --baseline
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Say whether --server is better or worse than in this file of --save, under the file's load
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Say whether the second of two files of --save is better or worse than the first; needs no server
    #[arg(long, num_args = 2, conflicts_with_all = ["save", "sweep"], value_names = ["BEFORE", "AFTER"])]
    pub compare: Vec<PathBuf>,
    /// The name of --server in the output and in a saved file; a second --name is for the other side
    #[arg(long, short = 'n', requires = "in_rounds", value_name = "NAME")]
    pub name: Vec<String>,
    #[command(flatten)]
    pub admin: ringkeeper_remote::AdminArg,
    /// Count a difference up to this size as noise, and twice as much for p99 [default: 5, or 10 with saved runs]
    #[arg(long, requires = "reference", value_parser = parse_percent, value_name = "PERCENT")]
    #[arg(conflicts_with_all = ["sweep", "measure", "server_pid"])]
    pub noise: Option<f64>,
    /// Find the highest rate, then raise the rate towards it in steps, and print the latency at each step
    #[arg(long, conflicts_with_all = ["save", "baseline", "rate", "application"])]
    pub sweep: bool,
    /// Draw the latencies of --sweep into this SVG file
    #[arg(long, requires = "sweep", conflicts_with_all = ["save", "baseline", "measure"], value_name = "FILE")]
    pub plot: Option<PathBuf>,
    /// The parent znode on the servers of `--against`, if it differs from `--root`.
    #[arg(skip)]
    pub against_root: Option<String>,
    #[arg(skip)]
    pub ask_placement: Option<AskPlacement>,
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    percent.filter(|it| (0.0..=100.0).contains(it)).ok_or("expected a number from 0 to 100")
}

impl CompareArgs {
    pub(crate) fn uses_rounds(&self) -> bool {
        self.against.is_some() || self.save.is_some() || self.baseline.is_some() || self.sweep || self.plot.is_some()
    }

    pub(super) fn check(&self, args: &BenchCommand) -> Result<(), String> {
        // clap does not enforce this if a flag that conflicts with `--sweep` is given.
        if self.plot.is_some() && !self.sweep {
            return Err("--plot needs --sweep".into());
        }
        let extension = self.plot.as_ref().and_then(|file| file.extension()).map(|it| it.to_ascii_lowercase());
        if extension.is_some_and(|it| ["png", "jpg", "jpeg", "gif", "pdf"].iter().any(|other| it == *other)) {
            return Err("--plot draws only SVG; give a file name that ends with .svg".into());
        }
        let sides = 1 + usize::from(self.against.is_some() || self.baseline.is_some() || !self.compare.is_empty());
        if self.name.len() > sides {
            return Err("there are more --name options than sides".into());
        }
        if !self.sweep && args.rounds < 2 {
            return Err("--rounds must be at least 2, because one round does not show the noise".into());
        }
        if args.requests.prepared
            && (args.application.application == Some(Application::Cleanup) || args.beside.is_some())
        {
            return Err("this load needs new znodes for each round; leave out --prepared".into());
        }
        Ok(())
    }

    pub(super) fn round_duration(&self, args: &BenchCommand) -> Duration {
        args.duration.unwrap_or(ROUND_DURATION)
    }

    /// The noise threshold, as a fraction.
    pub(super) fn noise(&self) -> f64 {
        self.noise.unwrap_or(if self.against.is_some() { NOISE_PERCENT } else { BASELINE_NOISE_PERCENT }) / 100.0
    }

    /// The arguments for `--server`, followed by those for `--against`.
    pub(super) fn runs(&self, args: Run) -> Vec<Run> {
        let other = self.against.clone().map(|server| {
            let root = self.against_root.clone().or(args.root.clone());
            Run { args: BenchCommand { server: Some(server), root, ..args.args.clone() }, ..args.clone() }
        });
        [args].into_iter().chain(other).collect()
    }
}

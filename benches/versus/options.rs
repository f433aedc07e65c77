//! The command line of `versus`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::dummy::DummyArgs;
use crate::scoreboard::{Part, ScoreboardArgs};

/// The kinds of server that can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Kind {
    #[value(skip)]
    Apache,
    DummyEpoll,
    DummyUring,
    /// The binary of `--before`.
    #[value(skip)]
    Before,
    Ringkeeper,
    /// ringkeeper with epoll instead of io_uring. Measured only if `--only` names it.
    RingkeeperEpoll,
}

impl Kind {
    pub(crate) fn is_ours(self) -> bool {
        matches!(self, Kind::Before | Kind::Ringkeeper | Kind::RingkeeperEpoll)
    }

    pub(crate) fn is_dummy(self) -> bool {
        matches!(self, Kind::DummyEpoll | Kind::DummyUring)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Kind::Apache => "Apache",
            Kind::DummyEpoll => "dummy, epoll",
            Kind::DummyUring => "dummy, io_uring",
            Kind::Before => "before",
            Kind::Ringkeeper => "ringkeeper",
            Kind::RingkeeperEpoll => "ringkeeper, epoll",
        })
    }
}

/// Hidden subcommands, with which the benchmark starts its own binary as a server.
#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Role {
    /// Serves as the dummy until killed
    #[command(hide = true)]
    Dummy(DummyArgs),
}

/// Compares Apache ZooKeeper and ringkeeper under the same load. A minimal server, the dummy, is the baseline.
#[derive(Parser, Clone, Debug)]
#[command(name = "versus", args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    pub role: Option<Role>,
    /// Run short rounds, only to check that the benchmark works
    #[arg(long)]
    pub quick: bool,
    /// Whether a party has three members. Each part sets this for itself.
    #[arg(skip)]
    pub ensemble: bool,
    /// Measure only the part `table`, on these kinds of server [default: all but ringkeeper-epoll]
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "parts", value_name = "KIND")]
    pub only: Vec<Kind>,
    /// An earlier ringkeeper binary to include in the comparison
    #[arg(long, value_name = "PATH")]
    pub before: Option<PathBuf>,
    /// The ringkeeper binary to test, called the candidate [default: this build]
    #[arg(long, env = "RINGKEEPER_BIN", value_name = "PATH")]
    pub bin: Option<PathBuf>,
    /// How to start the candidate; {cfg} stands for the path of its zoo.cfg [default: the binary, `serve {cfg}`]
    #[arg(long, value_name = "COMMAND")]
    pub candidate_cmd: Option<String>,
    /// Line to add to the candidate's zoo.cfg; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub candidate_cfg: Vec<String>,
    /// Rounds per row and server [default: 5; ensembles: 3; quick: 1]
    #[arg(long, value_name = "N")]
    pub rounds: Option<usize>,
    /// Measured seconds per round [default: mostly 1 to 3]
    #[arg(long, value_name = "SECONDS")]
    pub seconds: Option<u64>,
    /// Most seconds of load that Apache gets before the first round, so that the JVM has compiled its code [default:
    /// 60]. The other servers get 2 at most
    #[arg(long, value_name = "SECONDS")]
    pub warm_up: Option<u64>,
    /// CPUs for the server, or for all three members, in taskset's list format
    #[arg(long, default_value = "0", value_name = "CPUS")]
    pub server_cpu: String,
    /// Processor of the load generator
    #[arg(long, default_value_t = 1, value_name = "CPU")]
    pub bench_cpu: usize,
    /// Directory for the servers' data; must be on a real disk
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/target/versus"), value_name = "DIR")]
    pub dir: PathBuf,
    /// Options of Apache's JVM for the part `memory`
    #[arg(long, default_value = "-Xmx3000m", allow_hyphen_values = true, value_name = "OPTIONS")]
    pub jvm_znodes: String,
    /// Number of znodes in a large tree
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    pub znodes: u64,
    /// A round counts as disturbed if other processes used more than this fraction of a CPU
    #[arg(long, default_value_t = 0.05, value_name = "SHARE")]
    pub noise: f64,
    /// Keep data and logs of the servers
    #[arg(long)]
    pub keep: bool,
    /// Ignored; `cargo bench` passes this flag
    #[arg(long, hide = true)]
    pub bench: bool,
    #[command(flatten)]
    pub board: ScoreboardArgs,
}

impl Options {
    pub(crate) fn has(&self, part: Part) -> bool {
        match self.only.is_empty() {
            true => self.board.parts.is_empty() || self.board.parts.contains(&part),
            false => part == Part::Table,
        }
    }

    /// The kinds of standalone server that are compared, in the order in which they are measured.
    pub(crate) fn kinds(&self) -> Vec<Kind> {
        let asked_for = |kind: &Kind| match self.only.is_empty() {
            _ if *kind == Kind::Before => self.before.is_some(),
            true => *kind != Kind::RingkeeperEpoll,
            false => self.only.contains(kind),
        };
        let all = [Kind::DummyEpoll, Kind::DummyUring, Kind::Before, Kind::Ringkeeper, Kind::RingkeeperEpoll];
        all.into_iter().filter(asked_for).collect()
    }

    /// The duration of the warm-up before the first round. Only Apache needs a long warm-up, for its JIT compiler.
    pub(crate) fn warm_up(&self, kind: Kind) -> Duration {
        let seconds = self.warm_up.unwrap_or(if self.quick { 5 } else { 60 });
        Duration::from_secs(if kind == Kind::Apache { seconds } else { seconds.min(2) })
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if cfg!(debug_assertions) {
            return Err("this is a debug build; measure with `cargo bench --bench versus`".into());
        }
        if self.rounds == Some(0) || self.seconds == Some(0) {
            return Err("--rounds and --seconds must be at least 1".into());
        }
        if let Some(path) = self.before.as_ref().filter(|path| !path.is_file()) {
            return Err(format!("--before {}: no such file", path.display()));
        }
        if let Some(path) = self.bin.as_ref().filter(|path| !path.is_file()) {
            return Err(format!("--bin or RINGKEEPER_BIN {}: no such file", path.display()));
        }
        Ok(())
    }
}

//! The command line of `versus`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::floor::FloorArgs;
use crate::scoreboard::ScoreboardArgs;

/// The kinds of server that can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Kind {
    Apache,
    FloorEpoll,
    FloorUring,
    /// The binary of `--before`.
    Before,
    Ringkeeper,
    /// ringkeeper with epoll instead of io_uring. Measured only if `--only` names it.
    RingkeeperEpoll,
}

impl Kind {
    pub(crate) fn is_ours(self) -> bool {
        matches!(self, Kind::Before | Kind::Ringkeeper | Kind::RingkeeperEpoll)
    }

    pub(crate) fn is_floor(self) -> bool {
        matches!(self, Kind::FloorEpoll | Kind::FloorUring)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Kind::Apache => "Apache",
            Kind::FloorEpoll => "floor, epoll",
            Kind::FloorUring => "floor, io_uring",
            Kind::Before => "before",
            Kind::Ringkeeper => "ringkeeper",
            Kind::RingkeeperEpoll => "ringkeeper, epoll",
        })
    }
}

/// Hidden subcommands, with which the benchmark starts its own binary as a server.
#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Role {
    /// Serves as the floor until killed
    #[command(hide = true)]
    Floor(FloorArgs),
}

/// Compares Apache ZooKeeper and ringkeeper under the same load. A minimal server, the floor, is the baseline.
#[derive(Parser, Clone, Debug)]
#[command(name = "versus", args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    pub role: Option<Role>,
    /// Run short rounds, only to check that the benchmark works
    #[arg(long)]
    pub quick: bool,
    /// Compare ensembles of three members instead of standalone servers
    #[arg(long)]
    pub ensemble: bool,
    /// Measure TLS clients: throughput, handshakes and memory per session
    #[arg(long, conflicts_with_all = ["ensemble", "rows"])]
    pub tls: bool,
    /// Measure standalone servers, then ensembles, then TLS
    #[arg(long, conflicts_with_all = ["ensemble", "tls", "rows", "only"])]
    pub whole: bool,
    /// Measure the published figures, with Apache 3.9 (see --parts)
    #[arg(long, conflicts_with_all = ["ensemble", "tls", "whole", "rows", "only"])]
    pub scoreboard: bool,
    /// Rows to measure: {reads|mixed|writes}-CONNECTIONSxOUTSTANDING. Append -spin to let a standalone server poll, or
    /// -follower to connect to an ensemble's followers first. Standalone servers also have the rows znodes, start,
    /// sessions, watchers and tails. Ensembles also have idle and fill
    #[arg(long, value_delimiter = ',')]
    pub rows: Vec<String>,
    /// Measure only these kinds of server [default: all but ringkeeper-epoll; no floor with --ensemble or --tls]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND")]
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
    /// Rounds per row and server [default: 5; scoreboard ensembles: 3; quick: 1]
    #[arg(long, value_name = "N")]
    pub rounds: Option<usize>,
    /// Measured seconds per round [default: 5; ensembles: 10; quick: 2; scoreboard: mostly 1 to 3]
    #[arg(long, value_name = "SECONDS")]
    pub seconds: Option<u64>,
    /// Seconds of load that Apache gets before the first round, so that the JVM has compiled its code [default: 20; an
    /// ensemble, whose three JVMs share the processor: 60]. The other servers get 2 at most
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
    /// Options of Apache's JVM
    #[arg(long, default_value = "-Xmx1000m", allow_hyphen_values = true, value_name = "OPTIONS")]
    pub jvm: String,
    /// Options of Apache's JVM for the rows `znodes`, `start`, `fill` and `watchers`, which need a larger heap
    #[arg(long, default_value = "-Xmx3000m", allow_hyphen_values = true, value_name = "OPTIONS")]
    pub jvm_znodes: String,
    /// Number of znodes for the rows `znodes` and `fill`, the snapshots in `tails`, and the scoreboard
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    pub znodes: u64,
    /// Numbers of znodes for the row `start` [quick: only the first]
    #[arg(long, default_value = "1000000,10000000", value_delimiter = ',', value_name = "N")]
    pub start_znodes: Vec<u64>,
    /// Skip Apache in the row `start` above this many znodes. Ten million need --jvm-znodes=-Xmx10g and half an hour
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    pub apache_start_max: u64,
    /// Idle sessions of the row `sessions`
    #[arg(long, default_value_t = 10_000, value_name = "N")]
    pub sessions: u64,
    /// Numbers of watchers for the row `watchers` [quick: only the first]
    #[arg(long, default_value = "1000,10000,100000", value_delimiter = ',', value_name = "N")]
    pub watchers: Vec<usize>,
    /// A round counts as disturbed if other processes used more than this fraction of a CPU
    #[arg(long, default_value_t = 0.05, value_name = "SHARE")]
    pub noise: f64,
    /// How often to repeat a disturbed round before its result is accepted and marked
    #[arg(long, default_value_t = 3, value_name = "N")]
    pub repeats: usize,
    /// Keep data and logs of the servers
    #[arg(long)]
    pub keep: bool,
    /// Ignored; `cargo bench` passes this flag
    #[arg(long, hide = true)]
    pub bench: bool,
    #[command(flatten, next_help_heading = "Scoreboard")]
    pub board: ScoreboardArgs,
}

/// A workload, with the number of connections and of outstanding requests per connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub workload: &'static str,
    pub connections: usize,
    pub outstanding: usize,
    /// Connect to an ensemble's followers first. Otherwise the first connection goes to the leader.
    pub at_follower: bool,
    /// Let the servers poll for work before they sleep, if they support that.
    pub spin: bool,
}

impl Load {
    pub(crate) fn title(&self) -> String {
        let name = match self.workload {
            "read" => "reads",
            "write" => "writes",
            _ => "10:1",
        };
        let place = if self.at_follower { " at a follower" } else { "" };
        let profile = if self.spin { ", spinning" } else { "" };
        format!("{name} {} x {}{place}{profile}", self.connections, self.outstanding)
    }

    /// The part of the generator's report whose latency this row is about.
    pub(crate) fn latency_of(&self) -> &'static str {
        match self.workload {
            "read" => "reads",
            "write" => "writes",
            _ => "all",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Row {
    Load(Load),
    Znodes,
    Start,
    Sessions,
    Watchers,
    Tails,
    Idle,
    Fill,
}

impl Row {
    pub(crate) fn load(&self) -> Option<Load> {
        match self {
            Row::Load(load) => Some(load.clone()),
            _ => None,
        }
    }

    fn parse(text: &str, ensemble: bool) -> Result<Row, String> {
        match (text, ensemble) {
            ("znodes", false) => return Ok(Row::Znodes),
            ("start", false) => return Ok(Row::Start),
            ("tails", false) => return Ok(Row::Tails),
            ("sessions", false) => return Ok(Row::Sessions),
            ("watchers", false) => return Ok(Row::Watchers),
            ("idle", true) => return Ok(Row::Idle),
            ("fill", true) => return Ok(Row::Fill),
            _ => {}
        }
        let parsed = || {
            let (name, size) = text.split_once('-')?;
            let (size, suffix) = size.split_once('-').unwrap_or((size, ""));
            let (at_follower, spin) = match (suffix, ensemble) {
                ("", _) => (false, false),
                ("follower", true) => (true, false),
                ("spin", false) => (false, true),
                _ => return None,
            };
            let workload = match name {
                "reads" => "read",
                "writes" => "write",
                "mixed" => "mixed",
                _ => return None,
            };
            let (connections, outstanding) = size.split_once('x')?;
            let (connections, outstanding) = (connections.parse().ok()?, outstanding.parse().ok()?);
            Some(Row::Load(Load { workload, connections, outstanding, at_follower, spin }))
        };
        let others = if ensemble {
            "writes-1x1-follower, idle, fill"
        } else {
            "reads-1x1-spin, znodes, start, sessions, watchers, tails"
        };
        parsed().ok_or(format!("no such row: `{text}` (like reads-128x16, mixed-128x1, writes-1x1, {others})"))
    }
}

const ALL: [&str; 16] = [
    "reads-1x1",
    "reads-1x1-spin",
    "reads-16x1",
    "reads-128x1",
    "reads-128x16",
    "mixed-128x1",
    "mixed-128x16",
    "writes-1x1",
    "writes-16x1",
    "writes-128x1",
    "writes-128x16",
    "znodes",
    "start",
    "sessions",
    "watchers",
    "tails",
];

const ALL_OF_ENSEMBLES: [&str; 8] = [
    "mixed-128x1",
    "mixed-128x16",
    "writes-1x1",
    "writes-1x1-follower",
    "writes-128x1",
    "writes-128x16",
    "idle",
    "fill",
];

impl Options {
    pub(crate) fn rows(&self) -> Result<Vec<Row>, String> {
        let all: &[&str] = if self.ensemble { &ALL_OF_ENSEMBLES } else { &ALL };
        let all: Vec<String> = all.iter().copied().map(String::from).collect();
        let names = if self.rows.is_empty() { &all } else { &self.rows };
        names.iter().map(|name| Row::parse(name, self.ensemble)).collect()
    }

    /// The selected kinds of server, in the order in which they are measured.
    pub(crate) fn kinds(&self) -> Vec<Kind> {
        let asked_for = |kind: &Kind| match self.only.is_empty() {
            _ if *kind == Kind::Before => self.before.is_some(),
            true => *kind != Kind::RingkeeperEpoll,
            false => self.only.contains(kind),
        };
        let exists = |kind: &Kind| !((self.ensemble || self.tls) && kind.is_floor());
        Kind::value_variants().iter().copied().filter(|kind| asked_for(kind) && exists(kind)).collect()
    }

    /// The selected kinds without the floor, which stores no znodes or sessions.
    pub(crate) fn servers(&self) -> Vec<Kind> {
        self.kinds().into_iter().filter(|kind| !kind.is_floor()).collect()
    }

    pub(crate) fn watchers(&self) -> &[usize] {
        if self.quick { &self.watchers[..1] } else { &self.watchers }
    }

    pub(crate) fn start_znodes(&self) -> &[u64] {
        if self.quick { &self.start_znodes[..1] } else { &self.start_znodes }
    }

    /// The kinds whose startup is measured with this many znodes.
    pub(crate) fn starters(&self, znodes: u64) -> Vec<Kind> {
        let can = |kind: &Kind| *kind != Kind::Apache || znodes <= self.apache_start_max;
        self.servers().into_iter().filter(can).collect()
    }

    pub(crate) fn rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 5 })
    }

    pub(crate) fn duration(&self) -> Duration {
        let usual = if self.ensemble { 10 } else { 5 };
        Duration::from_secs(self.seconds.unwrap_or(if self.quick { 2 } else { usual }))
    }

    /// The duration of the warm-up before the first round. Only Apache needs a long warm-up, for its JIT compiler.
    pub(crate) fn warm_up(&self, kind: Kind) -> Duration {
        let usual = if self.ensemble { 60 } else { 20 };
        let seconds = self.warm_up.unwrap_or(if self.quick { 5 } else { usual });
        Duration::from_secs(if kind == Kind::Apache { seconds } else { seconds.min(2) })
    }

    /// The unmeasured time at the start of each round. Apache gets more, because the JVM recompiles when the load
    /// changes.
    pub(crate) fn lead_in(&self, kind: Kind) -> Duration {
        let least = Duration::from_millis(500);
        if kind == Kind::Apache && !self.quick { (self.duration() / 2).min(Duration::from_secs(2)) } else { least }
    }

    /// The number of rounds for measurements that restart the servers.
    pub(crate) fn single_rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 }).min(3)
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
        if self.kinds().is_empty() {
            return Err("--only leaves nothing to measure: --ensemble and --tls do not run the floor".into());
        }
        Ok(())
    }
}

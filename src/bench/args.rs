//! The command line of `ringkeeper bench`.

use ringkeeper_sys::errln;
use ringkeeper_wire::base::duration::flag as parse_duration;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringkeeper_client::{Login, Options, Stores};
use ringkeeper_remote::{ConnectArgs, LoginArgs};
use ringkeeper_wire::base::saved;

use super::applications::ApplicationArgs;
use super::compare::{AskPlacement, CompareArgs};
use super::mix::spec::{RunDefaults, Spec};
use super::mix::{clickhouse, keeper_bench};
use super::system;

/// A sweep has many steps and gives no verdict, so each step gets few rounds.
const SWEEP_ROUNDS: &str = "3";
/// Fits the default `maxClientCnxns` of 60, and leaves some connections for other local clients.
pub(crate) const DEFAULT_CONNECTIONS: usize = 50;
const RARE: &str = "Rarely used";

/// The requests that the server gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Workload {
    /// getData of random keys
    Read,
    /// setData of random keys
    Write,
    /// getData and setData, with --read-ratio reads per write
    Mixed,
    /// create of new znodes
    Create,
    /// create of a new znode, followed by its delete
    Churn,
    /// getChildren2 of keys with --children children each
    List,
    /// exists of random keys
    Exists,
    /// multi of one check and one setData
    Multi,
    /// ClickHouse's read_requests: get 90 %, list 10 %
    ClickhouseRead,
    /// ClickHouse's list_heavy_requests: list 75 %, get 25 %
    ClickhouseReadList,
    /// ClickHouse's single_hot_get: get of one znode
    ClickhouseHotGet,
    /// ClickHouse's write_requests: create 60 % (49 % of them removes), set 40 %
    ClickhouseWrite,
    /// ClickHouse's churn_requests: create 80 % (70 % of them removes), set 20 %
    ClickhouseChurn,
    /// ClickHouse's prod_mix, by weight: get 38, create 34 (49 % of them removes), set 9, list 4, multi 11 (3 to 7
    /// operations each)
    ClickhouseProdMix,
    /// ClickHouse's large_payload: the prod mix with values of 1 to 4 KiB
    ClickhouseLargeValues,
    /// ClickHouse's write_multi_requests: create 25 % (49 % of them removes), set 25 %, multi 50 % (5 to 15 operations
    /// each)
    ClickhouseWriteMulti,
    /// ClickHouse's multi_large_requests: multis of 10 to 30 operations, half creates and half sets
    ClickhouseLargeMulti,
}

/// A second load that interferes with the measured load. It has its own thread and connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Beside {
    /// Once a second, 1,000 clients connect at the same time and disconnect
    ConnectStorm,
    /// A setData of 900 kB, four times a second
    BigWrites,
    /// getChildren of a znode with 100,000 children, ten times a second
    BigList,
    /// A client requests 58 MB of data and never reads it
    SilentReader,
}

/// One-shot measurements instead of load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Measure {
    /// Resident bytes of the server per idle session (needs --server-pid and --connections)
    IdleSessions,
    /// Time from sending a setData until all --connections watchers of the znode are notified
    Watchers,
    /// Resident bytes of the server per data watch: --connections sessions set --count watches in total (needs
    /// --server-pid and a freshly started server)
    Watches,
    /// Creates --count znodes two levels deep and reports the server's memory per znode, and the slowest create
    LoadZnodes,
    /// Waits until the server opens a session and answers a read; reports how long that took
    FirstRead,
    /// Full TLS handshakes per second: --connections clients repeatedly connect, send ruok and disconnect
    Handshakes,
    /// Like handshakes, with TLS session resumption; reports how many handshakes were resumed
    ResumedHandshakes,
    /// The maximum rate of bench itself, against a built-in server that sends constant replies
    Generator,
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Examples, for a server on this machine with default settings:
  ringkeeper bench --workload mixed --connections 50 --outstanding 16
  ringkeeper bench --application tables
  ringkeeper bench --application discovery --scale 10
  ringkeeper bench --application watches
  ringkeeper bench --application lock --connections 10
  ringkeeper bench --rate 20000 --duration 60s      # open loop: latency counts from when a request was due
  ringkeeper bench --server-pid $(pidof -s ringkeeper) --cpu 0 --json
  ringkeeper bench --measure idle-sessions --connections 50 --server-pid $(pidof -s ringkeeper)
  ringkeeper bench --measure load-znodes --count 1000000 --keep
  ringkeeper bench --root /ycsb --keep --keys 1000000 --keys-per-multi 200 --zipfian --read-ratio 1      # YCSB A
  ringkeeper bench --root /ycsb --keep --keys 1000000 --prepared --zipfian --read-ratio 19      # YCSB B, on the same keys
  ringkeeper bench --workload read --linearizable -k 16
  ringkeeper bench --workload list --extension children-page --children 1000 --keys 10
  ringkeeper bench --workload clickhouse-prod-mix --duration 60s
  ringkeeper bench --rate 20000 --beside big-list      # tail latency with an interfering load
  RINGKEEPER_PASSWORD=secret ringkeeper bench --user bench      # each session logs in

To compare servers or runs, use --against, --save, --baseline and --compare. To draw latency against load, use --sweep and --plot.
`ringkeeper help bench` has examples, and explains the verdict.

By default a server accepts 60 connections per address, so a run has at most 50 unless you ask for more. More connections,
and --beside connect-storm, need a higher maxClientCnxns. For TLS, pass --trust-store and --key-store.

A run creates its own znode /bench-* and deletes it at the end, also after Ctrl-C. The exit code is 1 if any request failed, was answered
out of order or not at all, or if any connection was lost.

The clickhouse-* workloads follow ClickHouse's tests/stress/keeper: values of 0 to 162 bytes. ClickHouse runs them with
--connections 640.
--keeper-bench reads a configuration of ClickHouse's keeper-bench. Paths are relative to the run's znode. `concurrency` is
the number of connections or, if the file sets `sessions`, the total number of requests in flight.
Flags override the values of a workload or file.

The load of --beside starts after the warm-up and shares the CPUs of --cpu with the main load. To measure the effect of
a snapshot, write more than snapCount transactions.

--measure watchers needs one connection per watcher. Above 20,000 connections to a local server, they come from
127.0.0.2 and the following addresses. Raise ulimit -n on both sides, and allow about 10 kB of kernel memory for each
end of a connection.

Connections are spread over all servers. Setup and --measure load-znodes use the first server only.

CPU seconds are per million operations and cover all threads of the --server-pid processes. They exclude interrupts
and kernel threads.")]
pub struct BenchCommand {
    // First, because the other fields take their values out of the matches.
    #[command(flatten)]
    pub(crate) given: GivenFlags,
    /// Client addresses of the servers, separated by commas; an optional /PATH at the end is the chroot. Connections are
    /// spread over the servers [default: RINGKEEPER_SERVER, or 127.0.0.1:2181]
    #[arg(long, short = 's', value_name = "HOST:PORT")]
    pub(crate) server: Option<String>,
    /// Number of connections, each with its own session [default: 50]
    #[arg(long, short = 'c', value_name = "N")]
    pub(crate) connections: Option<usize>,
    /// Requests in flight per connection [default: 1]
    #[arg(long, short = 'k', value_name = "K")]
    pub(crate) outstanding: Option<usize>,
    /// How long to measure, after the warm-up [default: 10s; a round of a comparison or sweep takes 1s, or ten times
    /// as long as the slowest kind of request]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) duration: Option<Duration>,
    /// How long to run before measuring [default: 2s; in a comparison or sweep, until the speed is steady]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) warmup: Option<Duration>,
    /// Number of keys, which are the znodes that requests choose from
    #[arg(long, default_value_t = 1000, value_name = "N")]
    pub(crate) keys: usize,
    /// Bytes of data in a znode
    #[arg(long, default_value_t = 100, value_name = "BYTES")]
    pub(crate) value_bytes: usize,
    /// The requests to send
    #[arg(long, value_enum, default_value_t = Workload::Mixed)]
    pub(crate) workload: Workload,
    /// Take the znodes and requests from this keeper-bench configuration instead of a --workload
    #[arg(long, conflicts_with_all = ["workload", "measure"], value_name = "FILE.yaml", help_heading = RARE)]
    pub(crate) keeper_bench: Option<PathBuf>,
    /// Run this interfering load during the measurement
    #[arg(long, value_enum, conflicts_with = "measure", value_name = "WHAT", help_heading = RARE)]
    pub(crate) beside: Option<Beside>,
    /// Reads per write in a mixed load
    #[arg(long, default_value_t = 10.0, value_name = "RATIO")]
    pub(crate) read_ratio: f64,
    /// Number of children of each key, for --workload list
    #[arg(long, default_value_t = 10, value_name = "N", help_heading = RARE)]
    pub(crate) children: usize,
    /// Open loop: total requests per second, whether or not the server keeps up
    #[arg(long, value_name = "PER_SECOND")]
    pub(crate) rate: Option<f64>,
    /// Load threads; one is enough for some millions of operations per second
    #[arg(long, default_value_t = 1, value_name = "N", help_heading = RARE)]
    pub(crate) threads: usize,
    /// CPUs to pin the load threads to, like 1 or 2-5; --measure uses the first
    #[arg(long, value_name = "CPUS")]
    pub(crate) cpu: Option<String>,
    /// Process id of the server, or of several, to report their CPU time and memory together
    #[arg(long, value_delimiter = ',', value_name = "PID[,PID...]", help_heading = RARE)]
    pub(crate) server_pid: Vec<u32>,
    /// Session timeout to ask for [default: 30s]
    #[arg(long, value_parser = parse_duration, value_name = "TIME", help_heading = RARE)]
    pub(crate) session_timeout: Option<Duration>,
    /// Run this measurement instead of a workload
    #[arg(long, value_enum, value_name = "WHAT", help_heading = RARE)]
    pub(crate) measure: Option<Measure>,
    /// Number of znodes to create for --measure load-znodes, or of watches to set for --measure watches
    #[arg(long, default_value_t = 1_000_000, value_name = "N", help_heading = RARE)]
    pub(crate) count: u64,
    /// Number of rounds of a comparison, or of --measure watchers; --sweep has 3 for each step unless this is given
    #[arg(long, default_value_t = 21, default_value_if("sweep", "true", SWEEP_ROUNDS), value_name = "N")]
    pub(crate) rounds: usize,
    /// CPU of the built-in server, for `--measure generator`
    #[arg(long, default_value_t = 0, value_name = "CPU", help_heading = RARE)]
    pub(crate) mirror_cpu: usize,
    /// Parent znode for the run [default: a new /bench-* znode]
    #[arg(long, value_name = "PATH")]
    pub(crate) root: Option<String>,
    /// Keep the znodes after the run
    #[arg(long)]
    pub(crate) keep: bool,
    #[command(flatten)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) stores: Stores,
    #[command(flatten, next_help_heading = "Keys and requests")]
    pub(crate) requests: RequestArgs,
    #[command(flatten, next_help_heading = "Applications")]
    pub(crate) application: ApplicationArgs,
    #[command(flatten, next_help_heading = "Comparisons and sweeps")]
    pub(crate) compare: CompareArgs,
    #[command(flatten)]
    pub(crate) login_args: LoginArgs,
}

/// The command line, with the login and the mix that it names.
#[derive(Clone)]
pub(crate) struct Run {
    pub args: BenchCommand,
    pub login: Option<Login>,
    pub mix: Option<Spec>,
    /// Each round draws other random requests.
    pub round: u64,
}

impl Run {
    pub(crate) fn client_options(&self) -> Result<Options, String> {
        let options = Options::new(self.server()).map_err(|why| format!("--server: {why}"))?;
        Ok(Options { tls: self.stores.client.clone(), login: self.login.clone(), ..options })
    }
}

/// The flags that the command line has, whatever their values. It adds no flag of its own.
#[derive(Clone, Debug)]
pub(crate) struct GivenFlags(Vec<String>);

impl GivenFlags {
    pub(crate) fn has(&self, flag: &str) -> bool {
        self.0.contains(&flag.replace('-', "_"))
    }
}

impl clap::FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<GivenFlags, clap::Error> {
        let is_given = |id: &String| matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
        Ok(GivenFlags(matches.ids().map(ToString::to_string).filter(is_given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        GivenFlags::from_arg_matches(matches).map(|given| *self = given)
    }
}

impl clap::Args for GivenFlags {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

impl std::ops::Deref for Run {
    type Target = BenchCommand;

    fn deref(&self) -> &BenchCommand {
        &self.args
    }
}

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RequestArgs {
    /// Choose keys as YCSB does: zipfian with the constant 0.99, scrambled [default: all equally often]
    #[arg(long)]
    pub zipfian: bool,
    /// Before the load, create the keys in multi requests of N keys each
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N", help_heading = RARE)]
    pub keys_per_multi: Option<u16>,
    /// Reuse the keys that an earlier run with --keep has left below --root
    #[arg(long, requires = "root", conflicts_with = "keys_per_multi", help_heading = RARE)]
    pub prepared: bool,
    /// Each connection of the load asks for linearizable reads
    #[arg(long, conflicts_with = "measure")]
    pub linearizable: bool,
    /// Send this operation instead of the workload's request. A listing needs --workload list; any other operation
    /// needs --workload write or mixed
    #[arg(long, value_enum, value_name = "OPERATION", help_heading = RARE)]
    pub extension: Option<Extension>,
}

/// Operations that Apache ZooKeeper does not have. The writes change nothing, but each is a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Extension {
    /// ClickHouse Keeper's list of the persistent children
    FilteredList,
    /// Like filtered-list, with stats and data
    ListWithData,
    /// ClickHouse Keeper's list of all znodes below a key
    ListRecursive,
    /// The first page of 100 children, with stats and data
    ChildrenPage,
    /// ClickHouse Keeper's check that a child of a key does not exist
    CheckNotExists,
    /// ClickHouse Keeper's conditional create, on a key that already exists
    CreateIfNotExists,
    /// ClickHouse Keeper's recursive removal, on a child that does not exist
    RemoveRecursive,
    /// ClickHouse Keeper's comparison of a key's stat
    CheckStat,
    /// ClickHouse Keeper's conditional removal, on a child that does not exist
    TryRemove,
}

impl Extension {
    pub(crate) fn is_list(self) -> bool {
        use Extension::*;
        matches!(self, FilteredList | ListWithData | ListRecursive | ChildrenPage)
    }
}

impl RequestArgs {
    pub(crate) fn check(&self, args: &BenchCommand) -> Result<(), String> {
        let has_targets = !args.is_mix() && matches!(args.measure, None | Some(Measure::Generator));
        if !has_targets && (self.zipfian || self.prepared || self.keys_per_multi.is_some()) {
            return Err("--zipfian, --keys-per-multi and --prepared need a workload that uses --keys".into());
        }
        match (self.extension.map(Extension::is_list), args.workload) {
            (None, _) => Ok(()),
            (Some(true), Workload::List) | (Some(false), Workload::Write | Workload::Mixed) if has_targets => Ok(()),
            (Some(true), _) => Err("this --extension needs --workload list".into()),
            (Some(false), _) => Err("this --extension needs --workload write or mixed".into()),
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Output {
    /// Print the result as one JSON object
    #[arg(long)]
    pub json: bool,
    /// Print no progress on standard error
    #[arg(long, short = 'q')]
    pub quiet: bool,
}

impl BenchCommand {
    /// Fixes the names of the benchmark's parent znodes, and returns the (servers, path) of each.
    pub(crate) fn name_roots(&mut self) -> Vec<(String, String)> {
        let mut roots = vec![(self.server().to_owned(), self.root_in_chroot())];
        if let Some(servers) = &self.compare.against {
            // With different names, `--server` and `--against` may be members of the same ensemble.
            let root = self.root.clone().unwrap_or_else(|| format!("{}b", roots[0].1));
            roots[0].1.extend(self.root.is_none().then_some('a'));
            self.compare.against_root = Some(root.clone());
            roots.push((servers.clone(), root));
        }
        self.root = Some(roots[0].1.clone());
        roots
    }

    pub(crate) fn cpus(&self) -> Result<Vec<usize>, String> {
        self.cpu.as_deref().map_or(Ok(Vec::new()), system::parse_cpu_list)
    }

    pub(crate) fn server(&self) -> &str {
        self.server.as_deref().unwrap_or(ConnectArgs::DEFAULT_SERVER)
    }

    /// Takes the servers from the variable, if neither the command line nor a file has named any. Fails if the user may
    /// mean other servers than the default. `saved` has the servers of `--baseline`.
    pub(crate) fn choose_servers(&mut self, saved: Option<&str>) -> Result<(), String> {
        let variable = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
        self.server = self.server.take().or_else(|| variable("RINGKEEPER_SERVER"));
        if self.server.is_some() || self.measure == Some(Measure::Generator) {
            return Ok(());
        }
        if variable("RINGKEEPER_PROFILE").is_some() && !self.given.has("profile") {
            return Err("bench does not follow RINGKEEPER_PROFILE; name the servers with --profile or --server".into());
        }
        if self.given.has("admin") {
            return Err("--admin does not choose the servers to load; name them with --server".into());
        }
        match saved.filter(|servers| *servers != self.server()) {
            Some(servers) => Err(format!("the baseline was measured on {servers:?}; name the servers with --server")),
            None => Ok(()),
        }
    }

    pub fn ask_placement_with(&mut self, ask: AskPlacement) {
        self.compare.ask_placement = Some(ask);
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.unwrap_or(DEFAULT_CONNECTIONS.max(self.threads))
    }

    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding.unwrap_or(1)
    }

    pub(crate) fn duration(&self) -> Duration {
        self.duration.unwrap_or(Duration::from_secs(10))
    }

    pub(crate) fn warmup(&self) -> Duration {
        self.warmup.unwrap_or(Duration::from_secs(2))
    }

    pub(crate) fn session_timeout_ms(&self) -> u32 {
        let timeout = self.session_timeout.unwrap_or(Duration::from_secs(30));
        timeout.as_millis().clamp(1, i32::MAX as u128) as u32
    }

    /// The weighted mix of requests from `--keeper-bench` or a `clickhouse-*` workload. `None` for other workloads.
    pub(crate) fn read_mix(&self) -> Result<Option<Spec>, String> {
        let Some(file) = &self.keeper_bench else { return Ok(clickhouse::spec(self.workload)) };
        let name = file.display();
        let text = saved::text(&std::fs::read(file).map_err(|e| format!("cannot read {name}: {e}"))?);
        keeper_bench::parse(&text).map(Some).map_err(|e| format!("{name}: {e}"))
    }

    /// Whether the load is `--workload mixed`, with any reads.
    pub(crate) fn is_mixed(&self) -> bool {
        !self.is_mix() && self.workload == Workload::Mixed && self.read_ratio > 0.0
    }

    pub(crate) fn is_mix(&self) -> bool {
        self.keeper_bench.is_some() || clickhouse::spec(self.workload).is_some()
    }

    /// Applies a mix's defaults to the options that the command line has not set.
    pub(crate) fn accept(&mut self, terms: &RunDefaults) {
        self.server = self.server.take().or_else(|| terms.servers.clone());
        self.connections = self.connections.or(terms.connections);
        self.outstanding = self.outstanding.or(terms.outstanding);
        self.warmup = self.warmup.or(terms.warmup_s.map(Duration::from_secs_f64));
        self.duration = self.duration.or(terms.duration_s.map(Duration::from_secs_f64));
        self.session_timeout = self.session_timeout.or(terms.session_timeout_ms.map(Duration::from_millis));
        for remark in &terms.remarks {
            self.progress(remark);
        }
    }

    /// The name of the workload, for the report.
    pub(crate) fn workload_name(&self) -> String {
        self.keeper_bench.as_ref().map_or_else(|| value_name(self.workload), |file| file.display().to_string())
    }

    pub(crate) fn progress(&self, text: &str) {
        if !self.output.quiet {
            errln!("bench: {text}");
        }
    }

    /// Returns a function that prints a line of progress, unless it has done so in the last two seconds.
    pub(crate) fn occasional_progress(&self) -> impl FnMut(std::fmt::Arguments<'_>) {
        let mut reported_at = Instant::now();
        move |text| {
            if reported_at.elapsed() >= Duration::from_secs(2) {
                reported_at = Instant::now();
                self.progress(&text.to_string());
            }
        }
    }

    /// The znode below which the benchmark works.
    pub(crate) fn root(&self) -> String {
        Options::new(self.server()).map(|it| it.chroot).unwrap_or_default() + &self.root_in_chroot()
    }

    fn root_in_chroot(&self) -> String {
        self.root.clone().unwrap_or_else(|| {
            let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            format!("/bench-{:x}-{:x}", std::process::id(), since.as_millis())
        })
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let range = |name: &str, value: usize, low: usize, high: usize| {
            if (low..=high).contains(&value) {
                Ok(())
            } else {
                Err(format!("--{name} {value}: must be between {low} and {high}"))
            }
        };
        range("connections", self.connections(), 1, 1_000_000)?;
        range("outstanding", self.outstanding(), 1, 100_000)?;
        range("threads", self.threads, 1, self.connections().min(256))?;
        range("keys", self.keys, 1, 9_999_999)?;
        range("value-bytes", self.value_bytes, 0, 1_000_000)?;
        range("rounds", self.rounds, 1, 100_000)?;
        if matches!(self.measure, Some(Measure::Handshakes | Measure::ResumedHandshakes)) {
            // Each of these clients is a thread.
            range("connections", self.connections(), 1, 1000)?;
        }
        if self.measure == Some(Measure::Generator) && self.stores.client.is_some() {
            return Err("the built-in server of --measure generator does not support TLS".into());
        }
        if self.rate.is_some_and(|rate| rate.is_nan() || rate <= 0.0) {
            return Err("--rate must be above zero".into());
        }
        if self.read_ratio.is_nan() || self.read_ratio < 0.0 {
            return Err("--read-ratio must not be negative".into());
        }
        if self.duration() < Duration::from_millis(10) {
            return Err("--duration must be at least 10ms".into());
        }
        if self.root.as_ref().is_some_and(|root| !root.starts_with('/') || root.len() < 2 || root.ends_with('/')) {
            return Err("--root must be a path like /bench".into());
        }
        self.requests.check(self)
    }
}

/// The word for `value` on the command line.
pub(crate) fn value_name(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().into()
}

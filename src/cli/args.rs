//! The subcommands and flags of the `ringkeeper` binary. The doc comments of clap items are the help texts.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use ringkeeper_config::{ConfigError, ConfigErrorKind, Place, Request, Setting};

/// A coordination service that replaces Apache ZooKeeper without its clients noticing.
#[derive(Debug, Parser)]
#[command(name = "ringkeeper", version, arg_required_else_help = true, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,

    #[command(flatten)]
    pub log: LogArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LogArgs {
    /// Minimum log level: error, warn, info, debug, trace, or a RUST_LOG filter (overrides RUST_LOG).
    #[arg(long, global = true, value_name = "LEVEL")]
    pub log_level: Option<String>,

    /// Format of log lines.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a server; by default standalone on 127.0.0.1:2181, with data in ./ringkeeper-data.
    Serve(ServeArgs),
    /// Validate a zoo.cfg, and print the effective settings and warnings.
    CheckConfig(CheckArgs),
    /// Recommend changes for lower latency, from this host or from running servers; changes nothing.
    Tune(super::tune::TuneArgs),
    /// Run a server with the variables and volumes of the official, Bitnami or Confluent image.
    Container(super::container::ContainerArgs),
    /// Check that the server on this host is serving; exit code 0 means yes.
    Health(super::health::HealthArgs),
    /// Check this host's Apache ZooKeeper and print a migration script; changes nothing.
    Adopt(super::adopt::AdoptArgs),
    /// Read or search the manual: topics, commands, settings, metrics and alerts.
    Help(super::manual::HelpArgs),
    /// Explain a warning or error code such as RK2101, and what to do about it.
    Explain(super::manual::ExplainArgs),
    /// Read, change, copy and watch znodes on any ZooKeeper-compatible server.
    Shell(Box<ringkeeper_tools::shell::ShellArgs>),
    /// Print the tab completion script for bash, zsh or fish.
    Completions {
        /// The shell that will read the script.
        shell: clap_complete::Shell,
    },
    /// Create a CA and TLS certificates for servers and clients, and print their settings.
    Cert(CertArgs),
    /// Create the password and the zoo.cfg setting of the super user, who bypasses all ACLs.
    SuperUser(super::super_user::SuperUserArgs),
    /// Add users to the access file, and show whom its subtree rules refuse.
    Access(super::access::AccessArgs),
    /// Convert an Apache ZooKeeper data directory to ringkeeper's format.
    Import(ImportArgs),
    /// Convert a ringkeeper data directory to Apache ZooKeeper's format.
    Export(ExportArgs),
    /// Show every member, any problems and the next step; works without a quorum.
    Status(Box<ringkeeper_tools::status::StatusArgs>),
    /// Manage connection profiles: named sets of servers, TLS stores, login and admin port.
    Profile(super::profile::ProfileArgs),
    /// Save, verify or restore a backup.
    Backup(Box<ringkeeper_tools::backup::BackupArgs>),
    /// List past changes of a znode, a subtree or a session, with time and author.
    History(Box<ringkeeper_tools::history::HistoryArgs>),
    /// Undo a deletion or change, or revert a subtree to an earlier time, after a preview.
    Undo(Box<ringkeeper_tools::history::UndoArgs>),
    /// End a client's session and release its locks; needs the super user.
    EndSession(Box<ringkeeper_tools::end_session::EndSessionArgs>),
    /// List, add, remove or replace members of a running ensemble without losing the quorum.
    Member(Box<ringkeeper_tools::operate::MemberArgs>),
    /// Check that the quorum survives if a member stops now; exit code 0 means yes.
    OkToStop(Box<ringkeeper_tools::operate::OkToStopArgs>),
    /// List a server's recent slow requests, with the time spent in each stage.
    Slow(Box<ringkeeper_tools::operate::SlowArgs>),
    /// Show the epochs, members, transactions and znodes in a ringkeeper or Apache data directory.
    Inspect(ringkeeper_tools::operate::InspectArgs),
    /// Rebuild an ensemble from the best surviving member after a permanent loss of quorum.
    Recover(ringkeeper_tools::operate::RecoverArgs),
    /// Let a member back in that has writes which the ensemble lacks; its files are set aside.
    Rejoin(Box<ringkeeper_tools::operate::RejoinArgs>),
    /// Remove the ensemble identity from a member's data, to run it standalone or elsewhere.
    Detach(ringkeeper_tools::operate::DetachArgs),
    /// Delete the old snapshots and journal files of a stopped server; works on a full disk.
    Purge(ringkeeper_tools::operate::PurgeArgs),
    /// Move leadership away from a server, or --to a member; clients normally stay connected.
    Handover(Box<ringkeeper_tools::operate::HandoverArgs>),
    /// Benchmark any ZooKeeper-compatible server.
    Bench(Box<ringkeeper_bench::BenchCommand>),
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ServeArgs {
    /// A zoo.cfg, or the arguments of Apache's standalone server: PORT DATA_DIR [TICK_TIME] [MAX_CLIENT_CNXNS].
    #[arg(num_args = 0..=4, value_name = "ZOO_CFG | PORT DATA_DIR")]
    pub positional: Vec<String>,

    /// Port of the client listener (clientPort).
    #[arg(long, value_name = "PORT")]
    pub client_port: Option<String>,

    /// Directory for snapshots, and for the journal unless zoo.cfg sets dataLogDir (dataDir).
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,

    /// Number of shards, the threads that serve clients (ringkeeper.shards).
    #[arg(long, value_name = "COUNT")]
    pub shards: Option<String>,

    /// CPUs of the shards, for example 1-7 (ringkeeper.shardCpus).
    #[arg(long, value_name = "CPUS")]
    pub shard_cpus: Option<String>,

    /// CPU of the thread that orders and replicates writes, for example 0 (ringkeeper.replicationCpu).
    #[arg(long, value_name = "CPU")]
    pub replication_cpu: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    pub serve: ServeArgs,

    /// Treat warnings as errors (exit code 2).
    #[arg(long)]
    pub strict: bool,

    /// Also list settings that have their default value; always on when the output is piped.
    #[arg(long)]
    pub all: bool,

    /// With Kerberos between members, also fetch a ticket for another member from the KDC; waits up to 15 s.
    #[arg(long)]
    pub kdc: bool,

    /// Only print the user name that this Kerberos principal gets; may be repeated.
    #[arg(long, value_name = "PRINCIPAL", conflicts_with_all = ["strict", "all", "kdc"])]
    pub principal: Vec<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct CertArgs {
    /// Output directory. An existing CA in it signs the new certificates; no file is overwritten.
    pub folder: PathBuf,

    /// One server: every host name and address that clients and members use for it, separated by commas.
    #[arg(value_name = "HOST[,HOST]")]
    pub hosts: Vec<String>,

    /// Create a client certificate with this name; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub client: Vec<String>,

    /// Validity of the server and client certificates, in days or with a unit: 90, 90d, 52w.
    #[arg(long, default_value_t = 730, value_parser = ringkeeper_remote::time_flags::days)]
    pub days: u32,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// Apache's data directory: the one that holds version-2.
    pub apache_dir: PathBuf,

    /// Directory of Apache's transaction logs, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub apache_log_dir: Option<PathBuf>,

    /// Directory for the converted data; must not contain data yet.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Directory for the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Without a snapshot, replay the logs on an empty tree (snapshot.trust.empty).
    #[arg(long)]
    pub trust_empty: bool,

    /// Continue even if the tree does not match Apache's digests.
    #[arg(long)]
    pub ignore_digest: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ExportArgs {
    /// The data directory to convert; its server must be stopped.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Directory of the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Confirm that Apache runs with extendedTypesEnabled=true; needed if the data has TTL znodes.
    #[arg(long)]
    pub extended_types_enabled: bool,

    /// Directory in which to create Apache's version-2; must not contain data yet.
    pub apache_dir: PathBuf,
}

impl ServeArgs {
    /// The configuration to load. Fails unless the arguments are a zoo.cfg or Apache's `PORT DATA_DIR ...` form
    /// (CF-06).
    pub(crate) fn request(&self) -> Result<Request, ConfigError> {
        let mut request = match self.positional.as_slice() {
            [] => Request::without_file(),
            [zoo_cfg] => Request::file(zoo_cfg),
            [port, data_dir, optional @ ..] if optional.len() <= 2 => parse_positional_form(port, data_dir, optional),
            _ => {
                let place = Place::CommandLine("arguments".to_owned());
                let problem = format!("{} arguments are too many", self.positional.len());
                let remedy = "give one zoo.cfg, or PORT DATA_DIR [TICK_TIME] [MAX_CLIENT_CNXNS]";
                return Err(ConfigError::new(ConfigErrorKind::CommandLine, place, problem, remedy));
            }
        };
        let flags = [
            ("--client-port", "clientPort", &self.client_port),
            ("--data-dir", "dataDir", &self.data_dir),
            ("--shards", "ringkeeper.shards", &self.shards),
            ("--shard-cpus", "ringkeeper.shardCpus", &self.shard_cpus),
            ("--replication-cpu", "ringkeeper.replicationCpu", &self.replication_cpu),
        ];
        for (flag, key, value) in flags {
            let place = Place::CommandLine(flag.to_owned());
            request.overrides.extend(value.as_ref().map(|value| Setting::new(key, value.trim(), place)));
        }
        Ok(request)
    }
}

/// Parses Apache's positional form. Connections are unlimited unless a limit is given (ZK: `ServerConfig.parse`).
fn parse_positional_form(port: &str, data_dir: &str, optional: &[String]) -> Request {
    let given = |key: &str, value: &str, name: &str| Setting::new(key, value, Place::CommandLine(name.to_owned()));
    let mut defaults = vec![given("clientPort", port, "PORT"), given("dataDir", data_dir, "DATA_DIR")];
    defaults.extend(optional.first().map(|tick| given("tickTime", tick, "TICK_TIME")));
    defaults.push(given("maxClientCnxns", optional.get(1).map_or("0", String::as_str), "MAX_CLIENT_CNXNS"));
    Request { defaults, ..Request::default() }
}

#[cfg(test)]
mod tests {
    use ringkeeper_config::{Config, Nowhere, assemble};

    use super::*;

    fn serve(arguments: &str) -> Result<Config, ConfigError> {
        let words = ["ringkeeper", "serve"].into_iter().chain(arguments.split_whitespace());
        match Cli::try_parse_from(words).unwrap().command {
            Command::Serve(args) => assemble(&args.request()?, &Nowhere),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_positional_form_of_apache_is_understood() {
        let short = serve("2182 /d").unwrap();
        assert_eq!(short.client.client_addr.unwrap().to_string(), "0.0.0.0:2182");
        assert_eq!((short.client.max_client_cnxns, short.client.tick_time_ms), (0, 3000));
        let long = serve("2182 /d 500 7").unwrap();
        assert_eq!((long.client.max_client_cnxns, long.client.tick_time_ms), (7, 500));
        assert_eq!(long.journal.data_dir.to_str(), Some("/d"));
        let wrong = serve("port /d").unwrap_err().to_string();
        assert!(wrong.starts_with("command line PORT: clientPort: \"port\" is not a port"), "{wrong}");
    }

    #[test]
    fn flags_override_and_are_named_in_errors() {
        let config = serve("--client-port 0 --shards 3 --shard-cpus 1-2 --replication-cpu 0 --data-dir /d").unwrap();
        assert_eq!(config.client.client_addr.unwrap().to_string(), "127.0.0.1:0");
        assert_eq!((config.cores.shards, config.cores.replication_cpu), (Some(3), Some(0)));
        let wrong = serve("--shard-cpus 2-1").unwrap_err().to_string();
        assert!(wrong.starts_with("command line --shard-cpus: ringkeeper.shardCpus=2-1"), "{wrong}");
        assert!(serve("zoo.cfg").unwrap_err().to_string().starts_with("zoo.cfg: cannot be read"));
    }
}

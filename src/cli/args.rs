//! Subcommands and flags.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use ringkeeper_config::{ConfigError, ConfigErrorKind, Place, Request, Setting};

/// A coordination service that replaces Apache ZooKeeper without its clients noticing.
#[derive(Debug, Parser)]
#[command(name = "ringkeeper", version, arg_required_else_help = true, disable_help_subcommand = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,

    #[command(flatten)]
    pub log: LogArgs,
}

#[derive(Clone, Debug, Args)]
pub struct LogArgs {
    /// Least level that is logged: error, warn, info, debug, trace, or a filter as in RUST_LOG (which this overrides).
    #[arg(long, global = true, value_name = "LEVEL")]
    pub log_level: Option<String>,

    /// How log lines look.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a server. Without a config file: standalone on 127.0.0.1:2181, data in ./ringkeeper-data.
    Serve(ServeArgs),
    /// Read a config file, print what counts and what was noticed, and say whether a server would start.
    CheckConfig(CheckArgs),
    /// Print the lines for zoo.cfg and the changes to this host that give the lowest latency. Changes nothing.
    Tune(super::tune::TuneArgs),
    /// Run a server in a container, with the variables and volumes of ZooKeeper's official image, Bitnami's or Confluent's.
    Container,
    /// Say whether the server on this host serves; the exit code is 0 if it does.
    Health(super::health::HealthArgs),
    /// Judge an Apache installation on this host, and print the plan that replaces it. Changes nothing.
    Adopt(super::adopt::AdoptArgs),
    /// Read the manual: its contents, or a topic, a command, a setting, a metric or an alert.
    Help(super::manual::HelpArgs),
    /// Tell what the code of a warning or an error means, and what to do.
    Explain(super::manual::ExplainArgs),
    /// Read, change, copy and watch the znodes of any ZooKeeper-compatible server: one command, or at a prompt.
    Shell(Box<ringkeeper_tools::shell::ShellArgs>),
    /// Print the script with which bash, zsh or fish completes ringkeeper's commands.
    Completions {
        /// The shell that will read the script.
        shell: clap_complete::Shell,
    },
    /// Make keys and certificates for an ensemble and its clients, and print the lines that use them.
    Cert(CertArgs),
    /// Make the super user, who passes every ACL: its password, and the line for zoo.cfg.
    SuperUser(super::super_user::SuperUserArgs),
    /// Convert the newest snapshot and the logs of an Apache data directory into one of ringkeeper's.
    Import(ImportArgs),
    /// Convert a data directory of ringkeeper into one that Apache ZooKeeper starts on.
    Export(ExportArgs),
    /// Show the whole ensemble, what is wrong with it, and the next step; needs no quorum.
    Status(Box<ringkeeper_tools::status::StatusArgs>),
    /// List, show and write profiles: named sets of servers, stores, login and admin port.
    Profile(super::profile::ProfileArgs),
    /// Save all data to a file, verify such a file, or restore it.
    Backup(Box<ringkeeper_tools::backup::BackupArgs>),
    /// List the changes of a znode, a subtree or a session: when, what, and by whom.
    History(Box<ringkeeper_tools::history::HistoryArgs>),
    /// Undo the last accident at a znode, or take it and all below it back to an earlier state; shows the difference first.
    Undo(Box<ringkeeper_tools::history::UndoArgs>),
    /// End a client's session, and so free its locks; for the super user.
    EndSession(Box<ringkeeper_tools::end_session::EndSessionArgs>),
    /// List, add, remove or replace the members of a running ensemble, without losing its quorum.
    Member(Box<ringkeeper_tools::operate::MemberArgs>),
    /// Say whether the ensemble keeps its quorum if a member stops now; exit code 0 is yes.
    OkToStop(Box<ringkeeper_tools::operate::OkToStopArgs>),
    /// List a server's last slow requests, with the stage that took the time.
    Slow(Box<ringkeeper_tools::operate::SlowArgs>),
    /// Show what a data directory holds, ours or Apache's: epochs, members, transactions, znodes.
    Inspect(ringkeeper_tools::operate::InspectArgs),
    /// Make a new ensemble from the best survivor, when a quorum of members is gone for good.
    Recover(ringkeeper_tools::operate::RecoverArgs),
    /// Let a member's data start standalone, or with other servers: it gives up its ensemble's identity.
    Detach(ringkeeper_tools::operate::DetachArgs),
    /// Delete the old snapshots and journal files of a stopped server; works on a full disk.
    Purge(ringkeeper_tools::operate::PurgeArgs),
    /// Move leadership to another member; no client loses its connection.
    Handover(Box<ringkeeper_tools::operate::HandoverArgs>),
    /// Put load on any ZooKeeper-compatible server and measure it.
    Bench(Box<ringkeeper_bench::BenchCommand>),
}

#[derive(Clone, Debug, Default, Args)]
pub struct ServeArgs {
    /// A zoo.cfg; or, as Apache's standalone server takes them: PORT DATA_DIR [TICK_TIME] [MAX_CLIENT_CNXNS].
    #[arg(num_args = 0..=4, value_name = "ZOO_CFG | PORT DATA_DIR")]
    pub positional: Vec<String>,

    /// Port of the client listener (clientPort).
    #[arg(long, value_name = "PORT")]
    pub client_port: Option<String>,

    /// Directory of snapshots and, unless zoo.cfg has dataLogDir, of the log (dataDir).
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,

    /// Number of shards (ringkeeper.shards).
    #[arg(long, value_name = "COUNT")]
    pub shards: Option<String>,

    /// CPUs of the shards, for example 1-7 (ringkeeper.shardCpus).
    #[arg(long, value_name = "CPUS")]
    pub shard_cpus: Option<String>,

    /// CPU of the replication core, for example 0 (ringkeeper.replicationCpu).
    #[arg(long, value_name = "CPU")]
    pub replication_cpu: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub serve: ServeArgs,

    /// End with 2 after a warning, too.
    #[arg(long)]
    pub strict: bool,

    /// List the settings that have their defaults, too, as it always does in a pipe.
    #[arg(long)]
    pub all: bool,
}

#[derive(Clone, Debug, Args)]
pub struct CertArgs {
    /// Where they go. An authority that is there signs the new ones; no file is overwritten.
    pub folder: PathBuf,

    /// A server: all names and addresses that clients and members call it by, with commas between them.
    #[arg(value_name = "HOST[,HOST]")]
    pub hosts: Vec<String>,

    /// A client's name; may be given several times.
    #[arg(long, value_name = "NAME")]
    pub client: Vec<String>,

    /// How long the certificates of servers and clients are good.
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
}

#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// Apache's data directory: the one that holds version-2.
    pub apache_dir: PathBuf,

    /// Where Apache's logs lie, if not there (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub apache_log_dir: Option<PathBuf>,

    /// Where the converted data goes; must not hold data yet.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Where the server will keep its journal, if not there (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Without a snapshot, replay the logs on an empty tree (snapshot.trust.empty).
    #[arg(long)]
    pub trust_empty: bool,

    /// Go on although the tree is not the one that Apache's digests describe.
    #[arg(long)]
    pub ignore_digest: bool,
}

#[derive(Clone, Debug, Args)]
pub struct ExportArgs {
    /// The data directory to convert; its server must be stopped.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Where its journal lies, if not there (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Where version-2 is created for Apache's server; must not hold data yet.
    pub apache_dir: PathBuf,
}

impl ServeArgs {
    /// The configuration to load. Errors: the number of arguments fits neither form (CF-06).
    pub fn request(&self) -> Result<Request, ConfigError> {
        let mut request = match self.positional.as_slice() {
            [] => Request::without_file(),
            [zoo_cfg] => Request::file(zoo_cfg),
            [port, data_dir, more @ ..] if more.len() <= 2 => legacy(port, data_dir, more),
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

/// ZK: ServerConfig.parse(String[]): no limit of connections unless one is given.
fn legacy(port: &str, data_dir: &str, more: &[String]) -> Request {
    let given = |key: &str, value: &str, name: &str| Setting::new(key, value, Place::CommandLine(name.to_owned()));
    let mut defaults = vec![given("clientPort", port, "PORT"), given("dataDir", data_dir, "DATA_DIR")];
    defaults.extend(more.first().map(|tick| given("tickTime", tick, "TICK_TIME")));
    defaults.push(given("maxClientCnxns", more.get(1).map_or("0", String::as_str), "MAX_CLIENT_CNXNS"));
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

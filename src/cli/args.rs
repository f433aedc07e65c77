//! The subcommands and flags of the `ringkeeper` binary. The doc comments of clap items are the help texts.

use clap::{Args, Parser, Subcommand, ValueEnum};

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
    Serve(ringkeeper_tools::serve::ServeCommand),
    /// Validate a zoo.cfg, and print the effective settings and warnings.
    CheckConfig(ringkeeper_tools::check::CheckArgs),
    /// Recommend changes for lower latency, from this host or from running servers; changes nothing.
    Tune(ringkeeper_tools::tune::TuneArgs),
    /// Run a server with the variables and volumes of the official, Bitnami or Confluent image.
    Container(ringkeeper_tools::container::ContainerArgs),
    /// Check that the server on this host is serving; exit code 0 means yes.
    Health(ringkeeper_tools::health::HealthArgs),
    /// Check this host's Apache ZooKeeper and print a migration script; changes nothing.
    Adopt(ringkeeper_tools::adopt::AdoptArgs),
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
    Cert(ringkeeper_tools::cert::CertArgs),
    /// Create the password and the zoo.cfg setting of the super user, who bypasses all ACLs.
    SuperUser(ringkeeper_tools::super_user::SuperUserArgs),
    /// Add users to the access file, and show whom its subtree rules refuse.
    Access(ringkeeper_tools::access::AccessArgs),
    /// Convert an Apache ZooKeeper data directory to ringkeeper's format.
    Import(ringkeeper_tools::convert::ImportArgs),
    /// Convert a ringkeeper data directory to Apache ZooKeeper's format.
    Export(ringkeeper_tools::convert::ExportArgs),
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
    /// End a client's session and release its locks; needs the super user or the admin key.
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

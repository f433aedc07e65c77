//! `adopt`: replaces this host's Apache ZooKeeper. It prints a shell script, the *plan*, which calls `adopt --step` for
//! each step.
//!
//! ```text
//! plan.rs          prints the findings and the script
//! forward.rs       the steps prepare, move, stop and start, which lead to ringkeeper
//! back.rs          the step that returns to Apache
//! finish.rs        the step after which Apache can be uninstalled
//! copies.rs        copies key stores and keytabs for that step
//! host.rs          state and helpers that the steps share
//! record.rs        saves the progress between steps
//! process.rs       inspects Apache's process through /proc
//! flags.rs         classifies Apache's JVM flags
//! installation.rs  derives ringkeeper's configuration from Apache's
//! version.rs       lists the differences from the running Apache version
//! disks.rs         chooses the data directories
//! claims.rs        checks that nothing else uses those directories or the unit
//! rehearsal.rs     runs a trial import
//! client_port.rs   queries the server on the client port
//! units.rs         manages the systemd units
//! stand_in.rs      replaces Apache's unit
//! account.rs       looks up Unix users and their permissions
//! ```
//!
//! Every step can be repeated, wherever it was interrupted. At no moment can both servers start.

mod account;
mod back;
mod claims;
mod client_port;
mod copies;
mod disks;
mod finish;
mod flags;
mod forward;
mod host;
mod installation;
mod plan;
mod process;
mod record;
mod rehearsal;
mod stand_in;
mod units;
mod version;

use std::fmt::Display;
use std::path::{Path, PathBuf};

use crate::error::{Explain, Outcome};
use clap::Args;
pub(crate) use disks::configured as configured_dirs;
use host::Host;
use ringkeeper_config::{Machine, jvm};

#[derive(Clone, Debug, Args)]
pub struct AdoptArgs {
    /// Apache's zoo.cfg, or its directory.
    pub apache: PathBuf,

    /// Apache's systemd unit, if it cannot be detected from the running process.
    #[arg(long, value_name = "NAME", default_value = "zookeeper")]
    pub unit: String,

    /// Directory for the copy of the configuration.
    #[arg(long, value_name = "DIR", default_value = units::CONFIG_DIR)]
    pub config_dir: PathBuf,

    /// Directory for the converted data [default: /var/lib/ringkeeper, or a new one on the file system of Apache's data].
    #[arg(long = "data-dir", value_name = "DIR")]
    given_data_dir: Option<PathBuf>,

    /// The given directory, or the one that the plan chooses.
    #[arg(skip)]
    data_dir: PathBuf,

    /// Directory for the journal [default: --data-dir, or a new one on the file system of Apache's log].
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// The user who will run the server [default: ringkeeper, or Apache's user if only that user can read a file].
    #[arg(long, value_name = "NAME")]
    pub owner: Option<String>,

    /// Import the data even if its digest differs from the one that Apache recorded.
    #[arg(long)]
    pub ignore_digest: bool,

    /// Carry out a step of the plan.
    #[arg(long, value_enum, hide = true, requires = "plan")]
    step: Option<Step>,

    /// The plan's file, for messages.
    #[arg(long, hide = true)]
    plan: Option<String>,

    /// This member's client address, for `ok-to-stop`.
    #[arg(long, hide = true, default_value = "")]
    member: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum Step {
    Prepare,
    Move,
    Stop,
    Start,
    Back,
    Finish,
}

pub fn run(args: &AdoptArgs) -> Outcome {
    let args = AdoptArgs {
        apache: absolute(&if args.apache.is_dir() { zoo_cfg_in(&args.apache) } else { args.apache.clone() }),
        config_dir: absolute(&args.config_dir),
        given_data_dir: args.given_data_dir.as_deref().map(absolute),
        data_dir: args.given_data_dir.as_deref().map_or_else(|| disks::DATA_DIR.into(), absolute),
        data_log_dir: args.data_log_dir.as_deref().map(absolute),
        ..args.clone()
    };
    let Some(step) = args.step else { return plan::print(&args) };
    let run: fn(&mut Host) -> Outcome = match step {
        Step::Prepare => forward::prepare,
        Step::Move => forward::move_member,
        Step::Stop => forward::stop,
        Step::Start => |host| forward::start(host, client_port::Quorum::MayBeMissing),
        Step::Back => back::back,
        Step::Finish => return finish::finish(args).or_code("RK1605"),
    };
    let mut host = Host::open(args).or_code("RK1605")?;
    run(&mut host).or_code("RK1605").map_err(|mut failure| {
        if host.has_stopped_apache() {
            failure = failure.next_step(format!("To have Apache serve again, run: {}", host.command("back")));
            if step == Step::Back && host.record.phase == record::Phase::Stopping {
                failure = failure.next_step(format!("To return to ringkeeper instead, run: {}", host.command("start")));
            }
        }
        failure
    })
}

impl AdoptArgs {
    fn zoo_cfg(&self) -> PathBuf {
        self.config_dir.join("zoo.cfg")
    }

    fn dirs(&self) -> [&Path; 3] {
        [&self.config_dir, &self.data_dir, self.journal_dir()]
    }

    fn journal_dir(&self) -> &Path {
        self.data_log_dir.as_deref().unwrap_or(&self.data_dir)
    }
}

/// The configuration file that `zkServer.sh` would use in this directory.
fn zoo_cfg_in(dir: &Path) -> PathBuf {
    let name = jvm::assigned(dir, &Machine).remove("ZOOCFG").or_else(|| std::env::var("ZOOCFG").ok());
    dir.join(name.filter(|name| !name.is_empty()).unwrap_or_else(|| "zoo.cfg".to_owned()))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Returns a function that prefixes an error with `path`.
fn at<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Quotes `text` as one shell argument.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

//! `ringkeeper tune`: recommends settings and host changes for low latency. Only `--search` changes anything,
//! and only while it runs.
//!
//! ```text
//! this host                                     a running ensemble
//! host.rs     reads /sys and /proc              metrics.rs    parses a scrape
//! sync.rs     times the journal's disk          member.rs     what a member did between two scrapes
//! lines.rs    the lines for zoo.cfg             diagnosis.rs  what delays the requests
//! changes.rs  the changes to the host           remedies.rs   the change for each cause, and its price
//! lasting.rs  makes them survive a reboot       ensemble.rs   the report
//!                                               search.rs     tries placements on a member
//!
//! journal_move.rs  the steps to another disk    fragment.rs   keeps the output valid as a part of zoo.cfg
//! ```

mod changes;
mod diagnosis;
mod ensemble;
#[cfg(test)]
mod ensemble_tests;
mod fragment;
mod host;
mod journal_move;
mod lasting;
mod lines;
mod member;
mod metrics;
mod remedies;
mod search;
mod sync;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::Outcome;
use crate::status::sample::{SampleArgs, sample};
use clap::Args;
use fragment::Fragment;
use host::{Host, Root};
use ringkeeper_config::{Config, ConfigError, Place, Request, Setting, access};
use ringkeeper_sys::out;

#[derive(Clone, Debug, Args)]
#[command(mut_arg("connect_timeout", |arg| arg.default_value("3s").help("How long a member has to answer")))]
pub struct TuneArgs {
    /// The server's zoo.cfg, used to find the journal's disk [default: the disk of the current directory].
    pub zoo_cfg: Option<PathBuf>,

    /// The network interface for clients and members [default: the interface of the default route]
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,

    /// Measure the running servers, and examine this host only if ZOO_CFG is given. The flags --duration, --server,
    /// --admin and --profile imply it.
    #[arg(long)]
    measure: bool,

    /// Try other placements of one running member's threads, and print the best as lines for zoo.cfg. Needs the same
    /// rights as a restore.
    #[arg(long, conflicts_with_all = ["zoo_cfg", "interface"])]
    search: bool,

    /// Search without asking first.
    #[arg(long, short = 'y', requires = "search")]
    yes: bool,

    /// How long to measure, like 10s or 2m [default: 5s, or 500ms for each round of a search].
    #[arg(long, value_parser = ringkeeper_remote::time_flags::timeout, value_name = "TIME")]
    duration: Option<Duration>,

    #[command(flatten)]
    servers: SampleArgs,
}

impl TuneArgs {
    pub fn config(&self) -> Result<Config, ConfigError> {
        let mut request = self.zoo_cfg.as_ref().map_or_else(Request::without_file, Request::file);
        // The access files do not matter here, and often only the server's user can read them.
        request
            .overrides
            .extend([access::FILE_KEY, access::CANDIDATE_KEY].map(|key| Setting::new(key, "", Place::BuiltIn)));
        Config::load(&request)
    }
}

/// Prints the report. If a part cannot be measured, fails after printing the rest.
pub fn run(args: &TuneArgs, config: &Config) -> Outcome {
    if args.search {
        return search::run(&args.servers, args.duration.unwrap_or(search::ROUND_DEFAULT), args.yes);
    }
    // The servers come first, because timing the disk delays their syncs.
    let measured = if args.measure { advise_ensemble(args) } else { Ok(()) };
    let examines_host = !args.measure || args.zoo_cfg.is_some() || args.interface.is_some();
    let examined = if examines_host { advise_host(args, config) } else { Ok(()) };
    measured.and(examined)
}

fn advise_ensemble(args: &TuneArgs) -> Outcome {
    let duration = args.duration.unwrap_or(Duration::from_secs(5));
    let members = Vec::from_iter(sample(&args.servers, duration)?.into_iter().map(member::Member::of));
    out!("{}", ensemble::report(&members, duration));
    match members.iter().any(|it| it.stages_are_known()) {
        true => Ok(()),
        false => Err("no server could be measured; the report says why".into()),
    }
}

fn advise_host(args: &TuneArgs, config: &Config) -> Outcome {
    let (folder, journal_disk) = nearest_existing_dir(&config.journal.data_log_dir)?;
    let (root, affinity) = (Root("/".into()), super::check::topology()?.select(|_| true));
    let mut host = Host::read(root, affinity.as_slice(), &journal_disk, args.interface.as_deref())?;
    host.snapshots_share_journal_disk =
        nearest_existing_dir(&config.journal.data_dir).is_ok_and(|(_, disk)| host.share_a_disk([&disk, &journal_disk]));
    host.zoo_cfg = args.zoo_cfg.as_ref().and_then(|file| std::path::absolute(file).ok());
    host.take_unit(args.zoo_cfg.as_deref().map(crate::service::unit_properties).unwrap_or_default(), config);
    let latency = sync::measure(&folder);
    let mut text = report(&host, config, latency.as_ref().ok())?;
    if !args.measure {
        text.paragraph("To find what delays the requests of running servers, add --measure, --server or --admin.");
    }
    out!("{text}");
    latency.map(drop).map_err(|error| format!("cannot measure fsyncs in {}: {error}", folder.display()).into())
}

/// The directory or the nearest one above it that exists, and its device as `MAJOR:MINOR`.
fn nearest_existing_dir(dir: &Path) -> Result<(PathBuf, String), String> {
    let dir = std::path::absolute(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let folder = dir.ancestors().find(|it| it.try_exists().unwrap_or(true)).unwrap_or(&dir);
    let device = rustix::fs::stat(folder).map_err(|error| format!("{}: {error}", folder.display()))?.st_dev;
    Ok((folder.into(), format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device))))
}

fn report(host: &Host, config: &Config, latency: Option<&sync::Latency>) -> Result<Fragment, String> {
    let mut text = Fragment::default();
    text.paragraph("This host");
    host.facts().into_iter().chain(latency.map(ToString::to_string)).for_each(|fact| text.item(fact));
    let advice = lines::advise(host, config).map_err(|error| error.to_string())?;
    text.paragraph(if advice.lines.is_empty() { "No setting in zoo.cfg needs to change." } else { "For zoo.cfg" });
    advice.remarks.iter().for_each(|remark| text.sentence(remark));
    for line in &advice.lines {
        text.paragraph(line.why);
        text.setting(line.key, &line.value);
    }
    let has_to_move = journal_move::advise(&mut text, host, config, latency);
    let changes = changes::changes(host, config, advice.plan.as_ref());
    if changes.is_empty() {
        text.paragraph(if has_to_move { "The host needs no other change." } else { "The host needs no change." });
    } else {
        text.paragraph("Changes to the host. None has been made. Run the commands as root; they survive a reboot.");
    }
    for change in &changes {
        text.paragraph(change.why);
        change.commands.iter().for_each(|command| text.script_line(command));
    }
    Ok(text)
}

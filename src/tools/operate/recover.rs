//! `ringkeeper recover`: rebuilds an ensemble that has permanently lost its quorum.
//!
//! The operator runs it on each survivor, which must be stopped. The survivor with the newest data becomes the *founder*,
//! an ensemble of one.
//! It starts with the data of `--backup` instead, if that is newer still.
//! The other survivors set their data aside. The command first only shows this plan. With `--confirm`, it carries out
//! this member's part.

use std::collections::BTreeSet;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ringkeeper_config::{Config, Request};
use ringkeeper_history::moment::Moment;
use ringkeeper_machines::replica::{NewEnsemble, NoRecovery, Survivor, plan_recovery};
use ringkeeper_server::{check_directories, ensemble_settings};
use ringkeeper_sys::outln;
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::Member;
use sha2::{Digest, Sha256};

use super::disk::Disk;
use super::inspect::COMPARED_TRANSACTIONS;
use super::recover_backup::Backup;
use super::summary::{Summary, TransactionLimit};
use super::{comma_separated, refound, server_list, with_path, with_progress};
use crate::error::{CommandError, Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct RecoverArgs {
    /// The configuration of the surviving member on this machine. Its server must be stopped.
    pub zoo_cfg: PathBuf,

    /// The other survivors: for each, a file with the output of `ringkeeper inspect ZOO_CFG --json`.
    #[arg(value_name = "SURVIVOR.json")]
    pub survivors: Vec<PathBuf>,

    /// The voters that are permanently lost and will never start with their old data again.
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    pub lost: Vec<i64>,

    /// A file or directory from `backup save`. Its data is used if it is newer than the survivors' data.
    #[arg(long, value_name = "BACKUP")]
    pub backup: Option<PathBuf>,

    /// With a directory in --backup: its state at this time or zxid [default: the newest].
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = |text: &str| Moment::parse(text, ringkeeper_sys::clock::now().wall))]
    pub at: Option<Moment>,

    /// Execute the plan with this name [default: show the plan and change nothing].
    #[arg(long, value_name = "PLAN")]
    pub confirm: Option<String>,
}

/// How long a member has to answer, to count as running.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub fn recover(args: &RecoverArgs) -> Outcome {
    run(args).or_code("RK6001")
}

fn run(args: &RecoverArgs) -> Outcome {
    let config = Config::inspect(&Request::file(&args.zoo_cfg)).map_err(|error| error.to_string())?;
    let settings = ensemble_settings(&config).ok_or_else(|| {
        CommandError::new("RK6003", "this is a standalone server, which has no quorum to lose")
            .about(args.zoo_cfg.display())
    })?;
    check_directories(&config)?;
    let disk = Disk::find(&config.journal.data_dir, &config.journal.data_log_dir)?;
    disk.check_stopped()?;
    check_stopped([settings.own()])?;
    let _lock = args.confirm.as_ref().map(|_| refound::lock(&disk)).transpose()?;
    let reading = format!("reading {}", disk.data_dir.display());
    let contents = with_progress(&reading, || disk.read())?;
    let last = TransactionLimit { count: COMPARED_TRANSACTIONS, with_values: false };
    let own = with_progress(&reading, || Summary::of(&disk, &contents, Some(&config), last))?;
    let (survivors, summaries): (Vec<_>, Vec<_>) = read_survivors(own, args)?.into_iter().unzip();
    summaries.iter().for_each(|summary| outln!("{}", summary.brief(5)));

    let identities: BTreeSet<&String> = summaries.iter().filter_map(|summary| summary.identity.as_ref()).collect();
    if identities.len() > 1 {
        let why = format!("the survivors have the data of different ensembles ({})", comma_separated(identities));
        return Err(CommandError::new("RK6004", why).hint("put the servers with the wrong data in --lost"));
    }
    let lost: BTreeSet<ServerId> = args.lost.iter().copied().map(ServerId).collect();
    let load = |place: &PathBuf| Backup::load(place, args.at, identities.first().copied(), &contents.state.tree);
    let backup = args.backup.as_ref().map(load).transpose()?;
    let plan = plan_recovery(&survivors, &lost, backup.as_ref().map(|it| &it.facts)).map_err(|why| refusal(&why))?;
    // All old voters must be stopped, except the founder. The operator may have recovered and started the founder
    // before running this command on the other survivors.
    check_stopped(plan.old_voters.values().filter(|voter| voter.id != plan.founder))?;
    let name = plan_name(&survivors, &lost, backup.as_ref().filter(|_| plan.uses_backup));
    print_plan(&plan, &name, &survivors, &summaries, &lost, backup.as_ref());
    for id in settings.view.observers().filter(|id| !lost.contains(id) && survivors.iter().all(|it| it.id != *id)) {
        outln!(
            "Observer {id} is not among the survivors. If its disk still exists, add its `ringkeeper inspect \
             ZOO_CFG --json` file: it may have writes that no survivor has."
        );
    }
    if backup.is_none() && plan.may_lose_writes {
        outln!(
            "A backup may have newer writes than the survivors. If you have one, compare it first: run this command \
             again with --backup FILE_OR_DIRECTORY."
        );
    }
    let done = match &args.confirm {
        None => Ok(format!("Nothing was changed. To go on, run this on every survivor with: --confirm {name}")),
        Some(given) if *given != name => {
            let why = format!(
                "this is plan {name}, not {given}: a disk has changed, or other survivors or another backup were named. Nothing was changed"
            );
            return Err(CommandError::new("RK6005", why).hint("read the plan again"));
        }
        Some(_) if plan.founder == settings.me => {
            let state = plan.choose_state(contents.state, backup.map(|it| it.state));
            with_progress("writing", || refound::become_founder(&plan, state, &disk, &config, &args.zoo_cfg))
        }
        Some(_) => refound::retire(&plan, &disk),
    };
    let unfinished = |what| {
        CommandError::new("RK6006", format!("{what}. The recovery is not finished: do not start this server yet"))
    };
    outln!("\n{}", done.map_err(unfinished)?);
    Ok(())
}

/// Reads the summaries of all survivors, sorted by id. This member's own file may be in the list, so that the same
/// command line works on every machine.
fn read_survivors(own: Summary, args: &RecoverArgs) -> Result<Vec<(Survivor, Summary)>, String> {
    let read = |file: &Path| {
        let text = std::fs::read(file).map_err(|error| error.to_string())?;
        let summary: Summary = serde_json::from_str(&ringkeeper_wire::base::saved::text(&text))
            .map_err(|error| format!("this is not the output of `ringkeeper inspect ZOO_CFG --json`: {error}"))?;
        Ok::<_, String>((summary.survivor()?, summary))
    };
    let mut all = vec![(own.survivor().map_err(with_path(&args.zoo_cfg))?, own)];
    for file in &args.survivors {
        all.push(read(file).map_err(with_path(file))?);
    }
    all.sort_by_key(|(survivor, _)| survivor.id);
    all.dedup_by_key(|(survivor, _)| facts(survivor));
    Ok(all)
}

/// The facts about a survivor that the plan depends on, as text.
fn facts(survivor: &Survivor) -> String {
    let Survivor { id, accepted_epoch, current_epoch, last_zxid, digests, view, proposed, is_damaged, .. } = survivor;
    let views = comma_separated([view].into_iter().chain(proposed).map(|view| view.to_text()));
    format!("{id} {accepted_epoch} {current_epoch} {last_zxid} {} {is_damaged} {views}", digests[last_zxid])
}

/// The plan's name for `--confirm`. It is a hash of the inputs, so it is the same on every machine.
fn plan_name(survivors: &[Survivor], lost: &BTreeSet<ServerId>, used: Option<&Backup>) -> String {
    let backup = used.map(|it| format!(" {} {}", it.facts.zxid, it.state.tree.digest())).unwrap_or_default();
    let hash =
        Sha256::digest(format!("{} {}{backup}", comma_separated(survivors.iter().map(facts)), comma_separated(lost)));
    hex::encode(&hash[..5])
}

/// Fails if one of these members is running. Both ringkeeper and Apache ZooKeeper then listen on the election port.
fn check_stopped<'a>(members: impl IntoIterator<Item = &'a Member>) -> Outcome {
    let accepts_connections = |address: &PeerAddress| {
        let mut found = (address.host.as_str(), address.port).to_socket_addrs().into_iter().flatten();
        found.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    };
    for member in members {
        let doing = format!("making sure that server {} is not running", member.id);
        if let Some(address) =
            with_progress(&doing, || member.election_addresses().into_iter().find(accepts_connections))
        {
            let why = format!("server {} is running: {address} answers. Stop it first", member.id);
            return Err(CommandError::new("RK6002", why).hint("if it has data, it is a survivor"));
        }
    }
    Ok(())
}

fn refusal(why: &NoRecovery) -> CommandError {
    const CHOOSE: &str = "find out which is right, and name the other one in --lost";
    let refused = |why: &str| CommandError::new("RK6003", why);
    let conflict = |why: String| CommandError::new("RK6004", why);
    match why {
        NoRecovery::NoData => refused("no survivor has any data").hint("restore a backup"),
        NoRecovery::HasQuorum => refused("the survivors are a quorum: start them, and nothing is lost"),
        NoRecovery::NoEpochLeft => refused("the epochs are used up").hint("copy the znodes into a new ensemble"),
        NoRecovery::NotLost(id) => refused(&format!("server {id} is a survivor")).hint("take it out of --lost"),
        NoRecovery::Stranger(id) => refused(&format!("server {id} is not a member of this ensemble")),
        NoRecovery::Unaccounted(ids) => refused(&format!(
            "nothing is known of {}. If a server's disk exists, add a file with the output of its \
             `ringkeeper inspect ZOO_CFG --json`. If the disk is permanently lost, name the server in --lost",
            server_list(ids)
        )),
        NoRecovery::Twice(id) => conflict(format!("there are two different disks of server {id}"))
            .hint("leave out the file that is out of date"),
        NoRecovery::OtherHistory(one, other, zxid) => {
            conflict(format!("servers {one} and {other} disagree: their trees differ at zxid {zxid}")).hint(CHOOSE)
        }
        NoRecovery::OtherBackup(id) => CommandError::new(
            "RK6070",
            format!(
                "server {id} and the backup have different trees at the same zxid, so they are not from one ensemble"
            ),
        ),
        NoRecovery::OtherMembers(one, other) => {
            conflict(format!("servers {one} and {other} disagree on who votes")).hint(CHOOSE)
        }
    }
}

fn print_plan(
    plan: &NewEnsemble,
    name: &str,
    survivors: &[Survivor],
    summaries: &[Summary],
    lost: &BTreeSet<ServerId>,
    backup: Option<&Backup>,
) {
    let all = || survivors.iter().zip(summaries);
    let (founder, summary) = all().find(|(it, _)| it.id == plan.founder).expect("the founder is a survivor");
    let others = || all().filter(|(it, _)| it.id != plan.founder);
    outln!("Plan {name}");
    outln!("  Server {} has the newest history. It becomes an ensemble of one, in epoch {}.", founder.id, plan.epoch);
    match backup {
        Some(Backup { end, .. }) if plan.uses_backup => outln!(
            "  The backup is newer: it ends at {end}, and server {0} at zxid {1}. Server {0} starts with the backup's data.",
            founder.id,
            founder.last_zxid
        ),
        Some(Backup { end, .. }) => outln!("  The backup is not newer, and is not used: it ends at {end}."),
        None => {}
    }
    others().for_each(|(other, _)| outln!("  Server {} sets its data aside, and can then be added again.", other.id));
    lost.iter().for_each(|id| outln!("  Server {id} must never start on its old data again."));
    outln!("What is lost");
    let time = summary.last_transactions.last().map_or(String::new(), |last| format!(" ({})", last.time));
    let used = backup.filter(|_| plan.uses_backup);
    let end = used.map_or_else(|| format!("zxid {}{time}", founder.last_zxid), |it| it.end.clone());
    match plan.may_lose_writes {
        true => outln!("  Every write after {end}. Some of them may have been acknowledged to clients."),
        false => outln!("  No acknowledged write is lost, because every quorum included a survivor."),
    }
    if used.is_some() {
        return outln!("  All sessions, with their ephemeral znodes.");
    }
    outln!("  All {} sessions, with their {} ephemeral znodes.", summary.sessions, summary.ephemerals);
    // List the transactions that another survivor has and the founder lacks. A summary holds only a server's last
    // transactions, so the comparison starts at the oldest one in the founder's summary.
    let kept: BTreeSet<i64> = summary.last_transactions.iter().map(|txn| txn.zxid.0).collect();
    let known_from = kept.first().copied().unwrap_or(founder.last_zxid.0);
    for (other, theirs) in others() {
        for txn in theirs.last_transactions.iter().filter(|txn| txn.zxid.0 > known_from && !kept.contains(&txn.zxid.0))
        {
            outln!("  Only on server {}: {txn}", other.id);
        }
    }
}

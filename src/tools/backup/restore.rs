//! `ringkeeper backup restore`: replaces all data of an ensemble with a backup, or restores one subtree.
//!
//! The backup is loaded and checked before anything is sent to a server.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use ringkeeper_client::{Options, at_once};
use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::upwards;
use ringkeeper_machines::replica::RestoreLimits;
use ringkeeper_remote::answers::Limits;
use ringkeeper_remote::codes::Code;
use ringkeeper_remote::http::{self, Transfer};
use ringkeeper_wire::base::{Zxid, path};

use super::contents::Contents;
use super::members::{Member, MemberArgs, Members, Product};
use super::open::Backup;
use super::progress::Meter;
use super::{is_stdio, prepare, print_stderr, print_stdout};
use crate::error::{CommandError, Outcome};
use crate::history::{RestoreFlags, restore_subtree};
use crate::operate::records::utc;
use crate::operate::{confirm, with_progress};
use crate::text::plural;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct RestoreArgs {
    /// A file or directory from `backup save`, or - for standard input
    backup: PathBuf,

    /// For a directory: the state at this time (RFC 3339, "2h ago") or zxid [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Moment::parse(text, ringkeeper_sys::clock::now().wall))]
    at: Option<Moment>,

    /// Restore only this subtree into the running ensemble, after a preview
    #[arg(long, value_name = "ZNODE")]
    path: Option<String>,

    /// With --path: only create missing znodes; never change or delete any
    #[arg(long, requires = "path")]
    only_missing: bool,

    /// Restore offline, for a member of a new ensemble: an empty data directory, or a zoo.cfg that names one
    #[arg(long, value_name = "DIR", conflicts_with = "path")]
    data_dir: Option<PathBuf>,

    /// Do not wait until the clients have given up their locks. Safe only if you have stopped them
    #[arg(long, conflicts_with_all = ["path", "data_dir"])]
    now: bool,

    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,

    /// Show what would change, and change nothing
    #[arg(short = 'n', long)]
    dry_run: bool,

    /// Accept a digest mismatch, which is normal in snapshots that Apache took during writes
    #[arg(long)]
    ignore_digest: bool,

    #[command(flatten)]
    members: MemberArgs,
}

pub(super) fn run(args: &RestoreArgs) -> Outcome {
    if let Some(config_or_dir) = &args.data_dir {
        return prepare::run(config_or_dir, || load(args), args.dry_run).map_err(unchanged);
    }
    let mut members = Members::new(&args.members)?;
    if let Some(path) = &args.path {
        return subtree(args, path, &members);
    }
    if !members.ensemble.options.chroot.is_empty() {
        return Err(unchanged("--server has a chroot, but a restore replaces all data")
            .hint("give --path to restore a subtree"));
    }
    let contents = load(args).map_err(unchanged)?;
    let (bytes, (mut leader, mut reachable)) = (contents.bytes(), leader(&mut members).map_err(unchanged)?);
    members.check_server(&leader).map_err(unchanged)?;
    print_stderr(&describe_effect(&contents, &leader));
    if leader.facts.end_wait.holders > 0 && !args.now {
        let wait = leader.facts.end_wait;
        print_stderr(&format!(
            "The restore first disconnects {} with ephemeral znodes, and waits until the clients must have given up \
             their locks: {}.",
            plural(wait.holders, "session"),
            wait.duration_text()
        ));
    }
    let identity = leader.ensemble().identity;
    // The backup is ahead of this ensemble, or may come from another one. The leader may then take the new epoch from
    // its clock, to get above all zxids that were used before. Such zxids are very large, so warn.
    if contents.zxid > leader.zxid() || identity.is_none() || identity != contents.ensemble.identity {
        prepare::warn_of_epoch(&contents);
    }
    check_fit(&contents, bytes, &reachable).map_err(unchanged)?;
    // Count the members that reported no limits. A standalone server lists no members, but counts as one.
    if let unchecked_count @ 1.. = leader
        .facts
        .members
        .len()
        .max(1)
        .saturating_sub(reachable.iter().filter(|it| it.facts.limits.is_some()).count())
    {
        print_stderr(&format!("The memory and disk of {} could not be checked.", plural(unchecked_count, "member")));
    }
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        confirm(is_stdio(&args.backup))?;
        // The user may have taken a long time to confirm, so find the leader again.
        let shown = leader;
        (leader, reachable) = self::leader(&mut members).map_err(unchanged)?;
        if shown.facts.ensemble != leader.facts.ensemble {
            return Err(unchanged(format!("{leader} belongs to another ensemble than {shown} did")));
        }
    }
    free_disk_space(bytes, &members, &reachable).map_err(unchanged)?;
    let zxid = upload(&contents, bytes, args.now, &members, &leader)?;
    print_stdout(&format!("Restored {contents}. The data has zxid {zxid} now."));
    Ok(())
}

/// Errors: a member has too little memory or disk for the backup.
fn check_fit(contents: &Contents, bytes: u64, reachable: &[Member]) -> Result<(), String> {
    reachable.iter().try_for_each(|member| {
        let Some(Limits { tree_bytes, indexes, disk_bytes }) = member.facts.limits else { return Ok(()) };
        let limits = RestoreLimits { tree_bytes, indexes, disk_bytes };
        limits
            .check_memory(contents.tree.weight(indexes))
            .and(limits.check_disk(bytes))
            .map_err(|why| format!("{member}: {why}"))
    })
}

/// Asks all members to delete old files now, until the backup fits on their disks. After the restore, each follower
/// downloads the new data from the leader. If it had to free space then, it could take so long that the leader loses
/// its quorum.
fn free_disk_space(bytes: u64, members: &Members, reachable: &[Member]) -> Result<(), String> {
    let (options, target) = (
        Options { connect_timeout: members.idle_timeout, ..members.ensemble.options.clone() },
        format!("/backup/room?bytes={bytes}"),
    );
    let reachable = Vec::from_iter(reachable.iter().filter(|it| it.is_serving() && it.facts.limits.is_some()));
    let ask = |member: &&Member| {
        http::request_logged_in(&options, &member.address, "POST", &target).map(drop).map_err(|why| why.to_string())
    };
    with_progress("the members are freeing disk space", || at_once(&reachable, ask))
}

/// Implements `--path`: resets the subtree `top` to its state in the backup, with ordinary client writes.
fn subtree(args: &RestoreArgs, top: &str, members: &Members) -> Outcome {
    let top = top.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(top);
    if !path::is_valid(top) {
        return Err(format!("--path `{top}` is not the path of a znode, such as /app").into());
    }
    let (top, contents) = (members.ensemble.options.server_path(top), load(args).map_err(unchanged)?);
    // A path that is not in the backup is usually a typo. Restoring it would delete the current subtree.
    if contents.tree.get(&top).is_none() {
        return Err(unchanged(format!("the backup has no znode {top} at {}", contents.zxid_and_time())));
    }
    print_stderr(&format!("Source: {top} in the backup of {}, at {}.", contents.ensemble, contents.zxid_and_time()));
    let mut znodes = contents.subtree(&top, None);
    // Add the ancestors, without their other children, in case they have been deleted too.
    znodes.extend(upwards(&top).skip(1).flat_map(|ancestor| contents.subtree(ancestor, Some(0))));
    drop(contents);
    let flags = RestoreFlags { yes: args.yes, dry_run: args.dry_run, only_missing: args.only_missing };
    restore_subtree(&members.ensemble, args.members.server_is_named, &top, znodes, flags)
}

fn unchanged(why: impl Into<CommandError>) -> CommandError {
    why.into().about("nothing was changed")
}

fn load(args: &RestoreArgs) -> Outcome<Contents> {
    Backup::open(&args.backup).state_to_restore(args.at, args.ignore_digest)
}

fn leader(members: &mut Members) -> Outcome<(Member, Vec<Member>)> {
    let (leader, reachable) = members.leader()?;
    match reachable.iter().find(|member| member.is_serving() && member.product == Product::Apache) {
        Some(member) => Err(format!(
            "{member} runs Apache ZooKeeper, which cannot take part in a restore; --path works with any server"
        )
        .into()),
        None => Ok((leader, reachable)),
    }
}

fn describe_effect(contents: &Contents, leader: &Member) -> String {
    let sessions =
        leader.facts.sessions.map_or_else(|| "All sessions".to_owned(), |count| format!("All sessions ({count})"));
    let warning = if contents.ensemble.differs_from(&leader.ensemble()) {
        "warning: the backup is from another ensemble\n"
    } else {
        ""
    };
    let written = contents.last_write().map(|time| format!(", last written at {}", utc(time))).unwrap_or_default();
    format!(
        "This replaces all data of {}{leader}.\n  now:    {} at zxid {}, in {}\n  backup: {contents}{written}, from {}\n{warning}\
         {sessions} end, and all ephemeral znodes with them.",
        if leader.facts.id.is_some() { "the ensemble of " } else { "" },
        plural(leader.facts.znodes, "znode"),
        leader.zxid(),
        leader.ensemble(),
        contents.ensemble,
    )
}

/// Sends the backup to the leader, and returns the zxid of the restored state. An error says whether the data is
/// certainly unchanged (`refused`), or may have been replaced (`outcome_unknown`).
fn upload(contents: &Contents, bytes: u64, is_now: bool, members: &Members, leader: &Member) -> Outcome<Zxid> {
    let refused = |why: String| unchanged(format!("{leader}: {why}"));
    let target = format!("{}/restore{}", leader.facts.commands, if is_now { "?now=true" } else { "" });
    // The leader is silent while it waits for sessions to expire.
    let wait = leader.facts.end_wait;
    let patience = members.idle_timeout + if wait.holders > 0 && !is_now { wait.limit() } else { Duration::ZERO };
    let transfer = Transfer::post(&members.ensemble.options, &leader.address, &target, bytes, patience);
    let mut transfer = transfer.map_err(|why| refused(why.to_string()))?;
    let head = transfer.head().map_err(|why| refused(why.to_string()))?;
    // The leader sends `100 Continue` if it accepts the upload.
    if head.status != 100 {
        return Err(refused(transfer.refusal(&head)));
    }
    let mut meter = Meter::new("sending".to_owned(), Some(bytes));
    let sent = contents.write(|piece| transfer.write_all(piece).map(|()| meter.add(piece.len())));
    if let Some(why) = sent.as_ref().err().filter(|why| why.kind() == io::ErrorKind::TimedOut) {
        return Err(refused(why.to_string()));
    }
    let outcome_unknown = |why: String| {
        CommandError::new("RK7015", why)
            .about(leader)
            .hint("the result is unknown: all members have either the old data or the backup")
    };
    // Read the response even if sending failed: the leader may have closed the upload with an error message.
    match (with_progress(&format!("{leader} is restoring"), || transfer.head()), sent) {
        (Ok(head), _) if head.status == 200 => transfer.json()["last_zxid"]
            .as_i64()
            .map(Zxid)
            .ok_or_else(|| outcome_unknown("its answer is incomplete".to_owned())),
        (Ok(head), _) => Err(match transfer.refusal(&head) {
            why if head.code(&why) == Code::NotRestored => CommandError::from(why).about(leader),
            why if head.status < 500 => refused(why),
            why => outcome_unknown(why),
        }),
        // The upload was incomplete, so the leader cannot have restored it.
        (Err(_), Err(why)) => Err(refused(why.to_string())),
        (Err(why), Ok(())) => Err(outcome_unknown(why.to_string())),
    }
}

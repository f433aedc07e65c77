//! `ringkeeper purge`: deletes the old snapshots and segments of a stopped server. It works on a full disk. It is
//! also the only code that deletes data that is set aside.

use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_config::{Config, Request};
use ringkeeper_machines::replica::{BootMedia, Inventory, rebuild, verify_journal};
use ringkeeper_server::{DataDirs, LockError, SetAside};
use ringkeeper_state::snapshot;
use ringkeeper_sys::output;
use ringkeeper_wire::base::Zxid;

use super::disk::{Disk, Format};
use super::{confirm, with_path, with_progress};
use crate::error::{Explain, Outcome};
use crate::service::ServerFiles;
use crate::text::size;

#[derive(Clone, Debug, Args)]
pub struct PurgeArgs {
    /// A zoo.cfg, or a data directory. Its server must be stopped, except for --set-aside.
    path: PathBuf,

    /// Directory of the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    data_log_dir: Option<PathBuf>,

    /// Number of complete snapshots to keep, with the journal after them; at least 2 on a member [default:
    /// autopurge.snapRetainCount, or 3].
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,

    /// Also delete all data that is set aside: replaced.*, before-recovery.* and *.damaged. While the server runs,
    /// delete only that data.
    #[arg(long)]
    set_aside: bool,

    /// Do not ask before --set-aside deletes writes that may exist nowhere else.
    #[arg(short, long)]
    yes: bool,

    /// Only list what would be deleted.
    #[arg(long)]
    dry_run: bool,
}

/// Prints each file that it deletes.
///
/// Errors: the server runs, its data cannot be read, or a file cannot be deleted.
pub fn purge(args: &PurgeArgs) -> Outcome {
    run(args).or_code("RK2114")
}

fn run(args: &PurgeArgs) -> Outcome {
    let (disk, retain_count) = if args.path.is_dir() {
        (Disk::find(&args.path, args.data_log_dir.as_ref().unwrap_or(&args.path))?, 3)
    } else {
        let journal = Config::inspect(&Request::file(&args.path)).map_err(|error| error.to_string())?.journal;
        let log_dir = args.data_log_dir.as_ref().unwrap_or(&journal.data_log_dir);
        (Disk::find(&journal.data_dir, log_dir)?, journal.snapshots.retain_count as u32)
    };
    if disk.format == Format::Apache {
        return Err(with_path(&disk.data_dir)("these are Apache's files; purge them with Apache's zkCleanup.sh").into());
    }
    if disk.files()?.is_empty() {
        return Err(with_path(&disk.data_dir)("there is no snapshot and no journal here").into());
    }
    let dirs = disk.dirs();
    let unreadable = |what: String| format!("nothing is deleted, because the data cannot be read: {what}");
    // Check this before locking, because locking would create a missing directory.
    fs::read_dir(dirs.journal_folder()).map_err(with_path(dirs.journal_folder())).map_err(unreadable)?;
    let _lock = match dirs.lock() {
        Ok(lock) => lock,
        // A running server never reads the data that it has set aside. A replacement that is under way keeps its copy.
        Err(LockError::Taken { .. }) if args.set_aside && args.keep.is_none() => {
            let (in_use, unused): (Vec<_>, _) = SetAside::list(&dirs).into_iter().partition(|it| it.is_in_use(&dirs));
            remove(&confirmed_paths(unused, &dirs, args)?, args.dry_run, "no old data is set aside")?;
            for SetAside { name, .. } in in_use {
                print_line(&format!("Keeping {name}, because the server has not replaced those files yet."));
            }
            print_line("The server is running, so its snapshots and its journal stay.");
            return Ok(());
        }
        Err(LockError::Taken { directory, pid }) => {
            return Err(format!(
                "nothing is deleted: a server{} is running on the data directory {}. Stop it first, or let it purge by \
                 itself: set autopurge.purgeInterval and send SIGHUP",
                pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default(),
                directory.display()
            )
            .into());
        }
        Err(error) => return Err(error.to_string().into()),
    };
    // If root has just created the lock files, the server's user must own them.
    ServerFiles::at([dirs.snapshot_folder(), dirs.journal_folder()].map(|it| it.join("lock"))).give_to_server()?;
    let keep = args.keep.unwrap_or(retain_count) as usize;
    // Only the member of an ensemble has an accepted epoch.
    let accepted_epoch =
        ringkeeper_server::read_epochs(dirs.snapshot_folder()).map_err(|it| unreadable(it.to_string()))?.accepted;
    if accepted_epoch.is_some() && keep < 2 {
        return Err(
            "a member must keep at least two snapshots, because the newest may contain uncommitted transactions".into(),
        );
    }
    let mut to_remove = with_progress("reading", || unneeded_files(&dirs, keep)).map_err(unreadable)?;
    // The files that remain may be a fresh copy. They must be on the disk before the older ones are gone.
    dirs.sync().map_err(|error| format!("nothing is deleted, because the data cannot be synced: {error}"))?;
    if args.set_aside {
        to_remove.extend(confirmed_paths(SetAside::list(&dirs), &dirs, args)?);
    }
    // When a member gets a snapshot from the leader, it keeps its earlier files for history queries. The server does
    // not need them to start, so they are always deleted.
    to_remove.extend(dirs.history_files().earlier_folders());
    remove(&to_remove, args.dry_run, &format!("the newest {keep} snapshots need all of these files"))?;
    for place in SetAside::list(&dirs).into_iter().filter(|_| !args.set_aside).flat_map(|it| it.describe().places) {
        print_line(&format!("Keeping {place}, which is set aside. --set-aside deletes it."));
    }
    Ok(())
}

/// Returns the paths of `all`, once the user has agreed to lose the writes that may exist only there.
fn confirmed_paths(all: Vec<SetAside>, dirs: &DataDirs, args: &PurgeArgs) -> Outcome<Vec<PathBuf>> {
    let paths = Vec::from_iter(all.iter().flat_map(|it| it.paths.clone()));
    // A member sets damaged files aside only when it copies the same history from the leader. They are no directories.
    let is_last_copy = |it: &SetAside| it.paths.iter().any(|path| path.is_dir()) && !it.is_in_use(dirs);
    let last_copies = Vec::from_iter(all.into_iter().filter(is_last_copy).map(SetAside::describe));
    if !last_copies.is_empty() && !args.yes {
        let _ = writeln!(io::stderr(), "This data may have acknowledged writes that exist nowhere else:");
        for data in last_copies {
            let _ = writeln!(io::stderr(), "  {} ({})", data.places.join(" and "), size(data.bytes as i64));
        }
        let _ = writeln!(io::stderr(), "To look at them, or to get them back: `ringkeeper help RK2008`");
        if !args.dry_run {
            confirm(false)?;
        }
    }
    Ok(paths)
}

/// `why_none` explains an empty list.
fn remove(paths: &[PathBuf], is_dry_run: bool, why_none: &str) -> Result<(), String> {
    for path in paths {
        if !is_dry_run {
            SetAside::remove(path).map_err(with_path(path))?;
        }
        print_line(&format!("{} file: {}", if is_dry_run { "Would remove" } else { "Removing" }, path.display()));
    }
    if paths.is_empty() {
        print_line(&format!("Nothing to remove: {why_none}."));
    }
    Ok(())
}

/// Standard output may be a file on the full disk, and that must not fail the purge.
fn print_line(line: &str) {
    drop(writeln!(output::Stream, "{line}"));
}

/// Lists the files that are not needed to start from any of the newest `keep` intact snapshots. It first loads the data
/// as a starting server would, and fails if that does not work.
///
/// Snapshots come before segments in the list, each oldest first. So an interrupted purge never leaves a snapshot whose
/// journal is gone.
fn unneeded_files(dirs: &DataDirs, keep: usize) -> Result<Vec<PathBuf>, String> {
    let inventory = Inventory::take(dirs).map_err(|error| error.to_string())?;
    // `None` replays the whole journal. The 1 is a dummy identity, used only if there is no journal.
    let rebuilt =
        rebuild(dirs, &inventory, ringkeeper_convert::tree_rules(), None, 1, |_, _| {}).map_err(|it| it.to_string())?;
    // The progress files record how far the journal once reached. Fail if it now ends earlier.
    let progress_files = dirs.progress_files().map_err(|error| error.to_string())?;
    verify_journal(dirs, &progress_files, &inventory, &rebuilt.position).map_err(|error| error.to_string())?;
    let mut intact: Vec<Zxid> = Vec::new();
    // `rebuild` has already found the snapshots after the loaded one unusable.
    for zxid in inventory.snapshots.iter().rev().filter(|zxid| Some(**zxid) <= rebuilt.snapshot) {
        if intact.len() < keep && is_intact(&dirs.snapshot_path(*zxid), *zxid)? {
            intact.push(*zxid);
        }
    }
    let Some(&oldest) = intact.last() else { return Ok(Vec::new()) };
    let snapshots = inventory.snapshots.iter().filter(|zxid| **zxid < oldest).map(|zxid| dirs.snapshot_path(*zxid));
    // Like the server's own purge, delete only closed segments that end before the oldest snapshot that is kept.
    let closed = rebuilt.position.segments.split_last().map_or(&[][..], |(_, closed)| closed);
    let segments = closed.iter().take_while(|segment| segment.last_zxid < oldest);
    Ok(snapshots.chain(segments.map(|segment| dirs.segment_path(segment.id))).collect())
}

fn is_intact(file: &Path, zxid: Zxid) -> Result<bool, String> {
    match snapshot::check_named(BufReader::new(File::open(file).map_err(with_path(file))?), zxid) {
        Ok(()) => Ok(true),
        Err(snapshot::SnapshotError::Bad { .. }) => Ok(false),
        Err(error) => Err(with_path(file)(error)),
    }
}

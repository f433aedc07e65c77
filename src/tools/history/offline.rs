//! Reads the history directly from a data directory (`--data-dir`). Nothing is written, and ACLs are not checked.
//!
//! If the user names a zoo.cfg, its history limits and `ringkeeper.historyForget` apply.
//! If the user names the directory itself, everything on disk is shown.

use std::path::Path;
use std::time::{Duration, Instant};

use ringkeeper_config::history_files::HistoryFiles;
use ringkeeper_config::{Config, Request};
use ringkeeper_history::answers::{Changes, Past};
use ringkeeper_history::caveats::Caveat;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::{Bounds, Error, Files, Query, Source, Start, committed};
use ringkeeper_server::DataDirs;
use ringkeeper_state::journal::Reach;
use ringkeeper_sys::{clock, layout};
use ringkeeper_wire::base::path;

use crate::error::{CommandError, Outcome};

/// How long to wait for a running member to record on disk that its last transactions are committed.
const COMMIT_RECORD_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn changes(config_or_dir: &Path, query: &Query) -> Outcome<Changes> {
    let (mut changes, warning) = run_query(config_or_dir, &query.path, |source| source.changes(query, None))?;
    changes.known.caveats.extend(warning.map(Caveat::other));
    Ok(changes)
}

/// Returns the subtree `top` as it was at the moment `at`. `depth`: 0 is the znode alone, `None` its whole subtree.
pub(crate) fn past(config_or_dir: &Path, top: &str, at: Moment, depth: Option<u32>) -> Outcome<Past> {
    let (mut past, warning) = run_query(config_or_dir, top, |source| source.past(top, at, depth, None))?;
    past.known.caveats.extend(warning.map(Caveat::other));
    Ok(past)
}

/// Runs `query`. Also returns a warning if it is uncertain which transactions are committed.
fn run_query<T>(
    config_or_dir: &Path,
    top: &str,
    query: impl FnOnce(&Source<'_>) -> Result<T, Error>,
) -> Outcome<(T, Option<String>)> {
    let unreadable = |what: &dyn ToString| CommandError::new("RK2132", what.to_string()).about(config_or_dir.display());
    if !path::is_valid(top) {
        return Err(CommandError::new("RK2131", format!("{top:?} is not a valid path")));
    }
    let (data_dir, log_dir, bounds) = match config_or_dir.metadata().map_err(|error| unreadable(&error))?.is_dir() {
        true => (config_or_dir.to_owned(), config_or_dir.to_owned(), Bounds::NONE),
        false => {
            let config = Config::inspect(&Request::file(config_or_dir)).map_err(|error| error.to_string())?;
            let bounds = config.history.clone();
            (config.journal.data_dir, config.journal.data_log_dir, bounds)
        }
    };
    // Reject a swapped dataDir and dataLogDir, and a path to the `ringkeeper` or `version-2` subdirectory.
    layout::check_roles(&data_dir, &log_dir)?;
    layout::refuse_inner_folder(&data_dir, "dataDir")?;
    let (dirs, files) = (DataDirs::new(&data_dir, &log_dir), HistoryFiles::new(&data_dir, &log_dir));
    // `reach` describes the journal on disk: its identity, first segment (`floor`) and last zxid (`through`).
    let found = (&files as &dyn Files).reach()?;
    let Some(mut reach) = found.filter(|_| layout::Contents::of(dirs.journal_folder()).journal) else {
        return Err(unreadable(&why_no_history(&data_dir)));
    };
    // The server also records in its progress files how far its journal has reached. Extend the range to that
    // zxid. If the journal has lost its end, the query then reports damage, instead of silently showing less.
    let progress_files = dirs.progress_files().map_err(|error| unreadable(&error))?;
    let recorded_zxids = progress_files
        .iter()
        .filter(|progress| progress.segment >= reach.floor)
        .filter_map(|progress| progress.through);
    reach.through = recorded_zxids.fold(reach.through, Ord::max);
    let (reach, warning) = committed_part(&dirs, &files, reach);
    match query(&Source::new(&files, reach, &bounds, clock::now().wall)) {
        Ok(answer) => Ok((answer, warning)),
        Err(error @ (Error::Off | Error::TooOld { why: Start::Age | Start::Bytes, .. })) => {
            let config = config_or_dir.display();
            Err(CommandError::from(error)
                .after(format!("name the data directory itself to read all that it has; with {config}, ")))
        }
        Err(error) => Err(error.into()),
    }
}

fn why_no_history(data_dir: &Path) -> &'static str {
    let (ringkeeper_files, apache_files) =
        (layout::Contents::of(&data_dir.join(layout::OURS)), layout::Contents::of(&data_dir.join(layout::APACHE)));
    match (ringkeeper_files.is_empty(), apache_files.is_empty()) {
        (true, false) => "these are Apache's files: list their changes with `ringkeeper inspect --transactions`",
        (true, true) => "there is no snapshot and no journal here",
        (false, _) => "there is no journal here: if it is in a dataLogDir, name the server's zoo.cfg",
    }
}

/// Cuts `durable`, the range of the journal on disk, down to the committed transactions.
///
/// On a standalone server, everything on disk is committed. A member's journal may end with proposals that were never
/// committed. So a member records its last committed zxid in a file, which `committed::part_of` reads. A warning is
/// returned if that file is missing, or is behind the journal.
fn committed_part(dirs: &DataDirs, files: &HistoryFiles, durable: Reach) -> (Reach, Option<String>) {
    // A directory without epoch files belongs to a standalone server. The exceptions are the directories in which
    // a server or `recover` has set old data aside. They have no epoch files even if a member wrote them.
    let is_aside = |name: &str| name.starts_with("replaced.") || name.starts_with("before-recovery.");
    let is_replaced = dirs.snapshot_folder().iter().any(|name| is_aside(&name.to_string_lossy()));
    if !is_replaced && !layout::Contents::of(dirs.snapshot_folder()).epochs {
        return (durable, None);
    }
    let is_running = || {
        let folder = std::fs::File::open(dirs.snapshot_folder());
        folder.is_ok_and(|folder| matches!(folder.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock)))
    };
    let (began, read_committed) = (Instant::now(), || committed::part_of(files, durable, None));
    while read_committed() != Some(durable) && began.elapsed() < COMMIT_RECORD_TIMEOUT && is_running() {
        std::thread::sleep(Duration::from_millis(50));
    }
    match read_committed() {
        Some(committed_range) if committed_range == durable => (committed_range, None),
        Some(committed_range) => {
            let warning = format!(
                "The journal has transactions after zxid {}, but this member has not recorded them as committed. \
                 The history leaves them out. `ringkeeper inspect --transactions` lists them.",
                committed_range.through
            );
            (committed_range, Some(warning))
        }
        None => (
            durable,
            Some(
                "This directory does not say what was committed: its last changes may have been only proposals.".into(),
            ),
        ),
    }
}

//! Decides whether a server may start on its directories, before anything in them is created or changed.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringkeeper_config::Config;
use ringkeeper_convert::{Beside, Volume, Warning};
use ringkeeper_sys::layout::{self, Contents, HOW_TO_MOVE, LayoutError};

use crate::disk::files::DataDirs;
use crate::disk::identity::{self, IdentityError};
use crate::disk::loss_monitor;
use crate::housekeeping::Housekeeping;

const JOIN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Why a server cannot start on its data.
#[derive(Debug)]
pub struct DataError {
    /// Names the file, and says what to do.
    pub message: String,
    /// `None` if the manual has no code for this very cause.
    pub code: Option<&'static str>,
}

impl DataError {
    fn new(code: &'static str, message: String) -> DataError {
        DataError { message, code: Some(code) }
    }
}

impl From<String> for DataError {
    fn from(message: String) -> DataError {
        DataError { message, code: None }
    }
}

impl From<LayoutError> for DataError {
    fn from(error: LayoutError) -> DataError {
        DataError::new(error.code(), error.to_string())
    }
}

impl From<IdentityError> for DataError {
    fn from(error: IdentityError) -> DataError {
        DataError { message: error.to_string(), code: error.code() }
    }
}

/// The state of the directories of a server that may start.
#[derive(Clone)]
pub(super) struct DirectoryState {
    data_dir: PathBuf,
    log_dir: PathBuf,
    /// How Apache ZooKeeper's files relate to ringkeeper's.
    apache: Beside,
    /// A snapshot exists. If a progress file names a segment, journal files exist too.
    has_data: bool,
    /// Flag files left by an earlier process whose data vanished (`disk/loss_monitor.rs`).
    loss_flags: Vec<PathBuf>,
}

/// Checks whether a server would start on its directories.
pub fn check_directories(config: &Config) -> Result<(), DataError> {
    DirectoryState::in_directories(config)?;
    // A real start checks more by reading the data, which the user who runs `check-config` may not be allowed to do.
    let dirs = DataDirs::new(&config.journal.data_dir, &config.journal.data_log_dir);
    let (Ok(progress_files), Ok(segments), None) = (dirs.progress_files(), dirs.segments(), &config.ensemble) else {
        return Ok(());
    };
    // The progress files name the last segment written. It must exist on a standalone server, which cannot fetch lost
    // data from a leader.
    match progress_files.iter().find(|progress| Some(&progress.segment) > segments.last()) {
        Some(progress) => Err(DataError::new(
            "RK2002",
            format!(
                "the journal is missing or incomplete: {} has no {}",
                dirs.journal_folder().display(),
                progress.segment.file_name()
            ),
        )),
        None => identity::read_for_standalone(&dirs).map(drop).map_err(DataError::from),
    }
}

impl DirectoryState {
    pub(super) fn in_directories(config: &Config) -> Result<DirectoryState, DataError> {
        let (data_dir, log_dir) = (&config.journal.data_dir, &config.journal.data_log_dir);
        let dirs = DataDirs::new(data_dir, log_dir);
        layout::check_roles(data_dir, log_dir)?;
        layout::check_depth(data_dir, log_dir)?;
        refuse_journal_left_behind(&dirs)?;
        let found = DirectoryState {
            data_dir: data_dir.clone(),
            log_dir: log_dir.clone(),
            apache: Volume::of(data_dir, log_dir)
                .judge(&dirs)
                .map_err(|it| DataError::new(it.code(), it.to_string()))?,
            has_data: Contents::of(dirs.snapshot_folder()).snapshots
                && (Contents::of(dirs.journal_folder()).journal || matches!(dirs.segment_in_progress_file(), Ok(None))),
            loss_flags: loss_monitor::loss_flags(&dirs),
        };
        let is_standalone = config.ensemble.is_none();
        match (found.apache, found.loss_flags.first()) {
            (Beside::Alone(_), _) if is_standalone => Err(DataError::new(
                "RK1603",
                format!(
                    "the data in {0} is Apache ZooKeeper's, and must be converted first: run `ringkeeper import {0} \
                 --apache-log-dir {1} --data-dir {0} --data-log-dir {1}`",
                    data_dir.display(),
                    log_dir.display()
                ),
            )),
            (Beside::Nothing, _)
                if is_standalone
                    && Contents::of(dirs.snapshot_folder()).is_empty()
                    && !is_unreadable(&dirs)
                    && let Some(remedy) = Volume::of(data_dir, log_dir).how_to_start_empty() =>
            {
                Err(DataError::new(
                    "RK1603",
                    format!(
                        "this server has taken over Apache ZooKeeper's data, but {} is missing or empty. Put it back. To \
                         start with an empty tree instead, {remedy}",
                        dirs.snapshot_folder().display()
                    ),
                ))
            }
            // A standalone server cannot fetch vanished data from a leader, so it must not start. An unreadable
            // directory proves no loss: the user who runs `check-config` may just lack permission.
            (_, Some(mark)) if is_standalone && !found.has_data && !is_unreadable(&dirs) => Err(DataError::new(
                "RK2013",
                format!(
                    "data vanished under a running server, and is still missing. Put it back, or restore a backup. \
                 To go on without it, delete {}",
                    mark.display()
                ),
            )),
            _ => Ok(found),
        }
    }

    /// Whether this server has had data before, even if it has none of its own now.
    pub(super) fn had_data_before(&self) -> bool {
        matches!(self.apache, Beside::Alone(_)) || !self.loss_flags.is_empty()
    }

    /// Logs the findings, and takes the directories from Apache. They must be locked.
    pub(super) fn record(&self, housekeeping: &Housekeeping) {
        if matches!(self.apache, Beside::Alone(_)) {
            tracing::warn!(
                code = "RK1602",
                "the data here is Apache ZooKeeper's: this member does not vote, and waits for a leader to send it the \
                 data. If no leader is left, stop this member, move the directory `ringkeeper` away, and run \
                 `ringkeeper import`"
            );
        }
        self.claim(self.apache);
        self.claim_after_joining(housekeeping);
        let dirs = DataDirs::new(&self.data_dir, &self.log_dir);
        Volume::of(&self.data_dir, &self.log_dir).watch_adopted(&dirs).into_iter().for_each(log_warning);
        for flag in &self.loss_flags {
            let what = match self.has_data {
                true => "there is data again. If it is from a copy, the writes since the copy are not in it",
                false => "this member does not vote until a leader has sent it the data",
            };
            tracing::warn!(code = "RK2013", mark = %flag.display(), "data disappeared during an earlier run; {what}");
            if self.has_data {
                // If it stays, the next start warns again.
                let _ = std::fs::remove_file(flag);
            }
        }
    }

    /// If this member has only Apache's files, claims the directories as soon as a leader has sent it the data. The next
    /// start does that too.
    fn claim_after_joining(&self, housekeeping: &Housekeeping) {
        let Beside::Alone(zxid) = self.apache else { return };
        let (state, epoch_at_start) = (self.clone(), current_epoch(&self.data_dir));
        housekeeping.repeat(JOIN_CHECK_INTERVAL, move || {
            // A member stores its leader's epoch once it has that leader's data on disk.
            if current_epoch(&state.data_dir) <= epoch_at_start {
                return ControlFlow::Continue(());
            }
            state.claim(Beside::Older(zxid));
            ControlFlow::Break(())
        });
    }

    fn claim(&self, found: Beside) {
        let volume = Volume::of(&self.data_dir, &self.log_dir);
        volume.claim(found, &mut |line| tracing::info!("{line}")).into_iter().for_each(log_warning);
    }
}

fn current_epoch(data_dir: &Path) -> u32 {
    let text = std::fs::read_to_string(data_dir.join(layout::OURS).join("currentEpoch"));
    text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

fn log_warning(Warning { code, text }: Warning) {
    tracing::warn!(code, "{text}");
}

fn is_unreadable(dirs: &DataDirs) -> bool {
    dirs.snapshot_folder().read_dir().is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

/// Errors: `dataLogDir` was dropped or changed, and the journal is still where it was.
fn refuse_journal_left_behind(dirs: &DataDirs) -> Result<(), DataError> {
    let named = dirs.segment_in_progress_file().ok().flatten();
    match named.as_ref().and_then(|segment| segment.parent()) {
        Some(former) if Contents::of(former).journal && !Contents::of(dirs.journal_folder()).journal => {
            Err(DataError::new(
                "RK2010",
                format!(
                    "the journal is in {0}, and not in {1}: set dataLogDir to the directory above {0}, or move the files {0}/journal.* \
             to {1}/ (create it). {HOW_TO_MOVE}",
                    former.display(),
                    dirs.journal_folder().display()
                ),
            ))
        }
        _ => Ok(()),
    }
}

//! Decides whether a server may start on its directories, before anything in them is created or changed.

use std::path::PathBuf;

use ringkeeper_config::Config;
use ringkeeper_convert::beside::{self, Beside};
use ringkeeper_sys::layout::{self, Contents, HOW_TO_MOVE, LayoutError};
use ringkeeper_wire::base::Zxid;

use crate::disk::advice::error_with_advice;
use crate::disk::files::DataDirs;
use crate::disk::identity::{self, IdentityError};
use crate::disk::loss_monitor;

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
pub(super) struct DirectoryState {
    data_dir: PathBuf,
    /// Whether Apache ZooKeeper's files are here, and if so whether alone, or older or newer than ringkeeper's.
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
            apache: beside::compare_histories(data_dir, log_dir, Some(&dirs)),
            has_data: Contents::of(dirs.snapshot_folder()).snapshots
                && (Contents::of(dirs.journal_folder()).journal || matches!(dirs.segment_in_progress_file(), Ok(None))),
            loss_flags: loss_monitor::loss_flags(&dirs),
        };
        let is_standalone = config.ensemble.is_none();
        match (found.apache, found.loss_flags.first()) {
            (Beside::Newer(zxid), _) => Err(DataError::new(beside::NEWER_CODE, beside::newer_text(data_dir, zxid))),
            (Beside::Alone(_), _) if is_standalone => Err(DataError::new(
                "RK1603",
                format!(
                    "the data in {0} is Apache ZooKeeper's, and must be converted first: run `ringkeeper import {0} \
                 --apache-log-dir {1} --data-dir {0} --data-log-dir {1}`",
                    data_dir.display(),
                    log_dir.display()
                ),
            )),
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

    /// Logs the findings, and records on disk that Apache's files are leftovers. The directories must be locked.
    pub(super) fn record(&self) {
        match self.apache {
            Beside::Alone(zxid) => {
                tracing::warn!(
                    code = "RK1602",
                    "the data here is Apache ZooKeeper's: this member does not vote, and waits for a leader to send it the \
                     data. If no leader is left, stop this member, move the directory `ringkeeper` away, and run \
                     `ringkeeper import`"
                );
                self.note_as_old(zxid);
            }
            Beside::Older(zxid) => {
                tracing::info!(%zxid, "Apache's files in version-2 are left over, and are not used");
                self.note_as_old(zxid);
            }
            Beside::Nothing | Beside::Newer(_) | Beside::Unknown => {}
        }
        for flag in &self.loss_flags {
            let what = match self.has_data {
                true => "there is data again. If it is from a copy, the writes since the copy are not in it",
                false => "this member does not vote until a leader has sent it the data",
            };
            tracing::warn!(code = "RK2013", mark = %flag.display(), "data disappeared during an earlier run; {what}");
            if self.has_data {
                loss_monitor::remove_loss_flag(flag);
            }
        }
    }

    fn note_as_old(&self, zxid: Zxid) {
        if let Err(error) = beside::note_as_old(&self.data_dir, zxid) {
            let error = error_with_advice(&self.data_dir.join(layout::OURS), &error);
            tracing::warn!(code = "RK2106", "cannot write the file apache-zxid: {error}");
        }
    }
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

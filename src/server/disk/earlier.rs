//! Preserves znode history when a synchronization with the leader replaces the journal. The old snapshots and segments
//! are hard-linked into separate directories, where `ringkeeper history` can still read them. [`earlier`] chooses the
//! files.

use std::{fs, io};

use ringkeeper_config::history_files::HistoryFiles;
use ringkeeper_history::Folder;
use ringkeeper_history::earlier::{self, Kept};
use ringkeeper_state::journal::Succession;
use ringkeeper_sys::durable;

use super::advice::error_with_advice;
use super::files::DataDirs;

impl DataDirs {
    pub fn history_files(&self) -> HistoryFiles {
        HistoryFiles::in_folders(self.snapshot_folder().into(), self.journal_folder().into())
    }
}

/// Preserves the old files. `succession` has the old journal's range, and the new journal's first segment (`floor`).
/// Blocks. A failure costs only history, and does not stop the synchronization.
pub(super) fn keep(dirs: &DataDirs, succession: Succession) {
    if let Err(error) = link_all(dirs, succession) {
        let error = error_with_advice(dirs.journal_folder(), &error);
        tracing::warn!(code = "RK2106", error, "cannot keep the history from before this synchronization");
    }
}

fn link_all(dirs: &DataDirs, succession: Succession) -> io::Result<()> {
    let mut files = dirs.history_files();
    files.may_write = true;
    let Some(Kept { snapshots, segments, manifest }) = earlier::prepare(&files, succession)? else { return Ok(()) };
    // There are no segments to preserve, and no files from an earlier synchronization either.
    if segments.is_empty() && files.earlier_folders().is_empty() {
        return Ok(());
    }
    let snapshots = Vec::from_iter(snapshots.into_iter().map(|zxid| dirs.snapshot_path(zxid)));
    let segments = Vec::from_iter(segments.into_iter().map(|id| dirs.segment_path(id)));
    for (folder, paths) in [(Folder::EarlierSnapshots, snapshots), (Folder::EarlierJournal, segments)] {
        let folder = files.folder(folder);
        durable::create_durably(folder)?;
        for path in paths {
            let to = folder.join(path.file_name().unwrap_or_default());
            // An abandoned attempt may have left this name.
            let _ = fs::remove_file(&to);
            fs::hard_link(path, to)?;
        }
        durable::sync_directory(folder)?;
    }
    // The manifest describes the preserved files to readers, so it is written last.
    durable::replace(&files.folder(Folder::History).join(earlier::manifest_name(succession.floor)), &manifest)
}

//! A note beside the snapshots that there is a journal.
//!
//! A snapshot alone is a valid state: an import leaves nothing else. So without the note, a server whose `dataLogDir` is empty,
//! changed or not mounted would go back to its last snapshot, and vote as if it had never acknowledged more.
//!
//! The note is made after the first segment and before the first write to it. It goes before the last segment does.

use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use super::files::{DataDirs, private, sync_directory};

impl DataDirs {
    /// The file contains the journal's folder, for the operator.
    fn journal_note(&self) -> PathBuf {
        self.snapshot_folder().join("has-journal")
    }

    pub(super) fn has_journal_note(&self) -> io::Result<bool> {
        self.journal_note().try_exists()
    }

    /// Makes the note, if there are segments.
    pub(super) fn note_journal(&self) -> io::Result<()> {
        let folder = std::path::absolute(self.journal_folder())?;
        let text = folder.as_os_str().as_bytes();
        if fs::read(self.journal_note()).is_ok_and(|noted| noted == text) || self.segments()?.is_empty() {
            return Ok(());
        }
        let mut file = private().open(self.journal_note())?;
        sync_directory(self.snapshot_folder())?;
        file.write_all(text).and_then(|()| file.sync_data())
    }

    /// Must be called before the last segment is deleted or moved away.
    pub fn forget_journal(&self) -> io::Result<()> {
        match fs::remove_file(self.journal_note()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_directory(self.snapshot_folder())),
        }
    }

    pub(super) fn journal_is_missing(&self) -> io::Error {
        let (note, folder) = (self.journal_note(), self.journal_folder().display());
        let was = fs::read_to_string(&note).ok().filter(|was| !was.is_empty());
        io::Error::other(format!(
            "the journal is missing: {folder} has no journal file{}. Mount its disk, name the right dataLogDir, or move the \
             files. If it is lost, empty the data directory of a member but for myid. A standalone server goes back to \
             its last snapshot, and loses all later writes, if you delete {}",
            was.map(|was| format!(", and this data's journal was last in {was}")).unwrap_or_default(),
            note.display()
        ))
    }
}

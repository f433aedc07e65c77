//! A note beside the snapshots that says how far the journal has come.
//!
//! A snapshot alone is a valid state: an import leaves nothing else. So without the note, a server whose `dataLogDir` is empty,
//! changed or not mounted would go back to its last snapshot, and vote as if it had never acknowledged more.
//!
//! The note has the path of the newest segment. It is written after that segment is made, and before the first write to it. It
//! goes before that segment does.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::files::{DataDirs, private, sync_directory};
use crate::journal::{NOTE, SegmentId};

impl DataDirs {
    fn note_path(&self) -> PathBuf {
        self.snapshot_folder().join(NOTE)
    }

    /// The path in the note. `None` without a note.
    pub(super) fn noted_segment(&self) -> io::Result<Option<PathBuf>> {
        match fs::read(self.note_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(OsStr::from_bytes(text?.trim_ascii_end()).into())),
        }
    }

    /// Errors: the journal ends before the `noted` segment. It may have moved to another folder.
    pub(super) fn check_journal_end(&self, noted: &Path, newest: Option<SegmentId>) -> io::Result<()> {
        if newest >= noted.file_name().and_then(|name| SegmentId::from_file_name(name.to_str()?)) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the journal is missing, or its end is: it had reached {}, and {} has no such file. Mount its disk, name the \
             right dataLogDir, or move the files there. If they are lost, empty the data directories of a member but for \
             myid. A standalone server goes on without the lost writes if you delete {}",
            noted.display(),
            self.journal_folder().display(),
            self.note_path().display()
        )))
    }

    /// Notes the newest segment, if there is one.
    pub(super) fn note_journal(&self) -> io::Result<()> {
        let Some(newest) = self.segments()?.pop() else { return Ok(()) };
        let path = std::path::absolute(self.segment_path(newest))?;
        if self.noted_segment()?.as_ref() == Some(&path) {
            return Ok(());
        }
        // With forceSync=no the segment's name is not durable yet.
        sync_directory(self.journal_folder())?;
        let temporary = DataDirs::temporary(&self.note_path());
        let mut file = private().open(&temporary)?;
        file.write_all(&[path.as_os_str().as_bytes(), b"\n"].concat())?;
        file.sync_data()?;
        fs::rename(temporary, self.note_path())?;
        sync_directory(self.snapshot_folder())
    }

    /// Must be called before the newest segment is deleted or moved away.
    pub fn forget_journal(&self) -> io::Result<()> {
        match fs::remove_file(self.note_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_directory(self.snapshot_folder())),
        }
    }
}

//! The files that the history is read from, on a real disk. Every call blocks.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use ringkeeper_history::{Files, Folder, Stored};

use crate::durable::private;
use crate::layout::OURS;

#[derive(Clone, Debug)]
pub struct HistoryFiles {
    snapshots: PathBuf,
    journal: PathBuf,
    history: PathBuf,
    /// Only the server that has the lock may.
    pub may_write: bool,
}

impl HistoryFiles {
    /// They are only read.
    pub fn new(data_dir: &Path, data_log_dir: &Path) -> HistoryFiles {
        let (snapshots, journal) = (data_dir.join(OURS), data_log_dir.join(OURS));
        HistoryFiles { history: snapshots.join("history"), snapshots, journal, may_write: false }
    }

    fn folder(&self, folder: Folder) -> &Path {
        match folder {
            Folder::Snapshots => &self.snapshots,
            Folder::Journal => &self.journal,
            Folder::History => &self.history,
        }
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        // In place: a file system may flush a file that is cut to nothing, or renamed over another.
        let open = || private().truncate(false).open(path);
        let mut file = open().or_else(|_| DirBuilder::new().mode(0o700).create(&self.history).and_then(|()| open()))?;
        file.write_all(bytes)
    }
}

impl Files for HistoryFiles {
    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        match fs::read_dir(self.folder(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }

    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>> {
        let file = File::open(self.folder(folder).join(name))?;
        Ok(Box::new(Opened { length: file.metadata()?.len(), file }))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> bool {
        let path = self.history.join(name);
        self.may_write && self.write(&path, bytes).inspect_err(|_| self.remove(name)).is_ok()
    }

    fn remove(&self, name: &str) {
        if self.may_write {
            // What stays does no harm.
            let _ = fs::remove_file(self.history.join(name));
        }
    }
}

struct Opened {
    file: File,
    length: u64,
}

impl Stored for Opened {
    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let length = self.length.saturating_sub(offset).min(length as u64);
        into.clear();
        into.try_reserve_exact(length as usize)?;
        (&self.file).seek(io::SeekFrom::Start(offset))?;
        (&self.file).take(length).read_to_end(into).map(drop)
    }
}

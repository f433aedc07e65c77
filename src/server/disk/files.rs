//! The files of a server: their names, the lock on the data directory, and reading the data at the start.
//!
//! ```text
//!   <dataDir>/ringkeeper/lock                    holds the server's pid; the server locks it and the directory
//!   <dataDir>/ringkeeper/snapshot.<16 hex>       the state at that zxid
//!   <dataDir>/ringkeeper/apache-zxid             what is known of Apache's files; see `convert/beside.rs`
//!   <dataLogDir>/ringkeeper/journal.<16 hex>     a segment; a closed one may be packed
//!   .../has-journal, .../identity                see `progress.rs`, `identity.rs`
//!   .../replaced.<16 hex>/                       replaced data (`set_aside.rs`); never read
//!   .../<name>.damaged                           a damaged file, replaced by other members' data; never read
//!   .../.tmp-*                                   unfinished, or a reusable file (`reusable.rs`); removed at the next start
//! ```
//!
//! Only the server's user can read them, because they contain the data, the hashes of passwords and the sessions.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use ringkeeper_machines::replica::{BootMedia, Epochs};
use ringkeeper_state::journal::{JournalProgress, SegmentId, packed};
use ringkeeper_state::snapshot::{Loaded, SnapshotError};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_sys::durable::{self, TEMPORARY_PREFIX, create_durably, private, sync_directory};
use ringkeeper_sys::layout::{OURS, is_same_directory, lock_folder};
use ringkeeper_wire::base::Zxid;
use rustix::fs::{FlockOperation, flock};

use super::advice::error_with_advice;
use super::epochs;

/// The two directories of a server.
#[derive(Clone, Debug)]
pub struct DataDirs {
    snapshots: PathBuf,
    journal: PathBuf,
}

/// The lock of a running server. The kernel releases it when the process ends, for any reason.
#[derive(Debug)]
pub struct Lock {
    files: Vec<File>,
}

impl Drop for Lock {
    /// Closing the files is not enough. A child process that another thread is starting shares them until its `exec`.
    fn drop(&mut self) {
        for file in &self.files {
            // If this fails, the lock ends with the last descriptor.
            let _ = file.unlock();
        }
    }
}

/// Why the data directory cannot be used.
#[derive(Debug)]
pub enum LockError {
    /// Another server uses the directory. `pid` is its process id, if the lock file contains it.
    Taken {
        directory: PathBuf,
        pid: Option<u32>,
    },
    Io {
        path: PathBuf,
        error: io::Error,
    },
}

impl std::fmt::Display for LockError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LockError::Taken { directory, pid: Some(pid) } => {
                write!(f, "another server (pid {pid}) is running on the data directory {}", directory.display())
            }
            LockError::Taken { directory, pid: None } => {
                write!(f, "another server is running on the data directory {}", directory.display())
            }
            LockError::Io { path, error } => {
                // The advice should name the configured directory, also if the lock file is what failed.
                let folder = path.ancestors().find(|it| it.ends_with(OURS)).unwrap_or(path);
                write!(f, "cannot use {}: {}", path.display(), error_with_advice(folder, error))
            }
        }
    }
}

impl std::error::Error for LockError {}

const SNAPSHOT_PREFIX: &str = "snapshot.";
const JOURNAL_PREFIX: &str = "journal.";

impl DataDirs {
    /// `data_log_dir` may be the same directory.
    pub fn new(data_dir: &Path, data_log_dir: &Path) -> DataDirs {
        DataDirs { snapshots: data_dir.join(OURS), journal: data_log_dir.join(OURS) }
    }

    /// Creates missing directories, takes the lock, and removes unfinished files of an earlier process.
    pub fn lock(&self) -> Result<Lock, LockError> {
        for folder in [&self.snapshots, &self.journal] {
            create_durably(folder).map_err(|error| LockError::Io { path: folder.clone(), error })?;
        }
        let mut files = Vec::from(take_lock(&self.snapshots)?);
        if !is_same_directory(&self.journal, &self.snapshots) {
            // Two servers may share dataLogDir by mistake even with different dataDirs.
            files.extend(take_lock(&self.journal)?);
        }
        for folder in [&self.snapshots, &self.journal] {
            // An earlier process may have renamed files without syncing the directory. These names must be durable
            // before the files that they replace are deleted.
            remove_unfinished(folder)
                .and_then(|()| sync_directory(folder))
                .map_err(|error| LockError::Io { path: folder.clone(), error })?;
        }
        Ok(Lock { files })
    }

    /// The directory of the snapshots.
    pub fn snapshot_folder(&self) -> &Path {
        &self.snapshots
    }

    /// The directory of the journal segments.
    pub fn journal_folder(&self) -> &Path {
        &self.journal
    }

    /// Whether the file `initialize` exists: with it the operator says that this member is new, so its disk may be
    /// empty. The file applies to one start, and is deleted (ZK: zkServer-initialize.sh writes it to dataDir,
    /// FileTxnSnapLog looks for it in dataLogDir).
    ///
    /// Errors: the file exists, but cannot be deleted.
    pub fn take_initialize(&self) -> Result<bool, String> {
        let mut found = false;
        for folder in [&self.snapshots, &self.journal] {
            let file = folder.with_file_name("initialize");
            match fs::remove_file(&file).and_then(|()| durable::sync_existing([folder])) {
                Ok(()) => found = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    let error = error_with_advice(&file, &error);
                    return Err(format!("cannot delete {}, which must be removed at startup: {error}", file.display()));
                }
            }
        }
        Ok(found)
    }

    pub fn segment_path(&self, segment: SegmentId) -> PathBuf {
        self.journal.join(format!("{JOURNAL_PREFIX}{:016x}", segment.0))
    }

    pub fn snapshot_path(&self, zxid: Zxid) -> PathBuf {
        self.snapshots.join(format!("{SNAPSHOT_PREFIX}{:016x}", zxid.0))
    }

    /// Snapshots on disk, newest first.
    pub fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        let mut found = numbered(&self.snapshots, SNAPSHOT_PREFIX)?;
        found.reverse();
        Ok(found.into_iter().map(|number| Zxid(number as i64)).collect())
    }

    /// Segments on disk, oldest first.
    pub fn segments(&self) -> io::Result<Vec<SegmentId>> {
        let mut found: Vec<SegmentId> = match numbered(&self.journal, JOURNAL_PREFIX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            found => found?.into_iter().map(SegmentId).collect(),
        };
        // A listing can miss a segment while its packed form is being renamed over it.
        self.add_just_packed(&mut found);
        Ok(found)
    }

    /// Asks the kernel to read this segment, if it exists, while the one before it is processed.
    fn read_ahead(&self, segment: SegmentId) {
        if let Ok(file) = File::open(self.segment_path(segment)) {
            // If this fails, the segment is only read later.
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::WillNeed);
        }
    }
}

impl BootMedia for DataDirs {
    fn sync(&self) -> io::Result<()> {
        durable::sync_existing(self.folders())
    }
    fn load_snapshot(
        &self,
        file: Box<dyn Read>,
        rules: TreeRules,
        extra_znodes: usize,
    ) -> Result<Loaded, SnapshotError> {
        super::snapshot_load::on_all_cores(file, rules, extra_znodes)
    }
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        self.snapshots()
    }
    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(File::open(self.snapshot_path(zxid))?))
    }
    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        self.segments()
    }
    /// A packed segment is unpacked.
    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.read_segment_at(segment, 0, usize::MAX, bytes)?;
        self.read_ahead(SegmentId(segment.0 + 1));
        Ok(())
    }
    fn read_segment_at(&self, segment: SegmentId, offset: u64, length: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        packed::read(segment, &CachedFile(File::open(self.segment_path(segment))?), offset, length, bytes)
    }
    fn epochs(&self) -> io::Result<Epochs> {
        epochs::read(self.snapshot_folder())
    }
    fn progress_files(&self) -> io::Result<Vec<JournalProgress>> {
        self.progress_files()
    }
    fn commit_in_history(&self, journal: u64) -> Option<Zxid> {
        ringkeeper_history::committed::read(&self.history_files(), journal)
    }
}

/// Locks both the directory and its file `lock`. Release 0.1 checks only the file, and some file systems cannot lock
/// directories.
fn take_lock(folder: &Path) -> Result<[File; 2], LockError> {
    let path = folder.join("lock");
    let io_error = |error| LockError::Io { path: path.clone(), error };
    let taken = || LockError::Taken {
        directory: folder.parent().unwrap_or(folder).to_path_buf(),
        pid: fs::read_to_string(&path).ok().and_then(|holder| holder.trim().parse().ok()),
    };
    let locked =
        lock_folder(folder).map_err(|error| LockError::Io { path: folder.into(), error })?.ok_or_else(taken)?;
    let mut file = private().read(true).truncate(false).open(&path).map_err(io_error)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => return Err(taken()),
        Err(error) => return Err(io_error(error.into())),
    }
    let written = file.set_len(0).and_then(|()| file.rewind()).and_then(|()| writeln!(file, "{}", std::process::id()));
    // A server must be able to start on a full disk. The lock works also without the pid.
    if let Err(error) = written {
        tracing::warn!(code = "RK2106", %error, "cannot write the pid into the lock file");
    }
    Ok([locked, file])
}

fn remove_unfinished(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The numbers behind `prefix` in a directory's file names, ascending.
fn numbered(folder: &Path, prefix: &str) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix(prefix)).filter(|digits| digits.len() == 16);
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        // Ignore numbers that the server never uses. Callers cast the number to `i64` or add 1, which must not
        // overflow.
        found.extend(number.filter(|number| *number < i64::MAX as u64));
    }
    found.sort_unstable();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_second_server_is_refused_and_told_who_holds_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let dirs = DataDirs::new(root, root);
        let held = dirs.lock().unwrap();
        let text = dirs.lock().unwrap_err().to_string();
        assert!(text.contains(&format!("pid {}", std::process::id())), "{text}");
        assert!(text.contains(root.to_str().unwrap()), "{text}");
        drop(held);
        dirs.lock().unwrap();
    }

    #[test]
    fn inherited_descriptors_do_not_keep_a_dropped_lock() {
        let temp = tempfile::tempdir().unwrap();
        let dirs = DataDirs::new(&temp.path().join("data"), &temp.path().join("log"));
        let held = dirs.lock().unwrap();
        let _inherited = Vec::from_iter(held.files.iter().map(|it| it.try_clone().unwrap()));
        drop(held);
        dirs.lock().unwrap();
    }

    #[test]
    fn the_initialize_file_counts_once() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let dirs = DataDirs::new(&root.join("data"), &root.join("log"));
        let _held = dirs.lock().unwrap();
        for folder in ["data", "log"] {
            fs::write(root.join(folder).join("initialize"), b"").unwrap();
            assert_eq!([(); 2].map(|()| dirs.take_initialize()), [Ok(true), Ok(false)]);
        }
    }

    #[test]
    fn nobody_else_can_read_the_data() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let dirs = DataDirs::new(root, root);
        let _held = dirs.lock().unwrap();
        private().open(dirs.snapshot_path(Zxid(1))).unwrap();
        for path in [dirs.snapshot_folder(), &dirs.snapshot_path(Zxid(1)), &dirs.snapshot_folder().join("lock")] {
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
        }
    }

    #[test]
    fn files_are_listed_in_order_and_unknown_ones_are_left_alone() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let dirs = DataDirs::new(&root.join("data"), &root.join("log"));
        let _held = dirs.lock().unwrap();
        for number in [5, 0x1_0000_0002, 1] {
            fs::write(dirs.snapshot_path(Zxid(number)), b"s").unwrap();
            fs::write(dirs.segment_path(SegmentId(number as u64)), b"j").unwrap();
        }
        let unfinished = durable::temporary(&dirs.snapshot_path(Zxid(9)));
        fs::write(&unfinished, b"half").unwrap();
        fs::write(root.join("data/ringkeeper/snapshot.5"), b"not ours").unwrap();
        drop(_held);
        let _held = dirs.lock().unwrap();
        assert_eq!(dirs.snapshots().unwrap(), [Zxid(0x1_0000_0002), Zxid(5), Zxid(1)]);
        assert_eq!(dirs.segments().unwrap(), [SegmentId(1), SegmentId(5), SegmentId(0x1_0000_0002)]);
        assert!(!unfinished.exists());
        let mut bytes = b"of before".to_vec();
        dirs.read_segment(SegmentId(5), &mut bytes).unwrap();
        assert_eq!(bytes, b"j");
    }
}

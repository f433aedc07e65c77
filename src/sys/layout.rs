//! Detects a misconfigured `dataDir` or `dataLogDir` from the files in it, such as swapped directories or a path that
//! is one level off. This module only reads.
//!
//! A directory that cannot be listed counts as empty. The error surfaces later, when the directory is used.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The name of our directory inside a data directory.
pub const OURS: &str = "ringkeeper";
/// The name of Apache's directory inside a data directory.
pub const APACHE: &str = "version-2";
/// Both ringkeeper and Apache keep these files beside their snapshots.
pub const EPOCH_FILES: [&str; 2] = ["acceptedEpoch", "currentEpoch"];
/// The generated session secret, beside the snapshots.
pub const SESSION_SECRET: &str = "session-secret";
/// An empty file beside the snapshots. While it exists, the ensemble keeps Apache's session passwords for a rollback.
pub const MIGRATING: &str = "migrating";
/// An empty file in `dataDir`. It records that the certificates of all members have named their hosts.
pub const HOST_NAMES_VERIFIED: &str = "host-names-verified";
/// The name prefix of the directories in which `recover` keeps old files.
pub const BEFORE_RECOVERY: &str = "before-recovery.";
/// The prefix of the directories in [`OURS`] that hold replaced data.
pub const REPLACED: &str = "replaced.";

/// The kinds of data in one directory, ours or Apache's. All other files say nothing about which directory it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Contents {
    pub snapshots: bool,
    pub epochs: bool,
    pub journal: bool,
}

impl Contents {
    pub fn of(folder: &Path) -> Contents {
        let mut found = Contents::default();
        for path in entries(folder) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let mut parts = name.split('.');
            let (kind, number) = (parts.next(), parts.next().unwrap_or(""));
            found.epochs |= EPOCH_FILES.contains(&&*name);
            if u64::from_str_radix(number, 16).is_ok() && !name.ends_with(".damaged") {
                found.snapshots |= kind == Some("snapshot");
                found.journal |= kind == Some("journal") && number.len() == 16;
                found.journal = found.journal || kind == Some("log") && is_apache_log(&path);
            }
        }
        found
    }

    pub fn is_empty(self) -> bool {
        self == Contents::default()
    }
}

/// Checks the magic number, because a rotated text log may also be called `log.1`.
fn is_apache_log(file: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(file).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"ZKLG"
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path())
}

pub fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Whether two names lead to one directory, as they may by a link or a bind mount.
pub fn is_same_directory(one: &Path, other: &Path) -> bool {
    one == other || matches!((one.metadata(), other.metadata()), (Ok(one), Ok(other)) if is_same_file(&one, &other))
}

/// Locks the directory itself, so that the lock holds even if the file `lock` in it is deleted. `None` if another
/// process holds the lock.
pub fn lock_folder(folder: &Path) -> io::Result<Option<File>> {
    let opened = File::open(folder)?;
    // If the file system cannot lock directories, this succeeds, and only the lock file protects the data.
    Ok((!matches!(opened.try_lock(), Err(TryLockError::WouldBlock))).then_some(opened))
}

/// How an operator moves data safely. Between two disks, `mv` deletes files whose copies are only in the page cache.
pub const HOW_TO_MOVE: &str = "To move files, copy them with `cp -a`, run `sync`, and only then delete the originals";

/// Why a server must not use these directories. The text says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LayoutError {
    #[error(
        "dataDir and dataLogDir are swapped: {snapshots} has a journal, and {journal} has snapshots or epochs. \
         Exchange the two settings, or their mounts"
    )]
    Swapped { snapshots: PathBuf, journal: PathBuf },
    #[error(
        "dataDir has a journal, which belongs in dataLogDir. If that setting is new, move the files \
         {snapshots}/journal.* to {journal}/ (create it). If the two directories are swapped, exchange them. \
         {HOW_TO_MOVE}"
    )]
    JournalInDataDir { snapshots: PathBuf, journal: PathBuf },
    #[error(
        "dataLogDir has snapshots or epochs, which belong in dataDir. If that setting is new, move all files but \
         journal.* from {journal} to {snapshots}/ (create it). If the two directories are swapped, exchange them. \
         {HOW_TO_MOVE}"
    )]
    SnapshotsInLogDir { snapshots: PathBuf, journal: PathBuf },
    #[error(
        "{dir} has only the snapshots of data that was set aside. Its journal is in the directory of the same name \
         under dataLogDir: name that one in --data-log-dir, or as dataLogDir in a copy of zoo.cfg"
    )]
    JournalSetAsideElsewhere { dir: PathBuf },
    /// The setting `key` names `dir`, but the data is one level below, in `inner`.
    #[error(
        "{key} {dir} has no data, but {inner} has: set {key} to that directory. To start without that \
         data, move it out of {dir}"
    )]
    DataBelow { key: &'static str, dir: PathBuf, inner: PathBuf },
    /// The setting `key` names a directory like `ringkeeper` or `version-2`, and not the directory above it.
    #[error(
        "{key} {dir} has data files directly in it, and not in a subdirectory {OURS} or {APACHE}: set {key} to the \
         directory above it, or move the files into such a subdirectory"
    )]
    InnerFolder { key: &'static str, dir: PathBuf },
}

impl LayoutError {
    /// The code that the manual explains.
    pub fn code(&self) -> &'static str {
        match self {
            LayoutError::Swapped { .. }
            | LayoutError::JournalInDataDir { .. }
            | LayoutError::SnapshotsInLogDir { .. }
            | LayoutError::JournalSetAsideElsewhere { .. } => "RK2010",
            LayoutError::DataBelow { .. } | LayoutError::InnerFolder { .. } => "RK2011",
        }
    }
}

/// Fails if `dataDir` holds files that belong in `dataLogDir`, or the reverse.
pub fn check_roles(data_dir: &Path, data_log_dir: &Path) -> Result<(), LayoutError> {
    let (snapshots, journal) = (data_dir.join(OURS), data_log_dir.join(OURS));
    if is_same_directory(&snapshots, &journal) {
        return check_set_aside_is_whole(data_dir);
    }
    let in_log_dir = Contents::of(&journal);
    let misplaced = (Contents::of(&snapshots).journal, in_log_dir.snapshots || in_log_dir.epochs);
    match misplaced {
        (false, false) => Ok(()),
        (true, true) => Err(LayoutError::Swapped { snapshots, journal }),
        (true, false) => Err(LayoutError::JournalInDataDir { snapshots, journal }),
        (false, true) => Err(LayoutError::SnapshotsInLogDir { snapshots, journal }),
    }
}

/// Fails if `dir` is set aside in a `dataDir` whose journal is elsewhere. Such a directory has no progress file, so its
/// last snapshot would pass for all of its data.
fn check_set_aside_is_whole(dir: &Path) -> Result<(), LayoutError> {
    let real = dir.canonicalize().unwrap_or_default();
    let live_folder = match real.file_name().unwrap_or_default().to_string_lossy() {
        name if name.starts_with(REPLACED) => real.with_file_name(""),
        name if name.starts_with(BEFORE_RECOVERY) => real.with_file_name(OURS),
        _ => return Ok(()),
    };
    let found = Contents::of(&dir.join(OURS));
    if found.snapshots && !found.journal && !Contents::of(&live_folder).journal {
        return Err(LayoutError::JournalSetAsideElsewhere { dir: dir.into() });
    }
    Ok(())
}

/// Errors: a directory only looks empty, because it is one level below or above the one with the data.
pub fn check_depth(data_dir: &Path, data_log_dir: &Path) -> Result<(), LayoutError> {
    let has_data = |dir: &Path| [OURS, APACHE].iter().any(|name| !Contents::of(&dir.join(name)).is_empty());
    for (dir, key) in [(data_dir, "dataDir"), (data_log_dir, "dataLogDir")] {
        if has_data(dir) {
            continue;
        }
        refuse_inner_folder(dir, key)?;
        // Data in a subdirectory is expected if `recover` has put it there, or if that is the other configured
        // directory.
        let has_other_data = |inner: &PathBuf| {
            let is_recovery_backup =
                inner.file_name().is_some_and(|name| name.to_string_lossy().starts_with(BEFORE_RECOVERY));
            !is_recovery_backup
                && has_data(inner)
                && ![data_dir, data_log_dir].iter().any(|own| is_same_directory(own, inner))
        };
        if let Some(inner) = entries(dir).find(has_other_data) {
            return Err(LayoutError::DataBelow { key, dir: dir.into(), inner });
        }
    }
    Ok(())
}

/// Errors: `dir` is itself a directory like `ringkeeper` or `version-2`.
pub fn refuse_inner_folder(dir: &Path, key: &'static str) -> Result<(), LayoutError> {
    if Contents::of(dir).is_empty() {
        return Ok(());
    }
    Err(LayoutError::InnerFolder { key, dir: dir.into() })
}

//! Crash-safe file operations. A file is written under a temporary name, synced and renamed, and then its directory is
//! synced. A crash thus never leaves a partial file. Every call blocks.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// Files in a data directory with this prefix are unfinished. A start removes them.
pub const TEMPORARY_PREFIX: &str = ".tmp-";

/// Even the sync of a clean file flushes the disk's cache. With more files than this, one sync of their file system is
/// faster.
const SYNCED_ONE_BY_ONE_MAX: usize = 256;

/// Replaces or creates a small file that only this user can read.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    Draft::create(path)?.finish_with(bytes)
}

/// Appends to an existing file and syncs it. A crash may leave only part of `bytes`, which readers must be able to
/// detect.
pub fn append(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_data()
}

/// A file under a temporary name. Dropping it before it has its final name deletes it.
#[derive(Debug)]
pub struct Draft {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
    has_final_name: bool,
}

impl Draft {
    /// A file for this user alone, under the name that [`temporary`] gives.
    pub fn create(path: &Path) -> io::Result<Draft> {
        Draft::open(path, temporary(path), &private())
    }

    /// As [`Draft::create`], also for reading, and always a new inode: no write that is still on its way to an earlier
    /// file of that name can reach it.
    pub fn fresh(path: &Path) -> io::Result<Draft> {
        let create = || Draft::open(path, temporary(path), private().read(true).create_new(true));
        match create() {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(temporary(path))?;
                create()
            }
            created => created,
        }
    }

    /// Like [`Draft::create`], with the caller's options and temporary name. That name must be in the same directory.
    pub fn open(path: &Path, temporary: PathBuf, options: &OpenOptions) -> io::Result<Draft> {
        Ok(Draft { file: options.open(&temporary)?, temporary, path: path.into(), has_final_name: false })
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// The final name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends `bytes`, and finishes.
    pub fn finish_with(mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.finish()
    }

    /// Gives the file its final name, durably.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        let dir = parent_dir(&self.path).to_owned();
        self.finish_unsynced()?;
        sync_directory(&dir)
    }

    /// Gives the file its final name. The kernel decides when that is durable (`forceSync=no`).
    pub fn finish_unsynced(mut self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.path)?;
        self.has_final_name = true;
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.has_final_name {
            // If this fails, the file does no harm: no program reads it.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// The temporary name of an unfinished file in a data directory.
pub fn temporary(path: &Path) -> PathBuf {
    let name = path.file_name().expect("a data file has a name").to_string_lossy();
    path.with_file_name(format!("{TEMPORARY_PREFIX}{name}"))
}

/// The options for creating a data file.
pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options
}

/// Moves a file or directory that is durable already.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(parent_dir(to))?;
    if parent_dir(from) == parent_dir(to) { Ok(()) } else { sync_directory(parent_dir(from)) }
}

/// Swaps two entries of one directory atomically. Returns false and changes nothing if the kernel refuses.
pub fn try_exchange(one: &Path, other: &Path) -> io::Result<bool> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    match renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE) {
        Ok(()) => sync_directory(parent_dir(one)).map(|()| true),
        Err(_) => Ok(false),
    }
}

/// Deletes a file, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_directory(parent_dir(path))),
    }
}

/// Makes all created, renamed and removed names in a directory durable.
pub fn sync_directory(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        Err(error) if is_sync_unsupported(&error) => Ok(()),
        synced => synced,
    }
}

/// Durably creates a directory and its missing parents, with access for this user only.
pub fn create_durably(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing_count = dir.ancestors().take_while(|path| !path.is_dir()).count();
    if missing_count == 0 {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    for (height, parent) in dir.ancestors().skip(1).enumerate() {
        match sync_directory(parent) {
            // The first `missing_count` parents have each got a new entry, so they must be synced. Higher directories
            // are synced in case the operator has just created them. They may be unreadable, so errors are ignored
            // there.
            Err(_) if height >= missing_count => {}
            // This parent cannot be opened, so sync the whole file system instead.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => sync_file_system(&dir)?,
            synced => synced?,
        }
    }
    Ok(())
}

/// Makes files durable that another program, such as `cp` or `mv`, may have left only in the page cache. That covers
/// each of `paths`, everything below it, and all directories above it. Missing paths and special files are skipped.
/// An error names its path.
pub fn sync_existing<P: AsRef<Path>>(paths: impl IntoIterator<Item = P>) -> io::Result<()> {
    let at = |path: &Path, error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    let mut parents = BTreeSet::new();
    for path in paths {
        let (path, Ok(real)) = (path.as_ref(), fs::canonicalize(&path)) else { continue };
        let files = files_and_directories(&real);
        if files.len() > SYNCED_ONE_BY_ONE_MAX {
            sync_file_system(&real).map_err(|error| at(path, error))?;
        } else {
            files.iter().try_for_each(|file| sync_if_possible(file).map_err(|error| at(file, error)))?;
        }
        // With symbolic links, the name depends on two chains of directories.
        let given = std::path::absolute(path)?;
        let ancestors = given.ancestors().skip(1).chain(real.ancestors().skip(1));
        for parent in ancestors.filter(|it| !files.is_empty() && parents.insert(it.to_path_buf())) {
            let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
            let synced = match File::open(parent) {
                // The directory may be searchable but not readable.
                Err(_) if device(parent) == device(&real) => sync_file_system(&real),
                _ => sync_if_possible(parent),
            };
            // The file systems above the mount point hold none of the data, so their errors do not matter.
            if device(parent) == device(&real) {
                synced.map_err(|error| at(parent, error))?;
            }
        }
    }
    Ok(())
}

/// `path` and everything below it, without special files. Links to directories are not followed below `path`.
fn files_and_directories(path: &Path) -> Vec<PathBuf> {
    let is_directory = path.symlink_metadata().is_ok_and(|it| it.is_dir());
    let entries = is_directory.then(|| fs::read_dir(path)).into_iter().flatten().flatten().flatten();
    let below = entries.flat_map(|entry| files_and_directories(&entry.path()));
    below.chain((is_directory || path.is_file()).then(|| path.to_owned())).collect()
}

/// Skips a file that cannot be opened, because this process then does not use it. Skips a read-only file system too.
fn sync_if_possible(path: &Path) -> io::Result<()> {
    match File::open(path).map(|file| file.sync_all()) {
        Ok(Err(error)) if !is_sync_unsupported(&error) && error.kind() != io::ErrorKind::ReadOnlyFilesystem => {
            Err(error)
        }
        _ => Ok(()),
    }
}

fn sync_file_system(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

/// Some file systems (SMB, FUSE, shared folders of virtual machines) have no such call. Nothing more can be done there.
fn is_sync_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::INVAL | Errno::NOTSUP | Errno::NOSYS))
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

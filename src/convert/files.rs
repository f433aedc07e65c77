//! Lists directories, locks them, and writes files that are either complete or absent.

use super::{ConvertError, io_error};
use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// The name of our folder inside a data directory.
pub(crate) const OURS: &str = "ringkeeper";
/// The name of Apache's folder inside a data directory.
pub(crate) const APACHE: &str = "version-2";

/// The sorted names in a directory; none if the directory does not exist.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>, ConvertError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(io_error(dir))?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(io_error(dir))?;
        names.extend(entry.file_name().into_string());
    }
    names.sort();
    Ok(names)
}

/// The files of one kind (`log`, `journal`, `snapshot`) with their numbers, oldest first. Files with other names are ignored.
pub(crate) fn numbered(dir: &Path, kind: &str) -> Result<Vec<(i64, PathBuf)>, ConvertError> {
    let mut files: Vec<(i64, PathBuf)> = names(dir)?
        .into_iter()
        .filter_map(|name| {
            let mut parts = name.split('.');
            let is_kind = parts.next() == Some(kind);
            let zxid = i64::from_str_radix(parts.next()?, 16).ok()?;
            is_kind.then(|| (zxid, dir.join(&name)))
        })
        .collect();
    files.sort();
    Ok(files)
}

/// The `version-2` folder: `dir` itself or inside it.
pub(crate) fn apache_dir(dir: &Path) -> PathBuf {
    let inner = dir.join(APACHE);
    if inner.is_dir() { inner } else { dir.into() }
}

/// Creates the directory and its parents. Only their owner can read them, and the files in them, because they contain
/// all data.
pub(crate) fn create_dir(dir: &Path) -> Result<(), ConvertError> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io_error(dir))
}

/// A new file under a temporary name. It gets its final name when it is complete and on disk.
pub(crate) struct NewFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
    is_done: bool,
}

impl NewFile {
    pub fn create(dir: &Path, name: &str) -> Result<NewFile, ConvertError> {
        let temporary = dir.join(format!(".tmp-{name}"));
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)
            .map_err(io_error(&temporary))?;
        Ok(NewFile { file, temporary, path: dir.join(name), is_done: false })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), ConvertError> {
        self.file.write_all(bytes).map_err(io_error(&self.temporary))
    }

    /// Gives it the permissions of another file, and its owner as far as this user may.
    pub fn share_like(&self, other: &fs::Metadata) -> Result<(), ConvertError> {
        let _ = fchown(&self.file, Some(other.uid()), Some(other.gid()));
        self.file.set_permissions(other.permissions()).map_err(io_error(&self.temporary))
    }

    /// Syncs the file, renames it, and syncs the directory.
    pub fn finish(mut self) -> Result<PathBuf, ConvertError> {
        self.file.sync_all().map_err(io_error(&self.temporary))?;
        fs::rename(&self.temporary, &self.path).map_err(io_error(&self.path))?;
        self.is_done = true;
        let dir = self.path.parent().expect("it was joined to one");
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error(dir))?;
        Ok(self.path.clone())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_done {
            // A temporary file that stays does no harm, because no program reads it.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Takes the lock of the data directory, so that no server can use it at the same time.
pub(crate) fn lock(dir: &Path) -> Result<File, ConvertError> {
    let path = dir.join("lock");
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(io_error(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => {
            Err(ConvertError::Refused(format!("{} is in use: stop the server first", dir.display())))
        }
        Err(fs::TryLockError::Error(error)) => Err(ConvertError::Io { path, error }),
    }
}

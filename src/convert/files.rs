//! Lists directories, locks them, and writes files that are either complete or absent.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringkeeper_sys::durable::{self, Draft};
use ringkeeper_sys::layout::lock_folder;
pub use ringkeeper_sys::layout::{APACHE, OURS};

use super::{ConvertError, blocker, io_error};

/// A file in `version-2` whose modification time shows when a container gave the directory back to Apache.
pub(crate) const GIVEN_BACK: &str = "given-back";

/// When a file was last changed, if that can be read.
pub(crate) fn modified(file: &Path) -> Option<SystemTime> {
    file.metadata().and_then(|it| it.modified()).ok()
}

/// The sorted names in a directory; none if the directory does not exist.
pub fn names(dir: &Path) -> Result<Vec<String>, ConvertError> {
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

/// The files of one kind (`log`, `journal`, `snapshot`) with their numbers, oldest first. Files with other names are
/// ignored, and so is the blocker.
pub fn numbered(dir: &Path, kind: &str) -> Result<Vec<(i64, PathBuf)>, ConvertError> {
    let mut files: Vec<(i64, PathBuf)> = names(dir)?
        .into_iter()
        .filter_map(|name| {
            let mut parts = name.split('.');
            let is_kind = parts.next() == Some(kind) && name != blocker::NAME;
            let zxid = i64::from_str_radix(parts.next()?, 16).ok()?;
            is_kind.then(|| (zxid, dir.join(&name)))
        })
        .collect();
    files.sort();
    Ok(files)
}

/// Lists Apache's logs or snapshots as `[files, copies]`. A copy repeats another file's number, as `log.1.bak` does.
pub fn without_copies(dir: &Path, kind: &str) -> Result<[Vec<(i64, PathBuf)>; 2], ConvertError> {
    let [mut files, mut copies] = [Vec::<(i64, PathBuf)>::new(), Vec::new()];
    for file in numbered(dir, kind)? {
        if files.last().is_some_and(|last| last.0 == file.0) { &mut copies } else { &mut files }.push(file);
    }
    Ok([files, copies])
}

/// Creates `dir` and runs `work`. If `work` fails, the newly created directories are removed.
pub(crate) fn in_new_dir<T>(dir: &Path, work: impl FnOnce() -> Result<T, ConvertError>) -> Result<T, ConvertError> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()).collect();
    create_dir(dir).and_then(|()| work()).inspect_err(|_| {
        // Keep the directory if a server has locked it in the meantime.
        if !missing.is_empty()
            && let Ok(Some(_alone)) = lock_folder(dir)
        {
            let _ = fs::remove_file(dir.join("lock"));
            missing.iter().for_each(|folder| drop(fs::remove_dir(folder)));
        }
    })
}

/// The `version-2` directory: `dir` itself or inside it.
pub fn apache_dir(dir: &Path) -> PathBuf {
    let inner = dir.join(APACHE);
    if inner.is_dir() { inner } else { dir.into() }
}

/// Creates the directory and its parents. Only their owner can read them, and the files in them, because they contain
/// all data.
pub fn create_dir(dir: &Path) -> Result<(), ConvertError> {
    durable::create_durably(dir).map_err(io_error(dir))
}

/// Writes a small file that every user can read: an operator, the server, and a `give-back` as Apache's user.
pub(crate) fn publish(path: &Path, bytes: &[u8]) -> Result<(), ConvertError> {
    let draft = Draft::fresh(path).map_err(io_error(path))?;
    draft.file().set_permissions(Permissions::from_mode(0o644)).map_err(io_error(path))?;
    draft.finish_with(bytes).map_err(io_error(path))
}

/// A file that is written under a temporary name. [`NewFile::finish`] gives it its final name, and dropping it earlier
/// deletes it. This wraps [`Draft`] to add the path to each error.
pub struct NewFile(Draft);

impl NewFile {
    pub fn create(dir: &Path, name: &str) -> Result<NewFile, ConvertError> {
        let path = dir.join(name);
        Draft::create(&path).map(NewFile).map_err(io_error(&path))
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), ConvertError> {
        self.0.file().write_all(bytes).map_err(io_error(self.0.path()))
    }

    /// Copies the permissions of `other` to this file. Also copies the owner, if this process is allowed to.
    pub fn share_like(&self, other: &fs::Metadata) -> Result<(), ConvertError> {
        let _ = fchown(self.0.file(), Some(other.uid()), Some(other.gid()));
        self.0.file().set_permissions(other.permissions()).map_err(io_error(self.0.path()))
    }

    pub fn finish(self) -> Result<PathBuf, ConvertError> {
        let path = self.0.path().to_owned();
        self.0.finish().map_err(io_error(&path))?;
        Ok(path)
    }
}

/// Locks both the data directory itself and its `lock` file, so that no server can use it at the same time.
/// The lock on the directory still holds if somebody deletes the file.
pub fn lock(dir: &Path) -> Result<[File; 2], ConvertError> {
    let in_use = || ConvertError::Refused(format!("{} is in use: stop the server first", dir.display()));
    let folder = lock_folder(dir).map_err(io_error(dir))?.ok_or_else(in_use)?;
    let path = dir.join("lock");
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(io_error(&path))?;
    match file.try_lock() {
        Ok(()) => Ok([folder, file]),
        Err(fs::TryLockError::WouldBlock) => Err(in_use()),
        Err(fs::TryLockError::Error(error)) => Err(ConvertError::Io { path, error }),
    }
}

//! Changes the owner of files that root has written for the server. Each file goes to the owner of its directory.
//!
//! The directory's owner could swap a file for a symbolic link meanwhile, to make root give away some other file. So
//! the code works on open descriptors, and follows no symbolic link inside a directory.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use ringkeeper_convert::files::OURS;
use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::unit::Unit;

/// Files and directories that a command writes for a server.
pub(crate) struct ServerFiles(Vec<PathBuf>);

impl ServerFiles {
    /// Records the paths that the command is about to write. Call this before writing.
    ///
    /// The command may also create parents. If `/data` exists and the path is `/data/a/b`, then `/data/a` is recorded
    /// instead, so that it changes owner too. This happens only if the systemd unit's user owns `/data`. Any other
    /// owner may be unrelated to the server.
    pub(crate) fn at(paths: impl IntoIterator<Item = PathBuf>) -> ServerFiles {
        let first_missing = |path: PathBuf| {
            let missing = path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists());
            let is_for_unit = |top: &&Path| {
                let owner = std::path::absolute(top).ok().and_then(|it| owner_of(it.parent()?));
                geteuid().is_root() && Unit::find().is_some_and(|unit| Some(unit.uid) == owner)
            };
            missing.last().filter(|top| *top != path).filter(is_for_unit).unwrap_or(&path).to_owned()
        };
        ServerFiles(paths.into_iter().map(first_missing).collect())
    }

    /// The `ringkeeper` subdirectories of `dataDir` and `dataLogDir`.
    pub(crate) fn of_data(data_dir: &Path, log_dir: &Path) -> ServerFiles {
        ServerFiles::at([data_dir.join(OURS), log_dir.join(OURS)])
    }

    /// Changes the owners, recursively. Does nothing unless this process runs as root.
    pub(crate) fn give_to_server(&self) -> Result<(), String> {
        for path in self.0.iter().filter(|path| geteuid().is_root() && path.exists()) {
            in_parent(path, chown_tree)
                .map_err(|error| format!("cannot give {} to the server's user: {error}", path.display()))?;
        }
        Ok(())
    }
}

pub(super) fn owner_of(path: &Path) -> Option<u32> {
    path.metadata().ok().map(|it| it.uid())
}

/// Gives away a file, or a directory without its contents, but only to `uid`. Returns whether `uid` owns it now.
pub(super) fn chown_one(path: &Path, uid: u32) -> io::Result<bool> {
    in_parent(path, |dir, name| if dir.metadata()?.uid() == uid { chown_entry(dir, name).map(drop) } else { Ok(()) })?;
    Ok(owner_of(path) == Some(uid))
}

/// Calls `work` with the open parent directory and the name of `path`, after resolving symbolic links.
fn in_parent(path: &Path, work: impl FnOnce(&File, &OsStr) -> io::Result<()>) -> io::Result<()> {
    let path = path.canonicalize()?;
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    work(&rustix::fs::open(parent, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into(), name)
}

fn chown_tree(dir: &File, name: &OsStr) -> io::Result<()> {
    let Some(inner) = chown_entry(dir, name)? else { return Ok(()) };
    for entry in Dir::read_from(&inner)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            chown_tree(&inner, name)?;
        }
    }
    Ok(())
}

/// If root owns the entry `name`, gives it to the owner of `dir`. Returns the open entry if the caller should descend
/// into it: it is a directory, and now belongs to a user other than root.
fn chown_entry(dir: &File, name: &OsStr) -> io::Result<Option<File>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat(dir, name, flags, Mode::empty()) {
        // A symbolic link, a socket, or a file that has just been deleted.
        Err(Errno::LOOP | Errno::NXIO | Errno::NOENT) => return Ok(None),
        opened => File::from(opened?),
    };
    let (parent, own) = (dir.metadata()?, file.metadata()?);
    if own.uid() == 0 && parent.uid() != 0 {
        fchown(&file, Some(parent.uid()), Some(parent.gid()))?;
    }
    Ok((own.is_dir() && (own.uid() != 0 || parent.uid() != 0)).then_some(file))
}

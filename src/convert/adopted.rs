//! The directories of an Apache that `adopt` has replaced. They are not the server's own, so their files stay.
//!
//! The file [`FLAG`] in ringkeeper's `dataDir` shows that the import is complete. It has Apache's `dataDir` and
//! `dataLogDir`, a line each. Up to release 0.8.0 it was empty. Apache's files are leftovers if they are older than it.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringkeeper_sys::layout::{APACHE, is_same_directory};

use super::take_over::create_like_parent;
use super::{ConvertError, blocker, files};

pub const FLAG: &str = "imported";

#[derive(Clone, Debug)]
pub struct Adopted {
    flag: PathBuf,
    /// Apache's `dataDir` and `dataLogDir`.
    pub(super) dirs: [PathBuf; 2],
}

impl Adopted {
    /// `data_dir` is ringkeeper's.
    pub fn new(data_dir: &Path, apache_dir: &Path, apache_log_dir: &Path) -> Adopted {
        Adopted { flag: data_dir.join(FLAG), dirs: [apache_dir, apache_log_dir].map(PathBuf::from) }
    }

    /// The directories that the flag in `data_dir` names.
    pub(super) fn read(data_dir: &Path) -> Option<Adopted> {
        let text = fs::read(data_dir.join(FLAG)).ok()?;
        let lines = Vec::from_iter(text.split(|byte| *byte == b'\n').map(|line| Path::new(OsStr::from_bytes(line))));
        let [snapshots, logs, _] = lines[..] else { return None };
        Some(Adopted::new(data_dir, snapshots, logs))
    }

    fn folders(&self) -> [PathBuf; 2] {
        self.dirs.each_ref().map(|dir| dir.join(APACHE))
    }

    /// Whether `folder` has this Apache's snapshots.
    pub(super) fn is_source(&self, folder: &Path) -> bool {
        is_same_directory(&self.folders()[0], folder)
    }

    /// Keeps Apache from starting. The blocker is with the logs, where every release looks for it.
    pub fn block(&self) -> Result<(), ConvertError> {
        let logs = &self.folders()[1];
        if self.dirs[1].is_dir() { create_like_parent(logs).and_then(|()| blocker::place(logs)) } else { Ok(()) }
    }

    pub fn unblock(&self) -> Result<(), ConvertError> {
        blocker::remove(&self.folders()[1])
    }

    /// Writes the flag. Apache's present files are leftovers from now on.
    pub fn record(&self) -> Result<(), ConvertError> {
        let text = self.dirs.each_ref().map(|dir| [dir.as_os_str().as_bytes(), b"\n"].concat());
        files::publish(&self.flag, &text.concat())
    }

    /// Empties the flag, so that the server no longer looks at Apache's directories.
    pub(super) fn forget(&self) -> Result<(), ConvertError> {
        files::publish(&self.flag, b"")
    }

    /// Whether a file of Apache's was changed after `time`.
    pub fn has_changed_since(&self, time: SystemTime) -> bool {
        self.files().any(|(_, file)| file.modified().is_ok_and(|it| it > time))
    }

    /// The names of Apache's files that are not leftovers. A restore keeps the time of a file's last change, but not the
    /// time of its creation.
    pub fn new_files(&self) -> Vec<String> {
        let Ok(flag) = self.flag.metadata() else { return Vec::new() };
        let is_later = |time: io::Result<SystemTime>| time.ok() > flag.modified().ok();
        // If the flag was created after its last change, the whole host is a copy.
        let is_new =
            |file: &fs::Metadata| is_later(file.modified()) || is_later(file.created()) && !is_later(flag.created());
        self.files().filter(|(_, file)| is_new(file)).map(|(name, _)| name).collect()
    }

    /// A directory that this user may not look into, and whose entries have changed since the import.
    pub(super) fn changed_unreadable_dir(&self) -> Option<PathBuf> {
        let imported_at = files::modified(&self.flag)?;
        let is_unreadable = |dir: &Path| dir.read_dir().is_err_and(|it| it.kind() == ErrorKind::PermissionDenied);
        let mut dirs = self.folders().into_iter().chain(self.dirs.clone());
        dirs.find(|dir| is_unreadable(dir) && files::modified(dir) > Some(imported_at))
    }

    fn files(&self) -> impl Iterator<Item = (String, fs::Metadata)> {
        let entries = self.folders().into_iter().flat_map(fs::read_dir).flatten().flatten();
        let files = entries.filter_map(|it| Some((it.file_name().into_string().ok()?, it.metadata().ok()?)));
        files.filter(|(name, _)| name != blocker::NAME)
    }
}

//! The directories of an Apache that `adopt` has replaced. They are not the server's own, so their files stay.
//!
//! The file [`FLAG`] in ringkeeper's `dataDir` shows that the import is complete. Its lines are Apache's `dataDir`, its
//! `dataLogDir`, its last zxid, and the name, size and time of each of its files. Release 0.8.0 left the file empty.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringkeeper_sys::layout::APACHE;

use super::beside::last_apache_zxid;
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
        let [snapshots, logs, _, ..] = lines[..] else { return None };
        Some(Adopted::new(data_dir, snapshots, logs))
    }

    fn folders(&self) -> [PathBuf; 2] {
        self.dirs.each_ref().map(|dir| dir.join(APACHE))
    }

    /// Whether Apache could start, as far as this user can see.
    pub(super) fn is_unblocked(&self) -> bool {
        let blocker = self.folders()[1].join(blocker::NAME);
        self.dirs[1].is_dir() && blocker.try_exists().is_ok_and(|exists| !exists)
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
        let lines = Vec::from_iter([self.zxid_line()].into_iter().chain(self.file_lines()));
        let dirs = self.dirs.iter().map(|dir| dir.as_os_str().as_bytes());
        let text = dirs.chain(lines.iter().map(String::as_bytes)).flat_map(|line| [line, b"\n"]);
        files::publish(&self.flag, &Vec::from_iter(text).concat())
    }

    /// Whether a file of Apache's was changed after `time`.
    pub fn has_changed_since(&self, time: SystemTime) -> bool {
        self.files().any(|(_, file)| file.modified().is_ok_and(|it| it > time))
    }

    /// Whether a file of Apache's was changed after the flag.
    pub fn has_later_file(&self) -> bool {
        files::modified(&self.flag).is_some_and(|time| self.has_changed_since(time))
    }

    /// Whether Apache's files were restored, or Apache has written, since the flag was written. A purge only removes
    /// files, and a copy keeps the last zxid, so neither counts.
    pub fn has_new_data(&self) -> bool {
        match self.recorded().split_first() {
            None => self.has_later_file(),
            Some((zxid, known)) => self.file_lines().any(|it| !known.contains(&it)) && self.zxid_line() != *zxid,
        }
    }

    /// Whether Apache has only some of its old files, and they end earlier. That may be a restore, or a clean-up.
    pub(super) fn has_lost_newest_files(&self) -> bool {
        let count = self.file_lines().count();
        self.recorded()
            .split_first()
            .is_some_and(|(zxid, known)| (1..known.len()).contains(&count) && self.zxid_line() != *zxid)
    }

    /// The flag's lines after the directories.
    fn recorded(&self) -> Vec<String> {
        let text = fs::read(&self.flag).unwrap_or_default();
        String::from_utf8_lossy(&text).lines().skip(2).map(str::to_owned).collect()
    }

    fn zxid_line(&self) -> String {
        last_apache_zxid(&self.dirs[0], &self.dirs[1]).to_string()
    }

    fn file_lines(&self) -> impl Iterator<Item = String> {
        let data = self.files().filter(|(name, _)| name.starts_with("snapshot.") || name.starts_with("log."));
        data.map(|(name, file)| format!("{} {} {}", name.escape_debug(), file.len(), file.mtime()))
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

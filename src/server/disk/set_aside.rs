//! Keeps data that may be the only copy of a write. The server never loads this data, and never deletes it. Only
//! `ringkeeper purge --set-aside` does.
//!
//! | name | holds |
//! |---|---|
//! | `ringkeeper/replaced.<16 hex>/` | the snapshots and segments of a *replaced history*, laid out as a data directory |
//! | `ringkeeper/<name>.damaged` | a file of data that a start could not read |
//! | `before-recovery.<epoch>/` | the data from before `ringkeeper recover` |
//!
//! A file is hard-linked to its new name before anything can delete or overwrite it. On a file system without hard
//! links, it is copied. A name is never used twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use ringkeeper_machines::replica::Inventory;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::mail::SetAsideData;
use ringkeeper_sys::durable::{self, Draft, TEMPORARY_PREFIX, create_durably, sync_directory};
use ringkeeper_sys::layout::{BEFORE_RECOVERY, OURS, REPLACED, is_same_file};

use super::files::DataDirs;
use super::room::bytes_below;

const DAMAGED: &str = "damaged";

/// Paths that belong together: the directories of one name in `dataDir` and `dataLogDir`, or all damaged files.
#[derive(Debug)]
pub struct SetAside {
    /// The name of the directories, or `*.damaged`.
    pub name: String,
    pub paths: Vec<PathBuf>,
}

impl SetAside {
    /// Lists all data that is set aside, by name.
    pub fn list(dirs: &DataDirs) -> Vec<SetAside> {
        let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let name_of = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut found = BTreeMap::<String, Vec<PathBuf>>::new();
        for folder in dirs.folders() {
            for path in entries(folder) {
                if replaced_number(&name_of(&path)).is_some() {
                    found.entry(name_of(&path)).or_default().push(path);
                } else if path.extension() == Some(DAMAGED.as_ref()) {
                    found.entry(format!("*.{DAMAGED}")).or_default().push(path);
                }
            }
            for path in folder.parent().into_iter().flat_map(entries) {
                if name_of(&path).starts_with(BEFORE_RECOVERY) && path.is_dir() {
                    found.entry(name_of(&path)).or_default().push(path);
                }
            }
        }
        found.into_iter().map(|(name, paths)| SetAside { name, paths }).collect()
    }

    /// Describes the data for the operator. Reads directories.
    pub fn describe(self) -> SetAsideData {
        let mut seen_inodes = BTreeSet::new();
        let bytes = self.paths.iter().map(|path| bytes_below(path, &[], &mut seen_inodes)).sum();
        let mut places =
            Vec::from_iter(self.paths.iter().map(|path| path.with_file_name(&self.name).display().to_string()));
        places.dedup();
        SetAsideData { name: self.name, places, bytes }
    }

    /// Deletes a file or a directory. A link is not followed.
    pub fn remove(path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    }

    /// Deletes a replaced history whose replacement has not taken place, so that the server still has the same files.
    pub(super) fn withdraw(self) {
        for path in self.paths.iter().filter(|path| path.exists()) {
            let folder = path.display();
            match SetAside::remove(path) {
                Ok(()) => tracing::info!(%folder, "the data was not replaced, so its second copy is removed"),
                Err(error) => {
                    tracing::warn!(code = "RK2106", %folder, %error, "cannot remove a second copy of the data")
                }
            }
        }
    }

    /// Whether the server still uses all these files. If it is running, it may be just about to replace them, and may
    /// still be copying them.
    pub fn is_in_use(&self, dirs: &DataDirs) -> bool {
        self.has_only(|file| {
            let name = file.file_name().unwrap_or_default();
            name.to_string_lossy().starts_with(TEMPORARY_PREFIX)
                || dirs.folders().any(|folder| have_same_bytes(&folder.join(name), file))
        })
    }

    /// Whether this is a replaced history that holds nothing but hard links to `files`.
    fn has_only_links_to(&self, files: &[PathBuf]) -> bool {
        self.has_only(|link| files.iter().any(|it| it.file_name() == link.file_name() && are_one_file(it, link)))
    }

    /// Whether this is a replaced history whose files all pass `accepts`.
    fn has_only(&self, accepts: impl Fn(&Path) -> bool) -> bool {
        let all_entries = |folder: &Path, holds: &dyn Fn(&Path) -> bool| {
            fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|it| it.is_ok_and(|it| holds(&it.path()))))
        };
        let is_accepted = |inner: &Path| inner.ends_with(OURS) && all_entries(inner, &accepts);
        self.name.starts_with(REPLACED) && self.paths.iter().all(|path| all_entries(path, &is_accepted))
    }
}

fn replaced_number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(REPLACED).filter(|digits| digits.len() == 16)?, 16).ok()
}

fn are_one_file(one: &Path, other: &Path) -> bool {
    matches!((one.symlink_metadata(), other.symlink_metadata()), (Ok(one), Ok(other)) if is_same_file(&one, &other))
}

/// Whether one file is a hard link to the other, or a copy of it. Unreadable files differ.
fn have_same_bytes(one: &Path, other: &Path) -> bool {
    let compare = || -> io::Result<bool> {
        let (mut one, mut other) = (BufReader::new(File::open(one)?), BufReader::new(File::open(other)?));
        loop {
            let (left, right) = (one.fill_buf()?, other.fill_buf()?);
            let length = left.len().min(right.len());
            if length == 0 || left[..length] != right[..length] {
                return Ok(left.is_empty() && right.is_empty());
            }
            one.consume(length);
            other.consume(length);
        }
    };
    are_one_file(one, other) || compare().unwrap_or(false)
}

impl DataDirs {
    /// Links all snapshots, and the segments before `below`, into a new `replaced.*` directory. An error leaves no
    /// directory, and the data must then not be replaced.
    pub(super) fn set_history_aside(&self, below: SegmentId) -> io::Result<SetAside> {
        // Segment numbers start again on an emptied disk, so `below` alone could name an existing directory.
        let after_existing =
            SetAside::list(self).into_iter().filter_map(|it| replaced_number(&it.name)?.checked_add(1));
        let name = format!("{REPLACED}{:016x}", after_existing.fold(below.0, u64::max));
        let copy = SetAside { paths: self.folders().map(|folder| folder.join(&name)).collect(), name };
        if copy.paths.iter().any(|path| path.symlink_metadata().is_ok()) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let link_all = || {
            copy.paths.iter().try_for_each(|path| create_durably(&path.join(OURS)))?;
            for file in self.data_files(below)? {
                link(&file, &file.with_file_name(&copy.name).join(OURS).join(file.file_name().unwrap_or_default()))?;
            }
            copy.paths.iter().try_for_each(|path| sync_directory(&path.join(OURS)))
        };
        match link_all() {
            Ok(()) => Ok(copy),
            Err(error) => {
                copy.withdraw();
                Err(error)
            }
        }
    }

    /// Gives all snapshots, and the segments before `below`, their `*.damaged` names already. Otherwise a crash right
    /// after the repair would leave them as old files, which the next start deletes.
    pub(super) fn link_damaged(&self, below: SegmentId) -> io::Result<()> {
        // One unreadable file must not cost the others their names.
        let mut linked = Ok(());
        for file in self.data_files(below)? {
            let name = damaged_name(&file);
            if !name.exists() {
                linked = linked.and(link(&file, &name));
            }
        }
        self.folders().try_for_each(sync_directory).and(linked)
    }

    /// Removes the directories of replacements that a crash has prevented. Call it only when the data has just been
    /// loaded without damage. Such a directory holds nothing but hard links to that data.
    pub(crate) fn withdraw_unused_copies(&self) {
        let copies = SetAside::list(self);
        let Some(Ok(inventory)) = (!copies.is_empty()).then(|| Inventory::take(self)) else { return };
        let snapshots = inventory.snapshots.iter().map(|zxid| self.snapshot_path(*zxid));
        let segments = inventory.segments.iter().filter(|id| **id >= inventory.floor).map(|id| self.segment_path(*id));
        let loaded = Vec::from_iter(snapshots.chain(segments));
        copies.into_iter().filter(|it| it.has_only_links_to(&loaded)).for_each(SetAside::withdraw);
    }

    /// The segments before `below`, and all snapshots.
    fn data_files(&self, below: SegmentId) -> io::Result<Vec<PathBuf>> {
        let segments = self.segments()?.into_iter().filter(|id| *id < below).map(|id| self.segment_path(id));
        Ok(segments.chain(self.snapshots()?.into_iter().map(|zxid| self.snapshot_path(zxid))).collect())
    }
}

fn link(file: &Path, to: &Path) -> io::Result<()> {
    // Some file systems have no hard links.
    fs::hard_link(file, to).or_else(|_| {
        let draft = Draft::create(to)?;
        io::copy(&mut File::open(file)?, &mut draft.file())?;
        draft.finish()
    })
}

/// `<name>.damaged`, or `<name>.2.damaged` and so on if a file with other contents has that name.
fn damaged_name(file: &Path) -> PathBuf {
    let numbered = (2..u64::MAX).map(|number| format!("{number}.{DAMAGED}"));
    let mut names = [DAMAGED.to_owned()].into_iter().chain(numbered).map(|suffix| file.with_added_extension(suffix));
    names.find(|name| name.symlink_metadata().is_err() || have_same_bytes(file, name)).expect("a name is free")
}

/// Leaves a damaged file only its `*.damaged` name.
pub(super) fn rename_damaged(file: &Path) -> io::Result<()> {
    let name = damaged_name(file);
    if name.exists() { durable::remove(file) } else { durable::rename(file, &name) }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Zxid;

    use super::*;

    fn with_data(root: &Path, content: &str) -> DataDirs {
        let dirs = DataDirs::new(&root.join("data"), &root.join("log"));
        drop(dirs.lock().unwrap());
        fs::write(dirs.snapshot_path(Zxid(7)), content).unwrap();
        fs::write(dirs.segment_path(SegmentId(1)), content).unwrap();
        dirs
    }

    fn names(dirs: &DataDirs) -> Vec<String> {
        SetAside::list(dirs).into_iter().map(|it| it.name).collect()
    }

    /// Sets the data aside, and deletes it as a replacement does.
    fn replace(dirs: &DataDirs) -> SetAside {
        let copy = dirs.set_history_aside(SegmentId(2)).unwrap();
        dirs.data_files(SegmentId(2)).unwrap().iter().for_each(|file| fs::remove_file(file).unwrap());
        copy
    }

    #[test]
    fn the_same_file_names_do_not_overwrite_an_earlier_directory() {
        let temp = tempfile::tempdir().unwrap();
        for (copy, content) in ["first", "second"].map(|it| (replace(&with_data(temp.path(), it)), it)) {
            let aside = DataDirs::new(&copy.paths[0], &copy.paths[1]);
            for file in [aside.snapshot_path(Zxid(7)), aside.segment_path(SegmentId(1))] {
                assert_eq!(fs::read_to_string(file).unwrap(), content);
            }
        }
    }

    #[test]
    fn a_damaged_file_does_not_overwrite_an_earlier_one() {
        let temp = tempfile::tempdir().unwrap();
        for (content, attempts) in [("first", 2), ("second", 1), ("third", 0)] {
            let dirs = with_data(temp.path(), content);
            (0..attempts).for_each(|_| dirs.link_damaged(SegmentId(2)).unwrap());
            dirs.data_files(SegmentId(2)).unwrap().iter().for_each(|file| rename_damaged(file).unwrap());
            assert_eq!(dirs.data_files(SegmentId(2)).unwrap(), [] as [PathBuf; 0]);
        }
        let damaged = SetAside::list(&with_data(temp.path(), "intact")).remove(0);
        let mut contents = Vec::from_iter(damaged.paths.iter().map(|file| fs::read_to_string(file).unwrap()));
        contents.sort();
        assert_eq!(contents, ["first", "first", "second", "second", "third", "third"]);
        assert_eq!(damaged.describe().places.len(), 2);
    }

    #[test]
    fn a_start_removes_only_a_directory_of_links_to_its_own_data() {
        let temp = tempfile::tempdir().unwrap();
        replace(&with_data(temp.path(), "same bytes"));
        let dirs = with_data(temp.path(), "same bytes");
        let noted = dirs.set_history_aside(SegmentId(5)).unwrap();
        fs::write(noted.paths[1].join("note"), "by the operator").unwrap();
        let kept = names(&dirs);
        dirs.set_history_aside(SegmentId(9)).unwrap();
        assert_eq!((kept.len(), names(&dirs).len()), (2, 3));
        dirs.withdraw_unused_copies();
        assert_eq!(names(&dirs), kept);
    }

    #[test]
    fn a_directory_is_in_use_while_the_server_links_or_copies_its_files() {
        let temp = tempfile::tempdir().unwrap();
        let earlier = replace(&with_data(temp.path(), "old bytes"));
        let dirs = with_data(temp.path(), "new bytes");
        let copy = dirs.set_history_aside(SegmentId(2)).unwrap();
        assert_eq!([&earlier, &copy].map(|it| it.is_in_use(&dirs)), [false, true]);

        // Without hard links: the segment has been copied, and the snapshot is on its way.
        let aside = DataDirs::new(&copy.paths[0], &copy.paths[1]);
        let (segment, snapshot) = (aside.segment_path(SegmentId(1)), aside.snapshot_path(Zxid(7)));
        [&segment, &snapshot].into_iter().for_each(|file| fs::remove_file(file).unwrap());
        fs::copy(dirs.segment_path(SegmentId(1)), segment).unwrap();
        let _draft = Draft::create(&snapshot).unwrap();
        assert!(copy.is_in_use(&dirs));
        fs::remove_file(dirs.segment_path(SegmentId(1))).unwrap();
        assert!(!copy.is_in_use(&dirs));
    }
}

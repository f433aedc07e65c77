//! Data that no start reads, kept for the operator while there is room: replaced histories and damaged files.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::files::DataDirs;

/// How many replaced histories a regular purge leaves.
pub const REPLACED_KEPT: usize = 2;

/// What goes together: a damaged file, or the folders of one replaced history.
pub struct SetAside {
    pub paths: Vec<PathBuf>,
    pub is_replaced: bool,
}

impl SetAside {
    /// In the order in which they go: replaced histories, then damaged files; the oldest first.
    pub fn list(dirs: &DataDirs) -> Vec<SetAside> {
        let mut folders = vec![dirs.snapshot_folder(), dirs.journal_folder()];
        folders.dedup();
        let (mut replaced, mut damaged) = (BTreeMap::<u64, Vec<PathBuf>>::new(), Vec::new());
        for entry in folders.into_iter().flat_map(fs::read_dir).flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let digits = name.strip_prefix("replaced.").filter(|digits| digits.len() == 16);
            if let Some(number) = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()) {
                replaced.entry(number).or_default().push(entry.path());
            } else if name.ends_with(".damaged") {
                damaged.push((entry.metadata().and_then(|facts| facts.modified()).ok(), entry.path()));
            }
        }
        damaged.sort();
        let replaced = replaced.into_values().map(|paths| SetAside { paths, is_replaced: true });
        replaced
            .chain(damaged.into_iter().map(|(_, path)| SetAside { paths: vec![path], is_replaced: false }))
            .collect()
    }

    pub fn lies_in(&self, folder: &Path) -> bool {
        self.paths.iter().any(|path| path.parent() == Some(folder))
    }

    /// Deletes one of [`SetAside::paths`]. A link is not followed.
    pub fn remove(path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    }
}

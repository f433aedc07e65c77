//! A history that is replaced as a whole keeps its files under second names, in `ringkeeper/replaced.<16 hex>` of each directory.
//! Such a folder reads like a data directory. The files take room of their own only once the server has given them up.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::files::{DataDirs, create_durably, plain_words, sync_directory};
use crate::journal::SegmentId;
use crate::storage::layout::OURS;

/// Blocks. A server must be able to heal on a full disk, so a failure does not stop it.
pub fn set_history_aside(dirs: &DataDirs, below: SegmentId) {
    let name = format!("replaced.{:016x}", below.0);
    let folder = dirs.snapshot_folder().join(&name);
    match link_all(dirs, &name, below) {
        Ok(()) => tracing::warn!(
            code = "RK2008",
            folder = %folder.display(),
            "the data is replaced by another history: the old one is kept while there is room"
        ),
        Err(error) => {
            let error = plain_words(&error);
            tracing::warn!(code = "RK2106", folder = %folder.display(), error, "cannot set the replaced data aside");
        }
    }
}

fn link_all(dirs: &DataDirs, name: &str, below: SegmentId) -> io::Result<()> {
    let snapshots = dirs.snapshots()?.into_iter().map(|zxid| dirs.snapshot_path(zxid));
    let segments = dirs.segments()?.into_iter().filter(|id| *id < below).map(|id| dirs.segment_path(id));
    let (snapshots, segments): (Vec<PathBuf>, Vec<PathBuf>) = (snapshots.collect(), segments.collect());
    for (folder, files) in [(dirs.snapshot_folder(), snapshots), (dirs.journal_folder(), segments)] {
        let aside = folder.join(name).join(OURS);
        create_durably(&aside)?;
        files.iter().try_for_each(|file| link(file, &aside.join(file.file_name().unwrap_or_default())))?;
        sync_directory(&aside)?;
    }
    Ok(())
}

fn link(file: &Path, to: &Path) -> io::Result<()> {
    // Of an attempt that was given up.
    let _ = fs::remove_file(to);
    // Some file systems have no hard links.
    fs::hard_link(file, to).or_else(|_| fs::copy(file, to).map(drop))
}

//! Measures used and free disk space ([`Room`]), and deletes the history's earlier files when the replica asks for that.
//! `replica/core/space/` makes the decisions.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use ringkeeper_state::room::{Room, RoomOrder, Volume};
use ringkeeper_sys::layout::is_same_directory;

use super::files::DataDirs;
use super::set_aside::SetAside;

/// The pause before retrying a write that failed for lack of space.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The directories are listed again after this time, even if this thread has changed nothing in them.
const LISTING_AGE_MAX: Duration = Duration::from_secs(5);

/// The free space assumed for a file system that reports none of its sizes.
const UNLIMITED: u64 = 1 << 60;

/// Whether the disk or the quota is full, so that the operation may succeed after files are deleted.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub(crate) struct SpaceMeter {
    dirs: DataDirs,
    /// The cached sizes of the server's files, and when they were measured. Free space is not cached.
    cached_usage: Option<(Room, Instant)>,
}

impl SpaceMeter {
    pub(crate) fn new(dirs: DataDirs) -> SpaceMeter {
        SpaceMeter { dirs, cached_usage: None }
    }

    pub(crate) fn on_files_changed(&mut self) {
        self.cached_usage = None;
    }

    /// Deletes the data that `order` names, then measures the space. Blocks.
    pub(crate) fn carry_out(&mut self, order: RoomOrder) -> Room {
        if order.drops_earlier {
            self.drop_earlier_files();
            self.on_files_changed();
        }
        let cached_usage = self.cached_usage.filter(|(_, at)| at.elapsed() < LISTING_AGE_MAX);
        let cached_usage = cached_usage.unwrap_or_else(|| (self.measure_usage(), Instant::now()));
        let (mut space, _) = *self.cached_usage.insert(cached_usage);
        for (volume, folder) in space.volumes.iter_mut().zip(self.folders()) {
            let statvfs = rustix::fs::statvfs(folder).ok().filter(|statvfs| statvfs.f_blocks > 0);
            let free = statvfs.as_ref().map(|it| it.f_bavail.saturating_mul(it.f_frsize));
            volume.free = free.map_or(UNLIMITED, |bytes| bytes.min(UNLIMITED));
            // Some file systems, such as btrfs, make inodes as they need them, and report none.
            volume.free_files = statvfs.filter(|it| it.f_files > 0).map_or(UNLIMITED, |it| it.f_favail);
        }
        space
    }

    fn folders(&self) -> [&Path; 2] {
        [self.dirs.snapshot_folder(), self.dirs.journal_folder()]
    }

    /// Adds up the server's own files on the snapshot volume (index 0) and the journal volume (index 1). The caller
    /// fills in the free space.
    fn measure_usage(&self) -> Room {
        let folders = self.folders();
        let set_aside = Vec::from_iter(SetAside::list(&self.dirs).into_iter().flat_map(|it| it.paths));
        let is_shared = device(folders[0]) == device(folders[1]);
        let mut seen_inodes = BTreeSet::new();
        let sizes = [bytes_below(folders[0], &set_aside, &mut seen_inodes), {
            let is_same = is_same_directory(folders[0], folders[1]);
            if is_same { 0 } else { bytes_below(folders[1], &set_aside, &mut seen_inodes) }
        }];
        let volumes = [0, 1].map(|at| Volume {
            free: 0,
            free_files: 0,
            own: if is_shared { sizes[0] + sizes[1] } else { sizes[at] },
        });
        Room { volumes, is_shared }
    }

    /// Deletes the files from before a synchronization, which only the znode history needs.
    fn drop_earlier_files(&self) {
        for path in self.dirs.history_files().earlier_folders() {
            let file = path.display();
            match SetAside::remove(&path) {
                Ok(()) => tracing::warn!(
                    code = "RK2113",
                    %file,
                    "the disk is nearly full: the history from before a synchronization is deleted"
                ),
                Err(error) => tracing::warn!(code = "RK2106", %file, %error, "cannot delete old files of the history"),
            }
        }
    }
}

fn device(folder: &Path) -> Option<u64> {
    fs::metadata(folder).ok().map(|metadata| metadata.dev())
}

/// The size of a file, or of the files below a directory, without the paths in `skipped`. `seen_inodes`: the files with
/// several hard links that have been seen.
pub(super) fn bytes_below(path: &Path, skipped: &[PathBuf], seen_inodes: &mut BTreeSet<(u64, u64)>) -> u64 {
    let mut file_bytes = |metadata: fs::Metadata| {
        let is_new = metadata.nlink() == 1 || seen_inodes.insert((metadata.dev(), metadata.ino()));
        if is_new { metadata.len() } else { 0 }
    };
    let Ok(entries) = fs::read_dir(path) else { return path.symlink_metadata().map_or(0, file_bytes) };
    let (mut bytes, mut folders) = (0, Vec::new());
    for entry in entries.flatten().filter(|entry| !skipped.contains(&entry.path())) {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
            metadata => bytes += metadata.map_or(0, &mut file_bytes),
        }
    }
    bytes + folders.iter().map(|folder| bytes_below(folder, skipped, seen_inodes)).sum::<u64>()
}

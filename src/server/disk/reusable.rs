//! Keeps a file for reuse as the next segment. When a segment is packed, its original file becomes the reusable file.
//! Without a reusable file, each new segment must be filled with zeros, which doubles the bytes that the journal writes.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringkeeper_state::journal::SegmentId;
use ringkeeper_sys::durable::temporary;

/// A reusable file is kept only while the disk has free space for this many segments, so that it never fills the disk.
const FREE_SEGMENTS_MIN: u64 = 16;

/// From Linux's `asm-generic/fcntl.h`; the crate `libc` lacks it.
const F_SETSIG: i32 = 10;

/// The file of a closed segment under a second, temporary name. Dropping it deletes that name, and blocks.
pub(crate) struct RetiredFile {
    segment: SegmentId,
    path: PathBuf,
    bytes: u64,
}

impl RetiredFile {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn has_free_space(&self) -> bool {
        let disk = self.path.parent().and_then(|folder| rustix::fs::statvfs(folder).ok());
        disk.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) / FREE_SEGMENTS_MIN >= self.bytes)
    }

    /// Whether the file has no other hard link and is not open elsewhere. A backup may still be reading it.
    fn is_unused(&self) -> bool {
        let Ok(file) = File::open(&self.path) else { return false };
        let fd = file.as_raw_fd();
        // The kernel grants a write lease only if no other descriptor has the file open. If the file is opened during
        // the lease, the kernel sends a signal. Choose SIGURG, which is ignored, because SIGIO would kill the process.
        // SAFETY: both commands take an integer, and `file` keeps the descriptor open.
        let is_only_opener = unsafe {
            libc::fcntl(fd, F_SETSIG, libc::SIGURG) == 0 && libc::fcntl(fd, libc::F_SETLEASE, libc::F_WRLCK) == 0
        };
        is_only_opener && file.metadata().is_ok_and(|metadata| metadata.nlink() == 1 && metadata.len() == self.bytes)
    }
}

impl Drop for RetiredFile {
    fn drop(&mut self) {
        // This fails if the file has become a segment. After any other failure, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// Passes at most one file from the packer to the task that prepares segments. Calls may block, but never under the
/// lock.
#[derive(Default)]
pub(crate) struct ReusableFile(Mutex<Option<RetiredFile>>);

impl ReusableFile {
    /// Hard-links the file of `segment` before it is replaced. Returns `None` if there is a reusable file already, space is
    /// low, or linking fails.
    pub(crate) fn link_for_reuse(&self, segment: SegmentId, file: &Path, bytes: u64) -> Option<RetiredFile> {
        if self.slot().is_some() {
            return None;
        }
        let retired =
            RetiredFile { segment, path: temporary(&file.with_file_name(format!("spare.{:016x}", segment.0))), bytes };
        (retired.has_free_space() && fs::hard_link(file, &retired.path).is_ok()).then_some(retired)
    }

    /// Makes the file available for reuse. The packed file's rename must be durable, or a crash could restore this file
    /// as the segment.
    pub(crate) fn keep(&self, retired: RetiredFile) {
        let replaced = self.slot().replace(retired);
        drop(replaced);
    }

    /// Takes the reusable file if it can be reused for `segment`. Otherwise deletes the reusable file.
    pub(crate) fn take_for(&self, segment: SegmentId, bytes: u64) -> Option<RetiredFile> {
        let retired = self.slot().take()?;
        // The journal recognizes leftover batches by their lower segment number.
        (retired.segment < segment && retired.bytes == bytes && retired.is_unused()).then_some(retired)
    }

    pub(crate) fn delete_if_space_is_low(&self) {
        let retired = self.slot().take();
        retired.filter(RetiredFile::has_free_space).into_iter().for_each(|retired| self.keep(retired));
    }

    fn slot(&self) -> MutexGuard<'_, Option<RetiredFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl ReusableFile {
    /// With this file, as if packing had freed it.
    pub(crate) fn of(segment: SegmentId, path: &Path) -> ReusableFile {
        ReusableFile(Mutex::new(Some(RetiredFile {
            segment,
            path: path.into(),
            bytes: fs::metadata(path).unwrap().len(),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_anybody_may_still_read_is_deleted_and_not_reused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("reusable");
        let reusable = || fs::write(&path, b"old").map(|()| ReusableFile::of(SegmentId(3), &path)).unwrap();
        let is_taken = |reusable: ReusableFile, segment, bytes| {
            let is_taken = reusable.take_for(SegmentId(segment), bytes).is_some();
            assert!(!path.exists());
            is_taken
        };
        assert!(is_taken(reusable(), 5, 3));
        assert!(!is_taken(reusable(), 5, 4), "another length");
        assert!(!is_taken(reusable(), 3, 3), "its old batches would count");
        let (read, _reader) = (reusable(), File::open(&path).unwrap());
        assert!(!is_taken(read, 5, 3));
        let linked = reusable();
        fs::hard_link(&path, folder.path().join("backup")).unwrap();
        assert!(!is_taken(linked, 5, 3));
    }

    #[test]
    fn none_is_kept_on_a_disk_that_is_short_of_room() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("segment");
        fs::write(&path, b"old").unwrap();
        let reusable = ReusableFile::default();
        assert!(reusable.link_for_reuse(SegmentId(1), &path, u64::MAX).is_none());
        reusable.keep(RetiredFile { segment: SegmentId(1), path, bytes: u64::MAX });
        reusable.delete_if_space_is_low();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}

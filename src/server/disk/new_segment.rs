//! Prepares the next journal segment, by reusing an old file or filling a new file with zeros. Every block has then
//! been written once, so a journal write allocates no blocks and its sync does not touch the file system's log.
//!
//! The old file is either a purged segment (`recycle`), or the reusable file (`reusable.rs`).

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use ringkeeper_state::journal::SegmentId;
use ringkeeper_sys::durable;

use super::bulk::TaskContext;
use super::bulk_file::NewFile;
use super::packer::lock_segment_names;
use super::reusable::ReusableFile;
use super::write_throttle::{JournalActivity, WriteThrottle};

/// A new segment is filled in slices of this size, so that the journal can write in between.
const FILL_CHUNK_BYTES: usize = 256 << 10;

/// The time between two checks of a busy journal.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone)]
pub(super) struct NewSegment {
    pub segment: SegmentId,
    pub path: PathBuf,
    /// Whole blocks.
    pub bytes: u64,
    /// A segment that is not needed any more. It is gone afterwards.
    pub recycle: Option<PathBuf>,
    /// `forceSync`: whether names are synced, or the kernel decides when they are durable.
    pub force_sync: bool,
}

impl NewSegment {
    /// Makes the file, with a durable name.
    ///
    /// A reused file need not be cleared: its old batches carry a lower segment number, so the journal ignores them. A
    /// new file is filled at a speed that depends on the journal's `activity`.
    pub(super) async fn prepare(
        self,
        context: &TaskContext,
        reusable: &Arc<ReusableFile>,
        activity: &JournalActivity,
    ) -> io::Result<()> {
        let (this, reusable) = (self.clone(), reusable.clone());
        if context.unblock(move || this.reuse(&reusable)).await? {
            return Ok(());
        }
        let mut file = NewFile::create(context, self.path.clone()).await?;
        if let Err(error) = fill_with_zeros(context, &mut file, self.bytes, activity).await {
            file.discard().await;
            return Err(error);
        }
        file.close(move |draft| {
            let _names_lock = lock_segment_names();
            if self.force_sync { draft.finish() } else { draft.finish_unsynced() }?;
            self.remove_old();
            Ok(())
        })
        .await
    }

    /// False if there is no file to use again.
    fn reuse(&self, reusable: &ReusableFile) -> io::Result<bool> {
        let _names_lock = lock_segment_names();
        // A file with a second hard link is still someone's data, and must not be overwritten.
        let is_reusable =
            |old: &&PathBuf| fs::metadata(old).is_ok_and(|old| old.len() == self.bytes && old.nlink() == 1);
        if let Some(old) = self.recycle.as_ref().filter(is_reusable) {
            return self.rename_into_place(old).map(|()| true);
        }
        let Some(freed) = reusable.take_for(self.segment, self.bytes) else { return Ok(false) };
        match self.rename_into_place(freed.path()) {
            // Another process has deleted the reusable file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            taken => taken?,
        }
        self.remove_old();
        Ok(true)
    }

    fn rename_into_place(&self, file: &Path) -> io::Result<()> {
        if self.force_sync { durable::rename(file, &self.path) } else { fs::rename(file, &self.path) }
    }

    /// Deletes the old segment when it could not be reused, because its size differs (as after packing) or it has
    /// another hard link.
    fn remove_old(&self) {
        if let Some(old) = &self.recycle {
            let _ = if self.force_sync { durable::remove(old) } else { fs::remove_file(old) };
        }
    }
}

async fn fill_with_zeros(
    context: &TaskContext,
    file: &mut NewFile,
    bytes: u64,
    activity: &JournalActivity,
) -> io::Result<()> {
    file.reserve(bytes).await?;
    let (zeros, mut throttle) = (vec![0; FILL_CHUNK_BYTES], WriteThrottle::begin(activity));
    for at in (0..bytes).step_by(FILL_CHUNK_BYTES) {
        throttle.wait_for_journal(context, at, POLL_INTERVAL).await;
        file.write_blocks(&zeros[..(bytes - at).min(FILL_CHUNK_BYTES as u64) as usize]).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::bulk::with_and_without_io_uring;
    use super::*;

    #[test]
    fn zeros_are_written_only_if_no_file_can_be_used_again() {
        const BYTES: usize = FILL_CHUNK_BYTES + 8192;
        with_and_without_io_uring(async |context| {
            let folder = tempfile::tempdir().unwrap();
            let [path, old, freed] = ["next", "old", "freed"].map(|name| folder.path().join(name));
            fs::write(&freed, vec![2; BYTES]).unwrap();
            let reusable = Arc::new(ReusableFile::of(SegmentId(1), &freed));
            for (old_bytes, first) in [(BYTES, 1), (100, 2), (100, 0)] {
                fs::write(&old, vec![1; old_bytes]).unwrap();
                let (segment, recycle) = (SegmentId(9), Some(old.clone()));
                let next = NewSegment { segment, path: path.clone(), bytes: BYTES as u64, recycle, force_sync: true };
                next.prepare(&context, &reusable, &JournalActivity::default()).await.unwrap();
                assert!(fs::read(&path).unwrap() == vec![first; BYTES] && !old.exists(), "{first}");
            }
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        });
    }
}

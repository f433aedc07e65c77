//! The background task that packs closed journal segments, newest first. `journal/packing.rs` does the conversion.
//!
//! The packed file is written under a temporary name, synced, verified from the disk, and renamed over the segment. A
//! crash leaves either version under that name, and both contain the same batches. No other work waits for packing, so
//! it yields to the journal and to other tasks.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures_lite::FutureExt;
use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::journal::packed::{FRONT_BYTES, Packed, Stored};
use ringkeeper_state::journal::packing::Packing;
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_sys::durable::{Draft, sync_directory};
use ringkeeper_wire::base::limits;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, WeakUnboundedSender, unbounded_channel};

use super::bulk::{BulkTasks, Job, TaskContext};
use super::bulk_file::{NewFile, ReadAhead};
use super::files::DataDirs;
use super::read_throttle::{READ_BYTES, ReadThrottle, ThrottledFile};
use super::reusable::ReusableFile;
use super::write_throttle::{JournalActivity, WriteThrottle};

/// The time between two checks of a busy journal. Nobody waits for a packed file.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The time after which a segment that could not be packed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Held by any thread that deletes, renames or recycles (reuses the file of) a segment. It prevents two races:
///
/// - The packer renames its file into place just after the segment was deleted, so the segment reappears.
/// - The packer replaces a file that another thread has just checked for reuse, so the short packed file is reused.
pub(crate) fn lock_segment_names() -> MutexGuard<'static, ()> {
    static NAMES: Mutex<()> = Mutex::new(());
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds the task to `bulk`. Send it a segment's id once that segment's first batch is durable, because all earlier
/// segments are then closed. The task stops when the sender is dropped.
pub(crate) fn add(
    bulk: &mut BulkTasks,
    dirs: DataDirs,
    activity: Arc<JournalActivity>,
    reusable: Arc<ReusableFile>,
    read_throttle: Arc<ReadThrottle>,
) -> UnboundedSender<SegmentId> {
    let (sender, started_segments) = unbounded_channel();
    let files = Publisher { dirs, reusable, read_throttle, journal_sender: sender.downgrade() };
    bulk.add(Job::Packing, async move |context| Packer::new(context, files, activity, started_segments).run().await);
    sender
}

struct Packer {
    /// Runs blocking calls (`unblock`) on another thread.
    context: TaskContext,
    files: Publisher,
    activity: Arc<JournalActivity>,
    /// Receives the id of each segment that the journal starts to write.
    started_segments: UnboundedReceiver<SegmentId>,
    open_segment: Option<SegmentId>,
    to_pack: BTreeSet<SegmentId>,
    to_retry: Vec<SegmentId>,
}

#[derive(PartialEq, Eq, Debug)]
enum PackOutcome {
    Packed,
    /// The segment is gone, packed already, or not worth packing.
    Skipped,
    /// The segment has another hard link, so packing would free no space. It is tried again later.
    Linked,
    Damaged(String),
}

impl Packer {
    fn new(
        context: TaskContext,
        files: Publisher,
        activity: Arc<JournalActivity>,
        started_segments: UnboundedReceiver<SegmentId>,
    ) -> Packer {
        Packer {
            context,
            files,
            activity,
            started_segments,
            open_segment: None,
            to_pack: BTreeSet::new(),
            to_retry: Vec::new(),
        }
    }

    async fn run(&mut self) {
        // A full disk is logged once, not for each segment.
        let mut has_failed = false;
        while self.wait().await {
            let Some(segment) = self.to_pack.pop_last() else { continue };
            let file = self.files.dirs.segment_path(segment);
            let file = file.display();
            match self.pack(segment).await {
                Ok(PackOutcome::Packed) => has_failed = false,
                Ok(PackOutcome::Skipped) => {}
                Ok(PackOutcome::Linked) => self.to_retry.push(segment),
                Ok(PackOutcome::Damaged(what)) => {
                    tracing::warn!(code = "RK2121", %file, what, "a closed segment is damaged, so this journal file \
                    is left unpacked");
                }
                Err(error) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(code = "RK2120", %file, %error, "cannot pack a segment of the journal now; \
                        nothing is lost, and packing is retried");
                    }
                    self.to_retry.push(segment);
                }
            }
        }
    }

    /// Waits until there may be work. False when the journal has ended.
    async fn wait(&mut self) -> bool {
        if self.to_pack.is_empty() {
            let (started_segments, context) = (&mut self.started_segments, &self.context);
            let timeout = async {
                context.sleep(RETRY_PAUSE).await;
                Err(TryRecvError::Empty)
            };
            match context
                .idle(async { started_segments.recv().await.ok_or(TryRecvError::Disconnected) }.or(timeout))
                .await
            {
                Ok(segment) => self.queue_segments_before(segment).await,
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return false,
            }
            self.to_pack.extend(self.to_retry.drain(..));
        }
        self.queue_closed_segments().await
    }

    /// Queues the segments that were closed since the last call. Returns false when the journal's thread has ended.
    async fn queue_closed_segments(&mut self) -> bool {
        loop {
            match self.started_segments.try_recv() {
                Ok(segment) => self.queue_segments_before(segment).await,
                Err(end) => return end == TryRecvError::Empty,
            }
        }
    }

    /// Queues the segments before `open_segment` for packing.
    async fn queue_segments_before(&mut self, open_segment: SegmentId) {
        if let Some(previous) = self.open_segment {
            self.to_pack.insert(previous);
        } else {
            // The first call adds the segments of earlier processes. If they cannot be listed, the next call tries
            // again.
            let dirs = self.files.dirs.clone();
            let Ok(all) = self.context.unblock(move || dirs.segments()).await else { return };
            self.to_pack.extend(all.into_iter().filter(|segment| *segment < open_segment));
        }
        self.open_segment = Some(open_segment);
    }

    async fn pack(&mut self, segment: SegmentId) -> io::Result<PackOutcome> {
        let (context, path) = (self.context.clone(), self.files.dirs.segment_path(segment));
        let outcome = self.replace(segment, NewFile::create(&context, path.clone())).await;
        // If the file has been recycled meanwhile, the bytes that were read mean nothing.
        let is_gone = context.unblock(move || path.try_exists().is_ok_and(|exists| !exists)).await;
        if is_gone { Ok(PackOutcome::Skipped) } else { outcome }
    }

    /// Packs the segment into the new file `packed`, and renames that over it. The file is created only if the segment
    /// is worth packing.
    async fn replace(
        &mut self,
        segment: SegmentId,
        packed: impl Future<Output = io::Result<NewFile>>,
    ) -> io::Result<PackOutcome> {
        let dirs = self.files.dirs.clone();
        let (packing, original, original_metadata) = match self.context.unblock(move || begin(&dirs, segment)).await? {
            Ok(opened) => opened,
            Err(outcome) => return Ok(outcome),
        };
        let mut packed = packed.await?;
        let mut original = ReadAhead::new(&self.context, original, original_metadata.len()).await;
        let written = self.write(packing, &mut original, &mut packed).await;
        original.close().await;
        let header = match written {
            Ok(Ok(header)) => header,
            unfinished => {
                packed.discard().await;
                return unfinished.map(|outcome| outcome.err().unwrap_or(PackOutcome::Skipped));
            }
        };
        let modified = original_metadata.modified();
        let draft = packed.close(move |draft| complete(draft.file(), &header, modified?).map(|()| draft)).await?;
        // Preload the file slowly for the verification. On an error, `publish` reads the rest and reports it.
        let _ = self.preload(draft.file()).await;
        let files = self.files.clone();
        self.context.unblock(move || files.publish(segment, &original_metadata, draft)).await
    }

    /// Reads a file into the page cache at the throttle's pace. It sleeps in the task, because other jobs share the
    /// thread for blocking calls.
    async fn preload(&self, file: &File) -> io::Result<()> {
        let file = Arc::new(file.try_clone()?);
        for offset in (0..).step_by(READ_BYTES) {
            if let Some(pause) = self.files.read_throttle.required_pause(Instant::now()) {
                self.context.sleep(pause).await;
            }
            let (file, throttle) = (file.clone(), self.files.read_throttle.clone());
            let read = move || {
                // A deadline of "now" makes this read count for the throttle without sleeping.
                let (file, mut piece) = (ThrottledFile::new(file, &throttle, Some(Instant::now())), Vec::new());
                file.read_at(offset, READ_BYTES, &mut piece).map(|()| piece.len())
            };
            if self.context.unblock(read).await? < READ_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Writes the packed file except for its header. Returns the header, or the reason why the segment is not packed.
    async fn write(
        &mut self,
        mut packing: Packing,
        original: &mut ReadAhead,
        packed: &mut NewFile,
    ) -> io::Result<Result<Vec<u8>, PackOutcome>> {
        let damaged = |error: &dyn ToString| Ok(Err(PackOutcome::Damaged(error.to_string())));
        let activity = self.activity.clone();
        let (mut throttle, mut frame) = (WriteThrottle::begin(&activity), Vec::new());
        packed.append(&[0; FRONT_BYTES]).await?;
        loop {
            throttle.wait_for_journal(&self.context, packing.offset(), POLL_INTERVAL).await;
            if !self.queue_closed_segments().await {
                return Ok(Err(PackOutcome::Skipped));
            }
            if let Err(error) = original.advance(packing.offset(), Some(&self.files.read_throttle)).await {
                return damaged(&error);
            }
            match packing.pack_frame(original, &mut frame) {
                Ok(true) => packed.append(&frame).await?,
                Ok(false) => break,
                Err(error) => return damaged(&error),
            }
        }
        match packing.complete() {
            Ok(ends) => packed.append(&ends.back).await.map(|()| Ok(ends.front)),
            Err(error) => damaged(&error),
        }
    }
}

/// Whether the packer is replacing this closed segment, or is going to. The call blocks.
pub(crate) fn is_to_be_packed(dirs: &DataDirs, segment: SegmentId) -> bool {
    matches!(begin(dirs, segment), Ok(Ok(_)))
}

/// Begins to pack a segment, or tells why it is left as it is.
fn begin(dirs: &DataDirs, segment: SegmentId) -> io::Result<Result<(Packing, File, Metadata), PackOutcome>> {
    let original = File::open(dirs.segment_path(segment))?;
    let original_metadata = original.metadata()?;
    // Only an unpacked segment consists of whole blocks.
    if !original_metadata.len().is_multiple_of(limits::BLOCK_BYTES as u64) {
        return Ok(Err(PackOutcome::Skipped));
    }
    // Packing needs the first block of this segment and of the next, whose header shows where this segment ends.
    let (mut first_block, mut next_first_block) = (Vec::new(), Vec::new());
    CachedFile(&original).read_at(0, limits::BLOCK_BYTES, &mut first_block)?;
    match dirs.read_segment_at(SegmentId(segment.0 + 1), 0, limits::BLOCK_BYTES, &mut next_first_block) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
            return Ok(Err(PackOutcome::Skipped));
        }
        read => read?,
    }
    Ok(
        match Packing::begin(segment, original_metadata.len(), &first_block, &next_first_block)
            .filter(Packing::is_worth_it)
        {
            None => Err(PackOutcome::Skipped),
            Some(_) if original_metadata.nlink() > 1 => Err(PackOutcome::Linked),
            Some(packing) => Ok((packing, original, original_metadata)),
        },
    )
}

/// Makes a packed file whole and durable. The call blocks.
fn complete(packed: &File, header: &[u8], modified: SystemTime) -> io::Result<()> {
    packed.write_all_at(header, 0)?;
    // The time shows an operator when the segment was written.
    let _ = packed.set_modified(modified);
    packed.sync_all()?;
    // Drop the cached pages, so that the verification reads from the disk.
    let _ = rustix::fs::fadvise(packed, 0, None, rustix::fs::Advice::DontNeed);
    Ok(())
}

/// The steps that block.
#[derive(Clone)]
struct Publisher {
    dirs: DataDirs,
    /// Keeps a replaced original, for reuse as the next segment.
    reusable: Arc<ReusableFile>,
    read_throttle: Arc<ReadThrottle>,
    /// Shows whether the server is stopping: its strong count is 0 once the journal's thread has exited.
    journal_sender: WeakUnboundedSender<SegmentId>,
}

impl Publisher {
    /// Verifies the packed file and renames it over the segment, if that is still the file described by
    /// `original_metadata`.
    fn publish(&self, segment: SegmentId, original_metadata: &Metadata, draft: Draft) -> io::Result<PackOutcome> {
        let (path, packed) = (self.dirs.segment_path(segment), draft.file());
        Packed::open(segment, &CachedFile(packed))?
            .ok_or_else(|| io::Error::other("the packed file cannot be read back"))?
            .check()?;
        let _ = rustix::fs::fadvise(packed, 0, None, rustix::fs::Advice::DontNeed);
        let after = packed.metadata()?.len();
        // Keep the original open during the rename. Its blocks are then freed at `drop`, outside the lock, because
        // freeing them is slow.
        let original = File::open(&path)?;
        let freed = {
            let _names_lock = lock_segment_names();
            if self.journal_sender.strong_count() == 0 || fs::metadata(&path)?.ino() != original_metadata.ino() {
                return Ok(PackOutcome::Skipped);
            }
            // Hard-link the original for reuse. It becomes the reusable file only after the rename is durable.
            let freed = self.reusable.link_for_reuse(segment, &path, original_metadata.len());
            draft.finish_unsynced()?;
            freed
        };
        drop(original);
        sync_directory(self.dirs.journal_folder())?;
        freed.into_iter().for_each(|freed| self.reusable.keep(freed));
        tracing::debug!(file = %path.display(), before = original_metadata.len(), after, "segment packed");
        Ok(PackOutcome::Packed)
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::mpsc;

    use ringkeeper_state::journal::written::Written;
    use ringkeeper_sys::durable::temporary;
    use ringkeeper_wire::base::Zxid;

    use super::super::bulk::with_and_without_io_uring;
    use super::super::new_segment::NewSegment;
    use super::*;

    const SEGMENT_BYTES: u64 = 64 << 10;
    const FIRST: SegmentId = SegmentId(1);

    /// A packer on a journal of one write in each batch, and the sender that keeps it at work.
    struct Rig {
        packer: Packer,
        dirs: DataDirs,
        written: Written,
        sender: Option<UnboundedSender<SegmentId>>,
        _root: tempfile::TempDir,
    }

    impl Rig {
        fn new(context: TaskContext) -> Rig {
            let root = tempfile::tempdir().unwrap();
            let dirs = DataDirs::new(root.path(), root.path());
            fs::create_dir_all(dirs.journal_folder()).unwrap();
            let mut written = Written::behind(Zxid::ZERO, SEGMENT_BYTES);
            for zxid in 1..=56 {
                written.append(zxid, 100);
                written.flush();
            }
            written.files.iter().for_each(|(segment, bytes)| fs::write(dirs.segment_path(*segment), bytes).unwrap());
            let (sender, receiver) = unbounded_channel();
            let files = Publisher {
                dirs: dirs.clone(),
                reusable: Arc::default(),
                read_throttle: Arc::default(),
                journal_sender: sender.downgrade(),
            };
            let packer = Packer::new(context, files, Arc::default(), receiver);
            Rig { packer, dirs, written, sender: Some(sender), _root: root }
        }

        fn path(&self) -> PathBuf {
            self.dirs.segment_path(FIRST)
        }

        fn has_temporary(&self) -> bool {
            temporary(&self.path()).symlink_metadata().is_ok()
        }

        fn is_untouched(&self) -> bool {
            fs::read(self.path()).unwrap() == self.written.files[&FIRST] && !self.has_temporary()
        }

        /// Prepares a new segment, which may reuse the first segment's file, and returns its bytes.
        async fn recycle(&self, reusable: &Arc<ReusableFile>) -> Vec<u8> {
            let (segment, recycle) = (SegmentId(9), Some(self.path()));
            let path = self.dirs.segment_path(segment);
            let next = NewSegment { segment, path: path.clone(), bytes: SEGMENT_BYTES, recycle, force_sync: false };
            next.prepare(&self.packer.context, reusable, &JournalActivity::default()).await.unwrap();
            fs::read(path).unwrap()
        }
    }

    #[test]
    fn only_segments_before_the_one_being_written_are_taken() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            assert_eq!(rig.written.files.len(), 5, "the last is prepared");
            rig.packer.queue_segments_before(SegmentId(3)).await;
            rig.packer.queue_segments_before(SegmentId(4)).await;
            assert_eq!(rig.packer.to_pack, [1, 2, 3].map(SegmentId).into());
            for (number, is_packed) in [(3, true), (2, true), (1, true), (1, false), (4, false), (5, false)] {
                assert_eq!(is_to_be_packed(&rig.dirs, SegmentId(number)), is_packed);
                assert_eq!(rig.packer.pack(SegmentId(number)).await.unwrap() == PackOutcome::Packed, is_packed);
            }
            let mut bytes = Vec::new();
            for (segment, file) in &rig.written.files {
                rig.dirs.read_segment(*segment, &mut bytes).unwrap();
                assert!(bytes == *file);
            }
            rig.dirs.unpack_segment(FIRST).unwrap();
            assert!(rig.is_untouched());
        });
    }

    #[test]
    fn a_full_disk_leaves_nothing_behind() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context.clone());
            let full = NewFile::create(&context, rig.path()).await.unwrap().on_full_disk().await;
            let error = rig.packer.replace(FIRST, async { Ok(full) }).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
            assert!(rig.is_untouched());
            assert_eq!(rig.packer.pack(FIRST).await.unwrap(), PackOutcome::Packed);
        });
    }

    #[test]
    fn nothing_is_renamed_after_the_journal_has_ended() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            rig.sender = None;
            assert_eq!(rig.packer.pack(FIRST).await.unwrap(), PackOutcome::Skipped);
            assert!(rig.is_untouched());
        });
    }

    #[test]
    fn a_segment_that_is_deleted_meanwhile_does_not_come_back() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            let (path, (locked, is_locked)) = (rig.path(), mpsc::channel());
            let deleter = std::thread::spawn(move || {
                let _names_lock = lock_segment_names();
                locked.send(()).unwrap();
                while !temporary(&path).exists() {
                    std::thread::sleep(Duration::from_millis(1));
                }
                fs::remove_file(&path).unwrap();
            });
            is_locked.recv().unwrap();
            assert_eq!(rig.packer.pack(FIRST).await.unwrap(), PackOutcome::Skipped);
            deleter.join().unwrap();
            assert!(!rig.path().exists() && !rig.has_temporary());
        });
    }

    #[test]
    fn a_file_with_another_name_is_neither_packed_nor_recycled() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            let link = rig.path().with_file_name("kept");
            fs::hard_link(rig.path(), &link).unwrap();
            assert_eq!(rig.packer.pack(FIRST).await.unwrap(), PackOutcome::Linked);
            assert_eq!(rig.recycle(&Arc::default()).await, [0; SEGMENT_BYTES as usize]);
            assert!(fs::read(link).unwrap() == rig.written.files[&FIRST] && !rig.path().exists());
        });
    }

    #[test]
    fn a_packed_file_is_not_recycled() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            assert_eq!(rig.packer.pack(FIRST).await.unwrap(), PackOutcome::Packed);
            assert_eq!(rig.recycle(&Arc::default()).await, [0; SEGMENT_BYTES as usize]);
            assert!(!rig.path().exists());
        });
    }

    #[test]
    fn the_file_that_packing_frees_becomes_the_next_segment() {
        with_and_without_io_uring(async |context| {
            let mut rig = Rig::new(context);
            for number in [2, 1] {
                assert_eq!(rig.packer.pack(SegmentId(number)).await.unwrap(), PackOutcome::Packed);
            }
            assert!(rig.recycle(&rig.packer.files.reusable).await == rig.written.files[&SegmentId(2)]);
            assert_eq!(fs::read_dir(rig.dirs.journal_folder()).unwrap().count(), 5, "only segments");
        });
    }
}

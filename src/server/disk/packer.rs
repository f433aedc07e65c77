//! The thread that packs closed segments (`journal/packing.rs`), the newest first.
//!
//! The packed file is written aside, synced, read back from the disk, and renamed over the segment. A crash leaves the
//! one or the other under that name, and readers get the same batches from both. No other work waits for this, so it
//! gives way to the journal and to other threads.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::journal::packed::{FRONT_BYTES, Packed, Stored};
use ringkeeper_state::journal::packing::Packing;
use ringkeeper_sys::durable::{Draft, private, sync_directory};
use ringkeeper_wire::base::limits;

use super::files::DataDirs;
use super::segment_file::{CachedFile, Uncached};
use super::write_throttle::{JournalActivity, WriteThrottle};

/// The nice value of the thread: other threads get more of a shared CPU.
const NICE: i32 = 10;

/// The time between two checks of a busy journal. Nobody waits for a packed file.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The time after which a segment that could not be packed is tried again.
const RETRY: Duration = Duration::from_secs(60);

/// The file is synced each time after this many bytes. One large sync at the end would delay the journal's writes.
const SYNC_BYTES: usize = 4 << 20;

/// A thread holds this lock while it deletes, renames or recycles a segment of a running server. Otherwise the packed
/// file could bring a deleted name back, or be recycled in place of the file that was checked.
pub fn lock_segment_names() -> MutexGuard<'static, ()> {
    static NAMES: Mutex<()> = Mutex::new(());
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the thread. Send it each segment in which a first batch has landed: those before it are closed. It gives up
/// its work when the sender is dropped.
pub fn start(dirs: DataDirs, activity: Arc<JournalActivity>) -> io::Result<mpsc::Sender<SegmentId>> {
    let (sender, written) = mpsc::channel();
    std::thread::Builder::new().name("journal-packer".into()).spawn(move || {
        // On Linux this changes only the calling thread.
        let _ = rustix::process::setpriority_process(None, NICE);
        Packer { dirs, activity, written, open: None, waiting: BTreeSet::new(), later: Vec::new() }.run();
    })?;
    Ok(sender)
}

struct Packer {
    dirs: DataDirs,
    activity: Arc<JournalActivity>,
    written: mpsc::Receiver<SegmentId>,
    /// The segment being written.
    open: Option<SegmentId>,
    waiting: BTreeSet<SegmentId>,
    /// To be tried again.
    later: Vec<SegmentId>,
}

#[derive(PartialEq, Eq, Debug)]
enum PackOutcome {
    Packed,
    /// The segment is gone, packed already, or not worth packing.
    Skipped,
    /// The segment has another hard link, which would keep its blocks.
    Linked,
    Damaged(String),
}

impl Packer {
    fn run(&mut self) {
        // A full disk is logged once, not for each segment.
        let mut has_failed = false;
        while self.wait() {
            let Some(segment) = self.waiting.pop_last() else { continue };
            let file = self.dirs.segment_path(segment);
            let file = file.display();
            match self.pack(segment) {
                Ok(PackOutcome::Packed) => has_failed = false,
                Ok(PackOutcome::Skipped) => {}
                Ok(PackOutcome::Linked) => self.later.push(segment),
                Ok(PackOutcome::Damaged(what)) => {
                    tracing::warn!(code = "RK2121", %file, what, "a closed segment is damaged, and is left as it is");
                }
                Err(error) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(code = "RK2120", %file, %error, "cannot pack a segment now; nothing is lost");
                    }
                    self.later.push(segment);
                }
            }
        }
    }

    /// Waits until there may be work. False when the journal has ended.
    fn wait(&mut self) -> bool {
        if self.waiting.is_empty() {
            match self.written.recv_timeout(RETRY) {
                Ok(segment) => self.close_before(segment),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return false,
            }
            self.waiting.extend(self.later.drain(..));
        }
        self.take_closed()
    }

    /// False when the journal has ended.
    fn take_closed(&mut self) -> bool {
        loop {
            match self.written.try_recv() {
                Ok(segment) => self.close_before(segment),
                Err(end) => return end == TryRecvError::Empty,
            }
        }
    }

    fn close_before(&mut self, open: SegmentId) {
        if let Some(before) = self.open {
            self.waiting.insert(before);
        } else {
            // The first call adds the segments of earlier runs. If they cannot be listed, the next call tries again.
            let Ok(all) = self.dirs.segments() else { return };
            self.waiting.extend(all.into_iter().filter(|segment| *segment < open));
        }
        self.open = Some(open);
    }

    fn pack(&mut self, segment: SegmentId) -> io::Result<PackOutcome> {
        let path = self.dirs.segment_path(segment);
        let outcome = self.replace(segment, &path);
        // If the file has been recycled meanwhile, the bytes that were read mean nothing.
        if path.try_exists().is_ok_and(|exists| !exists) { Ok(PackOutcome::Skipped) } else { outcome }
    }

    fn replace(&mut self, segment: SegmentId, path: &Path) -> io::Result<PackOutcome> {
        let before = fs::metadata(path)?;
        if !before.len().is_multiple_of(limits::BLOCK_BYTES as u64) {
            return Ok(PackOutcome::Skipped);
        }
        let original = Uncached::open(path)?;
        let (mut front, mut next_front) = (Vec::new(), Vec::new());
        original.read_at(0, limits::BLOCK_BYTES, &mut front)?;
        match self.dirs.read_segment_at(SegmentId(segment.0 + 1), 0, limits::BLOCK_BYTES, &mut next_front) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                return Ok(PackOutcome::Skipped);
            }
            read => read?,
        }
        let Some(packing) = Packing::begin(segment, before.len(), &front, &next_front).filter(Packing::is_worth_it)
        else {
            return Ok(PackOutcome::Skipped);
        };
        if before.nlink() > 1 {
            return Ok(PackOutcome::Linked);
        }
        let draft = Draft::open(path, DataDirs::temporary(path), private().read(true))?;
        let packed = draft.file();
        match self.write(packing, &original, packed)? {
            PackOutcome::Packed => {}
            other => return Ok(other),
        }
        // The time shows an operator when the segment was written.
        let _ = packed.set_modified(before.modified()?);
        packed.sync_all()?;
        // To read it from the page cache would prove nothing.
        let _ = rustix::fs::fadvise(packed, 0, None, rustix::fs::Advice::DontNeed);
        Packed::open(segment, &CachedFile(packed))?
            .ok_or_else(|| io::Error::other("it does not read back"))?
            .check()?;
        let _ = rustix::fs::fadvise(packed, 0, None, rustix::fs::Advice::DontNeed);
        let after = packed.metadata()?.len();
        {
            let _names = lock_segment_names();
            if !self.take_closed() || fs::metadata(path)?.ino() != before.ino() {
                return Ok(PackOutcome::Skipped);
            }
            draft.finish_unsynced()?;
        }
        sync_directory(self.dirs.journal_folder())?;
        tracing::debug!(file = %path.display(), before = before.len(), after, "segment packed");
        Ok(PackOutcome::Packed)
    }

    fn write(&mut self, mut packing: Packing, original: &Uncached, mut packed: &File) -> io::Result<PackOutcome> {
        let activity = self.activity.clone();
        let (mut throttle, mut frame, mut unsynced) = (WriteThrottle::begin(&activity), Vec::new(), 0);
        packed.write_all(&[0; FRONT_BYTES])?;
        loop {
            throttle.give_way_polling(packing.offset(), POLL_INTERVAL);
            if !self.take_closed() {
                return Ok(PackOutcome::Skipped);
            }
            match packing.pack_frame(original, &mut frame) {
                Ok(true) => packed.write_all(&frame)?,
                Ok(false) => break,
                Err(error) => return Ok(PackOutcome::Damaged(error.to_string())),
            }
            unsynced += frame.len();
            if unsynced >= SYNC_BYTES {
                unsynced = 0;
                packed.sync_data()?;
            }
        }
        let ends = match packing.complete() {
            Ok(ends) => ends,
            Err(error) => return Ok(PackOutcome::Damaged(error.to_string())),
        };
        packed.write_all(&ends.back)?;
        packed.write_all_at(&ends.front, 0)?;
        Ok(PackOutcome::Packed)
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::journal::written::Written;
    use ringkeeper_wire::base::Zxid;

    use super::super::journal_file::{ForceSync, prepare_segment};
    use super::*;

    const SEGMENT_BYTES: u64 = 64 << 10;
    const FIRST: SegmentId = SegmentId(1);

    /// A packer on a journal of one write in each batch, and the sender that keeps it at work.
    struct Rig {
        packer: Packer,
        written: Written,
        sender: Option<mpsc::Sender<SegmentId>>,
        _root: tempfile::TempDir,
    }

    impl Rig {
        fn new() -> Rig {
            let root = tempfile::tempdir().unwrap();
            let dirs = DataDirs::new(root.path(), root.path());
            fs::create_dir_all(dirs.journal_folder()).unwrap();
            let mut written = Written::behind(Zxid::ZERO, SEGMENT_BYTES);
            for zxid in 1..=56 {
                written.append(zxid, 100);
                written.flush();
            }
            written.files.iter().for_each(|(segment, bytes)| fs::write(dirs.segment_path(*segment), bytes).unwrap());
            let (sender, receiver) = mpsc::channel();
            let (activity, waiting) = (Arc::default(), BTreeSet::new());
            let packer = Packer { dirs, activity, written: receiver, open: None, waiting, later: Vec::new() };
            Rig { packer, written, sender: Some(sender), _root: root }
        }

        fn path(&self) -> std::path::PathBuf {
            self.packer.dirs.segment_path(FIRST)
        }

        fn has_temporary(&self) -> bool {
            DataDirs::temporary(&self.path()).symlink_metadata().is_ok()
        }

        fn is_untouched(&self) -> bool {
            fs::read(self.path()).unwrap() == self.written.files[&FIRST] && !self.has_temporary()
        }
    }

    #[test]
    fn only_segments_before_the_one_being_written_are_taken() {
        let mut rig = Rig::new();
        assert_eq!(rig.written.files.len(), 5, "the last is prepared");
        rig.packer.close_before(SegmentId(3));
        rig.packer.close_before(SegmentId(4));
        assert_eq!(rig.packer.waiting, [1, 2, 3].map(SegmentId).into());
        let outcomes =
            [3, 2, 1, 1, 4, 5].map(|number| rig.packer.pack(SegmentId(number)).unwrap() == PackOutcome::Packed);
        assert_eq!(outcomes, [true, true, true, false, false, false]);
        let mut bytes = Vec::new();
        for (segment, file) in &rig.written.files {
            rig.packer.dirs.read_segment(*segment, &mut bytes).unwrap();
            assert!(bytes == *file);
        }
        rig.packer.dirs.unpack_segment(FIRST).unwrap();
        assert!(rig.is_untouched());
    }

    #[test]
    fn a_full_disk_leaves_nothing_behind() {
        let mut rig = Rig::new();
        std::os::unix::fs::symlink("/dev/full", DataDirs::temporary(&rig.path())).unwrap();
        assert_eq!(rig.packer.pack(FIRST).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(rig.is_untouched());
        assert_eq!(rig.packer.pack(FIRST).unwrap(), PackOutcome::Packed);
    }

    #[test]
    fn nothing_is_renamed_after_the_journal_has_ended() {
        let mut rig = Rig::new();
        rig.sender = None;
        assert_eq!(rig.packer.pack(FIRST).unwrap(), PackOutcome::Skipped);
        assert!(rig.is_untouched());
    }

    #[test]
    fn a_segment_that_is_deleted_meanwhile_does_not_come_back() {
        let mut rig = Rig::new();
        let (path, names) = (rig.path(), lock_segment_names());
        std::thread::scope(|scope| {
            let packing = scope.spawn(|| rig.packer.pack(FIRST).unwrap());
            while !DataDirs::temporary(&path).exists() && !packing.is_finished() {
                std::thread::sleep(Duration::from_millis(1));
            }
            fs::remove_file(&path).unwrap();
            drop(names);
            assert_eq!(packing.join().unwrap(), PackOutcome::Skipped);
        });
        assert!(!path.exists() && !rig.has_temporary());
    }

    #[test]
    fn a_file_with_another_name_is_neither_packed_nor_recycled() {
        let mut rig = Rig::new();
        let (link, next) = (rig.path().with_file_name("kept"), rig.packer.dirs.segment_path(SegmentId(9)));
        fs::hard_link(rig.path(), &link).unwrap();
        assert_eq!(rig.packer.pack(FIRST).unwrap(), PackOutcome::Linked);
        prepare_segment(&next, SEGMENT_BYTES, Some(&rig.path()), ForceSync::No, &JournalActivity::default()).unwrap();
        assert_eq!(fs::read(next).unwrap(), [0; SEGMENT_BYTES as usize]);
        assert!(fs::read(link).unwrap() == rig.written.files[&FIRST] && !rig.path().exists());
    }

    #[test]
    fn a_packed_file_is_not_recycled() {
        let mut rig = Rig::new();
        let next = rig.packer.dirs.segment_path(SegmentId(9));
        assert_eq!(rig.packer.pack(FIRST).unwrap(), PackOutcome::Packed);
        prepare_segment(&next, SEGMENT_BYTES, Some(&rig.path()), ForceSync::No, &JournalActivity::default()).unwrap();
        assert_eq!(fs::read(next).unwrap(), [0; SEGMENT_BYTES as usize]);
        assert!(!rig.path().exists());
    }
}

//! Carries out the replica's disk requests (`DiskEffect`), and collects their results (`DiskNews`).
//!
//! Batches go to the journal's thread (`journal_thread.rs`), all other work to the bulk tasks (`bulk.rs`). So the
//! journal never waits for slow work.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringkeeper_machines::replica::{ReloadOrder, ReloadResult};
use ringkeeper_state::journal::{DiskEffect, DiskNews};
use ringkeeper_state::room::RoomNews;
use ringkeeper_wire::base::Zxid;

use super::background::{self, BackgroundDisk};
use super::bulk::BulkTasks;
use super::files::DataDirs;
use super::journal_thread::JournalThread;
use super::loss_monitor::OpenSegment;
use super::progress::ProgressWriter;
use super::read_throttle::ReadThrottle;
use super::reusable::ReusableFile;
use super::write_throttle::JournalActivity;
use super::{packer, snapshot_check};
use crate::executor::helper::Helper;
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;

/// Settings for the data directories' disk.
#[derive(Clone, Debug)]
pub(crate) struct DiskSettings {
    pub dirs: DataDirs,
    /// `forceSync`. If false, the kernel decides when writes are durable, and a warning at the start says so.
    pub force_sync: bool,
    /// A journal write that takes longer causes a warning (`fsync.warningthresholdms`).
    pub slow_write: Duration,
    /// Tracks the segment being written, so that a monitor can notice if its file is deleted.
    pub open_segment: Arc<OpenSegment>,
    pub read_throttle: Arc<ReadThrottle>,
    /// `ringkeeper.packJournal`.
    pub packs: bool,
    /// `None`: the journal's thread has the CPUs of the thread that starts it.
    pub journal_cpus: Option<ringkeeper_config::CpuSet>,
}

/// A good disk finishes a journal write within this time. After it, `end_turn` yields the CPU.
const YIELD_AFTER: Duration = Duration::from_micros(250);

/// The driver's access to the disk. Runs on the replication core.
pub(crate) struct DiskPort {
    journal: JournalThread,
    background: BackgroundDisk,
    open_segment: Arc<OpenSegment>,
    snapshot_checks: Helper<Zxid, DiskNews>,
    /// Reloads the whole state from disk, when a member has to replace the state in its memory.
    pub reloads: Helper<ReloadOrder, ReloadResult>,
    /// Writes the progress files. It also rewinds the journal.
    pub progress_writer: ProgressWriter,
    batches_in_flight: usize,
    segments_in_preparation: usize,
    /// Since when the journal's thread has had batches.
    writing_since: Option<Instant>,
}

impl DiskPort {
    /// Starts the disk's threads. Call it from a thread that may run on every CPU of the process, because the new
    /// threads inherit its CPUs. `executor` is woken when there is news. The tasks are added to `bulk`, which the
    /// caller starts.
    ///
    /// Errors: a thread could not be started.
    pub(crate) fn start(
        settings: DiskSettings,
        bulk: &mut BulkTasks,
        housekeeping: &Housekeeping,
        executor: &Arc<Wake>,
    ) -> io::Result<DiskPort> {
        let (activity, reusable): (Arc<JournalActivity>, Arc<ReusableFile>) = Default::default();
        let reads = &settings.read_throttle;
        let packer = settings
            .packs
            .then(|| packer::add(bulk, settings.dirs.clone(), activity.clone(), reusable.clone(), reads.clone()));
        let journal = JournalThread::start(settings.clone(), activity.clone(), packer, executor.clone())?;
        let (dirs, (reloads, mut orders, replies)) = (settings.dirs.clone(), Helper::new(executor.clone()));
        housekeeping.spawn(|workers| async move {
            while let Some(order) = orders.recv().await {
                let dirs = dirs.clone();
                replies.send([workers.run(move || ReloadOrder::read(&order, &dirs)).await]);
            }
        });
        Ok(DiskPort {
            reloads,
            progress_writer: ProgressWriter::start(settings.clone(), executor.clone())?,
            background: background::add(bulk, settings.clone(), activity, reusable, executor.clone()),
            snapshot_checks: snapshot_check::add(bulk, settings.dirs, settings.read_throttle, executor.clone()),
            journal,
            open_segment: settings.open_segment,
            batches_in_flight: 0,
            segments_in_preparation: 0,
            writing_since: None,
        })
    }

    /// Hands an effect to the thread or task that carries it out.
    pub(crate) fn submit(&mut self, effect: DiskEffect) {
        self.open_segment.on_effect(&effect);
        match effect {
            DiskEffect::WriteBatch(batch) => {
                self.writing_since = Some(Instant::now());
                self.batches_in_flight += 1;
                self.journal.write(batch);
            }
            DiskEffect::CheckSnapshot(zxid) => self.snapshot_checks.submit(zxid),
            DiskEffect::Rewind(order) => self.progress_writer.rewind(*order),
            task => {
                self.segments_in_preparation += usize::from(matches!(task, DiskEffect::PrepareSegment { .. }));
                self.background.submit(task);
            }
        }
    }

    /// Moves all news to the end of `out`.
    pub(crate) fn take_news(&mut self, out: &mut Vec<DiskNews>) {
        // Counts the results that finish a batch (`Landed`: it is durable) or a segment's preparation.
        let count_completions = |news: &[DiskNews]| {
            let is_completion = |news: &&DiskNews| {
                matches!(
                    news,
                    DiskNews::Landed(_)
                        | DiskNews::SegmentReady(_)
                        | DiskNews::Failed(_)
                        | DiskNews::Room(RoomNews::NoneForSegment)
                )
            };
            news.iter().filter(is_completion).count()
        };
        let first_new = out.len();
        self.journal.take_news(out);
        let completed = count_completions(&out[first_new..]);
        if completed > 0 {
            self.batches_in_flight -= completed;
            self.writing_since = None;
        }
        let first_new = out.len();
        out.extend(self.background.take_news());
        self.segments_in_preparation -= count_completions(&out[first_new..]);
        out.extend(self.snapshot_checks.take_news());
        out.extend(self.progress_writer.take_rewound().map(DiskNews::Rewound));
    }

    /// Yields the CPU if a journal write has taken longer than `YIELD_AFTER`.
    ///
    /// The disk may have finished, while the journal's thread waits for this CPU. If that thread has used up its time
    /// slice, the scheduler runs it only at its next tick, milliseconds later.
    ///
    /// The event loop calls this between two turns, but not before it sleeps. A request wakes a sleeping thread at
    /// once, whereas a thread that has yielded must wait for the scheduler.
    pub(crate) fn end_turn(&self) {
        if self.writing_since.is_some_and(|since| since.elapsed() > YIELD_AFTER) {
            std::thread::yield_now();
        }
    }

    /// Whether there is news. Other threads also wake the executor for theirs.
    pub(crate) fn has_news(&self) -> bool {
        self.journal.has_news()
            || self.background.has_news()
            || self.snapshot_checks.has_news()
            || self.reloads.has_news()
            || self.progress_writer.rewound.has_pending()
    }

    /// Whether no batch is being written, no segment is being prepared, and the driver has taken all news about them.
    pub(crate) fn journal_is_idle(&self) -> bool {
        self.batches_in_flight == 0 && self.segments_in_preparation == 0
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::journal::{Batch, BatchId, SegmentId};
    use ringkeeper_wire::base::limits;

    use super::*;

    const SEGMENT: SegmentId = SegmentId(1);

    /// A port with a prepared segment of `blocks` blocks, and the segment's file.
    fn port(folder: &tempfile::TempDir, blocks: usize) -> (DiskPort, std::path::PathBuf) {
        let dirs = DataDirs::new(folder.path(), folder.path());
        let file = dirs.segment_path(SEGMENT);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, vec![0; blocks * limits::BLOCK_BYTES]).unwrap();
        let settings = DiskSettings {
            journal_cpus: None,
            dirs,
            force_sync: true,
            slow_write: Duration::from_secs(60),
            open_segment: Arc::default(),
            read_throttle: Arc::default(),
            packs: false,
        };
        let mut bulk = BulkTasks::default();
        let port = DiskPort::start(settings, &mut bulk, Housekeeping::for_tests(), &Wake::new().unwrap()).unwrap();
        bulk.start(ringkeeper_config::EnginePreference::Auto).unwrap();
        (port, file)
    }

    /// The batch with this number. All its bytes are this number.
    fn batch(id: u8, blocks: usize) -> DiskEffect {
        DiskEffect::WriteBatch(Batch {
            id: BatchId(u64::from(id)),
            segment: SEGMENT,
            offset: (usize::from(id) * limits::BLOCK_BYTES) as u64,
            bytes: vec![id; blocks * limits::BLOCK_BYTES],
            through: Zxid(i64::from(id)),
            record_count: 1,
        })
    }

    fn wait(port: &mut DiskPort, count: usize) -> Vec<DiskNews> {
        let mut news = Vec::new();
        while news.len() < count {
            std::thread::sleep(Duration::from_millis(1));
            port.take_news(&mut news);
        }
        news
    }

    #[test]
    fn no_batch_overtakes_another() {
        let folder = tempfile::tempdir().unwrap();
        let (mut port, file) = port(&folder, 8);
        let batches = [(0, 1), (1, 1), (2, 3), (5, 1)];
        batches.into_iter().for_each(|(id, blocks)| port.submit(batch(id, blocks)));
        for (news, (id, _)) in wait(&mut port, batches.len()).iter().zip(batches) {
            assert!(matches!(news, DiskNews::Landed(completed) if completed.0 == u64::from(id)), "{news:?}");
            assert_eq!(std::fs::read(&file).unwrap()[usize::from(id) * limits::BLOCK_BYTES], id);
        }
        assert!(port.journal_is_idle());
    }

    #[test]
    fn snapshots_are_written_checked_and_deleted_in_the_order_of_their_effects() {
        let folder = tempfile::tempdir().unwrap();
        let (mut port, _) = port(&folder, 1);
        let dirs = DataDirs::new(folder.path(), folder.path());
        let [given_up, deleted, kept] = [1, 2, 3].map(Zxid);
        for zxid in [given_up, deleted, kept] {
            port.submit(DiskEffect::SnapshotOpen { zxid });
            port.submit(DiskEffect::SnapshotChunk { bytes: vec![7; 3_000_000] });
            port.submit(match zxid == given_up {
                true => DiskEffect::SnapshotAbort { zxid },
                false => DiskEffect::SnapshotClose { zxid },
            });
        }
        port.submit(DiskEffect::DeleteSnapshot(deleted));
        port.submit(DiskEffect::Measure(Default::default()));
        let [.., DiskNews::SnapshotWritten(written), DiskNews::Room(RoomNews::Measured(room))] = wait(&mut port, 9)[..]
        else {
            panic!("no measurement")
        };
        assert_eq!(written, kept);
        assert_eq!(room.volumes[0].own, 3_000_000 + limits::BLOCK_BYTES as u64);
        assert_eq!(dirs.snapshots().unwrap(), [kept]);
        for (zxid, is_whole) in [(kept, Some(false)), (deleted, None)] {
            port.submit(DiskEffect::CheckSnapshot(zxid));
            assert!(matches!(wait(&mut port, 1)[..], [DiskNews::SnapshotChecked(_, found)] if found == is_whole));
        }
    }

    #[test]
    fn a_failed_write_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let (mut port, file) = port(&folder, 2);
        std::fs::remove_file(&file).unwrap();
        port.submit(batch(1, 1));
        let news = wait(&mut port, 1);
        assert!(matches!(&news[..], [DiskNews::Failed(what)] if what.contains("cannot open")), "{news:?}");
        assert!(port.journal_is_idle());
    }

    /// To open a named pipe for writing takes until somebody reads it.
    #[test]
    fn the_caller_does_not_wait_for_a_segment_that_hangs() {
        let folder = tempfile::tempdir().unwrap();
        let (mut port, file) = port(&folder, 2);
        std::fs::remove_file(&file).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, &file, rustix::fs::Mode::RWXU).unwrap();
        port.submit(batch(1, 1));
        port.end_turn();
        let mut news = Vec::new();
        port.take_news(&mut news);
        assert!(news.is_empty() && !port.journal_is_idle());
        let _reader = std::fs::File::open(&file).unwrap();
        assert!(matches!(&wait(&mut port, 1)[..], [DiskNews::Failed(_)]), "a pipe is no segment");
    }
}

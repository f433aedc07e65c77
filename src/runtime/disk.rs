//! Carries out the replica's disk effects, and tells it the results.
//!
//! Batches go to the journal's thread (`journal_thread.rs`), all other work to another thread (`chores.rs`). So the
//! journal never waits for slow work.
//!
//! On a disk that loses nothing in a power cut (`disk_cache.rs`), the executor's ring writes the batches while the
//! executor works. Then the journal's thread only does what the ring cannot do.
//!
//! If only one client or the leader waits for a small batch, the executor writes it itself at the end of the turn. It
//! would have nothing else to do than to wait for the disk.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::chores::{self, Chores};
use super::disk_cache;
use super::engine::Engine;
use super::files::DataDirs;
use super::helper::Helper;
use super::journal_thread::JournalThread;
use super::snapshot_check;
use super::wake::Wake;
use crate::base::{Zxid, limits};
use crate::journal::{Batch, DiskEffect, DiskNews};

/// Settings for the data directories' disk.
#[derive(Clone, Debug)]
pub struct DiskSettings {
    pub dirs: DataDirs,
    /// `forceSync`. If false, the kernel decides when writes are durable, and a warning at the start says so.
    pub force_sync: bool,
    /// A journal write that takes longer causes a warning (`fsync.warningthresholdms`).
    pub slow_write: Duration,
}

/// The longest time of a write on a good disk.
const PATIENCE: Duration = Duration::from_micros(250);

/// If a write by an executor takes longer, the disk is slow or busy.
const LONG: Duration = Duration::from_millis(5);

/// After such a write, all batches go to the journal's thread for this many times as long. So an executor loses at most
/// 1/50 of its time to a slow disk.
const CAUTION: u32 = 50;

/// The driver's access to the disk. Lives on: the replication core.
pub struct DiskPort {
    journal: JournalThread,
    chores: Chores,
    /// Reads snapshots back.
    checks: Helper<Zxid, DiskNews>,
    /// News of batches that the executor wrote itself.
    news: Vec<DiskNews>,
    /// How many batches the journal's thread has.
    handed_over: usize,
    /// How many segments are being prepared.
    preparing: usize,
    /// Since when the journal's thread has had batches.
    writing_since: Option<Instant>,
    /// Whether the ring may write batches.
    is_written_through: bool,
    /// Batches for the ring. The ring is writing the first one, since `ringed_since`.
    ringed: VecDeque<Batch>,
    ringed_since: Instant,
    /// A batch to be written at the end of the turn.
    held: Option<Batch>,
    /// Until when the journal's thread writes all batches.
    cautious_until: Option<Instant>,
}

impl DiskPort {
    /// Starts the disk's threads. Call it from a thread that may run on every CPU of the process, because the new
    /// threads inherit its CPUs. `executor` is woken when there is news.
    ///
    /// Errors: a thread could not be started.
    pub fn start(settings: DiskSettings, executor: &Arc<Wake>) -> io::Result<DiskPort> {
        let is_written_through = settings.force_sync && disk_cache::is_written_through(settings.dirs.journal_folder());
        let journal = JournalThread::start(settings.clone(), executor.clone())?;
        Ok(DiskPort {
            chores: chores::start(settings.clone(), journal.pace(), executor.clone())?,
            checks: snapshot_check::start(settings.dirs, executor.clone())?,
            journal,
            news: Vec::new(),
            handed_over: 0,
            preparing: 0,
            writing_since: None,
            is_written_through,
            ringed: VecDeque::new(),
            ringed_since: Instant::now(),
            held: None,
            cautious_until: None,
        })
    }

    /// Carries out an effect. `quiet`: the executor may block for it, because it has nothing else to do.
    pub fn submit(&mut self, effect: DiskEffect, quiet: bool, engine: &mut Engine) {
        match effect {
            DiskEffect::WriteBatch(batch) => {
                let before = self.held.take();
                if quiet && before.is_none() && self.may_write(&batch) {
                    self.held = Some(batch);
                } else {
                    before.into_iter().chain([batch]).for_each(|batch| self.write(batch, engine));
                }
            }
            DiskEffect::CheckSnapshot(zxid) => self.checks.submit(zxid),
            chore => {
                self.preparing += usize::from(matches!(chore, DiskEffect::PrepareSegment { .. }));
                self.chores.submit(chore);
            }
        }
    }

    /// Gives a batch to the ring or to the journal's thread, whichever has the batches before it.
    fn write(&mut self, batch: Batch, engine: &mut Engine) {
        if self.handed_over == 0 && self.is_written_through && engine.writes_files() {
            self.ringed.push_back(batch);
            if self.ringed.len() == 1 {
                self.ring_next(engine);
            }
        } else {
            self.hand_over(batch);
        }
    }

    fn hand_over(&mut self, batch: Batch) {
        self.writing_since = Some(Instant::now());
        self.handed_over += 1;
        self.journal.write(batch);
    }

    /// Starts writing the first batch of the ring. If the ring cannot or should not write it, the journal's thread gets
    /// all of them.
    fn ring_next(&mut self, engine: &mut Engine) {
        let Some(first) = self.ringed.front() else { return };
        let lent = if self.is_cautious() { None } else { self.journal.lend(first) };
        match lent {
            Some(lent) => {
                self.ringed_since = Instant::now();
                engine.write(lent);
            }
            None => std::mem::take(&mut self.ringed).into_iter().for_each(|batch| self.hand_over(batch)),
        }
    }

    /// Takes the result of the ring's write, and starts the next one.
    fn hear_ring(&mut self, engine: &mut Engine, out: &mut Vec<DiskNews>) {
        let Some((lent, is_whole)) = engine.take_written() else { return };
        let took = self.ringed_since.elapsed();
        self.journal.landed(lent, took);
        self.judge(took);
        if is_whole {
            out.extend(self.ringed.pop_front().map(|batch| DiskNews::Landed(batch.id)));
            self.ring_next(engine);
        } else {
            // The thread writes the batch again, and reports the error.
            std::mem::take(&mut self.ringed).into_iter().for_each(|batch| self.hand_over(batch));
        }
    }

    /// Moves all news to the end of `out`.
    pub fn take_news(&mut self, engine: &mut Engine, out: &mut Vec<DiskNews>) {
        self.hear_ring(engine, out);
        let answers = |news: &[DiskNews]| {
            let is_answer = |news: &&DiskNews| {
                matches!(news, DiskNews::Landed(_) | DiskNews::SegmentReady(_) | DiskNews::Failed(_))
            };
            news.iter().filter(is_answer).count()
        };
        let before = out.len();
        self.journal.take_news(out);
        let landed = answers(&out[before..]);
        if landed > 0 {
            self.handed_over -= landed;
            self.writing_since = None;
        }
        let before = out.len();
        out.extend(self.chores.take_news());
        self.preparing -= answers(&out[before..]);
        out.extend(self.checks.take_news());
        out.append(&mut self.news);
    }

    /// Whether the executor may write this batch itself: it is small, no batch is before it, and the disk is fast.
    fn may_write(&self, batch: &Batch) -> bool {
        let is_small = batch.bytes.len() <= limits::BLOCK_BYTES;
        self.handed_over == 0 && self.ringed.is_empty() && is_small && !self.is_cautious()
    }

    fn is_cautious(&self) -> bool {
        self.cautious_until.is_some_and(|until| until > Instant::now())
    }

    /// Notes the time of a write, and whether the disk counts as slow.
    fn judge(&mut self, took: Duration) {
        if took > LONG {
            self.cautious_until = Some(Instant::now() + CAUTION * took);
        }
    }

    /// The driver calls this at the end of each turn.
    ///
    /// If a batch is held for this moment, writes it. Otherwise, if the journal's thread takes long, yields this CPU to
    /// it. The thread may be waiting for the CPU, not for the disk: if it has used up its share when the disk answers,
    /// the scheduler lets it run only at the next tick, milliseconds later.
    pub fn end_turn(&mut self) {
        if let Some(batch) = self.held.take() {
            let begun = Instant::now();
            self.news.push(self.journal.write_here(&batch));
            self.judge(begun.elapsed());
        } else if self.writing_since.is_some_and(|since| since.elapsed() > PATIENCE) {
            std::thread::yield_now();
        }
    }

    /// Whether there is news. Other threads also wake the executor for theirs.
    pub fn has_news(&self) -> bool {
        self.journal.has_news() || self.chores.has_news() || self.checks.has_news() || !self.news.is_empty()
    }

    /// Whether no batch is being written, no segment is being prepared, and the driver has taken all news about them.
    pub fn journal_is_idle(&self) -> bool {
        self.handed_over == 0
            && self.ringed.is_empty()
            && self.preparing == 0
            && self.held.is_none()
            && self.news.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::EngineWish;
    use crate::journal::{BatchId, SegmentId};

    const SEGMENT: SegmentId = SegmentId(1);

    /// A port with a prepared segment of `blocks` blocks, and the segment's file.
    fn port(name: &str, blocks: usize) -> (DiskPort, Engine, std::path::PathBuf) {
        let folder = std::env::temp_dir().join(format!("ringkeeper-disk-{}-{name}", std::process::id()));
        let _ = std::fs::remove_dir_all(&folder);
        let dirs = DataDirs::new(&folder, &folder);
        let file = dirs.segment_path(SEGMENT);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, vec![0; blocks * limits::BLOCK_BYTES]).unwrap();
        let settings = DiskSettings { dirs, force_sync: true, slow_write: Duration::from_secs(60) };
        let (engine, _) = Engine::open(EngineWish::Auto).unwrap();
        (DiskPort::start(settings, &Wake::new().unwrap()).unwrap(), engine, file)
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

    fn landed(port: &mut DiskPort, engine: &mut Engine) -> Vec<u64> {
        let mut news = Vec::new();
        port.take_news(engine, &mut news);
        let id = |news: &DiskNews| match news {
            DiskNews::Landed(id) => id.0,
            other => panic!("{other:?}"),
        };
        news.iter().map(id).collect()
    }

    fn wait_landed(port: &mut DiskPort, engine: &mut Engine, count: usize) -> Vec<u64> {
        let mut ids = Vec::new();
        while ids.len() < count {
            // The ring's results are noticed only by polling.
            engine.poll(&mut Vec::new()).unwrap();
            ids.append(&mut landed(port, engine));
        }
        ids
    }

    #[test]
    fn a_small_batch_of_a_quiet_turn_is_written_at_its_end() {
        let (mut port, mut engine, file) = port("quiet", 2);
        port.submit(batch(1, 1), true, &mut engine);
        assert!(!port.has_news() && !port.journal_is_idle());
        port.end_turn();
        assert!(port.has_news());
        assert_eq!(std::fs::read(file).unwrap()[limits::BLOCK_BYTES], 1);
        assert_eq!(landed(&mut port, &mut engine), [1]);
        assert!(port.journal_is_idle());
    }

    #[test]
    fn no_batch_overtakes_another() {
        let (mut port, mut engine, _) = port("order", 8);
        // The second batch is not written by the executor, so the first one, which was held, goes before it.
        port.submit(batch(0, 1), true, &mut engine);
        port.submit(batch(1, 1), false, &mut engine);
        // The thread may still be writing these two.
        port.submit(batch(2, 1), true, &mut engine);
        port.end_turn();
        assert_eq!(wait_landed(&mut port, &mut engine, 3), [0, 1, 2]);
        // A large batch goes to the thread, and no other is written at the same time.
        port.submit(batch(3, 2), true, &mut engine);
        port.submit(batch(5, 1), true, &mut engine);
        port.end_turn();
        assert_eq!(wait_landed(&mut port, &mut engine, 2), [3, 5]);
        assert!(port.journal_is_idle());
    }

    #[test]
    fn the_ring_writes_in_order_and_the_thread_what_it_cannot() {
        let (mut port, mut engine, file) = port("ring", 40);
        if !engine.writes_files() {
            return crate::runtime::skip::skip("the kernel is too old, or io_uring is refused");
        }
        port.is_written_through = true;
        for id in 0..20 {
            port.submit(batch(id, 1), false, &mut engine);
        }
        assert_eq!(port.handed_over, 0);
        assert_eq!(wait_landed(&mut port, &mut engine, 20), (0..20).collect::<Vec<_>>());
        let bytes = std::fs::read(&file).unwrap();
        assert!((0..20).all(|id| bytes[id * limits::BLOCK_BYTES] == id as u8));
        // After a slow write the thread gets all batches. They come after those that the ring still has.
        port.submit(batch(20, 1), false, &mut engine);
        port.submit(batch(21, 1), false, &mut engine);
        port.judge(Duration::from_secs(1));
        port.submit(batch(22, 1), false, &mut engine);
        assert_eq!(wait_landed(&mut port, &mut engine, 3), [20, 21, 22]);
        assert!(port.journal_is_idle());
    }

    #[test]
    fn a_write_that_fails_is_told_wherever_it_was_made() {
        for quiet in [true, false] {
            let (mut port, mut engine, file) = port(&format!("fails-{quiet}"), 2);
            std::fs::remove_file(&file).unwrap();
            port.submit(batch(1, 1), quiet, &mut engine);
            port.end_turn();
            let mut news = Vec::new();
            while news.is_empty() {
                port.take_news(&mut engine, &mut news);
            }
            assert!(matches!(&news[..], [DiskNews::Failed(what)] if what.contains("cannot open")), "{news:?}");
            assert!(port.journal_is_idle());
        }
    }
}

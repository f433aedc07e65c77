//! The thread that writes the journal, with one blocking, synced write at a time.
//!
//! Not the ring, on purpose. On a disk with a volatile cache and no FUA (most virtual disks) a synced write is a
//! write and a flush of the cache. Of an asynchronous write the kernel starts that flush from a worker thread of its
//! own (`kworker/...-dio`), on the CPU the disk's interrupt came to; beside a busy thread that worker waits for the
//! next scheduler tick, 4 ms at 250 Hz, and every client with it. A blocking write flushes from its own thread, and
//! that thread may ask for the shortest time slice there is: the scheduler (EEVDF, Linux 6.12) then lets it run the
//! moment the disk answers. It needs no privilege, and where it is not understood nothing is lost but latency.
//!
//! On a disk that needs no flush, the ring writes, if there is one (`disk.rs`). Then this thread only does what the
//! ring cannot do.
//!
//! It takes two thread switches to pass on a batch and to hear of its end. For a single client this is a tenth of the
//! time of a write. So an executor that has nothing else to do may write a batch itself (`DiskPort` decides when).

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::disk::DiskSettings;
use super::files::plain_words;
use super::journal_file::{JournalFile, Lent};
use super::news::News;
use super::pace::Pace;
use super::queue::Queue;
use super::wake::Wake;
use crate::journal::{Batch, DiskNews, SegmentId};

/// The executor's handle of the thread. When it is dropped, the thread ends after all queued batches.
pub struct JournalThread {
    shared: Arc<Shared>,
}

struct Shared {
    batches: Queue<Batch>,
    news: News<DiskNews>,
    pace: Arc<Pace>,
    writer: Mutex<Writer>,
}

struct Writer {
    settings: DiskSettings,
    open: Option<JournalFile>,
}

impl JournalThread {
    /// Starts the thread. Call it from a thread that may run on every CPU of the process, because the new thread
    /// inherits its CPUs. `executor` is woken when there is news.
    ///
    /// Errors: the thread could not be started.
    pub fn start(settings: DiskSettings, executor: Arc<Wake>) -> io::Result<JournalThread> {
        let shared = Arc::new(Shared {
            batches: Queue::default(),
            news: News::new(executor),
            pace: Arc::default(),
            writer: Mutex::new(Writer { settings, open: None }),
        });
        let theirs = shared.clone();
        std::thread::Builder::new().name("journal".into()).spawn(move || {
            ask_for_short_slices();
            while let Some(batch) = theirs.batches.next() {
                theirs.news.tell([theirs.write(&batch)]);
            }
        })?;
        Ok(JournalThread { shared })
    }

    /// Queues a batch behind those before it.
    pub fn write(&self, batch: Batch) {
        self.shared.batches.push(batch);
    }

    /// Writes a batch on the calling thread. All batches before it must be on disk.
    pub fn write_here(&self, batch: &Batch) -> DiskNews {
        self.shared.write(batch)
    }

    /// Prepares a batch for the ring. All batches before it must be on disk, and no other may be written before
    /// [`JournalThread::landed`]. `None` if this thread must write it.
    pub fn lend(&self, batch: &Batch) -> Option<Lent> {
        let mut writer = self.shared.writer();
        let lent = writer.file(batch.segment).ok()?.lend(batch.offset, &batch.bytes)?;
        self.shared.pace.on_write();
        Some(lent)
    }

    /// The ring has written a batch, in the time `took`.
    pub fn landed(&self, lent: Lent, took: Duration) {
        let mut writer = self.shared.writer();
        self.shared.note(lent.bytes().len(), took, &writer.settings);
        if let Some(file) = &mut writer.open {
            file.take_back(lent);
        }
    }

    pub fn pace(&self) -> Arc<Pace> {
        self.shared.pace.clone()
    }

    pub fn has_news(&self) -> bool {
        self.shared.news.are_there()
    }

    /// Moves all news to the end of `out`.
    pub fn take_news(&self, out: &mut Vec<DiskNews>) {
        self.shared.news.take(out);
    }
}

impl Drop for JournalThread {
    fn drop(&mut self) {
        self.shared.batches.end();
    }
}

impl Shared {
    /// Writes a batch. The lock allows one writer at a time: the thread, or the executor while the thread has no batch.
    fn write(&self, batch: &Batch) -> DiskNews {
        let mut writer = self.writer();
        let started = Instant::now();
        self.pace.on_write();
        let news = match writer.write(batch) {
            Ok(()) => DiskNews::Landed(batch.id),
            Err(what) => DiskNews::Failed(what),
        };
        self.note(batch.bytes.len(), started.elapsed(), &writer.settings);
        news
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        // A poisoned lock means a thread died while it wrote; the process is aborting anyway.
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a completed write.
    fn note(&self, bytes: usize, took: Duration, settings: &DiskSettings) {
        self.pace.on_written(bytes);
        if took > settings.slow_write {
            tracing::warn!(
                code = "RK2101",
                took_ms = took.as_millis() as u64,
                bytes,
                "a journal write took long; clients wait for it, so give the journal a disk of its own (dataLogDir)"
            );
        }
    }
}

impl Writer {
    fn write(&mut self, batch: &Batch) -> Result<(), String> {
        let written = self.file(batch.segment)?.write(batch.offset, &batch.bytes);
        written.map_err(|error| self.say("write", batch.segment, &error))
    }

    fn file(&mut self, segment: SegmentId) -> Result<&mut JournalFile, String> {
        if self.open.as_ref().is_none_or(|file| file.segment() != segment) {
            let path = self.settings.dirs.segment_path(segment);
            let file = JournalFile::open(segment, &path, self.settings.force_sync, self.open.is_none());
            self.open = Some(file.map_err(|error| self.say("open", segment, &error))?);
        }
        Ok(self.open.as_mut().expect("opened above"))
    }

    fn say(&self, doing: &str, segment: SegmentId, error: &io::Error) -> String {
        format!("cannot {doing} {}: {}", self.settings.dirs.segment_path(segment).display(), plain_words(error))
    }
}

/// The first version of the kernel's `struct sched_attr`.
#[repr(C)]
struct SchedAttr {
    size: u32,
    policy: u32,
    flags: u64,
    nice: i32,
    priority: u32,
    runtime: u64,
    deadline: u64,
    period: u64,
}

/// The shortest time slice that Linux gives to an ordinary thread, in nanoseconds.
const SLICE_NS: u64 = 100_000;

/// Asks the scheduler to run the calling thread soon and briefly. Older kernels accept this without an effect.
pub fn ask_for_short_slices() {
    let nice = rustix::process::getpriority_process(None).unwrap_or(0);
    let attr = SchedAttr {
        size: size_of::<SchedAttr>() as u32,
        policy: libc::SCHED_OTHER as u32,
        flags: 0,
        nice,
        priority: 0,
        runtime: SLICE_NS,
        deadline: 0,
        period: 0,
    };
    // SAFETY: sched_setattr(2) reads `size` bytes at the second argument, which lives across the call; 0 is the calling
    // thread, the last argument must be 0.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attr, 0) };
    if result != 0 {
        let error = io::Error::last_os_error();
        tracing::debug!(%error, "the journal's thread keeps ordinary time slices");
    }
}

//! The thread that writes the journal, with one blocking, synced write at a time.
//!
//! The journal does not use io_uring, on purpose. On a disk with a volatile cache and no FUA (most virtual disks), a
//! synced write is a write and a flush of the cache. For an asynchronous write the kernel starts that flush from a
//! worker thread of its own (`kworker/...-dio`), on the CPU that got the disk's interrupt. Beside a busy thread that
//! worker waits for the next scheduler tick, 4 ms at 250 Hz, and so does every client. A blocking write flushes from
//! its own thread, which may ask for the shortest time slice. The scheduler (EEVDF, Linux 6.12) then runs it the moment
//! the disk answers. This needs no privilege, and an older kernel costs only latency.
//!
//! io_uring is no better on a disk that needs no flush. The kernel starts the write on the submitting thread, which
//! also serves clients. That thread can block there, for example while the file system is frozen or logs the file's new
//! mtime. Forcing the write onto a kernel worker avoids this. But it costs the same thread switch as this design, and
//! the worker does not get short time slices.
//!
//! Passing a batch to this thread and getting the result costs two thread switches per write. In return, reads and
//! pings never wait for the disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use ringkeeper_state::journal::{Batch, DiskNews, SegmentId};
use tokio::sync::mpsc::UnboundedSender;

use super::advice::error_with_advice;
use super::effects::DiskSettings;
use super::journal_file::JournalFile;
use super::write_throttle::JournalActivity;
use crate::executor::pinning::{JOURNAL, pin, take_role};
use crate::executor::queues::{News, Queue};
use crate::executor::wake::Wake;

/// The executor's handle of the thread. When it is dropped, the thread ends after all queued batches.
pub(crate) struct JournalThread {
    shared: Arc<Shared>,
}

struct Shared {
    batches: Queue<Batch>,
    results: News<DiskNews>,
    activity: Arc<JournalActivity>,
}

/// The state of the journal's thread.
struct Writer {
    settings: DiskSettings,
    open_file: Option<JournalFile>,
    /// Notifies the packer when the first batch of a segment is durable, so that it can pack earlier segments.
    packer: Option<UnboundedSender<SegmentId>>,
}

/// Why a batch is not on disk.
#[derive(Debug, thiserror::Error)]
enum JournalError {
    #[error("cannot open {path}: {}", error_with_advice(.path, .error))]
    Open { path: PathBuf, error: io::Error },
    #[error("cannot write {path}: {}", error_with_advice(.path, .error))]
    Write { path: PathBuf, error: io::Error },
}

impl JournalThread {
    /// Starts the thread. `executor` is woken when there is news.
    ///
    /// Errors: the thread could not be started.
    pub(crate) fn start(
        settings: DiskSettings,
        activity: Arc<JournalActivity>,
        packer: Option<UnboundedSender<SegmentId>>,
        executor: Arc<Wake>,
    ) -> io::Result<JournalThread> {
        let shared = Arc::new(Shared { batches: Queue::default(), results: News::new(executor), activity });
        let thread_shared = shared.clone();
        std::thread::Builder::new().name("journal".into()).spawn(move || {
            take_role(JOURNAL);
            settings.journal_cpus.iter().for_each(|cpus| pin(None, cpus.as_slice()));
            ask_for_short_slices();
            let mut writer = Writer { settings, open_file: None, packer };
            while let Some(batch) = thread_shared.batches.next() {
                thread_shared.results.send([writer.write_and_report(&batch, &thread_shared.activity)]);
            }
        })?;
        Ok(JournalThread { shared })
    }

    /// Queues a batch behind those before it.
    pub(crate) fn write(&self, batch: Batch) {
        self.shared.batches.push(batch);
    }

    pub(crate) fn has_news(&self) -> bool {
        self.shared.results.has_pending()
    }

    /// Moves all news to the end of `out`.
    pub(crate) fn take_news(&self, out: &mut Vec<DiskNews>) {
        self.shared.results.take(out);
    }
}

impl Drop for JournalThread {
    fn drop(&mut self) {
        self.shared.batches.end();
    }
}

impl Writer {
    fn write_and_report(&mut self, batch: &Batch, activity: &JournalActivity) -> DiskNews {
        let started = Instant::now();
        activity.on_write();
        let written = self.write(batch);
        let (took, bytes) = (started.elapsed(), batch.bytes.len());
        activity.on_written(bytes);
        if took > self.settings.slow_write {
            tracing::warn!(
                code = "RK2101",
                took_ms = took.as_millis() as u64,
                bytes,
                "slow journal write; clients wait for it, so give the journal a disk of its own (dataLogDir)"
            );
        }
        written.map_or_else(|error| DiskNews::Failed(error.to_string()), |()| DiskNews::Landed(batch.id))
    }

    fn write(&mut self, batch: &Batch) -> Result<(), JournalError> {
        let starts_segment = self.open_file.as_ref().is_none_or(|file| file.segment() != batch.segment);
        let written = self.file(batch.segment)?.write(batch.offset, &batch.bytes);
        if starts_segment
            && written.is_ok()
            && let Some(packer) = &self.packer
        {
            // The task lives as long as this sender.
            let _ = packer.send(batch.segment);
        }
        written.map_err(|error| JournalError::Write { path: self.path(batch.segment), error })
    }

    fn file(&mut self, segment: SegmentId) -> Result<&mut JournalFile, JournalError> {
        if self.open_file.as_ref().is_none_or(|file| file.segment() != segment) {
            // If the newest segments were lost, the journal may continue in a packed segment, which must be unpacked
            // first.
            self.settings
                .dirs
                .unpack_segment(segment)
                .map_err(|error| JournalError::Open { path: self.path(segment), error })?;
            let path = self.path(segment);
            let file = JournalFile::open(segment, &path, self.settings.force_sync, self.open_file.is_none());
            let file = file.map_err(|error| JournalError::Open { path: self.path(segment), error })?;
            self.settings.open_segment.on_opened(segment, file.file());
            self.open_file = Some(file);
        }
        Ok(self.open_file.as_mut().expect("opened above"))
    }

    fn path(&self, segment: SegmentId) -> PathBuf {
        self.settings.dirs.segment_path(segment)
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

/// Asks the scheduler to run the calling thread soon and briefly. Older kernels accept this without an effect. A
/// policy that the operator has chosen, as with `chrt`, stays.
pub fn ask_for_short_slices() {
    // SAFETY: sched_getscheduler(2) takes no pointer; 0 is the calling thread.
    if unsafe { libc::syscall(libc::SYS_sched_getscheduler, 0) } > libc::SCHED_OTHER.into() {
        return;
    }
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
        tracing::debug!(%error, "a thread keeps ordinary time slices");
    }
}

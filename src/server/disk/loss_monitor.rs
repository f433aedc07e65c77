//! Notices when the files of a running server are deleted, moved or replaced.
//!
//! Writes to an open file succeed even after it has been deleted, so the journal cannot notice. A thread compares the
//! open files with the files at their paths. If they differ, it stops the server and leaves a flag file for the next
//! start: `ringkeeper.lost` in the data directory. If that directory is gone too, the flag file goes into the nearest
//! ancestor, so that the directory can be moved back.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringkeeper_state::journal::{DiskEffect, SegmentId};
use ringkeeper_sys::durable::{self, Draft};
use ringkeeper_sys::layout::{Contents, is_same_file};

use super::advice::error_with_advice;
use super::files::DataDirs;
use crate::executor::stop::Stop;

const INTERVAL: Duration = Duration::from_millis(250);

/// How long a stopping server waits for the last check, and for the flag file.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// No segment has this number.
const NO_SEGMENT: u64 = u64::MAX;

/// The segment that is being written.
#[derive(Debug, Default)]
pub(crate) struct OpenSegment {
    /// The segment of the last batch, or `NO_SEGMENT` if the replica has since discarded it. Atomic, because an
    /// executor sets it and must not block.
    current: AtomicU64,
    opened: Mutex<Option<Arc<Opened>>>,
}

#[derive(Debug)]
struct Opened {
    segment: SegmentId,
    file: File,
    bytes: u64,
}

impl OpenSegment {
    /// Tracks the server's own disk requests, so that its own deletion of a segment is not taken for a loss. Call it
    /// before the request is carried out.
    pub(crate) fn on_effect(&self, effect: &DiskEffect) {
        match effect {
            DiskEffect::WriteBatch(batch) => self.current.store(batch.segment.0, SeqCst),
            DiskEffect::DeleteSegment(old)
            | DiskEffect::SetAsideSegment(old)
            | DiskEffect::PrepareSegment { recycle: Some(old), .. } => {
                let _ = self.current.compare_exchange(old.0, NO_SEGMENT, SeqCst, SeqCst);
            }
            _ => {}
        }
    }

    /// The journal's thread has opened a segment. Without a descriptor to spare, only the directories are monitored.
    pub(crate) fn on_opened(&self, segment: SegmentId, file: &File) {
        let opened = file.try_clone().and_then(|file| Ok(Opened { segment, bytes: file.metadata()?.len(), file }));
        *self.opened.lock().unwrap_or_else(PoisonError::into_inner) = opened.ok().map(Arc::new);
    }

    fn detect_loss(&self, dirs: &DataDirs) -> Option<String> {
        let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let path = dirs.segment_path(opened.segment);
        let is_truncated = || opened.file.metadata().is_ok_and(|now| now.len() < opened.bytes);
        let loss = name_change(&opened.file, &path)
            .or_else(|| is_truncated().then(|| format!("{} was truncated", path.display())));
        // Check this last, because the server clears `current` before it deletes or renames the file itself.
        loss.filter(|_| self.current.load(SeqCst) == opened.segment.0)
    }
}

/// Whether the name of an open file or directory is gone or replaced, as text. `None`: it is unchanged, or that is
/// unknown.
fn name_change(opened: &File, path: &Path) -> Option<String> {
    let what = match path.metadata() {
        Ok(named) if is_same_file(&opened.metadata().ok()?, &named) => return None,
        Ok(_) => "was replaced",
        Err(error) => match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle => "is gone",
            _ => return None,
        },
    };
    Some(format!("{} {what}", path.display()))
}

/// The directories as they were when the server locked them.
pub(crate) struct LossMonitor {
    dirs: DataDirs,
    open_dirs: [File; 2],
    open_segment: Arc<OpenSegment>,
}

/// Periodic work of another module that shares this thread.
type PeriodicTask = Box<dyn FnMut() + Send>;

/// The handle of the thread.
pub(crate) struct MonitorHandle {
    /// The thread ends when this sender is dropped.
    task_sender: mpsc::Sender<PeriodicTask>,
    /// Disconnects when the thread has ended.
    ended: mpsc::Receiver<()>,
}

impl LossMonitor {
    pub(crate) fn new(dirs: &DataDirs) -> io::Result<LossMonitor> {
        let open_dirs = [File::open(dirs.snapshot_folder())?, File::open(dirs.journal_folder())?];
        Ok(LossMonitor { dirs: dirs.clone(), open_dirs, open_segment: Arc::default() })
    }

    pub(crate) fn open_segment(&self) -> Arc<OpenSegment> {
        self.open_segment.clone()
    }

    pub(crate) fn start(self, stop: Arc<Stop>) -> io::Result<MonitorHandle> {
        let ((task_sender, task_receiver), (has_ended, ended)) = (mpsc::channel(), mpsc::channel());
        std::thread::Builder::new().name("data-watch".into()).spawn(move || {
            let _until_the_end = has_ended;
            let mut tasks: Vec<PeriodicTask> = Vec::new();
            loop {
                tasks.iter_mut().for_each(|task| task());
                let is_last = task_receiver.recv_timeout(INTERVAL).map(|it| tasks.push(it))
                    == Err(RecvTimeoutError::Disconnected);
                if let Some((folder, what)) = self.detect_loss() {
                    let why = format!("{what} under the running server, so further writes would be lost");
                    tracing::error!(code = "RK2012", "{why}");
                    stop.halt_for_lost_data(format!("{why}. Put the files back, or restore a backup"));
                    return write_loss_flag(folder, &why);
                } else if is_last {
                    return;
                }
            }
        })?;
        Ok(MonitorHandle { task_sender, ended })
    }

    /// The affected directory and a description of the loss, if there is one.
    fn detect_loss(&self) -> Option<(&Path, String)> {
        let (snapshots, journal) = (self.dirs.snapshot_folder(), self.dirs.journal_folder());
        // The directory still exists, but has lost its lock file and all snapshots, as after `rm -r DIR/*`.
        let is_emptied = || {
            let found = || Contents::of(snapshots);
            matches!(snapshots.join("lock").try_exists(), Ok(false))
                && snapshots.read_dir().is_ok()
                && !found().snapshots
        };
        let snapshot_loss = name_change(&self.open_dirs[0], snapshots)
            .or_else(|| is_emptied().then(|| format!("{} was emptied", snapshots.display())));
        let journal_loss =
            || name_change(&self.open_dirs[1], journal).or_else(|| self.open_segment.detect_loss(&self.dirs));
        snapshot_loss.map(|what| (snapshots, what)).or_else(|| Some((journal, journal_loss()?)))
    }
}

impl MonitorHandle {
    /// Has the thread run `task` now and after each check. A blocked task delays the checks, so it may block only on
    /// the data directories' disks.
    pub(crate) fn add_periodic_task(&self, task: PeriodicTask) {
        let _ = self.task_sender.send(task);
    }

    /// Checks once more: the server may have ended because of the loss, or right after it.
    pub(crate) fn finish(self) {
        drop(self.task_sender);
        let _ = self.ended.recv_timeout(FINISH_TIMEOUT);
    }
}

/// The possible paths of a directory's flag file, nearest first. For `/a/b/ringkeeper` they are `/a/b/ringkeeper.lost`,
/// `/a/b.ringkeeper.lost` and `/a.b.ringkeeper.lost`.
fn loss_flag_paths(folder: &Path) -> Vec<PathBuf> {
    let folder = std::path::absolute(folder).unwrap_or_default();
    let flag_in = |above: &Path| {
        let below = folder.strip_prefix(above).unwrap_or(&folder).to_string_lossy().replace('/', ".");
        above.join(format!("{below}.lost"))
    };
    folder.ancestors().skip(1).map(flag_in).collect()
}

fn write_loss_flag(folder: &Path, why: &str) {
    let Some(flag) = loss_flag_paths(folder).into_iter().find(|flag| flag.parent().is_some_and(Path::is_dir)) else {
        return;
    };
    // An ancestor directory may be writable by other users, so never open an existing file. On a full disk, fall back
    // to an empty file.
    let mut new = durable::private();
    new.create_new(true);
    let draft = Draft::open(&flag, durable::temporary(&flag), &new);
    let written = draft.and_then(|draft| draft.finish_with(format!("{why}\n").as_bytes()));
    if let Err(error) = written.or_else(|error| new.open(&flag).map(drop).map_err(|_| error)) {
        let (flag, error) = (flag.display(), error_with_advice(&flag, &error));
        tracing::error!(code = "RK2012", "cannot write {flag}, so the next start may serve an empty tree: {error}");
    }
}

/// The flag files that earlier processes have left for these directories.
pub(crate) fn loss_flags(dirs: &DataDirs) -> Vec<PathBuf> {
    let mut loss_flags = [loss_flag_paths(dirs.snapshot_folder()), loss_flag_paths(dirs.journal_folder())].concat();
    loss_flags.retain(|flag| flag.is_file());
    loss_flags.sort();
    loss_flags.dedup();
    loss_flags
}

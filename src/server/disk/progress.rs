//! Maintains the progress file `has-journal` in each data directory. It records the last zxid, the epochs and
//! the current segment, so that a restart can detect lost data (`replica/recovery/proof.rs`). Its second line
//! has a member's last commit, and whether its ensemble lacks any commits (`replica/recovery/commits.rs`). Its third line
//! has the eight entries of [`EpochEnds`], and its fourth the tree's [`Trust`].
//!
//! ```text
//!   reached=0000000300000007 accepted=00000003 current=00000003 crc=5f0c11aa
//!   committed=0000000300000006 missing=ffffffffffffffff crc=0e41b7c2
//!   ends=0000000000000000-00000000-0000,...,0000000200000041-00000003-9c2e crc=77d1c0de
//!   tree=c
//!   /var/lib/zookeeper/log/ringkeeper/journal.0000000000000002
//! ```
//!
//! The path comes last, because ringkeeper 0.1 reads only the file name at the end. That release writes only the path.
//! Releases up to 0.7.0 do not write the second to the fourth line.
//!
//! While a server runs, the file keeps its length and fits into one disk sector. So it is overwritten in place.
//!
//! A background thread updates this file and `identity`, so a slow `dataDir` never delays the journal. The same thread
//! rewinds the journal, after it has set the progress files back. In the other order, a crash would leave a progress
//! file ahead of the journal, which looks like lost data.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::{JournalProgress, PROGRESS_FILE, RewindOrder, Rewound, SegmentId};
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::is_same_directory;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::epoch_ends::EpochEnds;
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_wire::codec::trust::Trust;

use super::advice::error_with_advice;
use super::effects::DiskSettings;
use super::files::DataDirs;
use super::identity::Label;
use super::journal_file::JournalFile;
use crate::executor::queues::News;
use crate::executor::wake::Wake;

impl DataDirs {
    /// The snapshot directory, and the journal directory if it is different.
    pub(crate) fn folders(&self) -> impl Iterator<Item = &Path> {
        let journal = Some(self.journal_folder()).filter(|journal| !is_same_directory(journal, self.snapshot_folder()));
        [self.snapshot_folder()].into_iter().chain(journal)
    }

    /// Parses the file `name` in each directory, skipping missing and damaged files. An error names the unreadable
    /// file.
    pub(super) fn read_each<T>(
        &self,
        name: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, (PathBuf, io::Error)> {
        let mut found = Vec::new();
        for path in self.folders().map(|folder| folder.join(name)) {
            match fs::read(&path).map(|text| parse(&String::from_utf8_lossy(&text))) {
                Ok(Some(value)) => found.push(value),
                Ok(None) => {
                    tracing::warn!(
                        code = "RK2109",
                        file = %path.display(),
                        "a progress file or identity file is damaged, and is ignored"
                    )
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err((path, error)),
            }
        }
        Ok(found)
    }

    /// Reads the progress files. A damaged file is ignored, because the data can be loaded without it.
    pub fn progress_files(&self) -> io::Result<Vec<JournalProgress>> {
        self.read_each(PROGRESS_FILE, parse)
            .map_err(|(path, error)| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    /// The segment path recorded in the progress file of the snapshot directory.
    pub(crate) fn segment_in_progress_file(&self) -> io::Result<Option<PathBuf>> {
        match fs::read(self.snapshot_folder().join(PROGRESS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => {
                Ok(text?.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().map(|it| OsStr::from_bytes(it).into()))
            }
        }
    }

    /// Replaces both progress files durably.
    pub fn write_progress(&self, progress: &JournalProgress) -> io::Result<()> {
        self.folders().try_for_each(|folder| ProgressFile::new(folder).write(self, progress))
    }

    /// Deletes the progress files. Call it before the newest segment is deleted or moved, or the next start reports
    /// lost data.
    pub fn forget_journal(&self) -> io::Result<()> {
        self.folders().try_for_each(|folder| durable::remove(&folder.join(PROGRESS_FILE)))
    }
}

/// The progress file in one directory, for a running server.
pub(crate) struct ProgressFile {
    path: PathBuf,
    /// Set after the first write. The file's length then stays the same, so it is overwritten in place.
    open: Option<File>,
}

impl ProgressFile {
    pub(crate) fn new(folder: &Path) -> ProgressFile {
        ProgressFile { path: folder.join(PROGRESS_FILE), open: None }
    }

    /// Only the first write is durable at once.
    pub(crate) fn write(&mut self, dirs: &DataDirs, progress: &JournalProgress) -> io::Result<()> {
        if progress.segment == SegmentId(0) {
            // Segment 0 has no file. Write no progress file, because release 0.1 would report that file as missing.
            return Ok(());
        }
        let segment = std::path::absolute(dirs.segment_path(progress.segment))?;
        let text = lines(progress) + &ends_line(&progress.epoch_ends) + &trust_line(progress.trust);
        let bytes = [text.as_bytes(), segment.as_os_str().as_bytes(), b"\n"].concat();
        if let Some(file) = &self.open {
            return file.write_all_at(&bytes, 0);
        }
        durable::replace(&self.path, &bytes)?;
        self.open = Some(File::options().write(true).open(&self.path)?);
        Ok(())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.open.as_ref().map_or(Ok(()), |file| file.sync_data())
    }
}

/// The first two lines.
fn lines(progress: &JournalProgress) -> String {
    let [committed, missing] = [progress.committed, progress.missing_after].map(|zxid| zxid.unwrap_or(Zxid::NONE).0);
    let fields = format!("committed={committed:016x} missing={missing:016x}");
    format!("{}\n{}", first_line(progress), with_checksum(&fields))
}

fn with_checksum(fields: &str) -> String {
    format!("{fields} crc={:08x}\n", crc32c::crc32c(fields.as_bytes()))
}

fn ends_line(ends: &EpochEnds) -> String {
    with_checksum(&format!("ends={ends}"))
}

fn trust_line(trust: Trust) -> String {
    format!("tree={}\n", char::from(trust.letter()))
}

fn first_line(JournalProgress { segment, through, accepted, current, .. }: &JournalProgress) -> String {
    let reached = through.unwrap_or(Zxid::NONE).0;
    let fields = format!("reached={reached:016x} accepted={accepted:08x} current={current:08x}");
    let crc = crc32c::crc32c_append(crc32c::crc32c(fields.as_bytes()), &segment.0.to_be_bytes());
    format!("{fields} crc={crc:08x}")
}

fn parse(text: &str) -> Option<JournalProgress> {
    let segment = SegmentId::from_file_name(text.trim_end().rsplit('/').next()?)?;
    if text.starts_with('/') {
        // A file of release 0.1, which has only the path.
        return Some(JournalProgress { segment, ..JournalProgress::default() });
    }
    let (line, rest) = text.split_once('\n')?;
    let zxid = |number: i64| Some(Zxid(number)).filter(|zxid| *zxid != Zxid::NONE);
    let [through, accepted, current] = numbers(line)?;
    let progress = JournalProgress { segment, through: zxid(through), accepted, current, ..JournalProgress::default() };
    if rest.starts_with('/') {
        return (first_line(&progress) == line).then_some(progress);
    }
    let [committed, missing_after] = numbers(rest)?.map(zxid);
    let progress = JournalProgress { committed, missing_after, ..progress };
    // A damaged list of ends costs only that list.
    let rest = text.strip_prefix(&lines(&progress))?;
    let ends = rest.strip_prefix("ends=").and_then(|it| EpochEnds::parse(it.split_once(' ')?.0));
    let epoch_ends = ends.filter(|it| rest.starts_with(&ends_line(it))).unwrap_or_default();
    let trust = rest.lines().find_map(|line| Trust::of_letter(line.strip_prefix("tree=")?.as_bytes()));
    Some(JournalProgress { epoch_ends, trust: trust.unwrap_or_default(), ..progress })
}

/// The values of the first `N` fields.
fn numbers<const N: usize>(line: &str) -> Option<[i64; N]> {
    let number = |field: &str| Some(u64::from_str_radix(field.split_once('=')?.1, 16).ok()? as i64);
    line.split(' ').take(N).map(number).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// The minimum time between two writes of the progress file, and thus how far it lags after the process is killed.
const WRITE_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The time between two syncs of the progress file, and thus how far it lags after a power failure.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// How long a server that stops waits for the last write of the progress files.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The desired contents of `has-journal` and `identity`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Ledger {
    pub progress: Option<JournalProgress>,
    pub identity: Option<Identity>,
}

/// The thread's pending work. A newer ledger replaces one that has not been written yet.
#[derive(Default)]
struct PendingWork {
    contents: Ledger,
    rewind: Option<RewindOrder>,
}

/// The replication executor's handle of the thread that writes the progress files.
pub(crate) struct ProgressWriter {
    submitted: Ledger,
    pending: Arc<Mutex<PendingWork>>,
    pub rewound: Arc<News<Rewound>>,
    wake_sender: Option<SyncSender<()>>,
    ended: Receiver<()>,
}

impl ProgressWriter {
    /// Errors: the thread could not be started.
    pub(crate) fn start(settings: DiskSettings, executor: Arc<Wake>) -> io::Result<ProgressWriter> {
        let (pending, rewound) = (Arc::new(Mutex::new(PendingWork::default())), Arc::new(News::new(executor)));
        let ((wake_sender, wakeups), (ends, ended)) = (mpsc::sync_channel(1), mpsc::channel());
        let (thread_pending, rewind_results) = (pending.clone(), rewound.clone());
        std::thread::Builder::new().name("progress-files".to_owned()).spawn(move || {
            let files = settings.dirs.folders().map(ProgressFile::new).collect();
            ProgressThread { settings, files, written: Ledger::default(), has_warned: false }.run(
                &thread_pending,
                &wakeups,
                &rewind_results,
            );
            drop(ends);
        })?;
        Ok(ProgressWriter { submitted: Ledger::default(), pending, rewound, wake_sender: Some(wake_sender), ended })
    }

    /// Hands `contents` to the thread if it has changed. A ledger without progress keeps the previous progress.
    #[inline]
    pub(crate) fn update(&mut self, contents: Ledger) {
        let contents = Ledger { progress: contents.progress.or(self.submitted.progress), ..contents };
        if contents != self.submitted {
            self.submitted = contents;
            self.pending.lock().unwrap_or_else(PoisonError::into_inner).contents = contents;
            // If the channel is full, the thread is about to read the latest ledger anyway.
            self.wake_sender.iter().for_each(|wake_sender| _ = wake_sender.try_send(()));
        }
    }

    pub(crate) fn rewind(&mut self, order: RewindOrder) {
        self.submitted.progress = Some(order.progress);
        *self.pending.lock().unwrap_or_else(PoisonError::into_inner) =
            PendingWork { contents: self.submitted, rewind: Some(order) };
        self.wake_sender.iter().for_each(|wake_sender| _ = wake_sender.try_send(()));
    }

    #[inline]
    pub(crate) fn take_rewound(&self) -> Option<Rewound> {
        let mut rewind_results = self.rewound.has_pending().then(Vec::new)?;
        self.rewound.take(&mut rewind_results);
        rewind_results.pop()
    }
}

impl Drop for ProgressWriter {
    fn drop(&mut self) {
        self.wake_sender = None;
        let _ = self.ended.recv_timeout(FLUSH_TIMEOUT);
    }
}

struct ProgressThread {
    settings: DiskSettings,
    files: Vec<ProgressFile>,
    written: Ledger,
    has_warned: bool,
}

impl ProgressThread {
    /// Writes the latest ledger at each wakeup. Syncs `SYNC_EVERY` after the first unsynced write, and at shutdown.
    fn run(&mut self, pending: &Mutex<PendingWork>, wakeups: &Receiver<()>, rewind_results: &News<Rewound>) {
        let mut sync_at: Option<Instant> = None;
        loop {
            let signal = match sync_at {
                Some(at) => wakeups.recv_timeout(at.saturating_duration_since(Instant::now())),
                None => wakeups.recv().map_err(RecvTimeoutError::from),
            };
            let is_last = signal == Err(RecvTimeoutError::Disconnected);
            let (contents, rewind) = {
                let mut work = pending.lock().unwrap_or_else(PoisonError::into_inner);
                (work.contents, work.rewind.take())
            };
            if let Some(order) = rewind {
                rewind_results
                    .send([self.rewind(contents, &order).unwrap_or_else(|why| Rewound::Refused(why.to_string()))]);
            }
            let mut result = self.write(contents);
            let is_sync_due = sync_at.take_if(|at| *at <= Instant::now()).is_some() || is_last;
            if is_sync_due {
                result = result.and_then(|()| self.files.iter().try_for_each(ProgressFile::sync));
            }
            if !is_sync_due || result.is_err() {
                sync_at.get_or_insert_with(|| Instant::now() + SYNC_EVERY);
            }
            self.warn_once(result);
            if is_last {
                return;
            }
            std::thread::sleep(WRITE_INTERVAL_MIN);
        }
    }

    /// Sets the progress files back, then truncates the journal. `Err` means that the journal is unchanged.
    fn rewind(&mut self, contents: Ledger, order: &RewindOrder) -> io::Result<Rewound> {
        let (plan, segment) =
            (self.settings.dirs.plan_rewind(order).map_err(io::Error::other)?, order.progress.segment);
        self.write(contents)?;
        self.files.iter().try_for_each(ProgressFile::sync)?;
        let mut file = JournalFile::open(segment, &self.settings.dirs.segment_path(segment), true, false)?;
        let written = plan.writes().try_for_each(|(offset, block)| file.write(offset, block));
        let failed = |error| Rewound::Failed(error_with_advice(self.settings.dirs.journal_folder(), &error));
        Ok(written.map_or_else(failed, |()| Rewound::Done(plan.end)))
    }

    fn write(&mut self, contents: Ledger) -> io::Result<()> {
        let dirs = &self.settings.dirs;
        if let Some(mut progress) = contents.progress {
            if !self.settings.force_sync {
                // With forceSync=no, a power failure may lose any batch. So the file omits the zxid, and keeps the
                // segment and the epochs. Sync the directory first, so that the named segment survives too.
                progress.through = None;
                if self.written.progress.is_none_or(|written| written.segment != progress.segment) {
                    durable::sync_directory(dirs.journal_folder())?;
                }
            }
            if self.written.progress != Some(progress) {
                self.files.iter_mut().try_for_each(|file| file.write(dirs, &progress))?;
                self.written.progress = Some(progress);
            }
        }
        if contents.identity != self.written.identity {
            let before = dirs.label().map_err(io::Error::other)?.unwrap_or_default();
            dirs.write_label(&Label { identity: contents.identity, is_member: true, ..before })?;
            self.written.identity = contents.identity;
        }
        Ok(())
    }

    /// A server must be able to run on a full disk, so it goes on, and tries again.
    fn warn_once(&mut self, result: io::Result<()>) {
        let has_warned = std::mem::replace(&mut self.has_warned, result.is_err());
        if let (Err(error), false) = (result, has_warned) {
            let error = error_with_advice(self.settings.dirs.journal_folder(), &error);
            tracing::warn!(
                code = "RK2106",
                error,
                "cannot write the file has-journal or identity: disk damage may go undetected"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_read_as_it_was_written_or_not_at_all() {
        for through in [None, Some(Zxid::ZERO), Some(Zxid(3 << 32 | 7))] {
            let old =
                JournalProgress { segment: SegmentId(0x12), through, accepted: 4, current: 3, ..Default::default() };
            let path = format!("/log/ringkeeper/{}\n", old.segment.file_name());
            assert_eq!(parse(&format!("{}\n{path}", first_line(&old))), Some(old), "as 0.7.0 writes it");
            let progress = JournalProgress { committed: through, missing_after: through.and(Some(Zxid(5))), ..old };
            let text = lines(&progress) + &path;
            assert_eq!(parse(&text), Some(progress));
            assert_eq!(
                Path::new(text.trim_end()).file_name().unwrap(),
                &*progress.segment.file_name(),
                "as 0.1 reads it"
            );
            for at in 0..text.len() {
                let changed = format!("{}5{}", &text[..at], &text[at + 1..]);
                assert!(
                    [&changed, &text[..at]].iter().all(|text| parse(text).is_none_or(|read| read == progress)),
                    "{at}"
                );
            }
        }
    }

    #[test]
    fn the_ends_of_the_epochs_are_read_unless_they_are_damaged() {
        let epoch_ends = EpochEnds::parse(&["100000007-2-9"; 8].join(",")).unwrap();
        let progress = JournalProgress { segment: SegmentId(2), epoch_ends, ..Default::default() };
        let text = lines(&progress) + &ends_line(&epoch_ends) + "/log/journal.0000000000000002\n";
        assert_eq!(parse(&text), Some(progress));
        let without_ends = JournalProgress { epoch_ends: EpochEnds::default(), ..progress };
        assert_eq!(parse(&text.replacen("07-", "06-", 1)), Some(without_ends));
    }

    #[test]
    fn the_trust_in_the_tree_is_read_back() {
        for trust in [Trust::Differing, Trust::Unconfirmed, Trust::Confirmed] {
            let progress = JournalProgress { segment: SegmentId(2), trust, ..Default::default() };
            let text = lines(&progress) + &ends_line(&progress.epoch_ends) + &trust_line(trust);
            assert_eq!(parse(&(text + "/log/journal.0000000000000002\n")), Some(progress));
        }
    }

    #[test]
    fn a_note_of_0_1_names_a_file() {
        let progress = parse("/log/ringkeeper/journal.0000000000000002\n");
        assert_eq!(progress, Some(JournalProgress { segment: SegmentId(2), ..JournalProgress::default() }));
    }
}

//! Writes and rotates the audit log on its own thread, so that threads that serve clients never wait for its disk.
//!
//! `ringkeeper.auditWhenFull` decides what happens if the file cannot keep up or cannot be written. Either lines are
//! dropped and counted, or clients' writes are refused until all lines are written.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use ringkeeper_config::AuditConfig;
use ringkeeper_machines::admin::audit_lines;
use ringkeeper_state::mail::{Audited, Outcome};
use ringkeeper_sys::clock;
use ringkeeper_sys::durable::{create_durably, private};
use ringkeeper_wire::base::{Now, Throttle, WallMs, limits};
use time::OffsetDateTime;

use super::advice::error_with_advice;

/// The number of events in one write. Their lines reach the file together, or not at all.
const LINES_PER_WRITE: usize = 1024;

/// The pause between two attempts to write lines that must not be lost.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long the server's end waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct AuditLog {
    /// `None` once the writing thread has taken the file.
    log: Mutex<Option<AuditFile>>,
    state: Mutex<AuditQueue>,
    /// Notified when there is something to write, and when the writer has ended.
    changed: Condvar,
    /// The setting: true to refuse clients' writes, false to drop lines.
    refuses_writes: bool,
    /// True while writes are being refused, because the queue is too long or the file cannot be written.
    is_full: AtomicBool,
    lost: AtomicU64,
    has_started: AtomicBool,
    /// The user that runs the server.
    user: String,
}

#[derive(Default)]
struct AuditQueue {
    waiting: Vec<(WallMs, Audited)>,
    /// The estimated memory of `waiting`, in bytes.
    waiting_bytes: usize,
    writer_sleeps: bool,
    /// The server is stopping. The writer sets `has_ended` when it has emptied the queue.
    is_ending: bool,
    has_ended: bool,
}

/// Why there can be no audit log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditError {
    #[error(
        "the audit log {path} cannot be written: {}; make it writable, or name another file in \
         ringkeeper.auditFile",
        error_with_advice(.path, .error)
    )]
    Open { path: PathBuf, error: io::Error },
    #[error("cannot start the thread for the audit log: {0}")]
    NoThread(io::Error),
}

impl AuditLog {
    /// Opens the file.
    pub(crate) fn open(config: &AuditConfig, default: &Path, user: String) -> Result<Arc<AuditLog>, AuditError> {
        let path = config.file.as_deref().unwrap_or(default);
        let log = AuditFile::open(path, config).map_err(|error| AuditError::Open { path: path.into(), error })?;
        Ok(Arc::new(AuditLog {
            log: Mutex::new(Some(log)),
            state: Mutex::default(),
            changed: Condvar::new(),
            refuses_writes: config.refuses_writes,
            is_full: AtomicBool::new(false),
            lost: AtomicU64::new(0),
            has_started: AtomicBool::new(false),
            user,
        }))
    }

    /// Starts the thread that writes queued events.
    pub(crate) fn start(self: &Arc<AuditLog>) -> Result<(), AuditError> {
        let own = self.clone();
        let write = move || own.write_all();
        thread::Builder::new().name("audit".to_owned()).spawn(write).map(drop).map_err(AuditError::NoThread)
    }

    /// Moves the `events` into the queue.
    pub(crate) fn take(&self, events: &mut Vec<Audited>, now: Now) {
        let mut state = self.lock();
        for audited in events.drain(..) {
            let is_full = state.waiting_bytes > limits::AUDIT_BYTES_MAX;
            if is_full && !self.refuses_writes {
                self.lost.fetch_add(1, Relaxed);
                continue;
            }
            if is_full {
                self.is_full.store(true, Relaxed);
            }
            state.waiting_bytes += audited.weight();
            state.waiting.push((now.wall, audited));
        }
        if std::mem::take(&mut state.writer_sleeps) {
            self.changed.notify_all();
        }
    }

    pub(crate) fn refuses_writes(&self) -> bool {
        self.refuses_writes
    }

    /// Whether clients' writes must be refused now, because they could not be logged.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// The number of dropped events.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Relaxed)
    }

    /// The server serves its first client.
    pub(crate) fn on_started(&self) {
        self.has_started.store(true, Relaxed);
        self.record_server_event("serverStart", Outcome::Success);
    }

    /// The server ends, or could not start. Returns when the last lines are written, if that does not take long.
    pub(crate) fn on_stopped(&self) {
        match self.has_started.load(Relaxed) {
            true => self.record_server_event("serverStop", Outcome::Invoked),
            false => self.record_server_event("serverStart", Outcome::Failure),
        }
        self.lock().is_ending = true;
        self.changed.notify_all();
        // If no thread has taken the file, this call writes the lines.
        self.write_all();
        let state = self.lock();
        let _ = self.changed.wait_timeout_while(state, FLUSH_TIMEOUT, |state| !state.has_ended);
    }

    fn record_server_event(&self, operation: &'static str, outcome: Outcome) {
        self.take(&mut vec![Audited::Server { operation, outcome }], clock::now());
    }

    fn lock(&self) -> MutexGuard<'_, AuditQueue> {
        self.state.lock().expect("no holder panics")
    }

    /// Writes until the end. Returns at once if another thread has taken the file.
    fn write_all(&self) {
        let Some(mut log) = self.log.lock().expect("no holder panics").take() else { return };
        // At most one error is logged in ten seconds.
        let (mut error_throttle, mut reported_lost) = (Throttle::new(1, 10_000), 0);
        while let Some(batch) = self.next_batch() {
            for part in batch.chunks(LINES_PER_WRITE) {
                let text = self.format_lines(part);
                while let Err(error) = log.append(text.as_bytes()) {
                    if error_throttle.allow(clock::now().mono).is_some() {
                        let consequence =
                            if self.refuses_writes { "clients' writes are refused" } else { "lines are lost" };
                        tracing::error!(code = "RK2201", file = %log.path.display(), %error, "the audit log cannot be written, so {consequence}");
                    }
                    if !self.refuses_writes || self.lock().is_ending {
                        self.lost.fetch_add(part.len() as u64, Relaxed);
                        break;
                    }
                    self.is_full.store(true, Relaxed);
                    thread::sleep(RETRY_PAUSE);
                }
            }
            self.is_full.store(false, Relaxed);
            if self.lost() > reported_lost && error_throttle.allow(clock::now().mono).is_some() {
                reported_lost = self.lost();
                tracing::error!(code = "RK2201", lost = reported_lost, "audit entries were dropped");
            }
        }
    }

    /// Waits for events and returns all that are queued. Returns `None` at shutdown.
    fn next_batch(&self) -> Option<Vec<(WallMs, Audited)>> {
        let mut state = self.lock();
        loop {
            if !state.waiting.is_empty() {
                state.waiting_bytes = 0;
                return Some(std::mem::take(&mut state.waiting));
            }
            if state.is_ending {
                state.has_ended = true;
                self.changed.notify_all();
                return None;
            }
            state.writer_sleeps = true;
            state = self.changed.wait(state).expect("no holder panics");
        }
    }

    /// Formats the events as Apache's default logging configuration does, in UTC.
    fn format_lines(&self, part: &[(WallMs, Audited)]) -> String {
        let mut text = String::new();
        for (wall, audited) in part {
            let at = date(*wall);
            for line in audit_lines(audited, &self.user) {
                let level = if line.outcome == Outcome::Failure { "ERROR" } else { "INFO" };
                writeln!(text, "{at} {level} o.a.z.a.Slf4jAuditLogger: {}", line.text)
                    .expect("a String takes everything");
            }
        }
        text
    }
}

fn date(wall: WallMs) -> String {
    let at = OffsetDateTime::from_unix_timestamp(wall.0.div_euclid(1000)).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second) = at.to_hms();
    let millis = wall.0.rem_euclid(1000);
    format!("{year:04}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02},{millis:03}", month as u8)
}

/// The current log file. Rotated files are named NAME.1 (the newest), NAME.2 and so on.
struct AuditFile {
    path: PathBuf,
    file: File,
    bytes_max: u64,
    old_files: u32,
}

impl AuditFile {
    fn open(path: &Path, config: &AuditConfig) -> io::Result<AuditFile> {
        let file = open(path)?;
        Ok(AuditFile { path: path.to_owned(), file, bytes_max: config.file_bytes, old_files: config.old_files })
    }

    /// Appends all of `text`, or nothing if the write fails.
    fn append(&mut self, text: &[u8]) -> io::Result<()> {
        let mut bytes = self.follow_path()?;
        if bytes > 0 && bytes + text.len() as u64 > self.bytes_max {
            self.rotate()?;
            bytes = 0;
        }
        // Without the truncation, the next line would continue the broken one.
        self.file.write_all(text).or_else(|error| self.file.set_len(bytes).and(Err(error)))
    }

    /// Opens the path again if the file was moved or deleted, as by logrotate. Returns the length of the file.
    fn follow_path(&mut self) -> io::Result<u64> {
        let held = self.file.metadata()?;
        match fs::metadata(&self.path) {
            Ok(named) if (named.dev(), named.ino()) == (held.dev(), held.ino()) => return Ok(held.len()),
            // The open file still takes lines if its directory has become unreadable.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Ok(held.len()),
            _ => {}
        }
        match open(&self.path) {
            Ok(file) => self.file = file,
            // A file that was only moved keeps the lines until a new one can be made.
            Err(_) if held.nlink() > 0 => {}
            Err(error) => return Err(error),
        }
        Ok(self.file.metadata()?.len())
    }

    fn rotate(&mut self) -> io::Result<()> {
        // Create the new file first. If that fails on a full disk, no file has been renamed yet.
        let next = self.path.with_added_extension("next");
        let file = open(&next)?;
        for number in (1..self.old_files).rev() {
            let older = self.path.with_added_extension((number + 1).to_string());
            match fs::rename(self.path.with_added_extension(number.to_string()), older) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, self.path.with_added_extension("1"))?;
        fs::rename(next, &self.path)?;
        self.file = file;
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), create_durably)?;
    private().truncate(false).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Instant;

    use super::*;

    fn events(count: usize) -> Vec<Audited> {
        vec![Audited::Server { operation: "create", outcome: Outcome::Failure }; count]
    }

    const NOW: Now = Now { mono: Instant(0), wall: WallMs(1_735_689_599_007) };

    #[test]
    fn old_files_make_room_and_no_line_is_lost_on_the_way() {
        let folder = tempfile::tempdir().unwrap();
        let config = AuditConfig { is_on: true, file_bytes: 200_000, old_files: 3, ..AuditConfig::default() };
        let path = folder.path().join("deeper/audit.log");
        let audit_log = AuditLog::open(&config, &path, "me".to_owned()).unwrap();
        audit_log.on_started();
        audit_log.start().unwrap();
        for _ in 0..4 {
            audit_log.take(&mut events(1000), NOW);
        }
        audit_log.on_stopped();
        let mut files: Vec<_> = fs::read_dir(path.parent().unwrap()).unwrap().flatten().map(|it| it.path()).collect();
        files.sort();
        let text: String = files.iter().rev().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert!(files.len() > 1 && files.iter().all(|file| fs::metadata(file).unwrap().len() <= 200_000), "{files:?}");
        assert_eq!((text.lines().count(), audit_log.lost()), (4002, 0));
        let line =
            "2024-12-31 23:59:59,007 ERROR o.a.z.a.Slf4jAuditLogger: user=me\toperation=create\tresult=failure\n";
        assert_eq!(text.matches(line).count(), 4000);
        assert!(text.ends_with("user=me\toperation=serverStop\tresult=invoked\n"));
    }

    #[test]
    fn the_log_goes_on_after_its_file_was_moved_deleted_or_truncated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("logs/audit.log");
        let mut log = AuditFile::open(&path, &AuditConfig { file_bytes: 10, ..AuditConfig::default() }).unwrap();
        let faults: [&dyn Fn() -> io::Result<()>; 3] = [
            &|| fs::rename(&path, folder.path().join("moved")),
            &|| fs::remove_dir_all(path.parent().unwrap()),
            &|| fs::write(&path, ""),
        ];
        for fault in faults {
            fault().unwrap();
            log.append(b"a line\n").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), "a line\n");
            assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
        }
    }

    /// /dev/full fails every write as a full disk does.
    #[test]
    fn on_a_full_disk_lines_are_lost_or_writes_refused() {
        let start = |config: AuditConfig| {
            let audit_log = AuditLog::open(&config, Path::new("/dev/full"), "me".to_owned()).unwrap();
            audit_log.start().unwrap();
            audit_log
        };
        let until = |done: &dyn Fn() -> bool| {
            (0..24_000).any(|_| {
                thread::sleep(Duration::from_millis(5));
                done()
            })
        };
        let loses = start(AuditConfig { refuses_writes: false, ..AuditConfig::default() });
        loses.take(&mut events(7), NOW);
        assert!(until(&|| loses.lost() == 7) && !loses.is_full());
        let refuses = start(AuditConfig { refuses_writes: true, ..AuditConfig::default() });
        refuses.take(&mut events(7), NOW);
        assert!(until(&|| refuses.is_full()) && refuses.lost() == 0);
        refuses.on_stopped();
    }
}

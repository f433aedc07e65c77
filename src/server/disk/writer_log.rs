//! Writes the files of notes (`state::writers`). A dedicated thread writes them and never syncs. No transaction waits
//! for a note, and a lost note only leaves an author unknown.
//!
//! A note is made only when a session's author is new or changes, so later transactions depend on earlier notes. Each
//! file must start with a chain and have no gaps. So after a failed write the file is closed, and the next file repeats
//! the current chain from its start.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use ringkeeper_http::HistoryBounds;
use ringkeeper_machines::replica::Replica;
use ringkeeper_state::writers::{FILE_PREFIX, HEADER, Record, Unsaved};
use ringkeeper_sys::clock;
use ringkeeper_sys::durable::private;
use ringkeeper_wire::base::{Throttle, Zxid};

use super::files::DataDirs;

/// How often the idle thread checks the settings and the disk space.
const TICK: Duration = Duration::from_millis(500);

/// How often old files are looked for.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How long the server's end waits for the last notes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A file is complete when it reaches an eighth of the age or size limit. So old notes are deleted in small steps.
const FILES_PER_LIMIT: u32 = 8;

/// The minimum disk space that a file uses.
const BLOCK_BYTES: u64 = 4096;

/// The notes may use a sixteenth of the history's size limit, on top of that limit: 16 MiB for a history of 256 MiB.
/// `BYTES_MAX` caps this, because each query reads all notes.
const HISTORY_BYTES_DIVISOR: u64 = 16;
const BYTES_MAX: u64 = 64 << 20;

/// Files beyond these limits are deleted, oldest first. The open file does not count towards `bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Retention {
    age: Duration,
    bytes: u64,
}

impl Retention {
    /// `None`: history is off.
    fn of(history: &HistoryBounds) -> Option<Retention> {
        let history = history.lock().expect("no holder panics");
        let bytes = (history.bytes / HISTORY_BYTES_DIVISOR).min(BYTES_MAX);
        history.is_on().then(|| Retention { age: Duration::from_millis(history.age_ms), bytes })
    }
}

#[derive(Default)]
pub(crate) struct WriterLog {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Unsaved>,
    /// No file is open, so the thread needs a chain from its beginning.
    needs_whole_chain: bool,
    /// History is off, or the disk is low on space: there are no files.
    is_paused: bool,
    is_short_of_space: bool,
    is_ending: bool,
    has_ended: bool,
}

/// Lets the replica make notes, and starts their thread. The replica makes notes even while the history is off here,
/// because other members may want them, and SIGHUP may turn the history on.
pub(crate) fn start(replica: &mut Replica, dirs: &DataDirs, history: HistoryBounds) -> io::Result<Arc<WriterLog>> {
    replica.note_writers(clock::now());
    WriterLog::start(dirs.snapshot_folder().join("history"), replica.last_logged(), move || Retention::of(&history))
}

impl WriterLog {
    /// `last_zxid` is the last logged zxid at startup.
    fn start(
        folder: PathBuf,
        last_zxid: Zxid,
        bounds: impl Fn() -> Option<Retention> + Send + 'static,
    ) -> io::Result<Arc<WriterLog>> {
        let log = Arc::new(WriterLog::default());
        let (own, files) = (log.clone(), Files { folder, truncate_to: Some(last_zxid), open: None });
        thread::Builder::new().name("writer-notes".to_owned()).spawn(move || own.write_all(files, bounds))?;
        Ok(log)
    }

    /// Takes new notes from the replica. While the thread is behind or paused, the replica keeps a limited number.
    /// `take` gets `true` if it must return the current chain from its beginning.
    pub(crate) fn on_tick(&self, is_short_of_space: bool, take: impl FnOnce(bool) -> Option<Unsaved>) {
        let mut queue = self.lock();
        queue.is_short_of_space = is_short_of_space;
        if queue.waiting.is_empty()
            && !queue.is_paused
            && let Some(unsaved) = take(queue.needs_whole_chain)
        {
            queue.waiting.push(unsaved);
            drop(queue);
            self.changed.notify_all();
        }
    }

    /// Takes the last notes of a server that stops.
    pub(crate) fn on_stop(&self, take: impl FnOnce(bool) -> Option<Unsaved>) {
        let mut queue = self.lock();
        let unsaved = take(queue.needs_whole_chain);
        queue.waiting.extend(unsaved);
    }

    /// Returns when the last notes are written, if that does not take long.
    pub(crate) fn finish(&self) {
        self.lock().is_ending = true;
        self.changed.notify_all();
        let _ = self.changed.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, |queue| !queue.has_ended);
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no holder panics")
    }

    fn write_all(&self, mut files: Files, bounds: impl Fn() -> Option<Retention>) {
        // At most one warning in ten minutes.
        let mut warning_throttle = Throttle::new(1, 600_000);
        // When the files were last pruned, and with which limits.
        let mut last_prune: Option<(Instant, Option<Retention>)> = None;
        loop {
            let is_idle = |queue: &mut Queue| queue.waiting.is_empty() && !queue.is_ending;
            let (mut queue, _) = self.changed.wait_timeout_while(self.lock(), TICK, is_idle).expect("no holder panics");
            let (waiting, is_ending, is_short) =
                (std::mem::take(&mut queue.waiting), queue.is_ending, queue.is_short_of_space);
            drop(queue);
            let (bounds, mut result) = (bounds().filter(|_| !is_short), Ok(()));
            if last_prune.is_none_or(|(at, pruned_bounds)| pruned_bounds != bounds || at.elapsed() >= PRUNE_INTERVAL) {
                last_prune = Some((Instant::now(), bounds));
                result = match bounds {
                    Some(bounds) => files.prune(bounds),
                    None => files.remove_all(),
                };
            }
            if let Some(bounds) = bounds {
                result = result.and_then(|()| waiting.iter().try_for_each(|unsaved| files.append(unsaved, bounds)));
            }
            if let Err(error) = &result {
                files.open = None;
                if warning_throttle.allow(clock::now().mono).is_some() {
                    tracing::warn!(
                        code = "RK4030",
                        folder = %files.folder.display(),
                        %error,
                        "the authors of changes cannot be recorded, so the history may lack them"
                    );
                }
            }
            let mut queue = self.lock();
            (queue.needs_whole_chain, queue.is_paused, queue.has_ended) =
                (files.open.is_none(), bounds.is_none(), is_ending);
            if is_ending {
                return self.changed.notify_all();
            }
            if result.is_err() {
                let _ = self.changed.wait_timeout_while(queue, RETRY_PAUSE, |queue| !queue.is_ending);
            }
        }
    }
}

/// The files with their numbers, the oldest first.
fn list(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let number = |name: &str| u64::from_str_radix(name.strip_prefix(FILE_PREFIX)?, 16).ok();
    let mut files: Vec<_> =
        entries.iter().filter_map(|it| Some((number(it.file_name().to_str()?)?, it.path()))).collect();
    files.sort();
    Ok(files)
}

struct Files {
    folder: PathBuf,
    /// The last zxid at startup. Older files may have notes on later transactions that the journal has lost. The first
    /// new file cancels these notes with a [`Record::Truncate`]. `None` once that is written.
    truncate_to: Option<Zxid>,
    open: Option<OpenFile>,
}

struct OpenFile {
    file: File,
    path: PathBuf,
    created_at: Instant,
    length: u64,
    /// Whether the file ends with a [`Record::Through`], which the next such record may overwrite.
    ends_with_through: bool,
}

impl Files {
    /// Appends `records` and a `Through` record, which states that the notes are complete up to the zxid `through`.
    ///
    /// `chain_at` is the offset in `records` at which a chain starts. Only there can a new file begin, so records are
    /// dropped if no file is open and no chain starts.
    fn append(&mut self, Unsaved { records, chain_at, through }: &Unsaved, bounds: Retention) -> io::Result<()> {
        let Retention { age, bytes } = bounds;
        let needs_rotation = |open: &OpenFile| {
            open.length >= bytes / u64::from(FILES_PER_LIMIT) || open.created_at.elapsed() >= age / FILES_PER_LIMIT
        };
        let mut records = &records[..];
        if let Some(at) = chain_at.filter(|_| self.open.as_ref().is_none_or(needs_rotation)) {
            if let Some(mut open) = self.open.take() {
                open.append(&records[..at])?;
            }
            records = &records[at..];
            self.prune(bounds)?;
            self.create()?;
        }
        let Some(open) = &mut self.open else { return Ok(()) };
        let mut tail = records.to_vec();
        Record::Through(*through).put(&mut tail);
        // Without new notes, overwrite the last `Through` record, so that the file does not grow.
        if records.is_empty() && open.ends_with_through {
            return if *through > Zxid::ZERO {
                open.file.write_all_at(&tail, open.length - tail.len() as u64)
            } else {
                Ok(())
            };
        }
        open.append(&tail)?;
        open.ends_with_through = true;
        Ok(())
    }

    fn create(&mut self) -> io::Result<()> {
        // Do not create the parents, because that would recreate a deleted data directory.
        match DirBuilder::new().mode(0o700).create(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let number = list(&self.folder)?.last().map_or(1, |(number, _)| number.saturating_add(1));
        let path = self.folder.join(format!("{FILE_PREFIX}{number:016x}"));
        let file = private().create_new(true).open(&path)?;
        let open =
            self.open.insert(OpenFile { file, path, created_at: Instant::now(), length: 0, ends_with_through: false });
        let mut head = HEADER.to_vec();
        self.truncate_to.into_iter().for_each(|last_zxid| Record::Truncate(last_zxid).put(&mut head));
        open.append(&head)?;
        self.truncate_to = None;
        Ok(())
    }

    fn remove_all(&mut self) -> io::Result<()> {
        self.open = None;
        list(&self.folder)?.iter().try_for_each(|(_, path)| fs::remove_file(path))
    }

    /// Deletes the newest file that is beyond the bounds, and all before it.
    fn prune(&mut self, bounds: Retention) -> io::Result<()> {
        let (files, mut bytes) = (list(&self.folder)?, 0);
        let is_open = |open: &Option<OpenFile>, path: &Path| open.as_ref().is_some_and(|open| open.path == path);
        for (at, (_, path)) in files.iter().enumerate().rev() {
            let metadata = fs::metadata(path)?;
            bytes += if is_open(&self.open, path) { 0 } else { metadata.len().max(BLOCK_BYTES) };
            if bytes > bounds.bytes || metadata.modified()?.elapsed().is_ok_and(|age| age > bounds.age) {
                if is_open(&self.open, path) {
                    self.open = None;
                }
                return files[..=at].iter().try_for_each(|(_, path)| fs::remove_file(path));
            }
        }
        // If another process has deleted the open file, close it, so that a new file is started.
        self.open.take_if(|open| files.iter().all(|(_, path)| *path != open.path));
        Ok(())
    }
}

impl OpenFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.length)?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use ringkeeper_state::tree::auth::AuthRules;
    use ringkeeper_state::writers::{Recorder, Source, Writers};
    use ringkeeper_wire::base::{self, Id, SessionId};

    use super::*;

    const SESSION: SessionId = SessionId(7);
    const BOUNDS: Retention = Retention { age: Duration::from_secs(86_400), bytes: 1 << 20 };

    fn recorder(last_zxid: i64) -> Recorder {
        let mut recorder = Recorder::default();
        recorder.switch_on();
        recorder.begin(Source::Ordering, Zxid(last_zxid), base::Instant(0));
        recorder
    }

    fn write(recorder: &mut Recorder, zxid: i64, host: u8) {
        let ids = [Id::new("ip", &format!("10.0.0.{host}"))].into();
        recorder.on_ordered(SESSION, Zxid(zxid), &ids, &AuthRules::default());
    }

    fn files(folder: &Path, last_zxid: i64) -> Files {
        Files { folder: folder.to_owned(), truncate_to: Some(Zxid(last_zxid)), open: None }
    }

    /// For each zxid from 1 to 6, the last digit of its author's address, or `-`.
    fn authors(folder: &Path) -> String {
        let mut writers = Writers::default();
        list(folder)
            .unwrap_or_default()
            .iter()
            .for_each(|(_, path)| _ = writers.add(&fs::read(path).unwrap_or_default()));
        (1..=6).map(|zxid| writers.of(SESSION, Zxid(zxid)).and_then(|it| it.address?.pop()).unwrap_or('-')).collect()
    }

    #[test]
    fn a_file_grows_by_notes_only_and_a_start_truncates_what_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let (mut first, mut notes) = (files(folder.path(), 0), recorder(0));
        let lengths = [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)].map(|(zxid, host)| {
            write(&mut notes, zxid, host);
            first.append(&notes.take_unsaved(Zxid(zxid), false).unwrap(), BOUNDS).unwrap();
            first.open.as_ref().unwrap().file.metadata().unwrap().len()
        });
        assert!(lengths[0] == lengths[2] && lengths[2] < lengths[3] && lengths[3] == lengths[4], "{lengths:?}");
        assert_eq!(authors(folder.path()), "11122-");
        files(folder.path(), 2).append(&recorder(2).take_unsaved(Zxid(2), false).unwrap(), BOUNDS).unwrap();
        assert_eq!(authors(folder.path()), "11----");
    }

    #[test]
    fn files_go_by_bytes_and_by_age() {
        let folder = tempfile::tempdir().unwrap();
        let bounds = Retention { bytes: 2 * BLOCK_BYTES, ..BOUNDS };
        for zxid in 1..=6 {
            let mut notes = recorder(zxid - 1);
            write(&mut notes, zxid, zxid as u8);
            files(folder.path(), zxid - 1).append(&notes.take_unsaved(Zxid(zxid), false).unwrap(), bounds).unwrap();
        }
        assert_eq!(authors(folder.path()), "---456");
        let old = File::options().write(true).open(&list(folder.path()).unwrap()[1].1).unwrap();
        old.set_modified(SystemTime::now() - 2 * BOUNDS.age).unwrap();
        files(folder.path(), 6).prune(BOUNDS).unwrap();
        assert_eq!(authors(folder.path()), "-----6");
    }

    #[test]
    fn a_disk_that_is_short_of_room_has_no_notes_until_there_is_some() {
        let folder = tempfile::tempdir().unwrap();
        let (log, mut notes) =
            (WriterLog::start(folder.path().to_owned(), Zxid::ZERO, || Some(BOUNDS)).unwrap(), recorder(0));
        for (zxid, is_short, due) in [(1, false, "1-----"), (2, true, "------"), (3, false, "123---")] {
            write(&mut notes, zxid, zxid as u8);
            let is_reached = (0..24_000).any(|_| {
                log.on_tick(is_short, |needs_whole_chain| notes.take_unsaved(Zxid(zxid), needs_whole_chain));
                thread::sleep(Duration::from_millis(5));
                authors(folder.path()) == due
            });
            assert!(is_reached, "{} is not {due}", authors(folder.path()));
        }
        log.finish();
    }
}

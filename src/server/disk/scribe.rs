//! The thread that keeps the notes and the identity up to date. Nobody waits for it, so a slow `dataDir` never holds up the journal.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringkeeper_machines::replica::Note;
use ringkeeper_wire::codec::stamp::Identity;

use super::effects::DiskSettings;
use super::files::{plain_words, sync_directory};
use super::identity::Label;
use super::notes::NoteFile;

/// The least time between two notes, and so how far one lags when the process is killed.
const PAUSE: Duration = Duration::from_millis(10);

/// The same when the machine loses power.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// How long a server that stops waits for its last note.
const LAST_NOTE: Duration = Duration::from_secs(1);

/// What is to be on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ledger {
    pub note: Option<Note>,
    pub identity: Option<Identity>,
}

/// Lives on: the replication core.
pub struct Scribe {
    told: Ledger,
    wanted: Arc<Mutex<Ledger>>,
    bell: Option<SyncSender<()>>,
    ended: Receiver<()>,
}

impl Scribe {
    /// Errors: the thread could not be started.
    pub fn start(settings: DiskSettings) -> io::Result<Scribe> {
        let wanted = Arc::new(Mutex::new(Ledger::default()));
        let ((bell, rung), (ends, ended)) = (mpsc::sync_channel(1), mpsc::channel());
        let theirs = wanted.clone();
        std::thread::Builder::new().name("scribe".to_owned()).spawn(move || {
            let files = settings.dirs.folders().map(NoteFile::new).collect();
            Desk { settings, files, written: Ledger::default(), has_warned: false }.run(&theirs, &rung);
            drop(ends);
        })?;
        Ok(Scribe { told: Ledger::default(), wanted, bell: Some(bell), ended })
    }

    #[inline]
    pub fn keep(&mut self, ledger: Ledger) {
        let ledger = Ledger { note: ledger.note.or(self.told.note), ..ledger };
        if ledger != self.told {
            self.told = ledger;
            *self.wanted.lock().unwrap_or_else(PoisonError::into_inner) = ledger;
            // If it has rung already, the thread will look.
            self.bell.iter().for_each(|bell| _ = bell.try_send(()));
        }
    }
}

impl Drop for Scribe {
    fn drop(&mut self) {
        self.bell = None;
        let _ = self.ended.recv_timeout(LAST_NOTE);
    }
}

struct Desk {
    settings: DiskSettings,
    files: Vec<NoteFile>,
    written: Ledger,
    has_warned: bool,
}

impl Desk {
    fn run(&mut self, wanted: &Mutex<Ledger>, rung: &Receiver<()>) {
        let mut sync_at: Option<Instant> = None;
        loop {
            let heard = match sync_at {
                Some(at) => rung.recv_timeout(at.saturating_duration_since(Instant::now())),
                None => rung.recv().map_err(RecvTimeoutError::from),
            };
            let is_last = heard == Err(RecvTimeoutError::Disconnected);
            let ledger = *wanted.lock().unwrap_or_else(PoisonError::into_inner);
            let mut done = self.write(ledger);
            let is_due = sync_at.take_if(|at| *at <= Instant::now()).is_some() || is_last;
            if is_due {
                done = done.and_then(|()| self.files.iter().try_for_each(NoteFile::sync));
            }
            if !is_due || done.is_err() {
                sync_at.get_or_insert_with(|| Instant::now() + SYNC_EVERY);
            }
            self.warn_once(done);
            if is_last {
                return;
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn write(&mut self, ledger: Ledger) -> io::Result<()> {
        let dirs = &self.settings.dirs;
        if let Some(mut note) = ledger.note {
            if !self.settings.force_sync {
                // A loss of power may take any batch, but no name that has been synced.
                note.through = None;
                if self.written.note.is_none_or(|written| written.segment != note.segment) {
                    sync_directory(dirs.journal_folder())?;
                }
            }
            if self.written.note != Some(note) {
                self.files.iter_mut().try_for_each(|file| file.write(dirs, &note))?;
                self.written.note = Some(note);
            }
        }
        if ledger.identity != self.written.identity {
            let before = dirs.label().map_err(io::Error::other)?.unwrap_or_default();
            dirs.write_label(&Label { identity: ledger.identity, is_member: true, ..before })?;
            self.written.identity = ledger.identity;
        }
        Ok(())
    }

    /// A server must be able to run on a full disk, so it goes on, and tries again.
    fn warn_once(&mut self, done: io::Result<()>) {
        let has_warned = std::mem::replace(&mut self.has_warned, done.is_err());
        if let (Err(error), false) = (done, has_warned) {
            let error = plain_words(&error);
            tracing::warn!(code = "RK2106", error, "cannot write has-journal or identity: damage may not be noticed");
        }
    }
}

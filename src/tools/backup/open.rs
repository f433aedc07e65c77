//! Opens a backup of any form. Every command that reads a backup starts here, so that each takes all forms.

use std::path::{Path, PathBuf};

use ringkeeper_history::moment::Moment;
use ringkeeper_sys::layout::{APACHE, OURS};

use super::contents::Contents;
use super::directory::{self, NOT_COVERED, list_parts};
use super::{is_stdio, print_stderr, rotation};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::disk::FileKind;

pub(crate) enum Backup {
    /// One snapshot. `-` is standard input.
    File(PathBuf),
    /// A directory of snapshots, from `backup save --rotate`. It may be empty.
    Rotated(PathBuf),
    /// A directory from `backup save --follow`.
    Continuous(PathBuf),
}

impl Backup {
    /// Finds out the form of the backup at `path`. Its files are read later.
    pub(crate) fn open(path: &Path) -> Backup {
        match path.to_owned() {
            file if is_stdio(path) || !path.is_dir() => Backup::File(file),
            dir if list_parts(path, "log").is_ok_and(|parts| !parts.is_empty()) => {
                if let Some(newest) = rotation::dated(path).ok().and_then(|mut files| files.pop()) {
                    let file = newest.file.display();
                    print_stderr(&format!(
                        "warning: only the continuous backup is used; to use {file}, name that file"
                    ));
                }
                Backup::Continuous(dir)
            }
            dir => Backup::Rotated(dir),
        }
    }

    /// For a command that also takes a data directory or a zoo.cfg. `None` unless `path` looks like a backup.
    pub(crate) fn recognize(path: &Path) -> Option<Backup> {
        Some(Backup::open(path)).filter(|backup| match backup {
            Backup::File(file) => file.is_file() && FileKind::of(file) == Ok(FileKind::Snapshot),
            Backup::Rotated(dir) => {
                ![OURS, APACHE].iter().any(|it| dir.join(it).exists())
                    && rotation::dated(dir).is_ok_and(|files| !files.is_empty())
            }
            Backup::Continuous(dir) => list_parts(dir, "snapshot").is_ok_and(|parts| !parts.is_empty()),
        })
    }

    /// Loads and checks the state at `at`, or the newest state. Fails if the newest state follows a loss of data.
    pub(crate) fn state_to_restore(&self, at: Option<Moment>, ignore_digest: bool) -> Outcome<Contents> {
        let contents = self.state(at, ignore_digest)?;
        self.check_no_loss(at, &contents).map(|()| contents)
    }

    /// As [`Backup::state_to_restore`], but a loss of data causes only a warning.
    pub(crate) fn state_to_read(&self, at: Option<Moment>) -> Outcome<Contents> {
        let contents = self.state(at, false)?;
        if let Err(why) = self.check_no_loss(at, &contents) {
            print_stderr(&format!("warning: {}", why.sentence()));
        }
        Ok(contents)
    }

    /// The directory of a continuous backup. Fails for the other forms.
    pub(super) fn with_transactions(&self) -> Outcome<&Path> {
        match self {
            Backup::Continuous(dir) => Ok(dir),
            Backup::File(path) | Backup::Rotated(path) => {
                Err(CommandError::new(NOT_COVERED, "this backup has snapshots, but no transactions")
                    .about(path.display())
                    .hint("only `backup save --follow` saves each change"))
            }
        }
    }

    fn state(&self, at: Option<Moment>, ignore_digest: bool) -> Outcome<Contents> {
        let (file, time) = match self {
            Backup::Continuous(dir) => return directory::state_at(dir, at),
            Backup::Rotated(dir) => rotation::choose(dir, at).map(|(file, time)| (file, Some(time)))?,
            Backup::File(_) if at.is_some() => {
                return Err(CommandError::new(NOT_COVERED, "a backup file holds only one state")
                    .hint("--at needs a directory from `backup save --rotate` or `--follow`"));
            }
            Backup::File(file) => (file.clone(), None),
        };
        let mut contents = Contents::load(&file)?;
        contents.time = time;
        match contents.compare_digests().about(file.display()) {
            Err(why) if ignore_digest => print_stderr(&format!("warning: {}", why.line())),
            compared => compared?,
        }
        Ok(contents)
    }

    /// With `at`, the operator has chosen a state, so nothing is checked.
    fn check_no_loss(&self, at: Option<Moment>, newest: &Contents) -> Outcome {
        match (self, at) {
            (Backup::Continuous(dir), None) => directory::check_no_loss(dir, newest),
            (Backup::Rotated(dir), None) => rotation::check_no_loss(dir),
            _ => Ok(()),
        }
    }
}

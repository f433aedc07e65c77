//! Decides whether Apache ZooKeeper's files in a server's directories are leftovers, or data that the server lacks.
//!
//! The [`Note`] says what is known. Once the directories have been seen without Apache's files, any such file is a
//! restore or a write of Apache, whatever its zxid. The only exception is the server's own present data, which the way
//! back leaves there. Without a note, the two transaction logs are compared.

use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use ringkeeper_machines::replica::{BootMedia, Inventory, State, rebuild};
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::{APACHE, Contents, MIGRATING, OURS, is_same_directory};
use ringkeeper_wire::base::{Epoch, Zxid};

use super::adopted::{self, Adopted};
use super::{
    ConvertError, Volume, Warning, blocker, each_apache_transaction, files, io_error, read_apache, tree_rules,
};

const NOTE_FILE: &str = "apache-zxid";

/// The content of [`NOTE_FILE`]. Release 0.8.0 knows only the zxid. It takes a word for no note, and
/// replaces it when it accepts leftovers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Note {
    /// Apache's files up to this zxid are leftovers, whatever happens to ringkeeper's data.
    Leftovers(Zxid),
    /// The leftovers are gone.
    Moved,
    /// There never were any.
    Never,
}

impl Note {
    pub(super) fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(OURS).join(NOTE_FILE)
    }

    pub(super) fn read(data_dir: &Path) -> Option<Note> {
        match fs::read_to_string(Note::path(data_dir)).ok()?.strip_suffix('\n')? {
            "moved" => Some(Note::Moved),
            "never" => Some(Note::Never),
            zxid => i64::from_str_radix(zxid, 16).ok().map(|it| Note::Leftovers(Zxid(it))),
        }
    }

    pub(super) fn write(self, data_dir: &Path) -> Result<(), ConvertError> {
        if Note::read(data_dir) == Some(self) {
            return Ok(());
        }
        let text = match self {
            Note::Leftovers(zxid) => format!("{:016x}\n", zxid.0),
            Note::Moved => "moved\n".to_owned(),
            Note::Never => "never\n".to_owned(),
        };
        let path = Note::path(data_dir);
        let write = || {
            let draft = durable::Draft::fresh(&path)?;
            // Root may be exporting, and the server must still be able to read the note.
            let _ = fchown(draft.file(), Some(data_dir.join(OURS).metadata()?.uid()), None);
            draft.finish_with(text.as_bytes())
        };
        write().map_err(io_error(&path)).inspect_err(|_| {
            // The disk may be full. A word that stays would make a restore of the leftovers.
            if matches!((self, Note::read(data_dir)), (Note::Leftovers(_), Some(Note::Moved | Note::Never))) {
                let _ = durable::remove(&path);
            }
        })
    }
}

/// How Apache's files relate to ringkeeper's, if they do not stop a start. The zxid is the last in Apache's files, or
/// that of the note if it is higher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beside {
    /// There are no files of Apache.
    Nothing,
    /// Only Apache's files hold data.
    Alone(Zxid),
    /// Apache's files have been imported, and no server has started since.
    Imported(Zxid),
    /// Apache's files have exactly ringkeeper's present data.
    Exported(Zxid),
    /// ringkeeper's data has gone past Apache's files, which an earlier release has left in place.
    Older(Zxid),
    /// ringkeeper's data cannot be read, so it is used neither for clients nor in an election.
    Unknown(Zxid),
}

/// Apache's files have data that ringkeeper has not imported. The text says how to serve them, and how to discard them.
#[derive(Debug)]
pub struct Unimported {
    /// `dataDir` and `dataLogDir`.
    apache: [PathBuf; 2],
    ours: [PathBuf; 2],
}

impl fmt::Display for Unimported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |dirs: &[PathBuf; 2], name: &str| {
            let distinct = if is_same_directory(&dirs[0], &dirs[1]) { &dirs[..1] } else { &dirs[..] };
            let found = distinct.iter().map(|dir| dir.join(name)).filter(|it| it.exists());
            Vec::from_iter(found.map(|it| it.display().to_string())).join(" and ")
        };
        write!(
            f,
            "Apache ZooKeeper's files in {theirs} are not this server's data: they were restored, or Apache has run. \
             To discard them, move {theirs} away. To serve them instead, ",
            theirs = list(&self.apache, APACHE),
        )?;
        let (ours, blockers) = (list(&self.ours, OURS), list(&self.apache, &format!("{APACHE}/{}", blocker::NAME)));
        if !ours.is_empty() {
            write!(f, "move {ours} away, then ")?;
        }
        if !is_same_directory(&self.apache[0], &self.ours[0]) {
            let forget = forget_adopted(&self.ours[0]);
            return write!(
                f,
                "run the step `start` of the migration script. If another server uses these files now, {forget}"
            );
        }
        if !blockers.is_empty() {
            write!(f, "delete {blockers}, and ")?;
        }
        // The backup may be from a server without a dataLogDir.
        let log_dir = self.apache.iter().rfind(|dir| Contents::of(&dir.join(APACHE)).journal);
        write!(
            f,
            "run `ringkeeper import {} --apache-log-dir {} --data-dir {} --data-log-dir {}`; a container imports \
             them at its next start",
            self.apache[0].display(),
            log_dir.unwrap_or(&self.apache[1]).display(),
            self.ours[0].display(),
            self.ours[1].display(),
        )
    }
}

struct LastApacheTxn {
    zxid: Zxid,
    /// When Apache logged this transaction, in Unix milliseconds. There are two sources: the log file's modification
    /// time, and the timestamp in the transaction. Copying the file makes the first too late, and a wrong clock on the
    /// leader can make the second too late. So the earlier time is used. `None` if `zxid` comes from a file name.
    logged_at_ms: Option<i64>,
}

impl Volume<'_> {
    /// Judges Apache's files, and changes nothing. `media` gives access to ringkeeper's snapshots and journal.
    ///
    /// Errors: [`ConvertError::Unimported`]. No server may start then.
    pub fn judge(&self, media: &dyn BootMedia) -> Result<Beside, ConvertError> {
        // After `finish`, Apache's directories may have a new use. The marker leaves with ringkeeper's data.
        let is_watched = self.is_migrating() || !Contents::of(&self.data_dir.join(OURS)).snapshots;
        if let Some(adopted) = Adopted::read(self.data_dir).filter(|_| is_watched) {
            self.judge_adopted(&adopted, media)?;
        }
        let Some(apache_last) = LastApacheTxn::find(self.data_dir, self.apache_log_dir) else {
            return Ok(Beside::Nothing);
        };
        self.compare(&apache_last, media).ok_or_else(|| self.unimported([self.data_dir, self.apache_log_dir]))
    }

    fn is_migrating(&self) -> bool {
        self.data_dir.join(OURS).join(MIGRATING).exists()
    }

    /// What an operator must do to start with an empty tree. `None` if no migration has brought data here.
    pub fn how_to_start_empty(&self) -> Option<String> {
        let is_archive = |dir: &PathBuf| {
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            let name = name.trim_start_matches("version-2.");
            (name.starts_with("imported-") || name.starts_with("unused-")) && !Contents::of(dir).is_empty()
        };
        let entries = [self.data_dir.into(), self.data_dir.join(APACHE)].into_iter().flat_map(fs::read_dir).flatten();
        match entries.flatten().map(|it| it.path()).filter(is_archive).max() {
            Some(archive) => Some(format!("move {} away", archive.display())),
            None => Adopted::read(self.data_dir).map(|_| forget_adopted(self.data_dir)),
        }
    }

    /// Fails if the directories that `adopt` has left have new data, and are still watched.
    pub fn refuse_restore(&self) -> Result<(), ConvertError> {
        match Adopted::read(self.data_dir).filter(|it| self.is_migrating() && it.has_new_data()) {
            Some(adopted) => Err(self.unimported(adopted.dirs.each_ref().map(PathBuf::as_path))),
            None => Ok(()),
        }
    }

    /// Fails if the directories that `adopt` has left have new data. Returns whether they have an export instead.
    fn judge_adopted(&self, adopted: &Adopted, media: &dyn BootMedia) -> Result<bool, ConvertError> {
        let dirs = adopted.dirs.each_ref().map(PathBuf::as_path);
        match adopted.has_new_data() {
            true if !has_own_data(dirs, None, media) => Err(self.unimported(dirs)),
            is_export => Ok(is_export),
        }
    }

    /// What a starting server has to say about the directories that `adopt` has left.
    pub fn watch_adopted(&self, media: &dyn BootMedia) -> Option<Warning> {
        let adopted = Adopted::read(self.data_dir)?;
        let text = match self.judge_adopted(&adopted, media) {
            Err(error) => error.to_string(),
            Ok(is_export) if is_export || self.is_migrating() && adopted.is_unblocked() => {
                let recorded = if is_export { adopted.record() } else { Ok(()) };
                let text = format!(
                    "cannot block Apache: {}. Run the step `start` of the migration script",
                    recorded.and_then(|()| adopted.block()).err()?
                );
                return Some(Warning { code: "RK1610", text });
            }
            Ok(_) if self.is_migrating() && adopted.has_lost_newest_files() => format!(
                "Apache's files in {} have fewer transactions than at the migration. If you have restored a backup \
                 there, this server does not serve it. If you have only deleted old files, run the step `start` of the migration script",
                adopted.dirs[0].display()
            ),
            Ok(_) => format!(
                "{} has changed since the migration, and this user cannot read it. A backup that was restored there is \
                 not served. If there is none, run `touch {}`",
                adopted.changed_unreadable_dir()?.display(),
                self.data_dir.join(adopted::FLAG).display()
            ),
        };
        Some(Warning { code: "RK1607", text })
    }

    /// The error for files in these directories of Apache that are no leftovers.
    pub fn unimported(&self, apache: [&Path; 2]) -> ConvertError {
        let [apache, ours] = [apache, [self.data_dir, self.journal_dir]].map(|dirs| dirs.map(PathBuf::from));
        ConvertError::Unimported(Box::new(Unimported { apache, ours }))
    }

    /// `None` if Apache's files are no leftovers. File names, file times and the note usually decide. If they do not,
    /// ringkeeper's journal is replayed.
    fn compare(&self, apache_last: &LastApacheTxn, media: &dyn BootMedia) -> Option<Beside> {
        let (zxid, apache_dirs) = (apache_last.zxid, [self.data_dir, self.apache_log_dir]);
        let dirs = [self.data_dir.join(OURS), self.journal_dir.join(OURS)];
        let Ok(snapshots) = files::numbered(&dirs[0], "snapshot") else { return Some(Beside::Unknown(zxid)) };
        let has_journal = self.has_journal();
        let replay_own_journal = || own_state(media).map(|state| state.zxid);
        // ringkeeper's data reaches at least this zxid.
        let is_whole = |(_, path): &&(i64, PathBuf)| path.extension().is_none_or(|end| end != "damaged");
        let own_zxid_min = match snapshots.iter().rfind(is_whole) {
            Some((zxid, _)) => Some(Zxid(*zxid)),
            None if !has_journal => return Some(Beside::Alone(zxid)),
            None => match replay_own_journal() {
                Some(Zxid::ZERO) => return Some(Beside::Alone(zxid)),
                last => last,
            },
        };
        let noted_zxid = match Note::read(self.data_dir) {
            Some(Note::Leftovers(noted_zxid)) => Some(noted_zxid),
            Some(Note::Moved | Note::Never) if has_data(apache_dirs) => {
                return has_own_data(apache_dirs, Some(zxid), media).then_some(Beside::Exported(zxid));
            }
            _ => None,
        };
        let Some(own_zxid_min) = own_zxid_min else { return Some(Beside::Unknown(zxid)) };
        // Both servers may have continued from the same state, so the higher zxid does not show which data is newer.
        // Check whether Apache wrote after the note, or after ringkeeper's last write.
        let is_later = |at| noted_zxid.is_some_and(|noted_zxid| noted_zxid < zxid) || at > own_last_write_ms(&dirs);
        if noted_zxid != Some(zxid) && apache_last.logged_at_ms.is_some_and(is_later) {
            return None;
        }
        if let Some(noted_zxid) = noted_zxid.filter(|noted_zxid| *noted_zxid >= zxid) {
            return Some(if has_journal { Beside::Older(noted_zxid) } else { Beside::Imported(noted_zxid) });
        }
        // The leader of a later epoch has kept or discarded Apache's last transactions.
        let epoch = fs::read_to_string(dirs[0].join("currentEpoch")).ok().and_then(|text| text.trim().parse().ok());
        if own_zxid_min >= zxid || epoch.map(Epoch) > Some(Epoch::of(zxid)) {
            return Some(Beside::Older(zxid));
        }
        // ringkeeper's snapshot is older than Apache's data, but its journal may reach further.
        match if has_journal { replay_own_journal() } else { Some(own_zxid_min) } {
            Some(last) => (last >= zxid).then_some(Beside::Older(zxid)),
            None => Some(Beside::Unknown(zxid)),
        }
    }
}

pub(super) fn last_apache_zxid(data_dir: &Path, data_log_dir: &Path) -> Zxid {
    LastApacheTxn::find(data_dir, data_log_dir).map_or(Zxid::ZERO, |last| last.zxid)
}

/// The advice that makes the server stop looking at the directories that `adopt` has left.
fn forget_adopted(data_dir: &Path) -> String {
    format!("run `truncate -s 0 {}`", data_dir.join(adopted::FLAG).display())
}

fn own_state(media: &dyn BootMedia) -> Option<State> {
    Some(rebuild(media, &Inventory::take(media).ok()?, tree_rules(), None, 1, |_, _| {}).ok()?.state)
}

/// Whether Apache's directories have a snapshot or a log.
fn has_data(dirs: [&Path; 2]) -> bool {
    let has = |dir: &Path, kind| files::numbered(&dir.join(APACHE), kind).is_ok_and(|found| !found.is_empty());
    dirs.iter().any(|dir| has(dir, "snapshot") || has(dir, "log"))
}

/// Whether Apache's directories have exactly ringkeeper's present data. `zxid` is their last, if that is known. Only
/// one tree is in memory at a time.
fn has_own_data([dir, log_dir]: [&Path; 2], zxid: Option<Zxid>, media: &dyn BootMedia) -> bool {
    let summary = |state: State| (state.zxid, state.tree.digest(), state.tree.znode_count());
    let own = own_state(media).map(summary).filter(|own| zxid.is_none_or(|zxid| zxid == own.0));
    own.is_some_and(|own| read_apache(dir, log_dir).is_ok_and(|(state, _)| summary(state) == own))
}

/// When a ringkeeper snapshot or journal file was last changed, in Unix milliseconds. If that is unknown, returns
/// `i64::MAX`, so that no write of Apache counts as later.
fn own_last_write_ms(dirs: &[PathBuf; 2]) -> i64 {
    let all = dirs.iter().zip(["snapshot", "journal"]).flat_map(|(dir, kind)| files::numbered(dir, kind));
    all.flatten().filter_map(|(_, file)| modified_ms(&file)).max().unwrap_or(i64::MAX)
}

fn modified_ms(file: &Path) -> Option<i64> {
    file.metadata().ok().map(|found| found.mtime().saturating_mul(1000).saturating_add(found.mtime_nsec() / 1_000_000))
}

impl LastApacheTxn {
    /// Finds Apache's last transaction. `None` if Apache has no files here. Both directories are searched for snapshots
    /// and for logs, because the operator may have swapped them.
    fn find(data_dir: &Path, data_log_dir: &Path) -> Option<LastApacheTxn> {
        let dirs = [data_dir.join(APACHE), data_log_dir.join(APACHE)];
        let list = |kind| {
            let found = dirs.iter().flat_map(|dir| files::numbered(dir, kind));
            let mut found: Vec<_> = found.flatten().collect();
            found.sort();
            found
        };
        let (snapshots, logs) = (list("snapshot"), list("log"));
        // Without snapshots and logs, a directory still counts as used if it has epoch files, or cannot be listed.
        let is_used = |dir: &PathBuf| dir.is_dir() && (dir.read_dir().is_err() || Contents::of(dir).epochs);
        if snapshots.is_empty() && logs.is_empty() && !dirs.iter().any(is_used) {
            return None;
        }
        let snapshot_zxid = snapshots.last().map_or(Zxid::ZERO, |(zxid, _)| Zxid(*zxid));
        let logged = logs.iter().rev().find_map(|(first, log)| LastApacheTxn::of_log(Zxid(*first), log));
        Some(
            logged
                .filter(|end| end.zxid >= snapshot_zxid)
                .unwrap_or(LastApacheTxn { zxid: snapshot_zxid, logged_at_ms: None }),
        )
    }

    /// The last transaction of one log. An unreadable log is assumed to reach `first`, the zxid in its name.
    fn of_log(first: Zxid, log: &Path) -> Option<LastApacheTxn> {
        let mut last = None;
        let read = each_apache_transaction(log, |entry| last = Some((entry.header.zxid, entry.header.time.0)));
        match (last, read) {
            (Some((zxid, time)), _) => {
                Some(LastApacheTxn { zxid, logged_at_ms: modified_ms(log).map(|at| at.min(time)) })
            }
            (None, Err(ConvertError::Io { .. })) => Some(LastApacheTxn { zxid: first, logged_at_ms: None }),
            (None, _) => None,
        }
    }
}

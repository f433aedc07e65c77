//! Passes a server's directories from Apache ZooKeeper to ringkeeper in place, and back.
//!
//! While ringkeeper has the data, `version-2` has only the [blocker]. Wherever a conversion is interrupted, Apache
//! either finds all data, or finds the blocker and does not start. The blocker is in `dataDir`, because a later
//! container may get another volume for its logs.
//!
//! | step | to ringkeeper | [`give_back`] |
//! |---|---|---|
//! | 1 | notes Apache's files as leftovers, and imports them | exports beside the blocker, and notes that in the blocker |
//! | 2 | exchanges `version-2` in `dataDir` for a directory with the blocker | renames `ringkeeper` in `dataDir`, and then in `dataLogDir` |
//! | 3 | renames `version-2` in `dataLogDir`, and notes that the leftovers are gone | renames the blocker to [`GIVEN_BACK`] |
//!
//! Every start completes the way to ringkeeper ([`Volume::claim`]). Step 2 of [`give_back`] is its point of no return.
//! Before it, [`take_over`] and [`give_back`] discard the export. After it, they first complete the steps.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::PROGRESS_FILE;
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::{self, Contents, EPOCH_FILES, is_same_directory};
use ringkeeper_wire::base::{Epoch, Zxid};

use super::beside::{Beside, Note};
use super::files::{APACHE, GIVEN_BACK, OURS};
use super::import::{refuse_if_used, refuse_without_logs};
use super::{
    BACKUP_ADVICE, ConvertError, ExportOptions, ImportOptions, Report, blocker, export, files, import, io_error,
    refused, running,
};

/// Whether the data directories hold Apache ZooKeeper's data, ringkeeper's data, or both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holdings {
    pub apache: bool,
    pub ours: bool,
}

impl Holdings {
    /// Errors: a directory exists and cannot be listed.
    pub fn of(data_dir: &Path, data_log_dir: &Path) -> Result<Holdings, ConvertError> {
        let has = |dir: &Path, kind| files::numbered(&dir.join(APACHE), kind).map(|found| !found.is_empty());
        let ours = match refuse_if_used(&data_dir.join(OURS), &data_log_dir.join(OURS)) {
            Ok(()) => false,
            Err(ConvertError::Refused(_)) => true,
            Err(error) => return Err(error),
        };
        Ok(Holdings { apache: has(data_dir, "snapshot")? || has(data_log_dir, "log")?, ours })
    }
}

/// The directories that both servers use in turn.
pub struct Volume<'a> {
    pub data_dir: &'a Path,
    /// ringkeeper's `dataLogDir`.
    pub journal_dir: &'a Path,
    /// Apache's `dataLogDir`. It differs if Apache's logs are on a volume that is too short-lived for the journal.
    pub apache_log_dir: &'a Path,
}

/// Something that the operator must know, although the server can start.
#[derive(Debug)]
pub struct Warning {
    /// The code that the manual explains.
    pub code: &'static str,
    pub text: String,
}

impl Warning {
    pub(super) fn unblocked(error: ConvertError) -> Warning {
        let text = format!("cannot block Apache and move its files away: {error}. Files in {APACHE} are not served");
        Warning { code: "RK1610", text }
    }
}

/// Prepares a container's volume for ringkeeper. Imports Apache's data, if there is only that. Blocks Apache also if
/// it has never been here, because its image would serve an empty tree.
///
/// Fails if [`import()`] or [`Volume::judge`] fails.
pub fn take_over(
    volume: &Volume<'_>,
    media: &dyn BootMedia,
    options: &ImportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Option<Warning>, ConvertError> {
    let Volume { data_dir, journal_dir, apache_log_dir } = *volume;
    let mut found = volume.settle(media, report_progress)?;
    if matches!(found, Beside::Alone(_)) && Holdings::of(data_dir, apache_log_dir)?.apache {
        let remedy = "mount the volume of Apache's dataLogDir there, or name it in ZOO_DATA_LOG_DIR (`ringkeeper help containers`)";
        refuse_without_logs(data_dir, Some(apache_log_dir), remedy)?;
        let report = import(data_dir, Some(apache_log_dir), data_dir, Some(journal_dir), options, report_progress)?;
        report.to_string().lines().for_each(|line| report_progress(&format!("taking over Apache's data: {line}")));
        found = volume.judge(media)?;
    }
    let is_imported = matches!(found, Beside::Imported(_)) || Note::read(data_dir) == Some(Note::Moved);
    if is_imported && volume.is_unserved() {
        mark_as_migrating(data_dir)?;
    }
    // If a server has the lock, this one waits for it, and claims the directories then.
    let ours = data_dir.join(OURS);
    let _locks = match ours.is_dir().then(|| files::lock(&ours)) {
        Some(Err(_)) => return Ok(None),
        locks => locks,
    };
    match volume.block_apache(found, true, report_progress) {
        // Apache has started during the import, with all data.
        Err(error @ ConvertError::ApacheRuns { .. }) if volume.is_unserved() => Err(error),
        blocked => Ok(blocked.unwrap_or_else(|error| Some(Warning::unblocked(error)))),
    }
}

/// Prepares a container's volume for Apache, with all of ringkeeper's writes. The server must be stopped. ringkeeper's
/// directories are renamed, so that a later [`take_over`] imports what Apache has by then.
///
/// Returns `None` if there is nothing to export, as on a volume that was given back before.
pub fn give_back(
    volume: &Volume<'_>,
    media: &dyn BootMedia,
    options: ExportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Option<Report>, ConvertError> {
    let Volume { data_dir, journal_dir, .. } = *volume;
    let (folder, ours) = (data_dir.join(APACHE), data_dir.join(OURS));
    let found = volume.settle(media, report_progress)?;
    let holdings = Holdings::of(data_dir, journal_dir)?;
    if !holdings.ours || matches!(found, Beside::Alone(_)) {
        let _locks = ours.is_dir().then(|| files::lock(&ours)).transpose()?;
        return if holdings.apache { blocker::refuse_outdated(&folder) } else { blocker::remove(&folder) }
            .map(|()| None);
    }
    let (report, _locks) = volume.export_beside_blocker(found, media, options, report_progress)?;
    blocker::note_export(&folder)?;
    set_aside(data_dir, report.last_zxid, report_progress)?;
    volume.finish_give_back(report_progress)?;
    Ok(Some(report))
}

/// Copies the epoch files that `target` lacks, so that a member does not forget which epoch it has accepted.
pub fn copy_epochs(source: &Path, target: &Path) -> Result<(), ConvertError> {
    for (from, to) in EPOCH_FILES.map(|name| (source.join(name), target.join(name))) {
        match fs::read(&from) {
            _ if to.exists() => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            epoch => durable::replace(&to, &epoch.map_err(io_error(&from))?).map_err(io_error(&to))?,
        }
    }
    Ok(())
}

/// Ends a migration: this member no longer keeps Apache's session passwords for a rollback. The server may be running.
pub fn finish_migration(data_dir: &Path) -> Result<(), ConvertError> {
    let ours = data_dir.join(OURS);
    if !ours.is_dir() {
        return Err(refused(format!("{} has no data of ringkeeper. Is the volume mounted?", data_dir.display())));
    }
    durable::remove(&ours.join(layout::MIGRATING)).map_err(io_error(&ours))
}

/// Begins a migration, or takes [`finish_migration`] back. The server may be running.
pub fn mark_as_migrating(data_dir: &Path) -> Result<(), ConvertError> {
    let marker = data_dir.join(OURS).join(layout::MIGRATING);
    durable::replace(&marker, b"").map_err(io_error(&marker))
}

impl<'a> Volume<'a> {
    /// The directories of a zoo.cfg.
    pub fn of(data_dir: &'a Path, data_log_dir: &'a Path) -> Volume<'a> {
        Volume { data_dir, journal_dir: data_log_dir, apache_log_dir: data_log_dir }
    }

    /// Makes the directories ringkeeper's, after [`Volume::judge`] has `found` no obstacle: moves Apache's leftovers
    /// away, and blocks Apache if it has ever been here. The caller holds the directory's lock.
    pub fn claim(&self, found: Beside, report_progress: &mut dyn FnMut(&str)) -> Option<Warning> {
        self.block_apache(found, false, report_progress).unwrap_or_else(|error| Some(Warning::unblocked(error)))
    }

    /// Exports to `apache_dir`, as [`export()`] does, and lets Apache start there. That may be `dataDir` itself.
    /// ringkeeper's files stay, so either server can be the next to start.
    pub fn export_to(
        &self,
        apache_dir: &Path,
        media: &dyn BootMedia,
        options: ExportOptions,
        report_progress: &mut dyn FnMut(&str),
    ) -> Result<Report, ConvertError> {
        layout::check_roles(self.data_dir, self.journal_dir)?;
        let folder = apache_dir.join(APACHE);
        if !is_same_directory(apache_dir, self.data_dir) || !Holdings::of(self.data_dir, self.journal_dir)?.ours {
            let mut report = export(self.data_dir, media, apache_dir, options, report_progress)?;
            blocker::remove(&folder)?;
            // It stays, because this export may be only a copy.
            let logs = self.journal_dir.join(APACHE);
            if blocker::exists(&logs) {
                let file = logs.join(blocker::NAME);
                report.notes.push(format!(
                    "if Apache is to keep its logs in {}, delete {}",
                    logs.display(),
                    file.display()
                ));
            }
            return Ok(report);
        }
        let (report, _locks) = self.export_beside_blocker(self.judge(media)?, media, options, report_progress)?;
        self.prepare_apache_log_dir()?;
        blocker::remove(&folder).map(|()| report)
    }

    pub(super) fn has_journal(&self) -> bool {
        Contents::of(&self.journal_dir.join(OURS)).journal
    }

    /// Whether no server has started on ringkeeper's files yet.
    fn is_unserved(&self) -> bool {
        !self.has_journal() && !self.data_dir.join(OURS).join(PROGRESS_FILE).exists()
    }

    /// Completes a [`give_back`] that was interrupted after its point of no return, and judges Apache's files.
    fn settle(&self, media: &dyn BootMedia, report_progress: &mut dyn FnMut(&str)) -> Result<Beside, ConvertError> {
        layout::check_roles(self.data_dir, self.journal_dir)?;
        if blocker::is_beside_export(&self.data_dir.join(APACHE)) && Contents::of(&self.data_dir.join(OURS)).is_empty()
        {
            self.finish_give_back(report_progress)?;
        }
        self.judge(media)
    }

    /// Writes all that Apache needs into `dataDir`. Returns the locks of ringkeeper's directory too.
    fn export_beside_blocker(
        &self,
        found: Beside,
        media: &dyn BootMedia,
        options: ExportOptions,
        report_progress: &mut dyn FnMut(&str),
    ) -> Result<(Report, [File; 2]), ConvertError> {
        let (folder, ours) = (self.data_dir.join(APACHE), self.data_dir.join(OURS));
        let locks = files::lock(&ours)?;
        if let Some(warning) = self.block_apache(found, true, report_progress)? {
            report_progress(&warning.text);
        }
        drop(locks);
        let report = export(self.data_dir, media, self.data_dir, options, report_progress)?;
        let locks = files::lock(&ours)?;
        for name in EPOCH_FILES {
            if let Some(epoch) = read_epoch(&ours.join(name))? {
                // After a crash, the file can lag behind the snapshot that a leader has sent. Apache would refuse that.
                let (file, epoch) = (folder.join(name), epoch.max(Epoch::of(report.last_zxid)));
                durable::replace(&file, epoch.0.to_string().as_bytes()).map_err(io_error(&file))?;
            }
        }
        share_with_writers(&folder).map_err(io_error(&folder))?;
        Ok((report, locks))
    }

    fn finish_give_back(&self, report_progress: &mut dyn FnMut(&str)) -> Result<(), ConvertError> {
        let folder = self.data_dir.join(APACHE);
        let Some((zxid, _)) = files::numbered(&folder, "snapshot")?.pop() else {
            return Err(refused(format!("the exported snapshot is missing from {}", folder.display())));
        };
        set_aside(self.journal_dir, Zxid(zxid), report_progress)?;
        self.prepare_apache_log_dir()?;
        durable::rename(&folder.join(blocker::NAME), &folder.join(GIVEN_BACK)).map_err(io_error(&folder))
    }

    fn prepare_apache_log_dir(&self) -> Result<(), ConvertError> {
        let [folder, logs] = [self.data_dir, self.journal_dir].map(|dir| dir.join(APACHE));
        // Apache may be configured not to create this directory.
        create_like_parent(&logs)?;
        if is_same_directory(&folder, &logs) { Ok(()) } else { blocker::remove(&logs) }
    }

    /// The work of [`Volume::claim`]. With `always`, Apache is blocked even if it has never been here. Every step can be
    /// repeated.
    pub(super) fn block_apache(
        &self,
        found: Beside,
        always: bool,
        report_progress: &mut dyn FnMut(&str),
    ) -> Result<Option<Warning>, ConvertError> {
        let [folder, logs] = [self.data_dir, self.apache_log_dir].map(|dir| dir.join(APACHE));
        let (note, was_blocked) = (Note::read(self.data_dir), blocker::exists(&folder));
        let mut warning = None;
        match found {
            // ringkeeper has nothing better yet.
            Beside::Alone(zxid) if !always => return Note::Leftovers(zxid).write(self.data_dir).map(|()| None),
            Beside::Alone(_) => return Ok(None),
            Beside::Unknown(_) if !always => return Ok(None),
            Beside::Unknown(_) | Beside::Nothing => {}
            Beside::Imported(zxid) | Beside::Exported(zxid) | Beside::Older(zxid) => {
                let archives = self.move_leftovers(found, zxid, always)?;
                let archives = Vec::from_iter(archives.iter().map(|it| it.display().to_string())).join(" and ");
                if archives.is_empty() {
                    // Apache's files were not in a `version-2`, or somebody has just moved them.
                } else if matches!(found, Beside::Older(_)) {
                    let text = format!("Apache's files are not served, and are now in {archives}. {BACKUP_ADVICE}");
                    warning = Some(Warning { code: "RK1606", text });
                } else {
                    report_progress(&format!("Apache's files are now in {archives}, which may be deleted"));
                }
            }
        }
        let had_files = found != Beside::Nothing || matches!(note, Some(Note::Leftovers(_) | Note::Moved));
        if always || had_files || folder.is_dir() || logs.is_dir() {
            create_like_parent(&folder)?;
            blocker::place(&folder)?;
        }
        // Leftovers may remain out of sight: on a missing volume, or in the log directory that only a container knows.
        let may_remain = matches!(found, Beside::Unknown(_))
            || !self.has_journal() && !self.is_unserved()
            || found == Beside::Nothing && was_blocked && !always && matches!(note, Some(Note::Leftovers(_)));
        if !may_remain {
            // If this fails, as on a full disk, the next start tries again.
            let _ = if had_files { Note::Moved } else { Note::Never }.write(self.data_dir);
        }
        Ok(warning)
    }

    /// Replaces Apache's files with the blocker, and returns where they are now.
    fn move_leftovers(&self, found: Beside, zxid: Zxid, is_apaches: bool) -> Result<Vec<PathBuf>, ConvertError> {
        let [folder, logs] = [self.data_dir, self.apache_log_dir].map(|dir| dir.join(APACHE));
        let has_snapshots = has_files(&folder)?;
        let has_logs = !is_same_directory(&logs, &folder) && has_files(&logs)?;
        // Without the note, the comparison still finds them to be leftovers.
        let _ = Note::Leftovers(zxid).write(self.data_dir);
        // A blocked Apache has no data loaded. It may be in a loop of failing starts.
        let is_blocked = blocker::exists(&folder);
        if !is_blocked {
            running::refuse(self.data_dir, self.apache_log_dir)?;
        }
        let is_imported = matches!(found, Beside::Imported(_));
        if is_imported {
            copy_epochs(&folder, &self.data_dir.join(OURS))?;
        }
        let suffix = format!("{}-{:x}", if is_imported { "imported" } else { "unused" }, zxid.0);
        let mut archives = Vec::new();
        if has_snapshots {
            archives.push(exchange_for_blocker(&folder, &suffix)?);
        } else if is_apaches {
            create_like_parent(&folder)?;
            blocker::place(&folder)?;
        }
        if has_logs && (blocker::exists(&logs) || !blocker::exists(&folder)) {
            // Apache's snapshots are elsewhere, and it must not start on them without the logs.
            archives.push(exchange_for_blocker(&logs, &suffix)?);
        } else if has_logs {
            let archive = unused_name(&logs, &suffix)?;
            archives.push(match (!logs.is_symlink()).then(|| durable::rename(&logs, &archive)) {
                Some(Ok(())) => archive,
                Some(Err(error)) if error.kind() != ErrorKind::ResourceBusy => return Err(io_error(&logs)(error)),
                _ => move_files_down(&logs, &suffix)?,
            });
        }
        Ok(archives)
    }
}

/// The names of the files in `folder`, except the blocker and its draft.
fn file_names(folder: &Path) -> Result<Vec<String>, ConvertError> {
    let mut names = files::names(folder)?;
    names.retain(|name| !name.ends_with(blocker::NAME) && folder.join(name).is_file());
    Ok(names)
}

fn has_files(folder: &Path) -> Result<bool, ConvertError> {
    Ok(!file_names(folder)?.is_empty())
}

/// `folder` with a suffix, as the name of a directory that is missing or has no files. A volume can be converted
/// several times at one zxid.
fn unused_name(folder: &Path, suffix: &str) -> Result<PathBuf, ConvertError> {
    let (mut name, mut number) = (folder.with_added_extension(suffix), 1);
    while has_files(&name)? {
        number += 1;
        name = folder.with_added_extension(format!("{suffix}-{number}"));
    }
    Ok(name)
}

/// Leaves only the blocker in `folder`, and returns where its files are now. Renaming `folder` first would let Apache
/// start with an empty tree after a crash.
fn exchange_for_blocker(folder: &Path, suffix: &str) -> Result<PathBuf, ConvertError> {
    let archive = unused_name(folder, suffix)?;
    create_like_parent(&archive)?;
    // Apache's user may own `folder`, but not its parent.
    if let Some(old) = folder.metadata().ok().filter(|old| old.uid() != 0) {
        let _ = chown(&archive, Some(old.uid()), None);
    }
    blocker::place(&archive)?;
    if !folder.is_symlink() && durable::try_exchange(folder, &archive).map_err(io_error(folder))? {
        return Ok(archive);
    }
    // A mount point cannot be exchanged, and neither can a directory on NFS. A link must keep its target.
    blocker::remove(&archive)?;
    fs::remove_dir(&archive).map_err(io_error(&archive))?;
    blocker::place(folder)?;
    move_files_down(folder, suffix)
}

/// Moves the files of `folder`, except the blocker, into a directory inside it.
fn move_files_down(folder: &Path, name: &str) -> Result<PathBuf, ConvertError> {
    let mut archive = folder.join(name);
    // An interrupted move goes on in its directory, but no file of an earlier one is replaced.
    while file_names(folder)?.iter().any(|name| archive.join(name).exists()) {
        archive.add_extension("again");
    }
    files::create_dir(&archive)?;
    for name in file_names(folder)? {
        durable::rename(&folder.join(&name), &archive.join(&name)).map_err(io_error(folder))?;
    }
    Ok(archive)
}

/// Renames ringkeeper's directory in `dir`, if there is one.
fn set_aside(dir: &Path, zxid: Zxid, report_progress: &mut dyn FnMut(&str)) -> Result<(), ConvertError> {
    let ours = dir.join(OURS);
    if ours.is_dir() {
        let archive = unused_name(&ours, &format!("given-back-{:x}", zxid.0))?;
        durable::rename(&ours, &archive).map_err(io_error(&ours))?;
        report_progress(&format!("ringkeeper's files are now in {}", archive.display()));
    }
    Ok(())
}

fn read_epoch(file: &Path) -> Result<Option<Epoch>, ConvertError> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(io_error(file))?,
    };
    let damaged = |_| ConvertError::Bad { path: file.into(), offset: 0, what: "this is not an epoch".into() };
    text.trim().parse().map(|epoch| Some(Epoch(epoch))).map_err(damaged)
}

/// Creates a directory for Apache, which may run as another user. Whoever can write to its parent can write to it.
pub(super) fn create_like_parent(folder: &Path) -> Result<(), ConvertError> {
    if folder.is_dir() {
        return Ok(());
    }
    files::create_dir(folder)?;
    let parent = folder.parent().expect("it was joined to one");
    let parent = parent.metadata().map_err(io_error(parent))?;
    give_like(folder, &parent, parent.mode() & 0o2777);
    Ok(())
}

/// Makes the files in `folder` readable for everybody who can write to `folder`. An Apache that can write there but
/// cannot read the snapshot would skip it, and start with an empty tree.
fn share_with_writers(folder: &Path) -> io::Result<()> {
    let like = folder.metadata()?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name() != blocker::NAME {
            // The write bits of the group and of others become their read and write bits.
            let writers = like.mode() & 0o022;
            give_like(&entry.path(), &like, 0o600 | writers | (writers << 1));
        }
    }
    rustix::fs::syncfs(File::open(folder)?).map_err(Into::into)
}

/// Gives `path` a mode, and the owner and group of `other`, as far as this user and the file system allow.
fn give_like(path: &Path, other: &fs::Metadata, mode: u32) {
    let _ = chown(path, Some(other.uid()), Some(other.gid())).or_else(|_| chown(path, None, Some(other.gid())));
    let _ = fs::set_permissions(path, Permissions::from_mode(mode));
}

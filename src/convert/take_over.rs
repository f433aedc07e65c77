//! Converts a container's volume in place: from Apache ZooKeeper's format to ringkeeper's, and back.
//!
//! Wherever a conversion is interrupted, Apache either finds all data, or finds the [blocker] and does not start.
//! The blocker is in `dataDir`, because a later container may get another volume for its logs.
//!
//! | step | [`take_over`] | [`give_back`] |
//! |---|---|---|
//! | 1 | imports Apache's files | exports beside the blocker, and notes that in the blocker |
//! | 2 | exchanges `version-2` in `dataDir` for a directory with the blocker | renames `ringkeeper` in `dataDir`, and then in `dataLogDir` |
//! | 3 | renames `version-2` in `dataLogDir` | renames the blocker to [`GIVEN_BACK`] |
//!
//! Step 2 of [`give_back`] is its point of no return. Before it, either function discards the export. After it, either
//! function first completes the steps.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::{self, Contents, EPOCH_FILES, is_same_directory};
use ringkeeper_wire::base::{Epoch, Zxid};

use super::beside::{self, Beside};
use super::files::{APACHE, GIVEN_BACK, OURS};
use super::import::{refuse_if_used, refuse_without_logs};
use super::{
    ConvertError, ExportOptions, ImportOptions, Report, blocker, export, files, import, io_error, refused, running,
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
    /// Gives access to ringkeeper's snapshots and journal.
    pub media: &'a dyn BootMedia,
}

/// What [`take_over`] has done.
#[derive(Debug)]
pub enum TakeOver {
    Imported(Report),
    /// There was nothing to import.
    Unchanged,
    /// There was nothing to import, and the server can start. But Apache could not be blocked, as on a full disk.
    Unblocked(ConvertError),
}

/// Prepares the volume for ringkeeper. Imports Apache's data and epochs, if there are any, and moves Apache's files
/// away. Blocks Apache also if there is nothing to import, because it would then serve an empty tree.
///
/// Fails if [`import()`] fails, or if both servers have data and Apache's data has writes that ringkeeper's lacks.
pub fn take_over(
    volume: &Volume<'_>,
    options: &ImportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<TakeOver, ConvertError> {
    let Volume { data_dir, journal_dir, apache_log_dir, .. } = *volume;
    match volume.settle(report_progress)? {
        Beside::Alone(_) if Holdings::of(data_dir, apache_log_dir)?.apache => {
            let remedy = "mount the volume of Apache's dataLogDir there, or name it in ZOO_DATA_LOG_DIR (`ringkeeper help containers`)";
            refuse_without_logs(data_dir, Some(apache_log_dir), remedy)?;
            let mut report =
                import(data_dir, Some(apache_log_dir), data_dir, Some(journal_dir), options, report_progress)?;
            volume.retire_apache(report.last_zxid, &mut |remark| report.notes.push(remark.into()))?;
            Ok(TakeOver::Imported(report))
        }
        // These are only epoch files, or the directories are swapped. The server judges that when it starts.
        Beside::Alone(_) => Ok(TakeOver::Unchanged),
        // No server has started since the import, so its last steps may be missing.
        Beside::Older(zxid) if !volume.has_journal() => {
            volume.retire_apache(zxid, report_progress).map(|()| TakeOver::Unchanged)
        }
        leftovers => Ok(volume
            .block_apache(leftovers, report_progress)
            .map_or_else(TakeOver::Unblocked, |()| TakeOver::Unchanged)),
    }
}

/// Prepares the volume for Apache, with all of ringkeeper's writes. The server must be stopped. ringkeeper's
/// directories are renamed, so that a later [`take_over`] imports what Apache has by then.
///
/// Returns `None` if there is nothing to export, as on a volume that was given back before.
pub fn give_back(
    volume: &Volume<'_>,
    options: ExportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Option<Report>, ConvertError> {
    let Volume { data_dir, journal_dir, media, .. } = *volume;
    let (folder, ours) = (data_dir.join(APACHE), data_dir.join(OURS));
    let leftovers = volume.settle(report_progress)?;
    let holdings = Holdings::of(data_dir, journal_dir)?;
    if !holdings.ours || matches!(leftovers, Beside::Alone(_)) {
        let _locks = ours.is_dir().then(|| files::lock(&ours)).transpose()?;
        return if holdings.apache { blocker::refuse_outdated(&folder) } else { blocker::remove(&folder) }
            .map(|()| None);
    }
    volume.block_apache(leftovers, report_progress)?;
    let report = export(data_dir, media, data_dir, options, report_progress)?;
    let _locks = files::lock(&ours)?;
    for name in EPOCH_FILES {
        if let Some(epoch) = read_epoch(&ours.join(name))? {
            // After a crash, the file can lag behind the snapshot that a leader has sent. Apache would refuse that.
            let (file, epoch) = (folder.join(name), epoch.max(Epoch::of(report.last_zxid)));
            durable::replace(&file, epoch.0.to_string().as_bytes()).map_err(io_error(&file))?;
        }
    }
    share_with_writers(&folder).map_err(io_error(&folder))?;
    blocker::note_export(&folder)?;
    set_aside(data_dir, report.last_zxid, report_progress)?;
    volume.finish_give_back(report_progress)?;
    Ok(Some(report))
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

impl Volume<'_> {
    fn has_journal(&self) -> bool {
        Contents::of(&self.journal_dir.join(OURS)).journal
    }

    /// Completes a [`give_back`] that was interrupted after its point of no return, and compares both servers' files.
    /// Fails if Apache's have writes that ringkeeper's lack.
    fn settle(&self, report_progress: &mut dyn FnMut(&str)) -> Result<Beside, ConvertError> {
        layout::check_roles(self.data_dir, self.journal_dir)?;
        if blocker::is_beside_export(&self.data_dir.join(APACHE)) && Contents::of(&self.data_dir.join(OURS)).is_empty()
        {
            self.finish_give_back(report_progress)?;
        }
        match beside::compare(self.data_dir, self.journal_dir, self.apache_log_dir, Some(self.media)) {
            Beside::Newer(zxid) => Err(ConvertError::ApacheIsNewer { data_dir: self.data_dir.into(), zxid }),
            beside => Ok(beside),
        }
    }

    fn finish_give_back(&self, report_progress: &mut dyn FnMut(&str)) -> Result<(), ConvertError> {
        let folder = self.data_dir.join(APACHE);
        let Some((zxid, _)) = files::numbered(&folder, "snapshot")?.pop() else {
            return Err(refused(format!("the exported snapshot is missing from {}", folder.display())));
        };
        set_aside(self.journal_dir, Zxid(zxid), report_progress)?;
        // Apache may be configured not to create this directory.
        create_like_parent(&self.journal_dir.join(APACHE))?;
        durable::rename(&folder.join(blocker::NAME), &folder.join(GIVEN_BACK)).map_err(io_error(&folder))
    }

    /// Leaves the blocker in `dataDir`, and moves Apache's files away if they are known to be leftovers.
    fn block_apache(&self, leftovers: Beside, report_progress: &mut dyn FnMut(&str)) -> Result<(), ConvertError> {
        if let Beside::Older(zxid) = leftovers {
            return self.retire_apache(zxid, report_progress);
        }
        let folder = self.data_dir.join(APACHE);
        create_like_parent(&folder)?;
        blocker::place(&folder)
    }

    /// Copies Apache's epochs, and replaces its files with the blocker. Every step can be repeated.
    fn retire_apache(&self, zxid: Zxid, report_progress: &mut dyn FnMut(&str)) -> Result<(), ConvertError> {
        let (folder, ours) = (self.data_dir.join(APACHE), self.data_dir.join(OURS));
        files::create_dir(&ours)?;
        let _locks = files::lock(&ours)?;
        // A blocked Apache has no data loaded. It may be in a loop of failing starts.
        if !blocker::exists(&folder) {
            running::refuse(self.data_dir, self.apache_log_dir)?;
        }
        for name in EPOCH_FILES.iter().filter(|name| !self.has_journal() && !ours.join(name).exists()) {
            let (apache_file, path) = (folder.join(name), ours.join(name));
            match fs::read(&apache_file) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                epoch => durable::replace(&path, &epoch.map_err(io_error(&apache_file))?).map_err(io_error(&path))?,
            }
        }
        if !self.has_journal() {
            mark_as_migrating(self.data_dir)?;
        }
        let suffix = format!("imported-{:x}", zxid.0);
        let mut report = |archive: PathBuf| {
            report_progress(&format!("Apache's files are now in {}, which may be deleted", archive.display()));
        };
        if has_files(&folder)? {
            report(exchange_for_blocker(&folder, &suffix)?);
        }
        self.block_apache(Beside::Nothing, &mut |_| {})?;
        let logs = self.apache_log_dir.join(APACHE);
        if !is_same_directory(&logs, &folder) && has_files(&logs)? {
            let archive = unused_name(&logs, &suffix)?;
            match durable::rename(&logs, &archive) {
                Err(error) if error.kind() == ErrorKind::ResourceBusy => report(move_files_down(&logs, &suffix)?),
                renamed => renamed.map(|()| report(archive)).map_err(io_error(&logs))?,
            }
        }
        Ok(())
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
    blocker::place(&archive)?;
    if durable::try_exchange(folder, &archive).map_err(io_error(folder))? {
        return Ok(archive);
    }
    // A mount point cannot be exchanged, and neither can a directory on NFS.
    blocker::remove(&archive)?;
    fs::remove_dir(&archive).map_err(io_error(&archive))?;
    blocker::place(folder)?;
    move_files_down(folder, suffix)
}

/// Moves the files of `folder`, except the blocker, into a directory inside it.
fn move_files_down(folder: &Path, name: &str) -> Result<PathBuf, ConvertError> {
    let archive = folder.join(name);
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
fn create_like_parent(folder: &Path) -> Result<(), ConvertError> {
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

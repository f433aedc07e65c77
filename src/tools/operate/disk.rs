//! Read-only access to a data directory of ringkeeper or Apache ZooKeeper, for offline commands such as `inspect`.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use ringkeeper_convert::files;
use ringkeeper_machines::replica::{
    BootError, BootMedia, Epochs, Inventory, State, rebuild, verify_epochs, verify_journal,
};
use ringkeeper_server::DataDirs;
use ringkeeper_state::journal::{self, Damage, JournalProgress, SegmentId, Walk, packed};
use ringkeeper_state::snapshot;
use ringkeeper_state::tree::Tree;
use ringkeeper_sys::layout;
use ringkeeper_wire::base::{Epoch, Zxid, saved};
use ringkeeper_wire::codec::txn::{self, Entry};
use serde::{Deserialize, Serialize};

use super::with_path;
use crate::error::{CommandError, Outcome};

/// The product that wrote the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Ringkeeper,
    Apache,
}

pub(crate) struct Disk {
    pub format: Format,
    pub data_dir: PathBuf,
    pub log_dir: PathBuf,
}

/// The last state that can be read.
pub(crate) struct Contents {
    pub state: State,
    pub epochs: Epochs,
    /// Why the journal cannot be read beyond this state, or why a member would refuse to vote with this data.
    pub damage: Option<String>,
    /// Remarks for the user.
    pub remarks: Vec<String>,
}

impl Disk {
    /// Detects the format. If both formats are present, ringkeeper's files win, because they were imported from
    /// Apache's.
    pub(crate) fn find(data_dir: &Path, log_dir: &Path) -> Outcome<Disk> {
        fs::read_dir(data_dir).map_err(with_path(data_dir))?;
        if data_dir.join("lock").exists() && !data_dir.join(files::OURS).exists() && data_dir.ends_with(files::OURS) {
            return Err(with_path(data_dir)("this directory is inside a data directory; name the one above it").into());
        }
        layout::check_roles(data_dir, log_dir)?;
        let of = |format| Disk { format, data_dir: data_dir.into(), log_dir: log_dir.into() };
        let is_apache = of(Format::Ringkeeper).files()?.is_empty() && !of(Format::Apache).files()?.is_empty();
        Ok(of(if is_apache { Format::Apache } else { Format::Ringkeeper }))
    }

    pub(crate) fn check_stopped(&self) -> Outcome {
        let running = || CommandError::new("RK6002", "a server is running on this directory").hint("stop it first");
        if self.is_locked() { Err(running().about(self.data_dir.display())) } else { Ok(()) }
    }

    /// The locations of ringkeeper's files, whether or not they exist.
    pub(crate) fn dirs(&self) -> DataDirs {
        DataDirs::new(&self.data_dir, &self.log_dir)
    }

    /// The subdirectory of `dir` (the dataDir or the dataLogDir) that holds the files.
    pub(crate) fn files_dir(&self, dir: &Path) -> PathBuf {
        match self.format {
            Format::Ringkeeper => dir.join(files::OURS),
            Format::Apache => files::apache_dir(dir),
        }
    }

    /// Snapshots, then logs; the oldest first.
    pub(crate) fn files(&self) -> Result<Vec<PathBuf>, String> {
        Ok([self.numbered(&self.data_dir, "snapshot")?, self.all_logs()?].concat())
    }

    fn all_logs(&self) -> Result<Vec<PathBuf>, String> {
        self.numbered(&self.log_dir, if self.format == Format::Apache { "log" } else { "journal" })
    }

    /// The current log files, oldest first.
    ///
    /// When a server's data is replaced, as by a snapshot from the leader, old segments may stay on disk. The new
    /// snapshot records the first valid segment, the `floor`. Segments below it are left out.
    pub(crate) fn logs(&self) -> Result<Vec<PathBuf>, String> {
        let mut logs = self.all_logs()?;
        if self.format == Format::Ringkeeper && !logs.is_empty() {
            let floor = Inventory::take(&self.dirs()).map_err(with_path(&self.data_dir))?.floor;
            logs.retain(|log| segment_of(log) >= Some(floor));
        }
        Ok(logs)
    }

    fn numbered(&self, dir: &Path, kind: &str) -> Result<Vec<PathBuf>, String> {
        let found = match self.format {
            Format::Ringkeeper => files::numbered(&self.files_dir(dir), kind),
            Format::Apache => files::without_copies(&self.files_dir(dir), kind).map(|[files, _]| files),
        };
        let found = found.map_err(|error| error.to_string())?;
        let paths = found.into_iter().map(|(_, path)| path);
        Ok(paths.filter(|path| path.extension().is_none_or(|end| end != "damaged")).collect())
    }

    /// Whether a server is using the directory.
    pub(crate) fn is_locked(&self) -> bool {
        if self.format == Format::Apache && ringkeeper_convert::running::find(&self.data_dir, &self.log_dir).is_some() {
            return true;
        }
        let folder = self.data_dir.join(files::OURS);
        let mut locks = [folder.join("lock"), folder].into_iter().flat_map(File::open);
        locks.any(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Reads and checks the newest snapshot and all transactions after it.
    pub(crate) fn read(&self) -> Result<Contents, String> {
        let epochs =
            ringkeeper_server::read_epochs(&self.files_dir(&self.data_dir)).map_err(|error| error.to_string())?;
        if self.files()?.is_empty() {
            return Ok(Contents {
                state: State::empty(ringkeeper_convert::tree_rules()),
                epochs,
                damage: None,
                remarks: Vec::new(),
            });
        }
        match self.format {
            Format::Ringkeeper => self.read_ringkeeper(epochs).map_err(|error| match self.data_dir == self.log_dir {
                true => format!("{}: {error}", self.data_dir.display()),
                false => format!("{} and {}: {error}", self.data_dir.display(), self.log_dir.display()),
            }),
            Format::Apache => {
                let read = ringkeeper_convert::read_apache(&self.data_dir, &self.log_dir);
                let (state, remarks) = read.map_err(|error| error.to_string())?;
                Ok(Contents { state, epochs, damage: None, remarks })
            }
        }
    }

    /// Rebuilds the state as a starting server would, but stops at damage instead of failing.
    ///
    /// The progress files reveal a journal or an epoch file that has lost data.
    fn read_ringkeeper(&self, mut epochs: Epochs) -> Result<Contents, BootError> {
        let dirs = self.dirs();
        let progress_files = dirs.progress_files().map_err(BootError::io)?;
        let (recorded, inventory) = (JournalProgress::of_all(&progress_files), Inventory::take(&dirs)?);
        // `None` replays the whole journal. The 1 is a dummy id, used only if there is no journal.
        let read = |media: &dyn BootMedia| {
            rebuild(media, &Inventory::take(media)?, ringkeeper_convert::tree_rules(), None, 1, |_, _| {})
        };
        let (rebuilt, damage) = match rebuild(&dirs, &inventory, ringkeeper_convert::tree_rules(), None, 1, |_, _| {}) {
            Err(BootError::Damage(damage)) => {
                // Read again, with the journal cut off at the damage. That fails if the damage lies before the
                // snapshot's zxid. Then read the snapshot alone: `damage_at_start` hides the whole journal.
                let damage_at_start = Damage { segment: SegmentId(0), ..damage.clone() };
                let rebuilt =
                    read(&TruncatedDisk(&dirs, &damage)).or_else(|_| read(&TruncatedDisk(&dirs, &damage_at_start)))?;
                let Damage { segment, offset, what, .. } = damage;
                (rebuilt, Some(format!("{} at offset {offset}: {what}", segment.file_name())))
            }
            Ok(rebuilt) => {
                // The journal is readable. But the progress files may show that it was once longer.
                let lost_data = match verify_journal(&dirs, &progress_files, &inventory, &rebuilt.position) {
                    Err(BootError::Damage(Damage { segment, what, .. })) => {
                        Some(format!("{}: {what}", segment.file_name()))
                    }
                    proven => proven.map(|()| None)?,
                };
                // A standalone server has no epochs.
                let is_member = epochs.accepted.is_some() || recorded.accepted > 0;
                let epochs = || {
                    verify_epochs(&epochs, &recorded, Epoch(inventory.epoch), rebuilt.state.zxid)
                        .err()
                        .map(|damage| damage.to_string())
                };
                // A running server may be changing its epochs, so they are checked only if it is stopped.
                let lost_data = lost_data.or_else(|| epochs().filter(|_| is_member && !self.is_locked()));
                (rebuilt, lost_data)
            }
            Err(error) => return Err(error),
        };
        // Snapshots and progress files have copies of the epochs, where 0 means none. Report the highest values.
        epochs.current = epochs.current.max(Some(inventory.epoch).filter(|epoch| *epoch > 0));
        epochs.accepted = epochs.accepted.max(Some(recorded.accepted).filter(|epoch| *epoch > 0));
        let torn = rebuilt.position.torn.map(|(segment, offset)| {
            format!("{} ends in an unfinished write at offset {offset}, left out", segment.file_name())
        });
        Ok(Contents { state: rebuilt.state, epochs, damage, remarks: torn.into_iter().collect() })
    }
}

/// A disk whose journal ends where the damage begins.
struct TruncatedDisk<'a>(&'a DataDirs, &'a Damage);

impl BootMedia for TruncatedDisk<'_> {
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        self.0.snapshots()
    }

    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        self.0.read_snapshot(zxid)
    }

    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Ok(self.0.segments()?.into_iter().filter(|segment| *segment <= self.1.segment).collect())
    }

    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        match self.0.read_segment(segment, bytes) {
            // For a damaged packed segment, `bytes` already holds the part before the damage.
            Err(error) if segment == self.1.segment && error.kind() == io::ErrorKind::InvalidData => {}
            read => read?,
        }
        if segment == self.1.segment {
            // Zeros look like the unwritten end of a preallocated segment.
            bytes.get_mut(self.1.offset as usize..).unwrap_or_default().fill(0);
        }
        Ok(())
    }
}

fn segment_of(file: &Path) -> Option<SegmentId> {
    let name = file.file_name()?.to_str()?;
    // A damaged segment is called `journal.ID.damaged`, or `journal.ID.2.damaged` and so on.
    let end = name.match_indices('.').nth(1).filter(|_| name.ends_with(".damaged")).map_or(name.len(), |(at, _)| at);
    SegmentId::from_file_name(&name[..end])
}

/// Visits the transactions of one log file, in either format. A damaged file is visited up to the damage, and then
/// fails.
pub(crate) fn each_transaction(log: &Path, mut visit: impl FnMut(&Entry<'_>)) -> Result<(), String> {
    let Some(segment) = segment_of(log) else {
        return ringkeeper_convert::each_apache_transaction(log, visit).map_err(|error| error.to_string());
    };
    let mut bytes = Vec::new();
    let unpacked = packed::read(
        segment,
        &ringkeeper_sys::cached_file::CachedFile(File::open(log).map_err(with_path(log))?),
        0,
        usize::MAX,
        &mut bytes,
    );
    // A preallocated segment that was never written has no journal id.
    let journal_id = journal::journal_id_in(segment, &bytes);
    let mut walk = Walk::new(journal_id.unwrap_or(0), vec![segment]);
    let mut read = |_, offset: u64, length: usize, into: &mut Vec<u8>| {
        let rest = bytes.get(offset as usize..).unwrap_or_default();
        rest[..rest.len().min(length)].clone_into(into);
        Ok(())
    };
    let mut end = 0;
    while let Some(batch) = walk.next(&mut read).map_err(with_path(log))? {
        end += batch.disk_bytes();
        for (_, record) in batch.records() {
            visit(&txn::decode(record).map_err(with_path(log))?);
        }
    }
    // An error from reading the file is reported only now, after the readable transactions were visited.
    unpacked.map_err(with_path(log))?;
    // A packed segment with a destroyed header would otherwise look like an empty segment.
    packed::damage_of_lost_front(segment, &bytes).map_or(Ok(()), Err).map_err(with_path(log))?;
    // Intact data after the point where reading stopped means damage, not the end of the segment.
    let mut later = (end..bytes.len()).step_by(ringkeeper_wire::base::limits::BLOCK_BYTES).skip(1);
    match later.find(|offset| journal::journal_id_in(segment, &bytes[*offset..]).is_some()) {
        Some(next) => {
            Err(format!("{} is damaged at offset {end}, and is readable again from offset {next}", log.display()))
        }
        None => Ok(()),
    }
}

/// The kind of a single file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Snapshot,
    Log,
    Text,
}

impl FileKind {
    /// Detects the kind from the first bytes. The file name decides for a damaged file, and for a journal segment,
    /// whose checksums depend on its name.
    pub(crate) fn of(file: &Path) -> Result<FileKind, String> {
        let open = || File::open(file).map_err(with_path(file));
        let mut start = Vec::new();
        open()?.take(256).read_to_end(&mut start).map_err(with_path(file))?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('.');
        let named = parts.next().filter(|_| parts.next().is_some_and(|zxid| u64::from_str_radix(zxid, 16).is_ok()));
        Ok(match named {
            // `ZKLG` and `ZKSN` are Apache's magic numbers. `is_packed` detects a compressed snapshot.
            _ if start.starts_with(b"ZKLG") => FileKind::Log,
            Some("journal") => FileKind::Log,
            _ if start.starts_with(b"ZKSN") || ringkeeper_convert::is_packed(&start) => FileKind::Snapshot,
            _ if snapshot::read_head(BufReader::new(open()?)).is_ok() => FileKind::Snapshot,
            Some("snapshot") => FileKind::Snapshot,
            Some("log") => FileKind::Log,
            _ if saved::text(&start).contains('\0') => {
                return Err(with_path(file)(
                    "this is not a snapshot, log or zoo.cfg; a journal file must keep its original name",
                ));
            }
            _ => FileKind::Text,
        })
    }
}

/// Loads the tree from one snapshot, in either format.
pub(crate) fn read_snapshot(file: &Path) -> Result<Tree, String> {
    let open = || File::open(file).map(BufReader::new).map_err(with_path(file));
    match snapshot::read_head(open()?) {
        Ok(_) => Ok(snapshot::load(open()?, ringkeeper_convert::tree_rules(), 0).map_err(with_path(file))?.tree),
        Err(ringkeeper_error) => ringkeeper_convert::read_apache_snapshot(file)
            .map_err(|error| format!("{error} (read as a ringkeeper snapshot: {ringkeeper_error})")),
    }
}

//! The two epoch files of a member: `acceptedEpoch` and `currentEpoch`, beside its snapshots.
//!
//! Names and content (a decimal number without a newline) are Apache's (quorum protocol, AtomicFileOutputStream). A
//! file is written under `<name>.tmp`, synced and renamed. Here the directory is synced, too, so that an accepted epoch
//! survives a power failure. All this does not depend on `forceSync`: a member that forgets an epoch it has accepted
//! can damage the data of others.
//!
//! The epoch files have their own thread, so that a write does not wait for other work on the disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkeeper_machines::replica::{EpochFile, Epochs, Lists, PeerNews, REPAIR};
use ringkeeper_state::room::RoomNews;
use ringkeeper_state::session::Secret;
use ringkeeper_sys::durable::Draft;
use ringkeeper_wire::base::Epoch;
use ringkeeper_wire::codec::comments::Key;

use super::advice::error_with_advice;
use super::dynamic_config::ZooCfg;
use super::room::{RETRY_PAUSE, is_out_of_space};
use crate::executor::helper::Helper;
use crate::executor::wake::Wake;

/// Reads the files of an earlier process. `folder`: the directory of the snapshots.
///
/// Errors: a file cannot be read, or contains no number. The text names the file.
pub fn read(folder: &Path) -> io::Result<Epochs> {
    read_or(folder, Err)
}

/// Like [`read`], but returns -1 for a file without a valid number. A member can repair that damage from the leader.
pub(crate) fn read_leniently(folder: &Path) -> io::Result<Epochs> {
    read_or(folder, |_| Ok(-1))
}

fn read_or(folder: &Path, on_invalid: fn(io::Error) -> io::Result<i64>) -> io::Result<Epochs> {
    let read_epoch = |path: &Path| -> io::Result<Option<i64>> {
        let error_with_path = |kind, what: String| io::Error::new(kind, format!("{}: {what}", path.display()));
        match fs::read(path) {
            Ok(text) => {
                let text = String::from_utf8_lossy(&text);
                let line = text.lines().next().unwrap_or("").trim();
                let bad = || error_with_path(io::ErrorKind::InvalidData, format!("{line:?} is not an epoch; {REPAIR}"));
                line.parse().or_else(|_| on_invalid(bad())).map(Some)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error_with_path(error.kind(), error_with_advice(path, &error))),
        }
    };
    let current = path(folder, EpochFile::Current);
    Ok(Epochs {
        accepted: read_epoch(&path(folder, EpochFile::Accepted))?,
        current: read_epoch(&current)?,
        // A crash before the rename can leave the new epoch in the temporary file. A torn one is ignored.
        current_tmp: read_epoch(&temporary_path(&current)).unwrap_or(None).filter(|epoch| *epoch >= 0),
    })
}

/// Writes an epoch durably. Blocks.
pub fn write(folder: &Path, file: EpochFile, epoch: i64) -> io::Result<()> {
    let path = path(folder, file);
    Draft::open(&path, temporary_path(&path), File::options().write(true).create(true).truncate(true))?
        .finish_with(epoch.to_string().as_bytes())
}

fn path(folder: &Path, file: EpochFile) -> PathBuf {
    folder.join(match file {
        EpochFile::Accepted => "acceptedEpoch",
        EpochFile::Current => "currentEpoch",
    })
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_extension("tmp")
}

/// A request to the thread. Besides the epochs, it writes the other small files of a member.
pub(crate) enum Persist {
    Epoch(EpochFile, Epoch),
    /// The active and the pending list of servers, after a reconfiguration.
    Lists(ZooCfg, Box<Lists>),
    /// The membership key. Its completion is not reported.
    Key(ZooCfg, Key),
    /// The session secret. Its completion is not reported.
    Secret(Secret),
}

/// Why something is not on disk.
pub(crate) enum NotPersisted {
    /// The disk is full. The write is repeated from its beginning until there is space.
    DiskFull(RoomNews),
    Failed(PersistError),
}

/// A write has failed for good.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PersistError {
    #[error("cannot write {path}: {}", error_with_advice(.path, .error))]
    Epoch { path: PathBuf, error: io::Error },
    /// The error names the file.
    #[error("{0}")]
    Lists(io::Error),
}

/// Writes in the order of the requests, and reports each write that is on disk.
pub(crate) type EpochWriter = Helper<Persist, Result<PeerNews<'static>, NotPersisted>>;

/// Starts the thread; see [`Helper::start`]. `folder`: the directory of the snapshots.
pub(crate) fn start(folder: PathBuf, executor: Arc<Wake>) -> io::Result<EpochWriter> {
    Helper::start("epochs", executor, move |mut requests, replies| {
        // `disk_full_report` names the kind of file. Each attempt that finds the disk full sends it to the replica.
        let retry_while_disk_full = |disk_full_report: RoomNews, write: &dyn Fn() -> io::Result<()>| loop {
            match write() {
                // Stop retrying once the server has dropped its end of `replies`.
                Err(error) if is_out_of_space(&error) && Arc::strong_count(&replies) > 1 => {
                    replies.send([Err(NotPersisted::DiskFull(disk_full_report))])
                }
                done => return done,
            }
            std::thread::sleep(RETRY_PAUSE);
        };
        while let Some(request) = requests.blocking_recv() {
            let news = match request {
                Persist::Epoch(file, Epoch(epoch)) => {
                    retry_while_disk_full(RoomNews::NoneForEpoch, &|| write(&folder, file, epoch))
                        .map(|()| PeerNews::EpochWritten { file, epoch })
                        .map_err(|error| PersistError::Epoch { path: path(&folder, file), error })
                }
                Persist::Lists(zoo_cfg, lists) => retry_while_disk_full(RoomNews::NoneForLists, &|| {
                    super::dynamic_config::write(&zoo_cfg, &folder, &lists)
                })
                .map(|()| PeerNews::ListsWritten)
                .map_err(PersistError::Lists),
                Persist::Secret(secret) => {
                    crate::start::session_secret::store(&folder, &secret);
                    continue;
                }
                Persist::Key(zoo_cfg, key) => {
                    super::dynamic_config::write_key(&zoo_cfg, &key);
                    continue;
                }
            };
            let has_failed = news.is_err();
            replies.send([news.map_err(NotPersisted::Failed)]);
            if has_failed {
                return; // No later write may overtake the failed one. The server stops.
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_read_back_as_apache_writes_them() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        assert_eq!(read(root).unwrap(), Epochs::default());
        write(root, EpochFile::Accepted, 12).unwrap();
        write(root, EpochFile::Current, 11).unwrap();
        write(root, EpochFile::Current, 9).unwrap();
        assert_eq!(fs::read(root.join("acceptedEpoch")).unwrap(), b"12");
        assert_eq!(fs::read(root.join("currentEpoch")).unwrap(), b"9");
        assert_eq!(fs::read_dir(root).unwrap().count(), 2, "nothing is left aside");

        fs::write(root.join("currentEpoch"), "7\nrest").unwrap();
        fs::write(root.join("currentEpoch.tmp"), "8").unwrap();
        let expected = Epochs { accepted: Some(12), current: Some(7), current_tmp: Some(8) };
        assert_eq!(read(root).unwrap(), expected);
    }

    #[test]
    fn a_torn_file_is_an_error_unless_it_was_never_renamed() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        fs::write(root.join("currentEpoch.tmp"), "").unwrap();
        assert_eq!(read(root).unwrap().current_tmp, None);
        fs::write(root.join("acceptedEpoch"), "x1").unwrap();
        let text = read(root).unwrap_err().to_string();
        assert!(text.contains("acceptedEpoch") && text.contains("x1"), "{text}");
    }

    #[test]
    fn a_write_that_fails_leaves_the_old_number() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        write(root, EpochFile::Current, 3).unwrap();
        fs::create_dir(root.join("currentEpoch.tmp")).unwrap();
        write(root, EpochFile::Current, 4).unwrap_err();
        assert_eq!(read(root).unwrap().current, Some(3));
    }
}

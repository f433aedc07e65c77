//! Disk work that is not urgent: new segments, snapshots, deletions. A thread does one task after the other. The
//! journal has a thread of its own.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkeeper_machines::replica::room::{RoomNews, RoomOrder};
use ringkeeper_state::journal::{DiskEffect, DiskNews};
use ringkeeper_wire::base::Zxid;

use super::effects::DiskSettings;
use super::files::{DataDirs, error_with_advice};
use super::journal_file::{ForceSync, prepare_segment};
use super::room::{SpaceMeter, is_out_of_space};
use super::set_aside::set_history_aside;
use super::snapshot_file::SnapshotFile;
use super::write_throttle::JournalActivity;
use crate::executor::helper::{Helper, News};
use crate::executor::wake::Wake;

pub enum BackgroundTask {
    Effect(DiskEffect),
    Measure(RoomOrder),
}

pub type BackgroundDisk = Helper<BackgroundTask, DiskNews>;

/// Starts the thread; see [`Helper::start`]. It reads the `activity` of the journal, and gives way to it.
pub fn start(
    settings: DiskSettings,
    activity: Arc<JournalActivity>,
    room: Arc<News<RoomNews>>,
    executor: Arc<Wake>,
) -> io::Result<BackgroundDisk> {
    Helper::start("disk-chores", executor, move |tasks, news| {
        let mut meter = SpaceMeter::new(settings.dirs.clone());
        let mut worker = Worker { settings, activity, news, room, snapshot: None };
        for task in tasks {
            match task {
                BackgroundTask::Measure(order) => worker.room.send([RoomNews::Measured(meter.carry_out(order))]),
                BackgroundTask::Effect(effect) => {
                    meter.on_files_changed();
                    worker.carry_out(effect);
                }
            }
        }
    })
}

struct Worker {
    settings: DiskSettings,
    activity: Arc<JournalActivity>,
    news: Arc<News<DiskNews>>,
    room: Arc<News<RoomNews>>,
    /// The snapshot that is being written. `None` after a failure, which the replica has been told.
    snapshot: Option<SnapshotFile>,
}

impl Worker {
    fn carry_out(&mut self, task: DiskEffect) {
        let _names = super::packer::lock_segment_names();
        let dirs = &self.settings.dirs;
        match task {
            DiskEffect::WriteBatch(_) | DiskEffect::CheckSnapshot(_) => unreachable!("a thread of its own does it"),
            DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                let path = dirs.segment_path(segment);
                let old = recycle.map(|old| dirs.segment_path(old));
                let before = inode(&path);
                let force_sync = if self.settings.force_sync { ForceSync::Yes } else { ForceSync::No };
                let done = prepare_segment(&path, bytes, old.as_deref(), force_sync, &self.activity);
                if done.as_ref().is_err_and(is_out_of_space) && inode(&path) == before {
                    // Neither holds anything that counts, and the next attempt may need their room.
                    // A note of 0.1 names the segment that is prepared.
                    let is_noted =
                        dirs.noted_segment().ok().flatten().is_some_and(|noted| noted.file_name() == path.file_name());
                    let prepared = Some(path).filter(|_| !is_noted || dirs.forget_journal().is_ok());
                    old.into_iter().chain(prepared).filter(|file| file.exists()).for_each(delete);
                    return self.room.send([RoomNews::NoneForSegment]);
                }
                self.news.send([match done {
                    Ok(()) => DiskNews::SegmentReady(segment),
                    Err(error) => {
                        DiskNews::Failed(format!("cannot prepare {}: {}", path.display(), error_with_advice(&error)))
                    }
                }]);
            }
            DiskEffect::DeleteSegment(segment) => delete(dirs.segment_path(segment)),
            DiskEffect::DeleteSnapshot(zxid) => delete(dirs.snapshot_path(zxid)),
            DiskEffect::SetAsideSegment(segment) => set_aside(dirs.segment_path(segment)),
            DiskEffect::SetAsideHistory { below } => set_history_aside(dirs, below),
            DiskEffect::SetAsideSnapshot(zxid) => set_aside(dirs.snapshot_path(zxid)),
            DiskEffect::SnapshotOpen { zxid } => {
                let opened = SnapshotFile::create(zxid, dirs.snapshot_path(zxid));
                self.snapshot = self.report(zxid, opened, DiskNews::SnapshotReady);
            }
            DiskEffect::SnapshotChunk { bytes } => {
                let Some(file) = self.snapshot.take() else { return };
                let zxid = file.zxid();
                self.snapshot = self.report(zxid, file.append(&bytes), DiskNews::SnapshotReady);
            }
            DiskEffect::SnapshotClose { zxid } => {
                let Some(file) = self.snapshot.take() else { return };
                let path = dirs.snapshot_path(zxid);
                let before = inode(&path);
                // Once the snapshot has its name a start may use it, so it can no longer be given up for lack of room.
                let finished =
                    file.finish().map_err(|it| if inode(&path) == before { it } else { io::Error::other(it) });
                self.report(zxid, finished, DiskNews::SnapshotWritten(zxid));
            }
            DiskEffect::SnapshotAbort { .. } => {
                if let Some(file) = self.snapshot.take() {
                    file.discard();
                }
            }
        }
    }

    fn report<T>(&self, zxid: Zxid, result: io::Result<T>, done: DiskNews) -> Option<T> {
        let (value, news) = match result {
            Ok(value) => (Some(value), done),
            Err(error) if is_out_of_space(&error) => {
                self.room.send([RoomNews::NoneForSnapshot(zxid)]);
                return None;
            }
            Err(error) => (None, DiskNews::SnapshotFailed(zxid, error_with_advice(&error))),
        };
        self.news.send([news]);
        value
    }
}

/// The inode behind a name. If a failed task has changed it, the failure was the sync of the folder, which is final.
fn inode(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|facts| facts.ino())
}

fn delete(path: PathBuf) {
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(code = "RK2106", file = %path.display(), %error, "cannot delete a file that is no longer needed");
    }
}

fn set_aside(path: PathBuf) {
    let file = path.display();
    match std::fs::rename(&path, DataDirs::set_aside(&path)) {
        Ok(()) => {
            tracing::warn!(code = "RK2108", %file, "renamed to *.damaged: delete it when it is not needed any more")
        }
        Err(error) => tracing::warn!(code = "RK2106", %file, %error, "cannot rename a file that is no longer needed"),
    }
}

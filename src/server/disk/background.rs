//! Runs the replica's background disk work: preparing journal segments, writing snapshots, deleting files and measuring
//! free space. One task does these jobs sequentially, because the replica relies on their order. Journal writes have
//! their own thread.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkeeper_state::journal::{DiskEffect, DiskNews, SegmentId};
use ringkeeper_state::room::{RoomNews, RoomOrder};
use ringkeeper_wire::base::Zxid;

use super::advice::error_with_advice;
use super::bulk::{BulkTasks, Job, TaskContext};
use super::bulk_file::NewFile;
use super::effects::DiskSettings;
use super::files::DataDirs;
use super::new_segment::NewSegment;
use super::packer::lock_segment_names;
use super::reusable::ReusableFile;
use super::room::{SpaceMeter, is_out_of_space};
use super::set_aside::{SetAside, rename_damaged};
use super::write_throttle::JournalActivity;
use crate::executor::helper::Helper;
use crate::executor::queues::News;
use crate::executor::wake::Wake;

pub(super) type BackgroundDisk = Helper<DiskEffect, DiskNews>;

/// Adds the task to `bulk`. The task slows down while `activity` shows that the journal is busy.
pub(super) fn add(
    bulk: &mut BulkTasks,
    settings: DiskSettings,
    activity: Arc<JournalActivity>,
    reusable_file: Arc<ReusableFile>,
    executor: Arc<Wake>,
) -> BackgroundDisk {
    bulk.serve(Job::Maintenance, executor, async move |context, mut tasks, results| {
        let mut meter = SpaceMeter::new(settings.dirs.clone());
        let mut worker = Worker {
            context: context.clone(),
            settings,
            activity,
            reusable_file,
            results,
            snapshot: None,
            old_data: None,
        };
        while let Some(task) = context.idle(tasks.recv()).await {
            match task {
                DiskEffect::Measure(order) => meter = worker.measure(meter, order).await,
                DiskEffect::Preserve(it) => worker.with_names_locked(move |dirs| super::earlier::keep(dirs, it)).await,
                effect => {
                    meter.on_files_changed();
                    worker.carry_out(effect).await;
                }
            }
        }
        worker.discard_snapshot().await;
    })
}

struct Worker {
    /// Runs this task's blocking calls (`unblock`) without delaying other tasks.
    context: TaskContext,
    settings: DiskSettings,
    activity: Arc<JournalActivity>,
    reusable_file: Arc<ReusableFile>,
    results: Arc<News<DiskNews>>,
    /// The snapshot that is being written. `None` after a failure, which the replica has been told.
    /// Chunks that were already queued for a failed snapshot are ignored.
    snapshot: Option<(Zxid, NewFile)>,
    /// Set from `SetAsideHistory` until the replacement is complete or cancelled.
    old_data: Option<OldData>,
}

/// The data that the next snapshot replaces.
enum OldData {
    /// It is not set aside yet. Its segments are those below this one.
    Unsaved(SegmentId),
    Saved(SetAside),
}

impl Worker {
    async fn measure(&self, mut meter: SpaceMeter, order: RoomOrder) -> SpaceMeter {
        let (reusable_file, results) = (self.reusable_file.clone(), self.results.clone());
        let measure = move || {
            reusable_file.delete_if_space_is_low();
            results.send([DiskNews::Room(RoomNews::Measured(meter.carry_out(order)))]);
            meter
        };
        self.context.unblock(measure).await
    }

    async fn carry_out(&mut self, task: DiskEffect) {
        match task {
            DiskEffect::WriteBatch(_) | DiskEffect::CheckSnapshot(_) | DiskEffect::Rewind(_) => {
                unreachable!("it has a port of its own")
            }
            DiskEffect::Measure(_) | DiskEffect::Preserve(_) => unreachable!("it changes no file of the data"),
            DiskEffect::PrepareSegment { segment, bytes, recycle } => self.prepare(segment, bytes, recycle).await,
            DiskEffect::DeleteSegment(segment) => {
                self.with_names_locked(move |dirs| delete(dirs.segment_path(segment))).await
            }
            DiskEffect::DeleteSnapshot(zxid) => {
                self.with_names_locked(move |dirs| delete(dirs.snapshot_path(zxid))).await
            }
            DiskEffect::SetAsideSegment(id) => {
                self.with_names_locked(move |dirs| set_aside(dirs.segment_path(id))).await
            }
            DiskEffect::SetAsideHistory { below } => self.old_data = Some(OldData::Unsaved(below)),
            DiskEffect::LinkDamaged { below } => {
                if let Err(error) = self.with_names_locked(move |dirs| dirs.link_damaged(below)).await {
                    tracing::info!(%error, "cannot link the damaged files; they are renamed after the repair");
                }
            }
            DiskEffect::CancelReplacement => {
                if let Some(OldData::Saved(copy)) = self.old_data.take() {
                    self.context.unblock(move || copy.withdraw()).await
                }
            }
            DiskEffect::SetAsideSnapshot(zxid) => {
                self.with_names_locked(move |dirs| set_aside(dirs.snapshot_path(zxid))).await
            }
            DiskEffect::SnapshotOpen { zxid } => {
                self.discard_snapshot().await;
                let opened = match self.save_old_data().await {
                    Ok(()) => NewFile::create(&self.context, self.settings.dirs.snapshot_path(zxid)).await,
                    Err(error) => Err(error),
                };
                self.snapshot = self.report(zxid, opened, DiskNews::SnapshotReady).map(|file| (zxid, file));
            }
            DiskEffect::SnapshotChunk { bytes } => {
                let Some((zxid, file)) = &mut self.snapshot else { return };
                // Allocate the disk space now. After the last chunk, the replica lets the journal use the space that it
                // had reserved for the snapshot.
                let (zxid, appended) = (*zxid, file.append_allocated(&bytes).await);
                if appended.is_err() {
                    self.discard_snapshot().await;
                }
                self.report(zxid, appended, DiskNews::SnapshotReady);
            }
            DiskEffect::SnapshotClose { zxid } => {
                let Some((_, file)) = self.snapshot.take() else { return };
                let finished = file.close(|draft| {
                    let path = draft.path().to_owned();
                    let inode_before = inode(&path);
                    // `finish` renames the file, then syncs the directory. If the inode at `path` has changed, the
                    // rename has happened, and a restart may load this snapshot. `Error::other` then hides the error's
                    // kind, so that `report` does not treat it as a full disk that left no snapshot.
                    draft.finish().map_err(|it| if inode(&path) == inode_before { it } else { io::Error::other(it) })
                });
                if self.report(zxid, finished.await, DiskNews::SnapshotWritten(zxid)).is_some()
                    && let Some(OldData::Saved(copy)) = self.old_data.take()
                {
                    let folder = self.settings.dirs.snapshot_folder().join(copy.name);
                    tracing::warn!(
                        code = "RK2008",
                        folder = %folder.display(),
                        "the data was replaced; the old data stays set aside until `ringkeeper purge --set-aside`"
                    );
                }
            }
            DiskEffect::SnapshotAbort { .. } => self.discard_snapshot().await,
        }
    }

    /// Sets the old data aside, if the snapshot that is to be written replaces it. If this fails, so does the snapshot.
    async fn save_old_data(&mut self) -> io::Result<()> {
        if let Some(OldData::Unsaved(below)) = self.old_data {
            let copy = self.with_names_locked(move |dirs| dirs.set_history_aside(below)).await?;
            self.old_data = Some(OldData::Saved(copy));
        }
        Ok(())
    }

    /// Makes a blocking call under the lock that keeps the packer from renaming segments.
    async fn with_names_locked<T: Send + 'static>(&self, call: impl FnOnce(&DataDirs) -> T + Send + 'static) -> T {
        let dirs = self.settings.dirs.clone();
        let call = move || {
            let _names_lock = lock_segment_names();
            call(&dirs)
        };
        self.context.unblock(call).await
    }

    /// Creates the next journal segment, reusing the file of `recycle` if possible. A full disk is reported as
    /// recoverable, and any other error as a disk failure.
    async fn prepare(&self, segment: SegmentId, bytes: u64, recycle: Option<SegmentId>) {
        let DiskSettings { dirs, force_sync, .. } = &self.settings;
        let (path, recycle) = (dirs.segment_path(segment), recycle.map(|old| dirs.segment_path(old)));
        let inode_before = self.with_names_locked(move |dirs| inode(&dirs.segment_path(segment))).await;
        let next = NewSegment { segment, path: path.clone(), bytes, recycle, force_sync: *force_sync };
        let Err(error) = next.clone().prepare(&self.context, &self.reusable_file, &self.activity).await else {
            return self.results.send([DiskNews::SegmentReady(segment)]);
        };
        if is_out_of_space(&error) && self.with_names_locked(move |dirs| clean_up(dirs, next, inode_before)).await {
            return self.results.send([DiskNews::Room(RoomNews::NoneForSegment)]);
        }
        self.results.send([DiskNews::Failed(format!(
            "cannot prepare {}: {}",
            path.display(),
            error_with_advice(&path, &error)
        ))]);
    }

    async fn discard_snapshot(&mut self) {
        if let Some((_, file)) = self.snapshot.take() {
            file.discard().await;
        }
    }

    /// Sends the replica the outcome of one step of writing a snapshot.
    fn report<T>(&self, zxid: Zxid, result: io::Result<T>, on_success: DiskNews) -> Option<T> {
        let (value, news) = match result {
            Ok(value) => (Some(value), on_success),
            Err(error) if is_out_of_space(&error) => {
                self.results.send([DiskNews::Room(RoomNews::NoneForSnapshot(zxid))]);
                return None;
            }
            Err(error) => {
                (None, DiskNews::SnapshotFailed(zxid, error_with_advice(self.settings.dirs.snapshot_folder(), &error)))
            }
        };
        self.results.send([news]);
        value
    }
}

/// Cleans up after preparing a segment failed for lack of space. Returns whether the preparation may be retried.
///
/// `inode_before` is the inode that the segment's path had before the attempt. If it has changed, the rename succeeded
/// and the directory sync failed. A failed sync cannot be retried, so nothing is deleted and the result is false.
fn clean_up(dirs: &DataDirs, NewSegment { path, recycle, .. }: NewSegment, inode_before: Option<u64>) -> bool {
    if inode(&path) != inode_before {
        return false;
    }
    // Neither the new nor the recycled file holds needed data, and the next attempt may need their space.
    // A start expects to find the segment that the progress file names. A progress file written by release 0.1 may
    // name this still empty segment. In that case, delete the progress file first (`forget_journal`).
    let is_in_progress_file =
        dirs.segment_in_progress_file().ok().flatten().is_some_and(|named| named.file_name() == path.file_name());
    let prepared = Some(path).filter(|_| !is_in_progress_file || dirs.forget_journal().is_ok());
    recycle.into_iter().chain(prepared).filter(|file| file.exists()).for_each(delete);
    true
}

/// The inode at `path`, if the file exists. A change shows that a file has been renamed to this path.
fn inode(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|metadata| metadata.ino())
}

fn delete(path: PathBuf) {
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(
            code = "RK2106",
            file = %path.display(),
            %error,
            "cannot delete a file that is no longer needed"
        );
    }
}

fn set_aside(path: PathBuf) {
    let file = path.display();
    match rename_damaged(&path) {
        Ok(()) => {
            tracing::warn!(
                code = "RK2108",
                %file,
                "a damaged file was set aside as *.damaged; check the disk, then run `ringkeeper purge --set-aside`"
            )
        }
        Err(error) => tracing::warn!(code = "RK2106", %file, %error, "cannot rename a damaged file; check the disk"),
    }
}

//! The background task that verifies each new snapshot from the disk, before older snapshots are deleted.
//!
//! The task sleeps most of the time, to leave the CPU and the disk to clients. While disk space is low it runs at full
//! speed, because the journal may soon need the space that the purge frees.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::journal::packed::Stored;
use ringkeeper_state::snapshot::{Check, SnapshotError};
use ringkeeper_wire::base::Zxid;

use super::bulk::{BulkTasks, Job, TaskContext};
use super::bulk_file::ReadAhead;
use super::files::DataDirs;
use super::read_throttle::{PAUSE_FACTOR, PAUSE_MAX, ReadThrottle};
use crate::executor::helper::Helper;
use crate::executor::wake::Wake;

/// The task computes for at least this long between two sleeps.
const WORK_MIN: Duration = Duration::from_millis(1);

/// Adds the task. For each zxid it reports whether the snapshot is intact, or `None` if the file cannot be read.
pub(super) fn add(
    bulk: &mut BulkTasks,
    dirs: DataDirs,
    throttle: Arc<ReadThrottle>,
    executor: Arc<Wake>,
) -> Helper<Zxid, DiskNews> {
    bulk.serve(Job::SnapshotCheck, executor, async move |context, mut requests, news| {
        while let Some(zxid) = context.idle(requests.recv()).await {
            let outcome = match check(&context, &throttle, dirs.snapshot_path(zxid), zxid).await {
                Ok(()) => Ok(true),
                Err(SnapshotError::Bad { offset, what }) => {
                    tracing::error!(code = "RK2103", %zxid, offset, what, "a snapshot on disk is damaged");
                    Ok(false)
                }
                Err(SnapshotError::Io(error)) => Err(error),
                Err(error @ SnapshotError::FieldTooLong { .. }) => Err(std::io::Error::other(error)),
            };
            if let Err(error) = &outcome {
                tracing::warn!(code = "RK2104", %zxid, %error, "a snapshot cannot be read now; older ones are kept until it can");
            }
            news.send([DiskNews::SnapshotChecked(zxid, outcome.ok())]);
        }
    })
}

async fn check(context: &TaskContext, throttle: &ReadThrottle, path: PathBuf, zxid: Zxid) -> Result<(), SnapshotError> {
    let (file, length) = context.unblock(move || open(&path)).await?;
    let mut file = ReadAhead::new(context, file, length).await;
    let checked = check_slowly(context, throttle, &mut file, zxid).await;
    file.close().await;
    checked
}

/// Opens a snapshot for reading from the disk. Its bytes may still be in the page cache, and reading them there would
/// prove nothing.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = File::open(path)?;
    // If this fails, the file is still read.
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let length = file.metadata()?.len();
    Ok((file, length))
}

async fn check_slowly(
    context: &TaskContext,
    throttle: &ReadThrottle,
    file: &mut ReadAhead,
    zxid: Zxid,
) -> Result<(), SnapshotError> {
    let throttle = || Some(throttle).filter(|it| !it.is_space_low());
    file.advance(0, throttle()).await?;
    let mut check = Check::begin(Cursor { file, offset: 0, bytes: Vec::new() })?;
    let (mut since, mut computed) = (Instant::now(), Duration::ZERO);
    while check.step()? {
        computed += since.elapsed();
        if computed >= WORK_MIN && throttle().is_some() {
            // Sleep `PAUSE_FACTOR` times as long as the computation took.
            context.sleep((std::mem::take(&mut computed) * PAUSE_FACTOR).min(PAUSE_MAX)).await;
        }
        let Cursor { file, offset, .. } = check.source();
        file.advance(*offset, throttle()).await?;
        since = Instant::now();
    }
    // Also checks that the content has the zxid of the file's name.
    check.end_named(zxid)
}

struct Cursor<'a> {
    file: &'a mut ReadAhead,
    offset: u64,
    bytes: Vec<u8>,
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(self.offset, buffer.len(), &mut self.bytes)?;
        buffer[..self.bytes.len()].copy_from_slice(&self.bytes);
        self.offset += self.bytes.len() as u64;
        Ok(self.bytes.len())
    }
}

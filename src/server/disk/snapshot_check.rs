//! The thread that reads new snapshots again, before older ones are deleted.
//!
//! No other work waits for it, so it is slow on purpose: it gives way to other threads on its CPU, and does not use the
//! disk most of the time.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::snapshot::{self, SnapshotError};
use ringkeeper_wire::base::Zxid;

use super::files::DataDirs;
use crate::executor::helper::Helper;
use crate::executor::wake::Wake;

/// The nice value of the thread: other threads get more of a shared CPU.
const NICE: i32 = 10;

/// After some work the thread rests: `REST` times as long as it has worked since its last rest, but at most `REST_MAX`.
/// It does not rest before it has worked for `WORK_MIN`.
const REST: u32 = 3;
const REST_MAX: Duration = Duration::from_millis(100);
const WORK_MIN: Duration = Duration::from_millis(1);

/// Starts the thread; see [`Helper::start`].
pub fn start(dirs: DataDirs, executor: Arc<Wake>) -> io::Result<Helper<Zxid, DiskNews>> {
    Helper::start("snapshot-check", executor, move |requests, news| {
        // On Linux this changes only the calling thread.
        let _ = rustix::process::setpriority_process(None, NICE);
        for zxid in requests {
            let read = open(&dirs.snapshot_path(zxid)).map_err(SnapshotError::Io);
            let check = |file| snapshot::check_named(ThrottledReader { file, since: Instant::now() }, zxid);
            let outcome = match read.and_then(check) {
                Ok(()) => Ok(true),
                Err(SnapshotError::Bad { offset, what }) => {
                    tracing::error!(code = "RK2103", %zxid, offset, what, "a snapshot on disk is bad");
                    Ok(false)
                }
                Err(SnapshotError::Io(error)) => Err(error),
            };
            if let Err(error) = &outcome {
                tracing::warn!(code = "RK2104", %zxid, %error, "a snapshot cannot be read now; older ones are kept until it can");
            }
            news.send([DiskNews::SnapshotChecked(zxid, outcome.ok())]);
        }
    })
}

/// Opens a snapshot for reading from the disk. Its bytes may still be in the page cache, and reading them there would
/// prove nothing.
fn open(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    // If this fails, the file is still read.
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    Ok(file)
}

/// A reader that rests between its reads.
struct ThrottledReader {
    file: File,
    /// The end of the last rest.
    since: Instant,
}

impl Read for ThrottledReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        // Short reads need no rest after each of them.
        let worked = self.since.elapsed();
        if worked >= WORK_MIN {
            std::thread::sleep((worked * REST).min(REST_MAX));
            self.since = Instant::now();
        }
        Ok(count)
    }
}

//! Measures the disk's sync latency for `tune`, by writing a scratch file in the same way as the journal does.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use ringkeeper_server::JournalFile;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_wire::base::limits::BLOCK_BYTES;

/// Kept small, because a running server may be using the disk.
const WRITES_MAX: usize = 500;
const TIME_MAX: Duration = Duration::from_secs(2);

/// The types of tmpfs and ramfs in statfs(2).
const MEMORY_FS_TYPES: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub(super) struct Latency {
    pub writes: usize,
    pub median: Duration,
    pub p99: Duration,
    pub is_in_memory: bool,
}

impl std::fmt::Display for Latency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [median, p99] = [self.median, self.p99].map(|time| time.as_secs_f64() * 1000.0);
        write!(f, "an fsync takes {median:.2} ms, at the 99th percentile {p99:.2} ms ({} writes)", self.writes)
    }
}

pub(super) fn measure(folder: &Path) -> io::Result<Latency> {
    let path = folder.join(format!(".ringkeeper-tune-{:016x}", ringkeeper_sys::random::seed()));
    let file = File::create_new(&path)?;
    // The flags: sync every write, and do not treat this as a starting server's first journal file.
    let journal = JournalFile::open(SegmentId(0), &path, true, false);
    // Unlink the file at once, so that it disappears even if the process is killed.
    fs::remove_file(&path)?;
    let mut journal = journal?;
    // Preallocate the blocks, as the journal does for a segment.
    ringkeeper_sys::durable::append(&file, &vec![0; WRITES_MAX * BLOCK_BYTES])?;
    let (started_at, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || times.len() < WRITES_MAX && started_at.elapsed() < TIME_MAX {
        let write_start = Instant::now();
        journal.write((times.len() * BLOCK_BYTES) as u64, &[0xa5; BLOCK_BYTES])?;
        times.push(write_start.elapsed());
    }
    times.sort();
    let (writes, is_in_memory) = (times.len(), MEMORY_FS_TYPES.contains(&(rustix::fs::fstatfs(&file)?.f_type as u32)));
    Ok(Latency { writes, median: times[writes / 2], p99: times[writes * 99 / 100], is_in_memory })
}

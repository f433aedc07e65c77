//! Gives the allocator's free memory back to the kernel when the process comes near its limit.
//!
//! glibc keeps freed memory in the arena of the thread that allocated it. The znode tree is loaded by one thread and
//! replaced by another, so the process would otherwise hold memory for several trees.

use std::fs;

use ringkeeper_config::Machine;
use ringkeeper_config::memory::{available, meminfo};

/// The heap is trimmed only above this share of the memory limit, because trimming blocks threads that allocate.
const TRIM_PERCENT: u64 = 50;
/// The heap is trimmed again when the process has grown by this share of the limit.
const GROWTH_PERCENT: u64 = 5;
/// The fastest assumed growth. It determines how soon the memory must be checked again.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MS_MIN: u64 = 50;
const PAUSE_MS_MAX: u64 = 3000;

pub(super) struct Trimmer {
    limit_bytes: u64,
    /// The least resident memory since the last trim.
    resident_bytes_min: u64,
}

impl Trimmer {
    /// `None` if the memory is unknown.
    pub(super) fn new() -> Option<Trimmer> {
        Some(Trimmer { limit_bytes: available(&Machine)?, resident_bytes_min: 0 })
    }

    /// Returns the milliseconds until the next call. It touches no disk.
    pub(super) fn trim_if_needed(&mut self) -> u64 {
        let used_bytes = resident_bytes();
        self.resident_bytes_min = used_bytes.min(self.resident_bytes_min);
        if used_bytes > self.limit_bytes / 100 * TRIM_PERCENT
            && used_bytes - self.resident_bytes_min > self.limit_bytes / 100 * GROWTH_PERCENT
        {
            trim();
            self.resident_bytes_min = resident_bytes();
            // The cgroup's limit may have been raised.
            self.limit_bytes = available(&Machine).unwrap_or(self.limit_bytes);
        }
        let headroom_bytes = (self.limit_bytes / 100 * TRIM_PERCENT).saturating_sub(used_bytes);
        (headroom_bytes / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
    }
}

/// In bytes; 0 if it cannot be read now.
fn resident_bytes() -> u64 {
    meminfo(&fs::read_to_string("/proc/self/status").unwrap_or_default(), "VmRSS").unwrap_or(0)
}

fn trim() {
    // SAFETY: it takes no pointer, and locks each heap itself.
    #[cfg(target_env = "gnu")]
    let _ = unsafe { libc::malloc_trim(0) };
}

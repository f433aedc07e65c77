//! Gives the allocator's free memory back to the kernel when the process comes near its limit.
//!
//! glibc keeps what is freed for the thread that had allocated it. A tree is read by one thread and replaced by
//! another, so the process would keep room for several trees.

use std::fs;

use ringkeeper_config::Machine;
use ringkeeper_config::memory::{available, meminfo};

/// Below this part of the memory nothing is done: threads that allocate wait while their heap is trimmed.
const TRIM_PERCENT: u64 = 50;
/// The heap is trimmed again when the process has grown by this part.
const GROWTH_PERCENT: u64 = 5;
/// The process grows no faster. So the less is left, the sooner the first thread looks again.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MS_MIN: u64 = 50;
const PAUSE_MS_MAX: u64 = 3000;

pub struct Trimmer {
    memory: u64,
    /// The least resident memory since the last trim.
    least: u64,
}

impl Trimmer {
    /// `None` if the memory is unknown.
    pub fn new() -> Option<Trimmer> {
        Some(Trimmer { memory: available(&Machine)?, least: 0 })
    }

    /// Returns the milliseconds until the next call. It touches no disk.
    pub fn trim_if_needed(&mut self) -> u64 {
        let used = resident();
        self.least = used.min(self.least);
        if used > self.memory / 100 * TRIM_PERCENT && used - self.least > self.memory / 100 * GROWTH_PERCENT {
            trim();
            self.least = resident();
            // The control group may have been given more.
            self.memory = available(&Machine).unwrap_or(self.memory);
        }
        let left = (self.memory / 100 * TRIM_PERCENT).saturating_sub(used);
        (left / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
    }
}

/// In bytes; 0 if it cannot be read now.
fn resident() -> u64 {
    meminfo(&fs::read_to_string("/proc/self/status").unwrap_or_default(), "VmRSS").unwrap_or(0)
}

fn trim() {
    // SAFETY: it takes no pointer, and locks each heap itself.
    #[cfg(target_env = "gnu")]
    let _ = unsafe { libc::malloc_trim(0) };
}

//! Gives the allocator's free memory back to the kernel when the process comes near its limit.
//!
//! glibc keeps what is freed for the thread that had allocated it. A tree is read by one thread and replaced by another, so the
//! process would keep room for several trees.

use std::fs;

use crate::config::Machine;
use crate::config::memory::{available, meminfo};

/// Below this part of the memory nothing is done: threads that allocate wait while their heap is trimmed.
const TRIM_PERCENT: u64 = 50;
/// It is done again when the process has grown by this part.
const GROWTH_PERCENT: u64 = 5;

#[derive(Default)]
pub struct Heap {
    /// The least resident memory since the last trim, in bytes.
    least: u64,
}

impl Heap {
    pub fn trim_if_tight(&mut self) {
        let (Some(memory), Some(used)) = (available(&Machine), resident()) else { return };
        self.least = self.least.min(used);
        if used > memory / 100 * TRIM_PERCENT && used - self.least > memory / 100 * GROWTH_PERCENT {
            trim();
            self.least = resident().unwrap_or(used);
        }
    }
}

fn resident() -> Option<u64> {
    meminfo(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS")
}

fn trim() {
    // SAFETY: it takes no pointer, and locks each heap itself.
    #[cfg(target_env = "gnu")]
    let _ = unsafe { libc::malloc_trim(0) };
}

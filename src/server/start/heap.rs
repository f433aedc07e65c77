//! The thread that gives the allocator's free memory back to the kernel when the process comes near its limit.
//!
//! glibc keeps what is freed for the thread that had allocated it. A tree is read by one thread and replaced by
//! another, so the process would keep room for several trees.

use std::time::Duration;
use std::{fs, io, thread};

use ringkeeper_config::Machine;
use ringkeeper_config::memory::{available, meminfo};

/// Below this part of the memory nothing is done: threads that allocate wait while their heap is trimmed.
const TRIM_PERCENT: u64 = 50;
/// The heap is trimmed again when the process has grown by this part.
const GROWTH_PERCENT: u64 = 5;
/// The process grows no faster. So the less is left, the sooner the thread looks again.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MS_MIN: u64 = 50;
const PAUSE_MS_MAX: u64 = 3000;

/// Starts the thread, which lives as long as the process.
pub fn start() -> io::Result<()> {
    thread::Builder::new().name("heap".to_owned()).spawn(trim_as_needed).map(drop)
}

fn trim_as_needed() {
    let Some(mut memory) = available(&Machine) else { return };
    // The least resident memory since the last trim.
    let mut least = 0;
    loop {
        let used = resident();
        least = used.min(least);
        if used > memory / 100 * TRIM_PERCENT && used - least > memory / 100 * GROWTH_PERCENT {
            trim();
            least = resident();
            // The control group may have been given more.
            memory = available(&Machine).unwrap_or(memory);
        }
        let left = (memory / 100 * TRIM_PERCENT).saturating_sub(used);
        thread::sleep(Duration::from_millis((left / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)));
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

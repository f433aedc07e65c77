//! Defaults for a container, which sees all CPUs and all memory of a machine and may use a small part.

use ringkeeper::config::{CoresConfig, Place, Setting};

/// Each shard has an index of the tree, so a large machine must not give a small container many.
const SHARDS_MAX: usize = 4;

/// Whatever the operator writes wins over them.
pub fn defaults(cores: &CoresConfig) -> Vec<Setting> {
    // The DNS may learn a container's name only after it has started.
    let mut defaults = vec![("electionPortBindRetry", "0".to_owned())];
    if cores.shard_cpus.is_none() && cores.replication_cpu.is_none() {
        let quota = std::thread::available_parallelism().map_or(1, usize::from);
        defaults.push(("ringkeeper.pin", "false".to_owned()));
        defaults.push(("ringkeeper.shards", (quota - 1).clamp(1, SHARDS_MAX).to_string()));
    }
    if let Some(mib) = memory_limit_mib() {
        defaults.push(("ringkeeper.clientMemoryMb", (mib / 4).clamp(16, 512).to_string()));
        // A start reads a whole segment of the journal into memory.
        defaults.push(("preAllocSize", ((mib / 16).clamp(8, 64) * 1024).to_string()));
    }
    defaults.into_iter().map(|(key, value)| Setting::new(key, value, Place::BuiltIn)).collect()
}

/// From version 2 or 1 of control groups.
fn memory_limit_mib() -> Option<u64> {
    let files = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let bytes: u64 = files.iter().find_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok())?;
    Some(bytes >> 20)
}

//! Defaults for a container, which sees all CPUs of a machine and may use a small part.

use ringkeeper_config::{CoresConfig, Place, Setting};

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
    defaults.into_iter().map(|(key, value)| Setting::new(key, value, Place::BuiltIn)).collect()
}

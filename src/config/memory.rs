//! Finds how much memory this process may use, and derives the default limits from it:
//!
//! - Clients get a quarter.
//! - Work in progress gets a quarter, or 3/8 on an ensemble member, but at most 1 GiB. This covers data on its way to
//!   the disk and to other members, and the journal segment that is read at startup.
//! - The tree gets half of the rest.
//! - The other half is for a second copy of the tree: one received in a synchronization, or the old values that a
//!   snapshot still holds while clients overwrite them.
//!
//! For example, a standalone server with 1024 MiB gets 256 MiB for each of the four.

use std::path::Path;

use ringkeeper_wire::base::limits;

use super::assemble::Outside;
use super::cgroup::{self, Version, text};
use super::draft::Setting;
use super::error::Place;

pub(super) const CLIENTS_KEY: &str = "ringkeeper.clientMemoryMb";

const CLIENTS_MIB_MIN: u64 = 16;
const WORK_MIB_MAX: u64 = 1024;
const SEGMENT_MIB_MIN: u64 = 8;
const SEGMENT_MIB_MAX: u64 = 64;

/// The default settings for `bytes` of memory. `clients_mib` is `ringkeeper.clientMemoryMb`, if it is set.
pub(super) fn defaults(bytes: u64, clients_mib: Option<u64>, is_member: bool) -> Vec<Setting> {
    let mib = bytes >> 20;
    let quarter = (mib / 4).max(CLIENTS_MIB_MIN);
    // A generous budget for clients must not leave the tree nothing.
    let clients = clients_mib.unwrap_or(quarter).min(mib / 2);
    // A member needs more: while a follower synchronizes, both it and the leader queue the new writes.
    let work = if is_member { mib * 3 / 8 } else { mib / 4 };
    let tree = (mib - clients - work.min(WORK_MIB_MAX)) / 2;
    let mut defaults = vec![(CLIENTS_KEY, quarter), ("ringkeeper.treeMemoryMb", tree.max(1))];
    // With little memory, shrink the journal's files to a sixteenth of it. `preAllocSize` is in KiB.
    if mib / 16 < SEGMENT_MIB_MAX {
        defaults.push(("preAllocSize", (mib / 16).max(SEGMENT_MIB_MIN) * 1024));
    }
    defaults.into_iter().map(|(key, value)| Setting::new(key, value.to_string(), Place::BuiltIn)).collect()
}

/// The maximum bytes queued for sending to other members, over all connections together.
///
/// This is a quarter of the memory, within two bounds. The lower bound leaves space for one member's writes in flight,
/// where `record_bytes_max` is the size of the largest transaction. The upper bound is fixed.
pub fn peer_output_bytes_max(memory_bytes: Option<u64>, record_bytes_max: usize) -> usize {
    let least = 2 * (limits::OUTSTANDING_BYTES_MAX + record_bytes_max);
    let quarter = memory_bytes.map_or(usize::MAX, |bytes| bytes as usize / 4);
    quarter.max(least).min(limits::PEER_OUTPUT_MAX_BYTES)
}

/// The least of the machine's memory and of the limits of this process' control groups, in bytes.
pub fn available(outside: &dyn Outside) -> Option<u64> {
    let machine = meminfo(&text(outside, "/proc/meminfo"), "MemTotal");
    let groups = cgroup::folders("memory", outside);
    let limits = groups.iter().filter_map(|(version, folder)| group_limit(*version, folder, outside));
    // cgroup v1 shows "no limit" as a huge number.
    limits.filter(|bytes| *bytes < 1 << 50).chain(machine).min()
}

/// One line of a table like /proc/meminfo, converted from KiB to bytes.
pub fn meminfo(table: &str, key: &str) -> Option<u64> {
    let rest = table.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    rest.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

fn group_limit(version: Version, folder: &Path, outside: &dyn Outside) -> Option<u64> {
    let files = match version {
        Version::Two => ["memory.max", "memory.high"],
        // Inside a container, only memory.stat shows the limits of the parent groups.
        Version::One => ["memory.limit_in_bytes", "memory.stat"],
    };
    let limit = |line: &str| line.trim_start_matches("hierarchical_memory_limit ").parse().ok();
    files.iter().filter_map(|file| text(outside, folder.join(file)).lines().find_map(limit)).min()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::{Config, Request, assemble};

    const MIB: u64 = 1 << 20;
    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:       33554432 kB\n");
    const V2: (&str, &str) = ("/proc/self/mountinfo", "30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n");

    struct Files<'a>(&'a [(&'a str, &'a str)]);

    impl Outside for Files<'_> {
        fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
            let found = self.0.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| text.as_bytes().to_vec()).ok_or(io::ErrorKind::NotFound.into())
        }
    }

    #[test]
    fn an_access_file_may_take_a_quarter_of_the_memory_to_load() {
        let rules = String::from_iter((0..20_000).map(|n| format!("\"/apps/a{n}\" = [\"sasl:app{n}:cdrwa\"]\n")));
        let refusals = |mib: u64| {
            let overrides = vec![Setting::new("ringkeeper.accessFile", "/rules", Place::BuiltIn)];
            let files = [
                ("/proc/meminfo", &*format!("MemTotal: {} kB\n", mib << 10)),
                ("/rules", &format!("[subtrees]\n{rules}")),
            ];
            let config = assemble(&Request { overrides, ..Request::without_file() }, &Files(&files)).unwrap();
            Vec::from_iter(config.refusals.iter().map(ToString::to_string))
        };
        assert_eq!(refusals(256), [""; 0]);
        assert!(refusals(128)[0].contains("over a quarter of this server's 128 MiB"));
    }

    fn config(mib: u64, settings: &[(&str, &str)]) -> Config {
        let set = |(key, value): &(&str, &str)| Setting::new(*key, *value, Place::CommandLine((*key).into()));
        let request = Request { overrides: settings.iter().map(set).collect(), ..Request::without_file() };
        assemble(&request, &Files(&[("/proc/meminfo", &format!("MemTotal: {} kB\n", mib * 1024))])).unwrap()
    }

    /// For clients, the tree and a segment, in MiB.
    fn shares(config: &Config) -> [u64; 3] {
        let clients = config.client.allowance.memory_bytes as u64;
        [clients, config.znode.tree_memory_bytes, config.journal.segment_bytes()].map(|bytes| bytes / MIB)
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_version_2() {
        let with = |own: &str, parent: &str, high: &str| {
            available(&Files(&[
                MACHINE,
                V2,
                ("/proc/self/cgroup", "0::/a.slice/b.service\n"),
                ("/sys/fs/cgroup/a.slice/b.service/memory.max", own),
                ("/sys/fs/cgroup/a.slice/b.service/memory.high", high),
                ("/sys/fs/cgroup/a.slice/memory.max", parent),
            ]))
        };
        assert_eq!(with("max\n", "max\n", "max\n"), Some(32 << 30));
        assert_eq!(with("700\n", "max\n", "max\n"), Some(700));
        assert_eq!(with("700\n", "600\n", "max\n"), Some(600));
        assert_eq!(with("700\n", "600\n", "500\n"), Some(500));
        let container = [MACHINE, V2, ("/proc/self/cgroup", "0::/\n"), ("/sys/fs/cgroup/memory.max", "900\n")];
        assert_eq!(available(&Files(&container)), Some(900));
        assert_eq!(available(&Files(&[])), None);
    }

    #[test]
    fn a_container_of_version_1_sees_its_own_group_at_the_top() {
        let with = |own: &str, stat: &str| {
            available(&Files(&[
                ("/proc/self/mountinfo", "40 36 0:36 /docker/c /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"),
                ("/proc/self/cgroup", "5:cpu,cpuacct:/other\n4:memory:/docker/c\n0::/\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", own),
                ("/sys/fs/cgroup/memory/memory.stat", stat),
            ]))
        };
        assert_eq!(with("800\n", "rss 5\n"), Some(800));
        assert_eq!(with("9223372036854771712\n", "rss 5\nhierarchical_memory_limit 300\n"), Some(300));
        assert_eq!(with("9223372036854771712\n", ""), None);
    }

    #[test]
    fn the_defaults_follow_the_memory_and_give_way_to_the_operator() {
        assert_eq!(shares(&config(64, &[])), [16, 16, 8]);
        assert_eq!(shares(&config(256, &[])), [64, 64, 16]);
        assert_eq!(defaults(256 * MIB, None, true)[1].value, "48");
        assert_eq!(shares(&config(32768, &[])), [8192, 11776, 64]);
        assert_eq!(shares(&config(1024, &[(CLIENTS_KEY, "64")])), [64, 352, 64]);
        assert_eq!(shares(&config(1024, &[(CLIENTS_KEY, "2048")])), [2048, 128, 64]);
        assert_eq!(shares(&config(256, &[("ringkeeper.treeMemoryMb", "0"), ("preAllocSize", "32768")])), [64, 0, 32]);
    }

    #[test]
    fn a_links_queue_follows_the_memory_and_holds_the_longest_write() {
        let mib = |memory: u64, record: usize| peer_output_bytes_max(Some(memory * MIB), record << 20) >> 20;
        assert_eq!([mib(64, 2), mib(256, 2), mib(1024, 2), mib(32768, 2), mib(256, 60)], [36, 64, 256, 256, 152]);
    }

    #[test]
    fn a_reload_follows_a_group_that_has_grown() {
        let reloaded = config(2048, &[]).reloaded(&config(4096, &[])).unwrap();
        assert_eq!((shares(&reloaded.config), reloaded.waiting.len()), ([1024, 1024, 64], 0));
    }
}

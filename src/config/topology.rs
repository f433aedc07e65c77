//! Reads the CPUs that this process may use, with their cores, NUMA nodes and quota, from /sys and the cgroup.
//! If those files are missing, each CPU counts as its own core on node 0.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use super::assemble::Outside;
use super::cgroup::{self, Version, text};
use super::cpuset::CpuSet;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cpu {
    pub number: usize,
    /// The lowest number among the hardware threads of its core.
    pub core: usize,
    pub node: usize,
    /// The scheduler moves no thread to it or from it (`isolcpus`).
    pub is_isolated: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Topology {
    /// Ascending.
    pub cpus: Vec<Cpu>,
    /// The control group's CPU time, in CPUs.
    pub quota: Option<f64>,
}

impl Topology {
    /// `mask`: the affinity mask of the process.
    pub fn read(mask: &[usize], outside: &dyn Outside) -> Topology {
        let list = |file: &str| listed(outside, &format!("/sys/devices/system/{file}"));
        let (isolated, nodes) = (list("cpu/isolated"), list("node/online"));
        let nodes =
            Vec::from_iter(nodes.as_slice().iter().map(|node| (*node, list(&format!("node/node{node}/cpulist")))));
        let describe = |&number: &usize| Cpu {
            number,
            core: *list(&format!("cpu/cpu{number}/topology/thread_siblings_list"))
                .as_slice()
                .first()
                .unwrap_or(&number),
            node: nodes.iter().find(|(_, cpus)| cpus.contains(number)).map_or(0, |(node, _)| *node),
            is_isolated: isolated.contains(number),
        };
        Topology {
            cpus: CpuSet::from_iter(mask.iter().copied()).as_slice().iter().map(describe).collect(),
            quota: quota_and_throttled_time(outside).0,
        }
    }

    /// The whole host's topology, if `mask` lacks only isolated CPUs, as a login shell's does. Otherwise `None`.
    pub fn of_host(mask: &[usize], outside: &dyn Outside) -> Option<Topology> {
        let [online, isolated] =
            ["online", "isolated"].map(|it| listed(outside, &format!("/sys/devices/system/cpu/{it}")));
        let has_all = online.as_slice().iter().all(|cpu| mask.contains(cpu) || isolated.contains(*cpu));
        has_all.then(|| Topology::read(&[mask, online.as_slice()].concat(), outside))
    }

    pub fn get(&self, number: usize) -> Option<Cpu> {
        self.cpus.iter().copied().find(|cpu| cpu.number == number)
    }

    pub fn select(&self, is_wanted: impl Fn(&Cpu) -> bool) -> CpuSet {
        self.cpus.iter().filter(|cpu| is_wanted(cpu)).map(|cpu| cpu.number).collect()
    }

    /// The quota rounded up to whole CPUs, if that is fewer than the available CPUs.
    pub fn rationed(&self) -> Option<usize> {
        self.quota.map(|cpus| cpus.ceil() as usize).filter(|cpus| *cpus < self.cpus.len())
    }

    /// The CPU for replication: an isolated CPU, or else a CPU of the largest NUMA node.
    pub(crate) fn best(&self) -> Option<Cpu> {
        let node_size = |cpu: &Cpu| self.cpus.iter().filter(|other| other.node == cpu.node).count();
        self.cpus.iter().copied().min_by_key(|cpu| (!cpu.is_isolated, Reverse(node_size(cpu))))
    }

    /// All CPUs in the order in which the server's event-loop threads take them: `first`, the rest of its NUMA node,
    /// then other nodes.
    /// Within a node, separate cores come before second hyperthreads, and the hyperthreads of `first` come last.
    pub(crate) fn order_from(&self, first: Cpu) -> Vec<usize> {
        let mut order = self.cpus.clone();
        order.sort_by_cached_key(|cpu| {
            let thread = self.cpus.iter().filter(|other| other.core == cpu.core && other.number < cpu.number).count();
            let distance = (cpu.node != first.node, cpu.node, cpu.is_isolated != first.is_isolated);
            (*cpu != first, distance, cpu.core == first.core, thread)
        });
        order.iter().map(|cpu| cpu.number).collect()
    }
}

/// Reads a kernel file that lists numbers, such as `0-3,8`. The result is empty if the file is missing or invalid.
pub fn listed(outside: &dyn Outside, file: &str) -> CpuSet {
    text(outside, file).parse().unwrap_or_else(|_| CpuSet::from_iter([]))
}

/// The tightest CPU quota among this process's control groups, in CPUs, and the longest time for which a quota has
/// stopped one of them.
pub fn quota_and_throttled_time(outside: &dyn Outside) -> (Option<f64>, Duration) {
    let groups = cgroup::folders("cpu", outside);
    let throttled = |(version, folder): &(Version, std::path::PathBuf)| {
        let statistics = text(outside, folder.join("cpu.stat"));
        let number = |name: &str| statistics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        match version {
            Version::Two => number("throttled_usec ").map(Duration::from_micros),
            Version::One => number("throttled_time ").map(Duration::from_nanos),
        }
    };
    let tightest = groups.iter().filter_map(|(version, folder)| quota(*version, folder, outside)).reduce(f64::min);
    (tightest, groups.iter().filter_map(throttled).max().unwrap_or_default())
}

fn quota(version: Version, folder: &Path, outside: &dyn Outside) -> Option<f64> {
    let quota_and_period = match version {
        Version::Two => text(outside, folder.join("cpu.max")),
        Version::One => {
            ["cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| text(outside, folder.join(file))).join(" ")
        }
    };
    // No quota is "max" or -1.
    let mut numbers = quota_and_period.split_whitespace().map(|number| number.parse::<u64>().ok().filter(|it| *it > 0));
    Some(numbers.next()?? as f64 / numbers.next()?? as f64)
}

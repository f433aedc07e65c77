//! The host changes that `tune` recommends. Each rule checks the current state, and skips a change that is already
//! made.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{Config, CpuSet};

use super::host::{Device, Host, IrqList};
use super::lasting;
use super::lines::{replication_cpu, shard_cpus};
use crate::huge_pages::THP_MODE_FILE;

const BACKLOG_MIN: u64 = 4096;
const DESCRIPTORS_MIN: u64 = 65_536;
const LOCKED_BYTES_MIN: u64 = 8 << 20;

pub(super) struct Change {
    pub why: &'static str,
    pub commands: Vec<String>,
}

#[derive(Default)]
struct Changes(Vec<Change>);

pub(super) fn changes(host: &Host, config: &Config, plan: Option<&ThreadPlan>) -> Vec<Change> {
    let mut all = Changes::default();
    all.directories(host, config);
    all.disk(host);
    if let Some(plan) = plan {
        all.cpus(host, plan);
        all.interrupts(host, plan);
    }
    all.memory(host, config);
    all.limits(host);
    all.0
}

impl Changes {
    fn add(&mut self, is_needed: bool, commands: Vec<String>, why: &'static str) {
        self.0.extend(is_needed.then_some(Change { why, commands }));
    }

    fn directories(&mut self, host: &Host, config: &Config) {
        if host.unit.get("ProtectSystem").is_none_or(|it| it != "strict") {
            return;
        }
        let list = |key| host.unit.get(key).and_then(|it| shlex::split(it)).unwrap_or_default();
        let mut writable =
            Vec::from_iter(list("ReadWritePaths").iter().map(|it| it.trim_start_matches(['-', '+']).into()));
        writable.extend(list("StateDirectory").iter().map(|it| Path::new("/var/lib").join(it)));
        // systemd follows symbolic links.
        let real = |dir: &PathBuf| dir.canonicalize().unwrap_or_else(|_| dir.clone());
        let is_writable = |dir: &PathBuf| writable.iter().any(|it| real(dir).starts_with(real(it)));
        for (name, dir) in [("data-dir", &config.journal.data_dir), ("data-log-dir", &config.journal.data_log_dir)] {
            let is_repeated = name == "data-log-dir" && *dir == config.journal.data_dir;
            let line = format!("ReadWritePaths={:?}", dir.to_string_lossy()).replace('%', "%%");
            let why =
                "The server cannot start, because its unit may not write to this directory. The directory must exist.";
            self.add(dir.is_absolute() && !is_writable(dir) && !is_repeated, lasting::drop_in(name, &[&line]), why);
        }
    }

    fn disk(&mut self, host: &Host) {
        let needs_rule = |name: &&String| {
            let queue = |file| host.root.text(&format!("/sys/block/{name}/queue/{file}"));
            // The kernel shows the active I/O scheduler in brackets.
            queue("scheduler").contains('[') && !queue("scheduler").contains("[none]") && queue("rotational") == "0"
        };
        let pattern = |name: &String| {
            let family = ["nvme", "sd", "vd", "xvd", "mmcblk"].into_iter().find(|it| name.starts_with(it));
            family.map_or_else(|| name.clone(), |family| format!("{family}*"))
        };
        let patterns = BTreeSet::from_iter(host.disk.iter().flat_map(|it| &it.names).filter(needs_rule).map(pattern));
        let why = "A scheduler only delays the fsyncs of a disk that does not rotate. Its name can change, so the rule covers all such disks.";
        self.add(!patterns.is_empty(), lasting::no_scheduler(&Vec::from_iter(patterns)), why);
    }

    fn cpus(&mut self, host: &Host, plan: &ThreadPlan) {
        // `helpers` holds the CPUs of the journal and background threads. It is `None` if threads are not pinned.
        let Some(helpers) = &plan.helpers else { return };
        // Requests wait for the executors and for the journal writer, so their CPUs must be fast.
        let executors = plan.executors.cores.iter().filter_map(|core| core.cpu);
        let critical_cpus = CpuSet::from_iter(executors.chain(helpers.journal.as_slice().iter().copied()));
        let all = CpuSet::from_iter([critical_cpus.as_slice(), helpers.background.as_slice()].concat());
        let why = "The server starts only if its CPU affinity includes the CPUs of its settings. Without systemd, use taskset.";
        let is_lacking = all.as_slice().iter().any(|cpu| !host.affinity.contains(*cpu));
        self.add(is_lacking, lasting::drop_in("affinity", &[&format!("CPUAffinity={all}")]), why);
        // Include CPUs that already use `performance`, because this script replaces that of an earlier report.
        let governed = Vec::from_iter(critical_cpus.as_slice().iter().filter(|cpu| !host.governor(**cpu).is_empty()));
        let script = format!(
            "for n in {}; do echo performance >/sys/devices/system/cpu/cpu$n/cpufreq/scaling_governor; done",
            Vec::from_iter(governed.iter().map(ToString::to_string)).join(" ")
        );
        let why = "A power-saving governor raises the CPU frequency too late for short requests.";
        let saves_power = governed.iter().any(|cpu| host.governor(**cpu) != "performance");
        self.add(saves_power, lasting::at_boot("governor", &[script]), why);
    }

    /// Recommends moving interrupts off the replication CPU. Skipped if a shard shares that CPU. Turning off irqbalance
    /// is listed first, because it would undo the other changes.
    fn interrupts(&mut self, host: &Host, plan: &ThreadPlan) {
        let Some((replication, helpers)) = replication_cpu(plan).zip(plan.helpers.as_ref()) else { return };
        let shards = shard_cpus(plan);
        if shards.contains(replication) {
            return;
        }
        let is_irqbalance = |pid: &String| host.root.text(&format!("/proc/{pid}/comm")) == "irqbalance";
        let why = "irqbalance moves interrupts onto any CPU, including the replication CPU.";
        let disable = vec!["systemctl disable --now irqbalance".to_owned()];
        self.add(host.root.names("/proc").iter().any(is_irqbalance), disable, why);
        let why = "Packets should arrive on the shards' CPUs, and not interrupt replication.";
        self.steer("network-interrupts", host.nic.as_ref(), &shards, why);
        // The kernel assigns the interrupts of a multi-queue disk itself, and they cannot be moved.
        let disk = host.disk.as_ref().filter(|disk| disk.interrupts.len() == 1);
        let why = "Disk interrupts should arrive on the CPUs where the journal thread waits for them.";
        self.steer("disk-interrupts", disk, &helpers.journal, why);
    }

    fn steer(&mut self, name: &str, device: Option<&Device>, wanted: &CpuSet, why: &'static str) {
        let Some(device) = device else { return };
        // The numbers of the interrupts can change at a boot, so the script looks them up.
        let script = |list: &IrqList| match list {
            IrqList::Folder(folder) => {
                format!("for n in $(ls {folder}); do echo {wanted} >/proc/irq/$n/smp_affinity_list; done")
            }
            IrqList::Handler(name) => {
                format!("for it in /proc/irq/*/{name}; do echo {wanted} >$it/../smp_affinity_list; done")
            }
        };
        let strays = device.interrupts.iter().any(|(_, cpus)| cpus.as_slice().iter().any(|cpu| !wanted.contains(*cpu)));
        self.add(strays, lasting::at_boot(name, &Vec::from_iter(device.irq_lists.iter().map(script))), why);
    }

    fn memory(&mut self, Host { root, unit, .. }: &Host, config: &Config) {
        let (mode, madvise) = (root.text(THP_MODE_FILE), lasting::sysfs_value("huge-pages", THP_MODE_FILE, "madvise"));
        let why = "A request may wait while the kernel assembles a huge page.";
        self.add(mode.contains("[always]"), madvise.clone(), why);
        let why = "ringkeeper.hugePages has no effect while the kernel has huge pages turned off.";
        self.add(config.cores.has_huge_pages && mode.contains("[never]"), madvise, why);
        let is_balanced = !["", "0"].contains(&&*root.text("/proc/sys/kernel/numa_balancing"));
        let why = "NUMA balancing causes page faults, and a server on one node has no page to move.";
        self.add(is_balanced, lasting::sysctl("kernel.numa_balancing", 0), why);
        let may_swap =
            root.text("/proc/swaps").lines().count() > 1 && unit.get("MemorySwapMax").is_none_or(|it| it != "0");
        let why = "Sessions may expire while the server waits for a page that was swapped out. Restart the server afterwards.";
        self.add(may_swap, lasting::drop_in("swap", &["MemorySwapMax=0"]), why);
    }

    fn limits(&mut self, host: &Host) {
        let is_below = |value: Option<u64>, minimum| value.is_some_and(|value| value < minimum);
        let backlog = host.root.text("/proc/sys/net/core/somaxconn").parse().ok();
        let why = "After a failure all clients connect at once, and the accept queue is too short for them.";
        self.add(is_below(backlog, BACKLOG_MIN), lasting::sysctl("net.core.somaxconn", BACKLOG_MIN), why);
        // Each limit is `[soft, hard]`. For descriptors the hard limit counts, because a server raises its soft limit.
        let ([_, descriptors], [locked, _]) = (host.limit("Max open files"), host.limit("Max locked memory"));
        // Without a unit, this command's own limits are the best guess.
        let limit = |key, own| host.unit.get(key).map_or(own, |value| value.parse().ok());
        let why = "Each connection takes a descriptor, and the limit is low. Restart the server afterwards.";
        let raise = lasting::drop_in("descriptors", &["LimitNOFILE=1048576"]);
        self.add(is_below(limit("LimitNOFILE", descriptors), DESCRIPTORS_MIN), raise, why);
        let why = "io_uring needs locked memory, and the limit is low. Restart the server afterwards.";
        let raise = lasting::drop_in("locked-memory", &["LimitMEMLOCK=infinity"]);
        self.add(is_below(limit("LimitMEMLOCKSoft", locked), LOCKED_BYTES_MIN), raise, why);
    }
}

//! Reads the CPUs, network card and disk of this host from /sys and /proc, for `tune`. A missing file reads as empty.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringkeeper_config::thread_plan::named_cpus;
use ringkeeper_config::topology::{Topology, listed};
use ringkeeper_config::{Config, CpuSet, Outside};

/// The directory that contains `sys` and `proc`. It is `/`, except in tests.
pub(super) struct Root(pub PathBuf);

impl Root {
    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        self.0.join(file.as_ref().strip_prefix("/").unwrap_or(file.as_ref()))
    }

    pub(super) fn text(&self, file: &str) -> String {
        text(&self.path(file))
    }

    pub(super) fn names(&self, folder: &str) -> Vec<String> {
        names(&self.path(folder))
    }
}

impl Outside for Root {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(self.path(path))
    }

    fn resolve(&self, _: &str) -> Option<IpAddr> {
        None
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

fn text(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default().trim().to_owned()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    BTreeSet::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok())).into_iter().collect()
}

/// The sysfs directories of the physical devices that underlie the device at `link`.
fn physical_devices(link: &Path) -> BTreeSet<PathBuf> {
    let Ok(folder) = link.canonicalize() else { return BTreeSet::new() };
    let lower = names(&folder).into_iter().filter(|it| it.starts_with("lower_"));
    let slaves = names(&folder.join("slaves")).into_iter().map(|it| format!("slaves/{it}"));
    let underlying = lower.chain(slaves).chain(folder.join("partition").exists().then(|| "..".into()));
    let found = BTreeSet::from_iter(underlying.flat_map(|it| physical_devices(&folder.join(it))));
    if found.is_empty() { [folder].into() } else { found }
}

/// Where the kernel lists the interrupts of a device.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IrqList {
    /// This directory has a file for each number.
    Folder(String),
    /// The directory of each number in /proc/irq has an entry with this name.
    Handler(String),
}

/// A network card or a disk.
pub(super) struct Device {
    /// The kernel's name of each physical device.
    pub names: Vec<String>,
    /// The NUMA node.
    pub node: Option<usize>,
    /// Each interrupt number, with the CPUs that may handle it.
    pub interrupts: Vec<(usize, CpuSet)>,
    pub irq_lists: BTreeSet<IrqList>,
}

impl Device {
    /// Merges all physical devices under a partition, volume, bond or VLAN into one `Device`.
    fn read(root: &Root, link: &Path) -> Option<Device> {
        physical_devices(link).iter().filter_map(|folder| Device::read_one(root, folder)).reduce(|mut all, next| {
            all.names.extend(next.names);
            all.node = all.node.filter(|node| next.node == Some(*node));
            all.interrupts
                .extend(Vec::from_iter(next.interrupts.into_iter().filter(|it| !all.interrupts.contains(it))));
            all.irq_lists.extend(next.irq_lists);
            all
        })
    }

    fn read_one(root: &Root, folder: &Path) -> Option<Device> {
        let (mut numbers, mut irq_lists) = (BTreeSet::<usize>::new(), BTreeSet::new());
        if let Some(msi_irqs) = folder.ancestors().map(|it| it.join("msi_irqs")).find(|it| !names(it).is_empty()) {
            numbers.extend(names(&msi_irqs).iter().filter_map(|it| it.parse::<usize>().ok()));
            let inside_root = msi_irqs.strip_prefix(root.0.canonicalize().ok()?).ok()?;
            irq_lists.insert(IrqList::Folder(format!("/{}", inside_root.display())));
        } else {
            // A device that is not on PCI has no `msi_irqs`, so search /proc/irq for its name.
            for number in root.names("/proc/irq").iter().filter_map(|it| it.parse::<usize>().ok()) {
                let handlers = root.names(&format!("/proc/irq/{number}")).into_iter();
                for name in handlers.filter(|name| folder.iter().any(|part| part == name.as_str())) {
                    numbers.insert(number);
                    irq_lists.insert(IrqList::Handler(name));
                }
            }
        }
        let with_cpus = |number| (number, listed(root, &format!("/proc/irq/{number}/smp_affinity_list")));
        Some(Device {
            names: vec![folder.file_name()?.to_str()?.to_owned()],
            node: folder.ancestors().find_map(|it| text(&it.join("numa_node")).parse().ok()),
            interrupts: numbers.into_iter().map(with_cpus).filter(|(_, cpus)| !cpus.is_empty()).collect(),
            irq_lists,
        })
    }

    fn describe(&self) -> String {
        let node = self.node.map(|node| format!(" on node {node}")).unwrap_or_default();
        match CpuSet::from_iter(self.interrupts.iter().flat_map(|(_, cpus)| cpus.as_slice()).copied()) {
            cpus if cpus.is_empty() => format!("{}{node}, whose interrupts are not known", self.names.join(" + ")),
            cpus => format!("{}{node}, with interrupts on CPUs {cpus}", self.names.join(" + ")),
        }
    }
}

pub(super) struct Host {
    pub root: Root,
    /// The CPU affinity with which the server starts: that of its unit, or else of this process.
    pub affinity: CpuSet,
    /// The CPUs of `affinity`, plus the isolated CPUs that a server could be given.
    pub topology: Topology,
    /// Whether this process is restricted to a subset of the non-isolated CPUs.
    pub is_confined: bool,
    pub nic: Option<Device>,
    pub disk: Option<Device>,
    /// Whether the snapshots and the journal share a physical disk.
    pub snapshots_share_journal_disk: bool,
    pub zoo_cfg: Option<PathBuf>,
    /// The properties of the systemd unit that runs the server. Empty if there is none.
    pub unit: BTreeMap<String, String>,
}

impl Host {
    /// `disk` is the journal's device, as `MAJOR:MINOR`. Fails if `interface` does not exist.
    pub(super) fn read(root: Root, affinity: &[usize], disk: &str, interface: Option<&str>) -> Result<Host, String> {
        let interfaces = root.names("/sys/class/net");
        if let Some(name) = interface.filter(|name| !interfaces.iter().any(|it| it == name)) {
            return Err(format!("there is no interface {name:?}; this host has {}", interfaces.join(", ")));
        }
        let routes = root.text("/proc/net/route");
        // By default, use the interface of the default route: destination 0 in IPv4, or else prefix length 0 in IPv6.
        let is_default = |route: &&str| route.split_whitespace().nth(1) == Some("00000000");
        let interface = interface.or_else(|| routes.lines().find(is_default)?.split_whitespace().next());
        let routes6 = root.text("/proc/net/ipv6_route");
        let defaults6 = routes6.lines().filter(|route| route.split_whitespace().nth(1) == Some("00"));
        let interface =
            interface.or(defaults6.filter_map(|it| it.split_whitespace().last()).find(|name| *name != "lo"));
        let host_topology = Topology::of_host(affinity, &root);
        Ok(Host {
            affinity: affinity.iter().copied().collect(),
            zoo_cfg: None,
            unit: BTreeMap::new(),
            is_confined: host_topology.is_none(),
            topology: host_topology.unwrap_or_else(|| Topology::read(affinity, &root)),
            nic: interface.and_then(|name| Device::read(&root, &root.path(format!("/sys/class/net/{name}")))),
            disk: Device::read(&root, &root.path(format!("/sys/dev/block/{disk}"))),
            snapshots_share_journal_disk: false,
            root,
        })
    }

    /// Plans within the CPUs and the quota of the server's unit, in place of those of this process. A CPU beyond the
    /// unit's affinity counts only if a setting names it, or if it is isolated and the unit sets no affinity.
    pub(super) fn take_unit(&mut self, unit: BTreeMap<String, String>, config: &Config) {
        self.unit = unit;
        if self.unit.is_empty() {
            return;
        }
        let [online, isolated] =
            ["online", "isolated"].map(|it| listed(&self.root, &format!("/sys/devices/system/cpu/{it}")));
        let (affinity, cpuset) = (self.unit_cpus("CPUAffinity"), self.cpuset_of_unit());
        let allowed =
            || online.as_slice().iter().copied().filter(|cpu| cpuset.as_ref().is_none_or(|it| it.contains(*cpu)));
        let starts_on = |cpu: &usize| match &affinity {
            Some(affinity) => affinity.contains(*cpu),
            None => self.unit_cpus("AllowedCPUs").is_some() || !isolated.contains(*cpu),
        };
        let (named, at_start) = (named_cpus(config), CpuSet::from_iter(allowed().filter(starts_on)));
        if at_start.is_empty() {
            return;
        }
        let usable = allowed().filter(|cpu| affinity.is_none() || at_start.contains(*cpu) || named.contains(*cpu));
        let quota = self.unit.get("CPUQuotaPerSecUSec").and_then(|it| seconds_of_time_span(it));
        self.topology = Topology { quota, ..Topology::read(&Vec::from_iter(usable), &self.root) };
        (self.affinity, self.is_confined) = (at_start, false);
    }

    fn unit_cpus(&self, key: &str) -> Option<CpuSet> {
        self.unit.get(key)?.replace(' ', ",").parse::<CpuSet>().ok().filter(|cpus| !cpus.is_empty())
    }

    /// The CPUs beyond which no affinity reaches. Only a running unit shows the limit of its slice too.
    pub(super) fn cpuset_of_unit(&self) -> Option<CpuSet> {
        self.unit_cpus("EffectiveCPUs").or_else(|| self.unit_cpus("AllowedCPUs"))
    }

    /// Whether two block devices, each as `MAJOR:MINOR`, have a physical disk in common.
    pub(super) fn share_a_disk(&self, devices: [&str; 2]) -> bool {
        let [one, other] = devices.map(|it| physical_devices(&self.root.path(format!("/sys/dev/block/{it}"))));
        devices[0] == devices[1] || !one.is_disjoint(&other)
    }

    pub(super) fn governor(&self, cpu: usize) -> String {
        self.root.text(&format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor"))
    }

    /// A row of /proc/self/limits: the soft and the hard limit. `None` is unlimited, or unknown.
    pub(super) fn limit(&self, name: &str) -> [Option<u64>; 2] {
        let limits = self.root.text("/proc/self/limits");
        let row = limits.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        [0, 1].map(|column| row.split_whitespace().nth(column)?.parse().ok())
    }

    pub(super) fn facts(&self) -> Vec<String> {
        let Topology { cpus, quota } = &self.topology;
        let describe = |node| {
            let cores = BTreeSet::from_iter(cpus.iter().filter(|cpu| cpu.node == node).map(|cpu| cpu.core)).len();
            format!("node {node}: CPUs {}; cores: {cores}", self.topology.select(|cpu| cpu.node == node))
        };
        let mut facts = vec![format!("Linux {}", self.root.text("/proc/sys/kernel/osrelease"))];
        facts.extend(BTreeSet::from_iter(cpus.iter().map(|cpu| cpu.node)).into_iter().map(describe));
        let isolated = self.topology.select(|cpu| cpu.is_isolated);
        facts.extend((!isolated.is_empty()).then(|| format!("isolated CPUs: {isolated}")));
        facts.extend(quota.map(|cpus| format!("CPU quota: {cpus:.2}")));
        let governors = BTreeSet::from_iter(cpus.iter().map(|cpu| self.governor(cpu.number)));
        facts.extend(governors.iter().filter(|it| !it.is_empty()).map(|it| format!("governor: {it}")));
        for (kind, device) in [("network card", &self.nic), ("the journal's disk", &self.disk)] {
            facts.push(format!("{kind}: {}", device.as_ref().map_or("not known".into(), Device::describe)));
        }
        facts
    }
}

/// Reads a time span of systemd, such as `1s 500ms` or `2.500000s`. `None` for `infinity`.
fn seconds_of_time_span(text: &str) -> Option<f64> {
    let part = |part: &str| {
        let (number, unit) = part.split_at(part.find(char::is_alphabetic)?);
        let (_, factor) =
            [("us", 1e-6), ("ms", 1e-3), ("s", 1.0), ("min", 60.0)].into_iter().find(|it| it.0 == unit)?;
        Some(number.parse::<f64>().ok()? * factor)
    };
    text.split(' ').map(part).sum()
}

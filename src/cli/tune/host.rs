//! What /sys and /proc tell of a host. A file that is missing tells nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringkeeper_config::topology::{Topology, listed};
use ringkeeper_config::{CpuSet, Outside};

/// The folder that has `sys` and `proc`.
pub struct Root(pub PathBuf);

impl Root {
    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        self.0.join(file.as_ref().strip_prefix("/").unwrap_or(file.as_ref()))
    }

    pub fn text(&self, file: &str) -> String {
        text(&self.path(file))
    }

    pub fn names(&self, folder: &str) -> Vec<String> {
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

/// A network card or a disk.
pub struct Device {
    pub name: String,
    pub node: Option<usize>,
    /// Each with the CPUs that it may come to.
    pub interrupts: Vec<(usize, CpuSet)>,
}

impl Device {
    /// A partition, a volume, a bond or a VLAN stands for the first device that carries it.
    fn read(root: &Root, link: &Path) -> Option<Device> {
        let folder = link.canonicalize().ok()?;
        let lower = names(&folder).into_iter().filter(|it| it.starts_with("lower_"));
        let slaves = names(&folder.join("slaves")).into_iter().map(|it| format!("slaves/{it}"));
        if let Some(carrier) = lower.chain(slaves).chain(folder.join("partition").exists().then(|| "..".into())).next()
        {
            return Device::read(root, &folder.join(carrier));
        }
        let signalled = folder.ancestors().map(|it| names(&it.join("msi_irqs"))).find(|all| !all.is_empty());
        // Without PCI only the device's name leads to its interrupts.
        let named = || {
            let is_own = |name: &String| folder.iter().any(|part| part == name.as_str());
            let all = root.names("/proc/irq").into_iter();
            all.filter(|number| root.names(&format!("/proc/irq/{number}")).iter().any(is_own)).collect()
        };
        let numbers = BTreeSet::from_iter(signalled.unwrap_or_else(named).iter().filter_map(|it| it.parse().ok()));
        let with_cpus = |number| (number, listed(root, &format!("/proc/irq/{number}/smp_affinity_list")));
        Some(Device {
            name: folder.file_name()?.to_str()?.to_owned(),
            node: folder.ancestors().find_map(|it| text(&it.join("numa_node")).parse().ok()),
            interrupts: numbers.into_iter().map(with_cpus).filter(|(_, cpus)| !cpus.is_empty()).collect(),
        })
    }

    fn describe(&self) -> String {
        let node = self.node.map(|node| format!(" on node {node}")).unwrap_or_default();
        match CpuSet::from_iter(self.interrupts.iter().flat_map(|(_, cpus)| cpus.as_slice()).copied()) {
            cpus if cpus.is_empty() => format!("{}{node}, whose interrupts are not known", self.name),
            cpus => format!("{}{node}, with interrupts on CPUs {cpus}", self.name),
        }
    }
}

pub struct Host {
    pub root: Root,
    /// The CPUs that this process has.
    pub mask: CpuSet,
    /// The same, with the isolated CPUs that a server could be given.
    pub topology: Topology,
    pub card: Option<Device>,
    pub disk: Option<Device>,
    /// Snapshots lie on the journal's file system.
    pub has_one_disk: bool,
}

impl Host {
    /// `disk`: the journal's, as `MAJOR:MINOR`. Errors: there is no such interface.
    pub fn read(root: Root, mask: &[usize], disk: &str, interface: Option<&str>) -> Result<Host, String> {
        let interfaces = root.names("/sys/class/net");
        if let Some(name) = interface.filter(|name| !interfaces.iter().any(|it| it == name)) {
            return Err(format!("there is no interface {name:?}; this host has {}", interfaces.join(", ")));
        }
        let routes = root.text("/proc/net/route");
        let is_default = |route: &&str| route.split_whitespace().nth(1) == Some("00000000");
        let interface = interface.or_else(|| routes.lines().find(is_default)?.split_whitespace().next());
        // No process gets isolated CPUs by itself. One that lacks further CPUs has been confined on purpose.
        let [online, isolated] =
            ["online", "isolated"].map(|it| listed(&root, &format!("/sys/devices/system/cpu/{it}")));
        let has_all = online.as_slice().iter().all(|cpu| mask.contains(cpu) || isolated.contains(*cpu));
        Ok(Host {
            mask: mask.iter().copied().collect(),
            topology: Topology::read(&[mask, if has_all { online.as_slice() } else { &[] }].concat(), &root),
            card: interface.and_then(|name| Device::read(&root, &root.path(format!("/sys/class/net/{name}")))),
            disk: Device::read(&root, &root.path(format!("/sys/dev/block/{disk}"))),
            has_one_disk: false,
            root,
        })
    }

    pub fn governor(&self, cpu: usize) -> String {
        self.root.text(&format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor"))
    }

    /// A row of /proc/self/limits: the soft and the hard limit. `None` is unlimited, or unknown.
    pub fn limit(&self, name: &str) -> [Option<u64>; 2] {
        let limits = self.root.text("/proc/self/limits");
        let row = limits.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        [0, 1].map(|column| row.split_whitespace().nth(column)?.parse().ok())
    }

    pub fn facts(&self) -> Vec<String> {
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
        for (kind, device) in [("network card", &self.card), ("the journal's disk", &self.disk)] {
            facts.push(format!("{kind}: {}", device.as_ref().map_or("not known".into(), Device::describe)));
        }
        facts
    }
}

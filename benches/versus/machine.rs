//! Inspects the benchmark host: checks for required programs, describes the hardware, and reads CPU use from /proc.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::options::Options;

/// Checks for the programs that start a server.
pub(crate) fn require() -> Result<(), String> {
    match is_in_path("taskset") && is_in_path("setpriv") {
        true => Ok(()),
        false => Err("taskset or setpriv is missing; install both with `apt-get install util-linux`".into()),
    }
}

pub(crate) fn is_in_path(tool: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(tool).is_file()))
}

/// File system type and device of the mount that holds `path`.
fn file_system(path: &Path) -> Result<(String, String), String> {
    let path = path.canonicalize().map_err(|e| format!("{}: {e}", path.display()))?;
    let mounts = fs::read_to_string("/proc/mounts").map_err(|e| format!("/proc/mounts: {e}"))?;
    mounts
        .lines()
        .filter_map(|line| {
            let mut fields = line.split(' ');
            let (device, at, kind) = (fields.next()?, fields.next()?, fields.next()?);
            path.starts_with(at).then(|| (at.len(), kind.to_string(), device.to_string()))
        })
        // The longest mount point wins. If several are equal, the last mount hides the others.
        .max_by_key(|(length, ..)| *length)
        .map(|(_, kind, device)| (kind, device))
        .ok_or("no mount holds the data directory".into())
}

/// Rejects tmpfs and ramfs. A sync costs nothing there, so the results would not apply to durable writes.
pub(crate) fn refuse_memory_file_system(dir: &Path) -> Result<(), String> {
    match file_system(dir)?.0.as_str() {
        kind @ ("tmpfs" | "ramfs") => {
            Err(format!("{} is on {kind}, where a sync costs nothing; choose a disk with --dir", dir.display()))
        }
        _ => Ok(()),
    }
}

/// Describes the CPU, memory, kernel and file system.
pub(crate) fn hardware(options: &Options) -> Result<String, String> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cpu_info = read("/proc/cpuinfo");
    let model = cpu_info
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": ").map(|(_, model)| model.to_string()))
        .unwrap_or("unknown processor".into());
    let cpus = cpu_info.lines().filter(|line| line.starts_with("processor")).count();
    let memory_kib = read("/proc/meminfo")
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok())
        .unwrap_or_default();
    let virtual_machine = if cpu_info.contains(" hypervisor") { ", virtual machine" } else { "" };
    let (fs_kind, device) = file_system(&options.dir)?;
    Ok(format!(
        "{model}, {cpus} CPUs{virtual_machine}, {:.1} GB memory, Linux {}, data on {fs_kind} ({device})",
        memory_kib as f64 * 1024.0 / 1e9,
        read("/proc/sys/kernel/osrelease").trim(),
    ))
}

pub(crate) fn java_version() -> String {
    let output = Command::new("java").arg("-version").output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stderr).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or("unknown Java").replace('"', "")
}

/// Processor time used so far, in ticks of a hundredth of a second.
pub(crate) struct Usage {
    /// User, nice and system time of the whole machine. Interrupts are left out: those of the network
    /// belong to the traffic that is measured.
    busy: u64,
    /// Time the hypervisor gave to others.
    stolen: u64,
    /// Time that belongs to the benchmark: the servers, this process, its exited children (the load generator), and
    /// kernel threads.
    ours: u64,
}

impl Usage {
    pub(crate) fn take(servers: &[u32]) -> Result<Usage, String> {
        let stat = fs::read_to_string("/proc/stat").map_err(|e| format!("/proc/stat: {e}"))?;
        let all: Vec<u64> = stat.lines().next().map(numbers).unwrap_or_default();
        // cpu user nice system idle iowait irq softirq steal
        let [user, nice, system, _, _, _, _, stolen, ..] = all[..] else { return Err("/proc/stat: too short".into()) };
        let (own, children) = times(std::process::id()).ok_or("no times of this process")?;
        let served: Option<u64> = servers.iter().map(|pid| times(*pid).map(|(own, _)| own)).sum();
        let served = served.ok_or("no times of a server: it has ended")?;
        Ok(Usage { busy: user + nice + system, stolen, ours: own + children + served + kernel_threads() })
    }

    /// CPU seconds that unrelated processes and the hypervisor have used since `before`.
    pub(crate) fn unexplained_since(&self, before: &Usage) -> f64 {
        let others = (self.busy - before.busy).saturating_sub(self.ours.saturating_sub(before.ours));
        (others + self.stolen - before.stolen) as f64 / 100.0
    }
}

/// CPU seconds used by those threads of `pids` whose name contains `part`.
pub(crate) fn thread_seconds(pids: &[u32], part: &str) -> f64 {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten());
    let ticks = threads.filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (_, fields) = text.rsplit_once(')').filter(|(name, _)| name.contains(part))?;
        let times = fields.split_ascii_whitespace().skip(11).take(2);
        Some(times.filter_map(|field| field.parse::<u64>().ok()).sum::<u64>())
    });
    ticks.sum::<u64>() as f64 / 100.0
}

/// Processor seconds that these processes have used.
pub(crate) fn process_seconds(pids: &[u32]) -> f64 {
    pids.iter().filter_map(|pid| times(*pid)).map(|(own, _)| own).sum::<u64>() as f64 / 100.0
}

fn numbers(line: &str) -> Vec<u64> {
    line.split_ascii_whitespace().filter_map(|field| field.parse().ok()).collect()
}

/// The fields of /proc/PID/stat after the command's name: the state is number 0, the parent number 1.
fn stat_fields(pid: u32) -> Option<Vec<i64>> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    Some(fields.split_ascii_whitespace().map(|field| field.parse().unwrap_or(0)).collect())
}

/// Ticks of a process itself, and of its children that have ended and were waited for.
fn times(pid: u32) -> Option<(u64, u64)> {
    let fields = stat_fields(pid)?;
    let at = |place: usize| fields.get(place).map_or(0, |value| *value as u64);
    Some((at(11) + at(12), at(13) + at(14)))
}

/// Ticks of the kernel's threads (children of pid 2). They count as part of the benchmark, because they write the
/// servers' data to disk.
fn kernel_threads() -> u64 {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
        .filter_map(|pid| stat_fields(pid).filter(|fields| fields.get(1) == Some(&2)))
        .map(|fields| (fields.get(11).unwrap_or(&0) + fields.get(12).unwrap_or(&0)) as u64)
        .sum()
}

//! Finds the CPUs that other programs keep busy, from the kernel's counters in /proc.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use ringkeeper_config::CpuSet;

const WATCH_TIME: Duration = Duration::from_millis(300);
/// A CPU is busy if other programs use this fraction of its time.
const BUSY_SHARE: f64 = 0.25;

/// Blocks for [`WATCH_TIME`]. The result is empty without /proc.
pub(super) fn busy_with_other_programs() -> CpuSet {
    let (cpus_before, threads_before) = (cpu_ticks(), own_thread_ticks());
    std::thread::sleep(WATCH_TIME);
    let (cpus, threads) = (cpu_ticks(), own_thread_ticks());
    let own_ticks_on = |cpu: usize| -> u64 {
        let here = threads.iter().filter(|(_, (last_cpu, _))| *last_cpu == cpu);
        here.filter_map(|(id, (_, ticks))| ticks.checked_sub(threads_before.get(id)?.1)).sum()
    };
    let is_busy = |cpu: &usize| {
        let Some(([used_before, all_before], [used, all])) = cpus_before.get(cpu).zip(cpus.get(cpu)) else {
            return false;
        };
        let by_others = used.saturating_sub(*used_before).saturating_sub(own_ticks_on(*cpu));
        by_others as f64 > BUSY_SHARE * all.saturating_sub(*all_before).max(1) as f64
    };
    cpus.keys().copied().filter(is_busy).collect()
}

/// For each CPU: the clock ticks in which it has run programs, and all its ticks.
fn cpu_ticks() -> BTreeMap<usize, [u64; 2]> {
    let parse = |line: &str| {
        let (cpu, fields) = line.strip_prefix("cpu")?.split_once(' ')?;
        // The first eight fields cover all time. They begin with user, nice and system.
        let ticks = Vec::from_iter(fields.split(' ').take(8).filter_map(|it| it.parse::<u64>().ok()));
        Some((cpu.parse().ok()?, [ticks.get(..3)?.iter().sum(), ticks.iter().sum()]))
    };
    fs::read_to_string("/proc/stat").unwrap_or_default().lines().filter_map(parse).collect()
}

/// For each thread of this process: the CPU on which it ran last, and its clock ticks.
fn own_thread_ticks() -> BTreeMap<std::ffi::OsString, (usize, u64)> {
    let read = |task: fs::DirEntry| {
        let stat = fs::read_to_string(task.path().join("stat")).ok()?;
        // The fields are numbered as in proc(5). The name, field 2, may contain spaces.
        let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' '));
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some((task.file_name(), (field(39)? as usize, field(14)? + field(15)?)))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

//! The zoo.cfg settings that `tune` recommends: those that change the effective thread placement.
//!
//! Unlike a server's default placement, the recommendation considers the NUMA node of the network card and the disk. It
//! also uses isolated CPUs outside the current affinity. A setting that the operator has chosen stays if it works.

use ringkeeper_config::thread_plan::{BACKGROUND_KEY, JOURNAL_KEY, ThreadPlan, named_cpus, names_cpus};
use ringkeeper_config::{Config, ConfigError, CpuSet};

use super::host::Host;

/// How long an idle executor should busy-poll, in microseconds: about as long as it takes to wake a sleeping core.
pub(super) const SPIN_US: u32 = 50;
pub(super) const SPIN_KEY: &str = "ringkeeper.spinBeforeParkUs";

/// The keys and their reasons, in the order of [`Cpus`].
const CPU_KEYS: [(&str, &str); 4] = [
    ("ringkeeper.replicationCpu", "The replication thread orders every write."),
    (
        "ringkeeper.shardCpus",
        "Shards serve the clients. They prefer the replication thread's NUMA node, and separate cores over hyperthreads.",
    ),
    (JOURNAL_KEY, "Every write waits for the journal's thread, so it runs near replication."),
    (BACKGROUND_KEY, "Snapshots, HTTP and the log keep off the executors' CPUs if there are others."),
];

/// The CPUs of replication, the shards, the journal and the background threads.
type Cpus = [CpuSet; 4];

pub(super) struct Line {
    pub key: &'static str,
    pub value: String,
    pub why: &'static str,
}

pub(super) struct Advice {
    pub lines: Vec<Line>,
    pub remarks: Vec<String>,
    /// The placement once the lines are appended. `None` if a server could not start here with it.
    pub plan: Option<ThreadPlan>,
}

pub(super) fn advise(host: &Host, config: &Config) -> Result<Advice, ConfigError> {
    let (best, present) = (best_plan(host, config)?, ThreadPlan::new(&host.topology, config));
    // A process that is confined to non-isolated CPUs may get others at its next start, so recommend no CPU numbers.
    let is_lent = host.is_confined && !host.topology.cpus.iter().any(|cpu| cpu.is_isolated);
    let (wanted, present_cpus) = (cpus_of(&best).filter(|_| !is_lent), present.as_ref().ok().and_then(cpus_of));
    let is_chosen = present.is_ok() && (names_cpus(config) || !config.cores.pin);
    let mut advice = Advice { lines: Vec::new(), remarks: Vec::new(), plan: present.clone().ok() };
    if let Some(shards) = config.cores.shards.filter(|shards| *shards > host.topology.cpus.len()) {
        let cpus = host.topology.cpus.len();
        advice.remarks.push(format!(
            "{shards} shards take turns on {cpus} CPUs. Remove ringkeeper.shards, or lower it to {cpus}."
        ));
    }
    if let Err(error) = &present {
        let is_beyond = |cpuset: &CpuSet| named_cpus(config).as_slice().iter().any(|cpu| !cpuset.contains(*cpu));
        advice.remarks.push(match host.cpuset_of_unit().filter(is_beyond) {
            Some(cpuset) => format!(
                "zoo.cfg names a CPU outside {cpuset}, the cpuset of the server's unit. Only AllowedCPUs= can widen that."
            ),
            None => format!("The thread placement in zoo.cfg does not fit the server's CPUs: {error}"),
        });
    }
    match wanted {
        None if is_lent => advice.remarks.push(
            "This process has only some of the host's CPUs, and they may change at the next start. So no CPU numbers are set."
                .into(),
        ),
        None => advice.remarks.push(
            "Under a CPU quota the CPUs are shared with others. A cpuset allows pinning, and is never throttled.".into(),
        ),
        Some(wanted) if Some(&wanted) == present_cpus.as_ref() => {}
        Some([replication, shards, journal, background]) if is_chosen => advice.remarks.extend([
            "zoo.cfg chooses its own thread placement, which is kept.".into(),
            format!(
                "Without it, the advice would be CPUs {replication} for replication, {shards} for the shards, {journal} \
                 for the journal and {background} for the rest."
            ),
        ]),
        Some(wanted) => {
            (advice.lines, advice.plan) = (cpu_lines(host, config, &wanted, present_cpus.as_ref()), Some(best));
        }
    }
    if !config.is_set(SPIN_KEY) && advice.plan.as_ref().is_some_and(|plan| may_spin(host, plan)) {
        let why = "The executors' CPUs are isolated, so spinning before a sleep delays no other thread.";
        advice.lines.push(Line { key: SPIN_KEY, value: SPIN_US.to_string(), why });
    }
    Ok(advice)
}

/// Places the threads. Only the number of shards is taken from `config`, because that depends on the load, not on the
/// host.
fn best_plan(host: &Host, config: &Config) -> Result<ThreadPlan, ConfigError> {
    let (mut topology, mut wanted) = (host.topology.clone(), Config::default_for_dev());
    let listed_shards = config.cores.shard_cpus.as_ref().map(CpuSet::len);
    wanted.cores.shards = config.cores.shards.or(listed_shards.filter(|shards| *shards < topology.cpus.len()));
    let node = [&host.nic, &host.disk].into_iter().flatten().find_map(|device| device.node);
    let node_cpus = topology.select(|cpu| Some(cpu.node) == node);
    // Use only the devices' NUMA node if it has a CPU for each shard and one for replication.
    // Do not restrict the choice if the host has isolated CPUs or a CPU quota (`rationed`).
    if node_cpus.len() > wanted.cores.shards.unwrap_or(0)
        && !topology.cpus.iter().any(|cpu| cpu.is_isolated)
        && topology.rationed().is_none()
    {
        topology.cpus.retain(|cpu| node_cpus.contains(cpu.number));
    }
    ThreadPlan::on_all(&topology, &wanted)
}

/// The lines that turn the `present` placement into the `wanted` one.
fn cpu_lines(host: &Host, config: &Config, wanted: &Cpus, present: Option<&Cpus>) -> Vec<Line> {
    // The default of each key depends on the others. So a value that stays the same may still need a line.
    let mut needed = [true; 4];
    for at in (0..needed.len()).rev().filter(|at| present.is_none_or(|it| it[*at] == wanted[*at])) {
        needed[at] = false;
        let plan = ThreadPlan::new(&host.topology, &with_cpus(config, wanted, needed));
        needed[at] = plan.ok().and_then(|plan| cpus_of(&plan)).as_ref() != Some(wanted);
    }
    let line = |at: usize| Line { key: CPU_KEYS[at].0, value: wanted[at].to_string(), why: CPU_KEYS[at].1 };
    let why = "A setting may name CPUs only if the threads are pinned.";
    let pin = (!config.cores.pin).then(|| Line { key: "ringkeeper.pin", value: true.to_string(), why });
    pin.into_iter().chain((0..needed.len()).filter(|at| needed[*at]).map(line)).collect()
}

fn with_cpus(config: &Config, cpus: &Cpus, is_set: [bool; 4]) -> Config {
    let (mut config, set) = (config.clone(), |at: usize| is_set[at].then(|| cpus[at].clone()));
    config.cores.pin = true;
    config.cores.replication_cpu = set(0).map(|it| it.as_slice()[0]).or(config.cores.replication_cpu);
    config.cores.shard_cpus = set(1).or(config.cores.shard_cpus);
    config.cores.journal_cpus = set(2).or(config.cores.journal_cpus);
    config.cores.background_cpus = set(3).or(config.cores.background_cpus);
    config
}

/// `None` if the threads are not pinned.
fn cpus_of(plan: &ThreadPlan) -> Option<Cpus> {
    let (replication, helpers) = (CpuSet::from_iter([replication_cpu(plan)?]), plan.helpers.clone()?);
    Some([replication, shard_cpus(plan), helpers.journal, helpers.background])
}

fn may_spin(host: &Host, plan: &ThreadPlan) -> bool {
    let Some([replication, shards, journal, _]) = cpus_of(plan) else { return false };
    let is_isolated = |cpu: &usize| host.topology.get(*cpu).is_some_and(|it| it.is_isolated);
    host.topology.quota.is_none()
        && replication.as_slice().iter().all(|cpu| is_isolated(cpu) && !journal.contains(*cpu))
        && shards.as_slice().iter().all(is_isolated)
}

pub(super) fn shard_cpus(plan: &ThreadPlan) -> CpuSet {
    plan.executors.cores.iter().filter_map(|core| core.shard.and(core.cpu)).collect()
}

pub(super) fn replication_cpu(plan: &ThreadPlan) -> Option<usize> {
    plan.executors.cores[plan.executors.replica_index()].cpu
}

//! Assigns every thread of a server to CPUs, as a pure function of the topology and the settings.
//! Besides the executors there are the *helpers*: the journal writer and the background threads.

use super::Config;
use super::cpuset::CpuSet;
use super::error::ConfigError;
use super::model::CoresConfig;
use super::placement::{Placement, allow_spinning, check_cpus, contradiction, in_order, outside};
use super::topology::{Cpu, Topology};

/// Each shard has an index of the tree and applies every write, so the default stays low even on a large host.
pub const DEFAULT_SHARDS_MAX: usize = 4;

pub const JOURNAL_KEY: &str = "ringkeeper.journalCpus";
pub const BACKGROUND_KEY: &str = "ringkeeper.backgroundCpus";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ThreadPlan {
    pub executors: Placement,
    /// `None`: the kernel places all threads.
    pub helpers: Option<HelperCpus>,
}

/// The CPUs of the threads that are not executors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HelperCpus {
    pub journal: CpuSet,
    pub background: CpuSet,
}

impl ThreadPlan {
    /// Fails if the CPU settings contradict each other, or name a CPU that this process may not use.
    pub fn new(topology: &Topology, config: &Config) -> Result<ThreadPlan, ConfigError> {
        ThreadPlan::on_all(&usable(topology, config), config)
    }

    /// Like [`ThreadPlan::new`], but prefers isolated CPUs even if no setting names them.
    pub fn on_all(topology: &Topology, config: &Config) -> Result<ThreadPlan, ConfigError> {
        let mask = topology.select(|_| true);
        check_cpus(mask.as_slice(), &config.cores)?;
        check_helper_cpus(&mask, config)?;
        let executors = executors(topology, config)?;
        Ok(ThreadPlan { helpers: HelperCpus::beside(&executors, topology, config), executors })
    }
}

/// Isolated CPUs may be reserved for another program. They count only if a setting names them, or there are no others.
pub fn usable(topology: &Topology, config: &Config) -> Topology {
    let named = named_cpus(config);
    let mut usable = topology.clone();
    if topology.cpus.iter().any(|cpu| !cpu.is_isolated) {
        usable.cpus.retain(|cpu| !cpu.is_isolated || named.contains(cpu.number));
    }
    usable
}

/// The CPUs that any setting names.
pub fn named_cpus(config: &Config) -> CpuSet {
    let sets = named_for_helpers(config).into_iter().chain([config.cores.shard_cpus.as_ref()]).flatten();
    sets.flat_map(CpuSet::as_slice).copied().chain(config.cores.replication_cpu).collect()
}

pub fn names_cpus(config: &Config) -> bool {
    !named_cpus(config).is_empty()
}

fn named_for_helpers(config: &Config) -> [Option<&CpuSet>; 2] {
    [config.cores.journal_cpus.as_ref(), config.cores.background_cpus.as_ref()]
}

fn check_helper_cpus(mask: &CpuSet, config: &Config) -> Result<(), ConfigError> {
    for (key, cpus) in [JOURNAL_KEY, BACKGROUND_KEY].into_iter().zip(named_for_helpers(config)) {
        let Some(cpus) = cpus else { continue };
        if !config.cores.pin {
            let problem = format!("ringkeeper.pin=false leaves the CPUs to the kernel, but {key} names some");
            return Err(contradiction(problem, "remove one or the other"));
        }
        if let Some(cpu) = cpus.as_slice().iter().find(|cpu| !mask.contains(**cpu)) {
            return Err(outside(key, *cpu, mask.as_slice()));
        }
    }
    Ok(())
}

/// The CPUs available to executors: all except those that the settings assign only to helpers. If that leaves none,
/// returns all CPUs.
pub(super) fn without_helpers(topology: &Topology, config: &Config) -> Topology {
    let (cores, helpers) = (&config.cores, named_for_helpers(config));
    let mut rest = topology.clone();
    rest.cpus.retain(|&Cpu { number, .. }| {
        cores.replication_cpu == Some(number)
            || cores.shard_cpus.iter().any(|cpus| cpus.contains(number))
            || !helpers.iter().flatten().any(|cpus| cpus.contains(number))
    });
    if rest.cpus.is_empty() { topology.clone() } else { rest }
}

fn executors(topology: &Topology, config: &Config) -> Result<Placement, ConfigError> {
    let cores = &config.cores;
    let (available, quota_cpus) = (without_helpers(topology, config), topology.rationed());
    // If the journal's CPUs are configured, place replication near them.
    let journal = config.cores.journal_cpus.clone().and_then(|cpus| topology.get(*cpus.as_slice().first()?));
    let near_journal = journal
        .and_then(|it| available.cpus.iter().copied().min_by_key(|cpu| (cpu.node != it.node, cpu.core != it.core)));
    // Executors take CPUs in order of their distance from `first`.
    let first = cores.replication_cpu.or_else(|| cores.shard_cpus.as_ref()?.as_slice().first().copied());
    let Some(first) = first.and_then(|cpu| available.get(cpu)).or(near_journal).or(available.best()) else {
        // There is no CPU at all. `in_order` reports that as an error.
        return in_order(&[], cores);
    };
    let mut order = available.order_from(first);
    // By default, stay within one NUMA node and the quota. The extra CPU is for replication.
    if cores.shards.is_none() && cores.shard_cpus.is_none() {
        let in_node = available.select(|cpu| cpu.node == first.node).len();
        order.truncate(in_node.min(1 + DEFAULT_SHARDS_MAX).min(quota_cpus.unwrap_or(usize::MAX)));
    }
    // Do not pin by default under a quota. Servers in other cgroups share the CPUs, and would all choose the same ones.
    let wants_pinning = config.is_set("ringkeeper.pin") || names_cpus(config) || cores.spin_before_park_us > 0;
    let pin = cores.pin && (wants_pinning || quota_cpus.is_none());
    let mut placement = in_order(&order, &CoresConfig { pin, ..cores.clone() })?;
    // Spinning would use up a quota that does not cover every executor, and the kernel would then stop the server.
    let is_covered = topology.quota.is_none_or(|cpus| cpus >= placement.cores.len() as f64);
    allow_spinning(&mut placement.cores, is_covered);
    Ok(placement)
}

impl HelperCpus {
    /// `None` if the executors are not pinned.
    pub fn beside(executors: &Placement, topology: &Topology, config: &Config) -> Option<HelperCpus> {
        let replica = topology.get(executors.cores[executors.replica_index()].cpu?)?;
        let executor_cpus = CpuSet::from_iter(executors.cores.iter().filter_map(|core| core.cpu));
        let is_on_replica_node = |cpu: &Cpu| cpu.node == replica.node;
        let is_unused_on_node = |cpu: &Cpu| is_on_replica_node(cpu) && !executor_cpus.contains(cpu.number);
        let first_nonempty = |choices: &[&dyn Fn(&Cpu) -> bool]| {
            choices.iter().map(|choice| topology.select(choice)).find(|cpus| !cpus.is_empty())
        };
        let background = config.cores.background_cpus.clone();

        // The journal may take a spare CPU that is isolated if and only if the replica's CPU is. If the operator has
        // listed the shards' CPUs, the remaining cores are meant for something else, such as interrupts. The journal
        // may then only take a hyperthread of the replica's core.
        let suits_journal = |cpu: &Cpu| {
            is_unused_on_node(cpu)
                && cpu.is_isolated == replica.is_isolated
                && (config.cores.shard_cpus.is_none() || cpu.core == replica.core)
                && !background.iter().any(|cpus| cpus.contains(cpu.number))
        };
        let suitable =
            topology.order_from(replica).into_iter().filter_map(|cpu| topology.get(cpu)).filter(suits_journal);
        // The journal prefers a spare hyperthread of the replica's core, then any suitable CPU, then the replica's CPU
        // if that is isolated. Otherwise it shares the executors' CPUs on the replica's node.
        let journal_cpu =
            suitable.min_by_key(|cpu| cpu.core != replica.core).or(replica.is_isolated.then_some(replica));
        let journal = config.cores.journal_cpus.clone().or_else(|| {
            first_nonempty(&[&|cpu| Some(*cpu) == journal_cpu, &|cpu| {
                is_on_replica_node(cpu) && executor_cpus.contains(cpu.number)
            }])
        })?;

        // The background threads get the first of these sets that is not empty. Isolated CPUs are a late choice,
        // because the scheduler does not balance threads among them.
        // 1. The unused, non-isolated CPUs of the replica's node.
        // 2. If the replica's CPU is isolated: all non-isolated CPUs.
        // 3. The unused CPUs of the replica's node.
        // 4. If the executors have more than two CPUs: the replica's node, without the replica's CPU.
        // 5. The replica's whole node.
        let is_free = |cpu: &Cpu| is_unused_on_node(cpu) && !journal.contains(cpu.number);
        let background = background.or_else(|| {
            first_nonempty(&[
                &|cpu| is_free(cpu) && !cpu.is_isolated,
                &|cpu| replica.is_isolated && !cpu.is_isolated,
                &is_free,
                &|cpu| is_on_replica_node(cpu) && *cpu != replica && executor_cpus.len() > 2,
                &is_on_replica_node,
            ])
        })?;
        Some(HelperCpus { journal, background })
    }
}

//! Placements that the threads of a running server can take: after a reload, or as candidates of `tune --search`.

use std::collections::BTreeSet;

use super::placement::{Placement, allow_spinning};
use super::thread_plan::{BACKGROUND_KEY, JOURNAL_KEY, ThreadPlan, usable, without_helpers};
use super::topology::Topology;
use super::{Config, CoresConfig, CpuSet, Reloaded};

const PIN_KEY: &str = "ringkeeper.pin";
const REPLICATION_KEY: &str = "ringkeeper.replicationCpu";
const SHARD_CPUS_KEY: &str = "ringkeeper.shardCpus";
const SHARDS_KEY: &str = "ringkeeper.shards";

/// A reload applies these settings together, unless the new placement needs other threads.
pub const PLACEMENT_KEYS: [&str; 7] =
    [BACKGROUND_KEY, JOURNAL_KEY, PIN_KEY, REPLICATION_KEY, SHARD_CPUS_KEY, SHARDS_KEY, "ringkeeper.spinBeforeParkUs"];

/// A search tries CPUs on this many NUMA nodes, so that it stays short on a large host.
const NODES_MAX: usize = 2;

impl ThreadPlan {
    /// This plan for the executors of `running`. `None` if it needs another number of shards, or if it parts the
    /// replica from the shard that shares its thread.
    pub fn for_threads(mut self, running: &Placement) -> Option<ThreadPlan> {
        let (replica, shards) = self.executors.cores.split_first()?;
        let is_shared = running.cores[0].shard.is_some();
        if self.executors.shard_count() != running.shard_count()
            || is_shared && replica.shard.is_none() && replica.cpu.is_some()
        {
            return None;
        }
        let may_spin = self.executors.cores.iter().any(|core| core.may_spin);
        // A shard that would share the replica's thread after a restart keeps its own thread, on the same CPU.
        let parted = (replica.shard.is_some() && !is_shared).then_some(replica);
        let cpus = Vec::from_iter([replica].into_iter().chain(parted).chain(shards).map(|core| core.cpu));
        self.executors = running.clone();
        self.executors.cores.iter_mut().zip(cpus).for_each(|(core, cpu)| core.cpu = cpu);
        allow_spinning(&mut self.executors.cores, may_spin);
        Some(self)
    }

    /// Such as `replica on CPU 0, shards on CPUs 1-3`.
    pub fn summary(&self) -> String {
        let shards = CpuSet::from_iter(self.executors.cores.iter().filter_map(|core| core.shard.and(core.cpu)));
        let count = self.executors.shard_count();
        let [many, several] = [count, shards.len()].map(|count| if count == 1 { "" } else { "s" });
        match self.executors.cores[0].cpu {
            Some(replica) => format!("replica on CPU {replica}, {count} shard{many} on CPU{several} {shards}"),
            None => format!("replica and {count} shard{many} not pinned"),
        }
    }
}

impl Reloaded {
    /// Takes the changed placement settings of `new`, and returns their plan. They keep waiting for a restart if the
    /// executors of `running` cannot take that plan. Fails if they are invalid for `topology`.
    pub fn take_placement(
        &mut self,
        new: &Config,
        topology: impl FnOnce() -> Topology,
        running: &Placement,
    ) -> Result<Option<ThreadPlan>, String> {
        // Under a CPU quota, `pin=true` differs from the default that has the same value.
        let changed = Vec::from_iter(PLACEMENT_KEYS.into_iter().filter(|key| {
            self.config.differs(new, key) || *key == PIN_KEY && self.config.is_set(key) != new.is_set(key)
        }));
        if changed.is_empty() {
            return Ok(None);
        }
        let plan = ThreadPlan::new(&topology(), new).map_err(|error| error.to_string())?;
        let Some(plan) = plan.for_threads(running) else { return Ok(None) };
        self.waiting.retain(|key| !changed.contains(&key.as_str()));
        self.taken
            .extend(changed.iter().map(|key| format!("{key}={} (was {})", new.value(key), self.config.value(key))));
        let CoresConfig { engine, has_huge_pages, .. } = self.config.cores;
        self.config.cores = CoresConfig { engine, has_huge_pages, ..new.cores.clone() };
        self.config.copy_effective(new, |key| PLACEMENT_KEYS.contains(&key));
        Ok(Some(plan))
    }
}

/// A placement that `tune --search` tries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Candidate {
    Unpinned,
    Pinned { replication: usize, shards: CpuSet },
}

impl Candidate {
    /// `cpus` begins with the replica's CPU. If it is too short, shards share CPUs.
    fn on(cpus: &[usize], running: &Placement) -> Option<Candidate> {
        let first_shard = usize::from(running.cores[0].shard.is_none() && cpus.len() > 1);
        let shards = cpus.iter().copied().skip(first_shard).take(running.shard_count()).collect();
        Some(Candidate::Pinned { replication: *cpus.first()?, shards })
    }

    /// The plan that `config` gives with this candidate's lines. Fails if it does not fit the CPUs or the threads.
    pub fn plan(&self, topology: &Topology, config: &Config, running: &Placement) -> Result<ThreadPlan, String> {
        // A candidate must not reach isolated CPUs that the operator has not named.
        let (topology, mut config) = (usable(topology, config), config.clone());
        let cores = &mut config.cores;
        (cores.shards, cores.pin) = (Some(running.shard_count()), *self != Candidate::Unpinned);
        match self {
            Candidate::Pinned { replication, shards } => {
                (cores.replication_cpu, cores.shard_cpus) = (Some(*replication), Some(shards.clone()));
            }
            Candidate::Unpinned => {
                (cores.replication_cpu, cores.shard_cpus) = (None, None);
                (cores.journal_cpus, cores.background_cpus) = (None, None);
            }
        }
        let plan = ThreadPlan::new(&topology, &config).map_err(|error| error.to_string())?;
        plan.for_threads(running).ok_or_else(|| "this placement needs other threads".to_owned())
    }

    /// The changes to `config` that give this placement. A key without a value must be removed.
    pub fn changes(&self, config: &Config, running: &Placement) -> Vec<(&'static str, Option<String>)> {
        let mut changes = match self {
            Candidate::Pinned { replication, shards } => vec![
                (REPLICATION_KEY, Some(replication.to_string())),
                (SHARD_CPUS_KEY, Some(shards.to_string())),
                (PIN_KEY, (!config.cores.pin).then(|| true.to_string())),
            ],
            Candidate::Unpinned => vec![(PIN_KEY, Some(false.to_string()))],
        };
        changes.retain(|(_, value)| value.is_some());
        changes.push((SHARDS_KEY, Some(running.shard_count().to_string())));
        let naming_cpus = [REPLICATION_KEY, SHARD_CPUS_KEY, JOURNAL_KEY, BACKGROUND_KEY].into_iter();
        changes
            .extend(naming_cpus.filter(|key| *self == Candidate::Unpinned && config.is_set(key)).map(|it| (it, None)));
        changes
    }
}

/// A few placements that differ from `present`, each with its plan. `busy` has the CPUs that other programs use.
pub fn candidates(
    topology: &Topology,
    config: &Config,
    present: &Placement,
    busy: &CpuSet,
) -> Vec<(Candidate, ThreadPlan)> {
    let available = without_helpers(&usable(topology, config), config);
    let taken = Vec::from_iter(present.cores.iter().filter_map(|core| core.cpu));
    let home = taken.first().and_then(|cpu| available.get(*cpu)).or(available.best());
    let order = home.map(|cpu| available.order_from(cpu)).unwrap_or_default();
    let node_of = |cpu: &usize| available.get(*cpu).map(|it| it.node);
    let mut lists = Vec::new();
    for node in order.chunk_by(|a, b| node_of(a) == node_of(b)).take(NODES_MAX) {
        let quiet = Vec::from_iter(node.iter().copied().filter(|cpu| !busy.contains(*cpu)));
        let unused = Vec::from_iter(quiet.iter().copied().filter(|cpu| !taken.contains(cpu)));
        // Executors share a CPU only to avoid a busy one.
        if quiet.len() >= present.cores.len() || taken.iter().any(|cpu| busy.contains(*cpu)) {
            lists.push(quiet);
        }
        lists.extend((unused.len() >= present.cores.len()).then_some(unused));
    }
    // Interrupts often favour one CPU, so try the replica on another of the present CPUs.
    lists.extend(taken.split_first().map(|(first, rest)| [rest, &[*first]].concat()));
    lists.extend(taken.is_empty().then_some(order));

    let cpus = |placement: &Placement| Vec::from_iter(placement.cores.iter().map(|core| core.cpu));
    let mut seen = BTreeSet::from([cpus(present)]);
    let all = lists.iter().filter_map(|cpus| Candidate::on(cpus, present)).chain([Candidate::Unpinned]);
    all.filter_map(|it| Some((it.clone(), it.plan(topology, config, present).ok()?)))
        .filter(|(_, plan)| seen.insert(cpus(&plan.executors)) && available.cpus.len() > 1)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Cpu;
    use crate::{Nowhere, Place, Request, Setting, assemble};

    /// Two hardware threads in each core, and eight CPUs in each node.
    fn host(count: usize) -> Topology {
        let cpu = |number| Cpu { number, core: number / 2 * 2, node: number / 8, is_isolated: false };
        Topology { cpus: (0..count).map(cpu).collect(), quota: None }
    }

    fn config(settings: &str) -> Config {
        let setting =
            |(key, value)| Setting::new(format!("ringkeeper.{key}"), value, Place::CommandLine("test".into()));
        let overrides = settings.split_whitespace().filter_map(|it| it.split_once('=')).map(setting).collect();
        assemble(&Request { overrides, ..Request::without_file() }, &Nowhere).unwrap()
    }

    fn reload(host: &Topology, before: &Config, after: &Config) -> Result<(Reloaded, Option<ThreadPlan>), String> {
        let (running, mut reloaded) = (ThreadPlan::new(host, before).unwrap(), before.reloaded(after).unwrap());
        let plan = reloaded.take_placement(after, || host.clone(), &running.executors)?;
        Ok((reloaded, plan))
    }

    #[test]
    fn a_reload_moves_threads_but_makes_none() {
        let shared = "shardCpus=0 replicationCpu=0";
        for (before, after, expected) in [
            (shared, "shardCpus=1 replicationCpu=1", "replica on CPU 1, 1 shard on CPU 1"),
            (shared, "shards=1 pin=false", "replica and 1 shard not pinned"),
            ("shardCpus=1 replicationCpu=0", shared, "replica on CPU 0, 1 shard on CPU 0"),
            ("pin=false", "", "replica on CPU 0, 3 shards on CPUs 1-3"),
            ("", "spinBeforeParkUs=50", "replica on CPU 0, 3 shards on CPUs 1-3"),
            (shared, "shardCpus=1 replicationCpu=0", "waits: ringkeeper.shardCpus"),
            ("", "shards=2 replicationCpu=3", "waits: ringkeeper.replicationCpu ringkeeper.shards"),
        ] {
            let (before, after) = (config(before), config(after));
            let (reloaded, plan) = reload(&host(4), &before, &after).unwrap();
            assert_eq!(reloaded.config, if plan.is_some() { after } else { before });
            assert_eq!(plan.is_some(), reloaded.waiting.is_empty());
            assert_eq!(plan.map_or(format!("waits: {}", reloaded.waiting.join(" ")), |it| it.summary()), expected);
        }
        assert!(reload(&host(4), &config(""), &config("replicationCpu=9")).unwrap_err().contains("names CPU 9"));
    }

    #[test]
    fn executors_on_one_cpu_or_under_a_small_quota_do_not_spin() {
        let spinning = |plan: ThreadPlan| plan.executors.cores.iter().filter(|core| core.may_spin).count();
        let moved = reload(&host(4), &config("shardCpus=1"), &config("shardCpus=1 replicationCpu=1"));
        assert_eq!(spinning(moved.unwrap().1.unwrap()), 0);
        for (quota, expected) in [(0.3, 0), (2.0, 2)] {
            let host = Topology { quota: Some(quota), ..host(4) };
            assert_eq!(spinning(ThreadPlan::new(&host, &config("spinBeforeParkUs=500")).unwrap()), expected);
        }
    }

    #[test]
    fn the_lines_of_every_candidate_give_its_placement_at_a_reload() {
        let settings = ["", "pin=false", "shards=1", "shardCpus=0 replicationCpu=0", "shards=9", "backgroundCpus=1"];
        for (host, settings) in [2, 4, 16].into_iter().flat_map(|cpus| settings.map(|it| (host(cpus), it))) {
            let before = config(settings);
            let present = ThreadPlan::new(&host, &before).unwrap().executors;
            for busy in [CpuSet::from_iter([]), CpuSet::from_iter([0])] {
                let found = candidates(&host, &before, &present, &busy);
                assert!(found.len() <= 6 && (!found.is_empty() || host.cpus.len() == 2), "{settings}: {found:?}");
                for (candidate, plan) in found {
                    let changes = candidate.changes(&before, &present);
                    let is_kept =
                        |it: &&str| changes.iter().all(|(key, _)| !it.starts_with(&format!("{}=", &key[11..])));
                    let set =
                        changes.iter().filter_map(|(key, value)| Some(format!("{}={}", &key[11..], value.as_ref()?)));
                    let lines = Vec::from_iter(settings.split(' ').filter(is_kept).map(String::from).chain(set));
                    assert_eq!(reload(&host, &before, &config(&lines.join(" "))).unwrap().1, Some(plan), "{lines:?}");
                }
            }
        }
    }

    #[test]
    fn a_busy_cpu_is_avoided_and_an_isolated_one_is_not_taken() {
        let summaries = |host: &Topology, busy: &[usize]| {
            let (config, busy) = (config(""), busy.iter().copied().collect());
            let present = ThreadPlan::new(host, &config).unwrap().executors;
            Vec::from_iter(candidates(host, &config, &present, &busy).iter().map(|(_, plan)| plan.summary()))
        };
        let packed = "replica on CPU 1, 2 shards on CPU 1".to_owned();
        assert!(summaries(&host(2), &[0]).contains(&packed) && !summaries(&host(2), &[]).contains(&packed));
        let mut isolating = host(16);
        assert!(summaries(&isolating, &[]).iter().any(|it| it.starts_with("replica on CPU 8")));
        isolating.cpus[8..].iter_mut().for_each(|cpu| cpu.is_isolated = true);
        assert!(!summaries(&isolating, &[0]).iter().any(|it| it.starts_with("replica on CPU 8")));
        let onto_isolated = Candidate::Pinned { replication: 8, shards: CpuSet::from_iter(1..5) };
        let present = ThreadPlan::new(&isolating, &config("")).unwrap().executors;
        assert!(onto_isolated.plan(&isolating, &config(""), &present).unwrap_err().contains("CPU 8"));
    }
}

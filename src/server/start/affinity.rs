//! Keeps the server's threads on the CPUs of its plan, and moves them for a reload or a trial of `tune --search`.
//!
//! The main thread is pinned to the background CPUs, and the threads that it starts inherit them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringkeeper_config::live_placement::{self, Candidate, PLACEMENT_KEYS};
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::topology::{self, Topology};
use ringkeeper_config::{Config, CpuSet, EffectiveSetting, Machine, Reloaded};
use ringkeeper_http::{Changes, Threads, locked};
use ringkeeper_machines::admin::CpuLimits;
use ringkeeper_sys::affinity;

use super::cpu_use;
use super::log::Log;
use crate::executor::pinning::{self, JOURNAL, pin};
use crate::executor::placement::Place;
use crate::housekeeping::Housekeeping;

const CHECK_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Placer {
    /// For each executor, how many microseconds it polls before it sleeps.
    pub spin_micros: Vec<Arc<AtomicU64>>,
    state: Mutex<State>,
}

struct State {
    /// The CPUs of the process when it last had no pinned thread. No placement goes beyond them.
    mask: Vec<usize>,
    config: Config,
    plan: ThreadPlan,
    trial: Option<Trial>,
}

struct Trial {
    search: u64,
    plan: ThreadPlan,
    until: Instant,
}

impl State {
    fn actual(&self) -> &ThreadPlan {
        self.trial.as_ref().map_or(&self.plan, |trial| &trial.plan)
    }
}

impl Placer {
    /// Pins the threads that exist. Call it on the main thread.
    pub(super) fn new(config: &Config, plan: &ThreadPlan) -> Arc<Placer> {
        let placer = Placer {
            spin_micros: plan.executors.cores.iter().map(|_| Arc::default()).collect(),
            state: Mutex::new(State {
                mask: affinity::mask().unwrap_or_default(),
                config: config.clone(),
                plan: plan.clone(),
                trial: None,
            }),
        };
        placer.set_spinning(&locked(&placer.state));
        if let Some(helpers) = &plan.helpers {
            // Pin the log thread, which already runs, and the calling thread (`None`).
            Log::thread().into_iter().map(Some).chain([None]).for_each(|it| pin(it, helpers.background.as_slice()));
        }
        Arc::new(placer)
    }

    /// Starts the task that ends overdue trials, and pins threads again.
    pub(super) fn start_checks(self: Arc<Placer>, housekeeping: &Housekeeping) {
        housekeeping.spawn(|_| async move {
            loop {
                self.check();
                tokio::time::sleep(CHECK_EVERY).await;
            }
        });
    }

    fn check(&self) {
        let mut state = locked(&self.state);
        if state.trial.take_if(|trial| trial.until <= Instant::now()).is_some() {
            self.move_threads(&state);
            tracing::info!("a search for a placement has stopped asking; back to {}", state.plan.summary());
        }
        if let Some(helpers) = &state.actual().helpers {
            pinning::restore(helpers.background.as_slice());
        }
    }

    pub(super) fn journal_cpus(&self) -> Option<CpuSet> {
        locked(&self.state).plan.helpers.as_ref().map(|helpers| helpers.journal.clone())
    }

    /// Runs `work` on the executors' CPUs too, which are idle while the data is loaded. Threads started by `work` must
    /// end with it.
    pub(super) fn with_executors_cpus<T>(&self, work: impl FnOnce() -> T) -> T {
        let ThreadPlan { executors, helpers: Some(helpers) } = self.configured() else { return work() };
        let executor_cpus = Vec::from_iter(executors.cores.iter().filter_map(|core| core.cpu));
        pin(None, &[helpers.background.as_slice(), &executor_cpus].concat());
        let done = work();
        pin(None, helpers.background.as_slice());
        done
    }

    /// What a reload from `running` to `new` would do, and the new plan if it would move threads.
    pub(super) fn reloaded(&self, running: &Config, new: &Config) -> Result<(Reloaded, Option<ThreadPlan>), String> {
        let mut reloaded = running.reloaded(new)?;
        let plan = reloaded.take_placement(new, || self.topology(), &self.configured().executors)?;
        Ok((reloaded, plan))
    }

    /// Makes `plan` the configured placement. This ends a trial.
    pub(super) fn apply_reload(&self, config: &Config, plan: ThreadPlan) {
        let mut state = locked(&self.state);
        (state.config, state.plan, state.trial) = (config.clone(), plan, None);
        self.move_threads(&state);
        tracing::info!("the threads have moved: {}", state.plan.summary());
    }

    /// While nothing is pinned, an operator may restrict the running process, as with `taskset`.
    fn mask(&self) -> Vec<usize> {
        let mut state = locked(&self.state);
        if let (None, Ok(mask)) = (&state.actual().helpers, affinity::mask()) {
            state.mask = mask;
        }
        state.mask.clone()
    }

    fn topology(&self) -> Topology {
        Topology::read(&self.mask(), &Machine)
    }

    fn set_spinning(&self, state: &State) {
        for (micros, core) in self.spin_micros.iter().zip(&state.actual().executors.cores) {
            let configured = state.config.cores.spin_before_park_us;
            micros.store(if core.may_spin { configured.into() } else { 0 }, Ordering::Relaxed);
        }
    }

    fn move_threads(&self, state: &State) {
        self.set_spinning(state);
        let ThreadPlan { executors, helpers } = state.actual();
        let places = Vec::from_iter(executors.cores.iter().map(Place::of));
        places.iter().for_each(|place| pinning::rename(&place.machines(), &place.name()));
        let Some(helpers) = helpers else { return pinning::unpin_all(&state.mask) };
        let executors = places.iter().map(|place| (place.machines(), Vec::from_iter(place.cpu)));
        let named = executors.chain([(JOURNAL.to_owned(), helpers.journal.as_slice().to_vec())]);
        pinning::pin_all(named, helpers.background.as_slice());
    }
}

impl Threads for Placer {
    fn configured(&self) -> ThreadPlan {
        locked(&self.state).plan.clone()
    }

    fn actual(&self) -> ThreadPlan {
        locked(&self.state).actual().clone()
    }

    fn settings(&self) -> Vec<EffectiveSetting> {
        let state = locked(&self.state);
        state.config.effective.iter().filter(|it| PLACEMENT_KEYS.contains(&it.key.as_str())).cloned().collect()
    }

    fn limits(&self) -> CpuLimits {
        let is_pinned = locked(&self.state).actual().helpers.is_some();
        let (quota, throttled) = topology::quota_and_throttled_time(&Machine);
        CpuLimits { cpus: self.mask().len(), quota, throttled, is_pinned }
    }

    fn candidates(&self) -> Vec<(Candidate, ThreadPlan, Changes)> {
        let (busy, topology) = (cpu_use::busy_with_other_programs(), self.topology());
        let State { config, plan: ThreadPlan { executors, .. }, .. } = &*locked(&self.state);
        let with_changes = |(candidate, plan): (Candidate, _)| {
            let changes = candidate.changes(config, executors);
            (candidate, plan, changes)
        };
        live_placement::candidates(&topology, config, executors, &busy).into_iter().map(with_changes).collect()
    }

    fn try_placement(&self, search: u64, candidate: Option<&Candidate>, time: Duration) -> Result<(), String> {
        let (topology, mut state) = (self.topology(), locked(&self.state));
        if state.trial.as_ref().is_some_and(|trial| trial.search != search) {
            return Err(
                "another search is moving this server's threads; one that was stopped ends within seconds".to_owned()
            );
        }
        let plan = match candidate {
            Some(candidate) => candidate.plan(&topology, &state.config, &state.plan.executors)?,
            None => state.plan.clone(),
        };
        if state.trial.is_none() && !time.is_zero() {
            tracing::info!("a search for a placement has begun to move the threads");
        }
        state.trial = (!time.is_zero()).then(|| Trial { search, plan, until: Instant::now() + time });
        self.move_threads(&state);
        Ok(())
    }
}

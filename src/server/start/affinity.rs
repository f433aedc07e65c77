//! Places the threads that are no executors. The first thread moves to the background CPUs, so every thread that does
//! not choose CPUs of its own inherits those.

use ringkeeper_config::thread_plan::HelperCpus;
use ringkeeper_config::topology::Topology;
use ringkeeper_config::{Config, CpuSet, Machine, Placement};
use ringkeeper_sys::affinity;

use super::log::Log;
use crate::executor::placement::pin;

/// The calling thread gets its former CPUs back when this is dropped.
pub struct Background {
    before: Vec<usize>,
    helpers: HelperCpus,
    executors: Vec<usize>,
}

impl Background {
    /// `None` if the kernel places the threads.
    pub fn enter(config: &Config, placement: &Placement) -> Option<Background> {
        let before = affinity::mask().ok()?;
        let topology = Topology::read(&before, &Machine);
        let helpers = HelperCpus::beside(placement, &topology, config)?;
        Log::thread().into_iter().map(Some).chain([None]).for_each(|it| pin(it, helpers.background.as_slice()));
        Some(Background { before, helpers, executors: placement.cores.iter().filter_map(|core| core.cpu).collect() })
    }

    pub fn journal_cpus(&self) -> CpuSet {
        self.helpers.journal.clone()
    }

    /// For reading the data, while the executors' CPUs are still idle. `work` must leave no thread behind.
    pub fn with_executors_cpus<T>(this: Option<&Background>, work: impl FnOnce() -> T) -> T {
        let Some(Background { helpers, executors, .. }) = this else { return work() };
        pin(None, &[helpers.background.as_slice(), executors].concat());
        let done = work();
        pin(None, helpers.background.as_slice());
        done
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        pin(None, &self.before);
    }
}

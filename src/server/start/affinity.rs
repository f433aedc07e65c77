//! Keeps background threads on their own CPUs, apart from the executors. The main thread is pinned to the background
//! CPUs, and the threads that it starts inherit them.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use ringkeeper_config::thread_plan::{HelperCpus, usable};
use ringkeeper_config::topology::Topology;
use ringkeeper_config::{Config, CpuSet, Machine, Placement};
use ringkeeper_sys::affinity;

use super::log::Log;
use crate::executor::pinning::{pin, restore};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The calling thread gets its former CPUs back when this is dropped.
pub(super) struct Background {
    original_cpus: Vec<usize>,
    helpers: HelperCpus,
    executor_cpus: Vec<usize>,
    /// Ends the thread that checks the placement.
    _checker_stop: mpsc::Sender<()>,
}

impl Background {
    /// `None` if the kernel places the threads.
    pub(super) fn enter(config: &Config, placement: &Placement) -> Option<Background> {
        let original_cpus = affinity::mask().ok()?;
        let topology = usable(&Topology::read(&original_cpus, &Machine), config);
        let helpers = HelperCpus::beside(placement, &topology, config)?;
        // Pin the log thread, which already runs, and the calling thread (`None`).
        Log::thread().into_iter().map(Some).chain([None]).for_each(|it| pin(it, helpers.background.as_slice()));
        let ((_checker_stop, ended), background) = (mpsc::channel(), helpers.background.clone());
        let check = move || {
            while ended.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout) {
                restore(background.as_slice());
            }
        };
        if let Err(error) = std::thread::Builder::new().name("placement".into()).spawn(check) {
            tracing::warn!(code = "RK1302", %error, "cannot start the thread that checks CPU affinity");
        }
        Some(Background {
            original_cpus,
            helpers,
            _checker_stop,
            executor_cpus: placement.cores.iter().filter_map(|core| core.cpu).collect(),
        })
    }

    pub(super) fn journal_cpus(&self) -> CpuSet {
        self.helpers.journal.clone()
    }

    /// Runs `work` on the executors' CPUs too, which are idle while the data is loaded. Threads started by `work` must
    /// end with it.
    pub(super) fn with_executors_cpus<T>(this: Option<&Background>, work: impl FnOnce() -> T) -> T {
        let Some(Background { helpers, executor_cpus, .. }) = this else { return work() };
        pin(None, &[helpers.background.as_slice(), executor_cpus].concat());
        let done = work();
        pin(None, helpers.background.as_slice());
        done
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        pin(None, &self.original_cpus);
    }
}

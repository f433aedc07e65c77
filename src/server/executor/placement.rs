//! Starts executors: each is a thread on its CPU, hosted by glommio if possible.

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement};
use io_uring::{IoUring, Probe, opcode};
use ringkeeper_config::EnginePreference;

use super::pinning::{pin, take_role};
use crate::disk::journal_thread::ask_for_short_slices;

/// An executor: its CPU, and the state machines that it hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// `None` lets the kernel choose.
    pub cpu: Option<usize>,
    pub replica: bool,
    pub shard: Option<u16>,
}

impl Place {
    pub(crate) fn of(core: &ringkeeper_config::Core) -> Place {
        Place { cpu: core.cpu, replica: core.replica, shard: core.shard.map(|shard| shard as u16) }
    }

    /// The name in the log and of the thread: `replica+shard0@cpu1`.
    pub fn name(&self) -> String {
        self.cpu.map_or(self.machines(), |cpu| format!("{}@cpu{cpu}", self.machines()))
    }

    /// The name without the CPU: `replica+shard0`.
    pub(crate) fn machines(&self) -> String {
        let replica = self.replica.then(|| "replica".to_owned());
        let shard = self.shard.map(|shard| format!("shard{shard}"));
        replica.into_iter().chain(shard).collect::<Vec<_>>().join("+")
    }
}

/// The size of glommio's three rings, which it always makes, and of the memory registered with them. Both are small,
/// because no executor has more than a few calls under way, and containers allow only 8 MiB of locked memory for all.
const RING_DEPTH: usize = 32;
const IO_MEMORY_BYTES: usize = 64 << 10;

/// Effectively disables glommio's preemption timer, whose expiry can make glommio sleep although a task is ready.
const PREEMPT_INTERVAL: Duration = Duration::from_secs(365 * 24 * 3600);

/// Starts an executor: a thread that runs `work`, in a glommio executor if that may and can start. The argument of
/// `work` is `glommio` or `thread`.
///
/// Errors: the thread could not be started.
pub(crate) fn start(
    place: &Place,
    engine: EnginePreference,
    work: impl FnOnce(&'static str) + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let (cpu, role) = (place.cpu, place.machines());
    thread::Builder::new().name(place.name()).spawn(move || {
        take_role(&role);
        cpu.into_iter().for_each(|cpu| pin(None, &[cpu]));
        ask_for_short_slices(); // So a request takes the CPU from a busy neighbour at once.
        match glommio_executor(cpu, engine) {
            // `work` is the executor's only task, and blocks the thread when it sleeps.
            Some(executor) => executor.run(async { work("glommio") }),
            None => work("thread"),
        }
    })
}

/// An executor on the calling thread, if `engine` allows io_uring and glommio can start.
///
/// It has no thread for blocking calls. Its tasks must not use `spawn_blocking`, nor rename, remove or truncate a file
/// through glommio.
pub(crate) fn glommio_executor(cpu: Option<usize>, engine: EnginePreference) -> Option<LocalExecutor> {
    // A policy may kill the process for any call of io_uring, even for the probe below.
    if engine == EnginePreference::Epoll {
        return None;
    }
    let builder = LocalExecutorBuilder::new(cpu.map_or(Placement::Unbound, Placement::Fixed))
        .io_memory(IO_MEMORY_BYTES)
        .ring_depth(RING_DEPTH)
        .preempt_timer(PREEMPT_INTERVAL)
        .blocking_thread_pool_placement(PoolPlacement::Custom(Vec::new()));
    // Without enough locked memory glommio warns that it cannot register its buffers. It works as well without them.
    let _quiet = tracing::dispatcher::set_default(&tracing::Dispatch::none());
    glommio_may_start().then(|| builder.make().ok())?
}

/// Whether io_uring has the features of Linux 5.8, and may be entered. glommio's own probe never enters a ring, and
/// its executor panics if that fails.
fn glommio_may_start() -> bool {
    let has_needed_features = || {
        let ring = IoUring::new(2)?;
        let mut probe = Probe::new();
        ring.submitter().register_probe(&mut probe)?;
        ring.submit()?;
        io::Result::Ok(probe.is_supported(opcode::Splice::CODE))
    };
    has_needed_features().unwrap_or(false)
}

/// Keeps the kernel's workers for the calling thread's rings on that thread's CPUs. Linux can do so from 5.14 on.
pub(crate) fn confine_ring_workers() {
    let _ = IoUring::new(2).and_then(|ring| ring.submitter().register_iowq_aff(&ringkeeper_sys::affinity::raw_mask()?));
}

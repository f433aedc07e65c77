//! Load statistics of an executor.

use std::time::Duration;

#[derive(Clone, Debug, Default)]
pub struct ExecutorLoad {
    /// The state machines that run on the executor, such as `replica+shard0`.
    pub name: String,
    /// The CPU that the thread is pinned to, if any.
    pub cpu: Option<usize>,
    /// The kernel's id of the thread, once it runs.
    pub thread_id: Option<i32>,
    /// The time that the thread has been ready to run without having a CPU. Only a scrape fills this in.
    pub cpu_wait: Option<Duration>,
    pub connections: usize,
    pub total: Work,
    /// The work of about the last second.
    pub recent: Work,
}

/// What restricts the server's use of CPUs.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuLimits {
    /// The number of CPUs in its affinity mask.
    pub cpus: usize,
    /// The control group's CPU time, in CPUs.
    pub quota: Option<f64>,
    /// How long the quota has stopped the control group.
    pub throttled: Duration,
    pub is_pinned: bool,
}

/// What an executor did during a period of the length `time`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub time: Duration,
    /// The part of `time` in which the executor was neither sleeping nor busy polling.
    pub busy: Duration,
    /// The number of message batches received from other executors.
    pub mail_batches: u64,
    /// The total time that those batches waited in the mailbox.
    pub mail_wait: Duration,
    /// A histogram of the lengths of the event loop's turns, with the bounds [`Work::TURN_MICROS`]. The last bucket
    /// counts the turns above all bounds.
    pub turns: [u64; Work::TURN_MICROS.len() + 1],
}

impl Work {
    /// The upper bounds in the histogram of turns.
    pub const TURN_MICROS: [u64; 8] = [100, 500, 2_000, 5_000, 20_000, 50_000, 200_000, 1_000_000];
}

impl ExecutorLoad {
    pub fn add(&mut self, recent: Work) {
        self.recent = recent;
        self.total.time += recent.time;
        self.total.busy += recent.busy;
        self.total.mail_batches += recent.mail_batches;
        self.total.mail_wait += recent.mail_wait;
        self.total.turns.iter_mut().zip(recent.turns).for_each(|(total, count)| *total += count);
    }
}

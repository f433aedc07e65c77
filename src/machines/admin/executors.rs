//! The load of an executor, as its driver measures it.

use std::time::Duration;

#[derive(Clone, Debug, Default)]
pub struct ExecutorLoad {
    /// The machines that it hosts: `replica+shard0`.
    pub name: String,
    pub cpu: Option<usize>,
    pub connections: usize,
    pub total: Work,
    /// Of about the last second.
    pub recent: Work,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub time: Duration,
    /// The part of the time in which the executor neither slept nor spun.
    pub busy: Duration,
    /// From other executors.
    pub mail_batches: u64,
    /// The sum over those batches.
    pub mail_wait: Duration,
}

impl ExecutorLoad {
    pub fn add(&mut self, recent: Work) {
        self.recent = recent;
        self.total.time += recent.time;
        self.total.busy += recent.busy;
        self.total.mail_batches += recent.mail_batches;
        self.total.mail_wait += recent.mail_wait;
    }
}

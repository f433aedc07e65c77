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
    /// The turns that make up `busy`, by [`Work::TURN_MICROS`]. The last are longer than all bounds.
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

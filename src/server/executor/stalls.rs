//! Logs stalls: turns that take long enough for clients to notice.

use std::time::Duration;

use ringkeeper_sys::clock::thread_cpu_time;
use ringkeeper_wire::base::{Instant, Throttle};

const STALL_MS: u64 = 50;

/// Reading the thread's CPU time takes a system call, so not every turn does. A stall's CPU time may be too high by
/// this much.
const CPU_READING_MS: u64 = 5;

const LINE_EVERY_MS: u64 = 60_000;

/// The stages of a turn, as the log names them.
pub(super) const COMMITS: &str = "commits and new connections";
pub(super) const REQUESTS: &str = "requests";
pub(super) const TIMERS: &str = "timers";
pub(super) const REPLICATION: &str = "replication";
pub(super) const REPLIES: &str = "replies and deferred work";

pub(super) struct Stalls {
    stage_began: Instant,
    /// The duration in microseconds and the name of this turn's longest stage.
    longest_stage: (u64, &'static str),
    last_cpu_time: Duration,
    cpu_reading_due: Instant,
    log_throttle: Throttle,
}

impl Default for Stalls {
    fn default() -> Stalls {
        Stalls {
            stage_began: Instant(0),
            longest_stage: (0, REPLIES),
            last_cpu_time: Duration::ZERO,
            cpu_reading_due: Instant(0),
            log_throttle: Throttle::new(1, LINE_EVERY_MS),
        }
    }
}

impl Stalls {
    #[inline]
    pub(super) fn begin_turn(&mut self, now: Instant) {
        self.stage_began = now;
        self.longest_stage.0 = 0;
        if now >= self.cpu_reading_due {
            self.last_cpu_time = thread_cpu_time();
            self.cpu_reading_due = now.plus_ms(CPU_READING_MS);
        }
    }

    #[inline]
    pub(super) fn end_stage(&mut self, stage: &'static str, now: Instant) {
        let micros = now.micros_since(std::mem::replace(&mut self.stage_began, now));
        if micros > self.longest_stage.0 {
            self.longest_stage = (micros, stage);
        }
    }

    /// The latest reading of the clock in this turn.
    pub(super) fn stage_began(&self) -> Instant {
        self.stage_began
    }

    /// Returns the turn if it is a stall that should be logged.
    #[inline]
    pub(super) fn end_turn(&mut self, began: Instant, now: Instant) -> Option<Stall> {
        if now < began.plus_ms(STALL_MS) {
            return None;
        }
        let left_out = self.log_throttle.allow(now)?;
        self.end_stage(REPLIES, now);
        let took_ms = now.millis_since(began);
        let cpu_ms = took_ms.min(thread_cpu_time().saturating_sub(self.last_cpu_time).as_millis() as u64);
        Some(Stall { most_in: self.longest_stage.1, cpu_ms, without_cpu_ms: took_ms - cpu_ms, left_out })
    }
}

pub(super) struct Stall {
    /// The longest stage.
    most_in: &'static str,
    cpu_ms: u64,
    without_cpu_ms: u64,
    /// The number of stalls that were not logged since the last line.
    left_out: u64,
}

impl Stall {
    #[cold]
    pub(super) fn log(self) {
        let Stall { most_in, cpu_ms, without_cpu_ms, left_out } = self;
        let thread = std::thread::current();
        tracing::info!(
            executor = thread.name(),
            most_in,
            cpu_ms,
            without_cpu_ms,
            left_out,
            "an executor has \
        stalled: its event loop was delayed"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_logged_once_a_minute_with_its_longest_stage() {
        let (mut stalls, at) = (Stalls::default(), |ms| Instant(0).plus_ms(ms));
        let turns = [(0, 40, 9), (100, 9_000, 1), (20_000, 60, 0), (90_000, 1, 9_000)];
        let logged = turns.map(|(began, requests, replies)| {
            stalls.begin_turn(at(began));
            stalls.end_stage(REQUESTS, at(began + requests));
            let stall = stalls.end_turn(at(began), at(began + requests + replies))?;
            assert!(stall.cpu_ms < stall.without_cpu_ms);
            Some((stall.most_in, stall.cpu_ms + stall.without_cpu_ms, stall.left_out))
        });
        assert_eq!(logged, [None, Some((REQUESTS, 9_001, 0)), None, Some((REPLIES, 9_001, 1))]);
    }
}

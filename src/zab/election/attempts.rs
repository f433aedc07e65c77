//! Counts the failed attempts to establish a leader. The count is the one back-off of elections (`elections.md`, rule
//! V4).

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::marks::mark;

use super::Election;
use crate::detector::timers;

/// An *attempt* begins when this server has chosen a leader. It fails if the server looks again before it has been in
/// that leader's epoch.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub is_under_way: bool,
    /// Since this server was last in an epoch.
    pub failed_count: u32,
    /// The leader and the round of the last failed attempt. Failing to join the same term again does not count.
    last_failed: Option<(ServerId, i64)>,
}

impl Election {
    /// Call before each election.
    pub(super) fn count_failed_attempt(&mut self, now: Instant) {
        if !std::mem::take(&mut self.attempts.is_under_way) {
            return;
        }
        let term = (self.elected.leader, self.elected.election_epoch);
        if self.attempts.last_failed.replace(term) != Some(term) {
            self.attempts.failed_count = self.attempts.failed_count.saturating_add(1);
        }
        if self.elected.leader == self.me && mark("a server yields after its failed term") {
            self.candidacy.yield_turn(self.attempts.failed_count, now);
        }
    }

    /// A wait of `ms`, lengthened for the attempts that have failed.
    pub fn backed_off_ms(&self, ms: u64) -> u64 {
        timers::backed_off_ms(ms, self.attempts.failed_count)
    }

    /// How long an elected server waits for its quorum to connect.
    pub fn gather_ms(&self) -> u64 {
        self.backed_off_ms(timers::GATHER_MS) + 2 * self.distance_ms
    }

    /// How long a quorum must stand without a better vote. The first attempt does not wait for distant voters.
    pub(super) fn finalize_wait_ms(&self) -> u64 {
        let first_ms = self.settings.finalize_wait_ms;
        let backs_off = self.attempts.failed_count > 0 && mark("the wait for a better vote backs off");
        if backs_off { self.backed_off_ms(first_ms) + self.distance_ms } else { first_ms }
    }
}

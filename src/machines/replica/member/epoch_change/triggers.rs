//! Decides when a leader must start a new epoch. There are two reasons:
//!
//! - *Rollover.* An epoch can hold 2^32 - 1 transactions. The leader starts a new epoch well before that limit.
//! - *A later promise.* A voter has accepted a higher epoch from a server that then failed to lead. That voter cannot
//!   follow until the ensemble's epoch has caught up.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{EPOCH_JUMP_MAX, Leader};

use super::plan::PLAN_MS_MAX;
use crate::replica::EnsembleSettings;

/// From this counter (a zxid's low 32 bits) on, a rollover that is due waits for no learner.
const COUNTER_URGENT: u32 = 0xf800_0000;

/// The time that learners get to renew their leases between two rollovers. Matters only with a tiny `epoch_txns_max`.
const LEASE_RENEWAL_MS: u64 = 150;

/// The pause between two epoch changes for a later promise. Without it, a peer that impersonates a voter could exhaust
/// the epoch numbers. The pause grows with the number of skipped epochs, which is small for a real voter.
const LATER_PROMISE_PAUSE_MS_MIN: u64 = 5_000;
const LATER_PROMISE_PAUSE_MS_MAX: u64 = 20 * 60_000;

/// The pause is proportional to the skipped epochs, but at least 5 s. The largest jump that a leader accepts, about a
/// million epochs, gives 20 minutes. Half of that jump gives 10 minutes.
fn later_promise_pause_ms(skipped_epochs: i64) -> u64 {
    (LATER_PROMISE_PAUSE_MS_MAX * skipped_epochs.unsigned_abs() / EPOCH_JUMP_MAX.unsigned_abs())
        .max(LATER_PROMISE_PAUSE_MS_MIN)
}

#[derive(Default)]
pub(super) struct Triggers {
    /// The learners to which the present epoch was announced. The next rollover waits for them, because a learner that
    /// misses an epoch may have to disconnect its clients.
    pub awaited_learners: BTreeSet<ServerId>,
    /// When all awaited learners were first in sync. Set at most once per epoch.
    synced_at: Option<Instant>,
    /// Since when the zxid counter is at `epoch_txns_max` or above. Writes go on while the rollover waits.
    counter_exhausted_since: Option<Instant>,
    /// No epoch is ended for a later promise before this time. Never decreases.
    later_promise_pause_end: Instant,
}

impl Triggers {
    /// At each tick of a leader without a plan. Returns whether to plan an epoch now. `last`: its last proposal.
    pub(super) fn poll(&mut self, leader: &Leader, last: Zxid, settings: &EnsembleSettings, now: Instant) -> bool {
        // `is_answered`: the leader is established, and a quorum answers it. Both are needed:
        // - Before it is established, `last` is from the previous epoch, and could trigger a second rollover.
        // - Without a quorum, it must disconnect its clients after syncLimit (invariant 37). A plan would delay that.
        leader.is_answered()
            && (self.poll_later_promise(leader, now) || self.poll_rollover(leader, last, settings, now))
    }

    fn poll_later_promise(&mut self, leader: &Leader, now: Instant) -> bool {
        if !leader.is_outgrown() || now < self.later_promise_pause_end {
            return false;
        }
        tracing::info!(epoch = leader.next_epoch(), "a voter has accepted a later epoch: starting a new epoch");
        self.later_promise_pause_end = now.plus_ms(later_promise_pause_ms(leader.next_epoch() - leader.epoch()));
        true
    }

    fn poll_rollover(&mut self, leader: &Leader, last: Zxid, settings: &EnsembleSettings, now: Instant) -> bool {
        let are_synced = !leader.is_synchronizing() && leader.are_all_synced(&self.awaited_learners);
        if are_synced {
            self.synced_at.get_or_insert(now);
        }
        if last.counter() < settings.epoch_txns_max {
            return false;
        }
        let are_renewing_leases = !self.awaited_learners.is_empty()
            && self.synced_at.is_some_and(|synced_at| now.millis_since(synced_at) < LEASE_RENEWAL_MS)
            && mark("a rollover waits for new leases");
        // A rollover would restart any running synchronization, so wait for it. Wait at most initLimit, because new
        // learners could keep arriving.
        let counter_exhausted_since = *self.counter_exhausted_since.get_or_insert(now);
        let cannot_wait =
            now.millis_since(counter_exhausted_since) > settings.init_ms() || last.counter() >= COUNTER_URGENT;
        let are_learners_ready = are_synced && !are_renewing_leases;
        let is_due = are_learners_ready || cannot_wait;
        if is_due {
            tracing::info!(%last, "the zxid counter is exhausted: starting a new epoch");
        }
        is_due
    }

    /// Call when an epoch is announced. For the next second, a later promise triggers no further epoch. The learners
    /// are reconnecting in that time, and would miss a second announcement.
    pub(super) fn on_announced(&mut self, now: Instant) {
        self.later_promise_pause_end = self.later_promise_pause_end.max(now.plus_ms(PLAN_MS_MAX));
    }

    pub(super) fn on_term_begun(&mut self) {
        self.counter_exhausted_since = None;
        self.synced_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_real_voter_waits_for_seconds_and_the_epochs_last_for_weeks_against_a_false_one() {
        assert_eq!([1, 100].map(later_promise_pause_ms), [5_000; 2]);
        for skipped_epochs in (0..=20).map(|bits| 1 << bits) {
            let days =
                (i64::from(i32::MAX) / skipped_epochs) as u64 * later_promise_pause_ms(skipped_epochs) / 86_400_000;
            assert!(days >= 28, "{days} days in steps of {skipped_epochs}");
        }
    }
}

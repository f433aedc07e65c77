//! Rate-limits the AdminServer commands `snapshot` and `restore` (parity AD-72).
//! Only a successful attempt starts the minimum interval. Repeated failures cause a shorter backoff.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

/// The number of consecutive failures allowed without a backoff.
const FAILURES_BEFORE_BACKOFF: u32 = 5;
/// After each further failure, callers must wait this many times as long as the attempt took: 40 s after an attempt of
/// 10 s. The wait is at least `BACKOFF_MIN`, but never longer than the interval.
const BACKOFF_FACTOR: u32 = 4;
const BACKOFF_MIN: Duration = Duration::from_secs(1);

/// Lets one command run at a time.
#[derive(Clone, Default)]
pub(crate) struct RateLimiter(Arc<Mutex<Attempts>>);

#[derive(Default)]
struct Attempts {
    next_allowed_at: Option<Instant>,
    /// Consecutive failures. A whole interval without an attempt resets the count.
    failures: u32,
}

impl Attempts {
    fn record(&mut self, has_succeeded: bool, started_at: Instant, ended: Instant, interval: Duration) {
        if has_succeeded {
            *self = Attempts { next_allowed_at: started_at.checked_add(interval), failures: 0 };
            return;
        }
        let is_consecutive =
            self.next_allowed_at.is_some_and(|next_allowed_at| started_at.duration_since(next_allowed_at) < interval);
        self.failures = if is_consecutive { self.failures.saturating_add(1) } else { 1 };
        let backoff = ((ended - started_at) * BACKOFF_FACTOR).max(BACKOFF_MIN).min(interval);
        self.next_allowed_at = Some(if self.failures > FAILURES_BEFORE_BACKOFF { ended + backoff } else { ended });
    }
}

/// The right to run one attempt. Dropping it records the attempt, as a failure unless `has_succeeded` was set.
pub(crate) struct Permit {
    attempts: OwnedMutexGuard<Attempts>,
    started_at: Instant,
    interval: Duration,
    pub has_succeeded: bool,
}

impl Drop for Permit {
    fn drop(&mut self) {
        if !self.interval.is_zero() {
            self.attempts.record(self.has_succeeded, self.started_at, Instant::now(), self.interval);
        }
    }
}

impl RateLimiter {
    /// Starts an attempt, or returns a message that says why the caller must wait. `interval` is the minimum time
    /// between the starts of successful attempts. An exempt caller passes zero: its attempt is neither delayed by the
    /// interval nor recorded, but still cannot overlap with another attempt.
    pub(crate) async fn acquire(&self, interval: Duration) -> Result<Permit, String> {
        // The thread that has just sent a snapshot may need a moment to release the lock.
        let attempts = timeout(Duration::from_secs(1), self.0.clone().lock_owned()).await;
        let attempts = attempts.map_err(|_| "The same command is still running for another caller")?;
        let started_at = Instant::now();
        let Some(seconds) = attempts
            .next_allowed_at
            .filter(|next_allowed_at| *next_allowed_at > started_at && !interval.is_zero())
            .map(|next_allowed_at| (next_allowed_at - started_at).as_secs() + 1)
        else {
            return Ok(Permit { attempts, started_at, interval, has_succeeded: false });
        };
        Err(match attempts.failures {
            0 => format!("Try again in {seconds} s (admin.rateLimiterIntervalInMS)"),
            failures => format!("Try again in {seconds} s: {failures} attempts in a row have failed"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_failures_are_free_and_more_rest_by_their_cost() {
        let (start, mut attempts) = (Instant::now(), Attempts::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut next_after = |has_succeeded, started_at, ended| {
            attempts.record(has_succeeded, at(started_at), at(ended), Duration::from_secs(300));
            (attempts.next_allowed_at.unwrap() - start).as_secs()
        };
        for started_at in 0..5 {
            assert_eq!(next_after(false, started_at, started_at + 1), started_at + 1);
        }
        assert_eq!(next_after(false, 5, 5), 6);
        assert_eq!(next_after(false, 6, 16), 56);
        assert_eq!(next_after(false, 56, 200), 500, "never longer than the interval");
        assert_eq!(next_after(false, 800, 810), 810, "a quiet interval ends the row");
        assert_eq!(next_after(true, 810, 820), 1110);
        assert_eq!(next_after(false, 1110, 1120), 1120);
    }
}

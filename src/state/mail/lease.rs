//! For how long a member's shard may serve a client: no longer than the client's session is sure to live.
//!
//! The current leader expires a session no sooner than one timeout after its last reported touch. A later leader that
//! may have missed touches waits one timeout from the old leader's last quorum confirmation. Apache's leaders do so
//! too, so a lease ends in time without any message (`zab/sessions.md`).

use ringkeeper_wire::base::{Instant, limits};

/// The two moments from which a member computes a lease, by its own clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lease {
    /// The leader knows every touch that this shard had received by this time.
    pub reported: Instant,
    /// The last time at which a quorum is known to have followed the leader.
    pub led: Instant,
}

/// The clocks of two members may drift apart by one part in this many.
const DRIFT_PART: u64 = 32;

impl Lease {
    /// The earliest end of a session whose timeout began at `since`.
    pub fn life(since: Instant, timeout_ms: i32) -> Instant {
        let timeout_us = u64::try_from(timeout_ms).unwrap_or(0) * 1000;
        Instant(since.0 + timeout_us - timeout_us / DRIFT_PART)
    }

    /// Until when a client is answered if no quorum is confirmed after `led`. A client trusts an answer for two thirds
    /// of its timeout, and the end of the connection may not reach it. So only the first third is used.
    pub fn window(led: Instant, timeout_ms: i32) -> Instant {
        Lease::life(led, timeout_ms / 3).max(Lease::life(led, timeout_ms).min(led.plus_ms(limits::LEASE_FLOOR_MS)))
    }

    /// Whether a client that has been silent for so long would trust a watch event for longer than its session lives.
    #[inline]
    pub fn is_quiet(silent_us: i64, timeout_ms: i32) -> bool {
        silent_us * 3 > i64::from(timeout_ms) * 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_before_a_session_can_whatever_its_timeout() {
        let window_ms = |timeout_ms| Lease::window(Instant(0), timeout_ms).millis();
        assert_eq!([-1, 0, 200, 2_000, 6_000, 48_000].map(window_ms), [0, 0, 193, 1_000, 1_937, 15_500]);
        assert!([1, 2, 999, 1_000, 1_033, 3_000, i32::MAX].iter().all(|ms| window_ms(*ms) < *ms as u64));
    }
}

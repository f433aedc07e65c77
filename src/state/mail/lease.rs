//! For how long a member's shard may serve a client: no longer than the client's session is sure to live.
//!
//! The present leader ends a session no sooner than a timeout after the last sign of life that it was told of. A later leader
//! does so no sooner than a timeout after its own beginning, which is after the last moment at which a quorum followed this
//! one. That holds for Apache's leaders, too, so a lease needs nobody's help to end in time.

use ringkeeper_wire::base::{Instant, limits};

/// What a member knows for sure, by its own clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lease {
    /// The leader knows of every sign of life that this shard had got by then.
    #[doc(hidden)]
    pub reported: Instant,
    /// A quorum followed the leader then, or later.
    #[doc(hidden)]
    pub led: Instant,
}

/// The clocks of two members may run apart by this part.
const DRIFT_PART: u64 = 32;

impl Lease {
    /// Until when a session lives for sure whose timeout has begun at `since`.
    #[doc(hidden)]
    pub fn life(since: Instant, timeout_ms: i32) -> Instant {
        let timeout_us = u64::try_from(timeout_ms).unwrap_or(0) * 1000;
        Instant(since.0 + timeout_us - timeout_us / DRIFT_PART)
    }

    /// Until when a client is answered if nothing more is heard of a quorum after `led`. A client believes in an answer for two
    /// thirds of its timeout, and the end of the connection may not reach it. So only the first third is used.
    #[doc(hidden)]
    pub fn window(led: Instant, timeout_ms: i32) -> Instant {
        Lease::life(led, timeout_ms / 3).max(Lease::life(led, timeout_ms).min(led.plus_ms(limits::LEASE_FLOOR_MS)))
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

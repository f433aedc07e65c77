//! Spreads the pieces of a long answer evenly over time.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// How much lost time is made up for. That covers a sleep that ends late; after a longer stall there is no burst.
const SLACK: Duration = Duration::from_millis(1);

pub(super) struct Pace {
    bytes_per_second: Option<NonZeroU64>,
    next: Option<Instant>,
}

impl Pace {
    /// With `None` nothing waits.
    pub fn new(bytes_per_second: Option<NonZeroU64>) -> Pace {
        Pace { bytes_per_second, next: None }
    }

    /// How long a piece waits that is ready `now`.
    pub fn delay(&mut self, bytes: usize, now: Instant) -> Duration {
        let Some(rate) = self.bytes_per_second else { return Duration::ZERO };
        let due = self.next.unwrap_or(now).max(now.checked_sub(SLACK).unwrap_or(now));
        self.next = Some(due + Duration::from_secs_f64(bytes as f64 / rate.get() as f64));
        due.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays of pieces of 10 ms that are ready at these times.
    fn delays_ms(rate: u64, ready_ms: &[u64]) -> Vec<u128> {
        let (mut pace, began) = (Pace::new(NonZeroU64::new(rate)), Instant::now());
        ready_ms.iter().map(|ms| pace.delay(10, began + Duration::from_millis(*ms)).as_millis()).collect()
    }

    #[test]
    fn the_time_of_encoding_counts_and_a_stall_earns_no_burst() {
        assert_eq!(delays_ms(1000, &[0, 3, 14, 31, 32]), [0, 7, 6, 0, 8]);
        assert_eq!(delays_ms(1000, &[0, 5000, 5000, 5009]), [0, 0, 9, 10]);
        assert_eq!(delays_ms(0, &[0, 0, 0]), [0, 0, 0]);
    }
}

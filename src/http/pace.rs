//! Rate-limits the sending of a backup, and backs off when the CPU is busy with client requests.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// How late a sleep may end on an idle CPU. A later wakeup means that the CPU is busy.
const WAKEUP_TOLERANCE: Duration = Duration::from_micros(300);

pub(crate) struct Pace {
    bytes_per_second: Option<NonZeroU64>,
    /// When the next chunk may be sent. `None` before the first chunk.
    next: Option<Instant>,
}

impl Pace {
    /// `None` means no limit.
    pub(crate) fn new(bytes_per_second: Option<NonZeroU64>) -> Pace {
        Pace { bytes_per_second, next: None }
    }

    /// Waits until a chunk of `bytes`, ready at `now`, may be sent. `sleep` returns the time at which it woke.
    pub(crate) fn wait(&mut self, bytes: usize, now: Instant, mut sleep: impl FnMut(Duration) -> Instant) {
        let Some(rate) = self.bytes_per_second else { return };
        let interval = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        // If sending has fallen behind the schedule, make up for at most `WAKEUP_TOLERANCE`. So a stall is not followed
        // by a burst.
        let mut due = self.next.unwrap_or(now).max(now.checked_sub(WAKEUP_TOLERANCE).unwrap_or(now));
        if due > now && sleep(due - now) > due + WAKEUP_TOLERANCE {
            // A late wakeup means that the CPU is busy, and client requests have queued up. Sleep for one more
            // interval, but only one, so that the backup finishes under any load.
            due = sleep(interval);
        }
        self.next = Some(due + interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The send times of 1000-byte chunks. Each input is the chunk's encoding time, and how late its sleeps end. All in
    /// µs.
    fn sent(rate: u64, pieces: &[(u64, u64)]) -> Vec<u128> {
        let (mut pace, began) = (Pace::new(NonZeroU64::new(rate)), Instant::now());
        let mut now = began;
        let send = |&(work, late): &(u64, u64)| {
            now += Duration::from_micros(work);
            pace.wait(1000, now, |time| {
                now += time + Duration::from_micros(late);
                now
            });
            (now - began).as_micros()
        };
        pieces.iter().map(send).collect()
    }

    #[test]
    fn the_time_of_encoding_counts_and_a_stall_earns_no_burst() {
        assert_eq!(sent(1_000_000, &[(0, 0), (300, 0), (400, 80), (1100, 0), (100, 0)]), [0, 1000, 2080, 3180, 4000]);
        assert_eq!(sent(1_000_000, &[(0, 0), (50_000, 0), (0, 0), (0, 0)]), [0, 50_000, 50_700, 51_700]);
        assert_eq!(sent(0, &[(0, 5000); 3]), [0, 0, 0]);
    }

    #[test]
    fn a_piece_that_is_woken_late_leaves_one_turn_to_the_clients() {
        assert_eq!(sent(1_000_000, &[(0, 0), (0, 400), (0, 0), (0, 0)]), [0, 2800, 3800, 4800]);
    }

    #[test]
    fn pieces_keep_going_on_a_cpu_that_is_always_busy() {
        assert_eq!(sent(1_000_000, &[(0, 3000); 4]), [0, 8000, 16_000, 24_000]);
    }

    #[test]
    fn a_slow_reader_is_not_made_slower() {
        assert_eq!(sent(1_000_000, &[(2000, 3000); 3]), [2000, 4000, 6000]);
    }
}

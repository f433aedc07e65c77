//! Limits how fast a new segment is filled with zeros, or an old one packed. A sync on the same disk waits for all
//! bytes that were written before it.
//!
//! The background write therefore goes only fast enough to stay ahead of the journal. It does not speed up during a
//! short pause of the journal. Such a pause occurs between two epochs, while all clients wait for the epoch files to be
//! synced.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use super::bulk::TaskContext;

/// The background write may process this many bytes for each byte that the journal writes. A new segment is started
/// when the current one is half full. So with 2 it would be ready just in time, and 4 leaves a margin.
const BYTES_PER_JOURNAL_BYTE: u64 = 4;

/// After this long without a write, the journal counts as idle. It may even be waiting for the new segment.
const IDLE_AFTER: Duration = Duration::from_millis(25);

/// A slice of the background write that has waited this long takes the next gap between journal writes. Otherwise a
/// slow, steady journal could delay it for long, and with it the snapshots that are queued after it.
const TAKE_GAP_AFTER: Duration = Duration::from_millis(10);

/// The activity of the journal.
#[derive(Default)]
pub(crate) struct JournalActivity {
    in_flight: AtomicBool,
    written_bytes: AtomicU64,
}

impl JournalActivity {
    /// A batch is on its way to the disk.
    pub(crate) fn on_write(&self) {
        self.in_flight.store(true, Relaxed);
    }

    pub(crate) fn on_written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
        self.in_flight.store(false, Relaxed);
    }
}

/// Throttles the filling or the packing of one segment.
pub(super) struct WriteThrottle<'a> {
    activity: &'a JournalActivity,
    journal_bytes_at_start: u64,
    journal_bytes_seen: u64,
    journal_grew_at: Option<Instant>,
}

impl WriteThrottle<'_> {
    pub(super) fn begin(activity: &JournalActivity) -> WriteThrottle<'_> {
        let journal_bytes_at_start = activity.written_bytes.load(Relaxed);
        WriteThrottle {
            activity,
            journal_bytes_at_start,
            journal_bytes_seen: journal_bytes_at_start,
            journal_grew_at: None,
        }
    }

    /// Waits until the next slice may be written. `interval` is the time between two checks of the journal, each of
    /// which costs a thread switch.
    pub(super) async fn wait_for_journal(&mut self, context: &TaskContext, done_bytes: u64, interval: Duration) {
        let waiting_since = Instant::now();
        while self.must_wait(done_bytes, waiting_since, Instant::now()) {
            context.sleep(interval).await;
        }
    }

    /// Whether a slice that began to wait at `waiting_since` must keep waiting. The first rule that fits decides:
    ///
    /// 1. The background write is not ahead of the journal (see `BYTES_PER_JOURNAL_BYTE`): go.
    /// 2. A journal write is in flight: wait.
    /// 3. The journal has been idle for `IDLE_AFTER`, or has not written yet: go.
    /// 4. A journal write finished after the slice had already waited for `TAKE_GAP_AFTER`: go.
    /// 5. The journal is only pausing briefly: wait.
    fn must_wait(&mut self, done_bytes: u64, waiting_since: Instant, now: Instant) -> bool {
        let written = self.activity.written_bytes.load(Relaxed);
        if written != self.journal_bytes_seen {
            (self.journal_bytes_seen, self.journal_grew_at) = (written, Some(now));
        }
        let is_ahead = done_bytes > BYTES_PER_JOURNAL_BYTE * (written - self.journal_bytes_at_start);
        let is_short_pause =
            self.journal_grew_at.is_some_and(|at| at < waiting_since + TAKE_GAP_AFTER && now < at + IDLE_AFTER);
        is_ahead && (is_short_pause || self.activity.in_flight.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_write_waits_only_while_it_is_ahead_of_a_journal_in_use() {
        let (activity, start) = (JournalActivity::default(), Instant::now());
        let mut throttle = WriteThrottle::begin(&activity);
        assert!(!throttle.must_wait(1000, start, start), "the first segment of all");
        activity.on_write();
        assert!(throttle.must_wait(1000, start, start));
        activity.on_written(100);
        assert!(throttle.must_wait(1000, start, start), "a short pause");
        assert!(!throttle.must_wait(100 * BYTES_PER_JOURNAL_BYTE, start, start), "the journal has caught up");
        let later = start + TAKE_GAP_AFTER;
        assert!(throttle.must_wait(1000, start, later), "the pause goes on");
        activity.on_written(100);
        assert!(!throttle.must_wait(1000, start, later));
        assert!(throttle.must_wait(1000, later, later), "the next slice");
        assert!(!throttle.must_wait(1000, later, later + IDLE_AFTER), "the journal may wait for it");
    }
}

//! Paces the reads that no client waits for: packing a segment, checking a snapshot, and indexing the history.
//!
//! A journal write waits for the reads that the disk got before it. So each read is short, and is followed by a pause
//! three times as long. All readers together thus use the disk for a quarter of the time. The pause is capped at 100
//! ms, so their share is larger if a read takes over 33 ms.

use std::borrow::Borrow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringkeeper_state::journal::packed::Stored;

/// The longest read. A disk of 125 MB/s needs 2 ms for it.
pub(crate) const READ_BYTES: usize = 256 << 10;

/// After a read, readers pause for `PAUSE_FACTOR` times its duration, but at most `PAUSE_MAX`. A pause below
/// `PAUSE_MIN` is too short for a timer, and is added to the next pause.
pub(crate) const PAUSE_FACTOR: u32 = 3;
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Shared by all background readers of a server.
#[derive(Debug, Default)]
pub(crate) struct ReadThrottle {
    paused_until: Mutex<Option<Instant>>,
    is_space_low: AtomicBool,
}

impl ReadThrottle {
    /// How long a reader must sleep before its next read.
    pub(crate) fn required_pause(&self, now: Instant) -> Option<Duration> {
        Some(self.lock().as_ref()?.saturating_duration_since(now)).filter(|pause| *pause >= PAUSE_MIN)
    }

    /// A read has ended `now`. The pauses of different readers add up.
    pub(crate) fn on_read(&self, began: Instant, now: Instant) {
        let mut until = self.lock();
        let from = until.map_or(now, |until| until.max(now));
        *until = Some((from + (now - began) * PAUSE_FACTOR).min(now + PAUSE_MAX));
    }

    /// While disk space is low, a new snapshot is verified at full speed, because the purge of old files waits for it.
    pub(crate) fn is_space_low(&self) -> bool {
        self.is_space_low.load(Relaxed)
    }

    pub(crate) fn set_space_low(&self, is_low: bool) {
        self.is_space_low.store(is_low, Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.paused_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A file that is read through the page cache at the throttle's pace. Its reads block.
pub(crate) struct ThrottledFile<'a, F> {
    file: F,
    throttle: &'a ReadThrottle,
    /// After this time, reads are no longer throttled.
    deadline: Option<Instant>,
}

impl<'a, F: Borrow<File>> ThrottledFile<'a, F> {
    pub(crate) fn new(file: F, throttle: &'a ReadThrottle, deadline: Option<Instant>) -> ThrottledFile<'a, F> {
        // Otherwise the kernel would read ahead during the pauses.
        let _ = rustix::fs::fadvise(file.borrow(), 0, None, rustix::fs::Advice::Random);
        ThrottledFile { file, throttle, deadline }
    }
}

impl<F: Borrow<File>> Stored for ThrottledFile<'_, F> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file.borrow().metadata()?.len())
    }

    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let length = self.length()?.saturating_sub(offset).min(length as u64) as usize;
        into.clear();
        into.try_reserve_exact(length)?;
        into.resize(length, 0);
        for (piece, at) in into.chunks_mut(READ_BYTES).zip((offset..).step_by(READ_BYTES)) {
            let now = Instant::now();
            if let Some(pause) = self.throttle.required_pause(now).filter(|_| self.deadline.is_none_or(|end| now < end))
            {
                std::thread::sleep(pause);
            }
            let began = Instant::now();
            self.file.borrow().read_exact_at(piece, at)?;
            self.throttle.on_read(began, Instant::now());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_readers_together_use_the_disk_for_a_quarter_of_the_time() {
        let (throttle, start) = (ReadThrottle::default(), Instant::now());
        let (ms, at) = (Duration::from_millis, |micros| start + Duration::from_micros(micros));
        assert_eq!(throttle.required_pause(start), None);
        throttle.on_read(at(0), at(2_000));
        assert_eq!(throttle.required_pause(at(2_000)), Some(ms(6)));
        throttle.on_read(at(2_000), at(4_000));
        assert_eq!(throttle.required_pause(at(4_000)), Some(ms(10)), "a second reader");
        assert_eq!(throttle.required_pause(at(14_000)), None);

        throttle.on_read(at(20_000), at(20_200));
        assert_eq!(throttle.required_pause(at(20_200)), None, "too short for a timer");
        throttle.on_read(at(20_200), at(20_400));
        assert_eq!(throttle.required_pause(at(20_400)), Some(ms(1)));

        throttle.on_read(at(30_000), at(9_000_000));
        assert_eq!(throttle.required_pause(at(9_000_000)), Some(PAUSE_MAX), "the reader may have been paused");
    }

    #[test]
    fn any_range_of_a_throttled_file_is_read() {
        let (file, throttle) = (tempfile::tempfile().unwrap(), ReadThrottle::default());
        let bytes = Vec::from_iter((0..3 * READ_BYTES + 5).map(|at| (at % 251) as u8));
        file.write_all_at(&bytes, 0).unwrap();
        let (file, mut read) = (ThrottledFile::new(file, &throttle, None), vec![1]);
        for (from, length) in [(0, 0), (1, 7), (3, 2 * READ_BYTES + 1), (READ_BYTES, usize::MAX), (bytes.len(), 9)] {
            file.read_at(from as u64, length, &mut read).unwrap();
            assert!(read == bytes[from..bytes.len().min(from.saturating_add(length))], "{length} bytes at {from}");
        }
        assert!(throttle.lock().is_some(), "the reads count");
    }
}

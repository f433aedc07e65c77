//! Reports the progress of a long job every two seconds. A shorter job reports nothing.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);

/// `P` prints a line.
pub struct Progress<P = fn(&str)> {
    print: P,
    since: Instant,
    has_reported: bool,
    steps: u32,
}

impl<P: FnMut(&str)> Progress<P> {
    pub fn new(print: P) -> Progress<P> {
        Progress { print, since: Instant::now(), has_reported: false, steps: 0 }
    }

    pub fn report_if_due(&mut self, line: impl FnOnce() -> String) {
        if self.since.elapsed() >= INTERVAL {
            (self.print)(&line());
            (self.since, self.has_reported) = (Instant::now(), true);
        }
    }

    /// As [`Progress::report_if_due`], but reads the clock so rarely that it can be called for every znode.
    pub(crate) fn step(&mut self, line: impl FnOnce() -> String) {
        self.steps = self.steps.wrapping_add(1);
        if self.steps.is_multiple_of(1024) {
            self.report_if_due(line);
        }
    }

    /// Reports the end of the job, if progress was reported.
    pub fn finish(mut self, line: &str) {
        if self.has_reported {
            (self.print)(line);
        }
    }
}

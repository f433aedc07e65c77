//! Reports the progress of a long transfer on standard error, as a byte count every two seconds.

use std::io::{self, Read};

use ringkeeper_convert::progress::Progress;

use super::print_stderr;
use crate::text::size;

pub(super) struct Meter {
    activity: String,
    total: Option<u64>,
    pub bytes: u64,
    progress: Progress,
}

impl Meter {
    pub(super) fn new(activity: String, total: Option<u64>) -> Meter {
        Meter { activity, total, bytes: 0, progress: Progress::new(print_stderr) }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.progress.report_if_due(|| {
            let total = self.total.map(|total| format!(" of {}", size(total as i64))).unwrap_or_default();
            format!("{}: {}{total}", self.activity, size(self.bytes as i64))
        });
    }
}

pub(super) struct Metered<R>(pub R, pub Meter);

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).inspect(|count| self.1.add(*count))
    }
}

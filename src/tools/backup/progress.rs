//! Says on standard error how many bytes have passed, once that takes long.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use super::note;
use crate::shell::text::size;

const INTERVAL: Duration = Duration::from_secs(2);

pub struct Meter {
    doing: String,
    total: Option<u64>,
    pub bytes: u64,
    said: Instant,
}

impl Meter {
    pub fn new(doing: String, total: Option<u64>) -> Meter {
        Meter { doing, total, bytes: 0, said: Instant::now() }
    }

    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.said.elapsed() >= INTERVAL {
            self.said = Instant::now();
            let total = self.total.map(|total| format!(" of {}", size(total as i64))).unwrap_or_default();
            note(&format!("{}: {}{total}", self.doing, size(self.bytes as i64)));
        }
    }
}

pub struct Metered<R>(pub R, pub Meter);

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).inspect(|count| self.1.add(*count))
    }
}

//! Measures how long a voter takes to acknowledge a proposal, one proposal at a time.

use ringkeeper_wire::base::{Instant, Zxid};

/// A new sample changes the average by this fraction of the difference.
const AVERAGE_DIVISOR: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct AckTimer {
    /// The proposal that is being timed, and when it was sent.
    timed: Option<(Zxid, Instant)>,
    average_us: Option<u64>,
}

impl AckTimer {
    pub(crate) fn on_proposed(&mut self, zxid: Zxid, now: Instant) {
        self.timed.get_or_insert((zxid, now));
    }

    #[inline]
    pub(crate) fn on_ack(&mut self, acked: Zxid, now: Instant) {
        if let Some((_, sent_at)) = self.timed.take_if(|(zxid, _)| *zxid <= acked) {
            let sample_us = now.micros_since(sent_at);
            let earlier_us = self.average_us.unwrap_or(sample_us);
            self.average_us = Some((earlier_us * (AVERAGE_DIVISOR - 1) + sample_us) / AVERAGE_DIVISOR);
        }
    }

    /// The recent average, or the wait for the timed proposal if that is longer. So a stalled disk counts at once.
    pub(crate) fn expected_us(&self, now: Instant) -> u64 {
        self.average_us.unwrap_or(0).max(self.timed.map_or(0, |(_, sent_at)| now.micros_since(sent_at)))
    }
}

//! The round trip of a learner's link, measured with one ping at a time.

use ringkeeper_wire::base::Instant;

/// A longer measurement moves the estimate by this fraction of the difference. A shorter one replaces it, so that a
/// busy moment does not look like distance.
const RISE_DIVISOR: u64 = 16;

/// Relays are too much for a link if a ping is so late, and so many bytes of them have followed it. Only the answer
/// shows that: the kernel takes more than a thin link carries in seconds.
const LATE_MS: u64 = 300;
const RELAYED_BYTES_MIN: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct RoundTrip {
    timed: Option<(u64, Instant)>,
    /// Since the last answer to a timed ping.
    relayed_bytes: usize,
    pub micros: Option<u64>,
}

impl RoundTrip {
    pub fn on_ping(&mut self, round: u64, now: Instant) {
        self.timed.get_or_insert((round, now));
    }

    /// Whether a relay of this length may be sent now (rule L8).
    pub fn admits_relay(&mut self, bytes: usize, now: Instant) -> bool {
        self.relayed_bytes += bytes;
        let usual_ms = self.micros.unwrap_or(0) / 1000;
        self.relayed_bytes < RELAYED_BYTES_MIN
            || self.timed.is_none_or(|(_, sent)| now.millis_since(sent) < usual_ms + LATE_MS)
    }

    pub fn on_pong(&mut self, round: u64, now: Instant) {
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| *timed <= round) {
            self.relayed_bytes = 0;
            let took = now.micros_since(sent);
            self.micros = Some(self.micros.filter(|it| *it < took).map_or(took, |it| it + (took - it) / RISE_DIVISOR));
        }
    }
}

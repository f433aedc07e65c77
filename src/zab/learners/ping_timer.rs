//! Measures the round trip to a learner, one ping at a time. It also detects when relays of touches overload the link.

use ringkeeper_wire::base::Instant;

use crate::detector::RoundTrip;

/// A ping's answer is late if it takes this much longer than the usual round trip. A late answer is the only sign of
/// overload: writes to the socket still succeed, because the kernel buffers seconds of data.
const LATE_MS: u64 = 300;
/// Relays are blamed for a late answer only if at least this many bytes of them were sent since the last answer.
const RELAYED_BYTES_MIN: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct PingTimer {
    /// The sequence number (round) of the ping that is being timed, and when it was sent.
    timed_ping: Option<(u64, Instant)>,
    /// The bytes of relays since the last answer to a timed ping.
    relayed_bytes: usize,
    round_trip: RoundTrip,
}

impl PingTimer {
    pub(crate) fn round_trip_us(&self) -> Option<u64> {
        self.round_trip.recent_us()
    }

    pub(crate) fn on_ping(&mut self, round: u64, now: Instant) {
        self.timed_ping.get_or_insert((round, now));
    }

    /// Whether a relay of this length may be sent now. Relays pause when they delay the answer to a ping (rule L8).
    pub(crate) fn may_send_relay(&mut self, bytes: usize, now: Instant) -> bool {
        self.relayed_bytes += bytes;
        let usual_ms = self.round_trip_us().unwrap_or(0) / 1000;
        self.relayed_bytes < RELAYED_BYTES_MIN
            || self.timed_ping.is_none_or(|(_, sent_at)| now.millis_since(sent_at) < usual_ms + LATE_MS)
    }

    pub(crate) fn on_pong(&mut self, round: u64, now: Instant) {
        if let Some((_, sent_at)) = self.timed_ping.take_if(|(timed_round, _)| *timed_round <= round) {
            self.relayed_bytes = 0;
            self.round_trip.on_answer(now.micros_since(sent_at));
        }
    }
}

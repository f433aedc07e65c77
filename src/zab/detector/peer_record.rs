//! What this server has seen of one peer. The mesh keeps a record for each peer, from one role to the next.

use ringkeeper_wire::base::Instant;

use super::RoundTrip;
use super::timers::HEARD_WITHIN_MS;

#[derive(Debug, Default)]
pub struct PeerRecord {
    /// When the peer last sent something to the election port. Cleared when an election or a suspicion begins.
    pub last_heard: Option<Instant>,
    pub round_trip: RoundTrip,
    /// The last dial has failed, and the peer has not connected since.
    pub refuses_dials: bool,
    /// The driver's reason for that failure, for the operator.
    pub dial_failure: Option<String>,
    /// When the peer closed its connection. `None` once it has a new one.
    pub closed_at: Option<Instant>,
}

impl PeerRecord {
    pub fn is_heard(&self, now: Instant) -> bool {
        self.last_heard.is_some_and(|heard| now.millis_since(heard) <= HEARD_WITHIN_MS)
    }

    pub fn distance_ms(&self) -> u64 {
        self.round_trip.distance_ms()
    }
}

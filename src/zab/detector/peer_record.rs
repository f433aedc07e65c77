//! What this server knows about the reachability of one peer. The mesh keeps a record for each peer. The records
//! survive changes of this server's role.

use ringkeeper_wire::base::Instant;

use super::RoundTrip;
use super::timers::HEARD_WITHIN_MS;

#[derive(Debug, Default)]
pub(crate) struct PeerRecord {
    /// When the peer last sent something to the election port. Cleared when an election begins, or when this server
    /// starts to suspect its leader.
    pub last_received_at: Option<Instant>,
    pub round_trip: RoundTrip,
    /// The last attempt to connect to the peer failed, and the peer has not connected to this server since.
    pub refuses_connections: bool,
    /// The driver's reason for that failure, for the operator.
    pub dial_failure: Option<String>,
    /// When the peer closed its connection. `None` once it has a new one.
    pub closed_at: Option<Instant>,
}

impl PeerRecord {
    pub(crate) fn has_sent_recently(&self, now: Instant) -> bool {
        self.last_received_at.is_some_and(|heard| now.millis_since(heard) <= HEARD_WITHIN_MS)
    }

    /// The extra time that timeouts allow for this peer's round trip.
    pub(crate) fn distance_ms(&self) -> u64 {
        self.round_trip.distance_ms()
    }
}

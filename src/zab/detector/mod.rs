//! The failure detector. It estimates whether a peer is alive and how far away it is, and decides what a learner does
//! about a silent leader. `links.md` has the rules.
//!
//! This module does no I/O. No lease depends on it, so a wrong verdict costs only time.
//!
//! | file | question |
//! |---|---|
//! | `peer_record.rs` | When did this peer last send something, and does it accept connections? |
//! | `round_trip.rs` | How long is a round trip? |
//! | `leader_timeout.rs`, `false_alarms.rs` | Is the leader overdue? |
//! | `probes.rs` | Is the leader alive before UPTODATE, when it sends no pings? |
//! | `suspicion.rs` | What do the voters report about an overdue leader? |
//! | `verdict.rs` | Should the learner wait, reconnect, or start an election? |
//! | `timers.rs` | How long is each wait? |

mod false_alarms;
mod leader_timeout;
#[cfg(test)]
mod model;
mod peer_record;
mod probes;
mod round_trip;
mod suspicion;
pub mod timers;
mod verdict;

pub use false_alarms::FalseAlarms;
pub(crate) use leader_timeout::LeaderTimeout;
pub(crate) use peer_record::PeerRecord;
pub use probes::{Probe, Probes};
pub(crate) use round_trip::RoundTrip;
pub use suspicion::Suspicion;
pub use verdict::{Cause, Situation, Verdict, verdict};

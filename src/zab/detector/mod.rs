//! The failure detector: whether a peer is alive, how far it is, and what a learner does about a silent leader.
//! `links.md` has the rules. Nothing here sends or dials, and no lease depends on it: a wrong verdict costs only time.
//!
//! | file | question |
//! |---|---|
//! | `peer_record.rs` | When was this peer last heard, how far is it, and can it be dialled? |
//! | `round_trip.rs` | How long is a round trip? |
//! | `leader_timeout.rs`, `false_alarms.rs` | Is the leader overdue? |
//! | `probes.rs` | The same before UPTODATE, when the leader sends no pings |
//! | `suspicion.rs` | What do the voters say of an overdue leader? |
//! | `verdict.rs` | Wait, dial again, or elect? |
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
pub(crate) use leader_timeout::{LeaderKind, LeaderTimeout};
pub(crate) use peer_record::PeerRecord;
pub use probes::{Probe, Probes};
pub(crate) use round_trip::RoundTrip;
pub use suspicion::Suspicion;
pub use verdict::{Cause, Situation, Verdict, verdict};

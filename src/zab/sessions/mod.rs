//! Building blocks of the session protocol, which keeps clients connected through elections and expires sessions
//! safely. `sessions.md` is its specification, and `models/` checks it.

mod expiry;
mod grace_period;
#[cfg(test)]
pub(crate) mod models;
mod peers;
mod send_queue;
mod touch_record;

pub use expiry::{KnownTo, UNSHARED_MS_MAX, earliest_expiry};
pub use grace_period::GracePeriod;
pub use peers::{Ability, Evidence, Peers};
pub use send_queue::{SendQueue, ToDriver};
pub use touch_record::{Ensemble, TouchRecord};

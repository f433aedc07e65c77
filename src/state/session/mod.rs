//! Tracks the deadlines of sessions, and generates session ids and passwords.
//!
//! Deadlines use [`AwakeClock`], so that a pause of the server does not expire sessions.
//!
//! This module only reports which sessions have expired. The replica commits their closeSession transactions.

mod clock;
mod ids;
mod local;
mod password;
mod secret;
mod table;

pub use clock::AwakeClock;
pub use ids::{HighestIds, SessionIds};
pub use local::{Ended, LocalSessions, Upgrading};
pub use password::Passwords;
pub use secret::{IdRanges, Secret, SecretBytes};
pub use table::{Owner, SessionMap, SessionTable};

//! Sessions: their expiry, and how ids and passwords are made.
//!
//! Deadlines are measured in awake time ([`AwakeClock`]): a stall of the server expires nobody.
//!
//! Does not know: connections, znodes, or how a closeSession gets committed; it only says which sessions have expired.

mod clock;
mod former;
mod ids;
mod local;
mod password;
mod table;

pub use clock::AwakeClock;
pub use former::password;
pub use former::password_is;
pub use ids::{HighestIds, SessionIds};
pub use local::{Ended, LocalSessions, Upgrading};
pub use password::Passwords;
pub use table::{Owner, SessionMap, SessionTable};

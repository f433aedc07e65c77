//! The second driver: the same machines in an invented world, from one seed.
//!
//! [`cluster`] is that world. Network, mailboxes, disks and clocks are invented and faulty; what happens, and when, comes from the
//! seed alone. So a bad night is a number.
//!
//! Three witnesses share nothing with the machines but the decoder of transactions: [`model`] is the tree as the commit order
//! makes it, [`judge`] says what each request had to become, [`mod@line`] what each connection had to be told. Invariants are
//! named by the numbers of `invariants.md`.
//!
//! Does not know: glommio, files, the time of day.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

mod capacity;
mod client;
#[doc(hidden)]
pub mod cluster;
mod commit;
mod crowd;
mod disk;
#[cfg(test)]
mod greed;
mod judge;
mod line;
mod lists;
mod model;
mod net;
mod night;
mod packing;
mod quotas;
mod reads;
#[cfg(test)]
mod rebase;
mod records;
mod rng;
mod watches;
mod workload;

pub use cluster::{Sabotage, Summary, run, run_alone};
#[doc(hidden)]
pub use night::Options;
pub use night::Violation;

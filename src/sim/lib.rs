//! The second driver: the same machines in an invented world, from one seed.
//!
//! [`cluster`] is that world. Network, mailboxes, disks and clocks are invented and faulty; what happens, and when, comes from the
//! seed alone. So a bad night is a number.
//!
//! Three witnesses share nothing with the machines but the decoder of transactions: [`model`] is the tree as the commit order
//! makes it, [`write_model`] says what each request had to become, [`client_checker`] what each connection had to be told. Invariants are
//! named by the numbers of `invariants.md`.
//!
//! Does not know: glommio, files, the time of day.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

mod capacity;
mod client;
mod client_checker;
#[doc(hidden)]
pub mod cluster;
mod commit;
mod disk;
#[cfg(test)]
mod fairness;
mod model;
mod net;
mod packing;
mod protocol;
mod quotas;
mod reads;
#[cfg(test)]
mod rebase;
mod reconfig;
mod rng;
mod run;
mod tls;
mod watches;
mod workload;
mod write_model;

pub use cluster::{Sabotage, Summary, run, run_alone};
#[doc(hidden)]
pub use run::Options;
pub use run::Violation;

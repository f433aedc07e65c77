//! The deterministic simulator: the server's state machines in a simulated world.
//!
//! [`cluster`] is that world. Its network, mailboxes, disks and clocks are faulty. The seed alone decides what happens
//! and when, so a seed repeats a failed run.
//!
//! The checks share nothing with the state machines but the decoder of transactions. `model` is the tree that follows
//! from the commit order, `write_model` computes the transaction that each request must become, and `client_checker`
//! checks every reply. Invariants are cited by their numbers in `invariants.md`.
//!
//! The simulator uses no real sockets, files or clocks.
//!
//! Words that only this crate uses:
//!
//! - *sabotage*: a bug that is deliberately injected into a simulation run, to prove that the checks detect it.
//! - *wire*: a simulated connection between two members, in `sim` and in tests.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

mod access_checker;
mod access_model;
mod capacity;
mod client;
mod client_checker;
pub mod cluster;
mod commit;
mod disk;
mod failure;
#[cfg(test)]
mod fairness;
mod model;
mod net;
mod own_writes;
mod past;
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
pub use run::Options;
pub use run::{Invariant, Violation};

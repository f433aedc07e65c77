//! The parts of a server's state: znodes, watches, sessions, the journal and snapshots. [`prep`] turns a request into a
//! transaction, and [`mail`] has the messages between the state machines.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod access;
pub mod journal;
pub mod listings;
pub mod mail;
mod names;
pub mod prep;
pub mod room;
pub mod session;
pub mod snapshot;
pub mod tree;
pub mod watch;
pub mod words;
pub mod writers;

//! What a server holds, each part by itself: znodes, watches, sessions, the journal and snapshots. [`prep`] makes a transaction of
//! a request, and [`mail`] is what the state machines send to each other.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod journal;
pub mod mail;
pub mod prep;
pub mod session;
pub mod snapshot;
pub mod tree;
pub mod watch;

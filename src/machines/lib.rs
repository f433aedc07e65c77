//! The two state machines of a server: one [`replica::Replica`] orders and logs the writes, and each [`shard::Shard`]
//! serves its share of the clients. [`admin`] renders their reports.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod admin;
pub mod replica;
pub mod shard;

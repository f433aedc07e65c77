//! The two state machines of a server: one [`replica::Replica`] orders and logs the writes, and each [`shard::Shard`]
//! serves its share of the clients. [`admin`] renders their reports.
//!
//! Words that only this crate uses:
//!
//! - *burst*: consecutive getData or exists requests without a watch from one client, which a shard serves on a
//!   fast path.
//! - *dispute*: a digest mismatch: after a transaction, a learner's digest differs from the leader's. The learner's
//!   tree is *tainted* until it is replaced.
//! - *hang-up*: the replica's instruction to close a client connection without a reply. The session stays alive.
//! - *pause*: a shard pauses a connection by wanting no input from it.
//! - *pool*: the shared counters in which the shards publish their usage (`shard/limits/allowance.rs`).
//! - *quiet*: a client is quiet if its ping is overdue, because it has been silent for over a third of its session
//!   timeout.
//! - *reserve*: the disk space that the journal leaves free for the snapshot that allows old files to be deleted.
//! - *resting*: the state of a member between two roles. The member neither votes nor takes a role until its disk
//!   writes have finished and its disk matches its memory.
//! - *visit*: the part of a turn in which a shard serves one connection, until the visit's budget is used up.
//! - *withheld*: a shard withholds a connection's output by not sending it until a new lease arrives, or until a
//!   quiet client sends a packet.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod admin;
pub mod replica;
pub mod shard;

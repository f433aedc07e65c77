//! Serves the requests that a shard answers from its own copy of the tree. `serve.rs` is the usual way, and `burst.rs`
//! its fast path. The other files are for reads that wait, or that are too large for one turn.

pub(super) mod announced;
pub(super) mod barrier;
pub(super) mod burst;
pub(super) mod large_reads;
pub(super) mod later_events;
pub(super) mod lending;
pub(super) mod long_reply;
pub(super) mod pages;
pub(super) mod reading;
pub(super) mod serve;
pub(super) mod shared_bodies;
pub(super) mod watches;
pub(super) mod wider_reads;

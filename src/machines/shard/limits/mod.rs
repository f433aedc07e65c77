//! Bounds what clients may take of a shard's time and memory.

pub(super) mod admission;
pub(super) mod allowance;
pub(super) mod budget;
pub(super) mod outstanding;
pub(super) mod oversized;
pub(super) mod pool;
pub(super) mod slices;
pub(super) mod throttle;

//! Speeds up journal replay by prefetching the next records and their znodes, so that the CPU cache misses overlap.
//!
//! In a long replay, neither the journal buffer nor the tree is in the CPU cache. One record has three or four cache
//! misses of 100 ns each. A hundred records that are prefetched together wait little longer than one.

use std::hint::black_box;
use std::iter::Peekable;

use ringkeeper_state::tree::Tree;
use ringkeeper_wire::codec::txn;

/// How far to look ahead: little enough that all of it is still in the L2 cache when it is replayed.
const WINDOW_BYTES: usize = 32 << 10;
const CACHE_LINE_BYTES: usize = 64;

/// One segment's records, some of which have been prefetched.
pub(super) struct Prefetcher<'a, I: Iterator<Item = &'a [u8]>> {
    bytes: &'a [u8],
    records: Peekable<I>,
    /// The offset in `bytes` up to which records have been prefetched.
    prefetched_end: usize,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Prefetcher<'a, I> {
    /// `records`: those in `bytes`, in their order.
    pub(super) fn new(bytes: &'a [u8], records: I) -> Self {
        Prefetcher { bytes, records: records.peekable(), prefetched_end: 0 }
    }

    /// Call before `record`, a slice of `bytes`, is replayed into `tree`. Prefetches the next window if needed.
    pub(super) fn advance_to(&mut self, record: &[u8], tree: &Tree) {
        let start = self.bytes.as_ptr().addr();
        let offset = |record: &[u8]| record.as_ptr().addr() - start;
        let record_offset = offset(record);
        if record_offset < self.prefetched_end {
            return;
        }
        self.prefetched_end = record_offset + WINDOW_BYTES;
        let window = &self.bytes[record_offset..self.prefetched_end.min(self.bytes.len())];
        // Read one byte of each cache line, to load the window into the cache.
        window.iter().step_by(CACHE_LINE_BYTES).for_each(|byte| _ = black_box(*byte));
        let inside = std::iter::from_fn(|| self.records.next_if(|record| offset(record) < self.prefetched_end));
        tree.prefetch(inside.filter(|record| offset(record) >= record_offset).filter_map(txn::first_path));
    }
}

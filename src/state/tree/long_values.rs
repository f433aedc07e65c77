//! The znodes with long values, so that the operator can be told of them without a walk of the tree.

use std::collections::BTreeSet;

use super::store::{Node, Tree};

/// Shorter values cost their writes nothing here.
const LONG_BYTES: usize = 16 << 10;

/// Lengths and slots.
#[derive(Clone, Default)]
pub(super) struct LongValues(BTreeSet<(usize, u32)>);

impl LongValues {
    /// A slot without a znode has the length 0.
    #[inline(always)]
    pub fn on_resized(&mut self, slot: u32, before: usize, after: usize) {
        if before.max(after) >= LONG_BYTES {
            self.update(slot, before, after);
        }
    }

    #[cold]
    #[inline(never)]
    fn update(&mut self, slot: u32, before: usize, after: usize) {
        self.0.remove(&(before, slot));
        self.0.extend((after >= LONG_BYTES).then_some((after, slot)));
    }
}

impl Tree {
    /// The znode with the longest value, if that has more than `bytes`, and at least 16 KiB.
    pub fn longest_value_above(&self, bytes: usize) -> Option<Node<'_>> {
        self.long_values.0.last().filter(|(length, _)| *length > bytes).map(|(_, slot)| self.node_at(*slot))
    }
}

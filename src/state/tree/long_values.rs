//! An index of the znodes with large values, so that the largest can be reported without scanning the tree.

use std::collections::BTreeSet;

use super::store::{Node, Tree};

/// Shorter values are not indexed, so their writes pay nothing for the index.
const LONG_BYTES: usize = 16 << 10;

/// Pairs of a value's length and the znode's slot.
#[derive(Clone, Default)]
pub(super) struct LongValues(BTreeSet<(usize, u32)>);

impl LongValues {
    /// Records a change of a value's length. `before` is 0 for a create, and `after` is 0 for a delete.
    #[inline(always)]
    pub(super) fn on_resized(&mut self, slot: u32, before: usize, after: usize) {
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

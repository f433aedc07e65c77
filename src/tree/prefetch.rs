//! Fetches znodes into the processor's caches before they are needed. Changes nothing.
//!
//! A lookup waits for memory three times: for the table of names, for the slot, and for the znode. Each wait begins when the one
//! before has ended. For many paths each of the three is done in a short loop of its own, in which the processor waits for many
//! places at once (`tuning/experiments.md`).

use std::hint::black_box;

use super::change::Change;
use super::names::PathHash;
use super::store::Tree;

/// How many znodes a caller should fetch together: they must still be in a near cache when their turn comes.
pub const PREFETCHED: usize = 64;

/// For fewer znodes than this, the second lookup costs more than the fetching saves.
const FEW: usize = 4;

/// Longer paths are not fetched: a client could have a megabyte hashed twice.
const PATH_BYTES_MAX: usize = 512;

impl Tree {
    /// Fetches the znodes at these paths, or the places where they would be inserted. A path may be any bytes.
    pub fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        let hashes = paths.filter(|path| path.len() <= PATH_BYTES_MAX).map(|path| self.names.hash(path));
        in_groups(hashes, |hashes: &[PathHash]| {
            hashes.iter().for_each(|hash| self.names.prefetch(*hash));
            self.prefetch_slots(hashes.iter().filter_map(|hash| self.names.guess(*hash)));
        });
    }

    /// Fetches the znodes that these changes bring, and those that they replace.
    pub fn prefetch_changes<'a>(&self, changes: impl Iterator<Item = &'a Change> + Clone) {
        self.prefetch_slots(changes.clone().filter_map(|change| match change {
            Change::SetData { node, slot } => {
                node.prefetch();
                Some(*slot).filter(|slot| *slot < self.slab.end())
            }
            _ => None,
        }));
        self.prefetch(changes.filter_map(|change| match change {
            Change::Insert { node, .. } | Change::Remove { node, .. } => Some(node.path_bytes()),
            _ => None,
        }));
    }

    fn prefetch_slots(&self, slots: impl Iterator<Item = u32>) {
        in_groups(slots.map(|slot| self.slab.at(slot).node.as_ref()), |nodes| {
            nodes.iter().flatten().for_each(|node| _ = black_box(node.czxid()));
            nodes.iter().flatten().for_each(|node| node.prefetch());
        });
    }
}

/// Calls `fetch` with groups of items, but not with a last group of few.
fn in_groups<T: Copy + Default>(mut items: impl Iterator<Item = T>, fetch: impl Fn(&[T])) {
    let mut group = [T::default(); PREFETCHED];
    loop {
        let count = group.iter_mut().zip(&mut items).map(|(place, item)| *place = item).count();
        if count >= FEW {
            fetch(&group[..count]);
        }
        if count < PREFETCHED {
            return;
        }
    }
}

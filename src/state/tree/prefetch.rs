//! Loads znodes into the CPU cache before a batch of requests needs them.
//!
//! A lookup has three dependent cache misses: the hash table, the slot, and the znode. For a batch of paths, each step
//! runs in its own short loop, so that the misses overlap. The slots that are found serve as hints for the lookups that
//! follow.
//!
//! To prefetch, the code reads a field and passes it to `black_box`, so that the compiler keeps the read.

use std::cell::Cell;
use std::hint::black_box;

use ringkeeper_wire::base::path;
use ringkeeper_wire::codec::txn::Txn;
use smallvec::SmallVec;

use super::change::Change;
use super::slab::{NIL, Slab};
use super::store::Tree;
use super::znode::Znode;
use crate::names::PathHash;

/// How many znodes a caller should prefetch together. They must still be in the CPU cache when they are used.
pub const PREFETCHED: usize = 64;

/// For fewer znodes than this, the fetching costs more than it saves.
const PREFETCH_MIN: usize = 4;

/// How many hints a lookup tries. It may have to skip hints, because some earlier requests needed no lookup.
const HINTS_TRIED_MAX: usize = 4;

/// Longer paths are not prefetched. Prefetching may hash a path a second time, and a client can send a path of 1 MB.
const PATH_BYTES_MAX: usize = 512;

/// The slots that the next lookups will probably find, in order. A hint is always verified by comparing the path.
pub(super) struct Prefetched {
    slots: [Cell<u32>; PREFETCHED],
    /// The unused hints are `slots[next..end]`.
    next: Cell<usize>,
    end: Cell<usize>,
}

impl Prefetched {
    pub(super) fn new() -> Prefetched {
        Prefetched { slots: [const { Cell::new(0) }; PREFETCHED], next: Cell::new(0), end: Cell::new(0) }
    }

    fn set_hints(&self, slots: impl Iterator<Item = u32>) {
        self.next.set(0);
        self.end.set(self.slots.iter().zip(slots).map(|(place, slot)| place.set(slot)).count());
    }

    #[inline]
    fn unused_hints(&self) -> &[Cell<u32>] {
        &self.slots[self.next.get()..self.end.get()]
    }

    /// Returns the first of the next few hints that matches. If none matches, the prediction was wrong, and all hints
    /// are dropped.
    #[inline(always)]
    pub(super) fn take(&self, is_right: impl Fn(u32) -> bool) -> Option<u32> {
        let (first, end) = (self.next.get(), self.end.get());
        for at in first..end.min(first + HINTS_TRIED_MAX) {
            let slot = self.slots[at].get();
            if is_right(slot) {
                self.next.set(at + 1);
                return Some(slot);
            }
        }
        self.next.set(end);
        None
    }
}

impl Tree {
    /// Fetches the znodes at these paths, or the places where they would be inserted. A path may be any bytes.
    pub fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        // The replica's tree serves no reads, so these paths belong to writes.
        if !self.is_shard_copy {
            return self.prefetch_writes(paths);
        }
        let hashes = paths.filter(|path| path.len() <= PATH_BYTES_MAX).map(|path| self.path_index.hash(path));
        in_groups(hashes, |hashes: &[PathHash]| {
            hashes.iter().for_each(|hash| self.path_index.prefetch(*hash));
            self.prefetched.set_hints(hashes.iter().filter_map(|hash| self.path_index.guess(*hash)));
            self.slab.prefetch(self.prefetched.unused_hints().iter().map(Cell::get));
        });
    }

    /// Fetches the znodes of a multi's operations.
    pub fn prefetch_multi(&self, ops: &[Txn<'_>]) {
        if ops.len() >= PREFETCH_MIN {
            self.prefetch_writes(ops.iter().take(PREFETCHED).filter_map(|op| match op {
                Txn::Create { path, .. } | Txn::Delete { path, .. } | Txn::SetData { path, .. } => {
                    Some(path.as_bytes())
                }
                _ => None,
            }));
        }
    }

    /// As [`Tree::prefetch`], and also loads the data that a write needs. For a missing znode, loads its parent.
    fn prefetch_writes<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        let hashed = paths.filter(|path| path.len() <= PATH_BYTES_MAX).map(|path| (self.path_index.hash(path), path));
        in_groups(hashed, |hashed| {
            hashed.iter().for_each(|(hash, _)| self.path_index.prefetch(*hash));
            let mut parents = SmallVec::<[PathHash; PREFETCHED]>::new();
            let mut last_parent: &[u8] = &[];
            self.prefetched.set_hints(hashed.iter().filter_map(|(hash, path)| {
                let slot = self.path_index.guess(*hash);
                if slot.is_none()
                    && let Some(parent) = path::parent_of_bytes(path).filter(|parent| *parent != last_parent)
                {
                    parents.push(self.path_index.hash(parent));
                    last_parent = parent;
                }
                slot
            }));
            let slots = self.prefetched.unused_hints().iter().map(Cell::get);
            self.slab.prefetch(slots.clone());
            self.prefetch_for_change(slots);
            // With a single parent, there are no cache misses to overlap.
            if parents.len() > 1 {
                self.prefetch_parents(&parents);
            }
        });
    }

    /// Fetches znodes that are about to get a child, and the slot of their newest child, which will point to it.
    fn prefetch_parents(&self, hashes: &[PathHash]) {
        hashes.iter().for_each(|hash| self.path_index.prefetch(*hash));
        let mut slots: SmallVec<[u32; PREFETCHED]> =
            hashes.iter().filter_map(|hash| self.path_index.guess(*hash)).collect();
        self.slab.prefetch(slots.iter().copied());
        self.prefetch_for_change(slots.iter().copied());
        slots.iter_mut().for_each(|slot| *slot = self.slab.child_state(self.slab.at(*slot)).first_child);
        for child in slots.iter().filter(|child| **child != NIL) {
            black_box((self.slab.at(*child).prev, self.slab.is_shared(*child)));
        }
    }

    /// Prefetches the new and the old znodes of the first [`PREFETCHED`] changes.
    /// A setData carries its slot, so it needs no lookup. Creates and deletes are prefetched by path afterwards.
    #[inline(never)]
    pub fn prefetch_changes<'a>(&self, changes: impl Iterator<Item = &'a Change> + Clone) {
        let changes = changes.take(PREFETCHED);
        let (mut replaced, mut count, mut has_others) = ([None; PREFETCHED], 0, false);
        for change in changes.clone() {
            match change {
                Change::SetData { node, slot } if *slot < self.slab.end() => {
                    node.prefetch();
                    black_box(self.slab.is_shared(*slot));
                    replaced[count] = self.slab.at(*slot).node.as_ref();
                    count += 1;
                }
                _ => has_others = true,
            }
        }
        prefetch_znodes(&replaced[..count]);
        if !has_others {
            return;
        }
        self.prefetch_writes(changes.filter_map(|change| match change {
            Change::Insert { node, .. } | Change::Remove { node, .. } => Some(node.path_bytes()),
            _ => None,
        }));
    }

    /// Fetches [`PREFETCHED`] siblings. `first` may be any slot that has been in use.
    pub(super) fn prefetch_siblings(&self, first: u32) {
        let next = |slot: &u32| Some(self.slab.at(*slot).next).filter(|next| *next != NIL);
        self.slab.prefetch(std::iter::successors(Some(first), next));
    }

    /// Prefetches two more things that a write to each slot reads: the reference count of the copy-on-write chunk that
    /// holds the slot, and the znode's summand in the tree digest.
    #[inline]
    fn prefetch_for_change(&self, slots: impl Iterator<Item = u32>) {
        slots.for_each(|slot| _ = black_box((self.slab.is_shared(slot), self.digests.summand(slot))));
    }
}

impl Slab {
    /// Prefetches the znodes in at most [`PREFETCHED`] slots.
    #[inline]
    pub(super) fn prefetch(&self, slots: impl Iterator<Item = u32>) {
        let mut nodes = [None; PREFETCHED];
        let count = nodes.iter_mut().zip(slots).map(|(node, slot)| *node = self.at(slot).node.as_ref()).count();
        prefetch_znodes(&nodes[..count]);
    }
}

/// Takes two passes, because a znode's first cache line holds the length that is needed to load the rest.
#[inline]
fn prefetch_znodes(nodes: &[Option<&Znode>]) {
    nodes.iter().flatten().for_each(|node| _ = black_box(node.czxid()));
    nodes.iter().flatten().for_each(|node| node.prefetch());
}

/// Calls `fetch` with groups of up to [`PREFETCHED`] items. Skips a last group of fewer than `PREFETCH_MIN`.
fn in_groups<T: Copy + Default>(mut items: impl Iterator<Item = T>, fetch: impl Fn(&[T])) {
    let mut group = [T::default(); PREFETCHED];
    loop {
        let count = group.iter_mut().zip(&mut items).map(|(place, item)| *place = item).count();
        if count >= PREFETCH_MIN {
            fetch(&group[..count]);
        }
        if count < PREFETCHED {
            return;
        }
    }
}

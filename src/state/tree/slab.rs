//! The array that holds a tree's znodes. Each entry, a *slot*, has a znode and the links to its parent and siblings.
//! The tree's code names a znode by the number of its slot. Two trees may give the same znode different slot numbers.
//!
//! Slots are allocated in copy-on-write chunks. Growing never moves existing slots, and a clone of the tree shares
//! every chunk that neither side has changed. When the replica fills a new chunk, it offers the chunk to the shards. So
//! the slots of unchanging znodes exist only once, however many shards there are.
//!
//! The fields that depend on children, such as pzxid and cversion, are in a separate [`ChildState`] record. Most znodes
//! are leaves and have none.

use std::array;

use ringkeeper_wire::base::Zxid;
use triomphe::Arc;

use super::znode::Znode;
pub(super) use crate::names::NIL;

/// The root's slot.
pub(super) const ROOT: u32 = 0;

/// The number of slots that are allocated together, and copied together when a shared one changes. Such a copy
/// increments a reference count for each slot, so chunks must be small.
const CHUNK: u32 = 256;

type Chunk = [Slot; CHUNK as usize];

const CHILD_STATES_PER_CHUNK: u32 = 4096;

/// A znode, with the slot numbers of its siblings and its parent. [`NIL`] means none.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    /// `None` while the slot is free. `next` then points to the next free slot.
    pub node: Option<Znode>,
    pub next: u32,
    pub prev: u32,
    pub parent: u32,
    /// The index of its [`ChildState`], or [`NIL`].
    child_state: u32,
}

const _: () = assert!(size_of::<Slot>() == 24);

/// The fields of a znode that its children change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ChildState {
    pub pzxid: Zxid,
    /// The stored cversion, which counts only the creates of children (parity ZN-07).
    pub cversion: i32,
    pub num_children: u32,
    /// The head of the list of children. In a free record, the next free record.
    pub first_child: u32,
    /// The number of descendants. It is maintained at each write, so that getAllChildrenNumber and quotas need not walk
    /// a large subtree.
    pub descendant_count: u32,
    /// The total data length of the descendants.
    pub bytes_below: u64,
}

impl ChildState {
    /// The values for a znode that was created at `czxid` and never had a child.
    fn of_leaf(czxid: Zxid) -> ChildState {
        ChildState { pzxid: czxid, cversion: 0, num_children: 0, first_child: NIL, descendant_count: 0, bytes_below: 0 }
    }
}

impl Slot {
    /// A znode that is in no list yet.
    pub(super) fn new(node: Znode, parent: u32) -> Slot {
        Slot { node: Some(node), next: NIL, prev: NIL, parent, child_state: NIL }
    }

    fn vacant(next: u32) -> Slot {
        Slot { node: None, next, prev: NIL, parent: NIL, child_state: NIL }
    }

    fn is_same(&self, other: &Slot) -> bool {
        let fields = |Slot { node, next, prev, parent, child_state }: &Slot| {
            (node.as_ref().map(Znode::address), *next, *prev, *parent, *child_state)
        };
        fields(self) == fields(other)
    }

    /// The znode of a slot in use.
    #[inline]
    pub(super) fn znode(&self) -> &Znode {
        self.node.as_ref().expect("a slot in use")
    }
}

#[derive(Clone)]
pub(super) struct Slab {
    chunks: Vec<Arc<Chunk>>,
    /// One past the highest slot ever used.
    end: u32,
    /// The head of the list of free slots.
    first_free: u32,
    used_count: u32,
    /// The [`ChildState`] records, in allocations of `CHILD_STATES_PER_CHUNK` each.
    child_states: Vec<Vec<ChildState>>,
    /// The head of the list of free [`ChildState`] records.
    free_child_state: u32,
    /// The number of znodes that have ever had a child.
    parent_count: u32,
}

/// A chunk of slots that a tree offers to its copies.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The chunk's index in `Slab::chunks`.
    number: u32,
    chunk: Arc<Chunk>,
}

/// The slots as they were at one moment.
pub(super) struct FrozenSlots(Vec<Arc<Chunk>>);

impl FrozenSlots {
    pub(super) fn at(&self, slot: u32) -> &Slot {
        &self.0[(slot / CHUNK) as usize][(slot % CHUNK) as usize]
    }
}

impl Slab {
    pub(super) fn new() -> Slab {
        Slab {
            chunks: Vec::new(),
            end: 0,
            first_free: NIL,
            used_count: 0,
            child_states: Vec::new(),
            free_child_state: NIL,
            parent_count: 0,
        }
    }

    /// One past the highest slot ever used.
    pub(super) fn end(&self) -> u32 {
        self.end
    }

    /// The memory in bytes, including chunks that are shared with other trees.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.chunks.len() * CHUNK as usize * size_of::<Slot>()
            + self.child_states.len() * CHILD_STATES_PER_CHUNK as usize * size_of::<ChildState>()
    }

    /// The slot after `at` in a pre-order walk of the subtree `top`. `None` at the end.
    pub(super) fn next_in_preorder(&self, top: u32, mut at: u32) -> Option<u32> {
        let child = self.child_state(self.at(at)).first_child;
        if child != NIL {
            return Some(child);
        }
        while at != top {
            let slot = self.at(at);
            if slot.next != NIL {
                return Some(slot.next);
            }
            at = slot.parent;
        }
        None
    }

    /// Takes a copy-on-write snapshot of the slots.
    pub(super) fn freeze(&self) -> FrozenSlots {
        FrozenSlots(self.chunks.clone())
    }

    /// Call after a create, with the value that [`Slab::end`] had before it. If the create took the first slot of a new
    /// chunk, the previous chunk is full, and is returned for the shards to share.
    #[inline]
    pub(super) fn offer(&self, end_before: u32) -> Option<Offer> {
        let started_chunk = end_before.is_multiple_of(CHUNK) && self.end > end_before;
        let number = (end_before / CHUNK).checked_sub(1).filter(|_| started_chunk)?;
        Some(Offer { number, chunk: self.chunks[number as usize].clone() })
    }

    /// Replaces this tree's chunk by the offered chunk, if their content is the same.
    pub(super) fn accept(&mut self, offer: &Offer) {
        if let Some(own) = self.chunks.get_mut(offer.number as usize)
            && own.iter().zip(offer.chunk.iter()).all(|(own, other)| own.is_same(other))
        {
            *own = offer.chunk.clone();
        }
    }

    pub(super) fn used_count(&self) -> usize {
        self.used_count as usize
    }

    pub(super) fn parents(&self) -> u64 {
        u64::from(self.parent_count)
    }

    #[inline]
    pub(super) fn at(&self, slot: u32) -> &Slot {
        &self.chunks[(slot / CHUNK) as usize][(slot % CHUNK) as usize]
    }

    #[inline]
    pub(super) fn at_mut(&mut self, slot: u32) -> &mut Slot {
        let chunk = &mut self.chunks[(slot / CHUNK) as usize];
        if !chunk.is_unique() {
            unshare(chunk);
        }
        &mut Arc::get_mut(chunk).expect("the chunk was just unshared")[(slot % CHUNK) as usize]
    }

    /// Whether a change of the slot has to copy its chunk first.
    #[inline]
    pub(super) fn is_shared(&self, slot: u32) -> bool {
        !self.chunks[(slot / CHUNK) as usize].is_unique()
    }

    /// The fields of the slot's znode that its children change.
    #[inline]
    pub(super) fn child_state(&self, slot: &Slot) -> ChildState {
        match slot.child_state {
            NIL => ChildState::of_leaf(slot.znode().czxid()),
            index => {
                self.child_states[(index / CHILD_STATES_PER_CHUNK) as usize][(index % CHILD_STATES_PER_CHUNK) as usize]
            }
        }
    }

    /// As [`Slab::child_state`], but mutable. Allocates the record if the znode has none.
    pub(super) fn child_state_mut(&mut self, slot: u32) -> &mut ChildState {
        let mut index = self.at(slot).child_state;
        if index == NIL {
            index = self.new_child_state(ChildState::of_leaf(self.at(slot).znode().czxid()));
            self.at_mut(slot).child_state = index;
        }
        self.child_state_at(index)
    }

    #[inline]
    fn child_state_at(&mut self, index: u32) -> &mut ChildState {
        &mut self.child_states[(index / CHILD_STATES_PER_CHUNK) as usize][(index % CHILD_STATES_PER_CHUNK) as usize]
    }

    fn new_child_state(&mut self, child_state: ChildState) -> u32 {
        let index = self.free_child_state;
        if index != NIL {
            self.free_child_state = std::mem::replace(self.child_state_at(index), child_state).first_child;
            return index;
        }
        if self.child_states.last().is_none_or(|chunk| chunk.len() == CHILD_STATES_PER_CHUNK as usize) {
            self.child_states.push(Vec::with_capacity(CHILD_STATES_PER_CHUNK as usize));
        }
        let chunk = self.child_states.len() - 1;
        self.child_states[chunk].push(child_state);
        (chunk * CHILD_STATES_PER_CHUNK as usize + self.child_states[chunk].len() - 1) as u32
    }

    /// Sets pzxid and cversion. A znode that never had a child needs no record for them. Returns the old values if they
    /// differ.
    pub(super) fn set_stat(&mut self, slot: u32, pzxid: Zxid, cversion: i32) -> Option<(Zxid, i32)> {
        let old = self.child_state(self.at(slot));
        if (old.pzxid, old.cversion) == (pzxid, cversion) {
            return None;
        }
        let child_state = self.child_state_mut(slot);
        (child_state.pzxid, child_state.cversion) = (pzxid, cversion);
        self.parent_count = self.parent_count + u32::from(cversion != 0) - u32::from(old.cversion != 0);
        Some((old.pzxid, old.cversion))
    }

    /// Links a znode into its parent's list after `prev`, or at the front if `prev` is `NIL`. Returns the next sibling.
    #[inline(always)]
    pub(super) fn link_sibling(&mut self, slot: u32, parent: u32, prev: u32) -> u32 {
        let child_state = self.child_state_mut(parent);
        child_state.num_children += 1;
        let next = match prev {
            NIL => std::mem::replace(&mut child_state.first_child, slot),
            prev => std::mem::replace(&mut self.at_mut(prev).next, slot),
        };
        if next != NIL {
            self.at_mut(next).prev = slot;
        }
        let place = self.at_mut(slot);
        (place.parent, place.next, place.prev) = (parent, next, prev);
        next
    }

    /// Adds `znodes` and `bytes` of data, which may be negative, to the totals of `parent` and all its ancestors.
    pub(super) fn add_to_ancestor_totals(&mut self, parent: u32, znodes: i32, bytes: i64) {
        let mut at = parent;
        while at != NIL {
            let &Slot { child_state, parent, .. } = self.at(at);
            let child_state = self.child_state_at(child_state);
            child_state.descendant_count = child_state.descendant_count.wrapping_add_signed(znodes);
            child_state.bytes_below = child_state.bytes_below.wrapping_add_signed(bytes);
            at = parent;
        }
    }

    /// Computes `descendant_count` and `bytes_below` for all znodes of a newly loaded tree.
    pub(super) fn compute_descendant_totals(&mut self) {
        for at in 0..self.end {
            let (parent, bytes) = (self.at(at).parent, self.at(at).znode().data_len());
            if parent != NIL {
                let child_state = self.child_state_mut(parent);
                child_state.descendant_count += 1;
                child_state.bytes_below += bytes as u64;
            }
        }
        // So far only direct children are counted. Now add each parent's totals to its own parent. Going from long
        // paths to short paths handles children before their parents.
        let has_children = |slot: &u32| self.child_state(self.at(*slot)).num_children > 0;
        let parents = (0..self.end).filter(has_children);
        let mut parents: Vec<(usize, u32)> =
            parents.map(|slot| (self.at(slot).znode().path_bytes().len(), slot)).collect();
        parents.sort_unstable_by(|one, other| other.cmp(one));
        for (_, slot) in parents {
            let (ChildState { descendant_count, bytes_below, .. }, parent) =
                (self.child_state(self.at(slot)), self.at(slot).parent);
            if parent != NIL {
                let child_state = self.child_state_mut(parent);
                child_state.descendant_count += descendant_count;
                child_state.bytes_below += bytes_below;
            }
        }
    }

    /// Allocates a slot, the most recently freed one first. It stays empty until its `node` is set.
    #[inline]
    pub(super) fn allocate(&mut self) -> u32 {
        self.used_count += 1;
        if self.first_free != NIL {
            let slot = self.first_free;
            self.first_free = self.at(slot).next;
            self.at_mut(slot).next = NIL;
            return slot;
        }
        let slot = self.end;
        assert!(slot < NIL, "more znodes than slot numbers");
        if slot / CHUNK == self.chunks.len() as u32 {
            self.chunks.push(vacant_chunk());
        }
        self.end += 1;
        slot
    }

    /// Frees a slot and its `ChildState`, and returns the slot's old content.
    pub(super) fn free_slot(&mut self, slot: u32) -> Slot {
        let free = std::mem::replace(&mut self.first_free, slot);
        self.used_count -= 1;
        let mut old = std::mem::replace(self.at_mut(slot), Slot::vacant(free));
        let index = std::mem::replace(&mut old.child_state, NIL);
        if index != NIL {
            self.parent_count -= u32::from(self.child_state_at(index).cversion != 0);
            self.child_state_at(index).first_child = std::mem::replace(&mut self.free_child_state, index);
        }
        old
    }
}

// These two are never inlined. Otherwise each function that touches a slot would reserve stack for a whole chunk.

#[cold]
#[inline(never)]
fn unshare(chunk: &mut Arc<Chunk>) {
    Arc::make_mut(chunk);
}

#[cold]
#[inline(never)]
fn vacant_chunk() -> Arc<Chunk> {
    Arc::new(array::from_fn(|_| Slot::vacant(NIL)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Meta;

    #[test]
    fn the_last_slot_given_back_is_taken_first() {
        let mut slab = Slab::new();
        let slots: Vec<u32> = (0..CHUNK + 2).map(|_| slab.allocate()).collect();
        assert_eq!(slots, (0..CHUNK + 2).collect::<Vec<_>>());
        slab.free_slot(5);
        slab.free_slot(CHUNK + 1);
        assert_eq!((slab.used_count(), slab.end()), (CHUNK as usize, CHUNK + 2));
        assert_eq!([slab.allocate(), slab.allocate(), slab.allocate()], [CHUNK + 1, 5, CHUNK + 2]);
    }

    #[test]
    fn a_copy_shares_the_chunks_that_neither_has_changed() {
        let mut slab = Slab::new();
        (0..3 * CHUNK).for_each(|_| _ = slab.allocate());
        let mut copy = slab.clone();
        slab.at_mut(0).parent = 7;
        copy.at_mut(CHUNK).parent = 8;
        let [parents, copied] = [&slab, &copy].map(|slab| [0, CHUNK, 2 * CHUNK].map(|slot| slab.at(slot).parent));
        assert_eq!((parents, copied), ([7, NIL, NIL], [NIL, 8, NIL]));
        let shared: Vec<bool> = slab.chunks.iter().zip(&copy.chunks).map(|(a, b)| Arc::ptr_eq(a, b)).collect();
        assert_eq!(shared, [false, false, true]);
    }

    #[test]
    fn only_a_znode_with_children_has_a_record_and_it_is_used_again() {
        let mut slab = Slab::new();
        let put = |slab: &mut Slab, zxid| {
            let slot = slab.allocate();
            let meta = Meta { czxid: Zxid(zxid), ..Meta::default() };
            *slab.at_mut(slot) = Slot::new(Znode::new(&meta, "/a", None), NIL);
            slot
        };
        let [parent, child, other] = [1, 2, 3].map(|zxid| put(&mut slab, zxid));
        slab.set_stat(child, Zxid(2), 0);
        assert_eq!((slab.child_states.len(), slab.child_state(slab.at(child))), (0, ChildState::of_leaf(Zxid(2))));
        slab.link_sibling(child, parent, NIL);
        slab.set_stat(parent, Zxid(2), 1);
        let child_state =
            ChildState { cversion: 1, num_children: 1, first_child: child, ..ChildState::of_leaf(Zxid(2)) };
        assert_eq!((slab.child_states[0].len(), slab.child_state(slab.at(parent))), (1, child_state));
        slab.free_slot(child);
        slab.free_slot(parent);
        slab.set_stat(other, Zxid(9), 4);
        assert_eq!((slab.child_states[0].len(), slab.child_state(slab.at(other)).pzxid), (1, Zxid(9)));
    }
}

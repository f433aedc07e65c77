//! Keeps each parent's linked list of children in a fixed order: descending by czxid, and then by [`rank`].
//!
//! The order depends only on the znodes, so all members list children in the same order. Inserting and loading maintain
//! it, so a listing need not sort. A new child normally goes to the front. Only children of the same multi, which share
//! a czxid, need a search.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringkeeper_wire::base::Zxid;

use super::slab::{NIL, Slab};
use super::znode::Znode;

/// A search records a shortcut each time it has passed this many siblings.
const STRIDE: usize = 16;

/// Orders siblings with equal czxids: by the length of the path, and then by its bytes. So `n10` ranks above `n9`. A
/// multi that creates numbered children in ascending order thus puts each at the front, without a search.
#[inline]
fn rank(node: &Znode) -> (usize, &[u8]) {
    (node.path_bytes().len(), node.path_bytes())
}

/// A parent's slot, and a child's rank.
type Key = (u32, usize, Box<[u8]>);

fn key(parent: u32, node: &Znode) -> Key {
    let (length, path) = rank(node);
    (parent, length, path.into())
}

/// Starting points among the siblings that one multi creates. Without them, a multi would take quadratic time.
#[derive(Default)]
pub(super) struct Shortcuts {
    /// The zxid of the multi that the shortcuts belong to.
    czxid: Zxid,
    /// The slots of some of its znodes. A slot may have been freed or reused since, so each is verified before use.
    slots: BTreeMap<Key, u32>,
}

impl Shortcuts {
    /// Inserts the new znode in `slot` into its parent's list.
    ///
    /// The znode goes before all children from earlier transactions, so their `next` links do not change. A long read
    /// that is still following those links ([`ReadPoint`](super::ReadPoint)) relies on that.
    #[inline(always)]
    pub(super) fn insert(&mut self, slab: &mut Slab, slot: u32, czxid: Zxid, parent: u32) {
        let next = slab.link_sibling(slot, parent, NIL);
        if next != NIL && slab.at(next).znode().czxid() == czxid {
            self.move_back(slab, slot, parent, next);
        }
    }

    /// `slot` has just been put at the front. If `next` belongs before it, unlinks it and inserts it at its sorted
    /// position.
    #[inline(never)]
    fn move_back(&mut self, slab: &mut Slab, slot: u32, parent: u32, next: u32) {
        if slab.precedes(next, slot) {
            let child_state = slab.child_state_mut(parent);
            (child_state.first_child, child_state.num_children) = (next, child_state.num_children - 1);
            slab.at_mut(next).prev = NIL;
            slab.link_sibling(slot, parent, self.predecessor(slab, slot, parent, next));
        }
    }

    /// The sibling after which `slot` belongs. The search starts at the nearest shortcut, or at `first`.
    fn predecessor(&mut self, slab: &Slab, slot: u32, parent: u32, first: u32) -> u32 {
        let czxid = slab.at(slot).znode().czxid();
        if std::mem::replace(&mut self.czxid, czxid) != czxid {
            self.slots.clear();
        }
        let (mut at, mut steps) = (self.nearest(slab, slot, parent).unwrap_or(first), 0);
        while slab.precedes(slab.at(at).next, slot) {
            (at, steps) = (slab.at(at).next, steps + 1);
            if steps % STRIDE == 0 {
                self.slots.insert(key(parent, slab.at(at).znode()), at);
            }
        }
        at
    }

    /// The closest shortcut before the znode in `slot`. Removes stale shortcuts on the way.
    fn nearest(&mut self, slab: &Slab, slot: u32, parent: u32) -> Option<u32> {
        if self.slots.is_empty() {
            return None;
        }
        let from = key(parent, slab.at(slot).znode());
        loop {
            let (key, &at) = self.slots.range(&from..).next().filter(|(key, _)| key.0 == parent)?;
            let is_there = slab.at(at).node.as_ref().is_some_and(|node| node.has_path(&key.2));
            if is_there && slab.at(at).parent == parent && slab.precedes(at, slot) {
                return Some(at);
            }
            self.slots.remove(&key.clone());
        }
    }
}

impl Slab {
    /// Whether `sibling` was created together with the znode in `slot`, and comes before it.
    #[inline]
    fn precedes(&self, sibling: u32, slot: u32) -> bool {
        sibling != NIL && {
            let (sibling, node) = (self.at(sibling).znode(), self.at(slot).znode());
            sibling.czxid() == node.czxid() && rank(sibling) > rank(node)
        }
    }

    /// Orders all lists of siblings in a tree that has just been loaded.
    pub(super) fn sort_siblings(&mut self) {
        // One pass in the order of the slots reads each znode once, and mostly from consecutive memory.
        let czxids = Vec::from_iter((0..self.end()).map(|slot| self.at(slot).znode().czxid()));
        let begins_list = |slot: &u32| self.at(*slot).prev == NIL && self.at(*slot).next != NIL;
        let mut siblings = Vec::new();
        for first in Vec::from_iter((0..self.end()).filter(begins_list)) {
            siblings.clear();
            siblings.extend(std::iter::successors(Some(first), |at| Some(self.at(*at).next).filter(|it| *it != NIL)));
            let name = |slot: &u32| Reverse(rank(self.at(*slot).znode()));
            siblings.sort_unstable_by_key(|slot| Reverse(czxids[*slot as usize]));
            for together in siblings.chunk_by_mut(|one, other| czxids[*one as usize] == czxids[*other as usize]) {
                together.sort_unstable_by_key(name);
            }
            let parent = self.at(first).parent;
            let child_state = self.child_state_mut(parent);
            (child_state.first_child, child_state.num_children) = (NIL, 0);
            for slot in siblings.iter().rev() {
                self.link_sibling(*slot, parent, NIL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::super::{Meta, Tree, TreeRules, Znode};
    use super::*;

    fn toggle(tree: &mut Tree, path: &str, czxid: i64) {
        if let Some(slot) = tree.slot_of(path) {
            tree.unlink(slot);
        } else {
            tree.insert_builtin(&Znode::new(&Meta { czxid: Zxid(czxid), ..Meta::default() }, path, None));
        }
    }

    fn listed(tree: &Tree, parent: &str) -> Vec<(Zxid, usize, String)> {
        tree.child_nodes(&tree.get(parent).unwrap())
            .map(|it| (it.znode().czxid(), it.path().len(), it.path().into()))
            .collect()
    }

    #[test]
    fn large_multis_rollbacks_and_a_copy_for_a_learner_give_one_order() {
        let (mut tree, mut rng) = (Tree::new(TreeRules::default()), SplitMix64(1));
        let parents = ["/a", "/b"];
        parents.iter().for_each(|parent| toggle(&mut tree, parent, 1));
        for round in 4..40 {
            tree.savepoint();
            for _ in 0..rng.below(1500) {
                toggle(&mut tree, &format!("{}/{}", parents[rng.below(2) as usize], rng.below(400)), round / 2);
            }
            if round % 2 == 0 {
                tree.rollback()
            } else {
                tree.release()
            }
            let (mut image, mut loader) = (tree.image(), Tree::loader(TreeRules::default()));
            while let Some(node) = image.next_znode() {
                loader.node(node.znode.clone(), node.pzxid, node.cversion);
            }
            let copy = loader.finish(0).unwrap();
            for parent in ["/", "/zookeeper", "/a", "/b"] {
                assert!(listed(&tree, parent).iter().rev().is_sorted(), "{parent} in round {round}");
                assert_eq!(listed(&copy, parent), listed(&tree, parent));
            }
        }
    }

    #[test]
    fn a_search_begins_near_its_goal() {
        let mut tree = Tree::new(TreeRules::default());
        (0..5000).rev().for_each(|n| toggle(&mut tree, &format!("/{n:04}"), 1));
        let last = tree.slot_of("/0000").unwrap();
        let start = tree.shortcuts.nearest(&tree.slab, last, tree.slab.at(last).parent).unwrap();
        assert!(tree.slab.at(start).znode().path() <= "/0017");
    }
}

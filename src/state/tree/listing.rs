//! Iterates in batches over a znode's children or a session's ephemerals, of which there may be millions. The iterator
//! holds a copy-on-write snapshot, so later changes of the tree do not affect it.

use std::hint::black_box;
use std::vec;

use ringkeeper_wire::base::SessionId;

use super::slab::{FrozenSlots, NIL};
use super::store::{Node, Tree, name_start};
use super::znode::{Znode, text};

/// A snapshot of the tree's slots, and a cursor over the slots to list.
pub struct Listing {
    slots: FrozenSlots,
    remaining: Cursor,
    /// The offset in each path at which the listed name begins.
    start: usize,
}

enum Cursor {
    /// Follows the linked list of siblings from this slot.
    Siblings(u32),
    /// Visits these slots, which hold ephemerals.
    Each(vec::IntoIter<u32>),
}

impl Tree {
    /// The names of the znode's children, newest first. Taking the snapshot costs a few microseconds per 100,000 znodes
    /// in the tree.
    pub fn list_children(&self, node: &Node<'_>) -> Listing {
        let remaining = Cursor::Siblings(node.first_child());
        Listing { slots: self.slab.freeze(), remaining, start: name_start(node.znode()) }
    }

    /// The names of all the znode's children at once.
    pub(crate) fn child_names<'a>(&'a self, node: &Node<'a>) -> Vec<&'a [u8]> {
        let mut children = Vec::with_capacity(node.num_children());
        children.extend(self.child_nodes(node).map(|child| child.znode()));
        names_of(&children, name_start(node.znode())).collect()
    }

    /// The paths of the session's ephemerals, in unspecified order. Costs a few nanoseconds per ephemeral.
    pub fn list_ephemerals(&self, session: SessionId) -> Listing {
        self.list_paths(self.ephemerals.get(&session).into_iter().flatten().copied().collect())
    }

    /// The sessions that own ephemerals, each with its count, and all paths grouped by session in the same order.
    pub fn list_all_ephemerals(&self) -> (Vec<(SessionId, usize)>, Listing) {
        let owners = self.ephemerals.iter().map(|(session, slots)| (*session, slots.len())).collect();
        (owners, self.list_paths(self.ephemerals.values().flatten().copied().collect()))
    }

    fn list_paths(&self, remaining: Vec<u32>) -> Listing {
        Listing { slots: self.slab.freeze(), remaining: Cursor::Each(remaining.into_iter()), start: 0 }
    }
}

/// The znodes' names. The first two loops load the znodes into the CPU cache, so that the cache misses overlap.
fn names_of<'a>(nodes: &[&'a Znode], start: usize) -> impl Iterator<Item = &'a [u8]> {
    nodes.iter().for_each(|node| _ = black_box(node.czxid()));
    nodes.iter().for_each(|node| _ = black_box(node.path_bytes().last().copied()));
    nodes.iter().map(move |node| &node.path_bytes()[start..])
}

impl Cursor {
    fn next<'a>(&mut self, slots: &'a FrozenSlots) -> Option<&'a Znode> {
        let slot = match self {
            Cursor::Siblings(NIL) => return None,
            Cursor::Siblings(next) => std::mem::replace(next, slots.at(*next).next),
            Cursor::Each(remaining) => remaining.next()?,
        };
        Some(slots.at(slot).znode())
    }
}

impl Listing {
    /// Returns up to `max` names. Stops soon after their total length reaches `bytes_max`.
    pub(crate) fn next_names(&mut self, max: usize, bytes_max: usize) -> Vec<&[u8]> {
        const PREFETCH_GROUP: usize = 32;
        let (mut names, mut nodes, mut bytes) = (Vec::new(), Vec::new(), 0);
        loop {
            nodes.clear();
            nodes.extend(
                std::iter::from_fn(|| self.remaining.next(&self.slots)).take(PREFETCH_GROUP.min(max - names.len())),
            );
            names.extend(names_of(&nodes, self.start).inspect(|name| bytes += name.len()));
            if nodes.is_empty() || bytes >= bytes_max {
                return names;
            }
        }
    }

    /// Gives the next names to `sink`, at most `max`. Returns whether there may be more.
    pub fn next(&mut self, max: usize, mut sink: impl FnMut(&str)) -> bool {
        for _ in 0..max {
            let Some(node) = self.remaining.next(&self.slots) else { return false };
            sink(text(&node.path_bytes()[self.start..]));
        }
        true
    }
}

impl std::fmt::Debug for Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listing").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Zxid;

    use super::*;
    use crate::tree::{Meta, TreeRules, Znode};

    #[test]
    fn what_happens_to_the_tree_meanwhile_does_not_show() {
        const OWNER: i64 = 7;
        let mut tree = Tree::new(TreeRules::default());
        let insert_builtin = |tree: &mut Tree, path: &str, owner: i64| {
            tree.insert_builtin(&Znode::new(&Meta { owner, ..Meta::default() }, path, None));
        };
        insert_builtin(&mut tree, "/a", 0);
        (0..600).for_each(|number| insert_builtin(&mut tree, &format!("/a/{number}"), OWNER));
        for max in [1, 100, 600, 601] {
            let children = tree.list_children(&tree.get("/a").unwrap());
            let ephemerals = tree.list_ephemerals(SessionId(OWNER));
            for (mut listing, prefix) in [(children, ""), (ephemerals, "/a/")] {
                let mut listed = Vec::new();
                while listing.next(max, |name| listed.push(name.to_owned())) {
                    // Add children, and move an existing child to another slot.
                    insert_builtin(&mut tree, &format!("/a/{}-{max}-{}", prefix.len(), listed.len()), OWNER);
                    let slot = tree.slot_of("/a/5").unwrap();
                    let node = tree.unlink(slot);
                    insert_builtin(&mut tree, &format!("/a/{}+{max}+{}", prefix.len(), listed.len()), OWNER);
                    let (hash, parent) = (tree.path_index.hash(node.path_bytes()), tree.slot_of("/a").unwrap());
                    tree.link(hash, node, Zxid::ZERO, 0, parent);
                }
                listed.retain(|name| !name.contains(['-', '+']));
                listed.sort_unstable();
                let mut expected: Vec<String> = (0..600).map(|number| format!("{prefix}{number}")).collect();
                expected.sort_unstable();
                assert_eq!(listed, expected);
            }
        }
        let mut empty = tree.list_children(&tree.get("/a/1").unwrap());
        assert!(!empty.next(5, |name| panic!("{name} is nobody's child")));
    }
}

//! The names of many znodes at one moment, to be read in slices: a znode may have millions of children, and a session
//! as many ephemerals.

use std::hint::black_box;
use std::vec;

use ringkeeper_wire::base::SessionId;

use super::slab::{FrozenSlots, NIL};
use super::store::{Node, Tree, name_start};
use super::znode::{Znode, text};

/// The slots at that moment. Those that have not changed since are shared with the tree.
pub struct Listing {
    slots: FrozenSlots,
    places: Places,
    /// The offset in each path at which the listed name begins.
    start: usize,
}

enum Places {
    /// Siblings, from this one on.
    Threaded(u32),
    Each(vec::IntoIter<u32>),
}

impl Tree {
    /// The names (not the paths) of the znode's children, the newest first. Takes some microseconds for a hundred
    /// thousand znodes of the tree.
    pub fn list_children(&self, node: &Node<'_>) -> Listing {
        let places = Places::Threaded(node.first_child());
        Listing { slots: self.slab.freeze(), places, start: name_start(node.znode()) }
    }

    /// The names of all the znode's children at once.
    pub(crate) fn child_names<'a>(&'a self, node: &Node<'a>) -> Vec<&'a [u8]> {
        let mut children = Vec::with_capacity(node.num_children());
        children.extend(self.child_nodes(node).map(|child| child.znode()));
        names_of(&children, name_start(node.znode())).collect()
    }

    /// The paths of the session's ephemerals, in no order to rely on. Takes some nanoseconds for each.
    pub fn list_ephemerals(&self, session: SessionId) -> Listing {
        self.list_paths(self.ephemerals.get(&session).into_iter().flatten().copied().collect())
    }

    /// The sessions that own ephemerals with their counts, and the paths of one session after the other.
    #[doc(hidden)]
    pub fn list_all_ephemerals(&self) -> (Vec<(SessionId, usize)>, Listing) {
        let owners = self.ephemerals.iter().map(|(session, slots)| (*session, slots.len())).collect();
        (owners, self.list_paths(self.ephemerals.values().flatten().copied().collect()))
    }

    fn list_paths(&self, places: Vec<u32>) -> Listing {
        Listing { slots: self.slab.freeze(), places: Places::Each(places.into_iter()), start: 0 }
    }
}

/// Reads the znodes in short loops of their own, in which the processor waits for many of them at once.
fn names_of<'a>(nodes: &[&'a Znode], start: usize) -> impl Iterator<Item = &'a [u8]> {
    nodes.iter().for_each(|node| _ = black_box(node.czxid()));
    nodes.iter().for_each(|node| _ = black_box(node.path_bytes().last().copied()));
    nodes.iter().map(move |node| &node.path_bytes()[start..])
}

impl Places {
    fn next<'a>(&mut self, slots: &'a FrozenSlots) -> Option<&'a Znode> {
        let place = match self {
            Places::Threaded(NIL) => return None,
            Places::Threaded(next) => std::mem::replace(next, slots.at(*next).next),
            Places::Each(places) => places.next()?,
        };
        Some(slots.at(place).znode())
    }
}

impl Listing {
    /// The next names: at most `max`, and few beyond `bytes_max`.
    pub(crate) fn next_names(&mut self, max: usize, bytes_max: usize) -> Vec<&[u8]> {
        const TOGETHER: usize = 32;
        let (mut names, mut nodes, mut bytes) = (Vec::new(), Vec::new(), 0);
        loop {
            nodes.clear();
            nodes.extend(std::iter::from_fn(|| self.places.next(&self.slots)).take(TOGETHER.min(max - names.len())));
            names.extend(names_of(&nodes, self.start).inspect(|name| bytes += name.len()));
            if nodes.is_empty() || bytes >= bytes_max {
                return names;
            }
        }
    }

    /// Gives the next names to `sink`, at most `max`. Returns whether there may be more.
    pub fn next(&mut self, max: usize, mut sink: impl FnMut(&str)) -> bool {
        for _ in 0..max {
            let Some(node) = self.places.next(&self.slots) else { return false };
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
                    // One comes, and one that was there goes and comes back in another place.
                    insert_builtin(&mut tree, &format!("/a/{}-{max}-{}", prefix.len(), listed.len()), OWNER);
                    let slot = tree.slot_of("/a/5").unwrap();
                    let node = tree.unlink(slot);
                    insert_builtin(&mut tree, &format!("/a/{}+{max}+{}", prefix.len(), listed.len()), OWNER);
                    let (hash, parent) = (tree.names.hash(node.path_bytes()), tree.slot_of("/a").unwrap());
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

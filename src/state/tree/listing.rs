//! The names of many znodes at one moment, to be read in slices: a znode may have millions of children, and a session
//! as many ephemerals.

use std::vec;

use ringkeeper_wire::base::SessionId;

use super::slab::{FrozenSlots, NIL};
use super::store::{Node, Tree, name_start};
use super::znode::text;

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

    /// The paths of the session's ephemerals, in no order to rely on. Takes some nanoseconds for each.
    pub fn list_ephemerals(&self, session: SessionId) -> Listing {
        let places: Vec<u32> = self.ephemerals.get(&session).into_iter().flatten().copied().collect();
        Listing { slots: self.slab.freeze(), places: Places::Each(places.into_iter()), start: 0 }
    }
}

impl Listing {
    /// Gives the next names to `sink`, at most `max`. Returns whether there may be more.
    pub fn next(&mut self, max: usize, mut sink: impl FnMut(&str)) -> bool {
        for _ in 0..max {
            let place = match &mut self.places {
                Places::Threaded(next) => Some(*next).filter(|next| *next != NIL),
                Places::Each(places) => places.next(),
            };
            let Some(place) = place else { return false };
            let slot = self.slots.at(place);
            sink(text(&slot.znode().path_bytes()[self.start..]));
            if let Places::Threaded(next) = &mut self.places {
                *next = slot.next;
            }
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

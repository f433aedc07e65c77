//! The znodes of one moment, parents first, to be read slowly: a learner is sent all of them.

use super::slab::{NIL, ROOT, Slab};
use super::store::Tree;
use super::walk::SnapshotNode;

/// The slots at that moment. Those that have not changed since are shared with the tree.
#[derive(Clone)]
pub struct TreeImage {
    slab: Slab,
    next: u32,
}

impl Tree {
    /// As the tree is now. Takes some microseconds for a thousand znodes, and more only of those that have children.
    ///
    /// # Panics
    /// While a savepoint is open: what may yet be undone must not be shown.
    pub fn picture(&self) -> TreeImage {
        assert!(!self.undo.is_open(), "a picture inside a savepoint");
        TreeImage { slab: self.slab.clone(), next: ROOT }
    }
}

impl TreeImage {
    /// The next znode, if there is one. Its parent came before it.
    pub fn next_znode(&mut self) -> Option<SnapshotNode<'_>> {
        if self.next == NIL {
            return None;
        }
        let slot = self.slab.at(self.next);
        self.next = self.slab.following(ROOT, self.next).unwrap_or(NIL);
        let family = self.slab.family(slot);
        Some(SnapshotNode { znode: slot.znode(), pzxid: family.pzxid, cversion: family.cversion })
    }
}

//! Iterates over all znodes as of one point in time, while the tree keeps changing. There are two ways:
//!
//! - For a snapshot file, a walk visits the tree's slots in order. Before an unvisited slot changes, its old content is
//!   saved.
//! - For a learner, a [`TreeImage`] is a copy-on-write clone of the slots. It returns parents before their children.
//!
//! Neither may start inside a savepoint, because the half-applied multi may still be rolled back.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ringkeeper_wire::base::Zxid;

use super::prefetch::PREFETCHED;
use super::slab::{NIL, ROOT, Slab};
use super::store::Tree;
use super::znode::Znode;

/// A znode as a snapshot keeps it.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotNode<'a> {
    pub znode: &'a Znode,
    pub pzxid: Zxid,
    /// The stored cversion, which counts only creates. It differs from the cversion in a `Stat`.
    pub cversion: i32,
}

/// The znode, pzxid and cversion in a slot when the walk started. `None` if the slot was free.
type OriginalSlot = Option<(Znode, Zxid, i32)>;

pub(super) struct SnapshotWalk {
    /// The next slot to visit.
    next: u32,
    /// Slots from this index on were allocated after the walk started, and are skipped.
    end: u32,
    /// The original content of the unvisited slots that have changed.
    originals: HashMap<u32, OriginalSlot, FixedState>,
}

impl SnapshotWalk {
    /// Saves the slot's znode before it changes, if the walk has not been there.
    pub(super) fn save_for_snapshot(&mut self, slot: u32, slab: &Slab) {
        if slot < self.next || slot >= self.end {
            return;
        }
        self.originals.entry(slot).or_insert_with(|| {
            let slot = slab.at(slot);
            slot.node.as_ref().map(|node| {
                let child_state = slab.child_state(slot);
                (node.clone(), child_state.pzxid, child_state.cversion)
            })
        });
    }
}

impl Tree {
    /// Begins a snapshot of the tree as it is now. Capture [`Tree::acls`] at the same moment.
    ///
    /// # Panics
    /// If one is open already, or inside a savepoint.
    pub fn snapshot_begin(&mut self) {
        assert!(self.snapshot_walk.is_none(), "a snapshot is being taken already");
        assert!(!self.undo.has_savepoint(), "a snapshot inside a savepoint");
        self.snapshot_walk = Some(SnapshotWalk {
            next: 0,
            end: self.slab.end(),
            originals: HashMap::with_hasher(FixedState::with_seed(self.rules.secret.0)),
        });
    }

    /// Gives the next znodes to `sink`, in no particular order. Looks at `max_nodes` slots at most, free ones included,
    /// so that a call's length is bounded. Returns whether there are more; if not, the snapshot is closed.
    ///
    /// # Panics
    /// If none is open.
    pub fn snapshot_next(&mut self, max_nodes: usize, sink: &mut dyn FnMut(SnapshotNode<'_>)) -> bool {
        let walk = self.snapshot_walk.as_mut().expect("no snapshot is being taken");
        let stop = walk.end.min(walk.next.saturating_add(u32::try_from(max_nodes).unwrap_or(u32::MAX)));
        for slot in walk.next..stop {
            if slot.is_multiple_of(PREFETCHED as u32) {
                self.slab.prefetch(slot..walk.end);
            }
            match walk.originals.remove(&slot) {
                Some(None) => {}
                Some(Some((znode, pzxid, cversion))) => sink(SnapshotNode { znode: &znode, pzxid, cversion }),
                None => {
                    let slot = self.slab.at(slot);
                    if let Some(znode) = &slot.node {
                        let child_state = self.slab.child_state(slot);
                        sink(SnapshotNode { znode, pzxid: child_state.pzxid, cversion: child_state.cversion });
                    }
                }
            }
        }
        walk.next = stop;
        let has_more = stop < walk.end;
        if !has_more {
            self.snapshot_walk = None;
        }
        has_more
    }

    /// Gives the snapshot up, if one is open.
    pub fn snapshot_cancel(&mut self) {
        self.snapshot_walk = None;
    }
}

/// A copy-on-write snapshot of the tree's slots, with a cursor.
#[derive(Clone)]
pub struct TreeImage {
    slab: Slab,
    next: u32,
}

impl Tree {
    /// Captures the current tree. Takes a few microseconds per thousand znodes, and longer if many znodes have
    /// children.
    ///
    /// # Panics
    /// While a savepoint is open, because its changes may still be rolled back.
    pub fn image(&self) -> TreeImage {
        assert!(!self.undo.has_savepoint(), "an image inside a savepoint");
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
        self.next = self.slab.next_in_preorder(ROOT, self.next).unwrap_or(NIL);
        let child_state = self.slab.child_state(slot);
        Some(SnapshotNode { znode: slot.znode(), pzxid: child_state.pzxid, cversion: child_state.cversion })
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Zxid;
    use ringkeeper_wire::codec::txn::{CreateKind, Txn};

    use crate::tree::{Tree, TreeRules};

    fn create(path: &str) -> Txn<'_> {
        let kind = CreateKind::Plain { two: false, ephemeral: false };
        Txn::Create { kind, path: path.into(), data: Some(b"1"[..].into()), acl: vec![].into(), parent_cversion: -1 }
    }

    #[test]
    fn places_freed_reused_and_new_show_what_they_held_when_the_snapshot_began() {
        let mut tree = Tree::new(TreeRules::default());
        for (zxid, path) in [(1, "/a"), (2, "/b"), (3, "/gone")] {
            tree.commit(zxid, &create(path));
        }
        tree.commit(4, &Txn::Delete { path: "/gone".into(), container: false });
        tree.snapshot_begin();
        let mut seen = Vec::new();
        assert!(tree.snapshot_next(1, &mut |node| seen.push((
            node.znode.path().to_string(),
            node.pzxid,
            node.cversion
        ))));
        // Reuse the slot of /b, fill the free slot, and put /new in a new slot. Each step also changes the root.
        tree.commit(5, &Txn::Delete { path: "/b".into(), container: false });
        tree.commit(6, &create("/reuser"));
        tree.commit(7, &create("/filler"));
        tree.commit(8, &create("/new"));
        tree.commit(9, &Txn::SetData { path: "/a".into(), data: None, version: 1 });
        let mut data = Vec::new();
        while tree.snapshot_next(2, &mut |node| {
            seen.push((node.znode.path().to_string(), node.pzxid, node.cversion));
            data.extend_from_slice(node.znode.data().expect("nothing is null yet"));
        }) {}
        seen.sort();
        let expected = [
            ("/", 4, 3),
            ("/a", 1, 0),
            ("/b", 2, 0),
            ("/zookeeper", 0, 0),
            ("/zookeeper/config", 0, 0),
            ("/zookeeper/quota", 0, 0),
        ];
        assert_eq!(seen, expected.map(|(path, pzxid, cversion)| (path.to_string(), Zxid(pzxid), cversion)));
        assert_eq!(data, b"11");
        // The snapshot closed itself; another may begin, and be given up.
        tree.snapshot_begin();
        tree.snapshot_cancel();
        tree.snapshot_begin();
    }
}

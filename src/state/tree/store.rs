//! Defines [`Tree`] and its read operations.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::{Acl, AclList, Id, Perms, SessionId, Stat, Zxid, path};

use super::acl_table::AclTable;
use super::digest::Digests;
use super::edit::Undo;
use super::long_values::LongValues;
use super::prefetch::Prefetched;
use super::siblings::Shortcuts;
use super::slab::{ChildState, NIL, ROOT, Slab, Slot};
use super::snapshot::SnapshotWalk;
use super::znode::{AclId, Meta, TreeRules, Znode, ZnodeKind, text};
use crate::names::{Names, PathHash};

/// One core's index over the shared znodes. ZK: DataTree.
pub struct Tree {
    pub(super) rules: TreeRules,
    pub(super) slab: Slab,
    pub(super) path_index: Names,
    /// The slot of the last lookup, as a hint that is verified by comparing the path. A write looks up the same path
    /// several times, and comparing is cheaper than hashing.
    pub(super) last_slot: Cell<u32>,
    /// As `last_slot`, for parents: several children of one znode are often created one after the other.
    last_parent_slot: Cell<u32>,
    /// The slots that the next lookups will probably find, from the last prefetch.
    pub(super) prefetched: Prefetched,
    /// Speeds up inserting the many children of one multi into their parent's sorted list.
    pub(super) shortcuts: Shortcuts,
    pub(super) acls: AclTable,
    /// The slots of each session's ephemerals.
    pub(super) ephemerals: BTreeMap<SessionId, BTreeSet<u32>>,
    pub(super) ephemeral_count: usize,
    /// The slots of containers and TTL znodes, which the server checks periodically for deletion.
    pub(super) containers_and_ttls: BTreeSet<u32>,
    pub(super) ttl_count: usize,
    /// Paths with a limits node; only the replica's tree keeps them.
    pub(super) quotas: BTreeSet<Box<str>>,
    /// Bytes of all paths and data.
    pub(super) bytes: u64,
    /// An index of the znodes with the largest values.
    pub(super) long_values: LongValues,
    /// The tree's digest, and each znode's summand.
    pub(super) digests: Digests,
    /// Whether this is a shard's copy. A copy has no digest, quota paths or ACL reference counts.
    pub(super) is_shard_copy: bool,
    /// No setACL has a higher zxid. It leaves none in its znode.
    pub(super) acls_set_through: Zxid,
    /// The undo log (`edit.rs`).
    pub(super) undo: Undo,
    /// The progress of the snapshot that is being written, if any.
    pub(super) snapshot_walk: Option<SnapshotWalk>,
}

impl Tree {
    /// The tree of a server that never saw a transaction (parity ZN-31, ZN-32).
    pub fn new(rules: TreeRules) -> Tree {
        let mut tree = Tree::empty(rules);
        tree.insert_builtin(&Znode::new(&Meta::default(), "/", Some(b"")));
        tree.insert_builtin(&Znode::new(&Meta::default(), path::ZOOKEEPER, Some(b"")));
        tree.insert_builtin(&Znode::new(&Meta::default(), path::QUOTA, Some(b"")));
        tree.insert_config();
        tree
    }

    /// A tree without any znode, even without a root.
    pub(super) fn empty(rules: TreeRules) -> Tree {
        Tree {
            rules,
            slab: Slab::new(),
            path_index: Names::new(rules.secret),
            last_slot: Cell::new(ROOT),
            last_parent_slot: Cell::new(ROOT),
            prefetched: Prefetched::new(),
            shortcuts: Shortcuts::default(),
            acls: AclTable::new(rules.secret),
            ephemerals: BTreeMap::new(),
            ephemeral_count: 0,
            containers_and_ttls: BTreeSet::new(),
            ttl_count: 0,
            quotas: BTreeSet::new(),
            bytes: 0,
            long_values: LongValues::default(),
            digests: Digests::default(),
            is_shard_copy: false,
            acls_set_through: Zxid::ZERO,
            undo: Undo::default(),
            snapshot_walk: None,
        }
    }

    /// Adds a znode that no transaction created. Its parent must exist, and keeps its stat.
    pub(super) fn insert_builtin(&mut self, node: &Znode) {
        let hash = self.path_index.hash(node.path_bytes());
        let parent =
            path::parent(node.path()).map_or(NIL, |p| self.slot_of(p).expect("a parent is inserted before its child"));
        self.link(hash, node.clone(), Zxid::ZERO, 0, parent);
    }

    /// Adds `/zookeeper/config` as ZooKeeper does: read-only, and with an aversion of -1.
    pub(super) fn insert_config(&mut self) {
        let readable = [Acl { perms: Perms::READ, id: Id::new("world", "anyone") }];
        let acl = self.acquire_acl(&readable, &mut Default::default());
        self.insert_builtin(&Znode::new(&Meta { aversion: -1, acl, ..Meta::default() }, path::CONFIG, Some(b"")));
    }

    /// Makes a copy for a shard. The znodes are shared, the path index is copied, and the slots are copy-on-write.
    /// Takes about 10 ns per znode.
    ///
    /// # Panics
    /// While a savepoint is open, because its changes may still be rolled back.
    pub fn replicate(&self) -> Tree {
        assert!(!self.undo.has_savepoint(), "copying a tree inside a savepoint");
        Tree {
            rules: self.rules,
            slab: self.slab.clone(),
            path_index: self.path_index.clone(),
            last_slot: Cell::new(ROOT),
            last_parent_slot: Cell::new(ROOT),
            prefetched: Prefetched::new(),
            shortcuts: Shortcuts::default(),
            acls: self.acls.clone(),
            ephemerals: self.ephemerals.clone(),
            ephemeral_count: self.ephemeral_count,
            containers_and_ttls: self.containers_and_ttls.clone(),
            ttl_count: self.ttl_count,
            quotas: BTreeSet::new(),
            bytes: self.bytes,
            long_values: self.long_values.clone(),
            digests: Digests::default(),
            is_shard_copy: true,
            acls_set_through: self.acls_set_through,
            undo: Undo::default(),
            snapshot_walk: None,
        }
    }

    pub(super) fn find(&self, path: &[u8], hash: PathHash) -> Option<u32> {
        self.look_up(&self.last_slot, path, || self.search_hashed(hash, path))
    }

    /// Finds the slot of `path`. If `hint` is wrong, calls `search` and stores its result as the new hint. "" is an
    /// alias of "/".
    #[inline(always)]
    fn look_up(&self, hint: &Cell<u32>, path: &[u8], search: impl FnOnce() -> Option<u32>) -> Option<u32> {
        if matches!(path, b"" | b"/") {
            return Some(ROOT);
        }
        if !self.slot_has_path(hint.get(), path) {
            hint.set(search()?);
        }
        Some(hint.get())
    }

    #[inline(always)]
    pub(super) fn slot_has_path(&self, slot: u32, path: &[u8]) -> bool {
        self.slab.at(slot).node.as_ref().is_some_and(|node| node.has_path(path))
    }

    #[inline(never)]
    fn search(&self, path: &[u8]) -> Option<u32> {
        self.search_hashed(self.path_index.hash(path), path)
    }

    #[inline]
    fn search_hashed(&self, hash: PathHash, path: &[u8]) -> Option<u32> {
        self.path_index.candidates(hash).find(|slot| self.slab.at(*slot).znode().has_path(path))
    }

    /// The slot of a path; "" is the root too.
    pub(super) fn slot_of(&self, path: &str) -> Option<u32> {
        self.slot_of_bytes(path.as_bytes())
    }

    /// As [`Tree::slot_of`], for a path that need not be checked for UTF-8.
    #[inline(always)]
    pub(super) fn slot_of_bytes(&self, path: &[u8]) -> Option<u32> {
        self.look_up(&self.last_slot, path, || self.search_with_hints(path))
    }

    #[inline(never)]
    fn search_with_hints(&self, path: &[u8]) -> Option<u32> {
        self.prefetched.take(|slot| self.slot_has_path(slot, path)).or_else(|| self.search(path))
    }

    /// As [`Tree::slot_of_bytes`], with the separate hint for parents.
    #[inline]
    pub(super) fn slot_of_parent(&self, path: &[u8]) -> Option<u32> {
        self.look_up(&self.last_parent_slot, path, || self.search(path))
    }

    #[inline]
    pub(super) fn node_at(&self, slot: u32) -> Node<'_> {
        let slot = self.slab.at(slot);
        Node { tree: self, znode: slot.znode(), slot }
    }

    /// The znode at `path`, borrowed. "" is an alias of "/".
    #[inline]
    pub fn get(&self, path: &str) -> Option<Node<'_>> {
        self.slot_of(path).map(|slot| self.node_at(slot))
    }

    /// As [`Tree::get`], but tries the prefetched slots first. Also returns the slot, as a hint for [`Tree::get_near`].
    /// It does not find the root, which is not in `path_index`.
    #[inline(always)]
    pub fn get_prefetched(&self, path: &[u8]) -> Option<(u32, Node<'_>)> {
        let slot = self
            .prefetched
            .take(
                #[inline(always)]
                |slot| self.slot_has_path(slot, path),
            )
            .or_else(
                #[inline(always)]
                || self.search(path),
            )?;
        Some((slot, self.node_at(slot)))
    }

    /// Looks up `path`, trying `slot` first. The hint may be stale.
    #[inline(always)]
    pub fn get_near(&self, slot: u32, path: &[u8]) -> Option<Node<'_>> {
        let is_there = slot < self.slab.end() && self.slot_has_path(slot, path);
        Some(self.node_at(if is_there { slot } else { self.search(path)? }))
    }

    /// As [`Tree::get`], for the znode that is to get or lose a child.
    pub(crate) fn get_parent(&self, path: &str) -> Option<Node<'_>> {
        self.slot_of_parent(path.as_bytes()).map(|slot| self.node_at(slot))
    }

    /// The znode that is now at the path of `version`.
    pub fn current(&self, version: &Znode) -> Option<Node<'_>> {
        self.slot_of_bytes(version.path_bytes()).map(|slot| self.node_at(slot))
    }

    /// The stat of a znode that has just been written.
    #[inline]
    pub fn stat_of(&self, version: &Znode) -> Stat {
        let slot = self.slab.at(self.last_slot.get());
        let node = match &slot.node {
            Some(znode) if znode.address() == version.address() => Some(Node { tree: self, znode, slot }),
            _ => self.current(version),
        };
        node.map(|node| node.stat()).unwrap_or_default()
    }

    /// The names (not the paths) of a znode's children, the newest first.
    #[inline]
    pub fn children<'a>(&'a self, node: &Node<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
        let prefix = name_start(node.znode);
        self.slots_from(node.first_child()).map(move |slot| text(&slot.znode().path_bytes()[prefix..]))
    }

    /// A znode's children, the newest first.
    pub(crate) fn child_nodes<'a>(&'a self, node: &Node<'a>) -> impl Iterator<Item = Node<'a>> + use<'a> {
        self.slots_from(node.first_child()).map(|slot| Node { tree: self, znode: slot.znode(), slot })
    }

    /// A list of siblings.
    fn slots_from(&self, first: u32) -> impl Iterator<Item = &Slot> {
        let mut next = first;
        std::iter::from_fn(move || {
            let slot = (next != NIL).then(|| self.slab.at(next))?;
            next = slot.next;
            Some(slot)
        })
    }

    /// Every slot below `top`, parents first; `top` itself is not among them.
    pub(super) fn below(&self, top: u32) -> impl Iterator<Item = u32> {
        std::iter::successors(self.slab.next_in_preorder(top, top), move |at| self.slab.next_in_preorder(top, *at))
    }

    /// The number of znodes. As in ZooKeeper, the root counts twice (parity ZN-29).
    pub fn znode_count(&self) -> usize {
        self.slab.used_count() + 1
    }

    /// Bytes of paths and data, as ZooKeeper's gauge has them; 44 on a fresh tree.
    pub fn approximate_data_size(&self) -> u64 {
        self.bytes
    }

    pub fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    /// The tree digest (spec: disk formats 5). A shard's copy returns 0.
    pub fn digest(&self) -> i64 {
        self.digests.sum()
    }

    /// The memory of this tree's index in bytes, including shared chunks but not the znodes.
    #[cfg(test)]
    pub(crate) fn index_memory(&self) -> usize {
        self.slab.memory() + self.path_index.memory() + self.digests.memory()
    }

    pub fn rules(&self) -> TreeRules {
        self.rules
    }

    /// The ACL lists in use, except the open ACL.
    pub fn acls(&self) -> impl Iterator<Item = (AclId, &AclList)> {
        self.acls.iter()
    }

    /// The list an id stands for. An unknown id stands for a list that allows nothing.
    pub fn acl_list(&self, id: AclId) -> &AclList {
        self.acls.list(id)
    }

    /// The containers and TTL znodes, starting at slot `from`. Each comes with the `from` that resumes the scan after
    /// it.
    pub fn removables(&self, from: u32) -> impl Iterator<Item = (u32, Node<'_>)> {
        self.containers_and_ttls.range(from..).map(|slot| (slot + 1, self.node_at(*slot)))
    }

    pub fn ttl_count(&self) -> usize {
        self.ttl_count
    }

    /// The TTL znodes, in no particular order.
    pub fn ttl_znodes(&self) -> impl Iterator<Item = Node<'_>> {
        self.removables(0).map(|(_, node)| node).filter(|node| matches!(node.kind(), ZnodeKind::Ttl(_)))
    }
}

/// Where the names of a znode's children start in their paths.
pub(super) fn name_start(parent: &Znode) -> usize {
    match parent.path_bytes().len() {
        1 => 1,
        length => length + 1,
    }
}

/// A borrowed znode, with access to its children and full stat.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    tree: &'a Tree,
    znode: &'a Znode,
    slot: &'a Slot,
}

impl<'a> Node<'a> {
    #[inline]
    fn child_state(&self) -> ChildState {
        self.tree.slab.child_state(self.slot)
    }

    #[inline]
    pub(super) fn first_child(&self) -> u32 {
        self.child_state().first_child
    }

    pub fn path(&self) -> &'a str {
        self.znode.path()
    }

    #[inline]
    pub fn data(&self) -> Option<&'a [u8]> {
        self.znode.data()
    }

    #[inline]
    pub fn znode(&self) -> &'a Znode {
        self.znode
    }

    #[inline]
    pub fn acl_id(&self) -> AclId {
        self.znode.acl_id()
    }

    pub fn acl(&self) -> &'a [Acl] {
        self.tree.acls.list(self.acl_id())
    }

    #[inline]
    pub fn kind(&self) -> ZnodeKind {
        self.znode.kind(self.tree.rules)
    }

    pub fn pzxid(&self) -> Zxid {
        self.child_state().pzxid
    }

    /// The number of children ever created. The next sequential child gets this number (parity ZN-24).
    pub fn stored_cversion(&self) -> i32 {
        self.child_state().cversion
    }

    #[inline]
    pub fn num_children(&self) -> usize {
        self.child_state().num_children as usize
    }

    /// The number of descendants at any depth. Takes constant time.
    pub fn descendant_count(&self) -> usize {
        self.child_state().descendant_count as usize
    }

    /// The stat for clients. Its cversion counts creates and deletes, and only an ephemeral has an owner (parity ZN-08,
    /// ZN-11).
    #[inline(always)]
    pub fn stat(&self) -> Stat {
        let child_state = self.child_state();
        let Meta { czxid, mzxid, ctime, mtime, version, aversion, .. } = self.znode.meta();
        Stat {
            czxid,
            mzxid,
            ctime,
            mtime,
            version,
            // Clients expect creates plus deletes, but only creates are stored. With 5 creates and 3 children left,
            // there were 2 deletes, and the result is 2 * 5 - 3 = 7.
            cversion: child_state.cversion.wrapping_mul(2).wrapping_sub(child_state.num_children as i32),
            aversion,
            ephemeral_owner: match self.kind() {
                ZnodeKind::Ephemeral(session) => session,
                _ => SessionId::NONE,
            },
            data_length: self.znode.data_len() as i32,
            num_children: child_state.num_children as i32,
            pzxid: child_state.pzxid,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::codec::txn::{CreateKind, Txn};

    use super::*;

    #[test]
    fn a_fresh_tree_is_what_zookeeper_has() {
        let tree = Tree::new(TreeRules::default());
        assert_eq!((tree.znode_count(), tree.approximate_data_size(), tree.ephemeral_count()), (5, 44, 0));
        let root = tree.get("").unwrap();
        assert_eq!((root.path(), root.stat().cversion, root.data()), ("/", -1, Some(&b""[..])));
        assert_eq!(tree.get("/zookeeper").unwrap().stat().cversion, -2);
        assert_eq!(root.descendant_count(), 3);
        let config = tree.get("/zookeeper/config").unwrap();
        assert_eq!((config.stat().aversion, config.acl()[0].perms), (-1, Perms::READ));
        assert!(tree.get("/nope").is_none() && tree.get("zookeeper").is_none() && tree.get("//").is_none());
    }

    #[test]
    fn a_further_tree_costs_at_most_forty_bytes_a_znode() {
        fn sendable<T: Send>(_: &T) {}
        // The worst case: just after the hash tables have grown.
        for count in [60_000, 120_000] {
            let mut loader = Tree::loader(TreeRules::default());
            loader.node(Znode::new(&Meta::default(), "/", None), Zxid::ZERO, 0);
            for n in 0..count {
                loader.node(Znode::new(&Meta::default(), &format!("/{n:09}"), None), Zxid::ZERO, 0);
            }
            let tree = loader.finish(0).unwrap();
            let copy = tree.replicate();
            sendable(&copy);
            assert_eq!(copy.get("/").unwrap().num_children(), count);
            let each = copy.index_memory() as f64 / count as f64;
            assert!(each <= 40.0, "{each} bytes at {count}");
        }
    }

    #[test]
    fn any_bytes_may_be_prefetched() {
        let mut tree = Tree::new(TreeRules::default());
        tree.prefetch([&b""[..], b"/", b"/a", &[0xff; 3000]].into_iter());
        let kind = CreateKind::Plain { two: false, ephemeral: false };
        let txn = Txn::Create { kind, path: "/a".into(), data: None, acl: vec![].into(), parent_cversion: 1 };
        tree.commit(1, &txn);
        let digest = tree.digest();
        tree.prefetch([&b"/a"[..], b"/b", b"/a"].into_iter());
        assert_eq!(tree.digest(), digest);
    }
}

//! Applies a transaction to the replica's tree, and produces the list of changes that the shards apply to their copies.
//!
//! A transaction may be replayed over a fuzzy snapshot, which already contains it or later transactions (spec: disk
//! formats 4). So a parent's pzxid and cversion never decrease, and a missing or existing znode only causes a harmless
//! error.

use std::borrow::Cow;

use ringkeeper_wire::base::{Acl, ErrorCode, Zxid, path};
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};
use smallvec::SmallVec;

use super::change::Change;
use super::ephemerals::EphemeralWalk;
use super::slab::{NIL, ROOT};
use super::store::Tree;
use super::znode::{CONTAINER_OWNER, Meta, Znode, ttl_owner};
use super::{AclId, quota};

type Changes = SmallVec<[Change; 2]>;

impl Tree {
    /// Applies one transaction, and appends its changes to `changes`.
    ///
    /// The transaction was validated before it was logged, so it cannot fail in normal operation. `NoNode` and
    /// `NodeExists` occur only in a replay over a fuzzy snapshot, which ignores them. A multi continues after such an
    /// error, and returns the first. A multi that was logged as failed changes nothing.
    #[inline]
    pub fn apply(&mut self, header: &TxnHeader, txn: &Txn<'_>, changes: &mut Changes) -> Result<(), ErrorCode> {
        assert!(!self.is_shard_copy, "a shard's copy follows changes");
        match txn {
            Txn::Create { kind, path, data, acl, parent_cversion } => {
                self.create(header, *kind, path, data.as_deref(), acl, *parent_cversion, changes)
            }
            Txn::Delete { path, .. } => self.delete(header.zxid, path, changes),
            Txn::SetData { path, data, version } | Txn::Reconfig { path, data, version } => {
                self.set_data(header, path, data.as_deref(), *version, changes)
            }
            Txn::SetAcl { path, acl, version } => self.set_acl(header.zxid, path, acl, *version, changes),
            Txn::Multi(_) if txn.is_failed_multi() => Ok(()),
            Txn::Multi(ops) => self.apply_all(header, ops, changes),
            Txn::CreateSession { timeout_ms } => {
                changes.push(Change::SessionOpened { session: header.session, timeout_ms: *timeout_ms });
                Ok(())
            }
            Txn::CloseSession { ephemerals } => {
                self.close_session(header, ephemerals.as_deref().unwrap_or_default(), changes);
                Ok(())
            }
            Txn::Check { .. } | Txn::Error { .. } => Ok(()),
        }
    }

    #[inline(never)]
    fn apply_all(&mut self, header: &TxnHeader, ops: &[Txn<'_>], changes: &mut Changes) -> Result<(), ErrorCode> {
        self.prefetch_multi(ops);
        changes.reserve(ops.len());
        let mut outcome = Ok(());
        for op in ops {
            outcome = outcome.and(self.apply(header, op, changes));
        }
        outcome
    }

    /// Deletes the ephemerals that the transaction lists, and then any others of the session. ZK: DataTree.killSession.
    #[inline(never)]
    fn close_session(&mut self, header: &TxnHeader, listed: &[Cow<'_, str>], changes: &mut Changes) {
        changes.reserve(listed.len() + 1);
        self.delete_all(header.zxid, listed, changes);
        let mut unlisted = Vec::new();
        EphemeralWalk::new(header.session).next(self, usize::MAX, |path| unlisted.push(Box::<str>::from(path)));
        self.delete_all(header.zxid, &unlisted, changes);
        changes.push(Change::SessionClosed { session: header.session });
    }

    #[allow(clippy::too_many_arguments, reason = "the fields of one transaction")]
    fn create(
        &mut self,
        header: &TxnHeader,
        kind: CreateKind,
        path: &str,
        data: Option<&[u8]>,
        acl: &[Acl],
        parent_cversion: i32,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        let path = if path.is_empty() { "/" } else { path };
        if path == "/" {
            return Err(ErrorCode::NodeExists);
        }
        let parent = path::parent_of_bytes(path.as_bytes())
            .and_then(|parent| self.slot_of_parent(parent))
            .ok_or(ErrorCode::NoNode)?;
        let (pzxid, cversion) = self.parent_stat_after_create(parent, parent_cversion, header.zxid);
        let hash = self.path_index.hash(path.as_bytes());
        if let Some(slot) = self.find(path.as_bytes(), hash) {
            // The fuzzy snapshot already has this znode, but may have captured its parent before the create.
            self.set_stat(parent, pzxid, cversion);
            // Set the ACL again. The snapshot's table may lack the list, or may use its id for another list.
            let aversion = self.slab.at(slot).znode().aversion();
            self.put_acl(slot, acl, aversion, changes);
            return Err(ErrorCode::NodeExists);
        }
        let owner = match kind {
            CreateKind::Plain { ephemeral: false, .. } => 0,
            CreateKind::Plain { ephemeral: true, .. } => header.session.0,
            CreateKind::Container => CONTAINER_OWNER,
            CreateKind::Ttl { ttl_ms } => ttl_owner(ttl_ms),
        };
        let acl = self.acquire_acl(acl, changes);
        let meta = Meta {
            czxid: header.zxid,
            mzxid: header.zxid,
            ctime: header.time,
            mtime: header.time,
            owner,
            version: 0,
            aversion: 0,
            acl,
        };
        let node = Znode::new(&meta, path, data);
        self.set_stat(parent, pzxid, cversion);
        let end = self.slab.end();
        self.link(hash, node.clone(), header.zxid, 0, parent);
        changes.push(Change::Insert { node, parent_cversion: cversion, parent_pzxid: pzxid });
        // Slots are allocated in chunks. If this create has started a new chunk, offer the previous, full chunk to the
        // shards. They can use it in place of their own equal copies, which saves memory.
        if let Some(offer) = self.slab.offer(end) {
            changes.push(Change::Share(offer));
        }
        if path.starts_with(quota::PREFIX) {
            self.quota_node_created(path, changes);
        }
        self.count_usage(path, 1, data.map_or(0, |data| data.len() as i64), changes);
        Ok(())
    }

    /// The parent's pzxid and cversion after a create. Neither changes unless cversion advances (ZOOKEEPER-3249).
    fn parent_stat_after_create(&self, parent: u32, parent_cversion: i32, zxid: Zxid) -> (Zxid, i32) {
        let child_state = self.slab.child_state(self.slab.at(parent));
        // -1: the transaction does not carry the parent's cversion.
        let cversion = if parent_cversion == -1 { child_state.cversion.wrapping_add(1) } else { parent_cversion };
        // Compare with wrapping, because cversion overflows past i32::MAX (parity ZN-26).
        if cversion.wrapping_sub(child_state.cversion) > 0 {
            (child_state.pzxid.max(zxid), cversion)
        } else {
            (child_state.pzxid, child_state.cversion)
        }
    }

    fn delete(&mut self, zxid: Zxid, path: &str, changes: &mut Changes) -> Result<(), ErrorCode> {
        let Some(slot) = self.slot_of(path) else {
            // Update the parent's pzxid even if the child is already gone (ZOOKEEPER-3125).
            let parent = path::parent(path).and_then(|parent| self.slot_of(parent)).ok_or(ErrorCode::NoNode)?;
            self.raise_pzxid(parent, zxid);
            return Err(ErrorCode::NoNode);
        };
        if slot == ROOT {
            return Err(ErrorCode::BadArguments);
        }
        // Normally a deleted znode has no children. But the log may hold: delete /a, create /a, create /a/b. A fuzzy
        // snapshot may already contain /a/b when the delete is replayed. Remove it too: the log creates it again.
        while let Some(leaf) = self.first_leaf_below(slot) {
            self.remove_leaf(leaf, zxid, changes);
        }
        self.remove_leaf(slot, zxid, changes);
        Ok(())
    }

    /// Deletes the ephemerals of a session, and ignores missing ones (parity SE-32). There may be hundreds of
    /// thousands, so they are prefetched in groups.
    fn delete_all(&mut self, zxid: Zxid, paths: &[impl AsRef<str>], changes: &mut Changes) {
        for group in paths.chunks(256) {
            if group.len() > 1 {
                self.prefetch(group.iter().map(|path| path.as_ref().as_bytes()));
            }
            for path in group {
                let _ = self.delete(zxid, path.as_ref(), changes);
            }
        }
    }

    fn first_leaf_below(&self, slot: u32) -> Option<u32> {
        let first = |slot| Some(self.slab.child_state(self.slab.at(slot)).first_child).filter(|child| *child != NIL);
        std::iter::successors(first(slot), |child| first(*child)).last()
    }

    fn remove_leaf(&mut self, slot: u32, zxid: Zxid, changes: &mut Changes) {
        let parent = self.slab.at(slot).parent;
        self.raise_pzxid(parent, zxid);
        let node = self.unlink(slot);
        let parent_pzxid = self.slab.child_state(self.slab.at(parent)).pzxid;
        changes.push(Change::Remove { node: node.clone(), parent_pzxid });
        self.release_acl(node.acl_id(), changes);
        if self.quotas.is_empty() {
            return;
        }
        let path = node.path();
        if let Some(limited) = quota::limited_path(path) {
            self.remove_quota(limited);
        }
        self.count_usage(path, -1, -(node.data_len() as i64), changes);
    }

    fn raise_pzxid(&mut self, slot: u32, zxid: Zxid) {
        let child_state = self.slab.child_state(self.slab.at(slot));
        self.set_stat(slot, child_state.pzxid.max(zxid), child_state.cversion);
    }

    fn set_data(
        &mut self,
        header: &TxnHeader,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        let slot = self.slot_of_bytes(path.as_bytes()).ok_or(ErrorCode::NoNode)?;
        let old = self.slab.at(slot).znode();
        let bytes_delta = data.map_or(0, |data| data.len() as i64) - old.data_len() as i64;
        let meta = Meta { version, mzxid: header.zxid, mtime: header.time, ..old.meta() };
        let node = old.with_data(&meta, data);
        self.replace(slot, node.clone());
        changes.push(Change::SetData { node, slot });
        self.count_usage(path, 0, bytes_delta, changes);
        Ok(())
    }

    fn set_acl(
        &mut self,
        zxid: Zxid,
        path: &str,
        acl: &[Acl],
        version: i32,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        self.acls_set_through = self.acls_set_through.max(zxid);
        let slot = self.slot_of(path).ok_or(ErrorCode::NoNode)?;
        self.put_acl(slot, acl, version, changes);
        Ok(())
    }

    /// Gives a znode another ACL list. The new list is counted before the old one is released.
    fn put_acl(&mut self, slot: u32, acl: &[Acl], aversion: i32, changes: &mut Changes) {
        let id = self.acquire_acl(acl, changes);
        let old = self.slab.at(slot).znode();
        let old_id: AclId = old.acl_id();
        let node = old.with_meta(&Meta { aversion, acl: id, ..old.meta() });
        self.replace(slot, node.clone());
        changes.push(Change::SetAcl { node });
        self.release_acl(old_id, changes);
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{Id, SessionId, Stat, WallMs, Xid};

    use super::*;
    use crate::tree::{TreeRules, ZnodeKind};

    const OWNER: SessionId = SessionId(0x1000_abcd_1234_0000);

    impl Tree {
        /// For the tests of the whole crate: applies a transaction of session 7, which must succeed.
        pub(crate) fn commit(&mut self, zxid: i64, txn: &Txn<'_>) -> Changes {
            let header = TxnHeader { session: SessionId(7), cxid: Xid(1), zxid: Zxid(zxid), time: WallMs(zxid) };
            let mut changes = Changes::new();
            self.apply(&header, txn, &mut changes).unwrap();
            changes
        }
    }

    fn at(zxid: i64) -> TxnHeader {
        TxnHeader { session: OWNER, cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(1000 + zxid) }
    }

    fn list(perms: i32) -> Vec<Acl> {
        vec![Acl { perms, id: Id::new("world", "anyone") }]
    }

    fn create(path: &str, parent_cversion: i32) -> Txn<'_> {
        let kind = CreateKind::Plain { two: false, ephemeral: false };
        Txn::Create { kind, path: path.into(), data: Some(b"hi"[..].into()), acl: list(31).into(), parent_cversion }
    }

    fn ephemeral(path: &str, parent_cversion: i32) -> Txn<'_> {
        let kind = CreateKind::Plain { two: false, ephemeral: true };
        Txn::Create { kind, path: path.into(), data: None, acl: list(31).into(), parent_cversion }
    }

    fn delete(path: &str) -> Txn<'_> {
        Txn::Delete { path: path.into(), container: false }
    }

    /// Applies at a zxid; returns the result and the changes.
    fn run(tree: &mut Tree, zxid: i64, txn: &Txn<'_>) -> (Result<(), ErrorCode>, Changes) {
        let mut changes = Changes::new();
        let outcome = tree.apply(&at(zxid), txn, &mut changes);
        assert_eq!(tree.digest(), tree.digest_from_scratch());
        (outcome, changes)
    }

    fn tree_with(txns: &[Txn<'_>]) -> Tree {
        let mut tree = Tree::new(TreeRules::default());
        for (at, txn) in txns.iter().enumerate() {
            assert_eq!(run(&mut tree, at as i64 + 1, txn).0, Ok(()));
        }
        tree
    }

    /// pzxid and stored cversion.
    fn pzxid_and_cversion(tree: &Tree, path: &str) -> (i64, i32) {
        let node = tree.get(path).unwrap();
        (node.pzxid().0, node.stored_cversion())
    }

    #[test]
    fn the_digest_of_the_log_that_zookeeper_accepted() {
        let mut tree = Tree::new(TreeRules::default());
        assert_eq!(tree.digest(), 1_371_985_504);
        let header =
            |n: i64| TxnHeader { zxid: Zxid(0x1_0000_0000 + n), time: WallMs(1_700_000_000_000 + n - 1), ..at(0) };
        let mut apply = |n, txn: Txn<'_>| {
            tree.apply(&header(n), &txn, &mut Changes::new()).unwrap();
            tree.digest()
        };
        assert_eq!(apply(1, Txn::CreateSession { timeout_ms: 30000 }), 1_371_985_504);
        assert_eq!(apply(2, create("/a", 1)), 5_988_490_080);
        assert_eq!(apply(3, Txn::Error { code: -110 }), 5_988_490_080);
        assert_eq!(apply(4, Txn::CloseSession { ephemerals: Some(vec![]) }), 5_988_490_080);
        assert_eq!(tree.znode_count(), 6);
    }

    #[test]
    fn create_sets_the_childs_and_the_parents_stat() {
        let tree = tree_with(&[create("/a", 1), create("/a/b", 1)]);
        let expected = Stat {
            czxid: Zxid(1),
            mzxid: Zxid(1),
            ctime: WallMs(1001),
            mtime: WallMs(1001),
            cversion: 1,
            data_length: 2,
            num_children: 1,
            pzxid: Zxid(2),
            ..Stat::default()
        };
        assert_eq!(tree.get("/a").unwrap().stat(), expected);
        assert_eq!(pzxid_and_cversion(&tree, "/"), (1, 1));
    }

    #[test]
    fn a_parent_is_raised_by_a_create_and_never_lowered() {
        let mut tree = tree_with(&[create("/a", 5)]);
        // Replays a create whose cversion, 4, is older than the snapshot's.
        assert_eq!(run(&mut tree, 9, &create("/b", 4)).0, Ok(()));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (1, 5));
        let _ = run(&mut tree, 10, &delete("/b"));
        // A larger cversion with a zxid below the pzxid the snapshot has.
        assert_eq!(run(&mut tree, 3, &create("/c", 6)).0, Ok(()));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (10, 6));
        // Very old logs have -1, which means an increment by one.
        assert_eq!(run(&mut tree, 11, &create("/d", -1)).0, Ok(()));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (11, 7));
    }

    #[test]
    fn the_count_of_creations_goes_on_through_the_largest_number() {
        let mut tree = tree_with(&[create("/a", i32::MAX - 1), create("/b", i32::MAX)]);
        let _ = run(&mut tree, 3, &create("/c", i32::MIN));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (3, i32::MIN));
        let _ = run(&mut tree, 4, &create("/d", i32::MIN + 1));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (4, i32::MIN + 1));
        // 2 x MIN + 2, less five children, in wrapping arithmetic.
        assert_eq!(tree.get("/").unwrap().stat().cversion, 2 - 5);
    }

    #[test]
    fn a_create_that_is_there_already_gives_its_acl_and_raises_the_parent() {
        let mut tree = tree_with(&[create("/a", 1)]);
        let again = Txn::Create {
            kind: CreateKind::Container,
            path: "/a".into(),
            data: None,
            acl: list(1).into(),
            parent_cversion: 3,
        };
        let (outcome, changes) = run(&mut tree, 7, &again);
        assert_eq!(outcome, Err(ErrorCode::NodeExists));
        let node = tree.get("/a").unwrap();
        assert_eq!((node.acl(), node.data(), node.kind()), (&list(1)[..], Some(&b"hi"[..]), ZnodeKind::Persistent));
        assert_eq!((node.stat().aversion, node.stat().czxid), (0, Zxid(1)));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (7, 3));
        assert!(matches!(changes[..], [Change::SetAcl { .. }]));
        // A second replay changes nothing, not even the ACL's reference count.
        let _ = run(&mut tree, 7, &again);
        let id = tree.get("/a").unwrap().acl_id();
        // The other user is /zookeeper/config.
        assert_eq!(tree.acls.entry(id).unwrap().ref_count, 2);
        assert_eq!(run(&mut tree, 8, &create("/", 1)).0, Err(ErrorCode::NodeExists));
    }

    #[test]
    fn what_has_no_parent_is_not_created() {
        let mut tree = tree_with(&[]);
        let (outcome, changes) = run(&mut tree, 1, &create("/no/where", 1));
        assert_eq!((outcome, changes.len(), tree.znode_count()), (Err(ErrorCode::NoNode), 0, 5));
    }

    #[test]
    fn delete_raises_the_parents_pzxid_even_if_the_child_is_not_there() {
        let mut tree = tree_with(&[create("/a", 1), create("/a/b", 1)]);
        assert_eq!(run(&mut tree, 9, &delete("/a/b")).0, Ok(()));
        assert_eq!(pzxid_and_cversion(&tree, "/a"), (9, 1));
        assert_eq!(run(&mut tree, 8, &delete("/a/b")).0, Err(ErrorCode::NoNode));
        assert_eq!(pzxid_and_cversion(&tree, "/a"), (9, 1));
        assert_eq!(run(&mut tree, 11, &delete("/a/b")).0, Err(ErrorCode::NoNode));
        assert_eq!(pzxid_and_cversion(&tree, "/a"), (11, 1));
        assert_eq!(run(&mut tree, 12, &delete("/x/y")).0, Err(ErrorCode::NoNode));
        assert_eq!(pzxid_and_cversion(&tree, "/"), (1, 1));
        // Replaying an earlier delete of a recreated znode does not lower the pzxid.
        let _ = run(&mut tree, 13, &create("/a/b", 2));
        let _ = run(&mut tree, 4, &delete("/a/b"));
        assert_eq!(pzxid_and_cversion(&tree, "/a"), (13, 2));
    }

    #[test]
    fn deleting_a_later_tenant_of_a_name_takes_its_children_along() {
        // Log: create /a (1), delete /a (2), create /a (3), create /a/b (4), create /a/b/c (5). The snapshot
        // is named 1 and shows all of it; replay starts at 2.
        let log = [delete("/a"), create("/a", 2), create("/a/b", 1), create("/a/b/c", 1)];
        let mut straight = tree_with(&[create("/a", 1)]);
        for (n, txn) in log.iter().enumerate() {
            assert_eq!(run(&mut straight, n as i64 + 2, txn).0, Ok(()));
        }
        let digest = straight.digest();
        for (n, txn) in log.iter().enumerate() {
            run(&mut straight, n as i64 + 2, txn).0.unwrap();
        }
        assert_eq!((straight.digest(), straight.znode_count()), (digest, 8));
    }

    #[test]
    fn set_data_and_set_acl_take_the_transactions_word_and_miss_nothing_that_is_gone() {
        let mut tree = tree_with(&[create("/a", 1)]);
        let data = |version| Txn::SetData { path: "/a".into(), data: None, version };
        run(&mut tree, 9, &data(5)).0.unwrap();
        run(&mut tree, 7, &data(3)).0.unwrap();
        let stat = tree.get("/a").unwrap().stat();
        assert_eq!((stat.version, stat.mzxid, stat.mtime, stat.pzxid), (3, Zxid(7), WallMs(1007), Zxid(1)));
        assert_eq!(tree.get("/a").unwrap().data(), None);
        let acl = Txn::SetAcl { path: "/a".into(), acl: list(3).into(), version: 4 };
        let (outcome, changes) = run(&mut tree, 10, &acl);
        assert!(outcome.is_ok() && matches!(changes[..], [Change::DefineAcl { .. }, Change::SetAcl { .. }]));
        let later = tree.get("/a").unwrap().stat();
        assert_eq!(later, Stat { aversion: 4, ..stat });
        let open = Txn::SetAcl { path: "/a".into(), acl: list(31).into(), version: 5 };
        assert!(matches!(run(&mut tree, 11, &open).1[..], [Change::SetAcl { .. }, Change::ForgetAcl { .. }]));
        run(&mut tree, 12, &delete("/a")).0.unwrap();
        for txn in [data(6), acl] {
            let (outcome, changes) = run(&mut tree, 12, &txn);
            assert_eq!((outcome, changes.len()), (Err(ErrorCode::NoNode), 0));
        }
    }

    #[test]
    fn close_session_deletes_the_listed_and_the_left() {
        let mut tree = tree_with(&[ephemeral("/a", 1), ephemeral("/b", 2), ephemeral("/c", 3), create("/d", 4)]);
        assert_eq!(tree.ephemerals_of(OWNER).collect::<Vec<_>>(), ["/a", "/b", "/c"]);
        let close = Txn::CloseSession { ephemerals: Some(vec!["/c".into(), "/gone".into()]) };
        let (outcome, changes) = run(&mut tree, 9, &close);
        assert_eq!(outcome, Ok(()));
        let removed: Vec<&str> = changes
            .iter()
            .filter_map(|c| if let Change::Remove { node, .. } = c { Some(node.path()) } else { None })
            .collect();
        assert_eq!(removed, ["/c", "/a", "/b"]);
        assert!(matches!(changes.last(), Some(Change::SessionClosed { session: OWNER })));
        assert_eq!((tree.ephemeral_count(), pzxid_and_cversion(&tree, "/")), (0, (9, 4)));
        // In an old log, closeSession does not list the ephemerals.
        run(&mut tree, 10, &ephemeral("/e", 5)).0.unwrap();
        run(&mut tree, 11, &Txn::CloseSession { ephemerals: None }).0.unwrap();
        assert!(tree.get("/e").is_none() && tree.get("/d").is_some());
        let opened = run(&mut tree, 12, &Txn::CreateSession { timeout_ms: 5 }).1;
        assert!(matches!(opened[..], [Change::SessionOpened { session: OWNER, timeout_ms: 5 }]));
    }

    #[test]
    fn a_multi_applies_whole_or_not_at_all() {
        let mut tree = tree_with(&[]);
        let digest = tree.digest();
        let failed = Txn::Multi(vec![create("/a", 1), Txn::Error { code: -101 }]);
        let (outcome, changes) = run(&mut tree, 1, &failed);
        assert_eq!((outcome, changes.len(), tree.digest()), (Ok(()), 0, digest));
        let check = Txn::Check { path: "/a".into(), version: 0 };
        let whole = Txn::Multi(vec![create("/a", 1), create("/a/b", 1), check, delete("/a/b")]);
        assert_eq!(run(&mut tree, 2, &whole).1.len(), 3);
        // A replayed multi continues after an error.
        assert_eq!(run(&mut tree, 2, &whole).0, Err(ErrorCode::NodeExists));
        assert_eq!(
            (tree.znode_count(), pzxid_and_cversion(&tree, "/"), pzxid_and_cversion(&tree, "/a")),
            (6, (2, 1), (2, 1))
        );
    }

    #[test]
    fn reconfig_writes_the_configuration_node_outside_the_digest() {
        let mut tree = tree_with(&[]);
        let reconfig = Txn::Reconfig { path: path::CONFIG.into(), data: Some(b"server.1=x"[..].into()), version: -1 };
        assert_eq!(run(&mut tree, 5, &reconfig).0, Ok(()));
        let node = tree.get(path::CONFIG).unwrap();
        assert_eq!((node.data(), node.stat().version, node.stat().mzxid), (Some(&b"server.1=x"[..]), -1, Zxid(5)));
        assert_eq!(tree.digest(), 1_371_985_504);
    }

    #[test]
    fn a_copy_shares_full_chunks_unless_it_numbers_differently() {
        let mut tree = Tree::new(TreeRules::default());
        let mut copies = [tree.replicate(), tree.replicate()];
        copies[1].slab.allocate();
        for zxid in 1..600 {
            for change in run(&mut tree, zxid, &create(&format!("/{zxid}"), -1)).1 {
                copies.iter_mut().for_each(|copy| copy.absorb(&change));
            }
        }
        let shared = |copy: &Tree| (0..600).filter(|at| std::ptr::eq(copy.slab.at(*at), tree.slab.at(*at))).count();
        assert_eq!(copies.each_ref().map(shared), [512, 0]);
        let changes = run(&mut tree, 600, &delete("/300")).1;
        for mut copy in copies {
            assert!(copy.get("/300").is_some(), "a copy does not see what is not committed");
            changes.iter().for_each(|change| copy.absorb(change));
            assert!(copy.children(&copy.get("/").unwrap()).eq(tree.children(&tree.get("/").unwrap())));
        }
    }
}

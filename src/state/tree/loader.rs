//! Builds a tree from the znodes of a snapshot, in any order.

use ringkeeper_wire::base::{AclList, Zxid, path};

use super::acl_table::InternedAcl;
use super::slab::{NIL, ROOT, Slot};
use super::store::Tree;
use super::znode::{AclId, TreeRules, Znode, looks_like_ttl};
use super::{digest, quota};
use crate::names::PathHash;

/// Collects znodes. [`TreeLoader::finish`] links them into a tree.
pub(crate) struct TreeLoader {
    tree: Tree,
    /// The hashes of the paths in slots 1, 2, ... The name tables are built from them at the end, when their size is
    /// known.
    hashes: Vec<PathHash>,
    /// The root, with its pzxid and cversion.
    root: Option<(Znode, Zxid, i32)>,
    /// The first error, which [`TreeLoader::finish`] reports.
    first_error: Option<LoadError>,
}

/// Why the znodes of a snapshot form no tree. The strings are paths.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("the root znode is missing")]
    NoRoot,
    #[error("the root appears twice")]
    DuplicateRoot,
    #[error("{0} appears twice")]
    Duplicate(String),
    #[error("{0:?} is not a valid path")]
    InvalidPath(String),
    #[error("{0} has no parent")]
    NoParent(String),
    #[error("{0} is a TTL node, but zookeeper.extendedTypesEnabled is off")]
    TtlDisabled(String),
}

impl Tree {
    /// An empty loader. Each attempt takes a fresh one, so nothing of a bad snapshot can leak into the next.
    pub(crate) fn loader(rules: TreeRules) -> TreeLoader {
        let mut tree = Tree::empty(rules);
        // Slot 0 is kept for the root, which may come at any time.
        let root = tree.slab.allocate();
        assert!(root == ROOT, "the first slot is the root's");
        TreeLoader { tree, hashes: Vec::new(), root: None, first_error: None }
    }
}

impl TreeLoader {
    /// The estimated memory of the znodes loaded so far, in bytes. The replica and each shard will have their own index
    /// of these znodes, so the estimate includes `indexes` copies of the index.
    pub(crate) fn weight(&self, indexes: u64) -> u64 {
        self.tree.weight(indexes)
    }

    /// Adds a list to the ACL table. The open ACL needs no entry.
    pub(crate) fn acl(&mut self, id: AclId, list: AclList) {
        if id != AclId::OPEN {
            self.tree.acls.reserve_id(id);
            self.tree.acls.set(id, Some(InternedAcl { list, ref_count: 0 }));
        }
    }

    /// Adds a znode. `cversion` is the stored count of creates. Errors such as a duplicate path are reported by
    /// [`TreeLoader::finish`].
    pub(crate) fn node(&mut self, node: Znode, pzxid: Zxid, cversion: i32) {
        let digest = digest::of(&node, pzxid, cversion);
        self.node_with_digest(node, pzxid, cversion, digest);
    }

    /// `digest`: the znode's summand in the tree's digest.
    pub(crate) fn node_with_digest(&mut self, node: Znode, pzxid: Zxid, cversion: i32, digest: u32) {
        let bytes = node.path_bytes();
        if bytes == b"/" {
            if self.root.replace((node, pzxid, cversion)).is_some() {
                self.first_error.get_or_insert(LoadError::DuplicateRoot);
            }
            return;
        }
        self.hashes.push(self.tree.path_index.hash(bytes));
        let slot = self.tree.slab.allocate();
        self.tree.digests.put(slot, digest);
        self.tree.add_to_indexes(slot, &node);
        *self.tree.slab.at_mut(slot) = Slot::new(node, NIL);
        self.tree.slab.set_stat(slot, pzxid, cversion);
    }

    /// Builds the path index, links children to parents, and computes child counts, ACL reference counts and quota
    /// usage. `additional` reserves capacity as in [`Tree::expect`].
    ///
    /// Fails if the snapshot has no root, a duplicate path, or a znode without a parent. Also fails on a TTL znode
    /// while extended types are off, because it would be deleted as an ephemeral (parity UB-17).
    pub(crate) fn finish(self, additional: usize) -> Result<Tree, String> {
        self.build(additional).map_err(|error| error.to_string())
    }

    fn build(self, additional: usize) -> Result<Tree, LoadError> {
        let TreeLoader { mut tree, hashes, root, first_error } = self;
        if let Some(first_error) = first_error {
            return Err(first_error);
        }
        let additional = additional.min(RESERVE_FACTOR_MAX * hashes.len());
        let named = tree.path_index.fill(|slot| tree.slab.at(slot).znode().path_bytes(), &hashes, additional);
        named.map_err(|slot| LoadError::Duplicate(tree.slab.at(slot).znode().path().into()))?;
        drop(hashes);
        let (node, pzxid, cversion) = root.ok_or(LoadError::NoRoot)?;
        tree.add_to_digest_and_indexes(ROOT, &node, pzxid, cversion);
        *tree.slab.at_mut(ROOT) = Slot::new(node, NIL);
        tree.slab.set_stat(ROOT, pzxid, cversion);

        // Link each znode to its parent. Consecutive znodes are often siblings, so try the previous parent first.
        let mut last_parent = ROOT;
        for slot in 0..tree.slab.end() {
            let node = tree.slab.at(slot).znode();
            if looks_like_ttl(node.owner()) && !tree.rules.extended_types {
                return Err(LoadError::TtlDisabled(node.path().into()));
            }
            // Count a reference to the ACL. A fuzzy snapshot may lack the list. Its id is then reserved, so that the
            // znode never gets an unrelated list.
            if node.acl_id() != AclId::OPEN && tree.acls.add_refs(node.acl_id(), 1).is_none() {
                tree.acls.reserve_id(node.acl_id());
            }
            if slot == ROOT {
                continue;
            }
            let parent_path = path::parent_of_bytes(node.path_bytes());
            let parent_path = parent_path.ok_or_else(|| LoadError::InvalidPath(node.path().into()))?;
            if !tree.slab.at(last_parent).znode().has_path(parent_path) {
                let found = tree.slot_of_bytes(parent_path);
                last_parent = found.ok_or_else(|| LoadError::NoParent(node.path().into()))?;
            }
            tree.slab.link_sibling(slot, last_parent, NIL);
        }
        tree.slab.sort_siblings();
        tree.slab.compute_descendant_totals();
        tree.acls.remove_unused();
        tree.add_builtins_and_quotas();
        Ok(tree)
    }
}

/// Reserved capacity is limited to this multiple of the current number of znodes.
const RESERVE_FACTOR_MAX: usize = 4;

impl Tree {
    /// Adds the znodes that every tree has and old snapshots may lack, and finds the quotas again (parity Q-15).
    fn add_builtins_and_quotas(&mut self) {
        if self.slot_of(path::ZOOKEEPER).is_some() {
            if self.slot_of(path::QUOTA).is_none() {
                self.insert_builtin(&Znode::new(&Default::default(), path::QUOTA, Some(b"")));
            }
            if self.slot_of(path::CONFIG).is_none() {
                self.insert_config();
            }
        }
        let Some(top) = self.slot_of(path::QUOTA) else { return };
        let paths = self.below(top).filter_map(|slot| quota::limited_path(self.slab.at(slot).znode().path()));
        let limited: Vec<Box<str>> = paths.map(Box::from).collect();
        for path in limited {
            self.recount(&path, &mut Default::default());
            self.add_quota(&path);
        }
    }

    /// Reserves capacity for `additional` znodes that are about to be replayed, up to [`RESERVE_FACTOR_MAX`] times the
    /// current number.
    pub fn expect(&mut self, additional: usize) {
        self.path_index.reserve(additional.min(RESERVE_FACTOR_MAX * self.slab.used_count()));
    }

    /// Gives back memory if far fewer znodes came than expected.
    pub fn expect_no_more(&mut self) {
        self.path_index.trim();
    }

    /// Recomputes the digest from all znodes, to verify the incremental digest.
    pub fn digest_from_scratch(&self) -> i64 {
        let live = (0..self.slab.end()).map(|slot| self.slab.at(slot));
        live.filter(|slot| slot.node.is_some())
            .map(|slot| (slot.znode(), self.slab.child_state(slot)))
            .map(|(node, child_state)| i64::from(digest::of(node, child_state.pzxid, child_state.cversion)))
            .fold(0, i64::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{Acl, Id};

    use super::*;
    use crate::tree::{CONTAINER_OWNER, Meta, ttl_owner};

    fn node(path: &str, owner: i64, acl: u32) -> Znode {
        Znode::new(&Meta { owner, acl: AclId(acl), ..Meta::default() }, path, Some(b"x"))
    }

    fn load(rules: TreeRules, nodes: &[Znode]) -> Result<Tree, String> {
        let mut loader = Tree::loader(rules);
        loader.acl(AclId(3), [Acl { perms: 1, id: Id::new("ip", "::1") }].into());
        loader.acl(AclId(4), [Acl { perms: 2, id: Id::new("ip", "::1") }].into());
        for node in nodes {
            loader.node(node.clone(), Zxid(5), 2);
        }
        loader.finish(0)
    }

    #[test]
    fn znodes_may_come_in_any_order() {
        let nodes =
            ["/zookeeper/config", "/a/b/c", "/a", "/zookeeper", "", "/a/b", "/zookeeper/quota"].map(|p| node(p, 0, 0));
        let tree = load(TreeRules::default(), &nodes).unwrap();
        assert_eq!((tree.znode_count(), tree.get("/a/b").unwrap().num_children()), (8, 1));
        assert_eq!(tree.digest(), tree.digest_from_scratch());
        assert_eq!(tree.acls().count(), 0, "lists nobody uses are dropped");
    }

    #[test]
    fn a_list_that_is_missing_allows_nothing_and_its_id_is_never_given_away() {
        let nodes = [node("/", 0, 0), node("/a", 0, 3), node("/b", 0, 9), node("/c", CONTAINER_OWNER, 0)];
        let mut tree = load(TreeRules::default(), &nodes).unwrap();
        assert_eq!(tree.get("/a").unwrap().acl()[0].perms, 1);
        assert_eq!(tree.get("/b").unwrap().acl().iter().map(|acl| acl.perms).sum::<i32>(), 0);
        assert!(!tree.get("/b").unwrap().acl().is_empty());
        let fresh = tree.acquire_acl(&[Acl { perms: 8, id: Id::new("ip", "::1") }], &mut Default::default());
        assert_eq!(fresh, AclId(10));
        assert_eq!(tree.acls().map(|(id, _)| id.0).collect::<Vec<_>>(), [3, 10]);
    }

    #[test]
    fn what_every_tree_has_is_supplied() {
        let tree = load(TreeRules::default(), &[node("/", 0, 0), node("/zookeeper", 0, 0)]).unwrap();
        assert!(tree.get(path::QUOTA).is_some() && tree.get(path::CONFIG).is_some());
    }

    #[test]
    fn a_snapshot_that_makes_no_tree_is_refused() {
        let off = TreeRules::default();
        let on = TreeRules { extended_types: true, ..off };
        let first_error = |rules, nodes: &[Znode]| load(rules, nodes).err();
        assert_eq!(first_error(off, &[node("/a", 0, 0)]).unwrap(), "the root znode is missing");
        assert_eq!(first_error(off, &[node("/", 0, 0), node("", 0, 0)]).unwrap(), "the root appears twice");
        let twice = [node("/", 0, 0), node("/a", 0, 0), node("/a", 0, 0)];
        assert_eq!(first_error(off, &twice).unwrap(), "/a appears twice");
        assert_eq!(first_error(off, &[node("/", 0, 0), node("/a/b", 0, 0)]).unwrap(), "/a/b has no parent");
        assert_eq!(first_error(off, &[node("/", 0, 0), node("a", 0, 0)]).unwrap(), "\"a\" is not a valid path");
        let ttl = [node("/", 0, 0), node("/t", ttl_owner(9), 0)];
        assert!(first_error(off, &ttl).unwrap().contains("extendedTypesEnabled") && first_error(on, &ttl).is_none());
    }
}

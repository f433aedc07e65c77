//! Reads znodes for the web console. A [`ZnodeInfo`] borrows nothing, so another thread can check its ACLs and search
//! its value.
//!
//! Scans return batches, and the tree may change between them. A znode that exists throughout is returned once. A znode
//! that is created or deleted meanwhile may be missed.

use ringkeeper_wire::base::{Acl, AclList, Id, SessionId, Stat, path};

use super::slab::NIL;
use super::{AclId, Tree, Znode, ZnodeKind};

/// How many ancestors of a znode are looked at. A deeper znode is revealed only to the super user.
const DEPTH_MAX: usize = 64;

/// Looking at this many slots costs about as much as returning one znode from a scan.
const SCAN_STEPS_PER_ZNODE: u32 = 32;

/// A znode with all that the tree knows about it.
#[derive(Clone, Debug)]
pub struct ZnodeInfo {
    pub znode: Znode,
    pub stat: Stat,
    pub kind: ZnodeKind,
    pub acl: AclList,
    pub descendants: u32,
    /// Bytes of the values of all descendants.
    pub bytes_below: u64,
    pub guards: AncestorAcls,
}

/// The *guards* of a path: its ancestors' ACLs, which decide who could discover the path by listing children. Open ACLs
/// are left out. Each ACL comes with the length of its ancestor's path.
#[derive(Clone, Debug, Default)]
pub struct AncestorAcls(Vec<(usize, AclList)>);

impl AncestorAcls {
    /// The ACLs that must grant READ for a client to reach the path by listing children, starting at the ancestor
    /// `top`.
    pub fn below(&self, top: &str) -> impl Iterator<Item = &AclList> {
        self.0.iter().filter(move |(length, _)| *length >= top.len()).map(|(_, list)| list)
    }
}

impl Tree {
    pub fn info(&self, path: &str) -> Option<ZnodeInfo> {
        self.slot_of(path).map(|slot| self.info_at(slot))
    }

    /// The guards of a path, whether it has a znode or not. `None` if its parent does not exist.
    pub fn guards(&self, path: &str) -> Option<AncestorAcls> {
        path::parent(path)
            .map_or(Some(NIL), |parent| self.slot_of(parent))
            .map(|parent| self.ancestor_acls_from(parent))
    }

    /// Returns up to `max` descendants of `top`, whose slots in the tree's array are the first at or after `from`. Also
    /// returns the next `from` if the scan is unfinished.
    pub fn scan(&self, top: &str, from: u32, max: u32) -> (Vec<ZnodeInfo>, Option<u32>) {
        let Some(top_slot) = self.slot_of(top) else { return (Vec::new(), None) };
        let steps = max.saturating_mul(SCAN_STEPS_PER_ZNODE);
        // Both ways find the same slots, so a subtree may change its size between two calls.
        let (mut slots, end) = if self.slab.child_state(self.slab.at(top_slot)).descendant_count <= steps {
            (Vec::from_iter(self.below(top_slot).filter(|slot| *slot >= from)), self.slab.end())
        } else {
            let end = self.slab.end().min(from.saturating_add(steps));
            let is_below = |slot: &u32| {
                self.slab.at(*slot).node.as_ref().is_some_and(|it| path::is_below(it.path_bytes(), top.as_bytes()))
            };
            (Vec::from_iter((from..end).filter(is_below).take(max as usize + 1)), end)
        };
        let mut next = (end < self.slab.end()).then_some(end);
        if slots.len() > max as usize {
            next = Some(*slots.select_nth_unstable(max as usize).1);
            slots.truncate(max as usize);
            slots.sort_unstable();
        }
        (slots.into_iter().map(|slot| self.info_at(slot)).collect(), next)
    }

    /// Returns up to `max` ephemerals, and the cursor for the next call. Start with `from` as `None`.
    pub fn scan_ephemerals(
        &self,
        from: Option<(SessionId, u32)>,
        max: usize,
    ) -> (Vec<ZnodeInfo>, Option<(SessionId, u32)>) {
        let (first, first_slot) = from.unwrap_or((SessionId(i64::MIN), 0));
        let mut places = self.ephemerals.range(first..).flat_map(|(session, slots)| {
            let start = if *session == first { first_slot } else { 0 };
            slots.range(start..).map(|slot| (*session, *slot))
        });
        (places.by_ref().take(max).map(|(_, slot)| self.info_at(slot)).collect(), places.next())
    }

    fn info_at(&self, slot: u32) -> ZnodeInfo {
        let (node, slot) = (self.node_at(slot), self.slab.at(slot));
        let child_state = self.slab.child_state(slot);
        ZnodeInfo {
            znode: node.znode().clone(),
            stat: node.stat(),
            kind: node.kind(),
            acl: self.acl_list(node.acl_id()).clone(),
            descendants: child_state.descendant_count,
            bytes_below: child_state.bytes_below,
            guards: self.ancestor_acls_from(slot.parent),
        }
    }

    /// Collects the ACLs from the slot `ancestor` up to the root. After `DEPTH_MAX` ancestors, one ACL that allows
    /// nothing stands in for the rest.
    fn ancestor_acls_from(&self, mut ancestor: u32) -> AncestorAcls {
        let mut guards = Vec::new();
        for depth in 0..=DEPTH_MAX {
            if ancestor == NIL {
                break;
            }
            let slot = self.slab.at(ancestor);
            let (length, id) = (slot.znode().path_bytes().len(), slot.znode().acl_id());
            if depth == DEPTH_MAX {
                guards.push((length, [Acl { perms: 0, id: Id::new("world", "anyone") }].into()));
            } else if id != AclId::OPEN {
                guards.push((length, self.acl_list(id).clone()));
            }
            ancestor = slot.parent;
        }
        AncestorAcls(guards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::{Meta, TreeRules};

    #[test]
    fn slices_of_any_size_show_each_znode_once() {
        let mut tree = Tree::new(TreeRules::default());
        let expected: Vec<String> = (10..50).map(|number| format!("/a/{number}")).collect();
        ["/a", "/ab"].iter().for_each(|path| tree.insert_builtin(&Znode::new(&Meta::default(), path, None)));
        for (owner, path) in [-9, 4, 7].into_iter().cycle().zip(&expected) {
            tree.insert_builtin(&Znode::new(&Meta { owner, ..Meta::default() }, path, None));
        }
        for max in [1, 7, 39, 40, 100] {
            let below = std::iter::successors(Some(tree.scan("/a", 0, max)), |it| Some(tree.scan("/a", it.1?, max)));
            let slice = |from| Some(tree.scan_ephemerals(from, max as usize));
            let owned = std::iter::successors(slice(None), |it| slice(Some(it.1?)));
            for infos in [below.flat_map(|it| it.0).collect::<Vec<_>>(), owned.flat_map(|it| it.0).collect()] {
                let mut paths: Vec<&str> = infos.iter().map(|it| it.znode.path()).collect();
                paths.sort_unstable();
                assert_eq!(paths, expected);
            }
        }
    }
}

//! Compares a leader's snapshot with the tree that it is to replace, to find writes that the snapshot lacks.
//!
//! A znode's zxids and counters only grow. So a later state of the same lineage is never behind an earlier state on any
//! znode. That also holds for Apache's fuzzy snapshots, which read each znode at one moment.

use std::ops::RangeInclusive;

use ringkeeper_wire::base::{Zxid, path};

use super::slab::ROOT;
use super::store::{Node, Tree};

impl Tree {
    /// Looks for proof that this tree does not descend from the state that `earlier` had at the zxid `through`.
    /// If `earlier` also has changes after `through` (`has_later_changes`), those prove nothing.
    ///
    /// Returns the oldest and the newest zxid at which the two lineages are seen to differ. `None` proves no descent,
    /// because later writes can hide that a write is missing.
    pub fn contradicts(&self, earlier: &Tree, through: Zxid, has_later_changes: bool) -> Option<RangeInclusive<Zxid>> {
        let differing = |node: &Node<'_>, old: &Node<'_>| {
            // A setACL leaves no zxid in its znode. A negative aversion has wrapped around.
            let lacks_acl = !has_later_changes && (0..old.znode().aversion()).contains(&node.znode().aversion());
            differing_value(node, old, through).or(lacks_acl.then_some(through))
        };
        let mut found: Option<RangeInclusive<Zxid>> = None;
        let mut note = |zxid: Zxid| {
            found = Some(found.take().map_or(zxid..=zxid, |it| zxid.min(*it.start())..=zxid.max(*it.end())));
        };
        let mut parents = vec![(self.node_at(ROOT), earlier.node_at(ROOT))];
        differing(&parents[0].0, &parents[0].1).into_iter().for_each(&mut note);
        while let Some((parent, old_parent)) = parents.pop() {
            let are_old_children_final = old_parent.pzxid() <= through;
            let mut created_since = 0;
            for child in self.child_nodes(&parent).filter(|child| !is_built_in(child)) {
                let created = child.znode().czxid();
                match earlier.same_znode(&child) {
                    Some(old) => {
                        differing(&child, &old).into_iter().for_each(&mut note);
                        if child.stored_cversion() != 0 || old.stored_cversion() != 0 {
                            parents.push((child, old));
                        }
                    }
                    // `earlier` has deleted this child, or has another write with that zxid.
                    None if created <= through && are_old_children_final => note(created),
                    // A fuzzy snapshot may have a child that its parent does not count yet.
                    None => created_since += i64::from(created <= parent.pzxid()),
                }
            }
            // The stored cversion counts the children that were ever created. Apache's stops at the highest
            // number, and ringkeeper's wraps around.
            let (count, old_count) = (i64::from(parent.stored_cversion()), i64::from(old_parent.stored_cversion()));
            let is_counting = (0..i32::MAX).contains(&parent.stored_cversion());
            let lacks_creations = are_old_children_final && is_counting && count < old_count + created_since;
            if lacks_creations {
                note(old_parent.pzxid());
            }
            if lacks_creations || parent.pzxid() < old_parent.pzxid() {
                for old in earlier.child_nodes(&old_parent).filter(|old| !is_built_in(old)) {
                    let created = old.znode().czxid();
                    let is_uncounted = lacks_creations || created > parent.pzxid();
                    if created <= through && is_uncounted && self.same_znode(&old).is_none() {
                        note(created);
                    }
                }
            }
        }
        found
    }

    /// Call for a tree that was read from a snapshot at `zxid`, which does not show when an ACL was set.
    pub(crate) fn on_loaded(&mut self, zxid: Zxid) {
        self.acls_set_through = zxid;
    }

    /// A zxid after which no transaction has changed a znode. Visits every znode. A deletion shows in the pzxid of the
    /// nearest ancestor that is left.
    pub fn last_change(&self) -> Zxid {
        let of_znode = |node: Node<'_>| {
            let first_aversion = if node.path() == path::CONFIG { -1 } else { 0 };
            let acl_set = if node.znode().aversion() == first_aversion { Zxid::ZERO } else { self.acls_set_through };
            node.znode().mzxid().max(node.pzxid()).max(acl_set)
        };
        self.below(ROOT).map(|slot| of_znode(self.node_at(slot))).fold(of_znode(self.node_at(ROOT)), Zxid::max)
    }

    /// Whether a znode proves that this tree has the write `zxid` of `earlier`: both have it with that zxid and the same
    /// time. Visits every znode of `earlier`.
    pub fn shows_write_of(&self, earlier: &Tree, zxid: Zxid) -> bool {
        earlier.below(ROOT).map(|slot| earlier.node_at(slot)).filter(|old| old.znode().mzxid() == zxid).any(|old| {
            self.same_znode(&old).map(|node| (node.stat(), old.stat())).is_some_and(|(new, old)| {
                (new.czxid, new.ctime) == (zxid, old.mtime) || (new.mzxid, new.mtime) == (zxid, old.mtime)
            })
        })
    }

    /// Whether any znode of a user is in both trees.
    pub fn shares_users_znodes_with(&self, other: &Tree) -> bool {
        // A znode cannot outlive its parent, so the top level is enough.
        self.child_nodes(&self.node_at(ROOT)).any(|node| !is_built_in(&node) && other.same_znode(&node).is_some())
    }

    pub fn has_users_znodes(&self) -> bool {
        self.below(ROOT).any(|slot| !is_built_in(&self.node_at(slot)))
    }

    /// The znode of this tree that comes from the same create as `other`.
    fn same_znode(&self, other: &Node<'_>) -> Option<Node<'_>> {
        let birth = |node: &Node<'_>| (node.znode().czxid(), node.znode().ctime());
        self.get(other.path()).filter(|node| birth(node) == birth(other))
    }
}

/// Whether the znode is /zookeeper or below it. Those znodes change without a transaction.
fn is_built_in(node: &Node<'_>) -> bool {
    node.path().strip_prefix(path::ZOOKEEPER).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The zxid of a setData up to `through` that only one of two versions of a znode has seen.
fn differing_value(node: &Node<'_>, old: &Node<'_>, through: Zxid) -> Option<Zxid> {
    let (now, then) = (node.znode(), old.znode());
    if then.mzxid() > through {
        None
    } else if now.mzxid() <= through {
        ((now.mzxid(), now.mtime()) != (then.mzxid(), then.mtime())).then(|| now.mzxid().max(then.mzxid()))
    } else {
        // A later setData must have raised the version. A negative one has wrapped around.
        (0..=then.version()).contains(&now.version()).then(|| then.mzxid())
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{SessionId, WallMs, Xid, open_acl};
    use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

    use super::*;

    /// Applies writes such as `+/a` (create), `=/a` (setData), `!/a` (setACL) and `-/a` (delete). The first gets the zxid `first`.
    fn after(mut tree: Tree, first: i64, writes: &str) -> Tree {
        for (write, zxid) in writes.split_whitespace().zip(first..) {
            let (verb, path) = write.split_at(1);
            let txn = match verb {
                "+" => {
                    let parent_cversion = tree.get(path::parent(path).unwrap()).unwrap().stored_cversion() + 1;
                    let (kind, acl) = (CreateKind::Plain { two: false, ephemeral: false }, open_acl().to_vec().into());
                    Txn::Create { kind, path: path.into(), data: None, acl, parent_cversion }
                }
                "=" => {
                    let version = tree.get(path).unwrap().znode().version() + 1;
                    Txn::SetData { path: path.into(), data: None, version }
                }
                "!" => {
                    let version = tree.get(path).unwrap().znode().aversion() + 1;
                    Txn::SetAcl { path: path.into(), acl: open_acl().to_vec().into(), version }
                }
                _ => Txn::Delete { path: path.into(), container: false },
            };
            // Two lineages that give out the same zxid do so at different times.
            let time = WallMs(writes.len() as i64);
            let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(zxid), time };
            tree.apply(&header, &txn, &mut Default::default()).unwrap();
        }
        tree
    }

    fn common() -> Tree {
        after(Tree::new(Default::default()), 1, "+/a +/a/b +/c")
    }

    #[test]
    fn no_later_state_contradicts_whatever_was_left_uncommitted() {
        let committed = || after(common(), 4, "+/a/d =/c");
        for uncommitted in ["", "=/c", "!/c", "-/a/d", "+/a/e", "-/a/b -/a/d -/a", "-/c +/c"] {
            for later in ["", "=/c", "!/c", "-/a/d", "+/a/f", "-/a/d +/a/d", "-/a/b -/a/d -/a -/c", "+/c/g =/"] {
                let (own, leaders) = (after(committed(), 6, uncommitted), after(committed(), 100, later));
                assert_eq!(
                    leaders.contradicts(&own, Zxid(5), !uncommitted.is_empty()),
                    None,
                    "{uncommitted} and {later}"
                );
            }
        }
    }

    #[test]
    fn a_missing_write_is_found_with_its_zxid() {
        for (lost, first_other, others, zxids) in [
            ("+/a/d +/a/e", 100, "", 4..=5),
            ("+/a/d +/a/e", 100, "+/a/f +/a/g +/a/h", 4..=5),
            ("+/a/d +/a/e", 4, "+/a/ff +/a/gg", 4..=5),
            ("=/c =/c", 100, "", 5..=5),
            ("!/c !/c", 100, "!/c =/c", 5..=5),
            ("=/c =/c", 100, "=/c", 5..=5),
            ("=/c =/", 4, "=/c  =/", 4..=5),
            ("=/c -/a/b", 100, "=/c =/c", 2..=2),
        ] {
            let (own, leaders) = (after(common(), 4, lost), after(common(), first_other, others));
            let expected = Zxid(*zxids.start())..=Zxid(*zxids.end());
            assert_eq!(leaders.contradicts(&own, Zxid(5), false), Some(expected), "{lost} and {others}");
        }
        let with_uncommitted_sibling = after(common(), 4, "+/a/d +/a/e");
        assert_eq!(common().contradicts(&with_uncommitted_sibling, Zxid(4), true), Some(Zxid(4)..=Zxid(4)));
    }

    #[test]
    fn every_change_of_a_znode_raises_the_last_change() {
        for writes in ["+/d", "=/c", "=/", "!/c", "!/", "-/c", "+/d -/d", "!/c -/c", "-/a/b -/a", "!/zookeeper/config"]
        {
            let last = 3 + writes.split(' ').count() as i64;
            assert_eq!(after(common(), 4, writes).last_change(), Zxid(last), "{writes}");
        }
        let check = || Txn::Check { path: "/c".into(), version: 0 };
        let set = || Txn::SetData { path: "/c".into(), data: None, version: 1 };
        let (kind, acl) = (CreateKind::Plain { two: false, ephemeral: true }, open_acl().to_vec().into());
        let (mut tree, mut last) = (common(), Zxid(3));
        let txns = [
            (Txn::CreateSession { timeout_ms: 1 }, false),
            (Txn::Error { code: -110 }, false),
            (Txn::Multi(vec![]), false),
            (Txn::Multi(vec![check()]), false),
            (Txn::Multi(vec![set(), Txn::Error { code: -110 }]), false),
            (Txn::CloseSession { ephemerals: None }, false),
            (Txn::Multi(vec![check(), set()]), true),
            (Txn::Reconfig { path: path::CONFIG.into(), data: None, version: -1 }, true),
            (Txn::Create { kind, path: "/e".into(), data: None, acl, parent_cversion: -1 }, true),
            (Txn::CloseSession { ephemerals: None }, true),
        ];
        for ((txn, is_change), zxid) in txns.into_iter().zip((4..).map(Zxid)) {
            let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid, time: WallMs(0) };
            tree.apply(&header, &txn, &mut Default::default()).unwrap();
            last = if is_change { zxid } else { last };
            assert_eq!(tree.last_change(), last, "{txn:?}");
        }
    }

    #[test]
    fn a_snapshot_hides_only_when_an_acl_was_set() {
        for (writes, last) in [("=/c", 4), ("!/c", 9)] {
            let mut tree = after(common(), 4, writes);
            tree.on_loaded(Zxid(9));
            assert_eq!(tree.last_change(), Zxid(last), "{writes}");
        }
    }

    #[test]
    fn a_count_of_children_that_has_stopped_proves_nothing() {
        let with_highest_count = |mut tree: Tree| {
            let (slot, pzxid) = (tree.slot_of("/a").unwrap(), tree.get("/a").unwrap().pzxid());
            tree.set_stat(slot, pzxid, i32::MAX);
            tree
        };
        let apaches = with_highest_count(after(common(), 4, "+/a/d -/a/b"));
        assert_eq!(apaches.contradicts(&with_highest_count(common()), Zxid(3), false), None);
    }
}

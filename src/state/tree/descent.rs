//! Whether one tree can have grown from another.

use ringkeeper_wire::base::{Zxid, path};

use super::slab::ROOT;
use super::store::{Node, Tree};

impl Tree {
    /// False if this tree cannot have come from `earlier`, the tree at zxid `at`, by later transactions; and if it has no znode of
    /// `earlier` left, so that nothing shows it.
    #[doc(hidden)]
    pub fn may_continue(&self, earlier: &Tree, at: Zxid) -> bool {
        let mut survivors = 0;
        for node in [ROOT].into_iter().chain(self.below(ROOT)).map(|slot| self.node_at(slot)) {
            if node.znode().czxid() > at || is_built_in(&node) {
                continue;
            }
            if !earlier.get(node.path()).is_some_and(|old| has_same_past(&node, &old, at)) {
                return false;
            }
            survivors += 1;
        }
        // The root always survives.
        survivors > 1 || !earlier.has_users_znodes()
    }

    #[doc(hidden)]
    pub fn has_users_znodes(&self) -> bool {
        self.below(ROOT).any(|slot| !is_built_in(&self.node_at(slot)))
    }
}

/// These change without a transaction.
fn is_built_in(node: &Node<'_>) -> bool {
    node.path().strip_prefix(path::ZOOKEEPER).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn has_same_past(node: &Node<'_>, old: &Node<'_>, at: Zxid) -> bool {
    let (now, then) = (node.znode(), old.znode());
    (now.czxid(), now.ctime()) == (then.czxid(), then.ctime())
        && (now.mzxid() > at || (now.mzxid(), now.mtime()) == (then.mzxid(), then.mtime()))
        && (node.pzxid() > at || node.pzxid() == old.pzxid())
}

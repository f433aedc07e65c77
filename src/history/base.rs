//! The state that a replay begins with: a snapshot, or the tree of a new server.

use std::io::Read;

use ringkeeper_state::snapshot::{self, SnapshotError};
use ringkeeper_state::tree::{SnapshotNode, Tree, TreeRules};
use ringkeeper_wire::base::{AclList, Zxid};

use crate::error::Error;
use crate::timeline::Timeline;

/// Damage is rare, and each attempt reads a whole snapshot.
const ATTEMPTS: usize = 3;

type Visit<'a> = dyn FnMut(SnapshotNode<'_>, &AclList) + 'a;

impl Timeline<'_> {
    /// The newest state at or before `zxid` that can be read. `add` gets its znodes, in any order.
    pub(crate) fn base<T: Default>(
        &self,
        zxid: Zxid,
        add: impl Fn(&mut T, SnapshotNode<'_>, &AclList),
    ) -> Result<(Zxid, T), Error> {
        let (source, mut fault) = (self.source, "there is none".to_owned());
        let older = self.snapshots.iter().rev().filter(|it| **it <= zxid && self.head(**it).is_some());
        for &snapshot in older.take(ATTEMPTS) {
            let mut state = T::default();
            let file = source.files.snapshot(snapshot, source.is_over).map_err(SnapshotError::Io);
            match file.and_then(|file| each_znode(file, &mut |node, acl| add(&mut state, node, acl))) {
                Ok(()) => return Ok((snapshot, state)),
                Err(error) => fault = format!("{} {error}", snapshot::file_name(snapshot)),
            }
            source.go_on()?;
        }
        if !self.begins_empty() {
            return Err(Error::NoSnapshot(fault));
        }
        let mut state = T::default();
        each_of(Tree::new(TreeRules::default()), &mut |node, acl| add(&mut state, node, acl));
        Ok((Zxid::ZERO, state))
    }
}

fn each_znode(file: impl Read, visit: &mut Visit<'_>) -> Result<(), SnapshotError> {
    let rules = TreeRules { extended_types: true, ..TreeRules::default() };
    snapshot::load(file, rules, 0).map(|loaded| each_of(loaded.tree, visit))
}

fn each_of(mut tree: Tree, visit: &mut Visit<'_>) {
    let lists = tree.replicate();
    tree.snapshot_begin();
    tree.snapshot_next(usize::MAX, &mut |node| visit(node, lists.acl_list(node.znode.acl_id())));
}

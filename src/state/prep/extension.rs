//! Turns Keeper's writes into ZooKeeper's own transactions, in the form that `extension::Done` describes.
//!
//! None needs a right that ClickHouse does not need for the same result with ZooKeeper's operations.

use std::borrow::Cow;
use std::cell::Cell;

use ringkeeper_wire::base::{ErrorCode, Perms, Stat, path};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::txn::Txn;

use super::Prep;
use crate::tree::Node;

/// What the recursive removals of one multi may take.
pub struct RemovalRoom {
    /// With more transactions in the multi, or longer paths, a removal fails with MarshallingError.
    pub count_max: usize,
    pub bytes_max: usize,
    /// The znodes that may still be visited. A removal that has more fails with ThrottledOp.
    pub visits: Cell<usize>,
}

impl RemovalRoom {
    fn take(&self, visits: usize) -> Result<(), ErrorCode> {
        self.visits.get().checked_sub(visits).map(|left| self.visits.set(left)).ok_or(ErrorCode::ThrottledOp)
    }
}

impl Prep<'_> {
    /// The transaction that takes the place of an operation that changes nothing.
    const NOTHING: Txn<'static> = Txn::Check { path: Cow::Borrowed("/"), version: 0 };

    /// Appends the transactions for one operation of a multi.
    pub fn prepare_write<'a>(
        &self,
        op: &Write<'a>,
        room: &RemovalRoom,
        txns: &mut Vec<Txn<'a>>,
    ) -> Result<(), ErrorCode> {
        use ErrorCode::*;
        let unless = |harmless: &[ErrorCode], outcome| match outcome {
            Err(code) if harmless.contains(&code) => Ok(Prep::NOTHING),
            outcome => outcome,
        };
        let txn = match op {
            Write::Plain(op) => self.prepare_op(op),
            Write::CheckNotExists { path, version: -1 } => {
                unless(&[NoNode], self.valid_node(path).and(Err(NodeExists)))
            }
            Write::CheckNotExists { path, version } => {
                unless(&[NoNode, BadVersion], self.check(path.clone(), *version).and(Err(NodeExists)))
            }
            Write::CreateIfNotExists(create) if matches!(create.flags, 2 | 3) => Err(BadArguments),
            Write::CreateIfNotExists(create) => match self.create(create) {
                Err(NoAuth) if self.node(&create.path).is_ok() => Ok(Prep::NOTHING),
                outcome => unless(&[NodeExists], outcome),
            },
            Write::CheckStat { path, version, stat } => {
                let txn = self.check(path.clone(), *version)?;
                if is_like(&self.node(path)?.stat(), stat) { Ok(txn) } else { Err(BadVersion) }
            }
            // To `delete` it would be a missing znode, which is a success here.
            Write::TryRemove { path, .. } | Write::RemoveRecursive { path, .. } if !path::is_valid(path) => {
                Err(BadArguments)
            }
            Write::TryRemove { path, version } => {
                unless(&[NoNode, BadVersion, NotEmpty], self.delete(path.clone(), *version))
            }
            Write::RemoveRecursive { path, limit } => {
                unless(&[NoNode], self.remove_recursive(path, *limit, room, txns).map(|()| Prep::NOTHING))
            }
        }?;
        txns.push(txn);
        Ok(())
    }

    /// Appends the deletions, children first; none if one of them is refused.
    fn remove_recursive(
        &self,
        path: &str,
        limit: u32,
        room: &RemovalRoom,
        txns: &mut Vec<Txn<'_>>,
    ) -> Result<(), ErrorCode> {
        let mut doomed = vec![self.node(path).and_then(|_| self.deletable(path))?];
        let count = doomed[0].descendant_count() + 1;
        if count > limit as usize {
            return Err(ErrorCode::NotEmpty);
        }
        let may_empty =
            |node: &Node<'_>| if node.num_children() > 0 { self.require(node, Perms::DELETE) } else { Ok(()) };
        may_empty(&doomed[0])?;
        if count > room.count_max.saturating_sub(txns.len()) {
            return Err(ErrorCode::MarshallingError);
        }
        room.take(count)?;
        let mut bytes = 0;
        for at in 0..count {
            let node = doomed[at];
            may_empty(&node)?;
            bytes += node.znode().path_bytes().len();
            if bytes > room.bytes_max {
                return Err(ErrorCode::MarshallingError);
            }
            doomed.extend(self.tree.child_nodes(&node));
        }
        // Paths that fill a record cost as much as the most znodes.
        room.take((bytes.saturating_mul(room.count_max) / room.bytes_max).saturating_sub(count))?;
        txns.extend(
            doomed.iter().rev().map(|node| Txn::Delete { path: node.path().to_owned().into(), container: false }),
        );
        Ok(())
    }
}

/// Whether each field of `wanted` is -1, or that of `stat`.
fn is_like(stat: &Stat, wanted: &Stat) -> bool {
    let fields = |it: &Stat| {
        let small = [it.version, it.cversion, it.aversion, it.data_length, it.num_children].map(i64::from);
        [it.czxid.0, it.mzxid.0, it.pzxid.0, it.ctime.0, it.mtime.0, it.ephemeral_owner.0].into_iter().chain(small)
    };
    fields(stat).zip(fields(wanted)).all(|(field, wanted)| wanted == -1 || wanted == field)
}

//! Checks that leaders enforce the memory limit of the tree (invariant 52).
//!
//! Members have different limits, and the model knows only a lower and an upper bound of the tree's weight. A write
//! must be accepted if it surely fits the lowest limit, and refused if it surely exceeds the highest limit. In between,
//! either outcome is correct.

use ringkeeper_state::tree::{SLOT_BYTES, ZNODE_BYTES};
use ringkeeper_wire::base::Acl;
use ringkeeper_wire::codec::txn::Txn;

use super::model::{CONFIG, Model};
use super::write_model::BAD_ARGUMENTS;
use crate::failure::{Failure, violation};

/// An upper bound for bytes that the model does not track: the list of members, and the growth of quota usage znodes.
const UNKNOWN_BYTES: u64 = 2048;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// The lowest and the highest limit of a member, in bytes.
    pub lowest: u64,
    pub highest: u64,
    /// How many indexes of the tree a server keeps: one for the replica, and one for each shard.
    pub indexes: u64,
}

impl Capacity {
    /// Whether a leader may have logged `actual` in place of `expected`, because its tree is full.
    ///
    /// `actual` must be a BadArguments error, or a multi whose first difference is that error. Also, the write must add
    /// bytes, and the upper bound of the weight after it must exceed the lowest limit.
    pub(crate) fn may_refuse(&self, model: &Model, expected: &Txn<'_>, actual: &Txn<'_>) -> bool {
        let is_refusal = match (expected, actual) {
            (Txn::Multi(expected), Txn::Multi(actual)) if expected.len() == actual.len() => {
                let first = expected.iter().zip(actual).position(|(expected, actual)| expected != actual);
                first.is_some_and(|at| actual[at] == Txn::Error { code: BAD_ARGUMENTS })
            }
            (Txn::Multi(_), _) => false,
            _ => *actual == Txn::Error { code: BAD_ARGUMENTS },
        };
        let added = if is_refusal && !expected.is_failed_multi() { self.added_at_most(model, expected) } else { 0 };
        let weights =
            model.tree_at(i64::MAX).map(|(path, node)| self.znode_bytes_max(path, node.data.as_deref(), &node.acl));
        added > 0 && weights.sum::<u64>() + UNKNOWN_BYTES + added > self.lowest
    }

    /// An upper bound of the bytes that the transaction adds. If it is 0, the transaction must never be refused.
    fn added_at_most(&self, model: &Model, txn: &Txn<'_>) -> u64 {
        match txn {
            Txn::Create { path, data, acl, .. } => self.znode_bytes_max(path, data.as_deref(), acl),
            Txn::SetAcl { acl, .. } => self.znode_bytes_max("", None, acl),
            Txn::SetData { path, data, .. } => {
                let before = model.node(path).map_or(0, |node| length(node.data.as_deref()));
                // A value of the same length may still lengthen a quota's usage znode, and the model does not track the
                // length of `/zookeeper/config`. Add one byte in these cases, so that a refusal is allowed.
                length(data.as_deref()).saturating_sub(before) + u64::from(model.quotas || path == CONFIG)
            }
            Txn::Multi(ops) => ops.iter().map(|op| self.added_at_most(model, op)).sum(),
            // With quotas, a delete rewrites a usage znode, so in a multi it may count as growth.
            Txn::Delete { .. } => u64::from(model.quotas),
            _ => 0,
        }
    }

    /// An upper bound of a znode's weight. Assumes that it has children, is ephemeral, and shares no ACL list.
    fn znode_bytes_max(&self, path: &str, data: Option<&[u8]>, acl: &[Acl]) -> u64 {
        // The open ACL (31 is all permissions) is free. The other numbers are generous estimates of the overhead in
        // bytes, per list, per index and per entry.
        let list = match acl {
            [only] if only.perms == 31 && only.id.id == "anyone" => 0,
            _ => 32 + 80 * self.indexes + acl.iter().map(|it| 140 + it.id.id.len() as u64).sum::<u64>(),
        };
        self.znode_bytes_min(path, data) + 48 * self.indexes + list
    }

    /// A lower bound of a znode's weight: its path, its value, and the fixed overhead.
    fn znode_bytes_min(&self, path: &str, data: Option<&[u8]>) -> u64 {
        path.len() as u64 + if path == CONFIG { 0 } else { length(data) } + ZNODE_BYTES + SLOT_BYTES * self.indexes
    }

    /// A lower bound of the tree's weight.
    pub(crate) fn weight(&self, model: &Model) -> u64 {
        model.tree_at(i64::MAX).map(|(path, node)| self.znode_bytes_min(path, node.data.as_deref())).sum()
    }

    /// Fails if `txn` has made the tree grow to a weight above the highest limit. The model has already applied `txn`,
    /// and `before` is the [`Capacity::weight`] from before that.
    pub(crate) fn check_growth(&self, model: &Model, txn: &Txn<'_>, before: u64) -> Result<(), Failure> {
        // A deletion may free more than the model knows of, and a new list of members is never refused.
        let only_adds = |op: &Txn<'_>| match op {
            Txn::Create { .. } | Txn::Check { .. } => true,
            Txn::SetData { path, .. } => path != CONFIG,
            _ => false,
        };
        let is_checked = if let Txn::Multi(ops) = txn { ops.iter().all(only_adds) } else { only_adds(txn) };
        match self.weight(model) {
            after if is_checked && after > before.max(self.highest) => {
                Err(violation!([52], "the tree grows from {before} to {after} bytes, beyond {self:?}"))
            }
            _ => Ok(()),
        }
    }
}

fn length(data: Option<&[u8]>) -> u64 {
    data.map_or(0, |data| data.len() as u64)
}

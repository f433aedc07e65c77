//! Limits the tree's weight. The leader or standalone server refuses a write that increases the weight and leaves it
//! above the limit.
//!
//! The limit does not apply to transactions that are received from a leader or replayed at startup.

use ringkeeper_state::mail::Changes;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{ErrorCode, Now, SessionId, Throttle, Xid};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};

use super::Zxids;
use crate::replica::Settings;

/// A warning is logged when the tree reaches this percentage of the limit.
const WARN_PERCENT: u64 = 80;
const SIZE_WARNING_INTERVAL_MS: u64 = 600_000;
const REFUSAL_WARNING_INTERVAL_MS: u64 = 10_000;

/// The limit for the tree's memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TreeLimit {
    /// `ringkeeper.treeMemoryMb`; `u64::MAX`: there is no limit.
    pub bytes: u64,
    /// `ringkeeper.treeFullError`.
    pub error: ErrorCode,
}

impl TreeLimit {
    pub const NONE: TreeLimit = TreeLimit { bytes: u64::MAX, error: ErrorCode::BadArguments };
}

pub(crate) struct Capacity {
    limit: TreeLimit,
    /// How many lookup tables of the tree count towards the weight: the replica's, and one for each shard.
    index_count: u64,
    /// The limit minus the most that one operation can add. Up to this weight, an operation needs no check.
    always_fits_bytes: u64,
    refused_write_count: u64,
    near_limit_throttle: Throttle,
    over_limit_throttle: Throttle,
    refusal_throttle: Throttle,
}

impl Capacity {
    pub(crate) fn new(shard_count: u16) -> Capacity {
        Capacity {
            limit: TreeLimit::NONE,
            index_count: 1 + u64::from(shard_count),
            always_fits_bytes: u64::MAX,
            refused_write_count: 0,
            near_limit_throttle: Throttle::new(1, SIZE_WARNING_INTERVAL_MS),
            over_limit_throttle: Throttle::new(1, SIZE_WARNING_INTERVAL_MS),
            refusal_throttle: Throttle::new(1, REFUSAL_WARNING_INTERVAL_MS),
        }
    }

    pub(crate) fn set_limit(&mut self, settings: &Settings, limit: TreeLimit) {
        let growth_max = Tree::growth_max(settings.record_bytes_max, self.index_count);
        (self.limit, self.always_fits_bytes) = (limit, limit.bytes.saturating_sub(growth_max));
    }

    /// The limit for the tree's weight, and the number of indexes that count in it.
    pub(crate) fn limit(&self) -> (u64, u64) {
        (self.limit.bytes, self.index_count)
    }

    #[inline]
    pub(super) fn weight(&self, tree: &Tree) -> u64 {
        tree.weight(self.index_count)
    }

    /// The highest weight allowed after the next write. A tree that is already above the limit may keep its weight.
    #[inline]
    pub(super) fn weight_max(&self, tree: &Tree) -> u64 {
        self.weight(tree).max(self.limit.bytes)
    }

    /// Whether a single, validated operation keeps the tree within the limit.
    #[inline]
    pub(super) fn has_capacity_for(
        &mut self,
        tree: &mut Tree,
        zxids: &Zxids,
        txn: &Txn<'_>,
        session: SessionId,
        now: Now,
    ) -> bool {
        self.weight(tree) <= self.always_fits_bytes || self.fits_on_trial(tree, zxids, txn, session, now)
    }

    /// Applies `txn`, checks the weight, and rolls the tree back.
    #[cold]
    fn fits_on_trial(&mut self, tree: &mut Tree, zxids: &Zxids, txn: &Txn<'_>, session: SessionId, now: Now) -> bool {
        if matches!(txn, Txn::Delete { .. }) {
            return true;
        }
        let weight_max = self.weight_max(tree);
        let header = TxnHeader { session, cxid: Xid::default(), zxid: zxids.proposed.next(), time: now.wall };
        tree.savepoint();
        // A transaction that does not apply is caught when it is proposed.
        let _ = tree.apply(&header, txn, &mut Changes::new());
        let fits = self.weight(tree) <= weight_max;
        tree.rollback();
        fits
    }

    /// A client's write does not fit. Returns the error for the client.
    #[cold]
    pub(super) fn on_tree_full(&mut self, session: SessionId, now: Now) -> ErrorCode {
        self.refused_write_count += 1;
        if let Some(left_out) = self.refusal_throttle.allow(now.mono) {
            tracing::warn!(
                code = "RK2402",
                %session,
                left_out,
                limit_mib = self.limit.bytes >> 20,
                "the tree is full: a write that would make it larger is refused with {:?}. Delete znodes, or give the server \
                 more memory (ringkeeper.treeMemoryMb)",
                self.limit.error
            );
        }
        self.limit.error
    }

    /// Warns of a tree that is near its limit, or beyond it.
    pub(crate) fn warn_of_tree_size(&mut self, tree: &Tree, now: Now) {
        let (bytes, znodes) = (self.weight(tree), tree.znode_count());
        let Capacity { limit, near_limit_throttle, over_limit_throttle, .. } = self;
        let (tree_mib, limit_mib) = (bytes >> 20, limit.bytes >> 20);
        if bytes > limit.bytes {
            if over_limit_throttle.allow(now.mono).is_some() {
                tracing::warn!(
                    code = "RK2403",
                    tree_mib,
                    limit_mib,
                    znodes,
                    "the tree is larger than this server's limit, so a snapshot or a synchronization may exhaust its memory. \
                     Delete znodes, or give it more memory (ringkeeper.treeMemoryMb)"
                );
            }
        } else if bytes >= limit.bytes / 100 * WARN_PERCENT && near_limit_throttle.allow(now.mono).is_some() {
            tracing::warn!(
                code = "RK2401",
                tree_mib,
                limit_mib,
                znodes,
                "the tree is near its memory limit, where writes that grow it are refused. Delete znodes, or give the \
                 server more memory (ringkeeper.treeMemoryMb)"
            );
        }
    }

    /// The gauges, by their names in `mntr`. `tree_memory_limit` is 0 if there is no limit.
    pub(super) fn gauges(&self, tree: &Tree) -> [(&'static str, i64); 3] {
        let Capacity { limit, refused_write_count, .. } = &self;
        [
            ("tree_memory", self.weight(tree) as i64),
            ("tree_memory_limit", i64::try_from(limit.bytes).unwrap_or(0)),
            ("tree_writes_refused", *refused_write_count as i64),
        ]
    }
}

//! Data about the journal that the replica exchanges with the code that reads the history of znodes.
//!
//! The history replays the journal on old snapshots, so it needs files that a purge would otherwise delete.

use ringkeeper_wire::base::Zxid;

use super::SegmentId;

/// Identifies one lineage on disk, up to a zxid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reach {
    /// The journal's id.
    pub journal: u64,
    /// The lowest segment number that belongs to this lineage.
    pub floor: SegmentId,
    /// The last zxid that is included.
    pub through: Zxid,
}

/// The state of a running server's journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The part of the journal that is on disk.
    pub durable: Reach,
    /// The last committed zxid. `None` on a member without a leader.
    pub committed: Option<Zxid>,
    /// The segment that is being written.
    pub segment: SegmentId,
    /// The disk is low on space and has no old snapshots left to delete, so no files are kept for the history.
    pub is_short: bool,
    /// `Some(n)` while a purge of old files waits to learn which snapshots the history needs ([`Spared`]). The purge
    /// keeps the newest `n` snapshots whatever the answer is.
    pub purge_retains: Option<usize>,
}

/// The snapshots that a regular purge must keep because the history needs them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spared {
    /// The snapshots to keep. The journal after the oldest of them is kept too.
    pub snapshots: Vec<Zxid>,
    /// The newest snapshot that was considered. Any newer snapshot is also kept.
    pub seen: Zxid,
}

/// Announces that a new lineage is about to replace the lineage on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Succession {
    /// The lowest segment of the new lineage.
    pub floor: SegmentId,
    /// The old lineage, if its committed part must stay readable.
    pub earlier: Option<Reach>,
}

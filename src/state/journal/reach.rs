//! What the replica and the readers of the history tell each other about the journal.

use ringkeeper_wire::base::Zxid;

use super::SegmentId;

/// One history on a disk, up to a zxid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reach {
    /// The journal's identity.
    pub journal: u64,
    /// Its lowest segment.
    pub floor: SegmentId,
    pub through: Zxid,
}

/// The state of a running server's journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    /// What is on disk.
    pub durable: Reach,
    /// `None` on a member without a leader.
    pub committed: Option<Zxid>,
    /// The one that is being written.
    pub segment: SegmentId,
    /// The disk is short of room and has no old snapshots left to give, so nothing is kept for the history.
    pub is_short: bool,
    /// A purge waits for [`Spared`]. It keeps so many of the newest snapshots in any case.
    pub purge_retains: Option<usize>,
}

/// What a regular purge leaves for the history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spared {
    /// These stay, with all of the journal behind the oldest.
    pub snapshots: Vec<Zxid>,
    /// Newer ones were not considered, and stay, too.
    pub seen: Zxid,
}

/// A new history is about to replace the one on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Succession {
    /// The new history's.
    pub floor: SegmentId,
    /// The old history, if its committed part is to stay readable.
    pub earlier: Option<Reach>,
}

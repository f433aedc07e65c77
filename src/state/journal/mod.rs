//! The journal (ZooKeeper's transaction log): its layout, group commit and recovery. There are no file handles here.
//!
//! [`Journal`] packs records into batches and says when they are durable; [`Recovery`] finds them again. A batch
//! carries everything that tells it from a torn, stale or misplaced one (`batch.rs`), so a prepared segment needs
//! no header of its own. [`Walk`] reads records again while the journal is in use. A closed segment is packed
//! (`packing.rs`); readers get it back as it was (`packed.rs`).
//!
//! A member of an ensemble may have to take over another lineage. It starts in fresh segments
//! ([`Journal::restart`]), and a snapshot that names the first of them as its floor decides which lineage counts.
//! Uncommitted records at the end are taken off in place (`rewind.rs`).
//!
//! Does not know: what a transaction means, or how bytes reach a disk. The driver carries out [`DiskEffect`]s.

mod batch;
mod former;
pub mod packed;
#[cfg(test)]
mod packed_tests;
pub mod packing;
mod reach;
mod recover;
mod restart;
mod rewind;
mod walk;
mod writer;
#[cfg(any(test, feature = "testing"))]
pub mod written;

pub use reach::{Reach, Spared, Standing, Succession};
pub use recover::{Damage, JournalPosition, Recovery, SegmentSpan, identity_in, peek_records, record_zxid};
pub use rewind::{JournalEnd, Rewind};
use ringkeeper_wire::base::Zxid;
pub use walk::{ChainFault, ReadSegment, Walk, WalkError, Walked, starts_after};
pub use writer::{Journal, JournalStats};

/// One aligned write, the unit of group commit.
#[derive(Clone, Debug)]
pub struct Batch {
    pub id: BatchId,
    pub segment: SegmentId,
    /// Bytes from the segment's start; a multiple of `limits::BLOCK_BYTES`.
    pub offset: u64,
    /// A multiple of `limits::BLOCK_BYTES` long.
    pub bytes: Vec<u8>,
    /// The last zxid in the batch.
    pub through: Zxid,
    pub record_count: u32,
}

/// Batches are numbered from 1 over the life of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BatchId(pub u64);

/// A segment file; numbers only grow. File name: `journal.<16 hex digits>`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SegmentId(pub u64);

impl SegmentId {
    /// `journal.<16 hex digits>`.
    pub fn file_name(self) -> String {
        format!("journal.{:016x}", self.0)
    }

    /// The number in a file's name; `None` for other files.
    pub fn from_file_name(name: &str) -> Option<SegmentId> {
        let digits = name.strip_prefix("journal.").filter(|digits| digits.len() == 16)?;
        u64::from_str_radix(digits, 16).ok().map(SegmentId)
    }
}

/// The name of a file in each data directory, which says how far the journal has come.
pub const NOTE: &str = "has-journal";

/// Proof that every record up to `through` is on disk. An ack, a vote and a commit each need one. Only the [`Journal`]
/// makes it, once the disk has answered, and nobody stores it.
#[derive(Debug)]
pub struct Durable {
    through: Zxid,
}

impl Durable {
    /// A proof for tests, without a disk.
    #[cfg(any(test, feature = "testing"))]
    pub fn of(through: Zxid) -> Durable {
        Durable { through }
    }

    pub fn through(&self) -> Zxid {
        self.through
    }
}

/// A request of the replica to its disk; [`DiskEffect::done`] says how each is answered.
#[derive(Clone, Debug)]
pub enum DiskEffect {
    /// Write and sync (as one or two operations); at most one is under way at a time.
    WriteBatch(Batch),
    /// Make this segment exist, `bytes` long, all blocks already written once (so that a later write need
    /// not allocate), its directory entry durable. `recycle` may be renamed and reused instead of a new file.
    PrepareSegment {
        segment: SegmentId,
        bytes: u64,
        recycle: Option<SegmentId>,
    },
    DeleteSegment(SegmentId),
    /// Start a snapshot file under a temporary name.
    SnapshotOpen {
        zxid: Zxid,
    },
    /// Append to the open snapshot file.
    SnapshotChunk {
        bytes: Vec<u8>,
    },
    /// Sync, rename to `snapshot.<16 hex digits of zxid>`, sync the directory.
    SnapshotClose {
        zxid: Zxid,
    },
    /// Give the open snapshot file up.
    SnapshotAbort {
        zxid: Zxid,
    },
    /// Read the snapshot back from the disk, slowly, and check it.
    CheckSnapshot(Zxid),
    DeleteSnapshot(Zxid),
    /// Rename to `<name>.damaged`, replacing what has that name: the operator may want to look at it. Like a
    /// deletion not answered, and not fatal if it fails.
    SetAsideSegment(SegmentId),
    SetAsideSnapshot(Zxid),
    /// Keep the snapshots and the segments `below` this one under second names: another lineage is about to replace
    /// them. Not answered, and not fatal if it fails.
    SetAsideHistory {
        below: SegmentId,
    },
}

impl DiskEffect {
    /// The disk's answer when it has done this without a fault; `None` if there is no answer.
    pub fn done(&self) -> Option<DiskNews> {
        match self {
            DiskEffect::WriteBatch(batch) => Some(DiskNews::Landed(batch.id)),
            DiskEffect::PrepareSegment { segment, .. } => Some(DiskNews::SegmentReady(*segment)),
            DiskEffect::SnapshotOpen { .. } | DiskEffect::SnapshotChunk { .. } => Some(DiskNews::SnapshotReady),
            DiskEffect::SnapshotClose { zxid } => Some(DiskNews::SnapshotWritten(*zxid)),
            DiskEffect::CheckSnapshot(zxid) => Some(DiskNews::SnapshotChecked(*zxid, Some(true))),
            DiskEffect::DeleteSegment(_)
            | DiskEffect::SnapshotAbort { .. }
            | DiskEffect::DeleteSnapshot(_)
            | DiskEffect::SetAsideSegment(_)
            | DiskEffect::SetAsideHistory { .. }
            | DiskEffect::SetAsideSnapshot(_) => None,
        }
    }
}

/// The result of a [`DiskEffect`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskNews {
    /// The batch is written and synced.
    Landed(BatchId),
    /// A write, sync or preparation of the journal failed, in words for the operator.
    Failed(String),
    SegmentReady(SegmentId),
    /// The open snapshot takes its next chunk.
    SnapshotReady,
    /// The snapshot is synced and has its final name.
    SnapshotWritten(Zxid),
    SnapshotFailed(Zxid, String),
    /// The snapshot was read back. `Some(true)`: it is whole; `None`: it cannot be read now.
    SnapshotChecked(Zxid, Option<bool>),
}

//! The journal: its layout, group commit and recovery.
//!
//! [`Journal`] groups records into batches and reports when they are durable. [`Recovery`] reads them at startup, and
//! [`Walk`] reads them while the journal is in use. Each batch has enough metadata to detect a torn, stale or misplaced
//! write (`batch.rs`), so a segment file needs no header. A closed segment is packed to remove its padding
//! (`packing.rs`), and readers get the original bytes back (`packed.rs`).
//!
//! When a member must adopt another lineage, for example after SNAP, the journal continues in fresh segments
//! ([`Journal::restart`]). The new snapshot records the first of those segments as its floor, so recovery ignores the
//! older ones. Uncommitted records at the end of the journal are removed in place (`rewind.rs`).
//!
//! This module does not interpret transactions and does no I/O. Its caller carries out the [`DiskEffect`]s.

mod batch;
pub mod packed;
#[cfg(test)]
mod packed_tests;
pub mod packing;
mod progress;
mod reach;
mod recover;
mod restart;
mod rewind;
mod walk;
mod writer;
#[cfg(any(test, feature = "testing"))]
pub mod written;

pub use progress::JournalProgress;
pub use reach::{Reach, Spared, Standing, Succession};
pub use recover::{Damage, JournalPosition, Recovery, SegmentSpan, journal_id_in, peek_records, record_zxid};
pub use rewind::{JournalEnd, Rewind, RewindOrder, Rewound};
use ringkeeper_wire::base::Zxid;
pub use walk::{ChainFault, ReadSegment, Walk, WalkError, Walked, starts_after};
pub use writer::{Journal, JournalStats};

use crate::room::{RoomNews, RoomOrder};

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

/// Batches are numbered from 1. The numbering continues across restarts.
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

/// The name of the file, in each data directory, that records how far the journal has been written.
pub const PROGRESS_FILE: &str = "has-journal";

/// Proof that every record up to `through` is on disk. An ACK, a vote and a commit each need this proof. Only the
/// [`Journal`] creates it, after the disk has confirmed the write. Callers must not store it.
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
    /// Create this segment with a length of `bytes`, and sync its directory entry. Write every block once, so that
    /// later writes need not allocate. The file of `recycle` may be renamed and reused instead of a new file.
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
    /// Discard the open snapshot file.
    SnapshotAbort {
        zxid: Zxid,
    },
    /// Read the snapshot back from the disk, slowly, and check it.
    CheckSnapshot(Zxid),
    DeleteSnapshot(Zxid),
    /// Rename to `<name>.damaged` for the operator to inspect, or to a similar name if that one is taken. Like a
    /// deletion, this gets no answer, and a failure is not fatal.
    SetAsideSegment(SegmentId),
    SetAsideSnapshot(Zxid),
    /// The next snapshot replaces damaged data. The snapshots, and the segments with numbers lower than `below`, each
    /// get their `*.damaged` name as a second name, so that they survive a crash before they are renamed. No answer.
    LinkDamaged {
        below: SegmentId,
    },
    /// The next snapshot replaces data that may hold the only copy of a write. The snapshots, and the segments with
    /// numbers lower than `below`, each get a second file name, so they survive the deletion of the first. This gets no
    /// answer. If it fails, the snapshot fails.
    SetAsideHistory {
        below: SegmentId,
    },
    /// The old data stays after all, so the second names from `SetAsideHistory` are removed. No answer.
    CancelReplacement,
    /// New data, such as the leader's snapshot, is about to replace the files. Preserve the old files for
    /// `ringkeeper history`. No answer.
    Preserve(Succession),
    /// Truncate the journal in place. The answer is [`DiskNews::Rewound`].
    Rewind(Box<RewindOrder>),
    /// Measure the free space, after all earlier effects. The answer is [`RoomNews::Measured`].
    Measure(RoomOrder),
}

impl DiskEffect {
    /// The disk's answer if this effect succeeds. `None` if there is none, or if only the disk can know it.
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
            | DiskEffect::LinkDamaged { .. }
            | DiskEffect::SetAsideHistory { .. }
            | DiskEffect::CancelReplacement
            | DiskEffect::Preserve(_)
            | DiskEffect::Rewind(_)
            | DiskEffect::Measure(_)
            | DiskEffect::SetAsideSnapshot(_) => None,
        }
    }
}

/// The result of a [`DiskEffect`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskNews {
    /// The batch is written and synced.
    Landed(BatchId),
    /// Writing, syncing or creating a segment failed. Holds the message for the operator.
    Failed(String),
    SegmentReady(SegmentId),
    /// The open snapshot file is ready for the next chunk.
    SnapshotReady,
    /// The snapshot is synced and has its final name.
    SnapshotWritten(Zxid),
    SnapshotFailed(Zxid, String),
    /// The snapshot was read back. The flag says whether it is intact, and is `None` if it cannot be read now.
    SnapshotChecked(Zxid, Option<bool>),
    /// A measurement of the free space, or a write that has found the disk full.
    Room(RoomNews),
    Rewound(Rewound),
}

//! The interface through which the replica reads its files, and the errors that prevent a server from starting.

use std::io::{self, Read};

use ringkeeper_state::journal::{Damage, JournalProgress, Rewind, RewindOrder, SegmentId};
use ringkeeper_state::snapshot::{self, Loaded, SnapshotError};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_wire::base::Zxid;

use super::{EpochError, Epochs};

/// Read access to snapshots and journal segments, implemented by the real server and the simulator. Used at startup,
/// and later by [`reload`](super::reload) and [`JournalRange`](super::JournalRange).
pub trait BootMedia {
    /// Makes all files durable, whoever wrote them. Media in memory have nothing to do.
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
    /// The writes that carry out a rewind, or why there are none.
    fn plan_rewind(&self, order: &RewindOrder) -> Result<Rewind, String> {
        order.plan(&mut |segment, offset, length, into| self.read_segment_at(segment, offset, length, into))
    }
    /// Complete snapshots, in any order.
    fn snapshots(&self) -> io::Result<Vec<Zxid>>;
    /// Opens a snapshot at its start. A boot opens each snapshot one extra time, to read only its header.
    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>>;
    /// Decodes a snapshot, like [`snapshot::load`]. `more` is the number of further znodes to allocate space for. An
    /// implementation may use several cores.
    fn load_snapshot(&self, file: Box<dyn Read>, rules: TreeRules, more: usize) -> Result<Loaded, SnapshotError> {
        snapshot::load(file, rules, more)
    }
    /// Segment files, in any order.
    fn segments(&self) -> io::Result<Vec<SegmentId>>;
    /// Reads a whole segment into `bytes`, replacing the contents so that the buffer can be reused.
    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()>;
    /// As [`BootMedia::read_segment`], at most `length` bytes from `offset` on; fewer at the file's end.
    fn read_segment_at(&self, segment: SegmentId, offset: u64, length: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.read_segment(segment, bytes)?;
        bytes.drain(..bytes.len().min(offset as usize));
        bytes.truncate(length);
        Ok(())
    }
    /// The epoch files of a member; a standalone server has none.
    fn epochs(&self) -> io::Result<Epochs> {
        Ok(Epochs::default())
    }
    /// The contents of the readable progress files in `dataDir` and `dataLogDir`.
    fn progress_files(&self) -> io::Result<Vec<JournalProgress>> {
        Ok(Vec::new())
    }
    /// The last commit of this journal that the history has recorded. Up to release 0.7.0, the progress files have
    /// none.
    fn commit_in_history(&self, _journal: u64) -> Option<Zxid> {
        None
    }
}

/// An empty disk.
pub struct NoMedia;

impl BootMedia for NoMedia {
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        Ok(Vec::new())
    }

    fn read_snapshot(&self, _: Zxid) -> io::Result<Box<dyn Read>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Ok(Vec::new())
    }

    fn read_segment(&self, _: SegmentId, _: &mut Vec<u8>) -> io::Result<()> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// Why a server cannot start from its data.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error("the data directory cannot be read: {0}")]
    Io(String),
    #[error("the data cannot be synced to the disk: {0}")]
    NotDurable(io::Error),
    #[error("the journal is damaged: {0}")]
    Damage(Damage),
    /// No snapshot could be read, though there are some.
    #[error("no snapshot can be read ({}); nothing was changed. Restore a snapshot from a backup", .0.join("; "))]
    NoUsableSnapshot(Vec<String>),
    /// TTL nodes exist while the feature is off: they would be taken for ephemerals and deleted (UB-17).
    #[error(
        "there are TTL nodes but extendedTypesEnabled=false: they would be deleted as ephemerals of a dead session; \
         set extendedTypesEnabled=true"
    )]
    TtlNodesWithoutFeature,
    #[error("{0}")]
    Epochs(EpochError),
    /// No transaction and no snapshot on this disk has exactly the zxid asked for; `last` is the one before it.
    #[error("this server's journal has no zxid {wanted}; the last before it is {last}")]
    NotInHistory { wanted: Zxid, last: Zxid },
}

impl BootError {
    /// Converts a read error. A packed segment is verified while it is read, so the `io::Error` may wrap a [`Damage`].
    /// That becomes [`BootError::Damage`].
    pub fn io(what: io::Error) -> BootError {
        what.downcast().map_or_else(|what| BootError::Io(what.to_string()), BootError::Damage)
    }
}

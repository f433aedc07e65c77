//! Test helpers: an in-memory disk, and the single steps of a rebase, so that a test can simulate a power failure
//! between them.

use std::collections::BTreeMap;
use std::io::{self, Read};

use ringkeeper_state::journal::{DiskEffect, SegmentId};
use ringkeeper_wire::base::{Now, Zxid};

use super::{BootMedia, Effects, Epochs, Replica, State, core};

/// A disk that does at once what it is asked, and never fails. The simulator has one with delays and faults.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    pub segments: BTreeMap<SegmentId, Vec<u8>>,
    pub snapshots: BTreeMap<Zxid, Vec<u8>>,
    pub epochs: Epochs,
    /// The snapshot that is being written.
    pub draft: Vec<u8>,
}

impl MemoryDisk {
    pub fn carry_out(&mut self, effect: &DiskEffect) {
        match effect {
            DiskEffect::WriteBatch(batch) => {
                let file = self.segments.get_mut(&batch.segment).expect("a segment is prepared before it is written");
                file[batch.offset as usize..][..batch.bytes.len()].copy_from_slice(&batch.bytes);
            }
            DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                recycle.map(|old| self.segments.remove(&old));
                self.segments.insert(*segment, vec![0; *bytes as usize]);
            }
            DiskEffect::SnapshotOpen { .. } | DiskEffect::SnapshotAbort { .. } => self.draft.clear(),
            DiskEffect::SnapshotChunk { bytes } => self.draft.extend_from_slice(bytes),
            DiskEffect::SnapshotClose { zxid } => _ = self.snapshots.insert(*zxid, std::mem::take(&mut self.draft)),
            DiskEffect::DeleteSegment(segment) | DiskEffect::SetAsideSegment(segment) => {
                _ = self.segments.remove(segment)
            }
            DiskEffect::DeleteSnapshot(zxid) | DiskEffect::SetAsideSnapshot(zxid) => _ = self.snapshots.remove(zxid),
            DiskEffect::CheckSnapshot(_)
            | DiskEffect::LinkDamaged { .. }
            | DiskEffect::SetAsideHistory { .. }
            | DiskEffect::CancelReplacement
            | DiskEffect::Preserve(_)
            | DiskEffect::Rewind(_)
            | DiskEffect::Measure(_) => {}
        }
    }
}

impl BootMedia for MemoryDisk {
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        Ok(self.snapshots.keys().copied().collect())
    }

    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        let file = self.snapshots.get(&zxid).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(io::Cursor::new(file.clone())))
    }

    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Ok(self.segments.keys().copied().collect())
    }

    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.clone_from(self.segments.get(&segment).ok_or(io::ErrorKind::NotFound)?);
        Ok(())
    }

    fn epochs(&self) -> io::Result<Epochs> {
        Ok(self.epochs)
    }
}

impl Replica {
    /// Whether everything that was appended is on disk.
    pub fn is_drained(&self) -> bool {
        self.core.journal().is_idle()
    }

    /// Changes one bit of the znode's value in the replica's tree, as faulty RAM does.
    pub fn flip_bit(&mut self, path: &str) {
        self.core.flip_bit(path);
    }

    /// Replaces the state in memory, and starts to write it to disk.
    pub fn rebase(&mut self, state: State, now: Now, out: &mut Effects) {
        self.core.replace(state, out);
        self.core.reset_shards(out);
        self.core.disk().replace_on_disk(0, now, out);
    }

    /// Call when a batch is durable. Completes a [`Replica::rebase`] that was waiting for its first batch.
    pub fn finish_rebase(&mut self, out: &mut Effects) {
        self.core.finish_replacement(out);
    }

    /// Whether the state from [`Replica::rebase`] is durable.
    pub fn rebase_is_durable(&self) -> bool {
        self.core.matches_disk() && !self.core.storage().is_damaged()
    }

    /// Cancels the rebase. Returns false if the rename of its snapshot has already started.
    pub fn abort_rebase(&mut self, out: &mut Effects) -> bool {
        self.core.disk().cancel_replacement(out);
        matches!(self.core.storage().lineage, core::LineageState::Unwritten)
    }

    /// Replaces the state in memory with `state`, which was read from the disk.
    pub fn adopt(&mut self, state: State, out: &mut Effects) {
        assert_eq!(state.zxid, self.last_durable(), "the disk is at another zxid");
        self.core.restore(state, out);
        self.core.reset_shards(out);
    }
}

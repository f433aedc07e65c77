//! A member's disk: files in memory. What was asked of it and not carried out yet is lost with the process.

use std::collections::BTreeMap;

use ringkeeper_machines::replica::testing::MemoryDisk;
use ringkeeper_machines::replica::{EpochFile, Settings, reload};
use ringkeeper_state::journal::{DiskEffect, SegmentId};
use ringkeeper_state::mail::Changes;
use ringkeeper_state::snapshot::{SnapshotHead, SnapshotWriter, read_head};
use ringkeeper_wire::base::{SessionId, WallMs, Xid, Zxid, limits};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};

#[derive(Default)]
pub(crate) struct Disk {
    pub files: MemoryDisk,
    /// The last transaction of each segment.
    ends: BTreeMap<SegmentId, Zxid>,
    /// The first segment of the history that counts.
    floor: SegmentId,
}

impl Disk {
    /// Ends the history that this disk holds.
    pub(crate) fn last(&self) -> Zxid {
        let snapshot = self.files.snapshots.values().filter_map(|file| read_head(&file[..]).ok());
        let whole = snapshot.filter(|head| head.floor == self.floor).map(|head| head.zxid).max();
        self.ends.range(self.floor..).map(|(_, zxid)| *zxid).chain(whole).max().unwrap_or(Zxid::ZERO)
    }

    /// Carries one thing out. Returns what a reader of a story is told of it.
    pub(crate) fn carry_out(&mut self, effect: DiskEffect) -> Option<(&'static str, String)> {
        self.files.carry_out(&effect);
        match effect {
            DiskEffect::WriteBatch(batch) => {
                let before = self.ends.insert(batch.segment, batch.through);
                (batch.record_count > 0 && before != Some(batch.through)).then(|| ("logs", batch.through.to_string()))
            }
            DiskEffect::SnapshotClose { zxid } => {
                let floor = read_head(&self.files.snapshots[&zxid][..]).map_or(SegmentId::default(), |head| head.floor);
                let replaces = std::mem::replace(&mut self.floor, floor) != floor;
                Some((if replaces { "replaces its history by" } else { "saves a snapshot of" }, zxid.to_string()))
            }
            DiskEffect::DeleteSegment(segment) | DiskEffect::SetAsideSegment(segment) => {
                self.ends.remove(&segment);
                None
            }
            DiskEffect::SetAsideHistory { .. } => {
                Some(("sets aside its history, which ends with", self.last().to_string()))
            }
            _ => None,
        }
    }

    pub(crate) fn write_epoch(&mut self, file: EpochFile, epoch: i64) {
        match file {
            EpochFile::Accepted => self.files.epochs.accepted = Some(epoch),
            EpochFile::Current => self.files.epochs.current = Some(epoch),
        }
    }

    /// One bit changes in the middle of what was logged first.
    pub(crate) fn damage(&mut self) {
        let segment = *self.ends.range(self.floor..).next().expect("something is logged").0;
        let file = self.files.segments.get_mut(&segment).expect("a segment that was written is there");
        // Behind the empty batch that every start begins with.
        file[limits::BLOCK_BYTES + 100] ^= 1;
    }

    /// All becomes one snapshot, in which the root has a value that no transaction has given it.
    pub(crate) fn drift(&mut self, settings: &Settings) {
        let mut state = reload(&self.files, settings, self.last()).expect("a whole disk");
        let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: state.zxid, time: WallMs(1) };
        let set = Txn::SetData { path: "/".into(), data: Some(b"drifted"[..].into()), version: 1 };
        state.tree.apply(&header, &set, &mut Changes::new()).expect("there is a root");
        let (zxid, wall, digest, floor) = (state.zxid, header.time, state.tree.digest(), SegmentId(0));
        let head = SnapshotHead { zxid, wall, digest, max_session: SessionId::NONE, floor, journal: 0, epoch: 0 };
        let mut writer = SnapshotWriter::begin(&head, state.sessions.into_iter(), state.tree.acls());
        state.tree.snapshot_begin();
        while state.tree.snapshot_next(1024, &mut |node| writer.node(node)) {}
        let (snapshots, epochs) = ([(zxid, writer.finish())].into(), self.files.epochs);
        *self = Disk { files: MemoryDisk { snapshots, epochs, ..MemoryDisk::default() }, ..Disk::default() };
    }
}

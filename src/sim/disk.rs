//! A simulated disk. It knows which bytes are written and which are synced, and decides which unsynced bytes survive a
//! power failure.
//!
//! The replica writes one journal batch at a time. Until the batch lands, any subset of its 512-byte sectors may
//! survive a power failure. If the power fails while a file is created or renamed, either the old or the new state
//! remains. Deleted files may come back until their directory is synced.
//!
//! A packed segment is recognized by its length, which is not a multiple of the block size.

use std::cell::Cell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read};
use std::rc::Rc;

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::packing::Packing;
use ringkeeper_state::journal::{Batch, SegmentId, packed};
use ringkeeper_state::snapshot::{SnapshotHead, check_named, read_head};
use ringkeeper_wire::base::{Zxid, limits};

use super::rng::Rng;
use crate::failure::{Failure, violation};

pub(crate) const SECTOR_BYTES: usize = 512;

/// A snapshot file that is being written.
#[derive(Debug, Clone)]
struct OpenSnapshot {
    zxid: Zxid,
    bytes: Vec<u8>,
    /// The sync and rename have been requested, so a power failure may leave the finished file.
    closing: bool,
}

/// A segment that is being prepared.
#[derive(Debug, Clone)]
pub(crate) struct Preparing {
    pub segment: SegmentId,
    pub bytes: u64,
    /// An old segment whose file is reused.
    pub recycle: Option<SegmentId>,
}

#[derive(Default, Clone)]
pub(crate) struct Disk {
    /// The contents of the journal's files, by segment id.
    segments: BTreeMap<u64, Vec<u8>>,
    /// The contents of the finished snapshots, by zxid.
    snapshots: BTreeMap<i64, Rc<[u8]>>,
    /// The batches that are being written: at most one, unless sabotage reports batches before they are on the disk.
    in_flight: VecDeque<Batch>,
    /// Batches that a lying disk has reported as synced.
    cached: Vec<Batch>,
    preparing: Vec<Preparing>,
    open_snapshot: Option<OpenSnapshot>,
    /// Deleted files whose directory has not been synced since. They may come back.
    unlinked: Vec<Unlinked>,
    /// Deleted snapshots that a power failure has brought back. The journal segments that follow them may be gone.
    reappeared: BTreeSet<i64>,
    /// (segment, offset) of the last landed batch. Damage to this batch would look like a torn write.
    last_batch: Option<(u64, u64)>,
    /// The segments and snapshots that another program has copied here, and that nobody has synced since.
    unsynced_copies: (Vec<u64>, Vec<i64>),
    are_copies_synced: Cell<bool>,
}

#[derive(Clone)]
enum Unlinked {
    Segment(u64, Vec<u8>),
    Snapshot(i64, Rc<[u8]>),
}

/// A flipped bit. Applying it again with `Disk::toggle_bit` repairs it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BitFlip {
    Segment { segment: u64, offset: usize, mask: u8 },
    Snapshot { zxid: i64, offset: usize, mask: u8 },
}

/// A fault that hits a whole file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileFault {
    Emptied,
    Truncated,
    Missing,
    /// The file is replaced by an earlier copy.
    Older,
}

impl FileFault {
    /// Damages either the newest file or a random file, and returns its name. `old` has earlier copies of the files.
    fn apply_to<K: Ord + Copy + std::fmt::LowerHex, V: Clone + AsRef<[u8]> + From<Vec<u8>>>(
        self,
        (files, old): (&mut BTreeMap<K, V>, &BTreeMap<K, V>),
        newest: Option<K>,
        rng: &mut Rng,
    ) -> String {
        let names: Vec<K> = files.keys().copied().collect();
        let any = (!names.is_empty()).then(|| *rng.pick(&names));
        let Some((name, file)) = newest.filter(|_| rng.chance(600)).or(any).and_then(|it| files.remove_entry(&it))
        else {
            return "none".into();
        };
        let bytes = file.as_ref();
        let left = match self {
            FileFault::Emptied if rng.chance(300) => Some(vec![0; bytes.len()].into()),
            FileFault::Emptied => Some(Vec::new().into()),
            FileFault::Truncated => Some(bytes[..rng.index(bytes.len().max(1))].to_vec().into()),
            FileFault::Missing => None,
            FileFault::Older => old.get(&name).or(old.values().next_back()).cloned(),
        };
        files.extend(left.map(|left| (name, left)));
        format!("{name:#x}")
    }
}

impl Disk {
    pub(super) fn damage_segment(&mut self, how: FileFault, old: &Disk, rng: &mut Rng) -> String {
        let newest = self.last_batch.take().map(|(segment, _)| segment);
        format!("segment {}", how.apply_to((&mut self.segments, &old.segments), newest, rng))
    }

    pub(super) fn damage_snapshot(&mut self, how: FileFault, old: &Disk, rng: &mut Rng) -> String {
        let newest = self.snapshots.keys().next_back().copied();
        format!("snapshot {}", how.apply_to((&mut self.snapshots, &old.snapshots), newest, rng))
    }

    #[cfg(test)]
    pub(super) fn copy_snapshot(&mut self, from: Zxid, to: Zxid) {
        self.snapshots.insert(to.0, self.snapshots[&from.0].clone());
    }

    #[cfg(test)]
    pub(super) fn lose_segment(&mut self, id: SegmentId) {
        self.segments.remove(&id.0);
    }

    #[cfg(test)]
    pub(super) fn lose_snapshot(&mut self, zxid: Zxid) {
        self.snapshots.remove(&zxid.0);
    }

    pub(super) fn take_snapshots_of(&mut self, old: Disk) {
        self.snapshots = old.snapshots;
    }

    pub(super) fn take_segments_of(&mut self, old: Disk) {
        (self.segments, self.last_batch) = (old.segments, None);
    }

    pub(crate) fn segment_ids(&self) -> Vec<SegmentId> {
        self.segments.keys().map(|id| SegmentId(*id)).collect()
    }

    /// The zxids of all snapshots, newest first.
    pub(crate) fn snapshot_zxids(&self) -> Vec<Zxid> {
        self.snapshots.keys().rev().map(|zxid| Zxid(*zxid)).collect()
    }

    /// False if the replica had deleted this snapshot, and a power failure has brought it back.
    pub(crate) fn is_kept(&self, zxid: Zxid) -> bool {
        !self.reappeared.contains(&zxid.0)
    }

    pub(crate) fn segment(&self, id: SegmentId) -> Option<&Vec<u8>> {
        self.segments.get(&id.0)
    }

    /// The headers of all snapshots that have a readable one.
    pub(crate) fn snapshot_headers(&self) -> impl Iterator<Item = SnapshotHead> + '_ {
        self.snapshots.values().filter_map(|bytes| read_head(&bytes[..]).ok())
    }

    pub(crate) fn snapshot(&self, zxid: Zxid) -> Option<&Rc<[u8]>> {
        self.snapshots.get(&zxid.0)
    }

    /// Whether this snapshot is undamaged when it is read again.
    pub(crate) fn is_intact(&self, zxid: Zxid) -> bool {
        self.snapshots.get(&zxid.0).is_some_and(|bytes| check_named(&bytes[..], zxid).is_ok())
    }

    /// Starts writing a batch. Fails if another write is in progress, or the batch is misaligned or out of bounds.
    pub(crate) fn write(&mut self, batch: Batch) -> Result<(), Failure> {
        if !self.in_flight.is_empty() {
            return Err("a batch was written while another is under way".into());
        }
        self.enqueue(batch)
    }

    /// As [`Disk::write`], but other batches may be under way: a sabotage may have reported them too early.
    pub(crate) fn enqueue(&mut self, batch: Batch) -> Result<(), Failure> {
        let Some(file) = self.segments.get_mut(&batch.segment.0) else {
            return Err(format!("a batch for {:?}, which is not there", batch.segment).into());
        };
        unpack(batch.segment, file);
        let end = batch.offset as usize + batch.bytes.len();
        let aligned = (batch.offset as usize).is_multiple_of(limits::BLOCK_BYTES)
            && batch.bytes.len().is_multiple_of(limits::BLOCK_BYTES);
        if end > file.len() || !aligned || batch.bytes.is_empty() {
            return Err(format!("a batch of {} bytes at {} of {}", batch.bytes.len(), batch.offset, file.len()).into());
        }
        self.in_flight.push_back(batch);
        Ok(())
    }

    /// Completes the present write. Returns the batch's last zxid.
    pub(crate) fn complete_write(&mut self) -> Option<Zxid> {
        let batch = self.in_flight.pop_front()?;
        self.store_sectors(&batch, |_| true);
        self.last_batch = Some((batch.segment.0, batch.offset));
        Some(batch.through)
    }

    /// Like [`Disk::complete_write`], for a disk that ignores syncs. The batch stays in a cache that a power failure
    /// may lose.
    pub(crate) fn complete_write_in_cache(&mut self) -> Option<Zxid> {
        let batch = self.in_flight.pop_front()?;
        let through = batch.through;
        self.last_batch = Some((batch.segment.0, batch.offset));
        self.cached.push(batch);
        Some(through)
    }

    /// Overwrites one block of a landed batch, durably and at once. Truncating the journal in place uses this.
    pub(crate) fn overwrite(&mut self, segment: SegmentId, offset: u64, block: &[u8]) {
        let file = self.segments.get_mut(&segment.0).expect("it has just been read");
        file[offset as usize..][..block.len()].copy_from_slice(block);
        // `flip` must not damage the last batch, but the truncation changes which batch that is. Offset 0 keeps `flip`
        // away from this whole segment.
        self.last_batch = Some((segment.0, 0));
    }

    /// Stores the sectors of a write that survive.
    fn store_sectors(&mut self, batch: &Batch, survives: impl Fn(usize) -> bool) {
        let Some(file) = self.segments.get_mut(&batch.segment.0) else { return };
        for (sector, bytes) in
            batch.bytes.chunks_exact(SECTOR_BYTES).enumerate().filter(|(sector, _)| survives(*sector))
        {
            let to = batch.offset as usize + sector * SECTOR_BYTES;
            file[to..to + SECTOR_BYTES].copy_from_slice(bytes);
        }
    }

    /// The zxid of the snapshot being written.
    pub(crate) fn open_snapshot_zxid(&self) -> Option<Zxid> {
        self.open_snapshot.as_ref().map(|open_snapshot| open_snapshot.zxid)
    }

    /// Whether a power failure could leave the snapshot that is being written under its final name.
    pub(crate) fn is_renaming_snapshot(&self) -> bool {
        self.open_snapshot.as_ref().is_some_and(|open_snapshot| open_snapshot.closing)
    }

    /// The first journal segment named in the header of the snapshot that is being written, or 0 if there is none.
    pub(crate) fn open_snapshot_first_segment(&self) -> u64 {
        let head = self.open_snapshot.as_ref().and_then(|open_snapshot| read_head(&open_snapshot.bytes[..]).ok());
        head.map_or(0, |head| head.floor.0)
    }

    /// Prepares a segment. A power failure during an earlier preparation may have left a file with this name. It is
    /// replaced.
    pub(crate) fn prepare(&mut self, preparing: Preparing) -> Result<(), Failure> {
        if self.last_batch.is_some_and(|(segment, _)| segment >= preparing.segment.0) {
            return Err(violation!([33], "{:?} is prepared although it has been written", preparing.segment));
        }
        self.segments.remove(&preparing.segment.0);
        self.preparing.push(preparing);
        Ok(())
    }

    /// Completes the preparation of a segment.
    pub(crate) fn prepared(&mut self, segment: SegmentId) {
        if let Some(at) = self.preparing.iter().position(|preparing| preparing.segment == segment) {
            let preparing = self.preparing.remove(at);
            self.create_segment(&preparing);
        }
    }

    /// Packs closed segments (see [`pack_before`]). Later faults hit the packed files.
    pub(crate) fn pack_closed(&mut self, is_premature: bool) {
        pack_before(&mut self.segments, self.last_batch.map_or(0, |(segment, _)| segment), is_premature);
    }

    /// Creates a segment's file. A reused file keeps its old bytes, to test that a start does not accept its old
    /// batches. A packed file is not reused.
    fn create_segment(&mut self, preparing: &Preparing) {
        let old = preparing.recycle.and_then(|id| self.segments.remove(&id.0));
        let mut file = old.filter(|old| old.len().is_multiple_of(limits::BLOCK_BYTES)).unwrap_or_default();
        file.resize(preparing.bytes as usize, 0);
        self.segments.insert(preparing.segment.0, file);
    }

    pub(crate) fn delete_segment(&mut self, id: SegmentId) {
        if let Some(file) = self.segments.remove(&id.0) {
            self.unlinked.push(Unlinked::Segment(id.0, file));
        }
    }

    pub(crate) fn delete_snapshot(&mut self, zxid: Zxid) {
        if let Some(file) = self.snapshots.remove(&zxid.0) {
            self.unlinked.push(Unlinked::Snapshot(zxid.0, file));
        }
    }

    pub(crate) fn snapshot_open(&mut self, zxid: Zxid) -> Result<(), Failure> {
        match self.open_snapshot.replace(OpenSnapshot { zxid, bytes: Vec::new(), closing: false }) {
            None => Ok(()),
            Some(open) => Err(format!("a snapshot was opened while that of {} is open", open.zxid).into()),
        }
    }

    pub(crate) fn snapshot_chunk(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let open_snapshot = self
            .open_snapshot
            .as_mut()
            .filter(|open_snapshot| !open_snapshot.closing)
            .ok_or("a chunk without an open snapshot")?;
        open_snapshot.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn snapshot_close(&mut self, zxid: Zxid) -> Result<(), Failure> {
        let open_snapshot = self
            .open_snapshot
            .as_mut()
            .filter(|open_snapshot| open_snapshot.zxid == zxid)
            .ok_or("closing a snapshot that is not open")?;
        open_snapshot.closing = true;
        Ok(())
    }

    pub(crate) fn snapshot_abort(&mut self) {
        self.open_snapshot = None;
    }

    /// Completes the snapshot: it is synced and renamed into place.
    pub(crate) fn snapshot_done(&mut self) -> Option<Zxid> {
        let open_snapshot = self.open_snapshot.take()?;
        self.reappeared.remove(&open_snapshot.zxid.0);
        self.snapshots.insert(open_snapshot.zxid.0, open_snapshot.bytes.into());
        // The directory has been synced, so earlier deletions are final.
        self.unlinked.clear();
        Some(open_snapshot.zxid)
    }

    /// Replaces each file by a copy that is only in the page cache, as `mv` from another disk does.
    pub(crate) fn copy_without_sync(&mut self) {
        self.unsynced_copies = (self.segments.keys().copied().collect(), self.snapshots.keys().copied().collect());
        self.are_copies_synced.set(false);
    }

    /// Empties the copies that were never synced.
    fn lose_unsynced_copies(&mut self) {
        let (segments, snapshots) = std::mem::take(&mut self.unsynced_copies);
        if !self.are_copies_synced.get() {
            self.segments.iter_mut().filter(|(id, _)| segments.contains(id)).for_each(|(_, file)| file.fill(0));
            self.snapshots
                .iter_mut()
                .filter(|(zxid, _)| snapshots.contains(zxid))
                .for_each(|(_, file)| *file = [].into());
        }
    }

    /// Simulates a power failure. Returns a text about the operations that were interrupted.
    pub(crate) fn fail_power(&mut self, rng: &mut Rng) -> String {
        let mut report = Vec::new();
        self.lose_unsynced_copies();
        // A disk that ignores syncs keeps only a prefix of its cached batches. `flip` tests damage in the middle.
        let cached: Vec<Batch> = self.cached.drain(..).collect();
        let written_back = rng.index(cached.len() + 1);
        for batch in &cached[..written_back] {
            self.store_sectors(batch, |_| true);
        }
        while let Some(batch) = self.in_flight.pop_front() {
            let kept = surviving_sectors(batch.bytes.len() / SECTOR_BYTES, rng);
            self.store_sectors(&batch, |sector| kept[sector]);
            let count = kept.iter().filter(|kept| **kept).count();
            report.push(format!("batch {} keeps {count} of {} sectors", batch.id.0, kept.len()));
        }
        for preparing in std::mem::take(&mut self.preparing) {
            match rng.below(3) {
                0 => self.create_segment(&preparing),
                1 if preparing.recycle.is_none() => {
                    // The file exists, but is not complete.
                    let bytes = rng.below(preparing.bytes / 4096).max(1) * 4096;
                    self.create_segment(&Preparing { bytes, ..preparing.clone() });
                }
                _ => {}
            }
            report.push(format!("{:?} was being prepared", preparing.segment));
        }
        if let Some(open_snapshot) = self.open_snapshot.take() {
            let named = open_snapshot.closing && rng.chance(500);
            report.push(format!(
                "snapshot of {} {}",
                open_snapshot.zxid,
                if named { "is published" } else { "is lost" }
            ));
            if named {
                self.reappeared.remove(&open_snapshot.zxid.0);
                self.snapshots.insert(open_snapshot.zxid.0, open_snapshot.bytes.into());
            }
        }
        for file in std::mem::take(&mut self.unlinked) {
            match file {
                _ if rng.chance(500) => {}
                Unlinked::Segment(id, bytes) => {
                    report.push(format!("segment {id} is back"));
                    self.segments.entry(id).or_insert(bytes);
                }
                Unlinked::Snapshot(zxid, bytes) => {
                    report.push(format!("snapshot {zxid:#x} is back"));
                    if let Entry::Vacant(place) = self.snapshots.entry(zxid) {
                        place.insert(bytes);
                        self.reappeared.insert(zxid);
                    }
                }
            }
        }
        report.join(", ")
    }

    /// Damages one stored byte, but not in the last batch, where damage looks like a torn write.
    pub(crate) fn flip(&mut self, rng: &mut Rng) -> Option<BitFlip> {
        let mask = 1 << rng.below(8);
        let snapshots: Vec<i64> = self.snapshots.keys().copied().collect();
        if rng.chance(400) && !snapshots.is_empty() {
            return Some(self.flip_snapshot(*rng.pick(&snapshots), rng));
        }
        let (last_segment, last_offset) = self.last_batch?;
        let candidates: Vec<u64> = self.segments.range(..=last_segment).map(|(id, _)| *id).collect();
        // Prefer the last segment: startup does not read old segments, so damage there is seldom noticed.
        let segment = if rng.chance(700) { last_segment } else { *rng.pick(&candidates) };
        let length = self.segments.get(&segment).map_or(0, Vec::len);
        let end = if segment == last_segment { last_offset as usize } else { length };
        if end == 0 {
            return None;
        }
        let flip = BitFlip::Segment { segment, offset: rng.index(end), mask };
        self.toggle_bit(flip);
        Some(flip)
    }

    /// Damages one byte of this snapshot.
    pub(crate) fn flip_snapshot(&mut self, zxid: i64, rng: &mut Rng) -> BitFlip {
        let length = self.snapshots.get(&zxid).map_or(0, |bytes| bytes.len());
        let flip = BitFlip::Snapshot { zxid, offset: rng.index(length), mask: 1 << rng.below(8) };
        self.toggle_bit(flip);
        flip
    }

    /// Deletes everything from a damaged byte on, as if it had never been written.
    pub(crate) fn forget_from(&mut self, flip: BitFlip) {
        match flip {
            BitFlip::Segment { segment, offset, .. } => {
                let offset = offset / SECTOR_BYTES * SECTOR_BYTES;
                self.segments.split_off(&(segment + 1));
                self.segments.get_mut(&segment).into_iter().for_each(|file| file[offset..].fill(0));
            }
            BitFlip::Snapshot { zxid, .. } => {
                self.snapshots.remove(&zxid);
            }
        }
    }

    /// Inverts the bit.
    pub(crate) fn toggle_bit(&mut self, flip: BitFlip) {
        match flip {
            BitFlip::Segment { segment, offset, mask } => {
                if let Some(byte) = self.segments.get_mut(&segment).and_then(|file| file.get_mut(offset)) {
                    *byte ^= mask;
                }
            }
            BitFlip::Snapshot { zxid, offset, mask } => {
                if let Some(byte) = self.snapshots.get_mut(&zxid).and_then(|file| Rc::make_mut(file).get_mut(offset)) {
                    *byte ^= mask;
                }
            }
        }
    }
}

/// Which sectors of a write survive: all, none, the first ones, or any subset.
fn surviving_sectors(sectors: usize, rng: &mut Rng) -> Vec<bool> {
    let front = rng.index(sectors + 1);
    match rng.below(5) {
        0 => vec![true; sectors],
        1 => vec![false; sectors],
        2 => (0..sectors).map(|sector| sector < front).collect(),
        _ => (0..sectors).map(|_| rng.chance(500)).collect(),
    }
}

/// The record bodies of a journal batch (`journal/batch.rs` draws the layout), read without the journal's code.
pub(crate) fn records(batch: &[u8]) -> Result<Vec<&[u8]>, Failure> {
    const HEADER_BYTES: usize = 80;
    let word = |at: usize| batch.get(at..at + 4).map(|word| u32::from_le_bytes([word[0], word[1], word[2], word[3]]));
    // The header has the number of records at offset 12, and their total bytes at 64. Each record has an 8-byte prefix
    // that starts with its length.
    let (count, payload) = word(12).zip(word(64)).ok_or("a batch shorter than its header")?;
    let mut bodies = Vec::new();
    let mut at = HEADER_BYTES;
    for _ in 0..count {
        let length = word(at).ok_or("a record outside its batch")? as usize;
        bodies.push(batch.get(at + 8..at + 8 + length).ok_or("a record outside its batch")?);
        at += 8 + length;
    }
    if at == HEADER_BYTES + payload as usize { Ok(bodies) } else { Err("a batch longer than its records".into()) }
}

/// The disk as boot reads it.
pub(crate) struct Media<'a>(pub &'a Disk);

impl BootMedia for Media<'_> {
    fn sync(&self) -> io::Result<()> {
        self.0.are_copies_synced.set(true);
        Ok(())
    }

    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        Ok(self.0.snapshot_zxids())
    }

    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        let bytes = self.0.snapshot(zxid).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(io::Cursor::new(bytes.clone())))
    }

    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Ok(self.0.segment_ids())
    }

    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.read_segment_at(segment, 0, usize::MAX, bytes)
    }

    fn read_segment_at(&self, segment: SegmentId, offset: u64, length: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        packed::read(segment, self.0.segment(segment).ok_or(io::ErrorKind::NotFound)?, offset, length, bytes)
    }
}

/// Packs two of every three segments before `open`, so that packed and unpacked segments are mixed.
///
/// `is_premature` injects a bug. The packer then sees only the first half of a segment, as if the segment were still
/// open, and does not check that the next segment continues it.
fn pack_before(files: &mut BTreeMap<u64, Vec<u8>>, open: u64, is_premature: bool) {
    let closed: Vec<u64> = files.range(..open).map(|(id, _)| *id).filter(|id| id % 3 != 0).collect();
    for id in closed {
        let (file, Some(next)) = (&files[&id], files.get(&(id + 1))) else { continue };
        if !file.len().is_multiple_of(limits::BLOCK_BYTES) {
            continue;
        }
        let mut next_front = Vec::new();
        let read = packed::read(SegmentId(id + 1), next, 0, limits::BLOCK_BYTES, &mut next_front);
        let packing = read.ok().and_then(|()| Packing::begin(SegmentId(id), file.len() as u64, file, &next_front));
        let packed = packing.and_then(|packing| match is_premature {
            true => packing.run(&file[..file.len() / 2].to_vec(), |packing| Ok(packing.ends())).ok(),
            false => packing.run(file, Packing::complete).ok(),
        });
        files.extend(packed.map(|packed| (id, packed)));
    }
}

/// Unpacks a packed segment, as the real journal thread does before it writes to one.
pub(super) fn unpack(segment: SegmentId, file: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    if !file.len().is_multiple_of(limits::BLOCK_BYTES) && packed::read(segment, file, 0, usize::MAX, &mut bytes).is_ok()
    {
        *file = bytes;
    }
}

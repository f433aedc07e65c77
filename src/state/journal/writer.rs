//! Writes the journal. Records are grouped into batches, which are appended to preallocated segments. This code does no
//! I/O: it returns `DiskEffect`s, and is called with their results.
//!
//! It does group commit without a timer: records that arrive during a write form the next batch. So the load sets the
//! batch size, and a request to an idle server waits for only one write. Only one batch is in flight at a time, so
//! recovery can assume that only the last batch is torn.
//!
//! ```text
//!   append -> open batch -> next_batch -> in flight -> landed -> Durable
//!                               |
//!                    current segment | ready segment (prepared while the current one fills up)
//! ```

use std::collections::VecDeque;

use ringkeeper_wire::base::{Instant, Zxid, limits};

use super::batch::{BatchPosition, OpenBatch};
use super::{Batch, BatchId, DiskEffect, Durable, JournalPosition, SegmentId, SegmentSpan};

const BLOCK: u64 = limits::BLOCK_BYTES as u64;

const MARKER_AFTER_IDLE_MS: u64 = 50;

/// The journal of one replica.
#[derive(Debug)]
pub struct Journal {
    /// The lineage to which records are appended.
    pub(super) lineage: Lineage,
    /// The lineages that [`Journal::restart`] has replaced, oldest first. They stay here until the new lineage's
    /// snapshot is on disk, so that the switch can be cancelled. Meanwhile the journal is held.
    pub(super) replaced_lineages: Vec<Lineage>,
    /// The length of new segments, in bytes; the current one may differ.
    segment_bytes: u64,
    /// The largest batch on disk, unless it has only one record. Leaves one block of a segment free for a marker.
    batch_bytes_max: usize,
    /// The batches that wait to be written, oldest first. The last one is being filled. None of them is empty.
    pub(super) queue: VecDeque<OpenBatch>,
    /// The number and the last zxid of the batch being written. The number is always `lineage.last_batch`.
    pub(super) in_flight: Option<(BatchId, Zxid)>,
    /// A batch must be written even if no record is queued, in which case it is a marker. Any write clears this.
    pub(super) is_marker_due: bool,
    /// When the journal became idle, and `last_appended` at that moment.
    idle_since: Option<(Instant, Zxid)>,
    /// The next segment, while the disk is creating it. Never set together with `ready_segment`.
    pub(super) requested_segment: Option<SegmentId>,
    /// The next segment, from its creation until its first batch.
    pub(super) ready_segment: Option<SegmentId>,
    /// The length of the segment that is ready or being prepared, in bytes.
    pub(super) prepared_bytes: u64,
    /// Restricts new segments while the disk is low on space.
    pub supply: Supply,
    /// The number for the next new segment. Higher than `requested_segment` and `ready_segment`.
    pub(super) next_segment: SegmentId,
    /// An obsolete segment whose file will be reused for the next segment.
    pub(super) recyclable: Option<SegmentId>,
    /// Obsolete segments that recovery found. The first call of [`Journal::next_batch`] deletes them.
    superfluous: Vec<SegmentId>,
    /// The length of the last batch, used as the capacity of the next buffer. At most `BATCH_BYTES_MAX`.
    last_batch_bytes: usize,
    pub(super) stats: JournalStats,
}

/// One lineage in the journal: its end, and its files.
#[derive(Debug)]
pub(super) struct Lineage {
    /// The journal's id, which every batch names.
    pub id: u64,
    /// The number of the last batch sent to the disk. The next batch gets this number plus one.
    pub last_batch: BatchId,
    /// The header checksum of that batch, which the next header repeats. 0 before the lineage's first batch.
    pub last_crc: u32,
    /// The zxid of the last appended record. The next record must have a higher zxid.
    pub last_appended: Zxid,
    /// The last zxid that has landed, or the zxid that the lineage was opened with. Never above `last_appended`.
    pub last_durable: Zxid,
    /// The segment of the last batch that has landed since startup. While this is `None`, even `last_durable` is not
    /// proven to be on disk.
    pub landed_in: Option<SegmentId>,
    /// The last batch is a marker, so an idle journal needs no further one.
    pub ends_with_marker: bool,
    /// Oldest first; the last is the current one.
    pub segments: VecDeque<SegmentSpan>,
    /// The segment being written: the last of `segments`, and `None` only if that list is empty.
    pub current: Option<CurrentSegment>,
    /// Segments with a lower number belong to replaced lineages.
    pub floor: SegmentId,
}

#[derive(Debug)]
pub(super) struct CurrentSegment {
    id: SegmentId,
    /// Where the next batch goes. A multiple of the block size.
    pub offset: u64,
    /// The usable length of the file. No batch is written beyond it.
    bytes: u64,
}

/// Counters since start, and the state of the queue. For metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JournalStats {
    /// Batches with records that landed.
    pub batches: u64,
    pub records: u64,
    /// Bytes written, headers, padding and markers included.
    pub bytes: u64,
    pub markers: u64,
    /// Batches by their record count: [1, 2-3, 4-7, 8-15, ...].
    pub batches_by_records: [u64; 20],
    pub queued_records: u64,
    pub in_flight: bool,
    pub segments: usize,
}

impl Journal {
    /// A journal that continues at `position`. `segment_bytes` is the size of new segments. It is rounded up to whole
    /// blocks, and to at least four blocks. A record that does not fit gets a longer segment.
    ///
    /// The journal writes a first batch even if nothing is appended. Recovery may have read unsynced data from the page
    /// cache. The first batch makes that data durable, and overwrites a torn tail. No client should be served until it
    /// has landed.
    pub fn new(position: JournalPosition, segment_bytes: u64) -> Journal {
        let segment_bytes = segment_bytes.max(4 * BLOCK).next_multiple_of(BLOCK);
        let current = position.segments.last().map(|segment| CurrentSegment {
            id: segment.id,
            offset: position.offset,
            bytes: position.segment_bytes / BLOCK * BLOCK,
        });
        Journal {
            lineage: Lineage {
                id: position.journal,
                last_batch: position.last_batch,
                last_crc: position.last_crc,
                last_appended: position.last_zxid,
                last_durable: position.last_zxid,
                landed_in: None,
                ends_with_marker: false,
                segments: position.segments.into(),
                current,
                floor: position.floor,
            },
            replaced_lineages: Vec::new(),
            segment_bytes,
            batch_bytes_max: limits::BATCH_BYTES_MAX.min((segment_bytes - BLOCK) as usize),
            queue: VecDeque::new(),
            in_flight: None,
            is_marker_due: true,
            idle_since: None,
            requested_segment: None,
            ready_segment: None,
            prepared_bytes: 0,
            supply: Supply::default(),
            next_segment: position.next_segment,
            recyclable: None,
            superfluous: position.superfluous,
            last_batch_bytes: 0,
            stats: JournalStats::default(),
        }
    }

    /// Queues one record. `encode` must append the record's body to the buffer.
    pub fn append(&mut self, zxid: Zxid, encode: impl FnOnce(&mut Vec<u8>)) {
        assert!(zxid > self.lineage.last_appended, "{zxid} appended after {}", self.lineage.last_appended);
        if self.queue.is_empty() {
            // Under steady load batches have similar sizes, so this capacity avoids reallocations.
            let buffer = Vec::with_capacity(self.last_batch_bytes);
            self.queue.push_back(OpenBatch::new(buffer, self.lineage.last_appended));
        }
        self.lineage.last_appended = zxid;
        self.stats.queued_records += 1;
        let open = self.queue.back_mut().expect("pushed above");
        if let Some(next) = open.push(zxid, self.batch_bytes_max, encode) {
            self.queue.push_back(next);
        }
    }

    /// Starts the next write, if a batch is due and none is in flight. Also requests the next segment once the current
    /// one is half full.
    pub fn next_batch(&mut self, effects: &mut Vec<DiskEffect>) {
        self.debug_check_invariants();
        effects.extend(self.superfluous.drain(..).map(DiskEffect::DeleteSegment));
        let mut waits_for_segment = false;
        if self.in_flight.is_none()
            && self.replaced_lineages.is_empty()
            && (!self.queue.is_empty() || self.is_marker_due)
        {
            waits_for_segment = !self.write_next(effects);
        }
        self.supply.is_awaited = waits_for_segment;
        let half_full = self.lineage.current.as_ref().is_none_or(|current| current.offset >= current.bytes / 2);
        if (half_full && self.ready_segment.is_none() || waits_for_segment)
            && self.requested_segment.is_none()
            && !self.supply.is_paused
        {
            // A segment that is too short for the waiting batch is prepared again.
            let segment = self.ready_segment.take().unwrap_or(self.next_segment);
            self.next_segment = self.next_segment.max(SegmentId(segment.0 + 1));
            self.requested_segment = Some(segment);
            self.prepared_bytes = self.next_segment_bytes();
            let recycle = self.recyclable.take();
            effects.push(DiskEffect::PrepareSegment { segment, bytes: self.prepared_bytes, recycle });
        }
    }

    fn debug_check_invariants(&self) {
        let lineage = &self.lineage;
        debug_assert!(lineage.last_durable <= lineage.last_appended);
        debug_assert!(self.in_flight.is_none_or(|(batch, _)| batch == lineage.last_batch && !self.is_held()));
        debug_assert!(self.requested_segment.is_none() || self.ready_segment.is_none());
        debug_assert!(self.requested_segment.or(self.ready_segment).is_none_or(|segment| segment < self.next_segment));
        debug_assert_eq!(lineage.current.as_ref().map(|it| it.id), lineage.segments.back().map(|it| it.id));
        debug_assert_eq!(self.queue.is_empty(), self.stats.queued_records == 0);
    }

    /// The length that a new segment would get now. It always fits the first queued batch.
    pub fn next_segment_bytes(&self) -> u64 {
        let waiting = self.queue.front().map_or(0, |pending| pending.disk_bytes() as u64 + BLOCK);
        self.segment_bytes.min(self.supply.bytes_max.unwrap_or(u64::MAX)).max(waiting)
    }

    /// Returns false if the current segment is full and the next one is not ready.
    fn write_next(&mut self, effects: &mut Vec<DiskEffect>) -> bool {
        let is_marker = self.queue.is_empty();
        let length = self.queue.front().map_or(BLOCK, |pending| pending.disk_bytes() as u64);
        // Records never use a segment's last block. So the marker after them fits without waiting for a new segment.
        let reserve = if is_marker { 0 } else { BLOCK };
        let fits = |current: &CurrentSegment| current.offset + length + reserve <= current.bytes;
        if !self.lineage.current.as_ref().is_some_and(fits) {
            let Some(id) = self.ready_segment.take_if(|_| length + BLOCK <= self.prepared_bytes) else { return false };
            self.lineage.current = Some(CurrentSegment { id, offset: 0, bytes: self.prepared_bytes });
            self.lineage.segments.push_back(SegmentSpan { id, last_zxid: self.lineage.last_durable });
        }
        let pending = self
            .queue
            .pop_front()
            .unwrap_or_else(|| OpenBatch::new(Vec::with_capacity(limits::BLOCK_BYTES), self.lineage.last_appended));
        let current = self.lineage.current.as_mut().expect("found or made above");
        let id = BatchId(self.lineage.last_batch.0 + 1);
        let sealed = pending.seal(&BatchPosition {
            journal: self.lineage.id,
            segment: current.id,
            segment_bytes: current.bytes,
            batch: id,
            previous_crc: self.lineage.last_crc,
        });
        let (segment, offset) = (current.id, current.offset);
        current.offset += sealed.bytes.len() as u64;
        assert!(current.offset <= current.bytes, "{id:?} does not fit its segment");
        self.lineage.last_batch = id;
        self.lineage.last_crc = sealed.header_crc;
        self.last_batch_bytes = sealed.bytes.len().min(limits::BATCH_BYTES_MAX);
        self.in_flight = Some((id, sealed.through));
        self.lineage.ends_with_marker = is_marker;
        self.is_marker_due = false;
        self.lineage.segments.back_mut().expect("there is a current one").last_zxid = sealed.through;
        self.count_write(&sealed.bytes, sealed.record_count);
        effects.push(DiskEffect::WriteBatch(Batch {
            id,
            segment,
            offset,
            bytes: sealed.bytes,
            through: sealed.through,
            record_count: sealed.record_count,
        }));
        true
    }

    fn count_write(&mut self, bytes: &[u8], record_count: u32) {
        self.stats.bytes += bytes.len() as u64;
        match record_count {
            0 => self.stats.markers += 1,
            count => {
                self.stats.batches += 1;
                self.stats.records += u64::from(count);
                self.stats.queued_records -= u64::from(count);
                let top = self.stats.batches_by_records.len() - 1;
                self.stats.batches_by_records[(count.ilog2() as usize).min(top)] += 1;
            }
        }
    }

    /// The batch is written and synced.
    pub fn landed(&mut self, batch: BatchId) -> Durable {
        let (id, through) = self.in_flight.take().expect("a batch landed that was not in flight");
        assert_eq!(id, batch, "another batch landed than the one in flight");
        self.lineage.last_durable = through;
        self.lineage.landed_in = self.lineage.current.as_ref().map(|current| current.id);
        Durable { through }
    }

    /// Proof of everything that is on disk. `None` before the first batch of this start has landed, and while a new
    /// lineage waits for [`Journal::publish`].
    pub fn durable(&self) -> Option<Durable> {
        // Where nothing was ever logged, nothing needs to be on disk.
        let is_proven = self.lineage.landed_in.is_some() || self.lineage.last_durable == Zxid::ZERO;
        (is_proven && !self.is_held()).then_some(Durable { through: self.lineage.last_durable })
    }

    /// The segment and the last zxid of this lineage's last batch that has landed since startup.
    pub fn landed_in(&self) -> Option<(SegmentId, Zxid)> {
        Some((self.lineage.landed_in?, self.lineage.last_durable))
    }

    /// The disk has created the segment that `PrepareSegment` requested.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        assert_eq!(self.requested_segment.take(), Some(segment), "a segment is ready that was not asked for");
        self.ready_segment = Some(segment);
    }

    /// Call on every tick. Writes a marker if nothing was appended for `MARKER_AFTER_IDLE_MS`.
    ///
    /// Recovery takes a bad last batch for a torn write, and drops it. With a marker after that batch, recovery knows
    /// that the batch was complete, and reports damage instead.
    pub fn seal_when_idle(&mut self, now: Instant, effects: &mut Vec<DiskEffect>) {
        match self.idle_since {
            Some((since, zxid)) if zxid == self.lineage.last_appended => {
                let is_quiet = self.in_flight.is_none() && self.queue.is_empty();
                if is_quiet && !self.lineage.ends_with_marker && now.millis_since(since) >= MARKER_AFTER_IDLE_MS {
                    self.is_marker_due = true;
                    self.next_batch(effects);
                }
            }
            _ => self.idle_since = Some((now, self.lineage.last_appended)),
        }
    }

    /// Retires the segments that end before `zxid`, the zxid of the oldest kept snapshot. One file is kept for reuse,
    /// and the others are deleted, oldest first. The current segment always stays.
    ///
    /// A segment that ends exactly at `zxid` stays too, although the snapshot has all its records. The next segment may
    /// start a new epoch, and a power failure may bring some deleted files back. Recovery then sees a gap and a jump in
    /// the zxids, unless this segment proves that nothing is missing after the snapshot.
    pub fn retire_before(&mut self, zxid: Zxid, effects: &mut Vec<DiskEffect>) {
        while self.lineage.segments.len() > 1 && self.lineage.segments[0].last_zxid < zxid {
            let retired = self.lineage.segments.pop_front().expect("there are two").id;
            effects.extend(self.recyclable.replace(retired).map(DiskEffect::DeleteSegment));
        }
    }

    /// Batches that wait for a write, the one being filled included.
    pub fn queued_batches(&self) -> usize {
        self.queue.len()
    }

    /// The length of the batches that wait for a write.
    #[inline]
    pub fn queued_bytes(&self) -> u64 {
        self.queue.iter().map(|batch| batch.disk_bytes() as u64).sum()
    }

    /// Everything up to here is on disk.
    pub fn last_durable(&self) -> Zxid {
        self.lineage.last_durable
    }

    /// Everything up to here was appended.
    pub fn last_appended(&self) -> Zxid {
        self.lineage.last_appended
    }

    /// The files that hold the journal, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = &SegmentSpan> {
        self.lineage.segments.iter()
    }

    /// The segments that may contain `zxid` or later records, oldest first.
    pub fn segments_from(&self, zxid: Zxid) -> Vec<SegmentId> {
        self.lineage.segments.iter().skip_while(|segment| segment.last_zxid < zxid).map(|segment| segment.id).collect()
    }

    pub fn stats(&self) -> JournalStats {
        JournalStats { in_flight: self.in_flight.is_some(), segments: self.lineage.segments.len(), ..self.stats }
    }
}

/// Limits on new segments while the disk is low on space. Segments are then shorter and are requested later. A request
/// that failed for lack of space is repeated.
#[derive(Debug, Default)]
pub struct Supply {
    /// The longest new segment, unless a single batch needs more. A multiple of the block size.
    pub bytes_max: Option<u64>,
    /// No new segment is requested.
    pub is_paused: bool,
    /// The current segment is full, and a record waits for the next.
    pub is_awaited: bool,
}

impl Journal {
    /// The disk could not create the requested segment, and any file offered for recycling is gone. Pauses further
    /// requests, and returns the requested length.
    pub fn segment_refused(&mut self) -> u64 {
        self.next_segment = self.requested_segment.take().expect("a segment is refused that was not asked for");
        self.supply.is_paused = true;
        self.prepared_bytes
    }

    /// Whether the next segment is on disk already.
    pub fn has_next_segment(&self) -> bool {
        self.ready_segment.is_some()
    }

    /// Removes the request for a segment from `effects` before they are carried out. This is used at startup, once the
    /// free disk space is known. The journal then repeats the request with a length that fits.
    pub fn recall_segment(&mut self, effects: &mut Vec<DiskEffect>) {
        effects.retain(|effect| match effect {
            DiskEffect::PrepareSegment { segment, recycle, .. } => {
                (self.next_segment, self.requested_segment, self.recyclable) = (*segment, None, *recycle);
                false
            }
            _ => true,
        });
    }

    /// Drops the records that wait for a new segment, as a crash would. Returns false and does nothing if no record
    /// waits for a segment, or if the journal would not be idle afterwards.
    pub fn forget_queue(&mut self) -> bool {
        if !self.supply.is_awaited || self.in_flight.is_some() || self.is_marker_due || self.is_held() {
            return false;
        }
        self.queue.clear();
        (self.lineage.last_appended, self.stats.queued_records) = (self.lineage.last_durable, 0);
        self.supply.is_awaited = false;
        true
    }

    /// Deletes the file that was kept back to become the next segment.
    pub fn give_up_recyclable(&mut self, effects: &mut Vec<DiskEffect>) {
        effects.extend(self.recyclable.take().map(DiskEffect::DeleteSegment));
    }

    /// Whether a snapshot at `new` would free a segment that a snapshot at `old` still needs.
    pub fn has_segment_between(&self, old: Zxid, new: Zxid) -> bool {
        let closed = self.lineage.segments.iter().rev().skip(1);
        closed.map(|segment| segment.last_zxid).take_while(|last| *last >= old).any(|last| last < new)
    }
}

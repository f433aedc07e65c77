//! Reads the journal at startup: replays the valid batches, finds where the next batch goes, and detects damage.
//!
//! Batches are numbered without gaps and chained by checksum, and only one write is in flight at a time. So batch n + 1
//! directly follows batch n, or starts a later segment, or was never acknowledged. If a batch fails its checksum:
//!
//! - At the very end of the journal, it is a torn write and is truncated.
//! - If a valid batch with a higher number follows, the bad batch had been acknowledged. Recovery reports damage and
//!   does not guess.
//!
//! An idle journal ends in a marker, so the last acknowledged record soon falls under the second case.

use ringkeeper_wire::base::{Zxid, limits};
use ringkeeper_wire::marks::mark;

use super::batch::{BatchHeader, FORMAT};
use super::{BatchId, SegmentId};

/// The journal is damaged: where, how, and what an operator can do about it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{} at offset {offset}: {what}; {advice}", .segment.file_name())]
pub struct Damage {
    pub segment: SegmentId,
    /// Bytes from the segment's start.
    pub offset: u64,
    pub what: String,
    pub advice: String,
}

/// One segment file that holds part of the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentSpan {
    pub id: SegmentId,
    /// The journal's last zxid at the end of this segment. For a segment that was not read, an upper bound.
    pub last_zxid: Zxid,
}

/// The end of a journal: everything that the writer needs to go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalPosition {
    /// The journal's id. It is chosen when a data directory is first used, and changes with the lineage.
    pub journal: u64,
    /// The number of the last valid batch, or 0 if there is none.
    pub last_batch: BatchId,
    /// Header checksum of the last batch.
    pub last_crc: u32,
    /// The last zxid in the journal, or the snapshot's if it is newer or the journal empty.
    pub last_zxid: Zxid,
    /// Oldest first; the last is the one being written. Empty for a fresh journal.
    pub segments: Vec<SegmentSpan>,
    /// Where the next batch goes in the last segment.
    pub offset: u64,
    /// The length of the last segment's file.
    pub segment_bytes: u64,
    /// The number of the next segment to prepare.
    pub next_segment: SegmentId,
    /// Segments to delete. They belong to a replaced lineage, or remain from an interrupted purge of old files.
    pub superfluous: Vec<SegmentId>,
    /// The segment and offset at which a torn batch was truncated. Used for a log message.
    pub torn: Option<(SegmentId, u64)>,
    /// The number of records after the snapshot.
    pub replayed: u64,
    /// Segments below this number belong to a replaced lineage, and are deleted unread.
    pub floor: SegmentId,
}

impl JournalPosition {
    /// An empty journal. `journal` is its id, for which the wall clock is unique enough.
    pub fn fresh(journal: u64, last_zxid: Zxid) -> JournalPosition {
        JournalPosition {
            journal,
            last_batch: BatchId(0),
            last_crc: 0,
            last_zxid,
            segments: Vec::new(),
            offset: 0,
            segment_bytes: 0,
            next_segment: SegmentId(1),
            superfluous: Vec::new(),
            torn: None,
            replayed: 0,
            floor: SegmentId(0),
        }
    }
}

/// Scans a journal. It must be given every segment file in the order of their numbers; then [`Recovery::finish`]
/// returns the journal's end.
pub struct Recovery {
    /// The zxid of the loaded snapshot. Only later records are replayed.
    snapshot_zxid: Zxid,
    /// The journal id that the snapshot records, if any. Every batch must have this id.
    expected_id: Option<u64>,
    /// The header of the last valid batch.
    last_header: Option<BatchHeader>,
    /// True until a segment at or above the floor has been read.
    is_first_segment: bool,
    /// See [`Recovery::demand_overlap`].
    demands_overlap: bool,
    /// The result so far. Its `last_zxid` stays at `snapshot_zxid` until [`Recovery::finish`].
    position: JournalPosition,
}

impl Recovery {
    /// A scan that continues the state at `snapshot_zxid`. `fresh_journal` is the id to take if there is no
    /// journal yet.
    pub fn new(snapshot_zxid: Zxid, fresh_journal: u64) -> Recovery {
        let position = JournalPosition::fresh(fresh_journal, snapshot_zxid);
        Recovery {
            snapshot_zxid,
            expected_id: None,
            last_header: None,
            is_first_segment: true,
            demands_overlap: false,
            position,
        }
    }

    /// A scan of the snapshot's lineage. Skips segments below `floor`, and refuses any journal but `journal` (0: any).
    pub fn of_history(snapshot_zxid: Zxid, floor: SegmentId, journal: u64, fresh_journal: u64) -> Recovery {
        let expected = (journal != 0).then_some(journal);
        let mut recovery = Recovery::new(snapshot_zxid, expected.unwrap_or(fresh_journal));
        recovery.expected_id = expected;
        recovery.position.floor = floor;
        recovery.position.next_segment = floor.max(recovery.position.next_segment);
        recovery
    }

    /// Requires that the journal reaches back to the snapshot's zxid, or still has its very first batch.
    ///
    /// Suppose that the snapshot is at 0x100000005, and the oldest record is 0x200000001. By default this is accepted,
    /// because epoch 1 may have ended at the snapshot. But a segment with the rest of epoch 1 may also be lost, and the
    /// zxids cannot show that. After this call, such a journal is reported as damaged.
    pub fn demand_overlap(&mut self) {
        self.demands_overlap = true;
    }

    /// Registers an early segment without reading it, because the snapshot covers all its records. `through` is an
    /// upper bound of its zxids.
    pub fn covered(&mut self, id: SegmentId, through: Zxid) {
        match id < self.position.floor {
            true => self.position.superfluous.push(id),
            false => self.position.segments.push(SegmentSpan { id, last_zxid: through }),
        }
    }

    /// Reads one whole segment file; calls `replay` with every record newer than the snapshot, in order.
    ///
    /// Errors: [`Damage`], which also wraps any error from `replay`.
    pub fn segment(
        &mut self,
        id: SegmentId,
        bytes: &[u8],
        mut replay: impl FnMut(Zxid, &[u8]) -> Result<(), String>,
    ) -> Result<(), Damage> {
        if id < self.position.floor {
            // The file belongs to another lineage.
            self.position.superfluous.push(id);
            return Ok(());
        }
        if std::mem::take(&mut self.is_first_segment) {
            // If all segment files turn out to be empty, the first batch goes to the lowest one.
            self.position.next_segment = id;
        }
        let mut offset = 0;
        while let Some(header) = self.batch_at(id, bytes, offset)? {
            self.replay_batch(id, offset, &header, &bytes[offset..], &mut replay)?;
            offset += header.disk_bytes();
            self.advance_past(id, &header, offset, bytes.len());
        }
        self.check_no_later_batch(id, bytes, offset)
    }

    /// The journal's position after the last segment.
    ///
    /// Errors: [`Damage`] if the journal ends before the snapshot, or its batch or segment numbers are implausibly
    /// high.
    pub fn finish(mut self) -> Result<JournalPosition, Damage> {
        if self.position.last_batch.0.max(self.position.next_segment.0) >= IMPLAUSIBLE_ID {
            return Err(Damage {
                segment: self.position.segments.last().map_or(self.position.next_segment, |segment| segment.id),
                offset: self.position.offset,
                what: "a batch or segment number is impossibly high".into(),
                advice: "restore this server's data from a backup or another member".into(),
            });
        }
        let Some(last) = self.last_header else { return Ok(self.position) };
        let last_zxid = Zxid(last.last_zxid.get());
        if last_zxid < self.snapshot_zxid {
            // A snapshot is never ahead of the journal, so the journal's end was lost. The snapshot has those records,
            // but appending here would leave a gap for every older snapshot.
            return Err(Damage {
                segment: last.segment(),
                offset: self.position.offset,
                what: format!("the journal ends at zxid {last_zxid}, before the snapshot of {}", self.snapshot_zxid),
                advice: "the snapshot has all of the journal's data. To start from it, move away every journal file \
                         and the files has-journal in dataDir and dataLogDir"
                    .into(),
            });
        }
        self.position.last_zxid = last_zxid;
        Ok(self.position)
    }

    /// The batch at `offset` if it is the one that comes next; `None` if the journal does not go on here.
    fn batch_at(&mut self, id: SegmentId, bytes: &[u8], offset: usize) -> Result<Option<BatchHeader>, Damage> {
        let Some(rest) = bytes.get(offset..) else { return Ok(None) };
        // Files are reused, so a valid header with another segment number is left from the file's earlier use.
        let Some(header) = BatchHeader::read(rest).filter(|header| header.segment() == id) else { return Ok(None) };
        let damage = |what: String| Damage {
            segment: id,
            offset: offset as u64,
            what,
            advice: "restore this server's data from a backup or another member".into(),
        };
        if header.format.get() != FORMAT {
            return Err(Damage {
                advice: "it was written by another version of ringkeeper: start that version".into(),
                ..damage(format!("journal format {}", header.format.get()))
            });
        }
        let journal = header.journal.get();
        let is_of_other_journal = self.expected_id.is_some_and(|expected| expected != journal);
        if is_of_other_journal || self.last_header.is_some() && journal != self.position.journal {
            return Err(Damage {
                advice: "move the files that do not belong here out of the directory".into(),
                ..damage("this file belongs to another data directory's journal".into())
            });
        }
        if (bytes.len() as u64) < header.segment_bytes.get() {
            return Err(damage(format!("the file has {} of its {} bytes", bytes.len(), header.segment_bytes)));
        }
        if header.check_payload(rest).is_err() {
            // The payload of the next expected batch is bad: a torn write, unless a later batch is found intact.
            if self.last_header.is_none_or(|last| header.batch().0 == last.batch().0.saturating_add(1)) {
                self.position.torn = Some((id, offset as u64));
            }
            return Ok(None);
        }
        let Some(last) = self.last_header else { return Ok(Some(header)) };
        let (previous, number) = (last.batch().0, header.batch().0);
        if number > previous.saturating_add(1) && offset == 0 && self.snapshot_covers_gap_before(&header) {
            self.discard_older_segments();
            return Ok(Some(header));
        }
        if number != previous.saturating_add(1) {
            return Err(damage(format!("found batch {number}, expected batch {}", previous.saturating_add(1))));
        }
        if header.previous_crc.get() != last.header_crc.get() {
            return Err(damage(format!("batch {number} does not continue the one before it")));
        }
        Ok(Some(header))
    }

    /// Whether a gap before this batch is harmless: the batch continues the snapshot, and the snapshot covers
    /// everything read so far. Such a gap remains if the server stopped while it was deleting old segments.
    fn snapshot_covers_gap_before(&self, header: &BatchHeader) -> bool {
        let first = header.first_zxid.get();
        self.last_header.is_some_and(|last| last.last_zxid.get() <= self.snapshot_zxid.0)
            && (first <= self.snapshot_zxid.0
                || header.record_count.get() > 0 && self.snapshot_zxid.is_right_before(Zxid(first)))
    }

    /// Starts the chain anew, and marks all segments read so far for deletion.
    fn discard_older_segments(&mut self) {
        self.last_header = None;
        self.position.superfluous.extend(self.position.segments.drain(..).map(|segment| segment.id));
    }

    /// Checks the order of a batch's zxids, and replays the records that are newer than the snapshot.
    fn replay_batch(
        &mut self,
        id: SegmentId,
        offset: usize,
        header: &BatchHeader,
        batch: &[u8],
        replay: &mut impl FnMut(Zxid, &[u8]) -> Result<(), String>,
    ) -> Result<(), Damage> {
        let damage =
            |what: String, advice: &str| Damage { segment: id, offset: offset as u64, what, advice: advice.into() };
        // There must be no gap between the snapshot and the oldest batch. Zxids may jump only if the batch starts with
        // the first record of a later epoch. A marker has no record: its zxid belongs to an earlier, missing batch.
        let first = Zxid(header.first_zxid.get());
        let starts_after = header.starts_after();
        let new_epoch =
            header.record_count.get() > 0 && first.epoch() > self.snapshot_zxid.epoch() && first.counter() <= 1;
        let begins_journal = header.batch() == BatchId(1) || id == self.position.floor;
        // See `demand_overlap`.
        let may_hide_loss = || self.demands_overlap && !begins_journal && mark("a new epoch hides a lost segment");
        if self.last_header.is_none() && starts_after > self.snapshot_zxid && (!new_epoch || may_hide_loss()) {
            return Err(damage(
                format!("the journal starts after zxid {starts_after}, the snapshot ends at {}", self.snapshot_zxid),
                "put the missing journal files or the newer snapshot back",
            ));
        }
        let mut previous = self.last_header.map_or(starts_after, |last| Zxid(last.last_zxid.get()));
        for body in header.bodies(batch) {
            let Some(zxid) = record_zxid(body) else {
                return Err(damage("a record is too short to be a transaction".into(), REPORT_BUG_ADVICE));
            };
            if !previous.is_logged_before(zxid) {
                return Err(damage(format!("zxid {zxid} follows {previous} out of sequence"), REPORT_BUG_ADVICE));
            }
            previous = zxid;
            if zxid > self.snapshot_zxid {
                self.position.replayed += 1;
                replay(zxid, body).map_err(|what| damage(format!("transaction {zxid}: {what}"), REPORT_BUG_ADVICE))?;
            }
        }
        if previous.0 != header.last_zxid.get() {
            return Err(damage(
                format!("the batch should end at zxid {:#x}", header.last_zxid.get()),
                REPORT_BUG_ADVICE,
            ));
        }
        Ok(())
    }

    /// Moves the journal's end past an accepted batch, which ends at the byte offset `end`.
    fn advance_past(&mut self, id: SegmentId, header: &BatchHeader, end: usize, segment_bytes: usize) {
        let position = &mut self.position;
        let last_zxid = Zxid(header.last_zxid.get());
        match position.segments.last_mut() {
            Some(segment) if segment.id == id => segment.last_zxid = last_zxid,
            _ => position.segments.push(SegmentSpan { id, last_zxid }),
        }
        position.journal = header.journal.get();
        position.last_batch = header.batch();
        position.last_crc = header.header_crc.get();
        position.offset = end as u64;
        position.segment_bytes = segment_bytes as u64;
        position.next_segment = SegmentId(id.0.saturating_add(1));
        // If the previous segment ended in a torn batch, the journal has since continued here, so nothing is torn now.
        position.torn = None;
        self.last_header = Some(*header);
    }

    /// The journal ends at `offset`. If a whole batch of a higher number follows, the journal is damaged there.
    fn check_no_later_batch(&self, id: SegmentId, bytes: &[u8], offset: usize) -> Result<(), Damage> {
        let last_batch = self.last_header.map_or(BatchId(0), |last| last.batch());
        for later_offset in (offset..bytes.len()).step_by(limits::BLOCK_BYTES) {
            let Some(header) = BatchHeader::read(&bytes[later_offset..]).filter(|header| header.segment() == id) else {
                continue;
            };
            let is_same_journal = self.last_header.is_none() || header.journal.get() == self.position.journal;
            if is_same_journal && header.batch() > last_batch && header.check_payload(&bytes[later_offset..]).is_ok() {
                return Err(Damage {
                    segment: id,
                    offset: offset as u64,
                    what: format!(
                        "no valid batch {} here, although the later batch {} at offset {later_offset} is intact",
                        last_batch.0.saturating_add(1),
                        header.batch().0
                    ),
                    advice: "acknowledged transactions are damaged: restore this server's data from a backup or \
                             another member"
                        .into(),
                });
            }
        }
        Ok(())
    }
}

/// The journal's id in a segment file, if its first header belongs to this segment.
pub fn journal_id_in(id: SegmentId, front: &[u8]) -> Option<u64> {
    BatchHeader::read(front).filter(|header| header.segment() == id).map(|header| header.journal.get())
}

/// The record bodies in a segment file, without verifying their checksums. Use only for estimates.
pub fn peek_records(id: SegmentId, bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut offset = 0;
    let batches = std::iter::from_fn(move || {
        let rest = bytes.get(offset..)?;
        let header = BatchHeader::read(rest).filter(|header| header.segment() == id)?;
        offset += header.disk_bytes();
        Some(header.bodies(rest))
    });
    batches.flatten()
}

/// No journal reaches such a number by counting, so a batch or segment with it is damaged.
const IMPLAUSIBLE_ID: u64 = 1 << 62;

const REPORT_BUG_ADVICE: &str = "the checksum is valid, so this is probably a bug in ringkeeper: please report it";

/// The zxid in a record. It follows the session id and the cxid.
pub fn record_zxid(body: &[u8]) -> Option<Zxid> {
    body.get(12..)?.first_chunk().map(|bytes| Zxid(i64::from_be_bytes(*bytes)))
}

#[cfg(test)]
mod tests {
    use super::super::batch::{BatchPosition, OpenBatch};
    use super::*;

    const SEGMENT_BYTES: u64 = 4 * limits::BLOCK_BYTES as u64;

    /// A segment whose only batch, a marker, has these numbers.
    fn forged(segment: u64, batch: u64) -> (SegmentId, Vec<u8>) {
        let (segment, segment_bytes) = (SegmentId(segment), SEGMENT_BYTES);
        let place = BatchPosition { journal: 7, segment, segment_bytes, batch: BatchId(batch), previous_crc: 0 };
        let mut bytes = OpenBatch::new(Vec::new(), Zxid::ZERO).seal(&place).bytes;
        bytes.resize(SEGMENT_BYTES as usize, 0);
        (segment, bytes)
    }

    #[test]
    fn a_journal_that_could_not_go_on_is_refused() {
        let (good, end) = (IMPLAUSIBLE_ID - 2, u64::MAX);
        for (segment, batch, is_good) in
            [(1, 1, true), (good, good, true), (1, end, false), (end, 1, false), (end, end, false)]
        {
            let (id, bytes) = forged(segment, batch);
            let mut recovery = Recovery::new(Zxid::ZERO, 7);
            recovery.segment(id, &bytes, |_, _| Ok(())).unwrap();
            let position = recovery.finish();
            assert_eq!(position.is_ok(), is_good, "{segment:x} {batch:x} {position:?}");
            // A journal that is accepted can be written to.
            if let Ok(position) = position {
                let mut effects = Vec::new();
                super::super::Journal::new(position, SEGMENT_BYTES).next_batch(&mut effects);
                assert!(!effects.is_empty());
            }
        }
        // An implausibly high floor from a snapshot is refused too.
        assert!(Recovery::of_history(Zxid::ZERO, SegmentId(end), 7, 7).finish().is_err());
    }
}

//! Reads a journal that is still being written, batch after batch and in little memory.
//!
//! Unlike recovery, a walk can start at any segment. It makes the same checks: checksums, the checksum chain, and the
//! order of zxids. It ends where the next batch is missing or not yet written, so the caller must check that the walk
//! has reached the zxid that it needs.

use std::collections::VecDeque;
use std::io;

use ringkeeper_wire::base::Zxid;

use super::batch::{BatchHeader, HEADER_BYTES};
use super::{BatchId, SegmentId};

/// Bytes read at a time, unless one batch has more.
const WINDOW_BYTES: usize = 256 << 10;

/// Arguments: segment, offset, length, buffer. Replaces the buffer's content with that range of the segment, or with
/// fewer bytes at the end of the file.
pub type ReadSegment<'a> = dyn FnMut(SegmentId, u64, usize, &mut Vec<u8>) -> io::Result<()> + 'a;

/// Reads the header in `front`, the first bytes of a segment. All records in the segment have a higher zxid than the
/// result. `None` if the header is invalid, or belongs to another segment.
pub fn starts_after(segment: SegmentId, front: &[u8]) -> Option<Zxid> {
    BatchHeader::read(front).filter(|header| header.segment() == segment).map(|header| header.starts_after())
}

/// Why a [`Walk`] cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum WalkError {
    #[error("{}: {error}", .segment.file_name())]
    Unreadable { segment: SegmentId, error: io::Error },
    /// The batch at `offset` has valid checksums, but does not continue the journal.
    #[error("{} at offset {offset}: {fault}", .segment.file_name())]
    Broken { segment: SegmentId, offset: u64, fault: ChainFault },
}

/// How a batch fails to continue the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChainFault {
    #[error("batch {} does not continue batch {}", .batch.0, .previous.0)]
    Unchained { batch: BatchId, previous: BatchId },
    #[error("a record is too short")]
    ShortRecord,
    #[error("zxid {zxid} follows {previous} out of sequence")]
    ZxidOrder { zxid: Zxid, previous: Zxid },
    /// The header names this last zxid, and the records end with another.
    #[error("the batch's header gives the last zxid as {:#x}, but its records end with another", .0.0)]
    WrongLastZxid(Zxid),
}

impl From<WalkError> for String {
    fn from(error: WalkError) -> String {
        error.to_string()
    }
}

/// A cursor in a journal.
#[derive(Debug)]
pub struct Walk {
    /// The journal's id. A batch with another id ends its segment.
    journal: u64,
    /// The segments that are left; the first one is read from `offset` on.
    segments: VecDeque<SegmentId>,
    /// Where the next batch starts in the first segment. Never below `window_offset`.
    offset: u64,
    /// The header of the last batch returned. The next batch must continue it.
    last_header: Option<BatchHeader>,
    /// The bytes read from the first segment, from `window_offset` on.
    window: Vec<u8>,
    window_offset: u64,
}

/// One batch that the walk has read.
#[derive(Debug)]
pub struct Walked<'a> {
    pub(super) header: BatchHeader,
    pub(super) bytes: &'a [u8],
}

impl Walked<'_> {
    /// The journal's last zxid after this batch. An empty batch repeats the zxid of the previous batch.
    pub fn through(&self) -> Zxid {
        Zxid(self.header.last_zxid.get())
    }

    /// Everything in the journal from this batch on is newer than this zxid.
    pub fn starts_after(&self) -> Zxid {
        self.header.starts_after()
    }

    /// The records, in the order of the journal.
    pub fn records(&self) -> impl Iterator<Item = (Zxid, &[u8])> {
        // The zxids were checked before the batch was handed out.
        self.header.bodies(self.bytes).filter_map(|body| Some((super::recover::record_zxid(body)?, body)))
    }

    pub fn number(&self) -> BatchId {
        self.header.batch()
    }

    /// The batch's length on disk, in bytes.
    pub fn disk_bytes(&self) -> usize {
        self.header.disk_bytes()
    }
}

impl Walk {
    /// A walk through `segments`, which must be consecutive segments of the journal with the id `journal`.
    pub fn new(journal: u64, segments: Vec<SegmentId>) -> Walk {
        let segments = segments.into();
        Walk { journal, segments, offset: 0, last_header: None, window: Vec::new(), window_offset: 0 }
    }

    /// A walk through the rest of one segment. `offset` must be the start of a batch.
    pub fn from_offset(journal: u64, segment: SegmentId, offset: u64) -> Walk {
        Walk { offset, window_offset: offset, ..Walk::new(journal, vec![segment]) }
    }

    /// The next batch; `None` where the journal ends.
    ///
    /// Errors: a segment cannot be read, or a batch does not continue the one before.
    pub fn next(&mut self, read: &mut ReadSegment<'_>) -> Result<Option<Walked<'_>>, WalkError> {
        let Some((header, start)) = self.find_next_batch(read)? else { return Ok(None) };
        let bytes = &self.window[start..start + header.disk_bytes()];
        self.check_chain(&header, bytes).map_err(|fault| WalkError::Broken {
            segment: header.segment(),
            offset: self.offset,
            fault,
        })?;
        self.offset += header.disk_bytes() as u64;
        self.last_header = Some(header);
        Ok(Some(Walked { header, bytes }))
    }

    /// The next complete batch and its start in the window. It follows the last batch, or starts a later segment.
    fn find_next_batch(&mut self, read: &mut ReadSegment<'_>) -> Result<Option<(BatchHeader, usize)>, WalkError> {
        while let Some(segment) = self.segments.front().copied() {
            let found = self.batch_in(segment, read).map_err(|error| WalkError::Unreadable { segment, error })?;
            if found.is_some() {
                return Ok(found);
            }
            self.segments.pop_front();
            (self.offset, self.window_offset) = (0, 0);
            self.window.clear();
        }
        Ok(None)
    }

    fn batch_in(&mut self, segment: SegmentId, read: &mut ReadSegment<'_>) -> io::Result<Option<(BatchHeader, usize)>> {
        let mut start = self.fill_window(segment, HEADER_BYTES, read)?;
        let Some(header) = BatchHeader::read(&self.window[start..]) else { return Ok(None) };
        if header.segment() != segment || header.journal.get() != self.journal {
            return Ok(None); // The file was recycled, and this batch is left from its earlier use.
        }
        start = self.fill_window(segment, header.disk_bytes(), read)?;
        // An incomplete batch is being written, or was never finished.
        let is_intact = header.check_payload(&self.window[start..]).is_ok();
        Ok((is_intact && self.window.len() - start >= header.disk_bytes()).then_some((header, start)))
    }

    /// Makes the window hold `bytes` bytes from the current offset on, if the file has them. Returns their start in the
    /// window.
    fn fill_window(&mut self, segment: SegmentId, bytes: usize, read: &mut ReadSegment<'_>) -> io::Result<usize> {
        let start = (self.offset - self.window_offset) as usize;
        if start <= self.window.len() && self.window.len() - start >= bytes {
            return Ok(start);
        }
        read(segment, self.offset, bytes.max(WINDOW_BYTES), &mut self.window)?;
        self.window_offset = self.offset;
        Ok(0)
    }

    fn check_chain(&self, header: &BatchHeader, bytes: &[u8]) -> Result<(), ChainFault> {
        let number = header.batch().0;
        if let Some(last) = &self.last_header
            && (last.batch().0.checked_add(1) != Some(number) || header.previous_crc.get() != last.header_crc.get())
        {
            return Err(ChainFault::Unchained { batch: header.batch(), previous: last.batch() });
        }
        let mut previous = self.last_header.as_ref().map(|last| Zxid(last.last_zxid.get()));
        for body in header.bodies(bytes) {
            let zxid = super::recover::record_zxid(body).ok_or(ChainFault::ShortRecord)?;
            if let Some(previous) = previous.filter(|previous| !previous.is_logged_before(zxid)) {
                return Err(ChainFault::ZxidOrder { zxid, previous });
            }
            previous = Some(zxid);
        }
        match previous {
            Some(previous) if previous.0 != header.last_zxid.get() => {
                Err(ChainFault::WrongLastZxid(Zxid(header.last_zxid.get())))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Recovery;
    use super::super::written::Written;
    use super::*;

    impl Written {
        fn segments(&self) -> Vec<SegmentId> {
            self.journal.segments().map(|segment| segment.id).collect()
        }

        fn walk(&self, segments: Vec<SegmentId>) -> Result<Vec<i64>, String> {
            let mut walk = Walk::new(self.journal.id(), segments);
            let mut found = Vec::new();
            let mut read = |segment: SegmentId, offset: u64, bytes: usize, into: &mut Vec<u8>| {
                let file = self.files.get(&segment).ok_or(io::ErrorKind::NotFound)?;
                let start = file.len().min(offset as usize);
                *into = file[start..file.len().min(start + bytes)].to_vec();
                Ok(())
            };
            while let Some(batch) = walk.next(&mut read)? {
                assert_eq!(batch.records().last().map_or(batch.through(), |(zxid, _)| zxid), batch.through());
                found.extend(batch.records().map(|(zxid, body)| {
                    assert!(body[20..].iter().all(|byte| *byte == zxid.0 as u8));
                    zxid.0
                }));
            }
            Ok(found)
        }
    }

    fn written() -> Written {
        let mut written = Written::behind(Zxid::ZERO, 16 << 10);
        written.flush();
        for zxid in 1..=30 {
            written.append(zxid, 20 + 100 * (zxid % 9 + 1) as usize);
            if zxid % 4 == 0 {
                written.flush();
            }
        }
        written.flush();
        written
    }

    #[test]
    fn a_walk_meets_every_record_from_its_first_segment_on() {
        let written = written();
        let segments = written.segments();
        assert!(segments.len() > 2);
        assert_eq!(written.walk(segments.clone()), Ok((1..=30).collect()));
        let later = written.walk(segments[1..].to_vec()).unwrap();
        assert!(later[0] > 1 && later.last() == Some(&30));
    }

    /// Covers both cases: the next segment has been prepared already, or not yet.
    #[test]
    fn a_record_longer_than_a_segment_gets_one_that_holds_it() {
        for small in [0, 1, 8] {
            let mut written = Written::behind(Zxid::ZERO, 16 << 10);
            for zxid in 1..=small {
                written.append(zxid, 1000);
                written.flush();
            }
            for (zxid, bytes) in [(small + 1, 100 << 10), (small + 2, 20), (small + 3, 30 << 10), (small + 4, 20)] {
                written.append(zxid, bytes);
            }
            written.flush();
            assert_eq!(written.walk(written.segments()), Ok((1..=small + 4).collect()));
            let mut recovery = Recovery::new(Zxid::ZERO, 1);
            let mut found = Vec::new();
            for (segment, file) in &written.files {
                let mut replay = |zxid: Zxid, _: &[u8]| {
                    found.push(zxid.0);
                    Ok(())
                };
                recovery.segment(*segment, file, &mut replay).unwrap();
            }
            assert_eq!(recovery.finish().unwrap().last_zxid, Zxid(small + 4));
            assert_eq!(found, (1..=small + 4).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_batch_that_is_being_written_is_where_the_walk_ends() {
        let mut written = written();
        let last = *written.segments().last().unwrap();
        let end = written.files[&last].chunks(4096).rposition(|block| block.iter().any(|byte| *byte != 0)).unwrap();
        written.files.get_mut(&last).unwrap()[end * 4096 + 90] ^= 1;
        let found = written.walk(written.segments()).unwrap();
        assert!(found.len() < 30 && found == (1..=found.len() as i64).collect::<Vec<_>>());
    }

    #[test]
    fn what_does_not_continue_is_an_error_and_never_handed_out() {
        let mut written = written();
        let segments = written.segments();
        // A missing file is an error, whether or not the walk's list includes it.
        let holey = [segments[0], segments[2]].to_vec();
        assert!(written.walk(holey).unwrap_err().contains("does not continue"));
        let lost = written.files.remove(&segments[1]).unwrap();
        assert!(written.walk(segments.clone()).is_err());
        // A batch that has gone bad in the middle.
        written.files.insert(segments[1], lost);
        written.files.get_mut(&segments[1]).unwrap()[4096 + 100] ^= 8;
        assert!(written.walk(segments.clone()).is_err());
    }

    #[test]
    fn batches_of_a_files_former_life_do_not_count() {
        let mut written = written();
        let segments = written.segments();
        let former = written.files[&segments[0]].clone();
        written.files.insert(*segments.last().unwrap(), former);
        let found = written.walk(segments).unwrap();
        assert!(!found.is_empty() && found.len() < 30);
    }
}

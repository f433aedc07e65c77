//! Removes uncommitted records from the end of the journal, in place and within the current segment.
//!
//! The headers of the last batches are erased one by one, newest first, so a crash at any point leaves a valid journal.
//! A batch that straddles the new end gets a header that covers fewer records, which changes only one sector.
//!
//! That batch holds records that must survive. If the disk corrupted it during the rewrite, recovery could take it for
//! a torn write and silently drop it. So the caller first records the new end in the progress file. Recovery then
//! reports damage if the journal ends earlier.

use super::{BatchId, Journal, JournalProgress, ReadSegment, SegmentId, Walk, Walked};
use ringkeeper_wire::base::{Zxid, limits};
use ringkeeper_wire::marks::mark;

use super::batch::{BatchPosition, HEADER_BYTES, OpenBatch};

/// The planned writes that truncate the journal.
#[derive(Clone, Debug)]
pub struct Rewind {
    /// The offsets of the batches to erase, newest first.
    erased: Vec<u64>,
    /// The offset and the new first block of the batch that straddles the new end, if there is such a batch.
    shortened: Option<(u64, Vec<u8>)>,
    pub end: JournalEnd,
}

/// Asks the driver to make `progress` durable, and then to carry out the writes of [`RewindOrder::plan`].
#[derive(Clone, Copy, Debug)]
pub struct RewindOrder {
    /// The new content of the progress file, lowered to `to`. With the old content, a restart would report the shorter
    /// journal as damaged.
    pub progress: JournalProgress,
    /// The last zxid to keep.
    pub to: Zxid,
    /// The journal's id.
    pub journal: u64,
    /// The journal's last batch.
    pub last: BatchId,
}

impl RewindOrder {
    /// Reads the end of the journal, and returns the writes that truncate it.
    pub fn plan(&self, read: &mut ReadSegment<'_>) -> Result<Rewind, String> {
        Rewind::plan(self.journal, (self.progress.segment, self.last), self.to, read)
    }
}

/// The outcome of a [`RewindOrder`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Rewound {
    Done(JournalEnd),
    /// The journal is unchanged.
    Refused(String),
    Failed(String),
}

/// The journal's last batch after a [`Rewind`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalEnd {
    /// The last zxid that is kept.
    zxid: Zxid,
    batch: BatchId,
    header_crc: u32,
    /// Where the next batch goes in the current segment. A multiple of the block size.
    next_offset: u64,
}

impl Rewind {
    /// Plans the removal of all records after `to`. `last` is the last batch of `segment`.
    ///
    /// Errors: the segment cannot be read up to `last`, or does not contain `to`.
    pub fn plan(
        journal: u64,
        (segment, last): (SegmentId, BatchId),
        to: Zxid,
        read: &mut ReadSegment<'_>,
    ) -> Result<Rewind, String> {
        let mut walk = Walk::new(journal, vec![segment]);
        let (mut erased, mut shortened, mut end, mut offset, mut last_read) = (Vec::new(), None, None, 0, None);
        while let Some(batch) = walk.next(read)? {
            let next_offset = offset + batch.disk_bytes() as u64;
            let unshortened =
                JournalEnd { zxid: to, batch: batch.number(), header_crc: batch.header.header_crc.get(), next_offset };
            // The batch is kept whole, is shortened, or is erased. `through` is its last zxid.
            if batch.through() <= to {
                end = (batch.through() == to).then_some(unshortened);
            } else if batch.records().any(|(zxid, _)| zxid == to) {
                let (block, header_crc, length) = shorten(&batch, to);
                (shortened, end) = (
                    Some((offset, block)),
                    Some(JournalEnd { header_crc, next_offset: offset + length, ..unshortened }),
                );
            } else {
                erased.push(offset);
            }
            (offset, last_read) = (next_offset, Some(batch.number()));
        }
        if mark("the newest batch is erased first") {
            erased.reverse();
        }
        match end {
            _ if last_read != Some(last) => Err(format!("{} cannot be read to its end", segment.file_name())),
            Some(end) => Ok(Rewind { erased, shortened, end }),
            None => Err(format!("zxid {to} is not in the current journal segment {}", segment.file_name())),
        }
    }

    /// Blocks with their offsets. Each must be durable before the next one is written.
    pub fn writes(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let erased = self.erased.iter().map(|offset| (*offset, &[0; limits::BLOCK_BYTES][..]));
        erased.chain(self.shortened.iter().map(|(offset, block)| (*offset, &block[..])))
    }
}

/// The batch's first block with a header that ends at `to`, that header's checksum, and the batch's new length.
fn shorten(batch: &Walked<'_>, to: Zxid) -> (Vec<u8>, u32, u64) {
    let (header, mut kept) = (&batch.header, OpenBatch::new(Vec::new(), to));
    for (zxid, record) in batch.records().take_while(|(zxid, _)| *zxid <= to) {
        // Without a size limit, `push` never starts another batch.
        let _ = kept.push(zxid, usize::MAX, |bytes| bytes.extend_from_slice(record));
    }
    let sealed = kept.seal(&BatchPosition {
        journal: header.journal.get(),
        segment: header.segment(),
        segment_bytes: header.segment_bytes.get(),
        batch: header.batch(),
        previous_crc: header.previous_crc.get(),
    });
    let block = [&sealed.bytes[..HEADER_BYTES], &batch.bytes[HEADER_BYTES..limits::BLOCK_BYTES]].concat();
    (block, sealed.header_crc, sealed.bytes.len() as u64)
}

impl Journal {
    /// The segment and number of the last batch written since startup. `None` while a batch is queued or in flight.
    pub fn last_batch(&self) -> Option<(SegmentId, BatchId)> {
        Some((self.lineage.landed_in.filter(|_| !self.is_writing())?, self.lineage.last_batch))
    }

    /// Moves the end of the journal back. Call this once the writes of a [`Rewind`] are durable.
    pub fn on_rewound(&mut self, end: JournalEnd) {
        assert!(!self.is_writing() && !self.is_held(), "a journal is rewound while it is written");
        let lineage = &mut self.lineage;
        (lineage.last_batch, lineage.last_crc, lineage.ends_with_marker) = (end.batch, end.header_crc, false);
        (lineage.last_appended, lineage.last_durable) = (end.zxid, end.zxid);
        lineage.current.as_mut().expect("a batch has landed").offset = end.next_offset;
        lineage.segments.back_mut().expect("a batch has landed").last_zxid = end.zxid;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Recovery;
    use super::super::written::Written;
    use super::*;

    fn recovered(written: &Written) -> Result<Vec<i64>, String> {
        let (mut recovery, mut found) = (Recovery::new(Zxid::ZERO, 1), Vec::new());
        for (segment, file) in &written.files {
            let replay = |zxid: Zxid, _: &[u8]| {
                found.push(zxid.0);
                Ok(())
            };
            recovery.segment(*segment, file, replay).map_err(|it| it.to_string())?;
        }
        Ok(found)
    }

    /// Truncates twelve records in four batches, and runs recovery after each sector that is written.
    fn rewind_to(to: i64) -> Result<(), String> {
        let mut written = Written::behind(Zxid::ZERO, 256 << 10);
        written.flush();
        for zxid in 1..=12 {
            written.append(zxid, 1_500);
            (zxid % 3 == 0).then(|| written.flush());
        }
        let last = written.journal.last_batch().unwrap();
        let rewind = Rewind::plan(written.journal.id(), last, Zxid(to), &mut |segment, offset, length, into| {
            *into = written.files[&segment].iter().skip(offset as usize).take(length).copied().collect();
            Ok(())
        })?;
        for (offset, block) in rewind.writes() {
            for (sector, bytes) in block.chunks(512).enumerate().rev() {
                written.files.get_mut(&last.0).unwrap()[offset as usize + 512 * sector..][..512].copy_from_slice(bytes);
                assert!(recovered(&written)?.starts_with(&Vec::from_iter(1..=to)));
            }
        }
        written.journal.on_rewound(rewind.end);
        written.append(1 << 32 | 1, 100);
        written.flush();
        assert_eq!(recovered(&written)?, Vec::from_iter((1..=to).chain([1 << 32 | 1])));
        Ok(())
    }

    #[test]
    fn a_crash_at_any_point_leaves_all_records_up_to_the_new_end() {
        (1..12).for_each(|to| rewind_to(to).unwrap());
        assert!(rewind_to(13).is_err());
    }
}

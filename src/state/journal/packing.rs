//! Packing a closed segment, a frame at a time, and whether that is worth it. `packed.rs` has the layout.
//!
//! A segment is closed when a batch has landed in a later one. That batch is also the proof that all of the segment was
//! found: damage to the last batch would otherwise look like its end, and be packed away.

use ringkeeper_wire::base::{Zxid, limits};
use zerocopy::IntoBytes;
use zerocopy::little_endian::{I64, U32, U64};

use super::batch::{self, BatchHeader, BatchPlace, HEADER_BYTES, OpenBatch};
use super::packed::{self, Contents, FRONT_BYTES, FrameHead, IndexEntry, Stored};
use super::{SegmentId, Walk, WalkError};

/// A frame ends with the batch that takes it to so many bytes of the segment. A reader unpacks whole frames.
const FRAME_SPAN_BYTES: u64 = 256 << 10;

/// One segment being packed. The file is [`FRONT_BYTES`] of room, all frames, and the [`Ends`].
pub struct Packing {
    first: BatchHeader,
    /// The first header of the next segment.
    next: BatchHeader,
    last: BatchHeader,
    walk: Walk,
    index: Vec<IndexEntry>,
    /// How far the segment is read, and how long the packed file is so far.
    offset: u64,
    stored: u64,
}

/// The parts of a packed file around its frames.
pub struct Ends {
    pub front: Vec<u8>,
    pub back: Vec<u8>,
}

/// Why a segment cannot be packed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    #[error("{0}")]
    Walk(WalkError),
    /// The batches end at `offset`, and the next segment does not continue them.
    #[error("its batches end at offset {offset}, and the next segment does not continue them")]
    NotContinued { offset: u64 },
}

impl From<WalkError> for PackError {
    fn from(error: WalkError) -> PackError {
        PackError::Walk(error)
    }
}

impl Packing {
    /// `front` and `next_front`: the beginnings of this segment and of the one with the next number. `None` if the file
    /// is not a segment as it was written, or the same journal does not go on in the next.
    pub fn begin(segment: SegmentId, file_bytes: u64, front: &[u8], next_front: &[u8]) -> Option<Packing> {
        let header = |segment, bytes| {
            BatchHeader::read(bytes)
                .filter(|header| header.segment() == segment && header.format.get() == batch::FORMAT)
        };
        let (first, next) = (header(segment, front)?, header(SegmentId(segment.0 + 1), next_front)?);
        let fits = first.segment_bytes.get() == file_bytes && next.journal == first.journal;
        (fits && next.batch() > first.batch()).then(|| Packing {
            first,
            next,
            last: first,
            walk: Walk::new(first.journal.get(), vec![segment]),
            index: Vec::new(),
            offset: 0,
            stored: FRONT_BYTES as u64,
        })
    }

    /// False if at least half of the file is records, as under full load: then it has less than twice the bytes of
    /// Apache's log. The two headers tell, so such a segment is never read.
    pub fn is_worth_it(&self) -> bool {
        let batches = self.next.batch().0 - self.first.batch().0;
        let padding_max = batches.saturating_mul((HEADER_BYTES + limits::BLOCK_BYTES) as u64);
        // The next batch did not fit, with the block that is kept for a marker.
        let unused_max = (self.next.disk_bytes() + limits::BLOCK_BYTES) as u64;
        padding_max.saturating_add(unused_max) > self.first.segment_bytes.get() / 2
    }

    /// How many bytes of the segment have been read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Replaces the content of `frame` by the next frame. False if there is none.
    ///
    /// Errors: the file cannot be read, or its batches do not follow each other.
    pub fn pack_frame(&mut self, file: &dyn Stored, frame: &mut Vec<u8>) -> Result<bool, PackError> {
        frame.clear();
        frame.resize(size_of::<FrameHead>(), 0);
        let (start, mut first) = (self.offset, None);
        while self.offset < start + FRAME_SPAN_BYTES
            && let Some(batch) =
                self.walk.next_batch(&mut |_, offset, length, into| file.read_at(offset, length, into))?
        {
            frame.extend_from_slice(batch.header.record_count.as_bytes());
            for (_, body) in batch.records() {
                frame.extend_from_slice(&(body.len() as u32).to_le_bytes());
                frame.extend_from_slice(body);
            }
            self.offset += batch.disk_bytes() as u64;
            self.last = batch.header;
            first.get_or_insert(batch.header);
        }
        let Some(first) = first else { return Ok(false) };
        let head = FrameHead {
            batch: first.batch,
            after: I64::new(first.starts_after().0),
            previous_crc: first.previous_crc,
            last_crc: self.last.header_crc,
        };
        frame[..size_of::<FrameHead>()].copy_from_slice(head.as_bytes());
        let (bytes, crc) = (U32::new(frame.len() as u32), U32::new(crc32c::crc32c(frame)));
        self.index.push(IndexEntry { end: U64::new(self.offset), bytes, crc });
        self.stored += frame.len() as u64;
        Ok(true)
    }

    /// After the last frame.
    ///
    /// Errors: the next segment does not continue what was found.
    pub fn complete(self) -> Result<Ends, PackError> {
        let Packing { next, last, offset, .. } = self;
        if self.index.is_empty() || next.batch().0 - 1 != last.batch().0 || next.previous_crc != last.header_crc {
            return Err(PackError::NotContinued { offset });
        }
        Ok(self.ends())
    }

    /// [`Packing::complete`] without its check, which only the simulator's sabotage may leave out.
    pub fn ends(self) -> Ends {
        let mut back = self.index.as_bytes().to_vec();
        back.resize((packed::padded(self.stored + back.len() as u64) - self.stored) as usize, 0);
        let contents = Contents {
            index_at: U64::new(self.stored),
            frames: U32::new(self.index.len() as u32),
            index_crc: U32::new(crc32c::crc32c(&back)),
        };
        let place = BatchPlace {
            journal: self.first.journal.get(),
            segment: self.first.segment(),
            segment_bytes: self.first.segment_bytes.get(),
            batch: self.first.batch(),
            previous_crc: self.first.previous_crc.get(),
        };
        let mut pending = OpenBatch::new(Vec::new(), Zxid::ZERO);
        // The only record is never handed back.
        let _ = pending.push(self.first.starts_after(), usize::MAX, |out| out.extend_from_slice(contents.as_bytes()));
        let mut front = pending.seal_as(packed::FORMAT, &place).bytes;
        front.truncate(FRONT_BYTES);
        Ends { front, back }
    }

    /// The whole packed file, in memory. `end`: [`Packing::complete`].
    pub fn run(mut self, file: &dyn Stored, end: fn(Packing) -> Result<Ends, PackError>) -> Result<Vec<u8>, PackError> {
        let (mut frames, mut frame) = (Vec::new(), Vec::new());
        while self.pack_frame(file, &mut frame)? {
            frames.extend_from_slice(&frame);
        }
        let Ends { front, back } = end(self)?;
        Ok([front, frames, back].concat())
    }
}

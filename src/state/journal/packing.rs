//! Packs a closed segment: copies its records without the padding, one frame at a time. `packed.rs` describes the
//! layout.
//!
//! A segment is closed once a later segment has a durable batch. That batch must continue the checksum chain
//! (`batch.rs`), which proves that the whole segment was read. Without this check, a damaged last batch would look like
//! the end of the segment, and packing would drop it.

use ringkeeper_wire::base::{Zxid, limits};
use zerocopy::IntoBytes;
use zerocopy::little_endian::{I64, U32, U64};

use super::batch::{self, BatchHeader, BatchPosition, HEADER_BYTES, OpenBatch};
use super::packed::{self, Contents, FRONT_BYTES, FrameHead, IndexEntry, Stored};
use super::{SegmentId, Walk, WalkError};

/// A frame ends once it covers at least this many bytes of the segment. A reader unpacks whole frames.
const FRAME_SPAN_BYTES: u64 = 256 << 10;

/// A segment being packed. The caller reserves [`FRONT_BYTES`], writes all frames, and then adds the [`Ends`].
pub struct Packing {
    first_header: BatchHeader,
    /// The first header of the next segment. It has the same journal id as `first_header`, and a higher batch
    /// number.
    next_segment_header: BatchHeader,
    /// The header of the last batch packed so far. Initially `first_header`.
    last_header: BatchHeader,
    /// Reads and verifies the segment's batches.
    walk: Walk,
    /// One entry for each frame packed so far.
    index: Vec<IndexEntry>,
    /// How many bytes of the segment have been packed. Always the end of a batch, or 0.
    offset: u64,
    /// The length of the packed file so far, including the space for the front.
    packed_bytes: u64,
}

/// The parts of a packed file around its frames.
pub struct Ends {
    /// The file header, which goes at offset 0.
    pub front: Vec<u8>,
    /// The index of the frames and trailing zeros, which go after the last frame.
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
    /// `front` and `next_front` are the first bytes of this segment and of the next one. Returns `None` if the file is
    /// not a complete, unpacked segment, or if the next segment does not continue the same journal.
    pub fn begin(segment: SegmentId, file_bytes: u64, front: &[u8], next_front: &[u8]) -> Option<Packing> {
        let header = |segment, bytes| {
            BatchHeader::read(bytes)
                .filter(|header| header.segment() == segment && header.format.get() == batch::FORMAT)
        };
        let (first_header, next_segment_header) =
            (header(segment, front)?, header(SegmentId(segment.0 + 1), next_front)?);
        let fits =
            first_header.segment_bytes.get() == file_bytes && next_segment_header.journal == first_header.journal;
        (fits && next_segment_header.batch() > first_header.batch()).then(|| Packing {
            first_header,
            next_segment_header,
            last_header: first_header,
            walk: Walk::new(first_header.journal.get(), vec![segment]),
            index: Vec::new(),
            offset: 0,
            packed_bytes: FRONT_BYTES as u64,
        })
    }

    /// Whether packing could save more than half of the file.
    ///
    /// Each batch wastes at most its header and one block, and the two headers show how many batches there are. So the
    /// segment need not be read. Under full load there are few, large batches, and the result is false.
    pub fn is_worth_it(&self) -> bool {
        let batches = self.next_segment_header.batch().0 - self.first_header.batch().0;
        let padding_max = batches.saturating_mul((HEADER_BYTES + limits::BLOCK_BYTES) as u64);
        // The unused tail was too short for the next batch plus the block reserved for a marker.
        let unused_max = (self.next_segment_header.disk_bytes() + limits::BLOCK_BYTES) as u64;
        padding_max.saturating_add(unused_max) > self.first_header.segment_bytes.get() / 2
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
        let (start, mut first_header) = (self.offset, None);
        while self.offset < start + FRAME_SPAN_BYTES
            && let Some(batch) = self.walk.next(&mut |_, offset, length, into| file.read_at(offset, length, into))?
        {
            frame.extend_from_slice(batch.header.record_count.as_bytes());
            for (_, body) in batch.records() {
                frame.extend_from_slice(&(body.len() as u32).to_le_bytes());
                frame.extend_from_slice(body);
            }
            self.offset += batch.disk_bytes() as u64;
            self.last_header = batch.header;
            first_header.get_or_insert(batch.header);
        }
        let Some(first_header) = first_header else { return Ok(false) };
        let head = FrameHead {
            batch: first_header.batch,
            after: I64::new(first_header.starts_after().0),
            previous_crc: first_header.previous_crc,
            last_crc: self.last_header.header_crc,
        };
        frame[..size_of::<FrameHead>()].copy_from_slice(head.as_bytes());
        let (bytes, crc) = (U32::new(frame.len() as u32), U32::new(crc32c::crc32c(frame)));
        self.index.push(IndexEntry { end: U64::new(self.offset), bytes, crc });
        self.packed_bytes += frame.len() as u64;
        Ok(true)
    }

    /// Call after the last frame. Returns the front and the index of the packed file.
    ///
    /// Errors: the next segment does not continue the last packed batch.
    pub fn complete(self) -> Result<Ends, PackError> {
        let Packing { next_segment_header, last_header, offset, .. } = self;
        if self.index.is_empty()
            || next_segment_header.batch().0 - 1 != last_header.batch().0
            || next_segment_header.previous_crc != last_header.header_crc
        {
            return Err(PackError::NotContinued { offset });
        }
        Ok(self.ends())
    }

    /// [`Packing::complete`] without its check. Only the simulator may call this directly, to inject a bug.
    pub fn ends(self) -> Ends {
        let mut back = self.index.as_bytes().to_vec();
        back.resize((packed::padded_length(self.packed_bytes + back.len() as u64) - self.packed_bytes) as usize, 0);
        let contents = Contents {
            index_at: U64::new(self.packed_bytes),
            frames: U32::new(self.index.len() as u32),
            index_crc: U32::new(crc32c::crc32c(&back)),
        };
        let place = BatchPosition {
            journal: self.first_header.journal.get(),
            segment: self.first_header.segment(),
            segment_bytes: self.first_header.segment_bytes.get(),
            batch: self.first_header.batch(),
            previous_crc: self.first_header.previous_crc.get(),
        };
        let mut pending = OpenBatch::new(Vec::new(), Zxid::ZERO);
        // The first record always fits.
        let _ = pending
            .push(self.first_header.starts_after(), usize::MAX, |out| out.extend_from_slice(contents.as_bytes()));
        let mut front = pending.seal_as(packed::FORMAT, &place).bytes;
        front.truncate(FRONT_BYTES);
        Ends { front, back }
    }

    /// Builds the whole packed file in memory. `end` is normally [`Packing::complete`].
    pub fn run(mut self, file: &dyn Stored, end: fn(Packing) -> Result<Ends, PackError>) -> Result<Vec<u8>, PackError> {
        let (mut frames, mut frame) = (Vec::new(), Vec::new());
        while self.pack_frame(file, &mut frame)? {
            frames.extend_from_slice(&frame);
        }
        let Ends { front, back } = end(self)?;
        Ok([front, frames, back].concat())
    }
}

//! The layout and the reader of a packed segment. The reader returns the bytes of the original segment, including its
//! padding. `packing.rs` writes packed files.
//!
//! A packed file has a header (the *front*), groups of batches (*frames*), and an index of the frames.
//!
//! ```text
//!   file  = | front 104 | frame | frame | ... | index | zeros |
//!   front = a batch of format 2 with one record: where the index is u64, its entries u32, crc32c of index and zeros u32
//!   index = for each frame: where its batches end in the segment u64, its length u32, its crc32c u32
//!   frame = first batch u64, the zxid before it i64, previous_crc u32, header_crc of the last batch u32, batches
//!   batch = records u32; for each: length u32, body
//! ```
//!
//! Numbers are little-endian. All other fields of a batch can be derived from these, so the reader rebuilds each batch
//! with the writer's code. The checksum of a frame's last header proves that the rebuilt batches equal the originals.
//!
//! ringkeeper 0.1 cannot read packed files. After a downgrade it must report an error, and not mistake such a file for
//! an empty segment. So the front looks like a batch that both readers of 0.1 refuse:
//!
//! - Its recovery at startup refuses the format number.
//! - Its reader for a running journal (`Walk`) refuses the record, which is too short for a transaction. That reader
//!   ignores a batch of less than one block, so zeros extend the file beyond one block.
//!
//! The file's length is never a multiple of the block size, so no release reuses the file as a new segment.

use std::io;

use ringkeeper_wire::base::{Zxid, limits};
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::batch::{BatchHeader, BatchPosition, HEADER_BYTES, OpenBatch, RECORD_HEADER_BYTES};
use super::{BatchId, Damage, SegmentId, journal_id_in, record_zxid};

/// The format number in the front's header, where an ordinary batch has `batch::FORMAT`.
pub(super) const FORMAT: u32 = 2;
pub const FRONT_BYTES: usize = HEADER_BYTES + RECORD_HEADER_BYTES + size_of::<Contents>();
const BLOCK: u64 = limits::BLOCK_BYTES as u64;

/// The record of the front.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Contents {
    /// The offset of the index in the packed file.
    pub index_at: U64,
    pub frames: U32,
    pub index_crc: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct IndexEntry {
    /// The offset in the original segment at which this frame's batches end.
    pub end: U64,
    /// The frame's length in the packed file.
    pub bytes: U32,
    pub crc: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct FrameHead {
    /// The number of the frame's first batch.
    pub batch: U64,
    /// All records of the frame have a higher zxid.
    pub after: I64,
    /// The header checksum of the batch before this frame.
    pub previous_crc: U32,
    /// The header checksum of the frame's last batch.
    pub last_crc: U32,
}

// Journals on disk depend on these.
const _: () = assert!(FRONT_BYTES == 104 && size_of::<IndexEntry>() == 16 && size_of::<FrameHead>() == 24);

/// The length of a packed file whose index ends at `index_end`.
pub(super) fn padded_length(index_end: u64) -> u64 {
    let length = index_end.max(BLOCK);
    length.saturating_add(u64::from(length.is_multiple_of(BLOCK)))
}

/// An open segment file, packed or not. All reads see the same file, even if it is replaced on disk meanwhile.
pub trait Stored {
    fn length(&self) -> io::Result<u64>;
    /// Replaces the content of `into` by at most `length` bytes from `offset` on; fewer at the file's end.
    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()>;
}

impl Stored for Vec<u8> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let rest = self.get(offset as usize..).unwrap_or_default();
        rest[..rest.len().min(length)].clone_into(into);
        Ok(())
    }
}

/// As [`Stored::read_at`], but returns the bytes of the segment as it was written. After the last batch of a packed
/// segment there are zeros.
///
/// Errors: the `io::Error` may wrap a [`Damage`]. In that case `into` holds the batches before the damage.
pub fn read(segment: SegmentId, file: &dyn Stored, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
    match Packed::open(segment, file).inspect_err(|_| into.clear())? {
        Some(packed) => packed.read_at(offset, length, into),
        None => file.read_at(offset, length, into),
    }
}

/// Detects a packed file whose front is destroyed. [`read`] does not recognize such a file as packed, and returns its
/// raw bytes. But an unpacked segment always consists of whole blocks. So a file with any other length, and without a
/// valid header, is damaged.
pub fn damage_of_lost_front(segment: SegmentId, bytes: &[u8]) -> Option<Damage> {
    let has_invalid_length = bytes.is_empty() || !bytes.len().is_multiple_of(limits::BLOCK_BYTES);
    (has_invalid_length && journal_id_in(segment, bytes).is_none())
        .then(|| damage(segment, 0, format!("the file has {} bytes, and no valid header", bytes.len())))
}

fn damage(segment: SegmentId, offset: u64, what: String) -> Damage {
    Damage { segment, offset, what, advice: "restore this server's data from a backup or another member".into() }
}

fn damaged(segment: SegmentId, offset: u64, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, damage(segment, offset, format!("the packed file {what}")))
}

/// A packed file whose front and index have valid checksums.
pub struct Packed<'a> {
    file: &'a dyn Stored,
    front: BatchHeader,
    index: Vec<IndexEntry>,
}

impl<'a> Packed<'a> {
    /// Returns `None` unless the file's header identifies it as the packed form of `segment`.
    pub fn open(segment: SegmentId, file: &'a dyn Stored) -> io::Result<Option<Packed<'a>>> {
        let mut bytes = Vec::new();
        file.read_at(0, FRONT_BYTES, &mut bytes)?;
        let is_packed = |header: &BatchHeader| header.segment() == segment && header.format.get() == FORMAT;
        let Some(front) = BatchHeader::read(&bytes).filter(is_packed) else { return Ok(None) };
        let record = front.check_payload(&bytes).ok().and_then(|()| front.bodies(&bytes).next());
        let Some(contents) = record.and_then(|record| Contents::read_from_bytes(record).ok()) else {
            return Err(damaged(segment, 0, "has a header that fails its checksum"));
        };
        let (index_at, index_bytes) =
            (contents.index_at.get(), contents.frames.get() as usize * size_of::<IndexEntry>());
        let (found, expected) = (file.length()?, padded_length(index_at.saturating_add(index_bytes as u64)));
        if found != expected {
            return Err(damaged(segment, 0, &format!("has {found} of its {expected} bytes")));
        }
        file.read_at(index_at, (expected - index_at) as usize, &mut bytes)?;
        if crc32c::crc32c(&bytes) != contents.index_crc.get() {
            return Err(damaged(segment, 0, "has an index that fails its checksum"));
        }
        let entries = bytes.chunks_exact(size_of::<IndexEntry>()).take(contents.frames.get() as usize);
        let index = entries.filter_map(|entry| IndexEntry::read_from_bytes(entry).ok()).collect();
        Ok(Some(Packed { file, front, index }))
    }

    /// The length of the original segment.
    pub fn segment_bytes(&self) -> u64 {
        self.front.segment_bytes.get()
    }

    /// See [`read`].
    pub fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let length = self.segment_bytes().saturating_sub(offset).min(length as u64) as usize;
        into.clear();
        into.try_reserve_exact(length)?;
        let end = offset + length as u64;
        let read = self.batches(offset, end, |at, batch| {
            let inside = |place: u64| (place.saturating_sub(at) as usize).min(batch.len());
            into.extend_from_slice(&batch[inside(offset)..inside(end)]);
        });
        if let Err((valid_end, _)) = &read {
            into.truncate(valid_end.saturating_sub(offset) as usize);
        }
        into.resize(length, 0);
        read.map_err(|(_, error)| error)
    }

    /// Reads and checks every byte.
    pub fn check(&self) -> io::Result<()> {
        self.batches(0, u64::MAX, |_, _| {}).map_err(|(_, error)| error)
    }

    /// Calls `visit` with the batches of every frame between `from` and `to`, each with its offset.
    ///
    /// Errors: each has an offset. The caller must discard the batches that it has received from that offset on.
    fn batches(&self, from: u64, to: u64, mut visit: impl FnMut(u64, &[u8])) -> Result<(), (u64, io::Error)> {
        let (mut segment_offset, mut packed_offset, mut frame) = (0, FRONT_BYTES as u64, Vec::new());
        for entry in &self.index {
            if segment_offset < to && from < entry.end.get() {
                self.file
                    .read_at(packed_offset, entry.bytes.get() as usize, &mut frame)
                    .map_err(|error| (segment_offset, error))?;
                let is_intact = crc32c::crc32c(&frame) == entry.crc.get()
                    && self.unpack(&frame, segment_offset, &mut visit) == Some(entry.end.get());
                if !is_intact {
                    let what = format!("fails its checksum in the frame at byte {packed_offset}");
                    return Err((segment_offset, damaged(self.front.segment(), segment_offset, &what)));
                }
            }
            (segment_offset, packed_offset) = (entry.end.get(), packed_offset + u64::from(entry.bytes.get()));
        }
        Ok(())
    }

    /// Rebuilds the frame's batches, and returns the offset of their end. `None` if they differ from the originals.
    fn unpack(&self, frame: &[u8], mut at: u64, visit: &mut impl FnMut(u64, &[u8])) -> Option<u64> {
        let (head, mut rest) = FrameHead::read_from_prefix(frame).ok()?;
        let mut place = BatchPosition {
            journal: self.front.journal.get(),
            segment: self.front.segment(),
            segment_bytes: self.segment_bytes(),
            batch: BatchId(head.batch.get()),
            previous_crc: head.previous_crc.get(),
        };
        let (mut after, mut buffer) = (Zxid(head.after.get()), Vec::new());
        while !rest.is_empty() {
            let mut pending = OpenBatch::new(buffer, after);
            for _ in 0..take_u32(&mut rest)? {
                let length = take_u32(&mut rest)?;
                let body = rest.split_off(..length)?;
                // Without a size limit, `push` never starts another batch.
                let _ = pending.push(record_zxid(body)?, usize::MAX, |out| out.extend_from_slice(body));
            }
            let sealed = pending.seal(&place);
            let end = at.checked_add(sealed.bytes.len() as u64).filter(|end| *end <= place.segment_bytes)?;
            visit(at, &sealed.bytes);
            (place.batch, place.previous_crc) = (BatchId(place.batch.0.checked_add(1)?), sealed.header_crc);
            (at, after, buffer) = (end, sealed.through, sealed.bytes);
        }
        (place.previous_crc == head.last_crc.get()).then_some(at)
    }
}

fn take_u32(rest: &mut &[u8]) -> Option<usize> {
    Some(U32::read_from_bytes(rest.split_off(..size_of::<U32>())?).ok()?.get() as usize)
}

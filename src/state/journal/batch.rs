//! The layout of a batch, and its checksums. A batch is padded to whole blocks of 4 KiB.
//!
//! ```text
//!   | header 80 | record | record | ... | zeros to the next block |
//!   record = length u32, crc32c u32 of the body, body (codec::txn::encode)
//! ```
//!
//! Numbers are little-endian. Each byte except the padding is covered by one checksum:
//!
//! - A record's checksum covers its body.
//! - `payload_crc` covers the record headers.
//! - `header_crc` covers the rest of the batch header.
//!
//! `previous_crc` is the header checksum of the previous batch. This chain reveals a lost, duplicated or misplaced
//! batch. A reader must also compare `journal`, `segment` and `batch` with the expected values, because a recycled file
//! is full of valid batches from its earlier use.
//!
//! A marker proves that the previous batch was written completely.

use ringkeeper_wire::base::{Zxid, limits};
use smallvec::SmallVec;
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{BatchId, SegmentId};

pub(super) const MAGIC: [u8; 8] = *b"rkjournl";
/// The format number of this layout. Recovery refuses any other number. Format 2 is a packed segment (`packed.rs`).
pub(super) const FORMAT: u32 = 1;
pub(super) const HEADER_BYTES: usize = size_of::<BatchHeader>();
pub(super) const RECORD_HEADER_BYTES: usize = size_of::<RecordHeader>();

/// The header of every batch.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct BatchHeader {
    pub magic: [u8; 8],
    pub format: U32,
    /// The number of records. 0 in a marker.
    pub record_count: U32,
    /// The journal's id, so that files of two data directories never mix.
    pub journal: U64,
    /// The number of the segment that this batch was written to.
    pub segment: U64,
    /// The length with which the segment file was created. It lets recovery detect a truncated file.
    pub segment_bytes: U64,
    /// The batch's number, which is one more than that of the previous batch.
    pub batch: U64,
    /// The zxid of the first record. In a marker, the same as `last_zxid`.
    pub first_zxid: I64,
    /// The zxid of the last record. A marker repeats the last zxid of the previous batch.
    pub last_zxid: I64,
    /// The length of the record headers and bodies, without the padding.
    pub payload_bytes: U32,
    pub payload_crc: U32,
    pub previous_crc: U32,
    pub header_crc: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
struct RecordHeader {
    length: U32,
    crc: U32,
}

// Journals on disk depend on these.
const _: () = assert!(HEADER_BYTES == 80);
const _: () = assert!(RECORD_HEADER_BYTES == 8);

/// A batch being filled. Records are encoded straight into the buffer that is going to be written.
#[derive(Debug)]
pub(super) struct OpenBatch {
    bytes: Vec<u8>,
    /// The zxids of the first and the last record. While the batch is empty, both are the last zxid before the batch.
    first_zxid: Zxid,
    last_zxid: Zxid,
    /// A copy of each record's header, so that one call computes `payload_crc`.
    record_headers: SmallVec<[RecordHeader; 4]>,
}

/// The place of a batch: journal, file, and position in the chain.
pub(super) struct BatchPosition {
    pub journal: u64,
    pub segment: SegmentId,
    pub segment_bytes: u64,
    pub batch: BatchId,
    pub previous_crc: u32,
}

/// A batch that is ready to be written, and its checksum for the next header.
pub(super) struct SealedBatch {
    pub bytes: Vec<u8>,
    pub header_crc: u32,
    /// The batch's last zxid.
    pub through: Zxid,
    pub record_count: u32,
}

impl OpenBatch {
    /// An empty batch that follows `last_zxid`. If it is sealed without records, it is a marker.
    pub(super) fn new(mut buffer: Vec<u8>, last_zxid: Zxid) -> OpenBatch {
        buffer.clear();
        buffer.resize(HEADER_BYTES, 0);
        OpenBatch { bytes: buffer, first_zxid: last_zxid, last_zxid, record_headers: SmallVec::new() }
    }

    /// The batch's length on disk, in bytes.
    #[inline]
    pub(super) fn disk_bytes(&self) -> usize {
        self.bytes.len().next_multiple_of(limits::BLOCK_BYTES)
    }

    /// Adds a record. If the batch already has records and would exceed `bytes_max` on disk, returns a new batch with
    /// that record instead.
    #[must_use]
    pub(super) fn push(
        &mut self,
        zxid: Zxid,
        bytes_max: usize,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Option<OpenBatch> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; RECORD_HEADER_BYTES]);
        encode(&mut self.bytes);
        let body = &self.bytes[start + RECORD_HEADER_BYTES..];
        let head = RecordHeader { length: U32::new(body.len() as u32), crc: U32::new(crc32c::crc32c(body)) };
        self.bytes[start..start + RECORD_HEADER_BYTES].copy_from_slice(head.as_bytes());
        if self.disk_bytes() > bytes_max && !self.record_headers.is_empty() {
            let mut next = OpenBatch::new(Vec::with_capacity(self.bytes.len()), self.last_zxid);
            next.bytes.extend_from_slice(&self.bytes[start..]);
            next.register_record(zxid, &head);
            self.bytes.truncate(start);
            return Some(next);
        }
        self.register_record(zxid, &head);
        None
    }

    /// Registers a record whose bytes are already in the buffer.
    #[inline]
    fn register_record(&mut self, zxid: Zxid, head: &RecordHeader) {
        if self.record_headers.is_empty() {
            self.first_zxid = zxid;
        }
        self.last_zxid = zxid;
        self.record_headers.push(*head);
    }

    /// Writes the header for this place in the chain, and pads the batch to whole blocks.
    pub(super) fn seal(self, place: &BatchPosition) -> SealedBatch {
        self.seal_as(FORMAT, place)
    }

    /// As [`OpenBatch::seal`], with another format number. A packed segment uses such a batch as its file header.
    pub(super) fn seal_as(mut self, format: u32, place: &BatchPosition) -> SealedBatch {
        let mut header = BatchHeader {
            magic: MAGIC,
            format: U32::new(format),
            record_count: U32::new(self.record_headers.len() as u32),
            journal: U64::new(place.journal),
            segment: U64::new(place.segment.0),
            segment_bytes: U64::new(place.segment_bytes),
            batch: U64::new(place.batch.0),
            first_zxid: I64::new(self.first_zxid.0),
            last_zxid: I64::new(self.last_zxid.0),
            payload_bytes: U32::new((self.bytes.len() - HEADER_BYTES) as u32),
            payload_crc: U32::new(crc32c::crc32c(self.record_headers.as_bytes())),
            previous_crc: U32::new(place.previous_crc),
            header_crc: U32::new(0),
        };
        let header_crc = header.compute_crc();
        header.header_crc = U32::new(header_crc);
        self.bytes[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        let length = self.disk_bytes();
        self.bytes.resize(length, 0);
        SealedBatch { bytes: self.bytes, header_crc, through: self.last_zxid, record_count: header.record_count.get() }
    }
}

impl BatchHeader {
    /// All records from this batch on have a higher zxid than the returned one.
    pub(super) fn starts_after(&self) -> Zxid {
        let first = self.first_zxid.get();
        Zxid(if self.record_count.get() == 0 { first } else { first.saturating_sub(1) })
    }

    fn compute_crc(&self) -> u32 {
        crc32c::crc32c(&self.as_bytes()[..HEADER_BYTES - 4])
    }

    /// The header at the front of `bytes`, if there is one with a correct checksum.
    pub(super) fn read(bytes: &[u8]) -> Option<BatchHeader> {
        let (header, _) = BatchHeader::read_from_prefix(bytes).ok()?;
        (header.magic == MAGIC && header.compute_crc() == header.header_crc.get()).then_some(header)
    }

    pub(super) fn segment(&self) -> SegmentId {
        SegmentId(self.segment.get())
    }

    pub(super) fn batch(&self) -> BatchId {
        BatchId(self.batch.get())
    }

    /// The batch's length on disk, in bytes.
    pub(super) fn disk_bytes(&self) -> usize {
        (HEADER_BYTES + self.payload_bytes.get() as usize).next_multiple_of(limits::BLOCK_BYTES)
    }

    /// Checks every byte of the payload; `bytes` starts with this header.
    pub(super) fn check_payload(&self, bytes: &[u8]) -> Result<(), PayloadError> {
        let mut crc = 0;
        let mut count = 0u32;
        for record in self.records(bytes)? {
            let (head, body) = record?;
            if crc32c::crc32c(body) != head.crc.get() {
                return Err(PayloadError::RecordChecksum);
            }
            crc = crc32c::crc32c_append(crc, head.as_bytes());
            count += 1;
        }
        if crc != self.payload_crc.get() || count != self.record_count.get() {
            return Err(PayloadError::HeadersChecksum);
        }
        Ok(())
    }

    /// The record bodies of a payload that [`BatchHeader::check_payload`] has passed.
    pub(super) fn bodies<'a>(&self, bytes: &'a [u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.records(bytes).into_iter().flatten().filter_map(Result::ok).map(|(_, body)| body)
    }

    fn records<'a>(&self, bytes: &'a [u8]) -> Result<Records<'a>, PayloadError> {
        let end = HEADER_BYTES + self.payload_bytes.get() as usize;
        bytes.get(HEADER_BYTES..end).map(|rest| Records { rest }).ok_or(PayloadError::Truncated)
    }
}

/// Why the payload of a batch is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PayloadError {
    /// The file ends inside the batch.
    Truncated,
    /// A record ends outside the batch.
    RecordTooLong,
    RecordChecksum,
    /// The record headers fail their checksum, or their number is wrong.
    HeadersChecksum,
}

struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<(RecordHeader, &'a [u8]), PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let parts = RecordHeader::read_from_prefix(self.rest)
            .ok()
            .and_then(|(head, rest)| Some((head, rest.split_at_checked(head.length.get() as usize)?)));
        let Some((head, (body, rest))) = parts else {
            self.rest = &[];
            return Some(Err(PayloadError::RecordTooLong));
        };
        self.rest = rest;
        Some(Ok((head, body)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: BatchPosition = BatchPosition {
        journal: 7,
        segment: SegmentId(3),
        segment_bytes: 16384,
        batch: BatchId(9),
        previous_crc: 0x0102_0304,
    };

    /// Journals on disk must stay readable: a change here is a change of `FORMAT`.
    #[test]
    fn golden_bytes() {
        let mut pending = OpenBatch::new(Vec::new(), Zxid(0x10));
        assert!(pending.push(Zxid(0x11), 8192, |out| out.extend_from_slice(b"one")).is_none());
        assert!(pending.push(Zxid(0x12), 8192, |out| out.extend_from_slice(b"three")).is_none());
        let sealed = pending.seal(&PLACE);
        assert_eq!(sealed.bytes.len(), 4096);
        let hex: String = sealed.bytes[..104].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        assert!(sealed.bytes[104..].iter().all(|byte| *byte == 0));
        let header = BatchHeader::read(&sealed.bytes).unwrap();
        assert_eq!(header.check_payload(&sealed.bytes), Ok(()));
        assert_eq!(header.bodies(&sealed.bytes).collect::<Vec<_>>(), [&b"one"[..], b"three"]);
    }

    const GOLDEN: &str = "726b6a6f75726e6c0100000002000000070000000000000003000000000000000040000000000000\
        09000000000000001100000000000000120000000000000018000000a377504704030201e9110b81\
        03000000e9b2942a6f6e6505000000bc51441c7468726565";

    #[test]
    fn every_flipped_bit_of_header_and_payload_is_seen() {
        let mut pending = OpenBatch::new(Vec::new(), Zxid(0x10));
        assert!(pending.push(Zxid(0x11), 8192, |out| out.extend_from_slice(b"one")).is_none());
        let good = pending.seal(&PLACE).bytes;
        for bit in 0..(HEADER_BYTES + RECORD_HEADER_BYTES + 3) * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let passes = BatchHeader::read(&bad).is_some_and(|header| header.check_payload(&bad).is_ok());
            assert!(!passes, "bit {bit}");
        }
    }

    #[test]
    fn a_record_that_makes_the_batch_too_long_starts_the_next() {
        let mut pending = OpenBatch::new(Vec::new(), Zxid(0));
        assert!(pending.push(Zxid(1), 4096, |out| out.resize(out.len() + 3000, 1)).is_none());
        let next = pending.push(Zxid(2), 4096, |out| out.resize(out.len() + 3000, 2)).expect("no room");
        let (first, second) = (pending.seal(&PLACE), next.seal(&PLACE));
        assert_eq!((first.record_count, first.through), (1, Zxid(1)));
        assert_eq!((second.record_count, second.through), (1, Zxid(2)));
        let header = BatchHeader::read(&second.bytes).unwrap();
        assert_eq!((header.first_zxid.get(), header.check_payload(&second.bytes)), (2, Ok(())));
    }
}

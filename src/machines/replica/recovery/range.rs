//! Reads a DIFF from disk, for a learner that lacks more transactions than are kept in memory.
//!
//! ```text
//!   the replica orders    the reader                         the reader answers
//!   Read                  checks the range (first pass)      Proven, or Refused: the learner gets a snapshot
//!   ReadOn, repeatedly    encodes packets (second pass)      Chunk, or Broken
//! ```
//!
//! Nothing is sent until a first pass has checked three things (ZOOKEEPER-1154, 2418, 2846, 4352):
//!
//! - the learner's last transaction is in this journal;
//! - the records after it lead without a gap to the oldest transaction in memory;
//! - those records are not so long that a snapshot would be cheaper.
//!
//! Reading twice avoids buffering the range, and the second pass is served from the page cache.
//!
//! A [`JournalRange`] blocks on reads, so the driver runs it away from the replication core.
//!
//! ZK: LearnerHandler.syncFollower, ZKDatabase.getProposalsFromTxnLog.

#[cfg(test)]
pub(super) mod tests;

use bytes::Bytes;
use ringkeeper_state::journal::{SegmentId, Walk};
use ringkeeper_wire::base::{LinkId, Zxid};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

use super::BootMedia;

/// The range of the journal that a learner lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeOrder {
    /// The learner's link, which also identifies the range.
    pub link: LinkId,
    /// The journal's id.
    pub journal: u64,
    /// The segment that would contain `after`, and all later segments.
    pub segments: Vec<SegmentId>,
    /// The learner's last transaction.
    pub after: Zxid,
    /// The last transaction to send.
    pub through: Zxid,
    /// The range is refused if its records have more bytes than this.
    pub bytes_max: u64,
}

/// The replica's orders to the reader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeEffect {
    /// Check whether the range can be read; answered by [`RangeNews::Proven`] or [`RangeNews::Refused`].
    Read(RangeOrder),
    /// The next chunk; answered by [`RangeNews::Chunk`] or [`RangeNews::Broken`].
    ReadOn { link: LinkId },
    /// The range is not wanted any more. Later news of it is ignored.
    Forget { link: LinkId },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeNews {
    /// The whole range is on disk.
    Proven { link: LinkId },
    /// The range is incomplete or too long. Nothing of it was sent.
    Refused { link: LinkId, why: String },
    /// Whole packets, PROPOSAL and COMMIT for each record.
    Chunk { link: LinkId, bytes: Bytes, is_last: bool },
    /// Records that the first pass found cannot be read any more.
    Broken { link: LinkId, why: String },
}

/// How much of the journal is looked at in one step.
const STEP_BYTES: usize = 4 << 20;

/// The target size of a chunk. A large journal batch may exceed it.
const CHUNK_BYTES: usize = 256 << 10;

/// Encodes a committed transaction as PROPOSAL and COMMIT. Observers get this form too during a DIFF.
pub(crate) fn put_committed(out: &mut Vec<u8>, zxid: Zxid, record: Bytes) {
    Packet::with(PacketKind::Proposal, zxid, record).encode(out);
    Packet::bare(PacketKind::Commit, zxid).encode(out);
}

/// One range being read. Runs on a thread that may block.
pub struct JournalRange {
    order: RangeOrder,
    /// The read position in the journal. Restarted for the second pass.
    walk: Walk,
    stage: Stage,
    /// The packets of the next chunk. Only filled in the second pass.
    chunk: Vec<u8>,
}

#[derive(Debug)]
enum Stage {
    /// Looking for the learner's last transaction.
    Searching {
        has_earlier_record: bool,
    },
    /// The learner's last transaction was found; `bytes` counts the records after it so far.
    CountingBytes {
        bytes: u64,
    },
    /// Waiting for [`RangeEffect::ReadOn`].
    Waiting,
    Reading,
    Ended,
}

/// Why a range cannot be sent.
#[derive(Debug, thiserror::Error)]
enum RangeError {
    /// With the message of [`Walk::next`].
    #[error("{0}")]
    Unreadable(String),
    #[error("the journal on disk does not reach zxid {0}")]
    EndsBefore(Zxid),
    #[error("{0} is not in the journal on disk")]
    NotInJournal(Zxid),
    #[error("the records after {after} take more than {bytes_max} bytes")]
    TooLong { after: Zxid, bytes_max: u64 },
    /// Records that were there in the first pass are gone.
    #[error("the journal on disk has become shorter")]
    Shortened,
}

impl JournalRange {
    pub fn new(order: RangeOrder) -> JournalRange {
        let walk = Walk::new(order.journal, order.segments.clone());
        JournalRange { order, walk, stage: Stage::Searching { has_earlier_record: false }, chunk: Vec::new() }
    }

    /// The next chunk is wanted.
    pub fn read_on(&mut self) {
        if matches!(self.stage, Stage::Waiting) {
            self.stage = Stage::Reading;
        }
    }

    /// Whether [`JournalRange::step`] has something to do.
    pub fn is_busy(&self) -> bool {
        !matches!(self.stage, Stage::Waiting | Stage::Ended)
    }

    pub fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Ended)
    }

    /// Does some milliseconds of work. Returns news for the replica, if there is any.
    pub fn step(&mut self, media: &dyn BootMedia) -> Option<RangeNews> {
        let link = self.order.link;
        match self.stage {
            Stage::Searching { .. } | Stage::CountingBytes { .. } => match self.continue_first_pass(media) {
                Ok(false) => None,
                Ok(true) => {
                    self.walk = Walk::new(self.order.journal, std::mem::take(&mut self.order.segments));
                    self.stage = Stage::Waiting;
                    Some(RangeNews::Proven { link })
                }
                Err(error) => {
                    self.stage = Stage::Ended;
                    Some(RangeNews::Refused { link, why: error.to_string() })
                }
            },
            Stage::Reading => match self.fill_chunk(media) {
                Ok(None) => None,
                Ok(Some(is_last)) => {
                    self.stage = if is_last { Stage::Ended } else { Stage::Waiting };
                    Some(RangeNews::Chunk { link, bytes: std::mem::take(&mut self.chunk).into(), is_last })
                }
                Err(error) => {
                    self.stage = Stage::Ended;
                    Some(RangeNews::Broken { link, why: error.to_string() })
                }
            },
            Stage::Waiting | Stage::Ended => None,
        }
    }

    /// Returns true once the whole range has been found in the journal.
    fn continue_first_pass(&mut self, media: &dyn BootMedia) -> Result<bool, RangeError> {
        let RangeOrder { after, through, bytes_max, .. } = self.order;
        // A learner at the beginning of an epoch has all transactions of the epochs before it.
        let is_epoch_start = after.counter() == 0 && after > Zxid::ZERO;
        let mut read = |segment, offset, bytes, into: &mut Vec<u8>| media.read_segment_at(segment, offset, bytes, into);
        let mut scanned_bytes = 0;
        while scanned_bytes < STEP_BYTES {
            let Some(batch) = self.walk.next(&mut read).map_err(|why| RangeError::Unreadable(why.to_string()))? else {
                return Err(RangeError::EndsBefore(through));
            };
            scanned_bytes += batch.disk_bytes();
            for (zxid, record) in batch.records() {
                match &mut self.stage {
                    Stage::Searching { has_earlier_record } if zxid < after => *has_earlier_record = true,
                    Stage::Searching { .. } if zxid == after => self.stage = Stage::CountingBytes { bytes: 0 },
                    // The start of an epoch has no record. It is enough that the journal has records on both sides of
                    // it.
                    Stage::Searching { has_earlier_record: true } if is_epoch_start => {
                        self.stage = Stage::CountingBytes { bytes: record.len() as u64 };
                    }
                    Stage::Searching { .. } => return Err(RangeError::NotInJournal(after)),
                    Stage::CountingBytes { bytes } if zxid <= through => *bytes += record.len() as u64,
                    _ => {}
                }
                if let Stage::CountingBytes { bytes } = self.stage {
                    if bytes > bytes_max {
                        return Err(RangeError::TooLong { after, bytes_max });
                    }
                    if zxid >= through {
                        return match zxid == through {
                            true => Ok(true),
                            false => Err(RangeError::NotInJournal(through)),
                        };
                    }
                }
            }
            // The journal may start right after a snapshot at the learner's last zxid. No record has that zxid then,
            // but the journal's first, empty batch names it. That counts as finding it.
            if let Stage::Searching { .. } = self.stage
                && batch.through() == after
                && after > Zxid::ZERO
            {
                self.stage = Stage::CountingBytes { bytes: 0 };
                if after == through {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Continues filling the chunk. Returns `Some(is_last)` once the chunk is ready to send.
    fn fill_chunk(&mut self, media: &dyn BootMedia) -> Result<Option<bool>, RangeError> {
        let RangeOrder { after, through, .. } = self.order;
        let mut read = |segment, offset, bytes, into: &mut Vec<u8>| media.read_segment_at(segment, offset, bytes, into);
        let mut scanned_bytes = 0;
        while scanned_bytes < STEP_BYTES {
            let batch = self
                .walk
                .next(&mut read)
                .map_err(|why| RangeError::Unreadable(why.to_string()))?
                .ok_or(RangeError::Shortened)?;
            scanned_bytes += batch.disk_bytes();
            for (zxid, record) in batch.records().filter(|(zxid, _)| *zxid > after && *zxid <= through) {
                put_committed(&mut self.chunk, zxid, Bytes::copy_from_slice(record));
            }
            let is_last = batch.through() >= through;
            if is_last || self.chunk.len() >= CHUNK_BYTES {
                return Ok(Some(is_last));
            }
        }
        Ok(None)
    }
}

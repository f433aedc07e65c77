//! A journal in memory for the tests of its readers. The real writer writes it, in small segments.

use std::collections::BTreeMap;

use ringkeeper_wire::base::Zxid;

use super::{DiskEffect, Journal, JournalPosition, SegmentId};

pub struct Written {
    pub journal: Journal,
    pub files: BTreeMap<SegmentId, Vec<u8>>,
}

/// Where a record carries its zxid.
const ZXID_AT: usize = 12;

impl Written {
    /// An empty journal whose first record will follow the zxid `start`.
    pub fn behind(start: Zxid, segment_bytes: u64) -> Written {
        Written::with_id(7, start, segment_bytes)
    }

    /// As [`Written::behind`], with the given journal id.
    pub fn with_id(id: u64, start: Zxid, segment_bytes: u64) -> Written {
        let journal = Journal::new(JournalPosition::fresh(id, start), segment_bytes);
        Written { journal, files: BTreeMap::new() }
    }

    /// Appends a record of `bytes` bytes.
    pub fn append(&mut self, zxid: i64, bytes: usize) {
        self.journal.append(Zxid(zxid), |out| {
            let start = out.len();
            out.resize(start + bytes, zxid as u8);
            out[start + ZXID_AT..][..8].copy_from_slice(&zxid.to_be_bytes());
        });
    }

    /// Writes all appended records to `files`.
    pub fn flush(&mut self) {
        loop {
            let mut effects = Vec::new();
            self.journal.next_batch(&mut effects);
            if effects.is_empty() {
                return;
            }
            self.carry_out(effects);
        }
    }

    pub fn carry_out(&mut self, effects: Vec<DiskEffect>) {
        for effect in effects {
            match effect {
                DiskEffect::PrepareSegment { segment, bytes, .. } => {
                    self.files.insert(segment, vec![0; bytes as usize]);
                    self.journal.segment_ready(segment);
                }
                DiskEffect::WriteBatch(batch) => {
                    let file = self.files.get_mut(&batch.segment).expect("prepared");
                    file[batch.offset as usize..][..batch.bytes.len()].copy_from_slice(&batch.bytes);
                    self.journal.landed(batch.id);
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

//! Another lineage in the same journal: it begins in a fresh segment, under an identity of its own.
//!
//! ```text
//!   restart(after) -> floor      nothing is written; what is appended queues
//!     publish()                  the snapshot with that floor has its name: writing begins, behind a first marker
//!                                once that marker has landed, the files of the lineage before may go
//!     go_back()                  or it was given up before that: the lineage before goes on
//! ```
//!
//! Until the snapshot has its name not a byte of the new lineage is in the journal, so a reader of the disk finds all
//! of the old one. Afterwards the floor hides the old one, whichever of its files are still there. The marker behind it
//! makes that hold even if the snapshot is damaged later: a batch of the new identity behind files of the old one is a
//! damaged journal, not a short lineage.

use std::collections::VecDeque;

use ringkeeper_wire::base::{SplitMix64, Zxid};

use super::SegmentId;
use super::writer::{Journal, Lineage};

impl Journal {
    /// No record is queued or being written, and the first marker is on disk. An empty lineage needs no marker.
    /// One that is only a snapshot, as after an import, does: without it there is no [`Journal::durable`] to vote with.
    pub fn is_idle(&self) -> bool {
        let Lineage { current, last_durable, .. } = &self.lineage;
        let has_nothing =
            current.is_none() && *last_durable == Zxid::ZERO && self.next_floor() > self.published_floor();
        self.queue.is_empty() && self.in_flight.is_none() && (!self.seal_wanted || self.is_held() || has_nothing)
    }

    /// Whether a batch is on its way to the disk, or waits for it.
    pub fn is_writing(&self) -> bool {
        self.in_flight.is_some() || !self.queue.is_empty()
    }

    /// A segment that is prepared, or on its way, has never been written: a new lineage may begin in it.
    pub fn next_floor(&self) -> SegmentId {
        self.ready.or(self.preparing).unwrap_or(self.next_segment)
    }

    /// Begins another lineage, whose state at `after` is in a snapshot to be published with the floor returned here and
    /// the new [`Journal::identity`]. Records that are appended from now on wait for [`Journal::publish`].
    ///
    /// # Panics
    /// Unless the journal is idle ([`Journal::is_idle`]).
    pub fn restart(&mut self, after: Zxid) -> SegmentId {
        assert!(self.is_idle(), "a lineage is replaced while records of it are on their way");
        let floor = self.next_floor();
        // Snapshots of two lineages must not look like those of one.
        assert!(floor > self.published_floor(), "{floor:?} is where the lineage on disk begins");
        let next = Lineage {
            identity: identity_after(self.lineage.identity, floor),
            last_batch: self.lineage.last_batch,
            last_crc: 0,
            last_appended: after,
            last_durable: after,
            landed_in: None,
            is_sealed: false,
            segments: VecDeque::new(),
            current: None,
            floor,
        };
        self.before.push(std::mem::replace(&mut self.lineage, next));
        self.seal_wanted = true;
        floor
    }

    /// Whether a restart waits for [`Journal::publish`]: nothing appended since is on disk, or will be.
    pub fn is_held(&self) -> bool {
        !self.before.is_empty()
    }

    fn published_floor(&self) -> SegmentId {
        self.before.first().unwrap_or(&self.lineage).floor
    }

    /// The snapshot that starts the lineage has its name, durably: the queued records may be written. Returns the files
    /// of the lineage before, oldest first. They may be removed once a batch has landed, not earlier; one may be given
    /// back with [`Journal::recycle`].
    pub fn publish(&mut self) -> Vec<SegmentId> {
        let lineages = self.before.drain(..);
        let mut superseded: Vec<SegmentId> =
            lineages.flat_map(|lineage| lineage.segments).map(|segment| segment.id).collect();
        superseded.sort();
        superseded
    }

    /// A file that is not needed any more. The next segment may be made of it. If another file waits for that already,
    /// this one is returned.
    pub fn recycle(&mut self, segment: SegmentId) -> Option<SegmentId> {
        match self.recyclable {
            None => {
                self.recyclable = Some(segment);
                None
            }
            Some(_) => Some(segment),
        }
    }

    /// Aborts a restart whose snapshot has not got its name and never will: the lineage before goes on, and what was
    /// appended since is forgotten.
    ///
    /// # Panics
    /// If no restart is under way ([`Journal::is_held`]).
    pub fn go_back(&mut self) {
        self.lineage = self.before.pop().expect("a restart is under way");
        self.queue.clear();
        self.stats.queued_records = 0;
        self.seal_wanted = false; // If a marker is missing, an idle time will bring it.
    }

    /// The lowest segment of this lineage, which its snapshots carry as their floor.
    pub fn floor(&self) -> SegmentId {
        self.lineage.floor
    }

    /// The journal's identity, which this lineage's snapshots name.
    pub fn identity(&self) -> u64 {
        self.lineage.identity
    }
}

/// The identity of the next lineage: never the one before, and never 0, which would stand for any. Two lineages that
/// begin in the same segment of the same journal never both get there: the first was given up before a byte of it was
/// written.
fn identity_after(journal: u64, floor: SegmentId) -> u64 {
    // The generator adds this constant before it mixes. Identities on disk are made without that step.
    const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = SplitMix64((journal ^ floor.0.wrapping_mul(GAMMA)).wrapping_sub(GAMMA)).next_u64();
    (0..3).map(|more| mixed.wrapping_add(more)).find(|id| ![journal, 0].contains(id)).expect("one of three is neither")
}

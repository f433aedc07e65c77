//! Switches the journal to another lineage, for example after the leader has sent SNAP.
//!
//! The new lineage has a new journal id, and its floor is an unused segment. The new snapshot records that floor.
//! The steps are:
//!
//! 1. [`Journal::restart`] chooses the floor. The journal is now *held*: it queues appended records and writes nothing.
//! 2. The caller writes the snapshot and renames it into place. Until that rename, [`Journal::go_back`] can cancel the
//!    switch.
//! 3. [`Journal::publish`] resumes writing. If no record is queued, the journal writes a marker.
//! 4. Once that first batch is durable, the files of the old lineage may be deleted.
//!
//! A crash before the rename leaves the old lineage complete. After the rename, the floor hides any old files that
//! remain. The first batch protects against later damage to the snapshot: recovery then finds the new id after
//! the old files, and reports damage instead of silently returning to the old lineage.

use std::collections::VecDeque;

use ringkeeper_wire::base::{SplitMix64, Zxid};

use super::SegmentId;
use super::writer::{Journal, Lineage};

impl Journal {
    /// Whether the journal has nothing left to write, so that [`Journal::restart`] may be called.
    ///
    /// No record may be queued or in flight. A marker that is due, as at startup, must also be written
    /// first. A member needs that marker to vote, because [`Journal::durable`] is `None` until a batch is on disk.
    /// There are two exceptions:
    ///
    /// - The journal is held, so the marker cannot be written now.
    /// - The server has no data at all. An imported snapshot counts as data.
    pub fn is_idle(&self) -> bool {
        let Lineage { current, last_durable, .. } = &self.lineage;
        // The last condition ensures that `restart` can choose a higher floor than the one on disk.
        let has_no_data =
            current.is_none() && *last_durable == Zxid::ZERO && self.next_floor() > self.published_floor();
        self.queue.is_empty() && self.in_flight.is_none() && (!self.is_marker_due || self.is_held() || has_no_data)
    }

    /// Whether a batch is being written or is queued.
    pub fn is_writing(&self) -> bool {
        self.in_flight.is_some() || !self.queue.is_empty()
    }

    /// The segment in which a new lineage would start. No batch has been written to it, although its file may exist.
    pub fn next_floor(&self) -> SegmentId {
        self.ready_segment.or(self.requested_segment).unwrap_or(self.next_segment)
    }

    /// Starts a new lineage that continues from zxid `after`, and returns its floor. The caller must write a snapshot
    /// at `after` that records this floor and the new [`Journal::id`]. Appended records wait for
    /// [`Journal::publish`].
    ///
    /// # Panics
    /// Unless the journal is idle ([`Journal::is_idle`]).
    pub fn restart(&mut self, after: Zxid) -> SegmentId {
        assert!(self.is_idle(), "a lineage is replaced while records of it are on their way");
        let floor = self.next_floor();
        // The floor is what distinguishes the snapshots of two lineages.
        assert!(floor > self.published_floor(), "{floor:?} is where the lineage on disk begins");
        let next = Lineage {
            id: id_after(self.lineage.id, floor),
            last_batch: self.lineage.last_batch,
            last_crc: 0,
            last_appended: after,
            last_durable: after,
            landed_in: None,
            ends_with_marker: false,
            segments: VecDeque::new(),
            current: None,
            floor,
        };
        self.replaced_lineages.push(std::mem::replace(&mut self.lineage, next));
        self.is_marker_due = true;
        floor
    }

    /// Whether a restart waits for [`Journal::publish`]. No batch is written meanwhile.
    pub fn is_held(&self) -> bool {
        !self.replaced_lineages.is_empty()
    }

    /// The floor of the lineage that recovery would find on disk now.
    fn published_floor(&self) -> SegmentId {
        self.replaced_lineages.first().unwrap_or(&self.lineage).floor
    }

    /// Resumes writing. Call this once the rename of the new lineage's snapshot is durable.
    ///
    /// Returns the segments of the replaced lineages, oldest first. They may be deleted, or passed to
    /// [`Journal::recycle`], only after a batch of the new lineage is durable.
    pub fn publish(&mut self) -> Vec<SegmentId> {
        let lineages = self.replaced_lineages.drain(..);
        let mut superseded: Vec<SegmentId> =
            lineages.flat_map(|lineage| lineage.segments).map(|segment| segment.id).collect();
        superseded.sort();
        superseded
    }

    /// Offers an obsolete file for reuse as the next segment. Returns `segment` if the journal already has such a file.
    pub fn recycle(&mut self, segment: SegmentId) -> Option<SegmentId> {
        match self.recyclable {
            None => {
                self.recyclable = Some(segment);
                None
            }
            Some(_) => Some(segment),
        }
    }

    /// Cancels a restart whose snapshot will never be renamed into place. The previous lineage continues, and the
    /// records appended since the restart are dropped.
    ///
    /// # Panics
    /// If no restart is under way ([`Journal::is_held`]).
    pub fn go_back(&mut self) {
        self.lineage = self.replaced_lineages.pop().expect("a restart is under way");
        self.queue.clear();
        self.stats.queued_records = 0;
        self.is_marker_due = false; // If a marker is missing, `seal_when_idle` will write it.
    }

    /// The lowest segment of this lineage, which its snapshots carry as their floor.
    pub fn floor(&self) -> SegmentId {
        self.lineage.floor
    }

    /// The journal's id, which this lineage's snapshots record.
    pub fn id(&self) -> u64 {
        self.lineage.id
    }
}

/// Derives the id of the next lineage. The result is neither `journal` nor 0, which means "any journal".
///
/// Two restarts with the same arguments get the same id. That is safe, because the first of them must have been
/// cancelled before it wrote anything.
fn id_after(journal: u64, floor: SegmentId) -> u64 {
    // SplitMix64 serves as a hash function here. It adds `GAMMA` to its seed before it mixes the bits. The identities
    // in existing journals were computed without that addition, so it is subtracted first.
    const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = SplitMix64((journal ^ floor.0.wrapping_mul(GAMMA)).wrapping_sub(GAMMA)).next_u64();
    (0..3).map(|step| mixed.wrapping_add(step)).find(|id| ![journal, 0].contains(id)).expect("one of three is neither")
}

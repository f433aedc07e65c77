//! New segments on a disk that is short of room: they are shorter, they come later, and one that found no room is asked for again.

use ringkeeper_wire::base::Zxid;

use super::DiskEffect;
use super::writer::Journal;

#[derive(Debug, Default)]
pub struct Supply {
    /// No new segment is longer, unless one batch is. A multiple of a block.
    pub bytes_max: Option<u64>,
    /// None is asked for.
    pub is_paused: bool,
    /// The current segment is full, and something waits for the next.
    pub is_awaited: bool,
}

impl Journal {
    /// The segment that was asked for has not been made, and the file to be recycled for it is gone. Returns its length.
    #[doc(hidden)]
    pub fn segment_refused(&mut self) -> u64 {
        self.next_segment = self.preparing.take().expect("a segment is refused that was not asked for");
        self.supply.is_paused = true;
        self.prepared_bytes
    }

    /// Takes the request for a segment out of `effects`, which have not been carried out. It will be made again.
    #[doc(hidden)]
    pub fn recall_segment(&mut self, effects: &mut Vec<DiskEffect>) {
        effects.retain(|effect| match effect {
            DiskEffect::PrepareSegment { segment, recycle, .. } => {
                (self.next_segment, self.preparing, self.recyclable) = (*segment, None, *recycle);
                false
            }
            _ => true,
        });
    }

    /// Forgets the records that wait for a segment, as the end of the process would. False if that does not leave the journal idle.
    #[doc(hidden)]
    pub fn forget_queue(&mut self) -> bool {
        if !self.supply.is_awaited || self.in_flight.is_some() || self.seal_wanted || self.is_held() {
            return false;
        }
        self.queue.clear();
        (self.history.last_appended, self.stats.queued_records) = (self.history.last_durable, 0);
        self.supply.is_awaited = false;
        true
    }

    /// Deletes the file that was kept back to become the next segment.
    #[doc(hidden)]
    pub fn give_up_recyclable(&mut self, effects: &mut Vec<DiskEffect>) {
        effects.extend(self.recyclable.take().map(DiskEffect::DeleteSegment));
    }

    /// Whether a snapshot of `new` would free a segment that the one of `old` needs.
    #[doc(hidden)]
    pub fn has_segment_between(&self, old: Zxid, new: Zxid) -> bool {
        let closed = self.history.segments.iter().rev().skip(1);
        closed.map(|segment| segment.last_zxid).take_while(|last| *last >= old).any(|last| last < new)
    }
}

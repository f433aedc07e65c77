//! Names of earlier releases that lead to today's items, so that their programs compile.

use ringkeeper_state::journal::{BatchId, DiskNews, SegmentId};
use ringkeeper_wire::base::{Now, Zxid};

use super::{Effects, Replica};

#[doc(hidden)]
impl Replica {
    /// Has no effect: sabotages are in the simulated driver.
    pub fn sabotage(&mut self, _: (bool, bool)) {}

    pub fn on_batch_landed(&mut self, batch: BatchId, now: Now, out: &mut Effects) {
        self.on_disk(DiskNews::Landed(batch), now, out);
    }

    pub fn on_segment_ready(&mut self, segment: SegmentId, now: Now, out: &mut Effects) {
        self.on_disk(DiskNews::SegmentReady(segment), now, out);
    }

    pub fn on_disk_failed(&mut self, what: &str, out: &mut Effects) {
        self.core.on_disk_failed(what, out);
    }

    pub fn on_snapshot_ready(&mut self, out: &mut Effects) {
        self.core.on_snapshot_ready(out);
    }

    pub fn on_snapshot_written(&mut self, zxid: Zxid, now: Now) {
        self.core.on_snapshot_written(zxid, now);
    }
}

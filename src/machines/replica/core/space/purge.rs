//! Chooses the next files to delete on a volume that is low on space. The order is:
//!
//! 1. the files that the regular purge would delete, if it is due;
//! 2. snapshots beyond `retain_count`: first some from the middle, then the oldest with their journal;
//! 3. the snapshots before the newest verified and committed snapshot, and then all later snapshots but the newest.
//!
//! Data that is set aside is never deleted, because it may hold the only copy of a write.
//!
//! A `Short` volume gets all steps, with a new measurement after each. Step 2 already starts at `Low`, and continues
//! until the free space is well above that level. So the warning persists only if the server cannot free enough space.

use ringkeeper_wire::base::{Now, Zxid};
use ringkeeper_wire::marks::mark;

use super::{DIRECTORIES, Outlook};
use crate::replica::core::snapshots::PurgeStep;
use crate::replica::core::storage::Storage;
use crate::replica::{Effects, Settings};
use ringkeeper_state::room::{DATA, JOURNAL, Level};

impl Storage {
    /// Takes the next step, if the last measurement reflects all earlier deletions. `committed` is as in
    /// [`SpacePolicy`](super::SpacePolicy). Returns whether a volume is short, and nothing is left to delete.
    pub(super) fn purge(
        &mut self,
        settings: &Settings,
        outlook: &Outlook,
        committed: Option<Zxid>,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let committed = committed.filter(|_| self.lineage.matches_disk() && !self.is_damaged());
        if let Some(committed) = committed {
            self.purge_early(settings, outlook, committed, now, out);
        }
        if !self.snapshots.space.meter.is_fresh() {
            return false;
        }
        self.snapshots.space.is_purging = false;
        let is_short = outlook.levels.map(|level| level == Level::Short);
        let is_exhausted = is_short.contains(&true)
            && !committed.is_some_and(|zxid| self.free_space(settings, is_short, zxid, now, out));
        // After deletions, pause the journal until the next measurement. A snapshot may need all the freed space.
        let space = &mut self.snapshots.space;
        space.pause.until_measured |=
            outlook.is_down_to_reserve && space.meter.is_requested() && mark("freed room waits for a measurement");
        is_exhausted
    }

    /// Runs step 2 on volumes that are low but not short, until the free space is well above the warning level.
    fn purge_early(&mut self, settings: &Settings, outlook: &Outlook, committed: Zxid, now: Now, out: &mut Effects) {
        // "Well above" means still ample after another share of the available space is used (`state/room.rs`).
        let projected = outlook.usable.less_a_share().levels(settings.segment_bytes, outlook.snapshot_bytes);
        let level = outlook.levels[DATA].max(outlook.levels[JOURNAL]);
        let space = &mut self.snapshots.space;
        if level > Level::Ample && std::mem::take(&mut space.may_have_pre_sync_files) {
            // First have the driver delete the files from before a synchronization.
            space.meter.request().drops_earlier = true;
        }
        space.is_purging_early |= level > Level::Ample;
        space.is_purging_early &= projected != [Level::Ample; 2] && !space.keeps_files;
        if space.is_purging_early
            && level < Level::Short
            && space.meter.is_fresh()
            && mark("a purge goes on until room is ample")
        {
            let keep_count = settings.snapshots.retain_count;
            let step = self.purge_for_space(settings, keep_count, projected[DATA] > Level::Ample, committed, now, out);
            self.snapshots.space.is_purging_early = step != PurgeStep::Nothing;
        }
    }

    /// Takes the next of the three steps. Returns false if no step is left.
    fn free_space(
        &mut self,
        settings: &Settings,
        is_short: [bool; 2],
        committed: Zxid,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let effect_count_before = out.disk.len();
        self.run_regular_purge_when_due(committed, now, out);
        if is_short[JOURNAL] {
            // Delete the old segment that was kept for reuse.
            self.journal.give_up_recyclable(&mut out.disk);
        }
        if out.disk.len() > effect_count_before || self.snapshots.space.meter.is_requested() {
            self.snapshots.space.meter.request();
            return true;
        }
        if self.snapshots.space.keeps_files {
            self.snapshots.space.is_purging = self.snapshots.is_verifying();
            return false;
        }
        // Step 1 has freed nothing. Try steps 2 and 3.
        let mut step =
            self.purge_for_space(settings, settings.snapshots.retain_count, is_short[DATA], committed, now, out);
        if step == PurgeStep::Nothing {
            step = self.purge_for_space(settings, 1, is_short[DATA], committed, now, out);
        }
        step != PurgeStep::Nothing
    }

    fn purge_for_space(
        &mut self,
        settings: &Settings,
        keep_count: usize,
        is_for_data_dir: bool,
        committed: Zxid,
        now: Now,
        out: &mut Effects,
    ) -> PurgeStep {
        let effect_count_before = out.disk.len();
        let step = self.low_space_purge_step(keep_count, is_for_data_dir, committed, now, out);
        self.snapshots.space.is_purging = step != PurgeStep::Nothing;
        if let PurgeStep::Deleted { oldest, snapshots_left } = step {
            self.journal.give_up_recyclable(&mut out.disk);
            let disk = DIRECTORIES[usize::from(!is_for_data_dir)];
            let files = out.disk.len() - effect_count_before;
            tracing::warn!(
                code = "RK2111",
                disk, files, %oldest, snapshots_left,
                "disk space is low: the oldest snapshots and journal files are deleted"
            );
            let space = &mut self.snapshots.space;
            space.purge_step_count += 1;
            space.meter.request();
            let is_under_quota = space.meter.suspects_quota();
            if is_under_quota && snapshots_left < settings.snapshots.retain_count {
                (space.pause.behind_snapshot, space.next_snapshot) = (true, now.mono);
            }
        }
        step
    }
}

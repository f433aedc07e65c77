//! Frees disk space when it runs low, and makes the server wait when the disk is full.
//!
//! Each call of [`DiskHandler::manage_space`] passes through these stages. A stage reads only the stages above it:
//!
//! ```text
//!   meter.rs      the last measurement, and whether it is fresh
//!       |
//!   rate          Ample <--> Low (a warning) <--> Short, for each volume
//!       |
//!   purge.rs      idle <--> purging (deletes files, or verifies a snapshot) --> exhausted
//!       |
//!   snapshot      requested if the purge is exhausted, or if an earlier snapshot did not fit
//!       |
//!   journal       growing <--> paused: at the reserve, behind a snapshot, or until the next measurement
//!       |
//!   blockage.rs   no wait <--> a wait for the purge --> stuck
//! ```
//!
//! Old journal segments can be deleted only if a newer snapshot exists. So when nothing else is left to delete, the
//! server takes a snapshot. The journal stops growing early enough to leave the reserve free for that snapshot.
//!
//! Under a quota that the file system does not report, the free space is unknown. The journal then pauses after the
//! purge's last step, so that the snapshot gets the first chance to use the freed space.
//!
//! A file that does not fit is retried later. To the rest of the server, the disk appears to hang meanwhile.

mod blockage;
mod meter;
mod purge;
mod restores;

use std::sync::Arc;

use ringkeeper_state::mail::HostFacts;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Epoch, Instant, Now, Throttle, Zxid, limits};
use ringkeeper_wire::marks::mark;

pub(crate) use self::blockage::SpaceWait;
use self::blockage::{Blockage, Blocked};
use self::meter::Meter;
use super::LineageState;
use super::sessions::Sessions;
use super::storage::{DiskHandler, Storage};
use crate::replica::Effects;
use ringkeeper_state::room::{DATA, JOURNAL, Level, Room, RoomNews};

/// The journal's queue is limited in bytes and in batches. With a byte limit of at least this size, the batch limit is
/// always reached first, so the bytes need not be checked.
const AMPLE_QUEUE_BYTES: u64 = 1 << 30;

/// The intervals between measurements with ample and with low space. Each new segment also triggers a measurement.
const MEASURE_INTERVAL_MS: u64 = 1_000;
const LOW_SPACE_INTERVAL_MS: u64 = 200;

const SNAPSHOT_RETRY_MS: u64 = 2_000;

/// A new lineage that did not fit is retried after this time, regardless of the measurements.
const LINEAGE_RETRY_MS: u64 = 60_000;

/// The approximate bytes of a znode or a session in a snapshot, beside path and data.
const ENTRY_OVERHEAD_BYTES: u64 = 80;

const DIRECTORIES: [&str; 2] = ["dataDir", "dataLogDir"];

/// The ways of freeing space that the server's current role allows.
#[derive(Clone, Copy)]
pub(crate) struct SpacePolicy {
    /// No leader will truncate the journal below this zxid. `None` means that no file may be deleted.
    pub committed: Option<Zxid>,
    pub may_snapshot: bool,
    /// Keep the reserve even if a snapshot would free nothing. Set during a synchronization, while the journal has
    /// records of an epoch above currentEpoch. If the synchronization fails, discarding them needs a new snapshot.
    pub reserves_snapshot_space: bool,
}

pub(crate) struct Space {
    /// No files are deleted beyond the regular purge (`ringkeeper.purgeWhenFull=false`).
    pub keeps_files: bool,
    /// A standalone server disconnects clients when more than this many bytes wait for the disk.
    queue_bytes_max: u64,
    pub meter: Meter,
    /// The level of the worse volume. A write that fails for lack of space sets it to `Short`.
    level: Level,
    /// The purge continues, although no volume is short.
    is_purging_early: bool,
    /// A purge is making progress: its last step deleted files, or waits for the verification of a snapshot. This
    /// cannot last forever, because each step deletes or verifies a file.
    pub(super) is_purging: bool,
    /// The disk may still have files that the leader's snapshot replaced, and that were kept for `ringkeeper history`.
    pub(super) may_have_pre_sync_files: bool,
    /// When a restore asked for space, and for how many bytes.
    pub(super) restore_request: Option<(Instant, u64)>,
    pub shortage: Shortage,
    pause: JournalPause,
    blockage: Blockage,
    /// No snapshot is asked for before this.
    next_snapshot: Instant,
    /// For the gauge `disk_purges`.
    purge_step_count: i64,
    low_throttle: Throttle,
}

/// The reasons for which the journal gets no new segment. Several can apply at once, and each ends by its own event.
#[derive(Default)]
struct JournalPause {
    /// The remaining space is reserved for a snapshot.
    at_reserve: bool,
    /// Until a snapshot has tried to use the space that was just freed.
    behind_snapshot: bool,
    /// Until the next measurement. Otherwise a burst of writes could use up the reserve between two measurements.
    until_measured: bool,
}

/// The kinds of file that failed for lack of space, and still have to be written.
#[derive(Default)]
pub(crate) struct Shortage {
    segment: bool,
    snapshot: bool,
    /// An epoch, or the lists of servers.
    pub file: bool,
    /// The first snapshot of a new lineage: when it failed, and its estimated length.
    lineage: Option<(Instant, u64)>,
}

/// The numbers that the stages of one [`DiskHandler::manage_space`] call share.
struct Outlook {
    measured: Room,
    /// As `measured`, within the inferred quotas.
    usable: Room,
    levels: [Level; 2],
    /// The estimated length of the next snapshot.
    snapshot_bytes: u64,
    /// One more segment would cut into the reserve.
    is_down_to_reserve: bool,
}

impl Default for Space {
    fn default() -> Space {
        Space {
            keeps_files: false,
            queue_bytes_max: u64::MAX,
            meter: Meter::default(),
            level: Level::Ample,
            is_purging_early: false,
            is_purging: false,
            may_have_pre_sync_files: true,
            restore_request: None,
            shortage: Shortage::default(),
            pause: JournalPause::default(),
            blockage: Blockage::new(),
            next_snapshot: Instant(0),
            purge_step_count: 0,
            low_throttle: Throttle::new(1, 600_000),
        }
    }
}

impl Space {
    pub(crate) fn wait(&self) -> SpaceWait {
        self.blockage.wait
    }

    /// Whether a member should stay out of elections, because it lacks the disk space to lead or follow.
    pub(crate) fn is_too_full_for_role(&self) -> bool {
        self.wait() == SpaceWait::Stuck || self.shortage.lineage.is_some()
    }

    /// Whether the server waits for space, or could not even write an epoch file.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let lacks_block = |room: Room| !room.volumes[DATA].holds(limits::BLOCK_BYTES as u64);
        self.wait() > SpaceWait::Brief
            || self.meter.last().is_some_and(lacks_block) && mark("no room for an epoch file is no room")
    }

    pub(crate) fn is_ample(&self) -> bool {
        self.level == Level::Ample && self.wait() == SpaceWait::None
    }

    pub(crate) fn is_short(&self) -> bool {
        self.level == Level::Short
    }

    /// Whether even the history's small files must go.
    pub(super) fn is_exhausted(&self, exceeds_retain_count: bool) -> bool {
        self.wait() == SpaceWait::Stuck || self.level == Level::Short && (self.keeps_files || !exceeds_retain_count)
    }

    pub(super) fn on_snapshot_written(&mut self) {
        (self.shortage.snapshot, self.pause.behind_snapshot, self.next_snapshot) = (false, false, Instant(0));
        self.meter.request();
    }

    pub(super) fn with_disk_gauges(&self, host: &Arc<HostFacts>) -> Arc<HostFacts> {
        if self.meter.last().is_none() {
            return host.clone();
        }
        let mut host = HostFacts::clone(host);
        let is_full = self.wait() >= SpaceWait::Full;
        let is_low = self.level > Level::Ample || is_full;
        host.gauges.extend([
            ("disk_low", is_low.into()),
            ("disk_full", is_full.into()),
            ("disk_purges", self.purge_step_count),
        ]);
        Arc::new(host)
    }

    /// Records that a file of `bytes` did not fit on `volume`.
    fn on_out_of_space(&mut self, volume: usize, bytes: u64) {
        self.meter.on_write_failed(volume, bytes);
        // Do not measure at once: the next periodic measurement paces the journal's retry.
        self.level = Level::Short;
    }

    fn on_measured(&mut self, room: Room, now: Instant) {
        self.meter.on_measured(room, now);
        self.pause.until_measured &= !self.meter.is_fresh();
    }

    /// Stores the level of the worse volume, and warns if space is low.
    fn update_level(&mut self, levels: [Level; 2], room: &Room, now: Instant) {
        let volume_index = if levels[DATA] >= levels[JOURNAL] { DATA } else { JOURNAL };
        self.level = levels[volume_index];
        if self.level > Level::Ample && self.low_throttle.allow(now).is_some() {
            let (disk, free_bytes, own_bytes) =
                (DIRECTORIES[volume_index], room.volumes[volume_index].free, room.volumes[volume_index].own);
            let free_files = room.volumes[volume_index].scarce_files();
            let next = match self.keeps_files {
                true => "ringkeeper.purgeWhenFull=false, so the server will stop writing when the disk is full",
                false => "old snapshots and journal files will be deleted to free space",
            };
            tracing::warn!(code = "RK2110", disk, free_bytes, own_bytes, free_files, "the disk is nearly full: {next}");
        }
    }

    /// The file that the server waits for, if it is blocked.
    fn blocked_file(&self, is_journal_blocked: bool, does_segment_fit: bool) -> Option<Blocked> {
        let (what, volume) = match self.shortage {
            Shortage { file: true, .. } => ("an epoch or the list of servers", DATA),
            Shortage { lineage: Some(_), .. } => ("the snapshot that replaces the data", DATA),
            _ if is_journal_blocked => ("the journal", JOURNAL),
            _ => return None,
        };
        let is_at_reserve = volume == JOURNAL && self.pause.at_reserve && does_segment_fit && !self.shortage.segment;
        Some(Blocked { what, volume, is_at_reserve })
    }
}

impl DiskHandler<'_> {
    /// Takes the first measurement. Removes the request for a segment from the startup effects `boot`, so that the
    /// segment is requested again with a length that fits.
    pub(crate) fn begin_with_room(&mut self, room: Room, now: Now, boot: &mut Effects) {
        self.storage.snapshots.space.on_measured(room, now.mono);
        self.storage.journal.recall_segment(&mut boot.disk);
        self.storage.journal.supply.bytes_max = Some(room.segment_bytes(self.settings.segment_bytes));
        // If space is low, the first tick decides whether the journal may use it.
        let levels = room.levels(self.settings.segment_bytes, estimate_snapshot_bytes(self.tree, self.sessions));
        self.storage.journal.supply.is_paused = levels[JOURNAL] > Level::Ample;
    }

    /// Requests a measurement after a segment was created. If three more segments would cut into the reserve, the
    /// journal gets no further segment until the result arrives.
    pub(super) fn note_new_segment(&mut self) {
        let (segment_bytes, snapshot_bytes) =
            (self.storage.journal.next_segment_bytes(), estimate_snapshot_bytes(self.tree, self.sessions));
        let space = &mut self.storage.snapshots.space;
        space.shortage.segment = false;
        space.meter.request();
        space.pause.until_measured =
            space.meter.last().is_some_and(|room| room.is_down_to_reserve(3, segment_bytes, snapshot_bytes));
        self.storage.journal.supply.is_paused |= space.pause.until_measured;
    }

    /// Handles a measurement, or a write that failed for lack of space. If the snapshot of a new lineage fails, a
    /// member abandons that lineage, and a standalone server retries.
    pub(crate) fn on_room(&mut self, news: RoomNews, now: Now) {
        let snapshot_bytes = estimate_snapshot_bytes(self.tree, self.sessions);
        match news {
            RoomNews::Measured(room) => self.storage.snapshots.space.on_measured(room, now.mono),
            RoomNews::NoneForSegment => {
                self.storage.snapshots.space.shortage.segment = true;
                self.storage.snapshots.space.on_out_of_space(JOURNAL, self.storage.journal.segment_refused());
            }
            RoomNews::NoneForSnapshot(_) if self.drop_snapshot_without_space() => {
                self.telemetry.metrics.count(Counter::SnapshotErrorCount);
                let space = &mut self.storage.snapshots.space;
                space.on_out_of_space(DATA, snapshot_bytes);
                (space.pause.behind_snapshot, space.next_snapshot) = (false, now.mono.plus_ms(SNAPSHOT_RETRY_MS));
                if self.storage.lineage.is_replacing_disk() {
                    space.shortage.lineage = Some((now.mono, snapshot_bytes));
                } else if !std::mem::replace(&mut space.shortage.snapshot, true) {
                    tracing::error!(
                        code = "RK2105",
                        "no disk space for a snapshot; nothing is lost, and it will be retried"
                    );
                }
            }
            RoomNews::NoneForSnapshot(_) => {}
            RoomNews::NoneForEpoch => {
                self.storage.snapshots.space.shortage.file = true;
                self.storage.snapshots.space.on_out_of_space(DATA, limits::BLOCK_BYTES as u64);
            }
            RoomNews::NoneForLists => self.storage.snapshots.space.shortage.file = true,
        }
    }

    /// Cancels the snapshot of a new lineage whose first segment does not fit, so that the old files can be purged.
    pub(crate) fn cancel_replacement_without_segment(&mut self, news: RoomNews, now: Now, out: &mut Effects) {
        if news == RoomNews::NoneForSegment && self.storage.replacement_awaits_segment() {
            self.cancel_snapshot(out);
            self.storage.snapshots.space.shortage.lineage =
                Some((now.mono, estimate_snapshot_bytes(self.tree, self.sessions)));
        }
    }

    /// Resolves a deadlock on the full disk of a member that neither leads nor follows. Queued records wait for space,
    /// but also prevent freeing space. There are two cases:
    ///
    /// - A finished snapshot would allow a purge, but cannot be renamed until the records are written.
    /// - The records are the rest of an interrupted synchronization, and the journal has stopped at the reserve.
    ///
    /// The member has acknowledged none of these records, so it drops them and returns true. Memory is then ahead of
    /// the disk (`Unwritten`), and must be reloaded.
    pub(crate) fn drop_blocking_records(&mut self, is_sync_unfinished: bool, out: &mut Effects) -> bool {
        let space = &self.storage.snapshots.space;
        let awaits_rename = self.storage.snapshots.is_fully_written() && !space.keeps_files;
        let is_stuck =
            (awaits_rename || (is_sync_unfinished && space.pause.at_reserve)) && !self.storage.snapshots.is_renaming();
        if !(is_stuck && self.storage.lineage.matches_disk() && self.storage.journal.forget_queue()) {
            return false;
        }
        self.cancel_snapshot(out);
        self.storage.lineage = LineageState::Unwritten;
        self.storage.snapshots.is_requested |= awaits_rename;
        true
    }

    /// As [`DiskHandler::manage_space`], on a standalone server.
    pub(crate) fn manage_standalone_space(&mut self, now: Now, out: &mut Effects) {
        self.manage_space(
            SpacePolicy { committed: Some(self.zxids.committed), may_snapshot: true, reserves_snapshot_space: false },
            now,
            out,
        );
        // The snapshot of a restore did not fit. Retry once `manage_space` has cleared that shortage.
        if self.storage.has_replacement_failed()
            && self.storage.snapshots.space.shortage.lineage.is_none()
            && !self.storage.failed
        {
            self.start_snapshot(Epoch::ZERO, now, out);
        }
    }

    /// Frees space, and decides whether the journal may grow. Call on every tick, and after each `RoomNews`.
    pub(crate) fn manage_space(&mut self, policy: SpacePolicy, now: Now, out: &mut Effects) {
        let Some(outlook) = self.rate_volumes(now) else { return };
        let is_purge_exhausted = self.storage.purge(self.settings, &outlook, policy.committed, now, out);
        let may_snapshot = policy.may_snapshot && self.storage.lineage.matches_disk() && !self.storage.is_damaged();
        let frees_segment = may_snapshot
            && self.storage.journal.has_segment_between(self.storage.snapshots.newest_usable(), self.zxids.proposed);
        let policy = SpacePolicy { may_snapshot, ..policy };
        let wants_snapshot = self.storage.wants_snapshot(&outlook, policy, frees_segment, is_purge_exhausted, now.mono);
        let is_journal_blocked = self.storage.pace_journal(&outlook, policy, frees_segment);
        self.storage.snapshots.is_requested |= wants_snapshot;
        let does_segment_fit = outlook.usable.volumes[JOURNAL].holds(self.storage.journal.next_segment_bytes());
        let space = &mut self.storage.snapshots.space;
        let blocked = space.blocked_file(is_journal_blocked, does_segment_fit);
        space.blockage.update(blocked, space.is_purging, &outlook.measured, now.mono);
        let interval_ms = if space.is_ample() { MEASURE_INTERVAL_MS } else { LOW_SPACE_INTERVAL_MS };
        space.meter.request_if_older_than(interval_ms, now.mono);
    }

    /// Rates the volumes, and sizes the journal's queue and segments to fit. `None` if there is nothing to manage.
    fn rate_volumes(&mut self, now: Now) -> Option<Outlook> {
        let (snapshot_bytes, restore_bytes) =
            (estimate_snapshot_bytes(self.tree, self.sessions), self.restore_bytes(now));
        let space = &mut self.storage.snapshots.space;
        let (measured, usable) =
            space.meter.last().zip(space.meter.last_within_quotas()).filter(|_| !self.storage.failed)?;
        space.queue_bytes_max = measured.queue_bytes_max(snapshot_bytes);
        let lineage_bytes = space.shortage.lineage.map_or(restore_bytes, |(_, bytes)| bytes);
        let mut levels = usable.levels(self.settings.segment_bytes, snapshot_bytes.max(lineage_bytes));
        self.storage.journal.supply.bytes_max = Some(usable.segment_bytes(self.settings.segment_bytes));
        // A journal that is paused at the reserve would wait forever unless a purge runs.
        let is_down_to_reserve =
            measured.is_down_to_reserve(1, self.storage.journal.next_segment_bytes(), snapshot_bytes);
        if is_down_to_reserve && levels[JOURNAL] < Level::Short && mark("a journal at its reserve is short of room") {
            levels[JOURNAL] = Level::Short;
        }
        // After a failed write, the level stays `Short` until the next measurement.
        if !space.meter.has_write_failed(DATA) && !space.meter.has_write_failed(JOURNAL) {
            space.update_level(levels, &usable, now.mono);
        }
        // A new lineage that did not fit may retry once it fits, or after a long time.
        space.shortage.lineage.take_if(|(since, bytes)| {
            let waited_ms = now.mono.millis_since(*since);
            waited_ms >= LINEAGE_RETRY_MS
                || (waited_ms >= SNAPSHOT_RETRY_MS && measured.volumes[DATA].holds(*bytes + 1))
        });
        Some(Outlook { measured, usable, levels, snapshot_bytes, is_down_to_reserve })
    }
}

impl Storage {
    /// Whether to request a snapshot now. The reasons are that the last snapshot did not fit, that
    /// the journal waits behind one, or that nothing is left to purge. `frees_segment`: a snapshot would allow a
    /// segment to be deleted.
    fn wants_snapshot(
        &mut self,
        outlook: &Outlook,
        policy: SpacePolicy,
        frees_segment: bool,
        is_purge_exhausted: bool,
        now: Instant,
    ) -> bool {
        let (is_busy, is_fully_written) = (self.snapshots.is_busy(), self.snapshots.is_fully_written());
        let space = &mut self.snapshots.space;
        let fits = outlook.measured.may_take(outlook.snapshot_bytes);
        space.pause.behind_snapshot &= frees_segment && fits && !is_fully_written;
        let is_last_resort =
            is_purge_exhausted && outlook.levels[JOURNAL] == Level::Short && frees_segment && !space.keeps_files;
        let is_wanted = space.shortage.snapshot || space.pause.behind_snapshot || is_last_resort;
        let is_due = is_wanted && policy.may_snapshot && fits && !is_busy && now >= space.next_snapshot;
        if is_due {
            space.next_snapshot = now.plus_ms(SNAPSHOT_RETRY_MS);
        }
        is_due
    }

    /// Whether the journal must leave the remaining space to a snapshot.
    fn keeps_reserve(&self, outlook: &Outlook, policy: SpacePolicy, frees_segment: bool) -> bool {
        let is_needed = match self.lineage {
            LineageState::Same => frees_segment || policy.reserves_snapshot_space,
            // The data is being replaced. Keep the space for its snapshot, unless a write waits for a segment.
            LineageState::Reading | LineageState::Unwritten | LineageState::Writing(_) => {
                !self.journal.supply.is_awaited
            }
            LineageState::Named(_) => false,
        };
        // A finished snapshot can be renamed only when its records are in the journal.
        let awaits_records = self.snapshots.is_fully_written() && !self.snapshots.is_renaming();
        // The reserve is useless while no snapshot fits. It applies again once space has been freed.
        let Outlook { measured, snapshot_bytes, .. } = *outlook;
        let would_fail_again = self.snapshots.space.shortage.snapshot
            && policy.may_snapshot
            && !measured.volumes[DATA].holds(snapshot_bytes);
        let is_useless =
            measured.is_shared && !self.snapshots.is_busy() && (would_fail_again || !measured.may_take(snapshot_bytes));
        is_needed && !awaits_records && !is_useless
    }

    /// Pauses or resumes the journal's supply of new segments. Returns whether the journal is blocked: it waits for a
    /// segment that it cannot get.
    fn pace_journal(&mut self, outlook: &Outlook, policy: SpacePolicy, frees_segment: bool) -> bool {
        let is_paused_at_reserve = outlook.is_down_to_reserve && self.keeps_reserve(outlook, policy, frees_segment);
        let (space, supply) = (&mut self.snapshots.space, &mut self.journal.supply);
        space.pause.at_reserve = is_paused_at_reserve;
        let lacks_space = space.meter.has_write_failed(JOURNAL) || is_paused_at_reserve || space.pause.behind_snapshot;
        supply.is_paused = lacks_space || space.pause.until_measured;
        supply.is_awaited && (lacks_space || space.shortage.segment)
    }

    /// Called when the file of an unfinished snapshot is deleted. The last measurement may still count that file. It
    /// would then suggest that no snapshot fits, and the journal would be allowed to use up the reserve. So pause the
    /// journal, and measure again.
    pub(super) fn on_snapshot_discarded(&mut self) {
        let space = &mut self.snapshots.space;
        if space.level == Level::Short && mark("the room of a discarded snapshot is measured") {
            space.meter.request();
            (space.pause.until_measured, self.journal.supply.is_paused) = (true, true);
        }
    }

    /// Whether one more record of about this length would exceed the memory limit or the free disk space. An empty
    /// queue accepts any record.
    #[inline]
    pub(super) fn is_queue_full(&self, bytes: usize) -> bool {
        let (batches, bytes_max) = (self.journal.queued_batches(), self.snapshots.space.queue_bytes_max);
        batches > limits::JOURNAL_BATCHES_MAX
            || bytes_max < AMPLE_QUEUE_BYTES && batches > 0 && self.journal.queued_bytes() + bytes as u64 > bytes_max
    }

    /// Whether the rename of a new lineage's snapshot must wait for the first segment. After the rename, no file may be
    /// deleted until the first batch is durable, so space for the segment could never be freed.
    pub(super) fn replacement_awaits_segment(&self) -> bool {
        matches!(self.lineage, LineageState::Writing(_))
            && self.snapshots.is_fully_written()
            && !(self.snapshots.is_renaming() || self.snapshots.space.is_ample() || self.journal.has_next_segment())
            && mark("a new lineage waits for its first segment")
    }

    /// Whether the first snapshot of a new lineage has failed, and has been neither retried nor abandoned yet.
    pub(crate) fn has_replacement_failed(&self) -> bool {
        matches!(self.lineage, LineageState::Writing(_)) && !self.snapshots.is_open()
    }
}

/// Estimates the length of a snapshot of the current state.
fn estimate_snapshot_bytes(tree: &Tree, sessions: &Sessions) -> u64 {
    tree.approximate_data_size()
        + tree.stored_acl_bytes()
        + ENTRY_OVERHEAD_BYTES * (tree.znode_count() + sessions.table.len()) as u64
}

//! Frees disk space when it runs low, and makes the server wait when the disk is full.
//!
//! A `Room` is a measurement of the free space in `dataDir` and `dataLogDir`. Each volume is rated `Ample`, `Low` (a
//! warning is logged) or `Short`. On a short volume, files are deleted in this order, with a new measurement after each
//! step:
//!
//! 1. the files that the regular purge would delete, if it is due;
//! 2. snapshots beyond `retain_count`: first some from the middle, then the oldest with their journal;
//! 3. replaced or damaged files that were set aside;
//! 4. the snapshots before the newest verified and committed snapshot, and then all later snapshots but the newest.
//!
//! Step 2 already starts at `Low`, and continues until the free space is well above that level. So the warning persists
//! only if the server cannot free enough space.
//!
//! Old journal segments can be deleted only if a newer snapshot exists. So when nothing else is left to delete, the
//! server takes a snapshot. The journal stops growing early enough to leave space for it, called the *reserve*.
//!
//! Under a quota that the file system does not report, the free space is unknown. The journal then pauses after step 4,
//! so that the snapshot gets the first chance to use the freed space.
//!
//! A file that does not fit is retried later. To the rest of the server, the disk appears to hang meanwhile.
//!
//! A *lineage* is a journal with its snapshots. A snapshot from the leader, or a restore, starts a new lineage that
//! replaces the old files.
//!
//! The *driver* is the code that performs I/O for the replica: the real server or the simulator.

use std::sync::Arc;

use ringkeeper_state::mail::HostFacts;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Epoch, Instant, Now, Throttle, Zxid, limits};
use ringkeeper_wire::marks::mark;

use super::LineageState;
use super::sessions::Sessions;
use super::snapshots::PurgeStep;
use super::storage::{DiskHandler, Storage};
use crate::replica::room::{DATA, JOURNAL, Level, Room, RoomNews, RoomOrder};
use crate::replica::{Effects, Settings};

/// The journal's queue is limited in bytes and in batches. With a byte limit of at least this size, the batch limit is
/// always reached first, so the bytes need not be checked.
const AMPLE_QUEUE_BYTES: u64 = 1 << 30;

/// The intervals between measurements with ample and with low space. Each new segment also triggers a measurement.
const MEASURE_INTERVAL_MS: u64 = 1_000;
const LOW_SPACE_INTERVAL_MS: u64 = 200;

/// After waiting this long for space, the server reports a full disk, and a member gives up its role. Time spent
/// purging does not count.
const FULL_AFTER_MS: u64 = 1_000;

const SNAPSHOT_RETRY_MS: u64 = 2_000;

/// A new lineage that did not fit is retried after this time, regardless of the measurements.
const LINEAGE_RETRY_MS: u64 = 60_000;

/// How long an inferred quota is assumed to hold. The operator may have raised it since.
const QUOTA_VALID_MS: u64 = 600_000;

/// The approximate bytes of a znode or a session in a snapshot, beside path and data.
const ENTRY_OVERHEAD_BYTES: u64 = 80;

const RESTORE_REQUEST_TTL_MS: u64 = 60_000;

const DIRECTORIES: [&str; 2] = ["dataDir", "dataLogDir"];

/// The ways of freeing space that the server's current role allows.
#[derive(Clone, Copy)]
pub struct SpacePolicy {
    /// No leader will truncate the journal below this zxid. `None` means that no file may be deleted.
    pub committed: Option<Zxid>,
    pub may_snapshot: bool,
    /// Keep the reserve even if a snapshot would free nothing. Set during a synchronization, while the journal has
    /// records of an epoch above currentEpoch. If the synchronization fails, discarding them needs a new snapshot.
    pub reserves_snapshot_space: bool,
}

pub struct Space {
    /// No files are deleted beyond the regular purge (`ringkeeper.purgeWhenFull=false`).
    pub keeps_files: bool,
    /// A standalone server disconnects clients when more than this many bytes wait for the disk.
    queue_bytes_max: u64,
    /// The last measurement. `None` with a driver that measures nothing.
    measurement: Option<Room>,
    /// Indexed by `DATA` and `JOURNAL`.
    quotas: [Quota; 2],
    /// The next measurement request. The driver gets it only when no measurement is in progress.
    pub measurement_request: Option<RoomOrder>,
    is_measuring: bool,
    measured_at: Instant,
    /// The level of the worse volume. A write that fails for lack of space sets it to `Short`.
    level: Level,
    /// Step 2 continues, although no volume is short.
    is_purging_early: bool,
    /// A purge is making progress: its last step deleted files, or waits for the verification of a snapshot. The disk
    /// is not reported as full meanwhile. This cannot last forever, because each step deletes or verifies a file.
    pub(super) is_purging: bool,
    /// The disk may still have files that the leader's snapshot replaced, and that were kept for `ringkeeper history`.
    pub(super) may_have_pre_sync_files: bool,
    /// When a restore asked for space, and for how many bytes.
    pub(super) restore_request: Option<(Instant, u64)>,
    pub shortage: Shortage,
    /// The journal gets no new segment, because the remaining space is reserved for a snapshot.
    is_paused_at_reserve: bool,
    /// The journal gets no new segment until a snapshot has tried to use the space that was just freed.
    snapshot_goes_first: bool,
    /// The journal gets no new segment until the next measurement. Otherwise a burst of writes could use up the reserve
    /// between two measurements.
    awaits_measurement: bool,
    blocked_since: Option<Instant>,
    /// The server has been blocked for `FULL_AFTER_MS`, and reports a full disk. Implies that `blocked_since` is set.
    is_full: bool,
    /// No snapshot is asked for before this.
    next_snapshot: Instant,
    /// For the gauge `disk_purges`.
    purge_step_count: i64,
    low_throttle: Throttle,
    full_throttle: Throttle,
}

/// The kinds of file that failed for lack of space, and still have to be written.
#[derive(Default)]
pub struct Shortage {
    segment: bool,
    snapshot: bool,
    /// An epoch, or the lists of servers.
    pub file: bool,
    /// The first snapshot of a new lineage: when it failed, and its estimated length.
    lineage: Option<(Instant, u64)>,
}

/// An inferred quota: writes fail for lack of space although the file system reports free space.
#[derive(Clone, Copy, Default)]
struct Quota {
    /// The length of a file that has failed since the last measurement.
    failed: Option<u64>,
    /// When a write last failed despite enough measured space. A single failure does not prove a quota, because another
    /// program may have freed space before the measurement.
    suspected_at: Option<Instant>,
    /// The bytes that this server's files cannot exceed, and since when that is known.
    limit: Option<(u64, Instant)>,
}

impl Default for Space {
    fn default() -> Space {
        Space {
            keeps_files: false,
            queue_bytes_max: u64::MAX,
            measurement: None,
            quotas: [Quota::default(); 2],
            measurement_request: None,
            is_measuring: false,
            measured_at: Instant(0),
            level: Level::Ample,
            is_purging_early: false,
            is_purging: false,
            may_have_pre_sync_files: true,
            restore_request: None,
            shortage: Shortage::default(),
            is_paused_at_reserve: false,
            snapshot_goes_first: false,
            awaits_measurement: false,
            blocked_since: None,
            is_full: false,
            next_snapshot: Instant(0),
            purge_step_count: 0,
            low_throttle: Throttle::new(1, 600_000),
            full_throttle: Throttle::new(1, 10_000),
        }
    }
}

impl Space {
    /// Whether the server has been waiting for disk space for at least `FULL_AFTER_MS`.
    pub fn is_full(&self) -> bool {
        debug_assert!(!self.is_full || self.is_blocked(), "only a blocked server reports a full disk");
        self.is_full
    }

    /// Whether a member should stay out of elections, because it lacks the disk space to lead or follow.
    pub fn is_too_full_for_role(&self) -> bool {
        self.is_full || self.shortage.lineage.is_some()
    }

    pub fn is_ample(&self) -> bool {
        self.level == Level::Ample && !self.is_blocked()
    }

    pub fn is_short(&self) -> bool {
        self.level == Level::Short
    }

    /// Whether even the history's small files must go.
    pub(super) fn is_exhausted(&self, exceeds_retain_count: bool) -> bool {
        self.is_full || self.level == Level::Short && (self.keeps_files || !exceeds_retain_count)
    }

    fn is_blocked(&self) -> bool {
        self.blocked_since.is_some()
    }

    /// Whether the last measurement reflects all deletions.
    fn is_fresh(&self) -> bool {
        !self.is_measuring && self.measurement_request.is_none()
    }

    /// Returns the pending measurement request for the driver, unless a measurement is in progress.
    pub fn take_measurement_request(&mut self) -> Option<RoomOrder> {
        let measurement_request = self.measurement_request.take_if(|_| !self.is_measuring)?;
        self.is_measuring = true;
        Some(measurement_request)
    }

    /// Requests a measurement. Flags set on the result make the driver delete certain files first.
    pub(super) fn request_measurement(&mut self) -> &mut RoomOrder {
        self.measurement_request.get_or_insert_default()
    }

    pub(super) fn on_snapshot_written(&mut self) {
        (self.shortage.snapshot, self.snapshot_goes_first, self.next_snapshot) = (false, false, Instant(0));
        self.request_measurement();
    }

    pub(super) fn with_disk_gauges(&self, host: &Arc<HostFacts>) -> Arc<HostFacts> {
        if self.measurement.is_none() {
            return host.clone();
        }
        let mut host = HostFacts::clone(host);
        let is_low = self.level > Level::Ample || self.is_full;
        host.gauges.extend([
            ("disk_low", is_low.into()),
            ("disk_full", self.is_full.into()),
            ("disk_purges", self.purge_step_count),
        ]);
        Arc::new(host)
    }

    /// Records that a file of `bytes` did not fit on `volume`. If both directories share a file system, both are
    /// affected.
    fn on_out_of_space(&mut self, volume: usize, bytes: u64) {
        for volume_index in [DATA, JOURNAL] {
            if volume_index == volume || self.measurement.is_some_and(|room| room.is_shared) {
                self.quotas[volume_index].failed = Some(bytes);
            }
        }
        // Do not measure at once: the next periodic measurement paces the journal's retry.
        self.level = Level::Short;
    }

    /// Stores a measurement, and updates the inferred quotas. `volume.own` is the size of this server's files.
    fn on_measured(&mut self, room: Room, now: Instant) {
        (self.measurement, self.is_measuring, self.measured_at) = (Some(room), false, now);
        // A request made during this measurement means that the result is already out of date.
        self.awaits_measurement &= self.measurement_request.is_some();
        for (quota, volume) in self.quotas.iter_mut().zip(room.volumes) {
            let is_recent = |since| now.millis_since(since) < QUOTA_VALID_MS;
            quota.limit = quota.limit.filter(|(bytes, since)| volume.own <= *bytes && is_recent(*since));
            let Some(bytes) = quota.failed.take() else { continue };
            // The write failed although more than twice its length is free. Two such failures imply a quota.
            let is_unexplained = volume.holds(2 * bytes + 1);
            if is_unexplained && quota.suspected_at.is_some_and(is_recent) {
                quota.limit = Some((volume.own + bytes, now));
            }
            quota.suspected_at = is_unexplained.then_some(now);
        }
    }

    /// Reduces the measured free space to what the inferred quotas allow.
    fn within_quotas(&self, mut room: Room) -> Room {
        for (quota, volume) in self.quotas.iter().zip(&mut room.volumes) {
            volume.free = quota.limit.map_or(volume.free, |(bytes, _)| volume.free.min(bytes - volume.own));
        }
        room
    }
}

impl DiskHandler<'_> {
    /// Takes the first measurement. Removes the request for a segment from the startup effects `boot`, so that the
    /// segment is requested again with a length that fits.
    pub fn begin_with_room(&mut self, room: Room, now: Now, boot: &mut Effects) {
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
        space.request_measurement();
        space.awaits_measurement =
            space.measurement.is_some_and(|room| room.is_down_to_reserve(3, segment_bytes, snapshot_bytes));
        self.storage.journal.supply.is_paused |= space.awaits_measurement;
    }

    /// Handles a measurement, or a write that failed for lack of space. If the snapshot of a new lineage fails, a
    /// member abandons that lineage, and a standalone server retries.
    pub fn on_room(&mut self, news: RoomNews, now: Now) {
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
                (space.snapshot_goes_first, space.next_snapshot) = (false, now.mono.plus_ms(SNAPSHOT_RETRY_MS));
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
    pub fn cancel_replacement_without_segment(&mut self, news: RoomNews, now: Now, out: &mut Effects) {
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
    pub fn drop_blocking_records(&mut self, is_sync_unfinished: bool, out: &mut Effects) -> bool {
        let space = &self.storage.snapshots.space;
        let awaits_rename = self.storage.snapshots.is_fully_written() && !space.keeps_files;
        let is_stuck = (awaits_rename || (is_sync_unfinished && space.is_paused_at_reserve))
            && !self.storage.snapshots.is_renaming();
        if !(is_stuck && self.storage.lineage.matches_disk() && self.storage.journal.forget_queue()) {
            return false;
        }
        self.cancel_snapshot(out);
        self.storage.lineage = LineageState::Unwritten;
        self.storage.snapshots.is_requested |= awaits_rename;
        true
    }

    /// As [`DiskHandler::manage_space`], on a standalone server.
    pub fn manage_standalone_space(&mut self, now: Now, out: &mut Effects) {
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
    ///
    /// There are four phases:
    ///
    /// 1. Rate each volume. After a failed write (`has_write_failed`), the level stays `Short` until the next
    ///    measurement. A new lineage that did not fit may retry once it fits, or after `LINEAGE_RETRY_MS`.
    /// 2. Take the next purge step, but only if the measurement reflects all earlier deletions (`is_fresh`).
    /// 3. Request a snapshot if one has failed, if it goes first under a quota, or if nothing else is left to purge.
    /// 4. Pause the journal's `supply` of new segments if the remaining space is needed for a snapshot. The server is
    ///    blocked if the journal waits for a segment (`is_awaited`) that it cannot get.
    ///
    /// In phase 4, a journal that has reached the reserve is paused (`is_paused_at_reserve`), with three exceptions:
    ///
    /// - No snapshot needs the space (`!is_reserve_needed`).
    /// - The snapshot is already written, and itself waits for the journal (`awaits_records`).
    /// - The snapshot would not fit even in the reserve (`is_reserve_useless`).
    pub fn manage_space(&mut self, policy: SpacePolicy, now: Now, out: &mut Effects) {
        let (snapshot_bytes, restore_bytes) =
            (estimate_snapshot_bytes(self.tree, self.sessions), self.restore_bytes(now));
        let space = &mut self.storage.snapshots.space;
        let Some(measured) = space.measurement.filter(|_| !self.storage.failed) else { return };
        let room = space.within_quotas(measured);
        space.queue_bytes_max = measured.queue_bytes_max(snapshot_bytes);
        let lineage_bytes = space.shortage.lineage.map_or(restore_bytes, |(_, bytes)| bytes);
        let mut levels = room.levels(self.settings.segment_bytes, snapshot_bytes.max(lineage_bytes));
        self.storage.journal.supply.bytes_max = Some(room.segment_bytes(self.settings.segment_bytes));
        let segment_bytes = self.storage.journal.next_segment_bytes();
        // A journal that is paused at the reserve would wait forever unless a purge runs.
        let is_down_to_reserve = measured.is_down_to_reserve(1, segment_bytes, snapshot_bytes);
        if is_down_to_reserve && levels[JOURNAL] < Level::Short && mark("a journal at its reserve is short of room") {
            levels[JOURNAL] = Level::Short;
        }
        let has_write_failed = space.quotas.iter().any(|quota| quota.failed.is_some());
        if !has_write_failed {
            space.update_level(levels, &room, now.mono);
        }
        space.shortage.lineage.take_if(|(since, bytes)| {
            let waited_ms = now.mono.millis_since(*since);
            waited_ms >= LINEAGE_RETRY_MS
                || (waited_ms >= SNAPSHOT_RETRY_MS && measured.volumes[DATA].holds(*bytes + 1))
        });

        self.purge_early(levels, room, policy, now, out);
        let (is_short, is_fresh) = (levels.map(|level| level == Level::Short), self.storage.snapshots.space.is_fresh());
        self.storage.snapshots.space.is_purging &= !is_fresh;
        let is_purge_exhausted =
            is_fresh && is_short.contains(&true) && !self.storage.free_space(self.settings, is_short, policy, now, out);

        let may_snapshot = policy.may_snapshot && self.storage.lineage.matches_disk() && !self.storage.is_damaged();
        let frees_segment = may_snapshot
            && self.storage.journal.has_segment_between(self.storage.snapshots.newest_usable(), self.zxids.proposed);
        let (is_busy, is_fully_written) = (self.storage.snapshots.is_busy(), self.storage.snapshots.is_fully_written());
        let awaits_records = is_fully_written && !self.storage.snapshots.is_renaming();
        let space = &mut self.storage.snapshots.space;
        // After deletions, pause the journal until the next measurement. A snapshot may need all the freed space.
        space.awaits_measurement |= is_fresh
            && is_down_to_reserve
            && space.measurement_request.is_some()
            && mark("freed room waits for a measurement");
        let fits = measured.may_take(snapshot_bytes);
        space.snapshot_goes_first &= frees_segment && fits && !is_fully_written;
        let is_last_resort = is_purge_exhausted && is_short[JOURNAL] && frees_segment && !space.keeps_files;
        let is_wanted = space.shortage.snapshot || space.snapshot_goes_first || is_last_resort;
        let requests_snapshot = is_wanted && may_snapshot && fits && !is_busy && now.mono >= space.next_snapshot;
        if requests_snapshot {
            space.next_snapshot = now.mono.plus_ms(SNAPSHOT_RETRY_MS);
        }
        // Let the journal use the reserve if no snapshot fits. The reserve applies again once space has been freed.
        let would_fail =
            space.shortage.snapshot && may_snapshot && !is_busy && !measured.volumes[DATA].holds(snapshot_bytes);
        let is_reserve_useless = room.is_shared && (would_fail || !(fits || is_busy));
        let is_reserve_needed = match self.storage.lineage {
            LineageState::Same => frees_segment || policy.reserves_snapshot_space,
            // The data is being replaced. Keep the space for its snapshot, unless a write waits for a segment.
            LineageState::Reading | LineageState::Unwritten | LineageState::Writing(_) => {
                !self.storage.journal.supply.is_awaited
            }
            LineageState::Named(_) => false,
        };
        // The journal may use the reserve only for the records that a finished snapshot needs before its rename.
        space.is_paused_at_reserve = is_reserve_needed && !awaits_records && !is_reserve_useless && is_down_to_reserve;
        let supply = &mut self.storage.journal.supply;
        supply.is_paused =
            space.quotas[JOURNAL].failed.is_some() || space.is_paused_at_reserve || space.snapshot_goes_first;
        let is_journal_blocked = supply.is_awaited && (supply.is_paused || space.shortage.segment);
        supply.is_paused |= space.awaits_measurement;
        space.update_blocked_state(is_journal_blocked, &measured, now.mono);
        let has_ample_space = space.is_ample();
        if !space.is_measuring
            && now.mono.millis_since(space.measured_at)
                >= if has_ample_space { MEASURE_INTERVAL_MS } else { LOW_SPACE_INTERVAL_MS }
        {
            space.request_measurement();
        }
        self.storage.snapshots.is_requested |= requests_snapshot;
    }

    /// Runs step 2 on volumes that are low but not short, until the free space is well above the warning level.
    fn purge_early(&mut self, levels: [Level; 2], room: Room, policy: SpacePolicy, now: Now, out: &mut Effects) {
        let Some(committed) =
            policy.committed.filter(|_| self.storage.lineage.matches_disk() && !self.storage.is_damaged())
        else {
            return;
        };
        // "Well above" means still ample after another eighth (a *share*) of the available space is used.
        let projected =
            room.less_a_share().levels(self.settings.segment_bytes, estimate_snapshot_bytes(self.tree, self.sessions));
        let level = levels[DATA].max(levels[JOURNAL]);
        let space = &mut self.storage.snapshots.space;
        if level > Level::Ample && std::mem::take(&mut space.may_have_pre_sync_files) {
            // First have the driver delete the files from before a synchronization.
            space.request_measurement().drops_earlier = true;
        }
        space.is_purging_early |= level > Level::Ample;
        space.is_purging_early &= projected != [Level::Ample; 2] && !space.keeps_files;
        if space.is_purging_early
            && level < Level::Short
            && space.is_fresh()
            && mark("a purge goes on until room is ample")
        {
            let keep_count = self.settings.snapshots.retain_count;
            let step = self.storage.purge_for_space(
                self.settings,
                keep_count,
                projected[DATA] > Level::Ample,
                committed,
                now,
                out,
            );
            self.storage.snapshots.space.is_purging_early = step != PurgeStep::Nothing;
        }
    }

    /// The length of a backup that waits for space and does not fit yet, or 0.
    fn restore_bytes(&self, now: Now) -> u64 {
        let still_needs_space = |(since, bytes): &(Instant, u64)| {
            now.mono.millis_since(*since) < RESTORE_REQUEST_TTL_MS
                && *bytes > self.storage.backup_bytes_max(self.sessions, self.settings, self.tree)[0]
        };
        self.storage.snapshots.space.restore_request.filter(still_needs_space).map_or(0, |(_, bytes)| bytes)
    }
}

impl Storage {
    /// Called when the file of an unfinished snapshot is deleted. The last measurement may still count that file. It
    /// would then suggest that no snapshot fits, and the journal would be allowed to use up the reserve. So pause the
    /// journal, and measure again.
    pub(super) fn on_snapshot_discarded(&mut self) {
        let space = &mut self.snapshots.space;
        if space.level == Level::Short && mark("the room of a discarded snapshot is measured") {
            space.request_measurement();
            (space.awaits_measurement, self.journal.supply.is_paused) = (true, true);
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
    pub fn has_replacement_failed(&self) -> bool {
        matches!(self.lineage, LineageState::Writing(_)) && !self.snapshots.is_open()
    }

    /// Takes the next of the steps listed at the top of this file. Returns false if no step is left.
    fn free_space(
        &mut self,
        settings: &Settings,
        is_short: [bool; 2],
        policy: SpacePolicy,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let Some(committed) = policy.committed.filter(|_| self.lineage.matches_disk() && !self.is_damaged()) else {
            return false;
        };
        let effect_count_before = out.disk.len();
        self.run_regular_purge_when_due(committed, now, out);
        if is_short[JOURNAL] {
            // Delete the old segment that was kept for reuse.
            self.journal.give_up_recyclable(&mut out.disk);
        }
        if out.disk.len() > effect_count_before || self.snapshots.space.measurement_request.is_some() {
            self.snapshots.space.request_measurement();
            return true;
        }
        if self.snapshots.space.keeps_files {
            self.snapshots.space.is_purging = self.snapshots.is_verifying();
            return false;
        }
        // Step 1 has freed nothing. Try steps 2, 3 and 4. Set-aside files go only if a verified snapshot exists.
        let volumes = self.snapshots.space.measurement.map(|room| room.volumes).unwrap_or_default();
        let discards_on =
            [DATA, JOURNAL].map(|volume_index| is_short[volume_index] && volumes[volume_index].has_set_aside);
        let mut step =
            self.purge_for_space(settings, settings.snapshots.retain_count, is_short[DATA], committed, now, out);
        if step == PurgeStep::Nothing && discards_on.contains(&true) && self.snapshots.has_verified() {
            self.snapshots.space.request_measurement().discards_on = discards_on;
            self.snapshots.space.purge_step_count += 1;
            return true;
        }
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
            space.request_measurement();
            let is_under_quota = space.quotas.iter().any(|quota| quota.suspected_at.is_some());
            if is_under_quota && snapshots_left < settings.snapshots.retain_count {
                (space.snapshot_goes_first, space.next_snapshot) = (true, now.mono);
            }
        }
        step
    }

    /// The longest backup that fits the disk: now, and after all steps of a purge.
    pub fn backup_bytes_max(&self, sessions: &Sessions, settings: &Settings, tree: &Tree) -> [u64; 2] {
        let space = &self.snapshots.space;
        let Some(room) = space.measurement.map(|room| space.within_quotas(room)) else { return [u64::MAX; 2] };
        let segment_bytes = room.segment_bytes(settings.segment_bytes);
        // A purge must leave one snapshot, and two segments if the journal is on the same file system.
        let needed = estimate_snapshot_bytes(tree, sessions) + if room.is_shared { 2 * segment_bytes } else { 0 };
        let freed = if space.keeps_files { 0 } else { room.volumes[DATA].own.saturating_sub(needed) };
        [0, freed].map(|freed| room.snapshot_bytes_max(segment_bytes, freed))
    }

    /// Makes purges free space for the restore of a backup of this length. That must happen beforehand, because no file
    /// can be purged while the backup is being written.
    pub fn request_space_for_restore(&mut self, bytes: u64, now: Now) {
        self.snapshots.space.restore_request = Some((now.mono, bytes));
    }
}

/// Estimates the length of a snapshot of the current state.
fn estimate_snapshot_bytes(tree: &Tree, sessions: &Sessions) -> u64 {
    tree.approximate_data_size()
        + tree.stored_acl_bytes()
        + ENTRY_OVERHEAD_BYTES * (tree.znode_count() + sessions.table.len()) as u64
}

/// Log lines for the operator.
impl Space {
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

    /// Updates `blocked_since` and `is_full`, and logs when the disk is full or has space again.
    fn update_blocked_state(&mut self, journal_waits: bool, room: &Room, now: Instant) {
        let (what, volume_index) = match self.shortage {
            Shortage { file: true, .. } => ("an epoch or the list of servers", DATA),
            Shortage { lineage: Some(_), .. } => ("the snapshot that replaces the data", DATA),
            _ if journal_waits => ("the journal", JOURNAL),
            _ => {
                self.blocked_since = None;
                if std::mem::take(&mut self.is_full) {
                    tracing::info!("the disk has free space again");
                }
                return;
            }
        };
        if self.is_purging && !self.is_full && mark("a disk that is being purged is not full") {
            self.blocked_since = Some(now);
        }
        let waited_ms = now.millis_since(*self.blocked_since.get_or_insert(now));
        self.is_full = waited_ms >= FULL_AFTER_MS;
        if self.is_full && self.full_throttle.allow(now).is_some() {
            let (disk, free_bytes, own_bytes) =
                (DIRECTORIES[volume_index], room.volumes[volume_index].free, room.volumes[volume_index].own);
            tracing::error!(
                code = "RK2112",
                disk,
                free_bytes,
                own_bytes,
                free_files = room.volumes[volume_index].scarce_files(),
                waited_ms,
                "the disk is full, or its quota is used up: no room for {what}. Nothing is lost; free some space, \
                 and the server resumes automatically"
            );
        }
    }
}

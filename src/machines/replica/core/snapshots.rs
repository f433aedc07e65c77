//! Schedules snapshots, writes them in chunks while requests continue, and purges old files (parity RT-20..26).
//!
//! Unlike Apache's snapshots, these are not fuzzy. The tree keeps the old version of each znode that the snapshot has
//! not visited yet, so the file shows exactly one zxid. The file is renamed to its final name only when that zxid is
//! durable, so a snapshot is never ahead of the journal.
//!
//! A snapshot is verified by reading it back, and is *usable* unless it is known to be damaged. There are two purges:
//!
//! - The regular purge runs at `autopurge.purgeInterval`. It keeps `retain_count` intact snapshots, and the older files
//!   from which `ringkeeper history` reads past values.
//! - The low-space purge runs when the disk fills up. Each step deletes a few files, and then the space is measured
//!   again. It first thins out old snapshots, then deletes the oldest with their journal, and as a last resort keeps
//!   fewer than `retain_count`.

mod sparing;

use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::snapshot::{SnapshotHead, SnapshotWriter};
use ringkeeper_wire::base::{Epoch, Instant, Now, SplitMix64, Zxid};
use ringkeeper_wire::marks::mark;

use super::space::Space;
use super::storage::{DiskHandler, Storage};
use super::telemetry::Telemetry;
use crate::replica::{Effects, SnapshotSettings};

pub(crate) struct Snapshots {
    settings: SnapshotSettings,
    records_since_snapshot: u64,
    /// The journal's count of written bytes when the last regular snapshot started. Never above the current count.
    journal_bytes_at_snapshot: u64,
    /// The bytes that earlier processes logged after the last snapshot.
    replayed_bytes: u64,
    /// The thresholds for the next snapshot. They are randomized each time, so that members do not all snapshot at
    /// once.
    record_threshold: u64,
    byte_threshold: Option<u64>,
    /// If set, `record_threshold` alone triggers no snapshot. The journal must also have grown by about
    /// `last_snapshot_bytes`.
    pub waits_for_bytes: bool,
    /// The length of the last snapshot. It is 0 after a start or a failed snapshot, so that the record count alone
    /// triggers the next snapshot.
    last_snapshot_bytes: u64,
    /// A snapshot has been requested, regardless of the thresholds.
    pub is_requested: bool,
    rng: SplitMix64,
    /// The snapshot that is being written.
    open: Option<OpenSnapshot>,
    /// A snapshot that was cancelled during a disk operation. The disk's next answer refers to it, so the file of
    /// `open` is not created until then.
    cancelled: Option<Zxid>,
    /// The snapshots on disk, sorted by zxid.
    files: Vec<SnapshotFile>,
    /// The snapshot that is being verified. Only one is verified at a time.
    verifying: Option<Verification>,
    /// When the next regular purge is due. `None` if automatic purging is off.
    next_purge: Option<Instant>,
    /// After a read error, a low-space purge verifies no snapshot before this time.
    verify_not_before: Instant,
    /// Which old snapshots the regular purge keeps for the history. The driver chooses them by age and size.
    history_retention: sparing::HistoryRetention,
    /// The free disk space, and the progress of a low-space purge.
    pub space: Space,
}

/// The snapshots found at startup.
#[derive(Default)]
pub(crate) struct SnapshotsOnDisk {
    /// In any order.
    pub files: Vec<Zxid>,
    /// The snapshot that the state was loaded from.
    pub loaded: Option<Zxid>,
}

/// A snapshot that the disk is reading back.
#[derive(Clone, Copy)]
enum Verification {
    Pending(Zxid),
    /// The data was replaced during the check, so the result is ignored.
    Outdated,
}

const VERIFY_RETRY_MS: u64 = 5_000;

/// A low-space purge first thins the snapshots beyond `retain_count` to this number. Then it deletes the oldest
/// snapshots, so that the history shrinks gradually.
const THINNED_SNAPSHOT_COUNT: usize = 4;

/// The result of one step of a low-space purge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PurgeStep {
    /// No file can be deleted.
    Nothing,
    AwaitsVerification,
    /// Files were deleted. `oldest` is the oldest remaining snapshot.
    Deleted {
        oldest: Zxid,
        snapshots_left: usize,
    },
}

enum MustKeep {
    /// No snapshot is known to be intact and to hold only committed transactions.
    All,
    VerifyFirst(Zxid),
    /// This snapshot and all newer snapshots must stay.
    From(Zxid),
}

/// A snapshot on disk. Older snapshots may be deleted only once this snapshot is verified.
#[derive(Clone, Copy, Debug)]
struct SnapshotFile {
    zxid: Zxid,
    /// `None` until the snapshot has been loaded or read back.
    is_intact: Option<bool>,
}

/// A snapshot that is being written.
struct OpenSnapshot {
    zxid: Zxid,
    /// `None` once the last chunk has been sent to the disk.
    writer: Option<SnapshotWriter>,
    /// The length of the chunks so far.
    bytes: u64,
    /// The last chunk is written. Implies that `writer` is `None`.
    fully_written: bool,
    /// The disk was asked to create the file. That is delayed while `Snapshots::cancelled` is set.
    is_create_requested: bool,
    /// Implies `is_create_requested`.
    is_io_pending: bool,
    /// The disk was asked to rename the file, which cannot be undone. Implies `fully_written`.
    is_renaming: bool,
}

impl Snapshots {
    /// A purge is due at once, then at every interval.
    pub(crate) fn new(
        settings: SnapshotSettings,
        SnapshotsOnDisk { files, loaded }: SnapshotsOnDisk,
        seed: u64,
        now: Instant,
    ) -> Snapshots {
        let is_intact = |zxid| (loaded == Some(zxid)).then_some(true);
        let mut files: Vec<SnapshotFile> =
            files.into_iter().map(|zxid| SnapshotFile { zxid, is_intact: is_intact(zxid) }).collect();
        files.sort_by_key(|file| file.zxid);
        let next_purge = settings.purge_interval_ms.map(|_| now);
        let mut snapshots = Snapshots {
            settings,
            records_since_snapshot: 0,
            journal_bytes_at_snapshot: 0,
            replayed_bytes: 0,
            record_threshold: 0,
            byte_threshold: None,
            waits_for_bytes: false,
            last_snapshot_bytes: 0,
            is_requested: false,
            rng: SplitMix64(seed),
            open: None,
            cancelled: None,
            files,
            verifying: None,
            next_purge,
            verify_not_before: now,
            history_retention: sparing::HistoryRetention::default(),
            space: Space::default(),
        };
        snapshots.randomize_thresholds();
        snapshots
    }

    /// Applies changed settings. As at startup, a purge is then due at once.
    pub(crate) fn retune(&mut self, settings: &SnapshotSettings, now: Instant) {
        if *settings != self.settings {
            self.settings = settings.clone();
            self.next_purge = settings.purge_interval_ms.map(|_| now);
            self.randomize_thresholds();
        }
    }

    /// Counts replayed records towards the next snapshot. Otherwise frequent restarts could postpone it forever.
    pub(crate) fn on_replayed(&mut self, records: u64, bytes: u64) {
        (self.records_since_snapshot, self.replayed_bytes) = (records, bytes);
    }

    pub(crate) fn on_record(&mut self) {
        self.records_since_snapshot += 1;
    }

    /// Returns the snapshots on disk and forgets them, because they belong to a replaced lineage. The caller deletes
    /// the files later.
    pub(crate) fn take_file_list(&mut self) -> Vec<Zxid> {
        (self.records_since_snapshot, self.replayed_bytes) = (0, 0);
        if let Some(verifying) = &mut self.verifying {
            *verifying = Verification::Outdated;
        }
        std::mem::take(&mut self.files).into_iter().map(|file| file.zxid).collect()
    }

    /// Records that these snapshots are on disk. Also undoes [`Snapshots::take_file_list`].
    pub(crate) fn add_files(&mut self, snapshots: Vec<Zxid>) {
        self.files.retain(|file| !snapshots.contains(&file.zxid));
        self.files.extend(snapshots.into_iter().map(|zxid| SnapshotFile { zxid, is_intact: None }));
        self.files.sort_by_key(|file| file.zxid);
    }

    /// The oldest snapshot on disk.
    pub(crate) fn oldest(&self) -> Option<Zxid> {
        self.files.first().map(|file| file.zxid)
    }

    /// The newest snapshot on disk.
    pub(crate) fn newest(&self) -> Option<Zxid> {
        self.files.last().map(|file| file.zxid)
    }

    /// The newest snapshot that is not known to be damaged, or [`Zxid::ZERO`].
    pub(super) fn newest_usable(&self) -> Zxid {
        self.usable().next_back().unwrap_or(Zxid::ZERO)
    }

    /// If there is no second usable snapshot, returns [`Snapshots::newest_usable`].
    pub(crate) fn second_newest_usable(&self) -> Zxid {
        self.usable().nth_back(1).unwrap_or_else(|| self.newest_usable())
    }

    /// The snapshots that are not known to be damaged, oldest first.
    fn usable(&self) -> impl DoubleEndedIterator<Item = Zxid> {
        self.files.iter().filter(|file| file.is_intact != Some(false)).map(|file| file.zxid)
    }

    /// Whether a snapshot newer than `zxid` is on disk, or may be in the middle of its rename.
    pub(super) fn has_any_after(&self, zxid: Zxid) -> bool {
        self.files.iter().map(|file| file.zxid).chain(self.cancelled).any(|other| other > zxid)
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the open snapshot is fully written, and only its rename remains.
    pub(super) fn is_fully_written(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.fully_written)
    }

    /// Whether a snapshot is requested or being written.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_requested || self.open.is_some()
    }

    pub(super) fn is_verifying(&self) -> bool {
        self.verifying.is_some()
    }

    /// Whether a snapshot is being verified for a purge, or a low-space purge has just deleted files.
    pub(crate) fn is_freeing_space(&self) -> bool {
        self.is_verifying() || self.space.is_purging
    }

    pub(crate) fn is_renaming(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.is_renaming)
    }

    /// The newest verified snapshot at or below `committed`.
    fn newest_verified(&self, committed: Zxid) -> Option<Zxid> {
        self.files.iter().rfind(|file| file.is_intact == Some(true) && file.zxid <= committed).map(|file| file.zxid)
    }

    fn start_verification(&mut self, zxid: Zxid, out: &mut Effects) {
        self.verifying = Some(Verification::Pending(zxid));
        out.disk.push(DiskEffect::CheckSnapshot(zxid));
    }

    /// Moves the next purge one interval later.
    fn postpone_purge(&mut self) {
        let interval_ms = self.settings.purge_interval_ms.unwrap_or(u64::MAX);
        self.next_purge = self.next_purge.map(|due| due.plus_ms(interval_ms));
    }

    /// The newest `retain_count` intact snapshots stay. A snapshot at or below `committed` also stays, because the next
    /// leader may truncate the journal to that zxid.
    fn oldest_needed(&self, committed: Zxid) -> MustKeep {
        self.oldest_to_keep(self.settings.retain_count, committed)
    }

    /// Like [`Snapshots::oldest_needed`], but keeps `keep_count` intact snapshots.
    fn oldest_to_keep(&self, keep_count: usize, committed: Zxid) -> MustKeep {
        let mut remaining_count = keep_count;
        for file in self.files.iter().rev() {
            match file.is_intact {
                None => return MustKeep::VerifyFirst(file.zxid),
                Some(false) => continue,
                Some(true) => remaining_count = remaining_count.saturating_sub(1),
            }
            if remaining_count == 0 && file.zxid <= committed {
                return MustKeep::From(file.zxid);
            }
        }
        // There are too few intact snapshots, or none is committed. So all of them stay.
        let is_intact = |file: &&SnapshotFile| file.is_intact == Some(true);
        match self.files.iter().find(is_intact).filter(|oldest| oldest.zxid <= committed) {
            Some(oldest) => MustKeep::From(oldest.zxid),
            None => MustKeep::All,
        }
    }

    /// Whether enough was logged since the last snapshot. `journal_bytes` is the journal's byte count since startup.
    fn is_due(&self, journal_bytes: u64) -> bool {
        let journal_growth_bytes = journal_bytes - self.journal_bytes_at_snapshot + self.replayed_bytes;
        // With `waits_for_bytes`, the journal must also have grown by 50 to 100 % of the last snapshot's size. The
        // random fraction of the record count is reused: if `record_threshold` is 70 % of `snap_count`, it must grow by
        // 70 %.
        let has_grown_enough = || {
            let scaled_bytes_min = u128::from(self.last_snapshot_bytes) * u128::from(self.record_threshold);
            !self.waits_for_bytes
                || u128::from(journal_growth_bytes) * u128::from(self.settings.snap_count) >= scaled_bytes_min
        };
        self.records_since_snapshot > self.record_threshold && has_grown_enough()
            || self.byte_threshold.is_some_and(|bytes| journal_growth_bytes > bytes)
    }

    /// Picks random thresholds for the next snapshot, between 50 and 100 % of the configured values.
    fn randomize_thresholds(&mut self) {
        let half = self.settings.snap_count.max(2) / 2;
        self.record_threshold = half + self.rng.below(half);
        self.byte_threshold = self.settings.snap_bytes.map(|bytes| bytes / 2 + self.rng.below(bytes / 2));
    }
}

impl DiskHandler<'_> {
    /// Starts a snapshot if one is due. `epoch` is stored in the snapshot as the member's currentEpoch.
    pub(crate) fn start_due_snapshot(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        let journal_bytes = self.storage.journal.stats().bytes;
        let due = self.storage.snapshots.is_requested || self.storage.snapshots.is_due(journal_bytes);
        // A snapshot that becomes due during another snapshot is delayed, not skipped, to keep the replay at startup
        // short.
        if !due || self.storage.snapshots.open.is_some() || self.storage.failed || !self.storage.lineage.matches_disk()
        {
            return;
        }
        // A damaged server has an empty tree, which must not replace its files.
        if self.storage.is_damaged() && mark("a damaged member takes no snapshot") {
            return;
        }
        // The start of an epoch has no journal record. After a purge, a snapshot at that zxid could not be matched to
        // the journal.
        let is_unlogged =
            self.zxids.proposed.counter() == 0 && self.zxids.proposed > self.storage.journal.last_appended();
        if is_unlogged && mark("a snapshot waits for the epoch's first record") {
            return;
        }
        self.storage.snapshots.is_requested = false;
        (self.storage.snapshots.records_since_snapshot, self.storage.snapshots.replayed_bytes) = (0, 0);
        self.storage.snapshots.journal_bytes_at_snapshot = journal_bytes;
        self.storage.snapshots.randomize_thresholds();
        self.start_snapshot(Epoch(epoch), now, out);
    }

    /// Begins a snapshot if there is none yet.
    pub(crate) fn start_first_snapshot(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        if self.storage.snapshots.files.is_empty()
            && self.storage.snapshots.open.is_none()
            && self.storage.lineage.matches_disk()
        {
            self.start_snapshot(Epoch(epoch), now, out);
        }
    }

    /// Begins a snapshot of everything proposed so far.
    pub(crate) fn start_snapshot(&mut self, epoch: Epoch, now: Now, out: &mut Effects) {
        let zxid = self.zxids.proposed;
        self.tree.snapshot_begin();
        let head = SnapshotHead {
            zxid,
            wall: now.wall,
            digest: self.tree.digest(),
            max_session: self.sessions.ids.last(),
            // The lineage's first segment. A restart ignores older segments.
            floor: self.storage.journal.floor(),
            journal: self.storage.journal.id(),
            epoch: epoch.0,
        };
        let writer = SnapshotWriter::begin(&head, self.sessions.table.iter(), self.tree.acls());
        self.storage.snapshots.last_snapshot_bytes = 0;
        self.storage.snapshots.open = Some(OpenSnapshot {
            zxid,
            writer: Some(writer),
            bytes: 0,
            fully_written: false,
            is_create_requested: false,
            is_io_pending: false,
            is_renaming: false,
        });
        self.create_pending_snapshot_file(now, out);
    }

    /// Asks the disk to open the snapshot that was begun, once no answer about the previous one is outstanding.
    pub(crate) fn create_pending_snapshot_file(&mut self, now: Now, out: &mut Effects) {
        if self.storage.snapshots.cancelled.is_none()
            && let Some(open) = &mut self.storage.snapshots.open
            && !open.is_create_requested
        {
            (open.is_create_requested, open.is_io_pending) = (true, true);
            let effect = [DiskEffect::SnapshotOpen { zxid: open.zxid }];
            self.telemetry.on_disk_effects(&effect, now);
            out.disk.extend(effect);
        }
    }

    /// Cancels the open snapshot, if any, because its state is being discarded.
    pub(crate) fn cancel_snapshot(&mut self, out: &mut Effects) {
        self.tree.snapshot_cancel();
        let Some(open) = self.storage.snapshots.open.take() else { return };
        if open.is_io_pending {
            self.storage.snapshots.cancelled = Some(open.zxid);
        }
        // A rename that was asked for cannot be taken back; its answer will come.
        if open.is_create_requested && !open.is_renaming {
            out.disk.push(DiskEffect::SnapshotAbort { zxid: open.zxid });
            self.storage.on_snapshot_discarded();
        }
    }

    /// Called when the disk is ready for more of the open snapshot. Sends the next chunk, or goes on to the rename.
    pub(crate) fn on_snapshot_ready(&mut self, out: &mut Effects) {
        if self.storage.snapshots.cancelled.take().is_some() {
            // This answer is about a cancelled snapshot.
            return;
        }
        let Some(open) = &mut self.storage.snapshots.open else { return };
        open.is_io_pending = false;
        let Some(writer) = &mut open.writer else {
            open.fully_written = true;
            return self.storage.rename_snapshot_when_durable(out);
        };
        let (mut has_more, mut znode_budget) = (true, self.settings.znodes_at_once);
        while has_more && znode_budget > 0 && !writer.is_chunk_full() {
            // One at a time: a znode may have a megabyte.
            has_more = self.tree.snapshot_next(1, &mut |node| writer.node(node));
            znode_budget -= 1;
        }
        let bytes = match open.writer.take_if(|_| !has_more) {
            Some(writer) => writer.finish(),
            None => open.writer.as_mut().map(SnapshotWriter::take).unwrap_or_default(),
        };
        open.is_io_pending = true;
        open.bytes += bytes.len() as u64;
        out.disk.push(DiskEffect::SnapshotChunk { bytes });
    }

    /// Handles a snapshot that has been renamed to its final name.
    pub(crate) fn on_snapshot_written(&mut self, zxid: Zxid, now: Now) {
        self.telemetry.on_snapshot_done(now);
        self.storage.snapshots.space.on_snapshot_written();
        if self.storage.snapshots.cancelled.take().is_some() {
            // The cancellation came too late, so the file exists. It stays, unless the lineage is being replaced.
            if !self.storage.delete_after_replacement(zxid) {
                self.storage.snapshots.add_files(vec![zxid]);
            }
            return;
        }
        tracing::info!(%zxid, "snapshot written");
        self.storage.snapshots.last_snapshot_bytes = self.storage.snapshots.open.take().map_or(0, |open| open.bytes);
        // If this is the first snapshot of a new lineage, that lineage is valid from now on.
        self.storage.on_snapshot_renamed(zxid);
        self.storage.snapshots.add_files(vec![zxid]);
    }

    /// Handles a failed snapshot. Normally the server continues, because its journal has all the data.
    pub(super) fn on_snapshot_failed(&mut self, zxid: Zxid, what: &str, out: &mut Effects) {
        if self.storage.snapshots.cancelled.take().is_some() {
            return;
        }
        self.telemetry.metrics.count(Counter::SnapshotErrorCount);
        if self.storage.lineage.is_replacing_disk() {
            // This snapshot was to start a new lineage. Its rename may or may not have reached the disk, so it is
            // unknown whether the old or the new data is valid. Stop the server. The next start finds out.
            let reason = format!(
                "the snapshot that was to replace this server's data cannot be written: {what}. The next start finds \
                 out whether the old or the new data is on the disk. Make the disk writable (free space, repair, remount) \
                 and start again"
            );
            return self.halt_for_disk(reason, out);
        }
        tracing::error!(
            code = "RK2105",
            %zxid, what,
            "a snapshot could not be written; no data is lost, and the server will retry later. Free space in \
             dataDir, or repair the disk"
        );
        if self.storage.snapshots.open.take().is_some_and(|open| open.writer.is_some()) {
            self.tree.snapshot_cancel();
        }
        self.storage.on_snapshot_discarded();
    }

    /// Drops a snapshot that failed for lack of disk space. Returns false if it was already cancelled.
    pub(super) fn drop_snapshot_without_space(&mut self) -> bool {
        if self.storage.snapshots.cancelled.take().is_some() {
            return false;
        }
        self.tree.snapshot_cancel();
        self.storage.snapshots.open.take().is_some()
    }
}

impl Storage {
    /// Renames the finished snapshot to its final name once its zxid is durable in the journal.
    ///
    /// Like the journal, a snapshot may hold uncommitted transactions. The first snapshot of a new lineage waits for no
    /// records, because its journal starts after it. If space is low, it waits until that journal's first segment
    /// exists.
    pub(crate) fn rename_snapshot_when_durable(&mut self, out: &mut Effects) {
        debug_assert!(
            self.snapshots.open.as_ref().is_none_or(|open| !open.fully_written || open.writer.is_none()),
            "a complete snapshot has no chunks left"
        );
        debug_assert!(
            !self.snapshots.is_renaming() || self.snapshots.is_fully_written(),
            "only a complete snapshot is renamed"
        );
        if self.snapshots.is_fully_written()
            && !self.replacement_awaits_segment()
            && let Some(open) = &mut self.snapshots.open
            && !open.is_renaming
            && open.zxid <= self.journal.last_durable()
        {
            (open.is_renaming, open.is_io_pending) = (true, true);
            out.disk.push(DiskEffect::SnapshotClose { zxid: open.zxid });
        }
    }

    /// Handles the result of verifying a snapshot. `is_intact` is `None` after an I/O error.
    pub(super) fn on_snapshot_checked(
        &mut self,
        telemetry: &mut Telemetry,
        zxid: Zxid,
        is_intact: Option<bool>,
        now: Now,
    ) {
        let Some(Verification::Pending(_)) = self.snapshots.verifying.take() else { return };
        for file in self.snapshots.files.iter_mut().filter(|file| file.zxid == zxid) {
            file.is_intact = is_intact;
        }
        if is_intact.is_none() {
            // Delay both kinds of purge, so that they do not retry the read at once.
            self.snapshots.verify_not_before = now.mono.plus_ms(VERIFY_RETRY_MS);
            if self.snapshots.next_purge.is_some_and(|due| due <= now.mono) {
                self.snapshots.postpone_purge();
            }
        } else if is_intact == Some(false) {
            telemetry.metrics.count(Counter::SnapshotErrorCount);
            tracing::error!(
                code = "RK2103",
                %zxid,
                "a snapshot is damaged, so older ones are kept in its place. If the next ones are damaged too, \
                 this machine's memory or disk is failing: restart this server to reload its state"
            );
        }
    }

    /// Deletes some of the oldest snapshots, and the journal segments that only they need. Keeps the newest
    /// `keep_count` snapshots, and the newest verified snapshot at or below `committed`. With `may_thin_out`, first
    /// deletes snapshots from the middle, which does not shorten the history.
    pub(super) fn low_space_purge_step(
        &mut self,
        keep_count: usize,
        may_thin_out: bool,
        committed: Zxid,
        now: Now,
        out: &mut Effects,
    ) -> PurgeStep {
        let unverified_zxid = match self.snapshots.oldest_to_keep(1, committed) {
            MustKeep::VerifyFirst(zxid) => Some(zxid),
            MustKeep::All | MustKeep::From(_) => None,
        };
        // Files before an already verified snapshot can be deleted without waiting for the check of a newer snapshot.
        // But a snapshot that is being read back must not be deleted.
        if let Some(needed_zxid) = self.snapshots.newest_verified(committed)
            && !matches!(self.snapshots.verifying, Some(Verification::Pending(zxid)) if zxid < needed_zxid)
            && (unverified_zxid.is_none() || mark("an older whole snapshot allows a purge"))
        {
            let is_last_resort = keep_count == 1;
            let may_delete_newer = is_last_resort && unverified_zxid.is_none() && self.snapshots.verifying.is_none();
            if let Some(oldest) = self.delete_older(needed_zxid, keep_count, may_thin_out, may_delete_newer, out) {
                return PurgeStep::Deleted { oldest, snapshots_left: self.snapshots.files.len() };
            }
        }
        match unverified_zxid {
            _ if self.snapshots.verifying.is_some() => PurgeStep::AwaitsVerification,
            Some(zxid) if now.mono >= self.snapshots.verify_not_before => {
                self.snapshots.start_verification(zxid, out);
                PurgeStep::AwaitsVerification
            }
            _ => PurgeStep::Nothing,
        }
    }

    /// The deletions of [`Storage::low_space_purge_step`], which keep the snapshot `needed_zxid`. Returns the oldest
    /// snapshot that stays, or `None` if there was nothing to delete. With `may_delete_newer`, a snapshot after
    /// `needed_zxid` is deleted if nothing older is left.
    fn delete_older(
        &mut self,
        needed_zxid: Zxid,
        keep_count: usize,
        may_thin_out: bool,
        may_delete_newer: bool,
        out: &mut Effects,
    ) -> Option<Zxid> {
        let snapshots = &mut self.snapshots;
        let usable: Vec<Zxid> = snapshots.usable().collect();
        // The number of snapshots that are both before `needed_zxid` and not among the newest `keep_count`.
        let deletable_count =
            usable.len().saturating_sub(keep_count.max(1)).min(usable.partition_point(|zxid| *zxid < needed_zxid));
        if may_thin_out && deletable_count > THINNED_SNAPSHOT_COUNT {
            let to_delete = pick_for_thinning(&usable[..=deletable_count]);
            snapshots.files.retain(|file| !to_delete.contains(&file.zxid));
            out.disk.extend(to_delete.into_iter().map(DiskEffect::DeleteSnapshot));
            return Some(usable[0]);
        }
        // Delete a sixteenth of the snapshots per step, rounded up, so that even thousands need few steps.
        let delete_count = usable.len().saturating_sub(keep_count.max(1)).min(usable.len().div_ceil(16));
        let (oldest, effect_count_before) = (usable[delete_count].min(needed_zxid), out.disk.len());
        self.purge_before(oldest, &[], out);
        if may_delete_newer && out.disk.len() == effect_count_before {
            // Without a quorum, `needed_zxid` does not advance, and snapshots pile up between it and the newest
            // snapshot. Delete the oldest of those.
            let intermediate_zxid = usable
                .iter()
                .rev()
                .skip(1)
                .copied()
                .rfind(|zxid| *zxid > needed_zxid && mark("an uncommitted snapshot is purged"));
            self.snapshots.files.retain(|file| Some(file.zxid) != intermediate_zxid);
            out.disk.extend(intermediate_zxid.map(DiskEffect::DeleteSnapshot));
        }
        (out.disk.len() > effect_count_before).then_some(oldest)
    }

    /// Deletes the files before `oldest`. The snapshots in `kept_for_history` (oldest first) stay, with their journal.
    fn purge_before(&mut self, oldest: Zxid, kept_for_history: &[Zxid], out: &mut Effects) {
        let is_needed = |file: &SnapshotFile| {
            (file.zxid >= oldest || kept_for_history.contains(&file.zxid)) && file.is_intact != Some(false)
        };
        let superfluous = self.snapshots.files.iter().filter(|file| !is_needed(file));
        out.disk.extend(superfluous.map(|file| DiskEffect::DeleteSnapshot(file.zxid)));
        self.snapshots.files.retain(is_needed);
        self.journal.retire_before(kept_for_history.first().copied().unwrap_or(oldest), &mut out.disk);
    }

    /// Deletes the files that neither the history nor the newest `retain_count` intact snapshots need. Snapshots are
    /// deleted first, then journal segments. No leader will truncate the journal below `committed`.
    pub(crate) fn run_regular_purge_when_due(&mut self, committed: Zxid, now: Now, out: &mut Effects) {
        if !self.lineage.matches_disk() {
            return; // The files are the old lineage's. They are deleted when the new one is on disk.
        }
        self.snapshots.purge_if_history_must_go(now.mono);
        if self.snapshots.verifying.is_some() || self.snapshots.next_purge.is_none_or(|due| now.mono < due) {
            return;
        }
        match self.snapshots.oldest_needed(committed) {
            MustKeep::VerifyFirst(zxid) => self.snapshots.start_verification(zxid, out),
            MustKeep::All => self.snapshots.postpone_purge(),
            MustKeep::From(oldest) => {
                // Wait until the driver has chosen the older snapshots to keep for the history.
                let Some(kept_for_history) = self.snapshots.history_snapshots_before(oldest, now.mono) else { return };
                self.purge_before(oldest, &kept_for_history, out);
                self.snapshots.space.meter.request();
                self.snapshots.postpone_purge();
            }
        }
    }
}

/// Picks a sixteenth of the snapshots for deletion, so that the remaining gaps are smallest. Never picks two
/// neighbours.
fn pick_for_thinning(snapshots: &[Zxid]) -> Vec<Zxid> {
    let count = snapshots.len().div_ceil(16);
    // Deleting the middle of a triple leaves a gap between its ends. A step of 2 keeps the candidates apart.
    let mut triples = Vec::from_iter(snapshots.windows(3).step_by(count.min(2)));
    triples.sort_by_key(|it| it[2].0 - it[0].0);
    triples.iter().take(count).map(|it| it[1]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_keeps_both_ends_and_even_distances() {
        let mut remaining = Vec::from_iter((0..=1000).map(Zxid));
        while remaining.len() > THINNED_SNAPSHOT_COUNT + 1 {
            let to_delete = pick_for_thinning(&remaining);
            remaining.retain(|it| !to_delete.contains(it));
        }
        assert_eq!((remaining[0], remaining[THINNED_SNAPSHOT_COUNT]), (Zxid(0), Zxid(1000)));
        assert!(remaining.windows(2).all(|it| it[1].0 - it[0].0 < 500), "{remaining:?}");
    }

    #[test]
    fn by_bytes_a_snapshot_needs_the_count_and_a_journal_of_about_its_size() {
        for seed in 0..20 {
            let settings = SnapshotSettings {
                snap_count: 100,
                snap_bytes: Some(1 << 20),
                retain_count: 3,
                purge_interval_ms: None,
            };
            let mut snapshots = Snapshots::new(settings, SnapshotsOnDisk::default(), seed, Instant(0));
            let mut is_due = |waits_for_bytes, last_snapshot_bytes, records_since_snapshot, journal_bytes| {
                (snapshots.waits_for_bytes, snapshots.last_snapshot_bytes) = (waits_for_bytes, last_snapshot_bytes);
                snapshots.records_since_snapshot = records_since_snapshot;
                snapshots.is_due(journal_bytes)
            };
            assert!(is_due(false, 10_000, 100, 1), "by count");
            assert!(is_due(true, 0, 100, 1), "the first of a start");
            assert!(!is_due(true, 10_000, 1_000_000, 4_999));
            assert!(is_due(true, 10_000, 100, 10_000));
            assert!(!is_due(true, 10_000, 50, 100_000), "too few records");
            assert!(is_due(true, u64::MAX, 1, 1 << 20), "snapSizeLimitInKb");
        }
    }

    #[test]
    fn a_purge_keeps_a_snapshot_that_no_leader_can_truncate() {
        let oldest = |retain_count, on_disk: &[(i64, bool)], committed| {
            let settings = SnapshotSettings { snap_count: 10, snap_bytes: None, retain_count, purge_interval_ms: None };
            let mut snapshots = Snapshots::new(settings, SnapshotsOnDisk::default(), 1, Instant(0));
            let file =
                |(zxid, is_intact): &(i64, bool)| SnapshotFile { zxid: Zxid(*zxid), is_intact: Some(*is_intact) };
            snapshots.files = on_disk.iter().map(file).collect();
            match snapshots.oldest_needed(Zxid(committed)) {
                MustKeep::From(zxid) => Some(zxid.0),
                MustKeep::All | MustKeep::VerifyFirst(_) => None,
            }
        };
        let on_disk = [(1, true), (4, true), (7, true)];
        assert_eq!([7, 8].map(|committed| oldest(1, &on_disk, committed)), [Some(7), Some(7)]);
        assert_eq!([4, 6].map(|committed| oldest(1, &on_disk, committed)), [Some(4), Some(4)]);
        assert_eq!([3, 0].map(|committed| oldest(1, &on_disk, committed)), [Some(1), None]);
        assert_eq!([3, 9].map(|committed| oldest(2, &on_disk, committed)), [Some(1), Some(4)]);
        assert_eq!([9, 0].map(|committed| oldest(5, &on_disk, committed)), [Some(1), None]);
        assert_eq!(oldest(1, &[(1, true), (4, false), (7, true)], 5), Some(1), "a bad one leads nowhere");
    }
}

//! `Storage` holds the state of a replica's journal and snapshots. This file starts journal writes and handles their
//! results. `snapshots.rs`, `space/` and `lineage.rs` have the other methods.

use ringkeeper_state::journal::{BatchId, Durable, Journal};
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::room::RoomOrder;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Now, Zxid};

use super::sessions::Sessions;
use super::snapshots::Snapshots;
use super::telemetry::Telemetry;
use super::truncation::Rewinding;
use super::{Core, LineageState, Restore, Unreadable, Zxids};
use crate::replica::{Effects, Halt, Settings};

/// The files of a replica, and how they relate to its memory.
pub(crate) struct Storage {
    pub journal: Journal,
    pub snapshots: Snapshots,
    /// How the lineage in memory and the one on disk relate.
    pub lineage: LineageState,
    /// How often the state in memory was replaced. A backup in progress fails if this count changes.
    pub replacements: u64,
    /// The in-place truncation that is in progress. The journal starts no write meanwhile.
    pub(super) rewinding: Option<Rewinding>,
    /// The files that were unreadable at startup. Cleared once a leader's data has replaced them.
    pub(super) unreadable: Option<Unreadable>,
    /// A batch has become durable since startup. Never reset.
    pub has_durable_batch: bool,
    /// The disk has failed, so nothing is proposed or acknowledged any more. Never reset.
    pub failed: bool,
    /// The journal starts no batch until these writes are durable.
    pub pending_server_list_writes: usize,
}

/// Borrows the parts of [`Core`] that file operations need, such as the tree for writing a snapshot.
pub(crate) struct DiskHandler<'a> {
    pub(super) settings: &'a Settings,
    pub(super) zxids: &'a Zxids,
    pub(super) sessions: &'a Sessions,
    /// Mutable because the tree keeps the position of a snapshot that is being written.
    pub(super) tree: &'a mut Tree,
    pub(super) storage: &'a mut Storage,
    pub(super) telemetry: &'a mut Telemetry,
}

impl Core {
    #[inline(always)]
    pub(crate) fn disk(&mut self) -> DiskHandler<'_> {
        let Core { settings, zxids, sessions, tree, storage, telemetry, .. } = self;
        DiskHandler { settings, zxids, sessions, tree, storage, telemetry }
    }

    /// Tells how much of the journal the start has replayed.
    pub(crate) fn on_replayed(&mut self, records: u64, bytes: u64, needs_snapshot: bool) {
        self.storage.snapshots.on_replayed(records, bytes);
        self.storage.snapshots.is_requested = needs_snapshot;
    }

    pub(crate) fn abandon_damaged_journal(&mut self) {
        self.storage.journal.restart(Zxid::ZERO);
    }

    pub(crate) fn request_snapshot_if(&mut self, is_wanted: bool) {
        self.storage.snapshots.is_requested |= is_wanted;
    }

    pub(crate) fn rename_snapshot_when_durable(&mut self, out: &mut Effects) {
        self.storage.rename_snapshot_when_durable(out);
    }

    pub(crate) fn finish_replacement(&mut self, out: &mut Effects) -> Option<i64> {
        self.storage.finish_replacement(out)
    }

    pub(crate) fn purge_when_due(&mut self, now: Now, out: &mut Effects) {
        self.storage.run_regular_purge_when_due(self.zxids.committed, now, out);
    }

    /// Appends an empty batch to an idle journal. A start drops a corrupt last batch as a torn write. With an empty
    /// batch after it, corruption of the last real batch is reported as damage instead. Does nothing while the state is
    /// being reloaded from disk.
    pub(crate) fn seal_when_idle(&mut self, now: Now, out: &mut Effects) {
        if !self.storage.failed && !matches!(self.storage.lineage, LineageState::Reading) {
            self.storage.journal.seal_when_idle(now.mono, &mut out.disk);
        }
    }

    /// Keeps the state in memory, which still agrees with the disk.
    pub(crate) fn cancel_reload(&mut self) {
        self.storage.lineage = LineageState::Same;
    }

    /// The state in memory does not continue the files on disk.
    pub(crate) fn on_state_unwritten(&mut self) {
        self.storage.lineage = LineageState::Unwritten;
    }

    /// The journal starts no batch until [`Core::on_server_list_written`].
    pub(crate) fn begin_server_list_write(&mut self) {
        self.storage.pending_server_list_writes += 1;
    }

    pub(crate) fn on_server_list_written(&mut self) {
        self.storage.pending_server_list_writes -= 1;
    }

    /// Ends the shortage of space for small files, unless a list of servers is still being written.
    pub(crate) fn on_epoch_files_written(&mut self) {
        self.storage.snapshots.space.shortage.file &= self.storage.awaits_server_list_write();
    }

    #[inline]
    pub(crate) fn take_measurement_request(&mut self) -> Option<RoomOrder> {
        self.storage.snapshots.space.meter.take_request()
    }

    /// Makes purges free space for the restore of a backup of this length. That must happen beforehand, because no file
    /// can be purged while the backup is being written.
    pub(crate) fn request_space_for_restore(&mut self, bytes: u64, now: Now) {
        self.storage.snapshots.space.restore_request = Some((now.mono, bytes));
    }

    pub(crate) fn backup_bytes_max(&self) -> [u64; 2] {
        self.storage.backup_bytes_max(&self.sessions, &self.settings, &self.tree)
    }

    pub(crate) fn advance_restore(&mut self, stage: Restore) {
        self.restore = stage;
    }
}

impl Storage {
    pub(crate) fn new(journal: Journal, snapshots: Snapshots, unreadable: Option<Unreadable>) -> Storage {
        Storage {
            journal,
            snapshots,
            lineage: LineageState::Same,
            replacements: 0,
            rewinding: None,
            unreadable,
            has_durable_batch: false,
            failed: false,
            pending_server_list_writes: 0,
        }
    }

    pub(crate) fn awaits_server_list_write(&self) -> bool {
        self.pending_server_list_writes > 0
    }
}

impl DiskHandler<'_> {
    pub(crate) fn record_durable_batch(&mut self, batch: BatchId, now: Now) -> Durable {
        let durable = self.storage.journal.landed(batch);
        // An empty batch of the old lineage may still complete after memory has switched to a new lineage.
        assert!(
            durable.through() <= self.zxids.proposed || !self.storage.lineage.matches_disk(),
            "only proposals are ever written"
        );
        self.storage.has_durable_batch = true;
        self.telemetry.stages.on_durable(durable.through(), now.mono);
        self.telemetry.on_batch_durable(now, self.settings.slow_sync_ms);
        durable
    }

    /// Stops the server after a failed journal write or sync, because the file's contents are then unknown. A new file
    /// that fails for lack of space is retried instead (`space/`).
    pub(crate) fn on_disk_failed(&mut self, what: &str, out: &mut Effects) {
        let reason = format!(
            "a write to disk has failed: {what}. Nothing after {} was acknowledged and nothing before it is lost; \
             make the disk writable (free space, repair, remount) and start again",
            self.zxids.committed
        );
        self.halt_for_disk(reason, out);
    }

    /// Stops the server, and lets it write nothing more. `reason` is the message for the operator.
    pub(crate) fn halt_for_disk(&mut self, reason: String, out: &mut Effects) {
        self.storage.failed = true;
        self.telemetry.metrics.count(Counter::UnrecoverableErrorCount);
        out.halt.get_or_insert(Halt(reason));
    }

    /// Starts writing the journal's next batch, unless the disk has failed, other files must be written first, or the
    /// state is being reloaded.
    pub(crate) fn write_next_batch(&mut self, now: Now, out: &mut Effects) {
        if !self.storage.failed
            && self.storage.pending_server_list_writes == 0
            && !matches!(self.storage.lineage, LineageState::Reading)
        {
            let effect_count_before = out.disk.len();
            self.storage.journal.next_batch(&mut out.disk);
            self.telemetry.on_disk_effects(&out.disk[effect_count_before..], now);
        }
    }
}

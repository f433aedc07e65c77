//! Replaces a server's data atomically after TRUNC, SNAP or damage (ZK: Learner.syncWithLeader).
//!
//! On disk, a lineage is a snapshot and the journal after it. [`LineageState`] tracks how a new lineage replaces the
//! old lineage there:
//!
//! ```text
//!   Same --read again--> Reading --another state--> Unwritten ---write---> Writing --named--> Named --first batch--> Same
//!     ^                     | ^                      |     ^                  |
//!     +---the disk's state--+ +------read again------+     +-----given up-----+
//! ```
//!
//! - *Unwritten*: the new state exists only in memory, and nothing is logged.
//! - *Writing*: a snapshot of the new state is being written. It records the new journal's first segment as the floor,
//!   so that older segments are ignored. The new journal queues records, but writes nothing yet.
//! - *Named*: the snapshot has been renamed to its final name. A restart finds the old lineage before the rename, and
//!   the new lineage after it, never a mixture. The old files are deleted, in any order, once the new journal's first
//!   batch is durable. That batch may be empty.
//!
//! The server acknowledges, votes, starts regular snapshots and purges only in *Same*. `grid.rs` lists all transitions.

use crate::replica::{Effects, ReadEffect, Reload};
use ringkeeper_state::journal::{DiskEffect, JournalProgress, Reach, SegmentId, Succession};
use ringkeeper_state::mail::{self, ToShard};
use ringkeeper_wire::base::{Epoch, Now, ShardId, Zxid};
use ringkeeper_wire::marks::mark;

use super::Core;
use super::storage::{DiskHandler, Storage};
use crate::replica::recovery::{ReloadOrder, State};

/// How the lineage in memory and the one on disk relate.
#[derive(Default, Debug)]
pub(crate) enum LineageState {
    /// Disk and memory agree, except for the records in the journal's queue.
    #[default]
    Same,
    /// The driver is reloading the state from disk ([`ReadEffect::Reload`]), or rewinding the journal
    /// (`truncation.rs`). The journal begins no write meanwhile.
    Reading,
    // The module's comment describes these three states.
    Unwritten,
    Writing(Replaced),
    Named(Replaced),
}

/// The files of the old lineage, and where the new lineage starts.
#[derive(Debug)]
pub(crate) struct Replaced {
    /// The zxid at which the new lineage begins.
    new_zxid: Zxid,
    /// The currentEpoch that is stored in the new lineage's first snapshot.
    epoch: Epoch,
    /// The old snapshots, to be deleted when the replacement is complete.
    snapshots: Vec<Zxid>,
    /// The old segments. Empty until the state is `Named`.
    segments: Vec<SegmentId>,
}

/// Files of a lineage that could not be read. They are never deleted, only set aside once there is a new lineage.
pub(crate) struct Unreadable {
    pub segments: Vec<SegmentId>,
    pub snapshots: Vec<Zxid>,
    /// How far the journal had been written. The progress files keep this value until there is a new lineage, so that
    /// the next start detects the same damage.
    pub progress_at_startup: JournalProgress,
}

impl LineageState {
    pub(crate) fn matches_disk(&self) -> bool {
        matches!(self, LineageState::Same)
    }

    /// Whether another lineage is on its way to disk.
    pub(crate) fn is_replacing_disk(&self) -> bool {
        matches!(self, LineageState::Writing(_) | LineageState::Named(_))
    }
}

impl Storage {
    /// Keeps a copy of the old files. Call right before [`DiskHandler::replace_on_disk`] if the new lineage lacks data
    /// that is on disk.
    pub(crate) fn set_old_files_aside(&self, out: &mut Effects) {
        if !self.is_damaged() {
            out.disk.push(DiskEffect::SetAsideHistory { below: self.journal.next_floor() });
        }
    }

    /// Identifies the lineage on disk: its journal, its first segment and its last durable zxid.
    pub(super) fn durable_range(&self) -> Reach {
        Reach { journal: self.journal.id(), floor: self.journal.floor(), through: self.journal.last_durable() }
    }

    pub(super) fn on_snapshot_renamed(&mut self, zxid: Zxid) {
        self.lineage = match std::mem::take(&mut self.lineage) {
            LineageState::Writing(mut replaced) => {
                assert_eq!(replaced.new_zxid, zxid, "the only snapshot under way while a lineage is replaced");
                replaced.segments = self.journal.publish();
                replaced.snapshots.retain(|old| *old != zxid); // The new snapshot has overwritten it.
                LineageState::Named(replaced)
            }
            other => other,
        };
    }

    /// Schedules the deletion of an old-lineage snapshot that was completed after the replacement started. Returns
    /// false if no lineage is being replaced.
    pub(super) fn delete_after_replacement(&mut self, zxid: Zxid) -> bool {
        let (LineageState::Writing(replaced) | LineageState::Named(replaced)) = &mut self.lineage else { return false };
        replaced.snapshots.push(zxid);
        true
    }

    /// Call when a batch has become durable. The first batch of a new lineage completes the replacement. In that case,
    /// deletes the old files and returns the new currentEpoch.
    pub(crate) fn finish_replacement(&mut self, out: &mut Effects) -> Option<i64> {
        let replaced = match std::mem::take(&mut self.lineage) {
            LineageState::Named(replaced) => replaced,
            other => {
                self.lineage = other;
                return None;
            }
        };
        tracing::info!(zxid = %replaced.new_zxid, "this server's data was replaced");
        out.disk.extend(replaced.snapshots.into_iter().map(DiskEffect::DeleteSnapshot));
        for segment in replaced.segments {
            out.disk.extend(self.journal.recycle(segment).map(DiskEffect::DeleteSegment));
        }
        if let Some(unreadable) = self.unreadable.take() {
            out.disk.extend(unreadable.snapshots.into_iter().map(DiskEffect::SetAsideSnapshot));
            out.disk.extend(unreadable.segments.into_iter().map(DiskEffect::SetAsideSegment));
        }
        Some(replaced.epoch.0)
    }

    /// The journal's durable position, which the driver stores so that the next start can detect lost writes. The
    /// result lacks the epochs. `None` if there is no new position.
    pub(crate) fn journal_progress(&self) -> Option<JournalProgress> {
        if let Some(unreadable) = &self.unreadable {
            return Some(unreadable.progress_at_startup);
        }
        let (segment, through) = self.journal.landed_in()?;
        // Lower the progress before the journal is truncated. Otherwise a restart would take the truncation for damage.
        let through = self.rewinding.filter(|_| mark("the note is lowered first")).map_or(through, |it| it.to);
        Some(JournalProgress { segment, through: Some(through), ..JournalProgress::default() })
    }

    /// Whether the data was unreadable at startup, and has not been replaced yet.
    pub(crate) fn is_damaged(&self) -> bool {
        self.unreadable.is_some()
    }
}

impl Core {
    /// Asks the driver for a state that is on disk.
    pub(crate) fn request_reload(&mut self, what: Reload, out: &mut Effects) {
        assert!(
            matches!(self.storage.lineage, LineageState::Same | LineageState::Unwritten),
            "the disk is read again while it is {:?}",
            self.storage.lineage
        );
        self.storage.lineage = LineageState::Reading;
        let last = (!self.storage.is_damaged()).then(|| self.storage.journal.last_durable());
        out.reads.push(ReadEffect::Reload(Box::new(ReloadOrder { what, last, settings: self.settings.clone() })));
    }

    /// Reloads the state from disk if an aborted synchronization has left part of a new lineage in memory.
    pub(crate) fn reload_if_disk_differs(&mut self, out: &mut Effects) {
        if matches!(self.storage.lineage, LineageState::Unwritten) {
            self.request_reload(Reload::All, out);
        }
    }

    /// Replaces the state in memory with one that was read from the disk.
    pub(crate) fn restore(&mut self, state: State, out: &mut Effects) {
        assert!(
            !self.storage.lineage.is_replacing_disk() && self.storage.journal.is_idle(),
            "a state is restored while records are on their way"
        );
        self.adopt_state(state, out);
        self.storage.lineage = LineageState::Same;
    }

    /// Replaces the state in memory with one that the disk does not have. Entries that waited for a commit are dropped.
    /// The caller must give the shards the new tree.
    pub(crate) fn replace(&mut self, state: State, out: &mut Effects) {
        assert!(!self.storage.lineage.is_replacing_disk(), "a lineage is replaced while another is on its way");
        self.adopt_state(state, out);
        self.storage.lineage = LineageState::Unwritten;
    }

    fn adopt_state(&mut self, state: State, out: &mut Effects) {
        self.cancel_work_on_old_state(out);
        self.sessions.adopt(&state, self.settings.tick_ms);
        self.zxids.proposed = state.zxid;
        self.zxids.committed = state.zxid;
        self.release_queue.clear();
        self.tree = state.tree;
    }

    pub(super) fn cancel_work_on_old_state(&mut self, out: &mut Effects) {
        self.disk().cancel_snapshot(out);
        self.storage.replacements += 1;
        self.storage.snapshots.space.restore_request = None;
        self.telemetry.forget_digests();
    }

    /// Gives every shard a copy of the tree as it is now.
    pub(crate) fn reset_shards(&mut self, out: &mut Effects) {
        for shard in 0..self.settings.shard_count {
            let past = mail::Past { tree: self.tree.replicate(), zxid: self.zxids.proposed };
            out.mail.push((ShardId(shard), ToShard::Reset(Box::new(past))));
        }
        // The copy covers everything up to this zxid, including the start of an epoch.
        self.zxids.released = self.zxids.proposed;
    }
}

impl DiskHandler<'_> {
    /// Writes the lineage in memory to disk. `epoch` is the newest epoch whose initial transactions the lineage
    /// contains. Entries that wait for a commit stay queued.
    ///
    /// # Panics
    /// If the state is not `Unwritten`, or a journal write is in flight.
    pub(crate) fn replace_on_disk(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        self.replace_preserving(None, epoch, now, out);
    }

    /// `earlier`: the range of the old files that stays readable for `ringkeeper history`.
    fn replace_preserving(&mut self, earlier: Option<Reach>, epoch: i64, now: Now, out: &mut Effects) {
        assert!(
            matches!(self.storage.lineage, LineageState::Unwritten),
            "a lineage is published that is {:?}",
            self.storage.lineage
        );
        self.cancel_snapshot(out);
        let (new_zxid, epoch) = (self.zxids.proposed, Epoch(epoch));
        out.disk.push(DiskEffect::Preserve(Succession { floor: self.storage.journal.next_floor(), earlier }));
        if let Some(unreadable) = &mut self.storage.unreadable {
            if mark("damaged files are kept before they are replaced") {
                out.disk.push(DiskEffect::LinkDamaged { below: self.storage.journal.next_floor() });
            }
            // Set aside an unreadable snapshot with the same zxid, which the new snapshot would overwrite.
            out.disk
                .extend(unreadable.snapshots.extract_if(.., |old| *old == new_zxid).map(DiskEffect::SetAsideSnapshot));
        }
        self.storage.journal.restart(new_zxid);
        let snapshots = self.storage.snapshots.take_file_list();
        self.storage.lineage = LineageState::Writing(Replaced { new_zxid, epoch, snapshots, segments: Vec::new() });
        self.start_snapshot(epoch, now, out);
        self.write_next_batch(now, out);
    }

    /// Like [`DiskHandler::replace_on_disk`], for a lineage that contains all committed transactions of the old
    /// lineage, or those up to `end`. The old files stay readable for `ringkeeper history`.
    pub(crate) fn replace_on_disk_keeping_history(
        &mut self,
        end: Option<Zxid>,
        epoch: i64,
        now: Now,
        out: &mut Effects,
    ) {
        let mut earlier = self.storage.durable_range();
        earlier.through = end.map_or(earlier.through, |end| end.min(earlier.through));
        // The old journal may end with transactions that have just been truncated. The history must not show them.
        if earlier.through > self.zxids.proposed && mark("the kept past ends at the truncation") {
            earlier.through = self.zxids.proposed;
        }
        // Keep the old files only if they are readable and disk space is plentiful.
        let keeps =
            !self.storage.is_damaged() && self.storage.snapshots.space.is_ample() && mark("the committed past is kept");
        self.replace_preserving(keeps.then_some(earlier), epoch, now, out);
        self.storage.snapshots.space.may_have_pre_sync_files |= keeps;
    }

    /// Called when the leader whose lineage is being written has gone. Before the new snapshot is renamed, the disk
    /// keeps the old lineage, and memory has to be read again. After the rename the new lineage counts, and the server
    /// waits until it is complete.
    pub(crate) fn cancel_replacement(&mut self, out: &mut Effects) {
        if self.storage.snapshots.is_renaming() {
            // The rename has been requested, and cannot be cancelled.
            return;
        }
        self.storage.lineage = match std::mem::take(&mut self.storage.lineage) {
            LineageState::Writing(replaced) => {
                self.cancel_snapshot(out);
                if mark("a cancelled replacement leaves no copy") {
                    out.disk.push(DiskEffect::CancelReplacement);
                }
                self.storage.journal.go_back();
                self.storage.snapshots.add_files(replaced.snapshots);
                LineageState::Unwritten
            }
            other => other,
        };
    }
}

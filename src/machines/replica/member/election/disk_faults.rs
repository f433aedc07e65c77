//! Handles a member's stalled or full disk. This file has two jobs:
//!
//! - It makes the member give up its role, so that the other members can continue.
//! - It decides what a purge may delete to free space, and when space is reserved for a snapshot.

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

use super::data::DataState;
use crate::replica::EnsembleSettings;
use crate::replica::core::{Core, SpacePolicy, SpaceWait};
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::{Role, RoleExit};
use ringkeeper_state::room::RoomNews;

pub(crate) const DISK_FULL: &str = "the server's disk is full";

const JOURNAL_PURGED: &str =
    "this server is short of disk space, and has purged the journal that the learner was reading";

impl Member {
    /// Updates the disk's timers, and makes a leader resign if its stalled disk holds up the ensemble.
    pub(in super::super) fn check_disk_stalls(&mut self, cx: &mut Context<'_>) {
        let elapsed_ms = self.stalls.tick(&self.data.epochs, self.state_name(), cx);
        self.learner_sync.tick(elapsed_ms);
        // Followers can commit without the leader's disk. That disk is needed only to start an epoch, to synchronize
        // learners from the journal, and for some reconfigurations.
        let Role::Leading(leader) = &self.role else { return };
        if !leader.is_established() && self.stalls.is_too_slow_to_lead(leader, self.ensemble.voting.election()) {
            return self
                .leave_role(RoleExit::holding_clients("this server's disk is too slow to write the new epoch"), cx);
        }
        // A pending reconfiguration has no quorum without this leader's own disk. Another leader could commit it.
        if self.stalls.is_stalled() && leader.holds_up_next_view() && mark("a stalled leader holds up a new list") {
            return self
                .leave_role(RoleExit::dropping_clients("this server's disk has stalled during a reconfiguration"), cx);
        }
        if leader.lacks_promoted_observers() && mark("a lagging follower holds up a new list") {
            return self.leave_role(RoleExit::dropping_clients("a follower has stalled during a reconfiguration"), cx);
        }
        // If the journal cannot be read in time for a learner, send it a snapshot from memory.
        let cannot_wait_for_reads = !leader.is_established() || self.stalls.is_stalled();
        if cannot_wait_for_reads && let Some(mut handler) = self.sync_handler() {
            for link in handler.learner_sync.stop_slow_reads() {
                handler.cancel_journal_read(link, "this server's disk does not answer", cx);
            }
        }
    }

    /// Handles a measurement of the free space, or a write that failed for lack of space.
    pub(in super::super) fn on_space_event(&mut self, news: RoomNews, cx: &mut Context<'_>) {
        cx.core.disk().on_room(news, cx.now);
        cx.core.disk().cancel_replacement_without_segment(news, cx.now, cx.out);
        if cx.core.storage().has_replacement_failed() {
            // The snapshot that was to replace this server's data did not fit. The old data on disk is still valid, and
            // the new data is fetched again when there is space for it.
            self.leave_role(RoleExit::dropping_clients(DISK_FULL), cx);
            cx.core.disk().cancel_replacement(cx.out);
        }
        self.manage_space(cx);
    }

    /// Tells the core what it may delete to free space (`core/space/`), and gives up the role if no space can be freed.
    pub(in super::super) fn manage_space(&mut self, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        if self.data.epochs.are_written() {
            core.on_epoch_files_written();
        }
        let settings = &self.ensemble.settings;
        let is_sync_unfinished = self.data.has_votable_data() && self.data.is_log_ahead_of_epoch(settings, core);
        let committed = purgeable_through(self.role.is_in_epoch(), self.ensemble.commits.through(), core);
        let policy = space_policy(&self.data, committed, self.learner_sync.reads_journal(), settings, core);
        core.disk().manage_space(policy, cx.now, cx.out);
        if let Some(mut handler) = self.sync_handler() {
            for link in handler.learner_sync.links_with_purged_journal(cx.core) {
                handler.cancel_journal_read(link, JOURNAL_PURGED, cx);
            }
        }
        if cx.core.space().wait() < SpaceWait::Stuck {
            return;
        }
        self.leave_role(RoleExit::dropping_clients(DISK_FULL), cx);
        if matches!(self.role, Role::AwaitingDisk) {
            // The disk is full, and records are still queued for the journal. None was acknowledged, so they may be
            // dropped. That is done in two cases:
            // - They delay a snapshot that would allow old files to be purged.
            // - They belong to an unfinished synchronization, and would use the reserved space.
            let has_dropped_records = cx.core.disk().drop_blocking_records(is_sync_unfinished, cx.out);
            if has_dropped_records && is_sync_unfinished {
                // The same transactions would not fit in the next synchronization either. So ask the leader for a
                // snapshot, which may need less space.
                self.ensemble.connector.ask_for_snapshot();
            }
        }
    }
}

/// Decides how the core may free space. `is_journal_read` means that a learner is being synchronized from the journal.
///
/// During this member's own synchronization, its log is *ahead of its epoch*: it has transactions of a later epoch than
/// currentEpoch. If the synchronization fails, the member removes them by writing a snapshot of its earlier state. So
/// disk space is reserved for that snapshot.
fn space_policy(
    data: &DataState,
    committed: Zxid,
    is_journal_read: bool,
    settings: &EnsembleSettings,
    core: &Core,
) -> SpacePolicy {
    // Keep the journal that a learner is reading, unless space is short.
    let may_purge =
        if is_journal_read { core.space().is_short() && mark("no learner keeps a full disk's journal") } else { true };
    let is_log_ahead = data.is_log_ahead_of_epoch(settings, core);
    if data.has_votable_data() {
        return SpacePolicy {
            committed: may_purge.then_some(committed),
            may_snapshot: settings.writes_journal() && !is_log_ahead,
            reserves_snapshot_space: is_log_ahead,
        };
    }
    // This member started with an empty or damaged disk, and is getting its data from a leader. Nothing may be purged
    // (`committed: None`). Proposals keep arriving while currentEpoch is written, so reserve space for the snapshot
    // that follows that write.
    let awaits_epoch_file = !data.epochs.are_written();
    SpacePolicy {
        committed: None,
        may_snapshot: false,
        reserves_snapshot_space: is_log_ahead && awaits_epoch_file && mark("a newcomer keeps the reserve"),
    }
}

/// The zxid up to which a purge may treat the journal as committed. `known` is the last commit that this member has seen.
fn purgeable_through(is_in_epoch: bool, known: Zxid, core: &Core) -> Zxid {
    if is_in_epoch {
        core.committed()
    } else if core.space().is_out_of_space() && mark("a full member without a leader keeps one snapshot") {
        // The member cannot join a leader until it has freed space. So treat the whole log as committed, which lets the
        // purge keep only the newest snapshot. If a leader later asks to truncate below that snapshot, the member
        // fetches the leader's snapshot instead.
        core.proposed()
    } else {
        // After a restart, `committed` is simply the end of the log, which the next leader may truncate. Keep the
        // second newest snapshot, so that an earlier state can still be rebuilt, unless a later commit is known.
        let second_newest = core.snapshots().second_newest_usable();
        let is_known_later = known > second_newest && mark("a known commit outlasts its leader");
        core.committed().min(if is_known_later { known } else { second_newest })
    }
}

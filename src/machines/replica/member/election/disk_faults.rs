//! A member whose disk is stalled or full leaves its role to the others.
//!
//! During a synchronization the log is *ahead of its epoch*: it ends in an epoch that is not yet current here. That end
//! may have to be truncated again, which takes a snapshot. So the disk must keep room for one.

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

use super::data::DataState;
use super::stalls::pause_after_slow_term_ms;
use crate::replica::EnsembleSettings;
use crate::replica::core::{Core, SpacePolicy};
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::{Departure, Role};
use crate::replica::room::RoomNews;

pub const DISK_FULL: &str = "the server's disk is full";

const JOURNAL_PURGED: &str =
    "this server is short of disk space, and has purged the journal that the learner was reading";

impl Member {
    pub(in super::super) fn tick_stalls(&mut self, cx: &mut Context<'_>) {
        let elapsed_ms = self.stalls.tick(&self.data.epochs, self.state_name(), cx);
        self.learner_sync.tick(elapsed_ms);
        // Followers commit without their leader's disk. But they cannot begin an epoch without it, nor catch up from
        // it, and a new list of servers may need it.
        let Role::Leading(leader) = &self.role else { return };
        if !leader.is_established() && self.stalls.is_too_slow_to_lead(leader, &self.ensemble.settings) {
            self.stalls.on_term_given_up();
            let pause_ms = pause_after_slow_term_ms(&self.ensemble.settings);
            self.ensemble.voting.pause_until(cx.now.mono.plus_ms(pause_ms));
            return self.leave_role(Departure::holding_clients("this server's disk does not take the new epoch"), cx);
        }
        if self.stalls.is_stalled() && leader.holds_up_next_view() && mark("a stalled leader holds up a new list") {
            return self.leave_role(
                Departure::dropping_clients("this server's disk does not take the new list of servers"),
                cx,
            );
        }
        // A learner whose stretch is not read in time gets a snapshot, which comes from memory.
        let cannot_wait_for_reads = !leader.is_established() || self.stalls.is_stalled();
        if cannot_wait_for_reads && let Some(mut handler) = self.sync_handler() {
            for link in handler.learner_sync.stop_slow_reads() {
                handler.give_up_stretch(link, "this server's disk does not answer", cx);
            }
        }
    }

    pub(in super::super) fn on_space_news(&mut self, news: RoomNews, cx: &mut Context<'_>) {
        cx.core.disk().on_room(news, cx.now);
        cx.core.disk().on_room_for_lineage(news, cx.now, cx.out);
        if cx.core.storage.has_publishing_failed() {
            // The old lineage still counts. The new one is fetched again when there is room for it.
            self.leave_role(Departure::dropping_clients(DISK_FULL), cx);
            cx.core.disk().give_up_publishing(cx.out);
        }
        self.manage_space(cx);
    }

    /// Tells the core what it may delete to make room (`core/space.rs`), and gives the role up if the disk is full.
    pub(in super::super) fn manage_space(&mut self, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        if self.data.epochs.are_written() && !core.storage.awaits_files() {
            core.storage.snapshots.space.lack.file = false; // No epoch file or list of servers waits for room.
        }
        let settings = &self.ensemble.settings;
        let is_sync_unfinished = self.data.has_votable_data() && self.data.is_log_ahead_of_epoch(settings, core);
        let policy = space_policy(&self.data, &self.role, self.learner_sync.reads_journal(), settings, core);
        core.disk().manage_space(policy, cx.now, cx.out);
        if let Some(mut handler) = self.sync_handler() {
            for link in handler.learner_sync.purged_stretches(cx.core) {
                handler.give_up_stretch(link, JOURNAL_PURGED, cx);
            }
        }
        if !cx.core.storage.snapshots.space.is_full() {
            return;
        }
        self.leave_role(Departure::dropping_clients(DISK_FULL), cx);
        if matches!(self.role, Role::Resting) {
            // Unwritten records, none of them acknowledged, may block the snapshot that would make room. They are
            // dropped then. So is the rest of an unfinished synchronization, if only the reserved room could hold it.
            let has_dropped_records = cx.core.disk().drop_blocking_records(is_sync_unfinished, cx.out);
            if has_dropped_records && is_sync_unfinished {
                // The same transactions would not fit the next time either. The leader's snapshot may.
                self.ensemble.dialler.ask_for_snapshot();
            }
        }
    }
}

/// What the core may do to make room. `is_journal_read`: a learner is being sent a stretch.
fn space_policy(
    data: &DataState,
    role: &Role,
    is_journal_read: bool,
    settings: &EnsembleSettings,
    core: &Core,
) -> SpacePolicy {
    let committed = purgeable_through(role.is_in_epoch(), core);
    let may_purge = if is_journal_read {
        core.storage.snapshots.space.is_short() && mark("no learner keeps a full disk's journal")
    } else {
        true
    };
    let is_log_ahead = data.is_log_ahead_of_epoch(settings, core);
    if data.has_votable_data() {
        return SpacePolicy {
            committed: may_purge.then_some(committed),
            may_snapshot: settings.logs() && !is_log_ahead,
            reserves_snapshot_room: is_log_ahead,
        };
    }
    // The disk was empty or damaged, so nothing is purged (`committed: None`). While the epoch file is written,
    // proposals keep coming, and must not take the room of the next snapshot.
    let awaits_epoch_file = !data.epochs.are_written();
    SpacePolicy {
        committed: None,
        may_snapshot: false,
        reserves_snapshot_room: is_log_ahead && awaits_epoch_file && mark("a newcomer keeps the reserve"),
    }
}

/// The zxid that the purge may take for committed.
fn purgeable_through(is_in_epoch: bool, core: &Core) -> Zxid {
    if is_in_epoch {
        core.zxids.committed
    } else if core.storage.snapshots.space.is_full() && mark("a full member without a leader keeps one snapshot") {
        // No epoch can be reached without room. If a truncation then fails, the leader sends a snapshot.
        core.zxids.proposed
    } else {
        // After a start the whole log counts as committed, though its end may not be. So an older snapshot stays.
        core.zxids.committed.min(core.storage.snapshots.newest_but_one())
    }
}

//! A member whose disk is stalled or full leaves its role to the others.

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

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
        if !leader.is_established()
            && let Some(pause_ms) = self.stalls.give_up_term(leader, &self.ensemble.settings)
        {
            self.ensemble.voting.pause_until(cx.now.mono.plus_ms(pause_ms));
            return self.leave_role(Departure::holding_clients("this server's disk does not take the new epoch"), cx);
        }
        if self.stalls.is_stalled() && leader.holds_up_next_view() && mark("a stalled leader holds up a new list") {
            return self.leave_role(
                Departure::dropping_clients("this server's disk does not take the new list of servers"),
                cx,
            );
        }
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
        if cx.core.storage.has_lost_its_snapshot() {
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
        // A member that may not vote with its files deletes none.
        let has_lineage = self.data.has_lineage();
        let committed = purgeable_through(self.role.is_in_epoch(), core);
        let is_log_ahead = self.data.is_log_ahead_of_epoch(&self.ensemble.settings, core);
        let is_sync_unfinished = has_lineage && is_log_ahead;
        // Proposals do not wait for the epoch file, and would take the room of this member's next snapshot.
        let is_getting_first_lineage = !has_lineage && !self.data.epochs.are_written() && is_log_ahead;
        let may_purge = !self.learner_sync.reads_journal()
            || core.storage.snapshots.space.is_short() && mark("no learner keeps a full disk's journal");
        let policy = SpacePolicy {
            committed: (has_lineage && may_purge).then_some(committed),
            may_snapshot: has_lineage && self.ensemble.settings.logs() && !is_sync_unfinished,
            is_unadopted: is_sync_unfinished || is_getting_first_lineage && mark("a newcomer keeps the reserve"),
        };
        core.disk().manage_space(policy, cx.now, cx.out);
        if let Some(mut handler) = self.sync_handler() {
            for link in handler.learner_sync.purged_stretches(cx.core) {
                handler.give_up_stretch(link, JOURNAL_PURGED, cx);
            }
        }
        if cx.core.storage.snapshots.space.is_full() {
            self.leave_role(Departure::dropping_clients(DISK_FULL), cx);
            if matches!(self.role, Role::Resting)
                && cx.core.disk().fall_back_to_disk(is_sync_unfinished, cx.out)
                && is_sync_unfinished
            {
                // The same transactions would not fit the next time either. The leader's snapshot may.
                self.ensemble.dialler.ask_for_snapshot();
            }
        }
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

//! A member whose disk is short of room (`core/space.rs`): what it may delete, and when it leaves its clients to the others.

use super::{Member, Role, Turn};
use crate::replica::core::Leeway;
use crate::replica::room::RoomNews;

pub const FULL: &str = "the server's disk is full";

impl Member {
    pub fn take_room_news(&mut self, news: RoomNews, turn: &mut Turn<'_>) {
        turn.core.on_room(news, turn.now);
        if turn.core.has_lost_its_snapshot() {
            // The old history still counts. The new one is fetched again when there is room for it.
            self.leave_role(FULL, turn);
            turn.core.give_up_publishing(turn.out);
        }
        self.tend_space(turn);
    }

    pub fn tend_space(&mut self, turn: &mut Turn<'_>) {
        let core = &mut *turn.core;
        core.snapshots.space.lack.file &= !self.epochs.are_written() || core.files_first > 0;
        // Whoever may not vote with its files deletes none.
        let has_history = self.may_vote && !self.is_newcomer;
        // After a start the whole log counts as committed, though its end may not be. So the last snapshot but one stays outside
        // an epoch, unless no epoch can be reached without its room. A cut that then fails is healed by the leader's snapshot.
        let committed = match self.is_in_epoch() || core.snapshots.space.is_full() {
            true => core.last_committed,
            false => core.last_committed.min(core.snapshots.newest_but_one()),
        };
        let is_unadopted = has_history && self.is_unadopted(core);
        let leeway = Leeway {
            committed: (has_history && self.stretches.is_empty()).then_some(committed),
            may_snapshot: has_history && self.settings.logs() && !is_unadopted,
            is_unadopted,
        };
        core.tend_space(leeway, turn.now, turn.out);
        if core.snapshots.space.is_full() {
            self.leave_role(FULL, turn);
            if matches!(self.role, Role::Resting) && turn.core.fall_back_to_disk(is_unadopted, turn.out) {
                // The same transactions would not fit the next time either. The leader's snapshot may.
                self.cannot_cut |= is_unadopted;
            }
        }
    }
}

//! Whether this member's own disk moves. One that stands still must not hold up the others, nor be counted on by an operator.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{Instant, LinkId};

use super::dialling::TRIES_MAX;
use super::{Member, Role, Turn};

/// A disk that has not answered for so long stands still.
const STALL_MS: u64 = 1_000;

/// A longer time between two ticks was a pause of this server: the disk's answer may be waiting.
const STEP_MAX_MS: u64 = 150;

/// A server that has given up for its disk lets the others elect first: for so long after they have stopped dialling it.
const STAND_BACK_MS: u64 = 500;

const WARN_EVERY_MS: u64 = 5_000;

/// For how long each kind of work has waited for an answer, in milliseconds.
#[derive(Default)]
pub struct Stalls {
    pub journal_ms: u64,
    /// Epochs and lists of servers.
    pub files_ms: u64,
    /// The journal is read for a learner; `None` while nothing is asked.
    pub reading_ms: Option<u64>,
    /// Learners for whom nothing has been read yet.
    pub unread: BTreeSet<LinkId>,
    /// Learners get snapshots, which need no disk, until the next epoch has begun.
    pub avoids_reading: bool,
    /// Terms given up for the disk since the last epoch. Each doubles the patience: all disks may be that slow.
    pub terms: u32,
    last: Instant,
}

impl Stalls {
    fn longest_ms(&self) -> u64 {
        self.journal_ms.max(self.files_ms)
    }

    pub fn stands_still(&self) -> bool {
        self.longest_ms() > STALL_MS
    }
}

impl Member {
    pub fn tick_stalls(&mut self, turn: &mut Turn<'_>) {
        let (stalls, core) = (&mut self.stalls, &turn.core);
        let step_ms = turn.now.mono.millis_since(std::mem::replace(&mut stalls.last, turn.now.mono)).min(STEP_MAX_MS);
        let before_ms = stalls.longest_ms();
        let writes_files = !self.epochs.are_written() || core.files_first > 0;
        stalls.journal_ms =
            if core.journal.is_writing() && core.past.is_same() { stalls.journal_ms + step_ms } else { 0 };
        stalls.files_ms = if writes_files { stalls.files_ms + step_ms } else { 0 };
        stalls.reading_ms = stalls.reading_ms.filter(|_| !self.stretches.is_empty()).map(|ms| ms + step_ms);
        stalls.unread.retain(|link| self.stretches.contains(link));
        if stalls.longest_ms() / WARN_EVERY_MS > before_ms / WARN_EVERY_MS && !core.snapshots.space.is_blocked() {
            let disk = if stalls.files_ms > STALL_MS { "dataDir" } else { "dataLogDir" };
            let (waited_ms, state) = (stalls.longest_ms(), self.state_name());
            tracing::warn!(
                code = "RK3111",
                disk,
                waited_ms,
                state,
                "the disk does not answer: nobody can count on this server"
            );
        }
        self.spare_the_others(turn);
    }

    /// Followers commit without their leader's disk. But they cannot begin an epoch without it, nor catch up from it, and a
    /// new list of servers may need it.
    fn spare_the_others(&mut self, turn: &mut Turn<'_>) {
        let Role::Leading(leader) = &mut self.role else { return };
        let (stalls, me) = (&mut self.stalls, self.settings.me);
        let is_needed = !self.settings.view.has_quorum_of(|id| id != me);
        // It has to know before `initLimit` ends the term, or the others would elect it again and again.
        let patience_ms = STALL_MS.min(self.settings.init_ms() * 2 / 3) << stalls.terms.min(16);
        if !leader.is_established() && !is_needed && stalls.files_ms > patience_ms {
            stalls.terms += 1;
            let dialled_ms = u64::from(TRIES_MAX) * self.settings.timeouts.leader_connect_delay_ms;
            self.rests_until = turn.now.mono.plus_ms(dialled_ms.min(self.settings.dial_ms()) + STAND_BACK_MS);
            return self.leave_role("this server's disk does not take the new epoch", turn);
        }
        if stalls.stands_still() && leader.holds_up_next_view() {
            return self.leave_role("this server's disk does not take the new list of servers", turn);
        }
        let is_urgent = !leader.is_established() || stalls.stands_still();
        if is_urgent && stalls.reading_ms.is_some_and(|ms| ms > STALL_MS) {
            stalls.avoids_reading = true;
            let links: Vec<LinkId> = self.stretches.iter().copied().collect();
            links.into_iter().for_each(|link| self.give_up_stretch(link, turn));
        }
    }
}

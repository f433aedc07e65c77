//! Whether this member's own disk answers. A stalled one must not hold up the others, nor be counted on by an operator.

use ringkeeper_wire::base::Instant;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::timers::OWN_PAUSE_MS;

use super::epochs::EpochFiles;
use crate::replica::EnsembleSettings;
use crate::replica::member::events::Context;
use crate::replica::member::learner::dialling::TRIES_MAX;

/// A disk that has not answered for so long is stalled.
pub const STALL_MS: u64 = 1_000;

/// A server that has given up for its disk lets the others elect first: for so long after they have stopped dialling
/// it.
const STAND_BACK_MS: u64 = 500;

const WARN_EVERY_MS: u64 = 5_000;

#[derive(Default)]
pub struct DiskStalls {
    /// How long the journal's write has been under way.
    journal_ms: u64,
    /// The same for epoch files and lists of servers.
    files_ms: u64,
    /// Terms given up for the disk since the last epoch. Each doubles the timeout: all disks may be that slow.
    terms: u32,
    last_tick: Instant,
}

impl DiskStalls {
    pub fn is_stalled(&self) -> bool {
        self.longest_ms() > STALL_MS
    }

    fn longest_ms(&self) -> u64 {
        self.journal_ms.max(self.files_ms)
    }

    pub fn on_batch_landed(&mut self) {
        self.journal_ms = 0;
    }

    pub fn on_file_written(&mut self) {
        self.files_ms = 0;
    }

    pub fn on_epoch_begun(&mut self) {
        self.terms = 0;
    }

    /// Returns the milliseconds since the last tick that count as waiting. `state`: the role's name, for the log.
    pub fn tick(&mut self, epochs: &EpochFiles, state: &str, cx: &Context<'_>) -> u64 {
        let core = &*cx.core;
        let now = cx.now.mono;
        // After a pause of this server, the disk's answer may be waiting.
        let elapsed_ms = now.millis_since(self.last_tick).min(OWN_PAUSE_MS);
        self.last_tick = now;
        let before_ms = self.longest_ms();
        let writes_files = !epochs.are_written() || core.storage.awaits_files();
        self.journal_ms = if core.storage.journal.is_writing() && core.storage.lineage.is_same() {
            self.journal_ms + elapsed_ms
        } else {
            0
        };
        self.files_ms = if writes_files { self.files_ms + elapsed_ms } else { 0 };
        let waited_ms = self.longest_ms();
        if waited_ms / WARN_EVERY_MS > before_ms / WARN_EVERY_MS && !core.storage.snapshots.space.is_blocked() {
            let disk = if self.files_ms > STALL_MS { "dataDir" } else { "dataLogDir" };
            tracing::warn!(
                code = "RK3111",
                disk,
                waited_ms,
                state,
                "the disk is stalled: this member cannot acknowledge writes"
            );
        }
        elapsed_ms
    }

    /// For a leader that is not established yet: whether it gives up because its epoch file is not written in time and
    /// a quorum has faster disks. If so, returns the milliseconds for which it stays out of the next election.
    pub fn give_up_term(&mut self, leader: &Leader, settings: &EnsembleSettings) -> Option<u64> {
        // It has to know before `initLimit` ends the term, or the others would elect it again and again.
        let has_waited = |ms: u64| self.files_ms > ms << self.terms.min(16);
        let is_late = has_waited(STALL_MS)
            || has_waited(settings.init_ms() * 2 / 3) && mark("a slow leader gives up before initLimit");
        if !is_late || !leader.has_faster_quorum(self.files_ms) && mark("no quorum has faster disks") {
            return None;
        }
        self.terms += 1;
        let dialled_ms = u64::from(TRIES_MAX) * settings.timeouts.leader_connect_delay_ms;
        let pause_ms = dialled_ms.min(settings.dial_ms()) + STAND_BACK_MS;
        // Each other voter of a minority may be elected next, and fail in the same way.
        let others = (settings.view.voters().count() as u64).saturating_sub(3) / 2;
        let waits_longer = others > 0 && mark("a slow server waits for a whole minority");
        Some(pause_ms + if waits_longer { others * (STALL_MS + pause_ms) } else { 0 })
    }
}

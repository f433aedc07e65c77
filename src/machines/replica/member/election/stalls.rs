//! Detects that this member's disk has stalled, so that the member can warn the operator and avoid delaying an
//! election.

use ringkeeper_wire::base::Instant;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::detector::timers::OWN_PAUSE_MS;
use ringkeeper_zab::{Election, Leader};

use super::epochs::EpochFiles;
use crate::replica::core::SpaceWait;
use crate::replica::member::events::Context;

/// A disk that has not answered for this long is stalled.
pub(crate) const STALL_MS: u64 = 1_000;

const WARN_EVERY_MS: u64 = 5_000;

#[derive(Default)]
pub(crate) struct DiskStalls {
    /// How long the current journal write has been in flight, not counting pauses of this process. 0 if there is none.
    journal_wait_ms: u64,
    /// The same for epoch files and lists of servers.
    file_wait_ms: u64,
    last_tick: Instant,
}

impl DiskStalls {
    pub(crate) fn is_stalled(&self) -> bool {
        self.longest_wait_ms() > STALL_MS
    }

    fn longest_wait_ms(&self) -> u64 {
        self.journal_wait_ms.max(self.file_wait_ms)
    }

    pub(crate) fn on_batch_durable(&mut self) {
        self.journal_wait_ms = 0;
    }

    pub(crate) fn on_file_written(&mut self) {
        self.file_wait_ms = 0;
    }

    /// Returns the milliseconds since the last tick that count as waiting. `state`: the role's name, for the log.
    pub(crate) fn tick(&mut self, epochs: &EpochFiles, state: &str, cx: &Context<'_>) -> u64 {
        let core = &*cx.core;
        let now = cx.now.mono;
        // Do not count a pause of this process: the disk may have answered during it.
        let elapsed_ms = now.millis_since(self.last_tick).min(OWN_PAUSE_MS);
        self.last_tick = now;
        let before_ms = self.longest_wait_ms();
        let writes_files = !epochs.are_written() || core.storage().awaits_server_list_write();
        // While the data is being replaced, the journal waits for a snapshot, which is not a stall.
        let writes_journal = core.journal().is_writing() && core.matches_disk();
        self.journal_wait_ms = if writes_journal { self.journal_wait_ms + elapsed_ms } else { 0 };
        self.file_wait_ms = if writes_files { self.file_wait_ms + elapsed_ms } else { 0 };
        let waited_ms = self.longest_wait_ms();
        let is_warning_due = waited_ms / WARN_EVERY_MS > before_ms / WARN_EVERY_MS;
        // A wait for space has its own messages.
        if is_warning_due && core.space().wait() <= SpaceWait::Brief {
            let disk = if self.file_wait_ms > STALL_MS { "dataDir" } else { "dataLogDir" };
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

    /// Rule V6: whether a leader that is not established yet should leave the term to a server with a faster disk.
    pub(super) fn is_too_slow_to_lead(&self, leader: &Leader, election: &Election) -> bool {
        // Resigning helps only if a quorum of other voters wrote their epoch files at least twice as fast.
        let are_others_slow_too = || !leader.has_faster_quorum(self.file_wait_ms) && mark("no quorum has faster disks");
        self.file_wait_ms > election.backed_off_ms(STALL_MS) && !are_others_slow_too()
    }
}

//! Detects that this member's disk has stalled, so that the member can warn the operator and avoid delaying an
//! election.

use ringkeeper_wire::base::Instant;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::timers::OWN_PAUSE_MS;

use super::epochs::EpochFiles;
use crate::replica::EnsembleSettings;
use crate::replica::core::SpaceWait;
use crate::replica::member::events::Context;
use crate::replica::member::learner::dialling::TRIES_MAX;

/// A disk that has not answered for this long is stalled.
pub(crate) const STALL_MS: u64 = 1_000;

/// A server that gave up a term because of its disk stays out of elections until its followers have stopped trying to
/// connect, and then for this much longer.
const EXTRA_ELECTION_PAUSE_MS: u64 = 500;

/// How often the timeout for writing an epoch file may double.
const DOUBLINGS_MAX: u32 = 16;

const WARN_EVERY_MS: u64 = 5_000;

#[derive(Default)]
pub(crate) struct DiskStalls {
    /// How long the current journal write has been in flight, not counting pauses of this process. 0 if there is none.
    journal_wait_ms: u64,
    /// The same for epoch files and lists of servers.
    file_wait_ms: u64,
    /// The terms given up for a slow disk since the last epoch started. Each doubles the timeout, in case all disks are
    /// slow.
    terms_given_up: u32,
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

    pub(crate) fn on_epoch_begun(&mut self) {
        self.terms_given_up = 0;
    }

    /// Returns the milliseconds since the last tick that count as waiting. `state`: the role's name, for the log.
    pub(crate) fn tick(&mut self, epochs: &EpochFiles, state: &str, cx: &Context<'_>) -> u64 {
        let core = &*cx.core;
        let now = cx.now.mono;
        // Do not count a pause of this process: the disk may have answered during it.
        let elapsed_ms = now.millis_since(self.last_tick).min(OWN_PAUSE_MS);
        self.last_tick = now;
        let before_ms = self.longest_wait_ms();
        let writes_files = !epochs.are_written() || core.storage.awaits_server_list_write();
        // While the data is being replaced, the journal waits for a snapshot, which is not a stall.
        let writes_journal = core.storage.journal.is_writing() && core.storage.lineage.matches_disk();
        self.journal_wait_ms = if writes_journal { self.journal_wait_ms + elapsed_ms } else { 0 };
        self.file_wait_ms = if writes_files { self.file_wait_ms + elapsed_ms } else { 0 };
        let waited_ms = self.longest_wait_ms();
        let is_warning_due = waited_ms / WARN_EVERY_MS > before_ms / WARN_EVERY_MS;
        // A wait for space has its own messages.
        if is_warning_due && core.storage.snapshots.space.wait() <= SpaceWait::Brief {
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

    /// Whether a leader that is not established yet should leave the term to a server with a faster disk.
    pub(super) fn is_too_slow_to_lead(&self, leader: &Leader, settings: &EnsembleSettings) -> bool {
        if !self.is_epoch_file_late(settings) {
            return false;
        }
        // Resigning helps only if a quorum of other voters wrote their epoch files at least twice as fast.
        let are_others_slow_too = !leader.has_faster_quorum(self.file_wait_ms) && mark("no quorum has faster disks");
        !are_others_slow_too
    }

    fn is_epoch_file_late(&self, settings: &EnsembleSettings) -> bool {
        let backoff = 2_u64.pow(self.terms_given_up.min(DOUBLINGS_MAX));
        if self.file_wait_ms > STALL_MS * backoff {
            return true;
        }
        // `initLimit` may be shorter than `STALL_MS`. The term would then time out without the disk being blamed, and
        // this server would be elected again. So also give up at two thirds of `initLimit`. This limit doubles too, so
        // it lets later terms use all of `initLimit`.
        let most_of_init_limit_ms = settings.init_ms() * 2 / 3;
        self.file_wait_ms > most_of_init_limit_ms.saturating_mul(backoff)
            && mark("a slow leader gives up before initLimit")
    }

    pub(super) fn on_term_given_up(&mut self) {
        self.terms_given_up += 1;
    }
}

/// How long a server that was too slow to lead stays out of elections, so that a faster one wins.
pub(super) fn pause_after_slow_term_ms(settings: &EnsembleSettings) -> u64 {
    // Its followers vote again only after their connection attempts have run out or timed out.
    let all_attempts_ms = u64::from(TRIES_MAX) * settings.timeouts.leader_connect_delay_ms;
    let pause_ms = all_attempts_ms.min(settings.connect_timeout_ms()) + EXTRA_ELECTION_PAUSE_MS;

    // The next winner may have a slow disk too. With five voters, two can be slow while the other three are a quorum.
    // So stay out for one more failed term, or the two could take turns forever. With seven voters, stay out for two
    // more.
    let voter_count = settings.view.voters().count() as u64;
    let largest_minority = voter_count.saturating_sub(1) / 2;
    let other_slow_voters = largest_minority.saturating_sub(1);
    if other_slow_voters > 0 && mark("a slow server waits for a whole minority") {
        let failed_term_ms = STALL_MS + pause_ms;
        return pause_ms + other_slow_voters * failed_term_ms;
    }
    pause_ms
}

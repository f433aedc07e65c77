//! A leader restores a backup for the whole ensemble.
//!
//! Zab treats the backup like the last proposal of an epoch. It gets the next zxid, and at first only the leader has it
//! on disk. The leader then starts a new epoch without an election, and sends every learner a snapshot. If another
//! server becomes leader first, the backup is truncated like any uncommitted proposal.
//!
//! If the backup has higher zxids than the ensemble, the leader first moves to an epoch above those zxids.
//!
//! ```text
//!   Waiting --all is committed--> Writing --the backup is on disk--> Spreading --the next epoch begins--> Over
//! ```

use ringkeeper_state::mail::Service;
use ringkeeper_wire::base::Epoch;

use super::plan::EpochChange;
use crate::replica::RestoreFailure;
use crate::replica::core::{Core, Restore};
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::learner::replacement::reset_derived_state;
use crate::replica::member::role::Role;

/// Whether a backup waits for this leader to end its epoch.
pub(super) fn needs_new_epoch(role: &Role, core: &Core) -> bool {
    matches!(core.restore_stage(), Restore::Waiting(_)) && role.orders_writes()
}

/// Ends the restore that is under way, if it has succeeded or has lost its leader.
#[cold]
pub(super) fn note_outcome(role: &Role, epoch_change: &EpochChange, core: &mut Core) {
    let is_between_epochs = epoch_change.is_planned() && !role.is_in_epoch();
    let keeps_leading = role.leads() || is_between_epochs;
    let is_ending_own_epoch = role.leads() && epoch_change.is_planned();
    let outcome = match *core.restore_stage() {
        Restore::Evicting(..) if !keeps_leading => Err(RestoreFailure::StoppedLeadingWhileEvicting),
        Restore::Waiting(_) if !keeps_leading => Err(RestoreFailure::StoppedLeading),
        Restore::Writing if !is_ending_own_epoch => Err(RestoreFailure::OutcomeUnknown),
        Restore::Spreading(zxid) if role.orders_writes() => Ok(zxid),
        Restore::Spreading(_) if !keeps_leading => Err(RestoreFailure::OutcomeUnknown),
        _ => return,
    };
    core.end_restore(outcome);
}

impl Member {
    /// Advances the restore, once all proposals are committed and the epoch `next` could start. Returns the epoch to
    /// start, or `None` until the backup is on disk.
    pub(super) fn restore_before(&mut self, next: Epoch, cx: &mut Context<'_>) -> Option<Epoch> {
        let last = cx.core.proposed();
        match cx.core.restore_stage() {
            // The backup has later zxids than the ensemble: first an epoch above them begins.
            Restore::Waiting(state) if state.zxid > last => Some(next.max(Epoch::of(state.zxid).next())),
            // The backup replaces the state in memory, and `replace_state_with_backup` goes on to `Writing`.
            Restore::Waiting(_) => {
                self.clients.serve(Service::Nobody, cx);
                cx.core.send_commits_to_shards(cx.out);
                self.clients.requests.forget_answered(cx.core);
                cx.core.replace_state_with_backup(cx.out);
                reset_derived_state(&mut self.ensemble, &mut self.learner_sync, cx);
                cx.core.storage().set_old_files_aside(cx.out);
                cx.core.disk().replace_on_disk(self.data.epochs.current().0, cx.now, cx.out);
                None
            }
            Restore::Writing if !cx.core.matches_disk() => None,
            Restore::Writing => {
                cx.core.advance_restore(Restore::Spreading(last));
                self.diagnostics.on_restored(cx.now);
                Some(next)
            }
            Restore::Evicting(..) | Restore::Spreading(_) | Restore::Over(_) => Some(next),
        }
    }
}

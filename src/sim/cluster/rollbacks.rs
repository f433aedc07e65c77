//! Checks that no member discards a write that it knows to be committed, and that none reports missing writes without a
//! reason (invariant 80).
//!
//! The ledger allows only one committed lineage. So a rollback of the majority is simulated from the other side: one
//! member gets its disk from a second run, which began alike and then committed more (`scenarios/rollbacks.rs`). The
//! ledger does not know those *lost writes*, so its checks skip that member until a leader has replaced its data.

use ringkeeper_state::journal::DiskEffect;

use super::machine::Machine;
use super::world::Cluster;
use crate::failure::{Failure, violation};

/// The state of a member whose disk has committed writes that no other member has.
#[derive(Clone, Copy, Default)]
pub(super) struct LostWrites {
    /// The member has reported the writes. From then on it knows that its lineage is not the ensemble's.
    is_reported: bool,
    /// Its files have got their second names.
    is_set_aside: bool,
    /// The transactions changed no znode. So the member must give them up by itself, and keep no files for them.
    changed_nothing: bool,
}

impl LostWrites {
    #[cfg(test)]
    pub(super) fn that_changed_nothing() -> LostWrites {
        LostWrites { changed_nothing: true, ..LostWrites::default() }
    }
}

impl<M: Machine> Cluster<M> {
    pub(super) fn has_lost_writes(&self, member: usize) -> bool {
        self.members[member].file_faults.lost_writes.is_some()
    }

    /// Call after each turn of a replica.
    pub(super) fn check_known_commits(&mut self, member: usize) -> Result<(), Failure> {
        let (this, ledger) = (&mut self.members[member], &self.ground_truth);
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return Ok(()) };
        if let Some(lost) = &mut this.file_faults.lost_writes {
            lost.is_reported |= replica.missing_writes().is_some();
            if lost.changed_nothing && (lost.is_reported || lost.is_set_aside) {
                return Err(violation!([80], "member {member} takes transactions that changed no znode for writes"));
            }
            return match lost.is_reported && replica.leads() {
                true => Err(violation!([80], "member {member} is elected, although it lacks the ensemble's writes")),
                false => Ok(()),
            };
        }
        // An injected bug may really lose writes. Another invariant is to report that.
        if self.options.sabotage.is_some() {
            return Ok(());
        }
        if let Some(missing) = replica.missing_writes() {
            return Err(violation!([80], "member {member} refuses its leader for {missing}, but nothing is lost"));
        }
        match replica.progress().and_then(|progress| progress.committed) {
            Some(it) if !ledger.lineage_contains(ledger.committed(), it.0) && !ledger.may_be_committed(it.0) => {
                Err(violation!([80], "member {member} records {it} as committed, which it is not"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn notice_set_aside(&mut self, member: usize, effect: &DiskEffect) {
        if let Some(lost) = &mut self.members[member].file_faults.lost_writes {
            lost.is_set_aside |= matches!(effect, DiskEffect::SetAsideHistory { .. });
        }
    }

    /// Call when a member rewinds its journal. That changes the files that were set aside too, because they are links.
    pub(super) fn check_rewind_loses_nothing(&self, member: usize) -> Result<(), Failure> {
        match self.has_lost_writes(member) {
            true => Err(violation!([80], "member {member} erases the only copy of committed writes")),
            false => Ok(()),
        }
    }

    /// Call when a snapshot has replaced a member's data.
    pub(super) fn check_replacement_loses_nothing(&mut self, member: usize) -> Result<(), Failure> {
        match self.members[member].file_faults.lost_writes.take() {
            Some(LostWrites { is_set_aside: false, changed_nothing: false, .. }) => {
                Err(violation!([80], "member {member} replaces the only copy of committed writes"))
            }
            _ => Ok(()),
        }
    }
}

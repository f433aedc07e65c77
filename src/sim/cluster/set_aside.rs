//! Checks that a replacement keeps the old files if they may hold the only copy of a write, and that a cancelled
//! replacement leaves no second copy of the data (invariant 35).

use ringkeeper_state::journal::DiskEffect;

use super::machine::Machine;
use super::world::Cluster;
use crate::failure::{Failure, violation};

/// What a running server has asked its disk to keep.
#[derive(Default)]
pub(super) struct KeptFiles {
    /// The data is set aside for a replacement that is neither complete nor cancelled.
    pub has_unused_copy: bool,
    has_linked_damaged: bool,
}

impl<M: Machine> Cluster<M> {
    /// Call before the effect is carried out.
    pub(super) fn check_set_aside(&mut self, member: usize, effect: &DiskEffect) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let (kept, is_damaged) = (&mut this.file_faults.kept, this.file_faults.is_damaged);
        match effect {
            DiskEffect::SetAsideHistory { .. } if kept.has_unused_copy => {
                return Err(violation!([35], "the same data is set aside twice"));
            }
            DiskEffect::SetAsideHistory { .. } => kept.has_unused_copy = true,
            DiskEffect::LinkDamaged { .. } => kept.has_linked_damaged = true,
            DiskEffect::CancelReplacement if kept.has_unused_copy && this.disk.is_renaming_snapshot() => {
                return Err(violation!([35], "the copy of the data is removed, but the data may be replaced"));
            }
            DiskEffect::CancelReplacement => kept.has_unused_copy = false,
            // After the rename, a start takes the damaged files for old ones, and deletes them.
            DiskEffect::SnapshotClose { .. } if is_damaged && !kept.has_linked_damaged => {
                return Err(violation!([35], "a crash after this snapshot's rename loses the damaged files"));
            }
            _ => {}
        }
        Ok(())
    }
}

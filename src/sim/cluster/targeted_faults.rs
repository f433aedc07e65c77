//! Targeted faults. They hit while a member takes over a lineage, or has just become the leader. These moments last a
//! few milliseconds, so random faults hardly ever hit them.
//!
//! From such a moment on, the member carries out a random number of effects. Then its power fails, its links to leader
//! and learners break, or its next request to the disk fails.

use ringkeeper_machines::replica::PeerPort;

use super::machine::Machine;
use super::network::OnWire;
use super::world::{Cluster, WorldEvent};
use crate::failure::Failure;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultKind {
    Power,
    Links,
    Disk,
}

/// The planned fault of a member, and the number of effects before it.
#[derive(Clone, Copy, Debug)]
pub struct TargetedFault {
    pub effects: u64,
    pub kind: FaultKind,
}

/// Between DIFF, TRUNC or SNAP and serving clients there are hardly more effects than this.
const EFFECTS_MAX: u64 = 40;

/// Between SNAP and the name of a small snapshot there are about half as many as this.
const HEALING_EFFECTS_MAX: u64 = 10;

impl<M: Machine> Cluster<M> {
    /// The member has reached such a moment. Plans a fault for it, or none.
    pub(super) fn target_fault(&mut self, member: usize) {
        let is_taken = self.liveness.is_on() || self.members[member].faults.targeted.is_some();
        // Few members lose their lineage, so each one's healing is disturbed.
        let is_healed = self.members[member].lost;
        if !is_taken && (is_healed || self.plan.targeted_faults && self.rng.chance(300)) {
            let kind = *self.rng.pick(&[FaultKind::Power, FaultKind::Links, FaultKind::Links, FaultKind::Disk]);
            let effects = self.rng.between(1, if is_healed { HEALING_EFFECTS_MAX } else { EFFECTS_MAX });
            self.members[member].faults.targeted = Some(TargetedFault { effects, kind });
        }
    }

    /// Causes the planned fault.
    pub(super) fn inject_targeted_fault(&mut self, member: usize) -> Result<(), Failure> {
        let Some(TargetedFault { kind, .. }) =
            self.members[member].faults.targeted.take_if(|targeted| targeted.effects == 0)
        else {
            return Ok(());
        };
        if self.members[member].server.is_none() {
            return Ok(());
        }
        self.note(|| format!("member {member} is struck: {kind:?}"));
        match kind {
            FaultKind::Power => return self.fail_power(member),
            FaultKind::Disk => self.members[member].faults.disk_fails = true,
            FaultKind::Links => {
                self.expiry.fault_until(self.now);
                for (wire, _) in self.network.of_member(member) {
                    if self.network.wires.get(&wire).is_some_and(|wire| wire.port != PeerPort::Election) {
                        (0..2)
                            .for_each(|side| self.schedule_in(0, WorldEvent::Wire { wire, side, what: OnWire::Reset }));
                    }
                }
            }
        }
        Ok(())
    }
}

//! Aims faults at critical moments, such as a synchronization, a change of leader or a reconfiguration. These moments
//! last a few milliseconds, so random faults hardly ever hit them.
//!
//! From such a moment, the member carries out a random number of effects. Then its power fails, its connections to
//! leader and learners break, or its next disk request fails.

use ringkeeper_machines::replica::PeerPort;

use super::machine::Machine;
use super::network::OnWire;
use super::world::{Cluster, WorldEvent};
use crate::failure::Failure;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FaultKind {
    Power,
    Links,
    Disk,
}

/// The planned fault of a member, and the number of effects before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetedFault {
    pub effects: u64,
    pub kind: FaultKind,
}

/// Roughly the most effects between DIFF, TRUNC or SNAP and the start of serving clients.
const EFFECTS_MAX: u64 = 40;

/// About twice the number of effects between SNAP and the completion of a small snapshot.
const HEALING_EFFECTS_MAX: u64 = 10;

impl<M: Machine> Cluster<M> {
    /// Called when the member reaches a critical moment. Sometimes plans a fault for it.
    pub(super) fn maybe_schedule_fault(&mut self, member: usize) {
        let is_taken = self.liveness.faults_ended() || self.members[member].faults.targeted.is_some();
        // Few members lose their data, so every recovery from such a loss gets a fault.
        let is_recovering = self.members[member].has_lost_data;
        if !is_taken && (is_recovering || self.plan.targeted_faults && self.rng.chance(300)) {
            let kind = *self.rng.pick(&[FaultKind::Power, FaultKind::Links, FaultKind::Links, FaultKind::Disk]);
            let effects = self.rng.between(1, if is_recovering { HEALING_EFFECTS_MAX } else { EFFECTS_MAX });
            self.members[member].faults.targeted = Some(TargetedFault { effects, kind });
        }
    }

    /// Injects the planned fault, if its count of effects has reached zero.
    pub(super) fn inject_targeted_fault(&mut self, member: usize) -> Result<(), Failure> {
        let Some(TargetedFault { kind, .. }) =
            self.members[member].faults.targeted.take_if(|targeted| targeted.effects == 0)
        else {
            return Ok(());
        };
        if self.members[member].server.is_none() {
            return Ok(());
        }
        self.trace(|| format!("member {member} gets a targeted fault: {kind:?}"));
        match kind {
            FaultKind::Power => return self.fail_power(member),
            FaultKind::Disk => self.members[member].faults.disk_fails = true,
            FaultKind::Links => {
                self.expiry.allow_lost_touches_until(self.now_us);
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

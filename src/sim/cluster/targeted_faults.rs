//! Faults at special moments: while a member takes over a history, or has just become the leader. These moments last a
//! few milliseconds, so random faults hardly ever hit them.
//!
//! From such a moment on, the member carries out a random number of effects. Then its power is cut, its links to leader
//! and learners break, or its next request to the disk fails.

use ringkeeper_machines::replica::PeerPort;

use super::machine::Machine;
use super::network::OnWire;
use super::world::{Cluster, Happening};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Harm {
    Power,
    Links,
    Disk,
}

/// The planned fault of a member, and the number of effects before it.
#[derive(Clone, Copy, Debug)]
pub struct Aim {
    pub effects: u64,
    pub harm: Harm,
}

/// Between DIFF, TRUNC or SNAP and serving clients there are hardly more effects than this.
const EFFECTS_MAX: u64 = 40;

/// Between SNAP and the name of a small snapshot there are about half as many as this.
const HEALING_EFFECTS_MAX: u64 = 10;

impl<M: Machine> Cluster<M> {
    /// Such a moment has come for this member.
    pub(super) fn take_aim(&mut self, member: usize) {
        let is_taken = self.calm.is_on() || self.members[member].fate.aim.is_some();
        // Few members lose their history, so each one's healing is disturbed.
        let is_healed = self.members[member].lost;
        if !is_taken && (is_healed || self.plan.aimed && self.rng.chance(300)) {
            let harm = *self.rng.pick(&[Harm::Power, Harm::Links, Harm::Links, Harm::Disk]);
            let effects = self.rng.between(1, if is_healed { HEALING_EFFECTS_MAX } else { EFFECTS_MAX });
            self.members[member].fate.aim = Some(Aim { effects, harm });
        }
    }

    /// Causes the planned fault.
    pub(super) fn strike(&mut self, member: usize) -> Result<(), String> {
        let Some(Aim { harm, .. }) = self.members[member].fate.aim.take_if(|aim| aim.effects == 0) else {
            return Ok(());
        };
        if self.members[member].server.is_none() {
            return Ok(());
        }
        self.note(|| format!("member {member} is struck: {harm:?}"));
        match harm {
            Harm::Power => return self.cut_power(member),
            Harm::Disk => self.members[member].fate.disk_fails = true,
            Harm::Links => {
                self.ears.fault_until(self.now);
                for (wire, _) in self.network.of_member(member) {
                    if self.network.wires.get(&wire).is_some_and(|wire| wire.port != PeerPort::Election) {
                        (0..2).for_each(|side| self.plan_in(0, Happening::Wire { wire, side, what: OnWire::Reset }));
                    }
                }
            }
        }
        Ok(())
    }
}

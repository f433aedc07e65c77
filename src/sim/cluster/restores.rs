//! An operator restores an earlier state of the ensemble, during the faults (invariant 54).
//!
//! To the lineage a backup is one more proposal. It may be committed or truncated like any other, so all checks of
//! disks, links and clients apply to it.

use ringkeeper_machines::replica::{Effects, Inventory, State, rebuild, tree_rules};
use ringkeeper_state::journal::DiskEffect;

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::disk::Media;
use crate::failure::{Failure, broken};
use crate::rng::Rng;

/// A restore that a leader has accepted, and whose end it has not told yet.
#[derive(Clone, Copy)]
pub struct Restoring {
    /// The committed state that the backup shows.
    backup: i64,
    /// The zxid that the backup has got.
    proposed: Option<i64>,
}

impl<M: Machine> Cluster<M> {
    pub(super) fn has_restores(&self) -> bool {
        let is_drawn = match self.options.sabotage {
            // Half of them also spare files for the lineage.
            None => matches!(self.options.seed % 16, 0 | 4),
            Some(sabotage) => sabotage == Sabotage::RestoresSessions,
        };
        is_drawn && self.ledger.has_leaders
    }

    /// Runs until `end`. Meanwhile backups are taken, and sent to whoever seems to lead.
    pub(super) fn run_with_restores(&mut self, end: u64) -> Result<(), Failure> {
        let mut rng = Rng::new(self.options.seed.rotate_left(32));
        for _ in 0..3 {
            self.run_until(rng.between(self.now, self.now.midpoint(end)))?;
            let backup = self.take_backup(rng.index(self.members.len()));
            self.run_until(rng.between(self.now, self.now.midpoint(end)))?;
            let leader = self.ledger.reigns.values().next_back().map(|reign| reign.member);
            if let Some((backup, leader)) = backup.zip(leader) {
                self.send_backup(leader, backup)?;
            }
        }
        self.run_until(end)
    }

    /// The state on a member's disk, if it is a committed one.
    pub(super) fn take_backup(&self, member: usize) -> Option<State> {
        let (media, rules) = (Media(&self.members[member].disk), tree_rules(&self.plan.replica_settings(member)));
        let state = rebuild(&media, &Inventory::take(&media).ok()?, rules, None, 1, |_, _| {}).ok()?.state;
        let (ledger, zxid) = (&self.ledger, state.zxid.0);
        let is_committed = zxid as u32 > 0 && ledger.holds(ledger.committed(), zxid);
        (is_committed && ledger.digest(zxid) == Some(state.tree.digest())).then_some(state)
    }

    pub(super) fn send_backup(&mut self, member: usize, backup: State) -> Result<(), Failure> {
        let zxid = backup.zxid;
        let state = match self.is_sabotaged(Sabotage::RestoresSessions) {
            true => backup,
            false => State::of_backup(backup.tree, zxid)?,
        };
        let (this, now) = (&mut self.members[member], self.now);
        let has_lost_power = this.has_lost_power();
        let Some(server) = this.server.as_mut().filter(|it| !has_lost_power && it.replica_stopped_until() <= now)
        else {
            return Ok(());
        };
        let mut out = Effects::default();
        if !server.machine.restore(state, &mut out) {
            return Ok(());
        }
        server.restoring = Some(Restoring { backup: zxid.0, proposed: None });
        self.note(|| format!("member {member} is to restore the backup of {zxid}"));
        self.carry_out(member, out)
    }

    /// Call with the effects of a replica's turn, before they are carried out.
    pub(super) fn notice_restore(&mut self, member: usize, out: &Effects) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let Some(server) = &mut this.server else { return Ok(()) };
        let Some(Restoring { backup, proposed: proposed @ None }) = &mut server.restoring else { return Ok(()) };
        let begins = out.disk.iter().any(|effect| matches!(effect, DiskEffect::SetAsideHistory { .. }));
        let Some(zxid) = server.machine.applied().filter(|_| begins) else { return Ok(()) };
        *proposed = Some(zxid);
        self.ledger.on_restore(member, zxid, *backup, server.machine.tree().digest())?;
        self.note(|| format!("member {member} proposes its backup as {zxid:#x}"));
        self.target_fault(member);
        Ok(())
    }

    /// What the operator is told is true.
    pub(super) fn check_restore_outcome(&mut self, member: usize) -> Result<(), Failure> {
        let has_lost_power = self.members[member].has_lost_power();
        let Some(server) = self.members[member].server.as_mut().filter(|_| !has_lost_power) else { return Ok(()) };
        let Some((restoring, outcome)) = server.restoring.zip(server.machine.restore_outcome()) else { return Ok(()) };
        server.restoring = None;
        self.note(|| format!("member {member} ends its restore with {outcome:?}"));
        match (outcome, restoring.proposed) {
            (Ok(told), Some(proposed)) if told.0 == proposed => {
                self.summary.restores += 1;
                let expired = self.ledger.on_claim(&format!("the restore of member {member}"), proposed)?;
                self.ended(expired)
            }
            (Err(why), proposed) if proposed.is_none() || !why.starts_with(ringkeeper_wire::phrases::NOT_RESTORED) => {
                Ok(())
            }
            (told, proposed) => Err(broken!([54], "a restore ends with {told:?}, and proposed {proposed:x?}")),
        }
    }
}

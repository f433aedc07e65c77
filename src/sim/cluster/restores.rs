//! Simulates an operator who restores backups into the running ensemble while faults are injected.
//!
//! A restore must be all or nothing (invariant 54). It gets a zxid, and is committed or truncated like any other
//! proposal. All checks of disks, packets and clients therefore apply to it.

use ringkeeper_machines::replica::{Effects, EndAt, Inventory, RestoreFailure, State, rebuild, tree_rules};
use ringkeeper_state::journal::DiskEffect;

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::disk::Media;
use crate::failure::{Failure, violation};
use crate::rng::Rng;

/// A restore that a leader has accepted, and whose outcome it has not reported yet.
#[derive(Clone, Copy)]
pub(super) struct Restoring {
    /// The zxid at which the backup was taken.
    backup: i64,
    /// The zxid with which the leader has proposed the restore.
    proposed: Option<i64>,
}

impl<M: Machine> Cluster<M> {
    /// Whether this run restores backups: one ensemble run in eight, and those with the bug `RestoresSessions`.
    pub(super) fn has_restores(&self) -> bool {
        let is_drawn = match self.options.sabotage {
            // In half of these runs (seeds divisible by 8), purges also keep files for the history.
            None => matches!(self.options.seed % 16, 0 | 4),
            Some(sabotage) => sabotage == Sabotage::RestoresSessions,
        };
        is_drawn && self.ground_truth.is_ensemble
    }

    /// Runs until `end`. Meanwhile takes up to three backups, and sends each to the latest leader.
    pub(super) fn run_with_restores(&mut self, end: u64) -> Result<(), Failure> {
        let mut rng = Rng::new(self.options.seed.rotate_left(32));
        for _ in 0..3 {
            self.run_until(rng.between(self.now_us, self.now_us.midpoint(end)))?;
            let backup = self.take_backup(rng.index(self.members.len()));
            self.run_until(rng.between(self.now_us, self.now_us.midpoint(end)))?;
            let leader = self.ground_truth.leaders_by_epoch.values().next_back().map(|leadership| leadership.member);
            if let Some((backup, leader)) = backup.zip(leader) {
                self.send_backup(leader, backup)?;
            }
        }
        self.run_until(end)?;
        // A restore that waits for its holders disconnects clients, which the checks after the faults do not allow.
        while self.members.iter().filter_map(|it| it.server.as_ref()).any(|server| server.restoring.is_some()) {
            if self.now_us > end + 120_000_000 {
                return Err(violation!([59], "a restore has had no outcome for two minutes"));
            }
            self.run_until(self.now_us + 100_000)?;
        }
        Ok(())
    }

    /// The state on a member's disk, or `None` if that state is not committed.
    pub(super) fn take_backup(&self, member: usize) -> Option<State> {
        let (media, rules) = (Media(&self.members[member].disk), tree_rules(&self.plan.replica_settings(member)));
        let state = rebuild(&media, &Inventory::take(&media).ok()?, rules, None, 1, |_, _| {}).ok()?.state;
        let (ledger, zxid) = (&self.ground_truth, state.zxid.0);
        // A zxid with counter 0 is the start of an epoch, not a transaction.
        let is_committed = zxid as u32 > 0 && ledger.lineage_contains(ledger.committed(), zxid);
        (is_committed && ledger.digest(zxid) == Some(state.tree.digest())).then_some(state)
    }

    /// Asks a member to restore the backup. Does nothing if the member is down, paused or refuses.
    pub(super) fn send_backup(&mut self, member: usize, backup: State) -> Result<(), Failure> {
        let zxid = backup.zxid;
        // `of_backup` removes the sessions and ephemerals.
        let state = match self.is_sabotaged(Sabotage::RestoresSessions) {
            true => backup,
            false => State::of_backup(backup.tree, zxid)?,
        };
        let (this, now) = (&mut self.members[member], self.now_us);
        let has_lost_power = this.has_lost_power();
        let Some(server) = this.server.as_mut().filter(|it| !has_lost_power && it.replica_paused_until() <= now) else {
            return Ok(());
        };
        let mut out = Effects::default();
        if !server.machine.restore(state, EndAt::now_if(self.ground_truth.commits.operator_ends_at_once), &mut out) {
            return Ok(());
        }
        server.restoring = Some(Restoring { backup: zxid.0, proposed: None });
        self.trace(|| format!("member {member} is to restore the backup of {zxid}"));
        self.carry_out(member, out)
    }

    /// Detects and records the proposal of a restore. Call it with the output of a replica's turn, before `carry_out`.
    pub(super) fn notice_restore(&mut self, member: usize, out: &Effects) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let Some(server) = &mut this.server else { return Ok(()) };
        let Some(Restoring { backup, proposed: proposed @ None }) = &mut server.restoring else { return Ok(()) };
        // A leader sets its old data aside in the turn in which it proposes the restore.
        let begins = out.disk.iter().any(|effect| matches!(effect, DiskEffect::SetAsideHistory { .. }));
        let Some(zxid) = server.machine.applied().filter(|_| begins) else { return Ok(()) };
        *proposed = Some(zxid);
        self.ground_truth.on_restore(member, zxid, *backup, server.machine.tree().digest())?;
        self.trace(|| format!("member {member} proposes its backup as {zxid:#x}"));
        // Sometimes schedule a fault, to interrupt the restore.
        self.maybe_schedule_fault(member);
        Ok(())
    }

    /// Checks the reported outcome of a restore. Success requires a commit. "Not restored" requires that nothing was
    /// proposed.
    pub(super) fn check_restore_outcome(&mut self, member: usize) -> Result<(), Failure> {
        let has_lost_power = self.members[member].has_lost_power();
        let Some(server) = self.members[member].server.as_mut().filter(|_| !has_lost_power) else { return Ok(()) };
        let Some((restoring, outcome)) = server.restoring.zip(server.machine.restore_outcome()) else { return Ok(()) };
        server.restoring = None;
        self.trace(|| format!("member {member} ends its restore with {outcome:?}"));
        match (outcome, restoring.proposed) {
            (Ok(reported), Some(proposed)) if reported.0 == proposed => {
                self.summary.restores += 1;
                let expired = self.ground_truth.check_commit(&format!("the restore of member {member}"), proposed)?;
                self.check_expired(expired)
            }
            // Any error is fine if nothing was proposed. A proposed restore may still commit, so its error must not
            // claim that nothing was restored.
            (Err(why), proposed) if proposed.is_none() || why == RestoreFailure::OutcomeUnknown => Ok(()),
            (reported, proposed) => {
                Err(violation!([54], "a restore ends with {reported:?}, and proposed {proposed:x?}"))
            }
        }
    }
}

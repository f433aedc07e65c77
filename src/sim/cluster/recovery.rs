//! Tests `ringkeeper recover`, which rebuilds an ensemble that has permanently lost its quorum.
//!
//! At a random time, the test copies the disks of a few survivors, as a power failure would leave them. The recovery
//! chooses one survivor as the founder. In half of the tests, another member's committed state serves as a
//! backup. The founder must start and become the leader. Only copies are used, so the
//! simulation run itself is unaffected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringkeeper_machines::replica::{
    self, BackupFacts, Inventory, NewEnsemble, NoRecovery, PeerEffect, PeerNews, Replica, State, Survivor,
    plan_recovery, rebuild, tree_rules,
};
use ringkeeper_wire::base::{Now, ServerId, Zxid, path};
use ringkeeper_wire::codec::txn;
use ringkeeper_zab::View;

use super::epochs::EpochFiles;
use super::imports::write_snapshot;
use super::machine::{Machine, MemberMedia};
use super::world::Cluster;
use crate::disk::{Disk, Media};
use crate::failure::Failure;
use crate::rng::Rng;

/// The copy of a survivor's disk, and what was read from it.
struct SurvivorDisk {
    member: usize,
    disk: Disk,
    /// The snapshots and journal segments that were found on the disk.
    inventory: Inventory,
    /// The tree and the sessions after replaying the whole journal.
    state: State,
    /// The member's input for `plan_recovery`.
    facts: Survivor,
}

/// The founder needs no other vote, so it must lead within this many ticks.
const TICKS_MAX: usize = 100;

impl<M: Machine> Cluster<M> {
    pub(super) fn test_recovery(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        let count = self.members.len();
        let drawn: BTreeSet<usize> = (0..count.div_ceil(2)).map(|_| rng.index(count)).collect();
        let intact = drawn.into_iter().filter(|member| !self.members[*member].has_lost_data);
        let survivor_disks = intact.map(|member| self.copy_survivor(member, rng)).collect::<Result<_, _>>()?;
        let backup = self.draw_backup(rng)?;
        self.recover(survivor_disks, backup, rng).map_err(|it| it.breaks(&[81]))
    }

    /// Recovers from the disk of `survivor`, with the state on the disk of `source` as the backup.
    #[cfg(test)]
    pub(super) fn test_recovery_with_backup(&mut self, survivor: usize, source: usize) -> Result<(), Failure> {
        let rng = &mut Rng::new(self.options.seed);
        let (disk, backup) = (self.copy_survivor(survivor, rng)?, self.copy_survivor(source, rng)?.state);
        self.recover(vec![disk], Some(backup), rng).map_err(|it| it.breaks(&[81]))
    }

    fn recover(
        &mut self,
        mut survivor_disks: Vec<SurvivorDisk>,
        backup: Option<State>,
        rng: &mut Rng,
    ) -> Result<(), Failure> {
        let backup_facts = backup.as_ref().map(|it| BackupFacts {
            zxid: it.zxid,
            digest: Some(it.tree.digest()),
            view: logged_view(it),
        });
        // Drop survivors until they have no quorum, because `recover` refuses to run otherwise.
        let plan = loop {
            match decide(&survivor_disks, backup_facts.as_ref())? {
                Ok(plan) => break plan,
                Err(NoRecovery::HasQuorum) => drop(survivor_disks.swap_remove(rng.index(survivor_disks.len()))),
                Err(NoRecovery::NoData) => return Ok(()),
                Err(why) => return Err(format!("members of one ensemble cannot be recovered: {why:?}").into()),
            }
        };
        let last_zxids: Vec<(ServerId, Zxid)> =
            survivor_disks.iter().map(|it| (it.facts.id, it.facts.last_zxid)).collect();
        self.trace(|| format!("a recovery is rehearsed with {last_zxids:?}: {plan:?}"));
        let mut founder =
            survivor_disks.into_iter().find(|it| it.facts.id == plan.founder).ok_or("the founder is not a survivor")?;
        founder.state = plan.choose_state(founder.state, backup);
        self.check_founder(&plan, &founder.state, &last_zxids)?;
        if let Some(backup) =
            backup_facts.filter(|it| !self.ground_truth.lineage_contains(founder.state.zxid.0, it.zxid.0))
        {
            return Err(
                format!("a recovery drops committed transactions that the backup has in {}", backup.zxid).into()
            );
        }
        self.start_founder(&plan, founder, rng.next())?;
        self.summary.recoveries += 1;
        Ok(())
    }

    /// The state on a random member's disk, if all of it is committed, as the state in a backup is.
    fn draw_backup(&self, rng: &mut Rng) -> Result<Option<State>, Failure> {
        let member = rng.index(2 * self.members.len());
        if self.members.get(member).is_none_or(|it| it.has_lost_data) {
            return Ok(None);
        }
        let (state, ledger) = (self.copy_survivor(member, rng)?.state, &self.ground_truth);
        Ok(ledger.lineage_contains(ledger.committed(), state.zxid.0).then_some(state))
    }

    /// Copies a member's files as a power failure would leave them, and reads the facts that `recover` needs.
    fn copy_survivor(&self, member: usize, rng: &mut Rng) -> Result<SurvivorDisk, Failure> {
        let (mut disk, mut epochs) = (self.members[member].disk.clone(), self.members[member].epochs.clone());
        disk.fail_power(rng);
        epochs.fail_power(rng);
        let settings = self.plan.replica_settings(member);
        let ensemble = settings.ensemble.as_ref().ok_or("a standalone server has no quorum to lose")?;
        let unreadable = |error| format!("the disk of member {member} is intact, but cannot be read: {error}");
        let inventory = Inventory::take(&Media(&disk)).map_err(unreadable)?;
        let mut digests = BTreeMap::new();
        let keep_digest =
            |zxid, record: &[u8]| digests.extend(txn::decode(record).ok().and_then(|it| Some((zxid, it.digest?.tree))));
        let state =
            rebuild(&Media(&disk), &inventory, tree_rules(&settings), None, 1, keep_digest).map_err(unreadable)?.state;
        // The active list of servers, a proposed next list, and the member's own entry.
        let (view, offered, own) = match epochs.lists {
            Some(lists) => (lists.views.active, lists.views.next, lists.own),
            None => (ensemble.view.clone(), None, ensemble.own().clone()),
        };
        let facts = Survivor {
            id: ensemble.me,
            accepted_epoch: epochs.accepted.unwrap_or(0),
            current_epoch: epochs.current.unwrap_or(0).max(inventory.epoch),
            last_zxid: state.zxid,
            digests,
            own,
            proposed: logged_view(&state).into_iter().chain(offered.map(Arc::unwrap_or_clone)).collect(),
            view: Arc::unwrap_or_clone(view),
            is_damaged: false,
        };
        Ok(SurvivorDisk { member, disk, inventory, state, facts })
    }

    /// Checks that the founder's state was really proposed, and includes every committed transaction of any survivor.
    fn check_founder(&self, plan: &NewEnsemble, state: &State, last_zxids: &[(ServerId, Zxid)]) -> Result<(), Failure> {
        let (ledger, chosen) = (&self.ground_truth, state.zxid.0);
        if ledger.digest(chosen) != Some(state.tree.digest()) && !ledger.lacks_digest(chosen) {
            return Err(format!("a recovery goes on from a state at {chosen:#x} that nobody proposed").into());
        }
        if !plan.may_lose_writes && !ledger.lineage_contains(chosen, ledger.committed()) {
            return Err(format!("a recovery promises to lose nothing, and loses {:#x}", ledger.committed()).into());
        }
        if let Some((id, end)) =
            last_zxids.iter().find(|(_, end)| !ledger.lineage_contains(chosen, ledger.committed_part(end.0)))
        {
            return Err(format!(
                "a recovery from {chosen:#x} drops committed transactions that server {id} has in {end}"
            )
            .into());
        }
        // The new epoch must be above that of every old member, even a lost member.
        match self.members.iter().find(|member| member.epochs.accepted >= Some(plan.epoch)) {
            Some(member) => Err(format!("a recovery takes an epoch that member {} has reached", member.id).into()),
            None => Ok(()),
        }
    }

    /// Writes the founder's new snapshot and starts the founder. The old files stay, as if `recover` had crashed
    /// midway.
    fn start_founder(&self, plan: &NewEnsemble, founder: SurvivorDisk, seed: u64) -> Result<(), Failure> {
        let SurvivorDisk { member, mut disk, inventory, mut state, facts } = founder;
        let now = self.members[member].clock.now(self.now_us);
        let persistent_count = state.tree.znode_count() - state.tree.ephemeral_count();
        // `found` turns the state into the new ensemble's first state, without sessions and ephemerals.
        let head = plan.found(&mut state, &inventory, now.wall);
        write_snapshot(&mut disk, &head, state)?;
        let mut epochs = EpochFiles::default();
        (epochs.accepted, epochs.current) = (Some(plan.epoch), Some(facts.current_epoch));
        let mut settings = self.plan.replica_settings(member);
        if let Some(ensemble) = &mut settings.ensemble {
            (ensemble.view, ensemble.observer) = (Arc::new(plan.view.clone()), false);
        }
        let booted = replica::boot(&MemberMedia { disk: &disk, epochs: &epochs }, settings, seed, now)
            .map_err(|error| format!("the founder of a new ensemble does not start: {error}"))?;
        let tree = booted.replica.tree();
        let found = (tree.digest(), tree.znode_count(), tree.ephemeral_count(), booted.replica.live_sessions().len());
        if found != (head.digest, persistent_count, 0, 0) {
            return Err(format!("the founder starts with (digest, znodes, ephemerals, sessions) = {found:?}").into());
        }
        lead_alone(booted, plan.epoch, now)
    }
}

fn logged_view(state: &State) -> Option<View> {
    state.tree.get(path::CONFIG).and_then(|node| View::parse(str::from_utf8(node.data()?).ok()?).ok())
}

/// Plans the recovery, with all missing members declared lost. Fails if the plan depends on the order of the survivors.
fn decide(
    survivor_disks: &[SurvivorDisk],
    backup: Option<&BackupFacts>,
) -> Result<Result<NewEnsemble, NoRecovery>, Failure> {
    let mut survivors: Vec<Survivor> = survivor_disks.iter().map(|it| it.facts.clone()).collect();
    // The first call only finds the missing members, which an operator would have to declare lost.
    let lost = match plan_recovery(&survivors, &BTreeSet::new(), backup) {
        Err(NoRecovery::Unaccounted(ids)) => ids.into_iter().collect(),
        _ => BTreeSet::new(),
    };
    let decided = plan_recovery(&survivors, &lost, backup);
    survivors.reverse();
    match plan_recovery(&survivors, &lost, backup) {
        other if other == decided => Ok(decided),
        other => Err(format!("the same survivors give two recovery plans: {decided:?} and {other:?}").into()),
    }
}

/// Drives the founder, with a disk that never fails, until it has established an epoch above `epoch`.
fn lead_alone(booted: replica::Booted, epoch: i64, mut now: Now) -> Result<(), Failure> {
    let (mut replica, mut out) = (booted.replica, booted.effects);
    for _ in 0..TICKS_MAX {
        let asked = std::mem::take(&mut out);
        asked.disk.iter().filter_map(|effect| effect.done()).for_each(|news| replica.on_disk(news, now, &mut out));
        for effect in asked.peer {
            let news = match effect {
                PeerEffect::WriteEpoch { file, epoch } => PeerNews::EpochWritten { file, epoch },
                PeerEffect::WriteLists(_) => PeerNews::ListsWritten,
                PeerEffect::Dial { to, .. } => {
                    return Err(format!("the founder connects to the old member at {to:?}").into());
                }
                _ => continue,
            };
            replica.on_peer(news, now, &mut out);
        }
        now.mono = now.mono.plus_ms(Replica::TICK_MS);
        replica.on_tick(now, &mut out);
        if replica.leads() && replica.last_committed().epoch() > epoch {
            return Ok(());
        }
    }
    Err("the founder of a new ensemble does not become the leader".into())
}

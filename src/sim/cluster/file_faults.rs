//! Damages whole files of a stopped member, and checks its next start. There are three kinds of damage:
//!
//! - One file is emptied, truncated, deleted or replaced by an older copy.
//! - One directory is replaced by an older copy.
//! - The whole disk is replaced by a foreign disk.
//!
//! The member must either start with all its data, or stop voting and destroy nothing (invariant 35). It detects damage
//! by its ensemble identity, and by its progress files. This module also simulates the writing of both.

use std::collections::BTreeSet;

use ringkeeper_state::journal::{DiskEffect, JournalProgress};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};

use super::Sabotage;
use super::epochs::EpochFiles;
use super::machine::Machine;
use super::set_aside::KeptFiles;
use super::world::Cluster;
use crate::disk::{Disk, FileFault};
use crate::failure::{Failure, violation};
use crate::rng::Rng;

/// How many epochs a foreign disk is ahead.
const FOREIGN_EPOCH_LEAD: i64 = 1_000;

/// The file that a fault hits, or the directory that comes back from a backup.
#[derive(Clone, Copy)]
pub(super) enum Target {
    Segment,
    Snapshot,
    AcceptedEpoch,
    CurrentEpoch,
    ProgressFile,
    DataDir,
    DataLogDir,
}

impl Target {
    fn draw(rng: &mut Rng) -> Target {
        match rng.below(10) {
            0..=2 => Target::Segment,
            3 | 4 => Target::Snapshot,
            5 => Target::AcceptedEpoch,
            6 => Target::CurrentEpoch,
            7 => Target::ProgressFile,
            8 => Target::DataDir,
            _ => Target::DataLogDir,
        }
    }
}

#[derive(Default)]
pub(super) struct FileFaultState {
    /// An earlier copy of the member's files.
    backup: Option<Box<(Disk, EpochFiles)>>,
    /// The last progress that the replica wants stored. The files may still have an older value.
    pub(super) progress: Option<JournalProgress>,
    /// The (accepted, current) epochs that the replica last used. An epoch write cut off by a crash does not count.
    epochs: (i64, i64),
    /// The value of `epochs` when a file was damaged. Cleared at the member's next start.
    pub epochs_before_damage: Option<(i64, i64)>,
    /// The last start found damage, and the member has not received new data from a leader yet.
    pub is_damaged: bool,
    /// The member has the disk of another ensemble.
    pub is_foreign: bool,
    pub kept: KeptFiles,
    /// Set while the disk has committed writes that the other members have lost.
    pub lost_writes: Option<super::rollbacks::LostWrites>,
}

impl FileFaultState {
    /// Suspends file faults until the replica next reports its progress. Called if a start finds records that were
    /// still in flight at the crash. No progress file covers those records yet, so the member could not detect their
    /// loss.
    pub(super) fn suspend_until_next_progress(&mut self) {
        self.progress = None;
    }
}

impl<M: Machine> Cluster<M> {
    /// Passes a starting member its stored ensemble identity, and a new identity in case it needs to create one.
    pub(super) fn load_ensemble_identity(&mut self, member: usize) {
        let is_ignored = self.is_sabotaged(Sabotage::NoIdentities);
        let this = &mut self.members[member];
        // Unique for each member and incarnation.
        let fresh = EnsembleId::from_random((u64::from(this.incarnation) << 8 | member as u64) << 1);
        if let Some(server) = this.server.as_mut().filter(|_| !is_ignored) {
            server.machine.on_identity(this.epochs.identity, fresh);
        }
    }

    /// Fetches the replica's progress and identity after a turn. Writes them to the disk only if `is_due`, because a
    /// real server writes them in the background.
    pub(super) fn store_progress_and_identity(&mut self, member: usize, is_due: bool) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let Some(server) = &this.server else { return Ok(()) };
        let (progress, identity) = server.machine.progress_and_identity();
        this.file_faults.epochs = server.machine.epochs();
        this.file_faults.progress = progress.or(this.file_faults.progress);
        if !is_due {
            return Ok(());
        }
        // Update either dataDir (0) or dataLogDir (1), so that their progress files can differ.
        let directory = self.summary.steps as usize % 2;
        this.epochs.progress_files[directory] = this.file_faults.progress.or(this.epochs.progress_files[directory]);
        this.epochs.identity = identity.or(this.epochs.identity);
        // The first identity that any member agrees to must remain the only one.
        match identity.and_then(Identity::agreed).filter(|_| !this.file_faults.is_foreign) {
            Some(id) if *self.ground_truth.identity.get_or_insert(id) != id => {
                Err(violation!([51], "member {member} agrees to a second identity, {id}"))
            }
            _ => Ok(()),
        }
    }

    /// Writes the progress files immediately if the member has found damage. They record what the member is missing.
    pub(super) fn record_damage_on_disk(&mut self, member: usize) {
        let this = &mut self.members[member];
        let progress = this.server.as_ref().and_then(|server| server.machine.progress_and_identity().0);
        if this.file_faults.is_damaged {
            (this.file_faults.progress, this.epochs.progress_files) = (progress, [progress; 2]);
        }
    }

    /// Keeps a copy of the member's files, for later faults that bring back outdated files.
    pub(super) fn save_file_copies(&mut self, member: usize) {
        let this = &mut self.members[member];
        this.file_faults.backup = Some(Box::new((this.disk.clone(), this.epochs.clone())));
    }

    /// Damages `target`, or a random file if it is `None`. Returns whether the fault was injected.
    pub(super) fn inject_file_fault(&mut self, member: usize, target: Option<Target>) -> bool {
        let has_progress_files = !self.is_sabotaged(Sabotage::NoNotes);
        let (this, rng) = (&mut self.members[member], &mut self.disk_rng);
        let Some(progress) = this.file_faults.progress else { return false };
        // `snapshot_epoch` is the highest epoch in a snapshot's header. If the replica has not used that epoch yet, the
        // snapshot was completed just before the crash. No progress file covers it, so the member could not detect its
        // loss.
        if this.epochs.snapshot_epoch > this.file_faults.epochs.1 {
            return false;
        }
        // Bring both progress files up to date first. A member can detect only the loss of what they cover.
        this.epochs.progress_files = [Some(progress).filter(|_| has_progress_files); 2];
        let before = this.file_faults.epochs;
        let (old_disk, old) = this.file_faults.backup.as_deref().cloned().unwrap_or_default();
        let how = *rng.pick(&[FileFault::Emptied, FileFault::Truncated, FileFault::Missing, FileFault::Older]);
        // An epoch file holds a decimal number. Truncation drops its last digit, and -1 stands for an empty file.
        let damage_epoch = |epoch: Option<i64>, old| match how {
            FileFault::Emptied => Some(-1),
            FileFault::Truncated => epoch.map(|epoch| epoch / 10),
            FileFault::Missing => None,
            FileFault::Older => old,
        };
        let files = &mut this.epochs;
        let what = match target.unwrap_or_else(|| Target::draw(rng)) {
            Target::Segment => this.disk.damage_segment(how, &old_disk, rng),
            Target::Snapshot => this.disk.damage_snapshot(how, &old_disk, rng),
            Target::AcceptedEpoch => {
                files.accepted = damage_epoch(files.accepted, old.accepted);
                "acceptedEpoch".to_owned()
            }
            Target::CurrentEpoch => {
                files.current = damage_epoch(files.current, old.current);
                "currentEpoch".to_owned()
            }
            Target::ProgressFile => {
                let directory = rng.index(2);
                files.progress_files[directory] = old.progress_files[directory].filter(|_| how == FileFault::Older);
                "has-journal".to_owned()
            }
            Target::DataDir => {
                this.disk.take_snapshots_of(old_disk);
                (files.accepted, files.current, files.current_tmp) = (old.accepted, old.current, None);
                files.progress_files[0] = old.progress_files[0].filter(|_| has_progress_files);
                "dataDir, from a backup".to_owned()
            }
            Target::DataLogDir => {
                this.disk.take_segments_of(old_disk);
                files.progress_files[1] = old.progress_files[1].filter(|_| has_progress_files);
                "dataLogDir, from a backup".to_owned()
            }
        };
        (this.has_lost_data, this.file_faults.epochs_before_damage) = (true, Some(before));
        self.summary.damaged_disks += 1;
        self.trace(|| format!("a file fault on member {member}: {how:?}, {what}"));
        true
    }

    /// If a member has accepted its disk after a file fault, checks that its epochs have not decreased.
    pub(super) fn check_trusted_epochs(&mut self, member: usize, epochs: (i64, i64)) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let Some((accepted, current)) = this.file_faults.epochs_before_damage.take() else { return Ok(()) };
        this.has_lost_data = false;
        // A member without an acceptedEpoch file derives the epoch from its data, with the same result at every start.
        // Store that value, so that the other checks find an accepted epoch.
        this.epochs.accepted.get_or_insert(epochs.0);
        match (epochs.0 < accepted, epochs.1 < current) {
            (false, false) => Ok(()),
            _ => {
                Err(violation!([35], "member {member} votes with the epochs {epochs:?}, it had {accepted}, {current}"))
            }
        }
    }

    /// Gives a member a foreign disk with higher epochs. Does nothing and returns false unless all members have an
    /// agreed identity, by which they can recognize the disk.
    pub(super) fn mount_foreign_disk(&mut self, member: usize) -> bool {
        let is_agreed = |it: &EpochFiles| it.identity.is_some_and(|it| it.is_agreed);
        let all_have_identity = self.members.iter().all(|it| is_agreed(&it.epochs) && !it.has_lost_data);
        let is_sabotaged = self.is_sabotaged(Sabotage::NoIdentities);
        let this = &mut self.members[member];
        let Some(accepted) =
            this.epochs.accepted.filter(|_| (all_have_identity || is_sabotaged) && !self.plan.reconfigs)
        else {
            return false;
        };
        (this.epochs.accepted, this.epochs.current) =
            (Some(accepted + FOREIGN_EPOCH_LEAD), Some(accepted + FOREIGN_EPOCH_LEAD));
        this.epochs.identity = Some(Identity { id: EnsembleId::from_random(u64::MAX), is_agreed: true });
        (this.has_lost_data, this.file_faults.is_foreign) = (true, true);
        self.summary.lost_disks += 1;
        self.trace(|| format!("member {member} gets the disk of another ensemble"));
        true
    }

    pub(super) fn has_foreign_disk(&self) -> bool {
        self.members.iter().any(|member| member.file_faults.is_foreign)
    }

    /// Empties the foreign disk, as the server's log advises the operator to do.
    pub(super) fn empty_foreign_disk(&mut self) {
        let foreign = self.members.iter().position(|member| member.file_faults.is_foreign);
        if let Some(member) = foreign {
            self.kill(member);
            self.lose_disk(member);
        }
    }

    /// Fails if this effect would destroy data on a foreign disk, or on a damaged disk that has no new data yet.
    pub(super) fn check_disk_is_kept(&self, member: usize, effect: &DiskEffect) -> Result<(), Failure> {
        let this = &self.members[member];
        let destroys = match effect {
            DiskEffect::DeleteSegment(_) | DiskEffect::DeleteSnapshot(_) => this.file_faults.is_damaged,
            DiskEffect::PrepareSegment { segment, recycle, .. } => {
                this.file_faults.is_damaged && (recycle.is_some() || this.disk.segment(*segment).is_some())
            }
            DiskEffect::WriteBatch(batch) => this.file_faults.is_foreign && batch.record_count > 0,
            DiskEffect::SetAsideHistory { .. } => this.file_faults.is_foreign,
            _ => false,
        };
        if destroys {
            Err(violation!([35, 51], "{:.80} on a disk that must be kept", format!("{effect:?}")))
        } else {
            Ok(())
        }
    }

    /// Checks that all members agree on one ensemble identity, if all are running.
    pub(super) fn must_share_an_identity(&mut self) -> Result<(), Failure> {
        let is_due = M::IS_REAL_REPLICA
            && self.ground_truth.is_ensemble
            && self.liveness.kept_down.is_empty()
            && !self.plan.hostile_peers;
        let end = self.now_us + self.plan.election_us();
        while is_due && !self.is_sabotaged(Sabotage::NoIdentities) {
            let identities: BTreeSet<_> = self.members.iter().map(|member| member.epochs.identity).collect();
            if identities.len() == 1 && identities.iter().all(|it| it.is_some_and(|it| it.is_agreed)) {
                break;
            }
            if self.now_us > end {
                return Err(violation!([51], "after the faults ended, the identities are {identities:?}"));
            }
            self.run_until(self.now_us + 50_000)?;
        }
        Ok(())
    }
}

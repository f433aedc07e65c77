//! What operators and machines do to the files of a stopped member: one file is emptied, cut, missing or an older copy, one directory
//! is of another time, or the whole disk is another ensemble's. The member comes back with all that it had, or it has no vote and
//! destroys nothing (invariant 35). The notes and the identity, which show it, are kept here, too.

use std::collections::BTreeSet;

use ringkeeper_machines::replica::Note;
use ringkeeper_state::journal::DiskEffect;
use ringkeeper_wire::codec::stamp::{EnsembleId, Identity};

use super::super::disk::{Disk, Mishap};
use super::Sabotage;
use super::epochs::EpochFiles;
use super::machine::Machine;
use super::world::Cluster;

/// By so many epochs the other ensemble is ahead.
const AHEAD: i64 = 1_000;

#[derive(Default)]
pub struct Mishaps {
    /// The files as they once were.
    backup: Option<Box<(Disk, EpochFiles)>>,
    /// What the replica has last wanted noted. The files lag behind.
    note: Option<Note>,
    /// The accepted and the current epoch that it has last acted on. A write that ends with its life promises nothing.
    epochs: (i64, i64),
    /// Those before a mishap that no start has seen yet.
    pub unseen: Option<(i64, i64)>,
    /// The last start has found damage, and no leader has mended it.
    pub is_damaged: bool,
    pub is_foreign: bool,
}

impl Mishaps {
    /// A start has found records that had not landed before the crash. Until a turn has noted them, nothing could show their loss.
    pub fn outdate_note(&mut self) {
        self.note = None;
    }
}

impl<M: Machine> Cluster<M> {
    /// A member has started.
    pub(super) fn give_identity(&mut self, member: usize) {
        let is_ignored = self.is_sabotaged(Sabotage::NoIdentities);
        let this = &mut self.members[member];
        let fresh = EnsembleId::of_chance((u64::from(this.life) << 8 | member as u64) << 1);
        if let Some(server) = this.server.as_mut().filter(|_| !is_ignored) {
            server.machine.on_identity(this.epochs.identity, fresh);
        }
    }

    /// A turn is over. `is_due`: the thread that writes notes and identity gets to it.
    pub(super) fn keep_ledger(&mut self, member: usize, is_due: bool) -> Result<(), String> {
        let this = &mut self.members[member];
        let Some(server) = &this.server else { return Ok(()) };
        let (note, identity) = server.machine.ledger();
        this.mishaps.epochs = server.machine.epochs();
        this.mishaps.note = note.or(this.mishaps.note);
        if !is_due {
            return Ok(());
        }
        let directory = self.summary.steps as usize % 2;
        this.epochs.notes[directory] = this.mishaps.note.or(this.epochs.notes[directory]);
        this.epochs.identity = identity.or(this.epochs.identity);
        match identity.and_then(Identity::agreed).filter(|_| !this.mishaps.is_foreign) {
            Some(id) if *self.history.identity.get_or_insert(id) != id => {
                Err(format!("member {member} agrees to a second identity, {id} (invariant 51)"))
            }
            _ => Ok(()),
        }
    }

    /// A member that has found damage writes at once what it is missing.
    pub(super) fn note_damage(&mut self, member: usize) {
        let this = &mut self.members[member];
        let note = this.server.as_ref().and_then(|server| server.machine.ledger().0);
        if this.mishaps.is_damaged {
            (this.mishaps.note, this.epochs.notes) = (note, [note; 2]);
        }
    }

    pub(super) fn back_up(&mut self, member: usize) {
        let this = &mut self.members[member];
        this.mishaps.backup = Some(Box::new((this.disk.clone(), this.epochs.clone())));
    }

    /// Returns whether a file has changed.
    pub(super) fn befall(&mut self, member: usize) -> bool {
        let has_notes = !self.is_sabotaged(Sabotage::NoNotes);
        let (this, rng) = (&mut self.members[member], &mut self.disk_dice);
        let Some(note) = this.mishaps.note else { return false };
        // What was written in the last moment before a crash is in no note, and nothing can show its loss.
        if this.epochs.vouched > this.mishaps.epochs.1 {
            return false;
        }
        this.epochs.notes = [Some(note).filter(|_| has_notes); 2];
        let before = this.mishaps.epochs;
        let (old_disk, old) = this.mishaps.backup.as_deref().cloned().unwrap_or_default();
        let how = *rng.pick(&[Mishap::Emptied, Mishap::Cut, Mishap::Missing, Mishap::Older]);
        let spoil = |epoch: Option<i64>, old| match how {
            Mishap::Emptied => Some(-1),
            Mishap::Cut => epoch.map(|epoch| epoch / 10),
            Mishap::Missing => None,
            Mishap::Older => old,
        };
        let files = &mut this.epochs;
        let what = match rng.below(10) {
            0..=2 => this.disk.spoil_segment(how, &old_disk, rng),
            3 | 4 => this.disk.spoil_snapshot(how, &old_disk, rng),
            5 => {
                files.accepted = spoil(files.accepted, old.accepted);
                "acceptedEpoch".to_owned()
            }
            6 => {
                files.current = spoil(files.current, old.current);
                "currentEpoch".to_owned()
            }
            7 => {
                let directory = rng.index(2);
                files.notes[directory] = old.notes[directory].filter(|_| how == Mishap::Older);
                "has-journal".to_owned()
            }
            8 => {
                this.disk.take_snapshots_of(old_disk);
                (files.accepted, files.current, files.current_tmp) = (old.accepted, old.current, None);
                files.notes[0] = old.notes[0].filter(|_| has_notes);
                "dataDir, from a backup".to_owned()
            }
            _ => {
                this.disk.take_segments_of(old_disk);
                files.notes[1] = old.notes[1].filter(|_| has_notes);
                "dataLogDir, from a backup".to_owned()
            }
        };
        (this.lost, this.mishaps.unseen) = (true, Some(before));
        self.summary.damaged_disks += 1;
        self.note(|| format!("a mishap on member {member}: {how:?}, {what}"));
        true
    }

    /// A start has believed its disk after a mishap. The history is judged by the caller.
    pub(super) fn judge_belief(&mut self, member: usize, epochs: (i64, i64)) -> Result<(), String> {
        let this = &mut self.members[member];
        let Some((accepted, current)) = this.mishaps.unseen.take() else { return Ok(()) };
        this.lost = false;
        // Every start would take the same from the history.
        this.epochs.accepted.get_or_insert(epochs.0);
        match (epochs.0 < accepted, epochs.1 < current) {
            (false, false) => Ok(()),
            _ => Err(format!(
                "member {member} votes with the epochs {epochs:?}, it had {accepted}, {current} (invariant 35)"
            )),
        }
    }

    /// Gives a member the disk of an ensemble that has seen more elections. Returns whether all others can tell.
    pub(super) fn mount_foreign_disk(&mut self, member: usize) -> bool {
        let is_agreed = |it: &EpochFiles| it.identity.is_some_and(|it| it.is_agreed);
        let can_tell = self.members.iter().all(|it| is_agreed(&it.epochs) && !it.lost);
        let is_sabotaged = self.is_sabotaged(Sabotage::NoIdentities);
        let this = &mut self.members[member];
        let Some(accepted) = this.epochs.accepted.filter(|_| (can_tell || is_sabotaged) && !self.plan.reconfigs) else {
            return false;
        };
        (this.epochs.accepted, this.epochs.current) = (Some(accepted + AHEAD), Some(accepted + AHEAD));
        this.epochs.identity = Some(Identity { id: EnsembleId::of_chance(u64::MAX), is_agreed: true });
        (this.lost, this.mishaps.is_foreign) = (true, true);
        self.summary.lost_disks += 1;
        self.note(|| format!("member {member} gets the disk of another ensemble"));
        true
    }

    pub(super) fn has_foreign_disk(&self) -> bool {
        self.members.iter().any(|member| member.mishaps.is_foreign)
    }

    /// The operator does what the log says.
    pub(super) fn empty_foreign_disk(&mut self) {
        let foreign = self.members.iter().position(|member| member.mishaps.is_foreign);
        if let Some(member) = foreign {
            self.kill(member);
            self.lose_disk(member);
        }
    }

    /// A disk that is damaged, or another ensemble's, stays as it is until a leader has given it a history.
    pub(super) fn judge_keeping(&self, member: usize, effect: &DiskEffect) -> Result<(), String> {
        let this = &self.members[member];
        let destroys = match effect {
            DiskEffect::DeleteSegment(_) | DiskEffect::DeleteSnapshot(_) => this.mishaps.is_damaged,
            DiskEffect::PrepareSegment { segment, recycle, .. } => {
                this.mishaps.is_damaged && (recycle.is_some() || this.disk.segment(*segment).is_some())
            }
            DiskEffect::WriteBatch(batch) => this.mishaps.is_foreign && batch.record_count > 0,
            DiskEffect::SetAsideHistory { .. } => this.mishaps.is_foreign,
            _ => false,
        };
        if destroys {
            Err(format!("{:.80} on a disk that must be kept (invariants 35, 51)", format!("{effect:?}")))
        } else {
            Ok(())
        }
    }

    /// Where all voters run, all members come to one identity.
    pub(super) fn must_share_an_identity(&mut self) -> Result<(), String> {
        let is_due = M::SPEAKS_ZAB && self.history.has_leaders && self.calm.away.is_empty() && !self.plan.strangers;
        let end = self.now + self.plan.election_us();
        while is_due && !self.is_sabotaged(Sabotage::NoIdentities) {
            let identities: BTreeSet<_> = self.members.iter().map(|member| member.epochs.identity).collect();
            if identities.len() == 1 && identities.iter().all(|it| it.is_some_and(|it| it.is_agreed)) {
                break;
            }
            if self.now > end {
                return Err(format!("in the calm the identities are {identities:?} (invariant 51)"));
            }
            self.run_until(self.now + 50_000)?;
        }
        Ok(())
    }
}

//! Questions about the past, put to the members' disks at any moment, and compared with the model (invariant 55).
//!
//! They have random numbers of their own, and change nothing. Only in one run of eight does the purge spare files.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Deref;
use std::rc::Rc;

use ringkeeper_history::{Bounds, Error, Files, Folder, Source, Stored, committed, earlier};
use ringkeeper_state::journal::{DiskEffect, Reach, SegmentId, Succession};
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::marks::mark;

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::disk::Disk;
use crate::failure::{Failure, broken};
use crate::past::Examiner;
use crate::rng::Rng;

/// How many of a member's ticks in a thousand have questions.
const ASKS_PER_MILLE: u64 = 12;
const SWEEPS_PER_MILLE: u64 = 3;

pub struct PastChecker {
    rng: Rng,
    pub(super) asks_per_mille: u64,
    /// In a scenario, every purge spares the history within these bounds.
    pub(super) spares_within: Option<Bounds>,
    /// The folders `history` and `earlier` of each member. They outlive every fault of the disk, so their files get out
    /// of date.
    folders: BTreeMap<usize, RefCell<BTreeMap<String, Shared>>>,
    /// The members whose earlier files may be damaged.
    kept_damage: BTreeSet<usize>,
    /// The members whose disk has been small or full. They learn late that it is so no more.
    pub(super) seen_full: BTreeSet<usize>,
    /// What each member has last noted as committed.
    noted: BTreeMap<usize, Reach>,
    /// The floor of a member's next journal, and the state that its history must then still reach.
    due: BTreeMap<usize, (SegmentId, Zxid)>,
    /// The oldest snapshot that each member was last told to spare, with its life and its journal then.
    spared: BTreeMap<usize, (u32, u64, Zxid)>,
}

impl PastChecker {
    pub fn new(seed: u64) -> PastChecker {
        PastChecker {
            rng: Rng::new(seed ^ 0x9a57),
            asks_per_mille: ASKS_PER_MILLE,
            spares_within: None,
            folders: BTreeMap::new(),
            spared: BTreeMap::new(),
            noted: BTreeMap::new(),
            kept_damage: BTreeSet::new(),
            seen_full: BTreeSet::new(),
            due: BTreeMap::new(),
        }
    }

    /// Leaves the member's earlier segments without a state to begin from.
    #[cfg(test)]
    pub(super) fn lose_bases(&mut self, member: usize) {
        let is_base = |name: &str| snapshot::zxid_of_file_name(name).is_some() || name == SegmentId(0).file_name();
        self.folders[&member].borrow_mut().retain(|name, _| !is_base(name));
    }

    /// Deletes the member's earlier segments up to `last`, as a sweep with tight bounds does.
    #[cfg(test)]
    pub(super) fn sweep_through(&mut self, member: usize, last: SegmentId) {
        self.folders[&member].borrow_mut().retain(|name, _| SegmentId::from_file_name(name).is_none_or(|id| id > last));
    }
}

struct MemberFiles<'a> {
    disk: &'a Disk,
    history: &'a RefCell<BTreeMap<String, Shared>>,
}

type Shared = Rc<[u8]>;

struct Borrowed<T>(T);

impl<T: Deref<Target = [u8]>> Stored for Borrowed<T> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let rest = self.0.get(offset as usize..).unwrap_or_default();
        rest[..rest.len().min(length)].clone_into(into);
        Ok(())
    }
}

impl Files for MemberFiles<'_> {
    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        Ok(match folder {
            Folder::Snapshots => self.disk.snapshot_zxids().into_iter().map(snapshot::file_name).collect(),
            Folder::Journal => self.disk.segment_ids().into_iter().map(SegmentId::file_name).collect(),
            _ => self.history.borrow().keys().cloned().collect(),
        })
    }

    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>> {
        let open = || -> Option<Box<dyn Stored + '_>> {
            Some(match folder {
                Folder::Snapshots => {
                    Box::new(Borrowed(self.disk.snapshot(snapshot::zxid_of_file_name(name)?)?.clone()))
                }
                Folder::Journal => Box::new(Borrowed(self.disk.segment(SegmentId::from_file_name(name)?)?.as_slice())),
                _ => Box::new(Borrowed(self.history.borrow().get(name)?.clone())),
            })
        };
        open().ok_or(io::ErrorKind::NotFound.into())
    }

    fn put(&self, name: &str, bytes: &[u8]) -> bool {
        self.history.borrow_mut().insert(name.to_owned(), bytes.into());
        true
    }

    fn remove(&self, _: Folder, name: &str) {
        self.history.borrow_mut().remove(name);
    }
}

fn draw_bounds(rng: &mut Rng) -> Bounds {
    let age_ms = if rng.chance(300) { 1 + rng.below(8_000) } else { u64::MAX };
    Bounds { age_ms, bytes: if rng.chance(300) { 1 + rng.below(400_000) } else { u64::MAX }, ..Bounds::NONE }
}

/// Deleted files come back after a power failure, in any order.
fn has_holes(disk: &Disk, floor: SegmentId) -> bool {
    disk.segment_ids().windows(2).any(|pair| pair[0] >= floor && pair[1].0 != pair[0].0 + 1)
        || disk.snapshot_zxids().into_iter().any(|zxid| !disk.is_whole(zxid))
}

/// A synchronization has not shortened the history, nor does the sweep without bounds.
fn check_reach(files: &dyn Files, reach: Reach, due: Option<Zxid>) -> Result<(), Failure> {
    let (Some(due), bounds) = (due, Bounds::NONE) else { return Ok(()) };
    let source = Source::new(files, reach, &bounds, WallMs(0));
    match source.drop_unneeded(&earlier::list(files)).and_then(|()| source.start()) {
        Ok((start, _)) if start <= due => Ok(()),
        start => Err(format!("the history began at {due} before a synchronization, and now at {start:?}").into()),
    }
}

impl<M: Machine> Cluster<M> {
    /// Otherwise the member may give up its past to make room.
    fn has_ample_room(&self, member: usize) -> bool {
        // A member measures its disk only now and then.
        let (filled_until, volume) = (self.members[member].filled_until, self.room(member).volumes[0]);
        (filled_until == 0 || self.now > filled_until.saturating_add(3_000_000))
            && volume.free > 3 * volume.own + 4 * self.plan.segment_bytes
            && volume.free_files > 16
            && !(self.past.seen_full.contains(&member) && mark("a cleared disk may still seem full"))
    }

    /// What a driver does before the disk effects of a new lineage.
    pub(super) fn keep_past(&mut self, member: usize, succession: Succession, effects: &[DiskEffect]) {
        let has_room = self.has_ample_room(member);
        let (this, past) = (&mut self.members[member], &mut self.past);
        let files = MemberFiles { disk: &this.disk, history: past.folders.entry(member).or_default() };
        if this.flip.is_some()
            || !this.corruptions.is_empty()
            || succession.earlier.is_some_and(|it| has_holes(&this.disk, it.floor))
        {
            past.kept_damage.insert(member);
        }
        let is_whole = self.summary.damaged_disks + self.summary.lost_disks == 0 && !this.file_faults.is_damaged;
        let is_continued = !effects.iter().any(|it| matches!(it, DiskEffect::SetAsideHistory { .. }));
        let noted = past
            .noted
            .remove(&member)
            .filter(|it| has_room && is_whole && is_continued && this.disk.heads().all(|head| head.floor <= it.floor));
        let has_journal =
            |reach: &Reach| this.disk.heads().any(|it| it.floor == reach.floor && it.zxid < reach.through);
        let start = noted.filter(has_journal).and_then(|reach| {
            let bounds = Bounds::NONE;
            // The links of an abandoned attempt are no past that must stay. A copy is swept, so the product still meets
            // them.
            let copy = MemberFiles { history: &files.history.clone(), ..files };
            let source = Source::new(&copy, reach, &bounds, WallMs(0));
            source.drop_unneeded(&earlier::list(&copy)).and_then(|()| source.start()).ok()
        });
        past.due.remove(&member);
        past.due.extend(start.map(|(zxid, _)| (member, (succession.floor, zxid))));
        if let Ok(Some(kept)) = earlier::prepare(&files, succession) {
            let snapshots =
                kept.snapshots.iter().filter_map(|it| Some((snapshot::file_name(*it), &this.disk.snapshot(*it)?[..])));
            let segments = kept.segments.iter().filter_map(|it| Some((it.file_name(), &this.disk.segment(*it)?[..])));
            snapshots.chain(segments).for_each(|(name, bytes)| _ = files.put(&name, bytes));
            files.put(&earlier::note_name(succession.floor), &kept.note);
        }
    }

    /// What a server's thread `history` does at each of its ticks, and now and then a user's questions.
    pub(super) fn tend_history(&mut self, member: usize) -> Result<(), Failure> {
        // Other sabotages are to be found by their own checks.
        if self.options.sabotage.is_some_and(|it| it != Sabotage::PastShowsProposals) {
            return Ok(());
        }
        let has_room = self.has_ample_room(member);
        let (this, past) = (&mut self.members[member], &mut self.past);
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return Ok(()) };
        replica.spare_history(past.spares_within.is_some() || self.options.seed.is_multiple_of(8));
        let Some(standing) = replica.standing() else { return Ok(()) };
        let files = MemberFiles { disk: &this.disk, history: past.folders.entry(member).or_default() };
        let (now, mut rng) = (this.clock.now(self.now).wall, past.rng.fork());
        let (bounds, is_harmed) = (draw_bounds(&mut rng), this.lost || self.summary.damaged_disks > 0);
        if standing.is_short || !has_room {
            past.spared.remove(&member);
        }
        if let Some((life, journal, zxid)) = past.spared.get(&member).copied()
            && (life, journal) == (this.life, standing.durable.journal)
            && this.disk.snapshot(zxid).is_none()
            && !is_harmed
        {
            return Err(broken!([55], "member {member} has purged the snapshot of {zxid}, which was spared"));
        }
        if let Some(retained) = standing.purge_retains {
            let bounds = past.spares_within.as_ref().unwrap_or(&bounds);
            let spared =
                Source::new(&files, standing.durable, bounds, now).spared(retained).map_err(|it| it.to_string())?;
            past.spared.remove(&member);
            let must_stay = |zxid: &&Zxid| this.disk.is_whole(**zxid) || !mark("a damaged snapshot need not be spared");
            let oldest = spared.snapshots.iter().find(must_stay);
            past.spared.extend(oldest.map(|zxid| (member, (this.life, standing.durable.journal, *zxid))));
            replica.on_spared(spared);
        }
        let claimed = if self.options.sabotage.is_some() { Some(standing.durable.through) } else { standing.committed };
        let Some(reach) = committed::part_of(&files, standing.durable, claimed) else { return Ok(()) };
        committed::write(&files, reach);
        past.noted.insert(member, reach);
        let due = past
            .due
            .remove(&member)
            .filter(|(floor, _)| *floor == reach.floor && !is_harmed && self.summary.lost_disks == 0);
        check_reach(&files, standing.durable, due.map(|it| it.1))
            .map_err(|why| why.context(format!("member {member}")).breaks(&[64]))?;
        if rng.chance(SWEEPS_PER_MILLE) && !self.plan.is_scripted {
            let _ = Source::new(&files, standing.durable, &bounds, now).drop_unneeded(&earlier::list(&files));
        }
        let is_model_behind =
            reach.through.0 > self.ledger.committed() && self.ledger.may_be_committed(reach.through.0);
        if is_model_behind || !rng.chance(past.asks_per_mille) {
            return Ok(());
        }
        let mut source = Source::new(&files, reach, &bounds, now);
        source.block_bytes = 1 << rng.below(12);
        let may_be_damaged = is_harmed
            || past.kept_damage.contains(&member)
            || this.flip.is_some()
            || !this.corruptions.is_empty()
            || has_holes(&this.disk, reach.floor);
        let (model, tree) = (&self.ledger.commits.model, replica.tree());
        let is_excused = |error: &Error| match error {
            Error::Damaged(gap) if gap.file.is_none() => true,
            Error::Damaged(_) | Error::NoSnapshot(_) => may_be_damaged,
            Error::Empty => {
                may_be_damaged || !this.disk.heads().any(|it| it.floor == reach.floor && it.zxid <= reach.through)
            }
            _ => false,
        };
        let examiner =
            Examiner { source, through: reach.through.0, model, tree, may_be_damaged, is_excused: &is_excused };
        examiner
            .ask(&mut rng, &mut self.summary)
            .map_err(|why| why.context(format!("member {member}, {bounds:?} at {now:?}, {reach:?}")).breaks(&[55]))
    }
}

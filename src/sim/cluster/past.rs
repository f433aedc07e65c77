//! Runs the history on the simulated members' disks, and checks it at random times.
//!
//! - Queries must agree with the model, and a purge must spare the snapshots that they need (invariant 55).
//! - A synchronization must not shorten the history (invariant 64). So when a member replaces its journal, it keeps the
//!   old snapshots and segments as earlier files. A *sweep* deletes the earlier files that are no longer needed.
//!
//! The queries have their own random number generator, and do not affect the run. Purges spare files in only one run of
//! eight.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Deref;
use std::rc::Rc;

use ringkeeper_history::{Bounds, Error, Files, Folder, Source, Stored, committed, earlier};
use ringkeeper_state::journal::{Reach, SegmentId, Succession};
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::marks::mark;

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::disk::Disk;
use crate::failure::{Failure, violation};
use crate::past::HistoryChecker;
use crate::rng::Rng;

/// The probability of a query at each tick of a member, in thousandths.
const QUERIES_PER_MILLE: u64 = 12;
const SWEEPS_PER_MILLE: u64 = 3;

pub(super) struct PastChecker {
    rng: Rng,
    /// `QUERIES_PER_MILLE`, unless a scripted scenario changes it.
    pub(super) queries_per_mille: u64,
    /// In a scenario, every purge spares the history within these bounds.
    pub(super) purge_keeps_history_within: Option<Bounds>,
    /// The files in each member's directories `history` and `earlier`. Disk faults do not touch them, so they can
    /// become outdated.
    directories: BTreeMap<usize, RefCell<BTreeMap<String, Shared>>>,
    /// The members whose earlier files may be damaged.
    damaged_earlier_files: BTreeSet<usize>,
    /// The members whose disk has ever been small or full. They may notice new free space late.
    pub(super) seen_full: BTreeSet<usize>,
    /// The part of its journal that each member has last recorded as committed.
    committed_ranges: BTreeMap<usize, Reach>,
    /// By member: (floor of its new journal, zxid to which its history must still reach back).
    required_start: BTreeMap<usize, (SegmentId, Zxid)>,
    /// By member: (incarnation, journal id, zxid of the oldest snapshot that the last purge had to spare).
    spared: BTreeMap<usize, (u32, u64, Zxid)>,
}

impl PastChecker {
    pub(super) fn new(seed: u64) -> PastChecker {
        PastChecker {
            rng: Rng::new(seed ^ 0x9a57),
            queries_per_mille: QUERIES_PER_MILLE,
            purge_keeps_history_within: None,
            directories: BTreeMap::new(),
            spared: BTreeMap::new(),
            committed_ranges: BTreeMap::new(),
            damaged_earlier_files: BTreeSet::new(),
            seen_full: BTreeSet::new(),
            required_start: BTreeMap::new(),
        }
    }

    /// Deletes the snapshots and the first segment from the earlier files, so that the rest cannot be replayed.
    #[cfg(test)]
    pub(super) fn lose_replay_bases(&mut self, member: usize) {
        let is_base = |name: &str| snapshot::zxid_of_file_name(name).is_some() || name == SegmentId(0).file_name();
        self.directories[&member].borrow_mut().retain(|name, _| !is_base(name));
    }

    /// Deletes the member's earlier segments up to `last`, as a sweep with tight bounds does.
    #[cfg(test)]
    pub(super) fn sweep_through(&mut self, member: usize, last: SegmentId) {
        self.directories[&member]
            .borrow_mut()
            .retain(|name, _| SegmentId::from_file_name(name).is_none_or(|id| id > last));
    }
}

/// Presents a simulated disk to the history code. `history` holds the history's own files.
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

/// Whether a segment is missing or a snapshot is damaged. A power failure can bring back any subset of deleted files.
fn has_holes(disk: &Disk, floor: SegmentId) -> bool {
    disk.segment_ids().windows(2).any(|pair| pair[0] >= floor && pair[1].0 != pair[0].0 + 1)
        || disk.snapshot_zxids().into_iter().any(|zxid| !disk.is_intact(zxid))
}

/// Whether the range has a snapshot. One that was purged, and that a power failure has brought back, does not count: it
/// may lack the segments after it.
fn has_kept_snapshot(disk: &Disk, reach: Reach) -> bool {
    disk.snapshot_headers().any(|it| disk.is_kept(it.zxid) && it.floor == reach.floor && it.zxid <= reach.through)
}

/// Checks that the history still reaches back to `required_start`, even after a sweep without age or size limits.
fn check_reach(files: &dyn Files, reach: Reach, required_start: Option<Zxid>) -> Result<(), Failure> {
    let (Some(required_start), bounds) = (required_start, Bounds::NONE) else { return Ok(()) };
    let source = Source::new(files, reach, &bounds, WallMs(0));
    match source.drop_unneeded(&earlier::list(files)).and_then(|()| source.start()) {
        Ok((start, _)) if start <= required_start => Ok(()),
        start => {
            Err(format!("the history began at {required_start} before a synchronization, and now at {start:?}").into())
        }
    }
}

impl<M: Machine> Cluster<M> {
    /// Whether the member has so much free space that it has no reason to delete its history.
    fn has_ample_space(&self, member: usize) -> bool {
        // A member measures its disk only now and then.
        let (disk_full_until, volume) = (self.members[member].disk_full_until, self.free_space(member).volumes[0]);
        (disk_full_until == 0 || self.now_us > disk_full_until.saturating_add(3_000_000))
            && volume.free > 3 * volume.own + 4 * self.plan.segment_bytes
            && volume.free_files > 16
            && !(self.past.seen_full.contains(&member) && mark("a cleared disk may still seem full"))
    }

    /// Saves the earlier files before the member replaces its journal, as the real driver does. Also records how far
    /// back the history reaches, for `check_reach`.
    /// `succession` describes the old journal and the floor of the new journal. `is_continued` is false if the replica
    /// sets its old data aside, as it does for a restore.
    pub(super) fn save_history_files(&mut self, member: usize, succession: Succession, is_continued: bool) {
        let has_space = self.has_ample_space(member);
        let (this, past) = (&mut self.members[member], &mut self.past);
        let files = MemberFiles { disk: &this.disk, history: past.directories.entry(member).or_default() };
        if this.flip.is_some()
            || !this.corruptions.is_empty()
            || succession.earlier.is_some_and(|it| has_holes(&this.disk, it.floor))
        {
            past.damaged_earlier_files.insert(member);
        }
        let is_whole = self.summary.damaged_disks + self.summary.lost_disks == 0 && !this.file_faults.is_damaged;
        // The committed range that must stay readable. Nothing is required if a disk was damaged, space is short, or
        // the old data is set aside. Nor is it if a snapshot shows that the recorded range is of an older journal.
        let committed_ranges = past.committed_ranges.remove(&member).filter(|it| {
            has_space && is_whole && is_continued && this.disk.snapshot_headers().all(|head| head.floor <= it.floor)
        });
        // There is history to keep only if committed transactions follow a snapshot of this journal.
        let has_journal =
            |reach: &Reach| this.disk.snapshot_headers().any(|it| it.floor == reach.floor && it.zxid < reach.through);
        let start = committed_ranges.filter(has_journal).and_then(|reach| {
            let bounds = Bounds::NONE;
            // Find where the history starts now. An aborted synchronization may have left files that do not count, so
            // sweep first. Sweep a copy, so that the code under test still meets those files.
            let copy = MemberFiles { history: &files.history.clone(), ..files };
            let source = Source::new(&copy, reach, &bounds, WallMs(0));
            source.drop_unneeded(&earlier::list(&copy)).and_then(|()| source.start()).ok()
        });
        past.required_start.remove(&member);
        past.required_start.extend(start.map(|(zxid, _)| (member, (succession.floor, zxid))));
        // Copy the files that the server selects, and store the manifest that describes them.
        if let Ok(Some(kept)) = earlier::prepare(&files, succession) {
            let snapshots =
                kept.snapshots.iter().filter_map(|it| Some((snapshot::file_name(*it), &this.disk.snapshot(*it)?[..])));
            let segments = kept.segments.iter().filter_map(|it| Some((it.file_name(), &this.disk.segment(*it)?[..])));
            snapshots.chain(segments).for_each(|(name, bytes)| _ = files.put(&name, bytes));
            files.put(&earlier::manifest_name(succession.floor), &kept.manifest);
        }
    }

    /// Does the periodic work of a server's `history` thread, and sometimes checks a query.
    ///
    /// `standing` tells how much of the journal is durable and committed, and whether a purge is waiting. It is `None`
    /// while the member's data is damaged or being replaced. A query may fail only if the files may be damaged, or the
    /// member has never had the requested data. Runs with unrelated injected bugs skip this, so that the intended
    /// checks find those bugs.
    pub(super) fn run_history_thread(&mut self, member: usize) -> Result<(), Failure> {
        if self.options.sabotage.is_some_and(|it| it != Sabotage::PastShowsProposals) {
            return Ok(());
        }
        let has_space = self.has_ample_space(member);
        let (this, past) = (&mut self.members[member], &mut self.past);
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return Ok(()) };
        replica.spare_history(past.purge_keeps_history_within.is_some() || self.options.seed.is_multiple_of(8));
        let Some(standing) = replica.standing() else { return Ok(()) };
        let files = MemberFiles { disk: &this.disk, history: past.directories.entry(member).or_default() };
        let (now, mut rng) = (this.clock.now(self.now_us).wall, past.rng.fork());
        let (bounds, had_disk_fault) = (draw_bounds(&mut rng), this.has_lost_data || self.summary.damaged_disks > 0);
        // A member that is short of disk space may delete spared files.
        if standing.is_short || !has_space {
            past.spared.remove(&member);
        }
        // Otherwise the oldest spared snapshot must still exist, unless the process or the journal has changed.
        if let Some((incarnation, journal, zxid)) = past.spared.get(&member).copied()
            && (incarnation, journal) == (this.incarnation, standing.durable.journal)
            && this.disk.snapshot(zxid).is_none()
            && !had_disk_fault
        {
            return Err(violation!([55], "member {member} has purged the snapshot of {zxid}, which the history needs"));
        }
        // A purge is waiting to learn which files the history needs. Answer, and remember the oldest snapshot.
        if let Some(retained) = standing.purge_retains {
            let bounds = past.purge_keeps_history_within.as_ref().unwrap_or(&bounds);
            let spared =
                Source::new(&files, standing.durable, bounds, now).spared(retained).map_err(|it| it.to_string())?;
            past.spared.remove(&member);
            let is_needed = |it: &&Zxid| this.disk.is_intact(**it) || !mark("a damaged snapshot need not be spared");
            let oldest = spared.snapshots.iter().find(is_needed);
            past.spared.extend(oldest.map(|zxid| (member, (this.incarnation, standing.durable.journal, *zxid))));
            replica.on_spared(spared);
        }
        // Record how much of the journal is committed. The injected bug claims all of it.
        let claimed = if self.options.sabotage.is_some() { Some(standing.durable.through) } else { standing.committed };
        let Some(reach) = committed::part_of(&files, standing.durable, claimed) else { return Ok(()) };
        committed::write(&files, reach);
        past.committed_ranges.insert(member, reach);
        // After a replacement of the journal, check once that the history has not become shorter.
        let required_start = past
            .required_start
            .remove(&member)
            .filter(|(floor, _)| *floor == reach.floor && !had_disk_fault && self.summary.lost_disks == 0);
        check_reach(&files, standing.durable, required_start.map(|it| it.1))
            .map_err(|why| why.context(format!("member {member}")).breaks(&[64]))?;
        if rng.chance(SWEEPS_PER_MILLE) && !self.plan.is_scripted {
            let _ = Source::new(&files, standing.durable, &bounds, now).drop_unneeded(&earlier::list(&files));
        }
        // The member may know of a commit before the model does. Its answers cannot be compared yet.
        let is_model_behind =
            reach.through.0 > self.ground_truth.committed() && self.ground_truth.may_be_committed(reach.through.0);
        if is_model_behind || !rng.chance(past.queries_per_mille) {
            return Ok(());
        }
        let mut source = Source::new(&files, reach, &bounds, now);
        source.block_bytes = 1 << rng.below(12);
        let may_be_damaged = had_disk_fault
            || past.damaged_earlier_files.contains(&member)
            || this.flip.is_some()
            || !this.corruptions.is_empty()
            || has_holes(&this.disk, reach.floor);
        let (model, tree) = (&self.ground_truth.commits.model, replica.tree());
        let tolerates = |error: &Error| match error {
            // A gap without a file is a range that the member has never had.
            Error::Damaged(gap) if gap.file.is_none() => true,
            Error::Damaged(_) | Error::NoSnapshot(_) => may_be_damaged,
            Error::Empty => may_be_damaged || !has_kept_snapshot(&this.disk, reach),
            _ => false,
        };
        let checker =
            HistoryChecker { source, through: reach.through.0, model, tree, may_be_damaged, tolerates: &tolerates };
        checker
            .check_random_queries(&mut rng, &mut self.summary)
            .map_err(|why| why.context(format!("member {member}, {bounds:?} at {now:?}, {reach:?}")).breaks(&[55]))
    }
}

//! Questions about the past, put to the members' disks at any moment, and compared with the model (invariant 55).
//!
//! They have random numbers of their own, and change nothing. Only in one run of eight does the purge spare files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;

use ringkeeper_history::{Bounds, Error, Files, Folder, Source, Stored, committed};
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::Zxid;

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::disk::Disk;
use crate::past::Examiner;
use crate::rng::Rng;

/// How many of a member's ticks in a thousand have questions.
const ASKS_PER_MILLE: u64 = 12;

pub struct PastChecker {
    rng: Rng,
    pub(super) asks_per_mille: u64,
    /// The folder `history` of each member. It outlives every fault of the disk, so its files get out of date.
    folders: BTreeMap<usize, RefCell<BTreeMap<String, Vec<u8>>>>,
    /// The oldest snapshot that each member was last told to spare, with its life and its journal then.
    spared: BTreeMap<usize, (u32, u64, Zxid)>,
}

impl PastChecker {
    pub fn new(seed: u64) -> PastChecker {
        PastChecker {
            rng: Rng::new(seed ^ 0x9a57),
            asks_per_mille: ASKS_PER_MILLE,
            folders: BTreeMap::new(),
            spared: BTreeMap::new(),
        }
    }
}

struct MemberFiles<'a> {
    disk: &'a Disk,
    history: &'a RefCell<BTreeMap<String, Vec<u8>>>,
}

struct Borrowed<'a>(&'a [u8]);

impl Stored for Borrowed<'_> {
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
            Folder::History => self.history.borrow().keys().cloned().collect(),
        })
    }

    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>> {
        let open = || -> Option<Box<dyn Stored + '_>> {
            Some(match folder {
                Folder::Snapshots => Box::new(Borrowed(self.disk.snapshot(snapshot::zxid_of_file_name(name)?)?)),
                Folder::Journal => Box::new(Borrowed(self.disk.segment(SegmentId::from_file_name(name)?)?)),
                Folder::History => Box::new(self.history.borrow().get(name)?.clone()),
            })
        };
        open().ok_or(io::ErrorKind::NotFound.into())
    }

    fn put(&self, name: &str, bytes: &[u8]) -> bool {
        self.history.borrow_mut().insert(name.to_owned(), bytes.to_vec());
        true
    }

    fn remove(&self, name: &str) {
        self.history.borrow_mut().remove(name);
    }
}

fn draw_bounds(rng: &mut Rng) -> Bounds {
    let age_ms = if rng.chance(300) { 1 + rng.below(8_000) } else { u64::MAX };
    Bounds { age_ms, bytes: if rng.chance(300) { 1 + rng.below(400_000) } else { u64::MAX }, ..Bounds::NONE }
}

impl<M: Machine> Cluster<M> {
    /// What a server's thread `history` does at each of its ticks, and now and then a user's questions.
    pub(super) fn tend_history(&mut self, member: usize) -> Result<(), String> {
        // Other sabotages are to be found by their own checks.
        if self.options.sabotage.is_some_and(|it| it != Sabotage::PastShowsProposals) {
            return Ok(());
        }
        let (this, past) = (&mut self.members[member], &mut self.past);
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return Ok(()) };
        replica.spare_history(self.options.seed.is_multiple_of(8));
        let Some(standing) = replica.standing() else { return Ok(()) };
        let files = MemberFiles { disk: &this.disk, history: past.folders.entry(member).or_default() };
        let (now, mut rng) = (this.clock.now(self.now).wall, past.rng.fork());
        let (bounds, is_harmed) = (draw_bounds(&mut rng), this.lost || self.summary.damaged_disks > 0);
        if standing.is_short || (this.filled_until, self.plan.disk_bytes, self.plan.disk_files) != (0, None, None) {
            past.spared.remove(&member);
        }
        if let Some((life, journal, zxid)) = past.spared.get(&member).copied()
            && (life, journal) == (this.life, standing.durable.journal)
            && this.disk.snapshot(zxid).is_none()
            && !is_harmed
        {
            return Err(format!("member {member} has purged the snapshot of {zxid}, which was spared (invariant 55)"));
        }
        if let Some(retained) = standing.purge_retains {
            let spared =
                Source::new(&files, standing.durable, &bounds, now).spared(retained).map_err(|it| it.to_string())?;
            past.spared.remove(&member);
            past.spared
                .extend(spared.snapshots.first().map(|zxid| (member, (this.life, standing.durable.journal, *zxid))));
            replica.on_spared(spared);
        }
        let claimed = if self.options.sabotage.is_some() { Some(standing.durable.through) } else { standing.committed };
        let Some(reach) = committed::part_of(&files, standing.durable, claimed) else { return Ok(()) };
        committed::write(&files, reach);
        let is_model_behind =
            reach.through.0 > self.history.committed() && self.history.may_be_committed(reach.through.0);
        if is_model_behind || !rng.chance(past.asks_per_mille) {
            return Ok(());
        }
        let mut source = Source::new(&files, reach, &bounds, now);
        source.block_bytes = 1 << rng.below(12);
        let segments = this.disk.segment_ids();
        let may_be_damaged = is_harmed
            || this.flip.is_some()
            || !this.corruptions.is_empty()
            // Deleted files come back after a power cut, in any order.
            || segments.windows(2).any(|pair| pair[0] >= reach.floor && pair[1].0 != pair[0].0 + 1)
            || this.disk.snapshot_zxids().into_iter().any(|zxid| !this.disk.is_whole(zxid));
        let (model, tree) = (&self.history.commits.model, replica.tree());
        let is_excused = |error: &Error| match error {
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
            .map_err(|why| format!("member {member}, {bounds:?} at {now:?}, {reach:?}: {why} (invariant 55)"))
    }
}

//! Simulates full disks. *Room* means the free bytes and inodes of a disk.
//!
//! In some runs every disk is small, and no periodic purge runs. The servers must delete old files themselves, and must
//! serve clients on those disks once the faults end (invariant 39). In other runs, another program takes all free space
//! for a while. Only new files need space: segments, snapshots, epoch files and lists of servers.

use ringkeeper_state::journal::{DiskEffect, DiskNews};
use ringkeeper_state::room::{Room, RoomNews, Volume};
use ringkeeper_wire::marks::mark;

use super::Sabotage;
use super::machine::{Booted, Machine};
use super::world::{Cluster, MemberEvent};
use crate::failure::Failure;

/// A practically unlimited number of bytes or inodes.
const UNLIMITED: u64 = 1 << 40;

/// The driver's pause between two attempts at an epoch file.
const RETRY_US: u64 = 200_000;

/// Longer than any pause of a server between two attempts.
const RETRY_PAUSE_MAX_US: u64 = 3_000_000;

impl<M: Machine> Cluster<M> {
    /// The member's true free space. Both data directories share one volume, and `own` is the bytes of the server's
    /// files.
    pub(super) fn free_space(&self, member: usize) -> Room {
        let this = &self.members[member];
        let segments = this.disk.segment_ids().into_iter().filter_map(|id| Some(this.disk.segment(id)?.len()));
        let snapshots = this.disk.snapshot_zxids().into_iter().filter_map(|it| Some(this.disk.snapshot(it)?.len()));
        let (files, own) = segments.chain(snapshots).fold((0, 0), |(files, own), it| (files + 1, own + it as u64));
        let files = files + u64::from(this.disk.open_snapshot_zxid().is_some());
        let free_files = self.plan.disk_files.unwrap_or(UNLIMITED).saturating_sub(files);
        let size = if self.now_us < this.disk_full_until { 0 } else { self.plan.disk_bytes.unwrap_or(UNLIMITED) };
        let volume = Volume { free: size.saturating_sub(own), free_files, own };
        Room { volumes: [volume; 2], is_shared: true }
    }

    /// The free space as reported to the replica. A test may falsify it on purpose.
    fn reported_free_space(&self, member: usize) -> Room {
        let mut room = self.free_space(member);
        if self.is_sabotaged(Sabotage::CountsNoFiles) {
            room.volumes.iter_mut().for_each(|volume| volume.free_files = UNLIMITED);
        }
        room
    }

    fn lacks_files(&self, member: usize, files: u64) -> bool {
        M::IS_REAL_REPLICA && self.plan.disk_files.is_some() && self.free_space(member).volumes[0].free_files < files
    }

    fn lacks_bytes(&self, member: usize, bytes: u64) -> bool {
        let may_lack = self.plan.disk_bytes.is_some() || self.now_us < self.members[member].disk_full_until;
        M::IS_REAL_REPLICA && may_lack && self.free_space(member).volumes[0].free < bytes
    }

    /// Whether the server's own files leave too little space for one more segment and snapshot.
    pub(super) fn has_used_reserve(&self, member: usize) -> bool {
        let (mut room, disk) = (self.free_space(member), &self.members[member].disk);
        let size = self.plan.disk_bytes.unwrap_or(UNLIMITED);
        room.volumes.iter_mut().for_each(|volume| volume.free = size.saturating_sub(volume.own));
        let snapshots = disk.snapshot_zxids().into_iter().filter_map(|zxid| Some(disk.snapshot(zxid)?.len() as u64));
        room.is_down_to_reserve(1, self.plan.segment_bytes, snapshots.max().unwrap_or(0))
    }

    /// If only the reserve is free, the journal waits for a snapshot and a purge. So after a failed snapshot, an expiry
    /// may be delayed until the next attempt.
    pub(super) fn on_snapshot_failed(&mut self, member: usize, latency: u64) {
        if self.has_used_reserve(member) && mark("an expiry waits for the snapshot that frees room") {
            self.standalone_expiry.on_disk_full(self.now_us + latency + RETRY_PAUSE_MAX_US);
        }
    }

    /// Lets another program take all free space for a while, including any space that the server frees.
    pub(super) fn fill_disk(&mut self, member: usize) {
        let lasts = self.disk_rng.between(100_000, 4_000_000);
        self.members[member].disk_full_until = self.now_us + lasts;
        self.trace(|| format!("the disk of member {member} is filled for {} ms", lasts / 1000));
    }

    /// Reports the free space to a replica that has just started.
    pub(super) fn report_initial_free_space(&self, member: usize, booted: &mut Booted<M>) {
        let now = self.members[member].clock.now(self.now_us);
        booted.machine.begin_with_room(self.reported_free_space(member), now, &mut booted.effects);
    }

    pub(super) fn schedule_measurement(&mut self, member: usize) {
        let wait = self.plan.disk_delay_us + self.extra_disk_delay_us(member);
        self.schedule_for_member(member, wait, MemberEvent::MeasureFreeSpace);
    }

    pub(super) fn measure_free_space(&mut self, member: usize) -> Result<(), Failure> {
        self.report_disk_space(member, RoomNews::Measured(self.reported_free_space(member)))
    }

    /// Whether the disk is too full for this operation. If so, schedules the error for the replica.
    pub(super) fn fail_if_disk_full(&mut self, member: usize, effect: &DiskEffect, latency: u64) -> bool {
        let disk = &self.members[member].disk;
        let lack = match effect {
            DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                // Reusing an old segment of the same size needs no new space.
                let is_recycled = recycle.and_then(|old| disk.segment(old)).is_some_and(|it| it.len() as u64 == *bytes);
                if is_recycled || !(self.lacks_bytes(member, *bytes) || self.lacks_files(member, 1)) {
                    return false;
                }
                // A failed attempt leaves neither the old file nor a partial new file.
                recycle.iter().chain([segment]).for_each(|id| self.members[member].disk.delete_segment(*id));
                if self.now_us < self.members[member].disk_full_until {
                    self.standalone_expiry.on_disk_full(self.now_us);
                }
                RoomNews::NoneForSegment
            }
            DiskEffect::SnapshotOpen { zxid } if self.lacks_files(member, 1) => RoomNews::NoneForSnapshot(*zxid),
            DiskEffect::SnapshotChunk { bytes } => match disk.open_snapshot_zxid() {
                Some(zxid) if self.lacks_bytes(member, bytes.len() as u64) => RoomNews::NoneForSnapshot(zxid),
                _ => return false,
            },
            _ => return false,
        };
        self.schedule_for_member(member, latency, MemberEvent::Room(lack));
        true
    }

    pub(super) fn is_too_full_for_epoch_file(&self, member: usize) -> bool {
        self.lacks_bytes(member, 1)
    }

    /// Reports that an epoch file does not fit, and schedules another attempt.
    pub(super) fn try_epoch_again(&mut self, member: usize) -> Result<(), Failure> {
        self.schedule_for_member(member, RETRY_US, MemberEvent::EpochBecomesDurable);
        self.report_disk_space(member, RoomNews::NoneForEpoch)
    }

    /// Passes a measurement or an out-of-space error to the replica.
    pub(super) fn report_disk_space(&mut self, member: usize, news: RoomNews) -> Result<(), Failure> {
        if let RoomNews::NoneForSnapshot(_) = news {
            self.members[member].disk.snapshot_abort();
        }
        // The disk is nearly full: less than a quarter of its bytes, or fewer than six inodes, are free.
        if self.lacks_bytes(member, self.plan.disk_bytes.map_or(1, |bytes| bytes / 4)) || self.lacks_files(member, 6) {
            // A member that waits for space may delay session touches, so the expiry check treats this as a fault.
            self.expiry.allow_lost_touches_until(self.now_us + RETRY_US);
            self.trace(|| format!("member {member}: {news:?}"));
        }
        self.replica_turn(member, |machine, now, out| {
            machine.on_disk(DiskNews::Room(news), now, out);
            machine.on_turn_end(now, out);
        })
    }

    /// Deletes the other programs' files. A member notices the free space late, and may still delete old files that the
    /// history feature needs. `seen_full` tells the check of the history to accept that.
    pub(super) fn clear_disks(&mut self) {
        for (at, member) in self.members.iter_mut().enumerate() {
            if std::mem::take(&mut member.disk_full_until) > 0 || self.plan.disk_bytes.is_some() {
                self.past.seen_full.insert(at);
            }
        }
    }

    /// Deletes the other programs' files, and checks that service resumes on the small disks. Then enlarges the disks,
    /// because a member that waits for space would fail the stricter checks that follow.
    pub(super) fn must_serve_on_small_disks(&mut self) -> Result<(), Failure> {
        if self.plan.disk_bytes.is_none() && !self.plan.filled_disks {
            return Ok(());
        }
        self.clear_disks();
        self.must_serve()?;
        (self.plan.disk_bytes, self.plan.disk_files) = (None, None);
        self.run_until(self.now_us + RETRY_PAUSE_MAX_US)
    }
}

//! Tests that a standalone server on a small disk always frees space again after bursts of large writes, in whatever
//! order its disk operations complete.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_state::journal::{DiskNews, SegmentId};
use ringkeeper_state::room::{RoomNews, Volume};
use ringkeeper_wire::base::SplitMix64;
use ringkeeper_wire::marks;

use super::*;

/// A *lane* stands for one disk thread, which works in order. Lane 0 writes batches, lane 1 creates and deletes files
/// and measures space, and lane 2 writes snapshots.
const LANES: usize = 3;

/// Knows only the lengths of its files.
#[derive(Default)]
struct SmallDisk {
    size: u64,
    segments: BTreeMap<SegmentId, u64>,
    snapshots: BTreeMap<Zxid, u64>,
    draft: (Zxid, u64),
    lanes: [VecDeque<DiskEffect>; LANES],
}

impl SmallDisk {
    fn room(&self) -> Room {
        let own = self.segments.values().chain(self.snapshots.values()).sum::<u64>() + self.draft.1;
        let volume = Volume { free: self.size - own, free_files: 1_000, own };
        Room { volumes: [volume; 2], is_shared: true }
    }

    fn lacks(&self, bytes: u64) -> bool {
        self.room().volumes[0].free < bytes
    }

    fn take_work(&mut self, out: &mut Effects) {
        for effect in out.disk.drain(..) {
            let lane = match effect {
                DiskEffect::WriteBatch(_) => 0,
                DiskEffect::PrepareSegment { .. }
                | DiskEffect::DeleteSegment(_)
                | DiskEffect::DeleteSnapshot(_)
                | DiskEffect::Measure(_) => 1,
                _ => 2,
            };
            self.lanes[lane].push_back(effect);
        }
    }

    fn carry_out(&mut self, effect: DiskEffect) -> Result<Option<DiskNews>, RoomNews> {
        match &effect {
            DiskEffect::Measure(_) => return Err(RoomNews::Measured(self.room())),
            DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                self.segments.retain(|id, _| id != segment && Some(*id) != *recycle);
                if self.lacks(*bytes) {
                    return Err(RoomNews::NoneForSegment);
                }
                self.segments.insert(*segment, *bytes);
            }
            DiskEffect::SnapshotOpen { zxid } | DiskEffect::SnapshotAbort { zxid } => self.draft = (*zxid, 0),
            DiskEffect::SnapshotChunk { bytes } if self.lacks(bytes.len() as u64) => {
                return Err(RoomNews::NoneForSnapshot(std::mem::take(&mut self.draft).0));
            }
            DiskEffect::SnapshotChunk { bytes } => self.draft.1 += bytes.len() as u64,
            DiskEffect::SnapshotClose { zxid } => _ = self.snapshots.insert(*zxid, std::mem::take(&mut self.draft).1),
            DiskEffect::DeleteSegment(segment) => _ = self.segments.remove(segment),
            DiskEffect::DeleteSnapshot(zxid) => _ = self.snapshots.remove(zxid),
            _ => {}
        }
        Ok(effect.done())
    }
}

struct Run {
    replica: Replica,
    out: Effects,
    disk: SmallDisk,
    rng: SplitMix64,
    ms: u64,
}

impl Run {
    fn on(size: u64, seed: u64) -> Run {
        let settings = Settings { segment_bytes: limits::SEGMENT_BYTES, ..settings_of(None) };
        let Booted { mut replica, effects: mut out, .. } = boot(&NoMedia, settings, seed, at(0)).unwrap();
        let disk = SmallDisk { size, ..SmallDisk::default() };
        replica.begin_with_room(disk.room(), at(0), &mut out);
        Run { replica, out, disk, rng: SplitMix64(seed), ms: 0 }
    }

    /// Advances 10 ms. Each lane completes one operation with the probability `1 / slowness`.
    fn step(&mut self, slowness: [u64; LANES]) {
        self.ms += 10;
        let (replica, out, now) = (&mut self.replica, &mut self.out, at(self.ms));
        for (lane, slowness) in slowness.into_iter().enumerate() {
            let work = self.disk.lanes[lane].pop_front_if(|_| self.rng.below(slowness) == 0);
            match work.map_or(Ok(None), |work| self.disk.carry_out(work)) {
                Ok(news) => news.into_iter().for_each(|news| replica.on_disk(news, now, out)),
                Err(news) => replica.on_disk(DiskNews::Room(news), now, out),
            }
        }
        replica.on_tick(now, out);
        replica.on_turn_end(now, out);
        self.disk.take_work(out);
        out.mail.clear();
    }

    fn write(&mut self, origin: Origin, body: &Bytes) {
        let (session, ids) = (only_session(&self.replica), Vec::new().into());
        let submit = Submit { origin, session, xid: Xid(1), op: OpCode::SetData, body: body.clone(), ids };
        self.replica.on_mail(ToReplica::Submit(submit), at(self.ms), &mut self.out);
    }
}

#[test]
fn a_standalone_server_takes_no_more_writes_than_it_has_room_for() {
    // Seed 38 tries to use the reserved space during a snapshot's rename. Seed 294 tries to queue one record too many.
    for seed in (0..40).chain([294]) {
        let mut run = Run::on([16, 24, 60][seed as usize % 3] << 20, seed);
        let slowness = [(); LANES].map(|()| 1 + run.rng.below(6));
        let body = set_data_body("/", &vec![0; 100_000 + run.rng.below(900_000) as usize]);
        let origin = connect(&mut run.replica, 0, SessionId::NONE, 40_000, at(0));
        for _ in 0..300 {
            (0..run.rng.below(8)).for_each(|_| run.write(origin, &body));
            run.step(slowness);
        }
        (0..1_000).for_each(|_| run.step(slowness));
        let before = run.replica.last_durable();
        run.write(origin, &body);
        (0..1_000).for_each(|_| run.step(slowness));
        let room = run.disk.room().volumes[0];
        assert!(run.replica.is_drained() && run.replica.last_durable() > before, "seed {seed} is stuck: {room:?}");
    }
}

/// Another program fills the disk three writes after a snapshot. Returns whether all accepted writes reach the disk.
fn recovers_from_a_full_disk(seed: u64) -> bool {
    let mut run = Run::on(2 << 20, seed);
    let body = set_data_body("/", &vec![0; 250_000]);
    let origin = connect(&mut run.replica, 0, SessionId::NONE, 40_000, at(0));
    for write in 0..13 {
        run.replica.core.request_snapshot_if(write == 2);
        if write == 5 {
            run.disk.size = run.disk.room().volumes[0].own;
        }
        run.write(origin, &body);
        (0..10).for_each(|_| run.step([1; LANES]));
    }
    (0..600).for_each(|_| run.step([1; LANES]));
    run.replica.is_drained()
}

/// If the journal takes the space that a purge has just freed, no snapshot fits and nothing more can be purged.
#[test]
fn freed_space_is_kept_for_the_snapshot() {
    for seed in 0..4 {
        let recovers = || recovers_from_a_full_disk(seed);
        assert!(recovers(), "seed {seed}");
        assert!(!marks::record(Some("freed room waits for a measurement"), recovers).0, "seed {seed}");
    }
}

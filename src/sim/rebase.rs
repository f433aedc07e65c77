//! Tests of one replica on a simulated disk. Most of them check that a rebase survives a power failure at any step.
//!
//! SNAP or TRUNC can cause a rebase. After a power failure during it, the disk must have either the complete old
//! lineage or the new lineage. The new lineage is required if the replica had reported it as durable. In both cases the
//! server must be able to write again.
//!
//! The other tests cancel a rebase, load the state at a given zxid, read transactions for a learner, and replace
//! damaged data.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringkeeper_machines::replica::{
    self, BootError, BootMedia, Effects, JournalRange, RangeNews, RangeOrder, Replica, SnapshotSettings, State, boot,
};
use ringkeeper_state::journal::{DiskEffect, DiskNews};
use ringkeeper_state::mail::{AnswerKind, Connect, Submit, ToReplica, ToShard};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, SessionId, ShardId, WallMs, Xid, Zxid, limits, open_acl};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::PacketKind;
use ringkeeper_wire::codec::peer_stream::cut;

use super::disk::{Disk, Media, Preparing};
use super::rng::Rng;

fn settings() -> replica::Settings {
    let defaults = replica::Settings::defaults(1000, 1);
    replica::Settings {
        segment_bytes: limits::SEGMENT_BYTES_MIN,
        record_bytes_max: 3 << 20,
        heal_from_peers: true,
        commit_log_count: 5,
        snapshots: SnapshotSettings { snap_count: 8, purge_interval_ms: Some(1), ..defaults.snapshots },
        ..defaults
    }
}

fn at(ms: u64) -> Now {
    Now { mono: Instant(ms * 1000), wall: WallMs(1_700_000_000_000 + ms as i64) }
}

const ORIGIN: Origin = Origin { shard: ShardId(0), conn: ConnId { slot: 0, generation: 1 } };

/// A replica on a simulated disk, which works step by step.
struct Rig {
    disk: Disk,
    replica: Replica,
    /// The pending completions of journal writes.
    batches: VecDeque<DiskNews>,
    /// The pending completions of all other disk requests, in order.
    background: VecDeque<DiskNews>,
    /// The value of `steps` at which the power fails.
    fail_at: Option<u32>,
    /// The number of disk requests and completions so far.
    steps: u32,
    rng: Rng,
    session: SessionId,
    /// The simulated time, in milliseconds.
    ms: u64,
    /// The prefix of the znodes that this rig creates.
    name: &'static str,
    /// How many files the replica has renamed to preserve them.
    set_aside: usize,
}

impl Rig {
    fn on(disk: Disk, name: &'static str) -> Rig {
        let booted = boot(&Media(&disk), settings(), 1, at(0)).unwrap_or_else(|error| panic!("{error}"));
        let mut rig = Rig {
            disk,
            replica: booted.replica,
            batches: VecDeque::new(),
            background: VecDeque::new(),
            fail_at: None,
            steps: 0,
            rng: Rng::new(1),
            session: SessionId::NONE,
            ms: 0,
            name,
            set_aside: 0,
        };
        rig.carry_out(booted.effects);
        rig
    }

    /// Counts a step. False if the power fails instead.
    fn count_step(&mut self) -> bool {
        let alive = self.is_alive();
        self.steps += u32::from(alive);
        alive
    }

    fn is_alive(&self) -> bool {
        self.fail_at.is_none_or(|fail_at| self.steps < fail_at)
    }

    fn carry_out(&mut self, out: Effects) {
        assert_eq!(out.halt, None);
        for effect in out.disk {
            if !self.count_step() {
                return;
            }
            let answers =
                if matches!(effect, DiskEffect::WriteBatch(_)) { &mut self.batches } else { &mut self.background };
            answers.extend(effect.done());
            match effect {
                DiskEffect::WriteBatch(batch) => self.disk.write(batch).unwrap(),
                DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                    self.disk.prepare(Preparing { segment, bytes, recycle }).unwrap();
                }
                DiskEffect::CheckSnapshot(_) | DiskEffect::Preserve(_) | DiskEffect::Measure(_) => {}
                DiskEffect::Rewind(_) => unreachable!("only a member rewinds"),
                DiskEffect::DeleteSegment(segment) => self.disk.delete_segment(segment),
                DiskEffect::DeleteSnapshot(zxid) => self.disk.delete_snapshot(zxid),
                DiskEffect::LinkDamaged { .. } | DiskEffect::SetAsideHistory { .. } | DiskEffect::CancelReplacement => {
                }
                DiskEffect::SetAsideSegment(segment) => {
                    self.set_aside += 1;
                    self.disk.delete_segment(segment);
                }
                DiskEffect::SetAsideSnapshot(zxid) => {
                    self.set_aside += 1;
                    self.disk.delete_snapshot(zxid);
                }
                DiskEffect::SnapshotOpen { zxid } => self.disk.snapshot_open(zxid).unwrap(),
                DiskEffect::SnapshotChunk { bytes } => self.disk.snapshot_chunk(&bytes).unwrap(),
                DiskEffect::SnapshotClose { zxid } => self.disk.snapshot_close(zxid).unwrap(),
                DiskEffect::SnapshotAbort { .. } => self.disk.snapshot_abort(),
            }
        }
        for (_, mail) in out.mail {
            let ToShard::Batch(entries) = mail else { continue };
            for answer in entries.iter().filter_map(|entry| entry.answer.as_ref()) {
                if let AnswerKind::Granted { session, .. } = answer.kind {
                    self.session = session;
                }
            }
        }
    }

    fn turn(&mut self, call: impl FnOnce(&mut Replica, Now, &mut Effects)) {
        if self.is_alive() {
            let mut out = Effects::default();
            call(&mut self.replica, at(self.ms), &mut out);
            self.replica.on_turn_end(at(self.ms), &mut out);
            self.carry_out(out);
        }
    }

    /// Delivers one completion, from a random one of the two queues. Returns false if none is left or the power fails.
    fn answer(&mut self) -> bool {
        let batch_first = self.rng.chance(500);
        let (first, second) = match batch_first {
            true => (&mut self.batches, &mut self.background),
            false => (&mut self.background, &mut self.batches),
        };
        let Some(news) = first.pop_front().or_else(|| second.pop_front()) else { return false };
        if !self.count_step() {
            return false;
        }
        self.on_disk_news(news);
        true
    }

    /// Gives the replica an answer of the disk.
    fn on_disk_news(&mut self, mut news: DiskNews) {
        match &mut news {
            DiskNews::Landed(_) => _ = self.disk.complete_write(),
            DiskNews::SegmentReady(segment) => self.disk.prepared(*segment),
            DiskNews::SnapshotChecked(zxid, is_whole) => *is_whole = Some(self.disk.is_intact(*zxid)),
            DiskNews::SnapshotWritten(_) => _ = self.disk.snapshot_done(),
            _ => {}
        }
        self.turn(|replica, now, out| {
            let has_landed = matches!(news, DiskNews::Landed(_));
            replica.on_disk(news, now, out);
            if has_landed {
                replica.finish_rebase(out);
            }
        });
    }

    /// Completes the present write.
    fn complete_write(&mut self) {
        if let Some(news) = self.batches.pop_front() {
            self.on_disk_news(news);
        }
    }

    fn run_until_idle(&mut self) {
        while self.answer() {}
        assert!(!self.is_alive() || self.replica.is_drained() || !self.replica.rebase_is_durable());
    }

    fn connect(&mut self) {
        let connect = Connect { origin: ORIGIN, session: self.session, timeout_ms: 30_000, last_zxid_seen: Zxid::ZERO };
        self.turn(|replica, now, out| replica.on_mail(ToReplica::Connect(connect), now, out));
    }

    fn create(&mut self, number: usize, data_bytes: usize) {
        let mut body = Vec::new();
        let mut writer = Writer(&mut body);
        writer.string(&format!("/{}-{number}", self.name));
        writer.buffer(Some(&vec![number as u8; data_bytes]));
        writer.acl(&open_acl());
        // Every fourth znode is ephemeral.
        writer.i32(i32::from(number % 4 == 1));
        let submit = Submit {
            origin: ORIGIN,
            session: self.session,
            xid: Xid(number as i32),
            op: OpCode::Create,
            body: body.into(),
            ids: Arc::new([]),
        };
        self.turn(|replica, now, out| replica.on_mail(ToReplica::Submit(submit), now, out));
    }

    /// Lets the replica purge files and take snapshots that are due.
    fn tick(&mut self) {
        self.ms += 60;
        self.turn(|replica, now, out| replica.on_tick(now, out));
    }

    fn rebase(&mut self, state: State) {
        self.turn(|replica, now, out| replica.rebase(state, now, out));
    }

    fn state_at(&self, zxid: i64) -> State {
        replica::reload(&Media(&self.disk), &settings(), Zxid(zxid)).unwrap_or_else(|why| panic!("{why}"))
    }

    /// The state on disk: (zxid, digest, sessions). Checks that boot and reload agree about it.
    fn on_disk(&self) -> Recovered {
        recovered_from(&self.disk).unwrap_or_else(|error| panic!("{error}"))
    }
}

type Recovered = (i64, i64, BTreeMap<SessionId, i32>);

fn recovered(state: &State) -> Recovered {
    (state.zxid.0, state.tree.digest(), state.sessions.clone())
}

fn recovered_from(disk: &Disk) -> Result<Recovered, String> {
    let media = Media(disk);
    let booted = boot(&media, settings(), 1, at(0)).map_err(|error| error.to_string())?;
    if let Some(damage) = booted.damaged {
        return Err(damage);
    }
    let last = booted.replica.last_committed();
    let state = replica::reload(&media, &settings(), last).map_err(|error| error.to_string())?;
    assert_eq!(state.tree.digest(), booted.replica.tree().digest());
    Ok(recovered(&state))
}

/// Makes a lineage: a session, and `count` creates with a snapshot after every four to eight.
fn lineage(name: &'static str, count: usize) -> Rig {
    lineage_with(name, count, &[])
}

/// As [`lineage`], but the creates in `large` have so much data that two of them nearly fill a segment.
fn lineage_with(name: &'static str, count: usize, large: &[usize]) -> Rig {
    let mut rig = Rig::on(Disk::default(), name);
    rig.run_until_idle();
    rig.connect();
    rig.run_until_idle();
    for number in 0..count {
        rig.create(number, if large.contains(&number) { 2_900_000 } else { 100 });
        rig.run_until_idle();
    }
    assert_eq!(rig.on_disk().0, count as i64 + 1);
    rig
}

/// Rebases a copy of `before` to `state`, followed by `appended` writes. Repeats this with a power failure at each
/// step.
fn fail_power_everywhere(before: &Rig, what: &str, state: impl Fn() -> State, appended: usize) {
    let old = before.on_disk();
    // How often the restart finds the old lineage, the new one, and the new one although the work was interrupted.
    let (mut old_count, mut news, mut interrupted_new_count) = (0, 0, 0);
    for fail_at in 0.. {
        // Whether the rebase completed before the power failure, with every seed.
        let mut all_completed = true;
        for seed in 0..3 {
            let mut rig = Rig::on(before.disk.clone(), "behind");
            rig.rng = Rng::new(u64::from(fail_at) << 8 | seed);
            rig.run_until_idle();
            rig.session = before.session;
            rig.steps = 0;
            rig.fail_at = Some(fail_at);
            let new = state();
            // The new state, followed by any prefix of the appended writes.
            let mut allowed = vec![recovered(&new)];
            let sessions = allowed[0].2.clone();
            rig.session = *sessions.keys().next().unwrap_or(&SessionId::NONE);
            rig.rebase(new);
            if appended > 0 {
                rig.connect();
            }
            for number in 0..appended {
                rig.create(number, 100);
                let (zxid, _, _) = allowed[0];
                allowed.push((zxid + 1 + number as i64, rig.replica.tree().digest(), sessions.clone()));
                // Some of the work is done while the snapshot is written, and some after it.
                for _ in 0..rig.rng.below(4) {
                    rig.answer();
                }
            }
            rig.run_until_idle();
            let done = rig.is_alive();
            all_completed &= done;
            let must_be_new = rig.replica.rebase_is_durable() && rig.steps > 0;
            let report = rig.disk.fail_power(&mut rig.rng);
            let found = recovered_from(&rig.disk)
                .unwrap_or_else(|why| panic!("{what}, failure at {fail_at}/{seed} ({report}): {why}"));
            let is_new = allowed.contains(&found);
            assert!(
                is_new || found == old,
                "{what}, failure at {fail_at}/{seed}: neither old nor new ({report}): {found:?}"
            );
            assert!(is_new || !must_be_new, "{what}, failure at {fail_at}/{seed}: durable, but gone ({report})");
            assert!(!done || found == *allowed.last().unwrap(), "{what}: all of it was done");
            news += u32::from(is_new && found != old);
            old_count += u32::from(found == old);
            interrupted_new_count += u32::from(is_new && !done);
            // The server must accept a write and survive a second power failure, even if deleted files come back.
            let mut again = Rig::on(rig.disk, "again");
            again.run_until_idle();
            again.session = *found.2.keys().next().unwrap_or(&SessionId::NONE);
            again.connect();
            again.create(0, 50);
            again.run_until_idle();
            let (zxid, digest) = (again.on_disk().0, again.replica.tree().digest());
            assert!(zxid > found.0);
            again.disk.fail_power(&mut rig.rng);
            let last = again.on_disk();
            assert_eq!((last.0, last.1), (zxid, digest), "{what}, failure at {fail_at}/{seed}: the second boot");
        }
        if all_completed {
            break;
        }
    }
    assert!(
        old_count > 3 && news > 3 && interrupted_new_count > 0,
        "{what}: {old_count} old, {news} new, {interrupted_new_count} of them early"
    );
}

#[test]
#[ignore = "long"]
fn a_truncation_is_durable_or_never_happened() {
    let before = lineage_with("old", 12, &[3, 5, 7]);
    assert!(before.replica.tree().get("/old-7").is_some() && before.disk.segment_ids().len() > 1);
    fail_power_everywhere(&before, "TRUNC", || before.state_at(4), 0);
    fail_power_everywhere(&before, "TRUNC and more", || before.state_at(5), 3);
}

#[test]
#[ignore = "long"]
fn another_lineage_comes_whole_or_not_at_all() {
    let before = lineage("old", 9);
    let longer = lineage("other", 16);
    fail_power_everywhere(&before, "SNAP of a later zxid", || longer.state_at(17), 2);
    fail_power_everywhere(&before, "SNAP of an earlier zxid", || longer.state_at(4), 2);
    fail_power_everywhere(&before, "SNAP of the same zxid", || longer.state_at(10), 0);
}

#[test]
#[ignore = "long"]
fn lineages_replaced_one_after_another_keep_their_order() {
    let longer = lineage("other", 16);
    let mut before = lineage("old", 9);
    for zxid in [17, 4, 12] {
        before.rebase(longer.state_at(zxid));
        before.run_until_idle();
        assert_eq!(before.on_disk(), recovered(&longer.state_at(zxid)));
    }
    fail_power_everywhere(&before, "the fourth", || longer.state_at(8), 1);
}

/// Cancels a rebase after 0 to 11 disk completions. `abort_rebase` returns false once the rename of the new snapshot
/// has started, and the rebase must then complete. Otherwise the old state must remain usable.
#[test]
#[ignore = "long"]
fn a_rebase_given_up_leaves_the_old_lineage_unless_it_is_too_late() {
    let longer = lineage("other", 16);
    let (mut given_up, mut too_late) = (0, 0);
    for answers in 0..12 {
        let mut rig = lineage("old", 5);
        // An ordinary snapshot is being written.
        while rig.background.is_empty() {
            rig.create(50 + rig.steps as usize, 10);
            while !rig.batches.is_empty() {
                rig.complete_write();
            }
        }
        let old = rig.on_disk();
        rig.rebase(longer.state_at(11));
        for _ in 0..answers {
            rig.answer();
        }
        let mut out = Effects::default();
        let is_old = rig.replica.abort_rebase(&mut out);
        rig.carry_out(out);
        if is_old {
            given_up += 1;
            let state = rig.state_at(rig.replica.last_durable().0);
            assert_eq!(recovered(&state), old);
            rig.turn(|replica, _, out| replica.adopt(state, out));
            rig.connect();
            rig.create(90, 10);
            rig.run_until_idle();
            // A second rebase must work after the cancelled one.
            rig.rebase(longer.state_at(7));
        } else {
            too_late += 1;
        }
        rig.run_until_idle();
        assert!(rig.replica.rebase_is_durable());
        assert_eq!(rig.on_disk(), recovered(&longer.state_at(if is_old { 7 } else { 11 })));
    }
    assert!(given_up > 2 && too_late > 2, "{given_up} given up, {too_late} too late");
}

/// After a truncation to zxid 8 and two new writes, only the states at zxids 8 to 10 can be loaded.
#[test]
fn the_state_at_a_zxid_is_exact_or_an_error() {
    let mut rig = lineage("old", 12);
    let digests: Vec<i64> = (1..=13).map(|zxid| rig.state_at(zxid).tree.digest()).collect();
    rig.rebase(rig.state_at(8));
    rig.run_until_idle();
    rig.session = *rig.state_at(8).sessions.keys().next().unwrap();
    rig.connect();
    rig.create(40, 10);
    rig.create(41, 10);
    rig.run_until_idle();
    assert_eq!(rig.state_at(8).tree.digest(), digests[7]);
    assert_ne!(rig.state_at(9).tree.digest(), digests[8]);
    for zxid in [7, 11, 1 << 32] {
        let media = Media(&rig.disk);
        let reloaded = replica::reload(&media, &settings(), Zxid(zxid));
        assert!(matches!(reloaded, Err(BootError::NotInHistory { .. })), "{zxid}");
    }
}

/// The transactions that a learner whose last zxid is `after` would get from this disk; `None` if it would get a
/// snapshot.
fn range(disk: &Disk, after: i64, through: i64, bytes_max: u64) -> Option<Vec<i64>> {
    let media = Media(disk);
    let newest = *disk.snapshot_zxids().iter().max().unwrap();
    let journal = ringkeeper_state::snapshot::read_head(media.read_snapshot(newest).unwrap()).unwrap().journal;
    let link = ringkeeper_wire::base::LinkId(1);
    let segments = disk.segment_ids();
    let mut range = JournalRange::new(RangeOrder {
        link,
        journal,
        segments,
        after: Zxid(after),
        through: Zxid(through),
        bytes_max,
    });
    let mut bytes = Vec::new();
    loop {
        match range.step(&media) {
            Some(RangeNews::Proven { .. }) => range.read_on(),
            Some(RangeNews::Chunk { bytes: chunk, is_last, .. }) => {
                bytes.extend_from_slice(&chunk);
                match is_last {
                    true => break,
                    false => range.read_on(),
                }
            }
            Some(RangeNews::Refused { .. }) => return None,
            Some(RangeNews::Broken { why, .. }) => panic!("{why}"),
            None => assert!(range.is_busy()),
        }
    }
    let mut found = Vec::new();
    while let Some((packet, length)) = cut(&bytes, 1 << 20).unwrap() {
        bytes.drain(..length);
        match packet.kind {
            PacketKind::Proposal => {
                let record = packet.data.unwrap();
                assert_eq!(ringkeeper_wire::codec::txn::decode(&record).unwrap().header.zxid, packet.zxid);
                found.push(packet.zxid.0);
            }
            kind => assert_eq!((kind, packet.zxid.0), (PacketKind::Commit, *found.last().unwrap())),
        }
    }
    Some(found)
}

#[test]
fn records_are_handed_out_only_without_a_gap() {
    let rig = lineage("old", 12);
    let old = |after, through, bytes_max| range(&rig.disk, after, through, bytes_max);
    assert_eq!(old(1, 13, 1 << 30), Some((2..=13).collect()));
    assert_eq!(old(5, 9, 1 << 30), Some(vec![6, 7, 8, 9]));
    assert_eq!(old(9, 9, 0), Some(vec![]));
    assert_eq!(old(0, 13, 1 << 30), None, "as Apache, which finds nothing before the first");
    assert_eq!(old(5, 14, 1 << 30), None, "it ends before");
    assert_eq!(old(14, 14, 1 << 30), None, "unknown");
    assert_eq!(old(5, 9, 300), None, "too much");
    let mut replaced = Rig::on(rig.disk.clone(), "replaced");
    replaced.run_until_idle();
    replaced.rebase(rig.state_at(8));
    replaced.run_until_idle();
    assert_eq!(range(&replaced.disk, 7, 8, 1 << 20), None, "of a lineage that was replaced");
    assert_eq!(range(&replaced.disk, 8, 8, 1 << 20), Some(vec![]), "where this one begins");
}

/// A member with a damaged journal starts empty, and stays damaged after a cancelled rebase. A completed rebase repairs
/// it. The old files must be renamed instead of deleted.
#[test]
fn a_member_whose_data_is_damaged_waits_for_another_lineage() {
    let longer = lineage("other", 16);
    let mut rig = lineage("old", 9);
    let first = rig.disk.segment_ids()[0];
    // Flip a bit in the journal's second or third block. Use the first flip that stops a standalone server.
    for offset in [4096 + 100, 2 * 4096 + 100] {
        let mut disk = rig.disk.clone();
        disk.toggle_bit(super::disk::BitFlip::Segment { segment: first.0, offset, mask: 4 });
        let media = Media(&disk);
        let alone = replica::Settings { heal_from_peers: false, ..settings() };
        let Err(BootError::Damage(_)) = boot(&media, alone, 1, at(0)) else { continue };
        let booted = boot(&media, settings(), 1, at(0)).unwrap_or_else(|error| panic!("{error}"));
        assert!(booted.damaged.is_some() && booted.replica.last_durable() == Zxid::ZERO);
        let files = disk.segment_ids().len() + disk.snapshot_zxids().len();
        rig = Rig::on(disk, "healed");
        rig.tick();
        rig.run_until_idle();
        assert!(!rig.replica.rebase_is_durable());
        assert!(recovered_from(&rig.disk).is_err(), "nothing was written, nothing is better");
        rig.rebase(longer.state_at(17));
        let mut out = Effects::default();
        assert!(rig.replica.abort_rebase(&mut out));
        rig.carry_out(out);
        rig.turn(|replica, _, out| replica.adopt(empty_state(), out));
        rig.run_until_idle();
        assert!(!rig.replica.rebase_is_durable());
        rig.rebase(longer.state_at(17));
        rig.run_until_idle();
        assert!(rig.replica.rebase_is_durable());
        assert_eq!(rig.on_disk(), recovered(&longer.state_at(17)));
        assert!(rig.set_aside >= files - 1, "{} of {files} set aside", rig.set_aside);
        return;
    }
    panic!("no flipped bit was detected as damage");
}

fn empty_state() -> State {
    State::empty(ringkeeper_state::tree::TreeRules { extended_types: true, ..Default::default() })
}

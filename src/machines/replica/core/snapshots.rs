//! When a snapshot is due, and taking it in slices while the pipeline runs (parity RT-20..26, exact by design).
//!
//! The tree keeps what the open snapshot has not visited as it was, so the file shows one zxid although writes
//! go on. It gets its final name only when that zxid is durable, so no snapshot ever holds more than the journal.

mod sparing;

use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::snapshot::{SnapshotHead, SnapshotWriter};
use ringkeeper_wire::base::{Epoch, Instant, Now, SplitMix64, Zxid};
use ringkeeper_wire::marks::mark;

use super::space::Space;
use super::storage::{DiskHandler, Storage};
use super::telemetry::Telemetry;
use crate::replica::{Effects, SnapshotSettings};

pub struct Snapshots {
    settings: SnapshotSettings,
    records_since: u64,
    bytes_before: u64,
    /// The bytes that earlier runs have logged behind the last snapshot.
    replayed_bytes: u64,
    /// Drawn anew after each snapshot, so that the servers of an ensemble do not all snapshot at once.
    records_due: u64,
    bytes_due: Option<u64>,
    /// The count of records is not enough: the journal must also have grown by about `last_bytes`.
    pub waits_for_bytes: bool,
    /// The length of the last snapshot, if it was written since the start and has not failed. So the journal that a
    /// start has replayed is not added to, and a failure is tried again by count.
    last_bytes: u64,
    /// An operator wants one, whether it is due or not.
    pub is_asked_for: bool,
    rng: SplitMix64,
    open: Option<OpenSnapshot>,
    /// A snapshot that was given up while the disk was busy with it. The disk's next answer is about this one.
    given_up: Option<Zxid>,
    /// The snapshots on disk, newest last.
    kept: Vec<SnapshotFile>,
    checking: Option<ReadBack>,
    next_purge: Option<Instant>,
    /// A purge for room reads no snapshot back before this, because the last one could not be read.
    next_check: Instant,
    sparing: sparing::Sparing,
    pub space: Space,
}

/// The snapshots that a start has found.
#[derive(Default)]
pub struct SnapshotsOnDisk {
    /// In any order.
    pub kept: Vec<Zxid>,
    /// The one that the state was loaded from.
    pub loaded: Option<Zxid>,
}

/// A snapshot that the disk is reading back.
#[derive(Clone, Copy)]
enum ReadBack {
    Wanted(Zxid),
    /// Its name may belong to a snapshot of another lineage by now, so the result is ignored.
    Outdated,
}

/// How long a purge for room waits after a snapshot could not be read, in milliseconds.
const CHECK_AGAIN_MS: u64 = 5_000;

/// A purge for room thins the snapshots before the retained ones to so many. The history shrinks by one of them at a
/// time.
const OLDER_KEPT: usize = 4;

/// The result of one step of a purge for room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PurgeStep {
    Nothing,
    /// A snapshot has to be read first.
    NotYet,
    Before {
        oldest: Zxid,
        snapshots_left: usize,
    },
}

/// Which snapshots must stay.
enum Needed {
    /// No snapshot may be deleted: none is known to be whole and to hold only committed transactions.
    Nothing,
    /// This one has to be read first.
    Unknown(Zxid),
    From(Zxid),
}

/// A snapshot on disk. Only one that is known to be whole allows older ones to be deleted.
#[derive(Clone, Copy, Debug)]
struct SnapshotFile {
    zxid: Zxid,
    /// Known once the snapshot was loaded or read back.
    is_whole: Option<bool>,
}

struct OpenSnapshot {
    zxid: Zxid,
    /// `None` once everything is handed over: the name waits for the zxid to be durable.
    writer: Option<SnapshotWriter>,
    /// The length of the chunks so far.
    bytes: u64,
    /// The last chunk is written.
    complete: bool,
    /// The disk was asked to open the file. That waits while the answer about a given-up snapshot is outstanding.
    opened: bool,
    /// The disk was asked for something and has not answered yet.
    awaited: bool,
    /// The disk was asked to rename the file.
    closing: bool,
}

impl Snapshots {
    /// A purge is due at once, then at every interval.
    pub fn new(
        settings: SnapshotSettings,
        SnapshotsOnDisk { kept, loaded }: SnapshotsOnDisk,
        seed: u64,
        now: Instant,
    ) -> Snapshots {
        let is_whole = |zxid| (loaded == Some(zxid)).then_some(true);
        let mut kept: Vec<SnapshotFile> =
            kept.into_iter().map(|zxid| SnapshotFile { zxid, is_whole: is_whole(zxid) }).collect();
        kept.sort_by_key(|kept| kept.zxid);
        let next_purge = settings.purge_interval_ms.map(|_| now);
        let mut snapshots = Snapshots {
            settings,
            records_since: 0,
            bytes_before: 0,
            replayed_bytes: 0,
            records_due: 0,
            bytes_due: None,
            waits_for_bytes: false,
            last_bytes: 0,
            is_asked_for: false,
            rng: SplitMix64(seed),
            open: None,
            given_up: None,
            kept,
            checking: None,
            next_purge,
            next_check: now,
            sparing: sparing::Sparing::default(),
            space: Space::default(),
        };
        snapshots.draw_thresholds();
        snapshots
    }

    /// New settings count as at a start: a purge is due at once.
    pub fn retune(&mut self, settings: &SnapshotSettings, now: Instant) {
        if *settings != self.settings {
            self.settings = settings.clone();
            self.next_purge = settings.purge_interval_ms.map(|_| now);
            self.draw_thresholds();
        }
    }

    /// What a start has replayed counts, or restarts would put the next snapshot off for ever.
    pub fn on_replayed(&mut self, records: u64, bytes: u64) {
        (self.records_since, self.replayed_bytes) = (records, bytes);
    }

    pub fn on_record(&mut self) {
        self.records_since += 1;
    }

    /// Returns the snapshots on disk and forgets them, because they belong to a replaced lineage. The caller deletes
    /// them in time.
    pub fn forget_kept(&mut self) -> Vec<Zxid> {
        (self.records_since, self.replayed_bytes) = (0, 0);
        if let Some(checking) = &mut self.checking {
            *checking = ReadBack::Outdated;
        }
        std::mem::take(&mut self.kept).into_iter().map(|kept| kept.zxid).collect()
    }

    /// Takes back what [`Snapshots::forget_kept`] gave.
    pub fn keep(&mut self, snapshots: Vec<Zxid>) {
        self.kept.retain(|kept| !snapshots.contains(&kept.zxid));
        self.kept.extend(snapshots.into_iter().map(|zxid| SnapshotFile { zxid, is_whole: None }));
        self.kept.sort_by_key(|kept| kept.zxid);
    }

    /// The newest one on disk.
    pub fn newest(&self) -> Option<Zxid> {
        self.kept.last().map(|kept| kept.zxid)
    }

    /// The newest that is not known to be bad; [`Zxid::ZERO`] if there is none.
    pub(super) fn newest_good(&self) -> Zxid {
        self.good().next_back().unwrap_or(Zxid::ZERO)
    }

    /// The one before [`Snapshots::newest_good`], or that one if it is alone.
    pub fn newest_but_one(&self) -> Zxid {
        self.good().nth_back(1).unwrap_or_else(|| self.newest_good())
    }

    fn good(&self) -> impl DoubleEndedIterator<Item = Zxid> {
        self.kept.iter().filter(|kept| kept.is_whole != Some(false)).map(|kept| kept.zxid)
    }

    /// Whether a snapshot behind `zxid` has its name, or may be getting it.
    pub(super) fn has_any_behind(&self, zxid: Zxid) -> bool {
        self.kept.iter().map(|kept| kept.zxid).chain(self.given_up).any(|other| other > zxid)
    }

    pub(super) fn has_whole(&self) -> bool {
        self.kept.iter().any(|kept| kept.is_whole == Some(true))
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the open one lacks only its name.
    pub(super) fn is_complete(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.complete)
    }

    /// Whether one is being written, or is about to be.
    pub fn is_busy(&self) -> bool {
        self.is_asked_for || self.open.is_some()
    }

    /// Whether a purge waits until a snapshot has been read back.
    pub(super) fn is_reading_back(&self) -> bool {
        self.checking.is_some()
    }

    /// Whether the open one is getting its name.
    pub fn is_closing(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.closing)
    }

    /// The newest one that is known to be whole, and shows nothing after `committed`.
    fn newest_whole(&self, committed: Zxid) -> Option<Zxid> {
        self.kept.iter().rfind(|kept| kept.is_whole == Some(true) && kept.zxid <= committed).map(|kept| kept.zxid)
    }

    fn read_back(&mut self, zxid: Zxid, out: &mut Effects) {
        self.checking = Some(ReadBack::Wanted(zxid));
        out.disk.push(DiskEffect::CheckSnapshot(zxid));
    }

    /// The next purge is due an interval after this one was.
    fn postpone_purge(&mut self) {
        let interval_ms = self.settings.purge_interval_ms.unwrap_or(u64::MAX);
        self.next_purge = self.next_purge.map(|due| due.plus_ms(interval_ms));
    }

    /// The oldest snapshot that must stay. The newest `retain_count` whole ones stay, or all if there are fewer. One at
    /// or below `committed` stays, too, because the next leader may truncate the lineage to there.
    fn oldest_needed(&self, committed: Zxid) -> Needed {
        self.oldest_of(self.settings.retain_count, committed)
    }

    fn oldest_of(&self, count: usize, committed: Zxid) -> Needed {
        let mut left = count;
        for kept in self.kept.iter().rev() {
            match kept.is_whole {
                None => return Needed::Unknown(kept.zxid),
                Some(false) => continue,
                Some(true) => left = left.saturating_sub(1),
            }
            if left == 0 && kept.zxid <= committed {
                return Needed::From(kept.zxid);
            }
        }
        let is_whole = |kept: &&SnapshotFile| kept.is_whole == Some(true);
        match self.kept.iter().find(is_whole).filter(|oldest| oldest.zxid <= committed) {
            Some(oldest) => Needed::From(oldest.zxid),
            None => Needed::Nothing,
        }
    }

    /// Whether enough was logged since the last one. `written`: the journal's bytes since the start.
    fn is_due(&self, written: u64) -> bool {
        let grown = written - self.bytes_before + self.replayed_bytes;
        // Between half of the snapshot and all of it, as the count was drawn.
        let has_bytes = || {
            let share = u128::from(self.last_bytes) * u128::from(self.records_due);
            !self.waits_for_bytes || u128::from(grown) * u128::from(self.settings.snap_count) >= share
        };
        self.records_since > self.records_due && has_bytes() || self.bytes_due.is_some_and(|bytes| grown > bytes)
    }

    /// Draws when the next snapshot is due: after half the configured distance, plus anything up to the other half.
    fn draw_thresholds(&mut self) {
        let half = self.settings.snap_count.max(2) / 2;
        self.records_due = half + self.rng.below(half);
        self.bytes_due = self.settings.snap_bytes.map(|bytes| bytes / 2 + self.rng.below(bytes / 2));
    }
}

impl DiskHandler<'_> {
    /// Begins a snapshot if enough was logged since the last. `epoch`: the newest one whose initial lineage is logged
    /// here.
    pub fn start_due_snapshot(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        let written = self.storage.journal.stats().bytes;
        let due = self.storage.snapshots.is_asked_for || self.storage.snapshots.is_due(written);
        // A snapshot that comes due while the last is still being written follows it, so that the replay at a start
        // stays short.
        if !due || self.storage.snapshots.open.is_some() || self.storage.failed || !self.storage.lineage.is_same() {
            return;
        }
        // The empty tree of a damaged server is no lineage, and must not take the place of its files.
        if self.storage.is_damaged() && mark("a damaged member takes no snapshot") {
            return;
        }
        // The beginning of an epoch is in no segment. After a purge, nothing would join its snapshot to the journal.
        let is_unlogged =
            self.zxids.proposed.counter() == 0 && self.zxids.proposed > self.storage.journal.last_appended();
        if is_unlogged && mark("a snapshot waits for the epoch's first record") {
            return;
        }
        self.storage.snapshots.is_asked_for = false;
        (self.storage.snapshots.records_since, self.storage.snapshots.replayed_bytes) = (0, 0);
        self.storage.snapshots.bytes_before = written;
        self.storage.snapshots.draw_thresholds();
        self.start_snapshot(Epoch(epoch), now, out);
    }

    /// Begins a snapshot if there is none yet.
    pub fn start_first_snapshot(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        if self.storage.snapshots.kept.is_empty()
            && self.storage.snapshots.open.is_none()
            && self.storage.lineage.is_same()
        {
            self.start_snapshot(Epoch(epoch), now, out);
        }
    }

    /// Begins a snapshot of everything proposed so far.
    pub fn start_snapshot(&mut self, epoch: Epoch, now: Now, out: &mut Effects) {
        let zxid = self.zxids.proposed;
        self.tree.snapshot_begin();
        let head = SnapshotHead {
            zxid,
            wall: now.wall,
            digest: self.tree.digest(),
            max_session: self.sessions.ids.last(),
            floor: self.storage.journal.floor(),
            journal: self.storage.journal.identity(),
            epoch: epoch.0,
        };
        let writer = SnapshotWriter::begin(&head, self.sessions.table.iter(), self.tree.acls());
        self.storage.snapshots.last_bytes = 0;
        self.storage.snapshots.open = Some(OpenSnapshot {
            zxid,
            writer: Some(writer),
            bytes: 0,
            complete: false,
            opened: false,
            awaited: false,
            closing: false,
        });
        self.open_waiting_snapshot(now, out);
    }

    /// Asks the disk to open the snapshot that was begun, once no answer about the previous one is outstanding.
    pub fn open_waiting_snapshot(&mut self, now: Now, out: &mut Effects) {
        if self.storage.snapshots.given_up.is_none()
            && let Some(open) = &mut self.storage.snapshots.open
            && !open.opened
        {
            (open.opened, open.awaited) = (true, true);
            let effect = [DiskEffect::SnapshotOpen { zxid: open.zxid }];
            self.telemetry.on_disk_effects(&effect, now);
            out.disk.extend(effect);
        }
    }

    /// Forgets the open snapshot, if there is one: what it shows will not be this server's state.
    pub fn give_up_snapshot(&mut self, out: &mut Effects) {
        self.tree.snapshot_cancel();
        let Some(open) = self.storage.snapshots.open.take() else { return };
        if open.awaited {
            self.storage.snapshots.given_up = Some(open.zxid);
        }
        // A rename that was asked for cannot be taken back; its answer will come.
        if open.opened && !open.closing {
            out.disk.push(DiskEffect::SnapshotAbort { zxid: open.zxid });
            self.storage.on_snapshot_discarded();
        }
    }

    /// The open snapshot can take its next chunk: answered with `SnapshotChunk`, or `SnapshotClose` at the end.
    pub fn on_snapshot_ready(&mut self, out: &mut Effects) {
        if self.storage.snapshots.given_up.take().is_some() {
            return;
        }
        let Some(open) = &mut self.storage.snapshots.open else { return };
        open.awaited = false;
        let Some(writer) = &mut open.writer else {
            open.complete = true;
            return self.storage.close_durable_snapshot(out);
        };
        let (mut more, mut left) = (true, self.settings.znodes_at_once);
        while more && left > 0 && !writer.is_chunk_full() {
            // One at a time: a znode may have a megabyte.
            more = self.tree.snapshot_next(1, &mut |node| writer.node(node));
            left -= 1;
        }
        let bytes = match open.writer.take_if(|_| !more) {
            Some(writer) => writer.finish(),
            None => open.writer.as_mut().map(SnapshotWriter::take).unwrap_or_default(),
        };
        open.awaited = true;
        open.bytes += bytes.len() as u64;
        out.disk.push(DiskEffect::SnapshotChunk { bytes });
    }

    pub fn on_snapshot_written(&mut self, zxid: Zxid, now: Now) {
        self.telemetry.on_snapshot_done(now);
        self.storage.snapshots.space.on_snapshot_written();
        if self.storage.snapshots.given_up.take().is_some() {
            // The lineage is being replaced, or has just been read again. The snapshot's file exists all the same.
            if !self.storage.supersede(zxid) {
                self.storage.snapshots.keep(vec![zxid]);
            }
            return;
        }
        tracing::info!(%zxid, "snapshot written");
        self.storage.snapshots.last_bytes = self.storage.snapshots.open.take().map_or(0, |open| open.bytes);
        self.storage.on_named(zxid);
        self.storage.snapshots.keep(vec![zxid]);
    }

    /// The snapshot could not be written; the server goes on without it, its journal holds everything.
    pub(super) fn on_snapshot_failed(&mut self, zxid: Zxid, what: &str, out: &mut Effects) {
        if self.storage.snapshots.given_up.take().is_some() {
            return;
        }
        self.telemetry.metrics.count(Counter::SnapshotErrorCount);
        if self.storage.lineage.is_publishing() {
            // The rename may have happened without being durable: only a boot finds out which lineage counts.
            return self.on_disk_failed(&format!("the snapshot that replaces the data: {what}"), out);
        }
        tracing::error!(
            code = "RK2105",
            %zxid, what,
            "a snapshot could not be written; nothing is lost, the next one is tried later: free or repair the disk"
        );
        if self.storage.snapshots.open.take().is_some_and(|open| open.writer.is_some()) {
            self.tree.snapshot_cancel();
        }
        self.storage.on_snapshot_discarded();
    }

    /// A snapshot has found no room. False if it had been given up before.
    pub(super) fn drop_refused_snapshot(&mut self) -> bool {
        if self.storage.snapshots.given_up.take().is_some() {
            return false;
        }
        self.tree.snapshot_cancel();
        self.storage.snapshots.open.take().is_some()
    }
}

impl Storage {
    /// Gives the finished snapshot its name once nothing in it can be lost any more.
    ///
    /// Like the journal, a snapshot may hold uncommitted transactions. One that starts a lineage counts as durable,
    /// because the journal begins behind it.
    pub fn close_durable_snapshot(&mut self, out: &mut Effects) {
        if self.snapshots.is_complete()
            && !self.lineage_awaits_segment()
            && let Some(open) = &mut self.snapshots.open
            && !open.closing
            && open.zxid <= self.journal.last_durable()
        {
            (open.closing, open.awaited) = (true, true);
            out.disk.push(DiskEffect::SnapshotClose { zxid: open.zxid });
        }
    }

    /// A snapshot was read back: is it whole? `None` if the disk would not say.
    pub(super) fn on_snapshot_checked(
        &mut self,
        telemetry: &mut Telemetry,
        zxid: Zxid,
        is_whole: Option<bool>,
        now: Now,
    ) {
        let Some(ReadBack::Wanted(_)) = self.snapshots.checking.take() else { return };
        for kept in self.snapshots.kept.iter_mut().filter(|kept| kept.zxid == zxid) {
            kept.is_whole = is_whole;
        }
        if is_whole.is_none() {
            self.snapshots.next_check = now.mono.plus_ms(CHECK_AGAIN_MS);
            if self.snapshots.next_purge.is_some_and(|due| due <= now.mono) {
                self.snapshots.postpone_purge();
            }
        } else if is_whole == Some(false) {
            telemetry.metrics.count(Counter::SnapshotErrorCount);
            tracing::error!(
                code = "RK2103",
                %zxid,
                "a snapshot is damaged, so older ones are kept in its place. If the next ones are damaged too, \
                 this machine's memory or disk is failing: restart this server to reload its state"
            );
        }
    }

    /// Deletes some of the oldest snapshots, and the journal before those that stay. The newest `count` stay, and the
    /// newest that is whole and shows nothing after `committed`. `thins`: first delete snapshots from the middle, which
    /// costs no history.
    pub(super) fn purge_step(
        &mut self,
        count: usize,
        thins: bool,
        committed: Zxid,
        now: Now,
        out: &mut Effects,
    ) -> PurgeStep {
        let unknown = match self.snapshots.oldest_of(1, committed) {
            Needed::Unknown(zxid) => Some(zxid),
            Needed::Nothing | Needed::From(_) => None,
        };
        // What an older snapshot allows does not wait for a newer one to be read back.
        if let Some(needed) = self.snapshots.newest_whole(committed)
            && !matches!(self.snapshots.checking, Some(ReadBack::Wanted(zxid)) if zxid < needed)
            && (unknown.is_none() || mark("an older whole snapshot allows a purge"))
        {
            let may_delete_newer = count == 1 && unknown.is_none() && self.snapshots.checking.is_none();
            if let Some(oldest) = self.delete_older(needed, count, thins, may_delete_newer, out) {
                return PurgeStep::Before { oldest, snapshots_left: self.snapshots.kept.len() };
            }
        }
        match unknown {
            _ if self.snapshots.checking.is_some() => PurgeStep::NotYet,
            Some(zxid) if now.mono >= self.snapshots.next_check => {
                self.snapshots.read_back(zxid, out);
                PurgeStep::NotYet
            }
            _ => PurgeStep::Nothing,
        }
    }

    /// The deletions of [`Storage::purge_step`], which keep the snapshot `needed`. Returns the oldest snapshot that
    /// stays, or `None` if there was nothing to delete.
    fn delete_older(
        &mut self,
        needed: Zxid,
        count: usize,
        thins: bool,
        may_delete_newer: bool,
        out: &mut Effects,
    ) -> Option<Zxid> {
        let snapshots = &mut self.snapshots;
        let good: Vec<Zxid> = snapshots.good().collect();
        let older = good.len().saturating_sub(count.max(1)).min(good.partition_point(|zxid| *zxid < needed));
        if thins && older > OLDER_KEPT {
            let doomed = densest(&good[..=older]);
            snapshots.kept.retain(|kept| !doomed.contains(&kept.zxid));
            out.disk.extend(doomed.into_iter().map(DiskEffect::DeleteSnapshot));
            return Some(good[0]);
        }
        // Where there are thousands, a step deletes a sixteenth of them.
        let surplus = good.len().saturating_sub(count.max(1)).min(good.len().div_ceil(16));
        let (oldest, before) = (good[surplus].min(needed), out.disk.len());
        self.purge_before(oldest, &[], out);
        if may_delete_newer && out.disk.len() == before {
            // Without a quorum nothing later is committed, and those between the needed one and the newest pile up.
            let between = good
                .iter()
                .rev()
                .skip(1)
                .copied()
                .rfind(|zxid| *zxid > needed && mark("an uncommitted snapshot is purged"));
            self.snapshots.kept.retain(|kept| Some(kept.zxid) != between);
            out.disk.extend(between.map(DiskEffect::DeleteSnapshot));
        }
        (out.disk.len() > before).then_some(oldest)
    }

    /// `spared`: older snapshots that stay with their journal, oldest first.
    fn purge_before(&mut self, oldest: Zxid, spared: &[Zxid], out: &mut Effects) {
        let is_needed =
            |kept: &SnapshotFile| (kept.zxid >= oldest || spared.contains(&kept.zxid)) && kept.is_whole != Some(false);
        let superfluous = self.snapshots.kept.iter().filter(|kept| !is_needed(kept));
        out.disk.extend(superfluous.map(|kept| DiskEffect::DeleteSnapshot(kept.zxid)));
        self.snapshots.kept.retain(is_needed);
        self.journal.retire_before(spared.first().copied().unwrap_or(oldest), &mut out.disk);
    }

    /// Deletes the files that the newest `retain_count` whole snapshots and the history do not need, snapshots
    /// before journal segments. Up to `committed` no leader will ever truncate the lineage.
    pub fn purge_when_due(&mut self, committed: Zxid, now: Now, out: &mut Effects) {
        if !self.lineage.is_same() {
            return; // The files are the old lineage's. They are deleted when the new one is on disk.
        }
        self.snapshots.give_up_spared(now.mono);
        if self.snapshots.checking.is_some() || self.snapshots.next_purge.is_none_or(|due| now.mono < due) {
            return;
        }
        match self.snapshots.oldest_needed(committed) {
            Needed::Unknown(zxid) => self.snapshots.read_back(zxid, out),
            Needed::Nothing => self.snapshots.postpone_purge(),
            Needed::From(oldest) => {
                let Some(spared) = self.snapshots.spared_before(oldest, now.mono) else { return };
                self.purge_before(oldest, &spared, out);
                self.snapshots.space.measure().bounds_replaced = true;
                self.snapshots.postpone_purge();
            }
        }
    }
}

/// A sixteenth of the snapshots, but no two neighbours: those whose loss leaves the shortest distances.
fn densest(snapshots: &[Zxid]) -> Vec<Zxid> {
    let count = snapshots.len().div_ceil(16);
    let mut triples = Vec::from_iter(snapshots.windows(3).step_by(count.min(2)));
    triples.sort_by_key(|it| it[2].0 - it[0].0);
    triples.iter().take(count).map(|it| it[1]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_keeps_both_ends_and_even_distances() {
        let mut left = Vec::from_iter((0..=1000).map(Zxid));
        while left.len() > OLDER_KEPT + 1 {
            let doomed = densest(&left);
            left.retain(|it| !doomed.contains(it));
        }
        assert_eq!((left[0], left[OLDER_KEPT]), (Zxid(0), Zxid(1000)));
        assert!(left.windows(2).all(|it| it[1].0 - it[0].0 < 500), "{left:?}");
    }

    #[test]
    fn by_bytes_a_snapshot_needs_the_count_and_a_journal_of_about_its_size() {
        for seed in 0..20 {
            let settings = SnapshotSettings {
                snap_count: 100,
                snap_bytes: Some(1 << 20),
                retain_count: 3,
                purge_interval_ms: None,
            };
            let mut snapshots = Snapshots::new(settings, SnapshotsOnDisk::default(), seed, Instant(0));
            let mut is_due = |waits_for_bytes, last_bytes, records_since, written| {
                (snapshots.waits_for_bytes, snapshots.last_bytes) = (waits_for_bytes, last_bytes);
                snapshots.records_since = records_since;
                snapshots.is_due(written)
            };
            assert!(is_due(false, 10_000, 100, 1), "by count");
            assert!(is_due(true, 0, 100, 1), "the first of a start");
            assert!(!is_due(true, 10_000, 1_000_000, 4_999));
            assert!(is_due(true, 10_000, 100, 10_000));
            assert!(!is_due(true, 10_000, 50, 100_000), "too few records");
            assert!(is_due(true, u64::MAX, 1, 1 << 20), "snapSizeLimitInKb");
        }
    }

    #[test]
    fn a_purge_keeps_a_snapshot_that_no_leader_can_truncate() {
        let oldest = |retain_count, whole: &[(i64, bool)], committed| {
            let settings = SnapshotSettings { snap_count: 10, snap_bytes: None, retain_count, purge_interval_ms: None };
            let mut snapshots = Snapshots::new(settings, SnapshotsOnDisk::default(), 1, Instant(0));
            let kept = |(zxid, is_whole): &(i64, bool)| SnapshotFile { zxid: Zxid(*zxid), is_whole: Some(*is_whole) };
            snapshots.kept = whole.iter().map(kept).collect();
            match snapshots.oldest_needed(Zxid(committed)) {
                Needed::From(zxid) => Some(zxid.0),
                Needed::Nothing | Needed::Unknown(_) => None,
            }
        };
        let whole = [(1, true), (4, true), (7, true)];
        assert_eq!([7, 8].map(|committed| oldest(1, &whole, committed)), [Some(7), Some(7)]);
        assert_eq!([4, 6].map(|committed| oldest(1, &whole, committed)), [Some(4), Some(4)]);
        assert_eq!([3, 0].map(|committed| oldest(1, &whole, committed)), [Some(1), None]);
        assert_eq!([3, 9].map(|committed| oldest(2, &whole, committed)), [Some(1), Some(4)]);
        assert_eq!([9, 0].map(|committed| oldest(5, &whole, committed)), [Some(1), None]);
        assert_eq!(oldest(1, &[(1, true), (4, false), (7, true)], 5), Some(1), "a bad one leads nowhere");
    }
}

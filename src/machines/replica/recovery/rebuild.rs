//! Rebuilds a server's state at a given zxid, by loading a snapshot and replaying the journal.
//!
//! SNAP or a restore starts a new lineage, and the old files are deleted later, in any order (`core/lineage.rs`). So a
//! disk may hold files of several lineages. Each snapshot records the floor of its lineage. The highest floor
//! identifies the current lineage ([`Inventory`]). Files below that floor are obsolete, and never count as damage.
//!
//! Segments and snapshots also carry the id of their journal, which exposes files from another data directory.

use std::collections::BTreeMap;
use std::io;

use ringkeeper_state::journal::{self, JournalPosition, Recovery, SegmentId, Walk};
use ringkeeper_state::mail::Changes;
use ringkeeper_state::session::HighestIds;
use ringkeeper_state::snapshot::{self, Loaded, SnapshotError};
use ringkeeper_state::tree::{Tree, TreeRules};
use ringkeeper_wire::base::{ErrorCode, SessionId, Zxid, limits};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, Txn};

use super::old_purges::{has_digest, has_progress_files, may_lack_overlap_segment, unverifiable_gap_error};
use super::prefetch::Prefetcher;
use super::{BootError, BootMedia};
use crate::replica::{Reload, Settings};

/// A server's state at one zxid.
pub struct State {
    pub tree: Tree,
    /// The live sessions, with their timeouts in milliseconds.
    pub sessions: BTreeMap<SessionId, i32>,
    /// The highest session ids, including those of sessions that have ended.
    pub highest_ids: HighestIds,
    pub zxid: Zxid,
}

impl From<Loaded> for State {
    fn from(loaded: Loaded) -> State {
        let mut highest_ids = HighestIds::default();
        highest_ids.note(loaded.max_session);
        loaded.sessions.iter().for_each(|(session, _)| highest_ids.note(*session));
        State { tree: loaded.tree, sessions: loaded.sessions.into_iter().collect(), highest_ids, zxid: loaded.zxid }
    }
}

impl State {
    /// The state of a new server.
    pub fn empty(rules: TreeRules) -> State {
        State {
            tree: Tree::new(rules),
            sessions: BTreeMap::new(),
            highest_ids: HighestIds::default(),
            zxid: Zxid::ZERO,
        }
    }

    /// Applies one journal record, and checks the result against the digest that the record carries.
    fn replay(&mut self, zxid: Zxid, record: &[u8]) -> Result<(), ReplayError> {
        let entry = txn::decode(record).map_err(ReplayError::Malformed)?;
        let mut changes = Changes::new();
        self.tree.apply(&entry.header, &entry.txn, &mut changes).map_err(ReplayError::DoesNotApply)?;
        match entry.txn {
            Txn::CreateSession { timeout_ms } => {
                self.highest_ids.note(entry.header.session);
                self.sessions.insert(entry.header.session, timeout_ms);
            }
            Txn::CloseSession { .. } => {
                self.sessions.remove(&entry.header.session);
            }
            _ => {}
        }
        match entry.digest {
            Some(digest) if digest.version == DIGEST_VERSION && digest.tree != self.tree.digest() => {
                Err(ReplayError::DigestMismatch { found: self.tree.digest(), recorded: digest.tree })
            }
            _ => {
                self.zxid = zxid;
                Ok(())
            }
        }
    }
}

/// Why a journal record cannot be replayed.
#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error("{0}")]
    Malformed(Malformed),
    #[error("it does not apply to the state before it ({0:?})")]
    DoesNotApply(ErrorCode),
    #[error("the tree's digest is {found}, but the transaction recorded {recorded}")]
    DigestMismatch { found: i64, recorded: i64 },
}

/// The rules for a tree under these settings.
pub fn tree_rules(settings: &Settings) -> TreeRules {
    TreeRules { extended_types: settings.rules.extended_types, emulate_353: false, secret: settings.hash_secret }
}

/// The files on disk, classified by lineage.
pub struct Inventory {
    /// The highest floor of any snapshot. 0 if the data was never replaced.
    pub floor: SegmentId,
    /// Oldest first: the current lineage's snapshots, and those whose header cannot be read.
    pub snapshots: Vec<Zxid>,
    /// Snapshots of lineages that have been replaced.
    pub superfluous: Vec<Zxid>,
    /// All segments, oldest first.
    pub segments: Vec<SegmentId>,
    /// The highest currentEpoch recorded in a snapshot of the current lineage.
    pub epoch: i64,
}

impl Inventory {
    pub fn take(media: &dyn BootMedia) -> Result<Inventory, BootError> {
        let mut segments = media.segments().map_err(BootError::io)?;
        segments.sort();
        let mut on_disk = media.snapshots().map_err(BootError::io)?;
        on_disk.sort();
        let mut heads = Vec::new();
        for zxid in on_disk {
            let read = media.read_snapshot(zxid).map_err(SnapshotError::Io).and_then(snapshot::read_head);
            match read {
                Ok(head) => heads.push((zxid, Some(head))),
                Err(SnapshotError::Bad { .. }) => heads.push((zxid, None)),
                // A running server has deleted it since the listing.
                Err(SnapshotError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
                // The error may be transient, and this snapshot may have the highest floor, so it must not be skipped.
                Err(error) => return Err(BootError::Io(format!("{}: {error}", snapshot::file_name(zxid)))),
            }
        }
        let floor = heads.iter().filter_map(|(_, head)| head.map(|head| head.floor)).max().unwrap_or_default();
        let (current, superfluous): (Vec<_>, Vec<_>) =
            heads.into_iter().partition(|(_, head)| head.is_none_or(|head| head.floor == floor));
        Ok(Inventory {
            floor,
            epoch: current.iter().filter_map(|(_, head)| head.map(|head| head.epoch)).max().unwrap_or(0),
            snapshots: current.iter().map(|(zxid, _)| *zxid).collect(),
            superfluous: superfluous.into_iter().map(|(zxid, _)| zxid).collect(),
            segments,
        })
    }
}

/// A rebuilt state, and the journal's position after the replay.
pub struct Rebuilt {
    pub state: State,
    /// The snapshot it was made from.
    pub snapshot: Option<Zxid>,
    pub position: JournalPosition,
}

/// Loads the newest readable snapshot at or before `through`, and replays the journal up to `through` (`None`: to the
/// end). `on_record` gets each replayed record's bytes.
///
/// `new_journal_id` is the id to take if there is no journal yet.
pub fn rebuild(
    media: &dyn BootMedia,
    inventory: &Inventory,
    rules: TreeRules,
    through: Option<Zxid>,
    new_journal_id: u64,
    mut on_record: impl FnMut(Zxid, &[u8]),
) -> Result<Rebuilt, BootError> {
    let last = through.unwrap_or(Zxid(i64::MAX));
    let usable = &inventory.snapshots[..inventory.snapshots.partition_point(|zxid| *zxid <= last)];
    let (mut state, journal) = match load_newest_snapshot(media, rules, usable, &inventory.segments)? {
        Some(found) => found,
        // A lineage that replaced another cannot be replayed from an empty tree.
        None if inventory.floor > SegmentId(0) => {
            return Err(BootError::NotInHistory { wanted: last, last: Zxid::ZERO });
        }
        // Without a snapshot, the journal's id is unknown (0).
        None => (State::empty(rules), 0),
    };
    let snapshot = usable.contains(&state.zxid).then_some(state.zxid);
    let mut recovery = Recovery::of_history(state.zxid, inventory.floor, journal, new_journal_id.max(1));
    // The journal must overlap the snapshot, to prove that no segment is missing. The exception is a directory in which
    // release 0.1 or 0.2 may have purged that segment.
    let may_lack_overlap = may_lack_overlap_segment(media, inventory, state.zxid);
    if !may_lack_overlap {
        recovery.demand_overlap();
    }
    // Without the overlap, a segment may really be lost. So require a replayed record with a digest, which proves the
    // tree complete. Directories of release 0.1 are exempt. They have no progress files.
    let mut awaits_digest = may_lack_overlap && through.is_none() && has_progress_files(media);
    let covered = covered(media, inventory, state.zxid, journal);
    covered.iter().for_each(|(segment, through)| recovery.covered(*segment, *through));
    let mut bytes = Vec::new();
    let segments_to_replay = &inventory.segments[covered.len()..];
    for (number, segment) in segments_to_replay.iter().enumerate() {
        match media.read_segment(*segment, &mut bytes) {
            Ok(()) if *segment >= inventory.floor => check_packed_segment_start(media, *segment, &bytes)?,
            Ok(()) => {}
            // Damage in a packed segment of a replaced lineage is harmless.
            Err(error) if *segment < inventory.floor && error.kind() == io::ErrorKind::InvalidData => {}
            // A running server has deleted or recycled it since the listing. It had nothing of this lineage.
            Err(error) if through.is_some() && error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(BootError::io(error)),
        }
        // Size the tree as if the remaining segments resembled this one.
        state.tree.expect(estimate_creates_in(*segment, &bytes) * (segments_to_replay.len() - number));
        let mut prefetcher = Prefetcher::new(&bytes, journal::peek_records(*segment, &bytes));
        let replay = |zxid, record: &[u8]| {
            if zxid > last {
                return Ok(());
            }
            prefetcher.advance_to(record, &state.tree);
            state.replay(zxid, record).map_err(|error| error.to_string())?;
            awaits_digest = awaits_digest && !has_digest(record);
            on_record(zxid, record);
            Ok(())
        };
        recovery.segment(*segment, &bytes, replay).map_err(BootError::Damage)?;
    }
    state.tree.expect_no_more();
    let position = recovery.finish().map_err(BootError::Damage)?;
    if awaits_digest {
        return Err(BootError::Damage(unverifiable_gap_error(inventory)));
    }
    Ok(Rebuilt { state, snapshot, position })
}

/// Returns the segments that the snapshot makes unnecessary, oldest first, each with an upper bound of its zxids.
/// Skipping them keeps startup fast. Returns none if a file of another journal is among them, so that the replay
/// reports that file.
fn covered(media: &dyn BootMedia, inventory: &Inventory, snapshot: Zxid, journal: u64) -> Vec<(SegmentId, Zxid)> {
    let mut read = |segment, offset, bytes, into: &mut Vec<u8>| media.read_segment_at(segment, offset, bytes, into);
    // `through` bounds the zxids of the next older segment. It is `None` until a segment starts at or before the
    // snapshot. The newest files may be preallocated or recycled, and so be empty or hold another segment's old
    // records.
    let mut through = None;
    let mut covered = Vec::new();
    // Go from newest to oldest. Once a segment starts at or before the snapshot, all older segments are covered.
    for segment in inventory.segments.iter().rev() {
        covered.extend(through.map(|through| (*segment, through)));
        match Walk::new(journal, vec![*segment]).next(&mut read) {
            Ok(Some(batch)) if batch.starts_after() <= snapshot => through = Some(batch.starts_after()),
            Ok(None) if *segment >= inventory.floor && is_of_other_journal(media, *segment, journal) => {
                return Vec::new();
            }
            _ => {}
        }
    }
    covered.reverse();
    covered
}

/// Whether the file's header names this segment, but a different journal.
fn is_of_other_journal(media: &dyn BootMedia, segment: SegmentId, journal: u64) -> bool {
    let mut front = Vec::new();
    media.read_segment_at(segment, 0, limits::BLOCK_BYTES, &mut front).is_ok()
        && journal::journal_id_in(segment, &front).is_some_and(|id| id != journal)
}

/// Refuses a packed segment that is empty or has lost its start. It looks like an unused, preallocated segment, but an
/// unused segment is never followed by a written segment.
fn check_packed_segment_start(media: &dyn BootMedia, segment: SegmentId, bytes: &[u8]) -> Result<(), BootError> {
    let Some(damage) = journal::packed::damage_of_lost_front(segment, bytes) else { return Ok(()) };
    let (next, mut front) = (SegmentId(segment.0.saturating_add(1)), Vec::new());
    let is_followed = media.read_segment_at(next, 0, limits::BLOCK_BYTES, &mut front).is_ok()
        && journal::journal_id_in(next, &front).is_some();
    if is_followed { Err(BootError::Damage(damage)) } else { Ok(()) }
}

/// Estimates how many znodes a segment creates, from its first records.
fn estimate_creates_in(segment: SegmentId, bytes: &[u8]) -> usize {
    let front = &bytes[..bytes.len().min(limits::BATCH_BYTES_MAX)];
    let create_count: i64 = journal::peek_records(segment, front).map(txn::births).sum();
    usize::try_from(create_count).unwrap_or(0) * (bytes.len() / front.len().max(1))
}

/// Estimates how many znodes the journal creates after a snapshot, from the newest non-empty segment.
fn estimate_creates_after(media: &dyn BootMedia, segments: &[SegmentId], snapshot: Zxid) -> usize {
    let mut bytes = Vec::new();
    for segment in segments.iter().rev() {
        if media.read_segment_at(*segment, 0, limits::BATCH_BYTES_MAX, &mut bytes).is_err() {
            continue;
        }
        let mut records = journal::peek_records(*segment, &bytes).peekable();
        let Some(first) = records.peek().and_then(|record| journal::record_zxid(record)) else { continue };
        let (count, create_count) =
            records.fold((0, 0), |(count, create_count), record| (count + 1, create_count + txn::births(record)));
        // Zxid counters restart in each epoch, so the records of earlier epochs cannot be counted.
        let since = if first.epoch() == snapshot.epoch() { snapshot.counter() } else { 0 };
        // Extrapolate: if 100 sampled records add 30 znodes, expect 300 from 1000 records.
        let records_between = i64::from(first.counter()) - i64::from(since);
        return usize::try_from(records_between * create_count / count).unwrap_or(0);
    }
    0
}

/// Loads the newest intact snapshot, and returns its state and its journal's id. Falls back to older snapshots,
/// which need a longer replay.
fn load_newest_snapshot(
    media: &dyn BootMedia,
    rules: TreeRules,
    usable: &[Zxid],
    segments: &[SegmentId],
) -> Result<Option<(State, u64)>, BootError> {
    let mut unusable = Vec::new();
    for zxid in usable.iter().rev() {
        let loaded = media.read_snapshot(*zxid).map_err(|what| what.to_string()).and_then(|file| {
            let create_count = estimate_creates_after(media, segments, *zxid);
            media.load_snapshot(file, rules, create_count).map_err(|what| what.to_string())
        });
        match loaded {
            Ok(loaded) if loaded.tree.digest() != loaded.digest => {
                tracing::error!(code = "RK2103", %zxid, "a snapshot's digest does not match its tree");
                unusable.push(format!("snapshot of {zxid}: its digest does not match its znodes"));
            }
            Ok(loaded) if loaded.zxid != *zxid => {
                tracing::error!(
                    code = "RK2103",
                    %zxid,
                    holds = %loaded.zxid,
                    "a snapshot's file name does not match its zxid"
                );
                unusable.push(format!("snapshot of {zxid}: the file contains the state at zxid {}", loaded.zxid));
            }
            Ok(loaded) => {
                let journal = loaded.journal;
                return Ok(Some((loaded.into(), journal)));
            }
            Err(what) => {
                tracing::error!(code = "RK2103", %zxid, what, "a snapshot cannot be used; trying the one before it");
                unusable.push(format!("snapshot of {zxid}: {what}"));
            }
        }
    }
    if unusable.is_empty() { Ok(None) } else { Err(BootError::NoUsableSnapshot(unusable)) }
}

/// The state at exactly `through`. No write to the disk may be in flight: the server's journal must be idle.
///
/// Errors: [`BootError`]; [`BootError::NotInHistory`] if no transaction or snapshot here has that zxid.
pub fn reload(media: &dyn BootMedia, settings: &Settings, through: Zxid) -> Result<State, BootError> {
    let inventory = Inventory::take(media)?;
    // Only the state is used, so the 1 is a placeholder for the id of a new journal.
    let state = rebuild(media, &inventory, tree_rules(settings), Some(through), 1, |_, _| {})?.state;
    match state.zxid == through {
        true => Ok(state),
        false => Err(BootError::NotInHistory { wanted: through, last: state.zxid }),
    }
}

/// The last state at or below `bound`. No write to the disk may be in flight.
///
/// Errors: [`BootError`], also if what is left of the disk's lineage begins above `bound`.
fn reload_below(media: &dyn BootMedia, settings: &Settings, bound: Zxid) -> Result<State, BootError> {
    let inventory = Inventory::take(media)?;
    Ok(rebuild(media, &inventory, tree_rules(settings), Some(bound), 1, |_, _| {})?.state)
}

/// An order to read the state that [`ReadEffect::Reload`](crate::replica::ReadEffect::Reload) asks for. The order and
/// its result are plain values, so that another thread can do the reading while the member goes on.
#[derive(Clone, Debug)]
pub struct ReloadOrder {
    pub what: Reload,
    /// Where the disk's lineage ends; `None` if the start could not read it.
    pub(in crate::replica) last: Option<Zxid>,
    pub(in crate::replica) settings: Settings,
}

/// The result of a [`ReloadOrder`].
pub struct ReloadResult {
    pub(in crate::replica) what: Reload,
    pub(in crate::replica) state: Result<State, BootError>,
}

impl ReloadOrder {
    /// Blocks for as long as a startup takes.
    pub fn read(&self, media: &dyn BootMedia) -> ReloadResult {
        let settings = &self.settings;
        let state = match (self.what, self.last) {
            // The disk is unreadable, so the state is empty until the lineage is replaced.
            (Reload::All, None) => Ok(State::empty(tree_rules(settings))),
            (Reload::All, Some(to)) | (Reload::Through(to), _) => reload(media, settings, to),
            (Reload::Below(bound), _) => reload_below(media, settings, bound),
        };
        ReloadResult { what: self.what, state }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::journal::written::Written;
    use ringkeeper_state::session::SessionIds;
    use ringkeeper_wire::base::WallMs;

    use super::super::range::tests::Disk;
    use super::*;

    /// Replays a journal behind a snapshot as a start does. Returns the zxids replayed, and how many files were not
    /// read.
    fn start(disk: &Disk, snapshot: Zxid) -> (Vec<i64>, usize) {
        let inventory = Inventory::take(disk).unwrap();
        let segments = &inventory.segments;
        let journal = disk.0.journal.id();
        let covered = covered(disk, &inventory, snapshot, journal);
        let mut recovery = Recovery::of_history(snapshot, SegmentId(0), journal, 1);
        covered.iter().for_each(|(segment, through)| recovery.covered(*segment, *through));
        let mut replayed = Vec::new();
        for segment in &segments[covered.len()..] {
            let replay = |zxid: Zxid, _: &[u8]| {
                replayed.push(zxid.0);
                Ok(())
            };
            recovery.segment(*segment, &disk.0.files[segment], replay).unwrap();
        }
        let position = recovery.finish().unwrap();
        let known = disk.0.journal.segments();
        assert!(position.segments.iter().map(|segment| segment.id).eq(known.map(|segment| segment.id)));
        (replayed, covered.len())
    }

    #[test]
    fn only_the_segments_that_lead_on_from_the_snapshot_are_read() {
        let mut disk = Disk::with(Zxid(0), 1..=60);
        for snapshot in 0..=60 {
            assert_eq!(start(&disk, Zxid(snapshot)).0, (snapshot + 1..=60).collect::<Vec<_>>());
        }
        let (_, skipped) = start(&disk, Zxid(60));
        assert!(skipped > 2 && start(&disk, Zxid(0)).1 == 0);
        // Damage in a skipped segment is harmless. If the first needed segment has a bad header, reading starts
        // earlier.
        let segments: Vec<SegmentId> = disk.0.files.keys().copied().collect();
        disk.0.files.get_mut(&segments[0]).unwrap()[4096 + 100] ^= 1;
        assert_eq!(start(&disk, Zxid(60)), (vec![], skipped));
        disk.0.files.get_mut(&segments[skipped]).unwrap().fill(0);
        let inventory = Inventory::take(&disk).unwrap();
        let journal = disk.0.journal.id();
        assert_eq!(covered(&disk, &inventory, Zxid(60), journal).len(), skipped - 1);
        // With a file of another journal, nothing is skipped, so that the replay refuses that file.
        assert_eq!(covered(&disk, &inventory, Zxid(60), journal + 1), []);
        let mut other = Disk(Written::with_id(journal + 1, Zxid(0), 16 << 10));
        other.0.flush();
        disk.0.files.insert(segments[0], other.0.files[&segments[0]].clone());
        assert_eq!(covered(&disk, &inventory, Zxid(60), journal), []);
    }

    /// A server's own snapshot records the highest session id that it issued. A leader's snapshot has only the live
    /// sessions.
    #[test]
    fn ids_go_on_above_all_that_a_snapshot_tells_of() {
        let loaded = |max_session, sessions| Loaded {
            tree: Tree::new(TreeRules::default()),
            sessions,
            zxid: Zxid(1),
            max_session,
            digest: 0,
            wall: WallMs(1),
            floor: SegmentId::default(),
            journal: 0,
        };
        let last = |loaded: Loaded| SessionIds::new(0, 0, &State::from(loaded).highest_ids).last();
        assert_eq!(last(loaded(SessionId::NONE, vec![(SessionId(3), 100), (SessionId(7), 100)])), SessionId(7));
        assert_eq!(last(loaded(SessionId(9), vec![(SessionId(7), 100)])), SessionId(9));
        assert_eq!(last(loaded(SessionId::NONE, Vec::new())), SessionId::NONE);
    }
}

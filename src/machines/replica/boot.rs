//! Starts a replica from its disk: loads the newest intact snapshot, then replays the journal records after it.
//!
//! The result is checked against the progress files.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_state::journal::{DiskEffect, JournalPosition, JournalProgress, SegmentId};
use ringkeeper_state::tree::looks_like_ttl;
use ringkeeper_wire::base::{Epoch, Now, Zxid};
use ringkeeper_wire::marks::mark;

use super::core::{Core, SnapshotsOnDisk, Unreadable};
use super::member::{Member, Turn};
use super::recovery::{
    BootError, BootMedia, CheckedEpochs, CommitsOnDisk, EpochDamage, Epochs, Inventory, Rebuilt, State, check_epochs,
    highest_known_epochs, may_lack_overlap_segment, rebuild, tree_rules, verify_epochs, verify_journal,
};
use super::restored_epoch::is_prepared;
use super::{Effects, Replica, Settings};

/// A replica that has read its data, and the facts that its driver needs.
pub struct Booted {
    pub replica: Replica,
    /// The driver must carry out these effects before anything else.
    pub effects: Effects,
    /// The number of transactions replayed after the snapshot.
    pub replayed: u64,
    /// The segment and offset at which a torn, unacknowledged write was truncated.
    pub torn: Option<(SegmentId, u64)>,
    /// Why the data is unreadable or untrustworthy. Only set with [`Settings::heal_from_peers`]. The replica then
    /// starts empty, and neither writes nor votes until a leader has sent it the data. After that, the unreadable files
    /// are set aside.
    pub damaged: Option<String>,
}

/// Rebuilds a replica from `media`, or starts an empty one if there is nothing.
///
/// `seed` randomizes when snapshots are due and where a member's session ids start, so it should differ for each start
/// of each member. Each [`BootError`] tells the operator what to do.
pub fn boot(media: &dyn BootMedia, mut settings: Settings, seed: u64, now: Now) -> Result<Booted, BootError> {
    // The files may be a copy that is only in the page cache. The replica treats all that it reads as durable.
    if mark("a start syncs the files that it finds") {
        media.sync().map_err(BootError::NotDurable)?;
    }
    let progress_files = media.progress_files().map_err(BootError::io)?;
    let inventory = Inventory::take(media)?;
    let StartState { rebuilt: Rebuilt { state, snapshot, position }, recent, epochs, damaged } =
        read_start_state(media, &progress_files, &inventory, &settings, now.wall.0 as u64)?;
    if !settings.rules.extended_types && state.tree.sessions_with_ephemerals().any(|owner| looks_like_ttl(owner.0)) {
        return Err(BootError::TtlNodesWithoutFeature);
    }
    let (replayed, torn) = (position.replayed, position.torn);
    let commits = match damaged {
        None => CommitsOnDisk::read(media, &progress_files, &inventory, &position, recent.before_last_epoch),
        Some(_) => CommitsOnDisk::default(),
    };
    let snapshot_count = inventory.snapshots.len();
    // The journal normally overlaps the snapshot, which proves that no segment is missing. Releases 0.1 and 0.2 could
    // purge the overlapping segment. This start tolerates that, but the next start would check more strictly, because
    // progress files will exist by then. A new snapshot restores the overlap.
    let needs_snapshot = snapshot.is_some_and(|zxid| may_lack_overlap_segment(media, &inventory, zxid));
    let mut effects = Effects::default();
    let mut files = inventory.snapshots;
    let mut unreadable = None;
    if damaged.is_some() {
        // Delete nothing. Keep the recorded progress, so that the next start detects the same damage.
        files.extend(inventory.superfluous);
        let recorded_progress = JournalProgress::of_all(&progress_files);
        let (accepted, current) = epochs.as_ref().map_or((0, 0), |epochs| (epochs.accepted, epochs.current));
        let segment = if progress_files.is_empty() {
            inventory.segments.last().copied().unwrap_or_default()
        } else {
            recorded_progress.segment
        };
        let progress_at_startup = JournalProgress { segment, accepted, current, ..recorded_progress };
        unreadable = Some(Unreadable {
            segments: inventory.segments,
            snapshots: std::mem::take(&mut files),
            progress_at_startup,
        });
    } else {
        // These snapshots belong to data that has been replaced. The previous process exited before deleting them.
        effects.disk.extend(inventory.superfluous.into_iter().map(DiskEffect::DeleteSnapshot));
    }
    let ensemble = settings.ensemble.take();
    let mut core =
        Core::new(state, position, settings, SnapshotsOnDisk { files, loaded: snapshot }, unreadable, seed, now);
    core.on_replayed(replayed, recent.replayed_bytes, needs_snapshot);
    let member = ensemble.zip(epochs).map(|(settings, epochs)| {
        // Data counts as prepared only if nothing has been logged since the restore.
        let prepared = snapshot.filter(|zxid| replayed == 0 && is_prepared(core.tree(), *zxid));
        let turn = &mut Turn { core: &mut core, now, out: &mut effects };
        Member::start(settings, (epochs, commits), recent.records.into(), snapshot_count, prepared, seed, turn)
    });
    if damaged.is_some() {
        core.abandon_damaged_journal();
    } else if snapshot_count == 0 && member.as_ref().is_none_or(|member| member.data.has_votable_data()) {
        // A restart does not need this first snapshot, but tools that read the directory do. A member that has lost its
        // data writes none, because its next start would then mistake it for a new member.
        core.disk().start_snapshot(
            member.as_ref().map_or(Epoch::ZERO, |member| member.data.epochs.current()),
            now,
            &mut effects,
        );
    }
    core.disk().write_next_batch(now, &mut effects);
    let mut replica = Replica { core, member };
    replica.take_live_settings();
    Ok(Booted { replica, effects, replayed, torn, damaged })
}

/// The state and the epochs that a server starts with.
struct StartState {
    rebuilt: Rebuilt,
    recent: RecentRecords,
    /// `None` on a standalone server.
    epochs: Option<CheckedEpochs>,
    damaged: Option<String>,
}

/// Reads the data, and checks it against the progress files. Returns an empty state if the data is damaged and can be
/// fetched from other members.
fn read_start_state(
    media: &dyn BootMedia,
    progress_files: &[JournalProgress],
    inventory: &Inventory,
    settings: &Settings,
    new_journal_id: u64,
) -> Result<StartState, BootError> {
    let (rules, recorded_progress) = (tree_rules(settings), JournalProgress::of_all(progress_files));
    let epoch_files = settings.ensemble.as_ref().map(|_| media.epochs()).transpose().map_err(BootError::io)?;
    let mut recent = RecentRecords { count_max: settings.commit_log_count, ..RecentRecords::default() };
    let rebuild_result =
        rebuild(media, inventory, rules, None, new_journal_id, |zxid, record| recent.push(zxid, record))
            .and_then(|rebuilt| verify_journal(media, progress_files, inventory, &rebuilt.position).map(|()| rebuilt));
    let (damage_reason, last_zxid) = match rebuild_result {
        Ok(rebuilt) => {
            let last_zxid = rebuilt.position.last_zxid;
            let has_no_files = rebuilt.snapshot.is_none() && rebuilt.position.segments.is_empty();
            let verify = |epoch_files: Epochs| match verify_epochs(
                &epoch_files,
                &recorded_progress,
                Epoch(inventory.epoch),
                last_zxid,
            )? {
                epochs if has_no_files && epochs.current > 0 => Err(EpochDamage::NoData),
                epochs => Ok(epochs),
            };
            match epoch_files.map(verify).transpose() {
                Ok(epochs) => return Ok(StartState { rebuilt, recent, epochs, damaged: None }),
                Err(damage) if settings.heal_from_peers => (damage.to_string(), last_zxid),
                Err(damage) => {
                    // Report an error in the epoch files themselves if there is one, and the mismatch otherwise.
                    let checked = check_epochs(&epoch_files.unwrap_or_default(), inventory.epoch, last_zxid);
                    return Err(checked.map_or_else(BootError::Epochs, |_| BootError::Io(damage.to_string())));
                }
            }
        }
        Err(error @ (BootError::Damage(_) | BootError::NoUsableSnapshot(_))) if settings.heal_from_peers => {
            (error.to_string(), Zxid::ZERO)
        }
        Err(error) => return Err(error),
    };
    let position = position_after_all_files(inventory, &recorded_progress, new_journal_id);
    Ok(StartState {
        rebuilt: Rebuilt { state: State::empty(rules), snapshot: None, position },
        recent: RecentRecords::default(),
        epochs: epoch_files.map(|epoch_files| {
            highest_known_epochs(&epoch_files, &recorded_progress, Epoch(inventory.epoch), last_zxid)
        }),
        damaged: Some(damage_reason),
    })
}

/// The position for a new journal. Its first segment id is above every id that the inventory or the progress files
/// mention.
fn position_after_all_files(
    inventory: &Inventory,
    recorded_progress: &JournalProgress,
    journal: u64,
) -> JournalPosition {
    // `floor` is the first segment that was written after the data was last replaced.
    let last_segment =
        inventory.segments.last().copied().unwrap_or_default().max(inventory.floor).max(recorded_progress.segment);
    JournalPosition {
        next_segment: SegmentId(last_segment.0 + 1),
        floor: inventory.floor,
        ..JournalPosition::fresh(journal.max(1), Zxid::ZERO)
    }
}

/// The last replayed records, kept in memory to synchronize learners with DIFF.
#[derive(Default)]
struct RecentRecords {
    count_max: usize,
    /// The total length of `records`. At most `RECENT_BYTES_MAX`.
    bytes: usize,
    /// The total length of all replayed records, including those dropped from `records`.
    replayed_bytes: u64,
    /// In zxid order. At most `count_max` entries.
    records: VecDeque<(Zxid, Bytes)>,
    /// The last replayed zxid, and the last of an earlier epoch than that.
    last: Option<Zxid>,
    before_last_epoch: Option<Zxid>,
}

/// Limits the memory of `RecentRecords`. Apache limits only the number of records, by default to 500.
const RECENT_BYTES_MAX: usize = 32 << 20;

impl RecentRecords {
    fn push(&mut self, zxid: Zxid, record: &[u8]) {
        self.replayed_bytes += record.len() as u64;
        if let Some(previous) = self.last.replace(zxid).filter(|previous| previous.epoch() < zxid.epoch()) {
            self.before_last_epoch = Some(previous);
        }
        if self.count_max == 0 {
            return;
        }
        self.bytes += record.len();
        self.records.push_back((zxid, Bytes::copy_from_slice(record)));
        while self.records.len() > self.count_max || self.bytes > RECENT_BYTES_MAX {
            let (_, oldest) = self.records.pop_front().expect("an empty list exceeds no limit");
            self.bytes -= oldest.len();
        }
    }
}

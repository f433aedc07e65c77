//! From what is on disk to a running replica: the newest whole snapshot, then every journal record after it.

use std::collections::VecDeque;

use bytes::Bytes;

use super::core::{Core, Unreadable};
use super::member::{Member, Turn};
use super::recovery::{BootError, BootMedia, Inventory, Rebuilt, State, judge_epochs, rebuild, tree_rules};
use super::{Effects, EmptyDisk, EnsembleSettings, PeerEffect, Replica, Settings};
use crate::base::{Now, Zxid};
use crate::journal::{DiskEffect, JournalPosition, SegmentId};
use crate::tree::looks_like_ttl;

/// A replica that has read its data, and what its driver must know to go on.
pub struct Booted {
    pub replica: Replica,
    /// To be carried out before anything else.
    pub effects: Effects,
    /// Transactions replayed behind the snapshot.
    pub replayed: u64,
    /// Where a write that was never acknowledged was cut off.
    pub torn: Option<(SegmentId, u64)>,
    /// With [`Settings::heal_from_peers`]: why the data cannot be read. The replica is empty, writes nothing,
    /// and does not vote with this "history" until a leader has given it one; then the unreadable files are set aside.
    pub damaged: Option<String>,
}

/// Rebuilds a replica from `media`, or starts an empty one if there is nothing.
///
/// `seed` decides the small draws: when snapshots are due, and where a member's session ids begin. So it should be
/// another one for each start of each member. Errors: [`BootError`], each saying what to do.
pub fn boot(media: &dyn BootMedia, mut settings: Settings, seed: u64, now: Now) -> Result<Booted, BootError> {
    let rules = tree_rules(&settings);
    let fresh_journal = now.wall.0 as u64;
    let inventory = Inventory::take(media)?;
    let mut recent = Recent::new(settings.commit_log_count);
    let rebuilt = rebuild(media, &inventory, rules, None, fresh_journal, |zxid, record| recent.push(zxid, record));
    let (Rebuilt { state, snapshot, position }, damaged) = match rebuilt {
        Ok(rebuilt) => (rebuilt, None),
        Err(error @ (BootError::Damage(_) | BootError::NoUsableSnapshot(_))) if settings.heal_from_peers => {
            recent = Recent::new(0);
            let position = beyond(&inventory, fresh_journal);
            (Rebuilt { state: State::empty(rules), snapshot: None, position }, Some(error.to_string()))
        }
        Err(error) => return Err(error),
    };
    if !settings.rules.extended_types && state.tree.sessions_with_ephemerals().any(|owner| looks_like_ttl(owner.0)) {
        return Err(BootError::TtlNodesWithoutFeature);
    }
    let (replayed, torn, vouched_epoch) = (position.replayed, position.torn, inventory.epoch);
    let first_start = inventory.snapshots.is_empty();
    let mut effects = Effects::default();
    let mut kept = inventory.snapshots;
    let mut unreadable = None;
    if damaged.is_some() {
        kept.extend(inventory.superfluous);
        unreadable = Some(Unreadable { segments: inventory.segments, snapshots: std::mem::take(&mut kept) });
    } else {
        // Another history has replaced theirs. The last run ended before it had deleted them.
        effects.disk.extend(inventory.superfluous.into_iter().map(DiskEffect::DeleteSnapshot));
    }
    let ensemble = settings.ensemble.take();
    let mut core = Core::new(state, position, settings, (kept, snapshot), unreadable, seed, now);
    let member = match ensemble {
        Some(settings) => {
            let history = (vouched_epoch, recent.records.into());
            Some(join(media, settings, history, &mut core, &mut effects, seed, now)?)
        }
        None => None,
    };
    if damaged.is_some() {
        core.journal.restart(Zxid::ZERO);
    } else if first_start && member.as_ref().is_none_or(|member| member.may_vote && !member.is_newcomer) {
        // Not needed to start again (a journal from the first transaction on is the whole state), but by tools that
        // read a snapshot first. Nor may a disk that lost its data look, at the next start, as if it never had any.
        core.start_snapshot(member.as_ref().map_or(0, |member| member.current_epoch()), now, &mut effects);
    }
    core.write_next(now, &mut effects);
    Ok(Booted { replica: Replica { core, member }, effects, replayed, torn, damaged })
}

/// A member votes with its epochs, and remembers the end of its journal for learners that lack it.
fn join(
    media: &dyn BootMedia,
    settings: EnsembleSettings,
    (vouched_epoch, recent): (i64, Vec<(Zxid, Bytes)>),
    core: &mut Core,
    effects: &mut Effects,
    seed: u64,
    now: Now,
) -> Result<Box<Member>, BootError> {
    let last = core.last_proposed;
    let judged =
        judge_epochs(&media.epochs().map_err(BootError::io)?, vouched_epoch, last).map_err(BootError::Epochs)?;
    let is_empty = last == Zxid::ZERO && media.snapshots().map_err(BootError::io)?.is_empty();
    let may_vote = !core.is_damaged() && (!is_empty || settings.empty_disk != EmptyDisk::IsNotNew);
    // With an epoch beside it, the history is known to be empty.
    let is_newcomer = is_empty
        && judged.current == 0
        && settings.empty_disk == EmptyDisk::MayBeNew
        && (settings.view.is_voter(settings.me) || settings.reconfig.is_some());
    let mut member = Box::new(Member::new(settings, &judged, last, recent, may_vote, seed, now));
    member.is_newcomer = is_newcomer;
    effects.peer.extend(judged.write.into_iter().map(|(file, epoch)| PeerEffect::WriteEpoch { file, epoch }));
    member.begin_session_ids(core, now);
    member.join(&mut Turn { core, now, out: effects });
    Ok(member)
}

/// A journal whose first segment is none of those on disk, and above every floor there.
fn beyond(inventory: &Inventory, journal: u64) -> JournalPosition {
    let last = inventory.segments.last().copied().unwrap_or_default().max(inventory.floor);
    JournalPosition {
        next_segment: SegmentId(last.0 + 1),
        floor: inventory.floor,
        ..JournalPosition::fresh(journal.max(1), Zxid::ZERO)
    }
}

/// The end of the journal, as much of it as may be kept in memory.
struct Recent {
    count_max: usize,
    bytes: usize,
    records: VecDeque<(Zxid, Bytes)>,
}

/// Java bounds only the count, and that by default at 500.
const RECENT_BYTES_MAX: usize = 32 << 20;

impl Recent {
    fn new(count_max: usize) -> Recent {
        Recent { count_max, bytes: 0, records: VecDeque::new() }
    }

    fn push(&mut self, zxid: Zxid, record: &[u8]) {
        if self.count_max == 0 {
            return;
        }
        self.bytes += record.len();
        self.records.push_back((zxid, Bytes::copy_from_slice(record)));
        while self.records.len() > self.count_max || self.bytes > RECENT_BYTES_MAX {
            let (_, oldest) = self.records.pop_front().expect("there is more than nothing");
            self.bytes -= oldest.len();
        }
    }
}

//! Accepts data directories in which release 0.1 or 0.2 has purged one segment too many.
//!
//! Normally the journal overlaps the snapshot, which proves that no segment is missing. Those releases could purge the
//! overlapping segment. If the journal then starts in a later epoch, its zxids do not show whether records were lost.
//!
//! - Release 0.1 did so if the segment ended exactly at the snapshot. That release wrote no progress files. So a
//!   directory without them is accepted.
//! - Release 0.2 did so if the snapshot was taken at the start of an epoch. Such a directory is accepted if the
//!   replayed tree matches the first digest in the journal, which shows that no change is missing.

use ringkeeper_state::journal::{self, Damage, PROGRESS_FILE, SegmentId};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_wire::base::{Zxid, limits};
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION};

use super::{BootError, BootMedia, Inventory, rebuild};

/// Whether `snapshot` is the only snapshot, and an old release may have purged the segment that overlapped it.
pub(crate) fn may_lack_overlap_segment(media: &dyn BootMedia, inventory: &Inventory, snapshot: Zxid) -> bool {
    let starts_later = |segment: SegmentId| {
        let mut front = Vec::new();
        // The journal began at segment 1, or at `floor` if the data was replaced. A later start implies a purge.
        segment > inventory.floor.max(SegmentId(1))
            && media.read_segment_at(segment, 0, limits::BLOCK_BYTES, &mut front).is_ok()
            && journal::starts_after(segment, &front).is_some_and(|after| after > snapshot)
    };
    inventory.snapshots == [snapshot]
        && snapshot > Zxid::ZERO
        && (snapshot.counter() == 0 || !has_progress_files(media))
        && oldest_segment(inventory).is_some_and(starts_later)
}

/// Why a start would refuse a directory that an old release has purged.
pub struct OldPurge {
    pub damage: Damage,
    /// The data would be accepted without its progress files.
    pub is_only_unverifiable: bool,
}

/// Returns the reason why a start would refuse such a directory, if any. For other directories, reads only file
/// headers.
pub fn check_old_purge(media: &dyn BootMedia, rules: TreeRules) -> Option<OldPurge> {
    let inventory = Inventory::take(media).ok()?;
    let is_purged = may_lack_overlap_segment(media, &inventory, *inventory.snapshots.last()?);
    // Replay the whole journal as a start would. The 1 is a placeholder for the id of a new journal.
    match is_purged.then(|| rebuild(media, &inventory, rules, None, 1, |_, _| {}))? {
        Err(BootError::Damage(damage)) => {
            Some(OldPurge { is_only_unverifiable: damage == unverifiable_gap_error(&inventory), damage })
        }
        _ => None,
    }
}

fn oldest_segment(inventory: &Inventory) -> Option<SegmentId> {
    inventory.segments.iter().copied().find(|segment| *segment >= inventory.floor)
}

/// Whether the directory has progress files. A read error counts as yes, which selects the stricter check.
pub(super) fn has_progress_files(media: &dyn BootMedia) -> bool {
    !media.progress_files().is_ok_and(|progress_files| progress_files.is_empty())
}

pub(super) fn has_digest(record: &[u8]) -> bool {
    txn::decode(record).is_ok_and(|entry| entry.digest.is_some_and(|digest| digest.version == DIGEST_VERSION))
}

/// The error for a journal without a digest that could show that no segment is lost.
pub(super) fn unverifiable_gap_error(inventory: &Inventory) -> Damage {
    Damage {
        segment: oldest_segment(inventory).unwrap_or_default(),
        offset: 0,
        what:
            "the journal begins in a later epoch than the snapshot, and has no digest to show that nothing is missing"
                .into(),
        advice: format!(
            "ringkeeper 0.2 could leave this state after a full disk. If no journal file was lost, stop the server \
             and delete ringkeeper/{PROGRESS_FILE} in dataDir and in dataLogDir: the next start keeps all data"
        ),
    }
}

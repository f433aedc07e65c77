//! Directories in which an earlier release has purged the segment that joins the only snapshot to the journal. If the
//! journal then begins with a later epoch, zxids do not show whether a segment was lost.
//!
//! | release | its purge does so if | the directory is believed |
//! |---|---|---|
//! | 0.1 | the segment ends exactly at the snapshot | because it has no notes |
//! | 0.2 | the snapshot is of the beginning of an epoch | if the next digest in the journal fits |

use ringkeeper_state::journal::{self, Damage, NOTE, SegmentId};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_wire::base::{Zxid, limits};
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION};

use super::{BootError, BootMedia, Inventory, rebuild};

pub fn may_be_purged_through(media: &dyn BootMedia, inventory: &Inventory, snapshot: Zxid) -> bool {
    let starts_later = |segment: SegmentId| {
        let mut front = Vec::new();
        segment > inventory.floor.max(SegmentId(1))
            && media.read_segment_at(segment, 0, limits::BLOCK_BYTES, &mut front).is_ok()
            && journal::starts_after(segment, &front).is_some_and(|after| after > snapshot)
    };
    inventory.snapshots == [snapshot]
        && snapshot > Zxid::ZERO
        && (snapshot.counter() == 0 || !has_notes(media))
        && oldest_segment(inventory).is_some_and(starts_later)
}

/// Why a start would refuse such a directory. Of any other directory only the heads of files are read.
pub fn check_old_purge(media: &dyn BootMedia, rules: TreeRules) -> Option<Damage> {
    let inventory = Inventory::take(media).ok()?;
    let is_purged = may_be_purged_through(media, &inventory, *inventory.snapshots.last()?);
    match is_purged.then(|| rebuild(media, &inventory, rules, None, 1, |_, _| {}))? {
        Err(BootError::Damage(damage)) => Some(damage),
        _ => None,
    }
}

fn oldest_segment(inventory: &Inventory) -> Option<SegmentId> {
    inventory.segments.iter().copied().find(|segment| *segment >= inventory.floor)
}

pub(super) fn has_notes(media: &dyn BootMedia) -> bool {
    !media.notes().is_ok_and(|notes| notes.is_empty())
}

pub(super) fn has_digest(record: &[u8]) -> bool {
    txn::decode(record).is_ok_and(|entry| entry.digest.is_some_and(|digest| digest.version == DIGEST_VERSION))
}

pub(super) fn unproven_purge(inventory: &Inventory) -> Damage {
    Damage {
        segment: oldest_segment(inventory).unwrap_or_default(),
        offset: 0,
        what:
            "the journal begins in a later epoch than the snapshot, and has no digest to show that nothing is missing"
                .into(),
        advice: format!(
            "ringkeeper 0.2 leaves this on a full disk. If no journal file was lost, stop the server and delete \
             ringkeeper/{NOTE} in dataDir and in dataLogDir: the next start keeps all data"
        ),
    }
}

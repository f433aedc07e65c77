//! Finds out at startup how far a member's data is known to be committed.
//!
//! Neither the journal nor a snapshot records that, and both may end with proposals that never had a quorum.

use ringkeeper_state::journal::{JournalPosition, JournalProgress};
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::epoch_ends::EpochEnds;
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_wire::marks::mark;

use super::{BootMedia, Inventory};

/// What a member's disk says about commits. Every zxid is at most the last on the disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitsOnDisk {
    /// The last commit that the previous process has recorded.
    pub recorded: Option<Zxid>,
    /// The last commit that the data itself proves.
    pub proven: Zxid,
    /// As [`JournalProgress::missing_after`].
    pub missing_after: Option<Zxid>,
    pub epoch_ends: EpochEnds,
    pub trust: Trust,
}

impl CommitsOnDisk {
    /// `before_last_epoch` is the last replayed zxid of an earlier epoch than that of the last zxid.
    pub(crate) fn read(
        media: &dyn BootMedia,
        progress_files: &[JournalProgress],
        inventory: &Inventory,
        position: &JournalPosition,
        before_last_epoch: Option<Zxid>,
    ) -> CommitsOnDisk {
        let last = position.last_zxid;
        // A file that names a segment below the floor describes data that has been replaced.
        let current = || progress_files.iter().filter(|progress| progress.segment >= inventory.floor);
        let recorded = current().filter_map(|progress| progress.committed).max();
        // A leader proposes only after a quorum has its whole lineage. So a proposal proves that everything of earlier
        // epochs before it is committed.
        let earlier_snapshots = inventory.snapshots.iter().copied().filter(|zxid| zxid.epoch() < last.epoch());
        let proven = earlier_snapshots
            .chain(before_last_epoch)
            .max()
            .filter(|_| last.counter() > 0 && mark("a proposal proves the earlier epochs"));
        CommitsOnDisk {
            recorded: recorded.or_else(|| media.commit_in_history(position.journal)).map(|zxid| zxid.min(last)),
            proven: proven.unwrap_or(Zxid::ZERO),
            missing_after: current().find_map(|progress| progress.missing_after),
            epoch_ends: current().next().map(|progress| progress.epoch_ends).unwrap_or_default(),
            // Without a current file, the server has stopped just after a snapshot replaced its data.
            trust: match current().map(|progress| progress.trust).min() {
                Some(trust) if mark("the trust in a tree outlasts a restart") => trust,
                None if !progress_files.is_empty() => Trust::Unconfirmed,
                _ => Trust::Confirmed,
            },
        }
    }
}

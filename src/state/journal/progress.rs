//! The content of the progress files, which record how far the journal has been written.

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::epoch_ends::EpochEnds;
use ringkeeper_wire::codec::trust::Trust;

use super::SegmentId;

/// A lower bound of the data and the epochs that a server has had on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JournalProgress {
    /// The newest journal segment known to have existed.
    pub segment: SegmentId,
    /// The last zxid of a durable batch in that segment. `None` if only the file's existence is known.
    pub through: Option<Zxid>,
    /// acceptedEpoch. 0 on a standalone server.
    pub accepted: i64,
    /// currentEpoch. 0 on a standalone server.
    pub current: i64,
    /// The last zxid that a member knew to be committed. It may be ahead of `through`.
    pub committed: Option<Zxid>,
    /// Set while a member stays out of its ensemble, because the ensemble lacks its commits after this zxid.
    pub missing_after: Option<Zxid>,
    pub epoch_ends: EpochEnds,
    pub trust: Trust,
}

impl JournalProgress {
    /// The furthest position and the highest epochs in these files. The commits are left out.
    pub fn of_all(progress_files: &[JournalProgress]) -> JournalProgress {
        let (segment, through) =
            progress_files.iter().map(|progress| (progress.segment, progress.through)).max().unwrap_or_default();
        let highest = |epoch: fn(&JournalProgress) -> i64| progress_files.iter().map(epoch).max().unwrap_or(0);
        JournalProgress {
            segment,
            through,
            accepted: highest(|progress| progress.accepted),
            current: highest(|progress| progress.current),
            ..JournalProgress::default()
        }
    }
}

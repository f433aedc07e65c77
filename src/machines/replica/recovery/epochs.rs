//! Checks at startup that acceptedEpoch and currentEpoch match the member's data (ZK: QuorumPeer.loadDataBase).
//!
//! On disk, `epoch of the last zxid <= currentEpoch <= acceptedEpoch` always holds, with one exception. The server may
//! have crashed after logging a new leader's transactions, but before writing currentEpoch. That data may be
//! incomplete, so the member must not vote with it.
//!
//! Synchronization by snapshot has no such window. The snapshot records its epoch, so data and epoch take effect
//! together, and the file may be written later (ZOOKEEPER-1653, 2354).

use ringkeeper_wire::base::Zxid;

use crate::replica::EpochFile;

/// The contents of the epoch files; `None` for one that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Epochs {
    pub accepted: Option<i64>,
    pub current: Option<i64>,
    /// `currentEpoch.tmp`: a write that a crash interrupted before its rename. `None` also if it holds no number.
    pub current_tmp: Option<i64>,
}

/// The epochs that a member starts with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckedEpochs {
    pub accepted: i64,
    /// At most `accepted`.
    pub current: i64,
    /// The data is from a later epoch than currentEpoch. The member acts as if it had no data (zxid -1 in votes and
    /// ACKEPOCH) until it has synchronized with a leader.
    pub is_ahead: bool,
    /// The files to write, in this order: those that were missing, and an epoch adopted from an interrupted write.
    pub write: Vec<(EpochFile, i64)>,
}

/// The advice for an invalid epoch file.
pub const REPAIR: &str = "empty this server's data directory, so that it gets the data from the leader. If every \
    member reports this error, keep the data: stop all members, write the highest plausible currentEpoch into the \
    files currentEpoch and acceptedEpoch of each, and start them again";

/// Why the epoch files cannot be trusted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EpochError {
    /// currentEpoch is above acceptedEpoch: a file was lost, or restored without the other.
    #[error(
        "acceptedEpoch is {accepted} but currentEpoch is {current}, so one of the two files is outdated or from \
         another server; {REPAIR}"
    )]
    AcceptedBelowCurrent { accepted: i64, current: i64 },
    /// An epoch is 0 to 2^31 - 1.
    #[error("{} is {epoch}, which is not a valid epoch; {REPAIR}", file_name(*.file))]
    OutOfRange { file: EpochFile, epoch: i64 },
}

/// Checks the epoch files against the epoch recorded in the snapshots (0 if none) and the last zxid on disk
/// ([`Zxid::ZERO`] if the disk is empty).
pub(crate) fn check_epochs(epochs: &Epochs, snapshot_epoch: i64, last_zxid: Zxid) -> Result<CheckedEpochs, EpochError> {
    let data_epoch = last_zxid.epoch();
    // A missing file gets the highest epoch that the data shows.
    let default_epoch = data_epoch.max(snapshot_epoch);
    let mut write = Vec::new();
    let in_range = |file, epoch: Option<i64>| match epoch {
        Some(epoch) if !is_epoch(epoch) => Err(EpochError::OutOfRange { file, epoch }),
        other => Ok(other),
    };
    let accepted = in_range(EpochFile::Accepted, epochs.accepted)?.unwrap_or_else(|| {
        write.push((EpochFile::Accepted, default_epoch));
        default_epoch
    });
    let current = in_range(EpochFile::Current, epochs.current)?;
    // A currentEpoch file that lags behind the snapshot is raised to the snapshot's epoch, but no further.
    let mut current = current.filter(|current| *current >= snapshot_epoch).unwrap_or_else(|| {
        let repaired_epoch = if current.is_some() { snapshot_epoch } else { default_epoch };
        write.push((EpochFile::Current, repaired_epoch));
        repaired_epoch
    });
    if accepted < current {
        return Err(EpochError::AcceptedBelowCurrent { accepted, current });
    }
    // The data was complete before currentEpoch.tmp was written, so that epoch is valid without the rename.
    if let Some(interrupted) = epochs.current_tmp
        && data_epoch > current
        && (data_epoch..=accepted).contains(&interrupted)
    {
        current = interrupted;
        write.push((EpochFile::Current, interrupted));
    }
    Ok(CheckedEpochs { accepted, current, is_ahead: data_epoch > current, write })
}

/// Whether a number from an epoch file can be an epoch.
pub(super) fn is_epoch(number: i64) -> bool {
    (0..=i64::from(i32::MAX)).contains(&number)
}

pub(super) fn file_name(file: EpochFile) -> &'static str {
    match file {
        EpochFile::Accepted => "acceptedEpoch",
        EpochFile::Current => "currentEpoch",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(accepted: Option<i64>, current: Option<i64>, tmp: Option<i64>, epoch: i64) -> (i64, i64, bool, usize) {
        let epochs = check_epochs(&Epochs { accepted, current, current_tmp: tmp }, 0, Zxid(epoch << 32 | 7)).unwrap();
        (epochs.accepted, epochs.current, epochs.is_ahead, epochs.write.len())
    }

    #[test]
    fn a_snapshot_that_replaced_a_lineage_brings_its_epoch() {
        let check = |accepted, current| {
            check_epochs(&Epochs { accepted, current, current_tmp: None }, 6, Zxid(5 << 32 | 7))
                .map(|it| (it.current, it.write))
        };
        assert_eq!(check(Some(6), Some(2)), Ok((6, vec![(EpochFile::Current, 6)])));
        assert_eq!(check(Some(7), Some(7)), Ok((7, vec![])));
        assert_eq!(check(Some(6), None), Ok((6, vec![(EpochFile::Current, 6)])));
        assert_eq!(check(Some(5), Some(5)), Err(EpochError::AcceptedBelowCurrent { accepted: 5, current: 6 }));
    }

    #[test]
    fn a_missing_epoch_is_taken_from_the_lineage() {
        assert_eq!(check(None, None, None, 3), (3, 3, false, 2));
        assert_eq!(check(Some(5), None, None, 3), (5, 3, false, 1));
        assert_eq!(check(Some(5), Some(4), Some(5), 3), (5, 4, false, 0));
        let lost = check_epochs(&Epochs { current: Some(4), ..Epochs::default() }, 0, Zxid(3 << 32));
        assert_eq!(lost, Err(EpochError::AcceptedBelowCurrent { accepted: 3, current: 4 }));
    }

    #[test]
    fn a_lineage_ahead_of_its_epoch_is_adopted_with_the_interrupted_write_or_does_not_vote() {
        assert_eq!(check(Some(6), Some(4), Some(6), 6), (6, 6, false, 1));
        assert_eq!(check(Some(6), Some(4), None, 6), (6, 4, true, 0));
        assert_eq!(check(Some(6), Some(4), Some(5), 6), (6, 4, true, 0), "it does not vouch for this lineage either");
        assert_eq!(check(Some(6), Some(4), Some(9), 6), (6, 4, true, 0), "never promised");
        let odd = check_epochs(&Epochs { accepted: Some(-1), ..Epochs::default() }, 0, Zxid(0));
        assert_eq!(odd, Err(EpochError::OutOfRange { file: EpochFile::Accepted, epoch: -1 }));
    }
}

//! Checks that a disk still has the transactions and epochs that it once acknowledged.
//!
//! A truncated journal or an outdated epoch file looks valid by itself. So a running server keeps a [`JournalProgress`]
//! in each of its directories. This progress may lag but is never ahead, so files that are behind it are damaged.

use ringkeeper_state::journal::{Damage, JournalPosition, JournalProgress, PROGRESS_FILE, SegmentId};
use ringkeeper_wire::base::{Epoch, Zxid, limits};

use super::epochs::{file_name, is_epoch};
use super::{BootError, BootMedia, CheckedEpochs, EpochError, Epochs, Inventory, REPAIR, check_epochs};
use crate::replica::EpochFile;

/// Fails if the journal, which ends at `position`, was once longer. Read `progress_files` before listing the files
/// (`inventory`). Otherwise a running server could advance the progress beyond the listing.
pub fn verify_journal(
    media: &dyn BootMedia,
    progress_files: &[JournalProgress],
    inventory: &Inventory,
    position: &JournalPosition,
) -> Result<(), BootError> {
    let last_written_segment = position.segments.last().map(|segment| segment.id);
    // Segments below `inventory.floor` belong to data that has been replaced.
    for progress in progress_files.iter().filter(|progress| progress.segment >= inventory.floor.max(SegmentId(1))) {
        let is_reached = match progress.through {
            Some(through) => last_written_segment >= Some(progress.segment) && position.last_zxid >= through,
            None => inventory.segments.last() >= Some(&progress.segment),
        };
        if !is_reached {
            return Err(BootError::Damage(truncated_journal_error(progress, position)));
        }
    }
    // Segments after the last written one are preallocated. A file shorter than one block has been cut off.
    let mut first_block = Vec::new();
    for segment in inventory.segments.iter().filter(|id| **id >= inventory.floor && Some(**id) > last_written_segment) {
        let is_read = media.read_segment_at(*segment, 0, limits::BLOCK_BYTES, &mut first_block).is_ok();
        if is_read && first_block.len() < limits::BLOCK_BYTES {
            return Err(BootError::Damage(Damage {
                segment: *segment,
                offset: 0,
                what: format!("the file has {} bytes, which is too short for a segment", first_block.len()),
                advice: "restore the file, or delete it. The next start then reports whether any writes are missing"
                    .into(),
            }));
        }
    }
    Ok(())
}

fn truncated_journal_error(progress: &JournalProgress, position: &JournalPosition) -> Damage {
    let reached = progress.through.map_or(String::new(), |zxid| format!(" and zxid {zxid}"));
    Damage {
        segment: progress.segment,
        offset: position.segments.last().filter(|last| last.id == progress.segment).map_or(0, |_| position.offset),
        what: format!(
            "the journal is missing or incomplete: it had reached this file{reached}, but the data ends at {}",
            position.last_zxid
        ),
        advice: format!(
            "mount the journal's disk, correct dataLogDir, or restore the files. To start a standalone server \
             without the lost writes, delete ringkeeper/{PROGRESS_FILE} in dataDir and in dataLogDir"
        ),
    }
}

/// Why a member's epoch files do not belong to its data.
#[derive(Debug, thiserror::Error)]
pub enum EpochDamage {
    #[error("{} holds no epoch; if a leader does not repair the file, {REPAIR}", file_name(*.0))]
    NoEpoch(EpochFile),
    #[error("{0}")]
    Inconsistent(EpochError),
    /// The file is behind a progress file, or behind the journal.
    #[error(
        "{} is missing or old: the epoch is {found}, but this server had already reached {reached}. dataDir and \
         dataLogDir may be copies from different times",
        file_name(*.file)
    )]
    Outdated { file: EpochFile, found: Epoch, reached: Epoch },
    /// currentEpoch is set, but there is no data. A member always writes to its journal before it sets currentEpoch.
    #[error("currentEpoch is set, but there is no snapshot and no journal")]
    NoData,
}

/// The epochs of a member whose data ends at `last`. `snapshot_epoch`: the epoch that its snapshots name.
pub fn verify_epochs(
    files: &Epochs,
    recorded: &JournalProgress,
    snapshot_epoch: Epoch,
    last: Zxid,
) -> Result<CheckedEpochs, EpochDamage> {
    for (file, number) in [(EpochFile::Accepted, files.accepted), (EpochFile::Current, files.current)] {
        if number.is_some_and(|number| !is_epoch(number)) {
            return Err(EpochDamage::NoEpoch(file));
        }
    }
    let epochs = check_epochs(files, snapshot_epoch.0, last).map_err(EpochDamage::Inconsistent)?;
    // A synchronization that broke off leaves transactions beyond currentEpoch, but never beyond acceptedEpoch.
    let checks = [
        (EpochFile::Accepted, Epoch(epochs.accepted), Epoch(recorded.accepted).max(Epoch::of(last))),
        (EpochFile::Current, Epoch(epochs.current), Epoch(recorded.current)),
    ];
    match checks.into_iter().find(|(_, found, reached)| found < reached) {
        Some((file, found, reached)) => Err(EpochDamage::Outdated { file, found, reached }),
        None => Ok(epochs),
    }
}

/// The epochs for a member with damaged data: the highest epochs that any file mentions. Only acceptedEpoch is
/// rewritten. The currentEpoch file stays until a leader has replaced the data, so that a restart detects the damage
/// again.
pub(crate) fn highest_known_epochs(
    files: &Epochs,
    recorded: &JournalProgress,
    snapshot_epoch: Epoch,
    last: Zxid,
) -> CheckedEpochs {
    let read = |number: Option<i64>| number.filter(|number| is_epoch(*number)).map(Epoch);
    let (accepted, current) = (read(files.accepted), read(files.current));
    // Should the epoch of the last zxid raise currentEpoch? Only if it is above acceptedEpoch, which shows that the
    // epoch files are outdated. Otherwise the data may come from a synchronization that never finished.
    let is_ahead_of_accepted = accepted.is_none_or(|accepted| accepted < Epoch::of(last));
    let data_epoch = if is_ahead_of_accepted { Epoch::of(last) } else { Epoch::ZERO };
    let current = current.unwrap_or(Epoch::ZERO).max(Epoch(recorded.current)).max(snapshot_epoch).max(data_epoch);
    let new_accepted = accepted.unwrap_or(Epoch::ZERO).max(Epoch(recorded.accepted)).max(current);
    let write = (accepted != Some(new_accepted)).then_some((EpochFile::Accepted, new_accepted.0));
    CheckedEpochs { accepted: new_accepted.0, current: current.0, is_ahead: false, write: write.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(accepted: Option<i64>, current: Option<i64>) -> Epochs {
        Epochs { accepted, current, current_tmp: None }
    }

    #[test]
    fn only_a_synchronization_that_broke_off_may_be_truncated() {
        let prove = |accepted| {
            verify_epochs(&files(Some(accepted), Some(2)), &JournalProgress::default(), Epoch::ZERO, Zxid(3 << 32 | 5))
        };
        assert!(prove(3).unwrap().is_ahead);
        assert!(prove(2).unwrap_err().to_string().contains("acceptedEpoch is missing or old"));
    }

    #[test]
    fn epoch_files_below_a_note_are_damage_until_there_is_a_new_lineage() {
        let (recorded, last) =
            (JournalProgress { accepted: 5, current: 4, ..JournalProgress::default() }, Zxid(3 << 32 | 5));
        assert!(verify_epochs(&files(Some(5), Some(4)), &recorded, Epoch::ZERO, last).is_ok());
        for current in [None, Some(3), Some(-1)] {
            for accepted in [None, Some(3), Some(5), Some(-1)] {
                assert!(verify_epochs(&files(accepted, current), &recorded, Epoch::ZERO, last).is_err());
                let doubtful = highest_known_epochs(&files(accepted, current), &recorded, Epoch::ZERO, last);
                assert_eq!((doubtful.accepted, doubtful.current), (5, 4));
                assert!(doubtful.write.iter().all(|write| *write == (EpochFile::Accepted, 5)));
            }
        }
    }
}

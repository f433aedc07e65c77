//! Tracks a member's `acceptedEpoch` and `currentEpoch` files. A new value takes effect only once it is durable.

use ringkeeper_wire::base::Epoch;

use crate::replica::recovery::CheckedEpochs;
use crate::replica::{Effects, EpochFile, PeerEffect};

pub(crate) struct EpochFiles {
    /// The last epoch promised to a leader. This member follows no leader of an earlier epoch. Never decreases.
    accepted: Epoch,
    /// The last epoch with whose leader this member has synchronized. At most `accepted`, and never decreases.
    current: Epoch,
    /// The data was damaged at startup, so the currentEpoch file may have a lower epoch than `current`. Cleared when
    /// that file is rewritten.
    pub may_file_be_stale: bool,
    /// The number of file writes in flight. The member starts no election or role until it is 0.
    writes_in_flight: usize,
    /// The files that had to be written at startup are durable. Never reset.
    are_boot_writes_done: bool,
}

impl EpochFiles {
    pub(crate) fn new(at_boot: &CheckedEpochs) -> EpochFiles {
        EpochFiles {
            accepted: Epoch(at_boot.accepted),
            current: Epoch(at_boot.current),
            may_file_be_stale: false,
            writes_in_flight: at_boot.write.len(),
            are_boot_writes_done: at_boot.write.is_empty(),
        }
    }

    pub(crate) fn accepted(&self) -> Epoch {
        self.accepted
    }

    pub(crate) fn current(&self) -> Epoch {
        self.current
    }

    pub(crate) fn write(&mut self, file: EpochFile, epoch: Epoch, out: &mut Effects) {
        let known = match file {
            EpochFile::Accepted => self.accepted,
            EpochFile::Current => self.current,
        };
        assert!(epoch >= known, "{file:?} epoch goes back from {known} to {epoch}");
        self.writes_in_flight += 1;
        out.peer.push(PeerEffect::WriteEpoch { file, epoch: epoch.0 });
    }

    pub(crate) fn on_written(&mut self, file: EpochFile, epoch: Epoch) {
        self.writes_in_flight -= 1;
        self.are_boot_writes_done |= self.writes_in_flight == 0;
        match file {
            EpochFile::Accepted => self.accepted = epoch,
            EpochFile::Current => {
                self.current = epoch;
                self.may_file_be_stale = false;
            }
        }
    }

    /// Returns `(accepted, current)`, or `None` while the writes from startup are in flight.
    pub(crate) fn on_disk(&self) -> Option<(Epoch, Epoch)> {
        (self.are_boot_writes_done || self.are_written()).then_some((self.accepted, self.current))
    }

    pub(crate) fn are_written(&self) -> bool {
        self.writes_in_flight == 0
    }
}

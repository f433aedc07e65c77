//! The two epochs that a member keeps beside its data, as they are on its disk.

use ringkeeper_wire::base::Epoch;

use crate::replica::recovery::CheckedEpochs;
use crate::replica::{Effects, EpochFile, PeerEffect};

pub struct EpochFiles {
    /// The last epoch promised to a leader.
    accepted: Epoch,
    /// The last epoch whose lineage this member has.
    current: Epoch,
    /// The start has found damage: the file may hold less than `current`.
    pub is_doubtful: bool,
    /// How many files are being written.
    writes: usize,
    /// The writes of the start are done.
    are_boot_writes_done: bool,
}

impl EpochFiles {
    pub fn new(at_boot: &CheckedEpochs) -> EpochFiles {
        EpochFiles {
            accepted: Epoch(at_boot.accepted),
            current: Epoch(at_boot.current),
            is_doubtful: false,
            writes: at_boot.write.len(),
            are_boot_writes_done: at_boot.write.is_empty(),
        }
    }

    pub fn accepted(&self) -> Epoch {
        self.accepted
    }

    pub fn current(&self) -> Epoch {
        self.current
    }

    pub fn write(&mut self, file: EpochFile, epoch: Epoch, out: &mut Effects) {
        let known = match file {
            EpochFile::Accepted => self.accepted,
            EpochFile::Current => self.current,
        };
        assert!(epoch >= known, "{file:?} epoch goes back from {known} to {epoch}");
        self.writes += 1;
        out.peer.push(PeerEffect::WriteEpoch { file, epoch: epoch.0 });
    }

    pub fn on_written(&mut self, file: EpochFile, epoch: Epoch) {
        self.writes -= 1;
        self.are_boot_writes_done |= self.writes == 0;
        match file {
            EpochFile::Accepted => self.accepted = epoch,
            EpochFile::Current => {
                self.current = epoch;
                self.is_doubtful = false;
            }
        }
    }

    /// Accepted and current; `None` while the files may still hold less.
    pub fn on_disk(&self) -> Option<(Epoch, Epoch)> {
        (self.are_boot_writes_done || self.are_written()).then_some((self.accepted, self.current))
    }

    pub fn are_written(&self) -> bool {
        self.writes == 0
    }
}

//! The two numbers that a member keeps beside its data, as they are on its disk.

use super::{Member, Role, Turn};
use crate::replica::recovery::JudgedEpochs;
use crate::replica::{Effects, EpochFile, PeerEffect};

pub struct OwnEpochs {
    /// The last one promised to a leader.
    pub accepted: i64,
    /// The last one whose history this member has.
    pub current: i64,
    /// The start has found damage: the file may hold less than `current`.
    pub is_doubtful: bool,
    /// Files being written.
    writes: usize,
    /// The writes of the start are done.
    is_known: bool,
}

impl OwnEpochs {
    pub fn new(judged: &JudgedEpochs) -> OwnEpochs {
        OwnEpochs {
            accepted: judged.accepted,
            current: judged.current,
            is_doubtful: false,
            writes: judged.write.len(),
            is_known: judged.write.is_empty(),
        }
    }

    pub fn write(&mut self, file: EpochFile, epoch: i64, out: &mut Effects) {
        let known = match file {
            EpochFile::Accepted => self.accepted,
            EpochFile::Current => self.current,
        };
        assert!(epoch >= known, "{file:?} epoch goes back from {known} to {epoch}");
        self.writes += 1;
        out.peer.push(PeerEffect::WriteEpoch { file, epoch });
    }

    pub fn written(&mut self, file: EpochFile, epoch: i64) {
        self.writes -= 1;
        self.is_known |= self.writes == 0;
        match file {
            EpochFile::Accepted => self.accepted = epoch,
            // Whether there is data that may vote is not this file's to say: a boot may just have made it anew.
            EpochFile::Current => (self.current, self.is_doubtful) = (epoch, false),
        }
    }

    /// Accepted and current; `None` while the files may still hold less.
    pub fn on_disk(&self) -> Option<(i64, i64)> {
        (self.is_known || self.are_written()).then_some((self.accepted, self.current))
    }

    pub fn are_written(&self) -> bool {
        self.writes == 0
    }
}

impl Member {
    /// An epoch is on disk: a promise may be given, or the epoch's history acknowledged.
    pub fn on_epoch_written(&mut self, file: EpochFile, epoch: i64, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        self.epochs.written(file, epoch);
        self.stalls.files_ms = 0;
        if self.is_newcomer && file == EpochFile::Current && epoch > 0 {
            // This disk must never look empty again, even if nobody writes anything in this epoch.
            self.is_newcomer = false;
            turn.core.start_first_snapshot(epoch, turn.now, turn.out);
        }
        match (&mut self.role, file) {
            (Role::Leading(leader), EpochFile::Accepted) => self.steps.leader(|out| leader.on_promised(now, out)),
            (Role::Leading(leader), EpochFile::Current) => self.steps.leader(|out| leader.on_adopted(now, out)),
            (Role::Following(following), EpochFile::Accepted) => {
                self.steps.learner(|out| following.learner.on_promised(now, out));
            }
            (Role::Following(following), EpochFile::Current) => {
                self.steps.learner(|out| following.learner.on_adopted(now, out));
            }
            (Role::Resting | Role::Looking, _) => {} // The role that it was for is over.
        }
    }
}

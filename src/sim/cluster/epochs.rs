//! Simulates a member's small files: acceptedEpoch, currentEpoch, the list of servers and other metadata.
//!
//! Writes of epochs and lists complete one at a time, in order. After a power failure, such a write has either happened
//! completely or not at all. Its temporary file may be left over.

use std::collections::VecDeque;

use ringkeeper_machines::replica::{EpochFile, Lists, PeerNews};
use ringkeeper_state::journal::JournalProgress;
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_wire::codec::identity::Identity;

use crate::failure::{Failure, violation};
use crate::rng::Rng;

/// The contents of the files. An epoch is `None` if its file is missing, and -1 if the file is empty.
#[derive(Clone, Default, Debug)]
pub(crate) struct EpochFiles {
    pub accepted: Option<i64>,
    pub current: Option<i64>,
    /// The highest epoch in the headers of the member's snapshots. It overrides a lower currentEpoch file.
    pub snapshot_epoch: i64,
    /// The epoch in a temporary currentEpoch file that was never renamed.
    pub current_tmp: Option<i64>,
    /// The lists of servers in the dynamic configuration. `None` means the run's initial list.
    pub lists: Option<Lists>,
    /// The version of the last active list that was reported as written.
    pub list_version: i64,
    /// The key with which members prove that they belong to the ensemble. It is stored with the configuration.
    pub key: Option<Key>,
    /// The file `session-secret`.
    pub secret: ringkeeper_state::session::Secret,
    /// The member is started as a release that generates no session secret, despite `Plan::shares_secret`.
    pub is_old_release: bool,
    /// The file `migrating`.
    pub is_migrating: bool,
    /// The `has-journal` files in dataDir and in dataLogDir, which record how far the journal and the epochs have got.
    pub progress_files: [Option<JournalProgress>; 2],
    /// The stored id of the ensemble to which the data belongs.
    pub identity: Option<Identity>,
    /// The unfinished writes, oldest first.
    under_way: VecDeque<Write>,
}

#[derive(Clone, Debug)]
enum Write {
    Epoch(EpochFile, i64),
    /// (version of the active list, file content).
    Lists(i64, Option<Lists>),
}

impl EpochFiles {
    pub(crate) fn write(&mut self, file: EpochFile, epoch: i64) {
        self.under_way.push_back(Write::Epoch(file, epoch));
    }

    pub(crate) fn write_lists(&mut self, version: i64, lists: Option<Lists>) {
        self.under_way.push_back(Write::Lists(version, lists));
    }

    /// Simulates the loss of the data directory. The configuration is stored elsewhere, and survives.
    pub(crate) fn lose(&mut self) {
        *self = EpochFiles {
            lists: self.lists.take(),
            list_version: self.list_version,
            key: self.key,
            ..EpochFiles::default()
        };
    }

    /// Completes the oldest write. Neither epoch ever goes back (invariant 23).
    pub(crate) fn complete_write(&mut self) -> Result<Option<PeerNews<'static>>, Failure> {
        let (file, epoch) = match self.under_way.pop_front() {
            Some(Write::Epoch(file, epoch)) => (file, epoch),
            Some(Write::Lists(version, lists)) => {
                (self.list_version, self.lists) = (version, lists);
                return Ok(Some(PeerNews::ListsWritten));
            }
            None => return Ok(None),
        };
        let before = self.get(file);
        self.put(file, epoch);
        match before {
            Some(before) if before > epoch => Err(violation!([23], "{file:?} goes back from {before} to {epoch}")),
            _ => Ok(Some(PeerNews::EpochWritten { file, epoch })),
        }
    }

    pub(crate) fn get(&self, file: EpochFile) -> Option<i64> {
        match file {
            EpochFile::Accepted => self.accepted,
            EpochFile::Current => self.current,
        }
    }

    /// The epoch that a boot would find to be current.
    pub(crate) fn in_force(&self) -> Option<i64> {
        self.current.filter(|current| *current >= 0).map(|current| current.max(self.snapshot_epoch))
    }

    fn put(&mut self, file: EpochFile, epoch: i64) {
        match file {
            EpochFile::Accepted => self.accepted = Some(epoch),
            EpochFile::Current => {
                self.current = Some(epoch);
                self.current_tmp = None;
            }
        }
    }

    /// Simulates a power failure: the oldest write is there, or not there, or only in its temporary file.
    pub(crate) fn fail_power(&mut self, rng: &mut Rng) {
        let Some(write) = self.under_way.pop_front() else { return };
        self.under_way.clear();
        match (rng.below(3), write) {
            (0, Write::Lists(_, lists)) => self.lists = lists,
            (0, Write::Epoch(file, epoch)) => self.put(file, epoch),
            (1, Write::Epoch(EpochFile::Current, epoch)) => self.current_tmp = Some(epoch),
            _ => {}
        }
    }
}

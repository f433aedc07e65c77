//! The notes on who made each transaction (`state::writers`), for the driver and the console.

use ringkeeper_state::writers::{Source, Unsaved};
use ringkeeper_wire::base::{Now, Zxid};

use super::Replica;

impl Replica {
    /// Once, before any news. Without it nothing is noted, and learners get no notes from this server.
    pub fn note_writers(&mut self, now: Now) {
        self.core.writers.switch_on();
        if self.member.is_none() {
            self.core.writers.begin(Source::Ordering, self.core.zxids.proposed, now.mono);
        }
    }

    /// What the driver is to append to the files. `is_lost`: it needs the current run from its beginning.
    pub fn take_writer_notes(&mut self, is_lost: bool) -> Option<Unsaved> {
        let last = self.last_settled();
        self.core.writers.take_unsaved(last, is_lost)
    }

    /// The newest notes, as the content of a file that comes behind all those on disk.
    pub fn newest_writer_notes(&self) -> Vec<u8> {
        self.core.writers.as_file(self.last_settled())
    }

    /// In an ensemble no zxid is given twice. A standalone server gives those anew that a crash has kept from its disk.
    fn last_settled(&self) -> Zxid {
        if self.member.is_some() { self.core.zxids.proposed } else { self.core.zxids.committed }
    }
}

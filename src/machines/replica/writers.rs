//! Gives the driver and the console access to the writer notes (`state::writers`). `ringkeeper history` shows them.
//!
//! Notes are grouped into chains. A new chain starts with each epoch, and when the current chain gets too old or too
//! large. A file must start at the start of a chain.

use ringkeeper_state::writers::{Source, Unsaved};
use ringkeeper_wire::base::{Now, Zxid};

use super::Replica;

impl Replica {
    /// Enables the notes. Call once, before any event. Otherwise this server records no notes, and sends none to
    /// learners.
    pub fn note_writers(&mut self, now: Now) {
        self.core.writers_mut().switch_on();
        // A standalone server has no election that would start the first chain, so start it here.
        if self.member.is_none() {
            self.core.begin_writer_notes(Source::Ordering, now.mono);
        }
    }

    /// Takes the notes that the driver should append to its file. Set `is_lost` if the driver has lost earlier notes,
    /// and needs the current chain from its start.
    pub fn take_writer_notes(&mut self, is_lost: bool) -> Option<Unsaved> {
        let last = self.last_unreusable_zxid();
        self.core.writers_mut().take_unsaved(last, is_lost)
    }

    /// The notes in memory, encoded as a file to read after all the files on disk.
    pub fn newest_writer_notes(&self) -> Vec<u8> {
        self.core.writers().as_file(self.last_unreusable_zxid())
    }

    /// The last zxid whose note may be saved or shown. After a crash, a standalone server reuses the zxids that were
    /// not durable, and a saved note would then name the wrong client. An ensemble never reuses a zxid.
    fn last_unreusable_zxid(&self) -> Zxid {
        if self.member.is_some() { self.core.proposed() } else { self.core.committed() }
    }
}

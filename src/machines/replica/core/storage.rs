//! The journal and the snapshots of a replica. `snapshots.rs`, `space.rs` and `lineage.rs` have the rest of their
//! methods.

use ringkeeper_state::journal::{BatchId, Durable, Journal};
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::Now;

use super::sessions::Sessions;
use super::snapshots::Snapshots;
use super::telemetry::Telemetry;
use super::truncation::Rewinding;
use super::{Core, LineageState, Unreadable, Zxids};
use crate::replica::{Effects, Halt, Settings};

/// The files of a replica, and how they relate to its memory.
pub struct Storage {
    pub journal: Journal,
    pub snapshots: Snapshots,
    /// How the lineage in memory and the one on disk relate.
    pub lineage: LineageState,
    /// How often the lineage in memory was replaced. A change invalidates snapshot tickets.
    pub replacements: u64,
    /// The driver knows [`RewindOrder`](super::truncation::RewindOrder).
    pub can_rewind: bool,
    pub(super) rewinding: Option<Rewinding>,
    /// Files that a start could not read, until there is a lineage to take their place.
    pub(super) unreadable: Option<Unreadable>,
    /// The first batch of this start is on disk.
    pub has_first_batch: bool,
    /// The disk failed: nothing is proposed or acknowledged any more.
    pub failed: bool,
    /// How many files must reach the disk before the journal's next batch.
    pub files_before_next_batch: usize,
}

/// Work on files that needs the state in memory. It cannot order, commit or answer anything.
pub struct DiskHandler<'a> {
    pub(super) settings: &'a Settings,
    pub(super) zxids: &'a Zxids,
    pub(super) sessions: &'a Sessions,
    /// Mutable because the tree keeps the position of a snapshot that is being written.
    pub(super) tree: &'a mut Tree,
    pub(super) storage: &'a mut Storage,
    pub(super) telemetry: &'a mut Telemetry,
}

impl Core {
    #[inline(always)]
    pub fn disk(&mut self) -> DiskHandler<'_> {
        let Core { settings, zxids, sessions, tree, storage, telemetry, .. } = self;
        DiskHandler { settings, zxids, sessions, tree, storage, telemetry }
    }
}

impl Storage {
    pub fn new(journal: Journal, snapshots: Snapshots, unreadable: Option<Unreadable>) -> Storage {
        Storage {
            journal,
            snapshots,
            lineage: LineageState::Same,
            replacements: 0,
            can_rewind: false,
            rewinding: None,
            unreadable,
            has_first_batch: false,
            failed: false,
            files_before_next_batch: 0,
        }
    }

    /// The proof that this server may acknowledge and vote with. `None` while the lineage in memory is not the one on
    /// disk.
    pub fn durable(&self) -> Option<Durable> {
        self.journal.durable().filter(|_| self.lineage.is_same())
    }

    /// Writes a marker behind the last batch of an idle journal, but not while the driver reads the disk again.
    pub fn seal_when_idle(&mut self, now: Now, out: &mut Effects) {
        if !self.failed && !matches!(self.lineage, LineageState::Reading) {
            self.journal.seal_when_idle(now.mono, &mut out.disk);
        }
    }

    /// Whether a file, such as a list of servers, must reach the disk before the next batch.
    pub fn awaits_files(&self) -> bool {
        self.files_before_next_batch > 0
    }
}

impl DiskHandler<'_> {
    /// A batch is written and synced.
    pub fn land(&mut self, batch: BatchId, now: Now) -> Durable {
        let durable = self.storage.journal.landed(batch);
        // After memory has switched to another lineage, a marker of the old one may still land.
        assert!(
            durable.through() <= self.zxids.proposed || !self.storage.lineage.is_same(),
            "only proposals are ever written"
        );
        self.storage.has_first_batch = true;
        self.telemetry.slow.durable.reach(durable.through(), now.mono);
        self.telemetry.on_landed(now, self.settings.slow_sync_ms);
        durable
    }

    /// A write or sync of the journal failed. It is final: a failed sync says nothing about what is on disk, so nothing
    /// more is acknowledged and the server stops. A new file that finds no room is no such failure (`space.rs`).
    pub fn on_disk_failed(&mut self, what: &str, out: &mut Effects) {
        self.storage.failed = true;
        self.telemetry.metrics.count(Counter::UnrecoverableErrorCount);
        out.halt.get_or_insert(Halt(format!(
            "the journal cannot be written: {what}. Nothing after {} was acknowledged and nothing before it is lost; \
             make the disk writable (free space, repair, remount) and start again",
            self.zxids.committed
        )));
    }

    pub fn write_next(&mut self, now: Now, out: &mut Effects) {
        if !self.storage.failed
            && self.storage.files_before_next_batch == 0
            && !matches!(self.storage.lineage, LineageState::Reading)
        {
            let before = out.disk.len();
            self.storage.journal.next_batch(&mut out.disk);
            self.telemetry.on_disk_effects(&out.disk[before..], now);
        }
    }
}

//! What the rest of the replica may see of [`Core`]. The zxids, the tree and the files change only through its methods.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ringkeeper_state::journal::{Durable, Journal};
use ringkeeper_state::mail::metrics::{Counter, Metrics};
use ringkeeper_state::session::SessionTable;
use ringkeeper_state::tree::Tree;
use ringkeeper_state::writers::Recorder;
use ringkeeper_wire::base::{Instant, SessionId, Zxid};

use super::expiry_clock::ExpiryClock;
use super::space::Space;
use super::{Core, ReleaseQueue, Restore, Sessions, Snapshots, Storage, Telemetry};
use crate::replica::Settings;

impl Core {
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(crate) fn tree_limit(&self) -> (u64, u64) {
        self.capacity.limit()
    }

    pub(crate) fn tree_damage_flag(&self) -> &Arc<AtomicBool> {
        &self.is_tree_damaged
    }

    pub(crate) fn proposed(&self) -> Zxid {
        self.zxids.proposed
    }

    pub(crate) fn committed(&self) -> Zxid {
        self.zxids.committed
    }

    pub(crate) fn released(&self) -> Zxid {
        self.zxids.released
    }

    /// Proof of the last durable zxid, which is required to acknowledge or vote. `None` while memory and disk have
    /// different lineages.
    pub(crate) fn durable(&self) -> Option<Durable> {
        self.storage.journal.durable().filter(|_| self.matches_disk())
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.storage.journal
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.storage.snapshots
    }

    pub(crate) fn space(&self) -> &Space {
        &self.storage.snapshots.space
    }

    pub(crate) fn matches_disk(&self) -> bool {
        self.storage.lineage.matches_disk()
    }

    pub(crate) fn has_disk_failed(&self) -> bool {
        self.storage.failed
    }

    pub(crate) fn restore_stage(&self) -> &Restore {
        &self.restore
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn session_table(&self) -> &SessionTable {
        &self.sessions.table
    }

    pub(crate) fn expiry_clock(&self) -> &ExpiryClock {
        &self.sessions.clock
    }

    #[inline]
    pub(crate) fn has_session(&self, session: SessionId) -> bool {
        self.sessions.table.contains(session)
    }

    /// For the owners and deadlines of sessions, which follow the ensemble's rules. Do not open or close a session
    /// through it, because a truncation could not undo that.
    pub(crate) fn session_table_mut(&mut self) -> &mut SessionTable {
        &mut self.sessions.table
    }

    pub(crate) fn release_queue(&self) -> &ReleaseQueue {
        &self.release_queue
    }

    /// For the answers that a member queues, takes back or drops. [`Core::check`] verifies their order.
    pub(crate) fn release_queue_mut(&mut self) -> &mut ReleaseQueue {
        &mut self.release_queue
    }
}

// Metrics, the log's throttle and the writer notes.
impl Core {
    #[inline]
    pub(crate) fn count(&mut self, counter: Counter) {
        self.telemetry.metrics.count(counter);
    }

    pub(crate) fn metrics(&mut self) -> &mut Metrics {
        &mut self.telemetry.metrics
    }

    /// Whether to write a log line that clients can cause in large numbers. If so, returns how many were left out.
    pub(crate) fn may_log(&mut self, now: Instant) -> Option<u64> {
        self.telemetry.log_throttle.allow(now)
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    pub(crate) fn telemetry_mut(&mut self) -> &mut Telemetry {
        &mut self.telemetry
    }

    pub(crate) fn writers(&self) -> &Recorder {
        &self.writers
    }

    pub(crate) fn writers_mut(&mut self) -> &mut Recorder {
        &mut self.writers
    }
}

// For tests.
impl Core {
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn flip_bit(&mut self, path: &str) {
        self.tree.flip_bit(path);
    }

    #[cfg(test)]
    pub(crate) fn settings_mut(&mut self) -> &mut Settings {
        &mut self.settings
    }

    #[cfg(test)]
    pub(crate) fn snapshots_mut(&mut self) -> &mut Snapshots {
        &mut self.storage.snapshots
    }
}

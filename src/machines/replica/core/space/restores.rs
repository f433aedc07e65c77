//! Finds and frees the disk space for the restore of a backup.

use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Instant, Now};

use super::estimate_snapshot_bytes;
use crate::replica::Settings;
use crate::replica::core::sessions::Sessions;
use crate::replica::core::storage::{DiskHandler, Storage};
use ringkeeper_state::room::DATA;

const RESTORE_REQUEST_TTL_MS: u64 = 60_000;

impl Storage {
    /// The longest backup that fits the disk: now, and after all steps of a purge.
    pub(crate) fn backup_bytes_max(&self, sessions: &Sessions, settings: &Settings, tree: &Tree) -> [u64; 2] {
        let space = &self.snapshots.space;
        let Some(room) = space.meter.last_within_quotas() else { return [u64::MAX; 2] };
        let segment_bytes = room.segment_bytes(settings.segment_bytes);
        // A purge must leave one snapshot, and two segments if the journal is on the same file system.
        let needed = estimate_snapshot_bytes(tree, sessions) + if room.is_shared { 2 * segment_bytes } else { 0 };
        let freed = if space.keeps_files { 0 } else { room.volumes[DATA].own.saturating_sub(needed) };
        [0, freed].map(|freed| room.snapshot_bytes_max(segment_bytes, freed))
    }
}

impl DiskHandler<'_> {
    /// The length of a backup that waits for space and does not fit yet, or 0.
    pub(super) fn restore_bytes(&self, now: Now) -> u64 {
        let still_needs_space = |(since, bytes): &(Instant, u64)| {
            now.mono.millis_since(*since) < RESTORE_REQUEST_TTL_MS
                && *bytes > self.storage.backup_bytes_max(self.sessions, self.settings, self.tree)[0]
        };
        self.storage.snapshots.space.restore_request.filter(still_needs_space).map_or(0, |(_, bytes)| bytes)
    }
}

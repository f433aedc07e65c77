//! Measurements of free disk space (`Room`), and the thresholds at which space counts as low.
//!
//! Thresholds are relative to the space available to this server: the free space plus its own files. A *share* is an
//! eighth of that. So a large disk that other programs have mostly filled can still count as ample.

use ringkeeper_wire::base::Zxid;

/// A file system, as far as it concerns this server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Volume {
    /// In bytes.
    pub free: u64,
    /// How many more files can be made: a file system may run out of inodes first.
    pub free_files: u64,
    /// The bytes of this server's files. Data that is set aside does not count, because the server cannot free it.
    pub own: u64,
}

/// The file systems of `dataDir` and of `dataLogDir`, by [`DATA`] and [`JOURNAL`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Room {
    pub volumes: [Volume; 2],
    /// Both directories are on the same file system.
    pub is_shared: bool,
}

/// The indexes of `dataDir` and `dataLogDir` in every two-element array of this file.
pub const DATA: usize = 0;
pub const JOURNAL: usize = 1;

/// Asks the driver to delete the files below, and then to measure the free space. Runs after all earlier file
/// operations. The answer is [`RoomNews::Measured`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RoomOrder {
    /// Delete the files from before a synchronization, which only the history needs.
    pub drops_earlier: bool,
}

/// A measurement, or a write that failed for lack of space. Unlike other disk errors, such a failure is not fatal,
/// because the file can be written again from the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoomNews {
    Measured(Room),
    /// `PrepareSegment` failed. The file that was to be recycled has been deleted.
    NoneForSegment,
    /// Writing the open snapshot failed. Its file has been deleted.
    NoneForSnapshot(Zxid),
    /// Writing an epoch file failed. The driver keeps retrying.
    NoneForEpoch,
    /// Writing the lists of servers failed, which may be on any file system. The driver keeps retrying.
    NoneForLists,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Level {
    #[default]
    Ample,
    /// The operator is warned.
    Low,
    /// Old files are deleted.
    Short,
}

const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The inodes needed before old files can be deleted: one for a snapshot, and one for the segment with its last
/// records.
const INODES_RESERVED: u64 = 2;

/// A volume is `Short` with fewer free inodes than this, and `Low` with fewer than twice as many.
const INODES_MIN: u64 = 6;

impl Volume {
    fn eighth_of_available(&self) -> u64 {
        self.free.saturating_add(self.own) / 8
    }

    /// The number of free inodes, if there are few. For the log.
    pub fn scarce_files(&self) -> Option<u64> {
        (self.free_files < 2 * INODES_MIN).then_some(self.free_files)
    }

    /// Whether one more file of this length fits.
    pub fn holds(&self, bytes: u64) -> bool {
        self.free_files > 0 && self.free >= bytes
    }
}

impl Room {
    /// The length of new segments. It changes in large steps, because only a file of the same length can be recycled.
    pub fn segment_bytes(&self, configured: u64) -> u64 {
        let volume = &self.volumes[JOURNAL];
        // At most one share and half of the free space, rounded down to a power of two.
        let bytes_max = volume.eighth_of_available().min(volume.free / 2).max(SEGMENT_BYTES_MIN);
        if bytes_max >= configured { configured } else { 1 << bytes_max.ilog2() }
    }

    /// Rates each volume. `dataDir` needs space for 1.5 snapshots, because the tree may grow. `dataLogDir` needs space
    /// for two segments.
    ///
    /// A volume is `Short` if its free space is below that need, or below one share. It is `Low` up to one share above
    /// that. For example, with 80 GB available and a small tree, it is `Low` below 20 GB free, and `Short` below 10 GB.
    pub fn levels(&self, segment_bytes: u64, snapshot_bytes: u64) -> [Level; 2] {
        let segment_bytes = segment_bytes.min(self.volumes[JOURNAL].eighth_of_available().max(SEGMENT_BYTES_MIN));
        let needed_bytes = [snapshot_bytes + snapshot_bytes / 2, 2 * segment_bytes];
        [DATA, JOURNAL].map(|index| {
            let volume = &self.volumes[index];
            let short_below_bytes = volume.eighth_of_available().max(if self.is_shared {
                needed_bytes[DATA] + needed_bytes[JOURNAL]
            } else {
                needed_bytes[index]
            });
            match (volume.free, volume.free_files) {
                (free, files) if free < short_below_bytes || files < INODES_MIN => Level::Short,
                (free, files) if free < short_below_bytes + volume.eighth_of_available() || files < 2 * INODES_MIN => {
                    Level::Low
                }
                _ => Level::Ample,
            }
        })
    }

    /// The free space after one more share is used.
    pub fn less_a_share(mut self) -> Room {
        for volume in &mut self.volumes {
            let used = volume.eighth_of_available().min(volume.free);
            (volume.free, volume.own) = (volume.free - used, volume.own + used);
            volume.free_files = volume.free_files.saturating_sub(INODES_MIN);
        }
        self
    }

    /// The longest snapshot that fits together with one segment, after `freed` more bytes have been freed.
    pub fn snapshot_bytes_max(&self, segment_bytes: u64, freed: u64) -> u64 {
        let volume = &self.volumes[DATA];
        // On a shared file system, also leave the half share that the reserve keeps for journal records.
        let journal_bytes = if self.is_shared { segment_bytes + volume.eighth_of_available() / 2 } else { 0 };
        (volume.free + freed).saturating_sub(journal_bytes)
    }

    /// How many bytes of records may wait in memory for the journal.
    ///
    /// Freeing space may need a new snapshot, which completes only after all earlier records are on disk. So the queue
    /// must always fit on the disk. Even a nearly full disk allows an eighth of a share, which the reserve covers.
    pub fn queue_bytes_max(&self, snapshot_bytes: u64) -> u64 {
        let volume = &self.volumes[JOURNAL];
        // Leave space for two snapshots, and allow a quarter of the rest. Large batches can leave each segment half
        // empty, so that quarter may take up half of the rest on disk.
        let remaining_bytes = volume.free.saturating_sub(if self.is_shared { 2 * snapshot_bytes } else { 0 });
        (remaining_bytes / 4).max(volume.eighth_of_available() / 8)
    }

    /// Whether a snapshot is worth trying. Its size is only an estimate, so space for half of it is enough.
    pub fn may_take(&self, snapshot_bytes: u64) -> bool {
        self.volumes[DATA].holds(snapshot_bytes / 2 + 1)
    }

    /// Whether `segments` new segments would cut into the reserve. The reserve covers a snapshot, and the records that
    /// must be durable before the snapshot can complete.
    pub fn is_down_to_reserve(&self, segments: u64, segment_bytes: u64, snapshot_bytes: u64) -> bool {
        let volume = &self.volumes[JOURNAL];
        // Half a share is for the records.
        let reserve_bytes = volume.eighth_of_available() / 2 + if self.is_shared { snapshot_bytes } else { 0 };
        volume.free < segments * segment_bytes + reserve_bytes || volume.free_files < segments + INODES_RESERVED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn volume(free: u64, own: u64) -> Volume {
        Volume { free: free * MIB, free_files: 1_000, own: own * MIB }
    }

    fn shared(free: u64, own: u64) -> Room {
        Room { volumes: [volume(free, own); 2], is_shared: true }
    }

    #[test]
    fn only_the_room_that_this_server_can_have_counts() {
        let level = |free, own, snapshot| shared(free, own).levels(64 * MIB, snapshot * MIB)[DATA];
        assert_eq!(level(1_000, 200, 10), Level::Ample, "however large the disk is that others have filled");
        assert_eq!(
            [30_000, 20_000, 10_000].map(|free| level(free, 100_000 - free, 10)),
            [Level::Ample, Level::Low, Level::Short]
        );
        assert_eq!(level(3_000, 2_000, 2_000), Level::Short, "the next snapshot would just fit");
        assert_eq!([level(60, 0, 0), level(14, 46, 0), level(0, 0, 0)], [Level::Ample, Level::Short, Level::Short]);
        let apart = Room { volumes: [volume(100, 100), volume(5_000, 500)], is_shared: false };
        assert_eq!(apart.levels(64 * MIB, 100 * MIB), [Level::Short, Level::Ample]);
    }

    #[test]
    fn files_are_room_too() {
        let room = |free_files| Room { volumes: [Volume { free_files, ..volume(10_000, 10) }; 2], is_shared: true };
        assert_eq!([12, 11, 5].map(|it| room(it).levels(MIB, MIB)[DATA]), [Level::Ample, Level::Low, Level::Short]);
        assert_eq!([3, 2].map(|it| room(it).is_down_to_reserve(1, MIB, MIB)), [false, true]);
        assert_eq!([1, 0].map(|it| room(it).may_take(MIB)), [true, false]);
    }

    #[test]
    fn segments_fit_the_volume() {
        let length = |free, own| shared(free, own).segment_bytes(64 * MIB);
        assert_eq!(
            [length(10_000, 0), length(60, 0), length(3, 57), length(0, 60)],
            [64 * MIB, 4 * MIB, MIB, SEGMENT_BYTES_MIN]
        );
    }
}

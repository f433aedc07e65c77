//! Preserves a member's history when a synchronization with the leader replaces its journal.
//!
//! The old snapshots and segments are hard-linked into separate directories, which the server ignores at startup.
//! A small file, the *manifest*, records how much of the old journal was committed. The manifest is named after the new
//! journal's floor. Each manifest contains the previous floor, so the manifests form a linked list. The list ends where
//! unrelated data replaced the member's data. A manifest has this format:
//!
//! ```text
//!   "rkearl" 0 1 | the old journal's id u64 | its floor u64 | zxid i64 | crc32c of all before it u32
//! ```

use std::collections::BTreeSet;
use std::io;

use ringkeeper_state::journal::{Reach, SegmentId, Succession};
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

use crate::files::{Files, Folder};
use crate::timeline::Timeline;
use crate::{Error, Source, committed};

const PREFIX: &str = "earlier.";
const MAGIC: &[u8; 8] = b"rkearl\0\x01";

pub fn manifest_name(floor: SegmentId) -> String {
    format!("{PREFIX}{:016x}", floor.0)
}

fn encode(Reach { journal, floor, through }: Reach) -> Vec<u8> {
    let mut bytes = [*MAGIC, journal.to_le_bytes(), floor.0.to_le_bytes(), through.0.to_le_bytes()].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

/// Reads the manifest for `floor`, and returns the committed range of the previous journal.
pub(crate) fn previous_journal(files: &dyn Files, floor: SegmentId) -> Option<Reach> {
    let bytes = files.read_history_file(&manifest_name(floor)).ok()?;
    let [_, journal, previous_floor, through] = bytes.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
    let reach = Reach { journal, floor: SegmentId(previous_floor), through: Zxid(through as i64) };
    (bytes == encode(reach) && reach.floor < floor).then_some(reach)
}

/// The files to preserve. The caller links them, and then writes the manifest.
pub struct Kept {
    pub snapshots: Vec<Zxid>,
    pub segments: Vec<SegmentId>,
    pub manifest: Vec<u8>,
}

/// Removes any manifest left by an abandoned synchronization, and returns the files to preserve.
/// `floor` belongs to the new journal. `earlier` is the old journal's range, or `None` if it is not to be kept.
pub fn prepare(files: &dyn Files, Succession { floor, earlier }: Succession) -> io::Result<Option<Kept>> {
    files.remove(Folder::History, &manifest_name(floor));
    let Some(old) = earlier else { return Ok(None) };
    remove_conflicting_files(files, old.floor);
    // Keep only what is known to be committed. Without a record of that, `through` is `NONE` and no file is kept.
    let through = committed::read(files, old.journal).unwrap_or(Zxid::NONE).min(old.through);
    let snapshots = files.snapshots(Folder::Snapshots)?.into_iter().filter(|zxid| *zxid <= through).collect();
    let segments = files.names(Folder::Journal)?.into_iter().filter_map(|name| SegmentId::from_file_name(&name));
    let segments = segments.filter(|id| (old.floor..floor).contains(id) && through != Zxid::NONE).collect();
    Ok(Some(Kept { snapshots, segments, manifest: encode(Reach { through, ..old }) }))
}

/// Deletes preserved files that could be mistaken for files of the journal at `floor`.
/// Such files exist after an import, which restarts the numbering of segments.
fn remove_conflicting_files(files: &dyn Files, floor: SegmentId) {
    for (folder, name) in list(files) {
        let snapshot_floor = || Some(files.snapshot_head(snapshot::zxid_of_file_name(&name)?)?.floor);
        let segment_id = SegmentId::from_file_name(&name).or_else(snapshot_floor);
        if segment_id.is_some_and(|it| it >= floor) && mark("earlier files are of other data") {
            files.remove(folder, &name);
        }
    }
}

/// All files of this module.
pub fn list(files: &dyn Files) -> Vec<(Folder, String)> {
    let mut found = Vec::new();
    let kinds =
        [(Folder::EarlierSnapshots, "snapshot."), (Folder::EarlierJournal, "journal."), (Folder::History, PREFIX)];
    for (folder, prefix) in kinds {
        let names = files.names(folder).unwrap_or_default().into_iter();
        found.extend(names.filter(|name| name.starts_with(prefix)).map(|name| (folder, name)));
    }
    found
}

impl Source<'_> {
    /// Deletes the preserved files that exceed the history's age or size limit.
    /// Call [`list`] before creating this source, so that `listed` has no files of a later synchronization.
    pub fn drop_unneeded(&self, listed: &[(Folder, String)]) -> Result<(), Error> {
        let needs_some = self.bounds.is_on() && !listed.is_empty();
        let needed = if needs_some { Timeline::load(self)?.needed_earlier_files() } else { BTreeSet::new() };
        listed
            .iter()
            .filter(|(_, name)| !needed.contains(name))
            .for_each(|(folder, name)| self.files.remove(*folder, name));
        Ok(())
    }
}

impl Timeline<'_> {
    /// The names of the preserved files that are still needed. Each earlier journal keeps two snapshots: the oldest
    /// lets the history reach far back, and the newest makes queries fast.
    fn needed_earlier_files(&self) -> BTreeSet<String> {
        let (files, mut needed, mut bytes_left) = (self.source.files, BTreeSet::new(), self.source.bounds.bytes);
        let mut heads = Vec::from_iter(self.snapshots.iter().filter_map(|zxid| self.snapshot_header(*zxid)));
        heads.retain(|head| !(self.lacks_segments_after(head) && mark("a snapshot without its segments is no base")));
        // All segments and manifests from here on are needed.
        let mut oldest_kept_floor = self.source.floor;
        // `journals[0]` is the current journal. Replaying an earlier one needs a snapshot, or the empty tree of a new
        // server.
        for reach in &self.journals[1..] {
            let mut journal_snapshots = heads.iter().filter(|head| head.floor == reach.floor).map(|head| head.zxid);
            let mut can_be_replayed = self.starts_from_empty_tree() && reach.floor.0 == 0;
            for zxid in journal_snapshots.next().into_iter().chain(journal_snapshots.next_back()) {
                let bytes = files.open_snapshot(zxid).and_then(|file| file.length()).unwrap_or(0);
                if let Some(left) = bytes_left.checked_sub(bytes) {
                    (bytes_left, can_be_replayed) = (left, true);
                    needed.insert(snapshot::file_name(zxid));
                }
            }
            oldest_kept_floor = if can_be_replayed { reach.floor } else { oldest_kept_floor };
        }
        let segments = self.segments.iter().filter(|it| (oldest_kept_floor..self.source.floor).contains(&it.id));
        needed.extend(segments.map(|it| it.id.file_name()));
        needed.extend(self.journals.iter().filter(|it| it.floor > oldest_kept_floor).map(|it| manifest_name(it.floor)));
        needed
    }
}

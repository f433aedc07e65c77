//! Lists journal segments reliably while they are being packed, and turns packed segments (`journal/packed.rs`) back
//! into plain files, for writing.
//!
//! A listing needs care because the packed file is renamed over the segment.

use std::fs::{self, File};
use std::io::{self, Write};

use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::journal::packed::Packed;
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_sys::durable::Draft;
use ringkeeper_wire::base::limits;

use super::files::DataDirs;

impl DataDirs {
    /// Adds to a list of segments those that it lacks. Some file systems leave a name out of a listing when a file is
    /// renamed over it meanwhile.
    pub(super) fn add_just_packed(&self, listed: &mut Vec<SegmentId>) {
        // The newest segment is never packed and is always listed, so search backwards from each listed segment.
        for at in (0..listed.len()).rev() {
            while let Some(previous) = listed[at].0.checked_sub(1).map(SegmentId)
                && listed[..at].last() != Some(&previous)
                && self.segment_path(previous).exists()
            {
                listed.insert(at, previous);
            }
        }
    }

    /// Replaces a packed segment by its unpacked form. Does nothing if the segment is not packed.
    pub(super) fn unpack_segment(&self, segment: SegmentId) -> io::Result<()> {
        let path = self.segment_path(segment);
        // Only an unpacked segment consists of whole blocks.
        if fs::metadata(&path)?.len().is_multiple_of(limits::BLOCK_BYTES as u64) {
            return Ok(());
        }
        let file = CachedFile(File::open(&path)?);
        let Some(packed) = Packed::open(segment, &file)? else { return Ok(()) };
        write_unpacked(&packed, Draft::create(&path)?)
    }
}

fn write_unpacked(packed: &Packed<'_>, draft: Draft) -> io::Result<()> {
    let mut bytes = Vec::new();
    for offset in (0..packed.segment_bytes()).step_by(limits::BATCH_BYTES_MAX) {
        packed.read_at(offset, limits::BATCH_BYTES_MAX, &mut bytes)?;
        draft.file().write_all(&bytes)?;
    }
    draft.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_a_listing_has_missed_are_found() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let dirs = DataDirs::new(root, root);
        fs::create_dir_all(dirs.journal_folder()).unwrap();
        let all = [2, 3, 4, 5, 6, 9, 10].map(SegmentId);
        all.iter().for_each(|segment| fs::write(dirs.segment_path(*segment), b"").unwrap());
        let mut listed = [3, 6, 10].map(SegmentId).to_vec();
        dirs.add_just_packed(&mut listed);
        assert_eq!(listed, all);
    }
}

//! Writes a snapshot to disk: temporary name, chunks, sync, final name, sync of the directory.

use std::io::{self, Write};
use std::path::PathBuf;

use ringkeeper_sys::durable::Draft;
use ringkeeper_wire::base::Zxid;

/// An unfinished snapshot. Dropping it deletes it.
#[derive(Debug)]
pub struct SnapshotFile {
    zxid: Zxid,
    draft: Draft,
    unsynced_bytes: u64,
}

/// The file is synced each time after this many bytes. One large sync at the end would delay the journal's writes.
const SYNC_BYTES: u64 = 4 << 20;

impl SnapshotFile {
    pub fn create(zxid: Zxid, path: PathBuf) -> io::Result<SnapshotFile> {
        Ok(SnapshotFile { zxid, draft: Draft::create(&path)?, unsynced_bytes: 0 })
    }

    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Appends bytes. On an error the temporary file is deleted.
    pub fn append(mut self, bytes: &[u8]) -> io::Result<SnapshotFile> {
        self.draft.file().write_all(bytes)?;
        self.unsynced_bytes += bytes.len() as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            self.draft.file().sync_data()?;
        }
        Ok(self)
    }

    /// Gives the complete snapshot its final name, durably.
    pub fn finish(self) -> io::Result<()> {
        self.draft.finish()
    }

    /// Deletes the unfinished snapshot.
    pub fn discard(self) {
        drop(self.draft);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_snapshot_has_its_name_only_when_it_is_whole() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path();
        let path = root.join("snapshot.0000000000000007");
        let file = SnapshotFile::create(Zxid(7), path.clone()).unwrap();
        let file = file.append(b"state").unwrap();
        assert!(!path.exists());
        file.append(b" of all").unwrap().finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"state of all");

        SnapshotFile::create(Zxid(8), root.join("snapshot.8")).unwrap().append(b"x").unwrap().discard();
        assert_eq!(fs::read_dir(root).unwrap().count(), 1);
    }
}

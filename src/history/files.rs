//! File access for history queries. The server and the simulator each implement [`Files`].
//!
//! A running server may write, pack or delete files while a query reads them.

use std::io::{self, Read};

use ringkeeper_state::journal::packed::{self, Stored};
use ringkeeper_state::journal::{Reach, SegmentId, Walk, journal_id_in};
use ringkeeper_state::snapshot::{self, SnapshotHead};
use ringkeeper_wire::base::{Zxid, limits};

use crate::error::Error;
use crate::index::SegmentStart;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Folder {
    Snapshots,
    Journal,
    /// Indexes, the last committed zxid, and the records of which client wrote what. A server can start without these.
    History,
    /// Hard links to old snapshots, kept when a synchronization with the leader replaced this member's data.
    EarlierSnapshots,
    /// Hard links to the journal segments that go with those snapshots.
    EarlierJournal,
}

pub trait Files {
    /// Lists a directory, in any order. A missing directory counts as empty.
    fn names(&self, folder: Folder) -> io::Result<Vec<String>>;
    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>>;
    /// Writes a file in [`Folder::History`], and returns whether that succeeded.
    /// The write need not be durable or atomic, so readers must expect a missing or torn file. The files of this crate
    /// have checksums for that purpose. The server's file `backups` has no checksum.
    fn put(&self, name: &str, bytes: &[u8]) -> bool;
    /// Deletes a file that the server does not need for starting. Errors are ignored.
    fn remove(&self, folder: Folder, name: &str);
}

impl dyn Files + '_ {
    /// Oldest first.
    pub(crate) fn snapshots(&self, folder: Folder) -> io::Result<Vec<Zxid>> {
        let mut found = Vec::from_iter(self.names(folder)?.iter().filter_map(|it| snapshot::zxid_of_file_name(it)));
        found.sort_unstable();
        Ok(found)
    }

    /// Lists segment ids, newest first. Also includes the id before each one, because a directory listing can miss a
    /// file that is being packed.
    pub(crate) fn segments(&self, folder: Folder) -> io::Result<Vec<SegmentId>> {
        let names = self.names(folder)?;
        let listed = names.iter().filter_map(|name| SegmentId::from_file_name(name));
        let mut found = Vec::from_iter(listed.flat_map(|id| [id, SegmentId(id.0.saturating_sub(1))]));
        found.sort_unstable_by(|a, b| b.cmp(a));
        found.dedup();
        Ok(found)
    }

    pub(crate) fn open_segment(&self, id: SegmentId) -> io::Result<Box<dyn Stored + '_>> {
        let name = id.file_name();
        self.open(Folder::Journal, &name).or_else(|error| self.open(Folder::EarlierJournal, &name).or(Err(error)))
    }

    pub(crate) fn open_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Stored + '_>> {
        let name = snapshot::file_name(zxid);
        self.open(Folder::Snapshots, &name).or_else(|error| self.open(Folder::EarlierSnapshots, &name).or(Err(error)))
    }

    /// Reopens the file for each read, because after packing the old file is reused for another segment.
    pub(crate) fn read_segment(&self, id: SegmentId, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        packed::read(id, &*self.open_segment(id)?, offset, length, into)
    }

    /// Opens a snapshot as a stream. Reading fails once `is_over` reports that the query's time is up.
    pub(crate) fn snapshot<'a>(&'a self, zxid: Zxid, is_over: &'a dyn Fn() -> bool) -> io::Result<impl Read + 'a> {
        let file = self.open_snapshot(zxid)?;
        Ok(SnapshotStream { file, offset: 0, buffer: Vec::new(), is_over })
    }

    pub(crate) fn snapshot_head(&self, zxid: Zxid) -> Option<SnapshotHead> {
        snapshot::read_head(self.snapshot(zxid, &|| false).ok()?).ok().filter(|head| head.zxid == zxid)
    }

    pub(crate) fn read_history_file(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(Folder::History, name)?.read_at(0, usize::MAX, &mut bytes)?;
        Ok(bytes)
    }

    /// Finds the journal that a starting server would load, with its first segment and last readable zxid.
    pub fn reach(&self) -> Result<Option<Reach>, Error> {
        // Each time a member's data is replaced, a new journal starts with a higher floor. So the highest floor is
        // current.
        let newest = self
            .snapshots(Folder::Snapshots)?
            .into_iter()
            .filter_map(|zxid| self.snapshot_head(zxid))
            .max_by_key(|it| it.floor);
        let (floor, mut through) = newest.map_or((SegmentId(0), Zxid::ZERO), |head| (head.floor, head.zxid));
        let mut journal = newest.map(|head| head.journal);
        for id in self.segments(Folder::Journal)?.into_iter().take_while(|id| *id >= floor) {
            let mut first_block = Vec::new();
            let journal_id = self
                .read_segment(id, 0, limits::BLOCK_BYTES, &mut first_block)
                .ok()
                .and_then(|()| journal_id_in(id, &first_block));
            // Skip a segment whose journal id differs from the snapshot's. A snapshot with the id 0 fits
            // any journal.
            let Some(journal_id) =
                journal_id.filter(|it| journal.is_none_or(|snapshot_id| [0, *it].contains(&snapshot_id)))
            else {
                continue;
            };
            let mut walk = Walk::new(journal_id, vec![id]);
            while let Ok(Some(batch)) = walk.next(&mut |id, at, length, into| self.read_segment(id, at, length, into)) {
                through = through.max(batch.through());
            }
            journal = Some(journal_id);
            // If a torn write left this segment empty, continue with the previous segment.
            if SegmentStart::read(self, journal_id, id).is_some() {
                break;
            }
        }
        Ok(journal.map(|journal| Reach { journal, floor, through }))
    }
}

struct SnapshotStream<'a> {
    file: Box<dyn Stored + 'a>,
    offset: u64,
    buffer: Vec<u8>,
    is_over: &'a dyn Fn() -> bool,
}

impl Read for SnapshotStream<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if (self.is_over)() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.file.read_at(self.offset, into.len(), &mut self.buffer)?;
        into[..self.buffer.len()].copy_from_slice(&self.buffer);
        self.offset += self.buffer.len() as u64;
        Ok(self.buffer.len())
    }
}

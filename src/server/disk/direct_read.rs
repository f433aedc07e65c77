//! Reads a large snapshot and its journal at startup with O_DIRECT. The files are read only once, and caching them
//! would make the kernel allocate as many pages again as the tree needs. In a virtual machine that takes longer than
//! reading the disk.

use std::cell::{Cell, RefCell};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::thread::{self, JoinHandle};

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::journal::packed::{self, Stored};
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::base::limits::BLOCK_BYTES;
use zerocopy::{FromZeros, IntoBytes};

use super::files::DataDirs;
use super::journal_file::Block;

/// A shorter snapshot is read through the cache, and so is its journal.
const DIRECT_SNAPSHOT_BYTES_MIN: u64 = 32 << 20;

/// The most blocks in one read. The first reads are shorter, because some callers need only a header.
const BLOCKS_MAX: usize = 1024;

/// Reads a file sequentially from its start.
struct DirectReader {
    cached: File,
    /// `None` where O_DIRECT is refused, or has failed.
    direct: Option<File>,
    blocks: Vec<Block>,
    /// The part of `blocks` that has not been taken.
    unread: std::ops::Range<usize>,
    /// The file offset of the next read.
    offset: u64,
}

impl DirectReader {
    fn new(cached: File) -> DirectReader {
        // Reopen by descriptor, because the file may be renamed or deleted at any time.
        let path = format!("/proc/self/fd/{}", cached.as_raw_fd());
        let direct = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path).ok();
        DirectReader { cached, direct, blocks: Vec::new(), unread: 0..0, offset: 0 }
    }

    fn fill(&mut self) -> io::Result<()> {
        self.blocks.resize_with((4 * self.blocks.len()).clamp(1, BLOCKS_MAX), Block::new_zeroed);
        let (buffer, offset) = (self.blocks.as_mut_bytes(), self.offset);
        let direct = self.direct.as_ref().filter(|_| offset.is_multiple_of(BLOCK_BYTES as u64));
        let count = match direct.map(|file| file.read_at(buffer, offset)) {
            Some(Ok(count)) => count,
            // A buffered read either succeeds or returns the real error.
            _ => {
                self.direct = None;
                self.cached.read_at(buffer, offset)?
            }
        };
        (self.unread, self.offset) = (0..count, offset + count as u64);
        Ok(())
    }
}

impl Read for DirectReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.fill()?;
        }
        let count = (&self.blocks.as_bytes()[self.unread.clone()]).read(into)?;
        self.unread.start += count;
        Ok(count)
    }
}

/// A segment's file. Only a read of all of it is direct.
struct DirectSegment(CachedFile);

impl Stored for DirectSegment {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read_at(&self, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let file_bytes = self.length()?;
        if offset > 0 || (length as u64) < file_bytes {
            return self.0.read_at(offset, length, into);
        }
        into.clear();
        into.try_reserve_exact(file_bytes as usize)?;
        DirectReader::new(self.0.0.try_clone()?).take(file_bytes).read_to_end(into).map(drop)
    }
}

type ReadAheadThread = JoinHandle<io::Result<Vec<u8>>>;

/// The reads of one start, while nothing writes the files. A thread reads each segment while the one before is replayed.
pub(crate) struct StartReader<'a> {
    dirs: &'a DataDirs,
    /// The length of the snapshot that was opened last.
    snapshot_bytes: Cell<u64>,
    /// The segment that is being read ahead, and the thread that reads it.
    next: RefCell<Option<(SegmentId, ReadAheadThread)>>,
}

impl StartReader<'_> {
    pub(crate) fn new(dirs: &DataDirs) -> StartReader<'_> {
        StartReader { dirs, snapshot_bytes: Cell::new(0), next: RefCell::new(None) }
    }

    pub(crate) fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        let file = File::open(self.dirs.snapshot_path(zxid))?;
        self.snapshot_bytes.set(file.metadata()?.len());
        Ok(if self.snapshot_bytes.get() < DIRECT_SNAPSHOT_BYTES_MIN {
            Box::new(file)
        } else {
            Box::new(DirectReader::new(file))
        })
    }

    /// Replaces `bytes` with the whole segment, and may start reading the following segment.
    pub(crate) fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        let mut buffer = match self.next.take().map(|(next, reading)| (next, reading.join())) {
            // This segment was read ahead. The caller's old buffer is reused for the next one.
            Some((next, Ok(Ok(read)))) if next == segment => std::mem::replace(bytes, read),
            // It was not read ahead, or that read failed. Read it now, which also reports a lasting error.
            _ if self.snapshot_bytes.get() >= DIRECT_SNAPSHOT_BYTES_MIN => {
                read(self.dirs, segment, bytes).map(|()| Vec::new())?
            }
            _ => return self.dirs.read_segment(segment, bytes),
        };
        let (next, dirs) = (SegmentId(segment.0.saturating_add(1)), self.dirs.clone());
        // Read ahead only if two segments are no larger than the snapshot. That much memory is free, because the server
        // reserves enough for a second copy of the tree.
        if 2 * bytes.len() as u64 <= self.snapshot_bytes.get() && fs::exists(dirs.segment_path(next)).is_ok_and(|is| is)
        {
            let work = move || read(&dirs, next, &mut buffer).map(|()| buffer);
            self.next.replace(thread::Builder::new().name("journal-load".into()).spawn(work).ok().map(|it| (next, it)));
        }
        Ok(())
    }
}

impl Drop for StartReader<'_> {
    fn drop(&mut self) {
        drop(self.next.take().map(|(_, reading)| reading.join()));
    }
}

fn read(dirs: &DataDirs, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
    packed::read(segment, &DirectSegment(CachedFile(File::open(dirs.segment_path(segment))?)), 0, usize::MAX, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(length: usize, seed: u64) -> Vec<u8> {
        (0..length as u64).map(|at| (at * 31 / 7 + at / 4096 + seed) as u8).collect()
    }

    #[test]
    fn a_file_of_any_length_is_read_whole_with_and_without_o_direct() {
        let folder = tempfile::tempdir().unwrap();
        for length in [0, 1, 4095, 4096, 4097, 5 * 4096, 6_000_001] {
            fs::write(folder.path().join("file"), content(length, 0)).unwrap();
            for is_refused in [false, true] {
                let mut reader = DirectReader::new(File::open(folder.path().join("file")).unwrap());
                reader.direct.take_if(|_| is_refused);
                let mut read = Vec::new();
                reader.read_to_end(&mut read).unwrap();
                assert!(read == content(length, 0), "{length}");
            }
        }
    }

    #[test]
    fn each_segment_has_its_own_bytes_in_any_order_of_reads() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = DataDirs::new(folder.path(), folder.path());
        fs::create_dir_all(dirs.journal_folder()).unwrap();
        File::create(dirs.snapshot_path(Zxid(1))).unwrap().set_len(DIRECT_SNAPSHOT_BYTES_MIN).unwrap();
        let of = |number: u64| content(number as usize * BLOCK_BYTES, number);
        [1, 2, 3, 5, 6].into_iter().for_each(|at| fs::write(dirs.segment_path(SegmentId(at)), of(at)).unwrap());
        let (reader, mut bytes) = (StartReader::new(&dirs), Vec::new());
        reader.read_snapshot(Zxid(1)).unwrap();
        for (number, reads_ahead) in [(1, true), (2, true), (3, false), (5, true), (2, true), (6, false)] {
            reader.read_segment(SegmentId(number), &mut bytes).unwrap();
            assert!(bytes == of(number) && reader.next.borrow().is_some() == reads_ahead, "{number}");
        }
        assert_eq!(reader.read_segment(SegmentId(4), &mut bytes).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}

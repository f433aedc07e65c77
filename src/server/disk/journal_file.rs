//! The file of a journal segment. It is prepared once (`new_segment.rs`); then batches are written and synced.
//!
//! A batch needs one system call: the file is open with O_DIRECT and O_DSYNC, so the write returns when the bytes are
//! on the disk (with FUA, the disk need not flush its whole cache). If the file system refuses O_DIRECT, a buffered
//! write and an fdatasync replace it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ringkeeper_state::journal::SegmentId;
use ringkeeper_wire::base::limits;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

/// A segment open for writing.
pub struct JournalFile {
    segment: SegmentId,
    file: File,
    is_direct: bool,
    sync: bool,
    /// The process has not written to any other segment before.
    is_first_of_process: bool,
    /// The source of direct writes. Kept, because it is used again.
    aligned_buffer: Vec<Block>,
}

/// A block with the alignment that O_DIRECT needs.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C, align(4096))]
pub(crate) struct Block([u8; limits::BLOCK_BYTES]);

/// Whether the warning about the page cache has been logged.
static WARNED_BUFFERED: AtomicBool = AtomicBool::new(false);

impl JournalFile {
    /// Opens a prepared segment. With `sync` = false the kernel decides when writes are durable (`forceSync=no`).
    /// `is_first_of_process`: this process has not opened any segment before.
    pub fn open(segment: SegmentId, path: &Path, sync: bool, is_first_of_process: bool) -> io::Result<JournalFile> {
        let flags = libc::O_DIRECT | if sync { libc::O_DSYNC } else { 0 };
        let (file, is_direct) = match OpenOptions::new().write(true).custom_flags(flags).open(path) {
            Ok(file) => (file, true),
            Err(error) => (open_buffered(path, error)?, false),
        };
        Ok(JournalFile { segment, file, is_direct, sync, is_first_of_process, aligned_buffer: Vec::new() })
    }

    pub fn segment(&self) -> SegmentId {
        self.segment
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Writes `bytes` at `offset`, both in whole blocks. On return they are durable.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        assert!(offset.is_multiple_of(limits::BLOCK_BYTES as u64) && bytes.len().is_multiple_of(limits::BLOCK_BYTES));
        if self.is_direct {
            match self.write_direct(offset, bytes) {
                // Some file systems accept O_DIRECT when the file is opened, and refuse the write.
                Err(error) if refuses_direct_io(&error) => self.fall_back(error)?,
                other => return other,
            }
        }
        if std::mem::take(&mut self.is_first_of_process) {
            self.rewrite_before(offset)?;
        }
        self.file.write_all_at(bytes, offset)?;
        if self.sync { self.file.sync_data() } else { Ok(()) }
    }

    /// Before this process's first buffered write, rewrites the bytes just before `offset`.
    ///
    /// The previous process may have stopped because a sync failed. Linux then marks the pages as clean, although they
    /// are not on the disk. This process has read them from the page cache and relies on them. Rewriting makes them
    /// dirty again, so that the next sync stores them.
    fn rewrite_before(&self, offset: u64) -> io::Result<()> {
        // There was only one write at a time, so at most one batch can have failed. Only a batch of a single, very long
        // record is longer than this.
        let length = offset.min(limits::BATCH_BYTES_MAX as u64);
        let mut bytes = vec![0; length as usize];
        self.file.read_exact_at(&mut bytes, offset - length)?;
        self.file.write_all_at(&bytes, offset - length)
    }

    fn copy_to_aligned(&mut self, bytes: &[u8]) {
        let blocks = bytes.len() / limits::BLOCK_BYTES;
        if self.aligned_buffer.len() < blocks {
            self.aligned_buffer.resize_with(blocks, Block::new_zeroed);
        }
        self.aligned_buffer[..blocks].as_mut_bytes().copy_from_slice(bytes);
    }

    /// Frees the additional memory of a long transaction.
    fn shrink_buffer(&mut self) {
        self.aligned_buffer.truncate(limits::BATCH_BYTES_MAX / limits::BLOCK_BYTES);
        self.aligned_buffer.shrink_to(limits::BATCH_BYTES_MAX / limits::BLOCK_BYTES);
    }

    fn write_direct(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.copy_to_aligned(bytes);
        let aligned_buffer = &self.aligned_buffer.as_bytes()[..bytes.len()];
        let mut written = 0;
        while written < bytes.len() {
            match self.file.write_at(&aligned_buffer[written..], offset + written as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                // A partial write may end inside a block. This block is written again.
                Ok(count) if written + count < bytes.len() => written += count - count % limits::BLOCK_BYTES,
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.shrink_buffer();
        Ok(())
    }

    fn fall_back(&mut self, why: io::Error) -> io::Result<()> {
        // Opens the file again by its descriptor.
        let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        self.file = open_buffered(Path::new(&path), why)?;
        self.is_direct = false;
        Ok(())
    }
}

fn open_buffered(path: &Path, why: io::Error) -> io::Result<File> {
    if !refuses_direct_io(&why) {
        return Err(why);
    }
    if !WARNED_BUFFERED.swap(true, Relaxed) {
        tracing::warn!(
            code = "RK2102",
            "the file system of the journal refuses direct writes (O_DIRECT): they go through the page cache \
             with fdatasync, which is safe but slower"
        );
    }
    OpenOptions::new().read(true).write(true).open(path)
}

pub(crate) fn refuses_direct_io(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_a_start_has_read_is_written_again_where_it_may_be_in_memory_only() {
        const BLOCK: usize = limits::BLOCK_BYTES;
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("segment");
        let bytes: Vec<u8> = (0..3 * BLOCK).map(|at| (at / 7) as u8).collect();
        fs::write(&path, &bytes).unwrap();
        let before = fs::metadata(&path).unwrap().modified().unwrap();
        std::thread::sleep(Duration::from_millis(20));
        let is_renewed = || fs::metadata(&path).unwrap().modified().unwrap() > before;
        let file = open_buffered(&path, io::ErrorKind::InvalidInput.into()).unwrap();
        let file = JournalFile {
            segment: SegmentId(1),
            file,
            is_direct: false,
            sync: true,
            is_first_of_process: true,
            aligned_buffer: Vec::new(),
        };
        file.rewrite_before(0).unwrap();
        assert!(!is_renewed());
        file.rewrite_before(2 * BLOCK as u64).unwrap();
        assert!(is_renewed());
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}

//! Sequential file I/O for background disk tasks: [`NewFile`] writes and [`ReadAhead`] reads. Both bypass the page
//! cache, with a `DmaFile` on glommio and with blocking O_DIRECT calls otherwise. They fall back to buffered I/O where
//! O_DIRECT is refused.
//!
//! An io_uring write can complete after its process was killed and the directory lock was released. Only a [`NewFile`]
//! is safe to write that way. Its inode is new, it gets its name after the last write, and a restart deletes an
//! unfinished file without reading it.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use glommio::GlommioError;
use glommio::io::{DmaBuffer, DmaFile};
use ringkeeper_state::journal::packed::Stored;
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_sys::durable::Draft;
use ringkeeper_wire::base::limits::{BATCH_BYTES_MAX, BLOCK_BYTES};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use zerocopy::{FromZeros, IntoBytes};

use super::bulk::TaskContext;
use super::journal_file::{Block, refuses_direct_io};
use super::read_throttle::{READ_BYTES, ReadThrottle};

/// The size of one write. A journal write may have to wait for it.
const WRITE_BYTES: usize = 1 << 20;

/// A buffered file is synced each time after this many bytes. One large sync at the end would delay the journal.
const SYNC_BYTES: usize = 4 << 20;

/// How far [`ReadAhead`] reads ahead. This covers one step of packing a segment or verifying a snapshot, unless a
/// single record is longer than a journal batch.
const READ_AHEAD_BYTES: u64 = BATCH_BYTES_MAX as u64 + (1 << 20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// The I/O method. The direct methods keep their aligned buffers for reuse.
enum IoMethod {
    Ring(Box<DmaFile>, Option<Rc<DmaBuffer>>),
    Direct(Arc<File>, Vec<Block>),
    Buffered,
}

/// A file that is read or written in whole blocks.
struct BulkFile {
    /// Runs blocking calls (`unblock`) without delaying other tasks.
    context: TaskContext,
    buffered: Arc<File>,
    method: IoMethod,
}

impl BulkFile {
    /// Opens a second descriptor for direct I/O. It uses `/proc/self/fd`, because the file may be deleted at any time,
    /// and glommio would panic if the path had vanished.
    async fn new(context: &TaskContext, buffered: File, access: Access) -> BulkFile {
        let path = PathBuf::from(format!("/proc/self/fd/{}", buffered.as_raw_fd()));
        let ring = if context.is_on_glommio() { open_in_ring(context, &path, access).await } else { None };
        let method = match ring {
            Some(file) => IoMethod::Ring(Box::new(file), None),
            None => {
                let mut options = OpenOptions::new();
                options.read(access == Access::Read).write(access == Access::Write).custom_flags(libc::O_DIRECT);
                let direct = context.unblock(move || options.open(path)).await;
                direct.map_or(IoMethod::Buffered, |file| IoMethod::Direct(Arc::new(file), Vec::new()))
            }
        };
        BulkFile { context: context.clone(), buffered: Arc::new(buffered), method }
    }

    async fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let written = match &mut self.method {
            IoMethod::Ring(file, reused_buffer) => {
                let fits = reused_buffer.take().and_then(Rc::into_inner).filter(|buffer| buffer.len() == bytes.len());
                let mut buffer = fits.unwrap_or_else(|| file.alloc_dma_buffer(bytes.len()));
                buffer.as_bytes_mut().copy_from_slice(bytes);
                file.write_rc_at(reused_buffer.insert(Rc::new(buffer)).clone(), offset).await.map_err(os_error)
            }
            IoMethod::Direct(file, reused_buffer) => {
                let (file, mut blocks) = (file.clone(), std::mem::take(reused_buffer));
                blocks.resize_with(bytes.len() / BLOCK_BYTES, Block::new_zeroed);
                blocks.as_mut_bytes().copy_from_slice(bytes);
                let written;
                (written, *reused_buffer) =
                    self.context.unblock(move || (file.write_at(blocks.as_bytes(), offset), blocks)).await;
                written
            }
            // Reporting zero bytes leads to the buffered write below.
            IoMethod::Buffered => Ok(0),
        };
        if self.complete_or_fall_back(written, bytes.len()).await? {
            return Ok(());
        }
        let (file, bytes) = (self.buffered.clone(), bytes.to_vec());
        let syncs = (offset as usize % SYNC_BYTES) + bytes.len() >= SYNC_BYTES;
        let write =
            move || file.write_all_at(&bytes, offset).and_then(|()| if syncs { file.sync_data() } else { Ok(()) });
        self.context.unblock(write).await
    }

    /// Reads exactly `length` bytes.
    async fn read_at(&mut self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let (aligned_length, mut bytes) = (length.next_multiple_of(BLOCK_BYTES), Vec::new());
        let read = match &mut self.method {
            IoMethod::Ring(file, _) => file
                .read_at_aligned(offset, aligned_length)
                .await
                .map(|read| bytes.extend_from_slice(&read))
                .map_err(os_error),
            IoMethod::Direct(file, reused_buffer) => {
                let (file, mut blocks) = (file.clone(), std::mem::take(reused_buffer));
                blocks.resize_with(aligned_length / BLOCK_BYTES, Block::new_zeroed);
                let read;
                (read, *reused_buffer) =
                    self.context.unblock(move || (file.read_at(blocks.as_mut_bytes(), offset), blocks)).await;
                read.map(|count| bytes.extend_from_slice(&reused_buffer.as_bytes()[..count]))
            }
            IoMethod::Buffered => Ok(()),
        };
        let is_done = self.complete_or_fall_back(read.map(|()| bytes.len()), length).await?;
        bytes.resize(length, 0);
        if is_done {
            return Ok(bytes);
        }
        let file = self.buffered.clone();
        self.context.unblock(move || file.read_exact_at(&mut bytes, offset).map(|()| bytes)).await
    }

    /// Whether a direct call transferred all its bytes. After a short transfer or an error that is not the disk's
    /// fault, the file switches to buffered I/O. The caller then repeats the call, which succeeds or returns the real
    /// error.
    async fn complete_or_fall_back(&mut self, transferred: io::Result<usize>, length: usize) -> io::Result<bool> {
        use io::ErrorKind::{Interrupted, OutOfMemory, TimedOut, WouldBlock};
        match transferred {
            Ok(count) if count >= length => return Ok(true),
            Ok(_) => {}
            // Some file systems accept O_DIRECT only until it is used, and a ring may get no worker from the kernel.
            Err(error) if refuses_direct_io(&error) => {}
            Err(error) if matches!(error.kind(), Interrupted | OutOfMemory | TimedOut | WouldBlock) => {}
            Err(error) => return Err(error),
        }
        self.switch_to_buffered().await;
        Ok(false)
    }

    async fn switch_to_buffered(&mut self) {
        match std::mem::replace(&mut self.method, IoMethod::Buffered) {
            // An error is ignored here. A written file is later synced through `buffered`, which reports failures.
            IoMethod::Ring(file, _) => drop(file.close().await),
            IoMethod::Direct(file, _) => self.context.unblock(move || drop(file)).await,
            IoMethod::Buffered => {}
        }
    }

    /// Closes the file. If it was deleted, this waits until its disk space is free, which dropping it does not.
    async fn close(mut self) {
        self.switch_to_buffered().await;
        let BulkFile { context, buffered, .. } = self;
        context.unblock(move || drop(buffered)).await;
    }
}

async fn open_in_ring(context: &TaskContext, path: &Path, access: Access) -> Option<DmaFile> {
    let owned_path = path.to_owned();
    context.unblock(move || suits_glommio(&owned_path)).await.then_some(())?;
    let mut options = glommio::io::OpenOptions::new();
    options.read(access == Access::Read).write(access == Access::Write);
    options.dma_open(path).await.ok()
}

/// glommio panics if `statfs` fails, or if the file's device is hidden from this process.
fn suits_glommio(path: &Path) -> bool {
    let (Ok(_), Ok(file)) = (rustix::fs::statfs(path), fs::metadata(path)) else { return false };
    let (major, minor) = (rustix::fs::major(file.dev()), rustix::fs::minor(file.dev()));
    match fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")) {
        Ok(device) => !has_poll_queues(&device),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Whether the disk has polled I/O queues. glommio busy-polls such a disk, which takes a CPU from the clients. For a
/// partition, sysfs has the flag in the parent disk's directory.
fn has_poll_queues(device: &Path) -> bool {
    let io_poll = device.ancestors().find_map(|it| fs::read_to_string(it.join("queue/io_poll")).ok());
    io_poll.is_some_and(|it| it.trim() != "0")
}

/// The kernel's error, without glommio's path in /proc.
fn os_error(error: GlommioError<()>) -> io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// A file under its temporary name. End it with [`NewFile::close`] or [`NewFile::discard`]: dropping it blocks.
pub(super) struct NewFile {
    file: BulkFile,
    /// Owns the temporary name. It renames the file when finished, and deletes it when dropped.
    draft: Draft,
    written: u64,
    /// Appended bytes that wait in memory until they fill one write.
    unwritten: Vec<u8>,
}

impl NewFile {
    pub(super) async fn create(context: &TaskContext, path: PathBuf) -> io::Result<NewFile> {
        let create = move || Draft::fresh(&path).and_then(|draft| Ok((draft.file().try_clone()?, draft)));
        let (file, draft) = context.unblock(create).await?;
        Ok(NewFile {
            file: BulkFile::new(context, file, Access::Write).await,
            draft,
            written: 0,
            unwritten: Vec::new(),
        })
    }

    /// Reserves all blocks at once, if the file system can, so that they are contiguous.
    pub(super) async fn reserve(&self, bytes: u64) -> io::Result<()> {
        let file = self.file.buffered.clone();
        let reserve = move || rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes);
        match self.file.context.unblock(reserve).await.map_err(io::Error::from) {
            Err(error) if super::room::is_out_of_space(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes whole blocks at once. Not to be mixed with [`NewFile::append`].
    pub(super) async fn write_blocks(&mut self, blocks: &[u8]) -> io::Result<()> {
        assert!(self.unwritten.is_empty() && blocks.len().is_multiple_of(BLOCK_BYTES));
        self.file.write_at(blocks, self.written).await?;
        self.written += blocks.len() as u64;
        Ok(())
    }

    pub(super) async fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(WRITE_BYTES - self.unwritten.len()));
            self.unwritten.extend_from_slice(fitting);
            bytes = rest;
            if self.unwritten.len() == WRITE_BYTES {
                self.file.write_at(&self.unwritten, self.written).await?;
                self.written += WRITE_BYTES as u64;
                self.unwritten.clear();
            }
        }
        Ok(())
    }

    /// Like [`NewFile::append`], but also allocates disk space for buffered bytes, so that `close` cannot run out of
    /// space.
    pub(super) async fn append_allocated(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.append(bytes).await?;
        // Allocate the range of the new bytes that are still in memory. If fallocate is refused, write zeros there.
        let length = bytes.len().min(self.unwritten.len());
        let (file, offset) = (self.file.buffered.clone(), self.written + (self.unwritten.len() - length) as u64);
        let reserve = move || match rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, offset, length as u64) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) => {
                file.write_all_at(&vec![0; length], offset)
            }
            reserved => Ok(reserved?),
        };
        if length == 0 { Ok(()) } else { self.file.context.unblock(reserve).await }
    }

    /// Writes the remaining bytes, then calls `finish` on a thread that may block. All writes have completed by then,
    /// so `finish` may sync and rename the file.
    pub(super) async fn close<T: Send + 'static>(
        self,
        finish: impl FnOnce(Draft) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let NewFile { mut file, draft, written, unwritten } = self;
        file.switch_to_buffered().await;
        let BulkFile { context, buffered, .. } = file;
        // The tail is not a whole block, so it goes through the page cache. The following sync writes it.
        context.unblock(move || buffered.write_all_at(&unwritten, written).and_then(|()| finish(draft))).await
    }

    /// Deletes the file. On return its space is free.
    pub(super) async fn discard(mut self) {
        self.unwritten.clear();
        let _ = self.close(|_| Ok(())).await;
    }

    /// From now on its writes fail as on a full disk.
    #[cfg(test)]
    pub(super) async fn on_full_disk(mut self) -> NewFile {
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        self.file = BulkFile::new(&self.file.context, full, Access::Write).await;
        self
    }
}

/// Lets synchronous parsers read a file from an async task. The task awaits `advance`, which loads the next few
/// megabytes. The parser then reads them from memory. A read outside that range blocks the thread.
pub(super) struct ReadAhead {
    file: BulkFile,
    length: u64,
    /// Consecutive parts of the file, of [`READ_BYTES`] each. Only the part at the file's end may be shorter.
    chunks: VecDeque<Vec<u8>>,
    /// The file offset of the first chunk.
    start: u64,
}

impl ReadAhead {
    pub(super) async fn new(context: &TaskContext, file: File, length: u64) -> ReadAhead {
        ReadAhead { file: BulkFile::new(context, file, Access::Read).await, length, chunks: VecDeque::new(), start: 0 }
    }

    fn end(&self) -> u64 {
        (self.start + (self.chunks.len() * READ_BYTES) as u64).min(self.length)
    }

    /// Forgets what is before `offset`, and reads what follows it. Other tasks run meanwhile. Without a `throttle`, it
    /// reads as fast as the disk can.
    pub(super) async fn advance(&mut self, offset: u64, throttle: Option<&ReadThrottle>) -> io::Result<()> {
        while self.start + READ_BYTES as u64 <= offset {
            self.chunks.pop_front();
            self.start += READ_BYTES as u64;
        }
        if self.end() >= self.length.min(offset + READ_AHEAD_BYTES) {
            // Nothing needs to be read, so yield explicitly.
            self.file.context.yield_now().await;
        }
        while self.end() < self.length.min(offset + READ_AHEAD_BYTES) {
            let length = (self.length - self.end()).min(READ_BYTES as u64);
            if let Some(pause) = throttle.and_then(|it| it.required_pause(Instant::now())) {
                self.file.context.sleep(pause).await;
            }
            let began = Instant::now();
            let piece = self.file.read_at(self.end(), length as usize).await?;
            if let Some(throttle) = throttle {
                throttle.on_read(began, Instant::now());
            }
            self.chunks.push_back(piece);
        }
        Ok(())
    }

    pub(super) async fn close(self) {
        self.file.close().await;
    }
}

impl Stored for ReadAhead {
    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn read_at(&self, mut offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        let end = offset.saturating_add(length as u64).min(self.length);
        if offset < self.start || end > self.end() {
            return CachedFile(&*self.file.buffered).read_at(offset, length, into);
        }
        into.clear();
        while offset < end {
            let at = (offset - self.start) as usize;
            let rest = &self.chunks[at / READ_BYTES][at % READ_BYTES..];
            let wanted = &rest[..rest.len().min((end - offset) as usize)];
            into.extend_from_slice(wanted);
            offset += wanted.len() as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_sys::durable::temporary;

    use super::super::bulk::with_and_without_io_uring;
    use super::*;

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    #[test]
    fn a_file_has_its_name_only_when_it_is_whole() {
        with_and_without_io_uring(async |context| {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("file");
            for (length, is_buffered) in
                [(0, false), (5, false), (WRITE_BYTES, false), (9_000_001, false), (9_000_001, true)]
            {
                let (mut file, bytes) = (NewFile::create(&context, path.clone()).await.unwrap(), content(length));
                for (number, part) in bytes.chunks(1_300_003).enumerate() {
                    if is_buffered && number == 2 {
                        assert!(
                            !file.file.complete_or_fall_back(Err(io::ErrorKind::InvalidInput.into()), 1).await.unwrap()
                        );
                    }
                    file.append(part).await.unwrap();
                }
                assert!(!path.exists());
                file.close(Draft::finish).await.unwrap();
                assert!(fs::read(&path).unwrap() == bytes, "{length}");
                fs::remove_file(&path).unwrap();
            }
            let mut file = NewFile::create(&context, path).await.unwrap();
            file.append(&content(WRITE_BYTES + 1)).await.unwrap();
            file.discard().await;
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        });
    }

    #[test]
    fn bytes_that_wait_in_memory_have_their_room() {
        with_and_without_io_uring(async |context| {
            let folder = tempfile::tempdir().unwrap();
            let (path, bytes) = (folder.path().join("file"), content(2 * WRITE_BYTES + 50_000));
            let (mut file, mut appended) = (NewFile::create(&context, path.clone()).await.unwrap(), 0);
            for part in bytes.chunks(WRITE_BYTES / 3) {
                file.append_allocated(part).await.unwrap();
                appended += part.len() as u64;
                assert!(fs::metadata(temporary(&path)).unwrap().blocks() * 512 >= appended);
            }
            file.close(Draft::finish).await.unwrap();
            assert!(fs::read(&path).unwrap() == bytes);
        });
    }

    #[test]
    fn a_late_write_to_a_leftover_does_not_reach_the_new_file() {
        with_and_without_io_uring(async |context| {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("file");
            let leftover = File::create(temporary(&path)).unwrap();
            let mut file = NewFile::create(&context, path.clone()).await.unwrap();
            file.append(b"new").await.unwrap();
            file.close(Draft::finish).await.unwrap();
            leftover.write_all_at(b"late", 0).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
        });
    }

    #[test]
    fn any_range_is_read_also_of_a_file_that_has_lost_its_name() {
        with_and_without_io_uring(async |context| {
            let folder = tempfile::tempdir().unwrap();
            let (path, bytes) = (folder.path().join("file"), content(13_000_001));
            let mut new = NewFile::create(&context, path.clone()).await.unwrap();
            let uses_ring = matches!(new.file.method, IoMethod::Ring(..));
            new.append(&bytes).await.unwrap();
            new.close(Draft::finish).await.unwrap();
            let opened = File::open(&path).unwrap();
            fs::remove_file(&path).unwrap();
            let (mut file, mut read) = (ReadAhead::new(&context, opened, bytes.len() as u64).await, Vec::new());
            for offset in [0, 1, 300_000, 7_000_000, 12_999_999, 13_000_001] {
                file.advance(offset as u64, Some(&ReadThrottle::default())).await.unwrap();
                for (from, length) in [(offset, 1), (offset, 700_000), (offset, 6_000_000), (offset / 2, 10)] {
                    file.read_at(from as u64, length, &mut read).unwrap();
                    assert!(read == bytes[from..bytes.len().min(from + length)], "{length} bytes at {from}");
                }
            }
            assert_eq!(matches!(file.file.method, IoMethod::Ring(..)), uses_ring);
            file.close().await;
        });
    }

    #[test]
    fn a_partition_has_the_poll_queues_of_its_disk() {
        let disk = tempfile::tempdir().unwrap();
        fs::create_dir(disk.path().join("queue")).unwrap();
        for (io_poll, is_polled) in [("0\n", false), ("1\n", true)] {
            fs::write(disk.path().join("queue/io_poll"), io_poll).unwrap();
            assert_eq!(has_poll_queues(&disk.path().join("nvme0n1p1")), is_polled);
        }
    }
}

//! The log file of the dummy. A thread writes whole blocks to a preallocated file with O_DIRECT and O_DSYNC, and wraps
//! around at the end of the file.
//!
//! The io_uring engine uses this thread too. On a busy machine, writing through io_uring about doubled the median
//! latency with 16 clients, and made no difference with 128. The process used less CPU time, but a kernel worker then
//! flushed the disk, and that worker's time is not measured.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use rustix::event::{EventfdFlags, eventfd};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

/// The size of the file, after which writes wrap around.
const FILE_BYTES: u64 = 64 << 20;
const BLOCK_BYTES: usize = 4096;

/// A block with the memory alignment that O_DIRECT requires.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C, align(4096))]
struct Block([u8; BLOCK_BYTES]);

/// Bytes that are written together.
pub(super) struct Batch {
    blocks: Vec<Block>,
    length: usize,
}

impl Batch {
    pub(super) fn new() -> Batch {
        Batch { blocks: Vec::new(), length: 0 }
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let end = self.length + bytes.len();
        if end > self.blocks.len() * BLOCK_BYTES {
            self.blocks.resize_with((2 * end).div_ceil(BLOCK_BYTES), Block::new_zeroed);
        }
        self.blocks.as_mut_slice().as_mut_bytes()[self.length..end].copy_from_slice(bytes);
        self.length = end;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.blocks.as_bytes()[..self.length]
    }

    pub(super) fn clear(&mut self) {
        self.length = 0;
    }

    /// The batch's bytes, padded to whole blocks.
    fn whole_blocks(&self) -> &[u8] {
        self.blocks[..self.length.div_ceil(BLOCK_BYTES)].as_bytes()
    }
}

pub(super) struct Disk {
    file: Arc<File>,
    /// The file offset of the next batch.
    at: u64,
    to_thread: Sender<(Batch, u64)>,
    from_thread: Receiver<io::Result<Batch>>,
    /// An eventfd that the thread signals when a batch is durable.
    bell: Arc<OwnedFd>,
}

impl Disk {
    /// Creates the file at `path`, fills it with zeros, and starts the thread.
    pub(super) fn start(path: &Path) -> io::Result<Disk> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(libc::O_DIRECT | libc::O_DSYNC)
            .open(path)?;
        let mut zeros = Batch::new();
        zeros.push(&vec![0; 1 << 20]);
        for at in (0..FILE_BYTES).step_by(zeros.length) {
            file.write_all_at(zeros.whole_blocks(), at)?;
        }
        file.sync_all()?;
        let (file, bell) = (Arc::new(file), Arc::new(eventfd(0, EventfdFlags::CLOEXEC)?));
        let (to_thread, batches) = channel();
        let (durable, from_thread) = channel();
        let (theirs, ring) = (file.clone(), bell.clone());
        std::thread::Builder::new().name("disk".into()).spawn(move || {
            // Short time slices let this thread run promptly after a wake-up, as in src/server/disk/journal_thread.rs.
            ringkeeper_server::ask_for_short_slices();
            for (batch, at) in batches {
                let written = write(&theirs, batch, at);
                if durable.send(written).is_err() || rustix::io::write(&ring, &1u64.to_ne_bytes()).is_err() {
                    return;
                }
            }
        })?;
        Ok(Disk { file, at: 0, to_thread, from_thread, bell })
    }

    /// Readable after a batch has become durable.
    pub(super) fn bell(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }

    fn reserve(&mut self, batch: &Batch) -> u64 {
        let bytes = batch.whole_blocks().len() as u64;
        if self.at + bytes > FILE_BYTES {
            self.at = 0;
        }
        let at = self.at;
        self.at += bytes;
        at
    }

    /// Passes a batch to the disk thread. `take` returns the buffer after the write.
    pub(super) fn hand_over(&mut self, batch: Batch) -> io::Result<()> {
        let at = self.reserve(&batch);
        self.to_thread.send((batch, at)).map_err(|_| io::Error::other("the disk's thread has ended"))
    }

    /// Returns the emptied buffer of the submitted batch, once that batch is durable.
    pub(super) fn take(&mut self) -> io::Result<Option<Batch>> {
        self.from_thread.try_recv().ok().transpose()
    }

    /// Writes a batch on the calling thread, and returns its emptied buffer.
    pub(super) fn write(&mut self, batch: Batch) -> io::Result<Batch> {
        let at = self.reserve(&batch);
        write(&self.file, batch, at)
    }
}

fn write(file: &File, mut batch: Batch, at: u64) -> io::Result<Batch> {
    file.write_all_at(batch.whole_blocks(), at)?;
    batch.clear();
    Ok(batch)
}

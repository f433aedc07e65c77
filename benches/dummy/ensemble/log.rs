//! Group commit of proposals on one of three dummies. While one batch is being written, new proposals are collected in
//! the next batch.

use std::io;
use std::os::fd::BorrowedFd;

use super::super::disk::{Batch, Disk};

pub(super) struct Log {
    disk: Disk,
    /// The batch being collected.
    batch: Batch,
    /// The second batch's buffer. `None` while that batch is being written.
    spare: Option<Batch>,
    /// The last zxid that has been appended, that has departed, and that is durable.
    appended: u64,
    departed: u64,
    durable: u64,
}

impl Log {
    pub(super) fn new(disk: Disk) -> Log {
        Log { disk, batch: Batch::new(), spare: Some(Batch::new()), appended: 0, departed: 0, durable: 0 }
    }

    /// An eventfd that becomes readable when `land` should be called.
    pub(super) fn bell(&self) -> BorrowedFd<'_> {
        self.disk.bell()
    }

    pub(super) fn append(&mut self, zxid: u64, writes: &[u8]) {
        self.batch.push(writes);
        self.appended = zxid;
    }

    /// The last zxid that is on disk.
    pub(super) fn durable(&self) -> u64 {
        self.durable
    }

    pub(super) fn is_writing(&self) -> bool {
        self.spare.is_none()
    }

    pub(super) fn can_depart(&self) -> bool {
        !self.batch.is_empty() && !self.is_writing()
    }

    /// Passes the collected batch to the disk thread, if it can depart.
    pub(super) fn hand_over(&mut self) -> io::Result<()> {
        self.depart().map_or(Ok(()), |batch| self.disk.hand_over(batch))
    }

    /// Writes the collected batch on the calling thread, if it can depart.
    pub(super) fn write(&mut self) -> io::Result<()> {
        if let Some(batch) = self.depart() {
            self.spare = Some(self.disk.write(batch)?);
            self.durable = self.departed;
        }
        Ok(())
    }

    /// Takes note if the disk thread has finished its batch.
    pub(super) fn land(&mut self) -> io::Result<()> {
        if let Some(batch) = self.disk.take()? {
            self.spare = Some(batch);
            self.durable = self.departed;
        }
        Ok(())
    }

    fn depart(&mut self) -> Option<Batch> {
        let spare = self.spare.take_if(|_| !self.batch.is_empty())?;
        self.departed = self.appended;
        Some(std::mem::replace(&mut self.batch, spare))
    }
}

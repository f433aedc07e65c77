//! Group commit for the dummy. While one batch is being written, new writes are collected in the next batch.
//!
//! `dirty` lists the clients that may have replies to send.

use std::io;
use std::os::fd::BorrowedFd;

use super::clients::{Client, Clients, Id};
use super::disk::{Batch, Disk};
use ringkeeper_bench::answers::Answers;
use ringkeeper_wire::base::limits;

pub(super) struct Commit {
    disk: Disk,
    /// The batch being collected. `waiting` lists the clients that wait for it.
    batch: Batch,
    waiting: Vec<Id>,
    /// The clients that wait for the batch being written.
    departed: Vec<Id>,
    /// The second batch's buffer. `None` while that batch is being written.
    spare: Option<Batch>,
}

impl Commit {
    pub(super) fn new(disk: Disk) -> Commit {
        Commit { disk, batch: Batch::new(), waiting: Vec::new(), departed: Vec::new(), spare: Some(Batch::new()) }
    }

    /// An eventfd that becomes readable when `land` should be called.
    pub(super) fn bell(&self) -> BorrowedFd<'_> {
        self.disk.bell()
    }

    /// Answers the requests in `bytes`. Returns false if a frame is invalid.
    pub(super) fn take<L>(&mut self, id: Id, client: &mut Client<L>, bytes: &[u8], answers: &Answers) -> bool {
        match client.take(bytes, answers, &mut self.batch) {
            Some(true) => self.waiting.push(id),
            Some(false) => {}
            None => return false,
        }
        true
    }

    /// Submits the collected batch, unless another batch is still being written.
    ///
    /// If all clients wait for the batch, this thread writes it directly and adds them to `dirty`. No client needs
    /// serving meanwhile, and using the disk thread would cost two context switches.
    pub(super) fn depart<L>(&mut self, clients: &mut Clients<L>, dirty: &mut Vec<Id>) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let Some(spare) = self.spare.take() else { return Ok(()) };
        let batch = std::mem::replace(&mut self.batch, spare);
        std::mem::swap(&mut self.waiting, &mut self.departed);
        for id in &self.departed {
            if let Some(client) = clients.get(*id) {
                client.depart();
            }
        }
        if self.departed.len() == clients.open() {
            self.spare = Some(self.disk.write(batch)?);
            self.release(clients, dirty);
            return Ok(());
        }
        self.disk.hand_over(batch)
    }

    /// If many clients have only some of their replies ready, removes those clients from `dirty` until their batch is
    /// durable. This saves sends, and the real server does the same.
    pub(super) fn hold<L>(clients: &mut Clients<L>, dirty: &mut Vec<Id>) {
        let mut is_half = |id: &Id| clients.get(*id).is_some_and(|client| client.is_half_answered());
        if dirty.iter().filter(|id| is_half(id)).count() >= limits::HELD_CLIENTS_MIN {
            dirty.retain(|id| !is_half(id));
        }
    }

    /// If the submitted batch is durable, adds the clients that waited for it to `dirty`.
    pub(super) fn land<L>(&mut self, clients: &mut Clients<L>, dirty: &mut Vec<Id>) -> io::Result<()> {
        if let Some(batch) = self.disk.take()? {
            self.spare = Some(batch);
            self.release(clients, dirty);
        }
        Ok(())
    }

    fn release<L>(&mut self, clients: &mut Clients<L>, dirty: &mut Vec<Id>) {
        for id in self.departed.drain(..) {
            if let Some(client) = clients.get(id) {
                client.land();
                dirty.push(id);
            }
        }
    }
}

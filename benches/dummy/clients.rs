//! The client connections of the dummy. Each request gets a constant reply. The reply to a write is held back until the
//! write's batch is on disk, or, in an ensemble, until it is committed.

use std::collections::VecDeque;

use ringkeeper_bench::answers::Answers;
use ringkeeper_bench::wire::{self, op};

use super::disk::Batch;

/// Identifies a connection. Slots are reused, but generations are unique.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Id {
    pub slot: u32,
    pub generation: u32,
}

/// The clients, indexed by slot. `L` is the I/O engine's state for each connection.
pub(super) struct Clients<L> {
    slots: Vec<Option<Client<L>>>,
    generation: u32,
    open: usize,
}

pub(super) struct Client<L> {
    pub link: L,
    generation: u32,
    greeted: bool,
    /// The start of a frame that has not arrived completely.
    partial: Vec<u8>,
    replies: Vec<u8>,
    /// Bytes of `replies` that have been sent.
    sent: usize,
    /// The offset in `replies` of the first reply that waits for the batch being written. Replies are sent in order, so
    /// all later replies wait too.
    in_flight: Option<usize>,
    /// The same offset for each further batch under way. Only an ensemble has more than one.
    behind: VecDeque<usize>,
    /// The offset of the first reply that waits for the next batch, which is still being collected.
    gathered: Option<usize>,
}

/// A longer frame is a protocol error.
const FRAME_BYTES_MAX: usize = 4 << 20;
/// Sent bytes are removed from the front of `replies` once they reach this size.
const CUT_BYTES: usize = 64 << 10;

impl<L> Clients<L> {
    pub(super) fn new() -> Clients<L> {
        Clients { slots: Vec::new(), generation: 0, open: 0 }
    }

    pub(super) fn insert(&mut self, slot: u32, link: L) -> Id {
        let place = slot as usize;
        if self.slots.len() <= place {
            self.slots.resize_with(place + 1, || None);
        }
        self.generation += 1;
        self.open += 1;
        let client = Client {
            link,
            generation: self.generation,
            greeted: false,
            partial: Vec::new(),
            replies: Vec::new(),
            sent: 0,
            in_flight: None,
            behind: VecDeque::new(),
            gathered: None,
        };
        assert!(self.slots[place].replace(client).is_none(), "slot {slot} still has a client");
        Id { slot, generation: self.generation }
    }

    pub(super) fn get(&mut self, id: Id) -> Option<&mut Client<L>> {
        self.slots.get_mut(id.slot as usize)?.as_mut().filter(|client| client.generation == id.generation)
    }

    pub(super) fn remove(&mut self, id: Id) -> Option<Client<L>> {
        self.get(id)?;
        self.open -= 1;
        self.slots[id.slot as usize].take()
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }
}

impl<L> Client<L> {
    /// Answers every complete frame, and appends write requests to `batch`. Returns whether this client has just
    /// started to wait for `batch`, or `None` if a frame is invalid.
    pub(super) fn take(&mut self, bytes: &[u8], answers: &Answers, batch: &mut Batch) -> Option<bool> {
        let waited = self.gathered.is_some();
        if self.partial.is_empty() {
            let used = self.answer(bytes, answers, batch)?;
            self.partial.extend_from_slice(&bytes[used..]);
        } else {
            let mut joined = std::mem::take(&mut self.partial);
            joined.extend_from_slice(bytes);
            let used = self.answer(&joined, answers, batch)?;
            joined.drain(..used);
            self.partial = joined;
        }
        Some(self.gathered.is_some() && !waited)
    }

    /// Returns how many bytes were complete frames.
    fn answer(&mut self, bytes: &[u8], answers: &Answers, batch: &mut Batch) -> Option<usize> {
        let mut at = 0;
        while bytes.len() - at >= 4 {
            let length = usize::try_from(wire::int_at(bytes, at)).ok().filter(|length| *length <= FRAME_BYTES_MAX)?;
            let Some(frame) = bytes.get(at + 4..at + 4 + length) else { break };
            at += 4 + length;
            let start = self.replies.len();
            if !self.greeted {
                self.greeted = true;
                self.replies.extend_from_slice(answers.greeting());
                continue;
            }
            if frame.len() < 8 {
                return None;
            }
            let op = wire::int_at(frame, 4);
            self.replies.extend_from_slice(answers.to(op));
            self.replies[start + wire::XID_AT..start + wire::XID_AT + 4].copy_from_slice(&frame[..4]);
            if matches!(op, op::SET_DATA | op::CREATE | op::DELETE | op::MULTI) {
                batch.push(frame);
                self.gathered.get_or_insert(start);
            }
        }
        Some(at)
    }

    /// Call when the collected batch is submitted to the disk, or sent to another member.
    pub(super) fn depart(&mut self) {
        match self.in_flight {
            None => self.in_flight = self.gathered.take(),
            Some(_) => self.behind.extend(self.gathered.take()),
        }
    }

    /// Call when the oldest batch that this client waits for is durable, or committed.
    pub(super) fn land(&mut self) {
        self.in_flight = self.behind.pop_front();
    }

    /// Whether some of its replies may be sent, and others wait for the disk.
    pub(super) fn is_half_answered(&self) -> bool {
        (self.sent + 1..self.replies.len()).contains(&self.held_at())
    }

    /// The reply bytes that may be sent now.
    pub(super) fn sendable(&self) -> &[u8] {
        &self.replies[self.sent..self.held_at()]
    }

    fn held_at(&self) -> usize {
        self.in_flight.or(self.gathered).unwrap_or(self.replies.len())
    }

    /// Records that the first `count` sendable bytes have been sent.
    pub(super) fn note_sent(&mut self, count: usize) {
        self.sent += count;
        if self.sent == self.replies.len() {
            self.replies.clear();
            self.sent = 0;
        } else if self.sent >= CUT_BYTES {
            self.replies.drain(..self.sent);
            for held in [&mut self.in_flight, &mut self.gathered].into_iter().flatten().chain(&mut self.behind) {
                *held -= self.sent;
            }
            self.sent = 0;
        }
    }
}

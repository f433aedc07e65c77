//! The requests of one connection that wait for their turn, oldest first.
//!
//! Most connections have none most of the time, so a line takes memory only from its first request until the connection is idle.

use std::collections::VecDeque;

use ringkeeper_wire::base::{ErrorCode, Instant, Xid};
use ringkeeper_wire::codec::opcode::OpCode;

use super::budget::Price;

/// An empty line keeps room for up to so many requests, so that a busy client causes no allocation for each round of them.
const KEPT_MAX: usize = 32;

/// A request in a connection's line. If the first one is not `Submitted`, it waits for the client to read, or for the next
/// turn.
#[derive(Debug)]
pub enum Waiting {
    /// The replica has it.
    Submitted { xid: Xid, op: OpCode, bytes: u32, arrived: Instant },
    /// A request this shard answers itself, once those before it are answered: the whole frame.
    Frame { bytes: Box<[u8]>, price: Price, arrived: Instant },
    /// An error whose turn has not come yet.
    Refused { xid: Xid, error: ErrorCode },
}

impl Waiting {
    pub fn bytes(&self) -> usize {
        match self {
            Waiting::Submitted { bytes, .. } => *bytes as usize,
            Waiting::Frame { bytes, .. } => bytes.len(),
            Waiting::Refused { .. } => 0,
        }
    }

    fn price(&self) -> Price {
        if let Waiting::Frame { price, .. } = self { *price } else { 0 }
    }
}

#[derive(Debug, Default)]
pub struct Line(Option<Box<Requests>>);

#[derive(Debug, Default)]
struct Requests {
    queue: VecDeque<Waiting>,
    bytes: usize,
    price: Price,
    held: Option<Instant>,
}

impl Line {
    #[inline]
    pub fn push(&mut self, waiting: Waiting) {
        let requests = self.0.get_or_insert_default();
        requests.bytes += waiting.bytes();
        requests.price += waiting.price();
        requests.queue.push_back(waiting);
    }

    #[inline]
    pub fn pop(&mut self) -> Option<Waiting> {
        let requests = self.0.as_mut()?;
        let front = requests.queue.pop_front()?;
        requests.bytes -= front.bytes();
        requests.price -= front.price();
        if requests.queue.is_empty() && requests.queue.capacity() > KEPT_MAX {
            requests.queue = VecDeque::new();
        }
        Some(front)
    }

    #[inline]
    pub fn front(&self) -> Option<&Waiting> {
        self.0.as_ref()?.queue.front()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |requests| requests.queue.len())
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The length of all its requests.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |requests| requests.bytes)
    }

    /// The price of the requests that this shard will serve itself.
    #[inline]
    pub fn price(&self) -> Price {
        self.0.as_ref().map_or(0, |requests| requests.price)
    }

    /// Since when the request throttle keeps the next request out.
    #[inline]
    pub fn held(&self) -> Option<Instant> {
        self.0.as_ref()?.held
    }

    pub fn hold(&mut self, since: Instant) {
        self.0.get_or_insert_default().held = Some(since);
    }

    #[inline]
    pub fn end_hold(&mut self) {
        if let Some(requests) = &mut self.0 {
            requests.held = None;
        }
    }

    /// Frees its memory if no request waits.
    pub fn trim(&mut self) {
        self.0.take_if(|requests| requests.queue.is_empty() && requests.held.is_none());
    }
}

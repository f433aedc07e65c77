//! Keeps bulk data from delaying pings and leases on a quorum link (`sessions.md`, rules L6 and L7).
//!
//! The driver sends in order, so it gets only one window of ordered packets at a time. The rest waits here, and what
//! the owner sends directly overtakes it.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, Zxid, limits};
use ringkeeper_wire::marks::mark;

/// How many windows make a learner's longest backlog. By default a window is 256 KiB.
const WINDOWS: usize = 512;

/// The memory that a piece costs beside its bytes.
const PIECE_COST: usize = size_of::<Piece>();

#[derive(Debug)]
pub enum ToDriver {
    Send(Bytes),
    /// Answered by [`SendQueue::on_drained`].
    TellDrained,
}

#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    since: Instant,
    /// See [`SendQueue::sent_through`].
    through: Zxid,
}

#[derive(Debug)]
pub struct SendQueue {
    window: usize,
    /// What is left of the present window. Pieces wait only while this is 0.
    room: usize,
    waiting: VecDeque<Piece>,
    cost: usize,
    sent_through: Zxid,
}

impl SendQueue {
    pub fn new(backlog_bytes_max: usize) -> SendQueue {
        let window = if mark("proofs of life overtake") { (backlog_bytes_max / WINDOWS).max(1) } else { usize::MAX };
        SendQueue { window, room: window, waiting: VecDeque::new(), cost: 0, sent_through: Zxid::ZERO }
    }

    /// Sends whole packets in order. Returns whether there is room for them.
    #[inline]
    pub fn push(&mut self, bytes: Bytes, now: Instant, mut out: impl FnMut(ToDriver)) -> bool {
        if self.room == 0 {
            return self.keep(bytes, now);
        }
        self.room = self.room.saturating_sub(bytes.len());
        out(ToDriver::Send(bytes));
        if self.room == 0 {
            out(ToDriver::TellDrained);
        }
        true
    }

    #[cold]
    fn keep(&mut self, bytes: Bytes, since: Instant) -> bool {
        self.cost += bytes.len() + PIECE_COST;
        self.waiting.push_back(Piece { bytes, since, through: Zxid::ZERO });
        self.cost <= limits::PEER_OUTPUT_MAX_BYTES
    }

    fn pop(&mut self) -> Option<Piece> {
        let piece = self.waiting.pop_front()?;
        self.cost -= piece.bytes.len() + PIECE_COST;
        self.sent_through = self.sent_through.max(piece.through);
        Some(piece)
    }

    pub fn on_drained(&mut self, mut out: impl FnMut(ToDriver)) {
        self.room = self.window;
        while self.room > 0
            && let Some(piece) = self.pop()
        {
            self.push(piece.bytes, piece.since, &mut out);
        }
    }

    /// Sends all that waits, so that the next packet overtakes nothing.
    pub fn flush(&mut self, mut out: impl FnMut(ToDriver)) {
        while let Some(piece) = self.pop() {
            out(ToDriver::Send(piece.bytes));
        }
    }

    /// Notes that all commits up to `pushed` are queued or sent. Returns the last one that cannot be overtaken.
    pub fn sent_through(&mut self, pushed: Zxid) -> Zxid {
        match self.waiting.back_mut() {
            Some(last) if mark("a lease names the expiries that it overtakes") => last.through = pushed,
            _ => self.sent_through = pushed,
        }
        self.sent_through
    }

    /// How long the oldest piece has waited.
    pub fn lag_ms(&self, now: Instant) -> u64 {
        self.waiting.front().map_or(0, |piece| now.millis_since(piece.since))
    }
}

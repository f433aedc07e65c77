//! Keeps bulk data from delaying pings and leases on a quorum link (`sessions.md`, rules L6 to L8).
//!
//! The driver sends in order, so it gets only one window of ordered packets at a time. The rest waits here, and what
//! the owner sends directly overtakes it. The expiries that leases name have a share of each window.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, SessionId, Zxid, limits};
use ringkeeper_wire::marks::mark;

/// How many windows make a learner's longest backlog. By default a window is 256 KiB.
const WINDOWS: usize = 512;

/// The expiries that leases name take at most this part of a window.
const NAMES_PART: usize = 8;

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
    /// The bytes of named expiries since the link was last drained.
    name_bytes: usize,
    awaits_drain: bool,
}

impl SendQueue {
    pub fn new(backlog_bytes_max: usize) -> SendQueue {
        let window = if mark("proofs of life overtake") { (backlog_bytes_max / WINDOWS).max(1) } else { usize::MAX };
        SendQueue {
            window,
            room: window,
            waiting: VecDeque::new(),
            cost: 0,
            sent_through: Zxid::ZERO,
            name_bytes: 0,
            awaits_drain: false,
        }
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
            self.await_drain(out);
        }
        true
    }

    fn await_drain(&mut self, mut out: impl FnMut(ToDriver)) {
        if !std::mem::replace(&mut self.awaits_drain, true) {
            out(ToDriver::TellDrained);
        }
    }

    /// Whether a lease may name so many expiries now.
    pub fn admits_names(&mut self, count: usize, out: impl FnMut(ToDriver)) -> bool {
        let share = self.window / NAMES_PART;
        let total = self.name_bytes + count * size_of::<SessionId>();
        if count > 0 && total > share / 2 {
            self.await_drain(out);
        }
        if total > share && mark("named expiries have a share of the link") {
            return false;
        }
        self.name_bytes = total;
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
        self.name_bytes = 0;
        self.awaits_drain = false;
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

    /// The memory of what waits, in bytes.
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// How long the oldest piece has waited.
    pub fn lag_ms(&self, now: Instant) -> u64 {
        self.waiting.front().map_or(0, |piece| now.millis_since(piece.since))
    }
}

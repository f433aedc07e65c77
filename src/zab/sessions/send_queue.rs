//! Keeps bulk data from delaying pings and leases on a quorum link (`sessions.md`, rules L6 to L8).
//!
//! The network driver sends in order, so this queue gives it only one window of data at a time, and keeps the rest.
//! Pings and leases bypass the queue, and so wait behind at most one window.
//!
//! A lease can therefore overtake the commit that expires a session, and must then list that session. These lists
//! are limited to a share of each window, so that they cannot crowd out the data.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, SessionId, Zxid, limits};
use ringkeeper_wire::marks::mark;

/// The window is the backlog limit divided by this number. By default that gives 256 KiB.
const WINDOWS_PER_BACKLOG: usize = 512;

/// The lists of expired sessions may take the window size divided by this number.
const EXPIRY_LIST_DIVISOR: usize = 8;

/// The memory that a piece costs beside its bytes.
const PIECE_OVERHEAD_BYTES: usize = size_of::<Piece>();

#[derive(Debug)]
pub enum ToDriver {
    Send(Bytes),
    /// Asks the driver to call [`SendQueue::on_drained`] when the socket has taken all data.
    TellDrained,
}

#[derive(Debug)]
struct Piece {
    /// One or more whole packets.
    bytes: Bytes,
    queued_at: Instant,
    /// Once this piece is sent, all commits up to this zxid are sent. 0 if not recorded.
    last_commit: Zxid,
}

#[derive(Debug)]
pub struct SendQueue {
    /// The size of a window, in bytes. At least 1.
    window_bytes: usize,
    /// The bytes left in the current window. At most `window_bytes`. Pieces wait only while this is 0.
    window_left: usize,
    /// The data that the driver has not been given yet, oldest first.
    waiting: VecDeque<Piece>,
    /// The memory of `waiting`: all lengths, plus `PIECE_OVERHEAD_BYTES` for each piece. 0 exactly when nothing waits.
    memory_bytes: usize,
    /// All commits up to this zxid have gone to the driver, so a lease cannot overtake them.
    sent_through: Zxid,
    /// The bytes of named expiries since the link was last drained.
    expiry_list_bytes: usize,
    /// A [`ToDriver::TellDrained`] is unanswered. Always true when the window is used up, or the queue would stall.
    awaits_drain: bool,
}

impl SendQueue {
    pub fn new(backlog_bytes_max: usize) -> SendQueue {
        let window_bytes =
            if mark("proofs of life overtake") { (backlog_bytes_max / WINDOWS_PER_BACKLOG).max(1) } else { usize::MAX };
        SendQueue {
            window_bytes,
            window_left: window_bytes,
            waiting: VecDeque::new(),
            memory_bytes: 0,
            sent_through: Zxid::ZERO,
            expiry_list_bytes: 0,
            awaits_drain: false,
        }
    }

    /// Sends or queues whole packets, in order. Returns false if the queue now exceeds its memory limit.
    #[inline]
    pub fn push(&mut self, bytes: Bytes, now: Instant, mut out: impl FnMut(ToDriver)) -> bool {
        if self.window_left == 0 {
            return self.enqueue(bytes, now);
        }
        self.window_left = self.window_left.saturating_sub(bytes.len());
        out(ToDriver::Send(bytes));
        if self.window_left == 0 {
            self.request_drain_notice(out);
        }
        true
    }

    fn request_drain_notice(&mut self, mut out: impl FnMut(ToDriver)) {
        if !std::mem::replace(&mut self.awaits_drain, true) {
            out(ToDriver::TellDrained);
        }
    }

    /// Whether a lease may list `count` expired sessions now. If so, counts them towards the share.
    pub(crate) fn admits_names(&mut self, count: usize, out: impl FnMut(ToDriver)) -> bool {
        let share = self.window_bytes / EXPIRY_LIST_DIVISOR;
        let total = self.expiry_list_bytes + count * size_of::<SessionId>();
        // Only a drain resets the share, so ask for it before the share is used up.
        if count > 0 && total > share / 2 {
            self.request_drain_notice(out);
        }
        if total > share && mark("named expiries have a share of the link") {
            return false;
        }
        self.expiry_list_bytes = total;
        true
    }

    #[cold]
    fn enqueue(&mut self, bytes: Bytes, queued_at: Instant) -> bool {
        self.memory_bytes += bytes.len() + PIECE_OVERHEAD_BYTES;
        self.waiting.push_back(Piece { bytes, queued_at, last_commit: Zxid::ZERO });
        self.memory_bytes <= limits::PEER_OUTPUT_MAX_BYTES
    }

    fn pop(&mut self) -> Option<Piece> {
        let piece = self.waiting.pop_front()?;
        self.memory_bytes -= piece.bytes.len() + PIECE_OVERHEAD_BYTES;
        self.sent_through = self.sent_through.max(piece.last_commit);
        Some(piece)
    }

    /// The socket has taken all data. Starts the next window.
    pub fn on_drained(&mut self, mut out: impl FnMut(ToDriver)) {
        self.window_left = self.window_bytes;
        self.expiry_list_bytes = 0;
        self.awaits_drain = false;
        while self.window_left > 0
            && let Some(piece) = self.pop()
        {
            self.push(piece.bytes, piece.queued_at, &mut out);
        }
    }

    /// Sends all that waits, so that the next packet overtakes nothing.
    pub fn flush(&mut self, mut out: impl FnMut(ToDriver)) {
        while let Some(piece) = self.pop() {
            out(ToDriver::Send(piece.bytes));
        }
    }

    /// Returns the zxid up to which commits are known to have left this queue, and so arrive before a lease that is
    /// sent now.
    ///
    /// The queue does not decode packets, so the caller passes the last commit that it has `pushed`. That zxid is noted
    /// on the last waiting piece, and counts as sent when that piece leaves.
    pub(crate) fn sent_through(&mut self, pushed: Zxid) -> Zxid {
        debug_assert!(self.waiting.is_empty() || self.window_left == 0);
        debug_assert!(self.window_left > 0 || self.awaits_drain);
        debug_assert_eq!(self.memory_bytes == 0, self.waiting.is_empty());
        match self.waiting.back_mut() {
            Some(last) if mark("a lease names the expiries that it overtakes") => last.last_commit = pushed,
            _ => self.sent_through = pushed,
        }
        self.sent_through
    }

    /// The memory of what waits, in bytes.
    pub fn cost(&self) -> usize {
        self.memory_bytes
    }

    /// How long the oldest piece has waited.
    pub(crate) fn lag_ms(&self, now: Instant) -> u64 {
        self.waiting.front().map_or(0, |piece| now.millis_since(piece.queued_at))
    }
}

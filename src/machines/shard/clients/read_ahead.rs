//! Keeps reading from a client whose output buffer is full, and stores the bytes without processing them.
//!
//! There are two reasons. The bytes include the client's pings, which keep its session alive. Also, kazoo does not read
//! while it is blocked in a write, so both sides would deadlock if the server stopped reading.

use std::collections::VecDeque;

use ringkeeper_wire::base::{ConnId, Instant, Now, limits};
use ringkeeper_wire::marks::mark;

use super::Clients;
use super::conn::{Conn, Phase};
use crate::shard::{Effects, Shard, limits::budget};

/// Bytes that follow a connection's `input`. They are stored in pieces, so that serving a request never moves them.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    /// Oldest first.
    pieces: VecDeque<Vec<u8>>,
    /// The total capacity of `pieces`.
    memory: usize,
    /// The connection's last activity before reading ahead began. Cleared whenever the client accepts output.
    pub stuck_since: Option<Instant>,
}

impl ReadAhead {
    #[inline]
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    fn push(&mut self, bytes: &[u8]) {
        let mut piece =
            self.pieces.pop_back_if(|last| last.len() + bytes.len() <= limits::READ_CHUNK_BYTES).unwrap_or_default();
        self.memory -= piece.capacity();
        piece.extend_from_slice(bytes);
        self.memory += piece.capacity();
        self.pieces.push_back(piece);
    }

    fn pop(&mut self) -> Vec<u8> {
        let piece = self.pieces.pop_front().unwrap_or_default();
        self.memory -= piece.capacity();
        debug_assert!(!self.pieces.is_empty() || self.memory == 0, "only pieces count as memory");
        piece
    }
}

impl Clients {
    /// Whether more bytes may be read ahead. A small amount is always allowed, for pings. Beyond that, reading ahead
    /// stops when half of the client memory is used, so it never causes a disconnect.
    ///
    /// `memory()` already includes `buffered_bytes`. Adding it again makes the connection with the largest buffer stop
    /// first.
    #[inline(never)]
    pub(crate) fn may_read_ahead(&self, c: &Conn) -> bool {
        let buffered_bytes = c.extras.read_ahead_bytes();
        let has_capacity = || {
            buffered_bytes < limits::READ_AHEAD_BYTES_MAX
                && self.allowance.is_below_half(self.memory() + buffered_bytes)
        };
        c.phase == Phase::Live
            && c.is_output_full()
            && (buffered_bytes < limits::READ_AHEAD_BYTES_MIN || has_capacity())
            && mark("input is read while replies wait")
    }
}

impl Conn {
    /// When the connection last made progress. Unlike `last_active`, this ignores input that was only stored.
    pub(crate) fn last_progress(&self) -> Instant {
        self.extras.stuck_since().unwrap_or(self.last_active)
    }

    /// Whether the next bytes of this paused connection are read ahead.
    pub(crate) fn reads_ahead(&self) -> bool {
        self.phase == Phase::Live && self.is_output_full() || self.extras.read_ahead_bytes() > 0
    }
}

impl Shard {
    #[cold]
    #[inline(never)]
    pub(crate) fn keep_read_ahead(&mut self, conn: ConnId, bytes: &[u8], last_active: Instant, now: Now) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let read_ahead = &mut c.extras.get_or_create().read_ahead;
        read_ahead.push(bytes);
        read_ahead.stuck_since.get_or_insert(last_active);
        self.liveness.touch(c, now.mono);
        self.clients.conns.recount_memory(conn);
        // Reading ahead can fill half of the memory between two ticks, so publish the usage immediately.
        self.clients.allowance.rebalance(&self.settings, self.clients.memory());
    }

    /// Moves the next piece to the input, if the connection can take requests. Returns whether a piece was moved.
    #[cold]
    #[inline(never)]
    pub(crate) fn refill_input(&mut self, conn: ConnId) -> bool {
        if !self.clients.conns.get(conn).is_some_and(|c| self.clients.may_buffer_input(c)) {
            return false;
        }
        if self.clients.budget.is_visit_over() {
            self.clients.defer(&mut self.counters, conn);
            return false;
        }
        let Some(c) = self.clients.conns.get_mut(conn) else { return false };
        let piece = c.extras.get_or_create().read_ahead.pop();
        match c.extras.wide_xids() {
            Some(wide) => wide.narrow(&piece, &mut c.input),
            None => c.input.extend_from_slice(&piece),
        }
        c.extras.trim();
        self.clients.budget.charge(budget::cost_of_bytes(piece.len()));
        true
    }

    /// Resumes the paused connections that may now read ahead, because memory was freed or events have filled their
    /// output.
    pub(crate) fn resume_reading_ahead(&self, out: &mut Effects) {
        let paused = self.clients.paused.iter().filter_map(|slot| self.clients.conns.by_slot(*slot));
        out.resume.extend(paused.filter(|c| self.clients.may_read_ahead(c)).map(|c| c.id));
    }
}

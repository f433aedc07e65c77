//! Flow control: decides whether the shard reads more requests from a connection, or pauses it until queues and buffers
//! have drained. `budget.rs` separately limits a connection's CPU time.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{ConnId, Instant, limits};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::RequestHeader;

use crate::shard::Effects;
use crate::shard::clients::Clients;
use crate::shard::clients::conn::{Conn, Phase};
use crate::shard::input::keeper_write;
use crate::shard::reports::counters::Counters;

impl Clients {
    /// Whether this request must wait because the shard has too many outstanding requests. At
    /// `request_throttle_max_requests`, every request waits (parity RT-50). At the capacity of the replica's mailbox,
    /// only requests for the replica wait, which include ClickHouse Keeper's writes.
    pub(crate) fn must_stall_for(&self, payload: &[u8]) -> bool {
        if self.outstanding.is_throttled() {
            return true;
        }
        self.outstanding.requests >= limits::MAILBOX_MESSAGES
            && RequestHeader::decode(&mut Reader::new(payload)).is_ok_and(|RequestHeader { op, .. }| {
                OpCode::from_i32(op).is_some_and(OpCode::goes_to_replica) || keeper_write(op).is_some()
            })
    }

    /// Pauses the connection until the shard has fewer outstanding requests.
    pub(crate) fn stall(&mut self, counters: &mut Counters, conn: ConnId, since: Instant) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.is_stalled = true;
        c.queue.start_throttling(since);
        self.stalled.push_back(conn);
        counters.metrics.count(Counter::RequestThrottleWaitCount);
    }

    /// Whether the driver should read from the socket. Pauses a connection that cannot be served now. A paused
    /// connection may still read ahead, so that its pings keep the session alive (`read_ahead.rs`).
    #[inline]
    pub(crate) fn wants_input(&mut self, conn: ConnId) -> bool {
        let wants = self.conns.get(conn).is_some_and(|c| self.may_read(c));
        if !wants && let Some(c) = self.conns.get_mut(conn).filter(|c| c.is_reading && c.phase != Phase::Closing) {
            c.is_reading = false;
            self.paused.insert(conn.slot);
        }
        wants || self.conns.get(conn).is_some_and(|c| self.may_read_ahead(c))
    }

    /// Whether more bytes from the socket could be served now. Bytes that were read ahead must be served first.
    pub(crate) fn may_read(&self, c: &Conn) -> bool {
        self.may_buffer_input(c) && c.extras.read_ahead_bytes() == 0
    }

    /// Whether the input buffer may grow. While the shard has too many outstanding requests, it does not read from
    /// connections that have outstanding requests (parity W-16). It still serves the requests that it has already read,
    /// so that requests that arrived together are answered together.
    pub(crate) fn may_buffer_input(&self, c: &Conn) -> bool {
        self.may_take_request(c) && (c.queue.is_empty() || !self.outstanding.is_full())
    }

    /// Whether the next request may be taken from the bytes that have been read.
    pub(crate) fn may_take_request(&self, c: &Conn) -> bool {
        match c.phase {
            Phase::Accepted => true,
            Phase::Live => {
                c.output.len() < limits::CONN_OUTPUT_PAUSE_BYTES
                    && c.queue.has_capacity(self.budget.queue_cost_max())
                    // The connection waits for the shard, for CPU time, or for the end of a request that takes several
                    // turns.
                    && !(c.is_stalled || c.is_deferred || c.long_request.is_some())
            }
            Phase::Connecting { .. } | Phase::Asking(_) | Phase::Closing => false,
        }
    }

    /// Counts the connection's memory again after its requests were served, and tells the driver if it may be read
    /// again.
    #[inline]
    pub(crate) fn update_reading(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        // Usually the connection is being read, may continue, and has the same memory as before, so there is nothing to
        // do. `is_common_case` excludes the rare states first, which keeps this check free of function calls.
        let is_common_case = c.phase == Phase::Live && c.long_request.is_none() && !c.extras.is_allocated();
        if !(is_common_case && c.is_reading && self.may_buffer_input(c) && !c.needs_recount()) {
            self.recount_and_update_reading(conn, out);
        }
    }

    #[inline(never)]
    fn recount_and_update_reading(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        let (may_read, is_reading) = (self.may_read(c), c.is_reading);
        if c.needs_recount() {
            self.conns.recount_memory(conn);
        }
        if may_read && is_reading {
            return;
        }
        // `wants_input` pauses the connection if necessary. A connection that may only read ahead is resumed in the
        // driver, but stays in `paused`.
        if self.wants_input(conn) && !is_reading {
            out.resume.push(conn);
        }
        if may_read && let Some(c) = self.conns.get_mut(conn) {
            c.is_reading = true;
            self.paused.remove(&conn.slot);
        }
    }
}

//! One connection of the load generator: sends requests, and matches the replies to the requests in flight.
//!
//! A connection belongs to one load thread. It avoids allocations while it runs: the ring of pending requests and the
//! output buffer are sized for the maximum number of requests in flight. All connections of a thread share one input
//! buffer, which therefore stays in the CPU cache.

use std::io::{ErrorKind, Read, Write};

use super::mix::ConnState;
use super::plan::{Plan, RequestInfo};
use super::session::Opened;
use super::tally::Tally;
use super::wire;
use mio::{Interest, Registry, Token};
use ringkeeper_wire::base::SplitMix64;

/// A request in flight.
#[derive(Clone, Copy)]
struct Pending {
    /// When the request was sent, or with `--rate` when it was due. In nanoseconds since the start of the benchmark
    /// run.
    start_ns: u64,
    request: RequestInfo,
}

pub(crate) struct Conn {
    session: Opened,
    token: Token,
    /// The workload's state for this connection, such as the znodes that it has created.
    workload_state: ConnState,
    next_xid: i32,
    /// The xid of the oldest request in flight, which the next reply must have.
    expected_xid: i32,
    /// A ring buffer of the `in_flight` requests. The oldest is at index `head`.
    ring: Box<[Pending]>,
    head: usize,
    in_flight: usize,
    out: Vec<u8>,
    /// How many bytes of `out` the socket has accepted.
    written: usize,
    /// Whether the socket was full, so that epoll has been asked to report when it is writable again.
    wants_writable: bool,
    /// The beginning of a frame whose rest has not come yet.
    partial_frame: Vec<u8>,
    /// The time of the last flush, in nanoseconds since the start of the benchmark run.
    last_flush_ns: u64,
    /// The idle time after which a ping is due: a third of the session timeout, in nanoseconds.
    ping_after_idle_ns: u64,
}

/// The next xid. Skips zero and the negative xids, which are reserved.
#[inline]
fn xid_after(xid: i32) -> i32 {
    if xid == i32::MAX { 1 } else { xid + 1 }
}

impl Conn {
    pub(crate) fn new(session: Opened, id: u32, outstanding: usize, plan: &Plan) -> Conn {
        Conn {
            token: Token(0),
            workload_state: plan.new_conn_state(id),
            next_xid: 1,
            expected_xid: 1,
            ring: vec![Pending { start_ns: 0, request: RequestInfo::READ }; outstanding].into_boxed_slice(),
            head: 0,
            in_flight: 0,
            out: Vec::with_capacity(outstanding * plan.request_bytes_max() + 64),
            written: 0,
            wants_writable: false,
            partial_frame: Vec::with_capacity(4096),
            last_flush_ns: 0,
            ping_after_idle_ns: u64::from(session.timeout_ms) * 1_000_000 / 3,
            session,
        }
    }

    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> Result<(), String> {
        self.token = token;
        self.session.stream.register(registry, token).map_err(|e| e.to_string())
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Puts the next request into the outgoing buffer. `start_ns` is what its latency counts from.
    #[inline]
    pub(crate) fn issue(&mut self, plan: &Plan, rng: &mut SplitMix64, start_ns: u64) {
        debug_assert!(self.in_flight < self.ring.len());
        let request = plan.next(rng, &mut self.workload_state, self.next_xid, &mut self.out);
        let mut at = self.head + self.in_flight;
        if at >= self.ring.len() {
            at -= self.ring.len();
        }
        self.ring[at] = Pending { start_ns, request };
        self.in_flight += 1;
        self.workload_state.step += 1;
        self.next_xid = xid_after(self.next_xid);
    }

    /// Writes as much of the output buffer as the socket accepts.
    pub(crate) fn flush(&mut self, registry: &Registry, now: u64) -> Result<(), String> {
        self.last_flush_ns = now;
        while self.written < self.out.len() {
            match self.session.stream.write(&self.out[self.written..]) {
                Ok(0) => return Err("lost a connection while writing: the socket accepted 0 bytes".into()),
                Ok(count) => self.written += count,
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    if !self.wants_writable {
                        self.wants_writable = true;
                        self.set_interest(registry, Interest::READABLE | Interest::WRITABLE)?;
                    }
                    return Ok(());
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(format!("lost a connection while writing: {e}")),
            }
        }
        self.out.clear();
        self.written = 0;
        if self.wants_writable {
            self.wants_writable = false;
            self.set_interest(registry, Interest::READABLE)?;
        }
        Ok(())
    }

    fn set_interest(&mut self, registry: &Registry, interest: Interest) -> Result<(), String> {
        self.session.stream.reregister(registry, self.token, interest).map_err(|e| e.to_string())
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.written < self.out.len()
    }

    /// Sends a ping if the session would otherwise fall silent for a third of its timeout.
    pub(crate) fn ping_if_idle(&mut self, registry: &Registry, now: u64) -> Result<(), String> {
        if now.saturating_sub(self.last_flush_ns) < self.ping_after_idle_ns || self.has_unwritten() {
            return Ok(());
        }
        wire::header_only(&mut self.out, wire::XID_PING, wire::op::PING);
        self.flush(registry, now)
    }

    /// Reads the available replies, records them in `tally`, and returns their number.
    ///
    /// Set `until_empty` if the server has closed its side. Epoll reports nothing further in that case, so this call
    /// must read to the end of the stream.
    pub(crate) fn receive(
        &mut self,
        inbuf: &mut Vec<u8>,
        until_empty: bool,
        clock: impl Fn() -> u64,
        tally: &mut Tally,
    ) -> Result<usize, String> {
        let mut answered = 0;
        loop {
            let partial_bytes = self.partial_frame.len();
            if partial_bytes + READ_BYTES_MIN > inbuf.len() {
                inbuf.resize(partial_bytes * 2 + READ_BYTES_MIN, 0);
            }
            inbuf[..partial_bytes].copy_from_slice(&self.partial_frame);
            self.partial_frame.clear();
            let (read_bytes, drained) = match self.session.stream.read(&mut inbuf[partial_bytes..]) {
                Ok(0) => return Err("the server closed a connection".into()),
                // A short read has emptied the socket. The poller reports later bytes again.
                Ok(count) => (count, partial_bytes + count < inbuf.len() && !until_empty),
                Err(e) if e.kind() == ErrorKind::WouldBlock => (0, true),
                Err(e) if e.kind() == ErrorKind::Interrupted => (0, false),
                Err(e) => return Err(format!("lost a connection while reading: {e}")),
            };
            let buffered_bytes = partial_bytes + read_bytes;
            let used = self.record_replies(&inbuf[..buffered_bytes], clock(), tally, &mut answered)?;
            self.partial_frame.extend_from_slice(&inbuf[used..buffered_bytes]);
            if drained {
                return Ok(answered);
            }
        }
    }

    /// Checks and records the complete frames in `bytes`. Returns the number of bytes consumed.
    #[inline]
    fn record_replies(
        &mut self,
        bytes: &[u8],
        now: u64,
        tally: &mut Tally,
        answered: &mut usize,
    ) -> Result<usize, String> {
        let mut at = 0;
        while bytes.len() - at >= 4 {
            let length = wire::int_at(bytes, at);
            if length < wire::HEADER_BYTES as i32 || length as usize > wire::FRAME_BYTES_MAX {
                return Err(format!("the server sent a frame with the invalid length {length}"));
            }
            let Some(frame) = bytes.get(at + 4..at + 4 + length as usize) else { break };
            at += 4 + length as usize;
            let xid = wire::int_at(frame, 0);
            if xid != self.expected_xid || self.in_flight == 0 {
                if xid == wire::XID_PING || xid == wire::XID_EVENT {
                    continue;
                }
                return Err(format!("the server replied out of order: got xid {xid}, expected {}", self.expected_xid));
            }
            let pending = self.ring[self.head];
            // The error code follows the xid and zxid. A failed multi has 0 there, and its error in the body.
            let mut err = wire::int_at(frame, wire::REPLY_ERROR_AT);
            if pending.request.multi && err == 0 {
                err = wire::multi_error(&frame[wire::HEADER_BYTES..]).unwrap_or(0);
            }
            if err != 0 {
                tally.error(err);
            }
            self.head = if self.head + 1 == self.ring.len() { 0 } else { self.head + 1 };
            self.in_flight -= 1;
            self.expected_xid = xid_after(self.expected_xid);
            tally.answered(pending.request.kind, pending.start_ns, now);
            *answered += 1;
        }
        tally.flush(now);
        Ok(at)
    }

    /// The session, if no request or reply is under way.
    pub(crate) fn into_idle(self) -> Option<Opened> {
        (self.in_flight == 0 && !self.has_unwritten() && self.partial_frame.is_empty()).then_some(self.session)
    }
}

/// The minimum buffer space for a read. It is large, so that one system call returns many replies.
pub(crate) const READ_BYTES_MIN: usize = 64 << 10;

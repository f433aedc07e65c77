//! The event loop that drives all connections of an `--application` load on one thread.
//!
//! It passes replies and watch events to the application's `Behaviour`. Only the first bytes of a long reply are kept.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use serde_json::Value;

use super::Behaviour;
use super::period::Period;
use crate::session::{self, ANSWER_TIMEOUT, Opened};
use crate::wire::{self, FrameWriter, op};
use crate::{Run, endpoint, interrupt};

const LENGTH_BYTES: usize = 4;

pub(super) struct Reply<'a> {
    pub op: i32,
    pub error: i32,
    /// The first bytes of the reply after its header.
    pub body: &'a [u8],
    pub sent_at: Instant,
}

impl Reply<'_> {
    pub(super) fn must_succeed(&self) -> Result<(), String> {
        let multi_error = (self.op == op::MULTI).then(|| wire::multi_error(self.body)).flatten();
        match if self.error == 0 { multi_error.unwrap_or(0) } else { self.error } {
            0 => Ok(()),
            error => Err(format!("a request of type {} was answered with {}", self.op, wire::error_name(error))),
        }
    }

    /// The number of children in a listing.
    pub(super) fn count(&self) -> Result<usize, String> {
        self.body
            .first_chunk()
            .map(|count| u32::from_be_bytes(*count) as usize)
            .ok_or_else(|| "a listing is truncated".into())
    }
}

struct Client {
    session: Opened,
    /// Encoded requests that the socket has not accepted yet.
    out: Vec<u8>,
    /// The xid of the latest request.
    xid: i32,
    /// Xid, operation and time of each unanswered request.
    in_flight: VecDeque<(i32, i32, Instant)>,
    /// The first bytes of the incoming frame, including its length prefix.
    frame: Vec<u8>,
    /// How many bytes of that frame have arrived, including the discarded bytes.
    frame_bytes_received: usize,
    is_closed: bool,
}

pub(super) struct Clients {
    connections: Vec<Client>,
    /// The indexes of the clients that may have bytes to send.
    needs_flush: Vec<usize>,
    poll: Poll,
    period: Period,
    ping_every: Duration,
    /// When the last reply or event came.
    pub now: Instant,
}

impl Clients {
    /// Opens all sessions. Each will be pinged four times per session timeout, so that waiting clients do not expire.
    pub(super) fn open(args: &Run) -> Result<Clients, String> {
        let poll = Poll::new().map_err(|error| format!("epoll: {error}"))?;
        let opened =
            session::open_many(&endpoint::resolve(args)?, args.connections(), args.session_timeout_ms(), |_| {})?;
        let (ping_every, mut connections) = (Duration::from_millis(u64::from(opened[0].timeout_ms) / 4), Vec::new());
        for connection in opened {
            let mut session = if args.requests.linearizable { session::linearize(connection)? } else { connection };
            let (stream, token) = (&mut session.stream, Token(connections.len()));
            (stream.register(poll.registry(), token))
                .and_then(|()| stream.reregister(poll.registry(), token, Interest::READABLE | Interest::WRITABLE))
                .map_err(|error| format!("epoll: {error}"))?;
            let (out, in_flight, frame) = Default::default();
            connections.push(Client {
                session,
                out,
                xid: 0,
                in_flight,
                frame,
                frame_bytes_received: 0,
                is_closed: false,
            });
        }
        Ok(Clients {
            connections,
            needs_flush: Vec::new(),
            poll,
            period: Period::new(args),
            ping_every,
            now: Instant::now(),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.connections.len()
    }

    /// Begins a request, which the caller fills and finishes.
    pub(super) fn request(&mut self, client: usize, op: i32) -> FrameWriter<'_> {
        let connection = &mut self.connections[client];
        // Add the client to `needs_flush` only if its buffer was empty. Otherwise it is in `needs_flush` already, or
        // epoll will report when its full socket can take more.
        self.needs_flush.extend(connection.out.is_empty().then_some(client));
        connection.xid = connection.xid.checked_add(1).unwrap_or(1);
        connection.in_flight.push_back((connection.xid, op, self.now));
        FrameWriter::request(&mut connection.out, connection.xid, op)
    }

    pub(super) fn read(&mut self, client: usize, op: i32, path: &str, watch: bool) {
        self.request(client, op).buffer(path.as_bytes()).flag(watch).finish();
    }

    pub(super) fn create_ephemeral(&mut self, client: usize, path: &str, is_sequential: bool) {
        // The create modes ephemeral sequential and ephemeral.
        let flags = if is_sequential { 3 } else { 1 };
        self.request(client, op::CREATE).buffer(path.as_bytes()).buffer(b"").open_acl().int(flags).finish();
    }

    pub(super) fn delete(&mut self, client: usize, path: &str) {
        self.request(client, op::DELETE).buffer(path.as_bytes()).int(-1).finish();
    }

    /// Records that one operation of the application has completed.
    pub(super) fn count_operation(&mut self, began: Instant) -> Result<(), String> {
        self.period.on_operation(began, self.now)
    }

    /// Runs the load until the measured period ends, then closes the sessions.
    pub(super) fn run(mut self, behaviour: &mut impl Behaviour) -> Result<Value, String> {
        // A load with a fixed amount of work is measured as a whole, without a warm-up.
        behaviour.total_operations().map(|count| self.period.open_for_operations(count)).transpose()?;
        behaviour.send_first_requests(&mut self);
        self.run_until(behaviour, |clients| clients.period.results.is_some() || interrupt::is_requested())?;
        if self.period.results.is_none() {
            self.period.close_early(self.now)?;
        }
        (0..self.count()).for_each(|client| self.request(client, op::CLOSE_SESSION).finish());
        self.run_until(behaviour, |clients| clients.connections.iter().all(|client| client.is_closed))?;
        self.period.results.filter(|report| !report.is_null()).ok_or_else(|| interrupt::INTERRUPTED.into())
    }

    fn run_until(&mut self, behaviour: &mut impl Behaviour, is_over: fn(&Clients) -> bool) -> Result<(), String> {
        let (mut events, mut buffer, mut pinged_at) = (Events::with_capacity(1024), vec![0; 256 << 10], Instant::now());
        while !is_over(self) {
            if pinged_at.elapsed() >= self.ping_every && self.period.results.is_none() {
                pinged_at = Instant::now();
                self.connections
                    .iter_mut()
                    .for_each(|client| wire::header_only(&mut client.out, wire::XID_PING, op::PING));
                self.needs_flush.extend(0..self.connections.len());
            }
            if self.now.elapsed() > ANSWER_TIMEOUT {
                return Err(format!("no reply or event has come for {} s", ANSWER_TIMEOUT.as_secs()));
            }
            self.flush()?;
            match self.poll.poll(&mut events, Some(Duration::from_millis(100))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(format!("epoll: {error}")),
                _ => {}
            }
            for event in &events {
                self.receive(event.token().0, &mut buffer, behaviour)?;
                self.needs_flush.push(event.token().0);
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), String> {
        for client in self.needs_flush.drain(..) {
            let Client { session, out, .. } = &mut self.connections[client];
            while !out.is_empty() {
                match session.stream.write(out) {
                    Ok(count) => _ = out.drain(..count),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(format!("lost a connection while writing: {error}")),
                }
            }
        }
        Ok(())
    }

    fn receive(&mut self, client: usize, buffer: &mut [u8], behaviour: &mut impl Behaviour) -> Result<(), String> {
        while !self.connections[client].is_closed {
            match self.connections[client].session.stream.read(buffer) {
                Ok(count @ 1..) => self.on_bytes(client, &buffer[..count], behaviour)?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // After the measurement the sessions are being closed, so the end of a connection is no error.
                _ if self.period.results.is_some() => self.connections[client].is_closed = true,
                Ok(_) => return Err("the server closed a connection".into()),
                Err(error) => return Err(format!("lost a connection while reading: {error}")),
            }
        }
        Ok(())
    }

    /// Splits the stream into frames, and keeps at most `B::KEPT_BODY_BYTES` of each body.
    fn on_bytes<B: Behaviour>(&mut self, client: usize, mut bytes: &[u8], behaviour: &mut B) -> Result<(), String> {
        self.period.received_bytes += bytes.len() as u64;
        let (mut frame, mut frame_bytes_received) =
            (std::mem::take(&mut self.connections[client].frame), self.connections[client].frame_bytes_received);
        let (kept_max, now) = (B::KEPT_BODY_BYTES + LENGTH_BYTES + wire::HEADER_BYTES, Instant::now());
        while !bytes.is_empty() {
            let length = frame.first_chunk().map(|length| u32::from_be_bytes(*length) as usize);
            if let Some(length) = length.filter(|it| !(wire::HEADER_BYTES..=wire::FRAME_BYTES_MAX).contains(it)) {
                return Err(format!("the server sent a frame with the invalid length {length}"));
            }
            // Until the length is known, read only the length prefix.
            let end = LENGTH_BYTES + length.unwrap_or(0);
            let piece;
            (piece, bytes) = bytes.split_at(bytes.len().min(end - frame_bytes_received));
            frame.extend_from_slice(&piece[..piece.len().min(kept_max - frame.len())]);
            frame_bytes_received += piece.len();
            if length.is_some() && frame_bytes_received == end {
                self.on_frame(client, &frame[LENGTH_BYTES..], behaviour, now)?;
                frame.clear();
                frame_bytes_received = 0;
            }
        }
        (self.connections[client].frame, self.connections[client].frame_bytes_received) = (frame, frame_bytes_received);
        Ok(())
    }

    /// Passes a reply or event to the application while the load runs.
    fn on_frame(
        &mut self,
        client: usize,
        frame: &[u8],
        behaviour: &mut impl Behaviour,
        now: Instant,
    ) -> Result<(), String> {
        let (xid, is_load_running) = (wire::int_at(frame, 0), self.period.results.is_none());
        // A ping reply must not update `self.now`, or `run_until` would never notice a stalled load.
        if xid == wire::XID_PING {
            return Ok(());
        }
        self.now = now;
        if xid == wire::XID_EVENT {
            is_load_running.then(|| behaviour.on_event(self, client));
            return Ok(());
        }
        let expected = self.connections[client].in_flight.pop_front().filter(|(expected, ..)| *expected == xid);
        let (_, op, sent_at) =
            expected.ok_or_else(|| format!("the server replied out of order: unexpected xid {xid}"))?;
        if op == op::CLOSE_SESSION {
            self.connections[client].is_closed = true;
            self.connections[client].session.ticket.mark_closed();
        }
        let reply =
            Reply { op, error: wire::int_at(frame, wire::REPLY_ERROR_AT), body: &frame[wire::HEADER_BYTES..], sent_at };
        if is_load_running { behaviour.on_reply(self, client, &reply) } else { Ok(()) }
    }
}

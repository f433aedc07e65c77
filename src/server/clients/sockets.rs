//! The sockets of one shard's connections: reads requests, sends replies, and closes connections. A closed connection
//! lingers until its last replies are sent.
//!
//! A connection has no task, timer or buffer of its own here. An idle one takes a row of this table (at most 64 bytes)
//! and the kernel's socket. Bytes are read into one buffer for the whole executor, and passed on at once. Replies are
//! sent from the shard's own buffer, with one `send` for each connection and turn. A client that does not read fills
//! only its own buffer. It is served again when its socket becomes writable.
//!
//! For a TLS client, `tls.rs` stands between the socket and the shard. `sending.rs` chooses what a turn sends.
//! `held.rs` joins the sends of a busy turn with later ones. `lent.rs` sends long replies without a copy. `backlog.rs`
//! tracks replies in the kernel's send buffer.

mod backlog;
mod handshakes;
mod held;
mod lent;
mod sending;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use backlog::Backlog;
pub(crate) use handshakes::HandshakeRules;
use handshakes::Handshakes;
use held::DelayedReplies;
use ringkeeper_machines::shard::{Close, Effects, SecureNews, Shard};
use ringkeeper_sys::socket::unsent_bytes;
use ringkeeper_wire::base::{ConnId, Instant, Now, limits};
use rustix::net::{RecvFlags, recv};
use sending::SendQueues;
use socket2::SockRef;
use tls::{StreamState, TlsState};

use super::accept::{Arrival, ConnectionLimits, Load, NO_DESCRIPTORS, TlsMode};
use crate::clients::keyring::Keyring;
use crate::executor::engine::{Engine, Outgoing, Ready, Received, Sent, send_from};

/// The sockets behind a shard's connections. Runs on every shard core.
pub(crate) struct ClientSockets {
    conns: Vec<Option<Conn>>,
    /// Connections whose socket may have bytes. Each is here at most once (`Conn::in_ready_queue`).
    ready: Vec<ConnId>,
    /// Connections that their clients have just closed. A few of them become `ready` in each turn.
    closed_by_client: VecDeque<ConnId>,
    opened_since_read: usize,
    /// Paused connections that their clients have closed. Each tick looks at them again.
    closed_while_paused: Vec<ConnId>,
    /// Connections with output that no turn has had time to send.
    send_queues: SendQueues,
    /// Connections whose replies wait briefly, to be sent together with later replies.
    delayed: DelayedReplies,
    /// Connections whose sockets may hold many unsent bytes.
    backlogs: VecDeque<ConnId>,
    /// Connections that the shard has closed, and whose sockets are still open; by token.
    closing: VecDeque<(u64, Closing)>,
    /// Closed connections whose client must still read its last replies.
    lingering: BTreeMap<u64, Closing>,
    /// The output of all lingering connections, in bytes.
    lingering_bytes: usize,
    connection_limits: Arc<ConnectionLimits>,
    /// Half-closed sockets that no longer count towards the connection limits.
    exempt_from_limits: BTreeSet<RawFd>,
    /// This shard's figures for the acceptor, which distributes new connections.
    load: Arc<Load>,
    last_tick: Instant,
    /// Empty between two calls of `flush`; kept for its capacity.
    scratch_effects: Effects,
    /// Filled only while `flush` sends; kept for its capacity.
    outgoing: Vec<Outgoing>,
    /// Like `outgoing`, for connections whose reply is sent without a copy (`lent.rs`).
    zero_copy_sends: Vec<ConnId>,
    handshakes: Handshakes,
    /// Connections on the descriptors reserved for probes, each with the deadline for its four-letter word.
    probes: VecDeque<(ConnId, Instant)>,
}

struct Conn {
    stream: TcpStream,
    /// Distinguishes this connection from earlier connections in the same slot.
    generation: u32,
    peer: IpAddr,
    /// `None` for plain clients.
    tls_state: Option<Box<TlsState>>,
    /// Bytes at the front of the shard's output that have been sent already.
    sent: usize,
    backlog: Backlog,
    /// The socket may have bytes, or the end of the stream.
    readable: bool,
    in_ready_queue: bool,
    /// The client has closed its side: the socket is read until the end of the stream.
    ended: bool,
    /// Nothing can be sent any more.
    broken: bool,
    /// The socket had no space for the last send. The poller reports when it has.
    is_socket_full: bool,
    in_send_queue: bool,
    is_delayed: bool,
    /// Its output is in `ClientSockets::outgoing`.
    in_flight: bool,
    stage: Stage,
}

/// Whether a new connection is served yet. During a connection storm, pacing admits only a few at a time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Admitted,
    /// The server is full, and the client has not shown yet that it only asks a four-letter word.
    OnReservedDescriptor,
    /// A plaintext client that connected while pacing was on (`pacing.rs`), and has sent nothing yet.
    Paced,
    /// A paced client that has sent its first bytes and waits to be admitted.
    Waiting,
}

impl Conn {
    /// Gives the shard a client's plain bytes.
    #[inline]
    fn deliver(&mut self, id: ConnId, bytes: &[u8], shard: &mut Shard, now: Now, out: &mut Effects) -> StreamState {
        if self.stage == Stage::OnReservedDescriptor {
            // A four-letter word starts with a letter, and a session request with a length.
            if !bytes[0].is_ascii_alphabetic() {
                shard.on_refused(self.peer, NO_DESCRIPTORS, now);
                return StreamState::Ended;
            }
            self.stage = if bytes.len() < 4 { Stage::OnReservedDescriptor } else { Stage::Admitted };
        }
        shard.on_bytes(id, bytes, now, out);
        StreamState::Open
    }

    /// Removes the sent bytes from `output`, if they are all of it or enough to be worth moving the rest.
    #[inline]
    fn drop_sent(&mut self, output: &mut Vec<u8>) {
        if self.sent >= output.len() {
            output.clear();
            output.shrink_to(COMPACT_BYTES);
            self.sent = 0;
        } else if self.sent >= COMPACT_BYTES && self.sent * 2 >= output.len() {
            output.drain(..self.sent);
            self.sent = 0;
        }
    }
}

/// A connection that the shard has closed, with its last replies. The first `sent` bytes of `output` are sent.
struct Closing {
    stream: TcpStream,
    peer: IpAddr,
    output: Vec<u8>,
    sent: usize,
    /// When the connection is reset if its output is still unsent.
    deadline: Instant,
    /// If true, the deadline also applies to replies in the kernel's send buffer.
    had_session: bool,
}

/// What the turn's budget is charged for closing a socket.
const CLOSE_NANOS: u64 = 40_000;

/// How long a silent connection may hold a reserved descriptor.
const PROBE_TIMEOUT_MS: u64 = 1_000;

/// Replies up to this size are always sent, however much other clients get. It is enough for an ordinary client.
const SMALL_BYTES: usize = 16 * 1024;

/// Sent bytes are removed from the front of an output when they are at least this many, and half of the output.
const COMPACT_BYTES: usize = 64 * 1024;

// Ten thousand idle sessions must stay cheap.
const _: () = assert!(size_of::<Option<Conn>>() <= 64);

impl ClientSockets {
    pub(crate) fn new(
        connection_limits: Arc<ConnectionLimits>,
        load: Arc<Load>,
        keyring: Option<Arc<Keyring>>,
    ) -> io::Result<ClientSockets> {
        Ok(ClientSockets {
            conns: Vec::new(),
            ready: Vec::new(),
            closed_by_client: VecDeque::new(),
            opened_since_read: 0,
            closed_while_paused: Vec::new(),
            send_queues: SendQueues::default(),
            delayed: DelayedReplies::new()?,
            backlogs: VecDeque::new(),
            closing: VecDeque::new(),
            lingering: BTreeMap::new(),
            lingering_bytes: 0,
            connection_limits,
            exempt_from_limits: BTreeSet::new(),
            load,
            last_tick: Instant::default(),
            scratch_effects: Effects::default(),
            outgoing: Vec::new(),
            zero_copy_sends: Vec::new(),
            handshakes: Handshakes::new(keyring),
            probes: VecDeque::new(),
        })
    }

    /// The connections that this shard has been given.
    pub(crate) fn count(&self) -> usize {
        self.load.connections.load(Relaxed)
    }

    /// Takes in a connection that has been admitted and counted.
    pub(crate) fn open(
        &mut self,
        arrival: Arrival,
        engine: &mut Engine,
        shard: &mut Shard,
        now: Now,
        out: &mut Effects,
    ) {
        let Arrival { stream, peer, tls_mode, uses_reserved_descriptor } = arrival;
        let id = shard.on_accept(peer, now);
        self.opened_since_read += 1;
        let slot = id.slot as usize;
        if self.conns.len() <= slot {
            self.conns.resize_with(slot + 1, || None);
        }
        let registered = engine.add_client(&stream, token(id));
        let mut conn = Conn {
            stream,
            generation: id.generation,
            peer: peer.ip(),
            tls_state: TlsState::of(tls_mode),
            sent: 0,
            backlog: Backlog::default(),
            readable: false,
            in_ready_queue: false,
            ended: false,
            broken: false,
            is_socket_full: false,
            in_send_queue: false,
            is_delayed: false,
            in_flight: false,
            stage: match tls_mode {
                _ if uses_reserved_descriptor => Stage::OnReservedDescriptor,
                TlsMode::Plain | TlsMode::Either if self.handshakes.pacing.is_on() => Stage::Paced,
                _ => Stage::Admitted,
            },
        };
        self.probes.extend(uses_reserved_descriptor.then(|| (id, now.mono.plus_ms(PROBE_TIMEOUT_MS))));
        let is_refused =
            tls_mode == TlsMode::Tls && conn.tls_state.as_mut().is_some_and(|it| !self.handshakes.admit(it, shard));
        assert!(self.conns[slot].replace(conn).is_none(), "slot {slot} still has a socket");
        if tls_mode == TlsMode::Tls {
            shard.on_secure(id, SecureNews::Arrived, now, out);
        } else if tls_mode == TlsMode::Plain {
            // Without encryption, long replies can be sent straight from where they are stored.
            shard.allow_lending(id);
        }
        if let Err(error) = registered {
            tracing::warn!(code = "RK4002", %peer, %error, "cannot accept a connection: its socket cannot be polled");
            shard.on_refused(peer.ip(), "its socket cannot be polled", now);
            self.disconnect(id, engine, shard, out);
        } else if is_refused {
            self.disconnect(id, engine, shard, out);
        }
    }

    /// Notes an event of the poller. `read` and `flush` do the work.
    pub(crate) fn on_ready(&mut self, ready: Ready, out: &mut Effects) {
        let id = conn_id(ready.token);
        if let Some(conn) = self.get(id) {
            conn.ended |= ready.ended;
            conn.broken |= ready.broken;
            if ready.writable && conn.is_socket_full {
                conn.is_socket_full = false;
                out.dirty.push(id);
            }
            if ready.readable {
                conn.readable = true;
                match ready.ended {
                    true => self.closed_by_client.push_back(id),
                    false => self.enqueue(id),
                }
            }
            if ready.ended {
                self.release_slots(id);
            }
        } else if ready.writable {
            self.send_lingering(ready.token);
        }
    }

    /// Stops counting a half-closed connection towards the connection and handshake limits. Its last requests may still
    /// take long.
    #[cold]
    fn release_slots(&mut self, id: ConnId) {
        let Some(conn) = get(&mut self.conns, id) else { return };
        if let Some(tls_state) = &mut conn.tls_state {
            tls_state.permit = None;
        }
        if self.exempt_from_limits.len() < self.load.exempt_max
            && self.exempt_from_limits.insert(conn.stream.as_raw_fd())
        {
            self.connection_limits.release(conn.peer);
        }
    }

    /// Reads from every ready connection once. Returns whether there were any.
    ///
    /// It reads one chunk from each, so a client that sends very much delays the others by one chunk only. `take_mail`
    /// gives the shard all committed transactions, after a request was received and before it is served. The client may
    /// have learnt of these transactions from other clients, and must see them.
    ///
    /// A client may close its side while the shard has paused its connection. The close is then normally handled later,
    /// after the remaining requests (`closed_while_paused`). There are two exceptions, in which the connection ends at
    /// once:
    ///
    /// - The socket is broken, so no reply could be sent.
    /// - Its requests wait for a quorum. The shard must not resubmit the writes of a client that has left.
    pub(crate) fn read(
        &mut self,
        shard: &mut Shard,
        engine: &mut Engine,
        now: Now,
        out: &mut Effects,
        mut take_mail: impl FnMut(&mut Shard, &mut Effects) -> bool,
    ) -> bool {
        let opened_since_read = std::mem::take(&mut self.opened_since_read);
        if !self.closed_by_client.is_empty() {
            // Close at least as many connections as were opened, so that sockets cannot pile up.
            for _ in 0..charge_for_closes(self.closed_by_client.len(), shard) + opened_since_read {
                let Some(id) = self.closed_by_client.pop_front() else { break };
                self.enqueue(id);
            }
        }
        if self.ready.is_empty() {
            return false;
        }
        let to_read = std::mem::take(&mut self.ready);
        for &id in &to_read {
            let Some(conn) = get(&mut self.conns, id) else { continue };
            conn.in_ready_queue = false;
            if conn.left_before_handshake() {
                self.disconnect(id, engine, shard, out);
                continue;
            }
            if conn.ended && (conn.in_send_queue || shard.is_deferred(id)) {
                // The client left before its work was done. Many such clients start the pacing of new connections.
                self.handshakes.pacing.on_abandoned_work();
            }
            if conn.ended && !shard.wants_input(id) {
                // The client has closed a paused connection; see above.
                if conn.broken || shard.waits_for_quorum(id, now) {
                    self.disconnect(id, engine, shard, out);
                } else {
                    self.closed_while_paused.push(id);
                }
                continue;
            }
            if !shard.wants_input(id)
                || conn.stage == Stage::Waiting
                || conn.tls_state.as_ref().is_some_and(|tls_state| tls_state.is_waiting())
            {
                continue; // `Effects::resume` or `ClientSockets::run_handshakes` will bring it back; `readable` stays.
            }
            match engine.receive(&conn.stream, token(id)) {
                Received::Bytes { bytes, more } => {
                    // The end of the stream may be there already, and is not reported again.
                    conn.readable = more || conn.ended;
                    take_mail(shard, out);
                    let state = match conn.tls_state {
                        Some(_) => self.on_tls_port_bytes(id, bytes, shard, now, out),
                        None if conn.must_wait(bytes) => self.handshakes.queue_plaintext(id, conn, bytes, now.mono),
                        None => conn.deliver(id, bytes, shard, now, out),
                    };
                    if state == StreamState::Ended {
                        self.disconnect(id, engine, shard, out);
                    }
                    if get(&mut self.conns, id).is_some_and(|conn| conn.readable) {
                        self.enqueue(id);
                    }
                }
                Received::Nothing if conn.tls_state.as_ref().is_some_and(|tls_state| tls_state.has_ended()) => {
                    self.disconnect(id, engine, shard, out);
                }
                Received::Nothing => conn.readable = false,
                Received::End | Received::Failed => self.disconnect(id, engine, shard, out),
            }
        }
        if self.ready.is_empty() {
            self.ready = to_read;
            self.ready.clear();
        }
        true
    }

    /// Whether any connection waits to be read.
    fn has_ready(&self) -> bool {
        !(self.ready.is_empty() && self.closed_by_client.is_empty())
    }

    /// Sends the turn's replies, then gives a time slice to each kind of deferred work. Returns whether the next turn
    /// must follow at once.
    ///
    /// `takes_requests` is false while the server is stopping, or while the replica's mailbox is full.
    pub(crate) fn end_turn(
        &mut self,
        takes_requests: bool,
        shard: &mut Shard,
        engine: &mut Engine,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        // If this process was frozen, sessions may have expired meanwhile. The shard holds their output back.
        shard.withhold_after_pause(now);
        self.flush(shard, engine, now, out);
        if takes_requests {
            self.run_handshakes(shard, engine, now, out);
        }
        let has_events = shard.continue_work(takes_requests, now, out);
        self.flush_postponed(shard, engine, now, out);
        self.finish_closing(shard);
        shard.begin_turn();
        has_events
            || !self.send_queues.is_empty()
            || self.has_closing()
            || takes_requests && (self.has_ready() || self.handshakes.has_any() || shard.has_left())
    }

    /// Carries out a close that the shard has ordered. The last replies are still delivered, unless the shard asked for
    /// a reset, or the client is not reading and its session's delivery deadline has passed.
    fn close(&mut self, close: Close, engine: &mut Engine, shard: &mut Shard, now: Now) {
        let session_deadline = shard.take_delivery_deadline(close.conn, now);
        let Some(conn) = self.remove(close.conn, engine) else { return };
        let (mut output, mut sent) = (std::mem::take(shard.output(close.conn)), conn.sent);
        // `consumed_bytes` counts the bytes that are already sent or encrypted. If `output` is shorter, the shard has
        // discarded it in this turn. The stream cannot be completed then, so the connection is reset.
        let consumed_bytes = sent + conn.tls_state.as_ref().map_or(0, |tls_state| tls_state.encrypted_output_bytes());
        let deadline = session_deadline.unwrap_or(Instant(u64::MAX)).min(now.mono.plus_ms(limits::LINGER_MS));
        let is_too_late = deadline <= now.mono && (conn.is_socket_full || conn.backlog.is_lagging);
        if close.abort || output.len() < consumed_bytes || is_too_late {
            return self.reset(conn.stream, conn.peer);
        }
        if let Some(tls_state) = conn.tls_state {
            (output, sent) = (tls_state.last_records(&output[sent..]), 0);
        }
        let closing = Closing {
            stream: conn.stream,
            peer: conn.peer,
            output,
            sent,
            deadline,
            had_session: session_deadline.is_some(),
        };
        match conn.is_socket_full {
            true => self.linger(token(close.conn), closing),
            false => self.closing.push_back((token(close.conn), closing)),
        }
    }

    /// Sends the last replies of a few connections that the shard has closed, and closes their sockets.
    fn finish_closing(&mut self, shard: &mut Shard) {
        if !self.has_closing() {
            return;
        }
        for _ in 0..charge_for_closes(self.closing.len(), shard) {
            let Some((token, mut conn)) = self.closing.pop_front() else { return };
            match conn.send() {
                true => self.release(conn.stream, conn.peer),
                false => self.linger(token, conn),
            }
        }
    }

    /// Whether there are sockets for [`ClientSockets::finish_closing`].
    fn has_closing(&self) -> bool {
        !self.closing.is_empty()
    }

    /// Keeps a closed connection until its output is sent. Over the memory limit, the largest outputs are dropped.
    fn linger(&mut self, token: u64, mut conn: Closing) {
        reset_on_close(&conn.stream); // In case this process ends first.
        conn.output.shrink_to_fit();
        self.lingering_bytes += conn.output.len();
        self.lingering.insert(token, conn);
        while self.lingering_bytes > limits::LINGERING_BYTES_MAX {
            let largest = self.lingering.iter().max_by_key(|(_, conn)| conn.output.len()).map(|(token, _)| *token);
            let Some(conn) = largest.and_then(|token| self.stop_lingering(token)) else { return };
            self.reset(conn.stream, conn.peer);
        }
    }

    fn send_lingering(&mut self, token: u64) {
        let Some(conn) = self.lingering.get_mut(&token) else { return };
        if conn.send()
            && let Some(conn) = self.stop_lingering(token)
        {
            self.release(conn.stream, conn.peer);
        }
    }

    fn stop_lingering(&mut self, token: u64) -> Option<Closing> {
        let conn = self.lingering.remove(&token)?;
        self.lingering_bytes -= conn.output.len();
        Some(conn)
    }

    /// Checks the clients that wait for a handshake, and closes silent connections on reserved descriptors.
    pub(crate) fn check_new_connections(
        &mut self,
        engine: &mut Engine,
        shard: &mut Shard,
        now: Now,
        out: &mut Effects,
    ) {
        self.handshakes.on_tick(&mut self.conns, shard, now);
        while let Some((id, _)) = self.probes.pop_front_if(|(_, until)| *until <= now.mono) {
            if let Some(conn) = self.get(id).filter(|conn| conn.stage == Stage::OnReservedDescriptor) {
                shard.on_refused(conn.peer, NO_DESCRIPTORS, now);
                reset_on_close(&conn.stream);
                self.disconnect(id, engine, shard, out);
            }
        }
    }

    /// Resets closed connections whose clients have not read their last replies in time.
    pub(crate) fn on_tick(&mut self, now: Now) {
        // Publish to the acceptor up to which time this shard has seen all closes. That is the previous tick and not
        // `now`, because connections that were added in this turn have not been polled yet.
        self.load.polled_until_micros.store(self.last_tick.0, Relaxed);
        self.last_tick = now.mono;
        std::mem::take(&mut self.closed_while_paused).into_iter().for_each(|id| self.enqueue(id));
        // The poller does not report that the kernel has sent the last byte.
        let in_kernel = self.lingering.iter().filter(|(_, conn)| conn.sent == conn.output.len());
        for token in Vec::from_iter(in_kernel.map(|(token, _)| *token)) {
            self.send_lingering(token);
        }
        let is_late = |conn: &Closing| now.mono >= conn.deadline;
        let late: Vec<u64> = self.lingering.iter().filter(|(_, conn)| is_late(conn)).map(|(token, _)| *token).collect();
        for token in late {
            if let Some(conn) = self.stop_lingering(token) {
                self.reset(conn.stream, conn.peer);
            }
        }
    }

    /// Closes every connection because the server stops. Sends as much output as possible.
    ///
    /// Returns false while a client still has to read replies.
    pub(crate) fn close_all(&mut self, engine: &mut Engine, shard: &mut Shard, now: Now) -> bool {
        for slot in 0..self.conns.len() {
            let Some(conn) = &self.conns[slot] else { continue };
            let conn = ConnId { slot: slot as u32, generation: conn.generation };
            self.close(Close { conn, abort: false }, engine, shard, now);
        }
        while self.has_closing() {
            self.finish_closing(shard);
        }
        self.lingering.is_empty()
    }

    /// Closes a connection that has ended or failed, without sending its output, and notifies the shard.
    fn disconnect(&mut self, id: ConnId, engine: &mut Engine, shard: &mut Shard, out: &mut Effects) {
        if let Some(conn) = self.remove(id, engine) {
            self.release(conn.stream, conn.peer);
            shard.on_hangup(id, out);
        }
    }

    /// Takes the connection out of the table. It still counts for the limits, until [`ClientSockets::release`].
    fn remove(&mut self, id: ConnId, engine: &mut Engine) -> Option<Conn> {
        get(&mut self.conns, id)?;
        engine.remove_client(token(id));
        self.conns[id.slot as usize].take()
    }

    fn reset(&mut self, stream: TcpStream, peer: IpAddr) {
        reset_on_close(&stream);
        self.release(stream, peer);
    }

    /// Closes the socket, which also removes it from the poller, and frees its slot under the connection limits.
    /// Freeing the slot earlier would let a client accumulate unlimited closed connections with unsent output.
    fn release(&mut self, stream: TcpStream, peer: IpAddr) {
        if !self.exempt_from_limits.remove(&stream.as_raw_fd()) {
            self.connection_limits.release(peer);
        }
        drop(stream);
        self.load.connections.fetch_sub(1, Relaxed);
    }

    fn get(&mut self, id: ConnId) -> Option<&mut Conn> {
        get(&mut self.conns, id)
    }

    fn enqueue(&mut self, id: ConnId) {
        let Some(conn) = get(&mut self.conns, id) else { return };
        if !std::mem::replace(&mut conn.in_ready_queue, true) {
            self.ready.push(id);
        }
    }
}

/// Charges for as many of the `wanted` closes as fit into a slice of the turn, and returns their number.
fn charge_for_closes(wanted: usize, shard: &mut Shard) -> usize {
    let count = shard.slice_nanos().div_ceil(CLOSE_NANOS).min(wanted as u64);
    shard.charge(count * CLOSE_NANOS);
    count as usize
}

fn get(conns: &mut [Option<Conn>], id: ConnId) -> Option<&mut Conn> {
    conns.get_mut(id.slot as usize)?.as_mut().filter(|conn| conn.generation == id.generation)
}

/// The poller's token for a connection: the slot in the upper half, and the generation in the lower.
fn token(id: ConnId) -> u64 {
    assert!(id.slot != u32::MAX, "the last slot's tokens are the driver's own");
    u64::from(id.slot) << 32 | u64::from(id.generation)
}

fn conn_id(token: u64) -> ConnId {
    ConnId { slot: (token >> 32) as u32, generation: token as u32 }
}

impl Closing {
    /// Sends as much output as the socket has space for. If that was all, ends the stream and returns true.
    ///
    /// If the client had a session, the kernel's buffer must be empty too. After an orderly close the kernel would keep
    /// sending, and could deliver replies after the deadline.
    fn send(&mut self) -> bool {
        if let Sent::Bytes(count) = send_from(&self.stream, &self.output[self.sent..]) {
            self.sent += count;
            let waits_in_kernel = || unsent_bytes(&self.stream) > 0 && self.stream.peer_addr().is_ok();
            if self.sent < self.output.len() || self.had_session && waits_in_kernel() {
                return false;
            }
        }
        // Undo an earlier `reset_on_close`, so that the close is orderly.
        let _ = SockRef::from(&self.stream).set_linger(None);
        let _ = self.stream.shutdown(Shutdown::Write);
        // If the socket still has unread bytes, closing it resets the connection, and the client may lose the last
        // reply. TRUNC drops them without copying.
        let mut discarded = [MaybeUninit::uninit(); limits::READ_CHUNK_BYTES];
        let _ = recv(&self.stream, &mut discarded, RecvFlags::DONTWAIT | RecvFlags::TRUNC);
        true
    }
}

/// Resets the connection when its descriptor is dropped.
pub(crate) fn reset_on_close(stream: &TcpStream) {
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

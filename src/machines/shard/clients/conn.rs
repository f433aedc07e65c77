//! The state of one client connection, and the table of a shard's connections. The socket itself belongs to the driver.
//!
//! [`Conn`] is kept small, because a server has many idle connections. Buffers and queues are allocated only when
//! needed.

use std::net::{IpAddr, SocketAddr};

use ringkeeper_auth::sasl::Progress;
use ringkeeper_state::mail::metrics::Summary;
use ringkeeper_wire::base::{AuthIds, ConnId, Id, Instant, Now, SessionId, WallMs, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::ConnectResponse;
use ringkeeper_wire::codec::wide::WideXids;

use super::liveness::{ConnLease, LastTouch};
use super::queue::{Pending, RequestQueue};
use super::read_ahead::ReadAhead;
use crate::admin::Word;
use crate::shard::limits::oversized::Oversized;
use crate::shard::limits::slices::LongRequest;
use crate::shard::logins::late_login::LateLogin;
use crate::shard::reads::announced::KeeperFlagsRead;
use crate::shard::reads::barrier::{PendingMove, ReadMode};

/// The phase of a connection. `grid.rs` shows what can happen in each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// Neither a handshake nor a four-letter word has come yet.
    Accepted,
    /// The replica has the handshake. Until it answers, nothing more is read (parity H-10).
    /// An old client omits the read-only flag, and expects none in the answer.
    Connecting { omits_read_only: bool },
    /// The connection has a session.
    Live,
    /// The client has sent a four-letter word, and the reply is being prepared or sent.
    Asking(Word),
    /// The connection is closed. Only its output is left.
    Closing,
}

/// The shard's data about a connection's TLS. It takes one byte, because [`Conn`] has no padding left.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tls(u8);

impl Tls {
    const SECURE_PORT: u8 = 1;
    const HANDSHAKE: u8 = 2;
    pub(crate) const ARRIVED_AT_SECURE_PORT: Tls = Tls(Tls::SECURE_PORT | Tls::HANDSHAKE);

    /// The connection came to `secureClientPort`, whose clients are listed separately (parity FL-31).
    pub(crate) fn on_secure_port(self) -> bool {
        self.0 & Tls::SECURE_PORT != 0
    }

    /// The TLS handshake is under way.
    pub(crate) fn in_handshake(self) -> bool {
        self.0 & Tls::HANDSHAKE != 0
    }

    pub(crate) fn set_in_handshake(&mut self, in_handshake: bool) {
        self.0 = self.0 & Tls::SECURE_PORT | if in_handshake { Tls::HANDSHAKE } else { 0 };
    }
}

/// Which replies are in a connection's output.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Replies {
    None,
    /// Only replies that the shard has made by itself.
    Local,
    /// At least one reply that has waited for the replica.
    Replicated,
}

#[derive(Debug)]
pub(crate) struct Conn {
    /// The slot and generation in [`Slots`]. Never changes.
    pub id: ConnId,
    /// Goes from `Accepted` to `Asking`, or to `Connecting` and then `Live`. Any phase can end in `Closing`.
    pub phase: Phase,
    /// The connection is in `Effects::dirty`, and the driver has not taken its output yet.
    pub is_send_scheduled: bool,
    /// The output is held back until the lease is renewed, or until a client with an overdue ping sends a packet
    /// (`liveness.rs`). Implies `is_send_scheduled`, which keeps the connection from being added to `Effects::dirty`.
    pub is_withheld: bool,
    /// The driver has offered the output to the socket, and a part of it is left. Such output cannot be withheld.
    pub is_partly_sent: bool,
    /// The output holds a reply that `sampling.rs` is timing.
    pub has_sample: bool,
    /// The client once resumed sending after a silence of nearly two thirds of its timeout, so its library pings
    /// unusually late. Watch events are normally withheld while a ping is overdue, but not for this client. Never
    /// reset.
    pub pings_late: bool,
    /// The last result of `Clients::may_read`. If false, the driver reads only into the read-ahead buffer, or not at
    /// all.
    pub is_reading: bool,
    /// No further request is taken, because the connection waits for one of these:
    ///
    /// - fewer outstanding requests in the shard (it is in `Clients::stalled`)
    /// - the Kerberos library
    /// - the `sync` before a linearizable read, or the commit of the session's reconnection
    pub is_stalled: bool,
    /// The connection has requests left for a later turn, and is in the deferred queue of `TurnBudget`.
    pub is_deferred: bool,
    /// How many turns the connection must skip, because its last requests cost several times its budget.
    pub turns_to_skip: u16,
    pub peer: SocketAddr,
    /// The granted session in `Live`. In `Connecting`, the requested session, or `NONE` for a new session.
    pub session: SessionId,
    /// The negotiated session timeout. 0 until the session is granted.
    pub timeout_ms: i32,
    /// The client's identities, without duplicates. The first is its address, and none is ever removed.
    pub ids: AuthIds,
    /// The memory of the identities and of TLS, in bytes.
    identity_and_tls_bytes: u32,
    pub tls: Tls,
    /// The state of the SASL exchange.
    pub sasl: Progress,
    /// The result of [`Conn::memory`] when the shard last counted it.
    counted_bytes: u32,
    /// Received bytes that could not be served yet.
    pub input: Vec<u8>,
    /// Encoded replies and events, in the order in which the client must receive them.
    pub output: Vec<u8>,
    /// Whether the driver can send long replies without a copy in `output`; see `lending.rs`.
    pub allows_zero_copy: bool,
    /// The kinds of reply that were added to `output` since it was last sent completely.
    pub replies: Replies,
    /// A request that takes several turns to answer. It precedes all requests in `queue`.
    pub long_request: Option<Box<LongRequest>>,
    /// The unanswered requests in order of arrival. Empty unless the phase is `Live`.
    pub queue: RequestQueue,
    /// When bytes last moved in either direction.
    pub last_active: Instant,
    /// When this connection last touched its session.
    pub last_touch: LastTouch,
    /// Limits how long the connection is served without confirmation from the leader. `None` means no limit.
    pub lease: Option<Box<ConnLease>>,
    pub extras: Extras,
    pub stats: ConnStats,
    /// Belongs to `stats`, but would cause four bytes of padding there.
    pub last_latency_ms: u32,
}

/// State for protocol extensions and rare situations. Boxed, because most connections need none of it.
#[derive(Debug, Default)]
pub(crate) struct Extras(Option<Box<ExtraState>>);

#[derive(Debug, Default)]
pub(crate) struct ExtraState {
    /// Whether reads are linearizable. Never goes back to `Local`.
    pub reads: ReadMode,
    /// Whether the client has read ClickHouse Keeper's feature flags. Never decreases.
    pub flags_read: KeeperFlagsRead,
    /// Set if the client uses 64-bit xids. They are translated, so `input` always has ZooKeeper's 32-bit form.
    pub wide_xids: Option<WideXids>,
    /// A request above `jute.maxbuffer` that is arriving or queued.
    pub oversized: Option<Oversized>,
    /// Set after a reconnect, until the move is committed. No read is served meanwhile.
    pub pending_move: Option<PendingMove>,
    /// Bytes received while the output was full. They come after all of `input`.
    pub read_ahead: ReadAhead,
    pub late_login: LateLogin,
}

impl Extras {
    pub(crate) fn get_or_create(&mut self) -> &mut ExtraState {
        self.0.get_or_insert_default()
    }

    #[inline]
    pub(crate) fn is_allocated(&self) -> bool {
        self.0.is_some()
    }

    /// Frees the box if no field is in use, so that the connection takes the fast paths again.
    pub(crate) fn trim(&mut self) {
        self.0.take_if(|state| {
            let ExtraState { reads, flags_read, wide_xids, oversized, pending_move, read_ahead, late_login } = &**state;
            matches!(
                (reads, flags_read, wide_xids, oversized, pending_move, late_login),
                (ReadMode::Local, KeeperFlagsRead::Never, None, None, None, LateLogin::NotExpected)
            ) && read_ahead.memory() == 0
        });
    }

    pub(crate) fn late_login(&self) -> LateLogin {
        self.0.as_ref().map_or(LateLogin::NotExpected, |state| state.late_login)
    }

    #[inline]
    pub(crate) fn read_ahead_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |state| state.read_ahead.memory())
    }

    #[inline(always)]
    fn memory(&self) -> usize {
        let Some(state) = &self.0 else { return 0 };
        std::hint::cold_path();
        state.read_ahead.memory() + state.oversized.as_ref().map_or(0, |request| request.record.len())
    }

    /// If the client keeps sending while its output is full: the time since which it has not read any output.
    pub(crate) fn stuck_since(&self) -> Option<Instant> {
        self.0.as_ref()?.read_ahead.stuck_since
    }

    /// Called after output was sent. `unsent_bytes` bytes remain in the output buffer.
    #[inline]
    pub(crate) fn on_sent(&mut self, unsent_bytes: usize) {
        if let Some(state) = &mut self.0 {
            std::hint::cold_path();
            state.read_ahead.stuck_since = None;
            state.wide_xids.iter_mut().for_each(|wide_xids| wide_xids.on_sent(unsent_bytes));
        }
    }

    /// Drops the oversized request and the read-ahead buffer.
    pub(crate) fn drop_input(&mut self) {
        if let Some(state) = &mut self.0 {
            (state.oversized, state.read_ahead) = Default::default();
        }
    }

    pub(crate) fn reads(&self) -> ReadMode {
        self.0.as_ref().map_or(ReadMode::Local, |state| state.reads)
    }

    pub(crate) fn flags_read(&self) -> KeeperFlagsRead {
        self.0.as_ref().map_or(KeeperFlagsRead::Never, |state| state.flags_read)
    }

    #[inline]
    pub(crate) fn oversized(&self) -> Option<&Oversized> {
        self.0.as_ref()?.oversized.as_ref()
    }

    pub(crate) fn take_oversized(&mut self) -> Option<Oversized> {
        self.0.as_mut()?.oversized.take()
    }

    #[inline]
    pub(crate) fn wide_xids(&mut self) -> Option<&mut WideXids> {
        self.0.as_mut()?.wide_xids.as_mut()
    }
}

/// The numbers that `cons` shows and `crst` clears.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnStats {
    pub established: WallMs,
    pub received: u64,
    pub sent: u64,
    /// The bytes of requests and replies, without watch events.
    pub bytes: u64,
    pub last_op: Option<OpCode>,
    pub last_cxid: i32,
    pub last_zxid: i64,
    pub last_response_ms: u64,
    pub latency_ms: Summary,
}

impl ConnStats {
    fn new(established: WallMs) -> ConnStats {
        ConnStats {
            established,
            received: 0,
            sent: 0,
            bytes: 0,
            last_op: None,
            last_cxid: -1,
            last_zxid: -1,
            last_response_ms: 0,
            latency_ms: Summary::default(),
        }
    }
}

impl Conn {
    fn new(id: ConnId, peer: SocketAddr, now: Now) -> Conn {
        let ip = Id::new("ip", &java_address(peer.ip()));
        let identity_and_tls_bytes = id_bytes(&ip) as u32;
        Conn {
            id,
            phase: Phase::Accepted,
            is_send_scheduled: false,
            is_withheld: false,
            is_partly_sent: false,
            has_sample: false,
            pings_late: false,
            is_reading: true,
            is_stalled: false,
            is_deferred: false,
            turns_to_skip: 0,
            peer,
            session: SessionId::NONE,
            timeout_ms: 0,
            ids: AuthIds::from([ip]),
            identity_and_tls_bytes,
            tls: Tls::default(),
            sasl: Progress::default(),
            counted_bytes: 0,
            input: Vec::new(),
            output: Vec::new(),
            allows_zero_copy: false,
            replies: Replies::None,
            long_request: None,
            queue: RequestQueue::default(),
            last_active: now.mono,
            last_touch: LastTouch::new(now.mono),
            lease: None,
            extras: Extras::default(),
            stats: ConnStats::new(now.wall),
            last_latency_ms: 0,
        }
    }

    /// Resets all statistics except the connection time, for `crst` (ZK: ServerCnxn.resetStats).
    pub(crate) fn reset_stats(&mut self) {
        (self.stats, self.last_latency_ms) = (ConnStats::new(self.stats.established), 0);
    }

    /// Answers the handshake.
    pub(crate) fn write_connect_response(&mut self, response: &ConnectResponse) {
        response.encode(&mut self.output);
        if let Some(wide_xids) = self.extras.wide_xids() {
            wide_xids.on_welcome(&mut self.output);
        }
    }

    /// The output, after restoring 64-bit xids if the client uses them.
    #[cold]
    #[inline(never)]
    pub(crate) fn widened_output(&mut self) -> &mut Vec<u8> {
        if let Some(wide_xids) = self.extras.wide_xids() {
            wide_xids.widen(&mut self.output);
        }
        &mut self.output
    }

    /// Adds an identity unless it is there already (parity A-48).
    pub(crate) fn add_id(&mut self, id: Id) {
        if !self.ids.contains(&id) {
            self.identity_and_tls_bytes = self.identity_and_tls_bytes.saturating_add(id_bytes(&id) as u32);
            self.ids = self.ids.iter().cloned().chain([id]).collect();
        }
    }

    /// Changes the counted memory of its TLS by `change` bytes.
    pub(crate) fn add_tls_bytes(&mut self, change: isize) {
        self.identity_and_tls_bytes = self.identity_and_tls_bytes.saturating_add_signed(change as i32);
    }

    /// The memory of its buffers, identities and TLS, in bytes. Its watches and its waiting requests are counted
    /// elsewhere.
    #[inline(always)]
    pub(crate) fn memory(&self) -> usize {
        let long_request = self.long_request.as_ref().map_or(0, |long_request| long_request.memory());
        let input = self.input.capacity() + self.extras.memory();
        input + self.output.capacity() + self.identity_and_tls_bytes as usize + long_request
    }

    /// This connection's share of a reply body that several connections are sending; see `shared_bodies.rs`.
    pub(crate) fn shared_memory(&self) -> usize {
        match self.long_request.as_deref() {
            Some(LongRequest::Reply(reply)) => reply.rest.shared.as_ref().map_or(0, |body| body.share()),
            _ => 0,
        }
    }

    /// Whether its memory has changed since it was last counted.
    #[inline(always)]
    pub(crate) fn needs_recount(&self) -> bool {
        self.memory() as u32 != self.counted_bytes
    }

    /// Returns the counted memory before and after.
    #[inline]
    fn recount_memory(&mut self) -> (usize, usize) {
        let new_bytes = u32::try_from(self.memory()).unwrap_or(u32::MAX);
        (std::mem::replace(&mut self.counted_bytes, new_bytes) as usize, new_bytes as usize)
    }

    /// Whether the shard can do nothing for this connection now: its queue is empty, or the replica has the first
    /// request.
    #[inline]
    pub(crate) fn has_nothing_to_serve(&self) -> bool {
        self.long_request.is_none() && matches!(self.queue.front(), None | Some(Pending::Submitted(_)))
    }

    /// Whether the connection has a session and no request in progress, so that no reply is due.
    pub(crate) fn is_idle(&self) -> bool {
        self.phase == Phase::Live && self.queue.is_empty() && self.long_request.is_none() && !self.is_stalled
    }

    /// Whether a zero-copy reply waits for the driver to send it.
    #[inline(always)]
    pub(crate) fn has_zero_copy_reply(&self) -> bool {
        self.long_request.as_ref().is_some_and(|long_request| self.allows_zero_copy && long_request.is_reply())
    }

    /// Whether there are bytes to send, in the output buffer or in a zero-copy reply.
    #[inline(always)]
    pub(crate) fn has_unsent(&self) -> bool {
        !self.output.is_empty() || self.has_zero_copy_reply()
    }

    /// Whether the client must read before more of its requests are served.
    #[inline(always)]
    pub(crate) fn is_output_full(&self) -> bool {
        self.output.len() >= limits::CONN_OUTPUT_PAUSE_BYTES || self.has_zero_copy_reply()
    }

    /// The buffer for a frame that must follow the unfinished reply, if there is such a reply. Otherwise `output`.
    #[inline(always)]
    pub(crate) fn output_behind_reply(&mut self) -> &mut Vec<u8> {
        self.long_request.as_mut().and_then(|long_request| long_request.events()).unwrap_or(&mut self.output)
    }

    /// Frees the empty buffers that are kept for the next request. The caller must then recount the memory.
    pub(crate) fn trim(&mut self) {
        self.queue.trim();
        if self.output.is_empty() {
            self.output = Vec::new();
        }
    }
}

fn id_bytes(id: &Id) -> usize {
    size_of::<Id>() + id.scheme.len() + id.id.len()
}

/// An address as Java prints it, because identities of the scheme ip have this form: IPv4 with dots (also if mapped to
/// IPv6), IPv6 in eight groups with all zeros (parity H-18).
pub fn java_address(ip: IpAddr) -> String {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => ip.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

/// The connections of one shard. A slot is used again, under a new generation.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    slots: Vec<Slot>,
    /// The indexes of all empty slots, each listed once.
    free: Vec<u32>,
    /// The number of occupied slots. Always `slots.len() - free.len()`.
    conn_count: usize,
    /// The sum of all connections' `counted_bytes`.
    memory: usize,
}

#[derive(Debug)]
struct Slot {
    /// Incremented for each new connection, so that the id of an earlier connection no longer matches.
    generation: u32,
    conn: Option<Box<Conn>>,
}

impl Slots {
    pub(crate) fn open(&mut self, peer: SocketAddr, now: Now) -> ConnId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, conn: None });
            (self.slots.len() - 1) as u32
        });
        let entry = &mut self.slots[slot as usize];
        entry.generation = entry.generation.wrapping_add(1);
        let id = ConnId { slot, generation: entry.generation };
        entry.conn = Some(Box::new(Conn::new(id, peer, now)));
        self.conn_count += 1;
        debug_assert_eq!(self.conn_count + self.free.len(), self.slots.len(), "each slot is occupied or free");
        id
    }

    /// The connection; `None` if it is gone, even if another one has its slot now.
    #[inline]
    pub(crate) fn get(&self, id: ConnId) -> Option<&Conn> {
        let slot = self.slots.get(id.slot as usize)?;
        if slot.generation == id.generation { slot.conn.as_deref() } else { None }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        let slot = self.slots.get_mut(id.slot as usize)?;
        if slot.generation == id.generation { slot.conn.as_deref_mut() } else { None }
    }

    /// The connection in a slot, without a check of the generation. The slot number must come from a table that drops
    /// closed connections.
    pub(crate) fn by_slot_mut(&mut self, slot: u32) -> Option<&mut Conn> {
        self.slots.get_mut(slot as usize)?.conn.as_deref_mut()
    }

    /// As [`Slots::by_slot_mut`], but immutable.
    pub(crate) fn by_slot(&self, slot: u32) -> Option<&Conn> {
        self.slots.get(slot as usize)?.conn.as_deref()
    }

    pub(crate) fn free(&mut self, id: ConnId) {
        let slot = &mut self.slots[id.slot as usize];
        if slot.generation == id.generation
            && let Some(c) = slot.conn.take()
        {
            self.memory -= c.counted_bytes as usize;
            self.free.push(id.slot);
            self.conn_count -= 1;
            debug_assert!(self.conn_count > 0 || self.memory == 0, "only connections count as memory");
        }
    }

    /// Counts a connection's memory again.
    pub(crate) fn recount_memory(&mut self, id: ConnId) {
        let Some(c) = self.get_mut(id) else { return };
        let (old_bytes, new_bytes) = c.recount_memory();
        self.memory = self.memory - old_bytes + new_bytes;
    }

    /// The memory of all connections, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    /// Trims every connection.
    pub(crate) fn trim(&mut self) {
        for c in self.slots.iter_mut().filter_map(|slot| slot.conn.as_deref_mut()) {
            c.trim();
            let (old_bytes, new_bytes) = c.recount_memory();
            self.memory = self.memory - old_bytes + new_bytes;
        }
    }

    /// How many connections there are, including those that are closing.
    pub(crate) fn conn_count(&self) -> usize {
        self.conn_count
    }

    /// The number of slots, used and free.
    pub(crate) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Conn> {
        self.slots.iter().filter_map(|slot| slot.conn.as_deref())
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Conn> {
        self.slots.iter_mut().filter_map(|slot| slot.conn.as_deref_mut())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_is_small() {
        // The ip identity takes about 100 bytes more, including allocator overhead.
        let bytes = size_of::<Conn>() + size_of::<Slot>();
        assert!(bytes <= 300, "{bytes}");
    }

    #[test]
    fn a_reused_slot_has_a_new_generation() {
        let peer: SocketAddr = "127.0.0.1:1".parse().unwrap();
        let mut slots = Slots::default();
        let first = slots.open(peer, Now::default());
        slots.free(first);
        slots.free(first);
        let second = slots.open(peer, Now::default());
        assert_eq!(first.slot, second.slot);
        assert!(slots.get(first).is_none() && slots.get(second).is_some());
        assert_eq!(slots.conn_count(), 1);
    }

    #[test]
    fn addresses_are_printed_as_java_does() {
        assert_eq!(java_address("::1".parse().unwrap()), "0:0:0:0:0:0:0:1");
        assert_eq!(java_address("2001:db8::ff".parse().unwrap()), "2001:db8:0:0:0:0:0:ff");
        assert_eq!(java_address("::ffff:1.2.3.4".parse().unwrap()), "1.2.3.4");
    }
}

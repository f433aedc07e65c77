//! The shard, the first of the two state machines: connections, the order of each session's requests, local reads,
//! watch events. Lives on: every shard core.
//!
//! ```text
//!   bytes -> input.rs  (words, handshake, frames)  -> serve.rs (reads, watches: answered here)
//!                                                  -> Submit   (writes, sync: to the replica)
//!   mail  -> commit.rs (absorb, fire watches, answer, then the requests that waited behind the answer)
//! ```
//!
//! A connection's requests are answered in their order. A read behind a write waits in the connection's line, still
//! encoded. It is served when the answer to the write has been written. A write behind a write is submitted at once,
//! because the mailbox to the replica keeps the order.
//!
//! Does not know: sockets, other shards, or whether the replica is on another core.

mod admission;
mod allowance;
mod budget;
mod commit;
mod conn;
mod console;
mod effects;
mod guest;
mod input;
mod liveness;
mod outstanding;
mod queue;
mod report;
mod sasl;
mod serve;
mod settings;
mod slices;
mod slow;
mod throttle;
mod tls;
mod watch_list;
mod watches;
mod word_replies;
mod words;

#[cfg(test)]
mod grid;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

pub use admission::{Admission, Refusal};
use allowance::Share;
pub use allowance::{Allowance, Pool};
use budget::Effort;
use bytes::BytesMut;
pub use conn::java_address;
use conn::{Conn, Heard, Phase, Replies, Slots};
pub use console::{ChangeInfo, ClientInfo, Samples, WatchInfo};
pub use effects::{Close, Effects};
use outstanding::Load;
use queue::Waiting;
use ringkeeper_state::mail::metrics::{Counter, Metrics, Summary};
use ringkeeper_state::mail::{Service, Sizes, ToReplica, ToShard};
use ringkeeper_state::tree::Tree;
use ringkeeper_state::watch::{WatchTable, Watcher};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, SplitMix64, Throttle, Xid, Zxid, limits};
pub use sasl::{Judge, Login};
pub use settings::Settings;
pub use throttle::{ConnectionThrottle, TokenBucket};
pub use tls::SecureNews;
pub use watch_list::WatchList;
use words::Inquiries;

use crate::admin::Word;

/// The state of one core that serves clients: its connections, their watches, and a read-only copy of the tree.
///
/// The driver calls [`Shard::on_hangup`] once for each closed socket, also if the shard has closed it. Until then, or
/// until the output of a closed connection is empty, its slot is not used again.
pub struct Shard {
    settings: Settings,
    conns: Slots,
    watches: WatchTable,
    tree: Tree,
    /// The last committed zxid that this shard has applied. Every reply header contains it (parity X-04).
    applied: Zxid,
    /// The clients that are accepted. A standalone server accepts all from the start, a member of an ensemble none
    /// until its replica says so.
    service: Service,
    /// The audit log cannot take more, and nothing may happen that is not in it.
    refuses_writes: bool,
    load: Load,
    /// This shard's share of the limits for clients.
    allowance: Share,
    inquiries: Inquiries,
    /// The requests whose tokens the Kerberos library judges.
    judged: BTreeMap<ConnId, Xid>,
    /// Connections whose line is ready to be served but whose output is too full, or whose reply `slow.rs` follows.
    blocked: BTreeSet<ConnId>,
    effort: Effort,
    bucket: TokenBucket,
    /// Connections that a limit of the whole shard holds back, in the order in which they came.
    stalled: VecDeque<ConnId>,
    /// The slots of all connections that are not read at the moment.
    paused: BTreeSet<u32>,
    heard: Heard,
    /// The slot at which the next part of the idle check starts.
    sweep_at: u32,
    /// Memory for the bodies of submitted requests.
    arena: BytesMut,
    hit: Vec<Watcher>,
    event: Vec<u8>,
    stats: ShardStats,
    metrics: Metrics,
    /// Limits the log lines about connections that are closed because of a fault.
    faults: Throttle,
    /// The empty output that [`Shard::output`] returns if the connection is gone.
    nobody: Vec<u8>,
}

/// The counters that `srst` clears beside the metrics.
#[derive(Debug, Default)]
struct ShardStats {
    latency_ms: Summary,
    received: u64,
    sent: u64,
    response_sizes: Sizes,
    /// How many certificates were refused and TLS handshakes failed.
    auth_failed: u64,
    stragglers: slow::Stragglers,
    /// Samples for the console.
    changes: Vec<ChangeInfo>,
}

impl Shard {
    /// A shard that serves `tree`, the state at `applied`. The tree has its own index, but shares the znodes' content.
    pub fn new(settings: Settings, tree: Tree, applied: Zxid, now: Instant) -> Shard {
        let bucket = TokenBucket::new(settings.connection_throttle, settings.shard_count, now);
        Shard {
            load: Load::new(&settings),
            allowance: Share::new(&settings),
            inquiries: Inquiries::default(),
            judged: BTreeMap::new(),
            blocked: BTreeSet::new(),
            effort: Effort::new(settings.visit_nanos, settings.turn_nanos),
            conns: Slots::default(),
            watches: WatchTable::new(tree.rules().secret),
            tree,
            applied,
            service: if settings.serves_from_start { Service::Everybody } else { Service::Nobody },
            refuses_writes: false,
            settings,
            bucket,
            stalled: VecDeque::new(),
            paused: BTreeSet::new(),
            heard: Heard::default(),
            sweep_at: 0,
            arena: BytesMut::new(),
            hit: Vec::new(),
            event: Vec::new(),
            stats: ShardStats::default(),
            metrics: Metrics::default(),
            faults: Throttle::default(),
            nobody: Vec::new(),
        }
    }

    /// A client has connected. The limits for its address and for all connections have been checked
    /// (`shard::Admission`).
    pub fn on_accept(&mut self, peer: SocketAddr, now: Now, _out: &mut Effects) -> ConnId {
        self.conns.open(peer, now)
    }

    /// Bytes have arrived, in pieces of any size. Those that cannot be served yet are kept; see [`Shard::wants_input`].
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn).filter(|c| c.phase != Phase::Closing) else { return };
        c.active = now.mono;
        self.metrics.count_by(Counter::BytesReceivedCount, bytes.len() as u64);
        self.effort.begin_visit();
        if c.input.is_empty() {
            self.prefetch(bytes);
            let used = self.consume(conn, bytes, now, out);
            if used < bytes.len()
                && let Some(c) = self.conns.get_mut(conn).filter(|c| c.phase != Phase::Closing)
            {
                c.input.extend_from_slice(&bytes[used..]);
            }
            self.update_reading(conn, out);
        } else {
            c.input.extend_from_slice(bytes);
            self.resume_input(conn, now, out);
        }
        self.end_visit(conn);
        self.relieve(now, out);
    }

    /// The client has closed the connection, the socket has failed, or the close of this shard is done. The session
    /// goes on.
    pub fn on_hangup(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        if c.phase != Phase::Closing {
            self.metrics.count(Counter::ConnectionDropCount);
            self.forget(conn, out);
        }
        self.conns.free(conn);
    }

    pub fn on_mail(&mut self, mail: ToShard, now: Now, out: &mut Effects) {
        match mail {
            ToShard::Batch(entries) => self.on_batch(&entries, now, out),
            ToShard::Serve(service) => self.on_serve(service, out),
            ToShard::Lease(lease) => self.on_lease(lease),
            ToShard::Opened { conn, timeout_ms } => self.on_opened(conn, timeout_ms),
            ToShard::Reset(past) => (self.tree, self.applied) = (past.tree, past.zxid),
            ToShard::Survey { ticket, kind } => self.on_survey(ticket, kind, out),
            ToShard::Report { conn, kind, report } => self.on_report(conn, kind, report, now, out),
        }
    }

    /// From now on the shard accepts the clients of `service`. It closes the connections of all present ones: their
    /// next answers must come from a server that has a leader, or tells them that it is read-only (ZK: a server that
    /// loses its leader is shut down, though not its process). Four-letter words are always answered.
    fn on_serve(&mut self, service: Service, out: &mut Effects) {
        (self.service, self.heard.lease) = (service, None);
        let clients: Vec<ConnId> = self
            .conns
            .iter()
            .filter(|c| matches!(c.phase, Phase::Connecting { .. } | Phase::Live))
            .map(|c| c.id)
            .collect();
        for conn in clients {
            self.close(conn, false, out);
        }
    }

    /// New limits count from now on. The shard keeps its number, its sessions' passwords and its way of logging clients in.
    pub fn retune(&mut self, settings: Settings, now: Instant) {
        if settings.connection_throttle != self.settings.connection_throttle {
            self.bucket = TokenBucket::new(settings.connection_throttle, settings.shard_count, now);
        }
        self.load.retune(&settings);
        self.allowance.retune(&settings, self.client_memory());
        let (login, passwords) = (self.settings.login.take(), self.settings.passwords.clone());
        self.settings = Settings { shard: self.settings.shard, login, passwords, ..settings };
    }

    /// Closes each connection of a session with a chance of `percentage`, and returns how many. The sessions go on.
    pub fn shed(&mut self, percentage: u64, now: Now, out: &mut Effects) -> usize {
        let mut rng = SplitMix64(now.mono.0);
        let drawn = self.conns.iter().filter(|c| c.phase == Phase::Live && rng.below(100) < percentage);
        let drawn: Vec<ConnId> = drawn.map(|c| c.id).collect();
        drawn.iter().for_each(|conn| self.close(*conn, false, out));
        drawn.len()
    }

    /// Whether clients' writes are refused from now on, because the audit log cannot be written.
    pub fn refuse_writes(&mut self, refuses: bool) {
        self.refuses_writes = refuses;
    }

    /// Time passes; called every [`Shard::TICK_MS`] or so, after every readable socket was read.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.tick_lease(now, out);
        self.hear_for_the_paused(now.mono);
        let sessions = self.heard.take();
        out.mail.push(ToReplica::Heard { shard: self.settings.shard, sessions, through: now.mono });
        self.sweep(now, out);
        self.inquire_for_all(now, out);
        self.tick_answers(now, out);
        self.allowance.borrow(&self.settings, self.client_memory());
        self.report_slow(now.mono, out);
        self.release_stalled(now, out);
    }

    /// The bytes to be sent to `conn`. The driver removes them from the front.
    pub fn output(&mut self, conn: ConnId) -> &mut Vec<u8> {
        match self.conns.get_mut(conn) {
            Some(c) => {
                c.is_dirty = false;
                &mut c.output
            }
            None => {
                self.nobody.clear();
                &mut self.nobody
            }
        }
    }

    /// Whether this shard has made all replies in the connection's output by itself, and the replica has the next request.
    pub fn is_half_answered(&self, conn: ConnId) -> bool {
        let Some(c) = self.conns.get(conn) else { return false };
        c.replies == Replies::OfTheShard && matches!(c.line.front(), Some(Waiting::Submitted { .. }))
    }

    /// The driver has sent some output. If the connection was paused because of it, it may be read again
    /// (`Effects::resume`).
    pub fn on_flushed(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.active = now.mono;
        if !c.output.is_empty() {
            mark_dirty(c, out);
        } else if c.phase == Phase::Closing {
            return self.conns.free(conn);
        } else if matches!(c.phase, Phase::Asking(_)) {
            return self.give_next_piece(conn, now, out);
        } else {
            c.replies = Replies::None;
        }
        let (is_paused, has_another_weight) = (!c.is_read, c.has_another_weight());
        if has_another_weight {
            self.conns.weigh(conn);
        }
        let is_blocked = !self.blocked.is_empty() && self.blocked.remove(&conn);
        if !(is_blocked || is_paused) {
            return;
        }
        self.effort.begin_visit();
        if is_blocked {
            self.look_at_unsent(conn, now.mono);
            self.serve_line(conn, now, out);
        }
        if self.conns.get(conn).is_some_and(|c| !c.is_read) {
            self.resume_input(conn, now, out);
        }
        self.end_visit(conn);
    }

    /// Whether the driver should read from `conn` now. After a `false`, `Effects::resume` says when it may.
    ///
    /// The shard remembers a `false`. Its cause may be the load of other connections, so the shard must check this one
    /// again later.
    pub fn wants_input(&mut self, conn: ConnId) -> bool {
        let wants = self.conns.get(conn).is_some_and(|c| self.may_read(c));
        if !wants && let Some(c) = self.conns.get_mut(conn).filter(|c| c.is_read && c.phase != Phase::Closing) {
            c.is_read = false;
            self.paused.insert(conn.slot);
        }
        wants
    }

    /// How often the driver should call [`Shard::on_tick`], in milliseconds.
    pub const TICK_MS: u64 = 50;

    /// Tries to serve the kept bytes, and tells the driver if it may read more.
    fn resume_input(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        if !c.input.is_empty() {
            let mut input = std::mem::take(&mut c.input);
            let used = self.consume(conn, &input, now, out);
            if let Some(c) = self.conns.get_mut(conn)
                && c.phase != Phase::Closing
                && used < input.len()
            {
                input.drain(..used);
                c.input = input;
            }
        }
        self.update_reading(conn, out);
    }

    /// Whether the driver may read more from the socket. If the whole shard has too many waiting requests, connections
    /// that have some of them are not read (parity W-16). Requests that have been read already are still served.
    /// Otherwise the replies to requests that came together would leave in several pieces.
    fn may_read(&self, c: &Conn) -> bool {
        self.may_take(c) && (c.line.is_empty() || !self.load.is_full())
    }

    /// Whether the next request may be taken from the bytes that have been read.
    fn may_take(&self, c: &Conn) -> bool {
        match c.phase {
            Phase::Greeting => true,
            Phase::Live => {
                c.output.len() < limits::CONN_OUTPUT_PAUSE_BYTES
                    && c.line.len() < limits::CONN_PENDING_MAX
                    && c.line.bytes() < limits::CONN_PENDING_BYTES_MAX
                    && c.line.price() < self.effort.line_max()
                    && !(c.is_stalled || c.is_left || c.sliced.is_some())
            }
            Phase::Connecting { .. } | Phase::Asking(_) | Phase::Closing => false,
        }
    }

    /// Counts the connection's memory again after its requests were served, and tells the driver if it may be read
    /// again.
    fn update_reading(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        let (may_read, is_read) = (self.may_read(c), c.is_read);
        if c.has_another_weight() {
            self.conns.weigh(conn);
        }
        if may_read == is_read {
            return;
        }
        if self.wants_input(conn)
            && let Some(c) = self.conns.get_mut(conn)
        {
            c.is_read = true;
            self.paused.remove(&conn.slot);
            out.resume.push(conn);
        }
    }

    /// The shard cannot hear the clients of paused connections, so their sessions count as heard. The exception is a
    /// client that does not read its replies: it counts as heard only when some of its output was sent.
    fn hear_for_the_paused(&mut self, now: Instant) {
        for slot in self.paused.clone() {
            let Some(c) = self.conns.in_slot(slot) else { continue };
            let is_stuck = c.output.len() >= limits::CONN_OUTPUT_PAUSE_BYTES;
            if c.phase != Phase::Live || (is_stuck && c.active.plus_ms(Self::TICK_MS) < now) {
                continue;
            }
            if !is_stuck {
                c.active = now;
            }
            self.heard.note(c, now);
        }
    }

    /// Takes back the buffers of idle connections, and closes those that are silent for too long (parity W-10, W-11). Each tick
    /// checks a part of the slots, so each slot is checked about once a second.
    fn sweep(&mut self, now: Now, out: &mut Effects) {
        const TICKS_A_ROUND: usize = 20;
        const IDLE_MS: u64 = 500;
        let end = self.conns.end() as u32;
        let count = (self.conns.end() / TICKS_A_ROUND + 1) as u32;
        for _ in 0..count.min(end) {
            if self.sweep_at >= end {
                self.sweep_at = 0;
            }
            let slot = self.sweep_at;
            self.sweep_at += 1;
            let granularity = self.settings.sessionless_timeout_ms;
            let Some(c) = self.conns.in_slot(slot) else { continue };
            let conn = c.id;
            match c.phase {
                Phase::Closing if c.output.is_empty() => self.conns.free(conn),
                _ if now.mono.millis() < expires_ms(c, granularity) => {
                    if now.mono.millis_since(c.active) >= IDLE_MS {
                        c.trim();
                        self.conns.weigh(conn);
                    }
                }
                // The client does not read its last replies.
                Phase::Closing => {
                    out.close.push(Close { conn, abort: true });
                    self.conns.free(conn);
                }
                Phase::Live => self.fault(conn, "no byte was sent or received for its timeout", false, now, out),
                Phase::Greeting | Phase::Connecting { .. } | Phase::Asking(_) => {
                    self.metrics.count(Counter::SessionlessConnectionsExpired);
                    self.fault(conn, "it has not opened a session in time", false, now, out);
                }
            }
        }
    }

    /// Closes a connection because the client broke a rule, or a limit was reached. The log tells the reason. With
    /// `abort`, or if its output is long, the output is not sent.
    fn fault(&mut self, conn: ConnId, reason: &str, abort: bool, now: Now, out: &mut Effects) {
        if let Some(c) = self.conns.get(conn)
            && c.phase != Phase::Closing
            && let Some(left_out) = self.faults.allow(now.mono)
        {
            tracing::warn!(code = "RK4003", peer = %c.peer, session = %c.session, reason, left_out, "closing a client's connection");
        }
        let owes_much = self.conns.get(conn).is_some_and(|c| c.output.len() > limits::LAST_OUTPUT_BYTES_MAX);
        self.close(conn, abort || owes_much, out);
    }

    /// Closes a connection: with `abort` at once, otherwise when its output has been sent.
    fn close(&mut self, conn: ConnId, abort: bool, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        if c.phase == Phase::Closing {
            return;
        }
        self.forget(conn, out);
        out.close.push(Close { conn, abort });
        if abort || self.conns.get(conn).is_some_and(|c| c.output.is_empty()) {
            self.conns.free(conn);
        }
    }

    /// Drops everything of a connection except its output, and tells the replica that the connection is gone.
    fn forget(&mut self, conn: ConnId, out: &mut Effects) {
        self.forget_login(conn, out);
        let Some(c) = self.conns.get_mut(conn) else { return };
        if matches!(c.phase, Phase::Connecting { .. } | Phase::Live | Phase::Asking(_)) {
            let origin = Origin { shard: self.settings.shard, conn };
            out.mail.push(ToReplica::Gone { origin, session: c.session });
        }
        c.phase = Phase::Closing;
        c.input = Vec::new();
        c.sliced = None;
        while let Some(waiting) = self.conns.get_mut(conn).and_then(|c| c.line.pop()) {
            self.load.give_back(waiting.bytes());
        }
        self.watches.forget(conn.slot);
        self.paused.remove(&conn.slot);
        self.blocked.remove(&conn);
        self.inquiries.answers.forget(conn);
    }

    fn origin(&self, conn: ConnId) -> Origin {
        Origin { shard: self.settings.shard, conn }
    }
}

fn mark_dirty(c: &mut Conn, out: &mut Effects) {
    if !c.is_dirty {
        c.is_dirty = true;
        out.dirty.push(c.id);
    }
}

/// When a silent connection is closed, in milliseconds of the monotonic clock. As in ZK's ExpiryQueue, it is rounded up
/// to a multiple of the granularity (parity W-10, W-11).
fn expires_ms(c: &Conn, granularity_ms: u64) -> u64 {
    let granularity_ms = granularity_ms.max(1);
    let timeout_ms = match c.phase {
        Phase::Live => c.timeout_ms.max(0) as u64,
        Phase::Asking(Word::Wchs | Word::Wchc | Word::Wchp) => granularity_ms.max(words::LIST_MS_MAX),
        _ => granularity_ms,
    };
    ((c.active.millis() + timeout_ms) / granularity_ms + 1) * granularity_ms
}

//! The shard: connections, the order of each session's requests, local reads, watch events.
//! Lives on: every shard core.
//!
//! ```text
//!   bytes -> input.rs  (words, handshake, frames)  -> serve.rs (reads, watches: answered here)
//!                                                  -> burst.rs (the same for plain reads, many at a time)
//!                                                  -> large_reads.rs, lending.rs (many children, long values)
//!                                                  -> wider_reads.rs, pages.rs (multiRead, and lists beyond ZooKeeper's)
//!                                                     reading.rs, later_events.rs, long_reply.rs (their slices)
//!                                                  -> oversized.rs (requests above jute.maxbuffer)
//!                                                  -> Submit   (writes, sync: to the replica)
//!   mail  -> commit.rs (absorb, fire watches, answer, then the requests that waited behind the answer)
//! ```
//!
//! A connection's requests are answered in their order. A read behind a write waits in the connection's queue, still
//! encoded. It is served when the answer to the write has been written. A write behind a write is submitted at once,
//! because the mailbox to the replica keeps the order.
//!
//! Does not know: sockets, other shards, or whether the replica is on another core.

mod admission;
mod allowance;
mod announced;
mod barrier;
mod budget;
mod burst;
mod commit;
mod conn;
mod console;
mod input;
mod keeper_writes;
mod large_reads;
mod later_events;
mod lending;
mod liveness;
mod long_reply;
mod outstanding;
mod oversized;
mod pages;
mod queue;
mod reading;
mod report;
mod sasl;
mod serve;
mod settings;
mod shared_bodies;
mod slices;
mod slow;
mod throttle;
mod tls;
mod watch_list;
mod watches;
mod wider_reads;
mod word_replies;
mod words;

#[cfg(test)]
mod grid;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

pub use admission::{Admission, Refusal};
use allowance::AllowanceShare;
pub use allowance::{Allowance, Pool};
use barrier::Barriers;
use budget::TurnBudget;
use bytes::BytesMut;
pub use conn::java_address;
use conn::{Conn, Phase, Replies, Slots};
pub use console::{ChangeInfo, ClientInfo, Samples, WatchInfo};
use keeper_writes::KeeperRequests;
use liveness::Touches;
use outstanding::Outstanding;
use queue::Pending;
use ringkeeper_auth::sasl::TicketOrder;
use ringkeeper_state::listings::Listings;
use ringkeeper_state::mail::metrics::{Counter, Metrics, Summary};
use ringkeeper_state::mail::{Lease, Service, Sizes, ToReplica, ToShard};
use ringkeeper_state::tree::Tree;
use ringkeeper_state::watch::{WatchTable, Watcher};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, SplitMix64, Throttle, Xid, Zxid, limits};
pub use sasl::{Authenticator, Login};
pub use settings::Settings;
use shared_bodies::SharedBodies;
pub use throttle::{ConnectionThrottle, TokenBucket};
pub use tls::SecureNews;
pub use watch_list::WatchList;
use words::WordRequests;

use crate::admin::{KeeperFlags, Word};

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
    /// The audit log is full, and no write may happen without its line.
    refuses_writes: bool,
    outstanding: Outstanding,
    /// This shard's share of the limits for clients.
    allowance: AllowanceShare,
    word_requests: WordRequests,
    barriers: Barriers,
    listings: Listings,
    shared_bodies: SharedBodies,
    keeper_requests: KeeperRequests,
    /// Every voter could order Keeper's writes.
    has_keeper_writes: bool,
    withheld_flags: KeeperFlags,
    /// The connections whose reads must learn of every change; see `wider_reads.rs`.
    pending_reads: BTreeSet<ConnId>,
    /// Earlier trees, on which pending reads finish.
    retired_trees: Vec<Tree>,
    /// The xids of the SASL requests whose tokens the Kerberos library is checking.
    pending_logins: BTreeMap<ConnId, Xid>,
    /// Connections to look at when their output is flushed: their queue waits for room in the output, or `slow.rs`
    /// tracks one of their replies.
    blocked: BTreeSet<ConnId>,
    budget: TurnBudget,
    bucket: TokenBucket,
    /// Connections that wait for room in the whole shard, oldest first.
    stalled: VecDeque<ConnId>,
    /// The slots of all connections that are not read at the moment.
    paused: BTreeSet<u32>,
    touches: Touches,
    /// How much of this shard's reports the leader is known to have. `None`: no other server can end a session.
    lease: Option<Lease>,
    /// How many clients were turned away since the last tick.
    turned_away: u64,
    /// The slot at which the next part of the idle check starts.
    sweep_at: u32,
    /// Memory for the bodies of submitted requests.
    arena: BytesMut,
    /// Buffers for firing watches, kept so that an event allocates nothing.
    watcher_scratch: Vec<Watcher>,
    event_scratch: Vec<u8>,
    verdicts: watches::Verdicts,
    stats: ShardStats,
    metrics: Metrics,
    /// Answers of the replica that `stats` and `metrics` do not have yet. `None` between two batches.
    replicated: Option<serve::Answered>,
    /// Limits the log lines about connections that are closed because of a fault.
    fault_log: Throttle,
    /// The empty output that [`Shard::output`] returns if the connection is gone.
    no_output: Vec<u8>,
}

/// Close this connection after its output has been sent. The driver may take the whole output now, or send it as usual.
/// The driver need not call `Shard::on_hangup` afterwards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Close {
    pub conn: ConnId,
    /// Reset the connection without sending its output: a limit was exceeded, or the client does not read.
    pub abort: bool,
}

/// The work that a shard asks of its driver. The driver owns the buffer, and empties it after each turn.
#[derive(Default, Debug)]
pub struct Effects {
    /// Connections that have output to send. Each is named once in a turn.
    pub dirty: Vec<ConnId>,
    /// Connections to close, after `dirty` is done. The shard keeps only their output.
    pub close: Vec<Close>,
    /// Connections that may be read again.
    pub resume: Vec<ConnId>,
    pub mail: Vec<ToReplica>,
    /// Orders for the Kerberos library, which checks the tokens of clients.
    pub logins: Vec<(ConnId, TicketOrder)>,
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
    slow_replies: slow::SlowReplies,
    /// Samples for the console.
    changes: Vec<ChangeInfo>,
}

impl Shard {
    /// A shard that serves `tree`, the state at `applied`. The tree has its own index, but shares the znodes' content.
    pub fn new(settings: Settings, tree: Tree, applied: Zxid, now: Instant) -> Shard {
        let bucket = TokenBucket::new(settings.connection_throttle, settings.shard_count, now);
        let allowance = AllowanceShare::new(&settings);
        Shard {
            outstanding: Outstanding::new(&settings),
            word_requests: WordRequests::default(),
            barriers: Barriers::default(),
            listings: Listings::new(tree.rules().secret, allowance.for_listings(0)),
            allowance,
            shared_bodies: SharedBodies::default(),
            keeper_requests: KeeperRequests::new(),
            has_keeper_writes: false,
            withheld_flags: KeeperFlags::default(),
            pending_reads: BTreeSet::new(),
            retired_trees: Vec::new(),
            pending_logins: BTreeMap::new(),
            blocked: BTreeSet::new(),
            budget: TurnBudget::new(settings.visit_nanos, settings.turn_nanos),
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
            touches: Touches::default(),
            lease: None,
            turned_away: 0,
            sweep_at: 0,
            arena: BytesMut::new(),
            watcher_scratch: Vec::new(),
            event_scratch: Vec::new(),
            verdicts: watches::Verdicts::default(),
            stats: ShardStats::default(),
            metrics: Metrics::default(),
            replicated: None,
            fault_log: Throttle::default(),
            no_output: Vec::new(),
        }
    }

    /// A client has connected. The limits for its address and for all connections have been checked ([`Admission`]). An
    /// accept has no effects yet; `_out` is a part of the released signature.
    pub fn on_accept(&mut self, peer: SocketAddr, now: Now, _out: &mut Effects) -> ConnId {
        self.conns.open(peer, now)
    }

    /// Bytes have arrived, in pieces of any size. Bytes that cannot be served yet are kept; see [`Shard::wants_input`].
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn).filter(|c| c.phase != Phase::Closing) else { return };
        c.last_active = now.mono;
        c.stats.bytes = c.stats.bytes.wrapping_add(bytes.len() as u64);
        self.metrics.count_by(Counter::BytesReceivedCount, bytes.len() as u64);
        self.budget.begin_visit();
        if let Some(wide) = c.extras.wide() {
            wide.narrow(bytes, &mut c.input);
            self.resume_input(conn, now, out);
        } else if c.input.is_empty() {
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
        self.enforce_memory_limit(now, out);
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
            ToShard::KeeperWrites(are_on) => self.has_keeper_writes = are_on,
            // Clients have stayed through a cut of the history, so the new tree is equal to the old one.
            ToShard::Reset(past) if self.service == Service::Everybody && past.zxid == self.applied => {
                self.swap_tree(past.tree)
            }
            ToShard::Reset(past) => {
                std::mem::take(&mut self.pending_reads).into_iter().for_each(|conn| self.close(conn, out));
                (self.tree, self.applied) = (past.tree, past.zxid);
                self.listings.on_tree_replaced(false);
            }
            ToShard::Survey { ticket, kind } => self.on_survey(ticket, kind, out),
            ToShard::Report { conn, kind, report } => self.on_report(conn, kind, report, now, out),
        }
    }

    /// From now on the shard accepts the clients of `service`. It closes all present sessions' connections: their next
    /// answers must come from a server that has a leader, or tells them that it is read-only (ZK: a server that loses
    /// its leader is shut down, though not its process). Four-letter words are always answered.
    fn on_serve(&mut self, service: Service, out: &mut Effects) {
        (self.service, self.lease) = (service, None);
        self.barriers.clear();
        let clients: Vec<ConnId> = self
            .conns
            .iter()
            .filter(|c| matches!(c.phase, Phase::Connecting { .. } | Phase::Live))
            .map(|c| c.id)
            .collect();
        for conn in clients {
            self.close(conn, out);
        }
    }

    /// Applies new limits. The shard keeps its id, its sessions' passwords and its SASL settings.
    pub fn retune(&mut self, settings: Settings, now: Instant) {
        if settings.connection_throttle != self.settings.connection_throttle {
            self.bucket = TokenBucket::new(settings.connection_throttle, settings.shard_count, now);
        }
        self.outstanding.retune(&settings);
        self.allowance.retune(&settings, self.client_memory());
        let (login, passwords) = (self.settings.login.take(), self.settings.passwords.clone());
        self.settings = Settings { shard: self.settings.shard, login, passwords, ..settings };
    }

    /// Closes each connection of a session with a chance of `percentage`, and returns how many. The sessions go on.
    pub fn shed(&mut self, percentage: u64, now: Now, out: &mut Effects) -> usize {
        let mut rng = SplitMix64(now.mono.0);
        let drawn = self.conns.iter().filter(|c| c.phase == Phase::Live && rng.below(100) < percentage);
        let drawn: Vec<ConnId> = drawn.map(|c| c.id).collect();
        drawn.iter().for_each(|conn| self.close(*conn, out));
        drawn.len()
    }

    /// Whether clients' writes are refused from now on, because the audit log cannot be written.
    pub fn refuse_writes(&mut self, refuses: bool) {
        self.refuses_writes = refuses;
    }

    /// Time passes; called every [`Shard::TICK_MS`] or so, after every readable socket was read.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.tick_lease(now, out);
        self.drop_retired_trees();
        self.shared_bodies.forget_unused();
        self.report_touches(now.mono, out);
        self.sweep(now, out);
        self.ask_for_waiting_surveys(now, out);
        self.tick_word_replies(now, out);
        self.allowance.borrow(&self.settings, self.client_memory());
        self.report_slow(now.mono, out);
        self.listings.trim(self.allowance.for_listings(self.client_memory()), now.mono);
        self.release_stalled(now, out);
    }

    /// The bytes to be sent to `conn`. The driver removes them from the front.
    pub fn output(&mut self, conn: ConnId) -> &mut Vec<u8> {
        match self.conns.get_mut(conn) {
            Some(c) => {
                c.is_dirty = false;
                if c.extras.are_used() { c.widened_output() } else { &mut c.output }
            }
            None => {
                self.no_output.clear();
                &mut self.no_output
            }
        }
    }

    /// Whether the output holds only replies that the shard made itself, while the next request waits for the replica.
    pub fn is_half_answered(&self, conn: ConnId) -> bool {
        let Some(c) = self.conns.get(conn) else { return false };
        c.replies == Replies::Local && matches!(c.queue.front(), Some(Pending::Submitted(_)))
    }

    /// Whether the output holds no reply.
    #[doc(hidden)]
    pub fn has_only_events(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|c| c.phase == Phase::Live && c.replies == Replies::None)
    }

    /// The driver has sent some output. If the connection was paused because of it, it may be read again
    /// (`Effects::resume`).
    pub fn on_flushed(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.last_active = now.mono;
        if let Some(wide) = c.extras.wide() {
            wide.on_sent(c.output.len());
        }
        if c.has_unsent() {
            mark_dirty(c, out);
        } else if c.phase == Phase::Closing {
            return self.conns.free(conn);
        } else if matches!(c.phase, Phase::Asking(_)) {
            return self.send_next_piece(conn, now, out);
        } else {
            c.replies = Replies::None;
        }
        let (is_paused, needs_recount) = (!c.is_reading, c.needs_recount());
        if needs_recount {
            self.conns.recount(conn);
        }
        let is_blocked = !self.blocked.is_empty() && self.blocked.remove(&conn);
        if !(is_blocked || is_paused) {
            return;
        }
        self.budget.begin_visit();
        if is_blocked {
            self.check_unsent(conn, now.mono);
            self.serve_queue(conn, now, out);
        }
        if self.conns.get(conn).is_some_and(|c| !c.is_reading) {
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
        if !wants && let Some(c) = self.conns.get_mut(conn).filter(|c| c.is_reading && c.phase != Phase::Closing) {
            c.is_reading = false;
            self.paused.insert(conn.slot);
        }
        wants
    }

    /// How often the driver should call [`Shard::on_tick`], in milliseconds.
    pub const TICK_MS: u64 = 50;

    /// Serves the buffered input as far as possible, and tells the driver if it may read more.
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
        self.may_take(c) && (c.queue.is_empty() || !self.outstanding.is_full())
    }

    /// Whether the next request may be taken from the bytes that have been read.
    fn may_take(&self, c: &Conn) -> bool {
        match c.phase {
            Phase::Accepted => true,
            Phase::Live => {
                c.output.len() < limits::CONN_OUTPUT_PAUSE_BYTES
                    && c.queue.has_room(self.budget.queue_cost_max())
                    && !(c.is_stalled || c.is_deferred || c.sliced.is_some())
            }
            Phase::Connecting { .. } | Phase::Asking(_) | Phase::Closing => false,
        }
    }

    /// Counts the connection's memory again after its requests were served, and tells the driver if it may be read
    /// again.
    #[inline]
    fn update_reading(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        let (may_read, is_reading) = (self.may_read(c), c.is_reading);
        if c.needs_recount() {
            self.conns.recount(conn);
        }
        if may_read == is_reading {
            return;
        }
        if self.wants_input(conn)
            && let Some(c) = self.conns.get_mut(conn)
        {
            c.is_reading = true;
            self.paused.remove(&conn.slot);
            out.resume.push(conn);
        }
    }

    /// Frees the buffers of idle connections, and closes those that are silent for too long (parity W-10, W-11). Each
    /// tick checks a part of the slots, so each slot is checked about once a second.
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
                    if now.mono.millis_since(c.last_active) >= IDLE_MS {
                        c.trim();
                        self.conns.recount(conn);
                    }
                }
                // The client does not read its last replies.
                Phase::Closing => {
                    out.close.push(Close { conn, abort: true });
                    self.conns.free(conn);
                }
                Phase::Live => self.close_for_fault(conn, "no byte was sent or received for its timeout", now, out),
                Phase::Accepted | Phase::Connecting { .. } | Phase::Asking(_) => {
                    self.metrics.count(Counter::SessionlessConnectionsExpired);
                    self.close_for_fault(conn, "it has not opened a session in time", now, out);
                }
            }
        }
    }

    /// Closes a connection because the client broke a rule or a limit was reached, and logs the reason. Its output is
    /// sent first, unless it is long.
    fn close_for_fault(&mut self, conn: ConnId, reason: &str, now: Now, out: &mut Effects) {
        self.log_fault(conn, reason, now);
        let owes_much = self.conns.get(conn).is_some_and(|c| c.output.len() > limits::LAST_OUTPUT_BYTES_MAX);
        self.disconnect(Close { conn, abort: owes_much }, out);
    }

    /// As [`Shard::close_for_fault`], but resets the connection and never sends its output.
    fn abort_for_fault(&mut self, conn: ConnId, reason: &str, now: Now, out: &mut Effects) {
        self.log_fault(conn, reason, now);
        self.disconnect(Close { conn, abort: true }, out);
    }

    fn log_fault(&mut self, conn: ConnId, reason: &str, now: Now) {
        if let Some(c) = self.conns.get(conn)
            && c.phase != Phase::Closing
            && let Some(left_out) = self.fault_log.allow(now.mono)
        {
            tracing::warn!(code = "RK4003", peer = %c.peer, session = %c.session, reason, left_out, "closing a client's connection");
        }
    }

    /// Closes a connection when its output has been sent.
    fn close(&mut self, conn: ConnId, out: &mut Effects) {
        self.disconnect(Close { conn, abort: false }, out);
    }

    fn disconnect(&mut self, close: Close, out: &mut Effects) {
        let Close { conn, abort } = close;
        let Some(c) = self.conns.get(conn) else { return };
        if c.phase == Phase::Closing {
            return;
        }
        if !abort {
            self.copy_last_reply(conn, out);
        }
        self.forget(conn, out);
        out.close.push(close);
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
        c.extras.take_oversized();
        self.pending_reads.remove(&conn);
        while let Some(pending) = self.conns.get_mut(conn).and_then(|c| c.queue.pop()) {
            self.outstanding.remove(pending.bytes());
        }
        self.keeper_requests.remove(&conn);
        self.watches.forget(conn.slot);
        self.paused.remove(&conn.slot);
        self.blocked.remove(&conn);
        self.word_requests.replies.forget(conn);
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
    ((c.last_active.millis() + timeout_ms) / granularity_ms + 1) * granularity_ms
}

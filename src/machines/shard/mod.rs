//! A shard is the state machine that serves the clients of one CPU core. It owns their connections and watches, and
//! answers reads from its own copy of the tree. It sends writes to the replica, which orders and logs them.
//!
//! A shard does no I/O. Its driver passes in bytes from clients and mail from the replica, and carries out the
//! resulting [`Effects`].
//!
//! ```text
//!   bytes -> input.rs (frames) -> logins/    the handshake, and identities
//!                              -> reads/     reads and watches: answered here
//!                              -> reports/   four-letter words
//!                              -> writes/    checked here, and sent to the replica as a `Submit`
//!   mail  -> writes/commit.rs (the changes, then the answer, then the requests that waited behind the answer)
//!
//!   clients/  the connections and their queues      limits/  what clients may take
//! ```
//!
//! `handlers.rs` shows which parts of the shard each kind of work may touch.
//!
//! A connection's requests are answered in their order. A read behind a write waits in the connection's queue, still
//! encoded. It is served when the answer to the write has been written. A write behind a write is submitted at once,
//! because the mailbox to the replica keeps the order.
//!
//! A shard does not know whether the replica runs on the same core.

mod access;
mod clients;
mod committed;
mod handlers;
mod input;
mod limits;
mod logins;
mod reads;
mod replies;
mod reports;
mod settings;
mod writes;

#[cfg(test)]
mod grid;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use bytes::BytesMut;
use clients::Clients;
pub use clients::conn::java_address;
use clients::conn::{Conn, Phase, Replies};
use clients::liveness::Liveness;
use clients::queue::Pending;
use committed::Committed;
pub use limits::admission::{Admission, Refusal};
use limits::oversized::OversizedLog;
pub use limits::oversized::OversizedRequest;
pub use limits::pool::Pool;
pub use limits::throttle::ConnectionThrottle;
pub use logins::failed_logins::FailedLogins;
use logins::handshake::HandshakeGate;
pub use logins::sasl::{Authenticator, Login};
pub use logins::tls::SecureNews;
use reads::barrier::Barriers;
pub use reports::console::{ChangeInfo, ClientInfo, Samples, WatchInfo};
use reports::counters::Counters;
pub use reports::evidence::SessionHolder;
pub use reports::lists::{ListCursor, ListSlice, Lists};
pub use reports::words::ListOrder;
use ringkeeper_auth::sasl::TicketOrder;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Audited, Service, ToReplica, ToShard};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{ConnId, Instant, Now, SplitMix64, Zxid};
pub use settings::Settings;
use writes::changes::EventBuffers;

/// The state of one core that serves clients: its connections, their watches, and a read-only copy of the tree.
///
/// The driver reports a closed socket with [`Shard::on_hangup`], at most once. If the shard has closed the connection
/// itself, its slot is reused after that call, or as soon as its output is empty.
pub struct Shard {
    settings: Settings,
    /// The tree that reads are served from. It holds only committed changes.
    committed: Committed,
    /// The connections, with their requests and watches.
    clients: Clients,
    counters: Counters,
    /// Decides which handshakes are accepted.
    gate: HandshakeGate,
    /// The session touches to report, and the lease that limits how long clients are served.
    liveness: Liveness,
    /// The linearizable reads that wait for the replica.
    barriers: Barriers,
    events: EventBuffers,
    oversized: OversizedLog,
    /// Set while the audit log is full. Writes are refused, because they could not be audited.
    refuses_writes: bool,
    /// Memory for the bodies of submitted requests.
    arena: BytesMut,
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
    /// Four-letter words whose long lists the control thread builds.
    pub lists: Vec<ListOrder>,
    /// The writes that the access rules have refused. The replica audits all other writes, but never sees these.
    pub audit: Vec<Audited>,
}

impl Shard {
    /// A shard that serves `tree`, the state at `applied`. The tree has its own index, but shares the znodes' content.
    pub fn new(settings: Settings, tree: Tree, applied: Zxid, now: Instant) -> Shard {
        let clients = Clients::new(&settings, tree.rules().secret);
        let mut shard = Shard {
            committed: Committed::new(tree, applied, clients.allowance.listing_bytes_limit(0)),
            clients,
            counters: Counters::default(),
            gate: HandshakeGate::new(&settings, now),
            liveness: Liveness::default(),
            barriers: Barriers::default(),
            events: EventBuffers::default(),
            oversized: OversizedLog::default(),
            refuses_writes: false,
            arena: BytesMut::new(),
            settings,
        };
        shard.counters.failed_logins = shard.settings.failed_logins.clone();
        shard.committed.flags.withheld = shard.settings.withheld_flags;
        shard.committed.listings.children_min = shard.settings.cached_children_min;
        if shard.settings.samples_requests {
            shard.counters.sampler.start();
        }
        if let Some(pool) = shard.settings.pool.clone() {
            shard.join_pool(&pool);
        }
        shard
    }

    /// Adds a new connection. The driver has already checked the connection limits ([`Admission`]).
    pub fn on_accept(&mut self, peer: SocketAddr, now: Now) -> ConnId {
        self.clients.conns.open(peer, now)
    }

    /// Restarts the idle timer of a new connection that the driver has not had time to read.
    pub fn on_kept_waiting(&mut self, conn: ConnId, now: Now) {
        if let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase == Phase::Accepted) {
            c.last_active = now.mono;
        }
    }

    /// Bytes have arrived, in pieces of any size. Bytes that cannot be served yet are kept; see [`Shard::wants_input`].
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase != Phase::Closing) else { return };
        let last_active = std::mem::replace(&mut c.last_active, now.mono);
        c.stats.bytes = c.stats.bytes.wrapping_add(bytes.len() as u64);
        self.counters.metrics.count_by(Counter::BytesReceivedCount, bytes.len() as u64);
        self.clients.budget.begin_visit();
        let is_withheld = c.is_withheld;
        if !c.is_reading && c.reads_ahead() {
            // The client does not take its replies, so only store the bytes.
            self.keep_read_ahead(conn, bytes, last_active, now);
        } else if let Some(wide) = c.extras.wide_xids() {
            // The client uses 64-bit xids. Convert them to 32 bits.
            wide.narrow(bytes, &mut c.input);
            self.resume_input(conn, now, out);
        } else if c.input.is_empty() {
            // The usual case: serve straight from the driver's buffer, and copy only the remainder.
            self.prefetch(bytes);
            let used = self.consume(conn, bytes, now, out);
            if used < bytes.len()
                && let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase != Phase::Closing)
            {
                c.input.extend_from_slice(&bytes[used..]);
            }
            self.clients.update_reading(conn, out);
        } else {
            c.input.extend_from_slice(bytes);
            self.resume_input(conn, now, out);
        }
        if is_withheld {
            // The packet shows that the client is alive, which may release its output.
            self.liveness.touch_or_close(&mut self.clients, conn, now, out);
        }
        self.clients.end_visit(conn);
        self.reads().enforce_memory_limit(now, out);
    }

    /// Called when the client has closed the connection, the socket has failed, or a requested [`Close`] is done. The
    /// session stays alive.
    pub fn on_hangup(&mut self, conn: ConnId, out: &mut Effects) {
        self.report_unnamed_oversized(conn);
        let Some(c) = self.clients.conns.get(conn) else { return };
        if c.phase != Phase::Closing {
            self.counters.metrics.count(Counter::ConnectionDropCount);
            self.clients.release_conn_state(conn, out);
        }
        self.clients.conns.free(conn);
    }

    pub fn on_mail(&mut self, mail: ToShard, now: Now, out: &mut Effects) {
        match mail {
            ToShard::Batch(entries) => self.on_batch(&entries, now, out),
            ToShard::Serve(service) => self.on_serve(service, out),
            ToShard::Lease(lease) => self.liveness.on_lease(lease, &mut self.clients, now, out),
            ToShard::MovePending(conn) => self.on_move_pending(conn),
            ToShard::Passwords { passwords, recalls } => self.on_passwords(*passwords, recalls, out),
            ToShard::KeeperWrites(are_on) => self.committed.flags.has_keeper_writes = are_on,
            // The replica has rebuilt its tree to drop uncommitted proposals. This shard never applied those, so the
            // content is the same, and the reads in progress can finish.
            ToShard::Reset(state)
                if self.gate.service == Service::Everybody && state.zxid == self.committed.applied =>
            {
                self.committed.swap_tree(&mut self.clients, state.tree)
            }
            ToShard::Reset(state) => {
                // The content differs, so the reads that are in progress cannot be finished.
                std::mem::take(&mut self.clients.pending_reads)
                    .into_iter()
                    .for_each(|conn| self.clients.close(conn, out));
                (self.committed.tree, self.committed.applied) = (state.tree, state.zxid);
                // `false`: the content differs, so the cached child names are dropped.
                self.committed.listings.on_tree_replaced(false);
            }
            ToShard::Survey { ticket, kind } => self.on_survey(ticket, kind, out),
            ToShard::Report { conn, kind, report } => self.words().on_report(conn, kind, &report, now, out),
        }
    }

    /// Changes which clients the shard accepts, and closes all connections that have or await a session. Those clients
    /// must reconnect to a server that has a leader, or that declares itself read-only. ZooKeeper does the same when it
    /// loses its leader. Four-letter words are always answered.
    fn on_serve(&mut self, service: Service, out: &mut Effects) {
        (self.gate.service, self.liveness.lease) = (service, None);
        self.barriers.clear();
        let clients: Vec<ConnId> = self
            .clients
            .conns
            .iter()
            .filter(|c| matches!(c.phase, Phase::Connecting { .. } | Phase::Live))
            .map(|c| c.id)
            .collect();
        for conn in clients {
            self.clients.close(conn, out);
        }
    }

    /// Only a handshake can give a client another password, so a recall closes its connection.
    fn on_passwords(&mut self, passwords: ringkeeper_state::session::Passwords, recalls: bool, out: &mut Effects) {
        let previous = std::mem::replace(&mut self.settings.passwords, passwords);
        let has_changed = |session| previous.of(session) != self.settings.passwords.of(session);
        let recalled =
            self.clients.conns.iter().filter(|c| recalls && c.phase == Phase::Live && has_changed(c.session));
        for conn in Vec::from_iter(recalled.map(|c| c.id)) {
            self.clients.close(conn, out);
        }
    }

    /// Applies new limits. The shard keeps its id, its sessions' passwords, its SASL settings and its pool.
    pub fn retune(&mut self, settings: Settings, now: Instant) {
        self.gate.bucket.retune(settings.connection_throttle, now);
        self.clients.outstanding.retune(&settings);
        self.clients.allowance.retune(&settings, self.clients.memory());
        let Settings { shard, login, passwords, failed_logins, pool, .. } = self.settings.clone();
        self.settings = Settings { shard, login, passwords, failed_logins, pool, ..settings };
    }

    /// Sheds load: closes a random `percentage` of the connections that have a session, and returns how many. The
    /// sessions stay alive, so the clients can reconnect.
    pub fn shed(&mut self, percentage: u64, now: Now, out: &mut Effects) -> usize {
        let mut rng = SplitMix64(now.mono.0);
        let selected = self.clients.conns.iter().filter(|c| c.phase == Phase::Live && rng.below(100) < percentage);
        let selected: Vec<ConnId> = selected.map(|c| c.id).collect();
        selected.iter().for_each(|conn| self.clients.close(*conn, out));
        selected.len()
    }

    /// Whether any client could get a session.
    pub fn serves(&self) -> bool {
        self.gate.service != Service::Nobody
    }

    /// Whether this shard has any watches. If so, a write through another shard can produce output here.
    pub fn has_watches(&self) -> bool {
        !self.clients.watches.is_empty()
    }

    /// Increments a counter on behalf of the driver.
    pub fn count(&mut self, counter: Counter) {
        self.counters.metrics.count(counter);
    }

    /// Sets whether clients' writes are refused because the audit log cannot be written.
    pub fn refuse_writes(&mut self, refuses: bool) {
        self.refuses_writes = refuses;
    }

    /// Does the periodic work. Called about every [`Shard::TICK_MS`], after every readable socket was read.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.liveness.tick_lease(&mut self.clients, &self.settings, now, out);
        self.committed.drop_retired_trees(&self.clients);
        self.clients.access.enforcer.iter().for_each(|it| it.on_tick(now.wall));
        self.end_waits_for_logins(now, out);
        self.close_unnamed_oversized(now, out);
        self.clients.access.log_refusals(&mut self.counters.metrics, now.mono);
        self.clients.shared_bodies.forget_unused();
        self.liveness.report_touches(&mut self.clients, &self.settings, now.mono, out);
        self.clients.check_idle_conns(&mut self.counters, &self.settings, now, out);
        self.words().ask_for_waiting_surveys(now, out);
        self.words().tick_word_replies(now, out);
        // Publish this shard's usage, and recompute its part of the server's limits.
        self.clients.outstanding.rebalance();
        self.clients.allowance.rebalance(&self.settings, self.clients.memory());
        self.clients.allowance.rebalance_listings(self.committed.listings.memory());
        self.counters.stats.slow_replies.report_slow(&mut self.clients, &self.settings, now.mono, out);
        self.counters.sampler.on_tick(|conn| self.clients.conns.get(conn).is_some(), out);
        self.committed.listings.trim(self.clients.allowance.listing_bytes_limit(self.clients.memory()), now.mono);
        self.release_stalled(now, out);
        self.resume_reading_ahead(out);
    }

    /// The bytes to be sent to `conn`. The driver removes them from the front.
    pub fn output(&mut self, conn: ConnId) -> &mut Vec<u8> {
        self.clients.output(conn)
    }

    /// Whether the output holds only replies that the shard made itself, while the next request waits for a commit. A
    /// busy driver may then wait briefly, to send all replies together.
    pub fn is_half_answered(&self, conn: ConnId) -> bool {
        let Some(c) = self.clients.conns.get(conn) else { return false };
        c.replies == Replies::Local && matches!(c.queue.front(), Some(Pending::Submitted(_)))
    }

    /// Whether the output holds no reply.
    pub fn has_only_events(&self, conn: ConnId) -> bool {
        self.clients.conns.get(conn).is_some_and(|c| c.phase == Phase::Live && c.replies == Replies::None)
    }

    /// The driver has sent some output. If the connection was paused because of it, it may be read again
    /// (`Effects::resume`).
    pub fn on_flushed(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| !c.is_withheld) else { return };
        c.last_active = now.mono;
        c.extras.on_sent(c.output.len());
        if c.has_sample {
            self.counters.sampler.on_flushed(conn, c);
        }
        c.is_partly_sent = c.has_unsent();
        if c.is_partly_sent {
            schedule_send(c, out);
        } else if c.phase == Phase::Closing {
            return self.clients.conns.free(conn);
        } else if matches!(c.phase, Phase::Asking(_)) {
            return self.words().send_next_piece(conn, now, out);
        } else {
            c.replies = Replies::None;
        }
        let (is_paused, needs_recount) = (!c.is_reading, c.needs_recount());
        if needs_recount {
            self.clients.conns.recount_memory(conn);
        }
        // A connection in `awaiting_flush` has queued requests or tracked replies that waited for this flush.
        let awaited_flush = !self.clients.awaiting_flush.is_empty() && self.clients.awaiting_flush.remove(&conn);
        if !(awaited_flush || is_paused) {
            return;
        }
        self.clients.budget.begin_visit();
        if awaited_flush {
            self.counters.stats.slow_replies.check_unsent(&mut self.clients, &self.settings, conn, now.mono);
            self.reads().serve_queue(conn, now, out);
        }
        if self.clients.conns.get(conn).is_some_and(|c| !c.is_reading) {
            self.resume_input(conn, now, out);
        }
        self.clients.end_visit(conn);
    }

    /// Whether the driver should read from `conn` now. After a `false`, `Effects::resume` says when it may.
    ///
    /// After returning `false`, the shard marks the connection as paused and rechecks it later, because the cause may
    /// be the load of other connections.
    pub fn wants_input(&mut self, conn: ConnId) -> bool {
        self.clients.wants_input(conn)
    }

    /// Whether the connection has requests that wait for this core's time.
    pub fn is_deferred(&self, conn: ConnId) -> bool {
        self.clients.conns.get(conn).is_some_and(|c| c.is_deferred)
    }

    /// Whether the connection has requests under way while no leader answers this member.
    pub fn waits_for_quorum(&self, conn: ConnId, now: Now) -> bool {
        self.liveness.is_stale(now.mono)
            && self.clients.conns.get(conn).is_some_and(|c| c.lease.is_some() && !c.queue.is_empty())
    }

    /// How often the driver should call [`Shard::on_tick`], in milliseconds.
    pub const TICK_MS: u64 = 50;

    /// Serves the buffered input as far as possible, and tells the driver if it may read more.
    fn resume_input(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        while let Some(c) = self.clients.conns.get_mut(conn) {
            let has_read_ahead = c.extras.read_ahead_bytes() > 0;
            if !c.input.is_empty() {
                let mut input = std::mem::take(&mut c.input);
                let used = self.consume(conn, &input, now, out);
                if let Some(c) = self.clients.conns.get_mut(conn)
                    && c.phase != Phase::Closing
                    && used < input.len()
                {
                    input.drain(..used);
                    c.input = input;
                }
            }
            if !(has_read_ahead && self.refill_input(conn)) {
                break;
            }
        }
        self.clients.update_reading(conn, out);
    }
}

/// Notifies the driver that the connection has output, unless it is already marked.
fn schedule_send(c: &mut Conn, out: &mut Effects) {
    debug_assert!(c.is_send_scheduled || !c.is_withheld, "withheld output is never announced to the driver");
    if !c.is_send_scheduled {
        c.is_send_scheduled = true;
        out.dirty.push(c.id);
    }
}

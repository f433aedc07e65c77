//! Accepts new connections. One acceptor, on the first shard's executor, gives each connection to the shard with the
//! fewest.
//!
//! With a listening socket for each core (SO_REUSEPORT) the kernel would choose by a hash. With ten clients some cores
//! might get none.
//!
//! A client at its connection limit may close one connection and open another at once. The acceptor can see the new
//! connection before a shard has seen the close. So a connection over a limit is refused only after every shard has
//! polled its sockets again.
//!
//! The last few file descriptors are reserved for connections that only send a four-letter word.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkeeper_auth::tls::HANDSHAKE;
use ringkeeper_config::Config;
use ringkeeper_machines::shard;
use ringkeeper_machines::shard::Shard;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_sys::socket::has_ended;
use ringkeeper_wire::base::{Instant, Now, Throttle, limits};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::sockets;
use crate::executor::engine::{Interest, Poller, Timer};
use crate::executor::mailbox::Route;
use crate::peers::Rebound;

/// Enforces `maxCnxns` and `maxClientCnxns`. Shared with the shards, which release a slot when a connection closes.
pub(crate) struct ConnectionLimits(Mutex<shard::Admission>);

impl ConnectionLimits {
    pub(crate) fn new(config: &Config) -> ConnectionLimits {
        ConnectionLimits(Mutex::new(shard::Admission::new(config.client.max_client_cnxns, config.client.max_cnxns)))
    }

    pub(crate) fn apply_reload(&self, config: &Config) {
        self.0.lock().expect("no holder panics").retune(config.client.max_client_cnxns, config.client.max_cnxns);
    }

    /// Counts a connection from `peer`, or names the limit that forbids it. Each `Ok` needs one call of `release`.
    fn admit(&self, peer: IpAddr) -> Result<(), &'static str> {
        self.0.lock().expect("no holder panics").admit(peer).map_err(|refusal| match refusal {
            shard::Refusal::TooMany => "maxCnxns connections are open",
            shard::Refusal::TooManyFromAddress => "maxClientCnxns connections from this address are open",
        })
    }

    pub(super) fn release(&self, peer: IpAddr) {
        self.0.lock().expect("no holder panics").release(peer);
    }
}

/// The protocol of clients at a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum TlsMode {
    #[default]
    Plain,
    Tls,
    /// Plain or TLS: the first byte tells which (parity TL-06).
    Either,
}

impl TlsMode {
    /// A port with this protocol, for the log.
    pub(crate) fn describe(self, address: SocketAddr) -> String {
        match self {
            TlsMode::Plain => address.to_string(),
            TlsMode::Tls => format!("{address} (TLS)"),
            TlsMode::Either => format!("{address} (plain and TLS)"),
        }
    }
}

/// A listening socket for clients, and their protocol.
pub(crate) type ClientListener = (TcpListener, TlsMode);

/// An admitted connection on its way to its shard.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    pub tls_mode: TlsMode,
    /// The server is full: this connection may only ask a four-letter word.
    pub uses_reserved_descriptor: bool,
}

impl Arrival {
    /// Whether the client has closed its side without anything that could be answered.
    fn is_abandoned(&self) -> bool {
        if !has_ended(&self.stream) {
            return false;
        }
        let mut first = [0];
        match recv(&self.stream, &mut first, RecvFlags::PEEK | RecvFlags::DONTWAIT) {
            // A half-closed client can still read the answer to a four-letter word, but cannot finish a TLS handshake.
            Ok((1, _)) => first == [HANDSHAKE] && self.tls_mode != TlsMode::Plain,
            _ => true,
        }
    }
}

/// A shard's share of the connections.
#[derive(Default)]
pub(crate) struct Load {
    pub connections: AtomicUsize,
    /// The shard has noticed every client that closed before this time. Holds the microseconds of an `Instant`.
    pub polled_until_micros: AtomicU64,
    /// How many half-closed connections may be exempt from the limits. This is bounded because a half-closed client can
    /// keep its socket open by not reading.
    pub exempt_max: usize,
}

impl Load {
    /// Exempt half-closed connections get at most an eighth of the `descriptors`, split evenly
    /// between the shards.
    pub(crate) fn new(descriptors: u64, shards: usize) -> Load {
        let exempt_max = EXEMPT_MAX.min(descriptors as usize / 8).div_ceil(shards);
        Load { exempt_max, ..Load::default() }
    }
}

/// How a new connection reaches its shard.
pub(crate) type ShardRoute = Route<Arrival>;

/// Accepts connections for all shards. Runs on the core of the first shard.
pub(crate) struct Acceptor {
    listeners: Vec<ClientListener>,
    /// Delivers the changes when a reconfiguration opens, moves or closes a client port.
    rebound: Rebound,
    routes: Vec<ShardRoute>,
    loads: Vec<Arc<Load>>,
    admission: Arc<ConnectionLimits>,
    /// The shard that gets the next connection if several have the fewest.
    next_shard: usize,
    /// Wakes the acceptor after `RETRY_MS`, to check the limits again.
    retry_timer: Timer,
    client_descriptors_max: usize,
    may_have_connections: bool,
    /// The start of the last turn, if that turn used up its quota of accepts.
    quota_exhausted_at: Option<Instant>,
    /// Connections that have met a limit of `admission`, and when. Oldest first.
    over_limit: Vec<(Arrival, Instant)>,
    /// When the `over_limit` connections were last checked.
    last_retry: Instant,
    /// Since when connections are left in the kernel's queue for lack of descriptors.
    descriptors_short_since: Option<Instant>,
    /// Until this time, connections are refused for lack of descriptors without waiting for the shards.
    refuses_at_once_until: Instant,
    /// When the half-closed connections that were admitted after a wait should have been answered and closed.
    half_closed_done_at: Instant,
    /// The hosts that recently got reserved descriptors, newest first.
    recent_reserve_users: VecDeque<(IpAddr, Instant)>,
    warning_throttle: Throttle,
}

/// How many connections are accepted in one turn. A new connection costs about 50 us until it has a session, most of it
/// in the turns that follow. So while a thousand clients connect at once, a turn takes only half a millisecond longer,
/// and other clients are served in between.
const ACCEPTS_PER_TURN: usize = 8;
/// The quota of accepts grows by one for each `ACCEPT_MICROS` that the last turn took: after a turn of 30 ms it is 100.
/// Otherwise the kernel's queue on a busy server would fill with clients that have already given up.
const ACCEPT_MICROS: u64 = 300;
const ACCEPTS_PER_TURN_MAX: usize = 256;

/// The descriptors reserved for probes and operators. Remote hosts may use only half, and each host a few per second.
const RESERVED_DESCRIPTORS: usize = 32;
const RESERVE_USES_PER_SECOND: usize = 8;
const RAISE_LIMIT_ADVICE: &str = "raise the limit of open files (ulimit -n, LimitNOFILE=)";
pub(crate) const NO_DESCRIPTORS: &str = "no file descriptor is free";

/// The most half-closed connections that are exempt from the limits, for all shards together.
const EXEMPT_MAX: usize = 256;
/// Equals the default listen backlog. Further connections over a limit are refused at once.
const OVER_LIMIT_MAX: usize = 1024;
/// The time that a four-letter word may need to collect its data from all executors.
const FOUR_LETTER_WORD_MS: u64 = 100;
/// The longest time by which a series of half-closed connections can postpone a refusal.
const POSTPONED_MS_MAX: u64 = 2_000;
/// Once descriptors are known to be short, the acceptor stops waiting for the shards to free some. It waits for them
/// again after no client has arrived for this long.
const REFUSE_AT_ONCE_MS: u64 = 250;

/// The time between two checks while a limit is reached or no file descriptor is free (RT-85).
const RETRY_MS: u64 = 10;

/// The least time between two log lines about refused connections, in milliseconds.
const WARNING_INTERVAL_MS: u64 = 1_000;

impl Acceptor {
    /// `descriptors`: how many file descriptors this process may have.
    pub(crate) fn new(
        (listeners, rebound): (Vec<ClientListener>, Rebound),
        routes: Vec<ShardRoute>,
        loads: Vec<Arc<Load>>,
        admission: Arc<ConnectionLimits>,
        descriptors: u64,
    ) -> io::Result<Acceptor> {
        assert_eq!(routes.len(), loads.len());
        let retry_timer = Timer::new()?;
        Ok(Acceptor {
            listeners,
            rebound,
            routes,
            loads,
            admission,
            next_shard: 0,
            client_descriptors_max: descriptors.saturating_sub(limits::DESCRIPTORS_KEPT).max(1) as usize,
            retry_timer,
            may_have_connections: true,
            quota_exhausted_at: None,
            over_limit: Vec::new(),
            last_retry: Instant::default(),
            descriptors_short_since: None,
            refuses_at_once_until: Instant::default(),
            half_closed_done_at: Instant::default(),
            recent_reserve_users: VecDeque::new(),
            warning_throttle: Throttle::new(1, WARNING_INTERVAL_MS),
        })
    }

    /// Reserves descriptors for connections that are not those of clients.
    pub(crate) fn reserve_descriptors(&mut self, descriptors: usize) {
        self.client_descriptors_max = self.client_descriptors_max.saturating_sub(descriptors).max(1);
    }

    /// Registers the listeners, and the timer that ends a pause, under one token.
    pub(crate) fn register(&self, poller: &Poller, token: u64) -> io::Result<()> {
        for (listener, _) in &self.listeners {
            poller.register(listener, token, Interest::Read)?;
        }
        poller.register(&self.retry_timer, token, Interest::Read)
    }

    /// Takes the listeners that were bound in place of the old ones.
    pub(crate) fn take_new_listeners(&mut self, poller: &Poller, token: u64) {
        let mut rebound = Vec::new();
        self.rebound.take(&mut rebound);
        for (listener, tls_mode) in rebound {
            self.listeners.retain(|(_, other)| *other != tls_mode);
            let Some(listener) = listener else { continue };
            if let Err(error) = poller.register(&listener, token, Interest::Read) {
                tracing::error!(code = "RK7001", %error, "cannot poll the new client port; restart this server");
            }
            self.listeners.push((listener, tls_mode));
            self.may_have_connections = true;
        }
    }

    /// The poller has reported the token.
    pub(crate) fn on_ready(&mut self) {
        self.may_have_connections = true;
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.may_have_connections
    }

    /// Accepts waiting connections. Those for this executor's shard go to `local`; [`Acceptor::send_to_shards`] sends
    /// the others. Returns whether there were any.
    pub(crate) fn turn(&mut self, machine: &mut Shard, now: Now, local: &mut Vec<Arrival>) -> bool {
        if !std::mem::take(&mut self.may_have_connections) {
            return false;
        }
        if now.mono.millis_since(self.last_retry) >= RETRY_MS {
            self.last_retry = now.mono;
            for (arrival, since) in std::mem::take(&mut self.over_limit) {
                self.admit(arrival, since, machine, now, local);
            }
        }
        let earned_quota =
            self.quota_exhausted_at.take().map_or(0, |since| now.mono.micros_since(since) / ACCEPT_MICROS);
        let (mut has_accepted, quota) = (false, (earned_quota as usize).clamp(ACCEPTS_PER_TURN, ACCEPTS_PER_TURN_MAX));
        // Each port has its own share, so that a storm at one leaves the other open.
        for index in 0..self.listeners.len() {
            let mut accepted = 0;
            while accepted < quota {
                if self.awaits_descriptors(now.mono) {
                    self.schedule_retry();
                    return has_accepted || accepted > 0;
                }
                match self.listeners[index].0.accept() {
                    Ok((stream, mut peer)) => {
                        peer.set_ip(peer.ip().to_canonical());
                        accepted += 1;
                        let tls_mode = self.listeners[index].1;
                        self.assign(
                            Arrival { stream, peer, tls_mode, uses_reserved_descriptor: false },
                            machine,
                            now,
                            local,
                        );
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => {
                        self.on_accept_error(&error, now);
                        break;
                    }
                }
            }
            has_accepted |= accepted > 0;
            if accepted == quota {
                (self.may_have_connections, self.quota_exhausted_at) = (true, Some(now.mono));
            }
        }
        if !self.may_have_connections {
            self.descriptors_short_since = None;
        }
        if !self.over_limit.is_empty() {
            self.schedule_retry();
        }
        has_accepted
    }

    /// Sends the other executors their new connections. Returns how many.
    pub(crate) fn send_to_shards(&mut self) -> usize {
        self.routes.iter_mut().map(|route| if let Route::Remote(outbox) = route { outbox.send() } else { 0 }).sum()
    }

    /// Whether every shard has polled its sockets after `since`. If a limit is still reached then, closed connections
    /// are not the cause.
    fn all_shards_polled_since(&self, since: Instant) -> bool {
        // Half-closed connections that were just admitted will free their slots soon, so wait for them too.
        let since = self.half_closed_done_at.clamp(since, since.plus_ms(POSTPONED_MS_MAX));
        self.loads.iter().all(|load| load.polled_until_micros.load(Relaxed) > since.0)
    }

    fn free_and_reserved_descriptors(&self) -> (usize, usize) {
        let admitted: usize = self.loads.iter().map(|load| load.connections.load(Relaxed)).sum();
        (
            self.client_descriptors_max.saturating_sub(admitted + self.over_limit.len()),
            RESERVED_DESCRIPTORS.min(self.client_descriptors_max / 8),
        )
    }

    /// Whether to leave new connections in the kernel's queue for now. That is so when only reserved descriptors are
    /// left, and some shard has not polled its sockets since then. That shard may find closed connections and free
    /// their descriptors.
    fn awaits_descriptors(&mut self, now: Instant) -> bool {
        let (free, reserved) = self.free_and_reserved_descriptors();
        if free > reserved {
            return false;
        }
        let since = *self.descriptors_short_since.get_or_insert(now);
        if now >= self.refuses_at_once_until && !self.all_shards_polled_since(since) {
            return true;
        }
        self.refuses_at_once_until = now.plus_ms(REFUSE_AT_ONCE_MS);
        false
    }

    /// Checks that a descriptor is available for a new connection, applies the quotas for reserved descriptors, and
    /// passes the connection on to `admit`.
    fn assign(&mut self, mut arrival: Arrival, machine: &mut Shard, now: Now, local: &mut Vec<Arrival>) {
        if arrival.is_abandoned() {
            return machine.count(Counter::ConnectionDropCount);
        }
        let peer = arrival.peer;
        let (free, reserved) = self.free_and_reserved_descriptors();
        arrival.uses_reserved_descriptor = free <= reserved;
        if arrival.uses_reserved_descriptor {
            self.warn_throttled(now, "RK4002", || {
                format!("new sessions are refused for lack of descriptors; {RAISE_LIMIT_ADVICE}")
            });
            let recent_uses = self
                .recent_reserve_users
                .iter()
                .filter(|(ip, at)| *ip == peer.ip() && now.mono.millis_since(*at) < 1_000);
            if free == 0
                || !peer.ip().is_loopback() && (free <= reserved / 2 || recent_uses.count() >= RESERVE_USES_PER_SECOND)
            {
                return machine.on_refused(peer.ip(), NO_DESCRIPTORS, now);
            }
            self.recent_reserve_users.push_front((peer.ip(), now.mono));
            self.recent_reserve_users.truncate(RESERVED_DESCRIPTORS * RESERVE_USES_PER_SECOND);
        }
        self.admit(arrival, now.mono, machine, now, local);
    }

    /// Gives a connection that was accepted at `since` to a shard, refuses it, or lets it wait in `over_limit`.
    fn admit(&mut self, arrival: Arrival, since: Instant, machine: &mut Shard, now: Now, local: &mut Vec<Arrival>) {
        let peer = arrival.peer;
        if let Err(reason) = self.admission.admit(peer.ip()) {
            // `free` already excludes the `over_limit` connections. So they get at most half of the descriptors that
            // are left, and other addresses can still connect.
            let (free, reserved) = self.free_and_reserved_descriptors();
            if self.over_limit.len() < OVER_LIMIT_MAX.min(free.saturating_sub(reserved))
                && !self.all_shards_polled_since(since)
            {
                return self.over_limit.push((arrival, since));
            }
            machine.on_refused(peer.ip(), reason, now);
            sockets::reset_on_close(&arrival.stream);
            return self.warn_throttled(now, "RK4001", || format!("refused a connection from {peer}: {reason}"));
        }
        let has_waited = since < now.mono || self.descriptors_short_since.is_some();
        // A client that has already closed its sending side (`has_ended`), such as `echo ruok | nc`, frees its slot
        // after one answer. Postpone refusals until then, because another waiting client can have the slot.
        if has_waited && !arrival.uses_reserved_descriptor && has_ended(&arrival.stream) {
            self.half_closed_done_at = now.mono.plus_ms(FOUR_LETTER_WORD_MS);
        }
        let shard = self.least_loaded();
        self.loads[shard].connections.fetch_add(1, Relaxed);
        self.next_shard = (shard + 1) % self.routes.len();
        match &mut self.routes[shard] {
            Route::Local => local.push(arrival),
            Route::Remote(outbox) => outbox.push(arrival),
        }
    }

    /// The shard with the fewest connections. If several have the fewest, they get new ones in turn.
    fn least_loaded(&self) -> usize {
        let count = self.routes.len();
        let round_robin = (0..count).map(|step| (self.next_shard + step) % count);
        round_robin.min_by_key(|&shard| self.loads[shard].connections.load(Relaxed)).expect("a server has a shard")
    }

    fn on_accept_error(&mut self, error: &io::Error, now: Now) {
        let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
        if exhausted.iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error())) {
            self.schedule_retry();
            self.warn_throttled(now, "RK4002", || format!("cannot accept connections: {error}; {RAISE_LIMIT_ADVICE}"));
        } else {
            // The connection failed before it was accepted (ECONNABORTED and similar). The next one may be good.
            self.may_have_connections = true;
        }
    }

    fn schedule_retry(&self) {
        self.retry_timer.fire_after(Duration::from_millis(RETRY_MS));
    }

    fn warn_throttled(&mut self, now: Now, code: &str, what: impl FnOnce() -> String) {
        if let Some(left_out) = self.warning_throttle.allow(now.mono) {
            tracing::warn!(code, left_out, "{}", what());
        }
    }
}

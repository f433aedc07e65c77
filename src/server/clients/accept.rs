//! Accepts new connections. One acceptor, on the first shard's executor, gives each connection to the shard with the
//! fewest.
//!
//! With a listening socket for each core (SO_REUSEPORT) the kernel would choose by a hash. With ten clients some cores
//! might get none.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkeeper_config::Config;
use ringkeeper_machines::shard;
use ringkeeper_wire::base::{Instant, Now, limits};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use super::sockets;
use crate::executor::engine::{Interest, Poller, Timer};
use crate::executor::mailbox::Route;
use crate::peers::Rebound;

/// The limits for connections: of the whole server, and of one address.
pub trait Admission: Send + Sync {
    /// Counts a connection from `peer`, unless a limit forbids it. For each `Ok`, `release` must be called once.
    fn admit(&self, peer: IpAddr) -> Result<(), Refusal>;
    fn release(&self, peer: IpAddr);
}

/// The limit that was reached, as text for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal(pub String);

/// No limits for connections.
pub struct NoLimits;

impl Admission for NoLimits {
    fn admit(&self, _peer: IpAddr) -> Result<(), Refusal> {
        Ok(())
    }
    fn release(&self, _peer: IpAddr) {}
}

/// The acceptor's limits, shared with the shards that give places back.
pub struct ConnectionLimits(Mutex<shard::Admission>);

impl ConnectionLimits {
    pub fn new(config: &Config) -> ConnectionLimits {
        ConnectionLimits(Mutex::new(shard::Admission::new(config.client.max_client_cnxns, config.client.max_cnxns)))
    }

    pub fn retune(&self, config: &Config) {
        self.0.lock().expect("no holder panics").retune(config.client.max_client_cnxns, config.client.max_cnxns);
    }
}

impl Admission for ConnectionLimits {
    fn admit(&self, peer: IpAddr) -> Result<(), Refusal> {
        let why = match self.0.lock().expect("no holder panics").admit(peer) {
            Ok(()) => return Ok(()),
            Err(shard::Refusal::TooMany) => "maxCnxns connections are open",
            Err(shard::Refusal::TooManyFromAddress) => "maxClientCnxns connections from this address are open",
        };
        Err(Refusal(why.to_owned()))
    }

    fn release(&self, peer: IpAddr) {
        self.0.lock().expect("no holder panics").release(peer);
    }
}

/// The protocol of clients at a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TlsMode {
    Plain,
    Tls,
    /// Plain or TLS: the first byte tells which (parity TL-06).
    Either,
}

/// SO_KEEPALIVE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeepAlive {
    On,
    Off,
}

impl From<bool> for KeepAlive {
    fn from(is_on: bool) -> KeepAlive {
        if is_on { KeepAlive::On } else { KeepAlive::Off }
    }
}

/// A listening socket for clients, and their protocol.
pub type ClientListener = (TcpListener, TlsMode);

/// An admitted connection on its way to its shard.
#[derive(Debug)]
pub struct Arrival {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    pub tls_mode: TlsMode,
    /// The server is full: this connection may only ask a four-letter word.
    pub is_spare: bool,
}

/// How a new connection reaches its shard.
pub type ShardRoute = Route<Arrival>;

/// Accepts connections for all shards. Lives on: the core of the first shard.
pub struct Acceptor {
    listeners: Vec<ClientListener>,
    /// A new list of servers may give the port that is not for TLS alone another address.
    rebound: Rebound<ClientListener>,
    routes: Vec<ShardRoute>,
    loads: Vec<Arc<AtomicUsize>>,
    admission: Arc<dyn Admission>,
    /// The shard that gets the next connection if several have the fewest.
    next: usize,
    retry: Timer,
    /// For how many connections there are file descriptors, besides those that the server needs itself.
    capacity: usize,
    /// Connections may wait to be accepted.
    pending: bool,
    /// When the last turn began, if it has left connections waiting.
    behind_since: Option<Instant>,
    /// The hosts that have last got spare descriptors, the newest first.
    spared: VecDeque<(IpAddr, Instant)>,
    last_warning: Option<Instant>,
    left_out: u64,
}

/// How many connections are accepted in one turn. A new connection costs about 50 us until it has a session, most of it
/// in the turns that follow. So while a thousand clients connect at once, a turn takes only half a millisecond longer,
/// and other clients are served in between.
const ACCEPTS_PER_TURN: usize = 8;
/// After a long turn, one is accepted for each of these. The kernel's queue is oldest first, and hides who has left.
const ACCEPT_MICROS: u64 = 300;
const ACCEPTS_PER_TURN_MAX: usize = 256;

/// The last descriptors are for probes and operators. Other hosts get only half, and each a few per second.
const SPARE_DESCRIPTORS: usize = 32;
const SPARES_PER_SECOND: usize = 8;
const RAISE_LIMIT: &str = "raise the limit of open files (ulimit -n, LimitNOFILE=)";

/// The pause when there are no more file descriptors, in milliseconds (RT-85).
const EXHAUSTED_PAUSE_MS: u64 = 10;

/// The least time between two log lines about refused connections, in milliseconds.
const WARNING_INTERVAL_MS: u64 = 1_000;

/// Binds a port. `backlog` is as in `listen(2)`; the kernel limits it to net.core.somaxconn.
///
/// Accepted connections inherit the options of the listening socket (tcp(7), socket(7)) at the moment of the TCP
/// handshake. The kernel shakes hands as soon as the socket listens, long before the server has read its data. So all
/// options are set before that.
pub fn listen(address: SocketAddr, backlog: i32, keepalive: KeepAlive) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // As with Java's sockets, `::` accepts IPv4, too.
        socket.set_only_v6(false)?;
    }
    // Each reply is written at once. To wait for more bytes for the same segment would only delay the client.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(keepalive == KeepAlive::On)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Whether this machine has IPv6.
pub fn ipv6_exists() -> bool {
    TcpListener::bind((std::net::Ipv6Addr::LOCALHOST, 0)).is_ok()
}

impl Acceptor {
    /// `descriptors`: how many file descriptors this process may have.
    pub fn new(
        (listeners, rebound): (Vec<ClientListener>, Rebound<ClientListener>),
        routes: Vec<ShardRoute>,
        loads: Vec<Arc<AtomicUsize>>,
        admission: Arc<dyn Admission>,
        descriptors: u64,
    ) -> io::Result<Acceptor> {
        assert_eq!(routes.len(), loads.len());
        let retry = Timer::new()?;
        Ok(Acceptor {
            listeners,
            rebound,
            routes,
            loads,
            admission,
            next: 0,
            capacity: descriptors.saturating_sub(limits::DESCRIPTORS_KEPT).max(1) as usize,
            retry,
            pending: true,
            behind_since: None,
            spared: VecDeque::new(),
            last_warning: None,
            left_out: 0,
        })
    }

    /// Reserves descriptors for connections that are not those of clients.
    pub fn reserve_descriptors(&mut self, descriptors: usize) {
        self.capacity = self.capacity.saturating_sub(descriptors).max(1);
    }

    /// Registers the listeners, and the timer that ends a pause, under one token.
    pub fn register(&self, poller: &Poller, token: u64) -> io::Result<()> {
        for (listener, _) in &self.listeners {
            poller.register(listener, token, Interest::Read)?;
        }
        poller.register(&self.retry, token, Interest::Read)
    }

    /// Takes a listener that was bound in place of the old one.
    pub fn take_rebound(&mut self, poller: &Poller, token: u64) {
        let mut rebound = Vec::new();
        self.rebound.take(&mut rebound);
        let Some(listeners) = rebound.pop() else { return };
        if let Err(error) =
            listeners.iter().try_for_each(|(listener, _)| poller.register(listener, token, Interest::Read))
        {
            tracing::error!(code = "RK7001", %error, "cannot poll the new client port; restart this server");
        }
        self.listeners.retain(|(_, tls_mode)| *tls_mode == TlsMode::Tls);
        self.listeners.extend(listeners);
        self.pending = true;
    }

    /// The poller has reported the token.
    pub fn on_ready(&mut self) {
        self.pending = true;
    }

    pub fn has_pending(&self) -> bool {
        self.pending
    }

    /// Accepts waiting connections. Those for this executor's shard go to `local`; [`Acceptor::send_to_shards`] sends
    /// the others. Returns whether there were any.
    pub fn turn(&mut self, now: Now, local: &mut Vec<Arrival>) -> bool {
        if !std::mem::take(&mut self.pending) {
            return false;
        }
        let due = self.behind_since.take().map_or(0, |since| now.mono.micros_since(since) / ACCEPT_MICROS);
        let (mut has_accepted, most) = (false, (due as usize).clamp(ACCEPTS_PER_TURN, ACCEPTS_PER_TURN_MAX));
        // Each port has its own share, so that a storm at one leaves the other open.
        for index in 0..self.listeners.len() {
            let mut accepted = 0;
            while accepted < most {
                match self.listeners[index].0.accept() {
                    Ok((stream, mut peer)) => {
                        peer.set_ip(peer.ip().to_canonical());
                        accepted += 1;
                        let tls_mode = self.listeners[index].1;
                        self.assign(Arrival { stream, peer, tls_mode, is_spare: false }, now, local);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => {
                        self.on_accept_error(&error, now);
                        break;
                    }
                }
            }
            has_accepted |= accepted > 0;
            if accepted == most {
                (self.pending, self.behind_since) = (true, Some(now.mono));
            }
        }
        has_accepted
    }

    /// Sends the other executors their new connections. Returns how many.
    pub fn send_to_shards(&mut self) -> usize {
        self.routes.iter_mut().map(|route| if let Route::Remote(outbox) = route { outbox.send() } else { 0 }).sum()
    }

    fn assign(&mut self, mut arrival: Arrival, now: Now, local: &mut Vec<Arrival>) {
        let peer = arrival.peer;
        let free = self.capacity.saturating_sub(self.loads.iter().map(|load| load.load(Relaxed)).sum());
        let spare = SPARE_DESCRIPTORS.min(self.capacity / 8);
        arrival.is_spare = free <= spare;
        if arrival.is_spare {
            self.warn_throttled(now, "RK4002", || {
                format!("new sessions are refused for lack of descriptors; {RAISE_LIMIT}")
            });
            let had = self.spared.iter().filter(|(ip, at)| *ip == peer.ip() && now.mono.millis_since(*at) < 1_000);
            if free == 0 || !peer.ip().is_loopback() && (free <= spare / 2 || had.count() >= SPARES_PER_SECOND) {
                return;
            }
            self.spared.push_front((peer.ip(), now.mono));
            self.spared.truncate(SPARE_DESCRIPTORS * SPARES_PER_SECOND);
        }
        if let Err(Refusal(reason)) = self.admission.admit(peer.ip()) {
            sockets::abort(&arrival.stream);
            return self.warn_throttled(now, "RK4001", || format!("refused a connection from {peer}: {reason}"));
        }
        let shard = self.least_loaded();
        self.loads[shard].fetch_add(1, Relaxed);
        self.next = (shard + 1) % self.routes.len();
        match &mut self.routes[shard] {
            Route::Local => local.push(arrival),
            Route::Remote(outbox) => outbox.push(arrival),
        }
    }

    /// The shard with the fewest connections. If several have the fewest, they get new ones in turn.
    fn least_loaded(&self) -> usize {
        let count = self.routes.len();
        let turn = (0..count).map(|step| (self.next + step) % count);
        turn.min_by_key(|&shard| self.loads[shard].load(Relaxed)).expect("a server has a shard")
    }

    fn on_accept_error(&mut self, error: &io::Error, now: Now) {
        let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
        if exhausted.iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error())) {
            self.pause();
            self.warn_throttled(now, "RK4002", || format!("cannot accept connections: {error}; {RAISE_LIMIT}"));
        } else {
            // The connection failed before it was accepted (ECONNABORTED and similar). The next one may be good.
            self.pending = true;
        }
    }

    fn pause(&self) {
        self.retry.fire_after(Duration::from_millis(EXHAUSTED_PAUSE_MS));
    }

    fn warn_throttled(&mut self, now: Now, code: &str, what: impl FnOnce() -> String) {
        if self.last_warning.is_some_and(|last| now.mono.millis_since(last) < WARNING_INTERVAL_MS) {
            self.left_out += 1;
            return;
        }
        self.last_warning = Some(now.mono);
        tracing::warn!(code, left_out = std::mem::take(&mut self.left_out), "{}", what());
    }
}

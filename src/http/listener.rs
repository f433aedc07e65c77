//! The HTTP listeners: connection limits, TLS and idle timeouts.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ringkeeper_auth::tls;
use ringkeeper_state::mail::metrics::{Counter, Limit};
use ringkeeper_sys::admin_key;
use ringkeeper_sys::socket::has_ended;
use ringkeeper_wire::base::limits;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;

use super::{Control, Machines, routes};
use crate::locked;

/// Returns the current certificates for a new handshake.
pub type Keys = Box<dyn Fn() -> Arc<tls::Context> + Send + Sync>;

/// The purpose of a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Admin,
    Metrics,
}

/// A port that is bound already.
pub struct HttpListener {
    /// The socket must be non-blocking.
    pub listener: std::net::TcpListener,
    pub purpose: Purpose,
    pub speaks_plain: bool,
    /// `None`: it speaks no TLS.
    pub keys: Option<Keys>,
}

/// The other end of a connection. Every request has it as an extension.
#[derive(Clone, Debug)]
pub struct Caller {
    pub address: SocketAddr,
    /// Whether the connection begins on this host. A proxy may still have forwarded it.
    pub is_local: bool,
    pub is_tls: bool,
    /// The subject of the caller's verified client certificate.
    pub certificate: Option<String>,
    socket: Weak<Mutex<TcpStream>>,
}

impl Caller {
    pub fn of(request: &Parts) -> &Caller {
        request.extensions.get().expect("the edge adds it to every request")
    }

    /// Waits until the caller has closed its side of the connection. That does not cancel a handler, because `nc` does
    /// it and still waits for the answer.
    pub async fn closed(&self) {
        while self.socket.upgrade().is_some_and(|socket| !has_ended(&*locked(&socket))) {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The state that the connections of one port share.
struct Port {
    router: Router,
    purpose: Purpose,
    speaks_plain: bool,
    keys: Option<Keys>,
    idle: Duration,
    machines: Machines,
}

/// Starts the task that accepts the listener's connections.
pub(crate) fn open(http_listener: HttpListener, pages: Router, control: &Control) -> io::Result<()> {
    let HttpListener { listener, purpose, speaks_plain, keys } = http_listener;
    let idle = control.idle_timeout();
    let mut router = routes::router(purpose, control);
    if listener.local_addr()?.ip().to_canonical().is_loopback() {
        router = router.layer(axum::middleware::from_fn_with_state(control.clone(), super::authorization::check_host));
    }
    // Merged after the layer above, because the console's pages check the host name themselves.
    router = router.merge(pages);
    if purpose == Purpose::Admin {
        router = router.layer(axum::middleware::from_fn_with_state(control.clone(), super::sasl::negotiate));
        router = router.layer(axum::middleware::from_fn_with_state(control.clone(), super::refused_snapshots::observe));
    }
    let port = Port { router, purpose, speaks_plain, keys, idle, machines: control.machines.clone() };
    tokio::spawn(accept(TcpListener::from_std(listener)?, Arc::new(port)));
    Ok(())
}

/// Whether a TLS handshake or a request is under way.
type BusyFlag = Arc<AtomicBool>;

struct Connection {
    from: IpAddr,
    accepted_at: Instant,
    is_busy: BusyFlag,
    /// Weak, because the connection's task owns the socket.
    socket: Weak<Mutex<TcpStream>>,
    task: JoinHandle<io::Result<()>>,
}

/// A connection that is being served is protected from eviction until it is this old.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// The accept loop yields after this many refusals, so that a flood cannot starve the open connections.
const REFUSALS_PER_YIELD: u64 = 4;

impl Connection {
    fn has_ended(&self) -> bool {
        self.socket.upgrade().is_none_or(|socket| has_ended(&*locked(&socket)))
    }

    /// Whether this connection may stay although the port is full and `newcomer` wants in. `open_addresses` has the
    /// address of every open connection.
    ///
    /// A connection is protected while it is being served and is younger than `EVICTION_GRACE`. Otherwise a flood would
    /// evict every caller before it got its answer. The protection does not apply in two cases:
    ///
    /// - This connection's address has at least two more connections than the newcomer's address.
    /// - The newcomer is on loopback, and this connection is not.
    fn is_protected_from(&self, newcomer: IpAddr, open_addresses: &[IpAddr]) -> bool {
        let count = |address| open_addresses.iter().filter(|it| **it == address).count();
        let must_yield = count(newcomer) + 1 < count(self.from) || newcomer.is_loopback() && !self.from.is_loopback();
        self.is_busy.load(Relaxed) && self.accepted_at.elapsed() < EVICTION_GRACE && !must_yield
    }
}

/// Chooses the connection to evict when the port is at its limit. `None` means that the new connection is refused.
fn choose_eviction(open: &[Connection], newcomer: IpAddr) -> Option<usize> {
    let addresses: Vec<IpAddr> = open.iter().map(|it| it.from).collect();
    let evicted = connection_to_evict(&addresses);
    // Prefer to evict a connection that its caller has closed. However, `nc` closes only its sending side and still
    // waits for the answer, which looks the same here. So pick a closed connection only if its address has further
    // connections, or if it is the regular candidate anyway.
    let is_one_of_several = |at: usize| addresses.iter().filter(|it| **it == addresses[at]).count() > 1;
    let ended = (0..open.len()).find(|&at| open[at].has_ended() && (at == evicted || is_one_of_several(at)));
    ended.or_else(|| (!open[evicted].is_protected_from(newcomer, &addresses)).then_some(evicted))
}

/// Adds the hits of the connection limit to the metrics. A separate task, so that accepting never waits for the
/// replica.
async fn count_limit_hits(mut hits: watch::Receiver<u64>, machines: Machines) {
    let mut counted = 0;
    while hits.changed().await.is_ok() {
        let total = *hits.borrow_and_update();
        machines.note(move |metrics| (counted..total).for_each(|_| metrics.meet(Limit::HttpConnections))).await;
        counted = total;
    }
}

async fn accept(listener: TcpListener, port: Arc<Port>) {
    // Oldest first.
    let mut open: Vec<Connection> = Vec::new();
    let mut refused = 0u64;
    let limit_hits = watch::Sender::new(0);
    tokio::spawn(count_limit_hits(limit_hits.subscribe(), port.machines.clone()));
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // No descriptor is free, or the caller has gone already.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        open.retain(|it| !it.task.is_finished());
        if open.len() >= limits::HTTP_CONNECTIONS_MAX {
            limit_hits.send_modify(|count| *count += 1);
            let Some(evicted) = choose_eviction(&open, from.ip()) else {
                refused += 1;
                drop(stream);
                if refused.is_multiple_of(REFUSALS_PER_YIELD) {
                    tokio::task::yield_now().await;
                }
                continue;
            };
            open.remove(evicted).task.abort();
        }
        let is_busy = BusyFlag::default();
        let stream = Arc::new(Mutex::new(stream));
        let socket = Arc::downgrade(&stream);
        let task = tokio::spawn(detect_protocol(stream, from, is_busy.clone(), port.clone()));
        open.push(Connection { from: from.ip(), accepted_at: Instant::now(), is_busy, socket, task });
        // Let the new connection start before the next one can evict it.
        tokio::task::yield_now().await;
    }
}

/// The connection to evict: the oldest of the address that has the most. So a probe gets in, however many connections
/// another address holds.
pub fn connection_to_evict(addresses: &[IpAddr]) -> usize {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
    addresses.iter().for_each(|address| *counts.entry(*address).or_default() += 1);
    let most = counts.values().max();
    addresses.iter().position(|address| counts.get(address) == most).unwrap_or(0)
}

/// Detects TLS or plain HTTP, and serves the connection. An error only ends this connection.
async fn detect_protocol(
    stream: Arc<Mutex<TcpStream>>,
    address: SocketAddr,
    is_busy: BusyFlag,
    port: Arc<Port>,
) -> io::Result<()> {
    let is_local = admin_key::is_local(locked(&stream).local_addr()?, address);
    let mut first = [0];
    timeout(port.idle, poll_fn(|cx| locked(&stream).poll_peek(cx, &mut ReadBuf::new(&mut first)))).await??;
    let socket = Arc::downgrade(&stream);
    let stream = TimedWrites { stream, idle_timeout: port.idle, write_timeout: None };
    match &port.keys {
        Some(keys) if first[0] == tls::HANDSHAKE || !port.speaks_plain => {
            // Skip the expensive handshake if the caller has already closed the connection.
            if has_ended(&*locked(&stream.stream)) {
                return Ok(());
            }
            let handshake = async {
                let hello = LazyConfigAcceptor::new(Default::default(), stream).await?;
                is_busy.store(true, Relaxed);
                hello.into_stream(keys().for_callers()).await
            };
            let stream = timeout(port.idle, handshake).await??;
            let peer_certificate =
                stream.get_ref().1.peer_certificates().and_then(|chain| tls::Facts::of(chain.first()?));
            serve(
                stream,
                Caller {
                    address,
                    is_local,
                    is_tls: true,
                    certificate: peer_certificate.and_then(|facts| facts.identity),
                    socket,
                },
                is_busy,
                &port,
            )
            .await
        }
        keys => {
            // Count plaintext connections to an admin port that also offers TLS.
            if keys.is_some() && port.purpose == Purpose::Admin {
                port.machines.count(Counter::InsecureAdminCount).await;
            }
            serve(stream, Caller { address, is_local, is_tls: false, certificate: None, socket }, is_busy, &port).await
        }
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    caller: Caller,
    is_busy: BusyFlag,
    port: &Port,
) -> io::Result<()> {
    let router = TowerToHyperService::new(port.router.clone());
    let is_tls = caller.is_tls;
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller.clone());
        let (answer, is_busy) = (router.call(request), is_busy.clone());
        is_busy.store(true, Relaxed);
        async move {
            let mut answer = answer.await;
            is_busy.store(false, Relaxed);
            if let (true, Ok(answer)) = (is_tls, &mut answer) {
                let hsts = HeaderValue::from_static("max-age=86400; includeSubDomains");
                answer.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, hsts);
            }
            answer
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(port.idle)
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
        // A long response body holds a permit that limits memory use. If hyper copied the body into its own buffer, the
        // permit would be released before the bytes were sent. Vectored writes avoid that copy.
        .writev(true)
        // `nc` closes its sending side after the request, and still waits for the answer.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

/// A socket whose writes fail when the caller has read nothing for too long.
struct TimedWrites {
    stream: Arc<Mutex<TcpStream>>,
    idle_timeout: Duration,
    /// The timeout of the write that is currently blocked, if any.
    write_timeout: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for TimedWrites {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *locked(&self.stream)).poll_read(cx, into)
    }
}

impl AsyncWrite for TimedWrites {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let TimedWrites { stream, idle_timeout, write_timeout } = &mut *self;
        let written = Pin::new(&mut *locked(stream)).poll_write_vectored(cx, pieces);
        if written.is_ready() {
            *write_timeout = None;
            return written;
        }
        write_timeout
            .get_or_insert_with(|| Box::pin(sleep(*idle_timeout)))
            .as_mut()
            .poll(cx)
            .map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *locked(&self.stream)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *locked(&self.stream)).poll_shutdown(cx)
    }
}

//! Dials another member. All of the member's addresses are tried, and the first that connects wins.
//!
//! The addresses of one host name are tried with a short delay between them. A losing attempt is closed without sending
//! anything.
//!
//! Members recognize each other by their addresses in the list of servers, so the socket is bound to this member's
//! listed address. If that fails, the kernel chooses the source address.
//!
//! A name's cached addresses are tried at once, in parallel with a new DNS lookup. They may belong to another server by
//! now, so nothing is sent until the lookup has answered or `LOOKUP_MS` has passed. If a late answer shows that the
//! address is stale, the link is closed.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};

use ringkeeper_wire::base::{Instant, LinkId, Now, PeerAddress};
use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use super::link::Conn;
use super::resolve::LookupFor;
use super::transport::Transport;
use super::{Link, LinkEvent, LinkState, Peers, TokenOwner, dialling, routes, token, warn_throttled};
use crate::executor::engine::{Interest, Poller};
use crate::listen::KeepAlive;

/// An outgoing connection that is being opened.
pub(super) struct Dial {
    pub deadline: Instant,
    timeout_ms: u64,
    /// The host of each of the member's addresses.
    pub hosts: Vec<String>,
    pub pending_lookups: usize,
    /// A dial of cached addresses waits for the pending lookups until this time, before it succeeds or fails.
    pub lookup_deadline: Option<Instant>,
    uses_cached_addresses: bool,
    /// Connections in progress: the poller's serial number, the socket and the destination.
    pub attempts: Vec<(u32, TcpStream, SocketAddr)>,
    /// Further candidates, in case the first do not answer.
    pub delayed_candidates: VecDeque<Candidate>,
    pub last_start: Instant,
}

/// An address to dial.
#[derive(Clone, Copy)]
pub(super) enum Candidate {
    /// From this member's listed address, if it has one that fits.
    FromListedAddress(SocketAddr),
    /// From the source address that the kernel chooses.
    FromDefaultAddress(SocketAddr),
}

/// The delay before the next address of a name is tried in parallel.
pub(super) const STAGGER_MS: u64 = 250;

/// A healthy name server answers within this time.
pub(super) const LOOKUP_MS: u64 = 100;

impl Dial {
    pub(super) fn new(to: &[PeerAddress], now: Instant, timeout_ms: u64) -> Dial {
        Dial {
            deadline: now.plus_ms(timeout_ms),
            timeout_ms,
            hosts: to.iter().map(|address| address.host.clone()).collect(),
            pending_lookups: 0,
            lookup_deadline: None,
            uses_cached_addresses: false,
            attempts: Vec::new(),
            delayed_candidates: VecDeque::new(),
            last_start: now,
        }
    }

    /// Whether all attempts have failed and no further address can be expected.
    pub(super) fn is_exhausted(&self) -> bool {
        // Without cached addresses, the dial must wait for DNS. With them, it waits only until `lookup_deadline`, which
        // the tick clears when that time has passed.
        let awaits_names = self.pending_lookups > 0 && (self.lookup_deadline.is_some() || !self.uses_cached_addresses);
        !awaits_names && self.attempts.is_empty() && self.delayed_candidates.is_empty()
    }
}

/// Begins to connect without waiting for it.
///
/// Errors: refused at once (no route, no descriptor, `from` is not of this machine).
pub(super) fn connect(from: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    if let Some(from) = from {
        socket.bind(&SocketAddr::new(from, 0).into())?;
    }
    match socket.connect(&to.into()) {
        Ok(()) => {}
        Err(error) if error.raw_os_error() == Some(Errno::INPROGRESS.raw_os_error()) => {}
        Err(error) => return Err(error),
    }
    Ok(socket.into())
}

/// The result of an attempt that the poller has reported; `None` while it is still connecting.
pub(super) fn outcome(stream: &TcpStream) -> Option<io::Result<()>> {
    if let Err(error) = stream.take_error().and_then(|error| error.map_or(Ok(()), Err)) {
        return Some(Err(error));
    }
    match (stream.peer_addr(), stream.local_addr()) {
        // A connect to an unused local port can connect the socket to itself (TCP simultaneous open).
        (Ok(peer), Ok(own)) if peer == own => Some(Err(io::ErrorKind::ConnectionRefused.into())),
        (Ok(_), _) => Some(Ok(())),
        (Err(error), _) if error.kind() == io::ErrorKind::NotConnected => None,
        (Err(error), _) => Some(Err(error)),
    }
}

/// "connection refused", without the error's number.
fn error_text(error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Limits the unsent bytes in the kernel, because a ping cannot overtake them.
const UNSENT_BYTES_MAX: u32 = 512 << 10;

/// The options of every connection between members.
pub(super) fn set_socket_options(stream: &TcpStream, keepalive: KeepAlive) {
    // Packets are written whole; waiting for more of them to share a segment only delays the peer.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    if keepalive == KeepAlive::On {
        let _ = SockRef::from(stream).set_keepalive(true);
    }
}

impl Peers {
    /// Starts connecting. Outgoing links have even ids, and accepted links odd ids.
    pub(super) fn dial(&mut self, id: LinkId, to: Vec<PeerAddress>, timeout_ms: u64, poller: &Poller, now: Now) {
        assert!(id.0.is_multiple_of(2), "{id:?} is not a number for a link that is dialled");
        let link = Link::new(LinkState::Dialling(Dial::new(&to, now.mono, timeout_ms)));
        assert!(self.links.insert(id, link).is_none(), "{id:?} is in use");
        for address in to {
            if let Ok(ip) = address.host.parse() {
                self.attempt(id, Candidate::FromListedAddress(SocketAddr::new(ip, address.port)), poller, now.mono);
            } else {
                // An address that the member itself has announced, with a signature, needs no confirmation by DNS.
                if let Some(ip) = self.allowlist.proven_address(&address.host) {
                    self.attempt(id, Candidate::FromListedAddress(SocketAddr::new(ip, address.port)), poller, now.mono);
                }
                let cached = self.allowlist.cached_addresses(&address.host).iter();
                let cached = Vec::from_iter(cached.map(|ip| SocketAddr::new(*ip, address.port)));
                let Some(Link { state: LinkState::Dialling(dial), unconfirmed_addresses, .. }) =
                    self.links.get_mut(&id)
                else {
                    return;
                };
                dial.pending_lookups += 1;
                if !cached.is_empty() {
                    (dial.uses_cached_addresses, dial.lookup_deadline) = (true, Some(now.mono.plus_ms(LOOKUP_MS)));
                }
                unconfirmed_addresses.extend(cached.iter().map(|at| (address.clone(), *at)));
                self.attempt_staggered(id, cached, poller, now.mono);
                self.resolver.submit((LookupFor::Dial(id), address));
            }
        }
        self.fail_if_exhausted(id);
    }

    pub(super) fn take_dns_answers(&mut self, poller: &Poller, now: Now) {
        for answer in self.resolver.take_news() {
            self.allowlist.on_answer(answer.asker, &answer.asked.host, &answer.found);
            let LookupFor::Dial(link) = answer.asker else { continue };
            self.on_lookup(link, &answer.asked, answer.found, poller, now);
        }
    }

    /// Handles a DNS answer: drops the cached addresses that it shows to be stale, and tries the new addresses.
    fn on_lookup(
        &mut self,
        id: LinkId,
        asked: &PeerAddress,
        found: Result<Vec<SocketAddr>, String>,
        poller: &Poller,
        now: Now,
    ) {
        if let Err(why) = &found {
            warn_throttled(&mut self.warning_throttle, now, "RK3002", || {
                format!("the host of a member, {}, has no address: {why}; correct the server line or DNS", asked.host)
            });
        }
        let Some(link) = self.links.get_mut(&id) else { return };
        // `dialled_cached` has the cached addresses that were dialled for this name. A failed lookup does not make them
        // stale.
        let dialled_cached =
            Vec::from_iter(link.unconfirmed_addresses.extract_if(.., |(name, _)| name == asked).map(|(_, at)| at));
        let is_stale =
            |at: &SocketAddr| dialled_cached.contains(at) && found.as_ref().is_ok_and(|found| !found.contains(at));
        let LinkState::Dialling(dial) = &mut link.state else {
            // The link connected before DNS answered. Close it if its address no longer belongs to the member.
            if dialled_cached.iter().any(is_stale) && !matches!(link.state, LinkState::Lost) {
                self.fail_link(id);
            }
            return;
        };
        dial.pending_lookups -= 1;
        dial.delayed_candidates
            .retain(|(Candidate::FromListedAddress(at) | Candidate::FromDefaultAddress(at))| !is_stale(at));
        for (serial, ..) in dial.attempts.extract_if(.., |(_, _, at)| is_stale(at)) {
            self.token_owners.remove(&serial);
        }
        match found {
            Ok(found) => self.attempt_staggered(
                id,
                found.into_iter().filter(|at| !dialled_cached.contains(at)),
                poller,
                now.mono,
            ),
            Err(why) => self.note_failure(id, format!("the name cannot be looked up: {why}")),
        }
        self.dials_to_check.push(id);
    }

    /// Tries the first address of a name, and holds the others back.
    fn attempt_staggered(
        &mut self,
        id: LinkId,
        to: impl IntoIterator<Item = SocketAddr>,
        poller: &Poller,
        now: Instant,
    ) {
        let mut candidates = to.into_iter().map(Candidate::FromListedAddress);
        if let (Some(first), Some(dial)) = (candidates.next(), dialling(&mut self.links, id)) {
            dial.delayed_candidates.extend(candidates);
            self.attempt(id, first, poller, now);
        }
    }

    fn attempt(&mut self, id: LinkId, candidate: Candidate, poller: &Poller, now: Instant) {
        let Some(dial) = dialling(&mut self.links, id) else { return };
        dial.last_start = now;
        let (from, to) = match candidate {
            Candidate::FromListedAddress(to) => {
                (self.rebinder.as_ref().and_then(|rebinder| routes::source(&rebinder.addresses, to)), to)
            }
            Candidate::FromDefaultAddress(to) => (None, to),
        };
        let stream = match connect(from, to) {
            Ok(stream) => stream,
            Err(_) if from.is_some() => return self.attempt(id, Candidate::FromDefaultAddress(to), poller, now),
            Err(error) => return self.note_failure(id, error_text(&error)),
        };
        // In case the listed source address cannot reach the member, queue an attempt from the kernel's choice.
        dial.delayed_candidates.extend(from.map(|_| Candidate::FromDefaultAddress(to)));
        // Remember the source address, which this member announces to the others as its current address.
        self.keys.iter_mut().for_each(|keys| keys.own_address = stream.local_addr().ok().map(|at| at.ip()));
        let serial = self.allocate_serial(TokenOwner::Attempt(id));
        if let Err(error) = poller.register(&stream, token(serial), Interest::ReadWrite) {
            self.token_owners.remove(&serial);
            self.note_failure(id, error_text(&error));
            return tracing::warn!(
                code = "RK3004",
                %to,
                %error,
                "a connection to a member was dropped: its socket cannot be polled"
            );
        }
        let dial = dialling(&mut self.links, id).expect("looked up above");
        dial.attempts.push((serial, stream, to));
    }

    /// Tries the next delayed address. Fails the link if no address, attempt or lookup is left.
    pub(super) fn start_next(&mut self, id: LinkId, poller: &Poller, now: Instant) {
        while let Some(dial) = dialling(&mut self.links, id) {
            let under_way = dial.attempts.len();
            let Some(to) = dial.delayed_candidates.pop_front() else { break };
            self.attempt(id, to, poller, now);
            if dialling(&mut self.links, id).is_some_and(|dial| dial.attempts.len() > under_way) {
                return;
            }
        }
        self.fail_if_exhausted(id);
    }

    /// Checks the dials that have had an event. The first connected attempt wins, once DNS is no longer awaited.
    pub(super) fn check_attempts(&mut self, poller: &Poller, now: Now) {
        for id in std::mem::take(&mut self.dials_to_check) {
            // Another attempt's event may have decided the dial since.
            let Some(dial) = dialling(&mut self.links, id) else { continue };
            let mut winner = None;
            let mut failed = Vec::new();
            dial.attempts.retain_mut(|(serial, stream, _)| match outcome(stream) {
                None => true,
                Some(Ok(())) if winner.is_none() => {
                    winner = Some(*serial);
                    true
                }
                Some(Ok(())) => true,
                Some(Err(error)) => {
                    failed.push((*serial, error));
                    false
                }
            });
            let is_dns_settled = dial.pending_lookups == 0 || dial.lookup_deadline.is_none();
            for (serial, error) in &failed {
                self.token_owners.remove(serial);
                self.note_failure(id, error_text(error));
            }
            match winner {
                Some(serial) if is_dns_settled => self.connected(id, serial, now),
                Some(_) => {}
                None if failed.is_empty() => self.fail_if_exhausted(id),
                None => self.start_next(id, poller, now.mono),
            }
        }
    }

    /// Makes the attempt `serial` the link's connection, and closes the other attempts.
    fn connected(&mut self, id: LinkId, serial: u32, now: Now) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let LinkState::Dialling(dial) = std::mem::replace(&mut link.state, LinkState::Lost) else {
            unreachable!("only a dial has attempts")
        };
        // From now on, a late DNS answer matters only for the winning address.
        link.unconfirmed_addresses
            .retain(|(_, at)| dial.attempts.iter().any(|(winner, _, to)| (*winner, to) == (serial, at)));
        for (other, stream, to) in dial.attempts {
            if other != serial {
                self.token_owners.remove(&other);
                continue;
            }
            set_socket_options(&stream, self.keepalive);
            self.token_owners.insert(serial, TokenOwner::Link(id));
            if self.handshaker.as_ref().is_some_and(|handshaker| handshaker.dials_tls) {
                let timeout_ms = dial.deadline.millis_since(now.mono).max(1);
                self.handshake_dialled(id, serial, stream, dial.hosts.clone(), timeout_ms);
            } else if let Some(user) = self.stranger_behind(&stream) {
                let why = format!("the port belongs to user {user}, who runs no member on this host");
                warn_throttled(&mut self.refusal_throttle, now, "RK3001", || {
                    format!(
                        "closed the connection to {to}: {why}. If a member runs as that user now, restart this server"
                    )
                });
                self.token_owners.remove(&serial);
                self.note_failure(id, why);
                self.fail_link(id);
            } else {
                self.establish(id, serial, Transport::plain(stream));
            }
        }
    }

    /// The local user whom `stream` has reached, if that user may not act as a member. With SASL, the login decides.
    fn stranger_behind(&mut self, stream: &TcpStream) -> Option<u32> {
        self.local_users.as_mut().filter(|_| self.guard.is_none())?.stranger_behind(stream, &self.allowlist)
    }

    /// Opens the link. The replica will get `Connected`.
    pub(super) fn establish(&mut self, id: LinkId, serial: u32, transport: Transport) {
        let Some(link) = self.links.get_mut(&id) else { return };
        (link.state, link.failure) = (LinkState::Open(Conn::new(transport, serial)), None);
        self.events.push((id, LinkEvent::Connected));
        self.mark_ready(id);
        self.mark_dirty(id);
    }

    pub(super) fn note_failure(&mut self, id: LinkId, why: String) {
        tracing::debug!(link = id.0, why, "cannot connect to a member");
        if let Some(link) = self.links.get_mut(&id) {
            link.failure = Some(why);
        }
    }

    /// Fails a dial that has reached its deadline.
    pub(super) fn time_out(&mut self, id: LinkId) {
        let Some(dial) = dialling(&mut self.links, id) else { return };
        let what = if dial.attempts.is_empty() { "the name cannot be looked up: no answer" } else { "no answer" };
        let why = format!("{what} within {} ms", dial.timeout_ms);
        self.note_failure(id, why);
        self.fail_link(id);
    }

    fn fail_if_exhausted(&mut self, id: LinkId) {
        if dialling(&mut self.links, id).is_some_and(|dial| dial.is_exhausted()) {
            self.fail_link(id);
        }
    }
}

//! Manages the links to the other members, on the replica's executor. It carries out the replica's [`PeerEffect`]s, and
//! reports events back as [`PeerNews`].
//!
//! ```text
//!   Dial --> DNS (resolve.rs) --> attempts (dial.rs) --+
//!                                                      v
//!   listeners (listen.rs) --> allowlist.rs ------> tls.rs --> open link (traffic.rs) --Close--> lingering
//!       ^                                                         |
//!   rebind.rs                                                     +--> sasl.rs --> unauthenticated.rs --> replica
//! ```
//!
//! `link.rs` has a link's output queue and `transport.rs` its TLS records. `routes.rs` chooses the source address of a
//! dial, and `oracle.rs` reads the oracle of two voters. `trial.rs` tests whether a new handshake would work, and
//! `host_names.rs` records whether it must verify host names. `local_users.rs` and `learner_ids.rs` narrow what an allowed
//! address permits.
//!
//! Links share the clients' poller, which is edge triggered. A turn reads one chunk from every ready link, and sends
//! each link's output with one call, so no member holds up another.
//!
//! The replica is never called while one of its effects is being carried out. If a dial fails at once, for example, the
//! failure is queued and reported afterwards.
//!
//! The replica interprets the bytes, knows the membership, and chooses between duplicate links.

mod allowlist;
mod dial;
pub(crate) mod host_names;
mod learner_ids;
mod link;
mod listen;
mod local_users;
pub(crate) mod oracle;
mod rebind;
mod receiver;
pub(crate) mod resolve;
mod routes;
mod sasl;
#[cfg(test)]
mod tests;
mod tickets;
mod tls;
mod traffic;
mod transport;
pub(crate) mod trial;
mod unauthenticated;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};

pub(crate) use allowlist::{Allowed, Allowlist};
use dial::Dial;
use link::{Conn, Lingering, Output, Sent};
pub use listen::PeerListen;
pub(crate) use listen::{BindError, PeerPorts, RETRY_PAUSE_MS, Unbound, bind_all};
pub(crate) use local_users::LocalUsers;
use oracle::Oracle;
pub(crate) use rebind::{ClientOptions, RebindSetup, Rebinder, Rebound};
use receiver::PeerReceiver;
use resolve::Resolver;
use ringkeeper_machines::replica::{Effects, PeerEffect, PeerNews, PeerPort};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_wire::base::{Epoch, LinkId, Now, PeerAddress, Throttle, limits};
pub(crate) use sasl::SaslGuard;
pub(crate) use tickets::MemberTickets;
pub(crate) use tls::{PeerTlsSettings, TlsHandshaker};

use crate::clients::sockets::reset_on_close;
use crate::disk::epochs::{EpochWriter, NotPersisted, Persist};
use crate::executor::engine::{Interest, Poller, Ready};
use crate::listen::KeepAlive;

/// The sockets of this member's links. Runs on the replication core.
pub(crate) struct Peers {
    listeners: Vec<Listener>,
    links: BTreeMap<LinkId, Link>,
    /// The owner of each serial number. The serial number is the lower half of a poller token.
    token_owners: BTreeMap<u32, TokenOwner>,
    last_serial: u32,
    /// The id for the next accepted link. Accepted links have odd ids, and dialled links even ids.
    next_accepted_id: u64,
    accepted_count: usize,
    /// Links that may have bytes waiting; each at most once (`Conn::in_ready_queue`).
    ready: Vec<LinkId>,
    /// Links with something to send; each at most once (`Conn::dirty`).
    dirty: Vec<LinkId>,
    /// Dials that the poller, a lookup or a timeout has made ready to check.
    dials_to_check: Vec<LinkId>,
    /// Events that have not been reported to the replica yet.
    events: Vec<(LinkId, LinkEvent)>,
    /// Closed links that are still sending their last bytes, by serial number.
    lingering: BTreeMap<u32, Lingering>,
    scratch: Box<[u8]>,
    resolver: Resolver,
    allowlist: Allowlist,
    /// `None`: all users of this machine count as this server's own.
    local_users: Option<LocalUsers>,
    /// `None`: no member speaks TLS here.
    handshaker: Option<TlsHandshaker>,
    /// The thread that writes the epoch files and the lists of servers.
    epochs: EpochWriter,
    /// Reads the file that decides whether one of two voters may continue alone (`oraclePath`).
    oracle: Option<Oracle>,
    /// `None`: members do not authenticate by SASL.
    guard: Option<SaslGuard>,
    /// Links from unknown addresses. The replica learns of them only after they have authenticated.
    unauthenticated: BTreeMap<LinkId, unauthenticated::Unauthenticated>,
    /// `None`: the listeners never change.
    rebinder: Option<Rebinder>,
    /// The shared secret with which servers prove their membership. `None`: the list of servers never changes.
    keys: Option<unauthenticated::MembershipKeys>,
    /// The session secret as it was last sent to be stored.
    stored_secret: Option<ringkeeper_state::session::Secret>,
    keepalive: KeepAlive,
    /// A link is closed when its queued output exceeds this.
    output_bytes_max: usize,
    warning_throttle: Throttle,
    /// Limits log lines about unknown peers, so that other lines are not lost.
    refusal_throttle: Throttle,
    /// Emptied by `carry_out`; kept for its capacity.
    scratch_effects: Vec<PeerEffect>,
}

struct Listener {
    port: PeerPort,
    listener: TcpListener,
    /// The serial number in the listener's poller token, once it is registered.
    serial: Option<u32>,
    /// More may wait to be accepted.
    pending: bool,
    /// The last accept failed because something was missing, perhaps a descriptor. The tick tries again.
    retry_accept: bool,
}

impl Listener {
    fn new((port, listener): (PeerPort, TcpListener)) -> Listener {
        Listener { port, listener, serial: None, pending: true, retry_accept: false }
    }
}

/// A link the replica has not closed.
struct Link {
    state: LinkState,
    output: Output,
    /// The replica can ask for a `Drained` event when the output queued so far has been sent. This is `Some` while it
    /// waits, and counts the bytes queued since. These bytes are not waited for, or a steady flow of pings could delay
    /// the event forever.
    queued_since_drain_request: Option<usize>,
    /// The last failure of a dial that has not connected.
    failure: Option<String>,
    /// Host names with the cached addresses that this link has dialled, until a new DNS lookup has answered.
    unconfirmed_addresses: Vec<(PeerAddress, SocketAddr)>,
}

impl Link {
    fn new(state: LinkState) -> Link {
        Link {
            state,
            output: Output::default(),
            queued_since_drain_request: None,
            failure: None,
            unconfirmed_addresses: Vec::new(),
        }
    }
}

enum LinkState {
    Dialling(Dial),
    /// The dial has connected, and the TLS handshake is running. `serial` is from the socket's poller token.
    Handshaking {
        serial: u32,
    },
    Open(Conn),
    /// The connection is gone. The replica is told in this turn or the next.
    Lost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LinkEvent {
    Connected,
    /// The output that was queued before the replica's `TellDrained` has been sent.
    Drained,
    Closed,
}

#[derive(Clone, Copy, Debug)]
enum TokenOwner {
    Listener(usize),
    Attempt(LinkId),
    Link(LinkId),
    Lingering,
}

/// Poller tokens for links lie above those of clients and below the driver's own.
const TOKEN_BASE: u64 = (u32::MAX as u64) << 32;
/// Serial numbers stay below this value. The tokens above it are the driver's.
const SERIALS: u32 = 0xffff_0000;

/// Bytes read from a link in one turn.
const READ_BYTES: usize = 256 << 10;

/// How long a closed link's last bytes may wait for the peer to take them.
const LINGER_MS: u64 = 5_000;

/// The descriptors that links may take, which clients then do not get: accepted links, closing links, callers that
/// wait, and about one for each member that is dialled.
pub(crate) const DESCRIPTORS_MAX: usize =
    traffic::ACCEPTED_MAX + traffic::LINGERING_MAX + allowlist::WAITING_MAX + tls::DESCRIPTORS_MAX + 64;

/// Whether a poller token belongs to this module.
pub(crate) fn is_peer_token(token: u64) -> bool {
    token >= TOKEN_BASE && (token as u32) < SERIALS
}

impl Peers {
    /// The listeners come from [`bind_all`], which makes them non-blocking.
    pub(crate) fn new(
        listeners: Vec<(PeerPort, TcpListener)>,
        resolver: Resolver,
        allowlist: Allowlist,
        handshaker: Option<TlsHandshaker>,
        epochs: EpochWriter,
        oracle: Option<Oracle>,
        keepalive: KeepAlive,
    ) -> Peers {
        Peers {
            listeners: listeners.into_iter().map(Listener::new).collect(),
            links: BTreeMap::new(),
            token_owners: BTreeMap::new(),
            last_serial: 0,
            next_accepted_id: 1,
            accepted_count: 0,
            ready: Vec::new(),
            dirty: Vec::new(),
            dials_to_check: Vec::new(),
            events: Vec::new(),
            lingering: BTreeMap::new(),
            scratch: vec![0; READ_BYTES].into_boxed_slice(),
            resolver,
            allowlist,
            local_users: None,
            handshaker,
            epochs,
            oracle,
            guard: None,
            unauthenticated: BTreeMap::new(),
            rebinder: None,
            keys: None,
            stored_secret: None,
            keepalive,
            output_bytes_max: limits::PEER_OUTPUT_MAX_BYTES,
            warning_throttle: Throttle::new(1, WARNING_INTERVAL_MS),
            refusal_throttle: Throttle::new(3, WARNING_INTERVAL_MS),
            scratch_effects: Vec::new(),
        }
    }

    pub(crate) fn with_local_users(self, users: LocalUsers) -> Peers {
        Peers { local_users: Some(users), ..self }
    }

    pub(crate) fn limit_output(&mut self, bytes_max: usize) {
        self.output_bytes_max = bytes_max;
    }

    /// Registers the listeners that are new. Call it before anything else.
    pub(crate) fn register(&mut self, poller: &Poller) -> io::Result<()> {
        for index in 0..self.listeners.len() {
            if self.listeners[index].serial.is_none() {
                let serial = self.allocate_serial(TokenOwner::Listener(index));
                poller.register(&self.listeners[index].listener, token(serial), Interest::Read)?;
                self.listeners[index].serial = Some(serial);
            }
        }
        Ok(())
    }

    /// Notes an event of the poller. `receive` and `flush` do the work.
    pub(crate) fn on_ready(&mut self, ready: Ready) {
        let serial = ready.token as u32;
        match self.token_owners.get(&serial) {
            // Closed since.
            None => {}
            Some(TokenOwner::Listener(index)) => self.listeners[*index].pending = true,
            Some(TokenOwner::Attempt(link)) => self.dials_to_check.push(*link),
            Some(TokenOwner::Link(link)) => {
                let link = *link;
                let Some(conn) = conn(&mut self.links, link) else { return };
                conn.ended |= ready.ended;
                if ready.writable && std::mem::take(&mut conn.is_socket_full) {
                    self.mark_dirty(link);
                }
                if ready.readable {
                    self.mark_ready(link);
                }
            }
            Some(TokenOwner::Lingering) => self.drive_lingering(serial),
        }
    }

    /// Reports all news to the machine, and carries out its effects on links in between. Returns whether there was any
    /// news.
    pub(crate) fn receive(
        &mut self,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        self.carry_out(&mut out.peer, poller, now);
        self.persist_key(replica);
        if let Some(secret) = replica.session_secret().filter(|it| self.stored_secret.as_ref() != Some(it))
            // The first value has come from the file.
            && self.stored_secret.replace(secret.clone()).is_some()
            && secret.bytes.is_some()
        {
            self.epochs.submit(crate::disk::epochs::Persist::Secret(secret.clone()));
        }
        // Take the listeners that have moved to new addresses, and then the DNS answers.
        self.take_new_listeners(poller);
        self.take_dns_answers(poller, now);
        self.check_attempts(poller, now);
        self.poll_sasl(replica, poller, now, out);
        let mut busy = false;
        for news in self.epochs.take_news() {
            busy = true;
            match news {
                Ok(news) => self.report(replica, news, poller, now, out),
                // The disk is full, and the write is being retried.
                Err(NotPersisted::DiskFull(disk_full_report)) => {
                    replica.on_disk(DiskNews::Room(disk_full_report), now, out)
                }
                Err(NotPersisted::Failed(error)) => replica.on_disk(DiskNews::Failed(error.to_string()), now, out),
            }
        }
        for yes in self.oracle.as_ref().map(Oracle::take_news).unwrap_or_default() {
            busy = true;
            self.report(replica, PeerNews::OracleSays { yes }, poller, now, out);
        }
        busy |= self.accept(replica, poller, now, out);
        busy |= self.take_handshakes(replica, poller, now, out);
        for (link, event) in std::mem::take(&mut self.events) {
            busy = true;
            self.report_event(link, event, replica, poller, now, out);
        }
        busy | self.read(replica, poller, now, out)
    }

    /// Carries out effects, in order; nothing is sent before [`Peers::flush`].
    pub(crate) fn carry_out(&mut self, effects: &mut Vec<PeerEffect>, poller: &Poller, now: Now) {
        if effects.is_empty() {
            return;
        }
        if let Some(guard) = &mut self.guard {
            // The SASL layer edits the list: it holds back what must wait for a link's login.
            guard.ask(|guard| guard.on_effects(effects, now.mono));
        }
        let mut work = std::mem::replace(effects, std::mem::take(&mut self.scratch_effects));
        work.drain(..).for_each(|effect| self.perform(effect, poller, now));
        self.scratch_effects = work;
    }

    fn perform(&mut self, effect: PeerEffect, poller: &Poller, now: Now) {
        match effect {
            PeerEffect::Dial { link, to, timeout_ms } => self.dial(link, to, timeout_ms, poller, now),
            PeerEffect::Send { link, bytes } => self.queue(link, bytes),
            PeerEffect::TellDrained { link } => self.request_drained(link),
            PeerEffect::Close { link } => self.close(link, now),
            PeerEffect::WriteEpoch { file, epoch } => self.epochs.submit(Persist::Epoch(file, Epoch(epoch))),
            PeerEffect::WriteLists(lists) => self.write_lists(lists),
            PeerEffect::Admit { servers } => {
                let hosts = ringkeeper_zab::Member::hosts_of(&servers);
                // These hosts may connect from now on. With Kerberos, also fetch tickets for them.
                self.guard.iter().flat_map(|guard| &guard.tickets).for_each(|tickets| tickets.keep_for(&hosts));
                self.allowlist.admit(hosts);
                self.allowlist.list(servers);
            }
            PeerEffect::AskOracle => {
                if let Some(oracle) = &self.oracle {
                    oracle.submit(());
                }
            }
        }
    }

    /// Sends what is queued, with one call a link; what is left follows in the next turn.
    pub(crate) fn flush(&mut self) {
        let mut to_flush = std::mem::take(&mut self.dirty);
        for id in to_flush.drain(..) {
            let Some(Link { state: LinkState::Open(conn), output, queued_since_drain_request, .. }) =
                self.links.get_mut(&id)
            else {
                continue;
            };
            conn.dirty = false;
            if conn.is_socket_full || conn.write_failed {
                continue;
            }
            let sent = conn.transport.send(output);
            // If fewer bytes remain than were queued after the request, all earlier bytes have been sent.
            let is_drained =
                |newer_bytes: &mut usize| matches!(sent, Sent::All) || output.queued_bytes() < *newer_bytes;
            if queued_since_drain_request.take_if(is_drained).is_some() {
                self.events.push((id, LinkEvent::Drained));
            }
            match sent {
                Sent::All => {}
                Sent::Some => self.mark_dirty(id),
                Sent::Full => conn.is_socket_full = true,
                Sent::Failed => {
                    // The peer's last bytes are read before its end is reported.
                    conn.write_failed = true;
                    output.clear();
                    self.mark_ready(id);
                }
            }
        }
        if self.dirty.is_empty() {
            self.dirty = to_flush;
        }
    }

    /// Whether the next turn has work that the poller will not report.
    pub(crate) fn has_work(&self) -> bool {
        let idle =
            self.ready.is_empty() && self.dirty.is_empty() && self.dials_to_check.is_empty() && self.events.is_empty();
        !idle || self.listeners.iter().any(|listener| listener.pending)
    }

    /// Whether a helper thread has news. These threads wake the executor only once, so call this after
    /// `Wake::prepare_to_sleep`.
    pub(crate) fn has_news(&self) -> bool {
        self.resolver.has_news()
            || self.epochs.has_news()
            || self.rebinder.as_ref().is_some_and(Rebinder::has_news)
            || self.oracle.as_ref().is_some_and(Oracle::has_news)
            || self.handshaker.as_ref().is_some_and(TlsHandshaker::has_news)
            || self.guard.as_ref().is_some_and(SaslGuard::has_news)
    }

    /// Times out dials and closing links, and retries accepts that failed for lack of descriptors.
    pub(crate) fn on_tick(&mut self, poller: &Poller, now: Now) {
        let mut timed_out = Vec::new();
        let mut due_for_attempt = Vec::new();
        for (&id, link) in &mut self.links {
            let LinkState::Dialling(dial) = &mut link.state else { continue };
            if dial.lookup_deadline.take_if(|due| now.mono >= *due).is_some() {
                self.dials_to_check.push(id);
            }
            if now.mono >= dial.deadline {
                timed_out.push(id);
            } else if !dial.delayed_candidates.is_empty() && now.mono.millis_since(dial.last_start) >= dial::STAGGER_MS
            {
                due_for_attempt.push(id);
            }
        }
        timed_out.into_iter().for_each(|id| self.time_out(id));
        self.report_refused(now.mono);
        self.expire_unauthenticated(now);
        self.close_refused_learners(now.mono);
        due_for_attempt.into_iter().for_each(|id| self.start_next(id, poller, now.mono));
        let lingering: Vec<u32> = self.lingering.keys().copied().collect();
        for serial in lingering {
            self.drive_lingering(serial);
            if let Some(link) = self.lingering.get(&serial)
                && now.mono.millis_since(link.since) >= LINGER_MS
            {
                reset_on_close(&link.transport.stream);
                self.forget_lingering(serial);
            }
        }
        for listener in &mut self.listeners {
            listener.pending |= std::mem::take(&mut listener.retry_accept);
        }
    }

    /// The server stops: sends what goes out without waiting, and closes everything.
    pub(crate) fn close_all(&mut self) {
        for link in std::mem::take(&mut self.links).into_values() {
            if let Link { state: LinkState::Open(mut conn), mut output, .. } = link
                && !conn.write_failed
            {
                loop {
                    match conn.transport.send(&mut output) {
                        Sent::Some => {}
                        // `end` has queued TLS's close_notify, which the next iteration sends.
                        Sent::All if conn.transport.end() => {}
                        _ => break,
                    }
                }
            }
        }
        self.lingering.clear();
        self.token_owners.clear();
        self.listeners.clear();
    }

    fn report_event(
        &mut self,
        id: LinkId,
        event: LinkEvent,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(link) = self.links.get(&id) else { return }; // Closed by the replica, which wants no news of it.
        match (event, &link.state) {
            (LinkEvent::Connected, LinkState::Open(_)) => {
                self.report(replica, PeerNews::Connected { link: id }, poller, now, out);
            }
            (LinkEvent::Drained, LinkState::Open(_)) => {
                self.report(replica, PeerNews::Drained { link: id }, poller, now, out);
            }
            (LinkEvent::Closed, LinkState::Lost) => {
                if let Some(why) = self.links.remove(&id).and_then(|link| link.failure) {
                    replica.on_dial_failed(id, &why);
                }
                self.report(replica, PeerNews::Closed { link: id }, poller, now, out);
            }
            // The link was lost before `Connected` could be reported. The loss is reported next.
            _ => {}
        }
    }

    fn report(
        &mut self,
        replica: &mut impl PeerReceiver,
        news: PeerNews<'_>,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) {
        self.report_through_sasl(replica, news, poller, now, out);
        // Carry out the effects at once. If the replica has closed a link, it must get no more events for that link.
        self.carry_out(&mut out.peer, poller, now);
    }

    fn mark_ready(&mut self, id: LinkId) {
        if let Some(conn) = conn(&mut self.links, id) {
            conn.readable = true;
            if !std::mem::replace(&mut conn.in_ready_queue, true) {
                self.ready.push(id);
            }
        }
    }

    fn mark_dirty(&mut self, id: LinkId) {
        if let Some(conn) = conn(&mut self.links, id)
            && !conn.is_socket_full
            && !std::mem::replace(&mut conn.dirty, true)
        {
            self.dirty.push(id);
        }
    }

    /// Allocates an unused serial number for a poller token.
    fn allocate_serial(&mut self, owner: TokenOwner) -> u32 {
        loop {
            self.last_serial = (self.last_serial + 1) % SERIALS;
            if let std::collections::btree_map::Entry::Vacant(free) = self.token_owners.entry(self.last_serial) {
                free.insert(owner);
                return self.last_serial;
            }
        }
    }
}

fn token(serial: u32) -> u64 {
    TOKEN_BASE | u64::from(serial)
}

fn conn(links: &mut BTreeMap<LinkId, Link>, id: LinkId) -> Option<&mut Conn> {
    match &mut links.get_mut(&id)?.state {
        LinkState::Open(conn) => Some(conn),
        _ => None,
    }
}

fn dialling(links: &mut BTreeMap<LinkId, Link>, id: LinkId) -> Option<&mut Dial> {
    match &mut links.get_mut(&id)?.state {
        LinkState::Dialling(dial) => Some(dial),
        _ => None,
    }
}

/// The same problem is logged at most once in this time.
const WARNING_INTERVAL_MS: u64 = 10_000;

fn warn_throttled(throttle: &mut Throttle, now: Now, code: &str, what: impl FnOnce() -> String) {
    if let Some(left_out) = throttle.allow(now.mono) {
        tracing::warn!(code, left_out, "{}", what());
    }
}

//! Accepts links, reads from them, queues their output and closes them. The replica gets their events.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use ringkeeper_machines::replica::{Effects, PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, Now, limits};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::allowlist::{Incoming, Standing, Verdict};
use super::dial::set_socket_options;
use super::learner_ids::IdCheck;
use super::link::{Conn, Lingering, Sent};
use super::local_users::is_local;
use super::transport::Transport;
use super::{Link, LinkEvent, LinkState, Listener, Peers, TokenOwner, conn, token, warn_throttled};
use crate::clients::sockets::reset_on_close;
use crate::executor::engine::{Interest, Poller};
use crate::peers::PeerReceiver;

/// The limit of accepted links: a hostile peer must not take the descriptors that the journal needs.
pub(super) const ACCEPTED_MAX: usize = 512;

/// The limit of accepts in one turn. Only `UNIDENTIFIED_LINKS_MAX` links may wait to send their server id, and further
/// links evict them. Accepting fewer at a time lets a member's id be read during a flood.
const ACCEPTS_PER_TURN: usize = limits::UNIDENTIFIED_LINKS_MAX / 2;

/// The most closed links that may wait for the peer to close too. Beyond that, the oldest is dropped.
pub(super) const LINGERING_MAX: usize = 128;

impl Peers {
    pub(super) fn accept(
        &mut self,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let mut count = 0;
        for index in 0..self.listeners.len() {
            while self.listeners[index].pending && count < ACCEPTS_PER_TURN {
                let Listener { port, listener, .. } = &self.listeners[index];
                match listener.accept() {
                    Ok((stream, mut from)) => {
                        from.set_ip(from.ip().to_canonical());
                        count += 1;
                        let verdict = self.allowlist.on_incoming(stream, from, *port, now.mono, &self.resolver);
                        verdict.into_iter().for_each(|verdict| self.on_verdict(verdict, replica, poller, now, out));
                    }
                    Err(error) => {
                        // After an aborted connection, continue at once. Other errors are retried at the next tick.
                        let is_transient =
                            matches!(Errno::from_io_error(&error), Some(Errno::CONNABORTED | Errno::INTR));
                        self.listeners[index].pending = is_transient;
                        if !is_transient && error.kind() != io::ErrorKind::WouldBlock {
                            self.listeners[index].retry_accept = true;
                            let text = || format!("cannot accept a connection of a member: {error}");
                            warn_throttled(&mut self.warning_throttle, now, "RK3004", text);
                        }
                    }
                }
            }
        }
        while let Some(verdict) = self.allowlist.next_verdict(now.mono) {
            count += 1;
            self.on_verdict(verdict, replica, poller, now, out);
        }
        count > 0
    }

    /// Handles the allowlist's decision. An unknown address is not refused yet, because it may still authenticate.
    fn on_verdict(
        &mut self,
        verdict: Verdict,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) {
        let (standing, incoming) = match verdict {
            Verdict::Admitted(incoming) => (self.standing_of(&incoming), incoming),
            Verdict::Unknown(incoming) => (Standing::Unknown, incoming),
        };
        if self.handshaker.is_some() {
            return self.handshake_accepted(incoming, standing, now);
        }
        let Incoming { stream, from, port, .. } = incoming;
        set_socket_options(&stream, self.keepalive);
        let (link, transport) = (self.next_link(), Transport::plain(stream));
        if self.accept_link(link, transport, (from, port), standing, poller, now) {
            self.report(replica, PeerNews::Accepted { link, port, from }, poller, now, out);
        }
    }

    /// The standing of a caller from an allowed address.
    fn standing_of(&mut self, incoming: &Incoming) -> Standing {
        match &mut self.local_users {
            _ if self.allowlist.is_in_networks(incoming.from.ip()) => Standing::AnyServer,
            _ if !is_local(incoming.from.ip()) => Standing::ListedServer,
            Some(users) => users.standing_of(incoming, &self.allowlist),
            None => Standing::AnyServer,
        }
    }

    /// Creates the caller's link, and returns false if it is refused. An unknown caller must
    /// authenticate first. Until then `report` hides the link's events from the replica.
    pub(super) fn accept_link(
        &mut self,
        link: LinkId,
        transport: Transport,
        origin: (SocketAddr, PeerPort),
        standing: Standing,
        poller: &Poller,
        now: Now,
    ) -> bool {
        if standing == Standing::Unknown {
            return self.begin_authentication(link, transport, origin, poller, now);
        }
        let is_admitted = self.admit(link, transport, origin.0, poller, now);
        if standing == Standing::ListedServer
            && origin.1 != PeerPort::Election
            && let Some(conn) = conn(&mut self.links, link)
        {
            conn.id_check = Some(IdCheck::Pending(Box::default()));
        }
        is_admitted
    }

    /// The next id for an accepted link. These are odd; the replica gives even ones to its dials.
    pub(super) fn next_link(&mut self) -> LinkId {
        self.next_accepted_id += 2;
        LinkId(self.next_accepted_id - 2)
    }

    /// Registers an accepted link. Returns false if the limit is reached or the socket cannot be polled.
    pub(super) fn admit(
        &mut self,
        id: LinkId,
        transport: Transport,
        from: SocketAddr,
        poller: &Poller,
        now: Now,
    ) -> bool {
        if self.accepted_count >= ACCEPTED_MAX {
            reset_on_close(&transport.stream);
            let text = || {
                format!(
                    "refused a connection from {from}: {ACCEPTED_MAX} other connections to the member ports are open"
                )
            };
            warn_throttled(&mut self.refusal_throttle, now, "RK3004", text);
            return false;
        }
        let serial = self.allocate_serial(TokenOwner::Link(id));
        if let Err(error) = poller.register(&transport.stream, token(serial), Interest::ReadWrite) {
            self.token_owners.remove(&serial);
            let text = || format!("cannot poll a connection from {from}, which may be a member: {error}");
            warn_throttled(&mut self.warning_throttle, now, "RK3004", text);
            return false;
        }
        self.accepted_count += 1;
        self.links.insert(id, Link::new(LinkState::Open(Conn::new(transport, serial))));
        self.mark_ready(id);
        true
    }

    /// Reads one chunk from each ready link, and reports it. Returns whether anything was reported.
    pub(super) fn read(
        &mut self,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let mut busy = false;
        let mut scratch = std::mem::take(&mut self.scratch);
        let mut to_read = std::mem::take(&mut self.ready);
        for id in to_read.drain(..) {
            let Some(conn) = conn(&mut self.links, id) else { continue };
            conn.in_ready_queue = false;
            if !conn.readable {
                continue;
            }
            match recv(&conn.transport.stream, &mut scratch[..], RecvFlags::DONTWAIT) {
                Ok((count, _)) if count > 0 => {
                    busy = true;
                    // A short read has emptied the socket, and epoll reports new data. But epoll does not report the
                    // end of the stream twice, so keep reading then.
                    conn.readable = count == scratch.len() || conn.ended || conn.write_failed;
                    let (has_more, is_secure) = (conn.readable, conn.transport.is_secure());
                    let bytes = &scratch[..count];
                    match is_secure {
                        false => self.report(replica, PeerNews::Bytes { link: id, bytes }, poller, now, out),
                        true => self.on_records(id, bytes, replica, poller, now, out),
                    }
                    if has_more {
                        self.mark_ready(id);
                    }
                }
                Err(Errno::AGAIN) if !conn.write_failed => (conn.readable, conn.ended) = (false, false),
                Err(Errno::INTR) => self.mark_ready(id),
                // A TLS link that ends before any data may mean that the peer has rejected our certificate.
                Ok(_) | Err(_) if conn.transport.may_be_refused() => self.fail_tls_link(id, now),
                Ok(_) | Err(_) => {
                    busy = true;
                    self.drop_socket(id);
                    self.report(replica, PeerNews::Closed { link: id }, poller, now, out);
                    self.links.remove(&id);
                }
            }
        }
        self.scratch = scratch;
        if self.ready.is_empty() {
            self.ready = to_read;
        }
        busy
    }

    pub(super) fn queue(&mut self, id: LinkId, bytes: Bytes) {
        // The link may be gone, and the replica does not know yet.
        let Some(link) = self.links.get_mut(&id) else { return };
        match &mut link.state {
            LinkState::Lost => return,
            LinkState::Open(conn) if conn.write_failed => return,
            LinkState::Open(_) | LinkState::Dialling(_) | LinkState::Handshaking { .. } => {}
        }
        if let Some(newer_bytes) = &mut link.queued_since_drain_request {
            *newer_bytes += bytes.len();
        }
        link.output.push(bytes);
        if link.output.queued_bytes() > self.output_bytes_max {
            self.enforce_output_limit(id);
        }
        self.mark_dirty(id);
    }

    /// Arranges a `Drained` event for when the output queued so far has been sent. Later bytes are counted, so that
    /// they are not waited for.
    pub(super) fn request_drained(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.queued_since_drain_request = Some(0);
        }
        self.mark_dirty(id); // It may have been empty all along.
    }

    /// The send queue is over its limit: sends what the socket takes, and closes the link if that is not enough.
    fn enforce_output_limit(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        if let LinkState::Open(conn) = &mut link.state {
            while !conn.is_socket_full && link.output.queued_bytes() > self.output_bytes_max {
                match conn.transport.send(&mut link.output) {
                    Sent::Some => {}
                    Sent::Full => conn.is_socket_full = true,
                    Sent::All | Sent::Failed => break,
                }
            }
        }
        if link.output.queued_bytes() > self.output_bytes_max {
            tracing::warn!(
                code = "RK3005",
                bytes = link.output.queued_bytes(),
                "a member is not reading from its connection; disconnecting it"
            );
            if let LinkState::Open(conn) = &link.state {
                reset_on_close(&conn.transport.stream);
            }
            self.fail_link(id);
        }
    }

    /// Closes a link gracefully. It lingers until its output is sent and the peer has closed too.
    pub(super) fn close(&mut self, id: LinkId, now: Now) {
        let Some(mut link) = self.links.remove(&id) else { return };
        let Some(conn) = self.release(id, link.state) else { return };
        self.token_owners.insert(conn.serial, TokenOwner::Lingering);
        if conn.write_failed {
            link.output.clear();
        }
        if self.lingering.len() >= LINGERING_MAX
            && let Some(oldest) = self.lingering.iter().min_by_key(|(_, it)| it.since).map(|(serial, _)| *serial)
        {
            self.forget_lingering(oldest);
        }
        let (serial, output) = (conn.serial, link.output);
        let lingering = Lingering { transport: conn.transport, output, since: now.mono, is_write_shut_down: false };
        self.lingering.insert(serial, lingering);
        self.drive_lingering(serial);
    }

    pub(super) fn drive_lingering(&mut self, serial: u32) {
        if self.lingering.get_mut(&serial).is_some_and(|link| link.work()) {
            self.forget_lingering(serial);
        }
    }

    pub(super) fn forget_lingering(&mut self, serial: u32) {
        self.lingering.remove(&serial);
        self.token_owners.remove(&serial);
    }

    /// Gives up a link; the replica will be told.
    pub(super) fn fail_link(&mut self, id: LinkId) {
        self.drop_socket(id);
        self.events.push((id, LinkEvent::Closed));
    }

    /// Closes the link's sockets. Its row stays until the replica has been told.
    pub(super) fn drop_socket(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.output.clear();
        let state = std::mem::replace(&mut link.state, LinkState::Lost);
        if let Some(conn) = self.release(id, state) {
            self.token_owners.remove(&conn.serial);
        }
    }

    /// Releases what a link held in `state`. An open connection is returned, and keeps its serial.
    fn release(&mut self, id: LinkId, state: LinkState) -> Option<Conn> {
        match state {
            LinkState::Lost => {}
            LinkState::Dialling(dial) => {
                dial.attempts.iter().for_each(|(serial, ..)| _ = self.token_owners.remove(serial))
            }
            LinkState::Handshaking { serial } => _ = self.token_owners.remove(&serial),
            LinkState::Open(conn) => {
                // Accepted links have odd ids.
                if !id.0.is_multiple_of(2) {
                    self.accepted_count -= 1;
                }
                return Some(conn);
            }
        }
        None
    }
}

//! The state of each connection between election ports, and of each peer, with the rules for when to dial a peer. Of
//! two members, the one with the larger id must open the connection. So the other one asks it to dial back.

use std::net::IpAddr;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId};

use super::foreign::Foreign;
use super::silence::Silence;
use crate::detector::{PeerRecord, timers};

#[derive(Debug)]
pub(super) enum ElectionLink {
    /// Accepted, but the preamble with the peer's id is incomplete. The connection is closed at `until`.
    Unidentified { until: Instant, from: IpAddr, bytes: Vec<u8> },
    /// Not connected yet.
    Dialling { to: ServerId, since: Instant },
    /// The connection to a peer, with the bytes of a message that is not complete.
    Identified { peer: ServerId, bytes: Vec<u8> },
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The peer's reachability and round trip.
    pub record: PeerRecord,
    /// The one connection that carries this peer's notifications. No dial starts while this is set.
    pub link: Option<LinkId>,
    /// When `link` was established.
    linked_at: Instant,
    /// The newest dial that is not connected yet, and since when.
    pub dialling: Option<(LinkId, Instant)>,
    /// A peer with a larger id has been asked to dial back. It is not asked again before this.
    pub dial_back_until: Option<Instant>,
    /// A peer with a smaller id asks to be dialled: at these addresses, or at those of the view if there are none.
    pub dial_back: Option<Vec<PeerAddress>>,
    /// The last message, sent or not.
    pub last_message: Option<Bytes>,
    /// `last_message` waits for a connection. True only if there is a message and no `link`.
    pub has_unsent: bool,
    /// The peer is not dialled before this.
    pub redial_at: Option<Instant>,
    /// The last pause between two dials.
    backoff_ms: u64,
    pub has_sent_on_link: bool,
    /// The timers that detect a connected but silent peer.
    pub silence: Silence,
    /// Set while the peer's last notification came from another ensemble.
    pub foreign: Option<Foreign>,
}

impl Peer {
    /// Resets the backoff: the peer has connected, or a new election begins.
    pub(super) fn reset_backoff(&mut self) {
        self.record.refuses_connections = false;
        self.redial_at = None;
        self.backoff_ms = 0;
    }

    /// A dial has succeeded. The backoff is reset only when the peer sends something.
    pub(super) fn on_dialled(&mut self, took_ms: u64) {
        self.dialling = None;
        self.redial_at = None;
        self.record.refuses_connections = false;
        self.record.round_trip.on_dial(took_ms);
    }

    /// A connection has opened. Clears the last error, and restarts the measurement of the peer's silence.
    pub(super) fn on_connected(&mut self) {
        self.record.dial_failure = None;
        self.silence.restart(None);
    }

    pub(super) fn on_received(&mut self, now: Instant) {
        self.record.last_received_at = Some(now);
        self.silence.restart(Some(now));
        // The first bytes on a link prove that the peer is running. A peer of another ensemble keeps its backoff.
        if !self.has_sent_on_link && self.foreign.is_none() {
            self.backoff_ms = 0;
        }
        self.has_sent_on_link = true;
    }

    /// Forgets the peer's past activity, because an election begins or this server starts to suspect its leader.
    pub(super) fn forget_silence(&mut self) {
        self.record.last_received_at = None;
        self.record.dial_failure = None;
        self.silence = Silence::default();
    }

    /// The time within which the dials of both sides count as simultaneous.
    pub(super) fn crossing_ms(&self) -> u64 {
        timers::crossing_ms(self.record.distance_ms())
    }

    /// Drops the last message, which is out of date.
    pub(super) fn discard_message(&mut self) {
        self.last_message = None;
        self.has_unsent = false;
    }

    /// Postpones the next dial after a failure.
    pub(super) fn back_off(&mut self, now: Instant) {
        self.backoff_ms = timers::redial_pause_ms(self.backoff_ms);
        self.redial_at = Some(now.plus_ms(self.backoff_ms));
    }

    /// Takes a new link; returns the one it replaces.
    pub(super) fn install_link(&mut self, link: LinkId, now: Instant) -> Option<LinkId> {
        self.on_connected();
        self.linked_at = now;
        self.has_sent_on_link = false;
        self.record.closed_at = None;
        self.dial_back_until = None;
        self.dial_back = None;
        self.has_unsent = false;
        self.link.replace(link)
    }

    /// Whether the link has only just opened. A request to dial back that arrives now was probably sent before the peer
    /// saw the link, so it does not mean that the link is dead.
    pub(super) fn is_link_just_opened(&self, now: Instant) -> bool {
        self.link.is_some() && now < self.linked_at.plus_ms(self.crossing_ms())
    }

    /// Whether a new dial may start: there is no link, no dial in progress blocks it, and all waits are over.
    pub(super) fn may_be_dialled(&self, now: Instant) -> bool {
        let dialling = match self.dialling {
            // A dial in progress normally blocks another. But if it has hung for `QUIET_MS` and the peer asks to be
            // dialled back, the peer is evidently running, and a second dial may start.
            Some((_, since)) => self.dial_back.is_none() || now < since.plus_ms(timers::QUIET_MS),
            None => false,
        };
        self.link.is_none()
            && !dialling
            && self.dial_back_until.is_none_or(|until| until <= now)
            && self.redial_at.is_none_or(|at| at <= now)
    }

    /// When a dial that has to wait is due.
    pub(super) fn next_dial_at(&self) -> Option<Instant> {
        match self.dialling {
            _ if self.link.is_some() => None,
            Some((_, since)) => self.dial_back.as_ref().map(|_| since.plus_ms(timers::QUIET_MS)),
            None => self.dial_back_until.max(self.redial_at),
        }
    }

    /// No connection, and none on its way.
    pub(super) fn is_idle(&self) -> bool {
        self.link.is_none() && self.dialling.is_none() && self.dial_back_until.is_none()
    }
}

//! The mesh's state for one link, and for one peer with its rules for dialling.

use std::net::IpAddr;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId};
use ringkeeper_wire::marks::mark;

use super::CROSSING_MS;
use super::foreign::Foreign;
use super::silence::Silence;

const SYN_RETRY_MS: u64 = 1_000;

/// By the clock of this process, the kernel's second may be a little shorter.
const SYN_RETRY_MS_MIN: u64 = 950;

#[derive(Debug)]
pub(super) enum ElectionLink {
    /// Accepted; the preamble is not complete.
    Unidentified { until: Instant, from: IpAddr, bytes: Vec<u8> },
    /// Not connected yet.
    Dialling { to: ServerId, since: Instant },
    /// The connection to a peer, with the bytes of a message that is not complete.
    Identified { peer: ServerId, bytes: Vec<u8> },
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub link: Option<LinkId>,
    linked_at: Instant,
    /// When the peer last closed its link.
    pub lost_at: Option<Instant>,
    /// The newest dial that is not connected yet, and since when.
    pub dialling: Option<(LinkId, Instant)>,
    /// A peer with a larger id has been asked to dial back. It is not asked again before this.
    pub dial_back_until: Option<Instant>,
    /// A peer with a smaller id asks to be dialled: at these addresses, or at those of the view if there are none.
    pub dial_back: Option<Vec<PeerAddress>>,
    /// The last message, sent or not.
    pub last_message: Option<Bytes>,
    /// Whether the last message still has to be sent.
    pub has_unsent: bool,
    /// The last dial failed, and the peer has not connected since.
    pub refused: bool,
    pub redial_at: Option<Instant>,
    backoff_ms: u64,
    /// It has sent something on its present link.
    pub has_spoken: bool,
    /// The quickest dial so far: one round trip, and those of TLS.
    dial_ms: Option<u64>,
    /// More than one dial was timed.
    is_dial_confirmed: bool,
    pub is_unstamped: bool,
    pub silence: Silence,
    pub foreign: Option<Foreign>,
}

impl Peer {
    /// Resets the backoff: the peer has connected, or a new election begins.
    pub fn forget_failures(&mut self) {
        self.refused = false;
        self.redial_at = None;
        self.backoff_ms = 0;
    }

    /// The backoff stays until the peer has spoken.
    pub fn on_dialled(&mut self, took_ms: u64) {
        (self.dialling, self.refused, self.redial_at) = (None, false, None);
        // A longer dial has lost a packet, or has met a paused peer.
        let is_repeated =
            took_ms >= SYN_RETRY_MS || took_ms >= SYN_RETRY_MS_MIN && mark("an early second SYN is no distance");
        if !is_repeated {
            self.is_dial_confirmed = self.dial_ms.is_some();
            self.dial_ms = Some(self.dial_ms.map_or(took_ms, |ms| ms.min(took_ms)));
        }
    }

    pub fn on_received(&mut self, now: Instant) {
        self.silence.on_received(now);
        if !std::mem::replace(&mut self.has_spoken, true) && self.foreign.is_none() {
            self.backoff_ms = 0;
        }
    }

    /// What a timer adds for this peer: a dial in each direction.
    pub fn distance_ms(&self) -> u64 {
        /// One slow dial may have met a stall. If the peer is that far, a timer expires and the next dial confirms it.
        const LONE_DIAL_MS_MAX: u64 = 150;
        let dial_ms = self.dial_ms.unwrap_or(0);
        let is_doubted = dial_ms > LONE_DIAL_MS_MAX && !self.is_dial_confirmed && mark("one slow dial is no distance");
        2 * if is_doubted { LONE_DIAL_MS_MAX } else { dial_ms }
    }

    pub fn crossing_ms(&self) -> u64 {
        CROSSING_MS + self.distance_ms()
    }

    /// Drops the last message, which is out of date.
    pub fn discard_message(&mut self) {
        self.last_message = None;
        self.has_unsent = false;
    }

    /// How long to wait after another failure.
    pub fn back_off(&mut self, min_ms: u64, max_ms: u64) -> u64 {
        self.backoff_ms = (self.backoff_ms * 2).clamp(min_ms, max_ms);
        self.backoff_ms
    }

    /// Takes a new link; returns the one it replaces.
    pub fn adopt(&mut self, link: LinkId, now: Instant) -> Option<LinkId> {
        self.silence.on_connected();
        self.linked_at = now;
        self.has_spoken = false;
        self.lost_at = None;
        self.dial_back_until = None;
        self.dial_back = None;
        self.has_unsent = false;
        self.link.replace(link)
    }

    /// Whether the link is so young that a dial from the peer may have crossed ours.
    pub fn has_young_link(&self, now: Instant) -> bool {
        self.link.is_some() && now < self.linked_at.plus_ms(self.crossing_ms())
    }

    pub fn may_be_dialled(&self, now: Instant) -> bool {
        let dialling = match self.dialling {
            // A dial that hangs gets another beside it when the peer asks to be dialled back.
            Some((_, since)) => self.dial_back.is_none() || now < since.plus_ms(CROSSING_MS),
            None => false,
        };
        self.link.is_none()
            && !dialling
            && self.dial_back_until.is_none_or(|until| until <= now)
            && self.redial_at.is_none_or(|at| at <= now)
    }

    /// When a dial that has to wait is due.
    pub fn next_dial_at(&self) -> Option<Instant> {
        match self.dialling {
            _ if self.link.is_some() => None,
            Some((_, since)) => self.dial_back.as_ref().map(|_| since.plus_ms(CROSSING_MS)),
            None => self.dial_back_until.max(self.redial_at),
        }
    }

    /// No connection, and none on its way.
    pub fn is_idle(&self) -> bool {
        self.link.is_none() && self.dialling.is_none() && self.dial_back_until.is_none()
    }
}

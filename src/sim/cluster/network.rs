//! The simulated network between members: TCP with its faults.
//!
//! A wire has two ends. Its bytes arrive in order, delayed, and in pieces of any size. The faults are:
//!
//! - A *blocked path* from one member to another. Bytes wait, as with TCP retransmissions, until the path is open or
//!   the sender times out.
//! - A *dead* wire. No bytes arrive any more, and only a sender notices, by a timeout.
//! - A process that exits. Its wires are reset.
//! - A host that loses power. It sends nothing. After its restart, it resets the wires on which bytes arrive.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_wire::base::LinkId;

use super::link_checker::PeerLinkChecker;
use super::packets::PacketReader;
use super::routes::Route;
use crate::net::pieces;
use crate::rng::Rng;

/// The payload of a TCP segment.
const SEGMENT_BYTES: usize = 1_460;

/// A message to one end of a wire.
#[derive(Debug)]
pub(super) enum OnWire {
    /// The other side has accepted the connection.
    Connected,
    Bytes(Vec<u8>),
    /// The regular end of the stream.
    End,
    Reset,
}

/// One end of a connection. It belongs to one incarnation of a member's process.
#[derive(Debug)]
pub(super) struct End {
    pub member: usize,
    pub incarnation: u32,
    pub link: LinkId,
    /// The member may send and receive here.
    pub open: bool,
    /// Nothing reaches this end any more, and no member knows.
    pub dead: bool,
    /// Messages that have arrived, but are held back: the path is blocked or the member is stopped.
    pub held: Vec<OnWire>,
    /// How many bytes are on their way to this end.
    pub under_way: usize,
    /// If set, the sender gets a `Drained` event after this many more bytes have arrived at this end.
    pub bytes_until_drained: Option<usize>,
    /// Since when the sender to this end gets no acknowledgements.
    pub unacknowledged_since: Option<u64>,
    /// When the last scheduled message arrives. Later messages cannot overtake it.
    arrives_us: u64,
    /// When the last byte to this end will have left its sender.
    departs_us: u64,
}

pub(super) struct Wire {
    pub port: PeerPort,
    /// End 0 has connected, and end 1 has accepted.
    pub ends: [End; 2],
    /// Checks the Zab packets on a wire to a quorum port.
    pub checker: PeerLinkChecker,
    /// The packets that have reached the accepting end.
    pub arrived: PacketReader,
    has_carried_bytes: bool,
}

impl Wire {
    /// Whether a learner uses this wire. Excludes a leader's probes of a quorum port, which send no bytes.
    pub(super) fn is_of_learner(&self) -> bool {
        self.port != PeerPort::Election && self.has_carried_bytes
    }
}

#[derive(Default)]
pub(super) struct Network {
    pub wires: BTreeMap<u64, Wire>,
    wire_count: u64,
    /// How many outgoing connections each member has opened.
    pub connect_counts: BTreeMap<usize, u64>,
    /// The blocked paths: from which member to which.
    pub blocked: BTreeSet<(usize, usize)>,
    /// The (from, to, port) for which a firewall drops connection attempts. Established wires are unaffected.
    pub firewalls: Vec<(usize, usize, PeerPort)>,
    /// Latency and bandwidth by (from, to). Pairs without an entry have no extra latency and no bandwidth limit.
    pub routes: BTreeMap<(usize, usize), Route>,
    /// Maps (member, its link id) to (wire, end).
    ends: BTreeMap<(usize, LinkId), (u64, usize)>,
    /// The connection attempts in progress, with the bytes to send once they succeed.
    pub connect_attempts: BTreeMap<(usize, LinkId), Vec<u8>>,
    accepted_count: u64,
    /// True while a member handles a `Drained` event, which reports that its earlier bytes have been sent. The member
    /// then sends requests that it queued earlier, so their clients may legitimately have disconnected by now.
    pub is_sending_backlog: bool,
}

/// A scheduled delivery: (time in microseconds, wire, receiving end, message).
pub(super) type Scheduled = (u64, u64, usize, OnWire);

impl Network {
    /// A dialled connection reaches the other member. Returns the number of the new wire.
    /// The tuples are (member, incarnation, link id) and (member, incarnation).
    pub(super) fn connect(&mut self, port: PeerPort, initiator: (usize, u32, LinkId), called: (usize, u32)) -> u64 {
        self.sweep();
        self.wire_count += 1;
        *self.connect_counts.entry(initiator.0).or_default() += 1;
        let accepted = self.next_accepted_link();
        let end = |member, incarnation, link| End {
            member,
            incarnation,
            link,
            open: false,
            dead: false,
            held: Vec::new(),
            under_way: 0,
            bytes_until_drained: None,
            unacknowledged_since: None,
            arrives_us: 0,
            departs_us: 0,
        };
        let ends =
            [end(initiator.0, initiator.1, initiator.2), End { open: true, ..end(called.0, called.1, accepted) }];
        self.ends.insert((called.0, accepted), (self.wire_count, 1));
        self.wires.insert(
            self.wire_count,
            Wire {
                port,
                ends,
                checker: PeerLinkChecker::new(),
                arrived: PacketReader::default(),
                has_carried_bytes: false,
            },
        );
        self.wire_count
    }

    /// The link id for a connection that a member accepts.
    pub(super) fn next_accepted_link(&mut self) -> LinkId {
        self.accepted_count += 1;
        // Odd, because members choose even ids for their outgoing connections.
        LinkId(2 * self.accepted_count + 1)
    }

    /// The dialling end knows that its connection was accepted.
    pub(super) fn opened(&mut self, wire: u64) {
        if let Some(initiator) = self.wires.get_mut(&wire).map(|wire| &mut wire.ends[0]) {
            initiator.open = true;
            self.ends.insert((initiator.member, initiator.link), (wire, 0));
        }
    }

    /// The wire of a member's `link`, and the member's end.
    pub(super) fn find(&self, member: usize, link: LinkId) -> Option<(u64, usize)> {
        self.ends.get(&(member, link)).copied()
    }

    pub(super) fn route(&self, from: usize, to: usize) -> Route {
        self.routes.get(&(from, to)).copied().unwrap_or_default()
    }

    fn route_to(&self, wire: u64, to: usize) -> Route {
        self.wires.get(&wire).map(|it| self.route(it.ends[1 - to].member, it.ends[to].member)).unwrap_or_default()
    }

    pub(super) fn is_blocked(&self, wire: u64, to: usize) -> bool {
        let path = self.wires.get(&wire).map(|wire| (wire.ends[1 - to].member, wire.ends[to].member));
        path.is_some_and(|path| self.blocked.contains(&path))
    }

    /// Whether bytes to this end are never acknowledged, because they or the acknowledgements do not arrive.
    pub(super) fn is_unacknowledged(&self, wire: u64, to: usize) -> bool {
        let dead = self.wires.get(&wire).is_some_and(|wire| wire.ends.iter().any(|end| end.dead));
        dead || self.is_blocked(wire, to) || self.is_blocked(wire, 1 - to)
    }

    /// Whether a path is blocked, a wire in use is dead, or one end of a learner's link has closed and the other has
    /// not noticed.
    pub(super) fn has_faults(&self) -> bool {
        let is_gone = |wire: &Wire, end: &End| end.dead || (!end.open && wire.is_of_learner());
        let lost = |wire: &Wire| wire.ends.iter().any(|end| end.open) && wire.ends.iter().any(|end| is_gone(wire, end));
        !self.blocked.is_empty() || self.wires.values().any(lost)
    }

    /// Sends bytes to the other end.
    /// `delay` is the typical latency in microseconds. The caller must schedule the returned deliveries.
    pub(super) fn send(
        &mut self,
        wire: u64,
        from: usize,
        bytes: &[u8],
        now: u64,
        delay: u64,
        rng: &mut Rng,
    ) -> Vec<Scheduled> {
        let route = self.route_to(wire, 1 - from);
        let Some(found) = self.wires.get_mut(&wire) else { return Vec::new() };
        found.has_carried_bytes = true;
        let end = &mut found.ends[1 - from];
        end.under_way += bytes.len();
        // With limited bandwidth, a long message arrives segment by segment, so the connection does not look idle.
        let segment_bytes = if route.bytes_per_ms.is_some() { SEGMENT_BYTES } else { usize::MAX };
        let mut arrivals = Vec::new();
        for segment in bytes.chunks(segment_bytes) {
            end.departs_us =
                end.departs_us.max(now) + route.bytes_per_ms.map_or(0, |rate| segment.len() as u64 * 1000 / rate);
            for part in pieces(segment, rng) {
                let at = end.arrival(end.departs_us + route.delay_us, delay, rng);
                arrivals.push((at, wire, 1 - from, OnWire::Bytes(part)));
            }
        }
        arrivals
    }

    /// Schedules a connect, close or reset notification for an end, after all earlier messages.
    pub(super) fn notify_end(
        &mut self,
        wire: u64,
        to: usize,
        what: OnWire,
        now: u64,
        delay: u64,
        rng: &mut Rng,
    ) -> Option<Scheduled> {
        let now = now + self.route_to(wire, to).delay_us;
        let end = self.wires.get_mut(&wire).map(|wire| &mut wire.ends[to])?;
        Some((end.arrival(now, delay, rng), wire, to, what))
    }

    /// Closes an end. `sweep` later removes wires with two closed ends.
    pub(super) fn shut(&mut self, wire: u64, side: usize) {
        let Some(found) = self.wires.get_mut(&wire) else { return };
        let end = &mut found.ends[side];
        end.open = false;
        end.held.clear();
        self.ends.remove(&(end.member, end.link));
    }

    /// Removes wires that no member has open, and that no member is dialling.
    pub(super) fn sweep(&mut self) {
        let connect_attempts = &self.connect_attempts;
        let is_awaited = |initiator: &End| connect_attempts.contains_key(&(initiator.member, initiator.link));
        self.wires.retain(|_, wire| wire.ends.iter().any(|end| end.open) || is_awaited(&wire.ends[0]));
    }

    /// Every wire with an open end at the member, and this end.
    pub(super) fn of_member(&self, member: usize) -> Vec<(u64, usize)> {
        let ends = self.wires.iter().flat_map(|(id, wire)| (0..2).map(move |side| (*id, side, &wire.ends[side])));
        ends.filter(|(_, _, end)| end.member == member && end.open).map(|(id, side, _)| (id, side)).collect()
    }
}

impl End {
    fn arrival(&mut self, now: u64, delay: u64, rng: &mut Rng) -> u64 {
        self.arrives_us = (now + rng.latency(delay)).max(self.arrives_us);
        self.arrives_us
    }
}

//! Manages the mesh, which has one link for each pair of members.
//!
//! The side that dials first sends a preamble. As in Apache ZooKeeper, **only the connection opened by the server with
//! the higher id is kept**. For example, if server 1 needs a link to server 3:
//!
//! 1. Server 1 dials server 3, sends its preamble, and closes the connection.
//! 2. Server 3 concludes that server 1 has no link. It closes any link that it still has, and *dials back*.
//! 3. Both keep that second connection.
//!
//! Because of step 2, a needless preamble destroys a healthy link. This server avoids that in two ways:
//!
//! - It dials a connected peer again only if that peer does not answer (`silence.rs`).
//! - If a peer with a higher id has just closed its link, that peer may already be dialling again. So this server sends
//!   it no preamble for about 250 ms (`crossing_ms`). It may still connect meanwhile, to find out whether the peer is
//!   running.
//!
//! Only the newest message for each peer is kept. It waits for a connection, and is sent again on the next one, because
//! the old one may have lost it. Receivers tolerate duplicates.
//!
//! Bad input closes at most the link that it came on. ZK: QuorumCnxManager.

mod foreign;
mod peer;
mod silence;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId, Throttle};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::identity::{Identity, IdentityTrailer};
use ringkeeper_wire::codec::vote::{self, Notification, Preamble, PreambleVersion};
use ringkeeper_wire::marks::mark;

use self::peer::{ElectionLink, Peer};
use crate::detector::timers;
use crate::signed_hosts;
use crate::unidentified::link_to_evict;
use crate::view::{Member, View};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MeshSettings {
    /// How long a dial may take (`zookeeper.cnxTimeout`).
    pub connect_timeout_ms: u64,
    /// How long an accepted link may take to send its preamble (tickTime * syncLimit, or
    /// `zookeeper.quorumCnxnTimeoutMs`).
    pub identify_timeout_ms: u64,
    /// `multiAddress.enabled`: all own addresses in the preamble. Servers before 3.6 do not understand that form.
    pub multi_address: bool,
    /// Also dial back servers that are not in the view, such as unlisted observers or servers that are about to join.
    pub dials_unlisted: bool,
}

/// Actions that the caller must carry out, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MeshEffect {
    /// Answered by [`Mesh::on_connected`] or [`Mesh::on_closed`].
    Dial {
        link: LinkId,
        to: Vec<PeerAddress>,
        timeout_ms: u64,
    },
    Send {
        link: LinkId,
        bytes: Bytes,
    },
    /// Send what is queued, then close. [`Mesh::on_closed`] is not called for it.
    Close {
        link: LinkId,
    },
    /// Pass this to `Election::on_notification`. For an observer without a server id, `from` is a negative id that the
    /// mesh has assigned.
    Notification {
        from: ServerId,
        notification: Box<Notification>,
        /// It had an identity trailer, which Apache never sends.
        has_trailer: bool,
    },
    /// For `Election::on_unreachable`: all voters that cannot be reached. Only while LOOKING.
    Gone {
        voters: BTreeSet<ServerId>,
    },
}

/// What a peer has done wrong on the election port.
#[derive(Debug, thiserror::Error)]
enum MeshFault {
    #[error("{0} sent an invalid first message to the election port: {1}")]
    BadPreamble(IpAddr, Malformed),
    /// The preamble names this server's own id.
    #[error("{0} connects as server {1}, which is this server's own id: check every myid")]
    OwnId(IpAddr, ServerId),
    /// The only fault that leaves the link open.
    #[error("ignored a malformed election message from server {0}: {1}")]
    BadNotification(ServerId, Malformed),
    #[error("closed the election connection to server {0} after malformed input: {1}")]
    BadFrame(ServerId, Malformed),
}

/// The id that an observer without one sends (ZK: QuorumPeer.OBSERVER_ID).
pub(super) const OBSERVER_ID: ServerId = ServerId(i64::MAX);

/// How many peers outside the view are remembered: observers without an id, members of another configuration.
const UNLISTED_PEERS_MAX: usize = 64;

/// How many dials to one peer are under way at most.
const DIALS_MAX: usize = 6;

/// Allocates ids for the links that this server dials, to election ports and quorum ports alike. These ids are even.
/// The I/O layer gives odd ids to accepted links, so the two never collide.
#[derive(Debug, Default)]
pub struct LinkIds {
    last: u64,
}

impl LinkIds {
    #[allow(clippy::should_implement_trait, reason = "it has no end and is no iterator")]
    pub fn next(&mut self) -> LinkId {
        self.last += 2;
        LinkId(self.last)
    }
}

/// One server's election connections. It runs on the replication core.
#[derive(Debug)]
pub struct Mesh {
    me: ServerId,
    /// The servers to connect to, with their addresses.
    view: Arc<View>,
    settings: MeshSettings,
    /// An election is running, so every voter is dialled until it connects.
    looking: bool,
    /// An entry for every other member of `view`, and for some peers outside it. Never for this server.
    peers: BTreeMap<ServerId, Peer>,
    /// Every connection that is open or being opened.
    links: BTreeMap<LinkId, ElectionLink>,
    /// Allocates the ids of all outbound links, including those outside the mesh. No id is reused.
    pub link_ids: LinkIds,
    /// The last id given to an observer without one. Starts at 0 and only decreases.
    last_anonymous_id: i64,
    /// The voters that were last reported as unreachable. Empty unless `looking`.
    unreachable: BTreeSet<ServerId>,
    /// Limits log lines about faults of peers.
    log_throttle: Throttle,
    /// The identity of our ensemble, and the notification that a peer of another ensemble is sent.
    identity: Option<(Identity, Bytes)>,
}

impl Mesh {
    pub fn new(me: ServerId, view: Arc<View>, settings: MeshSettings) -> Mesh {
        let peers = view.members.keys().filter(|id| **id != me).map(|id| (*id, Peer::default())).collect();
        Mesh {
            me,
            view,
            settings,
            looking: false,
            peers,
            links: BTreeMap::new(),
            link_ids: LinkIds::default(),
            last_anonymous_id: 0,
            unreachable: BTreeSet::new(),
            log_throttle: Throttle::new(5, 10_000),
            identity: None,
        }
    }

    /// Sets the servers to connect to. `own` is this server's `server.N` line, for the preamble. It need not be in
    /// `view`.
    pub fn set_view(&mut self, view: &View, own: &Member) {
        let mut view = view.clone();
        view.members.insert(self.me, own.clone());
        for id in view.members.keys().filter(|id| **id != self.me) {
            self.peers.entry(*id).or_default();
        }
        self.view = Arc::new(view);
    }

    /// The peers that have an identified connection.
    pub fn connected(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.link.is_some()).map(|(id, _)| *id)
    }

    /// An election begins or ends. Call this before `Election::look`, and when the election has decided.
    ///
    /// During an election every voter is dialled until it connects; otherwise only peers with a waiting message are.
    /// Old messages are discarded, so that a peer that connects later gets no stale vote.
    pub fn set_looking(&mut self, looking: bool) {
        self.looking = looking;
        self.unreachable.clear();
        for peer in self.peers.values_mut() {
            peer.reset_backoff();
            peer.discard_message();
            peer.forget_silence();
        }
    }

    /// Sends a peer a message, on its connection or on the next one. It replaces an older message that still waits.
    pub fn send(&mut self, to: ServerId, bytes: Bytes, now: Instant, out: &mut Vec<MeshEffect>) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.last_message = Some(bytes.clone());
        peer.has_unsent = peer.link.is_none();
        match peer.link {
            Some(link) => out.push(MeshEffect::Send { link, bytes }),
            None => self.maybe_dial(to, now, out),
        }
    }

    /// Dials every voter that is not connected, without regard to when it was last tried.
    pub fn connect_all(&mut self, now: Instant, out: &mut Vec<MeshEffect>) {
        let voters: Vec<ServerId> = self.view.voters().collect();
        for voter in voters {
            if let Some(peer) = self.peers.get_mut(&voter) {
                peer.redial_at = None;
                self.maybe_dial(voter, now, out);
            }
        }
    }

    /// A peer has connected to the election port.
    pub fn on_accepted(&mut self, link: LinkId, from: SocketAddr, now: Instant, out: &mut Vec<MeshEffect>) {
        tracing::debug!(link = link.0, %from, "election connection accepted");
        let unidentified = self.links.iter().filter_map(|(link, state)| match state {
            ElectionLink::Unidentified { from, .. } => Some((*link, *from)),
            ElectionLink::Dialling { .. } | ElectionLink::Identified { .. } => None,
        });
        // Limit the links that have sent no preamble yet. At the limit, the address with the most links loses its
        // oldest.
        if let Some(evicted) = link_to_evict(unidentified, from.ip()) {
            self.close(evicted, out);
        }
        let until = now.plus_ms(self.settings.identify_timeout_ms);
        self.links.insert(link, ElectionLink::Unidentified { until, from: from.ip(), bytes: Vec::new() });
    }

    /// A dial has succeeded.
    pub fn on_connected(&mut self, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        let Some(&ElectionLink::Dialling { to, since }) = self.links.get(&link) else { return };
        // Several dials to this peer may be in progress. The first to succeed wins.
        for slower in Vec::from_iter(self.dials_to(to).filter(|other| *other != link)) {
            self.close(slower, out);
        }
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.on_dialled(now.millis_since(since));
        let dial_back_until = Some(now.plus_ms(timers::dial_back_ms(peer.record.distance_ms())));
        if peer.link.is_none() {
            peer.on_connected();
        }
        // `Some` if the peer closed its last link so recently that it may be dialling us right now.
        let may_reconnect_until =
            peer.record.closed_at.map(|at| at.plus_ms(peer.crossing_ms())).filter(|until| now < *until);
        if peer.link.is_some() {
            // Another connection was established meanwhile.
            self.close(link, out);
        } else if let Some(until) = may_reconnect_until.filter(|_| to > self.me) {
            // Our preamble would make the peer close the link that it may just have opened. Send nothing, and dial
            // again later if the peer has not connected by then.
            peer.redial_at = Some(until);
            self.close(link, out);
        } else {
            let bytes = self.preamble().encode();
            out.push(MeshEffect::Send { link, bytes });
            if to > self.me {
                // A peer that has missed a reconfiguration may not know this server. It then dials back only after it
                // has seen signed hosts. So also send our last message, if that has signed hosts.
                let signed =
                    self.peers[&to].last_message.clone().filter(|last_message| signed_hosts::is_on(last_message));
                out.extend(signed.map(|bytes| MeshEffect::Send { link, bytes }));
                self.close(link, out);
                self.peers.get_mut(&to).expect("just found").dial_back_until = dial_back_until;
            } else {
                self.install_link(to, link, now, out);
            }
        }
        self.report_unreachable(out);
    }

    fn dials_to(&self, peer: ServerId) -> impl Iterator<Item = LinkId> {
        let is_to_peer = move |state: &ElectionLink| matches!(state, ElectionLink::Dialling { to, .. } if *to == peer);
        self.links.iter().filter(move |(_, state)| is_to_peer(state)).map(|(link, _)| *link)
    }

    /// The extra time that timeouts allow for the farthest voter.
    pub fn distance_ms(&self) -> u64 {
        self.view.voters().filter_map(|id| self.peers.get(&id)).map(|peer| peer.record.distance_ms()).max().unwrap_or(0)
    }

    /// Records a round trip to `server`, measured on the quorum port.
    pub fn on_answer(&mut self, server: ServerId, took_us: u64) {
        if let Some(peer) = self.peers.get_mut(&server) {
            peer.record.round_trip.on_answer(took_us);
        }
    }

    /// How long TCP gets to resume delivery from `server` after a network outage.
    pub fn recovery_ms(&self, server: ServerId) -> u64 {
        let recent_us = self.peers.get(&server).and_then(|peer| peer.record.round_trip.recent_us());
        timers::recovery_ms(self.distance_ms(), recent_us.unwrap_or(0) / 1000)
    }

    fn preamble(&self) -> Preamble {
        let mut addresses = match self.view.members.get(&self.me) {
            Some(member) => member.election_addresses(),
            None => Vec::new(),
        };
        let version = if self.settings.multi_address { PreambleVersion::V2 } else { PreambleVersion::V1 };
        if version == PreambleVersion::V1 {
            addresses.truncate(1);
        }
        Preamble { version, server: self.me, addresses }
    }

    /// Makes `link` the connection to `peer_id`, and sends the last message again.
    fn install_link(&mut self, peer_id: ServerId, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        self.links.insert(link, ElectionLink::Identified { peer: peer_id, bytes: Vec::new() });
        let Some(peer) = self.peers.get_mut(&peer_id) else { return };
        let old_link = peer.install_link(link, now);
        if let Some(bytes) = peer.last_message.clone() {
            out.push(MeshEffect::Send { link, bytes });
        }
        if let Some(old_link) = old_link {
            self.close(old_link, out);
        }
    }

    fn close(&mut self, link: LinkId, out: &mut Vec<MeshEffect>) {
        self.links.remove(&link);
        out.push(MeshEffect::Close { link });
    }

    /// Handles received bytes. An accepted link first carries the preamble, and then notifications.
    pub fn on_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant, out: &mut Vec<MeshEffect>) {
        match self.links.get_mut(&link) {
            Some(ElectionLink::Unidentified { from, bytes: buffer, .. }) => {
                let from = *from;
                buffer.extend_from_slice(bytes);
                match Preamble::cut(buffer) {
                    Ok(None) => {}
                    Ok(Some((preamble, taken))) => {
                        let rest = buffer.split_off(taken);
                        self.on_preamble(link, from, preamble, now, out);
                        if !rest.is_empty() {
                            self.on_bytes(link, &rest, now, out);
                        }
                    }
                    Err(fault) => {
                        self.log_fault(MeshFault::BadPreamble(from, fault), now);
                        self.close(link, out);
                    }
                }
            }
            Some(ElectionLink::Identified { bytes: buffer, .. }) => {
                buffer.extend_from_slice(bytes);
                self.take_notifications(link, now, out);
            }
            Some(ElectionLink::Dialling { .. }) | None => {}
        }
    }

    /// Passes on the complete notifications in the link's buffer. A malformed notification is skipped. A malformed
    /// frame closes the link.
    fn take_notifications(&mut self, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        let Some(ElectionLink::Identified { peer, bytes }) = self.links.get_mut(&link) else { return };
        let from = *peer;
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.on_received(now);
        }
        let mut at = 0;
        let mut decode_error = None;
        let fault = loop {
            match vote::cut(&bytes[at..]) {
                Ok(None) => break None,
                Ok(Some((payload, taken))) => {
                    at += taken;
                    let own = self.identity.as_ref().map(|(own, _)| *own);
                    // ringkeeper appends an identity trailer and signed hosts. Apache sends neither.
                    let (trailer, _signed_hosts) = IdentityTrailer::of_notification(payload);
                    if let Some(theirs) = trailer.foreign_to(own) {
                        return self.reject_foreign(from, link, theirs, now, out);
                    }
                    if let Some(peer) = self.peers.get_mut(&from) {
                        peer.foreign = None;
                    }
                    let has_trailer = IdentityTrailer::is_in_notification(payload);
                    match Notification::decode(payload) {
                        Ok(it) => out.push(MeshEffect::Notification { from, notification: Box::new(it), has_trailer }),
                        Err(fault) => decode_error = Some(fault),
                    }
                }
                Err(fault) => break Some(fault),
            }
        };
        bytes.drain(..at);
        if let Some(decode_error) = decode_error {
            self.log_fault(MeshFault::BadNotification(from, decode_error), now);
        }
        if let Some(fault) = fault {
            self.log_fault(MeshFault::BadFrame(from, fault), now);
            out.push(MeshEffect::Close { link });
            self.on_closed(link, now, out);
        }
    }

    /// Handles the preamble of an accepted link, which has the peer's id and addresses.
    fn on_preamble(
        &mut self,
        link: LinkId,
        address: IpAddr,
        preamble: Preamble,
        now: Instant,
        out: &mut Vec<MeshEffect>,
    ) {
        let mut from = preamble.server;
        // Both sides must agree on which link to keep. So compare the id that the peer sent, before it may be replaced
        // below.
        let has_higher_id = from > self.me;
        if from == OBSERVER_ID || from.0 < 0 && !self.view.members.contains_key(&from) {
            // Observers without a server id all send the same placeholder. Give each an unused negative id, to tell
            // them apart.
            from = ServerId(self.last_anonymous_id - 1);
            while self.view.members.contains_key(&from) {
                from.0 -= 1;
            }
            self.last_anonymous_id = from.0;
        }
        if from == self.me {
            self.log_fault(MeshFault::OwnId(address, from), now);
            self.close(link, out);
            return;
        }
        let dial_back_addresses = self.dial_back_addresses(from, address, &preamble);
        if !self.peers.contains_key(&from) && !self.admit_unlisted(from) {
            self.close(link, out);
            return;
        }
        let peer = self.peers.get_mut(&from).expect("a member, or just admitted");
        peer.reset_backoff();
        if has_higher_id {
            self.install_link(from, link, now, out);
        } else if peer.is_link_just_opened(now) {
            // We connected to this peer only a moment ago. Its request to dial back was probably sent before our link
            // reached it, so keep that link.
            self.close(link, out);
        } else {
            // A peer with a lower id dials only if it has no link. So any link that we still have is dead. Close both
            // links, and dial back.
            peer.dial_back = Some(dial_back_addresses);
            let old_link = peer.link.take();
            self.close(link, out);
            if let Some(old_link) = old_link {
                self.close(old_link, out);
            }
            self.maybe_dial(from, now, out);
        }
        self.report_unreachable(out);
    }

    /// The addresses at which to dial a peer back. An empty result means "use its addresses in the view, if it has
    /// any".
    ///
    /// The hosts in the preamble are ignored, because a peer could use them to make this server connect to any host. A
    /// member is dialled at its host in the view. An unlisted peer is dialled at the IP address that it connected from.
    fn dial_back_addresses(&self, from: ServerId, address: IpAddr, preamble: &Preamble) -> Vec<PeerAddress> {
        let Some(port) = preamble.addresses.iter().map(|at| at.port).find(|port| *port != 0) else {
            return Vec::new();
        };
        match self.view.members.get(&from).map(|member| member.election_addresses()) {
            // The member names a port that our view does not have. A view with a version can be reconfigured, so this
            // server may have missed a change of that port. Try both the listed port and the new port.
            Some(listed) if self.view.version > 0 && listed.iter().all(|at| at.port != port) => {
                listed.into_iter().flat_map(|at| [at.clone(), PeerAddress { port, ..at }]).collect()
            }
            None if self.settings.dials_unlisted => {
                vec![PeerAddress { host: address.to_canonical().to_string(), port }]
            }
            _ => Vec::new(),
        }
    }

    fn log_fault(&mut self, fault: MeshFault, now: Instant) {
        if let Some(left_out) = self.log_throttle.allow(now) {
            tracing::warn!(code = "RK3006", left_out, "{fault}");
        }
    }

    /// Adds a peer outside the view, if necessary in place of an idle one. Returns whether there was space.
    fn admit_unlisted(&mut self, id: ServerId) -> bool {
        let is_unlisted = |id: &ServerId| !self.view.members.contains_key(id);
        if self.peers.keys().filter(|id| is_unlisted(id)).count() >= UNLISTED_PEERS_MAX {
            let idle = |(id, peer): &(&ServerId, &Peer)| is_unlisted(id) && peer.is_idle();
            let Some(idle) = self.peers.iter().find(idle).map(|(id, _)| *id) else { return false };
            self.peers.remove(&idle);
        }
        self.peers.insert(id, Peer::default());
        true
    }

    /// The peer closed, or the dial failed.
    pub fn on_closed(&mut self, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        let (id, connected) = match self.links.remove(&link) {
            Some(ElectionLink::Identified { peer, .. }) => (peer, true),
            Some(ElectionLink::Dialling { to, .. }) => (to, false),
            Some(ElectionLink::Unidentified { .. }) | None => return,
        };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if connected {
            peer.link = None;
            peer.record.closed_at = Some(now);
            // We dialled this link (the peer has the lower id), and it closed before the peer sent anything. A proxy in
            // front of a dead server behaves like that. Back off, or we would redial in a tight loop. A peer of another
            // ensemble (`foreign`) has its own rate limit.
            if id < self.me && !peer.has_sent_on_link && peer.foreign.is_none() {
                peer.back_off(now);
            }
            self.maybe_dial(id, now, out);
        } else if peer.dialling.take_if(|(newest, _)| *newest == link).is_some() {
            // The newest dial has failed. The failure of an older, parallel dial is ignored, because the newest may
            // still succeed.
            peer.record.refuses_connections = true;
            peer.back_off(now);
            // Outside an election, stop dialling for the waiting message, which would be out of date later.
            peer.has_unsent &= self.looking;
            self.report_unreachable(out);
        }
        // Forget a peer outside the view once it has no link, no dial and no waiting message.
        let is_unlisted = !self.view.members.contains_key(&id);
        if is_unlisted && self.peers.get(&id).is_some_and(|peer| peer.is_idle() && !peer.has_unsent) {
            self.peers.remove(&id);
        }
    }

    /// Whether a connection to this peer is wanted: a message waits for it, it asks to be dialled, or its vote is
    /// needed.
    fn needs_link_to(&self, id: ServerId, peer: &Peer) -> bool {
        peer.has_unsent || peer.dial_back.is_some() || (self.looking && self.view.is_voter(id))
    }

    /// Dials the peer if a connection is wanted, unless it is connected, is being dialled, or must not be dialled yet.
    fn maybe_dial(&mut self, to: ServerId, now: Instant, out: &mut Vec<MeshEffect>) {
        if !self.peers.get(&to).is_some_and(|peer| self.needs_link_to(to, peer) && peer.may_be_dialled(now)) {
            return;
        }
        let peer = self.peers.get_mut(&to).expect("just found");
        let addresses = match (peer.dial_back.take(), self.view.members.get(&to)) {
            (Some(addresses), _) if !addresses.is_empty() => addresses,
            (_, Some(member)) => member.election_addresses(),
            (_, None) => return,
        };
        let link = self.link_ids.next();
        peer.dialling = Some((link, now));
        peer.redial_at = None;
        // Earlier dials may be about to succeed, so they continue. Close only the oldest, to stay within `DIALS_MAX`.
        let earlier_dials = Vec::from_iter(self.dials_to(to));
        let kept_count = if earlier_dials.is_empty() || mark("a slow dial goes on") { DIALS_MAX - 1 } else { 0 };
        earlier_dials.into_iter().rev().skip(kept_count).for_each(|oldest| self.close(oldest, out));
        self.links.insert(link, ElectionLink::Dialling { to, since: now });
        out.push(MeshEffect::Dial { link, to: addresses, timeout_ms: self.settings.connect_timeout_ms });
    }

    /// Reports the unreachable voters, if they have changed.
    fn report_unreachable(&mut self, out: &mut Vec<MeshEffect>) {
        let refuses = |id: &ServerId| {
            self.peers.get(id).is_some_and(|peer| peer.record.refuses_connections && peer.link.is_none())
        };
        let unreachable: BTreeSet<ServerId> = self.view.voters().filter(refuses).collect();
        if self.looking && unreachable != self.unreachable {
            self.unreachable = unreachable.clone();
            out.push(MeshEffect::Gone { voters: unreachable });
        }
    }

    /// When [`Mesh::on_tick`] has something to do.
    #[cfg(test)]
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let links = self.links.values().filter_map(|link| match link {
            ElectionLink::Unidentified { until, .. } => Some(*until),
            ElectionLink::Dialling { .. } | ElectionLink::Identified { .. } => None,
        });
        let dials = self
            .peers
            .iter()
            .filter(|(id, peer)| self.needs_link_to(**id, peer))
            .filter_map(|(_, peer)| peer.next_dial_at());
        links.chain(dials).min()
    }

    /// Closes the links whose preamble is overdue, and starts the dials that are due.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<MeshEffect>) {
        debug_assert!(!self.peers.contains_key(&self.me));
        debug_assert!(self.looking || self.unreachable.is_empty());
        debug_assert!(self.peers.values().all(|it| !it.has_unsent || it.link.is_none() && it.last_message.is_some()));
        let silent = |(link, state): (&LinkId, &ElectionLink)| match state {
            ElectionLink::Unidentified { until, .. } if *until <= now => Some(*link),
            _ => None,
        };
        let silent: Vec<LinkId> = self.links.iter().filter_map(silent).collect();
        silent.into_iter().for_each(|link| self.close(link, out));
        let due = |(id, peer): (&ServerId, &Peer)| peer.next_dial_at().filter(|at| *at <= now).map(|_| *id);
        let due: Vec<ServerId> = self.peers.iter().filter_map(due).collect();
        due.into_iter().for_each(|id| self.maybe_dial(id, now, out));
    }
}

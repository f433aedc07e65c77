//! The connections between election ports: one per pair of members, whoever dialled first.
//!
//! The rule both sides follow without asking: **the connection opened by the larger id survives**. Who dials a larger
//! member only says who it is (the preamble), hangs up, and is dialled back. Nothing answers a preamble.
//!
//! ```text
//!   me > peer   dial -> preamble -> keep                 accepted -> preamble -> hang up, dial back
//!   me < peer   dial -> preamble -> hang up, be dialled  accepted -> preamble -> keep, drop an older one
//! ```
//!
//! A smaller member that redials breaks a healthy link on Apache's side, so a connected peer is dialled only if it is silent
//! (`silence.rs`), and
//! after a larger one has closed we leave it a moment to come back by itself; until then a dial is only a probe that
//! tells whether anybody is there.
//!
//! For each peer only the newest message is kept: it waits for the connection, and is said again on the next one,
//! because nobody knows what the old one still carried. Receivers know repetition.
//!
//! Whatever a link says is judged for that link alone; what it gets wrong closes it and nothing else.
//! ZK: QuorumCnxManager.

mod foreign;
mod silence;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
pub(super) use foreign::Foreign;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId, Throttle};
use ringkeeper_wire::codec::stamp::{Identity, Stamp};
use ringkeeper_wire::codec::vote::{self, Notification, Preamble, PreambleVersion};
pub(super) use silence::Silence;

use super::card;
use super::mesh_peer::{Link, Peer};
use super::unidentified::superfluous;
use super::view::{Member, View};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MeshSettings {
    /// How long a dial may take (`zookeeper.cnxTimeout`).
    pub connect_timeout_ms: u64,
    /// How long an accepted link may be silent about who it is (tickTime * syncLimit, or
    /// `zookeeper.quorumCnxnTimeoutMs`).
    pub identify_timeout_ms: u64,
    /// `multiAddress.enabled`: all own addresses in the preamble. Servers before 3.6 do not understand that form.
    pub multi_address: bool,
    /// Servers that are in no list are dialled back, too.
    pub dials_unlisted: bool,
}

/// To be carried out in order.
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
    /// Send what is queued, then close. No news of it follows.
    Close {
        link: LinkId,
    },
    /// For `Election::on_notification`. Ids below 0 are given to observers that have none.
    Notification {
        from: ServerId,
        notification: Notification,
    },
    /// For `Election::on_reach`: all voters that cannot be reached. Only while LOOKING.
    Gone {
        voters: BTreeSet<ServerId>,
    },
}

/// What an observer without an id calls itself (ZK: QuorumPeer.OBSERVER_ID).
pub(super) const OBSERVER_ID: ServerId = ServerId(i64::MAX);

/// How many peers outside the view are remembered: observers without an id, members of another configuration.
const STRANGERS_MAX: usize = 64;

/// How long a larger peer may take to dial back before it is asked again.
const DIAL_BACK_MS: u64 = 1_000;

/// How long a larger peer that closed may take to come back by itself; and how young a link is not broken for a
/// dial that crossed it on the way.
pub(super) const CROSSING_MS: u64 = 250;

const REDIAL_MIN_MS: u64 = 50;
const REDIAL_MAX_MS: u64 = 1_000;

/// Numbers for the links this server dials: even, never the same twice, and one counter for both ports. Accepted
/// links are numbered by the driver, with odd numbers.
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

/// Lives on: the replication core.
#[derive(Debug)]
pub struct Mesh {
    me: ServerId,
    view: Arc<View>,
    settings: MeshSettings,
    looking: bool,
    peers: BTreeMap<ServerId, Peer>,
    links: BTreeMap<LinkId, Link>,
    /// The id of the last observer without one.
    anonymous: i64,
    /// The voters that were last reported as unreachable.
    gone: BTreeSet<ServerId>,
    /// Limits log lines about wrong messages of others.
    complaints: Throttle,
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
            anonymous: 0,
            gone: BTreeSet::new(),
            complaints: Throttle::new(5, 10_000),
            identity: None,
        }
    }

    /// The servers to speak to have changed. `own`: this server's line, which need not be among them.
    pub fn set_view(&mut self, view: &View, own: &Member) {
        let mut view = view.clone();
        view.members.insert(self.me, own.clone());
        for id in view.members.keys().filter(|id| **id != self.me) {
            self.peers.entry(*id).or_default();
        }
        self.view = Arc::new(view);
    }

    /// Peers with a connection that says who they are.
    pub fn connected(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.link.is_some()).map(|(id, _)| *id)
    }

    /// An election begins or ends; to be called before `Election::look`, and when it has decided. During one, every
    /// voter is dialled until it is there; otherwise only who must be told something. What was said before is not said again:
    /// whoever asks later hears what is true then.
    pub fn set_looking(&mut self, looking: bool) {
        self.looking = looking;
        self.gone.clear();
        for peer in self.peers.values_mut() {
            peer.forget_failures();
            peer.take_back();
            peer.silence = Silence::default();
        }
    }

    /// Sends a peer a message, on its connection or on the next one. It replaces an older message that still waits.
    pub fn send(&mut self, to: ServerId, bytes: Bytes, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.newest = Some(bytes.clone());
        peer.waiting = peer.link.is_none();
        match peer.link {
            Some(link) => out.push(MeshEffect::Send { link, bytes }),
            None => self.maybe_dial(to, now, ids, out),
        }
    }

    /// Dials every voter that is not connected, without regard to when it was last tried.
    pub fn connect_all(&mut self, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        let voters: Vec<ServerId> = self.view.voters().collect();
        for voter in voters {
            if let Some(peer) = self.peers.get_mut(&voter) {
                peer.redial_at = None;
                self.maybe_dial(voter, now, ids, out);
            }
        }
    }

    /// Somebody connected to the election port.
    pub fn on_accepted(&mut self, link: LinkId, from: SocketAddr, now: Instant, out: &mut Vec<MeshEffect>) {
        tracing::debug!(link = link.0, %from, "election connection accepted");
        let unidentified = self.links.iter().filter_map(|(link, state)| match state {
            Link::Unidentified { from, .. } => Some((*link, *from)),
            Link::Dialling { .. } | Link::Of { .. } => None,
        });
        let gone = superfluous(unidentified, from.ip());
        gone.into_iter().for_each(|gone| self.close(gone, out));
        let until = now.plus_ms(self.settings.identify_timeout_ms);
        self.links.insert(link, Link::Unidentified { until, from: from.ip(), bytes: Vec::new() });
    }

    /// A dial came through.
    pub fn on_connected(&mut self, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        let Some(Link::Dialling { to }) = self.links.get(&link) else { return };
        let to = *to;
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.dialling = None;
        peer.forget_failures();
        if peer.link.is_none() {
            peer.silence.on_connected();
        }
        let coming_back_until = peer.lost_at.map(|at| at.plus_ms(CROSSING_MS)).filter(|until| now < *until);
        if peer.link.is_some() {
            self.close(link, out);
        } else if let Some(until) = coming_back_until.filter(|_| to > self.me) {
            peer.redial_at = Some(until);
            self.close(link, out);
        } else {
            let bytes = self.preamble().encode();
            out.push(MeshEffect::Send { link, bytes });
            if to > self.me {
                // It may not know this server, and dials back only after a proof.
                let proof = self.peers[&to].newest.clone().filter(|newest| card::is_on(newest));
                out.extend(proof.map(|bytes| MeshEffect::Send { link, bytes }));
                self.close(link, out);
                self.peers.get_mut(&to).expect("just found").dial_back_until = Some(now.plus_ms(DIAL_BACK_MS));
            } else {
                self.adopt(to, link, now, out);
            }
        }
        self.tell_gone(out);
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

    /// This link is the connection to `of` from now on. The last message is sent again.
    fn adopt(&mut self, of: ServerId, link: LinkId, now: Instant, out: &mut Vec<MeshEffect>) {
        self.links.insert(link, Link::Of { peer: of, bytes: Vec::new() });
        let Some(peer) = self.peers.get_mut(&of) else { return };
        let older = peer.adopt(link, now);
        if let Some(bytes) = peer.newest.clone() {
            out.push(MeshEffect::Send { link, bytes });
        }
        older.into_iter().for_each(|older| self.close(older, out));
    }

    fn close(&mut self, link: LinkId, out: &mut Vec<MeshEffect>) {
        self.links.remove(&link);
        out.push(MeshEffect::Close { link });
    }

    pub fn on_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        match self.links.get_mut(&link) {
            Some(Link::Unidentified { from, bytes: before, .. }) => {
                let from = *from;
                before.extend_from_slice(bytes);
                match Preamble::cut(before) {
                    Ok(None) => {}
                    Ok(Some((preamble, taken))) => {
                        let rest = before.split_off(taken);
                        self.on_preamble(link, from, preamble, now, ids, out);
                        if !rest.is_empty() {
                            self.on_bytes(link, &rest, now, ids, out);
                        }
                    }
                    Err(fault) => {
                        self.complain(now, || format!("{from} does not say who it is on the election port: {fault}"));
                        self.close(link, out);
                    }
                }
            }
            Some(Link::Of { bytes: before, .. }) => {
                before.extend_from_slice(bytes);
                self.take_notifications(link, now, ids, out);
            }
            Some(Link::Dialling { .. }) | None => {}
        }
    }

    fn take_notifications(&mut self, link: LinkId, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        let Some(Link::Of { peer, bytes }) = self.links.get_mut(&link) else { return };
        let from = *peer;
        self.peers.get_mut(&from).into_iter().for_each(|peer| peer.silence.on_heard(now));
        let (mut at, mut bad) = (0, None);
        let fault = loop {
            match vote::cut(&bytes[at..]) {
                Ok(None) => break None,
                Ok(Some((payload, taken))) => {
                    at += taken;
                    let own = self.identity.as_ref().map(|(own, _)| *own);
                    if let Some(theirs) = Stamp::of_notification(payload).0.foreign_to(own) {
                        return self.turn_away((from, link), theirs, now, ids, out);
                    }
                    self.peers.get_mut(&from).into_iter().for_each(|peer| peer.foreign = None);
                    match Notification::decode(payload) {
                        Ok(notification) => out.push(MeshEffect::Notification { from, notification }),
                        Err(fault) => bad = Some(fault),
                    }
                }
                Err(fault) => break Some(fault),
            }
        };
        bytes.drain(..at);
        if let Some(bad) = bad {
            self.complain(now, || format!("a notification of server {from} is dropped: {bad}"));
        }
        if let Some(fault) = fault {
            self.complain(now, || format!("the election connection of server {from} is closed: {fault}"));
            out.push(MeshEffect::Close { link });
            self.on_closed(link, now, ids, out);
        }
    }

    /// The preamble of an accepted link: the caller's id and addresses.
    fn on_preamble(
        &mut self,
        link: LinkId,
        address: IpAddr,
        preamble: Preamble,
        now: Instant,
        ids: &mut LinkIds,
        out: &mut Vec<MeshEffect>,
    ) {
        let mut from = preamble.server;
        // The caller goes by the id that it has said: if that is the larger one, it keeps this link and closes ours.
        let is_larger = from > self.me;
        if from == OBSERVER_ID || from.0 < 0 && !self.view.members.contains_key(&from) {
            from = ServerId(self.anonymous - 1);
            while self.view.members.contains_key(&from) {
                from.0 -= 1;
            }
            self.anonymous = from.0;
        }
        if from == self.me {
            self.complain(now, || format!("{address} connects as server {from}, which is this one: check every myid"));
            self.close(link, out);
            return;
        }
        let way_back = self.way_back(from, address, &preamble);
        if !self.peers.contains_key(&from) && !self.admit_stranger(from) {
            self.close(link, out);
            return;
        }
        let peer = self.peers.get_mut(&from).expect("a member, or just admitted");
        peer.forget_failures();
        if is_larger {
            self.adopt(from, link, now, out);
        } else {
            let (young, older) = peer.challenged(way_back, now);
            self.close(link, out);
            if !young {
                older.into_iter().for_each(|older| self.close(older, out));
                self.maybe_dial(from, now, ids, out);
            }
        }
        self.tell_gone(out);
    }

    /// Where a caller is dialled back; empty for the addresses in the list. A member is dialled at its listed host, anybody else at
    /// home if at all, whatever it says: nobody makes this server connect to a third.
    fn way_back(&self, from: ServerId, address: IpAddr, preamble: &Preamble) -> Vec<PeerAddress> {
        let Some(port) = preamble.addresses.iter().map(|said| said.port).find(|port| *port != 0) else {
            return Vec::new();
        };
        match self.view.members.get(&from).map(|member| member.election_addresses()) {
            // Its port may have changed while this server was away.
            Some(listed) if self.view.version > 0 && listed.iter().all(|at| at.port != port) => {
                listed.into_iter().flat_map(|at| [at.clone(), PeerAddress { port, ..at }]).collect()
            }
            None if self.settings.dials_unlisted => {
                vec![PeerAddress { host: address.to_canonical().to_string(), port }]
            }
            _ => Vec::new(),
        }
    }

    fn complain(&mut self, now: Instant, what: impl FnOnce() -> String) {
        if let Some(left_out) = self.complaints.allow(now) {
            tracing::warn!(code = "RK3006", left_out, "{}", what());
        }
    }

    /// Makes room for a peer outside the view, if necessary in place of one that has no connection.
    fn admit_stranger(&mut self, id: ServerId) -> bool {
        let is_stranger = |id: &ServerId| !self.view.members.contains_key(id);
        if self.peers.keys().filter(|id| is_stranger(id)).count() >= STRANGERS_MAX {
            let idle = |(id, peer): &(&ServerId, &Peer)| is_stranger(id) && peer.is_idle();
            let Some(idle) = self.peers.iter().find(idle).map(|(id, _)| *id) else { return false };
            self.peers.remove(&idle);
        }
        self.peers.insert(id, Peer::default());
        true
    }

    /// The peer closed, or the dial failed.
    pub fn on_closed(&mut self, link: LinkId, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        let (id, connected) = match self.links.remove(&link) {
            Some(Link::Of { peer, .. }) => (peer, true),
            Some(Link::Dialling { to }) => (to, false),
            Some(Link::Unidentified { .. }) | None => return,
        };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if connected {
            peer.link = None;
            peer.lost_at = Some(now);
            self.maybe_dial(id, now, ids, out);
        } else {
            peer.dialling = None;
            peer.refused = true;
            peer.redial_at = Some(now.plus_ms(peer.back_off(REDIAL_MIN_MS, REDIAL_MAX_MS)));
            // Outside an election an old message is of no use later.
            peer.waiting &= self.looking;
            self.tell_gone(out);
        }
        let is_stranger = !self.view.members.contains_key(&id);
        if is_stranger && self.peers.get(&id).is_some_and(|peer| peer.is_idle() && !peer.waiting) {
            self.peers.remove(&id);
        }
    }

    /// Whether a connection to this peer is wanted: a message waits for it, it asks to be dialled, or its vote is needed.
    fn wants(&self, id: ServerId, peer: &Peer) -> bool {
        peer.waiting || peer.dial_back.is_some() || (self.looking && self.view.is_voter(id))
    }

    /// Dials if the peer is wanted and nothing is under way already.
    fn maybe_dial(&mut self, to: ServerId, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        if !self.peers.get(&to).is_some_and(|peer| self.wants(to, peer) && peer.may_be_dialled(now)) {
            return;
        }
        let peer = self.peers.get_mut(&to).expect("just found");
        let addresses = match (peer.dial_back.take(), self.view.members.get(&to)) {
            (Some(addresses), _) if !addresses.is_empty() => addresses,
            (_, Some(member)) => member.election_addresses(),
            (_, None) => return,
        };
        let link = ids.next();
        let abandoned = peer.dialling.replace((link, now));
        peer.redial_at = None;
        abandoned.into_iter().for_each(|(abandoned, _)| self.close(abandoned, out));
        self.links.insert(link, Link::Dialling { to });
        out.push(MeshEffect::Dial { link, to: addresses, timeout_ms: self.settings.connect_timeout_ms });
    }

    /// Tells which voters cannot be reached, if that has changed.
    fn tell_gone(&mut self, out: &mut Vec<MeshEffect>) {
        let refuses = |id: &ServerId| self.peers.get(id).is_some_and(|peer| peer.refused && peer.link.is_none());
        let gone: BTreeSet<ServerId> = self.view.voters().filter(refuses).collect();
        if self.looking && gone != self.gone {
            self.gone = gone.clone();
            out.push(MeshEffect::Gone { voters: gone });
        }
    }

    /// When [`Mesh::on_tick`] has something to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        let links = self.links.values().filter_map(|link| match link {
            Link::Unidentified { until, .. } => Some(*until),
            Link::Dialling { .. } | Link::Of { .. } => None,
        });
        let dials =
            self.peers.iter().filter(|(id, peer)| self.wants(**id, peer)).filter_map(|(_, peer)| peer.next_dial_at());
        links.chain(dials).min()
    }

    pub fn on_tick(&mut self, now: Instant, ids: &mut LinkIds, out: &mut Vec<MeshEffect>) {
        let silent = |(link, state): (&LinkId, &Link)| match state {
            Link::Unidentified { until, .. } if *until <= now => Some(*link),
            _ => None,
        };
        let silent: Vec<LinkId> = self.links.iter().filter_map(silent).collect();
        silent.into_iter().for_each(|link| self.close(link, out));
        let due = |(id, peer): (&ServerId, &Peer)| peer.next_dial_at().filter(|at| *at <= now).map(|_| *id);
        let due: Vec<ServerId> = self.peers.iter().filter_map(due).collect();
        due.into_iter().for_each(|id| self.maybe_dial(id, now, ids, out));
    }
}

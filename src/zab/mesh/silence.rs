//! Detects dead election connections. One may be idle for months and die unnoticed: a firewall forgets it, or TCP backs
//! off for long. So during an election a silent voter is sent a question that it must answer, and is redialled if it
//! does not.

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, ServerId};
use ringkeeper_wire::marks::mark;

use super::peer::ElectionLink;
use super::{Mesh, MeshEffect};
use crate::detector::timers::{self, ASK_AGAIN_MS, PARALLEL_DIAL_MS, QUIET_MS};

/// The most extra dials that are started in one election because an earlier dial to the same peer hangs.
const PARALLEL_DIALS_MAX: u32 = 12;

/// What has been done about a peer's silence in this election.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// Since when the peer is silent on its current link; `None` until the next tick.
    since: Option<Instant>,
    /// When the unanswered question was sent.
    asked_at: Option<Instant>,
    /// How often the connection was replaced for lack of an answer. Each time lengthens the next wait, up to a limit.
    redials: u32,
    /// Extra dials started because an earlier one hung. At most `PARALLEL_DIALS_MAX`.
    parallel_dials: u32,
}

impl Silence {
    pub(super) fn restart(&mut self, since: Option<Instant>) {
        self.since = since;
        self.asked_at = None;
    }
}

impl Mesh {
    /// Asks silent voters, and redials those that have not answered. Call it on each tick during an election.
    /// `question` is a notification that every server answers.
    pub fn probe_silent_voters(&mut self, question: &Bytes, now: Instant, out: &mut Vec<MeshEffect>) {
        let mut dead = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|(id, _)| self.view.is_voter(**id)) {
            let Some(link) = peer.link else { continue };
            let silence = &mut peer.silence;
            let answer_ms = timers::answer_ms(silence.redials, peer.record.distance_ms());
            // Ask after 1 s of silence, or after 250 ms if the voter has sent nothing yet in this election.
            let silent_ms = if peer.record.last_received_at.is_some() { ASK_AGAIN_MS } else { QUIET_MS };
            match silence.asked_at {
                None if now.millis_since(*silence.since.get_or_insert(now)) >= silent_ms => {
                    silence.asked_at = Some(now);
                    out.push(MeshEffect::Send { link, bytes: question.clone() });
                }
                Some(asked_at) if now.millis_since(asked_at) >= answer_ms => {
                    silence.redials += 1;
                    dead.push(*id);
                }
                _ => {}
            }
        }
        for id in dead {
            self.dial_anew(id, now, out);
        }
    }

    /// Starts another dial in parallel to each dial that hangs, so that a recovered network is noticed soon.
    pub fn redial_hanging(&mut self, now: Instant, out: &mut Vec<MeshEffect>) {
        let hangs = |(_, since): &mut (LinkId, Instant)| {
            now.millis_since(*since) >= PARALLEL_DIAL_MS && mark("a hanging dial is replaced")
        };
        let mut hanging = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.silence.parallel_dials < PARALLEL_DIALS_MAX) {
            // Clearing `dialling` lets `maybe_dial` start another dial. The hanging dial stays open.
            if peer.dialling.take_if(hangs).is_some() {
                peer.silence.parallel_dials += 1;
                hanging.push(*id);
            }
        }
        hanging.into_iter().for_each(|id| self.maybe_dial(id, now, out));
    }

    /// Whether the process of server `id` seems to have ended: it has no connection, and the last dial has failed.
    pub fn is_down(&self, id: ServerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.link.is_none() && peer.record.refuses_connections)
    }

    /// Closes the connection to a server and dials again. Connecting needs traffic in both directions. So if the
    /// network works in only one direction, the server no longer counts as connected.
    pub fn dial_anew(&mut self, id: ServerId, now: Instant, out: &mut Vec<MeshEffect>) {
        if let Some(link) = self.peers.get_mut(&id).and_then(|peer| peer.link.take()) {
            self.close(link, out);
            self.maybe_dial(id, now, out);
        }
    }

    /// Whether server `id` has closed its connection and has not come back.
    pub fn has_lost(&self, id: ServerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.link.is_none() && peer.record.closed_at.is_some())
    }

    pub fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        if let Some(ElectionLink::Dialling { to, .. }) = self.links.get(&link)
            && let Some(peer) = self.peers.get_mut(to)
        {
            peer.record.dial_failure = Some(why.to_owned());
        }
    }

    /// Why server `id` takes no part in the election, for the operator; `None` if it answers.
    pub fn absence(&self, id: ServerId, now: Instant) -> Option<&str> {
        let peer = self.peers.get(&id)?;
        Some(match (peer.link, &peer.record.dial_failure) {
            _ if peer.foreign.is_some() => "it has the data of another ensemble",
            (Some(_), _) if peer.record.has_sent_recently(now) => return None,
            (Some(_), _) => "it is connected but sends nothing: its process or its disk may be hung",
            (None, Some(failure)) => failure,
            (None, None) if peer.dial_back_until.is_some() || peer.record.closed_at.is_some() => {
                "it accepts connections but does not answer: it may be hung, reject this server, or fail to connect \
                 back (see its log)"
            }
            (None, None) if peer.record.refuses_connections => "connecting to its election port fails",
            (None, None) => "the connection attempt gets no response",
        })
    }
}

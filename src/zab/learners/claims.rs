//! Two links that say they are the same member.
//!
//! A member that comes back faster than its old connection dies has two for a moment; so has one whose name somebody else
//! takes. The old one tells which it is: it stays as long as it answers, and the newcomer has to wait until that is known.
//!
//! And a member that comes again and again is brought up to date only now and then, because that is dear.

use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::Packet;

use super::{Learners, LinkStage, MasterEffect};
use crate::mesh::OBSERVER_ID;

/// The FOLLOWERINFO of a link that claims the id of another one.
#[derive(Debug)]
pub(super) struct Claim {
    packet: Packet,
    since: Instant,
}

/// A link that left so many pings unanswered is dead.
const PINGS: u64 = 4;

/// The pause between two synchronizations of one learner.
const PAUSE_MS: u64 = 1_000;

impl Learners {
    /// Whether `link` may go on as `server`, as it says in `packet`. If not yet, it is among [`Learners::claims`] later.
    pub(crate) fn claim<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        server: ServerId,
        packet: &Packet,
        out: &mut Vec<E>,
    ) -> Result<bool, &'static str> {
        let now = self.clock.now();
        let other = self.iter().find(|(id, other)| {
            let is_anonymous = server == OBSERVER_ID || server.0 < 0 && other.is_unlisted;
            *id != link && other.server == server && !is_anonymous && other.stage > LinkStage::Greeting
        });
        let timing = self.limits.timing;
        let answer_ms = PINGS * timing.ping_ms;
        let other = other.map(|(id, other)| {
            // A learner that waits for others, or for its disk, is silent for a while.
            let owes_an_answer = matches!(other.stage, LinkStage::Informed | LinkStage::Live);
            let heard = if other.rests_until.is_some() { now } else { other.heard };
            (id, heard, if owes_an_answer { answer_ms } else { timing.sync_ms })
        });
        let Some(state) = self.links.get_mut(&link) else { return Ok(false) };
        match (other, &state.claim) {
            (Some((old, heard, patience_ms)), _) if now.millis_since(heard) > patience_ms => {
                (state.claim, state.heard) = (None, now);
                self.drop_link(old, "it connected anew", out);
                Ok(true)
            }
            (Some((_, heard, _)), Some(claim)) if heard > claim.since && now.millis_since(claim.since) > answer_ms => {
                Err("the member that it says it is answers on another link")
            }
            (Some(_), Some(_)) => Ok(false),
            (Some(_), None) => {
                state.claim = Some(Claim { packet: packet.clone(), since: now });
                Ok(false)
            }
            (None, _) => {
                (state.claim, state.heard) = (None, now);
                Ok(true)
            }
        }
    }

    /// The links that wait for such a decision, with their FOLLOWERINFO.
    pub(crate) fn claims(&self) -> Vec<(LinkId, Packet)> {
        self.iter().filter_map(|(link, state)| Some((link, state.claim.as_ref()?.packet.clone()))).collect()
    }

    /// Whether it is this learner's turn to be synchronized. If not, it is among [`Learners::rested`] later.
    pub(crate) fn begins(&mut self, link: LinkId) -> bool {
        let now = self.clock.now();
        let Some(state) = self.links.get_mut(&link) else { return false };
        self.begun.retain(|_, at| now.millis_since(*at) < PAUSE_MS);
        // Each address is counted by itself: a stranger with the same id costs the member nothing.
        // So are requests for a snapshot: one follows a failed TRUNC at once, and initLimit may be shorter than the pause.
        let who = (state.server, state.from, state.peer == Zxid::NONE);
        if let Some(at) = self.begun.get(&who) {
            state.rests_until = Some(at.plus_ms(PAUSE_MS));
            return false;
        }
        self.begun.insert(who, now);
        true
    }

    /// Learners whose pause is over.
    pub(crate) fn rested(&mut self) -> Vec<LinkId> {
        let now = self.clock.now();
        let due = self.iter_mut().filter_map(|(link, state)| {
            state.rests_until.take_if(|until| *until <= now)?;
            state.heard = now; // The learner had nothing to answer until now.
            Some(link)
        });
        due.collect()
    }
}

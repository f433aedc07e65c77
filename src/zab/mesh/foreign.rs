//! A server with the data of another ensemble takes no part here. Its link ends, because it may stand in for the member whose id it
//! says; and both sides pause, because it may be at that member's address.

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, ServerId};
use ringkeeper_wire::codec::stamp::{EnsembleId, Identity};

use super::{LinkIds, Mesh, MeshEffect};

const PAUSE_MS: u64 = 1_000;
const SAY_EVERY_MS: u64 = 5_000;

/// What is known of a peer whose last word came from another ensemble.
#[derive(Debug, Default)]
pub(crate) struct Foreign {
    pauses_until: Instant,
    says_at: Instant,
}

impl Mesh {
    /// `word`: a stamped notification that counts for nothing, and tells the other side why its link ends.
    #[doc(hidden)]
    pub fn set_identity(&mut self, identity: Identity, word: Bytes) {
        self.identity = Some((identity, word));
    }

    #[doc(hidden)]
    pub fn is_foreign(&self, id: ServerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.foreign.is_some())
    }

    pub(super) fn turn_away(
        &mut self,
        (from, link): (ServerId, LinkId),
        theirs: EnsembleId,
        now: Instant,
        ids: &mut LinkIds,
        out: &mut Vec<MeshEffect>,
    ) {
        let (Some((own, word)), Some(peer)) = (&self.identity, self.peers.get_mut(&from)) else { return };
        let foreign = peer.foreign.get_or_insert_default();
        if now >= foreign.says_at && self.complaints.allow(now).is_some() {
            foreign.says_at = now.plus_ms(SAY_EVERY_MS);
            tracing::error!(
                code = "RK3207",
                server = %from, %theirs, here = %own.id,
                "a server has the data of another ensemble than this one: neither counts the other's vote"
            );
        }
        match now < foreign.pauses_until {
            true => peer.redial_at = Some(foreign.pauses_until),
            false => foreign.pauses_until = now.plus_ms(PAUSE_MS),
        }
        peer.link = None;
        out.push(MeshEffect::Send { link, bytes: word.clone() });
        self.close(link, out);
        self.maybe_dial(from, now, ids, out);
    }
}

//! Keeps a foreign server out of the election.
//!
//! A foreign server can have the same server id as a real member, and only one connection is kept for each id. So this
//! server closes the connection and connects to the id's listed address, to reach the real member. The foreign server
//! may be running at that very address, so repeated attempts are spaced by `REDIAL_PAUSE_MS`.

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, ServerId};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};

use super::{Mesh, MeshEffect};

const REDIAL_PAUSE_MS: u64 = 1_000;
const LOG_INTERVAL_MS: u64 = 5_000;

/// A peer whose last notification came from another ensemble.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    /// If the peer is rejected again before this time, the next connection attempt waits until then.
    pauses_until: Instant,
    /// The earliest time for the next log line about this peer.
    next_log_at: Instant,
}

impl Mesh {
    /// Sets this server's ensemble identity. `rejection` is sent to a foreign peer before its connection is closed. It
    /// is a notification that carries the identity, and does not count as a vote.
    pub fn set_identity(&mut self, identity: Identity, rejection: Bytes) {
        self.identity = Some((identity, rejection));
    }

    pub fn is_foreign(&self, id: ServerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.foreign.is_some())
    }

    /// Sends the rejection to a foreign peer, closes its connection, and schedules the next attempt to connect.
    pub(super) fn reject_foreign(
        &mut self,
        from: ServerId,
        link: LinkId,
        theirs: EnsembleId,
        now: Instant,
        out: &mut Vec<MeshEffect>,
    ) {
        let (Some((own, rejection)), Some(peer)) = (&self.identity, self.peers.get_mut(&from)) else { return };
        let foreign = peer.foreign.get_or_insert_default();
        if now >= foreign.next_log_at && self.log_throttle.allow(now).is_some() {
            foreign.next_log_at = now.plus_ms(LOG_INTERVAL_MS);
            tracing::error!(
                code = "RK3207",
                server = %from, %theirs, here = %own.id,
                "a server has the data of another ensemble: neither counts the other's vote"
            );
        }
        // After a first rejection, connect again at once. After another rejection within the pause, wait for its end.
        match now < foreign.pauses_until {
            true => peer.redial_at = Some(foreign.pauses_until),
            false => foreign.pauses_until = now.plus_ms(REDIAL_PAUSE_MS),
        }
        peer.link = None;
        out.push(MeshEffect::Send { link, bytes: rejection.clone() });
        self.close(link, out);
        self.maybe_dial(from, now, out);
    }
}

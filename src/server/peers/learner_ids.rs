//! Keeps unlisted learners away from the replica, if nothing but their address speaks for them. Any program on a
//! member's host has that address. The first packet on a quorum port or `observerMasterPort` has the learner's id.

use ringkeeper_wire::base::{Instant, LinkId, Now};
use ringkeeper_wire::codec::peer::LearnerInfo;
use ringkeeper_wire::codec::peer_stream::PacketStream;

use super::{LinkState, Peers, conn, warn_throttled};

/// A refused learner reconnects immediately, so its link is closed only after this pause.
const REFUSED_PAUSE_MS: u64 = 200;

/// The longest field of the first packet.
const FIELD_BYTES_MAX: usize = 4096;

/// The check of one link.
pub(super) enum IdCheck {
    /// The first packet is incomplete.
    Pending(Box<PacketStream>),
    Refused {
        close_at: Instant,
    },
}

impl Peers {
    /// Whether the replica may get these bytes of a link.
    pub(super) fn passes_id_check(&mut self, link: LinkId, bytes: &[u8], now: Now) -> bool {
        let Some(conn) = conn(&mut self.links, link) else { return true };
        let packets = match &mut conn.id_check {
            None => return true,
            Some(IdCheck::Refused { .. }) => return false,
            Some(IdCheck::Pending(packets)) => packets,
        };
        packets.push(bytes);
        let first = match packets.next(FIELD_BYTES_MAX) {
            Ok(None) => return true,
            Ok(first) => first,
            Err(_) => None,
        };
        let id = first.and_then(|it| LearnerInfo::decode(it.data.as_deref()).ok()?).map(|info| info.server);
        if id.is_some_and(|id| self.allowlist.has_listed(id)) {
            conn.id_check = None;
            return true;
        }
        conn.id_check = Some(IdCheck::Refused { close_at: now.mono.plus_ms(REFUSED_PAUSE_MS) });
        let from = conn.transport.stream.peer_addr().map(|at| at.ip().to_canonical().to_string());
        warn_throttled(&mut self.refusal_throttle, now, "RK3001", || {
            format!(
                "refused {} from {} as a learner: it is not in this server's list, and has not authenticated. Add a new \
                 server with `ringkeeper member add` or a reconfig. For an unlisted observer, add its address to \
                 ringkeeper.peerAddresses",
                id.map_or("a peer without a server id".to_owned(), |id| format!("server {id}")),
                from.as_deref().unwrap_or("an unknown address")
            )
        });
        false
    }

    pub(super) fn close_refused_learners(&mut self, now: Instant) {
        let is_due = |state: &LinkState| match state {
            LinkState::Open(conn) => matches!(conn.id_check, Some(IdCheck::Refused { close_at }) if close_at <= now),
            _ => false,
        };
        let due = Vec::from_iter(self.links.iter().filter(|(_, link)| is_due(&link.state)).map(|(id, _)| *id));
        due.into_iter().for_each(|id| self.fail_link(id));
    }
}

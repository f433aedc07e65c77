//! Records the purpose of each link, so that its events reach the right handler.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ringkeeper_wire::base::{Instant, LinkId, WallMs};

pub(crate) enum LinkKind {
    Election,
    /// To a learner of this server.
    Learner,
    /// To the leader, or to this observer's master.
    Leader,
    /// A test connection that only shows whether a voter's port is open.
    PortCheck,
    /// To a learner that came before the election was over. Its bytes are kept until this server knows whether it
    /// leads.
    Early {
        received: Vec<u8>,
        from: IpAddr,
        since: Instant,
    },
}

/// The most that an early learner may send: a FOLLOWERINFO is 60 bytes long.
const EARLY_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Links {
    /// The open links and the connection attempts. `Learner`, `Leader` and `PortCheck` links exist only while this
    /// member leads or follows.
    kinds: BTreeMap<LinkId, LinkKind>,
    /// The peer address and accept time of inbound links, for reports. May still include closed links.
    inbound_peers: BTreeMap<LinkId, (SocketAddr, WallMs)>,
}

impl Links {
    pub(crate) fn get(&self, link: LinkId) -> Option<&LinkKind> {
        self.kinds.get(&link)
    }

    pub(crate) fn set(&mut self, link: LinkId, kind: LinkKind) {
        self.kinds.insert(link, kind);
    }

    /// Records a new link, and forgets those that have ended.
    pub(crate) fn record_inbound(&mut self, link: LinkId, from: SocketAddr, when: WallMs) {
        self.inbound_peers.retain(|link, _| self.kinds.contains_key(link));
        self.inbound_peers.insert(link, (from, when));
    }

    pub(crate) fn inbound_peer(&self, link: LinkId) -> Option<(SocketAddr, WallMs)> {
        self.inbound_peers.get(&link).copied()
    }

    pub(crate) fn remove(&mut self, link: LinkId) -> Option<LinkKind> {
        self.kinds.remove(&link)
    }

    /// Adds an early link. If there are too many, returns the link to close.
    pub(crate) fn add_early(&mut self, link: LinkId, from: IpAddr, since: Instant) -> Option<LinkId> {
        let early = self.kinds.iter().filter_map(|(link, it)| match it {
            LinkKind::Early { from, .. } => Some((*link, *from)),
            _ => None,
        });
        let evicted = ringkeeper_zab::link_to_evict(early, from);
        self.kinds.insert(link, LinkKind::Early { received: Vec::new(), from, since });
        evicted
    }

    /// False if an early learner has sent more than it may.
    pub(crate) fn buffer_early(&mut self, link: LinkId, bytes: &[u8]) -> bool {
        let Some(LinkKind::Early { received, .. }) = self.kinds.get_mut(&link) else { return true };
        received.extend_from_slice(bytes);
        received.len() <= EARLY_BYTES_MAX
    }

    /// Learners that came before the election was over.
    pub(crate) fn early_learner_links(&self) -> Vec<LinkId> {
        self.matching(|it| matches!(it, LinkKind::Early { .. }))
    }

    /// The early learners that have waited for longer than `limit_ms`.
    pub(crate) fn overdue_early_links(&self, limit_ms: u64, now: Instant) -> Vec<LinkId> {
        self.matching(|it| matches!(it, LinkKind::Early { since, .. } if now.millis_since(*since) > limit_ms))
    }

    /// The links that end with the present role.
    pub(crate) fn of_role(&self) -> Vec<LinkId> {
        self.matching(|it| matches!(it, LinkKind::Learner | LinkKind::Leader | LinkKind::PortCheck))
    }

    fn matching(&self, is_wanted: impl Fn(&LinkKind) -> bool) -> Vec<LinkId> {
        self.kinds.iter().filter(|(_, it)| is_wanted(it)).map(|(link, _)| *link).collect()
    }
}

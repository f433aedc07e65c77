//! What each link to another member is for.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ringkeeper_wire::base::{Instant, LinkId, WallMs};
use ringkeeper_zab::LinkIds;

use super::{Member, Role, Step};
use crate::replica::{Effects, PeerEffect, StretchEffect};

pub enum Use {
    Election,
    /// A learner that this server brings up to date.
    Learner,
    /// The way to the leader, or to this observer's master.
    Leader,
    /// A learner that came before the election was over. What it says is kept until this server knows whether it leads.
    Early {
        said: Vec<u8>,
        from: IpAddr,
        since: Instant,
    },
}

/// What an early learner may have said at most: a FOLLOWERINFO is 60 bytes long.
const EARLY_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub struct Links {
    /// The next number for a link that this server dials.
    pub ids: LinkIds,
    uses: BTreeMap<LinkId, Use>,
    /// From where and when links came, for the operator.
    pub callers: BTreeMap<LinkId, (SocketAddr, WallMs)>,
}

impl Links {
    pub fn get(&self, link: LinkId) -> Option<&Use> {
        self.uses.get(&link)
    }

    pub fn set(&mut self, link: LinkId, what: Use) {
        self.uses.insert(link, what);
    }

    /// Notes a new link, and forgets those that have ended.
    pub fn note_caller(&mut self, link: LinkId, from: SocketAddr, when: WallMs) {
        self.callers.retain(|link, _| self.uses.contains_key(link));
        self.callers.insert(link, (from, when));
    }

    pub fn remove(&mut self, link: LinkId) -> Option<Use> {
        self.uses.remove(&link)
    }

    /// Returns the early link that has to make room for this one, if there are too many.
    pub fn add_early(&mut self, link: LinkId, from: IpAddr, since: Instant) -> Option<LinkId> {
        let early = self.uses.iter().filter_map(|(link, it)| match it {
            Use::Early { from, .. } => Some((*link, *from)),
            _ => None,
        });
        let gone = ringkeeper_zab::superfluous(early, from);
        self.uses.insert(link, Use::Early { said: Vec::new(), from, since });
        gone
    }

    /// False if an early learner has said more than it may.
    pub fn keep_early(&mut self, link: LinkId, bytes: &[u8]) -> bool {
        let Some(Use::Early { said, .. }) = self.uses.get_mut(&link) else { return true };
        said.extend_from_slice(bytes);
        said.len() <= EARLY_BYTES_MAX
    }

    /// Learners that came before the election was over.
    pub fn early(&self) -> Vec<LinkId> {
        self.those(|it| matches!(it, Use::Early { .. }))
    }

    /// The early learners that have waited for longer than `limit_ms`.
    pub fn late(&self, limit_ms: u64, now: Instant) -> Vec<LinkId> {
        self.those(|it| matches!(it, Use::Early { since, .. } if now.millis_since(*since) > limit_ms))
    }

    /// The links that end with the present role.
    pub fn of_role(&self) -> Vec<LinkId> {
        self.those(|it| matches!(it, Use::Learner | Use::Leader))
    }

    fn those(&self, are_wanted: impl Fn(&Use) -> bool) -> Vec<LinkId> {
        self.uses.iter().filter(|(_, it)| are_wanted(it)).map(|(link, _)| *link).collect()
    }
}

impl Member {
    /// News for the machine that has the learners: the leader, or the observer master.
    pub fn on_learner_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant) {
        match &mut self.role {
            Role::Leading(leader) => {
                self.steps.leader(|out| leader.on_bytes(link, bytes, now, out));
                self.steps.push(Step::Commit);
            }
            role => {
                let master = role.following().master();
                self.steps.hear(|out| master.on_bytes(link, bytes, now, out));
            }
        }
    }

    pub fn close_link(&mut self, link: LinkId, out: &mut Effects) {
        self.forget_stretch(link, out);
        self.links.remove(link);
        out.peer.push(PeerEffect::Close { link });
    }

    /// This link needs nothing more from the journal.
    pub fn forget_stretch(&mut self, link: LinkId, out: &mut Effects) {
        if self.stretches.remove(&link) {
            out.stretches.push(StretchEffect::Forget { link });
        }
    }
}

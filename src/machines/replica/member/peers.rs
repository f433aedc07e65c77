//! What the other members can do. [`Peers`] records what they have shown on quorum links; votes tell of the others.

use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_zab::Learner;
use ringkeeper_zab::sessions::{Ability, Peers};

use super::Member;
use super::election::voting::Voting;
use super::role::Role;
use crate::replica::core::Core;

/// Before its first lease, a leader is judged by its vote and its past.
pub fn leader_ability(learner: &Learner, peers: &Peers, voting: &Voting) -> Ability {
    match learner.leader_ability() {
        Ability::Unknown if voting.votes_like_apache(learner.leader()) => Ability::PlainZab,
        Ability::Unknown => Some(peers.of(learner.leader())).filter(|it| *it > Ability::PlainZab).unwrap_or_default(),
        shown => shown,
    }
}

impl Member {
    pub(super) fn leader_ability(&self) -> Ability {
        let Role::Following(following) = &self.role else { return Ability::Unknown };
        leader_ability(&following.learner, &self.peers, &self.voting)
    }

    /// An Apache member ends its link at a packet beyond its limit, and can never get past such a transaction. So while
    /// one is known, its limits hold here too. Called at each tick, and before a long write is ordered.
    pub(super) fn review_peers(&mut self, core: &mut Core) {
        let Role::Leading(leader) = &mut self.role else { return };
        self.peers.clone_from(leader.review_peers());
        let Some(apache) = self.apache_limits else { return };
        let (view, is_mixed) = (&self.settings.view, leader.learners().are_mixed());
        // An absent member is judged by its last vote. Ours look like Apache's until they have the ensemble's identity.
        let vote_tells = |id: ServerId| self.peers.has_met_plain_zab || self.identity().is_some() && view.is_voter(id);
        let was_apache = |id: ServerId| self.voting.votes_like_apache(id) && self.peers.of(id) <= Ability::PlainZab;
        let has_apache = is_mixed || view.members.keys().any(|id| vote_tells(*id) && was_apache(*id));
        let own = self.settings.field_bytes_max.min(limits::RECORD_BYTES_MAX);
        let bytes_max = if has_apache { own.min(apache.record_bytes) } else { own };
        if std::mem::replace(&mut core.settings.record_bytes_max, bytes_max) > bytes_max {
            tracing::warn!(
                code = "RK4006",
                bytes_max,
                "longer writes are refused while a member runs Apache, which ignores jute.maxbuffer in zoo.cfg; to allow \
                 them, give -Djute.maxbuffer to every member"
            );
        }
    }

    #[inline]
    pub(super) fn exceeds_apache_limit(&self, request: &[u8]) -> bool {
        self.apache_limits.is_some_and(|apache| request.len() > apache.request_bytes)
    }
}

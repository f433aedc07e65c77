//! What the other members can do. `Peers` records what they have shown on quorum links; votes tell of the others.

use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{Leader, Learner};

use super::ensemble::Ensemble;
use crate::replica::core::Core;

impl Ensemble {
    /// Before its first lease, a leader is judged by its vote and its past.
    pub fn leader_ability(&self, learner: &Learner) -> Ability {
        match learner.leader_ability() {
            Ability::Unknown if self.voting.votes_like_apache(learner.leader()) => Ability::PlainZab,
            Ability::Unknown => match self.peers.of(learner.leader()) {
                Ability::PlainZab => Ability::Unknown, // Its vote shows that it has been migrated since.
                earlier => earlier,
            },
            shown => shown,
        }
    }

    /// An Apache member ends its link at a packet beyond its limit, and can never get past such a transaction. So while
    /// one is known, its limits hold here too. Called at each tick, and before a long write is ordered.
    pub fn review_peers(&mut self, leader: &mut Leader, core: &mut Core) {
        self.peers.clone_from(leader.review_peers());
        let Some(apache) = self.tuning.apache_limits else { return };
        let view = &self.settings.view;
        // An absent member is judged by its last vote. Ours look like Apache's until they have the ensemble's identity.
        let is_vote_conclusive =
            |id: ServerId| self.peers.has_met_plain_zab || self.identity().is_some() && view.is_voter(id);
        let was_apache = |id: ServerId| self.voting.votes_like_apache(id) && self.peers.of(id) <= Ability::PlainZab;
        let has_apache =
            leader.learners().are_mixed() || view.members.keys().any(|id| is_vote_conclusive(*id) && was_apache(*id));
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
}

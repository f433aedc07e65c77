//! Detects whether other members run Apache ZooKeeper, and lowers the transaction size limit if any does.
//!
//! Quorum links show a member's `Ability` directly. Without such a link, a vote without an identity trailer suggests
//! Apache.

use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{Leader, Learner};

use super::ensemble::Ensemble;
use crate::replica::core::Core;

impl Ensemble {
    /// The ability of this learner's leader. Until the link has shown the ability, it is inferred from votes and
    /// earlier links.
    pub(crate) fn leader_ability(&self, learner: &Learner) -> Ability {
        match learner.leader_ability() {
            Ability::Unknown if self.voting.votes_like_apache(learner.leader()) => Ability::PlainZab,
            Ability::Unknown => match self.peers.of(learner.leader()) {
                Ability::PlainZab => Ability::Unknown, // It was Apache, but no longer votes like it.
                earlier => earlier,
            },
            shown => shown,
        }
    }

    /// Whether a learner's requests end at an Apache leader, directly or through an observer master.
    pub(crate) fn forwards_to_apache(&self, learner: &Learner) -> bool {
        let leader = self.voting.leader();
        // `learner.leader()` is the other end of the link, which may be an observer master. The real leader can then be
        // judged only by its last vote, which may date from before its migration. So also require `is_mixed`, by which
        // the lease says that some member lacks ringkeeper's extensions.
        let is_via_master = learner.leader() != leader;
        let is_mixed = learner.terms().is_some_and(|terms| terms.is_mixed);
        learner.leader_ability() == Ability::PlainZab
            || (is_via_master && is_mixed && self.voting.votes_like_apache(leader))
    }

    /// Whether a member's last vote shows that it runs Apache. This works even if it has no link to this leader.
    fn has_voted_as_apache(&self, member: ServerId) -> bool {
        self.voting.votes_like_apache(member) && self.peers.of(member) <= Ability::PlainZab
    }

    /// Updates `peers` from the leader's links. Called at each tick, and before a long write is ordered.
    pub(crate) fn review_peers(&mut self, leader: &mut Leader, core: &mut Core) {
        self.peers.clone_from(leader.review_peers());
        self.limit_record_length(leader, core);
    }

    /// Applies Apache's size limit while any member runs Apache. Such a member disconnects at a longer transaction, and
    /// could never synchronize past it.
    fn limit_record_length(&self, leader: &Leader, core: &mut Core) {
        let Some(apache) = self.tuning.apache_limits else { return };
        let has_apache =
            leader.learners().are_mixed() || self.settings.view.members.keys().any(|id| self.has_voted_as_apache(*id));
        let own_bytes_max = self.settings.field_bytes_max.min(limits::RECORD_BYTES_MAX);
        let bytes_max = if has_apache { own_bytes_max.min(apache.record_bytes) } else { own_bytes_max };
        let is_lowered = core.limit_record_length(bytes_max);
        if is_lowered {
            tracing::warn!(
                code = "RK4006",
                bytes_max,
                "writes longer than bytes_max are refused while a member runs Apache ZooKeeper, which ignores \
                 jute.maxbuffer in zoo.cfg; to allow them, give -Djute.maxbuffer to every member"
            );
        }
    }
}

//! Feeds and asks the table of what the other members run, and lowers the transaction size limit if any runs Apache.

use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_zab::sessions::{Ability, Evidence};
use ringkeeper_zab::{Leader, Learner};

use super::Member;
use super::ensemble::Ensemble;
use super::role::Role;
use crate::replica::core::Core;

impl Member {
    pub(super) fn note_vote(&mut self, from: ServerId, has_trailer: bool) {
        let is_listed = self.ensemble.settings.view.members.contains_key(&from);
        let vote = Evidence::Vote { from, has_trailer, is_listed };
        self.ensemble.peers.note(vote);
        if let Role::Leading(leader) = &mut self.role {
            leader.peers.note(vote);
        }
    }
}

impl Ensemble {
    /// The ability of the other end of this learner's link.
    pub(crate) fn leader_ability(&self, learner: &Learner) -> Ability {
        self.peers.ability(learner.leader(), learner.leader_ability())
    }

    /// Whether the other end of this learner's link is known to run Apache.
    pub(crate) fn follows_apache(&self, learner: &Learner) -> bool {
        self.peers.runs_apache(learner.leader(), learner.leader_ability())
    }

    /// Whether a learner's requests end at an Apache leader, directly or through an observer master.
    pub(crate) fn forwards_to_apache(&self, learner: &Learner) -> bool {
        let leader = self.voting.leader();
        // Behind an observer master, the leader can be judged only by its last vote, which may date from before its
        // migration. So also require `is_mixed`, by which the lease says that some member lacks leases.
        let is_via_master = learner.leader() != leader;
        let is_mixed = learner.terms().is_some_and(|terms| terms.is_mixed);
        self.follows_apache(learner) || (is_via_master && is_mixed && self.peers.runs_apache(leader, Ability::Unknown))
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
        let learners = leader.learners();
        let runs_apache = |id: &ServerId| self.peers.runs_apache(*id, learners.shown_by(*id));
        let has_apache = learners.are_mixed() || self.settings.view.members.keys().any(runs_apache);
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

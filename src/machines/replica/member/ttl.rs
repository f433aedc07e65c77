//! Keeps TTL znodes away from Apache members, unless `extendedTypesEnabled=true` is set (quorum 26).
//!
//! Without that setting, Apache stores a TTL znode as an ephemeral of an unknown session. When it starts to lead, it
//! deletes that znode from its own tree only. Two rules prevent this:
//!
//! - The leader creates no TTL znode while a member may run Apache.
//! - A server does not synchronize an Apache learner that would get its first TTL znode in this way. That learner then
//!   lacks committed transactions, so it cannot win an election either.
//!
//! The second rule covers what the first cannot know: an absent member may return as Apache.

use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{Leader, Learners};

use super::Member;
use super::ensemble::Ensemble;
use super::events::Context;
use super::passwords::SharedSecret;
use super::role::Role;
use crate::replica::core::Core;

/// The reason in the log for a learner that is refused.
const WOULD_DELETE_TTL_ZNODES: &str = "the learner runs Apache ZooKeeper, which deletes TTL znodes unless \
     extendedTypesEnabled=true; add that line to zoo.cfg on every member, or delete the TTL znodes";

impl Member {
    /// Returns whether a learner whose data ends at `last` may be synchronized. If not, closes its link.
    pub(super) fn admit_beside_ttl_znodes(
        &mut self,
        link: LinkId,
        server: ServerId,
        last: Zxid,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(learners) = self.role.learners() else { return true };
        let is_refused = self.ensemble.would_pass_ttl_znodes_to_apache(learners, (link, server), last, cx.core.tree());
        if is_refused {
            cx.steps.master(|out| learners.drop_link(link, WOULD_DELETE_TTL_ZNODES, out));
        }
        if let Role::Leading(leader) = &self.role {
            self.ensemble.review_ttl_creates(leader, self.shared_secret.as_ref(), cx.core);
        }
        !is_refused
    }
}

impl Ensemble {
    /// Decides whether TTL znodes may be created. Call before a learner gets data, and before the first write.
    pub(crate) fn review_ttl_creates(&self, leader: &Leader, secret: Option<&SharedSecret>, core: &mut Core) {
        let doubtful =
            if self.tuning.apache_keeps_ttl_znodes { None } else { self.possible_apache(leader, secret, core.tree()) };
        core.set_possible_apache(doubtful.filter(|_| mark("no TTL znode is created beside Apache")));
    }

    /// Whether the stored state suggests that a member ran ringkeeper when it was last seen, also by another process.
    fn has_seen_only_ringkeeper(&self, secret: Option<&SharedSecret>, tree: &Tree) -> bool {
        let has_met_all = match secret {
            // It comes into force only when every member can use it, and an Apache member suspends it (rules W2, W3).
            Some(shared) => shared.secret.is_in_force(),
            // The secret is configured. This only shows that every voter has been up, so the second rule must keep out
            // one that has returned to Apache.
            None => self.voting.credentials.is_agreed(),
        };
        // If TTL znodes exist, no member was Apache when they were created, or it has the setting as a flag.
        (tree.ttl_count() > 0 && !self.tuning.apache_keeps_ttl_znodes) || has_met_all
    }

    /// A member that is not known to run ringkeeper.
    pub(super) fn possible_apache(
        &self,
        leader: &Leader,
        secret: Option<&SharedSecret>,
        tree: &Tree,
    ) -> Option<ServerId> {
        let (learners, peers) = (leader.learners(), &leader.peers);
        let is_doubtful_link = |(link, server): &(LinkId, ServerId)| {
            learners.is_mixed(*link) || peers.may_run_apache(*server, learners.shown_on(*link))
        };
        if let Some((_, server)) = learners.servers().find(is_doubtful_link) {
            return Some(server);
        }
        let is_absent = |id: &ServerId| *id != self.settings.me && learners.servers().all(|(_, linked)| linked != *id);
        let is_doubtful = |id: &ServerId| match peers.ability(*id, Ability::Unknown) {
            // This process knows nothing of it. An observer of an observer master never connects to the leader.
            Ability::Unknown => {
                let may_have_master = self.settings.observer_master_port.is_some() && !self.settings.view.is_voter(*id);
                !may_have_master && !self.has_seen_only_ringkeeper(secret, tree)
            }
            ability => ability == Ability::PlainZab,
        };
        self.settings.view.members.keys().copied().filter(is_absent).find(is_doubtful)
    }

    /// Whether synchronizing this learner, whose data ends at `last`, would give Apache its first TTL znode.
    ///
    /// An Apache member that already has one is admitted. Refusing it would not keep it from leading, and it usually
    /// has the setting as a JVM flag, which no other member can see.
    fn would_pass_ttl_znodes_to_apache(
        &self,
        learners: &Learners,
        (link, server): (LinkId, ServerId),
        last: Zxid,
        tree: &Tree,
    ) -> bool {
        !self.tuning.apache_keeps_ttl_znodes
            && tree.ttl_count() > 0
            && self.peers.runs_apache(server, learners.shown_on(link))
            && tree.ttl_znodes().all(|node| node.stat().czxid > last)
            && mark("Apache is not sent its first TTL znode")
    }
}

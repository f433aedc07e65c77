//! Handles the two cases in which a member knows by itself that its tree is wrong (`zab/quorum.md`, section 8.3):
//!
//! - A znode has changed in memory, which the member noticed while it sent a snapshot. It reloads the tree from disk.
//! - The tree came as a snapshot, and differs from the leader's digest (`learner/digests.rs`). Such a tree is a *wrong
//!   copy*. If the member is elected, it proposes without digests, and tries to hand the leadership over.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::ServerId;

use super::Member;
use super::events::Context;
use super::role::{Role, RoleExit};

/// Describes a tree that came as a snapshot, and has matched no digest since. The snapshot itself may have been wrong,
/// so a mismatch of such a tree does not suggest that the leader's digest is wrong. For any other tree, `exists` is
/// false.
#[derive(Default)]
pub(crate) struct UnconfirmedCopy {
    pub exists: bool,
    /// A leader's digest has differed.
    pub is_wrong: bool,
    /// The leader that this member has asked for a snapshot because of a mismatch. Cleared when another server leads.
    pub asked_leader: Option<ServerId>,
    /// The voters that this member has asked to lead in its place. Each is asked only once, so that two members with
    /// wrong copies do not hand over to each other forever.
    asked_successors: BTreeSet<ServerId>,
}

impl UnconfirmedCopy {
    pub(crate) fn on_snapshot(&mut self) {
        (self.exists, self.is_wrong) = (true, false);
    }

    /// Whether another snapshot from this leader could help. A second snapshot repairs a faulty transfer. If the second
    /// is wrong too, the leader's tree is the cause.
    pub(crate) fn may_improve_under(&self, leader: ServerId) -> bool {
        !self.exists || self.asked_leader != Some(leader)
    }

    /// Asks the first voter that can be asked, and was not asked before. `ask` returns whether it could.
    fn offer_leadership(&mut self, voters: impl Iterator<Item = ServerId>, mut ask: impl FnMut(ServerId) -> bool) {
        let successor = voters.filter(|voter| !self.asked_successors.contains(voter)).find(|voter| ask(*voter));
        self.asked_successors.extend(successor);
    }
}

impl Member {
    /// Call before this member leads. If its tree is known to be wrong, it leaves the digests out of its proposals.
    /// They would make its followers leave, and the ensemble might lose its quorum.
    pub(super) fn prepare_tree_for_leading(&mut self, cx: &mut Context<'_>) {
        cx.core.withholds_digests = self.ensemble.copy.is_wrong;
        if !self.ensemble.copy.is_wrong {
            self.ensemble.copy = UnconfirmedCopy::default();
        }
    }

    /// Called at each tick. Starts the reload of a damaged tree, and makes a leader with a wrong copy hand over.
    pub(super) fn repair_wrong_tree(&mut self, cx: &mut Context<'_>) {
        let has_role = matches!(self.role, Role::Leading(_) | Role::Following(_));
        if has_role {
            // If another server leads, the leader that was asked may have restarted, which repairs its tree. It may
            // then be asked for a snapshot again.
            self.ensemble.copy.asked_leader.take_if(|asked| *asked != self.ensemble.voting.leader());
        }
        if has_role && cx.core.is_tree_damaged.swap(false, Ordering::Relaxed) {
            cx.core.telemetry.metrics.count(Counter::DigestMismatchesCount);
            tracing::error!(
                code = "RK3208",
                "a znode has changed in this server's memory, so a learner has refused its snapshot; reloading the \
                 data from disk. Check this machine's RAM"
            );
            self.ensemble.voting.distrust_tree();
            self.leave_role(RoleExit::dropping_clients("this server's tree is damaged in memory"), cx);
        } else if self.ensemble.copy.is_wrong {
            // `ask_successor` fails if this member does not lead, or if the voter cannot take over. The next tick tries
            // again.
            self.ensemble.copy.offer_leadership(self.ensemble.settings.view.voters(), |voter| {
                self.epoch_change.ask_successor(Some(voter), self.role.established_leader(), cx).is_ok()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_voter_is_offered_the_leadership_once_even_after_another_snapshot() {
        let (mut copy, mut offers) = (UnconfirmedCopy::default(), Vec::new());
        for running in [&[2][..], &[2], &[2, 3], &[2, 3]] {
            copy.on_snapshot();
            copy.offer_leadership((1..=3).map(ServerId), |ServerId(id)| {
                offers.extend(running.contains(&id).then_some(id));
                running.contains(&id)
            });
        }
        assert_eq!(offers, [2, 3]);
    }
}

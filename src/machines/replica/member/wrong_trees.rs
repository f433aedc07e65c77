//! Decides which of two differing trees is right, and gets rid of the wrong one (`zab/quorum.md`, section 8.3).
//!
//! A tree that came as a snapshot may have been wrong from the start, so each tree has a level of [`Trust`]. NEWLEADER
//! carries the leader's digest and trust, and the learner compares them with its own. The tree with less trust gives
//! way, in either role, and without a majority. `learner/digests.rs` compares the digests in transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::comments::{LeadersTree, SyncText};
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;

use super::Member;
use super::ensemble::Ensemble;
use super::events::Context;
use super::handlers::FollowHandler;
use super::role::{Role, RoleExit};
use crate::replica::core::Core;

#[derive(Default)]
pub(crate) struct TreeTrust {
    /// Of the tree in memory.
    pub level: Trust,
    /// Of the data on the disk, while a snapshot in memory has not replaced it yet.
    on_disk: Option<Trust>,
    /// The Apache leader that this member has asked for a snapshot. Cleared when another server leads.
    pub asked_leader: Option<ServerId>,
    /// The voters that have compared their tree with this leader's, and whether theirs is better.
    comparisons: BTreeMap<ServerId, Comparison>,
    /// The voters that this member has asked to lead without knowing their trees. Each is asked only once, so that two
    /// members do not hand over to each other forever.
    asked_successors: BTreeSet<ServerId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Same,
    Better,
}

impl TreeTrust {
    pub(crate) fn at_start(level: Trust) -> TreeTrust {
        TreeTrust { level, ..TreeTrust::default() }
    }

    /// The level for the progress files.
    pub(crate) fn to_record(&self) -> Trust {
        self.on_disk.unwrap_or(self.level)
    }

    /// A leader's snapshot has replaced the tree in memory.
    pub(crate) fn on_snapshot(&mut self) {
        self.on_disk.get_or_insert(self.level);
        self.level = Trust::Unconfirmed;
    }

    pub(crate) fn on_replacement_durable(&mut self) {
        self.on_disk = None;
    }

    pub(crate) fn on_reloaded_from_disk(&mut self) {
        self.level = self.on_disk.take().unwrap_or(self.level);
    }

    pub(crate) fn confirm(&mut self) {
        (self.level, self.asked_leader) = (Trust::Confirmed, None);
        self.asked_successors.clear();
    }

    /// Whether another snapshot from this Apache leader could help. A second snapshot repairs a faulty transfer. If the
    /// second differs too, the leader is the cause.
    pub(crate) fn may_improve_under(&self, leader: ServerId) -> bool {
        self.level == Trust::Confirmed || self.asked_leader != Some(leader)
    }

    /// For NEWLEADER's text. Call when the learner has been sent everything that the tree contains.
    pub(crate) fn tree_for_learner(&self, leader: &Leader, core: &Core) -> Option<LeadersTree> {
        let tree =
            LeadersTree { digest: core.tree().digest(), trust: self.level, proposals: leader.outstanding_count() };
        core.settings().digest.then_some(tree)
    }

    /// A voter whose tree differs from this leader's, and has more trust.
    pub(crate) fn better_voter(&self) -> Option<ServerId> {
        self.comparisons.iter().find(|(_, it)| **it == Comparison::Better).map(|(voter, _)| *voter)
    }
}

impl Ensemble {
    /// This member's tree has lost against its leader's. The member returns without an election, because the leader may
    /// need it for a quorum.
    pub(crate) fn give_up_tree(&mut self) -> RoleExit {
        self.trust.level = Trust::Differing;
        self.connector.ask_for_snapshot();
        self.voting.reappoint_leader();
        RoleExit::dropping_clients(
            "this server's copy of the tree differs from the leader's, so it requests a snapshot",
        )
    }
}

impl FollowHandler<'_> {
    /// Compares the two trees at NEWLEADER, before this member acknowledges or serves anything.
    pub(super) fn compare_trees(&mut self, text: &SyncText, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let (ensemble, own) = (&mut *self.ensemble, cx.core.tree().digest());
        let level = ensemble.trust.level;
        let leaders = text.tree.filter(|it| !(it.proposals > 0 && ensemble.settings.observer));
        let Some(LeadersTree { digest, trust, .. }) = leaders.filter(|_| mark("trees are compared at NEWLEADER"))
        else {
            // Any leader but Apache checks the snapshots that it sends, so its tree is the better guess.
            let is_apache = ensemble.follows_apache(&self.following.learner);
            return if level == Trust::Differing && !is_apache { Err(ensemble.give_up_tree()) } else { Ok(()) };
        };
        let is_same = digest == own;
        // The snapshot has made a comparison impossible, and the old files may have the only right values.
        if trust == Trust::Differing
            && ensemble.trust.on_disk == Some(Trust::Confirmed)
            && self.following.sync.keep_old_files()
        {
            cx.core.count(Counter::DigestMismatchesCount);
            tracing::error!(code = "RK3201", "the leader's snapshot may have wrong values; setting the old data aside");
        }
        if !is_same && level != Trust::Confirmed && level <= trust {
            cx.core.count(Counter::DigestMismatchesCount);
            tracing::error!(
                code = "RK3201",
                leader = digest,
                here = own,
                "the tree that came as a snapshot differs from the leader's; fetching the leader's"
            );
            return Err(ensemble.give_up_tree());
        }
        match trust {
            // Two confirmed trees that differ are a dispute, which the next transaction begins.
            Trust::Confirmed if is_same => ensemble.trust.confirm(),
            Trust::Confirmed => {}
            Trust::Unconfirmed | Trust::Differing => {
                if is_same && level == Trust::Unconfirmed {
                    ensemble.trust.level = trust;
                }
                let answer = [level.letter(), u8::from(is_same)];
                cx.steps.learner(|out| self.following.learner.send_comparison(&answer, out));
            }
        }
        Ok(())
    }
}

impl Member {
    /// Call before this member leads. Only a confirmed tree gives digests. Any other could make the followers with the
    /// right tree leave.
    pub(super) fn prepare_tree_for_leading(&mut self, cx: &mut Context<'_>) {
        self.ensemble.trust.comparisons.clear();
        if !cx.core.settings().digest {
            self.ensemble.trust.confirm();
        }
        cx.core.withhold_digests(self.ensemble.trust.level != Trust::Confirmed);
    }

    /// A voter has compared its tree with this leader's. `answer` has its trust, and whether the trees are the same.
    pub(super) fn on_tree_compared(&mut self, voter: ServerId, answer: &[u8], cx: &mut Context<'_>) {
        let trust = &mut self.ensemble.trust;
        let Some((&is_same, letter)) = answer.split_last().filter(|_| trust.level != Trust::Confirmed) else { return };
        if is_same == 0 {
            cx.core.count(Counter::DigestMismatchesCount);
            tracing::error!(
                code = "RK3201", %voter,
                "this leader's tree came as a snapshot, and differs from a voter's; handing the leadership to that voter"
            );
            trust.level = Trust::Differing;
            trust.comparisons.insert(voter, Comparison::Better);
            self.settle_leaders_tree(cx);
        } else if Trust::of_letter(letter) == Some(Trust::Confirmed) && trust.better_voter().is_none() {
            trust.confirm();
            cx.core.withhold_digests(false);
        } else {
            trust.comparisons.insert(voter, Comparison::Same);
        }
    }

    /// Called at each tick. Starts the reload of a damaged tree, and settles the trust of a leader's tree.
    pub(super) fn repair_wrong_tree(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Leading(_) | Role::Following(_)) {
            return;
        }
        // If another server leads, the leader that was asked may have restarted, which repairs its tree. It may then be
        // asked for a snapshot again.
        self.ensemble.trust.asked_leader.take_if(|asked| *asked != self.ensemble.voting.leader());
        if cx.core.tree_damage_flag().swap(false, Ordering::Relaxed) {
            cx.core.count(Counter::DigestMismatchesCount);
            tracing::error!(
                code = "RK3208",
                "a znode has changed in this server's memory, so a learner has refused its snapshot; reloading the \
                 data from disk. Check this machine's RAM"
            );
            self.ensemble.voting.distrust_tree();
            self.leave_role(RoleExit::dropping_clients("this server's tree is damaged in memory"), cx);
        } else if self.ensemble.trust.level != Trust::Confirmed {
            self.settle_leaders_tree(cx);
        }
    }

    /// Hands the leadership to a voter whose tree is better, or may be. Confirms the tree once no voter can have one.
    fn settle_leaders_tree(&mut self, cx: &mut Context<'_>) {
        let Some(leader) = self.role.established_leader() else { return };
        let voters = Vec::from_iter(self.ensemble.other_voters());
        let trust = &mut self.ensemble.trust;
        if let Some(better) = trust.better_voter() {
            if self.clients.service() != Service::Nobody {
                // The queue may have learners' requests, which must not be dropped.
                if !self.clients.queued.is_empty() || self.epoch_change.is_planned() {
                    return;
                }
                self.clients.disconnect_all(&mut self.epoch_change, cx);
            }
            if !leader.learners().servers().any(|(_, server)| server == better) {
                return self.leave_role(RoleExit::dropping_clients("the voter with the better tree has left"), cx);
            }
            // If that voter cannot take over yet, the next tick tries again.
            _ = self.epoch_change.ask_successor(Some(better), Some(leader), cx);
            return;
        }
        // A voter that follows without a comparison runs Apache.
        let (silent, absent): (Vec<_>, Vec<_>) = voters
            .into_iter()
            .filter(|voter| !trust.comparisons.contains_key(voter))
            .partition(|voter| leader.learners().has_live(*voter));
        if absent.is_empty() && (silent.is_empty() || trust.level == Trust::Unconfirmed) {
            trust.confirm();
            cx.core.withhold_digests(false);
        } else if trust.level == Trust::Differing {
            let mut unasked = silent.into_iter().filter(|voter| !trust.asked_successors.contains(voter));
            let asked = unasked.find(|voter| self.epoch_change.ask_successor(Some(*voter), Some(leader), cx).is_ok());
            trust.asked_successors.extend(asked);
        }
    }
}

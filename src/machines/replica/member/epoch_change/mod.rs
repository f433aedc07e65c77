//! A planned epoch: one epoch ends and the next begins, with the same members and all their clients. `plan.rs` has the
//! reasons for one: zxid rollover, a voter's later promise, and a leadership transfer. The restore of a backup is
//! another.
//!
//! The leader is not in question, so nobody votes. But there is only one way into an epoch: a new link to the leader, a
//! promise, its lineage, NEWLEADER. Members of ours go that way while their clients wait:
//!
//! ```text
//!   leader     orders nothing new - all it has ordered is committed - PING of the next epoch, end of links - leads anew
//!   follower                                                          PING of the next epoch - dials the leader again
//! ```
//!
//! For clients this is an election that starts early: they wait in the same hold (`clients/hold.rs`), and if the plan
//! fails, they go on waiting for the election. An observer that learns from a follower goes the same way right behind
//! it, and may have to dial more than once.
//!
//! To Apache's members that PING is one like any other. They lose their leader, disconnect their clients and vote, and
//! find the leader where it was. If they are too many for it to lead without them, it votes with them.

pub mod homes;
pub mod plan;
pub mod priority;

use homes::send_session_homes;
use ringkeeper_state::mail::Service;
use ringkeeper_wire::base::{Epoch, ServerId};
use ringkeeper_zab::sessions::Ability;

use super::Member;
use super::events::Context;
use super::role::Role;
use crate::replica::core::{Core, Restore};

impl Member {
    pub(super) fn tick_epoch_change(&mut self, cx: &mut Context<'_>) {
        if self.epoch_change.tick(&self.role, &self.settings, cx) {
            // Requests of learners have been dropped meanwhile. The learners know only when their links end.
            self.lose_leader("the end of the epoch gets no quorum", cx);
        }
        if self.orders()
            && !self.epoch_change.is_under_way(cx.now.mono)
            && let Some(preferred) = self.priority.take_due(self.role.leader(), cx.now.mono)
            && self.epoch_change.ask_successor(Some(preferred), &mut self.role, cx).is_ok()
        {
            tracing::info!(server = %preferred, "the successor has a higher ringkeeper.leaderPriority");
        }
    }

    /// At the end of a turn: the old epoch may be done.
    pub(super) fn continue_epoch_change(&mut self, cx: &mut Context<'_>) {
        if cx.core.restore.is_under_way() && self.check_restore(cx.core) {
            self.epoch_change.plan(cx.now.mono);
        }
        if self.epoch_change.is_planned() {
            self.end_epoch_when_done(cx);
        }
    }

    /// The leader ends its epoch as soon as everything in it is committed.
    pub(super) fn end_epoch_when_done(&mut self, cx: &mut Context<'_>) {
        self.resume_reconfig_when_due(cx);
        let Role::Leading(leader) = &mut self.role else { return };
        if !self.epoch_change.may_end_epoch(leader, cx) {
            return;
        }
        let next = Epoch(leader.next_epoch());
        if cx.core.restore.is_under_way() {
            if let Some(next) = self.restore_before(next, cx) {
                self.restart_role(next, None, cx);
            }
            return;
        }
        let successor = self.epoch_change.successor().and_then(|successor| leader.successor(Some(successor)).ok());
        if let Some(successor) = successor {
            self.priority.is_waived = leader.preferred_successor(self.priority.configured, 0) != Some(successor);
            send_session_homes(successor, leader, &self.settings, cx);
        }
        self.restart_role(next, successor, cx);
    }

    /// The leader says that nothing more comes in this epoch, and that `next` begins.
    pub(super) fn on_announced(&mut self, next: Epoch, successor: Option<ServerId>, cx: &mut Context<'_>) {
        let epoch = Some(self.role.following().epoch());
        if !self.hold.as_ref().map_or(self.service() == Service::Everybody, |hold| hold.announced == epoch) {
            self.voting.appoint(successor);
            return self.lose_leader("the leader begins a new epoch", cx);
        }
        tracing::info!(epoch = next.0, "the leader begins a new epoch");
        self.moves.were_missed |= self.leader_ability() < Ability::LogsMoves;
        self.restart_role(next, successor, cx);
    }

    /// The role ends, and begins again once the disk is at rest.
    fn restart_role(&mut self, next: Epoch, successor: Option<ServerId>, cx: &mut Context<'_>) {
        let mut hold = self.take_hold(cx);
        hold.announce(next, self.epoch_change.plan(cx.now.mono).end(&self.settings));
        self.hold = Some(hold);
        self.epoch_change.announce(next, successor, &mut self.role, cx);
        self.dialler.keep_master();
        self.end_role(cx);
        self.keep_requests(cx);
        self.look_when_at_rest(cx);
    }
}

// A leader restores a backup for the whole ensemble.
//
// To Zab the backup is the last proposal of an epoch: it has the next zxid, and at first only the leader has it on
// disk. The leader then begins a planned epoch. No transactions lead to its lineage, so every learner is sent a
// snapshot. If another leader comes first, the backup is truncated like any proposal without a quorum.
//
// A backup with later zxids than the ensemble has waits for one more planned epoch, whose number is above them.
impl Member {
    /// A turn ends while a restore is under way. Notes how it has ended, if it has. Returns whether the epoch has to
    /// end for it.
    #[cold]
    fn check_restore(&self, core: &mut Core) -> bool {
        const UNKNOWN: &str = "The leader has lost its quorum. The next leader decides whether the ensemble has the old data \
                               or the backup; send the snapshot to it again";
        let keeps_leading = self.leads() || (self.epoch_change.is_planned() && !self.is_in_epoch());
        let outcome = match core.restore {
            Restore::Waiting(_) if keeps_leading => return self.orders(),
            Restore::Waiting(_) => Err(ringkeeper_wire::phrases::NOT_RESTORED_WITHOUT_LEADER),
            Restore::Writing if !self.leads() || !self.epoch_change.is_planned() => Err(UNKNOWN),
            Restore::Spreading(zxid) if self.orders() => Ok(zxid),
            Restore::Spreading(_) if !keeps_leading => Err(UNKNOWN),
            _ => return false,
        };
        core.restore = Restore::Over(Some(outcome));
        false
    }

    /// All that was ordered is committed, and `next` could begin. Returns the epoch to begin; `None` until the backup
    /// is on disk.
    fn restore_before(&mut self, next: Epoch, cx: &mut Context<'_>) -> Option<Epoch> {
        let last = cx.core.zxids.proposed;
        match &cx.core.restore {
            Restore::Waiting(state) if state.zxid > last => Some(next.max(Epoch::of(state.zxid).next())),
            Restore::Waiting(_) => {
                self.serve_clients(Service::Nobody, cx);
                cx.core.release(cx.out);
                self.requests.forget_answered(cx.core);
                cx.core.swap_for_backup(cx.out);
                self.forget_lineage(cx);
                cx.core.storage.set_lineage_aside(cx.out);
                cx.core.disk().publish(self.epochs.current().0, cx.now, cx.out);
                None
            }
            Restore::Writing if !cx.core.storage.lineage.is_same() => None,
            Restore::Writing => {
                cx.core.restore = Restore::Spreading(last);
                self.diagnostics.on_restored(cx.now);
                Some(next)
            }
            Restore::Spreading(_) | Restore::Over(_) => Some(next),
        }
    }
}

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
//! Reads are served all the time: shards show what is committed, and that does not change. Whatever needs the leader is
//! held. A request that a follower has forwarded and not got back was never ordered, because all that was ordered came
//! before that PING; so the follower sends it again in the new epoch, everything in its old order. An observer that
//! learns from a follower goes the same way right behind it, and may have to dial more than once.
//!
//! To Apache's members that PING is one like any other. They lose their leader, disconnect their clients and vote, and
//! find the leader where it was. If they are too many for it to lead without them, it votes with them.
//!
//! Clients do not wait for ever: if the new epoch takes too long, or comes with another lineage, this is the end of a
//! role like any other. So it is if another epoch begins than the one announced, as for a follower that was paused
//! meanwhile: its clients may have gone on elsewhere, and their old requests here must not be ordered behind that.

pub mod homes;
pub mod plan;

use homes::send_session_homes;
use plan::Overdue;
use ringkeeper_state::mail::Service;
use ringkeeper_wire::base::{Epoch, ServerId};

use super::Member;
use super::clients::election_hold::Doubt;
use super::events::Context;
use super::role::Role;
use crate::replica::core::{Core, Restore};

impl Member {
    pub(super) fn tick_epoch_change(&mut self, cx: &mut Context<'_>) {
        match self.epoch_change.tick(&self.role, &self.settings, cx) {
            None => {}
            Some(Overdue::NewEpoch) => {
                tracing::warn!(code = "RK3105", "the new epoch is long in coming: clients are hung up on");
                self.disconnect_all(cx);
            }
            // This follower was asked to lead next, and the leader has not come back to it.
            Some(Overdue::OldEpoch) if !self.leads() => self.resume_clients(cx),
            // Requests of learners have been dropped meanwhile. The learners know only when their links end.
            Some(Overdue::OldEpoch) => self.leave_role("the end of the epoch gets no quorum", cx),
        }
    }

    /// At the end of a turn: the old epoch may be done, or the new one may have begun.
    pub(super) fn continue_epoch_change(&mut self, cx: &mut Context<'_>) {
        if cx.core.restore.is_under_way() && self.check_restore(cx.core) {
            self.epoch_change.hold_clients(cx.now.mono);
        }
        if !self.epoch_change.holds_clients() {
            return;
        }
        match (self.epoch_change.announced(), &mut self.role) {
            (None, Role::Leading(_)) => self.end_epoch_when_done(cx),
            (None, Role::Following(following)) if self.forwarding.is_idle() => {
                self.epoch_change.say_prepared(self.settings.me, &following.learner, cx);
            }
            (Some(_), role) if role.is_in_epoch() => self.resume_clients(cx),
            _ => {}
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
            send_session_homes(successor, leader, &self.settings, cx);
        }
        self.restart_role(next, successor, cx);
    }

    /// The leader says that nothing more comes in this epoch, and that `next` begins.
    pub(super) fn on_announced(&mut self, next: Epoch, successor: Option<ServerId>, cx: &mut Context<'_>) {
        let is_unprepared = successor == Some(self.settings.me) && !self.forwarding.is_idle();
        let serves = self.service() == Service::Everybody && !self.election_hold.is_on();
        if is_unprepared || !self.epoch_change.holds_clients() && !serves {
            self.voting.appoint(successor);
            return self.leave_role("the leader begins a new epoch", cx);
        }
        tracing::info!(epoch = next.0, "the leader begins a new epoch");
        self.epoch_change.hold_clients(cx.now.mono);
        self.election_hold.on_announced(self.role.following().are_moves_logged());
        self.forwarding.forget_observers(); // The observers will send their requests again, too.
        self.restart_role(next, successor, cx);
    }

    /// The role ends, and begins again once the disk is at rest.
    fn restart_role(&mut self, next: Epoch, successor: Option<ServerId>, cx: &mut Context<'_>) {
        self.epoch_change.announce(next, successor, &mut self.role, cx);
        self.dialler.keep_master();
        self.end_role(cx);
        self.look_when_at_rest(cx);
    }

    /// An epoch begins, before clients are let in. If it is another than the one announced, they have waited in vain.
    pub(super) fn check_announced(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        if let Some(announced) = self.epoch_change.announced().filter(|announced| *announced != epoch) {
            tracing::warn!(
                code = "RK3105",
                epoch = epoch.0,
                announced = announced.0,
                "another epoch begins than the one announced: clients are hung up on"
            );
            self.disconnect_all(cx);
        }
    }

    /// The wait is over: the mail that was held is handled now.
    fn resume_clients(&mut self, cx: &mut Context<'_>) {
        let is_new_epoch = self.epoch_change.announced().is_some();
        let held = self.epoch_change.finish(cx.now.mono);
        if is_new_epoch {
            // A leader that has died while it announced the epoch may not have told its successor of the homes.
            self.election_hold.disconnect_doubtful(Doubt::Moved, cx);
            self.forwarding.drop_orphans(&self.clients, cx);
            match &mut self.role {
                Role::Following(following) => {
                    self.leases.claim_sessions(following, cx.core);
                    self.forwarding.resend(&mut following.learner, cx);
                }
                role => self.barriers.ask_again(role, &mut self.forwarding, cx),
            }
        }
        self.route_held_mail(held, cx);
    }
}

// A leader restores a backup for the whole ensemble.
//
// To Zab the backup is the last proposal of an epoch: it has the next zxid, and at first only the leader has it on
// disk. The leader then begins a planned epoch. No transactions lead to its lineage, so every learner is sent a
// snapshot. If another leader comes first, the backup is cut like any proposal without a quorum.
//
// A backup with later zxids than the ensemble has waits for one more planned epoch, whose number is above them.
impl Member {
    /// A turn ends while a restore is under way. Notes how it has ended, if it has. Returns whether the epoch has to
    /// end for it.
    #[cold]
    fn check_restore(&self, core: &mut Core) -> bool {
        const UNKNOWN: &str = "The leader has lost its quorum. The next leader decides whether the ensemble has the old data \
                               or the backup; send the snapshot to it again";
        let keeps_leading = self.leads() || (self.epoch_change.holds_clients() && !self.is_in_epoch());
        let outcome = match core.restore {
            Restore::Waiting(_) if keeps_leading => return self.orders(),
            Restore::Waiting(_) => Err("Nothing was changed: this server has stopped leading"),
            Restore::Writing if !self.leads() || !self.epoch_change.holds_clients() => Err(UNKNOWN),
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

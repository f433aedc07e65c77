//! Carries out a planned epoch, which replaces the current epoch without an election, and without disconnecting
//! clients. A leader plans an epoch for a zxid rollover, a handover, a restore, or a voter whose acceptedEpoch is too
//! high to follow it.
//!
//! 1. The leader orders no more requests, and waits until all its proposals are committed.
//! 2. It announces the new epoch with a special PING, and closes its links. Then it or its successor starts to lead.
//! 3. The learners join in the usual way: they reconnect, accept the epoch, synchronize, and acknowledge NEWLEADER.
//!
//! Clients wait in a grace period, as they do during an election (`clients/grace_period.rs`). If the plan fails, they
//! keep waiting through the election that follows. An observer changes epoch right after its observer master, and may
//! need several attempts to connect.
//!
//! Apache members treat the announcement as an ordinary PING. They lose their link, disconnect their clients, and find
//! the leader again by voting. If the leader has no quorum without them, it joins their election.

pub(super) mod locations;
pub(super) mod plan;
pub(super) mod priority;
mod restore;
mod triggers;

use ringkeeper_state::mail::Service;
use ringkeeper_wire::base::{Epoch, ServerId};
use ringkeeper_zab::sessions::Ability;

use self::locations::send_session_locations;
use super::Member;
use super::events::Context;
use super::handlers::FollowHandler;
use super::role::{Role, RoleExit};

impl Member {
    pub(super) fn tick_epoch_change(&mut self, cx: &mut Context<'_>) {
        if let Err(role_exit) = self.epoch_change.tick(&self.role, &self.ensemble.settings, cx) {
            self.leave_role(role_exit, cx);
        }

        // A leader hands over to a member with a higher priority.
        let Some(leader) = self.role.established_leader() else { return };
        if self.epoch_change.is_under_way(cx.now.mono) {
            return;
        }
        let Some(preferred) = self.priority.take_due(leader, cx.now.mono) else { return };
        let asked = self.epoch_change.ask_successor(Some(preferred), Some(leader), cx);
        if asked.is_ok() {
            tracing::info!(server = %preferred, "the successor has a higher ringkeeper.leaderPriority");
        }
    }

    /// Called at the end of a turn. Plans an epoch if a backup waits to be restored. If an epoch is planned, ends the
    /// old epoch once everything in it is committed.
    pub(super) fn continue_epoch_change(&mut self, cx: &mut Context<'_>) {
        if cx.core.restore_stage().is_pending() {
            restore::note_outcome(&self.role, &self.epoch_change, cx.core);
            if restore::needs_new_epoch(&self.role, cx.core) {
                self.epoch_change.plan(cx.now.mono);
            }
        }
        if self.epoch_change.is_planned() {
            self.end_epoch_when_done(cx);
        }
    }

    /// The leader ends its epoch as soon as everything in it is committed.
    pub(super) fn end_epoch_when_done(&mut self, cx: &mut Context<'_>) {
        // A `reconfig` that waits for new voters must be answered in this epoch.
        self.order_parked_reconfig_when_due(cx);
        let Role::Leading(leader) = &mut self.role else { return };
        if !self.epoch_change.may_end_epoch(leader, cx) {
            return;
        }
        let next = Epoch(leader.next_epoch());
        if cx.core.restore_stage().is_under_way() {
            if let Some(next) = self.restore_before(next, cx) {
                let successor = None; // Only this server has the backup, so it leads on.
                self.restart_role(next, successor, cx);
            }
            return;
        }
        // If leadership can no longer move to the successor, this server leads the next epoch too.
        let successor = self.epoch_change.successor().and_then(|successor| leader.successor(Some(successor)).ok());
        if let Some(successor) = successor {
            // Suppose that the operator moves the leadership away from the member with the highest
            // `ringkeeper.leaderPriority`. That member would soon get it back. So this server waives its priority,
            // unless the successor's higher priority is the reason for the handover.
            let stable_ms = 0; // How long the successor has been in sync does not matter here.
            let is_by_priority = leader.preferred_successor(self.priority.configured, stable_ms) == Some(successor);
            self.priority.is_waived = !is_by_priority;
            // Tell the successor which member each session's client is connected to.
            send_session_locations(successor, leader, &self.ensemble.settings, cx);
        }
        self.restart_role(next, successor, cx);
    }

    /// Ends the role, and starts the next role once the disk is idle. Clients wait as in an election (rule H1).
    /// `successor` leads the epoch `next`. If it is `None`, the current leader stays.
    pub(super) fn restart_role(&mut self, next: Epoch, successor: Option<ServerId>, cx: &mut Context<'_>) {
        let mut grace = self.take_or_begin_grace_period(cx);
        let plan = self.epoch_change.plan(cx.now.mono);
        grace.announce(next, plan.end(&self.ensemble.settings));
        self.clients.grace_period = Some(grace);
        self.epoch_change.announce(next, successor, self.role.learners(), cx);
        // An observer that changed its observer master would lose its clients (`Member::follow`).
        self.ensemble.connector.keep_master();
        self.end_role(cx);
        self.clients.keep_requests_for_next_epoch(cx);
        self.seek_leader_when_disk_idle(cx);
    }
}

impl FollowHandler<'_> {
    /// Handles the leader's announcement of the epoch `next`. Returns `Ok` if this member can take part in the plan.
    pub(super) fn on_announced(&mut self, next: Epoch, successor: Option<ServerId>) -> Result<(), RoleExit> {
        // The plan is for members with clients to keep. A member qualifies if it is serving. It also qualifies if its
        // clients are still waiting from the previous planned change, the one into the epoch that now ends.
        let can_follow = match &self.clients.grace_period {
            None => self.clients.service() == Service::Everybody,
            Some(grace) => grace.announced == Some(self.following.epoch()),
        };
        if !can_follow {
            // This member leaves the plan, but needs no election to find a successor that was named.
            self.ensemble.voting.appoint(successor);
            return Err(RoleExit::holding_clients("the leader begins a new epoch"));
        }
        tracing::info!(epoch = next.0, "the leader begins a new epoch");
        if self.ensemble.leader_ability(&self.following.learner) < Ability::Full {
            // This leader has logged no reconnections, so any client here may have moved to another member unnoticed.
            self.clients.moves.were_missed = true;
        }
        Ok(())
    }
}

//! The state of a planned epoch. `triggers.rs` decides when the leader plans an epoch by itself.
//!
//! A handover has two extra steps first. The leader asks the successor, whose answer shows that it is alive. Then the
//! leader sends it the location of each session (`locations.rs`). Zab's safety depends on neither step, because the
//! successor runs discovery and synchronization like any leader. `codec::succession` has the packets.

use ringkeeper_wire::base::{Epoch, Instant, ServerId};
use ringkeeper_zab::{Leader, Learner, Learners};

use super::triggers::Triggers;
use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::role::{Role, RoleExit};

/// How long a plan lasts, unless `syncLimit` is shorter. A member that has not taken its new role by then votes.
pub(crate) const PLAN_MS_MAX: u64 = 1_000;

/// The successor must answer within this time. A later answer is ignored, because the successor will soon stop
/// expecting learners.
pub(crate) const PREPARE_MS_MAX: u64 = PLAN_MS_MAX / 2;

/// How long the end of an epoch waits for followers that are a little behind: a follower that has everything needs no
/// synchronization afterwards.
const LAG_MS_MAX: u64 = 10;

#[derive(Default)]
pub(crate) struct EpochChange {
    /// Set until the planned epoch starts, or the plan times out or is abandoned. A leader orders no requests
    /// meanwhile.
    plan: Option<Plan>,
    /// Decides when a new epoch is needed.
    triggers: Triggers,
    /// The follower that was asked to lead next, and when. Set on both the leader and that follower, and cleared when
    /// the role ends.
    asked_successor: Option<(ServerId, Instant)>,
}

pub(crate) struct Plan {
    /// The start of the plan's timeout. It moves forward while a restore is being written.
    began: Instant,
    /// The announced epoch. `None` only on a leader that is still finishing the old epoch.
    next: Option<Epoch>,
    /// The leader of the next epoch. `None` if the current leader stays.
    successor: Option<ServerId>,
}

impl Plan {
    /// The plan's deadline.
    pub(crate) fn end(&self, settings: &EnsembleSettings) -> Instant {
        self.began.plus_ms(PLAN_MS_MAX.min(settings.sync_ms()))
    }
}

impl EpochChange {
    /// Whether an epoch is planned and has not begun. A leader orders nothing new meanwhile.
    pub(crate) fn is_planned(&self) -> bool {
        self.plan.is_some()
    }

    /// Whether the leader must answer all requests now, so that its epoch can end.
    pub(crate) fn is_epoch_ending(&self, core: &Core) -> bool {
        self.is_planned() || core.restore_stage().is_under_way()
    }

    /// Whether a successor has been asked within this time.
    pub(crate) fn was_successor_asked_within(&self, within_ms: u64, now: Instant) -> bool {
        self.asked_successor.is_some_and(|(_, at)| now.millis_since(at) <= within_ms)
    }

    pub(crate) fn is_under_way(&self, now: Instant) -> bool {
        self.is_planned() || self.was_successor_asked_within(PREPARE_MS_MAX, now)
    }

    pub(crate) fn announced(&self) -> Option<Epoch> {
        self.plan.as_ref()?.next
    }

    pub(crate) fn successor(&self) -> Option<ServerId> {
        self.plan.as_ref()?.successor
    }

    /// The leader of the planned epoch; `None` if none is planned.
    pub(crate) fn next_leader(&self, current_leader: ServerId) -> Option<ServerId> {
        self.plan.as_ref().map(|plan| plan.successor.unwrap_or(current_leader))
    }

    /// Returns the plan, and creates it if there is none.
    pub(crate) fn plan(&mut self, now: Instant) -> &mut Plan {
        self.plan.get_or_insert(Plan { began: now, next: None, successor: None })
    }

    /// Creates a plan if a new epoch is due, and drops a plan whose deadline has passed. Returns an error, which makes
    /// the leader resign, if it has not finished the old epoch by that deadline.
    pub(crate) fn tick(&mut self, role: &Role, settings: &EnsembleSettings, cx: &Context<'_>) -> Result<(), RoleExit> {
        debug_assert!(
            self.asked_successor.is_none() || matches!(role, Role::Leading(_) | Role::Following(_)),
            "a request to lead ends with the role"
        );
        let now = cx.now.mono;
        let Some(plan) = &mut self.plan else {
            if let Role::Leading(leader) = role
                && self.triggers.poll(leader, cx.core.proposed(), settings, now)
            {
                self.plan(now);
            }
            return Ok(());
        };
        if cx.core.restore_stage().is_writing() {
            // Writing a restored backup may take long, so keep restarting the plan's timeout. Backdate the start by
            // `LAG_MS_MAX`, so that `may_end_epoch` does not wait for lagging followers again.
            plan.began = now.minus_ms(LAG_MS_MAX);
        }
        if now <= plan.end(settings) {
            return Ok(());
        }
        let is_announced = plan.next.is_some();
        self.end_plan();
        if is_announced {
            // The old epoch has ended. Without the plan, a member that has no new role yet starts an election.
            return Ok(());
        }
        // The leader cannot simply continue the old epoch. It has dropped the requests that learners forwarded during
        // the plan, and they resend those only after their links have closed.
        Err(RoleExit::holding_clients("the last proposals before a planned epoch change were not committed in time"))
    }

    /// Whether the leader's epoch is to end, and everything in it is committed and on disk.
    pub(crate) fn may_end_epoch(&self, leader: &Leader, cx: &Context<'_>) -> bool {
        let Some(plan) = self.plan.as_ref().filter(|plan| plan.next.is_none()) else { return false };
        let waits_for_all = cx.now.mono.millis_since(plan.began) < LAG_MS_MAX;
        cx.core.journal().is_idle() && !cx.core.has_unsent_proposals() && leader.is_done(waits_for_all)
    }

    /// The old epoch has ended for this server. Tells its learners, if it has any.
    pub(crate) fn announce(
        &mut self,
        next: Epoch,
        successor: Option<ServerId>,
        learners: Option<&mut Learners>,
        cx: &mut Context<'_>,
    ) {
        if let Some(learners) = learners {
            cx.steps.master(|out| learners.announce(next.0, successor, out));
            // The links are about to close, so record each session's owner by server id instead of by link.
            let servers = learners.server_by_link();
            cx.core.session_table_mut().unlink(|link| servers.get(&link).copied());
            // The next zxid rollover waits until these learners have rejoined.
            self.triggers.awaited_learners = learners.servers().map(|(_, server)| server).collect();
        }
        self.triggers.on_announced(cx.now.mono);
        let plan = self.plan(cx.now.mono);
        plan.next = Some(next);
        plan.successor = successor;
    }

    pub(crate) fn end_plan(&mut self) {
        self.plan = None;
    }

    /// Ends the plan, and stops waiting for the learners to which it was announced.
    pub(crate) fn abandon(&mut self) {
        self.end_plan();
        self.triggers.awaited_learners.clear();
    }

    pub(crate) fn on_term_begun(&mut self) {
        self.triggers.on_term_begun();
    }

    pub(crate) fn on_role_ended(&mut self) {
        self.asked_successor = None;
    }
}

// Leadership transfer.
impl EpochChange {
    /// Asks `wanted`, or the best follower, to lead next. `leader` is `None` unless this server is the established
    /// leader.
    pub(crate) fn ask_successor(
        &mut self,
        wanted: Option<ServerId>,
        leader: Option<&mut Leader>,
        cx: &mut Context<'_>,
    ) -> Result<ServerId, TransferError> {
        if self.is_under_way(cx.now.mono) {
            return Err(TransferError::UnderWay);
        }
        let leader = leader.ok_or(TransferError::NotLeader)?;
        let successor = leader.successor(wanted).map_err(TransferError::NoSuccessor)?;
        tracing::info!(%successor, "handing leadership over");
        cx.steps.leader(|out| leader.prepare(successor, out));
        self.asked_successor = Some((successor, cx.now.mono));
        Ok(successor)
    }

    /// On a follower, accepts the leader's request to lead next.
    pub(crate) fn agree_to_lead(&mut self, me: ServerId, learner: &Learner, cx: &mut Context<'_>) {
        self.asked_successor = Some((me, cx.now.mono));
        cx.steps.learner(|out| learner.say_prepared(out));
    }

    /// On the leader, handles a follower's agreement to lead. Plans the handover if that follower was asked, and has
    /// answered in time.
    pub(crate) fn on_successor_prepared(&mut self, successor: ServerId, now: Instant) {
        let was_asked = self.asked_successor.is_some_and(|(asked, _)| asked == successor);
        if was_asked && self.was_successor_asked_within(PREPARE_MS_MAX, now) {
            self.asked_successor = None;
            self.plan(now).successor = Some(successor);
        }
    }
}

/// Why leadership cannot move now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("a handover is under way")]
    UnderWay,
    #[error("this server does not lead")]
    NotLeader,
    /// Has the message from [`Leader::successor`].
    #[error("{0}")]
    NoSuccessor(String),
}

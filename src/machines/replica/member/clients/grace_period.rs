//! Begins and ends a member's grace period, and decides in which epochs the waiting clients may continue
//! (`zab/sessions.md`).
//!
//! Once the member has joined the next epoch, its log shows which of its earlier requests took effect. Those are
//! answered from the log, and the others are resubmitted. The shards see one continuous stream of commits, so no watch
//! event is lost. They keep serving reads for as long as their lease lasts.
//!
//! A grace period needs a leader that logs each move. Otherwise the member could resubmit the writes of a client that
//! has long since reconnected elsewhere.
//!
//! A `sync` leaves no trace in the log. Suppose that this member forwarded a `sync` and then a write, and only the
//! write came back before the leader was lost. The `sync` is then called *overtaken*. If it were resubmitted, its
//! answer would follow the write's. The leader read both in order. So once the write is committed, this member has
//! everything that preceded the `sync`. It therefore answers the `sync` itself, just before the write.

use std::collections::BTreeSet;

use ringkeeper_state::mail::metrics::Extra;
use ringkeeper_state::mail::{AnswerKind, Service, Submit};
use ringkeeper_wire::base::{Epoch, Instant, Origin, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::detector::timers;
use ringkeeper_zab::sessions::{Ability, GracePeriod};

use super::Clients;
use super::queue::Queued;
use super::requests::{Request, State, is_barrier};
use crate::replica::core::Core;
use crate::replica::member::Member;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::epoch_change::plan::EpochChange;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;
use crate::replica::member::role::Role;

/// Upper bounds that exclude nothing.
const ANY_LATER_EPOCH: Epoch = Epoch(i64::MAX);
const WHOLE_LOG: Zxid = Zxid(i64::MAX);

/// The ids that name one server. Observers without an id all register as -1 or `i64::MAX`.
const UNIQUE_SERVER_IDS: std::ops::Range<i64> = 0..i64::MAX;

impl Member {
    /// Returns the grace period for the role that is about to end. The grace period is already over if the clients
    /// cannot be kept.
    pub(in super::super) fn take_or_begin_grace_period(&mut self, cx: &Context<'_>) -> GracePeriod {
        if let Some(grace) = self.clients.grace_period.take() {
            return grace;
        }
        if let Role::Following(following) = &self.role {
            let first_epoch = self.clients.first_epoch_for_learner(following, &self.ensemble, cx.core);
            // The clients have been waiting since the leader fell silent.
            let waits_since = following.suspicion.since().unwrap_or(cx.now.mono);
            return self.clients.new_grace_period(
                following.epoch(),
                first_epoch,
                waits_since,
                &self.ensemble,
                cx.now.mono,
            );
        }
        // This server leads. It keeps no clients through an election if its disk is stalled, or in the middle of a
        // restore or a reconfiguration. A parked `reconfig` still waits for new voters, and a committed `reconfig` may
        // have appointed the next leader.
        let is_busy = self.stalls.is_stalled()
            || self.ensemble.membership.parked().is_some()
            || cx.core.restore_stage().is_under_way()
            || self.ensemble.voting.has_appointed_leader();
        let lost = self.data.epochs.current();
        let keeps_clients = !is_busy && mark("a deposed leader holds its clients");
        let first_epoch = keeps_clients.then(|| lost.next());
        self.clients.new_grace_period(lost, first_epoch, cx.now.mono, &self.ensemble, cx.now.mono)
    }

    /// Disconnects the clients when the grace period times out. Gives up sooner if so many voters are down that no
    /// quorum is possible, and they have had time to restart.
    pub(in super::super) fn expire_grace_period(&mut self, cx: &mut Context<'_>) {
        let Some(grace) = &self.clients.grace_period else { return };
        let may_quorum_run =
            || self.ensemble.settings.view.has_quorum_of(|id| !self.ensemble.voting.mesh().is_down(id));
        let restart_wait_ms = timers::restart_wait_ms(self.ensemble.tuning.hold_ms);
        let is_quorum_impossible = cx.now.mono.millis_since(grace.began) >= restart_wait_ms && !may_quorum_run();
        if is_quorum_impossible || grace.is_over(cx.now.mono) {
            self.clients.give_up_grace_period("no leader was found in time", &mut self.epoch_change, cx);
        } else if matches!(self.role, Role::Looking) {
            // Repeat connection attempts that hang, to notice a recovered network before the grace period ends.
            self.ensemble.voting.redial_hanging(cx);
        }
    }

    /// Ends the grace period when `epoch` has started, and submits the requests that have waited.
    pub(in super::super) fn end_grace_period(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        let Some(grace) = self.clients.grace_period.take() else { return };
        assert!(grace.leads_to(epoch), "clients go on in an epoch that was not checked");
        let waited_ms = cx.now.mono.millis_since(grace.began);
        tracing::info!(waited_ms, held = self.clients.queued.len(), "serving the waiting clients under the new leader");
        let is_planned = grace.announced == Some(epoch);
        if !is_planned {
            cx.core.metrics().count_extra(Extra::ElectionsHeld);
        }
        // Close the connections of clients that may have moved to another member, so that their old writes are not
        // resubmitted. In a planned epoch, the leader knows where the clients are, so only the connections of sessions
        // that have certainly moved are closed.
        self.clients.moves.disconnect_possibly_moved(is_planned, cx);
        // If the last leader logged no moves, mark all remaining connections, so that the next election closes them.
        self.clients.moves.suspect_all_if_moves_were_missed(cx.core);
        if let Role::Following(following) = &mut self.role {
            self.clients.leases.resend_touches(following, cx.core);
        }
        // Rule O5: resubmit the requests that are not in the leader's log, in order, before those queued during the
        // grace period.
        let (unanswered, mut closed) = self.clients.requests.take_unanswered();
        if !is_planned && epoch > grace.lost {
            self.clients.close_twice_lost(&unanswered, &mut closed, cx);
        }
        self.clients.queued.splice(..0, unanswered.into_iter().filter_map(Queued::of));
        self.submit_queued(closed, cx);
        // A leader resubmits the barriers now. A learner does so at its first lease.
        if let Some(leader) = self.role.established_leader() {
            self.clients.barriers.confirm_again(leader, cx);
        }
    }
}

impl Clients {
    /// Rule O10: closes the connections whose `unanswered` writes were already resubmitted to the leader that is now
    /// lost, and adds them to `closed`.
    fn close_twice_lost(&mut self, unanswered: &[Request], closed: &mut BTreeSet<Origin>, cx: &mut Context<'_>) {
        let lost_before = std::mem::take(&mut self.resubmitted);
        for request in unanswered {
            let &Request::Write(Submit { origin, session, xid, op, .. }, _) = request else { continue };
            // These have a fixed cost.
            if matches!(op, OpCode::CreateSession | OpCode::CloseSession) {
                continue;
            }
            self.resubmitted.insert((origin, xid.0));
            if lost_before.contains(&(origin, xid.0))
                && mark("no write is sent to a third leader")
                && closed.insert(origin)
            {
                if let Some(left_out) = cx.core.may_log(cx.now.mono) {
                    tracing::warn!(
                        code = "RK3105", %session, ?op, left_out,
                        "two leaders were lost before they answered this client's write: closing its connection"
                    );
                }
                // Later writes that are still in the mailbox must be refused too.
                self.local.release(session, origin);
                if cx.core.sessions().connection_of(session) == Some(origin) {
                    cx.core.set_owner(session, None);
                }
                cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
            }
        }
    }

    /// The first epoch in which a learner's clients may continue after this link; `None` if they must be disconnected.
    fn first_epoch_for_learner(&self, following: &Following, ensemble: &Ensemble, core: &Core) -> Option<Epoch> {
        let ability = ensemble.leader_ability(&following.learner);
        if ability < Ability::Full {
            return None;
        }
        // The first lease on a link confirms the leader's ability. If the link broke before that, `ability` comes from
        // an earlier link, and is trusted too.
        let trusts_ability = following.has_lease || mark("a leader is lost before its first lease");
        if !trusts_ability {
            return None;
        }
        // An observer that uses an observer master cannot keep its clients. Its next master may not have seen their
        // handshakes, and so could not protect their sessions from expiry if the link broke again.
        let has_observer_master = ensemble.settings.observer && ensemble.settings.observer_master_port.is_some();
        if has_observer_master {
            return None;
        }
        let can_rejoin = self.can_rejoin_same_epoch(following, core);
        Some(if can_rejoin { following.epoch() } else { following.epoch().next() })
    }

    /// Whether unanswered requests may be sent again on a new link to the same leader, without being ordered twice.
    fn can_rejoin_same_epoch(&self, following: &Following, core: &Core) -> bool {
        let trusts_ability = following.has_lease || mark("a link is reset before its first lease");
        // The leader closes the old link before it accepts the new link, but only if the server id is unique.
        let has_own_id = UNIQUE_SERVER_IDS.contains(&self.me.0);
        // A `reconfig` can wait at the leader for up to 3 s before it is logged. This member would not find it in the
        // log, and would send it a second time.
        let awaits_reconfig =
            self.requests.has_write(core, |write, state| write.op == OpCode::Reconfig && state == State::Sent);
        trusts_ability && has_own_id && !awaits_reconfig && mark("clients are held for the same epoch")
    }

    /// Creates the grace period after the epoch `lost`. `first_epoch` is the first epoch in which the clients may
    /// continue, if there is any. The grace period's timeout counts from `waits_since`.
    fn new_grace_period(
        &self,
        lost: Epoch,
        first_epoch: Option<Epoch>,
        waits_since: Instant,
        ensemble: &Ensemble,
        now: Instant,
    ) -> GracePeriod {
        // Several epochs may pass before this member rejoins. Its clients can continue only if the leaders of all those
        // epochs logged moves. Any voter may have led, so all must have that ability. Otherwise the clients can
        // continue in the very next epoch at the latest.
        let may_skip_epochs =
            ensemble.other_voters().all(|voter| ensemble.peers.ability(voter, Ability::Unknown) == Ability::Full)
                && mark("clients are held for any later epoch");
        let last_epoch = if may_skip_epochs { ANY_LATER_EPOCH } else { lost.next() };
        let keeps_serving = self.service == Service::Everybody && !self.is_shutting_down();
        let epochs = if keeps_serving { first_epoch.map(|first| first..=last_epoch) } else { None };
        // No client stays for longer than `syncLimit` without a quorum (invariant 38).
        let sync_limit_end = self.leases.quorum_confirmed_at().plus_ms(ensemble.settings.sync_ms());
        let until = waits_since.plus_ms(ensemble.tuning.hold_ms).min(sync_limit_end);
        GracePeriod { lost, began: now, until, epochs, announced: None }
    }

    /// Prepares the unanswered requests for the grace period, after the role has ended.
    pub(crate) fn keep_requests_for_next_epoch(&mut self, cx: &mut Context<'_>) {
        self.requests.on_role_ended(cx.core);
        // On a former leader, some answers were waiting for a quorum to confirm that it still leads. That will not
        // happen now, so their connections are closed below.
        let unconfirmed = cx.core.release_queue_mut().take_unconfirmed();
        self.answer_overtaken_syncs(cx.core.committed(), cx.core);
        // A barrier has no connection. `end_grace_period` resubmits it.
        for answer in unconfirmed.into_iter().filter(|answer| !is_barrier(answer.to)) {
            cx.core.answer_now(answer.to, AnswerKind::Hangup, cx.out);
        }
    }

    pub(crate) fn give_up_grace_period(&mut self, why: &str, epoch_change: &mut EpochChange, cx: &mut Context<'_>) {
        if self.grace_period.is_some() {
            if self.service() == Service::Everybody {
                tracing::warn!(code = "RK3105", why, "stopped waiting for a leader: disconnecting the waiting clients");
            }
            self.disconnect_all(epoch_change, cx);
        }
    }

    /// Disconnects the held clients unless they may continue in `epoch`. Call before the shards receive the last
    /// commits of the previous epoch.
    pub(crate) fn carry_grace_period_into(
        &mut self,
        epoch: Epoch,
        epoch_change: &mut EpochChange,
        cx: &mut Context<'_>,
    ) {
        if !self.grace_period.as_ref().is_some_and(|grace| grace.leads_to(epoch)) {
            return self.give_up_grace_period(
                "the journal does not show whether the clients have reconnected to other members",
                epoch_change,
                cx,
            );
        }
        // The new epoch commits all writes in the log.
        self.answer_overtaken_syncs(WHOLE_LOG, cx.core);
    }

    fn answer_overtaken_syncs(&mut self, committed: Zxid, core: &mut Core) {
        core.release_queue_mut().push_overtaken(self.requests.take_overtaken_syncs(committed));
    }
}

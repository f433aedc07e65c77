//! Dispatches the shards' messages, session expiry and shutdown to the code for the member's current role.

use ringkeeper_state::mail::{AnswerKind, Connect, Service, ToReplica};
use ringkeeper_wire::base::{AuthIds, SessionId};
use ringkeeper_zab::sessions::Ability;

use super::queue::Queued;
use super::requests::{Request, State};
use super::sessions::disconnect;
use super::shutdown::Shutdown;
use crate::replica::Ending;
use crate::replica::core::{EndAt, OrderedBy};
use crate::replica::end_session::operators_request;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::leader::sessions::end_as_leader;
use crate::replica::member::role::Role;

impl Member {
    fn ordered_by(&self) -> OrderedBy {
        if self.role.leads() { OrderedBy::ThisServer } else { OrderedBy::Leader }
    }

    /// Handles a message from a shard. While there is no leader, requests and handshakes are queued. Notices of closed
    /// connections are queued with them, to keep their order.
    pub(in super::super) fn route_mail(&mut self, mail: ToReplica, cx: &mut Context<'_>) {
        match mail {
            ToReplica::Submit(_) | ToReplica::Barrier { .. } | ToReplica::Connect(_) | ToReplica::Gone { .. }
                if self.must_queue_requests(cx.now.mono) =>
            {
                self.enqueue(Queued::Mail(mail), cx)
            }
            ToReplica::Submit(submit) => self.on_submit(submit, cx),
            // The shard closes the connections that wait.
            ToReplica::Barrier { .. } if cx.core.has_disk_failed() || self.clients.service() == Service::Nobody => {}
            ToReplica::Barrier { shard, xid } => {
                self.clients.barriers.on_barrier_request(shard, xid, &mut self.role, &mut self.clients.requests, cx)
            }
            ToReplica::Connect(connect) => self.on_connect(connect, cx),
            ToReplica::Gone { origin, session } => {
                self.clients.requests.push(Request::Closed(origin), State::Done);
                self.clients.on_gone(session, origin, &self.role, cx.core);
            }
            // A shard reports which sessions' clients were active.
            ToReplica::Heard { shard, sessions, through } => {
                self.clients.on_shard_touches(shard, sessions, through, &mut self.role, cx);
                if let Some(mut handler) = self.follow_handler() {
                    handler.request_lease_when_due(cx);
                }
            }
            ToReplica::KeeperWord { origin, word } => self.on_keeper_word(origin, word, cx),
            ToReplica::TurnedAway(count) => self.diagnostics.on_clients_refused(count),
            ToReplica::Slow(requests) => cx.core.telemetry_mut().on_slow(requests, self.ordered_by(), cx.now.mono),
            ToReplica::Timed(samples) => cx.core.telemetry_mut().on_timed(&samples, self.ordered_by()),
            // A monitoring command. Each shard sends its part as `Surveyed`, and the last part completes the answer.
            ToReplica::Survey { origin, kind } => {
                let gathered = cx.core.telemetry_mut().on_survey(origin, kind, cx.out);
                self.answer_survey(gathered, cx);
            }
            ToReplica::Surveyed { ticket, shard, report } => {
                let gathered = cx.core.telemetry_mut().on_surveyed(ticket, shard, *report);
                self.answer_survey(gathered, cx);
            }
        }
    }

    /// Handles a handshake. If the client names an existing session, the shard has already checked the password.
    fn on_connect(&mut self, connect: Connect, cx: &mut Context<'_>) {
        let Connect { origin, session, timeout_ms, .. } = connect;
        // If this session has a `reconfig` that waits for new voters, that request must be ordered first.
        self.order_parked_reconfig_of(session, cx);
        if cx.core.has_disk_failed() {
            return;
        }
        if self.clients.service() == Service::Nobody || self.clients.is_shutting_down() {
            return disconnect(origin, &self.role, cx);
        }
        cx.core.telemetry_mut().on_request();
        if connect.last_zxid_seen > cx.core.committed() {
            // Rule C3: refuse a client that has seen more than this member has committed. Proposals do not count,
            // because they may still be lost.
            return cx.core.answer_now(origin, AnswerKind::Behind, cx.out);
        }
        if self.clients.service() == Service::ReadOnly {
            return self.clients.connect_read_only(&connect, &self.role, &self.ensemble.settings, cx);
        }
        // A shorter session timeout may need more frequent lease requests.
        self.clients.leases.note_timeout(timeout_ms);
        if let Some(mut handler) = self.follow_handler() {
            handler.request_lease_when_due(cx);
        }
        let is_local = self.clients.connect_locally(&connect, &self.role, &self.ensemble.settings, cx);
        if is_local {
            return;
        }
        if let Some(mut handler) = self.lead_handler() {
            handler.on_connect(&connect, cx);
        } else if let Some(mut handler) = self.follow_handler() {
            handler.on_connect(&connect, cx);
        } else {
            disconnect(origin, &self.role, cx);
        }
    }

    /// Expires local sessions, and on the leader also global sessions. An observer master keeps the sessions of
    /// disconnected observers alive while those may still be serving.
    pub(in super::super) fn expire_sessions(&mut self, cx: &mut Context<'_>) {
        if let Some(following) = self.role.following() {
            self.clients.expiry.touch_sessions_of_lost_observers(following, cx);
        }
        // Expire nothing while requests are queued for a leader. The queue may hold a reconnection of an overdue
        // session.
        if cx.core.has_disk_failed() || self.must_queue_requests(cx.now.mono) {
            return;
        }
        self.clients.expire_local_sessions(&self.role, cx);
        if let Some(leader) = self.role.established_leader() {
            self.clients.expiry.expire(&mut self.clients.leases.touches, leader, &self.ensemble.settings, cx);
            // Rule L7: leases list the evicted sessions too.
            cx.core.repeat_evictions(cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
            cx.core.await_holders(cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
        }
    }

    /// Ends a session for the operator. A learner forwards a closeSession, as an Apache learner does for an expiry, and
    /// does not track that request.
    pub(in super::super) fn end_session(
        &mut self,
        session: SessionId,
        by: &AuthIds,
        end_at: EndAt,
        cx: &mut Context<'_>,
    ) -> Ending {
        self.order_parked_reconfig_of(session, cx);
        if !self.role.is_in_epoch() || self.epoch_change.is_planned() || self.clients.local().is_upgrading(session) {
            return Ending::NotNow;
        }
        let was_local = self.clients.end_local(session, &self.role, cx);
        if was_local {
            return Ending::Local;
        }
        let ending = cx.core.ending_of(session);
        match (&ending, &mut self.role) {
            (Ending::Begun { .. }, Role::Leading(leader)) => {
                end_as_leader(session, by, end_at, leader, cx);
            }
            (Ending::Begun { ephemerals }, Role::Following(following)) => {
                // Rule X5. The leader's first lease shows what it supports.
                let learner = &mut following.learner;
                if *ephemerals > 0 && end_at == EndAt::Expiry && !learner.terms().is_some_and(|terms| terms.evicts) {
                    let is_known = learner.leader_ability() != Ability::Unknown;
                    return if is_known { Ending::LeaderCannotWait } else { Ending::NotNow };
                }
                cx.steps.learner(|out| learner.forward(&operators_request(session, end_at), by, out));
            }
            _ => {}
        }
        ending
    }

    /// Takes the next step of an orderly stop (`shutdown.rs`). Returns whether the server may stop now.
    pub(in super::super) fn continue_shutdown(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.clients.is_shutting_down()
            && self.role.orders_writes()
            && let Err(why) = self.epoch_change.ask_successor(None, self.role.established_leader(), cx)
        {
            tracing::info!(why = why.to_string(), "leadership is not handed over");
        }
        let is_transferring = self.epoch_change.is_under_way(cx.now.mono);
        let shutdown = self.clients.shutdown.get_or_insert(Shutdown::Transferring { since: cx.now.mono });
        shutdown.advance(is_transferring, &self.role, &self.ensemble.settings, cx)
    }
}

//! Queues client requests while no leader can order them, and later submits them in their original order.

use std::collections::BTreeSet;

use ringkeeper_state::mail::{Connect, ToReplica};
use ringkeeper_wire::base::{Instant, LinkId, Origin, SessionId, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::MasterEffect;

use super::requests::{Handshake, Request, Requester, State, UPGRADE_ORIGIN, is_barrier};
use crate::replica::end_session::asked_by_operator;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::learner::forwarding::create_session_timeout_ms;
use crate::replica::member::role::Role;

/// A queued request. The queue needs no limit, because shards and learners limit their unanswered requests.
pub(crate) enum Queued {
    /// From a shard.
    Mail(ToReplica),
    /// From a learner of this leader.
    Forwarded(LinkId, MasterEffect),
    /// A local session that is to become global, with its timeout.
    Upgrade(SessionId, i32),
}

impl Queued {
    /// Converts an unanswered request, so that it can be submitted again. Returns `None` for the requests of observers,
    /// and for barriers. Both are repeated by other code.
    pub(crate) fn of(request: Request) -> Option<Queued> {
        let connect = |origin, session, timeout_ms| {
            Some(Queued::Mail(ToReplica::Connect(Connect { origin, session, timeout_ms, last_zxid_seen: Zxid::ZERO })))
        };
        match request {
            Request::Write(write, _) if write.origin == UPGRADE_ORIGIN => {
                Some(Queued::Upgrade(write.session, create_session_timeout_ms(&write)))
            }
            // A handshake without a session asks for a new one.
            Request::Write(write, _) if write.op == OpCode::CreateSession => {
                connect(write.origin, SessionId::NONE, create_session_timeout_ms(&write))
            }
            Request::Write(submit, _) | Request::Sync(submit) if !is_barrier(submit.origin) => {
                Some(Queued::Mail(ToReplica::Submit(submit)))
            }
            Request::Handshake(Handshake { session, requester: Requester::Client(origin), timeout_ms, .. }) => {
                connect(origin, session, timeout_ms)
            }
            _ => None,
        }
    }

    /// The session that this request touches, and the timeout if it is a handshake. Returns `None` for any other
    /// request of this member's own clients, because the shards report those touches.
    fn touch(&self) -> Option<(SessionId, Option<i32>)> {
        match self {
            Queued::Forwarded(_, MasterEffect::Request { request, ids, .. }) => {
                asked_by_operator(request, ids).is_none().then_some((request.session, None))
            }
            Queued::Forwarded(_, MasterEffect::Revalidate { session, timeout_ms, .. })
            | Queued::Mail(ToReplica::Connect(Connect { session, timeout_ms, .. })) => {
                Some((*session, Some(*timeout_ms)))
            }
            _ => None,
        }
    }
}

impl Member {
    /// Whether a new request has to wait.
    #[inline]
    pub(in super::super) fn must_queue_requests(&self, now: Instant) -> bool {
        !self.clients.queued.is_empty() || self.lacks_leader(now)
    }

    /// Whether requests must wait for a leader: in a grace period, before a planned epoch, or while the leader is in
    /// doubt.
    #[inline]
    pub(in super::super) fn lacks_leader(&self, now: Instant) -> bool {
        if self.clients.grace_period.is_some() || self.epoch_change.is_planned() {
            return true;
        }
        match &self.role {
            // A suspicion lasts from when the leader falls silent until it answers or is given up.
            Role::Following(following) => following.suspicion.since().is_some() && following.is_up_to_date(),
            // A leader whose process was paused since its last quorum confirmation (`led`) may have been replaced.
            Role::Leading(leader) => {
                let has_paused = self.false_alarms.has_paused_since(leader.led(), now)
                    && leader.is_established()
                    && mark("a leader orders nothing after a pause");
                has_paused || self.shared_secret.as_ref().is_some_and(|shared| shared.makes_clients_wait(now))
            }
            Role::AwaitingDisk | Role::Looking => false,
        }
    }

    /// Queues a request. A leader restarts the session's timeout right away (rule E7). The request proves that its
    /// client is alive, even if it is dropped before it leaves the queue.
    #[cold]
    pub(in super::super) fn enqueue(&mut self, request: Queued, cx: &mut Context<'_>) {
        if self.role.leads()
            && let Some((session, handshake_timeout_ms)) = request.touch()
            && cx.core.has_session(session)
            && !cx.core.sessions().is_evicted(session)
            && mark("a queued request is a touch")
        {
            cx.core.vouch_session(session, handshake_timeout_ms);
            // `leases.touches` is a second record of activity, which is kept for the next leader. Add only handshakes
            // (`handshake_timeout_ms` is set) to it here. Shards and learners report the other requests themselves, and
            // a resubmitted request may be much older than now.
            if let Some(timeout_ms) = handshake_timeout_ms
                && mark("a queued handshake is recorded")
            {
                self.clients.leases.touches.touch(session, timeout_ms, cx.now.mono);
            }
        }
        self.clients.queued.push(request);
    }

    /// Submits all queued requests in their order. `closed`: connections that have closed before the wait.
    #[cold]
    pub(in super::super) fn submit_queued(&mut self, mut closed: BTreeSet<Origin>, cx: &mut Context<'_>) {
        let queued = std::mem::take(&mut self.clients.queued);
        for request in &queued {
            if let Queued::Mail(ToReplica::Gone { origin, .. }) = request {
                closed.insert(*origin);
            }
        }
        for request in queued {
            match request {
                Queued::Mail(mail) if is_from_closed_connection(&mail, &closed) => {}
                Queued::Mail(mail) => self.route_mail(mail, cx),
                Queued::Upgrade(session, timeout_ms) if self.clients.local().is_upgrading(session) => {
                    self.clients.submit_upgrade(session, timeout_ms, &mut self.role, cx);
                }
                Queued::Upgrade(..) => {} // Nobody waits for that session.
                Queued::Forwarded(link, effect) => {
                    // A learner that has lost its link asks again on the next one.
                    if matches!(&self.role, Role::Leading(leader) if leader.learners().has(link)) {
                        self.on_master_effect(effect, cx);
                    }
                }
            }
        }
    }

    /// Resumes the handshakes that have waited until the upgrade of this local session was logged.
    #[cold]
    pub(in super::super) fn resume_handshakes(&mut self, session: SessionId, cx: &mut Context<'_>) {
        while let Some(handshake) = self.clients.requests.take_handshake(session, State::Held) {
            if let Some(Queued::Mail(mail)) = Queued::of(Request::Handshake(handshake)) {
                self.route_mail(mail, cx);
            }
        }
    }
}

/// Rule O7: the requests of a closed connection are dropped, except closeSession. The client may have reconnected, or
/// another client may have taken over its work and written since.
fn is_from_closed_connection(mail: &ToReplica, closed: &BTreeSet<Origin>) -> bool {
    match mail {
        ToReplica::Connect(connect) => closed.contains(&connect.origin) && mark("an abandoned handshake is dropped"),
        ToReplica::Submit(submit) => {
            closed.contains(&submit.origin)
                && submit.op != OpCode::CloseSession
                && mark("an abandoned write is dropped")
        }
        _ => false,
    }
}

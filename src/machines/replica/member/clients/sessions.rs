//! Which clients a member serves, and its local sessions (`localSessionsEnabled`, `localSessionsUpgradingEnabled`;
//! parity section 5.5).
//!
//! A local session is opened, renewed, closed and expired here, without a transaction, until it asks for an ephemeral.
//! An ephemeral belongs to a session that every member knows, so the session is upgraded first: its createSession goes
//! into the log right before the request that needs it. On the leader that is one step. A learner forwards both, in
//! that order, and until the createSession is back the session is neither local nor global: what its client sends is
//! forwarded too, and a client that reconnects meanwhile waits.
//!
//! Local sessions end when the server disconnects its clients, as in Apache: another member would not know them, and
//! this one may be read-only next.
//!
//! Source: ZK: QuorumZooKeeperServer.checkUpgradeSession, LearnerSessionTracker, LeaderSessionTracker.

use std::collections::BTreeSet;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Body, Connect, Entry, Service, Submit, ToShard};
use ringkeeper_state::session::{LocalSessions, Owner};
use ringkeeper_wire::base::{ErrorCode, Instant, Origin, SessionId, ShardId, Xid};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{self, CreateRequest, MultiOp};
use ringkeeper_wire::codec::{Reader, Writer};
use ringkeeper_wire::marks::mark;

use super::grants::Grants;
use super::requests::{Request, Requester, Requests, State};
use super::shutdown::Shutdown;
use crate::replica::EnsembleSettings;
use crate::replica::core::truncation::TruncatedSession;
use crate::replica::core::{Admitted, Core};
use crate::replica::member::events::Context;
use crate::replica::member::learner::forwarding::creation;
use crate::replica::member::role::Role;

pub struct Clients {
    pub grants: Grants,
    /// The open connections with a longer timeout than their sessions were opened with.
    pub raised_timeouts: BTreeSet<Origin>,
    service: Service,
    /// Sessions that only this member knows.
    local: LocalSessions,
    /// The server is about to stop.
    shutdown: Option<Shutdown>,
}

impl Clients {
    pub fn new(tick_ms: u64) -> Clients {
        Clients {
            grants: Grants::default(),
            raised_timeouts: BTreeSet::new(),
            service: Service::Nobody,
            local: LocalSessions::new(tick_ms),
            shutdown: None,
        }
    }

    pub fn service(&self) -> Service {
        self.service
    }

    pub fn local(&self) -> &LocalSessions {
        &self.local
    }

    /// The connection on this server that owns the session, global or local.
    #[inline]
    pub fn connection_of(&self, session: SessionId, core: &Core) -> Option<Origin> {
        core.sessions.client_of(session).or_else(|| self.local.owner(session))
    }

    /// Tells the shards, which close their connections. Local sessions end.
    pub(super) fn change_service(&mut self, service: Service, cx: &mut Context<'_>) {
        self.service = service;
        self.local.clear();
        self.raised_timeouts.clear();
        if service == Service::Everybody {
            cx.core.release(cx.out);
        }
        for shard in 0..cx.core.settings.shard_count {
            cx.out.mail.push((ShardId(shard), ToShard::Serve(service)));
        }
    }

    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some()
    }

    /// The state of the graceful shutdown, which the first call starts.
    pub(super) fn shutdown(&mut self, now: Instant) -> &mut Shutdown {
        self.shutdown.get_or_insert(Shutdown::Transferring { since: now })
    }

    /// Tells the shard if a client asks for a longer timeout than its session was opened with.
    pub fn tell_opening_timeout(&mut self, connect: &Connect, cx: &mut Context<'_>) {
        let Connect { origin, session, .. } = *connect;
        let opened_ms = cx.core.sessions.table.timeout_ms(session).or_else(|| self.local.opened_ms(session));
        if let Some(timeout_ms) = opened_ms.filter(|opened_ms| *opened_ms < connect.timeout_ms) {
            self.raised_timeouts.insert(origin);
            cx.out.mail.push((origin.shard, ToShard::Opened { conn: origin.conn, timeout_ms }));
        }
    }

    /// Answers a handshake for a local session. `false`: the session is a global one, or is to become one.
    pub fn connect_locally(
        &mut self,
        connect: &Connect,
        role: &Role,
        requests: &mut Requests,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> bool {
        let core = &mut cx.core;
        let Connect { origin, session, timeout_ms, .. } = *connect;
        if session == SessionId::NONE && settings.local_sessions {
            let session = core.sessions.new_id();
            self.local.open(session, timeout_ms, origin, core.sessions.clock.now());
            core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
            return true;
        }
        if self.local.is_local(session) {
            if let Some(before) = self.local.renew(session, timeout_ms, origin, core.sessions.clock.now()) {
                disconnect(before, role, cx);
            }
            self.grants.grant_local(connect, requests, cx);
            return true;
        }
        if self.local.is_upgrading(session) {
            // The leader may not have ordered its createSession yet, and would say that there is no such session.
            requests.push(Requester::Client(origin).handshake(session, timeout_ms), State::Held);
            return true;
        }
        false
    }

    /// A handshake of a client that accepts a read-only server.
    pub fn connect_read_only(
        &mut self,
        connect: &Connect,
        role: &Role,
        requests: &mut Requests,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let Connect { origin, session, .. } = *connect;
        if !settings.local_sessions {
            // Any other session takes a transaction. (Apache answers a new one with a bare reply header: UB-15.)
            return disconnect(origin, role, cx);
        }
        if session != SessionId::NONE && cx.core.sessions.table.contains(session) {
            if let Some(left_out) = cx.core.telemetry.session_log.allow(cx.now.mono) {
                tracing::info!(%session, left_out, "a read-only server cannot renew a global session");
            }
            return disconnect(origin, role, cx);
        }
        if !self.connect_locally(connect, role, requests, settings, cx) {
            // Another member's session may just not have reached this one.
            let is_own = cx.core.sessions.ids.has_given(session);
            cx.core.answer_now(origin, if is_own { AnswerKind::Refused } else { AnswerKind::Hangup }, cx.out);
        }
    }

    /// A connection is gone. Its session waits without an owner for the next one, or for its expiry.
    pub fn on_gone(&mut self, session: SessionId, origin: Origin, role: &Role, core: &mut Core) {
        self.local.release(session, origin);
        if self.raised_timeouts.contains(&origin) && mark("a closed connection claims no timeout") {
            self.raised_timeouts.remove(&origin);
        }
        // A leader or observer master keeps the owner until the session is renewed, so that it can refuse a late
        // request from the client's previous member.
        if !role.orders() && !role.is_observer_master() {
            core.sessions.on_gone(session, origin);
        }
    }

    /// Touches the local ones among these sessions, and leaves the others in the list.
    pub fn take_local_touches(&mut self, sessions: &mut Vec<(SessionId, Instant)>, core: &Core) {
        sessions.retain(|(session, seen)| !self.local.hear(*session, core.sessions.clock.at(*seen)));
    }

    /// Makes a local session a global one if this request creates an ephemeral znode. Returns the client's error where
    /// that is not allowed; the request is ordered all the same, so that its answer keeps its place.
    pub fn upgrade_for(
        &mut self,
        submit: &Submit,
        role: &mut Role,
        requests: &mut Requests,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> Option<ErrorCode> {
        if !self.local.is_local(submit.session) || !asks_for_ephemeral(submit) {
            return None;
        }
        if !settings.local_sessions_upgrading {
            return Some(ErrorCode::EphemeralOnLocalSession);
        }
        self.upgrade(submit.session, role, requests, cx);
        None
    }

    fn upgrade(&mut self, session: SessionId, role: &mut Role, requests: &mut Requests, cx: &mut Context<'_>) {
        let (core, now) = (&mut cx.core, cx.now);
        let timeout_ms = self.local.upgrade(session).expect("a local session");
        if let Some(left_out) = core.telemetry.session_log.allow(now.mono) {
            tracing::info!(%session, left_out, "a local session becomes global");
        }
        self.submit_upgrade(session, timeout_ms, role, requests, cx);
    }

    /// Returns a session to the upgrading state after its createSession was truncated.
    pub fn repeat_upgrade(&mut self, truncated: &TruncatedSession, core: &Core) {
        let TruncatedSession { session, origin, opened_ms, live_ms } = *truncated;
        self.local.open(session, opened_ms, origin, core.sessions.clock.now());
        self.local.renew(session, live_ms, origin, core.sessions.clock.now());
        self.local.upgrade(session);
    }

    /// Proposes or forwards the createSession of an upgrading session.
    pub fn submit_upgrade(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        role: &mut Role,
        requests: &mut Requests,
        cx: &mut Context<'_>,
    ) {
        let upgrade = creation(session, timeout_ms, Origin::ELSEWHERE);
        if !role.orders() {
            return requests.send(upgrade, role.learner(), cx);
        }
        let core = &mut *cx.core;
        core.note_session_before(core.zxids.proposed.next(), session);
        core.sessions.table.open(session, timeout_ms, core.sessions.clock.now());
        self.finish_upgrade(session, core);
        let (zxid, changes) = core.propose(session, Xid(0), &Admitted::create_session(timeout_ms), cx.now);
        core.waiting.push(Entry { zxid, changes, answer: None });
        requests.push(upgrade, State::Proposed(zxid));
    }

    /// The session is a global one now: it is in the log. Returns whether it was a local session of this server.
    pub fn finish_upgrade(&mut self, session: SessionId, core: &mut Core) -> bool {
        let Some(upgraded) = self.local.upgraded(session) else { return false };
        core.sessions.table.touch(session, core.sessions.clock.now(), upgraded.live_timeout_ms);
        core.sessions.table.set_owner(session, upgraded.owner.map(Owner::Conn));
        true
    }

    /// Closes a local session at its client's request. No transaction is logged, but the reply keeps its order.
    pub fn close_local(&mut self, submit: &Submit, role: &mut Role, requests: &mut Requests, cx: &mut Context<'_>) {
        let Submit { origin, session, xid, .. } = *submit;
        self.local.close(session);
        let kind = AnswerKind::Reply { xid, error: None, body: Body::None };
        if self.service() == Service::ReadOnly {
            // No earlier answer is on its way, and nothing will be committed.
            return cx.core.answer_now(origin, kind, cx.out);
        }
        if !requests.is_waiting(session) {
            return cx.core.answer(origin, kind);
        }
        // The leader answers a sync after all earlier requests.
        let mut body = Vec::new();
        Writer(&mut body).string("/");
        requests.send(
            Request::Sync(Submit { body: body.into(), ids: Default::default(), ..submit.clone() }),
            role.learner(),
            cx,
        );
    }

    /// The operator ends a session. Returns whether it is a local one of this member.
    pub fn end_local(&mut self, session: SessionId, role: &Role, cx: &mut Context<'_>) -> bool {
        if !self.local.is_local(session) {
            return false;
        }
        if let Some(origin) = self.local.owner(session) {
            disconnect(origin, role, cx);
        }
        self.local.close(session);
        true
    }

    /// Ends the local sessions whose silence every shard has confirmed.
    pub fn expire_local_sessions(&mut self, role: &Role, cx: &mut Context<'_>) {
        for (session, owner) in self.local.expired(cx.core.sessions.clock.confirmed()) {
            let telemetry = &mut cx.core.telemetry;
            telemetry.metrics.count(Counter::StaleSessionsExpired);
            if let Some(left_out) = telemetry.session_log.allow(cx.now.mono) {
                tracing::info!(
                    %session,
                    left_out,
                    "local session expired: its client was silent for the session timeout"
                );
            }
            if let Some(origin) = owner {
                disconnect(origin, role, cx);
            }
        }
    }

    /// Whether a session has this id, or has had it a moment ago. A learner's own local session does not count.
    pub fn is_id_taken(&self, session: SessionId, core: &Core) -> bool {
        let has_ended = core.sessions.ended.as_ref().is_some_and(|ended| ended.contains(session));
        has_ended || core.sessions.table.contains(session) || self.local.is_local(session)
    }

    /// Whether the session may own ephemeral znodes; if not, the error for its client.
    pub fn may_own_ephemerals(
        &self,
        session: SessionId,
        settings: &EnsembleSettings,
        core: &Core,
    ) -> Result<(), ErrorCode> {
        if !settings.local_sessions || core.sessions.table.contains(session) {
            Ok(())
        } else if self.local.is_local(session) {
            Err(ErrorCode::EphemeralOnLocalSession)
        } else {
            // Local at a learner, which has not upgraded it (ZK: LeaderSessionTracker.checkGlobalSession).
            Err(ErrorCode::SessionExpired)
        }
    }

    /// Whether an unknown session may be local to a learner, and so may write. False if this server issued the id, or
    /// the session has ended. (ZK: LeaderSessionTracker.checkSession recognizes its own ids by the top byte, which a
    /// learner may share.)
    pub fn may_be_local_elsewhere(&self, session: SessionId, core: &Core) -> bool {
        let may_live = core.sessions.ended.as_ref().is_some_and(|ended| !ended.contains(session));
        let is_own = core.sessions.ids.has_given(session) || self.local.is_local(session);
        may_live && !is_own && !core.sessions.table.contains(session)
    }
}

/// Closes a client's connection without an answer: on the leader behind its earlier answers, elsewhere at once.
pub fn disconnect(origin: Origin, role: &Role, cx: &mut Context<'_>) {
    if role.orders() {
        cx.core.answer(origin, AnswerKind::Hangup);
    } else {
        cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
    }
}

/// create, create2, or a multi with one of them, that makes an ephemeral. Apache looks at no other operation
/// (parity SE-43, SE-45).
fn asks_for_ephemeral(submit: &Submit) -> bool {
    match request::Request::decode(submit.op, Reader::new(&submit.body)) {
        Ok(request::Request::Create(create)) => makes_ephemeral(&create),
        Ok(request::Request::Multi(ops)) => {
            ops.iter().any(|op| matches!(op, MultiOp::Create(create) if makes_ephemeral(create)))
        }
        Err(_) if submit.op == OpCode::Multi => {
            Write::decode_multi(Reader::new(&submit.body)).unwrap_or_default().iter().any(|op| {
                matches!(op, Write::CreateIfNotExists(it) | Write::Plain(MultiOp::Create(it)) if makes_ephemeral(it))
            })
        }
        _ => false,
    }
}

fn makes_ephemeral(create: &CreateRequest<'_>) -> bool {
    matches!(create.op, OpCode::Create | OpCode::Create2) && create.is_ephemeral()
}

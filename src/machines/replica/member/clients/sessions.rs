//! Opens, upgrades and ends a member's local sessions (`localSessionsEnabled`, `localSessionsUpgradingEnabled`; parity
//! section 5.5).
//!
//! A local session is opened, renewed, closed and expired without a transaction. Before it creates an ephemeral znode,
//! it is *upgraded* to a global session: its createSession is logged right before that request. The leader does this in
//! one step. A learner forwards both requests in order. Until the createSession returns, the session is *upgrading*:
//! its requests are forwarded, and its reconnections wait.
//!
//! As in Apache, local sessions end when the server disconnects its clients. No other member knows them, and this
//! member may enter read-only mode next.
//!
//! Source: ZK: QuorumZooKeeperServer.checkUpgradeSession, LearnerSessionTracker, LeaderSessionTracker.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Body, Connect, Entry, Service, Submit};
use ringkeeper_state::session::{LocalSessions, Owner};
use ringkeeper_wire::base::{ErrorCode, Instant, Origin, SessionId, Xid};
use ringkeeper_wire::codec::Writer;

use super::Clients;
use super::requests::{Request, Requester, State, UPGRADE_ORIGIN};
use crate::replica::EnsembleSettings;
use crate::replica::core::truncation::TruncatedSession;
use crate::replica::core::{Admitted, Core, asks_for_ephemeral};
use crate::replica::member::events::Context;
use crate::replica::member::learner::forwarding::create_session_request;
use crate::replica::member::role::Role;

impl Clients {
    pub(crate) fn local(&self) -> &LocalSessions {
        &self.local
    }

    /// The connection on this server that owns the session, global or local.
    #[inline]
    pub(crate) fn connection_of(&self, session: SessionId, core: &Core) -> Option<Origin> {
        core.sessions().connection_of(session).or_else(|| self.local.owner(session))
    }

    /// Answers a handshake for a local session, or delays it if the session is upgrading. Returns false, and does
    /// nothing, if the handshake is for a global or unknown session.
    pub(crate) fn connect_locally(
        &mut self,
        connect: &Connect,
        role: &Role,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> bool {
        let core = &mut cx.core;
        let Connect { origin, session, timeout_ms, .. } = *connect;
        let wants_new_session = session == SessionId::NONE;
        if wants_new_session && settings.local_sessions {
            let session = core.new_session_id();
            self.local.open(session, timeout_ms, origin, core.expiry_clock().now());
            core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
            return true;
        }
        if self.local.is_local(session) {
            if let Some(old_connection) = self.local.renew(session, timeout_ms, origin, core.expiry_clock().now()) {
                disconnect(old_connection, role, cx);
            }
            self.grants.grant_local(connect, &self.requests, cx);
            return true;
        }
        if self.local.is_upgrading(session) {
            // The leader may not have ordered its createSession yet, and would say that there is no such session.
            self.requests.push(Requester::Client(origin).handshake(session, timeout_ms), State::Held);
            return true;
        }
        false
    }

    /// Handles a closed connection. Its session stays alive until it expires, so that the client can reconnect.
    pub(crate) fn on_gone(&mut self, session: SessionId, origin: Origin, role: &Role, core: &mut Core) {
        self.local.release(session, origin);
        // A leader or observer master keeps the owner until the session is renewed, so that it can refuse a late
        // request from the client's previous member.
        if !role.orders_writes() && !role.is_observer_master() {
            core.on_gone(session, origin);
        }
    }

    /// Restarts the timeouts of the local sessions in `sessions`, and removes them from the list.
    pub(crate) fn take_local_touches(&mut self, sessions: &mut Vec<(SessionId, Instant)>, core: &Core) {
        sessions.retain(|(session, seen)| !self.local.hear(*session, core.expiry_clock().at(*seen)));
    }

    /// Upgrades a local session if this request creates an ephemeral znode. If upgrading is disabled, returns the error
    /// for the client. The caller still passes the request to the leader, which refuses it. That keeps the error in
    /// order with the session's other answers.
    pub(crate) fn upgrade_for(
        &mut self,
        submit: &Submit,
        role: &mut Role,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> Option<ErrorCode> {
        if !self.local.is_local(submit.session) || !asks_for_ephemeral(submit) {
            return None;
        }
        if !settings.local_sessions_upgrading {
            return Some(ErrorCode::EphemeralOnLocalSession);
        }
        self.upgrade(submit.session, role, cx);
        None
    }

    fn upgrade(&mut self, session: SessionId, role: &mut Role, cx: &mut Context<'_>) {
        let timeout_ms = self.local.upgrade(session).expect("a local session");
        if let Some(left_out) = cx.core.may_log(cx.now.mono) {
            tracing::info!(%session, left_out, "a local session becomes global");
        }
        self.submit_upgrade(session, timeout_ms, role, cx);
    }

    /// Returns a session to the upgrading state after its createSession was truncated.
    pub(crate) fn repeat_upgrade(&mut self, truncated: &TruncatedSession, core: &Core) {
        let TruncatedSession { session, origin, opened_ms, live_ms } = *truncated;
        self.local.open(session, opened_ms, origin, core.expiry_clock().now());
        self.local.renew(session, live_ms, origin, core.expiry_clock().now());
        self.local.upgrade(session);
    }

    /// Proposes or forwards the createSession of an upgrading session.
    pub(crate) fn submit_upgrade(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        role: &mut Role,
        cx: &mut Context<'_>,
    ) {
        let upgrade = create_session_request(session, timeout_ms, UPGRADE_ORIGIN);
        if let Role::Following(following) = role {
            return self.requests.send(upgrade, &mut following.learner, cx);
        }
        if !role.orders_writes() {
            return self.requests.push(upgrade, State::Sent); // It is submitted in the next epoch.
        }
        let core = &mut *cx.core;
        core.add_session(session, timeout_ms);
        self.finish_upgrade(session, core);
        let (zxid, changes) = core.propose(session, Xid(0), &Admitted::create_session(timeout_ms), cx.now);
        core.release_queue_mut().push(Entry { zxid, changes, answer: None });
        self.requests.push(upgrade, State::Proposed(zxid));
    }

    /// Call when a session's createSession is in the log, which makes it global. Returns whether it was a local session
    /// of this server.
    pub(crate) fn finish_upgrade(&mut self, session: SessionId, core: &mut Core) -> bool {
        let Some(upgraded) = self.local.upgraded(session) else { return false };
        core.touch_session(session, upgraded.live_timeout_ms);
        core.set_owner(session, upgraded.owner.map(Owner::Conn));
        true
    }

    /// Closes a local session at its client's request. No transaction is logged, but the reply keeps its order.
    pub(crate) fn close_local(&mut self, submit: &Submit, role: &mut Role, cx: &mut Context<'_>) {
        let Submit { origin, session, xid, .. } = *submit;
        self.local.close(session);
        let kind = AnswerKind::Reply { xid, error: None, body: Body::None };
        if self.service() == Service::ReadOnly {
            // No earlier answer is on its way, and nothing will be committed.
            return cx.core.answer_now(origin, kind, cx.out);
        }
        match role {
            // Earlier requests are still at the leader. Send a sync, whose answer follows theirs and serves as the
            // reply.
            Role::Following(following) if self.requests.is_waiting(session) => {
                let mut body = Vec::new();
                Writer(&mut body).string("/");
                let sync = Submit { body: body.into(), ids: Default::default(), ..submit.clone() };
                self.requests.send(Request::Sync(sync), &mut following.learner, cx);
            }
            _ => cx.core.answer_after_commit(origin, kind),
        }
    }

    /// The operator ends a session. Returns whether it is a local one of this member.
    pub(crate) fn end_local(&mut self, session: SessionId, role: &Role, cx: &mut Context<'_>) -> bool {
        if !self.local.is_local(session) {
            return false;
        }
        if let Some(origin) = self.local.owner(session) {
            disconnect(origin, role, cx);
        }
        self.local.close(session);
        true
    }

    /// Expires overdue local sessions. Time counts only up to `clock.confirmed()`, the point up to which all client
    /// activity has been reported. So a stalled thread of this server cannot make a live session expire.
    pub(crate) fn expire_local_sessions(&mut self, role: &Role, cx: &mut Context<'_>) {
        for (session, owner) in self.local.expired(cx.core.expiry_clock().confirmed()) {
            cx.core.count(Counter::StaleSessionsExpired);
            if let Some(left_out) = cx.core.may_log(cx.now.mono) {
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

    /// On the leader: whether the id belongs to a global session, a recently ended session, or a local session of this
    /// server. The learners' local sessions are unknown here.
    pub(crate) fn is_id_taken(&self, session: SessionId, core: &Core) -> bool {
        let has_ended = core.sessions().ended.as_ref().is_some_and(|ended| ended.contains(session));
        has_ended || core.has_session(session) || self.local.is_local(session)
    }

    /// Whether the session may own ephemeral znodes; if not, the error for its client.
    pub(crate) fn may_own_ephemerals(
        &self,
        session: SessionId,
        settings: &EnsembleSettings,
        core: &Core,
    ) -> Result<(), ErrorCode> {
        if !settings.local_sessions || core.has_session(session) {
            Ok(())
        } else if self.local.is_local(session) {
            Err(ErrorCode::EphemeralOnLocalSession)
        } else {
            // A learner's local session that was not upgraded (ZK: LeaderSessionTracker.checkGlobalSession).
            Err(ErrorCode::SessionExpired)
        }
    }

    /// On the leader: a learner has forwarded a write for a session without an owner. Returns whether that may be a
    /// local session of the learner, in which case the write is allowed. A session cannot be local there if it is
    /// global, has recently ended, or got its id from this server.
    ///
    /// Apache's LeaderSessionTracker.checkSession recognizes its own ids by their top byte. That is not done here,
    /// because a learner may use the same byte.
    pub(crate) fn may_be_local_elsewhere(&self, session: SessionId, core: &Core) -> bool {
        // `ended` lists the recently ended sessions. It is `None` if local sessions are disabled.
        let has_not_ended = core.sessions().ended.as_ref().is_some_and(|ended| !ended.contains(session));
        let was_issued_here = core.sessions().ids.has_given(session) || self.local.is_local(session);
        has_not_ended && !was_issued_here && !core.has_session(session)
    }
}

/// Closes a client's connection without an answer: on the leader after its earlier answers, elsewhere at once.
pub(crate) fn disconnect(origin: Origin, role: &Role, cx: &mut Context<'_>) {
    if role.orders_writes() {
        cx.core.answer_after_commit(origin, AnswerKind::Hangup);
    } else {
        cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
    }
}

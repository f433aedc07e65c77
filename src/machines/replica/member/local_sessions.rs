//! Sessions of this member alone: opened, renewed, closed and expired here, without a transaction, until one of them
//! asks for an ephemeral (`localSessionsEnabled`, `localSessionsUpgradingEnabled`; parity section 5.5).
//!
//! An ephemeral belongs to a session that every member knows, so the session becomes one first: its createSession goes
//! into the log right before the request that needs it. On the leader that is one step. A learner forwards both, in
//! that order, and until the createSession is back the session is neither local nor known: what its client sends is
//! forwarded too, and a client that reconnects meanwhile waits.
//!
//! Local sessions end with the server's role, as in the reference: another member would not know them, and this one
//! may be read-only next.
//!
//! Source: ZK: QuorumZooKeeperServer.checkUpgradeSession, LearnerSessionTracker, LeaderSessionTracker.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Body, Connect, Entry, Service, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, Now, SessionId, SplitMix64, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::request::{CreateRequest, MultiOp, Request};
use ringkeeper_wire::codec::{Reader, Writer};

use super::forwarding::PendingSync;
use super::{Member, Turn};
use crate::replica::core::{Admitted, Core};

impl Member {
    /// Chooses where the session ids of this run come from; see `session/ids.rs`.
    pub fn begin_session_ids(&self, core: &mut Core, now: Now) {
        let seed = self.rng.clone().next_u64() ^ now.wall.0 as u64 ^ now.mono.0;
        core.session_ids.leave_gap(&mut SplitMix64(seed));
        // Voters have different ids. Observers need not, and a wider id has its lowest byte in common with others.
        if self.settings.observer || self.settings.me.0 != i64::from(core.settings.server_id) {
            core.session_ids.scatter();
        }
    }

    /// Whether a session has this id, or has had it a moment ago. A learner's own local session does not count.
    pub fn is_id_taken(&self, session: SessionId, core: &Core) -> bool {
        let has_ended = core.ended.as_ref().is_some_and(|ended| ended.contains(session));
        has_ended || core.sessions.contains(session) || self.local.is_local(session)
    }

    /// Answers a handshake for a local session. `false`: the session is a global one, or is to become one.
    pub fn connect_locally(&mut self, connect: &Connect, turn: &mut Turn<'_>) -> bool {
        let core = &mut turn.core;
        let Connect { origin, session, timeout_ms, .. } = *connect;
        if session == SessionId::NONE && self.settings.local_sessions {
            let session = core.new_session_id();
            self.local.open(session, timeout_ms, origin, core.hearing.now());
            core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, turn.out);
            return true;
        }
        if self.local.is_local(session) {
            if let Some(before) = self.local.renew(session, timeout_ms, origin, core.hearing.now()) {
                self.hang_up(before, turn);
            }
            turn.core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, turn.out);
            return true;
        }
        if self.local.is_upgrading(session) {
            // The leader may not have ordered its createSession yet, and would say that there is no such session.
            self.forwarding.hold(connect.clone());
            return true;
        }
        false
    }

    /// Makes a local session a global one if this request creates an ephemeral znode. Returns the client's error where that is
    /// not allowed; the request is ordered all the same, so that its answer keeps its place.
    pub fn upgrade_for(&mut self, submit: &Submit, turn: &mut Turn<'_>) -> Option<ErrorCode> {
        if !self.local.is_local(submit.session) || !asks_for_ephemeral(submit) {
            return None;
        }
        if !self.settings.local_sessions_upgrading {
            return Some(ErrorCode::EphemeralOnLocalSession);
        }
        self.upgrade(submit.session, turn);
        None
    }

    fn upgrade(&mut self, session: SessionId, turn: &mut Turn<'_>) {
        let (core, now) = (&mut turn.core, turn.now);
        let timeout_ms = self.local.upgrade(session).expect("a local session");
        if let Some(left_out) = core.watch.session_lines.allow(now.mono) {
            tracing::info!(%session, left_out, "a local session becomes global");
        }
        if self.orders() {
            core.sessions.open(session, timeout_ms, core.hearing.now());
            self.finish_upgrade(session, core);
            let (zxid, changes) = core.propose(session, Xid(0), &Admitted::create_session(timeout_ms), now);
            return core.waiting.push(Entry { zxid, changes, answer: None });
        }
        self.forward_create_session(session, timeout_ms, None);
    }

    /// The session is a global one now: it is in the log. Returns whether it was a local session of this server.
    pub fn finish_upgrade(&mut self, session: SessionId, core: &mut Core) -> bool {
        let Some(upgraded) = self.local.upgraded(session) else { return false };
        core.sessions.touch(session, core.hearing.now(), upgraded.live_timeout_ms);
        core.sessions.set_owner(session, upgraded.owner.map(Owner::Conn));
        true
    }

    /// Whether the session may own ephemeral znodes; if not, the error for its client.
    pub fn may_own_ephemerals(&self, session: SessionId, core: &Core) -> Result<(), ErrorCode> {
        if !self.settings.local_sessions || core.sessions.contains(session) {
            Ok(())
        } else if self.local.is_local(session) {
            Err(ErrorCode::EphemeralOnLocalSession)
        } else {
            // Local at a learner, which has not upgraded it (ZK: LeaderSessionTracker.checkGlobalSession).
            Err(ErrorCode::SessionExpired)
        }
    }

    /// Whether a learner's client may write under a session that is not known here: it may be local there. Not one of
    /// this server's own making: those it would know. Nor one that has ended. (ZK: LeaderSessionTracker.checkSession tells
    /// its own by the top byte, which a learner may share.)
    pub fn may_be_local_elsewhere(&self, session: SessionId, core: &Core) -> bool {
        let may_live = core.ended.as_ref().is_some_and(|ended| !ended.contains(session));
        let is_own = core.session_ids.has_given(session) || self.local.is_local(session);
        may_live && !is_own && !core.sessions.contains(session)
    }

    /// The client of a local session ends it: no transaction, but its answer comes in line.
    pub fn close_local(&mut self, submit: &Submit, turn: &mut Turn<'_>) {
        let Submit { origin, session, xid, .. } = *submit;
        self.local.close(session);
        let kind = AnswerKind::Reply { xid, error: None, body: Body::None };
        if self.service() == Service::ReadOnly {
            // No earlier answer is on its way, and nothing will be committed.
            return turn.core.answer_now(origin, kind, turn.out);
        }
        if !self.forwarding.is_waiting(session) {
            return turn.core.answer(origin, kind);
        }
        // The leader answers a sync behind all that was asked before it.
        let mut body = Vec::new();
        Writer(&mut body).string("/");
        let request = Forwarded { session, cxid: xid, op: OpCode::Sync.code(), body: body.into() };
        let pending = PendingSync::Client { session, origin, xid, body: Body::None };
        self.forward_sync(request, AuthIds::default(), pending);
    }

    /// Ends the local sessions whose silence every shard has confirmed.
    pub fn expire_local_sessions(&mut self, turn: &mut Turn<'_>) {
        for (session, owner) in self.local.expired(turn.core.hearing.confirmed()) {
            let watch = &mut turn.core.watch;
            watch.metrics.count(Counter::StaleSessionsExpired);
            if let Some(left_out) = watch.session_lines.allow(turn.now.mono) {
                tracing::info!(%session, left_out, "local session expired: nothing was heard of its client for its timeout");
            }
            if let Some(origin) = owner {
                self.hang_up(origin, turn);
            }
        }
    }
}

/// create, create2, or a multi with one of them, that makes an ephemeral. The reference looks at no other operation
/// (parity SE-43, SE-45).
fn asks_for_ephemeral(submit: &Submit) -> bool {
    match Request::decode(submit.op, Reader::new(&submit.body)) {
        Ok(Request::Create(create)) => makes_ephemeral(&create),
        Ok(Request::Multi(ops)) => {
            ops.iter().any(|op| matches!(op, MultiOp::Create(create) if makes_ephemeral(create)))
        }
        _ => false,
    }
}

fn makes_ephemeral(create: &CreateRequest<'_>) -> bool {
    matches!(create.op, OpCode::Create | OpCode::Create2) && create.is_ephemeral()
}

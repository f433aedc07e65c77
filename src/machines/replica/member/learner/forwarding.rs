//! Requests of a learner's clients, and of its observers' clients, that are on their way to the leader and back.
//!
//! A write comes back as a transaction with the same session and cxid; a `sync` as the oldest unanswered SYNC; a
//! session's revalidation by its id. A transaction that matches nothing is somebody else's, and never an error
//! (ZOOKEEPER-2684).
//!
//! Some clients count their xids anew on each connection, so a session that comes back may use a cxid twice. The
//! requests of its old connection therefore stay in line: every forwarded request becomes exactly one transaction, in
//! order, and those of another member's connection come before the leader confirms the session's move to this one.
//! When the session moves away, the logged move ends its connection here. Where no move is logged, `matching.rs` does.

use bytes::Bytes;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, Revalidated};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Learner;
use ringkeeper_zab::sessions::Ability;

use super::matching::may_have_caused;
use crate::replica::core::{Core, MOVE_XID};
use crate::replica::member::Member;
use crate::replica::member::clients::requests::{
    Entry, Handshake, Request, Requester, Requests, State, is_barrier, sync_answer,
};
use crate::replica::member::epoch_change::homes::reclaim_session;
use crate::replica::member::events::Context;

/// The request for a global session.
pub fn creation(session: SessionId, timeout_ms: i32, origin: Origin) -> Request {
    let (op, body) = (OpCode::CreateSession, Bytes::copy_from_slice(&timeout_ms.to_be_bytes()));
    Request::Write(Submit { origin, session, xid: Xid(0), op, body, ids: AuthIds::default() }, None)
}

pub fn timeout_of_creation(creation: &Submit) -> i32 {
    Reader::new(&creation.body).i32().expect("this member has made the request")
}

impl Requests {
    /// Sends a request to the leader, and keeps it.
    #[inline(always)]
    pub fn send(&mut self, mut request: Request, learner: &mut Learner, cx: &mut Context<'_>) {
        let is_sync = matches!(request, Request::Sync(_));
        match &mut request {
            Request::Write(it, _) | Request::Sync(it) => {
                let (op, body) = (if is_sync { OpCode::Sync } else { it.op }, std::mem::take(&mut it.body));
                let forwarded = Forwarded { session: it.session, cxid: it.xid, op: op.code(), body };
                cx.steps.learner(|out| learner.forward(&forwarded, &it.ids, out));
                it.body = forwarded.body;
            }
            Request::Handshake(it) => cx.steps.learner(|out| learner.revalidate(it.session, it.timeout_ms, out)),
            Request::ObserverSync(_) | Request::Closed(_) => unreachable!("this member has no packet for {request:?}"),
        }
        self.push(request, State::Sent);
    }
}

impl Member {
    /// As observer master: passes on a request of an observer's client. The observer keeps track of its writes itself.
    pub(in super::super) fn relay(&mut self, link: LinkId, mut request: Forwarded, ids: AuthIds, cx: &mut Context<'_>) {
        let following = self.role.following();
        if request.op == OpCode::Sync.code() {
            self.requests.push(Request::ObserverSync(link), State::Sent);
            return cx.steps.learner(|out| following.learner.forward(&request, &ids, out));
        }
        let session = request.session;
        let moved = cx.core.sessions.table.owner(session).is_some_and(|owner| owner != Owner::Learner(link))
            && !reclaim_session(session, link, following.master().learners(), cx.core);
        // The upgrade of a local session is the observer's own request, not its client's.
        let is_upgrade = request.op == OpCode::CreateSession.code();
        // So is the end of a session by the operator.
        let is_operators = (request.op, request.cxid) == (OpCode::CloseSession.code(), Xid::default())
            && ids.iter().any(|id| id.scheme == SUPER);
        if !is_upgrade && !is_operators && (moved || self.requests.is_superseded(session, Requester::Observer(link))) {
            // The session's client has left this observer. The leader cannot tell the clients of our observers from
            // ours, so it would order this late request behind newer ones. As an unknown operation it is refused, and
            // the observer gets that answer in the right order.
            request.op = OpCode::Error.code();
        }
        if is_upgrade {
            following.note_opening(session, link);
        }
        cx.steps.learner(|out| following.learner.forward(&request, &ids, out));
    }

    /// Applies a transaction of the leader to the tree. Returns the answer for its client, if that is connected here.
    pub(in super::super) fn apply_and_answer(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        core: &mut Core,
    ) -> Option<Answer> {
        let &TxnHeader { session, cxid, zxid, .. } = header;
        let Some(Entry { id, state, request: Request::Write(write, refusal) }) =
            self.requests.take_write(session, cxid)
        else {
            core.writers.on_proposed(session, zxid, None, &core.settings.rules.auth);
            // Apache's snapshot may show what follows it: the digest tells whether all is well.
            let _ = core.tree.apply(header, txn, changes);
            return None;
        };
        let (id, to, is_doubted) = (*id, write.origin, self.moves.doubts(session));
        // The transaction may be another connection's. Servers' own requests have no positive cxid.
        let is_unsure = cxid.0 <= 0 || is_doubted || self.role.learner().leader_ability() < Ability::LogsMoves;
        let is_own = !is_unsure || may_have_caused(write.op, &write.body, txn);
        core.writers.on_proposed(session, zxid, is_own.then_some(&write.ids), &core.settings.rules.auth);
        if !is_own {
            let _ = core.tree.apply(header, txn, changes);
            *state = State::Done;
            return (to != Origin::ELSEWHERE).then_some(Answer { to, kind: AnswerKind::Hangup });
        }
        let mut answer = Answer { to, kind: apply_own(write, *refusal, header, txn, changes, core) };
        if core.settings.audits && !is_barrier(to) {
            core.waiting.note_for_audit(write, zxid, &answer);
        }
        let is_repeatable = matches!(answer.kind, AnswerKind::Reply { .. }) || to == Origin::ELSEWHERE;
        *state = if is_repeatable { State::Proposed(zxid) } else { State::Done };
        if self.requests.has_syncs() {
            let has_failed = matches!(txn, Txn::Error { .. }) || txn.is_failed_multi();
            // Another connection's transaction does not show how far the leader has read this member's requests.
            let has_lost_session = core.sessions.table.contains(session)
                && core.sessions.client_of(session) != Some(to)
                && mark("the write of a former connection answers no sync");
            // Any failure fits any write. It would overtake a sync with the same xid, whose success the write would get.
            if is_unsure && has_failed && self.requests.client_syncs().any(|sync| (sync.origin, sync.xid) == (to, cxid))
            {
                (answer.kind, self.requests.get_mut(id).state) = (AnswerKind::Hangup, State::Done);
            } else if !(cxid == MOVE_XID || is_doubted || has_lost_session) {
                self.requests.overtake_syncs(id, zxid);
            }
        }
        (to != Origin::ELSEWHERE).then_some(answer)
    }

    /// The leader has answered the oldest `sync`.
    pub(super) fn on_synced(&mut self, cx: &mut Context<'_>) {
        match self.requests.take_sync() {
            Some(Request::Sync(sync)) => cx.core.answer_now(sync.origin, sync_answer(sync).kind, cx.out),
            Some(Request::ObserverSync(link)) => {
                cx.steps.master(|out| self.role.following().master().synced(*link, out))
            }
            _ => {} // Nobody has asked.
        }
    }

    /// The leader has said whether a session is alive.
    pub(super) fn on_revalidated(&mut self, answer: Revalidated, cx: &mut Context<'_>) {
        let (Revalidated { session, valid }, following) = (answer, self.role.following());
        let Some(handshake) = self.requests.take_handshake(session, State::Sent) else { return };
        let Handshake { requester, timeout_ms, move_count, last_move, .. } = handshake;
        // A leader before 0.4 names no move. Then the last of several may be another member's.
        let is_newest = move_count == 1 || following.learner.is_own_move(last_move) && mark("an answer names its move");
        let core = &mut *cx.core;
        match (requester, valid, core.sessions.table.contains(session)) {
            (Requester::Client(origin), true, true) => {
                core.give_session(session, Owner::Conn(origin));
                core.sessions.table.touch(session, core.sessions.clock.now(), timeout_ms);
                // Apache's leader logs no move, so any proposal may be a write of the session.
                let awaited = if last_move == Zxid::ZERO { core.zxids.proposed } else { last_move };
                if awaited > core.zxids.committed {
                    core.answer(origin, AnswerKind::Granted { session, timeout_ms });
                    self.clients.grants.on_queued(origin, cx);
                } else {
                    core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
                }
                self.moves.on_granted(session, is_newest);
            }
            // The answer comes behind the commit of the session's end, which Apache's leader does not wait for.
            (Requester::Client(origin), false, false) => core.answer(origin, AnswerKind::Refused),
            // The session's beginning or end has not reached this server yet. The client asks again.
            (Requester::Client(origin), ..) => core.answer_now(origin, AnswerKind::Hangup, cx.out),
            (Requester::Observer(link), ..) => {
                if valid {
                    // If the session was on a connection of this server before, that connection ends: the leader cannot
                    // tell this server's clients from its observers' clients.
                    core.give_session(session, Owner::Learner(link));
                    following.touch([(session, timeout_ms)]);
                }
                cx.steps.master(|out| following.master().learners_mut().revalidated(link, &answer, out));
            }
        }
    }
}

/// Applies the transaction that `write` has become.
#[inline(always)]
fn apply_own(
    write: &Submit,
    refusal: Option<ErrorCode>,
    header: &TxnHeader,
    txn: &Txn<'_>,
    changes: &mut Changes,
    core: &mut Core,
) -> AnswerKind {
    let reply = |error, body| AnswerKind::Reply { xid: write.xid, error, body };
    match txn {
        Txn::Error { code } => match refusal.or(ErrorCode::from_code(*code)) {
            // Not an answer but the end of this connection (parity SE-21).
            Some(ErrorCode::SessionExpired | ErrorCode::SessionMoved) => AnswerKind::Hangup,
            error => reply(Some(error.unwrap_or(ErrorCode::RuntimeInconsistency)), Body::Refused(write.body.clone())),
        },
        Txn::CreateSession { .. } if write.op == OpCode::CreateSession => {
            let _ = core.tree.apply(header, txn, changes);
            AnswerKind::Granted { session: header.session, timeout_ms: timeout_of_creation(write) }
        }
        Txn::Multi(ops) => reply(None, core.apply_multi(header, ops, refusal, changes)),
        txn => {
            let _ = core.tree.apply(header, txn, changes);
            reply(None, core.reply_body(write.op, changes))
        }
    }
}

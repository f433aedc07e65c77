//! Requests of a learner's clients, and of its observers' clients, that are on their way to the leader and back.
//!
//! A write comes back as a transaction with the same session and cxid; a `sync` as the oldest unanswered SYNC; a
//! session's revalidation by its id. A transaction that matches nothing is somebody else's, and never an error
//! (ZOOKEEPER-2684).
//!
//! Some clients count their xids anew on each connection, so a session that comes back may use a cxid twice. The
//! requests of its old connection therefore stay in line: every forwarded request becomes exactly one transaction, in
//! order, and those of another member's connection come before the leader confirms the session's move to this one.
//! Only their refusals can come later (rule O8).
//! When the session moves away, the logged move ends its connection here. Where no move is logged, `matching.rs` does.

use bytes::Bytes;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Learner;
use ringkeeper_zab::sessions::Ability;

use super::matching::may_have_caused;
use crate::replica::core::{Core, MOVE_XID};
use crate::replica::member::clients::requests::{Entry, Request, Requester, Requests, State, is_barrier, sync_answer};
use crate::replica::member::epoch_change::homes::reclaim_session;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;

/// The request for a global session.
pub fn creation(session: SessionId, timeout_ms: i32, origin: Origin) -> Request {
    let op = OpCode::CreateSession;
    let body = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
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
                let op = if is_sync { OpCode::Sync } else { it.op };
                // Lent to the packet: a clone would cost an atomic operation.
                let body = std::mem::take(&mut it.body);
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

impl FollowHandler<'_> {
    #[inline(always)]
    pub fn send(&mut self, request: Request, cx: &mut Context<'_>) {
        self.clients.requests.send(request, &mut self.following.learner, cx);
    }

    /// As observer master: passes on a request of an observer's client. The observer keeps track of its writes itself.
    pub fn relay(&mut self, link: LinkId, mut request: Forwarded, ids: AuthIds, cx: &mut Context<'_>) {
        if request.op == OpCode::Sync.code() {
            self.clients.requests.push(Request::ObserverSync(link), State::Sent);
            return cx.steps.learner(|out| self.following.learner.forward(&request, &ids, out));
        }
        let session = request.session;
        let moved = cx.core.sessions.table.owner(session).is_some_and(|owner| owner != Owner::Learner(link))
            && !self.following.observers().is_some_and(|observers| reclaim_session(session, link, observers, cx.core));
        // The upgrade of a local session is the observer's own request, not its client's.
        let is_upgrade = request.op == OpCode::CreateSession.code();
        // So is the end of a session by the operator.
        let is_operators = (request.op, request.cxid) == (OpCode::CloseSession.code(), Xid::default())
            && ids.iter().any(|id| id.scheme == SUPER);
        if !is_upgrade
            && !is_operators
            && (moved || self.clients.requests.is_superseded(session, Requester::Observer(link)))
        {
            // The session's client has left this observer. The leader cannot tell the clients of our observers from
            // ours, so it would order this late request behind newer ones. As an unknown operation it is refused, and
            // the observer gets that answer in the right order.
            request.op = OpCode::Error.code();
        }
        if is_upgrade {
            self.following.note_opening(session, link);
        }
        cx.steps.learner(|out| self.following.learner.forward(&request, &ids, out));
    }

    /// Applies a transaction of the leader to the tree. Returns the answer for its client, if that is connected here.
    pub fn apply_and_answer(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        core: &mut Core,
    ) -> Option<Answer> {
        let &TxnHeader { session, cxid, zxid, .. } = header;
        let Some(Entry { id, state, request: Request::Write(write, refusal) }) =
            self.clients.requests.take_write(session, cxid)
        else {
            core.writers.on_proposed(session, zxid, None, &core.settings.rules.auth);
            // Apache's snapshot may show what follows it: the digest tells whether all is well.
            let _ = core.tree.apply(header, txn, changes);
            return None;
        };
        let id = *id;
        let to = write.origin;
        let may_have_moved = self.clients.moves.doubts(session);
        // The transaction may be another connection's. Servers' own requests have no positive cxid.
        let may_be_foreign =
            cxid.0 <= 0 || may_have_moved || self.following.learner.leader_ability() < Ability::LogsMoves;
        let is_own = !may_be_foreign || may_have_caused(write.op, &write.body, txn);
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
        // Only a `Proposed` write is submitted again if its transaction is truncated (rule O6).
        let is_repeatable = matches!(answer.kind, AnswerKind::Reply { .. }) || to == Origin::ELSEWHERE;
        *state = if is_repeatable { State::Proposed(zxid) } else { State::Done };
        if self.clients.requests.has_syncs() {
            // A failure names no operation, so it may be another connection's. If this connection has an earlier sync
            // with the same xid, the client would take the sync's success for the answer to its write.
            let has_failed = matches!(txn, Txn::Error { .. }) || txn.is_failed_multi();
            let shares_xid = |sync: &Submit| sync.origin == to && sync.xid == cxid;
            if may_be_foreign && has_failed && self.clients.requests.client_syncs().any(shares_xid) {
                answer.kind = AnswerKind::Hangup;
                self.clients.requests.get_mut(id).state = State::Done;
            } else if !may_have_moved && is_of_connection(header, to, core) {
                self.clients.requests.overtake_syncs(id, zxid);
            }
        }
        (to != Origin::ELSEWHERE).then_some(answer)
    }

    /// The leader has answered the oldest `sync`.
    pub fn on_synced(&mut self, cx: &mut Context<'_>) {
        match self.clients.requests.take_sync() {
            Some(Request::Sync(sync)) => cx.core.answer_now(sync.origin, sync_answer(sync).kind, cx.out),
            Some(Request::ObserverSync(link)) => {
                if let Some(master) = self.following.master() {
                    cx.steps.master(|out| master.synced(*link, out));
                }
            }
            _ => {} // Nobody has asked.
        }
    }
}

/// Whether the transaction is no move, and `connection` still has its session. Only then does the transaction show how
/// far the leader has read this member's requests.
fn is_of_connection(header: &TxnHeader, connection: Origin, core: &Core) -> bool {
    let has_lost_session = core.sessions.table.contains(header.session)
        && core.sessions.client_of(header.session) != Some(connection)
        && mark("the write of a former connection answers no sync");
    header.cxid != MOVE_XID && !has_lost_session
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

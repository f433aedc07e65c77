//! Forwards client requests from a learner to the leader, and matches the leader's answers to them.
//!
//! - A write is answered by a transaction with the same session and cxid. A transaction that matches no write belongs
//!   to another server's client, and is never an error (ZOOKEEPER-2684).
//! - A SYNC packet answers the oldest unanswered `sync`. If it names a zxid, the reply waits for that commit.
//! - A revalidation is matched by its session id.
//!
//! Some clients restart their xids on each connection, so two writes of a session can have the same cxid. When a client
//! reconnects, there are three cases:
//!
//! - The client reconnects to this member. The old connection's writes stay in `Requests`. Each write becomes exactly
//!   one transaction, in order, so the oldest write is always the right match.
//! - The client comes from another member. The leader orders the writes from that member before the move, or refuses
//!   them. But such a refusal, or a late `closeSession`, can be mistaken for the result of a new write here (rules O8
//!   and O9).
//! - The client leaves for another member. The leader logs the move, which closes the connection here. An Apache leader
//!   logs no moves, so `apply_and_answer` also compares the contents of write and transaction (`matching.rs`). If they
//!   differ, it closes the connection.

use bytes::Bytes;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Learner;
use ringkeeper_zab::sessions::Ability;

use super::matching::may_have_caused;
use crate::replica::core::{Core, MOVE_XID};
use crate::replica::end_session::asked_by_operator;
use crate::replica::member::clients::requests::{
    Entry, Request, RequestId, Requester, Requests, State, UPGRADE_ORIGIN, is_barrier, sync_answer,
};
use crate::replica::member::epoch_change::locations::rebind_session_to_link;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;

pub(crate) fn create_session_request(session: SessionId, timeout_ms: i32, origin: Origin) -> Request {
    let op = OpCode::CreateSession;
    let body = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
    Request::Write(Submit { origin, session, xid: Xid(0), op, body, ids: AuthIds::default() }, None)
}

pub(crate) fn create_session_timeout_ms(creation: &Submit) -> i32 {
    Reader::new(&creation.body).i32().expect("this member has made the request")
}

impl Requests {
    /// Sends a request to the leader, and tracks it until it is answered.
    #[inline(always)]
    pub(crate) fn send(&mut self, mut request: Request, learner: &mut Learner, cx: &mut Context<'_>) {
        let is_sync = matches!(request, Request::Sync(_));
        match &mut request {
            Request::Write(submit, _) | Request::Sync(submit) => {
                // The end of a local session also travels as a sync.
                let op = if is_sync { OpCode::Sync } else { submit.op };
                // Move the body out and back, because a clone would cost an atomic operation.
                let body = std::mem::take(&mut submit.body);
                let forwarded = Forwarded { session: submit.session, cxid: submit.xid, op: op.code(), body };
                cx.steps.forward(&forwarded, &submit.ids);
                submit.body = forwarded.body;
            }
            Request::Handshake(handshake) => {
                cx.steps.learner(|out| learner.revalidate(handshake.session, handshake.timeout_ms, out))
            }
            Request::ObserverSync(_) | Request::Closed(_) => unreachable!("this member has no packet for {request:?}"),
        }
        self.push(request, State::Sent);
    }
}

impl FollowHandler<'_> {
    #[inline(always)]
    pub(crate) fn send(&mut self, request: Request, cx: &mut Context<'_>) {
        self.clients.requests.send(request, &mut self.following.learner, cx);
    }

    /// As observer master: passes on a request of an observer's client. The observer keeps track of its writes itself.
    pub(crate) fn relay(&mut self, link: LinkId, mut request: Forwarded, ids: AuthIds, cx: &mut Context<'_>) {
        if request.op == OpCode::Sync.code() {
            self.clients.requests.push(Request::ObserverSync(link), State::Sent);
            return cx.steps.forward(&request, &ids);
        }
        let session = request.session;
        let has_session = self.claim_for_observer(session, link, cx.core);
        // An observer makes two kinds of request itself: a createSession, and a closeSession for the operator.
        let is_creation = request.op == OpCode::CreateSession.code();
        let is_from_client = !is_creation && asked_by_operator(&request, &ids).is_none();
        let has_client_left =
            || !has_session || self.clients.requests.is_superseded(session, Requester::Observer(link));
        if is_from_client && has_client_left() {
            // The client has left this observer. The leader sees only this server's link, so it would order this late
            // request after newer requests. Forward it as an invalid operation, so that it is refused in order.
            request.op = OpCode::Error.code();
        }
        if is_creation {
            self.following.record_session_requester(session, link);
        }
        cx.steps.forward(&request, &ids);
    }

    /// Returns whether the observer on `link` may speak for the session. If the observer had the session on an earlier
    /// link, this link becomes the owner.
    #[inline]
    fn claim_for_observer(&self, session: SessionId, link: LinkId, core: &mut Core) -> bool {
        if core.session_table().owner(session).is_none_or(|owner| owner == Owner::Learner(link)) {
            return true;
        }
        let Some(observers) = self.following.observers() else { return false };
        rebind_session_to_link(session, link, observers, core)
    }

    /// Applies a transaction of the leader to the tree. Returns the answer for its client, if that is connected here.
    ///
    /// `writers.on_proposed` records the transaction's author for `ringkeeper history`, if known.
    pub(crate) fn apply_and_answer(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        core: &mut Core,
    ) -> Option<Answer> {
        let &TxnHeader { session, cxid, zxid, .. } = header;
        let Some(Entry { id, state, request: Request::Write(write, refusal), .. }) =
            self.clients.requests.take_write(session, cxid)
        else {
            core.note_author(session, zxid, None);
            core.apply_proposal(header, txn, changes);
            return None;
        };
        let id = *id;
        let to = write.origin;
        let is_upgrade = to == UPGRADE_ORIGIN;

        // Despite the same session and cxid, the transaction may be the result of another request. Compare the contents
        // in these four cases:
        // - The cxid is 0 or negative, as in the transactions that servers make themselves.
        // - The client may have reconnected to another member.
        // - The leader logs no moves, so such a reconnection would go unnoticed.
        // - It is a closeSession, which the leader accepts from any of the session's connections.
        let may_be_from_a_server = cxid.0 <= 0; // As a move or an expiry.
        let may_have_moved = self.clients.moves.may_have_moved(session);
        let are_moves_unlogged = || self.following.learner.leader_ability() < Ability::Full;
        let is_close = matches!(txn, Txn::CloseSession { .. }) && mark("any connection may close its session");
        let may_be_other_request = may_be_from_a_server || may_have_moved || is_close || are_moves_unlogged();
        let is_own = !may_be_other_request || may_have_caused(write.op, &write.body, txn);
        core.note_author(session, zxid, is_own.then_some(&write.ids));
        if !is_own {
            core.apply_proposal(header, txn, changes);
            *state = State::Done;
            // The outcome of the write can no longer be determined, so close its connection.
            return if is_upgrade { None } else { Some(Answer { to, kind: AnswerKind::Hangup }) };
        }
        let mut answer = Answer { to, kind: apply_own_write(write, *refusal, header, txn, changes, core) };
        if core.settings().audits && !is_barrier(to) {
            core.release_queue_mut().queue_for_audit(write, zxid, &answer);
        }
        // Only a `Proposed` write is submitted again if its transaction is truncated (rule O6).
        let is_repeatable = matches!(answer.kind, AnswerKind::Reply { .. }) || is_upgrade;
        *state = if is_repeatable { State::Proposed(zxid) } else { State::Done };
        if self.clients.requests.has_syncs() && !self.must_not_overtake_syncs(&answer, is_close) {
            let may_be_other_failure =
                may_be_other_request && (matches!(txn, Txn::Error { .. }) || txn.is_failed_multi());
            self.overtake_syncs_or_disconnect(id, header, may_be_other_failure, &mut answer, core);
        }
        if is_upgrade { None } else { Some(answer) }
    }

    /// Whether this transaction is unsafe as evidence that the leader has read the earlier syncs.
    ///
    /// The leader reads requests in order. So when a write comes back, the syncs sent before it are marked as
    /// overtaken, and this member may answer them itself if the leader is lost. But a refusal or a closeSession may
    /// have come through another member, from an older connection of the session. So a refusal that closes the
    /// connection overtakes nothing (rule O8). Nor does a closeSession while another client has a sync waiting (O9).
    fn must_not_overtake_syncs(&self, answer: &Answer, is_close: bool) -> bool {
        if matches!(answer.kind, AnswerKind::Hangup) {
            return mark("a refused session's write answers no sync");
        }
        is_close
            && self.clients.requests.client_syncs().any(|sync| sync.origin != answer.to)
            && mark("a close answers no sync of another client")
    }

    /// The transaction of `write` has come while syncs are unanswered. Records that it has overtaken the earlier ones,
    /// or turns `answer` into a hang-up if its client could confuse the answers.
    #[inline]
    fn overtake_syncs_or_disconnect(
        &mut self,
        write: RequestId,
        header: &TxnHeader,
        may_be_other_failure: bool,
        answer: &mut Answer,
        core: &Core,
    ) {
        let requests = &mut self.clients.requests;
        // An error transaction has no contents to compare, so it may be another request's and still match. Suppose that
        // this connection also has an unanswered sync with the same xid. The error would be sent first, and the client
        // would take it for the sync's answer. It would then take the sync's success for the write's answer.
        let shares_xid = |sync: &Submit| sync.origin == answer.to && sync.xid == header.cxid;
        if may_be_other_failure && requests.client_syncs().any(shares_xid) {
            answer.kind = AnswerKind::Hangup;
            requests.get_mut(write).state = State::Done;
        } else if !self.clients.moves.may_have_moved(header.session) && is_of_connection(header, answer.to, core) {
            requests.overtake_syncs(write, header.zxid);
        }
    }

    /// The leader has answered the oldest `sync`.
    pub(crate) fn on_synced(&mut self, after: Zxid, cx: &mut Context<'_>) {
        let must_wait = after > cx.core.committed() && mark("a sync waits for the proposals before it");
        match self.clients.requests.take_sync(if must_wait { State::Proposed(after) } else { State::Done }) {
            Some(Request::Sync(sync)) if must_wait => {
                cx.core.release_queue_mut().answer_after(after, sync_answer(sync))
            }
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

/// Whether the transaction shows how far the leader has read this member's requests. False if the transaction is a
/// move, or if `connection` has lost its session.
fn is_of_connection(header: &TxnHeader, connection: Origin, core: &Core) -> bool {
    let has_lost_session = core.has_session(header.session)
        && core.sessions().connection_of(header.session) != Some(connection)
        && mark("the write of a former connection answers no sync");
    header.cxid != MOVE_XID && !has_lost_session
}

/// Applies the transaction that `write` has become, and returns the answer. If the write has failed, `refusal` is a
/// more precise error than the leader's. Errors of `apply` are left to the digest check.
#[inline(always)]
fn apply_own_write(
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
            // These errors close the connection without a reply (parity SE-21).
            Some(ErrorCode::SessionExpired | ErrorCode::SessionMoved) => AnswerKind::Hangup,
            error => reply(Some(error.unwrap_or(ErrorCode::RuntimeInconsistency)), Body::Refused(write.body.clone())),
        },
        Txn::CreateSession { .. } if write.op == OpCode::CreateSession => {
            core.apply_proposal(header, txn, changes);
            AnswerKind::Granted { session: header.session, timeout_ms: create_session_timeout_ms(write) }
        }
        Txn::Multi(ops) => reply(None, core.apply_multi(header, ops, refusal, changes)),
        txn => {
            core.apply_proposal(header, txn, changes);
            reply(None, core.reply_body(write.op, changes))
        }
    }
}

//! The path of a write through an ensemble, such as a `setData` sent to a follower. The methods carry these step
//! numbers.
//!
//! 1. Follower: a shard submits the request, and its session is checked.
//! 2. Follower: sends the request to the leader as REQUEST, and remembers it until its transaction arrives.
//! 3. Leader: checks that this follower may write for the session.
//! 4. Leader: makes a transaction of the request, applies it to its tree, and logs it.
//! 5. Leader: at the end of the turn, sends it to all followers as PROPOSAL.
//! 6. Follower: applies and logs it. The changes and the client's answer are held back.
//! 7. Both: the batch is on disk. The follower sends ACK, and the leader counts its own.
//! 8. Leader: a quorum has acknowledged, so it commits and sends COMMIT.
//! 9. Follower: commits. `Core::send_commits_to_shards`, which ends every event, gives the shards the changes and the
//!    answer.
//!
//! There are three variations:
//!
//! - A request from the leader's own client goes from step 1 to step 4, and is answered after step 8.
//! - An observer does steps 6 and 9 for one INFORM.
//! - The leader reports its own step 7 to distant followers. If a follower and the leader are a quorum, that follower
//!   commits without waiting for step 8 (`learner/early_commit.rs`).
//!
//! The state machines of `ringkeeper_zab` read and write the packets.
//!
//! Source: ZK: FollowerRequestProcessor, LearnerHandler, Leader.propose, FollowerZooKeeperServer.

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Answer, AnswerKind, Changes, Entry, Service, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, ids_bytes};
use ringkeeper_wire::codec::txn::Txn;
use ringkeeper_wire::codec::{Reader, request, txn};
use ringkeeper_zab::Leader;

use super::Member;
use super::clients::Clients;
use super::clients::requests::{Request, Requester, State, sync_answer};
use super::clients::sessions::disconnect;
use super::ensemble::Tuning;
use super::epoch_change::locations::rebind_session_to_link;
use super::events::Context;
use super::handlers::{FollowHandler, LeadHandler};
use super::leader::answer_when_confirmed;
use super::leader::learner_sync::LearnerSync;
use super::leader::sessions::end_as_leader;
use super::learner::digests::DigestCheck;
use super::role::{Master, Role, RoleExit};
use super::writers;
use crate::replica::core::{Admitted, Core, EvictedFor, MOVE_XID};
use crate::replica::end_session::asked_by_operator;

impl Member {
    /// (1) A request of a client of this server.
    pub(super) fn on_submit(&mut self, submit: Submit, cx: &mut Context<'_>) {
        if cx.core.has_disk_failed() || self.clients.service() == Service::Nobody {
            return; // The connection is being closed; the client will see a connection loss.
        }
        let session = submit.session;
        cx.core.telemetry_mut().on_request();
        // If this session has a `reconfig` that waits for new voters, that request must be ordered first.
        self.order_parked_reconfig_of(session, cx);
        let client = self.clients.connection_of(session, cx.core);
        if self.clients.requests.is_superseded(session, Requester::Client(submit.origin))
            || client != Some(submit.origin)
        {
            // The session has expired, is closed, or has moved to another connection (parity SE-21).
            return disconnect(submit.origin, &self.role, cx);
        }
        if submit.op == OpCode::CloseSession && self.clients.local().is_local(session) {
            return self.clients.close_local(&submit, &mut self.role, cx);
        }
        if self.clients.service() == Service::ReadOnly {
            // Only a shard that has not learnt of the read-only mode submits a write. It is about to disconnect this
            // client.
            return disconnect(submit.origin, &self.role, cx);
        }
        // A local session becomes global before it creates an ephemeral. `refusal` is set if that is not allowed.
        let refusal = self.clients.upgrade_for(&submit, &mut self.role, &self.ensemble.settings, cx);
        if let Some(mut handler) = self.lead_handler() {
            handler.order_own(submit, cx);
        } else if let Some(mut handler) = self.follow_handler() {
            handler.forward(submit, refusal, cx);
        } else {
            disconnect(submit.origin, &self.role, cx);
        }
    }
}

impl FollowHandler<'_> {
    /// (2) Sends a request to the leader. `refusal`: what the client is told if the leader refuses it.
    fn forward(&mut self, mut submit: Submit, refusal: Option<ErrorCode>, cx: &mut Context<'_>) {
        let Submit { origin, session, op, ref body, ref ids, .. } = submit;
        if ids_bytes(ids) > self.ensemble.settings.field_bytes_max {
            // Such a long list of identities would make the leader close its link to this server. The list cannot be
            // shortened, because that could change the request's permissions.
            tracing::debug!(%session, "a client's identities are too long for the leader: its connection is closed");
            return cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
        }
        if self.ensemble.tuning.exceeds_apache_limit(body) && self.ensemble.forwards_to_apache(&self.following.learner)
        {
            if let Some(left_out) = cx.core.may_log(cx.now.mono) {
                tracing::warn!(
                    code = "RK4006", %session, bytes = body.len(), left_out,
                    "closing a client's connection: its request is too long for the Apache leader, which ignores \
                     jute.maxbuffer in zoo.cfg"
                );
            }
            return cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
        }
        if op == OpCode::CloseSession {
            // A closeSession has no fields, so drop whatever the client has appended.
            submit.body = Bytes::new();
        }
        let request = if op == OpCode::Sync { Request::Sync(submit) } else { Request::Write(submit, refusal) };
        self.send(request, cx);
    }
}

impl LeadHandler<'_> {
    /// (3) A request of a learner's client, in the order in which the learner has sent it.
    pub(super) fn on_forwarded(&mut self, link: LinkId, request: Forwarded, ids: AuthIds, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        let now = cx.now;
        let operators_wish = asked_by_operator(&request, &ids);
        let Forwarded { session, cxid, op, body } = request;
        let Some(op) = OpCode::from_i32(op) else {
            tracing::warn!(code = "RK3106", %session, op, "a learner forwarded an unknown operation: refused");
            let submit = remote_submit(session, cxid, OpCode::Error, body, ids);
            return core.refuse(&submit, ErrorCode::Unimplemented, now);
        };
        let submit = remote_submit(session, cxid, op, body, ids);
        let is_alive = core.session_table().is_open(session);
        if op == OpCode::Error {
            // An observer master has found that the client has left its observer (`FollowHandler::relay`). It may not
            // know yet that the session has ended.
            let code = if is_alive { ErrorCode::SessionMoved } else { ErrorCode::SessionExpired };
            return core.refuse(&submit, code, now);
        }
        if op == OpCode::CreateSession && self.clients.is_id_taken(session, core) {
            // Two members have issued the same session id. It cannot be a retry, because a learner only resubmits
            // requests that were never ordered. `SessionMoved` makes the learner disconnect the client.
            if let Some(left_out) = core.may_log(now.mono) {
                tracing::warn!(code = "RK3206", %session, left_out, "refused a duplicate session id from a member");
            }
            return core.refuse(&submit, ErrorCode::SessionMoved, now);
        }
        // The request restarts the session's timeout. Apache waits for the learner's next ping, which may be too late.
        // For an evicted session only the reports count, which `on_learner_touches` filters.
        if operators_wish.is_none() && !core.sessions().is_evicted(session) {
            let reported_timeout_ms = None;
            core.vouch_session(session, reported_timeout_ms);
        }
        match op {
            OpCode::Sync => {
                Master::Leader(self.leader).send_proposals(cx); // The answer must come after the proposals before it.
                cx.steps.leader(|out| self.leader.sync(link, out));
            }
            OpCode::CreateSession => open_learners_session(link, &submit, cx),
            OpCode::CloseSession if is_alive => match operators_wish {
                Some(end_at) => end_as_leader(session, &submit.ids, end_at, self.leader, cx),
                None => self.close_learners_session(link, &submit, cx),
            },
            OpCode::CloseSession => core.refuse(&submit, ErrorCode::SessionExpired, now),
            _ => match self.claim_for_learner(session, is_alive, link, core) {
                Ok(()) => {
                    self.order(&submit, cx);
                }
                Err(code) => core.refuse(&submit, code, now),
            },
        }
    }

    /// (3) Rule O1: only the member that a session last connected to may write for it. `link` becomes the owner if the
    /// session has no owner, or belonged to an earlier link of the same learner. `is_alive`: the session is global and
    /// open.
    #[inline]
    fn claim_for_learner(
        &self,
        session: SessionId,
        is_alive: bool,
        link: LinkId,
        core: &mut Core,
    ) -> Result<(), ErrorCode> {
        match core.session_table().owner(session) {
            None if self.clients.may_be_local_elsewhere(session, core) => Ok(()),
            _ if !is_alive => Err(ErrorCode::SessionExpired),
            None => {
                core.set_owner(session, Some(Owner::Learner(link)));
                Ok(())
            }
            Some(owner) if owner == Owner::Learner(link) => Ok(()),
            Some(_) => {
                let is_rebound = rebind_session_to_link(session, link, self.leader.learners(), core);
                if is_rebound { Ok(()) } else { Err(ErrorCode::SessionMoved) }
            }
        }
    }

    /// (4) A learner ends a session: for its client, or because it has expired there.
    fn close_learners_session(&mut self, link: LinkId, close: &Submit, cx: &mut Context<'_>) {
        let session = close.session;
        let is_connected_elsewhere =
            cx.core.session_table().owner(session).is_some_and(|owner| owner != Owner::Learner(link));
        let is_from_a_server = close.xid == Xid::default();
        cx.core.end_session_for(session, close.xid, &close.ids, cx.now);
        if is_from_a_server && is_connected_elsewhere {
            // Rule L7: leases list the expiring sessions, so that the client's member stops serving this session.
            self.leader.note_expiry_of(session, cx.core.proposed());
        }
    }

    /// (4) A request of this leader's own client. It is remembered, in case the leader is deposed before the answer.
    #[inline]
    fn order_own(&mut self, submit: Submit, cx: &mut Context<'_>) {
        let queue_position = cx.core.release_queue().next_position();
        let is_sync = self.order(&submit, cx);
        // A waiting `reconfig` has no answer yet.
        let is_answer_queued = cx.core.release_queue().next_position() > queue_position;
        if is_answer_queued {
            let request = if is_sync { Request::Sync(submit) } else { Request::Write(submit, None) };
            self.clients.requests.push(request, State::Ordered(cx.core.proposed(), queue_position));
        }
    }

    /// (4) Validates a request and proposes its transaction. The client may be connected to any member. Returns
    /// whether it is a sync, which has no transaction.
    fn order(&mut self, submit: &Submit, cx: &mut Context<'_>) -> bool {
        if self.ensemble.tuning.exceeds_apache_limit(&submit.body) {
            // Lower the record size limit now if an Apache member has joined since the last tick.
            self.ensemble.review_peers(self.leader, cx.core);
        }
        let request = || request::Request::decode(submit.op, Reader::new(&submit.body));
        if submit.op == OpCode::Reconfig
            && let Ok(request::Request::Reconfig(request)) = &request()
        {
            self.reconfigure(submit, request, cx);
            return false;
        }
        let is_valid_sync = submit.op == OpCode::Sync && request().is_ok();
        if !is_valid_sync {
            let ephemerals = self.clients.may_own_ephemerals(submit.session, &self.ensemble.settings, cx.core);
            cx.core.order(submit, ephemerals, cx.now);
            return false;
        }
        answer_when_confirmed(self.leader, submit.origin, sync_answer(submit).kind, cx);
        true
    }
}

impl Master<'_> {
    /// (5) Sends the followers everything that was ordered in this turn. An observer master proposes nothing.
    pub(crate) fn send_proposals(&mut self, cx: &mut Context<'_>) {
        // The author of each transaction must arrive before its proposal.
        writers::send_authors(self.learners(), cx);
        let Master::Leader(leader) = self else { return };
        if !cx.core.has_unsent_proposals() {
            return;
        }
        cx.core.count_unsent_proposals();
        cx.steps.leader(|out| leader.propose(cx.core.take_unsent_proposals(), out));
        leader.time_last_proposal(cx.now.mono);
    }
}

impl FollowHandler<'_> {
    /// (6) Applies a transaction of the leader to the replica's tree, and logs it. If the transaction makes a local
    /// session of this server global, returns that session.
    ///
    /// If the tree's digest then differs from the leader's, the role ends, or the record is logged without its digest.
    ///
    /// Between SNAP and NEWLEADER, the state exists only in memory (`Unwritten`), and nothing is logged. The snapshot
    /// that is written at NEWLEADER includes those transactions.
    pub(super) fn on_proposal(
        &mut self,
        zxid: Zxid,
        record: Bytes,
        cx: &mut Context<'_>,
    ) -> Result<Option<SessionId>, RoleExit> {
        let decoded = txn::decode(&record);
        let &txn::Entry { ref header, ref txn, digest } =
            decoded.as_ref().map_err(|malformed| bad_proposal(zxid, malformed.0))?;
        if header.zxid != zxid {
            return Err(bad_proposal(zxid, &format!("it carries zxid {}", header.zxid)));
        }
        let mut changes = Changes::new();
        let mut answer = self.apply_and_answer(header, txn, &mut changes, cx.core);
        if let Some(Answer { to, kind: AnswerKind::Hangup }) = answer {
            self.clients.moves.on_write_unanswered(header.session, to, cx.core);
        }

        let mut without_digest = None;
        match self.following.digests.check((zxid, digest), &self.following.learner, self.ensemble, cx.core, cx.now.mono)
        {
            DigestCheck::LogUnchanged => {}
            DigestCheck::LogWithoutDigest => {
                let mut encoded = Vec::new();
                txn::encode(&mut encoded, header, txn, None);
                without_digest = Some(encoded);
            }
            DigestCheck::GiveUpTree => {
                self.ensemble.voting.distrust_tree();
                return Err(self.ensemble.give_up_tree());
            }
            DigestCheck::Dispute => {
                self.ensemble.voting.record_digest_mismatch(zxid);
                return Err(bad_proposal(zxid, "the tree's digest differs from the leader's"));
            }
        }
        // Record the digest for monitoring, unless a fuzzy snapshot may have put later changes into the tree.
        if !self.following.digests.is_fuzzy() {
            cx.core.note_digest(zxid);
        }

        let upgraded = self.apply_beside_tree(header, txn, &mut answer, cx);
        cx.core.release_queue_mut().push(Entry { zxid, changes, answer });

        drop(decoded); // It borrows `record`, which is logged now.
        let record = without_digest.map_or(record, Bytes::from);
        cx.core.accept_proposal(zxid, &record, self.ensemble.settings.writes_journal(), cx.now);
        self.learner_sync.on_logged(zxid, record);
        Ok(upgraded)
    }

    /// Applies what a transaction changes beside the tree: sessions, and the list of servers. Returns the local session
    /// that it makes global, if any.
    #[inline]
    fn apply_beside_tree(
        &mut self,
        header: &txn::TxnHeader,
        txn: &Txn<'_>,
        answer: &mut Option<Answer>,
        cx: &mut Context<'_>,
    ) -> Option<SessionId> {
        let (zxid, mut upgraded) = (header.zxid, None);
        match *txn {
            // Rule T1: a reconnection has raised the session's timeout.
            Txn::CreateSession { timeout_ms } if header.cxid == MOVE_XID && cx.core.has_session(header.session) => {
                cx.core.raise_timeout(zxid, header.session, timeout_ms);
            }
            Txn::CreateSession { timeout_ms } => {
                self.on_session_opened(header, timeout_ms, answer.as_ref(), cx);
                upgraded = self.clients.finish_upgrade(header.session, cx.core).then_some(header.session);
            }
            // A client that has closed its session is answered. One whose session has expired is disconnected.
            Txn::CloseSession { .. } => {
                let hang_up = self.on_session_closed(header, cx.core);
                *answer = answer.take().or(hang_up);
            }
            Txn::Reconfig { .. } => self.ensemble.on_view_logged(Some(self.following), cx),
            // Rule O2: the leader logs each reconnection of a session, in the form of this error.
            Txn::Error { code } if header.cxid == MOVE_XID && code == ErrorCode::SessionMoved.code() => {
                *answer = self.on_session_moved(header, cx.core).or(answer.take());
            }
            // Rule X4: the leader has evicted the session.
            Txn::Error { code } if header.cxid == MOVE_XID && code == ErrorCode::SessionExpired.code() => {
                cx.core.note_eviction(header.session, zxid, EvictedFor::Operator(None));
            }
            // An error with cxid 0 may be the leader's refusal of a createSession that an observer has requested.
            Txn::Error { .. } if header.cxid.0 == 0 => _ = self.following.take_session_requester(header.session),
            _ => {}
        }
        upgraded
    }
}

/// (7) Acknowledges the durable proposals, unless the data on disk is about to be replaced.
pub(super) fn on_durable(role: &mut Role, tuning: &Tuning, cx: &mut Context<'_>) {
    if let Some(durable) = cx.core.durable() {
        match role {
            Role::Leading(leader) => cx.steps.leader(|out| {
                leader.on_own_durable(&durable, out);
                if let Some(round_trip_us_min) = tuning.early_commit_from_us {
                    // For early commits, notify the distant followers.
                    leader.tell_durable(round_trip_us_min, cx.now.mono, out);
                }
            }),
            Role::Following(following) => cx.steps.learner(|out| following.learner.on_durable(&durable, out)),
            Role::AwaitingDisk | Role::Looking => {} // The next vote reports the durable zxid.
        }
    }
    if let Role::Following(following) = role {
        following.sync.persist_then_ack(&mut following.learner, cx);
    }
}

/// (8) Commits what a quorum has acknowledged. Called after the leader has read a learner's packets.
pub(super) fn count_acks(leader: &mut Leader, clients: &mut Clients, cx: &mut Context<'_>) {
    clients.renew_lease_as_leader(leader, cx);
    cx.steps.leader(|out| leader.commit(out));
}

/// (8) A quorum has everything up to `zxid` on disk: it is committed.
pub(super) fn commit_on_leader(zxid: Zxid, record: Bytes, learner_sync: &mut LearnerSync, core: &mut Core) {
    core.count(Counter::CommitCount);
    core.commit(zxid);
    learner_sync.push_committed(zxid, record);
}

impl FollowHandler<'_> {
    /// (9) The leader's COMMITs from `first` to `last`.
    #[inline]
    pub(super) fn on_commit_packets(&mut self, first: Zxid, last: Zxid, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        for zxid in (first.0..=last.0).map(Zxid) {
            cx.core.count(Counter::LearnerCommitReceivedCount);
            self.on_commit(zxid, cx)?;
            self.following.on_committed_by_leader(zxid);
        }
        Ok(())
    }

    /// (9) `zxid` is committed.
    #[inline(always)]
    pub(super) fn on_commit(&mut self, zxid: Zxid, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        // If this commit activates a new list of servers, `designated` is the leader under that list.
        let designated = self.following.take_designated();
        if !self.following.advance_committed(zxid) {
            return Ok(()); // It was committed early, or when this server was synchronized.
        }
        if !self.following.is_up_to_date() {
            return Ok(()); // UPTODATE commits it.
        }
        let Some(record) = self.learner_sync.take_uncommitted(zxid) else {
            return Err(RoleExit::dropping_clients("the leader commits out of order"));
        };
        cx.core.commit(zxid);
        self.following.inform_observers(zxid, &record, designated, cx);
        self.learner_sync.push_committed(zxid, record);
        if self.ensemble.settings.reconfig.is_some() {
            self.ensemble.activate_through(zxid, designated, Some(self.following), cx);
        }
        Ok(())
    }
}

/// (4) Proposes the createSession that the learner on `link` has forwarded.
fn open_learners_session(link: LinkId, creation: &Submit, cx: &mut Context<'_>) {
    let core = &mut *cx.core;
    let session = creation.session;
    let default_min_timeout_ms = core.settings().tick_ms as i32 * 2;
    let timeout_ms = Reader::new(&creation.body).i32().unwrap_or(default_min_timeout_ms);
    core.note_new_session_id(session);
    core.add_session(session, timeout_ms);
    core.set_owner(session, Some(Owner::Learner(link)));
    let (zxid, changes) = core.propose(session, creation.xid, &Admitted::create_session(timeout_ms), cx.now);
    core.release_queue_mut().push(Entry { zxid, changes, answer: None });
}

/// A request that no connection of this server waits for.
fn remote_submit(session: SessionId, xid: Xid, op: OpCode, body: Bytes, ids: AuthIds) -> Submit {
    Submit { origin: Origin::ELSEWHERE, session, xid, op, body, ids }
}

#[cold]
fn bad_proposal(zxid: Zxid, fault: &str) -> RoleExit {
    RoleExit::dropping_clients(format!("transaction {zxid}: {fault}"))
}

//! The way of a write, such as a `setData` that a client sends to a follower. The methods stand in this order.
//!
//! 1. Follower: a shard submits the request, and its session is checked.
//! 2. Follower: the request goes to the leader as REQUEST, and is remembered until its transaction comes.
//! 3. Leader: checks that this follower may speak for the session.
//! 4. Leader: makes a transaction of the request, applies it to its tree, and logs it.
//! 5. Leader: at the end of the turn, sends it to all followers as PROPOSAL.
//! 6. Follower: applies and logs it. The changes and the client's answer are held back.
//! 7. Both: the batch is on disk. The follower sends ACK, and the leader counts its own.
//! 8. Leader: a quorum has acknowledged, so it commits and sends COMMIT.
//! 9. Follower: commits. `Core::release`, which ends every event, gives the shards the changes and the answer.
//!
//! A far follower that makes a quorum with the leader is told of the leader's 7, and skips 8.
//! A client of the leader goes from 1 to 4, and is answered after 8. An observer gets 6 and 9 in one INFORM. Packets
//! are read and written by the machines of `ringkeeper_zab`, whose effects lead here.
//!
//! Source: ZK: FollowerRequestProcessor, LearnerHandler, Leader.propose, FollowerZooKeeperServer.

use std::fmt;

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Answer, AnswerKind, Changes, Entry, Service, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, ids_bytes};
use ringkeeper_wire::codec::request;
use ringkeeper_wire::codec::txn::Txn;
use ringkeeper_wire::codec::{Reader, txn};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::Ability;

use super::Member;
use super::clients::hold::Held;
use super::clients::requests::{Request, Requester, State, sync_answer};
use super::clients::sessions::disconnect;
use super::epoch_change::homes::reclaim_session;
use super::events::Context;
use super::leader::answer_when_confirmed;
use super::learner::following::Following;
use super::learner::sync::DigestCheck;
use super::peers::leader_ability;
use super::role::Role;
use crate::replica::core::{Admitted, Core, LineageState, MOVE_XID};

impl Member {
    /// (1) A request of a client of this server.
    pub(super) fn on_submit(&mut self, submit: Submit, cx: &mut Context<'_>) {
        if cx.core.storage.failed || self.service() == Service::Nobody {
            return; // The connection is being closed; an unanswered request is an honest "maybe".
        }
        let session = submit.session;
        if session == SessionId::NONE {
            return self.barriers.on_asked(&submit, &mut self.role, &mut self.requests, cx);
        }
        cx.core.telemetry.on_request();
        self.resume_reconfig_of(session, cx);
        let client = self.clients.connection_of(session, cx.core);
        if self.requests.is_superseded(session, Requester::Client(submit.origin)) || client != Some(submit.origin) {
            // The session has expired, is closed, or has moved to another connection (parity SE-21).
            return disconnect(submit.origin, &self.role, cx);
        }
        if submit.op == OpCode::CloseSession && self.clients.local().is_local(session) {
            return self.clients.close_local(&submit, &mut self.role, &mut self.requests, cx);
        }
        if self.service() == Service::ReadOnly {
            // A shard that knows of the read-only mode submits nothing else. One that does not know yet is about to
            // disconnect this client.
            return disconnect(submit.origin, &self.role, cx);
        }
        let refusal = self.clients.upgrade_for(&submit, &mut self.role, &mut self.requests, &self.settings, cx);
        if !self.orders() {
            return self.forward(submit, refusal, cx);
        }
        let place = cx.core.waiting.next_place();
        let is_sync = self.order(&submit, cx);
        if cx.core.waiting.next_place() > place {
            let request = if is_sync { Request::Sync(submit) } else { Request::Write(submit, None) };
            self.requests.push(request, State::Ordered(cx.core.zxids.proposed, place));
        }
    }

    /// (2) Sends a request to the leader. `refusal`: what the client is told if the leader refuses it.
    fn forward(&mut self, mut submit: Submit, refusal: Option<ErrorCode>, cx: &mut Context<'_>) {
        let Submit { origin, session, op, ref body, ref ids, .. } = submit;
        if ids_bytes(ids) > self.settings.field_bytes_max {
            // The leader would close its link to this server for such a long list. Leaving identities out could change
            // what the request may do.
            tracing::debug!(%session, "a client's identities are too long for the leader: its connection is closed");
            return disconnect(origin, &self.role, cx);
        }
        if self.exceeds_apache_limit(body) && self.role.learner().leader_ability() == Ability::PlainZab {
            if let Some(left_out) = cx.core.telemetry.session_log.allow(cx.now.mono) {
                tracing::warn!(
                    code = "RK4006", %session, bytes = body.len(), left_out,
                    "closing a client's connection: its request is too long for the Apache leader, which ignores jute.maxbuffer in zoo.cfg"
                );
            }
            return disconnect(origin, &self.role, cx);
        }
        if op == OpCode::CloseSession {
            submit.body = Bytes::new();
        }
        let request = if op == OpCode::Sync { Request::Sync(submit) } else { Request::Write(submit, refusal) };
        self.requests.send(request, self.role.learner(), cx);
    }

    /// (3) A request of a learner's client, in the order in which the learner has sent it.
    pub(super) fn on_forwarded(&mut self, link: LinkId, request: Forwarded, ids: AuthIds, cx: &mut Context<'_>) {
        self.resume_reconfig_of(request.session, cx);
        let (core, now) = (&mut *cx.core, cx.now);
        let Forwarded { session, cxid, op, body } = request;
        let Some(op) = OpCode::from_i32(op) else {
            tracing::warn!(code = "RK3106", %session, op, "a learner forwarded an unknown operation: refused");
            let submit = remote_submit(session, cxid, OpCode::Error, body, ids);
            return core.refuse(&submit, ErrorCode::Unimplemented, now);
        };
        let lives = core.sessions.table.contains(session) && !core.sessions.table.is_closing(session);
        if op == OpCode::Error {
            // A follower says this of a client of one of its observers. It may not know yet that the session has ended.
            let code = if lives { ErrorCode::SessionMoved } else { ErrorCode::SessionExpired };
            return core.refuse(&remote_submit(session, cxid, op, body, ids), code, now);
        }
        if op == OpCode::CreateSession && self.clients.is_id_taken(session, core) {
            // No learner asks twice: what it asks again in a new epoch was never ordered. Its client is disconnected.
            if let Some(left_out) = core.telemetry.session_log.allow(now.mono) {
                tracing::warn!(code = "RK3206", %session, left_out, "refused a duplicate session id from a member");
            }
            return core.refuse(&remote_submit(session, cxid, op, body, ids), ErrorCode::SessionMoved, now);
        }
        // Apache waits for the learner's next ping to know that the session lives, and may be too late.
        core.sessions.table.vouch(session, core.sessions.clock.now(), None);
        if op == OpCode::Sync {
            self.send_proposals(cx); // The answer must come behind the proposals before it.
            let leader = self.role.leader();
            return cx.steps.leader(|out| leader.sync(link, out));
        }
        if op == OpCode::CreateSession {
            let timeout_ms = Reader::new(&body).i32().unwrap_or(core.settings.tick_ms as i32 * 2);
            core.sessions.ids.note_new(session);
            core.note_session_before(core.zxids.proposed.next(), session);
            core.sessions.table.open(session, timeout_ms, core.sessions.clock.now());
            core.sessions.table.set_owner(session, Some(Owner::Learner(link)));
            let (zxid, changes) = core.propose(session, cxid, &Admitted::create_session(timeout_ms), now);
            return core.waiting.push(Entry { zxid, changes, answer: None });
        }
        if op == OpCode::CloseSession && lives {
            let is_elsewhere = core.sessions.table.owner(session).is_some_and(|owner| owner != Owner::Learner(link));
            // The end may be a client's wish, the operator's, or an expiry at the learner: all look the same. If a
            // connection of this server has the session by now, it did not ask for the end.
            core.end_session_for(session, cxid, &ids, now);
            if cxid == Xid::default() && is_elsewhere {
                self.role.leader().note_expiry_of(session, core.zxids.proposed);
            }
            return;
        }
        let submit = remote_submit(session, cxid, op, body, ids);
        let owner = core.sessions.table.owner(session);
        if owner.is_none() && op != OpCode::CloseSession && self.clients.may_be_local_elsewhere(session, core) {
            self.order(&submit, cx);
            return;
        }
        if !lives {
            return core.refuse(&submit, ErrorCode::SessionExpired, now);
        }
        match owner {
            None => core.sessions.table.set_owner(session, Some(Owner::Learner(link))),
            Some(owner) if owner == Owner::Learner(link) => {}
            Some(_) if reclaim_session(session, link, self.role.learners(), core) => {}
            Some(_) => return core.refuse(&submit, ErrorCode::SessionMoved, now),
        }
        self.order(&submit, cx);
    }

    /// (4) Validates a request and proposes its transaction. The client may be connected to any member. Returns
    /// whether it is a sync, which has no transaction.
    fn order(&mut self, submit: &Submit, cx: &mut Context<'_>) -> bool {
        if self.exceeds_apache_limit(&submit.body) {
            self.review_peers(cx.core);
        }
        let request = || request::Request::decode(submit.op, Reader::new(&submit.body));
        if submit.op == OpCode::Reconfig
            && let Ok(request::Request::Reconfig(request)) = &request()
        {
            self.reconfigure(submit, request, cx);
            return false;
        }
        if submit.op != OpCode::Sync || request().is_err() {
            let ephemerals = self.clients.may_own_ephemerals(submit.session, &self.settings, cx.core);
            cx.core.order(submit, ephemerals, cx.now);
            return false;
        }
        answer_when_confirmed(self.role.leader(), submit.origin, sync_answer(submit).kind, cx);
        true
    }

    /// (5) Sends the followers everything that was ordered in this turn.
    pub(super) fn send_proposals(&mut self, cx: &mut Context<'_>) {
        self.send_writer_notes(cx);
        let Core { proposals, telemetry, .. } = &mut *cx.core;
        if proposals.unsent.is_empty() {
            return;
        }
        telemetry.metrics.count_by(Counter::ProposalCount, proposals.unsent.len() as u64);
        let leader = self.role.leader();
        proposals.unsent.iter().for_each(|(_, record)| telemetry.proposal_sizes.add(record.len()));
        cx.steps.leader(|out| leader.propose(proposals.unsent.drain(..), out));
    }

    /// (6) A transaction of the leader is applied to the tree, which runs ahead of the shards' trees, and is logged.
    pub(super) fn on_proposal(&mut self, zxid: Zxid, record: Bytes, cx: &mut Context<'_>) {
        let mut amended = None;
        let upgraded = match self.apply_proposal(zxid, &record, &mut amended, cx) {
            Ok(upgraded) => upgraded,
            Err(fault) => return self.leave_role(&format!("transaction {zxid}: {fault}"), cx),
        };
        let record = amended.map_or(record, Bytes::from);
        cx.core.zxids.proposed = zxid;
        cx.core.tree.checkpoint(zxid);
        if self.settings.logs() && !matches!(cx.core.storage.lineage, LineageState::Apart) {
            cx.core.log_record(zxid, &record, cx.now);
        }
        self.learner_sync.on_logged(zxid, record);
        while let Some(handshake) = upgraded.and_then(|session| self.requests.take_handshake(session, State::Held)) {
            Held::of(Request::Handshake(handshake)).into_iter().for_each(|held| self.submit_held(held, cx));
        }
    }

    /// Returns a local session of this server, if the transaction makes it a global one. `amended` gets the record
    /// that is to be logged, if that is another one.
    fn apply_proposal(
        &mut self,
        zxid: Zxid,
        record: &[u8],
        amended: &mut Option<Vec<u8>>,
        cx: &mut Context<'_>,
    ) -> Result<Option<SessionId>, BadProposal> {
        let core = &mut cx.core;
        let txn::Entry { header, txn, digest } =
            txn::decode(record).map_err(|malformed| BadProposal::Malformed(malformed.0))?;
        if header.zxid != zxid {
            return Err(BadProposal::OtherZxid(header.zxid));
        }
        let mut changes = Changes::new();
        let mut answer = self.apply_and_answer(&header, &txn, &mut changes, core);
        let Following { learner, sync, .. } = self.role.following();
        let is_advice = || leader_ability(learner, &self.peers, &self.voting) == Ability::PlainZab;
        match sync.check_digest(zxid, digest, is_advice, core, cx.now.mono) {
            DigestCheck::Agrees => {}
            DigestCheck::Tolerated => txn::encode(amended.insert(Vec::new()), &header, &txn, None),
            DigestCheck::Disputed => {
                self.voting.dispute(zxid);
                return Err(BadProposal::DigestMismatch);
            }
        }
        core.telemetry.note_digest(zxid, core.tree.digest());
        let mut upgraded = None;
        match txn {
            Txn::CreateSession { timeout_ms } => {
                // The id may also be one that this server gave before its disk was lost.
                match self.is_in_epoch() {
                    true => core.sessions.ids.note_new(header.session),
                    false => core.sessions.ids.note(header.session),
                }
                core.note_session_before(zxid, header.session);
                core.sessions.table.open(header.session, timeout_ms, core.sessions.clock.at(cx.now.mono));
                if let Some(Answer { to, .. }) = &answer {
                    core.sessions.table.set_owner(header.session, Some(Owner::Conn(*to)));
                }
                if let Some(link) = self.role.following().take_opening(header.session) {
                    core.sessions.table.set_owner(header.session, Some(Owner::Learner(link)));
                }
                upgraded = self.clients.finish_upgrade(header.session, core).then_some(header.session);
            }
            Txn::CloseSession { .. } => {
                core.note_session_before(zxid, header.session);
                let owner = core.sessions.table.close(header.session).and_then(Owner::conn);
                self.requests.forget_writes(header.session);
                self.moves.forget(header.session);
                core.sessions.ended.iter_mut().for_each(|ended| ended.note(header.session));
                // A client that has closed its session is answered. One whose session has expired is disconnected.
                answer = answer.or(owner.map(|to| Answer { to, kind: AnswerKind::Hangup }));
            }
            Txn::Reconfig { .. } => self.on_view_logged(cx),
            Txn::Error { code } if header.cxid == MOVE_XID && code == ErrorCode::SessionMoved.code() => {
                self.requests.for_handshakes(header.session, |it| {
                    (it.move_count, it.last_move) = (it.move_count.saturating_add(1), zxid)
                });
                let are_moves_logged = self.role.learner().leader_ability() >= Ability::LogsMoves;
                // The transactions that follow are those of the new connection, which may use the same xids. Apache's
                // observer master confirms a move before it passes the move on: there the connection may be the new one.
                let left = self.moves.on_moved(header.session, core).filter(|_| are_moves_logged);
                answer = left.map(|to| Answer { to, kind: AnswerKind::Hangup }).or(answer);
            }
            Txn::Error { .. } if header.cxid.0 == 0 => _ = self.role.following().take_opening(header.session),
            _ => {}
        }
        cx.core.waiting.push(Entry { zxid, changes, answer });
        Ok(upgraded)
    }

    /// (7) Everything durable may be acknowledged, unless memory holds another lineage than the disk.
    pub(super) fn on_durable(&mut self, cx: &mut Context<'_>) {
        if let Some(durable) = cx.core.storage.durable() {
            match &mut self.role {
                Role::Leading(leader) => cx.steps.leader(|out| {
                    leader.on_own_durable(&durable, out);
                    self.early_commit_from_us.into_iter().for_each(|least_us| leader.tell_durable(least_us, out));
                }),
                Role::Following(following) => cx.steps.learner(|out| following.learner.on_durable(&durable, out)),
                Role::Resting | Role::Looking => {} // The next vote will tell it.
            }
        }
        if let Role::Following(following) = &mut self.role {
            following.sync.ack_when_durable(&mut following.learner, cx);
        }
    }

    /// (8) The leader has read packets of a learner, which may have been ACKs.
    pub(super) fn count_acks(&mut self, cx: &mut Context<'_>) {
        self.leases.renew_as_leader(&self.role, self.service(), cx);
        cx.steps.leader(|out| self.role.leader().commit(out));
    }

    /// A quorum has everything up to `zxid` on disk: it is committed.
    pub(super) fn on_quorum(&mut self, zxid: Zxid, record: Bytes, core: &mut Core) {
        core.telemetry.metrics.count(Counter::CommitCount);
        core.zxids.committed = zxid;
        self.learner_sync.push_committed(zxid, record);
    }

    /// (9) At the end of a turn, a follower commits what its leader's disk and its own have.
    #[inline]
    pub(super) fn commit_early(&mut self, cx: &mut Context<'_>) {
        while let Role::Following(following) = &self.role
            && let Some(zxid) =
                self.learner_sync.first_uncommitted().filter(|it| *it <= following.learner.quorum_point())
            && following.awaits_commit(zxid)
            && self.early_commit_from_us.is_some()
            && mark("a follower commits early")
        {
            self.on_commit(zxid, cx);
        }
    }

    /// (9) `zxid` is committed.
    pub(super) fn on_commit(&mut self, zxid: Zxid, cx: &mut Context<'_>) {
        let following = self.role.following();
        let designated = following.take_designated();
        if !following.advance_committed(zxid) {
            return; // It was committed early, or when this server was synchronized.
        }
        if !following.is_live() {
            return; // UPTODATE commits it.
        }
        let Some(record) = self.learner_sync.take_uncommitted(zxid) else {
            return self.leave_role("the leader commits out of order", cx);
        };
        cx.core.zxids.committed = zxid;
        following.inform_observers(zxid, &record, designated, cx);
        self.learner_sync.push_committed(zxid, record);
        if self.settings.reconfig.is_some() {
            self.activate_through(zxid, designated, cx);
        }
    }
}

/// A request that no connection of this server waits for.
fn remote_submit(session: SessionId, xid: Xid, op: OpCode, body: Bytes, ids: AuthIds) -> Submit {
    Submit { origin: Origin::ELSEWHERE, session, xid, op, body, ids }
}

/// Why a learner cannot take a transaction of its leader.
enum BadProposal {
    Malformed(&'static str),
    OtherZxid(Zxid),
    DigestMismatch,
}

impl fmt::Display for BadProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadProposal::Malformed(what) => f.write_str(what),
            BadProposal::OtherZxid(zxid) => write!(f, "it carries zxid {zxid}"),
            BadProposal::DigestMismatch => f.write_str("the tree's digest is not the one the leader has"),
        }
    }
}

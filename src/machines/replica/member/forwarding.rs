//! Requests of this server's clients that are on their way to the leader and back.
//!
//! A write comes back as a transaction with the same session and cxid; a `sync` as the oldest unanswered SYNC; a
//! session's renewal by its id. A transaction that matches nothing is somebody else's: never an error
//! (ZOOKEEPER-2684).
//!
//! Some clients count their xids anew on each connection, so a session that comes back may use a cxid twice. What its
//! old connection asked therefore stays in line: every forwarded request becomes exactly one transaction, in order,
//! and those of another member's connection come before the leader confirms the session's move to this one.
//!
//! Each question is kept as it was asked until it is answered, for the leader's next epoch
//! (`handing_over.rs`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Connect, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, ids_bytes};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_zab::{Learner, LearnerEffect};

use super::{Member, Turn};
use crate::replica::core::{Core, sync_echo};

/// A question for the leader.
#[derive(Debug)]
pub enum Question {
    Request(Forwarded, AuthIds),
    /// Whether a session lives, and its timeout in milliseconds.
    Renewal(SessionId, i32),
}

impl Question {
    pub fn ask(&self, learner: &mut Learner, out: &mut Vec<LearnerEffect>) {
        match self {
            Question::Request(request, ids) => learner.forward(request, ids, out),
            Question::Renewal(session, timeout_ms) => learner.revalidate(*session, *timeout_ms, out),
        }
    }
}

/// An unanswered question, and the one who waits for the answer.
#[derive(Debug)]
struct Asked<T> {
    /// Counts all questions, in the order in which they left.
    place: u64,
    question: Question,
    by: T,
}

/// One forwarded write.
#[derive(Debug)]
pub struct Pending {
    /// The connection that waits for it; `None` if this server asked on its own account.
    pub asker: Option<Origin>,
    pub xid: Xid,
    pub op: OpCode,
    /// The negotiated timeout of a new session.
    pub timeout_ms: i32,
    /// The error for the client if the leader refuses the request. This server knows the reason better than the leader.
    pub refusal: Option<ErrorCode>,
}

/// The one who waits for an answer of the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    Client(Origin),
    /// An observer that learns from this server, for a client of its own.
    Observer(LinkId),
}

/// A client wants to go on with its session, and the leader has to say whether that session is alive.
#[derive(Debug)]
pub struct Renewal {
    pub asker: Asker,
    pub timeout_ms: i32,
}

/// A forwarded `sync`.
#[derive(Debug)]
pub enum PendingSync {
    /// The request to answer with `body` once the leader has answered.
    Client {
        session: SessionId,
        origin: Origin,
        xid: Xid,
        body: Body,
    },
    Observer(LinkId),
}

/// Lives on: the replication core of a learner.
#[derive(Default)]
pub struct Forwarding {
    writes: BTreeMap<SessionId, VecDeque<Asked<Pending>>>,
    syncs: VecDeque<Asked<PendingSync>>,
    renewals: BTreeMap<SessionId, VecDeque<Asked<Renewal>>>,
    asked_count: u64,
    /// Handshakes for sessions that are on their way into the log.
    held: BTreeMap<SessionId, Vec<Connect>>,
}

impl Forwarding {
    /// Forgets all questions: the clients that asked them are disconnected.
    pub fn clear(&mut self) {
        *self = Forwarding::default();
    }

    fn asked<T>(&mut self, question: Question, by: T) -> Asked<T> {
        self.asked_count += 1;
        Asked { place: self.asked_count, question, by }
    }

    pub fn write(&mut self, session: SessionId, question: Question, pending: Pending) {
        let asked = self.asked(question, pending);
        self.writes.entry(session).or_default().push_back(asked);
    }

    /// All questions that the leader has not answered, in their order.
    pub fn unanswered(&self) -> Vec<&Question> {
        let writes = self.writes.values().flatten().map(|asked| (asked.place, &asked.question));
        let syncs = self.syncs.iter().map(|asked| (asked.place, &asked.question));
        let renewals = self.renewals.values().flatten().map(|asked| (asked.place, &asked.question));
        let all: BTreeMap<u64, &Question> = writes.chain(syncs).chain(renewals).collect();
        all.into_values().collect()
    }

    /// The links of observers that learn from this server end: nobody waits for those answers any more.
    pub fn forget_observers(&mut self) {
        self.syncs.retain(|asked| !matches!(asked.by, PendingSync::Observer(_)));
        for renewals in self.renewals.values_mut() {
            renewals.retain(|asked| !matches!(asked.by.asker, Asker::Observer(_)));
        }
        self.renewals.retain(|_, renewals| !renewals.is_empty());
    }

    /// The request that this transaction comes from, and the one who waits for it, if this server forwarded it.
    pub fn take_write(&mut self, session: SessionId, cxid: Xid) -> Option<(Question, Pending)> {
        let waiting = self.writes.get_mut(&session)?;
        if waiting.front()?.by.xid != cxid {
            return None;
        }
        let asked = waiting.pop_front();
        if waiting.is_empty() {
            self.writes.remove(&session);
        }
        asked.map(|asked| (asked.question, asked.by))
    }

    /// The session is closed: no more transactions of it will come.
    pub fn forget(&mut self, session: SessionId) {
        self.writes.remove(&session);
    }

    /// Remembers a `sync` that the leader will answer.
    pub fn sync(&mut self, question: Question, pending: PendingSync) {
        let asked = self.asked(question, pending);
        self.syncs.push_back(asked);
    }

    pub fn take_sync(&mut self) -> Option<PendingSync> {
        self.syncs.pop_front().map(|asked| asked.by)
    }

    /// Whether the leader still owes this session an answer.
    pub fn is_waiting(&self, session: SessionId) -> bool {
        let is_its = |sync: &Asked<PendingSync>| matches!(&sync.by, PendingSync::Client { session: asker, .. } if *asker == session);
        self.writes.contains_key(&session) || self.syncs.iter().any(is_its)
    }

    /// A handshake that has to wait until its session is in the log.
    pub fn hold(&mut self, connect: Connect) {
        self.held.entry(connect.session).or_default().push(connect);
    }

    pub fn take_held(&mut self, session: SessionId) -> Vec<Connect> {
        self.held.remove(&session).unwrap_or_default()
    }

    pub fn renewal(&mut self, session: SessionId, question: Question, renewal: Renewal) {
        let asked = self.asked(question, renewal);
        self.renewals.entry(session).or_default().push_back(asked);
    }

    /// Whether the session has a newer connection than `by`. Then requests of `by` come too late: its client may have sent
    /// newer ones through another member since.
    pub fn is_left(&self, session: SessionId, by: Asker) -> bool {
        let asked = self.renewals.get(&session).and_then(VecDeque::back).map(|asked| asked.by.asker);
        let held = self.held.get(&session).and_then(|held| held.last()).map(|connect| Asker::Client(connect.origin));
        held.or(asked).is_some_and(|latest| latest != by)
    }

    pub fn take_renewal(&mut self, session: SessionId) -> Option<Renewal> {
        let waiting = self.renewals.get_mut(&session)?;
        let asked = waiting.pop_front();
        if waiting.is_empty() {
            self.renewals.remove(&session);
        }
        asked.map(|asked| asked.by)
    }

    /// Whether the leader owes this server's own clients nothing.
    pub fn is_settled(&self) -> bool {
        self.writes.is_empty()
            && self.syncs.iter().all(|asked| matches!(asked.by, PendingSync::Observer(_)))
            && self.renewals.values().flatten().all(|asked| matches!(asked.by.asker, Asker::Observer(_)))
    }

    /// How many forwarded requests are unanswered, for the operator.
    pub fn outstanding_count(&self) -> usize {
        self.writes.values().map(VecDeque::len).sum::<usize>() + self.syncs.len()
    }
}

impl Member {
    /// A client's request that only the leader can order. `refusal`: what the client is told if the leader refuses it.
    pub fn forward(&mut self, submit: Submit, refusal: Option<ErrorCode>, turn: &mut Turn<'_>) {
        let Submit { origin, session, xid, op, body, ids } = submit;
        if ids_bytes(&ids) > self.settings.field_bytes_max {
            // The leader would close its link to this server for such a long list. Leaving identities out could change what the
            // request may do.
            tracing::debug!(%session, "a client's identities are too long for the leader: its connection is closed");
            return self.hang_up(origin, turn);
        }
        let body = if op == OpCode::CloseSession { Bytes::new() } else { body };
        let request = Forwarded { session, cxid: xid, op: op.code(), body };
        if op == OpCode::Sync {
            let body = sync_echo(&request.body);
            return self.forward_sync(request, ids, PendingSync::Client { session, origin, xid, body });
        }
        let pending = Pending { asker: Some(origin), xid, op, timeout_ms: 0, refusal };
        self.forward_write(request, ids, pending);
    }

    fn forward_write(&mut self, request: Forwarded, ids: AuthIds, pending: Pending) {
        let (session, question) = (request.session, Question::Request(request, ids));
        self.ask(&question);
        self.forwarding.write(session, question, pending);
    }

    /// Forwards a `sync`. The leader answers it behind everything that was asked before.
    pub fn forward_sync(&mut self, request: Forwarded, ids: AuthIds, pending: PendingSync) {
        let question = Question::Request(request, ids);
        self.ask(&question);
        self.forwarding.sync(question, pending);
    }

    /// A client has come here with its session: asks the leader whether that session is alive.
    pub fn forward_renewal(&mut self, session: SessionId, renewal: Renewal) {
        let question = Question::Renewal(session, renewal.timeout_ms);
        self.ask(&question);
        self.forwarding.renewal(session, question, renewal);
    }

    fn ask(&mut self, question: &Question) {
        let learner = self.role.learner();
        self.steps.learner(|out| question.ask(learner, out));
    }

    /// A new epoch has begun: what was not answered in the last one is asked again, in its old order.
    pub fn ask_again(&mut self) {
        let learner = self.role.learner();
        self.steps.learner(|out| self.forwarding.unanswered().iter().for_each(|question| question.ask(learner, out)));
    }

    /// A handshake. The leader opens new sessions, and confirms old ones.
    pub fn connect_through_leader(&mut self, connect: &Connect, core: &mut Core) {
        let (origin, timeout_ms) = (connect.origin, connect.timeout_ms);
        if connect.session != SessionId::NONE {
            return self.forward_renewal(connect.session, Renewal { asker: Asker::Client(origin), timeout_ms });
        }
        self.forward_create_session(core.new_session_id(), timeout_ms, Some(origin));
    }

    /// Asks the leader to make a local session a global one. `asker` is told when that is done.
    pub fn forward_create_session(&mut self, session: SessionId, timeout_ms: i32, asker: Option<Origin>) {
        let op = OpCode::CreateSession;
        let body = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
        let request = Forwarded { session, cxid: Xid(0), op: op.code(), body };
        let pending = Pending { asker, xid: Xid(0), op, timeout_ms, refusal: None };
        self.forward_write(request, AuthIds::default(), pending);
    }

    /// The leader's answer about a session.
    pub fn on_revalidated(&mut self, session: SessionId, valid: bool, turn: &mut Turn<'_>) {
        let Some(Renewal { asker, timeout_ms }) = self.forwarding.take_renewal(session) else {
            return; // The observer that asked is gone.
        };
        let core = &mut turn.core;
        let origin = match asker {
            Asker::Client(origin) => origin,
            Asker::Observer(link) => return self.observer_renewed(link, (session, timeout_ms), valid, core),
        };
        match (valid, core.sessions.contains(session)) {
            (true, true) => {}
            // Behind the commit of its end, which Apache's leader does not wait for.
            (false, false) => return core.answer(origin, AnswerKind::Refused),
            // This server has not heard of its beginning or its end yet. The client asks again.
            _ => return core.answer_now(origin, AnswerKind::Hangup, turn.out),
        }
        core.give_session(session, Owner::Conn(origin));
        core.sessions.touch(session, core.hearing.now(), timeout_ms);
        core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, turn.out);
    }

    /// The leader has answered the oldest `sync`.
    pub fn on_synced(&mut self, turn: &mut Turn<'_>) {
        match self.forwarding.take_sync() {
            Some(PendingSync::Client { origin, xid, body, .. }) => {
                turn.core.answer_now(origin, AnswerKind::Reply { xid, error: None, body }, turn.out);
            }
            Some(PendingSync::Observer(link)) => {
                let master = self.role.following().master();
                self.steps.hear(|out| master.synced(link, out));
            }
            None => {} // The observer that asked in an earlier epoch is gone.
        }
    }

    /// Applies a transaction judged by the leader. Returns what its client is answered, if it has one here.
    pub fn apply(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        core: &mut Core,
    ) -> Option<Answer> {
        let pending = self.forwarding.take_write(header.session, header.cxid);
        let Some((question, Pending { asker: Some(origin), xid, op, timeout_ms, refusal })) = pending else {
            // A snapshot of the reference may show what follows it: the digest tells whether all is well.
            let _ = core.tree.apply(header, txn, changes);
            return None;
        };
        let reply = |error, body| AnswerKind::Reply { xid, error, body };
        let refused = || match &question {
            Question::Request(request, _) => Body::Refused(request.body.clone()),
            Question::Renewal(..) => Body::None,
        };
        let kind = match txn {
            Txn::Error { .. } if refusal.is_some() => reply(refusal, refused()),
            Txn::Error { code } => match ErrorCode::from_code(*code) {
                // Not an answer but the end of this connection (parity SE-21).
                Some(ErrorCode::SessionExpired | ErrorCode::SessionMoved) => AnswerKind::Hangup,
                error => reply(Some(error.unwrap_or(ErrorCode::RuntimeInconsistency)), refused()),
            },
            Txn::CreateSession { .. } => {
                let _ = core.tree.apply(header, txn, changes);
                AnswerKind::Granted { session: header.session, timeout_ms }
            }
            Txn::Multi(ops) => reply(None, core.apply_multi(header, ops, refusal, changes)),
            txn => {
                let _ = core.tree.apply(header, txn, changes);
                reply(None, core.reply_body(op, changes))
            }
        };
        let answer = Answer { to: origin, kind };
        if core.settings.audits
            && let Question::Request(Forwarded { session, body, .. }, ids) = question
        {
            core.note(&Submit { origin, session, xid, op, body, ids }, header.zxid, &answer);
        }
        Some(answer)
    }
}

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
//!
//! Each request is kept until it is answered, so that it can be sent again in the next epoch (`epoch_change/`,
//! `clients/election_hold.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Connect, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, Revalidated};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{Learner, LearnerEffect};

use super::following::Following;
use super::matching::may_have_caused;
use crate::replica::core::{Core, MOVE_XID, sync_echo};
use crate::replica::member::clients::abandoned::Abandoned;
use crate::replica::member::clients::grants::Grants;
use crate::replica::member::clients::sessions::Clients;
use crate::replica::member::epoch_change::homes::reclaim_session;
use crate::replica::member::events::Context;

/// Lives on: the replication core of a learner.
#[derive(Default)]
pub struct Forwarding {
    writes: BTreeMap<SessionId, VecDeque<InFlight<PendingWrite>>>,
    syncs: VecDeque<InFlight<PendingSync>>,
    /// The syncs up to this place were followed by a write that has this zxid, oldest first. Empty without syncs.
    overtaken: VecDeque<(u64, Zxid)>,
    revalidations: BTreeMap<SessionId, VecDeque<InFlight<PendingRevalidation>>>,
    sent_count: u64,
    /// Writes whose transactions have come, until they are committed: a cut makes them unanswered again.
    proposed: VecDeque<(Zxid, InFlight<PendingWrite>)>,
    /// The same for the requests that this server has ordered as the leader.
    ordered: VecDeque<(Zxid, Submit)>,
    /// Handshakes for sessions that are on their way into the log.
    held: BTreeMap<SessionId, Vec<Connect>>,
}

/// An unanswered request, and what to do with its answer.
#[derive(Debug)]
struct InFlight<T> {
    /// Counts all requests, in the order in which they left.
    place: u64,
    request: LeaderRequest,
    pending: T,
}

#[derive(Debug)]
enum LeaderRequest {
    Forwarded(Forwarded, AuthIds),
    /// Asks whether a session lives; with its timeout in milliseconds.
    Revalidate(SessionId, i32),
}

impl LeaderRequest {
    fn ids(&self) -> Option<&AuthIds> {
        match self {
            LeaderRequest::Forwarded(_, ids) => Some(ids),
            LeaderRequest::Revalidate(..) => None,
        }
    }

    fn send(&self, learner: &mut Learner, out: &mut Vec<LearnerEffect>) {
        match self {
            LeaderRequest::Forwarded(request, ids) => learner.forward(request, ids, out),
            LeaderRequest::Revalidate(session, timeout_ms) => learner.revalidate(*session, *timeout_ms, out),
        }
    }
}

#[derive(Debug)]
pub struct PendingWrite {
    /// The connection that waits for it; `None` if this server asked on its own account.
    pub client: Option<Origin>,
    pub xid: Xid,
    pub op: OpCode,
    /// The negotiated timeout of a new session.
    pub timeout_ms: i32,
    /// The error for the client if the leader refuses the request. This server knows the reason better than the leader.
    pub refusal: Option<ErrorCode>,
}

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

impl PendingSync {
    fn into_answer(self) -> Option<Answer> {
        let PendingSync::Client { origin, xid, body, .. } = self else { return None };
        Some(Answer { to: origin, kind: AnswerKind::Reply { xid, error: None, body } })
    }
}

#[derive(Debug)]
struct PendingRevalidation {
    requester: Requester,
    timeout_ms: i32,
    /// The moves of the session that have been logged since.
    move_count: u32,
    last_move: Zxid,
}

/// A request that the last leader has left unanswered, for this server to order.
pub enum Unanswered {
    Write(Submit),
    Sync(Answer),
    Handshake(Connect),
    Upgrade { session: SessionId, timeout_ms: i32 },
}

/// The one who waits for an answer of the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Requester {
    Client(Origin),
    /// An observer that learns from this server, for a client of its own.
    Observer(LinkId),
}

fn creation(session: SessionId, timeout_ms: i32, client: Option<Origin>) -> (Forwarded, PendingWrite) {
    let (op, xid) = (OpCode::CreateSession, Xid(0));
    let body = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
    (Forwarded { session, cxid: xid, op: op.code(), body }, PendingWrite { client, xid, op, timeout_ms, refusal: None })
}

// To the leader.
impl Forwarding {
    pub fn write(
        &mut self,
        request: Forwarded,
        ids: AuthIds,
        pending: PendingWrite,
        learner: &mut Learner,
        cx: &mut Context<'_>,
    ) {
        let session = request.session;
        let sent = self.send(LeaderRequest::Forwarded(request, ids), pending, learner, cx);
        self.writes.entry(session).or_default().push_back(sent);
    }

    /// The leader answers a `sync` behind everything that was sent before.
    pub fn sync(
        &mut self,
        request: Forwarded,
        ids: AuthIds,
        pending: PendingSync,
        learner: &mut Learner,
        cx: &mut Context<'_>,
    ) {
        let sent = self.send(LeaderRequest::Forwarded(request, ids), pending, learner, cx);
        self.syncs.push_back(sent);
    }

    /// A client has come with its session: asks the leader whether that session is alive.
    pub fn revalidate(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        requester: Requester,
        learner: &mut Learner,
        cx: &mut Context<'_>,
    ) {
        let pending = PendingRevalidation { requester, timeout_ms, move_count: 0, last_move: Zxid::ZERO };
        let sent = self.send(LeaderRequest::Revalidate(session, timeout_ms), pending, learner, cx);
        self.revalidations.entry(session).or_default().push_back(sent);
    }

    /// Asks the leader to open a global session. `client` is told when that is done.
    pub fn create_session(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        client: Option<Origin>,
        learner: &mut Learner,
        cx: &mut Context<'_>,
    ) {
        let (request, pending) = creation(session, timeout_ms, client);
        self.write(request, AuthIds::default(), pending, learner, cx);
    }

    fn send<T>(
        &mut self,
        request: LeaderRequest,
        pending: T,
        learner: &mut Learner,
        cx: &mut Context<'_>,
    ) -> InFlight<T> {
        cx.steps.learner(|out| request.send(learner, out));
        self.sent_count += 1;
        InFlight { place: self.sent_count, request, pending }
    }

    /// As observer master: passes on a request of an observer's client. The observer keeps track of its writes itself.
    pub fn relay(
        &mut self,
        link: LinkId,
        mut request: Forwarded,
        ids: AuthIds,
        following: &mut Following,
        cx: &mut Context<'_>,
    ) {
        if OpCode::from_i32(request.op) == Some(OpCode::Sync) {
            return self.sync(request, ids, PendingSync::Observer(link), &mut following.learner, cx);
        }
        let session = request.session;
        let moved = cx.core.sessions.table.owner(session).is_some_and(|owner| owner != Owner::Learner(link))
            && !reclaim_session(session, link, following.master().learners(), cx.core);
        // The upgrade of a local session is the observer's own request, not its client's.
        let is_upgrade = request.op == OpCode::CreateSession.code();
        // So is the end of a session by the operator.
        let is_operators = (request.op, request.cxid) == (OpCode::CloseSession.code(), Xid::default())
            && ids.iter().any(|id| id.scheme == SUPER);
        if !is_upgrade && !is_operators && (moved || self.is_superseded(session, Requester::Observer(link))) {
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

    /// A new epoch has begun: all that the last one has left unanswered is sent again, in its old order.
    pub fn resend(&mut self, learner: &mut Learner, cx: &mut Context<'_>) {
        self.revalidations
            .values_mut()
            .flatten()
            .for_each(|sent| (sent.pending.move_count, sent.pending.last_move) = (0, Zxid::ZERO));
        let writes = self.writes.values().flatten().map(|sent| (sent.place, &sent.request));
        let syncs = self.syncs.iter().map(|sent| (sent.place, &sent.request));
        let revalidations = self.revalidations.values().flatten().map(|sent| (sent.place, &sent.request));
        let mut all = Vec::from_iter(writes.chain(syncs).chain(revalidations));
        all.sort_by_key(|(place, _)| *place);
        cx.steps.learner(|out| all.into_iter().for_each(|(_, request)| request.send(learner, out)));
    }
}

// Requests that are ordered, and not committed.
impl Forwarding {
    /// This server has ordered a request of its own client. `zxid`: its last proposal since.
    #[inline]
    pub fn on_ordered(&mut self, zxid: Zxid, submit: Submit) {
        self.ordered.push_back((zxid, submit));
    }

    #[inline]
    pub fn forget_released(&mut self, core: &Core) {
        while self.proposed.pop_front_if(|(zxid, _)| *zxid <= core.zxids.released).is_some() {}
        // A sync has no zxid of its own, but each request has one entry.
        while self.ordered.len() > core.waiting.entry_count() {
            self.ordered.pop_front();
        }
    }

    /// This server leads no more. Its clients' requests count as if it had forwarded them.
    pub fn on_deposed(&mut self, cx: &mut Context<'_>) {
        let (mut syncs, mut writes) = (BTreeMap::new(), BTreeSet::new());
        for (zxid, submit) in &self.ordered {
            let key = (submit.origin, submit.xid.0, *zxid);
            if submit.op == OpCode::Sync {
                syncs.insert(key, 0);
            } else if *zxid > cx.core.zxids.released && mark("a deposed leader tells writes from syncs") {
                writes.insert(key);
            }
        }
        cx.core.waiting.take_answers(|zxid, answer| match answer.kind {
            // A sync has the zxid of the write before it, and a client may give both one xid.
            AnswerKind::Reply { xid, .. } if writes.remove(&(answer.to, xid.0, zxid)) => false,
            AnswerKind::Reply { xid, error: None, .. } => {
                syncs.get_mut(&(answer.to, xid.0, zxid)).map(|count| *count += 1).is_some()
            }
            _ => false,
        });
        for (zxid, Submit { origin, session, xid, op, body, ids }) in std::mem::take(&mut self.ordered) {
            self.sent_count += 1;
            let (place, echo) = (self.sent_count, (op == OpCode::Sync).then(|| sync_echo(&body)));
            let request = LeaderRequest::Forwarded(Forwarded { session, cxid: xid, op: op.code(), body }, ids);
            let Some(body) = echo else {
                self.note_overtaken(place, zxid);
                let pending = PendingWrite { client: Some(origin), xid, op, timeout_ms: 0, refusal: None };
                self.proposed.push_back((zxid, InFlight { place, request, pending }));
                continue;
            };
            if let Some(unanswered @ 1..) = syncs.get_mut(&(origin, xid.0, zxid)) {
                *unanswered -= 1;
                self.syncs.push_back(InFlight {
                    place,
                    request,
                    pending: PendingSync::Client { session, origin, xid, body },
                });
            }
        }
        let others = cx.core.waiting.take_unconfirmed();
        cx.core.waiting.push_overtaken(self.take_overtaken_syncs(cx.core.zxids.committed));
        for Answer { to, .. } in others.into_iter().filter(|it| it.to != Origin::barrier(it.to.shard)) {
            cx.core.answer_now(to, AnswerKind::Hangup, cx.out);
        }
    }

    /// The proposals behind `to` are cut, and these answers with them. Their writes are unanswered again. Returns the
    /// connections that have lost any other answer.
    pub fn on_cut(&mut self, to: Zxid, answers: Vec<(Zxid, Answer)>) -> BTreeSet<Origin> {
        self.overtaken.retain(|(_, zxid)| *zxid <= to);
        let mut again = BTreeMap::new();
        while let Some((zxid, sent)) = self.proposed.pop_back_if(|(zxid, _)| *zxid > to) {
            let LeaderRequest::Forwarded(Forwarded { session, .. }, _) = sent.request else { continue };
            again.insert(zxid, (sent.pending.client, sent.pending.xid));
            self.writes.entry(session).or_default().push_front(sent);
        }
        let is_lost = |(zxid, Answer { to, kind }): &(Zxid, Answer)| match kind {
            AnswerKind::Reply { xid, .. } => {
                *to != Origin::barrier(to.shard) && again.get(zxid) != Some(&(Some(*to), *xid))
            }
            _ => true,
        };
        answers.into_iter().filter(is_lost).map(|(_, answer)| answer.to).collect()
    }

    /// The upgrade of a local session was cut. It is sent again before all else.
    pub fn repeat_upgrade(&mut self, session: SessionId, timeout_ms: i32) {
        let (request, pending) = creation(session, timeout_ms, None);
        let request = LeaderRequest::Forwarded(request, AuthIds::default());
        self.writes.entry(session).or_default().push_front(InFlight { place: 0, request, pending });
    }

    /// Whether a reconfiguration is under way. A leader may keep that request for a while without ordering it.
    pub fn has_reconfig(&self) -> bool {
        self.writes.values().flatten().any(|sent| sent.pending.op == OpCode::Reconfig)
    }
}

// Into the next epoch.
impl Forwarding {
    /// Takes the syncs behind which a write up to `through` has been ordered, each with that write's zxid. Their answers are due right
    /// before that write: all that was committed when they were sent comes before it.
    pub fn take_overtaken_syncs(&mut self, through: Zxid) -> Vec<(Zxid, Answer)> {
        let mut answers = Vec::new();
        while let Some((place, zxid)) = self.overtaken.pop_front_if(|(_, zxid)| *zxid <= through) {
            while let Some(sent) = self.syncs.pop_front_if(|sent| sent.place <= place) {
                answers.extend(sent.pending.into_answer().map(|answer| (zxid, answer)));
            }
        }
        answers
    }

    /// Forgets the requests of connections that have lost their sessions, and closes those. A new leader would not know
    /// that they come too late. Read barriers go, too: they are asked for anew.
    pub fn drop_orphans(&mut self, clients: &Clients, cx: &mut Context<'_>) {
        let mut orphans = Vec::new();
        let mut stays = |session, origin| {
            let stays = clients.connection_of(session, cx.core) == Some(origin);
            orphans.extend((!stays && origin != Origin::barrier(origin.shard)).then_some(origin));
            stays
        };
        self.writes.retain(|session, sent| {
            sent.retain(|it| {
                it.pending.op == OpCode::CreateSession || it.pending.client.is_none_or(|to| stays(*session, to))
            });
            !sent.is_empty()
        });
        self.syncs.retain(|sent| match sent.pending {
            PendingSync::Client { session, origin, .. } => stays(session, origin),
            PendingSync::Observer(_) => false,
        });
        self.overtaken.clear();
        orphans.dedup();
        orphans.into_iter().for_each(|origin| cx.core.answer_now(origin, AnswerKind::Hangup, cx.out));
    }

    /// This server leads now: takes all that is unanswered, in its old order.
    pub fn take_unanswered(&mut self) -> Vec<Unanswered> {
        let Forwarding { writes, syncs, revalidations, held, .. } = std::mem::take(self);
        let handshake = |origin, session, timeout_ms| {
            Unanswered::Handshake(Connect { origin, session, timeout_ms, last_zxid_seen: Zxid::ZERO })
        };
        let mut all = Vec::new();
        for InFlight { place, request, pending } in writes.into_values().flatten() {
            let LeaderRequest::Forwarded(Forwarded { session, body, .. }, ids) = request else { continue };
            let PendingWrite { client, xid, op, timeout_ms, .. } = pending;
            let request = match (client, op) {
                (None, _) => Unanswered::Upgrade { session, timeout_ms },
                (Some(origin), OpCode::CreateSession) => handshake(origin, SessionId::NONE, timeout_ms),
                (Some(origin), _) => Unanswered::Write(Submit { origin, session, xid, op, body, ids }),
            };
            all.push((place, request));
        }
        all.extend(syncs.into_iter().filter_map(|it| Some((it.place, Unanswered::Sync(it.pending.into_answer()?)))));
        for (session, sent) in revalidations {
            all.extend(sent.into_iter().filter_map(|InFlight { place, pending, .. }| match pending.requester {
                Requester::Client(origin) => Some((place, handshake(origin, session, pending.timeout_ms))),
                Requester::Observer(_) => None,
            }));
        }
        all.sort_by_key(|(place, _)| *place);
        all.into_iter()
            .map(|(_, request)| request)
            .chain(held.into_values().flatten().map(Unanswered::Handshake))
            .collect()
    }
}

// From the leader.
impl Forwarding {
    /// Applies a transaction of the leader to the tree. Returns the answer for its client, if that is connected here.
    ///
    /// `is_doubted`: the log shows that the session may have a newer connection on another member.
    pub fn apply(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        core: &mut Core,
        is_doubted: impl Fn() -> bool,
        are_moves_logged: bool,
    ) -> Option<Answer> {
        let (place, sent) = self.take_write(header).map(|sent| (sent.place, (sent.request, sent.pending))).unzip();
        // Servers' own requests have no positive cxid.
        let is_foreign = matches!(&sent, Some((LeaderRequest::Forwarded(request, _), pending))
            if (header.cxid.0 <= 0 || !are_moves_logged || is_doubted()) && !self.may_answer(request, pending, txn));
        // Another connection's transaction does not show how far the leader has read this member's requests.
        let has_lost_session = || {
            let client = sent.as_ref().and_then(|(_, pending)| pending.client);
            core.sessions.table.contains(header.session)
                && core.sessions.client_of(header.session) != client
                && mark("the write of a former connection answers no sync")
        };
        if let Some(place) = place
            && !(self.syncs.is_empty() || is_foreign || header.cxid == MOVE_XID || is_doubted() || has_lost_session())
        {
            self.note_overtaken(place, header.zxid);
        }
        let ids = sent.as_ref().filter(|_| !is_foreign).and_then(|(asked, _)| asked.ids());
        core.writers.on_proposed(header.session, header.zxid, ids, &core.settings.rules.auth);
        let (Some(place), Some((asked, pending @ PendingWrite { client: Some(origin), xid, op, timeout_ms, refusal }))) =
            (place, sent)
        else {
            // Apache's snapshot may show what follows it: the digest tells whether all is well.
            let _ = core.tree.apply(header, txn, changes);
            return None;
        };
        if is_foreign {
            let _ = core.tree.apply(header, txn, changes);
            return Some(Answer { to: origin, kind: AnswerKind::Hangup });
        }
        let reply = |error, body| AnswerKind::Reply { xid, error, body };
        let refused = || match &asked {
            LeaderRequest::Forwarded(request, _) => Body::Refused(request.body.clone()),
            LeaderRequest::Revalidate(..) => Body::None,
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
            && let LeaderRequest::Forwarded(Forwarded { session, body, .. }, ids) = &asked
        {
            core.waiting.note_for_audit(
                &Submit { origin, session: *session, xid, op, body: body.clone(), ids: ids.clone() },
                header.zxid,
                &answer,
            );
        }
        if let AnswerKind::Reply { .. } = answer.kind {
            self.proposed.push_back((header.zxid, InFlight { place, request: asked, pending }));
        }
        Some(answer)
    }

    /// Whether a transaction that may be another connection's can stand for this write. Any failure fits any write, but
    /// it would overtake a sync with the same xid, and the write would get the sync's success.
    fn may_answer(&self, request: &Forwarded, write: &PendingWrite, txn: &Txn<'_>) -> bool {
        let is_its_twin = |sent: &InFlight<_>| matches!(sent.pending, PendingSync::Client { origin, xid, .. } if (Some(origin), xid) == (write.client, write.xid));
        let has_failed = matches!(txn, Txn::Error { .. }) || txn.is_failed_multi();
        may_have_caused(write.op, &request.body, txn) && !(has_failed && self.syncs.iter().any(is_its_twin))
    }

    /// The request that this transaction comes from, if this server has forwarded it.
    fn take_write(&mut self, header: &TxnHeader) -> Option<InFlight<PendingWrite>> {
        let waiting = self.writes.get_mut(&header.session)?;
        let sent = waiting.pop_front_if(|sent| sent.pending.xid == header.cxid)?;
        if waiting.is_empty() {
            self.writes.remove(&header.session);
        }
        Some(sent)
    }

    fn note_overtaken(&mut self, write: u64, zxid: Zxid) {
        let Some(last) = self.syncs.partition_point(|sent| sent.place < write).checked_sub(1) else { return };
        let place = self.syncs[last].place;
        if self.overtaken.back().is_none_or(|(noted, _)| *noted < place) {
            self.overtaken.push_back((place, zxid));
        }
    }

    /// The leader has logged a move of this session.
    pub fn on_moved(&mut self, session: SessionId, zxid: Zxid) {
        for sent in self.revalidations.get_mut(&session).into_iter().flatten() {
            sent.pending.move_count = sent.pending.move_count.saturating_add(1);
            sent.pending.last_move = zxid;
        }
    }

    /// The leader has answered the oldest `sync`.
    pub fn on_synced(&mut self, following: &mut Following, cx: &mut Context<'_>) {
        let sent = self.syncs.pop_front();
        while self.overtaken.pop_front_if(|(place, _)| sent.as_ref().is_none_or(|sent| *place <= sent.place)).is_some()
        {
        }
        match sent.map(|sent| sent.pending) {
            Some(PendingSync::Client { origin, xid, body, .. }) => {
                cx.core.answer_now(origin, AnswerKind::Reply { xid, error: None, body }, cx.out);
            }
            Some(PendingSync::Observer(link)) => cx.steps.master(|out| following.master().synced(link, out)),
            None => {} // The observer that asked in an earlier epoch is gone.
        }
    }

    /// The leader has said whether a session is alive. If a connection here gets it, returns how many moves of the
    /// session were logged while it waited.
    pub fn on_revalidated(
        &mut self,
        answer: Revalidated,
        grants: &mut Grants,
        following: &mut Following,
        cx: &mut Context<'_>,
    ) -> Option<u32> {
        let Revalidated { session, valid } = answer;
        // The observer that asked may be gone.
        let PendingRevalidation { requester, timeout_ms, move_count, last_move } = self.take_revalidation(session)?;
        // This handshake's move casts no doubt on the later handshakes here.
        for later in self.revalidations.get_mut(&session).into_iter().flatten().map(|sent| &mut sent.pending) {
            if valid
                && (move_count, later.move_count) == (1, 1)
                && mark("a member knows the order of its own handshakes")
            {
                later.move_count = 0;
            }
        }
        let core = &mut *cx.core;
        match (requester, valid, core.sessions.table.contains(session)) {
            (Requester::Client(origin), true, true) => {
                core.give_session(session, Owner::Conn(origin));
                core.sessions.table.touch(session, core.sessions.clock.now(), timeout_ms);
                // Apache's leader logs no move, so any proposal may be a write of the session.
                let awaited = if last_move == Zxid::ZERO { core.zxids.proposed } else { last_move };
                if awaited > core.zxids.committed {
                    core.answer(origin, AnswerKind::Granted { session, timeout_ms });
                    grants.on_queued(origin, cx);
                } else {
                    core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
                }
                return Some(move_count);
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
        None
    }

    fn take_revalidation(&mut self, session: SessionId) -> Option<PendingRevalidation> {
        let waiting = self.revalidations.get_mut(&session)?;
        let sent = waiting.pop_front();
        if waiting.is_empty() {
            self.revalidations.remove(&session);
        }
        sent.map(|sent| sent.pending)
    }
}

// What is under way.
impl Forwarding {
    /// Whether the leader still owes this session an answer.
    pub fn is_waiting(&self, session: SessionId) -> bool {
        let is_its =
            |sent: &InFlight<_>| matches!(sent.pending, PendingSync::Client { session: of, .. } if of == session);
        self.writes.contains_key(&session) || self.syncs.iter().any(is_its)
    }

    /// Whether the shards may yet get a write that this session has sent through this member.
    pub fn has_uncommitted(&self, session: SessionId, core: &Core) -> bool {
        let proposed = self.proposed.iter().filter_map(|(zxid, sent)| match &sent.request {
            LeaderRequest::Forwarded(request, _) => Some((*zxid, request.session)),
            LeaderRequest::Revalidate(..) => None,
        });
        let mut logged = proposed.chain(self.ordered.iter().map(|(zxid, submit)| (*zxid, submit.session)));
        self.writes.contains_key(&session) || logged.any(|(zxid, of)| of == session && zxid > core.zxids.released)
    }

    /// Whether the leader owes this server's own clients nothing.
    pub fn is_idle(&self) -> bool {
        self.writes.is_empty()
            && self.syncs.iter().all(|sent| matches!(sent.pending, PendingSync::Observer(_)))
            && self
                .revalidations
                .values()
                .flatten()
                .all(|sent| matches!(sent.pending.requester, Requester::Observer(_)))
    }

    /// Whether the session has a newer connection than `by`. Then requests of `by` come too late: its client may have
    /// sent newer ones through another member since.
    pub fn is_superseded(&self, session: SessionId, by: Requester) -> bool {
        let sent = self.revalidations.get(&session).and_then(VecDeque::back).map(|sent| sent.pending.requester);
        let held =
            self.held.get(&session).and_then(|held| held.last()).map(|connect| Requester::Client(connect.origin));
        held.or(sent).is_some_and(|latest| latest != by)
    }

    /// How many forwarded requests are unanswered, for the operator.
    pub fn outstanding_count(&self) -> usize {
        self.writes.values().map(VecDeque::len).sum::<usize>() + self.syncs.len()
    }

    /// A handshake that has to wait until its session is in the log.
    pub fn hold(&mut self, connect: Connect) {
        self.held.entry(connect.session).or_default().push(connect);
    }

    pub fn take_held(&mut self, session: SessionId) -> Vec<Connect> {
        self.held.remove(&session).unwrap_or_default()
    }

    /// The session is closed: no more transactions of it will come.
    pub fn forget(&mut self, session: SessionId) {
        self.writes.remove(&session);
    }

    /// The links of this server's observers end: nobody waits for those answers any more.
    pub fn forget_observers(&mut self) {
        self.syncs.retain(|sent| !matches!(sent.pending, PendingSync::Observer(_)));
        self.drop_revalidations(|requester| matches!(requester, Requester::Observer(_)));
    }

    /// Only between two links to a leader, when no answer is on its way.
    pub fn drop_handshakes(&mut self, abandoned: &Abandoned) {
        self.drop_revalidations(|requester| matches!(requester, Requester::Client(origin) if abandoned.has(origin)));
    }

    fn drop_revalidations(&mut self, is_dropped: impl Fn(Requester) -> bool) {
        for waiting in self.revalidations.values_mut() {
            waiting.retain(|sent| !is_dropped(sent.pending.requester));
        }
        self.revalidations.retain(|_, waiting| !waiting.is_empty());
    }

    /// Forgets all requests: their clients are disconnected.
    pub fn clear(&mut self) {
        *self = Forwarding::default();
    }
}

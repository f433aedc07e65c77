//! The committed stream: for each entry apply the changes, send watch events, send the answer, and serve the requests
//! that waited behind it.

use ringkeeper_state::mail::metrics::{Advanced, Counter};
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Entry, written};
use ringkeeper_state::tree::{Change, PREFETCHED, Znode, ZnodeKind};
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Origin, SessionId, ShardId, Xid, Zxid, path};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{self, ConnectResponse, EventKind};
use ringkeeper_wire::codec::request::RequestHeader;
use ringkeeper_wire::codec::{Reader, Writer};

use super::announced::AWAITS_KEEPER_WORD;
use super::barrier::Reads;
use super::conn::{Phase, Replies};
use super::keeper_writes::write_keeper_reply;
use super::liveness::needs_lease_check;
use super::queue::{Form, Pending, Submitted};
use super::serve::RequestMeta;
use super::{Effects, Shard, budget, mark_dirty};

const OUT_OF_ORDER: &str = "an answer has come out of order; is its session in use on another connection?";

impl Shard {
    /// Entries of the committed stream, in order. For each, the events come first, then the answer, then the reads that
    /// waited for it: so they see exactly the state after their client's write (parity WA-40, W-14).
    pub(super) fn on_batch(&mut self, entries: &[Entry], now: Now, out: &mut Effects) {
        for (at, entry) in entries.iter().enumerate() {
            if at % PREFETCHED == 0 && entries.len() > 1 {
                self.tree.prefetch_changes(entries[at..].iter().take(PREFETCHED).filter_map(|it| it.changes.first()));
            }
            // A read may be late because its client does not read, or has used up its budget. It must still not see a
            // later write of that client, so it is served now.
            if let Some(Answer { to, kind: AnswerKind::Reply { .. } }) = &entry.answer
                && to.shard == self.settings.shard
            {
                while self.conns.get(to.conn).is_some_and(|c| !c.has_nothing_to_serve()) {
                    self.serve_front(to.conn, now, out);
                }
            }
            // A multi, or the end of a session, has many changes of its own.
            let changes = entry.changes.as_slice();
            for (at, change) in changes.iter().enumerate() {
                if at % PREFETCHED == 0 && changes.len() - at > 3 {
                    self.tree.prefetch_changes(changes[at..].iter().take(PREFETCHED));
                }
                match self.pending_reads.is_empty() {
                    true => self.apply_change(change, entry.zxid, now, out),
                    false => self.apply_change_beside_reads(change, entry.zxid, now, out),
                }
            }
            self.applied = entry.zxid;
            if let Some(answer) = &entry.answer
                && answer.to.shard == self.settings.shard
            {
                self.on_answer(answer, entry, now, out);
                self.end_visit(answer.to.conn);
            }
        }
        self.count_replicated(now);
        self.release_stalled(now, out);
        self.enforce_memory_limit(now, out);
    }

    #[inline(always)]
    pub(super) fn apply_change(&mut self, change: &Change, zxid: Zxid, now: Now, out: &mut Effects) {
        match change {
            Change::Insert { node, parent_pzxid, .. } => {
                self.tree.absorb(change);
                self.count_write(change, node, node.data_len());
                self.count_ttl(node, Counter::TtlNodeCreatedCount);
                self.listings.on_changed(node.path_bytes(), true, *parent_pzxid);
                if !self.watches.is_empty() {
                    self.fire(EventKind::NodeCreated, node.path(), zxid, now, out);
                    self.fire_parent(node.path(), zxid, now, out);
                }
            }
            Change::Remove { node, parent_pzxid } => {
                if !self.watches.is_empty() {
                    self.fire(EventKind::NodeDeleted, node.path(), zxid, now, out);
                    self.fire_parent(node.path(), zxid, now, out);
                }
                self.tree.absorb(change);
                self.count_write(change, node, 0);
                self.count_ttl(node, Counter::TtlNodeDeletedCount);
                self.listings.on_changed(node.path_bytes(), false, *parent_pzxid);
            }
            Change::SetData { node, .. } => {
                self.tree.absorb(change);
                self.count_write(change, node, node.data_len());
                if !self.watches.is_empty() {
                    self.fire(EventKind::NodeDataChanged, node.path(), zxid, now, out);
                }
            }
            Change::SetAcl { .. }
            | Change::Usage { .. }
            | Change::DefineAcl { .. }
            | Change::ForgetAcl { .. }
            | Change::Share(_)
            | Change::SessionOpened { .. }
            | Change::SessionClosed { .. } => self.tree.absorb(change),
        }
    }

    fn fire_parent(&mut self, path: &str, zxid: Zxid, now: Now, out: &mut Effects) {
        if let Some(parent) = path::parent(path) {
            self.fire(EventKind::NodeChildrenChanged, parent, zxid, now, out);
        }
    }

    /// Every shard applies every write, so only the first shard counts them.
    #[inline(always)]
    fn count_write(&mut self, change: &Change, node: &Znode, data_bytes: usize) {
        if self.settings.shard == ShardId(0) {
            let path = node.path_bytes();
            if self.metrics.write_per_namespace.add(path, (path.len() + data_bytes) as u64) {
                self.sample_change(change);
            }
        }
    }

    fn count_ttl(&mut self, node: &Znode, counter: Counter) {
        if self.settings.shard == ShardId(0) && matches!(node.kind(self.tree.rules()), ZnodeKind::Ttl(_)) {
            self.metrics.count(counter);
        }
    }

    fn on_answer(&mut self, answer: &Answer, entry: &Entry, now: Now, out: &mut Effects) {
        let conn = answer.to.conn;
        self.budget.begin_visit();
        let open = self.conns.get(conn).filter(|c| c.phase != Phase::Closing);
        let Some((phase, is_check_due)) = open.map(|c| (c.phase, needs_lease_check(c, now.mono))) else {
            if answer.to == Origin::barrier(self.settings.shard) {
                self.on_barrier(&answer.kind, now, out);
            } else if matches!(answer.kind, AnswerKind::Reply { .. }) {
                self.metrics.count(Counter::StaleReplies);
            }
            return;
        };
        match (&answer.kind, phase) {
            (AnswerKind::Reply { .. }, Phase::Live) if is_check_due && self.close_if_lease_expired(conn, now, out) => {}
            (AnswerKind::Granted { timeout_ms, .. }, Phase::Connecting { .. })
                if self.is_granted_late(conn, *timeout_ms, now, out) => {}
            (AnswerKind::Reply { xid, error, body }, Phase::Live) => {
                self.on_reply(conn, (*xid, *error, body), entry, now, out)
            }
            (AnswerKind::Granted { session, timeout_ms }, Phase::Connecting { old_client }) => {
                self.on_granted(conn, *session, *timeout_ms, old_client, now, out);
            }
            (AnswerKind::Refused, Phase::Connecting { old_client }) => self.refuse_handshake(conn, old_client, out),
            (AnswerKind::Behind, Phase::Connecting { .. }) => {
                self.close_for_fault(conn, "client has seen a later zxid than this server", now, out);
            }
            (AnswerKind::Reply { body: Body::Encoded(text), .. }, AWAITS_KEEPER_WORD) => {
                self.reply_to_words(&[conn], String::from_utf8_lossy(text).into_owned(), now, out);
            }
            (AnswerKind::Hangup, _) => self.close(conn, out),
            _ => self.close_for_fault(conn, OUT_OF_ORDER, now, out),
        }
    }

    fn on_granted(
        &mut self,
        conn: ConnId,
        session: SessionId,
        timeout_ms: i32,
        old_client: bool,
        now: Now,
        out: &mut Effects,
    ) {
        let applied = self.applied;
        let (read_only, reads) = (self.read_only_field(old_client), self.usual_reads());
        let Some(c) = self.conns.get_mut(conn) else { return };
        let is_new = c.session == SessionId::NONE;
        c.phase = Phase::Live;
        if reads != Reads::Local {
            c.extras.used().reads = reads;
        }
        (c.session, c.timeout_ms) = (session, timeout_ms);
        let password = self.settings.passwords.of(session);
        c.welcome(&ConnectResponse { timeout_ms, session, password, read_only });
        c.replies = Replies::Replicated;
        let latency_ms = now.mono.millis_since(c.last_active);
        c.last_active = now.mono;
        self.stats.sent += 1;
        c.stats.sent += 1;
        if is_new {
            // A renewed session passes no transaction, so `cons` shows no operation for it.
            c.stats.last_op = Some(OpCode::CreateSession);
            c.stats.last_cxid = 0;
            c.stats.last_zxid = applied.0;
            c.stats.last_response_ms = now.mono.millis();
            c.last_latency_ms = latency_ms as u32;
            c.stats.latency_ms.add(latency_ms);
            self.stats.latency_ms.add(latency_ms);
            self.metrics.sample(Advanced::Updatelatency, latency_ms);
            super::serve::count_op(&mut self.metrics, OpCode::CreateSession, 1);
        }
        mark_dirty(c, out);
        self.resume_input(conn, now, out);
    }

    fn on_reply(
        &mut self,
        conn: ConnId,
        (xid, mut error, body): (Xid, Option<ErrorCode>, &Body),
        entry: &Entry,
        now: Now,
        out: &mut Effects,
    ) {
        let applied = self.applied;
        let Some(c) = self.conns.get_mut(conn) else { return };
        let Some(Submitted { op, form, bytes, arrived, .. }) = c.queue.pop_submitted(xid) else {
            return self.close_for_fault(conn, OUT_OF_ORDER, now, out);
        };
        let start = c.output.len();
        if form != Form::Plain {
            error = write_keeper_reply(&mut self.keeper_requests, c, (xid, applied, form), (error, body));
        } else {
            reply::reply(&mut c.output, xid, applied, error, |w| match body {
                Body::None | Body::Refused(_) => {}
                Body::Path(node) => write_path(w, node),
                Body::PathStat(node) => {
                    write_path(w, node);
                    w.stat(&self.tree.stat_of(node));
                }
                Body::Stat => w.stat(&self.tree.stat_of(written(&entry.changes).expect("a write has changed a znode"))),
                Body::Encoded(bytes) => w.0.extend_from_slice(bytes),
            });
        }
        let reply_bytes = c.output.len() - start;
        c.replies = Replies::Replicated;
        self.outstanding.remove(bytes as usize);
        let waited_ms = now.mono.millis_since(arrived);
        let meta = RequestMeta { xid, op, arrived };
        if waited_ms >= self.settings.slow_ms || start >= super::slow::BACKLOG_BYTES {
            self.track_reply(conn, &meta, entry, now);
        }
        self.finish_replicated(conn, &meta, reply_bytes, error, now, out);
        if op == OpCode::CloseSession {
            return self.close(conn, out);
        }
        // If this reply ends the reading, the driver learns so from `wants_input`.
        if self
            .conns
            .get(conn)
            .is_some_and(|c| c.is_reading && c.input.is_empty() && c.has_nothing_to_serve() && !c.needs_recount())
        {
            return;
        }
        self.serve_queue(conn, now, out);
        self.resume_input(conn, now, out);
    }

    /// Serves the first requests in a connection's queue. Stops at one that waits for the replica, when the visit's
    /// budget is used up, or when the client has to read first.
    pub(super) fn serve_queue(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        while let Some(c) = self.conns.get(conn) {
            if c.has_nothing_to_serve() {
                return;
            }
            if c.waits_for_reader() {
                self.blocked.insert(conn);
                return;
            }
            if self.budget.is_visit_over() || c.turns_to_skip > 0 {
                return self.defer(conn);
            }
            if !self.serve_queued_burst(conn, now, out) {
                self.serve_front(conn, now, out);
            }
        }
    }

    /// Serves the first request in a connection's queue. The connection must have something to serve.
    fn serve_front(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        if c.sliced.is_some() {
            return self.serve_slice(conn, now, out);
        }
        let Some(pending) = c.queue.pop() else { return };
        self.outstanding.remove(pending.bytes());
        match pending {
            Pending::Local { payload, arrived, .. } => {
                self.budget.charge(budget::REQUEST);
                self.metrics.sample(Advanced::ReadCommitprocTimeMs, now.mono.millis_since(arrived));
                let mut record = Reader::with_limit(&payload, self.settings.field_bytes_max);
                let header = RequestHeader::decode(&mut record).expect("decoded when it arrived");
                self.serve(conn, header, record, arrived, now, out);
            }
            Pending::Refused { xid, error } => self.answer_error(conn, xid, error, out),
            Pending::Submitted(_) => unreachable!("it would be up to date"),
        }
    }
}

/// Nearly every path is ASCII, which is quicker to see than that it is text.
#[inline]
fn write_path(w: &mut Writer<'_>, node: &Znode) {
    match node.path_bytes() {
        ascii if ascii.is_ascii() => w.buffer(Some(ascii)),
        _ => w.string(node.path()),
    }
}

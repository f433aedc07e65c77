//! Processes the committed entries that the replica sends to a shard. For each entry, the shard applies the changes,
//! sends the watch events and replies to the client. Then it serves the requests that were queued behind the write.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Entry, written};
use ringkeeper_state::tree::{Change, PREFETCHED, Znode};
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Origin, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Writer, reply};
use ringkeeper_wire::marks::mark;

use super::keeper_writes::{take_oldest_request, write_keeper_reply};
use super::rejection::Rejection;
use crate::shard::clients::conn::{Phase, Replies};
use crate::shard::clients::liveness::{is_ping_overdue, needs_lease_check};
use crate::shard::clients::queue::{Submitted, WriteForm};
use crate::shard::reads::announced::AWAITS_KEEPER_WORD;
use crate::shard::reads::serve::RequestMeta;
use crate::shard::reports::counters::ReplyStats;
use crate::shard::{Effects, Shard};

const OUT_OF_ORDER: &str =
    "a reply for this client arrived out of order; its session may be in use on another connection";

/// For fewer changes, fetching their znodes in advance costs more than it saves.
const PREFETCHED_MIN: usize = 4;

impl Shard {
    /// Processes committed entries in order. A write's events precede its reply (parity WA-40), and replies keep the
    /// order of their requests (parity W-14). Queued reads see exactly the state after their client's write.
    pub(crate) fn on_batch(&mut self, entries: &[Entry], now: Now, out: &mut Effects) {
        self.liveness.withhold_after_pause(&mut self.clients, now.mono);
        for group in entries.chunks(PREFETCHED) {
            if group.len() >= PREFETCHED_MIN {
                self.committed.tree.prefetch_changes(group.iter().filter_map(|entry| entry.changes.first()));
            }
            for entry in group {
                self.on_entry(entry, now, out);
            }
        }
        self.counters.flush_write_stats(now);
        self.release_stalled(now, out);
        self.reads().enforce_memory_limit(now, out);
    }

    #[inline(always)]
    fn on_entry(&mut self, entry: &Entry, now: Now, out: &mut Effects) {
        let answer = entry.answer.as_ref().filter(|answer| answer.to.shard == self.settings.shard);
        // Earlier reads of this client may still be queued, because it reads slowly or has used up its budget. They
        // must not see this write, so serve them before applying it.
        if let Some(Answer { to, kind: AnswerKind::Reply { .. } }) = answer {
            while self.clients.conns.get(to.conn).is_some_and(|c| !c.has_nothing_to_serve()) {
                self.reads().serve_front(to.conn, now, out);
            }
        }
        match entry.changes.as_slice() {
            [change] if self.clients.pending_reads.is_empty() => {
                self.changes().apply_change(change, entry.zxid, now, out)
            }
            changes => self.apply_changes(changes, entry.zxid, now, out),
        }
        self.committed.applied = entry.zxid;
        if let Some(answer) = answer {
            self.on_answer(answer, entry, now, out);
            self.clients.end_visit(answer.to.conn);
        }
    }

    /// Applies any number of changes, such as those of a multi or of a closed session.
    #[inline(never)]
    fn apply_changes(&mut self, changes: &[Change], zxid: Zxid, now: Now, out: &mut Effects) {
        for group in changes.chunks(PREFETCHED) {
            if group.len() >= PREFETCHED_MIN {
                self.committed.tree.prefetch_changes(group.iter());
            }
            for change in group {
                match self.clients.pending_reads.is_empty() {
                    true => self.changes().apply_change(change, zxid, now, out),
                    false => self.changes().apply_change_during_reads(change, zxid, now, out),
                }
            }
        }
    }

    /// Handles the replica's answer to a request, a handshake or a four-letter word.
    fn on_answer(&mut self, answer: &Answer, entry: &Entry, now: Now, out: &mut Effects) {
        let conn = answer.to.conn;
        self.clients.budget.begin_visit();
        let open = self.clients.conns.get(conn).filter(|c| c.phase != Phase::Closing);
        let Some((phase, is_check_due, is_overdue)) =
            open.map(|c| (c.phase, needs_lease_check(c, now.mono), is_ping_overdue(c, now.mono)))
        else {
            // A barrier has no connection: it is a `sync` that the shard has sent for linearizable reads.
            if answer.to == Origin::barrier(self.settings.shard) {
                self.on_barrier(&answer.kind, now, out);
            } else if matches!(answer.kind, AnswerKind::Reply { .. }) {
                self.counters.metrics.count(Counter::StaleReplies);
            }
            return;
        };
        // A client takes any answer as proof that its session is alive, so the first three arms check the lease. Their
        // guards do the work, and return true only if they have closed the connection. Otherwise matching continues,
        // and a later arm writes the answer.
        match (&answer.kind, phase) {
            (AnswerKind::Reply { .. }, Phase::Live)
                if is_overdue
                    && mark("a late reply touches the session")
                    && self.liveness.touch_or_close(&mut self.clients, conn, now, out) => {}
            (AnswerKind::Reply { .. }, Phase::Live)
                if is_check_due && self.liveness.withhold_or_close_if_expired(&mut self.clients, conn, now, out) => {}
            (AnswerKind::Granted { timeout_ms, .. }, Phase::Connecting { .. })
                if self.liveness.close_if_granted_late(&mut self.clients, conn, *timeout_ms, now, out) => {}
            (AnswerKind::Reply { xid, error, body }, Phase::Live) => {
                self.on_reply(conn, (*xid, *error, body), entry, now, out)
            }
            (AnswerKind::Granted { session, timeout_ms }, Phase::Connecting { omits_read_only }) => {
                let reads = crate::shard::reads::barrier::Barriers::default_read_mode(&self.settings);
                self.handshakes().on_granted(conn, (*session, *timeout_ms), omits_read_only, reads, now, out);
                self.resume_input(conn, now, out);
            }
            // A reconnecting client can be answered before its reconnection is committed. A second `Granted` reports
            // that commit, and lets the client's reads proceed.
            (AnswerKind::Granted { .. }, Phase::Live) => self.on_move_committed(conn, now, out),
            (AnswerKind::Refused, Phase::Connecting { omits_read_only }) => {
                self.handshakes().refuse_handshake(conn, omits_read_only, out)
            }
            (AnswerKind::Behind, Phase::Connecting { .. }) => {
                self.clients.close_for_fault(conn, "client has seen a later zxid than this server", now, out);
            }
            (AnswerKind::Reply { body: Body::Encoded(text), .. }, AWAITS_KEEPER_WORD) => {
                self.words().reply_to_words(&[conn], String::from_utf8_lossy(text).into_owned(), now, out);
            }
            // The replica orders the connection closed. With a deadline of now, undelivered replies are dropped.
            (AnswerKind::Hangup, _) => self.clients.close_with_deadline(conn, Some(now.mono), out),
            _ => self.clients.close_for_fault(conn, OUT_OF_ORDER, now, out),
        }
    }

    /// Writes the reply to the connection's oldest request, and then serves the requests that waited behind it.
    fn on_reply(
        &mut self,
        conn: ConnId,
        (xid, mut error, body): (Xid, Option<ErrorCode>, &Body),
        entry: &Entry,
        now: Now,
        out: &mut Effects,
    ) {
        let applied = self.committed.applied;
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let Some(Submitted { op, form, bytes, arrived, .. }) = c.queue.pop_submitted(xid) else {
            return self.clients.close_for_fault(conn, OUT_OF_ORDER, now, out);
        };
        let start = c.output.len();
        if let (Some(code), Body::Refused(record)) = (error, body) {
            if form != WriteForm::Plain {
                take_oldest_request(&mut self.clients.keeper_requests, conn);
            }
            // A single Keeper operation was submitted as a multi, but its client expects a plain error.
            let is_single = form == WriteForm::SingleKeeperOp;
            let rejection = if is_single { code.into() } else { Rejection::of_request(op.code(), record, code) };
            rejection.write(c, xid, applied);
        } else if form != WriteForm::Plain {
            // The request has ClickHouse Keeper's operations, whose results need converting.
            error = write_keeper_reply(&mut self.clients.keeper_requests, c, (xid, applied, form), (error, body));
        } else {
            reply::reply(&mut c.output, xid, applied, error, |w| match body {
                Body::None | Body::Refused(_) => {}
                Body::Path(node) => write_path(w, node),
                Body::PathStat(node) => {
                    write_path(w, node);
                    w.stat(&self.committed.tree.stat_of(node));
                }
                Body::Stat => {
                    w.stat(&self.committed.tree.stat_of(written(&entry.changes).expect("a write has changed a znode")))
                }
                Body::Encoded(bytes) => w.0.extend_from_slice(bytes),
            });
        }
        let reply_bytes = c.output.len() - start;
        c.replies = Replies::Replicated;
        self.clients.outstanding.remove(bytes as usize);
        let waited_ms = now.mono.millis_since(arrived);
        let meta = RequestMeta { xid, op, arrived };
        // Track the reply for the list of slow requests if it is late, or if much unsent output precedes it.
        if waited_ms >= self.settings.slow_ms || start >= crate::shard::reports::slow::BACKLOG_BYTES {
            self.counters.stats.slow_replies.track_reply(&mut self.clients, &self.settings, conn, &meta, entry, now);
        }
        self.replies().charge_and_record_replicated(conn, ReplyStats::single(&meta, reply_bytes, error), now, out);
        if op == OpCode::CloseSession {
            // The client knows that its session has ended, so the reply has no delivery deadline.
            return self.clients.close_with_deadline(conn, None, out);
        }
        // Nothing else waits. If this reply has filled the output buffer, `wants_input` will pause the connection.
        if self
            .clients
            .conns
            .get(conn)
            .is_some_and(|c| c.is_reading && c.input.is_empty() && c.has_nothing_to_serve() && !c.needs_recount())
        {
            return;
        }
        self.reads().serve_queue(conn, now, out);
        self.resume_input(conn, now, out);
    }
}

/// Writes the znode's path. Nearly every path is ASCII, which is faster to check than UTF-8.
#[inline]
fn write_path(w: &mut Writer<'_>, node: &Znode) {
    match node.path_bytes() {
        ascii if ascii.is_ascii() => w.buffer(Some(ascii)),
        _ => w.string(node.path()),
    }
}

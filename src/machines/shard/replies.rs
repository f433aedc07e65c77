//! Writes error replies, and does the bookkeeping after every reply: updates the statistics, charges the turn's budget,
//! and enforces the limit on unsent output.

use ringkeeper_state::mail::RequestKind;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid, Zxid, limits};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;

use super::clients::conn::Replies;
use super::clients::queue::Pending;
use super::handlers::ReplyHandler;
use super::reads::serve::RequestMeta;
use super::reports::counters::ReplyStats;
use super::writes::rejection::Rejection;
use super::{Effects, limits::budget, schedule_send};

impl ReplyHandler<'_> {
    /// Answers with an error, after all earlier requests of the connection have been answered.
    #[cold]
    pub(crate) fn refuse(&mut self, conn: ConnId, xid: Xid, rejection: impl Into<Rejection>, out: &mut Effects) {
        let (Some(c), rejection) = (self.clients.conns.get_mut(conn), rejection.into()) else { return };
        if c.queue.is_empty() {
            self.answer_error(conn, xid, rejection, out);
        } else {
            let pending = Pending::Refused { xid, rejection };
            self.clients.outstanding.add(pending.bytes());
            c.queue.push(pending);
        }
    }

    /// Writes the error at once. No earlier request of the connection may be unanswered.
    #[cold]
    pub(crate) fn answer_error(&mut self, conn: ConnId, xid: Xid, rejection: Rejection, out: &mut Effects) {
        self.answer_error_at(conn, (xid, self.committed.applied), rejection, out);
    }

    /// As [`ReplyHandler::answer_error`], with this zxid in the reply.
    pub(crate) fn answer_error_at(
        &mut self,
        conn: ConnId,
        (xid, zxid): (Xid, Zxid),
        rejection: Rejection,
        out: &mut Effects,
    ) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        rejection.write(c, xid, zxid);
        c.stats.sent += 1;
        self.counters.stats.sent += 1;
        schedule_send(c, out);
    }

    /// A reply that does not wait in the queue. Its zxid is 0, which clients ignore (parity X-05).
    pub(crate) fn answer_now(&mut self, conn: ConnId, xid: Xid, error: Option<ErrorCode>, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        reply::reply(&mut c.output, xid, Zxid::ZERO, error, |_| {});
        c.stats.sent += 1;
        self.counters.stats.sent += 1;
        schedule_send(c, out);
    }

    /// Charges a reply of `bytes` to the turn's budget, and then calls [`ReplyHandler::record_replies`].
    #[inline(always)]
    pub(crate) fn charge_and_record(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        bytes: usize,
        error: Option<ErrorCode>,
        now: Now,
        out: &mut Effects,
    ) {
        self.clients.budget.charge(budget::cost_of_bytes(bytes.saturating_sub(LENGTH_BYTES)));
        self.record_replies(conn, &ReplyStats::single(meta, bytes, error), now, out);
    }

    /// Adds one or more written replies to the statistics of the shard and the connection, and has them sent. The
    /// caller charges the budget.
    #[inline(always)]
    pub(crate) fn record_replies(&mut self, conn: ConnId, reply_stats: &ReplyStats, now: Now, out: &mut Effects) {
        self.counters.count_for_shard(reply_stats, now);
        if reply_stats.last.op != OpCode::Ping && !reply_stats.last.op.goes_to_replica() {
            self.sample(RequestKind::Read, conn, reply_stats);
        }
        self.record_for_conn(conn, reply_stats, now, out);
    }

    /// As [`ReplyHandler::charge_and_record`], for an answer from the replica. Similar answers are counted together, so
    /// the caller must call `Counters::flush_write_stats` at the end of the batch.
    #[inline(always)]
    pub(crate) fn charge_and_record_replicated(
        &mut self,
        conn: ConnId,
        reply_stats: ReplyStats,
        now: Now,
        out: &mut Effects,
    ) {
        self.clients.budget.charge(budget::cost_of_bytes(reply_stats.bytes));
        self.counters.buffer_write_stats(reply_stats, now);
        let kind = if reply_stats.last.op == OpCode::Sync { RequestKind::Sync } else { RequestKind::Write };
        self.sample(kind, conn, &reply_stats);
        self.record_for_conn(conn, &reply_stats, now, out);
    }

    /// Times the last of these replies, if a sample is due. The sample gets the last applied zxid, which for a write is
    /// its own.
    #[inline(always)]
    fn sample(&mut self, kind: RequestKind, conn: ConnId, reply_stats: &ReplyStats) {
        if self.counters.sampler.is_due_after(kind, reply_stats.count)
            && let Some(c) = self.clients.conns.get_mut(conn)
        {
            self.counters.sampler.take(kind, (conn, c), self.committed.applied, reply_stats.last.arrived);
        }
    }

    /// Updates the connection's statistics, and schedules the send. Resets the connection if it has too much unsent
    /// output.
    #[inline(always)]
    fn record_for_conn(&mut self, conn: ConnId, reply_stats: &ReplyStats, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let ReplyStats { last: RequestMeta { xid, op, arrived }, count, .. } = *reply_stats;
        let latency_ms = now.mono.millis_since(arrived);
        // Record that the output holds a reply, and not only events. `Local` means that the shard made it. `max` keeps
        // `Replicated`, which marks a reply from the replica.
        c.replies = c.replies.max(Replies::Local);
        let stats = &mut c.stats;
        stats.sent += count;
        stats.bytes = stats.bytes.wrapping_add(reply_stats.bytes as u64);
        stats.last_op = Some(op);
        // Negative xids are reserved for pings and other special requests.
        if xid.0 >= 0 {
            stats.last_cxid = xid.0;
        }
        stats.last_zxid = self.committed.applied.0;
        stats.last_response_ms = now.mono.millis();
        c.last_latency_ms = latency_ms as u32;
        stats.latency_ms.add_many(latency_ms, count);
        schedule_send(c, out);
        if c.output.len() > limits::CONN_OUTPUT_MAX_BYTES {
            self.clients.abort_for_fault(conn, "client does not read its replies", now, out);
        }
    }
}

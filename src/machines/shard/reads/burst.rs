//! The fast path for pipelined reads. A burst consists of *plain reads*: getData or exists without a watch.
//!
//! Checking limits and updating metrics cost more than looking up the znode, so a burst does both only once. It handles
//! only reads that succeed. Any other request ends the burst, and takes the general path in `input.rs` and `serve.rs`.
//! Both paths produce the same bytes and metrics for a plain read.

use ringkeeper_state::mail::metrics::{Advanced, Basic, Metrics};
use ringkeeper_state::tree::Node;
use ringkeeper_wire::base::{ConnId, Instant, Now, Xid, Zxid, limits};
use ringkeeper_wire::codec::frame::{self, LENGTH_BYTES};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;
use ringkeeper_wire::codec::request::PlainRead;

use super::lending::ZERO_COPY_BYTES_MIN;
use super::serve::{ClientView, RequestMeta, count_read};
use crate::shard::clients::Clients;
use crate::shard::clients::queue::Pending;
use crate::shard::committed::Committed;
use crate::shard::handlers::ReadHandler;
use crate::shard::limits::budget::{self, Cost, TurnBudget};
use crate::shard::reports::counters::ReplyStats;
use crate::shard::{Effects, Shard};

/// The replies of one burst. All its requests have the same operation, and came in the same turn.
struct Burst {
    reply_stats: ReplyStats,
    zxid: Zxid,
}

impl Burst {
    #[inline]
    fn new(op: OpCode, arrived: Instant, zxid: Zxid) -> Burst {
        Burst { reply_stats: ReplyStats::empty(RequestMeta { xid: Xid::default(), op, arrived }), zxid }
    }

    /// Appends the reply to `output`.
    #[inline(always)]
    fn answer(
        &mut self,
        read: &PlainRead<'_>,
        node: &Node<'_>,
        output: &mut Vec<u8>,
        metrics: &mut Metrics,
        budget: &mut TurnBudget,
    ) {
        let (start, stat) = (output.len(), node.stat());
        let data_bytes = if read.op == OpCode::GetData {
            let data = node.data();
            reply::data_and_stat(output, read.xid, self.zxid, data, &stat);
            data.map_or(0, <[u8]>::len)
        } else {
            reply::reply(output, read.xid, self.zxid, None, |w| w.stat(&stat));
            0
        };
        count_read(metrics, read.path, data_bytes);
        let bytes = output.len() - start - LENGTH_BYTES;
        budget.charge(budget::REQUEST_COST + budget::cost_of_bytes(bytes));
        self.reply_stats.add(read.xid, bytes);
    }
}

/// The plain read at the front of `bytes`, with its frame's payload.
#[inline(always)]
fn split_read(bytes: &[u8], payload_bytes_max: usize) -> Option<(PlainRead<'_>, &[u8])> {
    let (payload, _) = frame::cut(bytes, payload_bytes_max).ok()??;
    Some((PlainRead::decode(payload)?, payload))
}

/// The estimated CPU time of this read. Must agree with [`Shard::cost`], which the general path uses.
#[inline]
fn plain_read_cost(read: &PlainRead<'_>, payload: &[u8], node: &Node<'_>) -> Cost {
    let data_bytes = if read.op == OpCode::GetData { node.znode().data_len() } else { 0 };
    budget::REQUEST_COST + budget::cost_of_bytes(payload.len() + data_bytes)
}

impl Shard {
    /// Answers or queues the plain reads at the front of `bytes`, and returns the number of bytes consumed. The
    /// connection must be able to take a request, and must not have exceeded `throttled_op_wait_time`.
    #[inline(always)]
    pub(crate) fn take_plain_reads(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        match self.clients.access.enforcer {
            None => self.take_reads::<false>(conn, bytes, now, out),
            Some(_) => self.take_reads_with_rules(conn, bytes, now, out),
        }
    }

    /// A separate copy of the loop, so that a server without access rules pays nothing for them.
    #[inline(never)]
    fn take_reads_with_rules(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        let is_admitted =
            self.clients.conns.get(conn).is_some_and(|c| self.clients.access.has_checked_login(&self.settings, c));
        if is_admitted { self.take_reads::<true>(conn, bytes, now, out) } else { 0 }
    }

    #[inline(always)]
    fn take_reads<const HAS_RULES: bool>(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        // With rules, the caller has checked the login.
        let Some(c) = self.clients.conns.get(conn).filter(|c| HAS_RULES || self.settings.admits(&c.ids)) else {
            return 0;
        };
        // A request that is long enough to reach any size limit takes the general path.
        let bytes_max = self.settings.frame_bytes_max.min(self.settings.field_bytes_max);
        let bytes_max = bytes_max.min(self.clients.outstanding.small_bytes_max());
        let (count, used, reply_stats) = match c.queue.is_empty() {
            true => self.reads().answer_plain_reads::<HAS_RULES>(conn, bytes, bytes_max, now),
            false => self.reads().queue_plain_reads(conn, bytes, bytes_max, now),
        };
        let Some(c) = self.clients.conns.get_mut(conn).filter(|_| count > 0) else { return used };
        // A request was accepted, so the connection no longer waits for the request throttle.
        c.queue.stop_throttling();
        c.stats.received += count;
        self.counters.stats.received += count;
        self.liveness.touch(c, now.mono);
        if let Some(reply_stats) = reply_stats {
            self.replies().record_replies(conn, &reply_stats, now, out);
        }
        used
    }
}

impl ReadHandler<'_> {
    /// Answers plain reads. Returns their number, the bytes consumed, and the statistics of the replies.
    #[inline]
    fn answer_plain_reads<const HAS_RULES: bool>(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        bytes_max: usize,
        now: Now,
    ) -> (u64, usize, Option<ReplyStats>) {
        let Clients { conns, access, budget, outstanding, .. } = self.clients;
        let Committed { tree, applied, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        let (Some(c), Some((first, _))) = (conns.get_mut(conn), split_read(bytes, bytes_max)) else {
            return (0, 0, None);
        };
        let view = ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer);
        let (mut burst, mut rest) = (Burst::new(first.op, now.mono, *applied), bytes);
        let is_throttled = outstanding.is_throttled();
        while let Some((read, payload)) = split_read(rest, bytes_max)
            && read.op == first.op
            && c.output.len() < limits::CONN_OUTPUT_PAUSE_BYTES
            && !(is_throttled || budget.is_visit_over())
            && let Some((_, node)) = tree.get_prefetched(read.path)
            && view.may_read(&node)
            // A large value is sent without a copy, which only the general path can do.
            && node.znode().is_smaller_than(ZERO_COPY_BYTES_MIN)
            && !budget.must_defer(|| plain_read_cost(&read, payload, &node))
            && (!HAS_RULES || view.rules_allow_read(read.op, read.path))
        {
            budget.charge(budget::cost_of_bytes(payload.len()));
            burst.answer(&read, &node, &mut c.output, metrics, budget);
            rest = &rest[LENGTH_BYTES + payload.len()..];
        }
        (burst.reply_stats.count, bytes.len() - rest.len(), Some(burst.reply_stats))
    }

    /// Queues plain reads behind the connection's unanswered requests. Returns their number, the bytes consumed, and
    /// `None` because there are no replies yet. Each entry remembers the znode's `slot` in the tree, to speed up the
    /// later lookup.
    #[inline(always)]
    fn queue_plain_reads(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        bytes_max: usize,
        now: Now,
    ) -> (u64, usize, Option<ReplyStats>) {
        let Clients { conns, budget, outstanding, .. } = self.clients;
        let tree = &self.committed.tree;
        let metrics = &mut self.counters.metrics;
        let Some(c) = conns.get_mut(conn) else { return (0, 0, None) };
        let (mut count, mut rest) = (0, bytes);
        while let Some((read, payload)) = split_read(rest, bytes_max)
            && c.queue.has_capacity(budget.queue_cost_max())
            && !(outstanding.is_throttled() || budget.is_visit_over())
            && let Some((slot, node)) = tree.get_prefetched(read.path)
            && let cost = plain_read_cost(&read, payload, &node)
            && !budget.must_defer(|| cost)
        {
            budget.charge(budget::REQUEST_COST + budget::cost_of_bytes(payload.len()));
            outstanding.add(payload.len());
            metrics.add(Basic::ReadsAfterWriteInSessionQueue, c.queue.len() as u64);
            c.queue.push(Pending::local(payload, cost, slot, now.mono));
            (count, rest) = (count + 1, &rest[LENGTH_BYTES + payload.len()..]);
        }
        (count, bytes.len() - rest.len(), None)
    }

    /// Serves the plain reads at the front of a connection's queue, until its time budget or output buffer is used up.
    /// Returns whether it served any.
    pub(crate) fn serve_queued_plain_reads(&mut self, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        match self.clients.access.enforcer {
            None => self.serve_queued_reads::<false>(conn, now, out),
            Some(_) => self.serve_queued_reads::<true>(conn, now, out),
        }
    }

    #[inline(never)]
    fn serve_queued_reads<const HAS_RULES: bool>(&mut self, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        let Clients { conns, access, budget, outstanding, .. } = self.clients;
        let Committed { tree, applied, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        // A request that takes several turns must finish before the queue is served.
        let Some(c) = conns.get_mut(conn).filter(|c| c.long_request.is_none()) else { return false };
        let Some(Pending::Local { payload, arrived: first_arrived, .. }) = c.queue.front() else { return false };
        let Some(first) = PlainRead::decode(payload) else { return false };
        let (op, first_arrived) = (first.op, *first_arrived);
        let view = ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer);
        let mut burst = Burst::new(op, first_arrived, *applied);
        while let Some(Pending::Local { payload, slot, arrived, .. }) = c.queue.front()
            && let Some(read) = PlainRead::decode(payload)
            && (read.op, *arrived) == (op, first_arrived)
            && read.path.len() <= settings.field_bytes_max
            && c.output.len() < limits::CONN_OUTPUT_PAUSE_BYTES
            && !budget.is_visit_over()
            && let Some(node) = tree.get_near(*slot, read.path)
            && view.may_read(&node)
            && node.znode().is_smaller_than(ZERO_COPY_BYTES_MIN)
            && (!HAS_RULES || view.rules_allow_read(read.op, read.path))
        {
            burst.answer(&read, &node, &mut c.output, metrics, budget);
            outstanding.remove(payload.len());
            c.queue.pop();
        }
        let count = burst.reply_stats.count;
        if count > 0 {
            metrics.sample_many(Advanced::ReadCommitprocTimeMs, now.mono.millis_since(first_arrived), count);
            self.replies().record_replies(conn, &burst.reply_stats, now, out);
        }
        count > 0
    }
}

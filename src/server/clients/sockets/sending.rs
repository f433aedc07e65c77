//! Chooses which client output is sent in each turn.
//!
//! Short replies are always sent at once. Long replies, and watch events without a reply, are charged to the turn's
//! time budget. They wait in a queue when the budget is used up. Bulk output has its own queue, so that a watch event
//! for a lock does not wait behind megabytes. Each queue gets a slice of the budget.

use std::collections::VecDeque;
use std::os::fd::AsRawFd;

use ringkeeper_machines::shard::{Effects, SecureNews, Shard};
use ringkeeper_wire::base::{ConnId, Now, limits};
use socket2::SockRef;

use super::{ClientSockets, SMALL_BYTES, get};
use crate::executor::engine::{Engine, Outgoing, Sent};

/// The fixed cost of one send, which counts against the turn's time budget. The cost per byte is added to it.
const SEND_NANOS: u64 = 8_000;

/// Output larger than this goes into the bulk queue.
const BULK_BYTES: usize = 64 << 10;

/// Connections whose output waits for a turn with time to spare. Queue 0 has ordinary output, and queue 1 bulk output.
#[derive(Default)]
pub(super) struct SendQueues([Queue; 2]);

#[derive(Default)]
struct Queue {
    conns: VecDeque<ConnId>,
    /// Whether the previous turn left connections in this queue.
    is_behind: bool,
}

impl SendQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|queue| queue.conns.is_empty())
    }
}

/// The remaining time, for ordinary and for bulk output.
type BudgetNanos = [u64; 2];

/// The estimated cost of a send. A byte costs 1 ns with TLS, and half of that without.
fn send_nanos(bytes: usize, is_secure: bool) -> u64 {
    SEND_NANOS + if is_secure { bytes } else { bytes / 2 } as u64
}

fn has_effects(out: &Effects) -> bool {
    !(out.dirty.is_empty() && out.close.is_empty() && out.resume.is_empty())
}

impl ClientSockets {
    /// Carries out the sends, closes and resumes in `out`. If a queue already has connections, new output of that kind
    /// gets no budget, so it joins the end of the queue.
    pub(crate) fn flush(&mut self, shard: &mut Shard, engine: &mut Engine, now: Now, out: &mut Effects) {
        self.release_delayed(&mut out.dirty, now.mono);
        let budget =
            self.send_queues.0.each_ref().map(|queue| if queue.conns.is_empty() { shard.slice_nanos() } else { 0 });
        self.carry_out(budget, shard, engine, now, out);
    }

    /// Sends new short replies and queues all other new output. Then spends one slice on each queue.
    #[inline]
    pub(crate) fn flush_postponed(&mut self, shard: &mut Shard, engine: &mut Engine, now: Now, out: &mut Effects) {
        if has_effects(out) {
            self.carry_out(BudgetNanos::default(), shard, engine, now, out);
        }
        if !self.send_queues.is_empty() {
            self.send_queued(shard, engine, now, out);
        }
    }

    fn send_queued(&mut self, shard: &mut Shard, engine: &mut Engine, now: Now, out: &mut Effects) {
        for queue_index in 0..self.send_queues.0.len() {
            let mut budget = BudgetNanos::default();
            budget[queue_index] = shard.slice_nanos();
            if self.send_queues.0[queue_index].is_behind {
                // Add the cost of this turn's new watch events, so that the queue cannot grow from turn to turn.
                budget[queue_index] += shard.new_event_nanos();
            }
            while budget[queue_index] > 0
                && let Some(id) = self.send_queues.0[queue_index].conns.pop_front()
            {
                if let Some(conn) = get(&mut self.conns, id) {
                    conn.in_send_queue = false;
                    self.prepare_send(id, &mut budget, shard);
                }
            }
            self.send(engine, shard, now, out);
            self.carry_out(budget, shard, engine, now, out);
        }
        self.send_queues.0.iter_mut().for_each(|queue| queue.is_behind = !queue.conns.is_empty());
    }

    /// Processes the shard's effects: `close`, `dirty` (has new output) and `resume` (may be read again).
    fn carry_out(
        &mut self,
        mut budget: BudgetNanos,
        shard: &mut Shard,
        engine: &mut Engine,
        now: Now,
        out: &mut Effects,
    ) {
        // A send may cause new output, when a paused connection is served again. The loop ends, because every round
        // sends the output of the one before, or leaves it for later.
        while has_effects(out) {
            let mut work = std::mem::take(&mut self.scratch_effects);
            std::mem::swap(&mut work.dirty, &mut out.dirty);
            std::mem::swap(&mut work.close, &mut out.close);
            std::mem::swap(&mut work.resume, &mut out.resume);
            // Closed connections come first: `finish_closing` sends their last replies.
            for close in work.close.drain(..) {
                let conn = close.conn;
                self.close(close, engine, shard, now);
                shard.on_hangup(conn, out);
            }
            self.delay_replies(&mut work.dirty, shard, now.mono);
            for id in work.dirty.drain(..) {
                self.prepare_send(id, &mut budget, shard);
            }
            self.send(engine, shard, now, out);
            for id in work.resume.drain(..) {
                if get(&mut self.conns, id).is_some_and(|conn| conn.readable) {
                    self.enqueue(id);
                }
            }
            self.scratch_effects = work;
        }
    }

    /// Prepares as much of a connection's output as is sent at a time, or puts the connection into a queue.
    fn prepare_send(&mut self, id: ConnId, budget: &mut BudgetNanos, shard: &mut Shard) {
        let Some(conn) = get(&mut self.conns, id) else { return };
        conn.is_delayed = false;
        if conn.is_socket_full || conn.in_flight {
            return;
        }
        let from = conn.sent;
        let zero_copy_bytes = shard.is_lending(id).then(|| shard.lent(id, from).iter().map(|piece| piece.len()).sum());
        let has_only_events = shard.has_only_events(id);
        let output = shard.output(id);
        let to = output.len().min(from + limits::SEND_CHUNK_BYTES);
        let bytes = zero_copy_bytes.unwrap_or(to - from);
        let cost_nanos = send_nanos(bytes, conn.tls_state.is_some());
        if has_only_events || bytes > SMALL_BYTES {
            let queue_index = usize::from(bytes > BULK_BYTES);
            if budget[queue_index] == 0 {
                if !std::mem::replace(&mut conn.in_send_queue, true) {
                    self.send_queues.0[queue_index].conns.push_back(id);
                }
                return;
            }
            budget[queue_index] = budget[queue_index].saturating_sub(cost_nanos);
        }
        conn.in_flight = true;
        if zero_copy_bytes.is_some() {
            self.zero_copy_sends.push(id);
        } else {
            let socket = conn.stream.as_raw_fd();
            self.outgoing.push(match &mut conn.tls_state {
                None => Outgoing { conn: id, socket, bytes: std::mem::take(output), from, to, sent: Sent::Bytes(0) },
                Some(tls_state) => tls_state.prepare_send(id, socket, &output[from..to]),
            });
        }
        if bytes == limits::ANSWER_PIECE_BYTES && shard.reads_long_answer(id) {
            // A long answer to a four-letter word is sent in pieces. Shrink the socket's buffer to one piece. Otherwise
            // the kernel would buffer megabytes for a client that does not read, and charge them to this server's
            // cgroup.
            let _ = SockRef::from(&conn.stream).set_send_buffer_size(limits::ANSWER_PIECE_BYTES);
        }
        shard.charge(cost_nanos);
    }

    /// Sends the prepared output. `prepare_send` has taken the output buffers from the shard. The first loop gives all
    /// of them back. Only then are the sends reported, because the shard may react by writing new output.
    fn send(&mut self, engine: &mut Engine, shard: &mut Shard, now: Now, out: &mut Effects) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        engine.send(&mut outgoing);
        let mut tls_updates = Vec::new();
        for Outgoing { conn: id, bytes, from, to, sent, .. } in &mut outgoing {
            let (Some(conn), Sent::Bytes(count)) = (get(&mut self.conns, *id), *sent) else { continue };
            conn.in_flight = false;
            conn.is_socket_full = *from + count < *to;
            conn.backlog.on_sent(*id, count, &mut self.backlogs);
            match &mut conn.tls_state {
                None => conn.sent = *from + count,
                Some(tls_state) => {
                    conn.sent += tls_state.finish_send(bytes, *from + count);
                    // `bytes` held encrypted records. Continue with the shard's plaintext buffer.
                    std::mem::swap(bytes, shard.output(*id));
                    tls_updates.push((*id, tls_state.take_memory_change(), tls_state.is_send_closed()));
                }
            }
            conn.drop_sent(bytes);
            *shard.output(*id) = std::mem::take(bytes);
        }
        for job in outgoing.drain(..) {
            match job.sent {
                Sent::Bytes(_) => shard.on_flushed(job.conn, now, out),
                Sent::Failed => self.disconnect(job.conn, engine, shard, out),
            }
        }
        self.outgoing = outgoing;
        for (id, change, is_send_closed) in tls_updates {
            if let Some(change) = change {
                // Report the change in the memory that the connection's TLS buffers use.
                shard.on_secure(id, SecureNews::Weighs(change), now, out);
            }
            if is_send_closed {
                self.disconnect(id, engine, shard, out);
            }
        }
        for at in 0..self.zero_copy_sends.len() {
            let id = self.zero_copy_sends[at];
            if self.send_zero_copy(id, shard, now, out) == Sent::Failed {
                self.disconnect(id, engine, shard, out);
            }
        }
        self.zero_copy_sends.clear();
    }
}

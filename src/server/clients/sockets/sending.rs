//! What a turn sends. Short replies always leave at once. Long replies, and events without a reply, draw on the turn's
//! budget, and wait in one queue when it is used up.

use std::os::fd::AsRawFd;

use ringkeeper_machines::shard::{Effects, SecureNews};
use ringkeeper_wire::base::{ConnId, Now, limits};
use socket2::SockRef;

use super::{ClientSockets, SMALL_BYTES, get};
use crate::executor::engine::{Engine, Outgoing, Sent};
use crate::executor::machines::ShardMachine;

/// What the turn's budget is charged for a send, beside its bytes.
const SEND_NANOS: u64 = 8_000;

fn send_nanos(bytes: usize, is_secure: bool) -> u64 {
    SEND_NANOS + if is_secure { bytes } else { bytes / 2 } as u64
}

fn has_effects(out: &Effects) -> bool {
    !(out.dirty.is_empty() && out.close.is_empty() && out.resume.is_empty())
}

impl ClientSockets {
    /// Carries out all effects in `out` except the mail. No output that can wait overtakes the queue.
    pub fn flush(&mut self, machine: &mut impl ShardMachine, engine: &mut Engine, now: Now, out: &mut Effects) {
        self.release_held(&mut out.dirty, now.mono);
        let room = if self.unsent.is_empty() { machine.slice_nanos() } else { 0 };
        self.carry_out(room, machine, engine, now, out);
    }

    /// As [`ClientSockets::flush`], and sends one slice of the queue.
    #[inline]
    pub fn flush_postponed(
        &mut self,
        machine: &mut impl ShardMachine,
        engine: &mut Engine,
        now: Now,
        out: &mut Effects,
    ) {
        if has_effects(out) {
            self.carry_out(0, machine, engine, now, out);
        }
        if self.unsent.is_empty() {
            return;
        }
        let mut room = machine.slice_nanos();
        while room > 0
            && let Some(id) = self.unsent.pop_front()
        {
            if let Some(conn) = get(&mut self.conns, id) {
                conn.unsent = false;
                self.prepare_send(id, &mut room, machine);
            }
        }
        self.send(engine, machine, now, out);
        self.carry_out(room, machine, engine, now, out);
    }

    /// `room`: what the output that can wait may cost.
    fn carry_out(
        &mut self,
        mut room: u64,
        machine: &mut impl ShardMachine,
        engine: &mut Engine,
        now: Now,
        out: &mut Effects,
    ) {
        // A send may cause new output, when a paused connection is served again. The loop ends, because every round
        // sends the output of the one before, or leaves it for later.
        while has_effects(out) {
            let mut work = std::mem::take(&mut self.spare);
            std::mem::swap(&mut work.dirty, &mut out.dirty);
            std::mem::swap(&mut work.close, &mut out.close);
            std::mem::swap(&mut work.resume, &mut out.resume);
            // Closed connections come first: `finish_closing` sends their last replies.
            for close in work.close.drain(..) {
                let conn = close.conn;
                self.close(close, engine, machine, now);
                machine.on_hangup(conn, out);
            }
            self.hold(&mut work.dirty, machine, now.mono);
            for id in work.dirty.drain(..) {
                self.prepare_send(id, &mut room, machine);
            }
            self.send(engine, machine, now, out);
            for id in work.resume.drain(..) {
                if get(&mut self.conns, id).is_some_and(|conn| conn.readable) {
                    self.enqueue(id);
                }
            }
            self.spare = work;
        }
    }

    /// Prepares as much of a connection's output as is sent at a time, or puts the connection into the queue.
    fn prepare_send(&mut self, id: ConnId, room: &mut u64, machine: &mut impl ShardMachine) {
        let Some(conn) = get(&mut self.conns, id) else { return };
        conn.held = false;
        if conn.full || conn.in_flight {
            return;
        }
        let is_lent = machine.is_lending(id);
        let has_only_events = machine.has_only_events(id);
        let output = machine.output(id);
        let from = conn.sent;
        let to = output.len().min(from + limits::SEND_CHUNK_BYTES);
        let can_wait = is_lent || has_only_events || to > from + SMALL_BYTES;
        if can_wait && *room == 0 {
            return conn.postpone(id, &mut self.unsent);
        }
        conn.in_flight = true;
        let bytes = if is_lent {
            self.lending.push(id);
            machine.lent(id, from).iter().map(|piece| piece.len()).sum()
        } else {
            let socket = conn.stream.as_raw_fd();
            self.outgoing.push(match &mut conn.secure {
                None => Outgoing { conn: id, socket, bytes: std::mem::take(output), from, to, sent: Sent::Bytes(0) },
                Some(secure) => secure.prepare_send(id, socket, &output[from..to]),
            });
            to - from
        };
        if bytes == limits::ANSWER_PIECE_BYTES && machine.reads_long_answer(id) {
            // The kernel would take megabytes for a caller who does not read, and charge them to this server's control
            // group.
            let _ = SockRef::from(&conn.stream).set_send_buffer_size(limits::ANSWER_PIECE_BYTES);
        }
        let cost = send_nanos(bytes, conn.secure.is_some());
        machine.charge(cost);
        if can_wait {
            *room = room.saturating_sub(cost);
        }
    }

    /// Sends the prepared output. The shard gets back all its unsent output before any of the sends is reported to it.
    fn send(&mut self, engine: &mut Engine, machine: &mut impl ShardMachine, now: Now, out: &mut Effects) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        engine.send(&mut outgoing);
        let mut secured = Vec::new();
        for Outgoing { conn: id, bytes, from, to, sent, .. } in &mut outgoing {
            let (Some(conn), Sent::Bytes(count)) = (get(&mut self.conns, *id), *sent) else { continue };
            conn.in_flight = false;
            conn.full = *from + count < *to;
            conn.backlog.on_sent(*id, count, &mut self.backlogs);
            match &mut conn.secure {
                None => conn.sent = *from + count,
                Some(secure) => {
                    conn.sent += secure.finish_send(bytes, *from + count);
                    std::mem::swap(bytes, machine.output(*id));
                    secured.push((*id, secure.take_memory_change(), secure.is_over()));
                }
            }
            conn.drop_sent(bytes);
            *machine.output(*id) = std::mem::take(bytes);
        }
        for job in outgoing.drain(..) {
            match job.sent {
                Sent::Bytes(_) => machine.on_flushed(job.conn, now, out),
                Sent::Failed => self.hang_up(job.conn, engine, machine, out),
            }
        }
        self.outgoing = outgoing;
        for (id, change, is_over) in secured {
            if let Some(change) = change {
                machine.on_secure(id, SecureNews::Weighs(change), now, out);
            }
            if is_over {
                self.hang_up(id, engine, machine, out);
            }
        }
        for at in 0..self.lending.len() {
            let id = self.lending[at];
            if self.send_lent(id, machine, now, out) == Sent::Failed {
                self.hang_up(id, engine, machine, out);
            }
        }
        self.lending.clear();
    }
}

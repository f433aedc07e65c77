//! Linearizable reads. Such a read sees every write that was committed anywhere before it arrived.
//!
//! A linearizable read stays in the connection's input buffer until a barrier that was sent after the read's arrival is
//! answered. The read is then served like any other.
//!
//! The reads of one turn share a barrier. Several barriers can be in flight, and under load each collects more reads
//! (`Barriers::is_due`). A standalone server needs no barriers, because its shards have every committed write.
//!
//! After a session has moved, reads on the new connection also wait, until the move is committed (rule O4). They then
//! see the writes that the client sent on its old connection.

use std::collections::VecDeque;

use ringkeeper_state::mail::metrics::Extra;
use ringkeeper_state::mail::{AnswerKind, Service, ToReplica};
use ringkeeper_wire::base::{ConnId, Now, Xid};
use ringkeeper_wire::codec::extension::Extension;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::RequestHeader;
use ringkeeper_wire::codec::{Reader, frame};

use crate::shard::clients::Clients;
use crate::shard::limits::oversized::parse_frame_head;
use crate::shard::reports::counters::Counters;
use crate::shard::{Effects, Settings, Shard};

/// Whether a connection's reads are served at once (`Local`), or wait for a barrier.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReadMode {
    #[default]
    Local,
    /// Reads that start within the first `synced_bytes` of the input need no further barrier.
    Linearizable { synced_bytes: u32 },
}

/// Marks a connection whose handshake was answered before the move of its session was committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PendingMove {
    /// Whether a read waits for the commit. If so, the connection is stalled.
    has_waiting_read: bool,
}

/// The connections that wait for a barrier. Each is listed with the length of its input when it began to wait. The
/// barrier covers only those bytes.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    /// The xid of the latest barrier, or 0 before the first.
    latest_xid: i32,
    /// The connections whose barrier is sent, in the order of the barriers. Each has the xid of its barrier.
    in_flight: VecDeque<(Xid, ConnId, u32)>,
    /// The connections that began to wait after barrier `latest_xid` was sent, and so need the next barrier.
    awaiting_next: Vec<(ConnId, u32)>,
}

/// The barriers in flight may have at most this many times the connections of a new barrier.
const IN_FLIGHT_RATIO_MAX: usize = 4;

impl Barriers {
    /// Each barrier costs a round of pings, so a busy shard must not send one in every turn. A few readers never wait
    /// for each other. Among many, a read waits for more reads, at most until the barriers in flight are answered.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        !self.awaiting_next.is_empty() && self.awaiting_next.len() * IN_FLIGHT_RATIO_MAX >= self.in_flight.len()
    }

    /// Forgets all barriers. Called when the shard closes its clients, because the replica may have dropped the
    /// request.
    pub(crate) fn clear(&mut self) {
        self.in_flight.clear();
        self.awaiting_next.clear();
    }
}

/// Whether this request reads the local tree, without going through the leader.
fn is_read(payload: &[u8]) -> bool {
    let Ok(RequestHeader { op, .. }) = RequestHeader::decode(&mut Reader::new(payload)) else { return false };
    match OpCode::from_i32(op) {
        Some(OpCode::Ping | OpCode::Auth | OpCode::Sasl | OpCode::WhoAmI) => false,
        Some(op) => !op.goes_to_replica(),
        None => Extension::from_i32(op).is_some_and(|extension| !extension.is_write()),
    }
}

impl Shard {
    /// The offset in `bytes` of the first read that must wait for a barrier or for the commit of a move.
    #[inline(never)]
    pub(crate) fn first_read_that_must_wait(&mut self, conn: ConnId, bytes: &[u8]) -> Option<usize> {
        if self.clients.conns.get_mut(conn)?.extras.get_or_create().pending_move.is_some() {
            return self.first_read(bytes, 0);
        }
        let synced_bytes = self.clients.synced_bytes(conn)?;
        if synced_bytes > 0 {
            self.prefetch(bytes);
        }
        self.first_read(bytes, synced_bytes as usize)
    }

    /// Called after the shard has consumed input. Subtracts that input from `synced_bytes`. If
    /// consumption stopped at a read that must wait (offset `first_read`), stalls the connection until the next barrier
    /// is answered or its move is committed.
    #[inline(never)]
    pub(crate) fn on_input_consumed(
        &mut self,
        conn: ConnId,
        (consumed_bytes, offered_bytes): (usize, usize),
        first_read: Option<usize>,
        out: &mut Effects,
    ) {
        let must_wait = first_read == Some(consumed_bytes)
            && self.clients.conns.get(conn).is_some_and(|c| self.clients.may_take_request(c));
        if let Some(c) = self.clients.conns.get_mut(conn)
            && let Some(pending) = &mut c.extras.get_or_create().pending_move
        {
            pending.has_waiting_read |= must_wait;
            c.is_stalled |= must_wait;
            return;
        }
        let Some(synced_bytes) = self.clients.synced_bytes(conn) else { return };
        if must_wait && self.gate.service != Service::Everybody {
            // A read-only server has no quorum to answer a barrier. Disconnect the client, so that it tries another
            // server.
            self.liveness.close_as_unavailable(&mut self.clients, conn, out);
        } else if let Some(c) = self.clients.conns.get_mut(conn) {
            c.extras.get_or_create().reads =
                ReadMode::Linearizable { synced_bytes: synced_bytes.saturating_sub(consumed_bytes as u32) };
            if must_wait {
                c.is_stalled = true;
                self.barriers.awaiting_next.push((conn, (offered_bytes - consumed_bytes) as u32));
            }
        }
    }

    /// The offset of the first complete read that starts at or after `from`.
    fn first_read(&self, bytes: &[u8], from: usize) -> Option<usize> {
        let mut offset = 0;
        while from < bytes.len() {
            let Ok(frame) = frame::cut(&bytes[offset..], self.settings.frame_bytes_max) else {
                // An oversized read starts to wait for its barrier as soon as its header has arrived.
                return (offset >= from && parse_frame_head(&bytes[offset..]).is_some()).then_some(offset);
            };
            let (payload, consumed_bytes) = frame?;
            if offset >= from && is_read(payload) {
                return Some(offset);
            }
            offset += consumed_bytes;
        }
        None
    }

    #[inline(never)]
    pub(crate) fn on_move_pending(&mut self, conn: ConnId) {
        if let Some(c) = self.clients.conns.get_mut(conn) {
            c.extras.get_or_create().pending_move = Some(PendingMove { has_waiting_read: false });
        }
    }

    #[inline(never)]
    pub(crate) fn on_move_committed(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let had_waiting_read = c.extras.get_or_create().pending_move.take().is_some_and(|it| it.has_waiting_read);
        c.extras.trim();
        if had_waiting_read {
            c.is_stalled = false;
            self.resume_input(conn, now, out);
        }
    }

    /// Handles the answer to a barrier: serves the reads that waited for it, or for an earlier barrier. After an
    /// election, the replica repeats only the latest barrier.
    pub(crate) fn on_barrier(&mut self, answer: &AnswerKind, now: Now, out: &mut Effects) {
        let AnswerKind::Reply { xid: answered, .. } = answer else { return };
        let Some(first) = self.barriers.in_flight.iter().position(|(xid, ..)| xid == answered) else { return };
        let count = first + self.barriers.in_flight.range(first..).take_while(|(xid, ..)| xid == answered).count();
        for (_, conn, synced_bytes) in Vec::from_iter(self.barriers.in_flight.drain(..count)) {
            let Some(c) = self.clients.conns.get_mut(conn) else { continue };
            (c.extras.get_or_create().reads, c.is_stalled) = (ReadMode::Linearizable { synced_bytes }, false);
            self.clients.budget.begin_visit();
            self.resume_input(conn, now, out);
            self.clients.end_visit(conn);
        }
    }
}

impl Barriers {
    /// The read mode of a new connection.
    pub(crate) fn default_read_mode(settings: &Settings) -> ReadMode {
        // `serves_from_start` means standalone.
        match settings.linearizes_reads && !settings.serves_from_start {
            true => ReadMode::Linearizable { synced_bytes: 0 },
            false => ReadMode::Local,
        }
    }

    /// Sends the next barrier. Called at the end of a turn, so that all reads of the turn share the barrier.
    pub(crate) fn send_barrier(&mut self, counters: &mut Counters, settings: &Settings, out: &mut Effects) {
        // Counts from 1 to `i32::MAX`, and then starts again at 1.
        self.latest_xid = self.latest_xid % i32::MAX + 1;
        let xid = Xid(self.latest_xid);
        self.in_flight.extend(self.awaiting_next.drain(..).map(|(conn, bytes)| (xid, conn, bytes)));
        counters.metrics.count_extra(Extra::ReadBarriers);
        out.mail.push(ToReplica::Barrier { shard: settings.shard, xid });
    }
}

impl Clients {
    fn synced_bytes(&self, conn: ConnId) -> Option<u32> {
        match self.conns.get(conn)?.extras.reads() {
            ReadMode::Local => None,
            ReadMode::Linearizable { synced_bytes } => Some(synced_bytes),
        }
    }
}

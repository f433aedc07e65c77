//! Splits a connection's input into requests, and routes each request. Writes and `sync` go to the replica. Reads are
//! answered at once, or are queued behind the connection's unanswered requests.

use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter};
use ringkeeper_state::mail::{Service, Submit, ToReplica};
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_wire::base::{ConnId, ErrorCode, Instant, Now, Xid, Zxid, limits};
use ringkeeper_wire::codec::extension::Extension;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{PlainRead, RequestHeader, first_path, is_ordered};
use ringkeeper_wire::codec::{Reader, frame};
use ringkeeper_wire::marks::mark;

use super::clients::conn::Phase;
use super::clients::liveness::needs_lease_check;
use super::clients::queue::{Pending, Submitted, WriteForm};
use super::committed::Committed;
use super::logins::late_login::LateLogin;
use super::writes::keeper_writes::encode_and_remember;
use super::writes::rejection::Rejection;
use super::{Effects, Shard, limits::budget};

/// The size of one allocation for the bodies of submitted requests.
const ARENA_BYTES: usize = 64 * 1024;

/// Shorter input rarely holds several requests, so it is not prefetched.
const PREFETCH_BYTES_MIN: usize = 256;

/// An incomplete request touches the session once this many of its bytes have arrived.
const LONG_REQUEST_BYTES: usize = 1024;

pub(crate) fn keeper_write(code: i32) -> Option<Extension> {
    Extension::from_i32(code).filter(|extension| extension.is_write())
}

impl Shard {
    /// Serves as much of `bytes` as possible in one pass. Returns how many bytes were used.
    pub(crate) fn consume(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        // `has_extras` marks rare states, such as an oversized request or linearizable reads. A linearizable read waits
        // until a `sync` has confirmed that this server is up to date. Only the requests before that read are taken,
        // and `on_input_consumed` starts the wait.
        match self.clients.conns.get(conn).map(|c| (c.phase, needs_lease_check(c, now.mono), c.extras.is_allocated())) {
            // The call returns true if it has closed the connection.
            Some((Phase::Live, true, _))
                if self.liveness.withhold_or_close_if_expired(&mut self.clients, conn, now, out) =>
            {
                0
            }
            Some((Phase::Live, _, has_extras)) => {
                // Watch events that were postponed for lack of CPU time must come before any new reply.
                if self.clients.deferred_events.has(conn.slot) && mark("deferred events precede a request") {
                    self.changes().send_deferred_events_to(conn.slot, now, out);
                }
                if has_extras && let Some(used) = self.continue_oversized(conn, bytes, now, out) {
                    return used;
                }
                let is_login_late = has_extras
                    && self.clients.conns.get(conn).is_some_and(|c| c.extras.late_login() != LateLogin::NotExpected);
                let bytes =
                    if is_login_late { &bytes[..self.bytes_before_late_login(conn, bytes, now.mono)] } else { bytes };
                // Keep a single call of `take_requests`, so that the compiler inlines it.
                let first_read = if has_extras { self.first_read_that_must_wait(conn, bytes) } else { None };
                let used = self.take_requests(conn, &bytes[..first_read.unwrap_or(bytes.len())], now, out);
                if has_extras {
                    self.on_input_consumed(conn, (used, bytes.len()), first_read, out);
                }
                used
            }
            Some((Phase::Accepted, ..)) if !bytes.is_empty() => self.handshakes().on_first_bytes(conn, bytes, now, out),
            _ => 0,
        }
    }

    /// Loads the znodes of the first reads into the CPU cache, if the client has pipelined many requests.
    #[inline(always)]
    pub(crate) fn prefetch(&self, bytes: &[u8]) {
        if bytes.len() >= PREFETCH_BYTES_MIN {
            self.prefetch_pipeline(bytes);
        }
    }

    fn prefetch_pipeline(&self, mut bytes: &[u8]) {
        let payloads = std::iter::from_fn(|| {
            let (payload, used) = frame::cut(bytes, self.settings.frame_bytes_max).ok()??;
            bytes = &bytes[used..];
            Some(payload)
        });
        self.committed.tree.prefetch(payloads.take(PREFETCHED).filter_map(|payload| {
            let mut record = Reader::new(payload);
            OpCode::is_path_read(RequestHeader::decode(&mut record).ok()?.op).then(|| first_path(record.rest()))?
        }));
    }

    /// Takes the requests of a live session, until one of them has to wait.
    fn take_requests(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        let mut offset = 0;
        let throttled_since = self.clients.conns.get(conn).and_then(|c| c.queue.throttled_since());
        let is_throttled_too_long = self.is_throttled_too_long(throttled_since, now.mono);
        while offset < bytes.len()
            && let Some(c) = self.clients.conns.get(conn)
            && self.clients.may_take_request(c)
        {
            if self.clients.budget.is_visit_over() || c.turns_to_skip > 0 {
                self.clients.defer(&mut self.counters, conn);
                break;
            }
            let (payload, used) = match frame::cut(&bytes[offset..], self.settings.frame_bytes_max) {
                Ok(Some(split)) => split,
                Ok(None) => {
                    self.on_incomplete_frame(conn, &bytes[offset..], now, out);
                    break;
                }
                Err(fault) => {
                    offset += self.begin_oversized(conn, &bytes[offset..], fault, now, out);
                    break;
                }
            };
            // The fast path for a series of getData or exists requests without watches.
            if !is_throttled_too_long
                && PlainRead::decode(payload).is_some()
                && let taken @ 1.. = self.take_plain_reads(conn, &bytes[offset..], now, out)
            {
                offset += taken;
                continue;
            }
            if self.clients.outstanding.refuses_large(payload.len()) {
                self.counters.metrics.count(Counter::LargeRequestsRejected);
                self.clients.close_for_fault(conn, "too many bytes of large requests in flight", now, out);
                break;
            }
            if self.exceeds_turn_budget(payload) {
                self.clients.defer(&mut self.counters, conn);
                break;
            }
            if self.clients.must_stall_for(payload) {
                self.clients.stall(&mut self.counters, conn, throttled_since.unwrap_or(now.mono));
                break;
            }
            offset += used;
            self.on_request(conn, payload, is_throttled_too_long, now, out);
        }
        offset
    }

    /// Closes the connection at once if the length of an incomplete frame shows that it will be refused (parity W-07).
    #[cold]
    #[inline(never)]
    fn on_incomplete_frame(&mut self, conn: ConnId, rest: &[u8], now: Now, out: &mut Effects) {
        // On a slow link, the client's pings are stuck behind a long request. So its bytes keep the session alive
        // instead, provided that the client has any required login.
        if rest.len() >= LONG_REQUEST_BYTES
            && let Some(c) =
                self.clients.conns.get_mut(conn).filter(|c| self.clients.access.would_accept_login(&self.settings, c))
        {
            self.liveness.touch(c, now.mono);
        }
        let Some(length_prefix) = rest.first_chunk::<4>() else { return };
        if self.clients.outstanding.refuses_large(u32::from_be_bytes(*length_prefix) as usize) {
            self.counters.metrics.count(Counter::LargeRequestsRejected);
            self.clients.close_for_fault(conn, "too many bytes of large requests in flight", now, out);
        }
    }

    /// Resumes stalled connections, oldest first, while the shard has capacity for more requests.
    pub(crate) fn release_stalled(&mut self, now: Now, out: &mut Effects) {
        for _ in 0..self.clients.stalled.len() {
            if !self.clients.outstanding.has_capacity() {
                return;
            }
            let Some(conn) = self.clients.stalled.pop_front() else { return };
            if let Some(c) = self.clients.conns.get_mut(conn) {
                c.is_stalled = false;
                self.clients.budget.begin_visit();
                let waited_ms = c.queue.throttled_since().map_or(0, |since| now.mono.millis_since(since));
                self.counters.metrics.sample(Advanced::RequestThrottleQueueTimeMs, waited_ms);
                self.resume_input(conn, now, out);
            }
        }
    }

    /// Whether a request has been throttled for longer than `throttled_op_wait_time`.
    fn is_throttled_too_long(&self, throttled_since: Option<Instant>, now: Instant) -> bool {
        let limit_ms = self.settings.throttled_op_wait_ms;
        limit_ms > 0 && throttled_since.is_some_and(|since| now.millis_since(since) > limit_ms)
    }

    /// Checks and routes one request. The first failing check decides the error, so the checks have ZooKeeper's order
    /// (parity OPE-01..OPE-03).
    fn on_request(&mut self, conn: ConnId, payload: &[u8], is_throttled_too_long: bool, now: Now, out: &mut Effects) {
        self.clients.budget.charge(budget::REQUEST_COST + budget::cost_of_bytes(payload.len()));
        self.counters.stats.received += 1;
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        c.queue.stop_throttling();
        c.stats.received += 1;
        let mut record = Reader::with_limit(payload, self.settings.field_bytes_max);
        let Ok(header) = RequestHeader::decode(&mut record) else {
            return self.clients.close_for_fault(conn, "frame shorter than a request header", now, out);
        };
        let op = OpCode::from_i32(header.op);
        let rejection = |error| Rejection::of_request(header.op, &payload[RequestHeader::BYTES..], error);
        // In ZooKeeper a login does not touch the session. With a lease it must, because a client that gets a reply
        // assumes that its session is alive.
        if matches!(op, Some(OpCode::Auth | OpCode::Sasl))
            && c.lease.is_some()
            && self.clients.access.would_accept_login(&self.settings, c)
            && mark("a login touches the session")
        {
            self.liveness.touch(c, now.mono);
        }
        match op {
            Some(OpCode::Auth) => return self.logins().on_auth(conn, header.xid, record, now, out),
            Some(OpCode::Sasl) => return self.logins().on_sasl(conn, header.xid, record, now, out),
            _ => {}
        }
        if !self.clients.access.check_required_login(&self.settings, c) {
            let rejection = rejection(ErrorCode::SessionClosedRequireAuth);
            self.replies().answer_error_at(conn, (header.xid, Zxid::ZERO), rejection, out);
            return self.clients.close_for_fault(
                conn,
                "the client sent a request without the required login",
                now,
                out,
            );
        }
        self.liveness.touch(c, now.mono);
        let is_queue_empty = c.queue.is_empty();
        if is_throttled_too_long && !matches!(op, Some(OpCode::Ping | OpCode::CloseSession)) {
            self.counters.metrics.count(Counter::ThrottledOps);
            return self.replies().refuse(conn, header.xid, rejection(ErrorCode::ThrottledOp), out);
        }
        let replica_op = op.filter(|op| op.goes_to_replica());
        if self.gate.service == Service::ReadOnly && replica_op.is_some_and(|op| op != OpCode::CloseSession) {
            // The request is refused before it is decoded (ZK: ReadOnlyRequestProcessor).
            return self.replies().refuse(conn, header.xid, rejection(ErrorCode::NotReadOnly), out);
        }
        // `Some`: the replica must order the request. `None`: the shard answers it, because it is a read or is invalid.
        let for_replica = match replica_op {
            Some(OpCode::Multi) => self.form_of_multi(record.clone()).map(|form| (OpCode::Multi, form)),
            Some(op) => is_ordered(op, record.clone()).then_some((op, WriteForm::Plain)),
            // One of ClickHouse Keeper's additional writes. It is validated here, and submitted inside a multi.
            None if op.is_none() && keeper_write(header.op).is_some() => {
                match self.validate_single_keeper_op(header, record.clone()) {
                    Ok(()) => Some((OpCode::Multi, WriteForm::SingleKeeperOp)),
                    Err(error) => return self.replies().refuse(conn, header.xid, error, out),
                }
            }
            None => None,
        };
        match for_replica {
            Some((op, form)) => self.submit(conn, (header.xid, op, form), payload, now, out),
            _ if is_queue_empty => self.reads().serve(conn, header, record, now.mono, now, out),
            _ => self.enqueue_local(conn, op, payload, now),
        }
    }

    /// Queues a request that this shard answers itself, behind those before it.
    #[inline]
    pub(crate) fn enqueue_local(&mut self, conn: ConnId, op: Option<OpCode>, payload: &[u8], now: Now) {
        let cost = self.cost(op, payload);
        self.clients.outstanding.add(payload.len());
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        self.counters.metrics.add(Basic::ReadsAfterWriteInSessionQueue, c.queue.len() as u64);
        // 0: there is no hint for the znode's slot in the tree.
        c.queue.push(Pending::local(payload, cost, 0, now.mono));
    }

    fn submit(
        &mut self,
        conn: ConnId,
        (xid, op, form): (Xid, OpCode, WriteForm),
        payload: &[u8],
        now: Now,
        out: &mut Effects,
    ) {
        if self.refuses_writes && op.is_audited() {
            // The audit log is full. Clients understand this error as "not done, try again later".
            let rejection = match form {
                WriteForm::SingleKeeperOp => ErrorCode::ThrottledOp.into(),
                _ => Rejection::of_request(op.code(), &payload[RequestHeader::BYTES..], ErrorCode::ThrottledOp),
            };
            return self.replies().refuse(conn, xid, rejection, out);
        }
        if self.clients.access.enforcer.is_some() && mark("the access rules judge a write") {
            return self.submit_with_rules(conn, (xid, op, form), payload, now, out);
        }
        self.send_to_replica(conn, (xid, op, form), payload, None, now, out);
    }

    /// Sends a request to the replica, and queues a placeholder for its reply. A `form` other than `Plain` has
    /// ClickHouse Keeper's operations. If the access rules have changed such a multi, `rewritten` is sent in its place.
    #[inline(always)]
    pub(crate) fn send_to_replica(
        &mut self,
        conn: ConnId,
        (xid, op, form): (Xid, OpCode, WriteForm),
        payload: &[u8],
        rewritten: Option<bytes::Bytes>,
        now: Now,
        out: &mut Effects,
    ) {
        let origin = self.clients.origin(conn);
        let bytes = payload.len() + if op == OpCode::SetAcl { self.committed.set_acl_copy_bytes(payload) } else { 0 };
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let body = if form == WriteForm::Plain {
            // One allocation serves many requests: each takes its part of the arena.
            if self.arena.capacity() < payload.len() {
                self.arena = bytes::BytesMut::with_capacity(payload.len().max(ARENA_BYTES));
                // The allocator probably returns memory that the replica's core has just used. Writing one byte to each
                // 64-byte cache line fetches all lines in parallel, instead of with a stall for each request.
                self.arena.spare_capacity_mut()[..ARENA_BYTES].iter_mut().step_by(64).for_each(|it| _ = it.write(0));
            }
            self.arena.extend_from_slice(&payload[RequestHeader::BYTES..]);
            self.arena.split().freeze()
        } else {
            let original = encode_and_remember(&mut self.clients.keeper_requests, conn, form, payload);
            rewritten.unwrap_or(original)
        };
        self.counters.metrics.count(Counter::RequestCommitQueued);
        c.queue.push(Pending::Submitted(Submitted { xid, op, form, bytes: bytes as u32, arrived: now.mono }));
        out.mail.push(ToReplica::Submit(Submit { origin, session: c.session, xid, op, body, ids: c.ids.clone() }));
        self.clients.outstanding.add(bytes);
    }
}

impl Committed {
    /// The extra bytes that a setACL counts for flow control. A setACL makes every member copy the znode's value, so it
    /// counts like a write of that value. It counts at least 32 KiB, because an uncommitted write may enlarge the value
    /// first.
    #[cold]
    fn set_acl_copy_bytes(&self, payload: &[u8]) -> usize {
        let path = Reader::new(&payload[RequestHeader::BYTES..]).string().unwrap_or_default();
        self.tree.get(&path).map_or(0, |node| node.znode().data_len()).max(limits::CONN_PENDING_BYTES_MAX / 128)
    }
}

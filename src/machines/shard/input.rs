//! From bytes to requests: four-letter words, the handshake, frames, and where each request goes.

use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Extra, Limit};
use ringkeeper_state::mail::{Connect, Service, Submit, ToReplica};
use ringkeeper_state::tree::{PREFETCHED, auth};
use ringkeeper_wire::base::{ConnId, ErrorCode, Instant, Now, SessionId, Xid, Zxid, limits};
use ringkeeper_wire::codec::extension::{Extension, announced};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{self, ConnectResponse};
use ringkeeper_wire::codec::request::{ConnectRequest, PlainRead, Request, RequestHeader, first_path, is_ordered};
use ringkeeper_wire::codec::wide::Hello;
use ringkeeper_wire::codec::{Malformed, Reader, frame};
use ringkeeper_wire::marks::mark;

use super::conn::Phase;
use super::keeper_writes::keep_request;
use super::liveness::{ConnLease, needs_lease_check};
use super::queue::{Form, Pending, Submitted};
use super::{Effects, Shard, budget, mark_dirty};
use crate::admin::{self, KeeperWord, Word};

/// Bodies of requests are cut from pieces of memory of this size.
const ARENA_BYTES: usize = 64 * 1024;

/// Fewer bytes than this are hardly more than one request.
const PIPELINE_BYTES: usize = 256;

fn keeper_write(code: i32) -> Option<Extension> {
    Extension::from_i32(code).filter(|extension| extension.is_write())
}

impl Shard {
    /// Serves as much of `bytes` as possible in one pass. Returns how many bytes were used.
    pub(super) fn consume(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        match self.conns.get(conn).map(|c| (c.phase, needs_lease_check(c, now.mono), c.extras.are_used())) {
            Some((Phase::Live, true, _)) if self.close_if_lease_expired(conn, now, out) => 0,
            Some((Phase::Live, _, has_extras)) => {
                if has_extras && let Some(used) = self.continue_oversized(conn, bytes, now, out) {
                    return used;
                }
                // One call of `take_requests`, so that it is inlined.
                let first_read = if has_extras { self.first_uncleared_read(conn, bytes) } else { None };
                let used = self.take_requests(conn, &bytes[..first_read.unwrap_or(bytes.len())], now, out);
                if has_extras {
                    self.on_taken(conn, (used, bytes.len()), first_read, out);
                }
                used
            }
            Some((Phase::Accepted, ..)) if !bytes.is_empty() => self.on_first_bytes(conn, bytes, now, out),
            _ => 0,
        }
    }

    /// Fetches the znodes of the first reads in `bytes`, if a client has sent many requests at once.
    #[inline(always)]
    pub(super) fn prefetch(&self, bytes: &[u8]) {
        if bytes.len() >= PIPELINE_BYTES {
            self.prefetch_pipeline(bytes);
        }
    }

    fn prefetch_pipeline(&self, mut bytes: &[u8]) {
        let payloads = std::iter::from_fn(|| {
            let (payload, used) = frame::cut(bytes, self.settings.frame_bytes_max).ok()??;
            bytes = &bytes[used..];
            Some(payload)
        });
        self.tree.prefetch(payloads.take(PREFETCHED).filter_map(|payload| {
            let mut record = Reader::new(payload);
            OpCode::is_path_read(RequestHeader::decode(&mut record).ok()?.op).then(|| first_path(record.rest()))?
        }));
    }

    /// The first bytes of a connection: a four-letter word, or the handshake. The bytes behind it wait for the answer.
    fn on_first_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        if let Some(used) = self.maybe_word(conn, bytes, now, out) {
            return used;
        }
        match Hello::of(bytes) {
            Ok(Hello::Other) => {}
            Ok(Hello::Incomplete) => return 0,
            Ok(Hello::Wide(payload, used)) => {
                self.metrics.count_extra(Extra::WideConnections);
                let Some(c) = self.conns.get_mut(conn) else { return 0 };
                c.may_lend = false; // Its replies are rewritten in the output.
                c.extras.used().wide.get_or_insert_default().narrow(&bytes[used..], &mut c.input);
                self.on_handshake(conn, &payload, now, out);
                return bytes.len();
            }
            Err(Malformed(reason)) => {
                self.close_for_fault(conn, reason, now, out);
                return 0;
            }
        }
        match frame::cut(bytes, self.settings.frame_bytes_max.min(limits::HANDSHAKE_BYTES_MAX)) {
            Ok(Some((payload, used))) => {
                self.on_handshake(conn, payload, now, out);
                used
            }
            Ok(None) => 0,
            Err(_) => {
                let reason = match bytes {
                    [0x16, 0x03, ..] => {
                        "it speaks TLS, which is for secureClientPort, or here with client.portUnification=true"
                    }
                    _ => "not a handshake",
                };
                self.close_for_fault(conn, reason, now, out);
                0
            }
        }
    }

    /// Takes the requests of a live session, until one of them has to wait.
    fn take_requests(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        let mut at = 0;
        let throttled_since = self.conns.get(conn).and_then(|c| c.queue.throttled_since());
        let is_late = self.is_late(throttled_since, now.mono);
        while at < bytes.len()
            && let Some(c) = self.conns.get(conn)
            && self.may_take(c)
        {
            if self.budget.is_visit_over() || c.turns_to_skip > 0 {
                self.defer(conn);
                break;
            }
            let (payload, used) = match frame::cut(&bytes[at..], self.settings.frame_bytes_max) {
                Ok(Some(cut)) => cut,
                Ok(None) => {
                    self.check_announced_length(conn, &bytes[at..], now, out);
                    break;
                }
                Err(fault) => {
                    at += self.begin_oversized(conn, &bytes[at..], fault, now, out);
                    break;
                }
            };
            if !is_late
                && PlainRead::decode(payload).is_some()
                && let taken @ 1.. = self.take_burst(conn, &bytes[at..], now, out)
            {
                at += taken;
                continue;
            }
            if self.outstanding.refuses_large(payload.len()) {
                self.metrics.count(Counter::LargeRequestsRejected);
                self.close_for_fault(conn, "too many bytes of large requests in flight", now, out);
                break;
            }
            if self.exceeds_turn_budget(payload) {
                self.defer(conn);
                break;
            }
            if self.is_full_for(payload) {
                self.stall(conn, throttled_since.unwrap_or(now.mono));
                break;
            }
            at += used;
            self.on_request(conn, payload, is_late, now, out);
        }
        at
    }

    /// Answers a four-letter word, and returns how many bytes were used. `None` if the bytes do not begin with a word.
    fn maybe_word(&mut self, conn: ConnId, rest: &[u8], now: Now, out: &mut Effects) -> Option<usize> {
        let head = rest.first_chunk::<4>()?;
        if let Some(word) = KeeperWord::from_bytes(*head) {
            self.on_keeper_word(conn, *head, word, now, out);
            return Some(rest.len());
        }
        let word = Word::from_bytes(*head)?;
        let is_allowed = self.settings.words.allows(word);
        let argument = rest[4..].first_chunk::<8>().map(|bytes| i64::from_be_bytes(*bytes));
        if is_allowed && (word == Word::TelnetClose || word == Word::Stmk && argument.is_none()) {
            return None; // As the length of a frame it ends the connection.
        }
        self.stats.received += 1;
        let c = self.conns.get_mut(conn)?;
        c.stats.received += 1;
        c.last_active = now.mono;
        if is_allowed && word != Word::Ruok {
            c.phase = Phase::Asking(word);
            let kind = word.survey(argument.unwrap_or(0), c.tls.on_secure_port);
            self.ask_for_survey(conn, kind, now, out);
        } else {
            let text = if is_allowed { "imok".to_owned() } else { admin::not_whitelisted(word) };
            c.output.extend_from_slice(text.as_bytes());
            self.stats.sent += 1;
            mark_dirty(c, out);
            self.close(conn, out);
        }
        Some(rest.len())
    }

    /// Closes the connection at once if the length of an incomplete frame shows that it will be refused (parity W-07).
    fn check_announced_length(&mut self, conn: ConnId, rest: &[u8], now: Now, out: &mut Effects) {
        let Some(word) = rest.first_chunk::<4>() else { return };
        if self.outstanding.refuses_large(u32::from_be_bytes(*word) as usize) {
            self.metrics.count(Counter::LargeRequestsRejected);
            self.close_for_fault(conn, "too many bytes of large requests in flight", now, out);
        }
    }

    /// Whether this request must wait for room in the whole shard: any request when the throttle is on
    /// (parity RT-50), otherwise only one that would travel to the replica.
    fn is_full_for(&self, payload: &[u8]) -> bool {
        if self.outstanding.is_throttled() {
            return true;
        }
        self.outstanding.requests >= limits::MAILBOX_MESSAGES
            && RequestHeader::decode(&mut Reader::new(payload)).is_ok_and(|RequestHeader { op, .. }| {
                OpCode::from_i32(op).is_some_and(OpCode::goes_to_replica) || keeper_write(op).is_some()
            })
    }

    fn stall(&mut self, conn: ConnId, since: Instant) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.is_stalled = true;
        c.queue.start_throttling(since);
        self.stalled.push_back(conn);
        self.metrics.count(Counter::RequestThrottleWaitCount);
    }

    /// If there is room again, connections that were held back go on, in the order in which they came.
    pub(super) fn release_stalled(&mut self, now: Now, out: &mut Effects) {
        for _ in 0..self.stalled.len() {
            if !self.outstanding.has_room() {
                return;
            }
            let Some(conn) = self.stalled.pop_front() else { return };
            if let Some(c) = self.conns.get_mut(conn) {
                c.is_stalled = false;
                self.budget.begin_visit();
                let waited_ms = c.queue.throttled_since().map_or(0, |since| now.mono.millis_since(since));
                self.metrics.sample(Advanced::RequestThrottleQueueTimeMs, waited_ms);
                self.resume_input(conn, now, out);
            }
        }
    }

    fn is_late(&self, throttled_since: Option<Instant>, now: Instant) -> bool {
        let limit_ms = self.settings.throttled_op_wait_ms;
        limit_ms > 0 && throttled_since.is_some_and(|since| now.millis_since(since) > limit_ms)
    }

    /// The first frame. A password is checked before anything else learns of the claim (parity UB-09).
    fn on_handshake(&mut self, conn: ConnId, payload: &[u8], now: Now, out: &mut Effects) {
        self.budget.charge(budget::REQUEST + budget::bytes(payload.len()));
        self.stats.received += 1;
        self.conns.get_mut(conn).into_iter().for_each(|c| c.stats.received += 1);
        let Ok(request) = ConnectRequest::decode(payload) else {
            self.metrics.count(Counter::UnsuccessfulHandshake);
            return self.close_for_fault(conn, "not a handshake", now, out);
        };
        if self.service == Service::Nobody {
            return self.turn_away(conn, out);
        }
        let renews = request.session != SessionId::NONE;
        let (is_admitted, deficit) = self.bucket.admit(renews, now.mono);
        self.metrics.add(Basic::ConnectionTokenDeficit, deficit);
        if !is_admitted {
            self.metrics.count(Counter::ConnectionRejected);
            return self.close_for_fault(conn, "connection throttle", now, out);
        }
        self.metrics.count(Counter::ConnectionRequestCount);
        if self.service == Service::ReadOnly && request.read_only != Some(true) {
            return self.turn_away(conn, out);
        }
        let origin = self.origin(conn);
        let Some(c) = self.conns.get_mut(conn) else { return };
        let old_client = request.read_only.is_none();
        if renews {
            self.metrics.count(Counter::ConnectionRevalidateCount);
            if !self.settings.passwords.opens(request.session, &request.password) {
                return self.refuse_handshake(conn, old_client, out);
            }
        }
        c.phase = Phase::Connecting { old_client };
        c.lease = self.lease.map(|_| ConnLease::new(now.mono));
        // The session is not used before it is granted. But if the connection ends, the replica must learn which
        // session it wanted.
        c.session = request.session;
        out.mail.push(ToReplica::Connect(Connect {
            origin,
            session: request.session,
            timeout_ms: request
                .timeout_ms
                .max(self.settings.session_timeout_min_ms)
                .min(self.settings.session_timeout_max_ms),
            last_zxid_seen: request.last_zxid_seen,
        }));
    }

    /// The field of the handshake's answer that says whether this server is read-only, for clients that know it
    /// (parity H-03, H-15).
    pub(super) fn read_only_field(&self, old_client: bool) -> Option<bool> {
        (!old_client).then_some(self.service == Service::ReadOnly)
    }

    /// "Your session has expired": zeros everywhere, then the end (parity H-14).
    pub(super) fn refuse_handshake(&mut self, conn: ConnId, old_client: bool, out: &mut Effects) {
        let read_only = self.read_only_field(old_client);
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.welcome(&ConnectResponse { timeout_ms: 0, session: SessionId::NONE, password: [0; 16], read_only });
        c.stats.sent += 1;
        self.stats.sent += 1;
        mark_dirty(c, out);
        self.close(conn, out);
    }

    /// One request of a live session, in the order of checks of parity OPE-01..OPE-03.
    fn on_request(&mut self, conn: ConnId, payload: &[u8], is_late: bool, now: Now, out: &mut Effects) {
        self.budget.charge(budget::REQUEST + budget::bytes(payload.len()));
        self.stats.received += 1;
        let Some(c) = self.conns.get_mut(conn) else { return };
        c.queue.stop_throttling();
        c.stats.received += 1;
        let mut record = Reader::with_limit(payload, self.settings.field_bytes_max);
        let Ok(header) = RequestHeader::decode(&mut record) else {
            return self.close_for_fault(conn, "frame shorter than a request header", now, out);
        };
        let op = OpCode::from_i32(header.op);
        // ZooKeeper does not count a login as a sign of life. But a client that gets an answer takes its session for
        // alive, so with a lease it counts.
        if matches!(op, Some(OpCode::Auth | OpCode::Sasl))
            && c.lease.is_some()
            && self.settings.admits(&c.ids)
            && mark("a login touches the session")
        {
            self.touches.touch(c, &self.lease, now.mono);
        }
        match op {
            Some(OpCode::Auth) => return self.on_auth(conn, header.xid, record, now, out),
            Some(OpCode::Sasl) => return self.on_sasl(conn, header.xid, record, now, out),
            _ => {}
        }
        if !self.settings.admits(&c.ids) {
            self.answer_now(conn, header.xid, Some(ErrorCode::SessionClosedRequireAuth), out);
            return self.close_for_fault(conn, "authentication is enforced", now, out);
        }
        self.touches.touch(c, &self.lease, now.mono);
        let is_first = c.queue.is_empty();
        if is_late && !matches!(op, Some(OpCode::Ping | OpCode::CloseSession)) {
            self.metrics.count(Counter::ThrottledOps);
            return self.refuse(conn, header.xid, ErrorCode::ThrottledOp, out);
        }
        let goes = op.filter(|op| op.goes_to_replica());
        if self.service == Service::ReadOnly && goes.is_some_and(|op| op != OpCode::CloseSession) {
            // The request is refused before it is decoded (ZK: ReadOnlyRequestProcessor).
            return self.refuse(conn, header.xid, ErrorCode::NotReadOnly, out);
        }
        let ordered = match goes {
            Some(OpCode::Multi) => self.form_of_multi(record.clone()).map(|form| (OpCode::Multi, form)),
            Some(op) => is_ordered(op, record.clone()).then_some((op, Form::Plain)),
            None if op.is_none() && keeper_write(header.op).is_some() => match self.admit_alone(header, record.clone())
            {
                Ok(()) => Some((OpCode::Multi, Form::KeeperAlone)),
                Err(error) => return self.refuse(conn, header.xid, error, out),
            },
            None => None,
        };
        match ordered {
            Some((op, form)) => self.submit(conn, (header.xid, op, form), payload, now, out),
            _ if is_first => self.serve(conn, header, record, now.mono, now, out),
            _ => self.enqueue_local(conn, op, payload, now),
        }
    }

    /// Queues a request that this shard answers itself, behind those before it.
    #[inline]
    pub(super) fn enqueue_local(&mut self, conn: ConnId, op: Option<OpCode>, payload: &[u8], now: Now) {
        let cost = self.cost(op, payload);
        self.outstanding.add(payload.len());
        let Some(c) = self.conns.get_mut(conn) else { return };
        self.metrics.add(Basic::ReadsAfterWriteInSessionQueue, c.queue.len() as u64);
        c.queue.push(Pending::local(payload, cost, 0, now.mono));
    }

    fn submit(
        &mut self,
        conn: ConnId,
        (xid, op, form): (Xid, OpCode, Form),
        payload: &[u8],
        now: Now,
        out: &mut Effects,
    ) {
        if self.refuses_writes && op.is_audited() {
            // Clients know it as "not done, try again later".
            return self.refuse(conn, xid, ErrorCode::ThrottledOp, out);
        }
        let origin = self.origin(conn);
        let bytes = payload.len() + if op == OpCode::SetAcl { self.copied_by_set_acl(payload) } else { 0 };
        let Some(c) = self.conns.get_mut(conn) else { return };
        let body = if form == Form::Plain {
            // One allocation serves many requests: each takes its part of the arena.
            if self.arena.capacity() < payload.len() {
                self.arena = bytes::BytesMut::with_capacity(payload.len().max(ARENA_BYTES));
                // The replica's core has read this memory last. A store to each cache line takes all back at once.
                self.arena.spare_capacity_mut()[..ARENA_BYTES].iter_mut().step_by(64).for_each(|it| _ = it.write(0));
            }
            self.arena.extend_from_slice(&payload[RequestHeader::BYTES..]);
            self.arena.split().freeze()
        } else {
            keep_request(&mut self.keeper_requests, conn, form, payload)
        };
        self.metrics.count(Counter::RequestCommitQueued);
        c.queue.push(Pending::Submitted(Submitted { xid, op, form, bytes: bytes as u32, arrived: now.mono }));
        out.mail.push(ToReplica::Submit(Submit { origin, session: c.session, xid, op, body, ids: c.ids.clone() }));
        self.outstanding.add(bytes);
    }

    /// Every member copies the znode's value for a setACL, so the request counts like a write of that value. The znode
    /// may be about to get a longer one.
    #[cold]
    fn copied_by_set_acl(&self, payload: &[u8]) -> usize {
        let path = Reader::new(&payload[RequestHeader::BYTES..]).string().unwrap_or_default();
        self.tree.get(&path).map_or(0, |node| node.znode().data_len()).max(limits::CONN_PENDING_BYTES_MAX / 128)
    }

    /// Answers with an error, behind all earlier answers.
    pub(super) fn refuse(&mut self, conn: ConnId, xid: Xid, error: ErrorCode, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        if c.queue.is_empty() {
            self.answer_error(conn, xid, error, out);
        } else {
            c.queue.push(Pending::Refused { xid, error });
            self.outstanding.add(0);
        }
    }

    pub(super) fn answer_error(&mut self, conn: ConnId, xid: Xid, error: ErrorCode, out: &mut Effects) {
        let zxid = self.applied;
        let Some(c) = self.conns.get_mut(conn) else { return };
        reply::reply(&mut c.output, xid, zxid, Some(error), |_| {});
        c.stats.sent += 1;
        self.stats.sent += 1;
        mark_dirty(c, out);
    }

    /// A reply that does not wait in the queue. Its zxid is 0, which clients ignore (parity X-05).
    fn answer_now(&mut self, conn: ConnId, xid: Xid, error: Option<ErrorCode>, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        reply::reply(&mut c.output, xid, Zxid::ZERO, error, |_| {});
        c.stats.sent += 1;
        self.stats.sent += 1;
        mark_dirty(c, out);
    }

    /// An auth packet is answered when it is read, ahead of the queue: later requests already have the new ids (W-15).
    fn on_auth(&mut self, conn: ConnId, xid: Xid, reader: Reader<'_>, now: Now, out: &mut Effects) {
        let Ok(Request::Auth { scheme, auth: proof }) = Request::decode(OpCode::Auth, reader) else {
            return self.close_for_fault(conn, "undecodable auth packet", now, out);
        };
        let ids = match (scheme.as_deref(), proof) {
            (Some("digest"), Some(proof)) => auth::digest_ids(&self.settings.auth, proof),
            // The address is an identity from the start; claiming it again proves nothing new.
            (Some("ip"), _) => Some(Vec::new()),
            // So is the name in the client's certificate.
            (Some("x509"), _) if self.has_certificate(conn) => Some(Vec::new()),
            (Some(announced::LINEARIZABLE), _) => {
                self.make_linearizable(conn);
                Some(Vec::new())
            }
            (Some("ensemble"), name) if self.settings.ensemble_names.is_some() => {
                if !self.is_ensemble(name.unwrap_or_default()) {
                    return self.close_for_fault(
                        conn,
                        "the client asks for another ensemble (ensembleAuthName)",
                        now,
                        out,
                    );
                }
                Some(Vec::new())
            }
            _ => None,
        };
        let Some(c) = self.conns.get_mut(conn) else { return };
        let fault = match ids {
            Some(ids) if self.allowance.permits_identities(c, &ids) => {
                ids.into_iter().for_each(|id| c.add_id(id));
                return self.answer_now(conn, xid, None, out);
            }
            Some(_) => {
                self.metrics.meet(Limit::Identities);
                "more or longer identities than one connection may have (ringkeeper.maxClientIdentities)"
            }
            None => "authentication failed",
        };
        self.answer_now(conn, xid, Some(ErrorCode::AuthFailed), out);
        self.close_for_fault(conn, fault, now, out);
    }

    /// Whether a client that asks for the ensemble of this name is right here (parity A-46).
    fn is_ensemble(&mut self, name: &[u8]) -> bool {
        let names = self.settings.ensemble_names.as_deref().unwrap_or_default();
        if name.is_empty() || names.is_empty() {
            self.metrics.count(Counter::EnsembleAuthSkip);
            return true;
        }
        let is_ours = names.iter().any(|ours| ours.as_bytes() == name);
        self.metrics.count(if is_ours { Counter::EnsembleAuthSuccess } else { Counter::EnsembleAuthFail });
        is_ours
    }

    fn has_certificate(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|c| c.ids.iter().any(|id| &*id.scheme == "x509"))
    }
}

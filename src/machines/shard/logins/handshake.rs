//! Handles the session handshake of a new connection. Checks the connect request, forwards it to the replica, and
//! writes the reply that grants or refuses the session.

use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Extra};
use ringkeeper_state::mail::{Connect, Service, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, SessionId, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::ConnectResponse;
use ringkeeper_wire::codec::request::ConnectRequest;
use ringkeeper_wire::codec::wide::Hello;
use ringkeeper_wire::codec::{Malformed, frame};

use super::late_login::LateLogin;
use crate::shard::clients::conn::{Phase, Replies};
use crate::shard::clients::liveness::{ConnLease, LastTouch, is_ping_overdue};
use crate::shard::handlers::HandshakeHandler;
use crate::shard::limits::throttle::Bucket;
use crate::shard::reads::barrier::ReadMode;
use crate::shard::reports::counters::count_op;
use crate::shard::{Effects, Settings, limits::budget, schedule_send};

/// Decides which handshakes go on to the replica.
pub(crate) struct HandshakeGate {
    /// Which clients are accepted. A standalone server accepts all from the start. A member of an ensemble accepts none
    /// until its replica sends `ToShard::Serve`.
    pub service: Service,
    /// The token bucket that limits the rate of handshakes.
    pub bucket: Bucket,
}

impl HandshakeGate {
    pub(crate) fn new(settings: &Settings, now: Instant) -> HandshakeGate {
        HandshakeGate {
            service: if settings.serves_from_start { Service::Everybody } else { Service::Nobody },
            bucket: Bucket::new(settings.connection_throttle, settings.shard_count, now),
        }
    }
}

impl HandshakeHandler<'_> {
    /// Handles a connection's first bytes, which are a four-letter word or a handshake. Returns the number of bytes
    /// consumed. Requests that follow the handshake wait for its answer.
    pub(crate) fn on_first_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut Effects) -> usize {
        if let Some(used) = self.words().try_four_letter_word(conn, bytes, now, out) {
            return used;
        }
        match Hello::of(bytes) {
            Ok(Hello::Other) => {}
            Ok(Hello::Incomplete) => return 0,
            // ClickHouse's handshake for 64-bit xids. `narrow` converts the requests after it to 32-bit xids.
            Ok(Hello::Wide(payload, used)) => {
                self.counters.metrics.count_extra(Extra::WideConnections);
                let Some(c) = self.clients.conns.get_mut(conn) else { return 0 };
                c.allows_zero_copy = false; // Its replies are rewritten in the output.
                c.extras.get_or_create().wide_xids.get_or_insert_default().narrow(&bytes[used..], &mut c.input);
                self.on_handshake(conn, &payload, now, out);
                return bytes.len();
            }
            Err(Malformed(reason)) => {
                self.clients.close_for_fault(conn, reason, now, out);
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
                    // The start of a TLS handshake record.
                    [0x16, 0x03, ..] => {
                        "the client uses TLS on the plaintext port; use secureClientPort, or set client.portUnification=true"
                    }
                    _ => "the client did not send a valid ZooKeeper handshake",
                };
                self.clients.close_for_fault(conn, reason, now, out);
                0
            }
        }
    }

    /// Handles a connect request. The password is checked first, so that a wrong password cannot disconnect the
    /// session's real client (parity UB-09).
    fn on_handshake(&mut self, conn: ConnId, payload: &[u8], now: Now, out: &mut Effects) {
        self.clients.budget.charge(budget::REQUEST_COST + budget::cost_of_bytes(payload.len()));
        self.counters.stats.received += 1;
        self.clients.conns.get_mut(conn).into_iter().for_each(|c| c.stats.received += 1);
        let Ok(request) = ConnectRequest::decode(payload) else {
            self.counters.metrics.count(Counter::UnsuccessfulHandshake);
            return self.clients.close_for_fault(conn, "the client did not send a valid ZooKeeper handshake", now, out);
        };
        if self.gate.service == Service::Nobody {
            return self.liveness.close_as_unavailable(self.clients, conn, out);
        }
        let is_reconnect = request.session != SessionId::NONE;
        let (is_admitted, deficit) = self.gate.bucket.lock().admit(is_reconnect, now.mono);
        self.counters.metrics.add(Basic::ConnectionTokenDeficit, deficit);
        if !is_admitted {
            if let Some(c) = self.clients.conns.get(conn) {
                self.counters.count_refusal(c.peer.ip(), "connection throttle", now);
            }
            return self.clients.close_for_fault(conn, "connection throttle", now, out);
        }
        self.counters.metrics.count(Counter::ConnectionRequestCount);
        if self.gate.service == Service::ReadOnly && request.read_only != Some(true) {
            return self.liveness.close_as_unavailable(self.clients, conn, out);
        }
        let origin = self.clients.origin(conn);
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let omits_read_only = request.read_only.is_none();
        if is_reconnect {
            self.counters.metrics.count(Counter::ConnectionRevalidateCount);
            // `opens` checks the session's password.
            if !self.settings.passwords.opens(request.session, &request.password) {
                return self.refuse_handshake(conn, omits_read_only, out);
            }
        }
        c.phase = Phase::Connecting { omits_read_only };
        if is_reconnect && self.settings.accepts_late_logins && self.clients.access.enforcer.is_some() {
            c.extras.get_or_create().late_login = LateLogin::Possible;
        }
        // The handshake is the first touch. The connection needs a lease only if this server uses leases.
        c.last_touch = LastTouch::new(now.mono);
        c.lease = self.liveness.lease.map(|_| ConnLease::new(now.mono));
        // Store the requested session before it is granted. If the connection closes meanwhile, the replica must learn
        // which session the client wanted.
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

    /// The read-only flag for the handshake's reply. A client that sent no such flag expects none (parity H-03,
    /// H-15).
    pub(crate) fn read_only_field(&self, omits_read_only: bool) -> Option<bool> {
        (!omits_read_only).then_some(self.gate.service == Service::ReadOnly)
    }

    /// Sends a response of zeros, which means that the session has expired, and closes the connection (parity H-14).
    pub(crate) fn refuse_handshake(&mut self, conn: ConnId, omits_read_only: bool, out: &mut Effects) {
        let read_only = self.read_only_field(omits_read_only);
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        c.write_connect_response(&ConnectResponse {
            timeout_ms: 0,
            session: SessionId::NONE,
            password: [0; 16],
            read_only,
        });
        c.stats.sent += 1;
        self.counters.stats.sent += 1;
        schedule_send(c, out);
        self.clients.close(conn, out);
    }

    /// Answers the handshake after the replica has granted the session.
    pub(crate) fn on_granted(
        &mut self,
        conn: ConnId,
        (session, timeout_ms): (SessionId, i32),
        omits_read_only: bool,
        reads: ReadMode,
        now: Now,
        out: &mut Effects,
    ) {
        let applied = self.committed.applied;
        let read_only = self.read_only_field(omits_read_only);
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let is_new = c.session == SessionId::NONE;
        self.clients.access.on_session(conn, is_new);
        debug_assert!(c.queue.is_empty(), "no request is taken before the session is granted");
        c.phase = Phase::Live;
        if reads != ReadMode::Local {
            c.extras.get_or_create().reads = reads;
        }
        (c.session, c.timeout_ms) = (session, timeout_ms);
        let password = self.settings.passwords.of(session);
        c.write_connect_response(&ConnectResponse { timeout_ms, session, password, read_only });
        c.replies = Replies::Replicated;
        let latency_ms = now.mono.millis_since(c.last_active);
        c.last_active = now.mono;
        // The handshake has waited for over a third of the timeout. The client counts its timeout from this
        // reply, so restart the session's timeout too.
        if is_ping_overdue(c, now.mono) {
            self.liveness.touch(c, now.mono);
        }
        self.counters.stats.sent += 1;
        c.stats.sent += 1;
        if is_new {
            // Only a new session counts as an operation in `cons`. A reconnect does not.
            c.stats.last_op = Some(OpCode::CreateSession);
            c.stats.last_cxid = 0;
            c.stats.last_zxid = applied.0;
            c.stats.last_response_ms = now.mono.millis();
            c.last_latency_ms = latency_ms as u32;
            c.stats.latency_ms.add(latency_ms);
            self.counters.stats.latency_ms.add(latency_ms);
            self.counters.metrics.sample(Advanced::Updatelatency, latency_ms);
            count_op(&mut self.counters.metrics, OpCode::CreateSession, 1);
        }
        schedule_send(c, out);
    }
}

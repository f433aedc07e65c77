//! Drives the simulated clients, and carries bytes between them and the members' shards.
//!
//! While faults are injected, clients send random requests, fall silent, disconnect, and move their sessions between
//! members. In the final liveness phase (`liveness.faults_ended()`), they send only simple requests that must be
//! answered.
//!
//! A steady client (`fail_over.rs`) must keep its connection through elections, so it never disconnects on purpose.

use ringkeeper_machines::shard::{self, SecureNews};

use super::lasting_faults::WRITER;
use super::leases::ClientView;
use super::machine::Machine;
use super::world::{Cluster, Connection, WorldEvent};
use crate::access_checker::{RuleHistory, RuleWindow};
use crate::client::{ClientState, ReadOutcome};
use crate::client_checker::{ClientChecker, ConnPhase, PendingRequest};
use crate::commit::{SendPhase, SentWrite};
use crate::failure::{Failure, violation};
use crate::net::{Link, pieces};
use crate::protocol::{ConnectRequest, Op};
use crate::workload;

impl<M: Machine> Cluster<M> {
    /// Performs the next action of client `number`, and schedules the following action.
    pub(super) fn run_client_action(&mut self, number: usize) -> Result<(), Failure> {
        if self.liveness.clients_stopped {
            return Ok(());
        }
        let mean_pause_us = self.plan.think_us;
        let mut pause = 1 + self.clients[number].rng.below(2 * mean_pause_us);
        match self.clients[number].state {
            ClientState::Down => {
                if !self.liveness.faults_ended() && self.clients[number].rng.chance(20) {
                    self.clients[number].forget_session();
                }
                self.connect(number)?;
                if self.liveness.failed_members_mask != 0 {
                    pause += 100_000; // A faulty member may refuse it for ever.
                }
            }
            ClientState::Handshake => {
                // Without a leader the handshake may take long. The client gives up at a random time.
                if self.clients[number].rng.chance(30) {
                    self.disconnect_client(number);
                }
            }
            ClientState::Up if self.plan.is_library(number) && !self.liveness.faults_ended() => {
                self.act_as_library(number)?
            }
            ClientState::Up => pause = self.run_connected_client(number, pause)?,
        }
        self.schedule_in(pause, WorldEvent::ClientActs { client: number });
        Ok(())
    }

    /// Performs one action of a connected client. Returns the microseconds until its next action, usually `pause`.
    ///
    /// Until the faults end, the action is random.
    fn run_connected_client(&mut self, number: usize, pause: u64) -> Result<u64, Failure> {
        let timeout_us = self.clients[number].timeout_ms as u64 * 1000;
        let connection = self.clients[number].link.and_then(|link| self.connections.get(&link));
        let severed =
            connection.is_none_or(|connection| connection.link.is_black_holed || connection.link.drops_client_bytes);
        let client = &mut self.clients[number];
        if client.closing && !self.liveness.faults_ended() {
            return Ok(pause);
        }
        if self.liveness.faults_ended() {
            // The client gives up on an unanswered request after its timeout, as a library does.
            let oldest = connection
                .and_then(|connection| connection.link.checker.pending.front())
                .map_or(self.now_us, |asked| asked.sent_us);
            // Wait at least 5 s in two cases. Under continuous writes the epoch changes, which may outlast a short
            // session timeout. On a standalone server, an unanswered request fails the run.
            let is_standalone = self.plan.is_standalone();
            let limit_us =
                if self.liveness.writes_continuously || is_standalone { timeout_us.max(5_000_000) } else { timeout_us };
            if is_standalone && !severed && oldest.max(self.liveness.began.unwrap_or(0)) + limit_us < self.now_us {
                return Err(violation!([5], "client {number} is never answered: {:?}", client.pending.front()));
            }
            if severed || oldest + limit_us < self.now_us {
                self.liveness.dropped_connections += u64::from(!severed);
                self.disconnect_client(number);
            } else if self.liveness.writes_continuously {
                let write = Op::SetData { path: "/".into(), data: None, version: -1 };
                let read = Op::GetData { path: "/".into(), watch: true };
                let is_full = self.clients[number].pending.len() >= 10;
                self.send_requests(number, if is_full { vec![Op::Ping] } else { vec![write.clone(), read, write] });
                return Ok(pause);
            } else if self.clients[number].pending.is_empty() && !self.clients[number].closing {
                let write = Op::SetData { path: "/".into(), data: None, version: -1 };
                self.send_requests(
                    number,
                    if self.liveness.only_pings { vec![Op::Ping] } else { vec![write, Op::Ping] },
                );
            }
            return Ok(timeout_us / 4);
        }
        let is_steady = self.plan.is_steady(number);
        match client.rng.below(1000) {
            0..30 if is_steady => {}
            0..15 => self.disconnect_client(number),
            15..20 => self.send_requests(number, vec![Op::CloseSession]),
            20..30 => {
                // Stay silent for up to twice the timeout, so the session may expire.
                return Ok(client.rng.below(timeout_us * 2));
            }
            30..60 if client.pending.is_empty() => {
                let op = workload::auth(&mut client.rng);
                self.send_requests(number, vec![op]);
            }
            _ if severed && client.rng.chance(100) => self.disconnect_client(number),
            // Stop piling up requests: there may be no leader for a long time.
            _ if client.pending.len() > 50 => {
                if client.rng.chance(50) && !is_steady {
                    self.disconnect_client(number);
                }
            }
            // New identities change the answers to later requests. So the client waits until the auth is answered.
            _ if client.pending.iter().any(|(_, op)| matches!(op, Op::Auth { .. })) => {}
            _ => {
                let count = if client.rng.chance(100) { client.rng.between(5, 30) } else { client.rng.between(1, 3) };
                let model = &self.ground_truth.commits.model;
                let ops = (0..count).map(|_| workload::next(&mut client.rng, model)).collect();
                self.send_requests(number, ops);
            }
        }
        Ok(pause)
    }

    /// Connects to a random running member, with a random session timeout.
    pub(super) fn connect(&mut self, number: usize) -> Result<(), Failure> {
        // The writes of `WRITER` prove that the ensemble makes progress, so it avoids failed members.
        let avoided_mask = if number == WRITER { self.liveness.failed_members_mask } else { 0 };
        let up: Vec<usize> =
            (0..self.members.len()).filter(|it| self.is_open(*it) && avoided_mask & 1 << it == 0).collect();
        if up.is_empty() {
            return Ok(());
        }
        let member = *self.clients[number].rng.pick(&up);
        if self.plan.is_scripted {
            return self.send_handshake(number, member, 20 * self.plan.tick_ms);
        }
        // In half ticks. The range includes timeouts below the server's minimum of two ticks.
        let ticks = if self.plan.is_steady(number) { 40 } else { self.clients[number].rng.between(0, 25) as i32 };
        let hello = self.clients[number].hello(ticks * self.plan.tick_ms / 2);
        self.send_connect_request(number, member, &hello)?;
        // A client library sends identities, watches and earlier requests before it gets an answer.
        let mut ops = Vec::new();
        if self.clients[number].rng.chance(300) {
            ops.push(workload::auth(&mut self.clients[number].rng));
        }
        if hello.session != 0 {
            ops.extend(self.clients[number].set_watches());
            for _ in 0..self.clients[number].rng.below(3) {
                ops.push(workload::next(&mut self.clients[number].rng, &self.ground_truth.commits.model));
            }
            self.send_requests(number, ops);
        }
        Ok(())
    }

    /// Opens a connection and sends the handshake. Session 0 requests a new session.
    pub(super) fn send_connect_request(
        &mut self,
        number: usize,
        member: usize,
        hello: &ConnectRequest,
    ) -> Result<(), Failure> {
        let address = self.clients[number].address.clone();
        let link = self.open_connection(Some(number), &address, member, hello.clone())?;
        self.clients[number].link = Some(link);
        if hello.session != 0 {
            self.ground_truth.commits.reconnected_sessions.insert(hello.session);
            self.expiry.on_timeout_asked(hello.session, hello.timeout_ms.max(self.plan.tick_ms * 2));
            let before = self.member_of_client[number].replace(member);
            self.summary.moves += u64::from(before.is_some_and(|before| before != member));
        } else {
            self.member_of_client[number] = Some(member);
        }
        self.trace(|| format!("client {number} connects to member {member} by link {link}: {hello:?}"));
        self.send(link, hello.frame());
        Ok(())
    }

    /// Sends only a handshake, always with the correct session password.
    pub(super) fn send_handshake(&mut self, number: usize, member: usize, timeout_ms: i32) -> Result<(), Failure> {
        let hello =
            ConnectRequest { password: self.clients[number].password, ..self.clients[number].hello(timeout_ms) };
        self.send_connect_request(number, member, &hello)
    }

    /// Whether the member listens on its client port.
    pub(super) fn is_open(&self, member: usize) -> bool {
        self.members[member].server.as_ref().is_some_and(|server| server.machine.may_serve())
    }

    /// Opens a connection to a member. If `client` is `None`, the connection's checker ignores the replies.
    pub(super) fn open_connection(
        &mut self,
        client: Option<usize>,
        address: &str,
        member: usize,
        hello: ConnectRequest,
    ) -> Result<u64, Failure> {
        let shard = self.rng.index(usize::from(self.plan.shard_count));
        // Every turn of a shard goes through all connections, so old ones are removed.
        self.connections.retain(|_, connection| connection.link.is_open_at_client || connection.link.is_open_at_server);
        let id = self.next_link;
        let peer = format!("{address}:{}", 1024 + id % 60_000).parse().map_err(|error| format!("{error}"))?;
        let now = self.members[member].clock.now(self.now_us);
        let server = self.members[member].server.as_mut().ok_or("a connection to a member that is down")?;
        let out = shard::Effects::default();
        let conn = server.shards[shard].on_accept(peer, now);
        if !(out.dirty.is_empty() && out.mail.is_empty() && out.close.is_empty()) {
            return Err("a connection had effects before it sent any bytes".into());
        }
        self.next_link += 1;
        let mut checker = ClientChecker::new(shard as u16, conn, hello, address, client.is_none());
        checker.rules = RuleHistory::new(self.access.in_force(member, shard));
        // A connection without a client has been given no password.
        checker.given_password =
            self.plan.shares_secret.then(|| client.map_or([0xff; 16], |number| self.clients[number].password));
        checker.committed_at_connect = self.ground_truth.committed();
        let is_secure = client.is_some() && self.plan.secure && self.rng.chance(500);
        if client.is_some() && !is_secure {
            // Plaintext connections may get long values without a copy, as on a real server.
            server.shards[shard].allow_lending(conn);
        }
        let tls = is_secure.then(Box::default);
        let (link, client_view) = (Link::new(client, checker), ClientView::new(self.now_us));
        self.connections.insert(id, Connection { member, link, client_view, partial: Vec::new(), touches: false, tls });
        Ok(id)
    }

    /// Sends requests, and registers them with the connection's checker.
    pub(super) fn send_requests(&mut self, number: usize, ops: Vec<Op>) {
        let Some(id) = self.clients[number].link else { return };
        self.clients[number].sent_at = self.now_us;
        let mut bytes = Vec::new();
        let is_steady = self.plan.is_steady(number);
        let in_force = self.connections.get(&id).map(|it| it.link.checker.rules.current().clone());
        for op in ops.into_iter().filter(|op| !(is_steady && workload::ends_connection(op))) {
            let (xid, op) = self.clients[number].register_request(op);
            self.trace(|| format!("client {number} asks {xid}: {op:?}"));
            bytes.extend(op.frame(xid));
            let client = &mut self.clients[number];
            let rules = RuleWindow(Vec::from_iter(in_force.clone()));
            if op.is_write() {
                let send_phase =
                    if client.state == ClientState::Handshake { SendPhase::BeforeGrant } else { SendPhase::AfterGrant };
                let sent =
                    SentWrite { op: op.clone(), ids: client.ids.clone(), link: id, send_phase, rules: rules.clone() };
                self.ground_truth.commits.sent.insert((client.session, xid), sent);
            }
            // Sometimes send now instead of batching with the following requests.
            let sends_now = client.rng.chance(300);
            if let Some(connection) = self.connections.get_mut(&id) {
                let seen_here_zxid =
                    self.members[connection.member].server.as_ref().map_or(0, |server| server.newest_seen_zxid);
                let asked = PendingRequest {
                    xid,
                    op,
                    seen_anywhere_zxid: self.newest_seen_zxid,
                    seen_here_zxid,
                    sent_us: self.now_us,
                    rules,
                };
                connection.link.checker.pending.push_back(asked);
            }
            if sends_now {
                let sent = std::mem::take(&mut bytes);
                self.send(id, sent);
            }
        }
        if !bytes.is_empty() {
            self.send(id, bytes);
        }
    }

    /// Schedules the arrival of a client's bytes at the server, in random pieces.
    pub(super) fn send(&mut self, id: u64, bytes: Vec<u8>) {
        let Some(Connection { link, tls, .. }) = self.connections.get_mut(&id) else { return };
        if link.is_black_holed || link.drops_client_bytes || !link.is_open_at_client {
            return;
        }
        let bytes = match tls {
            Some(tls) => tls.client_sends(&bytes),
            None => bytes,
        };
        if bytes.is_empty() {
            return;
        }
        for bytes in pieces(&bytes, &mut self.net_rng) {
            let at = link.arrive_at_server(self.now_us, &mut self.net_rng, self.plan.net_delay_us);
            self.scheduled_count += 1;
            self.queue.insert((at.max(self.now_us), self.scheduled_count), WorldEvent::AtServer { link: id, bytes });
        }
    }

    /// Bytes arrive in the server's socket. A TLS handshake comes first, and waits while the shard is paused.
    pub(super) fn at_server(&mut self, id: u64, bytes: &[u8]) -> Result<(), Failure> {
        let Some(Connection { member, link, partial, touches, tls, .. }) = self.connections.get_mut(&id) else {
            return Ok(());
        };
        let Some(server) = &mut self.members[*member].server else { return Ok(()) };
        if !link.is_open_at_server || link.is_black_holed {
            return Ok(());
        }
        let mut plain = Vec::new();
        let bytes = match tls {
            None => bytes,
            Some(tls) if !tls.is_open() => {
                let resumes_at_us = server.paused_until[usize::from(link.checker.shard)];
                if resumes_at_us > self.now_us {
                    self.schedule_at(resumes_at_us, WorldEvent::AtServer { link: id, bytes: bytes.to_vec() });
                    return Ok(());
                }
                tls.server_receives(bytes);
                return if tls.is_open() { self.on_client_hello(id) } else { Ok(()) };
            }
            Some(tls) => {
                plain.extend(tls.server_receives(bytes));
                &plain[..]
            }
        };
        // On a standalone server, a request must keep its session alive from the moment of its arrival. That holds only
        // if the shard can read it at once, with no unread bytes before it.
        let is_read_next =
            link.inbox.is_empty() && server.shards[usize::from(link.checker.shard)].wants_input(link.checker.conn);
        link.inbox.extend_from_slice(bytes);
        if ends_a_request(partial, bytes) {
            *touches = true;
            let is_current = link.client.is_some_and(|client| self.clients[client].link == Some(id));
            if is_read_next && is_current && link.checker.phase == ConnPhase::Live {
                self.standalone_expiry.on_request(link.checker.session, self.now_us);
            }
        }
        self.read_socket(id)
    }

    /// The server has received a ClientHello, and answers it.
    fn on_client_hello(&mut self, id: u64) -> Result<(), Failure> {
        let Some(Connection { member, link, .. }) = self.connections.get(&id) else { return Ok(()) };
        let (member, shard, conn) = (*member, usize::from(link.checker.shard), link.checker.conn);
        for news in [SecureNews::Greeted, SecureNews::Open { client: None }] {
            self.shard_turn(member, shard, |machine, now, out| machine.on_secure(conn, news, now, out))?;
        }
        self.flush(id)
    }

    /// The client's end of stream arrives at the server.
    pub(super) fn end_at_server(&mut self, id: u64) -> Result<(), Failure> {
        let Some(connection) = self.connections.get_mut(&id).filter(|connection| connection.link.is_open_at_server)
        else {
            return Ok(());
        };
        connection.link.inbox_ended = true;
        self.read_socket(id)
    }

    /// Lets the shard read the bytes that have arrived, if it wants to and is not stopped.
    pub(super) fn read_socket(&mut self, id: u64) -> Result<(), Failure> {
        let now = self.now_us;
        let Some(Connection { member, link, .. }) = self.connections.get_mut(&id) else { return Ok(()) };
        let member = *member;
        let Some(server) = self.members[member].server.as_mut().filter(|_| link.is_open_at_server) else {
            return Ok(());
        };
        let (shard, conn) = (usize::from(link.checker.shard), link.checker.conn);
        let resumes_at_us = server.paused_until[shard];
        if resumes_at_us > now {
            self.schedule_at(resumes_at_us, WorldEvent::Readable { link: id });
            return Ok(());
        }
        if !link.inbox.is_empty() && server.shards[shard].wants_input(conn) {
            self.drain_mailbox(member, shard)?;
            let Some(Connection { link, touches, .. }) =
                self.connections.get_mut(&id).filter(|connection| connection.link.is_open_at_server)
            else {
                return Ok(());
            };
            let bytes = std::mem::take(&mut link.inbox);
            let touches = std::mem::take(touches);
            let current = link.client.is_some_and(|client| self.clients[client].link == Some(id));
            // An auth or a part of a frame does not keep the session alive. Only bytes that surely do so count.
            let is_live = matches!(link.checker.phase, ConnPhase::Live) && link.checker.session != 0;
            let touched = (is_live && current && touches).then_some(link.checker.session);
            self.standalone_expiry.on_read(*self.shared.granted.get(&id).unwrap_or(&link.checker.session), now);
            // A handshake can change the session's timeout even if the client has given up this connection. So report
            // it to the expiry checks in any case.
            if let ConnPhase::Handshake(hello) = &link.checker.phase
                && hello.session != 0
            {
                self.standalone_expiry.on_read(hello.session, now);
                // A member refuses a client that has seen a later epoch, and keeps the session's old timeout.
                if hello.last_zxid_seen >> 32 <= self.members[member].epochs.accepted.unwrap_or(0) {
                    self.expiry.on_hello(hello.session, member, hello.timeout_ms.max(self.plan.tick_ms * 2), now);
                }
            }
            self.shard_turn(member, shard, |machine, now, out| machine.on_bytes(conn, &bytes, now, out))?;
            // Count the request as activity only if the connection is still open. A member closes the connection if the
            // request comes too late for the session's lease.
            let is_open = self
                .connections
                .get(&id)
                .is_some_and(|connection| connection.link.is_open_at_server && !connection.link.closing);
            touched.filter(|_| is_open).into_iter().for_each(|session| self.expiry.on_server(session, member, now));
            return Ok(());
        }
        if link.inbox_ended && link.inbox.is_empty() {
            link.is_open_at_server = false;
            return self.shard_turn(member, shard, |machine, _, out| machine.on_hangup(conn, out));
        }
        Ok(())
    }

    /// Bytes arrive at the client. Reading them frees space for more output.
    pub(super) fn at_client(&mut self, id: u64, bytes: &[u8]) -> Result<(), Failure> {
        let Some(Connection { link, tls, .. }) = self.connections.get_mut(&id) else { return Ok(()) };
        if !link.is_open_at_client || link.is_black_holed {
            return Ok(());
        }
        let Some(number) = link.client else {
            link.collected.extend_from_slice(bytes);
            link.unread -= bytes.len();
            return self.flush(id);
        };
        link.held.extend_from_slice(bytes);
        let client = &mut self.clients[number];
        if client.reads_nothing {
            return Ok(()); // It reads again one day, or never.
        }
        let bytes = std::mem::take(&mut link.held);
        link.unread -= bytes.len();
        if client.link != Some(id) {
            return Ok(());
        }
        let (bytes, queued_during_tls) = match tls {
            Some(tls) => tls.client_receives(&bytes),
            None => (bytes, Vec::new()),
        };
        if !bytes.is_empty() {
            client.read_at = self.now_us;
        }
        match client.read(&bytes) {
            ReadOutcome::Nothing | ReadOutcome::Granted => {}
            ReadOutcome::Refused | ReadOutcome::Closed => {
                client.forget_session();
                self.disconnect_client(number);
            }
        }
        if !queued_during_tls.is_empty() {
            self.send(id, queued_during_tls);
        }
        self.flush(id)
    }

    pub(super) fn end_at_client(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id).filter(|connection| !connection.link.is_black_holed)
        else {
            return;
        };
        connection.link.is_open_at_client = false;
        let current = |number: &usize| self.clients[*number].link == Some(id);
        if let Some(number) = connection.link.client.filter(current) {
            self.clients[number].on_disconnected();
        }
    }

    /// Closes the client's end of the connection, with or without a notice to the server.
    pub(super) fn disconnect_client(&mut self, number: usize) {
        let Some(id) = self.clients[number].link else { return };
        self.clients[number].on_disconnected();
        let Some(Connection { link, .. }) = self.connections.get_mut(&id) else { return };
        link.is_open_at_client = false;
        if !link.is_black_holed {
            let at = link.arrive_at_server(self.now_us, &mut self.net_rng, self.plan.net_delay_us);
            self.schedule_at(at, WorldEvent::EndAtServer { link: id });
        }
    }
}

/// Follows the frames of a stream. Returns whether `bytes` complete a request that keeps the session alive. A frame
/// begins with four bytes of length and the xid. The xid -4 is an auth, which does not keep the session alive.
fn ends_a_request(partial: &mut Vec<u8>, bytes: &[u8]) -> bool {
    partial.extend_from_slice(bytes);
    let mut touched = false;
    let mut at = 0;
    while let Some(word) = partial.get(at..at + 4) {
        let length = u32::from_be_bytes([word[0], word[1], word[2], word[3]]) as usize;
        let Some(frame) = partial.get(at + 4..at + 4 + length) else { break };
        touched |= frame.get(..4).is_some_and(|xid| xid != (-4i32).to_be_bytes());
        at += 4 + length;
    }
    partial.drain(..at);
    touched
}

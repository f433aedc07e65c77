//! Drives the shards of the simulated members, which serve the client connections.
//!
//! A shard receives committed transactions as mail from its replica. After each call into a shard, every connection's
//! new output is checked, and then sent through the simulated network. That output includes lent replies.

use std::collections::BTreeSet;

use ringkeeper_machines::shard::{self, Shard};
use ringkeeper_state::mail::{AnswerKind, Entry, ToReplica, ToShard};
use ringkeeper_wire::base::{ConnId, Now, Origin, ShardId};
use ringkeeper_wire::marks::mark;

use super::Sabotage;
use super::ledger::Ledger;
use super::machine::Machine;
use super::member::{Member, Server, Stop};
use super::world::{Cluster, Connection, MemberEvent, WorldEvent};
use crate::client_checker::{ConnPhase, ServerContext};
use crate::failure::{Failure, violation};
use crate::net::{WINDOW_BYTES, pieces};

impl Connection {
    pub(super) fn is_at(&self, member: usize, shard: usize) -> bool {
        self.member == member && self.link.is_open_at_server && usize::from(self.link.checker.shard) == shard
    }
}

impl<M: Machine> Cluster<M> {
    /// Delivers all pending mail to the shard. A real server does this between receiving a request and serving it.
    pub(super) fn drain_mailbox(&mut self, member: usize, shard: usize) -> Result<(), Failure> {
        let has_mail =
            |member: &Member<M>| member.server.as_ref().is_some_and(|server| !server.to_shard[shard].queue.is_empty());
        while has_mail(&self.members[member]) && !self.is_sabotaged(Sabotage::LooksTooLate) {
            self.mail_at_shard(member, shard)?;
        }
        Ok(())
    }

    /// Delivers one message. A batch must be in zxid order, and its transactions must really be committed.
    pub(super) fn mail_at_shard(&mut self, member: usize, shard: usize) -> Result<(), Failure> {
        let Some(server) = &mut self.members[member].server else { return Ok(()) };
        let Some(mail) = server.to_shard[shard].queue.pop_front() else { return Ok(()) };
        let mut before = server.applied[shard];
        if let ToShard::Reset(past) = &mail {
            // The shard's whole tree is replaced. The checks of later replies verify that clients may see the new tree.
            before = past.zxid.0;
            server.applied[shard] = before;
        }
        if let ToShard::Batch(entries) = &mail {
            let mut through = before;
            for entry in entries.iter() {
                if entry.zxid.0 < through {
                    return Err(violation!(
                        [32],
                        "member {member}: the committed stream of shard {shard} goes back from {through:#x} to {}",
                        entry.zxid
                    ));
                }
                through = entry.zxid.0;
            }
            server.applied[shard] = through;
            // By sending a batch, the replica claims that its last zxid is committed. The exception is a batch that
            // only closes connections. It repeats the shard's zxid, which may be uncommitted after a `Reset`.
            let only_closes = |entry: &Entry| {
                let kind = entry.answer.as_ref().map(|answer| &answer.kind);
                entry.changes.is_empty() && matches!(kind, Some(AnswerKind::Hangup | AnswerKind::Behind))
            };
            if through > before || !entries.iter().all(only_closes) {
                let leads = self.members[member].server.as_ref().is_some_and(|it| it.machine.leads());
                let claim = if leads { Ledger::check_leader_commit } else { Ledger::check_commit };
                let expired = claim(&mut self.ground_truth, &format!("member {member}"), through)?;
                self.check_expired(expired)?;
            }
            if self.plan.is_standalone() {
                self.standalone_expiry.count(self.ground_truth.commits.model.sessions_at(i64::MAX), self.now_us);
            }
        }
        self.shard_turn_from(member, before, shard, |machine, now, out| machine.on_mail(mail, now, out))
    }

    pub(super) fn shard_tick(&mut self, member: usize, shard: usize) -> Result<(), Failure> {
        // The shard assumes that every readable socket has been read before a tick.
        for link in self.connections_of(member, shard) {
            self.read_socket(link)?;
        }
        let late = self.rng.below(2_000);
        self.schedule_for_member(member, Shard::TICK_MS * 1000 + late, MemberEvent::ShardTick { shard });
        self.shard_turn(member, shard, |machine, now, out| machine.on_tick(now, out))
    }

    fn connections_of(&self, member: usize, shard: usize) -> Vec<u64> {
        self.connections.iter().filter(|(_, it)| it.is_at(member, shard)).map(|(id, _)| *id).collect()
    }

    pub(super) fn shard_turn(
        &mut self,
        member: usize,
        shard: usize,
        call: impl FnOnce(&mut Shard, Now, &mut shard::Effects),
    ) -> Result<(), Failure> {
        let before = self.members[member].server.as_ref().map_or(0, |server| server.applied[shard]);
        self.shard_turn_from(member, before, shard, call)
    }

    /// Calls the shard, checks its output, and carries out its effects. `before` is its zxid before the call.
    /// `has_left` means that the shard has work left. `count_effect` returns false if the power fails. `out.dirty`
    /// lists the connections with new output, and `out.resume` those that may be read again.
    fn shard_turn_from(
        &mut self,
        member: usize,
        before: i64,
        shard: usize,
        call: impl FnOnce(&mut Shard, Now, &mut shard::Effects),
    ) -> Result<(), Failure> {
        if self.members[member].has_lost_power() {
            return Ok(());
        }
        let now = self.members[member].clock.now(self.now_us);
        let Some(server) = &mut self.members[member].server else { return Ok(()) };
        let mut out = shard::Effects::default();
        call(&mut server.shards[shard], now, &mut out);
        if server.shards[shard].has_left() && server.shards_with_work.insert(shard) {
            let pause = self.rng.below(20);
            self.schedule_for_member(member, pause, MemberEvent::ShardContinues { shard });
        }
        self.check_outputs(member, shard, before, &out)?;
        let connections = self.connections_of(member, shard);
        // Mark the closing connections before any output is sent, because sending the last bytes calls the shard again.
        for id in &connections {
            if let Some(connection) = self.connections.get_mut(id) {
                connection.link.closing |= out.close.iter().any(|close| close.conn == connection.link.checker.conn);
            }
        }
        for mail in out.mail {
            self.mail_replica(member, shard, mail);
            if !self.members[member].count_effect() {
                return Ok(());
            }
        }
        let find = |world: &Self, conn: ConnId| {
            let is = |id: &&u64| {
                world
                    .connections
                    .get(id)
                    .is_some_and(|connection| connection.link.is_open_at_server && connection.link.checker.conn == conn)
            };
            connections.iter().find(is).copied()
        };
        for conn in out.dirty {
            if let Some(link) = find(self, conn) {
                self.flush_or_queue(link)?;
            }
            if !self.members[member].count_effect() {
                return Ok(());
            }
        }
        for close in out.close {
            if let Some(id) = find(self, close.conn) {
                self.trace(|| format!("link {id} is closed by member {member}"));
                // In the liveness phase, closing a connection that is in use counts as a failure. A client whose
                // timeout is too short for a change of epoch is exempt, and stays exempt while it reconnects.
                let link = &self.connections[&id].link;
                let is_used = link.client.is_some_and(|client| self.clients[client].link == Some(id));
                let is_evicted = self.ground_truth.commits.ended_by_operator.contains(&link.checker.session);
                let may_stay = self.plan.outlasts_a_new_epoch(link.checker.timeout_ms) && !is_evicted;
                self.liveness
                    .reconnecting_clients
                    .extend(link.client.filter(|_| self.liveness.writes_continuously && is_used && !may_stay));
                let is_moving = link.client.is_some_and(|client| self.liveness.reconnecting_clients.contains(&client));
                let is_checked =
                    self.liveness.faults_ended() && is_used && !link.is_black_holed && may_stay && !is_moving;
                self.liveness.dropped_connections += u64::from(is_checked);
                if close.abort { self.hang_up(id)? } else { self.flush(id)? }
            }
            if !self.members[member].count_effect() {
                return Ok(());
            }
        }
        for conn in out.resume {
            if let Some(link) = find(self, conn) {
                self.schedule_in(0, WorldEvent::Readable { link });
            }
        }
        Ok(())
    }

    /// Passes each connection's new output to its checker, and reports handshakes and replies to the expiry checks.
    /// `client_view` tracks whether the client considers itself connected. New output in an empty buffer must be listed
    /// in `out.dirty`, or a real server would never send it.
    ///
    /// If a handshake is granted on a connection that its client has already left, it takes the session from the
    /// client's current connection. `handshakes_overlap` tells later checks that this connection may then be closed.
    fn check_outputs(&mut self, member: usize, shard: usize, before: i64, out: &shard::Effects) -> Result<(), Failure> {
        let swaps = self.is_sabotaged(Sabotage::EventAfterReply);
        let Cluster {
            members,
            clients,
            connections: conns,
            ground_truth: ledger,
            newest_seen_zxid,
            expiries,
            plan,
            expiry,
            standalone_expiry,
            summary,
            now_us: now,
            ..
        } = self;
        let Some(server) = &mut members[member].server else { return Ok(()) };
        let mut context = ServerContext {
            model: &ledger.commits.model,
            write_zxids: &ledger.commits.write_zxids,
            durable: ledger.newest_visible(),
            applied: (before, server.applied[shard]),
            granted_through: ledger.committed(),
            newest_seen_zxid,
            newest_seen_here_zxid: &mut server.newest_seen_zxid,
            min_timeout_ms: plan.tick_ms * 2,
            max_timeout_ms: plan.tick_ms * 20,
            local_session_byte: plan.local_sessions.then_some(i64::from(plan.session_byte(member))),
            upgrading: &ledger.commits.upgrading,
            own_writes: &mut ledger.commits.own_writes,
            refused: &mut ledger.commits.refused,
        };
        let dirty: BTreeSet<_> = out.dirty.iter().map(|conn| (conn.slot, conn.generation)).collect();
        for (id, Connection { link, client_view, .. }) in conns.iter_mut().filter(|(_, it)| it.is_at(member, shard)) {
            let (conn, on_link) =
                (link.checker.conn, |why: Failure| why.context(format!("link {id} at member {member}")));
            let (output, is_withheld) = output_of(&mut server.shards[shard], conn);
            let (checked_bytes, has_output) = (link.checker.checked_bytes, !output.is_empty());
            let (replies, events) = (link.checker.replies, link.checker.events);
            if output.len() > checked_bytes {
                if !dirty.contains(&(conn.slot, conn.generation)) && checked_bytes == 0 && !is_withheld {
                    return Err(format!("link {id}: new output is not listed as dirty").into());
                }
                if swaps && !link.checker.hostile && link.checker.phase == ConnPhase::Live {
                    put_events_last(&mut output[checked_bytes..]);
                }
                let was_handshake = matches!(link.checker.phase, ConnPhase::Handshake(_));
                let verdict = link.checker.on_output(&output[checked_bytes..], &mut context);
                summary.replies += link.checker.replies - replies;
                summary.events += link.checker.events - events;
                summary.linearizable_reads += std::mem::take(&mut link.checker.linearizable_reads);
                verdict.map_err(on_link)?;
                if was_handshake && link.checker.session != 0 {
                    expiry.on_connect_response(link.checker.session, member, *now);
                    expiry.on_timeout_granted(link.checker.session, link.checker.timeout_ms);
                    let origin = Origin { shard: ShardId(link.checker.shard), conn };
                    standalone_expiry.on_granted(link.checker.session, origin, link.checker.timeout_ms, *now);
                    if let Some(client) = link.client.map(|number| &mut clients[number]) {
                        client.handshakes_overlap |= client.session == link.checker.session
                            && client.link != Some(*id)
                            && mark("an abandoned handshake is granted");
                    }
                }
            }
            if has_output && !is_withheld {
                client_view.on_output(link.checker.last_answered_sent_us, *now);
                expiry.on_answered(link.checker.session, link.checker.last_answered_sent_us);
                if link.checker.replies > replies {
                    standalone_expiry.on_read(link.checker.session, *now); // A late reply touches the session.
                }
                expiries.check_answer(&link.checker, client_view).map_err(on_link)?;
            }
            // Check for missing watch events, unless the connection is closed or events may still be deferred.
            let is_closed = link.closing || out.close.iter().any(|close| close.conn == conn);
            if !is_closed && !server.shards[shard].has_left() {
                link.checker.on_turn(&context).map_err(on_link)?;
            }
        }
        Ok(())
    }

    fn mail_replica(&mut self, member: usize, shard: usize, mail: ToReplica) {
        let lag = self.rng.latency(self.plan.mail_lag_us);
        let now = self.now_us;
        let Some(server) = &mut self.members[member].server else { return };
        let mailbox = &mut server.to_replica[shard];
        mailbox.arrives = (now + lag).max(mailbox.arrives);
        let wait = mailbox.arrives - now;
        mailbox.queue.push_back(mail);
        self.schedule_for_member(member, wait, MemberEvent::MailAtReplica { shard });
    }

    /// Sends the output. In some runs, output with only watch events is delayed, as on a busy server.
    fn flush_or_queue(&mut self, id: u64) -> Result<(), Failure> {
        let Connection { member, link, .. } = &self.connections[&id];
        let has_only_events =
            |server: &Server<M>| server.shards[usize::from(link.checker.shard)].has_only_events(link.checker.conn);
        match self.plan.send_lag_us {
            Some(lag) if link.unread == 0 && self.members[*member].server.as_ref().is_some_and(has_only_events) => {
                self.schedule_in(lag, WorldEvent::SendQueued { link: id });
                Ok(())
            }
            _ => self.flush(id),
        }
    }

    /// Sends delayed output. Like the real driver, lets the shard finish a turn first.
    pub(super) fn send_queued(&mut self, id: u64) -> Result<(), Failure> {
        let Some(Connection { member, link, client_view, .. }) = self.connections.get_mut(&id) else { return Ok(()) };
        let Some(server) = self.members[*member].server.as_ref().filter(|_| link.is_open_at_server) else {
            return Ok(());
        };
        let (member, shard) = (*member, usize::from(link.checker.shard));
        let resumes_at_us = server.paused_until[shard];
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us + self.plan.send_lag_us.unwrap_or(0), WorldEvent::SendQueued { link: id });
            return Ok(());
        }
        if link.unread == 0 {
            // The server caused the delay, so the client's read timeout restarts when the output is really sent.
            client_view.on_drained();
        }
        self.drain_mailbox(member, shard)?;
        self.shard_turn(member, shard, |machine, now, out| machine.on_turn_end(now, out))?;
        self.flush(id)
    }

    /// Sends the output that fits into the client's window. Then closes the connection, if the shard has asked for it
    /// and no output is left.
    pub(super) fn flush(&mut self, id: u64) -> Result<(), Failure> {
        let Some(Connection { member, link, tls, client_view, .. }) = self.connections.get_mut(&id) else {
            return Ok(());
        };
        let member = *member;
        let Some(server) = self.members[member].server.as_mut().filter(|_| link.is_open_at_server) else {
            return Ok(());
        };
        let (shard, conn) = (usize::from(link.checker.shard), link.checker.conn);
        let resumes_at_us = server.paused_until[shard];
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::Writable { link: id });
            return Ok(());
        }
        let output = server.shards[shard].output(conn);
        let before = output.len();
        let sent = match tls {
            Some(tls) => tls.server_sends(link, output),
            None => link.take(output),
        };
        self.digest.add_replies(self.now_us, id, &sent);
        let (empty, has_gone) = (output.is_empty(), output.len() < before);
        if !link.is_black_holed && !sent.is_empty() {
            for bytes in pieces(&sent, &mut self.net_rng) {
                let at = link.arrive_at_client(self.now_us, &mut self.net_rng, self.plan.net_delay_us);
                self.scheduled_count += 1;
                self.queue.insert((at, self.scheduled_count), WorldEvent::AtClient { link: id, bytes });
            }
        }
        let is_lending = server.shards[shard].is_lending(conn);
        if empty && !is_lending {
            client_view.on_drained();
        }
        if empty && is_lending && !link.closing {
            // Copy one window of lent bytes at a time into the output buffer, where the checker sees them.
            return if link.unread > 0 {
                Ok(())
            } else {
                self.shard_turn(member, shard, |machine, now, out| copy_lent_bytes(machine, conn, now, out))
            };
        }
        if link.closing && empty {
            return self.hang_up(id);
        }
        if has_gone {
            self.shard_turn(member, shard, |machine, now, out| machine.on_flushed(conn, now, out))?;
        }
        Ok(())
    }

    /// The server's end of the connection has closed.
    pub(super) fn hang_up(&mut self, id: u64) -> Result<(), Failure> {
        let Some(Connection { member, link, .. }) =
            self.connections.get_mut(&id).filter(|connection| connection.link.is_open_at_server)
        else {
            return Ok(());
        };
        link.is_open_at_server = false;
        let (member, shard, conn) = (*member, usize::from(link.checker.shard), link.checker.conn);
        if !link.is_black_holed {
            let at = link.arrive_at_client(self.now_us, &mut self.net_rng, self.plan.net_delay_us);
            self.schedule_at(at, WorldEvent::EndAtClient { link: id });
        }
        self.shard_turn(member, shard, |machine, _, out| machine.on_hangup(conn, out))
    }

    /// Ends all client connections of a stopped member.
    pub(super) fn fail_connections(&mut self, member: usize, stop: Stop) {
        let Cluster { connections, net_rng, plan, now_us: now, .. } = self;
        let mut ends = Vec::new();
        for (id, Connection { link, .. }) in
            connections.iter_mut().filter(|(_, connection)| connection.member == member)
        {
            if !std::mem::replace(&mut link.is_open_at_server, false) {
                continue;
            }
            link.inbox.clear();
            if stop == Stop::Kill && !link.is_black_holed {
                ends.push((link.arrive_at_client(*now, net_rng, plan.net_delay_us), *id));
            } else {
                link.is_black_holed = true;
            }
        }
        for (at, link) in ends {
            self.schedule_at(at, WorldEvent::EndAtClient { link });
        }
        self.connections.retain(|_, connection| connection.link.is_open_at_client || connection.link.is_open_at_server);
    }
}

fn copy_lent_bytes(machine: &mut Shard, conn: ConnId, now: Now, out: &mut shard::Effects) {
    let piece = Vec::from_iter(machine.lent(conn, 0).iter().flat_map(|slice| slice.iter().copied()).take(WINDOW_BYTES));
    machine.output(conn).extend_from_slice(&piece);
    // If a test switches this mark off, one byte is sent twice, which the checks must notice.
    machine.on_lent_sent(conn, piece.len() - usize::from(!mark("a lent reply is sent")), now);
    out.dirty.push(conn);
}

/// The injected bug `EventAfterReply`: swaps each watch event with the following reply.
fn put_events_last(output: &mut [u8]) {
    let frame = |bytes: &[u8], at: usize| {
        let word = bytes.get(at..at + 8)?;
        let length = 4 + u32::from_be_bytes([word[0], word[1], word[2], word[3]]) as usize;
        // A watch event has the xid -1.
        let is_event = word[4..] == [0xff; 4];
        (at + length <= bytes.len()).then_some((length, is_event))
    };
    let mut at = 0;
    while let Some((length, is_event)) = frame(output, at) {
        if is_event && let Some((next, false)) = frame(output, at + length) {
            output[at..at + length + next].rotate_left(length);
            at += next;
        }
        at += length;
    }
}

/// A connection's output, and whether the shard withholds it until it has a new lease. Withheld output is checked
/// immediately, but does not count as sent.
fn output_of(machine: &mut shard::Shard, conn: ConnId) -> (&mut Vec<u8>, bool) {
    match machine.withheld_output(conn).is_some() {
        true => (machine.withheld_output(conn).expect("it was just there"), true),
        false => (machine.output(conn), false),
    }
}

//! Connects members through the simulated network: opens and closes their connections, and delivers their bytes.
//!
//! Every packet between a leader and a learner is checked when it is sent. Side 0 of a wire has connected, and side 1
//! has accepted. Events for an earlier process of a member are ignored, and events for a paused member are postponed.

use ringkeeper_machines::replica::{PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, PeerAddress};
use ringkeeper_wire::marks::mark;

use super::lasting_faults::FOREVER_US;
use super::machine::Machine;
use super::member::Stop;
use super::network::{OnWire, Wire};
use super::world::{Cluster, WorldEvent};
use super::{Sabotage, packets};
use crate::failure::Failure;

/// The ports of members: their addresses are `member-1:2888:3888` and so on.
pub(super) const QUORUM_PORT: u16 = 2888;
/// The other quorum port that a `reconfig` may give to a member.
pub(super) const MOVED_QUORUM_PORT: u16 = 2889;
pub(super) const ELECTION_PORT: u16 = 3888;
pub(super) const OBSERVERS_PORT: u16 = 2191;

/// The time after which an unanswered connection attempt is repeated, in microseconds (Linux:
/// net.ipv4.tcp_syn_linear_timeouts).
const SYN_RETRY_US: u64 = 1_000_000;

/// The name of a member's host.
pub(super) fn host(member: usize) -> String {
    format!("member-{}", member + 1)
}

impl<M: Machine> Cluster<M> {
    /// The member and port behind an address.
    pub(super) fn resolve(&self, address: &PeerAddress) -> Option<(usize, PeerPort)> {
        let port = match address.port {
            QUORUM_PORT | MOVED_QUORUM_PORT => PeerPort::Quorum,
            ELECTION_PORT => PeerPort::Election,
            OBSERVERS_PORT => PeerPort::Observers,
            _ => return None,
        };
        let number: usize =
            address.host.strip_prefix("member-").or(address.host.strip_prefix("127.0.1."))?.parse().ok()?;
        (1..=self.members.len()).contains(&number).then(|| (number - 1, port))
    }

    /// Whether the member currently listens on this port number. Only the quorum port can move or be closed.
    fn listens(&self, (member, port): (usize, PeerPort), number: u16) -> bool {
        let Some(server) = self.members[member].server.as_ref().filter(|_| port == PeerPort::Quorum) else {
            return true;
        };
        self.now_us >= self.members[member].quorum_port_closed_until
            && number == server.lists.as_ref().map_or(QUORUM_PORT, |lists| lists.own.addresses[0].quorum_port)
    }

    /// Starts a connection attempt. It fails at once if the port is closed or the DNS lookup fails.
    pub(super) fn connect_peer(
        &mut self,
        initiator: usize,
        link: LinkId,
        to: &[PeerAddress],
        timeout_ms: u64,
    ) -> Result<(), Failure> {
        // A hostile peer may announce any address, and a member must never connect to a host that it knows only that
        // way. With reconfiguration, a member may connect back to the host that a peer really came from, on any port.
        // `is_known_host` matches those hosts: the members, and the simulated hostile peer (10.9.9.9).
        let is_known_host = |host: &str| {
            self.plan.reconfigs && ["member-", "127.0.1.", "10.9.9.9"].iter().any(|it| host.starts_with(it))
        };
        if let Some(elsewhere) =
            to.iter().find(|address| self.resolve(address).is_none() && !is_known_host(&address.host))
        {
            return Err(format!("the member connects to {elsewhere}, which is not a member's address").into());
        }
        let incarnation = self.members[initiator].incarnation;
        self.trace(|| format!("member {initiator} dials {to:?} by {link:?}"));
        self.network.connect_attempts.insert((initiator, link), Vec::new());
        let delay = self.peer_rng.latency(self.plan.peer_delay_us);
        let mut timeout_us = timeout_ms * 1000;
        match to
            .iter()
            .find_map(|address| self.resolve(address).filter(|acceptor| self.listens(*acceptor, address.port)))
        {
            Some((acceptor, port)) => match self.network.route(initiator, acceptor) {
                route if route.failing_lookups > 0 && self.peer_rng.below(1000) < route.failing_lookups => {
                    timeout_us = delay
                }
                route => self.schedule_in(
                    delay + route.dial_us(),
                    WorldEvent::ConnectArrives { initiator, incarnation, link, acceptor, port },
                ),
            },
            None => timeout_us = delay,
        }
        // This event is ignored if the attempt has succeeded by then.
        self.schedule_in(timeout_us, WorldEvent::ConnectFails { initiator, incarnation, link });
        Ok(())
    }

    /// A connection attempt reaches `acceptor`. It is retried if it was lost, and refused if the server is down.
    pub(super) fn on_connect_arrived(
        &mut self,
        initiator: usize,
        incarnation: u32,
        link: LinkId,
        acceptor: usize,
        port: PeerPort,
    ) -> Result<(), Failure> {
        let blocked = &self.network.blocked;
        let lost = blocked.contains(&(initiator, acceptor))
            || blocked.contains(&(acceptor, initiator))
            || self.members[acceptor].is_powered_off;
        if self.members[initiator].incarnation != incarnation
            || !self.network.connect_attempts.contains_key(&(initiator, link))
        {
            return Ok(());
        }
        if lost || self.network.firewalls.contains(&(initiator, acceptor, port)) {
            self.schedule_in(SYN_RETRY_US, WorldEvent::ConnectArrives { initiator, incarnation, link, acceptor, port });
            return Ok(());
        }
        let delay = self.peer_rng.latency(self.plan.peer_delay_us);
        let Some(server) = &self.members[acceptor].server else {
            self.schedule_in(delay, WorldEvent::ConnectFails { initiator, incarnation, link });
            return Ok(());
        };
        let resumes_at_us = server.replica_paused_until();
        if resumes_at_us > self.now_us {
            self.schedule_at(
                resumes_at_us,
                WorldEvent::ConnectArrives { initiator, incarnation, link, acceptor, port },
            );
            return Ok(());
        }
        let wire =
            self.network.connect(port, (initiator, incarnation, link), (acceptor, self.members[acceptor].incarnation));
        self.notify_wire_end(wire, 0, OnWire::Connected);
        let accepted = self.network.wires.get(&wire).map_or(link, |wire| wire.ends[1].link);
        let from = ([127, 0, 1, initiator as u8 + 1], 1024 + (wire % 60_000) as u16).into();
        self.trace(|| format!("member {initiator} calls {acceptor} for {port:?}: wire {wire}"));
        if !self.admits_connection(acceptor, initiator, accepted, port) {
            return Ok(());
        }
        self.summary.mastered += u64::from(port == PeerPort::Observers);
        self.peer_turn(acceptor, PeerNews::Accepted { link: accepted, port, from })
    }

    pub(super) fn on_connect_failed(
        &mut self,
        initiator: usize,
        incarnation: u32,
        link: LinkId,
    ) -> Result<(), Failure> {
        if self.members[initiator].incarnation != incarnation
            || !self.network.connect_attempts.contains_key(&(initiator, link))
        {
            return Ok(());
        }
        let resumes_at_us = self.members[initiator].server.as_ref().map_or(0, |server| server.replica_paused_until());
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::ConnectFails { initiator, incarnation, link });
            return Ok(());
        }
        self.network.connect_attempts.remove(&(initiator, link));
        self.peer_turn(initiator, PeerNews::Closed { link })
    }

    fn notify_wire_end(&mut self, wire: u64, to: usize, what: OnWire) {
        let delay = self.plan.peer_delay_us;
        if let Some((at, wire, side, what)) =
            self.network.notify_end(wire, to, what, self.now_us, delay, &mut self.peer_rng)
        {
            self.schedule_at(at, WorldEvent::Wire { wire, side, what });
        }
    }

    /// Checks and sends a member's bytes. Buffers them if the link is still connecting.
    pub(super) fn send_peer(&mut self, member: usize, link: LinkId, bytes: &[u8]) -> Result<(), Failure> {
        if let Some(waiting) = self.network.connect_attempts.get_mut(&(member, link)) {
            waiting.extend_from_slice(bytes);
            return Ok(());
        }
        if self.hostile_receives(member, link, bytes) {
            return Ok(());
        }
        let Some((id, side)) = self.network.find(member, link) else { return Ok(()) };
        let sender_disk = self.members[member].disk_state();
        let is_learner = side == 0 && self.network.wires.get(&id).is_some_and(|wire| wire.port == PeerPort::Quorum);
        let forgets =
            is_learner && self.is_sabotaged(Sabotage::ForgetsTouches) && self.ground_truth.leaders_by_epoch.len() > 1;
        let rewritten = forgets.then(|| packets::without_touches(bytes));
        // `show_moves` and `hide_moves` change bytes only for the injected bug `IgnoresMoves`.
        let bytes = &*self.show_moves(rewritten.as_deref().unwrap_or(bytes));
        if M::IS_REAL_REPLICA
            && let Some(wire) = self.network.wires.get_mut(&id).filter(|wire| wire.port == PeerPort::Quorum)
        {
            let learner = wire.ends[0].member;
            if side == 0 {
                for request in wire.checker.on_learner(bytes, &sender_disk, &mut self.ground_truth)? {
                    // A learner must not forward the write of a client that has disconnected. While
                    // `is_sending_backlog`, it only sends what it had queued for this link earlier, which is allowed.
                    if !self.network.is_sending_backlog {
                        self.check_not_abandoned(member, request, self.now_us)?;
                    }
                }
            } else {
                let news = wire.checker.on_leader(bytes, &sender_disk, self.now_us, &mut self.ground_truth)?;
                for body in news.proposed {
                    self.check_proposal(member, &body)?;
                }
                self.check_expired(news.expired)?;
                self.members[learner].snapshots_received += u64::from(news.sends_snapshot);
                // Sometimes schedule faults, to interrupt the synchronization.
                if news.begins_sync {
                    self.maybe_schedule_fault(learner);
                    self.maybe_schedule_fault(member);
                }
                // A liveness check has asked to break this learner's link just before a commit.
                if news.commits && self.liveness.reset_before_commit == Some(learner) {
                    self.sever(id);
                    return Ok(());
                }
            }
        }
        let (now, delay) = (self.now_us, self.plan.peer_delay_us);
        let bytes = self.hide_moves(self.network.wires[&id].ends[1 - side].member, bytes);
        for (at, wire, side, what) in self.network.send(id, side, &bytes, now, delay, &mut self.peer_rng) {
            self.schedule_at(at, WorldEvent::Wire { wire, side, what });
        }
        let under_way = self.network.wires.get(&id).map_or(0, |wire| wire.ends[1 - side].under_way);
        if under_way > self.plan.wire_bytes_max {
            self.trace(|| format!("wire {id}: {under_way} bytes wait for {}, it is closed", 1 - side));
            self.notify_wire_end(id, side, OnWire::Reset);
            self.black_hole_end(id, 1 - side);
        }
        Ok(())
    }

    /// Breaks the wire before the bytes on it arrive.
    fn sever(&mut self, id: u64) {
        self.liveness.reset_before_commit = None;
        self.trace(|| format!("wire {id} breaks before a commit"));
        (0..2).for_each(|side| self.notify_wire_end(id, side, OnWire::Reset));
    }

    /// Requests a `Drained` event for when the member's queued bytes have been sent. Here, that is when they arrive.
    pub(super) fn request_drained_event(&mut self, member: usize, link: LinkId) {
        let Some((id, side)) = self.network.find(member, link) else { return };
        if let Some(end) = self.network.wires.get_mut(&id).map(|wire| &mut wire.ends[1 - side]) {
            end.bytes_until_drained = Some(end.under_way);
        }
        self.notify_if_drained(id, 1 - side);
    }

    /// Schedules the sender's `Drained` event, if all bytes that it waits for have arrived.
    fn notify_if_drained(&mut self, id: u64, side: usize) {
        let Some(wire) = self.network.wires.get_mut(&id) else { return };
        let sender = &wire.ends[1 - side];
        let (member, incarnation, link) = (sender.member, sender.incarnation, sender.link);
        let end = &mut wire.ends[side];
        if end.bytes_until_drained.take_if(|owed| *owed == 0).is_some() {
            let delay = self.peer_rng.latency(self.plan.peer_delay_us);
            self.schedule_in(delay, WorldEvent::Drained { member, incarnation, link });
        }
    }

    pub(super) fn drained(&mut self, member: usize, incarnation: u32, link: LinkId) -> Result<(), Failure> {
        if self.members[member].incarnation != incarnation || self.network.find(member, link).is_none() {
            return Ok(());
        }
        let resumes_at_us = self.members[member].server.as_ref().map_or(0, |server| server.replica_paused_until());
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::Drained { member, incarnation, link });
            return Ok(());
        }
        self.network.is_sending_backlog = mark("a link's queue is part of the link");
        let outcome = self.peer_turn(member, PeerNews::Drained { link });
        self.network.is_sending_backlog = false;
        outcome
    }

    /// Closes one end of a wire. A learner's reports of active sessions may be lost with it, so the expiry check is
    /// told.
    fn shut(&mut self, wire: u64, side: usize) {
        let loses = |wire: &Wire| wire.is_of_learner() || wire.ends.iter().any(|end| end.dead);
        if self.network.wires.get(&wire).is_some_and(loses) {
            self.expiry.allow_lost_touches_until(self.now_us);
        }
        self.network.shut(wire, side);
    }

    /// Makes an end dead: nothing reaches it any more.
    pub(super) fn black_hole_end(&mut self, wire: u64, side: usize) {
        if let Some(wire) = self.network.wires.get_mut(&wire) {
            wire.ends[side].dead = true;
        }
    }

    pub(super) fn close_peer(&mut self, member: usize, link: LinkId) {
        self.drop_hostile_links(member, Some(link));
        self.network.connect_attempts.remove(&(member, link));
        if let Some((wire, side)) = self.network.find(member, link) {
            self.shut(wire, side);
            self.notify_wire_end(wire, 1 - side, OnWire::End);
        }
    }

    /// A message arrives at an end, unless it is held back.
    pub(super) fn at_wire(&mut self, wire: u64, side: usize, what: OnWire) -> Result<(), Failure> {
        let blocked = self.network.is_blocked(wire, side);
        let is_unacknowledged = self.network.is_unacknowledged(wire, side);
        let Some(found) = self.network.wires.get_mut(&wire) else { return Ok(()) };
        let end = &mut found.ends[side];
        let resumes_at_us = match &self.members[end.member].server {
            Some(server) if self.members[end.member].incarnation == end.incarnation => server.replica_paused_until(),
            _ => 0,
        };
        // Hold the message during a partition or pause, and behind earlier held messages.
        let must_hold_back = blocked || !end.held.is_empty() || resumes_at_us > self.now_us;
        if end.dead {
            if let OnWire::Bytes(bytes) = &what {
                end.under_way -= bytes.len();
            }
            self.start_tcp_timeout(wire, side);
            return Ok(());
        }
        if is_unacknowledged {
            self.start_tcp_timeout(wire, side);
        }
        if !must_hold_back {
            return self.arrive(wire, side, what);
        }
        if let Some(found) = self.network.wires.get_mut(&wire) {
            found.ends[side].held.push(what);
        }
        if !blocked {
            self.schedule_at(resumes_at_us, WorldEvent::WireResumes { wire, side });
        }
        Ok(())
    }

    /// Delivers a message to the member at this end.
    fn arrive(&mut self, id: u64, side: usize, what: OnWire) -> Result<(), Failure> {
        let Some(wire) = self.network.wires.get_mut(&id) else { return Ok(()) };
        let end = &mut wire.ends[side];
        let (member, link) = (end.member, end.link);
        if let OnWire::Bytes(bytes) = &what {
            end.under_way -= bytes.len();
            end.bytes_until_drained = end.bytes_until_drained.map(|owed| owed.saturating_sub(bytes.len()));
        }
        let alive = self.members[member].incarnation == end.incarnation && self.members[member].server.is_some();
        self.notify_if_drained(id, side);
        let Some(wire) = self.network.wires.get_mut(&id) else { return Ok(()) };
        let end = &mut wire.ends[side];
        if let OnWire::Connected = what {
            // If the member has been restarted, the link id belongs to another connection by now.
            let dial = if alive { self.network.connect_attempts.remove(&(member, link)) } else { None };
            return match dial {
                Some(waiting) => {
                    self.network.opened(id);
                    self.peer_turn(member, PeerNews::Connected { link })?;
                    if waiting.is_empty() { Ok(()) } else { self.send_peer(member, link, &waiting) }
                }
                None => {
                    self.notify_wire_end(id, 1 - side, OnWire::Reset);
                    Ok(())
                }
            };
        }
        if !alive || !end.open {
            // Bytes for a closed end are answered by a reset, unless the machine has no power.
            if !self.members[member].is_powered_off && matches!(what, OnWire::Bytes(_)) {
                self.notify_wire_end(id, 1 - side, OnWire::Reset);
            }
            return Ok(());
        }
        match what {
            OnWire::Bytes(bytes) => {
                let from = wire.ends[1 - side].member;
                if wire.port != PeerPort::Election
                    && let Some(server) = &mut self.members[member].server
                {
                    server.serving.on_received(from);
                }
                if M::IS_REAL_REPLICA && side == 1 && wire.port == PeerPort::Quorum {
                    wire.arrived.push(&bytes);
                    self.record_touches(id, member);
                }
                self.peer_turn(member, PeerNews::Bytes { link, bytes: &bytes })
            }
            OnWire::End | OnWire::Reset => {
                self.shut(id, side);
                self.trace(|| format!("wire {id} ends at member {member}, by {link:?}"));
                self.peer_turn(member, PeerNews::Closed { link })
            }
            OnWire::Connected => Ok(()),
        }
    }

    /// Tells the expiry check which sessions the leader has just learned to be active, from a learner's packets.
    fn record_touches(&mut self, id: u64, leader: usize) {
        let now = self.now_us;
        let Some(wire) = self.network.wires.get_mut(&id) else { return };
        while let Some(packet) = wire.arrived.next() {
            match packet.kind {
                packets::PING | packets::REVALIDATE => {
                    for (session, timeout_ms) in packet.touches() {
                        self.expiry.on_leader(session, leader, Some(timeout_ms), now);
                    }
                }
                packets::REQUEST => {
                    if let Some(session) = packet.body().first_chunk() {
                        self.expiry.on_leader(i64::from_be_bytes(*session), leader, None, now);
                    }
                }
                _ => {}
            }
        }
    }

    /// Delivers the held messages, once the partition or pause has ended.
    pub(super) fn wire_resumes(&mut self, id: u64, side: usize) -> Result<(), Failure> {
        if self.network.is_blocked(id, side) {
            return Ok(()); // It was blocked again.
        }
        let Some(wire) = self.network.wires.get_mut(&id) else { return Ok(()) };
        let end = &mut wire.ends[side];
        let resumes_at_us = match &self.members[end.member].server {
            Some(server) if self.members[end.member].incarnation == end.incarnation => server.replica_paused_until(),
            _ => 0,
        };
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::WireResumes { wire: id, side });
            return Ok(());
        }
        for what in std::mem::take(&mut end.held) {
            self.arrive(id, side, what)?;
        }
        Ok(())
    }

    /// Starts the TCP timeout of the sender to this end, whose bytes are not being acknowledged.
    fn start_tcp_timeout(&mut self, id: u64, side: usize) {
        // In runs with `backs_off`, TCP retransmits for ever.
        let timeout_us = if self.plan.backs_off { FOREVER_US } else { self.peer_rng.between(500_000, 8_000_000) };
        let Some(end) = self.network.wires.get_mut(&id).map(|wire| &mut wire.ends[side]) else { return };
        if end.unacknowledged_since.is_none() {
            end.unacknowledged_since = Some(self.now_us);
            self.schedule_in(timeout_us, WorldEvent::TcpTimeout { wire: id, side });
        }
    }

    /// The TCP timeout fires. Closes the sender's end if its bytes are still unacknowledged.
    pub(super) fn on_tcp_timeout(&mut self, id: u64, side: usize) -> Result<(), Failure> {
        let is_unacknowledged = self.network.is_unacknowledged(id, side);
        let Some(wire) = self.network.wires.get_mut(&id) else { return Ok(()) };
        wire.ends[side].unacknowledged_since = None;
        if !is_unacknowledged {
            return Ok(());
        }
        let sender = &wire.ends[1 - side];
        let (member, link) = (sender.member, sender.link);
        let alive = sender.open && self.members[member].incarnation == sender.incarnation;
        let Some(server) = self.members[member].server.as_ref().filter(|_| alive) else { return Ok(()) };
        let resumes_at_us = server.replica_paused_until();
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::TcpTimeout { wire: id, side });
            return Ok(());
        }
        wire.ends[side].dead = true;
        wire.ends[side].held.clear();
        self.shut(id, 1 - side);
        self.trace(|| format!("wire {id}: member {member} gives it up"));
        self.peer_turn(member, PeerNews::Closed { link })
    }

    /// Ends the partition of these (from, to) pairs, and schedules the retransmission of held messages.
    pub(super) fn unblock(&mut self, paths: &[(usize, usize)]) {
        for path in paths {
            self.network.blocked.remove(path);
        }
        self.expiry.allow_lost_touches_until(self.now_us);
        let waiting: Vec<(u64, usize)> = self
            .network
            .wires
            .iter()
            .flat_map(|(id, wire)| (0..2).map(move |side| (*id, side, &wire.ends[side])))
            .filter(|(_, _, end)| !end.held.is_empty())
            .map(|(id, side, _)| (id, side))
            .collect();
        for (wire, side) in waiting {
            // With exponential backoff, the next retransmission may take as long as the outage has lasted.
            let end = self.network.wires.get_mut(&wire).map(|wire| &mut wire.ends[side]);
            let since = end.filter(|_| self.plan.backs_off).and_then(|end| end.unacknowledged_since.take());
            let late = self.peer_rng.below(200_000 + since.map_or(0, |since| self.now_us - since));
            self.expiry.allow_lost_touches_until(self.now_us + late);
            self.schedule_in(late, WorldEvent::WireResumes { wire, side });
        }
    }

    /// Ends all connections of a stopped member.
    pub(super) fn fail_wires(&mut self, member: usize, stop: Stop) {
        self.drop_hostile_links(member, None);
        self.network.connect_attempts.retain(|(initiator, _), _| *initiator != member);
        for (wire, side) in self.network.of_member(member) {
            self.shut(wire, side);
            if stop == Stop::Kill {
                self.notify_wire_end(wire, 1 - side, OnWire::Reset);
            }
        }
        self.network.sweep();
    }
}

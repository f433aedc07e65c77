//! Kills the leader, and checks the failover:
//!
//! - A new leader is elected soon (invariant 39).
//! - Clients of the other members keep their connections, and get all replies (invariant 57).
//! - A write from a connection that its client has left does not overtake the client's later writes (invariant 6).
//!
//! An ordinary run does this once, after the faults have ended. An election run does it repeatedly, and has *steady*
//! clients. They have long session timeouts, and never give their member a reason to disconnect them.

use ringkeeper_state::mail::Lease;
use ringkeeper_wire::base::{Epoch, Instant, LinkId};
use ringkeeper_wire::marks::mark;

use super::machine::Machine;
use super::member::Stop;
use super::world::{Cluster, WorldEvent};
use crate::client::ClientState;
use crate::client_checker::{ACTIVITY_REPORT_US, ConnPhase, PendingRequest};
use crate::failure::{Failure, violation};
use crate::protocol::Op;
use crate::workload;

/// Connections must survive a failover of up to this length. In a longer failover, their leases may run out.
const QUICK_FAILOVER_US: u64 = 400_000;
/// Like `QUICK_FAILOVER_US`, for steady clients.
const STEADY_FAILOVER_US: u64 = 1_500_000;

/// The most failovers at the end of another run.
const FAILOVERS_MAX: u32 = 4;

/// The minimum and maximum number of leaders killed in an election run. The run stops once a connection has survived.
const LEADER_KILLS: std::ops::Range<u32> = 2..20;

fn write() -> Op {
    Op::SetData { path: "/".into(), data: None, version: -1 }
}

impl<M: Machine> Cluster<M> {
    /// Checks a failover. The leader is killed and comes back at once, perhaps while the others still vote.
    ///
    /// Runs with hostile peers skip this check. Such a peer can claim a voter's id, and make a candidate accept a far
    /// higher epoch. That member then cannot follow any leader until the next election. Only authentication between
    /// members prevents this.
    pub(super) fn must_fail_over(&mut self) -> Result<(), Failure> {
        if !self.ground_truth.is_ensemble
            || self.plan.hostile_peers
            || self.members.iter().any(|member| member.has_lost_data)
        {
            return Ok(());
        }
        // Few failovers are quick enough for the check of kept connections, so a run that can keep them tries again.
        for _ in 0..if self.settings_keep_clients() { FAILOVERS_MAX } else { 1 } {
            self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
            self.lose_leader(Stop::Kill)?;
            self.must_serve()?;
            if self.summary.kept_connections > 0 {
                break;
            }
        }
        Ok(())
    }

    /// The main loop of an election run.
    pub(super) fn must_survive_elections(&mut self) -> Result<(), Failure> {
        for deaths in 1..=LEADER_KILLS.end {
            self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
            self.await_service()?;
            self.settle_steady_clients()?;
            let stop = if self.rng.chance(250) { Stop::PowerFailure } else { Stop::Kill };
            self.lose_leader(stop)?;
            if deaths >= LEADER_KILLS.start && self.summary.kept_connections > 0 {
                // Finally, check that connections also survive short pauses, partitions and disk slowdowns.
                for _ in 0..if self.plan.recurring_faults { 3 } else { 1 } {
                    self.await_service()?;
                    // A leader synchronizes the same learner at most once a second. Wait, so that the last election
                    // does not delay a learner's return for that long.
                    self.run_until(self.now_us + 500_000)?;
                    self.settle_steady_clients()?;
                    self.must_keep_connections_through_any()?;
                }
                self.liveness.began = Some(self.now_us);
                return self.must_converge();
            }
        }
        Err(violation!([57], "no connection has survived any of {} elections", LEADER_KILLS.end))
    }

    /// Reconnects each steady client whose connection is dead, or whose handshakes may have been reordered. Every
    /// second steady client then enables linearizable reads.
    fn settle_steady_clients(&mut self) -> Result<(), Failure> {
        let steady = Vec::from_iter((0..self.clients.len()).filter(|number| self.plan.is_steady(*number)));
        for _ in 0..2 {
            for &number in &steady {
                let client = &self.clients[number];
                let is_severed =
                    client.link.and_then(|id| self.connections.get(&id)).is_none_or(|it| it.link.is_black_holed);
                if is_severed || client.state == ClientState::Up && client.handshakes_overlap {
                    self.disconnect_client(number);
                    self.connect(number)?;
                }
            }
            self.run_until(self.now_us + 30_000)?;
        }
        for number in steady.into_iter().step_by(2) {
            if self.clients[number].state == ClientState::Up && self.clients[number].pending.is_empty() {
                self.send_requests(number, vec![Op::Auth { scheme: "linearizable", credential: b"" }]);
            }
        }
        Ok(())
    }

    pub(super) fn lose_leader(&mut self, stop: Stop) -> Result<(), Failure> {
        // A member keeps its clients through an election only if the leader has given it a lease.
        self.run_until(self.now_us + 200_000)?;
        self.lose_leader_now(stop)
    }

    /// Stops the leader with requests in flight, restarts it within 250 ms, and checks the failover.
    pub(super) fn lose_leader_now(&mut self, stop: Stop) -> Result<(), Failure> {
        let Some((epoch, leadership)) =
            self.ground_truth.leaders_by_epoch.iter().next_back().map(|(epoch, leadership)| (*epoch, *leadership))
        else {
            return Ok(());
        };
        let blocked_paths = if !self.plan.is_scripted && self.rng.chance(250) {
            self.leave_a_write_behind(leadership.member)?
        } else {
            Vec::new()
        };
        let links = self.put_requests_in_flight(Some(leadership.member))?;
        let (killed_at, snapshots) = (self.now_us, self.snapshot_counts());
        self.stop_member(leadership.member, stop);
        self.unblock(&blocked_paths);
        let down = self.rng.between(1_000, 250_000);
        self.schedule_in(down, WorldEvent::Boot { member: leadership.member });
        self.await_leader_after(epoch, self.plan.fail_over_us())
            .map_err(|why| why.context("after a quick restart of the leader").breaks(&[39]))?;
        let quick_us = if self.plan.only_elections { STEADY_FAILOVER_US } else { QUICK_FAILOVER_US };
        let is_quick = self.now_us < killed_at + quick_us;
        self.run_until(self.now_us + 100_000)?;
        // An observer may come later than the voters, and a long pipeline takes several commits.
        while self.now_us < killed_at + 2 * quick_us
            && links.iter().any(|(id, _)| self.unanswered(*id, killed_at).is_some())
        {
            self.run_until(self.now_us + 20_000)?;
        }
        // Connections are guaranteed to survive only a single, quick election without a partition.
        let is_next = self.ground_truth.leaders_by_epoch.keys().next_back() == Some(&epoch.next());
        if is_quick && is_next && self.settings_keep_clients() && blocked_paths.is_empty() {
            self.must_have_kept_connections(&links, &snapshots, killed_at)?;
        }
        Ok(())
    }

    /// Connections can survive an election only with a long enough syncLimit, leaders that serve clients, and no zxid
    /// rollovers.
    fn settings_keep_clients(&self) -> bool {
        let sync_ms = self.plan.sync_limit * self.plan.tick_ms as u32;
        sync_ms >= 800 && self.plan.leader_serves && self.plan.epoch_txns_max == u32::MAX
    }

    /// The oldest unanswered request of an open connection, if it was sent no later than `sent_by`.
    pub(super) fn unanswered(&self, id: u64, sent_by: u64) -> Option<&PendingRequest> {
        let link = self.connections.get(&id).map(|it| &it.link).filter(|link| link.is_open_at_server)?;
        link.checker.pending.front().filter(|asked| asked.sent_us <= sent_by)
    }

    /// Makes each client of a surviving member send writes, syncs and reads, and runs for a short random time. Returns
    /// (connection, member) for the connections that must survive an election.
    pub(super) fn put_requests_in_flight(&mut self, dying: Option<usize>) -> Result<Vec<(u64, usize)>, Failure> {
        let mut links = Vec::new();
        for number in 0..self.clients.len() {
            let client = &self.clients[number];
            let Some((id, connection)) = client.link.and_then(|id| Some((id, self.connections.get(&id)?))) else {
                continue;
            };
            let (link, member) = (&connection.link, connection.member);
            if client.state != ClientState::Up || client.closing || Some(member) == dying {
                continue;
            }
            let is_open = link.is_open_at_server
                && !link.is_black_holed
                && !link.closing
                && link.checker.phase == ConnPhase::Live;
            // Election runs check the steady clients, except on observers that depend on a follower. Other runs check
            // the idle clients of voters.
            let is_checked = match self.plan.only_elections {
                true => self.plan.is_steady(number) && (self.members[member].votes || !self.plan.observer_masters),
                false => client.pending.is_empty() && self.members[member].votes,
            };
            // Skip a client whose lease may run out during the election. The lease counts from the last request that
            // the leader knows of. If the client has only just ended a silence (`from`..`to`), that may still be the
            // request before the silence. `Lease::life` adds the session timeout, less a margin for clock drift.
            let reported = match link.checker.silence {
                (from, to)
                    if self.now_us < to + ACTIVITY_REPORT_US && mark("the end of a silence is not reported yet") =>
                {
                    from
                }
                _ => link.checker.last_answered_sent_us,
            };
            let lease_end = Lease::life(Instant(reported), client.timeout_ms).0;
            let lease_ends_soon = dying.is_some()
                && link.checker.last_answered_sent_us > 0
                && lease_end < self.now_us + QUICK_FAILOVER_US + 100_000
                && mark("a silent client's lease may end in an election");
            // After overlapping handshakes, it is unknown which connection owns the session.
            let has_settled = is_checked && !client.handshakes_overlap && !lease_ends_soon;
            // A session timeout below 800 ms gives a lease that may end during the election.
            links.extend((is_open && has_settled && client.timeout_ms >= 800).then_some((id, member)));
            let (sync, read) = (Op::Sync { path: "/".into() }, Op::GetData { path: "/".into(), watch: true });
            let mut ops = vec![write(), sync, write(), read, write()];
            for _ in 0..if self.plan.only_elections { self.rng.below(12) } else { 0 } {
                let op = workload::next(&mut self.rng, &self.ground_truth.commits.model);
                ops.insert(self.rng.index(ops.len()), op);
            }
            self.send_requests(number, ops);
        }
        // About the duration of one write, so that the fault can hit any of its stages.
        let flight_us = self.plan.net_delay_us + 2 * (self.plan.peer_delay_us + self.plan.disk_delay_us);
        let flight_us = self.rng.below(2 * flight_us + 1);
        self.run_until(self.now_us + flight_us)?;
        links
            .retain(|(id, _)| self.connections.get(id).is_some_and(|it| it.link.is_open_at_server && !it.link.closing));
        Ok(links)
    }

    fn snapshot_counts(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.snapshots_received).collect()
    }

    /// Requires each (connection, member) to be open, with all requests up to `killed_at` answered. `snapshots` has
    /// each member's count of received snapshots before the election.
    fn must_have_kept_connections(
        &mut self,
        links: &[(u64, usize)],
        snapshots: &[u64],
        killed_at: u64,
    ) -> Result<(), Failure> {
        let now = self.snapshot_counts();
        for &(id, member) in links {
            if now[member] != snapshots[member] {
                continue; // After SNAP, a member cannot know the outcome of its clients' requests, and may disconnect them.
            }
            if self.connections.get(&id).is_none_or(|it| !it.link.is_open_at_server || it.link.closing) {
                return Err(violation!([57], "member {member} has not kept link {id} through the election"));
            }
            if let Some(asked) = self.unanswered(id, killed_at) {
                return Err(violation!([57], "link {id} at member {member} still waits for {asked:?}"));
            }
            self.summary.kept_connections += 1;
        }
        Ok(())
    }

    /// Called when `master` refuses to synchronize a learner from its journal, and will send a snapshot instead. A
    /// snapshot disconnects the learner's clients. In an election run, a learner misses only a few transactions. So if
    /// the learner has clients, the reason `why` must not be the size of those transactions.
    pub(super) fn check_refused_range(&self, master: usize, link: LinkId, why: &str) -> Result<(), Failure> {
        let Some((wire, end)) = self.network.find(master, link) else { return Ok(()) };
        let learner = self.network.wires[&wire].ends[1 - end].member;
        let mut links = self.connections.values().filter(|it| it.member == learner).map(|it| &it.link);
        let has_clients =
            links.any(|link| link.is_open_at_server && !link.closing && link.checker.phase == ConnPhase::Live);
        // This text identifies a refusal because of size.
        if self.plan.only_elections && has_clients && why.contains("take more than") {
            return Err(violation!([57], "member {learner} has clients, and gets a snapshot because {why}"));
        }
        Ok(())
    }

    /// Partitions a follower from the leader while the follower holds a client's write. The client then reconnects and
    /// writes again, and the follower does not notice that it has left. Returns the blocked (from, to) pairs.
    fn leave_a_write_behind(&mut self, leader: usize) -> Result<Vec<(usize, usize)>, Failure> {
        let at_follower = |number: &usize| {
            let client = &self.clients[*number];
            let connection = client.link.and_then(|id| self.connections.get(&id));
            client.state == ClientState::Up && !client.closing && connection.is_some_and(|it| it.member != leader)
        };
        let Some(number) = (0..self.clients.len()).find(at_follower) else { return Ok(Vec::new()) };
        let id = self.clients[number].link.expect("found by its connection");
        let mut blocked_paths = vec![(self.connections[&id].member, leader)];
        // Block the path. If it was blocked already, the caller must not unblock it.
        blocked_paths.retain(|path| self.network.blocked.insert(*path));
        self.expiry.allow_lost_touches_until(self.now_us);
        let step_us = 20_000;
        self.send_requests(number, vec![write()]);
        self.run_until(self.now_us + step_us)?;
        self.connections.get_mut(&id).into_iter().for_each(|connection| connection.link.is_black_holed = true);
        self.disconnect_client(number);
        self.connect(number)?;
        self.run_until(self.now_us + step_us)?;
        if self.clients[number].state == ClientState::Up {
            self.send_requests(number, vec![write()]);
        }
        self.run_until(self.now_us + step_us)?;
        Ok(blocked_paths)
    }
}

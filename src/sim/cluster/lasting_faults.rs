//! The last phase of some simulation runs: a minority of the members fails permanently.
//!
//! The other members must keep committing (invariant 40). The leader must not report a follower with a hung disk as in
//! sync (invariant 53). Clients keep connecting to the failed members too, and `leases.rs` checks those replies.

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::marks::mark;

use super::machine::Machine;
use super::member::Stop;
use super::world::{Cluster, WorldEvent};
use crate::client::ClientState;
use crate::failure::{Failure, violation};
use crate::protocol::Op;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LastingFault {
    DiskHangs,
    DiskIsSlow,
    /// Another program takes all free disk space.
    DiskIsFull,
    /// The replica hangs, while the member's shards keep running.
    ReplicaStops,
    Paused,
    /// A partition: (outgoing traffic is lost, incoming traffic is lost).
    Cut(bool, bool),
    /// The member dies, and a firewall silently drops all existing connections between election ports.
    DiesBehindFirewall,
}

const LASTING_FAULTS: [LastingFault; 11] = [
    LastingFault::DiskHangs,
    LastingFault::DiskHangs,
    LastingFault::DiskHangs,
    LastingFault::DiskIsSlow,
    LastingFault::DiskIsFull,
    LastingFault::ReplicaStops,
    LastingFault::Paused,
    LastingFault::Cut(true, true),
    LastingFault::Cut(true, false),
    LastingFault::Cut(false, true),
    LastingFault::DiesBehindFirewall,
];

/// Longer than any run, in microseconds.
pub(super) const FOREVER_US: u64 = 3_600_000_000;

/// The client that writes all the time, at healthy members only.
pub(super) const WRITER: usize = 0;
const WRITE_EVERY_US: u64 = 100_000;

/// The time allowed for detecting one failed member or hung disk.
const DETECTION_US: u64 = 1_500_000;

impl<M: Machine> Cluster<M> {
    /// Restarts the clients, which now only ping. Then fails a minority, and requires further commits.
    pub(super) fn must_survive_lasting_faults(&mut self) -> Result<(), Failure> {
        (self.liveness.clients_stopped, self.liveness.only_pings, self.liveness.reset_before_commit) =
            (false, true, None);
        (0..self.clients.len()).for_each(|client| self.schedule_in(0, WorldEvent::ClientActs { client }));
        self.run_until(self.now_us + 300_000)?;
        let involved = self.begin_transition()?;
        let failed = self.fail_minority(involved);
        self.must_commit_without(&failed)
    }

    /// The longest time after `since` that a member has spent reloading its tree. It cannot vote meanwhile.
    fn longest_reload_us(&self, since: u64) -> u64 {
        let lengths = self.liveness.reloads.iter().map(|(start, end)| end.saturating_sub(since.max(*start)));
        lengths.max().filter(|_| mark("a fail-over waits for a reload")).unwrap_or(0)
    }

    /// The healthy voters must commit without a long gap.
    pub(super) fn must_commit_without(&mut self, failed: &[(usize, LastingFault)]) -> Result<(), Failure> {
        // Observe for well over syncLimit, so that the late effects of timeouts are covered too.
        let ticks = u64::from(self.plan.sync_limit + 5);
        let end = self.now_us + ticks * self.plan.tick_ms as u64 * 1000 + 2 * self.plan.fail_over_us();
        // The longest allowed gap between commits: one failover, plus the time to detect each further failed member.
        let within_us = self.plan.fail_over_us() + DETECTION_US * (failed.len() as u64).saturating_sub(1);
        // All healthy voters must get beyond the zxid `last_commit_zxid`, which was the last commit at time `since`.
        let (mut last_commit_zxid, mut since, mut lags_since) = (self.ground_truth.committed(), self.now_us, None);
        while self.now_us < end && self.is_minority(self.liveness.failed_members_mask) {
            self.write_at_the_healthy()?;
            self.run_until(self.now_us + WRITE_EVERY_US)?;
            let behind = self.healthy_voters_behind(last_commit_zxid);
            if behind.is_empty() {
                (last_commit_zxid, since) = (self.ground_truth.committed(), self.now_us);
            } else if self.now_us - since > within_us + self.longest_reload_us(since) {
                return Err(violation!(
                    [40],
                    "with {failed:?} nothing is committed at the members {behind:?} for {} ms",
                    (self.now_us - since) / 1000
                ));
            }
            if let Some((member, LastingFault::DiskHangs)) = failed.first() {
                self.check_not_in_sync(*member, &mut lags_since)?;
            }
        }
        Ok(())
    }

    /// Sometimes starts a handover, a reconfiguration or an election, for the fault to interrupt. For a handover,
    /// returns the next leader.
    fn begin_transition(&mut self) -> Result<Option<usize>, Failure> {
        let Some(leader) = self.ground_truth.leaders_by_epoch.values().next_back().map(|leadership| leadership.member)
        else {
            return Ok(None);
        };
        let mut involved = None;
        match self.rng.below(5) {
            0 => involved = self.hand_over(leader, None)?.ok().map(|successor| successor.0 as usize - 1),
            1 if self.plan.reconfigs => {
                self.liveness.allows_reconfig = true;
                self.ask_for_reconfig();
            }
            2 => {
                self.stop_member(leader, Stop::Kill);
                self.schedule_in(1_000, WorldEvent::Boot { member: leader });
            }
            _ => return Ok(None),
        }
        // Run to a random point within the transition's approximate duration.
        let lasts_us = 4 * (self.plan.epoch_file_us + self.plan.disk_delay_us + 4 * self.plan.peer_delay_us);
        let so_far = self.rng.below(lasts_us);
        self.run_until(self.now_us + so_far)?;
        Ok(involved)
    }

    /// Whether every list of servers that may still be in use has a quorum without this bit set of members.
    fn is_minority(&self, members: u64) -> bool {
        let unavailable_mask =
            self.liveness.kept_down.iter().fold(members | self.members_without_data(), |all, member| all | 1 << member);
        self.ground_truth.quorum_rules_since(self.oldest_config_version()).all(|list| list.can_spare(unavailable_mask))
    }

    /// Fails up to four members, as long as the rest has a quorum. Prefers `involved` and the leader.
    ///
    /// There are four attempts. The first targets `involved`, the successor in a handover, and the second targets the
    /// leader. The last two choose at random. Any attempt may be skipped, so the result may be empty.
    fn fail_minority(&mut self, involved: Option<usize>) -> Vec<(usize, LastingFault)> {
        let leads = |member: &usize| self.members[*member].server.as_ref().is_some_and(|it| it.machine.leads());
        let leader = (0..self.members.len()).find(leads);
        let mut failed = Vec::new();
        for target in [involved, leader, None, None] {
            let member = match target {
                Some(member) if self.rng.chance(600) => member,
                _ if failed.is_empty() || self.rng.chance(300) => self.rng.index(self.members.len()),
                _ => continue,
            };
            let all = self.liveness.failed_members_mask | 1 << member;
            // While no member has failed, skip 60 % of the attempts that have no target, provided that there is a
            // leader.
            let is_skipped = target.is_none() && leader.is_some() && failed.is_empty() && self.rng.chance(600);
            if is_skipped
                || all == self.liveness.failed_members_mask
                || self.members[member].server.is_none()
                || !self.is_minority(all)
            {
                continue;
            }
            let fault = *self.rng.pick(&LASTING_FAULTS);
            self.inject_lasting_fault(member, fault);
            failed.push((member, fault));
        }
        failed
    }

    pub(super) fn inject_lasting_fault(&mut self, member: usize, fault: LastingFault) {
        self.trace(|| format!("member {member} fails permanently: {fault:?}"));
        self.liveness.failed_members_mask |= 1 << member;
        self.summary.lasting_faults += 1;
        let never = self.now_us + FOREVER_US;
        self.expiry.allow_lost_touches_until(never);
        let (count, this) = (self.members.len(), &mut self.members[member]);
        // Reversed, so that the replica comes first and the shards follow.
        let stops = this.server.iter_mut().flat_map(|server| server.paused_until.iter_mut().rev());
        match fault {
            LastingFault::DiskHangs => this.faults.stalled_until = never,
            LastingFault::DiskIsSlow => this.faults.slow_us = self.rng.between(100_000, 3_000_000),
            LastingFault::DiskIsFull => this.disk_full_until = never,
            LastingFault::ReplicaStops => stops.take(1).for_each(|until| *until = never),
            LastingFault::Paused => stops.for_each(|until| *until = never),
            LastingFault::Cut(from, to) => {
                for other in (0..count).filter(|other| *other != member) {
                    self.network.blocked.extend(from.then_some((member, other)));
                    self.network.blocked.extend(to.then_some((other, member)));
                }
            }
            LastingFault::DiesBehindFirewall => {
                let idle = self.network.wires.values_mut().filter(|wire| wire.port == PeerPort::Election);
                idle.flat_map(|wire| &mut wire.ends).for_each(|end| end.dead = true);
                self.liveness.kept_down.push(member);
                self.stop_member(member, Stop::Kill);
            }
        }
    }

    /// Sends a write from the client `WRITER`, or first moves that client to a healthy member.
    fn write_at_the_healthy(&mut self) -> Result<(), Failure> {
        if self.member_of_client[WRITER].is_some_and(|member| self.liveness.failed_members_mask & 1 << member != 0) {
            self.disconnect_client(WRITER);
        }
        let writer = &self.clients[WRITER];
        if writer.state == ClientState::Down {
            self.connect(WRITER)?;
        } else if writer.state == ClientState::Up && !writer.closing && writer.pending.len() < 10 {
            self.send_requests(WRITER, vec![Op::SetData { path: "/".into(), data: None, version: -1 }]);
        }
        Ok(())
    }

    /// The healthy voters that have applied no transaction after `zxid`.
    fn healthy_voters_behind(&self, zxid: i64) -> Vec<usize> {
        let voters = self
            .ground_truth
            .quorum_rules_in(self.ground_truth.committed())
            .next()
            .map_or(0, |(_, list)| list.voters());
        let healthy = self
            .expected_members()
            .into_iter()
            .filter(|member| voters & !self.liveness.failed_members_mask & 1 << member != 0);
        let applied_zxid = |member: usize| self.members[member].server.as_ref().map_or(0, |server| server.applied[0]);
        healthy.filter(|member| self.ground_truth.txn_zxid(applied_zxid(*member)) <= zxid).collect()
    }

    /// Checks that no leader reports this member, whose disk hangs, as in sync.
    fn check_not_in_sync(&mut self, member: usize, lags_since: &mut Option<u64>) -> Result<(), Failure> {
        let this = &self.members[member];
        // The lag starts with the first commit that the voter's disk lacks.
        if !this.votes || self.ground_truth.lineage_contains(this.durable, self.ground_truth.committed()) {
            return Ok(());
        }
        let lag_us = self.now_us - *lags_since.get_or_insert(self.now_us);
        for leader in self
            .members
            .iter_mut()
            .filter(|it| self.liveness.failed_members_mask & 1 << it.id == 0 && lag_us > DETECTION_US)
        {
            let now = leader.clock.now(self.now_us);
            if leader.server.as_mut().is_some_and(|it| it.machine.counts_on(ServerId(member as i64 + 1), now)) {
                return Err(violation!([53], "member {member} is reported in sync {lag_us} us after its last write"));
            }
        }
        Ok(())
    }
}

//! Injects random faults into a simulation: crashes, partitions, pauses, clock jumps, and failing disks or connections.
//!
//! The run's `Plan` selects which kinds can occur. Faults may overlap, but a majority of voters always keeps its data.

use ringkeeper_wire::marks::mark;

use super::machine::Machine;
use super::quorum::QuorumRule;
use super::standalone_expiry::Paused;
use super::world::{Cluster, WorldEvent};
use crate::failure::Failure;
use crate::protocol::Op;

impl<M: Machine> Cluster<M> {
    /// Injects one random fault and schedules the next, until the liveness phase begins.
    pub(super) fn inject_random_fault(&mut self) -> Result<(), Failure> {
        if self.liveness.faults_ended() {
            return Ok(());
        }
        let next = self.rng.between(self.plan.fault_interval_us / 40, self.plan.fault_interval_us);
        self.schedule_in(next, WorldEvent::RandomFault);
        let member = self.rng.index(self.members.len());
        if self.plan.lost_disks && self.disk_rng.chance(400) {
            // Copy the member's files, so that a later fault can put outdated files back.
            self.save_file_copies(member);
        } else if self.plan.lost_disks && self.disk_rng.chance(250) {
            self.schedule_disk_fault(member);
        }
        let plan = &self.plan;
        match self.rng.below(14) {
            0 | 1 if plan.power_failures && self.members[member].server.is_some() => {
                // The power fails after a random number of I/O actions, so it can interrupt a turn.
                self.members[member].faults.effects_until_power_fails = Some(self.rng.between(1, 60));
                self.trace(|| format!("a power failure of member {member} is scheduled"));
            }
            // Replaces the member's files by one snapshot, as `export` followed by `import` does.
            2 | 3 if plan.imports => return self.import_disks(member),
            2 | 3 if plan.kills => self.kill(member),
            // Target the leader: its failure matters most, and a random choice would seldom hit it.
            4 if plan.kills || plan.power_failures => {
                if let Some(leadership) = self.ground_truth.leaders_by_epoch.values().next_back() {
                    self.members[leadership.member].faults.effects_until_power_fails = Some(self.rng.between(1, 30));
                }
            }
            5 | 6 if plan.partitions => self.partition(),
            7 if plan.bad_wires => self.break_wire(),
            8 if plan.bad_network => self.break_connection(),
            9 if plan.pauses => self.pause(member),
            10 => self.inject_machine_fault(member),
            11 if plan.blackouts && self.rng.chance(300) => {
                for member in 0..self.members.len() {
                    self.members[member].faults.effects_until_power_fails = Some(self.rng.between(1, 40));
                }
                self.trace(|| "a power failure of all members is scheduled".into());
            }
            11 if plan.filled_disks => self.fill_disk(member),
            // A pause, partition, slow disk or crash that recurs several times.
            7..=9 if plan.recurring_faults && M::IS_REAL_REPLICA && !plan.is_standalone() => self.begin_series(),
            12 if plan.hostile_clients => return self.connect_hostile_client(member),
            13 if plan.bad_network => {
                // A client stops reading its socket, or resumes.
                let client = self.rng.index(self.clients.len());
                self.clients[client].reads_nothing = !self.clients[client].reads_nothing;
            }
            _ => {}
        }
        Ok(())
    }

    /// Faults of a machine: its clocks, a slow disk, a lost disk.
    fn inject_machine_fault(&mut self, member: usize) {
        match self.rng.below(3) {
            0 if self.plan.clock_jumps => {
                let jump = self.rng.below(20_000) as i64 - 10_000;
                self.members[member].clock.wall_offset_ms += jump;
                self.trace(|| format!("the wall clock of member {member} jumps by {jump} ms"));
            }
            1 if self.plan.stalls => {
                let stall = self.disk_rng.between(10_000, 1_500_000);
                self.members[member].faults.stalled_until = self.now_us + stall;
                self.expiry.allow_lost_touches_until(self.now_us + stall);
                self.trace(|| format!("the disk of member {member} stalls for {} ms", stall / 1000));
            }
            2 if self.plan.lost_disks => self.schedule_disk_fault(member),
            _ => {}
        }
    }

    fn schedule_disk_fault(&mut self, member: usize) {
        // Kill another member first, so that some transactions may exist only on the failing disk and on the leader.
        let behind = self.rng.index(self.members.len());
        if behind != member && self.rng.chance(500) {
            self.kill(behind);
        }
        let soon = self.rng.between(1_000, 200_000);
        self.schedule_in(soon, WorldEvent::DiskFault { member });
    }

    /// Members whose disks were lost, or may have been, as a set of bits. They cannot vote until they have caught up.
    pub(super) fn members_without_data(&self) -> u64 {
        // With `doubts_empty_disks`, a member that has never joined an epoch cannot tell whether it has lost data.
        let is_new = |epoch: Option<i64>| self.plan.doubts_empty_disks && epoch.is_none_or(|epoch| epoch == 0);
        let without = self.members.iter().filter(|member| member.has_lost_data || is_new(member.epochs.current));
        without.fold(0, |all, member| all | 1 << member.id)
    }

    /// Whether every list of servers that may still be in use has a quorum without `member` and the bit set
    /// `unavailable_mask`.
    pub(super) fn has_quorum_without(&self, member: usize, unavailable_mask: u64) -> bool {
        let mut lists = self.ground_truth.quorum_rules_since(self.oldest_config_version());
        lists.all(|list| list.voters() & 1 << member == 0 || list.can_spare(unavailable_mask | 1 << member))
    }

    /// Whether the ensemble keeps a quorum if this member loses its disk.
    ///
    /// An unanswered `reconfig` counts too, because the leader may log it before it notices the loss. So the requested
    /// voters (`requested_voters_mask`) must also have a quorum without this member.
    pub(super) fn can_lose_disk(&self, member: usize) -> bool {
        let (without, voters) = (self.members_without_data(), self.liveness.requested_voters_mask);
        let mut asked = self.connections.values().flat_map(|it| &it.link.checker.pending);
        let is_needed = voters & 1 << member != 0
            && !QuorumRule::from(voters).can_spare(without | 1 << member)
            && asked.any(|asked| matches!(asked.op, Op::Reconfig { .. }))
            && mark("a list on its way needs the disk");
        // Before the first transaction, an emptied member takes the ensemble for new. It may then promise an epoch twice.
        let looks_new = self.ground_truth.proposal_count() == 0 && self.members[member].epochs.accepted > Some(0);
        self.has_quorum_without(member, without) && !is_needed && !(looks_new && self.plan.doubts_empty_disks)
    }

    /// Replaces or damages a disk, if a majority of voters keeps theirs.
    pub(super) fn fail_disk(&mut self, member: usize) -> Result<(), Failure> {
        let keeps_quorum = self.can_lose_disk(member);
        // Allow no second disk fault while a member has the disk of another ensemble.
        let is_beside_foreign = self.has_foreign_disk() && !self.members[member].file_faults.is_foreign;
        if self.liveness.faults_ended() || !keeps_quorum || is_beside_foreign || !self.members[member].has_started {
            return Ok(());
        }
        self.kill(member);
        // Sometimes kill the leader too, which may now have the only copy of some committed transactions.
        let leader = self.ground_truth.leaders_by_epoch.values().next_back().map(|leadership| leadership.member);
        if let Some(leader) = leader.filter(|_| self.rng.chance(500)) {
            self.kill(leader);
        }
        // Try a disk restored from a backup, a flipped bit, another ensemble's disk or a damaged file. Otherwise empty
        // the disk.
        let is_damaged = !self.members[member].has_lost_data
            && match self.rng.below(10) {
                0 if self.may_prepare_disk(member) => return self.prepare_disk(member),
                0 | 1 => false,
                2 => self.damage_disk(member),
                3 => self.mount_foreign_disk(member),
                _ => self.inject_file_fault(member, None),
            };
        if !is_damaged {
            self.lose_disk(member);
        }
        Ok(())
    }

    /// Blocks some paths between two groups of members, in one or both directions.
    fn partition(&mut self) {
        let count = self.members.len();
        // For each member, the side of the partition that it is on.
        let mut side_of: Vec<bool> = (0..count).map(|_| self.peer_rng.chance(500)).collect();
        if self.peer_rng.chance(400) {
            // A single member against all others, sometimes the leader.
            let isolated = match self.ground_truth.leaders_by_epoch.values().next_back() {
                Some(leadership) if self.peer_rng.chance(500) => leadership.member,
                _ => self.peer_rng.index(count),
            };
            side_of = (0..count).map(|member| member == isolated).collect();
        }
        let one_way = self.plan.one_way && self.peer_rng.chance(400);
        let mut paths = Vec::new();
        for from in 0..count {
            for to in 0..count {
                if side_of[from] != side_of[to] && (!one_way || side_of[from]) {
                    paths.push((from, to));
                }
            }
        }
        // Block the paths. Those that were blocked already belong to another partition, which will unblock them.
        paths.retain(|path| self.network.blocked.insert(*path));
        if paths.is_empty() {
            return;
        }
        self.summary.partitions += 1;
        self.expiry.allow_lost_touches_until(self.now_us);
        let duration_us = self.peer_rng.between(10_000, 4_000_000);
        self.trace(|| format!("blocked for {} ms: {paths:?}", duration_us / 1000));
        self.schedule_in(duration_us, WorldEvent::Unblock { paths });
    }

    /// Resets a connection between members, or silently drops its traffic in one or both directions.
    fn break_wire(&mut self) {
        let open: Vec<u64> = self
            .network
            .wires
            .iter()
            .filter(|(_, wire)| wire.ends.iter().all(|end| end.open))
            .map(|(id, _)| *id)
            .collect();
        if open.is_empty() {
            return;
        }
        let wire = *self.peer_rng.pick(&open);
        self.expiry.allow_lost_touches_until(self.now_us);
        let how = self.peer_rng.below(4);
        self.trace(|| format!("wire {wire} {}", if how < 2 { "is reset" } else { "goes dead" }));
        match how {
            0 | 1 => {
                for side in 0..2 {
                    self.schedule_in(0, WorldEvent::Wire { wire, side, what: super::network::OnWire::Reset });
                }
            }
            2 => {
                let side = self.peer_rng.index(2);
                self.black_hole_end(wire, side);
            }
            _ => (0..2).for_each(|side| self.black_hole_end(wire, side)),
        }
    }

    /// Resets a client's connection, or silently drops its traffic.
    fn break_connection(&mut self) {
        let open: Vec<u64> = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.link.is_open_at_server && connection.link.is_open_at_client)
            .map(|(id, _)| *id)
            .collect();
        if open.is_empty() {
            return;
        }
        let id = *self.net_rng.pick(&open);
        if self.net_rng.chance(500) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.link.is_black_holed = true;
            }
        } else {
            self.schedule_in(0, WorldEvent::EndAtServer { link: id });
            self.schedule_in(0, WorldEvent::EndAtClient { link: id });
        }
    }

    /// Stops a whole member, a shard or its replica for a while.
    fn pause(&mut self, member: usize) {
        let micros = self.rng.between(1_000, 3_000_000);
        // An index into `paused_until`: the shards, then the replica. One past the end means the whole member.
        let paused_index = self.rng.index(usize::from(self.plan.shard_count) + 2);
        let until = self.now_us + micros;
        let Some(server) = &mut self.members[member].server else { return };
        if self.plan.is_standalone() {
            // Only one pause at a time, because the expiry checker can account for only one.
            if server.paused_until.iter().any(|at| *at > self.now_us) {
                return;
            }
            let paused =
                if paused_index >= usize::from(self.plan.shard_count) { Paused::Replica } else { Paused::Shard };
            self.standalone_expiry.pause(micros, paused, self.now_us);
        }
        match server.paused_until.get_mut(paused_index) {
            Some(at) => *at = until.max(*at),
            None => server.paused_until.iter_mut().for_each(|at| *at = until.max(*at)),
        }
        self.expiry.allow_lost_touches_until(until);
        self.trace(|| format!("actor {paused_index} of member {member} is paused for {} ms", micros / 1000));
    }
}

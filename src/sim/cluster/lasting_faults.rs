//! Another end of a night: a minority falls sick and stays so. The others must go on committing, and must not count on it
//! (invariants 40, 51). Clients keep coming to every member, so `leases` judges what the sick ones tell them.

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_wire::base::ServerId;

use super::super::client::State;
use super::super::protocol::Op;
use super::machine::Machine;
use super::world::{Cluster, Happening};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sickness {
    DiskHangs,
    DiskIsSlow,
    /// Another program takes all its room.
    DiskIsFull,
    /// Its shards go on.
    ReplicaStops,
    Paused,
    /// Whether what it sends is lost, and what it is sent.
    Cut(bool, bool),
    /// It dies when a firewall has forgotten all connections between election ports.
    DiesUnheard,
}

const SICKNESSES: [Sickness; 11] = [
    Sickness::DiskHangs,
    Sickness::DiskHangs,
    Sickness::DiskHangs,
    Sickness::DiskIsSlow,
    Sickness::DiskIsFull,
    Sickness::ReplicaStops,
    Sickness::Paused,
    Sickness::Cut(true, true),
    Sickness::Cut(true, false),
    Sickness::Cut(false, true),
    Sickness::DiesUnheard,
];

/// Longer than any night, in microseconds.
pub const FOR_GOOD_US: u64 = 3_600_000_000;

/// The client that writes all the time, at healthy members only.
pub const WRITER: usize = 0;
const WRITE_EVERY_US: u64 = 100_000;

/// How long it may take to notice one sick member, and for how long a disk that hangs may still count.
const NOTICE_US: u64 = 1_500_000;

impl<M: Machine> Cluster<M> {
    pub(super) fn must_outlive(&mut self) -> Result<(), String> {
        (self.calm.stopped, self.calm.idle, self.calm.severed) = (false, true, None);
        (0..self.clients.len()).for_each(|client| self.plan_in(0, Happening::Act { client }));
        self.run_until(self.now + 300_000)?;
        let stirred = self.stir()?;
        let sick = self.sicken(stirred);
        let ticks = u64::from(self.plan.sync_limit + 5);
        let end = self.now + ticks * self.plan.tick_ms as u64 * 1000 + 2 * self.plan.fail_over_us();
        let within_us = self.plan.fail_over_us() + NOTICE_US * (sick.len() as u64).saturating_sub(1);
        let (mut due, mut since, mut lags_since) = (self.history.committed(), self.now, None);
        while self.now < end && self.is_minority(self.calm.sick) {
            self.write_at_the_healthy()?;
            self.run_until(self.now + WRITE_EVERY_US)?;
            let behind = self.healthy_voters_behind(due);
            if behind.is_empty() {
                (due, since) = (self.history.committed(), self.now);
            } else if self.now - since > within_us {
                return Err(format!(
                    "with {sick:?} nothing is committed at the members {behind:?} for {} ms (invariant 40)",
                    (self.now - since) / 1000
                ));
            }
            if let Some((member, Sickness::DiskHangs)) = sick.first() {
                self.judge_count(*member, &mut lags_since)?;
            }
        }
        Ok(())
    }

    /// Begins something that the fault may come in the middle of. Returns a member that has a part in it.
    fn stir(&mut self) -> Result<Option<usize>, String> {
        let Some(leader) = self.history.reigns.values().next_back().map(|reign| reign.member) else { return Ok(None) };
        let mut stirred = None;
        match self.rng.below(5) {
            0 => stirred = self.hand_over(leader, None)?.ok().map(|successor| successor.0 as usize - 1),
            1 if self.plan.reconfigs => {
                self.calm.reconfigures = true;
                self.ask_for_reconfig();
            }
            2 => {
                self.end_life(leader, true);
                self.plan_in(1_000, Happening::Boot { member: leader });
            }
            _ => return Ok(None),
        }
        let lasts_us = 4 * (self.plan.epoch_file_us + self.plan.disk_delay_us + 4 * self.plan.peer_delay_us);
        let so_far = self.rng.below(lasts_us);
        self.run_until(self.now + so_far)?;
        Ok(stirred)
    }

    /// Whether every list of servers that may still decide has a quorum without these members.
    fn is_minority(&self, members: u64) -> bool {
        let missed = self.calm.away.iter().fold(members | self.without_history(), |all, member| all | 1 << member);
        self.history.lists_from(self.oldest_list()).all(|list| list.can_spare(missed))
    }

    fn sicken(&mut self, stirred: Option<usize>) -> Vec<(usize, Sickness)> {
        let leads = |member: &usize| self.members[*member].server.as_ref().is_some_and(|it| it.machine.leads());
        let leader = (0..self.members.len()).find(leads);
        let mut sick = Vec::new();
        for likely in [stirred, leader, None, None] {
            let member = match likely {
                Some(member) if self.rng.chance(600) => member,
                _ if sick.is_empty() || self.rng.chance(300) => self.rng.index(self.members.len()),
                _ => continue,
            };
            let all = self.calm.sick | 1 << member;
            let is_skipped = likely.is_none() && leader.is_some() && sick.is_empty() && self.rng.chance(600);
            if is_skipped || all == self.calm.sick || self.members[member].server.is_none() || !self.is_minority(all) {
                continue;
            }
            let sickness = *self.rng.pick(&SICKNESSES);
            self.note(|| format!("member {member} falls sick for good: {sickness:?}"));
            self.calm.sick = all;
            self.summary.lasting_faults += 1;
            self.inflict(member, sickness);
            sick.push((member, sickness));
        }
        sick
    }

    fn inflict(&mut self, member: usize, sickness: Sickness) {
        let never = self.now + FOR_GOOD_US;
        self.ears.fault_until(never);
        let (count, this) = (self.members.len(), &mut self.members[member]);
        let stops = this.server.iter_mut().flat_map(|server| server.stopped_until.iter_mut().rev());
        match sickness {
            Sickness::DiskHangs => this.fate.stalled_until = never,
            Sickness::DiskIsSlow => this.fate.slow_us = self.rng.between(100_000, 3_000_000),
            Sickness::DiskIsFull => this.filled_until = never,
            Sickness::ReplicaStops => stops.take(1).for_each(|until| *until = never),
            Sickness::Paused => stops.for_each(|until| *until = never),
            Sickness::Cut(from, to) => {
                for other in (0..count).filter(|other| *other != member) {
                    self.network.blocked.extend(from.then_some((member, other)));
                    self.network.blocked.extend(to.then_some((other, member)));
                }
            }
            Sickness::DiesUnheard => {
                let idle = self.network.wires.values_mut().filter(|wire| wire.port == PeerPort::Election);
                idle.flat_map(|wire| &mut wire.ends).for_each(|end| end.dead = true);
                self.calm.away.push(member);
                self.end_life(member, true);
            }
        }
    }

    fn write_at_the_healthy(&mut self) -> Result<(), String> {
        if self.homes[WRITER].is_some_and(|member| self.calm.sick & 1 << member != 0) {
            self.leave(WRITER);
        }
        let writer = &self.clients[WRITER];
        if writer.state == State::Down {
            self.connect(WRITER)?;
        } else if writer.state == State::Up && !writer.closing && writer.asked.len() < 10 {
            self.ask(WRITER, vec![Op::SetData { path: "/".into(), data: None, version: -1 }]);
        }
        Ok(())
    }

    /// Those that have not shown their clients anything behind `zxid`.
    fn healthy_voters_behind(&self, zxid: i64) -> Vec<usize> {
        let voters = self.history.lists_in(self.history.committed()).next().map_or(0, |(_, list)| list.voters());
        let healthy = self.present().into_iter().filter(|member| voters & !self.calm.sick & 1 << member != 0);
        let shown = |member: usize| self.members[member].server.as_ref().map_or(0, |server| server.applied[0]);
        healthy.filter(|member| self.history.place(shown(*member)) <= zxid).collect()
    }

    /// No leader says that this member, whose disk hangs, is in step.
    fn judge_count(&mut self, member: usize, lags_since: &mut Option<u64>) -> Result<(), String> {
        let this = &self.members[member];
        if !this.votes || self.history.holds(this.durable, self.history.committed()) {
            return Ok(());
        }
        let lag_us = self.now - *lags_since.get_or_insert(self.now);
        for leader in self.members.iter_mut().filter(|it| self.calm.sick & 1 << it.id == 0 && lag_us > NOTICE_US) {
            let now = leader.clock.now(self.now);
            if leader.server.as_mut().is_some_and(|it| it.machine.counts_on(ServerId(member as i64 + 1), now)) {
                return Err(format!("member {member} is in step {lag_us} us after its last write (invariant 51)"));
            }
        }
        Ok(())
    }
}

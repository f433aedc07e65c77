//! Finds what delays the requests of an ensemble, as a pure function of its members' measurements.
//!
//! A stage alone does not name a cause. For example, `quorum` covers both the network and other members' disks. So
//! each rule needs a long stage, and a second measurement that explains it. All times are in milliseconds.

use super::lines::SPIN_KEY;
use super::member::{Executor, Member, Role, Stage, Writes};

pub(super) const EARLY_COMMIT_KEY: &str = "ringkeeper.earlyCommit";

/// The fewest writes for a diagnosis. Fewer may stem only from sessions that open or close.
const WRITES_MIN: f64 = 5.0;
/// Fewer writes suffice if their total time reaches this, because a very slow server completes only a few.
const WAITED_MIN: f64 = 500.0;
/// A cause matters if it takes this fraction of a write.
const SHARE_MIN: f64 = 0.25;
/// A shorter stage or sync is not worth new hardware, or a change to the clients.
const SLOW: f64 = 1.0;
/// Below this round trip, a follower does not commit early.
const FAR: f64 = 0.5;
/// Measured syncs and pings include time spent waiting for the replica's thread. Assume a wait of this many turns.
const TURNS_WAITED: f64 = 3.0;
const BUSY: f64 = 0.7;
const WITHOUT_CPU: f64 = 0.1;
/// A quota stops a server for tens of milliseconds at a time, so a small share of the time already hurts.
const THROTTLED: f64 = 0.02;
const SLOW_WAKE_UP: f64 = 0.1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    /// Writes wait for these servers' journals.
    SlowDisk,
    /// Followers wait for the commit message of a distant leader. The servers have turned early commit off.
    LateCommit,
    /// This follower's clients write more than the distant leader's.
    LeaderFarFromWriters,
    /// This leader is far from the other voters of its quorum.
    FarQuorum,
    /// These servers are far from a leader that has its quorum nearby.
    FarMember,
    /// These servers use up their CPU quota.
    Throttled,
    SharedCpu,
    BusyShards,
    UnevenShards,
    BusyReplica,
    SlowWakeUps,
    LargeWrites,
    SlowClients,
}

#[derive(Debug)]
pub(super) struct Finding<'a> {
    pub cause: Cause,
    pub servers: Vec<&'a Member>,
    /// The sort key: the fraction of a write's time, or of an executor's time, that the cause takes.
    weight: f64,
}

#[derive(Debug, Default)]
pub(super) struct Diagnosis<'a> {
    /// The writes of all members together. `None` if there were too few.
    pub writes: Option<Writes>,
    /// The most important comes first.
    pub findings: Vec<Finding<'a>>,
    /// Voters with a slow disk, for which no write waits while the other voters are up.
    pub spare_slow_disks: Vec<&'a Member>,
}

pub(super) fn diagnose(members: &[Member]) -> Diagnosis<'_> {
    let mut diagnosis = Diagnosis { writes: all_writes(members), ..Diagnosis::default() };
    let quorum = Quorum::of(members);
    for member in members {
        diagnosis.executors(member);
        let Some(writes) = member.writes.filter(|it| diagnosis.writes.is_some() && it.mean() > 0.0) else { continue };
        diagnosis.disks(member, &writes, &quorum);
        diagnosis.distance(member, &writes, &quorum);
        diagnosis.other_stages(member, &writes);
    }
    if let Some(writes) = diagnosis.writes {
        let is_spare = |it: &&Member| {
            it.sync.is_some_and(|sync| sync >= (SLOW + queueing(it)).max(2.0 * writes.mean()))
                && !diagnosis.names(Cause::SlowDisk, it)
        };
        diagnosis.spare_slow_disks = quorum.voters.iter().copied().filter(is_spare).collect();
    }
    diagnosis.findings.iter_mut().for_each(|it| it.servers.sort_by_key(|it| (it.name.len(), &it.name)));
    diagnosis.findings.sort_by(|a, b| b.weight.total_cmp(&a.weight));
    diagnosis
}

fn all_writes(members: &[Member]) -> Option<Writes> {
    let each = || members.iter().filter_map(|it| it.writes);
    let count: f64 = each().map(|it| it.count).sum();
    let stages = Stage::ALL.map(|stage| each().map(|it| it.count * it.stage(stage)).sum::<f64>() / count);
    Some(Writes { count, stages })
        .filter(|it| count >= WRITES_MIN && it.mean() > 0.0 || count * it.mean() >= WAITED_MIN)
}

/// How much of a sync or a round trip may be only the wait for this member's replica.
fn queueing(member: &Member) -> f64 {
    member.executors.iter().find(|it| it.has_replica()).map_or(0.0, |it| TURNS_WAITED * it.turn)
}

/// Which voters a commit waits for.
pub(super) struct Quorum<'a> {
    pub leader: Option<&'a Member>,
    /// The connected voters, in the order in which their acknowledgements reach the leader.
    voters: Vec<&'a Member>,
    /// All voters, connected or not.
    listed: Vec<&'a Member>,
}

impl<'a> Quorum<'a> {
    pub(super) fn of(members: &'a [Member]) -> Quorum<'a> {
        let leader = members.iter().find(|it| it.role == Role::Leader);
        let listed = Vec::from_iter(members.iter().filter(|it| it.is_voter()));
        let mut quorum = Quorum { leader, voters: Vec::new(), listed };
        let is_connected = |it: &&Member| it.sync.is_some() || quorum.round_trip(it).is_some();
        let mut voters = Vec::from_iter(quorum.listed.iter().copied().filter(is_connected));
        let answer_time = |it: &Member| it.sync.unwrap_or(0.0) + quorum.distance(it);
        voters.sort_by(|a, b| answer_time(a).total_cmp(&answer_time(b)));
        quorum.voters = voters;
        quorum
    }

    fn size(&self) -> usize {
        self.listed.len() / 2 + 1
    }

    pub(super) fn round_trip(&self, member: &Member) -> Option<f64> {
        self.leader?.round_trips.get(&member.name).copied()
    }

    /// The member's round trip to the leader, or 0 if it is short, or if busy threads explain it.
    fn distance(&self, member: &Member) -> f64 {
        let far = FAR + queueing(member) + self.leader.map_or(0.0, queueing);
        self.round_trip(member).filter(|trip| *trip >= far).unwrap_or(0.0)
    }

    /// The voter whose acknowledgement completes the quorum, and those that are slower.
    fn last_needed_and_slower(&self) -> &[&'a Member] {
        self.voters.get(self.size() - 1..).unwrap_or_default()
    }

    /// The round trip that every commit takes, however fast the disks are.
    pub(super) fn trip(&self) -> f64 {
        let mut distances = Vec::from_iter(self.voters.iter().map(|it| self.distance(it)));
        distances.sort_by(f64::total_cmp);
        distances.get(self.size() - 1).copied().unwrap_or(0.0)
    }
}

impl<'a> Diagnosis<'a> {
    fn add(&mut self, cause: Cause, server: &'a Member, weight: f64) {
        let is_new = !self.names(cause, server);
        match self.findings.iter_mut().find(|it| it.cause == cause) {
            None => self.findings.push(Finding { cause, servers: vec![server], weight }),
            Some(finding) => {
                finding.servers.extend(is_new.then_some(server));
                finding.weight = finding.weight.max(weight);
            }
        }
    }

    fn names(&self, cause: Cause, server: &Member) -> bool {
        self.findings.iter().any(|it| it.cause == cause && it.servers.iter().any(|it| std::ptr::eq(*it, server)))
    }

    fn disks(&mut self, member: &'a Member, writes: &Writes, quorum: &Quorum<'a>) {
        let (own, mean) = (writes.stage(Stage::Disk), writes.mean());
        if own >= (SLOW + queueing(member)).max(SHARE_MIN * mean)
            && member.sync.is_none_or(|sync| sync + SLOW >= SHARE_MIN * own)
        {
            self.add(Cause::SlowDisk, member, own / mean);
        }
        // Under load, a write waits for the sync in progress, and then for its own.
        let share = |it: &Member| {
            let sync = it.sync.filter(|sync| *sync >= SLOW + queueing(it))?;
            Some((2.0 * sync).min(own + writes.stage(Stage::Quorum)) / mean).filter(|it| *it >= SHARE_MIN)
        };
        let late = quorum.last_needed_and_slower();
        if let Some(weight) = late.first().and_then(|it| share(it)) {
            late.iter().filter(|it| share(it).is_some()).for_each(|it| self.add(Cause::SlowDisk, it, weight));
        }
    }

    fn distance(&mut self, member: &'a Member, writes: &Writes, quorum: &Quorum<'a>) {
        let Some(leader) = quorum.leader else { return };
        let share = |trip: f64| trip.min(writes.stage(Stage::Quorum)) / writes.mean();
        let (own_trip, quorum_trip) = (quorum.distance(member), quorum.trip());
        let weight = share(own_trip + quorum_trip);
        if weight < SHARE_MIN {
            return;
        }
        // Early commit or a new leader saves only the leader's trip to its quorum. If that is short, neither helps.
        if share(quorum_trip) < SHARE_MIN / 2.0 {
            return self.add(Cause::FarMember, member, weight);
        }
        let can_commit_early = quorum.listed.len() == 3
            && member.role == Role::Follower
            && own_trip > 0.0
            && quorum.listed.iter().all(|it| it.number("observerMasterPort") == 0)
            && leader.round_trips.len() < 3
            && leader.stages_are_known();
        let is_off = |it: &&&Member| it.setting_is(EARLY_COMMIT_KEY, false);
        // A write that takes only one trip has nothing to gain from early commit, whatever the settings are.
        let takes_one_trip = writes.stage(Stage::Quorum) < own_trip + quorum_trip / 2.0;
        let commits_early = can_commit_early && (!quorum.listed.iter().any(|it| is_off(&it)) || takes_one_trip);
        let mut has_remedy = can_commit_early && !commits_early;
        if has_remedy {
            quorum.listed.iter().filter(is_off).for_each(|it| self.add(Cause::LateCommit, it, weight));
        }
        let busiest = quorum.listed.iter().max_by(|a, b| a.write_count().total_cmp(&b.write_count()));
        // The factor 1.5 avoids advice to move the leadership back and forth under an even load.
        if busiest.is_some_and(|it| std::ptr::eq(*it, member))
            && member.write_count() > 1.5 * leader.write_count()
            && own_trip > 0.0
            && !commits_early
        {
            self.add(Cause::LeaderFarFromWriters, member, weight);
            has_remedy = true;
        }
        if !has_remedy {
            // Halve the weight, so that findings which recommend a setting come first.
            self.add(Cause::FarQuorum, leader, share(quorum_trip) / 2.0);
        }
    }

    fn other_stages(&mut self, member: &'a Member, writes: &Writes) {
        // Waiting for a CPU lengthens every stage, so a long stage then does not point to its usual cause.
        if self.names(Cause::SharedCpu, member) || self.names(Cause::Throttled, member) {
            return;
        }
        for (stage, cause) in [(Stage::Judge, Cause::LargeWrites), (Stage::Send, Cause::SlowClients)] {
            if writes.stage(stage) >= SLOW.max(SHARE_MIN * writes.mean()) {
                self.add(cause, member, writes.stage(stage) / writes.mean());
            }
        }
        let between_threads = (writes.stage(Stage::Queue) + writes.stage(Stage::Apply)) / writes.mean();
        let wakes_slowly = |it: &Executor| it.mailbox_wait >= SLOW_WAKE_UP && it.busy < BUSY / 2.0;
        let may_spin = member.number(SPIN_KEY) == 0 && member.is_pinned && member.quota.is_none();
        if between_threads >= SHARE_MIN && member.executors.iter().any(wakes_slowly) && may_spin {
            self.add(Cause::SlowWakeUps, member, between_threads);
        }
    }

    /// These rules need no writes, because reads alone can saturate a shard.
    fn executors(&mut self, member: &'a Member) {
        let without_cpu = member.executors.iter().map(|it| it.without_cpu).fold(0.0, f64::max);
        if member.throttled >= THROTTLED {
            // A throttled thread also counts as waiting for a CPU, and as busy.
            return self.add(Cause::Throttled, member, member.throttled.max(without_cpu));
        }
        if without_cpu >= WITHOUT_CPU {
            self.add(Cause::SharedCpu, member, without_cpu);
        }
        // `busy` includes the time in which the thread was preempted, so subtract that.
        let work = |it: &Executor| it.busy - it.without_cpu;
        let shards = Vec::from_iter(member.executors.iter().filter(|it| it.has_shard()).map(work));
        let most = shards.iter().copied().fold(0.0, f64::max);
        if most >= BUSY {
            let has_idle_shard = shards.iter().any(|it| *it < most / 2.0);
            self.add(if has_idle_shard { Cause::UnevenShards } else { Cause::BusyShards }, member, most);
        }
        if let Some(replica) = member.executors.iter().find(|it| !it.has_shard() && work(it) >= BUSY) {
            self.add(Cause::BusyReplica, member, work(replica));
        }
    }
}

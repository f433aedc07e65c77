//! Injects *hiccups*: short pauses, partitions, disk slowdowns and crashes, either once or repeatedly.
//!
//! A hiccup other than a crash must not close any client connection (invariant 62). Repeated hiccups must not keep a
//! dead client's session alive (invariant 63).

use ringkeeper_wire::base::Epoch;

use super::machine::Machine;
use super::member::Stop;
use super::world::{Cluster, WorldEvent};
use crate::failure::{Failure, violation};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hiccup {
    Pause,
    /// The member is partitioned from all other members.
    Cut,
    /// Each request to the disk takes half as long as the hiccup lasts.
    SlowDisk,
    Crash,
}

const HICCUPS: [Hiccup; 4] = [Hiccup::Pause, Hiccup::Cut, Hiccup::SlowDisk, Hiccup::Crash];

/// A hiccup that repeats every `every_us` microseconds, `remaining_count` more times.
#[derive(Clone, Debug)]
pub(super) struct Series {
    hiccup: Hiccup,
    members: Vec<usize>,
    lasts_us: u64,
    every_us: u64,
    remaining_count: u64,
}

impl<M: Machine> Cluster<M> {
    /// Applies the hiccup to these members for `lasts_us`, and schedules its end.
    pub(super) fn inject_hiccup(&mut self, hiccup: Hiccup, members: &[usize], lasts_us: u64) {
        self.trace(|| format!("{hiccup:?} of the members {members:?} for {} ms", lasts_us / 1000));
        let until = self.now_us + lasts_us;
        // A slow disk request that starts at the last moment takes another half of the duration.
        self.expiry.allow_lost_touches_until(until + lasts_us / 2);
        for &member in members {
            match hiccup {
                Hiccup::Pause => {
                    let stops = self.members[member].server.iter_mut().flat_map(|server| &mut server.paused_until);
                    stops.for_each(|at| *at = until.max(*at));
                }
                Hiccup::Cut => {
                    let others = (0..self.members.len()).filter(|other| *other != member);
                    let mut paths = Vec::from_iter(others.flat_map(|other| [(member, other), (other, member)]));
                    // Block the paths. Those that were blocked already belong to another fault.
                    paths.retain(|path| self.network.blocked.insert(*path));
                    self.schedule_at(until, WorldEvent::Unblock { paths });
                }
                Hiccup::SlowDisk => self.members[member].faults.temporary_slowdown = Some((lasts_us / 2, until)),
                Hiccup::Crash if self.members[member].server.is_none() => {}
                Hiccup::Crash => {
                    self.stop_member(member, Stop::Kill);
                    self.schedule_at(until, WorldEvent::Boot { member });
                }
            }
        }
    }

    /// Chooses the leader, one random member, or all members.
    fn draw_victims(&mut self) -> Vec<usize> {
        match (self.rng.below(5), self.ground_truth.leaders_by_epoch.values().next_back()) {
            (0, _) => (0..self.members.len()).collect(),
            (1 | 2, Some(leadership)) => vec![leadership.member],
            _ => vec![self.rng.index(self.members.len())],
        }
    }

    pub(super) fn begin_series(&mut self) {
        let (hiccup, members, lasts_us) =
            (*self.rng.pick(&HICCUPS), self.draw_victims(), self.rng.between(100_000, 900_000));
        let (every_us, remaining_count) = (lasts_us + self.rng.between(50_000, 1_000_000), self.rng.between(1, 6));
        self.continue_series(Series { hiccup, members, lasts_us, every_us, remaining_count });
    }

    pub(super) fn continue_series(&mut self, series: Series) {
        if series.remaining_count > 0 && !self.liveness.faults_ended() {
            self.inject_hiccup(series.hiccup, &series.members, series.lasts_us);
            self.schedule_in(
                series.every_us,
                WorldEvent::Repeats(Series { remaining_count: series.remaining_count - 1, ..series }),
            );
        }
    }

    /// Runs `must_keep_connections_through` with a random hiccup that is shorter than the checked clients' leases and
    /// than syncLimit.
    pub(super) fn must_keep_connections_through_any(&mut self) -> Result<(), Failure> {
        // Any hiccup but a crash.
        let (hiccup, members) = (*self.rng.pick(&HICCUPS[..3]), self.draw_victims());
        let lasts_us = self.rng.between(100_000, self.plan.tick_ms as u64 * 1000);
        self.must_keep_connections_through(hiccup, &members, lasts_us)
    }

    /// Injects the hiccup with requests in flight. No connection may close, and each request must be answered.
    pub(super) fn must_keep_connections_through(
        &mut self,
        hiccup: Hiccup,
        members: &[usize],
        lasts_us: u64,
    ) -> Result<(), Failure> {
        // Let the members get their leases first.
        self.run_until(self.now_us + 200_000)?;
        let (links, began) = (self.put_requests_in_flight(None)?, self.now_us);
        let snapshots = Vec::from_iter(self.members.iter().map(|member| member.snapshots_received));
        self.inject_hiccup(hiccup, members, lasts_us);
        self.run_until(began + lasts_us + 500_000)?;
        self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
        let end = self.now_us + self.plan.fail_over_us();
        while self.now_us < end
            && (links.iter().any(|(id, _)| self.unanswered(*id, began).is_some())
                || !(0..self.members.len()).all(|member| self.serves(member)))
        {
            self.run_until(self.now_us + 20_000)?;
        }
        for (id, member) in links {
            // An unavoidable SNAP may disconnect clients: an observer without a journal cannot truncate, and without
            // `log_sync` the leader sends no transactions from its journal.
            let needs_snapshot = !self.members[member].has_journal || !self.plan.log_sync;
            if needs_snapshot && self.members[member].snapshots_received > snapshots[member] {
                continue;
            }
            if self.connections.get(&id).is_none_or(|it| !it.link.is_open_at_server || it.link.closing)
                || self.unanswered(id, began).is_some()
            {
                return Err(violation!(
                    [62],
                    "link {id} at member {member} did not survive a {hiccup:?} of {members:?} for {lasts_us} us"
                ));
            }
        }
        Ok(())
    }

    /// If some members stay down, waits for twice (syncLimit + 1) ticks.
    ///
    /// An absent member might run Apache ZooKeeper and still serve clients. Until a leader has led for that long, or
    /// has had all members connected, each election restarts the session timeouts. Only afterwards is there an upper
    /// bound on session expiry (promise 5 of `zab/sessions.md`).
    pub(super) fn outwait_absent_members(&mut self) -> Result<(), Failure> {
        if self.liveness.kept_down.is_empty() {
            return Ok(());
        }
        self.run_until(self.now_us + 2 * u64::from(self.plan.sync_limit + 1) * self.plan.tick_ms as u64 * 1000)
    }

    /// Checks that the sessions of dead clients expire within the bound of `deploy/manual/faults.md`. Meanwhile,
    /// hiccups keep hitting either one learner or each new leader.
    pub(super) fn must_expire_despite_flapping(&mut self) -> Result<(), Failure> {
        // The bit set of members that cannot vote. The rest must have a quorum even without the victim.
        let away = self.liveness.kept_down.iter().fold(self.members_without_data(), |all, member| all | 1 << member);
        let Some(member) =
            self.pick_learner().filter(|it| self.has_quorum_without(*it, away) && !self.plan.hostile_peers)
        else {
            return Ok(());
        };
        // The bounds for the longest session timeout, which is 20 ticks:
        // - Under one leader: 1.75 timeouts (35 ticks), plus 2 ticks, plus 2 s. If observers connect through followers,
        //   syncLimit is added.
        // - Across elections: 2.1 timeouts (42 ticks), plus 3 s.
        let ticks = 35 + 2 + if self.plan.has_observer_masters() { self.plan.sync_limit } else { 0 };
        let (hiccup, within_ms) = (*self.rng.pick(&HICCUPS), u64::from(ticks) * self.plan.tick_ms as u64 + 2_000);
        let across_epochs_us = (42 * self.plan.tick_ms as u64 + 3_000).max(within_ms) * 1000;
        if self.rng.chance(500) && self.expected_members().into_iter().all(|it| self.has_quorum_without(it, away)) {
            return self.must_expire_across_elections(across_epochs_us, |s, leader| {
                s.inject_hiccup(hiccup, &[leader], 600_000);
                s.run_until(s.now_us + 700_000)
            });
        }
        self.must_expire_in_time(hiccup, member, within_ms * 1000)
    }

    /// Applies `disrupt` to each leader in turn, after all clients have died. All sessions must expire before the
    /// ensemble has had a quorum for a total of `within_us`.
    pub(super) fn must_expire_across_elections(
        &mut self,
        within_us: u64,
        disrupt: impl Fn(&mut Self, usize) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for worked_us in (1..).map(|seconds| seconds * 1_000_000) {
            // An election is no time with a quorum.
            self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
            self.run_until(self.now_us + 1_000_000)?;
            let Some((session, _)) = self.ground_truth.commits.model.sessions_at(i64::MAX).next() else { break };
            if worked_us > within_us {
                return Err(violation!(
                    [63],
                    "session {session:#x} outlives its client by {worked_us} us with a quorum"
                ));
            }
            disrupt(
                self,
                self.ground_truth.leaders_by_epoch.values().next_back().map_or(0, |leadership| leadership.member),
            )?;
        }
        Ok(())
    }

    /// Applies the hiccup to `member` repeatedly, after all clients have died. All sessions must expire in `within_us`.
    pub(super) fn must_expire_in_time(&mut self, hiccup: Hiccup, member: usize, within_us: u64) -> Result<(), Failure> {
        let died = self.now_us;
        for step in 0.. {
            let Some((session, _)) = self.ground_truth.commits.model.sessions_at(i64::MAX).next() else { break };
            let silent_us = self.now_us - died;
            if silent_us > within_us {
                return Err(violation!(
                    [63],
                    "with repeated {hiccup:?} of member {member}, session {session:#x} is alive after {silent_us} us"
                ));
            }
            // Every 1.5 s.
            if step % 15 == 0 {
                self.inject_hiccup(hiccup, &[member], 600_000);
            }
            self.run_until(self.now_us + 100_000)?;
        }
        Ok(())
    }
}

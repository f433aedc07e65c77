//! The liveness phase at the end of a simulation run. Random faults have ended, and a majority of voters is connected.
//!
//! The ensemble must soon elect a leader, commit a write of every client, and reach the same state on all members
//! (invariants 29, 30, 39). `heal_and_check` then tests rejoining, failover, handover and session expiry. Each `must_*`
//! method advances the simulation, and fails if its property does not hold.

use ringkeeper_wire::base::Epoch;
use ringkeeper_wire::marks::mark;

use super::ledger::epoch_of;
use super::machine::Machine;
use super::member::{PendingFaults, Stop};
use super::network::Wire;
use super::targeted_faults::{FaultKind, TargetedFault};
use super::world::{Cluster, WorldEvent};
use crate::client::ClientState;
use crate::failure::{Failure, violation};
use crate::protocol::Op;

/// The time of a write on a disk that is always busy, in microseconds.
const BUSY_DISK_US: u64 = 2_000;

/// The state of the liveness phase.
#[derive(Default)]
pub(super) struct Liveness {
    /// The voters of the list that the operator has asked for last, as a set of bits.
    pub requested_voters_mask: u64,
    /// When the phase began; `None` while faults are still injected.
    pub began: Option<u64>,
    /// Clients only ping.
    pub only_pings: bool,
    /// Clients write all the time.
    pub writes_continuously: bool,
    /// Connections that a member ended while their client used them, or that a client gave up.
    pub dropped_connections: u64,
    /// Clients send no more requests.
    pub clients_stopped: bool,
    /// A learner whose connection will be reset just before its next commit arrives.
    pub reset_before_commit: Option<usize>,
    /// Clients that were correctly disconnected because their lease ran out during a change of epoch. While such a
    /// client reconnects, a handshake that it has given up may arrive late and take the session from its new
    /// connection. So its further disconnections do not count in `dropped_connections`.
    pub reconnecting_clients: Vec<usize>,
    /// Members that stay down.
    pub kept_down: Vec<usize>,
    /// The version of the list of servers that has a quorum without `kept_down`. If a newer list is proposed, those
    /// members are restarted, because it may need them.
    pub quorum_config_version: Option<i64>,
    /// Members that have failed for good, one bit each.
    pub failed_members_mask: u64,
    /// The start and the end of each reload. A member cannot vote while it reads its disk.
    pub(super) reloads: Vec<(u64, u64)>,
    /// Whether `reconfig` requests are allowed although the faults have ended.
    pub allows_reconfig: bool,
}

impl Liveness {
    pub(super) fn faults_ended(&self) -> bool {
        self.began.is_some()
    }
}

impl<M: Machine> Cluster<M> {
    /// Ends all faults, restarts the members, and runs the liveness checks in turn.
    pub(super) fn heal_and_check(&mut self) -> Result<(), Failure> {
        self.liveness.began = Some(self.now_us);
        self.stop_enforcing_rules();
        self.await_pauses()?;
        // Finish the graceful shutdowns that are in progress.
        for member in 0..self.members.len() {
            if self.members[member].server.as_ref().is_some_and(|server| server.is_shutting_down) {
                self.kill(member);
            }
        }
        self.resume_client_reads();
        self.keep_minority_down();
        let blocked: Vec<(usize, usize)> = self.network.blocked.iter().copied().collect();
        self.unblock(&blocked);
        for member in 0..self.members.len() {
            let faults = &mut self.members[member].faults;
            *faults = PendingFaults {
                must_halt: faults.must_halt,
                impersonated_at: faults.impersonated_at,
                ..PendingFaults::default()
            };
            if !self.liveness.kept_down.contains(&member) {
                let soon = self.rng.below(100_000);
                self.schedule_in(soon, WorldEvent::Boot { member });
            }
        }
        // In runs where TCP times out, both ends of each silently dead connection now notice the failure.
        let dead = |wire: &Wire| !self.plan.backs_off && wire.ends.iter().any(|end| end.dead);
        let dead: Vec<u64> = self.network.wires.iter().filter(|(_, wire)| dead(wire)).map(|(id, _)| *id).collect();
        for wire in dead {
            (0..2).for_each(|side| self.schedule_in(0, WorldEvent::TcpTimeout { wire, side }));
        }
        self.must_serve_on_small_disks()?;
        self.must_serve()?;
        if self.has_foreign_disk() {
            self.empty_foreign_disk();
            self.must_serve()?;
        }
        if self.plan.busy {
            self.must_rejoin_under_load()?;
        }
        self.must_serve_with_outdated_config()?;
        self.must_fail_over()?;
        self.must_hand_over()?;
        self.await_service()?;
        let epoch = self.ground_truth.leaders_by_epoch.keys().next_back().copied().unwrap_or_default();
        self.must_keep_idle_sessions()?;
        self.must_roll_epochs_over()?;
        self.must_converge()?;
        self.must_share_a_key()?;
        self.must_share_an_identity()?;
        self.must_answer_ruok()?;
        self.must_keep_leader(epoch)?;
        self.must_deliver_last_commit()?;
        let may_fail = self.ground_truth.is_ensemble && !self.plan.hostile_peers;
        if self.plan.lasting_faults && may_fail { self.must_survive_lasting_faults() } else { self.must_expire_all() }
    }

    /// Waits until all pauses have ended, because a paused member's timers do not run. No new pause begins.
    fn await_pauses(&mut self) -> Result<(), Failure> {
        let servers = self.members.iter().filter_map(|member| member.server.as_ref());
        let pauses_end_us = servers.flat_map(|server| server.paused_until.iter().copied()).max();
        self.run_until(pauses_end_us.unwrap_or(0).max(self.now_us))
    }

    /// Waits until all running members serve. Recent writes do not prove that, because their epoch may have ended.
    pub(super) fn await_service(&mut self) -> Result<(), Failure> {
        let end = self.now_us + self.plan.election_us();
        while self.ground_truth.is_ensemble
            && self.now_us < end
            && !self.expected_members().into_iter().all(|member| self.serves(member))
        {
            self.run_until(self.now_us + 10_000)?;
        }
        Ok(())
    }

    /// Lets the clients that had stopped reading read again.
    fn resume_client_reads(&mut self) {
        self.clients.iter_mut().for_each(|client| client.reads_nothing = false);
        let links: Vec<u64> = self.clients.iter().filter_map(|client| client.link).collect();
        links.into_iter().for_each(|link| self.schedule_in(0, WorldEvent::AtClient { link, bytes: Vec::new() }));
    }

    /// Sometimes chooses a minority of members that stays down.
    fn keep_minority_down(&mut self) {
        if self.leave_a_bare_quorum() {
            return;
        }
        // Members that have lost their data cannot vote, so they count as down.
        let mut unavailable_mask = self.members_without_data();
        for member in 0..self.members.len() {
            let may_stay_down = self.has_quorum_without(member, unavailable_mask);
            if may_stay_down && !self.members[member].has_lost_data && self.rng.chance(150) {
                self.liveness.kept_down.push(member);
                unavailable_mask |= 1 << member;
                if self.members[member].server.is_some() {
                    self.stop_member(member, Stop::Kill);
                }
                self.trace(|| format!("member {member} is kept down"));
            }
        }
    }

    pub(super) fn expected_members(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|member| !self.liveness.kept_down.contains(member)).collect()
    }

    /// Checks that every client soon gets the reply to a newly committed write.
    pub(super) fn must_serve(&mut self) -> Result<(), Failure> {
        let healed_us = self.now_us;
        // The number of client writes that have been committed so far.
        let write_count_before = self.ground_truth.commits.write_zxids.len();
        let before = self.ground_truth.committed();
        let end = healed_us + self.plan.election_us();
        let mut done = vec![false; self.clients.len()];
        while self.now_us < end {
            self.run_until(self.now_us + 20_000)?;
            for (client, done) in self.clients.iter().zip(&mut done) {
                // Writes that were committed since the healing, and whose client has the answer.
                let mut writes = self
                    .ground_truth
                    .commits
                    .write_zxids
                    .range((client.session, i32::MIN)..=(client.session, i32::MAX));
                *done |= client.link.is_some()
                    && writes
                        .any(|((_, xid), zxid)| *zxid > before && client.pending.iter().all(|(asked, _)| asked != xid));
            }
            if done.iter().all(|done| *done)
                && (done.is_empty() || self.ground_truth.commits.write_zxids.len() > write_count_before)
            {
                self.summary.elections_ms = (self.now_us - healed_us) / 1000;
                self.trace(|| "every client is served".into());
                return Ok(());
            }
        }
        Err(violation!(
            [39],
            "after {} ms without faults, the writes of clients {:?} are unanswered; the last leader is {:?}, \
             members {:?} are present",
            (self.now_us - healed_us) / 1000,
            done.iter().enumerate().filter(|(_, done)| !**done).map(|(client, _)| client).collect::<Vec<_>>(),
            self.ground_truth.leaders_by_epoch.iter().next_back(),
            self.expected_members()
        ))
    }

    /// Checks that a learner rejoins while writes keep its disk constantly busy (invariants 25, 40). The learner is
    /// either killed and misses many transactions, or only disconnected and misses few.
    ///
    /// Skipped if a run has both frequent zxid rollovers and observers that connect through followers. Under this load,
    /// an epoch then lasts only 50 to 300 ms, and its end disconnects all learners. The leader delays that end for its
    /// own learners, but not for a follower's observers. So such an observer might never catch up.
    fn must_rejoin_under_load(&mut self) -> Result<(), Failure> {
        if self.plan.epoch_txns_max != u32::MAX && self.plan.has_observer_masters() {
            return Ok(());
        }
        let Some(member) = self.pick_learner() else { return Ok(()) };
        let usual = self.plan.clone();
        self.plan.disk_delay_us = self.plan.disk_delay_us.max(BUSY_DISK_US);
        // All other delays are shorter than a write to the disk.
        (self.plan.net_delay_us, self.plan.peer_delay_us, self.plan.mail_lag_us) = (20, 20, 1);
        // Always kill the member in runs with frequent zxid rollovers (`epoch_txns_max`). There, a member that is only
        // disconnected would never collect a quorum of votes that name the same epoch.
        let is_away = self.rng.chance(500) || self.plan.epoch_txns_max != u32::MAX;
        if is_away {
            self.kill(member);
        } else {
            self.members[member].faults.targeted = Some(TargetedFault { effects: 0, kind: FaultKind::Links });
        }
        self.must_rejoin(member, is_away, self.plan.disk_delay_us / 8)?;
        self.plan = usual;
        Ok(())
    }

    /// The member must serve again, while a client writes every `pause` microseconds.
    /// If `is_away` is false, the member still serves, and must first be seen to drop out.
    pub(super) fn must_rejoin(&mut self, member: usize, mut is_away: bool, pause: u64) -> Result<(), Failure> {
        let begun = self.now_us;
        // The member is away for at most a second. Rejoining a known leader must take no longer than a failover.
        let usual_us = 1_000_000 + self.plan.fail_over_us();
        let mut within_us = usual_us;
        while !is_away || !self.serves(member) {
            // The member has accepted a higher epoch than the leader's, so it can join only in a new epoch. A leader
            // starts one for that reason at most once in 5 s. A hostile peer may just have caused one with a forged
            // epoch, so allow up to 5 s more.
            if self.members[member].epochs.accepted
                > self.ground_truth.leaders_by_epoch.keys().next_back().map(|epoch| epoch.0)
                && self.members.iter().any(|it| it.faults.impersonated_at[0].is_some())
                && mark("a forged promise delays a real one")
            {
                within_us = usual_us + (self.now_us - begun).min(5_000_000);
            }
            // The leader cannot distinguish a silent impersonator from a member that waits for its disk. So each
            // impersonator may delay the member by syncLimit (`zab/learners/claims.rs`).
            let sync_us = u64::from(self.plan.sync_limit) * self.plan.tick_ms as u64 * 1000;
            // Whether one, or two, recent hostile connections have claimed the member's id.
            let [is_impersonated, is_impersonated_twice] =
                self.members[member].faults.impersonated_at.map(|at| at.is_some_and(|at| at + sync_us > begun));
            let late_us = self.now_us.saturating_sub(begun + within_us);
            if late_us > 0
                && !(is_impersonated && late_us <= sync_us && mark("an impersonated member comes back late"))
                && !(is_impersonated_twice
                    && late_us <= 2 * sync_us
                    && mark("claims to an id are decided in their order"))
            {
                if self.serves(member) {
                    break; // The member lost its links between two epochs, and was back before its clients noticed.
                }
                return Err(violation!(
                    [40],
                    "member {member} is not back after {} ms in which a client wrote every {pause} us",
                    (self.now_us - begun) / 1000
                ));
            }
            self.write_elsewhere(member);
            self.run_until(self.now_us + pause)?;
            is_away |= !self.serves(member);
        }
        self.trace(|| format!("member {member} has rejoined"));
        Ok(())
    }

    /// Whether the member accepts clients or leads an established epoch. With `leaderServes=no`, a leader has no
    /// clients.
    pub(super) fn serves(&self, member: usize) -> bool {
        let last = self.ground_truth.leaders_by_epoch.values().next_back();
        let has_begun = last.is_some_and(|leadership| leadership.member == member && leadership.established);
        let server = self.members[member].server.as_ref();
        server.is_some_and(|server| {
            server.serving.accepts_all_clients && !server.machine.lacks_leader() || server.machine.leads() && has_begun
        })
    }

    /// A running member that does not lead.
    pub(super) fn pick_learner(&mut self) -> Option<usize> {
        let leader = self.ground_truth.leaders_by_epoch.values().next_back()?.member;
        let learners: Vec<usize> = self.expected_members().into_iter().filter(|member| *member != leader).collect();
        (!learners.is_empty()).then(|| *self.rng.pick(&learners))
    }

    /// Sends a write from a client that is not connected to `member`.
    fn write_elsewhere(&mut self, member: usize) {
        let mut up = self.clients.iter().zip(&self.member_of_client);
        if let Some(writer) =
            up.position(|(client, location)| client.state == ClientState::Up && *location != Some(member))
        {
            self.send_requests(writer, vec![Op::SetData { path: "/".into(), data: None, version: -1 }]);
        }
    }

    /// Checks that a learner gets the final write, even if its connection breaks just before the commit and no other
    /// write follows (invariants 7, 8).
    fn must_deliver_last_commit(&mut self) -> Result<(), Failure> {
        if let Some(member) = self.pick_learner() {
            self.liveness.reset_before_commit = Some(member);
            self.write_elsewhere(member);
            self.must_converge()?;
        }
        Ok(())
    }

    /// Waits until every running voter has synchronized with one leader, in an epoch after `epoch`.
    /// `Epoch::ZERO` accepts any epoch. A leader that has failed or stepped down does not count.
    pub(super) fn await_leader_after(&mut self, epoch: Epoch, within_us: u64) -> Result<(), Failure> {
        let end = self.now_us + within_us;
        loop {
            let voters = self.expected_members().into_iter().filter(|member| self.members[*member].votes);
            let voters = voters.fold(0, |mask, member| mask | 1 << member);
            let last = self.ground_truth.leaders_by_epoch.iter().next_back();
            if last.is_some_and(|(last, leadership)| {
                let is_followed = leadership.established && leadership.synced_mask & voters == voters;
                *last > epoch && is_followed && self.serves(leadership.member)
            }) {
                return Ok(());
            }
            if self.now_us > end {
                return Err(format!("after {} ms not all of {voters:#b} follow: {last:?}", within_us / 1000).into());
            }
            self.run_until(self.now_us + 10_000)?;
        }
    }

    /// Whether this run's settings guarantee that clients stay connected through a handover or a zxid rollover.
    fn clients_may_wait(&self) -> bool {
        // An observer that learns from a follower must wait for the follower, too. That may be longer than some clients
        // here wait.
        let has_observer_masters = self.plan.has_observer_masters();
        // A member keeps its clients waiting for at most syncLimit. Less than 1 s may not cover the change of epoch.
        let is_short = self.plan.sync_limit * (self.plan.tick_ms as u32) < 1_000;
        // After SNAP, a learner cannot know whether the new state matches what its clients have seen.
        let always_snapshots = self.plan.snapshots_only;
        // While a learner seems to be synchronizing, a leader delays the end of its epoch by up to initLimit.
        let is_long = self.plan.init_limit > 10;
        !has_observer_masters && !is_short && !always_snapshots && !is_long && self.ground_truth.is_ensemble
    }

    /// Leadership moves under load, and no client may lose its connection (invariant 46).
    fn must_hand_over(&mut self) -> Result<(), Failure> {
        let plan = &self.plan;
        // A successor that serves no clients as a leader disconnects its own clients.
        let is_checked =
            plan.hand_overs && plan.leader_serves && plan.epoch_txns_max == u32::MAX && !plan.hostile_peers;
        if !is_checked || !self.clients_may_wait() {
            return Ok(());
        }
        self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
        self.run_until(self.now_us + 2_000_000)?;
        self.liveness.writes_continuously = true;
        self.run_until(self.now_us + 300_000)?;
        let Some((&epoch, &leadership)) = self.ground_truth.leaders_by_epoch.iter().next_back() else { return Ok(()) };
        let dropped_connections = self.liveness.dropped_connections;
        let successor =
            self.hand_over(leadership.member, None)?.map_err(|why| violation!([46], "no hand-over: {why}"))?;
        self.await_leader_after(epoch, 1_000_000).map_err(|why| why.context("after a hand-over").breaks(&[46]))?;
        self.run_until(self.now_us + 300_000)?;
        (self.liveness.writes_continuously, self.liveness.reconnecting_clients) = (false, Vec::new());
        let leader =
            self.ground_truth.leaders_by_epoch.values().next_back().map(|leadership| leadership.member as i64 + 1);
        match self.liveness.dropped_connections - dropped_connections {
            0 if leader == Some(successor.0) => Ok(()),
            count => Err(violation!([46], "handed over to {successor}: {leader:?} leads, {count} connections ended")),
        }
    }

    /// Forces two zxid rollovers under load. No client may lose its connection (invariant 46).
    fn must_roll_epochs_over(&mut self) -> Result<(), Failure> {
        let last = |world: &Self| world.ground_truth.leaders_by_epoch.keys().next_back().copied().unwrap_or_default();
        if self.plan.epoch_txns_max == u32::MAX || !self.clients_may_wait() {
            return Ok(());
        }
        // First let each client write once. An abandoned handshake may have taken a client's session, and the client's
        // next write then closes its connection. That must happen now, or it would be blamed on the rollover.
        self.liveness.only_pings = false;
        self.must_serve()?;
        self.liveness.only_pings = true;
        self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
        let (epoch, dropped_connections) = (last(self), self.liveness.dropped_connections);
        self.liveness.writes_continuously = true;
        let end = self.now_us + 60_000_000;
        while last(self) < epoch.next().next() && self.now_us < end {
            self.write_into_next_epoch()?;
        }
        (0..20).try_for_each(|_| self.write_into_next_epoch())?;
        (self.liveness.writes_continuously, self.liveness.reconnecting_clients) = (false, Vec::new());
        if last(self) < epoch.next().next() {
            return Err(violation!([46], "after a minute of writes the epoch is still {:#x}", last(self).0));
        }
        match self.liveness.dropped_connections - dropped_connections {
            0 => Ok(()),
            count => Err(violation!([46], "{count} connections closed or timed out during a zxid rollover")),
        }
    }

    /// Runs for 100 ms, and stops the load if the rollover is long overdue. A rollover may wait up to initLimit for a
    /// learner, and checking that many writes would take minutes.
    fn write_into_next_epoch(&mut self) -> Result<(), Failure> {
        // The low 32 bits of the zxid count the epoch's transactions.
        self.liveness.writes_continuously =
            (self.ground_truth.newest_visible() as u32) < self.plan.epoch_txns_max + 2_000;
        self.run_until(self.now_us + 100_000)
    }

    /// Clients that only send pings must keep their sessions, on any member (invariant 19).
    /// This only waits for longer than any timeout. The expiry check reports a session that ends meanwhile.
    fn must_keep_idle_sessions(&mut self) -> Result<(), Failure> {
        self.liveness.only_pings = true;
        let longest = self.clients.iter().filter(|client| client.link.is_some()).map(|client| client.timeout_ms);
        let wait_ms = longest.max().unwrap_or(0) as u64 + 3 * self.plan.tick_ms as u64;
        self.run_until(self.now_us + wait_ms * 1000)
    }

    /// Checks that there has been no election since `epoch`. Only a zxid rollover may start a new epoch (invariants 25,
    /// 46).
    ///
    /// Not checked in runs with hostile peers: one with a voter's id may end a leader's epoch.
    fn must_keep_leader(&self, epoch: Epoch) -> Result<(), Failure> {
        if self.plan.hostile_peers {
            return Ok(());
        }
        let mut before = epoch;
        for (epoch, leadership) in self.ground_truth.leaders_by_epoch.range(epoch.next()..) {
            // After a rollover, the previous epoch has used up its counter.
            if epoch_of(leadership.initial_zxid) != before
                || (leadership.initial_zxid as u32) < self.plan.epoch_txns_max
            {
                return Err(violation!(
                    [25, 46],
                    "after the faults ended, epoch {:#x} follows {:#x} without a reason: {leadership:?}",
                    epoch.0,
                    before.0
                ));
            }
            before = *epoch;
        }
        Ok(())
    }

    /// All running members must have the same state.
    pub(super) fn must_converge(&mut self) -> Result<(), Failure> {
        self.liveness.clients_stopped = true;
        let end = self.now_us + self.plan.election_us();
        loop {
            // There are no requests, and no session expires so soon after its last one.
            self.run_until(self.now_us + 100_000)?;
            match self.differences() {
                None => return Ok(()),
                Some(why) if self.now_us > end => return Err(violation!([29], "after the faults ended: {why}")),
                Some(_) => {}
            }
        }
    }

    /// Describes the first difference between a running member and the committed state.
    fn differences(&self) -> Option<String> {
        let model = &self.ground_truth.commits.model;
        let committed = self.ground_truth.committed();
        for member in self.expected_members() {
            let this = &self.members[member];
            let Some(server) = &this.server else { return Some(format!("member {member} is not up")) };
            if let Err(why) = model.check_tree(server.machine.tree(), committed) {
                return Some(format!("member {member} at {committed:#x}: {}", why.report()));
            }
            let late = server.applied.iter().find(|applied| self.ground_truth.txn_zxid(**applied) != committed);
            if let Some(applied) = late.filter(|_| M::IS_REAL_REPLICA) {
                return Some(format!("a shard of member {member} is at {applied:#x} of {committed:#x}"));
            }
            if self.ground_truth.txn_zxid(this.durable) != committed && this.has_journal && M::IS_REAL_REPLICA {
                return Some(format!("member {member} has {:#x} of {committed:#x} on its disk", this.durable));
            }
            if let Some(sessions) = server.machine.sessions()
                && !sessions.iter().copied().eq(model.sessions_at(committed))
            {
                return Some(format!("member {member} knows the sessions {sessions:?}"));
            }
        }
        None
    }

    /// Disconnects all clients. All sessions must expire, and all ephemerals must disappear (invariants 16, 19).
    fn must_expire_all(&mut self) -> Result<(), Failure> {
        // In some runs, short faults keep recurring while the sessions expire.
        let flaps = self.plan.recurring_faults && self.ground_truth.is_ensemble;
        if flaps {
            self.outwait_absent_members()?;
        }
        for client in 0..self.clients.len() {
            self.disconnect_client(client);
        }
        if flaps {
            self.must_expire_despite_flapping()?;
        }
        let longest = 20 * self.plan.tick_ms as u64 * 1000;
        let end = self.now_us + longest * 2 + self.plan.election_us();
        while self.now_us < end && self.ground_truth.commits.model.sessions_at(i64::MAX).next().is_some() {
            self.run_until(self.now_us + 100_000)?;
        }
        let model = &self.ground_truth.commits.model;
        if let Some((session, _)) = model.sessions_at(i64::MAX).next() {
            return Err(violation!([19], "session {session:#x} outlived its client"));
        }
        if let Some((path, node)) = model.tree_at(i64::MAX).find(|(_, node)| node.session().is_some()) {
            return Err(violation!([16], "{path} outlived its session: {node:?}"));
        }
        self.must_converge()
    }
}

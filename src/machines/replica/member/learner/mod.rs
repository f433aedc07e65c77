//! The member as follower or observer: it connects to its leader, takes over the leader's lineage, and serves.
//! `write_path.rs` has the way of proposals and commits.
//!
//! Until UPTODATE clients are shown nothing: what a leader calls committed is so only once a quorum follows it.
//!
//! `truncation.rs` has TRUNC. After SNAP the new state is kept in memory alone until NEWLEADER; then it becomes a
//! snapshot with a journal of its own, published by one rename (`core/lineage.rs`). A link that breaks before that
//! leaves the disk as it was, and memory is read again from it (ZOOKEEPER-2872, 3642, 5094).
//!
//! Source: ZK: Learner.syncWithLeader, Follower, Observer, FollowerZooKeeperServer.

pub mod dialling;
pub mod following;
pub mod forwarding;
mod matching;
mod rejoin;
mod suspicion;
pub mod sync;
mod truncation;

use std::net::IpAddr;

use dialling::{LeaderConnection, PROBE_EVERY_MS, Probe, Route};
use following::Following;
use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::writers::Source;
use ringkeeper_wire::base::limits::{LEADER_TIMEOUT_MS, RECORD_BYTES_MAX};
use ringkeeper_wire::base::{Epoch, LinkId, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::peer::Revalidated;
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{Learner, LearnerEffect, Summary};

use super::Member;
use super::election::LeaderChoice;
use super::epoch_change::homes::take_session_homes;
use super::events::Context;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::core::{Core, LineageState};
use crate::replica::{EpochFile, PeerEffect, Reload, ReloadResult};

// Following.
impl Member {
    /// Another server leads.
    pub(super) fn follow(&mut self, leader: ServerId, choice: LeaderChoice, cx: &mut Context<'_>) {
        let (settings, now) = (&self.settings, cx.now.mono);
        let disputed = self.voting.dispute_with(leader);
        let may_have_forgotten = self.is_newcomer || self.is_prepared(cx.core);
        let has_lineage = self.may_vote
            && disputed.is_none()
            && (!may_have_forgotten || self.voting.election().has_vote() && settings.view.is_voter(settings.me));
        let summary = Summary {
            accepted: self.epochs.accepted().0,
            current: self.epochs.current().0,
            last: if has_lineage { cx.core.zxids.proposed } else { Zxid::NONE },
            cannot_cut: self.dialler.take_snapshot_request(),
            config_version: settings.view.version,
        };
        let Route { server, dialling, is_new_master } =
            self.dialler.route(leader, self.voting.election().candidates(), settings, now);
        let limits = (settings.init_ms(), settings.sync_ms());
        let mut learner = Learner::new(settings.me, server, settings.observer, summary, limits, RECORD_BYTES_MAX, now);
        learner.stamp = Stamp { identity: self.identity(), disputed };
        learner.set_timeout(settings.sync_ms());
        learner.holds_clients = self.hold.is_some();
        let connection = LeaderConnection::new(dialling, choice);
        self.role = Role::Following(Box::new(Following::new(learner, connection, now)));
        if is_new_master && self.epoch_change.is_planned() {
            self.disconnect_all(cx); // The leader expects these clients' requests through the old master.
        }
        self.role.following().connection.dial_when_due(&mut self.links, self.voting.link_ids(), cx);
    }

    pub(super) fn on_learner_effect(&mut self, effect: LearnerEffect, cx: &mut Context<'_>) {
        match effect {
            LearnerEffect::Send { bytes } => self.role.following().connection.send(bytes, cx.out),
            LearnerEffect::Promise { epoch } => self.epochs.write(EpochFile::Accepted, Epoch(epoch), cx.out),
            LearnerEffect::Adopt { epoch } => self.adopt_epoch(Epoch(epoch), cx),
            LearnerEffect::Diff => {
                tracing::info!(mode = "Diff", after = %cx.core.zxids.proposed, "synchronizing");
                self.role.following().keep_lineage(cx.core.zxids.proposed);
            }
            LearnerEffect::Truncate { to } => self.on_truncate(to, cx),
            LearnerEffect::Proposal { zxid, record } if self.is_rejoining() => self.on_repeated(zxid, record, cx),
            LearnerEffect::Settle { .. } | LearnerEffect::Inform { .. } if self.is_rejoining() => {
                self.leave_role("the leader lacks proposals of its own epoch", cx);
            }
            LearnerEffect::Snapshot { zxid } => self.role.following().sync.await_snapshot(zxid, cx.core),
            LearnerEffect::Stream { bytes } => self.on_snapshot_bytes(&bytes, cx),
            LearnerEffect::Proposal { zxid, record } => {
                cx.core.telemetry.metrics.count(Counter::LearnerProposalReceivedCount);
                self.on_proposal(zxid, record, cx);
            }
            LearnerEffect::Inform { zxid, record } => {
                self.on_proposal(zxid, record, cx);
                if let Role::Following(_) = self.role {
                    self.on_commit(zxid, cx);
                }
            }
            LearnerEffect::Commit { zxid } => {
                cx.core.telemetry.metrics.count(Counter::LearnerCommitReceivedCount);
                self.on_commit(zxid, cx);
            }
            LearnerEffect::Designated { leader } => self.role.following().designate(leader),
            LearnerEffect::Prepare if self.clients.is_shutting_down() => {}
            LearnerEffect::Prepare => self.epoch_change.agree_to_lead(self.settings.me, self.role.learner(), cx),
            LearnerEffect::Homes(homes) => take_session_homes(&homes, self.settings.me, cx.core),
            LearnerEffect::Settle { config } => {
                self.leases.touches.on_joining();
                self.take_leaders_list(&String::from_utf8_lossy(&config), cx);
                let following = self.role.following();
                following.sync.on_new_leader(&mut following.learner, cx);
            }
            LearnerEffect::Live { epoch } => self.on_up_to_date(Epoch(epoch), cx),
            LearnerEffect::Ping { zxid } => self.on_ping(zxid, cx),
            LearnerEffect::Announced { epoch, successor } => self.on_announced(Epoch(epoch), successor, cx),
            LearnerEffect::Revalidated { session: SessionId::NONE, .. } => self.on_lease_granted(cx),
            LearnerEffect::Revalidated { session, valid } => self.on_revalidated(Revalidated { session, valid }, cx),
            LearnerEffect::Synced => self.on_synced(cx),
            LearnerEffect::Leave { why, is_silent: true } => self.leave_silent_leader(&why, cx),
            LearnerEffect::Leave { why, .. } => self.lose_leader(&why, cx),
        }
    }

    /// The synchronized lineage is durable, so its epoch may be written. An observer that does not log leaves the file
    /// as it is: should it become a voter one day, the epoch would claim a lineage that was in its memory only.
    fn adopt_epoch(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        let following = self.role.following();
        if self.settings.logs() || following.sync.is_published() {
            self.epochs.write(EpochFile::Current, epoch, cx.out);
        } else {
            cx.steps.learner(|out| following.learner.on_adopted(cx.now.mono, out));
        }
    }

    /// UPTODATE: a quorum follows this leader, so the leader's whole lineage is committed.
    fn on_up_to_date(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        let committed = self.role.following().on_up_to_date(epoch, &self.settings, cx);
        self.on_epoch_begun(epoch, cx);
        self.learner_sync.commit_through(epoch, committed);
        cx.core.zxids.committed = cx.core.zxids.committed.max(committed);
        cx.core.writers.begin(Source::OwnClients, cx.core.zxids.proposed, cx.now.mono);
        self.release_epoch(epoch, cx);
        self.serve_clients(Service::Everybody, cx);
        self.role.following().serve_observers(
            self.voting.credentials.identity(),
            self.backlog_bytes_max,
            &self.settings,
            cx,
        );
        self.end_hold(epoch, cx);
        self.request_lease(None, cx);
    }

    /// Somebody connected to the port for observers.
    pub(super) fn accept_observer(&mut self, link: LinkId, from: IpAddr, cx: &mut Context<'_>) {
        if !self.role.is_observer_master() {
            return cx.out.peer.push(PeerEffect::Close { link });
        }
        self.links.set(link, LinkKind::Learner);
        let master = self.role.following().master();
        cx.steps.master(|out| master.on_link(link, from, cx.now.mono, out));
    }

    pub(super) fn tick_following(&mut self, cx: &mut Context<'_>) {
        let following = self.role.following();
        following.connection.dial_when_due(&mut self.links, self.voting.link_ids(), cx);
        following.tick(cx);
        self.claim_priority(cx);
        self.request_lease_when_due(cx);
        let is_apache = self.peers.has_met_plain_zab && self.leader_ability() == Ability::PlainZab;
        let following = self.role.following();
        let server = following.leader();
        let more_probes = self.dialler.failed_attempts()
            + ((self.false_alarms.configured_ms.saturating_sub(LEADER_TIMEOUT_MS) + self.voting.mesh().distance_ms())
                / PROBE_EVERY_MS) as usize;
        let probe = following.probe(is_apache, more_probes, &self.settings, cx.now.mono);
        let is_overdue = match probe {
            Probe::GiveUp => following.learner.is_transferring(),
            _ => following.is_live() && following.learner.is_overdue(self.false_alarms.timeout_ms(), cx.now.mono),
        };
        if is_overdue {
            return self.suspect_leader(cx);
        }
        following.suspicion.end();
        match probe {
            Probe::Wait => self.heal_when_spared(cx),
            Probe::Ask => self.voting.notify(server, &self.voting.election().question(), &self.settings, cx),
            Probe::GiveUp => self.leave_silent_leader("the leader does not answer", cx),
        }
    }

    /// A member that wants to lead must show that no follower would be left out.
    fn claim_priority(&mut self, cx: &mut Context<'_>) {
        const ASK_EVERY_MS: u64 = 1_000;
        let priority = self.priority.claimed(cx.now.mono);
        self.role.following().lease_requests.priority = priority;
        if priority == 0 || self.settings.observer {
            return;
        }
        let (now, others) = (cx.now.mono, || self.settings.view.voters().filter(|id| *id != self.settings.me));
        if now >= self.priority.next_question {
            self.priority.next_question = now.plus_ms(ASK_EVERY_MS);
            others()
                .for_each(|voter| self.voting.notify(voter, &self.voting.election().question(), &self.settings, cx));
        }
        self.voting.ask_silent_voters(cx);
        let reached = others().filter(|id| self.voting.mesh().absence(*id, now).is_none()).count();
        self.role.following().lease_requests.reached_voters = reached.try_into().unwrap_or(u8::MAX);
    }

    fn on_ping(&mut self, zxid: Zxid, cx: &mut Context<'_>) {
        if self.settings.observer || zxid <= cx.core.zxids.proposed.max(cx.core.zxids.committed) {
            self.leases.touches.sweep(&cx.core.sessions.table, cx.now.mono);
        }
        let following = self.role.following();
        following.suspicion.end();
        if following.learner.leader_ability() > Ability::PlainZab {
            following.connection.queue_requests(self.backlog_bytes_max);
        }
        following.on_ping(zxid, &self.settings, cx);
    }

    /// If the tree has differed from that of Apache's leader for long, takes its snapshot, but only while the other
    /// voters are a quorum. Of several ringkeepers that differ, each counts only on those with lower ids.
    fn heal_when_spared(&mut self, cx: &mut Context<'_>) {
        let Some(supporters) = self.role.following().sync.poll_for_healing(cx.now.mono) else { return };
        let (me, view) = (self.settings.me, &self.settings.view);
        if self.settings.observer
            || view.has_quorum_of(|id| supporters.contains(&id) && (id < me || self.voting.mesh().is_unstamped(id)))
        {
            self.dialler.ask_for_snapshot();
            return self.leave_role("the tree keeps differing from the leader's: a snapshot is asked for", cx);
        }
        for voter in view.voters().filter(|id| *id != me) {
            self.voting.notify(voter, &self.voting.election().question(), &self.settings, cx);
        }
    }

    /// The leader's process has ended, or never listened. That shows at once, without a timeout.
    pub(super) fn on_leader_closed(&mut self, cx: &mut Context<'_>) {
        let following = self.role.following();
        // A server closes without a word while it has not taken its own new role.
        let was_early = following.connection.is_appointed() && !following.knows_epoch();
        // Apache opens its port some time after its election. Probes tell whether it still leads.
        let (mesh, server) = (self.voting.mesh(), following.leader());
        let is_up = server == self.voting.leader() && !mesh.has_lost(server) && !mesh.is_down(server);
        if following.learner.is_dialling() && is_up && mark("a late leader is dialled on") {
            following.connection.forget_attempts();
        }
        if !following.learner.is_dialling() && !was_early {
            self.lose_leader("the connection to the leader is gone", cx);
        } else if !following.connection.on_dial_failed(cx.now.mono, self.settings.timeouts.leader_connect_delay_ms) {
            self.lose_leader("the leader cannot be connected to", cx);
        }
    }
}

// Replacing the lineage.
impl Member {
    fn on_snapshot_bytes(&mut self, bytes: &[u8], cx: &mut Context<'_>) {
        let is_identified = self.identity().is_some_and(|it| it.is_agreed);
        let sync = &mut self.role.following().sync;
        let (loaded, used) = match sync.read_snapshot(bytes, cx.now.wall) {
            Ok(Some(read)) => read,
            Ok(None) => return,
            Err(what) => return self.leave_role(&format!("the leader's snapshot is bad: {what}"), cx),
        };
        tracing::info!(zxid = %loaded.zxid, znodes = loaded.tree.znode_count(), "snapshot received");
        let leader = self.voting.leader();
        self.diagnostics.on_snapshot(leader, cx.now);
        sync.compare(&loaded, self.voting.dispute_with(leader), is_identified, cx.core);
        cx.core.replace(loaded.into(), cx.out);
        self.on_lineage_replaced(cx);
        cx.steps.learner(|out| self.role.learner().on_streamed(&bytes[used..], cx.now.mono, out));
    }

    /// Goes on with a state that was read from the disk. The role that has asked for it may be over, but no other has
    /// begun.
    pub(super) fn reload(&mut self, ReloadResult { what, state }: ReloadResult, cx: &mut Context<'_>) {
        match what {
            Reload::All => match state {
                Ok(state) => {
                    cx.core.restore(state, cx.out);
                    self.on_lineage_replaced(cx);
                }
                // The disk was readable at the start, and only this process writes to it.
                Err(what) => cx.core.disk().on_disk_failed(&format!("it cannot be read again: {what}"), cx.out),
            },
            // A marker is on its way to disk. The disk is read again when it has landed.
            Reload::Below(_) if !cx.core.storage.journal.is_idle() => cx.core.storage.lineage = LineageState::Same,
            Reload::Below(_) => match state {
                Ok(state) => {
                    cx.core.replace(state, cx.out);
                    self.on_lineage_replaced(cx);
                    cx.core.disk().publish_continuation(self.snapshot_epoch().0, cx.now, cx.out);
                }
                Err(what) => {
                    tracing::error!(
                        code = "RK3203",
                        %what,
                        "cannot restore the state before an unfinished synchronization; requesting a snapshot"
                    );
                    cx.core.storage.lineage = LineageState::Same;
                    self.may_vote = false;
                }
            },
            Reload::Through(_) => match state {
                Ok(state) => {
                    cx.core.replace(state, cx.out);
                    self.on_lineage_replaced(cx);
                    self.truncate_journal(cx);
                }
                Err(why) => {
                    // Not a zxid of ours: only a snapshot can bring the lineages together (spec: quorum 25, T-9,
                    // D-11).
                    tracing::error!(
                        code = "RK3203",
                        %why,
                        "cannot truncate the journal at the leader's zxid; requesting a snapshot"
                    );
                    cx.core.storage.lineage = LineageState::Apart;
                    // The disk is as it was, so this server keeps its vote. It goes back to the same leader without an
                    // election: that one may have no quorum without it.
                    if let Role::Following(_) = self.role {
                        self.dialler.ask_for_snapshot();
                        self.voting.reappoint_leader();
                    }
                    self.leave_role("TRUNC to a zxid that is not in this server's journal", cx);
                }
            },
        }
    }

    fn on_lineage_replaced(&mut self, cx: &mut Context<'_>) {
        self.give_up_hold("this server's data is replaced", cx);
        self.forget_lineage(cx);
    }

    /// The core has another state: the member and the shards go on from it.
    pub(super) fn forget_lineage(&mut self, cx: &mut Context<'_>) {
        self.voting.on_tree_replaced();
        cx.core.tree.checkpoint(cx.core.zxids.proposed);
        self.read_view(cx.core, cx.now, cx.out);
        self.learner_sync.restart(cx.core.zxids.proposed);
        cx.core.reset_shards(cx.out);
    }

    /// The new lineage is on disk under its final name. With it, `epoch` is the current one.
    pub(super) fn on_published(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.may_vote = true;
        let Role::Following(following) = &mut self.role else {
            if epoch > self.epochs.current() || self.epochs.is_doubtful {
                // The snapshot has made the epoch current, so the epoch file has to follow.
                self.epochs.write(EpochFile::Current, epoch, cx.out);
            }
            return self.look_when_at_rest(cx); // The leader is gone meanwhile.
        };
        following.sync.on_published();
        let durable = cx.core.storage.durable().expect("a batch of it has just landed");
        cx.steps.learner(|out| following.learner.on_settled(&durable, cx.now.mono, out));
    }

    /// The log ends in an epoch that is not current yet, so it may have to be truncated again. A snapshot of it would
    /// sooner or later take the place of those before the truncation.
    pub(super) fn is_unadopted(&self, core: &Core) -> bool {
        self.settings.logs() && Epoch::of(core.zxids.proposed) > self.epochs.current()
    }

    /// The epoch that a snapshot may name: the newest one whose whole initial lineage this server has logged.
    pub(super) fn snapshot_epoch(&self) -> Epoch {
        match &self.role {
            Role::Following(following) if following.learner.is_settling() => following.epoch(),
            _ => self.epochs.current(),
        }
    }
}

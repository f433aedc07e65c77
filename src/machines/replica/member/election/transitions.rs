//! Role changes of a member: taking the role of leader or learner, starting its epoch, running its periodic work, and
//! leaving the role.

use ringkeeper_wire::base::{Epoch, LinkId, ServerId, limits};

use super::LeaderChoice;
use super::disk_faults::DISK_FULL;
use crate::replica::core::SpaceWait;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::leader::dial_checks::PortChecks;
use crate::replica::member::links::LinkKind;
use crate::replica::member::role::{Role, RoleExit};
use crate::replica::member::steps::LastStep;
use crate::replica::member::write_path::commit_on_leader;
use crate::replica::{Effects, PeerEffect};

impl Member {
    /// Starts to lead or follow. Learners may have connected before the election ended here. A leader takes their links
    /// over, with the bytes received so far. A follower closes them.
    pub(super) fn take_role(&mut self, leader: ServerId, choice: LeaderChoice, cx: &mut Context<'_>) {
        let early = self.links.early_learner_links();
        if leader != self.ensemble.settings.me {
            for link in early {
                self.close_link(link, cx.out);
            }
            return self.follow(leader, choice, cx);
        }
        self.prepare_tree_for_leading(cx);
        self.lead(cx);
        for link in early {
            if let Some(LinkKind::Early { received, from, .. }) = self.links.remove(link) {
                self.accept_learner(link, from, cx);
                if let Some(mut master) = self.role.master() {
                    master.on_bytes(link, &received, &mut self.clients, cx);
                }
            }
        }
    }

    /// Called when the leader has a synchronized quorum, or the learner has received UPTODATE. Commits all earlier
    /// epochs.
    pub(in super::super) fn begin_epoch(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.epoch_change.end_plan();
        self.ensemble.voting.on_epoch_begun(epoch);
        self.ensemble.connector.on_epoch_begun();
        self.ensemble.commits.on_epoch_begun(epoch, matches!(self.role, Role::Leading(_)), cx);
        self.learner_sync.on_epoch_begun();
        self.diagnostics.on_epoch_begun(epoch, self.ensemble.voting.leader(), &self.role, cx);
        self.clients.carry_grace_period_into(epoch, &mut self.epoch_change, cx);

        cx.core.begin_epoch(epoch);
        // A pending list of servers may now be committed.
        self.ensemble.activate_through(cx.core.committed(), None, self.role.following(), cx);
        self.ensemble.membership.queue_view_for_shards(&self.ensemble.settings, cx);
        cx.core.send_commits_to_shards(cx.out);
    }

    pub(in super::super) fn tick_role(&mut self, cx: &mut Context<'_>) {
        // The journal pauses while a snapshot replaces the data. A long queue then does not indicate a slow disk.
        if cx.core.journal().queued_batches() > limits::JOURNAL_BATCHES_MAX
            && !cx.core.storage().lineage.is_replacing_disk()
        {
            self.leave_role(
                RoleExit::dropping_clients("this server's disk is too far behind: the journal's write queue is full"),
                cx,
            );
        }
        // `false_alarms` adapts the leader timeout. `grants` answers reconnections that have waited for a slow disk.
        self.false_alarms.tick(self.role.orders_writes(), cx.now.mono);
        if self.role.is_in_epoch() {
            self.clients.grants.tick(self.clients.leases.quorum_confirmed_at(), &self.clients.requests, cx);
        }
        // A later leader uses this record to decide when sessions may expire.
        self.clients.record_connected_members(&self.role, &self.ensemble.settings.view, cx.now.mono);
        if let Some(mut handler) = self.lead_handler() {
            handler.relay_session_activity(cx);
        }
        if let Some(mut handler) = self.sync_handler() {
            handler.drop_costly_learners(cx);
        }
        match &mut self.role {
            Role::Leading(leader) => {
                leader.set_timeout(self.false_alarms.timeout_ms());
                cx.steps.leader(|out| leader.on_tick(cx.now.mono, out));
                self.port_checks.tick(leader, &mut self.ensemble, &mut self.links, cx);
            }
            Role::Following(_) => {
                if let Err(role_exit) = self.tick_following(cx) {
                    self.leave_role(role_exit, cx);
                }
            }
            Role::Looking => self.ensemble.voting.ask_silent_voters(cx),
            Role::AwaitingDisk => {}
        }
    }

    /// Gives the role up, if there is one, and begins the search for a leader.
    #[cold]
    pub(in super::super) fn leave_role(&mut self, role_exit: RoleExit, cx: &mut Context<'_>) {
        if matches!(self.role, Role::AwaitingDisk | Role::Looking) {
            return;
        }
        if !role_exit.may_hold_clients {
            self.clients.grace_period = None;
        } else if let Some(grace) = &mut self.clients.grace_period {
            grace.on_plan_failed(); // Rule H2: if a handover fails, the clients keep waiting through the election.
        } else {
            let grace = self.take_or_begin_grace_period(cx);
            self.clients.grace_period = (!grace.is_over(cx.now.mono)).then_some(grace);
            let was_serving_learner = !self.role.leads() && self.role.is_in_epoch();
            if self.clients.grace_period.is_some() || was_serving_learner {
                // Forget which other member each session is connected to, because clients may reconnect elsewhere
                // during the election.
                cx.core.session_table_mut().forget_remote_owners();
            }
        }
        // A wait for disk space may have caused a timeout that ended the role. So mention the wait in the reason.
        let is_held_up = cx.core.space().wait() > SpaceWait::Brief && role_exit.why != DISK_FULL;
        let why = role_exit.why + if is_held_up { "; its disk is full, so writes wait for a purge" } else { "" };
        let why = why.as_str();
        tracing::warn!(
            code = "RK3101",
            why,
            state = self.state_name(),
            "stopped leading or following; looking for a leader"
        );
        if self.ensemble.settings.observer {
            // Observers wait a random time, so that they do not disturb the voters' election all at once.
            let delay_ms = self.ensemble.connector.random_delay_ms(self.ensemble.settings.observer_election_delay_ms);
            self.ensemble.voting.pause_until(cx.now.mono.plus_ms(delay_ms));
        }
        self.ensemble.voting.pause_after_lost_role(cx.now.mono);
        self.diagnostics.on_role_lost(why, cx.now);
        self.end_role(cx);
        if self.clients.grace_period.is_some() {
            self.epoch_change.abandon();
            self.clients.keep_requests_for_next_epoch(cx);
        } else {
            self.clients.disconnect_all(&mut self.epoch_change, cx);
        }
        // Cancel a snapshot that was to replace this server's data, unless it is already being renamed.
        cx.core.disk().cancel_replacement(cx.out);
        self.seek_leader_when_disk_idle(cx);
    }

    /// Ends the role and closes its links. Clients stay.
    pub(in super::super) fn end_role(&mut self, cx: &mut Context<'_>) {
        if let Some(learners) = self.role.learners() {
            cx.steps.master(|out| learners.flush(out));
        }
        for step in cx.steps.end_role() {
            match step {
                LastStep::SendToLearner { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
                LastStep::SendToLeader { bytes } => {
                    if let Some(following) = self.role.following() {
                        following.connection.send(bytes, cx.out);
                    }
                }
                LastStep::Commit { zxid, record } => commit_on_leader(zxid, record, &mut self.learner_sync, cx.core),
            }
        }
        self.clients.record_connected_members(&self.role, &self.ensemble.settings.view, cx.now.mono);
        self.clients.leases.on_role_ended();
        self.note_commits(cx.core);
        if let Role::Leading(leader) = std::mem::replace(&mut self.role, Role::AwaitingDisk) {
            self.learner_sync.set_uncommitted(leader.into_outstanding());
        }
        // These proposals have reached no follower, but they are in this server's journal.
        for (zxid, record) in cx.core.take_unsent_proposals() {
            self.learner_sync.on_logged(zxid, record);
        }
        // Stop recording the authors of transactions until the next epoch.
        cx.core.end_writer_notes();
        self.diagnostics.on_role_ended(cx.now.mono);
        self.epoch_change.on_role_ended();
        self.port_checks = PortChecks::default();
        self.ensemble.voting.resign();
        for link in self.links.of_role() {
            self.close_link(link, cx.out);
        }
    }

    pub(in super::super) fn close_link(&mut self, link: LinkId, out: &mut Effects) {
        self.learner_sync.forget_journal_read(link, out);
        self.links.remove(link);
        out.peer.push(PeerEffect::Close { link });
    }
}

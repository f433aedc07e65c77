//! Starts elections, and handles their notifications and results. The algorithm itself is in `ringkeeper_zab`.

mod attendance;
pub(super) mod credentials;
pub(super) mod data;
pub(super) mod diagnostics;
pub(super) mod disk_faults;
pub(super) mod epochs;
pub(super) mod stalls;
mod transitions;
pub(super) mod voting;

use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::vote::Notification;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{ElectionEffect, MeshEffect};

use super::Member;
use super::events::Context;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::PeerEffect;

/// How the leader was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderChoice {
    Elected,
    /// Without an election: the previous leader stays, or has named its successor.
    Appointed,
}

impl Member {
    /// Joins the appointed leader, or starts an election. Does so only between two roles, once memory matches the disk.
    pub(super) fn seek_leader_when_disk_idle(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::AwaitingDisk) || self.ensemble.voting.is_paused(cx.now.mono) {
            return;
        }
        if self.ensemble.commits.stays_out() || !self.data.is_disk_idle(cx.core) {
            return;
        }
        let Some(last) = self.data.reconcile_with_disk(&self.ensemble, cx) else { return };
        let core = &mut *cx.core;
        core.resume_from(last);
        // If this server leads next, it commits its whole log, and must be able to send all of it to learners.
        self.learner_sync.move_uncommitted_to_log();

        // No election is needed if the last leader has announced the next epoch, or if a leader was appointed, as by a
        // reconfiguration.
        let planned = self.epoch_change.next_leader(self.ensemble.voting.leader());
        let appointed = self.ensemble.voting.take_appointed_leader();
        let appointed = if self.data.may_vote { appointed } else { None };
        if let Some(leader) = planned.or(appointed) {
            self.ensemble.voting.skip_election(leader);
            return self.take_role(leader, LeaderChoice::Appointed, cx);
        }
        self.role = Role::Looking;
        if let Some(grace) = &mut self.clients.grace_period {
            grace.on_plan_failed(); // If an epoch was announced, this election replaces it.
        }
        core.count(Counter::LookingCount);
        // Without a durable zxid, this server reports that it has no data to vote with.
        let durable = if self.data.may_vote { core.durable() } else { None };
        let on_disk = durable.as_ref().map(|durable| tracing::field::display(durable.through()));
        tracing::info!(on_disk, epoch = self.data.epochs.current().0, "looking for a leader");
        self.begin_next_round(cx);
    }

    pub(super) fn tick_election(&mut self, cx: &mut Context<'_>) {
        // The server that this one votes for may have restarted with another ensemble's disk. Nobody counts votes for
        // such a server, so the round could never end.
        let is_candidate_foreign =
            matches!(self.role, Role::Looking) && self.ensemble.voting.mesh().is_foreign(self.ensemble.voting.leader());
        if is_candidate_foreign
            && !cx.core.storage().awaits_server_list_write()
            && mark("a vote for a foreign server is withdrawn")
        {
            self.begin_next_round(cx);
        }
        self.ensemble.voting.tick_election(cx);
    }

    /// Starts an election round. Must not be called while a list of servers is being written
    /// (`awaits_server_list_write`).
    fn begin_next_round(&mut self, cx: &mut Context<'_>) {
        let (settings, durable) = (&self.ensemble.settings, cx.core.durable());
        let eligibility = self.data.eligibility(settings, cx.core);
        self.ensemble.voting.look(durable.as_ref(), self.data.epochs.current(), eligibility, settings, cx);
    }

    pub(super) fn on_mesh_effect(&mut self, effect: MeshEffect, cx: &mut Context<'_>) {
        match effect {
            MeshEffect::Dial { link, to, timeout_ms } => {
                self.links.set(link, LinkKind::Election);
                cx.out.peer.push(PeerEffect::Dial { link, to, timeout_ms });
            }
            MeshEffect::Send { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
            MeshEffect::Close { link } => self.close_link(link, cx.out),
            MeshEffect::Notification { from, notification, has_trailer } => {
                self.note_vote(from, has_trailer);
                self.on_notification(from, *notification, cx);
            }
            MeshEffect::Gone { voters } => {
                cx.steps.election(|out| self.ensemble.voting.election_mut().on_unreachable(voters, cx.now.mono, out))
            }
        }
    }

    /// Handles a notification: a vote, a query about the current leader, or the reply to such a query.
    fn on_notification(&mut self, from: ServerId, notification: Notification, cx: &mut Context<'_>) {
        // The notification is evidence for the failure detector.
        if let Some(mut handler) = self.liveness_handler()
            && let Err(role_exit) = handler.on_notification(from, &notification, cx)
        {
            self.leave_role(role_exit, cx);
        }
        let is_looking = matches!(self.role, Role::Looking);
        // If the sender is a leader that this member had given up as dead, the leader timeout may be too short.
        self.false_alarms.on_notification(from, cx.now.mono);
        if let Some(following) = self.role.following() {
            following.on_notification(from, &notification, &self.ensemble, cx.now.mono);
        }

        // The notification may carry a newer list of servers, or the invited voters of a reconfig.
        let newer = self.ensemble.voting.election_mut().newer_view(from, &notification);
        if let Some(view) = newer
            && is_looking
            && !cx.core.storage().awaits_server_list_write()
        {
            self.ensemble.activate(&view, None, cx);
            self.begin_next_round(cx);
        }
        let invited = self.ensemble.voting.election().invited_voters(from, &notification);
        self.ensemble.admit_invited_voters(invited, cx);

        // Ignore votes for a server of another ensemble, or for a leader whose digest differed from this member's.
        let is_ignored = is_looking && self.ensemble.voting.is_for_rejected_candidate(&notification);
        if !is_ignored {
            cx.steps.election(|out| {
                self.ensemble.voting.election_mut().on_notification(from, notification, cx.now.mono, out)
            });
        }
    }

    pub(super) fn on_election_effect(&mut self, effect: ElectionEffect, cx: &mut Context<'_>) {
        match effect {
            ElectionEffect::Send { to, bytes } => self.ensemble.voting.notify(to, &bytes, &self.ensemble.settings, cx),
            ElectionEffect::ConnectAll => self.ensemble.voting.connect_all(cx),
            ElectionEffect::Decided { leader, .. } => self.on_decided(leader, cx),
            ElectionEffect::AskOracle => cx.out.peer.push(PeerEffect::AskOracle),
            ElectionEffect::VoterLooks { voter, has_better } => {
                tracing::debug!(server = %voter, has_better, "a voter looks for a leader");
                if let Role::Leading(leader) = &mut self.role {
                    cx.steps.leader(|out| leader.on_voter_looks(voter, has_better, cx.now.mono, out));
                } else if let Some(mut handler) = self.liveness_handler()
                    && let Err(role_exit) = handler.on_voter_looks(voter, has_better, cx)
                {
                    self.leave_role(role_exit, cx);
                }
            }
        }
    }

    fn on_decided(&mut self, leader: ServerId, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Looking) {
            return; // The election decides again if it learns of a better leader, but this server keeps its role.
        }
        self.ensemble.voting.on_decided(leader, cx);
        if self.clients.grace_period.is_none() {
            self.clients.serve(Service::Nobody, cx); // Read-only clients now look for a server that has a leader.
        }
        self.take_role(leader, LeaderChoice::Elected, cx);
    }
}

//! The election: when a member begins to vote, and what it does with notifications and the result.

pub mod credentials;
pub mod data;
pub mod diagnostics;
pub mod disk_faults;
pub mod epochs;
pub mod stalls;
mod transitions;
pub mod voting;

use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{Epoch, ServerId, Zxid};
use ringkeeper_wire::codec::vote::Notification;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{ElectionEffect, MeshEffect};

use super::Member;
use super::events::Context;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::{PeerEffect, Reload};

/// How a member has come to its leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaderChoice {
    Elected,
    /// Nobody has voted: the last leader stays, or has named this one.
    Appointed,
}

impl Member {
    /// Begins to vote once nothing is on its way to the disk: then memory, disk and vote agree.
    pub(super) fn look_when_at_rest(&mut self, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        let at_rest = core.storage.journal.is_idle()
            && self.data.epochs.are_written()
            && core.storage.files_before_next_batch == 0
            && !core.storage.failed;
        // Even an empty lineage gets a batch first: the next start would take an epoch without one for damage.
        let at_rest = at_rest && (core.storage.has_landed || core.storage.is_damaged());
        if !matches!(self.role, Role::Resting) || !at_rest || self.ensemble.voting.is_paused(cx.now.mono) {
            return;
        }
        if !core.storage.lineage.is_same() {
            return core.storage.reload_if_apart(cx.out);
        }
        if self.ensemble.voting.is_tree_tainted() {
            return core.storage.request_reload(Reload::All, cx.out);
        }
        if core.storage.snapshots.space.prevents_role() {
            return;
        }
        // An observer that does not log goes on from what it has in memory. If a leader without a quorum has put
        // something there that was never committed, the next one truncates it, and the observer asks for a snapshot.
        let logs = self.ensemble.settings.logs();
        let last = if logs { core.storage.journal.last_durable() } else { core.zxids.proposed };
        let current = self.data.epochs.current();
        if Epoch::of(last) > current && self.data.may_vote && logs {
            // A synchronization did not get as far as its epoch, so nothing of it was acknowledged. Without it, this
            // server is the voter that it was before (spec: quorum 1, 25 E-1).
            tracing::warn!(
                code = "RK3202",
                %last,
                epoch = current.0,
                "truncating the transactions of an unfinished synchronization"
            );
            return core.storage.request_reload(Reload::Below(Zxid(current.next().begin().0 - 1)), cx.out);
        }
        core.zxids.proposed = last;
        self.learner_sync.keep_uncommitted();
        let announced = self.epoch_change.next_leader(self.ensemble.voting.leader());
        if let Some(leader) = announced.or(self.ensemble.voting.take_appointment().filter(|_| self.data.may_vote)) {
            self.ensemble.voting.skip_election(leader);
            return self.take_role(leader, LeaderChoice::Appointed, cx);
        }
        self.role = Role::Looking;
        if let Some(hold) = &mut self.clients.hold {
            hold.on_plan_failed();
        }
        core.telemetry.metrics.count(Counter::LookingCount);
        let durable = core.storage.durable().filter(|_| self.data.may_vote);
        let on_disk = durable.as_ref().map(|it| tracing::field::display(it.through()));
        tracing::info!(on_disk, epoch = current.0, "looking for a leader");
        self.begin_next_round(cx);
    }

    pub(super) fn tick_election(&mut self, cx: &mut Context<'_>) {
        // The candidate is back with another ensemble's disk. Nobody counts votes for it, so this round could never
        // end.
        let is_in_vain =
            matches!(self.role, Role::Looking) && self.ensemble.voting.mesh().is_foreign(self.ensemble.voting.leader());
        if is_in_vain
            && cx.core.storage.files_before_next_batch == 0
            && mark("a vote for a foreign server is withdrawn")
        {
            self.begin_next_round(cx);
        }
        self.ensemble.voting.tick_election(cx);
    }

    fn begin_next_round(&mut self, cx: &mut Context<'_>) {
        let durable = cx.core.storage.durable().filter(|_| self.data.may_vote);
        let origin = self.data.origin(cx.core);
        self.ensemble.voting.look(durable.as_ref(), self.data.epochs.current(), origin, &self.ensemble.settings, cx);
    }

    pub(super) fn on_mesh_effect(&mut self, effect: MeshEffect, cx: &mut Context<'_>) {
        match effect {
            MeshEffect::Dial { link, to, timeout_ms } => {
                self.links.set(link, LinkKind::Election);
                cx.out.peer.push(PeerEffect::Dial { link, to, timeout_ms });
            }
            MeshEffect::Send { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
            MeshEffect::Close { link } => self.close_link(link, cx.out),
            MeshEffect::Notification { from, notification } => self.on_notification(from, notification, cx),
            MeshEffect::Gone { voters } => {
                cx.steps.election(|out| self.ensemble.voting.election_mut().on_unreachable(voters, cx.now.mono, out))
            }
        }
    }

    fn on_notification(&mut self, from: ServerId, notification: Notification, cx: &mut Context<'_>) {
        if let Some(mut handler) = self.liveness_handler()
            && let Err(departure) = handler.on_notification(from, &notification, cx)
        {
            self.leave_role(departure, cx);
        }
        let is_looking = matches!(self.role, Role::Looking);
        self.false_alarms.on_notification(from, cx.now.mono);
        if let Some(following) = self.role.following() {
            following.on_notification(from, &notification, self.ensemble.voting.leader());
        }
        let newer = self.ensemble.voting.election_mut().newer_view(from, &notification);
        if let Some(view) = newer
            && is_looking
            && cx.core.storage.files_before_next_batch == 0
        {
            self.ensemble.activate(&view, None, cx);
            self.begin_next_round(cx);
        }
        let guests = self.ensemble.voting.election().guests(from, &notification);
        self.ensemble.admit_guests(guests, cx);
        if !is_looking || !self.ensemble.voting.is_for_an_opponent(&notification) {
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
                    && let Err(departure) = handler.on_voter_looks(voter, has_better, cx)
                {
                    self.leave_role(departure, cx);
                }
            }
        }
    }

    fn on_decided(&mut self, leader: ServerId, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Looking) {
            return; // A server with a role decides again when it learns of a better leader, and keeps its role.
        }
        self.ensemble.voting.on_decided(leader, cx);
        if self.clients.hold.is_none() {
            self.clients.serve(Service::Nobody, cx); // Read-only clients now look for a server that has a leader.
        }
        self.take_role(leader, LeaderChoice::Elected, cx);
    }
}

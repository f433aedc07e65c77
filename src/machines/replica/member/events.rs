//! The entry points of a member: shard messages, peer traffic, disk results and ticks all arrive here.
//!
//! A handler passes the event to one of the state machines of `ringkeeper_zab`. That machine's effects are queued as
//! steps (`steps.rs`), and carried out in order. A step may queue further steps.
//!
//! No step can be left in the queue. Queueing needs a [`Context`], which only `Member::handle` creates, and `handle`
//! drains the queue before it returns. An event with several phases calls `handle` once for each phase, so that each
//! phase sees the outcome of the previous one.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ringkeeper_state::journal::{BatchId, Rewound};
use ringkeeper_state::mail::{MissingWrites, Service, ToReplica};
use ringkeeper_wire::base::{AuthIds, Epoch, LinkId, Now, ServerId, SessionId};

use super::epoch_change::plan::TransferError;
use super::links::LinkKind;
use super::role::{Master, Role, RoleExit};
use super::steps::{Step, Steps};
use super::write_path::{count_acks, on_durable};
use super::{Member, keeper, writers};
use crate::replica::core::{Core, EndAt};
use crate::replica::{Effects, Ending, PeerEffect, PeerNews, PeerPort, RangeNews, ReloadResult};
use ringkeeper_state::room::RoomNews;

/// The core, the time and the effects buffer, borrowed for one event. A driver's turn may have many events, and ends
/// with [`Member::on_turn_end`].
pub(crate) struct Turn<'a> {
    pub core: &'a mut Core,
    pub now: Now,
    pub out: &'a mut Effects,
}

/// A [`Turn`] plus the step queue. Every handler gets this as `cx`.
pub(crate) struct Context<'a> {
    pub core: &'a mut Core,
    pub now: Now,
    pub out: &'a mut Effects,
    pub steps: &'a mut Steps,
}

impl Member {
    /// Runs `handler` and all steps that follow from it, and then shows the shards what has been committed.
    #[inline]
    fn handle<R>(&mut self, turn: &mut Turn<'_>, handler: impl FnOnce(&mut Member, &mut Context<'_>) -> R) -> R {
        let mut steps = self.steps.0.take().expect("no handler begins another event");
        let cx = &mut Context { core: turn.core, now: turn.now, out: turn.out, steps: &mut steps };
        let result = handler(self, cx);
        if !cx.steps.is_empty() {
            self.run_queued_steps(cx);
        }
        cx.core.send_commits_to_shards(cx.out);
        self.steps.0 = Some(steps);
        result
    }

    fn run_queued_steps(&mut self, cx: &mut Context<'_>) {
        while let Some(step) = cx.steps.pop(cx.core.tree()) {
            match step {
                Step::Mesh(effect) => self.on_mesh_effect(effect, cx),
                Step::Election(effect) => self.on_election_effect(effect, cx),
                Step::Leader(effect) => self.on_leader_effect(effect, cx),
                Step::Learner(effect) => {
                    if let Err(role_exit) = self.on_learner_effect(effect, cx) {
                        self.leave_role(role_exit, cx);
                    }
                }
                Step::Master(effect) => self.on_master_effect(effect, cx),
                Step::ReviewSecret => self.review_secret(cx),
                Step::CountAcks => {
                    if let Role::Leading(leader) = &mut self.role {
                        count_acks(leader, &mut self.clients, cx);
                    }
                }
            }
        }
    }

    /// Handles mail from a shard. Any resulting transaction is written later, in [`Member::on_turn_end`].
    pub(crate) fn on_mail(&mut self, mail: ToReplica, turn: &mut Turn<'_>) {
        // A session's timeout must count from now. After a stall of this server, the last tick is long ago.
        turn.core.advance_clock(turn.now.mono);
        self.handle(turn, |member, cx| member.route_mail(mail, cx));
    }

    /// Handles an event on a connection to another member, or a completed write of an epoch file.
    pub(crate) fn on_peer(&mut self, event: PeerNews<'_>, turn: &mut Turn<'_>) {
        // As in `on_mail`: the timeouts of the sessions that a learner reports count from now.
        turn.core.advance_clock(turn.now.mono);
        self.handle(turn, |member, cx| member.route_peer_event(event, cx));
        if let PeerNews::EpochWritten { .. } | PeerNews::ListsWritten = event {
            self.handle(turn, Member::seek_leader_when_disk_idle);
        }
    }

    /// Records why a connection attempt has failed. The link itself ends with [`PeerNews::Closed`].
    pub(crate) fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        match self.links.get(link) {
            Some(LinkKind::Leader) => self.diagnostics.on_dial_failed(why),
            _ => self.ensemble.voting.on_dial_failed(link, why),
        }
    }

    /// Handles a durable journal batch. A leader counts its own acknowledgement, and a follower sends ACKs.
    pub(crate) fn on_batch_durable(&mut self, batch: BatchId, turn: &mut Turn<'_>) {
        turn.core.disk().record_durable_batch(batch, turn.now);
        self.stalls.on_batch_durable();
        self.handle(turn, |member, cx| on_durable(&mut member.role, &member.ensemble.tuning, cx));
        self.handle(turn, Member::seek_leader_when_disk_idle);
        self.handle(turn, |member, cx| {
            member.end_epoch_when_done(cx);
            cx.core.rename_snapshot_when_durable(cx.out);
            // When a snapshot replaces this member's data, as after SNAP, a new journal starts too. The replacement is
            // complete once that journal's first batch is on disk.
            if let Some(epoch) = cx.core.finish_replacement(cx.out) {
                member.on_replacement_durable(Epoch(epoch), cx);
            }
        });
        turn.core.disk().write_next_batch(turn.now, turn.out);
    }

    /// Runs the periodic work, and ends the turn.
    ///
    /// Each `handle` runs the steps that it has queued, so the next phase sees their outcome. This order matters:
    ///
    /// - Stalls, a wrong tree and the role's timers can end the role. They come before the role's duties, so that a
    ///   leader that must go renews no lease and expires no session.
    /// - They also come before the search for a leader, which then starts in the same tick.
    /// - Expiry orders transactions, so it comes before the end of the turn, which sends and writes them.
    pub(crate) fn on_tick(&mut self, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| member.ensemble.voting.tick_election_links(cx));
        self.handle(turn, Member::tick_election);
        self.handle(turn, Member::check_disk_stalls);
        self.handle(turn, Member::repair_wrong_tree);
        self.handle(turn, |member, cx| {
            member.ensemble.tick_membership(&member.role, cx);
            member.tick_role(cx);
        });
        // The role's periodic duties, and the deadlines for a planned epoch change and for waiting clients.
        self.handle(turn, |member, cx| {
            if let Role::Leading(leader) = &mut member.role {
                member.ensemble.agree_on_identity(leader);
                member.clients.renew_lease_as_leader(leader, cx);
            }
            if let Some(learners) = member.role.learners() {
                // The learners need the writer notes for `ringkeeper history`.
                writers::send_authors_to_new_subscribers(learners, cx);
            }
            member.review_secret(cx);
            member.tick_epoch_change(cx);
            member.expire_grace_period(cx);
            if let Role::Leading(leader) = &mut member.role {
                // For ClickHouse Keeper's clients: its feature flags, and a voter's request to lead.
                keeper::tick(leader, &mut member.clients, &mut member.epoch_change, cx);
                member.ensemble.review_peers(leader, cx.core);
                member.ensemble.review_ttl_creates(leader, member.shared_secret.as_ref(), cx.core);
            }
        });
        // The timers of a member without a leader.
        self.handle(turn, |member, cx| {
            member.serve_read_only_when_due(cx);
            for link in member.links.overdue_early_links(member.ensemble.settings.init_ms(), cx.now.mono) {
                member.close_link(link, cx.out); // The learner has waited in vain for this server to lead.
            }
            member.seek_leader_when_disk_idle(cx);
        });
        // Housekeeping: warnings, expiry and disk space.
        self.handle(turn, |member, cx| {
            member.diagnostics.tick(&member.role, &member.ensemble, &member.stalls, cx.now);
            member.expire_sessions(cx);
            if member.role.orders_writes() && !cx.core.restore_stage().is_under_way() {
                cx.core.delete_expired_containers_and_ttls(cx.now);
            }
            let is_journal_needed = member.role.learners().is_some_and(|learners| learners.need_journal())
                || member.learner_sync.reads_journal();
            // Purge only under a leader, when the commit point is known, and not while a learner needs the journal.
            if !is_journal_needed && member.role.is_in_epoch() {
                cx.core.purge_when_due(cx.now, cx.out);
            }
            member.manage_space(cx);
        });
        // When writes pause, append a marker. It proves that the batch before it was fully written. If that batch is
        // unreadable at the next start, it was damaged later, and not just cut off by a crash.
        turn.core.seal_when_idle(turn.now, turn.out);
        self.on_turn_end(turn);
    }

    /// The state that [`ReadEffect::Reload`](crate::replica::ReadEffect::Reload) asked for has been read.
    pub(crate) fn on_reloaded(&mut self, reloaded: ReloadResult, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| member.reload(reloaded, cx));
        self.handle(turn, Member::seek_leader_when_disk_idle);
    }

    /// The driver has finished a [`RewindOrder`](ringkeeper_state::journal::RewindOrder), which truncates the journal.
    pub(crate) fn on_rewound(&mut self, outcome: Rewound, turn: &mut Turn<'_>) {
        turn.core.on_rewound(outcome, turn.out);
        self.handle(turn, |member, cx| {
            if let Some(mut handler) = member.follow_handler() {
                handler.finish_truncation(cx);
            }
        });
        self.handle(turn, Member::seek_leader_when_disk_idle);
    }

    /// Handles a measurement of disk space, or a write that failed for lack of space.
    pub(crate) fn on_room(&mut self, event: RoomNews, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| member.on_space_event(event, cx));
    }

    /// The operator wants another leader; see [`Replica::hand_over`](crate::replica::Replica::hand_over).
    pub(crate) fn on_hand_over(
        &mut self,
        successor: Option<ServerId>,
        turn: &mut Turn<'_>,
    ) -> Result<ServerId, TransferError> {
        self.handle(turn, |member, cx| {
            member.epoch_change.ask_successor(successor, member.role.established_leader(), cx)
        })
    }

    /// See [`Replica::rejoin`](crate::replica::Replica::rejoin).
    pub(crate) fn on_rejoin(&mut self, turn: &mut Turn<'_>) -> Option<MissingWrites> {
        self.handle(turn, Member::release_missing_writes)
    }

    /// See [`Replica::end_session`](crate::replica::Replica::end_session).
    pub(crate) fn on_end_session(
        &mut self,
        session: SessionId,
        by: &AuthIds,
        end_at: EndAt,
        turn: &mut Turn<'_>,
    ) -> Ending {
        self.handle(turn, |member, cx| member.end_session(session, by, end_at, cx))
    }

    /// Takes the next step of an orderly stop. Returns whether the server may stop now; see
    /// [`Replica::leave`](crate::replica::Replica::leave).
    pub(crate) fn on_shutdown(&mut self, turn: &mut Turn<'_>) -> bool {
        self.handle(turn, Member::continue_shutdown)
    }

    /// Handles a result from the thread that reads the journal for learners.
    pub(crate) fn on_range(&mut self, event: RangeNews, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| {
            if let Some(mut handler) = member.sync_handler() {
                handler.on_range(event, cx);
            }
        });
    }

    /// Ends the turn: sends the queued requests and proposals, and writes the queued records as one batch.
    ///
    /// A follower also makes its early commits.
    pub(crate) fn on_turn_end(&mut self, turn: &mut Turn<'_>) {
        if !self.clients.queued.is_empty() && !self.lacks_leader(turn.now.mono) {
            // Requests were queued while the leader was silent or paused, but the same leader continues.
            let closed_before_wait = BTreeSet::new();
            self.handle(turn, |member, cx| member.submit_queued(closed_before_wait, cx));
        }
        self.handle(turn, |member, cx| {
            // A reconfig committed in this turn has named another leader, or turned a follower into an observer or
            // back.
            if member.ensemble.voting.has_appointed_leader() {
                let why = "the new list of servers changes this server's role or its leader";
                member.leave_role(RoleExit::dropping_clients(why), cx);
            }
            member.order_parked_reconfig_when_due(cx);
            member.continue_epoch_change(cx);
            if let Role::Leading(leader) = &mut member.role {
                // A `sync` is answered only once a quorum confirms that this server still leads. One round of pings
                // does that for all the syncs of the turn.
                cx.steps.leader(|out| leader.start_due_round(out));
            } else if let Some(mut handler) = member.follow_handler()
                && let Err(role_exit) = handler.commit_early(cx)
            {
                member.leave_role(role_exit, cx);
            }
        });
        // Send before writing, so that the other members' disks work in parallel with this server's disk.
        self.handle(turn, |member, cx| {
            cx.steps.send_requests();
            if let Some(mut master) = member.role.master() {
                master.send_proposals(cx);
            }
        });
        if let Role::Leading(leader) = &self.role {
            turn.core.time_acks(leader, turn.now);
        }
        // Take no snapshot after a digest mismatch, or during an unfinished synchronization.
        let is_tree_unverified = self.data.is_log_ahead_of_epoch(&self.ensemble.settings, turn.core)
            || self.ensemble.voting.has_digest_mismatch();
        if !is_tree_unverified {
            turn.core.disk().start_due_snapshot(self.data.snapshot_epoch(&self.role).0, turn.now, turn.out);
        }
        turn.core.disk().create_pending_snapshot_file(turn.now, turn.out);
        turn.core.disk().write_next_batch(turn.now, turn.out);
        turn.core.send_commits_to_shards(turn.out);
        self.note_commits(turn.core);
        // Committed transactions are never truncated, so drop their undo records.
        turn.core.forget_checkpoints();
        self.clients.requests.forget_answered(turn.core);
        self.check(turn.core);
    }

    /// Checks the invariants that hold at the end of every turn. See also [`Core::check`].
    fn check(&self, core: &Core) {
        core.check();
        assert!(!core.has_unsent_proposals(), "something was ordered and not sent");
        let serves_without_leader = self.clients.service() == Service::Everybody
            && !self.role.is_in_epoch()
            && self.clients.grace_period.is_none();
        assert!(!serves_without_leader, "clients are served without a leader");
        assert!(
            self.clients.grace_period.is_none() || !self.role.is_in_epoch(),
            "a grace period outlasts the beginning of an epoch"
        );
        debug_assert!(
            matches!(self.role, Role::Leading(_) | Role::Following(_)) || self.links.of_role().is_empty(),
            "a role's links are closed when it ends"
        );
        debug_assert!(
            matches!(self.role, Role::AwaitingDisk | Role::Following(_))
                || self.learner_sync.first_uncommitted().is_none(),
            "uncommitted transactions move to the log before an election"
        );
        debug_assert!(
            matches!(self.role, Role::AwaitingDisk) || !self.ensemble.voting.has_digest_mismatch(),
            "a member with a disputed tree neither votes nor has a role"
        );
        debug_assert!(!self.role.is_observer_master() || self.role.is_in_epoch(), "an observer master is up to date");
        debug_assert!(
            self.role.leads() || self.port_checks.closed_ports().next().is_none(),
            "only a leader checks ports"
        );
    }

    fn route_peer_event(&mut self, event: PeerNews<'_>, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        match event {
            PeerNews::Accepted { link, port, from } => self.route_accepted(link, port, from, cx),
            PeerNews::Connected { link } => self.route_connected(link, cx),
            PeerNews::Bytes { link, bytes } => self.route_bytes(link, bytes, cx),
            PeerNews::Drained { link } => self.route_drained(link, cx),
            PeerNews::Closed { link } => self.route_closed(link, cx),
            PeerNews::EpochWritten { file, epoch } => {
                self.stalls.on_file_written();
                self.data.on_epoch_written(file, Epoch(epoch), cx);
                self.role.on_epoch_written(file, cx);
            }
            PeerNews::ListsWritten => {
                // Answers to pings and to NEWLEADER have waited until the lists of servers are on disk.
                cx.core.on_server_list_written();
                self.stalls.on_file_written();
                if let Role::Following(following) = &mut self.role {
                    following.answer_pings(&self.ensemble.settings, cx);
                }
                on_durable(&mut self.role, &self.ensemble.tuning, cx);
            }
            PeerNews::OracleSays { yes } => {
                match &mut self.role {
                    Role::Leading(leader) => {
                        cx.steps.leader(|out| leader.on_oracle(yes, now, out));
                        self.clients.renew_lease_as_leader(leader, cx);
                    }
                    Role::Looking => self.ensemble.voting.on_oracle(yes, cx),
                    Role::AwaitingDisk | Role::Following(_) => {} // Nobody waits for this answer any more.
                }
            }
        }
    }
}

// Routes each event of a link to the protocol machine that uses the link.
impl Member {
    fn route_accepted(&mut self, link: LinkId, port: PeerPort, from: SocketAddr, cx: &mut Context<'_>) {
        self.links.record_inbound(link, from, cx.now.wall);
        match port {
            PeerPort::Election => {
                self.links.set(link, LinkKind::Election);
                self.ensemble.voting.on_accepted(link, from, cx);
            }
            PeerPort::Quorum => self.accept_learner(link, from.ip(), cx),
            PeerPort::Observers => match self.role.master() {
                Some(Master::OfObservers(master)) => {
                    self.links.set(link, LinkKind::Learner);
                    cx.steps.master(|out| master.on_link(link, from.ip(), cx.now.mono, out));
                }
                _ => cx.out.peer.push(PeerEffect::Close { link }),
            },
        }
    }

    fn route_connected(&mut self, link: LinkId, cx: &mut Context<'_>) {
        match self.links.get(link) {
            Some(LinkKind::Election) => self.ensemble.voting.on_connected(link, cx),
            Some(LinkKind::Leader) => {
                if let Some(following) = self.role.following() {
                    cx.steps.learner(|out| following.learner.on_connected(cx.now.mono, out));
                }
            }
            Some(LinkKind::PortCheck) => {
                // The leader only wanted to know whether this voter's port is open.
                self.port_checks.on_connected(link, cx.now.mono);
                self.close_link(link, cx.out);
            }
            Some(LinkKind::Learner | LinkKind::Early { .. }) | None => {} // Closed by this server meanwhile.
        }
    }

    #[inline]
    fn route_bytes(&mut self, link: LinkId, bytes: &[u8], cx: &mut Context<'_>) {
        match self.links.get(link) {
            Some(LinkKind::Election) => self.ensemble.voting.on_bytes(link, bytes, cx),
            Some(LinkKind::Learner) => {
                if let Some(mut master) = self.role.master() {
                    master.on_bytes(link, bytes, &mut self.clients, cx);
                }
                if self.role.learners().is_some_and(|learners| learners.take_news_of_notices()) {
                    cx.steps.review_secret();
                }
            }
            Some(LinkKind::Leader) => {
                if let Some(mut handler) = self.follow_handler() {
                    handler.on_bytes(bytes, cx);
                }
            }
            Some(LinkKind::Early { .. }) => {
                // A learner has connected before the election has ended here. Keep its bytes, up to a limit.
                let fits = self.links.buffer_early(link, bytes);
                if !fits {
                    self.close_link(link, cx.out);
                }
            }
            Some(LinkKind::PortCheck) | None => {} // Closed by this server meanwhile.
        }
    }

    fn route_drained(&mut self, link: LinkId, cx: &mut Context<'_>) {
        match self.links.get(link) {
            Some(LinkKind::Learner) => {
                if let Some(learners) = self.role.learners() {
                    cx.steps.master(|out| learners.on_drained(link, cx.now.mono, out));
                }
            }
            Some(LinkKind::Leader) => {
                if let Some(following) = self.role.following() {
                    following.connection.on_drained(cx.out);
                }
            }
            _ => {}
        }
    }

    fn route_closed(&mut self, link: LinkId, cx: &mut Context<'_>) {
        match self.links.remove(link) {
            Some(LinkKind::Election) => self.ensemble.voting.on_closed(link, cx),
            Some(LinkKind::Learner) => {
                self.learner_sync.forget_journal_read(link, cx.out);
                if let Some(learners) = self.role.learners() {
                    learners.on_gone(link);
                }
            }
            Some(LinkKind::Leader) => {
                if let Some(mut handler) = self.liveness_handler()
                    && let Err(role_exit) = handler.on_link_closed(cx.now.mono)
                {
                    self.leave_role(role_exit, cx);
                }
            }
            Some(LinkKind::PortCheck) => self.port_checks.on_failed(link),
            Some(LinkKind::Early { .. }) | None => {}
        }
    }
}

/// Shortcuts for the replica's unit tests.
#[cfg(test)]
mod test_access {
    use ringkeeper_wire::base::Origin;

    use super::*;
    use crate::replica::member::learner::forwarding::create_session_request;

    impl Member {
        /// Ends the election with this result.
        pub(crate) fn elect(&mut self, leader: ServerId, turn: &mut Turn<'_>) {
            self.handle(turn, |member, cx| member.ensemble.voting.elect(leader, cx));
        }

        /// Asks the leader to open a session with this id.
        pub(crate) fn request_session(
            &mut self,
            session: SessionId,
            timeout_ms: i32,
            client: Origin,
            turn: &mut Turn<'_>,
        ) {
            self.handle(turn, |member, cx| {
                member.follow_handler().unwrap().send(create_session_request(session, timeout_ms, client), cx);
            });
        }

        pub(crate) fn is_looking(&self) -> bool {
            matches!(self.role, Role::Looking)
        }
    }
}

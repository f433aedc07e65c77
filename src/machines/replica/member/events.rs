//! Every event reaches a member here. This file calls the others, and none of them calls it.
//!
//! A handler passes the event to the protocol machine that it is for (`ringkeeper_zab`). The machine's effects queue as
//! steps, which are carried out first in, first out, and may queue further ones.
//!
//! No step can be left in the queue: queueing needs a [`Context`], only `Member::handle` makes one, and it drains the
//! queue before it returns. An event with several phases calls it once for each, so that each phase sees the outcome of
//! the one before.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_state::journal::BatchId;
use ringkeeper_state::mail::{Service, ToReplica};
use ringkeeper_state::tree::{PREFETCHED, Tree};
use ringkeeper_wire::base::{AuthIds, Epoch, LinkId, Now, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::{request, txn};
use ringkeeper_zab::{ElectionEffect, LeaderEffect, LearnerEffect, MasterEffect, MeshEffect};

use super::Member;
use super::epoch_change::plan::TransferError;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::core::Core;
use crate::replica::room::RoomNews;
use crate::replica::{Effects, Ending, PeerNews, PeerPort, ReloadResult, Rewound, StretchNews};

/// The core, the time and the effects, as the replica lends them to its member for one event.
pub struct Turn<'a> {
    pub core: &'a mut Core,
    pub now: Now,
    pub out: &'a mut Effects,
}

/// A [`Turn`] with access to the step queue: what a handler works with.
pub struct Context<'a> {
    pub core: &'a mut Core,
    pub now: Now,
    pub out: &'a mut Effects,
    pub steps: &'a mut Steps,
}

impl Member {
    /// Runs `handler`, and then all steps that follow from it.
    #[inline]
    fn handle<R>(&mut self, turn: &mut Turn<'_>, handler: impl FnOnce(&mut Member, &mut Context<'_>) -> R) -> R {
        let mut steps = self.steps.0.take().expect("no handler begins another event");
        let cx = &mut Context { core: turn.core, now: turn.now, out: turn.out, steps: &mut steps };
        let result = handler(self, cx);
        self.drain(cx);
        self.steps.0 = Some(steps);
        result
    }

    /// Carries out steps until none is left, and then shows the shards what has been committed.
    fn drain(&mut self, cx: &mut Context<'_>) {
        while let Some(step) = cx.steps.pop(&cx.core.tree) {
            match step {
                Step::Mesh(effect) => self.on_mesh_effect(effect, cx),
                Step::Election(effect) => self.on_election_effect(effect, cx),
                Step::Leader(effect) => self.on_leader_effect(effect, cx),
                Step::Learner(effect) => self.on_learner_effect(effect, cx),
                Step::Master(effect) => self.on_master_effect(effect, cx),
                Step::CountAcks => self.count_acks(cx),
            }
        }
        cx.core.release(cx.out);
    }

    /// Mail from a shard. Batches are formed in [`Member::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, turn: &mut Turn<'_>) {
        // A session's touch counts from when it came, not from the tick before it: after a stall those are far apart.
        turn.core.sessions.clock.advance(turn.now.mono);
        self.handle(turn, |member, cx| member.route_mail(mail, cx));
    }

    /// News of the connections to other members, and of the epoch files.
    pub fn on_peer(&mut self, news: PeerNews<'_>, turn: &mut Turn<'_>) {
        // A touch that a learner passes on counts from now, like those from the shards here.
        turn.core.sessions.clock.advance(turn.now.mono);
        self.handle(turn, |member, cx| member.route_peer_news(news, cx));
        if let PeerNews::EpochWritten { .. } | PeerNews::ListsWritten = news {
            self.handle(turn, Member::look_when_at_rest);
        }
    }

    /// A batch is on disk: for a leader that is its own acknowledgement, for a learner what it may acknowledge.
    pub fn on_batch_landed(&mut self, batch: BatchId, turn: &mut Turn<'_>) {
        turn.core.disk().land(batch, turn.now);
        self.stalls.on_batch_landed();
        self.handle(turn, Member::on_durable);
        self.handle(turn, Member::look_when_at_rest);
        self.handle(turn, |member, cx| {
            member.end_epoch_when_done(cx);
            cx.core.storage.close_durable_snapshot(cx.out);
            if let Some(epoch) = cx.core.storage.finish_replacement(cx.out) {
                member.on_published(Epoch(epoch), cx);
            }
        });
        turn.core.disk().write_next(turn.now, turn.out);
    }

    pub fn on_tick(&mut self, turn: &mut Turn<'_>) {
        turn.core.sessions.clock.advance(turn.now.mono);
        self.handle(turn, |member, cx| member.voting.tick_mesh(cx));
        self.handle(turn, Member::tick_election);
        self.handle(turn, Member::tick_stalls);
        self.handle(turn, |member, cx| {
            member.tick_membership(cx);
            member.tick_role(cx);
        });
        self.handle(turn, |member, cx| {
            member.agree_on_identity();
            member.tick_writer_notes(cx);
            member.leases.renew_as_leader(&member.role, member.service(), cx);
            member.tick_epoch_change(cx);
            member.tick_hold(cx);
            member.tick_keeper(cx);
            member.review_peers(cx.core);
        });
        self.handle(turn, |member, cx| {
            member.serve_read_only_when_due(cx);
            for link in member.links.overdue(member.settings.init_ms(), cx.now.mono) {
                member.close_link(link, cx.out); // An early learner of a server that was not elected.
            }
            member.look_when_at_rest(cx);
        });
        self.handle(turn, |member, cx| {
            member.diagnostics.tick(&member.role, &member.voting, &member.stalls, &member.settings, cx.now.mono);
            member.expiry.vouch_for_lost_observers(&mut member.role, cx);
            member.expire_sessions(cx);
            if member.orders() && !cx.core.restore.is_under_way() {
                cx.core.reap(cx.now);
            }
            let is_needed = member.role.has_learners() && member.role.learners().need_journal();
            if !is_needed && !member.learner_sync.reads_journal() && member.is_in_epoch() {
                cx.core.storage.purge_when_due(cx.core.zxids.committed, cx.now, cx.out);
            }
            member.manage_space(cx);
        });
        turn.core.storage.seal_when_idle(turn.now, turn.out);
        self.on_turn_end(turn);
    }

    /// The state that [`Effects::reload`] asked for has been read.
    pub fn on_reloaded(&mut self, reloaded: ReloadResult, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| member.reload(reloaded, cx));
        self.handle(turn, Member::look_when_at_rest);
    }

    /// The driver has carried a [`RewindOrder`](crate::replica::RewindOrder) out.
    pub fn on_rewound(&mut self, outcome: Rewound, turn: &mut Turn<'_>) {
        turn.core.on_rewound(outcome, turn.out);
        self.handle(turn, Member::finish_truncation);
        self.handle(turn, Member::look_when_at_rest);
    }

    /// News of the free space on the disk.
    pub fn on_room(&mut self, news: RoomNews, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| member.on_space_news(news, cx));
    }

    /// The operator wants another leader; see [`Replica::hand_over`](crate::replica::Replica::hand_over).
    pub fn on_hand_over(&mut self, wanted: Option<ServerId>, turn: &mut Turn<'_>) -> Result<ServerId, TransferError> {
        self.handle(turn, |member, cx| member.epoch_change.ask_successor(wanted, &mut member.role, cx))
    }

    /// See [`Replica::end_session`](crate::replica::Replica::end_session).
    pub fn on_end_session(&mut self, session: SessionId, by: &AuthIds, turn: &mut Turn<'_>) -> Ending {
        self.handle(turn, |member, cx| member.end_session(session, by, cx))
    }

    /// See [`Replica::leave`](crate::replica::Replica::leave).
    pub fn on_leave(&mut self, turn: &mut Turn<'_>) -> bool {
        self.handle(turn, Member::continue_shutdown)
    }

    /// News of the thread that reads the journal for learners.
    pub fn on_stretch(&mut self, news: StretchNews, turn: &mut Turn<'_>) {
        self.handle(turn, |member, cx| {
            if let Some(link) = member.learner_sync.on_stretch(news, &mut member.role, cx) {
                member.fall_back_to_snapshot(link, cx);
            }
        });
    }

    /// The driver has delivered all the events it had: whatever has queued becomes the next write.
    pub fn on_turn_end(&mut self, turn: &mut Turn<'_>) {
        if !self.held.is_empty() {
            self.handle(turn, Member::resume_when_due);
        }
        self.handle(turn, |member, cx| {
            if member.voting.has_appointment() {
                member.leave_role("the new list of servers gives this one another role, or another leader", cx);
            }
            member.resume_reconfig_when_due(cx);
            member.continue_epoch_change(cx);
            match &mut member.role {
                Role::Leading(leader) => cx.steps.leader(|out| leader.start_due_round(out)),
                _ => member.commit_early(cx),
            }
        });
        self.handle(turn, Member::send_proposals); // Followers first, so that their disks write while ours does.
        if let Role::Leading(leader) = &self.role {
            let Core { telemetry, zxids, .. } = &mut *turn.core;
            telemetry.ack_timer.on_turn_end(leader, zxids.proposed, turn.now.mono, &mut telemetry.metrics);
        }
        if !self.is_unadopted(turn.core) && !self.voting.is_tree_tainted() {
            turn.core.disk().start_due_snapshot(self.snapshot_epoch().0, turn.now, turn.out);
        }
        turn.core.disk().open_waiting_snapshot(turn.now, turn.out);
        turn.core.disk().write_next(turn.now, turn.out);
        turn.core.release(turn.out);
        turn.core.forget_checkpoints();
        self.requests.forget_answered(turn.core);
        self.check(turn.core);
    }

    /// Checks what always holds between two events; see [`Core::check`].
    fn check(&self, core: &Core) {
        core.check();
        assert!(core.proposals.unsent.is_empty(), "something was ordered and not sent");
        let is_alone = self.service() == Service::Everybody && !self.is_in_epoch() && self.hold.is_none();
        assert!(!is_alone, "clients are served without a leader");
        assert!(self.hold.is_none() || !self.is_in_epoch(), "a hold outlasts the beginning of an epoch");
    }

    fn route_peer_news(&mut self, news: PeerNews<'_>, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        match news {
            PeerNews::Accepted { link, port, from } => {
                self.links.note_caller(link, from, cx.now.wall);
                match port {
                    PeerPort::Election => {
                        self.links.set(link, LinkKind::Election);
                        self.voting.on_accepted(link, from, cx);
                    }
                    PeerPort::Quorum => self.accept_learner(link, from.ip(), cx),
                    PeerPort::Observers => self.accept_observer(link, from.ip(), cx),
                }
            }
            PeerNews::Connected { link } => match self.links.get(link) {
                Some(LinkKind::Election) => self.voting.on_connected(link, cx),
                Some(LinkKind::Leader) => cx.steps.learner(|out| self.role.learner().on_connected(now, out)),
                Some(LinkKind::DialCheck) => {
                    self.dial_checks.on_connected(link, now);
                    self.close_link(link, cx.out);
                }
                Some(LinkKind::Learner | LinkKind::Early { .. }) | None => {} // Closed by this server meanwhile.
            },
            PeerNews::Bytes { link, bytes } => match self.links.get(link) {
                Some(LinkKind::Election) => self.voting.on_bytes(link, bytes, cx),
                Some(LinkKind::Learner) => self.on_learner_bytes(link, bytes, cx),
                Some(LinkKind::Leader) => {
                    cx.steps.learner(|out| self.role.learner().on_bytes(bytes, now, out));
                    self.receive_writer_notes(cx);
                    for relay in self.role.learner().take_relays() {
                        self.leases.touches.on_relay(&relay, self.leases.quorum_confirmed_at(), now);
                    }
                }
                Some(LinkKind::Early { .. }) => {
                    let has_room = self.links.buffer_early(link, bytes);
                    if !has_room {
                        self.close_link(link, cx.out);
                    }
                }
                Some(LinkKind::DialCheck) | None => {} // Closed by this server meanwhile.
            },
            PeerNews::Drained { link } => match self.links.get(link) {
                Some(LinkKind::Learner) => cx.steps.master(|out| self.role.learners().on_drained(link, now, out)),
                Some(LinkKind::Leader) => self.role.following().connection.on_drained(cx.out),
                _ => {}
            },
            PeerNews::Closed { link } => match self.links.remove(link) {
                Some(LinkKind::Election) => self.voting.on_closed(link, cx),
                Some(LinkKind::Learner) => {
                    self.learner_sync.forget_stretch(link, cx.out);
                    self.role.learners().on_gone(link);
                }
                Some(LinkKind::Leader) => self.on_leader_closed(cx),
                Some(LinkKind::DialCheck) => self.dial_checks.on_failed(link),
                Some(LinkKind::Early { .. }) | None => {}
            },
            PeerNews::EpochWritten { file, epoch } => self.on_epoch_written(file, Epoch(epoch), cx),
            PeerNews::ListsWritten => {
                cx.core.storage.files_before_next_batch -= 1;
                self.stalls.on_file_written();
                if let Role::Following(following) = &mut self.role {
                    following.answer_pings(&self.settings, cx);
                }
                self.on_durable(cx);
            }
            PeerNews::OracleSays { yes } => {
                match &mut self.role {
                    Role::Leading(leader) => cx.steps.leader(|out| leader.on_oracle(yes, now, out)),
                    Role::Looking => self.voting.on_oracle(yes, cx),
                    Role::Resting | Role::Following(_) => {} // Nobody waits for this answer any more.
                }
                self.leases.renew_as_leader(&self.role, self.service(), cx);
            }
        }
    }
}

/// An effect of a protocol machine that has not been carried out yet.
#[derive(Debug)]
enum Step {
    Mesh(MeshEffect),
    Election(ElectionEffect),
    Leader(LeaderEffect),
    Learner(LearnerEffect),
    /// From the machine that has the learners: the leader, or the observer master.
    Master(MasterEffect),
    /// Count the learners' acknowledgements; see [`Leader::commit`](ringkeeper_zab::Leader::commit).
    CountAcks,
}

impl Step {
    /// The znode that the step will probably look up.
    fn path(&self) -> Option<&[u8]> {
        match self {
            Step::Learner(LearnerEffect::Proposal { record, .. } | LearnerEffect::Inform { record, .. }) => {
                txn::first_path(record)
            }
            Step::Leader(LeaderEffect::Learner(MasterEffect::Request { request, .. })) => {
                request::first_path(&request.body)
            }
            _ => None,
        }
    }

    /// Whether the step means nothing once the present role is over.
    fn is_of_role(&self) -> bool {
        !matches!(self, Step::Mesh(_) | Step::Election(_))
    }
}

/// A step of a role that is carried out even though the role has ended.
pub enum LastStep {
    SendToLearner { link: LinkId, bytes: Bytes },
    SendToLeader { bytes: Bytes },
    Commit { zxid: Zxid, record: Bytes },
}

/// The step queue between two events, when it is empty and out of reach.
pub struct IdleSteps(Option<Box<Steps>>);

impl Default for IdleSteps {
    fn default() -> IdleSteps {
        let steps =
            Steps { queue: VecDeque::new(), prefetched: 0, leader_effects: Vec::new(), learner_effects: Vec::new() };
        IdleSteps(Some(Box::new(steps)))
    }
}

/// A queue of so many steps comes from several writes, so prefetching pays.
const PREFETCH_STEPS_MIN: usize = 8;

/// First in, first out: a step that follows from another one comes behind everything that was queued before it.
pub struct Steps {
    queue: VecDeque<Step>,
    /// For so many of the next steps the znodes have been prefetched.
    prefetched: usize,
    /// Buffers, empty between two calls, kept for their capacity.
    leader_effects: Vec<LeaderEffect>,
    learner_effects: Vec<LearnerEffect>,
}

impl Steps {
    /// Calls the leader's machine, and queues its effects. The next four do the same for the other machines.
    pub fn leader<R>(&mut self, call: impl FnOnce(&mut Vec<LeaderEffect>) -> R) -> R {
        let result = call(&mut self.leader_effects);
        self.queue.extend(self.leader_effects.drain(..).map(Step::Leader));
        result
    }

    pub fn learner<R>(&mut self, call: impl FnOnce(&mut Vec<LearnerEffect>) -> R) -> R {
        let result = call(&mut self.learner_effects);
        self.queue.extend(self.learner_effects.drain(..).map(Step::Learner));
        result
    }

    pub fn master<R>(&mut self, call: impl FnOnce(&mut Vec<MasterEffect>) -> R) -> R {
        self.collect(call, Step::Master)
    }

    pub fn mesh<R>(&mut self, call: impl FnOnce(&mut Vec<MeshEffect>) -> R) -> R {
        self.collect(call, Step::Mesh)
    }

    pub fn election<R>(&mut self, call: impl FnOnce(&mut Vec<ElectionEffect>) -> R) -> R {
        self.collect(call, Step::Election)
    }

    fn collect<E, R>(&mut self, call: impl FnOnce(&mut Vec<E>) -> R, step: impl Fn(E) -> Step) -> R {
        let mut effects = Vec::new();
        let result = call(&mut effects);
        self.queue.extend(effects.into_iter().map(step));
        result
    }

    pub fn count_acks(&mut self) {
        self.queue.push_back(Step::CountAcks);
    }

    /// Takes out the steps of the role that ends. Bytes for its links still leave, and commits are still carried out:
    /// returns those, oldest first. Its other steps are dropped.
    pub fn end_role(&mut self) -> impl Iterator<Item = LastStep> + use<> {
        let (of_role, others): (VecDeque<Step>, _) = self.queue.drain(..).partition(Step::is_of_role);
        self.queue = others;
        of_role.into_iter().filter_map(|step| match step {
            Step::Leader(LeaderEffect::Learner(MasterEffect::Send { link, bytes }))
            | Step::Master(MasterEffect::Send { link, bytes }) => Some(LastStep::SendToLearner { link, bytes }),
            Step::Learner(LearnerEffect::Send { bytes }) => Some(LastStep::SendToLeader { bytes }),
            Step::Leader(LeaderEffect::Commit { zxid, record }) => Some(LastStep::Commit { zxid, record }),
            _ => None,
        })
    }

    /// Whether a commit is among the steps.
    pub fn has_commits(&self) -> bool {
        self.queue.iter().any(|step| matches!(step, Step::Leader(LeaderEffect::Commit { .. })))
    }

    /// The next step. The znodes of a long queue's steps are fetched from `tree` together.
    fn pop(&mut self, tree: &Tree) -> Option<Step> {
        if self.prefetched == 0 && self.queue.len() >= PREFETCH_STEPS_MIN {
            self.prefetched = self.queue.len().min(PREFETCHED);
            tree.prefetch(self.queue.range(..self.prefetched).filter_map(Step::path));
        }
        self.prefetched = self.prefetched.saturating_sub(1);
        self.queue.pop_front()
    }
}

/// What the replica's tests see of a member, and do to it behind its driver's back.
#[cfg(test)]
mod test_access {
    use ringkeeper_wire::base::Origin;
    use ringkeeper_zab::CommittedLog;

    use super::*;
    use crate::replica::EnsembleSettings;
    use crate::replica::member::clients::sessions::Clients;
    use crate::replica::member::learner::forwarding::creation;

    impl Member {
        /// Ends the election with this result.
        pub fn elect(&mut self, leader: ServerId, turn: &mut Turn<'_>) {
            self.handle(turn, |member, cx| member.voting.elect(leader, cx));
        }

        /// Asks the leader to open a session with this id.
        pub fn request_session(&mut self, session: SessionId, timeout_ms: i32, client: Origin, turn: &mut Turn<'_>) {
            self.handle(turn, |member, cx| {
                member.requests.send(creation(session, timeout_ms, client), member.role.learner(), cx);
            });
        }

        pub fn is_looking(&self) -> bool {
            matches!(self.role, Role::Looking)
        }

        pub fn settings(&self) -> &EnsembleSettings {
            &self.settings
        }

        pub fn clients(&self) -> &Clients {
            &self.clients
        }

        pub fn committed_log(&self) -> &CommittedLog {
            self.learner_sync.committed_log()
        }
    }
}

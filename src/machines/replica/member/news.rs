//! All news reaches a member here. It goes to the machine that it is for (`ringkeeper_zab`); the machine's effects queue, and are
//! carried out first in, first out. This file calls the others, and none of them calls it.

use ringkeeper_state::journal::BatchId;
use ringkeeper_state::mail::{Service, ToReplica};
use ringkeeper_wire::base::{LinkId, ServerId, limits};
use ringkeeper_zab::MasterEffect;

use super::links::Use;
use super::{Member, Role, Step, Turn};
use crate::replica::core::Core;
use crate::replica::room::RoomNews;
use crate::replica::{Effects, PeerNews, PeerPort, Reread, StretchNews};

impl Member {
    /// News from a shard. Batches are formed in [`Member::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, turn: &mut Turn<'_>) {
        // A sign of life counts from when it came, not from the tick before it: after a stall those are far apart.
        turn.core.hearing.advance(turn.now.mono);
        self.take_mail(mail, turn);
        self.carry_out(turn);
    }

    /// News of the connections to other members, and of the epoch files.
    pub fn on_peer(&mut self, news: PeerNews<'_>, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        // A sign of life that a learner passes on counts from now, like those from the shards here.
        turn.core.hearing.advance(now);
        if let PeerNews::Accepted { link, from, .. } = news {
            self.links.note_caller(link, from, turn.now.wall);
        }
        match news {
            PeerNews::Accepted { link, port: PeerPort::Election, from } => {
                self.links.set(link, Use::Election);
                self.steps.hear(|out| self.voting.mesh.on_accepted(link, from, now, out));
            }
            PeerNews::Accepted { link, port: PeerPort::Quorum, from } => self.on_learner(link, from.ip(), turn),
            PeerNews::Accepted { link, port: PeerPort::Observers, from } => self.on_observer(link, from.ip(), turn),
            PeerNews::Connected { link } => match self.links.get(link) {
                Some(Use::Election) => self.steps.hear(|out| self.voting.mesh.on_connected(link, now, out)),
                Some(Use::Leader) => {
                    let learner = self.role.learner();
                    self.steps.learner(|out| learner.on_connected(now, out));
                }
                Some(Use::Learner | Use::Early { .. }) | None => {} // This server has closed the link meanwhile.
            },
            PeerNews::Bytes { link, bytes } => self.on_bytes(link, bytes, turn),
            PeerNews::Drained { link } => {
                if let Some(Use::Learner) = self.links.get(link) {
                    let learners = self.role.learners();
                    self.steps.hear::<MasterEffect, _>(|out| learners.on_drained(link, now, out));
                }
            }
            PeerNews::Closed { link } => self.on_closed(link, turn),
            PeerNews::EpochWritten { file, epoch } => {
                self.on_epoch_written(file, epoch, turn);
                self.carry_out(turn);
                self.look_when_at_rest(turn);
            }
            PeerNews::ListsWritten => {
                turn.core.files_first -= 1;
                self.stalls.files_ms = 0;
                self.answer_pings(turn.core);
                self.on_durable(turn);
                self.carry_out(turn);
                self.look_when_at_rest(turn);
            }
            PeerNews::OracleSays { yes } => {
                self.on_oracle(yes, turn);
                self.renew_own_lease(turn);
            }
        }
        self.carry_out(turn);
    }

    fn on_bytes(&mut self, link: LinkId, bytes: &[u8], turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        match self.links.get(link) {
            Some(Use::Election) => {
                self.steps.hear(|out| self.voting.mesh.on_bytes(link, bytes, now, &mut self.links.ids, out));
            }
            Some(Use::Learner) => self.on_learner_bytes(link, bytes, now),
            Some(Use::Leader) => {
                let learner = self.role.learner();
                self.steps.learner(|out| learner.on_bytes(bytes, now, out));
            }
            Some(Use::Early { .. }) => self.on_early_bytes(link, bytes, turn.out),
            None => {} // Closed by this server meanwhile.
        }
    }

    /// A learner takes this server for the leader before the election is over. What it says is kept until then, as far as there
    /// is room.
    fn on_early_bytes(&mut self, link: LinkId, bytes: &[u8], out: &mut Effects) {
        if !self.links.keep_early(link, bytes) {
            self.close_link(link, out);
        }
    }

    fn on_closed(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        match self.links.remove(link) {
            Some(Use::Election) => {
                let (mesh, ids) = (&mut self.voting.mesh, &mut self.links.ids);
                self.steps.hear(|out| mesh.on_closed(link, turn.now.mono, ids, out));
                self.look_for_the_former_leader(turn.now.mono);
            }
            Some(Use::Learner) => {
                self.forget_stretch(link, turn.out);
                self.role.learners().on_gone(link);
            }
            Some(Use::Leader) => self.on_leader_closed(turn),
            Some(Use::Early { .. }) | None => {}
        }
    }

    /// A batch is on disk: for a leader that is its own acknowledgement, for a learner what it may acknowledge.
    pub fn on_batch_landed(&mut self, batch: BatchId, turn: &mut Turn<'_>) {
        turn.core.land(batch, turn.now);
        self.stalls.journal_ms = 0;
        self.on_durable(turn);
        self.carry_out(turn);
        self.look_when_at_rest(turn);
        self.carry_out(turn);
        self.end_epoch_when_done(turn);
        turn.core.close_durable_snapshot(turn.out);
        if let Some(epoch) = turn.core.settle_past(turn.out) {
            self.on_published(epoch, turn);
        }
        self.carry_out(turn);
        turn.core.write_next(turn.now, turn.out);
    }

    /// Time passes.
    pub fn on_tick(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        turn.core.hearing.advance(now);
        self.steps.hear(|out| self.voting.mesh.on_tick(now, &mut self.links.ids, out));
        self.carry_out(turn);
        self.steps.hear(|out| self.voting.election.on_tick(now, out));
        self.carry_out(turn);
        self.tick_stalls(turn);
        self.carry_out(turn);
        self.tick_admission(turn);
        self.tick_role(turn);
        self.carry_out(turn);
        self.agree_on_identity();
        self.renew_own_lease(turn);
        self.tick_hand_over(turn);
        self.carry_out(turn);
        self.serve_read_only_when_due(turn);
        for link in self.links.late(self.settings.init_ms(), now) {
            self.close_link(link, turn.out); // An early learner of a server that was not elected.
        }
        self.look_when_at_rest(turn);
        self.carry_out(turn);
        self.tick_absences(now);
        self.vouch_for_lost_observers(turn);
        self.expire_sessions(turn);
        if self.orders() && !turn.core.restore.is_under_way() {
            turn.core.reap(turn.now);
        }
        if self.stretches.is_empty() && self.is_in_epoch() {
            turn.core.purge_when_due(turn.core.last_committed, turn.now, turn.out);
        }
        self.tend_space(turn);
        self.carry_out(turn);
        turn.core.seal_when_idle(turn.now, turn.out);
        self.on_turn_end(turn);
    }

    fn tick_role(&mut self, turn: &mut Turn<'_>) {
        // While a new history gets its name on disk, the journal writes nothing. A long queue is then no fault of the disk.
        if turn.core.journal.queued_batches() > limits::JOURNAL_BATCHES_MAX && !turn.core.past.is_publishing() {
            self.leave_role("this server's disk is too far behind: more waits for it than may", turn);
        }
        match &mut self.role {
            Role::Leading(leader) => self.steps.leader(|out| leader.on_tick(turn.now.mono, out)),
            Role::Following(_) => self.tick_following(turn),
            Role::Looking => self.tick_looking(turn.now.mono),
            Role::Resting => {}
        }
    }

    /// The state that [`Effects::reload`] asked for has been read.
    pub fn on_reread(&mut self, reread: Reread, turn: &mut Turn<'_>) {
        self.reload(reread, turn);
        self.carry_out(turn);
        self.look_when_at_rest(turn);
        self.carry_out(turn);
    }

    /// News of the room on the disk.
    pub fn on_room(&mut self, news: RoomNews, turn: &mut Turn<'_>) {
        self.take_room_news(news, turn);
        self.carry_out(turn);
    }

    /// The operator wants another leader; see [`Replica::hand_over`](crate::replica::Replica::hand_over).
    pub fn on_hand_over(&mut self, wanted: Option<ServerId>, turn: &mut Turn<'_>) -> Result<ServerId, String> {
        let successor = self.ask_successor(wanted, turn);
        self.carry_out(turn);
        successor
    }

    /// See [`Replica::leave`](crate::replica::Replica::leave).
    pub fn on_leave(&mut self, turn: &mut Turn<'_>) -> bool {
        let has_left = self.keep_leaving(turn);
        self.carry_out(turn);
        has_left
    }

    /// News of the thread that reads the journal for learners.
    pub fn on_stretch(&mut self, news: StretchNews, turn: &mut Turn<'_>) {
        self.pass_stretch_on(news, turn);
        self.carry_out(turn);
    }

    /// The driver has delivered all the news it had: whatever queued becomes the next write.
    pub fn on_turn_end(&mut self, turn: &mut Turn<'_>) {
        if self.voting.appointed.is_some() {
            self.leave_role("the new list of servers gives this one another role, or another leader", turn);
        }
        self.tend_guests(turn);
        self.continue_hand_over(turn);
        self.carry_out(turn);
        self.send_proposals(turn.core); // Followers are told first, so that their disks write while ours does.
        self.carry_out(turn);
        if let Role::Leading(leader) = &self.role {
            let Core { watch, last_proposed, .. } = &mut *turn.core;
            watch.stopwatch.on_turn_end(leader, *last_proposed, turn.now.mono, &mut watch.metrics);
        }
        if !self.is_unadopted(turn.core) && !self.voting.disputes.is_tainted {
            turn.core.start_due_snapshot(self.vouched_epoch(), turn.now, turn.out);
        }
        turn.core.open_waiting_snapshot(turn.now, turn.out);
        turn.core.write_next(turn.now, turn.out);
        turn.core.release(turn.out);
        self.check(turn.core);
    }

    /// Checks what always holds between two pieces of news; see [`Core::check`].
    fn check(&self, core: &Core) {
        core.check();
        assert!(self.steps.is_empty(), "something was asked for and not carried out");
        assert!(core.proposals.unsent.is_empty(), "something was ordered and not sent");
        let is_alone = self.service == Service::Everybody && !self.is_in_epoch() && self.hand_over.is_none();
        assert!(!is_alone, "clients are served without a leader");
    }

    /// Carries out the queued steps, and those that follow from them, until none is left.
    pub fn carry_out(&mut self, turn: &mut Turn<'_>) {
        while let Some(step) = self.steps.pop(&turn.core.tree) {
            match step {
                Step::Mesh(effect) => self.on_mesh(effect, turn),
                Step::Election(effect) => self.on_election(effect, turn),
                Step::Leader(effect) => self.on_leader(effect, turn),
                Step::Learner(effect) => self.on_learner_effect(effect, turn),
                Step::Master(effect) => self.on_master(effect, turn),
                Step::Commit => {
                    self.renew_own_lease(turn);
                    let leader = self.role.leader();
                    self.steps.leader(|out| leader.commit(out));
                }
            }
        }
        turn.core.release(turn.out);
    }
}

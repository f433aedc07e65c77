//! From one role to the next.

use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_zab::{LeaderEffect, LearnerEffect, MasterEffect};

use super::links::Use;
use super::{Member, Role, Step, Turn};
use crate::replica::{PeerEffect, Reload};

impl Member {
    /// Takes the role that the election has given: leader or learner. `is_appointed`: the last leader has given it.
    pub fn take_role(&mut self, leader: ServerId, is_appointed: bool, turn: &mut Turn<'_>) {
        let early = self.links.early();
        if leader != self.settings.me {
            early.into_iter().for_each(|link| self.close_link(link, turn.out));
            return self.follow(leader, is_appointed, turn);
        }
        self.lead(turn);
        for link in early {
            if let Some(Use::Early { said, from, .. }) = self.links.remove(link) {
                self.links.set(link, Use::Learner);
                let leader = self.role.leader();
                self.steps.leader(|out| leader.on_link(link, from, turn.now.mono, out));
                self.on_learner_bytes(link, &said, turn.now.mono);
            }
        }
    }

    /// The role is over: its clients and links are closed, and the search for a leader begins.
    pub fn leave_role(&mut self, why: &str, turn: &mut Turn<'_>) {
        if matches!(self.role, Role::Resting | Role::Looking) {
            return;
        }
        tracing::warn!(code = "RK3101", why, state = self.state_name(), "role ended; looking for a leader");
        if self.settings.observer {
            // Observers wait a random time, so that they do not disturb the voters' election all at once.
            let delay_ms = self.rng.below(self.settings.observer_election_delay_ms);
            self.rests_until = turn.now.mono.plus_ms(delay_ms);
        }
        self.rests_until = self.rests_until.max(turn.now.mono.plus_ms(self.voting.disputes.pause_ms()));
        self.voting.timeline.on_lost(why, turn.now);
        why.clone_into(&mut self.voting.absences.last_end);
        self.end_role(turn);
        self.hang_up_on_all(turn);
        turn.core.give_up_publishing(turn.out);
        self.look_when_at_rest(turn);
    }

    /// Ends the role and closes its links.
    pub fn end_role(&mut self, turn: &mut Turn<'_>) {
        // Bytes that are queued on these links still leave, and commits are still carried out. All other steps are dropped.
        for step in self.steps.end_role() {
            match step {
                Step::Leader(LeaderEffect::Learner(MasterEffect::Send { link, bytes }))
                | Step::Master(MasterEffect::Send { link, bytes }) => {
                    turn.out.peer.push(PeerEffect::Send { link, bytes })
                }
                Step::Learner(LearnerEffect::Send { bytes }) => {
                    let link = self.role.following().link;
                    turn.out.peer.push(PeerEffect::Send { link, bytes });
                }
                Step::Leader(LeaderEffect::Commit { zxid, record }) => self.on_quorum(zxid, record, turn.core),
                _ => {}
            }
        }
        if let Role::Leading(leader) = std::mem::replace(&mut self.role, Role::Resting) {
            self.uncommitted = leader.into_outstanding();
        }
        // These proposals reached no follower, but they are in this server's journal.
        self.uncommitted.extend(turn.core.proposals.unsent.drain(..));
        self.idle_since = turn.now.mono;
        self.voting.asked = None;
        self.voting.election.resign();
        self.voting.mesh.set_looking(false);
        let links: Vec<LinkId> = self.links.of_role();
        links.into_iter().for_each(|link| self.close_link(link, turn.out));
    }

    /// Begins to vote once nothing is on its way to the disk: then memory, disk and vote agree.
    pub fn look_when_at_rest(&mut self, turn: &mut Turn<'_>) {
        let core = &mut turn.core;
        let at_rest = core.journal.is_idle() && self.epochs.are_written() && core.files_first == 0 && !core.failed;
        // Even an empty history gets a batch first: an epoch without one is damage to the next start.
        let at_rest = at_rest && (core.has_landed || core.is_damaged());
        if !matches!(self.role, Role::Resting) || !at_rest || turn.now.mono < self.rests_until {
            return;
        }
        if !core.past.is_same() {
            return core.read_if_apart(turn.out);
        }
        if self.voting.disputes.is_tainted {
            return core.read_again(Reload::All, turn.out);
        }
        if core.snapshots.space.bars_a_role() {
            return;
        }
        // An observer that does not log goes on from what it has in memory. If a leader without a quorum has put something
        // there that was never committed, the next one cuts it, and the observer asks for a snapshot.
        let logs = self.settings.logs();
        let last = if logs { core.journal.last_durable() } else { core.last_proposed };
        let current = self.epochs.current;
        if last.epoch() > current && self.may_vote && logs {
            // A synchronization that did not get as far as its epoch: nothing of it was acknowledged. Without it, this
            // server is the voter that it was before (spec: quorum 1, 25 E-1).
            tracing::warn!(code = "RK3202", %last, epoch = current, "cutting what belongs to an epoch never adopted");
            return core.read_again(Reload::Below(Zxid(Zxid::begin_of(current + 1).0 - 1)), turn.out);
        }
        core.last_proposed = last;
        // The next leader decides whether the logged transactions are committed or cut.
        for (zxid, record) in std::mem::take(&mut self.uncommitted) {
            self.history.push(zxid, record);
        }
        let announced = self.hand_over.as_ref().map(|it| it.successor.unwrap_or(self.voting.election.vote().leader));
        if let Some(leader) = announced.or(self.voting.appointed.take().filter(|_| self.may_vote)) {
            self.voting.election.appoint(leader);
            return self.take_role(leader, true, turn);
        }
        self.role = Role::Looking;
        core.watch.metrics.count(Counter::LookingCount);
        let durable = core.durable().filter(|_| self.may_vote);
        let on_disk = durable.as_ref().map(|it| tracing::field::display(it.through()));
        tracing::info!(on_disk, epoch = current, "looking for a leader");
        self.look(durable.as_ref(), turn.now.mono);
    }

    /// An epoch began: its first zxid carries no transaction, but clients see it (as the reference's leader shows it),
    /// unless they have seen more of the epoch already.
    pub fn release_epoch(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        let (core, begin) = (&mut turn.core, Zxid::begin_of(epoch));
        if begin > core.last_released {
            core.waiting.begin_epoch(begin);
        }
        core.last_committed = core.last_committed.max(begin);
        self.activate_through(turn.core.last_committed, None, turn);
        self.release_view(turn);
        turn.core.release(turn.out);
    }

    /// The epoch has begun for this server, so its elections were a success.
    pub fn note_available(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        (self.vain_terms, self.masters.vain, self.stalls.terms) = (0, 0, 0);
        self.stalls.avoids_reading = false;
        self.voting.disputes.end();
        let gone_ms = turn.now.mono.millis_since(self.idle_since);
        self.voting.timeline.on_epoch(epoch, self.voting.election.vote().leader, gone_ms, turn.now);
        let metrics = &mut turn.core.watch.metrics;
        metrics.add(Basic::UnavailableTime, gone_ms);
        if self.leads() {
            metrics.add(Basic::LeaderUnavailableTime, gone_ms);
        }
    }
}

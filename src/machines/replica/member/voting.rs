//! The election of a leader, and the connections that carry its votes.

use std::sync::Arc;

use ringkeeper_state::journal::Durable;
use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Basic;
use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_zab::{Election, ElectionEffect, Mesh, MeshEffect, View};

use super::absences::Absences;
use super::admission::Admission;
use super::disputes::Disputes;
use super::identity::Identities;
use super::links::Use;
use super::timeline::Timeline;
use super::{Member, Role, Turn};
use crate::replica::{EmptyDisk, EnsembleSettings, PeerEffect};

pub struct Voting {
    pub election: Election,
    pub mesh: Mesh,
    /// The next list of servers, if the history has one (`membership.rs`).
    pub logged: Option<Arc<View>>,
    /// The version of a newer list that the start has found in the data, and that does not count.
    pub disowned: Option<i64>,
    /// A new list of servers or a failed TRUNC ends the present role. The next one is taken under this leader, without an election.
    pub appointed: Option<ServerId>,
    /// The follower that this leader has asked to lead next, and when (`succession.rs`).
    pub asked: Option<(ServerId, Instant)>,
    /// When this server last began to vote.
    pub since: Instant,
    /// How long the last election took, in milliseconds.
    pub took_ms: u64,
    pub timeline: Timeline,
    pub absences: Absences,
    pub admission: Admission,
    pub identities: Identities,
    pub disputes: Disputes,
}

impl Voting {
    pub fn new(settings: &EnsembleSettings, now: Instant) -> Voting {
        Voting {
            election: Election::new(settings.me, settings.view.clone(), settings.election, now),
            mesh: Mesh::new(settings.me, settings.view.clone(), settings.mesh()),
            logged: None,
            disowned: None,
            appointed: None,
            asked: None,
            since: now,
            took_ms: 0,
            timeline: Timeline::default(),
            absences: Absences::default(),
            admission: Admission::default(),
            identities: Identities::default(),
            disputes: Disputes::default(),
        }
    }
}

impl Member {
    /// Begins to vote. `last`: proof of what is on disk; `None`: this server has no history to vote with.
    pub fn look(&mut self, last: Option<&Durable>, now: Instant) {
        self.voting.since = now;
        self.voting.mesh.set_looking(true);
        // Nothing in epoch 0 is what a new server says, and empty voters would found an ensemble on that word.
        let is_not_new = last.is_none() && self.settings.empty_disk == EmptyDisk::IsNotNew;
        let current = self.epochs.current.max(is_not_new.into());
        let is_newcomer = self.is_newcomer && self.settings.view.is_voter(self.settings.me);
        if last.is_some() && is_newcomer {
            tracing::info!(
                "the disk is empty: in case it replaces another one, this server votes only if all voters say that they have nothing. \
                 If this ensemble is to begin without all of them, or from a standalone server, create the file `initialize` in dataDir \
                 and start again"
            );
        }
        let election = &mut self.voting.election;
        self.steps.hear(|out| match last {
            Some(_) if is_newcomer => election.look_as_newcomer(now, out),
            last => election.look(last.filter(|_| !self.is_newcomer), current, now, out),
        });
        self.look_for_the_former_leader(now);
    }

    /// An election does not wait for a leader that has closed its connections.
    pub fn look_for_the_former_leader(&mut self, now: Instant) {
        let Voting { election, mesh, .. } = &mut self.voting;
        if election.former_leader().is_some_and(|leader| mesh.has_lost(leader)) {
            self.steps.hear(|out| election.on_leader_lost(now, out));
        }
    }

    pub fn on_mesh(&mut self, effect: MeshEffect, turn: &mut Turn<'_>) {
        let (now, election) = (turn.now.mono, &mut self.voting.election);
        match effect {
            MeshEffect::Dial { link, to, timeout_ms } => {
                self.links.set(link, Use::Election);
                turn.out.peer.push(PeerEffect::Dial { link, to, timeout_ms });
            }
            MeshEffect::Send { link, bytes } => turn.out.peer.push(PeerEffect::Send { link, bytes }),
            MeshEffect::Close { link } => self.close_link(link, turn.out),
            MeshEffect::Notification { from, notification } => {
                if let Some(view) = election
                    .newer_view(from, &notification)
                    .filter(|_| matches!(self.role, Role::Looking) && turn.core.files_first == 0)
                {
                    self.activate(Arc::new(view), turn);
                    self.look(turn.core.durable().filter(|_| self.may_vote).as_ref(), now);
                }
                self.on_role_told(from, notification.state);
                self.welcome(self.voting.election.guests(from, &notification), turn);
                if !matches!(self.role, Role::Looking) || !self.is_for_an_opponent(&notification) {
                    self.steps.hear(|out| self.voting.election.on_notification(from, notification, now, out));
                }
            }
            MeshEffect::Gone { voters } => self.steps.hear(|out| election.on_reach(voters, now, out)),
        }
    }

    pub fn on_election(&mut self, effect: ElectionEffect, turn: &mut Turn<'_>) {
        let (now, mesh, ids) = (turn.now.mono, &mut self.voting.mesh, &mut self.links.ids);
        match effect {
            ElectionEffect::Send { to, bytes } => self.notify(to, bytes, now),
            ElectionEffect::ConnectAll => self.steps.hear(|out| mesh.connect_all(now, ids, out)),
            ElectionEffect::Decided { leader, .. } => self.on_decided(leader, turn),
            ElectionEffect::AskOracle => turn.out.peer.push(PeerEffect::AskOracle),
            ElectionEffect::VoterLooks { voter, has_better } => self.on_voter_looks(voter, has_better, turn),
        }
    }

    /// Time passes in an election.
    pub fn tick_looking(&mut self, now: Instant) {
        let question = Stamp::of(self.identity()).on_notification(&self.voting.election.question()).into();
        self.steps.hear(|out| self.voting.mesh.ask_the_silent(&question, now, &mut self.links.ids, out));
    }

    #[cfg(test)]
    pub fn elect(&mut self, leader: ServerId) {
        self.steps.hear(|out| self.voting.election.elect(leader, out));
    }

    /// The oracle's answer goes to the machine that asked: the leader, or the election.
    pub fn on_oracle(&mut self, yes: bool, turn: &mut Turn<'_>) {
        match &mut self.role {
            Role::Leading(leader) => self.steps.leader(|out| leader.on_oracle(yes, turn.now.mono, out)),
            Role::Looking => self.steps.hear(|out| self.voting.election.on_oracle(yes, out)),
            Role::Resting | Role::Following(_) => {} // Nobody waits for this answer any more.
        }
    }

    /// The election is over.
    pub fn on_decided(&mut self, leader: ServerId, turn: &mut Turn<'_>) {
        if !matches!(self.role, Role::Looking) {
            return; // A server with a role decides again when it hears of a better one, and keeps its role.
        }
        let took_ms = turn.now.mono.millis_since(self.voting.since);
        self.voting.took_ms = took_ms;
        turn.core.watch.metrics.add(Basic::ElectionTime, took_ms);
        self.voting.mesh.set_looking(false);
        tracing::info!(leader = %leader, took_ms, "elected");
        self.serve_clients(Service::Nobody, turn); // Read-only clients now look for a server that has a leader.
        self.take_role(leader, false, turn);
    }

    /// A voter looks for a leader while this server has a role.
    fn on_voter_looks(&mut self, voter: ServerId, has_better: bool, turn: &mut Turn<'_>) {
        tracing::debug!(server = %voter, has_better, "a voter looks for a leader");
        match &mut self.role {
            Role::Leading(leader) => {
                self.steps.leader(|out| leader.on_voter_looks(voter, has_better, turn.now.mono, out));
            }
            // A leader that begins a new epoch does not vote. If it does, it has restarted.
            Role::Following(following)
                if (has_better || following.is_return) && following.leader() == voter && following.epoch() < 0 =>
            {
                if following.learner.is_dialling() && following.vigil.is_unanswered() {
                    self.miss_leader(turn.now.mono);
                }
                self.leave_role("the server that was elected does not lead: it is in an election", turn);
            }
            _ => {}
        }
    }
}

//! Simulates an operator who runs `end-session` on random members while faults are injected.
//!
//! A member may report success only after the end of the session is committed (invariant 59).

use ringkeeper_machines::replica::{EndAt, Ending};
use ringkeeper_wire::base::{AuthIds, Id, SessionId, Zxid};

use super::Sabotage;
use super::machine::Machine;
use super::world::{Cluster, WorldEvent};
use crate::failure::{Failure, violation};

/// An `end-session` request that has not been confirmed yet.
pub(super) struct AwaitedEnd {
    /// The member that got the request, and its incarnation at that time.
    at: (usize, u32),
    session: SessionId,
    /// The replica's last proposed zxid when it first saw that the session was gone. The replica confirms the end once
    /// this zxid is committed.
    gone_by: Option<Zxid>,
}

impl<M: Machine> Cluster<M> {
    /// Whether this run uses `end-session`: one ensemble run in eight, and those with the bug `EndsBeforeCommit`.
    pub(super) fn ends_sessions(&self) -> bool {
        let is_drawn = matches!(self.options.seed % 16, 2 | 5);
        self.options.sabotage.map_or(is_drawn, |it| it == Sabotage::EndsBeforeCommit) && self.ground_truth.is_ensemble
    }

    /// Ends a random client's session through a random member, and schedules the next attempt.
    pub(super) fn end_a_session(&mut self) -> Result<(), Failure> {
        if self.liveness.faults_ended() {
            return Ok(());
        }
        let next = self.rng.below(self.plan.fault_interval_us);
        self.schedule_in(next, WorldEvent::EndSession);
        let (member, client) = (self.rng.index(self.members.len()), self.rng.index(self.clients.len()));
        let runs = self.members[member].server.as_ref().is_some_and(|it| it.replica_paused_until() <= self.now_us);
        // A steady client is one whose connection the election checks expect to survive.
        if !runs || self.plan.is_steady(client) {
            return Ok(());
        }
        self.end_session_of(client, member)
    }

    pub(super) fn end_session_of(&mut self, client: usize, member: usize) -> Result<(), Failure> {
        let (session, mut ending) = (SessionId(self.clients[client].session), None);
        // Exempt the session from the check for early expiry. This is undone below if the member refuses.
        let is_first_try = self.ground_truth.commits.ended_by_operator.insert(session.0);
        let end_at = EndAt::now_if(self.ground_truth.commits.operator_ends_at_once);
        self.replica_turn(member, |machine, now, out| {
            let by = AuthIds::from(vec![Id::new("super", "")]);
            ending = machine.replica().map(|replica| replica.end_session(session, &by, end_at, now, out));
            machine.on_turn_end(now, out);
        })?;
        self.trace(|| format!("member {member} is to end session {session}: {ending:?}"));
        if let Some(Ending::Begun { .. }) = ending {
            let at = (member, self.members[member].incarnation);
            self.awaited_end = Some(AwaitedEnd { at, session, gone_by: None });
        } else if is_first_try {
            self.ground_truth.commits.ended_by_operator.remove(&session.0);
        }
        Ok(())
    }

    /// If the member now confirms the awaited end of a session, checks that this end is committed.
    pub(super) fn check_session_end(&mut self, member: usize) -> Result<(), Failure> {
        let is_premature = self.is_sabotaged(Sabotage::EndsBeforeCommit);
        let this = &mut self.members[member];
        let awaited =
            self.awaited_end.as_mut().filter(|it| it.at == (member, this.incarnation) && !this.has_lost_power());
        let Some(AwaitedEnd { session, gone_by, .. }) = awaited else { return Ok(()) };
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return Ok(()) };
        // The injected bug confirms as soon as the end is proposed.
        if !(replica.has_session_ended(*session, gone_by) || is_premature && gone_by.is_some()) {
            return Ok(());
        }
        let (session, committed) = (*session, replica.last_committed());
        self.awaited_end = None;
        self.summary.ended_sessions += 1;
        let expired = self.ground_truth.check_commit(&format!("member {member}, to the operator,"), committed.0)?;
        self.check_expired(expired)?;
        match self.ground_truth.commits.model.session(session.0) {
            Some(_) => Err(violation!([59], "member {member} reports that session {session} has ended, but it exists")),
            None => Ok(()),
        }
    }
}

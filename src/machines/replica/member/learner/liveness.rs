//! Detects on a learner that the leader has failed. When the leader is silent, the learner asks the voters on their
//! election ports whether they still reach it. The failure detector (`zab/detector/`) then decides whether to wait,
//! reconnect or start an election. `zab/links.md` has the rules.

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::codec::vote::Notification;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::detector::{Cause, FalseAlarms, Probe, Situation, Verdict, timers, verdict};
use ringkeeper_zab::sessions::Ability;

use super::digests::resync_if_quorum_remains;
use super::following::Following;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::LivenessHandler;
use crate::replica::member::role::RoleExit;

impl LivenessHandler<'_> {
    /// Checks the leader's silence. Returns an error if this member must leave its role.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let now = cx.now.mono;
        let probe = self.next_probe(now);
        let is_overdue = if self.following.is_up_to_date() {
            self.following.learner.is_overdue(self.false_alarms.timeout_ms(), now)
        } else {
            // Before UPTODATE, only probes detect a failure. If they fail while data is being transferred, ask the
            // voters before leaving, because a new link would restart the transfer. In the other phases, the `match`
            // below leaves at once.
            probe == Probe::GiveUp && self.following.learner.is_transferring()
        };
        if is_overdue {
            self.ask_voters_for_leader(cx);
            return self.carry_out_verdict(cx);
        }
        self.following.suspicion.end();
        match probe {
            // The leader is alive. If the digests have differed, this may be the time to fetch its snapshot.
            Probe::Wait => resync_if_quorum_remains(self.following, self.ensemble, cx),
            Probe::Ask => {
                let question = self.ensemble.voting.election().question();
                self.ensemble.voting.notify(self.following.source(), &question, &self.ensemble.settings, cx);
                Ok(())
            }
            Probe::GiveUp => Err(self.leave_silent_leader("the leader does not answer".to_owned(), cx)),
        }
    }

    /// Rule S5: before UPTODATE, a learner probes a silent leader on its election port, and gives up without an answer.
    fn next_probe(&mut self, now: Instant) -> Probe {
        let LivenessHandler { following, ensemble, false_alarms } = self;
        // An Apache leader may pause for garbage collection while its kernel still accepts connections. If this server
        // left, that leader would wait for it until initLimit. So once connected to an Apache leader, start probing
        // only after `syncLimit` of silence.
        let may_pause_for_gc = ensemble.follows_apache(&following.learner) && !following.learner.is_dialling();
        let needs_probe = if following.is_up_to_date() {
            false
        } else if may_pause_for_gc {
            following.learner.silent_ms(now) >= ensemble.settings.sync_ms()
        } else {
            // While waiting for UPTODATE, probe even if the link is not silent. A leader that can send but not receive
            // keeps pinging, but will never send UPTODATE.
            let awaits_up_to_date = following.learner.awaits_up_to_date() && mark("a leader is probed before UPTODATE");
            awaits_up_to_date || following.learner.silent_ms(now) >= timers::PROBE_INTERVAL_MS
        };
        if !needs_probe {
            following.probes.on_leader_alive();
            return Probe::Wait;
        }
        // Allow more time on a slow network, and after each failed attempt to follow.
        let probe_timeout_ms = timers::probing_ms(false_alarms.configured_ms(), ensemble.voting.mesh().distance_ms())
            + ensemble.connector.failed_attempts() as u64 * timers::PROBE_INTERVAL_MS;
        following.probes.on_leader_silent(probe_timeout_ms, now)
    }

    /// At each tick while the leader is overdue.
    fn ask_voters_for_leader(&mut self, cx: &mut Context<'_>) {
        let leader = self.following.source();
        if self.following.suspicion.since().is_none() {
            tracing::info!(%leader, "the leader is silent: asking the voters whether they still reach it");
            self.ensemble.voting.reset_mesh_evidence();
        }
        let is_question_due = self.following.suspicion.on_overdue(cx.now.mono);
        if is_question_due {
            let election = self.ensemble.voting.election();
            // Both messages ask whom the voter follows. `suspicion_of` adds that this member has lost the leader. That
            // matters only if this member could vote for a new one.
            let question = if is_elector(self.following, self.ensemble) {
                election.suspicion_of(leader)
            } else {
                election.question()
            };
            self.ensemble.notify_voters(&question, cx);
        }
        self.ensemble.voting.ask_silent_voters(cx);
        self.ensemble.voting.redial_hanging(cx);
    }

    pub(crate) fn on_notification(
        &mut self,
        from: ServerId,
        notification: &Notification,
        cx: &mut Context<'_>,
    ) -> Result<(), RoleExit> {
        if !self.ensemble.voting.election().candidates().is_voter(from) {
            return Ok(());
        }
        let situation = situation(self.following, self.ensemble, self.false_alarms);
        self.following.suspicion.on_notification(from, notification, &situation, cx.now.mono);
        self.carry_out_verdict(cx)
    }

    fn carry_out_verdict(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let situation = situation(self.following, self.ensemble, self.false_alarms);
        match verdict(&self.following.suspicion, &situation, cx.now.mono) {
            Verdict::Wait => Ok(()),
            Verdict::DialAgain => {
                // Reconnect without an election. An observer with a master looks for another master instead.
                if !situation.has_observer_master() {
                    self.ensemble.voting.reappoint_leader();
                }
                Err(RoleExit::holding_clients("the connection to the leader is silent, though the network works"))
            }
            Verdict::Elect(Cause::EpochOver) => {
                Err(RoleExit::holding_clients("the leader is silent, and its epoch is over"))
            }
            Verdict::Elect(Cause::Silence) => {
                let why = format!("the leader sent nothing for {} ms", self.following.learner.silent_ms(cx.now.mono));
                Err(self.leave_silent_leader(why, cx))
            }
        }
    }

    /// Returns the reason to leave a silent leader. Also records the silence, which may affect the leader timeout and
    /// the next election.
    pub(crate) fn leave_silent_leader(&mut self, why: String, cx: &mut Context<'_>) -> RoleExit {
        let source = self.following.source();
        if self.following.is_up_to_date() {
            self.false_alarms.on_leader_left(source, self.following.suspicion.since().unwrap_or(cx.now.mono));
        }
        if source == self.ensemble.voting.leader() {
            self.ensemble.voting.on_leader_silent(cx);
        }
        RoleExit::holding_clients(why)
    }

    /// Retries a failed connection attempt. If an established link has closed, leaves the leader at once (rule S4).
    pub(crate) fn on_link_closed(&mut self, now: Instant) -> Result<(), RoleExit> {
        let LivenessHandler { following, ensemble, .. } = self;
        // An appointed leader, as in a handover, may not have taken its role yet. It then accepts the connection and
        // closes it. Treat that as a failed attempt, and retry.
        let connected_too_early = following.connection.is_appointed() && !following.knows_epoch();
        if !following.learner.is_dialling() && !connected_too_early {
            return Err(RoleExit::holding_clients("the connection to the leader is gone"));
        }
        // An Apache leader opens its quorum port only some time after its election. So while its election port is up,
        // failed attempts do not count towards the retry limit. The deadline and the probes still apply.
        let mesh = ensemble.voting.mesh();
        let source = following.source();
        let is_running = source == ensemble.voting.leader() && !mesh.has_lost(source) && !mesh.is_down(source);
        if following.learner.is_dialling() && is_running && mark("a late leader is dialled on") {
            following.connection.forget_attempts();
        }
        let tries_again = following.connection.on_dial_failed(now, ensemble.settings.timeouts.leader_connect_delay_ms);
        if tries_again { Ok(()) } else { Err(RoleExit::holding_clients("this server cannot connect to the leader")) }
    }

    /// Handles a vote that shows that `voter` is in an election. If this member is waiting to join that very server,
    /// and the server is not going to lead, the wait ends. `has_better`: the vote is for a better candidate than the
    /// one elected here.
    pub(crate) fn on_voter_looks(
        &mut self,
        voter: ServerId,
        has_better: bool,
        cx: &mut Context<'_>,
    ) -> Result<(), RoleExit> {
        let following = &*self.following;
        let is_awaited_leader = voter == following.source() && !following.knows_epoch();
        // An appointed leader skips the election. If it votes nevertheless, it has lost the appointment, as by a
        // restart.
        let will_not_lead = has_better || following.connection.is_appointed();
        if !(is_awaited_leader && will_not_lead) {
            return Ok(());
        }
        if following.learner.is_dialling()
            && following.probes.has_missed_one()
            && mark("an elected server votes and answers no probe")
        {
            // The server sends votes but answers no probe, so it may be unable to receive. Keep it from winning again.
            self.ensemble.voting.on_leader_silent(cx);
        }
        Err(RoleExit::holding_clients("the server that was elected does not lead: it is in an election"))
    }
}

fn situation<'a>(following: &Following, ensemble: &'a Ensemble, false_alarms: &FalseAlarms) -> Situation<'a> {
    Situation {
        me: ensemble.settings.me,
        view: &ensemble.settings.view,
        has_oracle: ensemble.settings.election.has_oracle,
        leader: ensemble.voting.leader(),
        source: following.source(),
        epoch: following.epoch(),
        is_up_to_date: following.is_up_to_date(),
        is_elector: is_elector(following, ensemble),
        can_rejoin: following.learner.leader_ability() == Ability::Full,
        recovery_ms: ensemble.voting.mesh().recovery_ms(following.source()),
        leader_timeout_ms: false_alarms.timeout_ms(),
        hold_ms: ensemble.tuning.hold_ms,
    }
}

/// Whether an election may need this member's vote.
fn is_elector(following: &Following, ensemble: &Ensemble) -> bool {
    if ensemble.settings.observer {
        // A new list of servers may have made this observer a voter.
        ensemble.settings.reconfig.is_some() && following.is_up_to_date()
    } else {
        following.is_up_to_date() || ensemble.voting.election().has_vote()
    }
}

//! Election diagnostics for operators: the recent elections and their causes, why there is no quorum, and how many
//! clients were refused. Nothing here affects the protocol.

use std::sync::Arc;

use ringkeeper_state::mail::metrics::Basic;
use ringkeeper_state::mail::{Elected, ElectionKind, ElectionReport, Sighting};
use ringkeeper_wire::base::{Epoch, Instant, Now, PeerAddress, ServerId, WallMs};
use ringkeeper_zab::View;

use super::attendance::Attendance;
use super::stalls::DiskStalls;
use super::voting::Voting;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::leader::rejoins::Rejoins;
use crate::replica::member::role::Role;

const WARN_EVERY_MS: u64 = 5_000;

/// Every healthy voter answers within this time of an election.
pub(super) const VOTER_REPLY_TIMEOUT_MS: u64 = 1_000;

/// How many elections are remembered.
const ELECTIONS_KEPT: usize = 64;

const RESTORED: &str = "a backup was restored";

#[derive(Default)]
pub(crate) struct Diagnostics {
    /// Detects learners that keep rejoining this server.
    pub rejoins: Rejoins,
    timeline: Timeline,
    attendance: Attendance,
    /// When this server last had a role, or started.
    without_role_since: Instant,
    /// When a tick first found this member outside an epoch. `None` while it is in an epoch.
    no_quorum_since: Option<Instant>,
    /// When the missing quorum was last logged.
    warned_at: Instant,
    /// Why the last role has ended.
    last_role_end_reason: String,
    /// Why the last connection attempt to a leader has failed.
    last_connect_error: Option<String>,
    /// The number of clients refused since the last warning about them.
    refused_client_count: u64,
    /// The first tick that saw a nonzero `refused_client_count`.
    counted_since: Option<Instant>,
}

impl Diagnostics {
    pub(crate) fn new(now: Instant) -> Diagnostics {
        Diagnostics { without_role_since: now, ..Diagnostics::default() }
    }

    pub(crate) fn elections(&self) -> Arc<Vec<ElectionReport>> {
        self.timeline.0.clone()
    }

    pub(crate) fn sightings(&self) -> Arc<Vec<Sighting>> {
        self.attendance.sightings.clone()
    }

    /// Records an unplanned end of the role.
    pub(crate) fn on_role_lost(&mut self, why: &str, now: Now) {
        self.timeline.on_lost(why, now);
        why.clone_into(&mut self.last_role_end_reason);
    }

    pub(crate) fn on_role_ended(&mut self, now: Instant) {
        self.without_role_since = now;
        self.rejoins = Rejoins::default();
    }

    pub(crate) fn on_restored(&mut self, now: Now) {
        self.timeline.current_election(RESTORED, ElectionKind::Restore, now.wall);
    }

    /// Call when a snapshot arrives from `leader`. If the last election is finished and chose that same leader, this
    /// member never lost its role by a failure. The snapshot then means that the leader has restored a backup, which is
    /// recorded as the cause of the new epoch.
    pub(crate) fn on_snapshot(&mut self, leader: ServerId, now: Now) {
        if self.timeline.0.last().and_then(|last| last.elected).is_some_and(|elected| elected.leader == leader) {
            tracing::info!(%leader, "{RESTORED} at the leader: its data replace this server's");
            self.on_restored(now);
        }
    }

    pub(crate) fn on_epoch_begun(&mut self, epoch: Epoch, leader: ServerId, role: &Role, cx: &mut Context<'_>) {
        let idle_ms = cx.now.mono.millis_since(self.without_role_since);
        self.timeline.on_epoch(epoch, leader, idle_ms, cx.now);
        let metrics = cx.core.metrics();
        metrics.add(Basic::UnavailableTime, idle_ms);
        if role.leads() {
            metrics.add(Basic::LeaderUnavailableTime, idle_ms);
        }
    }

    pub(crate) fn on_dial_failed(&mut self, why: &str) {
        self.last_connect_error = Some(why.to_owned());
    }

    pub(crate) fn on_clients_refused(&mut self, clients: u64) {
        self.refused_client_count += clients;
    }

    pub(crate) fn tick(&mut self, role: &Role, ensemble: &Ensemble, stalls: &DiskStalls, now: Now) {
        self.attendance.tick(role, ensemble, now);
        self.warn_of_refused_clients(now.mono);
        self.warn_of_no_quorum(role, ensemble, stalls, now.mono);
    }

    fn warn_of_refused_clients(&mut self, now: Instant) {
        if self.refused_client_count == 0 {
            return;
        }
        let counted_since = *self.counted_since.get_or_insert(now);
        if now.millis_since(counted_since) >= WARN_EVERY_MS {
            let clients = std::mem::take(&mut self.refused_client_count);
            self.counted_since = None;
            tracing::warn!(
                code = "RK4020",
                clients,
                "clients were refused in the last 5 s: this server is not serving"
            );
        }
    }

    fn warn_of_no_quorum(&mut self, role: &Role, ensemble: &Ensemble, stalls: &DiskStalls, now: Instant) {
        if role.is_in_epoch() {
            self.no_quorum_since = None;
            self.last_connect_error = None;
            return;
        }
        let since = *self.no_quorum_since.get_or_insert(now);
        if now.millis_since(self.warned_at.max(since)) >= WARN_EVERY_MS
            && let Some(why) = self.why_no_quorum(role, ensemble, stalls, now)
        {
            self.warned_at = now;
            tracing::warn!(code = "RK3110", "no quorum for {} s: {why}", now.millis_since(since) / 1000);
        }
    }

    /// Explains why this member has no quorum. `None` if it has one, is synchronizing, or has only just started to
    /// vote.
    pub(crate) fn why_no_quorum(
        &self,
        role: &Role,
        ensemble: &Ensemble,
        stalls: &DiskStalls,
        now: Instant,
    ) -> Option<String> {
        if role.is_in_epoch() {
            return None;
        }
        let Ensemble { settings, voting, .. } = ensemble;
        let view = &settings.view;
        let last_role_suffix = match self.last_role_end_reason.as_str() {
            "" => String::new(),
            why => format!("; this server last stopped leading or following because {why}"),
        };
        match role {
            Role::Looking if voting.looking_ms(now) >= VOTER_REPLY_TIMEOUT_MS => {
                Some(describe_voters(voting, view, now))
            }
            Role::AwaitingDisk if stalls.is_stalled() => Some("this server waits for its own disk".to_owned()),
            Role::Following(following) if !following.knows_epoch() => {
                let why = self.last_connect_error.as_deref().unwrap_or("no answer");
                let leader = following.source();
                let at = join_addresses(following.connection.addresses());
                Some(format!(
                    "an election has succeeded, but server {leader} ({at}) has not accepted this server as a \
                     learner: {why}{last_role_suffix}"
                ))
            }
            Role::Leading(leader) if !leader.is_synchronizing() => {
                let at = join_addresses(&settings.own().quorum_addresses());
                Some(format!("this server is elected, but no other voter has connected to {at}{last_role_suffix}"))
            }
            Role::Leading(leader) => {
                let connected = Vec::from_iter(leader.learners().servers().map(|(_, id)| format!("server {id}")));
                Some(format!(
                    "this server is elected, but a quorum has not synchronized with it yet; connected so far: {}",
                    connected.join(", ")
                ))
            }
            _ => None,
        }
    }
}

/// Describes how many voters answer, and why the others are unreachable or cannot vote.
fn describe_voters(voting: &Voting, view: &View, now: Instant) -> String {
    let mut answering_count = 0;
    let mut remarks = String::new();
    for member in view.members.values().filter(|member| view.is_voter(member.id)) {
        let absence = voting.mesh().absence(member.id, now);
        answering_count += usize::from(absence.is_none());
        let has_no_vote = voting.election().is_without_history(member.id);
        if let Some(why) = absence.or(has_no_vote.then_some("it has no data to vote with")) {
            remarks += &format!("; server {} ({}): {why}", member.id, join_addresses(&member.election_addresses()));
        }
    }
    format!("{answering_count} of {} voters answer{remarks}", view.voters().count())
}

fn join_addresses(addresses: &[PeerAddress]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The last elections, oldest first. Reports share the list, so a survey does not copy it.
#[derive(Default)]
struct Timeline(Arc<Vec<ElectionReport>>);

impl Timeline {
    /// The role has ended. If no epoch has begun since the last such end, this is still the same election.
    fn on_lost(&mut self, cause: &str, now: Now) {
        self.current_election(cause, ElectionKind::Unplanned, now.wall);
    }

    /// An epoch has begun for this member, which was without a role for `idle_ms`.
    fn on_epoch(&mut self, epoch: Epoch, leader: ServerId, idle_ms: u64, now: Now) {
        // If `on_lost` has already recorded this election, the cause given there stays, and `cause` is ignored.
        let (cause, kind) = match self.0.is_empty() {
            true => ("this server started", ElectionKind::Unplanned),
            false => ("a planned hand-over", ElectionKind::Handover),
        };
        let election = self.current_election(cause, kind, WallMs(now.wall.0.saturating_sub_unsigned(idle_ms)));
        let took_ms = now.wall.0.saturating_sub(election.began.0).max(0) as u64;
        election.elected = Some(Elected { epoch: epoch.0, leader, took_ms });
    }

    /// The election that is going on. If there is none, one begins.
    fn current_election(&mut self, cause: &str, kind: ElectionKind, began: WallMs) -> &mut ElectionReport {
        let elections = Arc::make_mut(&mut self.0);
        if elections.last().is_none_or(|last| last.elected.is_some()) {
            let former = elections.last().and_then(|last| last.elected).map(|elected| elected.leader);
            if elections.len() == ELECTIONS_KEPT {
                elections.remove(0);
            }
            elections.push(ElectionReport { began, cause: cause.into(), kind, former, elected: None });
        }
        elections.last_mut().expect("one is open")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_keeps_its_first_cause_and_old_ones_are_forgotten() {
        let at = |ms| Now { wall: WallMs(ms), ..Now::default() };
        let mut timeline = Timeline::default();
        timeline.on_epoch(Epoch(1), ServerId(3), 10, at(10));
        timeline.on_lost("the leader is gone", at(100));
        timeline.on_lost("the next one does not answer", at(150));
        timeline.on_epoch(Epoch(2), ServerId(2), 30, at(180));
        let elected = Some(Elected { epoch: 2, leader: ServerId(2), took_ms: 80 });
        let cause = "the leader is gone".into();
        assert_eq!(
            timeline.0[1..],
            [ElectionReport {
                began: WallMs(100),
                cause,
                kind: ElectionKind::Unplanned,
                former: Some(ServerId(3)),
                elected
            }]
        );
        (3..200).for_each(|epoch| timeline.on_epoch(Epoch(epoch), ServerId(2), 1, at(200)));
        assert_eq!((timeline.0.len(), &*timeline.0[0].cause), (ELECTIONS_KEPT, "a planned hand-over"));
        assert_eq!(timeline.0[0].kind, ElectionKind::Handover);
    }
}

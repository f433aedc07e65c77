//! Builds a member's part of the reports for `srvr`, `mntr` and the admin server: its role, its leader and its
//! learners.

use std::sync::Arc;

use ringkeeper_state::mail::{
    HostFacts, LeadingReport, MemberReport, ObserverLink, ReplicaReport, Service, Sizes, SurveyKind,
};
use ringkeeper_wire::base::{Epoch, Now, ServerId};
use ringkeeper_wire::codec::vote::PeerState;
use ringkeeper_zab::Leader;

use super::Member;
use super::election::disk_faults::DISK_FULL;
use super::events::Context;
use super::known_commits::WRITES_MISSING;
use super::links::Links;
use super::role::Role;
use crate::admin::Gathered;
use crate::replica::EnsembleSettings;
use crate::replica::core::{Core, SpaceWait, copy_expiry_bucket};

impl Member {
    /// Answers a survey once all shards' reports have been `gathered`.
    pub(super) fn answer_survey(&self, gathered: Option<Gathered>, cx: &mut Context<'_>) {
        if let Some(gathered) = gathered {
            let report = self.report(gathered.kind, cx.core, cx.now);
            cx.out.mail.push(gathered.into_mail(report));
        }
    }

    pub(crate) fn report(&self, kind: SurveyKind, core: &Core, now: Now) -> ReplicaReport {
        let lists_local = kind == SurveyKind::Dump && self.ensemble.settings.local_sessions;
        let report = core.report(kind, now);
        ReplicaReport {
            service: self.reported_service(),
            host: host_facts(&report.host, &self.ensemble.settings),
            server_state: self.state_name(),
            member: Some(self.member_report(kind, core, now)),
            local_session_count: self.clients.local().len() as u64,
            local_session_buckets: lists_local
                .then(|| self.clients.local().buckets().map(copy_expiry_bucket).collect()),
            ..report
        }
    }

    /// The service to report to operators and probes. A member without a leader reports none, even if it keeps its
    /// clients.
    pub(crate) fn reported_service(&self) -> Service {
        let awaits_election = self.clients.grace_period.is_some() && !self.epoch_change.is_planned();
        if awaits_election || self.role.suspects_leader() { Service::Nobody } else { self.clients.service() }
    }

    fn member_report(&self, kind: SurveyKind, core: &Core, now: Now) -> MemberReport {
        let is_serving = self.reported_service() == Service::Everybody;
        let view = &self.ensemble.settings.view;
        let voting = &self.ensemble.voting;
        let epoch = match &self.role {
            Role::Leading(leader) => Epoch(leader.epoch()),
            Role::Following(following) => following.epoch(),
            Role::AwaitingDisk | Role::Looking => self.data.epochs.current(),
        };
        let as_leader = if let Role::Leading(leader) = &self.role { Some(leader) } else { None };
        let as_learner = if let Role::Following(following) = &self.role { Some(following) } else { None };
        let lists_sessions = as_leader.is_none() && kind == SurveyKind::Dump;
        let is_follower = as_learner.is_some() && !self.ensemble.settings.observer;
        let on_disk = core.journal().last_durable();
        // `committed` may be the beginning of an epoch, which is not a transaction.
        let last_committed_txn = core.committed().min(core.proposed());
        let disk_lags = is_follower && on_disk < last_committed_txn;
        // A voter that is reachable, but has reported that it has no data to vote with.
        let lacks_data = |id: &ServerId| {
            matches!(self.role, Role::Looking)
                && self.ensemble.voting.election().is_without_history(*id)
                && self.ensemble.voting.mesh().absence(*id, now.mono).is_none()
        };
        let no_quorum_reason = self.diagnostics.why_no_quorum(&self.role, &self.ensemble, &self.stalls, now.mono);
        MemberReport {
            no_quorum_reason,
            voters_without_data: view.voters().filter(lacks_data).collect(),
            // Members with another ensemble identity.
            foreign_members: view.members.keys().copied().filter(|id| voting.mesh().is_foreign(*id)).collect(),
            flapping_learners: self.diagnostics.rejoins.flapping(now.mono),
            round_trips_us: as_leader.map(|leader| leader.learners().round_trips().collect()).unwrap_or_default(),
            undialable_voters: self.port_checks.closed_ports().map(|(voter, at)| (voter, at.to_string())).collect(),
            me: self.ensemble.settings.me,
            view: self.ensemble.settings.view.to_text(),
            peer_state: peer_state(&self.role, voting.election().state(), is_serving),
            is_leaving: self.clients.is_shutting_down(),
            epoch: epoch.0,
            quorum_size: self.ensemble.settings.view.voters().count() as u64,
            elections: self.diagnostics.elections(),
            sightings: self.diagnostics.sightings(),
            leader: as_learner.map(|following| following.source()),
            observers: as_learner.and_then(|following| following.observer_count()),
            observer_links: if matches!(kind, SurveyKind::Observers { .. }) {
                observer_links(&self.role, &self.links)
            } else {
                Vec::new()
            },
            observes: self.ensemble.settings.observer,
            sessions: if lists_sessions { core.session_table().iter().collect() } else { Vec::new() },
            leading: as_leader.map(|leader| leading(leader, core.telemetry().proposal_sizes, now)),
            disk_lags_at: disk_lags.then_some(on_disk),
            missing_writes: self.ensemble.commits.missing(),
            trouble: if self.ensemble.commits.missing().is_some() {
                Some(WRITES_MISSING)
            } else if core.space().wait() >= SpaceWait::Full {
                Some(DISK_FULL)
            } else if core.space().wait() == SpaceWait::AtReserve {
                Some("the server's disk is nearly full, and writes wait for a purge")
            } else if self.stalls.is_stalled() {
                Some("the server's disk does not answer")
            } else if is_serving && self.clients.leases.is_quorum_overdue(now.mono) {
                Some("the server has lost touch with the quorum")
            } else {
                None
            },
        }
    }

    /// Resets the learners' traffic counters if `kind` asks for that.
    pub(crate) fn apply_survey(&mut self, kind: SurveyKind) {
        if kind == (SurveyKind::Observers { reset: true })
            && let Some(learners) = self.role.learners()
        {
            learners.reset_traffic();
        }
    }

    /// The role's name in ZooKeeper's four-letter words.
    pub(super) fn state_name(&self) -> &'static str {
        match (&self.role, self.ensemble.voting.election().state()) {
            (Role::Leading(_), _) => "leader",
            (Role::Following(_), PeerState::Observing) => "observer",
            (Role::Following(_), _) => "follower",
            _ if self.clients.service() == Service::ReadOnly => "read-only",
            _ => "leaderelection",
        }
    }
}

/// The role and its phase of Zab, in ZooKeeper's words.
fn peer_state(role: &Role, state: PeerState, is_serving: bool) -> &'static str {
    let observes = state == PeerState::Observing;
    match role {
        Role::Leading(leader) if leader.is_established() => "leading - broadcast",
        Role::Leading(_) => "leading - discovery",
        Role::Following(_) if observes && is_serving => "observing - broadcast",
        Role::Following(_) if observes => "observing - synchronization",
        Role::Following(_) if is_serving => "following - broadcast",
        Role::Following(_) => "following - synchronization",
        Role::AwaitingDisk | Role::Looking => "looking",
    }
}

/// Updates the driver's `facts`, which date from startup, with the results of later reconfigurations.
fn host_facts(facts: &Arc<HostFacts>, settings: &EnsembleSettings) -> Arc<HostFacts> {
    let Some(reconfig) = &settings.reconfig else { return facts.clone() };
    let mut facts = HostFacts { membership: Some(settings.view.to_text()), ..HostFacts::clone(facts) };
    let tls = reconfig.client_ports.tls.as_ref().filter(|_| reconfig.can_serve_tls);
    let ports = [("clientPort", reconfig.client_ports.plain.as_ref()), ("secureClientPort", tls)];
    let ports = ports.map(|(key, at)| (key, at.map_or(-1, |at| i32::from(at.port))));
    // For port 0, the facts have the kernel's choice.
    let client = ports.into_iter().filter(|(_, port)| *port != 0).map(|(key, port)| (key, port.to_string()));
    for (key, current) in settings.conf_lines().into_iter().chain(client) {
        for (shown_key, shown) in &mut facts.configuration {
            if *shown_key == key {
                shown.clone_from(&current);
            }
        }
    }
    Arc::new(facts)
}

fn observer_links(role: &Role, links: &Links) -> Vec<ObserverLink> {
    let learners = match role {
        Role::Leading(leader) => Some(leader.learners()),
        Role::Following(following) => following.observers(),
        _ => None,
    };
    let observers = learners.into_iter().flat_map(|learners| learners.observers());
    let reports = observers.filter_map(|(link, server, traffic, (queued_count, queued_bytes))| {
        let (peer, established) = links.inbound_peer(link)?;
        Some(ObserverLink {
            server,
            peer,
            established,
            queued_count,
            queued_bytes,
            received_count: traffic.received,
            sent_count: traffic.sent,
            request_count: traffic.requests,
        })
    });
    reports.collect()
}

fn leading(leader: &Leader, proposal_sizes: Sizes, now: Now) -> LeadingReport {
    LeadingReport {
        learners: leader.learners().reports().collect(),
        pending_syncs: leader.pending_sync_count() as u64,
        uptime_ms: leader.established_ms(now.mono),
        proposal_sizes,
    }
}

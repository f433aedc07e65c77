//! Answers monitoring commands such as `mntr` and `srvr`. Adds the replica's own report to those of the shards.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringkeeper_state::mail::{HostFacts, QuotaReport, ReplicaReport, ShardReport, Sizes, SurveyKind};
use ringkeeper_state::tree::{QuotaView, Tree};
use ringkeeper_wire::base::{Now, Origin, SessionId, ShardId};

use super::Core;
use super::telemetry::Telemetry;
use crate::admin::Gathered;
use crate::replica::Effects;

/// Writes wait while the quotas are read, and clients can create any number of them.
const QUOTAS_REPORTED_MAX: usize = 10_000;

impl Telemetry {
    /// Sets the driver's facts about the machine; every later report shows them.
    pub(crate) fn on_host(&mut self, facts: HostFacts) {
        self.survey.set_host(facts);
    }

    /// Starts a survey. Returns it at once if it needs no shard's part.
    pub(crate) fn on_survey(&mut self, origin: Origin, kind: SurveyKind, out: &mut Effects) -> Option<Gathered> {
        self.apply_survey(kind);
        self.survey.on_ask(origin, kind, &mut out.mail)
    }

    /// Carries out the side effects of a survey: `srst` clears the counters, and `stmk` sets the trace mask.
    pub(crate) fn apply_survey(&mut self, kind: SurveyKind) {
        if kind == SurveyKind::ResetServer {
            self.metrics.reset();
            self.slow_sync_count = 0;
            self.proposal_sizes = Sizes::default();
        }
        self.survey.note_trace_mask(kind);
    }

    /// Takes one shard's part. Returns the survey if it was the last that was missing.
    pub(crate) fn on_surveyed(&mut self, ticket: u64, shard: ShardId, report: ShardReport) -> Option<Gathered> {
        self.survey.on_surveyed(ticket, shard, report)
    }
}

impl Core {
    /// Answers the operator of a standalone server, if the survey is complete.
    pub(crate) fn answer_survey(&self, gathered: Option<Gathered>, now: Now, out: &mut Effects) {
        if let Some(gathered) = gathered {
            let report = self.report(gathered.kind, now);
            out.mail.push(gathered.into_mail(report));
        }
    }

    /// The report of a standalone server.
    pub(crate) fn report(&self, kind: SurveyKind, now: Now) -> ReplicaReport {
        let buckets =
            (kind == SurveyKind::Dump).then(|| self.sessions.table.buckets().map(copy_expiry_bucket).collect());
        let mut host = self.telemetry.survey.host().clone();
        if kind == SurveyKind::Metrics {
            Arc::make_mut(&mut host).gauges.extend(self.capacity.gauges(&self.tree));
            Arc::make_mut(&mut host).gauges.extend(self.telemetry.recovery_points.gauges(now.wall));
        }
        ReplicaReport {
            host: self.storage.snapshots.space.with_disk_gauges(&host),
            service: self.service(),
            server_state: "standalone",
            member: None,
            enforces_quotas: self.settings.rules.enforce_quota,
            has_refused_snapshot: self.telemetry.recovery_points.has_recent_refusal(now.wall),
            last_zxid: self.zxids.committed,
            last_snapshot: self.storage.snapshots.newest(),
            uptime_ms: now.mono.millis_since(self.telemetry.started),
            // Count only the pending transactions that no local client waits for. The shards add their clients'
            // requests.
            outstanding_count: self.release_queue.answerless_count() as u64,
            session_count: self.sessions.table.len() as u64,
            local_session_count: 0,
            session_buckets: buckets.unwrap_or_default(),
            local_session_buckets: None,
            // Deadlines use a clock that skips this server's pauses. "Now" must use it too, to give the right time
            // left.
            now_mono_ms: self.sessions.clock.now().millis(),
            now_wall: now.wall,
            fsync_threshold_exceed_count: self.telemetry.slow_sync_count,
            digests: self.telemetry.digests.iter().copied().collect(),
            trace_mask: self.telemetry.survey.trace_mask(),
            quotas: if kind == SurveyKind::Metrics { quota_reports(&self.tree) } else { Vec::new() },
            metrics: (kind == SurveyKind::Metrics).then(|| Box::new(self.telemetry.metrics.clone())),
        }
    }
}

fn quota_reports(tree: &Tree) -> Vec<QuotaReport> {
    let hard_or_soft = |hard: i64, soft: i64| if hard > -1 { hard } else { soft };
    let report = |QuotaView { path, limits, usage }| QuotaReport {
        path: Box::from(path),
        count_limit: hard_or_soft(limits.count_hard, limits.count),
        bytes_limit: hard_or_soft(limits.bytes_hard, limits.bytes),
        count_usage: usage.map_or(0, |usage| usage.count),
        bytes_usage: usage.map_or(0, |usage| usage.bytes),
    };
    tree.first_quotas(QUOTAS_REPORTED_MAX).map(report).collect()
}

/// Copies one expiry bucket for the `dump` report: its deadline, and the sessions that expire then.
pub(crate) fn copy_expiry_bucket((at, ids): (u64, &BTreeSet<SessionId>)) -> (u64, Vec<SessionId>) {
    (at, ids.iter().copied().collect())
}

//! The replica's part in a survey of the server, and the numbers it keeps for it.
//!
//! Nearly everything is counted per batch, not per record: a write pays next to nothing for being observed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Metrics};
use ringkeeper_state::mail::{HostFacts, ReplicaReport, ShardReport, Sizes, SurveyKind};
use ringkeeper_wire::base::{Instant, Now, Origin, SessionId, ShardId, Throttle, Zxid};

use super::Core;
use super::capacity::Capacity;
use super::slow::SlowLog;
use super::telemetry::Stopwatch;
use crate::admin::{Gathered, Survey};
use crate::replica::Effects;

/// Digests are remembered at every zxid divisible by this, as many as that (parity FL-37).
const DIGEST_EVERY: i64 = 128;
const DIGESTS_MAX: usize = 1024;

/// What the replica knows about itself. Lives on: the replication core.
pub struct Watch {
    survey: Survey,
    pub metrics: Metrics,
    pub stopwatch: Stopwatch,
    started: Instant,
    /// When the oldest record came that waits for a batch. The queue's times are those of a batch's oldest
    /// record: what a client may have had to wait at most.
    queue_began: Option<Instant>,
    /// The batch in flight: when its oldest record came, and when it left.
    batch_began: Option<Instant>,
    batch_left: Option<Instant>,
    snapshot_opened: Option<Instant>,
    slow_sync_count: u64,
    pub slow: SlowLog,
    /// For lines about sessions that end or are refused without their client's doing.
    pub session_lines: Throttle,
    digests: VecDeque<(Zxid, i64)>,
    /// Of this term as leader.
    pub proposal_sizes: Sizes,
    pub capacity: Capacity,
}

impl Watch {
    pub fn new(shard_count: u16, now: Now) -> Watch {
        Watch {
            survey: Survey::new(shard_count),
            metrics: Metrics::default(),
            stopwatch: Stopwatch::default(),
            started: now.mono,
            queue_began: None,
            batch_began: None,
            batch_left: None,
            snapshot_opened: None,
            slow_sync_count: 0,
            slow: SlowLog::default(),
            session_lines: Throttle::default(),
            digests: VecDeque::new(),
            proposal_sizes: Sizes::default(),
            capacity: Capacity::new(shard_count),
        }
    }

    /// A client's request came that may change something.
    pub fn on_request(&mut self) {
        self.metrics.count(Counter::PrepProcessorRequestQueued);
    }

    /// A record was appended to the journal's queue.
    pub fn on_record(&mut self, zxid: Zxid, now: Now) {
        self.slow.begun.reach(zxid, now.mono);
        self.queue_began.get_or_insert(now.mono);
    }

    /// Counts the batch that is about to leave for the disk.
    pub fn on_disk_effects(&mut self, effects: &[DiskEffect], now: Now) {
        for effect in effects {
            match effect {
                DiskEffect::WriteBatch(batch) => {
                    self.batch_left = Some(now.mono);
                    if batch.record_count > 0 {
                        let began = self.queue_began.take().unwrap_or(now.mono);
                        self.batch_began = Some(began);
                        self.metrics.sample(Advanced::SyncProcessorQueueTimeMs, now.mono.millis_since(began));
                        self.metrics.add(Basic::SyncProcessorQueueSize, u64::from(batch.record_count));
                        self.metrics.add(Basic::SyncProcessorBatchSize, u64::from(batch.record_count));
                        self.metrics.count_by(Counter::SyncProcessorRequestQueued, u64::from(batch.record_count));
                    }
                }
                DiskEffect::SnapshotOpen { .. } => self.snapshot_opened = Some(now.mono),
                _ => {}
            }
        }
    }

    /// The batch in flight is durable. `slow_ms`: a sync that takes longer counts as slow.
    pub fn on_landed(&mut self, now: Now, slow_ms: u64) {
        if let Some(left) = self.batch_left.take() {
            let took_ms = now.mono.millis_since(left);
            self.metrics.add(Basic::Fsynctime, took_ms);
            self.metrics.add(Basic::SyncProcessTime, took_ms);
            self.metrics.sample(Advanced::SyncProcessorQueueFlushTimeMs, took_ms);
            self.slow_sync_count += u64::from(took_ms > slow_ms);
        }
        if let Some(began) = self.batch_began.take() {
            let took_ms = now.mono.millis_since(began);
            self.metrics.sample(Advanced::SyncProcessorQueueAndFlushTimeMs, took_ms);
            // Shards are told in this same turn.
            self.metrics.sample(Advanced::PropagationLatency, took_ms);
        }
    }

    pub fn on_snapshot_done(&mut self, now: Now) {
        if let Some(opened) = self.snapshot_opened.take() {
            self.metrics.add(Basic::Snapshottime, now.mono.millis_since(opened));
        }
    }

    /// Forgets the digests: their zxids belong to another history.
    pub fn forget_digests(&mut self) {
        self.digests.clear();
    }

    pub fn note_digest(&mut self, zxid: Zxid, digest: i64) {
        if zxid.0 % DIGEST_EVERY == 0 {
            if self.digests.len() == DIGESTS_MAX {
                self.digests.pop_front();
            }
            self.digests.push_back((zxid, digest));
        }
    }
}

/// What the start of a server took, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StartTimes {
    /// From the first look at the disk to a state to serve.
    pub all_ms: u64,
    /// Of that, until the snapshot was loaded.
    pub snapshot_ms: u64,
    /// Transactions behind the snapshot, and what they took; `None` on an empty data directory.
    pub replayed: Option<(u64, u64)>,
}

impl Core {
    /// What the driver knows of the machine; every later report shows it.
    pub fn on_host(&mut self, facts: HostFacts) {
        self.watch.survey.set_host(facts);
    }

    /// How long the start took; its driver measured it.
    pub fn on_started(&mut self, times: &StartTimes) {
        let metrics = &mut self.watch.metrics;
        metrics.add(Basic::Dbinittime, times.all_ms);
        metrics.add(Basic::StartupSnapLoadTime, times.snapshot_ms);
        if let Some((replayed, took_ms)) = times.replayed {
            metrics.add(Basic::StartupTxnsLoaded, replayed);
            metrics.add(Basic::StartupTxnsLoadTime, took_ms);
        }
    }

    /// An operator asks. Returns the survey if it needs no shard's part.
    pub fn on_survey(&mut self, origin: Origin, kind: SurveyKind, out: &mut Effects) -> Option<Gathered> {
        self.obey_survey(kind);
        self.watch.survey.on_ask(origin, kind, &mut out.mail)
    }

    /// Sets and clears what a survey of this kind asks to.
    pub fn obey_survey(&mut self, kind: SurveyKind) {
        if kind == SurveyKind::ResetServer {
            self.watch.metrics.reset();
            self.watch.slow_sync_count = 0;
            self.watch.proposal_sizes = Sizes::default();
        }
        self.watch.survey.note_trace_mask(kind);
    }

    /// One shard's part. Returns the survey if it was the last that was missing.
    pub fn on_surveyed(&mut self, ticket: u64, shard: ShardId, report: ShardReport) -> Option<Gathered> {
        self.watch.survey.on_surveyed(ticket, shard, report)
    }

    /// Answers the operator of a lone server, if the survey is complete.
    pub fn answer_survey(&self, gathered: Option<Gathered>, now: Now, out: &mut Effects) {
        if let Some(gathered) = gathered {
            let report = self.report(gathered.kind, now);
            out.mail.push(gathered.into_mail(report));
        }
    }

    /// As a lone server.
    pub fn report(&self, kind: SurveyKind, now: Now) -> ReplicaReport {
        let buckets = (kind == SurveyKind::Dump).then(|| self.sessions.buckets().map(owned).collect());
        let mut host = self.watch.survey.host().clone();
        if kind == SurveyKind::Metrics {
            Arc::make_mut(&mut host).gauges.extend(self.capacity_gauges());
        }
        ReplicaReport {
            host: self.snapshots.space.show(&host),
            service: self.service(),
            server_state: "standalone",
            member: None,
            last_zxid: self.last_committed,
            last_snapshot: self.snapshots.newest(),
            uptime_ms: now.mono.millis_since(self.watch.started),
            outstanding_count: self.waiting.unasked_count() as u64,
            session_count: self.sessions.len() as u64,
            local_session_count: 0,
            session_buckets: buckets.unwrap_or_default(),
            local_session_buckets: None,
            // Deadlines are in heard time, so "now" is too: what is left of each is then right.
            now_mono_ms: self.hearing.now().millis(),
            now_wall: now.wall,
            fsync_threshold_exceed_count: self.watch.slow_sync_count,
            digests: self.watch.digests.iter().copied().collect(),
            trace_mask: self.watch.survey.trace_mask(),
            metrics: (kind == SurveyKind::Metrics).then(|| Box::new(self.watch.metrics.clone())),
        }
    }
}

/// Sessions that expire together, as a report lists them.
pub fn owned((at, ids): (u64, &BTreeSet<SessionId>)) -> (u64, Vec<SessionId>) {
    (at, ids.iter().copied().collect())
}

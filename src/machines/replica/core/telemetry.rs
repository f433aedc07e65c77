//! The replica's metrics, and the timers behind them.
//!
//! Nearly everything is counted per batch, not per record, so that a write pays next to nothing for it.

use std::collections::VecDeque;

use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Metrics};
use ringkeeper_state::mail::{RequestKind, Sizes, SlowRequestFacts, TimedRequest};
use ringkeeper_wire::base::{Instant, Now, ServerId, Throttle, WallMs, Zxid};
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_zab::Leader;

use super::slow::SlowLog;
use super::stages::{self, OrderedBy, Stages};
use crate::admin::Survey;

/// The tree's digest is recorded at every zxid that is a multiple of this. Reports show the last `DIGESTS_MAX` digests
/// for the four-letter word `hash`, as on Apache (parity FL-37).
const DIGEST_EVERY: i64 = 128;
const DIGESTS_MAX: usize = 1024;

/// The replica's metrics and timers.
pub(crate) struct Telemetry {
    /// The monitoring commands that wait for the shards' reports.
    pub(super) survey: Survey,
    pub metrics: Metrics,
    pub ack_timer: AckTimer,
    pub(super) started: Instant,
    /// When the oldest record in the journal's queue arrived. Queue times are those of a batch's oldest record, so they
    /// are the longest that a client waited.
    queue_began: Option<Instant>,
    /// For the batch in flight: when its oldest record arrived, and when the batch was sent to the disk.
    batch_began: Option<Instant>,
    batch_sent: Option<Instant>,
    snapshot_opened: Option<Instant>,
    pub(super) slow_sync_count: u64,
    pub slow: SlowLog,
    pub stages: Stages,
    /// Shared by the log lines that clients can cause in large numbers.
    pub log_throttle: Throttle,
    pub(super) digests: VecDeque<(Zxid, i64)>,
    /// The sizes of proposals in this term as leader.
    pub proposal_sizes: Sizes,
    pub recovery_points: RecoveryPoints,
    /// The ensemble identity found in a standalone server's data directory, if any.
    pub standalone_identity: Option<Identity>,
}

/// The points in time that backups and the history can recover, for the gauges.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecoveryPoints {
    /// When this server last sent a complete snapshot as a backup.
    pub saved: Option<WallMs>,
    /// When a continuous backup was last up to date with this server.
    pub followed: Option<WallMs>,
    /// When the last request for a snapshot was refused. `None` if that request was served.
    pub refused: Option<WallMs>,
    /// The time of the oldest state in the history.
    pub history_from: Option<WallMs>,
}

impl RecoveryPoints {
    /// A nightly job keeps this true, and the refusal of a job that was removed is forgotten.
    pub(super) fn has_recent_refusal(&self, now: WallMs) -> bool {
        const TWO_DAYS_MS: i64 = 2 * 86_400_000;
        self.refused.is_some_and(|time| now.0.saturating_sub(time.0) < TWO_DAYS_MS)
    }

    /// Ages in seconds; -1 if there is none.
    pub fn gauges(&self, now: WallMs) -> [(&'static str, i64); 3] {
        let age = |time: Option<WallMs>| time.map_or(-1, |time| now.0.saturating_sub(time.0).max(0) / 1000);
        [
            ("backup_age_seconds", age(self.saved.max(self.followed))),
            ("followed_backup_age_seconds", age(self.followed)),
            ("history_reach_seconds", age(self.history_from)),
        ]
    }
}

impl Telemetry {
    pub(crate) fn new(shard_count: u16, now: Now) -> Telemetry {
        Telemetry {
            survey: Survey::new(shard_count),
            metrics: Metrics::default(),
            recovery_points: RecoveryPoints::default(),
            standalone_identity: None,
            ack_timer: AckTimer::default(),
            started: now.mono,
            queue_began: None,
            batch_began: None,
            batch_sent: None,
            snapshot_opened: None,
            slow_sync_count: 0,
            slow: SlowLog::default(),
            stages: Stages::default(),
            log_throttle: Throttle::default(),
            digests: VecDeque::new(),
            proposal_sizes: Sizes::default(),
        }
    }

    /// Counts a client's request that may change something.
    pub(crate) fn on_request(&mut self) {
        self.metrics.count(Counter::PrepProcessorRequestQueued);
    }

    /// A record was appended to the journal's queue.
    pub(crate) fn on_record(&mut self, zxid: Zxid, now: Now) {
        self.stages.on_begun(zxid, now.mono);
        self.queue_began.get_or_insert(now.mono);
    }

    pub(crate) fn on_slow(&mut self, requests: Vec<SlowRequestFacts>, ordered_by: OrderedBy, now: Instant) {
        self.slow.record(requests, &self.stages, ordered_by, now);
    }

    /// Adds a shard's samples to the histograms.
    pub(crate) fn on_timed(&mut self, samples: &[TimedRequest], ordered_by: OrderedBy) {
        let latencies = &mut *self.metrics.latencies;
        for sample in samples {
            latencies.requests[sample.kind as usize].add(sample.sent.micros_since(sample.arrived), sample.weight);
            if sample.kind == RequestKind::Write {
                let lengths = stages::lengths(self.stages.ends(sample, ordered_by));
                for (histogram, micros) in latencies.write_stages.iter_mut().zip(lengths) {
                    histogram.add(micros, sample.weight);
                }
            }
        }
    }

    /// Counts the batch that is about to leave for the disk.
    pub(crate) fn on_disk_effects(&mut self, effects: &[DiskEffect], now: Now) {
        for effect in effects {
            match effect {
                DiskEffect::WriteBatch(batch) => {
                    self.batch_sent = Some(now.mono);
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
    pub(crate) fn on_batch_durable(&mut self, now: Now, slow_ms: u64) {
        if let Some(sent) = self.batch_sent.take() {
            let took_ms = now.mono.millis_since(sent);
            self.metrics.add(Basic::Fsynctime, took_ms);
            self.metrics.add(Basic::SyncProcessTime, took_ms);
            self.metrics.sample(Advanced::SyncProcessorQueueFlushTimeMs, took_ms);
            self.slow_sync_count += u64::from(took_ms > slow_ms);
        }
        if let Some(began) = self.batch_began.take() {
            let took_ms = now.mono.millis_since(began);
            self.metrics.sample(Advanced::SyncProcessorQueueAndFlushTimeMs, took_ms);
            // The shards receive the commit in this same turn.
            self.metrics.sample(Advanced::PropagationLatency, took_ms);
        }
    }

    pub(crate) fn on_snapshot_done(&mut self, now: Now) {
        if let Some(opened) = self.snapshot_opened.take() {
            self.metrics.add(Basic::Snapshottime, now.mono.millis_since(opened));
        }
    }

    /// Forgets the digests after the data was truncated or replaced.
    pub(crate) fn forget_digests(&mut self) {
        self.digests.clear();
    }

    pub(crate) fn note_digest(&mut self, zxid: Zxid, digest: i64) {
        if zxid.0 % DIGEST_EVERY == 0 {
            if self.digests.len() == DIGESTS_MAX {
                self.digests.pop_front();
            }
            self.digests.push_back((zxid, digest));
        }
    }
}

/// How long the start of a server took, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StartTimes {
    /// The total time to load the data.
    pub all_ms: u64,
    /// The part of `all_ms` until the snapshot was loaded.
    pub snapshot_ms: u64,
    /// The number of replayed transactions, and the time to replay them. `None` for an empty data directory.
    pub replayed: Option<(u64, u64)>,
}

impl Telemetry {
    /// Records the startup times, which the I/O layer has measured.
    pub(crate) fn on_started(&mut self, times: &StartTimes) {
        let metrics = &mut self.metrics;
        metrics.add(Basic::Dbinittime, times.all_ms);
        metrics.add(Basic::StartupSnapLoadTime, times.snapshot_ms);
        if let Some((replayed, took_ms)) = times.replayed {
            metrics.add(Basic::StartupTxnsLoaded, replayed);
            metrics.add(Basic::StartupTxnsLoadTime, took_ms);
        }
    }
}

/// The least time between two proposals that are timed.
const ACK_SAMPLE_EVERY_MS: u64 = 50;

/// Measures how long followers take to acknowledge. One proposal is timed for each follower now and then, so a write
/// pays nothing. Only used on a leader.
#[derive(Default)]
pub(crate) struct AckTimer {
    /// The last proposal at the end of the previous turn.
    previous_turn_zxid: Zxid,
    next_sample_at: Instant,
    /// The awaited acknowledgements: from which follower, for which zxid, since when. `None` stands for the quorum.
    pending_acks: Vec<(Option<ServerId>, Zxid, Instant)>,
}

impl AckTimer {
    /// Records the latency of each timed proposal that has been acknowledged, and starts new samples if they are due.
    /// Everything up to `proposed` has been sent.
    pub(crate) fn on_turn_end(&mut self, leader: &Leader, proposed: Zxid, now: Instant, metrics: &mut Metrics) {
        let followers = || leader.learners().acknowledged();
        self.pending_acks.retain(|&(follower, zxid, since)| {
            let acked = match follower {
                None => Some(leader.last_committed()),
                Some(server) => followers().find(|(id, _)| *id == server).map(|(_, acked)| acked),
            };
            match (acked.filter(|_| zxid.epoch() == leader.epoch()), follower) {
                // The follower has left, or the epoch has changed. Drop the sample.
                (None, _) => {}
                (Some(acked), _) if acked < zxid => return true,
                (Some(_), None) => metrics.sample(Advanced::QuorumAckLatency, now.millis_since(since)),
                (Some(acked), Some(server)) => {
                    // The last argument is the follower's lag in transactions.
                    metrics.acknowledged(server, now.millis_since(since), proposed.0.abs_diff(acked.0))
                }
            }
            false
        });
        // Time only a proposal of this turn, because only then is `now` the time at which it was sent.
        if std::mem::replace(&mut self.previous_turn_zxid, proposed) != proposed
            && now >= self.next_sample_at
            && leader.outstanding_count() > 0
        {
            self.next_sample_at = now.plus_ms(ACK_SAMPLE_EVERY_MS);
            for follower in followers().map(|(id, _)| Some(id)).chain([None]) {
                if self.pending_acks.iter().all(|(other, ..)| *other != follower) {
                    self.pending_acks.push((follower, proposed, now));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_snapshot_outlasts_a_night_and_is_then_forgotten() {
        let points = RecoveryPoints { refused: Some(WallMs(0)), ..RecoveryPoints::default() };
        let after = |hours: i64| points.has_recent_refusal(WallMs(hours * 3_600_000));
        assert_eq!([0, 25, 48].map(after), [true, true, false]);
    }
}

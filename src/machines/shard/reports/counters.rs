//! The statistics and metrics of a shard.

use ringkeeper_state::mail::Sizes;
use ringkeeper_state::mail::metrics::{Advanced, Counter, Metrics, Summary};
use ringkeeper_wire::base::{ErrorCode, Now, Xid};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;

use super::console::ChangeInfo;
use super::refusals::Refusals;
use super::sampling::Sampler;
use super::slow::SlowReplies;
use crate::shard::reads::serve::RequestMeta;

#[derive(Default)]
pub(crate) struct Counters {
    pub stats: ShardStats,
    pub metrics: Metrics,
    pub failed_logins: crate::shard::FailedLogins,
    pub sampler: Sampler,
    /// A series of similar replies to writes that is not yet counted in `stats` and `metrics`. Counting a series at
    /// once is cheaper. Always `None` between two batches of committed entries.
    buffered_write_stats: Option<ReplyStats>,
}

/// The counters that `srst` clears beside the metrics.
#[derive(Debug, Default)]
pub(crate) struct ShardStats {
    pub latency_ms: Summary,
    pub received: u64,
    pub sent: u64,
    pub response_sizes: Sizes,
    /// How many certificates were refused and TLS handshakes failed.
    pub auth_failed: u64,
    pub refusals: Refusals,
    pub slow_replies: SlowReplies,
    /// Samples for the console.
    pub changes: Vec<ChangeInfo>,
}

/// Replies that are counted together, because their requests have the same operation and arrival time. Sizes exclude
/// the length prefix, as in ZooKeeper.
#[derive(Clone, Copy)]
pub(crate) struct ReplyStats {
    pub last: RequestMeta,
    pub count: u64,
    have_failed: bool,
    pub bytes: usize,
    bytes_min: usize,
    bytes_max: usize,
    last_bytes: usize,
}

impl ReplyStats {
    /// An empty series for requests like `last`.
    #[inline]
    pub(crate) fn empty(last: RequestMeta) -> ReplyStats {
        ReplyStats { last, count: 0, have_failed: false, bytes: 0, bytes_min: usize::MAX, bytes_max: 0, last_bytes: 0 }
    }

    /// `bytes` is the size of the reply's frame.
    #[inline]
    pub(crate) fn single(meta: &RequestMeta, bytes: usize, error: Option<ErrorCode>) -> ReplyStats {
        let mut reply_stats = ReplyStats { have_failed: error.is_some(), ..ReplyStats::empty(*meta) };
        reply_stats.add(meta.xid, bytes.saturating_sub(LENGTH_BYTES));
        reply_stats
    }

    #[inline]
    fn can_merge_with(&self, other: &ReplyStats) -> bool {
        (self.last.op, self.last.arrived, self.have_failed) == (other.last.op, other.last.arrived, other.have_failed)
    }

    #[inline]
    pub(crate) fn add(&mut self, xid: Xid, bytes: usize) {
        (self.last.xid, self.last_bytes) = (xid, bytes);
        (self.bytes_min, self.bytes_max) = (self.bytes_min.min(bytes), self.bytes_max.max(bytes));
        self.count += 1;
        self.bytes += bytes;
    }
}

impl Counters {
    /// Adds one answer of the replica to the present series, or begins another series.
    #[inline(always)]
    pub(crate) fn buffer_write_stats(&mut self, reply_stats: ReplyStats, now: Now) {
        match &mut self.buffered_write_stats {
            Some(series) if series.can_merge_with(&reply_stats) => series.add(reply_stats.last.xid, reply_stats.bytes),
            _ => {
                self.flush_write_stats(now);
                self.buffered_write_stats = Some(reply_stats);
            }
        }
    }

    /// Ends the current series of the replica's answers, and adds it to the metrics.
    #[inline(never)]
    pub(crate) fn flush_write_stats(&mut self, now: Now) {
        let Some(series) = self.buffered_write_stats.take() else { return };
        let waited_ms = now.mono.millis_since(series.last.arrived);
        self.metrics.sample_many(Advanced::LocalWriteCommittedTimeMs, waited_ms, series.count);
        self.metrics.sample_many(Advanced::WriteCommitprocTimeMs, waited_ms, series.count);
        self.count_for_shard(&series, now);
    }

    #[inline(always)]
    pub(crate) fn count_for_shard(&mut self, reply_stats: &ReplyStats, now: Now) {
        let ReplyStats { last: RequestMeta { op, arrived, .. }, count, .. } = *reply_stats;
        let latency_ms = now.mono.millis_since(arrived);
        self.stats.sent += count;
        self.stats.latency_ms.add_many(latency_ms, count);
        self.stats.response_sizes.add_many(reply_stats.bytes_min, reply_stats.bytes_max, reply_stats.last_bytes);
        self.metrics.count_by(Counter::ResponseBytes, reply_stats.bytes as u64);
        let latency =
            if op.goes_to_replica() && op != OpCode::Sync { Advanced::Updatelatency } else { Advanced::Readlatency };
        self.metrics.sample_many(latency, latency_ms, count);
        if !reply_stats.have_failed {
            count_op(&mut self.metrics, op, count);
        }
    }
}

/// Counts operations in the metrics op_count_* (parity ME-57, ME-70).
#[inline(always)]
pub(crate) fn count_op(metrics: &mut Metrics, op: OpCode, count: u64) {
    metrics.count_by(Counter::OpCountTotal, count);
    let counter = match op {
        OpCode::AddWatch => Counter::OpCountAddWatch,
        OpCode::Check => Counter::OpCountCheck,
        OpCode::CheckWatches => Counter::OpCountCheckWatches,
        OpCode::CloseSession => Counter::OpCountCloseSession,
        OpCode::Create | OpCode::Create2 | OpCode::CreateTtl | OpCode::CreateContainer => Counter::OpCountCreate,
        OpCode::CreateSession => Counter::OpCountCreateSession,
        OpCode::Delete | OpCode::DeleteContainer => Counter::OpCountDelete,
        OpCode::Exists => Counter::OpCountExists,
        OpCode::GetAcl => Counter::OpCountGetAcl,
        OpCode::GetAllChildrenNumber => Counter::OpCountGetAllChildrenNumber,
        OpCode::GetChildren | OpCode::GetChildren2 => Counter::OpCountGetChildren,
        OpCode::GetData => Counter::OpCountGetData,
        OpCode::GetEphemerals => Counter::OpCountGetEphemerals,
        OpCode::Multi => Counter::OpCountMulti,
        OpCode::MultiRead => Counter::OpCountMultiRead,
        OpCode::Ping => Counter::OpCountPing,
        OpCode::Reconfig => Counter::OpCountReconfig,
        OpCode::RemoveWatches => Counter::OpCountRemoveWatches,
        OpCode::SetAcl => Counter::OpCountSetAcl,
        OpCode::SetData => Counter::OpCountSetData,
        OpCode::SetWatches | OpCode::SetWatches2 => Counter::OpCountSetWatches,
        OpCode::Sync => Counter::OpCountSync,
        OpCode::WhoAmI => Counter::OpCountWhoAmI,
        OpCode::Error | OpCode::Auth | OpCode::Sasl => return,
    };
    metrics.count_by(counter, count);
}

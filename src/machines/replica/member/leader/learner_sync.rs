//! Chooses between DIFF, TRUNC and SNAP for a joining learner, and queues the data. Also keeps the latest transactions
//! in memory for that purpose.
//!
//! A DIFF comes from the latest transactions in memory, or begins with a range of the journal, which the driver reads.
//! Every role keeps the transactions in memory up to date, because any member may lead next.
//!
//! Source: ZK: LearnerHandler.syncFollower.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::replica::{Effects, RangeEffect, RangeNews, RangeOrder, ReadEffect};
use bytes::Bytes;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::snapshot::{StreamChunks, stream};
use ringkeeper_wire::base::{Epoch, LinkId, Zxid};
use ringkeeper_wire::codec::comments::SyncText;
use ringkeeper_wire::codec::peer::{Packet, PacketKind};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{CommittedLog, Learners, Plan, SyncKind};

use crate::replica::core::Core;
use crate::replica::member::election::stalls::STALL_MS;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::Master;
use crate::replica::recovery::put_committed;

/// A learner normally gets a snapshot if the range would be large compared with the tree (`snapshotSizeFactor`). But
/// a snapshot makes a ringkeeper learner disconnect its waiting clients and replace its files. So for such a learner, a
/// range of up to this size is always allowed. A much longer range would not help: the clients would time out
/// during the transfer, and a quorum that needs this learner would be delayed.
const JOURNAL_DIFF_ALLOWANCE_BYTES: u64 = 16 << 20;

pub(crate) struct LearnerSync {
    /// The latest committed transactions, without gaps. Between two roles, it also has the uncommitted transactions.
    committed_log: CommittedLog,
    /// The transactions that are logged but not known to be committed, in zxid order. Empty during an election, and on
    /// a leader, where `Leader` has them.
    uncommitted: VecDeque<(Zxid, Bytes)>,
    /// The links for which a range is being read, each with the range's first segment. The journal's files are kept
    /// meanwhile, unless the disk is short of space.
    journal_reads: BTreeMap<LinkId, SegmentId>,
    /// The links in `journal_reads` for which nothing has been read yet. Closed links are removed at the next tick.
    awaiting_first_read: BTreeSet<LinkId>,
    /// How long the current read of a range has taken. `None` if no read is awaited.
    reading_ms: Option<u64>,
    /// A read has stalled. Until the next epoch starts, learners get snapshots from memory instead of ranges.
    has_read_stalled: bool,
}

// The transactions in memory.
impl LearnerSync {
    /// `recent`: the last logged transactions, which end at `last`.
    pub(crate) fn new(last: Zxid, recent: Vec<(Zxid, Bytes)>, count_max: usize) -> LearnerSync {
        // The log starts after `first`. It is emptied below if it does not end at `last`.
        let first = recent.first().map_or(last, |(zxid, _)| Zxid(zxid.0 - 1));
        let mut committed_log = CommittedLog::new(first, count_max);
        for (zxid, record) in recent {
            committed_log.push(zxid, record);
        }
        committed_log.restart_if_not_at(last);
        LearnerSync {
            committed_log,
            uncommitted: VecDeque::new(),
            journal_reads: BTreeMap::new(),
            awaiting_first_read: BTreeSet::new(),
            reading_ms: None,
            has_read_stalled: false,
        }
    }

    #[cfg(test)]
    pub(crate) fn committed_log(&self) -> &CommittedLog {
        &self.committed_log
    }

    pub(crate) fn limit_bytes(&mut self, bytes: u64) {
        self.committed_log.limit_bytes(bytes);
    }

    pub(crate) fn on_logged(&mut self, zxid: Zxid, record: Bytes) {
        self.uncommitted.push_back((zxid, record));
    }

    /// Takes over the uncommitted proposals when this server stops leading.
    pub(crate) fn set_uncommitted(&mut self, outstanding: VecDeque<(Zxid, Bytes)>) {
        self.uncommitted = outstanding;
    }

    pub(crate) fn first_uncommitted(&self) -> Option<Zxid> {
        self.uncommitted.front().map(|(zxid, _)| *zxid)
    }

    /// The oldest uncommitted transaction, if it has this zxid.
    pub(crate) fn take_uncommitted(&mut self, zxid: Zxid) -> Option<Bytes> {
        self.uncommitted.pop_front_if(|(first, _)| *first == zxid).map(|(_, record)| record)
    }

    #[inline(always)]
    pub(crate) fn push_committed(&mut self, zxid: Zxid, record: Bytes) {
        self.committed_log.push(zxid, record);
    }

    /// `epoch` has begun. That commits everything of earlier epochs, and its own transactions up to `committed`.
    pub(crate) fn commit_through(&mut self, epoch: Epoch, committed: Zxid) {
        while let Some((zxid, record)) =
            self.uncommitted.pop_front_if(|(zxid, _)| Epoch::of(*zxid) < epoch || *zxid <= committed)
        {
            self.committed_log.push(zxid, record);
        }
    }

    /// Moves the uncommitted transactions to `committed_log` between two roles. If this server leads next, it commits
    /// them. Another leader may truncate them.
    pub(crate) fn move_uncommitted_to_log(&mut self) {
        for (zxid, record) in std::mem::take(&mut self.uncommitted) {
            self.committed_log.push(zxid, record);
        }
    }

    /// Undoes [`LearnerSync::move_uncommitted_to_log`] on a follower that has reconnected to the same leader. The
    /// `outstanding` proposals are still uncommitted there, and their COMMITs will follow.
    pub(crate) fn mark_uncommitted_again(&mut self, committed: Zxid, outstanding: VecDeque<(Zxid, Bytes)>) {
        self.committed_log.forget_above(committed);
        self.uncommitted = outstanding;
    }

    /// The state was replaced by one that ends at `last`.
    pub(crate) fn restart(&mut self, last: Zxid) {
        self.uncommitted.clear();
        self.committed_log.restart(last);
    }
}

// Synchronizing one learner.
impl LearnerSync {
    /// Queues the data that a learner lacks after `learner_last`, and returns the last zxid of that data. Returns
    /// `None`, and closes the link, if too many synchronizations are running.
    pub(crate) fn begin(
        &mut self,
        link: LinkId,
        learner_last: Zxid,
        ensemble: &Ensemble,
        is_disk_stalled: bool,
        master: &mut Master<'_>,
        cx: &mut Context<'_>,
    ) -> Option<Zxid> {
        let settings = &ensemble.settings.catch_up;
        let is_ringkeeper = master.learners().shown_on(link) > Ability::PlainZab;
        // A snapshot would make a ringkeeper learner disconnect its clients.
        let avoids_snapshot = is_ringkeeper && !settings.force_snapshot;
        // The learner's log may end with proposals that a later epoch has dropped. A ringkeeper learner gets TRUNC to
        // the last zxid before them, followed by the transactions after it.
        let mut truncate_to = None;
        if let Some(zxid) = self.committed_log.fork_of(learner_last)
            && avoids_snapshot
            && mark("a learner truncates the end of an earlier epoch")
        {
            truncate_to = Some(zxid);
        }
        let last_in_common = truncate_to.unwrap_or(learner_last);
        let epoch_ends = Some(ensemble.commits.ends_for_learner(master, cx));
        // A learner without an identity trailer may be ringkeeper too, and Apache ignores the data.
        let data = (is_ringkeeper || mark("every learner gets the ends before a DIFF"))
            .then(|| SyncText { epoch_ends, ..SyncText::default() }.encode().into());
        let with_ends = |kind, zxid| Packet { data: data.clone(), ..Packet::bare(kind, zxid) };
        let first_packet = |diff_zxid| match truncate_to {
            Some(zxid) => with_ends(PacketKind::Trunc, zxid),
            None => with_ends(PacketKind::Diff, diff_zxid),
        };
        match self.committed_log.plan(last_in_common, settings.force_snapshot) {
            Plan::Diff { zxid, after } => self.send_from_memory(link, first_packet(zxid), after, master.learners(), cx),
            Plan::Trunc { to } => {
                self.send_from_memory(link, with_ends(PacketKind::Trunc, to), to, master.learners(), cx)
            }
            Plan::Snap => send_snapshot(link, master, cx),
            // The transactions in memory do not reach back far enough. Try the journal, unless the disk is stalled.
            Plan::Older if self.has_read_stalled || is_disk_stalled => send_snapshot(link, master, cx),
            Plan::Older => {
                let order = settings
                    .snapshot_size_factor
                    .and_then(|factor| self.plan_journal_read(link, last_in_common, factor, cx));
                let Some(mut order) = order else { return send_snapshot(link, master, cx) };
                if avoids_snapshot && last_in_common > Zxid::ZERO {
                    order.bytes_max = order.bytes_max.max(JOURNAL_DIFF_ALLOWANCE_BYTES);
                }
                // This learner finished a synchronization on its last link, but did not catch up with the writes made
                // meanwhile. Another snapshot would leave it as far behind, so allow a range of any size.
                // Likewise if this leader's tree is not confirmed: its snapshot could replace the only right tree.
                if master.learners().resumes(link) || cx.core.withholds_digests() {
                    order.bytes_max = u64::MAX;
                }
                self.start_journal_read(order, first_packet(self.committed_log.last()), master.learners(), cx)
            }
        }
    }

    /// Queues `first` (DIFF or TRUNC) and the transactions above `after`. The result is as for [`LearnerSync::begin`].
    fn send_from_memory(
        &self,
        link: LinkId,
        first: Packet,
        after: Zxid,
        learners: &mut Learners,
        cx: &mut Context<'_>,
    ) -> Option<Zxid> {
        admit_sync(link, SyncKind::Diff, learners, cx)?;
        cx.core.count(Counter::DiffCount);
        tracing::info!(mode = ?first.kind, zxid = %first.zxid, after = %after, "synchronizing a learner");
        self.send_committed(link, first.to_bytes().into(), after, learners, cx);
        Some(self.committed_log.last())
    }

    /// Queues the bytes `head`, and then the transactions in memory above `after`. Only the first chunk is encoded now,
    /// so that a long DIFF does not block the event loop.
    fn send_committed(&self, link: LinkId, head: Vec<u8>, after: Zxid, learners: &mut Learners, cx: &mut Context<'_>) {
        let mut chunks = DiffChunks {
            head,
            records: self.committed_log.above(after).cloned().collect(),
            chunk_bytes: cx.core.settings().znodes_at_once.saturating_mul(ZNODE_BYTES).max(CHUNK_BYTES_MIN),
        };
        let Some(first) = chunks.next() else { return };
        cx.steps.master(|out| match chunks.records.is_empty() {
            true => learners.feed(link, first, out),
            false => learners.feed_diff(link, std::iter::once(first).chain(chunks), out),
        });
    }

    /// The range from `after` to the transactions in memory, if the journal may have it. It is sent only if it is
    /// smaller than `factor` times a snapshot.
    fn plan_journal_read(&self, link: LinkId, after: Zxid, factor: f64, cx: &Context<'_>) -> Option<RangeOrder> {
        let core = &*cx.core;
        let through = self.committed_log.oldest().unwrap_or(self.committed_log.last());
        let segments = core.journal().segments_from(after);
        // The journal must reach back to `after`, and be durable up to where the transactions in memory start.
        if segments.is_empty() || through > core.journal().last_durable() {
            return None;
        }
        // ZK: ZKDatabase.calculateTxnLogSizeLimit, where 0 is no limit.
        let snapshot_bytes = stream::bytes(core.tree(), core.session_table().len());
        let bytes_max = if factor == 0.0 { u64::MAX } else { (snapshot_bytes as f64 * factor) as u64 };
        Some(RangeOrder { link, journal: core.journal().id(), segments, after, through, bytes_max })
    }

    /// Starts reading a range. Nothing is sent until the reader has verified it. Later commits are queued for the
    /// learner at once, so that there is no gap after the range.
    fn start_journal_read(
        &mut self,
        order: RangeOrder,
        first: Packet,
        learners: &mut Learners,
        cx: &mut Context<'_>,
    ) -> Option<Zxid> {
        let RangeOrder { link, after, through, bytes_max, .. } = order;
        admit_sync(link, SyncKind::Diff, learners, cx)?;
        self.journal_reads.insert(link, order.segments[0]);
        self.awaiting_first_read.insert(link);
        self.reading_ms.get_or_insert(0);
        tracing::info!(
            mode = "Diff",
            %after,
            %through,
            bytes_max,
            "searching the journal for a learner's missing transactions"
        );
        cx.out.reads.push(ReadEffect::JournalRange(RangeEffect::Read(order)));
        learners.await_range(link, first.to_bytes());
        self.send_committed(link, Vec::new(), through, learners, cx);
        Some(self.committed_log.last())
    }

    /// The learner has taken the last chunk of its range: asks for the next one.
    pub(crate) fn read_next_chunk(&mut self, link: LinkId, out: &mut Effects) {
        self.reading_ms.get_or_insert(0);
        out.reads.push(ReadEffect::JournalRange(RangeEffect::ReadOn { link }));
    }

    /// Handles a result from the reader of a range. Returns the learner's link if it needs a snapshot instead.
    #[must_use]
    pub(crate) fn on_range(
        &mut self,
        news: RangeNews,
        learners: &mut Learners,
        cx: &mut Context<'_>,
    ) -> Option<LinkId> {
        let now = cx.now.mono;
        let (RangeNews::Proven { link }
        | RangeNews::Refused { link, .. }
        | RangeNews::Chunk { link, .. }
        | RangeNews::Broken { link, .. }) = news;
        if !self.journal_reads.contains_key(&link) {
            return None; // The learner has gone meanwhile.
        }
        self.reading_ms = None;
        self.awaiting_first_read.remove(&link);
        let has_more = matches!(news, RangeNews::Proven { .. } | RangeNews::Chunk { is_last: false, .. });
        if !has_more {
            self.journal_reads.remove(&link);
        }
        match news {
            // The reader has verified that the whole range is on disk.
            RangeNews::Proven { .. } => {
                cx.core.count(Counter::DiffCount);
                tracing::info!(mode = "Diff", "synchronizing a learner from the journal on disk");
                cx.steps.master(|out| learners.on_range_proven(link, now, out));
            }
            RangeNews::Refused { why, .. } => {
                tracing::info!(why, "a learner gets a snapshot");
                learners.on_range_refused(link, now);
                return Some(link);
            }
            RangeNews::Chunk { bytes, is_last, .. } => {
                cx.steps.master(|out| learners.feed_range(link, bytes, is_last, now, out));
            }
            RangeNews::Broken { why, .. } => {
                let why = format!("the journal on disk can no longer be read: {why}");
                cx.steps.master(|out| learners.drop_link(link, &why, out));
            }
        }
        None
    }

    /// Cancels a range. Returns the link if the learner can get a snapshot instead. A learner that has already
    /// received a part is disconnected.
    #[must_use]
    pub(crate) fn cancel_journal_read(
        &mut self,
        link: LinkId,
        why: &str,
        learners: &mut Learners,
        cx: &mut Context<'_>,
    ) -> Option<LinkId> {
        if self.awaiting_first_read.contains(&link) {
            cx.out.reads.push(ReadEffect::JournalRange(RangeEffect::Forget { link }));
            return self.on_range(RangeNews::Refused { link, why: why.into() }, learners, cx);
        }
        cx.steps.master(|out| learners.drop_link(link, why, out));
        None
    }

    /// This link needs nothing more from the journal.
    pub(crate) fn forget_journal_read(&mut self, link: LinkId, out: &mut Effects) {
        if self.journal_reads.remove(&link).is_some() {
            out.reads.push(ReadEffect::JournalRange(RangeEffect::Forget { link }));
        }
    }

    pub(crate) fn reads_journal(&self) -> bool {
        !self.journal_reads.is_empty()
    }

    /// The links whose ranges begin in a segment that has been purged.
    pub(crate) fn links_with_purged_journal(&self, core: &Core) -> Vec<LinkId> {
        let is_purged = |first| !core.journal().segments_from(Zxid::ZERO).contains(first);
        self.journal_reads.iter().filter(|(_, first)| is_purged(*first)).map(|(link, _)| *link).collect()
    }

    pub(crate) fn tick(&mut self, elapsed_ms: u64) {
        self.reading_ms = if self.reads_journal() { self.reading_ms.map(|ms| ms + elapsed_ms) } else { None };
        self.awaiting_first_read.retain(|link| self.journal_reads.contains_key(link));
    }

    /// If reading is stalled, begins no more ranges, and returns the links of those under way.
    pub(crate) fn stop_slow_reads(&mut self) -> Vec<LinkId> {
        if self.reading_ms.is_none_or(|ms| ms <= STALL_MS) {
            return Vec::new();
        }
        self.has_read_stalled = true;
        self.journal_reads.keys().copied().collect()
    }

    pub(crate) fn on_epoch_begun(&mut self) {
        self.has_read_stalled = false;
    }
}

/// The smallest size of a znode in a snapshot. A snapshot chunk has `znodes_at_once` znodes. Multiplying the two gives
/// a size in bytes for a DIFF chunk that takes a similar time to encode.
const ZNODE_BYTES: usize = 64;
const CHUNK_BYTES_MIN: usize = 4096;

/// The packets of committed transactions.
struct DiffChunks {
    /// The beginning of the first chunk.
    head: Vec<u8>,
    records: VecDeque<(Zxid, Bytes)>,
    chunk_bytes: usize,
}

impl Iterator for DiffChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut chunk = std::mem::take(&mut self.head);
        while chunk.len() < self.chunk_bytes
            && let Some((zxid, record)) = self.records.pop_front()
        {
            put_committed(&mut chunk, zxid, record);
        }
        (!chunk.is_empty()).then(|| chunk.into())
    }
}

/// Queues a snapshot of the tree in memory. The tree includes uncommitted proposals, so sending starts only once those
/// are committed. The result is as for [`LearnerSync::begin`].
pub(crate) fn send_snapshot(link: LinkId, master: &mut Master<'_>, cx: &mut Context<'_>) -> Option<Zxid> {
    admit_sync(link, SyncKind::Snap, master.learners(), cx)?;
    let core = &mut *cx.core;
    let zxid = core.proposed();
    core.count(Counter::SnapCount);
    tracing::info!(mode = "Snap", %zxid, znodes = core.tree().znode_count(), "synchronizing a learner");
    // This only freezes the state. It is encoded later, as fast as the learner takes the bytes.
    let mut state = StreamChunks::new(core.tree(), core.session_table().iter());
    if mark("a snapshot is checked while it is sent") {
        state = state.checked_against(core.tree().digest(), core.tree_damage_flag().clone());
    }
    let snap = Packet::bare(PacketKind::Snap, zxid).to_bytes();
    let committed = master.last_committed();
    cx.steps.master(|out| master.learners().feed_snapshot(link, (zxid, committed), snap, state, out));
    Some(zxid)
}

/// Returns `None`, and closes the link, if too many synchronizations of this kind are running.
fn admit_sync(link: LinkId, kind: SyncKind, learners: &mut Learners, cx: &mut Context<'_>) -> Option<()> {
    let metric = match kind {
        SyncKind::Diff => Basic::InflightDiffCount,
        SyncKind::Snap => Basic::InflightSnapCount,
    };
    let running_count = cx.steps.master(|out| learners.begin_sync(link, kind, out))?;
    cx.core.metrics().add(metric, running_count as u64);
    Some(())
}

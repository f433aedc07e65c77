//! `Core` validates, orders, logs, applies and answers writes. It is the whole replica of a standalone server. In an
//! ensemble, `member/` calls it and handles all communication with other servers.
//!
//! A transaction is applied to this tree as soon as it is proposed. So the next request is validated without an overlay
//! of pending changes. Shards and clients see only committed transactions: each proposal waits in [`ReleaseQueue`]
//! until it is durable on this server or, in an ensemble, on a quorum. If the disk fails, the server stops, and the
//! next start rebuilds the tree from the durable data.

mod access;
mod admitted;
mod audit;
mod capacity;
mod eviction;
mod expiry_clock;
#[cfg(test)]
mod grid;
mod keeper_words;
mod lineage;
mod multi;
mod order;
mod reaper;
mod refusals;
mod removals;
mod replication;
mod restoring;
mod sessions;
mod slow;
mod snapshots;
mod space;
mod stages;
mod storage;
mod survey;
mod telemetry;
pub(super) mod truncation;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) use admitted::Admitted;
use bytes::Bytes;
use capacity::Capacity;
pub use capacity::TreeLimit;
pub use eviction::EndAt;
pub(super) use eviction::EvictedFor;
pub(super) use lineage::{LineageState, Unreadable};
pub(super) use order::{asks_for_ephemeral, sync_echo};
use reaper::Reaper;
use removals::Removals;
pub(super) use restoring::Restore;
use ringkeeper_state::journal::{BatchId, DiskNews, Journal, JournalPosition};
use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::tree::Tree;
use ringkeeper_state::writers::Recorder;
use ringkeeper_wire::base::{Now, ServerId, Throttle, Zxid};
use ringkeeper_wire::codec::Chunks;
pub(super) use sessions::MOVE_XID;
use sessions::Sessions;
use snapshots::Snapshots;
pub(super) use snapshots::SnapshotsOnDisk;
pub(super) use space::{SpacePolicy, SpaceWait};
pub(super) use stages::OrderedBy;
use storage::Storage;
pub(super) use survey::copy_expiry_bucket;
use telemetry::Telemetry;
pub use telemetry::{RecoveryPoints, StartTimes};
use waiting::ReleaseQueue;

use super::Effects;
use super::recovery::State;
use crate::replica::Settings;

/// How often the driver calls `on_tick`, in milliseconds.
pub(super) const TICK_MS: u64 = ringkeeper_zab::detector::timers::PING_MS;

/// The state of the write path, used by one thread. In each turn, that thread handles the pending events, and then
/// writes the resulting records as one journal batch.
pub(super) struct Core {
    settings: Settings,
    /// The tree with every proposal applied, durable or not.
    tree: Tree,
    /// Set when a snapshot for a learner has shown that the znodes in `tree` no longer match its digest.
    is_tree_damaged: Arc<AtomicBool>,
    /// This leader knows that its tree is wrong, so its transactions carry no digest.
    withholds_digests: bool,
    /// A member that may run Apache without support for TTL znodes. This leader creates none while there is one.
    possible_apache: Option<ServerId>,
    zxids: Zxids,
    sessions: Sessions,
    storage: Storage,
    /// The limit on the tree's memory.
    capacity: Capacity,
    /// The progress of an online restore.
    restore: Restore,
    /// Changes and answers that have not been sent to the shards yet, in zxid order.
    release_queue: ReleaseQueue,
    proposals: Proposals,
    /// Records which client made each transaction.
    writers: Recorder,
    telemetry: Telemetry,
    /// Finds the empty containers and expired TTL znodes.
    reaper: Reaper,
    /// Limits the work of recursive removals.
    removals: Removals,
    /// Limits the log lines about refused requests.
    refusal_log: Throttle,
    refused_creates_log: refusals::RefusedCreatesLog,
}

/// The last transaction at each stage of the write path.
#[derive(Clone, Copy, Debug)]
pub(super) struct Zxids {
    /// The last zxid applied to the replica's tree. Decreases only when the data is truncated, reloaded or replaced.
    pub proposed: Zxid,
    /// The last zxid treated as committed. At most `proposed`, unless it is the start of an epoch (counter 0). After a
    /// start or reload it equals `proposed`, although a leader may still truncate that data.
    pub committed: Zxid,
    /// The last zxid sent to the shards. At most `committed`.
    pub released: Zxid,
}

/// The records that this server has ordered, for the learners. The journal and the wire share one encoding.
#[derive(Default)]
pub(super) struct Proposals {
    /// True on a member of an ensemble. A standalone server keeps no proposals here.
    pub are_replicated: bool,
    /// The buffer into which records are encoded.
    records: Chunks,
    /// The proposals not yet handed to the Zab leader, in zxid order. Empty unless `are_replicated`.
    pub unsent: Vec<(Zxid, Bytes)>,
}

impl Core {
    /// Creates a core from the recovered `state`, with its journal at `position`.
    pub(super) fn new(
        state: State,
        position: JournalPosition,
        settings: Settings,
        snapshots: SnapshotsOnDisk,
        unreadable: Option<Unreadable>,
        seed: u64,
        now: Now,
    ) -> Core {
        let last = position.last_zxid;
        let snapshots = Snapshots::new(settings.snapshots.clone(), snapshots, seed, now.mono);
        Core {
            zxids: Zxids { proposed: last, committed: last, released: last },
            sessions: Sessions::new(&state, &settings, now),
            storage: Storage::new(Journal::new(position, settings.segment_bytes), snapshots, unreadable),
            restore: Restore::Over(None),
            release_queue: ReleaseQueue::default(),
            proposals: Proposals::default(),
            writers: Recorder::default(),
            reaper: Reaper::new(settings.reaper.clone(), now.mono),
            removals: Removals::default(),
            capacity: Capacity::new(settings.shard_count),
            telemetry: Telemetry::new(settings.shard_count, now),
            refusal_log: Throttle::new(1, 10_000),
            refused_creates_log: Default::default(),
            tree: state.tree,
            is_tree_damaged: Arc::default(),
            withholds_digests: false,
            possible_apache: None,
            settings,
        }
    }

    /// Handles a message from a shard of a standalone server. Batches are formed in [`Core::on_turn_end`].
    pub(super) fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects) {
        // A session's timeout must count from now. After a stall of this server, the last tick is long ago.
        self.sessions.clock.advance(now.mono);
        match mail {
            ToReplica::Submit(it) if self.storage.is_queue_full(it.body.len()) => {
                self.disconnect_for_disk_backlog(it.origin, now, out)
            }
            ToReplica::Connect(it) if self.storage.is_queue_full(0) => {
                self.disconnect_for_disk_backlog(it.origin, now, out)
            }
            ToReplica::Submit(submit) => self.on_submit(&submit, now),
            ToReplica::Connect(connect) => self.on_connect(&connect, now, out),
            ToReplica::Barrier { .. } => unreachable!("the shards of a standalone server have every committed write"),
            // A connection has closed.
            ToReplica::Gone { origin, session } => self.on_gone(session, origin),
            // A shard reports which sessions' clients were active, which restarts their timeouts.
            ToReplica::Heard { shard, sessions, through } => self.on_touches(shard, &sessions, through),
            ToReplica::KeeperWord { origin, word } => self.on_keeper_word(origin, word, out),
            ToReplica::TurnedAway(_) => {} // Happens only during a restore, which is logged anyway.
            ToReplica::Slow(requests) => self.telemetry.on_slow(requests, OrderedBy::ThisServer, now.mono),
            ToReplica::Timed(samples) => self.telemetry.on_timed(&samples, OrderedBy::ThisServer),
            // A monitoring command. Each shard sends its part as `Surveyed`, and the last part completes the answer.
            ToReplica::Survey { origin, kind } => {
                let gathered = self.telemetry.on_survey(origin, kind, out);
                self.answer_survey(gathered, now, out);
            }
            ToReplica::Surveyed { ticket, shard, report } => {
                let gathered = self.telemetry.on_surveyed(ticket, shard, *report);
                self.answer_survey(gathered, now, out);
            }
        }
    }

    /// Applies the settings that can change while the server runs.
    pub(super) fn retune(&mut self, settings: Settings, now: Now) {
        self.settings.rules.enforce_quota = settings.rules.enforce_quota;
        self.settings.multi_ops_max = settings.multi_ops_max;
        self.storage.snapshots.retune(&settings.snapshots, now.mono);
        self.settings.snapshots = settings.snapshots;
        self.settings.tree_limit = settings.tree_limit;
        self.settings.purges_when_full = settings.purges_when_full;
        self.settings.snapshots_by_bytes = settings.snapshots_by_bytes;
        self.settings.spares_history = settings.spares_history;
    }

    /// Passes the settings that can change to the parts that use them.
    pub(super) fn take_live_settings(&mut self) {
        self.capacity.set_limit(&self.settings, self.settings.tree_limit);
        self.storage.snapshots.space.keeps_files = !self.settings.purges_when_full;
        self.storage.snapshots.waits_for_bytes = self.settings.snapshots_by_bytes;
    }

    /// The periodic work that every server does first, whatever its role.
    pub(super) fn begin_tick(&mut self, now: Now) {
        self.capacity.warn_of_tree_size(&self.tree, now);
        // Start a new chain of writer notes if the current chain is too old or too large.
        self.writers.renew_when_due(self.zxids.proposed, self.sessions.table.len(), now.mono);
        self.advance_clock(now.mono);
    }

    /// The periodic work of a standalone server.
    pub(super) fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.expire_sessions(self.sessions.clock.confirmed(), now, |_, _| {});
        if self.await_holders(now, |_, _| {}) {
            self.send_service_to_shards(out);
        }
        if !self.restore.is_under_way() {
            self.delete_expired_containers_and_ttls(now);
        }
        self.purge_when_due(now, out);
        self.disk().manage_standalone_space(now, out);
        // A start treats a corrupt last batch as a torn, unacknowledged write, and drops it. So an idle server appends
        // an empty batch. Corruption of the last real batch is then reported as damage.
        self.seal_when_idle(now, out);
        self.on_turn_end(now, out);
    }

    /// Ends a turn of a standalone server: writes the queued records as one batch.
    pub(super) fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        // A standalone server has no currentEpoch, so its snapshots record epoch 0.
        self.disk().start_due_snapshot(0, now, out);
        self.disk().create_pending_snapshot_file(now, out);
        self.disk().write_next_batch(now, out);
        self.send_commits_to_shards(out);
        self.write_waiting_backup(now, out);
        self.check();
        assert!(
            self.zxids.committed <= self.storage.journal.last_durable(),
            "alone, a server commits what its disk has"
        );
    }

    /// Handles the result of a disk operation.
    pub(super) fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        match news {
            DiskNews::Landed(batch) => self.on_batch_durable(batch, now, out),
            DiskNews::Failed(what) => self.disk().on_disk_failed(&what, out),
            DiskNews::SegmentReady(segment) => {
                self.storage.journal.segment_ready(segment);
                self.disk().note_new_segment();
                self.storage.rename_snapshot_when_durable(out);
                self.disk().write_next_batch(now, out);
            }
            DiskNews::Room(_) | DiskNews::Rewound(_) => unreachable!("the replica routes these"),
            DiskNews::SnapshotReady => self.disk().on_snapshot_ready(out),
            DiskNews::SnapshotWritten(zxid) => self.disk().on_snapshot_written(zxid, now),
            DiskNews::SnapshotFailed(zxid, what) => self.disk().on_snapshot_failed(zxid, &what, out),
            DiskNews::SnapshotChecked(zxid, is_intact) => {
                self.storage.on_snapshot_checked(&mut self.telemetry, zxid, is_intact, now)
            }
        }
    }

    /// Commits a batch that has become durable on a standalone server, and starts the next write.
    fn on_batch_durable(&mut self, batch: BatchId, now: Now, out: &mut Effects) {
        let durable = self.disk().record_durable_batch(batch, now);
        self.zxids.committed = self.zxids.committed.max(durable.through());
        self.storage.rename_snapshot_when_durable(out);
        self.finish_restore(out);
        self.disk().write_next_batch(now, out);
        self.send_commits_to_shards(out);
    }

    /// Checks the invariants that hold between two events, in every role.
    ///
    /// ```text
    ///   released <= committed <= proposed        durable <= logged <= proposed, while memory and disk agree
    /// ```
    ///
    /// # Panics
    /// If an invariant is violated, because the server's data can no longer be trusted.
    pub(super) fn check(&self) {
        let (Zxids { released, committed, proposed }, journal) = (self.zxids, &self.storage.journal);
        assert!(released <= committed, "shards know {released}, committed is {committed}");
        // The start of an epoch is not a transaction. A learner commits that zxid without a proposal.
        let is_proposed = committed <= proposed || committed.counter() == 0;
        assert!(is_proposed, "{committed} is committed, the last proposal is {proposed}");
        assert!(journal.last_durable() <= journal.last_appended(), "more is on disk than was written");
        assert!(
            journal.last_appended() <= proposed || !self.storage.lineage.matches_disk(),
            "more is logged than proposed"
        );
        assert!(self.release_queue.is_in_order(), "answers leave in the order of their zxids");
        debug_assert!(
            self.proposals.are_replicated || self.proposals.unsent.is_empty(),
            "a standalone server keeps no proposals"
        );
        debug_assert!(
            self.proposals.are_replicated || self.sessions.uncommitted.is_empty(),
            "a standalone server keeps no undo log"
        );
    }
}

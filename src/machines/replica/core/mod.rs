//! The part that every server has: it validates, orders, logs, applies and answers. A standalone server is this and
//! nothing else.
//!
//! The tree here runs ahead: a transaction is applied the moment it is proposed, so the next request is validated
//! against it without an overlay of pending changes. Shards and clients see only the committed stream: every proposal
//! waits in [`ReleaseQueue`] until the journal hands out the [`Durable`] that covers it, or, in an ensemble, until a
//! quorum of members has it. Should the disk fail, the tree that ran ahead dies with the server and is rebuilt from
//! what is durable.
//!
//! Does not know: that there may be other servers. `member/` adds that, and calls this.

mod admitted;
mod audit;
mod capacity;
pub mod cut;
mod expiry_clock;
#[cfg(test)]
mod grid;
mod keeper_words;
mod multi;
mod order;
mod past;
mod reaper;
mod removals;
mod restoring;
mod sessions;
mod slow;
mod snapshots;
mod space;
mod survey;
mod telemetry;
mod waiting;

pub use admitted::Admitted;
use bytes::Bytes;
use capacity::Capacity;
pub use capacity::TreeLimit;
use expiry_clock::ExpiryClock;
pub use order::sync_echo;
pub use past::{HistoryState, Unreadable};
use reaper::Reaper;
use removals::Removals;
pub use restoring::Restore;
use ringkeeper_state::journal::Succession;
use ringkeeper_state::journal::{BatchId, DiskNews, Durable, Journal, JournalPosition};
use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::session::{Ended, SessionIds, SessionTable};
use ringkeeper_state::tree::Tree;
use ringkeeper_state::writers::Recorder;
use ringkeeper_wire::base::{Now, Throttle, Zxid};
use ringkeeper_wire::codec::Chunks;
pub use sessions::MOVE_XID;
pub use slow::OrderedBy;
use snapshots::Snapshots;
pub use snapshots::SnapshotsOnDisk;
pub use space::SpacePolicy;
pub use survey::owned;
use telemetry::Telemetry;
pub use telemetry::{RecoveryPoints, StartTimes};
use waiting::ReleaseQueue;

use super::recovery::State;
use super::{Effects, Halt, Settings};

/// How often the driver calls `on_tick`, in milliseconds.
pub const TICK_MS: u64 = 50;

/// Lives on: the replication core.
pub struct Core {
    pub settings: Settings,
    /// The tree with every proposal applied, durable or not.
    pub tree: Tree,
    /// Sessions that every server of the ensemble knows.
    pub sessions: SessionTable,
    /// The sessions that have ended lately. `None` where there are no local sessions.
    pub ended: Option<Ended>,
    pub session_ids: SessionIds,
    pub journal: Journal,
    /// How the history in memory and the one on disk relate.
    pub past: HistoryState,
    /// How often the history in memory was replaced. A change invalidates snapshot tickets.
    pub histories: u64,
    pub restore: Restore,
    /// For the driver to take, before the disk effects of a new history.
    pub succession: Option<Succession>,
    /// Files that a start could not read, until there is a history to take their place.
    unreadable: Option<Unreadable>,
    pub last_proposed: Zxid,
    pub last_committed: Zxid,
    /// The last zxid that was sent to the shards.
    pub last_released: Zxid,
    pub waiting: ReleaseQueue,
    pub proposals: Proposals,
    /// Who has asked for each transaction.
    pub writers: Recorder,
    pub expiry_clock: ExpiryClock,
    pub snapshots: Snapshots,
    reaper: Reaper,
    removals: Removals,
    capacity: Capacity,
    pub telemetry: Telemetry,
    /// Limits the log lines about refused requests.
    refusal_log: Throttle,
    /// The first batch of this start is on disk.
    pub has_landed: bool,
    /// The disk failed: nothing is proposed or acknowledged any more.
    pub failed: bool,
    /// How many files must reach the disk before the journal's next batch.
    pub files_before_next_batch: usize,
}

/// The records that this server has ordered, for the learners. The journal and the wire share one encoding.
#[derive(Default)]
pub struct Proposals {
    /// Whether others log them as well: this server is a member of an ensemble.
    pub are_wanted: bool,
    records: Chunks,
    /// The proposals of this turn.
    pub unsent: Vec<(Zxid, Bytes)>,
}

impl Core {
    /// A server that goes on from `state`, with its journal at `position`.
    pub fn new(
        state: State,
        position: JournalPosition,
        settings: Settings,
        snapshots: SnapshotsOnDisk,
        unreadable: Option<Unreadable>,
        seed: u64,
        now: Now,
    ) -> Core {
        let expiry_clock = ExpiryClock::new(2 * TICK_MS, settings.shard_count, now.mono);
        // Every session that was alive gets its whole timeout from now (parity SE-15).
        let mut sessions = SessionTable::new(settings.tick_ms);
        for (session, timeout_ms) in &state.sessions {
            sessions.open(*session, *timeout_ms, expiry_clock.now());
        }
        Core {
            sessions,
            ended: None,
            session_ids: SessionIds::new(now.wall.0, settings.server_id, &state.highest_ids),
            last_proposed: position.last_zxid,
            last_committed: position.last_zxid,
            last_released: position.last_zxid,
            journal: Journal::new(position, settings.segment_bytes),
            past: HistoryState::Same,
            histories: 0,
            succession: None,
            restore: Restore::Over(None),
            unreadable,
            waiting: ReleaseQueue::default(),
            proposals: Proposals::default(),
            writers: Recorder::default(),
            expiry_clock,
            snapshots: Snapshots::new(settings.snapshots.clone(), snapshots, seed, now.mono),
            reaper: Reaper::new(settings.reaper.clone(), now.mono),
            removals: Removals::default(),
            capacity: Capacity::new(settings.shard_count),
            telemetry: Telemetry::new(settings.shard_count, now),
            refusal_log: Throttle::new(1, 10_000),
            has_landed: false,
            failed: false,
            files_before_next_batch: 0,
            tree: state.tree,
            settings,
        }
    }

    /// News from a shard of a standalone server. Batches are formed in [`Core::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects) {
        // A client's sign of life counts from now, not from the last tick: after a stall of this server the two are far
        // apart.
        self.expiry_clock.advance(now.mono);
        match mail {
            ToReplica::Submit(it) if self.is_queue_full(it.body.len()) => self.turn_away(it.origin, now, out),
            ToReplica::Connect(it) if self.is_queue_full(0) => self.turn_away(it.origin, now, out),
            ToReplica::Submit(submit) => self.on_submit(&submit, now),
            ToReplica::Connect(connect) => self.on_connect(&connect, now, out),
            ToReplica::Gone { origin, session } => self.on_gone(session, origin),
            ToReplica::Heard { shard, sessions, through } => self.on_touches(shard, &sessions, through),
            ToReplica::KeeperWord { origin, word } => self.on_keeper_word(origin, word, out),
            ToReplica::TurnedAway(_) => {} // Only during a restore, which the log tells of.
            ToReplica::Slow(requests) => self.telemetry.slow.record(requests, OrderedBy::ThisServer, now.mono),
            ToReplica::Survey { origin, kind } => {
                let gathered = self.on_survey(origin, kind, out);
                self.answer_survey(gathered, now, out);
            }
            ToReplica::Surveyed { ticket, shard, report } => {
                let gathered = self.on_surveyed(ticket, shard, *report);
                self.answer_survey(gathered, now, out);
            }
        }
    }

    /// Takes those settings that can change while the server runs.
    pub fn retune(&mut self, settings: Settings, now: Now) {
        self.settings.rules.enforce_quota = settings.rules.enforce_quota;
        self.settings.multi_ops_max = settings.multi_ops_max;
        self.snapshots.retune(&settings.snapshots, now.mono);
        self.settings.snapshots = settings.snapshots;
    }

    /// Time passes on a standalone server.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.expiry_clock.advance(now.mono);
        self.expire_sessions(self.expiry_clock.confirmed(), now, |_, _| {});
        if !self.restore.is_under_way() {
            self.reap(now);
        }
        self.purge_when_due(self.last_committed, now, out);
        self.manage_standalone_space(now, out);
        self.seal_when_idle(now, out);
        self.on_turn_end(now, out);
    }

    /// A standalone server's driver has delivered all the news it had: the queued records become the next write.
    pub fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        self.start_due_snapshot(0, now, out);
        self.open_waiting_snapshot(now, out);
        self.write_next(now, out);
        self.release(out);
        self.write_waiting_backup(now, out);
        self.check();
        assert!(self.last_committed <= self.journal.last_durable(), "alone, a server commits what its disk has");
    }

    /// News of the disk.
    pub fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        match news {
            DiskNews::Landed(batch) => self.on_batch_landed(batch, now, out),
            DiskNews::Failed(what) => self.on_disk_failed(&what, out),
            DiskNews::SegmentReady(segment) => {
                self.journal.segment_ready(segment);
                self.note_new_segment();
                self.close_durable_snapshot(out);
                self.write_next(now, out);
            }
            DiskNews::SnapshotReady => self.on_snapshot_ready(out),
            DiskNews::SnapshotWritten(zxid) => self.on_snapshot_written(zxid, now),
            DiskNews::SnapshotFailed(zxid, what) => self.on_snapshot_failed(zxid, &what, out),
            DiskNews::SnapshotChecked(zxid, is_whole) => self.on_snapshot_checked(zxid, is_whole, now),
        }
    }

    /// A standalone server's batch is on disk: everything in it is committed, and the next one leaves.
    fn on_batch_landed(&mut self, batch: BatchId, now: Now, out: &mut Effects) {
        let durable = self.land(batch, now);
        self.last_committed = self.last_committed.max(durable.through());
        self.close_durable_snapshot(out);
        self.finish_restore(out);
        self.write_next(now, out);
        self.release(out);
    }

    /// The proof that this server may acknowledge and vote with. `None` while the history in memory is not the one on
    /// disk.
    pub fn durable(&self) -> Option<Durable> {
        self.journal.durable().filter(|_| self.past.is_same())
    }

    /// A batch is written and synced.
    pub fn land(&mut self, batch: BatchId, now: Now) -> Durable {
        let durable = self.journal.landed(batch);
        // After memory has switched to another history, a marker of the old one may still land.
        assert!(durable.through() <= self.last_proposed || !self.past.is_same(), "only proposals are ever written");
        self.has_landed = true;
        self.telemetry.slow.durable.reach(durable.through(), now.mono);
        self.telemetry.on_landed(now, self.settings.slow_sync_ms);
        durable
    }

    /// A write or sync of the journal failed. It is final: a failed sync says nothing about what is on disk, so nothing
    /// more is acknowledged and the server stops. A new file that finds no room is no such failure (`space.rs`).
    pub fn on_disk_failed(&mut self, what: &str, out: &mut Effects) {
        self.failed = true;
        self.telemetry.metrics.count(Counter::UnrecoverableErrorCount);
        out.halt.get_or_insert(Halt(format!(
            "the journal cannot be written: {what}. Nothing after {} was acknowledged and nothing before it is lost; \
             make the disk writable (free space, repair, remount) and start again",
            self.last_committed
        )));
    }

    /// Checks the invariants that hold between two events, in every role.
    ///
    /// ```text
    ///   released <= committed <= proposed        durable <= logged <= proposed, while memory and disk are one history
    /// ```
    ///
    /// # Panics
    /// If it does not hold: a server that is wrong about its own history must not go on.
    pub fn check(&self) {
        let Core { last_released, last_committed, last_proposed, journal, .. } = self;
        assert!(last_released <= last_committed, "shards know {last_released}, committed is {last_committed}");
        // The beginning of an epoch is no transaction: a learner has it committed before anything in it is proposed.
        let is_proposed = last_committed <= last_proposed || last_committed.counter() == 0;
        assert!(is_proposed, "{last_committed} is committed, the last proposal is {last_proposed}");
        assert!(journal.last_durable() <= journal.last_appended(), "more is on disk than was written");
        assert!(journal.last_appended() <= *last_proposed || !self.past.is_same(), "more is logged than proposed");
        assert!(self.waiting.is_in_order(), "answers leave in the order of their zxids");
    }

    /// Writes a marker behind the last batch of an idle journal, but not while the driver reads the disk again.
    pub fn seal_when_idle(&mut self, now: Now, out: &mut Effects) {
        if !self.failed && !matches!(self.past, HistoryState::Reading) {
            self.journal.seal_when_idle(now.mono, &mut out.disk);
        }
    }

    pub fn write_next(&mut self, now: Now, out: &mut Effects) {
        if !self.failed && self.files_before_next_batch == 0 && !matches!(self.past, HistoryState::Reading) {
            let before = out.disk.len();
            self.journal.next_batch(&mut out.disk);
            self.telemetry.on_disk_effects(&out.disk[before..], now);
        }
    }
}

//! Online restore: replaces all data of a running server with an operator's backup.
//!
//! ```text
//!   Over --> Evicting --no holder is left--> Waiting --all that was ordered is committed--> Writing
//!        --on disk--> (a member: Spreading) --> Over
//! ```
//!
//! The replacement on disk is atomic (`lineage.rs`): a restart finds either the old data or the new data. The restored
//! state gets a zxid above every zxid that a client has seen, here or where the backup was made.

use ringkeeper_state::mail::{AnswerKind, Changes, Service, Submit, ToShard};
use ringkeeper_wire::base::{Epoch, Instant, Now, SessionId, ShardId, Xid, Zxid, path};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;

use super::{Core, EvictedFor, asks_for_ephemeral};
use crate::replica::recovery::State;
use crate::replica::restored_epoch::epoch_after_prepared;
use crate::replica::{Effects, RestoreFailure};

pub(crate) enum Restore {
    /// No restore is running. Holds the outcome of the last restore, if any.
    Over(Option<Result<Zxid, RestoreFailure>>),
    /// The backup waits until the sessions that own ephemeral znodes have expired, at most until this expiry time. Other
    /// clients are still served.
    Evicting(Box<State>, Instant),
    /// The backup waits until all earlier proposals are committed.
    Waiting(Box<State>),
    /// Memory has the new state. Nothing may be ordered.
    Writing,
    /// The restored state, with this zxid, is on the leader's disk. The other members still have to receive it. It is
    /// committed when the next epoch starts.
    Spreading(Zxid),
}

impl Restore {
    /// Whether a restore has been accepted, and has no outcome yet.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        !matches!(self, Restore::Over(_))
    }

    /// Whether a restore has begun to interrupt the service.
    pub(crate) fn is_under_way(&self) -> bool {
        !matches!(self, Restore::Over(_) | Restore::Evicting(..))
    }

    pub(crate) fn is_writing(&self) -> bool {
        matches!(self, Restore::Writing)
    }
}

impl Core {
    /// Whether a standalone server serves clients. It does after its first durable journal write, except during a
    /// restore.
    pub(crate) fn service(&self) -> Service {
        if self.storage.has_durable_batch && !self.restore.is_under_way() {
            Service::Everybody
        } else {
            Service::Nobody
        }
    }

    pub(crate) fn send_service_to_shards(&self, out: &mut Effects) {
        out.mail.extend((0..self.settings.shard_count).map(|shard| (ShardId(shard), ToShard::Serve(self.service()))));
    }

    /// Rule X6: evicts the holders that a restore waits for. Returns true when the last of them has expired.
    pub(crate) fn await_holders(&mut self, now: Now, mut on_evicted: impl FnMut(SessionId, Zxid)) -> bool {
        let Restore::Evicting(_, deadline) = self.restore else { return false };
        if self.holders().next().is_none() {
            if let Restore::Evicting(state, _) = std::mem::replace(&mut self.restore, Restore::Over(None)) {
                self.restore = Restore::Waiting(state);
            }
            return true;
        }
        if self.sessions.clock.now() > deadline || self.storage.failed {
            self.end_restore(Err(RestoreFailure::SessionsRemain));
            return false;
        }
        let connected = self.holders().filter(|session| !self.sessions.evicted.contains_key(session));
        for session in Vec::from_iter(connected.take(self.settings.znodes_at_once)) {
            self.evict(session, EvictedFor::Restore, now);
            on_evicted(session, self.zxids.proposed);
        }
        false
    }

    /// Rule X6: if this request would make its session a holder, ends the session and returns true. The restore would
    /// otherwise have to wait for it too. An error alone would let the session's later writes overtake this one.
    #[cold]
    pub(super) fn turn_away_new_holder(&mut self, submit: &Submit, now: Now) -> bool {
        let is_turned_away = self.sessions.table.contains(submit.session)
            && self.tree.ephemeral_count_of(submit.session) == 0
            && asks_for_ephemeral(submit)
            && mark("a restore admits no new holder");
        if is_turned_away {
            self.end_session(submit.session, Xid::default(), AnswerKind::Hangup, now);
        }
        is_turned_away
    }

    /// Records the outcome of a restore. If it has failed, the clients that it has evicted may return.
    pub(crate) fn end_restore(&mut self, outcome: Result<Zxid, RestoreFailure>) {
        self.restore = Restore::Over(Some(outcome));
        self.sessions.evicted.retain(|_, eviction| !matches!(eviction.cause, EvictedFor::Restore));
    }

    /// Completes an offline restore. `backup restore --data-dir` writes prepared data, which must continue in a new,
    /// higher epoch. A standalone server has no election to start that epoch. So it logs a no-op transaction in that
    /// epoch: the closeSession of a session that does not exist.
    #[cold]
    fn begin_epoch_after_offline_restore(&mut self, epoch: Epoch, now: Now) {
        self.zxids.proposed = epoch.begin();
        self.end_session(SessionId::NONE, Xid::default(), AnswerKind::Hangup, now);
    }

    /// On a standalone server, starts writing a waiting backup once the journal is idle. Also starts the first epoch of
    /// a prepared data directory.
    #[inline]
    pub(super) fn write_waiting_backup(&mut self, now: Now, out: &mut Effects) {
        if matches!(self.restore, Restore::Waiting(_)) && self.storage.journal.is_idle() && !self.storage.failed {
            self.replace_state_with_backup(out);
            self.reset_shards(out);
            // A standalone server records epoch 0.
            self.storage.set_old_files_aside(out);
            self.disk().replace_on_disk(0, now, out);
        } else if let Some(epoch) = epoch_after_prepared(self.zxids.proposed, now.wall)
            && !self.restore.is_under_way()
            && !self.storage.failed
        {
            self.begin_epoch_after_offline_restore(epoch, now);
        }
    }

    /// Call when a standalone server's batch is durable. The first batch after a backup completes the restore.
    #[inline]
    pub(super) fn finish_restore(&mut self, out: &mut Effects) {
        if self.restore.is_writing() && self.storage.finish_replacement(out).is_some() {
            self.end_restore(Ok(self.zxids.proposed));
            self.send_service_to_shards(out);
        }
    }

    /// Replaces the state in memory with the waiting backup. The list of members stays: the backup may be another
    /// ensemble's.
    ///
    /// # Panics
    /// If no backup is waiting.
    pub(crate) fn replace_state_with_backup(&mut self, out: &mut Effects) {
        let Restore::Waiting(mut state) = std::mem::replace(&mut self.restore, Restore::Writing) else {
            panic!("no backup waits");
        };
        if let Some(members) = self.tree.get(path::CONFIG) {
            let meta = members.znode().meta();
            let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: meta.mzxid, time: meta.mtime };
            let set = Txn::Reconfig {
                path: path::CONFIG.into(),
                data: members.data().map(Into::into),
                version: meta.version,
            };
            // This fails only on a tree from before ZooKeeper 3.5, which names no members.
            let _ = state.tree.apply(&header, &set, &mut Changes::new());
        }
        state.zxid = state.zxid.max(self.zxids.proposed.next());
        let (zxid, znodes) = (state.zxid, state.tree.znode_count());
        tracing::warn!(
            code = "RK5002", %zxid, znodes,
            "a backup replaces all data, and all sessions end; the ensemble identity is unchanged"
        );
        self.replace(*state, out);
    }
}

//! An operator's backup takes the place of all data.
//!
//! ```text
//!   Over --> Waiting --all that was ordered is committed--> Writing --on disk--> (a member: Spreading) --> Over
//! ```
//!
//! It goes to disk as any other lineage does (`lineage.rs`): a start finds all of the old data or all of the new. Its zxid
//! is above every one that a client has seen, here or where the backup was made.

use ringkeeper_state::mail::{AnswerKind, Changes, Service, ToShard};
use ringkeeper_wire::base::{Epoch, Now, SessionId, ShardId, Xid, Zxid, path};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};

use super::Core;
use crate::replica::Effects;
use crate::replica::recovery::State;
use crate::replica::restored_epoch::epoch_after_prepared;

pub enum Restore {
    /// How the last one has ended, if there was one.
    Over(Option<Result<Zxid, &'static str>>),
    Waiting(Box<State>),
    /// Memory has the new state. Nothing may be ordered.
    Writing,
    /// The state of this zxid is on the leader's disk. It counts when the next epoch has begun.
    Spreading(Zxid),
}

impl Restore {
    pub fn is_under_way(&self) -> bool {
        !matches!(self, Restore::Over(_))
    }

    pub fn is_writing(&self) -> bool {
        matches!(self, Restore::Writing)
    }
}

impl Core {
    /// The clients that a standalone server serves.
    pub fn service(&self) -> Service {
        if self.storage.has_first_batch && !self.restore.is_under_way() { Service::Everybody } else { Service::Nobody }
    }

    pub fn tell_service(&self, out: &mut Effects) {
        out.mail.extend((0..self.settings.shard_count).map(|shard| (ShardId(shard), ToShard::Serve(self.service()))));
    }

    /// A standalone server has no election. Its first transaction, which changes nothing, begins the epoch.
    #[cold]
    fn leave_prepared_state(&mut self, epoch: Epoch, now: Now) {
        self.zxids.proposed = epoch.begin();
        self.end_session(SessionId::NONE, Xid::default(), AnswerKind::Hangup, now);
    }

    /// A standalone server begins to write a backup once its journal is at rest, and leaves a prepared state at once.
    #[inline]
    pub(super) fn write_waiting_backup(&mut self, now: Now, out: &mut Effects) {
        if matches!(self.restore, Restore::Waiting(_)) && self.storage.journal.is_idle() && !self.storage.failed {
            self.swap_for_backup(out);
            self.reset_shards(out);
            self.storage.set_lineage_aside(out);
            self.disk().publish(0, now, out);
        } else if let Some(epoch) = epoch_after_prepared(self.zxids.proposed, now.wall)
            && !self.restore.is_under_way()
            && !self.storage.failed
        {
            self.leave_prepared_state(epoch, now);
        }
    }

    /// A batch of a standalone server has landed. The first one behind a backup ends the restore.
    #[inline]
    pub(super) fn finish_restore(&mut self, out: &mut Effects) {
        if self.restore.is_writing() && self.storage.finish_replacement(out).is_some() {
            self.restore = Restore::Over(Some(Ok(self.zxids.proposed)));
            self.tell_service(out);
        }
    }

    /// Replaces the state in memory with the waiting backup. The list of members stays: the backup may be another
    /// ensemble's.
    ///
    /// # Panics
    /// If none waits.
    pub fn swap_for_backup(&mut self, out: &mut Effects) {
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
        tracing::warn!(code = "RK5002", %zxid, znodes, "a backup replaces all data, and all sessions end; the identity stays");
        self.replace(*state, out);
    }
}

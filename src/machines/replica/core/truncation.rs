//! Truncation: drops uncommitted proposals, at a cost proportional to their number.
//!
//! No shard has seen these proposals. The replica's tree rolls back to a checkpoint, and the driver rewinds the
//! journal. Where that is impossible, a new snapshot replaces the data (`lineage.rs`).

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::journal::{RewindOrder, Rewound};
use ringkeeper_state::session::{Owner, SessionTable};
use ringkeeper_wire::base::{Epoch, Origin, SessionId, Zxid};
use ringkeeper_wire::marks::mark;

use super::{Core, LineageState};
use crate::replica::{Effects, Replica};

/// A session whose createSession is among the truncated proposals.
pub(crate) struct TruncatedSession {
    pub session: SessionId,
    pub origin: Origin,
    /// The timeout with which the session was created.
    pub opened_ms: i32,
    /// The current timeout, which a reconnection may have changed.
    pub live_ms: i32,
}

/// A pending rewind of the journal to `to`.
#[derive(Clone, Copy)]
pub(crate) struct Rewinding {
    /// The last zxid to keep. Below the journal's last durable zxid.
    pub to: Zxid,
    is_sent_to_driver: bool,
}

impl Core {
    /// Drops the undo state of committed transactions, which are never truncated.
    #[inline]
    pub(crate) fn forget_checkpoints(&mut self) {
        self.tree.forget_checkpoints(self.zxids.committed);
        while self.sessions.uncommitted.pop_front_if(|(zxid, ..)| *zxid <= self.zxids.committed).is_some() {}
    }

    /// Rolls the tree back to `to`, so that memory and disk differ. Returns false, and changes nothing, if there is no
    /// such checkpoint.
    pub(crate) fn return_to(&mut self, to: Zxid, out: &mut Effects) -> bool {
        self.forget_checkpoints();
        if !self.storage.lineage.matches_disk() || !mark("proposals are undone in memory") || !self.tree.return_to(to) {
            return false;
        }
        (self.zxids.proposed, self.storage.lineage) = (to, LineageState::Unwritten);
        self.cancel_work_on_old_state(out);
        true
    }

    /// Rolls the sessions back to the last remaining proposal. Sessions keep their connections, except those in
    /// `closing_connections`. Returns the connected sessions that no longer exist.
    pub(crate) fn truncate_sessions(&mut self, closing_connections: &BTreeSet<Origin>) -> Vec<TruncatedSession> {
        let sessions = &mut self.sessions;
        let old_table = std::mem::replace(&mut sessions.table, SessionTable::new(self.settings.tick_ms));
        let mut timeouts_ms = BTreeMap::from_iter(old_table.iter());
        // Apply the undo log, newest first. A session without a previous timeout did not exist.
        while let Some((_, session, previous_timeout_ms)) =
            sessions.uncommitted.pop_back_if(|(zxid, ..)| *zxid > self.zxids.proposed)
        {
            timeouts_ms.remove(&session);
            timeouts_ms.extend(previous_timeout_ms.map(|ms| (session, ms)));
        }
        timeouts_ms.into_iter().for_each(|(session, ms)| sessions.table.open(session, ms, sessions.clock.now()));
        sessions.evicted.retain(|_, eviction| eviction.zxid <= self.zxids.proposed);
        let mut truncated = Vec::new();
        for (session, opened_ms) in old_table.iter() {
            let Some(origin) =
                old_table.owner(session).and_then(Owner::conn).filter(|it| !closing_connections.contains(it))
            else {
                continue;
            };
            let live_ms = old_table.live_timeout_ms(session).unwrap_or(opened_ms);
            // `touch` restarts the timeout, and returns false if the session does not exist.
            match sessions.table.touch(session, sessions.clock.now(), live_ms) {
                true => sessions.table.set_owner(session, Some(Owner::Conn(origin))),
                false => truncated.push(TruncatedSession { session, origin, opened_ms, live_ms }),
            }
        }
        truncated
    }

    /// Starts to cut the journal back to the last proposal if possible, after the tree was rolled back for the leader
    /// of `epoch`. Returns whether a rewind is pending.
    pub(crate) fn begin_rewind(&mut self, epoch: Epoch) -> bool {
        let (to, storage) = (self.zxids.proposed, &mut self.storage);
        let last = storage.journal.last_durable();
        // Never rewind proposals of the leader's own epoch. The leader may still count this member's acknowledgements
        // of them. With `ringkeeper.earlyCommit`, a follower may even have committed some without waiting for COMMIT.
        let is_of_older_epoch = to < last && Epoch::of(last) < epoch;
        // `landed_in` is `Some` once a batch has become durable since startup. A snapshot after `to` also rules out a
        // rewind, because it would still contain the dropped proposals.
        let is_idle_and_intact =
            storage.journal.landed_in().is_some() && storage.journal.queued_batches() == 0 && !storage.is_damaged();
        if is_of_older_epoch
            && is_idle_and_intact
            && !storage.snapshots.has_any_after(to)
            && mark("the journal is rewound")
        {
            // `Reading` keeps the journal from starting a write.
            (storage.rewinding, storage.lineage) =
                (Some(Rewinding { to, is_sent_to_driver: false }), LineageState::Reading);
        }
        storage.rewinding.is_some()
    }

    /// Handles the result of a rewind. Unless it has succeeded, memory and disk still differ (`Unwritten`).
    pub(crate) fn on_rewound(&mut self, outcome: Rewound, out: &mut Effects) {
        (self.storage.rewinding, self.storage.lineage) = (None, LineageState::Unwritten);
        match outcome {
            Rewound::Done(end) => {
                self.storage.journal.on_rewound(end);
                self.storage.lineage = LineageState::Same;
            }
            Rewound::Refused(why) => tracing::info!(why, "cannot truncate the journal in place; writing a snapshot"),
            Rewound::Failed(what) => self.disk().on_disk_failed(&what, out),
        }
    }
}

impl Replica {
    /// Returns the pending rewind for the driver, once.
    #[inline]
    pub(in crate::replica) fn take_rewind(&mut self) -> Option<RewindOrder> {
        let Rewinding { to, .. } = self.core.storage.rewinding.filter(|it| !it.is_sent_to_driver)?;
        let (progress, storage) = (self.progress().or(self.core.storage.journal_progress())?, &mut self.core.storage);
        let (_, last) = storage.journal.last_batch()?;
        storage.rewinding = Some(Rewinding { to, is_sent_to_driver: true });
        Some(RewindOrder { progress, to, journal: storage.journal.id(), last })
    }
}

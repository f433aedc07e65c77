//! Backup and restore on a running server: takes a snapshot for the operator, or replaces all data with a backup.

use ringkeeper_state::mail::Changes;
use ringkeeper_state::snapshot::Frozen;
use ringkeeper_state::tree::{Tree, looks_like_ttl};
use ringkeeper_wire::base::{Epoch, Now, SessionId, WallMs, Xid, Zxid, path};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;

use super::core::{EndAt, RecoveryPoints, Restore};
use super::restored_epoch::EPOCH_MAX;
use super::{Effects, Replica, State};

/// Why a restore that had begun has not succeeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestoreFailure {
    #[error("Nothing was changed: this server has stopped leading")]
    StoppedLeading,
    #[error("{ONLY_SESSIONS}: this server has stopped leading. Repeat the restore")]
    StoppedLeadingWhileEvicting,
    #[error("{ONLY_SESSIONS}: not all of them have expired in time. Repeat the restore")]
    SessionsRemain,
    #[error(
        "{ONLY_SESSIONS}: the caller has closed its side of the connection. Repeat the restore, and keep the connection open"
    )]
    CallerLeft,
    /// The backup was proposed, so it may still commit.
    #[error(
        "The leader has lost its quorum. The next leader decides whether the ensemble has the old data or the backup; \
         send the snapshot again to the new leader"
    )]
    OutcomeUnknown,
}

const ONLY_SESSIONS: &str = "Nothing was changed, except that sessions with ephemeral znodes may have expired";

/// Identifies the snapshot that [`Replica::snapshot_outcome`] waits for.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotTicket {
    zxid: Zxid,
    /// How often the state had been replaced when the ticket was issued. A later replacement invalidates the ticket.
    replacements: u64,
    /// The snapshot is also written to `dataDir`.
    is_for_disk: bool,
}

/// How large a backup this server can take.
#[derive(Clone, Copy, Debug)]
pub struct RestoreLimits {
    /// The limit on the tree's memory use.
    pub tree_bytes: u64,
    /// How many lookup tables of the tree this server keeps: one for writes, and one for each shard. [`Tree::weight`]
    /// needs this to compute the memory use.
    pub indexes: u64,
    /// The length of a backup that fits the disk, if old files are purged for it.
    pub disk_bytes: u64,
}

impl RestoreLimits {
    /// Checks that a tree of `weight` bytes fits in memory. The error is a message for the operator.
    pub fn check_memory(&self, weight: u64) -> Result<(), String> {
        if weight <= self.tree_bytes {
            return Ok(());
        }
        Err(format!(
            "the backup needs at least {} MiB of memory, and the tree's limit is {} MiB: give the server more \
             memory, or raise ringkeeper.treeMemoryMb",
            weight.div_ceil(1 << 20),
            self.tree_bytes >> 20
        ))
    }

    /// Checks that a backup of this length fits on the disk. The error is a message for the operator.
    pub fn check_disk(&self, bytes: u64) -> Result<(), String> {
        if bytes <= self.disk_bytes {
            return Ok(());
        }
        Err(format!(
            "the backup needs {} MiB in dataDir, and the server can make room for only {} MiB: free some space",
            bytes.div_ceil(1 << 20),
            self.disk_bytes >> 20
        ))
    }
}

impl Replica {
    pub fn restore_limits(&self) -> RestoreLimits {
        let (tree_bytes, indexes) = self.core.tree_limit();
        RestoreLimits {
            tree_bytes,
            indexes,
            // Element 1 is the limit after a purge of all old files.
            disk_bytes: self.core.backup_bytes_max()[1],
        }
    }

    /// Starts to purge old files for a backup of this length. Returns whether the backup already fits.
    ///
    /// Errors: the backup can never fit. Nothing is purged in that case.
    pub fn make_room_for_backup(&mut self, bytes: u64, now: Now) -> Result<bool, String> {
        self.restore_limits().check_disk(bytes)?;
        self.core.request_space_for_restore(bytes, now);
        // Index 0 is the limit with the space that is free now.
        Ok(bytes <= self.core.backup_bytes_max()[0])
    }

    /// The times of the last backups and of the oldest state in the history. The driver sets them for the metrics.
    pub fn recovery_points(&mut self) -> &mut RecoveryPoints {
        &mut self.core.telemetry_mut().recovery_points
    }

    /// Returns the state, including uncommitted proposals, and also requests a snapshot on this server's disk. The
    /// caller must not expose the state until [`Replica::snapshot_outcome`] reports success.
    pub fn take_snapshot(&mut self) -> (Frozen, SnapshotTicket) {
        let ((state, ticket), core) = (self.freeze(), &mut self.core);
        // A snapshot file is only completed once its zxid is in the journal. That never happens for the zxid of an
        // epoch without transactions, or on an observer that does not log.
        let is_for_disk = state.zxid == core.journal().last_appended() && core.snapshots().newest() < Some(state.zxid);
        core.request_snapshot_if(is_for_disk);
        (state, SnapshotTicket { is_for_disk, ..ticket })
    }

    /// Like [`Replica::take_snapshot`], but writes nothing. So it needs no disk space and delays no journal sync.
    pub fn freeze(&self) -> (Frozen, SnapshotTicket) {
        let (core, zxid) = (&self.core, self.core.proposed());
        let ticket = SnapshotTicket { zxid, replacements: core.storage().replacements, is_for_disk: false };
        (Frozen::new(core.tree(), core.session_table().iter(), zxid), ticket)
    }

    /// Returns `None` until the state is committed and on disk, or an error if that can no longer happen.
    pub fn snapshot_outcome(&self, ticket: SnapshotTicket) -> Option<Result<(), &'static str>> {
        let core = &self.core;
        // A member can commit only while it has an established leader. A standalone server always can.
        let may_commit = self.member.as_ref().is_none_or(|member| member.role.is_in_epoch());
        let is_committed = core.committed() >= ticket.zxid;
        // The first two conditions mean that the data has been replaced, or is being replaced.
        if core.storage().replacements != ticket.replacements || !core.matches_disk() || !(is_committed || may_commit) {
            return Some(Err(
                "The server has lost its leader, or was given other data, before the state was committed; try again",
            ));
        }
        if ticket.is_for_disk && core.snapshots().newest() < Some(ticket.zxid) {
            // The file is not there yet. If no snapshot is pending any more, the write has failed.
            return (!core.snapshots().is_busy())
                .then_some(Err("The snapshot could not be written to dataDir; the server's log says why"));
        }
        is_committed.then_some(Ok(()))
    }

    /// Returns the journal's identity, and its segments starting with the segment that would contain `zxid`.
    pub fn journal_from(&self, zxid: Zxid) -> (u64, Vec<ringkeeper_state::journal::SegmentId>) {
        (self.core.journal().id(), self.core.journal().segments_from(zxid))
    }

    /// Checks that this server can restore a backup now. The error is a message for the operator.
    pub fn may_restore(&self) -> Result<(), &'static str> {
        if self.core.restore_stage().is_pending() {
            return Err("Another restore is under way");
        }
        // A member must be the established leader. A standalone server must have completed a journal write.
        match self.member.as_ref().map_or(self.core.storage().has_durable_batch, |member| member.role.orders_writes()) {
            true => Ok(()),
            false if self.member.is_none() => Err("This server is still starting. Try again when it serves clients"),
            false => Err("Send the snapshot to the leader only, which passes it to all members. The admin command \
                          `leader` shows which server leads"),
        }
    }

    /// Begins to replace all data, which ends all sessions. Errors: as [`Replica::may_restore`].
    pub fn restore(&mut self, state: State, end_at: EndAt, out: &mut Effects) -> Result<(), &'static str> {
        self.may_restore()?;
        let wait = self.holder_wait(None, end_at);
        if wait.holders > 0 && mark("a restore waits for the holders") {
            let (sessions, timeout_ms) = (wait.holders, wait.timeout_ms);
            tracing::info!(sessions, timeout_ms, "the restore waits until the sessions with ephemeral znodes expire");
            self.core.advance_restore(Restore::Evicting(
                Box::new(state),
                self.core.expiry_clock().now().plus_ms(wait.ms_max),
            ));
            return Ok(());
        }
        self.core.advance_restore(Restore::Waiting(Box::new(state)));
        if self.member.is_none() {
            // Make the shards stop serving. A member does that later, when its epoch ends.
            self.core.send_service_to_shards(out);
        }
        Ok(())
    }

    /// Gives up a restore that still waits for sessions to expire. A restore that is past that wait continues.
    pub fn cancel_restore(&mut self) {
        if matches!(self.core.restore_stage(), Restore::Evicting(..)) {
            tracing::info!("the restore is cancelled, because its caller has disconnected");
            self.core.end_restore(Err(RestoreFailure::CallerLeft));
        }
    }

    /// How the last restore has ended; `None` while it is under way.
    pub fn restore_outcome(&self) -> Option<Result<Zxid, RestoreFailure>> {
        match *self.core.restore_stage() {
            Restore::Over(outcome) => outcome,
            _ => None,
        }
    }
}

impl State {
    /// Builds the state to restore from a backup taken at `zxid`. Takes time proportional to the size of the tree.
    ///
    /// All sessions and ephemeral znodes are dropped. Otherwise clients would rely on locks and versions that no longer
    /// exist.
    ///
    /// Errors: the reason why this server cannot use the backup.
    pub fn of_backup(mut tree: Tree, mut zxid: Zxid) -> Result<State, String> {
        // Find the highest zxid in the tree. Apache's snapshots are fuzzy, and its older snapshots record no zxid.
        let (mut znodes, mut config_zxid) = (tree.image(), Zxid::ZERO);
        while let Some(node) = znodes.next_znode() {
            let meta = node.znode.meta();
            // `/zookeeper/config` can be newer than the data, if the member learned the list of servers from a vote.
            match node.znode.path_bytes() == path::CONFIG.as_bytes()
                && meta.mzxid > zxid
                && mark("a backup has a later list")
            {
                true => config_zxid = meta.mzxid,
                false => zxid = zxid.max(meta.mzxid),
            }
            zxid = zxid.max(node.pzxid).max(meta.czxid);
        }
        drop(znodes);
        let (data_zxid, zxid) = (zxid, zxid.max(config_zxid));
        if Epoch::of(zxid) > EPOCH_MAX {
            return Err(format!(
                "the snapshot has the zxid {zxid}, whose epoch is implausibly high; check that the file is a \
                 valid backup"
            ));
        }
        for session in tree.sessions_with_ephemerals().collect::<Vec<SessionId>>() {
            // Without extended types, a TTL looks like the owner of an ephemeral, and its znode would be deleted.
            if !tree.rules().extended_types && looks_like_ttl(session.0) {
                return Err("the snapshot has TTL znodes; set extendedTypesEnabled=true".to_owned());
            }
            let header = TxnHeader { session, cxid: Xid(0), zxid: data_zxid, time: WallMs(0) };
            let close_result = tree.apply(&header, &Txn::CloseSession { ephemerals: None }, &mut Changes::new());
            close_result
                .map_err(|code| format!("the ephemeral znodes of session {session} cannot be deleted ({code:?})"))?;
        }
        Ok(State { tree, zxid, sessions: Default::default(), highest_ids: Default::default() })
    }
}

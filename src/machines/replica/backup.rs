//! Backups of a running server: its state is handed out, or another state takes its place.

use ringkeeper_state::mail::Changes;
use ringkeeper_state::snapshot::Frozen;
use ringkeeper_state::tree::{Tree, looks_like_ttl};
use ringkeeper_wire::base::{Epoch, Now, SessionId, WallMs, Xid, Zxid, path};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;

use super::core::{RecoveryPoints, Restore};
use super::restored_epoch::EPOCH_MAX;
use super::{Effects, Replica, State};

/// Identifies the snapshot that [`Replica::snapshot_outcome`] waits for.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotTicket {
    zxid: Zxid,
    replacements: u64,
    is_for_disk: bool,
}

/// How large a backup this server can take.
#[derive(Clone, Copy, Debug)]
pub struct RestoreLimits {
    pub tree_bytes: u64,
    /// For [`Tree::weight`].
    pub indexes: u64,
    /// The length of a backup that fits the disk, if old files are purged for it.
    pub disk_bytes: u64,
}

impl RestoreLimits {
    /// Errors: why a tree of this weight does not fit, and what to do.
    pub fn check_memory(&self, weight: u64) -> Result<(), String> {
        if weight <= self.tree_bytes {
            return Ok(());
        }
        Err(format!(
            "the backup needs at least {} MiB of memory, and the tree may take {}: give the server more memory, or raise \
             ringkeeper.treeMemoryMb",
            weight.div_ceil(1 << 20),
            self.tree_bytes >> 20
        ))
    }

    /// Errors: why a backup of this length does not fit, and what to do.
    pub fn check_disk(&self, bytes: u64) -> Result<(), String> {
        if bytes <= self.disk_bytes {
            return Ok(());
        }
        Err(format!(
            "the backup needs {} MiB in dataDir, and the server can make room for {}: free some space",
            bytes.div_ceil(1 << 20),
            self.disk_bytes >> 20
        ))
    }
}

impl Replica {
    pub fn restore_limits(&self) -> RestoreLimits {
        let (tree_bytes, indexes) = self.core.capacity.limit();
        RestoreLimits {
            tree_bytes,
            indexes,
            disk_bytes: self.core.storage.backup_bytes_max(&self.core.sessions, &self.core.settings, &self.core.tree)
                [1],
        }
    }

    /// Purges for a backup of this length. Returns whether it fits already. Errors: it never will, and nothing is purged.
    pub fn make_room_for_backup(&mut self, bytes: u64, now: Now) -> Result<bool, String> {
        self.restore_limits().check_disk(bytes)?;
        self.core.storage.want_room(bytes, now);
        Ok(bytes <= self.core.storage.backup_bytes_max(&self.core.sessions, &self.core.settings, &self.core.tree)[0])
    }

    /// The times that the driver keeps for the gauges of backups and of the history.
    pub fn recovery_points(&mut self) -> &mut RecoveryPoints {
        &mut self.core.telemetry.recovery_points
    }

    /// The state with every proposal in it. Nobody may see it before [`Replica::snapshot_outcome`] says so. A snapshot
    /// goes to this server's disk, too.
    pub fn take_snapshot(&mut self) -> (Frozen, SnapshotTicket) {
        let ((state, ticket), core) = (self.freeze(), &mut self.core);
        // A snapshot gets its name when its zxid is in the journal. That of an epoch without a transaction never is,
        // and an observer may not log at all.
        let is_for_disk =
            state.zxid == core.storage.journal.last_appended() && core.storage.snapshots.newest() < Some(state.zxid);
        core.storage.snapshots.is_asked_for |= is_for_disk;
        (state, SnapshotTicket { is_for_disk, ..ticket })
    }

    /// As [`Replica::take_snapshot`], but nothing goes to disk: that needs no room, and holds up no sync of the journal.
    pub fn freeze(&self) -> (Frozen, SnapshotTicket) {
        let (core, zxid) = (&self.core, self.core.zxids.proposed);
        let ticket = SnapshotTicket { zxid, replacements: core.storage.replacements, is_for_disk: false };
        (Frozen::new(&core.tree, core.sessions.table.iter(), zxid), ticket)
    }

    /// `None` until the state is committed and on disk. Errors: why it never will be.
    pub fn snapshot_outcome(&self, ticket: SnapshotTicket) -> Option<Result<(), &'static str>> {
        let core = &self.core;
        let may_commit = self.member.as_ref().is_none_or(|member| member.role.is_in_epoch());
        let is_committed = core.zxids.committed >= ticket.zxid;
        if core.storage.replacements != ticket.replacements
            || !core.storage.lineage.is_same()
            || !(is_committed || may_commit)
        {
            return Some(Err(
                "The server has lost its leader, or was given other data, before the state was committed; try again",
            ));
        }
        if ticket.is_for_disk && core.storage.snapshots.newest() < Some(ticket.zxid) {
            return (!core.storage.snapshots.is_busy())
                .then_some(Err("The snapshot could not be written to dataDir; the server's log says why"));
        }
        is_committed.then_some(Ok(()))
    }

    /// The journal's identity, the segment that `zxid` is in if it is anywhere, and all later ones.
    pub fn journal_from(&self, zxid: Zxid) -> (u64, Vec<ringkeeper_state::journal::SegmentId>) {
        (self.core.storage.journal.identity(), self.core.storage.journal.segments_from(zxid))
    }

    /// Errors: why this server cannot restore now, and what to do.
    pub fn may_restore(&self) -> Result<(), &'static str> {
        if self.core.restore.is_under_way() {
            return Err("Another restore is under way");
        }
        match self.member.as_ref().map_or(self.core.storage.has_first_batch, |member| member.role.orders()) {
            true => Ok(()),
            false => {
                Err("Send the snapshot to the leader only, which gives it to all members; the command leader names it")
            }
        }
    }

    /// Begins to replace all data. Errors: as [`Replica::may_restore`].
    pub fn restore(&mut self, state: State, out: &mut Effects) -> Result<(), &'static str> {
        self.may_restore()?;
        self.core.restore = Restore::Waiting(Box::new(state));
        if self.member.is_none() {
            self.core.tell_service(out);
        }
        Ok(())
    }

    /// How the last restore has ended; `None` while it is under way.
    pub fn restore_outcome(&self) -> Option<Result<Zxid, &'static str>> {
        match self.core.restore {
            Restore::Over(outcome) => outcome,
            _ => None,
        }
    }
}

impl State {
    /// The state to go on with from a backup that names `zxid`. Its cost grows with the tree.
    ///
    /// No session survives, and so no ephemeral znode: its client would believe in locks and versions that are gone.
    ///
    /// Errors: why this server must not take it.
    pub fn of_backup(mut tree: Tree, mut zxid: Zxid) -> Result<State, String> {
        // Apache's snapshots are fuzzy, and older ones name no zxid.
        let (mut znodes, mut list) = (tree.image(), Zxid::ZERO);
        while let Some(node) = znodes.next_znode() {
            let meta = node.znode.meta();
            // A member that has learnt a list of servers from a vote shows it before it has the data of that time.
            match node.znode.path_bytes() == path::CONFIG.as_bytes()
                && meta.mzxid > zxid
                && mark("a backup has a later list")
            {
                true => list = meta.mzxid,
                false => zxid = zxid.max(meta.mzxid),
            }
            zxid = zxid.max(node.pzxid).max(meta.czxid);
        }
        drop(znodes);
        let (data, zxid) = (zxid, zxid.max(list));
        if Epoch::of(zxid) > EPOCH_MAX {
            return Err(format!("the snapshot has the zxid {zxid}, which no number of elections explains"));
        }
        for session in tree.sessions_with_ephemerals().collect::<Vec<SessionId>>() {
            if !tree.rules().extended_types && looks_like_ttl(session.0) {
                return Err("the snapshot has TTL znodes; set extendedTypesEnabled=true".to_owned());
            }
            let header = TxnHeader { session, cxid: Xid(0), zxid: data, time: WallMs(0) };
            let ended = tree.apply(&header, &Txn::CloseSession { ephemerals: None }, &mut Changes::new());
            ended.map_err(|code| format!("the ephemeral znodes of session {session} cannot be deleted ({code:?})"))?;
        }
        Ok(State { tree, zxid, sessions: Default::default(), highest_ids: Default::default() })
    }
}

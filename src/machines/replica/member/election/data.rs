//! Decides whether a member may vote with its data, and makes memory match the disk before each election.

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::marks::mark;

use super::epochs::EpochFiles;
use crate::replica::core::Core;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;
use crate::replica::recovery::CheckedEpochs;
use crate::replica::{EmptyDisk, EnsembleSettings, EpochFile, Reload};

/// Whether a member's data lets it vote, and so stand. A member with a vote stands while the election finds it backed
/// (`zab/election/candidacy.rs`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eligibility {
    /// It has logged the data itself, or received it from a leader. Only such data is certain to include everything
    /// that the member has acknowledged.
    Yes,
    /// Its disk is empty. It votes once all voters have reported empty disks (`zab/election/newcomer.rs`).
    IfAllEmpty,
    /// `backup restore --data-dir` has written its data. It votes once the other voters have shown that none has served
    /// clients (`zab/election/prepared.rs`).
    IfAllRestored,
    /// It reports that it has no data, and can only join a leader that others have elected.
    No,
}

pub(crate) struct DataState {
    /// acceptedEpoch and currentEpoch.
    pub epochs: EpochFiles,
    /// False if the data is damaged or lost, or an unfinished synchronization could not be undone. Only a durable
    /// snapshot from a leader sets it again.
    pub may_vote: bool,
    /// The disk was empty at startup, and this member cannot tell whether it is new or has lost its data
    /// ([`EmptyDisk::MayBeNew`]). False if the operator has declared it new. Cleared once currentEpoch is written.
    started_empty: bool,
    /// The zxid of the data at startup, if `backup restore --data-dir` prepared that data. Never changes.
    offline_restore_zxid: Option<Zxid>,
}

impl DataState {
    pub(crate) fn at_start(
        checked: &CheckedEpochs,
        snapshot_count: usize,
        offline_restore_zxid: Option<Zxid>,
        settings: &EnsembleSettings,
        core: &Core,
    ) -> DataState {
        let is_damaged = core.storage().is_damaged();
        let is_empty = core.proposed() == Zxid::ZERO && snapshot_count == 0;
        let is_lost = is_empty && settings.empty_disk == EmptyDisk::IsNotNew;
        let may_vote = !is_damaged && !is_lost;
        // A member with a currentEpoch is not new, even if its ensemble has no transactions yet.
        let was_never_used = is_empty && checked.current == 0;
        let may_be_voter = settings.view.is_voter(settings.me) || settings.reconfig.is_some();
        let started_empty = was_never_used && may_be_voter && settings.empty_disk == EmptyDisk::MayBeNew;
        let mut epochs = EpochFiles::new(checked);
        epochs.may_file_be_stale = is_damaged;
        DataState { epochs, may_vote, started_empty, offline_restore_zxid }
    }

    /// Whether this member may vote in an ordinary election. Unlike `may_vote`, this is false for an empty disk that
    /// may have been replaced.
    pub(crate) fn has_votable_data(&self) -> bool {
        self.may_vote && !self.started_empty
    }

    /// Whether the data is a restored backup that has not been in an epoch yet. Such a member may have forgotten its
    /// acknowledgements, so it counts in no ordinary quorum (rule R1).
    pub(crate) fn is_prepared(&self, core: &Core) -> bool {
        self.offline_restore_zxid == Some(core.proposed())
            && self.epochs.current() == Epoch::of(core.proposed())
            && mark("prepared data votes only with its like")
    }

    /// Decides whether this member counts, both in an election and in its leader's first quorum (rule R1).
    pub(crate) fn eligibility(&self, settings: &EnsembleSettings, core: &Core) -> Eligibility {
        if !self.may_vote {
            Eligibility::No
        } else if self.started_empty {
            // A server that is not a voter reports no data, rather than zxid 0.
            if settings.view.is_voter(settings.me) { Eligibility::IfAllEmpty } else { Eligibility::No }
        } else if self.is_prepared(core) {
            Eligibility::IfAllRestored
        } else {
            Eligibility::Yes
        }
    }

    /// Whether the log has transactions of a later epoch than currentEpoch, as it does during a synchronization. If the
    /// synchronization fails, they are removed by reloading from an older snapshot. No snapshot may be taken meanwhile,
    /// because a purge could then delete that older snapshot.
    pub(crate) fn is_log_ahead_of_epoch(&self, settings: &EnsembleSettings, core: &Core) -> bool {
        settings.writes_journal() && Epoch::of(core.proposed()) > self.epochs.current()
    }

    /// The currentEpoch to record in a snapshot: the last epoch whose synchronization this server has fully received.
    pub(crate) fn snapshot_epoch(&self, role: &Role) -> Epoch {
        match role {
            // NEWLEADER has arrived, so the synchronization is complete. The epoch file is not written yet.
            Role::Following(following) if following.learner.is_settling() => following.epoch(),
            _ => self.epochs.current(),
        }
    }

    /// Whether nothing is on its way to the disk.
    pub(crate) fn is_disk_idle(&self, core: &Core) -> bool {
        let storage = core.storage();
        // A new journal exists on disk only after its first batch. Wait for that before a role writes an epoch file,
        // because the next start would treat an epoch file without a journal as damage.
        let awaits_first_batch = !storage.has_durable_batch && !storage.is_damaged();
        storage.journal.is_idle()
            && self.epochs.are_written()
            && !storage.awaits_server_list_write()
            && !awaits_first_batch
            && !storage.failed
    }

    /// Call when the disk is idle. If the state in memory matches the disk, returns the last zxid, with which the next
    /// role starts. Returns `None` if the state must first be reloaded, or if the disk is too full for a role.
    pub(crate) fn reconcile_with_disk(&self, ensemble: &Ensemble, cx: &mut Context<'_>) -> Option<Zxid> {
        if !cx.core.matches_disk() {
            // The data is being replaced or reloaded, or a replacement was abandoned.
            cx.core.reload_if_disk_differs(cx.out);
            return None;
        }
        if ensemble.voting.has_digest_mismatch() {
            // The tree is damaged, or contains a disputed transaction that was not logged.
            cx.core.request_reload(Reload::All, cx.out);
            return None;
        }
        if cx.core.space().is_too_full_for_role() {
            // The disk is full, so the next role would fail too.
            return None;
        }
        if !ensemble.settings.writes_journal() {
            // This observer has no journal to compare with, so it continues from the last zxid in memory. If that
            // transaction was never committed, the observer gets a snapshot.
            return Some(cx.core.proposed());
        }
        let last = cx.core.journal().last_durable();
        let current = self.epochs.current();
        if Epoch::of(last) > current && self.may_vote {
            // A synchronization ended before currentEpoch was written, so none of it was acknowledged. Truncate it, and
            // vote with the earlier data (quorum 1, and row E-1 of quorum 25).
            tracing::warn!(
                code = "RK3202",
                %last,
                epoch = current.0,
                "truncating the transactions of an unfinished synchronization"
            );
            let end_of_current = Zxid(current.next().begin().0 - 1);
            cx.core.request_reload(Reload::Below(end_of_current), cx.out);
            return None;
        }
        Some(last)
    }

    pub(crate) fn on_epoch_written(&mut self, file: EpochFile, epoch: Epoch, cx: &mut Context<'_>) {
        self.epochs.on_written(file, epoch);
        if self.started_empty && file == EpochFile::Current && epoch > Epoch::ZERO {
            // Write a snapshot now. Otherwise, if no client writes in this epoch, the disk would look empty again at
            // the next start.
            self.started_empty = false;
            cx.core.disk().start_first_snapshot(epoch.0, cx.now, cx.out);
        }
    }
}

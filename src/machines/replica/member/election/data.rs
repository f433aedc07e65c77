//! What a member's data is worth in an election.

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::marks::mark;

use super::epochs::EpochFiles;
use super::voting::DataOrigin;
use crate::replica::core::Core;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;
use crate::replica::recovery::CheckedEpochs;
use crate::replica::{EmptyDisk, EnsembleSettings, EpochFile, Reload};

pub struct DataState {
    pub epochs: EpochFiles,
    /// The disk may be voted with: it is not damaged, nor truncated or lost in a way that only a leader can mend.
    pub may_vote: bool,
    /// The disk was empty at the start, and no epoch has been adopted since. See [`EmptyDisk::MayBeNew`].
    is_newcomer: bool,
    /// The zxid of the data at the start, if `backup restore --data-dir` has written it.
    prepared: Option<Zxid>,
}

impl DataState {
    pub fn at_start(
        checked: &CheckedEpochs,
        snapshot_count: usize,
        prepared: Option<Zxid>,
        settings: &EnsembleSettings,
        core: &Core,
    ) -> DataState {
        let is_damaged = core.storage.is_damaged();
        let is_empty = core.zxids.proposed == Zxid::ZERO && snapshot_count == 0;
        let is_lost = is_empty && settings.empty_disk == EmptyDisk::IsNotNew;
        let may_vote = !is_damaged && !is_lost;
        // An empty disk with a current epoch is not new: its ensemble has just written nothing.
        let was_never_used = is_empty && checked.current == 0;
        let may_be_voter = settings.view.is_voter(settings.me) || settings.reconfig.is_some();
        let is_newcomer = was_never_used && may_be_voter && settings.empty_disk == EmptyDisk::MayBeNew;
        let mut epochs = EpochFiles::new(checked);
        epochs.is_doubtful = is_damaged;
        DataState { epochs, may_vote, is_newcomer, prepared }
    }

    /// Whether the disk is neither damaged nor empty, or is trusted although it is empty.
    pub fn has_votable_data(&self) -> bool {
        self.may_vote && !self.is_newcomer
    }

    /// Whether the data is still as it was prepared, and has been in no epoch (rule R1).
    pub fn is_prepared(&self, core: &Core) -> bool {
        self.prepared == Some(core.zxids.proposed)
            && self.epochs.current() == Epoch::of(core.zxids.proposed)
            && mark("prepared data votes only with its like")
    }

    pub fn origin(&self, core: &Core) -> DataOrigin {
        if self.is_newcomer {
            DataOrigin::EmptyDisk
        } else if self.is_prepared(core) {
            DataOrigin::Prepared
        } else {
            DataOrigin::Ensemble
        }
    }

    /// The log ends in an epoch that is not current yet, so it may have to be truncated again. A snapshot of it would
    /// sooner or later take the place of those before the truncation.
    pub fn is_log_ahead_of_epoch(&self, settings: &EnsembleSettings, core: &Core) -> bool {
        settings.logs() && Epoch::of(core.zxids.proposed) > self.epochs.current()
    }

    /// The epoch that a snapshot may name: the newest one whose whole initial lineage this server has logged.
    pub fn snapshot_epoch(&self, role: &Role) -> Epoch {
        match role {
            Role::Following(following) if following.learner.is_settling() => following.epoch(),
            _ => self.epochs.current(),
        }
    }

    /// Whether nothing is on its way to the disk.
    pub fn is_disk_idle(&self, core: &Core) -> bool {
        let storage = &core.storage;
        // Even an empty lineage gets a batch first: the next start would take an epoch without one for damage.
        let awaits_first_batch = !storage.has_first_batch && !storage.is_damaged();
        storage.journal.is_idle()
            && self.epochs.are_written()
            && !storage.awaits_files()
            && !awaits_first_batch
            && !storage.failed
    }

    /// Returns the last zxid for the next role, if memory equals the idle disk. Otherwise asks the driver to read the
    /// disk again, or waits for room on it.
    pub fn reconcile_with_disk(&self, ensemble: &Ensemble, cx: &mut Context<'_>) -> Option<Zxid> {
        let storage = &mut cx.core.storage;
        if !storage.lineage.is_same() {
            storage.reload_if_disk_differs(cx.out);
            return None;
        }
        if ensemble.voting.is_tree_tainted() {
            storage.request_reload(Reload::All, cx.out);
            return None;
        }
        if storage.snapshots.space.prevents_role() {
            return None;
        }
        if !ensemble.settings.logs() {
            // Such an observer goes on from its memory. If that has an uncommitted proposal, it will get a snapshot.
            return Some(cx.core.zxids.proposed);
        }
        let last = storage.journal.last_durable();
        let current = self.epochs.current();
        if Epoch::of(last) > current && self.may_vote {
            // A synchronization did not get as far as its epoch, so nothing of it was acknowledged. Without it, this
            // server is the voter that it was before (spec: quorum 1, 25 E-1).
            tracing::warn!(
                code = "RK3202",
                %last,
                epoch = current.0,
                "truncating the transactions of an unfinished synchronization"
            );
            let end_of_current = Zxid(current.next().begin().0 - 1);
            storage.request_reload(Reload::Below(end_of_current), cx.out);
            return None;
        }
        Some(last)
    }

    pub fn on_epoch_written(&mut self, file: EpochFile, epoch: Epoch, cx: &mut Context<'_>) {
        self.epochs.on_written(file, epoch);
        if self.is_newcomer && file == EpochFile::Current && epoch > Epoch::ZERO {
            // This disk must never look empty again, even if nobody writes anything in this epoch.
            self.is_newcomer = false;
            cx.core.disk().start_first_snapshot(epoch.0, cx.now, cx.out);
        }
    }
}

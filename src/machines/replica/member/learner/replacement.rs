//! Replaces a member's state with the leader's snapshot, or with a state reloaded from its own disk.
//!
//! After SNAP, the new state exists only in memory until NEWLEADER. Then it is written as a snapshot with a new
//! journal, which one rename makes valid (`core/lineage.rs`). If the link breaks earlier, the disk is unchanged, and
//! the state is reloaded from it (ZOOKEEPER-2872, 3642, 5094).

use ringkeeper_wire::base::Epoch;

use crate::replica::member::Member;
use crate::replica::member::election::diagnostics::Diagnostics;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::epoch_change::plan::EpochChange;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;
use crate::replica::member::leader::learner_sync::LearnerSync;
use crate::replica::member::role::{Role, RoleExit};
use crate::replica::{EpochFile, Reload, ReloadResult};

const REPLACED: &str = "this server's data is replaced";

impl FollowHandler<'_> {
    /// Handles the next bytes of the leader's snapshot. Once the snapshot is complete, it replaces the state in memory.
    /// Any bytes after its end are packets, which go to the Zab learner. `current` is this member's currentEpoch.
    pub(crate) fn on_snapshot_bytes(
        &mut self,
        bytes: &[u8],
        current: Epoch,
        epoch_change: &mut EpochChange,
        diagnostics: &mut Diagnostics,
        cx: &mut Context<'_>,
    ) -> Result<(), RoleExit> {
        let (loaded, consumed_bytes) = match self.following.sync.read_snapshot(bytes, cx.now.wall) {
            Ok(Some(complete)) => complete,
            Ok(None) => return Ok(()),
            Err(what) => return Err(RoleExit::dropping_clients(format!("the leader's snapshot is bad: {what}"))),
        };
        tracing::info!(zxid = %loaded.zxid, znodes = loaded.tree.znode_count(), "snapshot received");
        let is_contradicted = self.check_snapshot(&loaded, current, cx)?;
        let voting = &self.ensemble.voting;
        diagnostics.on_snapshot(voting.leader(), cx.now);
        self.following.sync.decide_old_file_retention(&loaded, is_contradicted, self.ensemble, cx.core);
        self.following.digests.on_snapshot();
        self.ensemble.trust.on_snapshot();
        cx.core.replace(loaded.into(), cx.out);
        self.clients.give_up_grace_period(REPLACED, epoch_change, cx);
        reset_derived_state(self.ensemble, self.learner_sync, cx);
        cx.steps.learner(|out| self.following.learner.on_streamed(&bytes[consumed_bytes..], cx.now.mono, out));
        Ok(())
    }
}

impl Member {
    /// Installs a state that was reloaded from disk. The role that requested it may have ended, but no new role has
    /// started.
    pub(in super::super) fn reload(&mut self, ReloadResult { what, state }: ReloadResult, cx: &mut Context<'_>) {
        self.ensemble.trust.on_reloaded_from_disk();
        self.ensemble.commits.on_reloaded_from_disk();
        match what {
            // Memory differed from the disk, after a snapshot that was not written or a digest mismatch.
            Reload::All => match state {
                Ok(state) => {
                    cx.core.restore(state, cx.out);
                    self.on_state_replaced(cx);
                }
                // The disk was readable at the start, and only this process writes to it.
                Err(what) => {
                    let reason =
                        format!("the data on the disk cannot be read again: {what}. Check the disk and start again");
                    cx.core.disk().halt_for_disk(reason, cx.out);
                }
            },
            // `Below` discards what an unfinished synchronization has logged. That must wait for the journal write in
            // progress. So drop the reloaded state; memory and disk still agree (`Same`).
            // `DataState::reconcile_with_disk` requests the reload again when the disk is idle.
            Reload::Below(_) if !cx.core.journal().is_idle() => cx.core.cancel_reload(),
            // Go back to the state before the unfinished synchronization, and write it as a new snapshot.
            Reload::Below(_) => match state {
                Ok(state) => {
                    cx.core.replace(state, cx.out);
                    self.on_state_replaced(cx);
                    cx.core.disk().replace_on_disk_keeping_history(
                        None,
                        self.data.snapshot_epoch(&self.role).0,
                        cx.now,
                        cx.out,
                    );
                }
                Err(what) => {
                    tracing::error!(
                        code = "RK3203",
                        %what,
                        "cannot restore the state before an unfinished synchronization; requesting a snapshot"
                    );
                    // Keep the state in memory, and give up the vote. This server then reports that it has no data, so
                    // the leader sends a snapshot.
                    cx.core.cancel_reload();
                    self.data.may_vote = false;
                }
            },
            // The state that TRUNC has asked for.
            Reload::Through(_) => match state {
                Ok(state) => {
                    cx.core.replace(state, cx.out);
                    self.on_state_replaced(cx);
                    if let Some(mut handler) = self.follow_handler() {
                        handler.truncate_journal(cx);
                    }
                }
                Err(why) => self.on_truncation_failed(&why.to_string(), cx),
            },
        }
    }

    /// TRUNC must reach exactly the leader's zxid. Otherwise a snapshot is needed (`zab/quorum.md`, section 25, rows
    /// T-9 and D-11).
    fn on_truncation_failed(&mut self, why: &str, cx: &mut Context<'_>) {
        tracing::error!(code = "RK3203", %why, "cannot truncate the journal at the leader's zxid; requesting a snapshot");
        // Treat memory as different from the disk, so that the state is reloaded before the next role.
        cx.core.on_state_unwritten();
        // The disk is unchanged, so this server keeps its vote. It returns to the same leader without an election,
        // because that leader may need it for a quorum.
        if let Role::Following(_) = self.role {
            self.ensemble.connector.ask_for_snapshot();
            self.ensemble.voting.reappoint_leader();
        }
        let why = "the leader sent TRUNC to a zxid that is not in this server's journal";
        self.leave_role(RoleExit::dropping_clients(why), cx);
    }

    fn on_state_replaced(&mut self, cx: &mut Context<'_>) {
        self.clients.give_up_grace_period(REPLACED, &mut self.epoch_change, cx);
        reset_derived_state(&mut self.ensemble, &mut self.learner_sync, cx);
    }

    /// Called when the new data is durable. Its snapshot makes `epoch` the current epoch.
    pub(in super::super) fn on_replacement_durable(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.data.may_vote = true;
        self.ensemble.commits.on_replacement_durable();
        self.ensemble.trust.on_replacement_durable();
        let Role::Following(following) = &mut self.role else {
            // No Zab learner is left to write currentEpoch, so do it here. After a start with damaged data
            // (`may_file_be_stale`), the file may be behind the value in memory, so it is written even for the same
            // epoch.
            if epoch > self.data.epochs.current() || self.data.epochs.may_file_be_stale {
                self.data.epochs.write(EpochFile::Current, epoch, cx.out);
            }
            return self.seek_leader_when_disk_idle(cx); // The leader is gone meanwhile.
        };
        following.sync.on_replacement_durable();
        let durable = cx.core.durable().expect("a batch of it has just landed");
        // Let the Zab learner go on to acknowledge NEWLEADER.
        cx.steps.learner(|out| following.learner.on_settled(&durable, out));
    }
}

/// The core's state has been replaced. Resets all that the member and the shards have derived from the old one.
pub(crate) fn reset_derived_state(ensemble: &mut Ensemble, learner_sync: &mut LearnerSync, cx: &mut Context<'_>) {
    ensemble.voting.on_tree_replaced();
    cx.core.checkpoint();
    ensemble.load_pending_view(cx.core, cx.now, cx.out);
    learner_sync.restart(cx.core.proposed());
    cx.core.reset_shards(cx.out);
}

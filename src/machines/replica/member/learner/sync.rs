//! The learner's side of synchronization: decodes the leader's snapshot as it arrives, and acknowledges NEWLEADER once
//! the received data is durable.

use std::fmt;

use ringkeeper_state::snapshot::{Loaded, StreamReader};
use ringkeeper_wire::base::limits::RECORD_BYTES_MAX;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_zab::Learner;

use crate::replica::core::{Core, LineageState};
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;

#[derive(Default)]
pub(crate) struct Synchronization {
    /// The zxid of SNAP, and the decoder of its stream. Set only from SNAP to the end of the stream.
    snapshot: Option<(Zxid, Box<StreamReader>)>,
    /// The snapshot lacks something that this disk has. So the old files are set aside for the operator.
    keeps_old_files: bool,
    /// A snapshot has come on this link, and this member had data of its own.
    replaces_data: bool,
    /// The snapshot might not descend from the transactions on this disk, so `ringkeeper history` must not show them.
    drops_history: bool,
    history_end: Option<Zxid>,
    /// NEWLEADER is not acknowledged until this zxid is durable.
    last_zxid_before_newleader: Zxid,
    /// The synchronized state is on disk as a snapshot. Never reset.
    is_replacement_durable: bool,
}

impl Synchronization {
    /// SNAP: the leader's state at `zxid` follows as a stream.
    pub(crate) fn await_snapshot(&mut self, zxid: Zxid, core: &Core) {
        tracing::info!(mode = "Snap", %zxid, "synchronizing");
        let reader = StreamReader::new(core.tree().rules(), RECORD_BYTES_MAX);
        self.snapshot = Some((zxid, Box::new(reader)));
    }

    /// Once the snapshot is whole, returns it, and how many of these bytes belong to it.
    pub(crate) fn read_snapshot(
        &mut self,
        bytes: &[u8],
        now: WallMs,
    ) -> Result<Option<(Loaded, usize)>, impl fmt::Display + use<>> {
        let (zxid, mut reader) = self.snapshot.take().expect("a stream follows its announcement");
        match reader.push(bytes) {
            Ok(Some(used)) => reader.into_loaded(zxid, now).map(|loaded| Some((loaded, used))),
            Ok(None) => {
                self.snapshot = Some((zxid, reader));
                Ok(None)
            }
            Err(what) => Err(what),
        }
    }

    /// Decides whether the old files and their history are kept when `snapshot` replaces the data. `is_contradicted`
    /// means that the snapshot lacks a committed write of that data, as after a restore.
    pub(crate) fn decide_old_file_retention(
        &mut self,
        snapshot: &Loaded,
        is_contradicted: bool,
        ensemble: &Ensemble,
        core: &Core,
    ) {
        let voting = &ensemble.voting;
        let has_digest_differed =
            voting.digest_mismatch_with(voting.leader()).is_some() || ensemble.trust.level == Trust::Differing;
        // Dropping the proposals after this zxid is normal. With counter 0 it only marks the start of an epoch.
        let compared = ensemble.commits.compared_through(core);
        let ends_before_own_log = snapshot.zxid < compared && compared.counter() > 0 && !ensemble.commits.yields();
        // Without an identity or a common znode, nothing shows that the two trees are related.
        let is_unrelated = !voting.credentials.is_agreed()
            && core.tree().has_users_znodes()
            && !snapshot.tree.shares_users_znodes_with(core.tree());
        let is_released = ensemble.commits.is_released();
        let may_lack_writes = is_contradicted || has_digest_differed || ends_before_own_log || is_unrelated;
        self.replaces_data = core.proposed() > Zxid::ZERO;
        self.keeps_old_files = self.replaces_data && (may_lack_writes || is_released);
        // If the old data does not fit the snapshot, it may be from another ensemble. An agreed ensemble identity rules
        // that out, because members with different identities refuse each other.
        let may_be_other_ensemble = self.keeps_old_files && !voting.credentials.is_agreed();
        self.drops_history = has_digest_differed || may_be_other_ensemble || is_released;
    }

    /// The leader's lineage may lack the commits after `zxid`, so `ringkeeper history` must not show them.
    pub(crate) fn end_history_at(&mut self, zxid: Zxid) {
        self.history_end = Some(zxid);
    }

    /// Keeps the files that a snapshot is about to replace. Returns whether there are any.
    pub(crate) fn keep_old_files(&mut self) -> bool {
        self.keeps_old_files |= self.replaces_data;
        self.replaces_data
    }

    pub(crate) fn on_new_leader(&mut self, learner: &mut Learner, cx: &mut Context<'_>) {
        self.last_zxid_before_newleader = cx.core.journal().last_appended();
        self.persist_then_ack(learner, cx);
    }

    /// Acknowledges NEWLEADER once everything before it is durable. Does not wait for later proposals, because under
    /// load the journal is never idle.
    pub(crate) fn persist_then_ack(&self, learner: &mut Learner, cx: &mut Context<'_>) {
        let Context { core, now, out, steps } = cx;
        // A new list of servers must be durable before the acknowledgement, like the data.
        if !learner.is_settling() || core.storage().awaits_server_list_write() {
            return;
        }
        match core.durable() {
            Some(durable)
                if core.storage().has_durable_batch && durable.through() >= self.last_zxid_before_newleader =>
            {
                steps.learner(|out| learner.on_settled(&durable, out));
            }
            // The state is only in memory. It is written as a snapshot, and then `Member::on_replacement_durable`
            // acknowledges. The old journal must be idle first, or its last write would land in the new one.
            None if matches!(core.storage().lineage, LineageState::Unwritten) && core.journal().is_idle() => {
                if self.keeps_old_files {
                    core.storage().set_old_files_aside(out);
                }
                match self.drops_history {
                    true => core.disk().replace_on_disk(learner.epoch(), *now, out),
                    false => core.disk().replace_on_disk_keeping_history(self.history_end, learner.epoch(), *now, out),
                }
            }
            _ => {}
        }
    }

    pub(crate) fn on_replacement_durable(&mut self) {
        self.is_replacement_durable = true;
    }

    pub(crate) fn is_replacement_durable(&self) -> bool {
        self.is_replacement_durable
    }
}

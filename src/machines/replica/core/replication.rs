//! The steps of the write path that only a member of an ensemble takes: epochs, others' proposals, and commits.

use std::vec::Drain;

use bytes::Bytes;
use ringkeeper_state::mail::Changes;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::session::Ended;
use ringkeeper_state::writers::Source;
use ringkeeper_wire::base::{AuthIds, Epoch, ErrorCode, Instant, Now, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_zab::Leader;

use super::{Core, LineageState};

impl Core {
    /// Makes this the core of a member, which sends what it orders to others.
    pub(crate) fn begin_replication(&mut self, has_local_sessions: bool) {
        self.proposals.are_replicated = true;
        self.checkpoint();
        // Remember ended sessions, so that a leader does not mistake them for a learner's local sessions.
        self.sessions.ended = has_local_sessions.then(Ended::default);
    }

    /// Starts to order the writes of `epoch`, and to record their authors. The timeouts of all sessions begin anew
    /// (parity SE-15).
    pub(crate) fn begin_leading(&mut self, epoch: Epoch, now: Now) {
        self.sessions.table.restart(self.sessions.clock.now());
        self.zxids.proposed = epoch.begin();
        self.begin_writer_notes(Source::Ordering, now.mono);
    }

    /// Commits everything before `epoch`.
    pub(crate) fn begin_epoch(&mut self, epoch: Epoch) {
        // As on an Apache leader, replies now carry the zxid with the new epoch and counter 0, which is not a
        // transaction. Skip this if the member has rejoined an epoch whose zxids its clients have already seen.
        if epoch.begin() > self.zxids.released {
            self.release_queue.begin_epoch(epoch.begin());
        }
        self.zxids.committed = self.zxids.committed.max(epoch.begin());
    }

    /// Between two roles, goes back to `last`, the last transaction that this server has.
    pub(crate) fn resume_from(&mut self, last: Zxid) {
        self.zxids.proposed = last;
    }

    /// Lets a later TRUNC roll the tree back to the last proposal.
    pub(crate) fn checkpoint(&mut self) {
        self.tree.checkpoint(self.zxids.proposed);
    }

    /// Ignores errors: Apache's fuzzy snapshot may contain the transaction already. The caller's digest check detects
    /// real divergence.
    #[inline]
    pub(crate) fn apply_proposal(&mut self, header: &TxnHeader, txn: &Txn<'_>, changes: &mut Changes) {
        let _ = self.tree.apply(header, txn, changes);
    }

    /// Makes the leader's applied transaction the last proposal, and logs it if the journal leads up to it.
    #[inline(always)]
    pub(crate) fn accept_proposal(&mut self, zxid: Zxid, record: &Bytes, writes_journal: bool, now: Now) {
        self.zxids.proposed = zxid;
        self.tree.checkpoint(zxid);
        if writes_journal && !matches!(self.storage.lineage, LineageState::Unwritten) {
            self.log_record(zxid, record, now);
        }
    }

    /// Changes the tree without a transaction. Truncating a later transaction does not take the change back.
    pub(crate) fn apply_unlogged(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        let result = self.tree.apply(header, txn, changes);
        self.tree.extend_checkpoint();
        result
    }

    pub(crate) fn commit(&mut self, zxid: Zxid) {
        self.zxids.committed = zxid;
    }

    pub(crate) fn has_unsent_proposals(&self) -> bool {
        !self.proposals.unsent.is_empty()
    }

    #[inline]
    pub(crate) fn count_unsent_proposals(&mut self) {
        self.telemetry.metrics.count_by(Counter::ProposalCount, self.proposals.unsent.len() as u64);
        for (_, record) in &self.proposals.unsent {
            self.telemetry.proposal_sizes.add(record.len());
        }
    }

    #[inline]
    pub(crate) fn take_unsent_proposals(&mut self) -> Drain<'_, (Zxid, Bytes)> {
        self.proposals.unsent.drain(..)
    }

    #[inline]
    pub(crate) fn time_acks(&mut self, leader: &Leader, now: Now) {
        self.telemetry.ack_timer.on_turn_end(leader, self.zxids.proposed, now.mono, &mut self.telemetry.metrics);
    }

    #[inline]
    pub(crate) fn note_digest(&mut self, zxid: Zxid) {
        self.telemetry.note_digest(zxid, self.tree.digest());
    }

    pub(crate) fn withholds_digests(&self) -> bool {
        self.withholds_digests
    }

    pub(crate) fn withhold_digests(&mut self, withholds: bool) {
        self.withholds_digests = withholds;
    }

    pub(crate) fn set_possible_apache(&mut self, member: Option<ServerId>) {
        self.possible_apache = member;
    }

    /// Returns whether the limit has fallen.
    pub(crate) fn limit_record_length(&mut self, bytes_max: usize) -> bool {
        bytes_max < std::mem::replace(&mut self.settings.record_bytes_max, bytes_max)
    }

    pub(crate) fn begin_writer_notes(&mut self, source: Source, now: Instant) {
        self.writers.begin(source, self.zxids.proposed, now);
    }

    pub(crate) fn end_writer_notes(&mut self) {
        self.writers.end(self.zxids.proposed);
    }

    pub(crate) fn on_writer_notes(&mut self, records: &[u8]) {
        self.writers.on_told(records, self.zxids.proposed);
    }

    pub(crate) fn share_writer_notes(&mut self) -> Vec<u8> {
        self.writers.share(self.zxids.proposed)
    }

    /// `ids` is `None` unless the proposal is the write of a client of this server.
    #[inline]
    pub(crate) fn note_author(&mut self, session: SessionId, zxid: Zxid, ids: Option<&AuthIds>) {
        self.writers.on_proposed(session, zxid, ids, &self.settings.rules.auth);
    }
}

//! Safety checks that the simulator runs whenever a member's disk or tree changes, or a leader proposes a transaction.
//!
//! They compare the member with the `Ledger`.

use ringkeeper_wire::base::{Epoch, SessionId, Zxid};
use ringkeeper_wire::codec::txn::{self, Txn};

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::failure::{Failure, violation};

impl<M: Machine> Cluster<M> {
    /// Completes the journal write in progress, and checks the disk.
    pub(super) fn complete_journal_write(&mut self, member: usize) -> Result<(), Failure> {
        let ignores_syncs = self.is_sabotaged(Sabotage::LyingDisk);
        let disk = &mut self.members[member].disk;
        if let Some(Zxid(through)) = if ignores_syncs { disk.complete_write_in_cache() } else { disk.complete_write() }
        {
            // The sabotage `KeepsTruncated` has dropped the snapshot that this write follows. A
            // restart would not find the write, so it does not count as durable.
            if self.members[member].snapshot_was_dropped {
                return Ok(());
            }
            self.members[member].durable = through;
            if M::IS_REAL_REPLICA {
                self.ground_truth.on_durable(member, through);
            }
        }
        self.check_disk(member)
    }

    /// Completes a snapshot. With the injected bug `KeepsTruncated`, drops a snapshot that should replace the lineage.
    pub(super) fn snapshot_done(&mut self, member: usize, zxid: i64) -> Result<(), Failure> {
        let replaces = self.members[member].disk.open_snapshot_first_segment() > self.members[member].first_segment;
        if replaces && self.is_sabotaged(Sabotage::KeepsTruncated) {
            self.trace(|| format!("member {member}: the snapshot of {zxid:#x} is not published"));
            let this = &mut self.members[member];
            this.disk.snapshot_abort();
            (this.snapshot_was_dropped, this.logged_zxid) = (true, zxid);
            return Ok(());
        }
        self.members[member].disk.snapshot_done();
        self.on_snapshot_published(member, zxid, replaces)
    }

    /// Records a completed snapshot. `replaces` is true if the snapshot starts a new lineage.
    fn on_snapshot_published(&mut self, member: usize, zxid: i64, replaces: bool) -> Result<(), Failure> {
        self.summary.snapshots += 1;
        self.trace(|| format!("member {member}: snapshot of {zxid:#x} written"));
        // After a replacement, the member's data ends at the snapshot, and its earlier journal no longer counts.
        if M::IS_REAL_REPLICA {
            self.members[member].read_snapshot_heads();
            if replaces {
                self.check_replacement_loses_nothing(member)?;
                self.members[member].file_faults.is_damaged = false;
                self.members[member].file_faults.kept = Default::default();
                (self.members[member].durable, self.members[member].logged_zxid) = (zxid, zxid);
                self.ground_truth.on_durable(member, zxid);
            }
        }
        self.check_disk(member)
    }

    /// Checks that currentEpoch does not exceed acceptedEpoch, and that the disk has the transactions with which the
    /// current epoch began (invariant 24).
    pub(super) fn check_disk(&mut self, member: usize) -> Result<(), Failure> {
        // A standalone server has no epochs.
        if !self.ground_truth.is_ensemble || self.has_lost_writes(member) {
            return Ok(());
        }
        let this = &mut self.members[member];
        let (Some(current), accepted) = (this.epochs.in_force(), this.epochs.accepted) else { return Ok(()) };
        if accepted.is_none_or(|accepted| accepted < current) {
            return Err(violation!([24], "member {member}: epoch {current:#x} is current, accepted {accepted:?}"));
        }
        let leadership = self.ground_truth.leaders_by_epoch.get(&Epoch(current));
        // The last zxid that the disk must have. Once a quorum has synchronized with the leader (`established`), that
        // is the leader's last zxid at the start of the epoch. Until then, it is the last commit before the epoch.
        let expected =
            leadership.map_or(
                0,
                |leadership| if leadership.established { leadership.initial_zxid } else { leadership.committed },
            );
        let has_lineage = self.ground_truth.lineage_contains(this.durable, expected);
        if this.has_lost_data {
            // A lost disk counts as recovered once it has the epoch's initial lineage. An empty lineage proves nothing.
            this.has_lost_data = !(leadership.is_some() && has_lineage && this.durable > 0);
            return Ok(());
        }
        // `last_txn_epoch` is the epoch of the last transaction on the disk. It may exceed currentEpoch, because a
        // learner logs its leader's transactions before it updates that file. But it must never exceed acceptedEpoch.
        // A restart truncates such transactions. `link_checker.rs` checks that the member does not acknowledge or claim
        // them before their epoch is current.
        let last_txn_epoch = this.durable >> 32;
        if last_txn_epoch > current && accepted.is_none_or(|accepted| accepted < last_txn_epoch) {
            return Err(violation!(
                [24],
                "member {member}: {:#x} is on the disk, epoch {current:#x} is current, {accepted:?} accepted",
                this.durable
            ));
        }
        if !has_lineage && this.votes {
            return Err(violation!(
                [24],
                "member {member}: epoch {current:#x} is current, but only {:#x} on the disk, expected {:#x}",
                this.durable,
                expected
            ));
        }
        Ok(())
    }

    /// If the disk of a leader hangs, another member must lead after a limited time (invariant 41).
    pub(super) fn check_stalled_leader(&self, member: usize) -> Result<(), Failure> {
        let this = &self.members[member];
        let Some(server) = &this.server else { return Ok(()) };
        // syncLimit in microseconds, plus 10 % and 0.4 s. The member checks only at its ticks, and its clock may be
        // slow.
        let limit_us = u64::from(self.plan.sync_limit) * self.plan.tick_ms as u64 * 1100 + 400_000;
        let waits_us = self.now_us.saturating_sub(this.batch_started_us.max(server.replica_paused_until()));
        if server.machine.leads()
            && this.logged_zxid > this.durable
            && !this.snapshot_was_dropped
            && waits_us > limit_us
        {
            return Err(violation!(
                [41],
                "member {member} leads, and its disk has completed no write for {waits_us} us"
            ));
        }
        Ok(())
    }

    /// Checks that the member's tree has the digest of its last applied transaction (invariants 2, 22, 42).
    pub(super) fn check_state(&mut self, member: usize) -> Result<(), Failure> {
        let Some(server) = self.members[member].server.as_ref().filter(|_| M::IS_REAL_REPLICA) else { return Ok(()) };
        let Some(applied) = server.machine.applied().filter(|_| !self.has_lost_writes(member)) else { return Ok(()) };
        let actual = server.machine.tree().digest();
        match self.ground_truth.digest(applied) {
            Some(expected) if expected != actual => Err(violation!(
                [2, 22, 42],
                "member {member}: the digest at {applied:#x} is {actual}, expected {expected}"
            )),
            _ => self.check_ephemeral_owners(member, applied),
        }
    }

    /// Every ephemeral has a session (invariants 16, 17). Checked only where the model has the same state.
    fn check_ephemeral_owners(&self, member: usize, applied: i64) -> Result<(), Failure> {
        let applied_txn_zxid = self.ground_truth.txn_zxid(applied);
        // The search is slow, so it runs at every 16th step only.
        if applied_txn_zxid != self.ground_truth.committed() || !self.summary.steps.is_multiple_of(16) {
            return Ok(());
        }
        let Some(server) = &self.members[member].server else { return Ok(()) };
        let model = &self.ground_truth.commits.model;
        let orphan = server
            .machine
            .tree()
            .sessions_with_ephemerals()
            .find(|SessionId(owner)| model.session_at(*owner, applied_txn_zxid).is_none());
        match orphan {
            Some(owner) => Err(violation!(
                [16],
                "member {member}: ephemerals of {owner} at {applied:#x}, but that session has ended"
            )),
            None => Ok(()),
        }
    }

    /// Checks a leader's new transaction. In particular, a session must not expire early.
    pub(super) fn check_proposal(&mut self, leader: usize, body: &[u8]) -> Result<(), Failure> {
        let entry = txn::decode(body).map_err(|error| error.to_string())?;
        let since = self
            .ground_truth
            .leaders_by_epoch
            .get(&Epoch::of(entry.header.zxid))
            .map_or(0, |leadership| leadership.since);
        self.check_not_abandoned(leader, (entry.header.session.0, entry.header.cxid.0), since)?;
        if let Txn::Reconfig { .. } = entry.txn {
            self.trace(|| format!("member {leader} proposes a list at {}", entry.header.zxid));
            self.maybe_schedule_fault(leader);
        }
        // Only a leader whose tree came as a snapshot may withhold digests (`zab/quorum.md`, section 8.3). After a restart
        // it must assume that, if its progress files are those of a journal that was replaced, as by a restore.
        let may_be_a_copy = self.members[leader].snapshots_received > 0 || self.members[leader].incarnation > 0;
        let lacks_digest = entry.digest.is_none() && !matches!(entry.txn, Txn::Error { .. });
        if lacks_digest && !may_be_a_copy {
            return Err(violation!([42], "member {leader} proposes {} without a digest", entry.header.zxid));
        }
        // With local sessions, createSession means that an existing session becomes global.
        if self.plan.local_sessions && matches!(entry.txn, Txn::CreateSession { .. }) && entry.header.cxid.0 != -1 {
            self.ground_truth.commits.upgrading.insert(entry.header.session.0);
            self.expiry.on_upgrade(entry.header.session.0, leader);
        }
        // A restore evicts the holders of ephemeral znodes, and ends the sessions that ask for one meanwhile (rule X6).
        if matches!(&entry.txn, Txn::CloseSession { .. })
            && self.members[leader].server.as_ref().is_some_and(|server| server.restoring.is_some())
        {
            self.ground_truth.commits.ended_by_operator.insert(entry.header.session.0);
        }
        // A closeSession with xid 0 is an expiry, unless the operator has ended the session.
        if let Txn::CloseSession { .. } = entry.txn
            && entry.header.cxid.0 == 0
            && !self.ground_truth.commits.ended_by_operator.contains(&entry.header.session.0)
        {
            let session = entry.header.session.0;
            self.trace(|| format!("member {leader}: session {session:#x} expires"));
            self.summary.expired += 1;
            if self.plan.is_standalone() {
                return self.standalone_expiry.check_expiry(session, self.now_us);
            }
            if self.network.has_faults() {
                self.expiry.allow_lost_touches_until(self.now_us);
            }
            self.expiry.check_expiry(session, leader, since.max(self.members[leader].started_at_us), self.now_us)?;
        }
        Ok(())
    }
}

//! Checks the Zab packets on one connection between a leader and a learner, as they are sent.
//!
//! The packets must come in the protocol's order. Whatever a packet acknowledges or claims must already be on the
//! sender's disk (invariants 23, 24, 27, 28, 31, 33, 43).

use std::collections::VecDeque;

use ringkeeper_wire::base::Epoch;

use super::ledger::{Leadership, Ledger, epoch_of};
use super::packets::*;
use crate::commit::Expired;
use crate::failure::{Failure, violation};

/// The true state of the sender's disk when it sends a packet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub member: usize,
    /// The incarnation of the member's process.
    pub incarnation: u32,
    /// The last zxid on the disk.
    pub durable: i64,
    /// The last zxid on the disk, or on its way there.
    pub logged_zxid: i64,
    /// The member's acceptedEpoch. `None` if the file is missing.
    pub accepted: Option<Epoch>,
    /// The current epoch that a restart would find: the higher of `current_file` and the epoch in a snapshot's header.
    pub current: Option<Epoch>,
    /// The epoch in the currentEpoch file. Until it restarts, the member may report either this or `current`.
    pub current_file: Option<Epoch>,
    pub votes: bool,
    /// False for an observer that keeps no journal.
    pub has_journal: bool,
}

/// What the checker has found in a leader's packets.
#[derive(Default)]
pub(super) struct LeaderOutput {
    /// Expired sessions whose end was committed.
    pub expired: Vec<Expired>,
    /// New transactions.
    pub proposed: Vec<Vec<u8>>,
    /// The leader has committed transactions.
    pub commits: bool,
    /// The leader has sent DIFF, TRUNC or SNAP.
    pub begins_sync: bool,
    pub sends_snapshot: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum SyncPhase {
    Fresh,
    /// The learner has sent FOLLOWERINFO.
    FollowerInfoSent,
    /// The leader has sent LEADERINFO.
    LeaderInfoSent,
    /// The learner has sent ACKEPOCH.
    EpochAcked,
    /// The leader has sent DIFF, TRUNC or SNAP.
    Syncing,
    /// The leader has sent NEWLEADER.
    NewLeaderSent,
    /// The learner has acknowledged NEWLEADER.
    NewLeaderAcked,
    /// The leader has sent UPTODATE.
    UpToDate,
}

pub(super) struct PeerLinkChecker {
    phase: SyncPhase,
    observer: bool,
    epoch: Epoch,
    /// The last zxid that the learner has, with all transactions sent over the link.
    learner_zxid: i64,
    /// Transactions that were proposed on this link, and are not committed.
    pending: VecDeque<i64>,
    last_ack: i64,
    /// The last committed zxid when UPTODATE was sent.
    committed: i64,
    from_leader: PacketReader,
    from_learner: PacketReader,
}

impl PeerLinkChecker {
    pub(super) fn new() -> PeerLinkChecker {
        PeerLinkChecker {
            phase: SyncPhase::Fresh,
            observer: false,
            epoch: Epoch::ZERO,
            learner_zxid: 0,
            pending: VecDeque::new(),
            last_ack: 0,
            committed: 0,
            from_leader: PacketReader::default(),
            from_learner: PacketReader::default(),
        }
    }

    /// The last zxid that the learner must have when it begins to serve clients; `None` if it may not serve yet.
    pub(super) fn committed_when_live(&self) -> Option<i64> {
        (self.phase == SyncPhase::UpToDate).then_some(self.committed)
    }

    /// The leader sends bytes.
    pub(super) fn on_leader(
        &mut self,
        bytes: &[u8],
        leader: &DiskState,
        now: u64,
        ledger: &mut Ledger,
    ) -> Result<LeaderOutput, Failure> {
        self.from_leader.push(bytes);
        let mut output = LeaderOutput::default();
        while let Some(packet) = self.from_leader.next() {
            let before = ledger.proposal_count();
            let ends = self.check_leader_packet(&packet, leader, now, ledger);
            let with_context =
                |why: Failure| why.context(format!("packet {} of {:#x} from a leader", packet.kind, packet.zxid));
            output.expired.extend(ends.map_err(with_context)?);
            output.commits |= matches!(packet.kind, COMMIT | INFORM);
            output.sends_snapshot |= packet.kind == SNAP;
            output.begins_sync |= matches!(packet.kind, DIFF | TRUNC | SNAP);
            // The ledger has grown, so this packet is the first appearance of its transaction.
            if ledger.proposal_count() > before {
                output.proposed.extend(packet.data);
            }
        }
        Ok(output)
    }

    fn check_leader_packet(
        &mut self,
        packet: &Packet,
        leader: &DiskState,
        now: u64,
        ledger: &mut Ledger,
    ) -> Result<Vec<Expired>, Failure> {
        let zxid = packet.zxid;
        // Whether PROPOSAL and COMMIT are allowed now. An observer gets them only before NEWLEADER, and INFORM later.
        let proposes = self.phase >= SyncPhase::Syncing && (!self.observer || self.phase == SyncPhase::Syncing);
        match packet.kind {
            LEADER_INFO if self.phase == SyncPhase::FollowerInfoSent => {
                self.epoch = epoch_of(zxid);
                self.phase = SyncPhase::LeaderInfoSent;
            }
            DIFF | TRUNC | SNAP if self.phase == SyncPhase::EpochAcked => {
                // A leader may send LEADERINFO before its own acceptedEpoch is durable, but may not synchronize a
                // learner.
                if leader.accepted.is_none_or(|accepted| accepted < self.epoch) {
                    return Err(violation!(
                        [23, 33],
                        "the leader's acceptedEpoch on disk is only {:?}",
                        leader.accepted
                    ));
                }
                self.phase = SyncPhase::Syncing;
                // TRUNC and SNAP set the learner's last zxid. DIFF continues from the zxid in ACKEPOCH.
                if packet.kind != DIFF {
                    self.learner_zxid = zxid;
                }
            }
            PROPOSAL if proposes => {
                ledger.on_proposal(leader.member, self.learner_zxid, zxid, packet.body())?;
                self.learner_zxid = zxid;
                self.pending.push_back(zxid);
            }
            // A leader that has accepted a later epoch must commit nothing more.
            COMMIT | INFORM if leader.accepted.is_some_and(|accepted| accepted > self.epoch) => {
                return Err(violation!([37], "the leader commits after accepting epoch {:?}", leader.accepted));
            }
            COMMIT if proposes => {
                if self.pending.pop_front() != Some(zxid) {
                    return Err(violation!([28], "the commit is not for the oldest proposal on this link"));
                }
                return self.on_commit(zxid, leader, ledger);
            }
            INFORM if self.phase >= SyncPhase::Syncing && self.observer => {
                ledger.on_proposal(leader.member, self.learner_zxid, zxid, packet.body())?;
                self.learner_zxid = zxid;
                return self.on_commit(zxid, leader, ledger);
            }
            NEW_LEADER if self.phase == SyncPhase::Syncing => self.on_new_leader(zxid, leader, now, ledger)?,
            UP_TO_DATE if self.phase == SyncPhase::NewLeaderAcked => {
                self.phase = SyncPhase::UpToDate;
                let ended = ledger.on_established(self.epoch)?;
                // Record what the learner must have before it serves. Require nothing if a later epoch is already
                // established, because this leader cannot know the commits of that epoch.
                self.committed =
                    if epoch_of(ledger.newest_visible()) <= self.epoch { ledger.committed_by_leader } else { 0 };
                return Ok(ended);
            }
            super::packets::SECRET_NOTICE if self.phase > SyncPhase::Syncing => {}
            PING if self.phase >= SyncPhase::EpochAcked => {}
            // From PREPARE on, these are ringkeeper's extensions. Only their phase is checked.
            REVALIDATE
            | SYNC
            | PREPARE
            | LOCATIONS
            | super::packets::NOTES
            | super::packets::TOUCHES
            | super::packets::DURABLE
                if self.phase == SyncPhase::UpToDate => {}
            LEADER_INFO | DIFF | TRUNC | SNAP | PROPOSAL | COMMIT | INFORM | NEW_LEADER | UP_TO_DATE | PING
            | REVALIDATE | SYNC => {
                return Err(violation!([28], "the packet is not allowed in phase {:?}", self.phase));
            }
            other => return Err(violation!([28], "a leader must not send packet type {other}")),
        }
        Ok(Vec::new())
    }

    /// Checks NEWLEADER. The leader's disk must have the new currentEpoch, and the learner must have been sent all
    /// transactions with which the epoch begins.
    fn on_new_leader(&mut self, zxid: i64, leader: &DiskState, now: u64, ledger: &mut Ledger) -> Result<(), Failure> {
        if zxid != self.epoch.begin().0 || leader.current != Some(self.epoch) {
            return Err(violation!([24], "the epoch is {:#x}, its own disk has {:?}", self.epoch.0, leader.current));
        }
        let leadership = Leadership {
            member: leader.member,
            incarnation: leader.incarnation,
            initial_zxid: ledger.txn_zxid(leader.logged_zxid),
            committed: ledger.committed(),
            since: now,
            established: false,
            synced_mask: 1 << leader.member,
        };
        ledger.on_new_leader(self.epoch, leadership)?;
        let required_zxid = ledger.leaders_by_epoch.get(&self.epoch).map_or(0, |leadership| leadership.initial_zxid);
        if !ledger.lineage_contains(self.learner_zxid, required_zxid) {
            return Err(violation!(
                [27, 28],
                "NEWLEADER follows {:#x}, the initial history ends at {required_zxid:#x}",
                self.learner_zxid
            ));
        }
        self.phase = SyncPhase::NewLeaderSent;
        Ok(())
    }

    /// Records a commit. Ignores commits that a leader sends before it has a quorum, because they are not final.
    fn on_commit(&mut self, zxid: i64, leader: &DiskState, ledger: &mut Ledger) -> Result<Vec<Expired>, Failure> {
        if ledger.leaders_by_epoch.get(&self.epoch).is_some_and(|leadership| leadership.established) {
            return ledger.check_leader_commit(&format!("the leader, member {},", leader.member), zxid);
        }
        Ok(Vec::new())
    }

    /// The learner sends bytes.
    /// Returns the session and xid of each forwarded request.
    pub(super) fn on_learner(
        &mut self,
        bytes: &[u8],
        learner: &DiskState,
        ledger: &mut Ledger,
    ) -> Result<Vec<(i64, i32)>, Failure> {
        let mut requests = Vec::new();
        self.from_learner.push(bytes);
        while let Some(packet) = self.from_learner.next() {
            self.check_learner_packet(&packet, learner, ledger).map_err(|why| {
                why.context(format!("packet {} of {:#x} from learner {learner:?}", packet.kind, packet.zxid))
            })?;
            if let Some((session, rest)) = packet.body().split_first_chunk().filter(|_| packet.kind == REQUEST) {
                requests.extend(rest.first_chunk().map(|xid| (i64::from_be_bytes(*session), i32::from_be_bytes(*xid))));
            }
        }
        Ok(requests)
    }

    fn check_learner_packet(
        &mut self,
        packet: &Packet,
        learner: &DiskState,
        ledger: &mut Ledger,
    ) -> Result<(), Failure> {
        let zxid = packet.zxid;
        match packet.kind {
            FOLLOWER_INFO | OBSERVER_INFO if self.phase == SyncPhase::Fresh => {
                self.phase = SyncPhase::FollowerInfoSent;
                self.observer = packet.kind == OBSERVER_INFO;
                if self.observer == learner.votes {
                    return Err(violation!([43], "the learner announces the wrong role"));
                }
            }
            ACK_EPOCH if self.phase == SyncPhase::LeaderInfoSent => {
                self.phase = SyncPhase::EpochAcked;
                if learner.accepted.is_none_or(|accepted| accepted < self.epoch) {
                    return Err(violation!([23, 33], "epoch {:#x} is not on its disk", self.epoch.0));
                }
                // The learner's currentEpoch, or -1 if it had accepted the new epoch before and must not be counted
                // again.
                let epoch = packet.body().first_chunk().map(|word| i32::from_be_bytes(*word));
                if !learner.has_journal {
                    // An observer without a journal reports the last zxid in its memory, so there is no disk to check.
                    // Some leader must have proposed that zxid. It need not be committed, because that leader may have
                    // lost its quorum while it synchronized the observer.
                    self.learner_zxid = zxid.max(0);
                    return match ledger.was_proposed(ledger.txn_zxid(self.learner_zxid)) {
                        true => Ok(()),
                        false => Err(violation!([43], "no leader proposed the learner's last zxid")),
                    };
                }
                if zxid >= 0 && ledger.txn_zxid(zxid) != ledger.txn_zxid(learner.durable) {
                    return Err(violation!([31], "the zxid is not the last on the learner's disk"));
                }
                // A member that has lost its data sends zxid -1, and does not count towards the epoch's quorum.
                if zxid >= 0 && epoch != Some(-1) {
                    let claimed = epoch.map(|epoch| Epoch(epoch.into()));
                    if claimed != learner.current && claimed != learner.current_file {
                        return Err(violation!([24], "the learner reports the wrong currentEpoch {epoch:?}"));
                    }
                    if claimed.is_none_or(|current| current < epoch_of(zxid)) {
                        return Err(violation!([24], "the learner's currentEpoch is older than its last zxid"));
                    }
                    if learner.votes {
                        ledger.on_epoch_accepted(self.epoch, learner.member)?;
                    }
                }
                self.learner_zxid = zxid.max(0);
            }
            // A zxid with counter 0 acknowledges NEWLEADER, or in the next arm UPTODATE.
            ACK if zxid as u32 == 0 && self.phase == SyncPhase::NewLeaderSent => {
                self.on_new_leader_ack(zxid, learner, ledger)?
            }
            ACK if zxid as u32 == 0 && self.phase == SyncPhase::UpToDate => {}
            ACK if self.phase >= SyncPhase::NewLeaderAcked => {
                if self.observer {
                    return Err(violation!([43], "an observer acknowledges"));
                }
                if !ledger.was_proposed(zxid) || !ledger.lineage_contains(learner.durable, zxid) {
                    return Err(violation!([33], "the acknowledged zxid is not on the learner's disk"));
                }
                if zxid <= self.last_ack {
                    return Err(violation!([28], "the ACK is out of order after {:#x}", self.last_ack));
                }
                self.last_ack = zxid;
            }
            PING | REQUEST | REVALIDATE | PREPARE | super::packets::ASK_FOR_NOTES
                if self.phase >= SyncPhase::NewLeaderAcked => {}
            super::packets::SECRET_NOTICE | super::packets::TREE_COMPARED if self.phase > SyncPhase::Syncing => {}
            super::packets::TOUCHES if self.phase == SyncPhase::UpToDate => {}
            FOLLOWER_INFO | OBSERVER_INFO | ACK_EPOCH | ACK | PING | REQUEST | REVALIDATE => {
                return Err(violation!([28], "the packet is not allowed in phase {:?}", self.phase));
            }
            other => return Err(violation!([28], "a learner must not send packet type {other}")),
        }
        Ok(())
    }

    /// Checks the ACK of NEWLEADER. The learner's disk must have the leader's initial lineage and the new currentEpoch.
    fn on_new_leader_ack(&mut self, zxid: i64, learner: &DiskState, ledger: &mut Ledger) -> Result<(), Failure> {
        self.phase = SyncPhase::NewLeaderAcked;
        if zxid != self.epoch.begin().0 {
            return Err(violation!([28], "the epoch is {:#x}", self.epoch.0));
        }
        let Some(leadership) = ledger.leaders_by_epoch.get(&self.epoch).copied() else {
            return Err(violation!([28], "nobody leads that epoch"));
        };
        // An observer without a journal has no disk to check, and counts in no quorum.
        if !learner.has_journal {
            return Ok(());
        }
        if learner.current != Some(self.epoch) {
            return Err(violation!([33], "the epoch is not on its disk"));
        }
        if !ledger.lineage_contains(learner.durable, leadership.initial_zxid) {
            return Err(violation!([27, 33], "history up to {:#x} is not on its disk", leadership.initial_zxid));
        }
        if let Some(leadership) = ledger.leaders_by_epoch.get_mut(&self.epoch) {
            leadership.synced_mask |= 1 << learner.member;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{SessionId, WallMs, Xid, Zxid};
    use ringkeeper_wire::codec::txn::{self, Txn, TxnHeader};

    use super::*;
    use crate::cluster::packets::tests::packet;
    use crate::commit::Commits;

    const E1: i64 = 1 << 32;

    fn disk_state(member: usize, durable: i64, current: i64) -> DiskState {
        DiskState {
            member,
            incarnation: 1,
            durable,
            logged_zxid: durable,
            accepted: Some(Epoch(1)),
            current: Some(Epoch(current)),
            current_file: Some(Epoch(current)),
            votes: true,
            has_journal: true,
        }
    }

    fn txn(zxid: i64) -> Vec<u8> {
        let header = TxnHeader { session: SessionId(zxid), cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(1) };
        let digest = txn::TxnDigest { version: txn::DIGEST_VERSION, tree: crate::model::FRESH_DIGEST };
        let mut bytes = Vec::new();
        txn::encode(&mut bytes, &header, &Txn::CreateSession { timeout_ms: 1000 }, Some(digest));
        bytes
    }

    /// A checker that has seen a correct exchange up to the learner's ACK of NEWLEADER.
    fn checker_after_sync(ledger: &mut Ledger) -> PeerLinkChecker {
        let mut checker = PeerLinkChecker::new();
        let (leader, mut learner) = (disk_state(0, 0, 1), disk_state(1, 0, 0));
        checker.on_learner(&packet(FOLLOWER_INFO, 0, None), &learner, ledger).unwrap();
        checker.on_leader(&packet(LEADER_INFO, E1, Some(&[0, 1, 0, 0])), &leader, 0, ledger).unwrap();
        checker.on_learner(&packet(ACK_EPOCH, 0, Some(&[0; 4])), &learner, ledger).unwrap();
        checker.on_leader(&packet(DIFF, 0, None), &leader, 0, ledger).unwrap();
        checker.on_leader(&packet(NEW_LEADER, E1, None), &leader, 0, ledger).unwrap();
        learner.current = Some(Epoch(1));
        checker.on_learner(&packet(ACK, E1, None), &learner, ledger).unwrap();
        checker
    }

    fn ledger() -> Ledger {
        Ledger::new(Commits::new(), 0b111)
    }

    #[test]
    fn a_correct_link_passes() {
        let mut ledger = ledger();
        let mut checker = checker_after_sync(&mut ledger);
        let leader = disk_state(0, 0, 1);
        checker.on_leader(&packet(UP_TO_DATE, -1, None), &leader, 0, &mut ledger).unwrap();
        checker.on_leader(&packet(PROPOSAL, E1 + 1, Some(&txn(E1 + 1))), &leader, 0, &mut ledger).unwrap();
        let early = checker.on_learner(&packet(ACK, E1 + 1, None), &disk_state(1, 0, 1), &mut ledger);
        assert!(early.is_err_and(|why| why.is_of(&[33])));
        (0..2).for_each(|member| ledger.on_durable(member, E1 + 1));
        checker.on_learner(&packet(ACK, E1 + 1, None), &disk_state(1, E1 + 1, 1), &mut ledger).unwrap();
        checker.on_leader(&packet(COMMIT, E1 + 1, None), &leader, 0, &mut ledger).unwrap();
        assert_eq!(ledger.committed(), E1 + 1);
    }

    #[test]
    fn commits_keep_the_order_of_proposals() {
        let mut ledger = ledger();
        let mut checker = checker_after_sync(&mut ledger);
        let leader = disk_state(0, 0, 1);
        checker.on_leader(&packet(UP_TO_DATE, -1, None), &leader, 0, &mut ledger).unwrap();
        for counter in 1..=2 {
            let bytes = packet(PROPOSAL, E1 + counter, Some(&txn(E1 + counter)));
            checker.on_leader(&bytes, &leader, 0, &mut ledger).unwrap();
        }
        let swapped = checker.on_leader(&packet(COMMIT, E1 + 2, None), &leader, 0, &mut ledger);
        assert!(swapped.is_err_and(|why| why.is_of(&[28])));
    }

    #[test]
    fn no_promise_before_it_is_on_disk() {
        let mut ledger = ledger();
        let mut checker = PeerLinkChecker::new();
        let (leader, learner) = (disk_state(0, 0, 1), disk_state(1, 0, 0));
        checker.on_learner(&packet(FOLLOWER_INFO, 0, None), &learner, &mut ledger).unwrap();
        checker.on_leader(&packet(LEADER_INFO, E1, None), &leader, 0, &mut ledger).unwrap();
        let forgetful = DiskState { accepted: Some(Epoch::ZERO), ..learner };
        let verdict = checker.on_learner(&packet(ACK_EPOCH, 0, Some(&[0; 4])), &forgetful, &mut ledger);
        assert!(verdict.is_err_and(|why| why.is_of(&[23, 33])));
        let mut checker = PeerLinkChecker::new();
        checker.on_learner(&packet(FOLLOWER_INFO, 0, None), &learner, &mut ledger).unwrap();
        checker.on_leader(&packet(LEADER_INFO, E1, None), &leader, 0, &mut ledger).unwrap();
        checker.on_learner(&packet(ACK_EPOCH, 0, Some(&[0; 4])), &learner, &mut ledger).unwrap();
        checker.on_leader(&packet(DIFF, 0, None), &leader, 0, &mut ledger).unwrap();
        checker.on_leader(&packet(NEW_LEADER, E1, None), &leader, 0, &mut ledger).unwrap();
        let early = checker.on_learner(&packet(ACK, E1, None), &learner, &mut ledger);
        assert!(early.is_err_and(|why| why.is_of(&[33])));
    }

    #[test]
    fn nobody_serves_without_a_quorum() {
        let mut ledger = Ledger::new(Commits::new(), 0b11111);
        let mut checker = checker_after_sync(&mut ledger);
        let verdict = checker.on_leader(&packet(UP_TO_DATE, -1, None), &disk_state(0, 0, 1), 0, &mut ledger);
        assert!(verdict.is_err_and(|why| why.what.contains("without a quorum")));
    }
}

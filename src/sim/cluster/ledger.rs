//! The simulator's global record of a run: every proposed transaction, whether it is committed, and which disks have
//! it.
//!
//! Each proposal has one predecessor. Within an epoch, that is the previous zxid. A new leader may continue from an
//! earlier point, so the proposals form a tree. Each member's lineage must be a path from the root of this tree. The
//! committed transactions form a single lineage that only grows (invariants 20, 21, 26, 29, 30, 32).
//!
//! Each newly committed transaction is checked and applied to the model. A quorum must have it on disk (invariant 33).
//! That information comes from the simulated disks, not from the members.
//!
//! The high 32 bits of a zxid are its epoch, and `zxid as u32` is its counter.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::codec::identity::EnsembleId;
use ringkeeper_wire::codec::txn;

use super::quorum::QuorumRule;
use crate::commit::{Commits, Expired};
use crate::failure::{Failure, violation};
use crate::model::{FRESH_DIGEST, follows};

/// The transaction that a leader has proposed with a zxid.
struct Proposal {
    body: Rc<[u8]>,
    /// The digest of the tree after it, unless the leader has withheld it.
    digest: Option<i64>,
    /// The bit set of members whose disks have ever had the proposal. A later loss of a disk does not clear its bit.
    durable_on: u64,
    /// Set if the proposal restores a backup instead of being a transaction. Holds the zxid of the backup.
    backup: Option<i64>,
}

/// The epoch of a leader, from its first NEWLEADER on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership {
    pub member: usize,
    /// The incarnation of the leader's process.
    pub incarnation: u32,
    /// The leader's last zxid when the epoch began.
    pub initial_zxid: i64,
    /// The last committed zxid at that moment.
    pub committed: i64,
    /// When it began, in microseconds of the simulated time.
    pub since: u64,
    /// A quorum has synchronized with the leader.
    pub established: bool,
    /// The bit set of members that have acknowledged NEWLEADER, including the leader.
    pub synced_mask: u64,
}

pub(super) struct Ledger {
    proposals: BTreeMap<i64, Proposal>,
    /// By epoch: the last zxid before its first transaction.
    roots: BTreeMap<Epoch, i64>,
    pub leaders_by_epoch: BTreeMap<Epoch, Leadership>,
    /// The last zxid that any member has treated as committed.
    committed: i64,
    /// The last zxid that a leader has treated as committed. It may be behind `committed`, because a follower may
    /// commit as soon as it forms a quorum with the leader.
    pub committed_by_leader: i64,
    /// Checks the content of each committed transaction, and holds the model of the tree.
    pub commits: Commits,
    /// The quorum rule of each proposed list of servers, by its zxid. The initial list has key 0.
    quorum_rules: BTreeMap<i64, QuorumRule>,
    /// Whether only the leader of an epoch may propose. A standalone server has no leader.
    pub is_ensemble: bool,
    /// The (epoch, member) pairs for which an ACKEPOCH has been counted. No pair may be counted twice.
    counted_epoch_acks: BTreeSet<(Epoch, usize)>,
    /// The first ensemble identity that a member has agreed to. No member may agree to another.
    pub(super) identity: Option<EnsembleId>,
}

impl Ledger {
    pub(super) fn new(commits: Commits, quorum_rule: impl Into<QuorumRule>) -> Ledger {
        Ledger {
            proposals: BTreeMap::new(),
            roots: BTreeMap::new(),
            leaders_by_epoch: BTreeMap::new(),
            committed: 0,
            committed_by_leader: 0,
            commits,
            quorum_rules: BTreeMap::from([(0, quorum_rule.into())]),
            is_ensemble: true,
            counted_epoch_acks: BTreeSet::new(),
            identity: None,
        }
    }

    pub(super) fn committed(&self) -> i64 {
        self.committed
    }

    /// The newest zxid that a server may show. This may be the start of an established epoch (counter 0).
    pub(super) fn newest_visible(&self) -> i64 {
        let established = self.leaders_by_epoch.iter().rev().find(|(_, leadership)| leadership.established);
        self.committed.max(established.map_or(0, |(epoch, _)| epoch.begin().0))
    }

    /// Whether `zxid` has been proposed. Zero is the empty start.
    pub(super) fn was_proposed(&self, zxid: i64) -> bool {
        zxid == 0 || self.proposals.contains_key(&zxid)
    }

    pub(super) fn proposal_count(&self) -> usize {
        self.proposals.len()
    }

    /// Resolves a zxid to that of a transaction. A zxid with counter 0 stands for the last transaction before its
    /// epoch.
    pub(super) fn txn_zxid(&self, zxid: i64) -> i64 {
        if zxid as u32 != 0 || zxid <= 0 {
            return zxid.max(0);
        }
        let epoch = epoch_of(zxid);
        match (self.leaders_by_epoch.get(&epoch), self.roots.get(&epoch)) {
            (Some(leadership), _) => leadership.initial_zxid,
            (None, Some(root)) => *root,
            (None, None) => zxid,
        }
    }

    /// The predecessor of a proposal.
    fn predecessor(&self, zxid: i64) -> i64 {
        if zxid as u32 > 1 { zxid - 1 } else { self.roots.get(&epoch_of(zxid)).copied().unwrap_or(0) }
    }

    /// Whether a lineage that ends at `end` contains `zxid`.
    pub(super) fn lineage_contains(&self, end: i64, zxid: i64) -> bool {
        let (mut end, zxid) = (self.txn_zxid(end), self.txn_zxid(zxid));
        // Goes back epoch by epoch, because within an epoch there is only one lineage.
        while epoch_of(end) > epoch_of(zxid) {
            end = self.predecessor(epoch_of(end).begin().0 + 1);
        }
        epoch_of(end) == epoch_of(zxid) && end >= zxid
    }

    /// The last committed transaction of the lineage that ends at `end`.
    pub(super) fn committed_part(&self, end: i64) -> i64 {
        let mut zxid = self.txn_zxid(end);
        while !self.lineage_contains(self.committed, zxid) {
            zxid = self.predecessor(zxid);
        }
        zxid
    }

    /// The lists of servers in the lineage that ends at `end`, with their zxids, newest first.
    pub(super) fn quorum_rules_in(&self, end: i64) -> impl Iterator<Item = (i64, &QuorumRule)> {
        self.quorum_rules
            .iter()
            .rev()
            .filter(move |(zxid, _)| self.lineage_contains(end, **zxid))
            .map(|(zxid, it)| (*zxid, it))
    }

    /// The list of this version, and all that were proposed later.
    pub(super) fn quorum_rules_since(&self, version: i64) -> impl Iterator<Item = &QuorumRule> {
        let first = if self.quorum_rules.contains_key(&version) { version } else { 0 };
        self.quorum_rules.range(first..).map(|(_, quorum_rule)| quorum_rule)
    }

    /// Whether the bit set `members` can commit the lineage that ends at `end`. It must be a quorum of the lineage's
    /// last committed list of servers, and of every later list in it (invariant 36).
    fn is_quorum(&self, end: i64, members: u64) -> bool {
        // The number of uncommitted lists.
        let uncommitted_count =
            self.quorum_rules_in(end).take_while(|(zxid, _)| !self.lineage_contains(self.committed, *zxid)).count();
        self.quorum_rules_in(end).take(uncommitted_count + 1).all(|(_, quorum_rule)| quorum_rule.is_quorum(members))
    }

    /// Whether a member could know `zxid` to be committed, even if no member has announced that yet.
    pub(super) fn may_be_committed(&self, zxid: i64) -> bool {
        let zxid = self.txn_zxid(zxid);
        self.lineage_contains(zxid, self.committed)
            && self.proposals.get(&zxid).is_some_and(|it| self.is_quorum(zxid, it.durable_on))
    }

    /// The tree's digest at `zxid`; `None` if no leader has proposed it, or it has no digest and is not committed yet.
    pub(super) fn digest(&self, zxid: i64) -> Option<i64> {
        match self.txn_zxid(zxid) {
            0 => Some(FRESH_DIGEST),
            zxid => self.proposals.get(&zxid).and_then(|proposal| proposal.digest),
        }
    }

    /// Whether `zxid` was proposed, but its digest is not known yet.
    pub(super) fn lacks_digest(&self, zxid: i64) -> bool {
        self.proposals.get(&self.txn_zxid(zxid)).is_some_and(|proposal| proposal.digest.is_none())
    }

    /// Records that `member` logs or proposes a transaction after `last`, and returns whether it is new. A zxid must
    /// have one body and one predecessor, and come from its epoch's leader (invariants 20, 21, 27).
    pub(super) fn on_proposal(&mut self, member: usize, last: i64, zxid: i64, body: &[u8]) -> Result<bool, Failure> {
        if let Some(known) = self.proposals.get(&zxid) {
            if *known.body != *body {
                return Err(violation!([20], "{zxid:#x} at member {member} differs from the proposal with that zxid"));
            }
            let predecessor_zxid = self.predecessor(zxid);
            return match self.txn_zxid(last) == predecessor_zxid {
                true => Ok(false),
                false => Err(violation!(
                    [27],
                    "member {member} logs {zxid:#x} after {last:#x}, it was proposed after {predecessor_zxid:#x}"
                )),
            };
        }
        let epoch = epoch_of(zxid);
        let last = self.txn_zxid(last);
        if !follows(last, zxid) {
            return Err(violation!([21], "{zxid:#x} is proposed after {last:#x}"));
        }
        if self.is_ensemble && self.leaders_by_epoch.get(&epoch).is_none_or(|leadership| leadership.member != member) {
            return Err(violation!(
                [20, 21],
                "member {member} has {zxid:#x}, which the leader {:?} of its epoch never proposed",
                self.leaders_by_epoch.get(&epoch)
            ));
        }
        let starting_leadership = self.leaders_by_epoch.get(&epoch).filter(|_| zxid as u32 == 1);
        if let Some(leadership) = starting_leadership.filter(|leadership| leadership.initial_zxid != last) {
            return Err(violation!([27], "{zxid:#x} is proposed after {last:#x}, but {leadership:?}"));
        }
        let entry = txn::decode(body).map_err(|error| format!("{zxid:#x} cannot be read: {error}"))?;
        if entry.header.zxid.0 != zxid {
            return Err(violation!([20], "{zxid:#x} carries the header of {}", entry.header.zxid));
        }
        // A failed write has no digest, and leaves the tree unchanged.
        let digest = match entry.txn {
            txn::Txn::Error { .. } if entry.digest.is_none() => self.digest(last),
            _ => entry.digest.map(|digest| digest.tree),
        };
        if zxid as u32 == 1 {
            self.roots.insert(epoch, last);
        }
        if let txn::Txn::Reconfig { data: Some(text), .. } = &entry.txn {
            self.quorum_rules.insert(zxid, crate::reconfig::voters(&String::from_utf8_lossy(text)).into());
        }
        self.proposals.insert(zxid, Proposal { body: body.into(), digest, durable_on: 0, backup: None });
        Ok(true)
    }

    /// Records that a leader proposes, as `zxid`, to restore the state at zxid `backup`.
    pub(super) fn on_restore(&mut self, member: usize, zxid: i64, backup: i64, digest: i64) -> Result<(), Failure> {
        let leadership = self.leaders_by_epoch.get(&epoch_of(zxid)).filter(|leadership| leadership.member == member);
        let last = self.txn_zxid(zxid - 1);
        if leadership.is_none() || self.was_proposed(zxid) || !self.was_proposed(last) {
            return Err(violation!([20, 54], "member {member} may not propose a restore as {zxid:#x}"));
        }
        if zxid as u32 == 1 {
            self.roots.insert(epoch_of(zxid), last);
        }
        self.proposals
            .insert(zxid, Proposal { body: Rc::default(), digest: Some(digest), durable_on: 0, backup: Some(backup) });
        Ok(())
    }

    /// A standalone server has restarted without the transactions after `zxid`. Their zxids are free again.
    pub(super) fn forget_after(&mut self, zxid: i64) {
        self.proposals.split_off(&(zxid + 1));
    }

    /// The disk of `member` has a lineage that ends at `zxid`.
    pub(super) fn on_durable(&mut self, member: usize, zxid: i64) {
        let mut zxid = self.txn_zxid(zxid);
        while let Some(proposal) = self.proposals.get_mut(&zxid) {
            // All earlier proposals of this lineage are marked already.
            if proposal.durable_on & 1 << member != 0 {
                return;
            }
            proposal.durable_on |= 1 << member;
            zxid = self.predecessor(zxid);
        }
    }

    /// Records a NEWLEADER. An epoch must have one leader, which has all earlier commits (invariants 23, 26).
    pub(super) fn on_new_leader(&mut self, epoch: Epoch, leadership: Leadership) -> Result<(), Failure> {
        if let Some(known) = self.leaders_by_epoch.get(&epoch) {
            return match (known.member, known.incarnation) == (leadership.member, leadership.incarnation) {
                true => Ok(()),
                false => Err(violation!([23], "two leaders of epoch {:#x}: {known:?} and {leadership:?}", epoch.0)),
            };
        }
        if epoch_of(leadership.initial_zxid) >= epoch {
            return Err(violation!(
                [23],
                "a leader of epoch {:#x} begins with {:#x}",
                epoch.0,
                leadership.initial_zxid
            ));
        }
        // The last commit that this leader must have. A slow leader may send NEWLEADER after the others have started a
        // later epoch without it. It then needs only what was committed before that later epoch began.
        let committed =
            self.leaders_by_epoch.range(epoch..).map(|(_, later)| later.committed).fold(self.committed, i64::min);
        if !self.lineage_contains(leadership.initial_zxid, committed) {
            return Err(violation!(
                [26],
                "member {} leads epoch {:#x} with a lineage that ends at {:#x} and lacks {committed:#x}, which is \
                 committed",
                leadership.member,
                epoch.0,
                leadership.initial_zxid
            ));
        }
        self.leaders_by_epoch.insert(epoch, Leadership { committed, ..leadership });
        Ok(())
    }

    /// Records that `member` accepts `epoch`. It may count towards an epoch only once (invariant 23).
    pub(super) fn on_epoch_accepted(&mut self, epoch: Epoch, member: usize) -> Result<(), Failure> {
        match self.counted_epoch_acks.insert((epoch, member)) {
            true => Ok(()),
            false => Err(violation!([23], "member {member} is counted twice for epoch {:#x}", epoch.0)),
        }
    }

    /// The leader of `epoch` begins to serve. A quorum must have synchronized with it (invariant 23).
    pub(super) fn on_established(&mut self, epoch: Epoch) -> Result<Vec<Expired>, Failure> {
        let Some(leadership) = self.leaders_by_epoch.get(&epoch).copied() else {
            return Err(violation!([28], "epoch {:#x} is established without a NEWLEADER", epoch.0));
        };
        if !self.is_quorum(leadership.initial_zxid, leadership.synced_mask) {
            return Err(violation!([23], "{leadership:?} of epoch {:#x} is established without a quorum", epoch.0));
        }
        self.leaders_by_epoch.insert(epoch, Leadership { established: true, ..leadership });
        let (initial_zxid, who) =
            (leadership.initial_zxid, format!("the leader of {:#x}, member {},", epoch.0, leadership.member));
        self.check_leader_commit(&who, initial_zxid)
    }

    /// Like `check_commit`, for a leader. A follower may commit earlier than its leader, once both have the write on
    /// disk.
    pub(super) fn check_leader_commit(&mut self, who: &str, zxid: i64) -> Result<Vec<Expired>, Failure> {
        self.committed_by_leader = self.committed_by_leader.max(self.txn_zxid(zxid));
        self.check_commit(who, zxid)
    }

    /// Checks and records that a member treats everything up to `zxid` as committed. Returns the sessions whose expiry
    /// is newly committed. `who` names the member in error messages.
    pub(super) fn check_commit(&mut self, who: &str, zxid: i64) -> Result<Vec<Expired>, Failure> {
        let zxid = self.txn_zxid(zxid);
        if !self.was_proposed(zxid) {
            return Err(violation!([20], "{who} commits {zxid:#x}, which nobody proposed"));
        }
        if zxid <= self.committed {
            return match self.lineage_contains(self.committed, zxid) {
                true => Ok(Vec::new()),
                false => Err(violation!(
                    [29, 30],
                    "{who} commits {zxid:#x}, which the history up to {:#x} lacks",
                    self.committed
                )),
            };
        }
        if !self.lineage_contains(zxid, self.committed) {
            return Err(violation!(
                [26, 30, 32],
                "{who} commits {zxid:#x}, whose history lacks {:#x}, committed before",
                self.committed
            ));
        }
        let mut path = VecDeque::new();
        let mut at = zxid;
        while at > self.committed {
            path.push_front(at);
            at = self.predecessor(at);
        }
        let mut expired = Vec::new();
        for zxid in path {
            expired.extend(self.commit(who, zxid)?);
        }
        Ok(expired)
    }

    /// Commits the next proposal, which a quorum must have on disk, and applies it to the model.
    fn commit(&mut self, who: &str, zxid: i64) -> Result<Vec<Expired>, Failure> {
        let proposal = self.proposals.get(&zxid).ok_or_else(|| format!("{zxid:#x} is missing"))?;
        let holders = proposal.durable_on;
        if !self.is_quorum(zxid, holders) {
            return Err(violation!([33], "{who} commits {zxid:#x}, but only the disks of {holders:#b} ever held it"));
        }
        let body = Rc::clone(&proposal.body);
        self.committed = zxid;
        if let Some((backup, digest)) = proposal.backup.zip(proposal.digest) {
            let holders = self.commits.ended_by_restore();
            return self.commits.model.restore(zxid, backup, digest).map(|()| holders);
        }
        let entry = txn::decode(&body).map_err(|error| error.to_string())?;
        let expired = self.commits.on_txn(entry)?;
        self.proposals.entry(zxid).and_modify(|proposal| proposal.digest = Some(self.commits.model.digest()));
        Ok(Vec::from_iter(expired))
    }
}

/// The checkers keep zxids as plain numbers, as the wire has them.
pub(super) fn epoch_of(zxid: i64) -> Epoch {
    Epoch::of(Zxid(zxid))
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{SessionId, WallMs, Xid};
    use ringkeeper_wire::codec::txn::{Txn, TxnHeader};

    use super::*;

    fn body(zxid: i64, session: i64) -> Vec<u8> {
        let header = TxnHeader { session: SessionId(session), cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(1) };
        let digest = txn::TxnDigest { version: txn::DIGEST_VERSION, tree: FRESH_DIGEST };
        let mut bytes = Vec::new();
        txn::encode(&mut bytes, &header, &Txn::CreateSession { timeout_ms: 1000 }, Some(digest));
        bytes
    }

    fn leadership(member: usize, initial_zxid: i64) -> Leadership {
        Leadership {
            member,
            incarnation: 1,
            initial_zxid,
            committed: 0,
            since: 0,
            established: false,
            synced_mask: 1 << member,
        }
    }

    const E1: i64 = 1 << 32;
    const E2: i64 = 2 << 32;

    fn three() -> Ledger {
        let mut ledger = Ledger::new(Commits::new(), 0b111);
        ledger.on_new_leader(Epoch(1), leadership(0, 0)).unwrap();
        for counter in 1..=3 {
            assert_eq!(ledger.on_proposal(0, E1 + counter - 1, E1 + counter, &body(E1 + counter, counter)), Ok(true));
            ledger.on_durable(0, E1 + counter);
        }
        ledger
    }

    #[test]
    fn what_no_quorum_holds_is_not_committed() {
        let mut ledger = three();
        assert!(ledger.check_commit("test", E1 + 1).is_err_and(|why| why.is_of(&[33])));
        ledger.on_durable(1, E1 + 2);
        assert!(ledger.check_commit("test", E1 + 2).is_ok_and(|expired| expired.is_empty()));
        assert_eq!(ledger.committed(), E1 + 2);
        assert!(ledger.check_commit("test", E1 + 9).is_err_and(|why| why.what.contains("nobody proposed")));
    }

    #[test]
    fn an_epoch_has_one_leader_and_it_has_all_that_is_committed() {
        let mut ledger = three();
        ledger.on_durable(1, E1 + 2);
        ledger.check_commit("test", E1 + 2).unwrap();
        assert!(ledger.on_new_leader(Epoch(1), leadership(1, 0)).is_err_and(|why| why.is_of(&[23])));
        assert!(ledger.on_new_leader(Epoch(2), leadership(1, E1 + 1)).is_err_and(|why| why.is_of(&[26])));
        ledger.on_new_leader(Epoch(2), leadership(1, E1 + 2)).unwrap();
        assert_eq!(ledger.on_proposal(1, E2, E2 + 1, &body(E2 + 1, 9)), Ok(true));
        assert!(
            ledger.lineage_contains(E2 + 1, E1 + 2)
                && !ledger.lineage_contains(E2 + 1, E1 + 3)
                && ledger.lineage_contains(E2, E1 + 2)
        );
        // The last transactions of the old epoch were not taken over, so they must not be committed later.
        (0..3).for_each(|member| ledger.on_durable(member, E2 + 1));
        ledger.check_commit("test", E2 + 1).unwrap();
        ledger.on_durable(2, E1 + 3);
        assert!(ledger.check_commit("old leader", E1 + 3).is_err_and(|why| why.is_of(&[29, 30])));
    }

    #[test]
    fn a_zxid_has_one_content_and_one_place() {
        let mut ledger = three();
        assert_eq!(ledger.on_proposal(2, E1, E1 + 1, &body(E1 + 1, 1)), Ok(false));
        assert!(ledger.on_proposal(2, E1, E1 + 1, &body(E1 + 1, 7)).is_err_and(|why| why.is_of(&[20])));
        assert!(ledger.on_proposal(2, E1, E1 + 2, &body(E1 + 2, 2)).is_err_and(|why| why.is_of(&[27])));
        assert!(ledger.on_proposal(0, E1 + 3, E1 + 5, &body(E1 + 5, 5)).is_err_and(|why| why.is_of(&[21])));
        assert!(
            ledger
                .on_proposal(1, E1 + 3, E1 + 4, &body(E1 + 4, 5))
                .is_err_and(|why| why.what.contains("never proposed"))
        );
    }
}

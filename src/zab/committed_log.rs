//! The latest committed transactions, and the choice between DIFF, TRUNC and SNAP for a learner.
//!
//! ZK: ZKDatabase.committedLog and LearnerHandler.syncFollower. Records are cached in the encoding that the journal and
//! the network also use.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::Zxid;

/// The latest committed transactions, without a gap.
#[derive(Debug)]
pub struct CommittedLog {
    /// The encoded transactions, in zxid order. None is above `last`.
    records: VecDeque<(Zxid, Bytes)>,
    /// The last committed zxid, even if `records` is empty.
    last: Zxid,
    /// The latest epoch changes, newest first, and at most `EPOCH_CHANGES_MAX`. Each entry has the last zxid before the
    /// change and the first zxid after it.
    epoch_changes: VecDeque<(Zxid, Zxid)>,
    /// The limit on the number of `records`. At least 500.
    count_max: usize,
    /// The total length of `records`. It exceeds `bytes_max` only if a single record is left.
    bytes: usize,
    /// The limit on `bytes`, between `BYTES_MIN` and `BYTES_MAX`.
    bytes_max: usize,
}

/// Bytes of records kept at most, whatever their count: a thousand large writes must not cost a gigabyte.
const BYTES_MAX: usize = 64 << 20;
const BYTES_MIN: usize = 4 << 20;

const EPOCH_CHANGES_MAX: usize = 16;

/// How a learner gets from its last transaction to ours (spec: quorum 8.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plan {
    /// The learner keeps all its transactions. DIFF names `zxid`, and the records above `after` follow.
    Diff {
        zxid: Zxid,
        after: Zxid,
    },
    /// The learner truncates everything above `to`. Then the records above `to` follow as for `Diff`.
    Trunc {
        to: Zxid,
    },
    /// The learner's last transaction is older than those kept here. Perhaps the journal on disk reaches back to it.
    Older,
    Snap,
}

impl CommittedLog {
    /// An empty cache for a state at `last`. `count_max` is `commitLogCount`, and is raised to at least 500.
    pub fn new(last: Zxid, count_max: usize) -> CommittedLog {
        CommittedLog {
            records: VecDeque::new(),
            last,
            epoch_changes: VecDeque::new(),
            count_max: count_max.max(500),
            bytes: 0,
            bytes_max: BYTES_MAX,
        }
    }

    /// A server with little memory keeps fewer bytes.
    pub fn limit_bytes(&mut self, bytes: u64) {
        self.bytes_max = bytes.clamp(BYTES_MIN as u64, BYTES_MAX as u64) as usize;
        self.drop_oldest();
    }

    pub fn last(&self) -> Zxid {
        self.last
    }

    /// The oldest kept transaction.
    pub fn oldest(&self) -> Option<Zxid> {
        self.records.front().map(|(zxid, _)| *zxid)
    }

    /// A transaction was committed. If it does not directly follow the last one, the cache starts again: a DIFF is made
    /// only of transactions without a gap (ZOOKEEPER-4925).
    #[inline(always)]
    pub fn push(&mut self, zxid: Zxid, record: Bytes) {
        if !self.last.is_right_before(zxid) || zxid.counter() == 0 {
            self.on_gap_or_new_epoch(zxid);
        }
        self.bytes += record.len();
        self.records.push_back((zxid, record));
        self.last = zxid;
        self.drop_oldest();
    }

    /// Prepares for a `zxid` that starts an epoch or follows a gap. A gap empties the cache. A new epoch is recorded in
    /// `epoch_changes`.
    #[cold]
    fn on_gap_or_new_epoch(&mut self, zxid: Zxid) {
        if !self.last.is_proposed_before(zxid) {
            self.restart(Zxid(zxid.0 - 1));
        }
        if self.last.epoch() != zxid.epoch() {
            self.epoch_changes.truncate(EPOCH_CHANGES_MAX - 1);
            self.epoch_changes.push_front((self.last, zxid));
        }
    }

    #[inline(always)]
    fn drop_oldest(&mut self) {
        while self.records.len() > self.count_max || (self.bytes > self.bytes_max && self.records.len() > 1) {
            let (_, dropped) = self.records.pop_front().expect("there is more than one");
            self.bytes -= dropped.len();
        }
    }

    /// Another state has taken the place of this one (TRUNC, SNAP): the cache is emptied.
    pub fn restart(&mut self, last: Zxid) {
        self.records.clear();
        self.epoch_changes.clear();
        self.bytes = 0;
        self.last = last;
    }

    /// Removes the transactions above `committed`, which have turned out to have no quorum yet.
    pub fn forget_above(&mut self, committed: Zxid) {
        while let Some((_, record)) = self.records.pop_back_if(|(zxid, _)| *zxid > committed) {
            self.bytes -= record.len();
        }
        self.epoch_changes.retain(|(_, first)| *first <= committed);
        self.last = committed;
    }

    /// The state is at `last`. The cache is emptied unless it ends there.
    pub fn restart_if_not_at(&mut self, last: Zxid) {
        if self.last != last {
            self.restart(last);
        }
    }

    /// The kept records above `after`, oldest first.
    pub fn above(&self, after: Zxid) -> impl Iterator<Item = &(Zxid, Bytes)> {
        let from = self.records.partition_point(|(zxid, _)| *zxid <= after);
        self.records.range(from..)
    }

    /// How to synchronize a learner whose last logged zxid is `learner_zxid`. The first match wins, as in Apache.
    pub fn plan(&self, learner_zxid: Zxid, force_snap: bool) -> Plan {
        debug_assert!(self.records.back().is_none_or(|(newest, _)| *newest <= self.last));
        debug_assert!(self.bytes <= self.bytes_max || self.records.len() == 1);
        // A zxid with counter 0 belongs to no transaction: an epoch was begun, and nothing written in it.
        let is_epoch_start = learner_zxid.counter() == 0;
        if force_snap || learner_zxid.0 < 0 {
            return Plan::Snap; // A learner without data says -1.
        }
        if learner_zxid == self.last {
            return Plan::Diff { zxid: learner_zxid, after: learner_zxid };
        }
        // The learner is ahead of us. It must truncate its log, which needs a real transaction as its last zxid.
        if learner_zxid > self.last {
            return if is_epoch_start { Plan::Snap } else { self.trunc_or_snap(learner_zxid, self.last) };
        }
        if self.oldest().is_none_or(|oldest| learner_zxid < oldest) {
            return Plan::Older;
        }
        let at = self.records.partition_point(|(zxid, _)| *zxid < learner_zxid);
        // After `forget_above` with a zxid between two epochs, `last` is above the newest record.
        let Some(&(next_zxid, _)) = self.records.get(at) else { return Plan::Snap };
        if next_zxid == learner_zxid {
            return Plan::Diff { zxid: self.last, after: learner_zxid };
        }
        // The learner's zxid is not in our log. It lies between our records `before` and `next_zxid`.
        match at.checked_sub(1).map(|before| self.records[before].0) {
            // The learner entered this epoch and logged nothing in it, so it has everything before it.
            Some(before) if is_epoch_start => Plan::Diff { zxid: self.last, after: before },
            Some(before) if next_zxid.epoch() == learner_zxid.epoch() => self.trunc_or_snap(learner_zxid, before),
            _ => Plan::Snap,
        }
    }

    /// Finds the last zxid that a learner shares with this log, if the learner ends with proposals that were never
    /// committed.
    ///
    /// For example, this log goes from 0x1_00000004 straight to 0x2_00000001, and the learner is at 0x1_00000009. The
    /// result is 0x1_00000004. A ringkeeper learner can truncate to that zxid, and asks for a snapshot if it lacks that
    /// transaction.
    pub fn fork_of(&self, learner_zxid: Zxid) -> Option<Zxid> {
        // The extra entry covers a learner that is ahead of this whole log.
        let mut epoch_changes = self.epoch_changes.iter().copied().chain([(self.last, Zxid(i64::MAX))]);
        let (before, _) = epoch_changes.find(|(before, after)| *before < learner_zxid && learner_zxid < *after)?;
        // A zxid with counter 0 is the start of an epoch, and names no transaction.
        (before.counter() != 0 && learner_zxid.counter() != 0).then_some(before)
    }

    /// TRUNC never crosses an epoch, because an Apache learner exits on such a TRUNC. Nor does it name the start of an
    /// epoch: that zxid is in no journal, so no learner could truncate there.
    fn trunc_or_snap(&self, learner_zxid: Zxid, to: Zxid) -> Plan {
        if learner_zxid.epoch() == to.epoch() && to.counter() != 0 { Plan::Trunc { to } } else { Plan::Snap }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_epochs() -> CommittedLog {
        let mut committed_log = CommittedLog::new(Zxid::ZERO, 500);
        for epoch in 1..=2 {
            for counter in 1..=4 {
                committed_log.push(Zxid(epoch << 32 | counter), Bytes::from_static(b"txn"));
            }
        }
        committed_log
    }

    /// The observed answers of an Apache server with the same transactions (quorum 8.1).
    #[test]
    fn plans_are_apaches() {
        let committed_log = two_epochs();
        let diff = |after| Plan::Diff { zxid: Zxid(0x2_0000_0004), after: Zxid(after) };
        let cases = [
            (0x2_0000_0004, diff(0x2_0000_0004)),
            (0x2_0000_0002, diff(0x2_0000_0002)),
            (0x2_0000_0000, diff(0x1_0000_0004)),
            (0x1_0000_0004, diff(0x1_0000_0004)),
            (0x1_0000_0002, diff(0x1_0000_0002)),
            (0x1_0000_0009, Plan::Snap),
            (0x2_0000_0099, Plan::Trunc { to: Zxid(0x2_0000_0004) }),
            (0x5_0000_0000, Plan::Snap),
            // Below the cache; Apache looks at its log on disk and comes to SNAP for these.
            (0x1_0000_0000, Plan::Older),
            (0, Plan::Older),
            (-1, Plan::Snap),
        ];
        for (learner_zxid, plan) in cases {
            assert_eq!(committed_log.plan(Zxid(learner_zxid), false), plan, "{learner_zxid:#x}");
        }
        assert_eq!(committed_log.plan(Zxid(0x2_0000_0004), true), Plan::Snap);
    }

    #[test]
    fn a_learner_between_the_newest_record_and_an_uncached_end_gets_a_snapshot() {
        let mut committed_log = two_epochs();
        committed_log.forget_above(Zxid::begin_of(2));
        assert_eq!(committed_log.plan(Zxid(0x1_0000_0005), false), Plan::Snap);
    }

    #[test]
    fn a_gap_empties_the_cache() {
        let mut committed_log = two_epochs();
        committed_log.push(Zxid(0x2_0000_0006), Bytes::new());
        assert_eq!(committed_log.oldest(), Some(Zxid(0x2_0000_0006)));
        assert_eq!(committed_log.plan(Zxid(0x2_0000_0004), false), Plan::Older);
        assert_eq!(committed_log.above(Zxid(0x2_0000_0005)).count(), 1);
    }

    #[test]
    fn an_empty_cache_knows_only_its_end() {
        let committed_log = CommittedLog::new(Zxid(0x1_0000_0007), 500);
        assert!(matches!(committed_log.plan(Zxid(0x1_0000_0007), false), Plan::Diff { .. }));
        assert_eq!(committed_log.plan(Zxid(0x1_0000_0009), false), Plan::Trunc { to: Zxid(0x1_0000_0007) });
        assert_eq!(committed_log.plan(Zxid(0x1_0000_0003), false), Plan::Older);
        assert_eq!(committed_log.plan(Zxid(0x2_0000_0001), false), Plan::Snap);
    }

    #[test]
    fn no_learner_is_told_to_truncated_at_the_beginning_of_an_epoch() {
        let committed_log = CommittedLog::new(Zxid::begin_of(3), 500);
        assert_eq!(committed_log.plan(Zxid(0x3_0000_0010), false), Plan::Snap);
    }

    #[test]
    fn it_keeps_as_many_as_it_may() {
        let mut committed_log = CommittedLog::new(Zxid::ZERO, 500);
        for counter in 1..=600 {
            committed_log.push(Zxid(counter), Bytes::from_static(b"txn"));
        }
        assert_eq!((committed_log.oldest(), committed_log.last()), (Some(Zxid(101)), Zxid(600)));
        assert_eq!(committed_log.above(Zxid(598)).map(|(zxid, _)| zxid.0).collect::<Vec<_>>(), [599, 600]);
    }
}

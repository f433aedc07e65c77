//! Where a lineage's latest epochs have ended (`zab/quorum.md`, section 8.4).
//!
//! A snapshot does not show which transactions have led to it. With this list, a learner can still tell that its leader
//! has skipped a transaction.

use std::fmt;

use crate::base::{Epoch, Zxid};

/// The list must fit into the disk sector of a progress file.
const ENDS_MAX: usize = 8;

/// The newest entry is the last, and unused entries are zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochEnds([End; ENDS_MAX]);

/// The lineage has no transaction between `last` and the epoch `next`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct End {
    last: Zxid,
    next: u32,
    /// Chosen by the leader of `next`. Outdated disks can give that epoch a second leader, which chooses another tag.
    tag: u16,
}

impl EpochEnds {
    /// Adds that `epoch` follows the zxid `last`. Changes nothing if `last` is not from an earlier epoch.
    pub fn with(mut self, last: Zxid, epoch: Epoch, tag: u16) -> EpochEnds {
        let (newest, is_earlier) = (self.0[ENDS_MAX - 1], Epoch::of(last) < epoch);
        if let Some(next) = u32::try_from(epoch.0).ok().filter(|next| is_earlier && *next > newest.next) {
            // Elections without a write between them share one entry.
            let has_written = last.counter() > 0 && last > newest.last || last.epoch() > i64::from(newest.next);
            if has_written {
                self.0.rotate_left(1);
            }
            self.0[ENDS_MAX - 1] = End { last: if has_written { last } else { newest.last }, next, tag };
        }
        self
    }

    /// Whether this lineage lacks the transaction `zxid` of the lineage `other`. If so, returns a zxid of `other` after
    /// which the transactions are missing.
    pub fn lacks(&self, zxid: Zxid, other: &EpochEnds) -> Option<Zxid> {
        let before_its_epoch =
            |ends: &EpochEnds| ends.0.into_iter().find(|end| end.next > 0 && zxid.epoch() == i64::from(end.next));
        let skipping = self.0.into_iter().find(|end| end.last < zxid && zxid.epoch() < i64::from(end.next));
        let reused =
            before_its_epoch(other).filter(|theirs| before_its_epoch(self).is_some_and(|own| own.tag != theirs.tag));
        skipping.or(reused).map(|end| end.last).filter(|_| zxid.counter() > 0)
    }

    /// Whether both lineages are known to have had the same leader in `epoch` or a later one. They are then the same
    /// up to the start of that epoch.
    pub fn share_leader_since(&self, epoch: Epoch, other: &EpochEnds) -> bool {
        self.0.iter().any(|end| end.next > 0 && i64::from(end.next) >= epoch.0 && other.0.contains(end))
    }

    /// Whether the list has dropped the end of this transaction's epoch, so that [`EpochEnds::lacks`] cannot tell.
    pub fn has_forgotten(&self, zxid: Zxid) -> bool {
        zxid.counter() > 0 && zxid.epoch() < self.0[0].last.epoch()
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<EpochEnds> {
        let end = |entry: &str| {
            let mut numbers = entry.split('-').map(|it| i64::from_str_radix(it, 16).ok());
            let mut number = || numbers.next().flatten();
            Some(End { last: Zxid(number()?), next: number()?.try_into().ok()?, tag: number()?.try_into().ok()? })
        };
        text.split(',').take(ENDS_MAX + 1).map(end).collect::<Option<Vec<_>>>()?.try_into().ok().map(EpochEnds)
    }
}

/// The text always has the same length.
impl fmt::Display for EpochEnds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|End { last, next, tag }| format!("{:016x}-{next:08x}-{tag:04x}", last.0)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zxid(epoch: i64, counter: i64) -> Zxid {
        Zxid(epoch << 32 | counter)
    }

    #[test]
    fn only_the_zxids_between_an_end_and_the_next_epoch_are_skipped() {
        let ends = EpochEnds::default().with(zxid(0, 0), Epoch(1), 0).with(zxid(1, 7), Epoch(3), 0).with(
            zxid(3, 2),
            Epoch(4),
            0,
        );
        for kept in [zxid(1, 1), zxid(1, 7), zxid(2, 0), zxid(3, 2), zxid(4, 1), zxid(9, 9)] {
            assert_eq!(ends.lacks(kept, &ends), None, "{kept}");
        }
        assert_eq!([zxid(1, 8), zxid(2, 1)].map(|it| ends.lacks(it, &ends)), [Some(zxid(1, 7)); 2]);
        assert_eq!(ends.lacks(zxid(3, 3), &ends), Some(zxid(3, 2)));
        assert_eq!(ends.with(zxid(5, 1), Epoch(5), 0), ends);
        assert_eq!(EpochEnds::parse(&ends.to_string()), Some(ends));
    }

    #[test]
    fn elections_without_writes_displace_nothing() {
        let first = EpochEnds::default().with(zxid(1, 7), Epoch(2), 0);
        let ends = (3..40).fold(first, |ends, epoch| ends.with(zxid(epoch - 1, 0), Epoch(epoch), 0));
        assert_eq!(ends.lacks(zxid(1, 8), &ends), Some(zxid(1, 7)));
    }

    #[test]
    fn an_epoch_is_forgotten_after_eight_later_ones_with_writes() {
        let after = |last| (1..=last).fold(EpochEnds::default(), |ends, it| ends.with(zxid(it, 5), Epoch(it + 1), 0));
        assert_eq!([1, 8, 9].map(|last| after(last).has_forgotten(zxid(1, 3))), [false, false, true]);
    }

    #[test]
    fn an_epoch_with_a_second_leader_is_not_the_same() {
        let [one, other] = [5, 6].map(|tag| EpochEnds::default().with(zxid(1, 7), Epoch(2), tag));
        let later = one.with(zxid(2, 50), Epoch(3), 9);
        let lacked = [one, other, EpochEnds::default()].map(|it| later.lacks(zxid(2, 4), &it));
        assert_eq!(lacked, [None, Some(zxid(1, 7)), None]);
        let shared = [one, other, EpochEnds::default()].map(|it| later.share_leader_since(Epoch(2), &it));
        assert_eq!((shared, later.share_leader_since(Epoch(3), &one)), ([true, false, false], false));
    }

    /// Apache has led the epochs 3 and 4, or a recovery has discarded them on purpose.
    #[test]
    fn unknown_epochs_are_not_skipped() {
        let ends = EpochEnds::default().with(zxid(1, 7), Epoch(2), 0).with(zxid(5, 0), Epoch(6), 0);
        assert_eq!([zxid(2, 1), zxid(4, 1)].map(|it| ends.lacks(it, &ends)), [None; 2]);
    }
}

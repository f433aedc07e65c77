//! Where a lineage's latest epochs have ended (`zab/quorum.md`, section 8.4).
//!
//! A snapshot does not show which transactions have led to it. With this list, a learner can still tell that its leader
//! has skipped a transaction.

use std::fmt;

use ringkeeper_wire::base::{Epoch, Zxid};

/// The list must fit into the disk sector of a progress file.
const ENDS_MAX: usize = 8;

/// Each entry is a zxid and the epoch that has followed it. The lineage has no transaction between the two. The newest
/// entry is the last, and unused entries are zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochEnds([(Zxid, u32); ENDS_MAX]);

impl EpochEnds {
    /// Adds that `epoch` follows the zxid `last`. Changes nothing if `last` is not from an earlier epoch.
    pub(crate) fn with(mut self, last: Zxid, epoch: Epoch) -> EpochEnds {
        let (newest, is_earlier) = (self.0[ENDS_MAX - 1], Epoch::of(last) < epoch);
        if let Some(epoch) = u32::try_from(epoch.0).ok().filter(|epoch| is_earlier && *epoch > newest.1) {
            // Elections without a write between them share one entry.
            let has_written = last.counter() > 0 && last > newest.0 || Epoch::of(last).0 > newest.1.into();
            if has_written {
                self.0.rotate_left(1);
            }
            self.0[ENDS_MAX - 1] = (if has_written { last } else { newest.0 }, epoch);
        }
        self
    }

    /// If the lineage has skipped the transaction `zxid`, returns its last zxid before that one.
    pub(crate) fn skip(&self, zxid: Zxid) -> Option<Zxid> {
        let skips = |(last, next): &&(Zxid, u32)| *last < zxid && zxid.epoch() < (*next).into() && zxid.counter() > 0;
        self.0.iter().find(skips).map(|(last, _)| *last)
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<EpochEnds> {
        let end = |entry: &str| {
            let (last, next) = entry.split_once('-')?;
            Some((Zxid(i64::from_str_radix(last, 16).ok()?), u32::from_str_radix(next, 16).ok()?))
        };
        text.split(',').take(ENDS_MAX + 1).map(end).collect::<Option<Vec<_>>>()?.try_into().ok().map(EpochEnds)
    }
}

/// The text always has the same length.
impl fmt::Display for EpochEnds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|(last, next)| format!("{:016x}-{next:08x}", last.0)).join(","))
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
        let ends =
            EpochEnds::default().with(zxid(0, 0), Epoch(1)).with(zxid(1, 7), Epoch(3)).with(zxid(3, 2), Epoch(4));
        for kept in [zxid(1, 1), zxid(1, 7), zxid(2, 0), zxid(3, 2), zxid(4, 1), zxid(9, 9)] {
            assert_eq!(ends.skip(kept), None, "{kept}");
        }
        assert_eq!([zxid(1, 8), zxid(2, 1)].map(|it| ends.skip(it)), [Some(zxid(1, 7)); 2]);
        assert_eq!(ends.skip(zxid(3, 3)), Some(zxid(3, 2)));
        assert_eq!(ends.with(zxid(5, 1), Epoch(5)), ends);
        assert_eq!(EpochEnds::parse(&ends.to_string()), Some(ends));
    }

    #[test]
    fn elections_without_writes_displace_nothing() {
        let first = EpochEnds::default().with(zxid(1, 7), Epoch(2));
        let ends = (3..40).fold(first, |ends, epoch| ends.with(zxid(epoch - 1, 0), Epoch(epoch)));
        assert_eq!(ends.skip(zxid(1, 8)), Some(zxid(1, 7)));
    }

    /// Apache has led the epochs 3 and 4, or a recovery has discarded them on purpose.
    #[test]
    fn unknown_epochs_are_not_skipped() {
        let ends = EpochEnds::default().with(zxid(1, 7), Epoch(2)).with(zxid(5, 0), Epoch(6));
        assert_eq!([zxid(2, 1), zxid(4, 1)].map(|it| ends.skip(it)), [None; 2]);
    }
}

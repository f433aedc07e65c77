//! The simulator's own definition of a quorum, independent of the server's.
//!
//! A quorum is a majority of the voters. With hierarchical quorums, it needs a majority within a majority of the
//! groups. A set of members is a `u64` with one bit per member.

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QuorumRule {
    /// The voters of each group; a single group if the ensemble has none.
    groups: Vec<u64>,
}

impl From<u64> for QuorumRule {
    fn from(voters: u64) -> QuorumRule {
        QuorumRule { groups: vec![voters] }
    }
}

impl QuorumRule {
    pub(crate) fn of_groups(groups: Vec<u64>) -> QuorumRule {
        QuorumRule { groups }
    }

    pub(crate) fn voters(&self) -> u64 {
        self.groups.iter().fold(0, |all, group| all | group)
    }

    pub(crate) fn is_quorum(&self, members: u64) -> bool {
        let is_majority = |part: usize, whole: usize| 2 * part > whole;
        let agree = |group: &&u64| is_majority((members & **group).count_ones() as usize, group.count_ones() as usize);
        is_majority(self.groups.iter().filter(agree).count(), self.groups.len())
    }

    /// Whether the other voters are a quorum without these members.
    pub(crate) fn can_spare(&self, members: u64) -> bool {
        self.is_quorum(self.voters() & !members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_decide_by_majorities_of_majorities() {
        let plain = QuorumRule::from(0b1_1111);
        assert!(
            plain.is_quorum(0b1_0101) && !plain.is_quorum(0b11) && plain.can_spare(0b11) && !plain.can_spare(0b111)
        );
        let grouped = QuorumRule::of_groups(vec![0b1001, 0b1_0010, 0b100]);
        assert!(grouped.is_quorum(0b1101) && !grouped.is_quorum(0b111) && grouped.can_spare(0b1_0010));
    }
}

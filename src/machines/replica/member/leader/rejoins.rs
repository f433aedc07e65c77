//! Detects learners that keep rejoining the leader, as in a crash loop. A single health check would miss them.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_wire::base::{Instant, ServerId};

/// A member *flaps* if it has joined this many times within [`FLAP_WINDOW_MS`].
const FLAP_JOIN_COUNT: usize = 5;
const FLAP_WINDOW_MS: u64 = 300_000;

/// When each member has *joined* (begun to synchronize) in this epoch: the last [`FLAP_JOIN_COUNT`] times, oldest
/// first.
#[derive(Default)]
pub(crate) struct Rejoins(BTreeMap<ServerId, VecDeque<Instant>>);

impl Rejoins {
    pub(crate) fn on_joined(&mut self, member: ServerId, now: Instant) {
        let joins = self.0.entry(member).or_default();
        joins.push_back(now);
        joins.drain(..joins.len().saturating_sub(FLAP_JOIN_COUNT));
    }

    /// The members that flap, for the operator's reports only. A member stops flapping when it has stayed for twice the
    /// mean time between its joins: a crash loop would have brought it back by then.
    pub(crate) fn flapping(&self, now: Instant) -> Vec<ServerId> {
        let flaps = |joins: &VecDeque<Instant>| {
            // A member with fewer joins has no such entry, and does not flap.
            joins.get(FLAP_JOIN_COUNT - 1).is_some_and(|last| {
                let span_ms = last.millis_since(joins[0]);
                let gap_count = FLAP_JOIN_COUNT as u64 - 1;
                let has_stayed = now.millis_since(*last) >= 2 * span_ms / gap_count;
                span_ms <= FLAP_WINDOW_MS && !has_stayed
            })
        };
        self.0.iter().filter(|(_, joins)| flaps(joins)).map(|(member, _)| *member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_flaps_from_its_fifth_quick_join_until_it_stays() {
        let flaps = |joins: u64, every_s: u64, stayed_s: u64| {
            let mut rejoins = Rejoins::default();
            let at = |seconds| Instant(0).plus_ms(1000 * seconds);
            (1..=joins).for_each(|join| rejoins.on_joined(ServerId(2), at(join * every_s)));
            rejoins.flapping(at(joins * every_s + stayed_s)) == [ServerId(2)]
        };
        assert!(flaps(5, 10, 0) && flaps(100, 10, 19) && flaps(5, 75, 100));
        assert!(!flaps(4, 10, 0) && !flaps(100, 10, 20) && !flaps(100, 76, 0));
    }
}

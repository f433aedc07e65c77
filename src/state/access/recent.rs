//! Tells refusals that go on from a single incident.

use ringkeeper_wire::base::WallMs;

/// Refusals *continue* while there were some in `SECONDS_MIN` different seconds of the last `WINDOW_SECONDS`.
const SECONDS_MIN: usize = 3;
const WINDOW_SECONDS: i64 = 120;

/// The last seconds in which a client was refused, newest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecentRefusals([Option<i64>; SECONDS_MIN]);

impl RecentRefusals {
    pub(super) fn add(&mut self, now: WallMs) {
        let second = Some(now.0 / 1000);
        if self.0[0] != second {
            self.0.rotate_right(1);
            self.0[0] = second;
        }
    }

    /// The second of the last refusal, as Unix time.
    pub fn last_second(&self) -> Option<i64> {
        self.0[0]
    }

    /// Whether the refusals of all these shards together continue.
    pub fn continue_in(shards: impl Iterator<Item = RecentRefusals>, now: WallMs) -> bool {
        let is_recent = |second: &i64| (now.0 / 1000 - second).abs() < WINDOW_SECONDS;
        let seconds = shards.flat_map(|it| it.0).flatten().filter(is_recent);
        std::collections::BTreeSet::from_iter(seconds).len() >= SECONDS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn continue_at(now: i64, shards: &[&[i64]]) -> bool {
        let shard = |times: &&[i64]| {
            let mut recent = RecentRefusals::default();
            times.iter().for_each(|at| recent.add(WallMs(*at)));
            recent
        };
        RecentRefusals::continue_in(shards.iter().map(shard), WallMs(now))
    }

    #[test]
    fn one_burst_does_not_continue_and_retries_do_until_they_end() {
        assert!(!continue_at(2_000, &[&[1_000; 50], &[1_500, 2_000]]));
        let retries: &[&[i64]] = &[&[0, 10_000, 30_000], &[20_000]];
        assert_eq!([30_000, 129_000, 130_000].map(|now| continue_at(now, retries)), [true, true, false]);
    }
}

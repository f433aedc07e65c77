//! The times in which the generator of an open loop did not run. They add to the latency, but are not the server's.
//!
//! All times are in nanoseconds.

use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Pauses {
    /// The start and end of the pauses that may have delayed an unsent request, oldest first. They do not overlap.
    spans: VecDeque<(u64, u64)>,
    /// The total length of `spans`.
    total: u64,
}

impl Pauses {
    pub(crate) fn add(&mut self, start: u64, end: u64) {
        let start = start.max(self.spans.back().map_or(0, |(_, end)| *end));
        if start < end {
            self.spans.push_back((start, end));
            self.total += end - start;
        }
    }

    /// How long the generator has paused since `due`. Later calls must not name an earlier time.
    pub(crate) fn since(&mut self, due: u64) -> u64 {
        while let Some((start, end)) = self.spans.pop_front_if(|(_, end)| *end <= due) {
            self.total -= end - start;
        }
        self.total - self.spans.front().map_or(0, |(start, _)| due.saturating_sub(*start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_delayed_by_the_pauses_after_its_time() {
        let mut pauses = Pauses::default();
        [(10, 20), (15, 30), (50, 55), (60, 60)].into_iter().for_each(|(start, end)| pauses.add(start, end));
        assert_eq!([0, 12, 25, 40, 52, 70].map(|due| pauses.since(due)), [25, 23, 10, 5, 3, 0]);
    }
}

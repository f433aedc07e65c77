//! Computes the mean load of the busiest paths over an interval of any length, for the shell command `top`.
//! A server keeps its samples for only a few seconds, so a long interval is put together from several polls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringkeeper_remote::console::HotPath;

use super::server_info::{Partial, ServerInfo};
use crate::error::Outcome;

const POLL_EVERY: Duration = Duration::from_secs(3);
/// The shortest and the longest period, in seconds, that one poll covers.
const POLL_SECONDS: (u32, u32) = (2, 10);
const PATHS_SHOWN_MAX: usize = 50;

#[derive(Default)]
pub(super) struct PathRates {
    polled_at: Option<Instant>,
    /// The time that the polls of this interval cover.
    seconds: f64,
    /// Reads, writes and bytes so far. The key is a path, and whether the figures are for its children.
    counts: BTreeMap<(String, bool), (f64, f64, f64)>,
    /// Reasons why the figures may be incomplete.
    warnings: BTreeSet<String>,
}

impl PathRates {
    /// To be called often during an interval. Does nothing before the first [`PathRates::take`].
    pub(super) fn poll_if_due(&mut self, info: &ServerInfo) {
        if self.polled_at.is_some_and(|then| then.elapsed() >= POLL_EVERY)
            && let Err(failure) = self.poll(info)
        {
            self.warnings.insert(format!("a part of the interval is missing: {}", failure.sentence()));
        }
    }

    fn poll(&mut self, info: &ServerInfo) -> Outcome {
        let elapsed = self.polled_at.replace(Instant::now()).map(|then| then.elapsed().as_secs_f64());
        let found = info.hot_paths(elapsed.map(|it| (it.round() as u32).clamp(POLL_SECONDS.0, POLL_SECONDS.1)))?;
        self.warnings.extend(found.warnings);
        // The server reports rates, which are weighted by the time since the previous poll. The very first poll has no
        // such time. It is the only poll of its interval, so the weight does not matter.
        self.add(found.items, elapsed.unwrap_or(1.0));
        Ok(())
    }

    fn add(&mut self, paths: Vec<HotPath>, seconds: f64) {
        self.seconds += seconds;
        for hot in paths {
            let (reads, writes, bytes) = self.counts.entry((hot.path, hot.is_family)).or_default();
            *reads += hot.reads * seconds;
            *writes += hot.writes * seconds;
            *bytes += hot.bytes * seconds;
        }
    }

    /// Ends an interval and begins the next.
    pub(super) fn take(&mut self, info: &ServerInfo) -> Outcome<Partial<HotPath>> {
        let outcome = self.poll(info);
        let ended = std::mem::replace(self, PathRates { polled_at: self.polled_at, ..PathRates::default() });
        outcome.map(|()| ended.means())
    }

    fn means(self) -> Partial<HotPath> {
        let rate = |count: f64| count / self.seconds;
        let mut items = Vec::from_iter(self.counts.into_iter().map(|((path, is_family), (reads, writes, bytes))| {
            HotPath { path, is_family, reads: rate(reads), writes: rate(writes), bytes: rate(bytes), samples: 0.0 }
        }));
        sort_by_share(&mut items, |it| [Some(it.reads + it.writes), Some(it.bytes)]);
        items.truncate(PATHS_SHOWN_MAX);
        Partial { items, warnings: Vec::from_iter(self.warnings) }
    }
}

/// Sorts the busiest item first. `load` returns an item's requests and its bytes.
///
/// An item ranks by its share of all requests or its share of all bytes, whichever is larger. So a path with 1% of the
/// requests and 60% of the bytes comes before a path with 30% of both.
pub(super) fn sort_by_share<T>(items: &mut [T], load: impl Fn(&T) -> [Option<f64>; 2]) {
    let totals: [f64; 2] = [0, 1].map(|at| items.iter().filter_map(|it| load(it)[at]).sum());
    let share =
        |it: &T| load(it).into_iter().zip(totals).filter_map(|(part, all)| Some(part? / all)).fold(0.0, f64::max);
    items.sort_by(|one, other| share(other).total_cmp(&share(one)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_count_by_their_duration_and_bytes_rank_too() {
        let hot = |path: &str, reads, bytes| HotPath { path: path.into(), reads, bytes, ..HotPath::default() };
        let mut rates = PathRates::default();
        rates.add(vec![hot("/busy", 40.0, 40.0)], 3.0);
        rates.add(vec![hot("/busy", 8.0, 8.0), hot("/large", 4.0, 4e6)], 1.0);
        let means = Vec::from_iter(rates.means().items.into_iter().map(|it| (it.reads, it.bytes)));
        assert_eq!(means, [(1.0, 1e6), (32.0, 32.0)]);
    }
}
